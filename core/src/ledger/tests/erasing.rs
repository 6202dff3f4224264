//! Tests of erasures of single records: readers lose the documents at once, files lose them later, and everything
//! else stays as it was.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;
use crate::cases::sample;
use crate::disk::simulated::CrashMode;
use crate::proof::Positions;

/// A ledger with several segments, the last one unfinished. Files show documents as they are.
fn build(has_leaf_level: bool) -> (Bench, Ledger) {
    let mut bench = Bench::new(9_000, 512);
    bench.options.compression = Compression::None;
    let ledger = bench.create(has_leaf_level);
    for count in [3, 1, 90, 2, 40, 70, 1] {
        add(&ledger, count, document);
    }
    assert!(ledger.position().segment > 2);
    (bench, ledger)
}

/// A record whose document contains its number.
fn document(seq: u64) -> Sample {
    let mut sample = Sample::record(seq, 0);
    sample.body = mark(seq).repeat(1 + seq as usize % 5).into_bytes();
    sample
}

fn mark(seq: u64) -> String {
    format!("<document {seq}>")
}

/// Some records of each segment, and a run with headers of blocks.
fn some(ledger: &Ledger) -> Positions {
    let end_seq = ledger.position().end_seq;
    let single = (0..end_seq).filter(|seq| seq % 17 == 0 && !is_header(ledger, *seq));
    let mut positions: Positions = single.collect();
    positions.add(&Positions::from_runs([(60, 99)]));
    positions
}

/// Whether readers of all kinds find exactly the documents that are not erased.
fn assert_readers_obey(ledger: &Ledger, erased: &Positions) {
    let mut reader = ledger.reader();
    for leaf in ledger.iter(0, true) {
        let leaf = leaf.expect("readable");
        let seq = leaf.seq;
        assert_eq!(ledger.read(seq).expect("readable").as_ref(), Some(&leaf));
        assert_eq!(reader.read(seq).expect("readable").as_ref(), Some(&leaf));
        assert!(reader.seek(seq).expect("readable"));
        let borrowed = reader.borrowed(seq).expect("readable").body;
        match &leaf.slot {
            Slot::Header(_) => assert!(is_header(ledger, seq)),
            Slot::Erased(_) => {
                assert!(erased.contains(seq), "{seq}");
                assert!(matches!(borrowed, super::super::BorrowedBody::Erased), "{borrowed:?}");
                document(seq).assert_is(&leaf);
            }
            _ => {
                assert!(!erased.contains(seq), "{seq}");
                document(seq).assert_is(&leaf);
            }
        }
    }
}

/// The documents that the files contain.
fn documents_in_files(bench: &Bench) -> BTreeSet<u64> {
    let mut found = BTreeSet::new();
    for (file, bytes) in bench.files() {
        assert!(file.extension() != Some("tmp".as_ref()), "{} is left", file.display());
        let text = String::from_utf8_lossy(&bytes).into_owned();
        for part in text.split("<document ").skip(1) {
            let number = part.split('>').next().and_then(|number| number.parse::<u64>().ok());
            found.extend(number);
        }
    }
    found
}

fn assert_erased(bench: &Bench, ledger: &Ledger, erased: &Positions, hashes: &[Hash]) {
    assert_readers_obey(ledger, erased);
    assert_eq!(leaf_hashes(ledger), hashes);
    assert_sound(ledger);
    let kept = (0..hashes.len() as u64).filter(|seq| !erased.contains(*seq));
    let kept: BTreeSet<u64> = kept.filter(|seq| !is_header(ledger, *seq)).collect();
    assert_eq!(documents_in_files(bench), kept);
}

#[test]
fn an_erasure_removes_only_the_named_documents() {
    for has_leaf_level in HAS_LEAF_LEVEL {
        let (bench, ledger) = build(has_leaf_level);
        let before = ledger.sync().expect("a working disk");
        let hashes = leaf_hashes(&ledger);
        let erased = some(&ledger);
        assert_readers_obey(&ledger, &Positions::default());
        let mut begun = ledger.iter(0, true);
        begun.next().expect("a leaf").expect("readable");
        ledger.hide(&erased);
        assert_readers_obey(&ledger, &erased);
        assert_sound(&ledger);
        ledger.erase(&erased, &|| ()).expect("a sound ledger");
        ledger.show(&erased);
        assert!(ledger.hidden().is_empty());
        assert_erased(&bench, &ledger, &erased, &hashes);
        let rest = begun.map(|leaf| leaf.expect("readable"));
        assert!(
            rest.filter(|leaf| erased.contains(leaf.seq))
                .all(|leaf| leaf.body_len == 0 || !matches!(leaf.slot, Slot::Live { .. }))
        );
        // Nothing is left to do, so no file changes.
        let files = bench.files();
        ledger.erase(&erased, &|| ()).expect("a sound ledger");
        assert_eq!(bench.files(), files);
        // The restart point from before the erasure names another end of the last segment.
        for position in [before, ledger.sync().expect("a working disk")] {
            assert_erased(&bench, &bench.open(position), &erased, &hashes);
            let again = bench.open(position);
            assert_eq!(again.cut().expect("a sound ledger"), 0);
            assert_erased(&bench, &again, &erased, &hashes);
        }
        let again = bench.open(before);
        again.cut().expect("a sound ledger");
        add(&again, 5, document);
        assert_sound(&again);
        let after = again.sync().expect("a working disk");
        assert_sound(&bench.open(after));
        let again = bench.open(before);
        assert!(
            again.cut().expect("a sound ledger") > 0,
            "later blocks are removed like any others"
        );
        assert_erased(&bench, &again, &erased, &hashes);
    }
}

