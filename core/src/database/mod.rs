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
mod app;
pub mod archive;
pub mod background;
pub(crate) mod confirmation;
mod declaration;
pub mod encrypt;
pub(crate) mod fault;
pub(crate) mod folder_lock;
mod followed;
pub(crate) mod groups;
pub mod guests;
pub(crate) mod hosted;
pub mod leader;
pub mod memory;
pub mod model;
pub mod opening;
mod options;
pub mod others;
pub mod proofs;
mod provable;
pub mod recovery;
pub mod repair;
pub(crate) mod restored;
pub(crate) mod scope;
mod spent;
pub mod stats;

use std::path::Path;
use std::sync::Arc;

use crate::backup::BackupActivity;
use crate::database::recovery::recheck;
use crate::disk::VfsLock;
use crate::disk::encryption::key::Secret;
use crate::error::Result;
use crate::host::Background;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::shard::environment::Durability;
use crate::shard::incarnation::begin_incarnation;
use crate::shard::{Shard, derived};
use crate::transaction::LockManager;

pub use background::Workers;
#[cfg(all(feature = "cluster", feature = "client"))]
pub(crate) use groups::GROUPS;
#[cfg(feature = "cluster")]
pub(crate) use groups::group_dir;
use groups::{Groups, Parent};
pub use opening::RecoveryReport;
pub use options::Options;
pub use proofs::keyring::{KeyPair, KeySource, Keyring};
use spent::Spent;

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
    pub(crate) workers: Arc<Mutex<Workers>>,
    /// The signing keys, which all groups share.
    keyring: proofs::keyring::SharedKeyring,
    /// The lock of the folder. `None` for a read-only database, and after the last handle is closed.
    lock: Arc<Mutex<Option<Box<dyn VfsLock>>>>,
    /// Number of handles of this database that are not closed. The last one closes the folder.
    handles: Arc<Mutex<usize>>,
    /// Locked while a handle is being closed.
    pub(crate) closing: Arc<Mutex<()>>,
    /// Whether it is read-only because the disk was full when an app opened it.
    is_full: bool,
    /// Whether this handle belongs to the server for local clients. It is not counted, and closing it does not close
    /// the folder.
    is_lent: bool,
    /// Whether a command has opened it. Commands that only read make no columns, so one that writes completes them.
    is_of_command: bool,
    /// The server for other processes that use the folder.
    serving: Arc<Mutex<Option<guests::Serving>>>,
    /// The secret that local clients must have, if every user can connect to their socket.
    guest_secret: Arc<Mutex<Option<Secret>>>,
    /// Whether this handle was closed.
    closed: AtomicBool,
    /// The options, if the database was opened read-only. Such a handle shows one state of the
    /// folder until [`Database::reopen`] is called.
    pub(crate) reopening: Option<Options>,
    /// The options, until the log of the Raft group has been applied.
    unfinished: Arc<Mutex<Option<Options>>>,
    /// The connection to the leader of the cluster.
    pub leader: leader::LeaderLink,
    /// The scheduled and the running backups.
    pub(crate) backup_activity: Arc<BackupActivity>,
    /// The size of the audit events of each tenant.
    pub(crate) audit_bytes: Arc<Spent>,
    /// The other groups, if this is group 0.
    pub(crate) groups: Arc<Groups>,
    /// Group 0, if this is another group.
    pub(crate) parent: Option<Parent>,
}

impl Database {
    /// Opens the database in `dir`.
    pub fn open(dir: &Path, options: &Options) -> Result<Arc<Database>> {
        let opened = recheck::open(dir, options)?;
        assert_eq!(opened.lock.is_none(), options.read_only, "exactly the writer locks the folder");
        let sharing = opened.crew.map(|crew| Options { crew: Some(crew), ..options.clone() });
        let options = sharing.as_ref().unwrap_or(options);
        let clock = options.host.clock.clone();
        let background = options.host.background;
        let locks = LockManager::new(clock, background);
        // The sealer does not run yet. Later it holds this lock while it writes the blocks of replayed records.
        let groups = opened.shard.sealer.lock().groups.clone();
        if !options.read_only {
            opened.shard.participant().attach_locks(Arc::new(locks.clone()))?;
        }
        let database = Arc::new(Database {
            shard: opened.shard,
            locks,
            recovery: opened.report,
            workers: Arc::default(),
            keyring: options.parent.as_ref().map(|it| it.keyring.clone()).unwrap_or_default(),
            lock: Arc::new(Mutex::new(opened.lock)),
            handles: Arc::new(Mutex::new(1)),
            closing: Arc::default(),
            is_full: options.is_full,
            is_lent: false,
            is_of_command: options.participant == guests::Participant::Command,
            serving: Arc::default(),
            guest_secret: Arc::default(),
            closed: AtomicBool::new(false),
            reopening: options.read_only.then(|| options.clone()),
            unfinished: Arc::new(Mutex::new(options.member.then(|| options.clone()))),
            leader: Default::default(),
            backup_activity: Arc::default(),
            audit_bytes: Arc::default(),
            groups: Groups::new(options),
            parent: options.parent.clone(),
        });
        if let Some(parent) = &options.parent {
            parent.note_shard(&database.shard);
        }
        database.archive().note_identity();
        if !options.read_only && !options.member {
            database.begin_work(options)?;
        }
        if !options.member {
            database.open_groups(&groups)?;
        }
        Ok(database)
    }

