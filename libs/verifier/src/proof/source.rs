//! Computes paths and roots from a source of subtree hashes, such as tiles on disk or a vector in a
//! test. The algorithms are those of RFC 9162 sections 2.1.3.1 and 2.1.4.1, as a loop from the root
//! downwards.

use super::merkle::inclusion_length;
use super::{Hash, empty_root, hash_node};
use crate::error::{Error, Result};

/// A source of the hashes of perfect subtrees.
pub trait HashSource {
    /// The root of the 2^`level` leaves that start at `index` << `level`.
    fn node(&self, level: u8, index: u64) -> Result<Hash>;

    /// The root of the leaves from `start` up to the end of the tree, which do not form a perfect
    /// subtree. All proofs for one size need the same few of these roots, so a source may cache
    /// them.
    fn edge(&self, start: u64, end: u64) -> Result<Hash>
    where
        Self: Sized,
    {
        fold_peaks(self, start, end)
    }
}

/// The inclusion path of the leaf at `index` in the tree of the first `size` leaves, lowest hash
/// first.
pub fn inclusion_path(source: &impl HashSource, index: u64, size: u64) -> Result<Vec<Hash>> {
    if index >= size {
        return Err(Error::invalid(format!("leaf {index} is not in a tree of {size}")));
    }
    let mut path = Vec::with_capacity(inclusion_length(index, size));
    let (mut start, mut end) = (0, size);
    while end - start > 1 {
        let middle = start + left_subtree_size(end - start);
        if index < middle {
            path.push(range_root(source, middle, end)?);
            end = middle;
        } else {
            path.push(range_root(source, start, middle)?);
            start = middle;
        }
    }
    path.reverse();
    Ok(path)
}

/// The path that proves that the tree of the first `old_size` leaves is a prefix of the tree of
/// `new_size` leaves. The empty tree is a prefix of every tree and has no path.
pub fn consistency_path(
    source: &impl HashSource,
    old_size: u64,
    new_size: u64,
) -> Result<Vec<Hash>> {
    if old_size == 0 || old_size > new_size {
        let detail = format!("no consistency path leads from size {old_size} to size {new_size}");
        return Err(Error::invalid(detail));
    }
    let mut path = Vec::new();
    let (mut start, mut end) = (0, new_size);
    while end > old_size {
        let middle = start + left_subtree_size(end - start);
        if old_size <= middle {
            path.push(range_root(source, middle, end)?);
            end = middle;
        } else {
            path.push(range_root(source, start, middle)?);
            start = middle;
        }
    }
    // If `start` is 0, this node is the whole old tree, whose root the verifier already knows.
    if start > 0 {
        path.push(range_root(source, start, end)?);
    }
    path.reverse();
    Ok(path)
}

/// The root of the tree of the first `size` leaves.
pub fn root_at(source: &impl HashSource, size: u64) -> Result<Hash> {
    if size == 0 { Ok(empty_root()) } else { range_root(source, 0, size) }
}

/// The root of the leaves from `start` to `end`. The range must be a subtree of RFC 9162: `start`
/// is a multiple of the smallest power of two that holds the range.
pub(super) fn range_root(source: &impl HashSource, start: u64, end: u64) -> Result<Hash> {
    let leaf_count = end - start;
    match leaf_count.is_power_of_two() {
        true => source.node(leaf_count.ilog2() as u8, start >> leaf_count.ilog2()),
        false => source.edge(start, end),
    }
}

/// Combines the roots of the perfect subtrees between `start` and `end`, from the last and smallest
/// to the largest.
#[doc(hidden)]
pub fn fold_peaks(source: &impl HashSource, start: u64, end: u64) -> Result<Hash> {
    let mut leaf_count = end - start;
    let mut root = None;
    while leaf_count > 0 {
        let level = leaf_count.trailing_zeros();
        leaf_count -= 1 << level;
        let peak = source.node(level as u8, (start + leaf_count) >> level)?;
        root = Some(root.map_or(peak, |right| hash_node(&peak, &right)));
    }
    root.ok_or_else(|| Error::invalid("a range of no leaves"))
}

/// The number of leaves in the left subtree of a node with `leaf_count` leaves (at least two): the
/// largest power of two below `leaf_count`.
pub(super) fn left_subtree_size(leaf_count: u64) -> u64 {
    1 << (leaf_count - 1).ilog2()
}
