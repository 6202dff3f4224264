//! Management of tokens, roles and tenants. Each change is a record of the system collection that names the user who
//! made it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::pattern::CollectionPattern;
use super::registry::{
    AccessRegistry, AccessTable, ROLE_KEY_PREFIX, StoredRole, StoredTenant, StoredToken,
    TENANT_KEY_PREFIX, TOKEN_KEY_PREFIX, expiry_check_time_us, issue_token,
};
use super::role::{BUILT_IN_ROLES, Grant, built_in_grants};
use super::tenant::Tenant;
use crate::collection::name::validate_collection_name;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::shard;
use crate::shard::entry::Actor;

/// Names are stored in every record that their owner writes, so their length is limited.
const NAME_BYTES_MAX: usize = 128;

/// A token to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// Its name, which is stored as the `actor` of its records.
    pub name: String,
    /// Names of roles.
    pub roles: Vec<String>,
    /// The collections in which the roles apply. Empty means all collections.
    #[serde(default)]
    pub on: Vec<CollectionPattern>,
    /// The tenant it belongs to.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Seconds until it expires. Without this it never expires.
    #[serde(default)]
    pub expires_in_seconds: Option<u64>,
}

/// A tenant to be created or changed. Limits that are absent do not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// Its name.
    pub name: String,
    /// Prefix of its collection names. The default is its name and a dot.
    #[serde(default)]
    pub prefix: Option<String>,
    /// Maximum number of records, counting all revisions. It is also the maximum number of collections.
    #[serde(default)]
    pub records_max: Option<u64>,
    /// Maximum size of all documents and audit events in bytes.
    #[serde(default)]
    pub bytes_max: Option<u64>,
    /// Maximum number of requests per second.
    #[serde(default)]
    pub requests_per_second: Option<u32>,
    /// Maximum number of open feeds.
    #[serde(default)]
    pub feeds_max: Option<u32>,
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
    /// Removes a role. Tokens that have it lose its permissions.
    RemoveRole {
        /// The name.
        name: String,
    },
    /// Creates or changes a tenant.
    SetTenant(NewTenant),
    /// Lists all tenants.
    Tenants {},
    /// Removes a tenant. Its tokens lose their rights, and its collections remain.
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
    /// Number of records, counting all revisions.
    pub records: u64,
    /// The limit of records.
    pub records_max: Option<u64>,
    /// Size of all documents, and of the audit events that its users have caused, in bytes.
    pub bytes: u64,
    /// The limit of bytes.
    pub bytes_max: Option<u64>,
    /// The limit of requests per second.
    pub requests_per_second: Option<u32>,
    /// The limit of open feeds.
    pub feeds_max: Option<u32>,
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
    fn from_stored(token: &StoredToken, now_us: i64) -> Self {
        let state = match token {
            _ if token.revoked_at.is_some() => "revoked",
            _ if token.is_valid(now_us) => "valid",
            _ => "expired",
        };
        TokenInfo {
            name: token.name.clone(),
            roles: token.roles.clone(),
            on: token.on.clone(),
            tenant: token.tenant.clone(),
            created_at: token.created_at.to_string(),
            expires_at: token.expires_at.map(|end| end.to_string()),
            state: state.to_owned(),
        }
    }
}

/// Fails for names that could be misread in logs or commands.
fn check_name(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-@+".contains(c);
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    match has_valid_start && name.len() <= NAME_BYTES_MAX && name.chars().all(is_plain) {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "invalid name {name:?}: use 1 to {NAME_BYTES_MAX} of A-Z a-z 0-9 . _ - @ +, beginning with a letter or digit"
        ))),
    }
}

fn not_found_error(kind: &str, name: &str) -> Error {
    Error::new(Code::NotFound, format!("there is no {kind} {name:?}"))
}

