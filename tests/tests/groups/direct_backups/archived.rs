//! Direct backups of a database with an archive.

use std::sync::Arc;

use blockdb::disk::archive::memory::MemoryStores;
use blockdb::{
    ArchiveSettings, CollectionOptions, Db, Durability, EraseOptions, Keep, Record, doc,
};
use blockdb_tests::simulation::{FOLDER, Machine, tiny};

use super::restored_with;
use crate::bucket::SimBucket;

fn records(db: &Db) -> Vec<Record> {
    db.collection("things").changes(None, None).unwrap().map(Result::unwrap).collect()
}

#[test]
fn the_bucket_has_references_to_the_segments_that_are_archived_and_copies_of_the_others() {
    let (stores, bucket) = (MemoryStores::default(), SimBucket::default());
    let options = |machine: &Machine| machine.options().archive_stores(Arc::new(stores.clone()));
    let machine = |seed| Machine::new(tiny(), Durability::Sync, seed);
    let settings =
        ArchiveSettings { place: "s3://old".into(), after: "0s".into(), ..Default::default() };
    let original = options(&machine(1));
    let db = original.clone().archive(settings.clone()).open(FOLDER).unwrap();
    let things = db.create_collection("things", CollectionOptions::new().block_records(5)).unwrap();
    let add = |n: i64| drop(things.insert((format!("k{n}"), doc! { "n": n })).unwrap());
    let back_up = |db: &Db| bucket.back_up(db.database(), &Keep::default(), &[]).unwrap().report;
    let is_restored = |db: &Db| {
        records(&restored_with(&options(&machine(2)), &bucket, None).unwrap()) == records(db)
    };

    (0..100).for_each(add);
    let copied = back_up(&db).blocks;
    (100..300).for_each(add);
    db.database().archive_due(&mut || {}).unwrap();
    let requests = stores.held().requests;
    let report = back_up(&db);
    assert!(report.blocks < copied && report.records > 300, "{report:?}");
    assert!(stores.held().requests <= requests + 1, "only the end of the last backup is compared");
    assert!(is_restored(&db));

    things.erase(&["k17"], &EraseOptions { reason: "asked".into(), ..Default::default() }).unwrap();
    assert!(is_restored(&db), "before the next backup");
    back_up(&db);
    assert!(is_restored(&db));

    db.close().unwrap();
    let db =
        original.archive(ArchiveSettings { bring_back: true, ..settings }).open(FOLDER).unwrap();
    db.database().archive_due(&mut || {}).unwrap();
    back_up(&db);
    stores.held().objects.clear();
    assert!(is_restored(&db));
}
