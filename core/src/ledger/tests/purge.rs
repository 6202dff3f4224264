//! Tests of purges: every body is erased, and all proofs stay valid.

use std::sync::Mutex;
use std::time::Duration;

use blockdb_test_support::wait;

use super::*;
use crate::cases::sample_of_cases;
use crate::disk::simulated::DiskOpKind;
use crate::error::Code;

fn build_ledger(fixture: &LedgerFixture) -> (Ledger, LedgerPosition) {
    build_ledger_of_kind(fixture, false)
}

/// [`build_ledger`] for a ledger that stores the hashes of its leaves (its leaf level) or not.
fn build_ledger_of_kind(
    fixture: &LedgerFixture,
    stores_leaf_hashes: bool,
) -> (Ledger, LedgerPosition) {
    let ledger = fixture.create(stores_leaf_hashes);
    for count in [3, 1, 90, 2, 4, 70, 1] {
        append_block(&ledger, count, SampleLeaf::with_kind_by_seq);
    }
    let position = ledger.sync().expect("a working disk");
    assert!(position.segment_number > 2);
    (ledger, position)
}

fn assert_purged(fixture: &LedgerFixture, ledger: &Ledger, hashes: &[Hash]) {
    assert_eq!(leaf_hashes(ledger), hashes);
    for leaf in ledger.iter(0) {
        let leaf = leaf.expect("readable");
        assert_eq!(ledger.read(leaf.seq).expect("readable").as_ref(), Some(&leaf));
        match leaf.body_slot {
            LedgerBodySlot::Header(_) => {}
            LedgerBodySlot::Erased(_) => {
                SampleLeaf::with_kind_by_seq(leaf.seq).assert_matches(&leaf)
            }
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
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        assert_purge_keeps_the_tree(stores_leaf_hashes);
    }
}

fn assert_purge_keeps_the_tree(stores_leaf_hashes: bool) {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position_before) = build_ledger_of_kind(&fixture, stores_leaf_hashes);
    let hashes = leaf_hashes(&ledger);
    let summary = assert_verifies(&ledger);
    let iter = ledger.iter(0);
    ledger.purge_bodies().expect("a sound ledger");
    assert_purged(&fixture, &ledger, &hashes);
    assert_eq!(assert_verifies(&ledger), summary);
    drop(iter);
    let bytes = ledger.bytes_on_disk();
    ledger.purge_bodies().expect("nothing left to do");
    assert_eq!(ledger.bytes_on_disk(), bytes);
    // A restart point from before the purge remains valid.
    for position in [position_before, ledger.sync().expect("a working disk")] {
        let reopened = fixture.open(position);
        assert_eq!(reopened.truncate_to_position().expect("a purged ledger"), 0);
        assert_purged(&fixture, &reopened, &hashes);
    }
    let reopened = fixture.open(position_before);
    reopened.truncate_to_position().expect("a purged ledger");
    append_block(&reopened, 3, SampleLeaf::with_kind_by_seq);
    assert_verifies(&reopened);
    let position_after = reopened.sync().expect("a working disk");
    assert_verifies(&fixture.open(position_after));
    // Blocks appended after the purge are removed like any others.
    let reopened = fixture.open(position_before);
    assert!(reopened.truncate_to_position().expect("a purged ledger") > 0);
    assert_purged(&fixture, &reopened, &hashes);
}

#[test]
fn a_purge_may_be_interrupted_anywhere() {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build_ledger(&fixture);
    let hashes = leaf_hashes(&ledger);
    fixture.disk.sync_dir(&ledger_dir()).expect("a working disk");
    let disk_before = fixture.disk.process_crash_image();
    let start_op = disk_before.op_count();
    let uninterrupted = LedgerFixture::on_disk(disk_before.clone(), 20_000, 512);
    let uninterrupted =
        LedgerFixture::on_disk(uninterrupted.disk.process_crash_image(), 20_000, 512);
    let first_op = uninterrupted.disk.op_count();
    uninterrupted.open(position).purge_bodies().expect("a sound ledger");
    let op_count = uninterrupted.disk.op_count() - first_op;
    for op in sample_of_cases(4, 0..op_count) {
        let crashed = LedgerFixture::on_disk(disk_before.process_crash_image(), 20_000, 512);
        crashed.disk.crash_at_op(start_op + op);
        crashed.open(position).purge_bodies().expect_err("the power is cut");
        for seed in 0..3 {
            let image =
                crashed.disk.crash_image(crate::disk::simulated::CrashMode::LostDirEntries, seed);
            let fixture = LedgerFixture::on_disk(image, 20_000, 512);
            let ledger = fixture.open(position);
            ledger.truncate_to_position().expect("whole old and whole new segments");
            assert_eq!(leaf_hashes(&ledger), hashes);
            assert_verifies(&ledger);
            ledger.purge_bodies().expect("a sound ledger");
            assert_purged(&fixture, &ledger, &hashes);
        }
    }
}

