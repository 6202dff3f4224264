//! The Merkle tree of RFC 9162 section 2.1, implemented by its recursive definitions: the tree, its proofs and their
//! verification. It is slow, but easy to compare with the RFC.

use std::cell::RefCell;
use std::collections::HashMap;

use sha2::{Digest, Sha256};

use super::Hash;

/// Returns the hash of a leaf.
pub fn leaf_hash(leaf: &[u8]) -> Hash {
    Sha256::digest([&[0], leaf].concat()).into()
}

fn node(left: &Hash, right: &Hash) -> Hash {
    Sha256::digest([&[1], &left[..], &right[..]].concat()).into()
}

/// Returns the largest power of two below `n`.
fn split(n: usize) -> usize {
    let mut k = 1;
    while 2 * k < n {
        k *= 2;
    }
    k
}

/// The tree over a list of leaves, as the RFC defines it. Hashes of ranges are cached.
pub struct Tree {
    leaves: Vec<Hash>,
    known: RefCell<HashMap<(usize, usize), Hash>>,
}

impl Tree {
    /// Creates the tree over these leaf hashes.
    pub fn new(leaves: Vec<Hash>) -> Self {
        Tree { leaves, known: RefCell::default() }
    }

    /// `MTH(D[start:end])`.
    pub fn hash(&self, start: usize, end: usize) -> Hash {
        match end - start {
            0 => return Sha256::digest(b"").into(),
            1 => return self.leaves[start],
            _ => {}
        }
        if let Some(known) = self.known.borrow().get(&(start, end)) {
            return *known;
        }
        let middle = start + split(end - start);
        let hash = node(&self.hash(start, middle), &self.hash(middle, end));
        self.known.borrow_mut().insert((start, end), hash);
        hash
    }

    /// `PATH(m, D[start:end])`.
    pub fn path(&self, m: usize, start: usize, end: usize) -> Vec<Hash> {
        let n = end - start;
        if n == 1 {
            return Vec::new();
        }
        let k = split(n);
        let middle = start + split(n);
        let (mut path, other) = match m < k {
            true => (self.path(m, start, middle), self.hash(middle, end)),
            false => (self.path(m - k, middle, end), self.hash(start, middle)),
        };
        path.push(other);
        path
    }

    /// `SUBPROOF(m, D[start:end], complete)`.
    pub fn subproof(&self, m: usize, start: usize, end: usize, complete: bool) -> Vec<Hash> {
        let n = end - start;
        if m == n {
            return if complete { Vec::new() } else { vec![self.hash(start, end)] };
        }
        let k = split(n);
        let middle = start + split(n);
        let (mut path, other) = match m <= k {
            true => (self.subproof(m, start, middle, complete), self.hash(middle, end)),
            false => (self.subproof(m - k, middle, end, false), self.hash(start, middle)),
        };
        path.push(other);
        path
    }
}

/// Returns true if `path` proves that leaf `m` of `n` is included in the tree with this root.
pub fn includes(leaf: &Hash, m: u64, n: u64, path: &[Hash], root: &Hash) -> bool {
    leads_to(leaf, m, n, path).is_some_and(|found| found == *root)
}

/// Returns the root that `path` gives for leaf `m` of `n`, or `None` if the path has the wrong length.
pub fn leads_to(leaf: &Hash, m: u64, n: u64, path: &[Hash]) -> Option<Hash> {
    if m < n && path.len() < 64 { climb(leaf, m, n, path) } else { None }
}

/// Computes the root from `PATH(m, D[n])`. It works from the root down, so it takes the last hash at each level.
fn climb(leaf: &Hash, m: u64, n: u64, path: &[Hash]) -> Option<Hash> {
    if n == 1 {
        return path.is_empty().then_some(*leaf);
    }
    let (other, rest) = path.split_last()?;
    let k = 1 << (n - 1).ilog2();
    match m < k {
        true => Some(node(&climb(leaf, m, k, rest)?, other)),
        false => Some(node(other, &climb(leaf, m - k, n - k, rest)?)),
    }
}

/// Returns true if `path` proves that the tree of `n` leaves begins with the tree of `m` leaves.
pub fn continues(m: u64, old: &Hash, n: u64, new: &Hash, path: &[Hash]) -> bool {
    m > 0
        && m <= n
        && path.len() < 64
        && both(m, n, path, Some(old)).is_some_and(|roots| roots == (*old, *new))
}

/// Computes the old and the new root from `SUBPROOF(m, D[n], b)`. `complete` is the old root where `b` is true.
fn both(m: u64, n: u64, path: &[Hash], complete: Option<&Hash>) -> Option<(Hash, Hash)> {
    if m == n {
        return match (complete, path) {
            (Some(old), []) => Some((*old, *old)),
            (None, [only]) => Some((*only, *only)),
            _ => None,
        };
    }
    let (other, rest) = path.split_last()?;
    let k = 1 << (n - 1).ilog2();
    if m <= k {
        let (old, new) = both(m, k, rest, complete)?;
        return Some((old, node(&new, other)));
    }
    let (old, new) = both(m - k, n - k, rest, None)?;
    Some((node(other, &old), node(other, &new)))
}
