//! Statistics of a database and of its collections. Each call returns one snapshot of counters that
//! are updated during normal operation.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::schedule::ScheduledBackups;
use crate::collection::name::is_reserved_name;
use crate::database::definitions::indexes::index_build_progress;
use crate::database::{Database, RecoveryReport};
use crate::error::Result;
use crate::shard::metrics::{CountedOp, EffortStats, OperationStats};
use crate::shard::open_transactions::TransactionStats;
use crate::shard::state::CollectionView;

/// Statistics of one collection.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
pub struct CollectionStats {
    /// Its name.
    pub collection: String,
    /// Number of keys.
    pub keys: u64,
    /// Records, all revisions.
    pub records: u64,
    /// Leaves of the Merkle log: records, headers and administrative leaves.
    pub leaves: u64,
    /// The growth of the collection.
    pub growth: GrowthStats,
    /// Sealed blocks in the ledger.
    pub blocks: u64,
    /// Records that are in no block yet.
    pub pending: u64,
    /// Bytes of all documents in canonical encoding.
    pub document_bytes: u64,
    /// Bytes of the ledger's files.
    pub ledger_bytes: u64,
    /// Bytes of the tables' files.
    pub table_bytes: u64,
    /// Table files.
    pub tables: u64,
    /// Bytes of the memtables, including those of the indexes.
    pub memtable_bytes: u64,
    /// Documents that passed the schema.
    pub validation_accepted: u64,
    /// Documents refused because they violated the schema.
    pub validation_rejected: u64,
    /// Calls and their duration, by operation.
    pub operations: BTreeMap<String, OperationStats>,
    /// Its indexes.
    pub indexes: Vec<IndexStats>,
}

/// The number of recent leaves, by their commit times.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct GrowthStats {
    /// Leaves of the last hour.
    pub leaves_last_hour: u64,
    /// Leaves of the last 24 hours.
    pub leaves_last_day: u64,
    /// Leaves of the last 30 days.
    pub leaves_last_month: u64,
}

impl GrowthStats {
    fn compute(view: &CollectionView, now_us: i64) -> Result<GrowthStats> {
        let leaves_in_last_hours = |hours: i64| {
            let from_us = now_us.saturating_sub(hours * 3_600_000_000);
            view.approximate_seq_at(from_us).map(|seq| view.end_seq - seq)
        };
        Ok(GrowthStats {
            leaves_last_hour: leaves_in_last_hours(1)?,
            leaves_last_day: leaves_in_last_hours(24)?,
            leaves_last_month: leaves_in_last_hours(30 * 24)?,
        })
    }
}

/// Statistics of one index.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct IndexStats {
    /// Its name.
    pub name: String,
    /// `building`, `ready` or `failed`.
    pub state: String,
    /// Entries.
    pub entries: u64,
    /// Bytes of its table files.
    pub bytes: u64,
    /// Queries that used it since the database was opened.
    pub uses: u64,
}

/// Statistics of a database.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, JsonSchema)]
pub struct DatabaseStats {
    /// Live collections.
    pub collections: u64,
    /// When acknowledged writes are synced: `sync`, `interval:<ms>` or `none`.
    pub durability: String,
    /// The implementation that hashes many messages with SHA-256, such as `avx512 (16 at once)`. It
    /// depends on the processor and determines the speed of loading and verifying. Empty if a
    /// server does not report it.
    #[serde(default)]
    pub sha256: String,
    /// Index of the last applied log entry.
    pub applied: u64,
    /// Bytes of the write-ahead log.
    pub log_bytes: u64,
    /// The memory budget.
    pub memory_bytes_max: u64,
    /// Bytes of cached blocks, part of the budget.
    pub cache_bytes: u64,
    /// Bytes of memtables, part of the budget.
    pub memtable_bytes: u64,
    /// Bytes of records that are not in the ledger yet, part of the budget.
    pub pending_bytes: u64,
    /// Reads served from the block cache.
    pub cache_hits: u64,
    /// Reads served from files.
    pub cache_misses: u64,
    /// Open files.
    pub open_files: u64,
    /// The largest number of level-0 tables in any collection or index. They accumulate when
    /// compaction is too slow, and each read may search all of them. Writes are slowed at 12 tables
    /// and blocked at 24.
    pub level0_tables_max: u64,
    /// Syncs of the log, and the bytes written to it.
    pub log_syncs: EffortStats,
    /// Memtables written as tables.
    pub flushes: EffortStats,
    /// Compactions of tables.
    pub compactions: EffortStats,
    /// Writes blocked because background work was too slow.
    pub stalls: EffortStats,
    /// Writes slowed because compaction was too slow.
    #[serde(default)]
    pub slowdowns: EffortStats,
    /// Open transactions, and the outcomes of the others since the database was opened.
    pub transactions: TransactionStats,
    /// Calls that wait for a lock now.
    #[serde(default)]
    pub waiting_for_locks: u64,
    /// How far commit times are ahead of the machine's clock, in milliseconds. Negative if the
    /// clock jumped ahead; commit times then follow slowly. Usually close to zero.
    #[serde(default)]
    pub times_ahead_ms: i64,
    /// By how many milliseconds expiry and purges are late, because the database doubts its clock.
    #[serde(default)]
    pub clock_doubt_ms: u64,
    /// Records that were erased because of their age, since the database was opened.
    #[serde(default)]
    pub expired_records: u64,
    /// Dropped collections that were purged after their retention time, since the database was opened.
    #[serde(default)]
    pub purged_collections: u64,
    /// The report of the last open.
    #[serde(default)]
    pub recovery: RecoveryReport,
    /// The scheduled backups of the server. Null if none are configured.
    #[serde(default)]
    pub backup: Option<ScheduledBackups>,
}

