//! Erased documents leave the files although the program ends early, and do not return with an older backup. Removing one
//! of them rewrites only a part of its collection.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::{
    Code, CollectionOptions, Db, EraseOptions, ErasedRevisions, IndexOptions, Options, Tuning, doc,
};

/// A text that occurs only in erased documents.
const MARK: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

struct Machine {
    disk: SimDisk,
    clock: SimClock,
    runs: std::cell::Cell<u64>,
}

impl Machine {
    fn new() -> Machine {
        Machine { disk: SimDisk::new(), clock: SimClock::new(0), runs: 0.into() }
    }

    fn options(&self) -> Options {
        self.runs.set(self.runs.get() + 1);
        let disk = Arc::new(self.disk.clone());
        let clock = self.clock.clone();
        Options::new().host(Host::simulated(disk, clock, self.runs.get()))
    }

    fn open(&self, folder: &str) -> Db {
        self.options().open(folder).expect("opened")
    }

    /// The machine after its program was killed.
    fn killed(&self) -> Machine {
        let disk = self.disk.process_crash_image();
        Machine { disk, clock: self.clock.clone(), runs: 100.into() }
    }

    fn files(&self, folder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let files = self.disk.files().into_iter().filter(|file| file.starts_with(folder));
        files.map(|file| (file.clone(), self.disk.read_file(&file))).collect()
    }

    fn has_mark(&self, folder: &str) -> bool {
        let has = |bytes: &Vec<u8>| bytes.windows(MARK.len()).any(|part| part == MARK.as_bytes());
        self.files(folder).values().any(has)
    }

    /// Restores `backup` with a file of erasures. Returns the number of records that it has erased, and the remarks.
    fn restore(&self, backup: &str, folder: &str, file: &str) -> (u64, Vec<String>) {
        let report = self.options().apply_erasures(Some(file)).restore(backup, folder, &[]);
        let applied = report.expect("restored").erasures.expect("a file was given");
        let report = self.open(folder).verify(&Default::default(), &|_, _| ()).expect("verified");
        assert_eq!(report.faults, []);
        (applied.records, applied.not_applied)
    }
}

fn erasing(in_background: bool) -> EraseOptions {
    EraseOptions { revisions: ErasedRevisions::All, reason: "request 17".to_owned(), in_background }
}

/// Creates a collection `users` whose ledger and tables contain the key and the document of a person.
fn with_person(machine: &Machine, has_personal_keys: bool) -> blockdb::Result<Db> {
    let db = machine.open("/db");
    let options = CollectionOptions::new().revisions(true).set("compression", "none");
    let users = db.create_collection("users", options.set("personal_keys", has_personal_keys))?;
    users.create_index("by_name", &["name"], IndexOptions::default())?;
    users.put("ada", doc! { "name": MARK }, None)?;
    users.put("bob", doc! { "name": "bob" }, None)?;
    users.put("ada", doc! { "name": MARK, "age": 36 }, None)?;
    db.rotate("users")?;
    db.settle()?;
    Ok(db)
}

#[test]
fn a_proper_close_completes_a_waiting_removal() {
    let machine = Machine::new();
    let db = with_person(&machine, true).unwrap();
    db.collection("users").erase(&["ada"], &erasing(true)).unwrap();
    assert!(machine.has_mark("/db"));
    db.close().unwrap();
    assert!(!machine.has_mark("/db"));
}

#[test]
fn after_a_kill_verify_names_a_waiting_removal_and_an_open_for_writing_completes_it() {
    let first = Machine::new();
    let db = with_person(&first, true).unwrap();
    db.collection("users").erase(&["ada"], &erasing(true)).unwrap();
    let machine = first.killed();
    let names_it = |db: &Db| {
        let report = db.verify(&Default::default(), &|_, _| ()).unwrap();
        assert_eq!(report.faults, []);
        report.not_checked.iter().any(|it| it.starts_with("users: erased documents may still be"))
    };
    assert!(names_it(&machine.options().read_only(true).open("/db").unwrap()));
    assert!(machine.has_mark("/db"));
    let db = machine.open("/db");
    assert!(!machine.has_mark("/db"));
    assert!(!names_it(&db));
}

#[test]
fn a_repeated_erasure_removes_the_document_before_it_says_not_found() {
    let machine = Machine::new();
    let db = with_person(&machine, true).unwrap();
    let users = db.collection("users");
    users.erase(&["ada"], &erasing(true)).unwrap();
    assert_eq!(users.erase(&["ada"], &erasing(false)).unwrap_err().code(), Code::NotFound);
    assert!(!machine.has_mark("/db"));
}

