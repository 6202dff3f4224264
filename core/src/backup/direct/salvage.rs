//! Replaces a lost catalog. The states are found among the objects of the bucket, and the database sends all pieces
//! again.

use std::collections::BTreeMap;

use super::catalog::{Catalog, ListedState, SentLog, SentState, digest_of};
use super::objects::{StoredObject, Unpacker};
use super::{Attempt, Head};
use crate::collection::CollectionId;
use crate::disk::damage::unless_corrupt;
use crate::error::Result;
use crate::host::supervision;

/// A catalog describes all collections of its states, so a state is at most about this many times as long.
const STATE_TO_CATALOG_MAX: u64 = 4;

/// A catalog with the states of the backup `head`, and without pieces.
pub(super) fn salvage_catalog(
    attempt: &Attempt<'_>,
    unpacker: &Unpacker<'_>,
    head: &Head,
    database_id: CollectionId,
) -> Result<Catalog> {
    let mut catalog = Catalog { database_id, logs: BTreeMap::new(), states: BTreeMap::new() };
    let bytes_max = head.catalog.bytes.saturating_mul(STATE_TO_CATALOG_MAX);
    // Later backups have later names, so each log ends as in its newest state.
    let small: BTreeMap<_, _> = attempt.held.iter().filter(|(_, it)| **it <= bytes_max).collect();
    for (name, bytes) in small {
        supervision::check_rights()?;
        let object = StoredObject { name: name.clone(), bytes: *bytes };
        // Other kinds of objects are malformed as states.
        let state = unless_corrupt(unpacker.read::<SentState>(&object))?;
        let Some(SentState { originals, .. }) = state else { continue };
        let is_partial = originals.partial.is_some();
        let listed = ListedState { is_partial, sha256: digest_of(&originals), object };
        catalog.states.insert(originals.time_us, listed);
        for (_, original) in originals.collections {
            let id = original.descriptor.id;
            if catalog.logs.get(&id).is_none_or(|log| log.original.end_seq <= original.end_seq) {
                catalog.logs.insert(id, SentLog { original, pieces: BTreeMap::new() });
            }
        }
    }
    Ok(catalog)
}
