//! Commits a transaction at its primary with one batch: Prepare, Decide and Resolve. All other participants have
//! prepared before. So the commit needs one Raft round of the primary instead of three, and its records are visible at
//! once.
//!
//! All checks pass before the first entry is staged, because a staged entry cannot be withdrawn. Replicas apply the
//! batch as a whole. After a crash, the log of a single database can end within the batch. Then the transaction is
//! prepared or decided, and ends like any other one.

use std::sync::Arc;

use super::act::{NewPrepare, Participant, Request, check_parts};
use super::locks::LockHolder;
use crate::error::Result;
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::commit::stage::Stage;
use crate::shard::commit::state::CommitState;
use crate::shard::entry::Proposal;
use crate::shard::prepared::step::Step;
use crate::shard::prepared::terms::{Decision, PrepareTerms, Share, Verdict};

/// The primary's part of a transaction that all others have prepared.
#[derive(Debug)]
pub struct NewClose {
    new: NewPrepare,
    /// All participants with their digests, sorted by shard.
    shares: Vec<Share>,
}

impl NewClose {
    /// Returns the approximate encoded size.
    pub fn bytes(&self) -> usize {
        256 + self.new.bytes() + self.shares.len() * 40
    }
}

impl Participant<'_> {
    /// Commits a transaction. Must be called on its primary shard, which has not prepared it. `other_votes` contains
    /// the digests of all other participants, sorted by shard. The conditions of [`Participant::prepare`] apply to the
    /// records and their locks.
    ///
    /// Returns the time of the records, which the other participants need as time of the decision, and their sequence
    /// numbers. Repeating the call after a commit has no effect and returns the same result. Errors:
    /// - `conflict` if a digest is missing, if the transaction was aborted, or if its request was executed before;
    /// - `timeout` if the outcome is unknown; [`Participant::decision`] returns it later;
    /// - the other errors of [`Participant::prepare`].
    pub fn close(
        self,
        terms: PrepareTerms,
        proposal: Proposal,
        others: Vec<Share>,
        holder: Box<dyn LockHolder>,
    ) -> Result<Committed> {
        let own = terms.own;
        let new = NewPrepare::of(terms, proposal, holder)?;
        let mut shares = others;
        let at = shares.partition_point(|share| share.shard < own);
        shares.insert(at, Share { shard: own, digest: Some(new.draft.digest) });
        self.shard.commit(Work::TwoPhase(Request::Close(Box::new(NewClose { new, shares }))))
    }

    /// Checks a [`NewClose`] and stages its three entries. The inner error rejects it.
    pub(super) fn stage_close(
        self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        close: NewClose,
        now_ms: u64,
    ) -> Result<Result<Committed>> {
        let NewClose { new: NewPrepare { permit, draft, holder }, shares } = close;
        let permitted = self.shard.committer.epoch.check(permit);
        match permitted.and_then(|()| stage.two_phase.judge_close(&draft, &shares, now_ms)) {
            Err(refusal) => return Ok(Err(refusal)),
            Ok(Some(committed)) => return Ok(Ok(committed)),
            Ok(None) => {}
        }
        let checked = check_parts(&commit_state.state, stage, &draft);
        let claimed = checked.and_then(|()| match draft.request {
            Some(request) => stage.claim_request(commit_state, request),
            None => Ok(()),
        });
        if let Err(refusal) = claimed {
            return Ok(Err(refusal));
        }
        let txn = draft.terms.txn;
        let attempt = draft.terms.attempt;
        let time_us = stage.time_us;
        let prepared = Step::Prepare(Arc::new(draft.at(time_us)));
        self.stage_step(commit_state, stage, prepared, Some(holder))?;
        let decision = Decision { verdict: Verdict::Commit, attempt, time_us, shares };
        self.stage_step(commit_state, stage, Step::Decide(txn, Arc::new(decision)), None)?;
        self.stage_resolve(commit_state, stage, txn, Verdict::Commit, time_us, now_ms)
    }
}
