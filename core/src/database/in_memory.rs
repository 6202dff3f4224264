//! Databases in memory, for tests. The path `:memory:` opens a new one each time. Only its files are different
//! ([`MemoryVfs`]), so everything works as on a disk, and a backup goes to a real folder.
//!
//! Opening and closing take little time: nothing is synced, worker threads start with the first write, and closing
//! neither ends blocks nor signs them.

use std::path::Path;
use std::sync::Arc;

use crate::database::{Database, Options};
use crate::disk::encryption::EncryptedVfs;
use crate::disk::memory::MemoryVfs;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::shard::environment::Tuning;

/// The path that opens a new database in memory.
pub const IN_MEMORY_PATH: &str = ":memory:";
/// The folder of the database. Its parent is also in memory, because creating a database syncs the parent.
const MEMORY_FOLDER: &str = ":memory:/data";
/// Maximum memory for caches and buffers. The files are in memory already, and a log that is never replayed can be
/// short.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// Whether `path` opens a new database in memory.
pub fn is_in_memory(path: &Path) -> bool {
    path == Path::new(IN_MEMORY_PATH)
}

impl Options {
    /// Opens a new database in memory.
    pub(super) fn open_in_memory(&self) -> Result<Arc<Database>> {
        if !self.create_if_missing {
            let detail = "a database in memory is always new, so there is none to open";
            return Err(Error::new(Code::NotFound, detail));
        }
        let refusal_reason = match self {
            Options { read_only: true, .. } => {
                "cannot be opened read-only, because it is always new"
            }
            Options { is_cluster_member: true, .. } => "cannot belong to a cluster; name a folder",
            _ => return Database::open(Path::new(MEMORY_FOLDER), &self.with_memory_vfs()),
        };
        Err(Error::invalid(format!("a database in memory {refusal_reason}")))
    }

    /// These options, with the files of the database in memory.
    fn with_memory_vfs(&self) -> Options {
        let disk = &self.host.vfs;
        let disk = disk.encryption().map_or(disk, EncryptedVfs::inner).clone();
        let vfs = Arc::new(MemoryVfs::new(IN_MEMORY_PATH, disk));
        // Encryption remains in effect, because backups must be encrypted, too.
        let mut options = self.clone().host(Host { vfs, ..self.host.clone() });
        options.is_in_memory = true;
        if options.tuning.memory_bytes > MEMORY_BYTES_MAX && options.worker_pool.is_none() {
            options.tuning = Tuning::for_memory(MEMORY_BYTES_MAX);
        }
        options
    }
}

impl Database {
    /// Ends a database in memory. Nothing of it remains.
    pub(super) fn discard_in_memory(&self) {
        self.stop_workers();
        drop(self.shard.committer.lock_state().take_log());
        self.shard.env.free_memory();
    }
}
