//! Tests that roots and tiles are those of RFC 6962 over the encoded leaves. *Half levels* are the stored
//! tree levels halfway between those of tlog-tiles, and the *leaf level* has the hashes of the leaves.

use super::*;
use crate::disk::header::{FileHeader, FileKind, HEADER_BYTES};
use crate::error::Code;
use crate::proof::{
    consistency_path, inclusion_path, root_at, verify_consistency, verify_inclusion,
};

/// The hashes of all stored levels, computed from the leaves. Every second one is a level of
/// tlog-tiles.
fn naive_stored_levels(leaves: &[Hash]) -> Vec<Vec<Hash>> {
    let mut levels = vec![leaves.to_vec()];
    loop {
        let parent_level: Vec<Hash> = levels[levels.len() - 1]
            .as_chunks::<16>()
            .0
            .iter()
            .map(|group| naive_root(group))
            .collect();
        if parent_level.is_empty() {
            return levels;
        }
        levels.push(parent_level);
    }
}

fn assert_tree(fixture: &LedgerFixture, ledger: &Ledger) {
    assert_tree_matches_hashes(fixture, ledger, &leaf_hashes(ledger));
}

/// `leaves` are the hashes of all leaves.
fn assert_tree_matches_hashes(fixture: &LedgerFixture, ledger: &Ledger, leaves: &[Hash]) {
    let (header, hash) =
        ledger.header(ledger.position().block_count - 1).expect("readable").expect("the last");
    let (last, earlier_leaves) = leaves.split_last().expect("not empty");
    assert_eq!(header.merkle_root, naive_root(earlier_leaves));
    assert_eq!(*last, hash);
    let levels = naive_stored_levels(leaves);
    let names = ["0.dat", "0.half.dat", "1.dat", "1.half.dat", "2.dat"];
    let lowest_level = usize::from(!ledger.files.tree().stores_leaf_hashes().expect("readable"));
    for (level, hashes) in levels.iter().enumerate().skip(lowest_level) {
        let file = fixture.disk.read_file(ledger_dir().join("tiles").join(names[level]));
        assert_eq!(file[64..], *hashes.as_flattened(), "level {level} of {}", leaves.len());
    }
    let tile_file_count = fixture
        .disk
        .files()
        .iter()
        .filter(|file| file.starts_with(ledger_dir().join("tiles")))
        .count();
    assert_eq!(tile_file_count, levels.len() - lowest_level);
    for (tile, hashes) in (0..).zip(leaves.chunks(256)) {
        let actual = ledger.tiles().tile(0, tile * 256, hashes.len() as u64).expect("complete");
        assert_eq!(actual, hashes.as_flattened(), "tile {tile} of {}", leaves.len());
    }
    assert_eq!(root_at(&ledger.tiles(), leaves.len() as u64).expect("whole"), naive_root(leaves));
}

#[test]
fn every_header_contains_the_root_of_all_earlier_leaves() {
    for has_leaf_level in STORES_LEAF_HASHES_CASES {
        let fixture = LedgerFixture::new(10_000, 512);
        let ledger = fixture.create(has_leaf_level);
        for count in 1..25 {
            append_block(&ledger, count, SampleLeaf::with_kind_by_seq);
            assert_tree(&fixture, &ledger);
        }
    }
}

#[test]
fn tiles_are_whole_at_and_around_their_boundaries() {
    for size in [254, 255, 256, 257, 258, 511, 512, 513, 1025] {
        let fixture = LedgerFixture::new(1 << 20, 4096);
        let ledger = fixture.open(LedgerPosition::default());
        append_block(&ledger, 100, |seq| SampleLeaf::record_with_body_bytes(seq, 10));
        // Each block has a separate header leaf.
        append_block(&ledger, size - 102, |seq| SampleLeaf::record_with_body_bytes(seq, 10));
        assert_eq!(ledger.position().end_seq, size);
        assert_tree(&fixture, &ledger);
        assert_verifies(&ledger);
    }
}

