//! The anomalies of `tests/tests/concurrency/isolation.rs`, with the records in two groups. Which call waits or fails depends on time here, and on the
//! loss of leaders. So each script passes if some serial order of the committed transactions explains all that they have read.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use blockdb::{Code, Db, Record, Result, Transaction, TransactionOptions, Value, doc};
use blockdb_test_support::wait;

use super::MultiGroupCluster;

/// Each step is a transaction and its call. Transaction 0 is read-only. A record is a collection and a digit. At first `a1` is 10 and
/// `b1` is 20. `find` returns the values of a collection from 30 on.
const SCRIPTS: [(&str, &str); 12] = [
    ("G0", "1 put a1 11, 2 put a1 12, 1 put b1 21, 1 commit, 2 put b1 22, 2 commit"),
    ("G0 crosswise", "1 put a1 11, 2 put b1 22, 1 put b1 21, 2 put a1 12, 1 commit, 2 commit"),
    (
        "G1a",
        "1 put a1 101, 1 put b1 102, 0 get a1, 2 get b1, 1 rollback, 2 get a1, 2 commit, 0 get b1, 0 commit",
    ),
    ("G1b", "1 put a1 101, 1 put b1 21, 2 get a1, 1 put a1 11, 1 commit, 2 get b1, 2 commit"),
    ("G1c", "1 put a1 11, 2 put b1 22, 1 get b1, 2 get a1, 1 commit, 2 commit"),
    (
        "OTV",
        "1 put a1 11, 1 put b1 19, 2 put a1 12, 1 commit, 3 get a1, 2 put b1 18, 2 commit, 3 get b1, 3 commit",
    ),
    ("PMP", "1 find a, 2 put a2 30, 2 put b2 31, 2 commit, 1 find b, 1 commit"),
    ("P4", "1 get a1, 2 get a1, 1 put b1 21, 1 put a1 11, 2 put a1 12, 1 commit, 2 commit"),
    (
        "G-single",
        "1 get a1, 0 get a1, 2 put b1 18, 2 put a1 12, 2 commit, 1 get b1, 1 commit, 0 get b1, 0 commit",
    ),
    (
        "G2-item",
        "1 get a1, 1 get b1, 2 get a1, 2 get b1, 1 put a1 11, 2 put b1 21, 1 commit, 2 commit",
    ),
    ("G2", "1 find a, 2 find b, 1 put b2 30, 2 put a2 42, 1 commit, 2 commit"),
    (
        "G2 with two edges",
        "1 get a1, 1 get b1, 2 put b1 25, 2 commit, 3 get a1, 3 get b1, 3 commit, 1 put a1 0, 1 commit",
    ),
];

type RecordValues = BTreeMap<String, i64>;
/// The calls of a transaction, each with the values that it has returned.
type CallHistory = Vec<(Vec<&'static str>, Vec<i64>)>;

fn value(record: &Record) -> i64 {
    match record.document.get("value").unwrap() {
        Some(Value::Int(value)) => value,
        other => panic!("{other:?}"),
    }
}

/// One run of a script: the database, and a number that keeps its records apart from those of other runs.
#[derive(Clone, Copy)]
struct ScriptRun<'a>(&'a Db, i64);

