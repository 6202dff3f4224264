//! Backup and restore. A backup taken while writers run holds one consistent state of the database. A restored database
//! has the same records, roots and proofs, under new origins. If a crash interrupts a backup, the previous backup stays
//! intact. If it interrupts a restore, the restore can be repeated, or the next opening completes it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::supervision::{self, Supervisor};
use blockdb::proof::VerifierKeys;
use blockdb::{
    BackupReport, Code, CollectionOptions, Db, Durability, EraseOptions, Error, IndexOptions,
    Options, Record, VerifyOptions, check, doc,
};
use blockdb_test_support::wait;
use blockdb_tests::simulation::{DB_DIR, SimMachine, mix_seeds, tiny_tuning};

const BACKUP_DIR: &str = "/backup";
const RESTORED_DIR: &str = "/restored";
const CLIENT_STATE_FILE: &str = "/client/state";

fn new_machine(seed: u64) -> SimMachine {
    SimMachine::new(tiny_tuning(), Durability::Sync, seed)
}

fn open_and_verify_restored(machine: &SimMachine) -> Db {
    let db = machine.options().create(false).open(RESTORED_DIR).expect("opens");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    db
}

fn all_records(db: &Db, name: &str) -> Vec<Record> {
    let changes = db.collection(name).revisions(None, None).expect("changes");
    changes.collect::<blockdb::Result<_>>().expect("records")
}

/// Creates a database with `things` (with revisions and an index) and `others`.
fn open_filled_db(machine: &SimMachine, count: i64) -> Db {
    let db = machine.open().expect("opens");
    let options = CollectionOptions::new().revisions(true).block_records(5);
    let things = db.create_collection("things", options).expect("made");
    db.create_collection("others", CollectionOptions::new().block_records(7)).expect("made");
    things.create_index("by_n", &["n"], IndexOptions::default()).expect("built");
    commit_transactions(&db, 0..count);
    db
}

fn commit_transactions(db: &Db, numbers: std::ops::Range<i64>) {
    for n in numbers {
        db.transaction(|tx| {
            tx.collection("things").put(&format!("k{}", n % 40), doc! { "n": n }, None)?;
            tx.collection("others").insert((format!("k{n}"), doc! { "n": n }))
        })
        .expect("committed");
    }
}

#[test]
fn a_backup_while_writers_run_is_one_state_and_is_restored_record_by_record() {
    let folder = tempfile::tempdir().expect("a folder");
    let [data, backup, restore_dir] =
        ["data", "backup", "again"].map(|name| folder.path().join(name));
    let options = Options::new().tuning(tiny_tuning());
    let db = options.open(&data).expect("opens");
    for name in ["left", "right"] {
        db.create_collection(name, CollectionOptions::new().block_records(16)).expect("made");
    }
    let should_stop = AtomicBool::new(false);
    let committed_count = Mutex::new(0i64);
    let reports: Vec<BackupReport> = std::thread::scope(|scope| {
        for writer in 0..3 {
            let db = &db;
            let should_stop = &should_stop;
            let committed_count = &committed_count;
            scope.spawn(move || {
                for n in 0.. {
                    if should_stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("{writer}-{n}");
                    db.transaction(|tx| {
                        tx.collection("left").insert((key.clone(), doc! { "n": n }))?;
                        tx.collection("right").insert((key.clone(), doc! { "n": n }))
                    })
                    .expect("committed");
                    *committed_count.lock().expect("no panic") += 1;
                }
            });
        }
        let reports = (1..=4).map(|round| {
            wait::until("more transactions are committed", || {
                *committed_count.lock().expect("no panic") >= round * 60
            });
            let acknowledged = *committed_count.lock().expect("no panic") as u64;
            let report = db.backup(&backup).expect("a backup in use");
            assert!(report.records >= 2 * acknowledged, "{report:?} of {acknowledged}");
            report
        });
        let reports = reports.collect();
        should_stop.store(true, Ordering::Relaxed);
        reports
    });
    let copied_blocks: u64 = reports.iter().map(|report| report.blocks).sum();
    options.restore(&backup, &restore_dir, &[]).expect("restores");
    let restored_db = options.open(&restore_dir).expect("opens");
    let report = restored_db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    let restored_blocks =
        report.collections.iter().map(|collection_report| collection_report.blocks).sum::<u64>();
    assert!(
        restored_blocks >= copied_blocks,
        "each block was copied once: {copied_blocks}, there are {restored_blocks}"
    );
    let [left, right] = ["left", "right"].map(|name| all_records(&restored_db, name));
    assert_eq!(left.len(), right.len(), "every transaction is there whole or not at all");
    assert_eq!(left.len() as u64 + right.len() as u64 + 1, reports[3].records - 2, "{reports:?}");
    for (name, found) in [("left", left), ("right", right)] {
        let original = all_records(&db, name);
        assert_eq!(found, original[..found.len()], "the beginning of {name}, record by record");
    }
}

