//! Tests of batches: the hashes equal those of single leaves, and appending leaves together gives
//! the same tree as one by one.

use super::super::batch::{LeafBatch, commitments, hash_leaves, parents};
use crate::proof::*;

/// Distinct leaf hashes.
fn numbered_leaf_hashes(count: u64) -> Vec<Hash> {
    (0..count).map(|number| hash_leaf(&number.to_le_bytes())).collect()
}

#[test]
fn leaves_appended_together_give_the_tree_that_they_give_one_by_one() {
    let hashes = numbered_leaf_hashes(150);
    for start in (0..40).chain([63, 64, 65]) {
        for end in (start..start + 35).chain([start + 64, 150]) {
            let mut one_by_one = Frontier::new();
            one_by_one.extend(&hashes[..start]);
            let mut batched = one_by_one.clone();
            let mut expected = Vec::new();
            let mut actual = Vec::new();
            for hash in &hashes[start..end] {
                one_by_one
                    .push_with(*hash, |level, index, hash| expected.push((level, index, *hash)));
            }
            batched.extend_with(&hashes[start..end], |level, first_index, hashes| {
                actual
                    .extend((first_index..).zip(hashes).map(|(index, hash)| (level, index, *hash)));
            });
            expected.sort_unstable();
            assert!(actual == expected, "other nodes from {start} to {end}");
            assert_eq!(batched, one_by_one, "from {start} to {end}");
        }
    }
}

#[test]
fn hashes_of_a_batch_are_those_of_its_members() {
    let bodies: Vec<Vec<u8>> = (0..100).map(|length| vec![length as u8; 7 * length]).collect();
    let salts: Vec<[u8; 16]> = (0..100).map(|number| [number; 16]).collect();
    let actual = commitments(salts.iter().zip(&bodies).map(|(salt, body)| (salt, &body[..])));
    let expected: Vec<Hash> =
        salts.iter().zip(&bodies).map(|(salt, body)| commitment(salt, body)).collect();
    assert_eq!(actual, expected);

    let header = |id| BlockHeader {
        id,
        previous_hash: [1; 32],
        first_seq: id * 1000,
        count: 999,
        merkle_root: [2; 32],
        timestamp: id as i64,
    };
    let leaves: Vec<Leaf> =
        (0..40).map(|id| Leaf::decode(&header(id).leaf([3; 16], id)).unwrap()).collect();
    let encoded: Vec<Vec<u8>> = leaves.iter().map(Leaf::encode).collect();
    let expected: Vec<Hash> = encoded.iter().map(|leaf| hash_leaf(leaf)).collect();
    assert_eq!(hash_leaves(encoded.iter().map(|leaf| &leaf[..])), expected);
    let mut batch = LeafBatch::default();
    for (leaf, encoded) in leaves.iter().zip(&encoded) {
        assert_eq!(batch.push(&leaf.as_ref()), encoded.len());
    }
    assert!(batch.leaves().eq(encoded.iter().map(|leaf| &leaf[..])));
    let mut actual = vec![[9; 32]];
    batch.hash_into(&mut actual);
    assert_eq!((actual[0], &actual[1..], batch.len()), ([9; 32], &expected[..], 0));

    let pairs = expected.as_chunks().0.iter().map(|[left, right]| hash_node(left, right));
    assert_eq!(parents(&expected[..39]), pairs.take(19).collect::<Vec<_>>());
}
