//! Erasing everything about a person. Every byte of all files is searched for a text that only the erased documents
//! contain: in the ledgers, the log, the tables of indexes and the backups. Afterwards it is in none of them, also if
//! crashes interrupt the erasure, and everything else stays readable and valid.

use std::path::{Path, PathBuf};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{
    Code, CollectionOptions, Db, Durability, IndexOptions, SubjectReport, VerifyOptions, doc,
};
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::crash_images::Crash;
use blockdb_tests::simulation::crash_points::{CrashPoint, CrashPointRecorder};
use blockdb_tests::simulation::{FOLDER, SimMachine, file_search, mix_seeds, tiny_tuning};

/// Identifies the person. It is too irregular for LZ4 to encode any part of it as a repetition of other texts.
const PERSON: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4-sJf2aUo6";
const REASON: &str = "request 17";
const BACKUP: &str = "/backup";
const RESTORED: &str = "/restored";
/// Records of each collection. Every fifth one is about the person.
const RECORDS: u64 = 40;
const ABOUT_PERSON: u64 = RECORDS / 5;
/// Keys of the collection with revisions.
const LETTERS: u64 = 12;

fn text(error: blockdb::Error) -> String {
    error.to_string()
}

fn customer(number: u64) -> &'static str {
    if number.is_multiple_of(5) { PERSON } else { "bob" }
}

/// The machine of a seed. Every second one has a master key.
fn machine(seed: u64) -> SimMachine {
    let master_keys = if seed.is_multiple_of(2) { vec![1] } else { Vec::new() };
    SimMachine { master_keys, ..SimMachine::new(tiny_tuning(), Durability::Sync, seed) }
}

/// Creates a database whose ledgers, indexes and log contain the person, and a first backup.
fn fill(machine: &SimMachine, seed: u64) -> blockdb::Result<Db> {
    let db = machine.open()?;
    let mut dice = SeededRng::new(seed);
    let schema = doc! { "properties": { "customer": { "x-subject": true } } };
    for (name, revisions) in [("orders", false), ("letters", true)] {
        let compression = ["none", "lz4"][dice.below(2) as usize];
        let options = CollectionOptions::new().revisions(revisions).block_records(7);
        let options = options.set("compression", compression).schema(schema.try_to_object()?);
        let collection = db.create_collection(name, options)?;
        collection.create_index("by_customer", &["customer", "n"], IndexOptions::default())?;
    }
    let orders = db.collection("orders");
    let letters = db.collection("letters");
    for number in 0..RECORDS {
        let document = doc! {
            "customer": customer(number), "n": number as i64,
            "text": format!("a letter to {} ", customer(number)).repeat(1 + dice.below(6) as usize),
        };
        orders.insert((format!("o{number}"), document.clone()))?;
        letters.put(&format!("l{}", number % LETTERS), document, None)?;
        if number == RECORDS / 2 {
            db.rotate("orders")?;
            db.rotate("letters")?;
            db.settle()?;
        }
    }
    db.backup(BACKUP)?;
    Ok(db)
}

/// The files that contain the person. Encrypted files are searched as they are, and then decrypted.
fn files_with_person(machine: &SimMachine) -> Vec<PathBuf> {
    let found = file_search::files_with(&machine.disk, PERSON);
    let Some(master) = machine.master_keys.first() else { return found };
    assert_eq!(found, Vec::<PathBuf>::new(), "encrypted files show the text");
    let folders = [FOLDER, BACKUP].into_iter();
    let copies = folders.map(|folder| file_search::decrypted(&machine.disk, folder, *master));
    copies.flat_map(|copy| file_search::files_with(&copy, PERSON)).collect()
}

/// Checks that all records of others are readable, and those about the person either readable or erased. Returns the
/// number of the erased ones.
fn check(db: &Db) -> Result<u64, String> {
    let mut erased = 0;
    let orders = db.collection("orders");
    let letters = db.collection("letters");
    for number in 0..RECORDS {
        let revision = number / LETTERS + 1;
        let letter = letters.get_revision(&format!("l{}", number % LETTERS), revision);
        for found in [orders.get(&format!("o{number}")), letter] {
            match found {
                Ok(Some(record)) => {
                    let found = record.document.get("n").map_err(text)?;
                    if found != Some(blockdb::Value::Int(number as i64)) {
                        return Err(format!("record {number} is {record:?}"));
                    }
                }
                Err(error) if error.code() == Code::Erased && customer(number) == PERSON => {
                    erased += 1;
                }
                other => return Err(format!("record {number}: {other:?}")),
            }
        }
    }
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).map_err(text)?;
    match report.is_clean() {
        true => Ok(erased),
        false => Err(format!("verify finds {:?}", report.faults)),
    }
}

/// Checks a report after which nothing about the person is left.
fn check_report(report: &SubjectReport) -> Result<(), String> {
    let is_removed = report.collections.iter().all(|each| each.is_removed && each.retained == 0);
    match is_removed && report.records() == 2 * ABOUT_PERSON {
        true => Ok(()),
        false => Err(format!("an incomplete report: {report:?}")),
    }
}

