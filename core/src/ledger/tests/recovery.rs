//! Tests of opening: truncation at a restart point, and following a writer in another process.

use super::*;
use crate::cases::sample_of_cases;
use crate::error::Code;

/// A ledger with small blocks and segments. Returns the position after each block.
fn build_ledger(fixture: &LedgerFixture) -> Vec<LedgerPosition> {
    build_ledger_of_kind(fixture, false)
}

/// [`build_ledger`] for a ledger that stores the hashes of its leaves (its leaf level) or not.
fn build_ledger_of_kind(fixture: &LedgerFixture, stores_leaf_hashes: bool) -> Vec<LedgerPosition> {
    let ledger = fixture.create(stores_leaf_hashes);
    let mut positions = vec![LedgerPosition::default()];
    for count in [3, 1, 90, 2, 4, 200, 1, 30, 8, 5] {
        append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 25));
        positions.push(ledger.position());
    }
    positions
}

#[test]
fn a_ledger_can_be_cut_at_every_restart_point_and_written_again() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let fixture = LedgerFixture::new(3_000, 512);
        let mut positions = build_ledger_of_kind(&fixture, stores_leaf_hashes);
        if stores_leaf_hashes {
            // Without any block, it would begin again as a new ledger.
            positions.remove(0);
        }
        let original_files = fixture.files();
        for position in positions {
            let fixture = LedgerFixture::on_disk(fixture.disk.process_crash_image(), 3_000, 512);
            let ledger = fixture.open(position);
            let original_bytes: usize = original_files.iter().map(|(_, bytes)| bytes.len()).sum();
            let removed_bytes = ledger.truncate_to_position().expect("a whole ledger");
            assert_eq!(removed_bytes, original_bytes as u64 - ledger.bytes_on_disk());
            assert_eq!(ledger.position(), position);
            assert_verifies(&ledger);
            let counts = [3, 1, 90, 2, 4, 200, 1, 30, 8, 5];
            for count in &counts[position.block_count as usize..] {
                append_block(&ledger, *count, |seq| SampleLeaf::record_with_body_bytes(seq, 25));
            }
            assert_eq!(fixture.files(), original_files);
        }
    }
}

#[test]
fn a_file_that_ends_before_the_restart_point_is_corrupt() {
    let fixture = LedgerFixture::new(3_000, 512);
    let position = *build_ledger(&fixture).last().expect("positions");
    for (path, bytes) in fixture.files() {
        let fixture = LedgerFixture::on_disk(fixture.disk.process_crash_image(), 3_000, 512);
        fixture.disk.write_file(&path, &bytes[..bytes.len() - 1]);
        let ledger = fixture.open(position);
        let is_finished_segment = path != ledger.files.segment_path(position.segment_number)
            && path.starts_with(ledger_dir())
            && path.parent() == Some(&ledger_dir());
        match ledger.truncate_to_position() {
            Err(error) => assert_eq!(error.code(), Code::Corrupt),
            // Finished segments are checked only when they are read.
            Ok(_) => assert!(is_finished_segment, "{}", path.display()),
        }
        fixture.disk.unlink(&path).expect("there");
        assert_eq!(
            fixture.open(position).truncate_to_position().expect_err("missing").code(),
            Code::Corrupt
        );
    }
}

#[test]
fn another_ledgers_restart_point_is_refused() {
    let fixture = LedgerFixture::new(1 << 20, 512);
    let positions = build_ledger(&fixture);
    let mut position = positions[4];
    position.head_hash[0] ^= 1;
    let ledger = fixture.open(position);
    ledger.truncate_to_position().expect("lengths fit");
    assert_eq!(ledger.read(0).expect_err("another head").code(), Code::Corrupt);
    seal_block(&ledger, 1, SampleLeaf::with_kind_by_seq).expect_err("another head");
}

#[test]
fn a_reader_follows_the_writer_of_another_process() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let fixture = LedgerFixture::new(3_000, 512);
        let writer = fixture.create(stores_leaf_hashes);
        let reader = fixture.open(LedgerPosition::default());
        assert_eq!(reader.extend_from_disk().expect("an empty ledger"), 0);
        for count in [1, 2, 300, 5, 80, 80, 80, 1] {
            append_block(&writer, count, |seq| SampleLeaf::record_with_body_bytes(seq, 25));
            assert_eq!(reader.extend_from_disk().expect("a working disk"), count + 1);
            assert_eq!(reader.position(), writer.position());
            assert_eq!(reader.extend_from_disk().expect("a working disk"), 0);
            assert_verifies(&reader);
        }
        let late_reader = fixture.open(LedgerPosition::default());
        assert_eq!(
            late_reader.extend_from_disk().expect("a working disk"),
            writer.position().end_seq
        );
        assert_eq!(late_reader.position(), writer.position());
    }
}

#[test]
fn a_reader_stops_before_the_first_block_that_is_not_whole() {
    let fixture = LedgerFixture::new(3_000, 512);
    let positions = build_ledger(&fixture);
    let start = positions[2];
    for (path, bytes) in fixture.files() {
        for offset in sample_of_cases(4, (0..bytes.len()).step_by(41)) {
            let fixture = LedgerFixture::on_disk(fixture.disk.process_crash_image(), 3_000, 512);
            fixture.disk.flip_bits(&path, offset as u64, 0x10);
            let reader = fixture.open(start);
            if reader.extend_from_disk().is_ok() {
                assert!(positions.contains(&reader.position()));
            }
            assert_eq!(fixture.disk.op_count(), 0, "a reader changes nothing");
        }
        let fixture = LedgerFixture::on_disk(fixture.disk.process_crash_image(), 3_000, 512);
        for size in sample_of_cases(4, (0..bytes.len()).step_by(97)) {
            fixture.disk.write_file(&path, &bytes[..size]);
            let reader = fixture.open(start);
            if reader.extend_from_disk().is_ok() {
                assert!(positions.contains(&reader.position()));
            }
        }
    }
}

#[test]
fn an_append_that_finds_the_disk_full_can_be_made_again() {
    use crate::disk::simulated::DiskFault;
    let faultless_fixture = LedgerFixture::new(3_000, 512);
    build_ledger(&faultless_fixture);
    let op_count = faultless_fixture.disk.op_count();
    for op in 0..op_count {
        let fixture = LedgerFixture::new(3_000, 512);
        let ledger = fixture.open(LedgerPosition::default());
        let start = fixture.disk.op_count();
        fixture.disk.fail_at_op(start + op, DiskFault::ShortWrite);
        fixture.disk.fail_at_op(start + op, DiskFault::NoSpace);
        for count in [3, 1, 90, 2, 4, 200, 1, 30, 8, 5] {
            let block =
                seal_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 25))
                    .expect("no writing");
            for _ in 0..3 {
                if ledger.append_borrowed(&block).is_ok() {
                    break;
                }
                assert_eq!(ledger.position().end_seq, block.first_seq);
                assert_verifies(&ledger);
                fixture.disk.clear_faults();
            }
        }
        assert_eq!(fixture.files(), faultless_fixture.files(), "fault at {op}");
    }
}
