//! Imports generated tables and JSON in overlapping parts, with interruptions and changing options. Each row must be stored
//! once, and an erased row must stay erased.

use std::path::PathBuf;

use proptest::sample::Index;

use super::*;

/// A way to write the rows.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    Table,
    /// A table whose first column numbers the rows of each file, with a title and a total.
    NumberedStatement,
    GermanTable,
    Json,
}

/// The options of one attempt. None of them changes which rows are the same.
#[derive(Clone, Copy, Debug)]
enum Reading {
    Default,
    AmountAsText,
    ExpandDots,
    Unpack,
    KeepAll,
    StateFile,
}

/// How a later import recognises stored rows.
#[derive(Clone, Copy, Debug)]
enum Comparison {
    WholeRows,
    KeyField,
    TwoKeyFields,
}

/// An import that is interrupted after so many batches of this size.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    reading: Reading,
    batch_size: usize,
    batch_count: u64,
}

/// Ends an import when it has begun to store some batches.
#[derive(Debug)]
struct CancellingObserver {
    collection: blockdb::Collection,
    record_count: u64,
}

impl Observer for CancellingObserver {
    fn is_cancelled(&self) -> bool {
        self.collection.count().is_ok_and(|it| it >= self.record_count)
    }
}

impl Layout {
    /// A file with the events that have these ids. Equal ids are equal rows.
    fn file(self, ids: &[u32]) -> String {
        let row = |(index, id): (usize, &u32)| {
            let (day, amount) = (13 + id % 15, 1 + id % 7);
            match self {
                Layout::Table => format!("2026-03-{day},e{id},Daily sale,{amount}.50\n"),
                Layout::NumberedStatement => {
                    format!("{},03/{day}/2026,e{id},Sale,${amount}.50\n", index + 1)
                }
                Layout::GermanTable => format!("{day}.03.2026;e{id};Müller;1.20{amount},50\n"),
                Layout::Json => format!(
                    r#"{{"Date":"2026-03-{day}","id":"e{id}","log":"{{\"a.b\":{amount}}}","s.n":1}}{}"#,
                    "\n"
                ),
            }
        };
        let rows: String = ids.iter().enumerate().map(row).collect();
        match self {
            Layout::Table => format!("Date,id,log,Amount\n{rows}"),
            Layout::NumberedStatement => format!("Statement\n#,Date,id,log,Amount\n{rows}"),
            Layout::GermanTable => format!("Date;id;log;Amount\n{rows}"),
            Layout::Json => rows,
        }
    }
}

struct Scenario {
    bank: BankImportFixture,
    layout: Layout,
}

impl Scenario {
    #[allow(clippy::disallowed_methods, reason = "the input is a real file")]
    fn write(&self, name: &str, ids: &[u32]) -> PathBuf {
        let path = self.bank.folder.path().join(name);
        std::fs::write(&path, self.layout.file(ids)).unwrap();
        path
    }

    fn import(&self, paths: &[PathBuf], options: &ImportOptions, attempt: Attempt) -> bool {
        let collection = self.bank.db.collection("bank");
        let stored_count = collection.count().unwrap_or_default();
        let record_count = attempt.batch_count.saturating_mul(attempt.batch_size as u64);
        let observer = CancellingObserver {
            collection,
            record_count: record_count.saturating_add(stored_count),
        };
        let mut options = ImportOptions {
            batch: attempt.batch_size,
            observer: Some(Arc::new(observer)),
            ..options.clone()
        };
        let is_table = self.layout != Layout::Json;
        match attempt.reading {
            Reading::AmountAsText if is_table => {
                options.types = vec![("Amount".to_owned(), ColumnType::Text)];
            }
            Reading::ExpandDots if self.layout != Layout::NumberedStatement => {
                options.expand_dots = true;
            }
            Reading::Unpack => options.unpack = Some("log".to_owned()),
            Reading::KeepAll => options.keep_all = true,
            Reading::StateFile => options.state = Some(self.bank.folder.path().join("state")),
            _ => {}
        }
        match import_files(&self.bank.db, "bank", paths, &options) {
            Ok(report) => {
                assert_eq!(report.rejected, 0, "{report:?}");
                true
            }
            Err(error) => {
                assert_eq!(error.code(), Code::Unavailable, "{error}");
                false
            }
        }
    }

    fn stored_ids(&self) -> Vec<u32> {
        let id = |it: &Record| it.document.text("id").unwrap().unwrap()[1..].parse().unwrap();
        let mut ids: Vec<u32> = self.bank.records().iter().map(id).collect();
        ids.sort_unstable();
        ids
    }
}

