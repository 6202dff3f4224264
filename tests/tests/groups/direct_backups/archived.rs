//! Direct backups of a database with an archive.

use std::ops::Range;
use std::sync::Arc;

use blockdb::internals::archive::is_object;
use blockdb::internals::archive::memory::MemoryStores;
use blockdb::{
    ArchiveSettings, BackupReport, BackupRetention, Code, CollectionOptions, Db, Durability,
    EraseOptions, Options, Record, Result, doc,
};
use blockdb_tests::simulation::{FOLDER, SimMachine, tiny_tuning};

use super::restored_with;
use crate::bucket::SimBucket;

/// A machine with its archive, and the bucket of its backups.
struct Site {
    machine: SimMachine,
    stores: MemoryStores,
    bucket: SimBucket,
}

fn settings(backups: &str) -> ArchiveSettings {
    ArchiveSettings {
        place: "s3://old".into(),
        after: "0s".into(),
        backups: backups.into(),
        ..Default::default()
    }
}

impl Site {
    fn new(master_keys: Vec<u8>) -> Site {
        let machine =
            SimMachine { master_keys, ..SimMachine::new(tiny_tuning(), Durability::Sync, 1) };
        let site = Site { machine, stores: MemoryStores::default(), bucket: SimBucket::default() };
        let db = site.machine.open().unwrap();
        db.create_collection("things", CollectionOptions::new().block_records(5)).unwrap();
        add(&db, 0..100);
        db.close().unwrap();
        site
    }

    fn open(&self, settings: ArchiveSettings) -> Db {
        self.machine
            .options()
            .archive_stores(Arc::new(self.stores.clone()))
            .archive(settings)
            .open(FOLDER)
            .unwrap()
    }

    fn back_up(&self, db: &Db) -> Result<BackupReport> {
        self.bucket.back_up(db.database(), &BackupRetention::default(), &[]).map(|sent| sent.report)
    }

    /// The options of another machine, which reaches `stores`.
    fn elsewhere(&self, stores: &MemoryStores) -> Options {
        let master_keys = self.machine.master_keys.clone();
        SimMachine { master_keys, ..SimMachine::new(tiny_tuning(), Durability::Sync, 2) }
            .options()
            .archive_stores(Arc::new(stores.clone()))
    }

    fn restored(&self, stores: &MemoryStores) -> Vec<Record> {
        records(&restored_with(&self.elsewhere(stores), &self.bucket, None).unwrap())
    }

    fn objects(&self) -> Vec<String> {
        self.stores.state().objects.keys().filter(|it| is_object(it.as_ref())).cloned().collect()
    }
}

fn add(db: &Db, numbers: Range<i64>) {
    numbers.for_each(|n| {
        drop(db.collection("things").insert((format!("k{n}"), doc! { "n": n })).unwrap())
    });
}

fn archive(db: &Db) {
    db.database().archive().move_due(&mut || {}).unwrap();
}

fn erase(db: &Db, key: &str) {
    db.collection("things")
        .erase(&[key], &EraseOptions { reason: "asked".into(), ..Default::default() })
        .unwrap();
}

fn records(db: &Db) -> Vec<Record> {
    db.collection("things").changes(None, None).unwrap().map(Result::unwrap).collect()
}

#[test]
fn a_backup_copies_each_object_once_and_is_restored_without_the_archive() {
    for (masters, copies) in [(vec![], Some(0)), (vec![1], Some(0)), (vec![], None)] {
        let site = Site::new(masters);
        site.bucket.content().copies = copies;
        let db = site.open(settings(""));
        archive(&db);
        let count = site.objects().len() as u64;
        assert_eq!(site.back_up(&db).unwrap().referred, 0);
        let requests = site.stores.state().requests;
        assert_eq!(
            (site.back_up(&db).unwrap().blocks, site.stores.state().requests),
            (0, requests)
        );
        assert_eq!(site.bucket.content().copies, copies.and(Some(count)));

        erase(&db, "k17");
        site.back_up(&db).unwrap();
        assert_eq!(site.bucket.content().copies, copies.and(Some(count + 1)));
        assert_eq!(site.restored(&MemoryStores::default()), records(&db));
    }
}

