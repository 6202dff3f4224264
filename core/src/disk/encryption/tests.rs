//! Encrypted folders: conversion while they are in use, wrong keys, and nonces.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::page::ENCRYPTION_CHUNK_BYTES;
use super::*;
use crate::disk::atomic_replace::replace_file;
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::simulated::{SeededRng, SimRandom};

const PLAINTEXT: &[u8] = b"a marked text that must not be readable";

fn new_master_key() -> MasterKey {
    MasterKey::new(&MasterKey::generate())
}

fn encrypted_vfs(disk: &SimDisk, master: &MasterKey, seed: u64) -> EncryptedVfs {
    EncryptedVfs::new(Arc::new(disk.clone()), Arc::new(SimRandom::new(seed)), master.clone())
}

fn db_dir() -> &'static Path {
    Path::new("db")
}

fn has_plaintext(disk: &SimDisk) -> bool {
    let contains =
        |path: &PathBuf| disk.read_file(path).windows(PLAINTEXT.len()).any(|it| it == PLAINTEXT);
    disk.files().iter().any(contains)
}

fn read_file(vfs: &EncryptedVfs, path: &str) -> Result<Vec<u8>> {
    let path = Path::new(path);
    let read = || {
        let file = vfs.open(path, FileAccess::Read)?;
        let mut bytes = vec![0; file.size()? as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    };
    read().map_err(|error| Error::storage("read", path, error))
}

/// A folder with plain files: small ones, a long one and an empty one.
fn plain_folder() -> (SimDisk, Vec<(String, Vec<u8>)>) {
    let disk = SimDisk::new();
    let files = [("shard/0/restart", 2), ("collections/a/x.dat", 400), ("collections/a/empty", 0)];
    let files = files
        .map(|(name, repeat_count)| (format!("db/{name}"), PLAINTEXT.repeat(repeat_count)))
        .to_vec();
    for (path, bytes) in &files {
        disk.write_file(path, bytes);
    }
    (disk, files)
}

fn encrypt_folder(vfs: &EncryptedVfs) -> Result<()> {
    // `true` says that the folder still has plain files, which stay readable until they are encrypted.
    vfs.enable_encryption(db_dir(), true)?;
    vfs.encrypt_files(db_dir(), &mut |_| Ok(()))?;
    vfs.finish_encryption(db_dir())
}

#[test]
fn a_power_loss_at_each_step_of_the_encryption_loses_nothing_and_it_continues() {
    let (disk, files) = plain_folder();
    let master = new_master_key();
    let expected = files.clone();
    let master_key = master.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        for (seed, mode) in CrashMode::WITH_RELIABLE_SYNC.into_iter().enumerate() {
            let image = disk.crash_image(mode, op.index * 4 + seed as u64);
            let vfs = encrypted_vfs(&image, &master_key, 1000 + op.index);
            let _lock = vfs.lock(Path::new("db/LOCK"), "").unwrap();
            let check = || {
                for (path, bytes) in &expected {
                    assert_eq!(&read_file(&vfs, path).unwrap(), bytes, "{path} {mode:?} {op:?}");
                }
            };
            check();
            encrypt_folder(&vfs).unwrap();
            check();
            assert!(!has_plaintext(&image), "{mode:?} {op:?}");
            assert_eq!(
                vfs.encryption_progress(db_dir()).unwrap(),
                Some(EncryptionProgress::default())
            );
        }
    })));
    let vfs = encrypted_vfs(&disk, &master, 1);
    let _lock = vfs.lock(Path::new("db/LOCK"), "").unwrap();
    assert_eq!(vfs.encryption_progress(db_dir()).unwrap(), None);
    encrypt_folder(&vfs).unwrap();
    disk.set_observer(None);
    assert!(!has_plaintext(&disk));
}

