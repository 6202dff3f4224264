//! The positions of tree nodes in tiles (C2SP tlog-tiles). Only every eighth level is stored. Nodes
//! of the levels between are computed from at most 128 neighbouring hashes. On disk, each level is
//! one flat file.

use super::Hash;
use super::batch::parents;
use crate::error::{Error, Result};

/// Tree levels per tile level.
pub const TILE_HEIGHT: u8 = 8;
/// Hashes in a full tile.
pub const TILE_WIDTH: u64 = 1 << TILE_HEIGHT;

/// Neighbouring hashes within one tile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TileSpan {
    /// The tile level. Its hash `i` is the tree node (`TILE_HEIGHT` * level, `i`).
    pub level: u8,
    /// Index of the first hash in its level.
    pub first: u64,
    /// The number of hashes, a power of two up to 128.
    pub count: u64,
}

/// The hashes from which [`perfect_root`] computes the node at `level` and `index`.
pub fn tile_span(level: u8, index: u64) -> TileSpan {
    let levels_above_tile = level % TILE_HEIGHT;
    TileSpan {
        level: level / TILE_HEIGHT,
        first: index << levels_above_tile,
        count: 1 << levels_above_tile,
    }
}

/// The number of hashes in a tile level for a tree of `size` leaves.
pub fn tile_level_hashes(size: u64, level: u8) -> u64 {
    size.checked_shr(u32::from(level) * u32::from(TILE_HEIGHT)).unwrap_or(0)
}

/// The root over neighbouring hashes. Their number must be a power of two.
pub fn perfect_root(hashes: &[Hash]) -> Result<Hash> {
    if !hashes.len().is_power_of_two() {
        return Err(Error::invalid(format!(
            "{} hashes do not form a perfect subtree",
            hashes.len()
        )));
    }
    let mut level_hashes = hashes.to_vec();
    while level_hashes.len() > 1 {
        level_hashes = parents(&level_hashes);
    }
    Ok(level_hashes[0])
}
