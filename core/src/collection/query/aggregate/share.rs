//! Shares of the groups, and of the different values in them. If not all fit into memory, the records are read once for
//! each share. A hash assigns each group and each value to one share, so the results of the shares do not overlap.
//!
//! The first pass begins with everything. Whenever the memory is full, it drops one half of its share and leaves that half
//! to a later pass. So no pass is lost, and the sizes need not be known in advance.

use xxhash_rust::xxh3::xxh3_64;

/// The encodings whose hash ends with certain bits. The default has all.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Share {
    /// The number of bits that are compared.
    pub bits: u32,
    ending: u64,
}

impl Share {
    /// Whether the encoding belongs to this share.
    #[inline]
    pub fn has(self, encoded: &[u8]) -> bool {
        self.bits == 0 || xxh3_64(encoded) & ((1 << self.bits) - 1) == self.ending
    }
}

/// The share of the current pass, and those that are left.
#[derive(Debug, Default)]
pub(super) struct Shares {
    pub current: Share,
    left: Vec<Share>,
}

impl Shares {
    /// Leaves one half of the current share for later.
    pub fn halve(&mut self) {
        let Share { bits, ending } = self.current;
        self.left.push(Share { bits: bits + 1, ending: ending | (1 << bits) });
        self.current.bits += 1;
    }

    /// Goes to the next share. Returns false if none is left.
    pub fn advance(&mut self) -> bool {
        let next = self.left.pop();
        self.current = next.unwrap_or_default();
        next.is_some()
    }

    /// Whether the current share is the last one.
    pub fn is_last(&self) -> bool {
        self.left.is_empty()
    }
}
