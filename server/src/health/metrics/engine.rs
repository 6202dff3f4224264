//! Metrics of the engine, read at each scrape. A database can have many collections, and each label value is expensive
//! for monitoring systems. So only the largest collections have metrics of their own. The others are summed under a
//! name that no collection can have.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::hosting::access::Usage;
use blockdb::hosting::node::groups::add_stats;
use blockdb::hosting::{EffortStats, largest_collections};
use blockdb::{CollectionStats, DatabaseStats};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeCounterValue, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::app::App;
use crate::config::Config;
use crate::health::monitor::removals;
use crate::node::groups::{self, Replicas};
use crate::requests::access::Counts;

/// Reads the metrics from the engine.
#[derive(Debug)]
pub struct Figures {
    /// Gives the statistics of group 0, the tenants and the number of panics.
    pub app: App,
    /// The configuration in force. Each scrape reads `metrics.collections_max` from it.
    pub config: Arc<ArcSwap<Config>>,
    /// The further groups of this node, whose statistics are added.
    pub replicas: Replicas,
}

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        let panics = self.app.panics.load(std::sync::atomic::Ordering::Relaxed);
        page.count("panics", "Requests that ended in a panic", panics)?;
        // A closed database has no statistics.
        let Ok(mut whole) = self.app.engine.stats() else { return Ok(()) };
        let databases = groups::databases(&self.app.db, &self.replicas);
        let mut of_groups = vec![("0".to_owned(), whole.clone())];
        for db in &databases[1..] {
            let Ok(part) = db.database().stats() else { continue };
            add_stats(&mut whole, &part);
            of_groups.push((db.database().status().group.to_string(), part));
        }
        self.database(&mut page, &whole)?;
        let waiting = removals::waiting(&databases);
        let about = "Collections and logs whose files may still contain erased documents";
        page.gauge("removals_waiting", about, waiting.count)?;
        let about = "How long the oldest removal of erased documents has waited";
        page.gauge("removal_wait_seconds", about, waiting.oldest_ms / 1000)?;
        counters(&mut page, &of_groups, databases.len() > 1)?;
        self.tenants(&mut page)?;
        let count_max = self.config.load().metrics.collections_max as usize;
        collections(&mut page, &largest_collections(&databases, count_max))
    }
}

impl Figures {
    fn database(&self, page: &mut Page<'_>, stats: &DatabaseStats) -> fmt::Result {
        page.gauge("collections", "Live collections", stats.collections)?;
        page.gauge("log_bytes", "Size of the write-ahead log", stats.log_bytes)?;
        page.gauge("memory_bytes_max", "The memory budget", stats.memory_bytes_max)?;
        page.gauge("cache_bytes", "Bytes in the block cache", stats.cache_bytes)?;
        page.gauge("memtable_bytes", "Bytes in memtables", stats.memtable_bytes)?;
        let about = "Bytes of records that are not in the ledger yet";
        page.gauge("pending_bytes", about, stats.pending_bytes)?;
        page.count("cache_hits", "Reads that the block cache served", stats.cache_hits)?;
        page.count("cache_misses", "Reads that the block cache missed", stats.cache_misses)?;
        page.gauge("open_files", "Open files", stats.open_files)?;
        let about = "Most tables on level 0 of one collection or index";
        page.gauge("level0_tables_max", about, stats.level0_tables_max)?;
        let about = "Milliseconds by which commit times are ahead of the clock";
        page.difference("times_ahead_ms", about, stats.times_ahead_ms)?;
        let about = "Milliseconds by which expiry is late, because the clock is doubted";
        page.gauge("clock_doubt_ms", about, stats.clock_doubt_ms)?;
        let about = "Records that were erased because of their age";
        page.count("expired_records", about, stats.expired_records)?;
        let about = "Dropped collections that were purged after their retention time";
        page.count("purged_collections", about, stats.purged_collections)?;
        page.gauge("waiting_for_locks", "Calls that wait for a lock", stats.waiting_for_locks)?;
        page.gauge("transactions_open", "Open transactions", stats.transactions.active)?;
        if let Ok(Some(free)) = self.app.engine.free_bytes() {
            page.gauge("disk_free_bytes", "Free disk space for the database", free)?;
        }
        Ok(())
    }

