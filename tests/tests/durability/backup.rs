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
use blockdb::internals::host::supervision::{self, MemoryPermit, Supervisor};
use blockdb::proof::VerifierKeys;
use blockdb::{
    BackupReport, Code, CollectionOptions, Db, Durability, EraseOptions, Error, IndexOptions,
    Options, Record, VerifyOptions, check, doc,
};
use blockdb_test_support::wait;
use blockdb_tests::simulation::{FOLDER, SimMachine, mix_seeds, tiny_tuning};

const BACKUP: &str = "/backup";
const RESTORED: &str = "/restored";
const STATE: &str = "/client/state";

fn machine(seed: u64) -> SimMachine {
    SimMachine::new(tiny_tuning(), Durability::Sync, seed)
}

fn restored(machine: &SimMachine) -> Db {
    let db = machine.options().create(false).open(RESTORED).expect("opens");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    db
}

fn records(db: &Db, name: &str) -> Vec<Record> {
    let changes = db.collection(name).changes(None, None).expect("changes");
    changes.collect::<blockdb::Result<_>>().expect("records")
}

/// Creates a database with `things` (with revisions and an index) and `others`.
fn filled(machine: &SimMachine, count: i64) -> Db {
    let db = machine.open().expect("opens");
    let options = CollectionOptions::new().revisions(true).block_records(5);
    let things = db.create_collection("things", options).expect("made");
    db.create_collection("others", CollectionOptions::new().block_records(7)).expect("made");
    things.create_index("by_n", &["n"], IndexOptions::default()).expect("built");
    add(&db, 0..count);
    db
}

fn add(db: &Db, numbers: std::ops::Range<i64>) {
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
    let [data, backup, again] = ["data", "backup", "again"].map(|name| folder.path().join(name));
    let options = Options::new().tuning(tiny_tuning());
    let db = options.open(&data).expect("opens");
    for name in ["left", "right"] {
        db.create_collection(name, CollectionOptions::new().block_records(16)).expect("made");
    }
    let done = AtomicBool::new(false);
    let written = Mutex::new(0i64);
    let reports: Vec<BackupReport> = std::thread::scope(|scope| {
        for writer in 0..3 {
            let db = &db;
            let done = &done;
            let written = &written;
            scope.spawn(move || {
                for n in 0.. {
                    if done.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("{writer}-{n}");
                    db.transaction(|tx| {
                        tx.collection("left").insert((key.clone(), doc! { "n": n }))?;
                        tx.collection("right").insert((key.clone(), doc! { "n": n }))
                    })
                    .expect("committed");
                    *written.lock().expect("no panic") += 1;
                }
            });
        }
        let reports = (1..=4).map(|round| {
            wait::until("more transactions are committed", || {
                *written.lock().expect("no panic") >= round * 60
            });
            let acknowledged = *written.lock().expect("no panic") as u64;
            let report = db.backup(&backup).expect("a backup in use");
            assert!(report.records >= 2 * acknowledged, "{report:?} of {acknowledged}");
            report
        });
        let reports = reports.collect();
        done.store(true, Ordering::Relaxed);
        reports
    });
    let blocks: u64 = reports.iter().map(|report| report.blocks).sum();
    options.restore(&backup, &again, &[]).expect("restores");
    let copy = options.open(&again).expect("opens");
    let report = copy.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    let own = report.collections.iter().map(|each| each.blocks).sum::<u64>();
    assert!(own >= blocks, "each block was copied once: {blocks}, there are {own}");
    let [left, right] = ["left", "right"].map(|name| records(&copy, name));
    assert_eq!(left.len(), right.len(), "every transaction is there whole or not at all");
    assert_eq!(left.len() as u64 + right.len() as u64 + 1, reports[3].records - 2, "{reports:?}");
    for (name, found) in [("left", left), ("right", right)] {
        let original = records(&db, name);
        assert_eq!(found, original[..found.len()], "the beginning of {name}, record by record");
    }
}

