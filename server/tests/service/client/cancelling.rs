//! Calls that a client cancels while they wait for a lock in the server.

use std::sync::Arc;

use blockdb::api::calls::{CallExecutor, CallFuture};
use blockdb::{Code, CollectionOptions, ConnectOptions, Transaction, TransactionState, doc};
use blockdb_test_support::wait;

use crate::serving::{TestServer, UNREACHABLE_TIMEOUT_MS, tx_options_without_timeouts};

/// A server, a transaction in it that holds the key `held`, and a transaction of a client that has written `early`.
fn setup_lock_contention() -> (TestServer, Transaction, Arc<Transaction>) {
    let server = TestServer::start_with_new_db(|_| {});
    server.db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    let blocking_tx = server.db.begin(tx_options_without_timeouts()).unwrap();
    blocking_tx.collection("notes").put("held", doc! { "by": "holder" }, None).unwrap();
    let client = ConnectOptions::new()
        .timeout_ms(UNREACHABLE_TIMEOUT_MS.into())
        .connect(&server.url)
        .unwrap();
    let tx = client.begin(tx_options_without_timeouts()).unwrap();
    tx.collection("notes").put("early", doc! {}, None).unwrap();
    (server, blocking_tx, Arc::new(tx))
}

/// Cancels `call` when it waits for a lock in the server.
fn cancel_when_blocked<T>(server: &TestServer, call: CallFuture<T>) {
    wait::until("the call waits for the lock", || server.lock_waiter_count() == 1);
    drop(call);
}

#[test]
fn a_transaction_commits_nothing_after_a_cancelled_write() {
    for should_release_lock in [true, false] {
        let (server, blocking_tx, tx) = setup_lock_contention();
        let call_tx = tx.clone();
        let put = move || call_tx.collection("notes").put("held", doc! { "by": "late" }, None);
        cancel_when_blocked(&server, CallExecutor::shared().run(put));
        // No timeout ends a wait. So while the lock is held, the calls below return only if they do not wait for it.
        if should_release_lock {
            blocking_tx.rollback();
        }

        let notes = tx.collection("notes");
        let refusals = [
            tx.commit_by_ref().map(drop),
            notes.put("later", doc! {}, None).map(drop),
            notes.get("early").map(drop),
            tx.commit_by_ref().map(drop),
        ];
        for error in refusals.map(Result::unwrap_err) {
            assert_eq!(error.code(), Code::InvalidArgument, "{error}");
            assert!(error.detail().contains("nothing was committed"), "{error}");
        }
        assert_eq!(
            (tx.state(), server.app.transactions.count()),
            (TransactionState::RolledBack, 0)
        );
        assert_eq!(server.db.collection("notes").count().unwrap(), 0);
    }
}

#[test]
fn a_transaction_continues_after_a_cancelled_read_and_a_refused_write() {
    let (server, _blocking_tx, tx) = setup_lock_contention();
    let call_tx = tx.clone();
    cancel_when_blocked(
        &server,
        CallExecutor::shared().run(move || call_tx.collection("notes").get("held")),
    );
    wait::until("the server ends the wait", || server.lock_waiter_count() == 0);

    let error = tx.collection("notes").insert(("early", doc! {})).unwrap_err();
    assert_eq!(error.code(), Code::DuplicateKey);
    assert_eq!(tx.commit_by_ref().unwrap().records.len(), 1);
}
