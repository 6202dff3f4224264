use super::*;

fn finding(kind: FindingKind, id: &str) -> Finding {
    Finding::new(kind, Severity::Failure, "a/db/pay", id.to_owned(), id)
}

fn record(journal: &mut Journal, finding: Finding) {
    journal.record(vec![finding], AuditCommand::Verify, 0).unwrap();
}

fn open_ids(folder: &Path) -> Vec<String> {
    Journal::read(folder).unwrap().open().map(|it| it.id.clone()).collect()
}

#[test]
fn an_accepted_event_stays_accepted_and_a_state_that_lasts_is_found_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut journal = Journal::read(folder.path()).unwrap();
    for expected_ids in [&["event", "state"][..], &["state"]] {
        for _ in 0..2 {
            record(&mut journal, finding(FindingKind::BrokenRule, "event"));
            record(&mut journal, finding(FindingKind::Damage, "state"));
        }
        assert_eq!(open_ids(folder.path()), expected_ids);
        let numbers = journal.open().map(|it| it.number).collect();
        journal.accept(numbers, FindingAcceptance::default()).unwrap();
    }
}

#[test]
fn two_writers_lose_no_finding_and_accept_takes_only_those_that_were_shown() {
    let folder = tempfile::tempdir().unwrap();
    let [mut verify, mut monitor] = [(); 2].map(|()| Journal::read(folder.path()).unwrap());
    record(&mut verify, finding(FindingKind::BrokenRule, "first"));
    record(&mut monitor, finding(FindingKind::BrokenRule, "second"));
    verify.mark_shown(AuditCommand::Verify).unwrap();
    monitor.mark_shown(AuditCommand::Monitor).unwrap();
    assert_eq!(open_ids(folder.path()), ["first", "second"]);
    assert_eq!(Journal::read(folder.path()).unwrap().reported_numbers(), [1]);
}

#[test]
fn a_cut_last_line_is_replaced_and_other_damage_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(JOURNAL_FILE);
    let mut journal = Journal::read(folder.path()).unwrap();
    record(&mut journal, finding(FindingKind::BrokenRule, "first"));
    let complete = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("{complete}{{\"finding\":{{\"num")).unwrap();
    record(&mut journal, finding(FindingKind::BrokenRule, "second"));
    assert_eq!(open_ids(folder.path()), ["first", "second"]);

    let text = std::fs::read_to_string(&path).unwrap();
    let without_first: Vec<_> =
        text.split_inclusive('\n').filter(|it| !it.contains("first")).collect();
    std::fs::write(&path, without_first.concat()).unwrap();
    assert_eq!(Journal::read(folder.path()).unwrap_err().code(), Code::Corrupt);
    std::fs::write(&path, "{\"version\":2}\n").unwrap();
    assert_eq!(Journal::read(folder.path()).unwrap_err().code(), Code::Unsupported);
}

#[test]
fn a_folder_of_version_0_2_keeps_its_alarms_and_its_acceptances() {
    let folder = tempfile::tempdir().unwrap();
    let settings = r#"{"version":1,"address":null,"keys":"","has_webhook":false,
        "reported":{"replacing":["a/db/pay~3"],"dropped":[],"warnings":["pay: reported"]},
        "accepted":{"replacing":["a/db/pay~2"],"dropped":["a/db/gone"],"warnings":["pay: accepted"]}}"#;
    let state = r#"{"version":1,"next_alarm":2,"logs":{},"failures":{},"alarms":[{"id":1,"kind":"retention",
        "subject":"pay","detail":"too young","since":"2026-01-01","raised_at":"2026-01-01","is_open":true,"is_due":false}]}"#;
    std::fs::write(folder.path().join("auditor.json"), settings).unwrap();
    std::fs::write(folder.path().join("monitor.json"), state).unwrap();

    let mut journal = Journal::read(folder.path()).unwrap();
    record(&mut journal, finding(FindingKind::BrokenRule, "accepted"));
    assert_eq!(
        open_ids(folder.path()),
        ["replaced a/db/pay~3", "pay: reported", "alarm 1 2026-01-01"]
    );
    assert!(journal.followed_logs().eq(["a/db/pay~2"]) && journal.ended_logs().eq(["a/db/gone"]));
    journal.accept(journal.reported_numbers(), FindingAcceptance::default()).unwrap();
    assert!(open_ids(folder.path()).is_empty());
}
