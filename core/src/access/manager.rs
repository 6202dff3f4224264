//! Changes of tokens, roles and tenants. Each is a record of the system collection that names the user who made it.
//!
//! Tokens refer to roles and tenants by name, and a name can be used again. So the tokens are changed before a name
//! is removed.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::pattern::{CollectionPattern, check_not_empty};
use super::records::{
    ROLE_KEY_PREFIX, StoredRole, StoredTenant, StoredToken, TENANT_KEY_PREFIX, TOKEN_KEY_PREFIX,
    decode, key_of, last_removal_time, newest_leaf,
};
use super::registry::{AccessRegistry, expiry_check_time_us, issue_token};
use super::requests::{IssuedToken, NewTenant, NewToken, TokenInfo};
use super::role::{Grant, built_in_grants};
use super::table::AccessTable;
use super::tenant::Tenant;
use super::tenant_warnings::{collections_with_prefix, list_names, takeover_warning};
use crate::collection::name::validate_collection_name;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::shard;
use crate::shard::entry::Actor;
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;

/// Names are stored in every record that their owner writes, so their length is limited.
const NAME_BYTES_MAX: usize = 128;
/// The most tokens that one entry of the log changes.
const TOKENS_PER_ENTRY_MAX: usize = 500;

/// Fails for names that could be misread in logs or commands.
fn check_name(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-@+".contains(c);
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if has_valid_start && name.len() <= NAME_BYTES_MAX && name.chars().all(is_plain) {
        Ok(())
    } else {
        Err(Error::invalid(format!(
            "invalid name {name:?}: use 1 to {NAME_BYTES_MAX} of A-Z a-z 0-9 . _ - @ +, beginning with a letter or digit"
        )))
    }
}

fn not_found_error(kind: &str, name: &str) -> Error {
    Error::new(Code::NotFound, format!("there is no {kind} {name:?}"))
}

/// Changes tokens, roles and tenants, one change at a time.
pub(super) struct AccessManager<'a> {
    database: &'a Database,
    registry: &'a AccessRegistry,
    /// Excludes other changes of access until it is dropped.
    admin_op: shard::commit::admin_op::AdminOp<'a>,
}

impl<'a> AccessManager<'a> {
    /// Waits until no other change of access is running, so that nothing changes between reading and writing.
    pub fn begin(
        database: &'a Database,
        registry: &'a AccessRegistry,
        actor: &Actor,
    ) -> Result<Self> {
        database.check_writable()?;
        let admin_op = shard::commit::admin_op::AdminOp::begin_access_change(&database.shard)?
            .with_actor(actor);
        // A later change may have overtaken a cancelled one.
        crate::host::suspension::check_not_cancelled().map(|()| AccessManager {
            database,
            registry,
            admin_op,
        })
    }

    pub fn now_us(&self) -> i64 {
        expiry_check_time_us(&self.database.shard)
    }

    pub fn access_table(&self) -> Result<std::sync::Arc<AccessTable>> {
        self.registry.table()
    }

    fn system_collection(&self) -> CollectionView {
        let state = self.database.shard.snapshot();
        state.collections[&state.system_collection_id].clone()
    }

    /// Reads one record. Unlike the table, this does not load all tokens into a process that has not needed them yet.
    fn read_record<T: DeserializeOwned>(&self, prefix: &str, name: &str) -> Result<Option<T>> {
        newest_leaf(&self.system_collection(), prefix, name)?.map(|leaf| decode(&leaf)).transpose()
    }

    fn has_role(&self, name: &str) -> Result<bool> {
        let stored = self.read_record::<StoredRole>(ROLE_KEY_PREFIX, name)?;
        Ok(built_in_grants(name).is_some() || stored.is_some_and(|role| !role.grants.is_empty()))
    }

    fn has_tenant(&self, name: &str) -> Result<bool> {
        let stored = self.read_record::<StoredTenant>(TENANT_KEY_PREFIX, name)?;
        Ok(stored.is_some_and(|tenant| !tenant.removed))
    }

    /// Stores what `change` makes of each token that is not revoked. An expired one is included, because a wrong clock
    /// can make it seem expired.
    fn change_tokens(&self, change: impl Fn(&StoredToken) -> Option<StoredToken>) -> Result<()> {
        let table = self.access_table()?;
        let changed = table.tokens().filter(|token| token.revoked_at.is_none()).filter_map(change);
        let records = changed.map(|token| {
            Ok((format!("{TOKEN_KEY_PREFIX}{}", token.name), Document::from_serialize(&token)?))
        });
        let records = records.collect::<Result<Vec<_>>>()?;
        records
            .chunks(TOKENS_PER_ENTRY_MAX)
            .try_for_each(|records| self.admin_op.commit_system_records(records))
    }

