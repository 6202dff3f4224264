//! Erasures and purges. A copy of the disk is like a second replica: it has the same stubs, and shares the objects.

use std::sync::{Arc, mpsc};

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::shard::log_generation::forced_recovery::begin_new_generation;
use blockdb::internals::shard::state::CollectionView;
use blockdb::internals::shard::state::directory::ShardDirectory;
use blockdb::proof::Positions;
use blockdb::{Code, CollectionOptions, Db, EraseOptions, doc};

use blockdb_tests::simulation::FOLDER;

use super::{Site, add, archive, assert_clean, back, create, part, records, take_over, text_of};
use crate::backup::{images, moments};

pub(super) fn erase(db: &Db, key: &str) {
    db.collection("things")
        .erase(&[key], &EraseOptions { reason: "asked".into(), ..Default::default() })
        .unwrap();
}

#[test]
fn an_object_that_comes_back_with_an_erased_document_is_named() {
    let site = Site::new(11);
    let db = site.archived(100);
    let copy = site.stores.state().objects.clone();
    erase(&db, "k17");
    let names = site.names();
    let old =
        copy.keys().find(|name| name.ends_with(".1") && !names.contains(name)).unwrap().clone();
    site.stores.state().objects.insert(old.clone(), copy[&old].clone());
    let faults = super::verify(&db).unwrap().faults;
    assert!(faults.len() == 1 && faults[0].file.to_str() == Some(&old), "{faults:?}");
    site.stores.state().objects.remove(&old);
    assert_clean(&db);
}

#[test]
fn an_erasure_replaces_one_object_and_keeps_all_proofs() {
    for site in [Site::new(1), Site::encrypted(2)] {
        let db = site.archived(200);
        let names = site.names();
        let created = site.stores.state().objects_created;
        erase(&db, "k17");
        assert_eq!(site.stores.state().objects_created, created + 1);
        assert_eq!(site.names().iter().filter(|name| !names.contains(name)).count(), 1);
        assert_eq!(site.names().len(), names.len());
        assert_eq!(site.traces_of(&text_of(17)), [""; 0]);
        assert_eq!(db.collection("things").get("k17").unwrap_err().code(), Code::Erased);
        db.collection("things").prove("k18").unwrap();
        assert_clean(&db);
        db.close().unwrap();

        let db = site.open_with(back());
        archive(&db);
        // The objects stay, and erasures still reach them.
        erase(&db, "k33");
        assert_eq!(site.traces_of(&text_of(33)), [""; 0]);
        assert_eq!(records(&db).unwrap().len(), 198);
        assert_clean(&db);
    }
}

#[test]
fn a_crash_at_every_step_of_an_erasure_is_completed_by_the_next_opening() {
    let site = Site::new(3);
    let db = site.archived(80);
    let (sender, moments) = mpsc::channel();
    let stores = site.stores.clone();
    site.machine.disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _| {
        sender.send((disk.process_crash_image(), stores.state().objects.clone())).unwrap();
    })));
    erase(&db, "k17");
    site.machine.disk.set_observer(None);
    let (disks, objects): (Vec<_>, Vec<_>) = moments.try_iter().unzip();
    for (at, machine) in images(&site.machine, disks) {
        // Both generations exist between the upload and the deletion.
        let left = Site { machine, stores: Default::default() };
        left.stores.state().objects = objects[at..].iter().take(2).flat_map(Clone::clone).collect();
        let db = left.open();
        if db.collection("things").get("k17").is_err() {
            assert_eq!(left.traces_of(&text_of(17)), [""; 0], "moment {at}");
        }
        assert_clean(&db);
    }
}

/// Continues the logs under new origins, and opens the database again.
fn recovered(site: &Site) -> Db {
    let db = site.open();
    let none = &mut |_: &CollectionView| Ok(Positions::default());
    begin_new_generation(&db.database().shard, 5, &ShardDirectory::default(), none).unwrap();
    db.close().unwrap();
    site.open()
}

#[test]
fn a_recovered_replica_repeats_what_was_removed_from_segments_that_it_has_not_moved() {
    for purges in [false, true] {
        let site = Site::new(14);
        let db = site.options().open(FOLDER).unwrap();
        create(&db);
        add(&db, 0..100);
        db.close().unwrap();
        let stale = site.copy();
        let db = site.open();
        archive(&db);
        match purges {
            true => drop(db.drop_collection("things", true).unwrap()),
            false => erase(&db, "k17"),
        }
        let db = recovered(&stale);
        take_over(&db);
        archive(&db);
        assert_eq!(db.collections("").unwrap().is_empty(), purges);
        assert!(purges || part(&db).is_some());
        assert_eq!(stale.traces_of(&text_of(17)), [""; 0]);
        assert_clean(&db);
    }
}

#[test]
fn neither_side_of_a_recovery_changes_objects_until_one_takes_over() {
    let site = Site::new(15);
    site.archived(100).close().unwrap();
    let old = site.snapshot();
    let names = site.names();
    let (new, old) = (recovered(&site), old.open());
    for db in [&new, &old] {
        assert!(db.drop_collection("things", true).unwrap_err().detail().contains("--take-over"));
    }
    assert_eq!(site.names(), names);
    take_over(&new);
    archive(&new);
    assert_eq!(site.traces_of("-secret-"), [""; 0]);
}

