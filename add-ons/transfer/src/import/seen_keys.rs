//! The keys of all documents in an import, as hashes of eight bytes.

use blockdb::unstable::system::Host;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A set of keys. Another key is in it by chance with a probability of one in a hundred billion, if it has 100 million keys.
/// Each import has its own seed, so this does not happen to the same key again.
pub struct SeenKeys {
    seed: u64,
    hashes: Vec<u64>,
}

impl SeenKeys {
    pub fn new() -> Self {
        let seed = u64::from_le_bytes(Host::real().random.random_bytes());
        SeenKeys { seed, hashes: Vec::new() }
    }

    pub fn add(&mut self, key: &str) {
        self.hashes.push(xxh3_64_with_seed(key.as_bytes(), self.seed));
    }

    /// Sorts the keys. Returns how many of them occurred before.
    pub fn sort_and_count_duplicates(&mut self) -> usize {
        let count = self.hashes.len();
        self.hashes.sort_unstable();
        self.hashes.dedup();
        count - self.hashes.len()
    }

    /// Whether the key was added. The keys must be sorted.
    pub fn contains(&self, key: &str) -> bool {
        self.hashes.binary_search(&xxh3_64_with_seed(key.as_bytes(), self.seed)).is_ok()
    }
}
