//! Decides whether a step may be logged. All checks are pure functions of the state after the last log entry. An error
//! contains the reason for the rejection. `false`, or a stored result, means that the same step was logged before.

use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, BEGUN_AHEAD_MS_MAX, DECISIONS_MAX, PREPARED_BYTES_MAX,
    PREPARED_LOCKS_MAX, PREPARED_MAX,
};
use crate::proof::Hash;
use crate::shard::commit::committer::Committed;
use crate::shard::prepared::state::{Standing, Tombstone, TwoPhase, TwoPhaseSizes};
use crate::shard::prepared::step::{Draft, Prepared};
use crate::shard::prepared::terms::{PrepareTerms, Share, TxnId, Verdict, conflict};

/// What to do with a Resolve.
pub(super) enum Resolving {
    /// Make the prepared records visible, or drop them.
    End(Arc<Prepared>),
    /// Nothing is prepared. Store a tombstone, so that a late Prepare is rejected.
    Bury,
    /// It was resolved before, with this result.
    Done(Committed),
}

impl TwoPhase {
    /// Whether to log a Prepare. Returns false if the same one is prepared already.
    pub(super) fn judge_prepare(&self, draft: &Draft, now_ms: u64) -> Result<bool> {
        let txn = draft.terms.txn;
        match self.standing(txn) {
            Standing::Prepared(prepared) => {
                let same = prepared.terms == draft.terms && prepared.digest == draft.digest;
                return match same {
                    true => Ok(false),
                    false => Err(conflict(format!(
                        "transaction {txn} is prepared here as attempt {}, with other records or \
                         participants",
                        prepared.terms.attempt
                    ))),
                };
            }
            _ if bug!("late_prepare_revives") => {}
            Standing::Ended(ended) => {
                return Err(conflict(format!("transaction {txn} was {} here", ended.verdict)));
            }
            Standing::Forgotten => return Err(forgotten(txn)),
            Standing::Unknown => {
                if let Some((verdict, _)) = self.verdict(txn) {
                    let what = format!("transaction {txn} was {verdict} before it was prepared");
                    return Err(conflict(what));
                }
            }
        }
        check_begin(txn, now_ms)?;
        self.check_room(draft)?;
        Ok(true)
    }

