//! The entries of a map in memory, and their hashes. Many are hashed side by side, which is several times as fast.

use std::ops::Range;

use crate::proof::Hash;
use crate::proof::answer::hashes::{self, Masks, Secret, hash_all, secret_of};
use crate::proof::answer::{Amount, Entry, Totals};

/// Entries whose chains are hashed together. Their messages fit into the processor's first cache.
const CHAINS_AT_ONCE: usize = 256;

/// An entry without its value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// The position of the record.
    pub seq: u64,
    /// If the entry cancels a replaced record, the position of the next revision. Otherwise 0.
    pub by: u64,
    /// The amount of the record.
    pub amount: Amount,
    /// The secret that blinds the entry's hash, if it is derived from the salt of the record. An erasure removes
    /// such an entry. Before [`Batch::hash_chains`], it is the salt itself.
    pub blind: Option<Secret>,
    /// The hash chain over the bytes of the value, from the last to the first. So a proof can reveal only a prefix.
    pub chain: Hash,
}

/// A list of entries.
#[derive(Debug, Default)]
pub struct Batch {
    /// The values. Those of the next entry are appended here.
    pub bytes: Vec<u8>,
    items: Vec<(Range<u32>, Facts)>,
}

/// The running totals of some entries of an index map, and the hashes that hide them.
#[derive(Debug, Default)]
pub struct Counted {
    pub totals: Vec<Totals>,
    pub hidden: Vec<Hash>,
}

/// The state from which the running totals of a batch are computed.
pub(super) struct TotalsStart<'a> {
    /// The masks that hide the totals of the run.
    pub masks: &'a Masks,
    /// The position of the batch's first entry in the run.
    pub position: u64,
    /// The totals before this entry.
    pub totals: Totals,
}

impl Batch {
    /// Adds the entry whose value is in `bytes` from `start` on.
    pub fn end_entry(&mut self, start: usize, facts: Facts) {
        self.items.push((start as u32..self.bytes.len() as u32, facts));
    }

    /// Adds an entry.
    pub fn push(&mut self, value: &[u8], facts: Facts) {
        self.bytes.extend_from_slice(value);
        self.end_entry(self.bytes.len() - value.len(), facts);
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
        self.bytes.clear();
        self.items.clear();
    }

    /// The entry at `at`.
    pub fn get(&self, at: usize) -> (Entry<'_>, &Facts) {
        let (range, facts) = &self.items[at];
        (entry(&self.bytes, range, facts), facts)
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = (Entry<'_>, &Facts)> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// Sorts the entries.
    pub fn sort(&mut self) {
        let bytes = &self.bytes;
        let of = |at: &u32| entry(bytes, &self.items[*at as usize].0, &self.items[*at as usize].1);
        // An item is long, so it is moved only once.
        let mut order: Vec<u32> = (0..self.items.len() as u32).collect();
        order.sort_unstable_by(|a, b| of(a).cmp(&of(b)));
        self.items = order.into_iter().map(|at| self.items[at as usize].clone()).collect();
    }

    /// Replaces the salts by the blinding secrets of the map with `key`, and computes the hash chains.
    pub fn hash_chains(&mut self, key: &Secret) {
        for items in self.items.chunks_mut(CHAINS_AT_ONCE) {
            let salt = |facts: &Facts| facts.blind.unwrap_or_default();
            let blinds =
                hash_all(items.iter().map(|(_, it)| hashes::blind(key, &salt(it), it.seq, it.by)));
            let ends = items.iter_mut().zip(&blinds).map(|((_, facts), blind)| {
                facts.blind = facts.blind.map(|_| secret_of(blind));
                hashes::chain_end(&secret_of(blind), facts.seq, facts.by)
            });
            let mut chains = hash_all(ends);
            let mut open = Vec::from_iter(0..items.len());
            for done in 0.. {
                open.retain(|at| items[*at].0.len() > done);
                if open.is_empty() {
                    break;
                }
                let byte = |at: usize| self.bytes[items[at].0.end as usize - 1 - done];
                let linked =
                    hash_all(open.iter().map(|at| hashes::chain_link(byte(*at), &chains[*at])));
                open.iter().zip(linked).for_each(|(at, hash)| chains[*at] = hash);
            }
            items.iter_mut().zip(chains).for_each(|((_, facts), chain)| facts.chain = chain);
        }
    }

    /// The hashes of the entries in the tree of their run. Only an index map has running totals, and so
    /// `totals_start`.
    pub(super) fn leaf_hashes(&self, counting: Option<TotalsStart<'_>>) -> (Vec<Hash>, Counted) {
        let chains = self.items.iter().map(|(_, facts)| &facts.chain);
        let Some(TotalsStart { masks, position: first, totals: mut running }) = counting else {
            return (chains.copied().collect(), Counted::default());
        };
        let add = |(_, facts): &(_, Facts)| {
            // A sentinel counts nothing.
            running = facts.blind.map_or(running, |_| running.with(facts.amount, facts.by > 0));
            running
        };
        let totals: Vec<Totals> = self.items.iter().map(add).collect();
        let masks = hash_all((first..first + self.len() as u64).map(|at| masks.mask(at)));
        let hidden = hash_all(
            masks.iter().zip(&totals).map(|(mask, it)| hashes::totals(&secret_of(mask), it)),
        );
        let hashes = hash_all(chains.zip(&hidden).map(|(chain, it)| hashes::counted(chain, it)));
        (hashes, Counted { totals, hidden })
    }
}

fn entry<'b>(bytes: &'b [u8], range: &Range<u32>, facts: &Facts) -> Entry<'b> {
    Entry { value: &bytes[range.start as usize..range.end as usize], seq: facts.seq, by: facts.by }
}