#[test]
fn a_later_backup_copies_only_new_data() {
    let machine = new_machine(1);
    let db = open_filled_db(&machine, 300);
    let first = db.backup(BACKUP_DIR).expect("a first backup");
    assert!(first.blocks > 100 && first.bytes > 10_000, "{first:?}");
    let unchanged_report = db.backup(BACKUP_DIR).expect("nothing new");
    assert_eq!(
        (unchanged_report.blocks, unchanged_report.bytes, unchanged_report.records),
        (0, 0, first.records)
    );
    commit_transactions(&db, 300..303);
    let next = db.backup(BACKUP_DIR).expect("a little more");
    assert_eq!((next.blocks, next.records), (2, first.records + 6));
    assert!(next.bytes < first.bytes / 20, "{next:?} after {first:?}");
    db.close().expect("closes");
    machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[]).expect("restores");
    let restored_db = open_and_verify_restored(&machine);
    let things = restored_db.collection("things");
    assert_eq!(things.indexes().expect("indexes")[0].state, "ready");
    assert_eq!(things.find(doc! { "n": 302 }).expect("a query").count().expect("counts"), 1);
}

#[test]
fn one_collection_is_restored_to_an_earlier_block() {
    let machine = new_machine(2);
    let db = open_filled_db(&machine, 60);
    db.collection("things").create_index("late", &["-n"], IndexOptions::default()).expect("built");
    commit_transactions(&db, 60..100);
    db.backup(BACKUP_DIR).expect("a backup");
    let block = db.collection("things").block(4).expect("it is there");
    let restore_error = |blocks: &[(&str, u64)]| {
        let error =
            machine.options().restore(BACKUP_DIR, RESTORED_DIR, blocks).expect_err("refused");
        (error.code(), error.detail().to_owned())
    };
    assert_eq!(restore_error(&[("nothing", 1)]).0, Code::CollectionNotFound);
    assert_eq!(restore_error(&[("_system", 1)]).0, Code::InvalidArgument);
    let (code, detail) = restore_error(&[("things", 10_000)]);
    assert!(code == Code::InvalidArgument && detail.contains("blocks of it"), "{detail}");
    let restore_report =
        machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[("things", 4)]).expect("restores");
    let things = restore_report
        .collections
        .iter()
        .find(|collection_report| collection_report.name == "things")
        .expect("told");
    assert_eq!((things.blocks, things.leaves), (5, block.first_seq + block.count + 1));

    let restored_db = open_and_verify_restored(&machine);
    let found = all_records(&restored_db, "things");
    assert!(found.last().expect("some").seq < things.leaves);
    assert_eq!(found, all_records(&db, "things")[..found.len()]);
    assert_eq!(
        all_records(&restored_db, "others"),
        all_records(&db, "others"),
        "the others are whole"
    );
    // New records appear in all indexes, including `late`, which was created after the restored block.
    commit_transactions(&restored_db, 100..130);
    // Both indexes serve the query, so each one is dropped after it has served, and the other one serves next.
    let restored_things = restored_db.collection("things");
    let mut used_indexes = Vec::new();
    for _ in 0..2 {
        let found = restored_things.find(doc! { "n": { "$gte": 100 } }).expect("a query");
        let plan = found.explain().expect("explains");
        let index = plan.index.expect("an index serves the query");
        assert_eq!(plan.records_found, 30, "{index}");
        restored_things.drop_index(&index).expect("drops");
        used_indexes.push(index);
    }
    used_indexes.sort();
    assert_eq!(used_indexes, ["by_n", "late"]);
    // The restored database can itself be backed up and restored.
    let origin = restored_db.collection("things").origin().expect("an origin");
    restored_db.backup("/second").expect("a backup");
    restored_db.close().expect("closes");
    let restore_report = machine.options().restore("/second", "/third", &[]).expect("restores");
    assert_eq!(restore_report.collections.len(), 2, "{restore_report:?}");
    let third = machine.options().open("/third").expect("opens");
    assert_eq!(
        all_records(&third, "things"),
        all_records(&open_and_verify_restored(&machine), "things")
    );
    assert_ne!(third.collection("things").origin().expect("an origin"), origin);
    let report = third.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn a_flipped_byte_in_the_backup_is_named_and_the_rest_is_restored() {
    let machine = new_machine(3);
    open_filled_db(&machine, 40).backup(BACKUP_DIR).expect("a backup");
    let ledgers = Path::new(BACKUP_DIR).join("collections");
    let mut reported_count = 0;
    let mut salvaged_count = 0;
    let mut rebuilt_count = 0;
    for path in machine.disk.files().into_iter().filter(|path| path.starts_with(&ledgers)) {
        for sixth in 1..6 {
            let image = machine.disk.process_crash_image();
            let length = image.read_file(&path).len() as u64;
            image.flip_bits(&path, length * sixth / 6, 0x10);
            let damaged_machine = machine.with_disk(image, sixth);
            match damaged_machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[]) {
                Err(error) => {
                    assert_eq!(error.code(), Code::Corrupt, "{error}");
                    assert_eq!(
                        error.file_and_offset().map(|(path, _)| path),
                        Some(&*path),
                        "{error}"
                    );
                    match damaged_machine.options().create(false).open(RESTORED_DIR) {
                        Ok(db) => {
                            assert!(error.detail().contains("was restored"), "{error}");
                            let has_all_records =
                                error.detail().contains("all its records could be read");
                            assert!(
                                !has_all_records || all_records(&db, "things").len() >= 40,
                                "{error}"
                            );
                            salvaged_count += 1;
                        }
                        Err(open_error) => {
                            let is_restore_incomplete =
                                open_error.detail().contains("repeat the restore");
                            assert!(
                                is_restore_incomplete || open_error.code() == Code::NotFound,
                                "{open_error}\n{error}"
                            );
                        }
                    }
                    reported_count += 1;
                }
                // Tiles and the index at the end of a segment are rebuilt.
                Ok(_) => {
                    open_and_verify_restored(&damaged_machine);
                    rebuilt_count += 1;
                }
            }
        }
    }
    assert!(salvaged_count > 0);
    assert!(
        reported_count > 20 && rebuilt_count >= 10,
        "{reported_count} named, {rebuilt_count} made again"
    );
}

