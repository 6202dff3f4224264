//! Reading while transactions are prepared. A read that meets data of a prepared transaction waits until the
//! transaction ends. The prepared transactions are part of the snapshot, so no transaction can
//! be missed between the check and the read. If none is prepared, a reader pays for one comparison only.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::{BackgroundMode, call_timeout, non_blocking, supervision};
use crate::limits::LOCK_WAIT_MS_MAX;
use crate::shard::Shard;
use crate::shard::prepared::state::TwoPhaseState;
use crate::shard::prepared::types::{TxnId, conflict_error};
use crate::shard::read::KeyRange;
use crate::shard::state::{CollectionView, ShardState};

/// How long an administrative operation waits for the transactions that are prepared in its collection.
const DECISION_TIMEOUT_US: u64 = 2_000_000;

/// Interval at which a waiting reader checks again without a notification, because writes may have been disabled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The data that a read covers.
#[derive(Clone, Copy, Debug)]
pub enum ReadScope<'a> {
    /// One key.
    Key(&'a [u8]),
    /// Several keys.
    Keys(&'a [&'a str]),
    /// A range of keys.
    Range(&'a KeyRange),
    /// The whole collection.
    Collection,
}

impl TwoPhaseState {
    /// Returns a prepared transaction that writes data covered by `scope`.
    pub fn blocking_txn(&self, id: CollectionId, scope: ReadScope<'_>) -> Option<TxnId> {
        if !self.has_prepared() || seeded_bug!("read_past_prepared") {
            return None;
        }
        match scope {
            ReadScope::Key(key) => self.prepared_writer_of(id, key),
            ReadScope::Keys(keys) => {
                keys.iter().find_map(|key| self.prepared_writer_of(id, key.as_bytes()))
            }
            ReadScope::Range(range) => self.writers_within(id, range).next(),
            ReadScope::Collection => self.any_prepared_in(id),
        }
    }

    /// Returns the prepared transactions that write to a range of keys, once for each key.
    fn writers_within(&self, id: CollectionId, range: &KeyRange) -> impl Iterator<Item = TxnId> {
        let from = match &range.lower {
            Bound::Included(key) => Bytes::copy_from_slice(key),
            // The smallest key after it.
            Bound::Excluded(key) => [key.as_slice(), &[0]].concat().into(),
            Bound::Unbounded => Bytes::new(),
        };
        let is_within = move |key: &Bytes| match &range.upper {
            Bound::Included(upper) => key.as_ref() <= upper.as_slice(),
            Bound::Excluded(upper) => key.as_ref() < upper.as_slice(),
            Bound::Unbounded => true,
        };
        let writes_in_range =
            self.writes_from(id, from).take_while(move |write| is_within(write.0));
        writes_in_range.map(|(_, txn)| txn)
    }
}

/// Reads the state of a shard after the end of the prepared transactions that the read meets.
#[derive(Clone, Copy, Debug)]
pub struct PreparedBarrier<'a> {
    pub(in crate::shard) shard: &'a Shard,
}

