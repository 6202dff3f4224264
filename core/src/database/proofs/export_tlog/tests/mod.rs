//! Tests of exported folders, and their common parts: a ledger on a simulated disk, and the expected
//! files, which are computed directly from the leaves.

mod content;
mod faults;
mod refusals;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{TlogExport, export_tlog};
use crate::disk::Vfs;
use crate::disk::pool::FilePool;
use crate::disk::simulated::SimDisk;
use crate::error::{Code, Result};
use crate::ledger::{Ledger, LedgerOptions, LedgerPosition, PendingLeaf};
use crate::lsm::cache::BlockCache;
use crate::proof::tlog_tiles::{TileContent, bundle_files, tile_files};
use crate::proof::{
    Checkpoint, Hash, KeyKind, LeafKind, SigningKey, commitment, hash_leaf, hash_node,
};

const ORIGIN: &str = "blockdb.example/shop/orders";
const EXPORT_DIR: &str = "/out/log";
/// Records per block. The header is one more leaf.
const BLOCK_RECORDS: u64 = 999;

/// Files by their name relative to the folder.
type FilesByName = BTreeMap<String, Vec<u8>>;

/// A ledger on a separate simulated disk, with its expected content.
struct TestLog {
    disk: SimDisk,
    ledger: Ledger,
    leaves: Vec<Vec<u8>>,
    /// The complete hashes of each tile level.
    tile_levels: Vec<Vec<Hash>>,
}

impl TestLog {
    /// A log of at least `size` leaves. Another `salt` gives another log.
    fn new(size: u64, salt: u8) -> TestLog {
        let disk = SimDisk::new();
        disk.create_dir(Path::new("/col")).unwrap();
        let ledger = open_ledger(&disk, LedgerPosition::default());
        while ledger.position().end_seq < size {
            add_block(&ledger, BLOCK_RECORDS, salt);
        }
        ledger.sync().unwrap();
        let leaves: Vec<Vec<u8>> = ledger
            .iter(0)
            .map(|leaf| {
                let mut bytes = Vec::new();
                leaf.unwrap().encode(ledger.collection_id(), &mut bytes).unwrap();
                bytes
            })
            .collect();
        let mut levels = vec![leaves.iter().map(|leaf| hash_leaf(leaf)).collect::<Vec<Hash>>()];
        while levels[levels.len() - 1].len() >= 256 {
            let lower_level = &levels[levels.len() - 1];
            levels.push(
                lower_level.as_chunks::<256>().0.iter().map(|tile| naive_root(tile)).collect(),
            );
        }
        TestLog { disk, ledger, leaves, tile_levels: levels }
    }

    fn root(&self, size: u64) -> Hash {
        // The leaves of full tiles are replaced by the hash of the tile.
        let tiles =
            self.tile_levels.get(1).map_or(&[][..], |hashes| &hashes[..size as usize / 256]);
        let remaining_leaf_hashes = &self.tile_levels[0][tiles.len() * 256..size as usize];
        let remainder_root =
            (!remaining_leaf_hashes.is_empty()).then(|| naive_root(remaining_leaf_hashes));
        naive_root(&tiles.iter().copied().chain(remainder_root).collect::<Vec<Hash>>())
    }

    fn signed_note(&self, size: u64) -> String {
        signed_checkpoint(ORIGIN, size, self.root(size))
    }

    fn export(&self, size: u64, disk: &SimDisk) -> Result<TlogExport> {
        self.export_note(&self.signed_note(size), size, disk)
    }

    fn export_note(&self, note: &str, size: u64, disk: &SimDisk) -> Result<TlogExport> {
        export_from(&self.ledger, note, size, &self.root(size), disk)
    }

