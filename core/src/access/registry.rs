//! Tokens, roles and tenants as they are stored in the system collection, and their copy in memory.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::pattern::CollectionPattern;
use super::permission::Permission;
use super::principal::{AccessRight, Principal};
use super::role::{Grant, built_in_grants};
use super::tenant::Tenant;
use super::token::{self, TokenId};
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::locks::Mutex;
use crate::ledger::LedgerBodySlot;
use crate::shard::Shard;
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;

/// Key prefixes of tokens, roles and tenants in the system collection.
pub(super) const TOKEN_KEY_PREFIX: &str = crate::backup::restore::TOKEN_RECORD_PREFIX;
pub(super) const ROLE_KEY_PREFIX: &str = "role/";
pub(super) const TENANT_KEY_PREFIX: &str = "tenant/";

/// The record of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredToken {
    pub name: String,
    pub id: String,
    /// SHA-256 of the secret, hexadecimal.
    pub hash: String,
    pub roles: Vec<String>,
    /// The collections in which the roles apply.
    pub on: Vec<CollectionPattern>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub created_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_at: Option<Timestamp>,
}

impl StoredToken {
    /// Whether the token is accepted at `now_us`.
    pub fn is_valid(&self, now_us: i64) -> bool {
        self.revoked_at.is_none() && self.expires_at.is_none_or(|end| now_us < end.micros())
    }
}

/// The record of a user-defined role. A removed role has no grants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredRole {
    pub grants: Vec<Grant>,
}

/// The record of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StoredTenant {
    pub prefix: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feeds_max: Option<u32>,
    #[serde(default)]
    pub removed: bool,
}

/// A token, and the rights that its roles give it.
struct TokenEntry {
    stored: StoredToken,
    principal: Arc<Principal>,
}

/// All tokens, roles and tenants in one state of the system collection.
#[derive(Default)]
pub struct AccessTable {
    /// The end of the system collection when this table was read, to detect later changes.
    end_seq: Option<u64>,
    /// The tokens by their ids, including expired and revoked ones.
    tokens: HashMap<String, TokenEntry>,
    /// The grants of the user-defined roles, by name. Removed roles are left out.
    pub(super) roles: BTreeMap<String, Vec<Grant>>,
    /// The tenants by name. Removed tenants are left out.
    pub(super) tenants: BTreeMap<String, Arc<Tenant>>,
}

impl std::fmt::Debug for AccessTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessTable").field("tokens", &self.tokens.len()).finish_non_exhaustive()
    }
}

/// Reads the newest records whose keys begin with `prefix`. Returns them by the rest of their keys.
fn read_records<T: DeserializeOwned>(
    system_collection: &CollectionView,
    prefix: &str,
) -> Result<BTreeMap<String, T>> {
    let mut records = BTreeMap::new();
    for leaf in system_collection.scan(&KeyRange::prefix(prefix.as_bytes())) {
        let leaf = leaf?;
        let key = leaf.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
        let name = key.and_then(|key| key.strip_prefix(prefix)).map(str::to_owned);
        if let (Some(name), LedgerBodySlot::Live { body, .. }) = (name, leaf.body_slot) {
            let value = Document::from_canonical(body)?.deserialize().map_err(|error| {
                let detail = format!("record {prefix}{name} of _system: {}", error.detail());
                Error::new(Code::Corrupt, detail)
            })?;
            records.insert(name, value);
        }
    }
    Ok(records)
}

