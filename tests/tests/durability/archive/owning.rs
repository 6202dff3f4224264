//! Only the owner changes objects, a place is tested before it is used, and unused objects are deleted on request.

use blockdb::{
    ArchiveOptions, ArchiveReport, ArchiveSettings, Code, Db, EraseOptions, Error, Result,
};
use blockdb_tests::simulation::FOLDER;

use super::erasing::erase;
use super::{
    PLACE, Site, add, archive, assert_clean, at_once, back, create, part, records, take_over,
    text_of, verify,
};

pub(super) fn try_erase(db: &Db, key: &str) -> Result<()> {
    let options = EraseOptions { reason: "asked".into(), ..Default::default() };
    db.collection("things").erase(&[key], &options).map(drop)
}

fn moving_error(db: &Db) -> Error {
    db.database().archive().move_due(&mut || {}).unwrap_err()
}

pub(super) fn clean(db: &Db, confirm: bool) -> Result<ArchiveReport> {
    db.archive(&ArchiveOptions { clean: true, confirm, ..Default::default() })
}

fn unused(report: &ArchiveReport) -> usize {
    report.unused.iter().map(|it| it.objects as usize).sum()
}

/// Copies all objects to `place`, as an operator does.
pub(super) fn copy_objects(site: &Site, place: &str) {
    let objects = site.stores.state().objects.clone();
    site.stores
        .state()
        .objects
        .extend(objects.into_iter().map(|(name, it)| (name.replace(PLACE, place), it)));
}

#[test]
fn a_copy_of_the_folder_changes_no_object_until_it_takes_over() {
    let site = Site::new(1);
    site.archived(100).close().unwrap();
    let copy = site.copy();
    let objects = site.stores.state().objects.clone();
    let staging = copy.open();
    add(&staging, 100..200);
    for error in [try_erase(&staging, "k17").unwrap_err(), moving_error(&staging)] {
        assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
        assert!(error.detail().contains("archive --take-over"), "{error}");
    }
    assert_eq!(clean(&staging, true).unwrap_err().code(), Code::PreconditionFailed);
    staging.close().unwrap();
    let purging = site.copy().open();
    purging.drop_collection("things", true).unwrap_err();
    purging.close().unwrap();
    assert_eq!(site.stores.state().objects, objects);
    let db = site.open();
    assert_eq!(records(&db).unwrap().len(), 100);
    erase(&db, "k33");

    let staging = copy.open();
    take_over(&staging);
    // Its objects lack a document for which it has no erasure, and it says which.
    assert!(
        staging.collection("things").get("k33").unwrap_err().detail().contains("erase it here too")
    );
    erase(&staging, "k33");
    assert_eq!([17, 33].map(|n| copy.traces_of(&text_of(n)).len()), [0, 0]);
    assert_clean(&staging);
    assert!(db.drop_collection("things", true).unwrap_err().detail().contains("--take-over"));
}

#[test]
fn a_copy_reads_all_but_the_document_that_the_owner_has_erased() {
    for site in [Site::new(2), Site::encrypted(3)] {
        site.archived(100).close().unwrap();
        let copy = site.copy();
        let db = site.open();
        let seq = db.collection("things").get("k17").unwrap().unwrap().seq;
        erase(&db, "k17");
        let staging = copy.open();
        let things = staging.collection("things");
        things.get("k16").unwrap().unwrap();
        things.get("k18").unwrap().unwrap();
        for error in
            [things.get("k17").err(), records(&staging).err(), staging.backup("/backup").err()]
        {
            let error = error.unwrap();
            assert_eq!(error.code(), Code::Corrupt, "{error}");
            assert!(error.detail().contains(&format!("record {seq}")), "{error}");
        }
        assert!(verify(&staging).unwrap().faults.iter().any(|fault| fault.seq == Some(seq)));
    }
}

#[test]
fn a_copy_with_another_place_has_nothing_to_do_with_that_of_its_original() {
    let site = Site::new(13);
    site.archived(100).close().unwrap();
    let copy = site.copy();
    let objects = site.stores.state().objects.clone();
    archive(&copy.open_with(back()));
    let db = copy.open_with(ArchiveSettings { place: "s3://new".into(), ..at_once() });
    archive(&db);
    erase(&db, "k17");
    take_over(&db);
    clean(&db, true).unwrap();
    site.stores.state().objects.retain(|name, _| name.starts_with(PLACE));
    assert_eq!(site.stores.state().objects, objects);
}

