//! Tile folders as `docs/internals/format/proof.md` specifies them, built from parts of the engine: bundles of leaves, tiles of
//! hashes, and the signed checkpoint. One folder is exported by a real database.

use std::collections::BTreeMap;

use crate::auditor::split_bundle;
use blockdb::proof::tile::{TileSpan, perfect_root, tile_span};
use blockdb::proof::tlog_tiles::{TileContent, bundle_files, encode_tile, push_entry, tile_files};
use blockdb::proof::{Checkpoint, Frontier, Hash, HashSource, SigningKey, hash_leaf, root_at};

/// Sizes around the limits where a new tile level begins, and one with three levels.
pub const LOG_SIZES: [u64; 8] = [1, 255, 256, 257, 65_535, 65_536, 65_537, 70_000];

/// The name of the folder that a database exported.
pub const EXPORTED_FOLDER_NAME: &str = "exported";

/// A log in memory and the files of its folder.
pub struct TileFolder {
    /// The name of the folder in the corpus.
    pub name: String,
    /// The leaves.
    pub leaves: Vec<Vec<u8>>,
    /// All hashes of each tile level.
    levels: Vec<Vec<Hash>>,
    /// The content of each file, by path.
    pub files: BTreeMap<String, Vec<u8>>,
}

/// A bit in a file, and a leaf whose proof depends on it.
pub struct BitFlip {
    /// The file.
    pub path: String,
    /// The position of the byte whose lowest bit is flipped.
    pub byte_offset: usize,
    /// The leaf.
    pub affected_leaf_index: u64,
}

impl HashSource for TileFolder {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        // The node is the root over these neighbouring hashes of one tile.
        let TileSpan { level, first, count } = tile_span(level, index);
        perfect_root(&self.levels[usize::from(level)][first as usize..][..count as usize])
    }
}

impl TileFolder {
    /// Creates the log of `record 0`, `record 1` and so on. Other tools build the same log from lines of text.
    pub fn with_numbered_records(size: u64, origin: &str, key: &SigningKey) -> Self {
        let leaves = (0..size).map(|n| format!("record {n}").into_bytes()).collect();
        TileFolder::new(size.to_string(), leaves, origin, key)
    }

    /// Creates the log of these leaves.
    pub fn new(name: String, leaves: Vec<Vec<u8>>, origin: &str, key: &SigningKey) -> Self {
        let mut folder = TileFolder::from_leaves(name, leaves);
        let note = folder.checkpoint(origin).sign(&[key]).expect("the key covers the origin");
        folder.files.insert("checkpoint".to_owned(), note.to_string().into_bytes());
        folder.add_tiles();
        folder
    }

    /// Creates a folder from exported files. The leaves come from its bundles.
    pub fn from_exported_files(files: BTreeMap<String, Vec<u8>>) -> Self {
        let mut leaves = Vec::new();
        // With fewer than a thousand bundles, the order of the paths is that of the leaves.
        for (path, bytes) in files.iter().filter(|(path, _)| path.starts_with("tile/entries/")) {
            let width =
                path.split_once(".p/").map_or(256, |(_, width)| width.parse().expect("a width"));
            leaves.extend(split_bundle(bytes, width).expect("a bundle holds what its name says"));
        }
        TileFolder { files, ..TileFolder::from_leaves(EXPORTED_FOLDER_NAME.to_owned(), leaves) }
    }

    fn from_leaves(name: String, leaves: Vec<Vec<u8>>) -> Self {
        let mut levels = vec![Vec::new()];
        let mut frontier = Frontier::new();
        for leaf in &leaves {
            let hash = hash_leaf(leaf);
            levels[0].push(hash);
            frontier.push_with(hash, |level, _, node| {
                if level % 8 == 0 {
                    let level = usize::from(level / 8);
                    levels.resize_with(levels.len().max(level + 1), Vec::new);
                    levels[level].push(*node);
                }
            });
        }
        TileFolder { name, leaves, levels, files: BTreeMap::new() }
    }

    /// Returns the checkpoint that the log signs.
    pub fn checkpoint(&self, origin: &str) -> Checkpoint {
        Checkpoint::new(origin, self.size(), self.root(self.size())).expect("the origin is good")
    }

    /// Returns the number of leaves.
    pub fn size(&self) -> u64 {
        self.leaves.len() as u64
    }

    /// Returns the root of the first `size` leaves.
    pub fn root(&self, size: u64) -> Hash {
        root_at(self, size).expect("all tiles are in memory")
    }

    fn add_tiles(&mut self) {
        let size = self.size();
        for file in tile_files(size) {
            let TileContent::Hashes { level } = file.content else { continue };
            let hashes = &self.levels[usize::from(level)][file.index as usize * 256..];
            let bytes = encode_tile(&hashes[..usize::from(file.width)]);
            self.files.insert(file.to_string(), bytes);
        }
        for file in bundle_files(size) {
            let mut bytes = Vec::new();
            for leaf in &self.leaves[file.index as usize * 256..][..usize::from(file.width)] {
                push_entry(&mut bytes, leaf).expect("no leaf is too long");
            }
            self.files.insert(file.to_string(), bytes);
        }
    }

    /// Returns bits in all kinds of files: full and partial tiles of each level, and bundles. The proof of a leaf
    /// contains the hash of its neighbour and not its own, so a flipped hash affects the neighbour's proof.
    pub fn bit_flips(&self) -> Vec<BitFlip> {
        let mut flips = Vec::new();
        let mut add = |path: &str, byte_offset: usize, leaf_index: u64| {
            if self.files.contains_key(path) {
                flips.push(BitFlip {
                    path: path.to_owned(),
                    byte_offset,
                    affected_leaf_index: leaf_index,
                });
            }
        };
        match self.size() {
            257 => {
                add("tile/0/000", 32 * 7 + 5, 6);
                add("tile/0/001.p/1", 31, 0);
                add("tile/1/000.p/1", 0, 256);
                add("tile/entries/000", 2, 0);
                add("tile/entries/000", 1, 0);
                add("tile/entries/001.p/1", 4, 256);
            }
            70_000 => {
                add("tile/0/200", 32 * 254 + 1, 200 * 256 + 255);
                add("tile/0/273.p/112", 32 * 111, 273 * 256 + 110);
                add("tile/1/000", 32 * 9 + 9, 8 * 256);
                add("tile/1/001.p/17", 32 * 16, 65_536);
                add("tile/2/000.p/1", 16, 69_999);
                add("tile/entries/273.p/112", 2, 273 * 256);
            }
            size if self.name == EXPORTED_FOLDER_NAME => {
                add("tile/0/000", 32, 0);
                add("tile/1/000.p/2", 0, 256);
                add("tile/entries/000", 2, 0);
                add(&format!("tile/0/002.p/{}", size - 512), 32, 512);
                add(&format!("tile/entries/002.p/{}", size - 512), 2, 512);
                assert_eq!(flips.len(), 5, "it has between 514 and 767 leaves, not {size}");
            }
            _ => {}
        }
        flips
    }
}