/// Executes `request` for `actor`. The caller must have checked the permission `grant`.
pub fn execute_request(
    database: &Database,
    request: &AccessRequest,
    actor: &Actor,
) -> Result<AccessResult> {
    database.check_open()?;
    let manager = || AccessManager::begin(database, actor);
    match request {
        AccessRequest::CreateToken(new_token) => {
            return manager()?.create_token(new_token).map(AccessResult::Issued);
        }
        AccessRequest::RevokeToken { name } => manager()?.revoke(name)?,
        AccessRequest::SetRole { name, grants } => manager()?.set_role(name, grants)?,
        AccessRequest::RemoveRole { name } => manager()?.remove_role(name)?,
        AccessRequest::SetTenant(new_tenant) => manager()?.set_tenant(new_tenant)?,
        AccessRequest::RemoveTenant { name } => manager()?.remove_tenant(name)?,
        AccessRequest::Tokens {} | AccessRequest::Roles {} | AccessRequest::Tenants {} => {}
    }
    let table = AccessRegistry::new(database).table()?;
    Ok(match request {
        AccessRequest::SetRole { .. }
        | AccessRequest::Roles {}
        | AccessRequest::RemoveRole { .. } => AccessResult::Roles(role_infos(&table)),
        AccessRequest::SetTenant(_)
        | AccessRequest::Tenants {}
        | AccessRequest::RemoveTenant { .. } => AccessResult::Tenants(
            table.tenants().map(|tenant| tenant_info(database, tenant)).collect(),
        ),
        _ => {
            let now_us = expiry_check_time_us(&database.shard);
            let tokens = table.tokens_by_name();
            AccessResult::Tokens(
                tokens.values().map(|token| TokenInfo::from_stored(token, now_us)).collect(),
            )
        }
    })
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

fn tenant_info(database: &Database, tenant: &Tenant) -> TenantInfo {
    let usage = tenant.usage(database);
    TenantInfo {
        name: tenant.name.clone(),
        prefix: tenant.pattern.prefix().unwrap_or_default().to_owned(),
        collections: usage.collections,
        records: usage.records,
        records_max: tenant.records_max,
        bytes: usage.bytes,
        bytes_max: tenant.bytes_max,
        requests_per_second: tenant.requests_per_second,
        feeds_max: tenant.feeds_max,
    }
}

/// Changes tokens, roles and tenants, one change at a time.
pub(super) struct AccessManager<'a> {
    database: &'a Database,
    /// Excludes other changes of access until it is dropped.
    admin_op: shard::commit::admin_op::AdminOp<'a>,
}

impl<'a> AccessManager<'a> {
    /// Waits until no other change of access is running, so that nothing changes between reading and writing.
    pub fn begin(database: &'a Database, actor: &Actor) -> Result<Self> {
        database.check_writable()?;
        let admin_op = shard::commit::admin_op::AdminOp::begin_access_change(&database.shard)?
            .with_actor(actor);
        // A later change may have overtaken a cancelled one.
        crate::host::suspension::check_not_cancelled()
            .map(|()| AccessManager { database, admin_op })
    }

    pub fn now_us(&self) -> i64 {
        expiry_check_time_us(&self.database.shard)
    }

    pub fn access_table(&self) -> Result<std::sync::Arc<AccessTable>> {
        AccessRegistry::new(self.database).table()
    }

    pub fn store_record(&self, prefix: &str, name: &str, value: &impl Serialize) -> Result<()> {
        let body = Document::from_serialize(value)?;
        self.admin_op.commit_system_record(&format!("{prefix}{name}"), &body)
    }

    /// Validates `new_token`, and generates a token. Returns its text and its record, which is not stored yet.
    pub fn prepare_token(&self, new_token: &NewToken) -> Result<(String, StoredToken)> {
        check_name(&new_token.name)?;
        let table = self.access_table()?;
        let now_us = self.now_us();
        if table
            .tokens_by_name()
            .get(new_token.name.as_str())
            .is_some_and(|token| token.is_valid(now_us))
        {
            return Err(Error::invalid(format!(
                "there is a token {:?} already; revoke it first, or choose another name",
                new_token.name
            )));
        }
        if new_token.roles.is_empty() {
            return Err(Error::invalid(
                "a token needs at least one role, such as reader or writer",
            ));
        }
        for role in &new_token.roles {
            if table.grants_of_role(role).is_empty() {
                return Err(not_found_error("role", role));
            }
        }
        if let Some(tenant) =
            new_token.tenant.as_ref().filter(|name| !table.tenants.contains_key(*name))
        {
            return Err(not_found_error("tenant", tenant));
        }
        let patterns = if new_token.on.is_empty() {
            vec![CollectionPattern::all()]
        } else {
            new_token.on.clone()
        };
        let expires_at = new_token.expires_in_seconds.map(|seconds| {
            let lifetime_us = Duration::from_secs(seconds).as_micros().min(i64::MAX as u128) as i64;
            Timestamp::from_micros(now_us.saturating_add(lifetime_us)).min(Timestamp::MAX)
        });
        let token = StoredToken {
            name: new_token.name.clone(),
            id: String::new(),
            hash: String::new(),
            roles: new_token.roles.clone(),
            on: patterns,
            tenant: new_token.tenant.clone(),
            created_at: Timestamp::from_micros(self.database.shard.env.commit_clock.now_us()),
            expires_at,
            revoked_at: None,
        };
        Ok(issue_token(&self.database.shard, token))
    }

