//! Tests of writing and reading back, at any position.

use super::*;
use crate::disk::fields::BinaryField;
use crate::ledger::format::leaf::BorrowedBody;

#[test]
fn leaves_of_every_kind_come_back_by_number_and_in_sequence() {
    // The arguments are the sizes of a segment and of a frame, in bytes.
    let fixture = LedgerFixture::new(20_000, 512);
    let ledger = fixture.open(LedgerPosition::default());
    for count in [1, 2, 3, 40, 17, 1, 90, 64] {
        append_block(&ledger, count, SampleLeaf::with_kind_by_seq);
    }
    let position = ledger.sync().expect("a working disk");
    assert_eq!(position, ledger.position());
    assert!(position.segment_number > 3, "the segments did not roll: {position:?}");
    for ledger in [ledger, fixture.open(position)] {
        let streamed: Vec<_> = ledger.iter(0).collect::<Result<_>>().expect("readable");
        assert_eq!(streamed.len() as u64, position.end_seq);
        let mut reader = ledger.reader();
        for (seq, leaf) in (0..).zip(&streamed) {
            assert_eq!(leaf.seq, seq);
            assert_eq!(ledger.read(seq).expect("readable").as_ref(), Some(leaf));
            if is_header_leaf(&ledger, seq) {
                assert_eq!(leaf.kind, LeafKind::BlockHeader)
            } else {
                SampleLeaf::with_kind_by_seq(seq).assert_matches(leaf)
            }
            assert_eq!(reader.read(seq).expect("readable").as_ref(), Some(leaf));
            let borrowed = reader.borrowed_leaf(seq).expect("readable");
            match (&borrowed.body, &leaf.body_slot) {
                (BorrowedBody::Live { body, .. }, LedgerBodySlot::Live { body: expected, .. }) => {
                    assert_eq!(body, expected)
                }
                (BorrowedBody::Missing, LedgerBodySlot::Header(_)) => {}
                (body, slot) => panic!("{body:?} and not {slot:?}"),
            }
            let without_body = StoredLeaf { body_slot: LedgerBodySlot::Skipped, ..leaf.clone() };
            assert_eq!(borrowed.into_stored(bytes::Bytes::copy_from_slice), without_body);
            let leaf_without_body =
                ledger.read_leaf_without_body(seq).expect("readable").expect("below the end");
            let expected =
                StoredLeaf { body_slot: leaf_without_body.body_slot.clone(), ..leaf.clone() };
            assert_eq!(leaf_without_body, expected);
        }
        assert_eq!(ledger.read(position.end_seq).expect("no fault"), None);
        assert_eq!(ledger.header(position.block_count).expect("no fault"), None);
        for threads in [1, 3] {
            let (summary, faults, leaf_count) = verify_all(&ledger, threads);
            assert_eq!(faults, []);
            assert_eq!((summary.block_count, leaf_count), (position.block_count, position.end_seq));
            assert_eq!(summary.record_count, position.record_count);
            assert_eq!(summary.body_bytes, position.body_bytes);
        }
    }
}

#[test]
fn headers_are_found_by_block_and_by_leaf_and_chain_to_each_other() {
    let fixture = LedgerFixture::new(3_000, 256);
    let ledger = fixture.open(LedgerPosition::default());
    for count in 1..60 {
        append_block(&ledger, 1 + count % 5, |seq| SampleLeaf::record_with_body_bytes(seq, 60));
    }
    let mut previous = [0; 32];
    let mut first_seq = 0;
    for id in 0..ledger.position().block_count {
        let (header, hash) = ledger.header(id).expect("readable").expect("below the end");
        assert_eq!((header.id, header.first_seq, header.previous_hash), (id, first_seq, previous));
        let seq = header.first_seq + header.count;
        assert_eq!(hash, header.hash(COLLECTION_ID, seq));
        for seq in first_seq..=seq {
            let found = ledger.block_header_containing(seq).expect("readable");
            assert_eq!(found, Some((header.clone(), hash)));
        }
        previous = hash;
        first_seq = seq + 1;
    }
    assert_eq!(previous, ledger.position().head_hash);
    assert_eq!(first_seq, ledger.position().end_seq);
}

