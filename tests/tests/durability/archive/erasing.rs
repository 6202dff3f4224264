//! Erasures and purges. A copy of the disk is like a second replica: it has the same stubs, and shares the
//! objects. A stub is the local file that replaces an archived segment and lists its objects.

use std::sync::{Arc, mpsc};

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::shard::log_generation::forced_recovery::begin_new_generation;
use blockdb::internals::shard::state::CollectionView;
use blockdb::internals::shard::state::directory::ShardDirectory;
use blockdb::proof::Positions;
use blockdb::{Code, CollectionOptions, Db, EraseOptions, doc};

use blockdb_tests::simulation::DB_DIR;

use super::{
    ArchiveFixture, all_records, archive_info, assert_verifies_clean, create_things_collection,
    move_due_segments, put_records, secret_text, take_over_archive, unarchive_settings,
};
use crate::backup::{crashed_machines, snapshot_each_disk_op};

pub(super) fn erase(db: &Db, key: &str) {
    db.collection("things")
        .erase(&[key], &EraseOptions { reason: "asked".into(), ..Default::default() })
        .unwrap();
}

#[test]
fn an_object_that_comes_back_with_an_erased_document_is_named() {
    let fixture = ArchiveFixture::new(11);
    let db = fixture.open_with_archived_records(100);
    let objects_before_erasure = fixture.object_stores.state().objects.clone();
    erase(&db, "k17");
    let names = fixture.object_names();
    let old_name = objects_before_erasure
        .keys()
        .find(|name| name.ends_with(".1") && !names.contains(name))
        .unwrap()
        .clone();
    fixture
        .object_stores
        .state()
        .objects
        .insert(old_name.clone(), objects_before_erasure[&old_name].clone());
    let faults = super::verify(&db).unwrap().faults;
    assert!(faults.len() == 1 && faults[0].file.to_str() == Some(&old_name), "{faults:?}");
    fixture.object_stores.state().objects.remove(&old_name);
    assert_verifies_clean(&db);
}

#[test]
fn an_erasure_replaces_one_object_and_keeps_all_proofs() {
    for fixture in [ArchiveFixture::new(1), ArchiveFixture::encrypted(2)] {
        let db = fixture.open_with_archived_records(200);
        let names = fixture.object_names();
        let created_count_before = fixture.object_stores.state().objects_created;
        erase(&db, "k17");
        assert_eq!(fixture.object_stores.state().objects_created, created_count_before + 1);
        assert_eq!(fixture.object_names().iter().filter(|name| !names.contains(name)).count(), 1);
        assert_eq!(fixture.object_names().len(), names.len());
        assert_eq!(fixture.files_containing(&secret_text(17)), [""; 0]);
        assert_eq!(db.collection("things").get("k17").unwrap_err().code(), Code::Erased);
        db.collection("things").prove("k18").unwrap();
        assert_verifies_clean(&db);
        db.close().unwrap();

        let db = fixture.open_with(unarchive_settings());
        move_due_segments(&db);
        // The objects stay, and erasures still reach them.
        erase(&db, "k33");
        assert_eq!(fixture.files_containing(&secret_text(33)), [""; 0]);
        assert_eq!(all_records(&db).unwrap().len(), 198);
        assert_verifies_clean(&db);
    }
}

#[test]
fn a_crash_at_every_step_of_an_erasure_is_completed_by_the_next_opening() {
    let fixture = ArchiveFixture::new(3);
    let db = fixture.open_with_archived_records(80);
    let (sender, receiver) = mpsc::channel();
    let stores = fixture.object_stores.clone();
    fixture.machine.disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _| {
        sender.send((disk.process_crash_image(), stores.state().objects.clone())).unwrap();
    })));
    erase(&db, "k17");
    fixture.machine.disk.set_observer(None);
    let (disks, objects): (Vec<_>, Vec<_>) = receiver.try_iter().unzip();
    for (crash_point, machine) in crashed_machines(&fixture.machine, disks) {
        // Both generations exist between the upload and the deletion.
        let crashed = ArchiveFixture { machine, object_stores: Default::default() };
        crashed.object_stores.state().objects =
            objects[crash_point..].iter().take(2).flat_map(Clone::clone).collect();
        let db = crashed.open();
        if db.collection("things").get("k17").is_err() {
            assert_eq!(crashed.files_containing(&secret_text(17)), [""; 0], "moment {crash_point}");
        }
        assert_verifies_clean(&db);
    }
}

