//! Erasures that overtake the follower, and erased rows that PostgreSQL has again.

use blockdb::{CollectionOptions, TransactionOptions, doc};
use blockdb_postgres::carry_marks;
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;
use serde_json::json;

use super::reading::all_revisions;
use super::{Pair, assert_has};

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, 5), 0";

impl Pair {
    /// Whether a revision of `t` has values of the row `id`.
    fn has_values_of(&self, id: u32) -> bool {
        self.revisions("t").iter().any(|it| it["id"] == id && !it["n"].is_null())
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_is_erased_while_its_change_is_being_stored_stays_erased() {
    for has_personal_keys in [false, true] {
        let pair = Pair::with(SCHEMA);
        let options = CollectionOptions::new().revisions(true).personal_keys(has_personal_keys);
        let t = pair.db.create_collection("t", options).unwrap();
        let mut running = pair.follow("t");
        let by_stream =
            "BEGIN; UPDATE t SET n = 7 WHERE id = 1; UPDATE t SET n = 7 WHERE id = 2; COMMIT";
        let by_copy = "ALTER TABLE t ALTER n TYPE int USING n + 1";
        for (id, statement) in [(2, by_stream), (3, by_copy)] {
            // The follower has decided about all rows when its commit waits for the first one.
            let options = TransactionOptions::default().timeout_ms(3_600_000);
            let holder = pair.db.begin(options).unwrap();
            holder.collection("t").get_for_update("1").unwrap();
            pair.sql(statement);
            wait::until("the follower waits", || pair.db.stats().unwrap().waiting_for_locks == 1);
            t.erase(&[id.to_string().as_str()], &all_revisions()).unwrap();
            holder.rollback();
            pair.cover(&mut running, "t");
            assert!(!pair.has_values_of(id), "{statement}: {:?}", pair.revisions("t"));
        }
        assert_eq!(pair.ops("t", "1"), "snapshot update snapshot");
        assert!(pair.gaps().is_empty());
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn waiting_deletions_and_changes_of_keys_do_not_bring_an_erased_row_back() {
    let pair = Pair::with(SCHEMA);
    drop(pair.follow("t"));
    pair.sql(&"DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 7);".repeat(2));
    pair.sql(
        "DELETE FROM t WHERE id = 2; UPDATE t SET id = 2 WHERE id = 5;
        UPDATE t SET id = id * 10 WHERE id IN (3, 4); DELETE FROM t WHERE id = 30",
    );
    let moved = pair.now();
    pair.db.collection("t").erase(&["1", "2", "3", "4"], &all_revisions()).unwrap();
    pair.cover(&mut pair.follow("t"), "t");
    assert_eq!([1, 2, 3, 4, 30].map(|id| pair.has_values_of(id)), [false; 5]);

    // PostgreSQL still has this row, under a key that is not erased.
    assert_eq!(pair.row("t", "40"), json!({"id": 40, "n": 0}));
    assert_eq!(pair.warning_codes("t", moved), ["gap"]);
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_return_to_an_earlier_state_does_not_store_a_deleted_and_erased_row_again() {
    let mut pair = Pair::with(
        "CREATE TABLE users (id int PRIMARY KEY, email text);
        INSERT INTO users VALUES (1, 'ada@example.org'), (2, 'bob@example.org')",
    );
    let mut outdated = PostgresServer::without_data();
    outdated.replicate(&pair.postgres);
    outdated.stop();
    let mut running = pair.follow("users");
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    pair.db.collection("users").set_schema(&marks).unwrap();
    pair.change(&mut running, "DELETE FROM users");
    pair.db.erase_subject("ada@example.org", "request").unwrap();
    drop(running);
    // The revision of the deletion stays, so the key does not count as erased.
    assert_eq!(pair.document("users", "1")["_change"]["op"], "delete");

    pair.postgres.kill();
    outdated.restart();
    pair.promote(&mut outdated);
    let running = pair.follow("users");
    assert_eq!(pair.ops("users", "2"), "snapshot delete snapshot");
    assert!(!json!(pair.revisions("users")).to_string().contains("ada@"));
    wait::until("a note reports the row", || running.notes().contains("deleted and erased"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_mark_reaches_the_earlier_names_of_its_column_without_a_follower() {
    let pair = Pair::with(
        "CREATE TABLE p (id int PRIMARY KEY, mail text); INSERT INTO p VALUES (1, 'ada@example.org');
        CREATE TABLE gone (LIKE p INCLUDING ALL); INSERT INTO gone TABLE p; CREATE TABLE late (id int PRIMARY KEY)",
    );
    drop(pair.follow("public.*"));
    pair.sql(
        "DELETE FROM p; ALTER TABLE p RENAME mail TO email; ALTER TABLE gone RENAME mail TO email;
        ALTER TABLE late ADD mail text; INSERT INTO late VALUES (1, 'ada@example.org'); ALTER TABLE late RENAME mail TO email",
    );
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    let mark = |name: &str| pair.db.collection(name).set_schema(&marks).unwrap();
    let carry = |is_dry_run| carry_marks(&pair.db, "", is_dry_run).unwrap().join("\n");
    mark("p");
    assert_has(&carry(false), &["has not seen the marked column email in p"]);

    let mut running = pair.follow("public.*");
    pair.assert_equal();
    pair.sql("DROP TABLE gone");
    running.until(|_| !pair.events("table_removed").is_empty());
    mark("gone");
    let fields = || pair.db.collection("gone").describe().unwrap().schema.unwrap().source;
    running.until(|_| fields()["properties"]["mail"]["x-subject"] == true);
    drop(running);

    let names = ["p", "gone", "late"];
    for name in names {
        mark(name);
    }
    assert_has(&carry(true), &["p is not searched for the field mail"]);
    assert_eq!(carry(false), "");
    pair.db.erase_subject("ada@example.org", "request").unwrap();
    assert!(!json!(names.map(|name| pair.revisions(name))).to_string().contains("ada@"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_key_of_a_table_with_erased_rows_has_a_note() {
    let pair = Pair::with(SCHEMA);
    let running = pair.follow("t");
    pair.db.collection("t").erase(&["1"], &all_revisions()).unwrap();
    pair.sql("ALTER TABLE t ALTER id TYPE int USING id * 10");
    wait::until("a note reports the key", || running.notes().contains("repeat their erasures"));
}