#[test]
fn erasing_one_record_rewrites_a_small_part_of_ledger_and_tables() {
    let machine = Machine::new();
    // All sizes are a 64th of the defaults.
    let usual = Tuning::for_memory(256 << 20);
    let ledger_segment_bytes = usual.ledger_segment_bytes / 64;
    let tuning = Tuning { ledger_segment_bytes, ..Tuning::for_memory(4 << 20) };
    let db = machine.options().tuning(tuning).open("/db").unwrap();
    let options = CollectionOptions::new().set("personal_keys", true).block_records(100);
    let users = db.create_collection("users", options).unwrap();
    users.create_index("by_name", &["name"], IndexOptions::default()).unwrap();
    let mut dice = SeededRng::new(1);
    let mut text = || format!("{:016x}", dice.below(u64::MAX));
    let keys: Vec<String> = (0..1_000_000 / 64).map(|_| text() + &text()).collect();
    for keys in keys.chunks(100) {
        users.insert_many(keys.iter().map(|key| (key.clone(), doc! { "name": text() }))).unwrap();
    }
    db.settle().unwrap();
    for key in keys.iter().step_by(5_000) {
        let before = machine.files("/db/collections");
        assert!(users.erase(&[key.as_str()], &erasing(false)).unwrap().is_removed);
        let after = machine.files("/db/collections");
        // Files that have only grown were not rewritten.
        let is_new = |(file, bytes): &(&PathBuf, &Vec<u8>)| {
            before.get(*file).is_none_or(|before| !bytes.starts_with(before))
        };
        let rewritten: usize = after.iter().filter(is_new).map(|(_, bytes)| bytes.len()).sum();
        assert!((1..=20_000_000 / 64).contains(&rewritten), "{rewritten} bytes");
    }
}

#[test]
fn a_restore_applies_a_file_of_erasures_that_names_no_person() {
    for has_personal_keys in [false, true] {
        let machine = Machine::new();
        let db = with_person(&machine, has_personal_keys).unwrap();
        db.backup("/old").unwrap();
        let users = db.collection("users");
        users.put("eve", doc! { "name": "eve" }, None).unwrap();
        users.erase(&["ada", "eve"], &erasing(false)).unwrap();
        let file = db.erasures().unwrap();
        let words: Vec<&str> = file.split_whitespace().collect();
        assert!(["ada", "eve", MARK, "request"].iter().all(|it| !words.contains(it)), "{file}");

        let (records, remarks) = machine.restore("/old", "/again", &file);
        assert!(
            records == 2 && remarks.len() == 1 && remarks[0].contains("do not overwrite"),
            "{remarks:?}"
        );
        assert!(machine.has_mark("/old") && !machine.has_mark("/again"));
        let again = machine.open("/again");
        let users = again.collection("users");
        assert_eq!((users.count().unwrap(), users.history("ada").unwrap()), (1, Vec::new()));
        assert!(users.get("bob").unwrap().is_some());
        // The file of the restored database is good for the same backup.
        assert_eq!(machine.restore("/old", "/third", &again.erasures().unwrap()).0, 2);
    }
}

#[test]
fn a_file_of_erasures_erases_nothing_in_a_log_that_went_on_differently() {
    let machine = Machine::new();
    let db = with_person(&machine, false).unwrap();
    db.close().unwrap();
    let twin = machine.killed();
    let (db, other) = (machine.open("/db"), twin.open("/db"));
    let erased = db.collection("users").insert(("eve", doc! {})).unwrap();
    let kept = other.collection("users").insert(("kim", doc! {})).unwrap();
    assert_eq!(erased.seq, kept.seq);
    db.collection("users").erase(&["ada", "eve"], &erasing(false)).unwrap();
    other.backup("/backup").unwrap();

    let (records, remarks) = twin.restore("/backup", "/again", &db.erasures().unwrap());
    assert_eq!((records, remarks.len()), (2, 1), "{remarks:?}");
    assert!(!twin.has_mark("/again"), "the records that both logs have are erased");
    assert!(twin.open("/again").collection("users").get("kim").unwrap().is_some());
}

#[test]
fn a_file_of_erasures_includes_purged_collections() {
    let machine = Machine::new();
    let db = with_person(&machine, true).unwrap();
    db.backup("/old").unwrap();
    db.drop_collection("users", true).unwrap();
    assert_eq!(machine.restore("/old", "/again", &db.erasures().unwrap()).0, 3);
    assert!(!machine.has_mark("/again"));
}

