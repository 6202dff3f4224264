//! Tests of damaged bytes: each is found and reported, and causes nothing worse than an error.

use super::*;
use crate::cases::sample_of_cases;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error};
use crate::ledger::LedgerFaultKind;
use crate::proof::inclusion_path;

/// Reads all data in every possible way. Returns the number of failed calls.
fn read_everything(fixture: &LedgerFixture, position: LedgerPosition) -> usize {
    let ledger = fixture.open(position);
    let mut failure_count = 0;
    let mut check = |result: Result<()>| {
        if let Err(error) = result {
            assert!(matches!(error.code(), Code::Corrupt | Code::Unsupported), "{error}");
            failure_count += 1;
        }
    };
    for seq in 0..position.end_seq {
        check(ledger.read(seq).map(|_| ()));
    }
    for id in 0..position.block_count {
        check(ledger.header(id).map(|_| ()));
    }
    for seq in 0..position.end_seq {
        check(ledger.tiles().tile(0, seq, 1).map(|_| ()));
        check(inclusion_path(&ledger.tiles().proof_source(), seq, position.end_seq).map(|_| ()));
    }
    check(ledger.iter(0).try_for_each(|leaf| leaf.map(|_| ())));
    check(fixture.open(position).extend_from_disk().map(|_| ()));
    failure_count
}

fn assert_every_flip_is_found(
    fixture: &LedgerFixture,
    position: LedgerPosition,
    step_bytes: usize,
    should_read: bool,
) {
    assert_verifies(&fixture.open(position));
    let ledger = fixture.open(position);
    for path in fixture.disk.files() {
        let size = fixture.disk.read_file(&path).len();
        let offsets = (0..size as u64).step_by(step_bytes);
        let flips = offsets.flat_map(|offset| [0x01, 0x80, 0xff].map(|mask| (offset, mask)));
        for (offset, mask) in sample_of_cases(20, flips) {
            fixture.disk.flip_bits(&path, offset, mask);
            let (_, faults, _) = verify_all(&ledger, 1);
            let is_reported = faults
                .iter()
                .any(|fault| fault.path == path && fault.offset.abs_diff(offset) < 4096);
            assert!(is_reported, "{} at {offset} ^ {mask:#x}: {faults:?}", path.display());
            let blames_other_file = faults.iter().any(|fault| fault.path != path);
            assert!(!blames_other_file, "{} at {offset} ^ {mask:#x}: {faults:?}", path.display());
            if should_read {
                read_everything(fixture, position);
            }
            fixture.disk.flip_bits(&path, offset, mask);
        }
    }
}

#[test]
fn every_flipped_byte_of_a_small_ledger_is_reported_where_it_is() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        // The arguments are the bytes of a segment and of a frame.
        let fixture = LedgerFixture::new(900, 256);
        let ledger = fixture.create(stores_leaf_hashes);
        for count in [3, 2, 4, 5] {
            append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 40));
        }
        append_block(&ledger, 1, |seq| SampleLeaf {
            txn: Some(vec![3; 16]),
            ..SampleLeaf::record_with_body_bytes(seq, 300)
        });
        assert!(ledger.position().segment_number > 1 && ledger.position().end_seq > 16);
        assert_every_flip_is_found(&fixture, ledger.position(), 1, true);
    }
}

#[test]
fn flipped_bytes_of_a_ledger_with_two_tile_levels_are_reported_where_they_are() {
    for stores_leaf_hashes in STORES_LEAF_HASHES_CASES {
        let fixture = LedgerFixture::new(9_000, 512);
        let ledger = fixture.create(stores_leaf_hashes);
        for count in [3, 200, 90, 4, 5, 300] {
            // Some documents are long, so that their commitments are stored twice after the purge.
            let bytes = |seq| if seq % 50 == 7 { 1_200 } else { 40 };
            append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, bytes(seq)));
        }
        assert_every_flip_is_found(&fixture, ledger.position(), 131, false);
        ledger.purge_bodies().expect("a sound ledger");
        assert_every_flip_is_found(&fixture, ledger.position(), 173, false);
    }
}

