//! The inclusion path of a leaf with the ranges and hashes that a drawing needs (RFC 9162, section 2.1.3). It is a
//! claim of the database. Only a receipt that is checked with the auditor's key proves a record.

use blockdb::proof::{HashSource, hash_node, inclusion_path};
use blockdb::unstable::Database;
use blockdb::unstable::text::hex;
use blockdb::{Code, Error, Result};
use serde::Serialize;

/// The path from one leaf to the root. Hashes are hexadecimal.
#[derive(Debug, Serialize)]
pub struct Inclusion {
    /// The position of the leaf.
    pub seq: u64,
    /// The name of the log.
    pub origin: String,
    /// The number of leaves in the tree.
    pub size: u64,
    /// Whether the tree is that of the last signed checkpoint. Otherwise it consists of all closed blocks.
    pub signed: bool,
    /// The hash of the leaf.
    pub leaf_hash: String,
    /// The root of the tree.
    pub root: String,
    /// The steps, from the leaf upwards.
    pub path: Vec<PathStep>,
}

/// A sibling of a node on the path.
#[derive(Debug, Serialize)]
pub struct PathStep {
    /// `left` or `right`.
    pub side: &'static str,
    /// The hash of the sibling.
    pub hash: String,
    /// Its first leaf.
    pub first: u64,
    /// The leaf after its last one.
    pub end: u64,
    /// The hash of the node above both.
    pub parent: String,
}

/// Returns the path of the leaf `seq` of the collection `name`. Closes no block.
///
/// Errors: `not_found` if the leaf is not in a closed block, `integrity_violation` if the path does not lead to the
/// signed root.
pub fn build_path(database: &Database, name: &str, seq: u64) -> Result<Inclusion> {
    // The note comes first, so that the tiles contain its tree.
    let signed_head = database.prover().last_checkpoint(name)?.map(|note| note.tree_head);
    let signed = signed_head.filter(|signed| signed.size > seq);
    let view = database.collection(name)?;
    let (tiles, sealed_size) = view.tiles_and_sealed_size();
    let size = signed.map_or(sealed_size, |signed| signed.size);
    if seq >= size {
        let detail = match seq < view.end_seq {
            true => format!("position {seq} is not in a closed block yet; try again in a moment"),
            false => format!("there is no position {seq}; the log has {} leaves", view.end_seq),
        };
        return Err(Error::new(Code::NotFound, detail));
    }
    let leaf_hash = tiles.node(0, seq)?;
    let mut node = leaf_hash;
    let mut path = Vec::new();
    for (hash, (first, end)) in
        inclusion_path(&tiles, seq, size)?.iter().zip(sibling_ranges(seq, size))
    {
        let is_left = end <= seq;
        node = if is_left { hash_node(hash, &node) } else { hash_node(&node, hash) };
        let side = if is_left { "left" } else { "right" };
        path.push(PathStep { side, hash: hex(hash), first, end, parent: hex(&node) });
    }
    if signed.is_some_and(|signed| signed.root != node) {
        let detail = format!(
            "the stored hashes of {name:?} do not lead to the signed root; run `blockdb verify`"
        );
        return Err(Error::new(Code::IntegrityViolation, detail));
    }
    let origin = view.origin(database)?;
    let is_signed = signed.is_some();
    Ok(Inclusion {
        seq,
        origin,
        size,
        signed: is_signed,
        leaf_hash: hex(&leaf_hash),
        root: hex(&node),
        path,
    })
}

/// The leaves below each sibling, lowest sibling first. A tree splits at the largest power of two below its size.
fn sibling_ranges(seq: u64, size: u64) -> impl Iterator<Item = (u64, u64)> {
    let mut first = 0;
    let mut end = size;
    let mut ranges = Vec::new();
    while end - first > 1 {
        let middle = first + (1 << (end - first - 1).ilog2());
        if seq < middle {
            ranges.push((middle, end));
            end = middle;
        } else {
            ranges.push((first, middle));
            first = middle;
        }
    }
    ranges.into_iter().rev()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_siblings_are_those_of_the_example_in_the_specification() {
        // RFC 9162, section 2.1.5: [b, h, l], [c, g, l], [f, j, k] and [i, k].
        let ranges = |seq| sibling_ranges(seq, 7).collect::<Vec<_>>();
        assert_eq!(ranges(0), [(1, 2), (2, 4), (4, 7)]);
        assert_eq!(ranges(3), [(2, 3), (0, 2), (4, 7)]);
        assert_eq!(ranges(4), [(5, 6), (6, 7), (0, 4)]);
        assert_eq!(ranges(6), [(4, 6), (0, 4)]);
    }
}
