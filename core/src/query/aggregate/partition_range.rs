//! Ranges of hash partitions. A hash assigns each group and each distinct value to a partition. If not all
//! partitions fit into memory, the records are read once for each range.
//!
//! The first pass begins with everything. Whenever the memory is full, it drops its last partitions and leaves them to
//! later passes. So no pass is lost, and the sizes need not be known in advance.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use crate::limits::AGGREGATE_PASSES_MAX;

/// The number of partitions. A pass has at least one.
pub(super) const PARTITION_COUNT: usize = AGGREGATE_PASSES_MAX as usize;

/// The partition of an encoding. The hash has no random seed, so a query needs the same passes each time. The only
/// group of an aggregation without keys is in the first partition, which is never dropped.
#[inline]
pub(super) fn partition_of(encoded: &[u8]) -> usize {
    if encoded.is_empty() { 0 } else { xxh3_64(encoded) as usize % PARTITION_COUNT }
}

/// The partitions of one pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionRange {
    start: usize,
    /// The number of partitions that fit into memory. The last range can have fewer.
    pub partitions_per_pass: usize,
}

impl PartitionRange {
    /// All partitions.
    pub const ALL: PartitionRange =
        PartitionRange { start: 0, partitions_per_pass: PARTITION_COUNT };

    /// The numbers of its partitions.
    pub fn partitions(self) -> Range<usize> {
        self.start..PARTITION_COUNT.min(self.start + self.partitions_per_pass)
    }

    /// Whether a partition belongs to this range.
    #[inline]
    pub fn contains(self, partition: usize) -> bool {
        partition.wrapping_sub(self.start) < self.partitions_per_pass
    }

    /// The first range of this width.
    pub fn first_of_same_width(self) -> PartitionRange {
        PartitionRange { start: 0, ..self }
    }

    /// The range after this one, if there is one. Partitions have similar sizes, so it has the same width.
    pub fn next(self) -> Option<PartitionRange> {
        let start = self.start + self.partitions_per_pass;
        (start < PARTITION_COUNT).then_some(PartitionRange { start, ..self })
    }

    /// This range without up to `count` partitions at its end. Returns `None` if it cannot shrink, because it
    /// would need too many passes together with `other`. An aggregation has one range for its groups and one for
    /// its distinct values.
    pub fn shrink(self, count: usize, other: PartitionRange) -> Option<PartitionRange> {
        let length = self.partitions().len();
        let width = length
            .saturating_sub(count.max(1))
            .max(PARTITION_COUNT.div_ceil(other.partitions_per_pass));
        (width < length).then_some(PartitionRange { partitions_per_pass: width, ..self })
    }
}
