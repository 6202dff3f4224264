//! The options for opening a database.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive::{ArchiveSettings, ObjectStoreFactory};
use crate::database::Database;
use crate::database::background::WorkerPool;
use crate::database::groups::ParentGroup;
use crate::database::in_memory::is_in_memory;
use crate::database::local_clients::{LocalClientServer, ProcessKind};
use crate::database::proofs::keyring::KeySource;
use crate::database::restored::retention::PostRestoreRetention;
use crate::disk::encryption::{EncryptedVfs, MasterKey};
use crate::disk::reserve::DiskReserve;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::limits::MEMORY_BYTES_MIN;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::environment::{Durability, Tuning};

/// Options for opening a database. The defaults suit an embedded database on a server.
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) create_if_missing: bool,
    pub(crate) read_only: bool,
    /// The collections whose derived files the opening rebuilds. `None` for a normal opening.
    pub(crate) repair_scope: Option<RepairScope>,
    pub(crate) durability: Durability,
    pub(crate) tuning: Tuning,
    pub(crate) host: Host,
    pub(crate) log_name: Option<String>,
    pub(crate) key_source: KeySource,
    pub(crate) verifier_key: Option<String>,
    /// The file in which verified calls remember the last checkpoint of each log.
    pub(crate) checkpoint_state_file: Option<PathBuf>,
    /// How long to wait for the lock of the folder.
    pub(crate) lock_wait_ms: u64,
    pub(crate) should_seal_each_write: bool,
    /// Whether the database is opened as a node of a cluster.
    pub(crate) is_cluster_member: bool,
    /// Number of the Raft group that the folder belongs to.
    pub(crate) group_id: u32,
    pub(crate) should_encrypt: bool,
    /// Whether a read-only open expects that another process writes, even if the folder is not locked at this moment.
    pub(crate) assumes_external_writer: bool,
    /// The file of erasures that a restore applies.
    pub(crate) erasure_file: Option<Arc<str>>,
    /// The rules that the first opening after a restore adds.
    pub(crate) retention_after_restore: PostRestoreRetention,
    /// Whether a restore may use a state that lacks some groups.
    pub(crate) accepts_partial_restore: bool,
    /// See [`Options::backed_up_by`].
    pub(crate) backup_starter: Option<Arc<dyn crate::backup::schedule::BackupStarter>>,
    /// See [`Options::undo_removals`].
    pub(crate) undoes_removals: bool,
    /// See [`Options::rehearse`].
    pub(crate) is_rehearsal: bool,
    /// The number of nodes of the new cluster, if a restore keeps the groups.
    pub(crate) restore_cluster_node_count: Option<u32>,
    /// The settings of the archive. `None` for those in the folder.
    pub(crate) archive: Option<ArchiveSettings>,
    /// Opens the object stores of archives.
    pub(crate) store_factory: Option<Arc<dyn ObjectStoreFactory>>,
    /// Serves other processes that use the folder. `None` if the folder is for this process alone.
    pub(crate) local_client_server: Option<Arc<dyn LocalClientServer>>,
    /// The kind of this process, which decides how it shares a folder.
    pub(crate) process_kind: ProcessKind,
    /// Whether an app opens it (`mobile_app.rs`).
    pub(crate) is_mobile_app: bool,
    /// Whether an app opens it read-only, because the disk is full.
    pub(crate) is_disk_full: bool,
    /// The disk reserve, which the opening adds (`recovery/reserve_plan.rs`).
    pub(crate) disk_reserve: Option<Arc<DiskReserve>>,
    /// Whether the files of the database are in memory.
    pub(crate) is_in_memory: bool,
    /// Resources and worker threads for several databases; `None` if each has its own.
    pub(crate) worker_pool: Option<Arc<WorkerPool>>,
    /// Group 0, if the folder belongs to another group of a database.
    pub(crate) parent_group: Option<ParentGroup>,
}

