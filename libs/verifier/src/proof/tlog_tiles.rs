//! Tile files in the layout of C2SP tlog-tiles: paths of tiles and entry bundles, the list of files
//! for a log of a given size, and their encoding. A partial file is a prefix of every later
//! version, so a log can serve any earlier size by truncating its files.

use std::fmt;

use super::tile::{TILE_HEIGHT, TILE_WIDTH, tile_level_hashes};
use super::{Hash, integrity_error};
use crate::error::{Error, Result};
use crate::limits::LEAF_BYTES_MAX;

/// The highest level in a path.
const LEVEL_MAX: u8 = 63;
/// The largest index. Tiles up to it hold all leaves with a 64-bit index.
const INDEX_MAX: u64 = u64::MAX >> TILE_HEIGHT;
/// Hashes or entries of a full file.
const WIDTH_MAX: u16 = TILE_WIDTH as u16;
/// Length of the length field of an entry in a bundle.
const LENGTH_PREFIX_BYTES: usize = 2;

/// The content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TileContent {
    /// Hashes of a tile level.
    Hashes {
        /// The level, 0 for leaf hashes.
        level: u8,
    },
    /// The leaves, each after its length.
    Entries,
}

/// The path of one file, relative to the folder or URL of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TilePath {
    /// What it holds.
    pub content: TileContent,
    /// The number of the file in its level. Its first hash or entry has the index 256 * `index`.
    pub index: u64,
    /// The number of hashes or entries, 1 to 256.
    pub width: u16,
}

impl TilePath {
    /// The length of a file of hashes. The length of a bundle depends on its entries.
    pub fn hash_file_bytes(&self) -> usize {
        usize::from(self.width) * size_of::<Hash>()
    }

    /// Parses a path such as `tile/0/x001/234.p/5` or `tile/entries/000`.
    pub fn parse(path: &str) -> Result<Self> {
        TilePath::try_parse(path)
            .ok_or_else(|| Error::invalid(format!("{path:?} is not the path of a tile or bundle")))
    }

    fn try_parse(path: &str) -> Option<Self> {
        let (content, rest) = path.strip_prefix("tile/")?.split_once('/')?;
        let content = match content {
            "entries" => TileContent::Entries,
            level => TileContent::Hashes { level: parse_short_decimal(level, 2)?.try_into().ok()? },
        };
        if matches!(content, TileContent::Hashes { level } if level > LEVEL_MAX) {
            return None;
        }
        let (index, width) = match rest.split_once(".p/") {
            None => (rest, WIDTH_MAX),
            Some((index, width)) => (
                index,
                parse_short_decimal(width, 3).filter(|width| (1..WIDTH_MAX).contains(width))?,
            ),
        };
        Some(TilePath { content, index: parse_index(index)?, width })
    }
}

/// A decimal of at most `digits_max` digits, without leading zeros.
fn parse_short_decimal(text: &str, digits_max: usize) -> Option<u16> {
    let is_canonical = text == "0" || !text.starts_with('0');
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    (is_canonical && is_number && text.len() <= digits_max).then(|| text.parse().ok()).flatten()
}

/// Parses groups of three digits. All but the last group start with `x`, and the first is not
/// `x000`.
fn parse_index(text: &str) -> Option<u64> {
    let mut index: u64 = 0;
    let mut groups = text.split('/').peekable();
    let mut is_first = true;
    while let Some(group) = groups.next() {
        let digits = if groups.peek().is_some() { group.strip_prefix('x')? } else { group };
        if digits.len() != 3 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let number: u64 = digits.parse().ok()?;
        if is_first && number == 0 && groups.peek().is_some() {
            return None;
        }
        index = index.checked_mul(1000)?.checked_add(number)?;
        is_first = false;
    }
    (index <= INDEX_MAX).then_some(index)
}

impl fmt::Display for TilePath {
    /// The path, with slashes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.content {
            TileContent::Hashes { level } => write!(f, "tile/{level}/")?,
            TileContent::Entries => f.write_str("tile/entries/")?,
        }
        let mut groups = vec![self.index % 1000];
        let mut rest = self.index / 1000;
        while rest > 0 {
            groups.push(rest % 1000);
            rest /= 1000;
        }
        for group in groups.iter().skip(1).rev() {
            write!(f, "x{group:03}/")?;
        }
        write!(f, "{:03}", self.index % 1000)?;
        if self.width < WIDTH_MAX { write!(f, ".p/{}", self.width) } else { Ok(()) }
    }
}

/// The tile files of a log of `size` leaves: the full ones of each level, and a partial one if
/// hashes remain.
pub fn tile_files(size: u64) -> impl Iterator<Item = TilePath> {
    (0..=LEVEL_MAX)
        .map_while(move |level| {
            let hash_count = tile_level_hashes(size, level);
            (hash_count > 0).then(|| tile_paths(TileContent::Hashes { level }, hash_count))
        })
        .flatten()
}

/// The entry bundles of a log of `size` leaves.
pub fn bundle_files(size: u64) -> impl Iterator<Item = TilePath> {
    tile_paths(TileContent::Entries, size)
}

fn tile_paths(content: TileContent, count: u64) -> impl Iterator<Item = TilePath> {
    (0..count.div_ceil(TILE_WIDTH)).map(move |index| {
        let width = (count - index * TILE_WIDTH).min(TILE_WIDTH) as u16;
        TilePath { content, index, width }
    })
}

/// Encodes a tile: the concatenation of its hashes.
pub fn encode_tile(hashes: &[Hash]) -> Vec<u8> {
    hashes.concat()
}

/// Decodes a tile with `width` hashes.
pub fn decode_tile(bytes: &[u8], width: u16) -> Result<Vec<Hash>> {
    let (hashes, rest) = bytes.as_chunks::<32>();
    if hashes.len() != usize::from(width) || !rest.is_empty() {
        let actual_len = bytes.len();
        return Err(integrity_error(format!(
            "invalid length of a tile of {width} hashes: {actual_len} bytes"
        )));
    }
    Ok(hashes.to_vec())
}

/// Appends a leaf to a bundle: its length in two bytes, big-endian, then its bytes.
pub fn push_entry(bundle: &mut Vec<u8>, leaf: &[u8]) -> Result<()> {
    let length = u16::try_from(leaf.len()).map_err(|_| {
        Error::too_large("the length of a leaf", leaf.len() as u64, LEAF_BYTES_MAX as u64)
    })?;
    bundle.extend_from_slice(&length.to_be_bytes());
    bundle.extend_from_slice(leaf);
    Ok(())
}

/// Decodes a bundle with exactly `width` leaves.
pub fn decode_bundle(bytes: &[u8], width: u16) -> Result<Vec<&[u8]>> {
    let mut leaves = Vec::with_capacity(usize::from(width.min(WIDTH_MAX)));
    let mut rest = bytes;
    for number in 0..width {
        let truncated_error =
            || integrity_error(format!("the bundle ends in entry {number} of {width}"));
        let (length, tail) =
            rest.split_first_chunk::<LENGTH_PREFIX_BYTES>().ok_or_else(truncated_error)?;
        let length = usize::from(u16::from_be_bytes(*length));
        let (leaf, tail) = tail.split_at_checked(length).ok_or_else(truncated_error)?;
        leaves.push(leaf);
        rest = tail;
    }
    if !rest.is_empty() {
        let detail =
            format!("{} unexpected bytes after the {width} entries of a bundle", rest.len());
        return Err(integrity_error(detail));
    }
    Ok(leaves)
}
