//! Nodes whose disks are full. They refuse new records, and nothing else.

#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use blockdb::internals::access::{AuditEvent, AuditLog, AuditOutcome};
use blockdb::internals::disk::Vfs;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::{Code, CollectionOptions, Db, EraseOptions, Result, doc};
use blockdb_tests::simulation::full_disk::{
    OTHER_FILE, VOLUME_BYTES, random_text, small_volume_tuning,
};
use openraft::async_runtime::WatchReceiver;

use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster, is_transient_group_error};

impl SimCluster {
    /// Starts three servers on small volumes, with the empty collection `bulk`.
    pub fn on_small_volumes(seed: u64) -> SimCluster {
        let mut cluster = SimCluster::with_fixed_client_timeout(seed).unwrap();
        cluster.server_tuning = Some(small_volume_tuning());
        cluster.retained_log_bytes = [VOLUME_BYTES / 8, 64 << 20];
        for node in NODES {
            cluster.crash(node, None);
            cluster.machines[&node].disk.set_capacity(Some(VOLUME_BYTES));
        }
        cluster.restart_all().unwrap();
        let (_, db) = cluster.await_leader_db();
        db.create_collection("bulk", CollectionOptions::new().block_records(4)).unwrap();
        cluster
    }

    /// Fills all disks, by records or by other programs. Then reads, erases, restarts all nodes, and purges.
    pub fn live_through_full_disks(&mut self, has_other_programs: bool) {
        let (_, db) = self.await_leader_db();
        db.collection("letters").insert(("ada", doc! { "text": "secret" })).unwrap();
        let mut count = self.load(300);
        assert_eq!(count, 300);
        if has_other_programs {
            self.fill_disks(&NODES);
        }
        count += self.load(2000);
        assert!(count < 2000);
        self.check_reads(count);

        db.collection("things").hold("case", &[], None).unwrap();
        let reason = "request 17".to_owned();
        let options = EraseOptions { reason, in_background: true, ..EraseOptions::default() };
        db.collection("letters").erase(&["ada"], &options).unwrap();
        self.await_all_nodes("the erasure is complete", |db| {
            let is_erased = db.collection("letters").count().unwrap() == 0;
            is_erased && db.database().pending_removals().count == 0
        });

        NODES.into_iter().for_each(|node| self.crash(node, None));
        self.fill_disks(&NODES);
        self.restart_all().unwrap();
        self.check_reads(count);
        assert!(self.load(50) < 50);

        let (_, db) = self.await_leader_db();
        record_audit_event(&db).unwrap();
        db.drop_collection("bulk", true).unwrap();
        self.await_all_nodes("records are accepted", |db| {
            db.database().check_disk_reserve().is_ok()
        });
    }

    /// Fills the disk of one follower, which the leader does not notice. The follower restarts, and gets space later.
    pub fn outlast_full_follower(&mut self) {
        let (leader, _) = self.await_leader_db();
        let follower = NODES.into_iter().find(|node| *node != leader).unwrap();
        self.fill_disks(&[follower]);
        assert_eq!(self.load(150), 150);
        let stored_count = self.ready_db(follower).unwrap().collection("bulk").count().unwrap();
        assert!(stored_count < 150);
        assert!(self.is_leader(leader));

        self.crash(follower, None);
        self.fill_disks(&[follower]);
        self.restart_all().unwrap();
        self.await_all_nodes("all have started", |_| true);
        assert_eq!(self.load(20), 20);
        self.machines[&follower].disk.unlink(OTHER_FILE.as_ref()).unwrap();
        self.check_reads(170);
    }

