//! Tests of calls that wait for locks and for new records, without threads.

use std::sync::mpsc::{Receiver, channel};

use blockdb_test_support::wait;

use super::*;
use crate::{
    Code, Collection, CollectionOptions, Db, OperationList, Record, TransactionOptions, doc,
};

/// Blocks this thread until `future` has ended.
fn block_on(future: impl Future) {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Arc::new(Unpark(std::thread::current())).into();
    let mut future = std::pin::pin!(future);
    while future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
        std::thread::park_timeout(wait::TIMEOUT);
    }
}

struct Fixture {
    _dir: tempfile::TempDir,
    db: Db,
    notes: Collection,
    executor: CallExecutor,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let notes =
            db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
        Fixture { _dir: dir, db, notes, executor: CallExecutor::default() }
    }

    /// Starts a call, and returns it with the receiver of its result.
    fn start<T: Send + 'static>(
        &self,
        body: impl FnMut() -> Result<T> + Send + 'static,
    ) -> (Call, Receiver<Result<T>>) {
        let (sender, receiver) = channel();
        (self.executor.start(body, move |result| sender.send(result).unwrap()), receiver)
    }

    fn put(&self, key: &str, n: i64) -> (Call, Receiver<Result<Record>>) {
        let notes = self.notes.clone();
        let key = key.to_owned();
        self.start(move || notes.put(&key, doc! { "n": n }, None))
    }

    fn wait_for_lock_waiters(&self, count: usize) {
        wait::until_ok(&format!("{count} calls wait"), || {
            let stats = self.db.database().locks.stats();
            if stats.waiting_owner_count == count { Ok(()) } else { Err(stats) }
        });
    }

    fn thread_count(&self) -> usize {
        self.executor.0.state.lock().thread_count
    }
}

#[test]
fn any_number_of_calls_wait_for_a_lock_while_others_run() {
    let fixture = Fixture::new();
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("hot", doc! { "n": -1 }, None).unwrap();
    let waiting: Vec<_> = (0..2000).map(|n| fixture.put("hot", n).1).collect();
    fixture.wait_for_lock_waiters(waiting.len());
    assert!(fixture.thread_count() < 2 * CORE_THREADS, "{}", fixture.thread_count());
    // The transaction's own calls and those of others go on.
    assert_eq!(fixture.put("cold", 0).1.recv_timeout(wait::TIMEOUT).unwrap().unwrap().revision, 1);
    lock_holder.commit().unwrap();
    let mut revisions: Vec<u64> = waiting
        .iter()
        .map(|receiver| receiver.recv_timeout(wait::TIMEOUT).unwrap().unwrap().revision)
        .collect();
    revisions.sort_unstable();
    assert_eq!(revisions, (2..=2001).collect::<Vec<u64>>());
    assert_eq!(fixture.notes.stats().unwrap().operations["put"].count, 2002);
}

#[test]
fn a_cancelled_call_leaves_its_queue_and_has_no_effect() {
    let fixture = Fixture::new();
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("a", doc! {}, None).unwrap();
    let (call, result) = fixture.put("a", 1);
    fixture.wait_for_lock_waiters(1);
    call.cancel();
    assert!(result.recv_timeout(wait::TIMEOUT).unwrap().is_err());
    fixture.wait_for_lock_waiters(0);
    lock_holder.commit().unwrap();
    assert_eq!(fixture.notes.history("a").unwrap().len(), 1);
}

#[test]
fn a_wait_ends_at_the_time_limit_of_the_transaction() {
    let fixture = Fixture::new();
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("a", doc! {}, None).unwrap();
    let options = TransactionOptions::default().lock_timeout_ms(50);
    let tx = Arc::new(fixture.db.begin(options).unwrap());
    let put_result = fixture.start(move || tx.collection("notes").put("a", doc! {}, None)).1;
    let error = put_result.recv_timeout(wait::TIMEOUT).unwrap().unwrap_err();
    assert_eq!(error.code(), Code::LockTimeout);
    let expected =
        "while locking key \"a\" of collection \"notes\"; the transaction was rolled back";
    assert!(error.detail().ends_with(expected), "{error}");
}

