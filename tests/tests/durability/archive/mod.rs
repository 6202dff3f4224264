//! A collection whose segments are in an archive answers as a local one does. This holds after a crash at any step, and after an
//! outage at any request. Each changed byte in the archive is found, and an erasure reaches all its objects.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

mod backups;
mod encrypting;
mod erasing;
mod faults;
mod owning;
mod returning;
mod succeeding;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use blockdb::internals::archive::is_object;
use blockdb::internals::archive::memory::MemoryStores;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::proof::VerifierKeys;
use blockdb::{
    ArchiveInfo, ArchiveOptions, ArchiveSettings, CollectionOptions, Db, Durability, IndexOptions,
    Options, Record, Result, VerifyOptions, VerifyReport, check, doc,
};
use blockdb_tests::simulation::file_search::files_with;
use blockdb_tests::simulation::{FOLDER, SimMachine, mix_seeds, tiny_tuning};

const PLACE: &str = "s3://old/shop";

/// A machine, and the archive that it reaches.
#[derive(Clone)]
struct Site {
    machine: SimMachine,
    stores: MemoryStores,
}

/// Settings with which each closed segment is due.
fn at_once() -> ArchiveSettings {
    ArchiveSettings { place: PLACE.into(), after: "0s".into(), ..Default::default() }
}

fn back() -> ArchiveSettings {
    ArchiveSettings { bring_back: true, ..at_once() }
}

impl Site {
    fn new(seed: u64) -> Site {
        Site {
            machine: SimMachine::new(tiny_tuning(), Durability::Sync, seed),
            stores: MemoryStores::default(),
        }
    }

    fn encrypted(seed: u64) -> Site {
        let site = Site::new(seed);
        Site { machine: SimMachine { master_keys: vec![1], ..site.machine }, ..site }
    }

    /// Options without settings for an archive.
    fn options(&self) -> Options {
        // With the same seed, a new collection would get the id of the database.
        let seed = mix_seeds(self.machine.seed, self.machine.disk.ops());
        SimMachine { seed, ..self.machine.clone() }
            .options()
            .archive_stores(Arc::new(self.stores.clone()))
    }

    fn open_with(&self, settings: ArchiveSettings) -> Db {
        self.options().archive(settings).open(FOLDER).unwrap()
    }

    fn open(&self) -> Db {
        self.open_with(at_once())
    }

    /// Creates `things` with `count` records, of which all but the last ones are archived.
    fn archived(&self, count: i64) -> Db {
        let db = self.open();
        create(&db);
        add(&db, 0..count);
        archive(&db);
        db
    }

    /// The same machine with a copy of the archive as it is now.
    fn with_own_archive(&self) -> Site {
        let stores = MemoryStores::default();
        stores.state().objects = self.stores.state().objects.clone();
        Site { stores, ..self.clone() }
    }

    /// A machine with a snapshot of the disk, and the same archive.
    fn snapshot(&self) -> Site {
        let disk = self.machine.disk.process_crash_image();
        Site { machine: self.machine.with_disk(disk, 1), ..self.clone() }
    }

    /// The same with a copy of the files.
    fn copy(&self) -> Site {
        let copy = self.snapshot();
        copy.machine.disk.set_volume(1);
        copy
    }

    /// The addresses of the objects with blocks.
    fn names(&self) -> Vec<String> {
        self.stores.state().objects.keys().filter(|it| is_object(it.as_ref())).cloned().collect()
    }

    fn requests(&self) -> u64 {
        self.stores.state().requests
    }

    /// Ends an outage, and lets the time pass in which the database does not ask again.
    fn reconnect(&self) {
        self.stores.state().fail_from_request = None;
        self.machine.clock.advance_us(10_000_000);
    }

    /// The objects and local files that contain `text`.
    fn traces_of(&self, text: &str) -> Vec<String> {
        let objects = SimDisk::new();
        let held = self.stores.state();
        for (name, bytes) in held.objects.iter().chain(&held.leftovers) {
            objects.write_file(name.replace('/', "_"), bytes);
        }
        let found = [&objects, &self.machine.disk].map(|disk| files_with(disk, text)).concat();
        found.iter().map(|path| path.display().to_string()).collect()
    }
}

