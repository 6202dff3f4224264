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
const ERASED_MARKER: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

struct Machine {
    disk: SimDisk,
    clock: SimClock,
    /// The number of times that options were built. It seeds the simulated host.
    open_count: std::cell::Cell<u64>,
}

impl Machine {
    fn new() -> Machine {
        Machine { disk: SimDisk::new(), clock: SimClock::new(0), open_count: 0.into() }
    }

    fn options(&self) -> Options {
        self.open_count.set(self.open_count.get() + 1);
        let disk = Arc::new(self.disk.clone());
        let clock = self.clock.clone();
        Options::new().host(Host::simulated(disk, clock, self.open_count.get()))
    }

    fn open(&self, folder: &str) -> Db {
        self.options().open(folder).expect("opened")
    }

    /// The machine after its program was killed.
    fn after_kill(&self) -> Machine {
        let disk = self.disk.process_crash_image();
        Machine { disk, clock: self.clock.clone(), open_count: 100.into() }
    }

    fn files(&self, folder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let files = self.disk.files().into_iter().filter(|path| path.starts_with(folder));
        files.map(|path| (path.clone(), self.disk.read_file(&path))).collect()
    }

    fn contains_marker(&self, folder: &str) -> bool {
        let contains_marker = |bytes: &Vec<u8>| {
            bytes.windows(ERASED_MARKER.len()).any(|part| part == ERASED_MARKER.as_bytes())
        };
        self.files(folder).values().any(contains_marker)
    }

    /// Restores `backup` with a file of erasures. Returns the number of records that it has erased, and the remarks.
    fn restore(&self, backup: &str, folder: &str, erasure_file: &str) -> (u64, Vec<String>) {
        let report = self.options().apply_erasures(Some(erasure_file)).restore(backup, folder, &[]);
        let applied = report.expect("restored").erasures.expect("a file was given");
        let report = self.open(folder).verify(&Default::default(), &|_, _| ()).expect("verified");
        assert_eq!(report.faults, []);
        (applied.records, applied.not_applied)
    }
}

fn erase_options(in_background: bool) -> EraseOptions {
    EraseOptions { revisions: ErasedRevisions::All, reason: "request 17".to_owned(), in_background }
}

/// Creates a collection `users` whose ledger and tables contain the key and the document of a person.
fn open_with_person(machine: &Machine, has_personal_keys: bool) -> blockdb::Result<Db> {
    let db = machine.open("/db");
    let options = CollectionOptions::new().revisions(true).set("compression", "none");
    let users = db.create_collection("users", options.set("personal_keys", has_personal_keys))?;
    users.create_index("by_name", &["name"], IndexOptions::default())?;
    users.put("ada", doc! { "name": ERASED_MARKER }, None)?;
    users.put("bob", doc! { "name": "bob" }, None)?;
    users.put("ada", doc! { "name": ERASED_MARKER, "age": 36 }, None)?;
    // Freezes the memtable, and waits until it is flushed and no background work is left.
    db.rotate_memtable("users")?;
    db.wait_until_idle()?;
    Ok(db)
}

#[test]
fn a_proper_close_completes_a_waiting_removal() {
    let machine = Machine::new();
    let db = open_with_person(&machine, true).unwrap();
    db.collection("users").erase(&["ada"], &erase_options(true)).unwrap();
    assert!(machine.contains_marker("/db"));
    db.close().unwrap();
    assert!(!machine.contains_marker("/db"));
}

#[test]
fn after_a_kill_verify_names_a_waiting_removal_and_an_open_for_writing_completes_it() {
    let before_kill = Machine::new();
    let db = open_with_person(&before_kill, true).unwrap();
    db.collection("users").erase(&["ada"], &erase_options(true)).unwrap();
    let machine = before_kill.after_kill();
    let reports_pending_removal = |db: &Db| {
        let report = db.verify(&Default::default(), &|_, _| ()).unwrap();
        assert_eq!(report.faults, []);
        report.not_checked.iter().any(|it| it.starts_with("users: erased documents may still be"))
    };
    assert!(reports_pending_removal(&machine.options().read_only(true).open("/db").unwrap()));
    assert!(machine.contains_marker("/db"));
    let db = machine.open("/db");
    assert!(!machine.contains_marker("/db"));
    assert!(!reports_pending_removal(&db));
}

#[test]
fn a_repeated_erasure_removes_the_document_before_it_says_not_found() {
    let machine = Machine::new();
    let db = open_with_person(&machine, true).unwrap();
    let users = db.collection("users");
    users.erase(&["ada"], &erase_options(true)).unwrap();
    assert_eq!(users.erase(&["ada"], &erase_options(false)).unwrap_err().code(), Code::NotFound);
    assert!(!machine.contains_marker("/db"));
}

