//! What a revision contains.

use blockdb::{CollectionOptions, EraseOptions, ErasedRevisions};
use serde_json::json;

use super::{FollowFixture, LARGE_TEXT_SQL};

#[test]
#[ignore = "needs PostgreSQL"]
fn each_change_is_a_revision_with_its_transaction_and_author() {
    let schema = "CREATE TABLE orders (id int PRIMARY KEY, total numeric, note text);
        INSERT INTO orders VALUES (1, 10.50, 'old'), (2, 20, NULL), (3, 30, 'x');";
    let fixture = FollowFixture::with_schema(schema);
    let follower = &mut fixture.start_following("orders");
    assert_eq!(fixture.newest_row("orders", "2"), json!({"id": 2, "total": "20", "note": null}));

    let emit_author_sql = |json: &str| {
        format!("SELECT pg_logical_emit_message(true, 'blockdb', '{json}') AS m \\gset\n")
    };
    let transaction_id = fixture.run_sql(&format!(
        "BEGIN; UPDATE orders SET total = 11 WHERE id = 1; {}
         UPDATE orders SET total = 12 WHERE id = 1; DELETE FROM orders WHERE id = 2;
         SAVEPOINT s; {} INSERT INTO orders VALUES (9, 0, 'rolled back'); ROLLBACK TO s;
         UPDATE orders SET id = 4 WHERE id = 3; {} INSERT INTO orders VALUES (2, 5, 'again');
         SELECT txid_current(); COMMIT;",
        emit_author_sql(r#"{"user": "ada", "request": "r-1", "op": "forged"}"#),
        emit_author_sql(r#"{"user": "eve"}"#),
        emit_author_sql("no JSON"),
    ));
    fixture.run_sql_and_catch_up(
        follower,
        "BEGIN; DELETE FROM orders; ROLLBACK; UPDATE orders SET note = 'later' WHERE id = 4",
    );
    let mut changes: Vec<_> = fixture.revisions("orders").into_iter().skip(3).collect();
    let (first, last) = (changes[0]["_change"].clone(), changes.pop().unwrap());
    assert_eq!(first["transaction"].to_string(), transaction_id);
    assert!(first["time"]["$timestamp"].is_string(), "{first}");
    for change in &mut changes {
        for name in ["transaction", "lsn", "time"] {
            assert_eq!(
                change["_change"].as_object_mut().unwrap().remove(name).unwrap(),
                first[name]
            );
        }
    }
    let expected = json!([
        {"id": 1, "total": "11", "note": "old", "_change": {"op": "update"}},
        {"id": 1, "total": "12", "note": "old", "_change": {"op": "update", "user": "ada", "request": "r-1", "context": {"op": "forged"}}},
        {"id": 2, "_change": {"op": "delete", "ended": true, "user": "ada", "request": "r-1", "context": {"op": "forged"}}},
        {"id": 3, "_change": {"op": "delete", "ended": true, "new_key": "4", "user": "ada", "request": "r-1", "context": {"op": "forged"}}},
        {"id": 4, "total": "30", "note": "x", "_change": {"op": "update", "old_key": "3", "user": "ada", "request": "r-1", "context": {"op": "forged"}}},
        {"id": 2, "total": "5", "note": "again", "_change": {"op": "insert", "invalid_message": "no JSON"}},
    ]);
    assert_eq!(json!(changes), expected);
    assert_eq!(
        last["_change"].as_object().unwrap().len(),
        4,
        "an author ends with its transaction"
    );
    assert_eq!(fixture.db.collection("orders").count().unwrap(), 3);

    // A truncation also ends rows of its own transaction, and only earlier ones.
    fixture.run_sql_and_catch_up(
        follower,
        "BEGIN; INSERT INTO orders VALUES (5); DELETE FROM orders WHERE id = 1; TRUNCATE orders;
         INSERT INTO orders VALUES (4); COMMIT",
    );
    assert_eq!(fixture.revision_operations("orders", "1"), "snapshot update update delete");
    assert_eq!(fixture.revision_operations("orders", "2"), "snapshot delete insert truncate");
    assert_eq!(fixture.revision_operations("orders", "4"), "update update truncate insert");
    assert_eq!(fixture.revision_operations("orders", "5"), "insert truncate");
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn large_values_keys_and_types_are_the_same_from_snapshot_and_stream() {
    let schema = format!(
        r#"CREATE TABLE files (id int PRIMARY KEY, body text, n int);
        CREATE TABLE full_rows (LIKE files INCLUDING ALL); ALTER TABLE full_rows REPLICA IDENTITY FULL;
        INSERT INTO files VALUES (1, {LARGE_TEXT_SQL}, 0); INSERT INTO full_rows TABLE files;
        CREATE SCHEMA "Sales"; CREATE TABLE "Sales"."Odd keys" (a text, v int, b bool, PRIMARY KEY (b, a) INCLUDE (v));
        CREATE TABLE names (name text NOT NULL, v int); CREATE UNIQUE INDEX ON names (name);
        ALTER TABLE names REPLICA IDENTITY USING INDEX names_name_idx; ALTER TABLE names ALTER name SET STORAGE EXTERNAL;
        CREATE TYPE mood AS ENUM ('ok', 'sad');
        CREATE TABLE kinds (id int PRIMARY KEY, n numeric, b bigint, f float8[], t timestamptz[], d date, j jsonb,
            y bytea, m mood[], i interval);
        INSERT INTO kinds VALUES (1, 12345678901234567890.120, -9223372036854775808, '{{NaN,0.1,1,-0}}',
            '{{infinity,2026-03-04 10:00+01}}', '2026-03-04', '{{"n": 1e40, "$binary": 1}}', '\x00ff', '{{sad,NULL}}', '1 day');
        ALTER DATABASE postgres SET DateStyle = German; ALTER DATABASE postgres SET TimeZone = 'Asia/Tokyo';"#
    );
    let fixture = FollowFixture::with_schema(&schema);
    let tables = r#"files,full_rows,"Sales"."Odd keys",names,KINDS"#;
    let mut follower = fixture.start_following(tables);
    let large = json!(fixture.run_sql(&format!("SELECT {LARGE_TEXT_SQL}")));
    fixture.run_sql_and_catch_up(
        &mut follower,
        &format!(
            r#"UPDATE files SET n = 1; UPDATE full_rows SET n = 1; UPDATE full_rows SET id = 2; DELETE FROM full_rows;
            BEGIN; INSERT INTO files VALUES (2, {LARGE_TEXT_SQL} || 'b', 0); UPDATE files SET n = 2 WHERE id = 2;
            UPDATE files SET id = 3 WHERE id = 2; UPDATE files SET n = 3 WHERE id = 3; COMMIT;
            INSERT INTO "Sales"."Odd keys" VALUES ('a,t', 1, true), ('a\', 1, false), ('', 1, true), ('é', 1, true), ('Z', 1, true);
            INSERT INTO names VALUES ('', 1), ('sha256:x', 1), ('10', 1), ('9', 1), (substr({LARGE_TEXT_SQL}, 1, 2300), 1);
            UPDATE names SET v = 2;
            INSERT INTO kinds SELECT 2, n, b, f, t, d, j, y, m, i FROM kinds;"#
        ),
    );
    assert_eq!(fixture.newest_row("files", "1"), json!({"id": 1, "body": large, "n": 1}));
    assert_eq!(fixture.newest_row("files", "3")["body"], format!("{}b", large.as_str().unwrap()));
    assert_eq!(fixture.revisions("full_rows")[3]["body"], large);
    assert_eq!(fixture.newest_row("full_rows", "2"), json!({"id": 2}));
    assert_eq!(
        fixture.newest_row("Sales.Odd_keys", r"a\,t,t"),
        json!({"a": "a,t", "b": true, "v": 1})
    );
    assert_eq!(
        (fixture.db.collection("names").count().unwrap(), fixture.revisions("names").len()),
        (5, 10)
    );
    let mut snapshot_row = fixture.newest_row("kinds", "1");
    let streamed_row = fixture.newest_row("kinds", "2");
    snapshot_row["id"] = json!(2);
    assert_eq!(snapshot_row, streamed_row);
    assert_eq!(
        json!([snapshot_row["n"], snapshot_row["b"], snapshot_row["d"]]),
        json!(["12345678901234567890.120", i64::MIN, "2026-03-04"])
    );
    fixture.assert_no_differences();

    // A value from before a rewrite is not used for an update after it.
    fixture.run_sql("BEGIN; ALTER TABLE files ALTER body TYPE varchar USING upper(body); UPDATE files SET n = 9; COMMIT");
    fixture.assert_no_differences();
    assert_eq!(fixture.revision_operations("files", "1"), "snapshot update update snapshot");
    let update = fixture.db.collection("files").get_revision("1", 3).unwrap().unwrap();
    assert_eq!(super::document_json(&update)["_change"]["missing"], json!(["body"]));
    fixture.catch_up(&mut follower);

    // An erased value is not invented, and a later snapshot does not bring an erased row back.
    let erase_options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "r-1".into(),
        ..Default::default()
    };
    fixture.db.collection("files").erase(&["1", "3"], &erase_options).unwrap();
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE files SET n = 4 WHERE id = 1");
    assert_eq!(fixture.newest_row("files", "1"), json!({"id": 1, "n": 4}));
    assert_eq!(
        fixture.newest_document_or_null("files", "1")["_change"]["missing"],
        json!(["body"])
    );
    let (differences, totals) = fixture.compare_with_source();
    assert_eq!((differences.len(), totals.erased), (0, 2));
    drop(follower);
    let _running = fixture.follow_with_resync(tables);
    assert_eq!(fixture.db.collection("files").count().unwrap(), 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_erased_personal_key_stays_in_no_record_and_does_not_return_with_a_migration() {
    let schema = "CREATE TABLE users (mail text PRIMARY KEY); INSERT INTO users VALUES ('ada@old'), ('bob@x')";
    let fixture = FollowFixture::with_schema(schema);
    let options = CollectionOptions::new().revisions(true).set("personal_keys", true);
    let users = fixture.db.create_collection("users", options).unwrap();
    users.set_schema(&blockdb::doc! { "properties": { "mail": { "x-subject": true } } }).unwrap();
    let follower = &mut fixture.start_following("users");
    fixture
        .run_sql_and_catch_up(follower, "UPDATE users SET mail = 'ada@new' WHERE mail = 'ada@old'");
    let erase_options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "r-1".into(),
        ..Default::default()
    };
    users.erase(&["ada@old", "bob@x"], &erase_options).unwrap();

    fixture.run_sql("ALTER TABLE users ADD plan text DEFAULT 'free'");
    follower.wait_until(|_| fixture.follower_journal_events("snapshot").len() == 2);
    assert_eq!(fixture.revision_operations("users", "ada@new"), "update snapshot");
    let remaining_history = format!(
        "{:?}",
        users.history("ada@new").unwrap().iter().map(super::document_json).collect::<Vec<_>>()
    );
    assert!(!remaining_history.contains("ada@old"), "{remaining_history}");
    assert_eq!(fixture.compare_with_source().0, ["Inserted users bob@x"]);
    fixture.run_sql_and_catch_up(follower, "DELETE FROM users WHERE mail = 'bob@x'");
    assert_eq!(users.get("bob@x").unwrap(), None);
}