fn readings() -> impl Strategy<Value = Reading> {
    use Reading::*;
    prop::sample::select(&[Default, Default, AmountAsText, ExpandDots, Unpack, KeepAll][..])
}

fn attempts() -> impl Strategy<Value = Vec<Attempt>> {
    let attempt =
        |(reading, batch, batch_count)| Attempt { reading, batch_size: batch, batch_count };
    prop::collection::vec((readings(), 1..9_usize, 1..12_u64).prop_map(attempt), 0..4)
}

fn layouts() -> impl Strategy<Value = Layout> {
    use Layout::*;
    prop::sample::select(&[Table, NumberedStatement, GermanTable, Json][..])
}

fn complete(reading: Reading) -> Attempt {
    Attempt { reading, batch_size: 1000, batch_count: u64::MAX }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn a_folder_that_grows_between_interruptions_is_stored_once(
        layout in layouts(),
        // More than 200 files share one entry of the journal.
        file_count in prop_oneof![3 => 1..6_u32, 1 => 199..203_u32],
        attempts in attempts(),
        ends_with_state_file in any::<bool>(),
    ) {
        let scenario = Scenario { bank: BankImportFixture::new(), layout };
        let mut files: Vec<Vec<u32>> = (0..file_count).map(|it| vec![it * 10, it * 10 + 1, it * 10 + 1]).collect();
        let last = complete(if ends_with_state_file { Reading::StateFile } else { Reading::Default });
        for (number, attempt) in (1..).zip(attempts.into_iter().chain([last])) {
            let paths: Vec<_> = files.iter().map(|ids| scenario.write(&format!("{}", ids[0]), ids)).collect();
            if scenario.import(&paths, &ImportOptions::default(), attempt) {
                break;
            }
            // A file grows, and a new one is read before all others.
            files[0].push(5000 + number);
            files.insert(0, vec![6000 + number, 7000 + number]);
        }
        let mut expected = files.concat();
        expected.sort_unstable();
        prop_assert_eq!(scenario.stored_ids(), expected);
    }

    #[test]
    fn overlapping_parts_are_stored_once(
        layout in layouts(),
        comparison in prop::sample::select(&[Comparison::WholeRows, Comparison::KeyField, Comparison::TwoKeyFields][..]),
        is_first_part_compared in any::<bool>(),
        erased in any::<Option<Index>>(),
        // Each part has the events from a first one to a last one.
        parts in prop::collection::vec((0..20_u32, 3..12_u32, attempts(), readings()), 2..5),
    ) {
        let scenario = Scenario { bank: BankImportFixture::new(), layout };
        let (key_field, has_equal_rows) = match comparison {
            Comparison::WholeRows => (None, true),
            Comparison::KeyField => (Some("id".to_owned()), false),
            Comparison::TwoKeyFields => (Some("id,Date".to_owned()), false),
        };
        let rows_of = |id: u32| vec![id; if has_equal_rows && id.is_multiple_of(4) { 2 } else { 1 }];
        let compared = ImportOptions { key_field, ..skip_existing_options() };
        let mut events = BTreeSet::new();
        let mut erased_id = None;
        for (number, (first, count, attempts, reading)) in parts.into_iter().enumerate() {
            let rows: Vec<u32> = (first..first + count).flat_map(rows_of).collect();
            let paths = [scenario.write(&format!("part{number}"), &rows)];
            let options = if number > 0 || is_first_part_compared { compared.clone() } else { ImportOptions::default() };
            for attempt in attempts.into_iter().chain([complete(reading)]) {
                if scenario.import(&paths, &options, attempt) {
                    break;
                }
            }
            events.extend(first..first + count);

            // Only a key shows an erased row in any other file, and a hash of the row only while its values stay the same.
            if let Some(erased) = erased.filter(|_| number == 0 && is_first_part_compared && !has_equal_rows) {
                let record = erased.get(&scenario.bank.records()).clone();
                let options = EraseOptions { reason: "on request".into(), ..Default::default() };
                scenario.bank.db.collection("bank").erase(&[&record.key], &options).unwrap();
                erased_id = record.document.text("id").unwrap().unwrap()[1..].parse().ok();
            }
            let expected = events.iter().copied().filter(|it| Some(*it) != erased_id).flat_map(rows_of);
            prop_assert_eq!(scenario.stored_ids(), Vec::from_iter(expected), "after part {}", number);
        }
    }
}
