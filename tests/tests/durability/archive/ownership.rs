//! Only the owner changes objects, an object store is tested before it is used, and unused objects are
//! deleted on request.

use blockdb::{
    ArchiveOptions, ArchiveReport, ArchiveSettings, Code, Db, EraseOptions, Error, Result,
};
use blockdb_tests::simulation::DB_DIR;

use super::erasing::erase;
use super::{
    ARCHIVE_URL, ArchiveFixture, all_records, archive_info, assert_verifies_clean,
    create_things_collection, immediate_archive_settings, move_due_segments, put_records,
    secret_text, take_over_archive, unarchive_settings, verify,
};

pub(super) fn try_erase(db: &Db, key: &str) -> Result<()> {
    let options = EraseOptions { reason: "asked".into(), ..Default::default() };
    db.collection("things").erase(&[key], &options).map(drop)
}

fn move_segments_error(db: &Db) -> Error {
    db.database().archive().move_due_segments(&mut || {}).unwrap_err()
}

pub(super) fn clean_archive(db: &Db, confirm: bool) -> Result<ArchiveReport> {
    db.archive(&ArchiveOptions { clean: true, confirm, ..Default::default() })
}

fn unused_object_count(report: &ArchiveReport) -> usize {
    report.unused.iter().map(|it| it.objects as usize).sum()
}

/// Copies all objects to another object store, as an operator does.
pub(super) fn copy_objects(fixture: &ArchiveFixture, target_url: &str) {
    let objects = fixture.object_stores.state().objects.clone();
    fixture
        .object_stores
        .state()
        .objects
        .extend(objects.into_iter().map(|(name, it)| (name.replace(ARCHIVE_URL, target_url), it)));
}

#[test]
fn a_copy_of_the_folder_changes_no_object_until_it_takes_over() {
    let fixture = ArchiveFixture::new(1);
    fixture.open_with_archived_records(100).close().unwrap();
    let copy = fixture.with_copied_folder();
    let objects = fixture.object_stores.state().objects.clone();
    let copy_db = copy.open();
    put_records(&copy_db, 100..200);
    for error in [try_erase(&copy_db, "k17").unwrap_err(), move_segments_error(&copy_db)] {
        assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
        assert!(error.detail().contains("archive --take-over"), "{error}");
    }
    assert_eq!(clean_archive(&copy_db, true).unwrap_err().code(), Code::PreconditionFailed);
    copy_db.close().unwrap();
    let purging_db = fixture.with_copied_folder().open();
    purging_db.drop_collection("things", true).unwrap_err();
    purging_db.close().unwrap();
    assert_eq!(fixture.object_stores.state().objects, objects);
    let db = fixture.open();
    assert_eq!(all_records(&db).unwrap().len(), 100);
    erase(&db, "k33");

    let copy_db = copy.open();
    take_over_archive(&copy_db);
    // Its objects lack a document for which it has no erasure, and it says which.
    assert!(
        copy_db.collection("things").get("k33").unwrap_err().detail().contains("erase it here too")
    );
    erase(&copy_db, "k33");
    assert_eq!([17, 33].map(|n| copy.files_containing(&secret_text(n)).len()), [0, 0]);
    assert_verifies_clean(&copy_db);
    assert!(db.drop_collection("things", true).unwrap_err().detail().contains("--take-over"));
}

#[test]
fn a_copy_reads_all_but_the_document_that_the_owner_has_erased() {
    for fixture in [ArchiveFixture::new(2), ArchiveFixture::encrypted(3)] {
        fixture.open_with_archived_records(100).close().unwrap();
        let copy = fixture.with_copied_folder();
        let db = fixture.open();
        let seq = db.collection("things").get("k17").unwrap().unwrap().seq;
        erase(&db, "k17");
        let copy_db = copy.open();
        let things = copy_db.collection("things");
        things.get("k16").unwrap().unwrap();
        things.get("k18").unwrap().unwrap();
        for error in
            [things.get("k17").err(), all_records(&copy_db).err(), copy_db.backup("/backup").err()]
        {
            let error = error.unwrap();
            assert_eq!(error.code(), Code::Corrupt, "{error}");
            assert!(error.detail().contains(&format!("record {seq}")), "{error}");
        }
        assert!(verify(&copy_db).unwrap().faults.iter().any(|fault| fault.seq == Some(seq)));
    }
}

