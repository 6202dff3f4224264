//! Tokens, roles and tenants as they are stored in the system collection.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::pattern::CollectionPattern;
use super::role::Grant;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::ledger::{LedgerBodySlot, StoredLeaf};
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
    #[serde(rename = "on")]
    pub collections: Vec<CollectionPattern>,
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
    /// Whether the limits of records and bytes also refuse the writes of tokens without this tenant. Earlier releases
    /// do not write this field.
    #[serde(default)]
    pub limits_bind_all_writers: bool,
    /// When a tenant of this name was last removed. Only records with `limits_bind_all_writers` state it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_removal_at: Option<Timestamp>,
}

/// The key of a record of the system collection. It is empty for other leaves.
pub(super) fn key_of(leaf: &StoredLeaf) -> &str {
    leaf.key.as_deref().and_then(|key| std::str::from_utf8(key).ok()).unwrap_or_default()
}

/// Decodes the record of a token, a role or a tenant.
pub(super) fn decode<T: DeserializeOwned>(leaf: &StoredLeaf) -> Result<T> {
    let corrupt = |detail: &str| {
        Error::new(Code::Corrupt, format!("record {} of _system: {detail}", key_of(leaf)))
    };
    let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else {
        return Err(corrupt("its document is missing"));
    };
    Document::from_canonical(body.clone())?.deserialize().map_err(|error| corrupt(error.detail()))
}

/// Returns the newest revision of the record with the key `prefix` and `name`.
pub(super) fn newest_leaf(
    system_collection: &CollectionView,
    prefix: &str,
    name: &str,
) -> Result<Option<StoredLeaf>> {
    system_collection.get(format!("{prefix}{name}").as_bytes(), None)
}

/// Returns when a tenant was last removed, at or before the revision `leaf` of its record.
pub(super) fn last_removal_time(
    system_collection: &CollectionView,
    mut leaf: StoredLeaf,
) -> Result<Option<Timestamp>> {
    loop {
        let tenant: StoredTenant = decode(&leaf)?;
        if tenant.removed {
            return Ok(Some(Timestamp::from_micros(leaf.time_us)));
        }
        match leaf.prev_seq {
            Some(seq) if !tenant.limits_bind_all_writers => {
                leaf = system_collection.collection.read(seq)?;
            }
            _ => return Ok(tenant.earlier_removal_at),
        }
    }
}
