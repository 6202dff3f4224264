//! Rebuilds the tiles of a ledger from its leaves, for a repair. Each block header must confirm the
//! root of the leaves. If a root differs, the repair fails with `corrupt`, and the old files are
//! kept. A ledger with a leaf level (stored hashes of all leaves) keeps it, because the segments state it and
//! are not rewritten.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use std::sync::Arc;

use super::hashing::{READ_BATCH_LEAVES, hash_leaves};
use super::tiles::{LEVELS_MAX, LevelHashes, extend_frontier, parse_tile_file_name};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::disk::if_exists::remove_if_exists;
use crate::error::{Error, IoResultExt, Result};
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::ledger::read::iter::LedgerIter;
use crate::proof::{Frontier, Hash};

const WRITE_BUFFER_BYTES: usize = 64 << 10;
/// The ending of a new tile file until it replaces the old one.
const TEMPORARY_EXTENSION: &str = "new";

/// Whether a file of this name is a new tile file that a failed or interrupted rebuild has left.
pub(in crate::ledger) fn is_leftover_tile_file(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_EXTENSION)
        .is_some_and(|stem| parse_tile_file_name(&format!("{stem}dat")).is_some())
}

/// A new tile file. It replaces the old one at the end.
struct LevelWriter {
    path: PathBuf,
    temporary_path: PathBuf,
    file: Arc<dyn VfsFile>,
    buffer: Vec<u8>,
    offset: u64,
}

impl LevelWriter {
    fn create(files: &LedgerFiles, level: u8) -> Result<LevelWriter> {
        let path = files.tile_path(level);
        let temporary_path = path.with_extension(TEMPORARY_EXTENSION);
        close_and_remove_file(files, &temporary_path)?;
        let file =
            files.pool().vfs().create(&temporary_path, false).during("create", &temporary_path)?;
        let buffer = files.file_headers.encode_tile_header(level).to_vec();
        debug_assert_eq!(buffer.len(), HEADER_BYTES);
        Ok(LevelWriter { path, temporary_path, file, buffer, offset: 0 })
    }

    fn add(&mut self, hashes: &[Hash]) -> Result<()> {
        self.buffer.extend_from_slice(hashes.as_flattened());
        if self.buffer.len() >= WRITE_BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        self.file.write_all_at(&self.buffer, self.offset).during("write", &self.temporary_path)?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl Ledger {
    /// Rebuilds the tiles from the leaves. Blocks can be added meanwhile. Returns `corrupt` if leaves and
    /// headers do not match; the old tiles are then kept. The last leaves are read under the appender's lock.
    pub fn rebuild_tiles(&self) -> Result<()> {
        let level_writers = BTreeMap::new();
        let frontier = Frontier::new();
        TileRebuild { files: &self.files, level_writers, frontier }.run()?;
        self.files
            .pool()
            .damage_registry()
            .mark_repaired(|file| file.starts_with(self.files.tiles_dir()));
        Ok(())
    }
}

/// The new tile files of a ledger, while they are written.
struct TileRebuild<'a> {
    files: &'a Arc<LedgerFiles>,
    level_writers: BTreeMap<u8, LevelWriter>,
    /// The tree of the leaves that were read.
    frontier: Frontier,
}

impl TileRebuild<'_> {
    /// Writes all tile files again from the leaves, and replaces the old ones.
    fn run(mut self) -> Result<()> {
        let files = self.files;
        let dir = self.files.tiles_dir();
        if files.current_view().end.end_seq == 0 {
            return Ok(());
        }
        let vfs = files.pool().vfs().clone();
        vfs.create_dir(&dir)
            .and_then(|()| vfs.sync_dir(files.dir()))
            .during("create folder", &dir)?;
        // Hash most leaves without the appender's lock, and the rest with it.
        self.extend_levels()?;
        let mut appender = files.lock_appender();
        // This indexes the blocks of the unfinished segment.
        files.index_active_segment(&mut appender)?;
        self.extend_levels()?;
        let end = files.current_view().end;
        if self.frontier.size() != end.end_seq {
            return Err(Error::corrupt(files.dir(), 0, "the ledger ends too early"));
        }
        for level_writer in self.level_writers.values_mut() {
            level_writer.flush()?;
            level_writer.file.sync_data().during("sync", &level_writer.temporary_path)?;
        }
        for level_writer in self.level_writers.values() {
            files.pool().evict(&level_writer.path);
            vfs.rename(&level_writer.temporary_path, &level_writer.path)
                .during("rename", &level_writer.path)?;
            // A reader may have opened the old file again before the rename.
            files.pool().evict(&level_writer.path);
        }
        for level in (0..LEVELS_MAX).filter(|level| !self.level_writers.contains_key(level)) {
            close_and_remove_file(files, &files.tile_path(level))?;
        }
        files.tree().invalidate_cache();
        vfs.sync_dir(&dir).during("sync folder", &dir)
    }

    /// Adds the leaves from the end of `frontier` up to the current end of the ledger.
    fn extend_levels(&mut self) -> Result<()> {
        let mut leaves = LedgerIter::new(self.files.clone(), self.frontier.size(), true)
            .leaving_keys_in_bodies();
        loop {
            let batch = leaves.next_batch(READ_BATCH_LEAVES)?;
            if batch.is_empty() {
                return Ok(());
            }
            let mut completed_hashes = LevelHashes::default();
            self.add_leaves(&batch, &mut completed_hashes)?;
            for (level_number, hashes) in
                (0..).zip(completed_hashes).filter(|(_, hashes)| !hashes.is_empty())
            {
                let level_writer = match self.level_writers.entry(level_number) {
                    Entry::Occupied(level_writer) => level_writer.into_mut(),
                    Entry::Vacant(level_writer) => {
                        level_writer.insert(LevelWriter::create(self.files, level_number)?)
                    }
                };
                level_writer.add(&hashes)?;
            }
        }
    }

    /// Adds leaves to the tree. Each block header must contain the root of the leaves before it.
    fn add_leaves(
        &mut self,
        leaves: &[StoredLeaf],
        completed_hashes: &mut LevelHashes,
    ) -> Result<()> {
        let hashes = hash_leaves(self.files.collection_id(), leaves)?;
        let mut added_count = 0;
        for (index, leaf) in leaves.iter().enumerate() {
            let LedgerBodySlot::Header(header) = &leaf.body_slot else { continue };
            extend_frontier(&mut self.frontier, &hashes[added_count..index], completed_hashes);
            added_count = index;
            if header.merkle_root != self.frontier.root() {
                let detail =
                    format!("block {}: the root of its leaves differs from its header", header.id);
                return Err(Error::corrupt(self.files.dir(), 0, detail));
            }
        }
        extend_frontier(&mut self.frontier, &hashes[added_count..], completed_hashes);
        if self.files.tree().stores_leaf_hashes()? {
            completed_hashes[0] = hashes;
        }
        Ok(())
    }
}

fn close_and_remove_file(files: &LedgerFiles, path: &std::path::Path) -> Result<()> {
    files.pool().evict(path);
    remove_if_exists(&**files.pool().vfs(), path)
}
