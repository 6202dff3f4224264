//! Executing the steps of two-phase commit. The committer checks and stages each request in log order, and the steps
//! are applied like other entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::close::NewClose;
use super::judge::Resolving;
use super::locks::{LockHolder, LockKeeper};
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::sync::Mutex;
use crate::proof::{Hash, LeafKind};
use crate::shard::Shard;
use crate::shard::commit::committer::{Committed, Work};
use crate::shard::commit::stage::{Stage, Staged};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::Proposal;
use crate::shard::environment::Signal;
use crate::shard::epoch::Permit;
use crate::shard::prepared::state::{Effect, Standing};
use crate::shard::prepared::step::{Draft, Prepared, Resolve, Step};
use crate::shard::prepared::terms::{
    Decision, PrepareTerms, PreparedInfo, Share, TxnId, Verdict, conflict,
};
use crate::shard::state::{ShardState, collection_not_found};

/// The parts of two-phase commit that are not replicated.
#[derive(Debug, Default)]
pub(in crate::shard) struct Machinery {
    /// Lock order: the commit state, this mutex, then the mutexes of the lock manager.
    owners: Mutex<Owners>,
    /// Notified when a transaction has ended.
    pub(super) ended: Signal,
}

impl Machinery {
    fn keep_locks(&self, step: &Step, holder: Option<Box<dyn LockHolder>>) -> Result<()> {
        let Step::Prepare(prepared) = step else { return Ok(()) };
        let mut owners = self.owners.lock();
        let number = match (holder, &owners.keeper) {
            (Some(holder), _) => holder.detach(),
            (None, Some(_)) if bug!("forget_agreed_locks") => return Ok(()),
            (None, Some(keeper)) => keeper.adopt(&prepared.locks)?,
            (None, None) => return Ok(()),
        };
        owners.numbers.insert(prepared.terms.txn, number);
        Ok(())
    }
}

/// The locks of prepared transactions.
#[derive(Debug, Default)]
struct Owners {
    /// Takes and releases the key locks. `None` during recovery, until `attach_locks`.
    keeper: Option<Arc<dyn LockKeeper>>,
    /// For each prepared transaction, the number of the detached owner that holds its locks.
    numbers: BTreeMap<TxnId, u64>,
}

/// Evaluated records that are about to be prepared.
#[derive(Debug)]
pub struct NewPrepare {
    pub(super) permit: Permit,
    pub(super) draft: Draft,
    pub(super) holder: Box<dyn LockHolder>,
}

impl NewPrepare {
    /// Encodes the records, and the exclusive locks of `holder`.
    pub(super) fn of(
        terms: PrepareTerms,
        proposal: Proposal,
        holder: Box<dyn LockHolder>,
    ) -> Result<Self> {
        terms.check()?;
        let permit = proposal.permit();
        let draft = Prepared::draft(terms, holder.exclusive(), proposal);
        Ok(NewPrepare { permit, draft, holder })
    }

    /// Returns the encoded size.
    pub(super) fn bytes(&self) -> usize {
        self.draft.payload.len()
    }
}

/// A request to the committer.
#[derive(Debug)]
pub enum Request {
    /// Log a Prepare.
    Prepare(Box<NewPrepare>),
    /// Log the decision.
    Decide {
        /// The transaction.
        txn: TxnId,
        /// The requested outcome.
        verdict: Verdict,
        /// Number of the attempt, see [`PrepareTerms::attempt`].
        attempt: u32,
        /// The participants with the digests of their prepared records.
        shares: Vec<Share>,
    },
    /// Make the prepared records visible, or drop them.
    Resolve {
        /// The transaction.
        txn: TxnId,
        /// The decision.
        verdict: Verdict,
        /// Time of the decision, in microseconds since the epoch.
        decided_us: i64,
    },
    /// Note that every participant has resolved the transaction.
    Acknowledge(TxnId),
    /// Log a Prepare, the decision to commit, and the end of the transaction at its primary.
    Close(Box<NewClose>),
}

