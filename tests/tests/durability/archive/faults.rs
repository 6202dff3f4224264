//! Crashes, outages, full disks and damage.

use blockdb::internals::archive::is_object;
use blockdb::{Code, EraseOptions, IndexOptions, doc};
use blockdb_tests::simulation::FOLDER;
use bytes::Bytes;

use super::{
    PLACE, Site, add, archive, assert_clean, back, create, part, records, take_over, text_of,
    verify,
};
use crate::backup::{images, moments};

#[test]
fn writes_and_new_records_work_while_the_archive_is_away() {
    let site = Site::new(1);
    site.archived(200).close().unwrap();
    site.stores.state().fail_from_request = Some(0);
    let db = site.open();
    let things = db.collection("things");
    let since = things.put("k1", doc! { "n": -1 }, None).unwrap();
    add(&db, 200..300);
    things.insert(("k17", doc! {})).unwrap_err();
    things.prove("k205").unwrap();
    things.stats().unwrap();
    let newer =
        things.find(doc! { "$time": { "$gt": since.timestamp } }).unwrap().all_revisions(true);
    assert_eq!(newer.all().unwrap().len(), 100);
    let options = IndexOptions { background: true, ..IndexOptions::default() };
    things.create_index("by_n", &["n"], options).unwrap();
    db.database().shard.run_background().unwrap();

    let moved = db.database().archive().move_due(&mut || {});
    for error in [things.get("k17").err(), records(&db).err(), verify(&db).err(), moved.err()] {
        let error = error.unwrap();
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(error.detail().contains(PLACE), "{error}");
    }
    assert!(db.database().shard.archive_problem().is_some());
    add(&db, 300..310);

    site.reconnect();
    archive(&db);
    db.settle().unwrap();
    assert_eq!(db.database().shard.archive_problem(), None);
    let found = things.find(doc! { "n": 17 }).unwrap().explain().unwrap();
    assert_eq!((found.index.as_deref(), found.records_found), (Some("by_n"), 1));
    assert_clean(&db);
}

#[test]
fn an_outage_from_any_request_on_loses_nothing_and_leaves_nothing() {
    let filled = Site::new(2);
    let db = filled.open();
    create(&db);
    add(&db, 0..60);
    db.close().unwrap();
    for request in 1.. {
        let machine = filled.machine.with_disk(filled.machine.disk.process_crash_image(), request);
        let site = Site { machine, ..filled.with_own_archive() };
        site.stores.state().fail_from_request = Some(request);
        let erase = |db: &blockdb::Db| {
            db.collection("things")
                .erase(&["k3"], &EraseOptions { reason: "asked".into(), ..Default::default() })
        };
        let db = site.open();
        let is_done =
            db.database().archive().move_due(&mut || {}).and_then(|()| erase(&db)).is_ok();
        db.close().unwrap();

        site.reconnect();
        let db = site.open();
        archive(&db);
        erase(&db).unwrap();
        assert_clean(&db);
        assert_eq!(records(&db).unwrap().len(), 59, "request {request}");
        assert_eq!(site.traces_of(&text_of(3)), [""; 0], "request {request}");
        assert_eq!(site.names().len() as u64, part(&db).unwrap().segments, "request {request}");
        if is_done {
            return assert!(request > 10);
        }
    }
}

#[test]
fn a_crash_at_every_step_of_a_move_leaves_the_segment_or_its_stub() {
    let site = Site::new(3);
    let db = site.open();
    create(&db);
    add(&db, 0..120);
    let before = records(&db).unwrap();
    let mut all = moments(&site.machine, || archive(&db));
    db.close().unwrap();
    let db = site.open_with(back());
    all.extend(moments(&site.machine, || archive(&db)));
    for (at, machine) in images(&site.machine, all) {
        let left = Site { machine, ..site.with_own_archive() };
        let db = left.open();
        assert_eq!(records(&db).unwrap(), before, "moment {at}");
        // The archive is that of the end, so its marker is newer than the disk.
        take_over(&db);
        archive(&db);
        assert_clean(&db);
        assert_eq!(
            left.stores.state().objects_created,
            0,
            "moment {at}: the objects are used again"
        );
    }
}

#[test]
fn a_full_disk_is_freed_when_the_archive_is_back() {
    let site = Site::new(4);
    site.stores.state().fail_from_request = Some(0);
    let db = site.open();
    create(&db);
    add(&db, 0..200);
    db.database().archive().move_due(&mut || {}).unwrap_err();
    site.reconnect();
    site.machine.disk.set_free_bytes(Some(0));
    archive(&db);
    assert!(part(&db).unwrap().segments > 5);
}