#[test]
fn an_erasure_can_be_interrupted_anywhere() {
    let (bench, ledger) = build(false);
    let position = ledger.sync().expect("a working disk");
    let hashes = leaf_hashes(&ledger);
    let erased = some(&ledger);
    bench.disk.sync_dir(&dir()).expect("a working disk");
    let on = |disk| {
        let mut bench = Bench::on(disk, 9_000, 512);
        bench.options.compression = Compression::None;
        bench
    };
    let erase = |bench: &Bench| {
        let ledger = bench.open(position);
        ledger.hide(&erased);
        ledger.erase(&erased, &|| ())
    };
    let before = bench.disk.process_crash_image();
    let start = before.ops();
    let whole = on(before.process_crash_image());
    let first = whole.disk.ops();
    erase(&whole).expect("a sound ledger");
    for op in sample(4, 0..whole.disk.ops() - first) {
        let crashed = on(before.process_crash_image());
        crashed.disk.crash_at(start + op);
        erase(&crashed).expect_err("the power is cut");
        for seed in 0..3 {
            let bench = on(crashed.disk.crash_image(CrashMode::M3, seed));
            let ledger = bench.open(position);
            ledger.cut().expect("whole old and whole new segments");
            assert_eq!(leaf_hashes(&ledger), hashes);
            assert_sound(&ledger);
            ledger.hide(&erased);
            ledger.erase(&erased, &|| ()).expect("a sound ledger");
            ledger.show(&erased);
            assert_erased(&bench, &ledger, &erased, &hashes);
        }
    }
}

#[test]
fn records_that_are_hidden_before_their_block_ends_never_reach_a_file() {
    let (bench, ledger) = build(false);
    let first = ledger.position().end_seq;
    let erased: Positions = [first + 1, first + 2].into_iter().collect();
    ledger.hide(&erased);
    add(&ledger, 4, document);
    let hashes = leaf_hashes(&ledger);
    assert_erased(&bench, &ledger, &erased, &hashes);
    ledger.erase(&erased, &|| ()).expect("a sound ledger");
    ledger.show(&erased);
    assert_erased(&bench, &ledger, &erased, &hashes);
}

#[test]
fn blocks_are_added_while_documents_are_removed() {
    let (bench, ledger) = build(false);
    let mut erased = some(&ledger);
    let is_done = AtomicBool::new(false);
    thread::scope(|threads| {
        threads.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                add(&ledger, 7, document);
            }
        });
        threads.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let leaf = ledger.read(51).expect("readable").expect("a leaf");
                document(51).assert_is(&leaf);
            }
        });
        ledger.hide(&erased);
        for round in 0..20 {
            ledger.erase(&erased, &|| ()).expect("a sound ledger");
            ledger.show(&erased);
            let leaf = ledger.read(0).expect("readable").expect("a leaf");
            assert!(matches!(leaf.slot, Slot::Erased(_)), "{leaf:?}");
            let last = ledger.position().end_seq - 2;
            let more: Positions = [round, last].into_iter().collect();
            ledger.hide(&more);
            erased.add(&more);
        }
        ledger.erase(&erased, &|| ()).expect("a sound ledger");
        ledger.show(&erased);
        is_done.store(true, Ordering::Relaxed);
    });
    let hashes = leaf_hashes(&ledger);
    assert_erased(&bench, &ledger, &erased, &hashes);
}

#[test]
fn a_copy_never_gets_hidden_documents() {
    for has_leaf_level in HAS_LEAF_LEVEL {
        let (_, ledger) = build(has_leaf_level);
        let hashes = leaf_hashes(&ledger);
        let erased = some(&ledger);
        ledger.hide(&erased);
        let mut other = Bench::new(9_000, 512);
        other.options.compression = Compression::None;
        let copy = other.open(LedgerPosition::default());
        copy.copy_blocks(&ledger, hashes.len() as u64).expect("a sound ledger");
        assert_erased(&other, &copy, &erased, &hashes);
    }
}

#[test]
fn an_erasure_corrects_a_wrong_byte_first() {
    let (bench, ledger) = build(false);
    let position = ledger.sync().expect("a working disk");
    let hashes = leaf_hashes(&ledger);
    let erased = some(&ledger);
    // The first segment ends before this document.
    let path = ledger.store.segment_path(2);
    let text = bench.disk.read_file(&path);
    let offset = text.windows(13).position(|bytes| bytes == b"<document 17>").expect("the mark");
    bench.disk.flip(&path, offset as u64, 1);
    let ledger = bench.open(position);
    ledger.hide(&erased);
    ledger.erase(&erased, &|| ()).expect("corrected");
    assert_erased(&bench, &ledger, &erased, &hashes);
}

#[test]
fn a_purge_can_follow_an_erasure() {
    let (bench, ledger) = build(false);
    let hashes = leaf_hashes(&ledger);
    let erased = some(&ledger);
    let before = ledger.sync().expect("a working disk");
    ledger.hide(&erased);
    ledger.erase(&erased, &|| ()).expect("a sound ledger");
    ledger.show(&erased);
    ledger.purge_bodies().expect("a sound ledger");
    assert_eq!(documents_in_files(&bench), BTreeSet::new());
    let again = bench.open(before);
    again.cut().expect("a purged ledger");
    assert_eq!(leaf_hashes(&again), hashes);
    assert_sound(&again);
}
