//! Changes of encrypted files by somebody without the keys, who can only move bytes. Pages are exchanged, cut off, or
//! replaced by those of an earlier copy of the folder, and so are whole files. The engine must report each change that
//! makes a difference. If the file still has the same content, the database must have all its records.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::internals::disk::encryption::EncryptedVfs;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::disk::{FileAccess, Vfs};
use blockdb::internals::host::simulated::SimRandom;
use blockdb::{CollectionOptions, IndexOptions, Options, Tuning, doc};
use blockdb_tests::simulation::master_key;

use super::{EngineReaction, Records, observe_reaction, read_all_records, seed};

const PAGE_BYTES: usize = 4096;
/// The first bytes of an encrypted file contain its key.
const PREAMBLE_BYTES: usize = 128;
/// The page at which a long file has a second copy of its key.
const KEY_COPY_PAGE: usize = 5;
const MASTER_KEY_ID: u8 = 1;
/// Unoptimised builds try one in this many changes.
const DEBUG_BUILD_STRIDE: usize = 5;

fn options(disk: &SimDisk) -> Options {
    let mut tuning = Tuning::for_memory(4 << 20);
    tuning.close_flush_entries_min = 8;
    tuning.ledger_segment_bytes = 24 << 10;
    super::options(disk).tuning(tuning).master_key(master_key(MASTER_KEY_ID))
}

/// Creates a closed database whose files have several pages. Also returns an earlier copy of it.
fn fixture() -> (SimDisk, SimDisk, Records) {
    let disk = SimDisk::new();
    let mut copies = Vec::new();
    let mut expected = Records::new();
    for numbers in [0..150, 150..300] {
        let db = options(&disk).open("/db").unwrap();
        if numbers.start == 0 {
            let plain = CollectionOptions::new().set("compression", "none").block_records(16);
            let events = db.create_collection("events", plain).unwrap();
            events.create_index("by_t", &["t"], IndexOptions::default()).unwrap();
        }
        for number in numbers {
            let text = format!("{number} ").repeat(10 + number % 60);
            db.collection("events").insert((format!("e-{number:03}"), doc! { "t": text })).unwrap();
        }
        // Switches to a new memtable, and waits until the old one is flushed and no background work is left.
        db.rotate_memtable("events").unwrap();
        db.wait_until_idle().unwrap();
        expected = read_all_records(&db).unwrap();
        db.close().unwrap();
        copies.push(disk.process_crash_image());
    }
    let newest = copies.pop().unwrap();
    (newest, copies.pop().unwrap(), expected)
}

/// Whether a file is encrypted as a whole. The log encrypts its frames.
fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(b"BLOCKDB\0") && bytes[8..10] == [8, 0]
}

/// The content of a file as the engine reads it. `None` if it cannot be decrypted.
fn decrypted_content(disk: &SimDisk, path: &Path) -> Option<Vec<u8>> {
    let files = Arc::new(disk.clone());
    let random = Arc::new(SimRandom::new(0));
    let vfs = EncryptedVfs::new(files, random, master_key(MASTER_KEY_ID));
    let file = vfs.open(path, FileAccess::Read).ok()?;
    let mut bytes = vec![0; file.size().ok()? as usize];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some(bytes)
}

/// A file with another content.
struct FileChange {
    description: String,
    path: PathBuf,
    bytes: Vec<u8>,
    /// Whether a part of the file was changed. The whole file can be an earlier version, which is valid in itself. Then
    /// it depends on the other files which of them does not fit.
    is_partial: bool,
}