#[test]
fn a_later_backup_copies_only_new_data() {
    let machine = machine(1);
    let db = filled(&machine, 300);
    let first = db.backup(BACKUP).expect("a first backup");
    assert!(first.blocks > 100 && first.bytes > 10_000, "{first:?}");
    let same = db.backup(BACKUP).expect("nothing new");
    assert_eq!((same.blocks, same.bytes, same.records), (0, 0, first.records));
    add(&db, 300..303);
    let next = db.backup(BACKUP).expect("a little more");
    assert_eq!((next.blocks, next.records), (2, first.records + 6));
    assert!(next.bytes < first.bytes / 20, "{next:?} after {first:?}");
    db.close().expect("closes");
    machine.options().restore(BACKUP, RESTORED, &[]).expect("restores");
    let copy = restored(&machine);
    let things = copy.collection("things");
    assert_eq!(things.indexes().expect("indexes")[0].state, "ready");
    assert_eq!(things.find(doc! { "n": 302 }).expect("a query").count().expect("counts"), 1);
}

#[test]
fn one_collection_is_restored_to_an_earlier_block() {
    let machine = machine(2);
    let db = filled(&machine, 60);
    db.collection("things").create_index("late", &["-n"], IndexOptions::default()).expect("built");
    add(&db, 60..100);
    db.backup(BACKUP).expect("a backup");
    let block = db.collection("things").block(4).expect("it is there");
    let refused = |blocks: &[(&str, u64)]| {
        let error = machine.options().restore(BACKUP, RESTORED, blocks).expect_err("refused");
        (error.code(), error.detail().to_owned())
    };
    assert_eq!(refused(&[("nothing", 1)]).0, Code::CollectionNotFound);
    assert_eq!(refused(&[("_system", 1)]).0, Code::InvalidArgument);
    let (code, detail) = refused(&[("things", 10_000)]);
    assert!(code == Code::InvalidArgument && detail.contains("blocks of it"), "{detail}");
    let done = machine.options().restore(BACKUP, RESTORED, &[("things", 4)]).expect("restores");
    let things = done.collections.iter().find(|each| each.name == "things").expect("told");
    assert_eq!((things.blocks, things.leaves), (5, block.first_seq + block.count + 1));

    let copy = restored(&machine);
    let found = records(&copy, "things");
    assert!(found.last().expect("some").seq < things.leaves);
    assert_eq!(found, records(&db, "things")[..found.len()]);
    assert_eq!(records(&copy, "others"), records(&db, "others"), "the others are whole");
    // New records appear in all indexes, including `late`, which was created after the restored block.
    add(&copy, 100..130);
    for name in ["late", "by_n"] {
        let found = copy.collection("things").find(doc! { "n": { "$gte": 100 } }).expect("a query");
        assert_eq!(found.count().expect("counts"), 30, "{name}");
    }
    // The restored database can itself be backed up and restored.
    let origin = copy.collection("things").origin().expect("an origin");
    copy.backup("/second").expect("a backup");
    copy.close().expect("closes");
    let done = machine.options().restore("/second", "/third", &[]).expect("restores");
    assert_eq!(done.collections.len(), 2, "{done:?}");
    let third = machine.options().open("/third").expect("opens");
    assert_eq!(records(&third, "things"), records(&restored(&machine), "things"));
    assert_ne!(third.collection("things").origin().expect("an origin"), origin);
    let report = third.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn a_flipped_byte_in_the_backup_is_named_and_the_rest_is_restored() {
    let machine = machine(3);
    filled(&machine, 40).backup(BACKUP).expect("a backup");
    let ledgers = Path::new(BACKUP).join("collections");
    let mut named = 0;
    let mut salvaged = 0;
    let mut made_anew = 0;
    for path in machine.disk.files().into_iter().filter(|path| path.starts_with(&ledgers)) {
        for place in 1..6 {
            let image = machine.disk.process_crash_image();
            let length = image.read_file(&path).len() as u64;
            image.flip_bits(&path, length * place / 6, 0x10);
            let other = machine.with_disk(image, place);
            match other.options().restore(BACKUP, RESTORED, &[]) {
                Err(error) => {
                    assert_eq!(error.code(), Code::Corrupt, "{error}");
                    assert_eq!(error.place().map(|(path, _)| path), Some(&*path), "{error}");
                    match other.options().create(false).open(RESTORED) {
                        Ok(db) => {
                            assert!(error.detail().contains("was restored"), "{error}");
                            let is_whole = error.detail().contains("all its records could be read");
                            assert!(!is_whole || records(&db, "things").len() >= 40, "{error}");
                            salvaged += 1;
                        }
                        Err(refused) => {
                            let begun = refused.detail().contains("repeat the restore");
                            assert!(
                                begun || refused.code() == Code::NotFound,
                                "{refused}\n{error}"
                            );
                        }
                    }
                    named += 1;
                }
                // Tiles and the index at the end of a segment are rebuilt.
                Ok(_) => {
                    restored(&other);
                    made_anew += 1;
                }
            }
        }
    }
    assert!(salvaged > 0);
    assert!(named > 20 && made_anew >= 10, "{named} named, {made_anew} made again");
}

#[test]
fn a_backup_keeps_to_its_database_and_its_folder() {
    let machine = machine(4);
    let db = filled(&machine, 10);
    let older = machine.with_disk(machine.disk.process_crash_image(), 0);
    add(&db, 10..20);
    db.backup(BACKUP).expect("a backup");
    let refused = |done: Result<BackupReport, Error>, code: Code, what: &str| {
        let error = done.expect_err("refused");
        assert!(error.code() == code && error.detail().contains(what), "{error}");
    };
    refused(db.backup(FOLDER), Code::InvalidArgument, "within the folder of the database");
    machine.disk.write_file("/home/letter", "dear");
    refused(db.backup("/home"), Code::InvalidArgument, "letter");
    let other = machine.with_disk(machine.disk.clone(), 1).options();
    let other = other.open("/other").expect("another database");
    refused(other.backup(BACKUP), Code::InvalidArgument, "another database");
    refused(db.backup("/other"), Code::InvalidArgument, "holds a database");
    let reader = machine.open_read_only().expect("opens");
    refused(reader.backup(BACKUP), Code::ReadOnly, "read-only");
    for path in machine.disk.files().iter().filter(|path| path.starts_with(BACKUP)) {
        older.disk.write_file(path, machine.disk.read_file(path));
    }
    let rolled_back = older.open().expect("an older copy opens");
    refused(rolled_back.backup(BACKUP), Code::IntegrityViolation, "rolled back");
    add(&rolled_back, 50..80);
    refused(rolled_back.backup(BACKUP), Code::IntegrityViolation, "rewritten");

    let error = machine.options().open(BACKUP).expect_err("no database");
    assert!(error.detail().contains("is a backup"), "{error}");
    let restore = |from: &str, to: &str| machine.options().restore(from, to, &[]);
    assert_eq!(restore("/nowhere", RESTORED).expect_err("nothing").code(), Code::NotFound);
    assert_eq!(restore(FOLDER, RESTORED).expect_err("refused").code(), Code::InvalidArgument);
    assert_eq!(restore(BACKUP, FOLDER).expect_err("refused").code(), Code::InvalidArgument);
    assert_eq!(restore(BACKUP, "/home").expect_err("refused").code(), Code::InvalidArgument);
}

#[test]
fn dropped_and_purged_collections_keep_their_state() {
    let machine = machine(5);
    let db = filled(&machine, 30);
    db.backup(BACKUP).expect("a backup with all records");
    let held = |what: &[u8]| {
        let in_backup = |path: &&PathBuf| path.starts_with(BACKUP);
        let files = machine.disk.files();
        let mut bytes = files.iter().filter(in_backup).map(|path| machine.disk.read_file(path));
        bytes.any(|bytes| bytes.windows(what.len()).any(|window| window == what))
    };
    let secret = db.create_collection("secret", Default::default()).expect("made");
    secret.insert(("k", doc! { "text": "xyzzy-plugh" })).expect("new");
    db.backup(BACKUP).expect("a backup with the secret");
    assert!(held(b"xyzzy-plugh"));
    secret.insert(("l", doc! {})).expect("new");
    db.drop_collection("secret", true).expect("purged");
    db.drop_collection("others", false).expect("dropped");
    db.backup(BACKUP).expect("a backup without");
    assert!(!held(b"xyzzy-plugh"), "what was purged is purged in the backup");
    db.backup(BACKUP).expect("again");
    db.close().expect("closes");
    machine.options().restore(BACKUP, RESTORED, &[]).expect("restores");
    let copy = restored(&machine);
    let report = copy.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    let mut status = BTreeMap::new();
    for each in &report.collections {
        status.insert(&*each.name, (&*each.status, each.signed_size));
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
        let going = db.create_collection("going", CollectionOptions::new().block_records(4));
        let items = (0..400i64).map(|n| (format!("k{n}"), doc! { "n": n, "round": round }));
        going.expect("made").insert_many(items).expect("inserted");
        std::thread::scope(|scope| {
            let copying = scope.spawn(|| db.backup(&backup));
            // Each round purges at another moment of the backup.
            wait::let_time_pass(std::time::Duration::from_millis(round as u64));
            db.drop_collection("going", true).expect("purged");
            copying.join().expect("no panic").expect("a backup");
        });
    }
    let again = folder.path().join("again");
    options.restore(&backup, &again, &[]).expect("restores");
    for path in [data, again] {
        db.close().expect("closes");
        let report = options.open(path).expect("opens").verify(&Default::default(), &|_, _| {});
        let report = report.expect("verify runs");
        assert!(report.is_clean(), "{:?}", report.faults);
    }
}

/// Runs an action before the first block is copied.
struct Interrupting(Cell<Option<Box<dyn FnOnce()>>>);

impl Supervisor for Interrupting {
    fn check_rights(&self) -> blockdb::Result<()> {
        self.0.take().into_iter().for_each(|act| act());
        Ok(())
    }

    fn check(&self) -> blockdb::Result<()> {
        Ok(())
    }

    fn begin_long_work(&self) -> blockdb::Result<()> {
        Ok(())
    }

    fn release_cpu(&self) {}

    fn acquire_memory(&self) -> blockdb::Result<MemoryPermit> {
        Ok(Arc::new(()))
    }
}

/// Backs up a database in which `act` runs after the blocks were ended, and returns the restored copy.
fn restored_after_interruption(act: fn(&Db)) -> Db {
    let machine = machine(6);
    let db = filled(&machine, 30);
    let same = db.clone();
    let supervisor = Interrupting(Cell::new(Some(Box::new(move || act(&same)))));
    supervision::with_supervisor(Rc::new(supervisor), || db.backup(BACKUP)).expect("a backup");
    db.close().expect("closes");
    machine.options().restore(BACKUP, RESTORED, &[]).expect("restores");
    restored(&machine)
}

#[test]
fn a_backup_has_the_erasure_of_a_record_that_is_erased_while_it_is_copied() {
    let copy = restored_after_interruption(|db| {
        let options = EraseOptions { reason: "request 1".to_owned(), ..EraseOptions::default() };
        db.collection("others").erase(&["k3"], &options).expect("erased");
    });
    assert_eq!(copy.collection("others").get("k3").expect_err("erased").code(), Code::Erased);
    assert_eq!(copy.collection("others").count().expect("counts"), 29);
}

#[test]
fn a_backup_has_the_purge_of_a_collection_that_is_purged_while_it_is_copied() {
    let copy = restored_after_interruption(|db| {
        db.drop_collection("others", true).expect("purged");
    });
    let code = copy.collection("others").count().expect_err("dropped").code();
    assert_eq!(code, Code::CollectionNotFound);
    assert_eq!(copy.collection("things").count().expect("counts"), 30);
}

#[test]
fn proofs_made_before_hold_and_a_client_that_has_seen_lost_records_must_accept_the_new_origin() {
    let machine = machine(6);
    let db = filled(&machine, 20);
    let key = db.verifier_key().expect("a key");
    let keys = VerifierKeys::parse(&key).expect("keys");
    let receipt = db.collection("things").prove("k3").expect("a receipt");
    let old_origin = db.collection("things").origin().expect("an origin");
    let signed = db.collection("things").checkpoint().expect("signed");
    db.backup(BACKUP).expect("a backup");
    db.close().expect("closes");
    let client = |folder: &str| {
        let options = machine.options().verifier_key(&key).state(STATE);
        options.open(folder).expect("opens")
    };
    // After the backup the old database signs further checkpoints, and a client remembers them.
    machine.disk.write_file("/client/.keep", "");
    let db = client(FOLDER);
    add(&db, 20..30);
    db.collection("things").get_verified("k25").expect("proven");
    let later = db.create_collection("later", Default::default()).expect("made");
    later.insert(("k", doc! { "of": "the old one" })).expect("new");
    later.get_verified("k").expect("proven");
    let signed_later = db.collection("things").checkpoint().expect("signed");
    db.close().expect("closes");

    machine.options().restore(BACKUP, RESTORED, &[]).expect("restores");
    for name in ["log-1.key", "cose-1.key"] {
        let file = |folder: &str| format!("{folder}/global_metadata/keys/{name}");
        assert!(!machine.disk.files().contains(&PathBuf::from(file(RESTORED))), "secrets");
        assert!(!machine.disk.files().contains(&PathBuf::from(file(BACKUP))), "secrets");
        machine.disk.write_file(file(RESTORED), machine.disk.read_file(file(FOLDER)));
    }
    let copy = client(RESTORED);
    assert!(copy.can_sign());
    let origin = copy.collection("things").origin().expect("an origin");
    assert!(origin.starts_with(&format!("{old_origin}~")), "{origin}");
    check(&receipt, &keys).expect("a receipt made before is as good as ever");
    for (against, is_here) in [(&signed, true), (&signed_later, false)] {
        let options = VerifyOptions { against: Some(against.clone()), ..VerifyOptions::default() };
        let report = copy.verify(&options, &|_, _| {}).expect("verify runs");
        assert_eq!(report.is_clean(), is_here, "{:?}", report.faults);
    }
    let refused = copy.collection("things").get_verified("k3").expect_err("records were lost");
    assert!(refused.detail().contains(&format!("`accept {origin}`")), "{refused}");
    copy.close().expect("closes");
    let accepted = format!("{key}\naccept {}", later_origin(&origin, "*"));
    let copy =
        machine.options().verifier_key(&accepted).state(STATE).open(RESTORED).expect("opens");
    let record = copy.collection("things").get_verified("k3").expect("the new origin is accepted");
    assert_eq!(record.revision, 1);
    // The old database used this name after the backup. Here it must name a different log.
    let later = copy.create_collection("later", Default::default()).expect("made");
    later.insert(("k", doc! { "of": "the new one" })).expect("new");
    later.get_verified("k").expect("contradicts nothing");
    copy.drop_collection("later", false).expect("dropped");
    let again = copy.create_collection("later", Default::default()).expect("made");
    assert_ne!(again.origin().expect("an origin"), later_origin(&origin, "later"));
    copy.close().expect("closes");

    let refused = client(FOLDER).collection("things").get_verified("k3").expect_err("it is over");
    assert!(refused.code() == Code::IntegrityViolation, "{refused}");
    assert!(refused.detail().contains("has been replaced by"), "{refused}");
}

/// Returns the origin of the first collection `name` in the same incarnation as `origin`.
fn later_origin(origin: &str, name: &str) -> String {
    let (database, log) = origin.rsplit_once('/').expect("an origin has parts");
    let (_, number) = log.split_once('~').expect("of a restored database");
    format!("{database}/{name}~{number}")
}

/// Returns the disk as it was before each operation of `act`.
pub fn moments(machine: &SimMachine, act: impl FnOnce()) -> Vec<SimDisk> {
    let gathered: Arc<Mutex<Vec<SimDisk>>> = Arc::default();
    let into = gathered.clone();
    machine.disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _| {
        into.lock().expect("no panic").push(disk.process_crash_image());
    })));
    act();
    machine.disk.set_observer(None);
    std::mem::take(&mut gathered.lock().expect("no panic"))
}

