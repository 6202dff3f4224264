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
use crate::shard::state::directory::Directory;
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, LEADER_WITHIN, is_unknown};
use crate::transaction::TransactionOptions;

/// The longest time for which the last group holds commits back for one snapshot.
pub const HOLD: Duration = Duration::from_secs(1);
/// The groups take step 1 one after the other. So each holds commits back this much longer than the next one.
const HOLD_PER_GROUP: Duration = Duration::from_millis(100);
/// How long snapshots are tried. A transaction whose coordinator is lost stays prepared for some seconds.
const CUT_WITHIN: Duration = Duration::from_secs(10);

messages! {
    /// Takes step 1 for the snapshot with the id `cut`. `later` is the number of groups that take it afterwards.
    struct Hold { cut: TxnId, later: u32, }
    /// Takes step 2 for a read-only transaction, whose id is that of the snapshot.
    struct Snap { cut: TxnId, options: TransactionOptions, }
    /// Cancels a snapshot.
    struct Release { cut: TxnId, }
}

fn disturbed() -> Error {
    Error::new(
        Code::Conflict,
        "a commit over several groups has not ended in time for a consistent state",
    )
}

impl Call for Hold {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        let branches = &at.replica.branches;
        let within_us = (HOLD + HOLD_PER_GROUP * self.later).as_micros() as u64;
        let hold = || branches.try_hold(self.cut, at.hub.now_us(), within_us).then_some(());
        at.hub.wait(HOLD / 2, hold).ok_or_else(disturbed)?;
        // In this order, because a branch is prepared before it ends.
        let is_calm = || {
            bug!("cut_without_hold")
                || (!branches.has_checked() && !at.shard().participant().has_prepared())
        };
        at.hub.wait(HOLD / 2, || is_calm().then_some(())).ok_or_else(disturbed)?;
        branches.note_permit(self.cut, at.permit);
        Ok(())
    }
}

impl CallContext<'_> {
    /// Takes step 2 with `capture`.
    pub(in crate::sharding) fn take_held<T>(
        &self,
        cut: TxnId,
        take: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.replica.lead.catch_up()?;
        let taken = take();
        let was_held = self.replica.branches.release(cut, self.hub.now_us()) == Some(self.permit);
        self.confirm()?;
        if was_held { taken } else { Err(disturbed()) }
    }
}

impl Call for Snap {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        let begin = || EmbeddedSession::branch(at.database(), self.cut.0, self.options, None);
        at.replica.branches.add(self.cut, at.take_held(self.cut, begin)?, at.hub.now_us());
        Ok(())
    }
}

impl Call for Release {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        at.replica.branches.release(self.cut, at.hub.now_us());
        Ok(())
    }
}

/// A snapshot whose groups have taken step 2.
pub struct ConsistentCut<T> {
    pub id: TxnId,
    pub directory: Arc<Directory>,
    /// Its groups, each with the node of its leader.
    pub leaders: BTreeMap<u32, u64>,
    /// The response of each group, in ascending order of the groups.
    pub taken: Vec<T>,
}

impl<T> ConsistentCut<T> {
    /// Takes a snapshot of all groups that are not in `excluded`. `capture_call` makes the call for step 2, which must
    /// use [`CallContext::capture_under_hold`].
    pub fn take<C: Call<Reply = T>>(
        hub: &Arc<Hub>,
        without: &[u32],
        second: impl Fn(TxnId) -> C,
    ) -> Result<Self> {
        let end_us = hub.after(CUT_WITHIN);
        loop {
            let id = hub.new_id();
            let mut leaders = BTreeMap::new();
            let attempt = hub.try_without_switches(|directory| {
                let mut groups = directory.founded();
                groups.retain(|group| !without.contains(group));
                for (&group, later) in groups.iter().zip((0..groups.len() as u32).rev()) {
                    let (node, held) =
                        hub.call_leader(group, &Hold { cut: id, later }, LEADER_WITHIN);
                    leaders.extend(node.map(|node| (group, node)));
                    held?;
                }
                let calls = leaders.iter().map(|(group, node)| (*node, *group, second(id)));
                let taken = hub.call_each_at(&Vec::from_iter(calls)).into_iter();
                Ok((directory.clone(), taken.collect::<Result<_>>()?))
            });
            let error = match attempt {
                Ok((Ok((directory, taken)), true)) => {
                    return Ok(ConsistentCut { id, directory, leaders, taken });
                }
                Ok((Ok(_), false)) => disturbed(),
                Ok((Err(error), _)) | Err(error) => error,
            };
            for (group, node) in leaders {
                hub.post(node, group, &Release { cut: id });
                hub.post(node, group, &End { txn: id });
            }
            if !is_unknown(&error) && !matches!(error.code(), Code::Conflict | Code::NotLeader) {
                return Err(error);
            }
            if hub.is_over(end_us) {
                return Err(error.with_code(Code::Unavailable));
            }
            // The commits that have waited go first.
            hub.links.pause(Duration::from_millis(10));
        }
    }
}
