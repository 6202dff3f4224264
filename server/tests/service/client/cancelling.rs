//! Calls that a client cancels while they wait for a lock in the server.

use std::sync::Arc;

use blockdb::api::calls::{Calls, Pending};
use blockdb::{Code, CollectionOptions, ConnectOptions, Transaction, TransactionState, doc};
use blockdb_test_support::wait;

use crate::serving::{NEVER_MS, Served, without_timeouts};

/// A server, a transaction in it that holds the key `held`, and a transaction of a client that has written `early`.
fn contended() -> (Served, Transaction, Arc<Transaction>) {
    let served = Served::fresh(|_| {});
    served.db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    let holder = served.db.begin(without_timeouts()).unwrap();
    holder.collection("notes").put("held", doc! { "by": "holder" }, None).unwrap();
    let client = ConnectOptions::new().timeout_ms(NEVER_MS.into()).connect(&served.url).unwrap();
    let tx = client.begin(without_timeouts()).unwrap();
    tx.collection("notes").put("early", doc! {}, None).unwrap();
    (served, holder, Arc::new(tx))
}

/// Cancels `call` when it waits for a lock in the server.
fn cancel<T>(served: &Served, call: Pending<T>) {
    wait::until("the call waits for the lock", || served.waiting_for_locks() == 1);
    drop(call);
}

#[test]
fn a_transaction_commits_nothing_after_a_cancelled_write() {
    for is_released in [true, false] {
        let (served, holder, tx) = contended();
        let own = tx.clone();
        let put = move || own.collection("notes").put("held", doc! { "by": "late" }, None);
        cancel(&served, Calls::shared().run(put));
        // No timeout ends a wait. So while the lock is held, the calls below return only if they do not wait for it.
        if is_released {
            holder.rollback();
        }

        let notes = tx.collection("notes");
        let refusals = [
            tx.commit_now().map(drop),
            notes.put("later", doc! {}, None).map(drop),
            notes.get("early").map(drop),
            tx.commit_now().map(drop),
        ];
        for error in refusals.map(Result::unwrap_err) {
            assert_eq!(error.code(), Code::InvalidArgument, "{error}");
            assert!(error.detail().contains("nothing was committed"), "{error}");
        }
        assert_eq!(
            (tx.state(), served.app.transactions.count()),
            (TransactionState::RolledBack, 0)
        );
        assert_eq!(served.db.collection("notes").count().unwrap(), 0);
    }
}

#[test]
fn a_transaction_continues_after_a_cancelled_read_and_a_refused_write() {
    let (served, _holder, tx) = contended();
    let own = tx.clone();
    cancel(&served, Calls::shared().run(move || own.collection("notes").get("held")));
    wait::until("the server ends the wait", || served.waiting_for_locks() == 0);

    let refused = tx.collection("notes").insert(("early", doc! {})).unwrap_err();
    assert_eq!(refused.code(), Code::DuplicateKey);
    assert_eq!(tx.commit_now().unwrap().records.len(), 1);
}
