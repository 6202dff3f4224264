//! Tests collections that move between groups while they are in use.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::proof::VerifierKeys;
use blockdb::{Code, Collection, ConnectOptions, Record, RequestId, Watch, doc};
use blockdb_test_support::wait;

use super::Stage;
use crate::conformance::Ending;

/// Inserts records until the end, at least one, and returns them. No call may fail.
fn write(events: &Collection, writer: u64, is_over: &AtomicBool) -> Vec<Record> {
    let numbers = (0..).take_while(|n| *n == 0 || !is_over.load(Ordering::Relaxed));
    let insert = |n: i64| {
        // The pause sets the rate of the workload.
        wait::let_time_pass(Duration::from_millis(2));
        events.insert((format!("{writer}-{n}"), doc! { "n": n })).unwrap()
    };
    numbers.map(insert).collect()
}

/// Returns the keys of all events before the key `last`.
fn follow(watch: Watch) -> Vec<String> {
    watch.map(|event| event.unwrap().record.key).take_while(|key| key != "last").collect()
}

#[test]
fn a_collection_moves_three_times_around_while_it_is_written_read_and_watched() {
    let mut stage = Stage::start_with_short_elections(&["events"]);
    let options =
        ConnectOptions::new().verifier_key(&stage.cluster.key).state(stage.shell.path("state"));
    let db = options.connect(&stage.cluster.urls()).unwrap();
    let events = db.collection("events");
    let is_over = AtomicBool::new(false);
    let watches = [events.watch(None).unwrap(), db.watch("ev", None).unwrap()];
    stage.ok("index create events by_n n");
    let request = RequestId::named("test", "once");
    let once = events.insert_once(("once", doc! { "n": -1 }), &request).unwrap();
    let origin = events.origin().unwrap();
    let mut receipts = Vec::new();
    let followers = watches.map(|watch| std::thread::spawn(|| follow(watch)));
    let written: Vec<Record> = std::thread::scope(|scope| {
        let events = &events;
        let is_over = &is_over;
        let writers = [1, 2, 3].map(|writer| scope.spawn(move || write(events, writer, is_over)));
        let ending = Ending(is_over);
        for turn in 1..=9 {
            if turn > 6 {
                stage.ok(&format!("cluster move events --to {} --no-wait", turn % 3));
                // First the node that orders the steps, then the source, then the target.
                stage.kill_leader_of([0, 1, 0][turn - 7]);
                stage.leader_of(0);
            }
            let said = stage.ok(&format!("cluster move events --to {}", turn % 3));
            assert!(said.contains(&format!("{}", turn % 3)), "{said}");
            assert_eq!(events.insert_once(("once", doc! { "n": -1 }), &request).unwrap(), once);
            // The client compares each checkpoint with those that it has seen.
            assert_eq!(events.get_verified("once").unwrap(), once);
            receipts.push(events.prove("once").unwrap());
        }
        drop(ending);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    let stored: Vec<Record> = events.changes(None, None).unwrap().map(Result::unwrap).collect();
    let mut expected = [vec![once], written].concat();
    expected.sort_by_key(|record| record.seq);
    assert!(
        stored == expected,
        "{} records are stored, {} were written",
        stored.len(),
        expected.len()
    );
    events.insert(("last", doc! {})).unwrap();
    let keys: Vec<String> = stored.into_iter().map(|record| record.key).collect();
    for follower in followers {
        let seen = follower.join().unwrap();
        assert!(seen == keys, "{} of {} events", seen.len(), keys.len());
    }
    assert_eq!(events.origin().unwrap(), origin);
    assert_eq!(events.find(doc! { "n": 0 }).unwrap().count().unwrap(), 3);
    let pinned = VerifierKeys::parse(&stage.cluster.key).unwrap();
    receipts.iter().for_each(|receipt| drop(blockdb::check(receipt, &pinned).unwrap()));
    stage.verify();
}

#[test]
fn a_scan_follows_a_collection_that_moves_before_its_first_record() {
    const RECORDS: usize = 500;
    let stage = Stage::start(&["events"]);
    let db = ConnectOptions::new().connect(&stage.cluster.urls()).unwrap();
    let events = db.collection("events");
    events.insert_many((0..RECORDS).map(|n| (n.to_string(), doc! {}))).unwrap();
    let is_over = AtomicBool::new(false);
    let keep_scanning = || {
        while !is_over.load(Ordering::Relaxed) {
            match events.scan(..).iter().and_then(Iterator::collect::<Result<Vec<Record>, _>>) {
                Ok(records) => assert_eq!(records.len(), RECORDS),
                // The old group has deleted its copy during the scan.
                Err(error) => assert_eq!(error.code(), Code::Conflict, "{error}"),
            }
        }
    };
    std::thread::scope(|scope| {
        let _ending = Ending(&is_over);
        scope.spawn(keep_scanning);
        scope.spawn(keep_scanning);
        for turn in 1..=6 {
            stage.ok(&format!("cluster move events --to {}", turn % 3));
        }
    });
}

#[test]
fn settings_indexes_holds_and_erasures_move_with_a_collection() {
    let mut stage = Stage::start(&[]);
    stage.ok("create users --personal-keys --revisions --block-records 4 --group 1");
    stage.ok("index create users by_mail mail --unique");
    let users = stage.db.collection("users");
    for name in ["ada", "bob", "eve", "kim", "max", "sue"] {
        users.put(name, doc! { "mail": format!("{name}@secret.example") }, None).unwrap();
    }
    users.put("kim", doc! { "mail": "kim@other.example" }, None).unwrap();
    users.hold("case", &["bob"], None).unwrap();
    stage.ok("erase users ada --reason asked --yes");
    let before = (
        users.scan(..).all().unwrap(),
        users.history("kim").unwrap(),
        users.holds().unwrap().len(),
    );
    for to in [2, 0, 1] {
        stage.ok(&format!("cluster move users --to {to}"));
        let after = (
            users.scan(..).all().unwrap(),
            users.history("kim").unwrap(),
            users.holds().unwrap().len(),
        );
        assert_eq!(after, before);
        let twin = users.insert(("twin", doc! { "mail": "max@secret.example" }));
        assert_eq!(twin.unwrap_err().code(), Code::DuplicateKey);
        assert_ne!(stage.run("erase users bob --reason asked --yes").status, 0);
    }
    // The groups that the collection has left must not keep what is erased afterwards.
    stage.ok("erase users eve --reason asked --yes");
    stage.await_groups(|status| status.places.is_empty());
    stage.verify();
    stage.cluster.terminate();
    stage.cluster.start_all();
    assert_eq!(users.count().unwrap(), 4);
    assert_eq!(users.history("kim").unwrap(), before.1);
}

#[test]
fn orders_are_checked_and_names_are_free_after_a_drop() {
    let stage = Stage::start(&["a", "b"]);
    let refusals = [
        ("cluster move b --to 7", "no group 7"),
        ("cluster move absent --to 1", "absent"),
        ("cluster move _system --to 1", "_system"),
        ("cluster move b --cancel", "is not being copied"),
        ("cluster groups absent", "absent"),
        ("cluster add-groups 0", "more groups, not 0"),
        ("cluster add-groups 1 --replicas 4", "1 to 3 replicas"),
        ("cluster add-groups 1 --lead-in mars", "no node is in the region"),
        ("create c --group 7", "no group 7"),
        ("create b", "exists"),
    ];
    for (line, reason) in refusals {
        let ran = stage.run(line);
        assert!(ran.status != 0 && ran.stderr.contains(reason), "{line}: {ran:?}");
    }
    let names =
        || stage.db.collections("").unwrap().into_iter().map(|info| info.name).collect::<Vec<_>>();
    assert_eq!(names(), ["a", "b"]);
    for purge in [false, true] {
        let b = stage.db.collection("b");
        b.insert(("old", doc! {})).unwrap();
        let origin = b.origin().unwrap();
        stage.db.drop_collection("b", purge).unwrap();
        assert_eq!(b.count().unwrap_err().code(), Code::CollectionNotFound);
        assert_eq!(names(), ["a"]);
        stage.ok("create b --group 1");
        assert_eq!(b.count().unwrap(), 0);
        assert_ne!(b.origin().unwrap(), origin);
    }
    assert!(stage.ok("--output table cluster groups b").contains("collection \"b\" is in group 1"));
    stage.verify();
}

#[test]
fn a_move_to_a_group_that_is_down_is_refused_and_one_that_waits_can_be_cancelled() {
    let mut stage = Stage::start(&["a", "b"]);
    stage.ok("cluster add-groups 1 --replicas 1");
    let keeper = stage.await_groups(|status| status.places.is_empty()).groups[3].leader;
    stage.cluster.kill(keeper);
    stage.db.collection("b").insert(doc! {}).unwrap();
    stage.await_result("cluster move b --to 3", |ran| ran.stderr.contains("stays where it is"));
    // The stopped node cannot confirm that it has deleted the files which `b` had in group 0.
    stage.await_success("cluster move b --to 0 --no-wait");
    let shown = stage.ok("--output table cluster groups a");
    assert!(shown.contains("collection \"a\"") && !shown.contains("collection \"b\""), "{shown}");
    stage.ok("cluster move b --cancel --no-wait");
    stage.db.collection("b").insert_many([doc! {}]).unwrap();
    assert_eq!(stage.db.collections("b").unwrap().len(), 1);
    stage.cluster.start_node(keeper);
    stage.await_groups(|status| status.places.is_empty());
    assert_eq!(stage.db.collection("b").count().unwrap(), 2);
}

#[test]
fn transactions_that_have_used_a_moved_collection_end_with_conflict() {
    let stage = Stage::start(&["a", "b", "c"]);
    let begin = |names: &[&str]| {
        let tx = stage.db.begin(Default::default()).unwrap();
        names.iter().for_each(|name| drop(tx.collection(name).insert(doc! {}).unwrap()));
        tx
    };
    let open = [begin(&["b"]), begin(&["a", "b"]), begin(&["b", "c"]), begin(&["b"])];
    stage.ok("cluster move b --to 2");
    let writing = open[3].collection("b").insert(doc! {});
    assert_eq!(writing.unwrap_err().code(), Code::Conflict);
    for tx in open {
        assert_eq!(tx.commit().unwrap_err().code(), Code::Conflict);
    }
    for name in ["a", "b", "c"] {
        assert_eq!(stage.db.collection(name).count().unwrap(), 0);
    }
}
