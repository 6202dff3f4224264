//! Tokens, roles and tenants as they are stored in the system collection, and their copy in memory.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::pattern::Pattern;
use super::permission::Permission;
use super::principal::{Principal, Right};
use super::role::{Grant, built_in};
use super::tenant::Tenant;
use super::token::{self, TokenId};
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::ledger::Slot;
use crate::shard::Shard;
use crate::shard::read::KeyRange;
use crate::shard::state::View;

/// Key prefixes of tokens, roles and tenants in the system collection.
pub(super) const TOKEN: &str = crate::backup::restore::TOKEN_PREFIX;
pub(super) const ROLE: &str = "role/";
pub(super) const TENANT: &str = "tenant/";

/// The record of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredToken {
    pub name: String,
    pub id: String,
    /// SHA-256 of the secret, hexadecimal.
    pub hash: String,
    pub roles: Vec<String>,
    pub on: Vec<Pattern>,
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
struct Known {
    stored: StoredToken,
    principal: Arc<Principal>,
}

/// All tokens, roles and tenants in one state of the system collection.
#[derive(Default)]
pub struct Table {
    /// The end of the system collection when this table was read, to detect later changes.
    end_seq: Option<u64>,
    /// The tokens by their ids, including expired and revoked ones.
    tokens: HashMap<String, Known>,
    /// The grants of the user-defined roles, by name. Removed roles are left out.
    pub(super) roles: BTreeMap<String, Vec<Grant>>,
    /// The tenants by name. Removed tenants are left out.
    pub(super) tenants: BTreeMap<String, Arc<Tenant>>,
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table").field("tokens", &self.tokens.len()).finish_non_exhaustive()
    }
}

/// Reads the newest records whose keys begin with `prefix`. Returns them by the rest of their keys.
fn stored<T: DeserializeOwned>(system: &View, prefix: &str) -> Result<BTreeMap<String, T>> {
    let mut found = BTreeMap::new();
    for leaf in system.scan(&KeyRange::prefix(prefix.as_bytes())) {
        let leaf = leaf?;
        let key = leaf.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
        let name = key.and_then(|key| key.strip_prefix(prefix)).map(str::to_owned);
        if let (Some(name), Slot::Live { body, .. }) = (name, leaf.slot) {
            let value = Document::from_canonical(body)?.deserialize().map_err(|error| {
                let detail = format!("record {prefix}{name} of _system: {}", error.detail());
                Error::new(Code::Corrupt, detail)
            })?;
            found.insert(name, value);
        }
    }
    Ok(found)
}

impl Table {
    /// Reads everything from the system collection.
    pub(super) fn read(system: &View) -> Result<Table> {
        let roles: BTreeMap<String, StoredRole> = stored(system, ROLE)?;
        let roles = roles.into_iter().filter(|(_, role)| !role.grants.is_empty());
        let mut table = Table {
            end_seq: Some(system.end_seq),
            tokens: HashMap::new(),
            roles: roles.map(|(name, role)| (name, role.grants)).collect(),
            tenants: BTreeMap::new(),
        };
        for (name, tenant) in stored::<StoredTenant>(system, TENANT)? {
            if !tenant.removed {
                let on = Pattern::with_prefix(&tenant.prefix)?;
                let StoredTenant { records_max, bytes_max, requests_per_second, feeds_max, .. } =
                    tenant;
                let tenant = Tenant {
                    name: name.clone(),
                    on,
                    records_max,
                    bytes_max,
                    requests_per_second,
                    feeds_max,
                    counted: Mutex::new(None),
                };
                table.tenants.insert(name, Arc::new(tenant));
            }
        }
        for (_, mut token) in stored::<StoredToken>(system, TOKEN)? {
            if bug!("revocation_forgotten") {
                token.revoked_at = None;
            }
            let roles: Vec<(&str, &[Pattern])> =
                token.roles.iter().map(|role| (role.as_str(), &token.on[..])).collect();
            let principal = Principal {
                token: Some(token.id.as_str().into()),
                ends_us: token.expires_at.map(Timestamp::micros),
                ..table.principal(&token.name, &roles, token.tenant.as_deref())
            };
            let known = Known { principal: Arc::new(principal), stored: token };
            table.tokens.insert(known.stored.id.clone(), known);
        }
        Ok(table)
    }

    /// The permissions of a role. An unknown role has none.
    pub(super) fn grants(&self, role: &str) -> Vec<Grant> {
        built_in(role).or_else(|| self.roles.get(role).cloned()).unwrap_or_default()
    }

    /// A principal with these roles, each in the collections that match one of its patterns. The principal of a
    /// removed tenant has no rights.
    pub fn principal(
        &self,
        name: &str,
        roles: &[(&str, &[Pattern])],
        tenant: Option<&str>,
    ) -> Principal {
        let found = tenant.and_then(|tenant| self.tenants.get(tenant)).cloned();
        let limit = match (tenant, &found) {
            (None, _) => Some(Pattern::all()),
            (Some(_), found) => found.as_ref().map(|tenant| tenant.on.clone()),
        };
        let mut rights = Vec::new();
        for (role, patterns) in roles {
            for grant in self.grants(role) {
                for pattern in *patterns {
                    let on = limit.as_ref().and_then(|limit| grant.on.and(pattern)?.and(limit));
                    let on = if bug!("role_applies_everywhere") { limit.clone() } else { on };
                    let may = grant.may.iter().copied().collect();
                    rights.extend(on.map(|on| Right { may, on }));
                }
            }
        }
        Principal { name: name.into(), rights, tenant: found, token: None, ends_us: None }
    }

