//! The embedded database: a folder, its lock, one shard, and background threads.
//!
//! ```text
//!   open ──► lock ──► restart point ──► _system ──► collections ──► log replay ──► workers
//!                                                                        │
//!   close ◄── seal all ◄── restart point, log ended ◄── workers stopped ─┘
//! ```
//!
//! Opening for writing first restores the last consistent state: ledgers are truncated at their
//! durable end, the torn tail of the log is removed and reported, and files that no manifest names
//! are deleted. Opening read-only changes no files.
//!
//! Each job on an open database is a type that borrows from the handle: see [`Database::prover`], [`Database::keys`],
//! [`Database::timestamps`], [`Database::backups`], [`Database::encryptor`], [`Database::archive`] and
//! [`Database::eraser`].

pub mod admin;
pub mod archive;
pub mod background;
mod collection_declaration;
pub mod definitions;
pub mod encrypt;
pub(crate) mod folder_lock;
mod full_disk;
pub(crate) mod groups;
pub(crate) mod handle;
pub(crate) mod hosted;
pub mod in_memory;
pub mod leader_forwarding;
pub mod local_clients;
mod mobile_app;
mod options;
pub mod other_groups;
pub mod proofs;
mod provable_index;
mod read_only;
pub mod recovery;
pub mod recovery_report;
pub mod repair;
pub(crate) mod restored;
pub(crate) mod rule_change_confirmation;
pub mod stats;
mod stored_sizes;
pub(crate) mod verification_fault;

use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::backup::BackupActivity;
use crate::database::recovery::{defer_if_disk_full, reserve_plan, retrying_open};
use crate::disk::VfsLock;
use crate::disk::encryption::cipher::SecretKeyBytes;
use crate::document::Document;
use crate::error::Result;
use crate::host::BackgroundMode;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::shard::environment::Durability;
use crate::shard::log_generation::begin_log_generation;
use crate::shard::{Shard, derived_files};
use crate::transaction::LockManager;

pub use background::BackgroundWorkers;
#[cfg(all(feature = "cluster", feature = "client"))]
pub(crate) use groups::GROUPS_FOLDER;
#[cfg(feature = "cluster")]
pub(crate) use groups::group_dir;
use groups::{LocalGroups, ParentGroup};
pub use options::Options;
pub use proofs::keyring::{KeyPair, KeySource, Keyring};
use read_only::FolderReader;
pub use recovery_report::RecoveryReport;
use stored_sizes::StoredSizes;

/// Time limit for each step of closing whose rest the next open can do. Some systems kill a server after
/// ten seconds. With few collections, all steps together take some milliseconds.
const CLOSING_STEP_US_MAX: u64 = 250_000;

/// An open database.
#[derive(Debug, blockdb_derive::ThreadSafe)]
pub struct Database {
    /// The database has exactly one shard. Outside the engine, only tests can reach it.
    #[cfg(feature = "internals")]
    pub shard: Arc<Shard>,
    #[cfg(not(feature = "internals"))]
    pub(crate) shard: Arc<Shard>,
    /// Locks on keys and predicates.
    #[cfg(feature = "internals")]
    pub locks: LockManager,
    #[cfg(not(feature = "internals"))]
    pub(crate) locks: LockManager,
    /// The result of opening.
    pub recovery: RecoveryReport,
    /// The background threads. The mutex is held while they are started or stopped.
    pub(crate) workers: Arc<Mutex<BackgroundWorkers>>,
    /// The signing keys, which all groups share.
    keyring: proofs::keyring::SharedKeyring,
    /// The lock of the folder. `None` for a read-only database, and after the last handle is closed.
    folder_lock: Arc<Mutex<Option<Box<dyn VfsLock>>>>,
    /// Number of handles of this database that are not closed. The last one closes the folder.
    handle_count: Arc<Mutex<usize>>,
    /// Locked while a handle is being closed.
    pub(crate) close_lock: Arc<Mutex<()>>,
    /// Whether it is read-only because the disk was full when an app opened it.
    is_disk_full: bool,
    /// Whether this handle belongs to the server for local clients. It is not counted, and closing it does not close
    /// the folder.
    is_server_handle: bool,
    /// Whether a command has opened it. Commands that only read make no columns, so one that writes completes them.
    is_opened_by_command: bool,
    /// The server for other processes that use the folder.
    local_server: Arc<Mutex<Option<local_clients::RunningLocalServer>>>,
    /// The secret that local clients must have, if every user can connect to their socket.
    socket_secret: Arc<Mutex<Option<SecretKeyBytes>>>,
    /// Whether this handle was closed.
    is_closed: AtomicBool,
    /// Follows the writes of other processes, if the database was opened read-only.
    pub(crate) folder_reader: Option<Arc<FolderReader>>,
    /// The options, until the log of the Raft group has been applied.
    pending_open_options: Arc<Mutex<Option<Options>>>,
    /// The connection to the leader of the cluster.
    pub leader_client: leader_forwarding::SharedLeaderClient,
    /// The scheduled and the running backups.
    pub(crate) backup_activity: Arc<BackupActivity>,
    /// The sizes of collections without their erased records.
    pub(crate) stored_sizes: Arc<StoredSizes>,
    /// The secret of named writes, once it has been read. It never changes.
    pub(crate) name_secret: OnceLock<Document>,
    /// The other groups, if this is group 0. A group is a shard with its own log; group 0 is the database itself.
    pub(crate) groups: Arc<LocalGroups>,
    /// Group 0, if this is another group.
    pub(crate) group_zero: Option<ParentGroup>,
}