#[test]
fn an_erased_person_is_in_no_file_of_the_database_nor_of_its_next_backup() {
    for seed in 0..6 {
        let machine = machine(seed);
        let db = fill(&machine, seed).expect("nothing fails here");
        let before = files_with_person(&machine);
        let is_in = |folder: &str, part: &str| {
            let mut paths = before.iter().filter(|path| path.starts_with(folder));
            paths.any(|path| path.to_string_lossy().contains(part))
        };
        assert!(is_in(FOLDER, "blockchain_") && is_in(FOLDER, "by_customer_"), "{before:?}");
        assert!(is_in(BACKUP, "blockchain_"), "{before:?}");
        // The log is searched only if it is not encrypted.
        assert_eq!(is_in(FOLDER, "wal_"), machine.master_keys.is_empty(), "{before:?}");

        let report = db.erase_subject(PERSON, REASON).expect("erased");
        check_report(&report).expect("a complete report");
        let left = files_with_person(&machine);
        assert!(left.iter().all(|path| path.starts_with(BACKUP)), "seed {seed}: {left:?}");
        db.backup(BACKUP).expect("a backup");
        assert_eq!(files_with_person(&machine), Vec::<PathBuf>::new(), "seed {seed}");
        assert_eq!(check(&db), Ok(2 * ABOUT_PERSON));
        db.close().expect("closed");
        assert_eq!(check(&machine.open().expect("opened")), Ok(2 * ABOUT_PERSON));
        assert_eq!(files_with_person(&machine), Vec::<PathBuf>::new(), "seed {seed}");
    }
}

/// Returns all moments of an erasure and the next backup.
fn moments(machine: &SimMachine, seed: u64) -> blockdb::Result<Vec<CrashPoint>> {
    let db = fill(machine, seed)?;
    let recorder = CrashPointRecorder::new();
    recorder.watch(&machine.disk);
    db.erase_subject(PERSON, REASON)?;
    recorder.begin_step(1);
    db.backup(BACKUP)?;
    machine.disk.set_observer(None);
    Ok(recorder.into_crash_points())
}

/// Opens the database after a crash, and repeats the erasure and the backup.
fn judge(machine: &SimMachine, moment: &CrashPoint, crash: Crash) -> Result<u64, String> {
    let machine = machine.with_disk(crash.image_of(&moment.disk), crash.seed);
    let db = machine.open().map_err(text)?;
    let erased = check(&db).map_err(|what| format!("after the crash: {what}"))?;
    // Each collection has one erasure, and it is done or not begun.
    if erased % ABOUT_PERSON != 0 || moment.step == 1 && erased < 2 * ABOUT_PERSON {
        return Err(format!("{erased} records are erased"));
    }
    check_report(&db.erase_subject(PERSON, REASON).map_err(text)?)?;
    db.backup(BACKUP).map_err(|error| format!("the next backup: {error}"))?;
    let left = files_with_person(&machine);
    if !left.is_empty() {
        return Err(format!("the person is still in {left:?}"));
    }
    if crash.seed.is_multiple_of(4) {
        let options = machine.options();
        options.restore(BACKUP, RESTORED, &[]).map_err(|error| format!("restoring: {error}"))?;
        let restored = options.open(Path::new(RESTORED)).map_err(text)?;
        let erased = check(&restored).map_err(|what| format!("after a restore: {what}"))?;
        if erased != 2 * ABOUT_PERSON {
            return Err(format!("{erased} records are erased after a restore"));
        }
    }
    Ok(1)
}

#[test]
fn a_crash_at_any_step_leaves_an_erasure_done_or_not_begun_and_a_repetition_completes_it() {
    let test =
        "a_crash_at_any_step_leaves_an_erasure_done_or_not_begun_and_a_repetition_completes_it";
    Campaign::begin("erasure", test, 2_000).run_rounds(|campaign, seed| {
        // With and without encryption.
        for number in [0, 1] {
            let workload = ["encrypted", "plain"][number as usize];
            if campaign.workload.as_deref().is_some_and(|wanted| wanted != workload) {
                continue;
            }
            let name = |step, crash: Option<Crash>| {
                let crash = crash.map(|crash| crash.to_string());
                CaseId { seed, workload: workload.to_owned(), step, crash }
            };
            let machine = machine(2 * seed + number);
            let mut all = Vec::new();
            campaign.run_case(&name(None, None), || {
                all = moments(&machine, seed).map_err(text)?;
                Ok(0)
            });
            let stride = (all.len() as u64).div_ceil(campaign.cases.div_ceil(2)).max(1);
            let chosen: Vec<&CrashPoint> = match campaign.step {
                Some(step) => all.iter().filter(|moment| moment.number == step).collect(),
                None => {
                    all.iter().skip((seed % stride) as usize).step_by(stride as usize).collect()
                }
            };
            campaign.for_each_parallel(&chosen, |moment| {
                for crash in Crash::plan(mix_seeds(seed, number), moment.number, 1) {
                    campaign.run_case(&name(Some(moment.number), Some(crash)), || {
                        judge(&machine, moment, crash)
                            .map_err(|what| format!("{workload} at {moment}, {crash}: {what}"))
                    });
                }
            });
        }
    });
}
