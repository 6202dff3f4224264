//! What a follower refuses, and that its advice works.

use blockdb::{CollectionOptions, IndexOptions, doc};
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;

use super::{FollowFixture, assert_contains_all, run_advised_statements};

#[test]
#[ignore = "needs PostgreSQL"]
fn nothing_is_published_that_would_make_writes_of_the_application_fail() {
    let schema = "CREATE TABLE keyless (v int); INSERT INTO keyless VALUES (1);
        CREATE TABLE nothing (id int PRIMARY KEY); ALTER TABLE nothing REPLICA IDENTITY NOTHING;
        CREATE TABLE lost (id int PRIMARY KEY, u int NOT NULL); CREATE UNIQUE INDEX u ON lost (u);
        ALTER TABLE lost REPLICA IDENTITY USING INDEX u; DROP INDEX u;
        CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY HASH (id);
        CREATE TABLE part PARTITION OF parts FOR VALUES WITH (MODULUS 1, REMAINDER 0); ALTER TABLE part REPLICA IDENTITY NOTHING;
        CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY);
        CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE); CREATE VIEW seen AS SELECT 1 AS one;
        CREATE TABLE heir (id int NOT NULL) INHERITS (nothing); INSERT INTO heir VALUES (7);
        CREATE TABLE guarded (id int PRIMARY KEY); ALTER TABLE guarded ENABLE ROW LEVEL SECURITY; INSERT INTO guarded VALUES (1);
        CREATE ROLE audit LOGIN; ALTER SYSTEM SET wal_level = replica;";
    let mut fixture = FollowFixture::with_schema(schema);
    fixture.postgres.restart();
    let message =
        fixture.follow_error_message(fixture.settings("deferred,seen,missing,parts,part"));
    assert_contains_all(
        &message,
        &["is deferrable", "not an ordinary table", "missing does not exist", "is a partition of"],
    );
    let mut tables = "keyless,nothing,lost,parts,unlogged,guarded".to_owned();
    if fixture.server_version() >= 180_000 {
        fixture.run_sql(
            "CREATE TABLE v (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id) VIRTUAL);
            ALTER TABLE v REPLICA IDENTITY FULL; INSERT INTO v VALUES (1)",
        );
        tables += ",v";
    }
    let address =
        Address::parse(&fixture.postgres.url_for_user_and_database("audit", "postgres")).unwrap();
    let settings = Settings { address, ..fixture.settings(&tables) };
    let message = fixture.follow_error_message(settings.clone());
    assert_contains_all(
        &message,
        &[
            "wal_level is replica",
            "REPLICATION;",
            "no primary key",
            "public.part has",
            "BYPASSRLS",
            "GRANT SELECT",
        ],
    );
    assert_eq!(fixture.run_sql("SELECT count(*) FROM pg_publication"), "0");
    assert!(fixture.db.collections("").unwrap().is_empty());

    run_advised_statements(&fixture, &message);
    fixture.postgres.restart();
    let message = fixture.follow_error_message(settings.clone());
    assert_contains_all(&message, &["may not publish"]);
    run_advised_statements(&fixture, &message);
    let mut follower = fixture.follow_and_catch_up_with(settings);
    let deletes = tables.split(',').map(|table| format!("DELETE FROM {table};"));
    assert_eq!(
        fixture.db.collection("nothing").count().unwrap(),
        0,
        "rows of an heir are not the table's"
    );
    assert_contains_all(
        &follower.logged_notes(),
        &["heir inherits from nothing, but is not followed"],
    );
    fixture.run_sql_and_catch_up(&mut follower, &deletes.collect::<String>());
    assert_eq!(
        fixture.revision_operations("keyless", "1") + &fixture.revision_operations("guarded", "1"),
        "snapshot delete".repeat(2)
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_collection_that_refuses_rows_stops_the_follower_but_a_value_that_it_cannot_hold_does_not() {
    let schema = r#"CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE odd (id int PRIMARY KEY, _change int, "$x" int);"#;
    let fixture = FollowFixture::with_schema(schema);
    let error_for_prefix = |prefix: &str| {
        fixture
            .follow_error_message(Settings { prefix: prefix.to_owned(), ..fixture.settings("t") })
    };
    let create = |name: &str, options| fixture.db.create_collection(name, options).unwrap();
    create("a.t", CollectionOptions::new()).insert(doc! {"mine": 1}).unwrap();
    assert_contains_all(&error_for_prefix("a."), &["did not write", "--prefix"]);
    create("b.t", CollectionOptions::new().set("retain_max_days", 30));
    assert_contains_all(&error_for_prefix("b."), &["retain_max_days=0"]);
    create("c.t", CollectionOptions::new()).set_schema(&doc! {"required": ["x"]}).unwrap();
    assert_contains_all(&error_for_prefix("c."), &["has a schema"]);
    fixture.db.collection("c.t").set_schema(&doc! {}).unwrap();
    assert_contains_all(
        &fixture.follow_error_message(fixture.settings("odd")),
        &["--exclude 'odd._change'", r#"--exclude 'odd."$x"'"#],
    );

    let mut follower = fixture.start_following("t");
    let other_prefix_settings = Settings { prefix: "c.".to_owned(), ..fixture.settings("t") };
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (1, 'same')");
    drop(follower);
    fixture.wait_for_slot_release();
    fixture.run_sql("INSERT INTO t VALUES (2, 'same')");
    let message = fixture.follow_error_message(other_prefix_settings);
    assert!(
        message.starts_with("the slot blockdb_postgres exists, but belongs to another history"),
        "{message}"
    );

    let mut follower = fixture.start_following("t");
    assert_eq!(fixture.revision_operations("t", "2"), "insert");
    fixture.run_sql_and_catch_up(
        &mut follower,
        "INSERT INTO t VALUES (3, repeat('x', 17000000)); UPDATE t SET id = 4 WHERE id = 3",
    );
    let hash =
        fixture.run_sql("SELECT 'sha256:' || encode(sha256(v::bytea), 'hex') FROM t WHERE id = 4");
    assert_eq!(fixture.newest_document_or_null("t", "4")["_change"]["hashed"]["v"], hash);

    fixture.run_sql_and_catch_up(
        &mut follower,
        "ALTER TABLE t ADD amount numeric; UPDATE t SET amount = 1 WHERE id = 1",
    );
    let t = fixture.db.collection("t");
    t.create_index("by_id", &["id"], IndexOptions::default()).unwrap();
    t.make_provable("by_id", Some("amount")).unwrap();
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE t SET amount = 'NaN' WHERE id = 2");
    assert!(fixture.newest_document_or_null("t", "2")["_change"]["hashed"]["amount"].is_string());
    fixture.assert_no_differences();
    assert!(fixture.tables_with_missed_changes().is_empty());
}
