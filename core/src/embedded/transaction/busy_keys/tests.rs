//! Tests of lists that wait for one account. A transaction holds the account until all of them wait, so the first one is the host.

use std::sync::Arc;

use blockdb_test_support::wait;

use crate::host::suspension::ResumableCall;
use crate::{
    Code, CollectionOptions, Db, Document, FieldChanges, IndexOptions, OperationList,
    OperationResult, OperationResults, Reason, RequestId, Result, Timestamp, Transaction,
    TransactionOptions, doc,
};

/// The account `shop` has 100 cents, and `a` to `d` have none. A block has three records.
fn open_bank() -> (Db, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let schema =
        r#"{"type": "object", "properties": {"cents": {"type": "integer", "minimum": 0}}}"#;
    let options = CollectionOptions::new().revisions(true).block_records(3);
    let accounts = db
        .create_collection(
            "accounts",
            options.schema(Document::from_json(schema).unwrap().to_object()),
        )
        .unwrap();
    accounts.create_index("by_cents", &["cents"], IndexOptions::default()).unwrap();
    accounts.insert_once(("shop", doc! { "cents": 100 }), &name("opening")).unwrap();
    accounts.insert_many(["a", "b", "c", "d"].map(|key| (key, doc! { "cents": 0 }))).unwrap();
    let journal = db.create_collection("journal", CollectionOptions::new()).unwrap();
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    journal.create_index("by_invoice", &["invoice"], unique).unwrap();
    (db, dir)
}

fn name(text: &str) -> RequestId {
    RequestId::from_name(text).unwrap()
}

fn transfer(invoice: i64, target: &str, cents: i64) -> OperationList {
    let add = |cents: i64| FieldChanges { add: doc! { "cents": cents }, set: doc! {} };
    let mut list = OperationList::default();
    list.insert("journal", doc! { "invoice": invoice });
    list.update("accounts", target, add(cents), None);
    list.update("accounts", "shop", add(-cents), None);
    list
}

fn hold(db: &Db, key: &str) -> Transaction {
    let tx = db.begin(TransactionOptions::default()).unwrap();
    tx.collection("accounts").get_for_update(key).unwrap();
    tx
}

fn wait_for_waiters(db: &Db, count: usize) {
    wait::until("the lists wait", || db.database().locks.stats().waiting_owner_count == count);
}

