//! Erasing everything about a person. Every byte of all files is searched for a text that only the erased documents
//! contain: in the ledgers, the log, the tables of indexes and the backups. Afterwards it is in none of them, also if
//! crashes interrupt the erasure, and everything else stays readable and valid.

use std::path::{Path, PathBuf};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{
    Code, CollectionOptions, Db, Durability, IndexOptions, SubjectReport, VerifyOptions, doc,
};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::crash_images::SimCrash;
use blockdb_tests::simulation::crash_points::{CrashPoint, CrashPointRecorder};
use blockdb_tests::simulation::{DB_DIR, SimMachine, file_search, mix_seeds, tiny_tuning};

/// Identifies the person. It is too irregular for LZ4 to encode any part of it as a repetition of other texts.
const PERSON: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4-sJf2aUo6";
const REASON: &str = "request 17";
const BACKUP_DIR: &str = "/backup";
const RESTORED_DIR: &str = "/restored";
/// Records of each collection. Every fifth one is about the person.
const RECORDS_PER_COLLECTION: u64 = 40;
const RECORDS_ABOUT_PERSON: u64 = RECORDS_PER_COLLECTION / 5;
/// Keys of the collection with revisions.
const LETTER_KEY_COUNT: u64 = 12;

fn error_text(error: blockdb::Error) -> String {
    error.to_string()
}

fn customer(number: u64) -> &'static str {
    if number.is_multiple_of(5) { PERSON } else { "bob" }
}

/// The machine of a seed. Every second one has a master key.
fn machine_for_seed(seed: u64) -> SimMachine {
    let master_keys = if seed.is_multiple_of(2) { vec![1] } else { Vec::new() };
    SimMachine { master_keys, ..SimMachine::new(tiny_tuning(), Durability::Sync, seed) }
}

/// Creates a database whose ledgers, indexes and log contain the person, and a first backup.
fn create_filled_database(machine: &SimMachine, seed: u64) -> blockdb::Result<Db> {
    let db = machine.open()?;
    let mut rng = SeededRng::new(seed);
    let schema = doc! { "properties": { "customer": { "x-subject": true } } };
    for (name, revisions) in [("orders", false), ("letters", true)] {
        let compression = ["none", "lz4"][rng.next_below(2) as usize];
        let options = CollectionOptions::new().revisions(revisions).block_records(7);
        let options = options.set("compression", compression).schema(schema.try_to_object()?);
        let collection = db.create_collection(name, options)?;
        collection.create_index("by_customer", &["customer", "n"], IndexOptions::default())?;
    }
    let orders = db.collection("orders");
    let letters = db.collection("letters");
    for number in 0..RECORDS_PER_COLLECTION {
        let document = doc! {
            "customer": customer(number), "n": number as i64,
            "text": format!("a letter to {} ", customer(number)).repeat(1 + rng.next_below(6) as usize),
        };
        orders.insert((format!("o{number}"), document.clone()))?;
        letters.put(&format!("l{}", number % LETTER_KEY_COUNT), document, None)?;
        if number == RECORDS_PER_COLLECTION / 2 {
            // Starts new memtables, and waits until the background work has flushed the old ones.
            db.rotate_memtable("orders")?;
            db.rotate_memtable("letters")?;
            db.wait_until_idle()?;
        }
    }
    db.backup(BACKUP_DIR)?;
    Ok(db)
}

/// The files that contain the person. Encrypted files are searched as they are, and then decrypted.
fn files_with_person(machine: &SimMachine) -> Vec<PathBuf> {
    let found = file_search::files_containing_text(&machine.disk, PERSON);
    let Some(master_key_number) = machine.master_keys.first() else { return found };
    assert_eq!(found, Vec::<PathBuf>::new(), "encrypted files show the text");
    let folders = [DB_DIR, BACKUP_DIR].into_iter();
    let copies = folders
        .map(|folder| file_search::decrypted_copy(&machine.disk, folder, *master_key_number));
    copies.flat_map(|copy| file_search::files_containing_text(&copy, PERSON)).collect()
}

