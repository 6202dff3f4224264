//! Metrics of the engine, read at each scrape. A database can have many collections, and each label value is expensive
//! for monitoring systems. So only the largest collections have metrics of their own. The others are summed under a
//! name that no collection can have.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;
use blockdb::unstable::access::TenantUsage;
use blockdb::unstable::node::groups::add_group_stats;
use blockdb::unstable::{EffortStats, largest_collection_stats};
use blockdb::{CollectionStats, DatabaseStats};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeCounterValue, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::app::App;
use crate::config::Config;
use crate::health::monitor::pending_erasures;
use crate::node::groups::{self, RunningReplicas};
use crate::requests::access::TenantMetrics;

/// Reads the metrics from the engine.
#[derive(Debug)]
pub struct EngineCollector {
    /// Gives the statistics of group 0, the tenants and the number of panics.
    pub app: App,
    /// The configuration in force. Each scrape reads `metrics.collections_max` from it.
    pub config: Arc<ArcSwap<Config>>,
    /// The further groups of this node, whose statistics are added.
    pub replicas: RunningReplicas,
}

impl Collector for EngineCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = MetricWriter(encoder);
        let panics = self.app.panic_count.load(Ordering::Relaxed);
        writer.write_counter("panics", "Requests that ended in a panic", panics)?;
        let skipped = self.app.skipped_record_count.load(Ordering::Relaxed);
        let help =
            "Records of imports over HTTP and of OTLP that were refused in a successful request";
        writer.write_counter("skipped_records", help, skipped)?;
        // A closed database has no statistics.
        let Ok(mut total) = self.app.unrestricted_engine.stats() else { return Ok(()) };
        let databases = groups::all_databases(&self.app.db, &self.replicas);
        let mut stats_by_group = vec![("0".to_owned(), total.clone())];
        for db in &databases[1..] {
            let Ok(group_stats) = db.database().stats() else { continue };
            add_group_stats(&mut total, &group_stats);
            stats_by_group.push((db.database().status().group.to_string(), group_stats));
        }
        self.write_database(&mut writer, &total)?;
        let pending_removals = pending_erasures::total_pending_removals(&databases);
        let help = "Collections and logs whose files may still contain erased documents";
        writer.write_gauge("removals_waiting", help, pending_removals.count)?;
        let help = "How long the oldest removal of erased documents has waited";
        writer.write_gauge("removal_wait_seconds", help, pending_removals.oldest_age_ms / 1000)?;
        write_group_counters(&mut writer, &stats_by_group, databases.len() > 1)?;
        self.write_tenants(&mut writer)?;
        let count_max = self.config.load().metrics.collections_max as usize;
        write_collections(&mut writer, &largest_collection_stats(&databases, count_max))
    }
}

impl EngineCollector {
    fn write_database(&self, writer: &mut MetricWriter<'_>, stats: &DatabaseStats) -> fmt::Result {
        writer.write_gauge("collections", "Live collections", stats.collections)?;
        writer.write_gauge("log_bytes", "Size of the write-ahead log", stats.log_bytes)?;
        writer.write_gauge("memory_bytes_max", "The memory budget", stats.memory_bytes_max)?;
        writer.write_gauge("cache_bytes", "Bytes in the block cache", stats.cache_bytes)?;
        writer.write_gauge("memtable_bytes", "Bytes in memtables", stats.memtable_bytes)?;
        let help = "Bytes of records that are not in the ledger yet";
        writer.write_gauge("pending_bytes", help, stats.pending_bytes)?;
        writer.write_counter(
            "cache_hits",
            "Reads that the block cache served",
            stats.cache_hits,
        )?;
        writer.write_counter(
            "cache_misses",
            "Reads that the block cache missed",
            stats.cache_misses,
        )?;
        writer.write_gauge("open_files", "Open files", stats.open_files)?;
        let help = "Most tables on level 0 of one collection or index";
        writer.write_gauge("level0_tables_max", help, stats.level0_tables_max)?;
        let help = "Milliseconds by which commit times are ahead of the clock";
        writer.write_signed_gauge("times_ahead_ms", help, stats.times_ahead_ms)?;
        let help = "Milliseconds by which expiry is late, because the clock is doubted";
        writer.write_gauge("clock_doubt_ms", help, stats.clock_doubt_ms)?;
        let help = "Records that were erased because of their age";
        writer.write_counter("expired_records", help, stats.expired_records)?;
        let help = "Dropped collections that were purged after their retention time";
        writer.write_counter("purged_collections", help, stats.purged_collections)?;
        writer.write_gauge(
            "waiting_for_locks",
            "Calls that wait for a lock",
            stats.waiting_for_locks,
        )?;
        writer.write_gauge("transactions_open", "Open transactions", stats.transactions.active)?;
        if let Ok(Some(free)) = self.app.unrestricted_engine.free_bytes() {
            writer.write_gauge("disk_free_bytes", "Free disk space for the database", free)?;
        }
        Ok(())
    }

