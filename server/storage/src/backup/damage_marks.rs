//! The marks of damage in a bucket: the empty object `damaged/<name>` for each damaged object. The next backup treats
//! a marked part as missing, and so sends it again. The damaged one stays until a manifest without it is stored.

use std::collections::BTreeSet;

use blockdb::Result;
use bytes::Bytes;

use super::sha256_hex;
use crate::ObjectStorage;

const MARKS_FOLDER: &str = "damaged/";

/// Whether the backup in `storage` has marked damage.
pub async fn has_damage_marks(storage: &ObjectStorage) -> Result<bool> {
    Ok(!storage.list(MARKS_FOLDER).await?.is_empty())
}

pub(super) async fn add(storage: &ObjectStorage, names: &[String]) -> Result<()> {
    for name in names {
        storage.put(&format!("{MARKS_FOLDER}{name}"), Bytes::new()).await?;
    }
    Ok(())
}

/// The marked objects that are damaged when they are read again. Removes the other marks.
pub(super) async fn confirmed_damaged_objects(storage: &ObjectStorage) -> Result<BTreeSet<String>> {
    let mut damaged = BTreeSet::new();
    for mark in storage.list(MARKS_FOLDER).await? {
        let name = mark.name.strip_prefix(MARKS_FOLDER).unwrap_or(&mark.name);
        // Manifests and copies from the archive are not named by their hashes. Replacing them loses nothing.
        if storage.get(name).await?.is_some_and(|content| name.ends_with(&sha256_hex(&content))) {
            storage.delete(&mark.name).await?;
        } else {
            damaged.insert(name.to_owned());
        }
    }
    Ok(damaged)
}

/// Removes the marks of the `damaged` objects that are not among the `used_parts` of the newest backup.
pub(super) async fn remove_for_replaced_objects(
    storage: &ObjectStorage,
    damaged: &BTreeSet<String>,
    used_parts: &BTreeSet<&str>,
) -> Result<()> {
    for name in damaged.iter().filter(|name| !used_parts.contains(name.as_str())) {
        storage.delete(&format!("{MARKS_FOLDER}{name}")).await?;
    }
    Ok(())
}
