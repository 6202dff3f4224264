//! The storage usage of tenants in all groups. Each node asks the leaders every two seconds, so a tenant can exceed
//! its limits by the writes of this time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::access::{Registry, Usage, usage_in_group};
use crate::error::Result;
use crate::host::sync::Mutex;
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;

messages! {
    /// Returns the data in this group for each tenant, which is given by its name and its prefix.
    struct Usages { tenants: Vec<(String, String)>, }
}

impl Call for Usages {
    type Reply = Vec<Usage>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Vec<Usage>> {
        Ok(self
            .tenants
            .iter()
            .map(|(name, prefix)| usage_in_group(at.database(), name, prefix))
            .collect())
    }
}

/// The last response of each group, by tenant.
#[derive(Default)]
pub struct UsageCache(Mutex<BTreeMap<u32, BTreeMap<String, Usage>>>);

impl UsageCache {
    /// The data of a tenant in all groups except the given one.
    pub fn of(&self, tenant: &str, except: Option<u32>) -> Usage {
        let groups = self.0.lock();
        let others = groups.iter().filter(|(group, _)| Some(**group) != except);
        others
            .filter_map(|(_, tenants)| tenants.get(tenant).copied())
            .fold(Usage::default(), Usage::and)
    }
}

impl Hub {
    /// Asks all groups for the data of the tenants. If a group does not answer, its last response stays, and this
    /// returns the error.
    pub fn count_tenants(self: &Arc<Self>, registry: &Registry) -> Result<()> {
        let table = registry.table()?;
        let tenants = table
            .tenants()
            .map(|tenant| (tenant.name.clone(), tenant.on.prefix().unwrap_or_default().to_owned()));
        let call = Usages { tenants: tenants.collect() };
        if call.tenants.is_empty() {
            return Ok(());
        }
        let groups = self.directory().founded();
        let answers = self
            .call_each(groups.iter().map(|group| (*group, call.clone())).collect(), Duration::ZERO);
        let noted = groups.into_iter().zip(answers).map(|(group, usages)| {
            let names = call.tenants.iter().map(|(name, _)| name.clone());
            self.counted.0.lock().insert(group, names.zip(usages?).collect());
            Ok(())
        });
        noted.fold(Ok(()), Result::and)
    }
}
