//! Random writes, migrations, outages, failovers and erasures. A trigger records each write, and the history must agree
//! with it outside of recorded gaps. `BLOCKDB_FOLLOW_SECONDS=3600` continues for an hour, and `BLOCKDB_SEED` sets the seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::proof::answer::followed::{GAPS_KEY, Gap, committed};
use blockdb::{Code, EraseOptions, ErasedRevisions, Timestamp};
use blockdb_postgres::client::Connection;
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;

use super::{LARGE, Pair, Running};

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
enum Trouble {
    Nothing,
    EndFollower,
    KillPostgres,
    Switchover,
    LossyFailover,
}

/// The first rounds have each trouble once.
const TROUBLES: [Trouble; 5] = [
    Trouble::Nothing,
    Trouble::EndFollower,
    Trouble::KillPostgres,
    Trouble::Switchover,
    Trouble::LossyFailover,
];

struct World {
    pair: Pair,
    standby: PostgresServer,
    dice: SeededRng,
    numbers: AtomicU64,
    /// The number in the present name of the third table.
    renames: u64,
    erased: Vec<String>,
}

/// Writes until `has_ended`. No statement may fail.
fn write(
    mut session: Connection,
    mut dice: SeededRng,
    numbers: &AtomicU64,
    has_ended: &AtomicBool,
) {
    while !has_ended.load(Ordering::Relaxed) {
        let table = ["public.a", "public.b"][dice.below(2) as usize];
        let id = dice.below(40);
        let n = numbers.fetch_add(1, Ordering::Relaxed);
        let statement = match dice.below(8) {
            0 => format!("DELETE FROM {table} WHERE id = {id}"),
            1 => format!(
                "DELETE FROM {table} WHERE id = {}; UPDATE {table} SET id = id + 1, n = {n} WHERE id = {id}",
                id + 1
            ),
            2..=4 => format!("UPDATE {table} SET n = {n} WHERE id = {id}"),
            _ => format!(
                "INSERT INTO {table} (id, n, body) VALUES ({id}, {n}, {LARGE} || {n}) \
                 ON CONFLICT (id) DO UPDATE SET n = {n}, body = excluded.body"
            ),
        };
        session.query(&statement).unwrap();
        // The pause sets the rate of the writes.
        wait::let_time_pass(Duration::from_millis(10));
    }
}

impl World {
    fn migration(&mut self) -> String {
        let table = ["a", "b"][self.dice.below(2) as usize];
        let name = self.dice.below(3);
        match self.dice.below(8) {
            0 => format!(
                "ALTER TABLE {table} ADD IF NOT EXISTS x{name} int DEFAULT {}",
                self.dice.below(99)
            ),
            1 => format!("ALTER TABLE {table} DROP IF EXISTS x{name}"),
            2 => format!(
                "ALTER TABLE {table} ALTER v TYPE int USING CASE WHEN id % 50 = 0 THEN v + 1 ELSE v END"
            ),
            3 => format!("ALTER TABLE {table} ALTER body TYPE text USING reverse(body)"),
            4 => format!("VACUUM FULL {table}"),
            5 => "TRUNCATE b".to_owned(),
            6 => format!(
                "DROP TABLE IF EXISTS d{name}; CREATE TABLE d{name} (id int PRIMARY KEY); INSERT INTO d{name} VALUES ({})",
                self.dice.below(9)
            ),
            _ => {
                self.renames += 1;
                let (old, new) = (self.renames - 1, self.renames);
                format!("ALTER TABLE c{old} RENAME TO c{new}; UPDATE c{new} SET id = {new}")
            }
        }
    }

    /// Runs migrations while the application writes.
    fn work(&mut self, count: usize) {
        let steps: Vec<_> = (0..count).map(|_| (self.migration(), self.dice.below(700))).collect();
        let has_ended = &AtomicBool::new(false);
        let dice = SeededRng::new(self.dice.next_u64());
        let session = self.pair.session();
        let numbers = &self.numbers;
        let first = numbers.load(Ordering::Relaxed);
        thread::scope(|scope| {
            scope.spawn(move || write(session, dice, numbers, has_ended));
            wait::until("the application writes", || numbers.load(Ordering::Relaxed) > first + 20);
            let outcome = steps.iter().try_for_each(|(statement, pause_ms)| {
                // The moment of a migration is random.
                wait::let_time_pass(Duration::from_millis(*pause_ms));
                self.pair.postgres.try_psql(statement).map(drop)
            });
            has_ended.store(true, Ordering::Relaxed);
            outcome.unwrap();
        });
    }

