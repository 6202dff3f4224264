//! The root of a verified log at the end of each block. A database signs only such states. So these roots show offline whether any
//! checkpoint of that log, however old, belongs to the verified history.
//!
//! Each log has two files in the subfolder `roots`. `NAME.roots` has the sizes and the roots. `NAME.json` is replaced after it, and
//! says how many of them are valid.

use std::path::{Path, PathBuf};

use blockdb::proof::batch::LeafBatch;
use blockdb::proof::keys::LogStateHash;
use blockdb::proof::{Checkpoint, Frontier, Hash, Leaf, LeafKind, hash_leaf};
use blockdb::unstable::system::{FileAccess, Host, if_exists, read_if_exists, replace_file};
use blockdb::unstable::text::hex;
use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};

/// A size in 8 bytes, big-endian, and a root.
const ENTRY_BYTES: usize = 40;
/// The leaves that are hashed together.
const BATCH_LEAVES: usize = 1024;
const REPAIR_ADVICE: &str =
    "remove the subfolder roots, which the next `blockdb verify` writes again";

/// The content of `NAME.json`.
#[derive(Default, Serialize, Deserialize)]
struct RootsManifest {
    /// The number of valid entries in `NAME.roots`.
    entries: u64,
    size: u64,
    /// The roots of the perfect subtrees of the tree with `size` leaves.
    peaks: Vec<Hash>,
}

/// The roots of one log.
pub struct RootHistory {
    host: Host,
    /// The path of both files, without the extension.
    path_stem: PathBuf,
    stored_entry_count: u64,
    frontier: Frontier,
    /// The leaves after those in `frontier`.
    batch: LeafBatch,
    /// The entries that are not stored yet.
    unsaved_entries: Vec<u8>,
}

impl RootHistory {
    pub fn open(folder: &Path, origin: &str) -> Result<RootHistory> {
        let host = Host::real();
        // The server chooses the origin, so it must not become a path.
        let path = folder.join("roots").join(hex(&hash_leaf(origin.as_bytes())));
        let manifest_path = path.with_extension("json");
        let corrupt_error = |detail: String| {
            Error::corrupt(&manifest_path, 0, format!("{detail}; {REPAIR_ADVICE}"))
        };
        let manifest: RootsManifest = match read_if_exists(&*host.vfs, &manifest_path, usize::MAX)?
        {
            Some(bytes) => {
                serde_json::from_slice(&bytes).map_err(|it| corrupt_error(it.to_string()))?
            }
            None => RootsManifest::default(),
        };
        let tree = Frontier::from_peaks(manifest.size, manifest.peaks)
            .map_err(|it| corrupt_error(it.to_string()))?;
        Ok(RootHistory {
            host,
            path_stem: path,
            stored_entry_count: manifest.entries,
            frontier: tree,
            batch: LeafBatch::default(),
            unsaved_entries: Vec::new(),
        })
    }

    /// Begins again with the first leaf.
    pub fn reset(&mut self) {
        self.stored_entry_count = 0;
        self.frontier = Frontier::new();
    }

    /// The number of leaves that were added.
    pub fn size(&self) -> u64 {
        self.frontier.size() + self.batch.len() as u64
    }

    /// Adds a verified leaf, unless it was added before.
    pub fn add(&mut self, leaf: &Leaf) {
        if leaf.seq != self.size() {
            return;
        }
        self.batch.push(&leaf.as_ref());
        if leaf.kind == LeafKind::BlockHeader || self.batch.len() == BATCH_LEAVES {
            let mut hashes = Vec::new();
            self.batch.hash_into(&mut hashes);
            self.frontier.extend(&hashes);
        }
        if leaf.kind == LeafKind::BlockHeader {
            self.unsaved_entries.extend(self.frontier.size().to_be_bytes());
            self.unsaved_entries.extend(self.frontier.root());
        }
    }

