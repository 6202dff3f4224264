//! A monitor reports each removal, and judges it by its own clock. Its copy is the backup of the watched
//! database that it keeps with `--copy`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use blockdb::Db;

use super::monitor_backups::{monitor, start_server};
use crate::operator::{erase, open_with_clock_ahead, strip_retention_rules};
use crate::shell::{CommandOutput, Shell};

const COPY_OPTION: &str = "--copy copy";

/// A database with the payments `p-1` and `p-2` and the user `ada`, which a monitor has seen. `rules_command` is a command line.
fn monitored_database(create_options: &str, rules_command: &str, monitor_options: &str) -> Shell {
    let shell = Shell::new();
    shell.run_ok(&format!("blockdb create payments {create_options} && blockdb create users"));
    for (name, key) in [("payments", "p-1"), ("payments", "p-2"), ("users", "ada")] {
        shell.run_ok(&format!("blockdb configure {name} compression=none"));
        shell.run_ok(&format!("blockdb insert {name} --key {key} '{{\"text\":\"marked-{key}\"}}'"));
    }
    shell.run_ok(&format!("{rules_command} && blockdb verifier-key > auditor.key"));
    run_monitor_round(&shell, monitor_options, 0);
    shell
}

#[track_caller]
fn run_monitor_round(shell: &Shell, options: &str, expected_status: i32) -> CommandOutput {
    let server = start_server(shell);
    let output = monitor(shell, &server.url, options);
    assert_eq!(output.status, expected_status, "{output:?}");
    server.terminate();
    output
}

fn is_in_monitor_copy(shell: &Shell, key: &str) -> bool {
    let text = format!("marked-{key}");
    shell
        .files("copy")
        .iter()
        .any(|(_, bytes)| memchr::memmem::find(bytes, text.as_bytes()).is_some())
}

/// Runs the restore that the log of a round names, into the folder `NEW`. Returns the exported payments.
fn restore_kept_records(shell: &Shell, output: &CommandOutput) -> String {
    let line = output.stderr.split('`').find(|part| part.starts_with("blockdb --db NEW"));
    shell.run_ok(line.unwrap_or_else(|| panic!("{output:?}")));
    shell.run_ok("blockdb --db NEW verify");
    shell.run_ok("blockdb --db NEW export payments")
}

#[test]
fn an_erasure_by_a_clock_that_is_years_ahead_is_an_alarm_and_the_copy_keeps_only_its_records() {
    let shell =
        monitored_database("", "blockdb configure payments retain_min_days=3650", COPY_OPTION);
    let db = open_with_clock_ahead(&shell.path("data"), 11 * 366);
    erase(&db, "payments", "p-1");
    erase(&db, "users", "ada");
    db.close().unwrap();
    let output = run_monitor_round(&shell, COPY_OPTION, 3);
    assert!(output.stderr.contains("must be kept for 3650 days"), "{output:?}");
    assert!(output.stderr.contains("users: 1 record erased at 20"), "{output:?}");

    run_monitor_round(&shell, COPY_OPTION, 3);
    for _ in 0..2 {
        run_monitor_round(&shell, "--copy copy --acknowledge", 0);
        assert!(is_in_monitor_copy(&shell, "p-1") && !is_in_monitor_copy(&shell, "ada"));
    }
    assert!(restore_kept_records(&shell, &output).contains("marked-p-1"));
    assert_eq!(shell.run_ok("blockdb --db NEW export users"), "");
    shell.run_ok("blockdb --db newest restore copy && blockdb --db newest verify");
    assert!(!shell.run_ok("blockdb --db newest export payments").contains("marked-p-1"));
}

#[test]
fn a_purge_of_protected_records_is_an_alarm_and_does_not_empty_the_copy() {
    let shell =
        monitored_database("", "blockdb configure payments retain_min_days=3650", COPY_OPTION);
    let db = open_with_clock_ahead(&shell.path("data"), 11 * 366);
    db.drop_collection("payments", true).unwrap();
    db.close().unwrap();
    let output = run_monitor_round(&shell, "--copy copy --ignore payments", 3);
    assert!(output.stderr.contains("payments: the collection was purged at 20"), "{output:?}");
    run_monitor_round(&shell, "--copy copy --ignore payments --acknowledge", 0);
    assert_eq!(restore_kept_records(&shell, &output).lines().count(), 2);
}

#[test]
fn an_expiry_of_young_records_is_an_alarm() {
    let shell =
        monitored_database("", "blockdb configure payments retain_max_days=90 --yes", COPY_OPTION);
    open_with_clock_ahead(&shell.path("data"), 91).close().unwrap();
    let output = run_monitor_round(&shell, COPY_OPTION, 3);
    assert!(
        output.stderr.contains("2 records expired at") && output.stderr.contains("not 90 days old"),
        "{output:?}"
    );
    assert!(is_in_monitor_copy(&shell, "p-2"));
}

