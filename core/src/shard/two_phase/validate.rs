//! Decides whether a step may be logged. All checks are pure functions of the state after the last log entry. An error
//! contains the reason for the rejection. `false`, or a stored result, means that the same step was logged before.

use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, DECISIONS_MAX, PREPARED_BYTES_MAX, PREPARED_LOCKS_MAX,
    PREPARED_MAX, START_TIME_SKEW_MS_MAX,
};
use crate::proof::Hash;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::prepared::state::{TwoPhaseSizes, TwoPhaseState, TxnStatus, TxnTombstone};
use crate::shard::prepared::step::{PrepareDraft, PreparedTxn};
use crate::shard::prepared::types::{PrepareParams, PrepareVote, TxnId, TxnVerdict, conflict};

/// What to do with a Resolve.
pub(super) enum ResolveAction {
    /// Make the prepared records visible, or drop them.
    Finish(Arc<PreparedTxn>),
    /// Nothing is prepared. Store a tombstone, so that a late Prepare is rejected.
    StoreTombstone,
    /// It was resolved before, with this result.
    AlreadyResolved(CommitOutcome),
}

impl TwoPhaseState {
    /// Whether to log a Prepare. Returns false if the same one is prepared already.
    pub(super) fn validate_prepare(&self, draft: &PrepareDraft, now_ms: u64) -> Result<bool> {
        let txn = draft.params.txn;
        match self.status(txn) {
            TxnStatus::Prepared(prepared) => {
                let same = prepared.params == draft.params && prepared.digest == draft.digest;
                return match same {
                    true => Ok(false),
                    false => Err(conflict(format!(
                        "transaction {txn} is prepared here as attempt {}, with other records or \
                         participants",
                        prepared.params.attempt
                    ))),
                };
            }
            _ if bug!("late_prepare_revives") => {}
            TxnStatus::Ended(tombstone) => {
                return Err(conflict(format!("transaction {txn} was {} here", tombstone.verdict)));
            }
            TxnStatus::Forgotten => return Err(outcome_expired(txn)),
            TxnStatus::Unknown => {
                if let Some((verdict, _)) = self.verdict(txn) {
                    let what = format!("transaction {txn} was {verdict} before it was prepared");
                    return Err(conflict(what));
                }
            }
        }
        check_start_time(txn, now_ms)?;
        self.check_capacity(draft)?;
        Ok(true)
    }

    fn check_capacity(&self, draft: &PrepareDraft) -> Result<()> {
        let TwoPhaseSizes { prepared, bytes, decisions } = self.sizes();
        let records: usize = draft.parts.iter().map(|part| part.slots.len()).sum();
        let staged_bytes = draft.payload.len() - draft.batch_offset;
        let bounds = [
            ("the number of records in a transaction", records, BATCH_RECORDS_MAX),
            ("the size of a transaction in bytes", staged_bytes, BATCH_BYTES_MAX),
            ("the number of locked keys", draft.locks.len(), PREPARED_LOCKS_MAX),
        ];
        if let Some((what, found, max)) = bounds.iter().find(|(_, found, max)| found > max) {
            return Err(Error::too_large(what, *found as u64, *max as u64));
        }
        let full = match () {
            () if prepared >= PREPARED_MAX => format!("{prepared} transactions are prepared"),
            () if bytes + draft.payload.len() as u64 > PREPARED_BYTES_MAX => {
                format!("prepared transactions hold {bytes} bytes")
            }
            () if decisions >= DECISIONS_MAX
                && draft.params.primary == draft.params.local_shard =>
            {
                format!("{decisions} decisions are not acknowledged")
            }
            () => return Ok(()),
        };
        Err(Error::new(
            Code::RateLimited,
            format!("{full} in this shard; retry when some transactions have ended"),
        ))
    }

    /// Whether to log a decision. Returns false if there is one already.
    pub(super) fn validate_decide(
        &self,
        txn: TxnId,
        verdict: TxnVerdict,
        attempt: u32,
        votes: &[PrepareVote],
        now_ms: u64,
    ) -> Result<bool> {
        if self.verdict(txn).is_some() && !bug!("last_decision_counts") {
            return Ok(false);
        }
        let prepared = match self.status(txn) {
            TxnStatus::Prepared(prepared) => Some(prepared),
            TxnStatus::Forgotten => return Err(outcome_expired(txn)),
            _ => None,
        };
        if let Some(prepared) = prepared.filter(|prepared| !prepared.is_primary()) {
            return Err(not_primary(&prepared.params));
        }
        match (verdict, prepared) {
            (TxnVerdict::Abort, Some(_)) => Ok(true),
            (TxnVerdict::Abort, None) => check_start_time(txn, now_ms).map(|()| true),
            (TxnVerdict::Commit, None) => {
                Err(conflict(format!("transaction {txn} is not prepared at its home")))
            }
            (TxnVerdict::Commit, Some(prepared)) => {
                check_votes(&prepared.params, &prepared.digest, attempt, votes).map(|()| true)
            }
        }
    }

