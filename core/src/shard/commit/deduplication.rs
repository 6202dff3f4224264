//! Runs a write with a request id at most once. A repeated request waits for the first one, and gets the result that
//! `entry/idempotency.rs` has stored.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use crate::error::{Code, Error, Result};
use crate::host::sync::{Condvar, Mutex};
use crate::host::{Clock, supervision};
use crate::shard::Shard;
use crate::shard::entry::idempotency::{IdempotencyKey, RequestResult};
use crate::shard::prepared::TxnId;

impl IdempotencyKey {
    /// Executes the request with this id. If it was executed before, calls `on_duplicate` with the stored result.
    /// Otherwise calls `execute`, which has to commit a batch with this id. Waits up to `wait_ms` while another
    /// request is in progress on the request slot, then fails with `conflict`. Errors are not stored, so a repeated
    /// request is executed again after an error.
    pub fn execute_once<T>(
        &self,
        shard: &Shard,
        wait_ms: u64,
        on_duplicate: impl FnOnce(&RequestResult) -> Result<T>,
        execute: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let _slot_guard =
            shard.request_slot_locks.acquire(self.request_slot, wait_ms, &*shard.env.host.clock)?;
        match self.stored_result(shard)? {
            Some(result) => on_duplicate(&result),
            None => execute().map_err(Error::of_named_write),
        }
    }

    /// Returns the stored result of the request. If its transaction is committed but not visible yet, waits until it
    /// is, and fails with `lock_timeout` if that takes too long.
    pub fn stored_result(&self, shard: &Shard) -> Result<Option<RequestResult>> {
        let state = shard.snapshot();
        let Some(result) = state.request_results.find(self)? else { return Ok(None) };
        let is_prepared = |txn: &TxnId| state.two_phase.prepared_txn(*txn).is_some();
        let Some(txn) = result.txn.map(TxnId).filter(is_prepared) else {
            return Ok(Some(result.clone()));
        };
        let barrier = shard.prepared_txn_barrier();
        let state = barrier.wait_for_txns(&BTreeSet::from([txn]), barrier.default_deadline_us())?;
        Ok(state.request_results.find(self)?.cloned())
    }

    /// Like [`IdempotencyKey::stored_result`], but first waits for undecided transactions of the request.
    pub fn final_result(&self, shard: &Shard) -> Result<Option<RequestResult>> {
        let state = shard.snapshot();
        let prepared = state.two_phase.prepared_txns().into_iter();
        let request_txns = prepared.filter(|it| {
            it.idempotency_key.is_some_and(|known| known.request_slot == self.request_slot)
        });
        let request_txns: BTreeSet<TxnId> =
            request_txns.map(|prepared| prepared.params.txn).collect();
        let state = shard
            .prepared_txn_barrier()
            .wait_for_txns(&request_txns, shard.prepared_txn_barrier().default_deadline_us())?;
        Ok(state.request_results.find(self)?.cloned())
    }

    /// Reserves the request slot of a request that was not executed before and is not in progress. The caller must
    /// keep the reservation until the request is committed. Returns `None` in all other cases; use [`IdempotencyKey::execute_once`]
    /// then.
    pub fn try_reserve<'s>(&self, shard: &'s Shard) -> Option<RequestSlotGuard<'s>> {
        let slot_guard = shard.request_slot_locks.try_acquire(self.request_slot)?;
        let is_new = matches!(shard.snapshot().request_results.find(self), Ok(None));
        is_new.then_some(slot_guard)
    }
}

/// The request slots on which a request is in progress.
#[derive(Debug, Default)]
pub struct RequestSlotLocks {
    /// A request slot is in this set for as long as its `RequestSlotGuard` exists.
    busy_slots: Mutex<HashSet<[u8; 16]>>,
    /// Wakes all waiting requests whenever any request slot is released.
    slot_released: Condvar,
}

/// Exclusive use of a request slot. Dropping it releases the request slot.
pub struct RequestSlotGuard<'a> {
    locks: &'a RequestSlotLocks,
    request_slot: [u8; 16],
}

impl RequestSlotLocks {
    fn acquire(
        &self,
        request_slot: [u8; 16],
        wait_ms: u64,
        clock: &dyn Clock,
    ) -> Result<RequestSlotGuard<'_>> {
        let deadline_us = clock.monotonic_us().saturating_add(wait_ms.saturating_mul(1000));
        let mut busy = self.busy_slots.lock();
        while !busy.insert(request_slot) {
            supervision::release_cpu_permit();
            if wait_ms == u64::MAX {
                self.slot_released.wait(&mut busy);
                continue;
            }
            let remaining_us = deadline_us.saturating_sub(clock.monotonic_us());
            if remaining_us == 0 {
                let detail = "the first request with this name is still running; repeat it later";
                return Err(Error::new(Code::Conflict, detail));
            }
            self.slot_released.wait_for(&mut busy, Duration::from_micros(remaining_us));
        }
        Ok(RequestSlotGuard { locks: self, request_slot })
    }

    fn try_acquire(&self, request_slot: [u8; 16]) -> Option<RequestSlotGuard<'_>> {
        let is_free = self.busy_slots.lock().insert(request_slot);
        is_free.then(|| RequestSlotGuard { locks: self, request_slot })
    }
}

impl Drop for RequestSlotGuard<'_> {
    fn drop(&mut self) {
        self.locks.busy_slots.lock().remove(&self.request_slot);
        self.locks.slot_released.notify_all();
    }
}
