//! Encrypted folders: conversion while they are in use, wrong keys, and nonces.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::page::CHUNK_BYTES;
use super::*;
use crate::disk::replace::replace_file;
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::host::simulated::{SeededRng, SimRandom};

const PLAINTEXT: &[u8] = b"a marked text that must not be readable";

fn master() -> MasterKey {
    MasterKey::new(&MasterKey::generate())
}

fn vfs(disk: &SimDisk, master: &MasterKey, seed: u64) -> EncryptedVfs {
    EncryptedVfs::new(Arc::new(disk.clone()), Arc::new(SimRandom::new(seed)), master.clone())
}

fn dir() -> &'static Path {
    Path::new("db")
}

fn has_plaintext(disk: &SimDisk) -> bool {
    let contains =
        |path: &PathBuf| disk.read_file(path).windows(PLAINTEXT.len()).any(|it| it == PLAINTEXT);
    disk.files().iter().any(contains)
}

fn read(vfs: &EncryptedVfs, path: &str) -> Result<Vec<u8>> {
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
    let files = files.map(|(name, times)| (format!("db/{name}"), PLAINTEXT.repeat(times))).to_vec();
    for (path, bytes) in &files {
        disk.write_file(path, bytes);
    }
    (disk, files)
}

fn encrypt(vfs: &EncryptedVfs) -> Result<()> {
    vfs.enable_encryption(dir(), true)?;
    vfs.encrypt_files(dir(), &mut |_| Ok(()))?;
    vfs.finish_encryption(dir())
}

#[test]
fn a_power_loss_at_each_step_of_the_encryption_loses_nothing_and_it_continues() {
    let (disk, files) = plain_folder();
    let master = master();
    let expected = files.clone();
    let key = master.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        for (seed, mode) in CrashMode::HONEST.into_iter().enumerate() {
            let image = disk.crash_image(mode, op.index * 4 + seed as u64);
            let vfs = vfs(&image, &key, 1000 + op.index);
            let _lock = vfs.lock(Path::new("db/LOCK"), "").unwrap();
            let check = || {
                for (path, bytes) in &expected {
                    assert_eq!(&read(&vfs, path).unwrap(), bytes, "{path} {mode:?} {op:?}");
                }
            };
            check();
            encrypt(&vfs).unwrap();
            check();
            assert!(!has_plaintext(&image), "{mode:?} {op:?}");
            assert_eq!(vfs.progress(dir()).unwrap(), Some(EncryptionProgress::default()));
        }
    })));
    let vfs = vfs(&disk, &master, 1);
    let _lock = vfs.lock(Path::new("db/LOCK"), "").unwrap();
    assert_eq!(vfs.progress(dir()).unwrap(), None);
    encrypt(&vfs).unwrap();
    disk.set_observer(None);
    assert!(!has_plaintext(&disk));
}

#[test]
fn a_file_that_is_written_while_it_is_encrypted_loses_nothing() {
    let (disk, files) = plain_folder();
    let vfs = vfs(&disk, &master(), 1);
    let _lock = vfs.lock(Path::new("db/LOCK"), "").unwrap();
    let (path, mut expected) = files[1].clone();
    let stop = AtomicBool::new(false);
    let path = Path::new(&path);
    let reader = vfs.open(path, FileAccess::Read);
    let writer = vfs.open(path, FileAccess::ReadWrite);
    let reader = reader.unwrap();
    let writer = writer.unwrap();
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut rng = SeededRng::new(1);
            while !stop.load(SeqCst) || expected.len() < 200_000 {
                let mut bytes = vec![0; 1 + rng.below(2_000) as usize];
                rng.fill(&mut bytes);
                writer.write_all_at(&bytes, expected.len() as u64).unwrap();
                expected.extend_from_slice(&bytes);
                writer.sync_data().unwrap();
                let mut found = vec![0; bytes.len()];
                reader.read_exact_at(&mut found, (expected.len() - bytes.len()) as u64).unwrap();
                assert_eq!(found, bytes);
            }
        });
        encrypt(&vfs).unwrap();
        stop.store(true, SeqCst);
        writing.join().unwrap();
    });
    assert_eq!(read(&vfs, &files[1].0).unwrap(), expected);
    let image = disk.crash_image(CrashMode::M3, 1);
    assert!(!has_plaintext(&image));
    assert_eq!(
        read(&super::tests::vfs(&image, &vfs.master_key(), 2), &files[1].0).unwrap(),
        expected
    );
}

#[test]
fn another_master_key_and_a_missing_one_are_refused_before_anything_is_changed() {
    let (disk, files) = plain_folder();
    let first = master();
    let second = master();
    let vfs = vfs(&disk, &first, 1);
    encrypt(&vfs).unwrap();
    vfs.rotate(dir(), second.clone(), Timestamp::from_micros(0)).unwrap();
    assert_eq!(read(&vfs, &files[0].0).unwrap(), files[0].1);
    assert_eq!(read(&super::tests::vfs(&disk, &second, 2), &files[0].0).unwrap(), files[0].1);

    let before = disk.ops();
    for (key, why) in [(first, "was replaced at"), (master(), "wrong master key")] {
        let vfs = super::tests::vfs(&disk, &key, 3);
        let error = read(&vfs, &files[0].0).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains(why), "{error}");
        let error = vfs.lock(Path::new("db/LOCK"), "").map(drop).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
    // Only the lock file has changed.
    assert!(disk.ops() <= before + 2 * 4, "{} operations", disk.ops() - before);
}

