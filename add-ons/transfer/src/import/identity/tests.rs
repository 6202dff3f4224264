//! No sequence of imports stores a row twice, and no repeat brings an erased row back.

mod each_row_once;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use blockdb::{Db, EraseOptions, OnError, Record};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{ColumnType, ImportOptions, ImportReport, Observer, import_files};

struct BankImportFixture {
    db: Db,
    folder: tempfile::TempDir,
}

impl BankImportFixture {
    fn new() -> Self {
        BankImportFixture {
            db: Db::open(":memory:").unwrap(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    #[allow(clippy::disallowed_methods, reason = "the input is a real file")]
    fn import(&self, rows: &str, options: &ImportOptions) -> Result<ImportReport> {
        let path = self.folder.path().join("statement.csv");
        std::fs::write(&path, format!("text,amount\n{rows}")).unwrap();
        import_files(&self.db, "bank", &[path], options)
    }

    fn records(&self) -> Vec<Record> {
        self.db.collection("bank").scan(..).iter().unwrap().map(Result::unwrap).collect()
    }

    fn texts(&self) -> Vec<String> {
        let mut texts: Vec<String> = self
            .records()
            .iter()
            .map(|it| it.document.text("text").unwrap().unwrap().to_owned())
            .collect();
        texts.sort();
        texts
    }

    fn erase(&self, text: &str) {
        let record = self
            .records()
            .into_iter()
            .find(|it| it.document.text("text").unwrap() == Some(text))
            .unwrap();
        let options = EraseOptions { reason: "on request".into(), ..Default::default() };
        self.db.collection("bank").erase(&[&record.key], &options).unwrap();
    }
}

/// Ends an import after some batches. Like a crash, this leaves no trace in the profile.
#[derive(Debug)]
struct InterruptingObserver(AtomicU64);

impl Observer for InterruptingObserver {
    fn committed(&self, _line: u64) -> Result<()> {
        match self.0.fetch_sub(1, Ordering::Relaxed) {
            0 => Err(Error::new(Code::Unavailable, "interrupted")),
            _ => Ok(()),
        }
    }
}

fn skip_existing_options() -> ImportOptions {
    ImportOptions { on_existing: OnExisting::Skip, ..Default::default() }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn interrupted_and_corrected_imports_store_each_row_once(
        // Few values make equal rows. A row is broken until the attempt with its second number.
        rows in prop::collection::vec((0..6_u8, prop_oneof![5 => Just(0), 1 => 1..6_usize]), 1..30),
        attempts in prop::collection::vec((1..8_usize, 0..12_u64, any::<[bool; 3]>()), 5),
    ) {
        let bank = BankImportFixture::new();
        let final_attempt = (1000, u64::MAX, [false; 3]);
        let attempts = attempts.into_iter().chain([final_attempt]).enumerate();
        let mut is_complete = false;
        for (number, (batch, batches_before_interrupt, [should_stop_on_error, is_amount_text, has_leading_blank_line])) in attempts {
            let row = |(value, broken_until_attempt): &(u8, usize)| if number < *broken_until_attempt {
                format!("t{value},{value}.50,broken\n")
            } else {
                format!("t{value},{value}.50\n")
            };
            let text = "\n".repeat(has_leading_blank_line.into()) + &rows.iter().map(row).collect::<String>();
            let options = ImportOptions {
                batch,
                on_error: if should_stop_on_error { OnError::Stop } else { OnError::Skip },
                types: Vec::from_iter(is_amount_text.then(|| ("amount".to_owned(), ColumnType::Text))),
                acks: true,
                observer: Some(Arc::new(InterruptingObserver(batches_before_interrupt.into()))),
                ..Default::default()
            };
            is_complete = bank.import(&text, &options).is_ok_and(|report| report.rejected == 0);
            if is_complete {
                break;
            }
        }
        let mut expected: Vec<String> = rows.iter().map(|(value, _)| format!("t{value}")).collect();
        expected.sort();
        prop_assert!(is_complete);
        prop_assert_eq!(bank.texts(), expected);
    }
}

#[test]
fn a_complete_file_is_stored_again_without_its_erased_rows() {
    let bank = BankImportFixture::new();
    bank.import("a,1\nb,2\n", &Default::default()).unwrap();
    bank.erase("b");
    let report = bank.import("a,1\nb,2\n", &Default::default()).unwrap();
    assert!(report.notes.concat().contains("was imported before"), "{report:?}");
    bank.import("a,1\nb,2\n", &skip_existing_options()).unwrap();
    assert_eq!(bank.texts(), ["a", "a"]);
}

#[test]
fn a_corrected_file_does_not_bring_an_erased_row_back() {
    let bank = BankImportFixture::new();
    let options = ImportOptions { on_error: OnError::Skip, ..Default::default() };
    bank.import("a,1\nbroken\nb,2\nc,3\nd,4,4\n", &options).unwrap();
    bank.erase("c");
    bank.import("a,1\nb,2\nc,3\nd,4\n", &options).unwrap();
    assert_eq!(bank.texts(), ["a", "b", "d"]);
}

#[test]
fn overlapping_files_share_rows_and_equal_rows_of_one_file_stay() {
    let bank = BankImportFixture::new();
    bank.import("a,1.00\nb,2.00\n", &Default::default()).unwrap();
    bank.import("b,2\nb,2\nc,3\nd,4\n", &skip_existing_options()).unwrap();
    bank.erase("c");
    bank.import("b,2\nb,2\nc,3\nd,4\ne,5\n", &Default::default()).unwrap();
    assert_eq!(bank.texts(), ["a", "b", "b", "d", "e"]);
}

#[test]
fn neither_a_changed_type_nor_an_erasure_lets_an_overlap_store_a_row_again() {
    let bank = BankImportFixture::new();
    bank.import("a,1.50\nb,2.50\n", &Default::default()).unwrap();
    let overlap = "b,2.50\nc,3.00\nd,open\n";
    assert_eq!(
        bank.import(overlap, &ImportOptions { on_error: OnError::Skip, ..skip_existing_options() })
            .unwrap()
            .rejected,
        1
    );
    let types = vec![("amount".to_owned(), ColumnType::Text)];
    bank.import(overlap, &ImportOptions { types, ..skip_existing_options() }).unwrap();
    bank.erase("b");
    bank.import(overlap, &Default::default()).unwrap();
    assert_eq!(bank.texts(), ["a", "c", "d"]);
}

#[test]
fn a_key_of_several_fields_is_remembered_and_differs_between_collections() {
    let keyed =
        |fields: &str| ImportOptions { key_field: Some(fields.into()), ..Default::default() };
    let [one, other] = [BankImportFixture::new(), BankImportFixture::new()].map(|bank| {
        assert!(
            bank.import("a,1\n", &keyed("text,amuont")).unwrap_err().detail().contains("amuont")
        );
        bank.import("a,1\na,2\n", &keyed("text,amount")).unwrap();
        assert_eq!(
            bank.import("a,2\n", &Default::default()).unwrap_err().code(),
            Code::DuplicateKey
        );
        bank.records()
    });
    assert_eq!(one.len(), 2);
    assert!(one.iter().all(|own| other.iter().all(|it| it.key[8..] != own.key[8..])));
}

#[test]
fn a_new_overlapping_file_does_not_bring_an_erased_row_back() {
    let bank = BankImportFixture::new();
    bank.import("a,1\nb,2\nc,3\nd,4\n", &Default::default()).unwrap();
    bank.erase("b");
    bank.erase("d");
    let options = ImportOptions { on_error: OnError::Skip, ..skip_existing_options() };
    let report = bank.import("a,1\nb,2\nc,3\nd,4\ne,5\n", &options).unwrap();
    assert_eq!((report.unchanged, report.rejected), (3, 1));
    assert_eq!(bank.texts(), ["a", "c", "e"]);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the input is a real file")]
fn an_option_that_changes_values_does_not_let_an_overlap_store_a_row_again() {
    let plain = ImportOptions::default;
    let unpack = || ImportOptions { unpack: Some("log".into()), ..plain() };
    let dots = || ImportOptions { expand_dots: true, ..plain() };
    let as_is = || ImportOptions { as_is: true, ..plain() };
    let keep = || ImportOptions { keep_all: true, ..plain() };
    let round = || ImportOptions { round_decimals: true, ..plain() };
    let json_in_text = r#"{"log":"{\"z\":N,\"a.b\":1}\n","s.name":"x"}"#;
    let long_decimal = r#"{"n":N,"sum":12345678901234567.89}"#;
    let long_decimal_in_text = r#"{"log":"{\"n\":N,\"sum\":12345678901234567.89}"}"#;
    let cases = [
        ("", json_in_text, plain(), unpack()),
        ("", json_in_text, unpack(), as_is()),
        ("", json_in_text, plain(), dots()),
        ("", json_in_text, unpack(), dots()),
        ("", json_in_text, dots(), as_is()),
        ("a.n,a.text,b\n", "N,x,y", plain(), dots()),
        ("id,log,b\n", r#"N,"{""a"":1}",y"#, plain(), unpack()),
        ("", long_decimal, keep(), round()),
        ("", long_decimal, round(), keep()),
        ("", long_decimal_in_text, unpack(), round()),
        ("", long_decimal_in_text, unpack(), keep()),
    ];
    for (number, (header, row, earlier, later)) in cases.into_iter().enumerate() {
        for on_existing in [OnExisting::Reject, OnExisting::Skip] {
            let bank = BankImportFixture::new();
            let import = |rows: &[u8], options: ImportOptions| {
                let rows = rows.iter().map(|n| row.replace('N', &n.to_string()) + "\n");
                let path = bank.folder.path().join("input");
                std::fs::write(&path, header.to_owned() + &String::from_iter(rows)).unwrap();
                import_files(&bank.db, "bank", &[path], &options).unwrap().inserted
            };
            let inserted = [
                import(&[1, 2, 3], ImportOptions { on_existing, ..earlier.clone() }),
                import(
                    &[3, 3, 4],
                    ImportOptions { on_existing: OnExisting::Skip, ..later.clone() },
                ),
                import(&[1, 2, 3, 3, 4, 5], skip_existing_options()),
            ];
            assert_eq!(inserted, [3, 2, 1], "case {number}");
        }
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the input is a real file")]
fn an_interruption_does_not_merge_equal_files() {
    let bank = BankImportFixture::new();
    let paths = ["a", "b", "c"].map(|name| bank.folder.path().join(name));
    let write = |second: &str| {
        for (path, text) in paths.iter().zip([r#"{"text":"a"}"#, second, r#"{"text":"a"}"#]) {
            std::fs::write(path, text).unwrap();
        }
    };
    let options = ImportOptions { batch: 1, ..Default::default() };
    write("{broken");
    import_files(&bank.db, "bank", &paths, &options).unwrap_err();
    write(r#"{"text":"b"}"#);
    import_files(&bank.db, "bank", &paths, &options).unwrap();
    assert_eq!(bank.texts(), ["a", "a", "b"]);
}
