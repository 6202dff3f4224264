//! Tests of purges: every body is erased, and all proofs stay valid.

use std::sync::Mutex;
use std::time::Duration;

use blockdb_test_support::wait;

use super::*;
use crate::cases::sample;
use crate::disk::simulated::DiskOpKind;
use crate::error::Code;

fn build(fixture: &LedgerFixture) -> (Ledger, LedgerPosition) {
    build_with(fixture, false)
}

/// [`build`] for a ledger that stores its leaf level or not.
fn build_with(fixture: &LedgerFixture, has_leaf_level: bool) -> (Ledger, LedgerPosition) {
    let ledger = fixture.create(has_leaf_level);
    for count in [3, 1, 90, 2, 4, 70, 1] {
        append_block(&ledger, count, SampleLeaf::mixed);
    }
    let position = ledger.sync().expect("a working disk");
    assert!(position.segment > 2);
    (ledger, position)
}

fn assert_purged(fixture: &LedgerFixture, ledger: &Ledger, hashes: &[Hash]) {
    assert_eq!(leaf_hashes(ledger), hashes);
    for leaf in ledger.iter(0, true) {
        let leaf = leaf.expect("readable");
        assert_eq!(ledger.read(leaf.seq).expect("readable").as_ref(), Some(&leaf));
        match leaf.slot {
            BodySlot::Header(_) => {}
            BodySlot::Erased(_) => SampleLeaf::mixed(leaf.seq).assert_matches(&leaf),
            slot => panic!("leaf {} still has {slot:?}", leaf.seq),
        }
    }
    for file in fixture.disk.files() {
        assert!(file.extension() != Some("tmp".as_ref()), "{} is left", file.display());
        let bytes = fixture.disk.read_file(&file);
        assert!(!bytes.windows(9).any(|bytes| bytes == b"quick bro"), "{}", file.display());
    }
    assert_verifies(ledger);
}

#[test]
fn a_purge_keeps_leaves_root_and_tiles() {
    for has_leaf_level in LEAF_LEVEL_CASES {
        assert_purge_keeps_the_tree(has_leaf_level);
    }
}

fn assert_purge_keeps_the_tree(has_leaf_level: bool) {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, before) = build_with(&fixture, has_leaf_level);
    let hashes = leaf_hashes(&ledger);
    let summary = assert_verifies(&ledger);
    let iter = ledger.iter(0, true);
    ledger.purge_bodies().expect("a sound ledger");
    assert_purged(&fixture, &ledger, &hashes);
    assert_eq!(assert_verifies(&ledger), summary);
    drop(iter);
    let bytes = ledger.bytes_on_disk();
    ledger.purge_bodies().expect("nothing left to do");
    assert_eq!(ledger.bytes_on_disk(), bytes);
    // A restart point from before the purge remains valid.
    for position in [before, ledger.sync().expect("a working disk")] {
        let reopened = fixture.open(position);
        assert_eq!(reopened.truncate().expect("a purged ledger"), 0);
        assert_purged(&fixture, &reopened, &hashes);
    }
    let reopened = fixture.open(before);
    reopened.truncate().expect("a purged ledger");
    append_block(&reopened, 3, SampleLeaf::mixed);
    assert_verifies(&reopened);
    let after = reopened.sync().expect("a working disk");
    assert_verifies(&fixture.open(after));
    // Blocks appended after the purge are removed like any others.
    let reopened = fixture.open(before);
    assert!(reopened.truncate().expect("a purged ledger") > 0);
    assert_purged(&fixture, &reopened, &hashes);
}

#[test]
fn a_purge_may_be_interrupted_anywhere() {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build(&fixture);
    let hashes = leaf_hashes(&ledger);
    fixture.disk.sync_dir(&dir()).expect("a working disk");
    let before = fixture.disk.process_crash_image();
    let start = before.ops();
    let uninterrupted = LedgerFixture::on_disk(before.clone(), 20_000, 512);
    let uninterrupted =
        LedgerFixture::on_disk(uninterrupted.disk.process_crash_image(), 20_000, 512);
    let first = uninterrupted.disk.ops();
    uninterrupted.open(position).purge_bodies().expect("a sound ledger");
    let count = uninterrupted.disk.ops() - first;
    for op in sample(4, 0..count) {
        let crashed = LedgerFixture::on_disk(before.process_crash_image(), 20_000, 512);
        crashed.disk.crash_at(start + op);
        crashed.open(position).purge_bodies().expect_err("the power is cut");
        for seed in 0..3 {
            let image = crashed.disk.crash_image(crate::disk::simulated::CrashMode::M3, seed);
            let fixture = LedgerFixture::on_disk(image, 20_000, 512);
            let ledger = fixture.open(position);
            ledger.truncate().expect("whole old and whole new segments");
            assert_eq!(leaf_hashes(&ledger), hashes);
            assert_verifies(&ledger);
            ledger.purge_bodies().expect("a sound ledger");
            assert_purged(&fixture, &ledger, &hashes);
        }
    }
}

