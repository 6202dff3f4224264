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

pub(crate) mod administrator;
mod audit;
mod audit_deduplication;
mod guard;
mod management;
mod pagination;
mod pattern;
mod permission;
mod principal;
pub(crate) mod protections;
mod registry;
mod role;
mod scope;
mod tenant;
mod token;

#[cfg(test)]
#[cfg(not(explored))]
mod tests;

pub use administrator::ensure_administrator;
pub use audit::{AUDIT_NAME, AuditEvent, AuditLog, AuditOutcome};
pub use guard::{AccessGuard, AuditTarget};
/// The earlier name, which programs that call `Db::manage_access` use.
pub use management::AccessRequest as Act;
pub use management::{
    AccessRequest, AccessResponse, IssuedToken, NewTenant, NewToken, RoleInfo, TenantInfo,
    TokenInfo, execute_request,
};
pub use pattern::Pattern;
pub use permission::{Needs, Permission, Permissions};
pub use principal::{Principal, Right};
pub use registry::{AccessRegistry, AccessTable};
pub use role::{BUILT_IN_ROLES, Grant};
pub use scope::permitted_patterns;
pub use tenant::{Tenant, TenantQuota, TenantUsage, usage_in_group};
pub use token::{TokenId, is_token};
