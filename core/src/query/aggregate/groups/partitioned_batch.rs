//! A batch of keys or values, sorted into their partitions. So a worker locks each partition once for the whole
//! batch, and its lookups stay within one small table for a while.

use crate::error::Result;
use crate::host::locks::Mutex;
use crate::query::aggregate::partition_range::{PARTITION_COUNT, PartitionRange};
use crate::query::byte_set::ByteStringList;

/// The strings of a batch are read out of order, so they should stay in the processor's cache.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Byte strings. Each has a partition and a *tag*, a number by which the caller finds its own data for the string.
pub(super) struct PartitionedBatch {
    pub strings: ByteStringList,
    tags: Vec<u32>,
    /// The positions of the strings of each partition.
    by_partition: [Vec<u32>; PARTITION_COUNT],
}

impl Default for PartitionedBatch {
    fn default() -> Self {
        let by_partition = [const { Vec::new() }; PARTITION_COUNT];
        PartitionedBatch { strings: ByteStringList::default(), tags: Vec::new(), by_partition }
    }
}

impl PartitionedBatch {
    #[inline]
    pub fn len(&self) -> usize {
        self.tags.len()
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        self.strings.bytes.len() >= BATCH_BYTES_MAX
    }

    #[inline]
    pub fn tag(&self, index: usize) -> usize {
        self.tags[index] as usize
    }

    /// Ends the string that was appended to `strings`. Drops it unless `partition` returns its partition.
    #[inline]
    pub fn finish_string(&mut self, tag: usize, partition: impl FnOnce(&[u8]) -> Option<usize>) {
        self.strings.finish_string_if(|string| {
            let Some(partition) = partition(string) else { return false };
            self.by_partition[partition].push(self.tags.len() as u32);
            self.tags.push(tag as u32);
            true
        });
    }

    pub fn clear(&mut self) {
        self.strings.clear();
        self.tags.clear();
        self.by_partition.iter_mut().for_each(Vec::clear);
    }

    /// Calls `visit` for each partition of `range` that has strings: with its number, its locked content, and the
    /// positions of these strings. Partitions that other workers have locked come last.
    pub fn for_each_locked<T>(
        &self,
        partitions: &[Mutex<T>],
        range: PartitionRange,
        mut visit: impl FnMut(usize, &mut T, &[u32]) -> Result<()>,
    ) -> Result<()> {
        let mut contended_partitions = Vec::new();
        for partition in
            range.partitions().filter(|partition| !self.by_partition[*partition].is_empty())
        {
            match partitions[partition].try_lock() {
                Some(mut content) => {
                    visit(partition, &mut *content, &self.by_partition[partition])?
                }
                None => contended_partitions.push(partition),
            }
        }
        for partition in contended_partitions {
            visit(partition, &mut *partitions[partition].lock(), &self.by_partition[partition])?;
        }
        Ok(())
    }
}
