//! A database on a simulated disk, which can crash at any moment and open again.

use std::sync::{Arc, LazyLock};

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::{CollectionOptions, Db, Options};

use super::writes::{COLLECTION, WARM_UP_COLLECTION};

/// A closed database with the empty collections. Copying it is faster than creating one.
static INITIAL_DISK: LazyLock<SimDisk> = LazyLock::new(|| {
    let machine = Machine::open(SimDisk::new());
    for name in [COLLECTION, WARM_UP_COLLECTION] {
        machine.db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap();
    }
    machine.db.close().unwrap();
    machine.disk.process_crash_image()
});

/// How a machine stops.
#[derive(Clone, Copy, Debug)]
pub enum Crash {
    /// The process is killed. All written bytes stay.
    Kill,
    /// The power fails. The seed selects the unsynced bytes that stay.
    PowerLoss { seed: u64 },
}

/// An open database and its disk. Time and threads are real.
pub struct Machine {
    pub db: Db,
    pub disk: SimDisk,
}

impl Machine {
    /// Opens a database whose collections are empty.
    pub fn start() -> Machine {
        Machine::open(INITIAL_DISK.process_crash_image())
    }

    fn open(disk: SimDisk) -> Machine {
        let host = Host { vfs: Arc::new(disk.clone()), ..Host::real() };
        Machine { db: Options::new().host(host).open("/db").unwrap(), disk }
    }

    /// Crashes, and opens the database again. Calls that still run on the former database cannot store anything.
    pub fn restart(&mut self, crash: Crash) {
        self.disk.crash_at_op(0);
        *self = Machine::open(match crash {
            Crash::Kill => self.disk.process_crash_image(),
            Crash::PowerLoss { seed } => self.disk.crash_image(CrashMode::LostSectors, seed),
        });
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.disk.crash_at_op(0);
        // Closing ends the threads of the database. It fails, because the disk has no power.
        let _ = self.db.close();
    }
}
