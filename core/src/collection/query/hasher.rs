//! The hasher of the maps that a query fills for each row. It is several times as fast as the standard one.

use std::hash::{BuildHasher, Hasher, RandomState};

/// XXH3 with a random seed for each map, because users choose the values. No result may depend on the order of such a map.
#[derive(Clone, Copy, Debug)]
pub(super) struct ValueHasher(u64);

impl Default for ValueHasher {
    fn default() -> Self {
        ValueHasher(RandomState::new().hash_one(0_u8))
    }
}

impl BuildHasher for ValueHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for ValueHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, self.0);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
