//! Merkle tiles on disk and in memory. Each stored level is one flat file. Hash i of level L is the
//! root of the perfect subtree over the leaves [i * 16^L, (i + 1) * 16^L). Every second level is
//! one of C2SP tlog-tiles, whose tiles have 256 hashes. Only complete hashes are stored, so every
//! published tile above the leaves, full or partial, is a slice of a file. Tiles are derived from the
//! ledger and have no checksums. `stored_levels.rs` knows which levels a ledger stores.
//!
//! Proofs read half tiles through the block cache. A half tile contains sixteen neighbours of a
//! level and the three tree levels above them. One lookup therefore serves four nodes of a path, and a
//! cache miss computes at most fourteen hashes. For the lowest half tile it also hashes up to sixteen
//! leaves.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::header::HEADER_BYTES;
use crate::error::{Error, IoResultExt, Result};
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::BlockHead;
use crate::ledger::inspect::{BlockInspection, inspect_block};
use crate::ledger::read::buffered_file::FileWindow;
use crate::lsm::cache::CacheKind;
use crate::proof::batch::parents;
use crate::proof::source::fold_peaks;
use crate::proof::tile::{TILE_HEIGHT, TILE_WIDTH, tile_level_hashes};
use crate::proof::{Frontier, Hash, HashSource};

/// The number of stored levels for a 64-bit size.
pub(in crate::ledger) const LEVELS_MAX: u8 = (u64::BITS / HALF_TILE_HEIGHT as u32) as u8;
const HASH_BYTES: usize = 32;

/// The number of tree levels between two stored levels, and in a half tile.
const HALF_TILE_HEIGHT: u8 = TILE_HEIGHT / 2;
/// The number of hashes in the lowest level of a half tile. The hashes of the first level above the
/// leaves are the roots of so many leaves.
pub(in crate::ledger) const HALF_TILE_WIDTH: u64 = 1 << HALF_TILE_HEIGHT;
/// Cache key prefix for roots at the edge of a tree. It is free, because no log is large enough for
/// half tiles of the highest level.
const EDGE_KEY_PREFIX: u64 = (LEVELS_MAX as u64 - 1) << 60;

/// The number of complete hashes of `level` in a log of `size` leaves.
pub(in crate::ledger) fn hash_count(level: u8, size: u64) -> u64 {
    size.checked_shr(u32::from(level) * u32::from(HALF_TILE_HEIGHT)).unwrap_or(0)
}

/// Offset of hash `index` in the file of its level.
pub(in crate::ledger) fn hash_offset(index: u64) -> u64 {
    HEADER_BYTES as u64 + index * HASH_BYTES as u64
}

/// The file name of `level`. Every second file has the suffix `half`.
pub(in crate::ledger) fn tile_file_name(level: u8) -> String {
    format!("{}{}.dat", level / 2, if level.is_multiple_of(2) { "" } else { ".half" })
}

/// The level whose file has this name.
pub(in crate::ledger) fn parse_tile_file_name(name: &str) -> Option<u8> {
    (0..LEVELS_MAX).find(|level| tile_file_name(*level) == name)
}

/// The hashes of the level above `hashes`. Each is the root of [`HALF_TILE_WIDTH`] of them.
fn level_above(hashes: Vec<Hash>) -> Vec<Hash> {
    (0..HALF_TILE_HEIGHT).fold(hashes, |hashes, _| parents(&hashes))
}

/// Stored hashes by level.
pub(in crate::ledger) type LevelHashes = [Vec<Hash>; LEVELS_MAX as usize];

/// Adds leaf hashes to the frontier, and every completed hash of the levels above to `levels`. The
/// lowest level is left to the caller, because few ledgers store it.
pub(in crate::ledger) fn extend_frontier(
    frontier: &mut Frontier,
    leaves: &[Hash],
    levels: &mut LevelHashes,
) {
    frontier.extend_with(leaves, |height, _, hashes| {
        if height % HALF_TILE_HEIGHT == 0 {
            levels[usize::from(height / HALF_TILE_HEIGHT)].extend_from_slice(hashes);
        }
    });
}

