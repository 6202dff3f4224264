//! Requests and responses of [`Db::manage_access`](crate::Db::manage_access): tokens, roles and tenants.

pub use crate::access::{
    AccessRequest, AccessResult, Grant, IssuedToken, NewTenant, NewToken, Permission, Permissions,
    RoleInfo, TenantInfo, TokenInfo,
};
