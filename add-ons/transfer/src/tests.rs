//! Tests of the public calls. The tests of the command (`cli/tests/transfer`) cover the formats, also with servers.
#![allow(clippy::disallowed_methods, reason = "the tests write the user's files")]

mod doubts;
mod faithfulness;
mod replaced_files;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use blockdb::{Code, CollectionOptions, Db, LogBound, OnError, Result, Timestamp, doc};
use tempfile::TempDir;

use crate::*;

struct Fixture {
    db: Db,
    folder: TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        Fixture { db: Db::open(folder.path().join("data")).unwrap(), folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write_file(&self, name: &str, text: &str) -> [PathBuf; 1] {
        std::fs::write(self.path(name), text).unwrap();
        [self.path(name)]
    }
}

fn numbered_json_lines(count: u64) -> String {
    (0..count).map(|n| format!("{{\"n\":{n}}}\n")).collect()
}

fn keyed_options() -> ImportOptions {
    ImportOptions { key_field: Some("id".into()), ..Default::default() }
}

/// Keeps all callbacks. With `should_cancel`, it cancels the call after its first batch or its first thousand records.
#[derive(Debug, Default)]
struct Recorder {
    should_cancel: bool,
    is_cancelled: AtomicBool,
    notes: Mutex<Vec<String>>,
    rejected: Mutex<Vec<RejectedLine>>,
    progress: Mutex<Progress>,
}

impl Observer for Recorder {
    fn note(&self, sentence: &str) {
        self.notes.lock().unwrap().push(sentence.to_owned());
    }

    fn rejected(&self, line: &RejectedLine) {
        self.rejected.lock().unwrap().push(line.clone());
    }

    fn reading(&self, progress: Progress) {
        *self.progress.lock().unwrap() = progress;
    }

    fn committed(&self, _: u64) -> Result<()> {
        self.is_cancelled.store(self.should_cancel, Ordering::Relaxed);
        Ok(())
    }