#[test]
fn a_purge_whose_folder_sync_fails_keeps_the_leaves_readable_and_its_retry_is_durable() {
    let rehearsal = LedgerFixture::new(20_000, 512);
    let (ledger, _) = build(&rehearsal);
    let hashes = leaf_hashes(&ledger);
    rehearsal.disk.record_trace(true);
    ledger.purge_bodies().expect("a sound ledger");
    let last_sync = rehearsal.disk.trace().into_iter().rfind(|op| op.kind == DiskOpKind::SyncDir);

    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build(&fixture);
    let fault = crate::disk::simulated::DiskFault::Once(std::io::ErrorKind::Other);
    fixture.disk.fail_at(last_sync.expect("a purge syncs the folder").index, fault);
    ledger.purge_bodies().expect_err("the sync fails");
    assert_purged(&fixture, &ledger, &hashes);

    ledger.purge_bodies().expect("a working disk");
    for seed in 0..8 {
        let image = fixture.disk.crash_image(crate::disk::simulated::CrashMode::M3, seed);
        let restarted = LedgerFixture::on_disk(image, 20_000, 512);
        assert_purged(&restarted, &restarted.open(position), &hashes);
    }
}

#[test]
fn a_purge_refuses_blocks_that_differ_from_the_tiles() {
    for (has_leaf_level, tiles, index) in
        [(true, "tiles/0.dat", 50), (false, "tiles/0.half.dat", 3)]
    {
        let fixture = LedgerFixture::new(20_000, 512);
        let (ledger, position) = build_with(&fixture, has_leaf_level);
        let hashes = leaf_hashes(&ledger);
        let path = dir().join(tiles);
        let offset = 64 + 32 * index;
        fixture.disk.flip_bits(&path, offset, 1);
        let ledger = fixture.open(position);
        assert_eq!(ledger.purge_bodies().expect_err("damage").code(), Code::Corrupt);
        for file in fixture.disk.files() {
            assert!(file.extension() != Some("tmp".as_ref()), "{} is left", file.display());
        }
        fixture.disk.flip_bits(&path, offset, 1);
        let ledger = fixture.open(position);
        ledger.purge_bodies().expect("repaired");
        assert_purged(&fixture, &ledger, &hashes);
    }
}

#[test]
fn a_purge_erases_the_segments_after_one_whose_header_is_damaged() {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build(&fixture);
    let hashes = leaf_hashes(&ledger);
    let damaged = ledger.files.segment_path(1);
    let flip = || (40..44).for_each(|offset| fixture.disk.flip_bits(&damaged, offset, 1));
    flip();
    let ledger = fixture.open(position);
    ledger.purge_bodies().expect_err("damage");
    let last = ledger.read(position.end_seq - 2).expect("readable").expect("a leaf");
    assert!(matches!(last.slot, BodySlot::Erased(_)), "{last:?}");
    // The damaged segment was not changed.
    flip();
    let ledger = fixture.open(position);
    ledger.purge_bodies().expect("repaired");
    assert_purged(&fixture, &ledger, &hashes);
}

#[test]
fn a_purge_corrects_a_wrong_byte_first() {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build(&fixture);
    let hashes = leaf_hashes(&ledger);
    let damaged = ledger.files.segment_path(1);
    let middle = fixture.disk.read_file(&damaged).len() as u64 / 2;
    fixture.disk.flip_bits(&damaged, middle, 1);
    let ledger = fixture.open(position);
    ledger.purge_bodies().expect("corrected");
    assert_purged(&fixture, &ledger, &hashes);
}

#[test]
fn leaves_and_their_hashes_are_readable_while_a_purge_replaces_the_files() {
    let fixture = LedgerFixture::new(6_000, 300);
    let writer = fixture.open(LedgerPosition::default());
    for _ in 0..30 {
        append_block(&writer, 5, |seq| SampleLeaf::record(seq, 200));
    }
    let hashes = leaf_hashes(&writer);
    let end = writer.position();
    // This ledger has nothing in its cache.
    let ledger = Arc::new(fixture.open(end));
    let mut open_iter = ledger.iter(0, true);
    open_iter.next().expect("a leaf").expect("readable");
    // After each rename the new file exists, but the purge has not published it yet.
    let readers: Arc<Mutex<Vec<_>>> = Arc::default();
    let shared_ledger = ledger.clone();
    let shared_readers = readers.clone();
    fixture.disk.set_observer(Some(Arc::new(move |_, op| {
        if op.kind == DiskOpKind::SyncDir {
            let shared_ledger = shared_ledger.clone();
            shared_readers.lock().unwrap().push(std::thread::spawn(move || {
                (shared_ledger.tiles().tile(0, 0, end.end_seq), leaf_hashes(&shared_ledger))
            }));
            // The disk is slow at this point. The other thread must succeed whenever it runs.
            wait::let_time_pass(Duration::from_millis(20));
        }
    })));
    ledger.purge_bodies().expect("a sound ledger");
    fixture.disk.set_observer(None);
    let readers = std::mem::take(&mut *readers.lock().unwrap());
    assert_eq!(readers.len(), end.segment as usize);
    for reader in readers {
        let (tile, read) = reader.join().unwrap();
        assert_eq!(tile.expect("readable"), hashes.as_flattened());
        assert_eq!(read, hashes);
    }
    let seqs = open_iter.map(|leaf| leaf.expect("readable").seq);
    assert!(seqs.eq(1..end.end_seq), "an iterator continues in the new files");
}
