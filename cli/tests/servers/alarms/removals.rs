//! A monitor reports each removal, and judges it by its own clock.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use blockdb::Db;

use super::copies::{monitor, serve};
use crate::operator::{erase, forget_rules, open_ahead};
use crate::shell::{Ran, Shell};

const COPY: &str = "--copy copy";

/// A database with the payments `p-1` and `p-2` and the user `ada`, which a monitor has seen. `rules` is a command line.
fn watched(create: &str, rules: &str, options: &str) -> Shell {
    let shell = Shell::new();
    shell.ok(&format!("blockdb create payments {create} && blockdb create users"));
    for (name, key) in [("payments", "p-1"), ("payments", "p-2"), ("users", "ada")] {
        shell.ok(&format!("blockdb configure {name} compression=none"));
        shell.ok(&format!("blockdb insert {name} --key {key} '{{\"text\":\"marked-{key}\"}}'"));
    }
    shell.ok(&format!("{rules} && blockdb verifier-key > auditor.key"));
    round(&shell, options, 0);
    shell
}

#[track_caller]
fn round(shell: &Shell, options: &str, status: i32) -> Ran {
    let server = serve(shell);
    let ran = monitor(shell, &server.url, options);
    assert_eq!(ran.status, status, "{ran:?}");
    server.terminate();
    ran
}

fn is_copied(shell: &Shell, key: &str) -> bool {
    let text = format!("marked-{key}");
    shell
        .files("copy")
        .iter()
        .any(|(_, bytes)| memchr::memmem::find(bytes, text.as_bytes()).is_some())
}

/// Runs the restore that the log of a round names, into the folder `NEW`. Returns the exported payments.
fn bring_back(shell: &Shell, ran: &Ran) -> String {
    let line = ran.stderr.split('`').find(|part| part.starts_with("blockdb --db NEW"));
    shell.ok(line.unwrap_or_else(|| panic!("{ran:?}")));
    shell.ok("blockdb --db NEW verify");
    shell.ok("blockdb --db NEW export payments")
}

#[test]
fn an_erasure_by_a_clock_that_is_years_ahead_is_an_alarm_and_the_copy_keeps_only_its_records() {
    let shell = watched("", "blockdb configure payments retain_min_days=3650", COPY);
    let db = open_ahead(&shell.path("data"), 11 * 366);
    erase(&db, "payments", "p-1");
    erase(&db, "users", "ada");
    db.close().unwrap();
    let ran = round(&shell, COPY, 3);
    assert!(ran.stderr.contains("must be kept for 3650 days"), "{ran:?}");
    assert!(ran.stderr.contains("users: 1 record erased at 20"), "{ran:?}");

    round(&shell, COPY, 3);
    for _ in 0..2 {
        round(&shell, "--copy copy --acknowledge", 0);
        assert!(is_copied(&shell, "p-1") && !is_copied(&shell, "ada"));
    }
    assert!(bring_back(&shell, &ran).contains("marked-p-1"));
    assert_eq!(shell.ok("blockdb --db NEW export users"), "");
    shell.ok("blockdb --db newest restore copy && blockdb --db newest verify");
    assert!(!shell.ok("blockdb --db newest export payments").contains("marked-p-1"));
}

#[test]
fn a_purge_of_protected_records_is_an_alarm_and_does_not_empty_the_copy() {
    let shell = watched("", "blockdb configure payments retain_min_days=3650", COPY);
    let db = open_ahead(&shell.path("data"), 11 * 366);
    db.drop_collection("payments", true).unwrap();
    db.close().unwrap();
    let ran = round(&shell, "--copy copy --ignore payments", 3);
    assert!(ran.stderr.contains("payments: the collection was purged at 20"), "{ran:?}");
    round(&shell, "--copy copy --ignore payments --acknowledge", 0);
    assert_eq!(bring_back(&shell, &ran).lines().count(), 2);
}

#[test]
fn an_expiry_of_young_records_is_an_alarm() {
    let shell = watched("", "blockdb configure payments retain_max_days=90 --yes", COPY);
    open_ahead(&shell.path("data"), 91).close().unwrap();
    let ran = round(&shell, COPY, 3);
    assert!(
        ran.stderr.contains("2 records expired at") && ran.stderr.contains("not 90 days old"),
        "{ran:?}"
    );
    assert!(is_copied(&shell, "p-2"));
}