#[test]
fn a_backup_keeps_to_its_database_and_its_folder() {
    let machine = new_machine(4);
    let db = open_filled_db(&machine, 10);
    let older_machine = machine.with_disk(machine.disk.process_crash_image(), 0);
    commit_transactions(&db, 10..20);
    db.backup(BACKUP_DIR).expect("a backup");
    let assert_refused =
        |result: Result<BackupReport, Error>, code: Code, expected_message: &str| {
            let error = result.expect_err("refused");
            assert!(error.code() == code && error.detail().contains(expected_message), "{error}");
        };
    assert_refused(db.backup(DB_DIR), Code::InvalidArgument, "within the folder of the database");
    machine.disk.write_file("/home/letter", "dear");
    assert_refused(db.backup("/home"), Code::InvalidArgument, "letter");
    let other = machine.with_disk(machine.disk.clone(), 1).options();
    let other = other.open("/other").expect("another database");
    assert_refused(other.backup(BACKUP_DIR), Code::InvalidArgument, "another database");
    assert_refused(db.backup("/other"), Code::InvalidArgument, "holds a database");
    let reader = machine.open_read_only().expect("opens");
    assert_refused(reader.backup(BACKUP_DIR), Code::ReadOnly, "read-only");
    for path in machine.disk.files().iter().filter(|path| path.starts_with(BACKUP_DIR)) {
        older_machine.disk.write_file(path, machine.disk.read_file(path));
    }
    let rolled_back = older_machine.open().expect("an older copy opens");
    assert_refused(rolled_back.backup(BACKUP_DIR), Code::IntegrityViolation, "rolled back");
    commit_transactions(&rolled_back, 50..80);
    assert_refused(rolled_back.backup(BACKUP_DIR), Code::IntegrityViolation, "rewritten");

    let error = machine.options().open(BACKUP_DIR).expect_err("no database");
    assert!(error.detail().contains("is a backup"), "{error}");
    let restore = |from: &str, to: &str| machine.options().restore(from, to, &[]);
    assert_eq!(restore("/nowhere", RESTORED_DIR).expect_err("nothing").code(), Code::NotFound);
    assert_eq!(restore(DB_DIR, RESTORED_DIR).expect_err("refused").code(), Code::InvalidArgument);
    assert_eq!(restore(BACKUP_DIR, DB_DIR).expect_err("refused").code(), Code::InvalidArgument);
    assert_eq!(restore(BACKUP_DIR, "/home").expect_err("refused").code(), Code::InvalidArgument);
}

