//! The entries of a map in memory, and their hashes. A *map* is an index from which completeness proofs are made; it
//! consists of sorted *runs*. Many entries are hashed side by side, which is several times as fast. The *amount* of a
//! record is the value of the field that the map sums up.

use std::ops::Range;

use crate::proof::Hash;
use crate::proof::answer::hashes::{self, Masks, Secret, hash_all, truncate_to_secret};
use crate::proof::answer::{Amount, Entry, Totals};

/// Entries whose chains are hashed together. Their messages fit into the processor's first cache.
const HASH_BATCH_ENTRIES: usize = 256;

/// An entry without its value.
#[derive(Clone, Copy, Debug, Default)]
pub struct MapEntryMeta {
    /// The position of the record.
    pub seq: u64,
    /// If the entry cancels a replaced record, the position of the next revision. Otherwise 0.
    pub replaced_by: u64,
    /// The amount of the record.
    pub amount: Amount,
    /// The secret that blinds the entry's hash, if it is derived from the salt of the record. An erasure removes
    /// such an entry. Before [`MapEntryBatch::compute_hash_chains`], it is the salt itself.
    pub blinding: Option<Secret>,
    /// The hash chain over the bytes of the value, from the last to the first. So a proof can reveal only a prefix.
    pub chain_hash: Hash,
}

/// A list of entries.
#[derive(Debug, Default)]
pub struct MapEntryBatch {
    /// The values. Those of the next entry are appended here.
    pub value_bytes: Vec<u8>,
    items: Vec<(Range<u32>, MapEntryMeta)>,
}

/// The running totals of some entries of an index map, and the hashes that hide them.
#[derive(Debug, Default)]
pub struct RunningTotals {
    pub totals: Vec<Totals>,
    pub masked_hashes: Vec<Hash>,
}

/// The state from which the running totals of a batch are computed.
pub(super) struct RunningTotalsStart<'a> {
    /// The masks that hide the totals of the run.
    pub masks: &'a Masks,
    /// The position of the batch's first entry in the run.
    pub position: u64,
    /// The totals before this entry.
    pub totals: Totals,
}

impl MapEntryBatch {
    /// Adds the entry whose value is in `value_bytes` from `start` on.
    pub fn finish_entry(&mut self, start: usize, meta: MapEntryMeta) {
        self.items.push((start as u32..self.value_bytes.len() as u32, meta));
    }

    /// Adds an entry.
    pub fn push(&mut self, value: &[u8], meta: MapEntryMeta) {
        self.value_bytes.extend_from_slice(value);
        self.finish_entry(self.value_bytes.len() - value.len(), meta);
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.value_bytes.clear();
        self.items.clear();
    }

    /// The entry at `index`.
    pub fn get(&self, index: usize) -> (Entry<'_>, &MapEntryMeta) {
        let (range, meta) = &self.items[index];
        (entry_ref(&self.value_bytes, range, meta), meta)
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = (Entry<'_>, &MapEntryMeta)> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Sorts the entries.
    pub fn sort(&mut self) {
        let bytes = &self.value_bytes;
        let entry_at = |index: &u32| {
            entry_ref(bytes, &self.items[*index as usize].0, &self.items[*index as usize].1)
        };
        // An item is long, so it is moved only once.
        let mut order: Vec<u32> = (0..self.items.len() as u32).collect();
        order.sort_unstable_by(|a, b| entry_at(a).cmp(&entry_at(b)));
        self.items = order.into_iter().map(|index| self.items[index as usize].clone()).collect();
    }

    /// Replaces the salts by the blinding secrets of the map with `map_key`, and computes the hash chains.
    pub fn compute_hash_chains(&mut self, map_key: &Secret) {
        for items in self.items.chunks_mut(HASH_BATCH_ENTRIES) {
            let salt = |meta: &MapEntryMeta| meta.blinding.unwrap_or_default();
            let blindings = hash_all(items.iter().map(|(_, it)| {
                hashes::blinding_message(map_key, &salt(it), it.seq, it.replaced_by)
            }));
            let chain_ends = items.iter_mut().zip(&blindings).map(|((_, meta), blinding)| {
                meta.blinding = meta.blinding.map(|_| truncate_to_secret(blinding));
                hashes::chain_end_message(&truncate_to_secret(blinding), meta.seq, meta.replaced_by)
            });
            let mut chains = hash_all(chain_ends);
            let mut unfinished = Vec::from_iter(0..items.len());
            for hashed_bytes in 0.. {
                unfinished.retain(|index| items[*index].0.len() > hashed_bytes);
                if unfinished.is_empty() {
                    break;
                }
                let byte =
                    |index: usize| self.value_bytes[items[index].0.end as usize - 1 - hashed_bytes];
                let link_hashes = hash_all(
                    unfinished
                        .iter()
                        .map(|index| hashes::chain_link_message(byte(*index), &chains[*index])),
                );
                unfinished.iter().zip(link_hashes).for_each(|(index, hash)| chains[*index] = hash);
            }
            items.iter_mut().zip(chains).for_each(|((_, meta), chain)| meta.chain_hash = chain);
        }
    }

    /// The hashes of the entries in the tree of their run. Only an index map has running totals, and so
    /// `totals_start`.
    pub(super) fn leaf_hashes(
        &self,
        totals_start: Option<RunningTotalsStart<'_>>,
    ) -> (Vec<Hash>, RunningTotals) {
        let chains = self.items.iter().map(|(_, meta)| &meta.chain_hash);
        let Some(RunningTotalsStart {
            masks,
            position: first_position,
            totals: mut running_totals,
        }) = totals_start
        else {
            return (chains.copied().collect(), RunningTotals::default());
        };
        let accumulate = |(_, meta): &(_, MapEntryMeta)| {
            // A sentinel is an entry without a record, and so without a blinding secret. It adds nothing to the totals.
            running_totals = meta.blinding.map_or(running_totals, |_| {
                running_totals.with_entry(meta.amount, meta.replaced_by > 0)
            });
            running_totals
        };
        let totals: Vec<Totals> = self.items.iter().map(accumulate).collect();
        let masks = hash_all(
            (first_position..first_position + self.len() as u64)
                .map(|index| masks.mask_message(index)),
        );
        let masked_hashes = hash_all(
            masks
                .iter()
                .zip(&totals)
                .map(|(mask, it)| hashes::masked_totals_message(&truncate_to_secret(mask), it)),
        );
        // The hash of an entry joins its hash chain and its hidden totals.
        let hashes = hash_all(
            chains.zip(&masked_hashes).map(|(chain, it)| hashes::index_entry_message(chain, it)),
        );
        (hashes, RunningTotals { totals, masked_hashes })
    }
}

fn entry_ref<'b>(bytes: &'b [u8], range: &Range<u32>, meta: &MapEntryMeta) -> Entry<'b> {
    Entry {
        value: &bytes[range.start as usize..range.end as usize],
        seq: meta.seq,
        by: meta.replaced_by,
    }
}
