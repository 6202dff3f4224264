//! A primary and a standby that change their roles.

use std::process::Command;

use blockdb_postgres::client::Address;
use blockdb_postgres::{FollowerPhase, Settings, remove};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;
use serde_json::json;

use super::{FollowFixture, FollowerHandle, SLOT_NAME, assert_contains_all};

/// The first version that copies slots to standbys.
const SLOT_SYNC_VERSION: u32 = 170_000;

impl FollowFixture {
    /// Settings with the addresses of both servers, the standby's first.
    pub fn settings_with_standby(&self, standby: &PostgresServer, tables: &str) -> Settings {
        let first = standby.port();
        let second = self.postgres.port();
        let url = format!("postgres://postgres@127.0.0.1:{first},127.0.0.1:{second}/postgres");
        Settings { address: Address::parse(&url).unwrap(), ..self.settings(tables) }
    }

    /// Makes `standby` a new standby that has the slot: by PostgreSQL's own means, or else as a copy of its files.
    pub fn rebuild_standby_with_slot(
        &self,
        standby: &mut PostgresServer,
        follower: &mut FollowerHandle,
    ) {
        standby.start_as_standby_of(&self.postgres);
        let standby_start_lsn = self.run_sql_on(standby, "SELECT pg_last_wal_replay_lsn()");
        let advance = |follower: &mut FollowerHandle| {
            self.run_sql("CHECKPOINT");
            self.catch_up(follower);
        };
        if self.server_version() >= SLOT_SYNC_VERSION {
            standby.configure(&["sync_replication_slots = on"]);
            self.restart_standby(standby);
            return wait::until("the standby has the slot", || {
                advance(follower);
                self.run_sql_on(
                    standby,
                    "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary",
                ) == "1"
            });
        }
        wait::until("the slot has passed the start of the standby", || {
            advance(follower);
            self.run_sql(&format!("SELECT restart_lsn >= '{standby_start_lsn}' FROM pg_replication_slots WHERE slot_name = '{SLOT_NAME}'")) == "t"
        });
        let flush_lsn = self.run_sql("CHECKPOINT; SELECT pg_current_wal_flush_lsn()");
        let [from, to] = [self.postgres.data_folder(), standby.folder().to_owned()];
        let copy =
            |from, to| Command::new("cp").arg("-Rp").args([from, to]).status().unwrap().success();
        // The primary can rename or delete a file of the slot while it is copied.
        wait::until("the slot is copied", || {
            copy(from.join("pg_replslot").join(SLOT_NAME), to.clone())
        });
        wait::until("the standby has caught up", || {
            self.run_sql_on(standby, &format!("SELECT pg_last_wal_replay_lsn() >= '{flush_lsn}'"))
                == "t"
        });
        standby.stop();
        assert!(copy(to.join(SLOT_NAME), standby.data_folder().join("pg_replslot")));
        self.restart_standby(standby);
    }

    /// Also waits for its stream, because a primary that shuts down sends its last WAL only to connected standbys.
    fn restart_standby(&self, standby: &mut PostgresServer) {
        standby.restart();
        let sender_state_sql =
            "SELECT state FROM pg_stat_replication WHERE application_name = 'walreceiver'";
        wait::until("the standby receives the WAL", || {
            self.run_sql_on(standby, "SELECT status FROM pg_stat_wal_receiver") == "streaming"
                && self.run_sql(sender_state_sql) == "streaming"
        });
    }

