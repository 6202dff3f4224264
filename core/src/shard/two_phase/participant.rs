//! Executing the steps of two-phase commit. The committer checks and stages each request in log order, and
//! the steps are applied like other entries. To *stage* an entry is to number and encode it before its group
//! is written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::locks::{PreparedLockManager, TxnLockHolder};
use super::prepare_and_commit::PrepareAndCommit;
use super::validate::ResolveAction;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::proof::{Hash, LeafKind};
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::entry_staging::{StagedEntry, StagedGroup};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::Proposal;
use crate::shard::environment::EventCount;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::prepared::state::{StepEffect, TxnStatus};
use crate::shard::prepared::step::{PrepareDraft, PreparedTxn, ResolveStep, TwoPhaseStep};
use crate::shard::prepared::types::{
    PrepareParams, PrepareVote, PreparedInfo, TxnDecision, TxnId, TxnVerdict, conflict_error,
};
use crate::shard::state::{ShardState, collection_not_found_error};

/// The parts of two-phase commit that are not replicated.
#[derive(Debug, Default)]
pub(in crate::shard) struct LocalTwoPhase {
    /// Lock order: the commit state, this mutex, then the mutexes of the lock manager.
    prepared_locks: Mutex<PreparedLocks>,
    /// Notified when a transaction has ended.
    pub(super) ended_signal: EventCount,
}

impl LocalTwoPhase {
    fn retain_prepared_locks(
        &self,
        step: &TwoPhaseStep,
        lock_holder: Option<Box<dyn TxnLockHolder>>,
    ) -> Result<()> {
        let TwoPhaseStep::Prepare(prepared) = step else { return Ok(()) };
        let mut prepared_locks = self.prepared_locks.lock();
        let owner_id = match (lock_holder, &prepared_locks.lock_manager) {
            (Some(lock_holder), _) => lock_holder.detach_exclusive_locks(),
            (None, Some(_)) if seeded_bug!("forget_agreed_locks") => return Ok(()),
            (None, Some(lock_manager)) => lock_manager.adopt_locks(&prepared.lock_ids)?,
            (None, None) => return Ok(()),
        };
        prepared_locks.owner_ids.insert(prepared.params.txn, owner_id);
        Ok(())
    }
}

/// The locks of prepared transactions.
#[derive(Debug, Default)]
struct PreparedLocks {
    /// Takes and releases the key locks. `None` during recovery, until `attach_lock_manager`.
    lock_manager: Option<Arc<dyn PreparedLockManager>>,
    /// For each prepared transaction, the number of the detached owner that holds its locks.
    owner_ids: BTreeMap<TxnId, u64>,
}

/// Evaluated records that are about to be prepared.
#[derive(Debug)]
pub struct PrepareRequest {
    pub(super) permit: EpochWritePermit,
    pub(super) draft: PrepareDraft,
    pub(super) lock_holder: Box<dyn TxnLockHolder>,
}

impl PrepareRequest {
    /// Encodes the records, and the exclusive locks of `lock_holder`.
    pub(super) fn new(
        params: PrepareParams,
        proposal: Proposal,
        lock_holder: Box<dyn TxnLockHolder>,
    ) -> Result<Self> {
        params.validate()?;
        let permit = proposal.permit();
        let draft = PreparedTxn::encode_draft(params, lock_holder.exclusive_locks(), proposal);
        Ok(PrepareRequest { permit, draft, lock_holder })
    }