/// Checks that all records of others are readable, and those about the person either readable or erased. Returns the
/// number of the erased ones.
fn check_and_count_erased(db: &Db) -> Result<u64, String> {
    let mut erased = 0;
    let orders = db.collection("orders");
    let letters = db.collection("letters");
    for number in 0..RECORDS_PER_COLLECTION {
        let revision = number / LETTER_KEY_COUNT + 1;
        let letter = letters.get_revision(&format!("l{}", number % LETTER_KEY_COUNT), revision);
        for found in [orders.get(&format!("o{number}")), letter] {
            match found {
                Ok(Some(record)) => {
                    let found = record.document.get("n").map_err(error_text)?;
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
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).map_err(error_text)?;
    if report.is_clean() { Ok(erased) } else { Err(format!("verify finds {:?}", report.faults)) }
}

/// Checks a report after which nothing about the person is left.
fn check_report(report: &SubjectReport) -> Result<(), String> {
    let is_removed = report
        .collections
        .iter()
        .all(|collection| collection.is_removed && collection.retained == 0);
    if is_removed && report.records() == 2 * RECORDS_ABOUT_PERSON {
        Ok(())
    } else {
        Err(format!("an incomplete report: {report:?}"))
    }
}

#[test]
fn an_erased_person_is_in_no_file_of_the_database_nor_of_its_next_backup() {
    for seed in 0..6 {
        let machine = machine_for_seed(seed);
        let db = create_filled_database(&machine, seed).expect("nothing fails here");
        let files_before_erasure = files_with_person(&machine);
        let is_in = |folder: &str, part: &str| {
            let mut paths = files_before_erasure.iter().filter(|path| path.starts_with(folder));
            paths.any(|path| path.to_string_lossy().contains(part))
        };
        assert!(
            is_in(DB_DIR, "blockchain_") && is_in(DB_DIR, "by_customer_"),
            "{files_before_erasure:?}"
        );
        assert!(is_in(BACKUP_DIR, "blockchain_"), "{files_before_erasure:?}");
        // The log is searched only if it is not encrypted.
        assert_eq!(
            is_in(DB_DIR, "wal_"),
            machine.master_keys.is_empty(),
            "{files_before_erasure:?}"
        );

        let report = db.erase_subject(PERSON, REASON).expect("erased");
        check_report(&report).expect("a complete report");
        let remaining_files = files_with_person(&machine);
        assert!(
            remaining_files.iter().all(|path| path.starts_with(BACKUP_DIR)),
            "seed {seed}: {remaining_files:?}"
        );
        db.backup(BACKUP_DIR).expect("a backup");
        assert_eq!(files_with_person(&machine), Vec::<PathBuf>::new(), "seed {seed}");
        assert_eq!(check_and_count_erased(&db), Ok(2 * RECORDS_ABOUT_PERSON));
        db.close().expect("closed");
        assert_eq!(
            check_and_count_erased(&machine.open().expect("opened")),
            Ok(2 * RECORDS_ABOUT_PERSON)
        );
        assert_eq!(files_with_person(&machine), Vec::<PathBuf>::new(), "seed {seed}");
    }
}

/// Returns all crash points of an erasure (step 0) and the next backup (step 1).
fn record_crash_points(machine: &SimMachine, seed: u64) -> blockdb::Result<Vec<CrashPoint>> {
    let db = create_filled_database(machine, seed)?;
    let recorder = CrashPointRecorder::new();
    recorder.observe_disk(&machine.disk);
    db.erase_subject(PERSON, REASON)?;
    recorder.begin_step(1);
    db.backup(BACKUP_DIR)?;
    machine.disk.set_observer(None);
    Ok(recorder.into_crash_points())
}

/// Opens the database after a crash, and repeats the erasure and the backup.
fn check_after_crash(
    machine: &SimMachine,
    crash_point: &CrashPoint,
    crash: SimCrash,
) -> Result<u64, String> {
    let machine = machine.with_disk(crash.image_of(&crash_point.disk), crash.seed);
    let db = machine.open().map_err(error_text)?;
    let erased =
        check_and_count_erased(&db).map_err(|failure| format!("after the crash: {failure}"))?;
    // Each collection has one erasure, and it is done or not begun.
    if erased % RECORDS_ABOUT_PERSON != 0
        || crash_point.script_step == 1 && erased < 2 * RECORDS_ABOUT_PERSON
    {
        return Err(format!("{erased} records are erased"));
    }
    check_report(&db.erase_subject(PERSON, REASON).map_err(error_text)?)?;
    db.backup(BACKUP_DIR).map_err(|error| format!("the next backup: {error}"))?;
    let remaining_files = files_with_person(&machine);
    if !remaining_files.is_empty() {
        return Err(format!("the person is still in {remaining_files:?}"));
    }
    if crash.seed.is_multiple_of(4) {
        let options = machine.options();
        options
            .restore(BACKUP_DIR, RESTORED_DIR, &[])
            .map_err(|error| format!("restoring: {error}"))?;
        let restored = options.open(Path::new(RESTORED_DIR)).map_err(error_text)?;
        let erased = check_and_count_erased(&restored)
            .map_err(|failure| format!("after a restore: {failure}"))?;
        if erased != 2 * RECORDS_ABOUT_PERSON {
            return Err(format!("{erased} records are erased after a restore"));
        }
    }
    Ok(1)
}

#[test]
fn a_crash_at_any_step_leaves_an_erasure_done_or_not_begun_and_a_repetition_completes_it() {
    let test =
        "a_crash_at_any_step_leaves_an_erasure_done_or_not_begun_and_a_repetition_completes_it";
    TestCampaign::begin("erasure", test, 2_000).run_rounds(|campaign, seed| {
        // With and without encryption.
        for workload_index in [0, 1] {
            let workload = ["encrypted", "plain"][workload_index as usize];
            if campaign.selected_workload.as_deref().is_some_and(|selected| selected != workload) {
                continue;
            }
            let case_id = |step, crash: Option<SimCrash>| {
                let crash = crash.map(|crash| crash.to_string());
                CaseId { seed, workload: workload.to_owned(), step, crash }
            };
            let machine = machine_for_seed(2 * seed + workload_index);
            let mut crash_points = Vec::new();
            campaign.run_case(&case_id(None, None), || {
                crash_points = record_crash_points(&machine, seed).map_err(error_text)?;
                Ok(0)
            });
            let stride =
                (crash_points.len() as u64).div_ceil(campaign.case_count.div_ceil(2)).max(1);
            let chosen: Vec<&CrashPoint> = match campaign.selected_step {
                Some(step) => {
                    crash_points.iter().filter(|crash_point| crash_point.number == step).collect()
                }
                None => crash_points
                    .iter()
                    .skip((seed % stride) as usize)
                    .step_by(stride as usize)
                    .collect(),
            };
            campaign.for_each_parallel(&chosen, |crash_point| {
                for crash in SimCrash::variants_at_crash_point(
                    mix_seeds(seed, workload_index),
                    crash_point.number,
                    1,
                ) {
                    campaign.run_case(&case_id(Some(crash_point.number), Some(crash)), || {
                        check_after_crash(&machine, crash_point, crash).map_err(|failure| {
                            format!("{workload} at {crash_point}, {crash}: {failure}")
                        })
                    });
                }
            });
        }
    });
}