    fn write_tenants(&self, writer: &mut MetricWriter<'_>) -> fmt::Result {
        let authenticator = &self.app.authenticator;
        let database = &self.app.unrestricted_engine;
        // If the registry cannot be read, every request fails with that error.
        let Ok(access_table) = authenticator.registry().table() else { return Ok(()) };
        let tenants: Vec<_> = access_table
            .tenants()
            .map(|tenant| {
                (tenant, tenant.usage(database), authenticator.tenant_limiter.counts(&tenant.name))
            })
            .collect();
        if tenants.is_empty() {
            return Ok(());
        }
        type Getter = fn(&TenantUsage, &TenantMetrics) -> u64;
        let metrics: [(&str, &str, MetricType, Getter); 5] = [
            ("tenant_records", "Stored records of a tenant", MetricType::Gauge, |usage, _| {
                usage.records
            }),
            (
                "tenant_document_bytes",
                "Bytes of its stored documents",
                MetricType::Gauge,
                |usage, _| usage.bytes,
            ),
            ("tenant_feeds", "Its open feeds", MetricType::Gauge, |_, counts| {
                counts.open_feeds.into()
            }),
            ("tenant_requests", "Its requests", MetricType::Counter, |_, counts| counts.requests),
            (
                "tenant_refused",
                "Requests refused by its limits",
                MetricType::Counter,
                |_, counts| counts.refused_requests,
            ),
        ];
        for (name, help, kind, read) in metrics {
            let values = tenants.iter().map(|(tenant, usage, counts)| {
                ([("tenant", tenant.name.as_str())], read(usage, counts) as f64)
            });
            writer.write_family(name, help, kind, values)?;
        }
        let refused_writes = tenants.iter().map(|(tenant, ..)| {
            (
                [("tenant", tenant.name.as_str())],
                tenant.refused_writes.load(Ordering::Relaxed) as f64,
            )
        });
        let help = "Writes to its collections that were refused because it is full";
        writer.write_family("tenant_refused_writes", help, MetricType::Counter, refused_writes)?;
        let ratios = tenants.iter().filter_map(|(tenant, usage, _)| {
            Some(([("tenant", tenant.name.as_str())], tenant.quota_used_ratio(*usage)?))
        });
        let help = "Used share of its limit of records or of bytes, whichever is higher";
        writer.write_family("tenant_quota_used_ratio", help, MetricType::Gauge, ratios)
    }
}

