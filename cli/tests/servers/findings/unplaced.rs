//! A signed checkpoint that a command has seen, and could not find in the verified history, is compared by later rounds.

use blockdb_audit::monitor::{AuditorFolder, Monitor};

use super::{PLAIN_VERDICT, assert_prints, audited_database, restore};
use crate::shell::Shell;

const FINDING: &str = "that you have checked is of another history";
const BRING_OLDER_COPY_BACK: &str = "mv data newer && mv older data";

/// A monitor that holds the lock of the folder, and runs no round by itself.
fn open_monitor(shell: &Shell) -> Monitor {
    let folder = AuditorFolder::open(&shell.path("blockdb-auditor")).unwrap().unwrap();
    let options = folder.monitor_options(folder.database_address().unwrap()).unwrap();
    Monitor::open(options, |_, _| {}).unwrap()
}

/// An audited database with a copy `older`, and the receipt of a later record in `collection`.
fn database_with_later_receipt(collection: &str) -> Shell {
    let shell = audited_database("blockdb backup saved");
    shell.run_ok("cp -R data older");
    if collection != "pay" {
        shell.run_ok(&format!("blockdb create {collection}"));
    }
    shell.run_ok(&format!("blockdb insert {collection} --key p-2 '{{}}'"));
    shell.run_ok(&format!("blockdb prove {collection} p-2 -o receipt"));
    shell
}

fn assert_fails_until_accepted(shell: &Shell) {
    assert_prints(shell, "verify", 3, &[FINDING]);
    assert_prints(shell, "verify", 3, &[FINDING]);
    shell.run_ok("blockdb auditor accept");
    assert_prints(shell, "verify", 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_file_that_was_checked_while_the_database_was_away_is_compared_later() {
    for returned_copy in ["older", "newer"] {
        let shell = database_with_later_receipt("pay");
        shell.run_ok("mv data newer");
        assert_prints(&shell, "check receipt", 1, &["not proven"]);
        shell.run_ok(&format!("mv {returned_copy} data"));
        match returned_copy {
            "older" => assert_fails_until_accepted(&shell),
            _ => drop(assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT])),
        }
        assert_eq!(shell.run_ok("ls blockdb-auditor/unplaced"), "");
    }
}

#[test]
fn a_file_of_a_collection_that_an_older_copy_lacks_is_a_finding() {
    let shell = database_with_later_receipt("late");
    shell.run_ok(BRING_OLDER_COPY_BACK);
    assert_prints(&shell, "check receipt", 1, &["never verified this collection"]);
    assert_fails_until_accepted(&shell);
}

#[test]
fn a_file_of_a_dropped_collection_is_only_a_warning() {
    let shell = database_with_later_receipt("late");
    shell.run_ok("blockdb drop late --yes");
    assert_prints(&shell, "check receipt", 1, &["never verified this collection"]);
    assert_prints(&shell, "verify", 0, &[FINDING, "was dropped at"]);
}

#[test]
fn a_running_monitor_reports_a_checked_file_that_the_database_lacks() {
    let shell = database_with_later_receipt("pay");
    shell.run_ok(BRING_OLDER_COPY_BACK);
    let mut monitor = open_monitor(&shell);
    assert_prints(&shell, "check receipt", 1, &["not proven"]);
    monitor.run_once(&Default::default()).unwrap();
    assert!(monitor.outcome_error().unwrap().detail().contains(FINDING));
    assert_fails_until_accepted(&shell);
}

#[test]
fn verify_next_to_a_monitor_remembers_what_it_has_verified() {
    for collection in ["pay", "late"] {
        let shell = database_with_later_receipt(collection);
        let _monitor = open_monitor(&shell);
        assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
        assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
        shell.run_ok(BRING_OLDER_COPY_BACK);
        assert_fails_until_accepted(&shell);
    }
}

#[test]
fn a_restore_that_loses_no_record_does_not_fail_after_verify_next_to_a_monitor() {
    let shell = audited_database("blockdb backup saved");
    let _monitor = open_monitor(&shell);
    shell.run_ok("blockdb hold set pay case-7 && blockdb checkpoint pay");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
    restore(&shell, "saved");
    assert_prints(&shell, "verify", 0, &[FINDING, "was restored at"]);
}
