//! Tests of purges: every body is erased, and all proofs stay valid.

use std::sync::Mutex;
use std::time::Duration;

use blockdb_test_support::wait;

use super::*;
use crate::cases::sample;
use crate::disk::simulated::OpKind;
use crate::error::Code;

fn build(bench: &Bench) -> (Ledger, LedgerPosition) {
    build_with(bench, false)
}

/// [`build`] for a ledger that stores its leaf level or not.
fn build_with(bench: &Bench, has_leaf_level: bool) -> (Ledger, LedgerPosition) {
    let ledger = bench.create(has_leaf_level);
    for count in [3, 1, 90, 2, 4, 70, 1] {
        add(&ledger, count, Sample::any);
    }
    let position = ledger.sync().expect("a working disk");
    assert!(position.segment > 2);
    (ledger, position)
}

fn assert_purged(bench: &Bench, ledger: &Ledger, hashes: &[Hash]) {
    assert_eq!(leaf_hashes(ledger), hashes);
    for leaf in ledger.iter(0, true) {
        let leaf = leaf.expect("readable");
        assert_eq!(ledger.read(leaf.seq).expect("readable").as_ref(), Some(&leaf));
        match leaf.slot {
            Slot::Header(_) => {}
            Slot::Erased(_) => Sample::any(leaf.seq).assert_is(&leaf),
            slot => panic!("leaf {} still has {slot:?}", leaf.seq),
        }
    }
    for file in bench.disk.files() {
        assert!(file.extension() != Some("tmp".as_ref()), "{} is left", file.display());
        let bytes = bench.disk.read_file(&file);
        assert!(!bytes.windows(9).any(|bytes| bytes == b"quick bro"), "{}", file.display());
    }
    assert_sound(ledger);
}

#[test]
fn a_purge_keeps_leaves_root_and_tiles() {
    for has_leaf_level in HAS_LEAF_LEVEL {
        assert_purge_keeps_the_tree(has_leaf_level);
    }
}

fn assert_purge_keeps_the_tree(has_leaf_level: bool) {
    let bench = Bench::new(20_000, 512);
    let (ledger, before) = build_with(&bench, has_leaf_level);
    let hashes = leaf_hashes(&ledger);
    let summary = assert_sound(&ledger);
    let iter = ledger.iter(0, true);
    ledger.purge_bodies().expect("a sound ledger");
    assert_purged(&bench, &ledger, &hashes);
    assert_eq!(assert_sound(&ledger), summary);
    drop(iter);
    let bytes = ledger.bytes_on_disk();
    ledger.purge_bodies().expect("nothing left to do");
    assert_eq!(ledger.bytes_on_disk(), bytes);
    // A restart point from before the purge remains valid.
    for position in [before, ledger.sync().expect("a working disk")] {
        let again = bench.open(position);
        assert_eq!(again.cut().expect("a purged ledger"), 0);
        assert_purged(&bench, &again, &hashes);
    }
    let again = bench.open(before);
    again.cut().expect("a purged ledger");
    add(&again, 3, Sample::any);
    assert_sound(&again);
    let after = again.sync().expect("a working disk");
    assert_sound(&bench.open(after));
    // Blocks appended after the purge are removed like any others.
    let again = bench.open(before);
    assert!(again.cut().expect("a purged ledger") > 0);
    assert_purged(&bench, &again, &hashes);
}

#[test]
fn a_purge_may_be_interrupted_anywhere() {
    let bench = Bench::new(20_000, 512);
    let (ledger, position) = build(&bench);
    let hashes = leaf_hashes(&ledger);
    bench.disk.sync_dir(&dir()).expect("a working disk");
    let before = bench.disk.process_crash_image();
    let start = before.ops();
    let whole = Bench::on(before.clone(), 20_000, 512);
    let whole = Bench::on(whole.disk.process_crash_image(), 20_000, 512);
    let first = whole.disk.ops();
    whole.open(position).purge_bodies().expect("a sound ledger");
    let count = whole.disk.ops() - first;
    for op in sample(4, 0..count) {
        let crashed = Bench::on(before.process_crash_image(), 20_000, 512);
        crashed.disk.crash_at(start + op);
        crashed.open(position).purge_bodies().expect_err("the power is cut");
        for seed in 0..3 {
            let image = crashed.disk.crash_image(crate::disk::simulated::CrashMode::M3, seed);
            let bench = Bench::on(image, 20_000, 512);
            let ledger = bench.open(position);
            ledger.cut().expect("whole old and whole new segments");
            assert_eq!(leaf_hashes(&ledger), hashes);
            assert_sound(&ledger);
            ledger.purge_bodies().expect("a sound ledger");
            assert_purged(&bench, &ledger, &hashes);
        }
    }
}

