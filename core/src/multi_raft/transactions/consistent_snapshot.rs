//! One consistent state of all groups, for read-only transactions and backups.
//!
//! 1. Each group lets no further commit over several groups begin, and waits for those that have begun.
//! 2. When all groups do so, each takes its newest state, and lets these commits continue.
//!
//! So no such commit happens between the moments of two groups. Commits within one group never wait, and no clocks are
//! compared.
//!
//! A snapshot is serializable. It has whole transactions, and everything that was acknowledged before it began. Of two
//! writes to different groups that are acknowledged one after the other while it is taken, it can contain only the
//! second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::branch_calls::RollbackBranchCall;
use crate::embedded::transaction::EmbeddedSession;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT, is_outcome_unknown};
use crate::shard::prepared::TxnId;
use crate::shard::state::directory::ShardDirectory;
use crate::transaction::TransactionOptions;

/// The longest time for which the last group holds commits back for one snapshot.
pub const SNAPSHOT_COMMIT_DELAY_MAX: Duration = Duration::from_secs(1);
/// The groups take step 1 one after the other. So each holds commits back this much longer than the next one.
const HOLD_PER_GROUP: Duration = Duration::from_millis(100);
/// How long snapshots are tried. A transaction whose coordinator is lost stays prepared for some seconds.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

define_rpc_messages! {
    /// Takes step 1 for the snapshot with the id `snapshot_id`. `later_group_count` is the number of groups that take it afterwards.
    struct HoldCommitsCall as "Hold" { snapshot_id: TxnId, later_group_count: u32, }
    /// Takes step 2 for a read-only transaction, whose id is that of the snapshot.
    struct BeginSnapshotReadCall as "Snap" { snapshot_id: TxnId, options: TransactionOptions, }
    /// Cancels a snapshot.
    struct ReleaseHoldCall as "Release" { snapshot_id: TxnId, }
}

fn hold_timeout_error() -> Error {
    Error::new(
        Code::Conflict,
        "a commit over several groups has not ended in time for a consistent state",
    )
}

impl GroupCall for HoldCommitsCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let branches = &context.replica.open_txn_branches;
        let hold_us = (SNAPSHOT_COMMIT_DELAY_MAX + HOLD_PER_GROUP * self.later_group_count)
            .as_micros() as u64;
        let try_hold = || {
            branches
                .try_hold_commits(self.snapshot_id, context.router.now_us(), hold_us)
                .then_some(())
        };
        context
            .router
            .poll_until(SNAPSHOT_COMMIT_DELAY_MAX / 2, try_hold)
            .ok_or_else(hold_timeout_error)?;
        // In this order, because a branch is prepared before it ends.
        let is_drained = || {
            seeded_bug!("cut_without_hold")
                || (!branches.has_begun_commit()
                    && !context.shard().two_phase_participant().has_prepared_txns())
        };
        context
            .router
            .poll_until(SNAPSHOT_COMMIT_DELAY_MAX / 2, || is_drained().then_some(()))
            .ok_or_else(hold_timeout_error)?;
        branches.mark_drained(self.snapshot_id, context.permit);
        Ok(())
    }
}

impl CallContext<'_> {
    /// Takes step 2 with `capture`.
    pub(in crate::multi_raft) fn capture_while_commits_held<T>(
        &self,
        snapshot_id: TxnId,
        capture: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.replica.raft.wait_for_announced_commit()?;
        let captured = capture();
        let was_hold_intact =
            self.replica.open_txn_branches.release_hold(snapshot_id, self.router.now_us())
                == Some(self.permit);
        self.confirm_leadership()?;
        if was_hold_intact { captured } else { Err(hold_timeout_error()) }
    }
}

impl GroupCall for BeginSnapshotReadCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let begin = || {
            EmbeddedSession::begin_branch(
                context.database(),
                self.snapshot_id.0,
                self.options,
                None,
            )
        };
        context.replica.open_txn_branches.add(
            self.snapshot_id,
            context.capture_while_commits_held(self.snapshot_id, begin)?,
            context.router.now_us(),
        );
        Ok(())
    }
}

impl GroupCall for ReleaseHoldCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.replica.open_txn_branches.release_hold(self.snapshot_id, context.router.now_us());
        Ok(())
    }
}

/// A snapshot whose groups have taken step 2.
pub struct ConsistentSnapshot<T> {
    pub id: TxnId,
    pub directory: Arc<ShardDirectory>,
    /// Its groups, each with the node of its leader.
    pub leaders: BTreeMap<u32, u64>,
    /// The response of each group, in ascending order of the groups.
    pub replies: Vec<T>,
}

impl<T> ConsistentSnapshot<T> {
    /// Takes a snapshot of all groups that are not in `excluded`. `capture_call` makes the call for step 2, which must
    /// use [`CallContext::capture_while_commits_held`].
    pub fn take<C: GroupCall<Reply = T>>(
        router: &Arc<GroupRouter>,
        excluded: &[u32],
        capture_call: impl Fn(TxnId) -> C,
    ) -> Result<Self> {
        let deadline_us = router.deadline_after(SNAPSHOT_TIMEOUT);
        loop {
            let id = router.new_txn_id();
            let mut leaders = BTreeMap::new();
            let attempt = router.try_with_stable_placements(|directory| {
                let mut groups = directory.bootstrapped_groups();
                groups.retain(|group| !excluded.contains(group));
                for (&group, later_group_count) in groups.iter().zip((0..groups.len() as u32).rev())
                {
                    let (node, hold_result) = router.call_leader(
                        group,
                        &HoldCommitsCall { snapshot_id: id, later_group_count },
                        LEADER_WAIT_TIMEOUT,
                    );
                    leaders.extend(node.map(|node| (group, node)));
                    hold_result?;
                }
                let calls = leaders.iter().map(|(group, node)| (*node, *group, capture_call(id)));
                let captured = router.call_nodes(&Vec::from_iter(calls)).into_iter();
                Ok((directory.clone(), captured.collect::<Result<_>>()?))
            });
            // The flag is true if no collection has begun to switch its group during the attempt.
            let error = match attempt {
                Ok((Ok((directory, replies)), true)) => {
                    return Ok(ConsistentSnapshot { id, directory, leaders, replies });
                }
                Ok((Ok(_), false)) => hold_timeout_error(),
                Ok((Err(error), _)) | Err(error) => error,
            };
            for (group, node) in leaders {
                router.send_one_way(node, group, &ReleaseHoldCall { snapshot_id: id });
                router.send_one_way(node, group, &RollbackBranchCall { txn: id });
            }
            if !is_outcome_unknown(&error)
                && !matches!(error.code(), Code::Conflict | Code::NotLeader)
            {
                return Err(error);
            }
            if router.should_stop_waiting(deadline_us) {
                return Err(error.with_code(Code::Unavailable));
            }
            // The commits that have waited go first.
            router.transport.sleep(Duration::from_millis(10));
        }
    }
}