impl Database {
    /// Opens the database in `dir`.
    pub fn open(dir: &Path, options: &Options) -> Result<Arc<Database>> {
        let reserve_options = reserve_plan::add_reserve(dir, options)?;
        let options = reserve_options.as_ref().unwrap_or(options);
        let opened = retrying_open::open(dir, options)?;
        assert_eq!(opened.lock.is_none(), options.read_only, "exactly the writer locks the folder");
        let pooled_options = opened
            .worker_pool
            .map(|worker_pool| Options { worker_pool: Some(worker_pool), ..options.clone() });
        let options = pooled_options.as_ref().unwrap_or(options);
        let clock = options.host.clock.clone();
        let background = options.host.background_mode;
        let locks = LockManager::new(clock, background);
        // The sealer does not run yet. Later it holds this lock while it writes the blocks of replayed records.
        let group_numbers = opened.shard.sealer.lock().other_groups.clone();
        if !options.read_only {
            opened.shard.two_phase_participant().attach_lock_manager(Arc::new(locks.clone()))?;
        }
        let database = Arc::new(Database {
            shard: opened.shard,
            locks,
            recovery: opened.report,
            workers: Arc::default(),
            keyring: options.parent_group.as_ref().map(|it| it.keyring.clone()).unwrap_or_default(),
            folder_lock: Arc::new(Mutex::new(opened.lock)),
            handle_count: Arc::new(Mutex::new(1)),
            close_lock: Arc::default(),
            is_disk_full: options.is_disk_full,
            is_server_handle: false,
            is_opened_by_command: options.process_kind == local_clients::ProcessKind::Command,
            local_server: Arc::default(),
            socket_secret: Arc::default(),
            is_closed: AtomicBool::new(false),
            folder_reader: options
                .read_only
                .then(|| Arc::new(FolderReader::new(options, opened.wal_tail))),
            pending_open_options: Arc::new(Mutex::new(
                options.is_cluster_member.then(|| options.clone()),
            )),
            leader_client: Default::default(),
            backup_activity: options
                .parent_group
                .as_ref()
                .map(|it| it.backup_activity.clone())
                .unwrap_or_default(),
            stored_sizes: Arc::default(),
            name_secret: OnceLock::new(),
            groups: LocalGroups::new(options),
            group_zero: options.parent_group.clone(),
        });
        if let Some(parent) = &options.parent_group {
            parent.register_shard(&database.shard);
        }
        database.archive().set_archive_identity();
        if !options.read_only && !options.is_cluster_member {
            database.start_normal_operation(options)?;
        }
        if !options.is_cluster_member {
            database.open_groups(&group_numbers)?;
        }
        Ok(database)
    }

    /// Returns another handle of this database. The folder is closed with the last handle. Returns `None` if all are
    /// closed.
    pub fn try_clone_handle(&self) -> Option<Arc<Database>> {
        let mut handle_count = self.handle_count.lock();
        if *handle_count == 0 {
            return None;
        }
        *handle_count += 1;
        Some(self.new_handle(false))
    }

    /// With `is_server_handle`, the handle is for the server that is stopped before the folder is closed.
    pub(crate) fn new_handle(&self, is_server_handle: bool) -> Arc<Database> {
        Arc::new(Database {
            shard: self.shard.clone(),
            locks: self.locks.clone(),
            recovery: self.recovery.clone(),
            workers: self.workers.clone(),
            keyring: self.keyring.clone(),
            folder_lock: self.folder_lock.clone(),
            handle_count: self.handle_count.clone(),
            close_lock: self.close_lock.clone(),
            is_disk_full: self.is_disk_full,
            is_server_handle,
            is_opened_by_command: self.is_opened_by_command,
            local_server: self.local_server.clone(),
            socket_secret: self.socket_secret.clone(),
            is_closed: AtomicBool::new(false),
            folder_reader: self.folder_reader.clone(),
            pending_open_options: self.pending_open_options.clone(),
            leader_client: self.leader_client.clone(),
            backup_activity: self.backup_activity.clone(),
            stored_sizes: self.stored_sizes.clone(),
            name_secret: OnceLock::new(),
            groups: self.groups.clone(),
            group_zero: self.group_zero.clone(),
        })
    }

