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
use crate::shard::Shard;
use crate::shard::commit::committer::Committed;
use crate::shard::prepared::{PreparedInfo, TxnId, Verdict};
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, Replica, if_lost};

/// A participant asks for the decision after it has seen a transaction prepared for this time. A coordinator needs
/// milliseconds.
const PREPARED_US: u64 = 1_500_000;
/// A transaction that stays prepared for this time is a problem of the cluster.
const UNDECIDED_US: i64 = 5_000_000;
/// Number of decisions that one round completes.
const DECISIONS_AT_ONCE: usize = 10_000;

messages! {
    /// Returns the primary's decision for the prepared participant `asking`, and its time. Aborts a transaction that
    /// has no decision yet. If the caller `can_wait`, this fails instead while the coordinator is still committing.
    struct Decide { asking: PreparedInfo, can_wait: bool, }
    /// Ends transactions that are decided, each with its verdict and the time of the decision.
    struct Resolve { decided: Vec<(TxnId, Verdict, i64)>, }
}

impl Call for Decide {
    type Reply = (Verdict, i64);

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        // Another participant may need seconds to prepare large writes.
        if self.can_wait && at.replica.branches.is_advancing(self.asking.terms.txn, at.hub.now_us())
        {
            return Err(Error::new(
                Code::Conflict,
                "the coordinator of the transaction is still committing it",
            ));
        }
        at.shard().participant().decide_for_prepared(&self.asking)
    }
}

impl Call for Resolve {
    type Reply = Vec<Committed>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        let resolved = at.shard().participant().resolve_each(&self.decided);
        let resolved = resolved.into_iter().collect::<Result<Vec<_>>>();
        // A deposed leader may not know the transaction at all.
        resolved.or_else(|error| at.confirm().and(Err(error)))
    }
}

impl Hub {
    /// Rolls back the branches on this node whose coordinators are silent. Must be called twice a second.
    pub fn expire_branches(&self) {
        let now_us = self.now_us();
        self.replicas().values().for_each(|replica| replica.branches.expire(now_us));
    }

    /// Describes the transactions that stay prepared in the groups which this node leads, because their primaries do
    /// not decide them.
    pub fn undecided(&self) -> Vec<String> {
        let mut problems = Vec::new();
        // A group without a majority has a problem of its own.
        let works = |it: &Replica| it.database.shard.leads() && it.lead.members().has_majority();
        for (group, replica) in self.replicas().iter().filter(|(_, it)| works(it)) {
            let shard = &replica.database.shard;
            let before_us = shard.env.times.now_us().saturating_sub(UNDECIDED_US);
            let mut by_home = BTreeMap::<u32, Vec<TxnId>>::new();
            let prepared = shard.participant().prepared();
            let since_us = prepared.iter().map(|it| it.since_us).min().unwrap_or_default();
            let since = Timestamp::from_micros(since_us);
            for old in prepared.iter().filter(|it| it.since_us < before_us) {
                by_home.entry(old.terms.home).or_default().push(old.terms.txn);
            }
            problems.extend(by_home.into_iter().map(|(home, txns)| {
                let others = match txns.len() {
                    1 => String::new(),
                    count => format!(" and {} others", count - 1),
                };
                let advice = if home == 0 { String::new() } else { format!(". {}", if_lost(home)) };
                format!(
                    "in group {group}, scans and counts of some collections wait for transaction {}{others}, which only group \
                     {home} can decide: start its nodes{advice}. Meanwhile `blockdb export NAME --until {since}` reads the earlier records",
                    txns[0]
                )
            }));
        }
        problems
    }
}

/// Ends the transactions that coordinators have left in one replica.
#[derive(Debug, Default)]
pub struct Settler {
    /// Since when each transaction is prepared, by the monotonic clock. The clock of an earlier leader may have been
    /// wrong.
    since_us: BTreeMap<TxnId, u64>,
}

impl Settler {
    /// Whether [`InDoubtResolver::run_once`] has something to do.
    pub fn has_work(hub: &Hub, group: u32) -> bool {
        hub.replica(group).is_some_and(|replica| {
            let state = replica.database.shard.current();
            state.two_phase.has_prepared() || state.two_phase.decisions().next().is_some()
        })
    }

