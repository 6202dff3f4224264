//! Random writes, migrations, stops, failovers and erasures on a PostgreSQL with an audit trigger. Earlier states, differences and
//! evidence equal the trigger's table, or have a warning that covers the difference. They have none where nothing has happened.
//! `BLOCKDB_SEED` is the first seed, and `BLOCKDB_SEEDS` their number.

mod answers;
mod audit;

use std::collections::BTreeSet;

use blockdb::Timestamp;
use blockdb::internals::host::simulated::SeededRng;
use blockdb_postgres::Settings;
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

use self::answers::Answers;
use self::audit::Audit;
use super::reading::all_revisions;
use super::{JOURNAL, Pair, Running, SLOT};

const ROUNDS: usize = 6;
const KEYS: u64 = 12;
/// Each write gives `n` a new value, and no migration changes it.
const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, n int, v int DEFAULT 1, note text DEFAULT 'a'); CREATE TABLE other (id serial PRIMARY KEY)";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Nothing,
    Stop,
    LostSlot,
    Crash,
    Switchover,
    LossyFailover,
}

/// A time between two transactions.
struct Moment {
    time: Timestamp,
    round: usize,
}

struct World {
    pair: Pair,
    standby: PostgresServer,
    dice: SeededRng,
    /// The moment after each step.
    moments: Vec<Moment>,
    /// The codes of the warnings for which each round gives a reason.
    causes: Vec<BTreeSet<&'static str>>,
    /// The application does not write them again.
    erased: BTreeSet<String>,
    /// The keys whose rows may have got another key in this round.
    moved: BTreeSet<String>,
}