#[test]
fn writers_leave_the_space_that_a_move_needs() {
    let site = Site::new(7);
    let db = site.open();
    create(&db);
    site.machine.disk.set_free_bytes(Some(5 << 20));
    add(&db, 0..200);
    site.machine.disk.set_free_bytes(Some(1 << 20));
    let things = db.collection("things");
    let refused = (0..2000).find_map(|n| things.put("k1", doc! { "n": n }, None).err()).unwrap();
    assert_eq!(refused.code(), Code::StorageFull, "{refused}");
    assert!(refused.detail().contains(PLACE), "{refused}");
    archive(&db);
    assert!(part(&db).unwrap().segments > 5);
    site.machine.disk.set_free_bytes(Some(5 << 20));
    add(&db, 200..210);
}

#[test]
fn a_changed_swapped_or_missing_object_is_named() {
    for site in [Site::new(5), Site::encrypted(6)] {
        site.archived(150).close().unwrap();
        let names = site.names();
        let sound = site.stores.state().objects.clone();
        let name = &names[2];
        let other = &names[3];
        let object = &sound[name];
        let flipped =
            (0..object.len()).step_by(object.len() / 4).chain([object.len() - 1]).map(|at| {
                let mut bytes = object.to_vec();
                bytes[at] ^= 1;
                Some(Bytes::from(bytes))
            });
        let longer = Bytes::from([&object[..], &[0]].concat());
        let others = [Some(sound[other].clone()), Some(object.slice(..100)), Some(longer), None];
        for (case, content) in flipped.chain(others).enumerate() {
            match content {
                Some(bytes) => site.stores.state().objects.insert(name.clone(), bytes),
                None => site.stores.state().objects.remove(name),
            };
            let db = site.options().read_only(true).open(FOLDER).unwrap();
            let error = records(&db).unwrap_err();
            assert_eq!(error.code(), Code::Corrupt, "case {case}: {error}");
            assert!(error.to_string().contains(name), "case {case}: {error}");
            let files: Vec<String> = verify(&db)
                .unwrap()
                .faults
                .iter()
                .map(|it| it.file.display().to_string())
                .collect();
            assert!(files.contains(name) && !files.contains(other), "case {case}: {files:?}");
            db.collection("things").get("k5").unwrap().unwrap();
            db.collection("things").get("k120").unwrap().unwrap();
        }
    }
}

#[test]
fn an_open_database_finds_the_loss_of_an_object_that_it_has_read() {
    let site = Site::new(8);
    let db = site.archived(150);
    assert_clean(&db);
    let name = site.names().remove(2);
    site.stores.state().objects.remove(&name);
    let before = site.requests();
    let faults = verify(&db).unwrap().faults;
    let requests = site.requests() - before;
    assert!(requests < 60, "{requests} requests for 150 records");
    assert!(faults.iter().any(|fault| fault.file.to_str() == Some(&name)), "{faults:?}");
    // A node of a cluster stays ready only then.
    assert!(faults.iter().all(|fault| is_object(&fault.file)), "{faults:?}");
}

#[test]
fn an_outage_that_only_a_reader_has_met_is_a_problem_until_it_ends() {
    let site = Site::new(9);
    site.archived(100).close().unwrap();
    let db = site.open();
    archive(&db);
    site.stores.state().fail_from_request = Some(0);
    let outage = db.collection("things").get("k17").unwrap_err();
    assert_eq!(outage.reason(), Some(blockdb::Reason::ArchiveUnavailable));
    let error = verify(&db).unwrap_err();
    assert_eq!(error.to_string().matches("unavailable").count(), 1, "{error}");
    let shard = &db.database().shard;
    shard.archiver.run_round(shard, &|| Ok(())).unwrap_err();
    assert!(shard.archive_problem().unwrap().1.contains(PLACE));
    site.reconnect();
    shard.archiver.run_round(shard, &|| Ok(())).unwrap();
    assert_eq!(shard.archive_problem(), None);
}

#[test]
fn a_damaged_byte_of_a_stub_is_reported_and_repaired() {
    let site = Site::new(7);
    let db = site.archived(100);
    let before = records(&db).unwrap();
    db.close().unwrap();
    let is_stub = |path: &std::path::PathBuf| {
        path.ends_with("blockchain_000002.dat") && site.machine.disk.read_file(path)[20] & 4 != 0
    };
    let path = site.machine.disk.files().into_iter().find(is_stub).unwrap();
    let length = site.machine.disk.read_file(&path).len() as u64;
    for offset in (20..length).step_by(length as usize / 7).chain([length - 1]) {
        site.machine.disk.flip_bits(&path, offset, 4);
        let db = site.options().read_only(true).open(FOLDER).unwrap();
        assert!(
            verify(&db).unwrap().faults.iter().any(|fault| fault.file == path),
            "byte {offset}"
        );
        if offset >= 64 {
            assert_eq!(records(&db).unwrap(), before, "byte {offset}");
        }
        site.options().repair(FOLDER, None).unwrap();
        assert_clean(&site.open());
    }
}
