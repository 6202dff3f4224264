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
use blockdb_tests::forger::{Block, Forger};

pub const DIR: &str = "/db";
/// The state file of a client, outside the database folder.
pub const STATE: &str = "/client/state";
/// The record that the attacker changes. There are records before and after it.
pub const KEY: &str = "k13";

/// The checks that may accept a forged database.
pub const VERIFY: &str = "verify with the keys that the database names";
pub const VERIFY_PINNED: &str = "verify with pinned keys";
pub const AGAINST: &str = "verify --against a checkpoint";
pub const EXPECT: &str = "verify --expect a receipt";
pub const SINCE: &str = "check --since a checkpoint";
pub const KEY_ALONE: &str = "a client that has a key and remembers nothing";
pub const STATE_FILE: &str = "a client that remembers a checkpoint";

pub struct Before {
    pub disk: Arc<SimDisk>,
    pub clock: SimClock,
    pub collection: CollectionId,
    /// The verifier keys that the operator published.
    pub keys: String,
    /// The last checkpoint before the record, and the newest one.
    pub early: String,
    pub late: String,
    /// Receipts of the record and of a later one.
    receipts: [Vec<u8>; 2],
    /// The disk when little more than half of the records were written.
    pub older: SimDisk,
}

pub fn options(disk: &Arc<SimDisk>, clock: &SimClock) -> Options {
    Options::new().host(Host::simulated(disk.clone(), clock.clone(), 7))
}

/// The operator's options. The attacker has no access to the keys.
pub fn with_keys(disk: &Arc<SimDisk>, clock: &SimClock) -> Options {
    let log = "/elsewhere/log.key".into();
    let cose = Some("/elsewhere/cose.key".into());
    options(disk, clock).keys(KeySource::Files { log, cose })
}

pub fn verified(db: &Db, options: &VerifyOptions) -> VerifyReport {
    db.verify(options, &|_, _| {}).expect("verify runs")
}

impl Before {
    pub fn new() -> Before {
        let disk = Arc::new(SimDisk::new());
        let clock = SimClock::new(1_767_225_600_000_000);
        for folder in ["/elsewhere", "/client"] {
            disk.create_dir(Path::new(folder)).expect("made");
        }
        let operator = with_keys(&disk, &clock).log_name("audit.example");
        let db = operator.open(DIR).expect("made");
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
        let early = records.checkpoint().expect("signed");
        write(&db, 10..18);
        let keys = db.verifier_key().expect("it has keys");
        db.close().expect("closes");
        let older = disk.process_crash_image();

        let db = operator.verifier_key(&keys).state(STATE).open(DIR).expect("opens");
        write(&db, 18..30);
        let records = db.collection("c");
        records.put(KEY, doc! { "n": 130 }, Some(1)).expect("revisions are on");
        db.rotate("c").expect("rotates");
        db.run_background().expect("works");
        let receipts = [KEY, "k29"].map(|key| records.prove(key).expect("proven"));
        let late = records.checkpoint().expect("signed");
        records.get_verified("k0").expect("proven, and the checkpoint remembered");
        let collection = db.database().shard.snapshot().by_name("c").expect("there").collection.id;
        db.close().expect("closes");
        Before { disk, clock, collection, keys, early, late, receipts, older }
    }

    /// Returns the consistent folder after an edit. The traces of signing are unchanged.
    pub fn forged(&self, edit: impl FnOnce(&mut [Block])) -> Forger {
        let disk = Arc::new(self.disk.process_crash_image());
        let mut forger = Forger::new(disk.clone(), DIR).expect("it can be read");
        forger.rewrite(self.collection, edit).expect("it can be written");
        forger.repair(&options(&disk, &self.clock)).expect("that takes no key");
        forger
    }

    /// Returns the checks that find no fault in the database on the disk.
    pub fn believers(&self, disk: &Arc<SimDisk>) -> Vec<&'static str> {
        let reader = options(disk, &self.clock).read_only(true).verifier_key(&self.keys);
        let db = reader.open(DIR).expect("it opens as if nothing had happened");
        let mut believers = self.verifiers(&db);
        believers.extend(self.is_shown_the_way(&db).then_some(SINCE));
        believers.extend(reads(&db, &[KEY, "k29"]).then_some(KEY_ALONE));
        let db = reader.state(STATE).open(DIR).expect("it opens");
        believers.extend(reads(&db, &["k0", KEY, "k29"]).then_some(STATE_FILE));
        believers
    }

    fn verifiers(&self, db: &Db) -> Vec<&'static str> {
        let keys = VerifierKeys::parse(&self.keys).expect("lines of keys");
        let against = VerifyOptions { against: Some(self.late.clone()), ..Default::default() };
        let expect = |receipt: &Vec<u8>| VerifyOptions {
            expect: Some(receipt.clone()),
            ..Default::default()
        };
        let [of_record, of_later] = &self.receipts;
        let runs = [
            (VERIFY, VERIFY_PINNED, VerifyOptions::default()),
            (AGAINST, AGAINST, against),
            (EXPECT, EXPECT, expect(of_record)),
            (EXPECT, EXPECT, expect(of_later)),
        ];
        let mut believers = Vec::new();
        for (name, pinned_name, recorded) in runs {
            let pinned = VerifyOptions { verifier_keys: Some(keys.clone()), ..recorded.clone() };
            for (name, options) in [(name, recorded), (pinned_name, pinned)] {
                // The handle has keys, which the plain run must not use.
                let run = if name == VERIFY { Db::verify_as_given } else { Db::verify };
                let report = run(db, &options, &|_, _| {}).expect("verify runs");
                believers.extend(report.is_clean().then_some(name));
            }
        }
        believers.dedup();
        believers
    }

    /// Returns true if a receipt from this database passes a check against the last genuine checkpoint.
    fn is_shown_the_way(&self, db: &Db) -> bool {
        let keys = VerifierKeys::parse(&self.keys).expect("lines of keys");
        let held = CheckOptions { since: Some(&self.late), ..CheckOptions::default() };
        let holds = |key: &str, since: Option<&String>| {
            let options = ProveOptions { since: since.cloned(), ..ProveOptions::default() };
            let receipt = db.collection("c").prove_with(key, &options);
            receipt.is_ok_and(|receipt| check_with(&receipt, &keys, held).is_ok())
        };
        ["k0", KEY].iter().any(|key| holds(key, None) || holds(key, Some(&self.late)))
    }
}

/// Returns true if a verified read returns one of these records, or if a verified scan succeeds.
fn reads(db: &Db, keys: &[&str]) -> bool {
    let records = db.collection("c");
    let scan = records.scan_verified(None, None);
    keys.iter().any(|key| records.get_verified(key).is_ok())
        || scan.is_ok_and(|mut records| records.all(|record| record.is_ok()))
}
