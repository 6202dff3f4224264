//! Changes of collections while other threads use them: indexes, schemas, dropping.

use super::explore_schedules;
use super::harness::{ScheduleHarness, allow_errors, document_for_key, thread_body};
use crate::error::Code;
use crate::{IndexOptions, doc};

#[test]
fn an_index_built_during_writes_holds_every_record_in_any_schedule() {
    explore_schedules(200, || {
        // The arguments are the collections and the number of records in a block.
        let harness = ScheduleHarness::new(&["a"], 2);
        harness.insert("a", "before").expect("nothing fails");
        let mut threads: Vec<_> = (0..2)
            .map(|writer| {
                thread_body(move |harness| {
                    for number in 0..2 {
                        harness.insert("a", &format!("{writer}{number}")).expect("nothing fails");
                    }
                })
            })
            .collect();
        threads.push(thread_body(|harness| {
            let index = IndexOptions::default();
            harness.db.collection("a").create_index("is", &["is"], index).expect("nothing fails");
        }));
        harness.run_threads(threads);
        // The field "is" of each document holds its key.
        for key in ["before", "00", "01", "10", "11"] {
            let query = harness.db.collection("a").find(doc! { "is": key }).expect("a filter");
            assert_eq!(query.explain().expect("a plan").index.as_deref(), Some("is"));
            assert_eq!(query.count().expect("reads"), 1, "{key}");
        }
        harness.close_and_verify();
    });
}

#[test]
fn a_unique_index_built_during_writes_admits_one_of_equal_values_in_any_schedule() {
    explore_schedules(200, || {
        let harness = ScheduleHarness::new(&["a"], 2);
        let unique = IndexOptions { unique: true, ..IndexOptions::default() };
        let mut threads: Vec<_> = (0..2)
            .map(|writer| {
                thread_body(move |harness: ScheduleHarness| {
                    let records = harness.db.collection("a");
                    let insert_result = records.insert((&*format!("{writer}"), doc! { "of": 1 }));
                    allow_errors(insert_result, &[Code::DuplicateKey]);
                })
            })
            .collect();
        threads.push(thread_body(move |harness| {
            let create_result = harness.db.collection("a").create_index("of", &["of"], unique);
            allow_errors(create_result, &[Code::DuplicateKey]);
        }));
        harness.run_threads(threads);
        let records = harness.db.collection("a");
        let has_index =
            records.indexes().expect("reads").iter().any(|index| index.state == "ready");
        let count = records.count().expect("reads");
        assert!(count == 2 || (has_index && count == 1), "{count} records, index: {has_index}");
        assert!(!(has_index && count == 2), "two equals under a unique index");
        harness.close_and_verify();
    });
}

#[test]
fn calls_during_a_drop_succeed_or_are_refused_in_any_schedule() {
    explore_schedules(200, || {
        let harness = ScheduleHarness::new(&["a", "b"], 2);
        harness.insert("b", "other").expect("nothing fails");
        let mut threads: Vec<_> = (0..2)
            .map(|writer| {
                thread_body(move |harness: ScheduleHarness| {
                    let records = harness.db.collection("a");
                    for number in 0..2 {
                        let key = format!("{writer}{number}");
                        let insert_result = records.insert((&*key, document_for_key(&key)));
                        if allow_errors(insert_result, &[Code::CollectionNotFound]).is_none() {
                            return;
                        }
                        // A read that began before the drop can find that the purge has erased its record.
                        match allow_errors(
                            records.get(&key),
                            &[Code::CollectionNotFound, Code::Erased],
                        ) {
                            Some(found) => assert!(found.is_some(), "{key}"),
                            None => return,
                        }
                    }
                })
            })
            .collect();
        threads.push(thread_body(|harness| {
            // `true` also purges the data of the collection.
            harness.db.drop_collection("a", true).expect("nothing fails");
        }));
        harness.run_threads(threads);
        assert_eq!(harness.db.collections("").expect("reads").len(), 1);
        harness.close_and_verify();
    });
}
