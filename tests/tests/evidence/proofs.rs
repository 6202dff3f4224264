//! Inclusion and consistency proofs, checked by the engine and by an auditor that shares no code with it. Both must
//! agree for all pairs of sizes up to 1,024, and for altered proofs.

use blockdb::proof::{
    Checkpoint, CheckpointRelation, Hash, HashSource, compare, consistency_path, inclusion_path,
    root_at, verify_consistency, verify_inclusion,
};
use blockdb_tests::auditor::{self, ReferenceTree};
use blockdb_tests::is_debug_build;
use blockdb_tests::vectors::SplitMix64;

const SIZE_MAX: u64 = 1024;

/// Provides the auditor's tree to the engine.
struct AuditorTreeSource(ReferenceTree);

impl HashSource for AuditorTreeSource {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        let start = (index << level) as usize;
        Ok(self.0.range_hash(start, start + (1 << level)))
    }
}

fn build_tree_source() -> AuditorTreeSource {
    let leaves = (0..SIZE_MAX).map(|n| auditor::leaf_hash(format!("leaf {n}").as_bytes()));
    AuditorTreeSource(ReferenceTree::new(leaves.collect()))
}

/// Returns the random numbers of test `number`, which follow from `BLOCKDB_SEED`.
fn rng_for_test(number: u64) -> SplitMix64 {
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
    SplitMix64::new(seed.unwrap_or(0).wrapping_mul(10).wrapping_add(number))
}

/// Selects one in `one_in` pairs. Debug builds select fewer.
fn is_sampled(rng: &mut SplitMix64, one_in: u64) -> bool {
    rng.next_below(if is_debug_build() { 16 * one_in } else { one_in }) == 0
}

#[test]
fn all_pairs_to_1024_have_the_paths_of_the_definition_and_both_verifiers_accept_them() {
    let source = build_tree_source();
    let mut rng = rng_for_test(1);
    for tree_size in 1..=SIZE_MAX {
        let new_root = source.0.range_hash(0, tree_size as usize);
        assert_eq!(root_at(&source, tree_size).unwrap(), new_root);
        for old_size in 1..=tree_size {
            if is_debug_build() && tree_size > 32 && !is_sampled(&mut rng, 3) {
                continue;
            }
            let index = old_size - 1;
            let leaf = source.0.range_hash(index as usize, old_size as usize);
            let path = inclusion_path(&source, index, tree_size).unwrap();
            assert_eq!(
                path,
                source.0.inclusion_path(index as usize, 0, tree_size as usize),
                "{index} of {tree_size}"
            );
            verify_inclusion(&leaf, index, tree_size, &path, &new_root).unwrap();
            assert!(
                auditor::verify_inclusion(&leaf, index, tree_size, &path, &new_root),
                "{index} of {tree_size}"
            );

            let old_root = source.0.range_hash(0, old_size as usize);
            let path = consistency_path(&source, old_size, tree_size).unwrap();
            assert_eq!(
                path,
                source.0.subproof(old_size as usize, 0, tree_size as usize, true),
                "{old_size} to {tree_size}"
            );
            verify_consistency(old_size, &old_root, tree_size, &new_root, &path).unwrap();
            assert!(
                auditor::verify_consistency_path(old_size, &old_root, tree_size, &new_root, &path),
                "{old_size} to {tree_size}"
            );
        }
    }
}

#[test]
fn every_wrong_index_is_refused_and_every_wrong_size_unless_its_path_has_the_same_shape() {
    let source = build_tree_source();
    let mut rng = rng_for_test(2);
    let exhaustive_size = if is_debug_build() { 36 } else { 70 };
    for tree_size in (1..=SIZE_MAX).filter(|tree_size| *tree_size < 70 || tree_size % 97 == 0) {
        let root = source.0.range_hash(0, tree_size as usize);
        for index in 0..tree_size {
            if tree_size >= exhaustive_size
                && !is_sampled(&mut rng, if tree_size < 70 { 1 } else { 32 })
            {
                continue;
            }
            let leaf = source.0.range_hash(index as usize, index as usize + 1);
            let path = inclusion_path(&source, index, tree_size).unwrap();
            for wrong in (0..tree_size + 3).filter(|wrong| *wrong != index) {
                assert!(verify_inclusion(&leaf, wrong, tree_size, &path, &root).is_err());
                assert!(!auditor::verify_inclusion(&leaf, wrong, tree_size, &path, &root));
            }
            for wrong in (0..SIZE_MAX).filter(|wrong| *wrong != tree_size) {
                // The signature proves the size, but the path does not. A path of the same shape gives the same root
                // for another size, and both verifiers accept it.
                let is_accepted = verify_inclusion(&leaf, index, wrong, &path, &root).is_ok();
                assert_eq!(
                    is_accepted,
                    auditor::verify_inclusion(&leaf, index, wrong, &path, &root)
                );
                let wrong_size_root = source.0.range_hash(0, wrong as usize);
                assert!(verify_inclusion(&leaf, index, wrong, &path, &wrong_size_root).is_err());
            }
        }
    }
}

