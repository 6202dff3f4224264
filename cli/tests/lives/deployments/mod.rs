//! The deployments in which a database runs, on simulated disks and clocks.

mod bucket;
mod cluster;
#[allow(dead_code, reason = "the suite `cluster` uses all of it")]
#[path = "../../../../tests/tests/cluster/network.rs"]
mod network;
#[allow(dead_code, reason = "the suite `cluster` uses all of it")]
#[path = "../../../../tests/tests/cluster/runtime.rs"]
mod runtime;
mod single_node;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::disk::encryption::EncryptedVfs;
use blockdb::internals::disk::if_exists::{if_exists, list_if_exists};
use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::disk::{FileAccess, Vfs};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SimClock, SimRandom};
use blockdb::{ArchiveSettings, Db, MasterKey, Options, Tuning};
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};

use crate::check_result::CheckResult;

pub use bucket::{Bucket, BucketContent, OBJECTS_FOLDER, STORE_URLS, database_folder_of};
pub use single_node::SingleNode;

/// The folder of the database on each machine.
pub const DB_FOLDER: &str = "/db";
/// With an archive, a few records fill a segment.
const ARCHIVED_SEGMENT_BYTES: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deployment {
    Embedded,
    Server,
    Cluster,
}

/// A running database.
pub trait RunningDatabase {
    /// The handle of a client.
    fn db(&self) -> Db;
    /// The handle of the process that takes the writes, for operations that need the folder.
    fn leader_db(&self) -> Db;
    /// The handles of all processes, in the order of [`RunningDatabase::machines`].
    fn node_dbs(&self) -> Vec<Db> {
        vec![self.leader_db()]
    }
    /// The address of a server.
    fn url(&self) -> Option<String> {
        None
    }
    fn machines(&self) -> Vec<Machine>;
    /// The position in [`RunningDatabase::machines`] of the one that takes the writes.
    fn leader_index(&self) -> usize;
    /// Ends the process on one machine, runs `change`, and starts it again.
    fn restart(
        &mut self,
        machine_index: usize,
        stop_mode: StopMode,
        change: MachineChange<'_>,
    ) -> CheckResult;
    /// Runs the background work that is due, and a round of expiry.
    fn run_expiry_and_jobs(&mut self) -> CheckResult;
    /// Runs the background work that is due. Unlike [`RunningDatabase::run_expiry_and_jobs`], this does not fail while the archive is away.
    fn run_jobs(&mut self) -> CheckResult;
    /// Checks that the processes raise no alarm about their data.
    fn check_alarms(&mut self) -> CheckResult;
}

pub type MachineChange<'a> = &'a mut dyn FnMut(&mut Machine) -> CheckResult;

/// Runs the database in [`DB_FOLDER`] of a machine, or a new one. The nodes of a cluster get copies of it.
pub fn start(deployment: Deployment, machine: Machine) -> CheckResult<Box<dyn RunningDatabase>> {
    Ok(match deployment {
        Deployment::Embedded | Deployment::Server => {
            Box::new(SingleNode::start(machine, deployment)?)
        }
        Deployment::Cluster => Box::new(cluster::Cluster::bootstrap(&machine)?),
    })
}

/// Lets the stopped node on `machine` continue as a cluster of its own. `erasures` is a file of erasures.
pub fn recover(machine: Machine, erasures: Option<&str>) -> CheckResult<Box<dyn RunningDatabase>> {
    Ok(Box::new(cluster::Cluster::recover(machine, erasures)?))
}

/// How a process ends.
#[derive(Clone)]
pub enum StopMode {
    Close,
    Kill,
    /// The second field is the seed that chooses which unsynced changes are lost.
    PowerLoss(CrashMode, u64),
    /// It was killed earlier, when its disk and its bucket had this content.
    KilledAt(SimDisk, Option<BucketContent>),
}

impl fmt::Display for StopMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopMode::Close => f.write_str("closed, and opened again"),
            StopMode::Kill => f.write_str("killed"),
            StopMode::PowerLoss(mode, _) => write!(f, "power lost ({mode:?})"),
            StopMode::KilledAt(..) => f.write_str("killed in the middle of this"),
        }
    }
}

/// A machine. Clones share its disk and its clock.
#[derive(Clone)]
pub struct Machine {
    pub disk: SimDisk,
    pub clock: SimClock,
    /// The numbers of the keys in its file of master keys, the newest last.
    pub master_key_numbers: Vec<u8>,
    /// The seed of salts and ids. It differs for each process.
    pub seed: u64,
    /// The service with the objects of the archive, if the machine reaches one.
    pub bucket: Option<Bucket>,
    pub archive_settings: ArchiveSettings,
}