#[test]
fn only_the_erasure_of_a_held_record_is_an_alarm() {
    let filter = r#"--filter '{"text":"marked-p-1"}'"#;
    for (create, hold, options) in
        [("", "--key p-1", ""), ("", filter, COPY), ("--personal-keys", "--key p-1", COPY)]
    {
        let shell = watched(create, &format!("blockdb hold set payments case-7 {hold}"), options);
        shell.ok("blockdb erase payments p-2 --reason 'request 17' --yes");
        assert!(round(&shell, options, 0).stdout.contains("\"request 17\""));
        let db = Db::open(shell.path("data")).unwrap();
        forget_rules(&db, "payments");
        erase(&db, "payments", "p-1");
        db.close().unwrap();
        assert!(round(&shell, options, 3).stderr.contains("the legal hold \"case-7\" protects"));
        assert!(options.is_empty() || is_copied(&shell, "p-1") && !is_copied(&shell, "p-2"));
    }
}

#[test]
fn a_delay_keeps_lawful_removals_from_the_copy_until_it_ends() {
    let shell = watched("", "blockdb hold set payments case-7", COPY);
    shell.ok("blockdb hold release payments case-7 && blockdb drop users --purge --yes");
    shell.ok("blockdb erase payments p-1 --reason 'request 17' --yes");
    let delayed = "--copy copy --ignore users --erasure-delay 3600";
    let ran = round(&shell, delayed, 0);
    assert!(ran.stderr.contains("the legal hold \"case-7\" has ended at"), "{ran:?}");
    assert!(!round(&shell, "--copy copy --ignore users", 0).stderr.contains("erased at"));
    assert!(bring_back(&shell, &ran).contains("marked-p-1"));
    assert!(shell.ok("blockdb --db NEW export users").contains("marked-ada"));

    round(&shell, "--copy copy --ignore users --erasure-delay 0", 0);
    assert_eq!(["p-1", "p-2", "ada"].map(|key| is_copied(&shell, key)), [false, true, false]);
}

#[test]
fn a_hold_from_before_a_restore_still_keeps_its_record_in_the_copy() {
    let shell = watched("", "blockdb hold set payments case-7 --key p-1", COPY);
    shell.ok("blockdb backup backup && mv data original && blockdb restore backup");
    shell.ok("cp -r original/global_metadata/keys data/global_metadata/keys");
    assert!(!round(&shell, COPY, 0).stderr.contains("has ended"));
    let db = Db::open(shell.path("data")).unwrap();
    forget_rules(&db, "payments");
    erase(&db, "payments", "p-1");
    db.close().unwrap();
    assert!(round(&shell, COPY, 1).stderr.contains("case-7"));
    round(&shell, COPY, 1);
    round(&shell, "--copy copy --acknowledge", 0);
    assert!(is_copied(&shell, "p-1"));
}

#[test]
fn a_record_with_an_early_time_is_kept_from_the_round_before_it() {
    let shell = watched("", "blockdb configure payments retain_min_days=30", COPY);
    // The memory of a monitor whose last round was 40 days after the commit time of the next record, with a minimum of one day.
    let mut state: serde_json::Value =
        serde_json::from_slice(&shell.read("seen/monitor.json")).unwrap();
    for watch in state["watches"].as_object_mut().unwrap().values_mut() {
        watch["read_us"] = (watch["read_us"].as_i64().unwrap() + 40 * 86_400_000_000).into();
        watch["rules"]["min_days"] = 1.into();
    }
    shell.write("seen/monitor.json", state.to_string());
    shell.ok("blockdb insert payments --key p-3 '{\"text\":\"marked-p-3\"}'");
    assert!(round(&shell, COPY, 0).stderr.contains("is new, but has the time"));
    let db = Db::open(shell.path("data")).unwrap();
    forget_rules(&db, "payments");
    erase(&db, "payments", "p-3");
    db.close().unwrap();
    assert!(round(&shell, COPY, 1).stderr.contains("younger than their commit times"));
    assert!(is_copied(&shell, "p-3"));
}

#[test]
fn a_statement_with_a_future_time_is_not_signed() {
    let signing = "--copy copy --sign-as audit.example";
    let shell = watched("", "blockdb configure payments provable=true", signing);
    let before = shell.read("seen/audits");
    let db = open_ahead(&shell.path("data"), 20);
    let payments = db.collection("payments");
    payments.insert(("p-3", blockdb::doc! {})).unwrap();
    payments.prove_find(blockdb::doc! { "$key": "p-4" }, &Default::default()).unwrap();
    db.close().unwrap();
    assert!(round(&shell, signing, 1).stderr.contains("is in the future by this clock"));
    assert_eq!(shell.read("seen/audits"), before);
}

