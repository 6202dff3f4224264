//! Commits a transaction at its primary with one batch: Prepare, Decide and Resolve. All other participants have
//! prepared before. So the commit needs one Raft round of the primary instead of three, and its records are visible at
//! once.
//!
//! All checks pass before the first entry is staged, because a staged entry cannot be withdrawn. Replicas apply the
//! batch as a whole. After a crash, the log of a single database can end within the batch. Then the transaction is
//! prepared or decided, and ends like any other one.

use std::sync::Arc;

use super::locks::TxnLockHolder;
use super::participant::{Participant, PrepareRequest, TwoPhaseRequest, check_prepare_is_writable};
use crate::error::Result;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::entry_staging::StagedGroup;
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
    pub fn size_bytes(&self) -> usize {
        256 + self.prepare.size_bytes() + self.votes.len() * 40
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
        lock_holder: Box<dyn TxnLockHolder>,
    ) -> Result<CommitOutcome> {
        let local_shard = params.local_shard;
        let prepare = PrepareRequest::new(params, proposal, lock_holder)?;
        let mut votes = other_votes;
        let insert_index = votes.partition_point(|vote| vote.shard < local_shard);
        votes.insert(
            insert_index,
            PrepareVote { shard: local_shard, digest: Some(prepare.draft.digest) },
        );
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::PrepareAndCommit(Box::new(
            PrepareAndCommit { prepare, votes },
        ))))
    }

    /// Checks a [`PrepareAndCommit`] and stages its three entries. The inner error rejects it.
    pub(super) fn stage_prepare_and_commit(
        self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        combined: PrepareAndCommit,
        now_ms: u64,
    ) -> Result<Result<CommitOutcome>> {
        let PrepareAndCommit { prepare: PrepareRequest { permit, draft, lock_holder }, votes } =
            combined;
        let permit_check = self.shard.committer.epoch.check_permit(permit);
        match permit_check.and_then(|()| {
            staged_group.two_phase.validate_prepare_and_commit(&draft, &votes, now_ms)
        }) {
            Err(rejection) => return Ok(Err(rejection)),
            // The transaction was committed before, and this is its stored result.
            Ok(Some(outcome)) => return Ok(Ok(outcome)),
            Ok(None) => {}
        }
        let parts_check = check_prepare_is_writable(&commit_state.state, staged_group, &draft);
        let claim_result = parts_check.and_then(|()| match draft.idempotency_key {
            Some(idempotency_key) => {
                staged_group.claim_idempotency_key(commit_state, idempotency_key)
            }
            None => Ok(()),
        });
        if let Err(rejection) = claim_result {
            return Ok(Err(rejection));
        }
        let txn = draft.params.txn;
        let attempt = draft.params.attempt;
        let time_us = staged_group.time_us;
        let prepare_step = TwoPhaseStep::Prepare(Arc::new(draft.with_time(time_us)));
        self.stage_step(commit_state, staged_group, prepare_step, Some(lock_holder))?;
        let decision = TxnDecision { verdict: TxnVerdict::Commit, attempt, time_us, votes };
        self.stage_step(
            commit_state,
            staged_group,
            TwoPhaseStep::Decide(txn, Arc::new(decision)),
            None,
        )?;
        self.stage_resolve(commit_state, staged_group, txn, TxnVerdict::Commit, time_us, now_ms)
    }
}
