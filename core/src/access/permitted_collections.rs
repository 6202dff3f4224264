//! The collections that an operation on many collections may use.

use super::guard::AccessGuard;
use super::pattern::CollectionPattern;
use super::permission::{AccessRequirement, Permission};
use super::records::TENANT_KEY_PREFIX;
use super::table::AccessTable;
use crate::database::Database;
use crate::error::{Code, Error, Result};

/// Returns the patterns of the collections that belong to `tenant`, match one of `requested`, and in which the caller
/// has `permission`. `None` does not limit them, and neither does a caller without a guard. `database`
/// must be group 0 if a tenant is named.
///
/// Errors: `permission_denied` if the caller has the permission in none of these collections; `not_found` for an
/// unknown tenant; `invalid_argument` if `requested` is outside of the tenant.
pub fn permitted_patterns(
    database: &Database,
    guard: Option<&AccessGuard>,
    (operation, permission): (&str, Permission),
    tenant: Option<&str>,
    requested: Option<&[String]>,
) -> Result<Vec<CollectionPattern>> {
    let all = ["*".to_owned()];
    let requested = requested.unwrap_or(&all);
    let mut patterns =
        requested.iter().map(|text| CollectionPattern::parse(text)).collect::<Result<Vec<_>>>()?;
    let mut scope_error = None;
    if let Some(name) = tenant {
        let state = database.shard.snapshot();
        let system_collection = &state.collections[&state.system_collection_id];
        let table = AccessTable::read(system_collection, &[TENANT_KEY_PREFIX])?;
        let tenant_pattern = table.tenant(name).map(|tenant| tenant.pattern.clone());
        patterns = intersect(&patterns, tenant_pattern.as_slice());
        scope_error = patterns.is_empty().then(|| match tenant_pattern {
            Some(pattern) => Error::invalid(format!(
                "the collections {} do not belong to tenant {name:?}, which has {pattern}",
                requested.join(", ")
            )),
            None => Error::new(Code::NotFound, format!("there is no tenant {name:?}")),
        });
    }
    if let Some(guard) = guard {
        let principal = guard.current_principal()?;
        let rights = principal.rights.iter().filter(|right| right.permissions.has(permission));
        patterns =
            intersect(&patterns, &rights.map(|right| right.pattern.clone()).collect::<Vec<_>>());
        if patterns.is_empty() {
            // Only a caller with the permission in all collections learns whether another tenant exists.
            // Without a collection, this requires the permission in all collections.
            guard.check(operation, AccessRequirement::Single(permission), None)?;
        }
    }
    scope_error.map_or(Ok(patterns), Err)
}

/// The patterns of the names that match a pattern of both lists.
fn intersect(first: &[CollectionPattern], second: &[CollectionPattern]) -> Vec<CollectionPattern> {
    let mut intersection = Vec::new();
    for pattern in
        first.iter().flat_map(|one| second.iter().filter_map(|other| one.intersect(other)))
    {
        if !intersection.contains(&pattern) {
            intersection.push(pattern);
        }
    }
    intersection
}
