//! Executing the steps of two-phase commit. The committer checks and stages each request in log order, and the steps
//! are applied like other entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::locks::{PreparedLockManager, TxnLockHolder};
use super::prepare_and_commit::PrepareAndCommit;
use super::validate::ResolveAction;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::sync::Mutex;
use crate::proof::{Hash, LeafKind};
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::stage::{StagedEntry, StagedGroup};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::Proposal;
use crate::shard::environment::EventCount;
use crate::shard::epoch::WritePermit;
use crate::shard::prepared::state::{StepEffect, TxnStatus};
use crate::shard::prepared::step::{PrepareDraft, PreparedTxn, ResolveStep, TwoPhaseStep};
use crate::shard::prepared::types::{
    PrepareParams, PrepareVote, PreparedInfo, TxnDecision, TxnId, TxnVerdict, conflict,
};
use crate::shard::state::{ShardState, collection_not_found};

/// The parts of two-phase commit that are not replicated.
#[derive(Debug, Default)]
pub(in crate::shard) struct LocalTwoPhase {
    /// Lock order: the commit state, this mutex, then the mutexes of the lock manager.
    owners: Mutex<PreparedLocks>,
    /// Notified when a transaction has ended.
    pub(super) ended_signal: EventCount,
}

impl LocalTwoPhase {
    fn keep_locks(
        &self,
        step: &TwoPhaseStep,
        holder: Option<Box<dyn TxnLockHolder>>,
    ) -> Result<()> {
        let TwoPhaseStep::Prepare(prepared) = step else { return Ok(()) };
        let mut owners = self.owners.lock();
        let owner_id = match (holder, &owners.keeper) {
            (Some(holder), _) => holder.detach(),
            (None, Some(_)) if bug!("forget_agreed_locks") => return Ok(()),
            (None, Some(keeper)) => keeper.adopt(&prepared.locks)?,
            (None, None) => return Ok(()),
        };
        owners.owner_ids.insert(prepared.params.txn, owner_id);
        Ok(())
    }
}

/// The locks of prepared transactions.
#[derive(Debug, Default)]
struct PreparedLocks {
    /// Takes and releases the key locks. `None` during recovery, until `attach_locks`.
    keeper: Option<Arc<dyn PreparedLockManager>>,
    /// For each prepared transaction, the number of the detached owner that holds its locks.
    owner_ids: BTreeMap<TxnId, u64>,
}

/// Evaluated records that are about to be prepared.
#[derive(Debug)]
pub struct PrepareRequest {
    pub(super) permit: WritePermit,
    pub(super) draft: PrepareDraft,
    pub(super) holder: Box<dyn TxnLockHolder>,
}

impl PrepareRequest {
    /// Encodes the records, and the exclusive locks of `holder`.
    pub(super) fn new(
        params: PrepareParams,
        proposal: Proposal,
        holder: Box<dyn TxnLockHolder>,
    ) -> Result<Self> {
        params.check()?;
        let permit = proposal.permit();
        let draft = PreparedTxn::draft(params, holder.exclusive_locks(), proposal);
        Ok(PrepareRequest { permit, draft, holder })
    }

    /// Returns the encoded size.
    pub(super) fn bytes(&self) -> usize {
        self.draft.payload.len()
    }
}

/// A request to the committer.
#[derive(Debug)]
pub enum TwoPhaseRequest {
    /// Log a Prepare.
    Prepare(Box<PrepareRequest>),
    /// Log the decision.
    Decide {
        /// The transaction.
        txn: TxnId,
        /// The requested outcome.
        verdict: TxnVerdict,
        /// Number of the attempt, see [`PrepareParams::attempt`].
        attempt: u32,
        /// The participants with the digests of their prepared records.
        votes: Vec<PrepareVote>,
    },
    /// Make the prepared records visible, or drop them.
    Resolve {
        /// The transaction.
        txn: TxnId,
        /// The decision.
        verdict: TxnVerdict,
        /// Time of the decision, in microseconds since the epoch.
        decided_us: i64,
    },
    /// Note that every participant has resolved the transaction.
    Acknowledge(TxnId),
    /// Log a Prepare, the decision to commit, and the end of the transaction at its primary.
    PrepareAndCommit(Box<PrepareAndCommit>),
}

