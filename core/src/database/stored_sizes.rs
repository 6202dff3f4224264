//! The records and bytes of a collection that are still stored: all that were written, less the erased ones.
//!
//! An erasure states its number of records, but not their size. That is in the leaves of the records, which stay.
//! Each node reads them once after its start, a limited number in each second, and never from the archive. Until it
//! has read a leaf, the erased record is taken to have the average size.

use std::collections::HashMap;

use crate::collection::CollectionId;
use crate::database::other_groups::TenantUsage;
use crate::host::archive_bypass::try_without_archive;
use crate::host::locks::Mutex;
use crate::proof::{Erasures, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// The most leaves that are read in one second, for all collections together.
const LEAVES_PER_SECOND_MAX: u64 = 50_000;
const SECOND_US: u64 = 1_000_000;

/// Measures the collections of one group. The mutex is held while leaves are read.
#[derive(Debug, Default)]
pub struct StoredSizes(Mutex<Measurements>);

#[derive(Debug, Default)]
struct Measurements {
    /// Only collections with erased records.
    by_collection: HashMap<CollectionId, ErasedSize>,
    /// The leaves that may still be read until `budget_end_us`, a monotonic time.
    leaf_budget: u64,
    budget_end_us: u64,
}

/// The part of a collection's erased records whose size is known.
#[derive(Debug, Default)]
struct ErasedSize {
    /// The positions that were read, or cannot be read.
    visited: Positions,
    /// The number of erasures whose positions are all visited.
    visited_erasure_count: usize,
    records: u64,
    bytes: u64,
}

impl StoredSizes {
    /// The usage of one collection.
    pub fn usage_of(&self, shard: &Shard, view: &CollectionView) -> TenantUsage {
        let erasures = view.collection.erasures.load_full();
        if erasures.records == 0 {
            return TenantUsage {
                collections: 1,
                records: view.record_count,
                bytes: view.body_bytes,
            };
        }
        let mut measurements = self.0.lock();
        measurements.renew_budget(shard);
        let Measurements { by_collection, leaf_budget, .. } = &mut *measurements;
        let erased = by_collection.entry(view.collection.id).or_default();
        erased.read_new_leaves(view, &erasures, leaf_budget);
        let records = view.record_count.saturating_sub(erasures.records);
        // These are the stored records, and the erased ones of unknown size.
        let remaining_records = view.record_count.saturating_sub(erased.records).max(1);
        let remaining_bytes = view.body_bytes.saturating_sub(erased.bytes);
        let bytes =
            u128::from(remaining_bytes) * u128::from(records) / u128::from(remaining_records);
        TenantUsage { collections: 1, records, bytes: bytes as u64 }
    }
}

impl Measurements {
    /// Begins the next second if the last one is over, and forgets dropped collections.
    fn renew_budget(&mut self, shard: &Shard) {
        let now_us = shard.env.host.clock.monotonic_us();
        if now_us >= self.budget_end_us {
            self.budget_end_us = now_us + SECOND_US;
            self.leaf_budget = LEAVES_PER_SECOND_MAX;
            let state = shard.snapshot();
            self.by_collection.retain(|id, _| state.live_view(*id).is_some());
        }
    }
}

impl ErasedSize {
    fn read_new_leaves(&mut self, view: &CollectionView, erasures: &Erasures, budget: &mut u64) {
        if self.visited_erasure_count == erasures.leaves.len() || *budget == 0 {
            return;
        }
        let ledger = &view.collection.ledger;
        // A damaged ledger must not stop the writes of a tenant. `verify` reports it.
        let first_local_seq = ledger.archived_end_seq().unwrap_or(view.end_seq);
        let mut unvisited = erasures.positions.restricted_to(first_local_seq, u64::MAX);
        unvisited.remove(&self.visited);
        let mut reader = ledger.reader();
        let mut visited = Positions::default();
        for seq in unvisited.iter().take(*budget as usize) {
            visited.push_last(seq);
            let read = || match reader.read_leaf_without_body(seq)? {
                Some(leaf) => Ok(Some(leaf)),
                None => view.collection.try_read_leaf_without_body(seq),
            };
            match try_without_archive(read) {
                Some(Ok(Some(leaf))) if leaf.kind == LeafKind::Record => {
                    self.records += 1;
                    self.bytes += leaf.body_len;
                }
                // A run of erased records can contain the header of a block.
                Some(Ok(_)) => {}
                // The record keeps the average size.
                Some(Err(_)) | None => reader = ledger.reader(),
            }
        }
        if visited.count() == unvisited.count() {
            self.visited_erasure_count = erasures.leaves.len();
        }
        *budget -= visited.count();
        self.visited.add(&visited);
    }
}