#[test]
fn a_transaction_outlives_a_cancelled_wait_and_takes_its_calls_in_turn() {
    let fixture = Fixture::new();
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("a", doc! {}, None).unwrap();
    let tx = Arc::new(fixture.db.begin(TransactionOptions::default()).unwrap());
    let put = |key: &'static str| {
        let tx = tx.clone();
        fixture.start(move || tx.collection("notes").put(key, doc! {}, None))
    };
    let (first, first_result) = put("a");
    fixture.wait_for_lock_waiters(1);
    let (_, second_result) = put("b");
    assert!(second_result.recv_timeout(Duration::from_millis(50)).is_err(), "one call at a time");
    first.cancel();
    assert!(first_result.recv_timeout(wait::TIMEOUT).unwrap().is_err());
    assert_eq!(second_result.recv_timeout(wait::TIMEOUT).unwrap().unwrap(), "b");
    // A rollback ends a wait immediately.
    let (_, rolled_back_result) = put("a");
    fixture.wait_for_lock_waiters(1);
    tx.rollback();
    assert_eq!(
        rolled_back_result.recv_timeout(wait::TIMEOUT).unwrap().unwrap_err().code(),
        Code::InvalidArgument
    );
    drop(lock_holder);
    assert_eq!(fixture.notes.count().unwrap(), 0);
}

#[test]
fn a_list_of_operations_continues_where_it_had_to_wait() {
    let fixture = Fixture::new();
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("b", doc! {}, None).unwrap();
    let mut list = OperationList::default();
    ["a", "b", "c"].iter().for_each(|key| list.put("notes", key, doc! { "n": 1 }, None));
    let db = fixture.db.clone();
    let list_result = fixture.start(move || db.run(&list, TransactionOptions::default())).1;
    fixture.wait_for_lock_waiters(1);
    lock_holder.commit().unwrap();
    assert_eq!(list_result.recv_timeout(wait::TIMEOUT).unwrap().unwrap().results.len(), 3);
    let revisions = |key: &str| fixture.notes.history(key).unwrap().len();
    assert_eq!(["a", "b", "c"].map(revisions), [1, 2, 1]);
}

#[test]
fn feeds_wait_without_threads() {
    let fixture = Fixture::new();
    let feeds: Vec<_> = (0..300)
        .map(|_| {
            let mut watch = fixture.notes.watch(None).unwrap();
            fixture.start(move || watch.next_batch(Duration::MAX))
        })
        .collect();
    let (_, timed_out_result) = {
        let mut watch = fixture.notes.watch(None).unwrap();
        fixture.start(move || watch.next_batch(Duration::from_millis(20)))
    };
    assert!(timed_out_result.recv_timeout(wait::TIMEOUT).unwrap().unwrap().is_empty());
    assert!(fixture.thread_count() < 2 * CORE_THREADS, "{}", fixture.thread_count());
    fixture.notes.put("a", doc! {}, None).unwrap();
    for (_, feed) in &feeds {
        assert_eq!(
            feed.recv_timeout(wait::TIMEOUT).unwrap().unwrap()[0].record().unwrap().key,
            "a"
        );
    }
}

#[test]
fn a_panic_is_an_error_of_its_call() {
    let fixture = Fixture::new();
    let panic_result = fixture.start(|| -> Result<()> { panic!("expected by a test") }).1;
    assert_eq!(
        panic_result.recv_timeout(wait::TIMEOUT).unwrap().unwrap_err().code(),
        Code::Internal
    );
}

#[test]
fn a_caller_driven_call_waits_on_the_threads_of_its_caller() {
    let fixture = Fixture::new();
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("a", doc! {}, None).unwrap();
    let call = CallerDrivenCall::default();
    let run = || {
        call.enter();
        let put_result = fixture.notes.put("a", doc! {}, None);
        // `leave` returns false if the call has to wait. Its result is invalid then.
        CallerDrivenCall::leave().then_some(put_result)
    };
    assert!(run().is_none());
    assert_eq!(fixture.db.database().locks.stats().waiting_owner_count, 1);
    lock_holder.commit().unwrap();
    block_on(call.ready());
    assert_eq!(run().unwrap().unwrap().revision, 2);
    // A call that is dropped leaves the queue.
    let lock_holder = fixture.db.begin(TransactionOptions::default()).unwrap();
    lock_holder.collection("notes").put("a", doc! {}, None).unwrap();
    let dropped = CallerDrivenCall::default();
    dropped.enter();
    assert!(fixture.notes.put("a", doc! {}, None).is_err());
    assert!(!CallerDrivenCall::leave());
    drop(dropped);
    assert_eq!(fixture.db.database().locks.stats().waiting_owner_count, 0);
}
