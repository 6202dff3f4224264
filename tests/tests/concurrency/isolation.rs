//! The anomalies of Adya's thesis (1999), as scripts of two or three transactions. The calls follow the order of the
//! Hermitage test suite. `docs/reference/transaction-rules.md` lists the results. If a call blocks, the script
//! continues without its result.

use std::sync::Arc;
use std::thread::JoinHandle;

use blockdb::internals::transaction::LockManager;
use blockdb::{
    Code, CollectionOptions, Db, Document, Result, Transaction, TransactionOptions, Value, doc,
};
use blockdb_test_support::wait;

/// A transaction, and its blocked call if there is one.
struct ScriptedTxn {
    tx: Arc<Transaction>,
    locks: LockManager,
    blocked_call: Option<JoinHandle<Result<Vec<i64>>>>,
}

/// The outcome of a call.
#[derive(Debug, PartialEq)]
enum CallOutcome {
    Done(Vec<i64>),
    Waits,
    Failed(Code),
}

use CallOutcome::{Done, Failed, Waits};

fn to_outcome(result: Result<Vec<i64>>) -> CallOutcome {
    match result {
        Ok(values) => Done(values),
        Err(error) => Failed(error.code()),
    }
}

fn value_field(document: &Document) -> i64 {
    match document.get("value").expect("whole") {
        Some(Value::Int(value)) => value,
        other => panic!("{other:?}"),
    }
}

impl ScriptedTxn {
    fn call(
        &mut self,
        call: impl FnOnce(&Transaction) -> Result<Vec<i64>> + Send + 'static,
    ) -> CallOutcome {
        assert!(self.blocked_call.is_none(), "one call at a time");
        let tx = self.tx.clone();
        let locks = self.locks.clone();
        let waiting_count_before = locks.stats().waiting_owner_count;
        let running = std::thread::spawn(move || call(&tx));
        // A request that closes a cycle ends the wait of the victim in the same step. So it does not raise the count, and
        // the script gets its result.
        wait::until("the call ends or waits", || {
            running.is_finished() || locks.stats().waiting_owner_count > waiting_count_before
        });
        if running.is_finished() {
            return to_outcome(running.join().expect("it does not panic"));
        }
        self.blocked_call = Some(running);
        Waits
    }

    /// Returns the outcome of the blocked call.
    fn join_blocked_call(&mut self) -> CallOutcome {
        let waiting = self.blocked_call.take().expect("a call waits");
        to_outcome(waiting.join().expect("it does not panic"))
    }

    fn get(&mut self, key: &'static str) -> CallOutcome {
        self.call(move |tx| {
            let record = tx.collection("test").get(key)?;
            Ok(record.iter().map(|record| value_field(&record.document)).collect())
        })
    }

    fn put(&mut self, key: &'static str, value: i64) -> CallOutcome {
        self.call(move |tx| {
            tx.collection("test").put(key, doc! { "value": value }, None)?;
            Ok(vec![])
        })
    }

    fn find(&mut self, filter: Document) -> CallOutcome {
        self.call(move |tx| {
            let found = tx.collection("test").find(filter)?.sort("$key")?.all()?;
            Ok(found.iter().map(|record| value_field(&record.document)).collect())
        })
    }

    fn commit(&mut self) -> CallOutcome {
        self.call(|tx| tx.commit_by_ref().map(|_| vec![]))
    }

    fn rollback(&mut self) {
        self.tx.rollback();
    }
}

struct Fixture {
    _folder: tempfile::TempDir,
    db: Db,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let db = Db::open(folder.path().join("db")).expect("it opens");
        let options = CollectionOptions::new().revisions(true);
        let test = db.create_collection("test", options).expect("it is made");
        test.put("1", doc! { "value": 10 }, None).expect("put");
        test.put("2", doc! { "value": 20 }, None).expect("put");
        Fixture { _folder: folder, db }
    }

    fn begin(&self) -> ScriptedTxn {
        self.begin_with(TransactionOptions::default())
    }

    fn begin_with(&self, options: TransactionOptions) -> ScriptedTxn {
        let tx = Arc::new(self.db.begin(options).expect("it begins"));
        ScriptedTxn { tx, locks: self.db.database().locks.clone(), blocked_call: None }
    }

    /// Returns all values in key order, read without a transaction.
    fn values(&self) -> Vec<i64> {
        let scan = self.db.collection("test").scan(..);
        scan.all().expect("read").iter().map(|record| value_field(&record.document)).collect()
    }

    fn check_and_close(self) {
        assert_eq!(self.db.database().locks.stats(), Default::default(), "all was freed");
        self.db.close().expect("it closes");
    }
}

