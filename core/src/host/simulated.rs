//! Time and randomness for tests. The clock moves only when the test moves it, and all random bytes
//! depend on one seed. The generator is part of this file, so a seed results in the same bytes on
//! every machine and with every version of the dependencies.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::thread::{Scope, ScopedJoinHandle};

use super::threads::{RealThreads, ThreadSpawner};
use super::{BackgroundMode, Clock, Host, Random};
use crate::disk::Vfs;
use crate::host::sync::Mutex;
use crate::host::sync::thread::JoinHandle;

impl Host {
    /// An environment that depends only on `seed`, `vfs` and `clock`. The caller runs background
    /// work.
    pub fn simulated(vfs: Arc<dyn Vfs>, clock: SimClock, seed: u64) -> Self {
        Host {
            vfs,
            clock: Arc::new(clock),
            random: Arc::new(SimRandom::new(seed)),
            background_mode: BackgroundMode::Manual,
            threads: Arc::new(RealThreads),
        }
    }
}

#[derive(Debug)]
struct ClockState {
    /// The time since the Unix epoch. A test can move it in both directions.
    wall_us: AtomicI64,
    /// The monotonic time, which does not advance during a simulated sleep.
    monotonic_us: AtomicU64,
    /// The total length of the simulated sleeps. The elapsed time includes it.
    suspended_us: AtomicU64,
}

/// A clock that only moves when a test moves it. Clones share their time.
#[derive(Clone, Debug)]
pub struct SimClock(Arc<ClockState>);

impl SimClock {
    /// A clock that shows `wall_us` microseconds since the Unix epoch, and zero monotonic time.
    pub fn new(wall_us: i64) -> Self {
        let state =
            ClockState { wall_us: wall_us.into(), monotonic_us: 0.into(), suspended_us: 0.into() };
        SimClock(Arc::new(state))
    }

    /// Sets only the wall clock, to any time.
    pub fn set_wall_us(&self, wall_us: i64) {
        self.0.wall_us.store(wall_us, Ordering::SeqCst);
    }

    /// Moves only the wall clock, forwards or backwards.
    pub fn advance_wall_us(&self, delta_us: i64) {
        self.0.wall_us.fetch_add(delta_us, Ordering::SeqCst);
    }

    /// Sets only the monotonic clock. An earlier time than now is ignored.
    pub fn set_monotonic_us(&self, monotonic_us: u64) {
        self.0.monotonic_us.fetch_max(monotonic_us, Ordering::SeqCst);
    }

    /// Moves only the monotonic clock.
    pub fn advance_monotonic_us(&self, delta_us: u64) {
        self.0.monotonic_us.fetch_add(delta_us, Ordering::SeqCst);
    }

    /// Moves both clocks.
    pub fn advance_us(&self, delta_us: u64) {
        self.advance_monotonic_us(delta_us);
        self.advance_wall_us(i64::try_from(delta_us).unwrap_or(i64::MAX));
    }

    /// Simulates a machine that sleeps: the monotonic clock stops, and the wall clock continues.
    pub fn simulate_suspend_us(&self, delta_us: u64) {
        self.0.suspended_us.fetch_add(delta_us, Ordering::SeqCst);
        self.advance_wall_us(i64::try_from(delta_us).unwrap_or(i64::MAX));
    }
}

impl Clock for SimClock {
    fn wall_us(&self) -> i64 {
        self.0.wall_us.load(Ordering::SeqCst)
    }

    fn monotonic_us(&self) -> u64 {
        self.0.monotonic_us.load(Ordering::SeqCst)
    }

    fn elapsed_with_sleep_us(&self) -> u64 {
        self.monotonic_us() + self.0.suspended_us.load(Ordering::SeqCst)
    }

    fn uptime_us(&self) -> Option<u64> {
        Some(self.elapsed_with_sleep_us())
    }

    fn boot_id(&self) -> Option<String> {
        Some("simulated".to_owned())
    }
}

