//! Keeps writers from filling the disk of a database with an archive. A segment moves only after its keys are in a
//! table and the records after it are in the ledger. On a full disk this cannot happen, so nothing would ever free it.

use std::time::Duration;

use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use crate::host::{BackgroundMode, supervision};
use crate::shard::environment::ShardEnv;

/// Space for a restart point, a manifest and the stub file that replaces an archived segment.
const SMALL_FILES_BYTES: u64 = 4 << 20;
/// Writers check the free space again after they have used this much, because other programs use the disk too.
const CREDIT_BYTES_MAX: u64 = 8 << 20;
/// Space that each write needs besides its documents.
const WRITE_OVERHEAD_BYTES: u64 = 1 << 10;
/// How long a write waits for a segment that is moving.
const WAIT_US_MAX: u64 = 20_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Admits writes only while the disk keeps enough free space for archiving.
#[derive(Debug, Default)]
pub(in crate::shard) struct FreeSpaceReserve {
    /// The bytes that writers can use before one of them checks the free space again.
    credit_bytes: AtomicI64,
    /// Whether the archive is working on a due segment.
    is_archiving: AtomicBool,
}

impl FreeSpaceReserve {
    pub(super) fn set_archiving(&self, is_archiving: bool) {
        self.is_archiving.store(is_archiving, Ordering::Release);
    }

    /// Waits until the disk has space for a write of `bytes`, and for all work that earlier writes have left. Fails
    /// with `storage_full` if no segment frees it in time.
    pub fn reserve(&self, env: &ShardEnv, bytes: u64) -> Result<()> {
        self.reserve_within(env, bytes, WAIT_US_MAX)
    }

    /// Like [`FreeSpaceReserve::reserve`], but fails instead of waiting.
    pub fn try_reserve(&self, env: &ShardEnv, bytes: u64) -> Result<()> {
        self.reserve_within(env, bytes, 0)
    }

    fn reserve_within(&self, env: &ShardEnv, bytes: u64, wait_us: u64) -> Result<()> {
        // A document is in the log and in the ledger.
        let needed_bytes = 2 * bytes + WRITE_OVERHEAD_BYTES;
        if self.credit_bytes.fetch_sub(needed_bytes as i64, Ordering::Relaxed)
            >= needed_bytes as i64
        {
            return Ok(());
        }
        let deadline_us = env.host.clock.monotonic_us() + wait_us;
        loop {
            let signal_count = env.progress_signal.count();
            let reserved_bytes = headroom_bytes(env);
            let free_bytes =
                env.host.vfs.free_bytes(&env.dir).during("check the space of", &env.dir)?;
            // Some file systems always report 0. If the disk is really full, the write fails later.
            let free_bytes = free_bytes.filter(|free_bytes| *free_bytes > 0).unwrap_or(u64::MAX);
            if let Some(spare_bytes) = free_bytes.checked_sub(reserved_bytes + needed_bytes) {
                let credit = (spare_bytes / 2).min(CREDIT_BYTES_MAX);
                self.credit_bytes.store(credit as i64, Ordering::Relaxed);
                return Ok(());
            }
            let may_wait = env.host.background_mode == BackgroundMode::Threads
                && self.is_archiving.load(Ordering::Acquire)
                && env.host.clock.monotonic_us() < deadline_us;
            if !may_wait {
                let detail = format!(
                    "the disk has {free_bytes} free bytes, and {reserved_bytes} of them are kept so that segments can still move to the archive {}; \
                     writes continue when one has moved, or when you free some space",
                    env.archive.settings().place
                );
                return Err(Error::new(Code::StorageFull, detail));
            }
            env.check_not_stopping()?;
            supervision::release_cpu_permit();
            env.progress_signal.wait(signal_count, Some(POLL_INTERVAL));
        }
    }
}

/// The space that the records and keys in memory need in files.
fn headroom_bytes(env: &ShardEnv) -> u64 {
    let in_memory = env.pending_record_memory.total_bytes() + env.memtable_memory.total_bytes();
    in_memory + env.tuning.log_segment_bytes + SMALL_FILES_BYTES
}
