//! Time, randomness and threads, as traits. So a test determines every timestamp and salt by one seed.
//! Wall time is used only for timestamps of records, through [`slewed_clock`], which does not follow jumps
//! of the clock. All waits and deadlines use the monotonic clock.

pub mod archive_bypass;
pub mod backoff;
pub mod batch_delay;
pub(crate) mod bugs;
pub mod call_timeout;
pub mod cancel;
pub mod key_generator;
pub mod locks;
pub mod memory;
pub mod non_blocking;
pub mod parallel;
pub mod real;
pub mod signing_command;
#[cfg(any(test, feature = "simulated"))]
pub mod simulated;
pub mod slewed_clock;
pub mod striped_counter;
pub mod supervision;
pub mod suspension;
pub mod sync;
pub mod threads;
pub mod trusted_clock;
pub mod warnings;

use std::fmt::Debug;
use std::sync::Arc;

use crate::disk::Vfs;

pub use threads::ThreadSpawner;

/// Wall and monotonic time.
pub trait Clock: Send + Sync + Debug {
    /// Microseconds since the Unix epoch, UTC. It can jump, so nothing depends on its order.
    fn wall_us(&self) -> i64;
    /// Microseconds since an arbitrary start. Never decreases.
    fn monotonic_us(&self) -> u64;
    /// Like [`Clock::monotonic_us`] with another start, and including the time in which the machine
    /// slept, if the system reports it.
    fn elapsed_with_sleep_us(&self) -> u64 {
        self.monotonic_us()
    }
    /// Microseconds since the machine started, if the system reports them. All processes see the same value.
    fn uptime_us(&self) -> Option<u64> {
        None
    }
    /// Names the start of [`Clock::elapsed_with_sleep_us`], if it is known. Only readings with the same name can be compared.
    fn boot_id(&self) -> Option<String> {
        None
    }
}

/// Unpredictable bytes: salts and identifiers.
pub trait Random: Send + Sync + Debug {
    /// Fills `bytes`. The real source is a cryptographically strong generator.
    fn fill(&self, bytes: &mut [u8]);
    /// Fills `bytes` for keys and nonces. They also differ between copies of this process, as when a virtual
    /// machine is restored to the same snapshot twice. This takes longer.
    fn fill_snapshot_safe(&self, bytes: &mut [u8]) {
        self.fill(bytes);
    }
}

impl dyn Random + '_ {
    /// Returns random bytes from [`Random::fill`].
    pub fn random_bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill(&mut bytes);
        bytes
    }
}

/// How background work runs: sealing, flushing, compaction, restart points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackgroundMode {
    /// On separate threads, as in production.
    Threads,
    /// Only when the caller runs a step, for reproducible tests.
    Manual,
}

/// The environment of one database.
#[derive(Clone, Debug)]
pub struct Host {
    /// Files and folders.
    pub vfs: Arc<dyn Vfs>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// How background work runs.
    pub background_mode: BackgroundMode,
    /// Starts threads for background work.
    pub threads: Arc<dyn ThreadSpawner>,
}