/// The counters that each group has for itself. A sum would fall when a replica ends. So they have the label `group`
/// on a node with several replicas.
fn write_group_counters(
    writer: &mut MetricWriter<'_>,
    groups: &[(String, DatabaseStats)],
    has_several_groups: bool,
) -> fmt::Result {
    let labelled_stats = || {
        groups.iter().map(|(group, stats)| {
            let label = has_several_groups.then_some(("group", &**group));
            (Vec::from_iter(label), stats)
        })
    };
    writer.write_counter_family(
        "entries",
        "Log entries applied",
        labelled_stats().map(|(labels, stats)| (labels, stats.applied)),
    )?;
    type Getter = fn(&DatabaseStats) -> &EffortStats;
    // Each activity has the names and descriptions of its count, its time and its bytes.
    let activities: [([(&str, &str); 3], Getter); 5] = [
        (
            [
                ("log_syncs", "How often the engine synced the log"),
                ("log_sync_seconds", "Time in which the engine synced the log"),
                ("log_sync_bytes", "Bytes written when the engine synced the log"),
            ],
            |stats| &stats.log_syncs,
        ),
        (
            [
                ("flushes", "How often the engine flushed memtables"),
                ("flush_seconds", "Time in which the engine flushed memtables"),
                ("flush_bytes", "Bytes written when the engine flushed memtables"),
            ],
            |stats| &stats.flushes,
        ),
        (
            [
                ("compactions", "How often the engine compacted tables"),
                ("compaction_seconds", "Time in which the engine compacted tables"),
                ("compaction_bytes", "Bytes written when the engine compacted tables"),
            ],
            |stats| &stats.compactions,
        ),
        (
            [
                ("stalls", "How often the engine stopped writers"),
                ("stall_seconds", "Time in which the engine stopped writers"),
                ("stall_bytes", "Bytes written when the engine stopped writers"),
            ],
            |stats| &stats.stalls,
        ),
        (
            [
                ("slowdowns", "How often the engine slowed writers because compaction was late"),
                (
                    "slowdown_seconds",
                    "Time in which the engine slowed writers because compaction was late",
                ),
                (
                    "slowdown_bytes",
                    "Bytes written when the engine slowed writers because compaction was late",
                ),
            ],
            |stats| &stats.slowdowns,
        ),
    ];
    for ([count, time, size], read) in activities {
        let (name, help) = count;
        let counts = labelled_stats().map(|(labels, stats)| (labels, read(stats).count));
        writer.write_counter_family(name, help, counts)?;
        let (name, help) = time;
        let seconds =
            labelled_stats().map(|(labels, stats)| (labels, read(stats).total_us as f64 / 1e6));
        writer.write_counter_family(name, help, seconds)?;
        let (name, help) = size;
        let bytes = labelled_stats().map(|(labels, stats)| (labels, read(stats).bytes));
        writer.write_counter_family(name, help, bytes)?;
    }
    let by_outcome = labelled_stats().flat_map(|(labels, DatabaseStats { transactions, .. })| {
        let outcomes = [
            ("committed", transactions.committed),
            ("rolled_back", transactions.rolled_back),
            ("expired", transactions.expired),
            ("deadlock", transactions.deadlocks),
            ("failed", transactions.failed),
        ];
        outcomes
            .map(|(outcome, count)| ([&labels[..], &[("outcome", outcome)]].concat(), count as f64))
    });
    writer.write_counter_family("transactions", "Transactions ended", by_outcome)
}

