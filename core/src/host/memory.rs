//! Charges the memory of an operation to the budget of its server. Without a supervisor, as in embedded use, nothing is
//! charged.
//!
//! | what | where it is charged | until |
//! |---|---|---|
//! | a large body | `charge_body`, where it leaves the ledger or the pending records, before it is read | its last slice is dropped |
//! | the writes and locks of a transaction | `TransactionMemory` | the transaction ends |
//! | sorts, groups, pages, batches and decoded values | [`MemoryReservation`] | it is dropped |
//!
//! An operation waits for room unless it holds a lock. Then it is refused, so no such wait is part of a deadlock.

use std::any::Any;
use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;

use super::{non_blocking, supervision};
use crate::error::Result;

/// A reservation grows in steps of this size. An operation that needs less is not charged.
pub const MEMORY_STEP_BYTES: u64 = 1 << 20;
/// A smaller body needs less than a step, together with its copies.
pub(crate) const FREE_BODY_BYTES: usize = 256 << 10;
/// A body is in memory as a compressed frame, as a frame, and as a part of a response.
pub(crate) const BODY_COPIES: u64 = 3;
/// A smaller transaction is not charged, so it also runs on a server whose budget is full.
const FREE_TRANSACTION_BYTES: u64 = 4 << 10;

/// What an operation asks of the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryClaim {
    /// Memory for which it can wait.
    Work,
    /// Memory for an operation that holds a lock.
    UnderLock,
    /// Memory that an open transaction keeps between its calls.
    Transaction {
        /// What the transaction has already.
        held_bytes: u64,
    },
}

/// A part of the budget. It is returned when all clones are dropped.
#[derive(Clone, Debug)]
pub struct MemoryCharge {
    /// The server's record of it.
    pub grant: Arc<dyn Any + Send + Sync>,
    /// Whether the budget was nearly full, so that other operations may wait for this memory.
    pub is_scarce: bool,
}

/// How the current thread is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Charging {
    /// It waits for room.
    Waiting,
    /// It holds a lock, so it is refused if there is no room.
    UnderLock,
    /// It applies log entries, which must not fail. Their own limits bound this memory.
    Exempt,
}

thread_local! {
    static CHARGING: Cell<Charging> = const { Cell::new(Charging::Waiting) };
}

/// Sets the earlier [`Charging`] of its thread again when it is dropped.
#[must_use]
pub(crate) struct ChargingScope(Charging, PhantomData<*const ()>);

impl Charging {
    /// The mode of this thread.
    pub fn current() -> Charging {
        CHARGING.get()
    }

    /// Uses this mode until the end of the scope, unless the thread has a stricter one.
    pub fn enter(self) -> ChargingScope {
        ChargingScope(CHARGING.replace(self.max(CHARGING.get())), PhantomData)
    }

    /// Uses this mode until the end of the operation.
    pub fn keep(self) {
        CHARGING.set(self.max(CHARGING.get()));
    }

    /// Begins an operation on this thread.
    pub(super) fn reset() -> ChargingScope {
        ChargingScope(CHARGING.replace(Charging::Waiting), PhantomData)
    }
}

impl Drop for ChargingScope {
    fn drop(&mut self) {
        CHARGING.set(self.0);
    }
}

/// Charges `bytes`. Fails with `rate_limited` if there is no room, at once or after a long wait.
fn charge(bytes: u64) -> Result<Option<MemoryCharge>> {
    let claim = match CHARGING.get() {
        Charging::Waiting => MemoryClaim::Work,
        Charging::UnderLock => MemoryClaim::UnderLock,
        Charging::Exempt => return Ok(None),
    };
    supervision::supervisor().map_or(Ok(None), |it| it.charge_memory(bytes, claim))
}

/// A body, and its charge.
struct ChargedBody {
    body: Bytes,
    _charge: MemoryCharge,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Charges a body or a frame of `bytes` bytes, and then gets it from `read`. A cache must not keep the result.
#[inline]
pub(crate) fn charge_body(bytes: usize, read: impl FnOnce() -> Result<Bytes>) -> Result<Bytes> {
    if bytes <= FREE_BODY_BYTES {
        return read();
    }
    Ok(match charge_large_body(bytes)? {
        Some(charge) => Bytes::from_owner(ChargedBody { body: read()?, _charge: charge }),
        None => read()?,
    })
}

#[cold]
fn charge_large_body(bytes: usize) -> Result<Option<MemoryCharge>> {
    non_blocking::check_may_block()?;
    // The copies of a body can outlast it. So the operation keeps the charge until it reads the next large one.
    keep_for_result(Vec::new());
    let charge = charge(BODY_COPIES * bytes as u64)?;
    keep_for_result(charge.iter().cloned().collect());
    Ok(charge)
}

fn keep_for_result(charges: Vec<MemoryCharge>) {
    if let Some(supervisor) = supervision::supervisor() {
        supervisor.keep_memory(charges);
    }
}

/// Memory that an operation needs besides its bodies. Dropping this releases it.
#[derive(Clone, Debug, Default)]
pub struct MemoryReservation {
    charges: Vec<MemoryCharge>,
    /// The memory that `charges` allow.
    reserved_bytes: u64,
}

impl MemoryReservation {
    /// Must be called when the operation uses `bytes` in total. May wait for other operations, so the thread must hold
    /// no mutex. Fails with `rate_limited` if the server has no room.
    #[inline]
    pub fn grow_to(&mut self, bytes: u64) -> Result<()> {
        if bytes > self.reserved_bytes.max(MEMORY_STEP_BYTES) {
            self.reserve(bytes)
        } else {
            Ok(())
        }
    }

    /// Whether other operations may wait until this reservation is dropped. An operation that can finish a part of its
    /// work should then do so, before it begins the next part.
    pub fn is_scarce(&self) -> bool {
        self.charges.last().is_some_and(|charge| charge.is_scarce)
    }

    /// Keeps the memory for the result of the operation, which its server still has to convert.
    pub(crate) fn keep_for_result(self) {
        if !self.charges.is_empty() {
            keep_for_result(self.charges);
        }
    }

    fn reserve(&mut self, bytes: u64) -> Result<()> {
        non_blocking::check_may_block()?;
        let bytes = bytes.checked_next_multiple_of(MEMORY_STEP_BYTES).unwrap_or(u64::MAX);
        self.charges.extend(charge(bytes - self.reserved_bytes)?);
        self.reserved_bytes = bytes;
        Ok(())
    }
}

/// The memory that an open transaction keeps. Dropping this releases it.
#[derive(Debug, Default)]
pub(crate) struct TransactionMemory {
    charges: Vec<MemoryCharge>,
    /// The memory that `charges` allow.
    held_bytes: u64,
}

impl TransactionMemory {
    /// Must be called before the transaction keeps `bytes` in total. Never waits, and fails with `rate_limited` if the
    /// server has no room.
    pub fn grow_to(&mut self, bytes: u64) -> Result<()> {
        if bytes <= self.held_bytes.max(FREE_TRANSACTION_BYTES) {
            return Ok(());
        }
        let Some(supervisor) = supervision::supervisor() else { return Ok(()) };
        // Most further writes then need no charge.
        let bytes = bytes + (bytes / 8).min(MEMORY_STEP_BYTES);
        let claim = MemoryClaim::Transaction { held_bytes: self.held_bytes };
        self.charges.extend(supervisor.charge_memory(bytes - self.held_bytes, claim)?);
        self.held_bytes = bytes;
        Ok(())
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
