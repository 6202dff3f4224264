//! A batch of keys or values, sorted into their partitions. So a worker locks each partition once for the whole
//! batch, and its lookups stay within one small table for a while.

use parking_lot::Mutex;

use crate::error::Result;
use crate::query::aggregate::share::{PARTITIONS, Share};
use crate::query::set::ByteList;

/// The strings of a batch are read out of order, so they should stay in the processor's cache.
const BYTES_MAX: usize = 1 << 20;

/// Byte strings. Each has a partition and a *tag*, a number by which the caller finds its own data for the string.
pub(super) struct Scattered {
    pub strings: ByteList,
    owners: Vec<u32>,
    /// The positions of the strings of each partition.
    members: [Vec<u32>; PARTITIONS],
}

impl Default for Scattered {
    fn default() -> Self {
        let members = [const { Vec::new() }; PARTITIONS];
        Scattered { strings: ByteList::default(), owners: Vec::new(), members }
    }
}

impl Scattered {
    #[inline]
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        self.strings.bytes.len() >= BYTES_MAX
    }

    #[inline]
    pub fn owner(&self, at: usize) -> usize {
        self.owners[at] as usize
    }

    /// Ends the string that was appended to `strings`. Drops it unless `partition` returns its partition.
    #[inline]
    pub fn end(&mut self, owner: usize, partition: impl FnOnce(&[u8]) -> Option<usize>) {
        self.strings.end_if(|string| {
            let Some(partition) = partition(string) else { return false };
            self.members[partition].push(self.owners.len() as u32);
            self.owners.push(owner as u32);
            true
        });
    }

    pub fn clear(&mut self) {
        self.strings.clear();
        self.owners.clear();
        self.members.iter_mut().for_each(Vec::clear);
    }

    /// Calls `visit` for each partition of `share` that has strings: with its number, its locked content, and the
    /// positions of these strings. Partitions that other workers have locked come last.
    pub fn each_locked<T>(
        &self,
        partitions: &[Mutex<T>],
        share: Share,
        mut visit: impl FnMut(usize, &mut T, &[u32]) -> Result<()>,
    ) -> Result<()> {
        let mut busy = Vec::new();
        for number in share.partitions().filter(|number| !self.members[*number].is_empty()) {
            match partitions[number].try_lock() {
                Some(mut content) => visit(number, &mut *content, &self.members[number])?,
                None => busy.push(number),
            }
        }
        for number in busy {
            visit(number, &mut *partitions[number].lock(), &self.members[number])?;
        }
        Ok(())
    }
}
