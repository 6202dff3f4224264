//! Erasures that overtake the follower, and erased rows that PostgreSQL has again.

use blockdb::{CollectionOptions, TransactionOptions, doc};
use blockdb_postgres::propagate_subject_marks;
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;
use serde_json::json;

use super::reading::erase_all_revisions_options;
use super::{FollowFixture, assert_contains_all};

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, 5), 0";

impl FollowFixture {
    /// Whether a revision of `t` has values of the row `id`.
    fn has_values_of(&self, id: u32) -> bool {
        self.revisions("t").iter().any(|it| it["id"] == id && !it["n"].is_null())
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_is_erased_while_its_change_is_being_stored_stays_erased() {
    for has_personal_keys in [false, true] {
        let fixture = FollowFixture::with_schema(SCHEMA);
        let options = CollectionOptions::new().revisions(true).personal_keys(has_personal_keys);
        let t = fixture.db.create_collection("t", options).unwrap();
        let mut follower = fixture.start_following("t");
        let streamed_update_sql =
            "BEGIN; UPDATE t SET n = 7 WHERE id = 1; UPDATE t SET n = 7 WHERE id = 2; COMMIT";
        let migration_sql = "ALTER TABLE t ALTER n TYPE int USING n + 1";
        for (id, statement) in [(2, streamed_update_sql), (3, migration_sql)] {
            // The follower has decided about all rows when its commit waits for the first one.
            let options = TransactionOptions::default().timeout_ms(3_600_000);
            let lock_holder = fixture.db.begin(options).unwrap();
            lock_holder.collection("t").get_for_update("1").unwrap();
            fixture.run_sql(statement);
            wait::until("the follower waits", || {
                fixture.db.stats().unwrap().waiting_for_locks == 1
            });
            t.erase(&[id.to_string().as_str()], &erase_all_revisions_options()).unwrap();
            lock_holder.rollback();
            fixture.wait_until_history_is_complete(&mut follower, "t");
            assert!(!fixture.has_values_of(id), "{statement}: {:?}", fixture.revisions("t"));
        }
        assert_eq!(fixture.revision_operations("t", "1"), "snapshot update snapshot");
        assert!(fixture.tables_with_missed_changes().is_empty());
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn waiting_deletions_and_changes_of_keys_do_not_bring_an_erased_row_back() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.start_following("t"));
    fixture.run_sql(&"DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 7);".repeat(2));
    fixture.run_sql(
        "DELETE FROM t WHERE id = 2; UPDATE t SET id = 2 WHERE id = 5;
        UPDATE t SET id = id * 10 WHERE id IN (3, 4); DELETE FROM t WHERE id = 30",
    );
    let moved_at = fixture.postgres_now();
    fixture
        .db
        .collection("t")
        .erase(&["1", "2", "3", "4"], &erase_all_revisions_options())
        .unwrap();
    fixture.wait_until_history_is_complete(&mut fixture.start_following("t"), "t");
    assert_eq!([1, 2, 3, 4, 30].map(|id| fixture.has_values_of(id)), [false; 5]);

    // PostgreSQL still has this row, under a key that is not erased.
    assert_eq!(fixture.newest_row("t", "40"), json!({"id": 40, "n": 0}));
    // One gap is for the skipped changes, and one for the new key.
    assert_eq!(fixture.warning_codes("t", moved_at), ["gap", "gap"]);
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_return_to_an_earlier_state_does_not_store_a_deleted_and_erased_row_again() {
    let mut fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, email text);
        INSERT INTO users VALUES (1, 'ada@example.org'), (2, 'bob@example.org')",
    );
    let mut outdated_standby = PostgresServer::new_unstarted();
    outdated_standby.start_as_standby_of(&fixture.postgres);
    outdated_standby.stop();
    let mut follower = fixture.start_following("users");
    // `x-subject` marks a field that identifies a person, so that `erase_subject` finds the records about them.
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    fixture.db.collection("users").set_schema(&marks).unwrap();
    fixture.run_sql_and_catch_up(&mut follower, "DELETE FROM users");
    fixture.db.erase_subject("ada@example.org", "request").unwrap();
    drop(follower);
    // The revision of the deletion stays, so the key does not count as erased.
    assert_eq!(fixture.newest_document_or_null("users", "1")["_change"]["op"], "delete");

    fixture.postgres.kill();
    outdated_standby.restart();
    fixture.promote(&mut outdated_standby);
    let follower = fixture.start_following("users");
    assert_eq!(fixture.revision_operations("users", "2"), "snapshot delete snapshot");
    assert!(!json!(fixture.revisions("users")).to_string().contains("ada@"));
    wait::until("a note reports the row", || {
        follower.logged_notes().contains("deleted and erased")
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_mark_reaches_the_earlier_names_of_its_column_without_a_follower() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE p (id int PRIMARY KEY, mail text); INSERT INTO p VALUES (1, 'ada@example.org');
        CREATE TABLE gone (LIKE p INCLUDING ALL); INSERT INTO gone TABLE p; CREATE TABLE late (id int PRIMARY KEY)",
    );
    drop(fixture.start_following("public.*"));
    fixture.run_sql(
        "DELETE FROM p; ALTER TABLE p RENAME mail TO email; ALTER TABLE gone RENAME mail TO email;
        ALTER TABLE late ADD mail text; INSERT INTO late VALUES (1, 'ada@example.org'); ALTER TABLE late RENAME mail TO email",
    );
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    let mark_email_as_subject =
        |name: &str| fixture.db.collection(name).set_schema(&marks).unwrap();
    let propagate_marks =
        |is_dry_run| propagate_subject_marks(&fixture.db, "", is_dry_run).unwrap().join("\n");
    mark_email_as_subject("p");
    assert_contains_all(&propagate_marks(false), &["has not seen the marked column email in p"]);

    let mut follower = fixture.start_following("public.*");
    fixture.assert_no_differences();
    fixture.run_sql("DROP TABLE gone");
    follower.wait_until(|_| !fixture.follower_journal_events("table_removed").is_empty());
    mark_email_as_subject("gone");
    let schema_of_gone =
        || fixture.db.collection("gone").describe().unwrap().schema.unwrap().source;
    follower.wait_until(|_| schema_of_gone()["properties"]["mail"]["x-subject"] == true);
    drop(follower);

    let names = ["p", "gone", "late"];
    for name in names {
        mark_email_as_subject(name);
    }
    assert_eq!(propagate_marks(true), "");
    assert_eq!(propagate_marks(false), "");
    fixture.db.erase_subject("ada@example.org", "request").unwrap();
    assert!(!json!(names.map(|name| fixture.revisions(name))).to_string().contains("ada@"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_key_of_a_table_with_erased_rows_has_a_note() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    let follower = fixture.start_following("t");
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql("ALTER TABLE t ALTER id TYPE int USING id * 10");
    wait::until("a note reports the key", || {
        follower.logged_notes().contains("repeat their erasures")
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn notes_name_a_row_with_a_reassigned_key_and_the_erasures_of_a_dropped_collection() {
    let fixture = FollowFixture::with_schema(&format!("{SCHEMA}; UPDATE t SET n = 6 - id"));
    let mut follower = fixture.start_following("t");
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (n)");
    wait::until("the follower logs the note", || {
        follower.logged_notes().contains("equals an erased key")
    });
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE t SET id = id WHERE n = 1");
    assert_eq!(fixture.newest_row("t", "1")["id"], 5);

    drop(follower);
    fixture.db.drop_collection("t", true).unwrap();
    let warning = ["the copy stores erased rows"];
    assert_contains_all(&fixture.follow_error_message(fixture.settings("t")), &warning);
    assert_contains_all(&fixture.follow_with_resync("t").logged_notes(), &warning);
}
