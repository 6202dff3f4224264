//! Crashes, outages, full disks and damage. A *move* sends a ledger segment to the archive, and replaces its
//! file by a *stub*, which lists its objects.

use blockdb::internals::archive::is_archive_object;
use blockdb::{Code, EraseOptions, IndexOptions, doc};
use blockdb_tests::simulation::DB_DIR;
use bytes::Bytes;

use super::{
    ARCHIVE_URL, ArchiveFixture, all_records, archive_info, assert_verifies_clean,
    create_things_collection, move_due_segments, put_records, secret_text, take_over_archive,
    unarchive_settings, verify,
};
use crate::backup::{crashed_machines, snapshot_each_disk_op};

#[test]
fn writes_and_new_records_work_while_the_archive_is_away() {
    let fixture = ArchiveFixture::new(1);
    fixture.open_with_archived_records(200).close().unwrap();
    fixture.object_stores.state().first_failing_request = Some(0);
    let db = fixture.open();
    let things = db.collection("things");
    let marker_record = things.put("k1", doc! { "n": -1 }, None).unwrap();
    put_records(&db, 200..300);
    things.insert(("k17", doc! {})).unwrap_err();
    things.prove("k205").unwrap();
    things.stats().unwrap();
    let newer = things
        .find(doc! { "$time": { "$gt": marker_record.timestamp } })
        .unwrap()
        .all_revisions(true);
    assert_eq!(newer.all().unwrap().len(), 100);
    let options = IndexOptions { background: true, ..IndexOptions::default() };
    things.create_index("by_n", &["n"], options).unwrap();
    db.database().shard.run_background().unwrap();

    let move_result = db.database().archive().move_due_segments(&mut || {});
    for error in
        [things.get("k17").err(), all_records(&db).err(), verify(&db).err(), move_result.err()]
    {
        let error = error.unwrap();
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(error.detail().contains(ARCHIVE_URL), "{error}");
    }
    assert!(db.database().shard.archive_failure().is_some());
    put_records(&db, 300..310);

    fixture.end_outage();
    move_due_segments(&db);
    db.wait_until_idle().unwrap();
    assert_eq!(db.database().shard.archive_failure(), None);
    let found = things.find(doc! { "n": 17 }).unwrap().explain().unwrap();
    assert_eq!((found.index.as_deref(), found.records_found), (Some("by_n"), 1));
    assert_verifies_clean(&db);
}

#[test]
fn an_outage_from_any_request_on_loses_nothing_and_leaves_nothing() {
    let base_fixture = ArchiveFixture::new(2);
    let db = base_fixture.open();
    create_things_collection(&db);
    put_records(&db, 0..60);
    db.close().unwrap();
    for first_failing_request in 1.. {
        let machine = base_fixture
            .machine
            .with_disk(base_fixture.machine.disk.process_crash_image(), first_failing_request);
        let fixture = ArchiveFixture { machine, ..base_fixture.with_archive_copy() };
        fixture.object_stores.state().first_failing_request = Some(first_failing_request);
        let erase = |db: &blockdb::Db| {
            db.collection("things")
                .erase(&["k3"], &EraseOptions { reason: "asked".into(), ..Default::default() })
        };
        let db = fixture.open();
        let is_done =
            db.database().archive().move_due_segments(&mut || {}).and_then(|()| erase(&db)).is_ok();
        db.close().unwrap();

        fixture.end_outage();
        let db = fixture.open();
        move_due_segments(&db);
        erase(&db).unwrap();
        assert_verifies_clean(&db);
        assert_eq!(all_records(&db).unwrap().len(), 59, "request {first_failing_request}");
        assert_eq!(
            fixture.files_containing(&secret_text(3)),
            [""; 0],
            "request {first_failing_request}"
        );
        assert_eq!(
            fixture.object_names().len() as u64,
            archive_info(&db).unwrap().segments,
            "request {first_failing_request}"
        );
        if is_done {
            return assert!(first_failing_request > 10);
        }
    }
}

#[test]
fn a_crash_at_every_step_of_a_move_leaves_the_segment_or_its_stub() {
    let fixture = ArchiveFixture::new(3);
    let db = fixture.open();
    create_things_collection(&db);
    put_records(&db, 0..120);
    let before = all_records(&db).unwrap();
    let mut snapshots = snapshot_each_disk_op(&fixture.machine, || move_due_segments(&db));
    db.close().unwrap();
    let db = fixture.open_with(unarchive_settings());
    snapshots.extend(snapshot_each_disk_op(&fixture.machine, || move_due_segments(&db)));
    for (crash_point, machine) in crashed_machines(&fixture.machine, snapshots) {
        let crashed = ArchiveFixture { machine, ..fixture.with_archive_copy() };
        let db = crashed.open();
        assert_eq!(all_records(&db).unwrap(), before, "moment {crash_point}");
        // The archive is that of the end, so its marker is newer than the disk.
        take_over_archive(&db);
        move_due_segments(&db);
        assert_verifies_clean(&db);
        assert_eq!(
            crashed.object_stores.state().objects_created,
            0,
            "moment {crash_point}: the objects are used again"
        );
    }
}