fn create(db: &Db) {
    let options = CollectionOptions::new().revisions(true).block_records(5);
    let things = db.create_collection("things", options).unwrap();
    things.create_index("by_text", &["text"], IndexOptions::default()).unwrap();
}

fn text_of(n: i64) -> String {
    format!("{n}-secret-{n}.")
}

/// Adds records. Every tenth is a revision of an early key.
fn add(db: &Db, numbers: Range<i64>) {
    for n in numbers {
        let key = format!("k{}", if n % 10 == 9 { n / 100 } else { n });
        db.collection("things").put(&key, doc! { "n": n, "text": text_of(n) }, None).unwrap();
    }
}

fn archive(db: &Db) {
    db.database().archive().move_due(&mut || {}).unwrap();
}

fn take_over(db: &Db) {
    db.archive(&ArchiveOptions { take_over: true, ..Default::default() }).unwrap();
}

fn part(db: &Db) -> Option<ArchiveInfo> {
    db.collection("things").describe().unwrap().archive
}

fn records(db: &Db) -> Result<Vec<Record>> {
    db.collection("things").changes(None, None)?.collect()
}

fn verify(db: &Db) -> Result<VerifyReport> {
    db.verify(&VerifyOptions::default(), &|_, _| {})
}

#[track_caller]
fn assert_clean(db: &Db) {
    let report = verify(db).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
}

/// The results of many kinds of reads.
fn answers(db: &Db) -> Vec<Vec<Record>> {
    let things = db.collection("things");
    let all = records(db).unwrap();
    let find = |filter| things.find(filter).unwrap().sort("n").unwrap().all().unwrap();
    let mut answers = vec![
        things.scan(..).all().unwrap(),
        things.history("k1").unwrap(),
        things.get("k17").unwrap().into_iter().collect(),
        find(doc! { "text": text_of(33) }),
        find(doc! { "n": { "$gte": 20, "$lt": 70 } }),
    ];
    for record in all.iter().step_by(23) {
        answers.push(find(doc! { "$time": { "$gt": record.timestamp }, "n": { "$lt": 150 } }));
    }
    answers.push(all);
    answers
}

#[test]
fn archived_segments_give_the_same_answers_and_proofs_and_come_back() {
    for site in [Site::new(1), Site::encrypted(2)] {
        let db = site.options().open(FOLDER).unwrap();
        create(&db);
        add(&db, 0..300);
        db.settle().unwrap();
        let before = answers(&db);
        let local = db.collection("things").stats().unwrap().ledger_bytes;
        assert_eq!(part(&db), None);
        db.close().unwrap();

        let db = site.open();
        archive(&db);
        let archived = part(&db).unwrap();
        assert!(archived.segments >= 10 && archived.size > 300, "{archived:?}");
        assert!(archived.bytes > local / 2 && archived.place == PLACE, "{archived:?}");
        assert_eq!(answers(&db), before);
        db.close().unwrap();

        // The stubs name the place, so reading needs no settings.
        let db = site.options().open(FOLDER).unwrap();
        assert_eq!(answers(&db), before);
        assert_clean(&db);
        let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        for n in (0..300).filter(|n| n % 10 != 9).step_by(7) {
            check(&db.collection("things").prove(&format!("k{n}")).unwrap(), &keys).unwrap();
        }
        let is_plain = site.machine.master_keys.is_empty();
        assert_eq!(!site.traces_of(&text_of(17)).is_empty(), is_plain);
        db.close().unwrap();

        let db = site.open_with(back());
        archive(&db);
        assert_eq!(part(&db), None);
        site.stores.state().objects.clear();
        assert_eq!(answers(&db), before);
        assert_clean(&db);
    }
}