#[test]
fn dropped_and_purged_collections_keep_their_state() {
    let machine = new_machine(5);
    let db = open_filled_db(&machine, 30);
    db.backup(BACKUP_DIR).expect("a backup with all records");
    let backup_contains = |needle: &[u8]| {
        let in_backup = |path: &&PathBuf| path.starts_with(BACKUP_DIR);
        let files = machine.disk.files();
        let mut bytes = files.iter().filter(in_backup).map(|path| machine.disk.read_file(path));
        bytes.any(|bytes| bytes.windows(needle.len()).any(|window| window == needle))
    };
    let secret = db.create_collection("secret", Default::default()).expect("made");
    secret.insert(("k", doc! { "text": "xyzzy-plugh" })).expect("new");
    db.backup(BACKUP_DIR).expect("a backup with the secret");
    assert!(backup_contains(b"xyzzy-plugh"));
    secret.insert(("l", doc! {})).expect("new");
    db.drop_collection("secret", true).expect("purged");
    db.drop_collection("others", false).expect("dropped");
    db.backup(BACKUP_DIR).expect("a backup without");
    assert!(!backup_contains(b"xyzzy-plugh"), "what was purged is purged in the backup");
    db.backup(BACKUP_DIR).expect("again");
    db.close().expect("closes");
    machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[]).expect("restores");
    let restored_db = open_and_verify_restored(&machine);
    let report = restored_db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    let mut status = BTreeMap::new();
    for collection_report in &report.collections {
        status.insert(
            &*collection_report.name,
            (&*collection_report.status, collection_report.signed_size),
        );
    }
    assert!(matches!(status["secret"], ("purged", Some(_))), "{status:?}");
    assert!(matches!(status["others"], ("dropped", Some(_))), "{status:?}");
    assert_eq!(status["things"], ("live", None), "under its new origin nothing is signed yet");
}

#[test]
fn a_purge_in_the_middle_of_a_backup_harms_neither() {
    let folder = tempfile::tempdir().expect("a folder");
    let [data, backup] = ["data", "backup"].map(|name| folder.path().join(name));
    let options = Options::new().tuning(tiny_tuning()).durability(Durability::Interval(1000));
    let db = options.open(&data).expect("opens");
    for round in 0..12 {
        let doomed = db.create_collection("going", CollectionOptions::new().block_records(4));
        let items = (0..400i64).map(|n| (format!("k{n}"), doc! { "n": n, "round": round }));
        doomed.expect("made").insert_many(items).expect("inserted");
        std::thread::scope(|scope| {
            let backup_thread = scope.spawn(|| db.backup(&backup));
            // Each round purges at another moment of the backup.
            wait::let_time_pass(std::time::Duration::from_millis(round as u64));
            db.drop_collection("going", true).expect("purged");
            backup_thread.join().expect("no panic").expect("a backup");
        });
    }
    let restore_dir = folder.path().join("again");
    options.restore(&backup, &restore_dir, &[]).expect("restores");
    for path in [data, restore_dir] {
        db.close().expect("closes");
        let report = options.open(path).expect("opens").verify(&Default::default(), &|_, _| {});
        let report = report.expect("verify runs");
        assert!(report.is_clean(), "{:?}", report.faults);
    }
}

/// Runs an action before the first block is copied.
struct InterruptingSupervisor(Cell<Option<Box<dyn FnOnce()>>>);

impl Supervisor for InterruptingSupervisor {
    fn check_still_authorized(&self) -> blockdb::Result<()> {
        self.0.take().into_iter().for_each(|action| action());
        Ok(())
    }

    fn check_cancelled(&self) -> blockdb::Result<()> {
        Ok(())
    }

    fn admit_long_work(&self) -> blockdb::Result<()> {
        Ok(())
    }

    fn release_cpu_permit(&self) {}
}

/// Backs up a database in which `action` runs after the blocks were ended, and returns the restored copy.
fn restored_after_interruption(action: fn(&Db)) -> Db {
    let machine = new_machine(6);
    let db = open_filled_db(&machine, 30);
    let db_clone = db.clone();
    let supervisor = InterruptingSupervisor(Cell::new(Some(Box::new(move || action(&db_clone)))));
    supervision::with_supervisor(Rc::new(supervisor), || db.backup(BACKUP_DIR)).expect("a backup");
    db.close().expect("closes");
    machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[]).expect("restores");
    open_and_verify_restored(&machine)
}

#[test]
fn a_backup_has_the_erasure_of_a_record_that_is_erased_while_it_is_copied() {
    let restored_db = restored_after_interruption(|db| {
        let options = EraseOptions { reason: "request 1".to_owned(), ..EraseOptions::default() };
        db.collection("others").erase(&["k3"], &options).expect("erased");
    });
    assert_eq!(
        restored_db.collection("others").get("k3").expect_err("erased").code(),
        Code::Erased
    );
    assert_eq!(restored_db.collection("others").count().expect("counts"), 29);
}

#[test]
fn a_backup_has_the_purge_of_a_collection_that_is_purged_while_it_is_copied() {
    let restored_db = restored_after_interruption(|db| {
        db.drop_collection("others", true).expect("purged");
    });
    let code = restored_db.collection("others").count().expect_err("dropped").code();
    assert_eq!(code, Code::CollectionNotFound);
    assert_eq!(restored_db.collection("things").count().expect("counts"), 30);
}

