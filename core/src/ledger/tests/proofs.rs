//! Tests of proofs from ledgers that do not store leaf hashes. All are compared with those of a plain
//! Merkle tree. A *half tile* is a subtree over 16 hashes, half as high as a tile of tlog-tiles.

use super::*;
use crate::cases::sample_of_cases;
use crate::error::Code;
use crate::ledger::format::block::FrameKind;
use crate::ledger::format::footer::BlockTarget;
use crate::proof::{consistency_path, inclusion_path, root_at, verify_consistency};

/// A direct implementation of RFC 6962 section 2.1.1.
fn naive_inclusion_path(leaves: &[Hash], index: usize) -> Vec<Hash> {
    if leaves.len() < 2 {
        return Vec::new();
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    let (mut path, sibling) = match index < left.len() {
        true => (naive_inclusion_path(left, index), right),
        false => (naive_inclusion_path(right, index - left.len()), left),
    };
    path.push(naive_root(sibling));
    path
}

/// Compares the proofs of the first `size` leaves.
fn assert_proofs(ledger: &Ledger, leaves: &[Hash], size: usize) {
    let tiles = ledger.tiles();
    let tree_size = size as u64;
    assert_eq!(root_at(&tiles, tree_size).expect("readable"), naive_root(&leaves[..size]));
    for index in [0, size / 2, size * 5 % 7 * size / 7, size - 1] {
        let path =
            inclusion_path(&tiles.proof_source(), index as u64, tree_size).expect("readable");
        assert_eq!(path, naive_inclusion_path(&leaves[..size], index), "leaf {index} of {size}");
    }
}

/// The length of the document of leaf `seq`.
type BodyLenFn = fn(u64) -> usize;

const SMALL_BODIES: BodyLenFn = |_| 40;
const LONG_BODIES: BodyLenFn = |_| 1_500;
const MIXED_BODIES: BodyLenFn = |seq| [0, 1_023, 40, 1_024, 5_000][seq as usize % 5];

#[test]
fn proofs_of_every_size_are_those_of_a_plain_tree_for_small_long_mixed_and_erased_documents() {
    for (body_bytes, is_purged) in [
        (SMALL_BODIES, false),
        (LONG_BODIES, false),
        (MIXED_BODIES, false),
        (SMALL_BODIES, true),
        (MIXED_BODIES, true),
    ] {
        let fixture = LedgerFixture::new(60_000, 4096);
        let writer = fixture.open(LedgerPosition::default());
        let mut leaves = Vec::new();
        for count in [1, 2, 3, 1, 1, 17, 1, 40, 5, 2, 100, 31, 1, 1, 64] {
            append_block(&writer, count, |seq| {
                SampleLeaf::record_with_body_bytes(seq, body_bytes(seq))
            });
            leaves.extend(leaf_hashes_from(&writer, leaves.len() as u64));
            // The last half tile has another width after each block.
            assert_proofs(&writer, &leaves, leaves.len());
        }
        if is_purged {
            writer.purge_bodies().expect("a sound ledger");
        }
        // This ledger has nothing in its cache.
        let ledger = fixture.open(writer.position());
        for size in sample_of_cases(4, 1..=leaves.len()) {
            assert_proofs(&ledger, &leaves, size);
        }
        let size = leaves.len() as u64;
        let root = naive_root(&leaves);
        for old_size in sample_of_cases(7, 1..leaves.len()) {
            let path = consistency_path(&ledger.tiles(), old_size as u64, size).expect("readable");
            let old_root = naive_root(&leaves[..old_size]);
            verify_consistency(old_size as u64, &old_root, size, &root, &path).expect("a proof");
        }
    }
}

/// Damages every body frame of a ledger with one segment.
fn damage_bodies(fixture: &LedgerFixture, ledger: &Ledger, position: LedgerPosition) {
    let path = ledger.files.segment_path(position.segment_number);
    let view = ledger.files.indexed_view().expect("readable");
    for id in 0..position.block_count {
        // The head of a block is its stored prefix: the header fields and the directory of its frames.
        let (head, address) =
            ledger.files.find_block(&view, BlockTarget::Block(id)).expect("readable");
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let last_byte_offset = address.offset + frame.offset + frame.stored_bytes as u64 - 1;
            fixture.disk.flip_bits(&path, last_byte_offset, 1);
        }
    }
}