#[test]
fn a_body_of_megabytes_has_a_frame_of_its_own() {
    let fixture = LedgerFixture::new(1 << 20, 8 << 10);
    let ledger = fixture.open(LedgerPosition::default());
    let make_leaf = |seq: u64| {
        SampleLeaf::record_with_body_bytes(seq, if seq % 3 == 1 { 3 << 20 } else { 100 })
    };
    append_block(&ledger, 5, make_leaf);
    append_block(&ledger, 2, make_leaf);
    for seq in [0, 1, 2, 3, 4, 6, 7] {
        make_leaf(seq).assert_matches(&ledger.read(seq).expect("readable").expect("below the end"));
    }
    assert_eq!(ledger.position().segment_number, 2);
    assert_verifies(&ledger);
}

#[test]
fn a_long_scan_reads_ahead_over_blocks_segments_and_large_frames() {
    let mut fixture = LedgerFixture::new(1 << 20, 512);
    fixture.options.compression = Compression::None;
    let ledger = fixture.open(LedgerPosition::default());
    let make_leaf = |seq: u64| {
        SampleLeaf::record_with_body_bytes(seq, if seq % 97 == 5 { 150_000 } else { 90 })
    };
    for _ in 0..24 {
        append_block(&ledger, 40, make_leaf);
    }
    let position = ledger.position();
    assert!(position.segment_number > 1);
    // The cache of this ledger is empty for the first scan and full for the second.
    let ledger = fixture.open(position);
    for _ in 0..2 {
        let mut reader = ledger.reader();
        for seq in 0..position.end_seq {
            let leaf = reader.read(seq).expect("readable").expect("below the end");
            if leaf.kind == LeafKind::Record {
                make_leaf(seq).assert_matches(&leaf);
            }
        }
    }
}

#[test]
fn incompressible_and_uncompressed_frames_come_back() {
    let mut fixture = LedgerFixture::new(1 << 20, 4096);
    fixture.options.compression = Compression::None;
    let ledger = fixture.open(LedgerPosition::default());
    append_block(&ledger, 200, |seq| SampleLeaf::record_with_body_bytes(seq, 100));
    SampleLeaf::record_with_body_bytes(77, 100)
        .assert_matches(&ledger.read(77).expect("readable").expect("there"));
    assert_verifies(&ledger);
}

#[test]
fn several_blocks_may_be_sealed_before_the_first_is_appended() {
    let fixture = LedgerFixture::new(1 << 20, 512);
    let ledger = fixture.open(LedgerPosition::default());
    let make_leaf = |seq| SampleLeaf::record_with_body_bytes(seq, 30);
    let blocks: Vec<_> =
        (0..4).map(|_| seal_block(&ledger, 3, make_leaf).expect("a good seal")).collect();
    assert_eq!(ledger.position(), LedgerPosition::default());
    assert_eq!(ledger.read(0).expect("no fault"), None);
    for block in blocks {
        ledger.append(block).expect("in order");
    }
    assert_eq!(ledger.position().end_seq, 16);
    let early = seal_block(&ledger, 1, make_leaf);
    let late = seal_block(&ledger, 1, make_leaf);
    ledger.append(late.expect("a good seal")).expect_err("out of order");
    ledger.append(early.expect("a good seal")).expect("in order");
    ledger.discard_unappended_blocks();
    append_block(&ledger, 1, make_leaf);
    assert_verifies(&ledger);
}

