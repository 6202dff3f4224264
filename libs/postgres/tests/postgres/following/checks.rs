//! What a follower refuses, and that its advice works.

use blockdb::{CollectionOptions, IndexOptions, doc};
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;

use super::{Pair, assert_has, obey};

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
    let mut pair = Pair::with(schema);
    pair.postgres.restart();
    let message = pair.refusal(pair.settings("deferred,seen,missing,parts,part"));
    assert_has(
        &message,
        &["is deferrable", "not an ordinary table", "missing does not exist", "is a partition of"],
    );
    let mut tables = "keyless,nothing,lost,parts,unlogged,guarded".to_owned();
    if pair.version() >= 180_000 {
        pair.sql(
            "CREATE TABLE v (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id) VIRTUAL);
            ALTER TABLE v REPLICA IDENTITY FULL; INSERT INTO v VALUES (1)",
        );
        tables += ",v";
    }
    let address = Address::parse(&pair.postgres.url_of("audit", "postgres")).unwrap();
    let settings = Settings { address, ..pair.settings(&tables) };
    let message = pair.refusal(settings.clone());
    assert_has(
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
    assert_eq!(pair.sql("SELECT count(*) FROM pg_publication"), "0");
    assert!(pair.db.collections("").unwrap().is_empty());

    obey(&pair, &message);
    pair.postgres.restart();
    let message = pair.refusal(settings.clone());
    assert_has(&message, &["may not publish"]);
    obey(&pair, &message);
    let mut running = pair.follow_with(settings);
    let deletes = tables.split(',').map(|table| format!("DELETE FROM {table};"));
    assert_eq!(
        pair.db.collection("nothing").count().unwrap(),
        0,
        "rows of an heir are not the table's"
    );
    assert_has(&running.notes(), &["heir inherits from nothing, but is not followed"]);
    pair.change(&mut running, &deletes.collect::<String>());
    assert_eq!(pair.ops("keyless", "1") + &pair.ops("guarded", "1"), "snapshot delete".repeat(2));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_collection_that_refuses_rows_stops_the_follower_but_a_value_that_it_cannot_hold_does_not() {
    let schema = r#"CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE odd (id int PRIMARY KEY, _change int, "$x" int);"#;
    let pair = Pair::with(schema);
    let refusal =
        |prefix: &str| pair.refusal(Settings { prefix: prefix.to_owned(), ..pair.settings("t") });
    let create = |name: &str, options| pair.db.create_collection(name, options).unwrap();
    create("a.t", CollectionOptions::new()).insert(doc! {"mine": 1}).unwrap();
    assert_has(&refusal("a."), &["did not write", "--prefix"]);
    create("b.t", CollectionOptions::new().set("retain_max_days", 30));
    assert_has(&refusal("b."), &["retain_max_days=0"]);
    create("c.t", CollectionOptions::new()).set_schema(&doc! {"required": ["x"]}).unwrap();
    assert_has(&refusal("c."), &["has a schema"]);
    pair.db.collection("c.t").set_schema(&doc! {}).unwrap();
    assert_has(
        &pair.refusal(pair.settings("odd")),
        &["--exclude 'odd._change'", r#"--exclude 'odd."$x"'"#],
    );

    let mut running = pair.follow("t");
    let other = Settings { prefix: "c.".to_owned(), ..pair.settings("t") };
    pair.change(&mut running, "INSERT INTO t VALUES (1, 'same')");
    drop(running);
    pair.released();
    pair.sql("INSERT INTO t VALUES (2, 'same')");
    let message = pair.refusal(other);
    assert!(
        message.starts_with("the slot blockdb_postgres exists, but belongs to another history"),
        "{message}"
    );

    let mut running = pair.follow("t");
    assert_eq!(pair.ops("t", "2"), "insert");
    pair.change(
        &mut running,
        "INSERT INTO t VALUES (3, repeat('x', 17000000)); UPDATE t SET id = 4 WHERE id = 3",
    );
    let hash = pair.sql("SELECT 'sha256:' || encode(sha256(v::bytea), 'hex') FROM t WHERE id = 4");
    assert_eq!(pair.document("t", "4")["_change"]["hashed"]["v"], hash);

    pair.change(
        &mut running,
        "ALTER TABLE t ADD amount numeric; UPDATE t SET amount = 1 WHERE id = 1",
    );
    let t = pair.db.collection("t");
    t.create_index("by_id", &["id"], IndexOptions::default()).unwrap();
    t.make_provable("by_id", Some("amount")).unwrap();
    pair.change(&mut running, "UPDATE t SET amount = 'NaN' WHERE id = 2");
    assert!(pair.document("t", "2")["_change"]["hashed"]["amount"].is_string());
    pair.assert_equal();
    assert!(pair.gaps().is_empty());
}