    /// Stores the new roots durably. `checkpoint` is a verified checkpoint of the log.
    #[allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]
    pub fn store(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        let path = self.path_stem.with_extension("roots");
        if self.frontier.size() == checkpoint.size && self.frontier.root() != checkpoint.root {
            return Err(Error::corrupt(
                &path,
                0,
                format!("your remembered roots are damaged; {REPAIR_ADVICE}"),
            ));
        }
        if self.unsaved_entries.is_empty() {
            return Ok(());
        }
        let vfs = &*self.host.vfs;
        let append = || {
            path.parent().map(std::fs::create_dir_all).transpose()?;
            let file = if_exists(vfs.open(&path, FileAccess::ReadWrite))?;
            let file = file.map_or_else(|| vfs.create(&path, false), Ok)?;
            file.write_all_at(&self.unsaved_entries, self.stored_entry_count * ENTRY_BYTES as u64)?;
            file.sync_data()
        };
        append().map_err(|error| Error::storage("write", &path, error))?;
        self.stored_entry_count +=
            (std::mem::take(&mut self.unsaved_entries).len() / ENTRY_BYTES) as u64;
        let manifest = RootsManifest {
            entries: self.stored_entry_count,
            size: self.frontier.size(),
            peaks: self.frontier.peaks().to_vec(),
        };
        let json = serde_json::to_vec(&manifest).expect("numbers always serialize");
        replace_file(vfs, &self.path_stem.with_extension("json"), &json)
    }

    /// The number of stored roots.
    pub fn root_count(&self) -> u64 {
        self.stored_entry_count
    }

    /// The newest `count` of the stored states. `origin` is that of this log.
    pub fn newest_states(&self, origin: &str, count: u64) -> Result<Vec<LogStateHash>> {
        let path = self.path_stem.with_extension("roots");
        let mut entries = vec![[0; ENTRY_BYTES]; count as usize];
        if count > 0 {
            let offset = (self.stored_entry_count - count) * ENTRY_BYTES as u64;
            let read_result = self
                .host
                .vfs
                .open(&path, FileAccess::Read)
                .and_then(|file| file.read_exact_at(entries.as_flattened_mut(), offset));
            read_result
                .map_err(|error| Error::storage("read", &path, error).note(REPAIR_ADVICE))?;
        }
        let decode_state = |entry: &[u8; ENTRY_BYTES]| {
            Some(LogStateHash::of(
                origin,
                u64::from_be_bytes(*entry.first_chunk()?),
                entry.last_chunk()?,
            ))
        };
        Ok(entries.iter().filter_map(decode_state).collect())
    }

    /// Whether the log has had the size and the root of `checkpoint`. `None` if fewer leaves are stored.
    pub fn contains(&self, checkpoint: &Checkpoint) -> Result<Option<bool>> {
        if !(1..=self.frontier.size()).contains(&checkpoint.size) {
            return Ok(None);
        }
        let state = self.first_state_of_size(checkpoint.size)?;
        Ok(Some(state == Some((checkpoint.size, checkpoint.root))))
    }

    /// The size and the root of the first stored state that has at least `size_min` leaves.
    pub fn first_state_of_size(&self, size_min: u64) -> Result<Option<(u64, Hash)>> {
        if self.stored_entry_count == 0 {
            return Ok(None);
        }
        let path = self.path_stem.with_extension("roots");
        let to_error = |error| Error::storage("read", &path, error).note(REPAIR_ADVICE);
        let file = self.host.vfs.open(&path, FileAccess::Read).map_err(to_error)?;
        let mut first_state = None;
        let mut candidates = 0..self.stored_entry_count;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            let mut entry = [0; ENTRY_BYTES];
            file.read_exact_at(&mut entry, middle * ENTRY_BYTES as u64).map_err(to_error)?;
            let size = entry.first_chunk().map_or(0, |it| u64::from_be_bytes(*it));
            if size < size_min {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
                first_state = entry.last_chunk().map(|root| (size, *root));
            }
        }
        Ok(first_state)
    }
}
