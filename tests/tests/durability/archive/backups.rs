//! Backups copy archived segments, or refer to them on request. A restored database never shares objects with its original.

use blockdb::internals::disk::Vfs;
use blockdb::{ArchiveSettings, Code, Db, doc};
use blockdb_tests::simulation::FOLDER;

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

fn referring() -> ArchiveSettings {
    ArchiveSettings { backups: "references".into(), ..at_once() }
}

/// Like [`Site::archived`], with backups that have references.
fn archived_referring(site: &Site, count: i64) -> Db {
    site.archived(count).close().unwrap();
    site.open_with(referring())
}

/// The same machine without an archive.
fn alone(site: &Site) -> Site {
    Site { stores: Default::default(), ..site.clone() }
}

#[test]
fn a_backup_is_restored_without_the_archive_and_loses_erased_documents_with_its_next_run() {
    for site in [Site::new(21), Site::encrypted(22)] {
        let db = site.archived(200);
        let is_plain = site.machine.master_keys.is_empty();
        assert_eq!(db.backup(BACKUP).unwrap().referred, 0);
        let requests = site.requests();
        assert_eq!((db.backup(BACKUP).unwrap().bytes, site.requests()), (0, requests));

        erase(&db, "k17");
        assert_eq!(in_backup(&site, 17), is_plain);
        add(&db, 200..300);
        archive(&db);
        db.backup(BACKUP).unwrap();
        assert!(!in_backup(&site, 17));
        let before = records(&db).unwrap();
        db.drop_collection("things", true).unwrap();
        assert_eq!(records(&restored(&alone(&site), "/restored")).unwrap(), before);
    }
}

#[test]
fn a_lost_or_shortened_file_fails_the_next_backup_and_costs_a_restore_only_its_own_records() {
    let filled = Site::new(26);
    let db = filled.archived(200);
    db.backup(BACKUP).unwrap();
    let last = part(&db).unwrap().segments + 1;
    db.close().unwrap();
    let is_kept = |path: &std::path::PathBuf| {
        path.starts_with(BACKUP) && path.ends_with("blockchain_000003.dat")
    };
    let third = filled.machine.disk.files().into_iter().find(is_kept).unwrap();
    let tail = third.with_file_name(format!("blockchain_{last:06}.dat"));
    for (path, cut_bytes, least) in
        [(&third, Some(10), 199), (&third, None, 150), (&tail, None, 150)]
    {
        let site = filled.snapshot();
        let disk = &site.machine.disk;
        let bytes = site.machine.disk.read_file(path);
        disk.unlink(path).unwrap();
        cut_bytes.into_iter().for_each(|cut| disk.write_file(path, &bytes[..bytes.len() - cut]));
        let error = site.open().backup(BACKUP).unwrap_err();
        assert_eq!(error.place().unwrap().0, path, "{error}");

        let error = site.options().restore(BACKUP, "/restored", &[]).unwrap_err();
        let again = site.options().open("/restored").unwrap();
        let things = again.collection("things");
        let read =
            (2..200).filter(|n| things.get(&format!("k{n}")).is_ok_and(|it| it.is_some())).count();
        // Each tenth record is a revision of one of the first two keys.
        assert!(read + 22 >= least, "{read}: {error}");
        // It is in the segment after the third one.
        erase(&again, "k100");
        assert!(site.traces_of(&text_of(100)).iter().all(|it| !it.starts_with("/restored")));
    }
}

#[test]
fn a_backup_with_references_gets_copies_only_if_they_fit() {
    let site = Site::new(23);
    archived_referring(&site, 200).backup(BACKUP).unwrap();
    let db = site.open();
    erase(&db, "k17");
    for free_bytes in [None, Some(10 << 20)] {
        site.machine.disk.set_free_bytes(free_bytes);
        assert!(db.backup(BACKUP).unwrap().warning().unwrap().contains("needs the archive"));
    }
    site.machine.disk.set_free_bytes(Some(1 << 30));
    assert_eq!(db.backup(BACKUP).unwrap().warning(), None);
    assert!(!in_backup(&site, 17));
    assert_eq!(records(&restored(&alone(&site), "/restored")).unwrap(), records(&db).unwrap());
}

