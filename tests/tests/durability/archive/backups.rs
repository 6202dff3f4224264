//! Backups copy archived segments, or refer to them on request. A restored database never shares objects with its original.

use blockdb::internals::disk::Vfs;
use blockdb::{ArchiveSettings, Code, Db, doc};
use blockdb_tests::simulation::DB_DIR;

use super::erasing::erase;
use super::{
    ARCHIVE_URL, ArchiveFixture, all_records, archive_info, assert_verifies_clean,
    create_things_collection, immediate_archive_settings, move_due_segments, put_records,
    secret_text, unarchive_settings,
};
use crate::backup::{crashed_machines, snapshot_each_disk_op};

const BACKUP_DIR: &str = "/backup";

/// Restores into `dir` with all segments local.
fn restore_and_verify(fixture: &ArchiveFixture, dir: &str) -> Db {
    fixture.options().restore(BACKUP_DIR, dir, &[]).unwrap();
    let db = fixture.options().open(dir).unwrap();
    assert_verifies_clean(&db);
    db
}

fn is_in_backup(fixture: &ArchiveFixture, n: i64) -> bool {
    fixture.files_containing(&secret_text(n)).iter().any(|path| path.starts_with(BACKUP_DIR))
}

fn reference_backup_settings() -> ArchiveSettings {
    // With this setting a backup only refers to archived segments. Its report counts their records in `referred`.
    ArchiveSettings { backups: "references".into(), ..immediate_archive_settings() }
}

/// Like [`ArchiveFixture::open_with_archived_records`], with backups that have references.
fn open_archived_with_references(fixture: &ArchiveFixture, count: i64) -> Db {
    fixture.open_with_archived_records(count).close().unwrap();
    fixture.open_with(reference_backup_settings())
}

/// The same machine without an archive.
fn without_archive(fixture: &ArchiveFixture) -> ArchiveFixture {
    ArchiveFixture { object_stores: Default::default(), ..fixture.clone() }
}

#[test]
fn a_backup_is_restored_without_the_archive_and_loses_erased_documents_with_its_next_run() {
    for fixture in [ArchiveFixture::new(21), ArchiveFixture::encrypted(22)] {
        let db = fixture.open_with_archived_records(200);
        let is_unencrypted = fixture.machine.master_keys.is_empty();
        assert_eq!(db.backup(BACKUP_DIR).unwrap().referred, 0);
        let requests = fixture.request_count();
        assert_eq!((db.backup(BACKUP_DIR).unwrap().bytes, fixture.request_count()), (0, requests));

        erase(&db, "k17");
        assert_eq!(is_in_backup(&fixture, 17), is_unencrypted);
        put_records(&db, 200..300);
        move_due_segments(&db);
        db.backup(BACKUP_DIR).unwrap();
        assert!(!is_in_backup(&fixture, 17));
        let before = all_records(&db).unwrap();
        db.drop_collection("things", true).unwrap();
        assert_eq!(
            all_records(&restore_and_verify(&without_archive(&fixture), "/restored")).unwrap(),
            before
        );
    }
}