impl Default for Options {
    fn default() -> Self {
        let options = Options {
            create_if_missing: true,
            read_only: false,
            repair_scope: None,
            durability: Durability::Sync,
            tuning: Tuning::for_memory(256 << 20),
            host: Host::real(),
            log_name: None,
            key_source: KeySource::Folder,
            verifier_key: None,
            checkpoint_state_file: None,
            lock_wait_ms: 0,
            should_seal_each_write: false,
            is_cluster_member: false,
            group_id: 0,
            should_encrypt: false,
            assumes_external_writer: false,
            erasure_file: None,
            retention_after_restore: PostRestoreRetention::default(),
            accepts_partial_restore: false,
            backup_starter: None,
            undoes_removals: false,
            is_rehearsal: false,
            restore_cluster_node_count: None,
            archive: None,
            store_factory: None,
            local_client_server: None,
            process_kind: ProcessKind::LibraryUser,
            is_mobile_app: false,
            is_disk_full: false,
            disk_reserve: None,
            is_in_memory: false,
            worker_pool: None,
            parent_group: None,
        };
        match MasterKey::of_environment() {
            Some(key) => options.master_key(key),
            None => options,
        }
    }
}

impl Options {
    /// The defaults: create if missing, `sync` durability, 256 MiB of memory.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether to create a missing database (default yes).
    pub fn create(mut self, create: bool) -> Self {
        self.create_if_missing = create;
        self
    }

    /// Change no files. Works on read-only media and while another process writes. Each read has all writes that were
    /// acknowledged before it (default no).
    pub fn read_only(mut self, read_only: bool) -> Self {
        self.read_only = read_only;
        self
    }

    /// When acknowledged writes are synced to disk (default: before they are acknowledged).
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// The total memory budget for caches, memtables and buffers, in MiB (default 256).
    pub fn memory_mb(self, memory_mb: u64) -> Self {
        self.tuning(Tuning::for_memory((memory_mb << 20).max(MEMORY_BYTES_MIN)))
    }

    /// All sizes individually, for tests and unusual deployments.
    pub fn tuning(mut self, tuning: Tuning) -> Self {
        self.tuning = tuning;
        match self.worker_pool {
            Some(_) => self.share_resources(),
            None => self,
        }
    }