    /// The expected files of a first export.
    fn expected_files(&self, size: u64) -> FilesByName {
        let tiles = tile_files(size).map(|file| {
            let TileContent::Hashes { level } = file.content else { panic!("a tile of hashes") };
            let first_hash_index = file.index as usize * 256;
            let hashes = &self.tile_levels[usize::from(level)][first_hash_index..]
                [..usize::from(file.width)];
            (file.to_string(), hashes.concat())
        });
        let bundles = bundle_files(size).map(|file| {
            let first_leaf_index = file.index as usize * 256;
            let leaves = &self.leaves[first_leaf_index..][..usize::from(file.width)];
            let entry = |leaf: &Vec<u8>| [&(leaf.len() as u16).to_be_bytes(), &leaf[..]].concat();
            (file.to_string(), leaves.iter().map(entry).collect::<Vec<_>>().concat())
        });
        let note = ("checkpoint".to_owned(), self.signed_note(size).into_bytes());
        tiles.chain(bundles).chain([note]).collect()
    }
}

fn open_ledger(disk: &SimDisk, position: LedgerPosition) -> Ledger {
    let pool = Arc::new(FilePool::new(Arc::new(disk.clone()), 8));
    let cache = Arc::new(BlockCache::new(1 << 20));
    let options = LedgerOptions::default();
    Ledger::open(pool, cache, PathBuf::from("/col"), *b"collection-0001!", options, position)
}

fn add_block(ledger: &Ledger, count: u64, salt: u8) {
    let first_seq = ledger.position().end_seq;
    let records: Vec<(String, Vec<u8>)> = (first_seq..first_seq + count)
        .map(|seq| (format!("key-{seq}"), vec![seq as u8; seq as usize % 40]))
        .collect();
    let mut leaves = records.iter().map(|(key, body)| PendingLeaf {
        kind: LeafKind::Record,
        key: Some(key.as_bytes()),
        revision: Some(1),
        prev_seq: None,
        time_us: 1_700_000_000_000_000,
        schema_version: Some(0),
        txn: None,
        actor: None,
        salt: [salt; 16],
        body,
        commitment: commitment(&[salt; 16], body),
    });
    let block = ledger.seal(1_700_000_000_000_000, &mut leaves, count).unwrap();
    ledger.append(block).unwrap();
}

/// A direct implementation of RFC 6962 section 2.1.
fn naive_root(hashes: &[Hash]) -> Hash {
    match hashes.len() {
        0 => crate::proof::empty_root(),
        1 => hashes[0],
        count => {
            let (left, right) = hashes.split_at(count.next_power_of_two() / 2);
            hash_node(&naive_root(left), &naive_root(right))
        }
    }
}

fn signed_checkpoint(origin: &str, size: u64, root: Hash) -> String {
    let key = SigningKey::from_seed("blockdb.example/shop", KeyKind::Log, &[7; 32]).unwrap();
    Checkpoint::new(origin, size, root).unwrap().sign(&[&key]).unwrap().to_string()
}

fn export_from(
    ledger: &Ledger,
    note: &str,
    size: u64,
    root: &Hash,
    disk: &SimDisk,
) -> Result<TlogExport> {
    export_tlog(ledger, note, size, root, disk, Path::new(EXPORT_DIR), &|_, _| ())
}

fn exported_files(disk: &SimDisk) -> FilesByName {
    let files = disk.files().into_iter().map(|path| {
        let name = path.strip_prefix(EXPORT_DIR).unwrap().to_str().unwrap().replace('\\', "/");
        (name, disk.read_file(path))
    });
    files.collect()
}

fn exported_names(disk: &SimDisk) -> Vec<String> {
    exported_files(disk).into_keys().collect()
}

/// A disk with the same files, all synced.
fn clone_disk(disk: &SimDisk) -> SimDisk {
    SimDisk::load_from(disk, Path::new("/")).unwrap()
}

#[track_caller]
fn assert_refused(outcome: Result<TlogExport>, code: Code, expected_text: &str) {
    let error = outcome.unwrap_err();
    assert_eq!(error.code(), code, "{error}");
    assert!(error.to_string().contains(expected_text), "{error}");
}
