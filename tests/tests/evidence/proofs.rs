//! Inclusion and consistency proofs, checked by the engine and by an auditor that shares no code with it. Both must
//! agree for all pairs of sizes up to 1,024, and for altered proofs.

use blockdb::proof::{
    Checkpoint, Hash, HashSource, Progress, compare, consistency_path, inclusion_path, root_at,
    verify_consistency, verify_inclusion,
};
use blockdb_tests::auditor::{self, Tree};
use blockdb_tests::is_debug_build;
use blockdb_tests::vectors::Chance;

const SIZE_MAX: u64 = 1024;

/// Provides the auditor's tree to the engine.
struct Source(Tree);

impl HashSource for Source {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        let start = (index << level) as usize;
        Ok(self.0.hash(start, start + (1 << level)))
    }
}

fn source() -> Source {
    let leaves = (0..SIZE_MAX).map(|n| auditor::leaf_hash(format!("leaf {n}").as_bytes()));
    Source(Tree::new(leaves.collect()))
}

/// Returns the random numbers of test `number`, which follow from `BLOCKDB_SEED`.
fn chance(number: u64) -> Chance {
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
    Chance::new(seed.unwrap_or(0).wrapping_mul(10).wrapping_add(number))
}

/// Selects one in `one_in` pairs. Debug builds select fewer.
fn sampled(chance: &mut Chance, one_in: u64) -> bool {
    chance.below(if is_debug_build() { 16 * one_in } else { one_in }) == 0
}

#[test]
fn all_pairs_to_1024_have_the_paths_of_the_definition_and_both_verifiers_accept_them() {
    let source = source();
    let mut chance = chance(1);
    for j in 1..=SIZE_MAX {
        let new = source.0.hash(0, j as usize);
        assert_eq!(root_at(&source, j).unwrap(), new);
        for i in 1..=j {
            if is_debug_build() && j > 32 && !sampled(&mut chance, 3) {
                continue;
            }
            let index = i - 1;
            let leaf = source.0.hash(index as usize, i as usize);
            let path = inclusion_path(&source, index, j).unwrap();
            assert_eq!(path, source.0.path(index as usize, 0, j as usize), "{index} of {j}");
            verify_inclusion(&leaf, index, j, &path, &new).unwrap();
            assert!(auditor::includes(&leaf, index, j, &path, &new), "{index} of {j}");

            let old = source.0.hash(0, i as usize);
            let path = consistency_path(&source, i, j).unwrap();
            assert_eq!(path, source.0.subproof(i as usize, 0, j as usize, true), "{i} to {j}");
            verify_consistency(i, &old, j, &new, &path).unwrap();
            assert!(auditor::continues(i, &old, j, &new, &path), "{i} to {j}");
        }
    }
}

#[test]
fn every_wrong_index_is_refused_and_every_wrong_size_unless_its_path_has_the_same_shape() {
    let source = source();
    let mut chance = chance(2);
    let all = if is_debug_build() { 36 } else { 70 };
    for j in (1..=SIZE_MAX).filter(|j| *j < 70 || j % 97 == 0) {
        let root = source.0.hash(0, j as usize);
        for index in 0..j {
            if j >= all && !sampled(&mut chance, if j < 70 { 1 } else { 32 }) {
                continue;
            }
            let leaf = source.0.hash(index as usize, index as usize + 1);
            let path = inclusion_path(&source, index, j).unwrap();
            for wrong in (0..j + 3).filter(|wrong| *wrong != index) {
                assert!(verify_inclusion(&leaf, wrong, j, &path, &root).is_err());
                assert!(!auditor::includes(&leaf, wrong, j, &path, &root));
            }
            for wrong in (0..SIZE_MAX).filter(|wrong| *wrong != j) {
                // The signature proves the size, but the path does not. A path of the same shape gives the same root
                // for another size, and both verifiers accept it.
                let holds = verify_inclusion(&leaf, index, wrong, &path, &root).is_ok();
                assert_eq!(holds, auditor::includes(&leaf, index, wrong, &path, &root));
                let own = source.0.hash(0, wrong as usize);
                assert!(verify_inclusion(&leaf, index, wrong, &path, &own).is_err());
            }
        }
    }
}

