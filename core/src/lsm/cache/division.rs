//! Decides how the memory of the cache is divided among its pools. It only computes: the cache reports what the pools
//! use and miss, and applies the shares.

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
    /// The bytes that each pool has earned and not received yet, or that it owes. Their sum is 0.
    balances: [i64; POOLS],
}

impl Division {
    /// Equal shares of `capacity`.
    pub fn new(capacity: u64) -> Division {
        let mut shares = [capacity / POOLS as u64; POOLS];
        shares[0] += capacity % POOLS as u64;
        Division { shares, balances: [0; POOLS] }
    }

    pub fn shares(&self) -> PerPool {
        self.shares
    }

    pub fn capacity(&self) -> u64 {
        self.shares.iter().sum()
    }

    /// The smallest amount of memory that moves between two pools.
    pub fn step(&self) -> u64 {
        (self.capacity() / STEPS).max(1)
    }

    /// Records a missed hit of `pool` that has cost `missed_ns`. All other pools that have memory owe it equal parts
    /// of the reward. So a share grows if its pool misses more than the average. When a step is due, the largest
    /// debtor pays.
    pub fn reward(&mut self, pool: usize, missed_ns: u64) {
        let shares = self.shares;
        let debtors = || others(pool).filter(|other| shares[*other] > 0);
        let reward = missed_ns * EARNED_BYTES_PER_NS;
        let Some(part) = reward.checked_div(debtors().count() as u64) else { return };
        for debtor in debtors() {
            // A pool never owes more than it has.
            let left = shares[debtor].saturating_add_signed(self.balances[debtor]);
            self.balances[debtor] -= part.min(left) as i64;
            self.balances[pool] += part.min(left) as i64;
        }
        while self.balances[pool] >= self.step() as i64 {
            let giver = others(pool).min_by_key(|other| self.balances[*other]);
            let giver = giver.expect("there are others");
            // The balances add up to 0, so the donor has a debt. The part that exceeds its current share is
            // cancelled.
            let due = self.balances[pool].min(-self.balances[giver]);
            self.balances[pool] -= due;
            self.balances[giver] += due;
            self.pass(giver, pool, self.shares[giver].min(due as u64));
        }
    }

    /// Gives `pool` memory that other pools leave free, until it has `free_bytes_target` free bytes, or as many as
    /// they have.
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

/// `bytes * numerator / denominator`, rounded down. 0 if `denominator` is 0.
fn scaled(bytes: u64, part: u64, whole: u64) -> u64 {
    (u128::from(bytes) * u128::from(part)).checked_div(whole.into()).unwrap_or(0) as u64
}
