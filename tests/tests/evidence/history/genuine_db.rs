//! A closed database before an attack, and the evidence that others hold: the operator's keys, a checkpoint, receipts
//! and a client's state file. The tests use this evidence to check the forged database.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use blockdb::internals::collection::CollectionId;
use blockdb::internals::disk::Vfs;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{
    CollectionOptions, Db, IndexOptions, KeySource, Options, ProveOptions, VerifyOptions,
    VerifyReport, check_with, doc,
};
use blockdb_tests::forger::{EditableBlock, Forger};

pub const DB_DIR: &str = "/db";
/// The state file of a client, outside the database folder.
pub const CLIENT_STATE_PATH: &str = "/client/state";
/// The record that the attacker changes. There are records before and after it.
pub const TARGET_KEY: &str = "k13";

/// The checks that may accept a forged database.
pub const CHECK_VERIFY: &str = "verify with the keys that the database names";
pub const CHECK_VERIFY_PINNED: &str = "verify with pinned keys";
pub const CHECK_AGAINST_CHECKPOINT: &str = "verify --against a checkpoint";
pub const CHECK_EXPECT_RECEIPT: &str = "verify --expect a receipt";
pub const CHECK_SINCE_CHECKPOINT: &str = "check --since a checkpoint";
pub const CHECK_STATELESS_CLIENT: &str = "a client that has a key and remembers nothing";
pub const CHECK_STATEFUL_CLIENT: &str = "a client that remembers a checkpoint";

pub struct GenuineDb {
    pub disk: Arc<SimDisk>,
    pub clock: SimClock,
    pub collection: CollectionId,
    /// The verifier keys that the operator published.
    pub verifier_keys: String,
    /// The last checkpoint before the record, and the newest one.
    pub early_checkpoint: String,
    pub latest_checkpoint: String,
    /// Receipts of the record and of a later one.
    receipts: [Vec<u8>; 2],
    /// The disk when little more than half of the records were written.
    pub older_disk: SimDisk,
}

pub fn options(disk: &Arc<SimDisk>, clock: &SimClock) -> Options {
    Options::new().host(Host::simulated(disk.clone(), clock.clone(), 7))
}

/// The operator's options. The attacker has no access to the keys.
pub fn operator_options(disk: &Arc<SimDisk>, clock: &SimClock) -> Options {
    let log = "/elsewhere/log.key".into();
    let cose = Some("/elsewhere/cose.key".into());
    options(disk, clock).keys(KeySource::Files { log, cose })
}

pub fn run_verify(db: &Db, options: &VerifyOptions) -> VerifyReport {
    db.verify(options, &|_, _| {}).expect("verify runs")
}

impl GenuineDb {
    pub fn new() -> GenuineDb {
        let disk = Arc::new(SimDisk::new());
        let clock = SimClock::new(1_767_225_600_000_000);
        for folder in ["/elsewhere", "/client"] {
            disk.create_dir(Path::new(folder)).expect("made");
        }
        let operator_db_options = operator_options(&disk, &clock).log_name("audit.example");
        let db = operator_db_options.open(DB_DIR).expect("made");
        let settings = CollectionOptions::new().revisions(true);
        let records = db.create_collection("c", settings).expect("new");
        records.create_index("by_n", &["n"], IndexOptions::default()).expect("new");
        // One record and one block every 20 seconds give a checkpoint each minute.
        let write = |db: &Db, numbers: Range<i64>| {
            for number in numbers {
                let record = (format!("k{number}"), doc! { "n": number });
                db.collection("c").insert(record).expect("new");
                clock.advance_us(20_000_000);
                db.run_background().expect("works");
            }
        };
        write(&db, 0..10);
        let early_checkpoint = records.checkpoint().expect("signed");
        write(&db, 10..18);
        let verifier_keys = db.verifier_key().expect("it has keys");
        db.close().expect("closes");
        let older_disk = disk.process_crash_image();

        let db = operator_db_options
            .verifier_key(&verifier_keys)
            .state(CLIENT_STATE_PATH)
            .open(DB_DIR)
            .expect("opens");
        write(&db, 18..30);
        let records = db.collection("c");
        records.put(TARGET_KEY, doc! { "n": 130 }, Some(1)).expect("revisions are on");
        // Switches to a new memtable, so that the old one is flushed to a table.
        db.rotate_memtable("c").expect("rotates");
        db.run_background().expect("works");
        let receipts = [TARGET_KEY, "k29"].map(|key| records.prove(key).expect("proven"));
        let latest_checkpoint = records.checkpoint().expect("signed");
        records.get_verified("k0").expect("proven, and the checkpoint remembered");
        let collection = db.database().shard.snapshot().by_name("c").expect("there").collection.id;
        db.close().expect("closes");
        GenuineDb {
            disk,
            clock,
            collection,
            verifier_keys,
            early_checkpoint,
            latest_checkpoint,
            receipts,
            older_disk,
        }
    }

