//! A primary and a standby that change their roles.

use std::process::Command;

use blockdb_postgres::client::Address;
use blockdb_postgres::{Phase, Settings, remove};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;
use serde_json::json;

use super::{Pair, Running, SLOT, assert_has};

/// The first version that copies slots to standbys.
const SYNC_VERSION: u32 = 170_000;

impl Pair {
    /// Settings with the addresses of both servers, the standby's first.
    pub fn listing(&self, standby: &PostgresServer, tables: &str) -> Settings {
        let first = standby.port();
        let second = self.postgres.port();
        let url = format!("postgres://postgres@127.0.0.1:{first},127.0.0.1:{second}/postgres");
        Settings { address: Address::parse(&url).unwrap(), ..self.settings(tables) }
    }

    /// Makes `standby` a new standby that has the slot: by PostgreSQL's own means, or else as a copy of its files.
    pub fn equip(&self, standby: &mut PostgresServer, running: &mut Running) {
        standby.replicate(&self.postgres);
        let begin = self.sql_on(standby, "SELECT pg_last_wal_replay_lsn()");
        let advance = |running: &mut Running| {
            self.sql("CHECKPOINT");
            self.catch_up(running);
        };
        if self.version() >= SYNC_VERSION {
            standby.configure(&["sync_replication_slots = on"]);
            self.restart_standby(standby);
            return wait::until("the standby has the slot", || {
                advance(running);
                self.sql_on(
                    standby,
                    "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary",
                ) == "1"
            });
        }
        wait::until("the slot has passed the start of the standby", || {
            advance(running);
            self.sql(&format!("SELECT restart_lsn >= '{begin}' FROM pg_replication_slots WHERE slot_name = '{SLOT}'")) == "t"
        });
        let end = self.sql("CHECKPOINT; SELECT pg_current_wal_flush_lsn()");
        let [from, to] = [self.postgres.data(), standby.folder().to_owned()];
        let copy =
            |from, to| Command::new("cp").arg("-Rp").args([from, to]).status().unwrap().success();
        // The primary can rename or delete a file of the slot while it is copied.
        wait::until("the slot is copied", || copy(from.join("pg_replslot").join(SLOT), to.clone()));
        wait::until("the standby has caught up", || {
            self.sql_on(standby, &format!("SELECT pg_last_wal_replay_lsn() >= '{end}'")) == "t"
        });
        standby.stop();
        assert!(copy(to.join(SLOT), standby.data().join("pg_replslot")));
        self.restart_standby(standby);
    }

    /// Also waits for its stream, because a primary that shuts down sends its last WAL only to connected standbys.
    fn restart_standby(&self, standby: &mut PostgresServer) {
        standby.restart();
        let state = "SELECT state FROM pg_stat_replication WHERE application_name = 'walreceiver'";
        wait::until("the standby receives the WAL", || {
            self.sql_on(standby, "SELECT status FROM pg_stat_wal_receiver") == "streaming"
                && self.sql(state) == "streaming"
        });
    }

