//! Tests of range proofs, compared with the definition of the tree.

use proptest::prelude::*;

use super::reference_tree::{ReferenceTree, split_point};
use super::tree::path_mutations;
use super::{hash_from_hex, is_integrity_violation};
use crate::cases::sample_of_cases;
use crate::error::{Code, Result};
use crate::proof::*;

/// The largest nodes on both sides of a range, found by splitting the tree from the root.
fn reference_proof(
    tree: &ReferenceTree,
    range: (usize, usize),
    node_start: usize,
    node_end: usize,
) -> RangeProof {
    let (first, end) = range;
    let mut proof = RangeProof::default();
    if node_end <= first {
        proof.left.push(tree.tree_hash(node_start, node_end));
    } else if node_start >= end {
        proof.right.push(tree.tree_hash(node_start, node_end));
    } else if node_start < first || node_end > end {
        let middle = node_start + split_point(node_end - node_start);
        for half in [(node_start, middle), (middle, node_end)] {
            let inner = reference_proof(tree, range, half.0, half.1);
            proof.left.extend(inner.left);
            proof.right.extend(inner.right);
        }
    }
    proof
}

fn leaf_hashes(tree: &ReferenceTree, size: usize) -> Vec<Hash> {
    (0..size).map(|leaf| tree.tree_hash(leaf, leaf + 1)).collect()
}

#[test]
fn all_ranges_of_all_sizes_to_70_have_the_proof_of_the_definition() {
    let tree = ReferenceTree::with_numbered_leaves(70);
    let hashes = leaf_hashes(&tree, 70);
    for size in (1..=20).chain(sample_of_cases(4, 21..=70)) {
        let root = tree.root(size);
        for (first, end) in
            (0..size).flat_map(|first| (first + 1..=size).map(move |end| (first, end)))
        {
            let proof = range_proof(&tree, first as u64, end as u64, size as u64).unwrap();
            assert_eq!(
                proof,
                reference_proof(&tree, (first, end), 0, size),
                "{first} {end} {size}"
            );
            verify_range(first as u64, &hashes[first..end], size as u64, &proof, &root).unwrap();
        }
    }
}

#[test]
fn a_range_of_one_leaf_has_the_hashes_of_its_inclusion_path_and_the_whole_tree_has_none() {
    let tree = ReferenceTree::with_numbered_leaves(70);
    for size in 1..=70 {
        for leaf in 0..size {
            let proof = range_proof(&tree, leaf as u64, leaf as u64 + 1, size as u64).unwrap();
            let mut hashes = [proof.left, proof.right].concat();
            let mut path = tree.inclusion_path(leaf, 0, size);
            hashes.sort_unstable();
            path.sort_unstable();
            assert_eq!(hashes, path);
        }
        assert_eq!(range_proof(&tree, 0, size as u64, size as u64).unwrap(), RangeProof::default());
    }
}

#[test]
fn a_changed_cut_lengthened_swapped_or_moved_range_is_refused() {
    let tree = ReferenceTree::with_numbered_leaves(34);
    let hashes = leaf_hashes(&tree, 34);
    for size in sample_of_cases(4, 1..=33_usize) {
        let root = tree.root(size);
        let tree_size = size as u64;
        for (first, end) in
            (0..size).flat_map(|first| (first + 1..=size).map(move |end| (first, end)))
        {
            let leaves = &hashes[first..end];
            let proof = range_proof(&tree, first as u64, end as u64, tree_size).unwrap();
            let assert_rejected = |first: usize,
                                   leaves: &[Hash],
                                   tree_size: u64,
                                   proof: &RangeProof,
                                   root: &Hash| {
                let outcome = verify_range(first as u64, leaves, tree_size, proof, root);
                assert!(is_integrity_violation(outcome), "{first} {} of {tree_size}", leaves.len());
            };
            for left in path_mutations(&proof.left) {
                assert_rejected(
                    first,
                    leaves,
                    tree_size,
                    &RangeProof { left, right: proof.right.clone() },
                    &root,
                );
            }
            for right in path_mutations(&proof.right) {
                assert_rejected(
                    first,
                    leaves,
                    tree_size,
                    &RangeProof { left: proof.left.clone(), right },
                    &root,
                );
            }
            for leaves in path_mutations(leaves) {
                assert_rejected(first, &leaves, tree_size, &proof, &root);
            }
            let swapped = RangeProof { left: proof.right.clone(), right: proof.left.clone() };
            if swapped != proof {
                assert_rejected(first, leaves, tree_size, &swapped, &root);
            }
            for wrong_first in (0..=size + 1).filter(|wrong_first| *wrong_first != first) {
                assert_rejected(wrong_first, leaves, tree_size, &proof, &root);
            }
            for size in [size - 1, size + 1] {
                assert_rejected(first, leaves, size as u64, &proof, &tree.root(size));
                assert_rejected(first, leaves, tree_size, &proof, &tree.root(size));
            }
            assert_rejected(first, &[], tree_size, &proof, &root);
        }
    }
}

