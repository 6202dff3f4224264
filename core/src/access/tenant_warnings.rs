//! What an administrator should know about tenants. The list of tenants and the server's alert have the same texts.

use std::collections::{BTreeMap, BTreeSet};

use super::registry::expiry_check_time_us;
use super::table::AccessTable;
use super::tenant::{Tenant, TenantUsage};
use crate::database::Database;

/// The used share of a limit from which a tenant is nearly full.
const NEARLY_FULL_RATIO: f64 = 0.9;
/// A warning names at most this many tokens or collections.
const NAMES_MAX: usize = 10;

/// Finds the warnings of the tenants in one table.
pub(super) struct TenantWarnings<'a> {
    /// By the name of a tenant: its valid tokens that were made for an earlier tenant of this name.
    inherited_tokens: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> TenantWarnings<'a> {
    pub fn new(table: &'a AccessTable, database: &Database) -> Self {
        let mut inherited_tokens = BTreeMap::<_, Vec<_>>::new();
        if table.tenants().any(|tenant| tenant.earlier_removal_at.is_some()) {
            let now_us = expiry_check_time_us(&database.shard);
            for token in table.tokens().filter(|token| token.is_valid(now_us)) {
                if let Some(tenant) = token.tenant.as_ref().and_then(|name| table.tenant(name))
                    && tenant.earlier_removal_at.is_some_and(|time| token.created_at < time)
                {
                    inherited_tokens.entry(tenant.name.as_str()).or_default().push(&*token.name);
                }
            }
        }
        TenantWarnings { inherited_tokens }
    }

    pub fn of(&self, tenant: &Tenant, usage: TenantUsage) -> Vec<String> {
        let name = &tenant.name;
        let inherited = self.inherited_tokens.get(name.as_str()).map(|tokens| {
            format!(
                "tokens of a removed tenant {name:?} can use the collections of the present one: {}; \
                 revoke them with `blockdb token revoke NAME`",
                list_names(tokens)
            )
        });
        let nearly_full = tenant.limits(usage).filter(|limit| limit.ratio() >= NEARLY_FULL_RATIO);
        let limit_warnings = nearly_full.map(|limit| {
            let consequence = if limit.used < limit.max {
                "writes are refused when it is reached"
            } else if tenant.limits_bind_all_writers {
                "writes are refused until records expire or are erased, or `blockdb tenant set` raises it"
            } else {
                "only its own tokens are refused, until `blockdb tenant set` sets the limit again for all writers"
            };
            let (used, unit, max) = (limit.used, limit.unit, limit.max);
            format!("tenant {name:?} has {used} {unit}, and its limit is {max}; {consequence}")
        });
        inherited.into_iter().chain(limit_warnings).collect()
    }
}

impl AccessTable {
    /// The warnings of all tenants. This can read from the disk.
    pub fn tenant_warnings(&self, database: &Database) -> Vec<String> {
        let warnings = TenantWarnings::new(self, database);
        let warnings_of = |tenant: &Tenant| {
            let usage = tenant.has_quota().then(|| tenant.usage(database));
            warnings.of(tenant, usage.unwrap_or_default())
        };
        self.tenants().flat_map(|tenant| warnings_of(tenant)).collect()
    }
}

/// The names of the collections with `prefix`, in all groups.
pub(super) fn collections_with_prefix(database: &Database, prefix: &str) -> Vec<String> {
    let state = database.shard.snapshot();
    let local_names = state.ids_by_name.range(prefix.to_owned()..).map(|(name, _)| name.as_str());
    let placements = state.multi_group_directory().into_iter();
    let placed_names = placements
        .flat_map(|directory| directory.placements.range(prefix.to_owned()..))
        .map(|(name, _)| name.as_str());
    let has_prefix = |name: &&str| name.starts_with(prefix);
    let names = local_names.take_while(has_prefix).chain(placed_names.take_while(has_prefix));
    names.collect::<BTreeSet<&str>>().into_iter().map(str::to_owned).collect()
}

/// The warning for a tenant that has just got the existing `collections`, if there are any.
pub(super) fn takeover_warning(tenant: &str, collections: &[String]) -> Option<String> {
    let names: Vec<&str> = collections.iter().map(String::as_str).collect();
    (!names.is_empty()).then(|| {
        format!(
            "tenant {tenant:?} takes over collections that exist already, so its tokens can read them: {}; \
             if they are another customer's, give it another prefix before you create a token",
            list_names(&names)
        )
    })
}

pub(super) fn list_names(names: &[&str]) -> String {
    let shown = names[..names.len().min(NAMES_MAX)].join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        rest => format!("{shown} and {rest} more"),
    }
}