/// Like [`extend_frontier`], for [`HALF_TILE_WIDTH`] leaves of which only the root is known. The size of the
/// frontier must be a multiple of this number.
pub(in crate::ledger) fn extend_frontier_by_subtree_root(
    frontier: &mut Frontier,
    root: Hash,
    levels: &mut LevelHashes,
) -> Result<()> {
    // The roots of all groups of leaves are the leaves of a smaller tree with the same peaks.
    let group_count = frontier.size() / HALF_TILE_WIDTH;
    let mut upper_frontier = Frontier::from_peaks(group_count, frontier.peaks().to_vec())?;
    levels[1].push(root);
    upper_frontier.push_with(root, |height, _, hash| {
        if height.is_multiple_of(HALF_TILE_HEIGHT) {
            levels[usize::from(height / HALF_TILE_HEIGHT) + 1].push(*hash);
        }
    });
    *frontier = Frontier::from_peaks(
        upper_frontier.size() * HALF_TILE_WIDTH,
        upper_frontier.peaks().to_vec(),
    )?;
    Ok(())
}

/// The hashes of a ledger's tree, from which proofs are made.
#[derive(Clone, Debug)]
pub struct LedgerTiles {
    pub(in crate::ledger) files: Arc<LedgerFiles>,
    pub(in crate::ledger) size: u64,
}

impl LedgerTiles {
    /// The number of leaves in the tree. A node is available if all its leaves are below this size.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// `count` hashes of tile level `level`, starting at `first_index`, 32 bytes each, as served by a
    /// tlog-tiles server. Returns `not_found` if they are not complete yet.
    pub fn tile(&self, level: u8, first_index: u64, count: u64) -> Result<Vec<u8>> {
        let available_count = tile_level_hashes(self.size, level);
        if count > TILE_WIDTH
            || first_index.checked_add(count).is_none_or(|end| end > available_count)
        {
            let detail = format!("tile level {level} has {available_count} hashes");
            return Err(Error::new(crate::error::Code::NotFound, detail));
        }
        Ok(self.files.tree().tile_hashes(2 * level, first_index, count)?.into_flattened())
    }

    /// Compares hashes of tile level `level`, starting at `first`, with those of the ledger. The caller
    /// has computed them from the documents. If the ledger does not store the leaf level, this compares
    /// the hashes of the next level above, and those of the last leaves with their stored commitments.
    /// Returns `corrupt` for the first hash that differs.
    pub fn check_tile(&self, level: u8, first: u64, hashes: &[Hash]) -> Result<()> {
        let level = 2 * level;
        match self.files.tree().has_level(level)? {
            true => self.files.tree().check_hashes(level, first, hashes),
            false => {
                let parent_hashes = level_above(hashes.to_vec());
                self.files.tree().check_hashes(
                    level + 1,
                    first / HALF_TILE_WIDTH,
                    &parent_hashes,
                )?;
                let compared_count = parent_hashes.len() * HALF_TILE_WIDTH as usize;
                self.files
                    .tree()
                    .check_leaf_hashes(first + compared_count as u64, &hashes[compared_count..])
            }
        }
    }

    /// The frontier of the tree of the first `size` leaves.
    pub fn frontier(&self, size: u64) -> Result<Frontier> {
        self.files.tree().frontier(size)
    }

    /// A source for one proof.
    pub fn proof_source(&self) -> TileProofSource<'_> {
        TileProofSource { tiles: self, last_half_tiles: RefCell::default() }
    }
}

impl HashSource for LedgerTiles {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        self.files.tree().node(self.size, level, index)
    }
}

/// The hashes of a tree for one proof, or for several nearby ones. For each level it keeps the last
/// half tile, because the nodes of a path share half tiles.
#[derive(Debug)]
pub struct TileProofSource<'a> {
    tiles: &'a LedgerTiles,
    last_half_tiles: RefCell<[Option<(u64, Bytes)>; LEVELS_MAX as usize]>,
}

