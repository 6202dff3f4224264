//! Random writes, migrations, renames, swaps, stops, failovers and erasures on a PostgreSQL with an audit trigger. Earlier states, differences and
//! evidence equal the trigger's table, or have a warning that covers the difference. They have none where nothing has happened.
//! No warning excuses that a user is named for a change that the trigger does not have.
//! `BLOCKDB_SEED` is the first seed, and `BLOCKDB_SEEDS` their number.

mod answers;
mod audit;

use std::collections::BTreeSet;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{IndexOptions, Timestamp};
use blockdb_postgres::Settings;
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

use self::answers::QueryChecker;
use self::audit::AuditLog;
use super::reading::erase_all_revisions_options;
use super::{FollowFixture, FollowerHandle, JOURNAL_NAME, LARGE_TEXT_SQL, SLOT_NAME};

const ROUNDS: usize = 6;
const KEY_COUNT: u64 = 12;
/// Marks a round in `OracleTest::allowed_warnings` in which the trigger's table has lost commits that the history has.
const LOST_COMMITS: &str = "lost commits";
/// Each write gives `n` a new value, and no migration changes it.
const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, n int, v int DEFAULT 1, note text DEFAULT 'a', body text); CREATE TABLE other (id serial PRIMARY KEY)";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Nothing,
    FollowerStopped,
    LostSlot,
    PostgresCrash,
    Switchover,
    LossyFailover,
}

/// A time between two transactions, and the round in which it lies.
struct StepTime {
    time: Timestamp,
    round: usize,
}

struct OracleTest {
    fixture: FollowFixture,
    standby: PostgresServer,
    rng: SeededRng,
    /// The moment after each step.
    step_times: Vec<StepTime>,
    /// The codes of the warnings for which each round gives a reason.
    allowed_warnings: Vec<BTreeSet<&'static str>>,
    /// The application does not write them again.
    erased_keys: BTreeSet<String>,
}

impl Drop for OracleTest {
    /// A seed does not decide the timing, so a failure prints all that the follower has stored.
    fn drop(&mut self) {
        for name in ["t", JOURNAL_NAME].into_iter().filter(|_| std::thread::panicking()) {
            for record in self
                .fixture
                .db
                .collection(name)
                .revisions(None, None)
                .into_iter()
                .flatten()
                .flatten()
            {
                println!(
                    "{name} {} {}: {}",
                    record.timestamp,
                    record.key,
                    record.document.to_json()
                );
            }
        }
    }
}

impl OracleTest {
    fn settings(&self) -> Settings {
        self.fixture.settings_with_standby(&self.standby, "public.*")
    }

    fn allow_warning(&mut self, code: &'static str) {
        self.allowed_warnings.last_mut().unwrap().insert(code);
    }

    fn random_key(&mut self) -> u64 {
        std::iter::repeat_with(|| self.rng.next_below(KEY_COUNT))
            .find(|id| !self.erased_keys.contains(&id.to_string()))
            .unwrap()
    }

    fn random_write_sql(&mut self) -> String {
        let id = self.random_key();
        let other = self.random_key();
        let n = self.step_times.len();
        let statement = match self.rng.next_below(11) {
            0 => format!("DELETE FROM t WHERE id = {id}"),
            1 => {
                format!(
                    "UPDATE t SET id = {other}, n = {n} WHERE id = {id} AND NOT EXISTS (SELECT FROM t WHERE id = {other})"
                )
            }
            2 => "INSERT INTO other DEFAULT VALUES".to_owned(),
            3 => format!("UPDATE t SET n = {n}, v = v + 1000 WHERE id = {id}"),
            9 => format!("UPDATE t SET n = {n}, body = {LARGE_TEXT_SQL} || {n} WHERE id = {id}"),
            // The provable index cannot hold this note.
            10 => format!("UPDATE t SET n = {n}, note = repeat('x', 1100) || {n} WHERE id = {id}"),
            4 | 5 => format!("UPDATE t SET n = {n} WHERE id IN ({id}, {other})"),
            _ => format!(
                "INSERT INTO t (id, n) VALUES ({id}, {n}) ON CONFLICT (id) DO UPDATE SET n = {n}, note = 'b{n}'"
            ),
        };
        let user = ["ada", "bob", "eve"][self.rng.next_below(3) as usize];
        format!(
            r#"SET LOCAL audit.author = {user}; SELECT pg_logical_emit_message(true, 'blockdb', '{{"user": "{user}"}}'); {statement}"#
        )
    }