/// The generator SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number generators",
/// OOPSLA 2014). For simulations only.
#[derive(Clone, Debug)]
pub struct SeededRng {
    /// The seed plus one fixed increment for each number that was drawn.
    state: u64,
}

impl SeededRng {
    /// The stream of `seed`.
    pub fn new(seed: u64) -> Self {
        SeededRng { state: seed }
    }

    /// The next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; zero if `bound` is zero. Its bias is below `bound / 2^64`.
    pub fn next_below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// True `count` times out of `total`, on average.
    pub fn chance(&mut self, count: u64, total: u64) -> bool {
        self.next_below(total) < count
    }

    /// Fills `bytes`.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// Random bytes that depend on a seed and the order of the calls. Clones share the stream.
#[derive(Clone, Debug)]
pub struct SimRandom(Arc<Mutex<SeededRng>>);

impl SimRandom {
    /// The stream of `seed`.
    pub fn new(seed: u64) -> Self {
        SimRandom(Arc::new(Mutex::new(SeededRng::new(seed))))
    }
}

impl Random for SimRandom {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill(bytes);
    }
}

/// Simulates the thread limit of a process: all threads after the first few fail to start.
#[derive(Debug)]
pub struct LimitedThreads(AtomicU64);

impl LimitedThreads {
    /// Allows `count` threads.
    pub fn new(count: u64) -> Self {
        LimitedThreads(count.into())
    }

    fn acquire_thread_slot(&self) -> io::Result<()> {
        let result = self
            .0
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |remaining| remaining.checked_sub(1));
        result.map(drop).map_err(|_| io::ErrorKind::WouldBlock.into())
    }
}

impl ThreadSpawner for LimitedThreads {
    fn start(&self, name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        self.acquire_thread_slot()?;
        RealThreads.start(name, body)
    }

    fn start_scoped<'scope>(
        &self,
        scope: &'scope Scope<'scope, '_>,
        name: &str,
        body: Box<dyn FnOnce() + Send + 'scope>,
    ) -> io::Result<ScopedJoinHandle<'scope, ()>> {
        self.acquire_thread_slot()?;
        RealThreads.start_scoped(scope, name, body)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn the_wall_clock_and_the_monotonic_clock_advance_separately_and_only_on_request() {
        let clock = SimClock::new(1_000);
        let shared = clock.clone();
        assert_eq!((clock.wall_us(), clock.monotonic_us()), (1_000, 0));
        shared.advance_us(5);
        assert_eq!((clock.wall_us(), clock.monotonic_us()), (1_005, 5));
        shared.set_wall_us(-7);
        shared.advance_wall_us(-3);
        shared.advance_monotonic_us(10);
        assert_eq!((clock.wall_us(), clock.monotonic_us()), (-10, 15));
    }

    #[test]
    fn monotonic_time_never_goes_back() {
        let clock = SimClock::new(0);
        clock.set_monotonic_us(100);
        clock.set_monotonic_us(50);
        assert_eq!(clock.monotonic_us(), 100);
    }

    #[test]
    fn the_same_seed_gives_the_same_bytes_for_ever() {
        let mut first = [0; 20];
        SimRandom::new(0).fill(&mut first);
        // The published first outputs of SplitMix64 from state zero.
        assert_eq!(first[..8], 0xe220_a839_7b1d_cdaf_u64.to_le_bytes());
        assert_eq!(first[8..16], 0x6e78_9e6a_a1b9_65f4_u64.to_le_bytes());
        let mut other = [0; 20];
        SimRandom::new(1).fill(&mut other);
        assert_ne!(first, other);
    }

    #[test]
    fn numbers_stay_below_their_bound() {
        let mut rng = SeededRng::new(3);
        assert!((0..1000).all(|_| rng.next_below(7) < 7));
        assert_eq!(rng.next_below(0), 0);
    }
}