#[test]
fn a_file_that_is_written_while_it_is_encrypted_loses_nothing() {
    let (disk, files) = plain_folder();
    let vfs = encrypted_vfs(&disk, &new_master_key(), 1);
    let _lock = vfs.lock(Path::new("db/LOCK"), "").unwrap();
    let (path, mut expected) = files[1].clone();
    let should_stop = AtomicBool::new(false);
    let path = Path::new(&path);
    let reader = vfs.open(path, FileAccess::Read);
    let writer = vfs.open(path, FileAccess::ReadWrite);
    let reader = reader.unwrap();
    let writer = writer.unwrap();
    std::thread::scope(|scope| {
        let writer_thread = scope.spawn(|| {
            let mut rng = SeededRng::new(1);
            while !should_stop.load(SeqCst) || expected.len() < 200_000 {
                let mut bytes = vec![0; 1 + rng.next_below(2_000) as usize];
                rng.fill(&mut bytes);
                writer.write_all_at(&bytes, expected.len() as u64).unwrap();
                expected.extend_from_slice(&bytes);
                writer.sync_data().unwrap();
                let mut actual = vec![0; bytes.len()];
                reader.read_exact_at(&mut actual, (expected.len() - bytes.len()) as u64).unwrap();
                assert_eq!(actual, bytes);
            }
        });
        encrypt_folder(&vfs).unwrap();
        should_stop.store(true, SeqCst);
        writer_thread.join().unwrap();
    });
    assert_eq!(read_file(&vfs, &files[1].0).unwrap(), expected);
    let image = disk.crash_image(CrashMode::LostDirEntries, 1);
    assert!(!has_plaintext(&image));
    assert_eq!(
        read_file(&super::tests::encrypted_vfs(&image, &vfs.master_key_source(), 2), &files[1].0)
            .unwrap(),
        expected
    );
}

#[test]
fn another_master_key_and_a_missing_one_are_refused_before_anything_is_changed() {
    let (disk, files) = plain_folder();
    let old_key = new_master_key();
    let new_key = new_master_key();
    let vfs = encrypted_vfs(&disk, &old_key, 1);
    encrypt_folder(&vfs).unwrap();
    vfs.rotate_master_key(db_dir(), new_key.clone(), Timestamp::from_micros(0)).unwrap();
    assert_eq!(read_file(&vfs, &files[0].0).unwrap(), files[0].1);
    assert_eq!(
        read_file(&super::tests::encrypted_vfs(&disk, &new_key, 2), &files[0].0).unwrap(),
        files[0].1
    );

    let ops_before = disk.op_count();
    for (key, expected_detail) in
        [(old_key, "was replaced at"), (new_master_key(), "wrong master key")]
    {
        let vfs = super::tests::encrypted_vfs(&disk, &key, 3);
        let error = read_file(&vfs, &files[0].0).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains(expected_detail), "{error}");
        let error = vfs.lock(Path::new("db/LOCK"), "").map(drop).unwrap_err();
        assert!(error.to_string().contains(expected_detail), "{error}");
    }
    // Only the lock file has changed.
    assert!(disk.op_count() <= ops_before + 2 * 4, "{} operations", disk.op_count() - ops_before);
}

#[test]
fn a_process_that_takes_over_a_folder_knows_the_keys_that_another_one_has_added() {
    let (disk, _) = plain_folder();
    let key = MasterKey::generate();
    let next_key = MasterKey::generate();
    let both_keys = MasterKey::new(&format!("{} {}", *key, *next_key));
    let owner = encrypted_vfs(&disk, &MasterKey::new(&key), 1);
    encrypt_folder(&owner).unwrap();
    let client = encrypted_vfs(&disk, &both_keys, 2);
    let stale_client = encrypted_vfs(&disk, &MasterKey::new(&key), 3);
    for vfs in [&client, &stale_client] {
        assert_eq!(vfs.folder_keys(db_dir()).unwrap().unwrap().newest_key().0, 1);
    }
    owner.rotate_master_key(db_dir(), both_keys.clone(), Timestamp::from_micros(0)).unwrap();

    let error = stale_client.lock(Path::new("db/LOCK"), "").map(drop).unwrap_err();
    assert!(error.to_string().contains("was replaced at"), "{error}");
    let _lock = client.lock(Path::new("db/LOCK"), "").unwrap();
    assert_eq!(client.folder_keys(db_dir()).unwrap().unwrap().newest_key().0, 2);
}

