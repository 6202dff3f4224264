//! A collection with archived segments returns the same results as a local one, also after a crash at any
//! step or an outage at any request. Each changed byte in the archive is found, and an erasure reaches all
//! its objects.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

mod backups;
mod encryption;
mod erasing;
mod faults;
mod ownership;
// Erased documents must not come back.
mod resurrection;
// What a copied or moved folder inherits from the one that it replaces.
mod succession;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use blockdb::internals::archive::is_archive_object;
use blockdb::internals::archive::memory::MemoryStores;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::proof::VerifierKeys;
use blockdb::{
    ArchiveInfo, ArchiveOptions, ArchiveSettings, CollectionOptions, Db, Durability, IndexOptions,
    Options, Record, Result, VerifyOptions, VerifyReport, check, doc,
};
use blockdb_tests::simulation::file_search::files_containing_text;
use blockdb_tests::simulation::{DB_DIR, SimMachine, mix_seeds, tiny_tuning};

const ARCHIVE_URL: &str = "s3://old/shop";

/// A machine, and the archive that it reaches.
#[derive(Clone)]
struct ArchiveFixture {
    machine: SimMachine,
    object_stores: MemoryStores,
}

/// Settings with which each closed segment is due.
fn immediate_archive_settings() -> ArchiveSettings {
    ArchiveSettings { place: ARCHIVE_URL.into(), after: "0s".into(), ..Default::default() }
}

/// Settings with which `move_due_segments` returns archived segments to the local disk.
fn unarchive_settings() -> ArchiveSettings {
    ArchiveSettings { bring_back: true, ..immediate_archive_settings() }
}

impl ArchiveFixture {
    fn new(seed: u64) -> ArchiveFixture {
        ArchiveFixture {
            machine: SimMachine::new(tiny_tuning(), Durability::Sync, seed),
            object_stores: MemoryStores::default(),
        }
    }

    fn encrypted(seed: u64) -> ArchiveFixture {
        let fixture = ArchiveFixture::new(seed);
        ArchiveFixture {
            // The simulation names master keys by numbers.
            machine: SimMachine { master_keys: vec![1], ..fixture.machine },
            ..fixture
        }
    }

    /// Options without settings for an archive.
    fn options(&self) -> Options {
        // With the same seed, a new collection would get the id of the database.
        let seed = mix_seeds(self.machine.seed, self.machine.disk.op_count());
        SimMachine { seed, ..self.machine.clone() }
            .options()
            .archive_stores(Arc::new(self.object_stores.clone()))
    }

    fn open_with(&self, settings: ArchiveSettings) -> Db {
        self.options().archive(settings).open(DB_DIR).unwrap()
    }

    fn open(&self) -> Db {
        self.open_with(immediate_archive_settings())
    }

    /// Creates `things` with `count` records, of which all but the last ones are archived.
    fn open_with_archived_records(&self, count: i64) -> Db {
        let db = self.open();
        create_things_collection(&db);
        put_records(&db, 0..count);
        move_due_segments(&db);
        db
    }

    /// The same machine with a copy of the archive as it is now.
    fn with_archive_copy(&self) -> ArchiveFixture {
        let stores = MemoryStores::default();
        stores.state().objects = self.object_stores.state().objects.clone();
        ArchiveFixture { object_stores: stores, ..self.clone() }
    }

    /// A machine with a snapshot of the disk, and the same archive.
    fn with_disk_snapshot(&self) -> ArchiveFixture {
        let disk = self.machine.disk.process_crash_image();
        ArchiveFixture { machine: self.machine.with_disk(disk, 1), ..self.clone() }
    }

    /// Like `with_disk_snapshot`, but on another volume, as if the files had been copied.
    fn with_copied_folder(&self) -> ArchiveFixture {
        let copy = self.with_disk_snapshot();
        copy.machine.disk.set_volume_id(1);
        copy
    }

    /// The addresses of the objects with blocks.
    fn object_names(&self) -> Vec<String> {
        self.object_stores
            .state()
            .objects
            .keys()
            .filter(|it| is_archive_object(it.as_ref()))
            .cloned()
            .collect()
    }

    fn request_count(&self) -> u64 {
        self.object_stores.state().request_count
    }

    /// Ends an outage, and lets the time pass in which the database does not ask again.
    fn end_outage(&self) {
        self.object_stores.state().first_failing_request = None;
        self.machine.clock.advance_us(10_000_000);
    }

    /// The objects and local files that contain `text`.
    fn files_containing(&self, text: &str) -> Vec<String> {
        let objects = SimDisk::new();
        let store_state = self.object_stores.state();
        for (name, bytes) in store_state.objects.iter().chain(&store_state.leftover_data) {
            objects.write_file(name.replace('/', "_"), bytes);
        }
        let found =
            [&objects, &self.machine.disk].map(|disk| files_containing_text(disk, text)).concat();
        found.iter().map(|path| path.display().to_string()).collect()
    }
}

