//! The requests that manage tokens, roles and tenants, and their results.

use serde::{Deserialize, Deserializer, Serialize};

use super::pattern::{CollectionPattern, deserialize_list};
use super::records::StoredToken;
use super::role::Grant;

/// A token to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Its name, which is stored as the `actor` of its records.
    pub name: String,
    /// Names of roles.
    pub roles: Vec<String>,
    /// The collections in which the roles apply. The default is all. An empty list is refused.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "deserialize_list"
    )]
    pub on: Option<Vec<CollectionPattern>>,
    /// The tenant it belongs to.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Seconds until it expires. Without this it never expires.
    #[serde(default)]
    pub expires_in_seconds: Option<u64>,
}

/// A tenant to be created or changed. A limit that is `None` stays as it is, and `Some(None)` removes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// Its name.
    #[serde(default)]
    pub name: String,
    /// Prefix of its collection names. The default is its name and a dot.
    #[serde(default)]
    pub prefix: Option<String>,
    /// Maximum number of stored records, counting all revisions. It is also the maximum number of collections.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub records_max: Option<Option<u64>>,
    /// Maximum size of all stored documents in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub bytes_max: Option<Option<u64>>,
    /// Maximum number of requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub requests_per_second: Option<Option<u32>>,
    /// Maximum number of open feeds.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub feeds_max: Option<Option<u32>>,
    /// Whether it may get the collections of an earlier tenant, because it is the same customer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
}

/// Distinguishes a field that is null from one that is missing.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

/// An administrative operation on tokens, roles and tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AccessRequest {
    /// Creates a token.
    CreateToken(NewToken),
    /// Lists all tokens.
    Tokens {},
    /// Revokes the token with this name.
    RevokeToken {
        /// The name.
        name: String,
    },
    /// Creates or replaces a role.
    SetRole {
        /// The name.
        name: String,
        /// Its permissions.
        grants: Vec<Grant>,
    },
    /// Lists all roles.
    Roles {},
    /// Removes a role, also from the tokens that have it.
    RemoveRole {
        /// The name.
        name: String,
    },
    /// Creates or changes a tenant.
    SetTenant(NewTenant),
    /// Lists all tenants.
    Tenants {},
    /// Removes a tenant, and revokes its tokens. Its collections remain.
    RemoveTenant {
        /// The name.
        name: String,
    },
}

impl AccessRequest {
    /// Whether the operation changes anything.
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            AccessRequest::Tokens {} | AccessRequest::Roles {} | AccessRequest::Tenants {}
        )
    }

    /// The name of the operation in the audit log, and the name of its object.
    pub fn audit_operation_and_object(&self) -> (&'static str, Option<&str>) {
        match self {
            AccessRequest::CreateToken(token) => ("create_token", Some(&token.name)),
            AccessRequest::Tokens {} => ("tokens", None),
            AccessRequest::RevokeToken { name } => ("revoke_token", Some(name)),
            AccessRequest::SetRole { name, .. } => ("set_role", Some(name)),
            AccessRequest::Roles {} => ("roles", None),
            AccessRequest::RemoveRole { name } => ("remove_role", Some(name)),
            AccessRequest::SetTenant(tenant) => ("set_tenant", Some(&tenant.name)),
            AccessRequest::Tenants {} => ("tenants", None),
            AccessRequest::RemoveTenant { name } => ("remove_tenant", Some(name)),
        }
    }
}

/// A token without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    /// The name.
    pub name: String,
    /// Names of roles.
    pub roles: Vec<String>,
    /// The collections in which the roles apply.
    pub on: Vec<CollectionPattern>,
    /// The tenant it belongs to.
    pub tenant: Option<String>,
    /// When it was created, RFC 3339.
    pub created_at: String,
    /// When it expires, RFC 3339.
    pub expires_at: Option<String>,
    /// `valid`, `expired` or `revoked`.
    pub state: String,
    /// After its revocation: why the scheduled backup does not have this yet, so that a restore would undo it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_pending: Option<String>,
}

/// A new token with its secret. The secret is not stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedToken {
    /// The token as clients send it.
    pub token: String,
    /// Its other properties.
    pub info: TokenInfo,
}

impl std::fmt::Debug for IssuedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IssuedToken").field("info", &self.info).finish_non_exhaustive()
    }
}

/// A role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleInfo {
    /// The name.
    pub name: String,
    /// Its permissions.
    pub grants: Vec<Grant>,
    /// Whether it is built in.
    pub built_in: bool,
}

/// A tenant with its usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantInfo {
    /// The name.
    pub name: String,
    /// Prefix of its collection names.
    pub prefix: String,
    /// Number of collections.
    pub collections: u64,
    /// Number of records, counting all revisions. Erased and expired ones do not count.
    pub records: u64,
    /// The limit of records.
    pub records_max: Option<u64>,
    /// Size of their documents in bytes.
    pub bytes: u64,
    /// The limit of bytes.
    pub bytes_max: Option<u64>,
    /// The limit of requests per second.
    pub requests_per_second: Option<u32>,
    /// The limit of open feeds.
    pub feeds_max: Option<u32>,
    /// What an administrator should know, for example that the tenant is nearly full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The result of an [`AccessRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessResult {
    /// The new token.
    Issued(IssuedToken),
    /// Tokens by name.
    Tokens(Vec<TokenInfo>),
    /// Roles by name, the built-in ones first.
    Roles(Vec<RoleInfo>),
    /// Tenants by name.
    Tenants(Vec<TenantInfo>),
}

impl TokenInfo {
    pub(super) fn from_stored(token: &StoredToken, now_us: i64) -> Self {
        let state = match token {
            _ if token.revoked_at.is_some() => "revoked",
            _ if token.is_valid(now_us) => "valid",
            _ => "expired",
        };
        TokenInfo {
            name: token.name.clone(),
            roles: token.roles.clone(),
            on: token.collections.clone(),
            tenant: token.tenant.clone(),
            created_at: token.created_at.to_string(),
            expires_at: token.expires_at.map(|end| end.to_string()),
            state: state.to_owned(),
            backup_pending: None,
        }
    }
}
