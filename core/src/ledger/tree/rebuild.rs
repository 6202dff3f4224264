//! Rebuilds the tiles of a ledger from its leaves, for a repair. Each block header must confirm the
//! root of the leaves. If a root differs, the repair fails with `corrupt`, and the old files are
//! kept. A ledger with a leaf level keeps it, because the segments state it and are not rewritten.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use std::sync::Arc;

use super::hashing::{LEAVES_READ_AT_ONCE, hash_leaves};
use super::tiles::{LEVELS_MAX, Levels, extend, named_level};
use crate::disk::VfsFile;
use crate::disk::found::remove_found;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Error, Result, Storage};
use crate::ledger::Ledger;
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::read::iter::LedgerIter;
use crate::ledger::store::Store;
use crate::proof::{Frontier, Hash};

const WRITE_BYTES: usize = 64 << 10;
/// The ending of a new tile file until it replaces the old one.
const NEW_ENDING: &str = "new";

/// Whether a file of this name is a new tile file that a failed or interrupted rebuild has left.
pub(in crate::ledger) fn is_left(name: &str) -> bool {
    name.strip_suffix(NEW_ENDING).is_some_and(|stem| named_level(&format!("{stem}dat")).is_some())
}

/// A new tile file. It replaces the old one at the end.
struct Level {
    path: PathBuf,
    temporary: PathBuf,
    file: Arc<dyn VfsFile>,
    buffer: Vec<u8>,
    offset: u64,
}

impl Level {
    fn create(store: &Store, level: u8) -> Result<Level> {
        let path = store.tile_path(level);
        let temporary = path.with_extension(NEW_ENDING);
        remove_if_there(store, &temporary)?;
        let file = store.pool().vfs().create(&temporary, false).during("create", &temporary)?;
        let buffer = store.headers.new_tile_header(level, true).to_vec();
        debug_assert_eq!(buffer.len(), HEADER_BYTES);
        Ok(Level { path, temporary, file, buffer, offset: 0 })
    }

    fn add(&mut self, hashes: &[Hash]) -> Result<()> {
        self.buffer.extend_from_slice(hashes.as_flattened());
        if self.buffer.len() >= WRITE_BYTES { self.write_out() } else { Ok(()) }
    }

    fn write_out(&mut self) -> Result<()> {
        self.file.write_all_at(&self.buffer, self.offset).during("write", &self.temporary)?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl Ledger {
    /// Rebuilds the tiles from the leaves. Blocks can be added meanwhile. Returns `corrupt` if leaves and
    /// headers do not match; the old tiles are then kept. The last leaves are read under the appender's lock.
    pub fn rebuild_tiles(&self) -> Result<()> {
        let levels = BTreeMap::new();
        let frontier = Frontier::new();
        TileRebuild { store: &self.store, levels, frontier }.run()?;
        self.store.pool().damages().repaired(|file| file.starts_with(self.store.tiles_dir()));
        Ok(())
    }
}

/// The new tile files of a ledger, while they are written.
struct TileRebuild<'a> {
    store: &'a Arc<Store>,
    levels: BTreeMap<u8, Level>,
    /// The tree of the leaves that were read.
    frontier: Frontier,
}

impl TileRebuild<'_> {
    /// Writes all tile files again from the leaves, and replaces the old ones.
    fn run(mut self) -> Result<()> {
        let store = self.store;
        let dir = self.store.tiles_dir();
        if store.current().end.end_seq == 0 {
            return Ok(());
        }
        let vfs = store.pool().vfs().clone();
        vfs.create_dir(&dir)
            .and_then(|()| vfs.sync_dir(store.dir()))
            .during("create folder", &dir)?;
        // Hash most leaves without the appender's lock, and the rest with it.
        self.extend_levels()?;
        let mut appender = store.lock();
        store.load_tail(&mut appender)?;
        self.extend_levels()?;
        let end = store.current().end;
        if self.frontier.size() != end.end_seq {
            return Err(Error::corrupt(store.dir(), 0, "the ledger ends too early"));
        }
        for level in self.levels.values_mut() {
            level.write_out()?;
            level.file.sync_data().during("sync", &level.temporary)?;
        }
        // Rename the lowest level last, because its header states whether there are half levels.
        for level in self.levels.values().rev() {
            store.pool().forget(&level.path);
            vfs.rename(&level.temporary, &level.path).during("rename", &level.path)?;
            // A reader may have opened the old file again before the rename.
            store.pool().forget(&level.path);
        }
        for level in (0..LEVELS_MAX).filter(|level| !self.levels.contains_key(level)) {
            remove_if_there(store, &store.tile_path(level))?;
        }
        store.headers.half_levels.set(true);
        store.tree().forget_cached();
        vfs.sync_dir(&dir).during("sync folder", &dir)
    }

    /// Adds the leaves from the end of `frontier` up to the current end of the ledger.
    fn extend_levels(&mut self) -> Result<()> {
        let mut leaves =
            LedgerIter::new(self.store.clone(), self.frontier.size(), true).for_hashing();
        loop {
            let batch = leaves.next_batch(LEAVES_READ_AT_ONCE)?;
            if batch.is_empty() {
                return Ok(());
            }
            let mut completed = Levels::default();
            self.grow(&batch, &mut completed)?;
            for (number, hashes) in (0..).zip(completed).filter(|(_, hashes)| !hashes.is_empty()) {
                let level = match self.levels.entry(number) {
                    Entry::Occupied(level) => level.into_mut(),
                    Entry::Vacant(level) => level.insert(Level::create(self.store, number)?),
                };
                level.add(&hashes)?;
            }
        }
    }

    /// Adds leaves to the tree. Each block header must contain the root of the leaves before it.
    fn grow(&mut self, leaves: &[StoredLeaf], completed: &mut Levels) -> Result<()> {
        let hashes = hash_leaves(self.store.collection(), leaves)?;
        let mut added = 0;
        for (place, leaf) in leaves.iter().enumerate() {
            let Slot::Header(header) = &leaf.slot else { continue };
            extend(&mut self.frontier, &hashes[added..place], completed);
            added = place;
            if header.merkle_root != self.frontier.root() {
                let what =
                    format!("block {}: the root of its leaves differs from its header", header.id);
                return Err(Error::corrupt(self.store.dir(), 0, what));
            }
        }
        extend(&mut self.frontier, &hashes[added..], completed);
        if self.store.tree().has_leaf_level()? {
            completed[0] = hashes;
        }
        Ok(())
    }
}

fn remove_if_there(store: &Store, path: &std::path::Path) -> Result<()> {
    store.pool().forget(path);
    remove_found(&**store.pool().vfs(), path)
}
