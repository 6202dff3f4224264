//! Tests of ledger copies. They have the same chain and tree with other segments, and a concurrent
//! purge of the source does not affect them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use blockdb_test_support::wait;

use super::{LedgerFixture, SampleLeaf, append_block, verify_all};
use crate::disk::simulated::DiskOpKind;
use crate::error::Code;

#[test]
fn a_copy_grows_to_any_block_and_has_segments_of_its_own() {
    // The arguments are the bytes of a segment and of a frame.
    let fixture = LedgerFixture::new(3_000, 300);
    let copy_fixture = LedgerFixture::new(5_000, 300);
    let source = fixture.open(Default::default());
    for count in 1..40 {
        append_block(&source, count % 7 + 1, SampleLeaf::with_kind_by_seq);
    }
    let end = source.position();
    let copy = copy_fixture.open(Default::default());
    for block in [0, 1, 17, 38] {
        let (header, hash) = source.header(block).expect("readable").expect("it is there");
        let end_seq = header.first_seq + header.count + 1;
        copy.copy_blocks(&source, end_seq).expect("copied");
        assert_eq!((copy.position().end_seq, copy.position().head_hash), (end_seq, hash));
        assert_eq!(source.verified_head_hash(end_seq).expect("a chain"), hash);
        assert_eq!(copy.recompute_root(0).expect("readable"), copy.root().expect("a root"));
    }
    let copy_end = copy.sync().expect("synced");
    assert!(copy_end.segment_number < end.segment_number, "{copy_end:?} {end:?}");
    assert_eq!(
        (copy_end.record_count, copy_end.key_count, copy_end.body_bytes),
        (end.record_count, end.key_count, end.body_bytes)
    );
    let (summary, faults, _) = verify_all(&copy_fixture.open(copy_end), 1);
    assert!(faults.is_empty(), "{faults:?}");
    assert_eq!(summary.root, source.root().expect("a root"));

    append_block(&copy, 3, |seq| SampleLeaf::record_with_body_bytes(seq, 9));
    let error = copy.copy_blocks(&source, end.end_seq).expect_err("the copy went on alone");
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
}

#[test]
fn a_file_that_a_purge_has_just_replaced_is_read_again() {
    let fixture = LedgerFixture::new(6_000, 300);
    let source = Arc::new(fixture.open(Default::default()));
    for _ in 0..30 {
        append_block(&source, 5, |seq| SampleLeaf::record_with_body_bytes(seq, 200));
    }
    let end = source.position();
    assert!(end.segment_number > 3, "{end:?}");
    // After each rename the new file exists, but the purge has not published it yet.
    let copies: Arc<Mutex<Vec<_>>> = Arc::default();
    let shared_source = source.clone();
    let shared_copies = copies.clone();
    fixture.disk.set_observer(Some(Arc::new(move |_, op| {
        if op.kind == DiskOpKind::SyncDir {
            let shared_source = shared_source.clone();
            shared_copies.lock().unwrap().push(std::thread::spawn(move || {
                let copy = LedgerFixture::new(6_000, 300).open(Default::default());
                copy.copy_blocks(&shared_source, end.end_seq).map(|_| copy.position().head_hash)
            }));
            // The disk is slow at this point. The other thread must succeed whenever it runs.
            wait::let_time_pass(Duration::from_millis(20));
        }
    })));
    source.purge_bodies().expect("purged");
    fixture.disk.set_observer(None);
    let copies = std::mem::take(&mut *copies.lock().unwrap());
    assert_eq!(copies.len(), end.segment_number as usize);
    for copy in copies {
        assert_eq!(copy.join().unwrap().expect("copied"), end.head_hash);
    }
}
