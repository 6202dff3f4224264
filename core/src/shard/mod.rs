//! A shard: one sequence of log entries and the collections that these entries change. Every change of a collection is
//! an entry of this sequence.
//!
//! ```text
//!              commit                     apply                        publish
//!   writers ──► committer ──► log ──► memtables, pending records ──► ShardState (snapshots)
//!                                        │ seals          │ full memtables
//!                                        ▼                ▼
//!                                     sealer ──► ledger   flusher, compactor ──► tables, manifest
//!                                        │
//!                                        └─► restart point ──► log segments recycled
//! ```
//!
//! The files of this folder hold the state of a shard and of its collections. Each subfolder has one job:
//!
//! | folder | job |
//! |---|---|
//! | `environment/` | the settings, caches and queues that all collections share |
//! | `entry/` | the log entries and their encoding |
//! | `prepared/` | the entries and the replicated state of two-phase commit |
//! | `open_collection/` | the files and memtables of one collection |
//! | `state/` | the published snapshot |
//! | `commit/` | the path of a write, from the queue to the published state |
//! | `read/` | reads and queries of one snapshot |
//! | `background/` | the table of jobs; blocks, tables, indexes and restart points |
//! | `derived/` | the list of the kinds of files that are derived from the ledger |
//! | `columns/` | files with the values of single fields, which make queries fast |
//! | `maps/` | the runs and map commitments for completeness proofs |
//! | `signing/` | signing checkpoints |
//! | `erasure/` | retention, and removing documents from the files |
//! | `repair/` | rebuilding derived data from the ledger |
//! | `replica/` | the shard as one replica of a group |
//! | `placement/` | moves of collections between groups |
//! | `two_phase/` | transactions over several groups |
//!
//! The parts form layers, which `core/tests/modules.rs` lists and checks.
//!
//! Invariants:
//! - A block is written to the ledger only after the log frame of its seal is synced.
//! - A restart point names only durable data. Log segments are recycled only after a restart point covers them.
//! - A manifest covers only the part of the ledger that a restart point names.
//! - A record is removed from memory only after readers can find it in the ledger.
//!
//! Lock order:
//! 1. key locks (`transaction::locks`)
//! 2. `admin_lock` or `access_admin_lock`
//! 3. a collection's lock (`collection_lock`)
//! 4. the committer's queue, then the commit state
//! 5. a collection's `progress`
//! 6. `seal_queue`, `pending` and `lsm_state`
//!
//! The build locks of a collection's columns and maps are taken after its `removal_lock`, and before its
//! `pending_removals`.
//!
//! The sealer's lock on the restart point is taken before the commit state, never after it. While a thread holds
//! the commit state, it may release key locks, take free ones, and take those of calls that a former leader has
//! begun (`two_phase`). It never waits for a key lock.

pub mod apply;
pub mod archive;
pub mod background;
pub mod clock;
pub mod columns;
pub mod commit;
pub mod context;
pub(crate) mod derived_files;
pub mod entry;
pub mod environment;
pub mod epoch;
pub mod erasure;
pub mod load_collection;
pub mod log_generation;
pub mod maps;
pub mod member;
pub mod metrics;
pub mod open_collection;
pub mod open_transactions;
pub mod pending_records;
pub mod placement;
pub mod prepared;
pub mod read;
mod recovery;
pub mod repair;
pub mod replica;
pub mod restart_point;
pub mod retention_stats;
pub mod secondary_index;
pub mod signing;
pub mod state;
pub mod two_phase;

use std::sync::Arc;

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::host::sync::{ArcSwap, Mutex};
use crate::shard::background::job_scope::JobPermits;
use crate::shard::background::jobs::JobsState;
use crate::shard::background::move_cleanup;
use crate::shard::background::move_cleanup::MovedCollections;
use crate::shard::background::sealer::Sealer;
use crate::shard::background::table_workers::TableWorkers;
use crate::shard::background::toml_files::TomlRenderer;
use crate::shard::commit::committer::{CommitWork, Committer};
use crate::shard::context::ShardContext;
use crate::shard::environment::ShardEnv;
use crate::shard::epoch::{EpochWritePermit, LocalEpoch, WriteEpoch};
use crate::shard::erasure::expiry::RecordExpiry;
use crate::shard::erasure::log_cleaner::LogCleaner;
use crate::shard::erasure::purge::Purger;
use crate::shard::erasure::removal::RemovalQueue;
use crate::shard::member::MemberHistory;
use crate::shard::open_collection::OpenCollection;
use crate::shard::open_transactions::OpenTransactionRegistry;
use crate::shard::recovery::ShardRecovery;
use crate::shard::repair::online_rebuild::RepairQueue;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::ShardState;
use crate::shard::state::collections::CollectionViews;
use crate::shard::two_phase::{LocalTwoPhase, Participant, PreparedBarrier};