#[test]
fn proofs_made_before_hold_and_a_client_that_has_seen_lost_records_must_accept_the_new_origin() {
    let machine = new_machine(6);
    let db = open_filled_db(&machine, 20);
    let key = db.verifier_key().expect("a key");
    let keys = VerifierKeys::parse(&key).expect("keys");
    let receipt = db.collection("things").prove("k3").expect("a receipt");
    let old_origin = db.collection("things").origin().expect("an origin");
    let checkpoint_before_backup = db.collection("things").checkpoint().expect("signed");
    db.backup(BACKUP_DIR).expect("a backup");
    db.close().expect("closes");
    let open_as_client = |folder: &str| {
        // The state file stores the last checkpoint of each log that the client has seen.
        let options = machine.options().verifier_key(&key).state(CLIENT_STATE_FILE);
        options.open(folder).expect("opens")
    };
    // After the backup the old database signs further checkpoints, and a client remembers them.
    machine.disk.write_file("/client/.keep", "");
    let db = open_as_client(DB_DIR);
    commit_transactions(&db, 20..30);
    db.collection("things").get_verified("k25").expect("proven");
    let later = db.create_collection("later", Default::default()).expect("made");
    later.insert(("k", doc! { "of": "the old one" })).expect("new");
    later.get_verified("k").expect("proven");
    let checkpoint_after_backup = db.collection("things").checkpoint().expect("signed");
    db.close().expect("closes");

    machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[]).expect("restores");
    for name in ["log-1.key", "cose-1.key"] {
        let file = |folder: &str| format!("{folder}/global_metadata/keys/{name}");
        assert!(!machine.disk.files().contains(&PathBuf::from(file(RESTORED_DIR))), "secrets");
        assert!(!machine.disk.files().contains(&PathBuf::from(file(BACKUP_DIR))), "secrets");
        machine.disk.write_file(file(RESTORED_DIR), machine.disk.read_file(file(DB_DIR)));
    }
    let restored_db = open_as_client(RESTORED_DIR);
    assert!(restored_db.can_sign());
    let origin = restored_db.collection("things").origin().expect("an origin");
    assert!(origin.starts_with(&format!("{old_origin}~")), "{origin}");
    check(&receipt, &keys).expect("a receipt made before is as good as ever");
    for (against, should_verify) in
        [(&checkpoint_before_backup, true), (&checkpoint_after_backup, false)]
    {
        let options = VerifyOptions { against: Some(against.clone()), ..VerifyOptions::default() };
        let report = restored_db.verify(&options, &|_, _| {}).expect("verify runs");
        assert_eq!(report.is_clean(), should_verify, "{:?}", report.faults);
    }
    let error = restored_db.collection("things").get_verified("k3").expect_err("records were lost");
    assert!(error.detail().contains(&format!("`accept {origin}`")), "{error}");
    restored_db.close().expect("closes");
    let key_file_accepting_origin =
        format!("{key}\naccept {}", origin_in_same_generation(&origin, "*"));
    let restored_db = machine
        .options()
        .verifier_key(&key_file_accepting_origin)
        .state(CLIENT_STATE_FILE)
        .open(RESTORED_DIR)
        .expect("opens");
    let record =
        restored_db.collection("things").get_verified("k3").expect("the new origin is accepted");
    assert_eq!(record.revision, 1);
    // The old database used this name after the backup. Here it must name a different log.
    let later = restored_db.create_collection("later", Default::default()).expect("made");
    later.insert(("k", doc! { "of": "the new one" })).expect("new");
    later.get_verified("k").expect("contradicts nothing");
    restored_db.drop_collection("later", false).expect("dropped");
    let recreated = restored_db.create_collection("later", Default::default()).expect("made");
    assert_ne!(recreated.origin().expect("an origin"), origin_in_same_generation(&origin, "later"));
    restored_db.close().expect("closes");

    let error =
        open_as_client(DB_DIR).collection("things").get_verified("k3").expect_err("it is over");
    assert!(error.code() == Code::IntegrityViolation, "{error}");
    assert!(error.detail().contains("has been replaced by"), "{error}");
}

/// Returns the origin of the first collection `name` in the same log generation as `origin`.
fn origin_in_same_generation(origin: &str, name: &str) -> String {
    let (database, log) = origin.rsplit_once('/').expect("an origin has parts");
    let (_, number) = log.split_once('~').expect("of a restored database");
    format!("{database}/{name}~{number}")
}

/// Returns the disk as it was before each operation of `action`.
pub fn snapshot_each_disk_op(machine: &SimMachine, action: impl FnOnce()) -> Vec<SimDisk> {
    let snapshots: Arc<Mutex<Vec<SimDisk>>> = Arc::default();
    let observer_snapshots = snapshots.clone();
    machine.disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _| {
        observer_snapshots.lock().expect("no panic").push(disk.process_crash_image());
    })));
    action();
    machine.disk.set_observer(None);
    std::mem::take(&mut snapshots.lock().expect("no panic"))
}