    fn revoke_tokens_of_tenant(&self, name: &str) -> Result<()> {
        let revoked_at = Some(Timestamp::from_micros(self.now_us()));
        self.change_tokens(|token| {
            let is_of_tenant = token.tenant.as_deref() == Some(name);
            is_of_tenant.then(|| StoredToken { revoked_at, ..token.clone() })
        })
    }

    fn take_role_from_tokens(&self, name: &str) -> Result<()> {
        self.change_tokens(|token| {
            token.roles.iter().any(|role| role == name).then(|| {
                let roles = token.roles.iter().filter(|role| *role != name).cloned().collect();
                StoredToken { roles, ..token.clone() }
            })
        })
    }

    pub fn store_record(&self, prefix: &str, name: &str, value: &impl Serialize) -> Result<()> {
        let body = Document::from_serialize(value)?;
        self.admin_op.commit_system_record(&format!("{prefix}{name}"), &body)
    }

    /// Validates `new_token`, and generates a token. Returns its text and its record, which is not stored yet.
    pub fn prepare_token(&self, new_token: &NewToken) -> Result<(String, StoredToken)> {
        check_name(&new_token.name)?;
        let now_us = self.now_us();
        let existing = self.read_record::<StoredToken>(TOKEN_KEY_PREFIX, &new_token.name)?;
        if existing.is_some_and(|token| token.is_valid(now_us)) {
            return Err(Error::invalid(format!(
                "there is a token {:?} already; choose another name. To replace a token, create the new one, \
                 switch to it, and only then revoke the old one",
                new_token.name
            )));
        }
        if new_token.roles.is_empty() {
            return Err(Error::invalid(
                "a token needs at least one role, such as reader or writer",
            ));
        }
        for role in &new_token.roles {
            if !self.has_role(role)? {
                return Err(not_found_error("role", role));
            }
        }
        if let Some(tenant) = &new_token.tenant
            && !self.has_tenant(tenant)?
        {
            return Err(not_found_error("tenant", tenant));
        }
        check_not_empty(new_token.on.as_deref())?;
        let patterns = new_token.on.clone().unwrap_or_else(|| vec![CollectionPattern::all()]);
        let expires_at = new_token.expires_in_seconds.map(|seconds| {
            let lifetime_us = Duration::from_secs(seconds).as_micros().min(i64::MAX as u128) as i64;
            Timestamp::from_micros(now_us.saturating_add(lifetime_us)).min(Timestamp::MAX)
        });
        let token = StoredToken {
            name: new_token.name.clone(),
            id: String::new(),
            hash: String::new(),
            roles: new_token.roles.clone(),
            collections: patterns,
            tenant: new_token.tenant.clone(),
            created_at: Timestamp::from_micros(self.database.shard.env.commit_clock.now_us()),
            expires_at,
            revoked_at: None,
        };
        Ok(issue_token(&self.database.shard, token))
    }

    pub fn create_token(&self, new_token: &NewToken) -> Result<IssuedToken> {
        let (token, stored) = self.prepare_token(new_token)?;
        self.store_record(TOKEN_KEY_PREFIX, &stored.name, &stored)?;
        Ok(IssuedToken { token, info: TokenInfo::from_stored(&stored, self.now_us()) })
    }

    pub fn revoke(&self, name: &str) -> Result<()> {
        let token = self.read_record::<StoredToken>(TOKEN_KEY_PREFIX, name)?;
        let token = token.ok_or_else(|| not_found_error("token", name))?;
        if token.revoked_at.is_some() {
            return Ok(());
        }
        let revoked_at = Some(Timestamp::from_micros(self.now_us()));
        self.store_record(TOKEN_KEY_PREFIX, name, &StoredToken { revoked_at, ..token })
    }