    /// Writes audit events on full disks until they are refused too. The nodes still elect leaders and serve reads.
    pub fn use_up_reserves(&mut self) {
        assert_eq!(self.load(20), 20);
        let (leader, db) = self.await_leader_db();
        let refusal = (0..5000).find_map(|_| {
            self.fill_disks(&NODES);
            self.work_for_ms(100);
            record_audit_event(&db).err()
        });
        assert_eq!(refusal.unwrap().code(), Code::StorageFull);
        self.check_reads(20);

        self.crash(leader, None);
        self.await_leader_db();
        self.fill_disks(&NODES);
        self.restart_all().unwrap();
        self.check_reads(20);
        for node in NODES {
            self.machines[&node].disk.unlink(OTHER_FILE.as_ref()).unwrap();
        }
        self.work_for_ms(2000);
    }

    /// Inserts up to `count_max` records into `bulk`, and some into `things`. Returns how many of the former were
    /// accepted before the first refusal.
    fn load(&mut self, count_max: u64) -> u64 {
        let (_, db) = self.await_leader_db();
        for count in 0..count_max {
            let text = random_text(&mut self.rng);
            if let Err(error) = db.collection("bulk").insert(doc! { "text": text }) {
                assert_eq!(error.code(), Code::StorageFull, "{error}");
                return count;
            }
            if self.rng.chance(1, 4) {
                self.last_inserted_value += 1;
                let number = self.last_inserted_value;
                let key = format!("k{number}");
                match db.collection("things").insert((key.clone(), doc! { "v": number })) {
                    Err(error) if error.code() == Code::StorageFull => {}
                    outcome => {
                        self.insert_outcomes.record(&key, number, &outcome.map(drop)).unwrap()
                    }
                }
                self.work_for_ms(20);
            }
        }
        count_max
    }

    fn fill_disks(&self, nodes: &[NodeId]) {
        nodes.iter().for_each(|node| self.machines[node].disk.fill_with_file(OTHER_FILE));
    }

    /// Checks that the leader confirms a read, and that each node shows `count` records in `bulk`.
    fn check_reads(&mut self, count: u64) {
        self.await_all_nodes("all have the records", |db| {
            db.collection("bulk").count().unwrap() == count
        });
        let (leader, _) = self.await_leader_db();
        let read_index = &self.machines[&leader].running.as_ref().unwrap().read_index;
        self.runtime.handle().block_on_future(read_index.confirmed_index(None)).unwrap();
    }

    fn await_leader_db(&mut self) -> (NodeId, Db) {
        for _ in 0..RECOVERY_TIMEOUT_MS / 100 {
            if let Some(leader) = NODES.into_iter().find(|node| self.is_leader(*node)) {
                return (leader, self.ready_db(leader).unwrap().clone());
            }
            self.work_for_ms(100);
        }
        panic!("no node leads: {}", self.state_summary());
    }

    fn await_all_nodes(&mut self, condition: &str, is_true: impl Fn(&Db) -> bool) {
        for _ in 0..RECOVERY_TIMEOUT_MS / 250 {
            self.work_for_ms(250);
            if NODES.into_iter().all(|node| self.ready_db(node).is_some_and(&is_true)) {
                return;
            }
        }
        panic!("waited in vain until {condition}: {}", self.state_summary());
    }

    /// Lets time pass, and runs the background work of all nodes. Checks that none has failed.
    fn work_for_ms(&mut self, ms: u64) {
        self.advance_ms(ms).unwrap();
        for (node, machine) in &self.machines {
            let Some(running) = &machine.running else { continue };
            let raft_state = running.raft.metrics().borrow_watched().running_state.clone();
            assert!(raft_state.is_ok(), "node {node}: {raft_state:?}");
            if running.is_ready
                && let Err(error) = running.db.run_background()
            {
                let is_expected =
                    error.code() == Code::StorageFull || is_transient_group_error(&error);
                assert!(is_expected, "node {node}: {error}");
            }
        }
    }
}

fn record_audit_event(db: &Db) -> Result<()> {
    let detail = "x".repeat(1000);
    let event = AuditEvent::new(None, "login", AuditOutcome::Refused);
    AuditLog::new(db.database()).record(&AuditEvent { detail: Some(&detail), ..event })
}
