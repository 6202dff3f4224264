//! Decides how the memory of the cache is divided among its pools. It only computes: the cache reports what the pools use
//! and miss, and applies the shares.

use super::key::POOLS;

/// A number of bytes for each pool.
pub type PerPool = [u64; POOLS];

/// Memory moves in steps of at least this part of the capacity, because each move locks all shards of two pools.
const STEPS: u64 = 256;

/// How fast the cache learns. With less, it follows a new workload late. With more, the shares swing, and each swing
/// evicts useful pieces.
const EARNED_BYTES_PER_NS: u64 = 2;

/// The shares of the pools. Their sum is the capacity.
#[derive(Debug)]
pub struct Division {
    shares: PerPool,
    /// The bytes that each pool has earned by missed hits, and has not received yet.
    earned: PerPool,
}

impl Division {
    /// Equal shares of `capacity`.
    pub fn new(capacity: u64) -> Division {
        let mut shares = [capacity / POOLS as u64; POOLS];
        shares[0] += capacity % POOLS as u64;
        Division { shares, earned: [0; POOLS] }
    }

    pub fn shares(&self) -> PerPool {
        self.shares
    }

    pub fn capacity(&self) -> u64 {
        self.shares.iter().sum()
    }

    /// The least memory that moves.
    pub fn step(&self) -> u64 {
        (self.capacity() / STEPS).max(1)
    }

    /// Notes a missed hit of `pool` that has cost `missed_ns`. If the pool has now missed more than another one by a
    /// step, it gets the difference from the pool that has missed least.
    pub fn reward(&mut self, pool: usize, missed_ns: u64) {
        self.earned[pool] += missed_ns * EARNED_BYTES_PER_NS;
        let givers = others(pool).filter(|other| self.shares[*other] > 0);
        let Some(giver) = givers.min_by_key(|other| self.earned[*other]) else {
            self.earned[pool] = 0;
            return;
        };
        // Only differences count. So a pool cannot save up what it has earned while all pools missed as much.
        let least = self.earned[giver].min(self.earned[pool]);
        self.earned = self.earned.map(|earned| earned.saturating_sub(least));
        if self.earned[pool] >= self.step() {
            let earned = std::mem::take(&mut self.earned[pool]);
            self.pass(giver, pool, earned.min(self.shares[giver]));
        }
    }

    /// Gives `pool` memory that other pools leave free, until it has `wanted` free bytes, or as many as they have.
    pub fn fill_up(&mut self, pool: usize, wanted: u64, used: &PerPool) {
        for _ in others(pool) {
            let free = self.free(used);
            let giver = others(pool).max_by_key(|other| free[*other]).expect("there are others");
            let bytes = free[giver].saturating_sub(free[pool]) / 2;
            // A pool that was just rewarded keeps its step.
            if free[pool] >= wanted || bytes < self.step() {
                return;
            }
            self.pass(giver, pool, bytes);
        }
    }

    /// Changes the capacity. A smaller one first takes free memory, and then the same fraction of each share.
    pub fn resize(&mut self, capacity: u64, used: &PerPool) {
        let excess = self.capacity().saturating_sub(capacity);
        let free = self.free(used);
        let all_free: u64 = free.iter().sum();
        for (share, free) in self.shares.iter_mut().zip(free) {
            *share -= scaled(free, excess.min(all_free), all_free);
        }
        let before = self.capacity();
        self.shares = self.shares.map(|share| scaled(share, capacity, before));
        self.shares[0] += capacity - self.capacity();
    }

    fn free(&self, used: &PerPool) -> PerPool {
        std::array::from_fn(|pool| self.shares[pool].saturating_sub(used[pool]))
    }

    fn pass(&mut self, giver: usize, pool: usize, bytes: u64) {
        self.shares[giver] -= bytes;
        self.shares[pool] += bytes;
    }
}

fn others(pool: usize) -> impl Iterator<Item = usize> {
    (0..POOLS).filter(move |other| *other != pool)
}

/// `bytes` times `part` / `whole`, rounded down. 0 if `whole` is 0.
fn scaled(bytes: u64, part: u64, whole: u64) -> u64 {
    (u128::from(bytes) * u128::from(part)).checked_div(whole.into()).unwrap_or(0) as u64
}