    /// Whether this process has handles that are not closed.
    #[cfg(feature = "client")]
    pub(crate) fn has_open_handles(&self) -> bool {
        *self.handle_count.lock() > 0
    }

    /// Whether clients continue with another process or node when this one ends. It does not know their open
    /// transactions.
    pub fn can_fail_over(&self) -> bool {
        self.is_server_handle || self.shard.is_replica()
    }

    /// Completes the opening of a cluster node, after the log of its group has been applied up to
    /// the end of the last run. Returns the recovery report.
    pub fn finish_opening(&self) -> Result<RecoveryReport> {
        let mut report = self.recovery.clone();
        let Some(options) = self.pending_open_options.lock().take() else { return Ok(report) };
        recovery::finish_recovery(&self.shard, &mut report)?;
        self.start_normal_operation(&options)?;
        Ok(report)
    }

    /// Records that this node of a cluster has applied an entry that a leader has confirmed as the newest one since
    /// the node started. From now on, a file that is newer than the log is a fault.
    #[doc(hidden)]
    pub fn mark_up_to_date(&self) {
        self.shard.recovery.mark_caught_up();
    }

    /// Whether the opening is complete. Before that, the ledgers of a cluster node can contain effects of
    /// log entries that it has not applied again. It must not make a restart point then: the next
    /// opening would not wait for these entries.
    #[cfg(feature = "cluster")]
    pub(crate) fn has_caught_up(&self) -> bool {
        self.pending_open_options.lock().is_none()
    }

    /// Starts normal operation.
    fn start_normal_operation(&self, options: &Options) -> Result<()> {
        assert!(!self.shard.recovery.is_replaying(), "work begins after the replay of the log");
        // Complete the work that a restore or a crash has left.
        begin_log_generation(&self.shard)?;
        self.archive().set_archive_identity();
        let env = &self.shard.env;
        defer_if_disk_full(env, self.shard.toml_renderer.render_at_opening(self.shard.context()))?;
        // This looks for lost checkpoint files. A purge makes a restart point, after which all of them count as
        // durable.
        self.shard.signer.queue_unsigned(&self.shard, self.recovery.created);
        defer_if_disk_full(env, self.shard.purger.resume_after_recovery(&self.shard))?;
        self.shard.removal_queue.complete_all_removals(&self.shard)?;
        options.retention_after_restore.apply(&self.shard)?;
        self.keys().open(options)?;
        if let Some(reserve) = &env.disk_reserve {
            for view in self.shard.snapshot().collections.values() {
                reserve.cover_file(view.collection.ledger.segment_bytes_bound());
            }
            if self.group_zero.is_none() {
                reserve.finish_opening()?;
            }
        }
        // Start the background jobs.
        if self.archive().is_used() {
            self.shard.jobs.enable_archive_jobs(&self.shard);
        }
        if options.host.background_mode == BackgroundMode::Threads {
            if options.should_encrypt {
                // This fails if the database was opened without a master key.
                self.encryptor().writable_encrypted_vfs()?;
            }
            if options.is_in_memory && options.worker_pool.is_none() {
                BackgroundWorkers::start_on_demand(&self.workers, &self.shard, options.durability);
                return Ok(());
            }
            let should_encrypt = options.should_encrypt || encrypt::has_plain_files(&self.shard)?;
            let mut workers = self.workers.lock();
            *workers = BackgroundWorkers::start(
                &self.shard,
                options.durability,
                options.worker_pool.as_ref(),
            )?;
            // If this fails, the database is closed, which stops the other threads.
            if should_encrypt {
                workers.start_encryption()?;
            }
            if self.shard.jobs.uses_archive() {
                workers.start_archiver()?;
            }
        }
        Ok(())
    }

    /// Fails with `Code::Closed` after the database was closed.
    pub fn check_open(&self) -> Result<()> {
        self.group_handle().check_open()
    }

    /// Whether another process had the database open for writing when this handle was opened
    /// read-only.
    pub fn has_concurrent_writer(&self) -> bool {
        self.shard.env.has_external_writer
    }

    /// Returns `read_only` if the database was opened read-only.
    pub fn check_writable(&self) -> Result<()> {
        self.group_handle().check_writable()
    }

