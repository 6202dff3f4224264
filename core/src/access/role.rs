//! Roles: named lists of permissions. The built-in ones separate duties: no built-in role can both manage tokens and
//! erase documents.

use serde::{Deserialize, Serialize};

use super::pattern::CollectionPattern;
use super::permission::Permission;
use super::permission::Permission::{
    Audit, Backup, Configure, Create, Drop, Erase, Follow, Grant as Grants, Operate, Prove, Purge,
    Read, Verify, Write,
};

/// Permissions in some collections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The permissions.
    pub may: Vec<Permission>,
    /// The collections.
    #[serde(default = "CollectionPattern::all")]
    pub on: CollectionPattern,
}

/// The built-in roles: name, description and permissions.
pub const BUILT_IN_ROLES: [(&str, &str, &[Permission]); 6] = [
    ("reader", "Reads records, changes and proofs.", &[Read, Follow, Prove]),
    (
        "writer",
        "Reads and writes records, and creates collections and indexes.",
        &[Read, Follow, Prove, Write, Create],
    ),
    (
        "auditor",
        "Verifies data, and reads records, proofs, changes and the audit log.",
        &[Read, Follow, Prove, Verify, Audit],
    ),
    (
        "operator",
        "Changes settings, makes backups, reads metrics and administers the cluster.",
        &[Configure, Backup, Operate],
    ),
    ("admin", "Manages tokens, roles and tenants.", &[Grants]),
    (
        "eraser",
        "Erases records, drops collections and deletes their documents.",
        &[Drop, Purge, Erase],
    ),
];

/// The permissions of a built-in role.
pub fn built_in_grants(name: &str) -> Option<Vec<Grant>> {
    let (_, _, permissions) = BUILT_IN_ROLES.iter().find(|(known, _, _)| *known == name)?;
    Some(vec![Grant { may: permissions.to_vec(), on: CollectionPattern::all() }])
}