    /// Promotes the standby, and exchanges the two servers. The former primary must have ended.
    pub fn promote(&mut self, standby: &mut PostgresServer) {
        self.sql_on(standby, "SELECT pg_promote()");
        std::mem::swap(&mut self.postgres, standby);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_switchover_loses_nothing_and_a_fork_is_a_recorded_gap() {
    let mut pair = Pair::with("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let mut standby = PostgresServer::start();
    standby.replicate(&pair.postgres);
    let mut running = pair.follow_with(pair.listing(&standby, "t"));
    standby.stop();
    wait::until("the slot of the standby is dropped", || {
        pair.postgres.try_psql("SELECT pg_drop_replication_slot('standby')").is_ok()
    });
    pair.equip(&mut standby, &mut running);
    pair.sql("INSERT INTO t VALUES (2)");
    pair.postgres.stop();
    running.until(|status| status.error.as_ref().is_some_and(|it| it.contains("is a standby")));
    pair.promote(&mut standby);
    pair.change(&mut running, "INSERT INTO t VALUES (3)");
    assert_eq!([pair.ops("t", "2"), pair.ops("t", "3")], ["insert", "insert"]);
    assert_eq!((pair.gaps().len(), pair.events("failover").len()), (0, 1), "{}", running.notes());

    // The standby misses a commit that the history has. Its own WAL then passes the history's position.
    pair.equip(&mut standby, &mut running);
    standby.stop();
    pair.change(&mut running, "INSERT INTO t VALUES (4)");
    drop(running);
    pair.postgres.kill();
    standby.restart();
    pair.promote(&mut standby);
    pair.sql("INSERT INTO t SELECT generate_series(100, 1000)");
    let mut running = pair.follow_with(pair.listing(&standby, "t"));
    assert_has(pair.events("gap")[0]["reason"].as_str().unwrap(), &["timeline 3 forks"]);
    assert_eq!(pair.ops("t", "4"), "insert snapshot");
    pair.assert_equal();

    // The former primary returns as it was, and is the first in the list.
    drop(running);
    standby.restart();
    running = pair.follow_with(Settings { resync: true, ..pair.listing(&standby, "t") });
    pair.change(&mut running, "INSERT INTO t VALUES (5)");
    assert_eq!((pair.ops("t", "5"), pair.gaps().len()), ("insert".to_owned(), 1));

    // A standby without the slot.
    drop(running);
    pair.postgres.configure(
        &["sync_replication_slots = off"][..usize::from(pair.version() >= SYNC_VERSION)],
    );
    standby.replicate(&pair.postgres);
    pair.postgres.stop();
    running = pair
        .start(Settings { address: Address::parse(&standby.url()).unwrap(), ..pair.settings("t") });
    running.until(|status| status.error.as_ref().is_some_and(|it| it.contains("is a standby")));
    pair.promote(&mut standby);
    running.reach(Phase::Following);
    assert_eq!(pair.gaps(), ["t", "t"]);
    pair.assert_equal();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_former_primary_leaves_no_column_and_is_used_only_on_its_own_request() {
    let mut pair = Pair::with(
        "CREATE TABLE t (id int PRIMARY KEY, pw text); INSERT INTO t VALUES (1, 'SECRET')",
    );
    let mut running =
        pair.follow_with(Settings { exclude: vec!["t.pw".into()], ..pair.settings("t") });
    let migrate = |running: &mut Running, name: &str| {
        let events = pair.events("table_altered").len();
        pair.sql(&format!("BEGIN; ALTER TABLE t RENAME pw TO {name}; ALTER TABLE t ADD pw text DEFAULT 'SECRET'; COMMIT"));
        running.until(|_| pair.events("table_altered").len() > events);
        pair.catch_up(running);
    };
    migrate(&mut running, "first");
    let mut other = PostgresServer::start();
    other.replicate(&pair.postgres);
    other.stop();
    migrate(&mut running, "second");
    drop(running);
    pair.postgres.kill();
    other.restart();
    pair.promote(&mut other);

    // The new column has the number of the lost one.
    pair.sql("ALTER TABLE t ADD price int DEFAULT 42; ALTER TABLE t RENAME pw TO hash");
    drop(pair.follow("t"));
    assert_eq!(pair.row("t", "1"), json!({"id": 1, "price": 42}));

    // The right primary is down, and the former one is up.
    pair.postgres.stop();
    other.restart();
    let both = Settings { resync: true, ..pair.listing(&other, "t") };
    let causes = ["earlier timeline", "cannot connect"];
    assert_has(remove(Some(&pair.db), &both).unwrap_err().detail(), &causes);
    running = pair.start(both);
    running.until(|status| status.error.is_some());
    assert_has(&running.status().error.unwrap(), &causes);
    drop(running);
    assert_eq!((pair.gaps().len(), pair.events("removed").len()), (1, 0));
    pair.postgres = other;
    assert_has(&pair.resync("t").notes(), &["continues with an earlier timeline"]);
    assert!(!json!(pair.revisions("t")).to_string().contains("SECRET"));
}
