//! An authenticated caller and its rights.

use std::sync::Arc;

use super::pattern::Pattern;
use super::permission::{Needs, Permission, Permissions};
use super::tenant::Tenant;
use crate::collection::name::is_reserved;

/// Permissions in the collections of one pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Right {
    /// The permissions.
    pub permissions: Permissions,
    /// The collections.
    pub pattern: Pattern,
}

/// A caller with its rights. Without a matching right everything is denied.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The name that records carry as their `actor`.
    pub name: Arc<str>,
    /// The rights.
    pub rights: Vec<Right>,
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
    pub fn may(&self, permission: Permission, name: &str) -> bool {
        match is_reserved(name) {
            true => permission.is_read_only() && self.may_everywhere(Permission::Audit),
            false => self
                .rights
                .iter()
                .any(|right| right.permissions.has(permission) && right.pattern.covers(name)),
        }
    }

    /// Whether the caller has `permission` in all collections. Operations on the whole database require this.
    pub fn may_everywhere(&self, permission: Permission) -> bool {
        self.rights.iter().any(|right| right.permissions.has(permission) && right.pattern.is_all())
    }

    /// Whether the caller may know that the collection `name` exists.
    pub fn can_see(&self, name: &str) -> bool {
        self.rights.iter().any(|right| right.pattern.covers(name))
            || self.may(Permission::Read, name)
    }

    /// Whether the caller meets `requirement` in `collection`, or in the whole database if it is `None`.
    pub fn satisfies(&self, requirement: Needs, collection: Option<&str>) -> bool {
        match (requirement, collection) {
            (Needs::Login, _) => true,
            (Needs::Sight, Some(name)) => self.can_see(name),
            (Needs::Sight, None) => true,
            (Needs::One(permission), Some(name)) => self.may(permission, name),
            (Needs::One(permission), None) => self.may_everywhere(permission),
            (Needs::Either(first, second), _) => {
                self.satisfies(Needs::One(first), collection)
                    || self.satisfies(Needs::One(second), collection)
            }
            (Needs::Anywhere(permission), _) => {
                self.rights.iter().any(|right| right.permissions.has(permission))
            }
        }
    }

    /// Returns the longest common prefix of all collections below `prefix` in which the caller has `permission`. With
    /// it, a feed does not read collections whose events it would discard.
    pub fn narrow_prefix(&self, permission: Permission, prefix: &str) -> String {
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
        let common = prefixes.reduce(|a, b| {
            let common_len = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
            // Names are ASCII, so every length is a boundary.
            a[..common_len].to_owned()
        });
        common.unwrap_or_else(|| prefix.to_owned())
    }
}
