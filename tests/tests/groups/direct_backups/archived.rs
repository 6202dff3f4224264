//! Direct backups (sent to a bucket without a local copy) of a database with an archive. A backup copies the
//! archive's objects, or only refers to them. A *piece* is an object of the backup with blocks of one log.

use std::ops::Range;
use std::sync::Arc;

use blockdb::internals::archive::is_archive_object;
use blockdb::internals::archive::memory::MemoryStores;
use blockdb::{
    ArchiveSettings, BackupReport, BackupRetention, Code, CollectionOptions, Db, Durability,
    EraseOptions, Options, Record, Result, doc,
};
use blockdb_tests::simulation::{DB_DIR, SimMachine, tiny_tuning};

use super::restore_with_options;
use crate::bucket::SimBucket;

/// A machine with its archive, and the bucket of its backups.
struct ArchiveFixture {
    machine: SimMachine,
    stores: MemoryStores,
    bucket: SimBucket,
}

fn archive_settings(backup_mode: &str) -> ArchiveSettings {
    ArchiveSettings {
        place: "s3://old".into(),
        after: "0s".into(),
        backups: backup_mode.into(),
        ..Default::default()
    }
}

impl ArchiveFixture {
    fn new(master_keys: Vec<u8>) -> ArchiveFixture {
        let machine =
            SimMachine { master_keys, ..SimMachine::new(tiny_tuning(), Durability::Sync, 1) };
        let fixture = ArchiveFixture {
            machine,
            stores: MemoryStores::default(),
            bucket: SimBucket::default(),
        };
        let db = fixture.machine.open().unwrap();
        db.create_collection("things", CollectionOptions::new().block_records(5)).unwrap();
        insert_records(&db, 0..100);
        db.close().unwrap();
        fixture
    }

    fn open(&self, settings: ArchiveSettings) -> Db {
        self.machine
            .options()
            .archive_stores(Arc::new(self.stores.clone()))
            .archive(settings)
            .open(DB_DIR)
            .unwrap()
    }

    fn back_up(&self, db: &Db) -> Result<BackupReport> {
        self.bucket
            .back_up(db.database(), &BackupRetention::default(), &[])
            .map(|uploaded| uploaded.report)
    }

    /// Makes the backup that notes the removals, and the one that carries them out.
    fn back_up_until_removed(&self, db: &Db) {
        self.back_up(db).unwrap();
        self.machine.clock.advance_us(super::REMOVAL_DELAY_US);
        self.back_up(db).unwrap();
    }

    /// The options of another machine, which reaches `stores`.
    fn other_machine_options(&self, stores: &MemoryStores) -> Options {
        let master_keys = self.machine.master_keys.clone();
        SimMachine { master_keys, ..SimMachine::new(tiny_tuning(), Durability::Sync, 2) }
            .options()
            .archive_stores(Arc::new(stores.clone()))
    }

    fn restored_records(&self, stores: &MemoryStores) -> Vec<Record> {
        all_records(
            &restore_with_options(&self.other_machine_options(stores), &self.bucket, None).unwrap(),
        )
    }

    fn object_names(&self) -> Vec<String> {
        self.stores
            .state()
            .objects
            .keys()
            .filter(|it| is_archive_object(it.as_ref()))
            .cloned()
            .collect()
    }
}

fn insert_records(db: &Db, numbers: Range<i64>) {
    numbers.for_each(|n| {
        drop(db.collection("things").insert((format!("k{n}"), doc! { "n": n })).unwrap())
    });
}

fn move_due_segments(db: &Db) {
    db.database().archive().move_due_segments(&mut || {}).unwrap();
}

fn erase(db: &Db, key: &str) {
    db.collection("things")
        .erase(&[key], &EraseOptions { reason: "asked".into(), ..Default::default() })
        .unwrap();
}

fn all_records(db: &Db) -> Vec<Record> {
    db.collection("things").revisions(None, None).unwrap().map(Result::unwrap).collect()
}

#[test]
fn a_backup_copies_each_object_once_and_is_restored_without_the_archive() {
    for (master_keys, initial_copy_count) in [(vec![], Some(0)), (vec![1], Some(0)), (vec![], None)]
    {
        let fixture = ArchiveFixture::new(master_keys);
        fixture.bucket.lock_state().server_side_copy_count = initial_copy_count;
        let db = fixture.open(archive_settings(""));
        move_due_segments(&db);
        let archive_object_count = fixture.object_names().len() as u64;
        assert_eq!(fixture.back_up(&db).unwrap().referred, 0);
        let request_count = fixture.stores.state().request_count;
        assert_eq!(
            (fixture.back_up(&db).unwrap().blocks, fixture.stores.state().request_count),
            (0, request_count)
        );
        assert_eq!(
            fixture.bucket.lock_state().server_side_copy_count,
            initial_copy_count.and(Some(archive_object_count))
        );

        erase(&db, "k17");
        fixture.back_up_until_removed(&db);
        assert_eq!(
            fixture.bucket.lock_state().server_side_copy_count,
            initial_copy_count.and(Some(archive_object_count + 1))
        );
        assert_eq!(fixture.restored_records(&MemoryStores::default()), all_records(&db));
    }
}