    fn create_token(&self, new_token: &NewToken) -> Result<IssuedToken> {
        let (token, stored) = self.prepare_token(new_token)?;
        self.store_record(TOKEN_KEY_PREFIX, &stored.name, &stored)?;
        Ok(IssuedToken { token, info: TokenInfo::from_stored(&stored, self.now_us()) })
    }

    fn revoke(&self, name: &str) -> Result<()> {
        let table = self.access_table()?;
        let token = table.tokens_by_name().get(name).copied().cloned();
        let token = token.ok_or_else(|| not_found_error("token", name))?;
        if token.revoked_at.is_some() {
            return Ok(());
        }
        let revoked_at = Some(Timestamp::from_micros(self.now_us()));
        self.store_record(TOKEN_KEY_PREFIX, name, &StoredToken { revoked_at, ..token })
    }

    fn set_role(&self, name: &str, grants: &[Grant]) -> Result<()> {
        check_name(name)?;
        if built_in_grants(name).is_some() {
            return Err(Error::invalid(format!("role {name:?} is built in; choose another name")));
        }
        // `may` lists the permissions of a grant.
        if grants.is_empty() || grants.iter().any(|grant| grant.may.is_empty()) {
            let detail = "a role needs at least one permission, such as read";
            return Err(Error::invalid(detail));
        }
        self.store_record(ROLE_KEY_PREFIX, name, &StoredRole { grants: grants.to_vec() })
    }

    fn remove_role(&self, name: &str) -> Result<()> {
        match self.access_table()?.roles.contains_key(name) {
            true => self.store_record(ROLE_KEY_PREFIX, name, &StoredRole { grants: Vec::new() }),
            false => Err(not_found_error("role", name)),
        }
    }

    fn set_tenant(&self, new_tenant: &NewTenant) -> Result<()> {
        check_name(&new_tenant.name)?;
        let table = self.access_table()?;
        let old_prefix =
            table.tenants.get(&new_tenant.name).and_then(|tenant| tenant.pattern.prefix());
        let prefix = new_tenant.prefix.clone().or_else(|| old_prefix.map(str::to_owned));
        let prefix = prefix.unwrap_or_else(|| format!("{}.", new_tenant.name));
        validate_collection_name(&prefix)?;
        let pattern = CollectionPattern::with_prefix(&prefix)?;
        let has_overlapping_prefix = |tenant: &&std::sync::Arc<Tenant>| {
            tenant.name != new_tenant.name && tenant.pattern.intersect(&pattern).is_some()
        };
        if let Some(other) = table.tenants().find(has_overlapping_prefix) {
            return Err(Error::invalid(format!(
                "the prefix {prefix:?} overlaps with that of tenant {:?}, {:?}",
                other.name,
                other.pattern.prefix().unwrap_or_default()
            )));
        }
        let tenant = StoredTenant {
            prefix,
            records_max: new_tenant.records_max,
            bytes_max: new_tenant.bytes_max,
            requests_per_second: new_tenant.requests_per_second,
            feeds_max: new_tenant.feeds_max,
            removed: false,
        };
        self.store_record(TENANT_KEY_PREFIX, &new_tenant.name, &tenant)
    }

    fn remove_tenant(&self, name: &str) -> Result<()> {
        let table = self.access_table()?;
        let tenant = table.tenants.get(name).ok_or_else(|| not_found_error("tenant", name))?;
        let prefix = tenant.pattern.prefix().unwrap_or_default().to_owned();
        self.store_record(
            TENANT_KEY_PREFIX,
            name,
            &StoredTenant { prefix, removed: true, ..Default::default() },
        )
    }
}
