//! The copy in memory of all tokens, roles and tenants. A newer table shares its entries with the older one, so a
//! change costs the same however many tokens exist.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use imbl::OrdMap;

use super::pattern::CollectionPattern;
use super::permission::Permission;
use super::principal::{AccessRight, Principal};
use super::records::{
    ROLE_KEY_PREFIX, StoredRole, StoredTenant, StoredToken, TENANT_KEY_PREFIX, TOKEN_KEY_PREFIX,
    decode, key_of, last_removal_time,
};
use super::role::{Grant, built_in_grants};
use super::tenant::Tenant;
use crate::document::Timestamp;
use crate::error::{Code, Result};
use crate::host::bugs::seeded_bug;
use crate::ledger::StoredLeaf;
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;

/// A token.
pub(super) struct TokenEntry {
    pub stored: StoredToken,
    /// Its rights, and the [`AccessTable::roles_and_tenants_seq`] for which they were computed.
    cached_principal: ArcSwapOption<(u64, Arc<Principal>)>,
}

/// All tokens, roles and tenants in one state of the system collection.
#[derive(Clone, Default)]
pub struct AccessTable {
    /// The end of the system collection when this table was read, to detect later changes.
    pub(super) end_seq: Option<u64>,
    /// The position of the newest record of a role or a tenant.
    roles_and_tenants_seq: u64,
    /// The tokens, including expired and revoked ones.
    pub(super) tokens_by_name: OrdMap<String, Arc<TokenEntry>>,
    pub(super) tokens_by_id: OrdMap<String, Arc<TokenEntry>>,
    /// The grants of the user-defined roles, by name. Removed roles are left out.
    pub(super) roles: OrdMap<String, Vec<Grant>>,
    /// The tenants. Removed ones are left out.
    tenants_by_name: OrdMap<String, Arc<Tenant>>,
    /// No prefix begins with another one.
    tenants_by_prefix: OrdMap<String, Arc<Tenant>>,
}

impl std::fmt::Debug for AccessTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let token_count = self.tokens_by_id.len();
        f.debug_struct("AccessTable").field("tokens", &token_count).finish_non_exhaustive()
    }
}

impl AccessTable {
    /// Reads the newest records whose keys begin with one of `prefixes`.
    pub(super) fn read(system_collection: &CollectionView, prefixes: &[&str]) -> Result<Self> {
        let mut table =
            AccessTable { end_seq: Some(system_collection.end_seq), ..AccessTable::default() };
        for prefix in prefixes {
            for leaf in system_collection.scan(&KeyRange::prefix(prefix.as_bytes())) {
                table.apply(system_collection, leaf?)?;
            }
        }
        Ok(table)
    }

    /// Returns the table of a later state of the system collection.
    pub(super) fn caught_up(&self, system_collection: &CollectionView) -> Result<AccessTable> {
        let read_all = || {
            let prefixes = [ROLE_KEY_PREFIX, TENANT_KEY_PREFIX, TOKEN_KEY_PREFIX];
            AccessTable::read(system_collection, &prefixes)
        };
        let Some(from_seq) = self.end_seq else { return read_all() };
        let mut table = AccessTable { end_seq: Some(system_collection.end_seq), ..self.clone() };
        for leaf in system_collection.leaves_from(from_seq) {
            match leaf {
                Ok(leaf) => table.apply(system_collection, leaf)?,
                // The damaged leaf may have nothing to do with access. Otherwise this fails too.
                Err(error) if error.code() == Code::Corrupt => return read_all(),
                Err(error) => return Err(error),
            }
        }
        Ok(table)
    }

    fn apply(&mut self, system_collection: &CollectionView, leaf: StoredLeaf) -> Result<()> {
        let key = key_of(&leaf);
        if key.starts_with(TOKEN_KEY_PREFIX) {
            self.set_token(decode(&leaf)?);
        } else if let Some(name) = key.strip_prefix(ROLE_KEY_PREFIX) {
            self.roles_and_tenants_seq = self.roles_and_tenants_seq.max(leaf.seq);
            self.set_role(name, decode(&leaf)?);
        } else if let Some(name) = key.strip_prefix(TENANT_KEY_PREFIX) {
            self.roles_and_tenants_seq = self.roles_and_tenants_seq.max(leaf.seq);
            let earlier_removal_at = last_removal_time(system_collection, leaf.clone())?;
            self.set_tenant(name, StoredTenant { earlier_removal_at, ..decode(&leaf)? })?;
        }
        Ok(())
    }