impl Request {
    /// Returns the approximate encoded size.
    pub fn bytes(&self) -> usize {
        match self {
            Request::Prepare(new) => new.bytes(),
            Request::Close(close) => close.bytes(),
            Request::Decide { shares, .. } => 64 + shares.len() * 36,
            Request::Resolve { .. } | Request::Acknowledge(_) => 128,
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
        terms: PrepareTerms,
        proposal: Proposal,
        holder: Box<dyn LockHolder>,
    ) -> Result<Hash> {
        let txn = terms.txn;
        let new = NewPrepare::of(terms, proposal, holder)?;
        let digest = new.draft.digest;
        self.shard.commit(Work::TwoPhase(Request::Prepare(Box::new(new))))?;
        match self.shard.current().two_phase.standing(txn) {
            Standing::Ended(ended) if ended.verdict == Verdict::Abort => {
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
        verdict: Verdict,
        attempt: u32,
        shares: Vec<Share>,
    ) -> Result<(Verdict, i64)> {
        self.shard.commit(Work::TwoPhase(Request::Decide { txn, verdict, attempt, shares }))?;
        let known = self.decision(txn);
        known.ok_or_else(|| conflict(format!("the decision of transaction {txn} was forgotten")))
    }

    /// Returns the decision for a participant that has been waiting for it too long. If there is no decision yet,
    /// decides ABORT.
    ///
    /// If the primary has forgotten all transactions of that time, there never was a decision, because a decision is
    /// kept until every participant has resolved. There will not be one either, so the result is ABORT and nothing is
    /// logged. This conclusion is valid only for a participant that still has the transaction prepared.
    pub fn decide_for_prepared(self, asking: &PreparedInfo) -> Result<(Verdict, i64)> {
        let PrepareTerms { txn, attempt, own, participants, .. } = &asking.terms;
        let digest = |shard: &u32| (shard == own).then_some(asking.digest);
        let share = |shard: &u32| Share { shard: *shard, digest: digest(shard) };
        let shares = participants.iter().map(share).collect();
        match self.decide(*txn, Verdict::Abort, *attempt, shares) {
            Err(error) if error.code() == Code::TransactionExpired => Ok((Verdict::Abort, 0)),
            decided => decided,
        }
    }

    /// Returns outcome and time of a transaction, if this shard knows them. On the primary shard, this is the
    /// decision.
    pub fn decision(self, txn: TxnId) -> Option<(Verdict, i64)> {
        self.shard.current().two_phase.verdict(txn)
    }

    /// Ends a transaction on this shard with the decision that its primary made at `decided_us`. Its records become
    /// visible together, or are dropped, and its locks are released. Repeating the call has no effect and returns the
    /// same result. An ABORT of a transaction that is not prepared here makes a late Prepare fail. Fails with
    /// `conflict` if the transaction has another outcome, or cannot be committed here.
    pub fn resolve(self, txn: TxnId, verdict: Verdict, decided_us: i64) -> Result<Committed> {
        self.shard.commit(Work::TwoPhase(Request::Resolve { txn, verdict, decided_us }))
    }

    /// Records that every participant has resolved the transaction. The primary then replaces the decision by a
    /// tombstone, for late requests. Fails with `conflict` if the primary itself has not resolved it.
    pub fn acknowledge(self, txn: TxnId) -> Result<()> {
        self.shard.commit(Work::TwoPhase(Request::Acknowledge(txn))).map(drop)
    }

    /// [`Participant::acknowledge`] for many transactions, with few log entries. Returns the first error.
    pub fn acknowledge_each(self, txns: &[TxnId]) -> Result<()> {
        let works = txns.iter().map(|txn| Work::TwoPhase(Request::Acknowledge(*txn)));
        self.shard.commit_each(works.collect()).into_iter().try_for_each(|done| done.map(drop))
    }

    /// [`Participant::resolve`] for many transactions, with few log entries. Returns a result for each.
    pub fn resolve_each(self, decided: &[(TxnId, Verdict, i64)]) -> Vec<Result<Committed>> {
        let works = decided.iter().map(|&(txn, verdict, decided_us)| {
            Work::TwoPhase(Request::Resolve { txn, verdict, decided_us })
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
    pub fn attach_locks(self, keeper: Arc<dyn LockKeeper>) -> Result<()> {
        let commit_state = self.shard.committer.lock_state();
        let mut owners = self.shard.two_phase.owners.lock();
        for prepared in commit_state.state.two_phase.prepared() {
            if bug!("forget_prepared_locks") {
                continue;
            }
            let number = keeper.adopt(&prepared.locks)?;
            owners.numbers.insert(prepared.terms.txn, number);
        }
        owners.keeper = Some(keeper);
        Ok(())
    }

    /// Checks a request and stages its entry. The inner error rejects the request.
    pub(in crate::shard) fn stage_request(
        self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        request: Request,
    ) -> Result<Result<Committed>> {
        let now_ms = u64::try_from(stage.time_us / 1000).unwrap_or(0);
        match request {
            Request::Prepare(new) => self.stage_prepare(commit_state, stage, *new, now_ms),
            Request::Decide { txn, verdict, attempt, shares } => {
                match stage.two_phase.judge_decide(txn, verdict, attempt, &shares, now_ms) {
                    Err(refusal) => Ok(Err(refusal)),
                    Ok(false) => Ok(Ok(Committed::default())),
                    Ok(true) => {
                        let prepared = stage.two_phase.get(txn);
                        let request = prepared.and_then(|prepared| prepared.request);
                        if let Some(request) = request.filter(|_| verdict == Verdict::Commit)
                            && let Err(refusal) = stage.claim_request(commit_state, request)
                        {
                            return Ok(Err(refusal));
                        }
                        let time_us = stage.time_us;
                        let decision = Decision { verdict, attempt, time_us, shares };
                        let step = Step::Decide(txn, Arc::new(decision));
                        self.stage_step(commit_state, stage, step, None).map(Ok)
                    }
                }
            }
            Request::Resolve { txn, verdict, decided_us } => {
                self.stage_resolve(commit_state, stage, txn, verdict, decided_us, now_ms)
            }
            Request::Acknowledge(txn) => match stage.two_phase.judge_acknowledge(txn) {
                Err(refusal) => Ok(Err(refusal)),
                Ok(false) => Ok(Ok(Committed::default())),
                Ok(true) => {
                    let step = Step::Acknowledge { txn, time_us: stage.time_us };
                    self.stage_step(commit_state, stage, step, None).map(Ok)
                }
            },
            Request::Close(close) => self.stage_close(commit_state, stage, *close, now_ms),
        }
    }

    fn stage_prepare(
        self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        new: NewPrepare,
        now_ms: u64,
    ) -> Result<Result<Committed>> {
        let NewPrepare { permit, draft, holder } = new;
        if let Err(refusal) = self.shard.committer.epoch.check(permit) {
            return Ok(Err(refusal));
        }
        let judged = stage.two_phase.judge_prepare(&draft, now_ms);
        match judged
            .and_then(|logged| check_parts(&commit_state.state, stage, &draft).map(|()| logged))
        {
            Err(refusal) => Ok(Err(refusal)),
            Ok(false) => Ok(Ok(Committed::default())),
            Ok(true) => {
                // The primary checks this when it decides. But it may have been another one when the request was
                // executed.
                if let Some(request) = draft.request.filter(|_| draft.terms.home != draft.terms.own)
                    && let Err(refusal) = stage.check_request(commit_state, &request)
                {
                    return Ok(Err(refusal));
                }
                let prepared = Arc::new(draft.at(stage.time_us));
                self.stage_step(commit_state, stage, Step::Prepare(prepared), Some(holder)).map(Ok)
            }
        }
    }

    /// Stages the end of a transaction that was decided at `decided_us`. The inner error rejects it.
    pub(super) fn stage_resolve(
        self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        txn: TxnId,
        verdict: Verdict,
        decided_us: i64,
        now_ms: u64,
    ) -> Result<Result<Committed>> {
        // The time must be later than that of every earlier group. A feed that resumes after a certain time would
        // otherwise miss records of another group with the same time.
        let time_us = decided_us.max(stage.last_us).max(commit_state.state.last_time_us + 1);
        let prepared = match stage.two_phase.judge_resolve(txn, verdict, now_ms) {
            Err(refusal) => return Ok(Err(refusal)),
            Ok(Resolving::Done(committed)) => return Ok(Ok(committed)),
            Ok(Resolving::Bury) => None,
            Ok(Resolving::End(prepared)) => Some(prepared),
        };
        let landing = prepared.filter(|_| verdict == Verdict::Commit);
        let (first_seqs, full) = match &landing {
            Some(prepared) => {
                let bytes = prepared.staged_bytes() as u64;
                self.shard.stage_parts(commit_state, stage, prepared.parts(), bytes)
            }
            None => Default::default(),
        };
        let resolve = Resolve { txn, verdict, time_us, first_seqs };
        let committed = self.stage_step(commit_state, stage, Step::Resolve(resolve), None)?;
        self.shard.stage_seals(commit_state, stage, &full)?;
        Ok(Ok(committed))
    }

    pub(super) fn stage_step(
        self,
        commit_state: &mut CommitState,
        stage: &mut Stage,
        step: Step,
        holder: Option<Box<dyn LockHolder>>,
    ) -> Result<Committed> {
        let time_us = step.time_us();
        let first_seqs = match &step {
            Step::Resolve(resolve) => resolve.first_seqs.clone(),
            _ => Vec::new(),
        };
        stage.append(
            commit_state,
            self.shard.env.shard_number,
            Some(step.txn().0),
            &step.encode(),
        )?;
        stage.note_time(time_us);
        stage.built_on = true;
        Arc::make_mut(&mut stage.two_phase).apply(&step)?;
        stage.entries.push(Staged::TwoPhase { step, holder });
        Ok(Committed { time_us, first_seqs })
    }

    /// Applies a step. If it ends the transaction, returns its id, to be passed to [`Participant::let_go`].
    pub(in crate::shard) fn apply_step(
        self,
        state: &mut ShardState,
        step: Step,
        holder: Option<Box<dyn LockHolder>>,
    ) -> Result<Option<TxnId>> {
        let effect = Arc::make_mut(&mut state.two_phase).apply(&step)?;
        let ended = match effect {
            Effect::Nothing => None,
            Effect::Prepared => {
                self.shard.two_phase.keep_locks(&step, holder)?;
                None
            }
            Effect::Committing(prepared) => {
                if let Some(request) = &prepared.request {
                    state.requests.note_committing(request, step.txn(), step.time_us());
                }
                None
            }
            Effect::Ended(prepared, resolve) => {
                if resolve.verdict == Verdict::Commit {
                    let batch = prepared.land(resolve.time_us, &resolve.first_seqs);
                    if let Some(request) = &prepared.request {
                        state.requests.note_prepared(request, &batch);
                    }
                    self.shard.apply_batch(state, batch, None)?;
                }
                for (id, _) in prepared.parts() {
                    // Unique indexes could not be marked as ready while the transaction was prepared. Try again.
                    if let Some(view) = state.collections.get(&id) {
                        self.shard.tables.queue_builds(
                            &self.shard.env,
                            &view.collection,
                            &view.descriptor,
                        );
                    }
                }
                Some(resolve.txn)
            }
        };
        self.shard.sealer.two_phase.lock().note(state.applied, step);
        Ok(ended)
    }

    /// Releases the locks of ended transactions and wakes the threads that wait for them. Called after the new state
    /// is published.
    pub(in crate::shard) fn let_go(self, ended: &[TxnId]) {
        if ended.is_empty() {
            return;
        }
        let mut owners = self.shard.two_phase.owners.lock();
        for txn in ended {
            let number = owners.numbers.remove(txn);
            if let (Some(number), Some(keeper)) = (number, &owners.keeper) {
                keeper.release(number);
            }
        }
        drop(owners);
        self.shard.two_phase.ended.notify();
        if !self.shard.tables.builds.lock().is_idle() {
            self.shard.env.work.notify();
        }
    }
}

/// Checks that all records belong to live collections, and that no other transaction has prepared a write to their
/// keys.
pub(super) fn check_parts(state: &ShardState, stage: &Stage, draft: &Draft) -> Result<()> {
    let txn = draft.terms.txn;
    let staged = &draft.payload[draft.staged_at..];
    for part in &draft.parts {
        let id = part.collection;
        if id == state.system || state.live(id).is_none() {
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
