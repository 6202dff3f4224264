//! Tables whose definitions change, and columns that must never be stored.

use blockdb_postgres::Settings;
use serde_json::json;

use super::{FollowFixture, LARGE_TEXT_SQL, assert_contains_all};

#[test]
#[ignore = "needs PostgreSQL"]
fn an_altered_table_is_recorded_and_rows_that_change_with_it_are_stored() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, a int, twice int GENERATED ALWAYS AS (id * 2) STORED);
        ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 1), (2, 2);
        CREATE TABLE parts (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10);
        CREATE TABLE high (v text, id int PRIMARY KEY); ALTER TABLE parts ATTACH PARTITION high FOR VALUES FROM (10) TO (20);
        INSERT INTO parts VALUES (1, 'a'), (2, 'b'), (11, 'c');";
    let fixture = FollowFixture::with_schema(schema);
    let follower = &mut fixture.start_following("t,parts");
    fixture.run_sql_and_catch_up(
        follower,
        "UPDATE t SET a = 5 WHERE id = 1; UPDATE parts SET id = 12 WHERE id = 1",
    );
    assert_eq!(
        (fixture.revision_operations("parts", "1"), fixture.newest_row("parts", "12")),
        ("snapshot delete".into(), json!({"id": 12, "v": "a"}))
    );
    if fixture.server_version() >= 180_000 {
        assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "a": 5, "twice": 2}));
    } else {
        assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "a": 5}));
        assert_contains_all(&follower.logged_notes(), &["t.twice is not stored"]);
    }

    // These changes alter no row, so no table is read again.
    fixture.run_sql("BEGIN; ALTER TABLE t DROP twice, ADD b text; UPDATE t SET b = 'x' WHERE id = 1;
        CREATE TABLE top PARTITION OF parts FOR VALUES FROM (20) TO (30); INSERT INTO parts VALUES (21, 'd'); COMMIT");
    follower.wait_until(|_| fixture.follower_journal_events("table_altered").len() == 2);
    assert_eq!(
        fixture.follower_journal_events("table_altered")[0]["columns"],
        json!(["id integer", "a integer", "b text"])
    );
    assert_eq!(
        (
            fixture.follower_journal_events("snapshot").len(),
            fixture.revision_operations("parts", "21")
        ),
        (2, "insert".into())
    );
    fixture.assert_no_differences();

    // These alter rows, and the stream has no message for them.
    fixture.run_sql("BEGIN; CREATE TYPE size AS ENUM ('s'); ALTER TABLE t ADD c size DEFAULT 's', ALTER a TYPE text USING a + 1;
        UPDATE t SET b = 'y' WHERE id = 1; TRUNCATE low; DROP TABLE top; COMMIT");
    fixture.assert_no_differences();
    assert_eq!(fixture.newest_row("t", "2"), json!({"id": 2, "a": "3", "b": null, "c": "s"}));
    assert_eq!(fixture.revision_operations("t", "1"), "snapshot update update update");
    assert_eq!(fixture.db.collection("parts").count().unwrap(), 2);
    assert_eq!(fixture.follower_journal_events("gap").len(), 0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_excluded_column_is_never_stored_whatever_its_name_becomes() {
    let schema = "CREATE TABLE users (id int PRIMARY KEY, a text, b text, password text, c text);
        INSERT INTO users VALUES (1, 'a', 'b', 'SECRET', 'c'), (2, 'a', 'b', 'SECRET', 'c');";
    let fixture = FollowFixture::with_schema(schema);
    let settings_excluding =
        |column: &str| Settings { exclude: vec![column.to_owned()], ..fixture.settings("users") };
    assert_contains_all(
        &fixture.follow_error_message(settings_excluding("users.pasword")),
        &["does not exist", "did you mean password?"],
    );
    assert_contains_all(
        &fixture.follow_error_message(settings_excluding("users.id")),
        &["belongs to the key"],
    );
    assert_contains_all(
        &fixture.follow_error_message(settings_excluding("user.password")),
        &["not followed"],
    );
    let mut follower = fixture.follow_and_catch_up_with(settings_excluding("users.password"));
    fixture.run_sql_and_catch_up(
        &mut follower,
        "ALTER TABLE users RENAME password TO hash; UPDATE users SET a = 'a1' WHERE id = 1",
    );
    assert_eq!(fixture.newest_row("users", "1"), json!({"id": 1, "a": "a1", "b": "b", "c": "c"}));
    drop(follower);

    // The follower sees these names and positions only in the stream, and has no --exclude any more.
    fixture.run_sql(
        "ALTER TABLE users RENAME hash TO x; ALTER TABLE users RENAME c TO c2; UPDATE users SET a = 'a2';
         ALTER TABLE users DROP b; ALTER TABLE users RENAME x TO b; UPDATE users SET a = 'a3';
         ALTER TABLE users RENAME b TO y; ALTER TABLE users RENAME c2 TO c; ALTER TABLE users REPLICA IDENTITY FULL;
         ALTER TABLE users ADD password text DEFAULT 'SECRET'; DELETE FROM users WHERE id = 2;",
    );
    let follower = fixture.start_following("users");
    fixture.assert_no_differences();
    assert_eq!(fixture.newest_row("users", "1"), json!({"id": 1, "a": "a3", "c": "c"}));
    drop(follower);
    fixture.run_sql("ALTER TABLE users RENAME TO people; UPDATE people SET a = 'a4'");
    drop(fixture.start_following("people"));
    assert_eq!(fixture.newest_row("users", "1"), json!({"id": 1, "a": "a4", "c": "c"}));
    for collection in fixture.db.collections("").unwrap() {
        assert!(
            !json!(fixture.revisions(&collection.name)).to_string().contains("SECRET"),
            "{}",
            collection.name
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_with_a_reserved_name_is_left_out_until_it_is_renamed() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, a int); INSERT INTO t VALUES (1, 1)";
    let fixture = FollowFixture::with_schema(schema);
    drop(fixture.start_following("t"));
    fixture.run_sql(r#"ALTER TABLE t ADD "$x" int; UPDATE t SET a = 2, "$x" = 3"#);
    let follower = fixture.start_following("t");
    assert_contains_all(&follower.logged_notes(), &["rename it"]);
    assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "a": 2}));
    fixture.run_sql(r#"ALTER TABLE t RENAME "$x" TO x"#);
    fixture.assert_no_differences();
    assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "a": 2, "x": 3}));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_migration_that_keeps_the_types_is_noticed_if_it_changes_rows() {
    let fixture = FollowFixture::with_schema(&format!(
        "CREATE TABLE files (id int PRIMARY KEY, n int, body text); INSERT INTO files VALUES (1, 5, {LARGE_TEXT_SQL});
        CREATE TYPE state AS ENUM ('payed'); CREATE TABLE enums (id int PRIMARY KEY, s state[]);
        INSERT INTO enums VALUES (1, '{{payed}}');
        CREATE TABLE moved (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF moved DEFAULT;
        INSERT INTO moved VALUES (2); CREATE TABLE emptied (id int PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE wider (id int PRIMARY KEY, v varchar(9)); INSERT INTO wider VALUES (1, 'a')"
    ));
    drop(fixture.start_following("public.*"));
    fixture.run_sql(
        "ALTER TABLE files ALTER body TYPE text USING upper(body), ALTER id TYPE int USING id * 100; UPDATE files SET n = 6;
        ALTER TYPE state RENAME VALUE 'payed' TO 'paid';
        BEGIN; CREATE TABLE two (LIKE moved INCLUDING ALL); DELETE FROM rest; INSERT INTO two VALUES (2);
        ALTER TABLE moved ATTACH PARTITION two FOR VALUES IN (2); COMMIT;
        CREATE TABLE one PARTITION OF emptied FOR VALUES IN (1); INSERT INTO emptied VALUES (1); TRUNCATE one;
        ALTER TABLE wider ALTER v TYPE text",
    );
    let mut follower = fixture.start_following("public.*");
    fixture.assert_no_differences();
    assert_eq!(fixture.newest_row("enums", "1")["s"], json!(["paid"]));
    assert_eq!(
        [fixture.revision_operations("moved", "2"), fixture.revision_operations("emptied", "1")],
        ["snapshot delete snapshot", "insert snapshot"]
    );
    assert_eq!(
        fixture.follower_journal_events("snapshot").len(),
        5 + 4,
        "the wider column has the same values"
    );

    // An update after a rewrite does not get the large value from before it.
    fixture.run_sql("BEGIN; ALTER TABLE files ALTER body TYPE text USING body || '!'; UPDATE files SET n = 7; COMMIT");
    fixture.assert_no_differences();
    fixture.catch_up(&mut follower);
    for revision in fixture.revisions("files").iter().filter(|revision| revision["n"] == 7) {
        assert!(
            revision["body"].as_str().is_none_or(|body| body.ends_with('!')),
            "{}",
            revision["_change"]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_that_leave_no_trace_in_the_definition_are_noticed() {
    let fixture = FollowFixture::with_schema(
        "CREATE TYPE state AS ENUM ('payed'); CREATE DOMAIN known AS state; CREATE TYPE pair AS (a int);
        CREATE TABLE nested (id int PRIMARY KEY, s known[]); INSERT INTO nested VALUES (1, '{payed}');
        CREATE TABLE pairs (id int PRIMARY KEY, p pair); INSERT INTO pairs VALUES (1, ROW(1));
        CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE keyed (id int PRIMARY KEY)",
    );
    let mut follower = fixture.start_following("public.*");
    fixture.run_sql_and_catch_up(
        &mut follower,
        "ALTER TYPE state RENAME VALUE 'payed' TO 'paid'; ALTER TYPE pair ADD ATTRIBUTE b int;
        BEGIN; CREATE TABLE brief PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1); DROP TABLE brief; COMMIT",
    );
    fixture.assert_no_differences();
    assert_eq!(fixture.revision_operations("parted", "1"), "insert snapshot");
    assert_eq!(fixture.newest_row("nested", "1")["s"], json!(["paid"]));

    // A comparison does not pass over a table that has dropped out.
    fixture.run_sql("BEGIN; ALTER TABLE keyed DROP CONSTRAINT keyed_pkey; ALTER TABLE keyed RENAME TO bare; COMMIT");
    follower.wait_until(|status| status.error.is_some());
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_database_without_an_encoding_can_have_any_bytes() {
    let fixture = FollowFixture::with_schema("");
    let insert =
        |id: u32| format!(r"INSERT INTO t VALUES ({id}, convert_from('\xe9ff', 'SQL_ASCII'))");
    fixture.run_sql(&format!(
        "\\c template1\nDROP DATABASE postgres; CREATE DATABASE postgres ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0;
        \\c postgres\nCREATE TABLE t (id int PRIMARY KEY, v text); {}",
        insert(1)
    ));
    let mut follower = fixture.start_following("t");
    fixture.run_sql_and_catch_up(&mut follower, &insert(2));
    for key in ["1", "2"] {
        let record = fixture.db.collection("t").get(key).unwrap().unwrap();
        assert_eq!(
            record.document.get("v").unwrap(),
            Some(blockdb::Value::Binary(vec![0xe9, 0xff]))
        );
    }
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_unused_partition_and_a_further_value_of_an_enum_need_no_copy() {
    let fixture = FollowFixture::with_schema(
        "CREATE TYPE state AS ENUM ('open'); CREATE TABLE t (id int PRIMARY KEY, s state) PARTITION BY LIST (id);
        CREATE TABLE one (LIKE t INCLUDING ALL); CREATE TABLE two (LIKE t INCLUDING ALL); INSERT INTO two VALUES (2)",
    );
    let mut follower = fixture.start_following("t");
    fixture.run_sql(
        "ALTER TYPE state ADD VALUE 'paid'; ALTER TABLE t ATTACH PARTITION one FOR VALUES IN (1)",
    );
    fixture.wait_until_history_is_complete(&mut follower, "t");
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (1, 'paid')");
    fixture.assert_no_differences();
    assert_eq!(
        (fixture.follower_journal_events("snapshot").len(), fixture.revision_operations("t", "1")),
        (1, "insert".into())
    );

    // This partition is empty again when the follower looks at it.
    drop(follower);
    fixture.run_sql("ALTER TABLE t ATTACH PARTITION two FOR VALUES IN (2)");
    let attached_at = fixture.postgres_now();
    fixture.run_sql("DELETE FROM two; VACUUM two");
    fixture.wait_until_history_is_complete(&mut fixture.start_following("t"), "t");
    assert_eq!(fixture.warning_codes("t", attached_at), ["migration"]);
}
