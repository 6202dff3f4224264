//! Authentication and authorization of a served database. Everything is denied unless a right allows it.
//!
//! ```text
//!   token ──▶ Registry ──▶ Principal: a name and rights ──▶ Guard ──▶ the engine (embedded/guarded/mod.rs)
//!                ▲                                            │
//!   records token/, role/ and tenant/ of `_system`            └──▶ AuditLog: the collection `_audit`
//! ```
//!
//! Tokens, roles and tenants are records of the system collection, so every node of a cluster has them. A revocation
//! takes effect on a node as soon as the node has applied it. Only hashes of tokens are stored.

mod acts;
pub(crate) mod administrator;
mod audit;
mod guard;
mod lists;
mod pattern;
mod permission;
mod principal;
pub(crate) mod protections;
mod registry;
mod repeats;
mod role;
mod scope;
mod tenant;
mod token;

#[cfg(test)]
#[cfg(not(explored))]
mod tests;

/// The earlier name, which programs that call `Db::manage_access` use.
pub use acts::AccessRequest as Act;
pub use acts::{
    AccessRequest, Answer, IssuedToken, NewTenant, NewToken, RoleInfo, TenantInfo, TokenInfo,
    carry_out,
};
pub use administrator::ensure_administrator;
pub use audit::{AUDIT_NAME, AuditLog, Event, Outcome};
pub use guard::{Guard, Part};
pub use pattern::Pattern;
pub use permission::{Needs, Permission, Permissions};
pub use principal::{Principal, Right};
pub use registry::{Registry, Table};
pub use role::{BUILT_IN, Grant};
pub use scope::permitted_patterns;
pub use tenant::{Room, Tenant, Usage, usage_in_group};
pub use token::{TokenId, is_token};
