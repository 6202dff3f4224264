//! Export of a collection's log as a C2SP tlog-tiles folder, for third-party tools. The folder
//! holds the leaves in entry bundles, the tree in tiles, and a signed checkpoint.
//!
//! One pass over the ledger creates all files. Each leaf is hashed again, and the hashes are compared
//! with the ledger's tiles before they are written, so damaged data is never exported. A later export
//! into the same folder adds the new leaves. Existing files are compared and kept, never overwritten.
//! The checkpoint is written last; an interrupted export can be repeated.

mod folder;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::disk::Vfs;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{Ledger, LedgerTiles, encode_leaves};
use crate::proof::batch::LeafBatch;
use crate::proof::tile::{TILE_HEIGHT, TILE_WIDTH, tile_level_hashes};
use crate::proof::tlog_tiles::{TileContent, TilePath, encode_tile, push_entry};
use crate::proof::{Checkpoint, Frontier, Hash, Note, root_at};

use self::folder::ExportFolder;

/// Tile levels of a log with a 64-bit size.
const TILE_LEVEL_COUNT: usize = (u64::BITS / TILE_HEIGHT as u32) as usize;

/// The result of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlogExport {
    /// Leaves of the exported log.
    pub size: u64,
    /// Tiles written, full and partial.
    pub tiles: u64,
    /// Entry bundles written, full and partial.
    pub bundles: u64,
    /// Tiles and bundles that already existed with equal content.
    pub files_kept: u64,
    /// Bytes written: tiles, bundles and the checkpoint.
    pub bytes: u64,
}

/// Exports the log of `ledger` into `dir` of `vfs`, which is created if it is missing. `note` is a
/// signed checkpoint of `size` leaves with the root `root`. `progress` is called with the number of
/// exported leaves and `size`.
///
/// If the folder holds an earlier export, only missing files are added. A partial file is removed
/// only once the full file exists, because clients with an older checkpoint may request it.
///
/// - `invalid_argument`: the note does not contain `size` and `root`, the ledger has fewer leaves,
///   or the folder holds a log of another origin;
/// - `integrity_violation`: the leaves have another root; the folder's checkpoint is larger or
///   contradicts the leaves; a file in the folder has other content, and the error names it;
/// - `corrupt`: a leaf or tile of the ledger is damaged, and the error names it;
/// - `locked`: another export is writing into the folder.
///
/// If the export fails because of an argument, the lock or the folder's checkpoint, the folder is
/// unchanged.
pub fn export_tlog(
    ledger: &Ledger,
    note: &str,
    size: u64,
    root: &Hash,
    vfs: &dyn Vfs,
    dir: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<TlogExport> {
    let source = ExportedLog { ledger, tiles: ledger.tiles(), checkpoint: parse_checkpoint(note)? };
    source.check_arguments(size, root)?;
    source.check_existing_checkpoint(vfs, dir)?;
    source.check_root(size, root, || {
        format!("the {size} leaves of the ledger do not have the root of the checkpoint")
    })?;

    let mut folder = ExportFolder::lock(vfs, dir)?;
    // Check again under the lock, because another export may have changed the folder.
    source.check_existing_checkpoint(vfs, dir)?;
    let mut report = TlogExport { size, ..TlogExport::default() };
    let mut write_file = |file: TilePath, bytes: &[u8]| {
        match (folder.write_if_missing(file, bytes)?, file.content) {
            (false, _) => report.files_kept += 1,
            (true, TileContent::Hashes { .. }) => report.tiles += 1,
            (true, TileContent::Entries) => report.bundles += 1,
        }
        Ok(())
    };
    let exported_root =
        source.generate_files(size, &mut write_file, &|leaves| progress(leaves, size))?;
    if exported_root != *root {
        let detail = format!("the {size} exported leaves do not have the root of the checkpoint");
        return Err(Error::new(Code::IntegrityViolation, detail));
    }
    folder.publish_checkpoint(note)?;
    folder.remove_replaced_partials(size)?;
    report.bytes = folder.bytes_written();
    Ok(report)
}

/// Parses a signed checkpoint. The signature is not verified here; the database made the note, and
/// readers verify it with their keys.
fn parse_checkpoint(note: &str) -> Result<Checkpoint> {
    Checkpoint::parse_text(Note::parse(note)?.text())
}

/// The log to export.
struct ExportedLog<'a> {
    ledger: &'a Ledger,
    tiles: LedgerTiles,
    checkpoint: Checkpoint,
}

