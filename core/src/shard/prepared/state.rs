//! The replicated state of two-phase commit, as a pure function of the log. Applying a step reads no clock and rejects
//! nothing. Applying it a second time has no effect. Copies share memory, so a snapshot only clones references.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::limits::{TOMBSTONE_MS, TOMBSTONES_MAX};
use crate::shard::prepared::step::{Prepared, Resolve, Step};
use crate::shard::prepared::terms::{Decision, TxnId, Verdict};
use crate::sorting::ColdSort;

const TOMBSTONE_US: i64 = TOMBSTONE_MS as i64 * 1000;

/// Outcome of a transaction in this shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The outcome.
    pub verdict: Verdict,
    /// Time of its records, or of the decision, in microseconds since the epoch.
    pub time_us: i64,
    /// First sequence number of each part, if the records became visible in this shard.
    pub first_seqs: Vec<u64>,
    /// Time of the entry that created the tombstone, in microseconds since the epoch.
    pub since_us: i64,
}

/// All transactions that this shard knows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TwoPhase {
    /// The transactions that wait for their decision.
    prepared: OrdMap<TxnId, Arc<Prepared>>,
    /// The transaction that has prepared a write to each key. There is at most one, because it holds the key's lock
    /// exclusively.
    keys: OrdMap<(CollectionId, Bytes), TxnId>,
    /// The encoded size of all prepared transactions.
    prepared_bytes: u64,
    /// The decisions that some participant has not resolved yet.
    decisions: OrdMap<TxnId, Arc<Decision>>,
    /// The outcomes of ended transactions.
    tombstones: OrdMap<TxnId, Arc<Tombstone>>,
    /// The creation time and the id of each tombstone.
    by_age: OrdSet<(i64, TxnId)>,
    /// The latest start time of a transaction whose tombstone has expired.
    floor_ms: u64,
}

/// The stored part of the state. The other fields of [`TwoPhase`] are computed from it.
#[derive(Debug, Default)]
pub(in crate::shard) struct Contents {
    /// Transactions that started at or before this time are forgotten, unless they are listed below.
    pub floor_ms: u64,
    /// Prepared transactions, which wait for a decision.
    pub prepared: OrdMap<TxnId, Arc<Prepared>>,
    /// Decisions that some participant has not resolved yet.
    pub decisions: OrdMap<TxnId, Arc<Decision>>,
    /// Outcomes of ended transactions.
    pub tombstones: OrdMap<TxnId, Arc<Tombstone>>,
}

/// The sizes of the state that have limits.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TwoPhaseSizes {
    /// The number of prepared transactions.
    pub prepared: usize,
    /// Their encoded size.
    pub bytes: u64,
    /// The number of stored decisions.
    pub decisions: usize,
}

/// Status of a transaction in this shard.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Standing<'a> {
    /// The transaction is unknown.
    Unknown,
    /// It is prepared, and its records wait for the decision.
    Prepared(&'a Arc<Prepared>),
    /// It has ended.
    Ended(&'a Tombstone),
    /// It started so long ago that its outcome, if there was one, is forgotten. It is not prepared.
    Forgotten,
}

/// Effect of a step outside the state of two-phase commit.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// No effect.
    Nothing,
    /// The transaction keeps its locks from now on.
    Prepared,
    /// The primary has decided to commit these records. They are not visible yet.
    Committing(Arc<Prepared>),
    /// The transaction has ended. If it is committed, its records have to be applied with these sequence numbers.
    Ended(Arc<Prepared>, Resolve),
}

impl TwoPhase {
    /// Whether the state contains nothing.
    pub fn is_empty(&self) -> bool {
        self.floor_ms == 0
            && self.prepared.is_empty()
            && self.decisions.is_empty()
            && self.tombstones.is_empty()
    }

    /// Returns the part of the state that is stored.
    pub(in crate::shard) fn contents(&self) -> Contents {
        Contents {
            floor_ms: self.floor_ms,
            prepared: self.prepared.clone(),
            decisions: self.decisions.clone(),
            tombstones: self.tombstones.clone(),
        }
    }