    fn tenants(&self, page: &mut Page<'_>) -> fmt::Result {
        let access = &self.app.access;
        let database = &self.app.engine;
        // If the registry cannot be read, every request fails with that error.
        let Ok(table) = access.registry().table() else { return Ok(()) };
        let all: Vec<_> = table
            .tenants()
            .map(|tenant| (tenant, tenant.usage(database), access.limits.counts(&tenant.name)))
            .collect();
        if all.is_empty() {
            return Ok(());
        }
        type Read = fn(&Usage, &Counts) -> u64;
        let figures: [(&str, &str, MetricType, Read); 5] = [
            ("records", "Records of a tenant", MetricType::Gauge, |usage, _| usage.records),
            (
                "document_bytes",
                "Bytes of its documents and audit events",
                MetricType::Gauge,
                |usage, _| usage.bytes,
            ),
            ("feeds", "Its open feeds", MetricType::Gauge, |_, counts| counts.feeds.into()),
            ("requests", "Its requests", MetricType::Counter, |_, counts| counts.requests),
            ("refused", "Requests refused by its limits", MetricType::Counter, |_, counts| {
                counts.refused
            }),
        ];
        for (name, about, kind, read) in figures {
            let values = all.iter().map(|(tenant, usage, counts)| {
                ([("tenant", tenant.name.as_str())], read(usage, counts) as f64)
            });
            page.family(&format!("tenant_{name}"), about, kind, values)?;
        }
        Ok(())
    }
}

