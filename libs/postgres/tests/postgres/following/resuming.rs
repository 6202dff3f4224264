//! Interruptions, a second follower, and the WAL that the slot keeps.

use blockdb_postgres::Phase;
use blockdb_test_support::wait;

use super::{JOURNAL, Pair, assert_has, lsn};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_follower_waits_visibly_releases_idle_wal_and_is_replaced_by_a_standby() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE busy (v text); ALTER TABLE busy ALTER v SET STORAGE EXTERNAL";
    let mut pair = Pair::with(schema);
    let mut open = pair.session();
    let pid =
        open.query("BEGIN; INSERT INTO public.t VALUES (1); SELECT pg_backend_pid()").unwrap();
    let mut first = pair.start(pair.settings("t"));
    first.reach(Phase::Waiting);
    assert_has(
        &first.status().error.unwrap(),
        &[&format!("process {}", pid[0][0].as_ref().unwrap())],
    );
    drop(first);
    let mut first = pair.start(pair.settings("t"));
    first.reach(Phase::Waiting);
    open.query("COMMIT").unwrap();
    first.reach(Phase::Following);
    assert_eq!(pair.ops("t", "1"), "snapshot");

    // Only a table that is not followed has writes.
    let before = lsn(&pair.sql("SELECT pg_current_wal_lsn()"));
    pair.sql("INSERT INTO busy VALUES (repeat('x', 9000000))");
    first.until(|_| {
        lsn(&pair.sql("SELECT confirmed_flush_lsn FROM pg_replication_slots")) > before + (7 << 20)
    });
    let confirmed = lsn(&pair.sql("SELECT confirmed_flush_lsn FROM pg_replication_slots"));
    assert!(confirmed <= lsn(pair.document(JOURNAL, "position")["lsn"].as_str().unwrap()));
    first.until(|status| status.delay_seconds == Some(0.0) && status.retained_bytes.is_some());

    let mut second = pair.start(pair.settings("t"));
    second.reach(Phase::Standby);
    pair.change(&mut first, "INSERT INTO t VALUES (2)");
    drop(first);
    pair.change(&mut second, "INSERT INTO t VALUES (3)");

    // After a crash, the slot is back at an earlier position.
    pair.postgres.kill();
    second.until(|status| status.error.is_some() && status.delay_seconds > Some(0.1));
    pair.postgres.restart();
    pair.change(&mut second, "INSERT INTO t VALUES (4)");
    pair.postgres.restart();
    pair.change(&mut second, "INSERT INTO t VALUES (5)");
    assert_eq!(pair.revisions("t").len(), 5);

    // A position that another follower has written makes the next commit fail, so the change is read again.
    pair.falsify(JOURNAL, "other", serde_json::json!({}));
    pair.change(&mut second, "INSERT INTO t VALUES (6)");
    assert_has(&second.notes(), &["has changed the journal"]);
    assert_eq!(pair.revisions("t").len(), 6);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_and_a_large_transaction_continue_after_an_interruption() {
    // A transaction of more than 16 MiB is cut. Its parts have 4 MiB, like the batches of a snapshot.
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int, v text, doc jsonb);
        INSERT INTO t SELECT id, 0, repeat('x', 100000) FROM generate_series(1, 400) id";
    let pair = Pair::with(schema);
    let records = || pair.db.collection("t").describe().map_or(0, |info| info.records);
    // A lock on one key holds the follower in the middle. It stops when this commit has passed.
    let interrupt = |key: &str, stored: u64| {
        let lock = pair.db.begin(Default::default()).unwrap();
        lock.collection("t").get_for_update(key).unwrap();
        let mut running = pair.start(pair.settings("t"));
        running.until(|_| records() > stored);
        pair.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'");
        running.shared.1.store(true, std::sync::atomic::Ordering::Relaxed);
        drop((lock, running));
        pair.released();
    };
    pair.db.create_collection("t", Default::default()).unwrap();
    pair.db
        .collection("t")
        .configure(&[
            ("revisions".into(), true.into()),
            ("ended_field".into(), "_change.ended".into()),
        ])
        .unwrap();
    interrupt("60", 0);
    assert!(records() < 400, "{}", records());
    pair.sql("DELETE FROM t WHERE id = 1");
    let stored = records();
    let running = pair.follow("t");
    assert_eq!((records(), pair.ops("t", "1")), (401, "snapshot delete".into()));
    // A copy that began again would not find the deleted row.
    assert_eq!(pair.events("snapshot")[0]["rows"], 400, "after {stored} rows");
    drop(running);

    pair.released();
    pair.sql(
        "BEGIN; SELECT pg_logical_emit_message(true, 'blockdb', '{\"user\": \"ada\"}');
         UPDATE t SET n = 1, v = repeat('y', 100000);
         UPDATE t SET doc = '{\"tag\": 1}' WHERE id IN (2, 3); COMMIT",
    );
    interrupt("60", 401);
    let partial = pair.document(JOURNAL, "position")["partial"].clone();
    assert_eq!(partial["changes"], records() - 401);
    let _running = pair.follow("t");
    assert_eq!((records(), pair.ops("t", "2")), (802, "snapshot update update".into()));
    let last = pair.document("t", "400");
    assert_eq!(
        (&last["_change"]["user"], &last["_change"]["transaction"]),
        (&"ada".into(), &partial["transaction"])
    );
    assert!(pair.document(JOURNAL, "position")["partial"].is_null());
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_follower_leaves_before_it_counts_as_a_synchronous_standby() {
    let pair = Pair::with("CREATE TABLE t (id int PRIMARY KEY)");
    let mut running = pair.follow("t");
    let set = |names: &str| {
        pair.sql(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()"
        ));
    };
    set("ANY 1 (*)");
    running.until(|status| status.error.as_ref().is_some_and(|it| it.contains("replace *")));
    wait::until("the follower has left", || {
        pair.sql("SELECT count(*) FROM pg_stat_replication") == "0"
    });
    pair.sql("SET synchronous_commit = off; SELECT pg_logical_emit_message(true, 'other', repeat('x', 3000000))");
    running.until(|status| status.retained_bytes > Some(2_000_000));
    set("");
    pair.change(&mut running, "INSERT INTO t VALUES (1)");
    assert_eq!((pair.ops("t", "1"), pair.gaps().len()), ("insert".into(), 0));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_journal_without_the_fields_of_later_versions_continues_without_a_gap_or_a_copy() {
    let pair = Pair::with(
        "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE t (id int PRIMARY KEY, m mood); INSERT INTO t VALUES (1, 'ok')",
    );
    drop(pair.follow("t"));
    let keep = |object: &mut serde_json::Value, names: &str| {
        object.as_object_mut().unwrap().retain(|name, _| names.split(' ').any(|it| it == name));
    };
    let mut source = pair.document(JOURNAL, "source");
    keep(&mut source, "identity publication tables");
    let entry = &mut source["tables"][0];
    keep(
        entry,
        "table collection collection_id membership rows excluded_names excluded_numbers former_names",
    );
    keep(&mut entry["table"], "name oid is_partitioned file columns key partitions");
    for column in entry["table"]["columns"].as_array_mut().unwrap() {
        keep(column, "number name type_oid type_name is_sent fills_old_rows");
    }
    pair.falsify(JOURNAL, "source", source);
    for event in ["gap", "snapshot"] {
        pair.falsify(JOURNAL, event, serde_json::json!({"event": event, "collection": "t"}));
    }
    let events = || pair.revisions(JOURNAL).iter().filter(|it| it["event"].is_string()).count();
    let before = events();
    pair.sql("UPDATE t SET m = NULL");
    let _running = pair.follow("t");
    assert_eq!((pair.ops("t", "1"), events()), ("snapshot update".into(), before));
    let gaps = &pair.document("t", "sha256:gaps")["_change"]["gaps"];
    assert!(gaps[0]["until"].is_object() && gaps[1].is_null(), "the earlier gap is listed: {gaps}");
    pair.sql("ALTER TABLE t ALTER id TYPE int USING id + 1");
    pair.assert_equal();
}