    /// Whether any token exists, valid or not.
    pub fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// The stored tokens, by name.
    pub(super) fn by_name(&self) -> BTreeMap<&str, &StoredToken> {
        self.tokens.values().map(|known| (known.stored.name.as_str(), &known.stored)).collect()
    }

    /// Whether a valid token can manage tokens.
    pub(super) fn has_administrator(&self, now_us: i64) -> bool {
        self.tokens.values().any(|known| {
            known.stored.is_valid(now_us) && known.principal.may_everywhere(Permission::Grant)
        })
    }

    /// The tenants.
    pub fn tenants(&self) -> impl Iterator<Item = &Arc<Tenant>> {
        self.tenants.values()
    }
}

/// The tokens, roles and tenants of a database, always in their newest state.
#[derive(Debug)]
pub struct Registry {
    /// The shard with the system collection.
    shard: Arc<Shard>,
    /// A cache that any caller replaces when it is outdated. A race can store an older table, which
    /// the next caller detects by `end_seq`.
    table: ArcSwap<Table>,
}

/// The time with which the expiry of tokens is compared, in microseconds since the epoch. The commit clock follows
/// jumps of the wall clock slowly, but after a pause of the machine such a jump is right. So a token has expired as
/// soon as either clock is past its end.
pub(super) fn latest_us(shard: &Shard) -> i64 {
    shard.env.times.now_us().max(shard.env.host.clock.wall_us())
}

fn refused(detail: &str) -> Error {
    Error::new(Code::Unauthenticated, detail)
}

impl Registry {
    /// The registry of `database`.
    pub fn new(database: &Database) -> Self {
        Registry { shard: database.shard.clone(), table: ArcSwap::default() }
    }

    /// Returns the current table. Reads it again if the system collection has grown.
    pub fn table(&self) -> Result<Arc<Table>> {
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system];
        let table = self.table.load_full();
        if table.end_seq == Some(system.end_seq) {
            return Ok(table);
        }
        let table = Arc::new(Table::read(system)?);
        self.table.store(table.clone());
        Ok(table)
    }

    /// Returns the principal of a token. An `unauthenticated` error gives the reason but never contains the token.
    pub fn authenticate(&self, token: &str) -> Result<Arc<Principal>> {
        let (id, secret) = token::parse(token).ok_or_else(|| {
            refused("malformed token: a token begins with bdb_ and has 85 characters")
        })?;
        let table = self.table()?;
        let known = table.tokens.get(id);
        let is_genuine = |known: &&Known| token::is_same(&known.stored.hash, &token::hash(secret));
        let Some(known) = known.filter(is_genuine) else {
            return Err(refused("unknown token; it may belong to another database"));
        };
        let stored = &known.stored;
        if let Some(revoked) = stored.revoked_at {
            return Err(refused(&format!("token {:?} was revoked at {revoked}", stored.name)));
        }
        if !stored.is_valid(latest_us(&self.shard)) {
            let end = stored.expires_at.map(|end| end.to_string()).unwrap_or_default();
            return Err(refused(&format!("token {:?} expired at {end}", stored.name)));
        }
        Ok(known.principal.clone())
    }

    /// Returns the principal with its current rights. Long operations call this repeatedly, because a token can expire
    /// or be revoked, and its roles can change.
    pub fn renew(&self, principal: &Arc<Principal>) -> Result<Arc<Principal>> {
        let now_us = latest_us(&self.shard);
        if principal.ends_us.is_some_and(|end_us| now_us >= end_us) {
            return Err(refused("the token has expired"));
        }
        let Some(id) = &principal.token else { return Ok(principal.clone()) };
        let table = self.table()?;
        let known = table.tokens.get(&**id).filter(|known| known.stored.is_valid(now_us));
        known
            .map(|known| known.principal.clone())
            .ok_or_else(|| refused("the token has been revoked"))
    }

    /// Returns the name of a token with a correct secret, even if it has expired or was revoked. Used for logging
    /// refusals.
    pub fn name_of(&self, token: &str) -> Option<String> {
        let (id, secret) = token::parse(token)?;
        let table = self.table().ok()?;
        let known = table.tokens.get(id)?;
        token::is_same(&known.stored.hash, &token::hash(secret)).then(|| known.stored.name.clone())
    }
}

/// Creates a token with the properties of `template`. Returns its text and its record.
pub(super) fn issue(shard: &Shard, of: StoredToken) -> (String, StoredToken) {
    let (text, TokenId(id), hash) = token::make(&*shard.env.host.random);
    (text, StoredToken { id, hash, ..of })
}
