//! Authenticates tokens by the newest state of the system collection.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::principal::Principal;
use super::records::StoredToken;
use super::table::{AccessTable, TokenEntry};
use super::token::{self, TokenId};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::shard::Shard;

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

    /// Returns the current table. Reads the records that the system collection has got since the last call.
    pub fn table(&self) -> Result<Arc<AccessTable>> {
        let state = self.shard.snapshot();
        let system_collection = &state.collections[&state.system_collection_id];
        let table = self.table.load_full();
        if table.end_seq >= Some(system_collection.end_seq) {
            return Ok(table);
        }
        let table = Arc::new(table.caught_up(system_collection)?);
        self.table.store(table.clone());
        Ok(table)
    }

    /// Returns the principal of a token. An error gives the reason but never contains the token.
    pub fn authenticate(&self, token: &str) -> Result<Arc<Principal>> {
        let (id, secret) = token::parse(token).ok_or_else(|| {
            unauthenticated_error("malformed token: a token begins with bdb_ and has 85 characters")
        })?;
        let table = self.table()?;
        let entry = table.tokens_by_id.get(id);
        let has_matching_secret = |entry: &&Arc<TokenEntry>| {
            token::constant_time_eq(&entry.stored.hash, &token::hash(secret))
        };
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
        Ok(table.principal_of(entry))
    }

    /// Returns the principal with its current rights. Long operations call this repeatedly, because a token can expire
    /// or be revoked, and its roles can change.
    pub fn refresh_principal(&self, principal: &Arc<Principal>) -> Result<Arc<Principal>> {
        let now_us = expiry_check_time_us(&self.shard);
        if principal.expires_at_us.is_some_and(|end_us| now_us >= end_us) {
            return Err(unauthenticated_error("the token has expired"));
        }
        let table = self.table()?;
        let Some(id) = &principal.token_id else {
            // The token is from an identity provider, so it cannot be revoked. But it ends with its tenant.
            return match &principal.tenant {
                Some(tenant)
                    if !table.tenant(&tenant.name).is_some_and(|it| it.is_same_as(tenant)) =>
                {
                    Err(unauthenticated_error("the tenant of the token has been removed"))
                }
                _ => Ok(principal.clone()),
            };
        };
        let entry = table.tokens_by_id.get(&**id).filter(|entry| entry.stored.is_valid(now_us));
        entry
            .map(|entry| table.principal_of(entry))
            .ok_or_else(|| unauthenticated_error("the token has been revoked"))
    }

    /// Returns the name of a token with a correct secret, even if it has expired or was revoked. Used for logging
    /// refusals.
    pub fn token_name(&self, token: &str) -> Option<String> {
        let (id, secret) = token::parse(token)?;
        let table = self.table().ok()?;
        let entry = table.tokens_by_id.get(id)?;
        token::constant_time_eq(&entry.stored.hash, &token::hash(secret))
            .then(|| entry.stored.name.clone())
    }
}

/// Creates a token with the properties of `template`. Returns its text and its record.
pub(super) fn issue_token(shard: &Shard, template: StoredToken) -> (String, StoredToken) {
    let (text, TokenId(id), hash) = token::generate(&*shard.env.host.random);
    (text, StoredToken { id, hash, ..template })
}