#[test]
fn the_third_level_begins_at_65536_leaves() {
    let fixture = LedgerFixture::new(1 << 20, 8192);
    let ledger = fixture.open(LedgerPosition::default());
    let mut leaves = Vec::new();
    for count in [30_000, 35_533, 1, 300] {
        append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 8));
        leaves.extend(leaf_hashes_from(&ledger, leaves.len() as u64));
        if leaves.len() > 65_000 {
            assert_tree_matches_hashes(&fixture, &ledger, &leaves);
        }
    }
    assert_eq!(ledger.position().end_seq, 65_838);
    let (summary, faults, _) = verify_all(&ledger, 2);
    assert_eq!(faults, []);
    assert_eq!(summary.root, root_at(&ledger.tiles(), 65_838).expect("whole"));
}

#[test]
fn a_reopened_ledger_continues_the_same_tree() {
    for has_leaf_level in STORES_LEAF_HASHES_CASES {
        let fixture = LedgerFixture::new(4_000, 512);
        let mut ledger = fixture.create(has_leaf_level);
        for count in (1..40).chain([300, 1, 2]) {
            assert_eq!(ledger.truncate_to_position().expect("nothing to cut"), 0);
            append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 20));
            ledger = fixture.open(ledger.sync().expect("a working disk"));
        }
        assert_eq!(ledger.files.tree().stores_leaf_hashes().expect("readable"), has_leaf_level);
        assert_tree(&fixture, &ledger);
        assert_verifies(&ledger);
    }
}

#[test]
fn proofs_are_made_of_the_tiles() {
    let fixture = LedgerFixture::new(10_000, 512);
    let ledger = fixture.open(LedgerPosition::default());
    for count in [1, 5, 250, 13, 300] {
        append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 20));
    }
    let leaves = leaf_hashes(&ledger);
    let tiles = ledger.tiles();
    let size = leaves.len() as u64;
    let root = naive_root(&leaves);
    for index in (0..size).step_by(7) {
        let path = inclusion_path(&tiles, index, size).expect("whole");
        verify_inclusion(&leaves[index as usize], index, size, &path, &root).expect("a proof");
        let old_root = naive_root(&leaves[..=index as usize]);
        let path = consistency_path(&tiles, index + 1, size).expect("whole");
        verify_consistency(index + 1, &old_root, size, &root, &path).expect("a proof");
    }
    for size in [1, 16, 17, 255, 256, 300, size as usize] {
        let root = naive_root(&leaves[..size]);
        for index in (0..size).step_by(5) {
            let path =
                inclusion_path(&tiles.proof_source(), index as u64, size as u64).expect("whole");
            verify_inclusion(&leaves[index], index as u64, size as u64, &path, &root)
                .expect("a proof of an earlier size");
        }
    }
    assert_eq!(
        tiles.tile(1, 0, 2).expect("complete"),
        naive_stored_levels(&leaves)[2].as_flattened()
    );
    tiles.tile(1, 0, 3).expect_err("not complete");
    tiles.tile(0, 0, 257).expect_err("more than a tile");
}

#[test]
fn a_ledger_without_half_levels_is_refused() {
    let fixture = LedgerFixture::new(1 << 20, 4096);
    let ledger = fixture.create(true);
    append_block(&ledger, 100, |seq| SampleLeaf::record_with_body_bytes(seq, 10));
    let position = ledger.sync().expect("a working disk");
    let [leaf_level, half_level] = [0, 1].map(|level| ledger.files.tile_path(level));
    let header = FileHeader { kind: FileKind::Tiles, owner_id: COLLECTION_ID, number: 0 };
    let mut bytes = fixture.disk.read_file(&leaf_level);
    bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
    fixture.disk.write_file(&leaf_level, bytes);
    crate::disk::Vfs::unlink(&fixture.disk, &half_level).expect("a working disk");

    let ledger = fixture.open(position);
    let read_error = ledger.files.tree().frontier(position.end_seq).map(drop).expect_err("refused");
    for error in [read_error, ledger.truncate_to_position().expect_err("refused")] {
        assert_eq!(error.code(), Code::Unsupported, "{error}");
        assert!(error.detail().contains("before the first release"), "{error}");
    }
}