#[test]
fn a_copy_with_its_own_copy_of_the_objects_takes_over_only_these() {
    let site = Site::new(20);
    site.archived(100).close().unwrap();
    let copy = site.copy();
    let objects = site.stores.state().objects.clone();
    copy_objects(&site, "s3://new");
    let db = copy.open_with(ArchiveSettings { place: "s3://new".into(), ..at_once() });
    take_over(&db);
    take_over(&db);
    erase(&db, "k17");
    archive(&db);
    clean(&db, true).unwrap();
    assert_clean(&db);
    site.stores.state().objects.retain(|name, _| name.starts_with(PLACE));
    assert_eq!(site.stores.state().objects, objects);
}

#[test]
fn an_object_that_was_lost_before_a_purge_does_not_stop_a_clean_up() {
    let site = Site::new(21);
    let db = site.archived(100);
    let lost = site.names().remove(0);
    site.stores.state().objects.remove(&lost);
    db.drop_collection("things", true).unwrap();
    let left = site.names().len() as u64;
    assert_eq!(clean(&db, true).unwrap().checked, left);
}

#[test]
fn a_copy_continues_only_the_backups_that_it_has_begun() {
    let site = Site::new(14);
    let db = site.archived(100);
    db.backup("/backup").unwrap();
    db.close().unwrap();
    let db = site.copy().open_with(back());
    archive(&db);
    clean(&db, true).unwrap();
    assert_eq!(db.backup("/backup").unwrap_err().code(), Code::PreconditionFailed);
    db.backup("/own").and_then(|_| db.backup("/own")).unwrap();
    super::succeeding::follow_notes(&db);
    db.backup("/backup").unwrap();
}

#[test]
fn an_object_from_before_an_erasure_replaces_a_lost_one() {
    for site in [Site::new(15), Site::encrypted(16)] {
        let db = site.archived(100);
        let name = site.names().remove(0);
        let old = site.stores.state().objects.clone();
        erase(&db, "k5");
        erase(&db, "k6");
        let before = records(&db).unwrap();
        let lost = site.names().remove(0);
        site.stores.state().objects.remove(&lost);
        site.stores.state().objects.insert(name.clone(), old[&name].clone());
        assert!(try_erase(&db, "k5").unwrap_err().detail().contains("--clean --yes"));
        assert!(clean(&db, false).unwrap_err().detail().contains("--clean --yes"));
        clean(&db, true).unwrap();
        assert_eq!((records(&db).unwrap(), site.traces_of(&text_of(5)).len()), (before, 0));
        assert_clean(&db);
    }
}

#[test]
fn the_same_bucket_in_an_earlier_service_is_a_former_place() {
    let site = Site::new(17);
    let at = |endpoint: &str| ArchiveSettings { endpoint: endpoint.into(), ..at_once() };
    let db = site.open_with(at("one/"));
    create(&db);
    add(&db, 0..100);
    archive(&db);
    db.close().unwrap();
    let objects = site.stores.state().objects.clone();
    site.stores
        .state()
        .objects
        .extend(objects.into_iter().map(|(name, it)| (name.replace("one/", "two/"), it)));
    let db = site.open_with(at("two/"));
    erase(&db, "k17");
    assert_eq!(site.traces_of(&text_of(17)), [""; 0]);
    clean(&db, true).unwrap();
    assert!(site.stores.state().objects.keys().all(|name| name.starts_with("two/")));
    assert_clean(&db);
}

#[test]
fn an_empty_mount_point_does_not_confirm_a_removal() {
    let site = Site::new(18);
    site.archived(100).close().unwrap();
    let db = site.open_with(back());
    archive(&db);
    let share = std::mem::take(&mut site.stores.state().objects);
    assert!(try_erase(&db, "k17").unwrap_err().detail().contains("mounted"));
    site.stores.state().objects = share;
    site.machine.clock.advance_us(10_000_000);
    db.database().shard.run_background().unwrap();
    assert_eq!(site.traces_of(&text_of(17)), [""; 0]);
}

