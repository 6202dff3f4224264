//! Tests of bulk inserts: rejected items, and how far batches are read ahead of the commits.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc;
use std::time::Duration;

use blockdb_test_support::wait;

use crate::api::bulk_input::BulkInput;
use crate::error::Code;
use crate::{Db, InsertMany, KeyedDocument, OnError, doc};

const ITEM_COUNT: u64 = 100;
const BATCH_SIZE: u64 = 10;
const DUPLICATE_INDEX: u64 = 35;

/// Inserts a hundred items in batches of ten. The key of one item already exists. Returns the result, the
/// number of records afterwards, and the reported progress after each batch.
fn insert_with_duplicate(on_error: OnError) -> (crate::Result<crate::BulkResult>, u64, Vec<u64>) {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    rooms.insert((format!("r{DUPLICATE_INDEX:03}"), doc! { "n": 0 })).unwrap();
    let items = (0..ITEM_COUNT).map(|n| (format!("r{n:03}"), doc! { "n": n as i64 }));
    let mut progress = Vec::new();
    let options = InsertMany { batch: BATCH_SIZE as usize, on_error };
    let result =
        rooms.insert_many_with(items, options, &mut |items_done, _| progress.push(items_done));
    (result, rooms.count().unwrap(), progress)
}

#[test]
fn nothing_is_inserted_from_the_batch_of_a_refused_item_on() {
    let (result, record_count, progress) = insert_with_duplicate(OnError::Stop);
    let error = result.unwrap_err();
    assert_eq!(error.code(), Code::DuplicateKey);
    let detail = error.detail();
    assert!(detail.contains("it is item 35, 30 items were inserted before"), "{detail}");
    assert!(detail.contains("with a different document"), "{detail}");
    assert_eq!(record_count, 30 + 1);
    assert_eq!(progress, [10, 20, 30]);
}

#[test]
fn refused_items_can_be_left_out() {
    let (result, record_count, progress) = insert_with_duplicate(OnError::Skip);
    let result = result.unwrap();
    assert_eq!((result.inserted, result.rejected), (ITEM_COUNT - 1, 1));
    assert_eq!(result.errors[0].index, DUPLICATE_INDEX);
    assert_eq!(record_count, ITEM_COUNT);
    assert_eq!(progress, (1..=10).map(|batch| batch * BATCH_SIZE).collect::<Vec<_>>());
}

#[test]
fn nothing_is_inserted_after_the_end_of_the_iterator() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    let mut keys = [Some("a"), None, Some("b"), None, Some("c")].into_iter();
    let items = std::iter::from_fn(|| keys.next().flatten().map(|key| (key, doc! {})));
    let result = rooms.insert_many(items).unwrap();
    assert_eq!((result.inserted, rooms.count().unwrap()), (1, 1));
}

#[test]
fn a_pause_of_the_source_ends_a_batch() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    // The number of items before each pause.
    let run_lengths = [2, 0, 12, 10, 1];
    let items = run_lengths.into_iter().flat_map(|count| {
        let items = (0..count).map(|n| BulkInput::Item(KeyedDocument::of(doc! { "n": n })));
        items.chain([BulkInput::Pause])
    });
    let mut progress = Vec::new();
    let options = InsertMany { batch: 10, on_error: OnError::Stop };
    let result = rooms
        .insert_bulk_input(items, options, &mut |items_done, _| progress.push(items_done))
        .unwrap();
    assert_eq!(result.inserted, 25);
    assert_eq!(progress, [2, 12, 14, 24, 25]);
}

#[test]
fn a_batch_that_is_checked_during_a_commit_sees_the_keys_of_that_commit() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    // The last key of each batch is also the first one of the next batch.
    let item_count = 2_000_i64;
    let batch_count = 200;
    let key = |n: i64| format!("r{:05}", n - n / 10);
    let options = InsertMany { batch: 10, on_error: OnError::Skip };
    let pairs = (0..item_count).map(|n| (key(n), doc! { "n": n }));
    let result = rooms.insert_many_with(pairs, options, &mut |_, _| {}).unwrap();
    assert_eq!((result.inserted, result.rejected), (1_801, batch_count - 1));
    assert!(result.errors.iter().all(|error| error.code == Code::DuplicateKey));
    assert!(result.errors.iter().all(|error| error.index.is_multiple_of(10)));
    let mut last_seq = 0;
    for n in (0..item_count).filter(|n| n % 10 != 0) {
        let seq = rooms.get(&key(n)).unwrap().unwrap().seq;
        assert!(seq > last_seq, "batches were committed in another order");
        last_seq = seq;
    }
}

