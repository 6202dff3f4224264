//! Tests of erasures of single records: readers lose the documents at once, files lose them later, and everything
//! else stays as it was.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use blockdb_test_support::threads::SetFlagOnDrop;

use super::*;
use crate::cases::sample_of_cases;
use crate::disk::simulated::CrashMode;
use crate::proof::Positions;

/// A ledger with several segments, the last one unfinished. Files show documents as they are.
fn build_ledger(stores_leaf_hashes: bool) -> (LedgerFixture, Ledger) {
    // The arguments are the bytes of a segment and of a frame.
    let mut fixture = LedgerFixture::new(9_000, 512);
    fixture.options.compression = Compression::None;
    let ledger = fixture.create(stores_leaf_hashes);
    for count in [3, 1, 90, 2, 40, 70, 1] {
        append_block(&ledger, count, marked_record);
    }
    assert!(ledger.position().segment_number > 2);
    (fixture, ledger)
}

/// A record whose document contains its number.
fn marked_record(seq: u64) -> SampleLeaf {
    let mut sample = SampleLeaf::record_with_body_bytes(seq, 0);
    sample.body = marker_text(seq).repeat(1 + seq as usize % 5).into_bytes();
    sample
}

fn marker_text(seq: u64) -> String {
    format!("<document {seq}>")
}

/// Some records of each segment, and a run with headers of blocks.
fn positions_to_erase(ledger: &Ledger) -> Positions {
    let end_seq = ledger.position().end_seq;
    let single_seqs = (0..end_seq).filter(|seq| seq % 17 == 0 && !is_header_leaf(ledger, *seq));
    let mut positions: Positions = single_seqs.collect();
    positions.add(&Positions::from_runs([(60, 99)]));
    positions
}

/// Asserts that readers of all kinds find exactly the documents that are not erased.
fn assert_readers_hide_erased(ledger: &Ledger, erased: &Positions) {
    let mut reader = ledger.reader();
    // The arguments are the first sequence number, and whether bodies are read.
    for leaf in ledger.iter(0) {
        let leaf = leaf.expect("readable");
        let seq = leaf.seq;
        assert_eq!(ledger.read(seq).expect("readable").as_ref(), Some(&leaf));
        assert_eq!(reader.read(seq).expect("readable").as_ref(), Some(&leaf));
        assert!(reader.seek(seq).expect("readable"));
        let borrowed = reader.borrowed_leaf(seq).expect("readable").body;
        match &leaf.body_slot {
            LedgerBodySlot::Header(_) => assert!(is_header_leaf(ledger, seq)),
            LedgerBodySlot::Erased(_) => {
                assert!(erased.contains(seq), "{seq}");
                assert!(matches!(borrowed, super::super::BorrowedBody::Erased), "{borrowed:?}");
                marked_record(seq).assert_matches(&leaf);
            }
            _ => {
                assert!(!erased.contains(seq), "{seq}");
                marked_record(seq).assert_matches(&leaf);
            }
        }
    }
}

/// The documents that the files contain.
fn documents_in_files(fixture: &LedgerFixture) -> BTreeSet<u64> {
    let mut seqs = BTreeSet::new();
    for (file, bytes) in fixture.files() {
        assert!(file.extension() != Some("tmp".as_ref()), "{} is left", file.display());
        let text = String::from_utf8_lossy(&bytes).into_owned();
        for part in text.split("<document ").skip(1) {
            let number = part.split('>').next().and_then(|number| number.parse::<u64>().ok());
            seqs.extend(number);
        }
    }
    seqs
}

fn assert_erased(fixture: &LedgerFixture, ledger: &Ledger, erased: &Positions, hashes: &[Hash]) {
    assert_readers_hide_erased(ledger, erased);
    assert_eq!(leaf_hashes(ledger), hashes);
    assert_verifies(ledger);
    let remaining = (0..hashes.len() as u64).filter(|seq| !erased.contains(*seq));
    let remaining: BTreeSet<u64> = remaining.filter(|seq| !is_header_leaf(ledger, *seq)).collect();
    assert_eq!(documents_in_files(fixture), remaining);
}

