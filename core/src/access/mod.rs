//! Authentication and authorization of a served database. Everything is denied unless a right allows it.
//!
//! ```text
//!   token ──▶ Registry ──▶ Principal: a name and rights ──▶ Guard ──▶ the engine (embedded/authorized/mod.rs)
//!                ▲                                            │
//!   records token/, role/ and tenant/ of `_system`            └──▶ AuditLog: the collection `_audit`
//! ```
//!
//! Tokens, roles and tenants are records of the system collection, so every node of a cluster has them. A revocation
//! takes effect on a node as soon as the node has applied it. Only hashes of tokens are stored.

pub(crate) mod admin_bootstrap;
mod audit;
mod audit_deduplication;
mod guard;
mod management;
mod manager;
mod pagination;
mod pattern;
mod permission;
mod permitted_collections;
mod principal;
// The stored record of the safeguards that the database requires of its servers, such as tokens.
pub(crate) mod protections;
mod quota;
mod records;
mod registry;
mod requests;
mod role;
mod table;
mod tenant;
mod tenant_warnings;
mod token;

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

pub use admin_bootstrap::ensure_administrator;
pub use audit::{AUDIT_COLLECTION_NAME, AuditEvent, AuditLog, AuditOutcome};
pub use guard::{AccessGuard, AuditTarget};
pub use management::execute_request;
pub use pattern::CollectionPattern;
pub(crate) use pattern::{check_not_empty, deserialize_list};
pub use permission::{AccessRequirement, Permission, Permissions};
pub use permitted_collections::permitted_patterns;
pub use principal::{AccessRight, Principal};
pub use quota::{BulkQuota, PlannedWrites};
pub use registry::AccessRegistry;
/// The earlier name, which programs that call `Db::manage_access` use.
pub use requests::AccessRequest as Act;
pub use requests::{
    AccessRequest, AccessResult, IssuedToken, NewTenant, NewToken, RoleInfo, TenantInfo, TokenInfo,
};
pub use role::{BUILT_IN_ROLES, Grant};
pub use table::AccessTable;
pub use tenant::{Tenant, TenantUsage, tenant_usage_in_group};
pub use token::{TokenId, has_token_format};