#[test]
fn a_process_that_takes_over_a_folder_knows_the_keys_that_another_one_has_added() {
    let (disk, _) = plain_folder();
    let key = MasterKey::generate();
    let next = MasterKey::generate();
    let both = MasterKey::new(&format!("{} {}", *key, *next));
    let owner = vfs(&disk, &MasterKey::new(&key), 1);
    encrypt(&owner).unwrap();
    let client = vfs(&disk, &both, 2);
    let stale_client = vfs(&disk, &MasterKey::new(&key), 3);
    for vfs in [&client, &stale_client] {
        assert_eq!(vfs.keys(dir()).unwrap().unwrap().newest().0, 1);
    }
    owner.rotate(dir(), both.clone(), Timestamp::from_micros(0)).unwrap();

    let error = stale_client.lock(Path::new("db/LOCK"), "").map(drop).unwrap_err();
    assert!(error.to_string().contains("was replaced at"), "{error}");
    let _lock = client.lock(Path::new("db/LOCK"), "").unwrap();
    assert_eq!(client.keys(dir()).unwrap().unwrap().newest().0, 2);
}

#[test]
fn a_file_outside_of_folders_stays_encrypted_when_it_is_replaced() {
    let disk = SimDisk::new();
    let master = master();
    disk.write_file("db/LOCK", "");
    let vfs = vfs(&disk, &master, 1);
    vfs.enable_encryption(dir(), false).unwrap();
    for name in ["db/copying", "db/ended"] {
        replace_file(&vfs, Path::new(name), PLAINTEXT).unwrap();
        assert_eq!(read(&vfs, name).unwrap(), PLAINTEXT);
    }
    assert!(!has_plaintext(&disk));
}

#[test]
fn a_copy_gets_a_new_key_of_its_source_before_a_file_needs_it() {
    let disk = SimDisk::new();
    let texts = [(); 2].map(|()| MasterKey::generate());
    let both = MasterKey::new(&format!("{} {}", *texts[0], *texts[1]));
    for lock in ["db/LOCK", "copy/LOCK"] {
        disk.write_file(lock, "");
    }
    let vfs = vfs(&disk, &MasterKey::new(&texts[0]), 1);
    let copy = Path::new("copy");
    vfs.enable_encryption(dir(), false).unwrap();
    vfs.inherit_keys(dir(), copy).unwrap();
    vfs.rotate(dir(), both.clone(), Timestamp::from_micros(0)).unwrap();
    // Each backup begins like this.
    vfs.share_keys(dir(), copy).unwrap();
    vfs.inherit_keys(dir(), copy).unwrap();
    replace_file(&vfs, Path::new("copy/ended"), PLAINTEXT).unwrap();
    let other_process = super::tests::vfs(&disk.process_crash_image(), &both, 2);
    assert_eq!(read(&other_process, "copy/ended").unwrap(), PLAINTEXT);
}

#[test]
fn a_database_below_an_encrypted_one_has_its_own_keys() {
    let disk = SimDisk::new();
    let master = master();
    disk.write_file("db/below/LOCK", "");
    let vfs = vfs(&disk, &master, 1);
    vfs.enable_encryption(dir(), false).unwrap();
    vfs.enable_encryption(Path::new("db/below"), false).unwrap();
    let keys = |path: &str| vfs.keys(Path::new(path)).unwrap().map(|keys| keys.id);
    assert!(keys("db/below/shard/0/restart").is_some());
    assert_eq!(keys("db/below/shard/0/restart"), keys("db/below"));
    assert_ne!(keys("db/below"), keys("db/shard/0/restart"));
}

#[test]
fn a_plain_file_is_refused_when_all_others_are_encrypted() {
    let (disk, files) = plain_folder();
    let vfs = vfs(&disk, &master(), 1);
    encrypt(&vfs).unwrap();
    disk.write_file(&files[0].0, PLAINTEXT);
    let error = read(&vfs, &files[0].0).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert_eq!(error.place(), Some((Path::new(&files[0].0), Some(0))));
}

#[test]
fn a_damaged_beginning_is_read_from_its_copy_and_a_damaged_chunk_is_named() {
    let (disk, files) = plain_folder();
    let vfs = vfs(&disk, &master(), 1);
    encrypt(&vfs).unwrap();
    let (path, bytes) = &files[1];
    let original = disk.read_file(path);
    for at in 0..PREAMBLE_BYTES {
        disk.flip_bits(path, at as u64, 1);
        assert_eq!(&read(&vfs, path).unwrap(), bytes, "byte {at}");
        disk.write_file(path, &original);
    }
    disk.flip_bits(path, PREAMBLE_COPY_OFFSET + 2 * PAGE_BYTES as u64 + 100, 1);
    let error = read(&vfs, path).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert_eq!(error.place(), Some((Path::new(path), Some(CHUNK_BYTES as u64))));
}
