//! `compare` while the application writes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::Duration;

use blockdb_postgres::client::Address;
use blockdb_postgres::{FollowerProgress, Settings, compare};
use blockdb_test_support::wait;
use serde_json::json;

use super::{FollowFixture, assert_contains_all};

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_behind_the_stream_are_found_and_those_of_the_application_are_not() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, a int, b int); INSERT INTO t SELECT id, 0, 0 FROM generate_series(1, 2500) id";
    let fixture = FollowFixture::with_schema(schema);
    let _follower = fixture.start_following("t");
    fixture.put_forged_revision("t", "0", json!({"id": 0, "a": 0, "b": 0}));
    fixture.put_forged_revision("t", "2400", json!({"id": 2400, "a": 0}));
    fixture.put_forged_revision("t", "999", json!({"id": 999, "_change": {"ended": true}}));
    let is_comparison_done = AtomicBool::new(false);
    let results = thread::scope(|scope| {
        scope.spawn(|| {
            let mut session = fixture.connect();
            for n in (0..20_000).take_while(|_| !is_comparison_done.load(Ordering::Relaxed)) {
                let (inserted_id, deleted_id) = (5000 + n, 4997 + n);
                let statements = format!(
                    "UPDATE public.t SET a = a + 1 WHERE id IN (1, 998); INSERT INTO public.t VALUES ({inserted_id}, 0, 0);
                     DELETE FROM public.t WHERE id = {deleted_id}"
                );
                session.query(&statements).unwrap();
                // The pause sets the rate of the writes.
                wait::let_time_pass(Duration::from_millis(3));
            }
        });
        let results = [fixture.compare_with_source().0, fixture.compare_with_source().0];
        is_comparison_done.store(true, Ordering::Relaxed);
        results
    });
    for differences in results {
        assert_eq!(differences, ["Deleted t 0", "Changed t 2400 b", "Inserted t 999"]);
    }
}

/// An address that leads to `port`. No byte passes while `gate` is locked for writing, as if the client were suspended.
fn start_proxy(port: u16, gate: Arc<RwLock<()>>) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://postgres@{}/postgres", listener.local_addr().unwrap());
    let forward = move |mut from: TcpStream, mut to: TcpStream| {
        let gate = gate.clone();
        let mut bytes = [0; 4096];
        to.set_nodelay(true).unwrap();
        thread::spawn(move || {
            while let Ok(count @ 1..) = from.read(&mut bytes)
                && gate.read().is_ok()
                && to.write_all(&bytes[..count]).is_ok()
            {}
            to.shutdown(Shutdown::Both)
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            forward(client.try_clone().unwrap(), server.try_clone().unwrap());
            forward(server, client);
        }
    });
    Address::parse(&url).unwrap()
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_suspended_comparison_is_aborted_for_a_migration() {
    let fixture = FollowFixture::with_schema(
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE z (id int PRIMARY KEY)",
    );
    let _follower = fixture.start_following("a,z");
    fixture.put_forged_revision("a", "9", json!({"id": 9}));
    let gate = Arc::new(RwLock::new(()));
    let settings = Settings {
        address: start_proxy(fixture.postgres.port(), gate.clone()),
        ..fixture.settings("")
    };
    let compare_result = compare(&fixture.db, &settings, &FollowerProgress::new(|_, _| {}), |_| {
        // This statement of the comparison keeps watching for migrations while its client is suspended.
        let watcher_count_sql = "SELECT count(*) FROM pg_stat_activity \
                        WHERE wait_event = 'PgSleep' AND query LIKE '%pg_terminate_backend%'";
        wait::until("the comparison watches for migrations", || {
            fixture.run_sql(watcher_count_sql) == "1"
        });
        let _suspended = gate.write().unwrap();
        fixture.run_sql("SET lock_timeout = '120s'; ALTER TABLE z ADD v int");
        Ok(())
    });
    assert_contains_all(compare_result.unwrap_err().detail(), &["given way"]);
}