#[test]
fn a_segment_with_many_index_pages_is_readable_and_their_damage_is_reported() {
    // A block gets an index entry if it starts at least 16 KiB after the last indexed one. A page has 128 entries.
    // Every second block is large, so 5 MiB give three pages, and each entry leads to two blocks.
    let mut fixture = LedgerFixture::new(5 << 20, 64);
    fixture.options.compression = Compression::None;
    let ledger = fixture.open(LedgerPosition::default());
    let mut sizes = [17_000, 100].into_iter().cycle();
    while ledger.position().segment_number < 2 {
        let bytes = sizes.next().expect("it never ends");
        append_block(&ledger, 1, |seq| SampleLeaf {
            body: vec![seq as u8; bytes],
            ..SampleLeaf::record_with_body_bytes(seq, 0)
        });
    }
    let position = ledger.position();
    for seq in (0..position.end_seq).step_by(2) {
        let leaf = ledger.read(seq).expect("readable").expect("below the end");
        assert_eq!(leaf.kind, LeafKind::Record);
    }
    for id in 0..position.block_count {
        ledger.header(id).expect("readable").expect("below the end");
    }
    assert_verifies(&ledger);
    let path = ledger.files.segment_path(1);
    let size = fixture.disk.read_file(&path).len();
    // The pages have about 7,100 bytes, and the root page and the trailer after them 148.
    for offset in sample_of_cases(4, (size - 6800..size - 200).step_by(709)) {
        fixture.disk.flip_bits(&path, offset as u64, 4);
        assert_eq!(verify_all(&ledger, 1).1.len(), 1);
        fixture.disk.flip_bits(&path, offset as u64, 4);
    }
}

#[test]
fn a_damaged_block_costs_its_own_leaves_only() {
    let fixture = LedgerFixture::new(1 << 20, 512);
    let ledger = fixture.open(LedgerPosition::default());
    for _ in 0..6 {
        append_block(&ledger, 20, |seq| SampleLeaf::record_with_body_bytes(seq, 100));
    }
    let position = ledger.position();
    let root = assert_verifies(&ledger).root;
    let path = ledger.files.segment_path(1);
    let bytes = fixture.disk.read_file(&path);
    let head_offsets: Vec<usize> =
        (64..bytes.len() - 8).filter(|offset| &bytes[offset + 4..offset + 8] == b"BLCK").collect();
    assert_eq!(head_offsets.len(), 6);
    fixture.disk.flip_bits(&path, head_offsets[2] as u64 + 70, 0xff);
    let (summary, faults, leaf_count) = verify_all(&ledger, 2);
    assert_eq!((summary.block_count, leaf_count, summary.end_seq), (5, 5 * 21, position.end_seq));
    assert_eq!(summary.root, root, "the lost leaves' hashes are in the tiles");
    let kinds: Vec<_> = faults.iter().map(|fault| (fault.kind, fault.seq)).collect();
    assert_eq!(kinds, [(LedgerFaultKind::Damaged, None), (LedgerFaultKind::Missing, Some(42))]);
}

#[test]
fn a_long_scan_returns_every_record_before_a_missing_end() {
    let mut fixture = LedgerFixture::new(1 << 20, 512);
    fixture.options.compression = Compression::None;
    let ledger = fixture.open(LedgerPosition::default());
    // Each record has a frame of its own. All frames together are longer than one piece of a long scan.
    append_block(&ledger, 400, |seq| SampleLeaf::record_with_body_bytes(seq, 400));
    let position = ledger.position();
    let path = ledger.files.segment_path(1);
    let mut bytes = fixture.disk.read_file(&path);
    bytes.pop();
    fixture.disk.write_file(&path, bytes);
    let mut reader = fixture.open(position).reader();
    for seq in 0..399 {
        let leaf = reader.read(seq).expect("its frame is whole").expect("below the end");
        SampleLeaf::record_with_body_bytes(seq, 400).assert_matches(&leaf);
    }
    assert_eq!(reader.read(399).expect_err("its frame is cut short").code(), Code::Corrupt);
}

