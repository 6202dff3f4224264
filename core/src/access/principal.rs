//! An authenticated caller and its rights.

use std::sync::Arc;

use super::pattern::CollectionPattern;
use super::permission::{AccessRequirement, Permission, Permissions};
use super::tenant::Tenant;
use crate::collection::name::is_reserved_name;

/// Permissions in the collections of one pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRight {
    /// The permissions.
    pub permissions: Permissions,
    /// The collections.
    pub pattern: CollectionPattern,
}

/// A caller with its rights. Without a matching right everything is denied.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The name that records carry as their `actor`.
    pub name: Arc<str>,
    /// The rights.
    pub rights: Vec<AccessRight>,
    /// The tenant, whose limits apply.
    pub tenant: Option<Arc<Tenant>>,
    /// The id of the token. `None` for tokens of identity providers.
    pub token_id: Option<Arc<str>>,
    /// When the token expires, in microseconds.
    pub expires_at_us: Option<i64>,
}

impl Principal {
    /// Whether the caller has `permission` in the collection `name`. The database's own collections can be read with
    /// `audit`, and no caller can change them.
    pub fn has_permission(&self, permission: Permission, name: &str) -> bool {
        match is_reserved_name(name) {
            true => permission.is_read_only() && self.has_permission_everywhere(Permission::Audit),
            false => self
                .rights
                .iter()
                .any(|right| right.permissions.has(permission) && right.pattern.matches_name(name)),
        }
    }

    /// Whether the caller has `permission` in all collections. Operations on the whole database require this.
    pub fn has_permission_everywhere(&self, permission: Permission) -> bool {
        self.rights.iter().any(|right| {
            right.permissions.has(permission) && right.pattern.matches_all_collections()
        })
    }

    /// Whether the caller may know that the collection `name` exists.
    pub fn can_see(&self, name: &str) -> bool {
        self.rights.iter().any(|right| right.pattern.matches_name(name))
            || self.has_permission(Permission::Read, name)
    }

    /// Whether the caller meets `requirement` in `collection`, or in the whole database if it is `None`.
    pub fn meets_requirement(
        &self,
        requirement: AccessRequirement,
        collection: Option<&str>,
    ) -> bool {
        match (requirement, collection) {
            (AccessRequirement::Authenticated, _) => true,
            (AccessRequirement::AnyPermission, Some(name)) => self.can_see(name),
            (AccessRequirement::AnyPermission, None) => true,
            (AccessRequirement::Single(permission), Some(name)) => {
                self.has_permission(permission, name)
            }
            (AccessRequirement::Single(permission), None) => {
                self.has_permission_everywhere(permission)
            }
            (AccessRequirement::Either(first, second), _) => {
                self.meets_requirement(AccessRequirement::Single(first), collection)
                    || self.meets_requirement(AccessRequirement::Single(second), collection)
            }
            (AccessRequirement::InAnyCollection(permission), _) => {
                self.rights.iter().any(|right| right.permissions.has(permission))
            }
        }
    }

    /// Returns the longest common prefix of all collections below `prefix` in which the caller has `permission`. With
    /// it, a feed does not read collections whose events it would discard. `None` if there can be no such collection.
    pub fn narrowest_permitted_prefix(
        &self,
        permission: Permission,
        prefix: &str,
    ) -> Option<String> {
        let rights = self.rights.iter().filter(|right| right.permissions.has(permission));
        let texts = rights.map(|right| String::from(right.pattern.clone()));
        let prefixes = texts.filter_map(|text| {
            let pattern_prefix = text.trim_end_matches('*');
            match () {
                () if pattern_prefix.starts_with(prefix) => Some(pattern_prefix.to_owned()),
                () if prefix.starts_with(pattern_prefix) => Some(prefix.to_owned()),
                () => None,
            }
        });
        prefixes.reduce(|a, b| {
            let common_len = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
            // Names are ASCII, so every length is a boundary.
            a[..common_len].to_owned()
        })
    }
}
