//! Inclusion and consistency proofs, verified by tlog_tiles and by ct-merkle.

use blockdb::proof::Hash;
use ct_merkle::{ConsistencyProof, InclusionProof, RootHash};
use serde_json::Value;
use sha2::Sha256;
use tlog_tiles::{check_record, check_tree, record_hash};

use super::{Tool, bytes, hash, hashes, number};

const KINDS: &[&str] = &["inclusion", "consistency"];

pub const TLOG_TILES: Tool = Tool {
    name: "tlog_tiles",
    kinds: KINDS,
    accepts: |input, _| accepts(input, tlog_includes, tlog_continues),
    blind: &[],
};

pub const CT_MERKLE: Tool = Tool {
    name: "ct-merkle",
    kinds: KINDS,
    accepts: |input, _| accepts(input, ct_includes, ct_continues),
    blind: &[],
};

type Includes = fn(&[u8], u64, u64, &[Hash], &Hash) -> bool;
type Continues = fn((u64, &Hash), (u64, &Hash), &[Hash]) -> bool;

fn accepts(input: &Value, includes: Includes, continues: Continues) -> Option<()> {
    let path = hashes(input, "path");
    let holds = match input.get("leaf") {
        Some(_) => {
            let index = number(input, "index");
            let size = number(input, "size");
            includes(&bytes(input, "leaf"), index, size, &path, &hash(input, "root"))
        }
        None => {
            let (old, new) = (hash(input, "old_root"), hash(input, "new_root"));
            let old_size = number(input, "old_size");
            let new_size = number(input, "new_size");
            continues((old_size, &old), (new_size, &new), &path)
        }
    };
    holds.then_some(())
}

pub fn tlog_includes(leaf: &[u8], index: u64, size: u64, path: &[Hash], root: &Hash) -> bool {
    let path = path.iter().map(|hash| tlog_tiles::Hash(*hash)).collect();
    check_record(&path, size, tlog_tiles::Hash(*root), index, record_hash(leaf)).is_ok()
}

pub fn tlog_continues(old: (u64, &Hash), new: (u64, &Hash), path: &[Hash]) -> bool {
    let path = path.iter().map(|hash| tlog_tiles::Hash(*hash)).collect();
    let root = |root: &Hash| tlog_tiles::Hash(*root);
    check_tree(&path, new.0, root(new.1), old.0, root(old.1)).is_ok()
}

fn ct_root(size: u64, root: &Hash) -> RootHash<Sha256> {
    RootHash::new((*root).into(), size)
}

pub fn ct_includes(leaf: &[u8], index: u64, size: u64, path: &[Hash], root: &Hash) -> bool {
    let proof = InclusionProof::try_from_bytes(path.concat());
    proof.is_ok_and(|proof| ct_root(size, root).verify_inclusion(&leaf, index, &proof).is_ok())
}

pub fn ct_continues(old: (u64, &Hash), new: (u64, &Hash), path: &[Hash]) -> bool {
    let proof = ConsistencyProof::try_from_bytes(path.concat());
    let (old, new) = (ct_root(old.0, old.1), ct_root(new.0, new.1));
    proof.is_ok_and(|proof| new.verify_consistency(&old, &proof).is_ok())
}