    fn disturb(&mut self, trouble: Trouble, mut running: Running) -> Running {
        if matches!(trouble, Trouble::Switchover | Trouble::LossyFailover) {
            self.pair.equip(&mut self.standby, &mut running);
        }
        self.work(2);
        match trouble {
            Trouble::Nothing => {}
            Trouble::EndFollower => {
                self.pair.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'blockdb'");
                drop(running);
                self.work(2);
                return self.pair.start(self.pair.listing(&self.standby, "public.*"));
            }
            Trouble::KillPostgres => {
                self.pair.postgres.kill();
                self.pair.postgres.restart();
            }
            Trouble::Switchover => {
                self.pair.postgres.stop();
                self.pair.promote(&mut self.standby);
            }
            Trouble::LossyFailover => {
                let end = self.pair.sql("SELECT pg_current_wal_flush_lsn()");
                wait::until("the standby has caught up", || {
                    self.standby.psql(&format!("SELECT pg_last_wal_replay_lsn() >= '{end}'")) == "t"
                });
                self.standby.stop();
                self.work(0);
                self.pair.postgres.kill();
                self.standby.restart();
                self.pair.promote(&mut self.standby);
            }
        }
        running
    }

    fn erase(&mut self) {
        let key = (1000 + self.dice.below(1500)).to_string();
        if !self.erased.contains(&key) {
            let all = EraseOptions {
                revisions: ErasedRevisions::All,
                reason: "request".into(),
                ..Default::default()
            };
            self.pair.db.collection("a").erase(&[key.as_str()], &all).unwrap();
            self.erased.push(key);
        }
    }

    /// The numbers that only the trigger or only the history of a table has after `size` leaves, and that no gap explains.
    fn disagreements(&self, name: &str, first: u64, size: u64) -> Vec<u64> {
        let written = self.pair.sql(&format!(
            "SELECT n || ' ' || (extract(epoch FROM at) * 1000000)::bigint FROM audit.writes \
             WHERE n >= {first} AND name = '{name}'"
        ));
        let written = written.lines().map(|line| line.split_once(' ').unwrap());
        let mut alone: BTreeMap<u64, Timestamp> = written
            .map(|(n, at)| (n.parse().unwrap(), Timestamp::from_micros(at.parse().unwrap())))
            .collect();
        let collection = self.pair.db.collection(name);
        let mut stored = BTreeSet::new();
        for record in collection.changes(size - 1, None).unwrap() {
            let record = record.unwrap();
            let revision = super::json(&record);
            if let Some(n) =
                revision["n"].as_u64().filter(|_| revision["_change"]["op"] != "snapshot")
            {
                assert!(stored.insert(n), "{n} is stored twice");
                if alone.remove(&n).is_none() {
                    alone.insert(n, committed(&record.document).unwrap().unwrap());
                }
            }
        }
        let gaps = collection.get(GAPS_KEY).unwrap();
        let gaps = gaps.map_or(Vec::new(), |it| Gap::of_record(&it.document).unwrap());
        alone.retain(|_, time| !gaps.iter().any(|gap| gap.overlaps(*time, *time)));
        alone.into_keys().collect()
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_history_agrees_with_a_trigger_outside_of_recorded_gaps() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = number("BLOCKDB_SEED", 1);
    let seconds = number("BLOCKDB_FOLLOW_SECONDS", 0);
    let pair = Pair::with(&format!("{SCHEMA}; INSERT INTO b VALUES (1000, 0)"));
    let standby = PostgresServer::start();
    let mut world = World {
        pair,
        standby,
        dice: SeededRng::new(seed),
        numbers: 1.into(),
        renames: 0,
        erased: Vec::new(),
    };
    world.standby.stop();
    let mut running = world.pair.follow_with(world.pair.listing(&world.standby, "public.*"));
    let begun = Instant::now();
    for round in
        (0..).take_while(|round| *round < TROUBLES.len() || begun.elapsed().as_secs() < seconds)
    {
        let trouble =
            TROUBLES.get(round).copied().unwrap_or(TROUBLES[world.dice.below(5) as usize]);
        println!("seed {seed}, round {round}: {trouble:?}");
        let gaps = |pair: &Pair| {
            pair.gaps().iter().filter(|table| ["a", "b"].contains(&table.as_str())).count()
        };
        let first = world.numbers.load(Ordering::Relaxed);
        let gaps_before = gaps(&world.pair);
        world.erase();
        let sizes = ["a", "b"].map(|name| world.pair.db.collection(name).describe().unwrap().size);
        running = world.disturb(trouble, running);
        world.work(1);
        world.pair.catch_up(&mut running);

        let (found, totals) = world.pair.compare();
        assert_eq!(
            (found, totals.erased),
            (Vec::new(), world.erased.len() as u64),
            "{}",
            running.notes()
        );
        for (name, size) in ["a", "b"].into_iter().zip(sizes) {
            assert_eq!(world.disagreements(name, first, size), [0; 0], "{}", running.notes());
        }
        if gaps(&world.pair) != gaps_before {
            assert_eq!(trouble, Trouble::LossyFailover, "{}", running.notes());
        }
        for key in &world.erased {
            assert_eq!(world.pair.db.collection("a").get(key).unwrap_err().code(), Code::Erased);
        }
    }
}