impl AccessTable {
    /// Reads everything from the system collection.
    pub(super) fn read(system_collection: &CollectionView) -> Result<AccessTable> {
        let roles: BTreeMap<String, StoredRole> = read_records(system_collection, ROLE_KEY_PREFIX)?;
        let roles = roles.into_iter().filter(|(_, role)| !role.grants.is_empty());
        let mut table = AccessTable {
            end_seq: Some(system_collection.end_seq),
            tokens: HashMap::new(),
            roles: roles.map(|(name, role)| (name, role.grants)).collect(),
            tenants: BTreeMap::new(),
        };
        for (name, tenant) in read_records::<StoredTenant>(system_collection, TENANT_KEY_PREFIX)? {
            if !tenant.removed {
                let pattern = CollectionPattern::with_prefix(&tenant.prefix)?;
                let StoredTenant { records_max, bytes_max, requests_per_second, feeds_max, .. } =
                    tenant;
                let tenant = Tenant {
                    name: name.clone(),
                    pattern,
                    records_max,
                    bytes_max,
                    requests_per_second,
                    feeds_max,
                    cached_usage: Mutex::new(None),
                };
                table.tenants.insert(name, Arc::new(tenant));
            }
        }
        for (_, mut token) in read_records::<StoredToken>(system_collection, TOKEN_KEY_PREFIX)? {
            // `seeded_bug!` is true only in test builds that contain this seeded defect.
            if seeded_bug!("revocation_forgotten") {
                token.revoked_at = None;
            }
            let roles: Vec<(&str, &[CollectionPattern])> =
                token.roles.iter().map(|role| (role.as_str(), &token.on[..])).collect();
            let principal = Principal {
                token_id: Some(token.id.as_str().into()),
                expires_at_us: token.expires_at.map(Timestamp::micros),
                ..table.build_principal(&token.name, &roles, token.tenant.as_deref())
            };
            let entry = TokenEntry { principal: Arc::new(principal), stored: token };
            table.tokens.insert(entry.stored.id.clone(), entry);
        }
        Ok(table)
    }

    /// The permissions of a role. An unknown role has none.
    pub(super) fn grants_of_role(&self, role: &str) -> Vec<Grant> {
        built_in_grants(role).or_else(|| self.roles.get(role).cloned()).unwrap_or_default()
    }

    /// A principal with these roles, each in the collections that match one of its patterns. The principal of a
    /// removed tenant has no rights.
    pub fn build_principal(
        &self,
        name: &str,
        roles: &[(&str, &[CollectionPattern])],
        tenant: Option<&str>,
    ) -> Principal {
        let known_tenant = tenant.and_then(|tenant| self.tenants.get(tenant)).cloned();
        let tenant_pattern = match (tenant, &known_tenant) {
            (None, _) => Some(CollectionPattern::all()),
            (Some(_), known_tenant) => known_tenant.as_ref().map(|tenant| tenant.pattern.clone()),
        };
        let mut rights = Vec::new();
        for (role, patterns) in roles {
            for grant in self.grants_of_role(role) {
                for pattern in *patterns {
                    // A grant gives the permissions `may` in the collections that match `on`.
                    let effective_pattern = tenant_pattern.as_ref().and_then(|tenant_pattern| {
                        grant.on.intersect(pattern)?.intersect(tenant_pattern)
                    });
                    let effective_pattern = if seeded_bug!("role_applies_everywhere") {
                        tenant_pattern.clone()
                    } else {
                        effective_pattern
                    };
                    let permissions = grant.may.iter().copied().collect();
                    rights.extend(effective_pattern.map(|effective_pattern| AccessRight {
                        permissions,
                        pattern: effective_pattern,
                    }));
                }
            }
        }
        Principal {
            name: name.into(),
            rights,
            tenant: known_tenant,
            token_id: None,
            expires_at_us: None,
        }
    }

    /// Whether any token exists, valid or not.
    pub fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// The stored tokens, by name.
    pub(super) fn tokens_by_name(&self) -> BTreeMap<&str, &StoredToken> {
        self.tokens.values().map(|entry| (entry.stored.name.as_str(), &entry.stored)).collect()
    }

    /// Whether a valid token can manage tokens.
    pub(super) fn has_administrator(&self, now_us: i64) -> bool {
        self.tokens.values().any(|entry| {
            entry.stored.is_valid(now_us)
                && entry.principal.has_permission_everywhere(Permission::Grant)
        })
    }

    /// The tenants.
    pub fn tenants(&self) -> impl Iterator<Item = &Arc<Tenant>> {
        self.tenants.values()
    }
}

/// The tokens, roles and tenants of a database, always in their newest state.
#[derive(Debug)]
pub struct AccessRegistry {
    /// The shard with the system collection.
    shard: Arc<Shard>,
    /// A cache that any caller replaces when it is outdated. A race can store an older table, which
    /// the next caller detects by `end_seq`.
    table: ArcSwap<AccessTable>,
}