/// Continues the logs under new origins, and opens the database again.
fn force_recovery(fixture: &ArchiveFixture) -> Db {
    let db = fixture.open();
    let no_missed_erasures = &mut |_: &CollectionView| Ok(Positions::default());
    begin_new_generation(&db.database().shard, 5, &ShardDirectory::default(), no_missed_erasures)
        .unwrap();
    db.close().unwrap();
    fixture.open()
}

#[test]
fn a_recovered_replica_repeats_what_was_removed_from_segments_that_it_has_not_moved() {
    for should_purge in [false, true] {
        let fixture = ArchiveFixture::new(14);
        let db = fixture.options().open(DB_DIR).unwrap();
        create_things_collection(&db);
        put_records(&db, 0..100);
        db.close().unwrap();
        let stale_replica = fixture.with_copied_folder();
        let db = fixture.open();
        move_due_segments(&db);
        match should_purge {
            true => drop(db.drop_collection("things", true).unwrap()),
            false => erase(&db, "k17"),
        }
        let db = force_recovery(&stale_replica);
        take_over_archive(&db);
        move_due_segments(&db);
        assert_eq!(db.collections("").unwrap().is_empty(), should_purge);
        assert!(should_purge || archive_info(&db).is_some());
        assert_eq!(stale_replica.files_containing(&secret_text(17)), [""; 0]);
        assert_verifies_clean(&db);
    }
}

#[test]
fn neither_side_of_a_recovery_changes_objects_until_one_takes_over() {
    let fixture = ArchiveFixture::new(15);
    fixture.open_with_archived_records(100).close().unwrap();
    let old = fixture.with_disk_snapshot();
    let names = fixture.object_names();
    let (new, old) = (force_recovery(&fixture), old.open());
    for db in [&new, &old] {
        assert!(db.drop_collection("things", true).unwrap_err().detail().contains("--take-over"));
    }
    assert_eq!(fixture.object_names(), names);
    take_over_archive(&new);
    move_due_segments(&new);
    assert_eq!(fixture.files_containing("-secret-"), [""; 0]);
}

#[test]
fn a_recovered_replica_logs_the_erasures_that_the_lost_ones_have_made_in_the_archive() {
    for fixture in [ArchiveFixture::new(12), ArchiveFixture::encrypted(13)] {
        fixture.open_with_archived_records(100).close().unwrap();
        let stale_replica = fixture.with_copied_folder();
        erase(&fixture.open(), "k17");
        let db = force_recovery(&stale_replica);
        let things = db.collection("things");
        assert_eq!(things.get("k17").unwrap_err().code(), Code::Erased);
        things.get("k16").unwrap().unwrap();
        take_over_archive(&db);
        erase(&db, "k18");
        assert_eq!(all_records(&db).unwrap().len(), 98);
        db.close().unwrap();
        assert_verifies_clean(&stale_replica.open());
        assert_eq!(stale_replica.files_containing(&secret_text(17)), [""; 0]);
    }
}

#[test]
fn a_late_replica_takes_an_object_only_when_it_has_the_erasure_that_explains_it() {
    let first = ArchiveFixture::new(4);
    let db = first.options().open(DB_DIR).unwrap();
    create_things_collection(&db);
    put_records(&db, 0..100);
    db.close().unwrap();
    let unarchived_replica = first.with_copied_folder();
    move_due_segments(&first.open());
    erase(&first.open(), "k17");

    let db = unarchived_replica.open();
    let objects = first.object_names();
    take_over_archive(&db);
    let error = db.database().archive().move_due_segments(&mut || {}).unwrap_err();
    assert!(error.detail().contains("has no erasure of it"), "{error}");
    erase(&db, "k17");
    move_due_segments(&db);
    assert_eq!(archive_info(&db).unwrap().segments, archive_info(&first.open()).unwrap().segments);
    assert_eq!(first.object_names(), objects, "the other replica's objects are used");
    assert_eq!(unarchived_replica.files_containing(&secret_text(17)), [""; 0]);
    assert_verifies_clean(&db);
}