    /// Returns another handle of this database. The folder is closed with the last handle. Returns `None` if all are
    /// closed.
    pub fn share(&self) -> Option<Arc<Database>> {
        let mut handles = self.handles.lock();
        if *handles == 0 {
            return None;
        }
        *handles += 1;
        Some(self.another(false))
    }

    /// With `is_server_handle`, the handle is for the server that is stopped before the folder is closed.
    fn another(&self, is_lent: bool) -> Arc<Database> {
        Arc::new(Database {
            shard: self.shard.clone(),
            locks: self.locks.clone(),
            recovery: self.recovery.clone(),
            workers: self.workers.clone(),
            keyring: self.keyring.clone(),
            lock: self.lock.clone(),
            handles: self.handles.clone(),
            closing: self.closing.clone(),
            is_full: self.is_full,
            is_lent,
            is_of_command: self.is_of_command,
            serving: self.serving.clone(),
            guest_secret: self.guest_secret.clone(),
            closed: AtomicBool::new(false),
            reopening: self.reopening.clone(),
            unfinished: self.unfinished.clone(),
            leader: self.leader.clone(),
            backup_activity: self.backup_activity.clone(),
            audit_bytes: self.audit_bytes.clone(),
            groups: self.groups.clone(),
            parent: self.parent.clone(),
        })
    }

    /// Whether this process has handles that are not closed.
    #[cfg(feature = "client")]
    pub(crate) fn has_handles(&self) -> bool {
        *self.handles.lock() > 0
    }

    /// Whether clients continue with another process or node when this one ends. It does not know their open
    /// transactions.
    pub fn has_successors(&self) -> bool {
        self.is_lent || self.shard.is_replica()
    }

    /// Completes the opening of a cluster node, after the log of its group has been applied up to
    /// the end of the last run. Returns the recovery report.
    pub fn finish_opening(&self) -> Result<RecoveryReport> {
        let mut report = self.recovery.clone();
        let Some(options) = self.unfinished.lock().take() else { return Ok(report) };
        recovery::finish(&self.shard, &mut report)?;
        self.begin_work(&options)?;
        Ok(report)
    }

    /// Records that this node of a cluster has applied an entry that a leader has confirmed as the newest one since
    /// the node started. From now on, a file that is newer than the log is a fault.
    #[doc(hidden)]
    pub fn note_current(&self) {
        self.shard.opening.note_current();
    }

    /// Whether the opening is complete. Before that, the ledgers of a cluster node can contain effects of
    /// log entries that it has not applied again. It must not make a restart point then: the next
    /// opening would not wait for these entries.
    #[cfg(feature = "cluster")]
    pub(crate) fn has_caught_up(&self) -> bool {
        self.unfinished.lock().is_none()
    }

    /// Starts normal operation.
    fn begin_work(&self, options: &Options) -> Result<()> {
        assert!(!self.shard.opening.is_running(), "work begins after the replay of the log");
        // Complete the work that a restore or a crash has left.
        begin_incarnation(&self.shard)?;
        self.archive().note_identity();
        self.shard.rendering.render_at_opening(self.shard.context())?;
        // This looks for lost checkpoint files. A purge makes a restart point, after which all of them count as
        // durable.
        self.shard.signing.note_all_unsigned(&self.shard, self.recovery.created);
        self.shard.purges.finish(&self.shard)?;
        self.shard.removals.complete(&self.shard)?;
        options.later_retention.apply(&self.shard)?;
        self.keys().open(options)?;
        // Start the background jobs.
        if self.archive().is_used() {
            self.shard.jobs.use_archive(&self.shard);
        }
        if options.host.background == Background::Threads {
            if options.encrypts {
                self.encryptor().layer()?;
            }
            if options.is_in_memory && options.crew.is_none() {
                Workers::start_later(&self.workers, &self.shard, options.durability);
                return Ok(());
            }
            let encrypts = options.encrypts || encrypt::is_unfinished(&self.shard)?;
            let mut workers = self.workers.lock();
            *workers = Workers::start(&self.shard, options.durability, options.crew.as_ref())?;
            // If this fails, the database is closed, which stops the other threads.
            if encrypts {
                workers.encrypt()?;
            }
            if self.shard.jobs.uses_archive() {
                workers.archive()?;
            }
        }
        Ok(())
    }

