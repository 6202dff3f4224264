//! Replaces the lost catalog of a direct backup. The states, which describe its restorable snapshots, are
//! found among the objects of the bucket. The database sends all pieces (objects with blocks) again.

use std::collections::BTreeMap;

use super::catalog::{BackupCatalog, StateObject};
use super::objects::{ObjectUnpacker, StoredObject};
use super::{BackupAttempt, BackupHead};
use crate::collection::CollectionId;
use crate::disk::damage::none_if_corrupt;
use crate::error::Result;
use crate::host::supervision;

/// A catalog describes all collections of its states, so a state is at most about this many times as long.
const STATE_TO_CATALOG_SIZE_RATIO_MAX: u64 = 4;

/// A catalog with the states of the backup `head`, and without pieces.
pub(super) fn salvage_catalog(
    attempt: &BackupAttempt<'_>,
    unpacker: &ObjectUnpacker<'_>,
    head: &BackupHead,
    database_id: CollectionId,
) -> Result<BackupCatalog> {
    let mut catalog = BackupCatalog::new(database_id);
    let bytes_max = head.catalog.bytes.saturating_mul(STATE_TO_CATALOG_SIZE_RATIO_MAX);
    // Later backups have later names, so each log ends as in its newest state.
    let candidates: BTreeMap<_, _> =
        attempt.existing_objects.iter().filter(|(_, it)| **it <= bytes_max).collect();
    for (name, bytes) in candidates {
        supervision::check_caller_rights()?;
        let object = StoredObject { name: name.clone(), bytes: *bytes };
        // Other kinds of objects are malformed as states.
        let state = none_if_corrupt(unpacker.read::<StateObject>(&object))?;
        if let Some(StateObject { snapshot, .. }) = state {
            catalog.add_state_without_pieces(snapshot, object);
        }
    }
    Ok(catalog)
}