#[test]
fn a_lost_or_shortened_file_fails_the_next_backup_and_costs_a_restore_only_its_own_records() {
    let base_fixture = ArchiveFixture::new(26);
    let db = base_fixture.open_with_archived_records(200);
    db.backup(BACKUP_DIR).unwrap();
    let last_segment = archive_info(&db).unwrap().segments + 1;
    db.close().unwrap();
    let is_third_backup_segment = |path: &std::path::PathBuf| {
        path.starts_with(BACKUP_DIR) && path.ends_with("blockchain_000003.dat")
    };
    let third_segment =
        base_fixture.machine.disk.files().into_iter().find(is_third_backup_segment).unwrap();
    let tail_segment = third_segment.with_file_name(format!("blockchain_{last_segment:06}.dat"));
    for (path, cut_bytes, min_records) in
        [(&third_segment, Some(10), 199), (&third_segment, None, 150), (&tail_segment, None, 150)]
    {
        let fixture = base_fixture.with_disk_snapshot();
        let disk = &fixture.machine.disk;
        let bytes = fixture.machine.disk.read_file(path);
        disk.unlink(path).unwrap();
        cut_bytes.into_iter().for_each(|cut| disk.write_file(path, &bytes[..bytes.len() - cut]));
        let error = fixture.open().backup(BACKUP_DIR).unwrap_err();
        assert_eq!(error.file_and_offset().unwrap().0, path, "{error}");

        let error = fixture.options().restore(BACKUP_DIR, "/restored", &[]).unwrap_err();
        let restored_db = fixture.options().open("/restored").unwrap();
        let things = restored_db.collection("things");
        let readable_count =
            (2..200).filter(|n| things.get(&format!("k{n}")).is_ok_and(|it| it.is_some())).count();
        // Each tenth record is a revision of one of the first two keys.
        assert!(readable_count + 22 >= min_records, "{readable_count}: {error}");
        // It is in the segment after the third one.
        erase(&restored_db, "k100");
        assert!(
            fixture
                .files_containing(&secret_text(100))
                .iter()
                .all(|it| !it.starts_with("/restored"))
        );
    }
}

#[test]
fn a_backup_with_references_gets_copies_only_if_they_fit() {
    let fixture = ArchiveFixture::new(23);
    open_archived_with_references(&fixture, 200).backup(BACKUP_DIR).unwrap();
    let db = fixture.open();
    erase(&db, "k17");
    for free_bytes in [None, Some(10 << 20)] {
        fixture.machine.disk.set_free_bytes(free_bytes);
        assert!(db.backup(BACKUP_DIR).unwrap().warning().unwrap().contains("needs the archive"));
    }
    fixture.machine.disk.set_free_bytes(Some(1 << 30));
    assert_eq!(db.backup(BACKUP_DIR).unwrap().warning(), None);
    assert!(!is_in_backup(&fixture, 17));
    assert_eq!(
        all_records(&restore_and_verify(&without_archive(&fixture), "/restored")).unwrap(),
        all_records(&db).unwrap()
    );
}

#[test]
fn a_backup_that_a_restored_database_continues_does_not_need_the_objects_of_the_original() {
    let fixture = ArchiveFixture::new(24);
    let db = open_archived_with_references(&fixture, 150);
    db.backup(BACKUP_DIR).unwrap();
    let original_objects = fixture.object_names();
    fixture
        .options()
        .archive(reference_backup_settings())
        .restore(BACKUP_DIR, "/again", &[])
        .unwrap();
    let restored_db =
        fixture.options().archive(reference_backup_settings()).open("/again").unwrap();
    move_due_segments(&restored_db);
    assert!(restored_db.backup(BACKUP_DIR).unwrap().referred > 0);
    fixture.object_stores.state().objects.retain(|name, _| !original_objects.contains(name));
    assert_eq!(all_records(&restore_and_verify(&fixture, "/third")).unwrap().len(), 150);
}

#[test]
fn a_backup_keeps_the_last_copy_of_a_lost_or_changed_object() {
    for is_lost in [true, false] {
        let fixture = ArchiveFixture::new(25);
        let db = fixture.options().open(DB_DIR).unwrap();
        create_things_collection(&db);
        put_records(&db, 0..200);
        db.backup(BACKUP_DIR).unwrap();
        db.close().unwrap();
        let db = fixture.open_with(reference_backup_settings());
        move_due_segments(&db);
        let name = fixture.object_names().remove(0);
        let zeros = vec![0; fixture.object_stores.state().objects.remove(&name).unwrap().len()];
        fixture
            .object_stores
            .state()
            .objects
            .extend((!is_lost).then(|| (name.clone(), zeros.into())));
        let error = db.backup(BACKUP_DIR).unwrap_err();
        assert!(error.to_string().contains(&name), "{error}");
        assert_eq!(all_records(&restore_and_verify(&fixture, "/restored")).unwrap().len(), 200);
    }
}