#[test]
fn an_erasure_removes_only_the_named_documents() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let (fixture, ledger) = build_ledger(stores_leaf_hashes);
        let position_before = ledger.sync().expect("a working disk");
        let hashes = leaf_hashes(&ledger);
        let erased = positions_to_erase(&ledger);
        assert_readers_hide_erased(&ledger, &Positions::default());
        let mut open_iter = ledger.iter(0);
        open_iter.next().expect("a leaf").expect("readable");
        ledger.hide_records(&erased);
        assert_readers_hide_erased(&ledger, &erased);
        assert_verifies(&ledger);
        // The callback is called after each rewritten segment.
        ledger.erase(&erased, &|| ()).expect("a sound ledger");
        ledger.unhide_records(&erased);
        assert!(ledger.hidden_positions().is_empty());
        assert_erased(&fixture, &ledger, &erased, &hashes);
        let rest = open_iter.map(|leaf| leaf.expect("readable"));
        assert!(rest.filter(|leaf| erased.contains(leaf.seq)).all(
            |leaf| leaf.body_len == 0 || !matches!(leaf.body_slot, LedgerBodySlot::Live { .. })
        ));
        // Nothing is left to do, so no file changes.
        let files = fixture.files();
        ledger.erase(&erased, &|| ()).expect("a sound ledger");
        assert_eq!(fixture.files(), files);
        // The restart point from before the erasure names another end of the last segment.
        for position in [position_before, ledger.sync().expect("a working disk")] {
            assert_erased(&fixture, &fixture.open(position), &erased, &hashes);
            let reopened = fixture.open(position);
            assert_eq!(reopened.truncate_to_position().expect("a sound ledger"), 0);
            assert_erased(&fixture, &reopened, &erased, &hashes);
        }
        let reopened = fixture.open(position_before);
        reopened.truncate_to_position().expect("a sound ledger");
        append_block(&reopened, 5, marked_record);
        assert_verifies(&reopened);
        let position_after = reopened.sync().expect("a working disk");
        assert_verifies(&fixture.open(position_after));
        let reopened = fixture.open(position_before);
        assert!(
            reopened.truncate_to_position().expect("a sound ledger") > 0,
            "later blocks are removed like any others"
        );
        assert_erased(&fixture, &reopened, &erased, &hashes);
    }
}

#[test]
fn an_erasure_can_be_interrupted_anywhere() {
    let (fixture, ledger) = build_ledger(false);
    let position = ledger.sync().expect("a working disk");
    let hashes = leaf_hashes(&ledger);
    let erased = positions_to_erase(&ledger);
    fixture.disk.sync_dir(&ledger_dir()).expect("a working disk");
    let fixture_on = |disk| {
        let mut fixture = LedgerFixture::on_disk(disk, 9_000, 512);
        fixture.options.compression = Compression::None;
        fixture
    };
    let erase = |fixture: &LedgerFixture| {
        let ledger = fixture.open(position);
        ledger.hide_records(&erased);
        ledger.erase(&erased, &|| ())
    };
    let disk_before = fixture.disk.process_crash_image();
    let ops_before_crash_run = disk_before.op_count();
    let uninterrupted = fixture_on(disk_before.process_crash_image());
    let ops_before_full_run = uninterrupted.disk.op_count();
    erase(&uninterrupted).expect("a sound ledger");
    for op in sample_of_cases(4, 0..uninterrupted.disk.op_count() - ops_before_full_run) {
        let crashed = fixture_on(disk_before.process_crash_image());
        crashed.disk.crash_at_op(ops_before_crash_run + op);
        erase(&crashed).expect_err("the power is cut");
        for seed in 0..3 {
            let fixture = fixture_on(crashed.disk.crash_image(CrashMode::LostDirEntries, seed));
            let ledger = fixture.open(position);
            ledger.truncate_to_position().expect("whole old and whole new segments");
            assert_eq!(leaf_hashes(&ledger), hashes);
            assert_verifies(&ledger);
            ledger.hide_records(&erased);
            ledger.erase(&erased, &|| ()).expect("a sound ledger");
            ledger.unhide_records(&erased);
            assert_erased(&fixture, &ledger, &erased, &hashes);
        }
    }
}

