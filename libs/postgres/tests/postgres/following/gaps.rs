//! A follower records each gap. It stops at one that concerns the slot.

use blockdb::{Code, Db};
use blockdb_postgres::{Phase, Progress, Settings, compare, remove};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

use super::{JOURNAL, Pair, SLOT, assert_has};

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0);
    CREATE TABLE other (id int PRIMARY KEY); INSERT INTO other VALUES (1);";

/// The follower refuses to continue for `reason`. After a new snapshot, the journal has the gap.
#[track_caller]
fn assert_gap(pair: &Pair, reason: &str) {
    let gaps = pair.events("gap").len();
    assert_has(&pair.refusal(pair.settings("t")), &[reason, "--resync"]);
    let running = pair.resync("t");
    assert_has(pair.events("gap")[gaps]["reason"].as_str().unwrap(), &[reason]);
    pair.assert_equal();
    drop(running);
    pair.released();
}

/// The follower records a gap for `reason` by itself.
#[track_caller]
fn assert_table_gap(pair: &Pair, reason: &str) {
    let gaps = pair.events("gap").len();
    let running = pair.follow("t");
    assert_has(pair.events("gap")[gaps]["reason"].as_str().unwrap(), &[reason]);
    pair.assert_equal();
    drop(running);
    pair.released();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_slot_that_does_not_continue_the_history_is_a_gap() {
    let mut pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.released();
    pair.sql(&format!("SELECT pg_drop_replication_slot('{SLOT}'); DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (3, 0)"));
    assert_eq!(pair.compare().0, ["Deleted t 2", "Inserted t 3"]);
    assert_gap(&pair, "does not exist");
    assert_eq!(
        ["1", "2", "3"].map(|key| pair.ops("t", key)),
        ["snapshot", "snapshot snapshot", "snapshot"]
    );

    pair.sql(&format!(
        "UPDATE t SET v = 1; SELECT pg_replication_slot_advance('{SLOT}', pg_current_wal_lsn())"
    ));
    assert_gap(&pair, "the slot was advanced");

    pair.sql(
        "UPDATE t SET v = 2; ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf()",
    );
    let overflow =
        "INSERT INTO other SELECT max(id) + 1 FROM other; SELECT pg_switch_wal(); CHECKPOINT;
        SELECT wal_status FROM pg_replication_slots";
    wait::until("the slot is invalidated", || pair.sql(overflow).ends_with("lost"));
    pair.sql("ALTER SYSTEM RESET max_slot_wal_keep_size; SELECT pg_reload_conf()");
    assert_gap(&pair, "invalidated");

    // A restored BlockDB continues as long as the slot has not passed it.
    let backup = pair.folder.path().join("backup");
    let restored = pair.folder.path().join("restored");
    pair.db.backup(&backup).unwrap();
    let mut running = pair.follow("t");
    pair.change(&mut running, "UPDATE t SET v = 3");
    let stored = pair.document(JOURNAL, "position")["lsn"].as_str().unwrap().to_owned();
    wait::until("the slot has the stored position", || {
        pair.sql(&format!("SELECT confirmed_flush_lsn >= '{stored}' FROM pg_replication_slots"))
            == "t"
    });
    drop(running);
    pair.released();
    blockdb::restore(&backup, &restored, &[]).unwrap();
    let original = pair.follow("t");
    pair.db = Db::open(&restored).unwrap();
    let resync = Settings { resync: true, ..pair.settings("t") };
    assert_has(&pair.refusal(resync), &["for another history"]);
    let compared = compare(&pair.db, &pair.settings(""), &Progress::new(|_, _| {}), |_| Ok(()));
    assert_has(compared.unwrap_err().detail(), &["for another history"]);
    drop(original);
    pair.released();
    assert_has(&pair.refusal(pair.settings("t")), &["trial restore"]);
    // An altered table must not prevent the comparison that the message advises.
    pair.sql("ALTER TABLE t ADD w int DEFAULT 1");
    assert_eq!(pair.compare().0, ["Changed t 1 v,w", "Changed t 3 v,w"]);
    assert_gap(&pair, "restored from a backup");

    // The copies of the tests' data folder have one system identifier, so the database differs by its OID.
    pair.postgres = PostgresServer::start();
    pair.sql("\\c template1\nDROP DATABASE postgres; CREATE DATABASE postgres");
    pair.sql(SCHEMA);
    assert_gap(&pair, "another server or database");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_that_was_not_published_for_a_while_is_a_gap() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.sql(&format!(
        "ALTER PUBLICATION {SLOT} DROP TABLE t; UPDATE t SET v = 1 WHERE id = 1; ALTER PUBLICATION {SLOT} ADD TABLE t"
    ));
    pair.released();
    pair.sql("UPDATE t SET v = 1 WHERE id = 2");
    let (found, totals) = pair.compare();
    assert_eq!((found, totals.pending), (vec!["Changed t 1 v".to_owned()], 1));
    assert_table_gap(&pair, "removed from the publication");
    assert_eq!(pair.ops("t", "2"), "snapshot update", "the changes in the slot are not given up");

    pair.sql(&format!(
        "ALTER PUBLICATION {SLOT} SET (publish = 'insert'); DELETE FROM t WHERE id = 1;
         ALTER PUBLICATION {SLOT} SET (publish = 'insert, update, delete, truncate')"
    ));
    assert_table_gap(&pair, "was altered");
    pair.sql("UPDATE t SET v = 7; DROP TABLE t; CREATE TABLE t (v text, id int PRIMARY KEY); INSERT INTO t VALUES ('new', 1)");
    assert_table_gap(&pair, "dropped and created again");
    assert_eq!(pair.ops("t", "2"), "snapshot update update snapshot");
    pair.sql(&format!("DROP PUBLICATION {SLOT}; UPDATE t SET v = 'newer'"));
    assert_gap(&pair, "was dropped");
    pair.db.drop_collection("t", false).unwrap();
    assert_gap(&pair, "the collection t was dropped");

    // Changes of the list of tables and a removal are recorded without a flag.
    let gaps = pair.events("gap").len();
    drop(pair.follow("t,other"));
    drop(pair.follow("t"));
    assert_eq!((pair.events("table_added").len(), pair.events("table_removed").len()), (2, 1));
    pair.sql("INSERT INTO other VALUES (2)");
    let running = pair.follow("t,other");
    assert_eq!((pair.ops("other", "2"), pair.events("gap").len()), ("snapshot".into(), gaps + 1));
    assert_eq!(remove(Some(&pair.db), &pair.settings("")).unwrap_err().code(), Code::Unavailable);
    drop(running);
    pair.released();
    assert!(remove(Some(&pair.db), &pair.settings("")).unwrap().recorded);
    assert_eq!(
        pair.sql(
            "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication"
        ),
        ""
    );
    pair.sql("DELETE FROM t");
    let _running = pair.follow("t,other");
    assert_eq!((pair.events("removed").len(), pair.events("gap").len()), (1, gaps + 3));
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_running_follower_takes_the_snapshot_that_another_one_asks_for() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.falsify("t", "2", serde_json::json!({"id": 2, "v": 9, "_change": {"op": "false"}}));
    let mut running = pair.follow("t");
    let excluding = Settings { exclude: vec!["t.v".into()], ..pair.settings("t") };
    for other in [excluding, pair.settings("t,other")] {
        assert_has(
            &pair.refusal(Settings { resync: true, ..other }),
            &["other tables or exclusions"],
        );
    }
    let mut asking = pair.start(Settings { resync: true, ..pair.settings("t") });
    wait::until("the differences are stored", || {
        asking.notes().contains("has stored the differences")
    });
    assert_eq!(
        (pair.ops("t", "1"), pair.ops("t", "2")),
        ("snapshot".into(), "snapshot false snapshot".into())
    );

    // Either of them may have the source now. The one that is left does not repeat the request.
    pair.change(&mut running, "UPDATE t SET v = 1");
    drop(running);
    asking.reach(Phase::Following);
    assert_eq!(pair.gaps(), ["t"]);
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn another_table_does_not_continue_a_collection_that_has_its_name() {
    let schema =
        r#"CREATE TABLE "a+b" (id int PRIMARY KEY); CREATE TABLE "a b" (id int PRIMARY KEY)"#;
    let pair = Pair::with(schema);
    drop(pair.follow(r#""a+b""#));
    pair.change(&mut pair.follow(r#""a b""#), r#"INSERT INTO "a b" VALUES (1)"#);
    assert_eq!([pair.revisions("a_b").len(), pair.revisions("a_b-2").len()], [0, 1]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_server_that_was_reset_to_a_copy_of_its_disk_is_a_gap() {
    let mut pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.postgres.stop();
    let data = pair.postgres.data();
    let copy = pair.postgres.folder().join("copy");
    let status = std::process::Command::new("cp").arg("-Rp").args([&data, &copy]).status();
    assert!(status.unwrap().success());
    pair.postgres.restart();
    pair.sql("CREATE TABLE lost (id int PRIMARY KEY); INSERT INTO lost VALUES (1)");
    pair.change(&mut pair.follow("t,lost"), "INSERT INTO t VALUES (3, 0)");
    pair.postgres.stop();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(copy, data).unwrap();
    pair.postgres.restart();
    pair.sql("INSERT INTO t VALUES (4, 0); INSERT INTO other SELECT generate_series(100, 9000)");
    assert_gap(&pair, "reset to an earlier state");
    assert_eq!([pair.ops("t", "3"), pair.ops("t", "4")], ["insert snapshot", "snapshot"]);
    assert_eq!(pair.gaps(), ["lost", "t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_position_that_another_program_has_cleared_is_a_gap() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.released();
    pair.sql("UPDATE t SET v = 1");
    pair.falsify(JOURNAL, "position", serde_json::json!({}));
    assert_gap(&pair, "was overwritten");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_upgraded_server_that_has_kept_the_slot_continues_the_history_on_request() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.released();

    // `pg_upgrade` keeps slots only from version 17 on, so the test imitates its result: another identity, a new
    // publication, and a slot at a later position.
    let mut source = pair.document(JOURNAL, "source");
    source["identity"] = "1/1".into();
    pair.falsify(JOURNAL, "source", source);
    pair.sql(&format!(
        "DROP PUBLICATION {SLOT}; CREATE PUBLICATION {SLOT} WITH (publish_via_partition_root);
        SELECT pg_replication_slot_advance('{SLOT}', pg_current_wal_lsn())"
    ));
    // A server that does not publish the table cannot be the upgraded one.
    assert_has(&pair.refusal(pair.settings("t")), &["another server or database"]);
    pair.sql(&format!(
        "ALTER PUBLICATION {SLOT} ADD TABLE t; UPDATE t SET v = 999; UPDATE t SET v = 0"
    ));
    assert_has(&pair.refusal(pair.settings("t")), &["as after pg_upgrade", "--resync"]);
    pair.released();

    let _running = pair.resync("t");
    assert_eq!(pair.ops("t", "1"), "snapshot update update");
    assert_eq!((pair.events("upgrade").len(), pair.gaps().len()), (1, 0));
    pair.assert_equal();
}