#[test]
fn wrong_sizes_and_roots_of_a_consistency_path_are_judged_alike() {
    let source = build_tree_source();
    let mut rng = rng_for_test(3);
    let exhaustive_size = if is_debug_build() { 26 } else { 50 };
    for tree_size in (1..=SIZE_MAX).filter(|tree_size| *tree_size < 50 || tree_size % 97 == 0) {
        let new_root = source.0.range_hash(0, tree_size as usize);
        for old_size in 1..=tree_size {
            if tree_size >= exhaustive_size
                && !is_sampled(&mut rng, if tree_size < 50 { 1 } else { 32 })
            {
                continue;
            }
            let old_root = source.0.range_hash(0, old_size as usize);
            let path = consistency_path(&source, old_size, tree_size).unwrap();
            for wrong_size in 0..tree_size + 2 {
                let wrong_root = source.0.range_hash(0, wrong_size.min(SIZE_MAX) as usize);
                for (m, old, n, new) in [
                    (wrong_size, &old_root, tree_size, &new_root),
                    (old_size, &old_root, wrong_size, &new_root),
                    (old_size, &wrong_root, tree_size, &new_root),
                    (old_size, &old_root, tree_size, &wrong_root),
                    (wrong_size, &wrong_root, tree_size, &new_root),
                    (old_size, &old_root, wrong_size, &wrong_root),
                ] {
                    let is_accepted = verify_consistency(m, old, n, new, &path).is_ok();
                    assert_eq!(
                        is_accepted,
                        auditor::verify_consistency_path(m, old, n, new, &path),
                        "{m} to {n}"
                    );
                    let is_true_root = |size: u64, root: &Hash| {
                        size <= SIZE_MAX && source.0.range_hash(0, size as usize) == *root
                    };
                    assert!(
                        !is_accepted
                            || (is_true_root(m, old) && is_true_root(n, new))
                            || has_same_shape(&source, m, n, &path),
                        "{m} to {n}"
                    );
                }
            }
        }
    }
}

/// Returns true if the genuine path between these sizes has the same number of hashes. Such a path can also connect the
/// roots of other sizes.
fn has_same_shape(source: &AuditorTreeSource, old_size: u64, new_size: u64, path: &[Hash]) -> bool {
    new_size > SIZE_MAX
        || consistency_path(source, old_size, new_size)
            .is_ok_and(|genuine_path| genuine_path.len() == path.len())
}

#[test]
fn paths_that_are_short_long_swapped_or_changed_are_refused() {
    let source = build_tree_source();
    let mut rng = rng_for_test(4);
    for tree_size in 1..=SIZE_MAX {
        let new_root = source.0.range_hash(0, tree_size as usize);
        for old_size in (1..=tree_size).filter(|_| is_sampled(&mut rng, 64)).collect::<Vec<_>>() {
            let leaf = source.0.range_hash(old_size as usize - 1, old_size as usize);
            for path in
                mutated_paths(&inclusion_path(&source, old_size - 1, tree_size).unwrap(), &mut rng)
            {
                assert!(
                    verify_inclusion(&leaf, old_size - 1, tree_size, &path, &new_root).is_err()
                );
                assert!(!auditor::verify_inclusion(
                    &leaf,
                    old_size - 1,
                    tree_size,
                    &path,
                    &new_root
                ));
            }
            let old_root = source.0.range_hash(0, old_size as usize);
            for path in
                mutated_paths(&consistency_path(&source, old_size, tree_size).unwrap(), &mut rng)
            {
                assert!(
                    verify_consistency(old_size, &old_root, tree_size, &new_root, &path).is_err()
                );
                assert!(!auditor::verify_consistency_path(
                    old_size, &old_root, tree_size, &new_root, &path
                ));
            }
        }
    }
}

/// Returns the path with each possible single change.
fn mutated_paths(path: &[Hash], rng: &mut SplitMix64) -> Vec<Vec<Hash>> {
    let mut all = Vec::new();
    for i in 0..path.len() {
        let mut changed = path.to_vec();
        let mut short = path.to_vec();
        let mut swapped = path.to_vec();
        changed[i][rng.next_below(32) as usize] ^= 1 << rng.next_below(8);
        short.remove(i);
        swapped.swap(i, rng.next_below(path.len() as u64) as usize);
        all.extend([changed, short, swapped]);
    }
    for i in 0..=path.len() {
        let mut long = path.to_vec();
        long.insert(i, path.get(i.saturating_sub(1)).copied().unwrap_or([7; 32]));
        all.push(long);
    }
    all.retain(|mutated| mutated != path);
    all
}

/// Readers ask for no consistency proof between equal sizes, so only the roots can show this fork.
#[test]
fn two_roots_for_one_size_are_a_fork_without_any_proof() {
    let checkpoint_for = |leaf: &[u8]| Checkpoint {
        origin: "example.org/log".to_owned(),
        size: 1,
        root: auditor::leaf_hash(leaf),
        extensions: Vec::new(),
    };
    assert_eq!(
        compare(&checkpoint_for(b"paid"), &checkpoint_for(b"paid"), None).unwrap(),
        CheckpointRelation::Same
    );
    let error = compare(&checkpoint_for(b"paid"), &checkpoint_for(b"refunded"), None).unwrap_err();
    assert_eq!(error.code(), blockdb::Code::IntegrityViolation);
}