/// Returns three crashed machines for each disk snapshot: two kinds of power loss and a killed process. Debug
/// builds use the first and the last snapshot, and one in 17 of the others, selected by the seed.
pub fn crashed_machines(
    machine: &SimMachine,
    snapshots: Vec<SimDisk>,
) -> impl Iterator<Item = (usize, SimMachine)> {
    let stride = if blockdb_tests::is_debug_build() { 17 } else { 1 };
    assert!(snapshots.len() > 2 * stride, "{} moments", snapshots.len());
    println!("{} moments", snapshots.len());
    let machine = machine.clone();
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<usize>().ok());
    let sample_offset = seed.unwrap_or(0) % stride;
    let last = snapshots.len() - 1;
    let is_selected = move |crash_point: usize| {
        crash_point % stride == sample_offset || crash_point == 0 || crash_point == last
    };
    let snapshots =
        snapshots.into_iter().enumerate().filter(move |(crash_point, _)| is_selected(*crash_point));
    snapshots.flat_map(move |(crash_point, disk)| {
        let seed = |mode| mix_seeds(crash_point as u64, mode);
        let power_loss_images = [CrashMode::OrderedPrefix, CrashMode::LostDirEntries]
            .map(|mode| disk.crash_image(mode, seed(1)));
        let killed = disk.process_crash_image();
        let crashed = power_loss_images.into_iter().chain([killed]).enumerate();
        let crashed =
            crashed.map(|(mode, disk)| (crash_point, machine.with_disk(disk, seed(mode as u64))));
        crashed.collect::<Vec<_>>()
    })
}

/// Returns the machine after a power loss. Completed operations must survive it.
fn after_power_loss(machine: &SimMachine) -> SimMachine {
    machine.with_disk(machine.disk.crash_image(CrashMode::LostDirEntries, 1), 1)
}

fn count_records_in_others(db: &Db) -> usize {
    db.collection("others").count().expect("counts") as usize
}

#[test]
fn a_crash_at_every_step_of_a_backup_leaves_the_one_before_or_the_new_one() {
    let machine = new_machine(7);
    let db = open_filled_db(&machine, 20);
    db.backup(BACKUP_DIR).expect("a backup");
    commit_transactions(&db, 20..45);
    let snapshots = snapshot_each_disk_op(&machine, || {
        db.backup(BACKUP_DIR).expect("another");
    });
    for (crash_point, crashed) in crashed_machines(&machine, snapshots) {
        crashed.options().restore(BACKUP_DIR, RESTORED_DIR, &[]).expect("a whole backup");
        let count = count_records_in_others(&open_and_verify_restored(&crashed));
        assert!(count == 20 || count == 45, "moment {crash_point}: {count} records");
        // The next backup continues from this state.
        let db = crashed.open().expect("opens");
        commit_transactions(&db, 45..47);
        db.backup(BACKUP_DIR).expect("the next one");
        let crashed = after_power_loss(&crashed);
        crashed.options().restore(BACKUP_DIR, "/next", &[]).expect("restores");
        assert_eq!(
            count_records_in_others(&crashed.options().open("/next").expect("opens")),
            47,
            "moment {crash_point}"
        );
    }
}

#[test]
fn the_first_backup_into_a_folder_can_be_run_again_after_a_crash_at_every_step() {
    let machine = new_machine(7);
    let db = open_filled_db(&machine, 6);
    let snapshots = snapshot_each_disk_op(&machine, || {
        db.backup(BACKUP_DIR).expect("a backup");
    });
    for (crash_point, crashed) in crashed_machines(&machine, snapshots) {
        if let Err(error) = crashed.options().restore(BACKUP_DIR, "/early", &[]) {
            assert_eq!(error.code(), Code::NotFound, "moment {crash_point}: {error}");
        }
        let backed_up = crashed.open().expect("opens").backup(BACKUP_DIR);
        backed_up.unwrap_or_else(|error| panic!("moment {crash_point}: {error}"));
        crashed.options().restore(BACKUP_DIR, RESTORED_DIR, &[]).expect("restores");
        assert_eq!(
            count_records_in_others(&open_and_verify_restored(&crashed)),
            6,
            "moment {crash_point}"
        );
    }
}

