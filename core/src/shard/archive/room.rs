//! Keeps writers from filling the disk of a database with an archive. A segment moves only after its keys are in a
//! table and the records after it are in the ledger. On a full disk this cannot happen, so nothing would ever free it.

use std::time::Duration;

use crate::error::{Code, Error, Result, Storage};
use crate::host::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use crate::host::{Background, supervision};
use crate::shard::environment::Environment;

/// Space for a restart point, a manifest and a stub.
const SMALL_FILES_BYTES: u64 = 4 << 20;
/// Writers check the free space again after they have used this much, because other programs use the disk too.
const CREDIT_BYTES_MAX: u64 = 8 << 20;
/// Space that each write needs besides its documents.
const WRITE_BYTES: u64 = 1 << 10;
/// How long a write waits for a segment that is moving.
const WAIT_US_MAX: u64 = 20_000_000;
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Admits writes only while the disk keeps enough free space for archiving.
#[derive(Debug, Default)]
pub(in crate::shard) struct Room {
    /// The bytes that writers can use before one of them checks the free space again.
    credit_bytes: AtomicI64,
    /// Whether the archive is working on a due segment.
    is_growing: AtomicBool,
}

impl Room {
    pub(super) fn set_growing(&self, is_growing: bool) {
        self.is_growing.store(is_growing, Ordering::Release);
    }

    /// Waits until the disk has space for a write of `bytes`, and for all work that earlier writes have left. Fails
    /// with `storage_full` if no segment frees it in time.
    pub fn take(&self, env: &Environment, bytes: u64) -> Result<()> {
        self.take_within(env, bytes, WAIT_US_MAX)
    }

    /// Like [`Room::take`], but fails instead of waiting.
    pub fn take_at_once(&self, env: &Environment, bytes: u64) -> Result<()> {
        self.take_within(env, bytes, 0)
    }

    fn take_within(&self, env: &Environment, bytes: u64, wait_us: u64) -> Result<()> {
        // A document is in the log and in the ledger.
        let needed = 2 * bytes + WRITE_BYTES;
        if self.credit_bytes.fetch_sub(needed as i64, Ordering::Relaxed) >= needed as i64 {
            return Ok(());
        }
        let end_us = env.host.clock.monotonic_us() + wait_us;
        loop {
            let seen = env.progress.seen();
            let kept = kept_bytes(env);
            let free = env.host.vfs.free_bytes(&env.dir).during("check the space of", &env.dir)?;
            // Some file systems always report 0. If the disk is really full, the write fails later.
            let free = free.filter(|free| *free > 0).unwrap_or(u64::MAX);
            if let Some(left) = free.checked_sub(kept + needed) {
                let credit = (left / 2).min(CREDIT_BYTES_MAX);
                self.credit_bytes.store(credit as i64, Ordering::Relaxed);
                return Ok(());
            }
            let may_wait = env.host.background == Background::Threads
                && self.is_growing.load(Ordering::Acquire)
                && env.host.clock.monotonic_us() < end_us;
            if !may_wait {
                let detail = format!(
                    "the disk has {free} free bytes, and {kept} of them are kept so that segments can still move to the archive {}; \
                     writes continue when one has moved, or when you free some space",
                    env.archive.settings().place
                );
                return Err(Error::new(Code::StorageFull, detail));
            }
            env.check_not_stopping()?;
            supervision::rest();
            env.progress.wait(seen, Some(LOOK_AGAIN));
        }
    }
}

/// The space that the records and keys in memory need in files.
fn kept_bytes(env: &Environment) -> u64 {
    let in_memory = env.pending.total_bytes() + env.memtables.total_bytes();
    in_memory + env.tuning.log_segment_bytes + SMALL_FILES_BYTES
}