#[test]
fn records_that_are_hidden_before_their_block_ends_never_reach_a_file() {
    let (fixture, ledger) = build_ledger(false);
    let first_seq = ledger.position().end_seq;
    let erased: Positions = [first_seq + 1, first_seq + 2].into_iter().collect();
    ledger.hide_records(&erased);
    append_block(&ledger, 4, marked_record);
    let hashes = leaf_hashes(&ledger);
    assert_erased(&fixture, &ledger, &erased, &hashes);
    ledger.erase(&erased, &|| ()).expect("a sound ledger");
    ledger.unhide_records(&erased);
    assert_erased(&fixture, &ledger, &erased, &hashes);
}

#[test]
fn blocks_are_added_while_documents_are_removed() {
    let (fixture, ledger) = build_ledger(false);
    let mut erased = positions_to_erase(&ledger);
    let is_done = AtomicBool::new(false);
    thread::scope(|threads| {
        let _stop_threads = SetFlagOnDrop(&is_done);
        threads.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                append_block(&ledger, 7, marked_record);
            }
        });
        threads.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let leaf = ledger.read(51).expect("readable").expect("a leaf");
                marked_record(51).assert_matches(&leaf);
            }
        });
        ledger.hide_records(&erased);
        for round in 0..20 {
            ledger.erase(&erased, &|| ()).expect("a sound ledger");
            ledger.unhide_records(&erased);
            let leaf = ledger.read(0).expect("readable").expect("a leaf");
            assert!(matches!(leaf.body_slot, LedgerBodySlot::Erased(_)), "{leaf:?}");
            let last_record_seq = ledger.position().end_seq - 2;
            let new_positions: Positions = [round, last_record_seq].into_iter().collect();
            ledger.hide_records(&new_positions);
            erased.add(&new_positions);
        }
        ledger.erase(&erased, &|| ()).expect("a sound ledger");
        ledger.unhide_records(&erased);
    });
    let hashes = leaf_hashes(&ledger);
    assert_erased(&fixture, &ledger, &erased, &hashes);
}

#[test]
fn a_copy_never_gets_hidden_documents() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let (_, ledger) = build_ledger(stores_leaf_hashes);
        let hashes = leaf_hashes(&ledger);
        let erased = positions_to_erase(&ledger);
        ledger.hide_records(&erased);
        let mut copy_fixture = LedgerFixture::new(9_000, 512);
        copy_fixture.options.compression = Compression::None;
        let copy = copy_fixture.open(LedgerPosition::default());
        copy.copy_blocks(&ledger, hashes.len() as u64).expect("a sound ledger");
        assert_erased(&copy_fixture, &copy, &erased, &hashes);
    }
}

#[test]
fn an_erasure_corrects_a_wrong_byte_first() {
    let (fixture, ledger) = build_ledger(false);
    let position = ledger.sync().expect("a working disk");
    let hashes = leaf_hashes(&ledger);
    let erased = positions_to_erase(&ledger);
    // The first segment ends before this document.
    let path = ledger.files.segment_path(2);
    let segment_bytes = fixture.disk.read_file(&path);
    let offset =
        segment_bytes.windows(13).position(|bytes| bytes == b"<document 17>").expect("the mark");
    fixture.disk.flip_bits(&path, offset as u64, 1);
    let ledger = fixture.open(position);
    ledger.hide_records(&erased);
    ledger.erase(&erased, &|| ()).expect("corrected");
    assert_erased(&fixture, &ledger, &erased, &hashes);
}

#[test]
fn a_purge_can_follow_an_erasure() {
    let (fixture, ledger) = build_ledger(false);
    let hashes = leaf_hashes(&ledger);
    let erased = positions_to_erase(&ledger);
    let position_before = ledger.sync().expect("a working disk");
    ledger.hide_records(&erased);
    ledger.erase(&erased, &|| ()).expect("a sound ledger");
    ledger.unhide_records(&erased);
    ledger.purge_bodies().expect("a sound ledger");
    assert_eq!(documents_in_files(&fixture), BTreeSet::new());
    let reopened = fixture.open(position_before);
    reopened.truncate_to_position().expect("a purged ledger");
    assert_eq!(leaf_hashes(&reopened), hashes);
    assert_verifies(&reopened);
}