#[test]
fn a_copy_with_another_place_has_nothing_to_do_with_that_of_its_original() {
    let fixture = ArchiveFixture::new(13);
    fixture.open_with_archived_records(100).close().unwrap();
    let copy = fixture.with_copied_folder();
    let objects = fixture.object_stores.state().objects.clone();
    move_due_segments(&copy.open_with(unarchive_settings()));
    let db = copy
        .open_with(ArchiveSettings { place: "s3://new".into(), ..immediate_archive_settings() });
    move_due_segments(&db);
    erase(&db, "k17");
    take_over_archive(&db);
    clean_archive(&db, true).unwrap();
    fixture.object_stores.state().objects.retain(|name, _| name.starts_with(ARCHIVE_URL));
    assert_eq!(fixture.object_stores.state().objects, objects);
}

#[test]
fn a_copy_with_its_own_copy_of_the_objects_takes_over_only_these() {
    let fixture = ArchiveFixture::new(20);
    fixture.open_with_archived_records(100).close().unwrap();
    let copy = fixture.with_copied_folder();
    let objects = fixture.object_stores.state().objects.clone();
    copy_objects(&fixture, "s3://new");
    let db = copy
        .open_with(ArchiveSettings { place: "s3://new".into(), ..immediate_archive_settings() });
    take_over_archive(&db);
    take_over_archive(&db);
    erase(&db, "k17");
    move_due_segments(&db);
    clean_archive(&db, true).unwrap();
    assert_verifies_clean(&db);
    fixture.object_stores.state().objects.retain(|name, _| name.starts_with(ARCHIVE_URL));
    assert_eq!(fixture.object_stores.state().objects, objects);
}

#[test]
fn an_object_that_was_lost_before_a_purge_does_not_stop_a_clean_up() {
    let fixture = ArchiveFixture::new(21);
    let db = fixture.open_with_archived_records(100);
    let lost_object_name = fixture.object_names().remove(0);
    fixture.object_stores.state().objects.remove(&lost_object_name);
    db.drop_collection("things", true).unwrap();
    let remaining_count = fixture.object_names().len() as u64;
    assert_eq!(clean_archive(&db, true).unwrap().checked, remaining_count);
}

#[test]
fn a_copy_continues_only_the_backups_that_it_has_begun() {
    let fixture = ArchiveFixture::new(14);
    let db = fixture.open_with_archived_records(100);
    db.backup("/backup").unwrap();
    db.close().unwrap();
    let db = fixture.with_copied_folder().open_with(unarchive_settings());
    move_due_segments(&db);
    clean_archive(&db, true).unwrap();
    assert_eq!(db.backup("/backup").unwrap_err().code(), Code::PreconditionFailed);
    db.backup("/own").and_then(|_| db.backup("/own")).unwrap();
    super::succession::take_over_folders_named_in_report(&db);
    db.backup("/backup").unwrap();
}

#[test]
fn an_object_from_before_an_erasure_replaces_a_lost_one() {
    for fixture in [ArchiveFixture::new(15), ArchiveFixture::encrypted(16)] {
        let db = fixture.open_with_archived_records(100);
        let name = fixture.object_names().remove(0);
        let old_objects = fixture.object_stores.state().objects.clone();
        erase(&db, "k5");
        erase(&db, "k6");
        let before = all_records(&db).unwrap();
        let lost_object_name = fixture.object_names().remove(0);
        fixture.object_stores.state().objects.remove(&lost_object_name);
        fixture.object_stores.state().objects.insert(name.clone(), old_objects[&name].clone());
        assert!(try_erase(&db, "k5").unwrap_err().detail().contains("--clean --yes"));
        assert!(clean_archive(&db, false).unwrap_err().detail().contains("--clean --yes"));
        clean_archive(&db, true).unwrap();
        assert_eq!(
            (all_records(&db).unwrap(), fixture.files_containing(&secret_text(5)).len()),
            (before, 0)
        );
        assert_verifies_clean(&db);
    }
}