#[test]
fn a_crash_at_every_step_of_a_restore_is_run_again_or_finished_by_an_opening() {
    let machine = new_machine(8);
    open_filled_db(&machine, 25).backup(BACKUP_DIR).expect("a backup");
    let restore = |machine: &SimMachine| {
        machine.options().restore(BACKUP_DIR, RESTORED_DIR, &[("things", 2)])
    };
    let snapshots = snapshot_each_disk_op(&machine, || drop(restore(&machine).expect("restores")));
    let mut repeated_count = 0;
    let mut finished_count = 0;
    for (crash_point, crashed) in crashed_machines(&machine, snapshots) {
        match restore(&crashed) {
            Ok(_) => repeated_count += 1,
            // All files were copied, so the next opening completes the restore.
            Err(error) => {
                // A reader gets the same advice, unless the restore had only to close the database.
                match crashed.options().read_only(true).open(Path::new(RESTORED_DIR)) {
                    Ok(_) => {
                        assert!(error.detail().contains("already"), "moment {crash_point}: {error}")
                    }
                    Err(refusal) => {
                        assert_eq!(refusal.detail(), error.detail(), "moment {crash_point}");
                        assert!(error.detail().contains("delete this folder"), "{error}");
                    }
                }
                open_and_verify_restored(&crashed).close().expect("closes");
                finished_count += 1;
            }
        }
        let crashed = after_power_loss(&crashed);
        let restored_db = open_and_verify_restored(&crashed);
        assert_eq!(count_records_in_others(&restored_db), 25, "moment {crash_point}");
        for name in ["things", "others", "_system"] {
            let origin = restored_db.collection(name).origin();
            assert!(
                origin.is_err() || origin.is_ok_and(|it| it.contains('~')),
                "moment {crash_point}"
            );
            let info = restored_db.collection(name).describe().expect("it is there");
            assert!(info.blocks > 0, "moment {crash_point}");
        }
        restored_db.close().expect("closes");
        let reader = crashed.options().read_only(true).open(Path::new(RESTORED_DIR));
        drop(reader.expect("and is a database like any"));
    }
    assert!(
        repeated_count > 0 && finished_count > 0,
        "{repeated_count} run again, {finished_count} finished by an opening"
    );
}

/// Verifies a database. Returns its collections with their status and number of records, without the system collection.
fn verify_and_summarize(db: &Db) -> Vec<(String, String, u64)> {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    let user_collections =
        report.collections.iter().filter(|collection_report| collection_report.name != "_system");
    let found = user_collections.map(|collection_report| {
        let is_live = collection_report.status == "live";
        let count = if is_live {
            db.collection(&collection_report.name).count().expect("counts")
        } else {
            0
        };
        (collection_report.name.clone(), collection_report.status.clone(), count)
    });
    let mut found: Vec<_> = found.collect();
    found.sort();
    found
}

#[test]
fn the_whole_database_is_restored_as_an_earlier_backup_found_it() {
    let machine = new_machine(9);
    let db = open_filled_db(&machine, 30);
    for name in ["purged", "dropped", "both"] {
        let collection = db.create_collection(name, Default::default()).expect("made");
        collection.insert(("k", doc! { "text": name })).expect("new");
    }
    db.drop_collection("both", false).expect("dropped");
    db.backup(BACKUP_DIR).expect("a first backup");
    let things = all_records(&db, "things");

    commit_transactions(&db, 30..50);
    let options = blockdb::EraseOptions { reason: "a request".into(), ..Default::default() };
    db.collection("others").erase(&["k3"], &options).expect("erased");
    db.drop_collection("purged", true).expect("purged");
    db.drop_collection("dropped", false).expect("dropped");
    let recreated = db.create_collection("purged", Default::default()).expect("made");
    recreated.insert(("new", doc! {})).expect("new");
    db.backup(BACKUP_DIR).expect("a second backup");
    let things_at_second_backup = all_records(&db, "things");
    commit_transactions(&db, 50..60);
    db.backup(BACKUP_DIR).expect("a third backup");
    db.close().expect("closes");

    let times = machine.options().backup_times(BACKUP_DIR).expect("times");
    assert!(times.len() == 3 && times.is_sorted(), "{times:?}");
    let restore = |to: &str, time: i64| {
        let time = blockdb::Timestamp::from_micros(time);
        machine.options().restore_at(BACKUP_DIR, to, time)
    };
    let open = |path: &str| machine.options().create(false).open(path).expect("opens");

    let report = restore("/first", times[0].micros()).expect("restores");
    let notes = report.since.join("\n");
    for expected_note in
        ["\"purged\" was purged since", "stay erased: 1\n", "later records of \"things\""]
    {
        assert!(notes.contains(expected_note), "{expected_note}: {notes}");
    }
    let first = open("/first");
    let expected = [
        ("both", "dropped", 0),
        ("dropped", "live", 1),
        ("others", "live", 29),
        ("purged", "purged", 0),
        ("things", "live", 30),
    ];
    let expected = expected.map(|(name, status, count)| (name.into(), status.into(), count));
    assert_eq!(verify_and_summarize(&first), expected);
    assert_eq!(all_records(&first, "things"), things);
    // It is a database like any other.
    let reused_name =
        first.create_collection("purged", Default::default()).expect("the name is free");
    reused_name.insert(("k", doc! {})).expect("new");
    commit_transactions(&first, 100..110);
    first.close().expect("closes");
    verify_and_summarize(&open("/first"));

    restore("/second", times[1].micros()).expect("restores");
    let restored = open("/second");
    assert_eq!(all_records(&restored, "things"), things_at_second_backup);
    assert!(verify_and_summarize(&restored).contains(&("purged".into(), "live".into(), 1)));
    let error = restore("/none", 0).expect_err("too early");
    assert_eq!(error.code(), Code::NotFound, "{error}");
}