#[test]
fn a_file_outside_of_folders_stays_encrypted_when_it_is_replaced() {
    let disk = SimDisk::new();
    let master = new_master_key();
    disk.write_file("db/LOCK", "");
    let vfs = encrypted_vfs(&disk, &master, 1);
    vfs.enable_encryption(db_dir(), false).unwrap();
    for name in ["db/copying", "db/ended"] {
        replace_file(&vfs, Path::new(name), PLAINTEXT).unwrap();
        assert_eq!(read_file(&vfs, name).unwrap(), PLAINTEXT);
    }
    assert!(!has_plaintext(&disk));
}

#[test]
fn a_copy_gets_a_new_key_of_its_source_before_a_file_needs_it() {
    let disk = SimDisk::new();
    let key_texts = [(); 2].map(|()| MasterKey::generate());
    let both_keys = MasterKey::new(&format!("{} {}", *key_texts[0], *key_texts[1]));
    for lock in ["db/LOCK", "copy/LOCK"] {
        disk.write_file(lock, "");
    }
    let vfs = encrypted_vfs(&disk, &MasterKey::new(&key_texts[0]), 1);
    let copy = Path::new("copy");
    vfs.enable_encryption(db_dir(), false).unwrap();
    vfs.inherit_keys(db_dir(), copy).unwrap();
    vfs.rotate_master_key(db_dir(), both_keys.clone(), Timestamp::from_micros(0)).unwrap();
    // Each backup begins like this.
    vfs.allow_reading_with_keys_of(db_dir(), copy).unwrap();
    vfs.inherit_keys(db_dir(), copy).unwrap();
    replace_file(&vfs, Path::new("copy/ended"), PLAINTEXT).unwrap();
    let other_process = super::tests::encrypted_vfs(&disk.process_crash_image(), &both_keys, 2);
    assert_eq!(read_file(&other_process, "copy/ended").unwrap(), PLAINTEXT);
}

#[test]
fn a_database_below_an_encrypted_one_has_its_own_keys() {
    let disk = SimDisk::new();
    let master = new_master_key();
    disk.write_file("db/below/LOCK", "");
    let vfs = encrypted_vfs(&disk, &master, 1);
    vfs.enable_encryption(db_dir(), false).unwrap();
    vfs.enable_encryption(Path::new("db/below"), false).unwrap();
    let folder_keys_id = |path: &str| vfs.folder_keys(Path::new(path)).unwrap().map(|keys| keys.id);
    assert!(folder_keys_id("db/below/shard/0/restart").is_some());
    assert_eq!(folder_keys_id("db/below/shard/0/restart"), folder_keys_id("db/below"));
    assert_ne!(folder_keys_id("db/below"), folder_keys_id("db/shard/0/restart"));
}

#[test]
fn a_plain_file_is_refused_when_all_others_are_encrypted() {
    let (disk, files) = plain_folder();
    let vfs = encrypted_vfs(&disk, &new_master_key(), 1);
    encrypt_folder(&vfs).unwrap();
    disk.write_file(&files[0].0, PLAINTEXT);
    let error = read_file(&vfs, &files[0].0).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert_eq!(error.file_and_offset(), Some((Path::new(&files[0].0), Some(0))));
}

#[test]
fn a_damaged_beginning_is_read_from_its_copy_and_a_damaged_chunk_is_named() {
    let (disk, files) = plain_folder();
    let vfs = encrypted_vfs(&disk, &new_master_key(), 1);
    encrypt_folder(&vfs).unwrap();
    let (path, bytes) = &files[1];
    let original = disk.read_file(path);
    for offset in 0..PREAMBLE_BYTES {
        disk.flip_bits(path, offset as u64, 1);
        assert_eq!(&read_file(&vfs, path).unwrap(), bytes, "byte {offset}");
        disk.write_file(path, &original);
    }
    disk.flip_bits(path, PREAMBLE_COPY_OFFSET + 2 * PAGE_BYTES as u64 + 100, 1);
    let error = read_file(&vfs, path).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert_eq!(
        error.file_and_offset(),
        Some((Path::new(path), Some(ENCRYPTION_CHUNK_BYTES as u64)))
    );
}
