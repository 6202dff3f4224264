//! Tests of the tree: all pairs of sizes compared with the definition of the RFC, changed paths, and
//! proofs from tiles.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::is_integrity_violation;
use super::reference_tree::ReferenceTree;
use crate::cases::sample_of_cases;
use crate::error::{Code, Error, Result};
use crate::proof::tile::{TileSpan, perfect_root, tile_level_hashes, tile_span};
use crate::proof::*;

/// Tiles in the form on disk: every eighth level, as one vector each.
struct Tiles(Vec<Vec<Hash>>);

impl HashSource for Tiles {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let TileSpan { level, first, count } = tile_span(level, index);
        perfect_root(&self.0[level as usize][first as usize..(first + count) as usize])
    }
}

#[test]
fn all_sizes_to_256_give_the_paths_of_the_definition_and_no_index_but_the_right_one() {
    let reference = ReferenceTree::with_numbered_leaves(256);
    let leaf_hashes: Vec<Hash> = reference.leaves.iter().map(|leaf| hash_leaf(leaf)).collect();
    for size in (1..=64).chain(sample_of_cases(4, 65..=256)) {
        let root = reference.root(size);
        assert_eq!(root_at(&reference, size as u64).unwrap(), root);
        for index in 0..size {
            let path = inclusion_path(&reference, index as u64, size as u64).unwrap();
            assert_eq!(path, reference.inclusion_path(index, 0, size), "{index} of {size}");
            assert_eq!(path.len(), merkle::inclusion_length(index as u64, size as u64));
            let verify = |index: usize| {
                let leaf = &leaf_hashes[index % 256];
                verify_inclusion(leaf, index as u64, size as u64, &path, &root)
            };
            verify(index).unwrap();
            for wrong in [index + 1, index ^ 1, index ^ 2, size - 1, size] {
                assert!(
                    wrong == index || is_integrity_violation(verify(wrong)),
                    "{wrong} of {size}"
                );
            }
        }
    }
}

#[test]
fn all_pairs_of_sizes_to_256_give_the_consistency_paths_of_the_definition() {
    let reference = ReferenceTree::with_numbered_leaves(256);
    for new in (1..=64).chain(sample_of_cases(4, 65..=256)) {
        let new_root = reference.root(new);
        for old in 1..=new {
            let old_root = reference.root(old);
            let path = consistency_path(&reference, old as u64, new as u64).unwrap();
            assert_eq!(path, reference.consistency_subproof(old, 0, new, true), "{old} to {new}");
            verify_consistency(old as u64, &old_root, new as u64, &new_root, &path).unwrap();
            let wrong = old + 1;
            assert!(is_integrity_violation(verify_consistency(
                wrong as u64,
                &old_root,
                new as u64,
                &new_root,
                &path
            )));
        }
    }
}

/// All changes of a path by one step.
pub(super) fn path_mutations(path: &[Hash]) -> Vec<Vec<Hash>> {
    let mut mutations = Vec::new();
    for index in 0..path.len() {
        let mut flipped = path.to_vec();
        flipped[index][index % 32] ^= 1 << (index % 8);
        let mut with_hash_removed = path.to_vec();
        with_hash_removed.remove(index);
        mutations.extend([flipped, with_hash_removed]);
        if index > 0 && path[index] != path[index - 1] {
            let mut swapped = path.to_vec();
            swapped.swap(index, index - 1);
            mutations.push(swapped);
        }
    }
    for index in 0..=path.len() {
        let mut longer = path.to_vec();
        longer.insert(index, path.first().copied().unwrap_or([7; 32]));
        mutations.push(longer);
    }
    mutations
}

#[test]
fn every_path_that_is_changed_cut_lengthened_or_swapped_is_refused() {
    let reference = ReferenceTree::with_numbered_leaves(70);
    for size in (1..=20).chain(sample_of_cases(4, 21..=70)) {
        let root = reference.root(size);
        let tree_size = size as u64;
        for index in 0..size {
            let leaf = reference.tree_hash(index, index + 1);
            let path = reference.inclusion_path(index, 0, size);
            for path in path_mutations(&path) {
                assert!(is_integrity_violation(verify_inclusion(
                    &leaf,
                    index as u64,
                    tree_size,
                    &path,
                    &root
                )));
            }
            let other_root = reference.root(size - 1);
            assert!(is_integrity_violation(verify_inclusion(
                &leaf,
                index as u64,
                tree_size,
                &path,
                &other_root
            )));
            let unknown_leaf = hash_leaf(b"stranger");
            assert!(is_integrity_violation(verify_inclusion(
                &unknown_leaf,
                index as u64,
                tree_size,
                &path,
                &root
            )));
        }
        for old in 1..=size {
            let old_root = reference.root(old);
            let old_size = old as u64;
            let path = reference.consistency_subproof(old, 0, size, true);
            for path in path_mutations(&path) {
                assert!(is_integrity_violation(verify_consistency(
                    old_size, &old_root, tree_size, &root, &path
                )));
            }
            if old < size {
                assert!(is_integrity_violation(verify_consistency(
                    old_size, &root, tree_size, &old_root, &path
                )));
                assert!(is_integrity_violation(verify_consistency(
                    old_size, &old_root, tree_size, &old_root, &path
                )));
            }
        }
    }
}