    /// Returns the consistent folder after an edit. The traces of signing are unchanged.
    pub fn forge_history(&self, edit: impl FnOnce(&mut [EditableBlock])) -> Forger {
        let disk = Arc::new(self.disk.process_crash_image());
        let mut forger = Forger::new(disk.clone(), DB_DIR).expect("it can be read");
        forger.rewrite(self.collection, edit).expect("it can be written");
        forger.rebuild_derived_files(&options(&disk, &self.clock)).expect("that takes no key");
        forger
    }

    /// Returns the checks that find no fault in the database on the disk.
    pub fn passing_checks(&self, disk: &Arc<SimDisk>) -> Vec<&'static str> {
        let reader_options =
            options(disk, &self.clock).read_only(true).verifier_key(&self.verifier_keys);
        let db = reader_options.open(DB_DIR).expect("it opens as if nothing had happened");
        let mut passed = self.passing_verify_checks(&db);
        passed.extend(self.passes_since_check(&db).then_some(CHECK_SINCE_CHECKPOINT));
        passed.extend(
            passes_verified_read(&db, &[TARGET_KEY, "k29"]).then_some(CHECK_STATELESS_CLIENT),
        );
        let db = reader_options.state(CLIENT_STATE_PATH).open(DB_DIR).expect("it opens");
        passed.extend(
            passes_verified_read(&db, &["k0", TARGET_KEY, "k29"]).then_some(CHECK_STATEFUL_CLIENT),
        );
        passed
    }

    fn passing_verify_checks(&self, db: &Db) -> Vec<&'static str> {
        let keys = VerifierKeys::parse(&self.verifier_keys).expect("lines of keys");
        let against =
            VerifyOptions { against: Some(self.latest_checkpoint.clone()), ..Default::default() };
        let expect = |receipt: &Vec<u8>| VerifyOptions {
            expect: Some(receipt.clone()),
            ..Default::default()
        };
        let [target_receipt, later_receipt] = &self.receipts;
        let runs = [
            (CHECK_VERIFY, CHECK_VERIFY_PINNED, VerifyOptions::default()),
            (CHECK_AGAINST_CHECKPOINT, CHECK_AGAINST_CHECKPOINT, against),
            (CHECK_EXPECT_RECEIPT, CHECK_EXPECT_RECEIPT, expect(target_receipt)),
            (CHECK_EXPECT_RECEIPT, CHECK_EXPECT_RECEIPT, expect(later_receipt)),
        ];
        let mut passed = Vec::new();
        for (name, pinned_name, unpinned) in runs {
            let pinned = VerifyOptions { verifier_keys: Some(keys.clone()), ..unpinned.clone() };
            for (name, options) in [(name, unpinned), (pinned_name, pinned)] {
                // The handle has keys, which the plain run must not use.
                let run = if name == CHECK_VERIFY { Db::verify_as_given } else { Db::verify };
                let report = run(db, &options, &|_, _| {}).expect("verify runs");
                passed.extend(report.is_clean().then_some(name));
            }
        }
        passed.dedup();
        passed
    }

    /// Returns true if a receipt from this database passes a check against the last genuine checkpoint.
    fn passes_since_check(&self, db: &Db) -> bool {
        let keys = VerifierKeys::parse(&self.verifier_keys).expect("lines of keys");
        let check_options =
            CheckOptions { since: Some(&self.latest_checkpoint), ..CheckOptions::default() };
        let is_receipt_valid = |key: &str, since: Option<&String>| {
            let options = ProveOptions { since: since.cloned(), ..ProveOptions::default() };
            let receipt = db.collection("c").prove_with(key, &options);
            receipt.is_ok_and(|receipt| check_with(&receipt, &keys, check_options).is_ok())
        };
        ["k0", TARGET_KEY].iter().any(|key| {
            is_receipt_valid(key, None) || is_receipt_valid(key, Some(&self.latest_checkpoint))
        })
    }
}

/// Returns true if a verified read returns one of these records, or if a verified scan succeeds.
fn passes_verified_read(db: &Db, keys: &[&str]) -> bool {
    let records = db.collection("c");
    let scan = records.scan_verified(None, None);
    keys.iter().any(|key| records.get_verified(key).is_ok())
        || scan.is_ok_and(|mut records| records.all(|record| record.is_ok()))
}