/// Returns the disk images after each moment: two kinds of power loss and a killed process. Debug builds use the first
/// and the last moment, and one in 17 of the others, selected by the seed.
pub fn images(
    machine: &SimMachine,
    moments: Vec<SimDisk>,
) -> impl Iterator<Item = (usize, SimMachine)> {
    let stride = if blockdb_tests::is_debug_build() { 17 } else { 1 };
    assert!(moments.len() > 2 * stride, "{} moments", moments.len());
    println!("{} moments", moments.len());
    let machine = machine.clone();
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<usize>().ok());
    let sampled = seed.unwrap_or(0) % stride;
    let last = moments.len() - 1;
    let chosen = move |at: usize| at % stride == sampled || at == 0 || at == last;
    let moments = moments.into_iter().enumerate().filter(move |(at, _)| chosen(*at));
    moments.flat_map(move |(at, disk)| {
        let seed = |mode| mix_seeds(at as u64, mode);
        let lost = [CrashMode::M0, CrashMode::M3].map(|mode| disk.crash_image(mode, seed(1)));
        let killed = disk.process_crash_image();
        let left = lost.into_iter().chain([killed]).enumerate();
        let left = left.map(|(mode, disk)| (at, machine.with_disk(disk, seed(mode as u64))));
        left.collect::<Vec<_>>()
    })
}

