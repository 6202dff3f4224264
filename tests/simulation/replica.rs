//! Reads everything that a collection's Merkle tree commits to, leaf by leaf. It is used to compare databases that
//! applied the same entries under different conditions.

use std::collections::BTreeMap;

use blockdb::internals::database::Database;
use blockdb::internals::ledger::LedgerBodySlot;
use blockdb::proof::{BlockHeader, Hash, hash_leaf, hash_node};

/// The data that one collection commits to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MerkleContent {
    /// The encoded leaves, including block headers.
    pub leaves: Vec<Vec<u8>>,
    /// Salt and body of each leaf, if they are still stored.
    pub bodies: Vec<Option<([u8; 16], Vec<u8>)>>,
    /// The header and hash of every block.
    pub headers: Vec<(BlockHeader, Hash)>,
    /// The root over all leaves, computed by this module.
    pub root: Hash,
}

/// Reads every collection by id, including dropped ones.
pub fn read_merkle_content(
    database: &Database,
) -> Result<BTreeMap<[u8; 16], MerkleContent>, String> {
    let state = database.shard.snapshot();
    let mut contents_by_id = BTreeMap::new();
    for (id, view) in state.collections.iter() {
        let mut content = MerkleContent::default();
        let mut hashes = Vec::new();
        for leaf in view.leaves_from(0) {
            let leaf = leaf.map_err(|error| format!("collection {id}: {error}"))?;
            let mut encoded = Vec::new();
            leaf.encode(id.0, &mut encoded)
                .map_err(|error| format!("leaf {}: {error}", leaf.seq))?;
            if leaf.seq != content.leaves.len() as u64 {
                return Err(format!(
                    "collection {id}: leaf {} at place {}",
                    leaf.seq,
                    content.leaves.len()
                ));
            }
            hashes.push(hash_leaf(&encoded));
            content.leaves.push(encoded);
            content.bodies.push(match leaf.body_slot {
                LedgerBodySlot::Live { salt, body } => Some((salt, body.to_vec())),
                _ => None,
            });
        }
        for block in 0..view.collection.ledger.position().block_count {
            let header = view.collection.ledger.header(block);
            let (header, hash) = header
                .map_err(|error| format!("collection {id}: {error}"))?
                .ok_or_else(|| format!("collection {id} has no block {block}"))?;
            check_header(&header, &hash, &hashes)?;
            content.headers.push((header, hash));
        }
        content.root = merkle_root(&hashes);
        contents_by_id.insert(id.0, content);
    }
    Ok(contents_by_id)
}

/// Checks that a header commits to the tree before it, and is itself the leaf after its block.
fn check_header(header: &BlockHeader, hash: &Hash, hashes: &[Hash]) -> Result<(), String> {
    let index = (header.first_seq + header.count) as usize;
    let is_valid = hashes.get(index) == Some(hash)
        && hashes.get(..index).is_some_and(|before| merkle_root(before) == header.merkle_root);
    match is_valid {
        true => Ok(()),
        false => {
            Err(format!("block {} does not commit to the {index} leaves before it", header.id))
        }
    }
}

/// The Merkle tree hash as defined in RFC 6962 section 2.1.
pub fn merkle_root(hashes: &[Hash]) -> Hash {
    match hashes {
        [] => [0; 32],
        [one] => *one,
        _ => {
            let split = hashes.len().next_power_of_two() / 2;
            hash_node(&merkle_root(&hashes[..split]), &merkle_root(&hashes[split..]))
        }
    }
}

/// Describes the first difference between two databases.
pub fn first_difference(
    left: &BTreeMap<[u8; 16], MerkleContent>,
    right: &BTreeMap<[u8; 16], MerkleContent>,
) -> Option<String> {
    if left.keys().ne(right.keys()) {
        return Some(format!("{} collections and {}", left.len(), right.len()));
    }
    for ((id, left), right) in left.iter().zip(right.values()) {
        let index = left.leaves.iter().zip(&right.leaves).position(|(left, right)| left != right);
        if let Some(index) = index {
            return Some(format!("collection {id:02x?}: leaf {index}"));
        }
        if left != right {
            return Some(format!(
                "collection {id:02x?}: {} and {} leaves, {} and {} headers, or bodies, or roots",
                left.leaves.len(),
                right.leaves.len(),
                left.headers.len(),
                right.headers.len()
            ));
        }
    }
    None
}