#[test]
fn a_full_disk_is_freed_when_the_archive_is_back() {
    let fixture = ArchiveFixture::new(4);
    fixture.object_stores.state().first_failing_request = Some(0);
    let db = fixture.open();
    create_things_collection(&db);
    put_records(&db, 0..200);
    db.database().archive().move_due_segments(&mut || {}).unwrap_err();
    fixture.end_outage();
    fixture.machine.disk.set_free_bytes(Some(0));
    move_due_segments(&db);
    assert!(archive_info(&db).unwrap().segments > 5);
}

#[test]
fn writers_leave_the_space_that_a_move_needs() {
    let fixture = ArchiveFixture::new(7);
    let db = fixture.open();
    create_things_collection(&db);
    fixture.machine.disk.set_free_bytes(Some(5 << 20));
    put_records(&db, 0..200);
    fixture.machine.disk.set_free_bytes(Some(1 << 20));
    let things = db.collection("things");
    let refused = (0..2000).find_map(|n| things.put("k1", doc! { "n": n }, None).err()).unwrap();
    assert_eq!(refused.code(), Code::StorageFull, "{refused}");
    assert!(refused.detail().contains(ARCHIVE_URL), "{refused}");
    move_due_segments(&db);
    assert!(archive_info(&db).unwrap().segments > 5);
    fixture.machine.disk.set_free_bytes(Some(5 << 20));
    put_records(&db, 200..210);
}

#[test]
fn a_changed_swapped_or_missing_object_is_named() {
    for fixture in [ArchiveFixture::new(5), ArchiveFixture::encrypted(6)] {
        fixture.open_with_archived_records(150).close().unwrap();
        let names = fixture.object_names();
        let intact_objects = fixture.object_stores.state().objects.clone();
        let name = &names[2];
        let other = &names[3];
        let object = &intact_objects[name];
        let flipped =
            (0..object.len()).step_by(object.len() / 4).chain([object.len() - 1]).map(|offset| {
                let mut bytes = object.to_vec();
                bytes[offset] ^= 1;
                Some(Bytes::from(bytes))
            });
        let longer = Bytes::from([&object[..], &[0]].concat());
        let others =
            [Some(intact_objects[other].clone()), Some(object.slice(..100)), Some(longer), None];
        for (case, content) in flipped.chain(others).enumerate() {
            match content {
                Some(bytes) => fixture.object_stores.state().objects.insert(name.clone(), bytes),
                None => fixture.object_stores.state().objects.remove(name),
            };
            let db = fixture.options().read_only(true).open(DB_DIR).unwrap();
            let error = all_records(&db).unwrap_err();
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
    let fixture = ArchiveFixture::new(8);
    let db = fixture.open_with_archived_records(150);
    assert_verifies_clean(&db);
    let name = fixture.object_names().remove(2);
    fixture.object_stores.state().objects.remove(&name);
    let before = fixture.request_count();
    let faults = verify(&db).unwrap().faults;
    let requests = fixture.request_count() - before;
    assert!(requests < 60, "{requests} requests for 150 records");
    assert!(faults.iter().any(|fault| fault.file.to_str() == Some(&name)), "{faults:?}");
    // A node of a cluster stays ready only then.
    assert!(faults.iter().all(|fault| is_archive_object(&fault.file)), "{faults:?}");
}

#[test]
fn an_outage_that_only_a_reader_has_met_is_a_problem_until_it_ends() {
    let fixture = ArchiveFixture::new(9);
    fixture.open_with_archived_records(100).close().unwrap();
    let db = fixture.open();
    move_due_segments(&db);
    fixture.object_stores.state().first_failing_request = Some(0);
    let outage = db.collection("things").get("k17").unwrap_err();
    assert_eq!(outage.reason(), Some(blockdb::Reason::ArchiveUnavailable));
    let error = verify(&db).unwrap_err();
    assert_eq!(error.to_string().matches("unavailable").count(), 1, "{error}");
    let shard = &db.database().shard;
    shard.archiver.run_round(shard, &|| Ok(())).unwrap_err();
    assert!(shard.archive_failure().unwrap().1.contains(ARCHIVE_URL));
    fixture.end_outage();
    shard.archiver.run_round(shard, &|| Ok(())).unwrap();
    assert_eq!(shard.archive_failure(), None);
}

#[test]
fn a_damaged_byte_of_a_stub_is_reported_and_repaired() {
    let fixture = ArchiveFixture::new(7);
    let db = fixture.open_with_archived_records(100);
    let before = all_records(&db).unwrap();
    db.close().unwrap();
    // Stubs have the file names of segments, so a bit of the file header tells them apart.
    let is_stub = |path: &std::path::PathBuf| {
        path.ends_with("blockchain_000002.dat") && fixture.machine.disk.read_file(path)[20] & 4 != 0
    };
    let path = fixture.machine.disk.files().into_iter().find(is_stub).unwrap();
    let length = fixture.machine.disk.read_file(&path).len() as u64;
    for offset in (20..length).step_by(length as usize / 7).chain([length - 1]) {
        fixture.machine.disk.flip_bits(&path, offset, 4);
        let db = fixture.options().read_only(true).open(DB_DIR).unwrap();
        assert!(
            verify(&db).unwrap().faults.iter().any(|fault| fault.file == path),
            "byte {offset}"
        );
        if offset >= 64 {
            assert_eq!(all_records(&db).unwrap(), before, "byte {offset}");
        }
        fixture.options().repair(DB_DIR, None).unwrap();
        assert_verifies_clean(&fixture.open());
    }
}