/// Returns the machine after a power loss. Completed operations must survive it.
fn without_power(machine: &SimMachine) -> SimMachine {
    machine.with_disk(machine.disk.crash_image(CrashMode::M3, 1), 1)
}

fn keys_of(db: &Db) -> usize {
    db.collection("others").count().expect("counts") as usize
}

#[test]
fn a_crash_at_every_step_of_a_backup_leaves_the_one_before_or_the_new_one() {
    let machine = machine(7);
    let db = filled(&machine, 20);
    db.backup(BACKUP).expect("a backup");
    add(&db, 20..45);
    let moments = moments(&machine, || {
        db.backup(BACKUP).expect("another");
    });
    for (at, left) in images(&machine, moments) {
        left.options().restore(BACKUP, RESTORED, &[]).expect("a whole backup");
        let count = keys_of(&restored(&left));
        assert!(count == 20 || count == 45, "moment {at}: {count} records");
        // The next backup continues from this state.
        let db = left.open().expect("opens");
        add(&db, 45..47);
        db.backup(BACKUP).expect("the next one");
        let left = without_power(&left);
        left.options().restore(BACKUP, "/next", &[]).expect("restores");
        assert_eq!(keys_of(&left.options().open("/next").expect("opens")), 47, "moment {at}");
    }
}