    /// Returns `closed` after the database was closed.
    pub fn check_open(&self) -> Result<()> {
        self.scope().check_open()
    }

    /// Whether another process had the database open for writing when this handle was opened
    /// read-only. Records that the other process had not sealed are then not visible.
    pub fn is_beside_writer(&self) -> bool {
        self.shard.env.beside_writer
    }

    /// The current state of the folder. A read-only handle shows one state, so the database is
    /// opened again. A writable handle is always current and is returned itself.
    pub fn open_again(self: &Arc<Self>) -> Result<Arc<Database>> {
        self.check_open()?;
        match &self.reopening {
            Some(options) => Database::open(&self.shard.env.dir, options),
            None => Ok(self.clone()),
        }
    }

    /// Returns `read_only` if the database was opened read-only.
    pub fn check_writable(&self) -> Result<()> {
        self.scope().check_writable()
    }

    /// Ends all calls that wait for locks or for an index, with `closed`. A server does this before it waits for
    /// running calls, because the locks may belong to clients that can no longer release them.
    pub fn end_waits(&self) {
        self.locks.end_waits();
        self.shard.env.progress.notify();
    }

    /// Seals and signs pending records, removes erased documents, ends the log and releases the lock. If thousands of
    /// collections have changed, some work is left to the next open. A second call does nothing.
    /// While the database has other handles, this only syncs.
    pub fn close(&self) -> Result<()> {
        self.close_with(false)
    }

    /// Like [`Database::close`], but makes all ledgers durable, however many there are. Then the log is
    /// not needed any more.
    pub fn close_completely(&self) -> Result<()> {
        self.close_with(true)
    }

    fn close_with(&self, completely: bool) -> Result<()> {
        if self.closed.swap(true, Ordering::AcqRel) || self.is_lent {
            return Ok(());
        }
        let _closing = self.closing.lock();
        let is_last = {
            let mut handles = self.handles.lock();
            *handles -= 1;
            if *handles > 0 {
                // A server may have ended all waits before it closes its handle.
                self.locks.allow_waits();
            }
            *handles == 0
        };
        if !is_last {
            // The feeds of this handle end.
            self.shard.env.published.notify();
            return match self.shard.env.durability {
                Durability::Sync => Ok(()),
                Durability::Interval(_) | Durability::None => {
                    self.shard.sealer.sync_log_now(self.shard.context())
                }
            };
        }
        // Local clients use the database until here.
        let serving = self.serving.lock().take();
        drop(serving);
        self.end_waits();
        let groups = self.groups.close(completely);
        // A short run would otherwise end before the background thread has looked for expired records. In a cluster,
        // the next leader continues the expiry.
        let env = &self.shard.env;
        let expires = !env.read_only && !env.is_in_memory && !self.shard.is_replica();
        let expired = if expires { self.shard.run_expiry() } else { Ok(()) };
        let result = if self.shard.env.read_only { Ok(()) } else { self.close_writer(completely) };
        self.workers.lock().stop();
        self.shard.env.published.notify();
        if !self.shard.env.read_only && !self.shard.is_replica() {
            // Closing may have failed early.
            self.shard.end_writes();
        }
        // Languages with a garbage collector keep a closed handle for long.
        self.shard.env.pool.close_unused();
        *self.lock.lock() = None;
        result.and(groups).and(expired)
    }

    /// Whether the files are as a complete close has left them. Otherwise a crash may have left older
    /// versions of some files.
    pub(crate) fn is_untouched(&self) -> bool {
        self.shard.env.is_untouched
    }

    fn stop_workers(&self) {
        self.shard.env.stopping.request();
        self.workers.lock().stop();
        self.shard.env.stopping.withdraw();
    }

    fn close_writer(&self, completely: bool) -> Result<()> {
        let shard = &self.shard;
        if shard.env.is_in_memory {
            self.discard();
            return Ok(());
        }
        if self.unfinished.lock().is_some() {
            return Ok(());
        }
        shard.env.check_healthy()?;
        let deadline_us = || match completely {
            true => u64::MAX,
            false => shard.env.host.clock.monotonic_us() + CLOSING_STEP_US_MAX,
        };
        if shard.is_replica() {
            self.stop_workers();
            return shard.sealer.close_replica(shard, deadline_us());
        }
        shard.seal_all()?;
        self.stop_workers();
        shard.write_blocks()?;
        shard.signing.sign_unsigned(shard, deadline_us())?;
        // After the signatures, because this has no time limit, and the process may be killed.
        shard.removals.complete(shard)?;
        shard.tables.flush_at_close(shard, deadline_us())?;
        derived::make_at_close(shard, if self.is_of_command { u64::MAX } else { deadline_us() });
        shard.rendering.render_at_close(shard.context(), deadline_us())?;
        shard.sealer.close_log(shard, deadline_us())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Errors cannot be returned here. Acknowledged records are safe even if closing fails.
        let _ = self.close();
    }
}
