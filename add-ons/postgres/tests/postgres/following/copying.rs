//! Tests the copies in which a follower reads all rows of a table. They run while the replication stream
//! and the application's migrations continue.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use blockdb::{QueryWarnings, doc};
use blockdb_postgres::{FollowerPhase, FollowerProgress, compare};
use blockdb_test_support::wait;

use super::{FollowFixture, LARGE_TEXT_SQL, assert_contains_all};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_that_waits_holds_no_lock_and_stops_no_other_table() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE z (id int PRIMARY KEY); INSERT INTO z VALUES (1)",
    );
    drop(fixture.start_following("a,z"));
    fixture.run_sql("ALTER TABLE z ADD first int DEFAULT 1");
    let mut migration = fixture.connect();
    migration.query("BEGIN; ALTER TABLE public.z ADD second int DEFAULT 2").unwrap();
    let mut follower = fixture.start_follower(fixture.settings("a,z"));
    follower.wait_until(|status| {
        status.error.as_ref().is_some_and(|it| it.contains("the copy of z waits"))
    });
    fixture.run_sql("INSERT INTO a VALUES (1)");
    follower.wait_until(|_| !fixture.newest_document_or_null("a", "1").is_null());
    migration
        .query("LOCK TABLE public.a NOWAIT; ALTER TABLE public.a ADD third int DEFAULT 3; COMMIT")
        .unwrap();
    fixture.assert_no_differences();
    assert_eq!(
        (
            fixture.newest_row("z", "1")["second"].as_i64(),
            fixture.tables_with_missed_changes().len()
        ),
        (Some(2), 0)
    );

    // A transaction that has written before the table was published is in no stream, so the copy waits for it.
    drop(follower);
    fixture.run_sql("CREATE TABLE late (id int PRIMARY KEY)");
    migration.query("BEGIN; INSERT INTO public.late VALUES (1)").unwrap();
    let mut follower = fixture.start_follower(fixture.settings("a,z,late"));
    follower.wait_until(|status| {
        status.error.as_ref().is_some_and(|it| it.contains("open transaction"))
    });
    migration.query("COMMIT").unwrap();
    follower.wait_for_phase(FollowerPhase::Following);
    assert_eq!(fixture.revision_operations("late", "1"), "snapshot");

    // A comparison ends rather than make a migration wait.
    fixture.put_forged_revision("a", "9", serde_json::json!({"id": 9}));
    let compare_result =
        compare(&fixture.db, &fixture.settings(""), &FollowerProgress::new(|_, _| {}), |_| {
            migration.query("SET lock_timeout = '120s'; TRUNCATE public.late").map(drop)
        });
    assert_contains_all(compare_result.unwrap_err().detail(), &["given way"]);
    assert_eq!(fixture.run_sql("SELECT count(*) FROM late"), "0");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_that_change_during_a_copy_end_as_the_table_has_them() {
    let fixture = FollowFixture::with_schema(&format!(
        "CREATE EXTENSION citext;
        CREATE TABLE t (n int, id int, name citext, body text, PRIMARY KEY (name, id));
        INSERT INTO t SELECT 0, id, chr(65 + id % 26 + id % 2 * 32), CASE WHEN id % 30 = 0 THEN {LARGE_TEXT_SQL} END
            FROM generate_series(1, 6000) id;
        CREATE INDEX ON t (id)"
    ));
    let has_ended = AtomicBool::new(false);
    let _follower = thread::scope(|scope| {
        scope.spawn(|| {
            let mut session = fixture.connect();
            for n in (1..5000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                let id = n * 2741 % 6000;
                let large_row_id = n * 7 % 200 * 30;
                let new_id_sql = if n % 20 == 0 && n < 400 { "-id" } else { "id" };
                let statements = format!(
                    "UPDATE public.t SET n = {n}, id = {new_id_sql} WHERE id = {large_row_id}; DELETE FROM public.t WHERE id = {id} AND body IS NULL"
                );
                session.query(&statements).unwrap();
                // The pause sets the rate of the writes.
                wait::let_time_pass(Duration::from_millis(5));
            }
        });
        let follower = fixture.start_following("t");
        fixture.run_sql("ALTER TABLE t ALTER body TYPE text USING upper(body)");
        wait::until("the second copy has ended", || {
            fixture.follower_journal_events("snapshot").len() == 2
        });
        has_ended.store(true, Ordering::Relaxed);
        follower
    });
    let (differences, totals) = fixture.compare_with_source();
    assert_eq!((differences, totals.erased), (Vec::new(), 0), "no value is missing either");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_of_large_rows_keeps_within_the_limit_for_temporary_files() {
    let fixture = FollowFixture::with_schema(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, body text); INSERT INTO t SELECT generate_series(1, 120), {LARGE_TEXT_SQL};
        ALTER DATABASE postgres SET work_mem = '1MB'; ALTER DATABASE postgres SET temp_file_limit = '1MB'"
    ));
    drop(fixture.start_following("t"));
    assert_eq!(fixture.revisions("t").len(), 120);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_read_of_a_time_during_the_first_copy_has_a_warning() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    // The slot must exist first, because its creation would also wait for the open transaction.
    drop(fixture.start_following("a"));
    let mut writer = fixture.connect();
    writer.query("BEGIN; INSERT INTO public.t VALUES (2)").unwrap();
    let mut follower = fixture.start_follower(fixture.settings("a,t"));
    follower.wait_until(|status| {
        status.error.as_ref().is_some_and(|it| it.contains("open transaction"))
    });
    let time_during_copy = fixture.postgres_now();
    let assert_warns = |text: &str| {
        let query_warnings = QueryWarnings::default();
        let find = fixture.db.collection("t").find(doc! {}).unwrap();
        assert_eq!(find.as_of(time_during_copy).with_warnings(&query_warnings).count().unwrap(), 0);
        let warnings = query_warnings.take();
        assert_eq!(Vec::from_iter(warnings.iter().map(|it| &it.code)), ["before_history"]);
        assert_contains_all(&warnings[0].message, &[text]);
    };
    assert_warns("the first copy of t has not ended");

    writer.query("COMMIT").unwrap();
    fixture.wait_until_history_is_complete(&mut follower, "t");
    assert_warns("only begins at");
}
