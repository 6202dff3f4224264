//! Random writes, migrations, outages, failovers and erasures. A trigger records each write, and the history must agree
//! with it outside of recorded gaps. `BLOCKDB_FOLLOW_SECONDS=3600` continues for an hour, and `BLOCKDB_SEED` sets the seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::proof::answer::followed::{GAPS_KEY, Gap, source_commit_time};
use blockdb::{Code, EraseOptions, ErasedRevisions, Timestamp};
use blockdb_postgres::client::Connection;
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

use super::{FollowFixture, FollowerHandle, LARGE_TEXT_SQL};

/// Each write gives `n` a new number. The application leaves the rows of `a` from 1000 on alone.
const SCHEMA: &str = "CREATE SCHEMA audit; CREATE TABLE audit.writes (n bigint, name text, at timestamptz);
    CREATE FUNCTION audit.note() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO audit.writes VALUES (NEW.n, TG_TABLE_NAME, clock_timestamp()); RETURN NULL; END';
    CREATE TABLE a (id int PRIMARY KEY, n bigint, body text, v int DEFAULT 0); CREATE TABLE b (LIKE a INCLUDING ALL);
    INSERT INTO a SELECT generate_series(1000, 2500), 0;
    CREATE TRIGGER note AFTER INSERT OR UPDATE ON a FOR EACH ROW EXECUTE FUNCTION audit.note();
    CREATE TRIGGER note AFTER INSERT OR UPDATE ON b FOR EACH ROW EXECUTE FUNCTION audit.note();
    CREATE TABLE c0 (id int PRIMARY KEY); INSERT INTO c0 VALUES (0)";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Nothing,
    RestartFollower,
    KillPostgres,
    Switchover,
    LossyFailover,
}

/// The first rounds have each fault once.
const FAULTS: [Fault; 5] = [
    Fault::Nothing,
    Fault::RestartFollower,
    Fault::KillPostgres,
    Fault::Switchover,
    Fault::LossyFailover,
];

struct RandomizedTest {
    fixture: FollowFixture,
    standby: PostgresServer,
    rng: SeededRng,
    write_counter: AtomicU64,
    /// The number in the present name of the third table.
    rename_count: u64,
    erased_keys: Vec<String>,
}

/// Writes until `has_ended`. No statement may fail.
fn run_writer(
    mut session: Connection,
    mut rng: SeededRng,
    write_counter: &AtomicU64,
    has_ended: &AtomicBool,
) {
    while !has_ended.load(Ordering::Relaxed) {
        let table = ["public.a", "public.b"][rng.next_below(2) as usize];
        let id = rng.next_below(40);
        let n = write_counter.fetch_add(1, Ordering::Relaxed);
        let statement = match rng.next_below(8) {
            0 => format!("DELETE FROM {table} WHERE id = {id}"),
            1 => format!(
                "DELETE FROM {table} WHERE id = {}; UPDATE {table} SET id = id + 1, n = {n} WHERE id = {id}",
                id + 1
            ),
            2..=4 => format!("UPDATE {table} SET n = {n} WHERE id = {id}"),
            _ => format!(
                "INSERT INTO {table} (id, n, body) VALUES ({id}, {n}, {LARGE_TEXT_SQL} || {n}) \
                 ON CONFLICT (id) DO UPDATE SET n = {n}, body = excluded.body"
            ),
        };
        session.query(&statement).unwrap();
        // The pause sets the rate of the writes.
        wait::let_time_pass(Duration::from_millis(10));
    }
}

