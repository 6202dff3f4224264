//! Tests of power losses: data synced under a restart point always survives.

use super::*;
use crate::cases::sample_of_cases;
use crate::disk::simulated::CrashMode;

const BLOCK_LEAF_COUNTS: [u64; 12] = [3, 1, 90, 2, 4, 120, 1, 30, 8, 5, 260, 7];

/// Appends all blocks and syncs after every third. Returns the last synced position.
fn append_until_failure(fixture: &LedgerFixture) -> LedgerPosition {
    let ledger = fixture.open(LedgerPosition::default());
    let mut durable_position = LedgerPosition::default();
    for (index, count) in BLOCK_LEAF_COUNTS.into_iter().enumerate() {
        // Each record has a body of 25 bytes.
        let Ok(block) =
            seal_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 25))
        else {
            break;
        };
        if ledger.append(block).is_err() {
            break;
        }
        if index % 3 == 2 {
            match ledger.sync() {
                Ok(position) => durable_position = position,
                Err(_) => break,
            }
        }
    }
    durable_position
}

#[test]
fn the_synced_ledger_is_complete_and_writable_after_any_power_loss() {
    // The arguments are the bytes of a segment and of a frame.
    let uninterrupted = LedgerFixture::new(4_000, 512);
    let start = uninterrupted.disk.op_count();
    append_until_failure(&uninterrupted);
    let end = uninterrupted.disk.op_count();
    for op_index in sample_of_cases(12, start..=end) {
        let fixture = LedgerFixture::new(4_000, 512);
        fixture.disk.crash_at_op(op_index);
        let durable_position = append_until_failure(&fixture);
        for (seed, mode) in (0..).zip(CrashMode::WITH_RELIABLE_SYNC) {
            let image = fixture.disk.crash_image(mode, op_index * 10 + seed);
            let fixture = LedgerFixture::on_disk(image, 4_000, 512);
            let ledger = fixture.open(durable_position);
            ledger
                .truncate_to_position()
                .unwrap_or_else(|error| panic!("op {op_index}, {mode:?}: {error}"));
            assert_verifies(&ledger);
            for count in &BLOCK_LEAF_COUNTS[durable_position.block_count as usize..] {
                append_block(&ledger, *count, |seq| SampleLeaf::record_with_body_bytes(seq, 25));
            }
            let position = ledger.sync().expect("a working disk");
            assert_verifies(&fixture.open(position));
        }
    }
}

#[test]
fn a_failed_sync_is_not_forgotten() {
    use crate::disk::simulated::{DiskFault, DiskOpKind};
    let fixture = LedgerFixture::new(4_000, 512);
    let ledger = fixture.open(LedgerPosition::default());
    append_block(&ledger, 20, |seq| SampleLeaf::record_with_body_bytes(seq, 25));
    fixture.disk.fail_at_op(fixture.disk.op_count(), DiskFault::Once(std::io::ErrorKind::Other));
    ledger.sync().expect_err("a failing disk");
    fixture.disk.record_trace(true);
    ledger.sync().expect("a working disk");
    let sync_count =
        fixture.disk.trace().iter().filter(|op| op.kind == DiskOpKind::SyncData).count();
    assert_eq!(sync_count, 2, "segment and tiles");
}
