//! The records for all engines: 16-byte keys and 256-byte values. They follow from the record number alone. Every run
//! can therefore be repeated, and every result checked without storing the written data.
//!
//! The first half of a value is pseudo-random and the second half repeats it. Compression then saves about as much as
//! with real documents. LevelDB's db_bench uses the same method with a ratio of 0.5.

pub const KEY_BYTES: usize = 16;
pub const VALUE_BYTES: usize = 256;
const RANDOM_BYTES: usize = VALUE_BYTES / 2;

/// A description for the report.
pub const DESCRIPTION: &str =
    "16-byte text keys, 256-byte values: 128 pseudo-random bytes, then the same 128 again";

pub type Key = [u8; KEY_BYTES];

/// One record.
#[derive(Clone)]
pub struct BenchRecord {
    pub key: Key,
    pub value: [u8; VALUE_BYTES],
}

/// The order in which keys are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyOrder {
    /// Microsecond timestamps of 16 digits, in ascending order.
    Ascending,
    /// Hexadecimal numbers, spread over the whole range.
    Random,
}

/// Returns record number `index`.
pub fn item(order: KeyOrder, index: u64) -> BenchRecord {
    BenchRecord { key: key(order, index), value: value(index) }
}

/// Returns the key of record number `index`. Different numbers give different keys.
pub fn key(order: KeyOrder, index: u64) -> Key {
    let mut key = [0; KEY_BYTES];
    let (mut rest, base, digits): (u64, u64, &[u8; 16]) = match order {
        KeyOrder::Ascending => (1_700_000_000_000_000 + 10 * index, 10, b"0123456789abcdef"),
        KeyOrder::Random => (mix_bits(index), 16, b"0123456789abcdef"),
    };
    for digit in key.iter_mut().rev() {
        *digit = digits[(rest % base) as usize];
        rest /= base;
    }
    key
}

/// Returns the value of record number `index`.
pub fn value(index: u64) -> [u8; VALUE_BYTES] {
    let mut value = [0; VALUE_BYTES];
    let mut state = mix_bits(index ^ 0x5eed);
    for word in value[..RANDOM_BYTES].as_chunks_mut::<8>().0 {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        *word = mix_bits(state).to_le_bytes();
    }
    value.copy_within(..RANDOM_BYTES, RANDOM_BYTES);
    value
}

/// Returns a checksum that depends on every byte of a value. The sums of many values are compared with the expected
/// ones, so that an engine cannot be fast by returning wrong data.
pub fn checksum(value: &[u8]) -> u64 {
    let (words, tail) = value.as_chunks();
    let tail_sum = tail.iter().fold(0, |sum, byte| sum * 257 + u64::from(*byte));
    words
        .iter()
        .fold(tail_sum, |sum: u64, word| sum.rotate_left(1).wrapping_add(u64::from_le_bytes(*word)))
}

/// A bijection of 64-bit numbers without a visible pattern (the finaliser of SplitMix64: Steele, Lea, Flood, "Fast
/// splittable pseudorandom number generators", OOPSLA 2014).
pub fn mix_bits(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// A repeatable sequence of record numbers below `bound`.
pub struct RandomIndexes {
    state: u64,
    bound: u64,
}

impl RandomIndexes {
    pub fn new(seed: u64, bound: u64) -> Self {
        Self { state: mix_bits(seed ^ 0x0dd5), bound: bound.max(1) }
    }
}

impl Iterator for RandomIndexes {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        Some(mix_bits(self.state) % self.bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn keys_are_text_of_one_length_and_all_different() {
        for order in [KeyOrder::Ascending, KeyOrder::Random] {
            let keys: HashSet<Key> = (0..10_000).map(|index| key(order, index)).collect();
            assert_eq!(keys.len(), 10_000);
            assert!(keys.iter().flatten().all(u8::is_ascii_alphanumeric));
        }
    }

    #[test]
    fn time_ordered_keys_grow_as_bytes() {
        assert!((0..10_000).all(|i| key(KeyOrder::Ascending, i) < key(KeyOrder::Ascending, i + 1)));
    }

    #[test]
    fn a_changed_byte_changes_the_checksum() {
        let good = value(7);
        for offset in 0..VALUE_BYTES {
            let mut bad = good;
            bad[offset] ^= 1;
            assert_ne!(checksum(&good), checksum(&bad));
        }
    }
}