#[test]
fn a_backup_with_references_fetches_no_archived_segment_and_drops_the_copies_that_it_has() {
    for fixture in [ArchiveFixture::new(1), ArchiveFixture::encrypted(2)] {
        let db = open_archived_with_references(&fixture, 200);
        let is_unencrypted = fixture.machine.master_keys.is_empty();
        let read_bytes = fixture.object_stores.state().read_bytes;
        assert!(db.backup(BACKUP_DIR).unwrap().referred > 150);
        assert_eq!(fixture.object_stores.state().read_bytes, read_bytes);
        assert!(!is_in_backup(&fixture, 17));

        put_records(&db, 200..300);
        db.backup(BACKUP_DIR).unwrap();
        assert_eq!(is_in_backup(&fixture, 250), is_unencrypted);
        put_records(&db, 300..400);
        move_due_segments(&db);
        db.backup(BACKUP_DIR).unwrap();
        assert!(!is_in_backup(&fixture, 250) && !is_in_backup(&fixture, 350));

        let copy = restore_and_verify(&fixture, "/restored");
        assert_eq!(
            (archive_info(&copy), all_records(&copy).unwrap()),
            (None, all_records(&db).unwrap())
        );
        fixture.options().restore(BACKUP_DIR, "/early", &[("things", 7)]).unwrap();
        assert_verifies_clean(&fixture.options().open("/early").unwrap());
    }
}

#[test]
fn a_restore_with_an_archive_gets_objects_of_its_own() {
    let fixture = ArchiveFixture::new(3);
    let db = fixture.open_with_archived_records(200);
    db.backup(BACKUP_DIR).unwrap();
    let before = all_records(&db).unwrap();
    let objects = fixture.object_stores.state().objects.clone();
    fixture
        .options()
        .archive(immediate_archive_settings())
        .restore(BACKUP_DIR, "/restored", &[])
        .unwrap();
    let copy = fixture.options().archive(immediate_archive_settings()).open("/restored").unwrap();
    assert!(archive_info(&copy).unwrap().segments + 1 >= archive_info(&db).unwrap().segments);
    assert_eq!(all_records(&copy).unwrap(), before);
    erase(&copy, "k17");
    assert_verifies_clean(&copy);
    copy.drop_collection("things", true).unwrap();
    let objects_after = fixture.object_stores.state().objects.clone();
    assert!(objects.iter().all(|(name, bytes)| objects_after.get(name) == Some(bytes)));
    assert_eq!(all_records(&db).unwrap(), before);
}

#[test]
fn a_restore_reports_what_an_erasure_or_a_purge_has_taken_from_its_references() {
    for fixture in [ArchiveFixture::new(4), ArchiveFixture::encrypted(5)] {
        let db = open_archived_with_references(&fixture, 150);
        erase(&db, "k5");
        db.backup("/short").unwrap();
        put_records(&db, 150..168);
        db.collection("things").put("last", doc! {}, None).unwrap();
        db.backup(BACKUP_DIR).unwrap();
        erase(&db, "k17");
        let error = fixture.options().restore(BACKUP_DIR, "/erased", &[]).unwrap_err();
        assert!(error.detail().contains("the documents of 1 records of \"things\""), "{error}");
        let copy = fixture.options().open("/erased").unwrap();
        assert_verifies_clean(&copy);
        assert_eq!(copy.collection("things").get("k17").unwrap_err().code(), Code::Erased);
        assert_eq!(all_records(&copy).unwrap(), all_records(&db).unwrap());
        let erasure_file = db.erasures().unwrap();
        fixture
            .options()
            .apply_erasures(Some(&erasure_file))
            .restore(BACKUP_DIR, "/listed", &[])
            .unwrap();
        let accepted = fixture.options().accept_partial(true).restore(BACKUP_DIR, "/accepted", &[]);
        assert!(accepted.unwrap().lacks.unwrap().contains("1 records"));

        db.drop_collection("things", true).unwrap();
        let error = fixture.options().restore(BACKUP_DIR, "/purged", &[]).unwrap_err();
        assert!(
            error.detail().contains("purged") && error.detail().contains("numbers 0 to"),
            "{error}"
        );
        fixture
            .options()
            .open("/purged")
            .unwrap()
            .collection("things")
            .get("last")
            .unwrap()
            .unwrap();
        // With so few local leaves, the tree may not be able to grow. The restore then leaves out the collection.
        let error = fixture.options().restore("/short", "/little", &[]).unwrap_err();
        assert!(error.detail().contains("can be used, but it lacks"), "{error}");
        fixture
            .options()
            .open("/little")
            .unwrap()
            .create_collection("new", Default::default())
            .unwrap();
    }
}

