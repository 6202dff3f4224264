//! The objects with which a database marks its folder in an object store, and tests what the object store can do.
//!
//! The marker names the folders of the database that may change objects. Like all objects it never changes: a writer
//! creates the next number, and only one of two writers gets it.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::claims::Claim;
use super::{ObjectStore, Place};
use crate::error::{Code, Error, Result};

/// The folder of markers and probes, next to those of the collections.
pub const OWNER_FOLDER: &str = "owner";
/// Limit of the attempts to read the newest marker. The next one can replace it before it is read.
const LOOKS_MAX: usize = 8;

/// Who owns the objects below one folder of an object store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// The number in its name.
    #[serde(skip)]
    pub number: u64,
    /// A random text that all its successors keep. Nodes that read the same one see the same object store.
    pub id: String,
    /// Increases when the ownership is taken or disputed.
    pub term: u64,
    /// The log generation of the owner. A recovery changes it.
    pub incarnation: u64,
    /// When it was written, in microseconds since the epoch.
    pub time_us: i64,
    /// The last token of each owning folder, by its fingerprint. Empty while the ownership is disputed.
    pub owners: BTreeMap<String, String>,
    /// For a cluster: its claims of former object stores, without tokens. Those that it has given up have the term 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Claim>,
}

fn name(folder: &str, number: u64) -> String {
    format!("{folder}/{OWNER_FOLDER}/{number:012}")
}

/// The numbers of the markers of `folder`.
fn numbers(place: &Place, folder: &str) -> Result<Vec<u64>> {
    let listed = place.list(&format!("{folder}/{OWNER_FOLDER}"))?;
    Ok(listed.iter().filter_map(|(name, _)| name.rsplit('/').next()?.parse().ok()).collect())
}

impl Marker {
    /// The newest marker of `folder`. A malformed one names no owner.
    pub fn read(place: &Place, folder: &str) -> Result<Option<Marker>> {
        for _ in 0..LOOKS_MAX {
            let Some(number) = numbers(place, folder)?.into_iter().max() else { return Ok(None) };
            if let Some((bytes, _)) = place.read(&name(folder, number), None)? {
                let marker = serde_json::from_slice(&bytes).unwrap_or_default();
                return Ok(Some(Marker { number, ..marker }));
            }
        }
        Err(keeps_changing(place, folder))
    }

    /// Creates it, unless its number is taken. Then deletes the earlier ones.
    pub fn write(&self, place: &Place, folder: &str) -> Result<()> {
        let text = serde_json::to_vec(self);
        let text = text.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        place.create(&name(folder, self.number), text.into())?;
        let mut earlier = numbers(place, folder)?.into_iter().filter(|it| *it < self.number);
        earlier.try_for_each(|number| place.delete(&name(folder, number)))
    }
}

pub(super) fn keeps_changing(place: &Place, folder: &str) -> Error {
    let detail = format!("the owner of {} keeps changing", place.path(folder).display());
    Error::new(Code::Unavailable, detail)
}

/// Tests what an archive relies on, with the object `probe` in `folder`. No other program may use this name meanwhile.
pub fn test_store(store: &dyn ObjectStore, folder: &str, probe: &str) -> Result<()> {
    let name = format!("{folder}/{probe}");
    let unfit = |what: &str| Err(Error::new(Code::Unsupported, what));
    let is_listed = || Ok::<_, Error>(store.list(folder)?.iter().any(|(it, _)| *it == name));

    // An interrupted test may have left the probe behind.
    if is_listed()? {
        store.delete(&name)?;
    }
    let first = Bytes::from_static(b"first");
    store.create(&name, first.clone())?;
    store.create(&name, Bytes::from_static(b"second"))?;
    let found = store.read(&name, None)?;
    let was_listed = is_listed()?;
    store.delete(&name).map_err(|error| {
        error.note("erasures must delete objects, so an archive cannot have object lock")
    })?;

    match found {
        None => unfit("an object that was just created cannot be read"),
        Some((bytes, _)) if bytes != first => unfit(
            "the service has replaced an object, but an archive needs conditional writes (If-None-Match)",
        ),
        _ if !was_listed => unfit("an object that was just created is not listed"),
        _ if is_listed()? || store.remains(folder)?.contains(&name) => {
            unfit("a deleted object is still there, so erasures would not remove documents")
        }
        _ => Ok(()),
    }
}
