//! Inclusion and consistency proofs, verified by tlog_tiles and by ct-merkle.

use blockdb::proof::Hash;
use ct_merkle::{ConsistencyProof, InclusionProof, RootHash};
use serde_json::Value;
use sha2::Sha256;
use tlog_tiles::{check_record, check_tree, record_hash};

use super::{ThirdPartyVerifier, bytes_field, hash_field, hashes_field, u64_field};

const CASE_KINDS: &[&str] = &["inclusion", "consistency"];

pub const TLOG_TILES: ThirdPartyVerifier = ThirdPartyVerifier {
    name: "tlog_tiles",
    case_kinds: CASE_KINDS,
    accepts: |input, _| accepts(input, tlog_verify_inclusion, tlog_verify_consistency),
    unchecked_fields: &[],
};

pub const CT_MERKLE: ThirdPartyVerifier = ThirdPartyVerifier {
    name: "ct-merkle",
    case_kinds: CASE_KINDS,
    accepts: |input, _| accepts(input, ct_merkle_verify_inclusion, ct_merkle_verify_consistency),
    unchecked_fields: &[],
};

type InclusionVerifier = fn(&[u8], u64, u64, &[Hash], &Hash) -> bool;
type ConsistencyVerifier = fn((u64, &Hash), (u64, &Hash), &[Hash]) -> bool;

fn accepts(
    input: &Value,
    verify_inclusion: InclusionVerifier,
    verify_consistency: ConsistencyVerifier,
) -> Option<()> {
    let path = hashes_field(input, "path");
    let is_valid = match input.get("leaf") {
        Some(_) => {
            let index = u64_field(input, "index");
            let size = u64_field(input, "size");
            verify_inclusion(
                &bytes_field(input, "leaf"),
                index,
                size,
                &path,
                &hash_field(input, "root"),
            )
        }
        None => {
            let (old, new) = (hash_field(input, "old_root"), hash_field(input, "new_root"));
            let old_size = u64_field(input, "old_size");
            let new_size = u64_field(input, "new_size");
            verify_consistency((old_size, &old), (new_size, &new), &path)
        }
    };
    is_valid.then_some(())
}

pub fn tlog_verify_inclusion(
    leaf: &[u8],
    index: u64,
    size: u64,
    path: &[Hash],
    root: &Hash,
) -> bool {
    let path = path.iter().map(|hash| tlog_tiles::Hash(*hash)).collect();
    check_record(&path, size, tlog_tiles::Hash(*root), index, record_hash(leaf)).is_ok()
}

pub fn tlog_verify_consistency(old: (u64, &Hash), new: (u64, &Hash), path: &[Hash]) -> bool {
    let path = path.iter().map(|hash| tlog_tiles::Hash(*hash)).collect();
    let root = |root: &Hash| tlog_tiles::Hash(*root);
    check_tree(&path, new.0, root(new.1), old.0, root(old.1)).is_ok()
}

fn ct_root(size: u64, root: &Hash) -> RootHash<Sha256> {
    RootHash::new((*root).into(), size)
}

pub fn ct_merkle_verify_inclusion(
    leaf: &[u8],
    index: u64,
    size: u64,
    path: &[Hash],
    root: &Hash,
) -> bool {
    let proof = InclusionProof::try_from_bytes(path.concat());
    proof.is_ok_and(|proof| ct_root(size, root).verify_inclusion(&leaf, index, &proof).is_ok())
}

pub fn ct_merkle_verify_consistency(old: (u64, &Hash), new: (u64, &Hash), path: &[Hash]) -> bool {
    let proof = ConsistencyProof::try_from_bytes(path.concat());
    let (old, new) = (ct_root(old.0, old.1), ct_root(new.0, new.1));
    proof.is_ok_and(|proof| new.verify_consistency(&old, &proof).is_ok())
}