#[test]
fn an_erasure_that_was_interrupted_cleans_the_indexes_after_another_replica_has_replaced_the_object()
 {
    let first = ArchiveFixture::new(5);
    let db = first.open_with_archived_records(100);
    let snapshots = snapshot_each_disk_op(&first.machine, || erase(&db, "k17"));
    // The first image with the erasure has it only in the log.
    let mut fixtures = snapshots.into_iter().map(|disk| ArchiveFixture {
        machine: first.machine.with_disk(disk, 1),
        ..first.with_archive_copy()
    });
    let is_erased = |fixture: &ArchiveFixture| {
        let found = fixture.open().collection("things").get("k17");
        found.is_err_and(|error| error.code() == Code::Erased)
    };
    let interrupted_fixture = fixtures.find(is_erased).unwrap();
    assert_eq!(interrupted_fixture.files_containing(&secret_text(17)), [""; 0]);
    assert_verifies_clean(&interrupted_fixture.open());
}

#[test]
fn a_purge_reaches_the_archive_also_after_an_outage() {
    for is_archive_unreachable in [false, true] {
        let fixture = ArchiveFixture::new(6);
        let db = fixture.open_with_archived_records(100);
        fixture.object_stores.state().first_failing_request = is_archive_unreachable.then_some(0);
        assert_eq!(db.drop_collection("things", true).is_err(), is_archive_unreachable);
        db.close().unwrap();
        fixture.end_outage();
        let db = fixture.open();
        assert!(
            fixture.object_names().iter().all(|name| name.ends_with(".purged")),
            "{:?}",
            fixture.object_names()
        );
        assert_eq!(fixture.files_containing("-secret-"), [""; 0]);
        assert_verifies_clean(&db);
    }
}

#[test]
fn personal_keys_and_expired_records_leave_the_archive() {
    let fixture = ArchiveFixture::new(7);
    let db = fixture.open();
    let options =
        CollectionOptions::new().block_records(5).personal_keys(true).set("retain_max_days", 1);
    let things = db.create_collection("things", options).unwrap();
    let insert = |n| drop(things.insert((secret_text(n), doc! { "n": n })).unwrap());
    (0..60).for_each(insert);
    fixture.machine.clock.advance_us(20 * 3_600_000_000);
    (60..120).for_each(insert);
    move_due_segments(&db);
    erase(&db, &secret_text(70));
    fixture.machine.clock.advance_us(6 * 3_600_000_000);
    db.close().unwrap();
    let db = fixture.open();
    assert_eq!(db.collection("things").count().unwrap(), 59);
    for n in [0, 31, 59, 70] {
        assert_eq!(fixture.files_containing(&secret_text(n)), [""; 0]);
    }
    assert_verifies_clean(&db);
}

#[test]
fn expiry_on_request_fails_if_it_cannot_read_expired_records() {
    let fixture = ArchiveFixture::new(30);
    let db = fixture.open();
    let options =
        CollectionOptions::new().revisions(true).block_records(5).set("retain_max_days", 1);
    db.create_collection("things", options).unwrap();
    put_records(&db, 0..100);
    move_due_segments(&db);
    db.close().unwrap();
    let lost_object_name = fixture.object_names().remove(0);
    let bytes = fixture.object_stores.state().objects.remove(&lost_object_name).unwrap();
    fixture.machine.clock.advance_us(30 * 3_600_000_000);
    let db = fixture.open();
    // The flag confirms the clock, so that expired records are erased and not only counted.
    assert_eq!(db.expire(true).unwrap_err().code(), Code::Corrupt);
    fixture.object_stores.state().objects.insert(lost_object_name, bytes);
    assert!(db.expire(true).unwrap().is_done);
    assert_eq!(fixture.files_containing(&secret_text(5)), [""; 0]);
}

#[test]
fn a_recovery_refuses_an_empty_mount_point() {
    let fixture = ArchiveFixture::new(32);
    fixture.open_with_archived_records(100).close().unwrap();
    fixture.object_stores.state().objects.clear();
    let db = fixture.open();
    let no_missed_erasures = &mut |_: &CollectionView| Ok(Positions::default());
    let error = begin_new_generation(
        &db.database().shard,
        5,
        &ShardDirectory::default(),
        no_missed_erasures,
    )
    .unwrap_err();
    assert!(error.detail().contains("mount it"), "{error}");
}