    /// Promotes the standby, and exchanges the two servers. The former primary must have ended.
    pub fn promote(&mut self, standby: &mut PostgresServer) {
        self.run_sql_on(standby, "SELECT pg_promote()");
        std::mem::swap(&mut self.postgres, standby);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_switchover_loses_nothing_and_a_fork_is_a_recorded_gap() {
    let mut fixture =
        FollowFixture::with_schema("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let mut standby = PostgresServer::start();
    standby.start_as_standby_of(&fixture.postgres);
    let mut follower =
        fixture.follow_and_catch_up_with(fixture.settings_with_standby(&standby, "t"));
    standby.stop();
    wait::until("the slot of the standby is dropped", || {
        fixture.postgres.try_psql("SELECT pg_drop_replication_slot('standby')").is_ok()
    });
    fixture.rebuild_standby_with_slot(&mut standby, &mut follower);
    fixture.run_sql("INSERT INTO t VALUES (2)");
    fixture.postgres.stop();
    follower
        .wait_until(|status| status.error.as_ref().is_some_and(|it| it.contains("is a standby")));
    fixture.promote(&mut standby);
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (3)");
    assert_eq!(
        [fixture.revision_operations("t", "2"), fixture.revision_operations("t", "3")],
        ["insert", "insert"]
    );
    assert_eq!(
        (
            fixture.tables_with_missed_changes().len(),
            fixture.follower_journal_events("failover").len()
        ),
        (0, 1),
        "{}",
        follower.logged_notes()
    );

    // The standby misses a commit that the history has. Its own WAL then passes the history's position.
    fixture.rebuild_standby_with_slot(&mut standby, &mut follower);
    standby.stop();
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (4)");
    drop(follower);
    fixture.postgres.kill();
    standby.restart();
    fixture.promote(&mut standby);
    fixture.run_sql("INSERT INTO t SELECT generate_series(100, 1000)");
    let mut follower =
        fixture.follow_and_catch_up_with(fixture.settings_with_standby(&standby, "t"));
    assert_contains_all(
        fixture.follower_journal_events("gap")[0]["reason"].as_str().unwrap(),
        &["timeline 3 forks"],
    );
    assert_eq!(fixture.revision_operations("t", "4"), "insert snapshot");
    fixture.assert_no_differences();

    // The former primary returns as it was, and is the first in the list.
    drop(follower);
    standby.restart();
    follower = fixture.follow_and_catch_up_with(Settings {
        resync: true,
        ..fixture.settings_with_standby(&standby, "t")
    });
    fixture.run_sql_and_catch_up(&mut follower, "INSERT INTO t VALUES (5)");
    assert_eq!(
        (fixture.revision_operations("t", "5"), fixture.tables_with_missed_changes().len()),
        ("insert".to_owned(), 1)
    );

    // A standby without the slot.
    drop(follower);
    fixture.postgres.configure(
        &["sync_replication_slots = off"]
            [..usize::from(fixture.server_version() >= SLOT_SYNC_VERSION)],
    );
    standby.start_as_standby_of(&fixture.postgres);
    fixture.postgres.stop();
    follower = fixture.start_follower(Settings {
        address: Address::parse(&standby.url()).unwrap(),
        ..fixture.settings("t")
    });
    follower
        .wait_until(|status| status.error.as_ref().is_some_and(|it| it.contains("is a standby")));
    fixture.promote(&mut standby);
    follower.wait_for_phase(FollowerPhase::Following);
    assert_eq!(fixture.tables_with_missed_changes(), ["t", "t"]);
    fixture.assert_no_differences();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_former_primary_leaves_no_column_and_is_used_only_on_its_own_request() {
    let mut fixture = FollowFixture::with_schema(
        "CREATE TABLE t (id int PRIMARY KEY, pw text); INSERT INTO t VALUES (1, 'SECRET')",
    );
    let mut follower = fixture.follow_and_catch_up_with(Settings {
        exclude: vec!["t.pw".into()],
        ..fixture.settings("t")
    });
    let migrate = |follower: &mut FollowerHandle, name: &str| {
        let altered_event_count = fixture.follower_journal_events("table_altered").len();
        fixture.run_sql(&format!("BEGIN; ALTER TABLE t RENAME pw TO {name}; ALTER TABLE t ADD pw text DEFAULT 'SECRET'; COMMIT"));
        follower.wait_until(|_| {
            fixture.follower_journal_events("table_altered").len() > altered_event_count
        });
        fixture.catch_up(follower);
    };
    migrate(&mut follower, "first");
    let mut other_server = PostgresServer::start();
    other_server.start_as_standby_of(&fixture.postgres);
    other_server.stop();
    migrate(&mut follower, "second");
    drop(follower);
    fixture.postgres.kill();
    other_server.restart();
    fixture.promote(&mut other_server);

    // The new column has the number of the lost one.
    fixture.run_sql("ALTER TABLE t ADD price int DEFAULT 42; ALTER TABLE t RENAME pw TO hash");
    drop(fixture.start_following("t"));
    assert_eq!(fixture.newest_row("t", "1"), json!({"id": 1, "price": 42}));

    // The right primary is down, and the former one is up.
    fixture.postgres.stop();
    other_server.restart();
    let both_servers_settings =
        Settings { resync: true, ..fixture.settings_with_standby(&other_server, "t") };
    let causes = ["earlier timeline", "cannot connect"];
    assert_contains_all(
        remove(Some(&fixture.db), &both_servers_settings).unwrap_err().detail(),
        &causes,
    );
    follower = fixture.start_follower(both_servers_settings);
    follower.wait_until(|status| status.error.is_some());
    assert_contains_all(&follower.status().error.unwrap(), &causes);
    drop(follower);
    assert_eq!(
        (
            fixture.tables_with_missed_changes().len(),
            fixture.follower_journal_events("removed").len()
        ),
        (1, 0)
    );
    fixture.postgres = other_server;
    assert_contains_all(
        &fixture.follow_with_resync("t").logged_notes(),
        &["continues with an earlier timeline"],
    );
    assert!(!json!(fixture.revisions("t")).to_string().contains("SECRET"));
}