impl TwoPhaseRequest {
    /// Returns the approximate encoded size.
    pub fn bytes(&self) -> usize {
        match self {
            TwoPhaseRequest::Prepare(prepare) => prepare.bytes(),
            TwoPhaseRequest::PrepareAndCommit(close) => close.bytes(),
            TwoPhaseRequest::Decide { votes, .. } => 64 + votes.len() * 36,
            TwoPhaseRequest::Resolve { .. } | TwoPhaseRequest::Acknowledge(_) => 128,
        }
    }
}

/// A shard in its role as a participant or as the primary of transactions.
#[derive(Clone, Copy, Debug)]
pub struct Participant<'a> {
    pub(in crate::shard) shard: &'a Shard,
}

impl Participant<'_> {
    /// Whether any transaction is prepared.
    pub fn has_prepared(self) -> bool {
        self.shard.current().two_phase.has_prepared()
    }

    /// Prepares evaluated records. They are logged, and durable in mode `interval` too. The exclusive locks of
    /// `holder` are kept until the transaction is resolved. Its shared locks and predicates are released by this call.
    /// The caller must have evaluated the records under these locks, and must hold the locks of the collections shared
    /// until this call returns. Returns the digest that a COMMIT must contain.
    ///
    /// If `proposal` has a request id, the primary's decision to commit executes the request. Each participant stores
    /// its part of the result.
    ///
    /// After an error, this call has prepared nothing, and the locks of `holder` are released. Errors:
    /// - `conflict` if the transaction is decided, has ended, or is prepared with other records;
    /// - `transaction_expired`, `rate_limited`, `too_large`.
    pub fn prepare(
        self,
        params: PrepareParams,
        proposal: Proposal,
        holder: Box<dyn TxnLockHolder>,
    ) -> Result<Hash> {
        let txn = params.txn;
        let prepare = PrepareRequest::new(params, proposal, holder)?;
        let digest = prepare.draft.digest;
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::Prepare(Box::new(prepare))))?;
        match self.shard.current().two_phase.status(txn) {
            TxnStatus::Ended(ended) if ended.verdict == TxnVerdict::Abort => {
                Err(conflict(format!("transaction {txn} was aborted as soon as it was prepared")))
            }
            _ => Ok(digest),
        }
    }

    /// Decides a transaction. Must be called on its primary shard. Returns the first decision in the log, which may
    /// differ from the requested one. COMMIT needs all participants in ascending order with their digests. ABORT
    /// should name the known participants, so that they can be informed later.
    ///
    /// Errors:
    /// - `conflict` if this is not the primary shard, or if a COMMIT is not prepared here, names other participants
    ///   than the Prepare, or belongs to a request that was executed before;
    /// - `transaction_expired` if the outcome is no longer stored.
    pub fn decide(
        self,
        txn: TxnId,
        verdict: TxnVerdict,
        attempt: u32,
        votes: Vec<PrepareVote>,
    ) -> Result<(TxnVerdict, i64)> {
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::Decide {
            txn,
            verdict,
            attempt,
            votes,
        }))?;
        let decision = self.decision(txn);
        decision.ok_or_else(|| conflict(format!("the decision of transaction {txn} was forgotten")))
    }

    /// Returns the decision for a participant that has been waiting for it too long. If there is no decision yet,
    /// decides ABORT.
    ///
    /// If the primary has forgotten all transactions of that time, there never was a decision, because a decision is
    /// kept until every participant has resolved. There will not be one either, so the result is ABORT and nothing is
    /// logged. This conclusion is valid only for a participant that still has the transaction prepared.
    pub fn decide_for_prepared(self, in_doubt: &PreparedInfo) -> Result<(TxnVerdict, i64)> {
        let PrepareParams { txn, attempt, local_shard, participants, .. } = &in_doubt.params;
        let digest = |shard: &u32| (shard == local_shard).then_some(in_doubt.digest);
        let vote = |shard: &u32| PrepareVote { shard: *shard, digest: digest(shard) };
        let votes = participants.iter().map(vote).collect();
        match self.decide(*txn, TxnVerdict::Abort, *attempt, votes) {
            Err(error) if error.code() == Code::TransactionExpired => Ok((TxnVerdict::Abort, 0)),
            decided => decided,
        }
    }

    /// Returns outcome and time of a transaction, if this shard knows them. On the primary shard, this is the
    /// decision.
    pub fn decision(self, txn: TxnId) -> Option<(TxnVerdict, i64)> {
        self.shard.current().two_phase.verdict(txn)
    }

    /// Ends a transaction on this shard with the decision that its primary made at `decided_us`. Its records become
    /// visible together, or are dropped, and its locks are released. Repeating the call has no effect and returns the
    /// same result. An ABORT of a transaction that is not prepared here makes a late Prepare fail. Fails with
    /// `conflict` if the transaction has another outcome, or cannot be committed here.
    pub fn resolve(
        self,
        txn: TxnId,
        verdict: TxnVerdict,
        decided_us: i64,
    ) -> Result<CommitOutcome> {
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::Resolve {
            txn,
            verdict,
            decided_us,
        }))
    }

    /// Records that every participant has resolved the transaction. The primary then replaces the decision by a
    /// tombstone, for late requests. Fails with `conflict` if the primary itself has not resolved it.
    pub fn acknowledge(self, txn: TxnId) -> Result<()> {
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::Acknowledge(txn))).map(drop)
    }

    /// [`Participant::acknowledge`] for many transactions, with few log entries. Returns the first error.
    pub fn acknowledge_each(self, txns: &[TxnId]) -> Result<()> {
        let works = txns.iter().map(|txn| CommitWork::TwoPhase(TwoPhaseRequest::Acknowledge(*txn)));
        self.shard.commit_each(works.collect()).into_iter().try_for_each(|done| done.map(drop))
    }

    /// [`Participant::resolve`] for many transactions, with few log entries. Returns a result for each.
    pub fn resolve_each(self, decided: &[(TxnId, TxnVerdict, i64)]) -> Vec<Result<CommitOutcome>> {
        let works = decided.iter().map(|&(txn, verdict, decided_us)| {
            CommitWork::TwoPhase(TwoPhaseRequest::Resolve { txn, verdict, decided_us })
        });
        self.shard.commit_each(works.collect())
    }

    /// Returns the prepared transactions, oldest first. If one is old, its primary should be asked for the decision.
    pub fn prepared(self) -> Vec<PreparedInfo> {
        let state = self.shard.snapshot();
        state.two_phase.prepared().into_iter().map(|prepared| prepared.info()).collect()
    }

    /// Acquires the locks of all prepared transactions, and uses `keeper` for locks from now on. Must be called after
    /// recovery, before anything else acquires locks. From then on, a replica acquires the locks of what another
    /// leader prepares when it applies the Prepare, so that it holds them if it leads next.
    pub fn attach_locks(self, keeper: Arc<dyn PreparedLockManager>) -> Result<()> {
        let commit_state = self.shard.committer.lock_state();
        let mut owners = self.shard.two_phase.owners.lock();
        for prepared in commit_state.state.two_phase.prepared() {
            if bug!("forget_prepared_locks") {
                continue;
            }
            let owner_id = keeper.adopt(&prepared.locks)?;
            owners.owner_ids.insert(prepared.params.txn, owner_id);
        }
        owners.keeper = Some(keeper);
        Ok(())
    }

    /// Checks a request and stages its entry. The inner error rejects the request.
    pub(in crate::shard) fn stage_request(
        self,
        commit_state: &mut CommitState,
        stage: &mut StagedGroup,
        request: TwoPhaseRequest,
    ) -> Result<Result<CommitOutcome>> {
        let now_ms = u64::try_from(stage.time_us / 1000).unwrap_or(0);
        match request {
            TwoPhaseRequest::Prepare(prepare) => {
                self.stage_prepare(commit_state, stage, *prepare, now_ms)
            }
            TwoPhaseRequest::Decide { txn, verdict, attempt, votes } => {
                match stage.two_phase.validate_decide(txn, verdict, attempt, &votes, now_ms) {
                    Err(rejection) => Ok(Err(rejection)),
                    Ok(false) => Ok(Ok(CommitOutcome::default())),
                    Ok(true) => {
                        let prepared = stage.two_phase.get(txn);
                        let request = prepared.and_then(|prepared| prepared.request);
                        if let Some(request) = request.filter(|_| verdict == TxnVerdict::Commit)
                            && let Err(rejection) = stage.claim_request(commit_state, request)
                        {
                            return Ok(Err(rejection));
                        }
                        let time_us = stage.time_us;
                        let decision = TxnDecision { verdict, attempt, time_us, votes };
                        let step = TwoPhaseStep::Decide(txn, Arc::new(decision));
                        self.stage_step(commit_state, stage, step, None).map(Ok)
                    }
                }
            }
            TwoPhaseRequest::Resolve { txn, verdict, decided_us } => {
                self.stage_resolve(commit_state, stage, txn, verdict, decided_us, now_ms)
            }
            TwoPhaseRequest::Acknowledge(txn) => match stage.two_phase.validate_acknowledge(txn) {
                Err(rejection) => Ok(Err(rejection)),
                Ok(false) => Ok(Ok(CommitOutcome::default())),
                Ok(true) => {
                    let step = TwoPhaseStep::Acknowledge { txn, time_us: stage.time_us };
                    self.stage_step(commit_state, stage, step, None).map(Ok)
                }
            },
            TwoPhaseRequest::PrepareAndCommit(close) => {
                self.stage_prepare_and_commit(commit_state, stage, *close, now_ms)
            }
        }
    }

    fn stage_prepare(
        self,
        commit_state: &mut CommitState,
        stage: &mut StagedGroup,
        prepare: PrepareRequest,
        now_ms: u64,
    ) -> Result<Result<CommitOutcome>> {
        let PrepareRequest { permit, draft, holder } = prepare;
        if let Err(rejection) = self.shard.committer.epoch.check(permit) {
            return Ok(Err(rejection));
        }
        let checked = stage.two_phase.validate_prepare(&draft, now_ms);
        match checked
            .and_then(|must_log| check_parts(&commit_state.state, stage, &draft).map(|()| must_log))
        {
            Err(rejection) => Ok(Err(rejection)),
            Ok(false) => Ok(Ok(CommitOutcome::default())),
            Ok(true) => {
                // The primary checks this when it decides. But it may have been another one when the request was
                // executed.
                if let Some(request) =
                    draft.request.filter(|_| draft.params.primary != draft.params.local_shard)
                    && let Err(rejection) = stage.check_request(commit_state, &request)
                {
                    return Ok(Err(rejection));
                }
                let prepared = Arc::new(draft.with_time(stage.time_us));
                self.stage_step(commit_state, stage, TwoPhaseStep::Prepare(prepared), Some(holder))
                    .map(Ok)
            }
        }
    }

    /// Stages the end of a transaction that was decided at `decided_us`. The inner error rejects it.
    pub(super) fn stage_resolve(
        self,
        commit_state: &mut CommitState,
        stage: &mut StagedGroup,
        txn: TxnId,
        verdict: TxnVerdict,
        decided_us: i64,
        now_ms: u64,
    ) -> Result<Result<CommitOutcome>> {
        // The time must be later than that of every earlier group. A feed that resumes after a certain time would
        // otherwise miss records of another group with the same time.
        let time_us = decided_us.max(stage.last_time_us).max(commit_state.state.last_time_us + 1);
        let prepared = match stage.two_phase.validate_resolve(txn, verdict, now_ms) {
            Err(rejection) => return Ok(Err(rejection)),
            Ok(ResolveAction::AlreadyResolved(committed)) => return Ok(Ok(committed)),
            Ok(ResolveAction::StoreTombstone) => None,
            Ok(ResolveAction::Finish(prepared)) => Some(prepared),
        };
        let committing = prepared.filter(|_| verdict == TxnVerdict::Commit);
        let (first_seqs, full_blocks) = match &committing {
            Some(prepared) => {
                let bytes = prepared.staged_bytes() as u64;
                self.shard.stage_parts(commit_state, stage, prepared.parts(), bytes)
            }
            None => Default::default(),
        };
        let resolve = ResolveStep { txn, verdict, time_us, first_seqs };
        let committed =
            self.stage_step(commit_state, stage, TwoPhaseStep::Resolve(resolve), None)?;
        self.shard.stage_seals(commit_state, stage, &full_blocks)?;
        Ok(Ok(committed))
    }

    pub(super) fn stage_step(
        self,
        commit_state: &mut CommitState,
        stage: &mut StagedGroup,
        step: TwoPhaseStep,
        holder: Option<Box<dyn TxnLockHolder>>,
    ) -> Result<CommitOutcome> {
        let time_us = step.time_us();
        let first_seqs = match &step {
            TwoPhaseStep::Resolve(resolve) => resolve.first_seqs.clone(),
            _ => Vec::new(),
        };
        stage.append(
            commit_state,
            self.shard.env.shard_number,
            Some(step.txn().0),
            &step.encode(),
        )?;
        stage.advance_time(time_us);
        stage.needs_sync = true;
        Arc::make_mut(&mut stage.two_phase).apply(&step)?;
        stage.entries.push(StagedEntry::TwoPhase { step, holder });
        Ok(CommitOutcome { time_us, first_seqs })
    }

    /// Applies a step. If it ends the transaction, returns its id, to be passed to [`Participant::release_locks`].
    pub(in crate::shard) fn apply_step(
        self,
        state: &mut ShardState,
        step: TwoPhaseStep,
        holder: Option<Box<dyn TxnLockHolder>>,
    ) -> Result<Option<TxnId>> {
        let effect = Arc::make_mut(&mut state.two_phase).apply(&step)?;
        let ended = match effect {
            StepEffect::Nothing => None,
            StepEffect::Prepared => {
                self.shard.two_phase.keep_locks(&step, holder)?;
                None
            }
            StepEffect::Committing(prepared) => {
                if let Some(request) = &prepared.request {
                    state.request_results.record_committing(request, step.txn(), step.time_us());
                }
                None
            }
            StepEffect::Ended(prepared, resolve) => {
                if resolve.verdict == TxnVerdict::Commit {
                    let batch = prepared.to_batch(resolve.time_us, &resolve.first_seqs);
                    if let Some(request) = &prepared.request {
                        state.request_results.record_prepared(request, &batch);
                    }
                    self.shard.apply_batch(state, batch, None)?;
                }
                for (id, _) in prepared.parts() {
                    // Unique indexes could not be marked as ready while the transaction was prepared. Try again.
                    if let Some(view) = state.collections.get(&id) {
                        self.shard.table_workers.queue_builds(
                            &self.shard.env,
                            &view.collection,
                            &view.descriptor,
                        );
                    }
                }
                Some(resolve.txn)
            }
        };
        self.shard.sealer.two_phase.lock().push(state.applied, step);
        Ok(ended)
    }

    /// Releases the locks of ended transactions and wakes the threads that wait for them. Called after the new state
    /// is published.
    pub(in crate::shard) fn release_locks(self, ended: &[TxnId]) {
        if ended.is_empty() {
            return;
        }
        let mut owners = self.shard.two_phase.owners.lock();
        for txn in ended {
            let owner_id = owners.owner_ids.remove(txn);
            if let (Some(owner_id), Some(keeper)) = (owner_id, &owners.keeper) {
                keeper.release(owner_id);
            }
        }
        drop(owners);
        self.shard.two_phase.ended_signal.notify();
        if !self.shard.table_workers.builds.lock().is_idle() {
            self.shard.env.work_signal.notify();
        }
    }
}

/// Checks that all records belong to live collections, and that no other transaction has prepared a write to their
/// keys.
pub(super) fn check_parts(
    state: &ShardState,
    stage: &StagedGroup,
    draft: &PrepareDraft,
) -> Result<()> {
    let txn = draft.params.txn;
    let staged = &draft.payload[draft.batch_offset..];
    for part in &draft.parts {
        let id = part.collection;
        if id == state.system_id || state.live(id).is_none() {
            return Err(collection_not_found(&id.to_string()));
        }
        for slot in &part.slots {
            let key = slot.key(staged).filter(|_| slot.kind == LeafKind::Record);
            let key = key.ok_or_else(|| {
                Error::invalid(format!("transaction {txn} contains a leaf that is not a record"))
            })?;
            let other = stage.two_phase.writer_of(id, key);
            if let Some(other) = other.filter(|other| *other != txn) {
                return Err(conflict(format!(
                    "transaction {other} has prepared a write to a key that {txn} writes"
                )));
            }
        }
    }
    Ok(())
}
