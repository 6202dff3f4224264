//! Commits by several threads: the committer role, published snapshots, and flushing of committed
//! records.

use std::collections::BTreeSet;

use super::explore_schedules;
use super::harness::{ScheduleHarness, allow_errors, document_for_key, thread_body};
use crate::embedded::group_insert::{CommitTurn, InsertGroup, InsertOutcome, InsertWithRequestId};
use crate::error::Code;
use crate::{
    CollectionOptions, Db, FieldChanges, KeyedDocument, OperationList, Records, RequestId,
    TransactionOptions, doc,
};

/// The keys of two collections in one snapshot.
fn snapshot_keys(db: &Db) -> [BTreeSet<String>; 2] {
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
    explore_schedules(300, || {
        let harness = ScheduleHarness::new(&["a", "b"], 3);
        let mut threads = Vec::new();
        for writer in 0..3 {
            threads.push(thread_body(move |harness| {
                for number in 0..2 {
                    let key = format!("{writer}{number}");
                    harness
                        .db
                        .transaction(|tx| {
                            tx.collection("a").insert((&*key, document_for_key(&key)))?;
                            tx.collection("b").insert((&*key, document_for_key(&key)))
                        })
                        .expect("no other thread writes these keys");
                    harness.record_acknowledged("a", &key);
                    harness.record_acknowledged("b", &key);
                }
            }));
        }
        for _ in 0..2 {
            threads.push(thread_body(|harness| {
                let mut previous_keys = BTreeSet::new();
                for _ in 0..4 {
                    let [a, b] = snapshot_keys(&harness.db);
                    assert_eq!(a, b, "half a transaction");
                    assert!(
                        a.is_superset(&previous_keys),
                        "{previous_keys:?} were there before {a:?}"
                    );
                    previous_keys = a;
                }
            }));
        }
        harness.run_threads(threads);
        assert_eq!(snapshot_keys(&harness.db)[0].len(), 6);
        harness.close_and_verify();
    });
}

#[test]
fn lists_on_one_key_have_their_effect_once_in_any_schedule() {
    explore_schedules(300, || {
        let harness = ScheduleHarness::new(&["a"], 3);
        let options = CollectionOptions::new().revisions(true).block_records(3);
        let counters = harness.db.create_collection("counters", options).expect("a new collection");
        let opening = RequestId::named("", "opening");
        counters.insert_once(("busy", doc! { "n": 0 }), &opening).expect("a new key");
        // Two threads have the same key and name, and the last one is refused after its update.
        let threads =
            [("1", "x"), ("2", "x"), ("3", "x"), ("3", "y"), ("", "x")].map(|(key, slot)| {
                thread_body(move |harness| {
                    let mut list = OperationList::default();
                    let changes = FieldChanges { add: doc! { "n": 1 }, set: doc! {} };
                    list.update("counters", "busy", changes, None);
                    list.insert("a", (key, document_for_key(key)));
                    let id = RequestId::named("", key).of_token(slot);
                    let result = harness.db.run_once(&list, TransactionOptions::default(), &id);
                    assert_eq!(result.is_ok(), !key.is_empty(), "{result:?}");
                    if result.is_ok() {
                        harness.record_acknowledged("a", key);
                        harness.check_acknowledged(&harness.db);
                    }
                })
            });
        harness.run_threads(threads.into());
        let revisions = counters.history("busy").expect("reads");
        let documents: Vec<_> = revisions.into_iter().map(|record| record.document).collect();
        assert_eq!(documents, [0, 1, 2, 3].map(|n| doc! { "n": n }));
        harness.check_after_power_loss(1);
        harness.close_and_verify();
    });
}

#[test]
fn acknowledged_records_stay_readable_while_they_move_to_ledger_and_tables_in_any_schedule() {
    explore_schedules(300, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        let mut threads = Vec::new();
        for writer in 0..2 {
            threads.push(thread_body(move |harness| {
                for number in 0..3 {
                    harness.insert("a", &format!("{writer}{number}")).expect("nothing fails");
                }
            }));
        }
        threads.push(thread_body(|harness| {
            harness.db.rotate_memtable("a").expect("nothing fails");
            harness.db.make_restart_point().expect("nothing fails");
            harness.db.rotate_memtable("a").expect("nothing fails");
        }));
        threads.push(thread_body(|harness| {
            for _ in 0..3 {
                harness.check_acknowledged(&harness.db);
            }
        }));
        harness.run_threads(threads);
        harness.db.wait_until_idle().expect("nothing fails");
        harness.close_and_verify();
    });
}