#[test]
fn a_backup_that_a_restored_database_continues_does_not_need_the_objects_of_the_original() {
    let site = Site::new(24);
    let db = archived_referring(&site, 150);
    db.backup(BACKUP).unwrap();
    let given_up = site.names();
    site.options().archive(referring()).restore(BACKUP, "/again", &[]).unwrap();
    let again = site.options().archive(referring()).open("/again").unwrap();
    archive(&again);
    assert!(again.backup(BACKUP).unwrap().referred > 0);
    site.stores.state().objects.retain(|name, _| !given_up.contains(name));
    assert_eq!(records(&restored(&site, "/third")).unwrap().len(), 150);
}

#[test]
fn a_backup_keeps_the_last_copy_of_a_lost_or_changed_object() {
    for is_lost in [true, false] {
        let site = Site::new(25);
        let db = site.options().open(FOLDER).unwrap();
        create(&db);
        add(&db, 0..200);
        db.backup(BACKUP).unwrap();
        db.close().unwrap();
        let db = site.open_with(referring());
        archive(&db);
        let name = site.names().remove(0);
        let zeros = vec![0; site.stores.state().objects.remove(&name).unwrap().len()];
        site.stores.state().objects.extend((!is_lost).then(|| (name.clone(), zeros.into())));
        let error = db.backup(BACKUP).unwrap_err();
        assert!(error.to_string().contains(&name), "{error}");
        assert_eq!(records(&restored(&site, "/restored")).unwrap().len(), 200);
    }
}

