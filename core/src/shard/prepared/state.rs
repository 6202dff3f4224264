//! The replicated state of two-phase commit, as a pure function of the log. Applying a step reads no clock and rejects
//! nothing. Applying it a second time has no effect. Copies share memory, so a snapshot only clones references.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::limits::{TXN_OUTCOME_RETENTION_MS, TXN_OUTCOMES_MAX};
use crate::shard::prepared::step::{PreparedTxn, ResolveStep, TwoPhaseStep};
use crate::shard::prepared::types::{TxnDecision, TxnId, TxnVerdict};
use crate::sorting::SizeOptimizedSort;

const TOMBSTONE_RETENTION_US: i64 = TXN_OUTCOME_RETENTION_MS as i64 * 1000;

/// Outcome of a transaction in this shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnTombstone {
    /// The outcome.
    pub verdict: TxnVerdict,
    /// Time of its records, or of the decision, in microseconds since the epoch.
    pub time_us: i64,
    /// First sequence number of each part, if the records became visible in this shard.
    pub first_seqs: Vec<u64>,
    /// Time of the entry that created the tombstone, in microseconds since the epoch.
    pub created_us: i64,
}

/// All transactions that this shard knows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TwoPhaseState {
    /// The transactions that wait for their decision.
    prepared: OrdMap<TxnId, Arc<PreparedTxn>>,
    /// The transaction that has prepared a write to each key. There is at most one, because it holds the key's lock
    /// exclusively.
    writers_by_key: OrdMap<(CollectionId, Bytes), TxnId>,
    /// The encoded size of all prepared transactions.
    prepared_bytes: u64,
    /// The decisions that some participant has not resolved yet.
    decisions: OrdMap<TxnId, Arc<TxnDecision>>,
    /// The outcomes of ended transactions.
    tombstones: OrdMap<TxnId, Arc<TxnTombstone>>,
    /// The creation time and the id of each tombstone.
    tombstones_by_age: OrdSet<(i64, TxnId)>,
    /// The latest start time of a transaction whose tombstone has expired.
    forgotten_until_ms: u64,
}

/// The stored part of the state. The other fields of [`TwoPhaseState`] are computed from it.
#[derive(Debug, Default)]
pub(in crate::shard) struct StoredTwoPhase {
    /// Transactions that started at or before this time are forgotten, unless they are listed below.
    pub forgotten_until_ms: u64,
    /// Prepared transactions, which wait for a decision.
    pub prepared: OrdMap<TxnId, Arc<PreparedTxn>>,
    /// Decisions that some participant has not resolved yet.
    pub decisions: OrdMap<TxnId, Arc<TxnDecision>>,
    /// Outcomes of ended transactions.
    pub tombstones: OrdMap<TxnId, Arc<TxnTombstone>>,
}

/// The sizes of the state that have limits.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::shard) struct TwoPhaseSizes {
    /// The number of prepared transactions.
    pub prepared_count: usize,
    /// Their encoded size.
    pub prepared_bytes: u64,
    /// The number of stored decisions.
    pub decision_count: usize,
}

