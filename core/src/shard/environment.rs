//! Resources shared by all collections of a shard: clock and files, the folder, open files, the block cache and the
//! memory budget.
//!
//! The memory budget is divided by purpose: 1/2 for the block cache, 1/4 for memtables, 1/8 for records that are not
//! in the ledger yet. The rest is reserved for temporary buffers. The cache also uses the memory that memtables do not
//! need at the moment.

pub mod column_context;
pub mod feature_level;
pub mod feed_signals;
pub mod foreground_load;
pub mod free_space;
pub mod paced_queue;
pub mod repair_scope;
pub mod shared_resources;
pub mod worker_health;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::archive::Archive;
use crate::collection::CollectionId;
use crate::disk::if_exists::read_if_exists;
use crate::disk::pool::FilePool;
use crate::disk::reserve::DiskReserve;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::Host;
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::host::key_generator::KeyGenerator;
use crate::host::slewed_clock::SlewedClock;
use crate::host::suspension::{self, ResumableCall};
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::sync::{Condvar, Mutex};
use crate::host::trusted_clock::TrustedClock;
use crate::lsm::{BlockCache, CompactionOptions};
use crate::shard::environment::column_context::ColumnContext;
use crate::shard::environment::feature_level::FeatureLevels;
use crate::shard::environment::free_space::FreeSpaceGuard;
use crate::shard::environment::paced_queue::PacedQueue;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::environment::shared_resources::{MemoryUsage, SharedResources};
use crate::shard::environment::worker_health::WorkerHealth;
use crate::shard::metrics::ShardMetrics;

/// When an acknowledged write is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Durability {
    /// Before it is acknowledged.
    #[default]
    Sync,
    /// At most this many milliseconds after it was acknowledged. A power loss may lose the writes of this period.
    Interval(u64),
    /// When the operating system writes it to disk. For tests, and for bulk loads that can be repeated.
    None,
}

/// Sizes and limits that tests reduce and deployments may adjust. Their defaults follow from the memory budget.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Total memory budget, in bytes.
    pub memory_bytes: u64,
    /// Maximum number of open files.
    pub file_handles_max: usize,
    /// Restart points keep the log below this size, in bytes.
    pub log_bytes_max: u64,
    /// Size of a log segment, in bytes.
    pub log_segment_bytes: u64,
    /// Size of the first segments of a ledger before compression, in bytes.
    pub ledger_segment_bytes: u64,
    /// Size of a ledger frame before compression, in bytes. A point read decompresses one frame.
    pub frame_bytes: usize,
    /// Maximum size of a table file, in bytes.
    pub table_bytes_max: u64,
    /// A memtable of this size is flushed even if the settings of its collection allow a larger one. In bytes.
    pub flush_bytes_max: u64,
    /// Thresholds of compaction.
    pub compaction: CompactionOptions,
    /// A memtable with fewer entries is not flushed at close. It is rebuilt when the database is opened.
    pub close_flush_entries_min: usize,
}

impl Tuning {
    /// Returns the defaults for a memory budget.
    pub fn for_memory(memory_bytes: u64) -> Self {
        let log_bytes_max = (memory_bytes / 4).clamp(2 << 20, 256 << 20);
        // A merge needs about half the length of a table in memory.
        let table_bytes_max = (memory_bytes / 8).min(32 << 20);
        Tuning {
            memory_bytes,
            file_handles_max: 200,
            log_bytes_max,
            log_segment_bytes: log_bytes_max / 4,
            ledger_segment_bytes: crate::limits::LEDGER_SEGMENT_BYTES,
            frame_bytes: 4 << 10,
            table_bytes_max,
            flush_bytes_max: (memory_bytes / 8).max(64 << 10),
            compaction: CompactionOptions::for_tables(table_bytes_max),
            close_flush_entries_min: 4096,
        }
    }

    /// Returns the size of the block cache, in bytes.
    pub fn cache_bytes(&self) -> u64 {
        self.memory_bytes / 2
    }

    /// Returns the memory for all memtables, in bytes.
    pub fn memtable_bytes_max(&self) -> u64 {
        self.memory_bytes / 4
    }

    /// Returns the memory for applied records that are not in the ledger yet, in bytes.
    pub fn pending_bytes_max(&self) -> u64 {
        self.memory_bytes / 8
    }
}

