//! A change, an author or a complete period is shown only where the follower knows it.

use blockdb::{Change, IndexOptions, doc};
use serde_json::json;

use super::reading::erase_all_revisions_options;
use super::{FollowFixture, LARGE_TEXT_SQL, assert_contains_all};

/// A transaction of the application's `user`.
fn as_user(user: &str, statement: &str) -> String {
    format!(
        r#"BEGIN; SELECT pg_logical_emit_message(true, 'blockdb', '{{"user": "{user}"}}'); {statement}; COMMIT;"#
    )
}

/// Each changed field with its actor, or with `migration` or `unknown`.
fn authors(change: &Change) -> Vec<String> {
    let fields = change.fields.iter().map(|it| {
        let without_actor = if it.migrated { "migration" } else { "unknown" };
        format!("{} {}", it.field, it.actor.as_deref().unwrap_or(without_actor))
    });
    fields.collect()
}

impl FollowFixture {
    /// The difference between a revision of `t` and the one before it.
    fn change_in_revision(&self, key: &str, revision: u64) -> Change {
        self.db.collection("t").diff_revisions(key, None, Some(revision)).unwrap()
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_value_that_was_not_sent_counts_neither_as_a_change_nor_as_a_gap() {
    let fixture = FollowFixture::with_schema(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, n int, body text); INSERT INTO t VALUES (1, 0, {LARGE_TEXT_SQL})"
    ));
    drop(fixture.start_following("t"));
    fixture.run_sql(&as_user("ada", "UPDATE t SET n = 1"));
    fixture.run_sql("ALTER TABLE t ALTER body TYPE jsonb USING to_jsonb(body || '!')");
    let mut follower = fixture.start_following("t");
    let edit = fixture.change_in_revision("1", 2);
    assert_eq!((authors(&edit), edit.unknown_fields), (vec!["n ada".into()], vec!["body".into()]));
    let both = fixture.db.collection("t").diff_revisions("1", Some(1), None).unwrap();
    assert_eq!(authors(&both), ["body unknown", "n ada"]);