#[test]
fn the_same_bucket_in_an_earlier_service_is_a_former_place() {
    let fixture = ArchiveFixture::new(17);
    let settings_for_endpoint = |endpoint: &str| ArchiveSettings {
        endpoint: endpoint.into(),
        ..immediate_archive_settings()
    };
    let db = fixture.open_with(settings_for_endpoint("one/"));
    create_things_collection(&db);
    put_records(&db, 0..100);
    move_due_segments(&db);
    db.close().unwrap();
    let objects = fixture.object_stores.state().objects.clone();
    fixture
        .object_stores
        .state()
        .objects
        .extend(objects.into_iter().map(|(name, it)| (name.replace("one/", "two/"), it)));
    let db = fixture.open_with(settings_for_endpoint("two/"));
    erase(&db, "k17");
    assert_eq!(fixture.files_containing(&secret_text(17)), [""; 0]);
    clean_archive(&db, true).unwrap();
    assert!(fixture.object_stores.state().objects.keys().all(|name| name.starts_with("two/")));
    assert_verifies_clean(&db);
}

#[test]
fn an_empty_mount_point_does_not_confirm_a_removal() {
    let fixture = ArchiveFixture::new(18);
    fixture.open_with_archived_records(100).close().unwrap();
    let db = fixture.open_with(unarchive_settings());
    move_due_segments(&db);
    let unmounted_objects = std::mem::take(&mut fixture.object_stores.state().objects);
    assert!(try_erase(&db, "k17").unwrap_err().detail().contains("mounted"));
    fixture.object_stores.state().objects = unmounted_objects;
    fixture.machine.clock.advance_us(10_000_000);
    db.database().shard.run_background().unwrap();
    assert_eq!(fixture.files_containing(&secret_text(17)), [""; 0]);
}

#[test]
fn a_moved_folder_takes_over_its_former_places_too() {
    let fixture = ArchiveFixture::new(19);
    fixture.open_with_archived_records(100).close().unwrap();
    copy_objects(&fixture, "s3://new");
    let settings = ArchiveSettings { place: "s3://new".into(), ..immediate_archive_settings() };
    move_due_segments(&fixture.open_with(settings.clone()));
    let moved = fixture.with_copied_folder();
    let db = moved.open_with(settings);
    take_over_archive(&db);
    erase(&db, "k17");
    assert_eq!(moved.files_containing(&secret_text(17)), [""; 0]);
}

#[test]
fn neither_of_two_snapshots_deletes_until_one_takes_over() {
    let fixture = ArchiveFixture::new(4);
    fixture.open_with_archived_records(100).close().unwrap();
    let snapshot_fixture = fixture.with_disk_snapshot();
    let names = fixture.object_names();
    let first = snapshot_fixture.open();
    let second = fixture.open();
    move_due_segments(&first);
    assert!(move_segments_error(&second).detail().contains("two copies"));
    for db in [&first, &second] {
        assert_eq!(try_erase(db, "k17").unwrap_err().code(), Code::PreconditionFailed);
    }
    assert_eq!(fixture.object_names(), names);

    take_over_archive(&second);
    try_erase(&first, "k17").unwrap_err();
    erase(&second, "k17");
    assert_eq!(fixture.files_containing(&secret_text(17)), [""; 0]);
}

#[test]
fn an_unsuitable_object_store_stops_moves_and_nothing_else() {
    for cause in ["If-None-Match", "object lock"] {
        let fixture = ArchiveFixture::new(5);
        let db = fixture.open();
        fixture.object_stores.state().allows_overwrite = cause == "If-None-Match";
        fixture.object_stores.state().has_object_lock = cause == "object lock";
        create_things_collection(&db);
        put_records(&db, 0..100);
        assert!(move_segments_error(&db).detail().contains(cause));
        assert!(db.database().shard.archive_failure().unwrap().1.contains(cause));
        assert_eq!((fixture.object_names().len(), all_records(&db).unwrap().len()), (0, 100));
    }
    let fixture = ArchiveFixture::new(6);
    let db_with_store_in_own_folder = fixture.open_with(ArchiveSettings {
        place: format!("{DB_DIR}/old"),
        ..immediate_archive_settings()
    });
    assert!(
        move_segments_error(&db_with_store_in_own_folder)
            .detail()
            .contains("outside of the folder")
    );
}