/// Status of a transaction in this shard.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum TxnStatus<'a> {
    /// The transaction is unknown.
    Unknown,
    /// It is prepared, and its records wait for the decision.
    Prepared(&'a Arc<PreparedTxn>),
    /// It has ended.
    Ended(&'a TxnTombstone),
    /// It started so long ago that its outcome, if there was one, is forgotten. It is not prepared.
    Forgotten,
}

/// Effect of a step outside the state of two-phase commit.
#[derive(Clone, Debug, PartialEq)]
pub enum StepEffect {
    /// No effect.
    Nothing,
    /// The transaction keeps its locks from now on.
    Prepared,
    /// The primary has decided to commit these records. They are not visible yet.
    Committing(Arc<PreparedTxn>),
    /// The transaction has ended. If it is committed, its records have to be applied with these sequence numbers.
    Resolved(Arc<PreparedTxn>, ResolveStep),
}

impl TwoPhaseState {
    /// Whether the state contains nothing.
    pub fn is_empty(&self) -> bool {
        self.forgotten_until_ms == 0
            && self.prepared.is_empty()
            && self.decisions.is_empty()
            && self.tombstones.is_empty()
    }

    /// Returns the part of the state that is stored.
    pub(in crate::shard) fn to_stored(&self) -> StoredTwoPhase {
        StoredTwoPhase {
            forgotten_until_ms: self.forgotten_until_ms,
            prepared: self.prepared.clone(),
            decisions: self.decisions.clone(),
            tombstones: self.tombstones.clone(),
        }
    }

    pub(in crate::shard) fn from_stored(contents: StoredTwoPhase) -> Self {
        let StoredTwoPhase { forgotten_until_ms, prepared, decisions, tombstones } = contents;
        let tombstones_by_age =
            tombstones.iter().map(|(txn, tombstone)| (tombstone.created_us, *txn)).collect();
        let mut state = TwoPhaseState {
            decisions,
            tombstones,
            tombstones_by_age,
            forgotten_until_ms,
            ..TwoPhaseState::default()
        };
        prepared.values().for_each(|prepared| state.insert_prepared(prepared.clone()));
        state
    }

    /// Whether any transaction is prepared.
    pub fn has_prepared(&self) -> bool {
        !self.prepared.is_empty()
    }

    /// Returns the prepared transactions in the order in which they were prepared.
    pub fn prepared_txns(&self) -> Vec<&Arc<PreparedTxn>> {
        let mut prepared: Vec<&Arc<PreparedTxn>> = self.prepared.values().collect();
        prepared.size_optimized_sort_by_key(|prepared| (prepared.time_us, prepared.params.txn));
        prepared
    }

    /// Returns the number of prepared transactions, their size in bytes, and the number of stored decisions.
    pub(in crate::shard) fn sizes(&self) -> TwoPhaseSizes {
        TwoPhaseSizes {
            prepared_count: self.prepared.len(),
            prepared_bytes: self.prepared_bytes,
            decision_count: self.decisions.len(),
        }
    }

    /// Returns the status of `txn` in this shard.
    pub fn status(&self, txn: TxnId) -> TxnStatus<'_> {
        if let Some(prepared) = self.prepared.get(&txn) {
            return TxnStatus::Prepared(prepared);
        }
        match self.tombstones.get(&txn) {
            Some(tombstone) => TxnStatus::Ended(tombstone),
            None if self.is_forgotten(txn) => TxnStatus::Forgotten,
            None => TxnStatus::Unknown,
        }
    }

    /// Returns outcome and time of `txn`, if this shard knows them.
    pub fn verdict(&self, txn: TxnId) -> Option<(TxnVerdict, i64)> {
        let decided = self.decisions.get(&txn).map(|decision| (decision.verdict, decision.time_us));
        let ended = || self.tombstones.get(&txn).map(|ended| (ended.verdict, ended.time_us));
        decided.or_else(ended)
    }

    /// Returns the decision of `txn`, if it is still stored.
    pub fn decision(&self, txn: TxnId) -> Option<&Arc<TxnDecision>> {
        self.decisions.get(&txn)
    }

    /// Returns the stored decisions. Some participant has not resolved them yet.
    pub fn decisions(&self) -> impl Iterator<Item = (TxnId, &Arc<TxnDecision>)> {
        self.decisions.iter().map(|(txn, decision)| (*txn, decision))
    }

    fn is_forgotten(&self, txn: TxnId) -> bool {
        txn.started_ms() <= self.forgotten_until_ms
    }

    /// Returns the transaction that has prepared a write to `key`.
    pub(in crate::shard) fn prepared_writer_of(
        &self,
        collection_id: CollectionId,
        key: &[u8],
    ) -> Option<TxnId> {
        self.writers_by_key.get(&(collection_id, Bytes::copy_from_slice(key))).copied()
    }

    /// Returns the prepared writes at or after `from` in a collection, each as key and transaction, sorted by key.
    pub(in crate::shard) fn writes_from(
        &self,
        id: CollectionId,
        from: Bytes,
    ) -> impl Iterator<Item = (&Bytes, TxnId)> {
        let writes = self
            .writers_by_key
            .range((id, from)..)
            .take_while(move |((collection_id, _), _)| *collection_id == id);
        writes.map(|((_, key), txn)| (key, *txn))
    }

    /// Returns a transaction that is prepared in a collection, if there is one.
    pub fn any_prepared_in(&self, collection_id: CollectionId) -> Option<TxnId> {
        self.writes_from(collection_id, Bytes::new()).next().map(|(_, txn)| txn)
    }

    /// Returns the prepared transaction `txn`.
    pub fn prepared_txn(&self, txn: TxnId) -> Option<&Arc<PreparedTxn>> {
        self.prepared.get(&txn)
    }

    /// Applies a step. An error means that the log is inconsistent.
    pub fn apply(&mut self, step: &TwoPhaseStep) -> Result<StepEffect> {
        match step {
            TwoPhaseStep::Prepare(prepared) => Ok(self.prepare(prepared)),
            TwoPhaseStep::Decide(txn, decision) => {
                let is_decided =
                    self.verdict(*txn).is_some() && !seeded_bug!("last_decision_counts");
                let prepared = self.prepared.get(txn).filter(|_| !is_decided).cloned();
                // If the transaction may be forgotten, accept a decision only while it is still prepared.
                if !is_decided && (prepared.is_some() || !self.is_forgotten(*txn)) {
                    self.decisions.insert(*txn, decision.clone());
                }
                self.expire_tombstones(decision.time_us);
                let committing = prepared.filter(|_| decision.verdict == TxnVerdict::Commit);
                Ok(committing.map_or(StepEffect::Nothing, StepEffect::Committing))
            }
            TwoPhaseStep::Resolve(resolve) => self.resolve(resolve),
            TwoPhaseStep::AcknowledgeResolved { txn, time_us } => {
                self.acknowledge(*txn, *time_us);
                Ok(StepEffect::Nothing)
            }
        }
    }

    fn prepare(&mut self, prepared: &Arc<PreparedTxn>) -> StepEffect {
        let txn = prepared.params.txn;
        let has_ended = self.verdict(txn).is_some() || self.is_forgotten(txn);
        let has_ended = has_ended && !seeded_bug!("late_prepare_revives");
        if has_ended || self.prepared.contains_key(&txn) {
            return StepEffect::Nothing;
        }
        self.insert_prepared(prepared.clone());
        StepEffect::Prepared
    }

    fn insert_prepared(&mut self, prepared: Arc<PreparedTxn>) {
        let txn = prepared.params.txn;
        for key in prepared.keys() {
            self.writers_by_key.insert(key, txn);
        }
        self.prepared_bytes += prepared.payload.len() as u64;
        self.prepared.insert(txn, prepared);
    }

    fn resolve(&mut self, resolve: &ResolveStep) -> Result<StepEffect> {
        let txn = resolve.txn;
        let Some(prepared) = self.prepared.remove(&txn) else {
            return match (resolve.verdict, self.status(txn)) {
                (_, TxnStatus::Ended(_) | TxnStatus::Forgotten) => Ok(StepEffect::Nothing),
                (TxnVerdict::Commit, _) => {
                    Err(inconsistent_log_error(txn, "is committed but was not prepared"))
                }
                (TxnVerdict::Abort, _) => {
                    self.record_outcome(resolve);
                    Ok(StepEffect::Nothing)
                }
            };
        };
        // A part has the records that the transaction writes to one collection.
        let part_count = match resolve.verdict {
            TxnVerdict::Commit => prepared.record_counts_by_collection().count(),
            TxnVerdict::Abort => 0,
        };
        if part_count != resolve.first_seqs.len() {
            return Err(inconsistent_log_error(
                txn,
                "is resolved with a different number of parts than it was prepared with",
            ));
        }
        for key in prepared.keys() {
            self.writers_by_key.remove(&key);
        }
        self.prepared_bytes -= prepared.payload.len() as u64;
        self.record_outcome(resolve);
        Ok(StepEffect::Resolved(prepared, resolve.clone()))
    }

    fn record_outcome(&mut self, resolve: &ResolveStep) {
        let ResolveStep { txn, verdict, time_us, first_seqs } = resolve.clone();
        self.insert_tombstone(
            txn,
            TxnTombstone { verdict, time_us, first_seqs, created_us: time_us },
        );
        self.expire_tombstones(time_us);
    }

    fn acknowledge(&mut self, txn: TxnId, time_us: i64) {
        if self.prepared.contains_key(&txn) {
            return;
        }
        if let Some(decision) = self.decisions.remove(&txn) {
            let existing = self.tombstones.get(&txn).map(|existing| TxnTombstone::clone(existing));
            let mut tombstone = existing.unwrap_or(TxnTombstone {
                verdict: decision.verdict,
                time_us: decision.time_us,
                first_seqs: Vec::new(),
                created_us: time_us,
            });
            tombstone.created_us = time_us;
            self.insert_tombstone(txn, tombstone);
        }
        self.expire_tombstones(time_us);
    }

    fn insert_tombstone(&mut self, txn: TxnId, tombstone: TxnTombstone) {
        let created_us = tombstone.created_us;
        if let Some(replaced) = self.tombstones.insert(txn, Arc::new(tombstone)) {
            self.tombstones_by_age.remove(&(replaced.created_us, txn));
        }
        self.tombstones_by_age.insert((created_us, txn));
    }

    /// Removes tombstones that are too old at `now_us`, or too many. Transactions that started no later than a removed
    /// one are rejected from then on.
    fn expire_tombstones(&mut self, now_us: i64) {
        while let Some((created_us, txn)) = self.tombstones_by_age.get_min().copied() {
            let is_recent = now_us.saturating_sub(created_us) <= TOMBSTONE_RETENTION_US;
            if is_recent && self.tombstones_by_age.len() <= TXN_OUTCOMES_MAX {
                return;
            }
            self.tombstones_by_age.remove(&(created_us, txn));
            self.tombstones.remove(&txn);
            self.forgotten_until_ms = self.forgotten_until_ms.max(txn.started_ms());
        }
    }
}

fn inconsistent_log_error(txn: TxnId, problem: &str) -> Error {
    Error::new(Code::Corrupt, format!("inconsistent log: transaction {txn} {problem}"))
}