#[test]
fn the_first_backup_into_a_folder_can_be_run_again_after_a_crash_at_every_step() {
    let machine = machine(7);
    let db = filled(&machine, 6);
    let moments = moments(&machine, || {
        db.backup(BACKUP).expect("a backup");
    });
    for (at, left) in images(&machine, moments) {
        if let Err(error) = left.options().restore(BACKUP, "/early", &[]) {
            assert_eq!(error.code(), Code::NotFound, "moment {at}: {error}");
        }
        let backed_up = left.open().expect("opens").backup(BACKUP);
        backed_up.unwrap_or_else(|error| panic!("moment {at}: {error}"));
        left.options().restore(BACKUP, RESTORED, &[]).expect("restores");
        assert_eq!(keys_of(&restored(&left)), 6, "moment {at}");
    }
}

#[test]
fn a_crash_at_every_step_of_a_restore_is_run_again_or_finished_by_an_opening() {
    let machine = machine(8);
    filled(&machine, 25).backup(BACKUP).expect("a backup");
    let restore =
        |machine: &SimMachine| machine.options().restore(BACKUP, RESTORED, &[("things", 2)]);
    let moments = moments(&machine, || drop(restore(&machine).expect("restores")));
    let mut again = 0;
    let mut finished = 0;
    for (at, left) in images(&machine, moments) {
        match restore(&left) {
            Ok(_) => again += 1,
            // All files were copied, so the next opening completes the restore.
            Err(error) => {
                // A reader gets the same advice, unless the restore had only to close the database.
                match left.options().read_only(true).open(Path::new(RESTORED)) {
                    Ok(_) => assert!(error.detail().contains("already"), "moment {at}: {error}"),
                    Err(refusal) => {
                        assert_eq!(refusal.detail(), error.detail(), "moment {at}");
                        assert!(error.detail().contains("delete this folder"), "{error}");
                    }
                }
                restored(&left).close().expect("closes");
                finished += 1;
            }
        }
        let left = without_power(&left);
        let copy = restored(&left);
        assert_eq!(keys_of(&copy), 25, "moment {at}");
        for name in ["things", "others", "_system"] {
            let origin = copy.collection(name).origin();
            assert!(origin.is_err() || origin.is_ok_and(|it| it.contains('~')), "moment {at}");
            let info = copy.collection(name).describe().expect("it is there");
            assert!(info.blocks > 0, "moment {at}");
        }
        copy.close().expect("closes");
        let reader = left.options().read_only(true).open(Path::new(RESTORED));
        drop(reader.expect("and is a database like any"));
    }
    assert!(again > 0 && finished > 0, "{again} run again, {finished} finished by an opening");
}