#[test]
fn no_segment_moves_to_a_place_that_is_not_mounted() {
    let fixture = ArchiveFixture::new(7);
    let db = fixture.open_with_archived_records(100);
    let unmounted_objects = std::mem::take(&mut fixture.object_stores.state().objects);
    put_records(&db, 100..200);
    assert!(move_segments_error(&db).detail().contains("mounted"));
    assert!(fixture.object_stores.state().objects.is_empty());
    fixture.object_stores.state().objects = unmounted_objects;
    move_due_segments(&db);
    assert_eq!(all_records(&db).unwrap().len(), 200);
}

#[test]
fn an_erasure_removes_interrupted_writes_and_the_versions_of_deleted_objects() {
    let fixture = ArchiveFixture::new(8);
    fixture.open_with_archived_records(100).close().unwrap();
    let name = fixture.object_names().remove(0);
    let content = fixture.object_stores.state().objects[&name].clone();
    let prefix = name.rsplit_once('/').unwrap().0;
    fixture.object_stores.state().leftover_data.insert(format!("{prefix}/.blockdb-put-1"), content);
    let db = fixture.open();
    erase(&db, "k5");
    assert!(fixture.object_stores.state().leftover_data.is_empty());
    db.close().unwrap();

    let db = fixture.open_with(unarchive_settings());
    move_due_segments(&db);
    let deleted = fixture
        .object_names()
        .into_iter()
        .map(|name| fixture.object_stores.state().objects.remove_entry(&name).unwrap());
    let deleted = deleted.collect();
    fixture.object_stores.state().leftover_data = deleted;
    assert!(!fixture.files_containing(&secret_text(33)).is_empty());
    erase(&db, "k33");
    assert_eq!(fixture.files_containing(&secret_text(33)), [""; 0]);
}

#[test]
fn only_unused_objects_are_deleted_and_only_after_a_confirmation() {
    let fixture = ArchiveFixture::new(9);
    let db = fixture.open_with_archived_records(100);
    let old_objects = fixture.object_stores.state().objects.clone();
    erase(&db, "k17");
    let used_object_names = fixture.object_names();
    let replaced = old_objects.into_iter().filter(|(name, _)| name.ends_with(".1"));
    fixture.object_stores.state().objects.extend(replaced);
    let report = clean_archive(&db, false).unwrap();
    assert_eq!(
        (unused_object_count(&report), report.checked, fixture.object_names().len()),
        (1, used_object_names.len() as u64, used_object_names.len() + 1)
    );
    assert!(report.notes.concat().contains("older backups"), "{report:?}");

    let (name, intact_bytes) =
        fixture.object_stores.state().objects.remove_entry(&used_object_names[1]).unwrap();
    assert_eq!(clean_archive(&db, true).unwrap_err().code(), Code::Corrupt);
    fixture.object_stores.state().objects.insert(name, intact_bytes);
    assert_eq!(fixture.object_names().len(), used_object_names.len() + 1);
    assert!(clean_archive(&db, true).unwrap().is_deleted);
    assert_eq!(fixture.object_names(), used_object_names);
    db.close().unwrap();

    let db = fixture.open_with(unarchive_settings());
    move_due_segments(&db);
    assert_eq!(unused_object_count(&clean_archive(&db, true).unwrap()), used_object_names.len());
    assert!(fixture.object_stores.state().objects.is_empty());
    assert_verifies_clean(&db);
}

