//! An encrypted file after power losses, compared with a model of its bytes.

use std::path::Path;

use super::*;
use crate::cases::{reduced_case_count, should_run_case};
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::disk::{FileAccess, Vfs};
use crate::host::locks::Mutex;
use crate::host::simulated::{SeededRng, SimRandom};

const PATH: &str = "f";

fn folder_keys() -> FolderKeys {
    FolderKeys::new(&SimRandom::new(1), false)
}

fn open(disk: &SimDisk, keys: &FolderKeys, seed: u64) -> EncryptedFile {
    let file = disk.open(Path::new(PATH), FileAccess::ReadWrite).unwrap();
    let mut preamble = [0; PREAMBLE_BYTES];
    file.read_exact_at(&mut preamble, 0).unwrap();
    let key = preamble::unwrap_file_key(&preamble, keys).unwrap();
    EncryptedFile::open(file, key, preamble, Arc::new(SimRandom::new(seed)), true).unwrap()
}

fn read_prefix(file: &EncryptedFile, len: usize) -> io::Result<Vec<u8>> {
    let mut content = vec![0; len];
    let count = file.read_at(&mut content, 0)?;
    assert_eq!(count, len);
    Ok(content)
}

/// The bytes that a power loss must preserve: what was synced, without what was cut since.
#[derive(Default)]
struct ReferenceModel {
    current: Vec<u8>,
    durable: Vec<u8>,
}

impl ReferenceModel {
    fn truncate(&mut self, size: usize) {
        self.current.resize(size, 0);
        self.durable.truncate(size);
    }
}

/// Runs random writes, and a random part of them again after a crash, and so on.
fn run_with_crashes(seed: u64, crash_count: usize) {
    let keys = folder_keys();
    let mut rng = SeededRng::new(seed);
    let mut disk = SimDisk::new();
    let raw_file = disk.create(Path::new(PATH), false).unwrap();
    EncryptedFile::create(raw_file, &keys, Arc::new(SimRandom::new(seed)), true).unwrap();
    disk.open(Path::new(PATH), FileAccess::Read).unwrap().sync_data().unwrap();
    disk.sync_dir(Path::new("")).unwrap();
    let model = Arc::new(Mutex::new(ReferenceModel::default()));
    for crash_index in 0..crash_count {
        let images = Arc::new(Mutex::new(Vec::new()));
        let observed_model = model.clone();
        let image_sink = images.clone();
        let seed_base = seed * 1_000_000;
        disk.set_observer(Some(Arc::new(move |disk, op| {
            let mode = CrashMode::WITH_RELIABLE_SYNC[op.index as usize % 4];
            let image = disk.crash_image(mode, seed_base + op.index);
            image_sink.lock().push((
                image,
                observed_model.lock().durable.clone(),
                format!("{mode:?} {op:?}"),
            ));
        })));
        let file = open(&disk, &keys, seed * 1000 + crash_index as u64);
        for _ in 0..20 {
            let size = model.lock().current.len();
            match rng.next_below(10) {
                0 => {
                    let size = rng.next_below(size as u64 + 1) as usize;
                    model.lock().truncate(size);
                    file.set_len(size as u64).unwrap();
                }
                1..4 => {
                    let content_at_sync = model.lock().current.clone();
                    file.sync_data().unwrap();
                    model.lock().durable = content_at_sync;
                }
                _ => {
                    let bytes_max = [10, 3_000, 20_000][rng.next_below(3) as usize];
                    let mut bytes = vec![0; 1 + rng.next_below(bytes_max) as usize];
                    rng.fill(&mut bytes);
                    // The result is false only for a write that ends before the end of the file.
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
        let (image, durable, _) = &images[rng.next_below(images.len() as u64) as usize];
        disk = image.clone();
        let file = open(&disk, &keys, seed * 1000 + 500 + crash_index as u64);
        *model.lock() = ReferenceModel { current: durable.clone(), durable: durable.clone() };
        file.set_len(durable.len() as u64).unwrap();
        if rng.chance(1, 2) {
            file.sync_data().unwrap();
        }
    }
}

#[test]
fn synced_bytes_survive_every_power_loss_whatever_is_written_after_them() {
    // Runs 2,000 seeds in a soak test, and one in 20 of them otherwise.
    for seed in 1..=u64::from(reduced_case_count(20, 2_000)) {
        run_with_crashes(seed, 4);
    }
}

#[test]
fn every_changed_byte_is_detected_or_harmless() {
    let keys = folder_keys();
    let disk = SimDisk::new();
    let raw_file = disk.create(Path::new(PATH), false).unwrap();
    let file = EncryptedFile::create(raw_file, &keys, Arc::new(SimRandom::new(1)), true).unwrap();
    let written: Vec<u8> =
        (0..3 * ENCRYPTION_CHUNK_BYTES + 100).map(|offset| (offset / 7) as u8).collect();
    file.write_all_at(&written, 0).unwrap();
    let stored = disk.read_file(PATH);
    let offsets =
        (PREAMBLE_BYTES..stored.len()).filter(|offset| should_run_case(97, *offset as u64));
    for offset in offsets {
        disk.flip_bits(PATH, offset as u64, 0x10);
        let file = open(&disk, &keys, 0);
        // A slot is a record of the file's end. Without its newest one, the file is empty. Its readers notice that.
        if file.size().unwrap() > 0 {
            let actual = read_prefix(&file, written.len());
            assert!(actual.is_err() || actual.unwrap() == written, "byte {offset}");
        }
        disk.flip_bits(PATH, offset as u64, 0x10);
    }
}

#[test]
fn exchanged_chunks_are_detected() {
    let keys = folder_keys();
    let disk = SimDisk::new();
    let raw_file = disk.create(Path::new(PATH), false).unwrap();
    let file = EncryptedFile::create(raw_file, &keys, Arc::new(SimRandom::new(1)), true).unwrap();
    file.write_all_at(&vec![7; 3 * ENCRYPTION_CHUNK_BYTES], 0).unwrap();
    let mut bytes = disk.read_file(PATH);
    let first_chunk_offset = FIRST_CHUNK_PAGE as usize * PAGE_BYTES;
    let (first_page, later_pages) = bytes[first_chunk_offset..].split_at_mut(PAGE_BYTES);
    first_page.swap_with_slice(&mut later_pages[..PAGE_BYTES]);
    disk.write_file(PATH, bytes);
    let error = read_prefix(&open(&disk, &keys, 0), 100).unwrap_err();
    assert!(error.to_string().contains("at byte 0 was changed"), "{error}");
}