#[test]
fn a_batch_is_reported_before_a_client_has_to_complete_the_next_but_one() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    let (sender, receiver) = mpsc::channel();
    let (progress_sender, progress_receiver) = mpsc::channel();
    let client = std::thread::spawn(move || {
        // Two batches of ten items, and a part of the third one.
        let items: Vec<_> = (0..26_i64).map(|n| (format!("r{n:03}"), doc! { "n": n })).collect();
        sender.send(items).unwrap();
        // The client sends no more before it knows that the first batch is stored.
        let first_progress = progress_receiver.recv_timeout(wait::TIMEOUT);
        drop(sender);
        first_progress
    });
    let options = InsertMany { batch: 10, on_error: OnError::Stop };
    let items = receiver.into_iter().flatten();
    let result = rooms.insert_many_with(items, options, &mut |items_done, _| {
        // The client only waits for the first report.
        let _ = progress_sender.send(items_done);
    });
    assert_eq!(client.join().unwrap(), Ok(BATCH_SIZE));
    assert_eq!(result.unwrap().inserted, 26);
}

#[test]
fn batches_with_long_keys_are_not_read_far_ahead_of_the_commits() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    let items_read = AtomicU64::new(0);
    // No batch is committed while this lock is held.
    let commit_state = db.database().shard.committer.lock_state();
    let read_ahead_count = std::thread::scope(|scope| {
        let insert = scope.spawn(|| {
            let items = (0..12_000).map(|n| {
                items_read.fetch_add(1, SeqCst);
                (format!("{n:01000}"), doc! {})
            });
            rooms.insert_many(items)
        });
        let read_ahead_count = wait::until_some("the insert reads no further", || {
            let before = items_read.load(SeqCst);
            // The disk is slow. A pause of the machine can end it early, which only lowers the count.
            wait::let_time_pass(Duration::from_millis(200));
            (before > 0 && before == items_read.load(SeqCst)).then_some(before)
        });
        drop(commit_state);
        assert_eq!(insert.join().unwrap().unwrap().inserted, 12_000);
        read_ahead_count
    });
    assert!(
        read_ahead_count <= 5_000,
        "{read_ahead_count} records, of a kilobyte each, were read before a commit"
    );
}

#[test]
fn batches_that_are_prepared_during_a_commit_share_a_sync() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let rooms = db.create_collection("rooms", Default::default()).unwrap();
    let shard = &db.database().shard;
    let sync_count = || shard.env.metrics.log_syncs.stats().count;
    // No batch is committed while this lock is held. All batches fit into the limit of batches ahead.
    let commit_state = shard.committer.lock_state();
    let batch_count = 8;
    let syncs_before = sync_count();
    let (prepared_sender, prepared_receiver) = mpsc::channel();
    let (release_sender, release_receiver) = mpsc::channel::<()>();
    let added_syncs = std::thread::scope(|scope| {
        let rooms = &rooms;
        let insert = scope.spawn(move || {
            // The insert begins to read one more batch when it has passed the others to the threads that commit.
            let items = (0..(batch_count + 1) * 10).map(|n| {
                if n == batch_count * 10 {
                    prepared_sender.send(()).unwrap();
                    // This returns when the sender is dropped.
                    let _ = release_receiver.recv();
                }
                (format!("r{n:03}"), doc! { "n": n as i64 })
            });
            let options = InsertMany { batch: 10, on_error: OnError::Stop };
            rooms.insert_many_with(items, options, &mut |_, _| {})
        });
        let prepared = prepared_receiver.recv_timeout(wait::TIMEOUT);
        drop(commit_state);
        prepared.expect("all batches are prepared before a commit");
        wait::until("the batches are stored", || rooms.count().unwrap() == batch_count * 10);
        let added_syncs = sync_count() - syncs_before;
        drop(release_sender);
        assert_eq!(insert.join().unwrap().unwrap().inserted, (batch_count + 1) * 10);
        added_syncs
    });
    // Both threads have taken batches before the others were prepared. The sealer may have added a sync.
    assert!(added_syncs <= 5, "{added_syncs} syncs for {batch_count} batches");
    let seq = |n: u64| rooms.get(&format!("r{n:03}")).unwrap().unwrap().seq;
    let seqs: Vec<u64> = (0..batch_count * 10).map(seq).collect();
    assert!(seqs.is_sorted_by(|a, b| a < b), "batches were committed in another order: {seqs:?}");
}
