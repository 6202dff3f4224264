//! Copies next to the stream, and next to the application's migrations.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use blockdb::{QueryWarnings, doc};
use blockdb_postgres::{Phase, Progress, compare};
use blockdb_test_support::wait;

use super::{LARGE, Pair, assert_has};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_that_waits_holds_no_lock_and_stops_no_other_table() {
    let pair = Pair::with(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE z (id int PRIMARY KEY); INSERT INTO z VALUES (1)",
    );
    drop(pair.follow("a,z"));
    pair.sql("ALTER TABLE z ADD first int DEFAULT 1");
    let mut migration = pair.session();
    migration.query("BEGIN; ALTER TABLE public.z ADD second int DEFAULT 2").unwrap();
    let mut running = pair.start(pair.settings("a,z"));
    running
        .until(|status| status.error.as_ref().is_some_and(|it| it.contains("the copy of z waits")));
    pair.sql("INSERT INTO a VALUES (1)");
    running.until(|_| !pair.document("a", "1").is_null());
    migration
        .query("LOCK TABLE public.a NOWAIT; ALTER TABLE public.a ADD third int DEFAULT 3; COMMIT")
        .unwrap();
    pair.assert_equal();
    assert_eq!((pair.row("z", "1")["second"].as_i64(), pair.gaps().len()), (Some(2), 0));

    // A transaction that has written before the table was published is in no stream, so the copy waits for it.
    drop(running);
    pair.sql("CREATE TABLE late (id int PRIMARY KEY)");
    migration.query("BEGIN; INSERT INTO public.late VALUES (1)").unwrap();
    let mut running = pair.start(pair.settings("a,z,late"));
    running.until(|status| status.error.as_ref().is_some_and(|it| it.contains("open transaction")));
    migration.query("COMMIT").unwrap();
    running.reach(Phase::Following);
    assert_eq!(pair.ops("late", "1"), "snapshot");

    // A comparison ends rather than make a migration wait.
    pair.falsify("a", "9", serde_json::json!({"id": 9}));
    let compared = compare(&pair.db, &pair.settings(""), &Progress::new(|_, _| {}), |_| {
        migration.query("SET lock_timeout = '120s'; TRUNCATE public.late").map(drop)
    });
    assert_has(compared.unwrap_err().detail(), &["given way"]);
    assert_eq!(pair.sql("SELECT count(*) FROM late"), "0");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_that_change_during_a_copy_end_as_the_table_has_them() {
    let pair = Pair::with(&format!(
        "CREATE EXTENSION citext;
        CREATE TABLE t (n int, id int, name citext, body text, PRIMARY KEY (name, id));
        INSERT INTO t SELECT 0, id, chr(65 + id % 26 + id % 2 * 32), CASE WHEN id % 30 = 0 THEN {LARGE} END
            FROM generate_series(1, 6000) id;
        CREATE INDEX ON t (id)"
    ));
    let has_ended = AtomicBool::new(false);
    let _running = thread::scope(|scope| {
        scope.spawn(|| {
            let mut session = pair.session();
            for n in (1..5000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                let id = n * 2741 % 6000;
                let large = n * 7 % 200 * 30;
                let moving = if n % 20 == 0 && n < 400 { "-id" } else { "id" };
                let statements = format!(
                    "UPDATE public.t SET n = {n}, id = {moving} WHERE id = {large}; DELETE FROM public.t WHERE id = {id} AND body IS NULL"
                );
                session.query(&statements).unwrap();
                // The pause sets the rate of the writes.
                wait::let_time_pass(Duration::from_millis(5));
            }
        });
        let running = pair.follow("t");
        pair.sql("ALTER TABLE t ALTER body TYPE text USING upper(body)");
        wait::until("the second copy has ended", || pair.events("snapshot").len() == 2);
        has_ended.store(true, Ordering::Relaxed);
        running
    });
    let (found, totals) = pair.compare();
    assert_eq!((found, totals.erased), (Vec::new(), 0), "no value is missing either");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_copy_of_large_rows_keeps_within_the_limit_for_temporary_files() {
    let pair = Pair::with(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, body text); INSERT INTO t SELECT generate_series(1, 120), {LARGE};
        ALTER DATABASE postgres SET work_mem = '1MB'; ALTER DATABASE postgres SET temp_file_limit = '1MB'"
    ));
    drop(pair.follow("t"));
    assert_eq!(pair.revisions("t").len(), 120);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_read_of_a_time_during_the_first_copy_has_a_warning() {
    let pair = Pair::with(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    // The slot must exist first, because its creation would also wait for the open transaction.
    drop(pair.follow("a"));
    let mut writer = pair.session();
    writer.query("BEGIN; INSERT INTO public.t VALUES (2)").unwrap();
    let mut running = pair.start(pair.settings("a,t"));
    running.until(|status| status.error.as_ref().is_some_and(|it| it.contains("open transaction")));
    let during = pair.now();
    let assert_warns = |text: &str| {
        let tally = QueryWarnings::default();
        let find = pair.db.collection("t").find(doc! {}).unwrap();
        assert_eq!(find.as_of(during).tallying(&tally).count().unwrap(), 0);
        let warnings = tally.take();
        assert_eq!(Vec::from_iter(warnings.iter().map(|it| &it.code)), ["before_history"]);
        assert_has(&warnings[0].message, &[text]);
    };
    assert_warns("the first copy of t has not ended");

    writer.query("COMMIT").unwrap();
    pair.cover(&mut running, "t");
    assert_warns("only begins at");
}
