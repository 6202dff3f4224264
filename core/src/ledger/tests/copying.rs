//! Tests of ledger copies. They have the same chain and tree with other segments, and a concurrent
//! purge of the source does not affect them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use blockdb_test_support::wait;

use super::{Bench, Sample, add, verify_all};
use crate::disk::simulated::OpKind;
use crate::error::Code;

#[test]
fn a_copy_grows_to_any_block_and_has_segments_of_its_own() {
    let bench = Bench::new(3_000, 300);
    let other = Bench::new(5_000, 300);
    let source = bench.open(Default::default());
    for count in 1..40 {
        add(&source, count % 7 + 1, Sample::any);
    }
    let end = source.position();
    let copy = other.open(Default::default());
    for block in [0, 1, 17, 38] {
        let (header, hash) = source.header(block).expect("readable").expect("it is there");
        let end_seq = header.first_seq + header.count + 1;
        copy.copy_blocks(&source, end_seq).expect("copied");
        assert_eq!((copy.position().end_seq, copy.position().head), (end_seq, hash));
        assert_eq!(source.chained_head(end_seq).expect("a chain"), hash);
        assert_eq!(copy.root_read_back(0).expect("readable"), copy.root().expect("a root"));
    }
    let whole = copy.sync().expect("synced");
    assert!(whole.segment < end.segment, "{whole:?} {end:?}");
    assert_eq!(
        (whole.records, whole.keys, whole.body_bytes),
        (end.records, end.keys, end.body_bytes)
    );
    let (summary, faults, _) = verify_all(&other.open(whole), 1);
    assert!(faults.is_empty(), "{faults:?}");
    assert_eq!(summary.root, source.root().expect("a root"));

    add(&copy, 3, |seq| Sample::record(seq, 9));
    let refused = copy.copy_blocks(&source, end.end_seq).expect_err("the copy went on alone");
    assert_eq!(refused.code(), Code::IntegrityViolation, "{refused}");
}

#[test]
fn a_file_that_a_purge_has_just_replaced_is_read_again() {
    let bench = Bench::new(6_000, 300);
    let source = Arc::new(bench.open(Default::default()));
    for _ in 0..30 {
        add(&source, 5, |seq| Sample::record(seq, 200));
    }
    let end = source.position();
    assert!(end.segment > 3, "{end:?}");
    // After each rename the new file exists, but the purge has not published it yet.
    let copies: Arc<Mutex<Vec<_>>> = Arc::default();
    let from = source.clone();
    let into = copies.clone();
    bench.disk.observe(Some(Arc::new(move |_, op| {
        if op.kind == OpKind::SyncDir {
            let from = from.clone();
            into.lock().unwrap().push(std::thread::spawn(move || {
                let copy = Bench::new(6_000, 300).open(Default::default());
                copy.copy_blocks(&from, end.end_seq).map(|_| copy.position().head)
            }));
            // The disk is slow at this point. The other thread must succeed whenever it runs.
            wait::let_time_pass(Duration::from_millis(20));
        }
    })));
    source.purge_bodies().expect("purged");
    bench.disk.observe(None);
    let copies = std::mem::take(&mut *copies.lock().unwrap());
    assert_eq!(copies.len(), end.segment as usize);
    for copy in copies {
        assert_eq!(copy.join().unwrap().expect("copied"), end.head);
    }
}
