//! Decides whether a step may be logged. All checks are pure functions of the state after the last log entry.
//! An error contains the reason for the rejection. `false`, or a stored result, means that the same step was
//! logged before.
//!
//! The primary shard of a transaction, also called its home, stores the decision. A Resolve carries it out on
//! one participant. `seeded_bug!` is true only in test builds that switch on the named defect.

use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, PREPARED_BYTES_MAX, PREPARED_LOCKS_MAX,
    PREPARED_TRANSACTIONS_MAX, START_TIME_SKEW_MS_MAX, UNACKNOWLEDGED_DECISIONS_MAX,
};
use crate::proof::Hash;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::prepared::state::{TwoPhaseSizes, TwoPhaseState, TxnStatus, TxnTombstone};
use crate::shard::prepared::step::{PrepareDraft, PreparedTxn};
use crate::shard::prepared::types::{
    PrepareParams, PrepareVote, TxnId, TxnVerdict, conflict_error,
};

/// What to do with a Resolve.
pub(super) enum ResolveAction {
    /// Make the prepared records visible, or drop them.
    ApplyVerdict(Arc<PreparedTxn>),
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
                let is_same = prepared.params == draft.params && prepared.digest == draft.digest;
                return match is_same {
                    true => Ok(false),
                    false => Err(conflict_error(format!(
                        "transaction {txn} is prepared here as attempt {}, with other records or \
                         participants",
                        prepared.params.attempt
                    ))),
                };
            }
            _ if seeded_bug!("late_prepare_revives") => {}
            TxnStatus::Ended(tombstone) => {
                return Err(conflict_error(format!(
                    "transaction {txn} was {} here",
                    tombstone.verdict
                )));
            }
            TxnStatus::Forgotten => return Err(outcome_expired_error(txn)),
            TxnStatus::Unknown => {
                if let Some((verdict, _)) = self.verdict(txn) {
                    let detail = format!("transaction {txn} was {verdict} before it was prepared");
                    return Err(conflict_error(detail));
                }
            }
        }
        check_start_time(txn, now_ms)?;
        self.check_capacity(draft)?;
        Ok(true)
    }

    fn check_capacity(&self, draft: &PrepareDraft) -> Result<()> {
        let TwoPhaseSizes { prepared_count, prepared_bytes, decision_count } = self.sizes();
        let record_count: usize = draft.parts.iter().map(|part| part.record_slots.len()).sum();
        let staged_bytes = draft.payload.len() - draft.batch_offset;
        let limits = [
            ("the number of records in a transaction", record_count, BATCH_RECORDS_MAX),
            ("the size of a transaction in bytes", staged_bytes, BATCH_BYTES_MAX),
            ("the number of locked keys", draft.lock_ids.len(), PREPARED_LOCKS_MAX),
        ];
        if let Some((limit_name, actual, max)) = limits.iter().find(|(_, actual, max)| actual > max)
        {
            return Err(Error::too_large(limit_name, *actual as u64, *max as u64));
        }
        let overload_reason = match () {
            () if prepared_count >= PREPARED_TRANSACTIONS_MAX => {
                format!("{prepared_count} transactions are prepared")
            }
            () if prepared_bytes + draft.payload.len() as u64 > PREPARED_BYTES_MAX => {
                format!("prepared transactions hold {prepared_bytes} bytes")
            }
            () if decision_count >= UNACKNOWLEDGED_DECISIONS_MAX
                && draft.params.primary_shard == draft.params.local_shard =>
            {
                format!("{decision_count} decisions are not acknowledged")
            }
            () => return Ok(()),
        };
        Err(Error::new(
            Code::RateLimited,
            format!("{overload_reason} in this shard; retry when some transactions have ended"),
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
        if self.verdict(txn).is_some() && !seeded_bug!("last_decision_counts") {
            return Ok(false);
        }
        let prepared = match self.status(txn) {
            TxnStatus::Prepared(prepared) => Some(prepared),
            TxnStatus::Forgotten => return Err(outcome_expired_error(txn)),
            _ => None,
        };
        if let Some(prepared) = prepared.filter(|prepared| !prepared.is_primary()) {
            return Err(not_primary_error(&prepared.params));
        }
        match (verdict, prepared) {
            (TxnVerdict::Abort, Some(_)) => Ok(true),
            (TxnVerdict::Abort, None) => check_start_time(txn, now_ms).map(|()| true),
            (TxnVerdict::Commit, None) => {
                Err(conflict_error(format!("transaction {txn} is not prepared at its home")))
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
            return Ok(Some(tombstone.commit_outcome()));
        }
        if params.primary_shard != params.local_shard {
            return Err(not_primary_error(params));
        }
        if !self.validate_prepare(draft, now_ms)? {
            return Err(conflict_error(format!(
                "transaction {txn} is prepared here already; decide it"
            )));
        }
        match seeded_bug!("close_without_digests") {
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
        if let Some((decided_verdict, _)) =
            self.verdict(txn).filter(|(decided_verdict, _)| *decided_verdict != verdict)
        {
            return Err(conflict_error(format!(
                "transaction {txn} was {decided_verdict}, and not {verdict}"
            )));
        }
        match self.status(txn) {
            TxnStatus::Prepared(prepared) => match self.decision(txn) {
                None if prepared.is_primary() => {
                    Err(conflict_error(format!("transaction {txn} is not decided yet")))
                }
                _ => Ok(ResolveAction::ApplyVerdict(prepared.clone())),
            },
            TxnStatus::Ended(tombstone) => {
                Ok(ResolveAction::AlreadyResolved(tombstone.commit_outcome()))
            }
            TxnStatus::Forgotten => Ok(ResolveAction::AlreadyResolved(CommitOutcome::default())),
            TxnStatus::Unknown if verdict == TxnVerdict::Abort => {
                check_start_time(txn, now_ms).map(|()| ResolveAction::StoreTombstone)
            }
            TxnStatus::Unknown => Err(conflict_error(format!(
                "transaction {txn} is not prepared here, so it cannot commit"
            ))),
        }
    }

    /// Whether to log an acknowledgement. Returns false if no decision is stored.
    pub(super) fn validate_acknowledge(&self, txn: TxnId) -> Result<bool> {
        match (self.decision(txn), self.status(txn)) {
            (None, _) => Ok(false),
            (Some(_), TxnStatus::Prepared(_)) => {
                Err(conflict_error(format!("transaction {txn} is not resolved at its own home")))
            }
            (Some(_), _) => Ok(true),
        }
    }
}

impl PreparedTxn {
    /// Whether this shard is the primary of the transaction.
    fn is_primary(&self) -> bool {
        self.params.primary_shard == self.params.local_shard
    }
}

impl TxnTombstone {
    /// Returns the result of the Resolve.
    fn commit_outcome(&self) -> CommitOutcome {
        CommitOutcome { time_us: self.time_us, first_seqs: self.first_seqs.clone() }
    }
}

fn not_primary_error(params: &PrepareParams) -> Error {
    conflict_error(format!(
        "transaction {} is decided by shard {}, not here",
        params.txn, params.primary_shard
    ))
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
        return Err(conflict_error(format!(
            "transaction {} is prepared as attempt {}, not {attempt}",
            params.txn, params.attempt
        )));
    }
    let shards: Vec<u32> = votes.iter().map(|vote| vote.shard).collect();
    if shards != params.participants {
        return Err(conflict_error(format!(
            "transaction {} has participants {:?}, but digests came from {shards:?}",
            params.txn, params.participants
        )));
    }
    let lacks_digest =
        |vote: &&PrepareVote| vote.digest.is_none() && !seeded_bug!("commit_before_prepares");
    if let Some(vote) = votes.iter().find(lacks_digest) {
        return Err(conflict_error(format!(
            "transaction {} is not known to be prepared by shard {}",
            params.txn, vote.shard
        )));
    }
    let local_vote = votes.iter().find(|vote| vote.shard == params.local_shard);
    match local_vote.is_some_and(|vote| vote.digest == Some(*digest)) {
        true => Ok(()),
        false => Err(conflict_error(format!(
            "transaction {} was prepared here with another digest",
            params.txn
        ))),
    }
}

/// Rejects an id whose start time is far in the future. Once such an id is forgotten, all transactions that started
/// before it would be rejected as too old.
fn check_start_time(txn: TxnId, now_ms: u64) -> Result<()> {
    match txn.started_ms() > now_ms.saturating_add(START_TIME_SKEW_MS_MAX) {
        true => Err(Error::invalid(format!(
            "transaction {txn} began at {} ms, but the time is {now_ms} ms; its id is not a UUIDv7 \
             or a clock is wrong",
            txn.started_ms()
        ))),
        false => Ok(()),
    }
}

fn outcome_expired_error(txn: TxnId) -> Error {
    Error::new(
        Code::TransactionExpired,
        format!("transaction {txn} began too long ago; its outcome is no longer stored"),
    )
}