#[test]
fn a_backup_with_references_fetches_no_archived_segment_and_drops_the_copies_that_it_has() {
    for site in [Site::new(1), Site::encrypted(2)] {
        let db = archived_referring(&site, 200);
        let is_plain = site.machine.master_keys.is_empty();
        let read_bytes = site.stores.state().read_bytes;
        assert!(db.backup(BACKUP).unwrap().referred > 150);
        assert_eq!(site.stores.state().read_bytes, read_bytes);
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
    let before = records(&db).unwrap();
    let objects = site.stores.state().objects.clone();
    site.options().archive(at_once()).restore(BACKUP, "/restored", &[]).unwrap();
    let copy = site.options().archive(at_once()).open("/restored").unwrap();
    assert!(part(&copy).unwrap().segments + 1 >= part(&db).unwrap().segments);
    assert_eq!(records(&copy).unwrap(), before);
    erase(&copy, "k17");
    assert_clean(&copy);
    copy.drop_collection("things", true).unwrap();
    let now = site.stores.state().objects.clone();
    assert!(objects.iter().all(|(name, bytes)| now.get(name) == Some(bytes)));
    assert_eq!(records(&db).unwrap(), before);
}

#[test]
fn a_restore_reports_what_an_erasure_or_a_purge_has_taken_from_its_references() {
    for site in [Site::new(4), Site::encrypted(5)] {
        let db = archived_referring(&site, 150);
        erase(&db, "k5");
        db.backup("/short").unwrap();
        add(&db, 150..168);
        db.collection("things").put("last", doc! {}, None).unwrap();
        db.backup(BACKUP).unwrap();
        erase(&db, "k17");
        let error = site.options().restore(BACKUP, "/erased", &[]).unwrap_err();
        assert!(error.detail().contains("the documents of 1 records of \"things\""), "{error}");
        let copy = site.options().open("/erased").unwrap();
        assert_clean(&copy);
        assert_eq!(copy.collection("things").get("k17").unwrap_err().code(), Code::Erased);
        assert_eq!(records(&copy).unwrap(), records(&db).unwrap());
        let file = db.erasures().unwrap();
        site.options().apply_erasures(Some(&file)).restore(BACKUP, "/listed", &[]).unwrap();
        let accepted = site.options().accept_partial(true).restore(BACKUP, "/accepted", &[]);
        assert!(accepted.unwrap().lacks.unwrap().contains("1 records"));

        db.drop_collection("things", true).unwrap();
        let error = site.options().restore(BACKUP, "/purged", &[]).unwrap_err();
        assert!(
            error.detail().contains("purged") && error.detail().contains("numbers 0 to"),
            "{error}"
        );
        site.options().open("/purged").unwrap().collection("things").get("last").unwrap().unwrap();
        // With so few local leaves, the tree may not be able to grow. The restore then leaves out the collection.
        let error = site.options().restore("/short", "/little", &[]).unwrap_err();
        assert!(error.detail().contains("can be used, but it lacks"), "{error}");
        site.options()
            .open("/little")
            .unwrap()
            .create_collection("new", Default::default())
            .unwrap();
    }
}

#[test]
fn a_backup_copies_the_segments_that_were_brought_back() {
    let site = Site::new(6);
    archived_referring(&site, 150).backup(BACKUP).unwrap();
    archive(&site.open_with(back()));
    let db = site.options().open(FOLDER).unwrap();
    erase(&db, "k17");

    let objects = std::mem::take(&mut site.stores.state().objects);
    let error = db.backup(BACKUP).unwrap_err();
    assert!(error.detail().contains("back up to a new destination"), "{error}");
    site.stores.state().objects = objects;
    db.backup(BACKUP).unwrap();
    site.stores.state().objects.clear();
    assert!(in_backup(&site, 18) && !in_backup(&site, 17));
    assert_eq!(records(&restored(&site, "/restored")).unwrap(), records(&db).unwrap());
}

#[test]
fn a_crash_at_every_step_of_a_backup_with_references_leaves_a_whole_one() {
    let site = Site::new(7);
    let db = site.open_with(referring());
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
fn all_records_around_a_lost_object_are_restored() {
    let site = Site::new(11);
    let db = archived_referring(&site, 200);
    erase(&db, "k5");
    add(&db, 200..218);
    db.create_collection("others", Default::default()).unwrap().insert(("o", doc! {})).unwrap();
    db.backup(BACKUP).unwrap();
    let name = site.names().remove(3);
    let first: usize = name.rsplit('/').next().unwrap()[..20].parse().unwrap();
    let in_object =
        records(&db).unwrap().into_iter().find(|it| it.seq > first as u64 && it.revision == 1);
    erase(&db, &in_object.unwrap().key);
    let file = db.erasures().unwrap();
    let name = site.names().remove(3);
    db.backup(BACKUP).unwrap();
    site.stores.state().objects.remove(&name);
    db.close().unwrap();
    let db = site.open_with(referring());
    assert!(db.backup(BACKUP).unwrap_err().to_string().contains(&name));

    let error = site.options().restore(BACKUP, "/whole", &[]).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert!(
        error.to_string().contains(&name) && error.detail().contains("sequence numbers"),
        "{error}"
    );
    let whole = site.options().open("/whole").unwrap();
    let readable = |db: &Db| {
        let found = (1..200).map(|n| db.collection("things").get(&format!("k{n}")));
        found.filter_map(|it| it.ok().flatten()).collect::<Vec<_>>()
    };
    assert_eq!(readable(&whole), readable(&db));
    assert!((150..180).contains(&readable(&whole).len()));
    whole.collection("others").get("o").unwrap().unwrap();
    add(&whole, 300..310);
    assert!(!super::verify(&whole).unwrap().is_clean());

    site.options().apply_erasures(Some(&file)).restore(BACKUP, "/listed", &[]).unwrap_err();
    site.options().open("/listed").unwrap().collection("others").get("o").unwrap().unwrap();

    site.stores.state().fail_from_request = Some(0);
    assert_eq!(site.options().restore(BACKUP, "/away", &[]).unwrap_err().code(), Code::Unavailable);
    site.options().accept_partial(true).restore(BACKUP, "/away", &[]).unwrap_err();
    site.options().open("/away").unwrap().collection("others").get("o").unwrap().unwrap();
    site.reconnect();
    site.options().restore(BACKUP, "/early", &[("things", 2)]).unwrap();
    let early = site.options().open("/early").unwrap();
    assert_clean(&early);
    assert_eq!(early.collection("things").get("k5").unwrap_err().code(), Code::Erased);
}

#[test]
fn the_database_and_its_next_backup_follow_objects_to_another_place() {
    let site = Site::new(12);
    archived_referring(&site, 150).backup(BACKUP).unwrap();
    let objects = std::mem::take(&mut site.stores.state().objects).into_iter();
    site.stores.state().objects =
        objects.map(|(name, it)| (name.replace(PLACE, "s3://new"), it)).collect();
    let db = site.open_with(ArchiveSettings { place: "s3://new".into(), ..referring() });
    archive(&db);
    assert_eq!(part(&db).unwrap().place, "s3://new");
    db.backup(BACKUP).unwrap();
    assert_eq!(records(&restored(&site, "/restored")).unwrap(), records(&db).unwrap());
}

#[test]
fn each_run_fails_after_an_erasure_has_met_damage_in_the_backup() {
    let site = Site::new(27);
    let db = site.archived(100);
    db.backup(BACKUP).unwrap();
    let path = site.traces_of(&text_of(5)).into_iter().find(|it| it.starts_with(BACKUP)).unwrap();
    let mut bytes = site.machine.disk.read_file(&path);
    let late = bytes.len() * 2 / 3;
    bytes[late..late + 20].fill(0x55);
    site.machine.disk.write_file(&path, &bytes);
    erase(&db, "k5");
    erase(&db, "k95");
    for _ in 0..2 {
        let error = db.backup(BACKUP).unwrap_err();
        assert!(error.detail().contains("to a new destination"), "{error}");
        assert!(!in_backup(&site, 5) && !in_backup(&site, 95));
    }
}

#[test]
fn a_new_backup_leaves_out_a_purged_log_that_has_lost_an_object() {
    for (settings, is_gone) in [(at_once(), false), (referring(), false), (at_once(), true)] {
        let site = Site::new(28);
        site.archived(100).close().unwrap();
        let db = site.open_with(settings);
        let lost = site.names().remove(1);
        site.stores.state().objects.remove(&lost);
        assert_eq!(db.backup("/early").unwrap_err().code(), Code::Corrupt);
        site.stores.state().fail_from_request = is_gone.then_some(0);
        assert_eq!(db.drop_collection("things", true).is_err(), is_gone);
        create(&db);
        add(&db, 500..510);
        assert!(db.erasures().unwrap().contains("purged"));
        for _ in 0..2 {
            let report = db.backup(BACKUP).unwrap();
            assert!(report.warning().unwrap().contains("logs of 1 purged"), "{report:?}");
        }
        assert!(!in_backup(&site, 5));
        let again = restored(&alone(&site), "/restored");
        assert_eq!(records(&again).unwrap(), records(&db).unwrap());
        assert_eq!(again.backup("/next").unwrap().warning(), None);
    }
}

#[test]
fn a_partial_restore_applies_a_file_of_erasures_although_the_archive_is_gone() {
    let site = Site::new(29);
    let db = archived_referring(&site, 150);
    add(&db, 150..168);
    db.backup(BACKUP).unwrap();
    erase(&db, "k5");
    erase(&db, "k165");
    let file = db.erasures().unwrap();
    site.stores.state().fail_from_request = Some(0);
    let options = site.options().accept_partial(true).apply_erasures(Some(&file));
    let error = options.restore(BACKUP, "/restored", &[]).unwrap_err();
    assert!(error.detail().contains("can be used"), "{error}");
    let things = site.options().open("/restored").unwrap().collection("things");
    assert!(things.get("k166").unwrap().is_some());
    assert_eq!(things.get("k165").unwrap_err().code(), Code::Erased);
    assert!(site.traces_of(&text_of(165)).iter().all(|it| !it.starts_with("/restored")));
}

#[test]
fn a_purge_replaces_a_damaged_log_in_the_backup() {
    for is_cut in [false, true] {
        let site = Site::new(31);
        let db = site.archived(100);
        db.backup(BACKUP).unwrap();
        let earlier = site.options().backup_times(BACKUP).unwrap()[0];
        let path =
            site.traces_of(&text_of(5)).into_iter().find(|it| it.starts_with(BACKUP)).unwrap();
        let mut bytes = site.machine.disk.read_file(&path);
        let late = bytes.len() * 2 / 3;
        bytes[late..late + 20].fill(0x55);
        site.machine.disk.write_file(&path, if is_cut { &bytes[..late] } else { &bytes });
        db.drop_collection("things", true).unwrap();
        site.machine.clock.advance_us(1_000_000);
        assert_eq!(db.backup(BACKUP).unwrap().warning(), None);
        assert!((0..100).all(|n| !in_backup(&site, n)));
        assert_eq!(restored(&alone(&site), "/restored").collections("").unwrap().len(), 0);
        site.options().restore_at(BACKUP, "/earlier", earlier).unwrap();
    }
}

#[test]
fn a_restore_names_documents_that_a_copy_of_the_backup_lacks_without_an_erasure() {
    let site = Site::new(32);
    let db = site.archived(100);
    db.backup(BACKUP).unwrap();
    // Another program copies the restart point before the next run, and the segments after it.
    let restart = std::path::Path::new("/backup/shard/0/restart");
    let earlier = site.machine.disk.read_file(restart);
    erase(&db, "k5");
    db.backup(BACKUP).unwrap();
    site.machine.disk.write_file(restart, &earlier);

    let site = alone(&site);
    let error = site.options().restore(BACKUP, "/restored", &[]).unwrap_err();
    assert!(error.detail().contains(r#"the documents of 1 records of "things""#), "{error}");
    let again = site.options().open("/restored").unwrap();
    assert_clean(&again);
    assert_eq!(again.collection("things").get("k5").unwrap_err().code(), Code::Erased);
    assert!(again.collection("things").get("k6").unwrap().is_some());
}
