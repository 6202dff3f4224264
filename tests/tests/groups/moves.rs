//! The operator who moves collections, and the check that a move leaves nothing behind.

use std::sync::Arc;

use blockdb::internals::multi_raft::GroupRouter;
use blockdb::internals::shard::background::move_cleanup::is_fully_deleted;
use blockdb::internals::shard::state::directory::Placement;
use blockdb::{Code, Result};

use crate::network::connection_error;
use crate::tasks::CheckResult;
use crate::world::SimCluster;

/// How long replicas may keep their files after the end of a move.
const CLEANUP_TIMEOUT_SECONDS: u64 = 5;

impl SimCluster {
    /// Runs an admin command on the leader of group 0, and repeats it after transient errors.
    pub fn run_admin_command<T>(
        &self,
        command: impl Fn(&Arc<GroupRouter>) -> Result<T>,
    ) -> CheckResult<T> {
        self.retry_until_ok(|| {
            let leader = self.group_log(0).leader.ok_or_else(connection_error)?;
            self.request_node(leader, |node| command(&node.router))
        })
    }

    pub fn await_placement(
        &self,
        name: &str,
        is_reached: impl Fn(&Placement) -> bool,
    ) -> Placement {
        loop {
            let directory =
                self.leader(0).and_then(|it| it.shard().snapshot().group_directory.clone());
            let placement = directory.and_then(|directory| directory.placements.get(name).cloned());
            if let Some(placement) = placement.filter(&is_reached) {
                return placement;
            }
            self.scheduler.sleep_us(50_000);
        }
    }

    pub fn begin_move(&self, name: &str, target_group: u32) -> CheckResult {
        self.trace_event(format!("{name} is to move to group {target_group}"));
        self.run_admin_command(|router| router.begin_move(name, target_group))
    }

    /// Waits until the group `target_group` has the collection.
    pub fn await_move(&self, name: &str, target_group: u32) -> CheckResult {
        let placement = self.await_placement(name, Placement::is_settled_in_group);
        self.count_event("moved");
        if placement.group == target_group {
            Ok(())
        } else {
            Err(format!("the move has failed: {placement:?}"))
        }
    }

    pub fn move_collection_to_group(&self, name: &str, target_group: u32) -> CheckResult {
        self.begin_move(name, target_group)?;
        self.await_move(name, target_group)
    }

    /// Cancels a move as soon as its target has begun to copy, and waits for its end. The order can come too late.
    pub fn cancel_move(&self, name: &str, source_group: u32, target_group: u32) -> CheckResult {
        let placement = self.await_placement(name, |_| true);
        let has_begun = || {
            self.leader(target_group).is_some_and(|it| !is_fully_deleted(it.shard(), placement.id))
        };
        while !has_begun() {
            self.scheduler.sleep_us(1_000);
        }
        let is_cancelled = self.run_admin_command(|router| match router.cancel_move(name) {
            Err(error) if error.code() == Code::PreconditionFailed => Ok(false),
            cancelled => cancelled.map(|()| true),
        })?;
        let placement = self.await_placement(name, Placement::is_settled_in_group);
        self.count_event(if is_cancelled { "move cancelled" } else { "cancelled too late" });
        match is_cancelled && placement.group != source_group {
            true => Err(format!("a cancelled move has ended in {placement:?}")),
            false => Ok(()),
        }
    }

    /// Waits for the end of all moves. Then only the group that the directory names may have files of a collection.
    pub fn await_move_cleanup(&self) -> CheckResult {
        let directory = self.run_admin_command(|router| router.newest_directory())?;
        let await_move_end =
            |name: &String| self.await_placement(name, |placement| placement.active_move.is_none());
        let placements: Vec<Placement> = directory.placements.keys().map(await_move_end).collect();
        let find_misplaced_files = || {
            self.replicas().into_iter().find_map(|((node, group), replica)| {
                let has_files =
                    |placement: &Placement| !is_fully_deleted(replica.shard(), placement.id);
                let placement =
                    placements.iter().find(|it| has_files(it) != (it.group == group))?;
                Some(format!("group {group} on node {node} contradicts {placement:?}"))
            })
        };
        // A follower deletes its files after the leader has ended its blocks.
        for _ in 0..CLEANUP_TIMEOUT_SECONDS {
            self.run_replica_maintenance()?;
            if find_misplaced_files().is_none() {
                break;
            }
            self.scheduler.sleep_us(1_000_000);
        }
        find_misplaced_files().map_or(Ok(()), Err)
    }
}
