//! The statistics of collections for a monitoring system, in which each name is expensive.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::api::Db;
use crate::database::stats::CollectionStats;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The name for the sum of the smaller collections. No collection can have it.
const OTHER_COLLECTIONS_NAME: &str = "(others)";

/// The statistics of each of the largest collections, and the sum of the others.
pub fn largest_collection_stats(databases: &[Db], count_max: usize) -> Vec<CollectionStats> {
    let states: Vec<_> = databases.iter().map(|db| db.database().shard.snapshot()).collect();
    // While a collection moves, two replicas can show it for a moment.
    let mut by_name = BTreeMap::new();
    for (db, state) in databases.iter().zip(&states) {
        let live = state
            .ids_by_name
            .iter()
            .filter_map(|(name, id)| Some((name, (db, state.collections.get(id)?))));
        by_name.extend(live);
    }
    let mut views: Vec<(&Db, &CollectionView)> = by_name.into_values().collect();
    views.size_optimized_sort_by_key(|(_, view)| Reverse(view.record_count));
    let largest_count = count_max.min(views.len());
    let (largest, others) = views.split_at(largest_count);
    // Skips collections that were dropped in the meantime.
    let mut stats: Vec<CollectionStats> = largest
        .iter()
        .filter_map(|(db, view)| db.collection(&view.descriptor.name).stats().ok())
        .collect();
    if !others.is_empty() {
        stats.push(others.iter().fold(
            CollectionStats { collection: OTHER_COLLECTIONS_NAME.to_owned(), ..Default::default() },
            |sum, (_, view)| add_stats(sum, view),
        ));
    }
    stats
}

/// Adds the statistics of a collection that are known without reading files.
fn add_stats(mut sum: CollectionStats, view: &CollectionView) -> CollectionStats {
    let (accepted_count, rejected_count) = view.collection.operation_counters.validation_counts();
    sum.keys += view.key_count;
    sum.records += view.record_count;
    sum.document_bytes += view.body_bytes;
    sum.ledger_bytes += view.collection.ledger.bytes_on_disk();
    for table in view.collection.tables.load().tables() {
        sum.tables += 1;
        sum.table_bytes += table.meta().file_bytes;
    }
    sum.validation_accepted += accepted_count;
    sum.validation_rejected += rejected_count;
    for operation in CountedOp::ALL {
        let total = sum.operations.entry(operation.as_str().to_owned()).or_default();
        let counters = view.collection.operation_counters.stats(operation);
        total.count += counters.count;
        total.total_us += counters.total_us;
    }
    sum
}
