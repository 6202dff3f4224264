//! The keys of the block cache, and the kinds of data that they name. A piece is one cached byte string.

use std::hash::Hasher;

use bytes::Bytes;

/// The key of a cached piece: a file id from [`BlockCache::new_file_id`](super::BlockCache::new_file_id) and an offset
/// in that file.
pub type CacheKey = (u64, u64);

/// Memory per entry in addition to its bytes: key, hash table slot, reference count.
pub const ENTRY_OVERHEAD_BYTES: u64 = 96;

/// The memory that a piece needs in the cache.
pub fn weight_of(piece: &Bytes) -> u64 {
    piece.len() as u64 + ENTRY_OVERHEAD_BYTES
}

/// The number of kinds. Each has a pool, whose index is the number of the kind.
pub const POOL_COUNT: usize = CacheKind::Columns as usize + 1;

/// The lowest bits of a file id are its kind. So a lookup finds the kind without reading memory.
const KIND_BITS: u32 = 3;

/// What the pieces of a file contain. It determines their pool, and the cost of a miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheKind {
    /// The newest records of keys.
    Records,
    /// Frames, block heads and index pages of a ledger.
    Frames,
    /// Blocks, filter pages and indexes of tables.
    Tables,
    /// Half tiles of a Merkle tree.
    Tiles,
    /// Decoded parts of columns. They are large, and a query reads many of them in order.
    Columns,
}

impl CacheKind {
    /// The kind of the piece at `key`.
    #[inline]
    pub fn from_key(key: CacheKey) -> CacheKind {
        match key.0 % (1 << KIND_BITS) {
            0 => CacheKind::Records,
            1 => CacheKind::Frames,
            2 => CacheKind::Tables,
            3 => CacheKind::Tiles,
            _ => CacheKind::Columns,
        }
    }

    /// The id of the file with this number, if it has this kind.
    pub fn file_id(self, number: u64) -> u64 {
        number << KIND_BITS | self as u64
    }

    /// The estimated processor time that a miss of a piece costs, if its file is in the page cache. Only the ratios
    /// matter.
    pub fn miss_cost_ns(self, bytes: u64) -> u64 {
        match self {
            // The search in tables and ledger, and one frame.
            CacheKind::Records => 5000,
            // A system call, the checksum and LZ4.
            CacheKind::Frames | CacheKind::Tables => 1500 + bytes / 2,
            // Most tiles are on the lowest level, which is hashed from sixteen leaves.
            CacheKind::Tiles => 8000,
            CacheKind::Columns => 1500 + bytes * 3 / 2,
        }
    }
}

/// Hashes a [`CacheKey`] by folded multiplication. The default hasher protects against chosen keys,
/// but these keys are chosen by the engine. Its time would be wasted, because each lookup hashes
/// three keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheKeyHasher(u64);

impl Hasher for CacheKeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    #[inline]
    fn write_u64(&mut self, value: u64) {
        // An odd constant with evenly distributed bits: the golden ratio in 64 bits.
        let product = u128::from(self.0 ^ value) * u128::from(0x9e37_79b9_7f4a_7c15_u64);
        self.0 = (product as u64) ^ ((product >> 64) as u64).rotate_left(32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The hash of a key.
#[inline]
pub fn hash_cache_key(key: CacheKey) -> u64 {
    let mut hasher = CacheKeyHasher::default();
    hasher.write_u64(key.0);
    hasher.write_u64(key.1);
    hasher.finish()
}
