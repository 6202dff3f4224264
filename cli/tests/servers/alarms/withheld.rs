//! A database that removes a document without an erasure leaf.

use blockdb::{Code, Collection, ConnectOptions, Db, EraseOptions, Options, Record, Result, doc};

use super::monitor_backups::{monitor, start_server};
use crate::shell::Shell;

/// Records of `events`. They need several messages.
const RECORD_COUNT: u64 = 2_500;

fn key(number: u64) -> String {
    format!("e-{number}")
}

/// Creates a database in which the records 5 and 1500 are erased. Both erasure leaves are at the end of the log. If a record
/// is `withheld_number`, removes its document from the ledger without such a leaf.
fn database_with_erasures(withheld_number: Option<u64>) -> Shell {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..RECORD_COUNT).map(|number| (key(number), doc! {}))).unwrap();
    for number in [5, 1500] {
        events
            .erase(
                &[&key(number)],
                &EraseOptions { reason: "a request".to_owned(), ..Default::default() },
            )
            .unwrap();
    }
    if let Some(number) = withheld_number {
        crate::operator::withhold_document(&db, "events", &key(number));
    }
    shell.write("auditor.key", db.verifier_key().unwrap());
    db.close().unwrap();
    shell
}

/// Calls `check` with the collection in the folder, read-only, and through a server.
fn with_each_access_mode(shell: &Shell, check: impl Fn(&Collection)) {
    let verifier_key = String::from_utf8(shell.read("auditor.key")).unwrap();
    for read_only in [false, true] {
        let options = Options::new().verifier_key(&verifier_key).read_only(read_only);
        let db = options.open(shell.path("data")).unwrap();
        check(&db.collection("events"));
        db.close().unwrap();
    }
    let server = start_server(shell);
    check(
        &ConnectOptions::new()
            .verifier_key(&verifier_key)
            .connect(&server.url)
            .unwrap()
            .collection("events"),
    );
}

fn scan(events: &Collection, after: Option<u64>, until: Option<u64>) -> Result<Vec<Record>> {
    events.scan_verified(after, until)?.collect()
}

#[test]
fn a_verified_scan_accepts_erasures_inside_and_after_its_range() {
    with_each_access_mode(&database_with_erasures(None), |events| {
        assert_eq!(scan(events, None, Some(10)).unwrap().len(), 9);
        assert_eq!(scan(events, None, None).unwrap().len() as u64, RECORD_COUNT - 2);
        assert_eq!(scan(events, Some(2), Some(10)).unwrap().len(), 7);
    });
}

#[test]
fn a_verified_scan_returns_no_record_after_a_withheld_document() {
    with_each_access_mode(&database_with_erasures(Some(7)), |events| {
        for until in [None, Some(10)] {
            let mut records = events.scan_verified(None, until).unwrap();
            let first_result_from_seq_8 =
                records.find(|record| !record.as_ref().is_ok_and(|it| it.seq < 8));
            let error = first_result_from_seq_8.unwrap().unwrap_err();
            assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
            assert!(error.detail().contains("seq 8 of collection \"events\""), "{error}");
        }
        assert_eq!(scan(events, None, Some(7)).unwrap().len(), 6);
    });
}

#[test]
fn a_withheld_document_is_a_contradiction_for_a_monitor_and_does_not_reach_its_copy() {
    let shell = database_with_erasures(Some(2000));
    let server = start_server(&shell);
    let output = monitor(&shell, &server.url, "--copy copy");
    assert!(
        output.status == 3 && output.stderr.contains("no erasure in the signed log"),
        "{output:?}"
    );
    let output = shell.run("blockdb --db again restore copy");
    assert!(output.stderr.contains("there is no backup in copy"), "{output:?}");

    let shell = database_with_erasures(None);
    let server = start_server(&shell);
    let output = monitor(&shell, &server.url, "--copy copy");
    assert_eq!(output.status, 0, "{output:?}");
    shell.run_ok("blockdb --db again restore copy && blockdb --db again verify");
}
