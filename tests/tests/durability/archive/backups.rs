//! Backups refer to archived segments. A restored database never shares objects with its original.

use blockdb::{ArchiveSettings, Code, Db};

use super::erasing::erase;
use super::{
    PLACE, Site, add, archive, assert_clean, at_once, back, create, part, records, text_of,
};
use crate::backup::{images, moments};

const BACKUP: &str = "/backup";

/// Restores into `dir` with all segments local.
fn restored(site: &Site, dir: &str) -> Db {
    site.options().restore(BACKUP, dir, &[]).unwrap();
    let db = site.options().open(dir).unwrap();
    assert_clean(&db);
    db
}

fn in_backup(site: &Site, n: i64) -> bool {
    site.traces_of(&text_of(n)).iter().any(|path| path.starts_with(BACKUP))
}

#[test]
fn a_backup_fetches_no_archived_segment_and_drops_the_copies_that_it_has() {
    for site in [Site::new(1), Site::encrypted(2)] {
        let (db, is_plain) = (site.archived(200), site.machine.masters.is_empty());
        let requests = site.requests();
        db.backup(BACKUP).unwrap();
        assert_eq!(site.requests(), requests);
        assert!(!in_backup(&site, 17));

        add(&db, 200..300);
        db.backup(BACKUP).unwrap();
        assert_eq!(in_backup(&site, 250), is_plain);
        add(&db, 300..400);
        archive(&db);
        db.backup(BACKUP).unwrap();
        assert!(!in_backup(&site, 250) && !in_backup(&site, 350));

        let copy = restored(&site, "/restored");
        assert_eq!((part(&copy), records(&copy).unwrap()), (None, records(&db).unwrap()));
        site.options().restore(BACKUP, "/early", &[("things", 7)]).unwrap();
        assert_clean(&site.options().open("/early").unwrap());
    }
}

#[test]
fn a_restore_with_an_archive_gets_objects_of_its_own() {
    let site = Site::new(3);
    let db = site.archived(200);
    db.backup(BACKUP).unwrap();
    let (before, objects) = (records(&db).unwrap(), site.stores.held().objects.clone());
    site.options().archive(at_once()).restore(BACKUP, "/restored", &[]).unwrap();
    let copy = site.options().archive(at_once()).open("/restored").unwrap();
    assert!(part(&copy).unwrap().segments + 1 >= part(&db).unwrap().segments);
    assert_eq!(records(&copy).unwrap(), before);
    erase(&copy, "k17");
    assert_clean(&copy);
    copy.drop_collection("things", true).unwrap();
    let now = site.stores.held().objects.clone();
    assert!(objects.iter().all(|(name, bytes)| now.get(name) == Some(bytes)));
    assert_eq!(records(&db).unwrap(), before);
}

#[test]
fn a_backup_is_restored_after_an_erasure_or_a_purge_has_replaced_its_objects() {
    for site in [Site::new(4), Site::encrypted(5)] {
        let db = site.archived(150);
        erase(&db, "k5");
        db.backup(BACKUP).unwrap();
        erase(&db, "k17");
        let copy = restored(&site, "/erased");
        assert_eq!(copy.collection("things").get("k17").unwrap_err().code(), Code::Erased);
        assert_eq!(records(&copy).unwrap(), records(&db).unwrap());

        db.drop_collection("things", true).unwrap();
        assert_eq!(restored(&site, "/purged").collections("").unwrap().len(), 0);
    }
}

#[test]
fn a_backup_copies_the_segments_that_were_brought_back() {
    let site = Site::new(6);
    let db = site.archived(150);
    db.backup(BACKUP).unwrap();
    db.close().unwrap();
    archive(&site.open_with(back()));
    // Without settings, this erasure does not reach the objects.
    let db = site.options().open(blockdb_tests::simulation::FOLDER).unwrap();
    erase(&db, "k17");

    let objects = std::mem::take(&mut site.stores.held().objects);
    let error = db.backup(BACKUP).unwrap_err();
    assert!(error.detail().contains("back up to a new place"), "{error}");
    site.stores.held().objects = objects;
    db.backup(BACKUP).unwrap();
    site.stores.held().objects.clear();
    assert!(in_backup(&site, 18) && !in_backup(&site, 17));
    assert_eq!(records(&restored(&site, "/restored")).unwrap(), records(&db).unwrap());
}

#[test]
fn a_crash_at_every_step_of_a_backup_with_references_leaves_a_whole_one() {
    let site = Site::new(7);
    let db = site.open();
    create(&db);
    add(&db, 0..50);
    db.backup(BACKUP).unwrap();
    add(&db, 50..120);
    archive(&db);
    let all = moments(&site.machine, || db.backup(BACKUP).map(drop).unwrap());
    for (at, machine) in images(&site.machine, all) {
        let left = Site { machine, ..site.clone() };
        let count = records(&restored(&left, "/restored")).unwrap().len();
        assert!(count == 50 || count == 120, "moment {at}: {count} records");
        left.open().backup(BACKUP).unwrap();
        assert_eq!(records(&restored(&left, "/next")).unwrap().len(), 120, "moment {at}");
    }
}

#[test]
fn the_blocks_before_a_lost_object_are_restored() {
    let site = Site::new(11);
    let db = site.archived(200);
    erase(&db, "k5");
    db.backup(BACKUP).unwrap();
    let name = site.names().remove(3);
    site.stores.held().objects.remove(&name);
    let error = site.options().restore(BACKUP, "/whole", &[]).unwrap_err();
    assert!(error.to_string().contains(&name), "{error}");
    site.options().restore(BACKUP, "/early", &[("things", 2)]).unwrap();
    let early = site.options().open("/early").unwrap();
    assert_clean(&early);
    assert_eq!(early.collection("things").get("k5").unwrap_err().code(), Code::Erased);
}

#[test]
fn the_database_and_its_next_backup_follow_objects_to_another_place() {
    let site = Site::new(12);
    let db = site.archived(150);
    db.backup(BACKUP).unwrap();
    db.close().unwrap();
    let objects = std::mem::take(&mut site.stores.held().objects).into_iter();
    site.stores.held().objects =
        objects.map(|(name, it)| (name.replace(PLACE, "s3://new"), it)).collect();
    let db = site.open_with(ArchiveSettings { place: "s3://new".into(), ..at_once() });
    archive(&db);
    assert_eq!(part(&db).unwrap().place, "s3://new");
    db.backup(BACKUP).unwrap();
    assert_eq!(records(&restored(&site, "/restored")).unwrap(), records(&db).unwrap());
}
