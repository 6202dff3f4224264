//! Resolves the transactions that their coordinators have left in doubt. The leader of each group does this for its
//! own log:
//! - If a transaction stays prepared, it asks the primary for the decision. The primary aborts the transaction if it
//!   has none.
//! - For each decision that it stores as a primary, it makes sure that all participants have resolved the transaction.
//!   Then it replaces the decision by a tombstone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::{GroupRouter, HostedReplica, lost_group_advice};
use crate::shard::Shard;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::prepared::{PreparedInfo, TxnId, TxnVerdict};

/// A participant asks for the decision after it has seen a transaction prepared for this time. A coordinator needs
/// milliseconds.
const IN_DOUBT_AFTER_US: u64 = 1_500_000;
/// A transaction that stays prepared for this time is a problem of the cluster.
const REPORT_AFTER_US: i64 = 5_000_000;
/// Number of decisions that one round completes.
const DECISIONS_PER_ROUND: usize = 10_000;

define_rpc_messages! {
    /// Returns the primary's decision for the prepared participant `participant`, and its time. Aborts a transaction that
    /// has no decision yet. If the caller `can_wait`, this fails instead while the coordinator is still committing.
    struct RequestDecisionCall as "Decide" { participant: PreparedInfo, can_wait: bool, }
    /// Ends transactions that are decided, each with its verdict and the time of the decision.
    struct ResolveTxnsCall as "Resolve" { decisions: Vec<(TxnId, TxnVerdict, i64)>, }
}

impl GroupCall for RequestDecisionCall {
    type Reply = (TxnVerdict, i64);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        // Another participant may need seconds to prepare large writes.
        if self.can_wait
            && context
                .replica
                .open_txn_branches
                .has_active_commit(self.participant.params.txn, context.router.now_us())
        {
            return Err(Error::new(
                Code::Conflict,
                "the coordinator of the transaction is still committing it",
            ));
        }
        context.shard().two_phase_participant().decide_for_prepared(&self.participant)
    }
}

impl GroupCall for ResolveTxnsCall {
    type Reply = Vec<CommitOutcome>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let resolve_results = context.shard().two_phase_participant().resolve_each(&self.decisions);
        let resolved = resolve_results.into_iter().collect::<Result<Vec<_>>>();
        // A deposed leader may not know the transaction at all.
        resolved.or_else(|error| context.confirm_leadership().and(Err(error)))
    }
}

impl GroupRouter {
    /// Rolls back the branches on this node whose coordinators are silent. Must be called twice a second.
    pub fn expire_branches(&self) {
        let now_us = self.now_us();
        self.replicas().values().for_each(|replica| replica.open_txn_branches.expire(now_us));
    }

    /// Describes the transactions that stay prepared in the groups which this node leads, because their primaries do
    /// not decide them.
    pub fn in_doubt_txn_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        // A group without a majority has a problem of its own.
        let leads_with_quorum =
            |it: &HostedReplica| it.database.shard.is_leader() && it.raft.members().has_majority();
        for (group, replica) in self.replicas().iter().filter(|(_, it)| leads_with_quorum(it)) {
            let shard = &replica.database.shard;
            let cutoff_us = shard.env.commit_clock.now_us().saturating_sub(REPORT_AFTER_US);
            let mut by_primary = BTreeMap::<u32, Vec<TxnId>>::new();
            let prepared = shard.two_phase_participant().prepared_txns();
            let oldest_prepare_us =
                prepared.iter().map(|it| it.prepared_at_us).min().unwrap_or_default();
            let oldest_prepare_time = Timestamp::from_micros(oldest_prepare_us);
            for in_doubt in prepared.iter().filter(|it| it.prepared_at_us < cutoff_us) {
                by_primary
                    .entry(in_doubt.params.primary_shard)
                    .or_default()
                    .push(in_doubt.params.txn);
            }
            problems.extend(by_primary.into_iter().map(|(primary, txns)| {
                let others = match txns.len() {
                    1 => String::new(),
                    count => format!(" and {} others", count - 1),
                };
                let advice = if primary == 0 { String::new() } else { format!(". {}", lost_group_advice(primary)) };
                format!(
                    "in group {group}, scans and counts of some collections wait for transaction {}{others}, which only group \
                     {primary} can decide: start its nodes{advice}. Meanwhile `blockdb export NAME --until {oldest_prepare_time}` reads the earlier records",
                    txns[0]
                )
            }));
        }
        problems
    }
}

/// Ends the transactions that coordinators have left in one replica.
#[derive(Debug, Default)]
pub struct InDoubtResolver {
    /// Since when each transaction is prepared, by the monotonic clock. The clock of an earlier leader may have been
    /// wrong.
    prepared_since_us: BTreeMap<TxnId, u64>,
}