    /// Returns the encoded size.
    pub(super) fn size_bytes(&self) -> usize {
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
    pub fn size_bytes(&self) -> usize {
        match self {
            TwoPhaseRequest::Prepare(prepare) => prepare.size_bytes(),
            TwoPhaseRequest::PrepareAndCommit(request) => request.size_bytes(),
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
    pub fn has_prepared_txns(self) -> bool {
        self.shard.current_state().two_phase.has_prepared()
    }

    /// Prepares evaluated records. They are logged, and durable in mode `interval` too. The exclusive locks of
    /// `lock_holder` are kept until the transaction is resolved. Its shared locks and predicates are released by this call.
    /// The caller must have evaluated the records under these locks, and must hold the locks of the collections shared
    /// until this call returns. Returns the digest that a COMMIT must contain.
    ///
    /// If `proposal` has a request id, the primary's decision to commit executes the request. Each participant stores
    /// its part of the result.
    ///
    /// After an error, this call has prepared nothing, and the locks of `lock_holder` are released. Errors:
    /// - `conflict` if the transaction is decided, has ended, or is prepared with other records;
    /// - `transaction_expired`, `rate_limited`, `too_large`.
    pub fn prepare(
        self,
        params: PrepareParams,
        proposal: Proposal,
        lock_holder: Box<dyn TxnLockHolder>,
    ) -> Result<Hash> {
        let txn = params.txn;
        let prepare = PrepareRequest::new(params, proposal, lock_holder)?;
        let digest = prepare.draft.digest;
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::Prepare(Box::new(prepare))))?;
        match self.shard.current_state().two_phase.status(txn) {
            TxnStatus::Ended(tombstone) if tombstone.verdict == TxnVerdict::Abort => Err(
                conflict_error(format!("transaction {txn} was aborted as soon as it was prepared")),
            ),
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
        decision.ok_or_else(|| {
            conflict_error(format!("the decision of transaction {txn} was forgotten"))
        })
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
            result => result,
        }
    }

    /// Returns outcome and time of a transaction, if this shard knows them. On the primary shard, this is the
    /// decision.
    pub fn decision(self, txn: TxnId) -> Option<(TxnVerdict, i64)> {
        self.shard.current_state().two_phase.verdict(txn)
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
    pub fn acknowledge_all_resolved(self, txn: TxnId) -> Result<()> {
        self.shard.commit(CommitWork::TwoPhase(TwoPhaseRequest::Acknowledge(txn))).map(drop)
    }

    /// [`Participant::acknowledge_all_resolved`] for many transactions, with few log entries. Returns the first error.
    pub fn acknowledge_decisions(self, txns: &[TxnId]) -> Result<()> {
        let work_items =
            txns.iter().map(|txn| CommitWork::TwoPhase(TwoPhaseRequest::Acknowledge(*txn)));
        self.shard
            .commit_each(work_items.collect())
            .into_iter()
            .try_for_each(|result| result.map(drop))
    }

    /// [`Participant::resolve`] for many transactions, with few log entries. Returns a result for each.
    pub fn resolve_each(
        self,
        decisions: &[(TxnId, TxnVerdict, i64)],
    ) -> Vec<Result<CommitOutcome>> {
        let work_items = decisions.iter().map(|&(txn, verdict, decided_us)| {
            CommitWork::TwoPhase(TwoPhaseRequest::Resolve { txn, verdict, decided_us })
        });
        self.shard.commit_each(work_items.collect())
    }

    /// Returns the prepared transactions, oldest first. If one is old, its primary should be asked for the decision.
    pub fn prepared_txns(self) -> Vec<PreparedInfo> {
        let state = self.shard.snapshot();
        state.two_phase.prepared_txns().into_iter().map(|prepared| prepared.info()).collect()
    }

    /// Acquires the locks of all prepared transactions, and uses `lock_manager` for locks from now on. Must be called after
    /// recovery, before anything else acquires locks. From then on, a replica acquires the locks of what another
    /// leader prepares when it applies the Prepare, so that it holds them if it leads next.
    pub fn attach_lock_manager(self, lock_manager: Arc<dyn PreparedLockManager>) -> Result<()> {
        let commit_state = self.shard.committer.lock_state();
        let mut prepared_locks = self.shard.two_phase.prepared_locks.lock();
        for prepared in commit_state.state.two_phase.prepared_txns() {
            if seeded_bug!("forget_prepared_locks") {
                continue;
            }
            let owner_id = lock_manager.adopt_locks(&prepared.lock_ids)?;
            prepared_locks.owner_ids.insert(prepared.params.txn, owner_id);
        }
        prepared_locks.lock_manager = Some(lock_manager);
        Ok(())
    }

    /// Checks a request and stages its entry. The inner error rejects the request.
    pub(in crate::shard) fn stage_request(
        self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        request: TwoPhaseRequest,
    ) -> Result<Result<CommitOutcome>> {
        let now_ms = u64::try_from(staged_group.time_us / 1000).unwrap_or(0);
        match request {
            TwoPhaseRequest::Prepare(prepare) => {
                self.stage_prepare(commit_state, staged_group, *prepare, now_ms)
            }
            TwoPhaseRequest::Decide { txn, verdict, attempt, votes } => {
                // Validation returns whether the step has to be logged. A repeated one does not.
                match staged_group.two_phase.validate_decide(txn, verdict, attempt, &votes, now_ms)
                {
                    Err(rejection) => Ok(Err(rejection)),
                    Ok(false) => Ok(Ok(CommitOutcome::default())),
                    Ok(true) => {
                        let prepared = staged_group.two_phase.prepared_txn(txn);
                        let idempotency_key =
                            prepared.and_then(|prepared| prepared.idempotency_key);
                        if let Some(idempotency_key) =
                            idempotency_key.filter(|_| verdict == TxnVerdict::Commit)
                            && let Err(rejection) =
                                staged_group.claim_idempotency_key(commit_state, idempotency_key)
                        {
                            return Ok(Err(rejection));
                        }
                        let time_us = staged_group.time_us;
                        let decision = TxnDecision { verdict, attempt, time_us, votes };
                        let step = TwoPhaseStep::Decide(txn, Arc::new(decision));
                        self.stage_step(commit_state, staged_group, step, None).map(Ok)
                    }
                }
            }
            TwoPhaseRequest::Resolve { txn, verdict, decided_us } => {
                self.stage_resolve(commit_state, staged_group, txn, verdict, decided_us, now_ms)
            }
            TwoPhaseRequest::Acknowledge(txn) => {
                match staged_group.two_phase.validate_acknowledge(txn) {
                    Err(rejection) => Ok(Err(rejection)),
                    Ok(false) => Ok(Ok(CommitOutcome::default())),
                    Ok(true) => {
                        let step = TwoPhaseStep::AcknowledgeResolved {
                            txn,
                            time_us: staged_group.time_us,
                        };
                        self.stage_step(commit_state, staged_group, step, None).map(Ok)
                    }
                }
            }
            TwoPhaseRequest::PrepareAndCommit(combined) => {
                self.stage_prepare_and_commit(commit_state, staged_group, *combined, now_ms)
            }
        }
    }

    fn stage_prepare(
        self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        prepare: PrepareRequest,
        now_ms: u64,
    ) -> Result<Result<CommitOutcome>> {
        let PrepareRequest { permit, draft, lock_holder } = prepare;
        if let Err(rejection) = self.shard.committer.epoch.check_permit(permit) {
            return Ok(Err(rejection));
        }
        let validation = staged_group.two_phase.validate_prepare(&draft, now_ms);
        match validation.and_then(|must_log| {
            check_prepare_is_writable(&commit_state.state, staged_group, &draft).map(|()| must_log)
        }) {
            Err(rejection) => Ok(Err(rejection)),
            Ok(false) => Ok(Ok(CommitOutcome::default())),
            Ok(true) => {
                // The primary checks this when it decides. But it may have been another one when the request was
                // executed.
                if let Some(idempotency_key) = draft
                    .idempotency_key
                    .filter(|_| draft.params.primary_shard != draft.params.local_shard)
                    && let Err(rejection) =
                        staged_group.check_request_not_executed(commit_state, &idempotency_key)
                {
                    return Ok(Err(rejection));
                }
                let prepared = Arc::new(draft.with_time(staged_group.time_us));
                self.stage_step(
                    commit_state,
                    staged_group,
                    TwoPhaseStep::Prepare(prepared),
                    Some(lock_holder),
                )
                .map(Ok)
            }
        }
    }

    /// Stages the end of a transaction that was decided at `decided_us`. The inner error rejects it.
    pub(super) fn stage_resolve(
        self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        txn: TxnId,
        verdict: TxnVerdict,
        decided_us: i64,
        now_ms: u64,
    ) -> Result<Result<CommitOutcome>> {
        // The time must be later than that of every earlier commit. A feed that resumes after a certain time would
        // otherwise miss records with the same time.
        let time_us =
            decided_us.max(staged_group.last_time_us).max(staged_group.last_commit_us + 1);
        let prepared = match staged_group.two_phase.validate_resolve(txn, verdict, now_ms) {
            Err(rejection) => return Ok(Err(rejection)),
            Ok(ResolveAction::AlreadyResolved(outcome)) => return Ok(Ok(outcome)),
            Ok(ResolveAction::StoreTombstone) => None,
            Ok(ResolveAction::ApplyVerdict(prepared)) => Some(prepared),
        };
        let committing = prepared.filter(|_| verdict == TxnVerdict::Commit);
        let (first_seqs, full_blocks) = match &committing {
            Some(prepared) => {
                staged_group.last_commit_us = time_us;
                let bytes = prepared.batch_size_bytes() as u64;
                self.shard.assign_seqs_to_parts(
                    commit_state,
                    staged_group,
                    prepared.record_counts_by_collection(),
                    bytes,
                )
            }
            None => Default::default(),
        };
        let resolve = ResolveStep { txn, verdict, time_us, first_seqs };
        let outcome =
            self.stage_step(commit_state, staged_group, TwoPhaseStep::Resolve(resolve), None)?;
        self.shard.stage_seals(commit_state, staged_group, &full_blocks)?;
        Ok(Ok(outcome))
    }

    pub(super) fn stage_step(
        self,
        commit_state: &mut CommitState,
        staged_group: &mut StagedGroup,
        step: TwoPhaseStep,
        lock_holder: Option<Box<dyn TxnLockHolder>>,
    ) -> Result<CommitOutcome> {
        let time_us = step.time_us();
        let first_seqs = match &step {
            TwoPhaseStep::Resolve(resolve) => resolve.first_seqs.clone(),
            _ => Vec::new(),
        };
        staged_group.append(
            commit_state,
            self.shard.env.shard_number,
            Some(step.txn().0),
            &step.encode(),
        )?;
        staged_group.advance_time(time_us);
        staged_group.needs_sync = true;
        Arc::make_mut(&mut staged_group.two_phase).apply(&step)?;
        staged_group.entries.push(StagedEntry::TwoPhase { step, lock_holder });
        Ok(CommitOutcome { time_us, first_seqs })
    }

    /// Applies a step. If it ends the transaction, returns its id, to be passed to [`Participant::release_locks`].
    pub(in crate::shard) fn apply_step(
        self,
        state: &mut ShardState,
        step: TwoPhaseStep,
        lock_holder: Option<Box<dyn TxnLockHolder>>,
    ) -> Result<Option<TxnId>> {
        let effect = Arc::make_mut(&mut state.two_phase).apply(&step)?;
        let ended_txn = match effect {
            StepEffect::Nothing => None,
            StepEffect::Prepared => {
                self.shard.two_phase.retain_prepared_locks(&step, lock_holder)?;
                None
            }
            StepEffect::Committing(prepared) => {
                if let Some(idempotency_key) = &prepared.idempotency_key {
                    state.request_results.record_committing(
                        idempotency_key,
                        step.txn(),
                        step.time_us(),
                    );
                }
                None
            }
            StepEffect::Resolved(prepared, resolve) => {
                if resolve.verdict == TxnVerdict::Commit {
                    let batch = prepared.to_batch(resolve.time_us, &resolve.first_seqs);
                    if let Some(idempotency_key) = &prepared.idempotency_key {
                        state.request_results.record_prepared_result(idempotency_key, &batch);
                    }
                    self.shard.apply_batch(state, batch, None)?;
                }
                for (id, _) in prepared.record_counts_by_collection() {
                    // Unique indexes could not be marked as ready while the transaction was prepared. Try again.
                    if let Some(view) = state.collections.get(&id) {
                        self.shard.table_workers.queue_index_builds(
                            &self.shard.env,
                            &view.collection,
                            &view.descriptor,
                        );
                    }
                }
                Some(resolve.txn)
            }
        };
        // The sealer keeps the steps that are newer than the ledgers, for restart points.
        self.shard.sealer.two_phase_history.lock().push(state.applied_index, step);
        Ok(ended_txn)
    }

    /// Releases the locks of ended transactions and wakes the threads that wait for them. Called after the new state
    /// is published.
    pub(in crate::shard) fn release_locks(self, ended_txns: &[TxnId]) {
        if ended_txns.is_empty() {
            return;
        }
        let mut prepared_locks = self.shard.two_phase.prepared_locks.lock();
        for txn in ended_txns {
            let owner_id = prepared_locks.owner_ids.remove(txn);
            if let (Some(owner_id), Some(lock_manager)) = (owner_id, &prepared_locks.lock_manager) {
                lock_manager.release(owner_id);
            }
        }
        drop(prepared_locks);
        self.shard.two_phase.ended_signal.notify();
        if !self.shard.table_workers.index_builds.lock().is_idle() {
            self.shard.env.work_signal.notify();
        }
    }
}

/// Checks that all records belong to live collections, and that no other transaction has prepared a write to their
/// keys.
pub(super) fn check_prepare_is_writable(
    state: &ShardState,
    staged_group: &StagedGroup,
    draft: &PrepareDraft,
) -> Result<()> {
    let txn = draft.params.txn;
    let batch_payload = &draft.payload[draft.batch_offset..];
    for part in &draft.parts {
        let id = part.collection;
        if id == state.system_collection_id || state.live_view(id).is_none() {
            return Err(collection_not_found_error(&id.to_string()));
        }
        for slot in &part.record_slots {
            let key = slot.key(batch_payload).filter(|_| slot.kind == LeafKind::Record);
            let key = key.ok_or_else(|| {
                Error::invalid(format!("transaction {txn} contains a leaf that is not a record"))
            })?;
            let other = staged_group.two_phase.prepared_writer_of(id, key);
            if let Some(other) = other.filter(|other| *other != txn) {
                return Err(conflict_error(format!(
                    "transaction {other} has prepared a write to a key that {txn} writes"
                )));
            }
        }
    }
    Ok(())
}