impl ExportedLog<'_> {
    fn check_arguments(&self, size: u64, root: &Hash) -> Result<()> {
        if (self.checkpoint.size, &self.checkpoint.root) != (size, root) {
            let detail = format!("the checkpoint is not of these {size} leaves and this root");
            return Err(Error::invalid(detail));
        }
        let leaf_count = self.tiles.size();
        if size > leaf_count {
            let detail = format!("the checkpoint is of {size} leaves, the ledger has {leaf_count}");
            return Err(Error::invalid(detail));
        }
        Ok(())
    }

    /// Refuses the folder unless its checkpoint is an earlier one of this log, or the same.
    fn check_existing_checkpoint(&self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        let Some(note) = folder::read_checkpoint(vfs, dir)? else { return Ok(()) };
        let location = dir.display();
        let existing =
            parse_checkpoint(&note).map_err(|error| error.note(format!("in {location}")))?;
        let origin = &self.checkpoint.origin;
        let size = self.checkpoint.size;
        if existing.origin != *origin {
            let detail = format!("{location} holds the log {:?}, not {origin:?}", existing.origin);
            return Err(Error::invalid(detail));
        }
        if existing.size > size {
            let detail = format!(
                "{location} holds a checkpoint of {} leaves, which is more than these {size}: \
                 either this one is old or the database was rolled back",
                existing.size
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        self.check_root(existing.size, &existing.root, || {
            format!(
                "{location} holds a checkpoint of {} leaves with a root that is not of this log: a fork",
                existing.size
            )
        })
    }

    /// Refuses a root that the first `size` leaves do not have. If the tiles give another root, the
    /// leaves are hashed again, so that a damaged tile is reported as damage and not as a forged
    /// checkpoint.
    fn check_root(&self, size: u64, root: &Hash, error_detail: impl Fn() -> String) -> Result<()> {
        if root_at(&self.tiles, size)? == *root
            || self.generate_files(size, &mut |_, _| Ok(()), &|_| ())? == *root
        {
            return Ok(());
        }
        Err(Error::new(Code::IntegrityViolation, error_detail()))
    }

    /// Creates all files of a log of `size` leaves. The hashes are compared with the ledger's tiles,
    /// and each file is passed to `write_file`. Returns the root. Memory use is limited to one bundle and one
    /// tile per level.
    fn generate_files(
        &self,
        size: u64,
        write_file: &mut dyn FnMut(TilePath, &[u8]) -> Result<()>,
        progress: &dyn Fn(u64),
    ) -> Result<Hash> {
        let collection_id = self.ledger.collection_id();
        let mut leaves = self.ledger.iter(0).leaving_keys_in_bodies();
        let mut tree = Frontier::new();
        let mut levels: [Vec<Hash>; TILE_LEVEL_COUNT] = Default::default();
        let mut encoded_leaves = LeafBatch::default();
        let mut hashes = Vec::new();
        let mut bundle = Vec::new();
        while tree.size() < size {
            supervision::check_cancelled()?;
            // Read at most to the end of the bundle, so that no tile gets too many hashes.
            let batch_size = (TILE_WIDTH - tree.size() % TILE_WIDTH).min(size - tree.size());
            let batch = leaves.next_batch(batch_size as usize)?;
            if batch.is_empty() {
                let detail = format!("the ledger ends before leaf {}", tree.size());
                return Err(Error::new(Code::Internal, detail));
            }
            encode_leaves(collection_id, &batch, &mut encoded_leaves)?;
            encoded_leaves.leaves().try_for_each(|leaf| push_entry(&mut bundle, leaf))?;
            encoded_leaves.hash_into(&mut hashes);
            push_leaves(&mut tree, &mut levels, &hashes);
            hashes.clear();
            let tree_size = tree.size();
            for (level, hashes) in levels.iter_mut().enumerate() {
                if hashes.len() as u64 != TILE_WIDTH && (tree_size != size || hashes.is_empty()) {
                    continue;
                }
                self.finish_tile(level as u8, hashes, tree_size, write_file)?;
                hashes.clear();
            }
            if tree_size.is_multiple_of(TILE_WIDTH) || tree_size == size {
                write_file(last_tile_path(TileContent::Entries, tree_size), &bundle)?;
                bundle.clear();
                progress(tree_size);
            }
        }
        Ok(tree.root())
    }

    /// Compares the last hashes of `level`, in a tree of `tree_size` leaves, with the ledger's tiles and
    /// passes them to `write_file`.
    fn finish_tile(
        &self,
        level: u8,
        hashes: &[Hash],
        tree_size: u64,
        write_file: &mut dyn FnMut(TilePath, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let file =
            last_tile_path(TileContent::Hashes { level }, tile_level_hashes(tree_size, level));
        self.tiles.check_tile(level, file.index * TILE_WIDTH, hashes)?;
        write_file(file, &encode_tile(hashes))
    }
}

/// The file whose last hash or entry has the number `end - 1`. `end` is not 0.
fn last_tile_path(content: TileContent, end: u64) -> TilePath {
    let index = (end - 1) / TILE_WIDTH;
    TilePath { content, index, width: (end - index * TILE_WIDTH) as u16 }
}

/// Adds leaves to the tree, and every completed tile hash to its level.
fn push_leaves(tree: &mut Frontier, levels: &mut [Vec<Hash>; TILE_LEVEL_COUNT], leaves: &[Hash]) {
    levels[0].extend_from_slice(leaves);
    tree.extend_with(leaves, |height, _, hashes| {
        if height % TILE_HEIGHT == 0 {
            levels[usize::from(height / TILE_HEIGHT)].extend_from_slice(hashes);
        }
    });
}