    /// Takes one round for the replica of `group`. Must be called twice a second. After an error, the next round tries
    /// again.
    pub fn round(&mut self, hub: &Arc<Hub>, group: u32) -> Result<()> {
        let Some(replica) = hub.replica(group) else { return Ok(()) };
        let shard = &replica.database.shard;
        let now_us = hub.now_us();
        let prepared = shard.participant().prepared();
        // Followers note the times too, so that a new leader need not wait again.
        let since = |txn: TxnId| (txn, *self.since_us.get(&txn).unwrap_or(&now_us));
        self.since_us = prepared.iter().map(|it| since(it.terms.txn)).collect();
        if !shard.leads() {
            return Ok(());
        }
        let is_old = |it: &PreparedInfo| self.since_us[&it.terms.txn] + PREPARED_US <= now_us;
        let round = SettlingRound { hub, group, shard };
        let asked = round.ask_homes(prepared.into_iter().filter(is_old).collect());
        round.complete_decisions().and(asked)
    }
}

/// The calls of one round, on the leader of `group`.
struct SettlingRound<'a> {
    hub: &'a Arc<Hub>,
    group: u32,
    shard: &'a Shard,
}

impl SettlingRound<'_> {
    fn ask_homes(&self, old: Vec<PreparedInfo>) -> Result<()> {
        if old.is_empty() {
            return Ok(());
        }
        let calls = old
            .iter()
            .map(|asking| (asking.terms.home, Decide { asking: asking.clone(), can_wait: true }));
        let mut decided = Vec::new();
        let mut failure = Ok(());
        let answers = self.hub.call_each(calls.collect(), Duration::ZERO);
        for (prepared, answer) in old.iter().zip(answers) {
            match answer {
                Ok((verdict, time_us)) => decided.push((prepared.terms.txn, verdict, time_us)),
                Err(error) => failure = Err(error),
            }
        }
        if !decided.is_empty() {
            let resolved = self.shard.participant().resolve_each(&decided);
            resolved.into_iter().try_for_each(|resolved| resolved.map(drop))?;
        }
        failure
    }

    /// Handles the `error` of a group that was to resolve transactions. A recovered one may have lost their records,
    /// and then refuses for ever. This must not hold up the others.
    fn skip_lost(&self, group: u32, decided: &[(TxnId, Verdict, i64)], error: Error) -> Result<()> {
        let was_recovered =
            self.hub.directory().groups.get(&group).is_some_and(|it| it.recovery.is_some());
        if !was_recovered || error.code() != Code::Conflict {
            return Err(error);
        }
        decided.iter().try_for_each(|one| {
            match self.hub.try_call(group, &Resolve { decided: vec![*one] }) {
                Err(error) if error.code() != Code::Conflict => Err(error),
                _ => Ok(()),
            }
        })
    }

    fn complete_decisions(&self) -> Result<()> {
        let state = self.shard.snapshot();
        let mut txns = BTreeSet::new();
        let mut by_group = BTreeMap::<u32, Vec<(TxnId, Verdict, i64)>>::new();
        for (txn, decision) in state.two_phase.decisions().take(DECISIONS_AT_ONCE) {
            txns.insert(txn);
            for share in decision.shares.iter().filter(|share| share.shard != self.group) {
                let decided = (txn, decision.verdict, decision.time_us);
                by_group.entry(share.shard).or_default().push(decided);
            }
        }
        if txns.is_empty() {
            return Ok(());
        }
        let calls =
            by_group.iter().map(|(group, decided)| (*group, Resolve { decided: decided.clone() }));
        let mut failure = Ok(());
        let answers = self.hub.call_each(calls.collect(), Duration::ZERO);
        for ((group, decided), answer) in by_group.iter().zip(answers) {
            if let Err(error) = answer.map(drop).or_else(|it| self.skip_lost(*group, decided, it)) {
                for (txn, ..) in decided {
                    txns.remove(txn);
                }
                failure = Err(error);
            }
        }
        if !txns.is_empty() {
            self.shard.participant().acknowledge_each(&Vec::from_iter(txns))?;
        }
        failure
    }
}
