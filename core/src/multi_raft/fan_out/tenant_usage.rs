//! The storage usage of tenants in all groups. Each node asks the leaders every two seconds, so a tenant can exceed
//! its limits by the writes of this time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::access::{AccessRegistry, TenantUsage, tenant_usage_in_group};
use crate::error::Result;
use crate::host::sync::Mutex;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::GroupRouter;

define_rpc_messages! {
    /// Returns the data in this group for each tenant, which is given by its name and its prefix.
    struct GetTenantUsageCall as "Usages" { tenants: Vec<(String, String)>, }
}

impl GroupCall for GetTenantUsageCall {
    type Reply = Vec<TenantUsage>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Vec<TenantUsage>> {
        Ok(self
            .tenants
            .iter()
            .map(|(_, prefix)| tenant_usage_in_group(context.database(), prefix))
            .collect())
    }
}

/// The last response of each group, by tenant.
#[derive(Default)]
pub struct UsageCache(Mutex<BTreeMap<u32, BTreeMap<String, TenantUsage>>>);

impl UsageCache {
    /// The data of a tenant in all groups except the given one.
    pub fn tenant_total(&self, tenant: &str, excluded_group: Option<u32>) -> TenantUsage {
        let groups = self.0.lock();
        let others = groups.iter().filter(|(group, _)| Some(**group) != excluded_group);
        others
            .filter_map(|(_, tenants)| tenants.get(tenant).copied())
            .fold(TenantUsage::default(), TenantUsage::plus)
    }
}

impl GroupRouter {
    /// Asks all groups for the data of the tenants. If a group does not answer, its last response stays, and this
    /// returns the error.
    pub fn refresh_tenant_usage(self: &Arc<Self>, registry: &AccessRegistry) -> Result<()> {
        let table = registry.table()?;
        let tenants =
            table.tenants().map(|tenant| (tenant.name.clone(), tenant.prefix().to_owned()));
        let call = GetTenantUsageCall { tenants: tenants.collect() };
        if call.tenants.is_empty() {
            return Ok(());
        }
        let groups = self.directory().bootstrapped_groups();
        let responses = self.call_leaders(
            groups.iter().map(|group| (*group, call.clone())).collect(),
            Duration::ZERO,
        );
        let results = groups.into_iter().zip(responses).map(|(group, usages)| {
            let names = call.tenants.iter().map(|(name, _)| name.clone());
            self.usage_cache.0.lock().insert(group, names.zip(usages?).collect());
            Ok(())
        });
        results.fold(Ok(()), Result::and)
    }
}
