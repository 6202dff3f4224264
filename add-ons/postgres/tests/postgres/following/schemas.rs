//! Tables that come, go and get other names.

use blockdb::{EraseOptions, ErasedRevisions, doc};
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;
use serde_json::json;

use super::{FollowFixture, LARGE_TEXT_SQL, assert_contains_all, run_advised_statements};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_schema_gains_its_new_tables_and_reports_those_that_cannot_be_followed() {
    let fixture = FollowFixture::with_schema(
        "CREATE ROLE app LOGIN REPLICATION; GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app;
        SET ROLE app; CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE sessions (id int PRIMARY KEY);
        CREATE TABLE keyless (v int); INSERT INTO keyless VALUES (1)",
    );
    let address =
        Address::parse(&fixture.postgres.url_for_user_and_database("app", "postgres")).unwrap();
    let all_tables_settings = Settings { address, ..fixture.settings("public.*") };
    let settings_excluding = |table: &str| Settings {
        exclude: vec![format!("{table}.*")],
        ..all_tables_settings.clone()
    };
    assert_contains_all(
        &fixture.follow_error_message(settings_excluding("sesions")),
        &["did you mean sessions?"],
    );
    assert_contains_all(
        &fixture.follow_error_message(fixture.settings("pubic.*")),
        &["no table to follow"],
    );
    let follower = fixture.follow_and_catch_up_with(settings_excluding("sessions"));
    assert_contains_all(
        &follower.status().error.unwrap(),
        &["keyless is not followed", "no primary key"],
    );
    drop(follower);

    let mut follower = fixture.follow_and_catch_up_with(all_tables_settings);
    fixture.run_sql(
        "CREATE TABLE foreign_one (id int PRIMARY KEY); GRANT SELECT ON foreign_one TO app; INSERT INTO foreign_one VALUES (1);
        SET ROLE app; ALTER TABLE sessions RENAME TO logins; UPDATE keyless SET v = 2; ALTER TABLE keyless ADD PRIMARY KEY (v);
        CREATE TABLE refunds (id int PRIMARY KEY); INSERT INTO refunds VALUES (1)",
    );
    follower.wait_until(|_| {
        !fixture.newest_document_or_null("refunds", "1").is_null()
            && !fixture.newest_document_or_null("keyless", "2").is_null()
    });
    let advice = follower.status().error.unwrap();
    assert_contains_all(&advice, &["foreign_one is not followed", "as an administrator"]);
    run_advised_statements(&fixture, &advice);
    follower.wait_until(|status| {
        !fixture.newest_document_or_null("foreign_one", "1").is_null() && status.error.is_none()
    });
    let published_tables_sql =
        "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables";
    assert_eq!(fixture.run_sql(published_tables_sql), "foreign_one keyless refunds t");

    // A table that loses its key leaves the publication, so that the application can update it.
    fixture.run_sql("ALTER TABLE refunds DROP CONSTRAINT refunds_pkey");
    follower.wait_until(|_| !fixture.run_sql(published_tables_sql).contains("refunds"));
    fixture.run_sql("UPDATE refunds SET id = 2; ALTER TABLE refunds ADD PRIMARY KEY (id)");
    follower.wait_until(|_| !fixture.newest_document_or_null("refunds", "2").is_null());
    fixture.assert_no_differences();
    assert_eq!(fixture.tables_with_missed_changes(), ["refunds"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_dropped_renamed_or_swapped_table_does_not_affect_the_others() {
    let tables = "t,dropped,renamed,swapped";
    let create = |name| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, n int, body text); INSERT INTO {name} VALUES (1, 0, {LARGE_TEXT_SQL});"
        )
    };
    let fixture = FollowFixture::with_schema(&tables.split(',').map(create).collect::<String>());
    drop(fixture.start_following(tables));
    fixture.run_sql(&format!(
        "UPDATE t SET n = 1; UPDATE dropped SET n = 1; DROP TABLE dropped; ALTER TABLE renamed RENAME TO other;
        INSERT INTO swapped VALUES (2); {} ALTER TABLE swapped RENAME TO old; ALTER TABLE new RENAME TO swapped",
        create("new")
    ));
    let mut follower = fixture.follow_with_resync(tables);
    fixture.run_sql_and_catch_up(
        &mut follower,
        "UPDATE other SET n = 2; UPDATE swapped SET n = 3; UPDATE old SET n = 4",
    );
    assert_contains_all(&follower.status().error.unwrap(), &["dropped is not followed"]);
    assert_eq!(fixture.tables_with_missed_changes(), ["swapped"]);
    for (collection, n) in [("t", 1), ("dropped", 1), ("renamed", 2), ("swapped", 3)] {
        assert_eq!(fixture.revision_operations(collection, "1"), "snapshot update", "{collection}");
        let row = fixture.newest_row(collection, "1");
        assert!(row["n"] == n && row["body"].is_string(), "{collection}");
    }
    assert_eq!(fixture.revision_operations("swapped", "2"), "insert snapshot");
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn marks_and_erasures_follow_a_rename_and_a_late_exclusion_leaves_clean_revisions() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, email text, pw text);
        INSERT INTO users VALUES (1, 'ada@example.org', 'x'), (2, 'bob@example.org', 'y'), (3, 'cy@example.org', 'z')",
    );
    let mut follower = fixture.start_following("public.*");
    let users = fixture.db.collection("users");
    users.set_schema(&doc! { "properties": { "email": { "x-subject": true } } }).unwrap();
    let history_contains = |collection: &str, text: &str| {
        let records = fixture.db.collection(collection).revisions(None, None).unwrap();
        records.flatten().any(|record| record.document.to_json().contains(text))
    };
    fixture.db.erase_subject("bob@example.org", "first").unwrap();
    fixture.run_sql("ALTER TABLE users RENAME email TO mail");
    follower.wait_until(|_| fixture.newest_document_or_null("users", "1")["mail"].is_string());
    fixture.db.erase_subject("ada@example.org", "second").unwrap();
    assert!(!history_contains("users", "ada@") && history_contains("users", "cy@"));

    // A new table takes the name and the collection, so the old one gets a collection of its own.
    fixture.run_sql("BEGIN; ALTER TABLE users RENAME TO former; CREATE TABLE users (LIKE former INCLUDING ALL); COMMIT");
    follower.wait_until(|_| !fixture.newest_document_or_null("former", "3").is_null());
    assert!(!history_contains("former", "ada@") && !history_contains("former", "bob@"));
    drop(follower);

    let follower = fixture.follow_and_catch_up_with(Settings {
        exclude: vec!["former.pw".into()],
        ..fixture.settings("public.*")
    });
    let erase_first_revision = EraseOptions {
        revisions: ErasedRevisions::One(1),
        reason: "third".into(),
        ..Default::default()
    };
    fixture.db.collection("former").erase(&["3"], &erase_first_revision).unwrap();
    assert_eq!(fixture.newest_row("former", "3"), json!({"id": 3, "mail": "cy@example.org"}));
    drop(follower);
    fixture.db.erase_subject("cy@example.org", "fourth").unwrap();
    assert!(!history_contains("former", "cy@") && !history_contains("users", "cy@"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_later_table_with_the_old_name_of_a_renamed_one_does_not_take_its_history() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE accounts (id int PRIMARY KEY, role text); INSERT INTO accounts VALUES (1, 'user')",
    );
    let mut follower = fixture.start_following("public.*");
    fixture.run_sql("ALTER TABLE accounts RENAME TO users; UPDATE users SET role = 'admin'");
    follower.wait_until(|_| fixture.follower_journal_events("table_renamed").len() == 1);
    fixture.run_sql("CREATE TABLE accounts (id int PRIMARY KEY, iban text); INSERT INTO accounts VALUES (1, 'XX00')");
    follower.wait_until(|_| fixture.follower_journal_events("table_added").len() == 2);
    fixture.run_sql_and_catch_up(&mut follower, "UPDATE users SET role = 'guest'");

    let roles = fixture.revisions("accounts").into_iter().map(|it| it["role"].clone());
    assert_eq!(Vec::from_iter(roles), ["user", "admin", "guest"]);
    assert_eq!(fixture.newest_row("accounts-2", "1"), json!({"id": 1, "iban": "XX00"}));
    assert!(fixture.tables_with_missed_changes().is_empty());
}
