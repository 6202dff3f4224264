//! Reads everything that a collection's Merkle tree commits to, leaf by leaf. It is used to compare databases that
//! applied the same entries under different conditions.

use std::collections::BTreeMap;

use blockdb::internals::database::Database;
use blockdb::internals::ledger::Slot;
use blockdb::proof::{BlockHeader, Hash, hash_leaf, hash_node};

/// The data that one collection commits to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Committed {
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
pub fn committed(database: &Database) -> Result<BTreeMap<[u8; 16], Committed>, String> {
    let state = database.shard.snapshot();
    let mut all = BTreeMap::new();
    for (id, view) in state.collections.iter() {
        let mut found = Committed::default();
        let mut hashes = Vec::new();
        for leaf in view.leaves(0) {
            let leaf = leaf.map_err(|error| format!("collection {id}: {error}"))?;
            let mut encoded = Vec::new();
            leaf.encode(id.0, &mut encoded)
                .map_err(|error| format!("leaf {}: {error}", leaf.seq))?;
            if leaf.seq != found.leaves.len() as u64 {
                return Err(format!(
                    "collection {id}: leaf {} at place {}",
                    leaf.seq,
                    found.leaves.len()
                ));
            }
            hashes.push(hash_leaf(&encoded));
            found.leaves.push(encoded);
            found.bodies.push(match leaf.slot {
                Slot::Live { salt, body } => Some((salt, body.to_vec())),
                _ => None,
            });
        }
        for block in 0..view.collection.ledger.position().blocks {
            let header = view.collection.ledger.header(block);
            let (header, hash) = header
                .map_err(|error| format!("collection {id}: {error}"))?
                .ok_or_else(|| format!("collection {id} has no block {block}"))?;
            check_header(&header, &hash, &hashes)?;
            found.headers.push((header, hash));
        }
        found.root = root(&hashes);
        all.insert(id.0, found);
    }
    Ok(all)
}

/// Checks that a header commits to the tree before it, and is itself the leaf after its block.
fn check_header(header: &BlockHeader, hash: &Hash, hashes: &[Hash]) -> Result<(), String> {
    let place = (header.first_seq + header.count) as usize;
    let holds = hashes.get(place) == Some(hash)
        && hashes.get(..place).is_some_and(|before| root(before) == header.merkle_root);
    match holds {
        true => Ok(()),
        false => {
            Err(format!("block {} does not commit to the {place} leaves before it", header.id))
        }
    }
}

/// The Merkle tree hash as defined in RFC 6962 section 2.1.
pub fn root(hashes: &[Hash]) -> Hash {
    match hashes {
        [] => [0; 32],
        [one] => *one,
        _ => {
            let split = hashes.len().next_power_of_two() / 2;
            hash_node(&root(&hashes[..split]), &root(&hashes[split..]))
        }
    }
}

/// Describes the first difference between two databases.
pub fn differ(
    left: &BTreeMap<[u8; 16], Committed>,
    right: &BTreeMap<[u8; 16], Committed>,
) -> Option<String> {
    if left.keys().ne(right.keys()) {
        return Some(format!("{} collections and {}", left.len(), right.len()));
    }
    for ((id, left), right) in left.iter().zip(right.values()) {
        let place = left.leaves.iter().zip(&right.leaves).position(|(left, right)| left != right);
        if let Some(place) = place {
            return Some(format!("collection {id:02x?}: leaf {place}"));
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