#[test]
fn a_purge_whose_folder_sync_fails_keeps_the_leaves_readable_and_its_retry_is_durable() {
    let rehearsal = Bench::new(20_000, 512);
    let (ledger, _) = build(&rehearsal);
    let hashes = leaf_hashes(&ledger);
    rehearsal.disk.record_trace(true);
    ledger.purge_bodies().expect("a sound ledger");
    let last_sync = rehearsal.disk.trace().into_iter().rfind(|op| op.kind == OpKind::SyncDir);

    let bench = Bench::new(20_000, 512);
    let (ledger, position) = build(&bench);
    let fault = crate::disk::simulated::Fault::Once(std::io::ErrorKind::Other);
    bench.disk.fail_at(last_sync.expect("a purge syncs the folder").index, fault);
    ledger.purge_bodies().expect_err("the sync fails");
    assert_purged(&bench, &ledger, &hashes);

    ledger.purge_bodies().expect("a working disk");
    for seed in 0..8 {
        let image = bench.disk.crash_image(crate::disk::simulated::CrashMode::M3, seed);
        let restarted = Bench::on(image, 20_000, 512);
        assert_purged(&restarted, &restarted.open(position), &hashes);
    }
}

#[test]
fn a_purge_refuses_blocks_that_differ_from_the_tiles() {
    for (has_leaf_level, tiles, index) in
        [(true, "tiles/0.dat", 50), (false, "tiles/0.half.dat", 3)]
    {
        let bench = Bench::new(20_000, 512);
        let (ledger, position) = build_with(&bench, has_leaf_level);
        let hashes = leaf_hashes(&ledger);
        let path = dir().join(tiles);
        let offset = 64 + 32 * index;
        bench.disk.flip(&path, offset, 1);
        let ledger = bench.open(position);
        assert_eq!(ledger.purge_bodies().expect_err("damage").code(), Code::Corrupt);
        for file in bench.disk.files() {
            assert!(file.extension() != Some("tmp".as_ref()), "{} is left", file.display());
        }
        bench.disk.flip(&path, offset, 1);
        let ledger = bench.open(position);
        ledger.purge_bodies().expect("repaired");
        assert_purged(&bench, &ledger, &hashes);
    }
}

#[test]
fn a_purge_erases_the_segments_after_one_whose_header_is_damaged() {
    let bench = Bench::new(20_000, 512);
    let (ledger, position) = build(&bench);
    let hashes = leaf_hashes(&ledger);
    let damaged = ledger.store.segment_path(1);
    let flip = || (40..44).for_each(|offset| bench.disk.flip(&damaged, offset, 1));
    flip();
    let ledger = bench.open(position);
    ledger.purge_bodies().expect_err("damage");
    let last = ledger.read(position.end_seq - 2).expect("readable").expect("a leaf");
    assert!(matches!(last.slot, Slot::Erased(_)), "{last:?}");
    // The damaged segment was not changed.
    flip();
    let ledger = bench.open(position);
    ledger.purge_bodies().expect("repaired");
    assert_purged(&bench, &ledger, &hashes);
}

#[test]
fn a_purge_corrects_a_wrong_byte_first() {
    let bench = Bench::new(20_000, 512);
    let (ledger, position) = build(&bench);
    let hashes = leaf_hashes(&ledger);
    let damaged = ledger.store.segment_path(1);
    let middle = bench.disk.read_file(&damaged).len() as u64 / 2;
    bench.disk.flip(&damaged, middle, 1);
    let ledger = bench.open(position);
    ledger.purge_bodies().expect("corrected");
    assert_purged(&bench, &ledger, &hashes);
}

#[test]
fn leaves_and_their_hashes_are_readable_while_a_purge_replaces_the_files() {
    let bench = Bench::new(6_000, 300);
    let writer = bench.open(LedgerPosition::default());
    for _ in 0..30 {
        add(&writer, 5, |seq| Sample::record(seq, 200));
    }
    let hashes = leaf_hashes(&writer);
    let end = writer.position();
    // This ledger has nothing in its cache.
    let ledger = Arc::new(bench.open(end));
    let mut begun = ledger.iter(0, true);
    begun.next().expect("a leaf").expect("readable");
    // After each rename the new file exists, but the purge has not published it yet.
    let readers: Arc<Mutex<Vec<_>>> = Arc::default();
    let from = ledger.clone();
    let into = readers.clone();
    bench.disk.observe(Some(Arc::new(move |_, op| {
        if op.kind == OpKind::SyncDir {
            let from = from.clone();
            into.lock().unwrap().push(std::thread::spawn(move || {
                (from.tiles().tile(0, 0, end.end_seq), leaf_hashes(&from))
            }));
            // The disk is slow at this point. The other thread must succeed whenever it runs.
            wait::let_time_pass(Duration::from_millis(20));
        }
    })));
    ledger.purge_bodies().expect("a sound ledger");
    bench.disk.observe(None);
    let readers = std::mem::take(&mut *readers.lock().unwrap());
    assert_eq!(readers.len(), end.segment as usize);
    for reader in readers {
        let (tile, read) = reader.join().unwrap();
        assert_eq!(tile.expect("readable"), hashes.as_flattened());
        assert_eq!(read, hashes);
    }
    let seqs = begun.map(|leaf| leaf.expect("readable").seq);
    assert!(seqs.eq(1..end.end_seq), "an iterator continues in the new files");
}
