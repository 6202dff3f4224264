//! Commits a transaction at its primary with one batch: Prepare, Decide and Resolve. All other participants have
//! prepared before. So the commit needs one Raft round of the primary instead of three, and its records are visible at
//! once.
//!
//! All checks pass before the first entry is staged, because a staged entry cannot be withdrawn. Replicas apply the
//! batch as a whole. After a crash, the log of a single database can end within the batch. Then the transaction is
//! prepared or decided, and ends like any other one.

use std::sync::Arc;

use super::locks::TxnLockHolder;
use super::participant::{Participant, PrepareRequest, TwoPhaseRequest, check_parts};
use crate::error::Result;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::stage::StagedGroup;
use crate::shard::commit::state::CommitState;
use crate::shard::entry::Proposal;
use crate::shard::prepared::step::TwoPhaseStep;
use crate::shard::prepared::types::{PrepareParams, PrepareVote, TxnDecision, TxnVerdict};

/// The primary's part of a transaction that all others have prepared.
#[derive(Debug)]
pub struct PrepareAndCommit {
    prepare: PrepareRequest,
    /// All participants with their digests, sorted by shard.
    votes: Vec<PrepareVote>,
}

impl PrepareAndCommit {
    /// Returns the approximate encoded size.
    pub fn bytes(&self) -> usize {
        256 + self.prepare.bytes() + self.votes.len() * 40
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
    pub fn prepare_and_commit(
        self,
        params: PrepareParams,
        proposal: Proposal,
        other_votes: Vec<PrepareVote>,
        holder: Box<dyn TxnLockHolder>,
    ) -> Result<CommitOutcome> {
        let local_shard = params.local_shard;
        let prepare = PrepareRequest::new(params, proposal, holder)?;
        let mut votes = other_votes;
        let at = votes.partition_point(|vote| vote.shard < local_shard);
        votes.insert(at, PrepareVote { shard: local_shard, digest: Some(prepare.draft.digest) });
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::PrepareAndCommit(Box::new(
            PrepareAndCommit { prepare, votes },
        ))))
    }

    /// Checks a [`PrepareAndCommit`] and stages its three entries. The inner error rejects it.
    pub(super) fn stage_prepare_and_commit(
        self,
        commit_state: &mut CommitState,
        stage: &mut StagedGroup,
        combined: PrepareAndCommit,
        now_ms: u64,
    ) -> Result<Result<CommitOutcome>> {
        let PrepareAndCommit { prepare: PrepareRequest { permit, draft, holder }, votes } =
            combined;
        let permitted = self.shard.committer.epoch.check(permit);
        match permitted
            .and_then(|()| stage.two_phase.validate_prepare_and_commit(&draft, &votes, now_ms))
        {
            Err(rejection) => return Ok(Err(rejection)),
            Ok(Some(committed)) => return Ok(Ok(committed)),
            Ok(None) => {}
        }
        let checked = check_parts(&commit_state.state, stage, &draft);
        let claimed = checked.and_then(|()| match draft.request {
            Some(request) => stage.claim_request(commit_state, request),
            None => Ok(()),
        });
        if let Err(rejection) = claimed {
            return Ok(Err(rejection));
        }
        let txn = draft.params.txn;
        let attempt = draft.params.attempt;
        let time_us = stage.time_us;
        let prepared = TwoPhaseStep::Prepare(Arc::new(draft.with_time(time_us)));
        self.stage_step(commit_state, stage, prepared, Some(holder))?;
        let decision = TxnDecision { verdict: TxnVerdict::Commit, attempt, time_us, votes };
        self.stage_step(commit_state, stage, TwoPhaseStep::Decide(txn, Arc::new(decision)), None)?;
        self.stage_resolve(commit_state, stage, txn, TxnVerdict::Commit, time_us, now_ms)
    }
}
