//! Tables that come, go and get other names.

use blockdb::{EraseOptions, ErasedRevisions, doc};
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;
use serde_json::json;

use super::{LARGE, Pair, assert_has, obey};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_schema_gains_its_new_tables_and_reports_those_that_cannot_be_followed() {
    let pair = Pair::with(
        "CREATE ROLE app LOGIN REPLICATION; GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app;
        SET ROLE app; CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE sessions (id int PRIMARY KEY);
        CREATE TABLE keyless (v int); INSERT INTO keyless VALUES (1)",
    );
    let address = Address::parse(&pair.postgres.url_of("app", "postgres")).unwrap();
    let all = Settings { address, ..pair.settings("public.*") };
    let excluding = |table: &str| Settings { exclude: vec![format!("{table}.*")], ..all.clone() };
    assert_has(&pair.refusal(excluding("sesions")), &["did you mean sessions?"]);
    assert_has(&pair.refusal(pair.settings("pubic.*")), &["no table to follow"]);
    let running = pair.follow_with(excluding("sessions"));
    assert_has(&running.status().error.unwrap(), &["keyless is not followed", "no primary key"]);
    drop(running);

    let mut running = pair.follow_with(all);
    pair.sql(
        "CREATE TABLE foreign_one (id int PRIMARY KEY); GRANT SELECT ON foreign_one TO app; INSERT INTO foreign_one VALUES (1);
        SET ROLE app; ALTER TABLE sessions RENAME TO logins; UPDATE keyless SET v = 2; ALTER TABLE keyless ADD PRIMARY KEY (v);
        CREATE TABLE refunds (id int PRIMARY KEY); INSERT INTO refunds VALUES (1)",
    );
    running.until(|_| {
        !pair.document("refunds", "1").is_null() && !pair.document("keyless", "2").is_null()
    });
    let advice = running.status().error.unwrap();
    assert_has(&advice, &["foreign_one is not followed", "as an administrator"]);
    obey(&pair, &advice);
    running.until(|status| !pair.document("foreign_one", "1").is_null() && status.error.is_none());
    let published =
        "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables";
    assert_eq!(pair.sql(published), "foreign_one keyless refunds t");

    // A table that loses its key leaves the publication, so that the application can update it.
    pair.sql("ALTER TABLE refunds DROP CONSTRAINT refunds_pkey");
    running.until(|_| !pair.sql(published).contains("refunds"));
    pair.sql("UPDATE refunds SET id = 2; ALTER TABLE refunds ADD PRIMARY KEY (id)");
    running.until(|_| !pair.document("refunds", "2").is_null());
    pair.assert_equal();
    assert_eq!(pair.gaps(), ["refunds"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_dropped_renamed_or_swapped_table_does_not_affect_the_others() {
    let tables = "t,dropped,renamed,swapped";
    let create = |name| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, n int, body text); INSERT INTO {name} VALUES (1, 0, {LARGE});"
        )
    };
    let pair = Pair::with(&tables.split(',').map(create).collect::<String>());
    drop(pair.follow(tables));
    pair.sql(&format!(
        "UPDATE t SET n = 1; UPDATE dropped SET n = 1; DROP TABLE dropped; ALTER TABLE renamed RENAME TO other;
        INSERT INTO swapped VALUES (2); {} ALTER TABLE swapped RENAME TO old; ALTER TABLE new RENAME TO swapped",
        create("new")
    ));
    let mut running = pair.resync(tables);
    pair.change(
        &mut running,
        "UPDATE other SET n = 2; UPDATE swapped SET n = 3; UPDATE old SET n = 4",
    );
    assert_has(&running.status().error.unwrap(), &["dropped is not followed"]);
    assert_eq!(pair.gaps(), ["swapped"]);
    for (collection, n) in [("t", 1), ("dropped", 1), ("renamed", 2), ("swapped", 3)] {
        assert_eq!(pair.ops(collection, "1"), "snapshot update", "{collection}");
        let row = pair.row(collection, "1");
        assert!(row["n"] == n && row["body"].is_string(), "{collection}");
    }
    assert_eq!(pair.ops("swapped", "2"), "insert snapshot");
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn marks_and_erasures_follow_a_rename_and_a_late_exclusion_leaves_clean_revisions() {
    let pair = Pair::with(
        "CREATE TABLE users (id int PRIMARY KEY, email text, pw text);
        INSERT INTO users VALUES (1, 'ada@example.org', 'x'), (2, 'bob@example.org', 'y'), (3, 'cy@example.org', 'z')",
    );
    let mut running = pair.follow("public.*");
    let users = pair.db.collection("users");
    users.set_schema(&doc! { "properties": { "email": { "x-subject": true } } }).unwrap();
    let has = |collection: &str, text: &str| {
        let records = pair.db.collection(collection).changes(None, None).unwrap();
        records.flatten().any(|record| record.document.to_json().contains(text))
    };
    pair.db.erase_subject("bob@example.org", "first").unwrap();
    pair.sql("ALTER TABLE users RENAME email TO mail");
    running.until(|_| pair.document("users", "1")["mail"].is_string());
    pair.db.erase_subject("ada@example.org", "second").unwrap();
    assert!(!has("users", "ada@") && has("users", "cy@"));

    // A new table takes the name and the collection, so the old one gets a collection of its own.
    pair.sql("BEGIN; ALTER TABLE users RENAME TO former; CREATE TABLE users (id int PRIMARY KEY); COMMIT");
    running.until(|_| !pair.document("former", "3").is_null());
    assert!(!has("former", "ada@") && !has("former", "bob@"));
    drop(running);

    let running = pair
        .follow_with(Settings { exclude: vec!["former.pw".into()], ..pair.settings("public.*") });
    let old = EraseOptions {
        revisions: ErasedRevisions::One(1),
        reason: "third".into(),
        ..Default::default()
    };
    pair.db.collection("former").erase(&["3"], &old).unwrap();
    assert_eq!(pair.row("former", "3"), json!({"id": 3, "mail": "cy@example.org"}));
    drop(running);
    pair.db.erase_subject("cy@example.org", "fourth").unwrap();
    assert!(!has("former", "cy@") && !has("users", "cy@"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_later_table_with_the_old_name_of_a_renamed_one_does_not_take_its_history() {
    let pair = Pair::with(
        "CREATE TABLE accounts (id int PRIMARY KEY, role text); INSERT INTO accounts VALUES (1, 'user')",
    );
    let mut running = pair.follow("public.*");
    pair.sql("ALTER TABLE accounts RENAME TO users; UPDATE users SET role = 'admin'");
    running.until(|_| pair.events("table_renamed").len() == 1);
    pair.sql("CREATE TABLE accounts (id int PRIMARY KEY, iban text); INSERT INTO accounts VALUES (1, 'XX00')");
    running.until(|_| pair.events("table_added").len() == 2);
    pair.change(&mut running, "UPDATE users SET role = 'guest'");

    let roles = pair.revisions("accounts").into_iter().map(|it| it["role"].clone());
    assert_eq!(Vec::from_iter(roles), ["user", "admin", "guest"]);
    assert_eq!(pair.row("accounts-2", "1"), json!({"id": 1, "iban": "XX00"}));
    assert!(pair.gaps().is_empty());
}