#[test]
fn references_replace_copies_on_request_and_stay_until_copies_are_asked_for() {
    let site = Site::new(vec![]);
    let db = site.open(settings("references"));
    let copied = site.back_up(&db).unwrap().blocks;
    add(&db, 100..300);
    archive(&db);
    let report = site.back_up(&db).unwrap();
    assert!(report.blocks < copied && report.referred > 250, "{report:?}");
    erase(&db, "k17");
    site.back_up(&db).unwrap();
    assert_eq!(site.restored(&site.stores), records(&db));
    db.close().unwrap();

    let db = site.open(settings(""));
    assert!(site.back_up(&db).unwrap().referred > 250);
    db.close().unwrap();
    let db = site.open(settings("copies"));
    assert_eq!(site.back_up(&db).unwrap().referred, 0);
    assert_eq!(site.restored(&MemoryStores::default()), records(&db));
}

#[test]
fn a_lost_object_fails_a_backup_with_references_which_keeps_its_copy() {
    let site = Site::new(vec![]);
    let db = site.open(settings("references"));
    site.back_up(&db).unwrap();
    let before = records(&db);
    add(&db, 100..101);
    archive(&db);
    let name = site.objects().remove(0);
    let lost = site.stores.state().objects.remove(&name).unwrap();
    assert_eq!(site.back_up(&db).unwrap_err().code(), Code::Corrupt);
    assert_eq!(site.restored(&site.stores), before);

    site.stores.state().objects.insert(name.clone(), lost);
    site.back_up(&db).unwrap();
    site.stores.state().objects.remove(&name);
    assert!(site.back_up(&db).unwrap_err().to_string().contains(&name));
}

#[test]
fn a_lost_piece_costs_only_the_rest_of_its_collection() {
    let site = Site::new(vec![]);
    site.bucket.content().copies = Some(0);
    let db = site.open(settings(""));
    db.create_collection("others", Default::default()).unwrap().insert(("o", doc! {})).unwrap();
    archive(&db);
    site.back_up(&db).unwrap();
    for lost in [1, 0] {
        let name = site.objects().remove(lost);
        let content = site.stores.state().objects[&name].clone();
        site.bucket.content().objects.retain(|_, it| *it != content);
        let options = site.elsewhere(&site.stores);
        let error = restored_with(&options, &site.bucket, None).unwrap_err();
        assert!(
            error.detail().contains("lacks") && error.detail().contains("\"things\""),
            "{error}"
        );
        let again = super::verified(&options).unwrap();
        again.collection("others").get("o").unwrap().unwrap();
        assert_eq!(again.collections("").unwrap().len(), if lost == 0 { 1 } else { 2 });
        assert!(lost == 0 || records(&db).starts_with(&records(&again)));
    }
}

#[test]
fn an_erasure_and_a_purge_reach_the_copy_of_a_lost_object() {
    for (copies, is_away) in [(Some(0), false), (None, false), (None, true)] {
        let site = Site::new(vec![]);
        site.bucket.content().copies = copies;
        let db = site.open(settings(""));
        archive(&db);
        site.back_up(&db).unwrap();
        let name = site.objects().remove(0);
        site.stores.state().objects.remove(&name);
        let options =
            EraseOptions { reason: "asked".into(), in_background: true, ..Default::default() };
        db.collection("things").erase(&["k3"], &options).unwrap();
        site.stores.state().fail_from_request = is_away.then_some(0);
        site.back_up(&db).unwrap();
        assert_eq!(site.restored(&MemoryStores::default()).len(), 99);

        assert_eq!(db.drop_collection("things", true).is_err(), is_away);
        site.back_up(&db).unwrap();
        let again = restored_with(&site.elsewhere(&MemoryStores::default()), &site.bucket, None);
        assert_eq!(again.unwrap().collections("").unwrap().len(), 0);
    }
}

#[test]
fn a_new_backup_leaves_out_a_purged_log_that_has_lost_an_object() {
    for backups in ["copies", "references"] {
        let site = Site::new(vec![]);
        let db = site.open(settings(backups));
        archive(&db);
        let name = site.objects().remove(1);
        site.stores.state().objects.remove(&name);
        db.drop_collection("things", true).unwrap();
        db.create_collection("things", CollectionOptions::new()).unwrap();
        add(&db, 0..3);
        for _ in 0..2 {
            assert_eq!(site.back_up(&db).unwrap().left_out, 1);
        }
        assert_eq!(site.restored(&MemoryStores::default()), records(&db));
    }
}
