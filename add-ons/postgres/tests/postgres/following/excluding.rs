//! Excluded columns that get another name before the follower finds them in the catalog.

use blockdb_postgres::Settings;
use blockdb_test_support::wait;
use serde_json::json;

use super::FollowFixture;

const SCHEMA: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v text, w text); INSERT INTO t VALUES (1, 'a', 'a')";

fn settings_excluding_token(fixture: &FollowFixture) -> Settings {
    Settings { exclude: vec!["t.token".into()], ..fixture.settings("t") }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_whose_excluded_name_only_the_stream_shows_stays_excluded() {
    let fixture = FollowFixture::with_schema(SCHEMA);
    drop(fixture.follow_and_catch_up_with(settings_excluding_token(&fixture)));
    fixture.run_sql(
        "ALTER TABLE t ADD token text DEFAULT 'SECRET', ADD other int DEFAULT 1; UPDATE t SET v = 'b';
        ALTER TABLE t RENAME token TO passing; UPDATE t SET v = 'c';
        ALTER TABLE t RENAME passing TO api_key; ALTER TABLE t DROP w; UPDATE t SET v = 'd'",
    );
    let mut follower = fixture.start_following("t");
    fixture.assert_no_differences();
    assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "v": "d", "other": 1}));

    // The catalog never shows this column.
    fixture.run_sql_and_catch_up(
        &mut follower,
        "BEGIN; ALTER TABLE t ADD token text DEFAULT 'SECRET'; UPDATE t SET v = 'e';
        ALTER TABLE t RENAME token TO brief; UPDATE t SET v = 'f'; ALTER TABLE t DROP brief; COMMIT",
    );
    fixture.assert_no_differences();
    assert!(!json!(fixture.revisions("t")).to_string().contains("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_replacement_without_the_excluded_column_has_a_note() {
    let fixture = FollowFixture::with_schema(&format!("{SCHEMA}; ALTER TABLE t ADD token text"));
    let follower = fixture.follow_and_catch_up_with(settings_excluding_token(&fixture));
    fixture.run_sql(
        "BEGIN; CREATE TABLE next (id int PRIMARY KEY, v text, w text, api_key text); DROP TABLE t;
        ALTER TABLE next RENAME TO t; COMMIT",
    );
    let note = "lacks the excluded column token, and its new columns are stored: api_key";
    wait::until("a note names both columns", || follower.logged_notes().contains(note));
}