/// The time with which the expiry of tokens is compared, in microseconds since the epoch. The commit clock follows
/// jumps of the wall clock slowly, but after a pause of the machine such a jump is right. So a token has expired as
/// soon as either clock is past its end.
pub(super) fn expiry_check_time_us(shard: &Shard) -> i64 {
    shard.env.commit_clock.now_us().max(shard.env.host.clock.wall_us())
}

fn unauthenticated_error(detail: &str) -> Error {
    Error::new(Code::Unauthenticated, detail)
}

impl AccessRegistry {
    /// The registry of `database`.
    pub fn new(database: &Database) -> Self {
        AccessRegistry { shard: database.shard.clone(), table: ArcSwap::default() }
    }

    /// Returns the current table. Reads it again if the system collection has grown.
    pub fn table(&self) -> Result<Arc<AccessTable>> {
        let state = self.shard.snapshot();
        let system_collection = &state.collections[&state.system_collection_id];
        let table = self.table.load_full();
        if table.end_seq == Some(system_collection.end_seq) {
            return Ok(table);
        }
        let table = Arc::new(AccessTable::read(system_collection)?);
        self.table.store(table.clone());
        Ok(table)
    }

    /// Returns the principal of a token. An error gives the reason but never contains the token.
    pub fn authenticate(&self, token: &str) -> Result<Arc<Principal>> {
        let (id, secret) = token::parse(token).ok_or_else(|| {
            unauthenticated_error("malformed token: a token begins with bdb_ and has 85 characters")
        })?;
        let table = self.table()?;
        let entry = table.tokens.get(id);
        let has_matching_secret =
            |entry: &&TokenEntry| token::constant_time_eq(&entry.stored.hash, &token::hash(secret));
        let Some(entry) = entry.filter(has_matching_secret) else {
            return Err(unauthenticated_error("unknown token; it may belong to another database"));
        };
        let stored = &entry.stored;
        if let Some(revoked_at) = stored.revoked_at {
            return Err(unauthenticated_error(&format!(
                "token {:?} was revoked at {revoked_at}",
                stored.name
            )));
        }
        if !stored.is_valid(expiry_check_time_us(&self.shard)) {
            let expiry = stored.expires_at.map(|expiry| expiry.to_string()).unwrap_or_default();
            return Err(unauthenticated_error(&format!(
                "token {:?} expired at {expiry}",
                stored.name
            )));
        }
        Ok(entry.principal.clone())
    }

    /// Returns the principal with its current rights. Long operations call this repeatedly, because a token can expire
    /// or be revoked, and its roles can change.
    pub fn refresh_principal(&self, principal: &Arc<Principal>) -> Result<Arc<Principal>> {
        let now_us = expiry_check_time_us(&self.shard);
        if principal.expires_at_us.is_some_and(|end_us| now_us >= end_us) {
            return Err(unauthenticated_error("the token has expired"));
        }
        let Some(id) = &principal.token_id else { return Ok(principal.clone()) };
        let table = self.table()?;
        let entry = table.tokens.get(&**id).filter(|entry| entry.stored.is_valid(now_us));
        entry
            .map(|entry| entry.principal.clone())
            .ok_or_else(|| unauthenticated_error("the token has been revoked"))
    }

    /// Returns the name of a token with a correct secret, even if it has expired or was revoked. Used for logging
    /// refusals.
    pub fn token_name(&self, token: &str) -> Option<String> {
        let (id, secret) = token::parse(token)?;
        let table = self.table().ok()?;
        let entry = table.tokens.get(id)?;
        token::constant_time_eq(&entry.stored.hash, &token::hash(secret))
            .then(|| entry.stored.name.clone())
    }
}

/// Creates a token with the properties of `template`. Returns its text and its record.
pub(super) fn issue_token(shard: &Shard, template: StoredToken) -> (String, StoredToken) {
    let (text, TokenId(id), hash) = token::generate(&*shard.env.host.random);
    (text, StoredToken { id, hash, ..template })
}
