//! The end of a ledger. A restart point contains one position per collection. On open, everything
//! after it is removed, so the position alone determines how much of a ledger is durable.
//!
//! Encoding (100 bytes, little-endian): segment_number u32, offset u64, end_seq u64, block_count u64,
//! head_hash 32 bytes, segment_raw_bytes u64, record_count u64, key_count u64, body_bytes u64,
//! last_time_us i64.

use crate::disk::fields::impl_binary_field;
use crate::proof::Hash;

/// Limit for the segments of one ledger. At the default segment size this is 4 PiB. It limits how
/// much memory a damaged position can make a reader allocate.
const SEGMENTS_MAX: u32 = 1 << 24;

/// The durable end of a ledger (in a restart point) or its current end. The default is an empty
/// ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerPosition {
    /// Number of the last segment, starting at 1; 0 if there is none.
    pub segment_number: u32,
    /// The end of the blocks in that segment.
    pub offset: u64,
    /// The number of leaves, including block headers. This is the next sequence number.
    pub end_seq: u64,
    /// The number of blocks. This is the next block id.
    pub block_count: u64,
    /// Hash of the last block's header leaf; zeros if there is no block.
    pub head_hash: Hash,
    /// Uncompressed length of the last segment (encoded leaves and bodies). It determines when a
    /// new segment begins.
    pub segment_raw_bytes: u64,
    /// The number of records.
    pub record_count: u64,
    /// The number of records with revision 1, which is one per key.
    pub key_count: u64,
    /// Length of the bodies of all records, including erased ones.
    pub body_bytes: u64,
    /// The latest time of any leaf, in microseconds since 1970.
    pub last_time_us: i64,
}

impl_binary_field! {
    LedgerPosition {
        segment_number, offset, end_seq, block_count, head_hash, segment_raw_bytes, record_count, key_count, body_bytes,
        last_time_us
    }
}

impl LedgerPosition {
    /// Whether the numbers of a position that was read do not contradict each other.
    pub fn is_consistent(&self) -> bool {
        self.segment_number <= SEGMENTS_MAX
            && u64::from(self.segment_number) <= self.block_count
            && self.block_count <= self.end_seq
            && (self.segment_number == 0) == (self.block_count == 0)
    }
}