#[test]
fn neighbouring_ranges_have_each_its_own_proof_and_cover_the_log_without_a_gap() {
    let tree = ReferenceTree::with_numbered_leaves(3_001);
    let hashes = leaf_hashes(&tree, 3_001);
    for size in [1_000, 2_047, 2_048, 2_049, 3_001] {
        let root = tree.root(size);
        for page_size in [1, 7, 256, 1_000, 5_000] {
            for first in (0..size).step_by(page_size) {
                let end = (first + page_size).min(size);
                let proof = range_proof(&tree, first as u64, end as u64, size as u64).unwrap();
                let leaves = &hashes[first..end];
                let tree_size = size as u64;
                verify_range(first as u64, leaves, tree_size, &proof, &root).unwrap();
                let mut other = leaves.to_vec();
                other[(end - first) / 2][31] ^= 1;
                assert!(is_integrity_violation(verify_range(
                    first as u64,
                    &other,
                    tree_size,
                    &proof,
                    &root
                )));
            }
        }
    }
}

/// A tree of any size with equal leaves, so that one hash per level is sufficient.
struct UniformTree(Vec<Hash>);

impl UniformTree {
    fn new() -> Self {
        let levels =
            std::iter::successors(Some(hash_leaf(b"")), |hash| Some(hash_node(hash, hash)));
        UniformTree(levels.take(64).collect())
    }
}

impl HashSource for UniformTree {
    fn node(&self, level: u8, _: u64) -> Result<Hash> {
        Ok(self.0[usize::from(level)])
    }
}

#[test]
fn the_largest_trees_have_proofs_of_at_most_64_hashes_a_side() {
    let tree = UniformTree::new();
    let leaves = [tree.0[0]; 300];
    for size in [u64::MAX, u64::MAX - 1, 1 << 63, (1 << 63) + 1] {
        let root = root_at(&tree, size).unwrap();
        for first in [0, 1, (1 << 62) - 150, (1 << 63) - 300, size - 300, size / 3] {
            let proof = range_proof(&tree, first, first + 300, size).unwrap();
            assert!(proof.left.len() <= 64 && proof.right.len() <= 64);
            verify_range(first, &leaves, size, &proof, &root).unwrap();
            assert!(is_integrity_violation(verify_range(
                first,
                &leaves[1..],
                size,
                &proof,
                &[0; 32]
            )));
        }
        assert!(is_integrity_violation(verify_range(
            size - 299,
            &leaves,
            size,
            &RangeProof::default(),
            &root
        )));
    }
    let empty_proof = RangeProof::default();
    assert!(is_integrity_violation(verify_range(
        u64::MAX,
        &leaves,
        u64::MAX,
        &empty_proof,
        &[0; 32]
    )));
}

#[test]
fn the_documented_range_has_these_hashes() {
    let leaves: [&[u8]; 5] = [&[], &[0], &[0x10], &[0x20, 0x21], &[0x30, 0x31]];
    let tree = ReferenceTree::new(leaves.iter().map(|leaf| leaf.to_vec()).collect());
    let proof = range_proof(&tree, 1, 3, 5).unwrap();
    let document = include_str!("../../../../../docs/internals/format/proof.md");
    let example = document.split_once("## Range proof").unwrap().1.split("```").nth(1).unwrap();
    let is_hash = |word: &&str| word.len() == 64;
    let documented: Vec<Hash> =
        example.split_whitespace().filter(is_hash).map(hash_from_hex).collect();
    assert_eq!((&documented[..1], &documented[1..3]), (&proof.left[..], &proof.right[..]));
    let hashes = leaf_hashes(&tree, 5);
    verify_range(1, &hashes[1..3], 5, &proof, &documented[3]).unwrap();
}

#[test]
fn a_range_that_is_empty_or_not_in_the_tree_has_no_proof() {
    let tree = UniformTree::new();
    for (first, end, size) in [(0, 0, 0), (0, 0, 5), (3, 3, 5), (4, 3, 5), (0, 6, 5), (5, 6, 5)] {
        let error = range_proof(&tree, first, end, size).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument, "{first} {end} {size}");
    }
}

proptest! {
    #[test]
    fn arbitrary_proofs_are_refused_without_a_panic(
        first in prop_oneof![0..40_u64, any::<u64>()],
        size in prop_oneof![0..80_u64, any::<u64>()],
        leaves in 0..40_usize,
        left in 0..7_usize,
        right in 0..7_usize,
    ) {
        let hashes = |count| vec![[7; 32]; count];
        let proof = RangeProof { left: hashes(left), right: hashes(right) };
        prop_assert!(is_integrity_violation(verify_range(first, &hashes(leaves), size, &proof, &[0; 32])));
    }
}
