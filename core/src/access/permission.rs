//! Permissions, and the permissions that each operation needs.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::{Error, Result};

macro_rules! permissions {
    ($($variant:ident $word:literal $doc:literal;)*) => {
        /// The right to use a group of operations.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Permission {
            $(#[doc = $doc] $variant,)*
        }

        impl Permission {
            /// All permissions.
            pub const ALL: &'static [Permission] = &[$(Permission::$variant,)*];

            /// The name in commands, records and messages.
            pub fn as_str(self) -> &'static str {
                match self { $(Permission::$variant => $word,)* }
            }

            /// A short description.
            pub fn about(self) -> &'static str {
                match self { $(Permission::$variant => $doc,)* }
            }
        }
    };
}

permissions! {
    Read "read" "Read and query records.";
    Follow "follow" "Read changes and feeds.";
    Prove "prove" "Get receipts, checkpoints and proofs.";
    Write "write" "Insert and update records.";
    Create "create" "Create collections and indexes.";
    Configure "configure" "Change settings, schemas and legal holds, drop indexes, and encrypt the files.";
    Drop "drop" "Drop collections. Their data stays on disk for the retention time.";
    Purge "purge" "Drop collections and delete their documents immediately.";
    Erase "erase" "Erase documents for ever. Also needed to drop collections, release holds and lower the maximum age.";
    Verify "verify" "Re-hash and check stored data.";
    Audit "audit" "Read the collections `_audit` and `_system`.";
    Backup "backup" "Write backups.";
    Operate "operate" "Read metrics, health and statistics, and administer a cluster.";
    Grant "grant" "Manage tokens, roles and tenants.";
}

impl Permission {
    /// The permission with this name.
    pub fn parse(name: &str) -> Result<Permission> {
        let found = Permission::ALL.iter().copied().find(|known| known.as_str() == name);
        found.ok_or_else(|| {
            let known: Vec<&str> = Permission::ALL.iter().map(|known| known.as_str()).collect();
            Error::invalid(format!("unknown permission {name:?}; use one of {}", known.join(", ")))
        })
    }

    /// Whether operations with this permission are recorded in the audit log before they are carried out.
    pub fn is_administrative(self) -> bool {
        matches!(
            self,
            Permission::Create
                | Permission::Configure
                | Permission::Drop
                | Permission::Purge
                | Permission::Erase
                | Permission::Backup
                | Permission::Grant
        )
    }

    /// Whether this permission only reads. `audit` extends such permissions to the database's own collections.
    pub(super) fn is_read_only(self) -> bool {
        matches!(
            self,
            Permission::Read | Permission::Follow | Permission::Prove | Permission::Verify
        )
    }
}

impl Serialize for Permission {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Permission {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Permission::parse(&name).map_err(|error| serde::de::Error::custom(error.detail()))
    }
}

/// The permission that an operation requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRequirement {
    /// A valid token is enough. The operation itself neither returns nor changes data.
    Authenticated,
    /// Any permission in the collection.
    AnyPermission,
    /// This permission in the collection, or in all collections if the operation affects the whole database.
    Single(Permission),
    /// This permission in at least one collection. The operation then uses only such collections.
    InAnyCollection(Permission),
    /// Like [`AccessRequirement::Single`], with either of these permissions.
    Either(Permission, Permission),
}

/// A set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions(u16);

impl Permissions {
    /// Whether `permission` belongs to the set.
    pub fn has(self, permission: Permission) -> bool {
        self.0 & (1 << permission as u16) != 0
    }
}

impl FromIterator<Permission> for Permissions {
    fn from_iter<I: IntoIterator<Item = Permission>>(permissions: I) -> Self {
        Permissions(permissions.into_iter().fold(0, |set, permission| set | 1 << permission as u16))
    }
}