#[test]
fn only_the_erasure_of_a_held_record_is_an_alarm() {
    let filter = r#"--filter '{"text":"marked-p-1"}'"#;
    for (create_options, hold_selector, monitor_options) in [
        ("", "--key p-1", ""),
        ("", filter, COPY_OPTION),
        ("--personal-keys", "--key p-1", COPY_OPTION),
    ] {
        let shell = monitored_database(
            create_options,
            &format!("blockdb hold set payments case-7 {hold_selector}"),
            monitor_options,
        );
        shell.run_ok("blockdb erase payments p-2 --reason 'request 17' --yes");
        assert!(run_monitor_round(&shell, monitor_options, 0).stdout.contains("\"request 17\""));
        let db = Db::open(shell.path("data")).unwrap();
        strip_retention_rules(&db, "payments");
        erase(&db, "payments", "p-1");
        db.close().unwrap();
        assert!(
            run_monitor_round(&shell, monitor_options, 3)
                .stderr
                .contains("the legal hold \"case-7\" protects")
        );
        assert!(
            monitor_options.is_empty()
                || is_in_monitor_copy(&shell, "p-1") && !is_in_monitor_copy(&shell, "p-2")
        );
    }
}

#[test]
fn a_delay_keeps_lawful_removals_from_the_copy_until_it_ends() {
    let shell = monitored_database("", "blockdb hold set payments case-7", COPY_OPTION);
    shell.run_ok("blockdb hold release payments case-7 && blockdb drop users --purge --yes");
    shell.run_ok("blockdb erase payments p-1 --reason 'request 17' --yes");
    let delay_options = "--copy copy --ignore users --erasure-delay 3600";
    let output = run_monitor_round(&shell, delay_options, 0);
    assert!(output.stderr.contains("the legal hold \"case-7\" has ended at"), "{output:?}");
    assert!(
        !run_monitor_round(&shell, "--copy copy --ignore users", 0).stderr.contains("erased at")
    );
    assert!(restore_kept_records(&shell, &output).contains("marked-p-1"));
    assert!(shell.run_ok("blockdb --db NEW export users").contains("marked-ada"));

    run_monitor_round(&shell, "--copy copy --ignore users --erasure-delay 0", 0);
    assert_eq!(
        ["p-1", "p-2", "ada"].map(|key| is_in_monitor_copy(&shell, key)),
        [false, true, false]
    );
}

#[test]
fn a_hold_from_before_a_restore_still_keeps_its_record_in_the_copy() {
    let shell = monitored_database("", "blockdb hold set payments case-7 --key p-1", COPY_OPTION);
    shell.run_ok("blockdb backup backup && mv data original && blockdb restore backup");
    shell.run_ok("cp -r original/global_metadata/keys data/global_metadata/keys");
    assert!(!run_monitor_round(&shell, COPY_OPTION, 0).stderr.contains("has ended"));
    let db = Db::open(shell.path("data")).unwrap();
    strip_retention_rules(&db, "payments");
    erase(&db, "payments", "p-1");
    db.close().unwrap();
    assert!(run_monitor_round(&shell, COPY_OPTION, 1).stderr.contains("case-7"));
    run_monitor_round(&shell, COPY_OPTION, 1);
    run_monitor_round(&shell, "--copy copy --acknowledge", 0);
    assert!(is_in_monitor_copy(&shell, "p-1"));
}

#[test]
fn a_record_with_an_early_time_is_kept_from_the_round_before_it() {
    let shell =
        monitored_database("", "blockdb configure payments retain_min_days=30", COPY_OPTION);
    // The memory of a monitor whose last round was 40 days after the commit time of the next record, with a minimum of one day.
    let mut state: serde_json::Value =
        serde_json::from_slice(&shell.read("seen/monitor.json")).unwrap();
    for watch in state["watches"].as_object_mut().unwrap().values_mut() {
        watch["read_us"] = (watch["read_us"].as_i64().unwrap() + 40 * 86_400_000_000).into();
        watch["rules"]["min_days"] = 1.into();
    }
    shell.write("seen/monitor.json", state.to_string());
    shell.run_ok("blockdb insert payments --key p-3 '{\"text\":\"marked-p-3\"}'");
    assert!(run_monitor_round(&shell, COPY_OPTION, 0).stderr.contains("is new, but has the time"));
    let db = Db::open(shell.path("data")).unwrap();
    strip_retention_rules(&db, "payments");
    erase(&db, "payments", "p-3");
    db.close().unwrap();
    assert!(
        run_monitor_round(&shell, COPY_OPTION, 1)
            .stderr
            .contains("younger than their commit times")
    );
    assert!(is_in_monitor_copy(&shell, "p-3"));
}

#[test]
fn a_statement_with_a_future_time_is_not_signed() {
    let signing_options = "--copy copy --sign-as audit.example";
    let shell = monitored_database("", "blockdb configure payments provable=true", signing_options);
    let before = shell.read("seen/audits");
    let db = open_with_clock_ahead(&shell.path("data"), 20);
    let payments = db.collection("payments");
    payments.insert(("p-3", blockdb::doc! {})).unwrap();
    payments.prove_find(blockdb::doc! { "$key": "p-4" }, &Default::default()).unwrap();
    db.close().unwrap();
    assert!(
        run_monitor_round(&shell, signing_options, 1)
            .stderr
            .contains("is in the future by this clock")
    );
    assert_eq!(shell.read("seen/audits"), before);
}