/// One sequence of log entries and its collections.
#[derive(blockdb_derive::ThreadSafe)]
pub struct Shard {
    /// Resources shared by all collections of the shard.
    pub env: Arc<ShardEnv>,
    /// The newest published snapshot. It is replaced under the lock of the commit state, and
    /// readers load it without a lock.
    state: ArcSwap<ShardState>,
    /// Orders all writes by group commit, and owns the log.
    pub(crate) committer: Committer,
    /// Writes sealed blocks to the ledgers, and makes restart points.
    pub(crate) sealer: Sealer,
    /// The queues of flushes, compactions and index builds.
    pub(crate) table_workers: TableWorkers,
    /// Signs checkpoints, and remembers which collections wait for a signature.
    pub signer: signing::ShardSigner,
    /// The open transactions.
    pub(crate) open_transactions: OpenTransactionRegistry,
    /// Lets one idempotent request at a time run on each request slot.
    request_slot_locks: commit::deduplication::RequestSlotLocks,
    /// Schedules the expiry of records and the purges of dropped collections.
    pub(crate) purger: Purger,
    /// Removes erased documents from the log.
    pub(crate) log_cleaner: LogCleaner,
    /// The progress of the current round of expiry.
    expiry: RecordExpiry,
    /// Counts expired records and purged collections.
    pub retention_stats: retention_stats::RetentionStats,
    /// The collections whose erased documents still have to be removed from their files.
    pub(crate) removal_queue: RemovalQueue,
    /// The damaged files that wait to be corrected or rebuilt.
    repair_queue: RepairQueue,
    /// The collections that have moved to another group, and whose files have to be deleted.
    pub(crate) moved_collections: move_cleanup::MovedCollections,
    /// Moves segments to the archive.
    pub archiver: archive::Archiver,
    /// The state of the background jobs that have no field of their own.
    pub(crate) jobs: JobsState,
    /// Keeps the TOML files that describe the collections up to date.
    pub(crate) toml_renderer: TomlRenderer,
    /// The progress of recovery, and the parts of the restart point that the collections have not
    /// taken yet.
    pub(crate) recovery: ShardRecovery,
    /// Held while an administrative operation is evaluated and logged, so that these run one at a time.
    admin_lock: Mutex<()>,
    /// The same for changes of tokens, roles and tenants.
    access_admin_lock: Mutex<()>,
    /// Held by the worker that builds optional files, which are derived files that the database can work without.
    optional_build_permits: JobPermits,
    /// The parts of two-phase commit that are not replicated, such as lock owners.
    two_phase: LocalTwoPhase,
}

impl std::fmt::Debug for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shard").field("number", &self.env.shard_number).finish_non_exhaustive()
    }
}

