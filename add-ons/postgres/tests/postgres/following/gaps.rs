//! A follower records each gap, a period whose changes may be missing, in its journal: the collection with
//! its state and events. It stops at a gap that concerns the slot.

use blockdb::{Code, Db};
use blockdb_postgres::{FollowerPhase, FollowerProgress, Settings, compare, remove};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

use super::{FollowFixture, JOURNAL_NAME, SLOT_NAME, assert_contains_all};

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0);
    CREATE TABLE other (id int PRIMARY KEY); INSERT INTO other VALUES (1);";

/// The follower refuses to continue for `reason`. After a new snapshot, the journal has the gap.
#[track_caller]
fn assert_gap_needs_resync(fixture: &FollowFixture, reason: &str) {
    let gaps_before = fixture.follower_journal_events("gap").len();
    assert_contains_all(
        &fixture.follow_error_message(fixture.settings("t")),
        &[reason, "--resync"],
    );
    let follower = fixture.follow_with_resync("t");
    assert_contains_all(
        fixture.follower_journal_events("gap")[gaps_before]["reason"].as_str().unwrap(),
        &[reason],
    );
    fixture.assert_no_differences();
    drop(follower);
    fixture.wait_for_slot_release();
}

/// The follower records a gap for `reason` by itself.
#[track_caller]
fn assert_gap_is_recorded_automatically(fixture: &FollowFixture, reason: &str) {
    let gaps_before = fixture.follower_journal_events("gap").len();
    let follower = fixture.start_following("t");
    assert_contains_all(
        fixture.follower_journal_events("gap")[gaps_before]["reason"].as_str().unwrap(),
        &[reason],
    );
    fixture.assert_no_differences();
    drop(follower);
    fixture.wait_for_slot_release();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_slot_that_does_not_continue_the_history_is_a_gap() {
    let mut fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.wait_for_slot_release();
    fixture.run_sql(&format!("SELECT pg_drop_replication_slot('{SLOT_NAME}'); DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (3, 0)"));
    assert_eq!(fixture.compare_with_source().0, ["Deleted t 2", "Inserted t 3"]);
    assert_gap_needs_resync(&fixture, "does not exist");
    assert_eq!(
        ["1", "2", "3"].map(|key| fixture.revision_operations("t", key)),
        ["snapshot", "snapshot snapshot", "snapshot"]
    );

    fixture.run_sql(&format!(
        "UPDATE t SET v = 1; SELECT pg_replication_slot_advance('{SLOT_NAME}', pg_current_wal_lsn())"
    ));
    assert_gap_needs_resync(&fixture, "the slot was advanced");

    fixture.run_sql(
        "UPDATE t SET v = 2; ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf()",
    );
    let overflow_wal_sql =
        "INSERT INTO other SELECT max(id) + 1 FROM other; SELECT pg_switch_wal(); CHECKPOINT;
        SELECT wal_status FROM pg_replication_slots";
    wait::until("the slot is invalidated", || fixture.run_sql(overflow_wal_sql).ends_with("lost"));
    fixture.run_sql("ALTER SYSTEM RESET max_slot_wal_keep_size; SELECT pg_reload_conf()");
    assert_gap_needs_resync(&fixture, "invalidated");

    // A restored BlockDB continues as long as the slot has not passed it.
    let backup = fixture.folder.path().join("backup");
    let restored = fixture.folder.path().join("restored");
    fixture.db.backup(&backup).unwrap();
    let mut follower = fixture.start_following("t");
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE t SET v = 3");
    let stored = fixture.newest_document_or_null(JOURNAL_NAME, "position")["lsn"]
        .as_str()
        .unwrap()
        .to_owned();
    wait::until("the slot has the stored position", || {
        fixture
            .run_sql(&format!("SELECT confirmed_flush_lsn >= '{stored}' FROM pg_replication_slots"))
            == "t"
    });
    drop(follower);
    fixture.wait_for_slot_release();
    blockdb::restore(&backup, &restored, &[]).unwrap();
    let original_follower = fixture.start_following("t");
    fixture.db = Db::open(&restored).unwrap();
    let resync = Settings { resync: true, ..fixture.settings("t") };
    assert_contains_all(&fixture.follow_error_message(resync), &["for another history"]);
    let compare_result =
        compare(&fixture.db, &fixture.settings(""), &FollowerProgress::new(|_, _| {}), |_| Ok(()));
    assert_contains_all(compare_result.unwrap_err().detail(), &["for another history"]);
    drop(original_follower);
    fixture.wait_for_slot_release();
    assert_contains_all(&fixture.follow_error_message(fixture.settings("t")), &["trial restore"]);
    // An altered table must not prevent the comparison that the message advises.
    fixture.run_sql("ALTER TABLE t ADD w int DEFAULT 1");
    assert_eq!(fixture.compare_with_source().0, ["Changed t 1 v,w", "Changed t 3 v,w"]);
    assert_gap_needs_resync(&fixture, "restored from a backup");

    // The copies of the tests' data folder have one system identifier, so the database differs by its OID.
    fixture.postgres = PostgresServer::start();
    fixture.run_sql("\\c template1\nDROP DATABASE postgres; CREATE DATABASE postgres");
    fixture.run_sql(SCHEMA);
    assert_gap_needs_resync(&fixture, "another server or database");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_that_was_not_published_for_a_while_is_a_gap() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.run_sql(&format!(
        "ALTER PUBLICATION {SLOT_NAME} DROP TABLE t; UPDATE t SET v = 1 WHERE id = 1; ALTER PUBLICATION {SLOT_NAME} ADD TABLE t"
    ));
    fixture.wait_for_slot_release();
    fixture.run_sql("UPDATE t SET v = 1 WHERE id = 2");
    let (differences, totals) = fixture.compare_with_source();
    assert_eq!((differences, totals.pending_rows), (vec!["Changed t 1 v".to_owned()], 1));
    assert_gap_is_recorded_automatically(&fixture, "removed from the publication");
    assert_eq!(
        fixture.revision_operations("t", "2"),
        "snapshot update",
        "the changes in the slot are not given up"
    );

    fixture.run_sql(&format!(
        "ALTER PUBLICATION {SLOT_NAME} SET (publish = 'insert'); DELETE FROM t WHERE id = 1;
         ALTER PUBLICATION {SLOT_NAME} SET (publish = 'insert, update, delete, truncate')"
    ));
    assert_gap_is_recorded_automatically(&fixture, "was altered");
    fixture.run_sql("UPDATE t SET v = 7; DROP TABLE t; CREATE TABLE t (v text, id int PRIMARY KEY); INSERT INTO t VALUES ('new', 1)");
    assert_gap_is_recorded_automatically(&fixture, "dropped and created again");
    assert_eq!(fixture.revision_operations("t", "2"), "snapshot update update snapshot");
    fixture.run_sql(&format!("DROP PUBLICATION {SLOT_NAME}; UPDATE t SET v = 'newer'"));
    assert_gap_needs_resync(&fixture, "was dropped");
    fixture.db.drop_collection("t", false).unwrap();
    assert_gap_needs_resync(&fixture, "the collection t was dropped");

    // Changes of the list of tables and a removal are recorded without a flag.
    let gaps_before = fixture.follower_journal_events("gap").len();
    drop(fixture.start_following("t,other"));
    drop(fixture.start_following("t"));
    assert_eq!(
        (
            fixture.follower_journal_events("table_added").len(),
            fixture.follower_journal_events("table_removed").len()
        ),
        (2, 1)
    );
    fixture.run_sql("INSERT INTO other VALUES (2)");
    let follower = fixture.start_following("t,other");
    assert_eq!(
        (fixture.revision_operations("other", "2"), fixture.follower_journal_events("gap").len()),
        ("snapshot".into(), gaps_before + 1)
    );
    assert_eq!(
        remove(Some(&fixture.db), &fixture.settings("")).unwrap_err().code(),
        Code::Unavailable
    );
    drop(follower);
    fixture.wait_for_slot_release();
    assert!(remove(Some(&fixture.db), &fixture.settings("")).unwrap().is_end_recorded);
    assert_eq!(
        fixture.run_sql(
            "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication"
        ),
        ""
    );
    fixture.run_sql("DELETE FROM t");
    let _follower = fixture.start_following("t,other");
    assert_eq!(
        (
            fixture.follower_journal_events("removed").len(),
            fixture.follower_journal_events("gap").len()
        ),
        (1, gaps_before + 3)
    );
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_running_follower_takes_the_snapshot_that_another_one_asks_for() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.put_forged_revision(
        "t",
        "2",
        serde_json::json!({"id": 2, "v": 9, "_change": {"op": "false"}}),
    );
    let mut follower = fixture.start_following("t");
    let excluding = Settings { exclude: vec!["t.v".into()], ..fixture.settings("t") };
    for other in [excluding, fixture.settings("t,other")] {
        assert_contains_all(
            &fixture.follow_error_message(Settings { resync: true, ..other }),
            &["other tables or exclusions"],
        );
    }
    let mut resync_requester =
        fixture.start_follower(Settings { resync: true, ..fixture.settings("t") });
    wait::until("the differences are stored", || {
        resync_requester.logged_notes().contains("has stored the differences")
    });
    assert_eq!(
        (fixture.revision_operations("t", "1"), fixture.revision_operations("t", "2")),
        ("snapshot".into(), "snapshot false snapshot".into())
    );

    // Either of them may have the source now. The one that is left does not repeat the request.
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE t SET v = 1");
    drop(follower);
    resync_requester.wait_for_phase(FollowerPhase::Following);
    assert_eq!(fixture.tables_with_missed_changes(), ["t"]);
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn another_table_does_not_continue_a_collection_that_has_its_name() {
    let schema =
        r#"CREATE TABLE "a+b" (id int PRIMARY KEY); CREATE TABLE "a b" (id int PRIMARY KEY)"#;
    let fixture = FollowFixture::with_schema(schema);
    drop(fixture.start_following(r#""a+b""#));
    fixture.run_sql_and_catch_up(
        &mut fixture.start_following(r#""a b""#),
        r#"INSERT INTO "a b" VALUES (1)"#,
    );
    assert_eq!([fixture.revisions("a_b").len(), fixture.revisions("a_b-2").len()], [0, 1]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_server_that_was_reset_to_a_copy_of_its_disk_is_a_gap() {
    let mut fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.postgres.stop();
    let data = fixture.postgres.data_folder();
    let copy = fixture.postgres.folder().join("copy");
    let status = std::process::Command::new("cp").arg("-Rp").args([&data, &copy]).status();
    assert!(status.unwrap().success());
    fixture.postgres.restart();
    fixture.run_sql("CREATE TABLE lost (id int PRIMARY KEY); INSERT INTO lost VALUES (1)");
    fixture.run_sql_and_catch_up(
        &mut fixture.start_following("t,lost"),
        "INSERT INTO t VALUES (3, 0)",
    );
    fixture.postgres.stop();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(copy, data).unwrap();
    fixture.postgres.restart();
    fixture.run_sql(
        "INSERT INTO t VALUES (4, 0); INSERT INTO other SELECT generate_series(100, 9000)",
    );
    assert_gap_needs_resync(&fixture, "reset to an earlier state");
    assert_eq!(
        [fixture.revision_operations("t", "3"), fixture.revision_operations("t", "4")],
        ["insert snapshot", "snapshot"]
    );
    assert_eq!(fixture.tables_with_missed_changes(), ["lost", "t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_position_that_another_program_has_cleared_is_a_gap() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.wait_for_slot_release();
    fixture.run_sql("UPDATE t SET v = 1");
    fixture.put_forged_revision(JOURNAL_NAME, "position", serde_json::json!({}));
    assert_gap_needs_resync(&fixture, "was overwritten");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_upgraded_server_that_has_kept_the_slot_continues_the_history_on_request() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.wait_for_slot_release();

    // `pg_upgrade` keeps slots only from version 17 on, so the test imitates its result: another identity, a new
    // publication, and a slot at a later position.
    let mut source = fixture.newest_document_or_null(JOURNAL_NAME, "source");
    source["identity"] = "1/1".into();
    fixture.put_forged_revision(JOURNAL_NAME, "source", source);
    fixture.run_sql(&format!(
        "DROP PUBLICATION {SLOT_NAME}; CREATE PUBLICATION {SLOT_NAME} WITH (publish_via_partition_root);
        SELECT pg_replication_slot_advance('{SLOT_NAME}', pg_current_wal_lsn())"
    ));
    // A server that does not publish the table cannot be the upgraded one.
    assert_contains_all(
        &fixture.follow_error_message(fixture.settings("t")),
        &["another server or database"],
    );
    fixture.run_sql(&format!(
        "ALTER PUBLICATION {SLOT_NAME} ADD TABLE t; UPDATE t SET v = 999; UPDATE t SET v = 0"
    ));
    assert_contains_all(
        &fixture.follow_error_message(fixture.settings("t")),
        &["as after pg_upgrade", "--resync"],
    );
    fixture.wait_for_slot_release();

    let _follower = fixture.follow_with_resync("t");
    assert_eq!(fixture.revision_operations("t", "1"), "snapshot update update");
    assert_eq!(
        (
            fixture.follower_journal_events("upgrade").len(),
            fixture.tables_with_missed_changes().len()
        ),
        (1, 0)
    );
    fixture.assert_no_differences();
}