#[test]
fn an_acknowledgement_outlives_a_power_loss_at_any_moment_in_any_schedule() {
    explore_schedules(200, || {
        let harness = ScheduleHarness::new(&["a", "b"], 2);
        let mut threads = Vec::new();
        for writer in 0..3 {
            threads.push(thread_body(move |harness| {
                for number in 0..2 {
                    let collection = if (writer + number) % 2 == 0 { "a" } else { "b" };
                    let key = format!("{writer}{number}");
                    harness.insert(collection, &key).expect("nothing fails");
                }
            }));
        }
        threads.push(thread_body(|harness| {
            harness.check_after_power_loss(1);
            harness.check_after_power_loss(2);
        }));
        harness.run_threads(threads);
        harness.close_and_verify();
    });
}

#[test]
fn one_of_several_inserts_of_the_same_key_succeeds_in_any_schedule() {
    explore_schedules(300, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        let threads = (0..4).map(|_| {
            thread_body(|harness| match harness.insert("a", "same") {
                Ok(()) => {}
                Err(error) => {
                    assert_eq!(error.code(), Code::DuplicateKey);
                    // A refused writer must be able to read the existing record.
                    assert!(harness.db.collection("a").get("same").expect("reads").is_some());
                }
            })
        });
        harness.run_threads(threads.collect());
        assert_eq!(harness.db.collection("a").count().expect("reads"), 1);
        harness.close_and_verify();
    });
}

#[test]
fn grouped_inserts_exclude_other_inserts_of_their_keys_in_any_schedule() {
    explore_schedules(300, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        let mut threads = vec![thread_body(|harness| {
            allow_errors(harness.insert("a", "same"), &[Code::DuplicateKey]);
        })];
        for own_key in ["x", "y"] {
            threads.push(thread_body(move |harness| {
                let keys = [own_key, "same"];
                let item = |key: &str| KeyedDocument {
                    key: Some(key.to_owned()),
                    document: document_for_key(key),
                };
                let insert = |key| InsertWithRequestId { item: item(key), request: None };
                let inserts = keys.into_iter().map(|key| Ok(insert(key)));
                let database = harness.db.database();
                let group = InsertGroup::new(database, "a".to_owned(), None, inserts.collect());
                // Other writers wait until this turn is dropped.
                let outcomes = CommitTurn::new(database).insert(vec![group], &|_| Ok(())).remove(0);
                for (key, outcome) in keys.into_iter().zip(outcomes) {
                    match outcome {
                        InsertOutcome::Done(record) => {
                            if allow_errors(record, &[Code::DuplicateKey]).is_some() {
                                harness.record_acknowledged("a", key);
                            }
                        }
                        InsertOutcome::Alone(_) => {
                            allow_errors(harness.insert("a", key), &[Code::DuplicateKey]);
                        }
                    }
                }
            }));
        }
        harness.run_threads(threads);
        assert_eq!(harness.db.collection("a").count().expect("reads"), 3);
        harness.close_and_verify();
    });
}

#[test]
fn transactions_that_read_before_they_write_lose_no_update_in_any_schedule() {
    explore_schedules(200, || {
        let harness = ScheduleHarness::new(&["a", "b"], 3);
        let threads = (0..3).map(|_| {
            thread_body(|harness| {
                let result = harness.db.transaction(|tx| {
                    let count = tx.collection("a").count()?;
                    let key = format!("{count:02}");
                    tx.collection("a").insert((&*key, document_for_key(&key)))?;
                    Ok(key)
                });
                let key = result.expect("three get through within six tries");
                harness.record_acknowledged("a", &key);
            })
        });
        harness.run_threads(threads.collect());
        assert_eq!(snapshot_keys(&harness.db)[0], ["00", "01", "02"].map(str::to_owned).into());
        harness.close_and_verify();
    });
}