impl HashSource for TileProofSource<'_> {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let address = NodeAddress::new(self.tiles.size, level, index)?;
        let mut cached = self.last_half_tiles.borrow_mut();
        let cached = &mut cached[usize::from(address.level)];
        match cached {
            Some((tile_index, nodes)) if *tile_index == address.tile_index => {
                Ok(address.hash(nodes))
            }
            _ => {
                let nodes = self.tiles.files.tree().half_tile(&address)?;
                let hash = address.hash(&nodes);
                *cached = Some((address.tile_index, nodes));
                Ok(hash)
            }
        }
    }

    // The root of the leaves from `start` to the end of the tree, which do not form a perfect subtree.
    fn edge(&self, start: u64, end: u64) -> Result<Hash> {
        // All edges of one size end at the same leaf. The height of the first subtree distinguishes
        // them.
        let cache_key = EDGE_KEY_PREFIX | end << 6 | u64::from((end - start).ilog2());
        let root = self.tiles.files.tree().get_cached_or_read(cache_key, || {
            fold_peaks(self, start, end).map(|root| Bytes::copy_from_slice(&root))
        })?;
        Ok(hash_at(&root, 0))
    }
}

/// The position of a node: its half tile, and its index there.
struct NodeAddress {
    /// The lowest stored level of the half tile.
    level: u8,
    tile_index: u64,
    /// The number of complete hashes in the lowest level.
    width: u64,
    node_index: u64,
}

impl NodeAddress {
    /// The position of the root of the 2^`height` leaves that start at `index` << `height`, in a
    /// log of `size` leaves.
    fn new(size: u64, height: u8, index: u64) -> Result<NodeAddress> {
        if index >= size.checked_shr(height.into()).unwrap_or(0) {
            return Err(Error::invalid(format!("a log of {size} leaves has no such node")));
        }
        let level = height / HALF_TILE_HEIGHT;
        let height_in_tile = height % HALF_TILE_HEIGHT;
        let first_hash_index = index << height_in_tile;
        let tile_index = first_hash_index / HALF_TILE_WIDTH;
        let width = (hash_count(level, size) - tile_index * HALF_TILE_WIDTH).min(HALF_TILE_WIDTH);
        let nodes_below: u64 = (0..height_in_tile).map(|height| width >> height).sum();
        Ok(NodeAddress {
            level,
            tile_index,
            width,
            node_index: nodes_below + ((first_hash_index % HALF_TILE_WIDTH) >> height_in_tile),
        })
    }

    fn hash(&self, nodes: &[u8]) -> Hash {
        hash_at(nodes, self.node_index as usize * HASH_BYTES)
    }
}

fn hash_at(bytes: &[u8], offset: usize) -> Hash {
    bytes[offset..offset + HASH_BYTES].try_into().expect("32 bytes")
}

/// Reads the hashes of a ledger's tree, from tiles or from leaves, and compares blocks with them.
#[derive(Clone, Copy)]
pub(in crate::ledger) struct MerkleTree<'a> {
    /// The ledger whose tiles and leaves are read.
    pub(super) files: &'a LedgerFiles,
    /// The id of the tile hashes in the block cache. `invalidate_cache` replaces it, which invalidates
    /// all of them.
    cache_id: &'a AtomicU64,
}

impl<'a> MerkleTree<'a> {
    pub fn new(files: &'a LedgerFiles, cache_id: &'a AtomicU64) -> Self {
        MerkleTree { files, cache_id }
    }

    /// Discards all cached tile hashes.
    pub fn invalidate_cache(&self) {
        self.cache_id.store(self.files.cache().new_file_id(CacheKind::Tiles), Ordering::Release);
    }

    fn get_cached_or_read(&self, key: u64, read: impl FnOnce() -> Result<Bytes>) -> Result<Bytes> {
        self.files.get_or_read(self.cache_id.load(Ordering::Acquire), key, read)
    }

    /// The root of the 2^`height` leaves that start at `index` << `height`, in a log of `size`
    /// leaves.
    fn node(&self, size: u64, height: u8, index: u64) -> Result<Hash> {
        let address = NodeAddress::new(size, height, index)?;
        Ok(address.hash(&self.half_tile(&address)?))
    }

    /// The frontier of the tree of the first `size` leaves.
    pub fn frontier(&self, size: u64) -> Result<Frontier> {
        let heights = (0..64u8).rev().filter(|height| size >> height & 1 == 1);
        let peaks = heights.map(|height| self.node(size, height, (size >> height) - 1));
        Frontier::from_peaks(size, peaks.collect::<Result<_>>()?)
    }

    /// `count` hashes of `level`, starting at `first`, without the cache.
    fn tile_hashes(&self, level: u8, first: u64, count: u64) -> Result<Vec<Hash>> {
        match self.has_level(level)? {
            true => self.read_tile_hashes(level, first, count),
            false => self.leaf_hashes(first, count),
        }
    }