#[test]
fn each_moment_within_a_block_is_restored_with_whole_transactions() {
    let machine = new_machine(9);
    let db = open_filled_db(&machine, 0);
    let mut times = Vec::new();
    for number in 0..12 {
        let key = format!("t{number}");
        let commit_result = db.transaction(|txn| {
            txn.collection("things").insert((key.as_str(), doc! { "n": number }))?;
            txn.collection("others").insert((key.as_str(), doc! { "n": number })).map(drop)
        });
        commit_result.expect("commits");
        times.push(db.collection("things").get(&key).expect("reads").expect("exists").timestamp);
        if number % 5 == 4 {
            db.collection("things").seal().expect("seals");
        }
    }
    // This leaf directly follows the last moment.
    let options = blockdb::EraseOptions { reason: "a request".into(), ..Default::default() };
    db.collection("others").erase(&["t0"], &options).expect("erased");
    db.backup(BACKUP_DIR).expect("a backup");

    for (count, time) in (1..).zip(times) {
        let path = format!("/at-{count}");
        let report = machine.options().restore_at(BACKUP_DIR, &path, time).expect("restores");
        let counts: Vec<u64> =
            report.collections.iter().map(|collection_report| collection_report.records).collect();
        assert_eq!(counts, [count - 1, count]);
        let expected = [("others", count - 1), ("things", count)];
        let expected = expected.map(|(name, count)| (name.into(), "live".into(), count));
        assert_eq!(verify_and_summarize(&machine.options().open(&path).expect("opens")), expected);
    }
}

#[test]
fn a_restored_moment_has_the_stricter_of_its_own_and_the_later_retention_rules() {
    let machine = new_machine(9);
    let db = open_filled_db(&machine, 0);
    let expiring = || blockdb::CollectionOptions::new().set("retain_max_days", 10);
    let days = |setting: &str, days: i64| (setting.to_owned(), blockdb::Value::Int(days));
    let extended = db.create_collection("extended", expiring()).expect("made");
    let unlimited = db.create_collection("unlimited", expiring()).expect("made");
    let shortened = db.create_collection("shortened", expiring()).expect("made");
    shortened.hold("released", &[], None).expect("placed");
    let restore_time = extended.insert(("k", doc! {})).expect("new").timestamp;

    extended.hold("later", &["k"], None).expect("placed");
    extended
        .configure(&[days("retain_max_days", 30), days("retain_min_days", 20)])
        .expect("changed");
    unlimited.configure(&[days("retain_max_days", 0)]).expect("changed");
    shortened.configure(&[days("retain_max_days", 5)]).expect("changed");
    shortened.release("released").expect("released");
    db.backup(BACKUP_DIR).expect("a backup");

    let report =
        machine.options().restore_at(BACKUP_DIR, "/moment", restore_time).expect("restores");
    let notes = [
        r#"retain_max_days of "extended" was raised since, and stays 30"#,
        r#"retain_max_days of "unlimited" was removed since, and stays removed"#,
        r#"retain_min_days of "extended" was raised since, and stays 20"#,
        r#"the legal hold "later" on "extended" was placed since, and stays"#,
    ];
    assert_eq!(report.since, notes);
    let restored = machine.options().open("/moment").expect("opens");
    let rules = |name: &str| {
        let collection = restored.collection(name);
        let settings = collection.describe().expect("exists").settings;
        let holds = collection.holds().expect("lists").into_iter().map(|hold| hold.name);
        (settings.retain_min_days, settings.retain_max_days, Vec::from_iter(holds))
    };
    assert_eq!(rules("extended"), (20, 30, vec!["later".to_owned()]));
    assert_eq!(rules("unlimited"), (0, 0, vec![]));
    assert_eq!(rules("shortened"), (0, 10, vec!["released".to_owned()]));
    let verified = restored.verify(&Default::default(), &|_, _| {}).expect("verifies");
    assert!(verified.is_clean(), "{:?}", verified.faults);
}

#[test]
fn earlier_states_are_removed_by_the_rule_and_all_others_can_be_restored() {
    let machine = new_machine(10);
    let db = open_filled_db(&machine, 10);
    let retention = blockdb::BackupRetention { last: 2, daily: 0, weekly: 0, monthly: 0 };
    for round in 1..5 {
        commit_transactions(&db, round * 10..round * 10 + 10);
        db.database()
            .backups()
            .write_backup(Path::new(BACKUP_DIR), &retention, &[])
            .expect("a backup");
    }
    let times = machine.options().backup_times(BACKUP_DIR).expect("times");
    assert_eq!(times.len(), 2);
    for (time, (path, count)) in times.iter().zip([("/a", 40), ("/b", 50)]) {
        machine.options().restore_at(BACKUP_DIR, path, *time).expect("restores");
        assert_eq!(count_records_in_others(&machine.options().open(path).expect("opens")), count);
    }
}
