//! The objects with which a database marks its archive or the destination of its backups, and tests what an object store
//! can do.
//!
//! The marker names the folders of the database that may change objects. Like all objects it never changes: a writer
//! creates the next number, and only one of two writers gets it.

use std::collections::BTreeMap;
use std::path::PathBuf;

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
pub struct OwnerMarker {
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
    pub(super) former: Vec<ArchiveClaim>,
    /// For a backup: the id of the database.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub database: String,
    /// For a backup: the generation that the last restore has given to the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_generation: Option<u64>,
    /// For a backup: the log generations of the earlier owners, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<u64>,
    /// For a backup that has ended: where the backups continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continued: Option<SuccessorLink>,
}

/// Leads from a backup that has ended to the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuccessorLink {
    /// The address of the next backup.
    #[serde(rename = "place")]
    pub destination: String,
    /// The same address from the backup that has ended, as `restore-7` or `../restore-7`. It stays valid if both backups
    /// are copied or moved together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relative: Option<String>,
    /// When its database has replaced the earlier one, in microseconds since 1970.
    pub time_us: i64,
    /// The time of the state with which that database began, RFC 3339. `None` if no time describes it.
    pub restored: Option<String>,
}

/// The folder that has the markers of an archive or of a backup. Names are relative to it.
pub trait MarkerFolder {
    /// Its path or address, for errors.
    fn path(&self) -> PathBuf;
    /// The names of its objects. They may be whole paths.
    fn list(&self) -> Result<Vec<String>>;
    /// Returns `None` if the object is missing.
    fn read(&self, name: &str) -> Result<Option<Bytes>>;
}

/// A [`MarkerFolder`] in which markers can be replaced.
pub trait WritableMarkerFolder: MarkerFolder {
    /// Does nothing if the object exists.
    fn create(&self, name: &str, content: Bytes) -> Result<()>;
    /// Does nothing if the object is missing.
    fn delete(&self, name: &str) -> Result<()>;
}

/// The markers of a database's folder in an archive.
pub(super) struct ArchiveMarkers<'a> {
    store: &'a ArchiveStore,
    prefix: String,
}

impl ArchiveStore {
    pub(super) fn markers(&self, folder: &str) -> ArchiveMarkers<'_> {
        ArchiveMarkers { store: self, prefix: format!("{folder}/{OWNER_FOLDER}") }
    }
}

impl MarkerFolder for ArchiveMarkers<'_> {
    fn path(&self) -> PathBuf {
        self.store.path(&self.prefix)
    }

    fn list(&self) -> Result<Vec<String>> {
        Ok(self.store.list(&self.prefix)?.into_iter().map(|(name, _)| name).collect())
    }

    fn read(&self, name: &str) -> Result<Option<Bytes>> {
        Ok(self.store.read(&format!("{}/{name}", self.prefix), None)?.map(|(bytes, _)| bytes))
    }
}

impl WritableMarkerFolder for ArchiveMarkers<'_> {
    fn create(&self, name: &str, content: Bytes) -> Result<()> {
        self.store.create(&format!("{}/{name}", self.prefix), content).map(drop)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.store.delete(&format!("{}/{name}", self.prefix))
    }
}

fn marker_name(number: u64) -> String {
    format!("{number:012}")
}

fn marker_numbers(folder: &dyn MarkerFolder) -> Result<Vec<u64>> {
    Ok(folder.list()?.iter().filter_map(|name| name.rsplit('/').next()?.parse().ok()).collect())
}

impl OwnerMarker {
    /// The newest marker of `folder`. A malformed one has no id, and names no owner.
    pub fn read(folder: &dyn MarkerFolder) -> Result<Option<OwnerMarker>> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let Some(number) = marker_numbers(folder)?.into_iter().max() else {
                return Ok(None);
            };
            if let Some(bytes) = folder.read(&marker_name(number))? {
                let marker = serde_json::from_slice(&bytes).unwrap_or_default();
                return Ok(Some(OwnerMarker { number, ..marker }));
            }
        }
        Err(contention_error(folder))
    }

    /// Creates it, unless its number is taken. Then deletes the earlier ones. Only a read shows whether it has won.
    pub fn write(&self, folder: &dyn WritableMarkerFolder) -> Result<()> {
        let text = serde_json::to_vec(self);
        let text = text.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        folder.create(&marker_name(self.number), text.into())?;
        let mut earlier_numbers =
            marker_numbers(folder)?.into_iter().filter(|it| *it < self.number);
        earlier_numbers.try_for_each(|number| folder.delete(&marker_name(number)))
    }

    /// Begins the next term, in which nobody is an owner yet.
    pub fn end_term(&mut self) {
        self.term += 1;
        self.owners.clear();
    }
}

/// The error of a writer that has lost each attempt to another one.
pub fn contention_error(folder: &dyn MarkerFolder) -> Error {
    let detail = format!("the marker in {} keeps changing", folder.path().display());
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