#[test]
fn a_backup_copies_the_segments_that_were_brought_back() {
    let fixture = ArchiveFixture::new(6);
    open_archived_with_references(&fixture, 150).backup(BACKUP_DIR).unwrap();
    move_due_segments(&fixture.open_with(unarchive_settings()));
    let db = fixture.options().open(DB_DIR).unwrap();
    erase(&db, "k17");

    let objects = std::mem::take(&mut fixture.object_stores.state().objects);
    let error = db.backup(BACKUP_DIR).unwrap_err();
    assert!(error.detail().contains("back up to a new destination"), "{error}");
    fixture.object_stores.state().objects = objects;
    db.backup(BACKUP_DIR).unwrap();
    fixture.object_stores.state().objects.clear();
    assert!(is_in_backup(&fixture, 18) && !is_in_backup(&fixture, 17));
    assert_eq!(
        all_records(&restore_and_verify(&fixture, "/restored")).unwrap(),
        all_records(&db).unwrap()
    );
}

#[test]
fn a_crash_at_every_step_of_a_backup_with_references_leaves_a_whole_one() {
    let fixture = ArchiveFixture::new(7);
    let db = fixture.open_with(reference_backup_settings());
    create_things_collection(&db);
    put_records(&db, 0..50);
    db.backup(BACKUP_DIR).unwrap();
    put_records(&db, 50..120);
    move_due_segments(&db);
    let snapshots =
        snapshot_each_disk_op(&fixture.machine, || db.backup(BACKUP_DIR).map(drop).unwrap());
    for (crash_point, machine) in crashed_machines(&fixture.machine, snapshots) {
        let crashed = ArchiveFixture { machine, ..fixture.clone() };
        let count = all_records(&restore_and_verify(&crashed, "/restored")).unwrap().len();
        assert!(count == 50 || count == 120, "moment {crash_point}: {count} records");
        crashed.open().backup(BACKUP_DIR).unwrap();
        assert_eq!(
            all_records(&restore_and_verify(&crashed, "/next")).unwrap().len(),
            120,
            "moment {crash_point}"
        );
    }
}

#[test]
fn all_records_around_a_lost_object_are_restored() {
    let fixture = ArchiveFixture::new(11);
    let db = open_archived_with_references(&fixture, 200);
    erase(&db, "k5");
    put_records(&db, 200..218);
    db.create_collection("others", Default::default()).unwrap().insert(("o", doc! {})).unwrap();
    db.backup(BACKUP_DIR).unwrap();
    let name = fixture.object_names().remove(3);
    let first_seq: usize = name.rsplit('/').next().unwrap()[..20].parse().unwrap();
    let record_in_object = all_records(&db)
        .unwrap()
        .into_iter()
        .find(|it| it.seq > first_seq as u64 && it.revision == 1);
    erase(&db, &record_in_object.unwrap().key);
    let erasure_file = db.erasures().unwrap();
    let name = fixture.object_names().remove(3);
    db.backup(BACKUP_DIR).unwrap();
    fixture.object_stores.state().objects.remove(&name);
    db.close().unwrap();
    let db = fixture.open_with(reference_backup_settings());
    assert!(db.backup(BACKUP_DIR).unwrap_err().to_string().contains(&name));

    let error = fixture.options().restore(BACKUP_DIR, "/whole", &[]).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert!(
        error.to_string().contains(&name) && error.detail().contains("sequence numbers"),
        "{error}"
    );
    let full_restore = fixture.options().open("/whole").unwrap();
    let readable_records = |db: &Db| {
        let found = (1..200).map(|n| db.collection("things").get(&format!("k{n}")));
        found.filter_map(|it| it.ok().flatten()).collect::<Vec<_>>()
    };
    assert_eq!(readable_records(&full_restore), readable_records(&db));
    assert!((150..180).contains(&readable_records(&full_restore).len()));
    full_restore.collection("others").get("o").unwrap().unwrap();
    put_records(&full_restore, 300..310);
    assert!(!super::verify(&full_restore).unwrap().is_clean());

    fixture
        .options()
        .apply_erasures(Some(&erasure_file))
        .restore(BACKUP_DIR, "/listed", &[])
        .unwrap_err();
    fixture.options().open("/listed").unwrap().collection("others").get("o").unwrap().unwrap();

    fixture.object_stores.state().first_failing_request = Some(0);
    assert_eq!(
        fixture.options().restore(BACKUP_DIR, "/away", &[]).unwrap_err().code(),
        Code::Unavailable
    );
    fixture.options().accept_partial(true).restore(BACKUP_DIR, "/away", &[]).unwrap_err();
    fixture.options().open("/away").unwrap().collection("others").get("o").unwrap().unwrap();
    fixture.end_outage();
    fixture.options().restore(BACKUP_DIR, "/early", &[("things", 2)]).unwrap();
    let early = fixture.options().open("/early").unwrap();
    assert_verifies_clean(&early);
    assert_eq!(early.collection("things").get("k5").unwrap_err().code(), Code::Erased);
}

