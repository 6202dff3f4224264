//! Commits by several threads: the committer role, published snapshots, and flushing of committed
//! records.

use std::collections::BTreeSet;

use super::explore;
use super::machine::{Machine, document, only, thread};
use crate::embedded::group_insert::{Insert, InsertGroup, InsertOutcome, Inserter};
use crate::error::Code;
use crate::{Db, Keyed, Records, TransactionOptions};

/// The keys of two collections in one snapshot.
fn keys(db: &Db) -> [BTreeSet<String>; 2] {
    let tx = db.begin(TransactionOptions::read_only()).expect("a snapshot");
    let keys = ["a", "b"].map(|name| {
        let records: Records = tx.collection(name).scan("".."~").expect("reads");
        records.map(|record| record.expect("reads").key).collect()
    });
    tx.rollback();
    keys
}

#[test]
fn a_snapshot_holds_whole_transactions_and_never_goes_back_in_any_schedule() {
    explore(300, || {
        let machine = Machine::new(&["a", "b"], 3);
        let mut threads = Vec::new();
        for writer in 0..3 {
            threads.push(thread(move |machine| {
                for number in 0..2 {
                    let key = format!("{writer}{number}");
                    machine
                        .db
                        .transaction(|tx| {
                            tx.collection("a").insert((&*key, document(&key)))?;
                            tx.collection("b").insert((&*key, document(&key)))
                        })
                        .expect("no other thread writes these keys");
                    machine.note("a", &key);
                    machine.note("b", &key);
                }
            }));
        }
        for _ in 0..2 {
            threads.push(thread(|machine| {
                let mut before = BTreeSet::new();
                for _ in 0..4 {
                    let [a, b] = keys(&machine.db);
                    assert_eq!(a, b, "half a transaction");
                    assert!(a.is_superset(&before), "{before:?} were there before {a:?}");
                    before = a;
                }
            }));
        }
        machine.run(threads);
        assert_eq!(keys(&machine.db)[0].len(), 6);
        machine.end();
    });
}

#[test]
fn acknowledged_records_stay_readable_while_they_move_to_ledger_and_tables_in_any_schedule() {
    explore(300, || {
        let machine = Machine::new(&["a"], 2);
        let mut threads = Vec::new();
        for writer in 0..2 {
            threads.push(thread(move |machine| {
                for number in 0..3 {
                    machine.insert("a", &format!("{writer}{number}")).expect("nothing fails");
                }
            }));
        }
        threads.push(thread(|machine| {
            machine.db.rotate("a").expect("nothing fails");
            machine.db.make_restart_point().expect("nothing fails");
            machine.db.rotate("a").expect("nothing fails");
        }));
        threads.push(thread(|machine| {
            for _ in 0..3 {
                machine.check_acknowledged(&machine.db);
            }
        }));
        machine.run(threads);
        machine.db.settle().expect("nothing fails");
        machine.end();
    });
}

#[test]
fn an_acknowledgement_outlives_a_power_loss_at_any_moment_in_any_schedule() {
    explore(200, || {
        let machine = Machine::new(&["a", "b"], 2);
        let mut threads = Vec::new();
        for writer in 0..3 {
            threads.push(thread(move |machine| {
                for number in 0..2 {
                    let collection = if (writer + number) % 2 == 0 { "a" } else { "b" };
                    let key = format!("{writer}{number}");
                    machine.insert(collection, &key).expect("nothing fails");
                }
            }));
        }
        threads.push(thread(|machine| {
            machine.check_after_power_loss(1);
            machine.check_after_power_loss(2);
        }));
        machine.run(threads);
        machine.end();
    });
}

#[test]
fn one_of_several_inserts_of_the_same_key_succeeds_in_any_schedule() {
    explore(300, || {
        let machine = Machine::new(&["a"], 2);
        let threads = (0..4).map(|_| {
            thread(|machine| match machine.insert("a", "same") {
                Ok(()) => {}
                Err(error) => {
                    assert_eq!(error.code(), Code::DuplicateKey);
                    // A refused writer must be able to read the existing record.
                    assert!(machine.db.collection("a").get("same").expect("reads").is_some());
                }
            })
        });
        machine.run(threads.collect());
        assert_eq!(machine.db.collection("a").count().expect("reads"), 1);
        machine.end();
    });
}

#[test]
fn grouped_inserts_exclude_other_inserts_of_their_keys_in_any_schedule() {
    explore(300, || {
        let machine = Machine::new(&["a"], 2);
        let mut threads = vec![thread(|machine| {
            only(machine.insert("a", "same"), &[Code::DuplicateKey]);
        })];
        for own in ["x", "y"] {
            threads.push(thread(move |machine| {
                let keys = [own, "same"];
                let item = |key: &str| Keyed { key: Some(key.to_owned()), document: document(key) };
                let insert = |key| Insert { item: item(key), request: None };
                let inserts = keys.into_iter().map(|key| Ok(insert(key)));
                let database = machine.db.database();
                let part = InsertGroup::new(database, "a".to_owned(), None, inserts.collect());
                let each = Inserter::new(database).insert(vec![part], &|_| Ok(())).remove(0);
                for (key, each) in keys.into_iter().zip(each) {
                    match each {
                        InsertOutcome::Done(record) => {
                            if only(record, &[Code::DuplicateKey]).is_some() {
                                machine.note("a", key);
                            }
                        }
                        InsertOutcome::Alone(_) => {
                            only(machine.insert("a", key), &[Code::DuplicateKey]);
                        }
                    }
                }
            }));
        }
        machine.run(threads);
        assert_eq!(machine.db.collection("a").count().expect("reads"), 3);
        machine.end();
    });
}

#[test]
fn transactions_that_read_before_they_write_lose_no_update_in_any_schedule() {
    explore(200, || {
        let machine = Machine::new(&["a", "b"], 3);
        let threads = (0..3).map(|_| {
            thread(|machine| {
                let counted = machine.db.transaction(|tx| {
                    let count = tx.collection("a").count()?;
                    let key = format!("{count:02}");
                    tx.collection("a").insert((&*key, document(&key)))?;
                    Ok(key)
                });
                let key = counted.expect("three get through within six tries");
                machine.note("a", &key);
            })
        });
        machine.run(threads.collect());
        assert_eq!(keys(&machine.db)[0], ["00", "01", "02"].map(str::to_owned).into());
        machine.end();
    });
}