#[test]
fn missing_unknown_and_later_files_are_reported() {
    let fixture = LedgerFixture::new(3_000, 512);
    let ledger = fixture.open(LedgerPosition::default());
    for _ in 0..9 {
        append_block(&ledger, 20, |seq| SampleLeaf::record_with_body_bytes(seq, 100));
    }
    let position = ledger.position();
    assert!(position.segment_number > 4);
    let fault_kinds = |fixture: &LedgerFixture| -> Vec<LedgerFaultKind> {
        let (_, faults, _) = verify_all(&fixture.open(position), 2);
        faults.into_iter().map(|fault| fault.kind).collect()
    };
    let copy_fixture = || LedgerFixture::on_disk(fixture.disk.process_crash_image(), 3_000, 512);
    for number in 1..=position.segment_number {
        let fixture = copy_fixture();
        fixture.disk.unlink(&ledger.files.segment_path(number)).expect("there");
        assert_eq!(
            fault_kinds(&fixture),
            [LedgerFaultKind::Missing, LedgerFaultKind::Missing],
            "file, then leaves"
        );
    }
    let fixture = copy_fixture();
    fixture.disk.unlink(&ledger_dir().join("tiles/0.half.dat")).expect("there");
    assert_eq!(fault_kinds(&fixture), [LedgerFaultKind::Missing]);
    for name in ["blockchain_1.dat", "tiles/x.dat", "tiles/01.dat"] {
        let fixture = copy_fixture();
        fixture.disk.write_file(ledger_dir().join(name), b"?");
        assert_eq!(fault_kinds(&fixture), [LedgerFaultKind::ForeignFile], "{name}");
    }
    let trailing_file_names =
        ["blockchain_000099.dat", "blockchain_000001.dat.tmp", "tiles/0.dat", "tiles/3.dat"];
    for name in trailing_file_names {
        let fixture = copy_fixture();
        fixture.disk.write_file(ledger_dir().join(name), b"?");
        assert_eq!(fault_kinds(&fixture), [LedgerFaultKind::BeyondEnd], "{name}");
    }
    for path in fixture.disk.files() {
        let fixture = copy_fixture();
        let mut bytes = fixture.disk.read_file(&path);
        bytes.push(0);
        fixture.disk.write_file(&path, bytes);
        let found_kinds = fault_kinds(&fixture);
        assert!(!found_kinds.is_empty(), "{} has a byte too many", path.display());
    }
}

/// Changes the body of leaf `seq`, which must have two digits, and corrects all checksums, like an
/// attacker who does not change the tiles.
fn forge_body(fixture: &LedgerFixture, path: &std::path::Path, seq: u64) {
    let mut bytes = fixture.disk.read_file(path);
    let text = format!("\"number\":{seq}");
    let offset = bytes.windows(11).rposition(|bytes| bytes == text.as_bytes()).expect("a body");
    let head_offset =
        (64..offset).rfind(|offset| &bytes[offset + 4..offset + 8] == b"BLCK").expect("its block");
    bytes[offset + 9] = b'7';
    let read_u32 = |bytes: &[u8], offset: usize| {
        u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes")) as usize
    };
    let frame_count = read_u32(&bytes, head_offset + 16) + read_u32(&bytes, head_offset + 20);
    let mut start = read_u32(&bytes, head_offset + 8);
    for frame in 0..frame_count {
        let entry = head_offset + 160 + 17 * frame;
        let end = read_u32(&bytes, entry + 4);
        let crc = crc32c::crc32c(&bytes[head_offset + start..head_offset + end]);
        bytes[entry + 12..entry + 16].copy_from_slice(&crc.to_le_bytes());
        start = end;
    }
    let crc =
        crc32c::crc32c(&bytes[head_offset + 4..head_offset + read_u32(&bytes, head_offset + 8)]);
    bytes[head_offset..head_offset + 4].copy_from_slice(&crc.to_le_bytes());
    fixture.disk.write_file(path, bytes);
}