impl PreparedBarrier<'_> {
    /// Returns the newest view of the live collection `name`, after waiting for all prepared transactions that write
    /// data covered by `scope`. Fails with `lock_timeout` if one of them is not decided in time.
    pub fn view_after_prepared_resolved(
        self,
        name: &str,
        scope: ReadScope<'_>,
    ) -> Result<CollectionView> {
        {
            let state = self.shard.current_state();
            let view = state.by_name(name)?;
            if self.is_resolved(&state) {
                return Ok(view.clone());
            }
        }
        let resolved = self.wait_until(self.default_deadline_us(), |state| {
            let view = state.by_name(name)?;
            Ok(match state.two_phase.blocking_txn(view.collection.id, scope) {
                Some(txn) => Err(txn),
                None => Ok(view.clone()),
            })
        });
        resolved.map_err(|error| match error.code() {
            Code::LockTimeout => {
                let last_applied_time = Timestamp::from_micros(self.shard.current_state().last_time_us);
                error.note(format!(
                    "`blockdb export {name} --until {last_applied_time}` reads all other records without waiting"
                ))
            }
            _ => error,
        })
    }

    /// Calls `read` with the view that [`PreparedBarrier::view_after_prepared_resolved`] returns. Usually it does not clone the view, because
    /// the reference counts of a clone are written by all threads that read.
    pub fn read_resolved<T>(
        self,
        name: &str,
        scope: ReadScope<'_>,
        read: impl FnOnce(&CollectionView) -> Result<T>,
    ) -> Result<T> {
        {
            let state = self.shard.current_state();
            let view = state.by_name(name)?;
            if self.is_resolved(&state) {
                return read(view);
            }
        }
        read(&self.view_after_prepared_resolved(name, scope)?)
    }

    /// Whether no reader of `state` has to wait for a prepared transaction.
    fn is_resolved(self, state: &ShardState) -> bool {
        !state.two_phase.has_prepared()
    }

    /// Returns the newest state without any prepared transaction, for a consistent read of many records without locks.
    pub fn resolved_snapshot(self, deadline_us: u64) -> Result<Arc<ShardState>> {
        self.wait_until(deadline_us, |state| {
            let first = state.two_phase.prepared_txns().first().map(|prepared| prepared.params.txn);
            Ok(first.map_or_else(|| Ok(state.clone()), Err))
        })
    }

    /// Waits until no transaction is prepared in a collection. Fails with `lock_timeout` after `deadline_us`.
    pub(in crate::shard) fn wait_for_collection(
        self,
        id: CollectionId,
        deadline_us: u64,
    ) -> Result<()> {
        self.wait_until(deadline_us, |state| {
            Ok(state.two_phase.any_prepared_in(id).map_or(Ok(()), Err))
        })
    }

    /// Returns the newest state after the end of all transactions that are prepared in `state` and write to a range of
    /// keys. Returns `state` itself if there are none. For a reader that has registered a predicate and taken `state`
    /// afterwards: the predicate keeps later transactions from changing the range, so the reader need not wait for
    /// them. Fails with `lock_timeout` if one is not decided before `deadline_us`.
    pub fn wait_for_range(
        self,
        state: Arc<ShardState>,
        id: CollectionId,
        range: &KeyRange,
        deadline_us: u64,
    ) -> Result<Arc<ShardState>> {
        if self.is_resolved(&state) {
            return Ok(state);
        }
        let blocking_txns: BTreeSet<TxnId> = state.two_phase.writers_within(id, range).collect();
        if blocking_txns.is_empty() {
            return Ok(state);
        }
        self.wait_for_txns(&blocking_txns, deadline_us)
    }

    /// Returns the newest state after the end of all transactions that are prepared now. Their primaries may have
    /// acknowledged them already.
    pub fn wait_for_all(self) -> Result<Arc<ShardState>> {
        let blocking_txns = self
            .shard
            .snapshot()
            .two_phase
            .prepared_txns()
            .iter()
            .map(|prepared| prepared.params.txn)
            .collect();
        self.wait_for_txns(&blocking_txns, self.default_deadline_us())
    }

    /// Returns the newest state as soon as none of these transactions is prepared any more. Fails with `lock_timeout`
    /// if one is not decided before `deadline_us`.
    pub(in crate::shard) fn wait_for_txns(
        self,
        blocking_txns: &BTreeSet<TxnId>,
        deadline_us: u64,
    ) -> Result<Arc<ShardState>> {
        self.wait_until(deadline_us, |state| {
            let unresolved =
                blocking_txns.iter().find(|txn| state.two_phase.prepared_txn(**txn).is_some());
            Ok(unresolved.map_or_else(|| Ok(state.clone()), |txn| Err(*txn)))
        })
    }

    /// Fails if a transaction stays prepared in the collection, because an administrative operation must not change it
    /// then. The caller must hold the collection's lock exclusively, so that no other transaction can be prepared in
    /// it.
    pub fn check_none_prepared(self, id: CollectionId, name: &str) -> Result<()> {
        // Between the groups of a cluster, a decision usually arrives within milliseconds.
        if self.shard.env.group_id != 0
            || self.shard.current_state().multi_group_directory().is_some()
        {
            match self.wait_for_collection(id, self.now_us() + DECISION_TIMEOUT_US) {
                Err(error) if error.code() != Code::LockTimeout => return Err(error),
                _ => {}
            }
        }
        match self.shard.current_state().two_phase.any_prepared_in(id) {
            None => Ok(()),
            Some(txn) => Err(conflict_error(format!(
                "collection {name:?} cannot be changed while transaction {txn} is prepared in \
                 it; retry when the transaction has ended"
            ))),
        }
    }

    /// Returns when a call that begins to wait now has to fail, on the monotonic clock.
    pub(in crate::shard) fn default_deadline_us(self) -> u64 {
        self.now_us()
            .saturating_add(call_timeout::clamp_to_lock_timeout_ms(LOCK_WAIT_MS_MAX) * 1000)
    }

    fn now_us(self) -> u64 {
        self.shard.env.host.clock.monotonic_us()
    }

    /// Calls `poll` with the newest state until it returns a value instead of a transaction to wait for.
    fn wait_until<T>(
        self,
        deadline_us: u64,
        poll: impl Fn(&Arc<ShardState>) -> Result<Result<T, TxnId>>,
    ) -> Result<T> {
        let txn_ended_signal = &self.shard.two_phase.ended_signal;
        loop {
            let seen_count = txn_ended_signal.count();
            let state = self.shard.snapshot();
            let txn = match poll(&state)? {
                Ok(value) => return Ok(value),
                Err(txn) => txn,
            };
            non_blocking::check_may_block()?;
            supervision::release_cpu_permit();
            let remaining_us = deadline_us.saturating_sub(self.now_us());
            if remaining_us == 0 || !self.can_resolve() {
                let primary = state
                    .two_phase
                    .prepared_txn(txn)
                    .map_or(0, |prepared| prepared.params.primary_shard);
                return Err(Error::new(
                    Code::LockTimeout,
                    format!(
                        "the data is being changed by transaction {txn}, which is prepared but not \
                         decided; group {primary} decides it"
                    ),
                ));
            }
            txn_ended_signal
                .wait(seen_count, Some(Duration::from_micros(remaining_us).min(POLL_INTERVAL)));
        }
    }

    /// Whether another thread can end the prepared transactions.
    fn can_resolve(self) -> bool {
        let env = &self.shard.env;
        env.host.background_mode == BackgroundMode::Threads
            && !env.read_only
            && env.check_healthy().is_ok()
    }
}