impl ScriptRun<'_> {
    fn key(self, record: &str) -> String {
        format!("{}/{record}", self.1)
    }

    fn call(self, tx: &Transaction, call: &[&str]) -> Result<Vec<i64>> {
        let collection = tx.collection(&call[1][..1]);
        let key = self.key(call[1]);
        Ok(match call[0] {
            "get" => collection.get(&key)?.iter().map(value).collect(),
            "find" => {
                let filter = doc! { "run": self.1, "value": { "$gte": 30 } };
                collection.find(filter)?.sort("$key")?.all()?.iter().map(value).collect()
            }
            _ => {
                let document = doc! { "run": self.1, "value": call[2].parse::<i64>().unwrap() };
                collection.put(&key, document, None).map(|_| Vec::new())?
            }
        })
    }

    /// Runs one transaction. Returns its calls if it may have committed, and whether this is certain.
    fn run_transaction(
        self,
        txn_number: &str,
        steps: mpsc::Receiver<(Vec<&'static str>, mpsc::Sender<()>)>,
    ) -> Option<(CallHistory, bool)> {
        let is_read_only = txn_number == "0";
        let options = if is_read_only {
            TransactionOptions::read_only()
        } else {
            TransactionOptions::default()
        };
        let mut open_txn = None;
        let mut calls = CallHistory::new();
        // The script continues when `_done_sender` is dropped.
        for (call, _done_sender) in steps {
            let tx = match &open_txn {
                Some(tx) => tx,
                None => open_txn.insert(self.0.begin(options).ok()?),
            };
            match call[0] {
                "rollback" => return None,
                "commit" => {
                    return match tx.commit_by_ref() {
                        Ok(_) => Some((calls, true)),
                        Err(error) if matches!(error.code(), Code::Conflict | Code::Deadlock) => {
                            None
                        }
                        Err(_) => Some((calls, false)),
                    };
                }
                _ => calls.push((call.clone(), self.call(tx, &call).ok()?)),
            }
        }
        unreachable!("each transaction of a script ends")
    }

    /// Plays a script, and returns the number of committed transactions.
    fn run_script(self, name: &str, script: &'static str) -> usize {
        let initial_values = RecordValues::from([("a1".to_owned(), 10), ("b1".to_owned(), 20)]);
        for (record, value) in &initial_values {
            let document = || doc! { "run": self.1, "value": *value };
            retry_until_ok(|| {
                self.0.collection(&record[..1]).put(&self.key(record), document(), None)
            });
        }
        let committed: Vec<(CallHistory, bool)> = std::thread::scope(|scope| {
            let mut workers = BTreeMap::new();
            // The last step of each transaction. Its channel closes when the call has returned.
            let mut last_steps = BTreeMap::new();
            for step in script.split(", ") {
                let (txn_number, call) = step.split_once(' ').unwrap();
                let (step_sender, _) = workers.entry(txn_number).or_insert_with(|| {
                    let (step_sender, steps) = mpsc::channel();
                    (step_sender, scope.spawn(move || self.run_transaction(txn_number, steps)))
                });
                let (done_sender, done_receiver) = mpsc::channel();
                // A transaction that has failed takes no more steps.
                if step_sender.send((call.split(' ').collect(), done_sender)).is_ok() {
                    last_steps.insert(txn_number, done_receiver);
                }
                wait::until("each call has returned or waits for a lock", || {
                    last_steps.retain(|_, done_receiver| {
                        done_receiver.try_recv() == Err(mpsc::TryRecvError::Empty)
                    });
                    let running = last_steps.len() as u64;
                    running == 0 || self.0.stats().is_ok_and(|it| it.waiting_for_locks >= running)
                });
            }
            workers.into_values().filter_map(|(_, worker)| worker.join().unwrap()).collect()
        });
        let read_stored_value = |record: &str| {
            let found = retry_until_ok(|| self.0.collection(&record[..1]).get(&self.key(record)))?;
            Some((record.to_owned(), value(&found)))
        };
        let final_values: RecordValues =
            ["a1", "a2", "b1", "b2"].into_iter().filter_map(read_stored_value).collect();
        let outcomes: Vec<_> =
            committed.iter().map(|(calls, is_certain)| (calls, *is_certain)).collect();
        assert!(
            is_serializable(&initial_values, &outcomes, &final_values),
            "{name}: no order explains {committed:?} with the result {final_values:?}"
        );
        outcomes.iter().filter(|(_, is_certain)| *is_certain).count()
    }
}

/// Repeats a call while its error is temporary.
fn retry_until_ok<T>(call: impl Fn() -> Result<T>) -> T {
    wait::until_ok("the call succeeds", || {
        call().inspect_err(|error| assert!(error.code().retryable(), "{error}"))
    })
}

/// Whether the transactions, in some order, read what they have read and lead from `state` to `final_values`. Those that are not certain may be left out.
fn is_serializable(
    state: &RecordValues,
    transactions: &[(&CallHistory, bool)],
    final_values: &RecordValues,
) -> bool {
    let can_begin_with = |first: usize| {
        let mut state = state.clone();
        let mut others = transactions.to_vec();
        let is_explained = others.remove(first).0.iter().all(|(call, read_values)| {
            if call[0] == "put" {
                state.insert(call[1].to_owned(), call[2].parse().unwrap());
                return true;
            }
            let selected = state.iter().filter(|(record, value)| {
                record.starts_with(call[1]) && (call[0] == "get" || **value >= 30)
            });
            selected.map(|(_, value)| value).eq(read_values)
        });
        is_explained && is_serializable(&state, &others, final_values)
    };
    let can_end = state == final_values && transactions.iter().all(|(_, is_certain)| !is_certain);
    can_end || (0..transactions.len()).any(can_begin_with)
}

#[test]
fn the_judge_of_the_scripts_finds_write_skew() {
    let state = |a, b| RecordValues::from([("a1".to_owned(), a), ("b1".to_owned(), b)]);
    let first: CallHistory = vec![(vec!["get", "b1"], vec![20]), (vec!["put", "a1", "11"], vec![])];
    let second = |read| vec![(vec!["get", "a1"], vec![read]), (vec!["put", "b1", "21"], vec![])];
    assert!(is_serializable(
        &state(10, 20),
        &[(&second(11), true), (&first, true)],
        &state(11, 21)
    ));
    assert!(!is_serializable(
        &state(10, 20),
        &[(&second(10), true), (&first, false)],
        &state(11, 21)
    ));
}

#[test]
fn no_anomaly_occurs_over_two_groups_even_if_leaders_are_killed() {
    let mut fixture = MultiGroupCluster::start_with_short_elections(&["unused", "a", "b"]);
    let db = fixture.db.clone();
    let mut runs = 0;
    let mut run_scripts = |scripts: &[(&str, &'static str)]| {
        for (name, script) in scripts {
            // Both sides of a deadlock can give way, and a kill can end all transactions. Then a client begins them again.
            // Each run must be serializable.
            wait::until(&format!("a transaction of {name} commits"), || {
                runs += 1;
                ScriptRun(&db, runs).run_script(name, script) > 0
            });
        }
    };
    run_scripts(&SCRIPTS);
    for (kill_index, scripts) in SCRIPTS.chunks(3).enumerate() {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // The delay selects the step that the fault interrupts.
                wait::let_time_pass(Duration::from_millis(50) * kill_index as u32);
                fixture.restart_leader_of(1 + kill_index % 2);
                fixture.await_group_status(|status| {
                    status.groups.iter().all(|group| group.leader > 0)
                });
            });
            run_scripts(scripts);
        });
    }
}
