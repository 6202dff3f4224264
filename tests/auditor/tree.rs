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

fn node_hash(left: &Hash, right: &Hash) -> Hash {
    Sha256::digest([&[1], &left[..], &right[..]].concat()).into()
}

/// Returns the largest power of two below `n`.
fn split_point(n: usize) -> usize {
    let mut k = 1;
    while 2 * k < n {
        k *= 2;
    }
    k
}

/// The tree over a list of leaves, as the RFC defines it. Hashes of ranges are cached.
pub struct ReferenceTree {
    leaves: Vec<Hash>,
    hash_cache: RefCell<HashMap<(usize, usize), Hash>>,
}

impl ReferenceTree {
    /// Creates the tree over these leaf hashes.
    pub fn new(leaves: Vec<Hash>) -> Self {
        ReferenceTree { leaves, hash_cache: RefCell::default() }
    }

    /// `MTH(D[start:end])`.
    pub fn range_hash(&self, start: usize, end: usize) -> Hash {
        match end - start {
            0 => return Sha256::digest(b"").into(),
            1 => return self.leaves[start],
            _ => {}
        }
        if let Some(cached_hash) = self.hash_cache.borrow().get(&(start, end)) {
            return *cached_hash;
        }
        let middle = start + split_point(end - start);
        let hash = node_hash(&self.range_hash(start, middle), &self.range_hash(middle, end));
        self.hash_cache.borrow_mut().insert((start, end), hash);
        hash
    }

    /// `PATH(m, D[start:end])`.
    pub fn inclusion_path(&self, m: usize, start: usize, end: usize) -> Vec<Hash> {
        let n = end - start;
        if n == 1 {
            return Vec::new();
        }
        let k = split_point(n);
        let middle = start + split_point(n);
        let (mut path, sibling) = match m < k {
            true => (self.inclusion_path(m, start, middle), self.range_hash(middle, end)),
            false => (self.inclusion_path(m - k, middle, end), self.range_hash(start, middle)),
        };
        path.push(sibling);
        path
    }

    /// `SUBPROOF(m, D[start:end], complete)`.
    pub fn subproof(&self, m: usize, start: usize, end: usize, complete: bool) -> Vec<Hash> {
        let n = end - start;
        if m == n {
            return if complete { Vec::new() } else { vec![self.range_hash(start, end)] };
        }
        let k = split_point(n);
        let middle = start + split_point(n);
        let (mut path, sibling) = match m <= k {
            true => (self.subproof(m, start, middle, complete), self.range_hash(middle, end)),
            false => (self.subproof(m - k, middle, end, false), self.range_hash(start, middle)),
        };
        path.push(sibling);
        path
    }
}

/// Returns true if `path` proves that leaf `m` of `n` is included in the tree with this root.
pub fn verify_inclusion(leaf: &Hash, m: u64, n: u64, path: &[Hash], root: &Hash) -> bool {
    root_from_inclusion_path(leaf, m, n, path).is_some_and(|computed_root| computed_root == *root)
}

/// Returns the root that `path` gives for leaf `m` of `n`, or `None` if the path has the wrong length.
pub fn root_from_inclusion_path(leaf: &Hash, m: u64, n: u64, path: &[Hash]) -> Option<Hash> {
    if m < n && path.len() < 64 { compute_root(leaf, m, n, path) } else { None }
}

/// Computes the root from `PATH(m, D[n])`. It works from the root down, so it takes the last hash at each level.
fn compute_root(leaf: &Hash, m: u64, n: u64, path: &[Hash]) -> Option<Hash> {
    if n == 1 {
        return path.is_empty().then_some(*leaf);
    }
    let (sibling, rest) = path.split_last()?;
    let k = 1 << (n - 1).ilog2();
    match m < k {
        true => Some(node_hash(&compute_root(leaf, m, k, rest)?, sibling)),
        false => Some(node_hash(sibling, &compute_root(leaf, m - k, n - k, rest)?)),
    }
}

/// Returns true if `path` proves that the tree of `n` leaves begins with the tree of `m` leaves.
pub fn verify_consistency_path(m: u64, old: &Hash, n: u64, new: &Hash, path: &[Hash]) -> bool {
    m > 0
        && m <= n
        && path.len() < 64
        && compute_old_and_new_roots(m, n, path, Some(old))
            .is_some_and(|roots| roots == (*old, *new))
}

/// Computes the old and the new root from `SUBPROOF(m, D[n], b)`. `old_root_if_complete` is the old root where `b` is true.
fn compute_old_and_new_roots(
    m: u64,
    n: u64,
    path: &[Hash],
    old_root_if_complete: Option<&Hash>,
) -> Option<(Hash, Hash)> {
    if m == n {
        return match (old_root_if_complete, path) {
            (Some(old), []) => Some((*old, *old)),
            (None, [only]) => Some((*only, *only)),
            _ => None,
        };
    }
    let (sibling, rest) = path.split_last()?;
    let k = 1 << (n - 1).ilog2();
    if m <= k {
        let (old, new) = compute_old_and_new_roots(m, k, rest, old_root_if_complete)?;
        return Some((old, node_hash(&new, sibling)));
    }
    let (old, new) = compute_old_and_new_roots(m - k, n - k, rest, None)?;
    Some((node_hash(sibling, &old), node_hash(sibling, &new)))
}
