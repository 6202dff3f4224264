//! Decides how the memory of the cache is divided among its pools. It only computes: the cache reports what the pools
//! use and miss, and applies the shares.

use super::key::POOL_COUNT;

/// A number of bytes for each pool.
pub type BytesPerPool = [u64; POOL_COUNT];

/// Memory moves in steps of at least this part of the capacity, because each move locks all shards of two pools.
const STEPS_PER_CAPACITY: u64 = 256;

/// How fast the cache learns. With less, it follows a new workload late. With more, the shares swing, and each swing
/// evicts useful pieces.
const EARNED_BYTES_PER_NS: u64 = 2;

/// The shares of the pools. Their sum is the capacity.
#[derive(Debug)]
pub struct PoolShares {
    shares: BytesPerPool,
    /// The bytes that each pool has earned and not received yet, or that it owes. Their sum is 0.
    balances: [i64; POOL_COUNT],
}

impl PoolShares {
    /// Equal shares of `capacity`.
    pub fn new(capacity: u64) -> PoolShares {
        let mut shares = [capacity / POOL_COUNT as u64; POOL_COUNT];
        shares[0] += capacity % POOL_COUNT as u64;
        PoolShares { shares, balances: [0; POOL_COUNT] }
    }

    pub fn shares(&self) -> BytesPerPool {
        self.shares
    }

    pub fn capacity(&self) -> u64 {
        self.shares.iter().sum()
    }

    /// The smallest amount of memory that moves between two pools.
    pub fn step_bytes(&self) -> u64 {
        (self.capacity() / STEPS_PER_CAPACITY).max(1)
    }

    /// Records a missed hit of `pool` that has cost `miss_cost_ns`. All other pools that have memory owe it equal parts
    /// of the reward. So a share grows if its pool misses more than the average. When a step is due, the largest
    /// debtor pays.
    pub fn reward_missed_hit(&mut self, pool: usize, miss_cost_ns: u64) {
        let shares = self.shares;
        let debtors = || other_pools(pool).filter(|other| shares[*other] > 0);
        let reward = miss_cost_ns * EARNED_BYTES_PER_NS;
        let Some(debt_per_pool) = reward.checked_div(debtors().count() as u64) else { return };
        for debtor in debtors() {
            // A pool never owes more than it has.
            let available = shares[debtor].saturating_add_signed(self.balances[debtor]);
            self.balances[debtor] -= debt_per_pool.min(available) as i64;
            self.balances[pool] += debt_per_pool.min(available) as i64;
        }
        while self.balances[pool] >= self.step_bytes() as i64 {
            let donor = other_pools(pool).min_by_key(|other| self.balances[*other]);
            let donor = donor.expect("there are others");
            // The balances add up to 0, so the donor has a debt. The part that exceeds its current share is
            // cancelled.
            let payment = self.balances[pool].min(-self.balances[donor]);
            self.balances[pool] -= payment;
            self.balances[donor] += payment;
            self.transfer(donor, pool, self.shares[donor].min(payment as u64));
        }
    }

    /// Gives `pool` memory that other pools leave free, until it has `free_bytes_target` free bytes, or as many as
    /// they have.
    pub fn grant_free_memory(&mut self, pool: usize, free_bytes_target: u64, used: &BytesPerPool) {
        for _ in other_pools(pool) {
            let free = self.free_bytes(used);
            let donor =
                other_pools(pool).max_by_key(|other| free[*other]).expect("there are others");
            let bytes = free[donor].saturating_sub(free[pool]) / 2;
            // A pool that was just rewarded keeps its step.
            if free[pool] >= free_bytes_target || bytes < self.step_bytes() {
                return;
            }
            self.transfer(donor, pool, bytes);
        }
    }

    /// Changes the capacity. A smaller one first takes free memory, and then the same fraction of each share.
    pub fn resize(&mut self, capacity: u64, used: &BytesPerPool) {
        let excess = self.capacity().saturating_sub(capacity);
        let free = self.free_bytes(used);
        let total_free: u64 = free.iter().sum();
        for (share, free) in self.shares.iter_mut().zip(free) {
            *share -= scaled(free, excess.min(total_free), total_free);
        }
        let old_capacity = self.capacity();
        self.shares = self.shares.map(|share| scaled(share, capacity, old_capacity));
        self.shares[0] += capacity - self.capacity();
    }

    fn free_bytes(&self, used: &BytesPerPool) -> BytesPerPool {
        std::array::from_fn(|pool| self.shares[pool].saturating_sub(used[pool]))
    }

    fn transfer(&mut self, donor: usize, pool: usize, bytes: u64) {
        self.shares[donor] -= bytes;
        self.shares[pool] += bytes;
    }
}

fn other_pools(pool: usize) -> impl Iterator<Item = usize> {
    (0..POOL_COUNT).filter(move |other| *other != pool)
}

/// `bytes * numerator / denominator`, rounded down. 0 if `denominator` is 0.
fn scaled(bytes: u64, numerator: u64, denominator: u64) -> u64 {
    (u128::from(bytes) * u128::from(numerator)).checked_div(denominator.into()).unwrap_or(0) as u64
}