    /// Lets all databases that are opened with clones of these options share one memory budget, one limit of open
    /// files, and three worker threads. Clones whose memory is changed later share other resources. The databases
    /// should be on one disk: a slow one delays the background work of all of them.
    ///
    /// ```
    /// # let folder = tempfile::tempdir()?;
    /// let options = blockdb::Options::new().memory_mb(64).share_resources();
    /// let north = options.open(folder.path().join("north"))?;
    /// let south = options.open(folder.path().join("south"))?;
    /// # north.close()?;
    /// # south.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn share_resources(mut self) -> Self {
        self.worker_pool = Some(Arc::new(WorkerPool::new(&self.tuning)));
        self
    }

    /// The environment: files, clock, randomness (default: those of the system).
    pub fn host(mut self, host: Host) -> Self {
        let master_key = self.host.vfs.encryption().map(EncryptedVfs::master_key_source);
        let is_encrypted = host.vfs.encryption().is_some();
        self.host = host;
        match master_key.filter(|_| !is_encrypted) {
            Some(master_key) => self.master_key(master_key),
            None => self,
        }
    }

    /// The master key of an encrypted database (default: [`MasterKey::of_environment`]). A new database is encrypted
    /// if there is a key. An existing one stays as it is until `blockdb encrypt`, or
    /// [`Db::encrypt`](crate::Db::encrypt), encrypts it.
    pub fn master_key(mut self, key: MasterKey) -> Self {
        let inner_vfs = match self.host.vfs.encryption() {
            Some(encryption) => encryption.inner().clone(),
            None => self.host.vfs.clone(),
        };
        self.host.vfs = Arc::new(EncryptedVfs::new(inner_vfs, self.host.random.clone(), key));
        self
    }

    /// The prefix of the origins of the database's logs, usually a domain of yours. The origin of a
    /// collection's log is `<name>/<database id>/<collection>`. The name is fixed when the database
    /// is created (default `blockdb.local`); opening it with another name fails.
    pub fn log_name(mut self, name: &str) -> Self {
        self.log_name = Some(name.to_owned());
        self
    }

    /// Where the signing keys are stored (default: in the database folder).
    pub fn keys(mut self, keys: KeySource) -> Self {
        self.key_source = keys;
        self
    }

    /// The keys that verified calls trust: one or more lines printed by `blockdb verifier-key`, or
    /// a file that contains them (default: `BLOCKDB_VERIFIER_KEY`).
    pub fn verifier_key(mut self, key: &str) -> Self {
        self.verifier_key = Some(key.to_owned());
        self
    }

    /// The file that stores the last checkpoint of each log, so that a rollback or a fork is also
    /// detected after a restart (default: `BLOCKDB_STATE`). Without a file, checkpoints are
    /// remembered until the database is closed.
    pub fn state(mut self, path: impl Into<PathBuf>) -> Self {
        self.checkpoint_state_file = Some(path.into());
        self
    }

    /// How long to wait, in milliseconds, while another process has the database open for writing (default 0: fail
    /// with `locked` at once). In a shared folder, this also limits the wait for a process that does not respond,
    /// which is a minute by default.
    pub fn wait_ms(mut self, wait_ms: u64) -> Self {
        self.lock_wait_ms = wait_ms;
        self
    }

    /// Whether to encrypt the files of an existing database while it is in use (default no). This needs a master key.
    pub fn encrypts(mut self, encrypts: bool) -> Self {
        self.should_encrypt = encrypts;
        self
    }

    /// Lets other processes use the folder at the same time. `blockdb_server::shared` provides the server.
    #[doc(hidden)]
    #[cfg(feature = "client")]
    pub fn shared_by(mut self, server: Arc<dyn LocalClientServer>) -> Self {
        self.local_client_server = Some(server);
        self
    }

    /// The kind of this process (default: a program).
    #[doc(hidden)]
    pub fn process_kind(mut self, process_kind: ProcessKind) -> Self {
        self.process_kind = process_kind;
        self
    }

    /// For a program that writes once and then closes the database: each write ends its block, which saves a sync.
    #[doc(hidden)]
    pub fn for_one_write(mut self) -> Self {
        self.should_seal_each_write = true;
        self
    }

    /// Opens the folder as a node of a cluster.
    #[cfg(feature = "cluster")]
    pub fn as_member(mut self) -> Self {
        self.is_cluster_member = true;
        self
    }

    /// The number of the Raft group that the folder belongs to (default 0).
    #[doc(hidden)]
    #[cfg(feature = "cluster")]
    pub fn group_number(mut self, group: u32) -> Self {
        self.group_id = group;
        self
    }

    /// Opens the database in `dir`, or a new one in memory if `dir` is `:memory:`.
    pub fn open_database(&self, dir: &Path) -> Result<Arc<Database>> {
        match is_in_memory(dir) {
            true => self.open_in_memory(),
            false => self.open_or_read_only_if_full(dir),
        }
    }
}

impl Durability {
    /// Parses `sync`, `interval:<ms>` or `none`.
    pub fn parse(text: &str) -> Result<Self> {
        let interval = text.strip_prefix("interval:").and_then(|ms| ms.parse().ok());
        match (text, interval) {
            ("sync", _) => Ok(Durability::Sync),
            ("none", _) => Ok(Durability::None),
            (_, Some(interval_ms)) if interval_ms > 0 => Ok(Durability::Interval(interval_ms)),
            _ => Err(Error::invalid(format!(
                "invalid durability {text:?}: use sync, interval:<ms> or none"
            ))),
        }
    }
}

impl std::fmt::Display for Durability {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Durability::Sync => f.write_str("sync"),
            Durability::Interval(interval_ms) => write!(f, "interval:{interval_ms}"),
            Durability::None => f.write_str("none"),
        }
    }
}
