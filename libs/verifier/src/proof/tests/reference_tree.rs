//! The Merkle tree as defined in RFC 9162 section 2.1. Tests compare the tree of the engine with it.

use std::cell::RefCell;
use std::collections::HashMap;

use sha2::{Digest, Sha256};

use crate::error::Result;
use crate::proof::{Hash, HashSource};

/// The tree as defined in RFC 9162 section 2.1: recursive, over all leaves, with separate hashing
/// code. Ranges are cached, because 65,000 proofs would take minutes otherwise.
pub(super) struct ReferenceTree {
    pub(super) leaves: Vec<Vec<u8>>,
    cache: RefCell<HashMap<(usize, usize), Hash>>,
}

impl ReferenceTree {
    pub(super) fn new(leaves: Vec<Vec<u8>>) -> Self {
        ReferenceTree { leaves, cache: RefCell::default() }
    }

    pub(super) fn with_numbered_leaves(count: usize) -> Self {
        ReferenceTree::new((0..count).map(|n| format!("record {n}").into_bytes()).collect())
    }

    pub(super) fn tree_hash(&self, start: usize, end: usize) -> Hash {
        if let Some(cached) = self.cache.borrow().get(&(start, end)) {
            return *cached;
        }
        let input = match end - start {
            0 => Vec::new(),
            1 => [&[0], &self.leaves[start][..]].concat(),
            n => {
                let middle = start + split_point(n);
                [&[1], &self.tree_hash(start, middle)[..], &self.tree_hash(middle, end)].concat()
            }
        };
        let hash = Sha256::digest(input).into();
        self.cache.borrow_mut().insert((start, end), hash);
        hash
    }

    pub(super) fn root(&self, size: usize) -> Hash {
        self.tree_hash(0, size)
    }

    pub(super) fn inclusion_path(&self, leaf_index: usize, start: usize, end: usize) -> Vec<Hash> {
        let n = end - start;
        if n <= 1 {
            return Vec::new();
        }
        let middle = start + split_point(n);
        let (mut path, sibling_hash) = if leaf_index < split_point(n) {
            (self.inclusion_path(leaf_index, start, middle), self.tree_hash(middle, end))
        } else {
            (
                self.inclusion_path(leaf_index - split_point(n), middle, end),
                self.tree_hash(start, middle),
            )
        };
        path.push(sibling_hash);
        path
    }

    pub(super) fn consistency_subproof(
        &self,
        old_size: usize,
        start: usize,
        end: usize,
        is_whole_old_tree: bool,
    ) -> Vec<Hash> {
        let n = end - start;
        if old_size == n {
            return if is_whole_old_tree { Vec::new() } else { vec![self.tree_hash(start, end)] };
        }
        let middle = start + split_point(n);
        let (mut path, sibling_hash) = if old_size <= split_point(n) {
            (
                self.consistency_subproof(old_size, start, middle, is_whole_old_tree),
                self.tree_hash(middle, end),
            )
        } else {
            (
                self.consistency_subproof(old_size - split_point(n), middle, end, false),
                self.tree_hash(start, middle),
            )
        };
        path.push(sibling_hash);
        path
    }
}

/// The largest power of two below `n`, found by a search.
pub(super) fn split_point(n: usize) -> usize {
    let mut k = 1;
    while 2 * k < n {
        k *= 2;
    }
    k
}

impl HashSource for ReferenceTree {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let start = (index as usize) << level;
        let width = 1 << level;
        assert!(start + width <= self.leaves.len(), "only complete subtrees are asked for");
        Ok(self.tree_hash(start, start + width))
    }
}
