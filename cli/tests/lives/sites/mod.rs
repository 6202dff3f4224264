//! The ways in which a database runs, on simulated disks and clocks.

mod bucket;
mod cluster;
#[allow(dead_code, reason = "the suite `cluster` uses all of it")]
#[path = "../../../../tests/tests/cluster/network.rs"]
mod network;
#[allow(dead_code, reason = "the suite `cluster` uses all of it")]
#[path = "../../../../tests/tests/cluster/runtime.rs"]
mod runtime;
mod single;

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

use crate::outcome::Outcome;

pub use bucket::{Bucket, Content, OBJECTS, PLACES, folder_of};
pub use single::Single;

/// The folder of the database on each machine.
pub const FOLDER: &str = "/db";
/// With an archive, a few records fill a segment.
const ARCHIVED_SEGMENT_BYTES: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Embedded,
    Server,
    Cluster,
}

/// A running database.
pub trait Site {
    /// The handle of a client.
    fn db(&self) -> Db;
    /// The handle of the process that takes the writes, for operations that need the folder.
    fn engine(&self) -> Db;
    /// The handles of all processes, in the order of [`Site::machines`].
    fn engines(&self) -> Vec<Db> {
        vec![self.engine()]
    }
    /// The address of a server.
    fn url(&self) -> Option<String> {
        None
    }
    fn machines(&self) -> Vec<Machine>;
    /// The position in [`Site::machines`] of the one that takes the writes.
    fn leading(&self) -> usize;
    /// Ends the process on one machine, runs `change`, and starts it again.
    fn restart(&mut self, at: usize, ending: Ending, change: Change<'_>) -> Outcome;
    /// Runs the background work that is due, and a round of expiry.
    fn work(&mut self) -> Outcome;
    /// Runs the background work that is due. Unlike [`Site::work`], this does not fail while the archive is away.
    fn run_jobs(&mut self) -> Outcome;
    /// Checks that the processes raise no alarm about their data.
    fn check_alarms(&mut self) -> Outcome;
}

pub type Change<'a> = &'a mut dyn FnMut(&mut Machine) -> Outcome;

/// Runs the database in [`FOLDER`] of a machine, or a new one. The nodes of a cluster get copies of it.
pub fn start(way: Way, machine: Machine) -> Outcome<Box<dyn Site>> {
    Ok(match way {
        Way::Embedded | Way::Server => Box::new(Single::start(machine, way)?),
        Way::Cluster => Box::new(cluster::Cluster::found(&machine)?),
    })
}

/// Lets the stopped node on `machine` continue as a cluster of its own. `erasures` is a file of erasures.
pub fn recover(machine: Machine, erasures: Option<&str>) -> Outcome<Box<dyn Site>> {
    Ok(Box::new(cluster::Cluster::recover(machine, erasures)?))
}

/// How a process ends.
#[derive(Clone)]
pub enum Ending {
    Close,
    Kill,
    PowerLoss(CrashMode, u64),
    /// It was killed earlier, when its disk and its bucket had this content.
    KilledAt(SimDisk, Option<Content>),
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ending::Close => f.write_str("closed, and opened again"),
            Ending::Kill => f.write_str("killed"),
            Ending::PowerLoss(mode, _) => write!(f, "power lost ({mode:?})"),
            Ending::KilledAt(..) => f.write_str("killed in the middle of this"),
        }
    }
}

/// A machine. Clones share its disk and its clock.
#[derive(Clone)]
pub struct Machine {
    pub disk: SimDisk,
    pub clock: SimClock,
    /// The numbers of the keys in its file of master keys, the newest last.
    pub masters: Vec<u8>,
    /// The seed of salts and ids. It differs for each process.
    pub seed: u64,
    /// The service with the objects of the archive, if the machine reaches one.
    pub bucket: Option<Bucket>,
    pub archive: ArchiveSettings,
}

/// A file of master keys with these numbers.
pub fn master_key(numbers: &[u8]) -> MasterKey {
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
            options = options.archive_stores(bucket.stores()).archive(self.archive.clone());
        }
        match self.masters.is_empty() {
            true => options,
            false => options.master_key(master_key(&self.masters)),
        }
    }

    /// Another machine with a copy of `disk`, and a clock of its own that shows `wall_us`. It reaches the same bucket.
    pub fn other(&self, disk: &SimDisk, wall_us: i64, seed: u64) -> Machine {
        let disk = disk.process_crash_image();
        let clock = SimClock::new(wall_us);
        disk.set_volume(seed);
        Machine { disk, clock, seed, ..self.clone() }
    }

    /// The same machine with a snapshot of its disk. The database cannot tell it from the original.
    pub fn snapshot(&self) -> Machine {
        Machine { disk: self.disk.process_crash_image(), ..self.clone() }
    }

    /// Deletes a folder durably, if it exists.
    pub fn remove_folder(&self, folder: &Path) -> Outcome {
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
    pub fn decrypted(&self, folder: &str) -> Outcome<SimDisk> {
        let disk = self.disk.process_crash_image();
        if self.masters.is_empty() {
            return Ok(disk);
        }
        let vfs = self.encryption_of(&disk);
        // A power loss can tear the key of a temporary file. Then its content is lost for everyone. The marker of a statement is
        // not synced either: it is empty, and the engine only lists it.
        for path in disk.files() {
            let is_unsynced = path.extension().is_some_and(|it| it == "tmp" || it == "statement");
            if is_unsynced && vfs.open(&path, FileAccess::Read).is_err() {
                disk.unlink(&path)?;
            }
        }
        Ok(SimDisk::load_from(&vfs, Path::new(folder))?)
    }

    /// A disk with the objects and remains of this database in [`OBJECTS`], as the engine reads them.
    pub fn decrypted_objects(&self) -> Outcome<SimDisk> {
        let vfs = (!self.masters.is_empty()).then(|| self.encryption_of(&SimDisk::new()));
        self.bucket.as_ref().map_or_else(|| Ok(SimDisk::new()), |it| it.own_files(vfs.as_ref()))
    }

    fn encryption_of(&self, disk: &SimDisk) -> EncryptedVfs {
        let random = Arc::new(SimRandom::new(0));
        EncryptedVfs::new(Arc::new(disk.clone()), random, master_key(&self.masters))
    }

    /// Ends the process unless it closes by itself. It cannot change the disk afterwards. Returns whether it was ended.
    fn cut(&mut self, ending: Ending) -> bool {
        let left = match ending {
            Ending::Close => return false,
            Ending::Kill => self.disk.process_crash_image(),
            Ending::PowerLoss(mode, seed) => self.disk.crash_image(mode, seed),
            Ending::KilledAt(disk, _) => disk,
        };
        let gone = std::mem::replace(&mut self.disk, left);
        gone.crash_at(gone.ops());
        true
    }
}