    fn random_migration_sql(&mut self) -> String {
        self.allow_warning("migration");
        let column_number = self.rng.next_below(2);
        let n = self.step_times.len();
        let change = match self.rng.next_below(9) {
            0 | 1 => format!("ADD IF NOT EXISTS x{column_number} int DEFAULT {n}"),
            2 => format!("ADD IF NOT EXISTS x{column_number} int"),
            3 | 4 => format!("DROP IF EXISTS x{column_number}"),
            5 => format!(
                "ALTER v TYPE {} USING v + id % 2",
                ["int", "bigint"][column_number as usize]
            ),
            6 | 7 => "ALTER body TYPE text USING body || 'm'".to_owned(),
            _ => "ALTER note TYPE text USING note || 'm'".to_owned(),
        };
        format!("ALTER TABLE t {change}; {}", audit::AUDIT_ALL_ROWS_SQL)
    }

    fn run_step(&mut self, statements: &str) {
        let step = self.step_times.len();
        self.fixture
            .run_sql(&format!("BEGIN; SET LOCAL audit.step = {step}; {statements}; COMMIT"));
        let time = self.fixture.postgres_now();
        println!("step {step} before {time}: {statements}");
        self.step_times.push(StepTime { time, round: self.allowed_warnings.len() - 1 });
    }

    fn run_random_steps(&mut self, should_migrate: bool) {
        for _ in 0..4 + self.rng.next_below(8) {
            let statements = if should_migrate && self.rng.next_below(6) == 0 {
                self.random_migration_sql()
            } else {
                self.random_write_sql()
            };
            self.run_step(&statements);
        }
        match self.rng.next_below(16) {
            0 => self.write_under_another_name(),
            1 => self.swap_table(),
            _ => {}
        }
    }

    /// A view with the old name serves the application for a while.
    fn write_under_another_name(&mut self) {
        self.run_step("ALTER TABLE t RENAME TO renamed; CREATE VIEW t AS TABLE renamed");
        for _ in 0..3 {
            let statements = self.random_write_sql();
            self.run_step(&statements);
        }
        self.run_step("DROP VIEW t; ALTER TABLE renamed RENAME TO t");
    }

    fn swap_table(&mut self) {
        self.allow_warning("gap");
        self.run_step(&format!(
            "CREATE TABLE t_new (LIKE t INCLUDING ALL); INSERT INTO t_new TABLE t; DROP TABLE t; \
             ALTER TABLE t_new RENAME TO t; {}",
            audit::TRIGGER_SQL
        ));
    }

    /// The erasure does not wait for the follower.
    fn sometimes_erase(&mut self) {
        if self.rng.next_below(8) != 0 {
            return;
        }
        let key = self.random_key().to_string();
        // The follower can have to skip a change of the row.
        self.allow_warning("gap");
        let t = self.fixture.db.collection("t");
        println!("erasure of {key}");
        t.erase(&[key.as_str()], &erase_all_revisions_options()).unwrap();
        self.erased_keys.insert(key);
    }

    fn run_round(&mut self, mut follower: FollowerHandle) -> FollowerHandle {
        let fault = match self.rng.next_below(12) {
            0..=4 => Fault::Nothing,
            5..=7 => Fault::FollowerStopped,
            8 => Fault::LostSlot,
            9 => Fault::PostgresCrash,
            10 => Fault::Switchover,
            _ => Fault::LossyFailover,
        };
        println!("round {}: {fault:?}", self.allowed_warnings.len());
        self.allowed_warnings.push(BTreeSet::new());
        if matches!(fault, Fault::Switchover | Fault::LossyFailover) {
            self.fixture.rebuild_standby_with_slot(&mut self.standby, &mut follower);
        }
        let should_migrate = self.rng.next_below(2) == 0;
        self.run_random_steps(should_migrate);
        self.sometimes_erase();
        match fault {
            Fault::Nothing => {}
            Fault::FollowerStopped | Fault::LostSlot => {
                drop(follower);
                self.fixture.wait_for_slot_release();
                self.run_random_steps(should_migrate);
                self.sometimes_erase();
                self.check_while_behind();
                let resync = fault == Fault::LostSlot;
                if resync {
                    self.allow_warning("gap");
                    self.fixture
                        .run_sql(&format!("SELECT pg_drop_replication_slot('{SLOT_NAME}')"));
                }
                follower = self.fixture.start_follower(Settings { resync, ..self.settings() });
            }
            Fault::PostgresCrash => {
                self.fixture.postgres.kill();
                self.fixture.postgres.restart();
            }
            Fault::Switchover => {
                self.fixture.postgres.stop();
                self.fixture.promote(&mut self.standby);
            }
            Fault::LossyFailover => self.fail_over_losing_commits(should_migrate),
        }
        self.run_random_steps(should_migrate);
        // Until the follower has seen the new primary, nothing can know that commits are lost.
        if fault != Fault::LossyFailover {
            self.check_while_behind();
        }
        self.fixture.wait_until_history_is_complete(&mut follower, "t");
        follower
    }