/// The counters that each group has for itself. A sum would fall when a replica ends. So they have the label `group`
/// on a node with several replicas.
fn counters(
    page: &mut Page<'_>,
    groups: &[(String, DatabaseStats)],
    has_several: bool,
) -> fmt::Result {
    let each = || {
        groups.iter().map(|(group, stats)| {
            let label = has_several.then_some(("group", &**group));
            (Vec::from_iter(label), stats)
        })
    };
    page.counts(
        "entries",
        "Log entries applied",
        each().map(|(labels, stats)| (labels, stats.applied)),
    )?;
    type Read = fn(&DatabaseStats) -> &EffortStats;
    let efforts: [([&str; 2], &str, Read); 5] = [
        (["log_syncs", "log_sync"], "synced the log", |stats| &stats.log_syncs),
        (["flushes", "flush"], "flushed memtables", |stats| &stats.flushes),
        (["compactions", "compaction"], "compacted tables", |stats| &stats.compactions),
        (["stalls", "stall"], "stopped writers", |stats| &stats.stalls),
        (["slowdowns", "slowdown"], "slowed writers because compaction was late", |stats| {
            &stats.slowdowns
        }),
    ];
    for ([names, name], did, read) in efforts {
        let about = format!("How often the engine {did}");
        page.counts(names, &about, each().map(|(labels, stats)| (labels, read(stats).count)))?;
        let seconds = each().map(|(labels, stats)| (labels, read(stats).total_us as f64 / 1e6));
        page.counts(
            &format!("{name}_seconds"),
            &format!("Time in which the engine {did}"),
            seconds,
        )?;
        let bytes = each().map(|(labels, stats)| (labels, read(stats).bytes));
        page.counts(
            &format!("{name}_bytes"),
            &format!("Bytes written when the engine {did}"),
            bytes,
        )?;
    }
    let ended = each().flat_map(|(labels, DatabaseStats { transactions, .. })| {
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
    page.counts("transactions", "Transactions ended", ended)
}

fn collections(page: &mut Page<'_>, all: &[CollectionStats]) -> fmt::Result {
    type Read = fn(&CollectionStats) -> u64;
    let figures: [(&str, &str, MetricType, Read); 12] = [
        ("documents", "Keys of a collection", MetricType::Gauge, |one| one.keys),
        ("records", "Records, all revisions", MetricType::Gauge, |one| one.records),
        ("document_bytes", "Bytes of all documents", MetricType::Gauge, |one| one.document_bytes),
        ("ledger_bytes", "Bytes of the ledger", MetricType::Gauge, |one| one.ledger_bytes),
        ("table_bytes", "Bytes of the tables", MetricType::Gauge, |one| one.table_bytes),
        ("tables", "Table files", MetricType::Gauge, |one| one.tables),
        ("leaves_last_hour", "Leaves of the last hour", MetricType::Gauge, |one| {
            one.growth.leaves_last_hour
        }),
        ("leaves_last_day", "Leaves of the last day", MetricType::Gauge, |one| {
            one.growth.leaves_last_day
        }),
        ("leaves_last_month", "Leaves of the last month", MetricType::Gauge, |one| {
            one.growth.leaves_last_month
        }),
        ("memtable_bytes", "Bytes in its memtables", MetricType::Gauge, |one| one.memtable_bytes),
        ("validation_accepted", "Documents that match the schema", MetricType::Counter, |one| {
            one.validation_accepted
        }),
        ("validation_rejected", "Documents that violate the schema", MetricType::Counter, |one| {
            one.validation_rejected
        }),
    ];
    for (name, about, kind, read) in figures {
        let values = all.iter().map(|one| ([("collection", &*one.collection)], read(one) as f64));
        page.family(&format!("collection_{name}"), about, kind, values)?;
    }
    let operations = || {
        all.iter().flat_map(|one| {
            one.operations.iter().map(|(operation, stats)| {
                ([("collection", &*one.collection), ("operation", &**operation)], stats)
            })
        })
    };
    let counts = operations().map(|(labels, stats)| (labels, stats.count as f64));
    let about = "Operations on a collection";
    page.family("collection_operations", about, MetricType::Counter, counts)?;
    let seconds = operations().map(|(labels, stats)| (labels, stats.total_us as f64 / 1e6));
    let about = "Time that these operations took";
    page.family("collection_operation_seconds", about, MetricType::Counter, seconds)?;
    let indexes = || {
        all.iter().flat_map(|one| {
            let labels = |name| [("collection", &*one.collection), ("index", name)];
            one.indexes.iter().map(move |index| (labels(&*index.name), index))
        })
    };
    let uses = indexes().map(|(labels, index)| (labels, index.uses as f64));
    page.family("index_uses", "Queries that used an index", MetricType::Counter, uses)?;
    let entries = indexes().map(|(labels, index)| (labels, index.entries as f64));
    page.family("index_entries", "Entries of an index", MetricType::Gauge, entries)?;
    let bytes = indexes().map(|(labels, index)| (labels, index.bytes as f64));
    page.family("index_bytes", "Bytes of an index's tables", MetricType::Gauge, bytes)
}

/// The output of one scrape.
pub(super) struct Page<'a>(pub DescriptorEncoder<'a>);

impl Page<'_> {
    pub fn count(&mut self, name: &str, about: &str, value: u64) -> fmt::Result {
        self.0
            .encode_descriptor(name, about, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    pub fn gauge(&mut self, name: &str, about: &str, value: u64) -> fmt::Result {
        self.0
            .encode_descriptor(name, about, None, MetricType::Gauge)?
            .encode_gauge(&(value as f64))
    }

    /// A gauge that may be negative.
    fn difference(&mut self, name: &str, about: &str, value: i64) -> fmt::Result {
        self.0
            .encode_descriptor(name, about, None, MetricType::Gauge)?
            .encode_gauge(&(value as f64))
    }

    /// A counter whose values may have no labels.
    fn counts<'a, V: EncodeCounterValue>(
        &mut self,
        name: &str,
        about: &str,
        values: impl Iterator<Item = (Vec<(&'static str, &'a str)>, V)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, about, None, MetricType::Counter)?;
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

    pub fn family<'a, const N: usize>(
        &mut self,
        name: &str,
        about: &str,
        kind: MetricType,
        values: impl Iterator<Item = ([(&'static str, &'a str); N], f64)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, about, None, kind)?;
        for (labels, value) in values {
            let mut one = metric.encode_family(&labels)?;
            match kind {
                MetricType::Counter => one.encode_counter::<NoLabelSet, _, u64>(&value, None)?,
                _ => one.encode_gauge(&value)?,
            }
        }
        Ok(())
    }
}