impl RandomizedTest {
    fn random_migration_sql(&mut self) -> String {
        let table = ["a", "b"][self.rng.next_below(2) as usize];
        let name_number = self.rng.next_below(3);
        match self.rng.next_below(8) {
            0 => format!(
                "ALTER TABLE {table} ADD IF NOT EXISTS x{name_number} int DEFAULT {}",
                self.rng.next_below(99)
            ),
            1 => format!("ALTER TABLE {table} DROP IF EXISTS x{name_number}"),
            2 => format!(
                "ALTER TABLE {table} ALTER v TYPE int USING CASE WHEN id % 50 = 0 THEN v + 1 ELSE v END"
            ),
            3 => format!("ALTER TABLE {table} ALTER body TYPE text USING reverse(body)"),
            4 => format!("VACUUM FULL {table}"),
            5 => "TRUNCATE b".to_owned(),
            6 => format!(
                "DROP TABLE IF EXISTS d{name_number}; CREATE TABLE d{name_number} (id int PRIMARY KEY); INSERT INTO d{name_number} VALUES ({})",
                self.rng.next_below(9)
            ),
            _ => {
                self.rename_count += 1;
                let (old, new) = (self.rename_count - 1, self.rename_count);
                format!("ALTER TABLE c{old} RENAME TO c{new}; UPDATE c{new} SET id = {new}")
            }
        }
    }

    /// Runs migrations while the application writes.
    fn run_migrations_during_writes(&mut self, count: usize) {
        let steps: Vec<_> =
            (0..count).map(|_| (self.random_migration_sql(), self.rng.next_below(700))).collect();
        let has_ended = &AtomicBool::new(false);
        let rng = SeededRng::new(self.rng.next_u64());
        let session = self.fixture.connect();
        let write_counter = &self.write_counter;
        let initial_write_number = write_counter.load(Ordering::Relaxed);
        thread::scope(|scope| {
            scope.spawn(move || run_writer(session, rng, write_counter, has_ended));
            wait::until("the application writes", || {
                write_counter.load(Ordering::Relaxed) > initial_write_number + 20
            });
            let outcome = steps.iter().try_for_each(|(statement, pause_ms)| {
                // The moment of a migration is random.
                wait::let_time_pass(Duration::from_millis(*pause_ms));
                self.fixture.postgres.try_psql(statement).map(drop)
            });
            has_ended.store(true, Ordering::Relaxed);
            outcome.unwrap();
        });
    }

    fn inject_fault(&mut self, fault: Fault, mut follower: FollowerHandle) -> FollowerHandle {
        if matches!(fault, Fault::Switchover | Fault::LossyFailover) {
            self.fixture.rebuild_standby_with_slot(&mut self.standby, &mut follower);
        }
        self.run_migrations_during_writes(2);
        match fault {
            Fault::Nothing => {}
            Fault::RestartFollower => {
                self.fixture.run_sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'blockdb'");
                drop(follower);
                self.run_migrations_during_writes(2);
                return self
                    .fixture
                    .start_follower(self.fixture.settings_with_standby(&self.standby, "public.*"));
            }
            Fault::KillPostgres => {
                self.fixture.postgres.kill();
                self.fixture.postgres.restart();
            }
            Fault::Switchover => {
                self.fixture.postgres.stop();
                self.fixture.promote(&mut self.standby);
            }
            Fault::LossyFailover => {
                let flushed_lsn = self.fixture.run_sql("SELECT pg_current_wal_flush_lsn()");
                wait::until("the standby has caught up", || {
                    self.standby
                        .psql(&format!("SELECT pg_last_wal_replay_lsn() >= '{flushed_lsn}'"))
                        == "t"
                });
                self.standby.stop();
                self.run_migrations_during_writes(0);
                self.fixture.postgres.kill();
                self.standby.restart();
                self.fixture.promote(&mut self.standby);
            }
        }
        follower
    }

    fn erase_random_key(&mut self) {
        let key = (1000 + self.rng.next_below(1500)).to_string();
        if !self.erased_keys.contains(&key) {
            let erase_options = EraseOptions {
                revisions: ErasedRevisions::All,
                reason: "request".into(),
                ..Default::default()
            };
            self.fixture.db.collection("a").erase(&[key.as_str()], &erase_options).unwrap();
            self.erased_keys.push(key);
        }
    }