#[test]
fn references_replace_copies_on_request_and_stay_until_copies_are_asked_for() {
    let fixture = ArchiveFixture::new(vec![]);
    let db = fixture.open(archive_settings("references"));
    let copied_blocks = fixture.back_up(&db).unwrap().blocks;
    insert_records(&db, 100..300);
    move_due_segments(&db);
    let report = fixture.back_up(&db).unwrap();
    assert!(report.blocks < copied_blocks && report.referred > 250, "{report:?}");
    erase(&db, "k17");
    fixture.back_up(&db).unwrap();
    assert_eq!(fixture.restored_records(&fixture.stores), all_records(&db));
    db.close().unwrap();

    let db = fixture.open(archive_settings(""));
    assert!(fixture.back_up(&db).unwrap().referred > 250);
    db.close().unwrap();
    let db = fixture.open(archive_settings("copies"));
    assert_eq!(fixture.back_up(&db).unwrap().referred, 0);
    assert_eq!(fixture.restored_records(&MemoryStores::default()), all_records(&db));
}

#[test]
fn a_lost_object_fails_a_backup_with_references_which_keeps_its_copy() {
    let fixture = ArchiveFixture::new(vec![]);
    let db = fixture.open(archive_settings("references"));
    fixture.back_up(&db).unwrap();
    let before = all_records(&db);
    insert_records(&db, 100..101);
    move_due_segments(&db);
    let name = fixture.object_names().remove(0);
    let lost = fixture.stores.state().objects.remove(&name).unwrap();
    assert_eq!(fixture.back_up(&db).unwrap_err().code(), Code::Corrupt);
    assert_eq!(fixture.restored_records(&fixture.stores), before);

    fixture.stores.state().objects.insert(name.clone(), lost);
    fixture.back_up(&db).unwrap();
    fixture.stores.state().objects.remove(&name);
    assert!(fixture.back_up(&db).unwrap_err().to_string().contains(&name));
}

#[test]
fn a_lost_piece_costs_only_the_rest_of_its_collection() {
    let fixture = ArchiveFixture::new(vec![]);
    fixture.bucket.lock_state().server_side_copy_count = Some(0);
    let db = fixture.open(archive_settings(""));
    db.create_collection("others", Default::default()).unwrap().insert(("o", doc! {})).unwrap();
    move_due_segments(&db);
    fixture.back_up(&db).unwrap();
    for lost_index in [1, 0] {
        let name = fixture.object_names().remove(lost_index);
        let content = fixture.stores.state().objects[&name].clone();
        fixture.bucket.lock_state().objects.retain(|_, it| *it != content);
        let options = fixture.other_machine_options(&fixture.stores);
        let error = restore_with_options(&options, &fixture.bucket, None).unwrap_err();
        assert!(
            error.detail().contains("lacks") && error.detail().contains("\"things\""),
            "{error}"
        );
        let restored_db = super::open_and_verify_restored(&options).unwrap();
        restored_db.collection("others").get("o").unwrap().unwrap();
        assert_eq!(restored_db.collections("").unwrap().len(), if lost_index == 0 { 1 } else { 2 });
        assert!(lost_index == 0 || all_records(&db).starts_with(&all_records(&restored_db)));
    }
}

#[test]
fn an_erasure_and_a_purge_reach_the_copy_of_a_lost_object() {
    for (initial_copy_count, is_archive_unreachable) in
        [(Some(0), false), (None, false), (None, true)]
    {
        let fixture = ArchiveFixture::new(vec![]);
        fixture.bucket.lock_state().server_side_copy_count = initial_copy_count;
        let db = fixture.open(archive_settings(""));
        move_due_segments(&db);
        fixture.back_up(&db).unwrap();
        let name = fixture.object_names().remove(0);
        fixture.stores.state().objects.remove(&name);
        let options =
            EraseOptions { reason: "asked".into(), in_background: true, ..Default::default() };
        db.collection("things").erase(&["k3"], &options).unwrap();
        fixture.stores.state().first_failing_request = is_archive_unreachable.then_some(0);
        fixture.back_up_until_removed(&db);
        assert_eq!(fixture.restored_records(&MemoryStores::default()).len(), 99);

        assert_eq!(db.drop_collection("things", true).is_err(), is_archive_unreachable);
        fixture.back_up_until_removed(&db);
        let restored_db = restore_with_options(
            &fixture.other_machine_options(&MemoryStores::default()),
            &fixture.bucket,
            None,
        );
        assert_eq!(restored_db.unwrap().collections("").unwrap().len(), 0);
    }
}

#[test]
fn a_new_backup_leaves_out_a_purged_log_that_has_lost_an_object() {
    for backup_mode in ["copies", "references"] {
        let fixture = ArchiveFixture::new(vec![]);
        let db = fixture.open(archive_settings(backup_mode));
        move_due_segments(&db);
        let name = fixture.object_names().remove(1);
        fixture.stores.state().objects.remove(&name);
        db.drop_collection("things", true).unwrap();
        db.create_collection("things", CollectionOptions::new()).unwrap();
        insert_records(&db, 0..3);
        for _ in 0..2 {
            assert_eq!(fixture.back_up(&db).unwrap().left_out, 1);
        }
        assert_eq!(fixture.restored_records(&MemoryStores::default()), all_records(&db));
    }
}