#[test]
fn erasing_one_record_rewrites_a_small_part_of_ledger_and_tables() {
    let machine = Machine::new();
    // All sizes are a 64th of the defaults.
    let default_tuning = Tuning::for_memory(256 << 20);
    let ledger_segment_bytes = default_tuning.ledger_segment_bytes / 64;
    let tuning = Tuning { ledger_segment_bytes, ..Tuning::for_memory(4 << 20) };
    let db = machine.options().tuning(tuning).open("/db").unwrap();
    let options = CollectionOptions::new().set("personal_keys", true).block_records(100);
    let users = db.create_collection("users", options).unwrap();
    users.create_index("by_name", &["name"], IndexOptions::default()).unwrap();
    let mut rng = SeededRng::new(1);
    let mut random_text = || format!("{:016x}", rng.next_below(u64::MAX));
    let keys: Vec<String> = (0..1_000_000 / 64).map(|_| random_text() + &random_text()).collect();
    for keys in keys.chunks(100) {
        users
            .insert_many(keys.iter().map(|key| (key.clone(), doc! { "name": random_text() })))
            .unwrap();
    }
    db.wait_until_idle().unwrap();
    for key in keys.iter().step_by(5_000) {
        let before = machine.files("/db/collections");
        assert!(users.erase(&[key.as_str()], &erase_options(false)).unwrap().is_removed);
        let after = machine.files("/db/collections");
        // Files that have only grown were not rewritten.
        let is_rewritten = |(path, bytes): &(&PathBuf, &Vec<u8>)| {
            before.get(*path).is_none_or(|before| !bytes.starts_with(before))
        };
        let rewritten_bytes: usize =
            after.iter().filter(is_rewritten).map(|(_, bytes)| bytes.len()).sum();
        assert!((1..=20_000_000 / 64).contains(&rewritten_bytes), "{rewritten_bytes} bytes");
    }
}

#[test]
fn a_restore_applies_a_file_of_erasures_that_names_no_person() {
    for has_personal_keys in [false, true] {
        let machine = Machine::new();
        let db = open_with_person(&machine, has_personal_keys).unwrap();
        db.backup("/old").unwrap();
        let users = db.collection("users");
        users.put("eve", doc! { "name": "eve" }, None).unwrap();
        users.erase(&["ada", "eve"], &erase_options(false)).unwrap();
        let erasure_file = db.erasures().unwrap();
        let words: Vec<&str> = erasure_file.split_whitespace().collect();
        assert!(
            ["ada", "eve", ERASED_MARKER, "request"].iter().all(|it| !words.contains(it)),
            "{erasure_file}"
        );

        let (records, remarks) = machine.restore("/old", "/again", &erasure_file);
        assert!(
            records == 2 && remarks.len() == 1 && remarks[0].contains("do not overwrite"),
            "{remarks:?}"
        );
        assert!(machine.contains_marker("/old") && !machine.contains_marker("/again"));
        let restored_db = machine.open("/again");
        let users = restored_db.collection("users");
        assert_eq!((users.count().unwrap(), users.history("ada").unwrap()), (1, Vec::new()));
        assert!(users.get("bob").unwrap().is_some());
        // The file of the restored database is good for the same backup.
        assert_eq!(machine.restore("/old", "/third", &restored_db.erasures().unwrap()).0, 2);
    }
}

#[test]
fn a_file_of_erasures_erases_nothing_in_a_log_that_went_on_differently() {
    let machine = Machine::new();
    let db = open_with_person(&machine, false).unwrap();
    db.close().unwrap();
    let machine_copy = machine.after_kill();
    let (db, other) = (machine.open("/db"), machine_copy.open("/db"));
    let erased = db.collection("users").insert(("eve", doc! {})).unwrap();
    let kept = other.collection("users").insert(("kim", doc! {})).unwrap();
    assert_eq!(erased.seq, kept.seq);
    db.collection("users").erase(&["ada", "eve"], &erase_options(false)).unwrap();
    other.backup("/backup").unwrap();

    let (records, remarks) = machine_copy.restore("/backup", "/again", &db.erasures().unwrap());
    assert_eq!((records, remarks.len()), (2, 1), "{remarks:?}");
    assert!(!machine_copy.contains_marker("/again"), "the records that both logs have are erased");
    assert!(machine_copy.open("/again").collection("users").get("kim").unwrap().is_some());
}

#[test]
fn a_file_of_erasures_includes_purged_collections() {
    let machine = Machine::new();
    let db = open_with_person(&machine, true).unwrap();
    db.backup("/old").unwrap();
    // The flag also purges the collection: its documents are deleted at once.
    db.drop_collection("users", true).unwrap();
    assert_eq!(machine.restore("/old", "/again", &db.erasures().unwrap()).0, 3);
    assert!(!machine.contains_marker("/again"));
}