impl Drop for World {
    /// A seed does not decide the timing, so a failure prints all that the follower has stored.
    fn drop(&mut self) {
        for name in ["t", JOURNAL].into_iter().filter(|_| std::thread::panicking()) {
            for record in
                self.pair.db.collection(name).changes(None, None).into_iter().flatten().flatten()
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

impl World {
    fn settings(&self) -> Settings {
        self.pair.listing(&self.standby, "public.*")
    }

    fn allow(&mut self, code: &'static str) {
        self.causes.last_mut().unwrap().insert(code);
    }

    fn key(&mut self) -> u64 {
        std::iter::repeat_with(|| self.dice.below(KEYS))
            .find(|id| !self.erased.contains(&id.to_string()))
            .unwrap()
    }

    fn write(&mut self) -> String {
        let id = self.key();
        let other = self.key();
        let n = self.moments.len();
        let statement = match self.dice.below(9) {
            0 => format!("DELETE FROM t WHERE id = {id}"),
            1 => {
                self.moved.insert(id.to_string());
                format!(
                    "UPDATE t SET id = {other}, n = {n} WHERE id = {id} AND NOT EXISTS (SELECT FROM t WHERE id = {other})"
                )
            }
            2 => "INSERT INTO other DEFAULT VALUES".to_owned(),
            3 => format!("UPDATE t SET n = {n}, v = v + 1000 WHERE id = {id}"),
            4 | 5 => format!("UPDATE t SET n = {n} WHERE id IN ({id}, {other})"),
            _ => format!(
                "INSERT INTO t (id, n) VALUES ({id}, {n}) ON CONFLICT (id) DO UPDATE SET n = {n}, note = 'b{n}'"
            ),
        };
        let user = ["ada", "bob", "eve"][self.dice.below(3) as usize];
        format!(
            r#"SET LOCAL audit.author = {user}; SELECT pg_logical_emit_message(true, 'blockdb', '{{"user": "{user}"}}'); {statement}"#
        )
    }

    fn migration(&mut self) -> String {
        self.allow("migration");
        let name = self.dice.below(2);
        let n = self.moments.len();
        let change = match self.dice.below(7) {
            0 | 1 => format!("ADD IF NOT EXISTS x{name} int DEFAULT {n}"),
            2 => format!("ADD IF NOT EXISTS x{name} int"),
            3 | 4 => format!("DROP IF EXISTS x{name}"),
            5 => format!("ALTER v TYPE {} USING v + id % 2", ["int", "bigint"][name as usize]),
            _ => "ALTER note TYPE text USING note || 'm'".to_owned(),
        };
        format!("ALTER TABLE t {change}; {}", audit::AFTER_MIGRATION)
    }

    fn step(&mut self, statements: &str) {
        let step = self.moments.len();
        self.pair.sql(&format!("BEGIN; SET LOCAL audit.step = {step}; {statements}; COMMIT"));
        let time = self.pair.now();
        println!("step {step} before {time}: {statements}");
        self.moments.push(Moment { time, round: self.causes.len() - 1 });
    }

    fn work(&mut self, migrates: bool) {
        for _ in 0..4 + self.dice.below(8) {
            let statements =
                if migrates && self.dice.below(6) == 0 { self.migration() } else { self.write() };
            self.step(&statements);
        }
    }

    /// The erasure does not wait for the follower.
    fn sometimes_erase(&mut self) {
        if self.dice.below(8) != 0 {
            return;
        }
        let key = self.key().to_string();
        if self.moved.contains(&key) {
            self.allow("gap");
        }
        let t = self.pair.db.collection("t");
        println!("erasure of {key}");
        t.erase(&[key.as_str()], &all_revisions()).unwrap();
        self.erased.insert(key);
    }

    fn round(&mut self, mut running: Running) -> Running {
        let trouble = match self.dice.below(12) {
            0..=4 => Trouble::Nothing,
            5..=7 => Trouble::Stop,
            8 => Trouble::LostSlot,
            9 => Trouble::Crash,
            10 => Trouble::Switchover,
            _ => Trouble::LossyFailover,
        };
        println!("round {}: {trouble:?}", self.causes.len());
        self.causes.push(BTreeSet::new());
        self.moved.clear();
        if matches!(trouble, Trouble::Switchover | Trouble::LossyFailover) {
            self.pair.equip(&mut self.standby, &mut running);
        }
        let migrates = self.dice.below(2) == 0;
        self.work(migrates);
        self.sometimes_erase();
        match trouble {
            Trouble::Nothing => {}
            Trouble::Stop | Trouble::LostSlot => {
                drop(running);
                self.pair.released();
                self.work(migrates);
                self.sometimes_erase();
                self.check_while_behind();
                let resync = trouble == Trouble::LostSlot;
                if resync {
                    self.allow("gap");
                    self.pair.sql(&format!("SELECT pg_drop_replication_slot('{SLOT}')"));
                }
                running = self.pair.start(Settings { resync, ..self.settings() });
            }
            Trouble::Crash => {
                self.pair.postgres.kill();
                self.pair.postgres.restart();
            }
            Trouble::Switchover => {
                self.pair.postgres.stop();
                self.pair.promote(&mut self.standby);
            }
            Trouble::LossyFailover => self.lose_commits(migrates),
        }
        self.work(migrates);
        // Until the follower has seen the new primary, nothing can know that commits are lost.
        if trouble != Trouble::LossyFailover {
            self.check_while_behind();
        }
        self.pair.cover(&mut running, "t");
        running
    }

    fn lose_commits(&mut self, migrates: bool) {
        self.allow("gap");
        let end = self.pair.sql("SELECT pg_current_wal_flush_lsn()");
        wait::until("the standby has caught up", || {
            self.pair.sql_on(&self.standby, &format!("SELECT pg_last_wal_replay_lsn() >= '{end}'"))
                == "t"
        });
        self.standby.stop();
        self.work(migrates);
        self.pair.postgres.kill();
        self.standby.restart();
        self.pair.promote(&mut self.standby);
    }

    fn check_while_behind(&mut self) {
        self.allow("follower_behind");
        self.check(self.moments.len().saturating_sub(20), 3);
        self.causes.last_mut().unwrap().remove("follower_behind");
    }

    /// Checks the state at each moment from `first` on, and a number of random `periods` between them.
    fn check(&mut self, first: usize, periods: usize) {
        let mut dice = SeededRng::new(self.dice.next_u64());
        let end = self.moments.len();
        let answers = Answers { audit: Audit::read(&self.pair, &self.erased), world: self };
        (first..end).for_each(|step| answers.check_state(step));
        for _ in 0..periods {
            let after = first + dice.below((end - first - 1) as u64) as usize;
            let length_max = [5, 20, 200][dice.below(3) as usize];
            let until = (end - 1).min(after + 1 + dice.below(length_max) as usize);
            answers.check_diff(after, until);
            answers.check_evidence(after, until);
        }
    }
}

fn run(seed: u64) {
    println!("BLOCKDB_SEED={seed}");
    let rows = format!(
        "SET audit.step = 0; SET audit.author = ada; INSERT INTO t SELECT generate_series(0, {KEYS}), 0"
    );
    let mut world = World {
        pair: Pair::with(&format!("{SCHEMA}; {}; {rows}", audit::SCHEMA)),
        standby: PostgresServer::without_data(),
        dice: SeededRng::new(seed),
        moments: Vec::new(),
        causes: vec![BTreeSet::new()],
        erased: BTreeSet::new(),
        moved: BTreeSet::new(),
    };
    world.pair.sessions = Some(Default::default());
    let mut running = world.pair.follow_with(world.settings());
    world.moments.push(Moment { time: world.pair.cover(&mut running, "t"), round: 0 });
    for _ in 0..ROUNDS {
        running = world.round(running);
    }
    world.check(0, 25);
    world.pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn answers_equal_an_audit_trigger_or_have_a_warning_that_covers_the_difference() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = number("BLOCKDB_SEED", 1);
    let count: u64 = number("BLOCKDB_SEEDS", 3);
    // A seed mostly waits for its servers.
    const THREADS: usize = 4;
    let failures = |start| {
        Vec::from_iter(
            (start..first + count)
                .step_by(THREADS)
                .filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()),
        )
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            (first..).take(THREADS).map(|start| scope.spawn(move || failures(start))),
        );
        threads.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "repeat with BLOCKDB_SEEDS=1 and a BLOCKDB_SEED of {failed:?}");
}
