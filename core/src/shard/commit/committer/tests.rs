//! Tests of the order within a group, and of a panic while a group is applied. Groups of several writers are built by
//! hand, because threads would rarely form them.

use std::panic::resume_unwind;
use std::sync::{Arc, mpsc};
use std::thread::spawn;

use blockdb_test_support::wait;

use super::CommitWork;
use crate::collection::{CollectionId, CollectionOptions};
use crate::disk::simulated::{DiskFault, SimDisk};
use crate::doc;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::proof::LeafKind;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{BatchBuilder, NewRecord, Proposal};
use crate::shard::epoch::EpochWritePermit;
use crate::{Code, Collection, Options, Tuning};

fn proposal(permit: EpochWritePermit, collection: CollectionId, key: &str) -> Proposal {
    proposal_in_txn(None, permit, collection, key)
}

fn proposal_in_txn(
    txn: Option<[u8; 16]>,
    permit: EpochWritePermit,
    collection: CollectionId,
    key: &str,
) -> Proposal {
    let mut batch = BatchBuilder::new(permit, txn);
    batch.begin_collection_part(collection);
    let body = doc! { "n": 1 };
    let record = NewRecord::unkeyed(LeafKind::Record, &body, [7; 16]);
    batch.add_record(&NewRecord { key: Some(key.as_bytes()), ..record });
    batch.finish()
}

#[test]
fn two_transactions_of_one_request_are_not_both_committed_in_one_group() {
    let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
    let db = Options::new().host(host).open("/db").unwrap();
    let records = db.create_collection("c", CollectionOptions::new()).unwrap();
    let shard = &db.database().shard;
    let id = shard.snapshot().by_name("c").unwrap().collection.id;
    let idempotency_key =
        IdempotencyKey { request_slot: [9; 16], request_number: 1, digest: 1, ttl_seconds: 60 };
    let write = |txn: u8, key| {
        CommitWork::Write(
            proposal_in_txn(Some([txn; 16]), shard.write_permit().unwrap(), id, key)
                .with_idempotency_key(Some(idempotency_key)),
        )
    };
    let results = shard.commit_group(vec![write(1, "a"), write(2, "b")]);
    let error_codes: Vec<_> =
        results.into_iter().map(|result| result.err().map(|it| it.code())).collect();
    assert_eq!(error_codes, [None, Some(Code::Conflict)]);
    assert_eq!(records.count().unwrap(), 1);
}

#[test]
fn records_that_join_the_group_of_a_rotation_belong_to_the_next_memtable() {
    for earlier_write_count in [0, 3] {
        let disk = Arc::new(SimDisk::new());
        let options = Options::new().host(Host::simulated(disk, SimClock::new(0), 1));
        let db = options.open("/db").unwrap();
        db.create_collection("c", CollectionOptions::new()).unwrap();
        let shard = &db.database().shard;
        let id = shard.snapshot().by_name("c").unwrap().collection.id;
        let proposal = |key: &str| proposal(shard.write_permit().unwrap(), id, key);
        for number in 0..earlier_write_count {
            shard.commit(CommitWork::Write(proposal(&format!("a{number}")))).unwrap();
        }
        let group = vec![
            CommitWork::Write(proposal("b")),
            CommitWork::RotateMemtable(id),
            CommitWork::Write(proposal("c")),
            CommitWork::RotateMemtable(id),
            CommitWork::RotateMemtable(id),
            CommitWork::Write(proposal("d")),
        ];
        for result in shard.commit_group(group) {
            result.unwrap();
        }
        shard.wait_for_background_work().unwrap();
        shard.env.check_healthy().unwrap();
        let state = shard.snapshot();
        let view = &state.collections[&id];
        for key in ["b", "c", "d"] {
            assert!(view.get(key.as_bytes(), None).unwrap().is_some(), "{key}");
        }
        db.close().unwrap();
    }
}

#[test]
fn a_segment_with_needed_entries_is_kept_after_a_full_disk() {
    let open = |disk: Arc<SimDisk>, seed| {
        let tuning = Tuning { log_segment_bytes: 64 << 10, ..Tuning::for_memory(64 << 20) };
        let host = Host::simulated(disk, SimClock::new(0), seed);
        Options::new().tuning(tuning).host(host).open("/db").unwrap()
    };
    let disk = Arc::new(SimDisk::new());
    let db = open(disk.clone(), 1);
    let records = db.create_collection("c", CollectionOptions::new()).unwrap();
    let shard = &db.database().shard;
    shard.wait_for_background_work().unwrap();
    let insert =
        |key: &str, bytes: usize| records.insert((key, doc! { "text": "x".repeat(bytes) }));

    // This record needs a new segment, for which there is not enough space.
    disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
    assert_eq!(insert("refused", 64 << 10).unwrap_err().code(), Code::StorageFull);
    disk.clear_faults();
    insert("old segment", 10).unwrap();
    insert("new segment", 64 << 10).unwrap();
    // Both records are in no block yet, so the log must keep them.
    shard.make_restart_point().unwrap();

    let reopened = open(Arc::new(disk.process_crash_image()), 2);
    let has_key = |key: &str| reopened.collection("c").get(key).unwrap().is_some();
    assert_eq!(["refused", "old segment", "new segment"].map(has_key), [false, true, true]);
}

/// Panics without a message on standard error.
fn panic_quietly() {
    resume_unwind(Box::new("a defect made by the test"))
}

#[test]
fn a_panic_while_a_group_is_applied_refuses_all_writers_until_the_next_opening() {
    let disk = Arc::new(SimDisk::new());
    let open = |seed| {
        let host = Host::simulated(disk.clone(), SimClock::new(0), seed);
        Options::new().host(host).open("/db").unwrap()
    };
    let db = open(1);
    let records = db.create_collection("c", CollectionOptions::new()).unwrap();
    let insert = |key: &'static str| {
        let records = records.clone();
        move || records.insert((key, doc! { "n": 1 }))
    };
    insert("before")().unwrap();

    // The committer panics as soon as another writer waits for it.
    let shard = db.database().shard.clone();
    let (applied_sender, applied_receiver) = mpsc::channel();
    let hook_shard = shard.clone();
    *shard.committer.before_publish_hook.lock() = Some(Box::new(move || {
        applied_sender.send(()).unwrap();
        wait::until("another writer waits", || {
            !hook_shard.committer.queue.lock().waiting.is_empty()
        });
        panic_quietly();
    }));
    let committer_thread = spawn(insert("half"));
    applied_receiver.recv_timeout(wait::TIMEOUT).unwrap();
    let (sender, result_receiver) = mpsc::channel();
    let insert_waiting = insert("waiting");
    spawn(move || sender.send(insert_waiting()).unwrap());
    let waiter_result =
        result_receiver.recv_timeout(wait::TIMEOUT).expect("the waiting writer wakes up");
    assert!(committer_thread.join().is_err(), "the caller that committed gets the panic");

    for result in [waiter_result, insert("late")()] {
        let error = result.unwrap_err();
        assert_eq!(error.code(), Code::StorageFailed, "{error}");
        assert!(error.detail().contains("writes are disabled after a failure"), "{error}");
        assert!(error.detail().contains("a commit ended by a panic"), "{error}");
    }
    let visible_keys = |records: &Collection| {
        ["before", "half", "waiting", "late"].map(|key| records.get(key).unwrap().is_some())
    };
    assert_eq!(visible_keys(&records), [true, false, false, false], "the last published state");
    assert!(db.close().is_err());
    let db = open(2);
    assert_eq!(
        visible_keys(&db.collection("c")),
        [true, true, false, false],
        "the state of the log"
    );
    db.close().unwrap();
}