/// Resources shared by all collections of a shard.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct ShardEnv {
    /// File system, clock and random numbers.
    pub host: Host,
    /// Generates keys for documents that are inserted without one.
    pub key_generator: KeyGenerator,
    /// Clock for stored times: those of commits and of administrative operations.
    pub commit_clock: SlewedClock,
    /// Clock for decisions that destroy records.
    pub trusted_clock: TrustedClock,
    /// Number of the shard. An embedded database has one shard, number 0.
    pub shard_number: u32,
    /// Number of the Raft group that replicates the shard. 0 for a single database.
    pub group_id: u32,
    /// Folder of the database.
    pub dir: PathBuf,
    /// Id of the system collection of this group, which is the owner of its log.
    pub system_collection_id: CollectionId,
    /// Id of the database in the origins of its logs: that of the system collection of group 0.
    pub root_database_id: CollectionId,
    /// Pool of open files.
    pub file_pool: Arc<FilePool>,
    /// Where closed segments move.
    pub archive: Arc<Archive>,
    /// The disk reserve, if this is the database of a server.
    pub disk_reserve: Option<Arc<DiskReserve>>,
    /// Refuses new records before they fill the disk.
    pub free_space: FreeSpaceGuard,
    /// The feature levels that the nodes of the cluster support.
    pub feature_levels: Arc<FeatureLevels>,
    /// Cache of decompressed blocks.
    pub cache: Arc<BlockCache>,
    /// What the columns of all collections share, including the queue of those that are to be made or deleted.
    pub column_context: Arc<ColumnContext>,
    /// The collections whose Merkle maps need a step of background work.
    pub map_queue: PacedQueue,
    /// Sizes and limits.
    pub tuning: Tuning,
    /// When acknowledged writes are durable.
    pub durability: Durability,
    /// Whether the database was opened read-only.
    pub read_only: bool,
    /// Whether this is a read-only view while another process writes to the database.
    pub has_external_writer: bool,
    /// Whether the folder belongs to a node of a cluster, and so has a Raft log instead of a WAL.
    pub is_node_folder: bool,
    /// No round of expiry begins in the background before this time, in monotonic microseconds.
    pub first_expiry_us: u64,
    /// Whether the files are as a complete close has left them: durable, and in agreement with each other. Otherwise a
    /// crash may have left older versions of some files.
    pub was_closed_cleanly: bool,
    /// When the database was opened, in microseconds since the epoch.
    pub opened_us: i64,
    /// Whether the last writer has closed its log, but has not synced all ledgers. They are complete then, unless a
    /// power loss has followed.
    pub has_unsynced_ledgers: bool,
    /// The collections whose tables and indexes are rebuilt from their ledgers while the database is opened.
    pub repair_scope: Option<RepairScope>,
    /// The cache, memory and file handles that the shard shares with other shards; `None` if it shares nothing.
    pub shared_resources: Option<Arc<SharedResources>>,
    /// Memory of applied records that are not in the ledger yet.
    pub pending_record_memory: MemoryUsage,
    /// Memory of all memtables.
    pub memtable_memory: MemoryUsage,
    /// Whether folders of collections were created that the next restart point has to make durable.
    pub has_unsynced_collection_folders: AtomicBool,
    /// Whether the log holds writes that no sync covers (mode `interval`).
    pub has_unsynced_wal: AtomicBool,
    /// Whether each write ends its block. A program that writes once and then closes the database needs one sync less.
    pub should_seal_each_write: bool,
    /// Whether records from before the opening get columns that no query has asked for. A phone must save its battery,
    /// and a command ends too soon.
    pub should_catch_up_columns: bool,
    /// Whether the files of the database are in memory.
    pub is_in_memory: bool,
    /// Requested while the worker threads are being stopped. Long work then ends early, and is left to the next
    /// opening.
    pub stop_flag: CancelFlag,
    /// Metrics of background work, and of the time callers had to wait for it.
    pub metrics: ShardMetrics,
    /// State of the worker threads, for callers that wait for them.
    pub worker_health: WorkerHealth,
    /// Code and text of the failure that disabled all writes.
    poison_cause: Mutex<Option<(Code, String)>>,
    /// Lets `check_healthy` skip the lock of `poison_cause`. It is set after the failure is stored, and never
    /// cleared.
    is_poisoned: AtomicBool,
    /// Notified when background work has made progress.
    pub progress_signal: EventCount,
    /// Wakes the background workers.
    pub work_signal: Arc<EventCount>,
    /// Notified when a new state is published.
    pub state_published_signal: EventCount,
    /// Wakes the feeds that a published state concerns.
    pub feed_signals: Arc<feed_signals::FeedSignals>,
}