/// Queues the lists for the account `shop`, calls `meanwhile`, and releases the account. Then calls `afterwards`.
fn run_queued_with(
    db: &Db,
    lists: &[(OperationList, Option<RequestId>)],
    meanwhile: impl FnOnce(),
    afterwards: impl FnOnce(),
) -> Vec<Result<OperationResults>> {
    let holder = hold(db, "shop");
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (list, id) in lists {
            threads.push(scope.spawn(move || match id {
                Some(id) => db.run_once(list, TransactionOptions::default(), id),
                None => db.run(list, TransactionOptions::default()),
            }));
            wait_for_waiters(db, threads.len());
        }
        meanwhile();
        holder.rollback();
        afterwards();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

fn run_queued(
    db: &Db,
    lists: &[(OperationList, Option<RequestId>)],
) -> Vec<Result<OperationResults>> {
    run_queued_with(db, lists, || (), || ())
}

fn balances(db: &Db, key: &str) -> Vec<i64> {
    let revisions = db.collection("accounts").history(key).unwrap();
    let cents = |document: &Document| document.get("cents").unwrap().unwrap().as_i64().unwrap();
    revisions.iter().map(|record| cents(&record.document)).collect()
}

/// The commit times of these results, in microseconds after the first one. Only one sync gives consecutive numbers.
fn time_offsets(results: &[&Result<OperationResults>]) -> Vec<i64> {
    let time = |result: &Result<OperationResults>| {
        let text = result.as_ref().unwrap().timestamp.as_deref().unwrap();
        Timestamp::parse(text).unwrap().micros()
    };
    results.iter().map(|result| time(result) - time(results[0])).collect()
}

fn close_and_verify(db: &Db, dir: &tempfile::TempDir) -> Db {
    db.close().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{report:?}");
    db
}

#[test]
fn waiting_lists_share_a_sync_and_stay_separate_transactions() {
    let (db, dir) = open_bank();
    let lists = [
        (transfer(1, "a", 1), Some(name("1"))),
        (transfer(2, "b", 2), None),
        (transfer(3, "a", 3), Some(RequestId::new([3; 16], 1, 60))),
        (transfer(4, "c", 4), Some(name("4"))),
    ];
    let results = run_queued(&db, &lists);
    assert_eq!(time_offsets(&results.iter().collect::<Vec<_>>()), [0, 1, 2, 3]);
    assert_eq!(db.database().locks.stats(), Default::default());

    let db = close_and_verify(&db, &dir);
    assert_eq!(balances(&db, "shop"), [100, 99, 97, 94, 90]);
    assert_eq!(balances(&db, "a"), [0, 1, 4]);
    let accounts = db.collection("accounts");
    assert_eq!(accounts.find(doc! { "cents": { "$gt": 50 } }).unwrap().count().unwrap(), 1);
    for ((list, id), result) in lists.iter().zip(results) {
        let first = result.unwrap();
        for result in &first.results {
            let OperationResult::Written(written) = result else { panic!("{result:?}") };
            let history = db.collection(&written.collection).history(&written.key).unwrap();
            let record = &history[written.revision as usize - 1];
            assert_eq!(record.seq, written.seq);
            assert_eq!(record.transaction.as_ref(), Some(&first.transaction));
            assert_eq!(Some(record.timestamp.to_string()), first.timestamp);
        }
        if let Some(id) = id {
            assert_eq!(db.run_once(list, TransactionOptions::default(), id).unwrap(), first);
        }
    }
}

#[test]
fn a_refused_list_leaves_nothing_and_gets_its_own_error() {
    let (db, dir) = open_bank();
    let lists = [
        (transfer(1, "a", 60), None),
        (transfer(2, "b", 60), Some(name("overdraft"))),
        (transfer(1, "c", 1), None),
        // The refused list has not used up this invoice.
        (transfer(2, "b", 30), None),
    ];
    let results = run_queued(&db, &lists);
    assert_eq!(time_offsets(&[&results[0], &results[3]]), [0, 1]);
    let overdraft = results[1].as_ref().unwrap_err();
    assert!(overdraft.to_string().contains("in operation"), "{overdraft}");
    assert_eq!(results[2].as_ref().unwrap_err().code(), Code::DuplicateKey);
    let db = close_and_verify(&db, &dir);
    assert_eq!(balances(&db, "shop"), [100, 40, 10]);
    assert_eq!(balances(&db, "b"), [0, 30]);
    assert_eq!(db.collection("journal").count().unwrap(), 2);
    db.run_once(&transfer(5, "d", 1), TransactionOptions::default(), &name("overdraft")).unwrap();
}

#[test]
fn one_name_in_two_waiting_lists_is_stored_once() {
    let (db, _dir) = open_bank();
    let mut fee = OperationList::default();
    fee.update("accounts", "shop", FieldChanges { add: doc! { "cents": -1 }, set: doc! {} }, None);
    // Each interface has its own request slot for a name.
    let lists = [
        (fee.clone(), Some(name("fee"))),
        (fee, Some(RequestId::of_header("shop", "fee"))),
        (transfer(1, "a", 1), Some(name("fee").of_token("other"))),
    ];
    let results = run_queued(&db, &lists);
    assert_eq!(results[0].as_ref().unwrap(), results[1].as_ref().unwrap());
    assert_eq!(results[2].as_ref().unwrap_err().reason(), Some(Reason::RequestIdReused));
    assert_eq!(balances(&db, "shop"), [100, 99]);
}

#[test]
fn a_host_does_not_wait_for_a_lock_or_a_scan_that_delays_only_a_guest() {
    for is_scan in [false, true] {
        let (db, _dir) = open_bank();
        let reader = db.begin(TransactionOptions::default()).unwrap();
        let read = || match is_scan {
            true => drop(reader.collection("accounts").scan_prefix("b").unwrap()),
            false => drop(reader.collection("accounts").get("b").unwrap()),
        };
        let end_reader = || {
            wait::until("the host has committed", || balances(&db, "a") == [0, 1]);
            assert_eq!(balances(&db, "b"), [0]);
            reader.rollback();
        };
        let lists = [(transfer(1, "a", 1), None), (transfer(2, "b", 2), None)];
        assert!(run_queued_with(&db, &lists, read, end_reader).iter().all(Result::is_ok));
        assert_eq!(balances(&db, "shop"), [100, 99, 97]);
    }
}

#[test]
fn a_suspended_list_is_executed_once_unless_it_is_cancelled() {
    let (db, _dir) = open_bank();
    let holder = hold(&db, "shop");
    let lists = [transfer(1, "a", 1), transfer(2, "b", 2), transfer(3, "c", 3)];
    let calls: [Arc<ResumableCall>; 3] = std::array::from_fn(|_| ResumableCall::new(|| ()));
    let run =
        |index: usize| calls[index].run(|| db.run(&lists[index], TransactionOptions::default()));
    assert!((0..3).all(|index| run(index).is_none()));
    calls[1].cancel();
    assert!(run(2).is_none(), "a call can run before its wait has ended");
    holder.rollback();
    let host = run(0).unwrap();
    assert_eq!(balances(&db, "shop"), [100, 99, 96]);
    calls[2].cancel();
    assert_eq!(time_offsets(&[&host, &run(2).unwrap()]), [0, 1], "the cancellation is too late");
    assert!(run(1).unwrap().is_err());
    assert_eq!(balances(&db, "shop"), [100, 99, 96]);
    assert_eq!(db.database().locks.stats(), Default::default());
}

#[test]
fn a_list_that_has_timed_out_is_not_executed_later() {
    let (db, _dir) = open_bank();
    let time_out = || {
        let options = TransactionOptions::default().lock_timeout_ms(1);
        let error = db.run(&transfer(2, "b", 2), options).unwrap_err();
        assert_eq!(error.code(), Code::LockTimeout);
        assert!(error.to_string().contains(r#"key "shop""#), "{error}");
    };
    run_queued_with(&db, &[(transfer(1, "a", 1), None)], time_out, || ()).remove(0).unwrap();
    assert_eq!(balances(&db, "shop"), [100, 99]);
}
