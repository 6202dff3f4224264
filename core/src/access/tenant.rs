//! Tenants: a prefix of collection names, with limits. Principals of a tenant have rights only in collections with its
//! prefix.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::pattern::CollectionPattern;
use super::records::StoredTenant;
use crate::database::Database;
pub use crate::database::other_groups::TenantUsage;
use crate::document::Timestamp;
use crate::error::Result;
use crate::host::locks::Mutex;
use crate::host::non_blocking;

/// How long a usage count is reused. During this time a tenant can exceed its limits.
const USAGE_CACHE_TTL_US: u64 = 50_000;

/// A tenant and its limits.
#[derive(Debug)]
pub struct Tenant {
    /// The name.
    pub name: String,
    /// The collections.
    pub pattern: CollectionPattern,
    /// Maximum number of stored records, counting all revisions. It is also the maximum number of collections.
    pub records_max: Option<u64>,
    /// Maximum size of all stored documents in bytes.
    pub bytes_max: Option<u64>,
    /// Maximum number of requests per second.
    pub requests_per_second: Option<u32>,
    /// Maximum number of open feeds.
    pub feeds_max: Option<u32>,
    /// When a tenant of the same name was last removed. Older tokens were made for that one.
    pub earlier_removal_at: Option<Timestamp>,
    /// The writes that this node has refused because of the limits of records and bytes.
    pub refused_writes: Arc<AtomicU64>,
    /// False for limits that an earlier release has stored, which bind only the tenant's own tokens.
    pub(super) limits_bind_all_writers: bool,
    /// The last usage count, and its monotonic time.
    cached_usage: Mutex<Option<(u64, TenantUsage)>>,
}

/// Counts the stored data of the collections in one group whose names begin with `prefix`.
pub fn tenant_usage_in_group(database: &Database, prefix: &str) -> TenantUsage {
    let state = database.shard.snapshot();
    let names = state.ids_by_name.range(prefix.to_owned()..);
    let tenant_names = names.take_while(|(name, _)| name.starts_with(prefix));
    let collection_views = tenant_names.filter_map(|(_, id)| state.collections.get(id));
    let usages = collection_views.map(|view| database.stored_sizes.usage_of(&database.shard, view));
    usages.fold(TenantUsage::default(), TenantUsage::plus)
}

impl Tenant {
    /// The tenant of a record. `replaced` is the tenant of the record's previous revision.
    pub(super) fn new(
        name: &str,
        stored: &StoredTenant,
        replaced: Option<&Tenant>,
    ) -> Result<Self> {
        Ok(Tenant {
            name: name.to_owned(),
            pattern: CollectionPattern::with_prefix(&stored.prefix)?,
            records_max: stored.records_max,
            bytes_max: stored.bytes_max,
            requests_per_second: stored.requests_per_second,
            feeds_max: stored.feeds_max,
            earlier_removal_at: stored.earlier_removal_at,
            refused_writes: replaced.map(|it| it.refused_writes.clone()).unwrap_or_default(),
            limits_bind_all_writers: stored.limits_bind_all_writers,
            cached_usage: Mutex::new(None),
        })
    }

    /// The beginning of the names of its collections.
    pub fn prefix(&self) -> &str {
        self.pattern.prefix().unwrap_or_default()
    }

    /// Whether both are states of one tenant, with no removal between them.
    pub(super) fn is_same_as(&self, other: &Tenant) -> bool {
        self.name == other.name && self.earlier_removal_at == other.earlier_removal_at
    }

    /// Whether its records or bytes have a limit.
    pub fn has_quota(&self) -> bool {
        self.records_max.is_some() || self.bytes_max.is_some()
    }

    /// Counts the tenant's data. For other groups of a cluster, it uses a recent count.
    pub fn usage(&self, database: &Database) -> TenantUsage {
        let local = tenant_usage_in_group(database, self.prefix());
        // A light replica has none of the tenant's collections, so `local` does not cover its group.
        let locally_counted_group = database
            .shard
            .current_state()
            .light_replica_catalog
            .is_none()
            .then_some(database.shard.env.group_id);
        let other_groups_usage = database
            .other_groups()
            .map(|other_groups| other_groups.tenant_usage(&self.name, locally_counted_group));
        local.plus(other_groups_usage.unwrap_or_default())
    }

    /// Returns the usage as it was a moment ago.
    pub(super) fn cached_usage(&self, database: &Database) -> Result<TenantUsage> {
        let now_us = database.shard.env.host.clock.monotonic_us();
        let mut cache = match self.cached_usage.try_lock() {
            Some(cache) => cache,
            None => {
                non_blocking::check_may_block()?;
                self.cached_usage.lock()
            }
        };
        match *cache {
            Some((counted_at_us, usage))
                if now_us.saturating_sub(counted_at_us) < USAGE_CACHE_TTL_US =>
            {
                Ok(usage)
            }
            _ => {
                // This can read the sizes of erased records from the disk.
                non_blocking::check_may_block()?;
                Ok(cache.insert((now_us, self.usage(database))).1)
            }
        }
    }
}
