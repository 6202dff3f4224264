//! An encrypted file after power losses, compared with a vector.

use std::path::Path;

use parking_lot::Mutex;

use super::*;
use crate::cases::{is_sampled, reduced_cases};
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::disk::{FileAccess, Vfs};
use crate::host::simulated::{SeededRng, SimRandom};

const PATH: &str = "f";

fn folder_keys() -> FolderKeys {
    FolderKeys::new(&SimRandom::new(1), false)
}

fn open(disk: &SimDisk, keys: &FolderKeys, seed: u64) -> EncryptedFile {
    let file = disk.open(Path::new(PATH), FileAccess::ReadWrite).unwrap();
    let mut preamble = [0; PREAMBLE_BYTES];
    file.read_exact_at(&mut preamble, 0).unwrap();
    let key = preamble::open(&preamble, keys).unwrap();
    EncryptedFile::open(file, key, preamble, Arc::new(SimRandom::new(seed)), true).unwrap()
}

fn read_prefix(file: &EncryptedFile, bytes: usize) -> io::Result<Vec<u8>> {
    let mut text = vec![0; bytes];
    let count = file.read_at(&mut text, 0)?;
    assert_eq!(count, bytes);
    Ok(text)
}

/// The bytes that a power loss must preserve: what was synced, without what was cut since.
#[derive(Default)]
struct Model {
    current: Vec<u8>,
    durable: Vec<u8>,
}

impl Model {
    fn truncate(&mut self, size: usize) {
        self.current.resize(size, 0);
        self.durable.truncate(size);
    }
}

/// Runs random writes, and a random part of them again after a crash, and so on.
fn run_with_crashes(seed: u64, crashes: usize) {
    let keys = folder_keys();
    let mut rng = SeededRng::new(seed);
    let mut disk = SimDisk::new();
    let created = disk.create(Path::new(PATH), false).unwrap();
    EncryptedFile::create(created, &keys, Arc::new(SimRandom::new(seed)), true).unwrap();
    disk.open(Path::new(PATH), FileAccess::Read).unwrap().sync_data().unwrap();
    disk.sync_dir(Path::new("")).unwrap();
    let model = Arc::new(Mutex::new(Model::default()));
    for crash in 0..crashes {
        let images = Arc::new(Mutex::new(Vec::new()));
        let observed_model = model.clone();
        let image_sink = images.clone();
        let first = seed * 1_000_000;
        disk.set_observer(Some(Arc::new(move |disk, op| {
            let mode = CrashMode::HONEST[op.index as usize % 4];
            let image = disk.crash_image(mode, first + op.index);
            image_sink.lock().push((
                image,
                observed_model.lock().durable.clone(),
                format!("{mode:?} {op:?}"),
            ));
        })));
        let file = open(&disk, &keys, seed * 1000 + crash as u64);
        for _ in 0..20 {
            let size = model.lock().current.len();
            match rng.below(10) {
                0 => {
                    let size = rng.below(size as u64 + 1) as usize;
                    model.lock().truncate(size);
                    file.set_len(size as u64).unwrap();
                }
                1..4 => {
                    let at_sync = model.lock().current.clone();
                    file.sync_data().unwrap();
                    model.lock().durable = at_sync;
                }
                _ => {
                    let bytes_max = [10, 3_000, 20_000][rng.below(3) as usize];
                    let mut bytes = vec![0; 1 + rng.below(bytes_max) as usize];
                    rng.fill(&mut bytes);
                    assert!(file.write_all_at(&bytes, size as u64).unwrap());
                    model.lock().current.extend_from_slice(&bytes);
                }
            }
            let model = model.lock();
            assert_eq!(
                read_prefix(&file, model.current.len()).unwrap(),
                model.current,
                "seed {seed}"
            );
            let reopened = open(&disk, &keys, 0);
            assert_eq!(
                read_prefix(&reopened, model.current.len()).unwrap(),
                model.current,
                "seed {seed}"
            );
        }
        disk.set_observer(None);
        let images = std::mem::take(&mut *images.lock());
        for (image, durable, label) in &images {
            let file = open(image, &keys, 0);
            assert!(file.size().unwrap() >= durable.len() as u64, "seed {seed}, {label}");
            let actual = read_prefix(&file, durable.len());
            let actual = actual.unwrap_or_else(|error| panic!("seed {seed}, {label}: {error}"));
            assert_eq!(&actual, durable, "seed {seed}, {label}");
        }
        // Continue with one of the images, as an engine does: it cuts the file where it is known to be durable.
        let (image, durable, _) = &images[rng.below(images.len() as u64) as usize];
        disk = image.clone();
        let file = open(&disk, &keys, seed * 1000 + 500 + crash as u64);
        *model.lock() = Model { current: durable.clone(), durable: durable.clone() };
        file.set_len(durable.len() as u64).unwrap();
        if rng.chance(1, 2) {
            file.sync_data().unwrap();
        }
    }
}

#[test]
fn synced_bytes_survive_every_power_loss_whatever_is_written_after_them() {
    for seed in 1..=u64::from(reduced_cases(20, 2_000)) {
        run_with_crashes(seed, 4);
    }
}

#[test]
fn every_changed_byte_is_detected_or_harmless() {
    let keys = folder_keys();
    let disk = SimDisk::new();
    let created = disk.create(Path::new(PATH), false).unwrap();
    let file = EncryptedFile::create(created, &keys, Arc::new(SimRandom::new(1)), true).unwrap();
    let written: Vec<u8> = (0..3 * CHUNK_BYTES + 100).map(|at| (at / 7) as u8).collect();
    file.write_all_at(&written, 0).unwrap();
    let stored = disk.read_file(PATH);
    let offsets = (PREAMBLE_BYTES..stored.len()).filter(|at| is_sampled(97, *at as u64));
    for at in offsets {
        disk.flip_bits(PATH, at as u64, 0x10);
        let file = open(&disk, &keys, 0);
        // Without its newest slot, the file is empty. Its readers notice that.
        if file.size().unwrap() > 0 {
            let actual = read_prefix(&file, written.len());
            assert!(actual.is_err() || actual.unwrap() == written, "byte {at}");
        }
        disk.flip_bits(PATH, at as u64, 0x10);
    }
}

#[test]
fn exchanged_chunks_are_detected() {
    let keys = folder_keys();
    let disk = SimDisk::new();
    let created = disk.create(Path::new(PATH), false).unwrap();
    let file = EncryptedFile::create(created, &keys, Arc::new(SimRandom::new(1)), true).unwrap();
    file.write_all_at(&vec![7; 3 * CHUNK_BYTES], 0).unwrap();
    let mut bytes = disk.read_file(PATH);
    let first = FIRST_CHUNK_PAGE as usize * PAGE_BYTES;
    let (one, other) = bytes[first..].split_at_mut(PAGE_BYTES);
    one.swap_with_slice(&mut other[..PAGE_BYTES]);
    disk.write_file(PATH, bytes);
    let error = read_prefix(&open(&disk, &keys, 0), 100).unwrap_err();
    assert!(error.to_string().contains("at byte 0 was changed"), "{error}");
}