#[test]
fn a_new_monitor_requires_the_checkpoints_in_the_file_of_the_auditor() {
    let shell = watched("", "cp -r data old && blockdb create later", "--ignore none");
    shell.ok("blockdb insert users '{}' && cp auditor.key plain.key && rm -r seen");
    shell.ok("blockdb checkpoint users >> auditor.key");
    round(&shell, "", 0);
    shell.ok("blockdb checkpoint later >> plain.key && rm -r data seen && mv old data");
    round(&shell, "", 3);
    shell.ok("mv plain.key auditor.key && rm -r seen");
    assert!(round(&shell, "", 1).stderr.contains("later"));
}

#[test]
fn a_record_with_an_early_time_is_also_kept_in_a_new_collection() {
    for removal in ["erased", "purged"] {
        let shell = watched("", "true", COPY);
        // The memory of a monitor whose last round was 40 days after the commit time of the next record.
        let mut state: serde_json::Value =
            serde_json::from_slice(&shell.read("seen/monitor.json")).unwrap();
        state["listed_us"] = (state["listed_us"].as_i64().unwrap() + 40 * 86_400_000_000).into();
        shell.write("seen/monitor.json", state.to_string());
        shell.ok("blockdb create new && blockdb configure new compression=none retain_min_days=1");
        shell.ok("blockdb insert new --key n-1 '{\"text\":\"marked-n-1\"}'");
        assert!(round(&shell, COPY, 0).stderr.contains("is new, but has the time"));
        let db = Db::open(shell.path("data")).unwrap();
        forget_rules(&db, "new");
        match removal {
            "erased" => erase(&db, "new", "n-1"),
            _ => drop(db.drop_collection("new", true).unwrap()),
        }
        db.close().unwrap();
        let ran = round(&shell, "--copy copy --ignore new", 1);
        assert!(ran.stderr.contains("younger than their commit times"), "{ran:?}");
        assert!(is_copied(&shell, "n-1"));
    }
}

#[test]
fn a_monitor_that_has_lost_its_memory_still_keeps_the_protected_records_of_a_purged_collection() {
    let shell = watched("", "blockdb configure payments retain_min_days=3650", COPY);
    let options = "--copy copy --ignore payments";
    let acknowledged = "--copy copy --ignore payments --acknowledge";
    let db = open_ahead(&shell.path("data"), 11 * 366);
    ["p-1", "p-2"].iter().for_each(|key| erase(&db, "payments", key));
    db.close().unwrap();
    let first = round(&shell, COPY, 3);
    shell.ok("blockdb drop payments --purge --yes");
    round(&shell, acknowledged, 0);
    shell.ok("rm seen/monitor.json");
    assert!(round(&shell, options, 3).stderr.contains("the copy keeps 2 erased records"));
    round(&shell, acknowledged, 0);
    assert_eq!(bring_back(&shell, &first).lines().count(), 2);
}

#[test]
fn the_user_and_the_reason_of_the_newest_of_many_erasures_are_shown() {
    let shell = watched("", "true", "");
    let db = Db::open(shell.path("data")).unwrap();
    for number in 0..25 {
        let users = db.collection("users");
        let key = format!("u-{number}");
        users.insert((key.as_str(), blockdb::doc! {})).unwrap();
        let reason = format!("request {number}");
        users.erase(&[&key], &blockdb::EraseOptions { reason, ..Default::default() }).unwrap();
    }
    db.close().unwrap();
    assert_eq!(round(&shell, "", 0).stderr.matches("reason \"request").count(), 25);
    assert!(shell.ok("blockdb verify").contains("request 24"));
}

#[test]
fn the_webhook_learns_when_a_delay_ends() {
    let shell = watched("", "true", COPY);
    shell.ok("blockdb erase payments p-1 --reason 'request 17' --yes");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let hook = format!("http://{}/", listener.local_addr().unwrap());
    let (send, received) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut reader = BufReader::new(listener.accept().unwrap().0);
        let head = reader.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty());
        assert!(head.count() > 0);
        let body = serde_json::Deserializer::from_reader(&mut reader).into_iter().next();
        send.send(body.unwrap().unwrap()).unwrap();
        reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    });
    round(&shell, &format!("--copy copy --erasure-delay 3600 --webhook {hook}"), 0);
    let message: serde_json::Value = received.try_recv().unwrap();
    let detail = message["detail"].as_str().unwrap();
    assert!(detail.contains("request 17") && detail.contains("at least until 20"), "{message}");
    assert_eq!(message["kind"], "erasure");
}
