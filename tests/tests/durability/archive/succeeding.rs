//! A copied or moved folder gets only the places and backups of the folder that it replaces.

use blockdb::internals::archive::CLAIMS_FILE;
use blockdb::{ArchiveOptions, ArchiveSettings, Code, Db};
use blockdb_tests::simulation::FOLDER;

use super::erasing::erase;
use super::owning::{clean, copy_objects};
use super::{PLACE, Site, archive, assert_clean, at_once, back, take_over, text_of};

fn new_place() -> ArchiveSettings {
    ArchiveSettings { place: "s3://new".into(), ..at_once() }
}

/// Takes the archive over, and then each folder that the notes name.
pub(super) fn follow_notes(db: &Db) {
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
    let site = Site::new(40);
    let db = site.archived(100);
    db.backup("/original").unwrap();
    db.close().unwrap();
    let copy = site.copy();
    let objects = site.stores.state().objects.clone();
    archive(&copy.open_with(back()));
    let db = copy.open_with(new_place());
    archive(&db);
    db.backup("/own").unwrap();
    db.close().unwrap();

    let moved = copy.snapshot();
    moved.machine.disk.set_volume(2);
    let db = moved.open_with(new_place());
    take_over(&db);
    erase(&db, "k17");
    clean(&db, true).unwrap();
    db.backup("/own").unwrap();
    assert_eq!(db.backup("/original").unwrap_err().code(), Code::PreconditionFailed);
    site.stores.state().objects.retain(|name, _| name.starts_with(PLACE));
    assert_eq!(site.stores.state().objects, objects);
}

#[test]
fn a_folder_that_moves_with_its_archive_gets_the_old_place_and_the_backup_when_it_names_the_place()
{
    for is_gone in [false, true] {
        let site = Site::new(41);
        let db = site.archived(100);
        db.backup("/backup").unwrap();
        db.close().unwrap();
        copy_objects(&site, "s3://new");
        site.stores.state().objects.retain(|name, _| !is_gone || !name.starts_with(PLACE));
        let moved = site.copy();
        let db = moved.open_with(new_place());
        take_over(&db);
        archive(&db);
        erase(&db, "k17");
        assert_eq!(db.backup("/backup").unwrap_err().code(), Code::PreconditionFailed);
        assert!(clean(&db, true).unwrap().notes.concat().contains("erasures here do not reach it"));

        follow_notes(&db);
        db.backup("/backup").unwrap();
        assert_eq!(moved.traces_of(&text_of(17)), [""; 0]);
        assert_eq!(clean(&db, false).unwrap().notes, [""; 0]);
        assert_clean(&db);
    }
}

#[test]
fn a_folder_that_has_given_up_its_archive_continues_its_backup() {
    let site = Site::new(42);
    site.archived(100).close().unwrap();
    site.machine.clock.advance_us(60_000_000);
    let moved = site.copy();
    let db = moved.open();
    take_over(&db);
    db.backup("/backup").unwrap();
    db.close().unwrap();
    let db = moved.open_with(back());
    archive(&db);
    clean(&db, true).unwrap();
    db.backup("/backup").unwrap();
}

#[test]
fn a_damaged_list_of_places_is_named_until_a_clean_up() {
    let site = Site::new(43);
    site.archived(100).close().unwrap();
    site.machine.disk.write_file(format!("{FOLDER}/{CLAIMS_FILE}"), b"");
    let db = site.open();
    take_over(&db);
    for (confirm, is_named) in [(false, true), (true, true), (false, false)] {
        assert_eq!(clean(&db, confirm).unwrap().notes.concat().contains("was damaged"), is_named);
    }
}