#[test]
fn the_database_and_its_next_backup_follow_objects_to_another_place() {
    let fixture = ArchiveFixture::new(12);
    open_archived_with_references(&fixture, 150).backup(BACKUP_DIR).unwrap();
    let objects = std::mem::take(&mut fixture.object_stores.state().objects).into_iter();
    fixture.object_stores.state().objects =
        objects.map(|(name, it)| (name.replace(ARCHIVE_URL, "s3://new"), it)).collect();
    let db = fixture
        .open_with(ArchiveSettings { place: "s3://new".into(), ..reference_backup_settings() });
    move_due_segments(&db);
    assert_eq!(archive_info(&db).unwrap().place, "s3://new");
    db.backup(BACKUP_DIR).unwrap();
    assert_eq!(
        all_records(&restore_and_verify(&fixture, "/restored")).unwrap(),
        all_records(&db).unwrap()
    );
}

#[test]
fn each_run_fails_after_an_erasure_has_met_damage_in_the_backup() {
    let fixture = ArchiveFixture::new(27);
    let db = fixture.open_with_archived_records(100);
    db.backup(BACKUP_DIR).unwrap();
    let path = fixture
        .files_containing(&secret_text(5))
        .into_iter()
        .find(|it| it.starts_with(BACKUP_DIR))
        .unwrap();
    let mut bytes = fixture.machine.disk.read_file(&path);
    let damage_offset = bytes.len() * 2 / 3;
    bytes[damage_offset..damage_offset + 20].fill(0x55);
    fixture.machine.disk.write_file(&path, &bytes);
    erase(&db, "k5");
    erase(&db, "k95");
    for _ in 0..2 {
        let error = db.backup(BACKUP_DIR).unwrap_err();
        assert!(error.detail().contains("to a new destination"), "{error}");
        assert!(!is_in_backup(&fixture, 5) && !is_in_backup(&fixture, 95));
    }
}

#[test]
fn a_new_backup_leaves_out_a_purged_log_that_has_lost_an_object() {
    for (settings, is_archive_unreachable) in [
        (immediate_archive_settings(), false),
        (reference_backup_settings(), false),
        (immediate_archive_settings(), true),
    ] {
        let fixture = ArchiveFixture::new(28);
        fixture.open_with_archived_records(100).close().unwrap();
        let db = fixture.open_with(settings);
        let lost = fixture.object_names().remove(1);
        fixture.object_stores.state().objects.remove(&lost);
        assert_eq!(db.backup("/early").unwrap_err().code(), Code::Corrupt);
        fixture.object_stores.state().first_failing_request = is_archive_unreachable.then_some(0);
        assert_eq!(db.drop_collection("things", true).is_err(), is_archive_unreachable);
        create_things_collection(&db);
        put_records(&db, 500..510);
        assert!(db.erasures().unwrap().contains("purged"));
        for _ in 0..2 {
            let report = db.backup(BACKUP_DIR).unwrap();
            assert!(report.warning().unwrap().contains("logs of 1 purged"), "{report:?}");
        }
        assert!(!is_in_backup(&fixture, 5));
        let restored_db = restore_and_verify(&without_archive(&fixture), "/restored");
        assert_eq!(all_records(&restored_db).unwrap(), all_records(&db).unwrap());
        assert_eq!(restored_db.backup("/next").unwrap().warning(), None);
    }
}

