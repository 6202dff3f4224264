//! An erased document stays erased although its erasure cannot be read, or a file from before it is put back.

use blockdb::Code;
use blockdb_tests::simulation::FOLDER;

use super::erasing::erase;
use super::owning::try_erase;
use super::{Site, add, archive, assert_clean, create, text_of};

/// The segment below `dir` that has the document `n`.
fn segment_with(site: &Site, dir: &str, n: i64) -> String {
    let mut all = site.traces_of(&text_of(n)).into_iter();
    all.find(|it| it.starts_with(dir) && it.contains("blockchain_")).unwrap()
}

#[test]
fn a_repair_keeps_the_erasures_that_it_cannot_read() {
    let site = Site::new(50);
    let db = site.open();
    create(&db);
    add(&db, 0..30);
    db.backup("/backup").unwrap();
    erase(&db, "k5");
    add(&db, 30..300);
    archive(&db);
    let count = db.collection("things").count().unwrap();
    let file = db.erasures().unwrap();
    db.close().unwrap();

    let share = std::mem::take(&mut site.stores.state().objects);
    site.options().repair(FOLDER, None).unwrap();
    site.stores.state().objects = share;
    let db = site.open();
    assert_eq!((db.collection("things").count().unwrap(), db.erasures().unwrap()), (count, file));
    db.backup("/backup").unwrap();
    assert_eq!(site.traces_of(&text_of(5)), [""; 0]);
}

#[test]
fn a_restore_and_a_repair_erase_a_document_again_whose_file_was_put_back() {
    let site = Site::new(51);
    let db = site.options().open(FOLDER).unwrap();
    create(&db);
    add(&db, 0..100);
    db.backup("/backup").unwrap();
    let old = [FOLDER, "/backup"].map(|dir| {
        let path = segment_with(&site, dir, 5);
        (site.machine.disk.read_file(&path), path)
    });
    erase(&db, "k5");
    db.backup("/backup").unwrap();
    db.close().unwrap();
    old.iter().for_each(|(bytes, path)| site.machine.disk.write_file(path, bytes));

    let db = site.options().open(FOLDER).unwrap();
    assert!(try_erase(&db, "k5").unwrap_err().detail().contains("repair"));
    db.close().unwrap();
    site.options().repair(FOLDER, None).unwrap();
    site.options().restore("/backup", "/restored", &[]).unwrap();
    for dir in [FOLDER, "/restored"] {
        let db = site.options().open(dir).unwrap();
        assert_eq!(db.collection("things").get("k5").unwrap_err().code(), Code::Erased);
        assert_clean(&db);
    }
    assert!(site.traces_of(&text_of(5)).iter().all(|it| it.starts_with("/backup")));
}

#[test]
fn the_file_of_erasures_is_refused_if_the_end_of_a_ledger_is_lost() {
    let site = Site::new(52);
    let db = site.options().open(FOLDER).unwrap();
    create(&db);
    add(&db, 0..8);
    erase(&db, "k5");
    db.close().unwrap();
    let path = segment_with(&site, FOLDER, 7);
    let bytes = site.machine.disk.read_file(&path);
    site.machine.disk.write_file(&path, &bytes[..bytes.len() - 100]);
    let db = site.options().open(FOLDER).unwrap();
    assert_eq!(db.erasures().unwrap_err().code(), Code::Corrupt);
}

#[test]
fn an_object_that_comes_back_after_a_purge_is_named() {
    let site = Site::new(53);
    let db = site.archived(100);
    let name = site.names().remove(0);
    let bytes = site.stores.state().objects[&name].clone();
    db.drop_collection("things", true).unwrap();
    assert_clean(&db);
    site.stores.state().objects.insert(name, bytes);
    assert_eq!(super::verify(&db).unwrap().faults.len(), 1);
}