/// Verifies a database. Returns its collections with their status and number of records, without the system collection.
fn summary(db: &Db) -> Vec<(String, String, u64)> {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    let all = report.collections.iter().filter(|each| each.name != "_system");
    let found = all.map(|each| {
        let is_live = each.status == "live";
        let count = if is_live { db.collection(&each.name).count().expect("counts") } else { 0 };
        (each.name.clone(), each.status.clone(), count)
    });
    let mut found: Vec<_> = found.collect();
    found.sort();
    found
}

#[test]
fn the_whole_database_is_restored_as_an_earlier_backup_found_it() {
    let machine = machine(9);
    let db = filled(&machine, 30);
    for name in ["purged", "dropped", "both"] {
        let collection = db.create_collection(name, Default::default()).expect("made");
        collection.insert(("k", doc! { "text": name })).expect("new");
    }
    db.drop_collection("both", false).expect("dropped");
    db.backup(BACKUP).expect("a first backup");
    let things = records(&db, "things");

    add(&db, 30..50);
    let options = blockdb::EraseOptions { reason: "a request".into(), ..Default::default() };
    db.collection("others").erase(&["k3"], &options).expect("erased");
    db.drop_collection("purged", true).expect("purged");
    db.drop_collection("dropped", false).expect("dropped");
    let again = db.create_collection("purged", Default::default()).expect("made");
    again.insert(("new", doc! {})).expect("new");
    db.backup(BACKUP).expect("a second backup");
    let second = records(&db, "things");
    add(&db, 50..60);
    db.backup(BACKUP).expect("a third backup");
    db.close().expect("closes");

    let times = machine.options().backup_times(BACKUP).expect("times");
    assert!(times.len() == 3 && times.is_sorted(), "{times:?}");
    let restore = |to: &str, time: i64| {
        let time = blockdb::Timestamp::from_micros(time);
        machine.options().restore_at(BACKUP, to, time)
    };
    let open = |path: &str| machine.options().create(false).open(path).expect("opens");

    let report = restore("/first", times[0].micros()).expect("restores");
    let since = report.since.join("\n");
    for fact in ["\"purged\" was purged since", "stay erased: 1\n", "later records of \"things\""] {
        assert!(since.contains(fact), "{fact}: {since}");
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
    assert_eq!(summary(&first), expected);
    assert_eq!(records(&first, "things"), things);
    // It is a database like any other.
    let anew = first.create_collection("purged", Default::default()).expect("the name is free");
    anew.insert(("k", doc! {})).expect("new");
    add(&first, 100..110);
    first.close().expect("closes");
    summary(&open("/first"));

    restore("/second", times[1].micros()).expect("restores");
    let restored = open("/second");
    assert_eq!(records(&restored, "things"), second);
    assert!(summary(&restored).contains(&("purged".into(), "live".into(), 1)));
    let error = restore("/none", 0).expect_err("too early");
    assert_eq!(error.code(), Code::NotFound, "{error}");
}

#[test]
fn each_moment_within_a_block_is_restored_with_whole_transactions() {
    let machine = machine(9);
    let db = filled(&machine, 0);
    let mut times = Vec::new();
    for number in 0..12 {
        let key = format!("t{number}");
        let written = db.transaction(|txn| {
            txn.collection("things").insert((key.as_str(), doc! { "n": number }))?;
            txn.collection("others").insert((key.as_str(), doc! { "n": number })).map(drop)
        });
        written.expect("commits");
        times.push(db.collection("things").get(&key).expect("reads").expect("exists").timestamp);
        if number % 5 == 4 {
            db.collection("things").seal().expect("seals");
        }
    }
    // This leaf directly follows the last moment.
    let options = blockdb::EraseOptions { reason: "a request".into(), ..Default::default() };
    db.collection("others").erase(&["t0"], &options).expect("erased");
    db.backup(BACKUP).expect("a backup");

    for (count, time) in (1..).zip(times) {
        let path = format!("/at-{count}");
        let report = machine.options().restore_at(BACKUP, &path, time).expect("restores");
        let counts: Vec<u64> = report.collections.iter().map(|each| each.records).collect();
        assert_eq!(counts, [count - 1, count]);
        let expected = [("others", count - 1), ("things", count)];
        let expected = expected.map(|(name, count)| (name.into(), "live".into(), count));
        assert_eq!(summary(&machine.options().open(&path).expect("opens")), expected);
    }
}

#[test]
fn a_restored_moment_has_the_stricter_of_its_own_and_the_later_retention_rules() {
    let machine = machine(9);
    let db = filled(&machine, 0);
    let expiring = || blockdb::CollectionOptions::new().set("retain_max_days", 10);
    let days = |setting: &str, days: i64| (setting.to_owned(), blockdb::Value::Int(days));
    let extended = db.create_collection("extended", expiring()).expect("made");
    let unlimited = db.create_collection("unlimited", expiring()).expect("made");
    let shortened = db.create_collection("shortened", expiring()).expect("made");
    shortened.hold("released", &[], None).expect("placed");
    let moment = extended.insert(("k", doc! {})).expect("new").timestamp;

    extended.hold("later", &["k"], None).expect("placed");
    extended
        .configure(&[days("retain_max_days", 30), days("retain_min_days", 20)])
        .expect("changed");
    unlimited.configure(&[days("retain_max_days", 0)]).expect("changed");
    shortened.configure(&[days("retain_max_days", 5)]).expect("changed");
    shortened.release("released").expect("released");
    db.backup(BACKUP).expect("a backup");

    let report = machine.options().restore_at(BACKUP, "/moment", moment).expect("restores");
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
    let machine = machine(10);
    let db = filled(&machine, 10);
    let keep = blockdb::BackupRetention { last: 2, daily: 0, weekly: 0, monthly: 0 };
    for round in 1..5 {
        add(&db, round * 10..round * 10 + 10);
        db.database().backups().write(Path::new(BACKUP), &keep, &[]).expect("a backup");
    }
    let times = machine.options().backup_times(BACKUP).expect("times");
    assert_eq!(times.len(), 2);
    for (time, (path, count)) in times.iter().zip([("/a", 40), ("/b", 50)]) {
        machine.options().restore_at(BACKUP, path, *time).expect("restores");
        assert_eq!(keys_of(&machine.options().open(path).expect("opens")), count);
    }
}