impl ShardEnv {
    /// Creates the environment. All counters are zero. Without `resources`, the shard has its own.
    pub fn new(
        host: Host,
        dir: &Path,
        database_id: CollectionId,
        tuning: Tuning,
        durability: Durability,
        read_only: bool,
        resources: Option<Arc<SharedResources>>,
    ) -> Self {
        // Use the shared resources, or create them for this shard alone.
        let vfs = host.vfs.clone();
        let (pool, cache, work_signal, pending_memory, memtable_memory) = match &resources {
            None => (
                Arc::new(FilePool::new(vfs, tuning.file_handles_max)),
                Arc::new(BlockCache::new(tuning.cache_bytes())),
                EventCount::default(),
                MemoryUsage::default(),
                MemoryUsage::default(),
            ),
            Some(shared) => (
                shared.file_limit.new_pool(vfs),
                shared.cache.clone(),
                EventCount::with_parent(shared.work_signal.clone()),
                shared.new_pending_usage(),
                shared.new_memtable_usage(),
            ),
        };
        let work_signal = Arc::new(work_signal);
        let queue_work_signal = (!read_only).then(|| work_signal.clone());
        let env = ShardEnv {
            // Maps take at most half of the time of one worker.
            map_queue: PacedQueue::new(host.clock.clone(), 1, None, queue_work_signal.clone()),
            column_context: Arc::new(ColumnContext::new(
                pool.clone(),
                cache.clone(),
                &host,
                &tuning,
                resources.as_ref().map(|shared| shared.load.clone()).unwrap_or_default(),
                queue_work_signal,
            )),
            file_pool: pool,
            archive: Arc::new(Archive::new(
                &host,
                dir,
                tuning.memory_bytes,
                Default::default(),
                None,
            )),
            disk_reserve: None,
            free_space: FreeSpaceGuard::default(),
            feature_levels: Arc::default(),
            cache,
            commit_clock: SlewedClock::new(host.clock.clone()),
            trusted_clock: TrustedClock::new(host.clock.clone()),
            opened_us: host.clock.wall_us(),
            host,
            key_generator: KeyGenerator::default(),
            shard_number: 0,
            group_id: 0,
            dir: dir.to_owned(),
            system_collection_id: database_id,
            root_database_id: database_id,
            tuning,
            durability,
            read_only,
            has_external_writer: false,
            is_node_folder: false,
            first_expiry_us: 0,
            was_closed_cleanly: false,
            has_unsynced_ledgers: false,
            repair_scope: None,
            shared_resources: resources,
            pending_record_memory: pending_memory,
            memtable_memory,
            has_unsynced_collection_folders: AtomicBool::new(false),
            has_unsynced_wal: AtomicBool::new(false),
            should_seal_each_write: false,
            should_catch_up_columns: true,
            is_in_memory: false,
            stop_flag: CancelFlag::default(),
            metrics: ShardMetrics::default(),
            worker_health: WorkerHealth::default(),
            poison_cause: Mutex::new(None),
            is_poisoned: AtomicBool::new(false),
            progress_signal: EventCount::default(),
            work_signal,
            state_published_signal: EventCount::default(),
            feed_signals: Arc::default(),
        };
        // Give the unused memory of the memtables to the cache, and let new damage wake the
        // workers.
        env.lend_unused_memtable_memory_to_cache();
        let work_signal = env.work_signal.clone();
        env.file_pool.damage_registry().set_listener(Arc::new(move || work_signal.notify()));
        env
    }

    /// Replaces the archive, which has no settings at first.
    pub fn set_archive(&mut self, archive: Arc<Archive>) {
        self.file_pool.set_archive(&archive);
        self.archive = archive;
    }

    /// Lends the memory that memtables do not need to the block cache. Called after their size has changed.
    pub fn lend_unused_memtable_memory_to_cache(&self) {
        let used_bytes = self.memtable_memory.total_bytes();
        self.cache.set_lent_bytes(self.tuning.memtable_bytes_max().saturating_sub(used_bytes));
    }

    /// Frees the files and the cache of a closed database that was in memory. The rest is free when it is dropped.
    pub fn free_memory(&self) {
        self.host.vfs.free_memory();
        if self.shared_resources.is_none() {
            self.cache.set_capacity(0);
        }
    }

    /// Disables all writes after a failure that leaves the state on disk unknown. Keeps the error of the first
    /// failure.
    pub fn poison(&self, error: &Error) {
        {
            let mut poison_cause = self.poison_cause.lock();
            if poison_cause.is_some() {
                // A worker repeats a failed step after a pause. Another notification would end the pause at once.
                return;
            }
            *poison_cause = Some((error.code(), error.to_string()));
            self.is_poisoned.store(true, Ordering::Release);
        }
        // This can start the threads of a database in memory, and call this function again if that fails.
        self.progress_signal.notify();
        self.work_signal.notify();
    }

    /// Disables all writes after a panic, because it may have left the state in memory incomplete.
    pub fn poison_after_panic(&self) {
        self.poison(&Error::new(Code::Internal, "a commit ended by a panic"));
    }