fn done_without_values() -> CallOutcome {
    Done(vec![])
}

#[test]
fn g0_writes_of_two_transactions_do_not_mix() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.put("1", 11), done_without_values());
    assert_eq!(t2.put("1", 12), Waits);
    assert_eq!(t1.put("2", 21), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), done_without_values());
    assert_eq!(fixture.values(), [11, 21]);
    assert_eq!(t2.put("2", 22), done_without_values());
    assert_eq!(t2.commit(), done_without_values());
    assert_eq!(fixture.values(), [12, 22]);
    fixture.check_and_close();
}

#[test]
fn g1a_rolled_back_writes_are_never_read() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    let mut snapshot = fixture.begin_with(TransactionOptions::read_only());
    assert_eq!(t1.put("1", 101), done_without_values());
    assert_eq!(fixture.values(), [10, 20]);
    assert_eq!(snapshot.get("1"), Done(vec![10]));
    assert_eq!(t2.get("1"), Waits);
    t1.rollback();
    assert_eq!(t2.join_blocked_call(), Done(vec![10]));
    assert_eq!(t2.commit(), done_without_values());
    assert_eq!(snapshot.commit(), done_without_values());
    fixture.check_and_close();
}

#[test]
fn g1b_intermediate_writes_are_never_read() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.put("1", 101), done_without_values());
    assert_eq!(t2.get("1"), Waits);
    assert_eq!(t1.put("1", 11), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), Done(vec![11]));
    assert_eq!(t2.commit(), done_without_values());
    fixture.check_and_close();
}

#[test]
fn g1c_two_transactions_do_not_read_each_other() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.put("1", 11), done_without_values());
    assert_eq!(t2.put("2", 22), done_without_values());
    assert_eq!(t1.get("2"), Waits);
    assert_eq!(t2.get("1"), Failed(Code::Deadlock), "the younger gives way");
    assert_eq!(t1.join_blocked_call(), Done(vec![20]));
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(fixture.values(), [11, 20]);
    fixture.check_and_close();
}

#[test]
fn otv_a_transaction_that_was_seen_does_not_vanish() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    let mut t3 = fixture.begin();
    assert_eq!(t1.put("1", 11), done_without_values());
    assert_eq!(t1.put("2", 19), done_without_values());
    assert_eq!(t2.put("1", 12), Waits);
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), done_without_values());
    assert_eq!(t3.get("1"), Waits);
    assert_eq!(t2.put("2", 18), done_without_values());
    assert_eq!(t2.commit(), done_without_values());
    assert_eq!(t3.join_blocked_call(), Done(vec![12]));
    assert_eq!(t3.get("2"), Done(vec![18]));
    assert_eq!(t3.commit(), done_without_values());
    fixture.check_and_close();
}

#[test]
fn pmp_an_answer_does_not_change_within_a_transaction() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.find(doc! { "value": 30 }), done_without_values());
    assert_eq!(t2.put("3", 30), done_without_values());
    assert_eq!(t2.commit(), Waits);
    assert_eq!(t1.find(doc! { "value": { "$in": [30, 60] } }), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), done_without_values());
    assert_eq!(fixture.values(), [10, 20, 30]);
    fixture.check_and_close();
}

#[test]
fn pmp_a_record_does_not_leave_an_answer_within_a_transaction() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.find(doc! { "value": 20 }), Done(vec![20]));
    assert_eq!(t2.put("2", 30), done_without_values());
    assert_eq!(t2.commit(), Waits, "only the old document matches the filter");
    assert_eq!(t1.find(doc! { "value": 20 }), Done(vec![20]));
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), done_without_values());
    assert_eq!(fixture.values(), [10, 30]);
    fixture.check_and_close();
}

#[test]
fn pmp_a_write_by_an_answer_sees_no_other_answer() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.find(doc! { "value": 20 }), Done(vec![20]));
    assert_eq!(t2.put("1", 20), done_without_values());
    assert_eq!(t2.put("2", 30), done_without_values());
    assert_eq!(t2.commit(), Waits, "one record would leave the answer, another enter it");
    assert_eq!(t1.put("2", 0), done_without_values());
    assert_eq!(t2.join_blocked_call(), Failed(Code::Deadlock));
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(fixture.values(), [10, 0]);
    fixture.check_and_close();
}

