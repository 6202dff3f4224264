//! The background tasks of the nodes, at the intervals of `server/src/node/groups/background.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::internals::shard::prepared::TxnId;
use blockdb::internals::sharding::{CollectionMover, InDoubtResolver};
use blockdb::{Code, Result};

use crate::replica::Replica;
use crate::tasks::{Checked, locked};
use crate::world::{GROUPS, NODES, World, nodes_of, text};

const REGULARLY_US: u64 = 500_000;
/// No transaction may stay prepared for longer after the last fault.
const PREPARED_US_MAX: u64 = 5_000_000;

/// Ignores the errors of a replica that has lost its lead.
fn unless_deposed(done: Result<()>) -> Result<()> {
    done.or_else(|error| match error.code() {
        Code::NotLeader | Code::Timeout => Ok(()),
        _ => Err(error),
    })
}

impl World {
    /// Elects the leaders of the further groups, and starts the tasks for transactions.
    pub fn begin_chores(self: &Arc<Self>) -> Checked {
        GROUPS[1..].iter().try_for_each(|group| self.elect(*group))?;
        self.spawn("chores", self.below(REGULARLY_US), |world| {
            let mut prepared = BTreeMap::new();
            loop {
                world.look_after_transactions()?;
                world.check_prepared(&mut prepared)?;
                world.tasks.sleep(REGULARLY_US);
            }
        });
        Ok(())
    }

    fn look_after_transactions(self: &Arc<Self>) -> Checked {
        for node in NODES.into_iter().filter_map(|node| self.node(node)) {
            node.hub.send_branch_heartbeats();
            node.hub.expire_branches();
        }
        for ((node, group), Replica { member, settler, .. }) in self.replicas() {
            member.apply().map_err(text)?;
            let Some(node) =
                self.node(node).filter(|node| InDoubtResolver::has_work(&node.hub, group))
            else {
                continue;
            };
            let Some(mut taken) = locked(&settler).take() else { continue };
            self.spawn("settle", 0, move |world| {
                if let Err(error) = taken.run_once(&node.hub, group) {
                    world.note(format!("settling fails: {error}"));
                }
                *locked(&settler) = Some(taken);
                Ok(())
            });
        }
        Ok(())
    }

    /// `since` has the time at which each prepared transaction was first seen.
    fn check_prepared(&self, since: &mut BTreeMap<TxnId, u64>) -> Checked {
        let now_us = self.tasks.now_us();
        let calm_us = locked(&self.plan).calm_us;
        let leaders = GROUPS.into_iter().filter_map(|group| self.leader(group));
        let prepared = leaders.flat_map(|leader| leader.shard().participant().prepared());
        for txn in prepared.map(|it| it.params.txn) {
            let since_us = *since.entry(txn).or_insert(now_us);
            if now_us - since_us == 3 * REGULARLY_US {
                self.count("left prepared");
            }
            // It may have been prepared just after one look, and may end just before the next one.
            if now_us + 2 * REGULARLY_US > since_us.max(calm_us) + PREPARED_US_MAX {
                return Err(format!("transaction {txn} stays prepared since {since_us}"));
            }
        }
        Ok(())
    }

    /// Lets each replica write blocks, sign, and delete collections that have left.
    pub fn work(&self) -> Checked {
        for group in GROUPS {
            for &node in nodes_of(group) {
                let work = || -> blockdb::Result<()> {
                    let Some(replica) = self.open(node, group)? else { return Ok(()) };
                    replica.member.apply()?;
                    unless_deposed(replica.shard().run_background())?;
                    if self.below(4) == 0 {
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
    pub fn begin_moving(self: &Arc<Self>) {
        self.spawn("work", self.below(REGULARLY_US), |world| {
            loop {
                world.work()?;
                world.tasks.sleep(REGULARLY_US);
            }
        });
        for node in NODES {
            self.spawn("mover", 0, move |world| world.move_collections(node));
        }
    }

    /// A former leader of group 0 can still be in a step while the next one begins.
    fn move_collections(&self, node: u64) -> Checked {
        let mut mover = CollectionMover::default();
        loop {
            let is_busy = match self.node(node) {
                Some(node) => {
                    if let Err(error) = node.hub.delete_stray_copies() {
                        self.note(format!("a stray copy is not deleted: {error}"));
                    }
                    mover.advance(&node.hub)
                }
                None => {
                    mover = CollectionMover::default();
                    false
                }
            };
            mover.stall_reasons.values().for_each(|it| self.note(format!("the move waits: {it}")));
            self.tasks.sleep(if is_busy { 100 } else { 20_000 + self.below(80_000) });
        }
    }

    /// Ends the faults, and waits until all their effects have ended and no transaction is prepared.
    pub fn calm_down(&self) {
        self.await_clients();
        locked(&self.plan).tasks = &[];
        let is_calm =
            |group| self.leader(group).is_some_and(|it| !it.shard().participant().has_prepared());
        while self.tasks.now_us() <= locked(&self.plan).calm_us || !GROUPS.into_iter().all(is_calm)
        {
            self.tasks.sleep(100_000);
        }
    }
}