impl Shard {
    /// Creates a shard as of a restart point. It has no collections and no log yet.
    pub fn new(env: Arc<ShardEnv>, restart_point: RestartPoint) -> Self {
        let recovery = ShardRecovery::new(&restart_point);
        let state = Arc::new(ShardState {
            applied_index: restart_point.applied_index,
            last_time_us: restart_point.last_time_us,
            epoch: restart_point
                .member_state
                .as_ref()
                .map_or(WriteEpoch::default(), |member| member.epoch),
            system_collection_id: env.system_collection_id,
            collections: CollectionViews::default(),
            ids_by_name: imbl::OrdMap::new(),
            two_phase: Arc::new(restart_point.two_phase.clone()),
            request_results: restart_point.request_results.clone(),
            group_directory: None,
            is_secondary_group: restart_point.parent_database.is_some()
                && restart_point.member_state.is_some(),
            light_replica_catalog: restart_point.is_light_replica.then(Arc::default),
        });
        let two_phase = LocalTwoPhase::default();
        let member_history = restart_point
            .member_state
            .as_ref()
            .map(|member| MemberHistory::new(member, restart_point.applied_index));
        let committer = Committer::new(state.clone(), member_history);
        if restart_point.member_state.is_some() {
            committer.epoch.mark_replicated();
            env.trusted_clock.distrust_until_cluster_time();
        }
        Shard {
            env,
            state: ArcSwap::new(state),
            committer,
            sealer: Sealer::new(restart_point),
            table_workers: TableWorkers::default(),
            signer: signing::ShardSigner::default(),
            open_transactions: OpenTransactionRegistry::default(),
            request_slot_locks: commit::deduplication::RequestSlotLocks::default(),
            purger: Purger::default(),
            expiry: RecordExpiry::default(),
            retention_stats: retention_stats::RetentionStats::default(),
            log_cleaner: LogCleaner::default(),
            removal_queue: RemovalQueue::default(),
            repair_queue: RepairQueue::default(),
            moved_collections: MovedCollections::default(),
            archiver: archive::Archiver::default(),
            jobs: JobsState::default(),
            toml_renderer: TomlRenderer::default(),
            recovery,
            admin_lock: Mutex::new(()),
            access_admin_lock: Mutex::new(()),
            optional_build_permits: JobPermits::default(),
            two_phase,
        }
    }

    /// Returns the newest published state. The returned reference is a snapshot.
    pub fn snapshot(&self) -> Arc<ShardState> {
        self.state.load_full()
    }

    /// Returns the newest published state for use within one call, without changing a shared reference count.
    pub fn current_state(&self) -> crate::host::sync::Guard<Arc<ShardState>> {
        self.state.load()
    }

    /// Returns a permit to evaluate writes. Fails with `not_leader` if another node evaluates them.
    pub fn write_permit(&self) -> Result<EpochWritePermit> {
        self.committer.epoch.permit()
    }

    /// Whether this node evaluates writes. Always true for a database that is not replicated.
    pub fn is_leader(&self) -> bool {
        self.committer.epoch.has_epoch()
    }

    /// Whether this shard is one of several replicas.
    pub fn is_replica(&self) -> bool {
        self.committer.epoch.is_replicated()
    }

    /// Returns the epoch in which this node evaluates writes.
    pub fn epoch(&self) -> &LocalEpoch {
        &self.committer.epoch
    }