#[test]
fn p4_no_update_is_lost() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.get("1"), Done(vec![10]));
    assert_eq!(t2.get("1"), Done(vec![10]));
    assert_eq!(t1.put("1", 11), Waits);
    assert_eq!(t2.put("1", 12), Failed(Code::Deadlock));
    assert_eq!(t1.join_blocked_call(), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(fixture.values(), [11, 20]);
    fixture.check_and_close();
}

#[test]
fn g_single_all_reads_see_one_state() {
    let fixture = Fixture::new();
    let mut snapshot = fixture.begin_with(TransactionOptions::read_only());
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.get("1"), Done(vec![10]));
    assert_eq!(snapshot.get("1"), Done(vec![10]));
    assert_eq!(t2.put("2", 18), done_without_values());
    assert_eq!(t2.put("1", 12), Waits);
    assert_eq!(t1.get("2"), Done(vec![20]));
    assert_eq!(t2.join_blocked_call(), Failed(Code::Deadlock));
    assert_eq!(t1.commit(), done_without_values());
    let mut t3 = fixture.begin();
    assert_eq!(t3.put("1", 12), done_without_values());
    assert_eq!(t3.put("2", 18), done_without_values());
    assert_eq!(t3.commit(), done_without_values(), "a snapshot holds nobody up");
    assert_eq!(snapshot.get("2"), Done(vec![20]));
    assert_eq!(snapshot.find(doc! { "value": { "$lt": 20 } }), Done(vec![10]));
    assert_eq!(snapshot.commit(), done_without_values());
    fixture.check_and_close();
}

#[test]
fn g2_item_two_transactions_do_not_write_what_the_other_has_read() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    for txn in [&mut t1, &mut t2] {
        assert_eq!(txn.get("1"), Done(vec![10]));
        assert_eq!(txn.get("2"), Done(vec![20]));
    }
    assert_eq!(t1.put("1", 11), Waits);
    assert_eq!(t2.put("2", 21), Failed(Code::Deadlock));
    assert_eq!(t1.join_blocked_call(), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(fixture.values(), [11, 20]);
    fixture.check_and_close();
}

#[test]
fn g2_two_transactions_do_not_write_what_would_enter_the_others_answer() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    let new_values_filter = || doc! { "value": { "$in": [30, 42] } };
    assert_eq!(t1.find(new_values_filter()), done_without_values());
    assert_eq!(t2.find(new_values_filter()), done_without_values());
    assert_eq!(t1.put("3", 30), done_without_values());
    assert_eq!(t2.put("4", 42), done_without_values());
    assert_eq!(t1.commit(), Waits);
    assert_eq!(t2.commit(), Failed(Code::Deadlock));
    assert_eq!(t1.join_blocked_call(), done_without_values());
    assert_eq!(fixture.values(), [10, 20, 30]);
    fixture.check_and_close();
}

#[test]
fn g2_over_two_edges_all_see_one_order() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    let mut t3 = fixture.begin();
    assert_eq!(t1.find(doc! {}), Done(vec![10, 20]));
    assert_eq!(t2.put("2", 25), done_without_values());
    assert_eq!(t2.commit(), Waits);
    assert_eq!(t3.find(doc! {}), Waits, "behind the write that waits already");
    assert_eq!(t1.put("1", 0), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), done_without_values());
    assert_eq!(t3.join_blocked_call(), Done(vec![0, 25]));
    assert_eq!(t3.commit(), done_without_values());
    fixture.check_and_close();
}

#[test]
fn an_absent_key_stays_absent() {
    let fixture = Fixture::new();
    let mut t1 = fixture.begin();
    let mut t2 = fixture.begin();
    assert_eq!(t1.get("3"), done_without_values());
    assert_eq!(t2.put("3", 30), Waits);
    assert_eq!(t1.get("3"), done_without_values());
    assert_eq!(t1.commit(), done_without_values());
    assert_eq!(t2.join_blocked_call(), done_without_values());
    assert_eq!(t2.commit(), done_without_values());
    fixture.check_and_close();
}