    /// Fails if an earlier failure has disabled all writes.
    pub fn check_healthy(&self) -> Result<()> {
        if !self.is_poisoned.load(Ordering::Acquire) {
            return Ok(());
        }
        let poison_cause = self.poison_cause.lock();
        let (code, cause) = poison_cause.as_ref().expect("set before the flag");
        let code = if *code == Code::Corrupt { Code::Corrupt } else { Code::StorageFailed };
        Err(Error::new(
            code,
            format!(
                "writes are disabled after a failure; reopen the database to recover acknowledged \
                 writes: {cause}"
            ),
        ))
    }

    /// Fails with `closed` while the worker threads are being stopped. Long work calls this between its steps.
    pub fn check_not_stopping(&self) -> Result<()> {
        self.stop_flag.check()
    }

    /// Fails with `storage_full` while the server uses its disk reserve. Work that can wait must not take this space.
    pub fn check_reserve_unused(&self) -> Result<()> {
        self.disk_reserve.as_ref().map_or(Ok(()), |reserve| reserve.check_whole())
    }

    /// Returns the folder of a collection.
    pub fn collection_dir(&self, id: CollectionId) -> PathBuf {
        self.dir.join("collections").join(id.folder_name())
    }

    /// Reads a small file. Returns `None` if it does not exist.
    pub fn read_file(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        read_if_exists(&*self.host.vfs, path, usize::MAX)
    }

    /// Creates a folder and syncs its parent.
    pub fn make_dir(&self, path: &Path) -> Result<()> {
        let vfs = &self.host.vfs;
        vfs.create_dir(path).during("create folder", path)?;
        let parent = path.parent().unwrap_or(Path::new("."));
        vfs.sync_dir(parent).during("sync folder", parent)
    }
}

/// A counter that only grows, and on which threads can wait. A thread reads the counter, then checks its condition,
/// then waits for a change of the counter. So it never misses a notification between the check and the wait.
#[derive(Debug, Default)]
pub struct EventCount {
    /// Released before threads and calls are woken, because waking a call runs its callback.
    state: Mutex<EventCountState>,
    /// Wakes all waiting threads after the counter has grown.
    changed: Condvar,
    /// Each notification is forwarded to this counter.
    parent: Option<Arc<EventCount>>,
}

/// The counter and its suspended calls, guarded by `EventCount::state`.
#[derive(Debug, Default)]
struct EventCountState {
    /// The number of notifications so far.
    count: u64,
    /// Calls that wait without a thread.
    suspended_calls: Vec<Weak<ResumableCall>>,
}

impl EventCount {
    /// Creates a signal that also notifies `parent`.
    pub fn with_parent(parent: Arc<EventCount>) -> Self {
        EventCount { parent: Some(parent), ..EventCount::default() }
    }

    /// Returns the counter. Call this before checking the condition.
    pub fn count(&self) -> u64 {
        self.state.lock().count
    }

    /// Increments the counter and wakes all waiting threads and calls.
    pub fn notify(&self) {
        let suspended = {
            let mut state = self.state.lock();
            state.count += 1;
            std::mem::take(&mut state.suspended_calls)
        };
        self.changed.notify_all();
        if !suspended.is_empty() {
            suspended.into_iter().filter_map(|call| call.upgrade()).for_each(|call| call.wake());
        }
        if let Some(parent) = &self.parent {
            parent.notify();
        }
    }

    /// Wakes `call` at the next notification, unless it is dropped before.
    pub fn wake_on_next_notify(&self, call: &Arc<ResumableCall>) {
        self.state.lock().suspended_calls.push(Arc::downgrade(call));
    }

    /// Waits until the counter differs from `seen_count`, or until `timeout` has passed.
    pub fn wait(&self, seen_count: u64, timeout: Option<Duration>) {
        let mut state = self.state.lock();
        if state.count != seen_count {
            return;
        }
        match timeout {
            Some(timeout) => {
                self.changed.wait_for(&mut state, timeout);
            }
            None => self.changed.wait(&mut state),
        }
    }

    /// Like [`EventCount::wait`]. A call that can wait without a thread gets an error instead of waiting, and is woken
    /// later (`host/suspension.rs`).
    pub fn wait_or_suspend(&self, seen_count: u64, timeout: Duration) -> Result<()> {
        let Some(call) = suspension::current_call() else {
            self.wait(seen_count, Some(timeout));
            return Ok(());
        };
        let mut state = self.state.lock();
        if state.count != seen_count {
            return Ok(());
        }
        state.suspended_calls.push(Arc::downgrade(&call));
        Err(call.suspend(Some(timeout)))
    }
}
