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
    pub may: Permissions,
    /// The collections.
    pub on: Pattern,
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
    pub token: Option<Arc<str>>,
    /// When the token expires, in microseconds.
    pub ends_us: Option<i64>,
}

impl Principal {
    /// Whether the caller has `permission` in the collection `name`. The database's own collections can be read with
    /// `audit`, and no caller can change them.
    pub fn may(&self, permission: Permission, name: &str) -> bool {
        match is_reserved(name) {
            true => permission.only_reads() && self.may_everywhere(Permission::Audit),
            false => {
                self.rights.iter().any(|right| right.may.has(permission) && right.on.covers(name))
            }
        }
    }

    /// Whether the caller has `permission` in all collections. Operations on the whole database require this.
    pub fn may_everywhere(&self, permission: Permission) -> bool {
        self.rights.iter().any(|right| right.may.has(permission) && right.on.is_all())
    }

    /// Whether the caller may know that the collection `name` exists.
    pub fn sees(&self, name: &str) -> bool {
        self.rights.iter().any(|right| right.on.covers(name)) || self.may(Permission::Read, name)
    }

    /// Whether the caller meets `requirement` in `collection`, or in the whole database if it is `None`.
    pub fn has(&self, needs: Needs, collection: Option<&str>) -> bool {
        match (needs, collection) {
            (Needs::Login, _) => true,
            (Needs::Sight, Some(name)) => self.sees(name),
            (Needs::Sight, None) => true,
            (Needs::One(permission), Some(name)) => self.may(permission, name),
            (Needs::One(permission), None) => self.may_everywhere(permission),
            (Needs::Either(first, second), _) => {
                self.has(Needs::One(first), collection) || self.has(Needs::One(second), collection)
            }
            (Needs::Anywhere(permission), _) => {
                self.rights.iter().any(|right| right.may.has(permission))
            }
        }
    }

    /// Returns the longest common prefix of all collections below `prefix` in which the caller has `permission`. With
    /// it, a feed does not read collections whose events it would discard.
    pub fn narrowed(&self, permission: Permission, prefix: &str) -> String {
        let own = self.rights.iter().filter(|right| right.may.has(permission));
        let texts = own.map(|right| String::from(right.on.clone()));
        let fitting = texts.filter_map(|text| {
            let begin = text.trim_end_matches('*');
            match () {
                () if begin.starts_with(prefix) => Some(begin.to_owned()),
                () if prefix.starts_with(begin) => Some(prefix.to_owned()),
                () => None,
            }
        });
        let common = fitting.reduce(|a, b| {
            let same = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
            // Names are ASCII, so every length is a boundary.
            a[..same].to_owned()
        });
        common.unwrap_or_else(|| prefix.to_owned())
    }
}