    /// The values of `n` from `first_write_number` on that only the trigger has, or only the history of a table after `leaf_count_before`
    /// leaves, and that no gap explains.
    fn unexplained_mismatches(
        &self,
        table: &str,
        first_write_number: u64,
        leaf_count_before: u64,
    ) -> Vec<u64> {
        let written = self.fixture.run_sql(&format!(
            "SELECT n || ' ' || (extract(epoch FROM at) * 1000000)::bigint FROM audit.writes \
             WHERE n >= {first_write_number} AND name = '{table}'"
        ));
        let written = written.lines().map(|line| line.split_once(' ').unwrap());
        let mut unmatched: BTreeMap<u64, Timestamp> = written
            .map(|(n, time_us)| {
                (n.parse().unwrap(), Timestamp::from_micros(time_us.parse().unwrap()))
            })
            .collect();
        let collection = self.fixture.db.collection(table);
        let mut stored = BTreeSet::new();
        for record in collection.revisions(leaf_count_before - 1, None).unwrap() {
            let record = record.unwrap();
            let revision = super::document_json(&record);
            if let Some(n) =
                revision["n"].as_u64().filter(|_| revision["_change"]["op"] != "snapshot")
            {
                assert!(stored.insert(n), "{n} is stored twice");
                if unmatched.remove(&n).is_none() {
                    unmatched.insert(n, source_commit_time(&record.document).unwrap().unwrap());
                }
            }
        }
        let gaps = collection.get(GAPS_KEY).unwrap();
        let gaps = gaps.map_or(Vec::new(), |it| Gap::list_from_record(&it.document).unwrap());
        unmatched.retain(|_, time| !gaps.iter().any(|gap| gap.overlaps(*time, *time)));
        unmatched.into_keys().collect()
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_history_agrees_with_a_trigger_outside_of_recorded_gaps() {
    let env_number =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = env_number("BLOCKDB_SEED", 1);
    let seconds = env_number("BLOCKDB_FOLLOW_SECONDS", 0);
    let fixture = FollowFixture::with_schema(&format!("{SCHEMA}; INSERT INTO b VALUES (1000, 0)"));
    let standby = PostgresServer::start();
    let mut test = RandomizedTest {
        fixture,
        standby,
        rng: SeededRng::new(seed),
        write_counter: 1.into(),
        rename_count: 0,
        erased_keys: Vec::new(),
    };
    test.standby.stop();
    let mut follower = test
        .fixture
        .follow_and_catch_up_with(test.fixture.settings_with_standby(&test.standby, "public.*"));
    let started_at = Instant::now();
    for round in
        (0..).take_while(|round| *round < FAULTS.len() || started_at.elapsed().as_secs() < seconds)
    {
        let fault = FAULTS.get(round).copied().unwrap_or(FAULTS[test.rng.next_below(5) as usize]);
        println!("seed {seed}, round {round}: {fault:?}");
        let gap_count = |fixture: &FollowFixture| {
            fixture
                .tables_with_missed_changes()
                .iter()
                .filter(|table| ["a", "b"].contains(&table.as_str()))
                .count()
        };
        let first_write_number = test.write_counter.load(Ordering::Relaxed);
        let gaps_before = gap_count(&test.fixture);
        test.erase_random_key();
        let leaf_counts =
            ["a", "b"].map(|name| test.fixture.db.collection(name).describe().unwrap().size);
        follower = test.inject_fault(fault, follower);
        test.run_migrations_during_writes(1);
        test.fixture.catch_up(&mut follower);

        let (differences, totals) = test.fixture.compare_with_source();
        assert_eq!(
            (differences, totals.erased),
            (Vec::new(), test.erased_keys.len() as u64),
            "{}",
            follower.logged_notes()
        );
        for (name, size) in ["a", "b"].into_iter().zip(leaf_counts) {
            assert_eq!(
                test.unexplained_mismatches(name, first_write_number, size),
                [0; 0],
                "{}",
                follower.logged_notes()
            );
        }
        if gap_count(&test.fixture) != gaps_before {
            assert_eq!(fault, Fault::LossyFailover, "{}", follower.logged_notes());
        }
        for key in &test.erased_keys {
            assert_eq!(test.fixture.db.collection("a").get(key).unwrap_err().code(), Code::Erased);
        }
    }
}
