//! A database on a simulated disk. Its whole environment is deterministic and follows from one seed.
//!
//! ```text
//!   Script ──steps──▶ SimSession ─calls─▶ Db on SimDisk ──before every operation──▶ CrashPoint
//!                        │                                                           │
//!                        └── AckHistory: acknowledged effects, calls in doubt ───────┤
//!                                                                                    ▼
//!                     oracle: opens the crash image of that moment, compares it with the AckHistory
//! ```
//!
//! A [`SimSession`](session::SimSession) runs steps one after the other on a single thread. Next to the engine it
//! maintains a simple [`DatabaseModel`](model::DatabaseModel) of the expected content. A
//! [`CrashPoint`](crash_points::CrashPoint) is the state of the disk before one operation, together with the history
//! up to then. Any number of crash images can be made from it.
//!
//! The [`oracle`] alone decides whether a recovered state is valid. With A for the acknowledged effects, U for the
//! unacknowledged ones and R for the recovered ones, it requires:
//!
//! - A ⊆ R ⊆ A ∪ U, and R is a prefix of the commit order;
//! - every batch and every transaction is complete;
//! - the chain verifies, and no known block header has changed;
//! - a second opening changes no byte.

pub mod campaign;
pub mod crash_images;
pub mod crash_points;
pub mod faults;
pub mod file_search;
pub mod full_disk;
pub mod history;
pub mod insert_outcomes;
pub mod log_corruption;
pub mod model;
pub mod oracle;
pub mod random_walk;
pub mod replica;
pub mod script;
pub mod session;
pub mod workloads;

use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::host::{Clock, Host};
use blockdb::{Code, Db, Durability, MasterKey, Options, Result, Tuning};

use self::history::AckHistory;

/// The folder of every simulated database.
pub const DB_DIR: &str = "/db";

/// The start time of simulated clocks: 2026-01-01, in microseconds since 1970.
const START_US: i64 = 1_767_225_600_000_000;

/// The environment of one simulated process.
#[derive(Clone, Debug)]
pub struct SimMachine {
    /// Its disk.
    pub disk: SimDisk,
    /// Its clock, which the session advances.
    pub clock: SimClock,
    /// Size limits of the engine.
    pub tuning: Tuning,
    /// The durability mode of the database.
    pub durability: Durability,
    /// The seed of salts and ids. It differs for each opening.
    pub seed: u64,
    /// The numbers of the master keys that may open the database. Empty if the process has none.
    pub master_keys: Vec<u8>,
}

impl SimMachine {
    /// Creates a machine with an empty disk.
    pub fn new(tuning: Tuning, durability: Durability, seed: u64) -> Self {
        let disk = SimDisk::new();
        let clock = SimClock::new(START_US);
        SimMachine { disk, clock, tuning, durability, seed, master_keys: Vec::new() }
    }

    /// Returns the same machine with another disk and other salts.
    pub fn with_disk(&self, disk: SimDisk, seed_variation: u64) -> Self {
        SimMachine { disk, seed: mix_seeds(self.seed, seed_variation), ..self.clone() }
    }

    /// Returns the same machine with its own clock, which may have jumped.
    pub fn with_own_jumping_clock(&self, seed: u64) -> Self {
        let jumps_us = [0, -3_600_000_000, 60_000_000, 315_360_000_000_000];
        let jump_us = jumps_us[(seed % 4) as usize];
        SimMachine { clock: SimClock::new(self.clock.wall_us() + jump_us), ..self.clone() }
    }

    /// Returns the same machine with the master keys that its database may have at that time.
    pub fn with_master_keys(&self, history: &AckHistory) -> Self {
        SimMachine { master_keys: history.master_key_numbers.clone(), ..self.clone() }
    }

    /// Returns the options with which this machine opens its database.
    pub fn options(&self) -> Options {
        self.options_with(self.master_keys.first().copied())
    }

    fn options_with(&self, master_key_number: Option<u8>) -> Options {
        let host = Host::simulated(Arc::new(self.disk.clone()), self.clock.clone(), self.seed);
        let options = Options::new().host(host).tuning(self.tuning.clone());
        let options = options.durability(self.durability);
        match master_key_number {
            Some(master_key_number) => options.master_key(master_key(master_key_number)),
            None => options,
        }
    }

    /// Opens the database for writing, and creates it if it is missing.
    pub fn open(&self) -> Result<Db> {
        self.open_with(|options| options)
    }

    /// Opens the database read-only.
    pub fn open_read_only(&self) -> Result<Db> {
        self.open_with(|options| options.read_only(true))
    }

    /// Opens the database with the first master key that is not refused.
    fn open_with(&self, adapt_options: impl Fn(Options) -> Options) -> Result<Db> {
        let mut master_keys = self.master_keys.iter().copied();
        loop {
            let options = adapt_options(self.options_with(master_keys.next()));
            match options.open(Path::new(DB_DIR)) {
                Err(error) if master_keys.len() > 0 && is_wrong_master_key(&error) => {}
                opened => return opened,
            }
        }
    }

    /// Returns all files and their content, except the lock file, which is always empty.
    pub fn files(&self) -> Vec<(String, Vec<u8>)> {
        let paths = self.disk.files().into_iter().filter(|path| !path.ends_with("LOCK"));
        paths.map(|path| (path.display().to_string(), self.disk.read_file(path))).collect()
    }
}

/// Returns the master key with this number.
pub fn master_key(number: u8) -> MasterKey {
    MasterKey::new(&STANDARD.encode([number; 32]))
}

/// Whether an error says that the master key is not the current one.
fn is_wrong_master_key(error: &blockdb::Error) -> bool {
    error.code() == Code::InvalidArgument && error.detail().contains("master key")
}

/// Limits so small that every mechanism runs within a few hundred records: log segments of 8 KiB, ledger segments of 4
/// KiB, memtables of 16 KiB, and tables of a few frames.
pub fn tiny_tuning() -> Tuning {
    let mut tuning = Tuning {
        file_handles_max: 24,
        log_bytes_max: 48 << 10,
        log_segment_bytes: 8 << 10,
        ledger_segment_bytes: 4 << 10,
        frame_bytes: 512,
        table_bytes_max: 4 << 10,
        flush_bytes_max: 16 << 10,
        close_flush_entries_min: 24,
        ..Tuning::for_memory(4 << 20)
    };
    // Tables of a few records are moved to deeper levels, as normal tables are.
    tuning.compaction.small_table_bytes = 256;
    tuning
}

/// Derives a number from two others.
pub fn mix_seeds(left: u64, right: u64) -> u64 {
    SeededRng::new(left ^ SeededRng::new(right).next_u64().rotate_left(17)).next_u64()
}

/// Derives a number from a word.
pub fn seed_from_name(word: &str) -> u64 {
    word.bytes().fold(7, |number, byte| mix_seeds(number, u64::from(byte)))
}