    pub fn set_role(&self, name: &str, grants: &[Grant]) -> Result<()> {
        check_name(name)?;
        if built_in_grants(name).is_some() {
            return Err(Error::invalid(format!("role {name:?} is built in; choose another name")));
        }
        if grants.is_empty() || grants.iter().any(|grant| grant.may.is_empty()) {
            let detail = "a role needs at least one permission, such as read";
            return Err(Error::invalid(detail));
        }
        if !self.has_role(name)? {
            // An earlier release may have removed a role of this name, and left it in the tokens.
            self.take_role_from_tokens(name)?;
        }
        self.store_record(ROLE_KEY_PREFIX, name, &StoredRole { grants: grants.to_vec() })
    }

    pub fn remove_role(&self, name: &str) -> Result<()> {
        if !self.access_table()?.roles.contains_key(name) {
            return Err(not_found_error("role", name));
        }
        self.take_role_from_tokens(name)?;
        self.store_record(ROLE_KEY_PREFIX, name, &StoredRole { grants: Vec::new() })
    }

    /// Returns a warning if the tenant takes over existing collections.
    pub fn set_tenant(&self, new_tenant: &NewTenant) -> Result<Option<String>> {
        check_name(&new_tenant.name)?;
        let table = self.access_table()?;
        let old_tenant = table.tenant(&new_tenant.name);
        let old_prefix = old_tenant.map(|tenant| tenant.prefix());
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
                other.prefix()
            )));
        }
        let mut gained_names = collections_with_prefix(self.database, &prefix);
        gained_names
            .retain(|name| old_prefix.is_none_or(|old_prefix| !name.starts_with(old_prefix)));
        if !new_tenant.take_over {
            self.check_no_earlier_owner(&gained_names)?;
        }
        if old_prefix.is_none() {
            // An earlier release may have removed a tenant of this name, and left its tokens valid.
            self.revoke_tokens_of_tenant(&new_tenant.name)?;
        }
        let system_collection = self.system_collection();
        let earlier_removal_at =
            match newest_leaf(&system_collection, TENANT_KEY_PREFIX, &new_tenant.name)? {
                Some(leaf) => last_removal_time(&system_collection, leaf)?,
                None => None,
            };
        let tenant = StoredTenant {
            prefix,
            records_max: new_tenant.records_max.unwrap_or(old_tenant.and_then(|it| it.records_max)),
            bytes_max: new_tenant.bytes_max.unwrap_or(old_tenant.and_then(|it| it.bytes_max)),
            requests_per_second: new_tenant
                .requests_per_second
                .unwrap_or(old_tenant.and_then(|it| it.requests_per_second)),
            feeds_max: new_tenant.feeds_max.unwrap_or(old_tenant.and_then(|it| it.feeds_max)),
            removed: false,
            limits_bind_all_writers: true,
            earlier_removal_at,
        };
        self.store_record(TENANT_KEY_PREFIX, &new_tenant.name, &tenant)?;
        Ok(takeover_warning(&new_tenant.name, &gained_names).filter(|_| !new_tenant.take_over))
    }

    /// Fails if any tenant has ever had a prefix of one of these collections.
    fn check_no_earlier_owner(&self, collections: &[String]) -> Result<()> {
        if collections.is_empty() {
            return Ok(());
        }
        let system_collection = self.system_collection();
        for newest in system_collection.scan(&KeyRange::prefix(TENANT_KEY_PREFIX.as_bytes())) {
            let newest = newest?;
            for leaf in system_collection.history(key_of(&newest).as_bytes())? {
                let StoredTenant { prefix, .. } = decode(&leaf)?;
                let names = collections.iter().filter(|name| name.starts_with(&prefix));
                let names: Vec<&str> = names.map(String::as_str).collect();
                if !names.is_empty() {
                    let detail = format!(
                        "these collections have belonged to the earlier tenant {:?}: {}; drop them, or choose another \
                         prefix. If it is the same customer, add --take-over, or \"take_over\": true",
                        &key_of(&leaf)[TENANT_KEY_PREFIX.len()..],
                        list_names(&names)
                    );
                    return Err(Error::invalid(detail));
                }
            }
        }
        Ok(())
    }

    pub fn remove_tenant(&self, name: &str) -> Result<()> {
        let table = self.access_table()?;
        let tenant = table.tenant(name).ok_or_else(|| not_found_error("tenant", name))?;
        let prefix = tenant.prefix().to_owned();
        self.revoke_tokens_of_tenant(name)?;
        self.store_record(
            TENANT_KEY_PREFIX,
            name,
            &StoredTenant { prefix, removed: true, ..Default::default() },
        )
    }
}
