//! The journal of an auditor's folder: all that any check has seen is in every later verdict, until it is accepted.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

mod lives;
mod unplaced;
mod witnessed;

use blockdb::{CollectionOptions, doc};
use blockdb_audit::monitor::{AuditorFolder, Monitor};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use crate::operator::open_with_clock_ahead;
use crate::shell::Shell;

const PLAIN_VERDICT: &str = "verdict\tproven\n";

/// A database with one payment, after the command line `setup`, and an auditor who has verified it.
fn audited_database(setup: &str) -> Shell {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay && blockdb configure pay compression=none");
    shell.run_ok(r#"blockdb insert pay --key p-1 '{"amount":"100 euros"}'"#);
    shell.run_ok(&format!("{setup} && blockdb verifier-key > log.key"));
    shell.run_ok("blockdb auditor init --verifier-key log.key");
    shell
}

/// Replaces the database by its backup, with the same signing keys.
fn restore(shell: &Shell, backup: &str) {
    shell.run_ok(&format!("mv data lost && blockdb restore {backup}"));
    shell.run_ok("cp -R lost/global_metadata/keys data/global_metadata/ && rm -r lost");
    shell.run_ok("blockdb verifier-key --checkpoints");
}

/// Replaces a text in the ledger that has it.
fn change_amount(shell: &Shell, old: &str, new: &str) {
    let mut change_count = 0;
    for (path, mut bytes) in shell.database_files() {
        let is_ledger = path.to_string_lossy().contains("blockchain_");
        if let Some(offset) = memchr::memmem::find(&bytes, old.as_bytes()).filter(|_| is_ledger) {
            bytes[offset..offset + new.len()].copy_from_slice(new.as_bytes());
            std::fs::write(path, bytes).unwrap();
            change_count += 1;
        }
    }
    assert_eq!(change_count, 1);
}

/// Runs `blockdb`, which must end with `status` and print all `texts`. Returns its standard output.
#[track_caller]
fn assert_prints(shell: &Shell, arguments: &str, status: i32, texts: &[&str]) -> String {
    let output = shell.run(&format!("blockdb {arguments}"));
    let has_texts = texts.iter().all(|text| output.stdout.contains(text));
    assert!(output.status == status && has_texts, "{arguments}: {texts:?}: {output:?}");
    output.stdout
}

#[test]
fn each_restore_has_its_own_finding_and_is_accepted_separately() {
    let shell = audited_database("blockdb backup first");
    shell.run_ok("blockdb insert pay --key lost '{}'");
    restore(&shell, "first");
    shell.run_ok("blockdb backup second");
    restore(&shell, "second");
    let restore_row = |number| format!("finding {number}\twarning: \"pay\" was restored at");
    assert_prints(&shell, "verify", 0, &["new\t2 findings", &restore_row(1), &restore_row(2)]);
    assert_prints(&shell, "auditor accept 2", 0, &["(finding 2)"]);
    let stdout =
        assert_prints(&shell, "verify", 0, &["new\tno finding", &restore_row(1), "(seen on 20"]);
    assert!(!stdout.contains("finding 2"), "{stdout}");
    assert_eq!(shell.run("blockdb auditor accept 2").status, 2);
}

#[test]
fn a_change_that_was_undone_fails_until_it_is_accepted_also_while_the_database_is_away() {
    let shell = audited_database("true");
    let failure = ["verdict\tfailed", "finding 1\tfailed: pay: stored data was changed"];
    change_amount(&shell, "100 euros", "900 euros");
    assert_prints(&shell, "verify", 3, &failure);
    shell.run_ok("blockdb auditor accept");
    assert_prints(&shell, "verify", 3, &["failed: pay: stored data was changed"]);
    change_amount(&shell, "900 euros", "100 euros");
    assert_prints(&shell, "verify", 3, &["failed: pay: stored data was changed"]);
    shell.run_ok("mv data away");
    assert_prints(
        &shell,
        "verify",
        3,
        &["verdict\tfailed", "failed: pay: stored data was changed"],
    );
    shell.run_ok("blockdb auditor accept");
    assert_prints(&shell, "verify", 4, &["verdict\tnot proven"]);
    shell.run_ok("mv away data");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_changed_file_fails_its_verification_without_a_finding_about_the_database() {
    let shell = audited_database("blockdb index create pay by_amount amount --provable");
    shell.run_ok("blockdb prove pay p-1 -o receipt && blockdb checkpoint pay > checkpoint");
    shell.run_ok(r#"blockdb prove pay --filter '{"amount":"100 euros"}' -o answer"#);
    for (option, file, old, new) in [
        ("--expect", "receipt", "100 euros", "900 euros"),
        ("--expect", "answer", "100 euros", "900 euros"),
        ("--against", "checkpoint", "/pay\n", "/pay\n1"),
    ] {
        assert_prints(&shell, &format!("verify {option} {file}"), 0, &[PLAIN_VERDICT]);
        let mut bytes = shell.read(file);
        let offset = memchr::memmem::rfind(&bytes, old.as_bytes()).unwrap();
        bytes.splice(offset..offset + old.len(), new.bytes());
        shell.write(file, &bytes);
        assert_prints(&shell, &format!("verify {option} {file}"), 3, &["verdict\tfailed"]);
        assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
    }
}

#[test]
fn a_genuine_receipt_that_the_database_lacks_is_a_finding() {
    let shell = audited_database("true");
    shell.run_ok("cp -R data earlier && blockdb insert pay --key lost '{}'");
    shell.run_ok("blockdb prove pay lost -o receipt && rm -r data && mv earlier data");
    assert_prints(&shell, "verify --expect receipt", 3, &["verdict\tfailed"]);
    assert_prints(&shell, "verify", 3, &["finding 1\tfailed: pay"]);
}

#[test]
fn a_collection_that_a_narrow_token_hides_is_not_accepted_as_gone() {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay && blockdb create orders && blockdb verifier-key > log.key");
    shell.write("full", shell.run_ok("blockdb token create full --role auditor"));
    shell.write("narrow", shell.run_ok("blockdb token create narrow --role auditor --on pay"));
    let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
    let init = format!("--db {} auditor init --verifier-key log.key --token-file", server.url);
    assert_prints(&shell, &format!("{init} full"), 0, &[PLAIN_VERDICT]);
    assert_prints(&shell, &format!("{init} narrow"), 1, &["orders: your token does not show"]);
    assert_eq!(shell.run_ok("blockdb auditor accept"), "");
    assert_prints(&shell, &format!("{init} full"), 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_dropped_collection_that_a_restore_brings_back_is_verified_again() {
    let shell = audited_database("blockdb backup saved");
    shell.run_ok("blockdb create other && blockdb drop pay --yes");
    assert_prints(
        &shell,
        "verify",
        1,
        &["not proven: pay: the server does not show", "was dropped at"],
    );
    shell.run_ok("blockdb auditor accept");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
    restore(&shell, "saved");
    assert_prints(
        &shell,
        "verify",
        1,
        &[r#""pay" was restored at"#, r#"the collection "other" any more"#],
    );
    shell.run_ok("blockdb auditor accept && blockdb prove pay p-1 -o receipt");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
    assert_prints(&shell, "check receipt", 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_purge_by_a_clock_that_is_ahead_breaks_the_minimum_age() {
    let shell =
        audited_database("blockdb create other && blockdb configure pay retain_min_days=365");
    let db = open_with_clock_ahead(&shell.path("data"), 400);
    db.drop_collection("pay", true).unwrap();
    db.close().unwrap();
    assert_prints(&shell, "verify", 3, &["failed: pay: the drop at", "must be kept for 365 days"]);
}

#[test]
fn the_drop_of_records_that_were_erased_before_the_minimum_age_breaks_no_rule() {
    let erase = "blockdb erase pay p-1 --reason request --yes";
    let shell = audited_database(&format!("{erase} && blockdb configure pay retain_min_days=365"));
    shell.run_ok("blockdb create other && blockdb drop pay --purge --yes");
    assert_prints(&shell, "verify", 1, &["verdict\tnot proven"]);
}

#[test]
fn a_restore_that_loses_only_rules_is_a_warning_that_names_them() {
    let rules = "blockdb hold set pay case-7 && blockdb configure pay retain_min_days=30";
    let shell = audited_database(&format!("blockdb backup saved && {rules}"));
    restore(&shell, "saved");
    let lost_rules =
        [r#"has lost the legal hold "case-7""#, "has lost the rule retain_min_days=30"];
    assert_prints(&shell, "monitor --once", 0, &lost_rules);
    assert_prints(&shell, "verify", 0, &lost_rules);
    shell.run_ok("blockdb auditor accept");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_shortened_retention_is_a_warning_once_it_removes_earlier_records() {
    let shell = Shell::new();
    let db = open_with_clock_ahead(&shell.path("data"), -3);
    db.create_collection("pay", CollectionOptions::new()).unwrap().insert(doc! {}).unwrap();
    db.close().unwrap();
    shell.run_ok("blockdb configure pay retain_max_days=1 --yes && blockdb expire --yes");
    shell.run_ok("blockdb configure pay retain_max_days=0 && blockdb verifier-key > log.key");
    let warning = ["warning: pay: records were set to expire after 1 day"];
    assert_prints(&shell, "auditor init --verifier-key log.key", 0, &warning);
    assert_prints(&shell, "verify", 0, &warning);
    shell.run_ok("blockdb auditor accept");
    let stdout = assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
    assert!(!stdout.contains("set to expire"), "{stdout}");
}

#[test]
fn a_period_calls_the_expiry_of_earlier_records_an_expiry() {
    let shell = Shell::new();
    let db = open_with_clock_ahead(&shell.path("data"), -3);
    let pay = db.create_collection("pay", CollectionOptions::new().set("retain_max_days", 1));
    pay.unwrap().insert(doc! {}).unwrap();
    db.close().unwrap();
    shell.run_ok("blockdb expire --yes && blockdb verifier-key > log.key");
    shell.run_ok("blockdb evidence pay --since 1h -o hour.period");
    let texts = ["from before the period, 1 record expired at", "only `verify` shows"];
    assert_prints(&shell, "check hour.period --verifier-key log.key", 0, &texts);
}

#[test]
fn verify_and_accept_work_next_to_a_running_monitor_which_then_follows_the_acceptance() {
    let shell = audited_database("true");
    let folder = AuditorFolder::open(&shell.path("blockdb-auditor")).unwrap().unwrap();
    let options = folder.monitor_options(folder.database_address().unwrap()).unwrap();
    let mut monitor = Monitor::open(options, |_, _| {}).unwrap();
    let mut run_round = || {
        monitor.run_once(&Default::default()).unwrap();
        monitor.outcome_error().map_or(0, |it| it.code().exit_status())
    };
    change_amount(&shell, "100 euros", "900 euros");
    assert_prints(&shell, "verify", 3, &["finding 1"]);
    change_amount(&shell, "900 euros", "100 euros");
    assert_eq!(run_round(), 3);
    shell.run_ok("blockdb auditor accept");
    assert_eq!(run_round(), 0);
}

#[test]
fn the_report_has_the_checks_the_findings_with_their_acceptance_and_the_erasures() {
    let shell = audited_database("blockdb create gone && blockdb create users");
    shell.run_ok(
        "blockdb erase pay p-1 --reason '<b>request</b> 17' --yes && blockdb drop gone --yes",
    );
    assert_prints(&shell, "verify", 1, &["erasures\tnote: pay: 1 record erased at"]);
    shell.run_ok("blockdb auditor accept --by 'Ada L.' --reason 'ticket 4711'");
    shell.run_ok("blockdb insert pay '{}' && blockdb evidence pay --since 1h -o hour.period");
    shell.run_ok("blockdb check hour.period");
    let stdout = assert_prints(&shell, "verify --report report.html", 0, &[PLAIN_VERDICT]);
    assert!(!stdout.contains("request"), "an erasure is new only once: {stdout}");

    let page = String::from_utf8(shell.read("report.html")).unwrap();
    let section = |title: &str| {
        let rest = page.split_once(&format!("<h2>{title}</h2>")).unwrap().1;
        rest.split("<h2>").next().unwrap().to_owned()
    };
    assert!(
        page.contains("Verdict: proven<") && section("Open findings").contains("None."),
        "{page}"
    );
    let accepted = section("Accepted findings");
    assert!(
        accepted.contains("was dropped at") && accepted.contains("by Ada L.: ticket 4711"),
        "{page}"
    );
    let erasures = section("Erasures");
    assert!(
        erasures.contains(">p-1<") && erasures.contains("&lt;b&gt;request&lt;/b&gt; 17"),
        "{page}"
    );
    let checks = section("Checks so far");
    assert!(checks.matches(">verify<").count() == 3 && checks.contains("hour.period"), "{page}");
    assert_eq!(shell.run("blockdb verify --verifier-key log.key --report other.html").status, 2);
}

#[test]
fn the_metric_of_a_monitor_keeps_the_time_of_its_last_good_round() {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay && blockdb verifier-key > log.key");
    let address = ports::reserve_address();
    let last_success_after_round = |status| {
        let arguments =
            format!("monitor http://{address} --verifier-key log.key --folder seen --once");
        assert_prints(&shell, &arguments, status, &[]);
        let metrics = String::from_utf8(shell.read("seen/metrics.prom")).unwrap();
        let prefix = "blockdb_monitor_last_success_timestamp_seconds ";
        metrics.lines().find_map(|it| it.strip_prefix(prefix)).unwrap().parse::<u64>().unwrap()
    };
    assert_eq!(last_success_after_round(1), 0);
    let server = ServerProcess::start(&shell.path(""), &address);
    let success_s = last_success_after_round(0);
    server.terminate();
    assert!(success_s > 0 && last_success_after_round(1) == success_s);
}

#[test]
fn an_erasure_that_a_hold_has_postponed_is_shown_until_it_is_done() {
    let shell = audited_database("true");
    shell.write("schema.json", r#"{"properties": {"name": {"x-subject": true}}}"#);
    shell.run_ok("blockdb create users --schema schema.json");
    shell.run_ok(
        r#"blockdb insert users --key u-1 '{"name":"ada"}' && blockdb hold set users case-7"#,
    );
    shell.run("blockdb erase --subject ada --reason 'request 18' --yes");
    let request = r#"reason "request 18", waits for the end of a rule or a hold"#;
    for _ in 0..2 {
        assert_prints(
            &shell,
            "verify --report report.html",
            0,
            &["users: the erasure of 1 record", request],
        );
    }
    assert!(String::from_utf8(shell.read("report.html")).unwrap().contains(">u-1<"));
    shell.run_ok("blockdb hold release users case-7 --yes && blockdb expire --yes");
    assert!(!assert_prints(&shell, "verify", 0, &["1 record erased"]).contains(request));
}

#[test]
fn a_signed_file_with_entries_that_the_database_lacks_is_a_finding() {
    for (reader_option, check_status) in
        [("--verifier-key log.key", 3), ("--verifier-key sent.key", 0)]
    {
        let shell = audited_database("true");
        shell.run_ok("blockdb auditor export > sent.key && cp -R data older");
        shell.run_ok("blockdb insert pay --key p-2 '{}'");
        shell.run_ok(&format!(
            "blockdb prove pay p-2 {reader_option} -o receipt && rm -r data && mv older data"
        ));
        assert_prints(&shell, "check receipt", check_status, &[]);
        assert_prints(&shell, "verify", 3, &["that you have checked is of another history"]);
    }
}

#[test]
fn a_restore_names_a_lost_collection_with_its_hold_and_an_undone_erasure_also_next_to_a_monitor() {
    for has_monitor in [false, true] {
        let late =
            "blockdb create late && blockdb insert late '{}' && blockdb hold set late case-7";
        let erase = "blockdb erase pay p-1 --reason gdpr --yes";
        let shell = audited_database(&format!("blockdb backup saved && {late} && {erase}"));
        let folder = AuditorFolder::open(&shell.path("blockdb-auditor")).unwrap().unwrap();
        let options = folder.monitor_options(folder.database_address().unwrap()).unwrap();
        let monitor = has_monitor.then(|| Monitor::open(options, |_, _| {}).unwrap());
        restore(&shell, "saved");
        let texts = [
            "failed: late: the collection is gone",
            r#"the legal hold "case-7""#,
            "has undone an erasure",
        ];
        assert_prints(&shell, "verify", 3, &texts);
        shell.run_ok("blockdb auditor accept && blockdb create later && blockdb checkpoint later");
        assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
        drop(monitor);
        assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
    }
}

#[test]
fn a_folder_that_has_lost_its_journal_is_refused() {
    let shell = audited_database("true");
    shell.run_ok("rm blockdb-auditor/journal.jsonl");
    let output = shell.run("blockdb verify");
    assert!(output.status == 3 && output.stderr.contains("is missing"), "{output:?}");
    shell.write("blockdb-auditor/journal.jsonl", "");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_check_that_comes_first_after_a_harmless_restore_warns_and_does_not_fail() {
    let shell = audited_database(
        "blockdb backup saved && blockdb hold set pay a && blockdb hold set pay b",
    );
    restore(&shell, "saved");
    shell.run_ok("blockdb prove pay p-1 -o receipt");
    assert_prints(&shell, "check receipt", 0, &["warning below", "has lost the legal hold"]);
}