    fn fail_over_losing_commits(&mut self, should_migrate: bool) {
        self.allow_warning("gap");
        self.allow_warning(LOST_COMMITS);
        let end = self.fixture.run_sql("SELECT pg_current_wal_flush_lsn()");
        wait::until("the standby has caught up", || {
            self.fixture
                .run_sql_on(&self.standby, &format!("SELECT pg_last_wal_replay_lsn() >= '{end}'"))
                == "t"
        });
        self.standby.stop();
        self.run_random_steps(should_migrate);
        self.fixture.postgres.kill();
        self.standby.restart();
        self.fixture.promote(&mut self.standby);
    }

    fn check_while_behind(&mut self) {
        self.allow_warning("follower_behind");
        self.check_query_results(self.step_times.len().saturating_sub(20), 3);
        self.allowed_warnings.last_mut().unwrap().remove("follower_behind");
    }

    /// Checks the state after each step from `first_step` on, and a number of random `period_count` between them.
    fn check_query_results(&mut self, first_step: usize, period_count: usize) {
        let mut rng = SeededRng::new(self.rng.next_u64());
        let end = self.step_times.len();
        let checker =
            QueryChecker { audit: AuditLog::read(&self.fixture, &self.erased_keys), test: self };
        (first_step..end).for_each(|step| checker.check_state(step));
        for _ in 0..period_count {
            let after = first_step + rng.next_below((end - first_step - 1) as u64) as usize;
            let length_max = [5, 20, 200][rng.next_below(3) as usize];
            let until = (end - 1).min(after + 1 + rng.next_below(length_max) as usize);
            checker.check_diff(after, until);
            checker.check_evidence(after, until);
        }
    }
}

fn run(seed: u64) {
    println!("BLOCKDB_SEED={seed}");
    let initial_rows_sql = format!(
        "SET audit.step = 0; SET audit.author = ada; \
         INSERT INTO t (id, n, body) SELECT id, 0, CASE WHEN id % 2 = 0 THEN {LARGE_TEXT_SQL} END FROM generate_series(0, {KEY_COUNT}) id"
    );
    let mut test = OracleTest {
        fixture: FollowFixture::with_schema(&format!(
            "{SCHEMA}; {}; {}; {initial_rows_sql}",
            audit::SCHEMA,
            audit::TRIGGER_SQL
        )),
        standby: PostgresServer::new_unstarted(),
        rng: SeededRng::new(seed),
        step_times: Vec::new(),
        allowed_warnings: vec![BTreeSet::new()],
        erased_keys: BTreeSet::new(),
    };
    test.fixture.sql_sessions = Some(Default::default());
    let mut follower = test.fixture.follow_and_catch_up_with(test.settings());
    test.step_times.push(StepTime {
        time: test.fixture.wait_until_history_is_complete(&mut follower, "t"),
        round: 0,
    });
    let t = test.fixture.db.collection("t");
    t.create_index("by_note", &["note"], IndexOptions::default()).unwrap();
    t.make_provable("by_note", None).unwrap();
    for _ in 0..ROUNDS {
        follower = test.run_round(follower);
    }
    test.check_query_results(0, 25);
    test.fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn answers_equal_an_audit_trigger_or_have_a_warning_that_covers_the_difference() {
    let env_number =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = env_number("BLOCKDB_SEED", 1);
    let count: u64 = env_number("BLOCKDB_SEEDS", 3);
    // A seed mostly waits for its servers.
    const THREADS: usize = 4;
    let failed_seeds_from = |start| {
        Vec::from_iter(
            (start..first + count)
                .step_by(THREADS)
                .filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()),
        )
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            (first..).take(THREADS).map(|start| scope.spawn(move || failed_seeds_from(start))),
        );
        threads.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "repeat with BLOCKDB_SEEDS=1 and a BLOCKDB_SEED of {failed:?}");
}
