//! `encrypt` reaches the objects, also those that no stub names.

use blockdb_tests::simulation::{SimMachine, master_key};

use super::erasing::erase;
use super::{Site, archive, assert_clean, back, records, text_of};

fn with_masters(site: &Site, masters: &[u8]) -> Site {
    Site {
        machine: SimMachine { master_keys: masters.to_vec(), ..site.machine.clone() },
        ..site.clone()
    }
}

#[test]
fn a_plain_archive_is_encrypted() {
    let site = Site::new(1);
    site.archived(100).close().unwrap();
    let site = with_masters(&site, &[1]);
    let db = site.open();
    let before = records(&db).unwrap();
    let status = db.encrypt().unwrap();
    assert_eq!((status.is_encrypted, status.files_left), (true, 0));
    assert_eq!(site.traces_of("-secret-"), [""; 0]);
    assert_eq!(records(&db).unwrap(), before);
    assert_clean(&db);
}

#[test]
fn no_object_needs_the_earlier_master_key_after_a_rotation() {
    let first = Site::encrypted(2);
    first.archived(100).close().unwrap();
    let names = first.names();
    let last = with_masters(&first, &[2]);
    let db = first.open();
    db.database().encryptor().rotate_master_key(master_key(2)).unwrap();
    last.stores.state().fail_from_request = Some(0);
    db.encrypt().unwrap_err();
    assert_eq!(db.encryption().unwrap().files_left, names.len() as u64);
    db.close().unwrap();

    last.reconnect();
    let db = last.open();
    archive(&db);
    assert_eq!(db.encryption().unwrap().files_left, 0);
    assert!(last.names().iter().all(|name| !names.contains(name)));
    db.close().unwrap();

    // Without stubs, only the master key opens the objects.
    let db = last.open_with(back());
    archive(&db);
    erase(&db, "k17");
    db.close().unwrap();
    let db = last.open();
    archive(&db);
    assert_eq!((records(&db).unwrap().len(), last.traces_of(&text_of(17)).len()), (99, 0));
    assert_clean(&db);
}