#[test]
fn a_moved_folder_takes_over_its_former_places_too() {
    let site = Site::new(19);
    site.archived(100).close().unwrap();
    copy_objects(&site, "s3://new");
    let settings = ArchiveSettings { place: "s3://new".into(), ..at_once() };
    archive(&site.open_with(settings.clone()));
    let moved = site.copy();
    let db = moved.open_with(settings);
    take_over(&db);
    erase(&db, "k17");
    assert_eq!(moved.traces_of(&text_of(17)), [""; 0]);
}

#[test]
fn neither_of_two_snapshots_deletes_until_one_takes_over() {
    let site = Site::new(4);
    site.archived(100).close().unwrap();
    let twin = site.snapshot();
    let names = site.names();
    let first = twin.open();
    let second = site.open();
    archive(&first);
    assert!(moving_error(&second).detail().contains("two copies"));
    for db in [&first, &second] {
        assert_eq!(try_erase(db, "k17").unwrap_err().code(), Code::PreconditionFailed);
    }
    assert_eq!(site.names(), names);

    take_over(&second);
    try_erase(&first, "k17").unwrap_err();
    erase(&second, "k17");
    assert_eq!(site.traces_of(&text_of(17)), [""; 0]);
}

#[test]
fn an_unfit_place_stops_moves_and_nothing_else() {
    for cause in ["If-None-Match", "object lock"] {
        let site = Site::new(5);
        let db = site.open();
        site.stores.state().allows_overwrite = cause == "If-None-Match";
        site.stores.state().is_locked = cause == "object lock";
        create(&db);
        add(&db, 0..100);
        assert!(moving_error(&db).detail().contains(cause));
        assert!(db.database().shard.archive_problem().unwrap().1.contains(cause));
        assert_eq!((site.names().len(), records(&db).unwrap().len()), (0, 100));
    }
    let site = Site::new(6);
    let inside = site.open_with(ArchiveSettings { place: format!("{FOLDER}/old"), ..at_once() });
    assert!(moving_error(&inside).detail().contains("outside of the folder"));
}

#[test]
fn no_segment_moves_to_a_place_that_is_not_mounted() {
    let site = Site::new(7);
    let db = site.archived(100);
    let share = std::mem::take(&mut site.stores.state().objects);
    add(&db, 100..200);
    assert!(moving_error(&db).detail().contains("mounted"));
    assert!(site.stores.state().objects.is_empty());
    site.stores.state().objects = share;
    archive(&db);
    assert_eq!(records(&db).unwrap().len(), 200);
}

#[test]
fn an_erasure_removes_interrupted_writes_and_the_versions_of_deleted_objects() {
    let site = Site::new(8);
    site.archived(100).close().unwrap();
    let name = site.names().remove(0);
    let content = site.stores.state().objects[&name].clone();
    let shelf = name.rsplit_once('/').unwrap().0;
    site.stores.state().leftovers.insert(format!("{shelf}/.blockdb-put-1"), content);
    let db = site.open();
    erase(&db, "k5");
    assert!(site.stores.state().leftovers.is_empty());
    db.close().unwrap();

    let db = site.open_with(back());
    archive(&db);
    let deleted = site
        .names()
        .into_iter()
        .map(|name| site.stores.state().objects.remove_entry(&name).unwrap());
    let deleted = deleted.collect();
    site.stores.state().leftovers = deleted;
    assert!(!site.traces_of(&text_of(33)).is_empty());
    erase(&db, "k33");
    assert_eq!(site.traces_of(&text_of(33)), [""; 0]);
}

#[test]
fn only_unused_objects_are_deleted_and_only_after_a_confirmation() {
    let site = Site::new(9);
    let db = site.archived(100);
    let old = site.stores.state().objects.clone();
    erase(&db, "k17");
    let used = site.names();
    let replaced = old.into_iter().filter(|(name, _)| name.ends_with(".1"));
    site.stores.state().objects.extend(replaced);
    let report = clean(&db, false).unwrap();
    assert_eq!(
        (unused(&report), report.checked, site.names().len()),
        (1, used.len() as u64, used.len() + 1)
    );
    assert!(report.notes.concat().contains("older backups"), "{report:?}");

    let (name, sound) = site.stores.state().objects.remove_entry(&used[1]).unwrap();
    assert_eq!(clean(&db, true).unwrap_err().code(), Code::Corrupt);
    site.stores.state().objects.insert(name, sound);
    assert_eq!(site.names().len(), used.len() + 1);
    assert!(clean(&db, true).unwrap().is_deleted);
    assert_eq!(site.names(), used);
    db.close().unwrap();

    let db = site.open_with(back());
    archive(&db);
    assert_eq!(unused(&clean(&db, true).unwrap()), used.len());
    assert!(site.stores.state().objects.is_empty());
    assert_clean(&db);
}

