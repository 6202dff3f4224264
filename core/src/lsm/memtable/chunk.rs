//! A sorted array of entries that came in one batch, or a merge of several such arrays. It never
//! changes, so readers need no lock. Sorting and merging arrays reads memory in order, where each
//! insert into a skip list waits for a dozen cache misses.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{HEAD_BYTES, append_key, head_of};
use crate::lsm::{Boundary, Hit};

/// One entry. The head of its key is stored as in a node of the skip list.
#[derive(Clone, Copy, Debug)]
struct Slot {
    head: [u64; 2],
    rank: u64,
    seq: u64,
    key_bytes: u32,
    /// Start of the rest of the key in [`Chunk::tails`].
    tail_start: u32,
}

impl Slot {
    fn new(key: &[u8], rank: u64, seq: u64, tail_start: usize) -> Self {
        let key_bytes = key.len() as u32;
        let tail_start = tail_start as u32;
        Slot { head: head_of(key), rank, seq, key_bytes, tail_start }
    }

    /// The data that orders keys with equal heads: the length of the head, and the rest of the key.
    fn rest<'t>(&self, tails: &'t [u8]) -> (usize, &'t [u8]) {
        let key_bytes = self.key_bytes as usize;
        let start = self.tail_start as usize;
        let end = start + key_bytes.saturating_sub(HEAD_BYTES);
        (key_bytes.min(HEAD_BYTES), &tails[start..end])
    }
}

/// The part of a key that is not in its head.
fn tail_of(key: &[u8]) -> &[u8] {
    &key[key.len().min(HEAD_BYTES)..]
}

/// Compares the keys of two entries. Each is given with the tails that it refers to.
#[inline]
fn order_of_keys(a: &Slot, a_tails: &[u8], b: &Slot, b_tails: &[u8]) -> Ordering {
    a.head[0]
        .cmp(&b.head[0])
        .then_with(|| a.head[1].cmp(&b.head[1]))
        .then_with(|| a.rest(a_tails).cmp(&b.rest(b_tails)))
}

/// Compares two entries in table order.
#[inline]
fn order(a: &Slot, a_tails: &[u8], b: &Slot, b_tails: &[u8]) -> Ordering {
    order_of_keys(a, a_tails, b, b_tails).then_with(|| b.rank.cmp(&a.rank))
}

/// Sorted entries. While a chunk is filled, they have any order.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    slots: Vec<Slot>,
    tails: Vec<u8>,
}

impl Chunk {
    /// An empty chunk with memory for `entries` entries.
    pub fn with_capacity(entries: usize) -> Self {
        Chunk { slots: Vec::with_capacity(entries), tails: Vec::new() }
    }

    /// Whether a chunk can have this length of tails. Their positions have 32 bits.
    pub fn can_address(tail_bytes: usize) -> bool {
        tail_bytes <= u32::MAX as usize
    }

    /// Whether a key of this length can be added.
    pub fn has_space_for(&self, key_bytes: usize) -> bool {
        Chunk::can_address(self.tails.len() + key_bytes)
    }

    /// Adds an entry to a chunk that is not sorted yet. The caller has checked the space.
    pub fn push(&mut self, key: &[u8], rank: u64, seq: u64) {
        self.slots.push(Slot::new(key, rank, seq, self.tails.len()));
        self.tails.extend_from_slice(tail_of(key));
    }

    /// Sorts the entries. Entries that are sorted already take one pass.
    pub fn sort(&mut self) {
        let tails = &self.tails[..];
        self.slots.sort_unstable_by(|a, b| order(a, tails, b, tails));
    }

    /// Merges two sorted chunks. No entry may be in both.
    pub fn merge(older: &Chunk, newer: &Chunk) -> Self {
        let mut slots = Vec::with_capacity(older.len() + newer.len());
        let shift = older.tails.len() as u32;
        let mut taken = 0;
        for slot in &newer.slots {
            while taken < older.slots.len()
                && order(&older.slots[taken], &older.tails, slot, &newer.tails).is_lt()
            {
                slots.push(older.slots[taken]);
                taken += 1;
            }
            slots.push(Slot { tail_start: slot.tail_start + shift, ..*slot });
        }
        slots.extend_from_slice(&older.slots[taken..]);
        Chunk { slots, tails: [&older.tails[..], &newer.tails].concat() }
    }

