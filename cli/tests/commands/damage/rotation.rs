//! Which folder keys the files have after a change of the master key. A folder key encrypts the files, and
//! is itself encrypted by the master key. `docs/internals/format/encryption.md` describes the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Code, Db, MasterKey, Options, VerifyOptions, doc};

use super::{LedgerFixture, PAGE_BYTES};
use crate::shell::Shell;

/// The content and the folder key of each encrypted file below the folder `name`.
fn encrypted_files(shell: &Shell, name: &str) -> BTreeMap<PathBuf, (Vec<u8>, u8)> {
    let is_encrypted =
        |bytes: &[u8]| bytes.len() >= 128 && matches!(bytes[24..28], [1 | 2, 0, 0, 0]);
    let files = shell.files(name).into_iter().filter(|(_, bytes)| is_encrypted(bytes));
    files.map(|(path, bytes)| (path, (bytes.clone(), bytes[28]))).collect()
}

/// Asserts that the folder `name` and all its files have only the second folder key.
fn assert_only_new_key(shell: &Shell, name: &str) {
    let used_keys: BTreeSet<u8> =
        encrypted_files(shell, name).values().map(|(_, key)| *key).collect();
    assert_eq!(used_keys, BTreeSet::from([2]));
    for file in ["encryption", "encryption.copy"] {
        let text = String::from_utf8(shell.read(&format!("{name}/{file}"))).unwrap();
        assert!(text.contains("\nkey 2 ") && !text.contains("\nkey 1 "), "{text}");
    }
}

fn assert_intact(db: &Db, name: &str, count: u64) {
    assert_eq!(db.collection(name).count().unwrap(), count);
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{report:?}");
}

fn new_key() -> MasterKey {
    MasterKey::new(&MasterKey::generate())
}

#[test]
fn no_record_is_written_under_an_earlier_key_and_encrypt_drops_this_key() {
    // The argument makes the database encrypted.
    let fixture = LedgerFixture::new(true);
    let db = fixture.open();
    let shell = &fixture.shell;
    let users = db.collection("users");
    let second_key = new_key();
    assert!(
        db.database().encryptor().rotate_master_key(second_key.clone()).unwrap().files_left > 0
    );
    let before = encrypted_files(shell, "data");
    users.insert(doc! { "text": "new ".repeat(100) }).unwrap();
    users.checkpoint().unwrap();
    let after = encrypted_files(shell, "data");
    assert_eq!(after[&fixture.ledger_path].1, 2);
    // The earlier segment of the log only gets the frame that ends it.
    let nonzero_count = |bytes: &[u8]| bytes.iter().filter(|byte| **byte != 0).count();
    for (path, (bytes, _)) in after.iter().filter(|(_, (_, key))| *key == 1) {
        assert!(nonzero_count(bytes) <= nonzero_count(&before[path].0) + 64, "{}", path.display());
    }

    // A wrong bit is corrected before its file is copied.
    let (table, (mut bytes, _)) = after
        .into_iter()
        .find(|(path, _)| {
            path.to_string_lossy().contains("sstable_")
                && path.parent() == fixture.ledger_path.parent()
        })
        .unwrap();
    bytes[6 * PAGE_BYTES + 100] ^= 1;
    std::fs::write(table, bytes).unwrap();
    assert_eq!(db.database().encryptor().encrypt(&mut |_| {}).unwrap().files_left, 0);
    assert_only_new_key(shell, "data");
    db.close().unwrap();
    assert_intact(
        &Options::new().master_key(second_key).open(shell.path("data")).unwrap(),
        "users",
        1201,
    );
}

#[test]
fn a_backup_from_before_a_rotation_is_continued_with_its_master_key_and_then_needs_only_the_new_one()
 {
    let shell = Shell::new();
    let [first_key, second_key] = [(); 2].map(|()| MasterKey::generate());
    let options_with_key = |text: &str| Options::new().master_key(MasterKey::new(text));
    let db = options_with_key(&first_key).open(shell.path("data")).unwrap();
    db.collection("default").insert(doc! {}).unwrap();
    db.backup(shell.path("backup")).unwrap();
    db.database().encryptor().rotate_master_key(MasterKey::new(&second_key)).unwrap();
    db.database().encryptor().encrypt(&mut |_| {}).unwrap();
    db.collection("default").insert(doc! {}).unwrap();
    let before = shell.files("backup");
    let error = db.backup(shell.path("backup")).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.detail().contains("add its master key"), "{error}");
    assert!(shell.files("backup") == before);
    db.close().unwrap();

    let db = options_with_key(&format!("{}\n{}", *first_key, *second_key))
        .open(shell.path("data"))
        .unwrap();
    db.backup(shell.path("backup")).unwrap();
    assert_only_new_key(&shell, "backup");
    options_with_key(&second_key).restore(shell.path("backup"), shell.path("again"), &[]).unwrap();
    assert_intact(&options_with_key(&second_key).open(shell.path("again")).unwrap(), "default", 2);
}

#[test]
fn a_power_loss_while_earlier_keys_are_dropped_loses_nothing() {
    let open = |disk: &SimDisk, key: &MasterKey, seed| {
        let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(1 << 50), seed);
        Options::new().host(host).master_key(key.clone()).open("db").unwrap()
    };
    let disk = SimDisk::new();
    let second_key = new_key();
    let db = open(&disk, &new_key(), 1);
    db.collection("default").insert_many((0..20).map(|n| doc! { "n": n })).unwrap();
    db.collection("default").checkpoint().unwrap();
    db.database().encryptor().rotate_master_key(second_key.clone()).unwrap();
    db.collection("default").insert(doc! {}).unwrap();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        if op.index % 3 != 0 {
            return;
        }
        let mode = CrashMode::WITH_RELIABLE_SYNC[op.index as usize % 4];
        assert_intact(
            &open(&disk.crash_image(mode, op.index), &second_key, 100 + op.index),
            "default",
            21,
        );
    })));
    assert_eq!(db.database().encryptor().encrypt(&mut |_| {}).unwrap().files_left, 0);
    disk.set_observer(None);
}

#[test]
fn a_last_master_key_that_is_unused_retired_or_on_the_same_line_is_named() {
    let shell = Shell::new();
    let [first_key, second_key] = [(); 2].map(|()| MasterKey::generate());
    let first_key = first_key.as_str();
    let second_key = second_key.as_str();
    let run = |keys: String, command: &str, should_succeed: bool, expected_text: &str| {
        shell.write("keys", keys);
        let output = shell.run(&format!("BLOCKDB_MASTER_KEY=keys blockdb {command}"));
        assert!(
            (output.status == 0) == should_succeed && output.stderr.contains(expected_text),
            "{command}: {output:?}"
        );
    };
    run(first_key.to_owned(), "create notes", true, "");
    run(
        format!("{first_key}{second_key}\n"),
        "key rotate --master",
        false,
        "two master keys on one line",
    );

    let both_keys = || format!("{first_key}\n{second_key}\n");
    run(both_keys(), "encrypt", false, "Run `blockdb key rotate --master`");
    run(both_keys(), "encrypt --status", true, "is not in use");
    run(both_keys(), "key rotate --master", true, "");
    run(both_keys(), "encrypt", true, "");

    for command in ["key rotate --master", "encrypt"] {
        run(format!("{second_key}\n{first_key}\n"), command, false, "is not new");
    }
    run(second_key.to_owned(), "count notes", true, "");
}