    /// Checks that the primary may prepare, commit and resolve a transaction at once. Returns the stored result if it
    /// was committed before.
    pub(super) fn validate_prepare_and_commit(
        &self,
        draft: &PrepareDraft,
        votes: &[PrepareVote],
        now_ms: u64,
    ) -> Result<Option<CommitOutcome>> {
        let params = &draft.params;
        let txn = params.txn;
        if let TxnStatus::Ended(tombstone) = self.status(txn)
            && tombstone.verdict == TxnVerdict::Commit
        {
            return Ok(Some(tombstone.committed()));
        }
        if params.primary != params.local_shard {
            return Err(not_primary(params));
        }
        if !self.validate_prepare(draft, now_ms)? {
            return Err(conflict(format!("transaction {txn} is prepared here already; decide it")));
        }
        match bug!("close_without_digests") {
            true => Ok(None),
            false => check_votes(params, &draft.digest, params.attempt, votes).map(|()| None),
        }
    }

    /// Returns what to do with a Resolve.
    pub(super) fn validate_resolve(
        &self,
        txn: TxnId,
        verdict: TxnVerdict,
        now_ms: u64,
    ) -> Result<ResolveAction> {
        if let Some((decided, _)) = self.verdict(txn).filter(|(decided, _)| *decided != verdict) {
            return Err(conflict(format!("transaction {txn} was {decided}, and not {verdict}")));
        }
        match self.status(txn) {
            TxnStatus::Prepared(prepared) => match self.decision(txn) {
                None if prepared.is_primary() => {
                    Err(conflict(format!("transaction {txn} is not decided yet")))
                }
                _ => Ok(ResolveAction::Finish(prepared.clone())),
            },
            TxnStatus::Ended(tombstone) => {
                Ok(ResolveAction::AlreadyResolved(tombstone.committed()))
            }
            TxnStatus::Forgotten => Ok(ResolveAction::AlreadyResolved(CommitOutcome::default())),
            TxnStatus::Unknown if verdict == TxnVerdict::Abort => {
                check_start_time(txn, now_ms).map(|()| ResolveAction::StoreTombstone)
            }
            TxnStatus::Unknown => Err(conflict(format!(
                "transaction {txn} is not prepared here, so it cannot commit"
            ))),
        }
    }

    /// Whether to log an acknowledgement. Returns false if no decision is stored.
    pub(super) fn validate_acknowledge(&self, txn: TxnId) -> Result<bool> {
        match (self.decision(txn), self.status(txn)) {
            (None, _) => Ok(false),
            (Some(_), TxnStatus::Prepared(_)) => {
                Err(conflict(format!("transaction {txn} is not resolved at its own home")))
            }
            (Some(_), _) => Ok(true),
        }
    }
}

impl PreparedTxn {
    /// Whether this shard is the primary of the transaction.
    fn is_primary(&self) -> bool {
        self.params.primary == self.params.local_shard
    }
}

impl TxnTombstone {
    /// Returns the result of the Resolve.
    fn committed(&self) -> CommitOutcome {
        CommitOutcome { time_us: self.time_us, first_seqs: self.first_seqs.clone() }
    }
}

fn not_primary(params: &PrepareParams) -> Error {
    conflict(format!("transaction {} is decided by shard {}, not here", params.txn, params.primary))
}

/// Checks that a COMMIT names exactly the participants of the Prepare, each with a digest. That of this shard is
/// `digest`.
fn check_votes(
    params: &PrepareParams,
    digest: &Hash,
    attempt: u32,
    votes: &[PrepareVote],
) -> Result<()> {
    if attempt != params.attempt {
        return Err(conflict(format!(
            "transaction {} is prepared as attempt {}, not {attempt}",
            params.txn, params.attempt
        )));
    }
    let shards: Vec<u32> = votes.iter().map(|vote| vote.shard).collect();
    if shards != params.participants {
        return Err(conflict(format!(
            "transaction {} has participants {:?}, but digests came from {shards:?}",
            params.txn, params.participants
        )));
    }
    let lacks_digest =
        |vote: &&PrepareVote| vote.digest.is_none() && !bug!("commit_before_prepares");
    if let Some(vote) = votes.iter().find(lacks_digest) {
        return Err(conflict(format!(
            "transaction {} is not known to be prepared by shard {}",
            params.txn, vote.shard
        )));
    }
    let local_vote = votes.iter().find(|vote| vote.shard == params.local_shard);
    match local_vote.is_some_and(|vote| vote.digest == Some(*digest)) {
        true => Ok(()),
        false => Err(conflict(format!(
            "transaction {} was prepared here with another digest",
            params.txn
        ))),
    }
}

/// Rejects an id whose start time is far in the future. Once such an id is forgotten, all transactions that started
/// before it would be rejected as too old.
fn check_start_time(txn: TxnId, now_ms: u64) -> Result<()> {
    match txn.begun_ms() > now_ms.saturating_add(START_TIME_SKEW_MS_MAX) {
        true => Err(Error::invalid(format!(
            "transaction {txn} began at {} ms, but the time is {now_ms} ms; its id is not a UUIDv7 \
             or a clock is wrong",
            txn.begun_ms()
        ))),
        false => Ok(()),
    }
}

fn outcome_expired(txn: TxnId) -> Error {
    Error::new(
        Code::TransactionExpired,
        format!("transaction {txn} began too long ago; its outcome is no longer stored"),
    )
}