    fn on_records_exported(&self, _: u64) {
        self.is_cancelled.store(self.should_cancel, Ordering::Relaxed);
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }
}

#[test]
fn an_export_is_imported_with_its_revisions_and_its_settings() {
    let fixture = Fixture::new();
    let people =
        fixture.db.create_collection("people", CollectionOptions::new().revisions(true)).unwrap();
    let born = Timestamp::parse("1815-12-10T00:00:00Z").unwrap();
    people.put("ada", doc! { "born": born }, None).unwrap();
    people.put("ada", doc! { "born": born, "height": 1.65 }, None).unwrap();
    let file = fixture.path("people.jsonl.zst");
    let first = export_file(&people, &file, &ExportOptions::default()).unwrap();
    assert_eq!(first.exported, 2);

    let report = import_files(&fixture.db, "copy", &[&file], &ImportOptions::default()).unwrap();
    assert_eq!((report.inserted, report.rejected), (2, 0));
    assert!(report.notes[0].contains("as_is: true stores the lines unchanged"), "{report:?}");
    let documents = |name: &str| -> Vec<_> {
        let history = fixture.db.collection(name).history("ada").unwrap();
        history.into_iter().map(|record| record.document).collect()
    };
    assert_eq!(documents("copy"), documents("people"));

    people.put("bob", doc! { "height": 2 }, None).unwrap();
    let after = Some(LogBound::parse(&first.next.unwrap()).unwrap());
    let options = ExportOptions { after, documents: true, ..Default::default() };
    let mut out = Vec::new();
    assert_eq!(export_to(&people, &mut out, &options).unwrap().exported, 1);
    assert_eq!(out, b"{\"height\":2}\n");
}

#[test]
fn the_observer_and_the_report_get_the_same_notes_and_rejected_lines() {
    let fixture = Fixture::new();
    let recorder = Arc::new(Recorder::default());
    let text = "id,amount\na,1\nb,2\nc,3\na,4\n";
    let options = ImportOptions {
        on_error: OnError::Skip,
        observer: Some(recorder.clone()),
        ..keyed_options()
    };
    let report =
        import_files(&fixture.db, "c", &fixture.write_file("a.csv", text), &options).unwrap();
    assert_eq!((report.inserted, report.rejected), (3, 1));
    assert_eq!((report.errors[0].line, report.errors[0].code), (Some(5), Code::DuplicateKey));
    assert_eq!(report.notes, ["the input is a table with the columns id (text), amount (number)"]);
    assert_eq!(*recorder.notes.lock().unwrap(), report.notes);
    assert_eq!(*recorder.rejected.lock().unwrap(), report.errors);
    let bytes = text.len() as u64;
    let progress = Progress { bytes, bytes_total: bytes, file: 1, files: 1 };
    assert_eq!(*recorder.progress.lock().unwrap(), progress);
}

#[test]
fn by_default_a_rejected_document_is_an_error_that_contains_the_notes() {
    let fixture = Fixture::new();
    let file = fixture.write_file("a.csv", "id,amount\na,1\nb,2\na,4\n");
    let error = import_files(&fixture.db, "c", &file, &keyed_options()).unwrap_err();
    assert_eq!(error.code(), Code::DuplicateKey);
    assert!(
        error.detail().contains("0 records were stored; note: the input is a table"),
        "{error}"
    );
}

#[test]
fn a_rejection_among_many_batches_is_reported_as_if_each_were_written_alone() {
    // Line 3,501 repeats the first key.
    let line = |n: u64| format!("{{\"id\":{}}}\n", if n == 3500 { 0 } else { n });
    let text: String = (0..6200).map(line).collect();
    // With `acks`, each batch has its own call.
    let import = |on_error, acks| {
        let fixture = Fixture::new();
        let options = ImportOptions { on_error, acks, ..keyed_options() };
        let result =
            import_files(&fixture.db, "c", &fixture.write_file("a.jsonl", &text), &options);
        (result, fixture.db.collection("c").count().unwrap())
    };
    let (stopped, stored) = import(OnError::Stop, false);
    let error = stopped.unwrap_err();
    let error_with_acks = import(OnError::Stop, true).0.unwrap_err();
    assert_eq!((error.detail(), stored), (error_with_acks.detail(), 3000));
    assert!(error.detail().contains("in lines 3001 to 4000"), "{error}");
    let (skipped, stored) = import(OnError::Skip, false);
    let report = skipped.unwrap();
    assert_eq!((report.inserted, report.rejected, stored), (6199, 1, 6199));
    assert_eq!(report.errors[0].line, Some(3501));
}

#[test]
fn a_refused_file_creates_no_collection_and_the_advice_works() {
    let fixture = Fixture::new();
    let file = fixture.write_file("a.json", r#"{"shop": 1, "data": [{"id": "a"}, {"id": "b"}]}"#);
    let error = import_files(&fixture.db, "c", &file, &keyed_options()).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.detail().contains(r#"add records_at: Some("data".into())"#), "{error}");
    assert!(fixture.db.collections("").unwrap().is_empty());
    let options = ImportOptions { records_at: Some("data".into()), ..keyed_options() };
    assert_eq!(import_files(&fixture.db, "c", &file, &options).unwrap().inserted, 2);
}

#[test]
fn data_that_looks_like_a_flag_is_unchanged_in_messages() {
    let fixture = Fixture::new();
    let file = fixture.write_file("a.csv", "id,--as-is\na,1\nb,2\n");
    let preview = preview_import(&fixture.db, "c", &file, &keyed_options()).unwrap();
    assert_eq!(
        preview.notes,
        ["the input is a table with the columns id (text), --as-is (number)"]
    );
    assert_eq!((preview.documents, preview.first[0].key.as_deref()), (2, Some("a")));
    assert!(fixture.db.collections("").unwrap().is_empty());
}

#[test]
fn a_cancelled_import_is_resumed_without_duplicates() {
    let fixture = Fixture::new();
    let file = fixture.write_file("a.jsonl", &numbered_json_lines(50));
    let options =
        ImportOptions { state: Some(fixture.path("state")), batch: 10, ..Default::default() };
    let observer = Arc::new(Recorder { should_cancel: true, ..Default::default() });
    let cancelled = ImportOptions { acks: true, observer: Some(observer), ..options.clone() };
    let error = import_files(&fixture.db, "c", &file, &cancelled).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert_eq!(error.detail(), "the import was interrupted; 10 records were stored");
    assert_eq!(import_files(&fixture.db, "c", &file, &options).unwrap().inserted, 40);
    assert_eq!(fixture.db.collection("c").count().unwrap(), 50);
}

#[test]
fn a_cancelled_export_fails() {
    let fixture = Fixture::new();
    import_files(
        &fixture.db,
        "c",
        &fixture.write_file("a.jsonl", &numbered_json_lines(1500)),
        &Default::default(),
    )
    .unwrap();
    for newest in [false, true] {
        let observer = Arc::new(Recorder { should_cancel: true, ..Default::default() });
        let options = ExportOptions { newest, observer: Some(observer), ..Default::default() };
        let error = export_to(&fixture.db.collection("c"), &mut Vec::new(), &options).unwrap_err();
        assert_eq!(error.code(), Code::Unavailable);
    }
}

#[test]
fn the_database_and_the_state_file_are_not_imported_with_their_folder() {
    let fixture = Fixture::new();
    fixture.write_file("a.jsonl", &numbered_json_lines(3));
    let options = ImportOptions { state: Some(fixture.path("state")), ..Default::default() };
    for inserted in [3, 0] {
        let report = import_files(&fixture.db, "c", &[fixture.folder.path()], &options).unwrap();
        assert_eq!((report.inserted, report.rejected), (inserted, 0));
    }
}

#[test]
fn options_that_contradict_each_other_are_refused() {
    let fixture = Fixture::new();
    let file = fixture.write_file("a.jsonl", &numbered_json_lines(1));
    for (options, detail) in [
        (
            ImportOptions { mark_missing: true, ..keyed_options() },
            "mark_missing: true needs on_existing: OnExisting::Revise",
        ),
        (
            ImportOptions { missing_max: Some(1), ..keyed_options() },
            "missing_max needs mark_missing: true",
        ),
        (ImportOptions { batch: 0, ..keyed_options() }, "batch must be from 1 to 100000, got 0"),
        (
            ImportOptions { separator: Some(b'.'), ..keyed_options() },
            "invalid separator '.': this character occurs in values",
        ),
    ] {
        assert_eq!(import_files(&fixture.db, "c", &file, &options).unwrap_err().detail(), detail);
    }
    let options = ExportOptions { newest: true, after: Some(1.into()), ..Default::default() };
    let error =
        export_file(&fixture.db.collection("c"), fixture.path("out"), &options).unwrap_err();
    assert_eq!(error.detail(), "after cannot be combined with newest: true");
}

#[test]
fn a_note_quotes_a_number_as_the_file_has_it() {
    let fixture = Fixture::new();
    let file = fixture.write_file("a.csv", "id;amount\na;1.234,50\nb;7,5\n");
    let options = ImportOptions { decimal: Some(DecimalSeparator::Comma), ..keyed_options() };
    let notes = import_files(&fixture.db, "c", &file, &options).unwrap().notes.join("\n");
    assert!(notes.contains("\"1.234,50\"") && !notes.contains("1234,50"), "{notes}");
}

/// Imports a table into a new collection, and skips rejected rows.
fn import_table(text: &str, options: ImportOptions) -> ImportReport {
    let fixture = Fixture::new();
    let options = ImportOptions { on_error: OnError::Skip, ..options };
    import_files(&fixture.db, "c", &fixture.write_file("a.csv", text), &options).unwrap()
}

#[test]
fn an_opening_balance_without_a_closing_one_is_left_out_and_reported() {
    let payments = "2026-03-14,Tea,Checking,-4.50\n2026-03-15,Salary,Checking,20.00\n";
    let labels = "Saldo Anterior|Balance brought forward|Opening balance|Balance b/f|Brought forward|Anfangssaldo|Starting balance";
    for label in labels.split('|') {
        let balance = format!("2026-03-01,{label},Checking,100.00\n");
        for (rows, line) in [([balance.as_str(), payments], 2), ([payments, balance.as_str()], 4)] {
            let text = format!("Date,Text,Account,Amount\n{}", rows.concat());
            let report = import_table(&text, Default::default());
            assert_eq!(report.inserted, 2, "{text}");
            assert!(
                report.notes.concat().contains(&format!("line {line} is a total")),
                "{report:?}"
            );
        }
    }
    let text = "Date,Text,Amount,Balance\n2026-03-01,Previous balance,5.00,5.00\n2026-03-14,Tea,-1.00,4.00\n";
    assert_eq!(import_table(text, Default::default()).inserted, 1);
    assert_eq!(import_table(text, ImportOptions { as_is: true, ..Default::default() }).inserted, 2);
}

#[test]
fn the_date_of_an_opening_balance_still_shows_the_order_of_day_and_month() {
    let text =
        "Data,Text,Valor\n10/31/2012,Saldo Anterior,100.00\n11/01/2012,a,1.00\n11/05/2012,b,2.00\n";
    let report = import_table(text, Default::default());
    assert_eq!(report.inserted, 2);
    assert!(report.notes.concat().contains("written as %m/%d/%Y"), "{report:?}");
}

#[test]
fn a_payment_that_resembles_an_opening_balance_stays() {
    for (row, is_reported) in [
        ("Balance transfer,,100.00,", false),
        ("New Balance,,-80.00,", false),
        ("Opening balance fee,,-1.00,", false),
        ("Dentist,Previous balance,-80.00,", true),
        ("Previous balance,,-80.00,920.00", true),
        ("Starting Balance,,100.00,", true),
    ] {
        let text = format!(
            "Date,Payee,Memo,Amount,Balance\n2026-03-01,{row}\n2026-03-14,Shop,Tea,-4.50,915.50\n"
        );
        let report = import_table(&text, Default::default());
        let has_note = report.notes.concat().contains("line 2 could be a balance");
        assert_eq!((report.inserted, has_note), (2, is_reported), "{row}");
    }
}

#[test]
fn a_separator_at_the_end_of_the_header_does_not_make_room_for_a_shifted_row() {
    let usual = "2026-03-14,Tea,4.50,,10.00\n2026-03-15,Salary,,20.00,30.00\n";
    let shifted = "2026-03-16,Shop, 12,8.99,,21.01\n";
    for (rows, inserted, rejected) in [
        (format!("{usual}{shifted}"), 2, 1),
        (format!("{shifted}{usual}{shifted}{usual}"), 4, 2),
        (format!("{usual}2026-03-16,Smith, John,8.99,,21.01\n"), 2, 1),
        // These tables really have a column without a name.
        (usual.replace('\n', ",\n") + "2026-03-16,Shop,8.99,,21.01,7\n", 3, 0),
        (usual.to_owned() + &usual.replace('\n', ",checked\n"), 4, 0),
    ] {
        let report =
            import_table(&format!("Date,Text,Debit,Credit,Balance,\n{rows}"), Default::default());
        assert_eq!((report.inserted, report.rejected), (inserted, rejected), "{rows}");
    }
}

#[test]
fn notes_name_the_derived_event_time_and_a_field_that_is_not_unpacked() {
    let text = "Date,Time,Tags\n2026-03-14,09:30,[1]\n2026-03-15,10:30,[2]\n";
    let options = ImportOptions { unpack: Some("Tags".into()), ..Default::default() };
    let notes = import_table(text, options).notes.join("\n");
    assert!(notes.contains("use _event_time to filter and sort"), "{notes}");
    assert!(notes.contains("has a JSON object in \"Tags\""), "{notes}");
}