#[test]
fn a_new_place_is_compared_before_the_old_one_counts_as_unused() {
    let fixture = ArchiveFixture::new(10);
    fixture.open_with_archived_records(100).close().unwrap();
    let count = fixture.object_names().len();
    copy_objects(&fixture, "s3://new");
    let name =
        fixture.object_names().into_iter().filter(|it| it.starts_with("s3://new")).nth(2).unwrap();
    let intact_bytes = fixture.object_stores.state().objects[&name].clone();
    fixture.object_stores.state().objects.insert(name.clone(), intact_bytes.slice(..100));
    let db = fixture
        .open_with(ArchiveSettings { place: "s3://new".into(), ..immediate_archive_settings() });
    assert!(move_segments_error(&db).to_string().contains(&name));
    assert!(unused_object_count(&clean_archive(&db, false).unwrap()) < count);
    assert_eq!(archive_info(&db).unwrap().place, ARCHIVE_URL);
    assert_verifies_clean(&db);

    fixture.object_stores.state().objects.insert(name, intact_bytes);
    move_due_segments(&db);
    erase(&db, "k17");
    assert_eq!(
        fixture.files_containing(&secret_text(17)),
        [""; 0],
        "erasures reach the former place"
    );
    assert_eq!(unused_object_count(&clean_archive(&db, true).unwrap()), count);
    assert!(fixture.object_stores.state().objects.keys().all(|name| name.starts_with("s3://new")));
    assert_verifies_clean(&db);
}

#[test]
fn objects_of_an_earlier_move_do_not_pass_for_copies() {
    for fixture in [ArchiveFixture::new(42), ArchiveFixture::encrypted(43)] {
        fixture.open_with_archived_records(100).close().unwrap();
        let db = fixture.open_with(unarchive_settings());
        move_due_segments(&db);
        erase(&db, "k17");
        db.close().unwrap();
        let open_with_new_store = || {
            fixture.open_with(ArchiveSettings {
                place: "s3://new".into(),
                ..immediate_archive_settings()
            })
        };
        let db = open_with_new_store();
        put_records(&db, 100..150);
        move_due_segments(&db);
        let before = all_records(&db).unwrap();
        db.close().unwrap();

        let db = fixture.open();
        assert_eq!(all_records(&db).unwrap(), before);
        move_due_segments(&db);
        for number in [16, 18, 33] {
            erase(&db, &format!("k{number}"));
            assert_eq!(fixture.files_containing(&secret_text(number)), [""; 0]);
        }
        assert_verifies_clean(&db);
        db.close().unwrap();
        assert_verifies_clean(&open_with_new_store());
    }
}

#[test]
fn a_second_address_of_the_same_place_makes_no_object_unused() {
    let fixture = ArchiveFixture::new(11);
    fixture.open_with_archived_records(100).close().unwrap();
    let db = fixture.open_with(ArchiveSettings {
        place: format!("{ARCHIVE_URL}/"),
        ..immediate_archive_settings()
    });
    move_due_segments(&db);
    db.close().unwrap();
    let db = fixture.open_with(ArchiveSettings {
        place: format!("{ARCHIVE_URL}/"),
        ..immediate_archive_settings()
    });
    assert_eq!(unused_object_count(&clean_archive(&db, true).unwrap()), 0);
    erase(&db, "k17");
    assert_verifies_clean(&db);
}

#[test]
fn a_restored_database_deletes_the_objects_of_its_original_only_when_they_are_named() {
    let fixture = ArchiveFixture::new(12);
    let db = fixture.open_with_archived_records(100);
    db.backup("/backup").unwrap();
    let original_object_names = fixture.object_names();
    fixture
        .options()
        .archive(immediate_archive_settings())
        .restore("/backup", "/restored", &[])
        .unwrap();
    let restored_db =
        fixture.options().archive(immediate_archive_settings()).open("/restored").unwrap();
    let report = clean_archive(&restored_db, true).unwrap();
    let folder = original_object_names[0].split('/').nth(4).unwrap().to_owned();
    assert_eq!(unused_object_count(&report), 0);
    assert!(report.notes.concat().contains(&format!("--take-over {folder}")), "{report:?}");

    let options =
        ArchiveOptions { take_over: true, folder: Some(folder), clean: true, confirm: true };
    let preview =
        restored_db.archive(&ArchiveOptions { confirm: false, ..options.clone() }).unwrap();
    assert_eq!(
        (
            unused_object_count(&preview),
            unused_object_count(&clean_archive(&restored_db, true).unwrap())
        ),
        (original_object_names.len(), 0)
    );
    erase(&db, "k17");
    assert_eq!(
        unused_object_count(&restored_db.archive(&options).unwrap()),
        original_object_names.len()
    );
    assert!(fixture.object_names().iter().all(|name| !original_object_names.contains(name)));
    assert_verifies_clean(&restored_db);
}
