//! Tenants: a prefix of collection names, with limits. Principals of a tenant have rights only in collections with its
//! prefix.

use super::audit::AUDIT_COLLECTION_NAME;
use super::pattern::CollectionPattern;
use crate::database::Database;
pub use crate::database::other_groups::TenantUsage;
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::non_blocking;

/// How long a usage count is reused. During this time a tenant can exceed its limits.
const USAGE_CACHE_TTL_US: u64 = 1_000_000;

/// A tenant and its limits.
#[derive(Debug)]
pub struct Tenant {
    /// The name.
    pub name: String,
    /// The collections.
    pub pattern: CollectionPattern,
    /// Maximum number of records, counting all revisions. It is also the maximum number of collections.
    pub records_max: Option<u64>,
    /// Maximum size of all documents and audit events in bytes.
    pub bytes_max: Option<u64>,
    /// Maximum number of requests per second.
    pub requests_per_second: Option<u32>,
    /// Maximum number of open feeds.
    pub feeds_max: Option<u32>,
    /// The last usage count, and its monotonic time.
    pub(super) cached_usage: Mutex<Option<(u64, TenantUsage)>>,
}

/// The remaining quota of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantQuota {
    /// Number of records.
    pub records: u64,
    /// Size of documents in bytes.
    pub bytes: u64,
}

impl TenantQuota {
    /// The quota of callers without a tenant, which is unlimited.
    pub const UNLIMITED: TenantQuota = TenantQuota { records: u64::MAX, bytes: u64::MAX };

    /// Fails with `storage_full` if this many records with documents of `bytes` exceed the quota.
    pub fn check(self, records: u64, bytes: u64) -> Result<()> {
        let limits =
            [("records", records, self.records), ("bytes of documents", bytes, self.bytes)];
        match limits.into_iter().find(|(_, requested, remaining)| requested > remaining) {
            None => Ok(()),
            Some((resource, requested, remaining)) => Err(Error::new(
                Code::StorageFull,
                format!(
                    "the write has {requested} {resource}, and the tenant may write {remaining} more"
                ),
            )),
        }
    }
}

/// Counts the data of the tenant `name` in one group.
pub fn tenant_usage_in_group(database: &Database, name: &str, prefix: &str) -> TenantUsage {
    let state = database.shard.snapshot();
    let names = state.ids_by_name.range(prefix.to_owned()..);
    let tenant_names = names.take_while(|(name, _)| name.starts_with(prefix));
    let collection_views = tenant_names.filter_map(|(_, id)| state.collections.get(id));
    let audit_bytes =
        database.audit_usage.tenant_bytes(&database.shard, AUDIT_COLLECTION_NAME, name);
    let usages = collection_views.map(|view| TenantUsage {
        collections: 1,
        records: view.record_count,
        bytes: view.body_bytes,
    });
    usages.fold(TenantUsage { bytes: audit_bytes, ..TenantUsage::default() }, TenantUsage::plus)
}

impl Tenant {
    /// Counts the tenant's data. For other groups of a cluster, it uses a recent count.
    pub fn usage(&self, database: &Database) -> TenantUsage {
        let local =
            tenant_usage_in_group(database, &self.name, self.pattern.prefix().unwrap_or_default());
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

    /// Returns the usage as it was within the last second.
    fn cached_usage(&self, database: &Database) -> Result<TenantUsage> {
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
                // This reads events from the disk.
                non_blocking::check_may_block()?;
                Ok(cache.insert((now_us, self.usage(database))).1)
            }
        }
    }

    /// Fails with `storage_full` if the tenant has used up its quota, or has too many collections.
    pub fn check_collection_quota(&self, database: &Database) -> Result<()> {
        self.remaining_quota(database)?;
        let Some(max) = self.records_max else { return Ok(()) };
        // Count again, because a client can create many collections within a second.
        match self.usage(database).collections {
            count if count < max => Ok(()),
            count => Err(Error::new(
                Code::StorageFull,
                format!(
                    "tenant {:?} has {count} collections, and its limit is {max}, as for records",
                    self.name
                ),
            )),
        }
    }

    /// Returns the remaining quota. Fails with `storage_full` if the tenant has reached a limit.
    pub fn remaining_quota(&self, database: &Database) -> Result<TenantQuota> {
        if self.records_max.is_none() && self.bytes_max.is_none() {
            return Ok(TenantQuota::UNLIMITED);
        }
        let usage = self.cached_usage(database)?;
        let limits = [
            ("records", usage.records, self.records_max),
            ("bytes of documents", usage.bytes, self.bytes_max),
        ];
        for (resource, used, max) in limits {
            if let Some(max) = max.filter(|max| used >= *max) {
                let detail =
                    format!("tenant {:?} has {used} {resource}, and its limit is {max}", self.name);
                return Err(Error::new(Code::StorageFull, detail));
            }
        }
        Ok(TenantQuota {
            records: self.records_max.map_or(u64::MAX, |max| max - usage.records),
            bytes: self.bytes_max.map_or(u64::MAX, |max| max - usage.bytes),
        })
    }
}
