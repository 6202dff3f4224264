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

    pub(super) fn numbered(count: usize) -> Self {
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
                let middle = start + split(n);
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

    pub(super) fn path(&self, m: usize, start: usize, end: usize) -> Vec<Hash> {
        let n = end - start;
        if n <= 1 {
            return Vec::new();
        }
        let middle = start + split(n);
        let (mut path, other) = if m < split(n) {
            (self.path(m, start, middle), self.tree_hash(middle, end))
        } else {
            (self.path(m - split(n), middle, end), self.tree_hash(start, middle))
        };
        path.push(other);
        path
    }

    pub(super) fn subproof(&self, m: usize, start: usize, end: usize, complete: bool) -> Vec<Hash> {
        let n = end - start;
        if m == n {
            return if complete { Vec::new() } else { vec![self.tree_hash(start, end)] };
        }
        let middle = start + split(n);
        let (mut path, other) = if m <= split(n) {
            (self.subproof(m, start, middle, complete), self.tree_hash(middle, end))
        } else {
            (self.subproof(m - split(n), middle, end, false), self.tree_hash(start, middle))
        };
        path.push(other);
        path
    }
}

/// The largest power of two below `n`, found by a search.
pub(super) fn split(n: usize) -> usize {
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