#[test]
fn a_partial_restore_applies_a_file_of_erasures_although_the_archive_is_gone() {
    let fixture = ArchiveFixture::new(29);
    let db = open_archived_with_references(&fixture, 150);
    put_records(&db, 150..168);
    db.backup(BACKUP_DIR).unwrap();
    erase(&db, "k5");
    erase(&db, "k165");
    let erasure_file = db.erasures().unwrap();
    fixture.object_stores.state().first_failing_request = Some(0);
    let options = fixture.options().accept_partial(true).apply_erasures(Some(&erasure_file));
    let error = options.restore(BACKUP_DIR, "/restored", &[]).unwrap_err();
    assert!(error.detail().contains("can be used"), "{error}");
    let things = fixture.options().open("/restored").unwrap().collection("things");
    assert!(things.get("k166").unwrap().is_some());
    assert_eq!(things.get("k165").unwrap_err().code(), Code::Erased);
    assert!(
        fixture.files_containing(&secret_text(165)).iter().all(|it| !it.starts_with("/restored"))
    );
}

#[test]
fn a_purge_replaces_a_damaged_log_in_the_backup() {
    for is_cut in [false, true] {
        let fixture = ArchiveFixture::new(31);
        let db = fixture.open_with_archived_records(100);
        db.backup(BACKUP_DIR).unwrap();
        let first_backup_time = fixture.options().backup_times(BACKUP_DIR).unwrap()[0];
        let path = fixture
            .files_containing(&secret_text(5))
            .into_iter()
            .find(|it| it.starts_with(BACKUP_DIR))
            .unwrap();
        let mut bytes = fixture.machine.disk.read_file(&path);
        let damage_offset = bytes.len() * 2 / 3;
        bytes[damage_offset..damage_offset + 20].fill(0x55);
        fixture
            .machine
            .disk
            .write_file(&path, if is_cut { &bytes[..damage_offset] } else { &bytes });
        db.drop_collection("things", true).unwrap();
        fixture.machine.clock.advance_us(1_000_000);
        assert_eq!(db.backup(BACKUP_DIR).unwrap().warning(), None);
        assert!((0..100).all(|n| !is_in_backup(&fixture, n)));
        assert_eq!(
            restore_and_verify(&without_archive(&fixture), "/restored")
                .collections("")
                .unwrap()
                .len(),
            0
        );
        fixture.options().restore_at(BACKUP_DIR, "/earlier", first_backup_time).unwrap();
    }
}

#[test]
fn a_restore_names_documents_that_a_copy_of_the_backup_lacks_without_an_erasure() {
    let fixture = ArchiveFixture::new(32);
    let db = fixture.open_with_archived_records(100);
    db.backup(BACKUP_DIR).unwrap();
    // Another program copies the restart point before the next run, and the segments after it.
    let restart_point_path = std::path::Path::new("/backup/shard/0/restart");
    let earlier_restart_point = fixture.machine.disk.read_file(restart_point_path);
    erase(&db, "k5");
    db.backup(BACKUP_DIR).unwrap();
    fixture.machine.disk.write_file(restart_point_path, &earlier_restart_point);

    let fixture = without_archive(&fixture);
    let error = fixture.options().restore(BACKUP_DIR, "/restored", &[]).unwrap_err();
    assert!(error.detail().contains(r#"the documents of 1 records of "things""#), "{error}");
    let restored_db = fixture.options().open("/restored").unwrap();
    assert_verifies_clean(&restored_db);
    assert_eq!(restored_db.collection("things").get("k5").unwrap_err().code(), Code::Erased);
    assert!(restored_db.collection("things").get("k6").unwrap().is_some());
}