/// All changes of one file.
fn possible_changes_of_file(disk: &SimDisk, older: &SimDisk, path: &Path) -> Vec<FileChange> {
    let bytes = disk.read_file(path);
    let mut all = Vec::new();
    let mut add = |description: String, is_partial: bool, changed: Vec<u8>| {
        if changed != bytes {
            all.push(FileChange { description, path: path.to_owned(), bytes: changed, is_partial });
        }
    };
    let exists_in_older = older.files().iter().any(|file| file == path);
    let earlier = exists_in_older.then(|| older.read_file(path));
    for page in 1..bytes.len().div_ceil(PAGE_BYTES) {
        let (start, end) = (page * PAGE_BYTES, ((page + 1) * PAGE_BYTES).min(bytes.len()));
        add(format!("cut to {page} pages"), true, bytes[..start].to_vec());
        let mut flipped = bytes.clone();
        flipped[start + 60] ^= 0x10;
        add(format!("a flipped bit in page {page}"), true, flipped);
        if let Some(next) = bytes.get(end..end + (end - start)) {
            let mut exchanged = bytes.clone();
            exchanged[start..end].copy_from_slice(next);
            exchanged[end..end + next.len()].copy_from_slice(&bytes[start..end]);
            add(format!("pages {page} and {} exchanged", page + 1), true, exchanged);
        }
        let page_before = earlier.as_ref().and_then(|earlier| earlier.get(start..end));
        if let Some(before) = page_before {
            let mut mixed = bytes.clone();
            mixed[start..end].copy_from_slice(before);
            add(format!("page {page} of an earlier copy"), true, mixed);
        }
    }
    add("an earlier version".to_owned(), false, earlier.unwrap_or_else(|| bytes.clone()));
    let others = disk.files().into_iter().filter(|other| {
        other != path && other.extension() == path.extension() && other.parent() == path.parent()
    });
    for other in others.filter(|other| is_encrypted(&disk.read_file(other))) {
        let replacement = disk.read_file(&other);
        let mut with_other_key = bytes.clone();
        // The key is in the first page, and in another one if the file is long.
        for start in [0, KEY_COPY_PAGE * PAGE_BYTES] {
            if let Some(key) = with_other_key.get_mut(start..start + PREAMBLE_BYTES) {
                key.copy_from_slice(&replacement[..PREAMBLE_BYTES]);
            }
        }
        add(format!("with the key of {}", other.display()), true, with_other_key);
        add(format!("replaced by {}", other.display()), true, replacement);
    }
    all
}

/// Returns whether the change made a difference, and an error if the engine does not react to it properly.
fn check_change_detected(
    disk: &SimDisk,
    change: &FileChange,
    expected: &Records,
) -> Result<bool, String> {
    let FileChange { path, bytes, is_partial, .. } = change;
    let changed = disk.process_crash_image();
    changed.write_file(path, bytes);
    let differs = decrypted_content(&changed, path) != decrypted_content(disk, path);
    match observe_reaction(options(&changed), path, expected)? {
        EngineReaction::NamesFile => Ok(differs),
        EngineReaction::NamesOtherFile(_) if !is_partial => Ok(differs),
        EngineReaction::NamesOtherFile(message) => Err(format!("the file is not named: {message}")),
        // Files that follow from others, such as tables and statistics, can be older.
        EngineReaction::Silent if !differs || !is_partial => {
            let db = options(&changed).read_only(true).open("/db").map_err(|e| e.to_string())?;
            match read_all_records(&db).map_err(|error| error.to_string())? == *expected {
                true => Ok(differs),
                false => Err("records are missing, and nothing is reported".to_owned()),
            }
        }
        EngineReaction::Silent => Err("nothing is reported".to_owned()),
    }
}

#[test]
fn exchanged_cut_and_earlier_parts_of_encrypted_files_are_named() {
    let (disk, older, expected) = fixture();
    let unchanged = observe_reaction(options(&disk), Path::new("none"), &expected);
    assert_eq!(unchanged, Ok(EngineReaction::Silent));
    let files = disk.files().into_iter().filter(|path| is_encrypted(&disk.read_file(path)));
    let all: Vec<FileChange> =
        files.flat_map(|path| possible_changes_of_file(&disk, &older, &path)).collect();
    let has_change_kind =
        |description: &str| all.iter().any(|change| change.description.contains(description));
    for description in ["cut", "flipped", "exchanged", "of an earlier copy", "an earlier version"] {
        assert!(
            has_change_kind(description),
            "the fixture has no file for a change of this kind: {description}"
        );
    }
    let stride = if blockdb_tests::is_debug_build() { DEBUG_BUILD_STRIDE } else { 1 };
    let chosen = all.iter().skip(seed() as usize % stride).step_by(stride);
    let mut faults = Vec::new();
    let mut effective_change_count = 0;
    for change in chosen {
        match check_change_detected(&disk, change, &expected) {
            Ok(differs) => effective_change_count += u32::from(differs),
            Err(description) => faults.push(format!(
                "{}, {}: {description}",
                change.path.display(),
                change.description
            )),
        }
    }
    assert!(faults.is_empty(), "{} changes went wrong:\n{}", faults.len(), faults.join("\n"));
    assert!(effective_change_count > 20, "only {effective_change_count} changes made a difference");
}
