//! Executes the requests that manage tokens, roles and tenants.

use super::manager::AccessManager;
use super::registry::{AccessRegistry, expiry_check_time_us};
use super::requests::{AccessRequest, AccessResult, RoleInfo, TenantInfo, TokenInfo};
use super::role::BUILT_IN_ROLES;
use super::table::AccessTable;
use super::tenant_warnings::TenantWarnings;
use crate::database::Database;
use crate::error::Result;
use crate::shard::entry::Actor;

/// Executes `request` for `actor`. The caller must have checked the permission `grant`.
pub fn execute_request(
    database: &Database,
    registry: &AccessRegistry,
    request: &AccessRequest,
    actor: &Actor,
) -> Result<AccessResult> {
    database.check_open()?;
    let manager = || AccessManager::begin(database, registry, actor);
    let tokens = || Ok(AccessResult::Tokens(token_infos(&*registry.table()?, database)));
    let roles = || Ok(AccessResult::Roles(role_infos(&*registry.table()?)));
    let tenants = || registry.table().map(|table| tenant_infos(&table, database));
    match request {
        AccessRequest::CreateToken(token) => {
            manager()?.create_token(token).map(AccessResult::Issued)
        }
        AccessRequest::Tokens {} => tokens(),
        AccessRequest::RevokeToken { name } => {
            manager()?.revoke(name)?;
            tokens()
        }
        AccessRequest::SetRole { name, grants } => {
            manager()?.set_role(name, grants)?;
            roles()
        }
        AccessRequest::Roles {} => roles(),
        AccessRequest::RemoveRole { name } => {
            manager()?.remove_role(name)?;
            roles()
        }
        AccessRequest::SetTenant(new_tenant) => {
            let warning = manager()?.set_tenant(new_tenant)?;
            let mut tenants = tenants()?;
            if let Some(tenant) = tenants.iter_mut().find(|it| it.name == new_tenant.name) {
                tenant.warnings.extend(warning);
            }
            Ok(AccessResult::Tenants(tenants))
        }
        AccessRequest::Tenants {} => tenants().map(AccessResult::Tenants),
        AccessRequest::RemoveTenant { name } => {
            manager()?.remove_tenant(name)?;
            tenants().map(AccessResult::Tenants)
        }
    }
}

fn token_infos(table: &AccessTable, database: &Database) -> Vec<TokenInfo> {
    let now_us = expiry_check_time_us(&database.shard);
    table.tokens().map(|token| TokenInfo::from_stored(token, now_us)).collect()
}

fn role_infos(table: &AccessTable) -> Vec<RoleInfo> {
    let built_in = BUILT_IN_ROLES.iter().map(|(name, _, _)| RoleInfo {
        name: (*name).to_owned(),
        grants: table.grants_of_role(name),
        built_in: true,
    });
    let custom = table.roles.iter().map(|(name, grants)| RoleInfo {
        name: name.clone(),
        grants: grants.clone(),
        built_in: false,
    });
    built_in.chain(custom).collect()
}

fn tenant_infos(table: &AccessTable, database: &Database) -> Vec<TenantInfo> {
    let warnings = TenantWarnings::new(table, database);
    let infos = table.tenants().map(|tenant| {
        let usage = tenant.usage(database);
        TenantInfo {
            name: tenant.name.clone(),
            prefix: tenant.prefix().to_owned(),
            collections: usage.collections,
            records: usage.records,
            records_max: tenant.records_max,
            bytes: usage.bytes,
            bytes_max: tenant.bytes_max,
            requests_per_second: tenant.requests_per_second,
            feeds_max: tenant.feeds_max,
            warnings: warnings.of(tenant, usage),
        }
    });
    infos.collect()
}
