//! Tests collections that move between groups while they are in use.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::proof::VerifierKeys;
use blockdb::{
    Code, Collection, ConnectOptions, FeedQuery, LogBound, Record, RequestId, Watch, doc,
};
use blockdb_test_support::threads::SetFlagOnDrop;
use blockdb_test_support::wait;

use super::MultiGroupCluster;

/// Inserts records until the end, at least one, and returns them. No call may fail.
fn insert_until_stopped(events: &Collection, writer: u64, should_stop: &AtomicBool) -> Vec<Record> {
    let numbers = (0..).take_while(|n| *n == 0 || !should_stop.load(Ordering::Relaxed));
    let insert = |n: i64| {
        // The pause sets the rate of the workload.
        wait::let_time_pass(Duration::from_millis(2));
        events.insert((format!("{writer}-{n}"), doc! { "n": n })).unwrap()
    };
    numbers.map(insert).collect()
}

/// Returns the keys of all events before the key `last`.
fn collect_watched_keys(watch: Watch) -> Vec<String> {
    watch
        .map(|event| event.unwrap().into_record().unwrap().key)
        .take_while(|key| key != "last")
        .collect()
}

#[test]
fn a_collection_moves_three_times_around_while_it_is_written_read_and_watched() {
    let mut fixture = MultiGroupCluster::start_with_short_elections(&["events"]);
    let options = ConnectOptions::new()
        .verifier_key(&fixture.cluster.verifier_key)
        .state(fixture.shell.path("state"));
    let db = options.connect(&fixture.cluster.urls()).unwrap();
    let events = db.collection("events");
    let should_stop = AtomicBool::new(false);
    let watches = [events.watch(None).unwrap(), db.watch("ev", None).unwrap()];
    fixture.run_ok("index create events by_n n");
    let request_id = RequestId::named("test", "once");
    let idempotent_record = events.insert_once(("once", doc! { "n": -1 }), &request_id).unwrap();
    let origin = events.origin().unwrap();
    let mut receipts = Vec::new();
    let watcher_threads = watches.map(|watch| std::thread::spawn(|| collect_watched_keys(watch)));
    let written_records: Vec<Record> = std::thread::scope(|scope| {
        let events = &events;
        let should_stop = &should_stop;
        let writers = [1, 2, 3]
            .map(|writer| scope.spawn(move || insert_until_stopped(events, writer, should_stop)));
        let stop_guard = SetFlagOnDrop(should_stop);
        for round in 1..=9 {
            if round > 6 {
                fixture.run_ok(&format!("cluster move events --to {} --no-wait", round % 3));
                // First the node that orders the steps, then the source, then the target.
                fixture.restart_leader_of([0, 1, 0][round - 7]);
                fixture.leader_of(0);
            }
            let stdout = fixture.run_ok(&format!("cluster move events --to {}", round % 3));
            assert!(stdout.contains(&format!("{}", round % 3)), "{stdout}");
            assert_eq!(
                events.insert_once(("once", doc! { "n": -1 }), &request_id).unwrap(),
                idempotent_record
            );
            // The client compares each checkpoint with those that it has seen.
            assert_eq!(events.get_verified("once").unwrap(), idempotent_record);
            receipts.push(events.prove("once").unwrap());
        }
        drop(stop_guard);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    let stored_records: Vec<Record> =
        events.revisions(None, None).unwrap().map(Result::unwrap).collect();
    let mut expected = [vec![idempotent_record], written_records].concat();
    expected.sort_by_key(|record| record.seq);
    assert!(
        stored_records == expected,
        "{} records are stored, {} were written",
        stored_records.len(),
        expected.len()
    );
    events.insert(("last", doc! {})).unwrap();
    let keys: Vec<String> = stored_records.into_iter().map(|record| record.key).collect();
    for watcher_thread in watcher_threads {
        let watched_keys = watcher_thread.join().unwrap();
        assert!(watched_keys == keys, "{} of {} events", watched_keys.len(), keys.len());
    }
    assert_eq!(events.origin().unwrap(), origin);
    assert_eq!(events.find(doc! { "n": 0 }).unwrap().count().unwrap(), 3);
    let pinned_keys = VerifierKeys::parse(&fixture.cluster.verifier_key).unwrap();
    receipts.iter().for_each(|receipt| drop(blockdb::check(receipt, &pinned_keys).unwrap()));
    fixture.verify();
}

#[test]
fn a_scan_follows_a_collection_that_moves_before_its_first_record() {
    const RECORDS: usize = 500;
    let fixture = MultiGroupCluster::start(&["events"]);
    let db = ConnectOptions::new().connect(&fixture.cluster.urls()).unwrap();
    let events = db.collection("events");
    events.insert_many((0..RECORDS).map(|n| (n.to_string(), doc! {}))).unwrap();
    let should_stop = AtomicBool::new(false);
    let keep_scanning = || {
        while !should_stop.load(Ordering::Relaxed) {
            match events.scan(..).iter().and_then(Iterator::collect::<Result<Vec<Record>, _>>) {
                Ok(records) => assert_eq!(records.len(), RECORDS),
                // The old group has deleted its copy during the scan.
                Err(error) => assert_eq!(error.code(), Code::Conflict, "{error}"),
            }
        }
    };
    std::thread::scope(|scope| {
        let _stop_guard = SetFlagOnDrop(&should_stop);
        scope.spawn(keep_scanning);
        scope.spawn(keep_scanning);
        for round in 1..=6 {
            fixture.run_ok(&format!("cluster move events --to {}", round % 3));
        }
    });
}

#[test]
fn settings_indexes_holds_and_erasures_move_with_a_collection() {
    let mut fixture = MultiGroupCluster::start(&[]);
    fixture.run_ok("create users --personal-keys --revisions --block-records 4 --group 1");
    fixture.run_ok("index create users by_mail mail --unique");
    let users = fixture.db.collection("users");
    for name in ["ada", "bob", "eve", "kim", "max", "sue"] {
        users.put(name, doc! { "mail": format!("{name}@secret.example") }, None).unwrap();
    }
    users.put("kim", doc! { "mail": "kim@other.example" }, None).unwrap();
    users.hold("case", &["bob"], None).unwrap();
    fixture.run_ok("erase users ada --reason asked --yes");
    let before = (
        users.scan(..).all().unwrap(),
        users.history("kim").unwrap(),
        users.holds().unwrap().len(),
    );
    for target_group in [2, 0, 1] {
        fixture.run_ok(&format!("cluster move users --to {target_group}"));
        let after = (
            users.scan(..).all().unwrap(),
            users.history("kim").unwrap(),
            users.holds().unwrap().len(),
        );
        assert_eq!(after, before);
        let duplicate_insert = users.insert(("twin", doc! { "mail": "max@secret.example" }));
        assert_eq!(duplicate_insert.unwrap_err().code(), Code::DuplicateKey);
        assert_ne!(fixture.run("erase users bob --reason asked --yes").status, 0);
    }
    // The groups that the collection has left must not keep what is erased afterwards.
    fixture.run_ok("erase users eve --reason asked --yes");
    fixture.await_group_status(|status| status.places.is_empty());
    fixture.verify();
    fixture.cluster.terminate_all();
    fixture.cluster.start_all();
    assert_eq!(users.count().unwrap(), 4);
    assert_eq!(users.history("kim").unwrap(), before.1);
}

#[test]
fn invalid_commands_are_refused_and_names_are_free_after_a_drop() {
    let fixture = MultiGroupCluster::start(&["a", "b"]);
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
    for (command_line, reason) in refusals {
        let output = fixture.run(command_line);
        assert!(output.status != 0 && output.stderr.contains(reason), "{command_line}: {output:?}");
    }
    let names = || {
        fixture.db.collections("").unwrap().into_iter().map(|info| info.name).collect::<Vec<_>>()
    };
    assert_eq!(names(), ["a", "b"]);
    for should_purge in [false, true] {
        let b = fixture.db.collection("b");
        b.insert(("old", doc! {})).unwrap();
        let origin = b.origin().unwrap();
        fixture.db.drop_collection("b", should_purge).unwrap();
        assert_eq!(b.count().unwrap_err().code(), Code::CollectionNotFound);
        assert_eq!(names(), ["a"]);
        fixture.run_ok("create b --group 1");
        assert_eq!(b.count().unwrap(), 0);
        assert_ne!(b.origin().unwrap(), origin);
    }
    assert!(
        fixture
            .run_ok("--output table cluster groups b")
            .contains("collection \"b\" is in group 1")
    );
    fixture.verify();
}

#[test]
fn a_move_to_a_group_that_is_down_is_refused_and_one_that_waits_can_be_cancelled() {
    let mut fixture = MultiGroupCluster::start(&["a", "b"]);
    fixture.run_ok("cluster add-groups 1 --replicas 1");
    let replica_node =
        fixture.await_group_status(|status| status.places.is_empty()).groups[3].leader;
    fixture.cluster.kill(replica_node);
    fixture.db.collection("b").insert(doc! {}).unwrap();
    fixture.await_output("cluster move b --to 3", |output| {
        output.stderr.contains("stays where it is")
    });
    // The stopped node cannot confirm that it has deleted the files which `b` had in group 0.
    fixture.retry_until_success("cluster move b --to 0 --no-wait");
    let stdout = fixture.run_ok("--output table cluster groups a");
    assert!(
        stdout.contains("collection \"a\"") && !stdout.contains("collection \"b\""),
        "{stdout}"
    );
    fixture.run_ok("cluster move b --cancel --no-wait");
    fixture.db.collection("b").insert_many([doc! {}]).unwrap();
    assert_eq!(fixture.db.collections("b").unwrap().len(), 1);
    fixture.cluster.start_node(replica_node);
    fixture.await_group_status(|status| status.places.is_empty());
    assert_eq!(fixture.db.collection("b").count().unwrap(), 2);
}

#[test]
fn transactions_that_have_used_a_moved_collection_end_with_conflict() {
    let fixture = MultiGroupCluster::start(&["a", "b", "c"]);
    let begin = |names: &[&str]| {
        let tx = fixture.db.begin(Default::default()).unwrap();
        names.iter().for_each(|name| drop(tx.collection(name).insert(doc! {}).unwrap()));
        tx
    };
    let open_transactions = [begin(&["b"]), begin(&["a", "b"]), begin(&["b", "c"]), begin(&["b"])];
    fixture.run_ok("cluster move b --to 2");
    let insert_result = open_transactions[3].collection("b").insert(doc! {});
    assert_eq!(insert_result.unwrap_err().code(), Code::Conflict);
    for tx in open_transactions {
        assert_eq!(tx.commit().unwrap_err().code(), Code::Conflict);
    }
    for name in ["a", "b", "c"] {
        assert_eq!(fixture.db.collection(name).count().unwrap(), 0);
    }
}

#[test]
fn a_resumed_feed_has_the_drop_of_a_collection_whose_name_is_used_again() {
    let fixture = MultiGroupCluster::start(&["other"]);
    let db = &fixture.db;
    // The old group may or may not have deleted its copy when the name is free again.
    fixture.run_ok("create notes --group 1");
    db.collection("notes").insert(("old", doc! { "n": 1 })).unwrap();
    let cursor = db.changes("notes", None).unwrap().last().unwrap().unwrap().cursor;
    db.drop_collection("notes", true).unwrap();
    let notes = db.create_collection("notes", Default::default()).unwrap();
    notes.insert_many([("new", doc! { "n": 1 }), ("left out", doc! { "n": 2 })]).unwrap();

    let query = FeedQuery::prefix("notes").after(LogBound::parse(&cursor).unwrap());
    let events = db.changes_with(&query.filter(doc! { "n": 1 }).unwrap()).unwrap();
    let commits: Vec<_> = blockdb::commits(events).map(Result::unwrap).collect();
    let [drop, batch] = &commits[..] else { panic!("{commits:?}") };
    assert!(drop.removals[0].is_whole_collection());
    assert_eq!(batch.records.iter().map(|it| &*it.key).collect::<Vec<_>>(), ["new"]);
}