impl Database {
    /// Statistics of the whole database.
    pub fn stats(&self) -> Result<DatabaseStats> {
        self.check_open()?;
        let env = &self.shard.env;
        let (cache_hits, cache_misses) = env.cache.hits_and_misses();
        let state = self.shard.snapshot();
        let level0_tables =
            state.collections.values().map(|view| view.collection.level0_table_count());
        Ok(DatabaseStats {
            collections: state.ids_by_name.keys().filter(|name| !is_reserved_name(name)).count()
                as u64,
            durability: env.durability.to_string(),
            sha256: blockdb_sha256::description(),
            applied: state.applied_index,
            log_bytes: self.shard.log_bytes(),
            memory_bytes_max: env.tuning.memory_bytes,
            cache_bytes: env.cache.bytes(),
            memtable_bytes: env.memtable_memory.shard_bytes(),
            pending_bytes: env.pending_record_memory.shard_bytes(),
            cache_hits,
            cache_misses,
            open_files: env.file_pool.open_count() as u64,
            level0_tables_max: level0_tables.max().unwrap_or(0) as u64,
            log_syncs: env.metrics.log_syncs.stats(),
            flushes: env.metrics.flushes.stats(),
            compactions: env.metrics.compactions.stats(),
            stalls: env.metrics.stalls.stats(),
            slowdowns: env.metrics.slowdowns.stats(),
            transactions: self.shard.open_transactions.stats(),
            waiting_for_locks: self.locks.stats().waiting_owner_count as u64,
            times_ahead_ms: self.shard.clock_guard().commit_time_ahead_ms(),
            clock_doubt_ms: self.shard.purger.expiry_lag_ms(&self.shard),
            expired_records: self.shard.retention_stats.total().records,
            purged_collections: self.shard.retention_stats.total().collections,
            recovery: self.recovery.clone(),
            backup: self.backups().schedule_status(),
        })
    }
}

/// Statistics of one collection at `now_us`, in microseconds since the epoch.
pub fn collection_stats(view: &CollectionView, now_us: i64) -> Result<CollectionStats> {
    let collection = &view.collection;
    let apply_progress = *collection.progress.lock();
    let tables = collection.tables.load();
    let (validation_accepted, validation_rejected) =
        collection.operation_counters.validation_counts();
    let table_bytes: Vec<u64> = tables.tables().map(|table| table.meta().file_bytes).collect();
    Ok(CollectionStats {
        collection: view.descriptor.name.clone(),
        keys: view.readable_key_count(),
        records: view.record_count,
        leaves: view.end_seq,
        growth: GrowthStats::compute(view, now_us)?,
        blocks: collection.ledger.position().block_count,
        pending: apply_progress.next_seq - apply_progress.first_unsealed_seq,
        document_bytes: view.body_bytes,
        ledger_bytes: collection.ledger.bytes_on_disk(),
        table_bytes: table_bytes.iter().sum(),
        tables: table_bytes.len() as u64,
        memtable_bytes: tables.memtables().iter().map(|memtable| memtable.bytes()).sum::<u64>()
            + collection.indexes.load().iter().map(|index| index.memtable_bytes()).sum::<u64>(),
        validation_accepted,
        validation_rejected,
        operations: CountedOp::ALL
            .iter()
            .map(|operation| {
                (operation.as_str().to_owned(), collection.operation_counters.stats(*operation))
            })
            .collect(),
        indexes: view
            .descriptor
            .indexes
            .iter()
            .map(|index| {
                let build_progress = index_build_progress(view, index);
                IndexStats {
                    name: index.name.clone(),
                    state: index.state.as_str().to_owned(),
                    entries: build_progress.entry_count,
                    bytes: build_progress.bytes,
                    uses: build_progress.query_count,
                }
            })
            .collect(),
    })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use crate::{Db, doc};

    #[test]
    fn background_work_is_counted_with_its_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let before = db.stats().unwrap();
        // The key ranges of all tables overlap, so the tables must be merged.
        for round in 0..5 {
            for key in ["a", "z"] {
                events.insert((format!("{key}{round}"), doc! { "round": round })).unwrap();
            }
            db.rotate_memtable("events").unwrap();
            db.wait_until_idle().unwrap();
        }
        let stats = db.stats().unwrap();
        assert!(stats.log_syncs.count >= before.log_syncs.count + 10);
        assert!(stats.log_syncs.bytes > before.log_syncs.bytes);
        assert!(stats.flushes.count >= 5 && stats.flushes.bytes > 0, "{:?}", stats.flushes);
        assert!(stats.compactions.count > 0 && stats.compactions.bytes > 0, "{stats:?}");
        assert_eq!(stats.stalls.count, 0);
        assert_eq!(stats.sha256, blockdb_sha256::description());
    }
}
