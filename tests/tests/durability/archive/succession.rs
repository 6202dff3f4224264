//! A copied or moved folder gets only the object stores and backups of the folder that it replaces.

use blockdb::internals::archive::OWNERSHIP_CLAIMS_FILE;
use blockdb::{ArchiveOptions, ArchiveSettings, Code, Db};
use blockdb_tests::simulation::DB_DIR;

use super::erasing::erase;
use super::ownership::{clean_archive, copy_objects};
use super::{
    ARCHIVE_URL, ArchiveFixture, assert_verifies_clean, immediate_archive_settings,
    move_due_segments, secret_text, take_over_archive, unarchive_settings,
};

fn new_store_settings() -> ArchiveSettings {
    ArchiveSettings { place: "s3://new".into(), ..immediate_archive_settings() }
}

/// Takes the archive over, and then each folder of another copy that the notes of the report name.
pub(super) fn take_over_folders_named_in_report(db: &Db) {
    let options = ArchiveOptions { take_over: true, ..Default::default() };
    for note in db.archive(&options).unwrap().notes {
        let Some((_, name)) = note.split_once("--take-over '") else { continue };
        let folder = Some(name.trim_end_matches("'`").to_owned());
        db.archive(&ArchiveOptions { folder, clean: true, confirm: true, take_over: true })
            .unwrap();
    }
}

#[test]
fn an_independent_copy_that_is_moved_leaves_its_original_alone() {
    let fixture = ArchiveFixture::new(40);
    let db = fixture.open_with_archived_records(100);
    db.backup("/original").unwrap();
    db.close().unwrap();
    let copy = fixture.with_copied_folder();
    let objects = fixture.object_stores.state().objects.clone();
    move_due_segments(&copy.open_with(unarchive_settings()));
    let db = copy.open_with(new_store_settings());
    move_due_segments(&db);
    db.backup("/own").unwrap();
    db.close().unwrap();

    let moved = copy.with_disk_snapshot();
    moved.machine.disk.set_volume_id(2);
    let db = moved.open_with(new_store_settings());
    take_over_archive(&db);
    erase(&db, "k17");
    clean_archive(&db, true).unwrap();
    db.backup("/own").unwrap();
    assert_eq!(db.backup("/original").unwrap_err().code(), Code::PreconditionFailed);
    fixture.object_stores.state().objects.retain(|name, _| name.starts_with(ARCHIVE_URL));
    assert_eq!(fixture.object_stores.state().objects, objects);
}

#[test]
fn a_folder_that_moves_with_its_archive_gets_the_old_place_and_the_backup_when_it_names_the_place()
{
    for is_old_store_gone in [false, true] {
        let fixture = ArchiveFixture::new(41);
        let db = fixture.open_with_archived_records(100);
        db.backup("/backup").unwrap();
        db.close().unwrap();
        copy_objects(&fixture, "s3://new");
        fixture
            .object_stores
            .state()
            .objects
            .retain(|name, _| !is_old_store_gone || !name.starts_with(ARCHIVE_URL));
        let moved = fixture.with_copied_folder();
        let db = moved.open_with(new_store_settings());
        take_over_archive(&db);
        move_due_segments(&db);
        erase(&db, "k17");
        assert_eq!(db.backup("/backup").unwrap_err().code(), Code::PreconditionFailed);
        assert!(
            clean_archive(&db, true)
                .unwrap()
                .notes
                .concat()
                .contains("erasures here do not reach it")
        );

        take_over_folders_named_in_report(&db);
        db.backup("/backup").unwrap();
        assert_eq!(moved.files_containing(&secret_text(17)), [""; 0]);
        assert_eq!(clean_archive(&db, false).unwrap().notes, [""; 0]);
        assert_verifies_clean(&db);
    }
}

#[test]
fn a_folder_that_has_given_up_its_archive_continues_its_backup() {
    let fixture = ArchiveFixture::new(42);
    fixture.open_with_archived_records(100).close().unwrap();
    fixture.machine.clock.advance_us(60_000_000);
    let moved = fixture.with_copied_folder();
    let db = moved.open();
    take_over_archive(&db);
    db.backup("/backup").unwrap();
    db.close().unwrap();
    let db = moved.open_with(unarchive_settings());
    move_due_segments(&db);
    clean_archive(&db, true).unwrap();
    db.backup("/backup").unwrap();
}

#[test]
fn a_damaged_list_of_object_stores_is_named_until_a_clean_up() {
    let fixture = ArchiveFixture::new(43);
    fixture.open_with_archived_records(100).close().unwrap();
    fixture.machine.disk.write_file(format!("{DB_DIR}/{OWNERSHIP_CLAIMS_FILE}"), b"");
    let db = fixture.open();
    take_over_archive(&db);
    for (confirm, is_named) in [(false, true), (true, true), (false, false)] {
        assert_eq!(
            clean_archive(&db, confirm).unwrap().notes.concat().contains("was damaged"),
            is_named
        );
    }
}
