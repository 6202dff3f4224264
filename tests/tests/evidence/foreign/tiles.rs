//! Tile folders, created and read by tlog_tiles. Its paths contain the tile height; those of C2SP do not.

use std::collections::BTreeMap;

use blockdb_tests::foreign::TileFolder;
use serde_json::Value;
use tlog_tiles::{
    Error, Hash, HashReader, Tile, TileHashReader, TileReader, check_record, prove_record,
    record_hash, stored_hash_index, stored_hashes,
};

use super::notes;

/// Hashes in the order in which a growing log stores them. The hashes of a smaller log are a prefix.
pub struct StoredHashes(Vec<Hash>);

impl HashReader for StoredHashes {
    fn read_hashes(&self, indexes: &[u64]) -> Result<Vec<Hash>, Error> {
        Ok(indexes.iter().map(|index| self.0[*index as usize]).collect())
    }
}

fn c2sp_tile_path(tile: &Tile) -> String {
    tile.path().replacen("tile/8/", "tile/", 1)
}

impl StoredHashes {
    /// Returns the hashes of a log with these leaves, as computed by tlog_tiles.
    pub fn new(leaves: &[Vec<u8>]) -> StoredHashes {
        let mut stored = StoredHashes(Vec::new());
        for (number, leaf) in leaves.iter().enumerate() {
            let hashes = stored_hashes(number as u64, leaf, &stored);
            stored.0.extend(hashes.expect("all hashes are stored"));
        }
        stored
    }

    /// Returns the tiles of the first `size` leaves.
    pub fn tiles(&self, size: usize) -> BTreeMap<String, Vec<u8>> {
        let tiles = Tile::new_tiles(8, 0, size as u64).into_iter();
        tiles
            .map(|tile| (c2sp_tile_path(&tile), tile.read_data(self).expect("all are stored")))
            .collect()
    }
}

/// The files of a folder.
struct FolderTileReader<'a>(&'a BTreeMap<String, Vec<u8>>);

impl TileReader for FolderTileReader<'_> {
    fn height(&self) -> u8 {
        8
    }

    fn read_tiles(&self, tiles: &[Tile]) -> Result<Vec<Vec<u8>>, Error> {
        let read = |tile| self.0.get(&c2sp_tile_path(tile)).cloned().ok_or(Error::IndexesNotInTree);
        tiles.iter().map(read).collect()
    }

    fn save_tiles(&self, _: &[Tile], _: &[Vec<u8>]) {}
}

/// Checks that the folder proves the inclusion of leaf `index` in the signed log.
pub fn check_inclusion(
    files: &BTreeMap<String, Vec<u8>>,
    keys: &Value,
    index: u64,
) -> Result<(), String> {
    let note = String::from_utf8_lossy(&files["checkpoint"]);
    let checkpoint =
        notes::verified_checkpoint(&note, keys).ok_or("the checkpoint is not signed")?;
    let size = checkpoint.size();
    let root = *checkpoint.hash();
    let leaf = read_bundled_leaf(files, size, index).ok_or("the bundle is short")?;
    let files = FolderTileReader(files);
    let reader = TileHashReader::new(size, root, &files);
    let proof = prove_record(size, index, &reader).map_err(|error| format!("{error:?}"))?;
    check_record(&proof, size, root, index, record_hash(&leaf))
        .map_err(|error| format!("{error:?}"))
}

/// Checks that every hash of level 0 is authenticated, and that every entry matches its hash.
pub fn audit(folder: &TileFolder, keys: &Value) -> Result<(), String> {
    let note = String::from_utf8_lossy(&folder.files["checkpoint"]);
    let checkpoint =
        notes::verified_checkpoint(&note, keys).ok_or("the checkpoint is not signed")?;
    let size = checkpoint.size();
    let files = FolderTileReader(&folder.files);
    let reader = TileHashReader::new(size, *checkpoint.hash(), &files);
    let indexes: Vec<u64> = (0..size).map(|index| stored_hash_index(0, index)).collect();
    let hashes = reader.read_hashes(&indexes).map_err(|error| format!("{error:?}"))?;
    for (index, hash) in hashes.iter().enumerate() {
        let leaf =
            read_bundled_leaf(&folder.files, size, index as u64).ok_or("a bundle is short")?;
        if record_hash(&leaf) != *hash || leaf != folder.leaves[index] {
            return Err(format!("entry {index} is another"));
        }
    }
    Ok(())
}

/// Returns a leaf from its bundle. A bundle is a sequence of two-byte lengths and leaves, which tlog_tiles cannot read.
fn read_bundled_leaf(files: &BTreeMap<String, Vec<u8>>, size: u64, index: u64) -> Option<Vec<u8>> {
    let bundle = index / 256;
    let width = (size - bundle * 256).min(256) as u32;
    let mut tile = Tile::new(8, 0, bundle, width, false);
    tile.set_is_data();
    let path = c2sp_tile_path(&tile).replacen("tile/data/", "tile/entries/", 1);
    let mut rest = files.get(&path)?.as_slice();
    for _ in 0..index % 256 {
        let (length, after_length) = rest.split_first_chunk::<2>()?;
        rest = after_length.get(usize::from(u16::from_be_bytes(*length))..)?;
    }
    let (length, after_length) = rest.split_first_chunk::<2>()?;
    after_length.get(..usize::from(u16::from_be_bytes(*length))).map(<[u8]>::to_vec)
}