#[test]
fn a_proof_reads_no_long_document() {
    let fixture = LedgerFixture::new(1 << 20, 4096);
    let ledger = fixture.open(LedgerPosition::default());
    for count in [3, 40, 7] {
        append_block(&ledger, count, |seq| {
            SampleLeaf::record_with_body_bytes(seq, LONG_BODIES(seq))
        });
    }
    let leaves = leaf_hashes(&ledger);
    let position = ledger.position();
    damage_bodies(&fixture, &ledger, position);
    let ledger = fixture.open(position);
    ledger.read(5).expect_err("its document is damaged");
    (1..=leaves.len()).for_each(|size| assert_proofs(&ledger, &leaves, size));
}

#[test]
fn damaged_documents_do_not_prevent_new_blocks() {
    for count in 1..35 {
        let fixture = LedgerFixture::new(1 << 20, 512);
        let ledger = fixture.open(LedgerPosition::default());
        for count in [count, 2] {
            append_block(&ledger, count, |seq| {
                SampleLeaf::record_with_body_bytes(seq, SMALL_BODIES(seq))
            });
        }
        let leaves = leaf_hashes(&ledger);
        let position = ledger.position();
        damage_bodies(&fixture, &ledger, position);
        let ledger = fixture.open(position);
        ledger.truncate_to_position().expect("whole files");
        let root = ledger.root().expect("the last leaves have their commitments");
        assert_eq!(root, naive_root(&leaves));
        append_block(&ledger, 3, |seq| SampleLeaf::record_with_body_bytes(seq, SMALL_BODIES(seq)));
        let added_hashes = leaf_hashes_from(&ledger, position.end_seq);
        let root = naive_root(&[leaves, added_hashes].concat());
        assert_eq!(ledger.root().expect("readable"), root);
    }
}

/// A signer needs these proofs. If they failed, nothing could be written any more.
#[test]
fn damaged_documents_do_not_prevent_consistency_proofs_between_the_ends_of_blocks() {
    let fixture = LedgerFixture::new(1 << 20, 512);
    let ledger = fixture.open(LedgerPosition::default());
    let mut block_end_seqs = Vec::new();
    for count in [3, 40, 20, 1, 33, 64] {
        append_block(&ledger, count, |seq| {
            SampleLeaf::record_with_body_bytes(seq, SMALL_BODIES(seq))
        });
        block_end_seqs.push(ledger.position().end_seq);
    }
    let leaves = leaf_hashes(&ledger);
    let position = ledger.position();
    damage_bodies(&fixture, &ledger, position);
    let ledger = fixture.open(position);
    for (index, new_size) in block_end_seqs.iter().enumerate() {
        for old_size in &block_end_seqs[..index] {
            let path = consistency_path(&ledger.tiles(), *old_size, *new_size)
                .expect("it needs no document");
            let [old_root, root] =
                [old_size, new_size].map(|size| naive_root(&leaves[..*size as usize]));
            verify_consistency(*old_size, &old_root, *new_size, &root, &path).expect("a proof");
        }
    }
}

#[test]
fn a_wrong_hash_of_any_leaf_is_found_before_it_is_exported() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let ledger = LedgerFixture::new(1 << 20, 512).create(stores_leaf_hashes);
        for count in [20, 1, 28] {
            append_block(&ledger, count, |seq| {
                SampleLeaf::record_with_body_bytes(seq, SMALL_BODIES(seq))
            });
            let mut hashes = leaf_hashes(&ledger);
            let tiles = ledger.tiles();
            for seq in 0..hashes.len() {
                tiles.check_tile(0, 0, &hashes).expect("they are right");
                hashes[seq][0] ^= 1;
                let error = tiles.check_tile(0, 0, &hashes).expect_err("one is wrong");
                assert_eq!(error.code(), Code::Corrupt, "leaf {seq}: {error}");
                hashes[seq][0] ^= 1;
            }
        }
    }
}