/// A file of master keys with these numbers.
pub fn master_key_from_numbers(numbers: &[u8]) -> MasterKey {
    let lines: Vec<String> = numbers.iter().map(|number| STANDARD.encode([*number; 32])).collect();
    MasterKey::new(&lines.join("\n"))
}

impl Machine {
    /// The options of the next process.
    pub fn options(&mut self) -> Options {
        self.seed = mix_seeds(self.seed, 1);
        let host = Host::simulated(Arc::new(self.disk.clone()), self.clock.clone(), self.seed);
        let mut options = Options::new().host(host).tuning(tiny_tuning());
        if let Some(bucket) = &self.bucket {
            options = options
                .tuning(Tuning { ledger_segment_bytes: ARCHIVED_SEGMENT_BYTES, ..tiny_tuning() });
            options = options
                .archive_stores(bucket.store_factory())
                .archive(self.archive_settings.clone());
        }
        match self.master_key_numbers.is_empty() {
            true => options,
            false => options.master_key(master_key_from_numbers(&self.master_key_numbers)),
        }
    }

    /// Another machine with a copy of `disk`, and a clock of its own that shows `wall_us`. It reaches the same bucket.
    pub fn copy_with_disk(&self, disk: &SimDisk, wall_us: i64, seed: u64) -> Machine {
        let disk = disk.process_crash_image();
        let clock = SimClock::new(wall_us);
        disk.set_volume_id(seed);
        Machine { disk, clock, seed, ..self.clone() }
    }

    /// The same machine with a snapshot of its disk. The database cannot tell it from the original.
    pub fn with_disk_snapshot(&self) -> Machine {
        Machine { disk: self.disk.process_crash_image(), ..self.clone() }
    }

    /// Deletes a folder durably, if it exists.
    pub fn remove_folder(&self, folder: &Path) -> CheckResult {
        for entry in list_if_exists(&self.disk, folder)? {
            let path = folder.join(&entry.name);
            if entry.is_dir { self.remove_folder(&path)? } else { self.disk.unlink(&path)? }
        }
        if if_exists(self.disk.remove_dir(folder))?.is_some() {
            self.disk.sync_dir(folder.parent().expect("it is not the root"))?;
        }
        Ok(())
    }

    /// A disk with a folder as the engine reads it.
    pub fn decrypted_folder(&self, folder: &str) -> CheckResult<SimDisk> {
        let disk = self.disk.process_crash_image();
        if self.master_key_numbers.is_empty() {
            return Ok(disk);
        }
        let vfs = self.encrypted_vfs(&disk);
        // A power loss can tear the key of a temporary file. Then its content is lost for everyone. The marker of
        // a map commitment is not synced either: it is empty, and the engine only lists it.
        for path in disk.files() {
            let is_unsynced = path.extension().is_some_and(|it| it == "tmp" || it == "statement");
            if is_unsynced && vfs.open(&path, FileAccess::Read).is_err() {
                disk.unlink(&path)?;
            }
        }
        Ok(SimDisk::load_from(&vfs, Path::new(folder))?)
    }

    /// A disk with the objects and the incomplete uploads of this database in [`OBJECTS_FOLDER`], decrypted.
    pub fn decrypted_objects(&self) -> CheckResult<SimDisk> {
        let vfs =
            (!self.master_key_numbers.is_empty()).then(|| self.encrypted_vfs(&SimDisk::new()));
        self.bucket.as_ref().map_or_else(|| Ok(SimDisk::new()), |it| it.active_files(vfs.as_ref()))
    }

    fn encrypted_vfs(&self, disk: &SimDisk) -> EncryptedVfs {
        let random = Arc::new(SimRandom::new(0));
        EncryptedVfs::new(
            Arc::new(disk.clone()),
            random,
            master_key_from_numbers(&self.master_key_numbers),
        )
    }

    /// Ends the process unless it closes by itself. It cannot change the disk afterwards. Returns whether it was ended.
    fn crash_unless_closing(&mut self, stop_mode: StopMode) -> bool {
        let surviving_disk = match stop_mode {
            StopMode::Close => return false,
            StopMode::Kill => self.disk.process_crash_image(),
            StopMode::PowerLoss(mode, seed) => self.disk.crash_image(mode, seed),
            StopMode::KilledAt(disk, _) => disk,
        };
        let crashed_disk = std::mem::replace(&mut self.disk, surviving_disk);
        crashed_disk.crash_at_op(crashed_disk.op_count());
        true
    }
}