    pub(in crate::shard) fn restore(contents: Contents) -> Self {
        let Contents { floor_ms, prepared, decisions, tombstones } = contents;
        let by_age = tombstones.iter().map(|(txn, tombstone)| (tombstone.since_us, *txn)).collect();
        let mut state = TwoPhase { decisions, tombstones, by_age, floor_ms, ..TwoPhase::default() };
        prepared.values().for_each(|prepared| state.hold(prepared.clone()));
        state
    }

    /// Whether any transaction is prepared.
    pub fn has_prepared(&self) -> bool {
        !self.prepared.is_empty()
    }

    /// Returns the prepared transactions in the order in which they were prepared.
    pub fn prepared(&self) -> Vec<&Arc<Prepared>> {
        let mut prepared: Vec<&Arc<Prepared>> = self.prepared.values().collect();
        prepared.cold_sort_by_key(|prepared| (prepared.time_us, prepared.terms.txn));
        prepared
    }

    /// Returns the number of prepared transactions, their size in bytes, and the number of stored decisions.
    pub(in crate::shard) fn sizes(&self) -> TwoPhaseSizes {
        TwoPhaseSizes {
            prepared: self.prepared.len(),
            bytes: self.prepared_bytes,
            decisions: self.decisions.len(),
        }
    }