    /// All entries of sorted chunks whose keys do not overlap, in ascending order.
    pub fn concat(chunks: &[Arc<Chunk>]) -> Self {
        let mut all = Chunk::with_capacity(chunks.iter().map(|chunk| chunk.len()).sum());
        all.tails.reserve_exact(chunks.iter().map(|chunk| chunk.tail_bytes()).sum());
        for chunk in chunks {
            let shift = all.tails.len() as u32;
            let moved = |slot: &Slot| Slot { tail_start: slot.tail_start + shift, ..*slot };
            all.slots.extend(chunk.slots.iter().map(moved));
            all.tails.extend_from_slice(&chunk.tails);
        }
        all
    }

    /// Whether all keys of a sorted chunk are less than those of `next`.
    pub fn ends_before(&self, next: &Chunk) -> bool {
        let ends = self.slots.last().zip(next.slots.first());
        ends.is_some_and(|(last, first)| {
            order_of_keys(last, &self.tails, first, &next.tails).is_lt()
        })
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// The total length of the key tails, which are stored outside the entries.
    pub fn tail_bytes(&self) -> usize {
        self.tails.len()
    }

    /// The memory of the entries.
    pub fn bytes(&self) -> u64 {
        (self.slots.len() * size_of::<Slot>() + self.tails.len()) as u64
    }

    /// Frees memory that was reserved for further entries. A sparse index has far fewer entries
    /// than the batch has records.
    pub fn shrink_to_fit(&mut self) {
        self.slots.shrink_to_fit();
        self.tails.shrink_to_fit();
    }

    /// The allocated memory.
    #[cfg(test)]
    pub fn allocated_bytes(&self) -> u64 {
        (self.slots.capacity() * size_of::<Slot>() + self.tails.capacity()) as u64
    }

    /// The number of entries before `boundary`.
    pub fn before(&self, boundary: &Boundary<'_>) -> usize {
        let wanted = Slot::new(boundary.key, boundary.rank, 0, 0);
        self.slots.partition_point(|slot| self.is_before(slot, &wanted, boundary))
    }

    /// Whether the first entry is before `boundary`.
    pub fn begins_before(&self, boundary: &Boundary<'_>) -> bool {
        let wanted = Slot::new(boundary.key, boundary.rank, 0, 0);
        self.slots.first().is_some_and(|slot| self.is_before(slot, &wanted, boundary))
    }

    /// Whether `entry` is before `boundary`, whose key and rank are also in `seek_key`.
    #[inline]
    fn is_before(&self, slot: &Slot, wanted: &Slot, boundary: &Boundary<'_>) -> bool {
        match order(slot, &self.tails, wanted, tail_of(boundary.key)) {
            Ordering::Less => true,
            Ordering::Equal => boundary.after,
            Ordering::Greater => false,
        }
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn newest(&self, key: &[u8], end_seq: u64) -> Option<Hit> {
        let start = self.before(&Boundary::before(key));
        let mut of_key = self.slots[start..].iter().take_while(|slot| self.has_key(slot, key));
        let newest = of_key.find(|slot| slot.seq < end_seq)?;
        Some(Hit { rank: newest.rank, seq: newest.seq })
    }

    /// The entry of `key` with `rank`, if its sequence number is below `end_seq`.
    pub fn exact(&self, key: &[u8], rank: u64, end_seq: u64) -> Option<Hit> {
        let slot = self.slots.get(self.before(&Boundary::at(key, rank)))?;
        let is_it = slot.rank == rank && slot.seq < end_seq && self.has_key(slot, key);
        is_it.then_some(Hit { rank, seq: slot.seq })
    }

    fn has_key(&self, slot: &Slot, key: &[u8]) -> bool {
        slot.key_bytes as usize == key.len()
            && slot.head == head_of(key)
            && slot.rest(&self.tails).1 == tail_of(key)
    }

    /// Rank and sequence number of the entry at index `index`.
    #[inline]
    pub fn hit(&self, at: usize) -> Option<Hit> {
        self.slots.get(at).map(|slot| Hit { rank: slot.rank, seq: slot.seq })
    }

    /// Appends the key of the entry at index `index` to `out`, if there is one.
    #[inline]
    pub fn append_key(&self, at: usize, out: &mut Vec<u8>) {
        if let Some(slot) = self.slots.get(at) {
            self.append_key_of(slot, out);
        }
    }

    /// All keys in order. A key occurs once for each of its ranks.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = Vec<u8>> {
        self.slots.iter().map(move |slot| {
            let mut key = Vec::with_capacity(HEAD_BYTES.max(slot.key_bytes as usize));
            self.append_key_of(slot, &mut key);
            key
        })
    }

    fn append_key_of(&self, slot: &Slot, out: &mut Vec<u8>) {
        let (head_bytes, tail) = slot.rest(&self.tails);
        append_key(slot.head, head_bytes, tail, out);
    }
}
