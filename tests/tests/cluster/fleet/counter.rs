//! A client that increments one counter, of which each group has a copy. It makes one request at a time, each to a random node. So its
//! history is linearizable if each request sees all acknowledged increments and all that an earlier request has seen, in all copies.

use blockdb::{Code, Db, Error, Record, Result, TransactionOptions, Value, doc};

pub const COLLECTIONS: [&str; 3] = ["a", "b", "c"];
pub const KEY: &str = "counter";

#[derive(Debug, Default)]
pub struct Counter {
    /// The highest value that was acknowledged or read.
    lowest: i64,
    /// The highest value that a transaction may have committed.
    highest: i64,
    pub increments: u64,
}

fn value_of(record: Option<Record>) -> i64 {
    match record.as_ref().map(|record| record.document.get("n")) {
        Some(Ok(Some(Value::Int(value)))) => value,
        _ => panic!("no counter: {record:?}"),
    }
}

/// Whether faults can cause an error.
pub fn is_passing(error: &Error) -> bool {
    use Code::{Conflict, LockTimeout, NotLeader, Timeout, Unavailable};
    [Conflict, LockTimeout, NotLeader, Timeout, Unavailable].contains(&error.code())
}

impl Counter {
    /// Increments all copies in one transaction.
    pub fn increment(&mut self, db: &Db) -> Result<()> {
        let tx = db.begin(TransactionOptions::default().lock_timeout_ms(0))?;
        let mut found = Vec::new();
        for name in COLLECTIONS {
            found.push(value_of(tx.collection(name).get_for_update(KEY)?));
            tx.collection(name).put(KEY, doc! { "n": found[0] + 1 }, None)?;
        }
        let committed = tx.commit().map(drop);
        match committed.as_ref().map_err(Error::code) {
            Ok(()) => {
                assert!(
                    found.iter().all(|value| *value == found[0]),
                    "the copies differ: {found:?}"
                );
                self.note(found[0]);
                self.lowest = found[0] + 1;
                self.highest = found[0] + 1;
                self.increments += 1;
            }
            Err(Code::Timeout | Code::Unavailable) => self.highest = self.highest.max(found[0] + 1),
            Err(_) => {}
        }
        committed
    }

    /// Reads one copy outside of a transaction.
    pub fn read(&mut self, db: &Db, name: &str) -> Result<()> {
        db.collection(name).get(KEY).map(|found| self.note(value_of(found)))
    }

    fn note(&mut self, found: i64) {
        assert!((self.lowest..=self.highest).contains(&found), "found {found}, expected {self:?}");
        self.lowest = found;
    }
}
