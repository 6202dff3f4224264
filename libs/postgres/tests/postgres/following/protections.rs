//! Exclusions, marks and erasures stay with rows that a migration moves to another table.

use blockdb::{EraseOptions, ErasedRevisions, doc};
use blockdb_postgres::Settings;
use blockdb_test_support::wait;
use serde_json::json;

use super::{Pair, Running};

impl Pair {
    /// Whether any revision of any collection has `text`.
    fn stores(&self, text: &str) -> bool {
        let names = self.db.collections("").unwrap().into_iter().map(|info| info.name);
        let mut records =
            names.flat_map(|name| self.db.collection(&name).changes(None, None).unwrap());
        records.any(|record| record.is_ok_and(|it| it.document.to_json().contains(text)))
    }
}

fn await_twin(running: &Running, table: &str, original: &str) {
    let note = format!("{table} is not followed: it looks like a copy of {original},");
    wait::until("the follower logs the note", || running.notes().contains(&note));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn excluded_values_stay_out_when_partitions_are_attached_or_detached() {
    let pair = Pair::with(
        "CREATE TABLE u (id int PRIMARY KEY, pw text); INSERT INTO u VALUES (1, 'SECRET');
        CREATE TABLE everyone (LIKE u INCLUDING ALL) PARTITION BY LIST (id);
        CREATE TABLE tokens (n int PRIMARY KEY, token text) PARTITION BY LIST (n);
        CREATE TABLE tokens_1 PARTITION OF tokens FOR VALUES IN (1); INSERT INTO tokens VALUES (1, 'SECRET')",
    );
    let exclude = vec!["u.pw".into(), "tokens.*".into()];
    let mut running = pair.follow_with(Settings { exclude, ..pair.settings("public.*") });
    pair.sql(
        "ALTER TABLE everyone ATTACH PARTITION u FOR VALUES IN (1, 2); INSERT INTO everyone VALUES (2, 'SECRET');
        ALTER TABLE tokens DETACH PARTITION tokens_1",
    );
    await_twin(&running, "tokens_1", "tokens");
    running.until(|_| !pair.document("everyone", "1").is_null());
    pair.catch_up(&mut running);
    assert_eq!(pair.row("everyone", "2"), json!({"id": 2}));
    pair.change(
        &mut running,
        "BEGIN; ALTER TABLE everyone ADD next text; UPDATE everyone SET next = pw; ALTER TABLE everyone DROP pw;
        ALTER TABLE everyone RENAME next TO pw; COMMIT",
    );
    assert!(!pair.stores("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_excluded_table_is_not_stored_as_a_partition() {
    let pair = Pair::with(
        "CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF p DEFAULT;
        CREATE TABLE old (LIKE p INCLUDING ALL); INSERT INTO old VALUES (1, 'SECRET'); CREATE TABLE other (n int PRIMARY KEY)",
    );
    let settings = Settings { exclude: vec!["old.*".into()], ..pair.settings("public.*") };
    let attach = "ALTER TABLE p ATTACH PARTITION old FOR VALUES IN (1); UPDATE old SET v = v;
        INSERT INTO p SELECT count(*) + 10 FROM p; UPDATE old SET v = v;";
    let detach = "ALTER TABLE p DETACH PARTITION old";
    let mut running = pair.follow_with(settings.clone());
    pair.sql(attach);
    wait::until("the follower reports the excluded partition", || {
        running.notes().contains("p is not followed: its partition old is excluded")
    });
    pair.change(&mut running, "INSERT INTO other VALUES (1)");
    assert_eq!(pair.ops("other", "1"), "insert");
    pair.sql(detach);
    running.until(|_| !pair.document("p", "11").is_null());
    pair.assert_equal();

    // Only the stream shows that it was attached.
    drop(running);
    let gaps = pair.gaps().len();
    pair.sql(&format!("{attach} {detach}"));
    let _running = pair.follow_with(settings);
    pair.assert_equal();
    assert!(pair.gaps().len() > gaps && !pair.stores("SECRET"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_erased_person_does_not_return_through_another_table() {
    let pair = Pair::with(
        "CREATE TABLE p (id int PRIMARY KEY, email text) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF p DEFAULT;
        INSERT INTO p VALUES (1, 'ada@example.org'), (2, 'bob@example.org');
        CREATE TABLE u (n int PRIMARY KEY, name text); INSERT INTO u VALUES (1, 'Lovelace'), (2, 'Hopper');
        CREATE TABLE w (LIKE u INCLUDING ALL); INSERT INTO w VALUES (1, 'Other')",
    );
    let mut running = pair.follow("public.*");
    let marks = doc! { "properties": { "email": { "x-subject": true } } };
    pair.db.collection("p").set_schema(&marks).unwrap();
    pair.db.erase_subject("ada@example.org", "first").unwrap();
    let all = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "second".into(),
        ..Default::default()
    };
    pair.db.collection("u").erase(&["1"], &all).unwrap();

    pair.sql(
        "CREATE TABLE p_new (LIKE p INCLUDING ALL, added int); INSERT INTO p_new TABLE p;
        CREATE TABLE u_new (LIKE u INCLUDING ALL); INSERT INTO u_new TABLE u",
    );
    await_twin(&running, "p_new", "p");
    await_twin(&running, "u_new", "u");
    // A copy stays one when its original changes, and common columns do not make one.
    pair.sql("ALTER TABLE p ADD a int, ADD b int, ADD name text, ADD at timestamptz");
    running.until(|_| !pair.events("table_altered").is_empty());
    pair.sql(
        "CREATE TABLE other (id int PRIMARY KEY, email text, at timestamptz, a int); INSERT INTO other VALUES (1)",
    );
    running.until(|_| !pair.document("other", "1").is_null());
    pair.sql(
        "BEGIN; ALTER TABLE p DETACH PARTITION p1;
        ALTER TABLE u RENAME TO x; ALTER TABLE w RENAME TO u; ALTER TABLE x RENAME TO w; COMMIT",
    );
    running.until(|_| !pair.document("p1", "2").is_null() && !pair.document("w", "2").is_null());
    pair.assert_equal();
    assert!(!pair.stores("ada@") && !pair.stores("Lovelace"));
    pair.db.erase_subject("bob@example.org", "third").unwrap();
    assert!(!pair.stores("bob@"));
}
