//! The environment in production: the system's clocks and a strong random generator per thread.
//!
//! Random bytes come from ChaCha12, seeded by the operating system and seeded again every 64 KiB,
//! so a salt costs nanoseconds and threads never wait for each other. A forked child starts a new
//! stream when it opens a database, so the salts of parent and child differ.

#![allow(clippy::disallowed_methods)] // This file is where the system's clocks are read.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rand::rngs::{StdRng, SysRng};
use rand::{Rng, SeedableRng, TryRng};

use super::threads::RealThreads;
use super::{BackgroundMode, Clock, Host, Random};
use crate::disk::real::RealVfs;

/// Bytes generated from one seed. A seed needs a system call, whose cost is negligible for so many bytes.
const RESEED_BYTES: usize = 64 << 10;

impl Host {
    /// Real files, clocks and randomness; background work on own threads.
    pub fn real() -> Self {
        Host {
            vfs: Arc::new(RealVfs::new()),
            clock: Arc::new(RealClock::new()),
            random: Arc::new(RealRandom::new()),
            background_mode: BackgroundMode::Threads,
            threads: Arc::new(RealThreads),
        }
    }
}

static TEMPORARY_FOLDER: OnceLock<PathBuf> = OnceLock::new();

/// Sets the folder for temporary files of this process, unless it is set. Android has none that all apps can use.
pub fn set_temporary_folder(path: PathBuf) {
    TEMPORARY_FOLDER.get_or_init(|| path);
}

/// The folder for temporary files: `TMPDIR`, the one that was set, or that of the system.
pub fn temporary_folder() -> PathBuf {
    let configured = TEMPORARY_FOLDER.get().filter(|_| std::env::var_os("TMPDIR").is_none());
    configured.cloned().unwrap_or_else(std::env::temp_dir)
}

/// The system's wall and monotonic clocks.
#[derive(Clone, Copy, Debug)]
pub struct RealClock {
    start: Instant,
}

impl RealClock {
    /// A clock whose monotonic time starts now.
    pub fn new() -> Self {
        RealClock { start: Instant::now() }
    }
}

impl Default for RealClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for RealClock {
    fn wall_us(&self) -> i64 {
        let micros =
            |duration: std::time::Duration| i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
        match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since_epoch) => micros(since_epoch),
            Err(before_epoch) => -micros(before_epoch.duration()),
        }
    }

    fn monotonic_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    // `Instant` stands still while a Linux or Apple machine sleeps.
    #[cfg(unix)]
    fn elapsed_with_sleep_us(&self) -> u64 {
        let now = rustix::time::clock_gettime(SUSPEND_AWARE_CLOCK);
        now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
    }

    #[cfg(unix)]
    fn uptime_us(&self) -> Option<u64> {
        Some(self.elapsed_with_sleep_us())
    }

    // Apple's systems give apps no such id. There, only the readings of one process can be compared.
    #[cfg(unix)]
    fn boot_id(&self) -> Option<String> {
        static ID: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
            let random_id =
                |_| crate::text::hex(&<dyn Random>::random_bytes::<16>(&RealRandom::new()));
            std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_else(random_id)
        });
        Some(ID.trim().to_owned())
    }
}

/// The monotonic clock that also runs while the machine sleeps.
#[cfg(any(target_os = "linux", target_os = "android"))]
const SUSPEND_AWARE_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
const SUSPEND_AWARE_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

/// Cryptographically strong random bytes, one stream per thread.
#[derive(Clone, Copy, Debug)]
pub struct RealRandom {
    pid: u32,
}

impl RealRandom {
    /// A source for the process that calls this. After a fork the child makes its own.
    pub fn new() -> Self {
        RealRandom { pid: std::process::id() }
    }
}

impl Default for RealRandom {
    fn default() -> Self {
        Self::new()
    }
}

impl Random for RealRandom {
    fn fill(&self, bytes: &mut [u8]) {
        let result = THREAD_RANDOM_STREAM.try_with(|stream| {
            let mut stream = stream.borrow_mut();
            match &mut *stream {
                Some(stream) if stream.can_serve(self.pid, bytes.len()) => stream,
                stale => stale.insert(RandomStream::seeded()),
            }
            .fill(bytes);
        });
        // The thread is ending and has no stream any more, so these bytes come from the system.
        if result.is_err() {
            fill_from_os(bytes);
        }
    }

    fn fill_snapshot_safe(&self, bytes: &mut [u8]) {
        // A snapshot contains the streams of all threads. The system notices that it was restored.
        fill_from_os(bytes);
    }
}

thread_local! {
    static THREAD_RANDOM_STREAM: RefCell<Option<RandomStream>> = const { RefCell::new(None) };
}

struct RandomStream {
    generator: StdRng,
    pid: u32,
    bytes_until_reseed: usize,
}

impl RandomStream {
    fn seeded() -> Self {
        let mut seed = <StdRng as SeedableRng>::Seed::default();
        fill_from_os(&mut seed);
        RandomStream {
            generator: StdRng::from_seed(seed),
            pid: std::process::id(),
            bytes_until_reseed: RESEED_BYTES,
        }
    }

    // The process id is compared with the caller's, noted when its host was made, because asking
    // the system at every call would cost more than the bytes.
    fn can_serve(&self, pid: u32, byte_count: usize) -> bool {
        self.pid == pid && self.bytes_until_reseed >= byte_count.min(RESEED_BYTES)
    }

    fn fill(&mut self, bytes: &mut [u8]) {
        self.generator.fill_bytes(bytes);
        self.bytes_until_reseed = self.bytes_until_reseed.saturating_sub(bytes.len());
    }
}

/// Bytes from the operating system itself.
fn fill_from_os(bytes: &mut [u8]) {
    // Salts must never be guessable, so there is nothing to fall back to.
    SysRng.try_fill_bytes(bytes).expect("the operating system provides random bytes");
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn salt(random: &RealRandom) -> [u8; 16] {
        let mut salt = [0; 16];
        random.fill(&mut salt);
        salt
    }

    #[test]
    fn salts_do_not_repeat_within_or_across_threads() {
        let random = RealRandom::new();
        let generate_salts = move || (0..10_000).map(|_| salt(&random)).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| std::thread::spawn(generate_salts)).collect();
        let mut salts: Vec<_> = threads.into_iter().flat_map(|t| t.join().unwrap()).collect();
        salts.extend(generate_salts());
        let count = salts.len();
        salts.sort();
        salts.dedup();
        assert_eq!(salts.len(), count);
    }

    #[test]
    fn a_source_of_another_process_gets_another_stream() {
        let stream = RandomStream::seeded();
        assert!(stream.can_serve(std::process::id(), 16));
        assert!(!stream.can_serve(std::process::id() + 1, 16));
    }

    #[test]
    fn a_stream_is_seeded_again_when_used_up() {
        let mut stream = RandomStream::seeded();
        stream.fill(&mut vec![0; RESEED_BYTES - 8]);
        assert!(!stream.can_serve(stream.pid, 16));
        assert!(
            RandomStream::seeded().can_serve(stream.pid, 10 * RESEED_BYTES),
            "no endless reseeding"
        );
    }

    #[test]
    fn the_clocks_run_forward_from_this_century() {
        let clock = RealClock::new();
        assert!(clock.wall_us() > 1_700_000_000_000_000);
        let first = clock.monotonic_us();
        assert!(clock.monotonic_us() >= first);
        let first = clock.elapsed_with_sleep_us();
        assert!(first > 0 && clock.elapsed_with_sleep_us() >= first);
    }
}