#[test]
fn a_new_monitor_requires_the_checkpoints_in_the_file_of_the_auditor() {
    let shell = monitored_database("", "cp -r data old && blockdb create later", "--ignore none");
    shell.run_ok("blockdb insert users '{}' && cp auditor.key plain.key && rm -r seen");
    shell.run_ok("blockdb checkpoint users >> auditor.key");
    run_monitor_round(&shell, "", 0);
    shell.run_ok("blockdb checkpoint later >> plain.key && rm -r data seen && mv old data");
    run_monitor_round(&shell, "", 3);
    shell.run_ok("mv plain.key auditor.key && rm -r seen");
    assert!(run_monitor_round(&shell, "", 1).stderr.contains("later"));
}

#[test]
fn a_record_with_an_early_time_is_also_kept_in_a_new_collection() {
    for removal in ["erased", "purged"] {
        let shell = monitored_database("", "true", COPY_OPTION);
        // The memory of a monitor whose last round was 40 days after the commit time of the next record.
        let mut state: serde_json::Value =
            serde_json::from_slice(&shell.read("seen/monitor.json")).unwrap();
        state["listed_us"] = (state["listed_us"].as_i64().unwrap() + 40 * 86_400_000_000).into();
        shell.write("seen/monitor.json", state.to_string());
        shell.run_ok(
            "blockdb create new && blockdb configure new compression=none retain_min_days=1",
        );
        shell.run_ok("blockdb insert new --key n-1 '{\"text\":\"marked-n-1\"}'");
        assert!(
            run_monitor_round(&shell, COPY_OPTION, 0).stderr.contains("is new, but has the time")
        );
        let db = Db::open(shell.path("data")).unwrap();
        strip_retention_rules(&db, "new");
        match removal {
            "erased" => erase(&db, "new", "n-1"),
            _ => drop(db.drop_collection("new", true).unwrap()),
        }
        db.close().unwrap();
        let output = run_monitor_round(&shell, "--copy copy --ignore new", 1);
        assert!(output.stderr.contains("younger than their commit times"), "{output:?}");
        assert!(is_in_monitor_copy(&shell, "n-1"));
    }
}

#[test]
fn a_monitor_that_has_lost_its_memory_still_keeps_the_protected_records_of_a_purged_collection() {
    let shell =
        monitored_database("", "blockdb configure payments retain_min_days=3650", COPY_OPTION);
    let options = "--copy copy --ignore payments";
    let acknowledge_options = "--copy copy --ignore payments --acknowledge";
    let db = open_with_clock_ahead(&shell.path("data"), 11 * 366);
    ["p-1", "p-2"].iter().for_each(|key| erase(&db, "payments", key));
    db.close().unwrap();
    let first_round_output = run_monitor_round(&shell, COPY_OPTION, 3);
    shell.run_ok("blockdb drop payments --purge --yes");
    run_monitor_round(&shell, acknowledge_options, 0);
    shell.run_ok("rm seen/monitor.json");
    assert!(
        run_monitor_round(&shell, options, 3).stderr.contains("the copy keeps 2 erased records")
    );
    run_monitor_round(&shell, acknowledge_options, 0);
    assert_eq!(restore_kept_records(&shell, &first_round_output).lines().count(), 2);
}

#[test]
fn the_user_and_the_reason_of_the_newest_of_many_erasures_are_shown() {
    let shell = monitored_database("", "true", "");
    let db = Db::open(shell.path("data")).unwrap();
    for number in 0..25 {
        let users = db.collection("users");
        let key = format!("u-{number}");
        users.insert((key.as_str(), blockdb::doc! {})).unwrap();
        let reason = format!("request {number}");
        users.erase(&[&key], &blockdb::EraseOptions { reason, ..Default::default() }).unwrap();
    }
    db.close().unwrap();
    assert_eq!(run_monitor_round(&shell, "", 0).stderr.matches("reason \"request").count(), 25);
    assert!(shell.run_ok("blockdb verify").contains("request 24"));
}

#[test]
fn the_webhook_learns_when_a_delay_ends() {
    let shell = monitored_database("", "true", COPY_OPTION);
    shell.run_ok("blockdb erase payments p-1 --reason 'request 17' --yes");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let webhook_url = format!("http://{}/", listener.local_addr().unwrap());
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut reader = BufReader::new(listener.accept().unwrap().0);
        let header_lines =
            reader.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty());
        assert!(header_lines.count() > 0);
        let body = serde_json::Deserializer::from_reader(&mut reader).into_iter().next();
        sender.send(body.unwrap().unwrap()).unwrap();
        reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    });
    run_monitor_round(
        &shell,
        &format!("--copy copy --erasure-delay 3600 --webhook {webhook_url}"),
        0,
    );
    let message: serde_json::Value = receiver.try_recv().unwrap();
    let detail = message["detail"].as_str().unwrap();
    assert!(detail.contains("request 17") && detail.contains("at least until 20"), "{message}");
    assert_eq!(message["kind"], "erasure");
}
