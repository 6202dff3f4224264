//! The objects with which a database marks its folder in an object store, and tests what the object store can do.
//!
//! The marker names the folders of the database that may change objects. Like all objects it never changes: a writer
//! creates the next number, and only one of two writers gets it.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::claims::ArchiveClaim;
use super::{ArchiveStore, ObjectStore};
use crate::error::{Code, Error, Result};

/// The folder of markers and probes, next to those of the collections.
pub const OWNER_FOLDER: &str = "owner";
/// Limit of the attempts to read the newest marker. The next one can replace it before it is read.
const READ_ATTEMPTS_MAX: usize = 8;

/// Who owns the objects below one folder of an object store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OwnerMarker {
    /// The number in its name.
    #[serde(skip)]
    pub number: u64,
    /// A random text that all its successors keep. Nodes that read the same one see the same object store.
    pub id: String,
    /// Increases when the ownership is taken or disputed.
    pub term: u64,
    /// The log generation of the owner. A recovery changes it.
    #[serde(rename = "incarnation")]
    pub log_generation: u64,
    /// When it was written, in microseconds since the epoch.
    pub time_us: i64,
    /// The last token of each owning folder, by its fingerprint. Empty while the ownership is disputed.
    pub owners: BTreeMap<String, String>,
    /// For a cluster: its claims of former object stores, without tokens. Those that it has given up have the term 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<ArchiveClaim>,
}

fn marker_name(folder: &str, number: u64) -> String {
    format!("{folder}/{OWNER_FOLDER}/{number:012}")
}

/// The numbers of the markers of `folder`.
fn marker_numbers(store: &ArchiveStore, folder: &str) -> Result<Vec<u64>> {
    let listed = store.list(&format!("{folder}/{OWNER_FOLDER}"))?;
    Ok(listed.iter().filter_map(|(name, _)| name.rsplit('/').next()?.parse().ok()).collect())
}

impl OwnerMarker {
    /// The newest marker of `folder`. A malformed one names no owner.
    pub fn read(store: &ArchiveStore, folder: &str) -> Result<Option<OwnerMarker>> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let Some(number) = marker_numbers(store, folder)?.into_iter().max() else {
                return Ok(None);
            };
            if let Some((bytes, _)) = store.read(&marker_name(folder, number), None)? {
                let marker = serde_json::from_slice(&bytes).unwrap_or_default();
                return Ok(Some(OwnerMarker { number, ..marker }));
            }
        }
        Err(contention_error(store, folder))
    }

    /// Creates it, unless its number is taken. Then deletes the earlier ones.
    pub fn write(&self, store: &ArchiveStore, folder: &str) -> Result<()> {
        let text = serde_json::to_vec(self);
        let text = text.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        store.create(&marker_name(folder, self.number), text.into())?;
        let mut earlier_numbers =
            marker_numbers(store, folder)?.into_iter().filter(|it| *it < self.number);
        earlier_numbers.try_for_each(|number| store.delete(&marker_name(folder, number)))
    }
}

pub(super) fn contention_error(store: &ArchiveStore, folder: &str) -> Error {
    let detail = format!("the owner of {} keeps changing", store.path(folder).display());
    Error::new(Code::Unavailable, detail)
}

/// Tests what an archive relies on, with the object `probe_name` in `folder`. No other program may use this name meanwhile.
pub fn check_store_capabilities(
    store: &dyn ObjectStore,
    folder: &str,
    probe_name: &str,
) -> Result<()> {
    let name = format!("{folder}/{probe_name}");
    let unsupported_error = |detail: &str| Err(Error::new(Code::Unsupported, detail));
    let is_listed = || Ok::<_, Error>(store.list(folder)?.iter().any(|(it, _)| *it == name));

    // An interrupted test may have left the probe behind.
    if is_listed()? {
        store.delete(&name)?;
    }
    let first_content = Bytes::from_static(b"first");
    store.create(&name, first_content.clone())?;
    store.create(&name, Bytes::from_static(b"second"))?;
    let read_back = store.read(&name, None)?;
    let was_listed = is_listed()?;
    store.delete(&name).map_err(|error| {
        error.note("erasures must delete objects, so an archive cannot have object lock")
    })?;

    match read_back {
        None => unsupported_error("an object that was just created cannot be read"),
        Some((bytes, _)) if bytes != first_content => unsupported_error(
            "the service has replaced an object, but an archive needs conditional writes (If-None-Match)",
        ),
        _ if !was_listed => unsupported_error("an object that was just created is not listed"),
        // Leftovers are the remains of interrupted writes, and the versions of deleted objects.
        _ if is_listed()? || store.list_hidden_remnants(folder)?.contains(&name) => {
            unsupported_error(
                "a deleted object is still there, so erasures would not remove documents",
            )
        }
        _ => Ok(()),
    }
}