impl InDoubtResolver {
    /// Whether [`InDoubtResolver::run_once`] has something to do.
    pub fn has_work(router: &GroupRouter, group: u32) -> bool {
        router.replica(group).is_some_and(|replica| {
            let state = replica.database.shard.current_state();
            state.two_phase.has_prepared() || state.two_phase.decisions().next().is_some()
        })
    }

    /// Takes one round for the replica of `group`. Must be called twice a second. After an error, the next round tries
    /// again.
    pub fn run_once(&mut self, router: &Arc<GroupRouter>, group: u32) -> Result<()> {
        let Some(replica) = router.replica(group) else { return Ok(()) };
        let shard = &replica.database.shard;
        let now_us = router.now_us();
        let prepared = shard.two_phase_participant().prepared_txns();
        // Followers note the times too, so that a new leader need not wait again.
        let with_prepared_since =
            |txn: TxnId| (txn, *self.prepared_since_us.get(&txn).unwrap_or(&now_us));
        self.prepared_since_us =
            prepared.iter().map(|it| with_prepared_since(it.params.txn)).collect();
        if !shard.is_leader() {
            return Ok(());
        }
        let is_in_doubt = |it: &PreparedInfo| {
            self.prepared_since_us[&it.params.txn] + IN_DOUBT_AFTER_US <= now_us
        };
        let round = ResolverRound { router, group, shard };
        let result = round.request_decisions(prepared.into_iter().filter(is_in_doubt).collect());
        round.complete_decisions().and(result)
    }
}

/// The calls of one round, on the leader of `group`.
struct ResolverRound<'a> {
    router: &'a Arc<GroupRouter>,
    group: u32,
    shard: &'a Shard,
}

impl ResolverRound<'_> {
    fn request_decisions(&self, in_doubt: Vec<PreparedInfo>) -> Result<()> {
        if in_doubt.is_empty() {
            return Ok(());
        }
        let calls = in_doubt.iter().map(|info| {
            (
                info.params.primary_shard,
                RequestDecisionCall { participant: info.clone(), can_wait: true },
            )
        });
        let mut decisions = Vec::new();
        let mut result = Ok(());
        let responses = self.router.call_leaders(calls.collect(), Duration::ZERO);
        for (prepared, response) in in_doubt.iter().zip(responses) {
            match response {
                Ok((verdict, time_us)) => decisions.push((prepared.params.txn, verdict, time_us)),
                Err(error) => result = Err(error),
            }
        }
        if !decisions.is_empty() {
            let resolved = self.shard.two_phase_participant().resolve_each(&decisions);
            resolved.into_iter().try_for_each(|resolved| resolved.map(drop))?;
        }
        result
    }

    /// Handles the `error` of a group that was to resolve transactions. A recovered one may have lost their records,
    /// and then refuses for ever. This must not hold up the others.
    fn resolve_skipping_lost(
        &self,
        group: u32,
        decisions: &[(TxnId, TxnVerdict, i64)],
        error: Error,
    ) -> Result<()> {
        let was_recovered =
            self.router.directory().groups.get(&group).is_some_and(|it| it.recovery.is_some());
        if !was_recovered || error.code() != Code::Conflict {
            return Err(error);
        }
        decisions.iter().try_for_each(|decision| {
            match self
                .router
                .call_without_election_wait(group, &ResolveTxnsCall { decisions: vec![*decision] })
            {
                Err(error) if error.code() != Code::Conflict => Err(error),
                _ => Ok(()),
            }
        })
    }

    fn complete_decisions(&self) -> Result<()> {
        let state = self.shard.snapshot();
        let mut completed_txns = BTreeSet::new();
        let mut by_group = BTreeMap::<u32, Vec<(TxnId, TxnVerdict, i64)>>::new();
        for (txn, decision) in state.two_phase.decisions().take(DECISIONS_PER_ROUND) {
            completed_txns.insert(txn);
            for vote in decision.votes.iter().filter(|vote| vote.shard != self.group) {
                let decided = (txn, decision.verdict, decision.time_us);
                by_group.entry(vote.shard).or_default().push(decided);
            }
        }
        if completed_txns.is_empty() {
            return Ok(());
        }
        let calls = by_group
            .iter()
            .map(|(group, decided)| (*group, ResolveTxnsCall { decisions: decided.clone() }));
        let mut result = Ok(());
        let responses = self.router.call_leaders(calls.collect(), Duration::ZERO);
        for ((group, decided), response) in by_group.iter().zip(responses) {
            if let Err(error) =
                response.map(drop).or_else(|it| self.resolve_skipping_lost(*group, decided, it))
            {
                for (txn, ..) in decided {
                    completed_txns.remove(txn);
                }
                result = Err(error);
            }
        }
        if !completed_txns.is_empty() {
            self.shard
                .two_phase_participant()
                .acknowledge_decisions(&Vec::from_iter(completed_txns))?;
        }
        result
    }
}
