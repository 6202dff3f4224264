//! Calls that a client cancels while they wait for a lock in the server.

use std::sync::Arc;
use std::time::Instant;

use blockdb::api::calls::{Calls, Pending};
use blockdb::{
    Code, CollectionOptions, Db, Transaction, TransactionOptions, TransactionState, doc,
};

use crate::serving::{PROMPTLY, Served, wait_until};

/// A server, a transaction in it that holds the key `held`, and a transaction of a client that has written `early`.
fn contended() -> (Served, Transaction, Arc<Transaction>) {
    let served = Served::fresh(|_| {});
    served.db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    let options = TransactionOptions::default().timeout_ms(120_000).lock_timeout_ms(120_000);
    let holder = served.db.begin(options).unwrap();
    holder.collection("notes").put("held", doc! { "by": "holder" }, None).unwrap();
    let tx = Db::connect(&served.url).unwrap().begin(options).unwrap();
    tx.collection("notes").put("early", doc! {}, None).unwrap();
    (served, holder, Arc::new(tx))
}

/// Cancels `call` when it waits for a lock in the server.
fn cancel<T>(served: &Served, call: Pending<T>) {
    wait_until("the call waits for the lock", || waiting(served) == 1);
    drop(call);
}

fn waiting(served: &Served) -> usize {
    served.db.database().locks.figures().waiting
}

#[test]
fn a_transaction_commits_nothing_after_a_cancelled_write() {
    for is_released in [true, false] {
        let (served, holder, tx) = contended();
        let own = tx.clone();
        let put = move || own.collection("notes").put("held", doc! { "by": "late" }, None);
        cancel(&served, Calls::shared().run(put));
        let begun = Instant::now();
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
        assert!(begun.elapsed() < PROMPTLY, "the rollback has waited for the lock");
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
    wait_until("the server ends the wait", || waiting(&served) == 0);

    let refused = tx.collection("notes").insert(("early", doc! {})).unwrap_err();
    assert_eq!(refused.code(), Code::DuplicateKey);
    assert_eq!(tx.commit_now().unwrap().records.len(), 1);
}
