//! Requests and responses of [`Db::manage_access`](crate::Db::manage_access): tokens, roles and tenants.

pub use crate::access::{
    AccessRequest, AccessResult, Grant, IssuedToken, NewTenant, NewToken, Permission, Permissions,
    RoleInfo, TenantInfo, TokenInfo,
};

// Programs for version 0.1 use this name.
#[doc(hidden)]
pub use self::AccessResult as Answer;