    fn check_room(&self, draft: &Draft) -> Result<()> {
        let TwoPhaseSizes { prepared, bytes, decisions } = self.sizes();
        let records: usize = draft.parts.iter().map(|part| part.slots.len()).sum();
        let staged_bytes = draft.payload.len() - draft.staged_at;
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
            () if decisions >= DECISIONS_MAX && draft.terms.home == draft.terms.own => {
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
    pub(super) fn judge_decide(
        &self,
        txn: TxnId,
        verdict: Verdict,
        attempt: u32,
        shares: &[Share],
        now_ms: u64,
    ) -> Result<bool> {
        if self.verdict(txn).is_some() && !bug!("last_decision_counts") {
            return Ok(false);
        }
        let prepared = match self.standing(txn) {
            Standing::Prepared(prepared) => Some(prepared),
            Standing::Forgotten => return Err(forgotten(txn)),
            _ => None,
        };
        if let Some(prepared) = prepared.filter(|prepared| !prepared.is_home()) {
            return Err(decided_elsewhere(&prepared.terms));
        }
        match (verdict, prepared) {
            (Verdict::Abort, Some(_)) => Ok(true),
            (Verdict::Abort, None) => check_begin(txn, now_ms).map(|()| true),
            (Verdict::Commit, None) => {
                Err(conflict(format!("transaction {txn} is not prepared at its home")))
            }
            (Verdict::Commit, Some(prepared)) => {
                check_shares(&prepared.terms, &prepared.digest, attempt, shares).map(|()| true)
            }
        }
    }

    /// Checks that the primary may prepare, commit and resolve a transaction at once. Returns the stored result if it
    /// was committed before.
    pub(super) fn judge_close(
        &self,
        draft: &Draft,
        shares: &[Share],
        now_ms: u64,
    ) -> Result<Option<Committed>> {
        let terms = &draft.terms;
        let txn = terms.txn;
        if let Standing::Ended(ended) = self.standing(txn)
            && ended.verdict == Verdict::Commit
        {
            return Ok(Some(ended.committed()));
        }
        if terms.home != terms.own {
            return Err(decided_elsewhere(terms));
        }
        if !self.judge_prepare(draft, now_ms)? {
            return Err(conflict(format!("transaction {txn} is prepared here already; decide it")));
        }
        match bug!("close_without_digests") {
            true => Ok(None),
            false => check_shares(terms, &draft.digest, terms.attempt, shares).map(|()| None),
        }
    }

    /// Returns what to do with a Resolve.
    pub(super) fn judge_resolve(
        &self,
        txn: TxnId,
        verdict: Verdict,
        now_ms: u64,
    ) -> Result<Resolving> {
        if let Some((decided, _)) = self.verdict(txn).filter(|(decided, _)| *decided != verdict) {
            return Err(conflict(format!("transaction {txn} was {decided}, and not {verdict}")));
        }
        match self.standing(txn) {
            Standing::Prepared(prepared) => match self.decision(txn) {
                None if prepared.is_home() => {
                    Err(conflict(format!("transaction {txn} is not decided yet")))
                }
                _ => Ok(Resolving::End(prepared.clone())),
            },
            Standing::Ended(ended) => Ok(Resolving::Done(ended.committed())),
            Standing::Forgotten => Ok(Resolving::Done(Committed::default())),
            Standing::Unknown if verdict == Verdict::Abort => {
                check_begin(txn, now_ms).map(|()| Resolving::Bury)
            }
            Standing::Unknown => Err(conflict(format!(
                "transaction {txn} is not prepared here, so it cannot commit"
            ))),
        }
    }

    /// Whether to log an acknowledgement. Returns false if no decision is stored.
    pub(super) fn judge_acknowledge(&self, txn: TxnId) -> Result<bool> {
        match (self.decision(txn), self.standing(txn)) {
            (None, _) => Ok(false),
            (Some(_), Standing::Prepared(_)) => {
                Err(conflict(format!("transaction {txn} is not resolved at its own home")))
            }
            (Some(_), _) => Ok(true),
        }
    }
}

impl Prepared {
    /// Whether this shard is the primary of the transaction.
    fn is_home(&self) -> bool {
        self.terms.home == self.terms.own
    }
}

impl Tombstone {
    /// Returns the result of the Resolve.
    fn committed(&self) -> Committed {
        Committed { time_us: self.time_us, first_seqs: self.first_seqs.clone() }
    }
}

fn decided_elsewhere(terms: &PrepareTerms) -> Error {
    conflict(format!("transaction {} is decided by shard {}, not here", terms.txn, terms.home))
}

/// Checks that a COMMIT names exactly the participants of the Prepare, each with a digest. That of this shard is
/// `digest`.
fn check_shares(terms: &PrepareTerms, digest: &Hash, attempt: u32, shares: &[Share]) -> Result<()> {
    if attempt != terms.attempt {
        return Err(conflict(format!(
            "transaction {} is prepared as attempt {}, not {attempt}",
            terms.txn, terms.attempt
        )));
    }
    let shards: Vec<u32> = shares.iter().map(|share| share.shard).collect();
    if shards != terms.participants {
        return Err(conflict(format!(
            "transaction {} has participants {:?}, but digests came from {shards:?}",
            terms.txn, terms.participants
        )));
    }
    let unknown = |share: &&Share| share.digest.is_none() && !bug!("commit_before_prepares");
    if let Some(share) = shares.iter().find(unknown) {
        return Err(conflict(format!(
            "transaction {} is not known to be prepared by shard {}",
            terms.txn, share.shard
        )));
    }
    let own = shares.iter().find(|share| share.shard == terms.own);
    match own.is_some_and(|share| share.digest == Some(*digest)) {
        true => Ok(()),
        false => Err(conflict(format!(
            "transaction {} was prepared here with another digest",
            terms.txn
        ))),
    }
}

/// Rejects an id whose start time is far in the future. Once such an id is forgotten, all transactions that started
/// before it would be rejected as too old.
fn check_begin(txn: TxnId, now_ms: u64) -> Result<()> {
    match txn.begun_ms() > now_ms.saturating_add(BEGUN_AHEAD_MS_MAX) {
        true => Err(Error::invalid(format!(
            "transaction {txn} began at {} ms, but the time is {now_ms} ms; its id is not a UUIDv7 \
             or a clock is wrong",
            txn.begun_ms()
        ))),
        false => Ok(()),
    }
}

fn forgotten(txn: TxnId) -> Error {
    Error::new(
        Code::TransactionExpired,
        format!("transaction {txn} began too long ago; its outcome is no longer stored"),
    )
}