    /// Ends all calls that wait for locks or for an index, with `Code::Closed`. A server does this before it
    /// waits for running calls, because the locks may belong to clients that can no longer release them.
    pub fn cancel_waits(&self) {
        self.locks.abort_waits();
        self.shard.env.progress_signal.notify();
    }

    /// Seals and signs pending records, removes erased documents, ends the log and releases the lock. If thousands of
    /// collections have changed, some work is left to the next open. A second call does nothing.
    /// While the database has other handles, this only syncs.
    pub fn close(&self) -> Result<()> {
        self.close_handle(false)
    }

    /// Like [`Database::close`], but makes all ledgers durable, however many there are. Then the log is
    /// not needed any more.
    pub fn close_with_all_ledgers_synced(&self) -> Result<()> {
        self.close_handle(true)
    }

    fn close_handle(&self, should_sync_all_ledgers: bool) -> Result<()> {
        if self.is_closed.swap(true, Ordering::AcqRel) || self.is_server_handle {
            return Ok(());
        }
        let _close_guard = self.close_lock.lock();
        let is_last = {
            let mut handle_count = self.handle_count.lock();
            *handle_count -= 1;
            if *handle_count > 0 {
                // A server may have ended all waits before it closes its handle.
                self.locks.allow_waits();
            }
            *handle_count == 0
        };
        if !is_last {
            // The feeds and the waits of this handle end.
            self.shard.env.state_published_signal.notify();
            self.shard.env.feed_signals.wake_all();
            return match self.shard.env.durability {
                Durability::Sync => Ok(()),
                Durability::Interval(_) | Durability::None => {
                    self.shard.sealer.sync_wal_now(self.shard.context())
                }
            };
        }
        // Local clients use the database until here.
        let local_server = self.local_server.lock().take();
        drop(local_server);
        self.cancel_waits();
        let backup_result = self.finish_own_backups();
        let groups_result = self.groups.close(should_sync_all_ledgers);
        // A short run would otherwise end before the background thread has looked for expired records. In a cluster,
        // the next leader continues the expiry.
        let env = &self.shard.env;
        let should_run_expiry = !env.read_only && !env.is_in_memory && !self.shard.is_replica();
        let expiry_result = if should_run_expiry { self.shard.run_expiry() } else { Ok(()) };
        let result = if self.shard.env.read_only {
            Ok(())
        } else {
            self.close_writable_database(should_sync_all_ledgers)
        };
        self.workers.lock().stop();
        self.shard.env.state_published_signal.notify();
        self.shard.env.feed_signals.wake_all();
        if !self.shard.env.read_only && !self.shard.is_replica() {
            // Closing may have failed early.
            self.shard.stop_writes();
        }
        // Languages with a garbage collector keep a closed handle for long.
        self.shard.env.file_pool.close_unused();
        self.folder_reader.iter().for_each(|reader| reader.close());
        *self.folder_lock.lock() = None;
        result.and(groups_result).and(expiry_result).and(backup_result)
    }

    /// Whether the files are as a complete close has left them. Otherwise a crash may have left older
    /// versions of some files.
    pub(crate) fn is_unchanged_since_close(&self) -> bool {
        self.shard.env.was_closed_cleanly
    }

    fn stop_workers(&self) {
        self.shard.env.stop_flag.cancel();
        self.workers.lock().stop();
        self.shard.env.stop_flag.reset();
    }

    fn close_writable_database(&self, should_sync_all_ledgers: bool) -> Result<()> {
        let shard = &self.shard;
        if shard.env.is_in_memory {
            self.discard_in_memory();
            return Ok(());
        }
        if self.pending_open_options.lock().is_some() {
            return Ok(());
        }
        shard.env.check_healthy()?;
        let deadline_us = || {
            if should_sync_all_ledgers {
                u64::MAX
            } else {
                shard.env.host.clock.monotonic_us() + CLOSING_STEP_US_MAX
            }
        };
        if shard.is_replica() {
            self.stop_workers();
            return shard.sealer.close_replica(shard, deadline_us());
        }
        shard.seal_all()?;
        self.stop_workers();
        shard.write_sealed_blocks()?;
        shard.signer.sign_unsigned(shard, deadline_us())?;
        // After the signatures, because this has no time limit, and the process may be killed.
        shard.removal_queue.complete_all_removals(shard)?;
        shard.table_workers.flush_at_close(shard, deadline_us())?;
        derived_files::build_at_close(
            shard,
            if self.is_opened_by_command { u64::MAX } else { deadline_us() },
        );
        shard.toml_renderer.render_at_close(shard.context(), deadline_us())?;
        shard.sealer.close_log(shard, deadline_us())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Errors cannot be returned here. Acknowledged records are safe even if closing fails.
        let _ = self.close();
    }
}
