//! Verification of inclusion and consistency paths, RFC 9162 sections 2.1.3.2 and 2.1.4.2. Cases
//! that the RFC leaves open are fixed here: a path must have the exact length and at most 63
//! hashes, the empty tree has no consistency proof, and trees of equal size need an empty path. All
//! errors are `integrity_violation`.

use super::{Hash, hash_node, integrity_error};
use crate::bugs::seeded_bug;
use crate::error::Result;

/// The longest valid path.
pub const PATH_HASHES_MAX: usize = 63;

/// Returns `Ok` only if `path` proves that `leaf_hash` is the leaf at `index` in the tree of `size`
/// leaves with `root`.
pub fn verify_inclusion(
    leaf_hash: &Hash,
    index: u64,
    size: u64,
    path: &[Hash],
    root: &Hash,
) -> Result<()> {
    if inclusion_root(leaf_hash, index, size, path)? != *root
        && !seeded_bug!("any_path_is_included")
    {
        return Err(integrity_error(format!(
            "the inclusion path of leaf {index} does not match the root of {size} leaves"
        )));
    }
    Ok(())
}

/// The root that results from the leaf at `index` and `path` in a tree of `size` leaves. This
/// proves nothing by itself: the caller must compare the result with the true root, or verify a
/// signature over it.
pub fn inclusion_root(leaf_hash: &Hash, index: u64, size: u64, path: &[Hash]) -> Result<Hash> {
    if index >= size {
        return Err(integrity_error(format!("leaf {index} is not in a tree of {size}")));
    }
    // Both positions are on the level that the path has reached.
    let mut position = index;
    let mut last_position = size - 1;
    check_length(path, inclusion_length(index, size))?;
    let mut hash = *leaf_hash;
    for sibling in path {
        if last_position == 0 {
            return Err(integrity_error("the inclusion path is too long"));
        }
        if position & 1 == 1 || position == last_position {
            hash = hash_node(sibling, &hash);
            skip_missing_siblings(&mut position, &mut last_position);
        } else {
            hash = hash_node(&hash, sibling);
        }
        position >>= 1;
        last_position >>= 1;
    }
    if last_position != 0 {
        return Err(integrity_error("the inclusion path is too short"));
    }
    Ok(hash)
}

/// Returns `Ok` only if `path` proves that the first `old_size` leaves of the tree with `new_root`
/// form the tree with `old_root`.
pub fn verify_consistency(
    old_size: u64,
    old_root: &Hash,
    new_size: u64,
    new_root: &Hash,
    path: &[Hash],
) -> Result<()> {
    if old_size == 0 || old_size > new_size {
        return Err(integrity_error(format!(
            "no consistency proof exists from tree size {old_size} to {new_size}"
        )));
    }
    if old_size == new_size {
        return if path.is_empty() && old_root == new_root {
            Ok(())
        } else {
            Err(integrity_error(format!(
                "trees of equal size ({old_size}) must have equal roots and an empty proof"
            )))
        };
    }
    // If the old tree is perfect, its root is the first node and is omitted from the path.
    let (start_hash, rest) = match path.split_first() {
        _ if old_size.is_power_of_two() => (old_root, path),
        Some((start, rest)) => (start, rest),
        None => return Err(integrity_error("the consistency path is empty")),
    };
    let shift = (old_size - 1).trailing_ones();
    let position = (old_size - 1) >> shift;
    let last_position = (new_size - 1) >> shift;
    check_length(rest, path_length(position, last_position))?;
    let (computed_old_root, computed_new_root) =
        compute_both_roots(start_hash, position, last_position, rest)?;
    if (computed_old_root != *old_root && !seeded_bug!("old_root_not_compared"))
        || computed_new_root != *new_root
    {
        return Err(integrity_error(format!(
            "the consistency path does not match the roots of {old_size} and {new_size} leaves"
        )));
    }
    Ok(())
}

/// Computes the old and the new root from the node at `position` and `path`.
fn compute_both_roots(
    start_hash: &Hash,
    mut position: u64,
    mut last_position: u64,
    path: &[Hash],
) -> Result<(Hash, Hash)> {
    let (mut old_root, mut new_root) = (*start_hash, *start_hash);
    for sibling in path {
        if last_position == 0 {
            return Err(integrity_error("the consistency path is too long"));
        }
        if position & 1 == 1 || position == last_position {
            old_root = hash_node(sibling, &old_root);
            new_root = hash_node(sibling, &new_root);
            skip_missing_siblings(&mut position, &mut last_position);
        } else {
            new_root = hash_node(&new_root, sibling);
        }
        position >>= 1;
        last_position >>= 1;
    }
    if last_position != 0 {
        return Err(integrity_error("the consistency path is too short"));
    }
    Ok((old_root, new_root))
}

/// The last node of a level has no sibling if it is a left child. It moves up unchanged.
fn skip_missing_siblings(position: &mut u64, last_position: &mut u64) {
    while *position & 1 == 0 && *position != 0 {
        *position >>= 1;
        *last_position >>= 1;
    }
}

/// The length of the inclusion path of leaf `index` in a tree of `size` leaves.
pub fn inclusion_length(index: u64, size: u64) -> usize {
    path_length(index, size.saturating_sub(1))
}

/// The length of the consistency path from `old_size` to `new_size` leaves; 0 if the sizes need or
/// have no path.
pub fn consistency_length(old_size: u64, new_size: u64) -> usize {
    if old_size == 0 || old_size >= new_size {
        return 0;
    }
    let shift = (old_size - 1).trailing_ones();
    let sibling_count = path_length((old_size - 1) >> shift, (new_size - 1) >> shift);
    sibling_count + usize::from(!old_size.is_power_of_two())
}

/// Below the level where the paths of `position` and `last_position` meet, every level has a sibling. Above
/// it, only levels where the node is a right child have one.
fn path_length(position: u64, last_position: u64) -> usize {
    let inner_levels = u64::BITS - (position ^ last_position).leading_zeros();
    let border_levels = position.checked_shr(inner_levels).unwrap_or(0).count_ones();
    (inner_levels + border_levels) as usize
}

fn check_length(path: &[Hash], expected: usize) -> Result<()> {
    if path.len() != expected || path.len() > PATH_HASHES_MAX {
        let actual_len = path.len();
        return Err(integrity_error(format!(
            "expected a path of {expected} hashes, found {actual_len}"
        )));
    }
    Ok(())
}