#[test]
fn seventy_thousand_leaves_have_the_root_of_another_implementation_and_proofs_from_tiles() {
    let size = 70_000;
    let mut frontier = Frontier::new();
    let mut tiles = Tiles(vec![Vec::new(); 3]);
    for n in 0..size {
        let leaf_hash = hash_leaf(format!("record {n}").as_bytes());
        tiles.0[0].push(leaf_hash);
        frontier.push_with(leaf_hash, |level, index, hash| {
            if level.is_multiple_of(8) {
                let level = &mut tiles.0[level as usize / 8];
                assert_eq!(level.len() as u64, index);
                level.push(*hash);
            }
        });
    }
    let root = frontier.root();
    assert_eq!(STANDARD.encode(root), "25Wlw4AqrnlkUtIrNNU+dJybwG++mtIplU2A2Oqj7hY=");
    for (level, hash_count) in [(0, 70_000), (1, 273), (2, 1), (3, 0), (8, 0)] {
        assert_eq!(tile_level_hashes(size, level), hash_count);
        assert_eq!(tiles.0.get(level as usize).map_or(0, Vec::len) as u64, hash_count);
    }
    assert_eq!(root_at(&tiles, size).unwrap(), root);
    for index in (0..size).step_by(4999).chain([255, 256, 65_535, 65_536, size - 1]) {
        let path = inclusion_path(&tiles, index, size).unwrap();
        verify_inclusion(&tiles.0[0][index as usize], index, size, &path, &root).unwrap();
    }
    for old in [1, 255, 256, 257, 65_535, 65_536, 65_537, 69_999, size] {
        let path = consistency_path(&tiles, old, size).unwrap();
        let old_root = root_at(&tiles, old).unwrap();
        verify_consistency(old, &old_root, size, &root, &path).unwrap();
    }
}

#[test]
fn a_frontier_restored_from_its_peaks_continues_the_same_tree() {
    let reference = ReferenceTree::with_numbered_leaves(100);
    let mut frontier = Frontier::new();
    for size in 0..100_u64 {
        assert_eq!(frontier.peaks().len() as u32, size.count_ones());
        let mut restored = Frontier::from_peaks(size, frontier.peaks().to_vec()).unwrap();
        assert_eq!((restored.size(), restored.root()), (size, reference.root(size as usize)));
        let leaf = hash_leaf(&reference.leaves[size as usize]);
        frontier.push(leaf);
        restored.push(leaf);
        assert_eq!(restored, frontier);
    }
    let error = Frontier::from_peaks(3, vec![[0; 32]]).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
}

#[test]
fn tile_spans_fold_into_the_nodes_between_tile_levels() {
    assert_eq!(tile_span(0, 5), TileSpan { level: 0, first: 5, count: 1 });
    assert_eq!(tile_span(3, 5), TileSpan { level: 0, first: 40, count: 8 });
    assert_eq!(tile_span(8, 5), TileSpan { level: 1, first: 5, count: 1 });
    assert_eq!(tile_span(15, 1), TileSpan { level: 1, first: 128, count: 128 });
    for count in [0, 3, 6] {
        assert!(perfect_root(&vec![[0; 32]; count]).is_err());
    }
}

#[test]
fn a_source_that_fails_fails_the_path() {
    struct FailingSource;
    impl HashSource for FailingSource {
        fn node(&self, _: u8, _: u64) -> Result<Hash> {
            Err(Error::new(Code::StorageFailed, "no tile"))
        }
    }
    assert!(inclusion_path(&FailingSource, 1, 3).is_err());
    assert!(consistency_path(&FailingSource, 1, 3).is_err());
    assert!(root_at(&FailingSource, 3).is_err());
    assert_eq!(root_at(&FailingSource, 0).unwrap(), empty_root());
}
