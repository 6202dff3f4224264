//! Exclusions, marks of personal data and erasures stay with rows that a migration moves to another table.

use blockdb::{EraseOptions, ErasedRevisions, doc};
use blockdb_postgres::{Settings, related_collections};
use blockdb_test_support::wait;
use serde_json::json;

use super::reading::erase_all_revisions_options;
use super::{FollowFixture, FollowerHandle, assert_contains_all};

impl FollowFixture {
    /// Whether any revision of any collection has `text`.
    pub(super) fn any_revision_contains(&self, text: &str) -> bool {
        let names = self.db.collections("").unwrap().into_iter().map(|info| info.name);
        let mut records =
            names.flat_map(|name| self.db.collection(&name).revisions(None, None).unwrap());
        records.any(|record| record.is_ok_and(|it| it.document.to_json().contains(text)))
    }
}

fn wait_for_shadow_table_note(follower: &FollowerHandle, table: &str, original: &str) {
    let note = format!("{table} is not followed: it looks like a copy of {original},");
    wait::until("the follower logs the note", || follower.logged_notes().contains(&note));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn excluded_values_stay_out_when_partitions_are_attached_or_detached() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE u (id int PRIMARY KEY, pw text); INSERT INTO u VALUES (1, 'SECRET');
        CREATE TABLE everyone (LIKE u INCLUDING ALL) PARTITION BY LIST (id);
        CREATE TABLE tokens (n int PRIMARY KEY, token text) PARTITION BY LIST (n);
        CREATE TABLE tokens_1 PARTITION OF tokens FOR VALUES IN (1); INSERT INTO tokens VALUES (1, 'SECRET')",
    );
    let exclude = vec!["u.pw".into(), "tokens.*".into()];
    let mut follower =
        fixture.follow_and_catch_up_with(Settings { exclude, ..fixture.settings("public.*") });
    fixture.run_sql(
        "ALTER TABLE everyone ATTACH PARTITION u FOR VALUES IN (1, 2); INSERT INTO everyone VALUES (2, 'SECRET');
        ALTER TABLE tokens DETACH PARTITION tokens_1",
    );
    wait_for_shadow_table_note(&follower, "tokens_1", "tokens");
    follower.wait_until(|_| !fixture.newest_document_or_null("everyone", "1").is_null());
    fixture.catch_up(&mut follower);
    assert_eq!(fixture.newest_row("everyone", "2"), json!({"id": 2}));
    fixture.run_sql_and_catch_up(
        &mut follower,
        "BEGIN; ALTER TABLE everyone ADD next text; UPDATE everyone SET next = pw; ALTER TABLE everyone DROP pw;
        ALTER TABLE everyone RENAME next TO pw; COMMIT",
    );
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_excluded_table_is_not_stored_as_a_partition() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF p DEFAULT;
        CREATE TABLE old (LIKE p INCLUDING ALL); INSERT INTO old VALUES (1, 'SECRET'); CREATE TABLE other (n int PRIMARY KEY)",
    );
    let settings = Settings { exclude: vec!["old.*".into()], ..fixture.settings("public.*") };
    let attach = "ALTER TABLE p ATTACH PARTITION old FOR VALUES IN (1); UPDATE old SET v = v;
        INSERT INTO p SELECT count(*) + 10 FROM p; UPDATE old SET v = v;";
    let detach = "ALTER TABLE p DETACH PARTITION old";
    let mut follower = fixture.follow_and_catch_up_with(settings.clone());
    fixture.run_sql(attach);
    wait::until("the follower reports the excluded partition", || {
        follower.logged_notes().contains("p is not followed: its partition old is excluded")
    });
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO other VALUES (1)");
    assert_eq!(fixture.revision_operations("other", "1"), "insert");
    fixture.run_sql(detach);
    follower.wait_until(|_| !fixture.newest_document_or_null("p", "11").is_null());
    fixture.assert_no_differences();

    // Only the stream shows that it was attached.
    drop(follower);
    let gap_count = fixture.tables_with_missed_changes().len();
    fixture.run_sql(&format!("{attach} {detach}"));
    let _follower = fixture.follow_and_catch_up_with(settings);
    fixture.assert_no_differences();
    assert!(
        fixture.tables_with_missed_changes().len() > gap_count
            && !fixture.any_revision_contains("SECRET")
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_erased_person_does_not_return_through_another_table() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE p (id int PRIMARY KEY, email text) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF p DEFAULT;
        INSERT INTO p VALUES (1, 'ada@example.org'), (2, 'bob@example.org');
        CREATE TABLE u (n int PRIMARY KEY, name text); INSERT INTO u VALUES (1, 'Lovelace'), (2, 'Hopper');
        CREATE TABLE w (LIKE u INCLUDING ALL); INSERT INTO w VALUES (1, 'Other')",
    );
    let mut follower = fixture.start_following("public.*");
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    fixture.db.collection("p").set_schema(&marks).unwrap();
    fixture.db.erase_subject("ada@example.org", "first").unwrap();
    let erase_options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "second".into(),
        ..Default::default()
    };
    fixture.db.collection("u").erase(&["1"], &erase_options).unwrap();

    fixture.run_sql(
        "CREATE TABLE p_new (LIKE p INCLUDING ALL, added int); INSERT INTO p_new TABLE p;
        CREATE TABLE u_new (LIKE u INCLUDING ALL); INSERT INTO u_new TABLE u",
    );
    wait_for_shadow_table_note(&follower, "p_new", "p");
    wait_for_shadow_table_note(&follower, "u_new", "u");
    // A copy stays one when its original changes, and common columns do not make one.
    fixture.run_sql("ALTER TABLE p ADD a int, ADD b int, ADD name text, ADD at timestamptz");
    follower.wait_until(|_| !fixture.follower_journal_events("table_altered").is_empty());
    fixture.run_sql(
        "CREATE TABLE other (id int PRIMARY KEY, email text, at timestamptz, a int); INSERT INTO other VALUES (1)",
    );
    follower.wait_until(|_| !fixture.newest_document_or_null("other", "1").is_null());
    fixture.run_sql(
        "BEGIN; ALTER TABLE p DETACH PARTITION p1;
        ALTER TABLE u RENAME TO x; ALTER TABLE w RENAME TO u; ALTER TABLE x RENAME TO w; COMMIT",
    );
    follower.wait_until(|_| {
        !fixture.newest_document_or_null("p1", "2").is_null()
            && !fixture.newest_document_or_null("w", "2").is_null()
    });
    fixture.assert_no_differences();
    assert!(!fixture.any_revision_contains("ada@") && !fixture.any_revision_contains("Lovelace"));
    fixture.db.erase_subject("bob@example.org", "third").unwrap();
    assert!(!fixture.any_revision_contains("bob@"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_primary_key_brings_no_row_back_that_another_collection_has_erased() {
    let new_key = |table: &str| {
        format!("ALTER TABLE {table} DROP CONSTRAINT {table}_pkey, ADD PRIMARY KEY (code);")
    };
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE p (id int PRIMARY KEY, code text, name text) PARTITION BY RANGE (id);
        CREATE TABLE early PARTITION OF p FOR VALUES FROM (1) TO (3); CREATE TABLE late PARTITION OF p DEFAULT;
        INSERT INTO p VALUES (1, 'a', 'SECRET'), (2, 'b', 'Bob'), (3, 'a', 'SECRET'), (4, 'b', 'Bob');
        CREATE TABLE t (n int PRIMARY KEY, code text, v text); INSERT INTO t TABLE early",
    );
    let mut follower = fixture.start_following("public.*");
    fixture.db.collection("p").erase(&["1", "3"], &erase_all_revisions_options()).unwrap();
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    let has_row = |name: &str, key: &str| !fixture.newest_document_or_null(name, key).is_null();

    // The keys change together with the move of the rows, after it, and before it.
    fixture.run_sql(&format!(
        "BEGIN; ALTER TABLE p DETACH PARTITION early; ALTER TABLE p DETACH PARTITION late; {} {} COMMIT",
        new_key("early"),
        new_key("t")
    ));
    follower.wait_until(|_| has_row("early", "b") && has_row("late", "4") && has_row("t", "b"));
    fixture.run_sql(&format!(
        "BEGIN; {} ALTER TABLE t RENAME TO t_old; CREATE TABLE t (LIKE t_old INCLUDING ALL); COMMIT",
        new_key("late")
    ));
    follower.wait_until(|_| has_row("late", "b") && has_row("t_old", "b"));
    fixture.assert_no_differences();
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_of_an_excluded_table_waits_although_its_original_is_dropped_or_altered() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE messages (id int PRIMARY KEY, sender text, body text); INSERT INTO messages VALUES (1, 'SECRET');
        CREATE TABLE cards (id int PRIMARY KEY, number text, cvc text); INSERT INTO cards VALUES (1, 'SECRET');
        CREATE TABLE other (id int PRIMARY KEY)",
    );
    let exclude = vec!["messages.*".into(), "cards.*".into()];
    let settings = Settings { exclude, ..fixture.settings("public.*") };
    let follower = fixture.follow_and_catch_up_with(settings.clone());
    fixture.run_sql(
        "BEGIN; CREATE SCHEMA staging; CREATE TABLE staging.mails (LIKE messages INCLUDING ALL); INSERT INTO staging.mails TABLE messages;
        CREATE TABLE chats (LIKE messages INCLUDING ALL); INSERT INTO chats TABLE messages; DROP TABLE messages;
        CREATE TABLE wallets (LIKE cards INCLUDING ALL); INSERT INTO wallets TABLE cards;
        ALTER TABLE cards DROP number, DROP cvc; COMMIT",
    );
    wait_for_shadow_table_note(&follower, "chats", "messages");
    wait_for_shadow_table_note(&follower, "wallets", "cards");

    drop(follower);
    fixture.run_sql("ALTER TABLE staging.mails SET SCHEMA public");
    let follower = fixture.follow_and_catch_up_with(settings);
    wait_for_shadow_table_note(&follower, "mails", "messages");
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_collections_that_keep_rows_of_a_swapped_table_are_named() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, email text); INSERT INTO users VALUES (1, 'ada@example.org');
        CREATE TABLE users_new (LIKE users INCLUDING ALL); INSERT INTO users_new TABLE users;
        CREATE TABLE other (id int PRIMARY KEY); INSERT INTO other VALUES (1)",
    );
    let mut follower = fixture.start_following("public.*");
    fixture.run_sql(
        "BEGIN; ALTER TABLE users RENAME TO users_old; ALTER TABLE users_new RENAME TO users; COMMIT",
    );
    follower.wait_until(|_| !fixture.newest_document_or_null("users_old", "1").is_null());
    let note = "the collection users_new keeps earlier revisions of rows of users.";
    assert_contains_all(&follower.logged_notes(), &[note]);
    let related = |name| related_collections(&fixture.db, name).unwrap().join(" ");
    assert_eq!(
        ["users", "users_old", "other"].map(related),
        ["users_new users_old", "users users_new", ""]
    );
    assert_eq!(related("users_new"), "users users_old");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_renamed_key_keeps_erased_rows_out_and_a_rebuild_warns_before_its_copy() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, email text); INSERT INTO users VALUES (1, 'SECRET'), (2, 'Bob');
        CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (5, 'erased'), (6, 'kept')",
    );
    let mut follower = fixture.start_following("users,t");
    fixture.db.collection("users").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.db.collection("t").erase(&["5"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql(
        "BEGIN; ALTER TABLE users ADD uid uuid NOT NULL DEFAULT gen_random_uuid(); ALTER TABLE users RENAME id TO legacy_id;
        ALTER TABLE users RENAME uid TO id; ALTER TABLE users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (id);
        CREATE TABLE next (id serial PRIMARY KEY, v text); INSERT INTO next (v) SELECT v FROM t;
        DROP TABLE t; ALTER TABLE next RENAME TO t; COMMIT",
    );
    let bob = fixture.run_sql("SELECT id FROM users WHERE legacy_id = 2");
    follower.wait_until(|_| !fixture.newest_document_or_null("users", &bob).is_null());
    fixture.catch_up(&mut follower);
    fixture.assert_no_differences();
    assert!(!fixture.any_revision_contains("SECRET"));
    wait::until("both copies of t are logged", || {
        follower.logged_notes().matches("read 2 rows of t,").count() == 2
    });
    let notes = follower.logged_notes();
    let (before_copy, _) = notes.rsplit_once("read 2 rows of t,").unwrap();
    assert_contains_all(before_copy, &["t has erased rows", "If the migration has renumbered"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_lookalike_waits_only_if_it_can_hold_the_content_of_its_original() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE tokens (key varchar(40) PRIMARY KEY, created timestamptz, user_id int);
        CREATE TABLE carts (id int PRIMARY KEY, owner_id int, created_at timestamptz); INSERT INTO carts VALUES (1, 1)",
    );
    let settings = Settings { exclude: vec!["tokens.*".into()], ..fixture.settings("public.*") };
    let mut follower = fixture.follow_and_catch_up_with(settings);
    fixture.db.collection("carts").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql(
        "BEGIN; CREATE TABLE wishlists (LIKE carts INCLUDING ALL, title text); INSERT INTO wishlists VALUES (1);
        CREATE TABLE likes (id int PRIMARY KEY, user_id int, post_id int, created timestamptz); INSERT INTO likes VALUES (1);
        CREATE TABLE baskets (LIKE carts INCLUDING ALL); CREATE TABLE carts_new (LIKE wishlists INCLUDING ALL);
        CREATE TABLE logins (id int PRIMARY KEY, user_id int, secret text, created timestamptz); COMMIT",
    );
    let has_row = |name| !fixture.newest_document_or_null(name, "1").is_null();
    follower.wait_until(|_| has_row("wishlists") && has_row("likes"));
    for (table, original) in [("baskets", "carts"), ("carts_new", "carts"), ("logins", "tokens")] {
        wait_for_shadow_table_note(&follower, table, original);
    }
}