#[test]
fn a_restore_names_a_dropped_collection_that_it_brings_back() {
    let machine = Machine::new();
    let db = with_person(&machine, false).unwrap();
    db.backup("/old").unwrap();
    db.drop_collection("users", false).unwrap();
    let (records, remarks) = machine.restore("/old", "/again", &db.erasures().unwrap());
    assert!(records == 0 && remarks[0].contains("drop users --purge"), "{remarks:?}");
}

#[test]
fn a_restore_postpones_the_postponed_erasures_of_the_file_again() {
    let machine = Machine::new();
    let db = with_person(&machine, true).unwrap();
    let users = db.collection("users");
    users.set_schema(&doc! { "properties": { "name": { "x-subject": true } } }).unwrap();
    db.backup("/unprotected").unwrap();
    users.hold("case", &[], None).unwrap();
    db.backup("/old").unwrap();
    assert_eq!(db.erase_subject(MARK, "request 17").unwrap().retained(), 2);
    let file = db.erasures().unwrap();

    let (records, remarks) = machine.restore("/old", "/again", &file);
    assert!(records == 0 && remarks[0].contains("2 records is postponed again"), "{remarks:?}");
    let again = machine.open("/again");
    again.collection("users").release_confirmed("case").unwrap();
    assert_eq!(again.expire(true).map(|_| again.collection("users").count().unwrap()).unwrap(), 1);
    let (records, remarks) = machine.restore("/unprotected", "/third", &file);
    assert!(records == 2 && remarks[0].contains("not postponed again"), "{remarks:?}");
    assert!(!machine.has_mark("/third"));
}

#[test]
fn the_file_of_a_trial_copy_does_not_override_the_rules_of_the_original() {
    for (is_restored, is_held_before) in [(true, true), (true, false), (false, false)] {
        let machine = Machine::new();
        let db = with_person(&machine, false).unwrap();
        if is_held_before {
            db.collection("users").hold("case", &["ada"], None).unwrap();
        }
        db.backup("/backup").unwrap();
        db.close().unwrap();
        let twin = machine.killed();
        twin.options().restore("/backup", "/trial", &[]).unwrap();
        let (db, trial) =
            (machine.open("/db"), twin.open(if is_restored { "/trial" } else { "/db" }));
        let users = trial.collection("users");
        // The log of the copy is longer than that of the original.
        users.insert_many((0..20).map(|key| (key.to_string(), doc! {}))).unwrap();
        if is_held_before {
            users.release("case").unwrap();
            db.collection("users").insert(("eve", doc! {})).unwrap();
        } else {
            db.collection("users").hold("case", &["ada"], None).unwrap();
        }
        users.erase(&["ada", "bob"], &erasing(false)).unwrap();
        db.backup("/backup").unwrap();

        let (records, remarks) = machine.restore("/backup", "/again", &trial.erasures().unwrap());
        assert!(
            records == 1 && remarks[0].contains("2 listed records were restored"),
            "{remarks:?}"
        );
        assert_eq!(machine.open("/again").collection("users").history("ada").unwrap().len(), 2);
    }
}

#[test]
fn an_erasure_after_the_release_of_a_hold_overrides_this_hold_in_the_backup() {
    let machine = Machine::new();
    let db = with_person(&machine, false).unwrap();
    db.collection("users").hold("case", &[], None).unwrap();
    db.backup("/old").unwrap();
    db.backup("/move").unwrap();
    machine.options().restore("/move", "/moved", &[]).unwrap();
    for (db, folder) in [(db, "/again"), (machine.open("/moved"), "/third")] {
        db.collection("users").release("case").unwrap();
        db.collection("users").erase(&["ada"], &erasing(false)).unwrap();
        assert_eq!(machine.restore("/old", folder, &db.erasures().unwrap()), (2, Vec::new()));
        assert!(!machine.has_mark(folder));
    }
}

#[test]
fn a_changed_or_foreign_file_of_erasures_is_refused_before_anything_is_restored() {
    let machine = Machine::new();
    let db = with_person(&machine, false).unwrap();
    db.backup("/old").unwrap();
    db.collection("users").erase(&["ada"], &erasing(false)).unwrap();
    let file = db.erasures().unwrap();
    let cut = &file[..file.find("block ").unwrap()];
    let foreign = machine.open("/other").erasures().unwrap();
    for wrong in ["", cut, &file.replacen(',', "-", 1), &foreign] {
        let restored = machine.options().apply_erasures(Some(wrong)).restore("/old", "/again", &[]);
        assert_eq!(restored.unwrap_err().code(), Code::InvalidArgument, "{wrong}");
        assert!(machine.files("/again").is_empty());
    }
}
