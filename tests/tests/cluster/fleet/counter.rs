//! A client that increments one counter, of which each group has a copy. It makes one request at a time, each to a random node. So its
//! history is linearizable if each request sees all acknowledged increments and all that an earlier request has seen, in all copies.

use blockdb::{Code, Db, Error, Record, Result, TransactionOptions, Value, doc};

pub const COLLECTIONS: [&str; 3] = ["a", "b", "c"];
pub const COUNTER_KEY: &str = "counter";

#[derive(Debug, Default)]
pub struct CounterClient {
    /// The highest value that was acknowledged or read.
    min_possible_value: i64,
    /// The highest value that a transaction may have committed.
    max_possible_value: i64,
    pub acknowledged_increments: u64,
}

fn value_of(record: Option<Record>) -> i64 {
    match record.as_ref().map(|record| record.document.get("n")) {
        Some(Ok(Some(Value::Int(value)))) => value,
        _ => panic!("no counter: {record:?}"),
    }
}

/// Whether faults can cause an error.
pub fn is_transient(error: &Error) -> bool {
    use Code::{Conflict, LockTimeout, NotLeader, Timeout, Unavailable};
    [Conflict, LockTimeout, NotLeader, Timeout, Unavailable].contains(&error.code())
}

impl CounterClient {
    /// Increments all copies in one transaction.
    pub fn increment(&mut self, db: &Db) -> Result<()> {
        let tx = db.begin(TransactionOptions::default().lock_timeout_ms(0))?;
        let mut found = Vec::new();
        for name in COLLECTIONS {
            found.push(value_of(tx.collection(name).get_for_update(COUNTER_KEY)?));
            tx.collection(name).put(COUNTER_KEY, doc! { "n": found[0] + 1 }, None)?;
        }
        let commit_result = tx.commit().map(drop);
        match commit_result.as_ref().map_err(Error::code) {
            Ok(()) => {
                assert!(
                    found.iter().all(|value| *value == found[0]),
                    "the copies differ: {found:?}"
                );
                self.record_observed(found[0]);
                self.min_possible_value = found[0] + 1;
                self.max_possible_value = found[0] + 1;
                self.acknowledged_increments += 1;
            }
            Err(Code::Timeout | Code::Unavailable) => {
                self.max_possible_value = self.max_possible_value.max(found[0] + 1)
            }
            Err(_) => {}
        }
        commit_result
    }

    /// Reads one copy outside of a transaction.
    pub fn read(&mut self, db: &Db, name: &str) -> Result<()> {
        db.collection(name).get(COUNTER_KEY).map(|found| self.record_observed(value_of(found)))
    }

    fn record_observed(&mut self, found: i64) {
        assert!(
            (self.min_possible_value..=self.max_possible_value).contains(&found),
            "found {found}, expected {self:?}"
        );
        self.min_possible_value = found;
    }
}
