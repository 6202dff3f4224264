//! Refuses new records before they fill the disk. Work that frees space needs some space itself:
//! - A server keeps space for erasures and purges, besides its reserve (`disk/reserve.rs`).
//! - An embedded database keeps space for a purge.
//! - A segment moves to the archive only after its keys are in a table and the records after it are in the ledger.

use std::time::Duration;

use crate::disk::free_space::FreeSpaceProbe;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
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
/// Interval between two attempts to refill the reserve.
const REFILL_INTERVAL_US: u64 = 1_000_000;

/// Admits new records only while the disk keeps enough free space.
#[derive(Debug, Default)]
pub struct FreeSpaceGuard {
    /// The bytes that writers can use before one of them checks the free space again.
    credit_bytes: AtomicI64,
    /// Whether too few nodes of the cluster have space for new records.
    is_majority_full: AtomicBool,
    /// Whether the archive is working on a due segment.
    is_archiving: AtomicBool,
    /// When the next attempt to refill the reserve is due, in monotonic microseconds.
    next_refill_us: AtomicU64,
    /// For a database without a reserve.
    free_space: FreeSpaceProbe,
}

impl FreeSpaceGuard {
    pub(in crate::shard) fn set_archiving(&self, is_archiving: bool) {
        self.is_archiving.store(is_archiving, Ordering::Release);
    }

    /// Records whether too few nodes of the cluster have space for new records.
    pub fn set_majority_full(&self, is_full: bool) {
        self.is_majority_full.store(is_full, Ordering::Relaxed);
    }

    /// Fails with `storage_full` if too few nodes of the cluster have space. New records would take their reserves, and
    /// then nothing could be committed.
    pub fn check_majority(&self) -> Result<()> {
        if !self.is_majority_full.load(Ordering::Relaxed) {
            return Ok(());
        }
        let detail = "the disks of half of the voters or more are nearly full; `blockdb cluster status` names them. Free some space there, \
                      or purge a collection";
        Err(Error::new(Code::StorageFull, detail))
    }

    /// Whether a write is admitted without a look at the disk.
    pub fn take_credit(&self, env: &ShardEnv, write_bytes: impl Fn() -> u64) -> bool {
        match &env.disk_reserve {
            _ if self.is_majority_full.load(Ordering::Relaxed) => return false,
            Some(reserve) if !reserve.is_whole() => return false,
            _ => {}
        }
        let needed_bytes = disk_bytes(write_bytes()) as i64;
        self.credit_bytes.fetch_sub(needed_bytes, Ordering::Relaxed) >= needed_bytes
    }

    /// Like [`FreeSpaceGuard::check`], but refills the reserve, and waits for a segment that is moving.
    pub fn wait_for_space(&self, env: &ShardEnv, write_bytes: u64) -> Result<()> {
        self.check_majority()?;
        let deadline_us = env.host.clock.monotonic_us() + WAIT_US_MAX;
        loop {
            let signal_count = env.progress_signal.count();
            if let Some(reserve) = env.disk_reserve.as_ref().filter(|it| !it.is_whole()) {
                reserve.refill()?;
            }
            let may_wait = env.host.background_mode == BackgroundMode::Threads
                && self.is_archiving.load(Ordering::Acquire)
                && env.host.clock.monotonic_us() < deadline_us;
            match self.check(env, write_bytes) {
                Err(error) if error.code() == Code::StorageFull && may_wait => {}
                result => return result,
            }
            env.check_not_stopping()?;
            supervision::release_cpu_permit();
            env.progress_signal.wait(signal_count, Some(POLL_INTERVAL));
        }
    }

    /// Fails with `storage_full` unless the disk has space for a write, and for all work that earlier writes have
    /// left. Otherwise renews the credit.
    pub fn check(&self, env: &ShardEnv, write_bytes: u64) -> Result<()> {
        let free_bytes = match &env.disk_reserve {
            Some(reserve) => reserve.check_whole().map(|()| reserve.free_bytes())?,
            None if !env.archive.settings().moves_segments() => {
                self.free_space.free_bytes(&*env.host.vfs, &env.dir)
            }
            None => {
                let free_bytes = env.host.vfs.free_bytes(&env.dir);
                // Some file systems always report 0. If the disk is really full, the write fails later.
                free_bytes.during("check the space of", &env.dir)?.filter(|bytes| *bytes > 0)
            }
        };
        let free_bytes = free_bytes.unwrap_or(u64::MAX);
        let kept_bytes = kept_bytes(env);
        let Some(spare_bytes) = free_bytes.checked_sub(kept_bytes + disk_bytes(write_bytes)) else {
            self.credit_bytes.store(0, Ordering::Relaxed);
            return Err(no_space_error(env, free_bytes, kept_bytes));
        };
        let credit_bytes = (spare_bytes / 2).min(CREDIT_BYTES_MAX);
        self.credit_bytes.store(credit_bytes as i64, Ordering::Relaxed);
        Ok(())
    }

    /// Refills the reserve if it is short. Returns when to call this again, in monotonic microseconds.
    pub fn refill_if_due(&self, env: &ShardEnv) -> Result<Option<u64>> {
        let Some(reserve) = env.disk_reserve.as_ref().filter(|it| !it.has_target_size()) else {
            return Ok(None);
        };
        let now_us = env.host.clock.monotonic_us();
        if now_us >= self.next_refill_us.load(Ordering::Relaxed) {
            self.next_refill_us.store(now_us + REFILL_INTERVAL_US, Ordering::Relaxed);
            reserve.refill()?;
        }
        Ok(Some(self.next_refill_us.load(Ordering::Relaxed)))
    }
}

/// The space that a write takes. A document is in the log and in the ledger.
fn disk_bytes(write_bytes: u64) -> u64 {
    2 * write_bytes + WRITE_OVERHEAD_BYTES
}

/// The free space that new records must leave. It includes what the records and keys in memory need in files.
fn kept_bytes(env: &ShardEnv) -> u64 {
    let in_memory = env.pending_record_memory.total_bytes() + env.memtable_memory.total_bytes();
    let for_removals = match &env.disk_reserve {
        Some(reserve) => reserve.free_bytes_min(),
        None => {
            // A purge copies the leaves of one segment at a time, and each copy frees more than it takes.
            let volume_bytes = env.host.vfs.volume_bytes(&env.dir).ok().flatten();
            volume_bytes.map_or(0, |bytes| (bytes / 8).min(2 * env.tuning.ledger_segment_bytes))
        }
    };
    let for_archive = match env.archive.settings().moves_segments() {
        true => env.tuning.log_segment_bytes + SMALL_FILES_BYTES,
        false => 0,
    };
    in_memory + for_removals.max(for_archive)
}

fn no_space_error(env: &ShardEnv, free_bytes: u64, kept_bytes: u64) -> Error {
    let settings = env.archive.settings();
    let detail = match settings.moves_segments() {
        true => format!(
            "the disk has {free_bytes} free bytes, and {kept_bytes} of them are kept so that segments can still move to the archive {}; \
             writes continue when one has moved, or when you free some space",
            settings.place
        ),
        false => format!(
            "the disk has {free_bytes} free bytes, and new records must leave {kept_bytes} for erasures and purges; \
             free some space, or purge a collection"
        ),
    };
    Error::new(Code::StorageFull, detail)
}
