//! A direct backup: the leader of each group sends its blocks to the destination, and no machine keeps a copy. Servers
//! make such backups, in a bucket or in a folder.
//!
//! ```text
//!   each second:  snapshot ──▶ the new blocks of all logs ──▶ one increment at the end of the tail
//!
//!   a run:        catalog and tail ──▶ snapshot ──▶ outdated pieces are dropped ──▶ leaders fill the gaps ──▶ state, catalog
//!                                         ▲                                              │
//!                                         └── a document was erased, or a collection has moved
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | piece | an object with some whole blocks of one log, or with a reference to them. Leaves are the same on each replica and in each group |
//! | state | an object that names the end of each log at one consistent snapshot |
//! | catalog | an object that names all pieces and states |
//! | tail | the increments since the last run. An increment is an object with the blocks between two snapshots |
//! | head | the name of the catalog, the beginning of the tail, and the key of all objects |
//!
//! Objects never change. So a run has no effect until its caller stores the new head, and deletes the objects that are
//! not used any more. `blockdb_storage::backup` does this. `docs/internals/format/buckets.md` has the bytes.

mod abandoned;
pub(crate) mod catalog;
mod catalog_salvage;
mod conversion;
mod coordinator;
mod fetch;
pub(crate) mod group_upload;
pub(crate) mod leaders;
pub(crate) mod objects;
mod previous_pieces;
pub(crate) mod removals;
mod restore;
mod scrub;
pub(crate) mod tail;
pub mod tail_writer;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::archive::ArchiveStore;
use crate::backup::BackupReport;
use crate::backup::retention::BackupRetention;
use crate::disk::encryption::WrappedKey;
use crate::error::Result;
use objects::StoredObject;
use tail::TailStart;

/// The object store of a direct backup. All methods block. `unavailable` means that they may succeed later.
pub trait BackupBucket: Debug {
    /// The address with which other nodes open it.
    fn address(&self) -> &str;

    /// The head of the newest backup. Fails with `not_found` if the bucket has no backup.
    fn head(&self) -> Result<BackupHead>;

    /// The names of the objects below `folder`.
    fn list(&self, folder: &str) -> Result<Vec<String>>;

    /// The content of each of these objects. `None` for one that does not exist.
    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>>;

    /// Stores objects by their names, and reads them back.
    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()>;

    /// Stores an object. Returns false, and changes nothing, if there is one of this name.
    fn put_if_absent(&self, name: &str, content: Bytes) -> Result<bool>;

    /// Lets the service copy the object `from` of the archive in `source` to `to`. Returns false if it cannot.
    fn copy_from_archive(&self, _source: &ArchiveStore, _from: &str, _to: &str) -> Result<bool> {
        Ok(false)
    }

    /// Waits before a request is repeated.
    fn sleep_before_retry(&self, delay: Duration);
}

/// The beginning of a backup, from which a reader finds all objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHead {
    pub(super) catalog: StoredObject,
    /// `None` if the objects are not encrypted.
    key: Option<WrappedKey>,
    /// `None` if the backup does not follow the log, because a node of 0.3 must be able to continue it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tail: Option<TailStart>,
}

impl BackupHead {
    /// Whether increments can follow its catalog.
    pub fn has_tail(&self) -> bool {
        self.tail.is_some()
    }

    /// Whether the object `name` is an increment that does not follow its catalog.
    pub fn supersedes(&self, name: &str) -> bool {
        tail::is_increment(name)
            && self.tail.as_ref().is_none_or(|start| start.number_of(name).is_none())
    }
}

/// What a run is to store.
#[derive(Clone, Copy, Debug)]
pub struct BackupRequest<'a> {
    /// The earlier states to keep.
    pub retention: &'a BackupRetention,
    /// The groups to skip.
    pub skipped_groups: &'a [u32],
    /// Whether the new state stays by the rules of `retention`. Otherwise the next run replaces it.
    pub keeps_state: bool,
}

/// One attempt to make the next backup.
pub struct BackupAttempt<'a> {
    /// What to store.
    pub request: BackupRequest<'a>,
    /// Where to store it.
    pub bucket: &'a dyn BackupBucket,
    /// The beginning of the names of new objects.
    pub prefix: &'a str,
    /// The objects in the bucket, with their lengths. The caller omits damaged ones, so that they are sent again.
    pub existing_objects: &'a HashMap<String, u64>,
    /// The last backup, or the progress of an interrupted attempt that has skipped the same groups.
    pub previous_head: Option<&'a BackupHead>,
    /// Without such a head: a backup folder whose states the new backup takes over. Its ledgers are not read.
    pub converted_folder: Option<&'a Path>,
    /// Stores a head from which the next attempt can continue. It is not a backup.
    pub save_progress: &'a dyn Fn(BackupHead) -> Result<()>,
}

/// A backup whose objects are stored. Times are microseconds since the epoch.
#[derive(Clone, Debug)]
pub struct UploadedBackup {
    /// Its head.
    pub head: BackupHead,
    /// All its objects, with their lengths.
    pub objects: BTreeMap<String, u64>,
    /// Whether some of them are copies of objects of the archive.
    pub has_archived_copies: bool,
    /// The time of its newest state.
    pub time_us: i64,
    /// The time of the newest state that it keeps.
    pub kept_us: i64,
    /// When a run has to remove the next erased documents.
    pub removal_us: Option<i64>,
    /// Its content, and the amount that this attempt has sent.
    pub report: BackupReport,
}