#[test]
fn a_purge_whose_folder_sync_fails_keeps_the_leaves_readable_and_its_retry_is_durable() {
    let dry_run = LedgerFixture::new(20_000, 512);
    let (ledger, _) = build_ledger(&dry_run);
    let hashes = leaf_hashes(&ledger);
    dry_run.disk.record_trace(true);
    ledger.purge_bodies().expect("a sound ledger");
    let last_sync = dry_run.disk.trace().into_iter().rfind(|op| op.kind == DiskOpKind::SyncDir);

    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build_ledger(&fixture);
    let fault = crate::disk::simulated::DiskFault::Once(std::io::ErrorKind::Other);
    fixture.disk.fail_at_op(last_sync.expect("a purge syncs the folder").index, fault);
    ledger.purge_bodies().expect_err("the sync fails");
    assert_purged(&fixture, &ledger, &hashes);

    ledger.purge_bodies().expect("a working disk");
    for seed in 0..8 {
        let image =
            fixture.disk.crash_image(crate::disk::simulated::CrashMode::LostDirEntries, seed);
        let restarted = LedgerFixture::on_disk(image, 20_000, 512);
        assert_purged(&restarted, &restarted.open(position), &hashes);
    }
}

#[test]
fn a_purge_refuses_blocks_that_differ_from_the_tiles() {
    for (stores_leaf_hashes, tile_file, hash_index) in
        [(true, "tiles/0.dat", 50), (false, "tiles/0.half.dat", 3)]
    {
        let fixture = LedgerFixture::new(20_000, 512);
        let (ledger, position) = build_ledger_of_kind(&fixture, stores_leaf_hashes);
        let hashes = leaf_hashes(&ledger);
        let path = ledger_dir().join(tile_file);
        let offset = 64 + 32 * hash_index;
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
    let (ledger, position) = build_ledger(&fixture);
    let hashes = leaf_hashes(&ledger);
    let damaged_path = ledger.files.segment_path(1);
    let toggle_header_damage =
        || (40..44).for_each(|offset| fixture.disk.flip_bits(&damaged_path, offset, 1));
    toggle_header_damage();
    let ledger = fixture.open(position);
    ledger.purge_bodies().expect_err("damage");
    let last = ledger.read(position.end_seq - 2).expect("readable").expect("a leaf");
    assert!(matches!(last.body_slot, LedgerBodySlot::Erased(_)), "{last:?}");
    // The damaged segment was not changed.
    toggle_header_damage();
    let ledger = fixture.open(position);
    ledger.purge_bodies().expect("repaired");
    assert_purged(&fixture, &ledger, &hashes);
}

#[test]
fn a_purge_corrects_a_wrong_byte_first() {
    let fixture = LedgerFixture::new(20_000, 512);
    let (ledger, position) = build_ledger(&fixture);
    let hashes = leaf_hashes(&ledger);
    let damaged_path = ledger.files.segment_path(1);
    let middle = fixture.disk.read_file(&damaged_path).len() as u64 / 2;
    fixture.disk.flip_bits(&damaged_path, middle, 1);
    let ledger = fixture.open(position);
    ledger.purge_bodies().expect("corrected");
    assert_purged(&fixture, &ledger, &hashes);
}

#[test]
fn leaves_and_their_hashes_are_readable_while_a_purge_replaces_the_files() {
    let fixture = LedgerFixture::new(6_000, 300);
    let writer = fixture.open(LedgerPosition::default());
    for _ in 0..30 {
        append_block(&writer, 5, |seq| SampleLeaf::record_with_body_bytes(seq, 200));
    }
    let hashes = leaf_hashes(&writer);
    let end = writer.position();
    // This ledger has nothing in its cache.
    let ledger = Arc::new(fixture.open(end));
    let mut open_iter = ledger.iter(0);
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
    assert_eq!(readers.len(), end.segment_number as usize);
    for reader in readers {
        let (tile, read_hashes) = reader.join().unwrap();
        assert_eq!(tile.expect("readable"), hashes.as_flattened());
        assert_eq!(read_hashes, hashes);
    }
    let seqs = open_iter.map(|leaf| leaf.expect("readable").seq);
    assert!(seqs.eq(1..end.end_seq), "an iterator continues in the new files");
}
