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

use super::branch_calls::End;
use crate::embedded::transaction::EmbeddedSession;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::shard::prepared::TxnId;
use crate::shard::state::directory::ShardDirectory;
use crate::sharding::rpc::calls::{CallContext, GroupCall, messages};
use crate::sharding::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT, is_unknown};
use crate::transaction::TransactionOptions;

/// The longest time for which the last group holds commits back for one snapshot.
pub const COMMIT_HOLD_TIME: Duration = Duration::from_secs(1);
/// The groups take step 1 one after the other. So each holds commits back this much longer than the next one.
const HOLD_PER_GROUP: Duration = Duration::from_millis(100);
/// How long snapshots are tried. A transaction whose coordinator is lost stays prepared for some seconds.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

messages! {
    /// Takes step 1 for the snapshot with the id `cut`. `later` is the number of groups that take it afterwards.
    struct Hold { cut: TxnId, later: u32, }
    /// Takes step 2 for a read-only transaction, whose id is that of the snapshot.
    struct Snap { cut: TxnId, options: TransactionOptions, }
    /// Cancels a snapshot.
    struct Release { cut: TxnId, }
}

fn hold_timeout_error() -> Error {
    Error::new(
        Code::Conflict,
        "a commit over several groups has not ended in time for a consistent state",
    )
}

impl GroupCall for Hold {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let branches = &context.replica.branches;
        let hold_us = (COMMIT_HOLD_TIME + HOLD_PER_GROUP * self.later).as_micros() as u64;
        let hold =
            || branches.try_hold_commits(self.cut, context.router.now_us(), hold_us).then_some(());
        context.router.poll_until(COMMIT_HOLD_TIME / 2, hold).ok_or_else(hold_timeout_error)?;
        // In this order, because a branch is prepared before it ends.
        let is_drained = || {
            bug!("cut_without_hold")
                || (!branches.has_checked_branch() && !context.shard().participant().has_prepared())
        };
        context
            .router
            .poll_until(COMMIT_HOLD_TIME / 2, || is_drained().then_some(()))
            .ok_or_else(hold_timeout_error)?;
        branches.mark_drained(self.cut, context.permit);
        Ok(())
    }
}

impl CallContext<'_> {
    /// Takes step 2 with `capture`.
    pub(in crate::sharding) fn capture_under_hold<T>(
        &self,
        snapshot_id: TxnId,
        capture: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.replica.raft.catch_up()?;
        let captured = capture();
        let was_held = self.replica.branches.release_hold(snapshot_id, self.router.now_us())
            == Some(self.permit);
        self.confirm_leadership()?;
        if was_held { captured } else { Err(hold_timeout_error()) }
    }
}

impl GroupCall for Snap {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let begin =
            || EmbeddedSession::begin_branch(context.database(), self.cut.0, self.options, None);
        context.replica.branches.add(
            self.cut,
            context.capture_under_hold(self.cut, begin)?,
            context.router.now_us(),
        );
        Ok(())
    }
}

impl GroupCall for Release {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.replica.branches.release_hold(self.cut, context.router.now_us());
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
    /// use [`CallContext::capture_under_hold`].
    pub fn take<C: GroupCall<Reply = T>>(
        router: &Arc<GroupRouter>,
        excluded: &[u32],
        capture_call: impl Fn(TxnId) -> C,
    ) -> Result<Self> {
        let deadline_us = router.deadline_after(SNAPSHOT_TIMEOUT);
        loop {
            let id = router.new_txn_id();
            let mut leaders = BTreeMap::new();
            let attempt = router.try_without_switches(|directory| {
                let mut groups = directory.bootstrapped_groups();
                groups.retain(|group| !excluded.contains(group));
                for (&group, later_groups) in groups.iter().zip((0..groups.len() as u32).rev()) {
                    let (node, hold_result) = router.call_leader(
                        group,
                        &Hold { cut: id, later: later_groups },
                        LEADER_WAIT_TIMEOUT,
                    );
                    leaders.extend(node.map(|node| (group, node)));
                    hold_result?;
                }
                let calls = leaders.iter().map(|(group, node)| (*node, *group, capture_call(id)));
                let captured = router.call_each_at(&Vec::from_iter(calls)).into_iter();
                Ok((directory.clone(), captured.collect::<Result<_>>()?))
            });
            let error = match attempt {
                Ok((Ok((directory, captured)), true)) => {
                    return Ok(ConsistentSnapshot { id, directory, leaders, replies: captured });
                }
                Ok((Ok(_), false)) => hold_timeout_error(),
                Ok((Err(error), _)) | Err(error) => error,
            };
            for (group, node) in leaders {
                router.send_one_way(node, group, &Release { cut: id });
                router.send_one_way(node, group, &End { txn: id });
            }
            if !is_unknown(&error) && !matches!(error.code(), Code::Conflict | Code::NotLeader) {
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