fn create_things_collection(db: &Db) {
    let options = CollectionOptions::new().revisions(true).block_records(5);
    let things = db.create_collection("things", options).unwrap();
    things.create_index("by_text", &["text"], IndexOptions::default()).unwrap();
}

fn secret_text(n: i64) -> String {
    format!("{n}-secret-{n}.")
}

/// Adds records. Every tenth is a revision of an early key.
fn put_records(db: &Db, numbers: Range<i64>) {
    for n in numbers {
        let key = format!("k{}", if n % 10 == 9 { n / 100 } else { n });
        db.collection("things").put(&key, doc! { "n": n, "text": secret_text(n) }, None).unwrap();
    }
}

fn move_due_segments(db: &Db) {
    db.database().archive().move_due_segments(&mut || {}).unwrap();
}

fn take_over_archive(db: &Db) {
    db.archive(&ArchiveOptions { take_over: true, ..Default::default() }).unwrap();
}

fn archive_info(db: &Db) -> Option<ArchiveInfo> {
    db.collection("things").describe().unwrap().archive
}

fn all_records(db: &Db) -> Result<Vec<Record>> {
    db.collection("things").revisions(None, None)?.collect()
}

fn verify(db: &Db) -> Result<VerifyReport> {
    db.verify(&VerifyOptions::default(), &|_, _| {})
}

#[track_caller]
fn assert_verifies_clean(db: &Db) {
    let report = verify(db).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
}

/// The results of many kinds of reads.
fn read_results(db: &Db) -> Vec<Vec<Record>> {
    let things = db.collection("things");
    let all = all_records(db).unwrap();
    let find = |filter| things.find(filter).unwrap().sort("n").unwrap().all().unwrap();
    let mut results = vec![
        things.scan(..).all().unwrap(),
        things.history("k1").unwrap(),
        things.get("k17").unwrap().into_iter().collect(),
        find(doc! { "text": secret_text(33) }),
        find(doc! { "n": { "$gte": 20, "$lt": 70 } }),
    ];
    for record in all.iter().step_by(23) {
        results.push(find(doc! { "$time": { "$gt": record.timestamp }, "n": { "$lt": 150 } }));
    }
    results.push(all);
    results
}

#[test]
fn archived_segments_give_the_same_answers_and_proofs_and_come_back() {
    for fixture in [ArchiveFixture::new(1), ArchiveFixture::encrypted(2)] {
        let db = fixture.options().open(DB_DIR).unwrap();
        create_things_collection(&db);
        put_records(&db, 0..300);
        // Waits until all records are in the ledger and no background work is left.
        db.wait_until_idle().unwrap();
        let before = read_results(&db);
        let local_bytes = db.collection("things").stats().unwrap().ledger_bytes;
        assert_eq!(archive_info(&db), None);
        db.close().unwrap();

        let db = fixture.open();
        move_due_segments(&db);
        let archived = archive_info(&db).unwrap();
        assert!(archived.segments >= 10 && archived.size > 300, "{archived:?}");
        assert!(archived.bytes > local_bytes / 2 && archived.place == ARCHIVE_URL, "{archived:?}");
        assert_eq!(read_results(&db), before);
        db.close().unwrap();

        // The stubs, which replace archived segments, name the object store. So reading needs no settings.
        let db = fixture.options().open(DB_DIR).unwrap();
        assert_eq!(read_results(&db), before);
        assert_verifies_clean(&db);
        let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        for n in (0..300).filter(|n| n % 10 != 9).step_by(7) {
            check(&db.collection("things").prove(&format!("k{n}")).unwrap(), &keys).unwrap();
        }
        let is_unencrypted = fixture.machine.master_keys.is_empty();
        assert_eq!(!fixture.files_containing(&secret_text(17)).is_empty(), is_unencrypted);
        db.close().unwrap();

        let db = fixture.open_with(unarchive_settings());
        move_due_segments(&db);
        assert_eq!(archive_info(&db), None);
        fixture.object_stores.state().objects.clear();
        assert_eq!(read_results(&db), before);
        assert_verifies_clean(&db);
    }
}