    // After an erasure, an update lacks both the large value and the row that it has replaced.
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql_and_catch_up(&mut follower, &as_user("bob", "UPDATE t SET n = 2"));
    assert_eq!(authors(&fixture.change_in_revision("1", 4)), ["id unknown", "n unknown"]);
    drop(follower);
    let _follower = fixture.follow_with_resync("t");
    assert!(fixture.newest_row("t", "1")["body"].is_string());
    assert!(fixture.tables_with_missed_changes().is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_edit_is_not_booked_as_a_migration_after_a_rewrite() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)",
    );
    let mut follower = fixture.start_following("t");
    fixture.run_sql("VACUUM FULL t");
    fixture.wait_until_history_is_complete(&mut follower, "t");
    drop(follower);
    fixture.run_sql(&as_user("ada", "UPDATE t SET n = 1"));
    fixture.run_sql("ALTER TABLE t ALTER n SET NOT NULL");
    drop(fixture.start_following("t"));
    assert_eq!(authors(&fixture.change_in_revision("1", 2)), ["n ada"]);

    // The catalog shows the same as after a conversion.
    fixture.run_sql(&as_user("ada", "UPDATE t SET n = 2"));
    fixture.run_sql("ALTER TABLE t ALTER n SET DEFAULT 1; VACUUM FULL t");
    drop(fixture.start_following("t"));
    assert_eq!(authors(&fixture.change_in_revision("1", 3)), ["n unknown"]);

    fixture.run_sql("ALTER TABLE t ADD filled int DEFAULT 4");
    fixture.run_sql(&as_user("ada", "UPDATE t SET filled = NULL"));
    drop(fixture.start_following("t"));
    assert_eq!(authors(&fixture.change_in_revision("1", 4)), ["filled unknown"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn skipped_changes_a_withdrawn_enum_name_and_a_new_key_have_warnings() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0);
        CREATE TYPE state AS ENUM ('open'); CREATE TABLE e (id int PRIMARY KEY, s state);
        CREATE TABLE k (id int PRIMARY KEY, number int); INSERT INTO k VALUES (1, 2), (2, 3);
        CREATE TABLE wider (id int PRIMARY KEY); INSERT INTO wider VALUES (1)",
    );
    let before =
        fixture.wait_until_history_is_complete(&mut fixture.start_following("public.*"), "t");
    fixture.run_sql(
        "UPDATE t SET n = 1; ALTER TYPE state RENAME VALUE 'open' TO 'new'; INSERT INTO e VALUES (1, 'new');
        ALTER TYPE state RENAME VALUE 'new' TO 'open'; ALTER TABLE k DROP CONSTRAINT k_pkey, ADD PRIMARY KEY (number);
        ALTER TABLE wider ALTER id TYPE bigint",
    );
    let changed = fixture.postgres_now();
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    let after =
        fixture.wait_until_history_is_complete(&mut fixture.start_following("public.*"), "t");
    let codes = ["t", "e", "k", "wider"].map(|name| fixture.warning_codes(name, changed).join(" "));
    assert_eq!(codes, ["gap", "migration", "gap migration", "migration"]);
    assert!([before, after].iter().all(|time| fixture.warning_codes("t", *time).is_empty()));
    assert_eq!(fixture.newest_row("e", "1")["s"], "open");
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_provable_index_costs_no_value_and_stops_no_stream() {
    let fixture =
        FollowFixture::with_schema("CREATE TABLE t (id int PRIMARY KEY, n int, mail text)");
    let mut follower = fixture.start_following("t");
    let t = fixture.db.collection("t");
    for (name, field) in [("by_mail", "mail"), ("by_user", "_change.user")] {
        t.create_index(name, &[field], IndexOptions::default()).unwrap();
        t.make_provable(name, None).unwrap();
    }
    let long_user = "u".repeat(1500);
    let insert = format!("INSERT INTO t VALUES (1, 0, {LARGE_TEXT_SQL})");
    fixture.run_sql_and_catch_up(&mut follower, &as_user(&long_user, &insert));
    fixture.run_sql_and_catch_up(&mut follower, &as_user(&long_user, "UPDATE t SET n = 1"));
    fixture.run_sql_and_catch_up(&mut follower, &as_user("ada", "UPDATE t SET mail = mail || '!'"));
    let mail = fixture.run_sql("SELECT mail FROM t");
    assert_eq!(authors(&fixture.change_in_revision("1", 2)), [format!("n {long_user}")]);
    let change = fixture.change_in_revision("1", 3);
    assert_eq!(authors(&change), ["mail ada"]);
    assert_eq!(json!(change.fields[0].after), mail);
    fixture.assert_no_differences();
    assert_contains_all(&follower.logged_notes(), &["cannot hold a value of mail"]);

    t.set_schema(&doc! { "properties": { "mail": { "x-subject": true } } }).unwrap();
    assert_eq!(fixture.db.erase_subject(&mail, "request").unwrap().records(), 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_erasure_finds_earlier_names_and_own_deletions_and_counts_other_changes_of_the_person() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, mail text); INSERT INTO t VALUES (1, 'ada@example.org'), (2, 'bob@example.org');
        CREATE TABLE orders (id int PRIMARY KEY)",
    );
    let mut follower = fixture.start_following("public.*");
    let changes = "UPDATE t SET mail = 'cy@example.org' WHERE id = 2; INSERT INTO orders VALUES (1); DELETE FROM t WHERE id = 1";
    fixture.run_sql(&as_user("ada@example.org", changes));
    fixture.run_sql("ALTER TABLE t RENAME mail TO email");
    fixture.wait_until_history_is_complete(&mut follower, "t");
    drop(follower);
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    fixture.db.collection("t").set_schema(&marks).unwrap();
    let report = fixture.db.erase_subject("ada@example.org", "request").unwrap();
    assert_eq!(report.records(), 2, "the row and its deletion");
    let authored = report.collections.iter().map(|it| (it.collection.as_str(), it.authored));
    assert_eq!(Vec::from_iter(authored), [("orders", 1), ("t", 1)]);
    assert_contains_all(&report.to_string(), &["as their author in _change.user, which stay: 1"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_conversion_has_no_author_after_its_column_or_partition_is_dropped() {
    let tables = [
        ("same_type", "int", "1"),
        ("wider", "int", "1"),
        ("relabelled", "state", "'old'"),
        ("retyped", "state", "'old'"),
        ("parted", "int", "1"),
    ];
    let create = |(name, sql_type, value)| {
        let partitions = if name == "parted" {
            "PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF parted DEFAULT"
        } else {
            ""
        };
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, n int, s {sql_type}) {partitions}; INSERT INTO {name} VALUES (1, 0, {value});"
        )
    };
    let fixture = FollowFixture::with_schema(&format!(
        "CREATE TYPE state AS ENUM ('old'); {}",
        tables.map(create).concat()
    ));
    drop(fixture.start_following("public.*"));
    let update_all = |user| {
        let update = |(name, _, _)| as_user(user, &format!("UPDATE {name} SET n = n + 1"));
        fixture.run_sql(&tables.map(update).concat())
    };
    update_all("bob");
    fixture.run_sql(
        "ALTER TABLE same_type ALTER s TYPE int USING s * 100; ALTER TABLE wider ALTER s TYPE bigint USING s * 100;
        ALTER TYPE state RENAME VALUE 'old' TO 'new'; ALTER TABLE parted ALTER s TYPE int USING s * 100",
    );
    update_all("ada");
    fixture.run_sql(
        "ALTER TABLE same_type DROP s; ALTER TABLE wider DROP s; ALTER TABLE relabelled DROP s;
        ALTER TABLE retyped ALTER s TYPE text; DROP TABLE part",
    );
    let _follower = fixture.start_following("public.*");
    for (name, _, _) in tables {
        let change = fixture.db.collection(name).diff_revisions("1", None, Some(3)).unwrap();
        assert_eq!(authors(&change), ["n ada", "s unknown"], "{name}");
    }
}
