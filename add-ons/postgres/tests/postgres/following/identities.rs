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
    assert_eq!((differences.len(), totals.tables, totals.unfollowed_tables), (0, 3, 0));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_few_shared_columns_neither_stop_a_new_table_nor_give_it_the_mark_of_a_key() {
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
        ("suppliers", "email text, phone text"),
        ("members", "project_id int, user_id int, role text"),
        ("users_new", "email text, name text, a int, b int, c int"),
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
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 0);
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
        "CREATE ROLE audit LOGIN; CREATE TABLE users (id int PRIMARY KEY, encrypted_password text);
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
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 3);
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

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rebuild_with_any_columns_keeps_erasures_and_marks() {
    for tables in ["payments,notes,people", "public.*"] {
        let fixture = FollowFixture::with_schema(
            "CREATE TABLE payments (id int PRIMARY KEY, payer text, amount int); INSERT INTO payments VALUES (1, 'SECRET'), (2, 'Bob');
            CREATE TABLE notes (id int PRIMARY KEY, body text, created_at timestamptz); INSERT INTO notes VALUES (1, 'SECRET'), (2, 'b');
            CREATE TABLE people (id int PRIMARY KEY, nick text, tier int); INSERT INTO people VALUES (77, 'Lovelace')",
        );
        let mut follower = fixture.start_following(tables);
        for name in ["payments", "notes"] {
            fixture.db.collection(name).erase(&["1"], &erase_all_revisions_options()).unwrap();
        }
        let marks = doc! { "properties": { "id": { "x-subject": true } } };
        fixture.db.collection("people").set_schema(&marks).unwrap();
        fixture.run_sql(
            "BEGIN; ALTER TABLE payments RENAME TO payments_old; ALTER TABLE notes RENAME TO notes_old;
            ALTER TABLE people RENAME TO people_old;
            CREATE TABLE payments (id int PRIMARY KEY, name text, cents int); INSERT INTO payments TABLE payments_old;
            CREATE TABLE notes (LIKE notes_old INCLUDING ALL, a int DEFAULT 5, b int); INSERT INTO notes TABLE notes_old;
            CREATE TABLE people (id int PRIMARY KEY, handle text, level int); INSERT INTO people TABLE people_old; COMMIT",
        );
        follower.wait_until(|_| fixture.newest_document_or_null("notes", "2")["a"] == 5);
        fixture.catch_up(&mut follower);
        assert_eq!(fixture.newest_row("payments", "2")["name"], "Bob");
        assert_eq!(fixture.newest_row("people", "77")["handle"], "Lovelace");
        assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 0);
        fixture.db.erase_subject("77", "request").unwrap();
        assert!(
            !fixture.any_revision_contains("SECRET") && !fixture.any_revision_contains("Lovelace")
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_of_a_narrow_table_with_protected_data_waits() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE api_keys (id int PRIMARY KEY, secret text, created_at timestamptz); INSERT INTO api_keys VALUES (1, 'SECRET');
        CREATE TABLE subscribers (id int PRIMARY KEY, addr text, created_at timestamptz); INSERT INTO subscribers VALUES (1, 'SECRET');
        CREATE TABLE users (id int PRIMARY KEY, nick text); INSERT INTO users VALUES (77, 'SECRET')",
    );
    let settings = Settings { exclude: vec!["api_keys.*".into()], ..fixture.settings("public.*") };
    let mut follower = fixture.follow_and_catch_up_with(settings);
    fixture.db.collection("subscribers").erase(&["1"], &erase_all_revisions_options()).unwrap();
    let marks = doc! { "properties": { "id": { "x-subject": true } } };
    fixture.db.collection("users").set_schema(&marks).unwrap();
    fixture.run_sql(
        "BEGIN; CREATE TABLE credentials (LIKE api_keys INCLUDING ALL, scope text); INSERT INTO credentials TABLE api_keys;
        CREATE TABLE recipients (LIKE subscribers INCLUDING ALL, ok bool); INSERT INTO recipients TABLE subscribers;
        CREATE TABLE members (LIKE users INCLUDING ALL); INSERT INTO members TABLE users; COMMIT",
    );
    follower.wait_until(|status| status.error.is_some());
    fixture.catch_up(&mut follower);
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 3);
    fixture.db.erase_subject("77", "request").unwrap();
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_later_table_with_the_former_name_of_one_with_erased_rows_replaces_it_or_waits() {
    let names = ["viewed", "later", "changed", "unrelated"];
    let create = |name| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, v text); INSERT INTO {name} VALUES (1, 'SECRET'), (2, 'old');"
        )
    };
    let fixture = FollowFixture::with_schema(&names.map(create).concat());
    let mut follower = fixture.start_following(&names.join(","));
    for name in names {
        fixture.db.collection(name).erase(&["1"], &erase_all_revisions_options()).unwrap();
    }
    let renames = names.map(|name| format!("ALTER TABLE {name} RENAME TO {name}_old;")).concat();
    fixture.run_sql(&format!("BEGIN; {renames} CREATE VIEW viewed AS TABLE viewed_old; COMMIT"));
    follower.wait_until(|_| fixture.follower_journal_events("table_renamed").len() == names.len());
    fixture.run_sql(&format!(
        "BEGIN; DROP VIEW viewed; {} {} UPDATE viewed SET v = 'new' WHERE id = 2; UPDATE later SET v = 'new' WHERE id = 2;
        CREATE TABLE changed (id int PRIMARY KEY, w text); INSERT INTO changed TABLE changed_old;
        CREATE TABLE unrelated (id int PRIMARY KEY, n int); INSERT INTO unrelated VALUES (1, 5); COMMIT",
        create("viewed"),
        create("later")
    ));
    let has_new_row = |name: &str| fixture.newest_document_or_null(name, "2")["v"] == "new";
    follower.wait_until(|_| has_new_row("viewed") && has_new_row("later"));
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 2);
    assert_contains_all(
        &follower.logged_notes(),
        &["drop changed_old", "once with unrelated_old instead of unrelated"],
    );

    fixture.run_sql("DROP TABLE changed_old");
    follower.wait_until(|_| fixture.newest_document_or_null("changed", "2")["w"] == "old");
    drop(follower);
    drop(fixture.start_following("viewed,later,changed,unrelated_old"));
    let _follower = fixture.start_following("viewed,later,changed,unrelated_old,unrelated");
    assert_eq!(fixture.newest_row("unrelated-2", "1")["n"], 5);
    fixture.assert_no_differences();
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_shared_reference_is_not_enough_for_a_copy_of_an_excluded_table() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, name text);
        CREATE TABLE visits (id int PRIMARY KEY, patient_id text, a timestamptz, b timestamptz, c timestamptz);
        CREATE TABLE tokens (key text PRIMARY KEY, created timestamptz, user_id int); INSERT INTO tokens VALUES ('SECRET')",
    );
    let exclude = vec!["tokens.*".into(), "visits.*".into()];
    let mut follower =
        fixture.follow_and_catch_up_with(Settings { exclude, ..fixture.settings("public.*") });
    fixture.run_sql(
        "BEGIN; CREATE TABLE members (id int PRIMARY KEY, project_id int, user_id int); INSERT INTO members VALUES (1);
        CREATE TABLE calls (id int PRIMARY KEY, patient_id text); INSERT INTO calls VALUES (1, 'SECRET');
        CREATE TABLE logins (code text PRIMARY KEY, created timestamptz, user_id int); INSERT INTO logins TABLE tokens;
        CREATE TABLE tokens_new (code text PRIMARY KEY, user_id int); INSERT INTO tokens_new SELECT key FROM tokens; COMMIT",
    );
    follower.wait_until(|_| !fixture.newest_document_or_null("members", "1").is_null());
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 3);
    assert!(!fixture.any_revision_contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn other_rows_release_a_lookalike_of_a_marked_table_but_not_of_one_with_erased_rows() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE users (id int PRIMARY KEY, email text, name text); INSERT INTO users VALUES (7, 'ada@example.org', 'Ada');
        CREATE TABLE notes (id int PRIMARY KEY, body text); INSERT INTO notes VALUES (1, 'SECRET'), (2, 'old')",
    );
    let mut follower = fixture.start_following("public.*");
    let marks = doc! { "properties": { "id": { "x-subject": true } } };
    for name in ["users", "notes"] {
        fixture.db.collection(name).set_schema(&marks).unwrap();
    }
    fixture.db.collection("notes").erase(&["1"], &erase_all_revisions_options()).unwrap();
    fixture.run_sql(
        "BEGIN; CREATE TABLE suppliers (LIKE users INCLUDING ALL, phone text); CREATE TABLE people (LIKE suppliers INCLUDING ALL);
        CREATE TABLE memos (LIKE notes INCLUDING ALL); COMMIT",
    );
    follower.wait_until(|status| status.error.is_some());
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 3);

    fixture.run_sql(
        "BEGIN; INSERT INTO suppliers VALUES (7, 'shop@example.org', 'Shop'); INSERT INTO memos SELECT id, body || '!' FROM notes WHERE id = 2;
        INSERT INTO people SELECT id, upper(email) FROM users; DELETE FROM users; COMMIT",
    );
    follower.wait_until(|_| !fixture.newest_document_or_null("suppliers", "7").is_null());
    assert_eq!(fixture.compare_with_source().1.unfollowed_tables, 2);
    assert_contains_all(&follower.logged_notes(), &["suppliers looks like a copy of users"]);
    fixture.db.erase_subject("7", "request").unwrap();
    assert_eq!(fixture.newest_row("suppliers", "7")["name"], "Shop");
    assert!(!fixture.any_revision_contains("Ada"));
}