fn write_collections(
    writer: &mut MetricWriter<'_>,
    collections: &[CollectionStats],
) -> fmt::Result {
    type Getter = fn(&CollectionStats) -> u64;
    let metrics: [(&str, &str, MetricType, Getter); 12] = [
        ("collection_documents", "Keys of a collection", MetricType::Gauge, |collection| {
            collection.keys
        }),
        ("collection_records", "Records, all revisions", MetricType::Gauge, |collection| {
            collection.records
        }),
        ("collection_document_bytes", "Bytes of all documents", MetricType::Gauge, |collection| {
            collection.document_bytes
        }),
        ("collection_ledger_bytes", "Bytes of the ledger", MetricType::Gauge, |collection| {
            collection.ledger_bytes
        }),
        ("collection_table_bytes", "Bytes of the tables", MetricType::Gauge, |collection| {
            collection.table_bytes
        }),
        ("collection_tables", "Table files", MetricType::Gauge, |collection| collection.tables),
        (
            "collection_leaves_last_hour",
            "Leaves of the last hour",
            MetricType::Gauge,
            |collection| collection.growth.leaves_last_hour,
        ),
        ("collection_leaves_last_day", "Leaves of the last day", MetricType::Gauge, |collection| {
            collection.growth.leaves_last_day
        }),
        (
            "collection_leaves_last_month",
            "Leaves of the last month",
            MetricType::Gauge,
            |collection| collection.growth.leaves_last_month,
        ),
        ("collection_memtable_bytes", "Bytes in its memtables", MetricType::Gauge, |collection| {
            collection.memtable_bytes
        }),
        (
            "collection_validation_accepted",
            "Documents that match the schema",
            MetricType::Counter,
            |collection| collection.validation_accepted,
        ),
        (
            "collection_validation_rejected",
            "Documents that violate the schema",
            MetricType::Counter,
            |collection| collection.validation_rejected,
        ),
    ];
    for (name, help, kind, read) in metrics {
        let values = collections
            .iter()
            .map(|collection| ([("collection", &*collection.collection)], read(collection) as f64));
        writer.write_family(name, help, kind, values)?;
    }
    let operations = || {
        collections.iter().flat_map(|collection| {
            collection.operations.iter().map(|(operation, stats)| {
                ([("collection", &*collection.collection), ("operation", &**operation)], stats)
            })
        })
    };
    let counts = operations().map(|(labels, stats)| (labels, stats.count as f64));
    let help = "Operations on a collection";
    writer.write_family("collection_operations", help, MetricType::Counter, counts)?;
    let seconds = operations().map(|(labels, stats)| (labels, stats.total_us as f64 / 1e6));
    let help = "Time that these operations took";
    writer.write_family("collection_operation_seconds", help, MetricType::Counter, seconds)?;
    let indexes = || {
        collections.iter().flat_map(|collection| {
            let labels = |name| [("collection", &*collection.collection), ("index", name)];
            collection.indexes.iter().map(move |index| (labels(&*index.name), index))
        })
    };
    let uses = indexes().map(|(labels, index)| (labels, index.uses as f64));
    writer.write_family("index_uses", "Queries that used an index", MetricType::Counter, uses)?;
    let entries = indexes().map(|(labels, index)| (labels, index.entries as f64));
    writer.write_family("index_entries", "Entries of an index", MetricType::Gauge, entries)?;
    let bytes = indexes().map(|(labels, index)| (labels, index.bytes as f64));
    writer.write_family("index_bytes", "Bytes of an index's tables", MetricType::Gauge, bytes)
}

/// The output of one scrape.
pub(super) struct MetricWriter<'a>(pub DescriptorEncoder<'a>);

impl MetricWriter<'_> {
    pub fn write_counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.0
            .encode_descriptor(name, help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    pub fn write_gauge(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&(value as f64))
    }

    /// A gauge that may be negative.
    fn write_signed_gauge(&mut self, name: &str, help: &str, value: i64) -> fmt::Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&(value as f64))
    }

    /// A counter whose values may have no labels.
    fn write_counter_family<'a, V: EncodeCounterValue>(
        &mut self,
        name: &str,
        help: &str,
        values: impl Iterator<Item = (Vec<(&'static str, &'a str)>, V)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in values {
            match labels.is_empty() {
                true => metric.encode_counter::<NoLabelSet, _, u64>(&value, None)?,
                false => metric
                    .encode_family(&labels)?
                    .encode_counter::<NoLabelSet, _, u64>(&value, None)?,
            }
        }
        Ok(())
    }

    pub fn write_family<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        values: impl Iterator<Item = ([(&'static str, &'a str); N], f64)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, kind)?;
        for (labels, value) in values {
            let mut series = metric.encode_family(&labels)?;
            match kind {
                MetricType::Counter => series.encode_counter::<NoLabelSet, _, u64>(&value, None)?,
                _ => series.encode_gauge(&value)?,
            }
        }
        Ok(())
    }
}
