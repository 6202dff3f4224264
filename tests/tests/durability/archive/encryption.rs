//! `encrypt` reaches the objects, also those that no stub names. A stub is the local file that replaces an
//! archived segment and lists its objects.

use blockdb_tests::simulation::{SimMachine, master_key};

use super::erasing::erase;
use super::{
    ArchiveFixture, all_records, assert_verifies_clean, move_due_segments, secret_text,
    unarchive_settings,
};

fn with_master_keys(fixture: &ArchiveFixture, key_ids: &[u8]) -> ArchiveFixture {
    ArchiveFixture {
        machine: SimMachine { master_keys: key_ids.to_vec(), ..fixture.machine.clone() },
        ..fixture.clone()
    }
}

#[test]
fn a_plain_archive_is_encrypted() {
    let fixture = ArchiveFixture::new(1);
    fixture.open_with_archived_records(100).close().unwrap();
    let fixture = with_master_keys(&fixture, &[1]);
    let db = fixture.open();
    let before = all_records(&db).unwrap();
    let status = db.encrypt().unwrap();
    assert_eq!((status.is_encrypted, status.files_left), (true, 0));
    assert_eq!(fixture.files_containing("-secret-"), [""; 0]);
    assert_eq!(all_records(&db).unwrap(), before);
    assert_verifies_clean(&db);
}

#[test]
fn no_object_needs_the_earlier_master_key_after_a_rotation() {
    let old_key_fixture = ArchiveFixture::encrypted(2);
    old_key_fixture.open_with_archived_records(100).close().unwrap();
    let names = old_key_fixture.object_names();
    let new_key_fixture = with_master_keys(&old_key_fixture, &[2]);
    let db = old_key_fixture.open();
    db.database().encryptor().rotate_master_key(master_key(2)).unwrap();
    new_key_fixture.object_stores.state().first_failing_request = Some(0);
    db.encrypt().unwrap_err();
    assert_eq!(db.encryption().unwrap().files_left, names.len() as u64);
    db.close().unwrap();

    new_key_fixture.end_outage();
    let db = new_key_fixture.open();
    move_due_segments(&db);
    assert_eq!(db.encryption().unwrap().files_left, 0);
    assert!(new_key_fixture.object_names().iter().all(|name| !names.contains(name)));
    db.close().unwrap();

    // Without stubs, only the master key opens the objects.
    let db = new_key_fixture.open_with(unarchive_settings());
    move_due_segments(&db);
    erase(&db, "k17");
    db.close().unwrap();
    let db = new_key_fixture.open();
    move_due_segments(&db);
    assert_eq!(
        (all_records(&db).unwrap().len(), new_key_fixture.files_containing(&secret_text(17)).len()),
        (99, 0)
    );
    assert_verifies_clean(&db);
}