#[test]
fn a_recovered_replica_logs_the_erasures_that_the_lost_ones_have_made_in_the_archive() {
    for site in [Site::new(12), Site::encrypted(13)] {
        site.archived(100).close().unwrap();
        let stale = site.copy();
        erase(&site.open(), "k17");
        let db = recovered(&stale);
        let things = db.collection("things");
        assert_eq!(things.get("k17").unwrap_err().code(), Code::Erased);
        things.get("k16").unwrap().unwrap();
        take_over(&db);
        erase(&db, "k18");
        assert_eq!(records(&db).unwrap().len(), 98);
        db.close().unwrap();
        assert_clean(&stale.open());
        assert_eq!(stale.traces_of(&text_of(17)), [""; 0]);
    }
}

#[test]
fn a_late_replica_takes_an_object_only_when_it_has_the_erasure_that_explains_it() {
    let first = Site::new(4);
    let db = first.options().open(FOLDER).unwrap();
    create(&db);
    add(&db, 0..100);
    db.close().unwrap();
    let local = first.copy();
    archive(&first.open());
    erase(&first.open(), "k17");

    let db = local.open();
    let objects = first.names();
    take_over(&db);
    let error = db.database().archive().move_due(&mut || {}).unwrap_err();
    assert!(error.detail().contains("has no erasure of it"), "{error}");
    erase(&db, "k17");
    archive(&db);
    assert_eq!(part(&db).unwrap().segments, part(&first.open()).unwrap().segments);
    assert_eq!(first.names(), objects, "the other replica's objects are used");
    assert_eq!(local.traces_of(&text_of(17)), [""; 0]);
    assert_clean(&db);
}

#[test]
fn an_erasure_that_was_interrupted_cleans_the_indexes_after_another_replica_has_replaced_the_object()
 {
    let first = Site::new(5);
    let db = first.archived(100);
    let all = moments(&first.machine, || erase(&db, "k17"));
    // The first image with the erasure has it only in the log.
    let mut sites = all
        .into_iter()
        .map(|disk| Site { machine: first.machine.with_disk(disk, 1), ..first.with_own_archive() });
    let is_erased = |site: &Site| {
        let found = site.open().collection("things").get("k17");
        found.is_err_and(|error| error.code() == Code::Erased)
    };
    let late = sites.find(is_erased).unwrap();
    assert_eq!(late.traces_of(&text_of(17)), [""; 0]);
    assert_clean(&late.open());
}

#[test]
fn a_purge_reaches_the_archive_also_after_an_outage() {
    for is_away in [false, true] {
        let site = Site::new(6);
        let db = site.archived(100);
        site.stores.state().fail_from_request = is_away.then_some(0);
        assert_eq!(db.drop_collection("things", true).is_err(), is_away);
        db.close().unwrap();
        site.reconnect();
        let db = site.open();
        assert!(site.names().iter().all(|name| name.ends_with(".purged")), "{:?}", site.names());
        assert_eq!(site.traces_of("-secret-"), [""; 0]);
        assert_clean(&db);
    }
}

#[test]
fn personal_keys_and_expired_records_leave_the_archive() {
    let site = Site::new(7);
    let db = site.open();
    let options =
        CollectionOptions::new().block_records(5).personal_keys(true).set("retain_max_days", 1);
    let things = db.create_collection("things", options).unwrap();
    let insert = |n| drop(things.insert((text_of(n), doc! { "n": n })).unwrap());
    (0..60).for_each(insert);
    site.machine.clock.advance_us(20 * 3_600_000_000);
    (60..120).for_each(insert);
    archive(&db);
    erase(&db, &text_of(70));
    site.machine.clock.advance_us(6 * 3_600_000_000);
    db.close().unwrap();
    let db = site.open();
    assert_eq!(db.collection("things").count().unwrap(), 59);
    for n in [0, 31, 59, 70] {
        assert_eq!(site.traces_of(&text_of(n)), [""; 0]);
    }
    assert_clean(&db);
}

#[test]
fn expiry_on_request_fails_if_it_cannot_read_expired_records() {
    let site = Site::new(30);
    let db = site.open();
    let options =
        CollectionOptions::new().revisions(true).block_records(5).set("retain_max_days", 1);
    db.create_collection("things", options).unwrap();
    add(&db, 0..100);
    archive(&db);
    db.close().unwrap();
    let lost = site.names().remove(0);
    let bytes = site.stores.state().objects.remove(&lost).unwrap();
    site.machine.clock.advance_us(30 * 3_600_000_000);
    let db = site.open();
    assert_eq!(db.expire(true).unwrap_err().code(), Code::Corrupt);
    site.stores.state().objects.insert(lost, bytes);
    assert!(db.expire(true).unwrap().is_done);
    assert_eq!(site.traces_of(&text_of(5)), [""; 0]);
}

#[test]
fn a_recovery_refuses_an_empty_mount_point() {
    let site = Site::new(32);
    site.archived(100).close().unwrap();
    site.stores.state().objects.clear();
    let db = site.open();
    let none = &mut |_: &CollectionView| Ok(Positions::default());
    let error = begin_new_generation(&db.database().shard, 5, &ShardDirectory::default(), none)
        .unwrap_err();
    assert!(error.detail().contains("mount it"), "{error}");
}
