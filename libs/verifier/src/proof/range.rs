//! Range proofs. They show that the leaves from `first` up to `end` are at these positions in the
//! tree, without gaps. A proof consists of the roots of the subtrees outside the range.
//!
//! The method is that of compact ranges over the tree of RFC 6962 section 2.1. Starting at the
//! root, a node with leaves both inside and outside the range is split into its children. Nodes
//! outside the range are part of the proof; nodes inside are computed from the leaves.
//!
//! The nodes on the left are perfect subtrees, one for each set bit in `first`. Those on the right
//! are the right siblings on the path of the last leaf. For a single leaf, the proof has the hashes
//! of its inclusion path; for the whole tree it is empty. Both counts follow from `first`, `end`
//! and `size`, and other counts are refused. As for every path, only the signature proves the size.

use super::merkle::inclusion_length;
use super::source::{left_subtree_size, range_root};
use super::{Frontier, Hash, HashSource, hash_node, integrity_error};
use crate::error::{Error, Result};

/// The roots of the subtrees on both sides of the range, each side from left to right.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeProof {
    /// Subtrees before the range, largest first.
    pub left: Vec<Hash>,
    /// Subtrees after the range, nearest first.
    pub right: Vec<Hash>,
}

/// The proof for the leaves from `first` up to `end` (exclusive) in the tree of the first `size`
/// leaves. Returns `invalid_argument` if the range is empty or outside the tree.
pub fn range_proof(
    source: &impl HashSource,
    first: u64,
    end: u64,
    size: u64,
) -> Result<RangeProof> {
    if first >= end || end > size {
        let detail = format!("no leaves from {first} up to {end} are in a tree of {size}");
        return Err(Error::invalid(detail));
    }
    let mut proof = RangeProof::default();
    let mut start = 0;
    let mut stop = size;
    while stop - start > 1 {
        let middle = start + left_subtree_size(stop - start);
        if first < middle {
            stop = middle;
        } else {
            proof.left.push(range_root(source, start, middle)?);
            start = middle;
        }
    }
    start = 0;
    stop = size;
    while stop - start > 1 {
        let middle = start + left_subtree_size(stop - start);
        if end <= middle {
            proof.right.push(range_root(source, middle, stop)?);
            stop = middle;
        } else {
            start = middle;
        }
    }
    proof.right.reverse();
    Ok(proof)
}

/// Returns `Ok` only if `proof` shows that the leaves from `first` on, in the tree of `size` leaves
/// with `root`, have these hashes. All errors are `integrity_violation`.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::proof::{RangeProof, hash_leaf, hash_node, verify_range};
///
/// let hashes = [b"a", b"b", b"c"].map(|leaf| hash_leaf(leaf));
/// let left = hash_node(&hashes[0], &hashes[1]);
/// let root = hash_node(&left, &hashes[2]);
/// let proof = RangeProof { left: vec![hashes[0]], right: Vec::new() };
/// verify_range(1, &hashes[1..], 3, &proof, &root)?;
/// assert!(verify_range(0, &hashes[1..], 3, &proof, &root).is_err());
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn verify_range(
    first: u64,
    leaf_hashes: &[Hash],
    size: u64,
    proof: &RangeProof,
    root: &Hash,
) -> Result<()> {
    let count = leaf_hashes.len() as u64;
    let end = first.checked_add(count).filter(|end| count > 0 && *end <= size);
    let Some(end) = end else {
        let detail =
            format!("{count} leaves from {first} on are not a valid range in a tree of {size}");
        return Err(integrity_error(detail));
    };
    let left_expected = left_hash_count(first);
    let right_expected = right_hash_count(end, size);
    if (proof.left.len(), proof.right.len()) != (left_expected, right_expected) {
        return Err(integrity_error(format!(
            "the leaves from {first} up to {end} of {size} have {left_expected} hashes on their left and \
             {right_expected} on their right, found {} and {}",
            proof.left.len(),
            proof.right.len()
        )));
    }
    let (left, right) = (proof.left.iter(), proof.right.iter());
    let mut walker = RangeWalker { first, end, leaf_hashes, left, right };
    if walker.subtree_root(0, size)? != *root {
        return Err(integrity_error(format!(
            "the proof of the leaves from {first} up to {end} does not match the root of {size} \
             leaves"
        )));
    }
    Ok(())
}

/// The number of subtrees before leaf `first`.
fn left_hash_count(first: u64) -> usize {
    first.count_ones() as usize
}

/// The number of subtrees after leaf `end - 1`: the length of its inclusion path without the left
/// siblings.
fn right_hash_count(end: u64, size: u64) -> usize {
    inclusion_length(end - 1, size) - left_hash_count(end - 1)
}

/// The unused part of a proof while the tree is traversed from left to right.
struct RangeWalker<'a> {
    first: u64,
    end: u64,
    leaf_hashes: &'a [Hash],
    left: std::slice::Iter<'a, Hash>,
    right: std::slice::Iter<'a, Hash>,
}

impl RangeWalker<'_> {
    /// The root of the leaves from `start` up to `stop`, which form a node of the tree. Each split
    /// halves the range, so the recursion has at most 64 levels.
    fn subtree_root(&mut self, start: u64, stop: u64) -> Result<Hash> {
        let too_short_error = || integrity_error("the proof of the range is too short");
        if stop <= self.first {
            return self.left.next().copied().ok_or_else(too_short_error);
        }
        if start >= self.end {
            return self.right.next().copied().ok_or_else(too_short_error);
        }
        if self.first <= start && stop <= self.end {
            let hash_range = (start - self.first) as usize..(stop - self.first) as usize;
            let mut tree = Frontier::new();
            tree.extend(&self.leaf_hashes[hash_range]);
            return Ok(tree.root());
        }
        let middle = start + left_subtree_size(stop - start);
        let left = self.subtree_root(start, middle)?;
        Ok(hash_node(&left, &self.subtree_root(middle, stop)?))
    }
}
