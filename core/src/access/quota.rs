//! The limits of a tenant's records and bytes. They belong to its collections, so they bind every token that writes
//! there. Erasures and the audit log do not pass these checks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::guard::AccessGuard;
use super::tenant::{Tenant, TenantUsage};
use crate::database::Database;
use crate::error::{Error, Reason, Result};

/// One limit of a tenant, and how much of it is used.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitUsage {
    /// What is counted, in the words of messages.
    pub unit: &'static str,
    pub used: u64,
    pub max: u64,
}

impl LimitUsage {
    /// The used share of the limit. It is 1 or more if the tenant is full.
    pub fn ratio(&self) -> f64 {
        if self.max == 0 { 1.0 } else { self.used as f64 / self.max as f64 }
    }
}

impl Tenant {
    /// The limits of records and bytes that the tenant has.
    pub(super) fn limits(&self, usage: TenantUsage) -> impl Iterator<Item = LimitUsage> + use<> {
        let limit = |unit, used, max: Option<u64>| max.map(|max| LimitUsage { unit, used, max });
        let records = limit("records", usage.records, self.records_max);
        records.into_iter().chain(limit("bytes of documents", usage.bytes, self.bytes_max))
    }

    /// The used share of the limit that is nearest to its end. `None` without limits.
    pub fn quota_used_ratio(&self, usage: TenantUsage) -> Option<f64> {
        self.limits(usage).map(|limit| limit.ratio()).reduce(f64::max)
    }

    /// Fails with the reason `tenant_full` if the tenant is full with `usage`, or would exceed a limit with `added`.
    fn check_room(&self, usage: TenantUsage, added: TenantUsage) -> Result<()> {
        for (before, after) in self.limits(usage).zip(self.limits(usage.plus(added))) {
            let LimitUsage { unit, used, max } = before;
            if used >= max {
                return Err(self.refusal(&format!("has {used} {unit}, and its limit is {max}")));
            }
            if after.used > max {
                let total = after.used;
                return Err(
                    self.refusal(&format!("would have {total} {unit}, and its limit is {max}"))
                );
            }
        }
        Ok(())
    }

    fn refusal(&self, cause: &str) -> Error {
        self.refused_writes.fetch_add(1, Ordering::Relaxed);
        Error::because(Reason::TenantFull, format!("tenant {:?} {cause}", self.name))
    }
}

impl AccessGuard {
    /// The tenant whose limits apply if the caller writes to the collection `name`.
    fn limiting_tenant(&self, name: &str) -> Result<Option<Arc<Tenant>>> {
        let table = self.registry.table()?;
        let binds_caller = |tenant: &&Arc<Tenant>| {
            tenant.has_quota()
                && (tenant.limits_bind_all_writers || self.principal.tenant.is_some())
        };
        Ok(table.owner_of(name).filter(binds_caller).cloned())
    }

    /// Fails if the collection `name` belongs to a tenant that is full.
    pub fn check_tenant_not_full(&self, database: &Database, name: &str) -> Result<()> {
        let Some(tenant) = self.limiting_tenant(name)? else { return Ok(()) };
        tenant.check_room(tenant.cached_usage(database)?, TenantUsage::default())
    }

    /// Fails if the new collection `name` would belong to a tenant that is full, or has too many collections.
    pub(crate) fn check_room_for_collection(&self, database: &Database, name: &str) -> Result<()> {
        let Some(tenant) = self.limiting_tenant(name)? else { return Ok(()) };
        // Count again, because a client can create many collections in a short time.
        let usage = tenant.usage(database);
        tenant.check_room(usage, TenantUsage::default())?;
        match tenant.records_max {
            Some(max) if usage.collections >= max => Err(tenant.refusal(&format!(
                "has {} collections, and its limit is {max}, as for records",
                usage.collections
            ))),
            _ => Ok(()),
        }
    }
}

/// The writes of one call or transaction to the collections of tenants with limits.
#[derive(Clone, Debug, Default)]
pub struct PlannedWrites(Vec<TenantWrites>);

#[derive(Clone, Debug)]
struct TenantWrites {
    tenant: Arc<Tenant>,
    added: TenantUsage,
}

impl PlannedWrites {
    /// Adds a record with a document of `bytes` to the collection `name`.
    pub fn add(&mut self, guard: &AccessGuard, name: &str, bytes: usize) -> Result<()> {
        let Some(tenant) = guard.limiting_tenant(name)? else { return Ok(()) };
        let record = TenantUsage::of_record(bytes);
        match self.0.iter_mut().find(|writes| writes.tenant.name == tenant.name) {
            Some(writes) => *writes = TenantWrites { tenant, added: writes.added.plus(record) },
            None => self.0.push(TenantWrites { tenant, added: record }),
        }
        Ok(())
    }

    /// Fails if the writes would take a tenant beyond a limit.
    pub fn check(&self, database: &Database) -> Result<()> {
        self.0.iter().try_for_each(|TenantWrites { tenant, added }| {
            tenant.check_room(tenant.cached_usage(database)?, *added)
        })
    }
}

/// The limits during a bulk insert. The engine skips some items, for example those that it has already. So before an
/// item is refused, the earlier ones must be committed, and the usage counted again.
#[derive(Debug)]
pub struct BulkQuota {
    tenant: Arc<Tenant>,
    /// The usage at the last count, and all items since then.
    usage: TenantUsage,
}

impl BulkQuota {
    /// Returns `None` if no limit applies. Fails if the tenant is full.
    pub fn begin(guard: &AccessGuard, database: &Database, name: &str) -> Result<Option<Self>> {
        let Some(tenant) = guard.limiting_tenant(name)? else { return Ok(None) };
        let usage = tenant.usage(database);
        tenant.check_room(usage, TenantUsage::default())?;
        Ok(Some(BulkQuota { tenant, usage }))
    }

    /// Counts an item with a document of `bytes`. Returns false if it would not fit after all earlier items.
    pub fn try_add(&mut self, bytes: usize) -> bool {
        let usage = self.usage.plus(TenantUsage::of_record(bytes));
        let fits = self.tenant.limits(usage).all(|limit| limit.used <= limit.max);
        if fits {
            self.usage = usage;
        }
        fits
    }

    /// Counts an item after the earlier ones were committed. Fails if the tenant has no room for it.
    pub fn add_after_commit(&mut self, database: &Database, bytes: usize) -> Result<()> {
        let usage = self.tenant.usage(database);
        self.tenant.check_room(usage, TenantUsage::of_record(bytes))?;
        self.usage = usage.plus(TenantUsage::of_record(bytes));
        Ok(())
    }
}