#[test]
fn a_record_costs_one_request_and_explain_counts_it() {
    let site = Site::new(3);
    site.archived(300).close().unwrap();
    for n in (10..200).filter(|n| n % 10 != 9).step_by(11) {
        let db = site.open();
        let before = site.requests();
        db.collection("things").get(&format!("k{n}")).unwrap().unwrap();
        assert_eq!(site.requests() - before, 1, "record {n}");
    }
    let db = site.open();
    let plan =
        db.collection("things").find(doc! { "text": text_of(33) }).unwrap().explain().unwrap().plan;
    assert_eq!(plan["archive"]["requests"], 1, "{plan}");
    assert_eq!(plan["archive"]["size"], part(&db).unwrap().size);
}

#[test]
fn each_rule_moves_only_the_segments_that_are_due() {
    let site = Site::new(4);
    let db = site.open_with(ArchiveSettings { after: "1h".into(), ..at_once() });
    create(&db);
    add(&db, 0..100);
    archive(&db);
    assert_eq!(part(&db), None);
    let old = db.collection("things").describe().unwrap().size;
    site.machine.clock.advance_us(3_700_000_000);
    add(&db, 100..200);
    archive(&db);
    assert!((old / 2..=old).contains(&part(&db).unwrap().size));
    db.close().unwrap();

    let db = site.open_with(ArchiveSettings { after: String::new(), local_mb: 1, ..at_once() });
    let things = db.collection("things");
    let mut dice = blockdb::internals::host::simulated::SeededRng::new(4);
    for n in 0..80 {
        let noise: String = (0..1500).map(|_| format!("{:016x}", dice.next_u64())).collect();
        things.put(&format!("large{n}"), doc! { "noise": noise }, None).unwrap();
    }
    archive(&db);
    let local_bytes = part(&db).unwrap().local_bytes;
    assert!((800 << 10..1100 << 10).contains(&local_bytes), "{local_bytes}");
}

#[test]
fn the_file_in_the_folder_names_the_archive_and_objects_can_move_to_another_place() {
    let site = Site::new(5);
    site.options().open(FOLDER).unwrap().close().unwrap();
    at_once().store(&site.machine.disk, Path::new(FOLDER)).unwrap();
    let db = site.options().open(FOLDER).unwrap();
    create(&db);
    add(&db, 0..100);
    archive(&db);
    let before = records(&db).unwrap();
    assert!(!verify(&db).unwrap().not_checked.concat().contains("archive"));
    db.close().unwrap();

    let db = site.machine.open().unwrap();
    assert!(db.recovery().unwrap().warnings.concat().contains(PLACE));
    assert!(records(&db).unwrap_err().detail().contains("cannot open archives"));
    db.close().unwrap();

    let elsewhere = || ArchiveSettings { place: "s3://new".into(), ..at_once() };
    assert_eq!(records(&site.open_with(elsewhere())).unwrap(), before);
    let objects = std::mem::take(&mut site.stores.state().objects).into_iter();
    site.stores.state().objects =
        objects.map(|(name, it)| (name.replace(PLACE, "s3://new"), it)).collect();
    assert_eq!(records(&site.open_with(elsewhere())).unwrap(), before);
}

#[test]
fn answers_include_archived_records_and_totals_need_no_request() {
    let site = Site::new(8);
    let db = site.archived(200);
    let things = db.collection("things");
    things.make_provable("by_text", Some("n")).unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let ask = |filter, totals| {
        let answer = things
            .prove_find(filter, &blockdb::ProveFindOptions { totals, ..Default::default() })?;
        blockdb::check_answer(&answer, &keys, Default::default())
    };
    let all = things.scan(..).all().unwrap();
    assert_eq!(ask(doc! {}, false).unwrap().records, all);
    things
        .erase(&["k33"], &blockdb::EraseOptions { reason: "asked".into(), ..Default::default() })
        .unwrap();
    assert_eq!(ask(doc! { "text": text_of(33) }, false).unwrap().count, 0);
    assert_eq!(site.traces_of(&text_of(33)), [""; 0]);
    assert_clean(&db);

    site.stores.state().fail_from_request = Some(0);
    assert_eq!(ask(doc! {}, true).unwrap().count, all.len() as u64 - 1);
    assert_eq!(ask(doc! { "$key": "k33b" }, false).unwrap().count, 0);
}