    /// Returns the status of `txn` in this shard.
    pub fn standing(&self, txn: TxnId) -> Standing<'_> {
        if let Some(prepared) = self.prepared.get(&txn) {
            return Standing::Prepared(prepared);
        }
        match self.tombstones.get(&txn) {
            Some(tombstone) => Standing::Ended(tombstone),
            None if self.is_forgotten(txn) => Standing::Forgotten,
            None => Standing::Unknown,
        }
    }

    /// Returns outcome and time of `txn`, if this shard knows them.
    pub fn verdict(&self, txn: TxnId) -> Option<(Verdict, i64)> {
        let decided = self.decisions.get(&txn).map(|decision| (decision.verdict, decision.time_us));
        let ended = || self.tombstones.get(&txn).map(|ended| (ended.verdict, ended.time_us));
        decided.or_else(ended)
    }

    /// Returns the decision of `txn`, if it is still stored.
    pub fn decision(&self, txn: TxnId) -> Option<&Arc<Decision>> {
        self.decisions.get(&txn)
    }

    /// Returns the stored decisions. Some participant has not resolved them yet.
    pub fn decisions(&self) -> impl Iterator<Item = (TxnId, &Arc<Decision>)> {
        self.decisions.iter().map(|(txn, decision)| (*txn, decision))
    }

    fn is_forgotten(&self, txn: TxnId) -> bool {
        txn.begun_ms() <= self.floor_ms
    }

    /// Returns the transaction that has prepared a write to `key`.
    pub(in crate::shard) fn writer_of(&self, id: CollectionId, key: &[u8]) -> Option<TxnId> {
        self.keys.get(&(id, Bytes::copy_from_slice(key))).copied()
    }

    /// Returns the prepared writes at or after `from` in a collection, each as key and transaction, sorted by key.
    pub(in crate::shard) fn writes_from(
        &self,
        id: CollectionId,
        from: Bytes,
    ) -> impl Iterator<Item = (&Bytes, TxnId)> {
        let own = self.keys.range((id, from)..).take_while(move |((found, _), _)| *found == id);
        own.map(|((_, key), txn)| (key, *txn))
    }

    /// Returns a transaction that is prepared in a collection, if there is one.
    pub fn prepared_in(&self, id: CollectionId) -> Option<TxnId> {
        self.writes_from(id, Bytes::new()).next().map(|(_, txn)| txn)
    }

    /// Returns the prepared transaction `txn`.
    pub fn get(&self, txn: TxnId) -> Option<&Arc<Prepared>> {
        self.prepared.get(&txn)
    }

    /// Applies a step. An error means that the log is inconsistent.
    pub fn apply(&mut self, step: &Step) -> Result<Effect> {
        match step {
            Step::Prepare(prepared) => Ok(self.prepare(prepared)),
            Step::Decide(txn, decision) => {
                let known = self.verdict(*txn).is_some() && !bug!("last_decision_counts");
                let prepared = self.prepared.get(txn).filter(|_| !known).cloned();
                // If the transaction may be forgotten, accept a decision only while it is still prepared.
                if !known && (prepared.is_some() || !self.is_forgotten(*txn)) {
                    self.decisions.insert(*txn, decision.clone());
                }
                self.forget(decision.time_us);
                let committing = prepared.filter(|_| decision.verdict == Verdict::Commit);
                Ok(committing.map_or(Effect::Nothing, Effect::Committing))
            }
            Step::Resolve(resolve) => self.resolve(resolve),
            Step::Acknowledge { txn, time_us } => {
                self.acknowledge(*txn, *time_us);
                Ok(Effect::Nothing)
            }
        }
    }

    fn prepare(&mut self, prepared: &Arc<Prepared>) -> Effect {
        let txn = prepared.terms.txn;
        let over = self.verdict(txn).is_some() || self.is_forgotten(txn);
        let over = over && !bug!("late_prepare_revives");
        if over || self.prepared.contains_key(&txn) {
            return Effect::Nothing;
        }
        self.hold(prepared.clone());
        Effect::Prepared
    }

    fn hold(&mut self, prepared: Arc<Prepared>) {
        let txn = prepared.terms.txn;
        for key in prepared.keys() {
            self.keys.insert(key, txn);
        }
        self.prepared_bytes += prepared.payload.len() as u64;
        self.prepared.insert(txn, prepared);
    }

    fn resolve(&mut self, resolve: &Resolve) -> Result<Effect> {
        let txn = resolve.txn;
        let Some(prepared) = self.prepared.remove(&txn) else {
            return match (resolve.verdict, self.standing(txn)) {
                (_, Standing::Ended(_) | Standing::Forgotten) => Ok(Effect::Nothing),
                (Verdict::Commit, _) => {
                    Err(contradiction(txn, "is committed but was not prepared"))
                }
                (Verdict::Abort, _) => {
                    self.bury(resolve);
                    Ok(Effect::Nothing)
                }
            };
        };
        let parts = match resolve.verdict {
            Verdict::Commit => prepared.parts().count(),
            Verdict::Abort => 0,
        };
        if parts != resolve.first_seqs.len() {
            return Err(contradiction(
                txn,
                "is resolved with a different number of parts than it was prepared with",
            ));
        }
        for key in prepared.keys() {
            self.keys.remove(&key);
        }
        self.prepared_bytes -= prepared.payload.len() as u64;
        self.bury(resolve);
        Ok(Effect::Ended(prepared, resolve.clone()))
    }

    fn bury(&mut self, resolve: &Resolve) {
        let Resolve { txn, verdict, time_us, first_seqs } = resolve.clone();
        self.remember(txn, Tombstone { verdict, time_us, first_seqs, since_us: time_us });
        self.forget(time_us);
    }

    fn acknowledge(&mut self, txn: TxnId, time_us: i64) {
        if self.prepared.contains_key(&txn) {
            return;
        }
        if let Some(decision) = self.decisions.remove(&txn) {
            let ended = self.tombstones.get(&txn).map(|ended| Tombstone::clone(ended));
            let mut tombstone = ended.unwrap_or(Tombstone {
                verdict: decision.verdict,
                time_us: decision.time_us,
                first_seqs: Vec::new(),
                since_us: time_us,
            });
            tombstone.since_us = time_us;
            self.remember(txn, tombstone);
        }
        self.forget(time_us);
    }

    fn remember(&mut self, txn: TxnId, tombstone: Tombstone) {
        let since_us = tombstone.since_us;
        if let Some(before) = self.tombstones.insert(txn, Arc::new(tombstone)) {
            self.by_age.remove(&(before.since_us, txn));
        }
        self.by_age.insert((since_us, txn));
    }

    /// Removes tombstones that are too old at `now_us`, or too many. Transactions that started no later than a removed
    /// one are rejected from then on.
    fn forget(&mut self, now_us: i64) {
        while let Some((since_us, txn)) = self.by_age.get_min().copied() {
            let kept = now_us.saturating_sub(since_us) <= TOMBSTONE_US;
            if kept && self.by_age.len() <= TOMBSTONES_MAX {
                return;
            }
            self.by_age.remove(&(since_us, txn));
            self.tombstones.remove(&txn);
            self.floor_ms = self.floor_ms.max(txn.begun_ms());
        }
    }
}

fn contradiction(txn: TxnId, what: &str) -> Error {
    Error::new(Code::Corrupt, format!("inconsistent log: transaction {txn} {what}"))
}