#[test]
fn wrong_sizes_and_roots_of_a_consistency_path_are_judged_alike() {
    let source = source();
    let mut chance = chance(3);
    let all = if is_debug_build() { 26 } else { 50 };
    for j in (1..=SIZE_MAX).filter(|j| *j < 50 || j % 97 == 0) {
        let new = source.0.hash(0, j as usize);
        for i in 1..=j {
            if j >= all && !sampled(&mut chance, if j < 50 { 1 } else { 32 }) {
                continue;
            }
            let old = source.0.hash(0, i as usize);
            let path = consistency_path(&source, i, j).unwrap();
            for wrong in 0..j + 2 {
                let other = source.0.hash(0, wrong.min(SIZE_MAX) as usize);
                for (m, old, n, new) in [
                    (wrong, &old, j, &new),
                    (i, &old, wrong, &new),
                    (i, &other, j, &new),
                    (i, &old, j, &other),
                    (wrong, &other, j, &new),
                    (i, &old, wrong, &other),
                ] {
                    let holds = verify_consistency(m, old, n, new, &path).is_ok();
                    assert_eq!(holds, auditor::continues(m, old, n, new, &path), "{m} to {n}");
                    let truly = |size: u64, root: &Hash| {
                        size <= SIZE_MAX && source.0.hash(0, size as usize) == *root
                    };
                    assert!(
                        !holds
                            || (truly(m, old) && truly(n, new))
                            || same_shape(&source, m, n, &path),
                        "{m} to {n}"
                    );
                }
            }
        }
    }
}

/// Returns true if the genuine path between these sizes has the same number of hashes. Such a path can also connect the
/// roots of other sizes.
fn same_shape(source: &Source, m: u64, n: u64, path: &[Hash]) -> bool {
    n > SIZE_MAX || consistency_path(source, m, n).is_ok_and(|own| own.len() == path.len())
}

#[test]
fn paths_that_are_short_long_swapped_or_changed_are_refused() {
    let source = source();
    let mut chance = chance(4);
    for j in 1..=SIZE_MAX {
        let new = source.0.hash(0, j as usize);
        for i in (1..=j).filter(|_| sampled(&mut chance, 64)).collect::<Vec<_>>() {
            let leaf = source.0.hash(i as usize - 1, i as usize);
            for path in bent(&inclusion_path(&source, i - 1, j).unwrap(), &mut chance) {
                assert!(verify_inclusion(&leaf, i - 1, j, &path, &new).is_err());
                assert!(!auditor::includes(&leaf, i - 1, j, &path, &new));
            }
            let old = source.0.hash(0, i as usize);
            for path in bent(&consistency_path(&source, i, j).unwrap(), &mut chance) {
                assert!(verify_consistency(i, &old, j, &new, &path).is_err());
                assert!(!auditor::continues(i, &old, j, &new, &path));
            }
        }
    }
}

/// Returns the path with each possible single change.
fn bent(path: &[Hash], chance: &mut Chance) -> Vec<Vec<Hash>> {
    let mut all = Vec::new();
    for at in 0..path.len() {
        let mut changed = path.to_vec();
        let mut short = path.to_vec();
        let mut swapped = path.to_vec();
        changed[at][chance.below(32) as usize] ^= 1 << chance.below(8);
        short.remove(at);
        swapped.swap(at, chance.below(path.len() as u64) as usize);
        all.extend([changed, short, swapped]);
    }
    for at in 0..=path.len() {
        let mut long = path.to_vec();
        long.insert(at, path.get(at.saturating_sub(1)).copied().unwrap_or([7; 32]));
        all.push(long);
    }
    all.retain(|bent| bent != path);
    all
}

/// Readers ask for no consistency proof between equal sizes, so only the roots can show this fork.
#[test]
fn two_roots_for_one_size_are_a_fork_without_any_proof() {
    let of = |leaf: &[u8]| Checkpoint {
        origin: "example.org/log".to_owned(),
        size: 1,
        root: auditor::leaf_hash(leaf),
        extensions: Vec::new(),
    };
    assert_eq!(compare(&of(b"paid"), &of(b"paid"), None).unwrap(), Progress::Same);
    let error = compare(&of(b"paid"), &of(b"refunded"), None).unwrap_err();
    assert_eq!(error.code(), blockdb::Code::IntegrityViolation);
}