#[test]
fn a_restore_names_a_dropped_collection_that_it_brings_back() {
    let machine = Machine::new();
    let db = open_with_person(&machine, false).unwrap();
    db.backup("/old").unwrap();
    db.drop_collection("users", false).unwrap();
    let (records, remarks) = machine.restore("/old", "/again", &db.erasures().unwrap());
    assert!(records == 0 && remarks[0].contains("drop users --purge"), "{remarks:?}");
}

#[test]
fn a_restore_postpones_the_postponed_erasures_of_the_file_again() {
    let machine = Machine::new();
    let db = open_with_person(&machine, true).unwrap();
    let users = db.collection("users");
    users.set_schema(&doc! { "properties": { "name": { "x-subject": true } } }).unwrap();
    db.backup("/unprotected").unwrap();
    users.hold("case", &[], None).unwrap();
    db.backup("/old").unwrap();
    assert_eq!(db.erase_subject(ERASED_MARKER, "request 17").unwrap().retained(), 2);
    let erasure_file = db.erasures().unwrap();

    let (records, remarks) = machine.restore("/old", "/again", &erasure_file);
    assert!(records == 0 && remarks[0].contains("2 records is postponed again"), "{remarks:?}");
    let restored_db = machine.open("/again");
    // Releases the hold, even if records then expire at once.
    restored_db.collection("users").release_confirmed("case").unwrap();
    // The flag confirms that the clock is right, so that expired records are erased now.
    assert_eq!(
        restored_db.expire(true).map(|_| restored_db.collection("users").count().unwrap()).unwrap(),
        1
    );
    let (records, remarks) = machine.restore("/unprotected", "/third", &erasure_file);
    assert!(records == 2 && remarks[0].contains("not postponed again"), "{remarks:?}");
    assert!(!machine.contains_marker("/third"));
}

#[test]
fn the_file_of_a_trial_copy_does_not_override_the_rules_of_the_original() {
    for (is_restored, is_held_before) in [(true, true), (true, false), (false, false)] {
        let machine = Machine::new();
        let db = open_with_person(&machine, false).unwrap();
        if is_held_before {
            db.collection("users").hold("case", &["ada"], None).unwrap();
        }
        db.backup("/backup").unwrap();
        db.close().unwrap();
        let machine_copy = machine.after_kill();
        machine_copy.options().restore("/backup", "/trial", &[]).unwrap();
        let (db, trial) =
            (machine.open("/db"), machine_copy.open(if is_restored { "/trial" } else { "/db" }));
        let users = trial.collection("users");
        // The log of the copy is longer than that of the original.
        users.insert_many((0..20).map(|key| (key.to_string(), doc! {}))).unwrap();
        if is_held_before {
            users.release("case").unwrap();
            db.collection("users").insert(("eve", doc! {})).unwrap();
        } else {
            db.collection("users").hold("case", &["ada"], None).unwrap();
        }
        users.erase(&["ada", "bob"], &erase_options(false)).unwrap();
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
    let db = open_with_person(&machine, false).unwrap();
    db.collection("users").hold("case", &[], None).unwrap();
    db.backup("/old").unwrap();
    db.backup("/move").unwrap();
    machine.options().restore("/move", "/moved", &[]).unwrap();
    for (db, folder) in [(db, "/again"), (machine.open("/moved"), "/third")] {
        db.collection("users").release("case").unwrap();
        db.collection("users").erase(&["ada"], &erase_options(false)).unwrap();
        assert_eq!(machine.restore("/old", folder, &db.erasures().unwrap()), (2, Vec::new()));
        assert!(!machine.contains_marker(folder));
    }
}

#[test]
fn a_changed_or_foreign_file_of_erasures_is_refused_before_anything_is_restored() {
    let machine = Machine::new();
    let db = open_with_person(&machine, false).unwrap();
    db.backup("/old").unwrap();
    db.collection("users").erase(&["ada"], &erase_options(false)).unwrap();
    let erasure_file = db.erasures().unwrap();
    let truncated = &erasure_file[..erasure_file.find("block ").unwrap()];
    let foreign = machine.open("/other").erasures().unwrap();
    for invalid_file in ["", truncated, &erasure_file.replacen(',', "-", 1), &foreign] {
        let restored =
            machine.options().apply_erasures(Some(invalid_file)).restore("/old", "/again", &[]);
        assert_eq!(restored.unwrap_err().code(), Code::InvalidArgument, "{invalid_file}");
        assert!(machine.files("/again").is_empty());
    }
}
