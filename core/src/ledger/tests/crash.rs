//! Tests of power losses: data synced under a restart point always survives.

use super::*;
use crate::cases::sample;
use crate::disk::simulated::CrashMode;

const BLOCK_LEAF_COUNTS: [u64; 12] = [3, 1, 90, 2, 4, 120, 1, 30, 8, 5, 260, 7];

/// Appends all blocks and syncs after every third. Returns the last synced position.
fn append_until_failure(fixture: &LedgerFixture) -> LedgerPosition {
    let ledger = fixture.open(LedgerPosition::default());
    let mut durable = LedgerPosition::default();
    for (index, count) in BLOCK_LEAF_COUNTS.into_iter().enumerate() {
        let Ok(block) = seal(&ledger, count, |seq| SampleLeaf::record(seq, 25)) else { break };
        if ledger.append(block).is_err() {
            break;
        }
        if index % 3 == 2 {
            match ledger.sync() {
                Ok(position) => durable = position,
                Err(_) => break,
            }
        }
    }
    durable
}

#[test]
fn the_synced_ledger_is_complete_and_writable_after_any_power_loss() {
    let clean = LedgerFixture::new(4_000, 512);
    let start = clean.disk.ops();
    append_until_failure(&clean);
    let end = clean.disk.ops();
    for op in sample(12, start..=end) {
        let fixture = LedgerFixture::new(4_000, 512);
        fixture.disk.crash_at(op);
        let durable = append_until_failure(&fixture);
        for (seed, mode) in (0..).zip(CrashMode::HONEST) {
            let image = fixture.disk.crash_image(mode, op * 10 + seed);
            let fixture = LedgerFixture::on_disk(image, 4_000, 512);
            let ledger = fixture.open(durable);
            ledger.truncate().unwrap_or_else(|error| panic!("op {op}, {mode:?}: {error}"));
            assert_verifies(&ledger);
            for count in &BLOCK_LEAF_COUNTS[durable.blocks as usize..] {
                append_block(&ledger, *count, |seq| SampleLeaf::record(seq, 25));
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
    append_block(&ledger, 20, |seq| SampleLeaf::record(seq, 25));
    fixture.disk.fail_at(fixture.disk.ops(), DiskFault::Once(std::io::ErrorKind::Other));
    ledger.sync().expect_err("a failing disk");
    fixture.disk.record_trace(true);
    ledger.sync().expect("a working disk");
    let synced = fixture.disk.trace().iter().filter(|op| op.kind == DiskOpKind::SyncData).count();
    assert_eq!(synced, 2, "segment and tiles");
}