    /// Compares `hashes` with those of a stored level, starting at `first`.
    fn check_hashes(&self, level: u8, first: u64, hashes: &[Hash]) -> Result<()> {
        let stored = self.read_tile_hashes(level, first, hashes.len() as u64)?;
        let Some(position) = stored.iter().zip(hashes).position(|(stored, hash)| stored != hash)
        else {
            return Ok(());
        };
        let index = first + position as u64;
        let detail = match level {
            0 => format!("this is not the hash of leaf {index}"),
            1 => format!("this is not the root of the leaves from {} on", index * HALF_TILE_WIDTH),
            _ => "this is not the hash of the tile below".to_owned(),
        };
        Err(Error::corrupt(&self.files.tile_path(level), hash_offset(index), detail))
    }

    /// Reads `count` hashes of a stored level from its file, starting at `first`.
    pub fn read_tile_hashes(&self, level: u8, first: u64, count: u64) -> Result<Vec<Hash>> {
        let mut hashes = vec![[0; HASH_BYTES]; count as usize];
        if count == 0 {
            return Ok(hashes);
        }
        let path = self.files.tile_path(level);
        let file = self.files.open_existing(&path).map_err(|it| self.explain_tile_error(it))?;
        let offset = hash_offset(first);
        let read_result = file.read_exact_at(hashes.as_flattened_mut(), offset);
        read_result.reading(&path, offset, "the tile file ends too early")?;
        Ok(hashes)
    }

    /// The nodes of the half tile at `address`, lowest level first.
    fn half_tile(&self, address: &NodeAddress) -> Result<Bytes> {
        let NodeAddress { level, tile_index, width, .. } = *address;
        let key = u64::from(level) << 60 | tile_index << 5 | width;
        self.get_cached_or_read(key, || {
            let mut hashes = self.tile_hashes(level, tile_index * HALF_TILE_WIDTH, width)?;
            let mut nodes = Vec::with_capacity(2 * HALF_TILE_WIDTH as usize * HASH_BYTES);
            nodes.extend_from_slice(hashes.as_flattened());
            for _ in 1..HALF_TILE_HEIGHT {
                hashes = parents(&hashes);
                nodes.extend_from_slice(hashes.as_flattened());
            }
            Ok(nodes.into())
        })
    }

    /// Adds a block, whose leaves have these hashes, to the tree before it. Returns false if the root differs
    /// from the one in the block's header, or a new tile from the stored one. `head` is the stored prefix of the
    /// block: its header fields and the directory of its frames.
    pub fn extend_and_check(
        &self,
        frontier: &mut Frontier,
        head: &BlockHead,
        mut hashes: Vec<Hash>,
    ) -> Result<bool> {
        let mut levels = LevelHashes::default();
        extend_frontier(frontier, &hashes, &mut levels);
        if frontier.root() != head.header().merkle_root {
            return Ok(false);
        }
        extend_frontier(frontier, &[head.hash()], &mut levels);
        hashes.push(head.hash());
        levels[0] = hashes;
        for (level, hashes) in (0..).zip(&levels) {
            let first = hash_count(level, head.first_seq());
            if self.has_level(level)?
                && self.read_tile_hashes(level, first, hashes.len() as u64)? != *hashes
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads and hashes the block at `offset`. Returns `corrupt` if it is damaged or differs from the tree.
    /// `frontier` contains the leaves before the block, and then also those of the block.
    pub fn verify_block(
        &self,
        window: &mut FileWindow,
        offset: u64,
        head: &BlockHead,
        frontier: &mut Frontier,
    ) -> Result<BlockInspection> {
        let inspection = inspect_block(window, offset, head, self.files.collection_id());
        if let Some(fault) = inspection.faults.first() {
            return Err(Error::corrupt(window.path(), fault.offset, fault.detail.clone()));
        }
        let is_valid = match inspection.all_hashes() {
            Some(hashes) => self.extend_and_check(frontier, head, hashes)?,
            None => false,
        };
        if !is_valid {
            let detail = "the block's leaves differ from the tree; its documents are kept";
            return Err(Error::corrupt(window.path(), offset, detail));
        }
        Ok(inspection)
    }
}