    /// Returns this shard as a participant of two-phase commit.
    pub fn two_phase_participant(&self) -> Participant<'_> {
        Participant { shard: self }
    }

    /// Returns the reads that wait for prepared transactions.
    #[inline]
    pub fn prepared_txn_barrier(&self) -> PreparedBarrier<'_> {
        PreparedBarrier { shard: self }
    }

    /// Returns the restricted access for background work that adds no entries.
    pub(crate) fn context(&self) -> ShardContext<'_> {
        ShardContext { env: &self.env, state: &self.state, committer: &self.committer }
    }

    /// Registers the collections found when the database is opened. Those named by the restart point are loaded from
    /// disk.
    pub fn register_collections(&self, descriptors: Vec<CollectionDescriptor>) -> Result<()> {
        assert!(self.recovery.is_replaying(), "later collections come from log entries");
        let mut commit_state = self.committer.lock_state();
        let mut state = ShardState::clone(&commit_state.state);
        for descriptor in descriptors {
            self.apply_descriptor(&mut state, descriptor)?;
        }
        commit_state.state = Arc::new(state);
        self.state.store(commit_state.state.clone());
        self.env.on_state_published();
        Ok(())
    }

    /// Seals the pending records of a collection. The block may not be in the ledger yet when this returns.
    pub fn seal(&self, id: CollectionId) -> Result<()> {
        self.commit(CommitWork::Seal(vec![id])).map(drop)
    }

    /// Seals the pending records of all collections with one entry.
    pub fn seal_all(&self) -> Result<()> {
        let ids = self.current_state().unsealed_collections();
        self.seal_collections(ids)
    }

    /// Seals the pending records of these collections with one entry.
    fn seal_collections(&self, ids: Vec<CollectionId>) -> Result<()> {
        if ids.is_empty() { Ok(()) } else { self.commit(CommitWork::Seal(ids)).map(drop) }
    }

    /// Writes all blocks that are sealed at the time of the call to their ledgers. Returns their number.
    pub fn write_sealed_blocks(&self) -> Result<usize> {
        self.sealer.write_blocks(self.context())
    }

    /// Makes a restart point and recycles log segments that are no longer needed.
    pub fn make_restart_point(&self) -> Result<()> {
        self.sealer.make_restart_point(self.context())
    }

    /// Returns the last restart point.
    pub fn restart_point(&self) -> RestartPoint {
        self.sealer.lock().clone()
    }

    /// Health check: commits an empty work item and syncs the log, without adding an entry. It fails whenever this
    /// node cannot write. The sync also reports data that the disk has lost since the last one.
    pub fn probe_write(&self) -> Result<()> {
        self.env.check_healthy()?;
        if self.is_leader() {
            self.commit(CommitWork::Seal(Vec::new()))?;
        }
        let commit_state = self.committer.lock_state();
        let sync_handle = commit_state.wal().map(|log| log.sync_handle());
        let consensus = commit_state.consensus();
        drop(commit_state);
        let sync_result = match (sync_handle, consensus) {
            (Some(sync_handle), _) => sync_handle.sync().map(drop),
            (None, Some(consensus)) => consensus.sync_log(),
            (None, None) => Ok(()),
        };
        sync_result.inspect_err(|error| {
            // A node that stops closes its Raft log before its database, which must still make its last restart point.
            if error.code() != Code::Closed {
                self.env.poison(error);
            }
        })
    }

    /// Returns a collection by id. Fails with `collection_not_found` if it does not exist.
    pub fn collection(&self, id: CollectionId) -> Result<Arc<OpenCollection>> {
        let state = self.snapshot();
        let view = state.collections.get(&id);
        view.map(|view| view.collection.clone())
            .ok_or_else(|| Error::new(Code::CollectionNotFound, format!("no collection {id}")))
    }

    /// Replaces the memtable of a collection by an empty one, and queues the old one to be flushed.
    pub fn rotate_memtable(&self, id: CollectionId) -> Result<()> {
        if self.is_leader() {
            return self.commit(CommitWork::RotateMemtable(id)).map(drop);
        }
        // Memtables change only at block boundaries, and only the leader ends blocks. So the memtable is replaced now
        // if the last block has just ended, or else at the next block boundary.
        let mut commit_state = self.committer.lock_state();
        // After a failure, the memtable may contain a part of an entry.
        self.env.check_healthy()?;
        if let Some(view) = commit_state.state.collections.get(&id) {
            view.collection.is_rotation_requested.store(true, Ordering::Relaxed);
        }
        self.rotate_memtables_if_at_block_end(&mut commit_state, &[id])
    }

    /// Ends the log, and waits for administrative operations, which also change other files. After that, calls that
    /// are still running change nothing. Must be called before another process can open the folder.
    pub fn stop_writes(&self) {
        drop(self.committer.lock_state().take_log());
        drop((
            commit::admin_op::lock_admin(&self.admin_lock),
            commit::admin_op::lock_admin(&self.access_admin_lock),
        ));
    }

    /// Completes the hourly round of expiry and purges on the caller's thread, if it is due or has begun.
    pub fn run_expiry(&self) -> Result<()> {
        self.purger.finish_round(self)
    }

    /// Waits until all records are in the ledger, all frozen memtables are flushed and no compaction is needed. Then
    /// makes a restart point that covers everything.
    pub fn wait_for_background_work(&self) -> Result<()> {
        self.seal_all()?;
        self.removal_queue.make_all_due();
        let poll = || Ok((self.sealer.is_idle() && self.is_table_work_idle()).then_some(()));
        let wait =
            || self.env.wait_for_workers("all background work", poll, || self.run_background());
        wait()?;
        // The sealer may still be writing its last block, which can cause further work.
        self.sealer.wait_for_block_write();
        wait()?;
        self.make_restart_point()
    }

    fn is_table_work_idle(&self) -> bool {
        derived_files::optional_build_queues(&self.env)
            .filter(|queue| !queue.expedite_and_check_idle())
            .count()
            == 0
            && self.table_workers.is_idle()
            && self.repair_queue.is_idle()
            && self.removal_queue.is_idle()
            && !self.env.file_pool.damage_registry().has_new_damage()
            && self.snapshot().collections.values().all(|view| {
                view.collection.flush_queue.lock().frozen_memtables.is_empty()
                    && view.collection.lsm_state.lock().compacting_tables.is_empty()
            })
    }
}