#[test]
fn a_new_place_is_compared_before_the_old_one_counts_as_unused() {
    let site = Site::new(10);
    site.archived(100).close().unwrap();
    let count = site.names().len();
    copy_objects(&site, "s3://new");
    let name = site.names().into_iter().filter(|it| it.starts_with("s3://new")).nth(2).unwrap();
    let whole = site.stores.state().objects[&name].clone();
    site.stores.state().objects.insert(name.clone(), whole.slice(..100));
    let db = site.open_with(ArchiveSettings { place: "s3://new".into(), ..at_once() });
    assert!(moving_error(&db).to_string().contains(&name));
    assert!(unused(&clean(&db, false).unwrap()) < count);
    assert_eq!(part(&db).unwrap().place, PLACE);
    assert_clean(&db);

    site.stores.state().objects.insert(name, whole);
    archive(&db);
    erase(&db, "k17");
    assert_eq!(site.traces_of(&text_of(17)), [""; 0], "erasures reach the former place");
    assert_eq!(unused(&clean(&db, true).unwrap()), count);
    assert!(site.stores.state().objects.keys().all(|name| name.starts_with("s3://new")));
    assert_clean(&db);
}

#[test]
fn objects_of_an_earlier_move_do_not_pass_for_copies() {
    for site in [Site::new(42), Site::encrypted(43)] {
        site.archived(100).close().unwrap();
        let db = site.open_with(back());
        archive(&db);
        erase(&db, "k17");
        db.close().unwrap();
        let second = || site.open_with(ArchiveSettings { place: "s3://new".into(), ..at_once() });
        let db = second();
        add(&db, 100..150);
        archive(&db);
        let before = records(&db).unwrap();
        db.close().unwrap();

        let db = site.open();
        assert_eq!(records(&db).unwrap(), before);
        archive(&db);
        for number in [16, 18, 33] {
            erase(&db, &format!("k{number}"));
            assert_eq!(site.traces_of(&text_of(number)), [""; 0]);
        }
        assert_clean(&db);
        db.close().unwrap();
        assert_clean(&second());
    }
}

#[test]
fn a_second_address_of_the_same_place_makes_no_object_unused() {
    let site = Site::new(11);
    site.archived(100).close().unwrap();
    let db = site.open_with(ArchiveSettings { place: format!("{PLACE}/"), ..at_once() });
    archive(&db);
    db.close().unwrap();
    let db = site.open_with(ArchiveSettings { place: format!("{PLACE}/"), ..at_once() });
    assert_eq!(unused(&clean(&db, true).unwrap()), 0);
    erase(&db, "k17");
    assert_clean(&db);
}

#[test]
fn a_restored_database_deletes_the_objects_of_its_original_only_when_they_are_named() {
    let site = Site::new(12);
    let db = site.archived(100);
    db.backup("/backup").unwrap();
    let original = site.names();
    site.options().archive(at_once()).restore("/backup", "/restored", &[]).unwrap();
    let again = site.options().archive(at_once()).open("/restored").unwrap();
    let report = clean(&again, true).unwrap();
    let folder = original[0].split('/').nth(4).unwrap().to_owned();
    assert_eq!(unused(&report), 0);
    assert!(report.notes.concat().contains(&format!("--take-over {folder}")), "{report:?}");

    let options =
        ArchiveOptions { take_over: true, folder: Some(folder), clean: true, confirm: true };
    let preview = again.archive(&ArchiveOptions { confirm: false, ..options.clone() }).unwrap();
    assert_eq!((unused(&preview), unused(&clean(&again, true).unwrap())), (original.len(), 0));
    erase(&db, "k17");
    assert_eq!(unused(&again.archive(&options).unwrap()), original.len());
    assert!(site.names().iter().all(|name| !original.contains(name)));
    assert_clean(&again);
}
