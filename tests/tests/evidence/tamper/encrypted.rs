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

use super::{Reaction, Records, react, records, seed};

const PAGE_BYTES: usize = 4096;
/// The first bytes of an encrypted file contain its key.
const PREAMBLE_BYTES: usize = 128;
const KEY_COPY_PAGE: usize = 5;
const MASTER: u8 = 1;
/// Unoptimised builds try one in this many changes.
const STRIDE: usize = 5;

fn options(disk: &SimDisk) -> Options {
    let mut tuning = Tuning::for_memory(4 << 20);
    tuning.close_flush_entries_min = 8;
    tuning.ledger_segment_bytes = 24 << 10;
    super::options(disk).tuning(tuning).master_key(master_key(MASTER))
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
        db.rotate("events").unwrap();
        db.settle().unwrap();
        expected = records(&db).unwrap();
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
fn content(disk: &SimDisk, path: &Path) -> Option<Vec<u8>> {
    let files = Arc::new(disk.clone());
    let random = Arc::new(SimRandom::new(0));
    let vfs = EncryptedVfs::new(files, random, master_key(MASTER));
    let file = vfs.open(path, FileAccess::Read).ok()?;
    let mut bytes = vec![0; file.size().ok()? as usize];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some(bytes)
}

/// A file with another content.
struct Change {
    what: String,
    path: PathBuf,
    bytes: Vec<u8>,
    /// Whether a part of the file was changed. The whole file can be an earlier version, which is valid in itself. Then
    /// it depends on the other files which of them does not fit.
    is_part: bool,
}

/// All changes of one file.
fn changes(disk: &SimDisk, older: &SimDisk, path: &Path) -> Vec<Change> {
    let bytes = disk.read_file(path);
    let mut all = Vec::new();
    let mut add = |what: String, is_part: bool, changed: Vec<u8>| {
        if changed != bytes {
            all.push(Change { what, path: path.to_owned(), bytes: changed, is_part });
        }
    };
    let is_older = older.files().iter().any(|file| file == path);
    let earlier = is_older.then(|| older.read_file(path));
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
        let mut keyed = bytes.clone();
        // The key is in the first page, and in another one if the file is long.
        for start in [0, KEY_COPY_PAGE * PAGE_BYTES] {
            if let Some(key) = keyed.get_mut(start..start + PREAMBLE_BYTES) {
                key.copy_from_slice(&replacement[..PREAMBLE_BYTES]);
            }
        }
        add(format!("with the key of {}", other.display()), true, keyed);
        add(format!("replaced by {}", other.display()), true, replacement);
    }
    all
}

/// Returns whether the change made a difference, and an error if the engine does not react to it properly.
fn judge(disk: &SimDisk, change: &Change, expected: &Records) -> Result<bool, String> {
    let Change { path, bytes, is_part, .. } = change;
    let changed = disk.process_crash_image();
    changed.write_file(path, bytes);
    let differs = content(&changed, path) != content(disk, path);
    match react(options(&changed), path, expected)? {
        Reaction::Named => Ok(differs),
        Reaction::Elsewhere(_) if !is_part => Ok(differs),
        Reaction::Elsewhere(what) => Err(format!("the file is not named: {what}")),
        // Files that follow from others, such as tables and statistics, can be older.
        Reaction::Silent if !differs || !is_part => {
            let db = options(&changed).read_only(true).open("/db").map_err(|e| e.to_string())?;
            match records(&db).map_err(|error| error.to_string())? == *expected {
                true => Ok(differs),
                false => Err("records are missing, and nothing is reported".to_owned()),
            }
        }
        Reaction::Silent => Err("nothing is reported".to_owned()),
    }
}

#[test]
fn exchanged_cut_and_earlier_parts_of_encrypted_files_are_named() {
    let (disk, older, expected) = fixture();
    let unchanged = react(options(&disk), Path::new("none"), &expected);
    assert_eq!(unchanged, Ok(Reaction::Silent));
    let files = disk.files().into_iter().filter(|path| is_encrypted(&disk.read_file(path)));
    let all: Vec<Change> = files.flat_map(|path| changes(&disk, &older, &path)).collect();
    let is_known = |what: &str| all.iter().any(|change| change.what.contains(what));
    for what in ["cut", "flipped", "exchanged", "of an earlier copy", "an earlier version"] {
        assert!(is_known(what), "the fixture has no file for a change of this kind: {what}");
    }
    let stride = if blockdb_tests::is_debug_build() { STRIDE } else { 1 };
    let chosen = all.iter().skip(seed() as usize % stride).step_by(stride);
    let mut faults = Vec::new();
    let mut different = 0;
    for change in chosen {
        match judge(&disk, change, &expected) {
            Ok(differs) => different += u32::from(differs),
            Err(what) => faults.push(format!("{}, {}: {what}", change.path.display(), change.what)),
        }
    }
    assert!(faults.is_empty(), "{} changes went wrong:\n{}", faults.len(), faults.join("\n"));
    assert!(different > 20, "only {different} changes made a difference");
}
