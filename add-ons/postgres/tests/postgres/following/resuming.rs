//! Interruptions, a second follower, and the WAL that the slot keeps. The journal is the collection in which
//! a follower keeps its position, its tables and events.

use blockdb_postgres::FollowerPhase;
use blockdb_test_support::wait;

use super::{FollowFixture, JOURNAL_NAME, assert_contains_all, parse_lsn};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_follower_waits_visibly_releases_idle_wal_and_is_replaced_by_a_standby() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE busy (v text); ALTER TABLE busy ALTER v SET STORAGE EXTERNAL";
    let mut fixture = FollowFixture::with_schema(schema);
    let mut open_transaction = fixture.connect();
    let pid = open_transaction
        .query("BEGIN; INSERT INTO public.t VALUES (1); SELECT pg_backend_pid()")
        .unwrap();
    let mut first_follower = fixture.start_follower(fixture.settings("t"));
    // The follower waits for the open transaction before it can create its slot.
    first_follower.wait_for_phase(FollowerPhase::Waiting);
    assert_contains_all(
        &first_follower.status().error.unwrap(),
        &[&format!("process {}", pid[0][0].as_ref().unwrap())],
    );
    drop(first_follower);
    let mut first_follower = fixture.start_follower(fixture.settings("t"));
    first_follower.wait_for_phase(FollowerPhase::Waiting);
    open_transaction.query("COMMIT").unwrap();
    first_follower.wait_for_phase(FollowerPhase::Following);
    assert_eq!(fixture.revision_operations("t", "1"), "snapshot");

    // Only a table that is not followed has writes.
    let before = parse_lsn(&fixture.run_sql("SELECT pg_current_wal_lsn()"));
    fixture.run_sql("INSERT INTO busy VALUES (repeat('x', 9000000))");
    first_follower.wait_until(|_| {
        parse_lsn(&fixture.run_sql("SELECT confirmed_flush_lsn FROM pg_replication_slots"))
            > before + (7 << 20)
    });
    let confirmed =
        parse_lsn(&fixture.run_sql("SELECT confirmed_flush_lsn FROM pg_replication_slots"));
    assert!(
        confirmed
            <= parse_lsn(
                fixture.newest_document_or_null(JOURNAL_NAME, "position")["lsn"].as_str().unwrap()
            )
    );
    first_follower
        .wait_until(|status| status.delay_seconds == Some(0.0) && status.retained_bytes.is_some());

    let mut second_follower = fixture.start_follower(fixture.settings("t"));
    second_follower.wait_for_phase(FollowerPhase::Standby);
    fixture.run_sql_and_catch_up(&mut first_follower, "INSERT INTO t VALUES (2)");
    drop(first_follower);
    fixture.run_sql_and_catch_up(&mut second_follower, "INSERT INTO t VALUES (3)");

    // After a crash, the slot is back at an earlier position.
    fixture.postgres.kill();
    second_follower.wait_until(|status| status.error.is_some() && status.delay_seconds > Some(0.1));
    fixture.postgres.restart();
    fixture.run_sql_and_catch_up(&mut second_follower, "INSERT INTO t VALUES (4)");
    fixture.postgres.restart();
    fixture.run_sql_and_catch_up(&mut second_follower, "INSERT INTO t VALUES (5)");
    assert_eq!(fixture.revisions("t").len(), 5);

    // A position that another follower has written makes the next commit fail, so the change is read again.
    fixture.put_forged_revision(JOURNAL_NAME, "other", serde_json::json!({}));
    fixture.run_sql_and_catch_up(&mut second_follower, "INSERT INTO t VALUES (6)");
    assert_contains_all(&second_follower.logged_notes(), &["has changed the journal"]);
    assert_eq!(fixture.revisions("t").len(), 6);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_and_a_large_transaction_continue_after_an_interruption() {
    // A transaction of more than 16 MiB is cut. Its parts have 4 MiB, like the batches of a snapshot.
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int, v text, doc jsonb);
        INSERT INTO t SELECT id, 0, repeat('x', 100000) FROM generate_series(1, 400) id";
    let fixture = FollowFixture::with_schema(schema);
    let record_count = || fixture.db.collection("t").describe().map_or(0, |info| info.records);
    // A lock on one key holds the follower in the middle. It stops when this commit has passed.
    let interrupt_follower_at = |key: &str, records_before: u64| {
        let locking_transaction = fixture.db.begin(Default::default()).unwrap();
        locking_transaction.collection("t").get_for_update(key).unwrap();
        let mut follower = fixture.start_follower(fixture.settings("t"));
        follower.wait_until(|_| record_count() > records_before);
        fixture
            .run_sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'");
        follower.progress_and_stop_flag.1.store(true, std::sync::atomic::Ordering::Relaxed);
        drop((locking_transaction, follower));
        fixture.wait_for_slot_release();
    };
    fixture.db.create_collection("t", Default::default()).unwrap();
    fixture
        .db
        .collection("t")
        .configure(&[
            ("revisions".into(), true.into()),
            ("ended_field".into(), "_change.ended".into()),
        ])
        .unwrap();
    interrupt_follower_at("60", 0);
    assert!(record_count() < 400, "{}", record_count());
    fixture.run_sql("DELETE FROM t WHERE id = 1");
    let stored = record_count();
    let follower = fixture.start_following("t");
    assert_eq!(
        (record_count(), fixture.revision_operations("t", "1")),
        (401, "snapshot delete".into())
    );
    // A copy that began again would not find the deleted row.
    assert_eq!(fixture.follower_journal_events("snapshot")[0]["rows"], 400, "after {stored} rows");
    drop(follower);

    fixture.wait_for_slot_release();
    fixture.run_sql(
        "BEGIN; SELECT pg_logical_emit_message(true, 'blockdb', '{\"user\": \"ada\"}');
         UPDATE t SET n = 1, v = repeat('y', 100000);
         UPDATE t SET doc = '{\"tag\": 1}' WHERE id IN (2, 3); COMMIT",
    );
    interrupt_follower_at("60", 401);
    let partial = fixture.newest_document_or_null(JOURNAL_NAME, "position")["partial"].clone();
    assert_eq!(partial["changes"], record_count() - 401);
    let _follower = fixture.start_following("t");
    assert_eq!(
        (record_count(), fixture.revision_operations("t", "2")),
        (802, "snapshot update update".into())
    );
    let last = fixture.newest_document_or_null("t", "400");
    assert_eq!(
        (&last["_change"]["user"], &last["_change"]["transaction"]),
        (&"ada".into(), &partial["transaction"])
    );
    assert!(fixture.newest_document_or_null(JOURNAL_NAME, "position")["partial"].is_null());
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_follower_leaves_before_it_counts_as_a_synchronous_standby() {
    let fixture = FollowFixture::with_schema("CREATE TABLE t (id int PRIMARY KEY)");
    let mut follower = fixture.start_following("t");
    let set_synchronous_standbys = |names: &str| {
        fixture.run_sql(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()"
        ));
    };
    set_synchronous_standbys("ANY 1 (*)");
    follower.wait_until(|status| status.error.as_ref().is_some_and(|it| it.contains("replace *")));
    wait::until("the follower has left", || {
        fixture.run_sql("SELECT count(*) FROM pg_stat_replication") == "0"
    });
    fixture.run_sql("SET synchronous_commit = off; SELECT pg_logical_emit_message(true, 'other', repeat('x', 3000000))");
    follower.wait_until(|status| status.retained_bytes > Some(2_000_000));
    set_synchronous_standbys("");
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (1)");
    assert_eq!(
        (fixture.revision_operations("t", "1"), fixture.tables_with_missed_changes().len()),
        ("insert".into(), 0)
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_journal_without_the_fields_of_later_versions_continues_without_a_gap_or_a_copy() {
    let fixture = FollowFixture::with_schema(
        "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE t (id int PRIMARY KEY, m mood); INSERT INTO t VALUES (1, 'ok')",
    );
    drop(fixture.start_following("t"));
    let retain_fields = |object: &mut serde_json::Value, names: &str| {
        object.as_object_mut().unwrap().retain(|name, _| names.split(' ').any(|it| it == name));
    };
    let mut source = fixture.newest_document_or_null(JOURNAL_NAME, "source");
    retain_fields(&mut source, "identity publication tables");
    let entry = &mut source["tables"][0];
    retain_fields(
        entry,
        "table collection collection_id membership rows excluded_names excluded_numbers former_names",
    );
    retain_fields(&mut entry["table"], "name oid is_partitioned file columns key partitions");
    for column in entry["table"]["columns"].as_array_mut().unwrap() {
        retain_fields(column, "number name type_oid type_name is_sent fills_old_rows");
    }
    fixture.put_forged_revision(JOURNAL_NAME, "source", source);
    for event in ["gap", "snapshot"] {
        fixture.put_forged_revision(
            JOURNAL_NAME,
            event,
            serde_json::json!({"event": event, "collection": "t"}),
        );
    }
    let event_count =
        || fixture.revisions(JOURNAL_NAME).iter().filter(|it| it["event"].is_string()).count();
    let before = event_count();
    fixture.run_sql("UPDATE t SET m = NULL");
    let _follower = fixture.start_following("t");
    assert_eq!(
        (fixture.revision_operations("t", "1"), event_count()),
        ("snapshot update".into(), before)
    );
    let gaps = &fixture.newest_document_or_null("t", "sha256:gaps")["_change"]["gaps"];
    assert!(gaps[0]["until"].is_object() && gaps[1].is_null(), "the earlier gap is listed: {gaps}");
    fixture.run_sql("ALTER TABLE t ALTER id TYPE int USING id + 1");
    fixture.assert_no_differences();
}
