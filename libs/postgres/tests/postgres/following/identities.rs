//! A table is known by its identity in PostgreSQL, and a row by its key. Likeness only keeps data out.

use blockdb::doc;
use blockdb_postgres::Settings;
use blockdb_postgres::client::Address;
use serde_json::json;

use super::reading::erase_all_revisions_options;
use super::{FollowFixture, assert_contains_all, run_advised_statements};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_renamed_table_keeps_its_history_when_a_view_or_an_unrelated_table_takes_its_name() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE accounts (id int PRIMARY KEY, name text, role text); INSERT INTO accounts VALUES (1, 'Ada', 'guest');
        CREATE TABLE orders (id int PRIMARY KEY, n int); INSERT INTO orders VALUES (1, 0)",
    );
    let mut follower = fixture.start_following("accounts,orders");
    fixture.run_sql(
        "BEGIN; ALTER TABLE accounts RENAME TO users; CREATE TABLE accounts (id int PRIMARY KEY, name text, iban text);
        INSERT INTO accounts VALUES (1, 'Bank', 'XX00'); ALTER TABLE orders RENAME TO sales; CREATE VIEW orders AS TABLE sales; COMMIT",
    );
    follower.wait_until(|_| !fixture.newest_document_or_null("accounts-2", "1").is_null());
    fixture.run_sql_and_catch_up(
        &mut follower,
        "UPDATE users SET role = 'admin'; UPDATE orders SET n = 1",
    );
    assert_eq!(fixture.newest_row("accounts", "1")["role"], "admin");
    assert_eq!(fixture.newest_row("orders", "1")["n"], 1);
    assert!(fixture.tables_with_missed_changes().is_empty());
    let (differences, totals) = fixture.compare_with_source();
    assert_eq!((differences.len(), totals.tables, totals.unfollowed), (0, 3, 0));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn shared_columns_neither_stop_a_new_table_nor_give_it_the_mark_of_a_key() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, email text, name text); INSERT INTO users VALUES (7, 'ada@example.org', 'Ada');
        CREATE TABLE tokens (key text PRIMARY KEY, created timestamptz, user_id int);
        CREATE TABLE likes (id int PRIMARY KEY, user_id int); INSERT INTO likes VALUES (1, 7);
        CREATE TABLE events (id int PRIMARY KEY) PARTITION BY LIST (id)",
    );
    let settings = Settings { exclude: vec!["tokens.*".into()], ..fixture.settings("public.*") };
    let mut follower = fixture.follow_and_catch_up_with(settings);
    let marks = doc! { "properties": { "id": { "x-subject": true } } };
    fixture.db.collection("users").set_schema(&marks).unwrap();
    fixture.db.collection("likes").erase(&["1"], &erase_all_revisions_options()).unwrap();
    let tables = [
        ("suppliers", "email text, name text"),
        ("members", "project_id int, user_id int"),
        ("admins", "user_id int"),
        ("users_new", "email text, name text"),
        ("part", "gone int"),
    ];
    for (name, columns) in tables {
        fixture.run_sql(&format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, {columns}); INSERT INTO {name} VALUES (7)"
        ));
    }
    follower.wait_until(|_| {
        tables.iter().all(|it| !fixture.newest_document_or_null(it.0, "7").is_null())
    });
    assert_contains_all(&follower.logged_notes(), &["users_new looks like a copy of users"]);

    // The swap shows that `users_new` had the rows of `users`.
    fixture.run_sql(
        "BEGIN; DROP TABLE users; ALTER TABLE users_new RENAME TO users;
        ALTER TABLE part DROP gone; ALTER TABLE events ATTACH PARTITION part DEFAULT; COMMIT",
    );
    fixture.wait_until_history_is_complete(&mut follower, "users");
    assert_eq!(fixture.compare_with_source().1.unfollowed, 0);
    let report = fixture.db.erase_subject("7", "request").unwrap();
    let searched = report.collections.iter().map(|it| it.collection.as_str());
    assert_eq!(Vec::from_iter(searched), ["users", "users_new"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_primary_key_brings_no_erased_row_back() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, code text, name text); INSERT INTO t VALUES (1, 'a', 'Ada'), (2, 'b', 'Bob')",
    );
    let mut follower = fixture.start_following("t");
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code)");
    fixture.wait_until_history_is_complete(&mut follower, "t");
    drop(follower);
    let mut follower = fixture.follow_with_resync("t");
    fixture.assert_no_differences();
    assert_eq!(fixture.newest_row("t", "b")["name"], "Bob");
    assert!(!json!(fixture.revisions("t")).to_string().contains("Ada"));

    fixture.run_sql(
        "BEGIN; CREATE TABLE next (number serial PRIMARY KEY, LIKE t); INSERT INTO next (id, code, name) TABLE t;
        UPDATE next SET number = number + 10; DROP TABLE t; ALTER TABLE next RENAME TO t; COMMIT",
    );
    fixture.wait_until_history_is_complete(&mut follower, "t");
    assert_eq!(fixture.newest_row("t", "12")["name"], "Bob");
    assert!(!json!(fixture.revisions("t")).to_string().contains("Ada"));

    fixture.run_sql("ALTER TABLE t DROP id");
    fixture.wait_until_history_is_complete(&mut follower, "t");
    assert_contains_all(&follower.logged_notes(), &["cannot recognise erased rows"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn one_script_gives_a_role_all_rights_and_secrets_get_a_note() {
    let fixture = FollowFixture::with_schema(
        "CREATE ROLE audit LOGIN REPLICATION; CREATE TABLE users (id int PRIMARY KEY, encrypted_password text);
        CREATE TABLE django_session (session_key text PRIMARY KEY); ALTER TABLE users ENABLE ROW LEVEL SECURITY",
    );
    let url = fixture.postgres.url_for_user_and_database("audit", "postgres");
    let settings =
        Settings { address: Address::parse(&url).unwrap(), ..fixture.settings("public.*") };
    let message = fixture.follow_error_message(settings.clone());
    assert_eq!(message.matches('`').count(), 2, "{message}");
    run_advised_statements(&fixture, &message);
    let mut follower = fixture.follow_and_catch_up_with(settings);
    assert_eq!(follower.status().error, None);
    assert_contains_all(
        &follower.logged_notes(),
        &["--exclude 'users.encrypted_password'", "--exclude 'django_session.*'"],
    );

    fixture.run_sql("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)");
    follower.wait_until(|status| status.error.is_some());
    run_advised_statements(&fixture, &follower.status().error.unwrap());
    follower.wait_until(|_| !fixture.newest_document_or_null("later", "1").is_null());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn erased_and_excluded_rows_stay_out_of_rebuilt_tables_and_of_copies_with_other_names() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE orders (id int PRIMARY KEY, buyer text, total int, note text); INSERT INTO orders VALUES (1, 'SECRET'), (2, 'Bob');
        CREATE TABLE customers (id int PRIMARY KEY, email text, name text); INSERT INTO customers VALUES (1, 'SECRET');
        CREATE TABLE visits (id int PRIMARY KEY, patient_id text, doctor_id int); INSERT INTO visits VALUES (1, 'SECRET');
        CREATE TABLE sessions (id int PRIMARY KEY, session_id text, data text); INSERT INTO sessions VALUES (1, 'SECRET')",
    );
    let settings = Settings { exclude: vec!["sessions.*".into()], ..fixture.settings("public.*") };
    let mut follower = fixture.follow_and_catch_up_with(settings);
    for name in ["orders", "customers", "visits"] {
        fixture.db.collection(name).erase(&["1"], &erase_all_revisions_options()).unwrap();
    }
    fixture.run_sql(
        "BEGIN; ALTER TABLE orders RENAME TO former;
        CREATE TABLE orders (id int PRIMARY KEY, buyer text, note text, cents int, currency text, state text, region text);
        INSERT INTO orders SELECT id, buyer, note, 5 FROM former;
        CREATE TABLE clients (LIKE customers INCLUDING ALL, vip bool); INSERT INTO clients TABLE customers;
        CREATE TABLE appointments (LIKE visits INCLUDING ALL); INSERT INTO appointments TABLE visits;
        CREATE TABLE store (LIKE sessions INCLUDING ALL, ip text); INSERT INTO store TABLE sessions; COMMIT",
    );
    follower.wait_until(|_| fixture.newest_document_or_null("orders", "2")["cents"] == 5);
    fixture.catch_up(&mut follower);
    assert_eq!(fixture.compare_with_source().1.unfollowed, 3);
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_with_all_columns_replaces_another_but_one_shared_column_is_not_enough() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE tags (id int PRIMARY KEY, name text, created_at date); INSERT INTO tags VALUES (1, 'old');
        CREATE TABLE t (id int PRIMARY KEY, mail text, name text); INSERT INTO t VALUES (1, 'SECRET'), (2, 'bob')",
    );
    drop(fixture.start_following("tags,t"));
    fixture.db.collection("t").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql(
        "BEGIN; ALTER TABLE tags RENAME TO labels;
        CREATE TABLE tags (id int PRIMARY KEY, name text, created_at date, post_id int, color text); COMMIT;
        CREATE TABLE next (LIKE t INCLUDING ALL, a int, b int, c int, d int); INSERT INTO next TABLE t;
        ALTER TABLE t RENAME TO former; ALTER TABLE next RENAME TO t; UPDATE labels SET name = 'new'",
    );
    let _follower = fixture.start_following("tags,t");
    assert_eq!(fixture.newest_row("tags", "1")["name"], "new");
    assert_eq!(fixture.tables_with_missed_changes(), ["t"]);
    assert!(!fixture.any_revision_contains("SECRET"));
}