#[test]
fn a_seal_with_other_leaves_than_it_declares_changes_nothing() {
    let fixture = LedgerFixture::new(1 << 20, 512);
    let ledger = fixture.open(LedgerPosition::default());
    let samples: Vec<_> = (0..3).map(|seq| SampleLeaf::record_with_body_bytes(seq, 30)).collect();
    for count in [0, 2, 4] {
        ledger
            .seal(0, &mut samples.iter().map(SampleLeaf::as_pending), count)
            .expect_err("wrong count");
    }
    let keyless = SampleLeaf { key: None, ..SampleLeaf::record_with_body_bytes(0, 30) };
    ledger.seal(0, &mut [keyless.as_pending()].into_iter(), 1).expect_err("a record without a key");
    let oversized_key_leaf =
        SampleLeaf { key: Some(vec![1; 65_500]), ..SampleLeaf::record_with_body_bytes(0, 30) };
    ledger
        .seal(0, &mut [oversized_key_leaf.as_pending()].into_iter(), 1)
        .expect_err("a leaf too long");
    append_block(&ledger, 3, |seq| SampleLeaf::record_with_body_bytes(seq, 30));
    assert_verifies(&ledger);
}

#[test]
fn a_position_survives_encoding_and_nonsense_is_refused() {
    let fixture = LedgerFixture::new(2_000, 512);
    let ledger = fixture.open(LedgerPosition::default());
    for _ in 0..5 {
        append_block(&ledger, 9, SampleLeaf::with_kind_by_seq);
    }
    for position in [LedgerPosition::default(), ledger.position()] {
        let mut bytes = Vec::new();
        position.encode_to(&mut bytes);
        assert_eq!(bytes.len(), 100);
        assert_eq!(LedgerPosition::decode_from(&mut &bytes[..]), Some(position));
        assert!(position.is_consistent());
    }
    let invalid_position =
        LedgerPosition::decode_from(&mut &[0xff; 100][..]).expect("enough bytes");
    assert!(!invalid_position.is_consistent());
}

#[test]
fn an_idle_ledger_frees_its_memory_and_stays_usable() {
    let fixture = LedgerFixture::new(5_000, 512);
    let ledger = fixture.open(LedgerPosition::default());
    for _ in 0..9 {
        append_block(&ledger, 9, |seq| SampleLeaf::record_with_body_bytes(seq, 90));
        ledger.release_memory();
    }
    assert!(ledger.bytes_on_disk() > 5_000);
    let disk_bytes: usize =
        fixture.disk.files().iter().map(|file| fixture.disk.read_file(file).len()).sum();
    assert_eq!(ledger.bytes_on_disk(), disk_bytes as u64);
    assert_verifies(&ledger);
}

#[test]
fn an_idle_open_ledger_takes_less_than_a_kibibyte() {
    use crate::ledger::files::LedgerFiles;
    use crate::ledger::view::LedgerView;
    let struct_bytes = size_of::<Ledger>() + size_of::<LedgerFiles>() + size_of::<LedgerView>();
    let overhead_bytes = 4 * 16 + 120;
    assert!(struct_bytes + overhead_bytes < 1024, "{struct_bytes} bytes and a path");
}

#[test]
fn readers_run_concurrently_with_the_writer() {
    let fixture = LedgerFixture::new(30_000, 1024);
    let ledger = fixture.open(LedgerPosition::default());
    let make_leaf = |seq| SampleLeaf::record_with_body_bytes(seq, 80);
    std::thread::scope(|scope| {
        for reader_index in 0..2u64 {
            let ledger = &ledger;
            scope.spawn(move || {
                let mut seq = reader_index;
                // Limited, so that the test ends if the writer fails.
                for _ in 0..20_000 {
                    let last_seq = match ledger.position().end_seq {
                        0 => continue,
                        3000.. => break,
                        end_seq => end_seq - 1,
                    };
                    seq = (seq * 31 + 7) % (last_seq + 1);
                    let leaf = ledger.read(seq).expect("readable").expect("below the end");
                    if leaf.kind == LeafKind::Record {
                        make_leaf(seq).assert_matches(&leaf);
                    }
                    ledger.release_memory();
                }
            });
        }
        while ledger.position().end_seq < 3000 {
            append_block(&ledger, 10, make_leaf);
        }
    });
    assert_verifies(&ledger);
}
