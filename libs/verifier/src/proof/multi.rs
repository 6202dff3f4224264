//! One proof for several leaves of a tree. The tree is walked from left to right, and each largest subtree without one
//! of these leaves takes the next hash of the proof. For one leaf these are the hashes of its inclusion path, in
//! another order.

use super::source::{left_leaves, range_root};
use super::{Hash, HashSource, hash_node, violation};
use crate::error::Result;

/// The proof for the leaves at `positions`, which ascend, in the tree of the first `size` leaves.
pub fn multi_path(source: &impl HashSource, positions: &[u64], size: u64) -> Result<Vec<Hash>> {
    let mut path = Vec::new();
    let mut pending = vec![(0, size, positions)];
    while let Some((start, stop, inside)) = pending.pop() {
        if inside.is_empty() {
            path.push(range_root(source, start, stop)?);
        } else if (inside.len() as u64) < stop - start {
            let middle = start + left_leaves(stop - start);
            let (left, right) = inside.split_at(inside.partition_point(|at| *at < middle));
            pending.extend([(middle, stop, right), (start, middle, left)]);
        }
    }
    Ok(path)
}

/// The root that results from `leaves`, each a position and a hash, and from `path`, in a tree of `size` leaves. Also
/// returns the root of the tree that ends with the first of them. The caller must compare the first result with the
/// true root.
pub fn multi_root(leaves: &[(u64, Hash)], size: u64, path: &[Hash]) -> Result<(Hash, Hash)> {
    let ascends = leaves.is_sorted_by(|a, b| a.0 < b.0);
    let Some(((first, _), (last, _))) = leaves.first().zip(leaves.last()) else {
        return Err(violation("a proof needs at least one leaf"));
    };
    if !ascends || *last >= size {
        return Err(violation(format!("the positions do not ascend within a tree of {size}")));
    }
    let mut walk = ProofWalker { path: path.iter(), prefix_end: first + 1, peaks: Vec::new() };
    let root = walk.subtree(0, size, leaves, true)?;
    if walk.path.next().is_some() {
        return Err(violation("the proof has an unused hash"));
    }
    let prefix = walk.peaks.into_iter().rev().reduce(|right, left| hash_node(&left, &right));
    Ok((root, prefix.unwrap_or(root)))
}

struct ProofWalker<'a> {
    path: std::slice::Iter<'a, Hash>,
    prefix_end: u64,
    /// The largest subtrees before `prefix_end`.
    peaks: Vec<Hash>,
}

impl ProofWalker<'_> {
    /// Each call at least halves the number of leaves or the largest power of two in it, so the recursion has at most
    /// 64 levels.
    fn subtree(
        &mut self,
        start: u64,
        stop: u64,
        inside: &[(u64, Hash)],
        may_be_peak: bool,
    ) -> Result<Hash> {
        let is_before = stop <= self.prefix_end;
        let hash = match inside {
            [] => *self.path.next().ok_or_else(|| violation("the proof lacks a hash"))?,
            [(_, hash)] if stop - start == 1 => *hash,
            _ => {
                let middle = start + left_leaves(stop - start);
                let (left, right) = inside.split_at(inside.partition_point(|it| it.0 < middle));
                let left = self.subtree(start, middle, left, !is_before)?;
                hash_node(&left, &self.subtree(middle, stop, right, !is_before)?)
            }
        };
        if is_before && may_be_peak {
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
        let all = Leaves((0..9).map(|n| hash_leaf(&[n])).collect());
        for size in 1..=9 {
            for set in 1..1_u64 << size {
                let positions: Vec<u64> = (0..size).filter(|at| set >> at & 1 == 1).collect();
                let leaves: Vec<_> =
                    positions.iter().map(|at| (*at, all.0[*at as usize])).collect();
                let mut path = multi_path(&all, &positions, size).unwrap();
                let roots = [size, positions[0] + 1].map(|size| root_at(&all, size).unwrap());
                assert_eq!(multi_root(&leaves, size, &path).unwrap(), roots.into());
                path.push([0; 32]);
                assert!(multi_root(&leaves, size, &path).is_err());
            }
        }
    }
}
