//! An erased document stays erased although its erasure cannot be read, or a file from before it is put back.

use blockdb::Code;
use blockdb_tests::simulation::DB_DIR;

use super::erasing::erase;
use super::ownership::try_erase;
use super::{
    ArchiveFixture, assert_verifies_clean, create_things_collection, move_due_segments,
    put_records, secret_text,
};

/// The segment below `dir` that has the document `n`.
fn segment_with(fixture: &ArchiveFixture, dir: &str, n: i64) -> String {
    let mut paths = fixture.files_containing(&secret_text(n)).into_iter();
    paths.find(|it| it.starts_with(dir) && it.contains("blockchain_")).unwrap()
}

#[test]
fn a_repair_keeps_the_erasures_that_it_cannot_read() {
    let fixture = ArchiveFixture::new(50);
    let db = fixture.open();
    create_things_collection(&db);
    put_records(&db, 0..30);
    db.backup("/backup").unwrap();
    erase(&db, "k5");
    put_records(&db, 30..300);
    move_due_segments(&db);
    let count = db.collection("things").count().unwrap();
    let erasure_file = db.erasures().unwrap();
    db.close().unwrap();

    let unmounted_objects = std::mem::take(&mut fixture.object_stores.state().objects);
    fixture.options().repair(DB_DIR, None).unwrap();
    fixture.object_stores.state().objects = unmounted_objects;
    let db = fixture.open();
    assert_eq!(
        (db.collection("things").count().unwrap(), db.erasures().unwrap()),
        (count, erasure_file)
    );
    db.backup("/backup").unwrap();
    assert_eq!(fixture.files_containing(&secret_text(5)), [""; 0]);
}

#[test]
fn a_restore_and_a_repair_erase_a_document_again_whose_file_was_put_back() {
    let fixture = ArchiveFixture::new(51);
    let db = fixture.options().open(DB_DIR).unwrap();
    create_things_collection(&db);
    put_records(&db, 0..100);
    db.backup("/backup").unwrap();
    let old_segments = [DB_DIR, "/backup"].map(|dir| {
        let path = segment_with(&fixture, dir, 5);
        (fixture.machine.disk.read_file(&path), path)
    });
    erase(&db, "k5");
    db.backup("/backup").unwrap();
    db.close().unwrap();
    old_segments.iter().for_each(|(bytes, path)| fixture.machine.disk.write_file(path, bytes));

    let db = fixture.options().open(DB_DIR).unwrap();
    assert!(try_erase(&db, "k5").unwrap_err().detail().contains("repair"));
    db.close().unwrap();
    fixture.options().repair(DB_DIR, None).unwrap();
    fixture.options().restore("/backup", "/restored", &[]).unwrap();
    for dir in [DB_DIR, "/restored"] {
        let db = fixture.options().open(dir).unwrap();
        assert_eq!(db.collection("things").get("k5").unwrap_err().code(), Code::Erased);
        assert_verifies_clean(&db);
    }
    assert!(fixture.files_containing(&secret_text(5)).iter().all(|it| it.starts_with("/backup")));
}

#[test]
fn the_file_of_erasures_is_refused_if_the_end_of_a_ledger_is_lost() {
    let fixture = ArchiveFixture::new(52);
    let db = fixture.options().open(DB_DIR).unwrap();
    create_things_collection(&db);
    put_records(&db, 0..8);
    erase(&db, "k5");
    db.close().unwrap();
    let path = segment_with(&fixture, DB_DIR, 7);
    let bytes = fixture.machine.disk.read_file(&path);
    fixture.machine.disk.write_file(&path, &bytes[..bytes.len() - 100]);
    let db = fixture.options().open(DB_DIR).unwrap();
    assert_eq!(db.erasures().unwrap_err().code(), Code::Corrupt);
}

#[test]
fn an_object_that_comes_back_after_a_purge_is_named() {
    let fixture = ArchiveFixture::new(53);
    let db = fixture.open_with_archived_records(100);
    let name = fixture.object_names().remove(0);
    let bytes = fixture.object_stores.state().objects[&name].clone();
    db.drop_collection("things", true).unwrap();
    assert_verifies_clean(&db);
    fixture.object_stores.state().objects.insert(name, bytes);
    assert_eq!(super::verify(&db).unwrap().faults.len(), 1);
}