#[test]
fn a_forged_body_under_good_checksums_is_found_by_the_tree() {
    // Leaf 48 has a commitment in its leaf frame, because the leaves from 48 to 63 are in two blocks. The
    // leaves from 16 to 31 are in one block. Without a leaf level, the tree shows only that one of them is
    // wrong.
    for (stores_leaf_hashes, forged_seq, reported_seq) in
        [(true, 20, 20), (true, 48, 48), (false, 20, 16), (false, 48, 48)]
    {
        let mut fixture = LedgerFixture::new(1 << 20, 512);
        fixture.options.compression = Compression::None;
        let ledger = fixture.create(stores_leaf_hashes);
        for count in [5, 45, 5] {
            append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 60));
        }
        let root = assert_verifies(&ledger).root;
        let path = ledger.files.segment_path(1);
        forge_body(&fixture, &path, forged_seq);
        let (summary, faults, _) = verify_all(&ledger, 1);
        assert_eq!(faults.len(), 1, "{faults:?}");
        assert_eq!((&faults[0].path, faults[0].seq), (&path, Some(reported_seq)));
        assert_eq!(summary.root, root, "the tree has the right hashes");
    }
}

#[test]
fn a_run_from_a_block_whose_position_is_lost_reads_all_blocks() {
    let fixture = LedgerFixture::new(900, 256);
    let ledger = fixture.create(false);
    for count in [3, 2, 4, 5] {
        append_block(&ledger, count, |seq| SampleLeaf::record_with_body_bytes(seq, 40));
    }
    let position = ledger.position();
    let path = ledger.files.segment_path(position.segment_number);
    // The first block head of the unfinished segment is directly after the file header.
    fixture.disk.flip_bits(&path, 70, 0xff);
    let workers = crate::host::parallel::Workers::single();
    let scope =
        VerifyScope { from_block: position.block_count - 1, ..VerifyScope::all_blocks(&workers) };
    let mut faults = Vec::new();
    let on_block = &mut |_: &[StoredLeaf]| Ok(());
    let on_fault = &mut |fault| faults.push(fault);
    let summary = verify(&fixture.open(position), &scope, on_block, on_fault, &|_| ());
    assert_eq!(summary.expect("a working disk").from_seq, 0);
    assert!(faults.iter().any(|fault: &LedgerFault| fault.path == path), "{faults:?}");
    // A run can be stopped before it reaches the damage.
    assert!(faults[0].detail.starts_with("the position of block 3 is unknown"), "{faults:?}");
}

#[test]
fn blocks_in_a_wrong_order_are_not_corrected() {
    let fixture = LedgerFixture::new(9_000, 256);
    let ledger = fixture.create(false);
    for _ in 0..60 {
        append_block(&ledger, 1, |seq| SampleLeaf::record_with_body_bytes(seq, 40));
    }
    assert!(ledger.position().segment_number > 1);
    let path = ledger.files.segment_path(1);
    let original = fixture.disk.read_file(&path);
    let mut blocks = Vec::new();
    let mut offset = HEADER_BYTES;
    while original[offset + 4..offset + 8] == *b"BLCK" {
        let length =
            u32::from_le_bytes(*original[offset + 12..].first_chunk().expect("a block head"));
        blocks.push(&original[offset..offset + length as usize]);
        offset += length as usize;
    }
    assert!(blocks.len() > 1);
    blocks.reverse();
    let reordered = [&original[..HEADER_BYTES], &blocks.concat(), &original[offset..]].concat();
    fixture.disk.write_file(&path, &reordered);
    let damage = Error::corrupt(&path, 0, "its blocks are exchanged");
    assert!(!fixture.open(ledger.position()).try_repair_damage(&damage).expect("a working disk"));
    assert_eq!(fixture.disk.read_file(&path), reordered);
}
