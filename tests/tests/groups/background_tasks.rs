//! The background tasks of the nodes, at the intervals of `server/src/node/groups/group_tasks.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::internals::multi_raft::{CollectionMover, InDoubtResolver};
use blockdb::internals::shard::prepared::TxnId;
use blockdb::{Code, Result};

use crate::replica::Replica;
use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::world::{GROUPS, NODES, SimCluster, error_text, replica_nodes_of_group};

const TASK_INTERVAL_US: u64 = 500_000;
/// No transaction may stay prepared for longer after the last fault.
const PREPARED_US_MAX: u64 = 5_000_000;

/// Ignores the errors of a replica that has lost its lead.
fn ignore_lost_leadership(result: Result<()>) -> Result<()> {
    result.or_else(|error| match error.code() {
        Code::NotLeader | Code::Timeout => Ok(()),
        _ => Err(error),
    })
}

impl SimCluster {
    /// Elects the leaders of the groups other than 0, and starts the tasks for transactions.
    pub fn start_background_tasks(self: &Arc<Self>) -> CheckResult {
        GROUPS[1..].iter().try_for_each(|group| self.elect_random_leader(*group))?;
        self.spawn("chores", self.random_below(TASK_INTERVAL_US), |cluster| {
            let mut first_seen_us = BTreeMap::new();
            loop {
                cluster.run_transaction_maintenance()?;
                cluster.check_no_stuck_prepared_txns(&mut first_seen_us)?;
                cluster.scheduler.sleep_us(TASK_INTERVAL_US);
            }
        });
        Ok(())
    }

    fn run_transaction_maintenance(self: &Arc<Self>) -> CheckResult {
        for node in NODES.into_iter().filter_map(|node| self.node(node)) {
            // A branch is the part of a distributed transaction that runs in one group.
            node.router.send_branch_heartbeats();
            node.router.expire_branches();
        }
        for ((node, group), Replica { raft_group: member, in_doubt_resolver: resolver_slot, .. }) in
            self.replicas()
        {
            member.apply_committed().map_err(error_text)?;
            let Some(node) =
                self.node(node).filter(|node| InDoubtResolver::has_work(&node.router, group))
            else {
                continue;
            };
            let Some(mut resolver) = lock_ignoring_poison(&resolver_slot).take() else { continue };
            self.spawn("settle", 0, move |cluster| {
                if let Err(error) = resolver.run_once(&node.router, group) {
                    cluster.trace_event(format!("settling fails: {error}"));
                }
                *lock_ignoring_poison(&resolver_slot) = Some(resolver);
                Ok(())
            });
        }
        Ok(())
    }

    /// `first_seen_us` has the time at which each prepared transaction was first seen.
    fn check_no_stuck_prepared_txns(
        &self,
        first_seen_us: &mut BTreeMap<TxnId, u64>,
    ) -> CheckResult {
        let now_us = self.scheduler.now_us();
        let faults_end_us = lock_ignoring_poison(&self.fault_plan).faults_end_us;
        let leaders = GROUPS.into_iter().filter_map(|group| self.leader(group));
        let prepared =
            leaders.flat_map(|leader| leader.shard().two_phase_participant().prepared_txns());
        for txn in prepared.map(|it| it.params.txn) {
            let since_us = *first_seen_us.entry(txn).or_insert(now_us);
            if now_us - since_us == 3 * TASK_INTERVAL_US {
                self.count_event("left prepared");
            }
            // It may have been prepared just after one check, and may end just before the next one.
            if now_us + 2 * TASK_INTERVAL_US > since_us.max(faults_end_us) + PREPARED_US_MAX {
                return Err(format!("transaction {txn} stays prepared since {since_us}"));
            }
        }
        Ok(())
    }

    /// Lets each replica write blocks, sign, and delete collections that have left.
    pub fn run_replica_maintenance(&self) -> CheckResult {
        for group in GROUPS {
            for &node in replica_nodes_of_group(group) {
                let work = || -> blockdb::Result<()> {
                    let Some(replica) = self.open_replica(node, group)? else { return Ok(()) };
                    replica.raft_group.apply_committed()?;
                    ignore_lost_leadership(replica.shard().run_background())?;
                    if self.random_below(4) == 0 {
                        replica.shard().make_restart_point()?;
                    }
                    Ok(())
                };
                work().map_err(|error| format!("work of node {node}, group {group}: {error}"))?;
            }
        }
        Ok(())
    }

    /// Starts the tasks that moves need.
    pub fn start_mover_tasks(self: &Arc<Self>) {
        self.spawn("work", self.random_below(TASK_INTERVAL_US), |cluster| {
            loop {
                cluster.run_replica_maintenance()?;
                cluster.scheduler.sleep_us(TASK_INTERVAL_US);
            }
        });
        for node in NODES {
            self.spawn("mover", 0, move |cluster| cluster.move_collections(node));
        }
    }

    /// A former leader of group 0 can still be in a step while the next one begins.
    fn move_collections(&self, node: u64) -> CheckResult {
        let mut mover = CollectionMover::default();
        loop {
            let is_busy = match self.node(node) {
                Some(node) => {
                    if let Err(error) = node.router.delete_stray_collection_copies() {
                        self.trace_event(format!("a stray copy is not deleted: {error}"));
                    }
                    mover.advance(&node.router)
                }
                None => {
                    mover = CollectionMover::default();
                    false
                }
            };
            mover
                .stall_reasons
                .values()
                .for_each(|it| self.trace_event(format!("the move waits: {it}")));
            self.scheduler.sleep_us(if is_busy { 100 } else { 20_000 + self.random_below(80_000) });
        }
    }

    /// Ends the faults, and waits until all their effects have ended and no transaction is prepared.
    pub fn stop_faults_and_quiesce(&self) {
        self.await_clients();
        // Faults are injected only into the tasks with these names.
        lock_ignoring_poison(&self.fault_plan).faulty_task_names = &[];
        let is_quiescent = |group| {
            self.leader(group)
                .is_some_and(|it| !it.shard().two_phase_participant().has_prepared_txns())
        };
        while self.scheduler.now_us() <= lock_ignoring_poison(&self.fault_plan).faults_end_us
            || !GROUPS.into_iter().all(is_quiescent)
        {
            self.scheduler.sleep_us(100_000);
        }
    }
}
