//! Runs a write with a request id at most once. A repeated request waits for the first one, and gets the result that
//! `entry/requests.rs` has stored.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use crate::error::{Code, Error, Result};
use crate::host::sync::{Condvar, Mutex};
use crate::host::{Clock, supervision};
use crate::shard::Shard;
use crate::shard::entry::requests::{Answer, Mark};
use crate::shard::prepared::TxnId;

impl Mark {
    /// Executes the request with this id. If it was executed before, calls `on_duplicate` with the stored result.
    /// Otherwise calls `execute`, which has to commit a batch with this id. Waits up to `wait_ms` while another
    /// request is in progress on the request slot, then fails with `conflict`. Errors are not stored, so a repeated
    /// request is executed again after an error.
    pub fn once<T>(
        &self,
        shard: &Shard,
        wait_ms: u64,
        again: impl FnOnce(&Answer) -> Result<T>,
        act: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let _turn = shard.requests.take(self.lane, wait_ms, &*shard.env.host.clock)?;
        match self.answer(shard)? {
            Some(answer) => again(&answer),
            None => act(),
        }
    }

    /// Returns the stored result of the request. If its transaction is committed but not visible yet, waits until it
    /// is, and fails with `lock_timeout` if that takes too long.
    pub fn answer(&self, shard: &Shard) -> Result<Option<Answer>> {
        let state = shard.snapshot();
        let Some(answer) = state.requests.find(self)? else { return Ok(None) };
        let is_prepared = |txn: &TxnId| state.two_phase.get(*txn).is_some();
        let Some(txn) = answer.txn.map(TxnId).filter(is_prepared) else {
            return Ok(Some(answer.clone()));
        };
        let readers = shard.readers();
        let state = readers.after_end_of(&BTreeSet::from([txn]), readers.patience_end_us())?;
        Ok(state.requests.find(self)?.cloned())
    }

    /// Like [`Mark::answer`], but first waits for undecided transactions of the request.
    pub fn final_answer(&self, shard: &Shard) -> Result<Option<Answer>> {
        let state = shard.snapshot();
        let prepared = state.two_phase.prepared().into_iter();
        let own = prepared.filter(|it| it.request.is_some_and(|known| known.lane == self.lane));
        let own: BTreeSet<TxnId> = own.map(|prepared| prepared.terms.txn).collect();
        let state = shard.readers().after_end_of(&own, shard.readers().patience_end_us())?;
        Ok(state.requests.find(self)?.cloned())
    }

    /// Reserves the request slot of a request that was not executed before and is not in progress. The caller must
    /// keep the reservation until the request is committed. Returns `None` in all other cases; use [`Mark::once`]
    /// then.
    pub fn first_time<'s>(&self, shard: &'s Shard) -> Option<Turn<'s>> {
        let turn = shard.requests.try_take(self.lane)?;
        matches!(shard.snapshot().requests.find(self), Ok(None)).then_some(turn)
    }
}

/// The request slots on which a request is in progress.
#[derive(Debug, Default)]
pub struct Turns {
    /// A request slot is in this set for as long as its `Turn` exists.
    busy: Mutex<HashSet<[u8; 16]>>,
    /// Wakes all waiting requests whenever any request slot is released.
    freed: Condvar,
}

/// Exclusive use of a request slot. Dropping it releases the request slot.
pub struct Turn<'a> {
    turns: &'a Turns,
    lane: [u8; 16],
}

impl Turns {
    fn take(&self, lane: [u8; 16], wait_ms: u64, clock: &dyn Clock) -> Result<Turn<'_>> {
        let end_us = clock.monotonic_us().saturating_add(wait_ms.saturating_mul(1000));
        let mut busy = self.busy.lock();
        while !busy.insert(lane) {
            supervision::rest();
            if wait_ms == u64::MAX {
                self.freed.wait(&mut busy);
                continue;
            }
            let left_us = end_us.saturating_sub(clock.monotonic_us());
            if left_us == 0 {
                let detail = "the first request with this name is still running; repeat it later";
                return Err(Error::new(Code::Conflict, detail));
            }
            self.freed.wait_for(&mut busy, Duration::from_micros(left_us));
        }
        Ok(Turn { turns: self, lane })
    }

    fn try_take(&self, lane: [u8; 16]) -> Option<Turn<'_>> {
        let is_free = self.busy.lock().insert(lane);
        is_free.then(|| Turn { turns: self, lane })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.busy.lock().remove(&self.lane);
        self.turns.freed.notify_all();
    }
}
