//! Tests of the two kinds of ledgers: new ones, and those of earlier versions, which also store the
//! hashes of their leaves (the *leaf level* of the tree). The files `N.half.dat` store the tree levels
//! halfway between those of tlog-tiles.

use super::*;
use crate::ledger::LedgerFaultKind;

/// Adds blocks of small and long documents.
fn append_blocks(ledger: &Ledger, counts: impl IntoIterator<Item = u64>) {
    for count in counts {
        append_block(ledger, count, |seq| {
            SampleLeaf::record_with_body_bytes(seq, if seq % 9 == 4 { 2_000 } else { 30 })
        });
    }
}

/// The stored levels of the tree.
fn tile_names(ledger: &Ledger) -> Vec<String> {
    let mut names = ledger.files.file_names(&ledger_dir().join("tiles")).expect("a working disk");
    names.sort();
    names
}

#[test]
fn a_new_ledger_stores_no_leaf_hashes_and_an_older_one_continues_to_store_them() {
    for (stores_leaf_hashes, expected_tile_names) in
        [(false, &["0.half.dat", "1.dat"][..]), (true, &["0.dat", "0.half.dat", "1.dat"][..])]
    {
        let fixture = LedgerFixture::new(30_000, 512);
        let mut ledger = fixture.create(stores_leaf_hashes);
        for _ in 0..4 {
            append_blocks(&ledger, [1, 90, 5]);
            ledger = fixture.open(ledger.sync().expect("a working disk"));
            ledger.truncate_to_position().expect("a whole ledger");
        }
        assert!(ledger.position().segment_number > 1);
        assert_eq!(tile_names(&ledger), expected_tile_names);
        assert_verifies(&ledger);
        // A repair keeps the kind, because it does not change the segments.
        let original_files = fixture.files();
        ledger.rebuild_tiles().expect("sound leaves");
        assert_eq!(fixture.files(), original_files);
    }
}

#[test]
fn a_segment_of_the_other_kind_is_refused_and_named() {
    let fixtures = STORES_LEAF_HASHES_CASES.map(|stores_leaf_hashes| {
        let fixture = LedgerFixture::new(3_000, 512);
        append_blocks(&fixture.create(stores_leaf_hashes), (0..9).map(|_| 9));
        fixture
    });
    let ledger = fixtures[0].create(false);
    ledger.extend_from_disk().expect("a working disk");
    let position = ledger.position();
    assert!(position.segment_number > 2);
    let path = ledger.files.segment_path(2);
    fixtures[0].disk.write_file(&path, fixtures[1].disk.read_file(&path));
    let (_, faults, _) = verify_all(&fixtures[0].open(position), 1);
    let foreign_segment_fault = faults.iter().find(|fault| fault.detail.contains("another copy"));
    let foreign_segment_fault = foreign_segment_fault.expect("the segment has other features");
    assert_eq!(
        (foreign_segment_fault.kind, &foreign_segment_fault.path, foreign_segment_fault.offset),
        (LedgerFaultKind::Damaged, &path, 20)
    );
}

#[test]
fn a_copy_has_the_bytes_that_a_ledger_of_its_kind_would_have_written() {
    let counts = [3, 1, 40, 2, 17, 200, 1, 30];
    let new_fixture = || LedgerFixture::new(30_000, 512);
    let expected_files = STORES_LEAF_HASHES_CASES.map(|stores_leaf_hashes| {
        let fixture = new_fixture();
        append_blocks(&fixture.create(stores_leaf_hashes), counts);
        fixture.files()
    });
    for source_stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        for target_stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
            // A backup can get its first blocks from a ledger of one kind and later ones from the other.
            let first_source = new_fixture().create(!source_stores_leaf_hashes);
            let later_source = new_fixture().create(source_stores_leaf_hashes);
            append_blocks(&first_source, counts[..4].iter().copied());
            append_blocks(&later_source, counts);
            let fixture = new_fixture();
            let copy = fixture.create(target_stores_leaf_hashes);
            copy.copy_blocks(&first_source, first_source.position().end_seq).expect("copied");
            let copy = fixture.open(copy.sync().expect("a working disk"));
            copy.copy_blocks(&later_source, later_source.position().end_seq).expect("copied");
            assert_eq!(copy.position().head_hash, later_source.position().head_hash);
            assert_eq!(
                fixture.files(),
                expected_files[usize::from(target_stores_leaf_hashes)],
                "from {source_stores_leaf_hashes} into {target_stores_leaf_hashes}"
            );
            assert_verifies(&copy);
        }
    }
}

#[test]
fn a_purged_ledger_is_copied_into_either_kind() {
    for source_stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let source = LedgerFixture::new(30_000, 512).create(source_stores_leaf_hashes);
        append_blocks(&source, [3, 40, 2]);
        let end = source.position();
        source.purge_bodies().expect("a sound ledger");
        for target_stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
            let copy = LedgerFixture::new(30_000, 512).create(target_stores_leaf_hashes);
            copy.copy_blocks(&source, end.end_seq).expect("copied");
            assert_eq!(assert_verifies(&copy).root, source.root().expect("a root"));
        }
    }
}
