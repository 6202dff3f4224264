//! Changes of collections while other threads use them: indexes, schemas, dropping.

use super::explore;
use super::machine::{Machine, document, only, thread};
use crate::error::Code;
use crate::{IndexOptions, doc};

#[test]
fn an_index_built_during_writes_holds_every_record_in_any_schedule() {
    explore(200, || {
        let machine = Machine::new(&["a"], 2);
        machine.insert("a", "before").expect("nothing fails");
        let mut threads: Vec<_> = (0..2)
            .map(|writer| {
                thread(move |machine| {
                    for number in 0..2 {
                        machine.insert("a", &format!("{writer}{number}")).expect("nothing fails");
                    }
                })
            })
            .collect();
        threads.push(thread(|machine| {
            let index = IndexOptions::default();
            machine.db.collection("a").create_index("is", &["is"], index).expect("nothing fails");
        }));
        machine.run(threads);
        for key in ["before", "00", "01", "10", "11"] {
            let found = machine.db.collection("a").find(doc! { "is": key }).expect("a filter");
            assert_eq!(found.explain().expect("a plan").index.as_deref(), Some("is"));
            assert_eq!(found.count().expect("reads"), 1, "{key}");
        }
        machine.end();
    });
}

#[test]
fn a_unique_index_built_during_writes_admits_one_of_equal_values_in_any_schedule() {
    explore(200, || {
        let machine = Machine::new(&["a"], 2);
        let unique = IndexOptions { unique: true, ..IndexOptions::default() };
        let mut threads: Vec<_> = (0..2)
            .map(|writer| {
                thread(move |machine: Machine| {
                    let records = machine.db.collection("a");
                    let written = records.insert((&*format!("{writer}"), doc! { "of": 1 }));
                    only(written, &[Code::DuplicateKey]);
                })
            })
            .collect();
        threads.push(thread(move |machine| {
            let made = machine.db.collection("a").create_index("of", &["of"], unique);
            only(made, &[Code::DuplicateKey]);
        }));
        machine.run(threads);
        let records = machine.db.collection("a");
        let is_kept = records.indexes().expect("reads").iter().any(|index| index.state == "ready");
        let count = records.count().expect("reads");
        assert!(count == 2 || (is_kept && count == 1), "{count} records, index: {is_kept}");
        assert!(!(is_kept && count == 2), "two equals under a unique index");
        machine.end();
    });
}

#[test]
fn calls_during_a_drop_succeed_or_are_refused_in_any_schedule() {
    explore(200, || {
        let machine = Machine::new(&["a", "b"], 2);
        machine.insert("b", "other").expect("nothing fails");
        let mut threads: Vec<_> = (0..2)
            .map(|writer| {
                thread(move |machine: Machine| {
                    let records = machine.db.collection("a");
                    for number in 0..2 {
                        let key = format!("{writer}{number}");
                        let written = records.insert((&*key, document(&key)));
                        if only(written, &[Code::CollectionNotFound]).is_none() {
                            return;
                        }
                        // A read that began before the drop can find that the purge has erased its record.
                        match only(records.get(&key), &[Code::CollectionNotFound, Code::Erased]) {
                            Some(found) => assert!(found.is_some(), "{key}"),
                            None => return,
                        }
                    }
                })
            })
            .collect();
        threads.push(thread(|machine| {
            machine.db.drop_collection("a", true).expect("nothing fails");
        }));
        machine.run(threads);
        assert_eq!(machine.db.collections("").expect("reads").len(), 1);
        machine.end();
    });
}
