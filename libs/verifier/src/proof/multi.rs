//! One proof for several leaves of a tree. The tree is walked from left to right, and each largest subtree without one
//! of these leaves takes the next hash of the proof. For one leaf these are the hashes of its inclusion path, in
//! another order.

use super::source::{left_subtree_size, range_root};
use super::{Hash, HashSource, hash_node, integrity_error};
use crate::error::Result;

/// The proof for the leaves at `positions`, which ascend, in the tree of the first `size` leaves.
pub fn multi_path(source: &impl HashSource, positions: &[u64], size: u64) -> Result<Vec<Hash>> {
    let mut path = Vec::new();
    let mut pending_subtrees = vec![(0, size, positions)];
    while let Some((start, end, subtree_positions)) = pending_subtrees.pop() {
        if subtree_positions.is_empty() {
            path.push(range_root(source, start, end)?);
        } else if (subtree_positions.len() as u64) < end - start {
            let middle = start + left_subtree_size(end - start);
            let (left, right) = subtree_positions
                .split_at(subtree_positions.partition_point(|position| *position < middle));
            pending_subtrees.extend([(middle, end, right), (start, middle, left)]);
        }
    }
    Ok(path)
}

/// The root that results from `leaves`, each a position and a hash, and from `path`, in a tree of `size` leaves. Also
/// returns the root of the tree that ends with the first of them. The caller must compare the first result with the
/// true root.
pub fn multi_root(leaves: &[(u64, Hash)], size: u64, path: &[Hash]) -> Result<(Hash, Hash)> {
    let is_ascending = leaves.is_sorted_by(|a, b| a.0 < b.0);
    let Some(((first_position, _), (last_position, _))) = leaves.first().zip(leaves.last()) else {
        return Err(integrity_error("a proof needs at least one leaf"));
    };
    if !is_ascending || *last_position >= size {
        return Err(integrity_error(format!(
            "the positions do not ascend within a tree of {size}"
        )));
    }
    let mut walker =
        ProofWalker { path: path.iter(), prefix_end: first_position + 1, peaks: Vec::new() };
    let root = walker.subtree_root(0, size, leaves, true)?;
    if walker.path.next().is_some() {
        return Err(integrity_error("the proof has an unused hash"));
    }
    let prefix_root = walker.peaks.into_iter().rev().reduce(|right, left| hash_node(&left, &right));
    Ok((root, prefix_root.unwrap_or(root)))
}

struct ProofWalker<'a> {
    path: std::slice::Iter<'a, Hash>,
    /// The position after the first proven leaf. The leaves before this position form the prefix tree.
    prefix_end: u64,
    /// The largest subtrees before `prefix_end`.
    peaks: Vec<Hash>,
}

impl ProofWalker<'_> {
    /// Each call at least halves the number of leaves or the largest power of two in it, so the recursion has at most
    /// 64 levels.
    fn subtree_root(
        &mut self,
        start: u64,
        end: u64,
        subtree_leaves: &[(u64, Hash)],
        may_be_peak: bool,
    ) -> Result<Hash> {
        let is_in_prefix = end <= self.prefix_end;
        let hash = match subtree_leaves {
            [] => *self.path.next().ok_or_else(|| integrity_error("the proof lacks a hash"))?,
            [(_, hash)] if end - start == 1 => *hash,
            _ => {
                let middle = start + left_subtree_size(end - start);
                let (left, right) =
                    subtree_leaves.split_at(subtree_leaves.partition_point(|it| it.0 < middle));
                let left = self.subtree_root(start, middle, left, !is_in_prefix)?;
                hash_node(&left, &self.subtree_root(middle, end, right, !is_in_prefix)?)
            }
        };
        if is_in_prefix && may_be_peak {
            self.peaks.push(hash);
        }
        Ok(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proof::{Frontier, hash_leaf, root_at};

    struct Leaves(Vec<Hash>);

    impl HashSource for Leaves {
        fn node(&self, level: u8, index: u64) -> Result<Hash> {
            let mut tree = Frontier::new();
            tree.extend(&self.0[(index as usize) << level..][..1 << level]);
            Ok(tree.root())
        }
    }

    #[test]
    fn every_set_of_leaves_leads_to_the_root_and_to_that_of_its_first_leaf() {
        let source = Leaves((0..9).map(|n| hash_leaf(&[n])).collect());
        for size in 1..=9 {
            for bitmask in 1..1_u64 << size {
                let positions: Vec<u64> =
                    (0..size).filter(|position| bitmask >> position & 1 == 1).collect();
                let leaves: Vec<_> = positions
                    .iter()
                    .map(|position| (*position, source.0[*position as usize]))
                    .collect();
                let mut path = multi_path(&source, &positions, size).unwrap();
                let roots = [size, positions[0] + 1].map(|size| root_at(&source, size).unwrap());
                assert_eq!(multi_root(&leaves, size, &path).unwrap(), roots.into());
                path.push([0; 32]);
                assert!(multi_root(&leaves, size, &path).is_err());
            }
        }
    }
}