#[test]
fn a_record_costs_one_request_and_explain_counts_it() {
    let fixture = ArchiveFixture::new(3);
    fixture.open_with_archived_records(300).close().unwrap();
    for n in (10..200).filter(|n| n % 10 != 9).step_by(11) {
        let db = fixture.open();
        let before = fixture.request_count();
        db.collection("things").get(&format!("k{n}")).unwrap().unwrap();
        assert_eq!(fixture.request_count() - before, 1, "record {n}");
    }
    let db = fixture.open();
    let plan = db
        .collection("things")
        .find(doc! { "text": secret_text(33) })
        .unwrap()
        .explain()
        .unwrap()
        .plan;
    assert_eq!(plan["archive"]["requests"], 1, "{plan}");
    assert_eq!(plan["archive"]["size"], archive_info(&db).unwrap().size);
}

#[test]
fn each_rule_moves_only_the_segments_that_are_due() {
    let fixture = ArchiveFixture::new(4);
    let db =
        fixture.open_with(ArchiveSettings { after: "1h".into(), ..immediate_archive_settings() });
    create_things_collection(&db);
    put_records(&db, 0..100);
    move_due_segments(&db);
    assert_eq!(archive_info(&db), None);
    let old_leaf_count = db.collection("things").describe().unwrap().size;
    fixture.machine.clock.advance_us(3_700_000_000);
    put_records(&db, 100..200);
    move_due_segments(&db);
    assert!((old_leaf_count / 2..=old_leaf_count).contains(&archive_info(&db).unwrap().size));
    db.close().unwrap();

    let db = fixture.open_with(ArchiveSettings {
        after: String::new(),
        local_mb: 1,
        ..immediate_archive_settings()
    });
    let things = db.collection("things");
    let mut rng = blockdb::internals::host::simulated::SeededRng::new(4);
    for n in 0..80 {
        let noise: String = (0..1500).map(|_| format!("{:016x}", rng.next_u64())).collect();
        things.put(&format!("large{n}"), doc! { "noise": noise }, None).unwrap();
    }
    move_due_segments(&db);
    let local_bytes = archive_info(&db).unwrap().local_bytes;
    assert!((800 << 10..1100 << 10).contains(&local_bytes), "{local_bytes}");
}

#[test]
fn the_file_in_the_folder_names_the_archive_and_objects_can_move_to_another_place() {
    let fixture = ArchiveFixture::new(5);
    fixture.options().open(DB_DIR).unwrap().close().unwrap();
    immediate_archive_settings().store(&fixture.machine.disk, Path::new(DB_DIR)).unwrap();
    let db = fixture.options().open(DB_DIR).unwrap();
    create_things_collection(&db);
    put_records(&db, 0..100);
    move_due_segments(&db);
    let before = all_records(&db).unwrap();
    assert!(!verify(&db).unwrap().not_checked.concat().contains("archive"));
    db.close().unwrap();

    let db = fixture.machine.open().unwrap();
    assert!(db.recovery().unwrap().warnings.concat().contains(ARCHIVE_URL));
    assert!(all_records(&db).unwrap_err().detail().contains("cannot open archives"));
    db.close().unwrap();

    let new_store_settings =
        || ArchiveSettings { place: "s3://new".into(), ..immediate_archive_settings() };
    assert_eq!(all_records(&fixture.open_with(new_store_settings())).unwrap(), before);
    let objects = std::mem::take(&mut fixture.object_stores.state().objects).into_iter();
    fixture.object_stores.state().objects =
        objects.map(|(name, it)| (name.replace(ARCHIVE_URL, "s3://new"), it)).collect();
    assert_eq!(all_records(&fixture.open_with(new_store_settings())).unwrap(), before);
}

#[test]
fn completeness_proofs_include_archived_records_and_totals_need_no_request() {
    let fixture = ArchiveFixture::new(8);
    let db = fixture.open_with_archived_records(200);
    let things = db.collection("things");
    things.make_provable("by_text", Some("n")).unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let prove_and_check = |filter, is_totals_only| {
        let proof = things.prove_find(
            filter,
            &blockdb::ProveFindOptions { totals: is_totals_only, ..Default::default() },
        )?;
        blockdb::check_answer(&proof, &keys, Default::default())
    };
    let all = things.scan(..).all().unwrap();
    assert_eq!(prove_and_check(doc! {}, false).unwrap().records, all);
    things
        .erase(&["k33"], &blockdb::EraseOptions { reason: "asked".into(), ..Default::default() })
        .unwrap();
    assert_eq!(prove_and_check(doc! { "text": secret_text(33) }, false).unwrap().count, 0);
    assert_eq!(fixture.files_containing(&secret_text(33)), [""; 0]);
    assert_verifies_clean(&db);

    fixture.object_stores.state().first_failing_request = Some(0);
    assert_eq!(prove_and_check(doc! {}, true).unwrap().count, all.len() as u64 - 1);
    assert_eq!(prove_and_check(doc! { "$key": "k33b" }, false).unwrap().count, 0);
}