    fn set_token(&mut self, mut stored: StoredToken) {
        if seeded_bug!("revocation_forgotten") {
            stored.revoked_at = None;
        }
        let entry = Arc::new(TokenEntry { stored, cached_principal: ArcSwapOption::empty() });
        if let Some(replaced) = self.tokens_by_name.insert(entry.stored.name.clone(), entry.clone())
        {
            self.tokens_by_id.remove(&replaced.stored.id);
        }
        self.tokens_by_id.insert(entry.stored.id.clone(), entry);
    }

    fn set_role(&mut self, name: &str, role: StoredRole) {
        if role.grants.is_empty() {
            self.roles.remove(name);
        } else {
            self.roles.insert(name.to_owned(), role.grants);
        }
    }

    fn set_tenant(&mut self, name: &str, stored: StoredTenant) -> Result<()> {
        let replaced = self.tenants_by_name.remove(name);
        if let Some(replaced) = &replaced {
            self.tenants_by_prefix.remove(replaced.prefix());
        }
        if !stored.removed {
            let tenant = Arc::new(Tenant::new(name, &stored, replaced.as_deref())?);
            self.tenants_by_name.insert(name.to_owned(), tenant.clone());
            self.tenants_by_prefix.insert(stored.prefix, tenant);
        }
        Ok(())
    }

    /// The caller that has this token.
    pub(super) fn principal_of(&self, entry: &TokenEntry) -> Arc<Principal> {
        if let Some((roles_and_tenants_seq, principal)) = entry.cached_principal.load().as_deref()
            && *roles_and_tenants_seq == self.roles_and_tenants_seq
        {
            return principal.clone();
        }
        let token = &entry.stored;
        let roles: Vec<(&str, &[CollectionPattern])> =
            token.roles.iter().map(|role| (role.as_str(), &token.collections[..])).collect();
        let principal = Arc::new(Principal {
            token_id: Some(token.id.as_str().into()),
            expires_at_us: token.expires_at.map(Timestamp::micros),
            ..self.build_principal(&token.name, &roles, token.tenant.as_deref())
        });
        entry
            .cached_principal
            .store(Some(Arc::new((self.roles_and_tenants_seq, principal.clone()))));
        principal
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
        let known_tenant = tenant.and_then(|tenant| self.tenant(tenant)).cloned();
        let tenant_pattern = match (tenant, &known_tenant) {
            (None, _) => Some(CollectionPattern::all()),
            (Some(_), known_tenant) => known_tenant.as_ref().map(|tenant| tenant.pattern.clone()),
        };
        let mut rights = Vec::new();
        for (role, patterns) in roles {
            for grant in self.grants_of_role(role) {
                for pattern in *patterns {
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
        !self.tokens_by_id.is_empty()
    }

    /// The tokens, ordered by name.
    pub(super) fn tokens(&self) -> impl Iterator<Item = &StoredToken> {
        self.tokens_by_name.values().map(|entry| &entry.stored)
    }

    /// Whether a valid token can manage tokens.
    pub(super) fn has_administrator(&self, now_us: i64) -> bool {
        self.tokens_by_id.values().any(|entry| {
            entry.stored.is_valid(now_us)
                && self.principal_of(entry).has_permission_everywhere(Permission::Grant)
        })
    }

    /// The tenants, ordered by name.
    pub fn tenants(&self) -> impl Iterator<Item = &Arc<Tenant>> {
        self.tenants_by_name.values()
    }

    /// The tenant with this name.
    pub fn tenant(&self, name: &str) -> Option<&Arc<Tenant>> {
        self.tenants_by_name.get(name)
    }

    /// The tenant to which the collection `name` belongs.
    pub(super) fn owner_of(&self, name: &str) -> Option<&Arc<Tenant>> {
        let (_, tenant) = self.tenants_by_prefix.get_prev(name)?;
        tenant.pattern.matches_name(name).then_some(tenant)
    }
}
