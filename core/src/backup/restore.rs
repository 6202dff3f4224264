//! Restore: creates a new database from a backup, in its newest state or at an earlier moment. Single
//! collections can be restored up to an earlier block.
//!
//! The ledgers are copied in the same way as for a backup. Then the restart point marks the copy as
//! complete and stores the new generation of its logs. The following open builds tables and
//! indexes, continues each log under its new origin, and removes the mark. A partial copy
//! cannot be opened, and the restore can be repeated in its folder. An open for writing accepts a
//! complete copy, but does not log the postponed erasures of a file. So messages advise to delete the
//! folder of an interrupted restore, which is right at every step.

mod ledgers;
mod losses;
mod point_in_time;
pub(super) mod rehearsal;
mod report;
mod revocations;
mod single_ledger;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use self::ledgers::{check_target_is_new, check_target_path};
use self::rehearsal::ErasureBalance;
pub(crate) use self::revocations::{PROTECTIONS_RECORD_KEY, TOKEN_RECORD_PREFIX};
use crate::backup::destination::check_has_no_pieces;
use crate::backup::ledger_copy::{LedgerCopies, check_folder};
use crate::backup::snapshot::SourceCollection;
use crate::backup::{earlier_states, partial};
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::Options;
use crate::database::recovery::SHARD_NUMBER;
use crate::disk::Vfs;
use crate::disk::encryption::folder_keys::read_keys_id;
use crate::document::{Document, Timestamp};
use crate::erasure::erasure_file::AppliedErasures;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{Ledger, LedgerBodySlot, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::restart_point::{FolderCopyKind, RestartPoint};
use crate::shard::state::directory::PendingRestore;

/// The result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The time of the restored state, RFC 3339.
    #[serde(default)]
    pub time: String,
    /// The live collections, sorted by name.
    pub collections: Vec<RestoredCollection>,
    /// The effect of [`Options::apply_erasures`]. `None` without a file of erasures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasures: Option<AppliedErasures>,
    /// The groups, collections and documents that the state lacks, after [`Options::accept_partial`]. `None` if it is
    /// complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
    /// Sentences about what the backup knows of the time after the restored state: what is left out, and what was
    /// erased, purged or revoked since.
    #[serde(default)]
    pub since: Vec<String>,
    /// The backup that `blockdb_storage::restore` has read. It can be the successor of the given one.
    #[serde(skip)]
    pub source: Option<PathBuf>,
    /// Whether the backup has later leaves. The restored database cannot continue it then.
    #[serde(skip)]
    pub is_earlier: bool,
    /// Whether a collection is so large that the original can have objects of it in an archive. Erasures here do not
    /// reach them.
    #[serde(skip)]
    pub can_have_objects: bool,
    /// The time of the last run, in microseconds since 1970, if the backup also follows the log between its runs.
    #[doc(hidden)]
    #[serde(skip)]
    pub stored_state_us: Option<i64>,
}

/// A backup folder, and the state to restore from it.
pub(super) struct RestoreSource<'a> {
    pub dir: &'a Path,
    pub database_id: CollectionId,
    /// The restart point of the folder, which is its newest state.
    pub newest_restart_point: RestartPoint,
    /// The state to restore. Of its positions, only the number of leaves is used.
    pub target_restart_point: RestartPoint,
    /// The collections of the state that other groups restore.
    pub other_group_collections: Vec<SourceCollection>,
    /// The logs that the folder has only up to a lost part, with its error.
    pub truncated_logs: BTreeMap<CollectionId, Error>,
    /// The logs whose blocks the fetch of a rehearsal has checked and discarded.
    pub discarded_logs: BTreeMap<CollectionId, ErasureBalance>,
}

/// What a restore creates.
pub(super) enum RestoreScope {
    /// A database with one group.
    SingleGroup,
    /// Group 0 of a cluster that awaits its other groups. Each of them gets this value with its own number.
    RootGroup(PendingRestore),
    /// One of these groups, with the generation of its group 0. It gets a new system collection.
    #[cfg_attr(not(all(feature = "cluster", feature = "client")), allow(dead_code))]
    Group { generation: u64 },
}

/// One collection as it was restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredCollection {
    /// Its name.
    pub name: String,
    /// Records that can be read, all revisions. Erased ones do not count.
    pub records: u64,
    /// Blocks.
    pub blocks: u64,
    /// Leaves, block headers included.
    pub leaves: u64,
    /// The Merkle root over the leaves, hexadecimal. It equals the root in the backup, unless the restore ends within
    /// a block.
    pub root: String,
}

/// Creates a database in the new folder `dir` from the backup in `backup`. `last_blocks` names
/// collections with the last block to restore; others are restored completely.
///
/// Every block is hashed again and compared with the backup. The new database has the same records
/// and proofs, but its logs have new origins. Clients that have seen a new origin refuse the old
/// database from then on. Checkpoints that the old database signed after the backup are not
/// contradicted.
///
/// - `not_found`: there is no backup in `backup`; `collection_not_found`: it has no collection of that name;
/// - `invalid_argument`: `dir` is not empty, or the collection has no such block;
/// - `corrupt`: the backup is damaged; the error names the place. If it says so, `dir` has a database with all that is
///   intact;
/// - `precondition_failed`: the backup refers to an archive from which documents were erased since. `dir` has the
///   database without them.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let (data, copy, again) = (dir.path().join("a"), dir.path().join("b"), dir.path().join("c"));
/// use blockdb::{Db, doc};
/// let db = Db::open(&data)?;
/// db.create_collection("events", Default::default())?.insert(("e-1", doc! {}))?;
/// db.backup(&copy)?;
/// blockdb::restore(&copy, &again, &[])?;
/// assert_eq!(Db::open(&again)?.collection("events").count()?, 1);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn restore(
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    last_blocks: &[(&str, u64)],
) -> Result<RestoreReport> {
    Options::new().restore(backup, dir, last_blocks)
}

/// Restores the whole database as it was at `time`. See [`Options::restore_at`].
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let (copy, again) = (dir.path().join("a"), dir.path().join("b"));
/// use blockdb::{Db, doc};
/// let db = Db::open(":memory:")?;
/// let events = db.create_collection("events", Default::default())?;
/// let good = events.insert(("e-1", doc! {}))?;
/// events.insert(("a mistake", doc! {}))?;
/// db.backup(&copy)?;
/// blockdb::restore_at(&copy, &again, good.timestamp)?;
/// assert_eq!(Db::open(&again)?.collection("events").count()?, 1);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn restore_at(
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    time: Timestamp,
) -> Result<RestoreReport> {
    Options::new().restore_at(backup, dir, time)
}

impl Options {
    /// Lets a restore erase the records again that a file of erasures lists. `file` is the text that
    /// [`Db::erasures`](crate::Db::erasures) has returned. The report says what was not applied.
    pub fn apply_erasures(mut self, file: Option<&str>) -> Self {
        self.erasure_file = file.map(Into::into);
        self
    }

    /// [`restore`] with these options. The new logs are signed if the signing keys are available.
    pub fn restore(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        last_blocks: &[(&str, u64)],
    ) -> Result<RestoreReport> {
        self.restore_state(backup.as_ref(), dir.as_ref(), last_blocks, None)
    }

    /// Restores all transactions in the backup that were committed until `time`. A cluster with several groups is
    /// restored as the last backup until then found it, and [`Options::backup_times`] returns these states.
    ///
    /// What was erased, purged or revoked since stays so. Later legal holds and longer retention periods stay in force
    /// too. [`RestoreReport::since`] names all this. The errors are those of [`restore`]; `not_found` if the database
    /// did not exist at `time`, or if such a cluster has no state until then.
    pub fn restore_at(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        time: Timestamp,
    ) -> Result<RestoreReport> {
        self.restore_state(backup.as_ref(), dir.as_ref(), &[], Some(time))
    }

    /// [`Options::restore_at`] if there is a time, and otherwise [`Options::restore`]. Language bindings have one call
    /// for both.
    #[doc(hidden)]
    pub fn restore_to_blocks_or_time(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        last_blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        check_time_or_blocks(last_blocks, time)?;
        self.restore_state(backup.as_ref(), dir.as_ref(), last_blocks, time)
    }

    /// The checks of [`Options::restore_to_blocks_or_time`] that need no backup, for callers that must fetch it first. It changes
    /// nothing.
    #[doc(hidden)]
    pub fn check_restore(
        &self,
        dir: &Path,
        last_blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<()> {
        check_time_or_blocks(last_blocks, time)?;
        if self
            .restore_cluster_node_count
            .is_some_and(|nodes| nodes == 0 || !last_blocks.is_empty())
        {
            return Err(Error::invalid(
                "a restore that keeps the groups needs at least one node, and cannot end at earlier blocks",
            ));
        }
        if self.undoes_removals && (time.is_none() || self.restore_cluster_node_count.is_some()) {
            return Err(Error::invalid(
                "a restore that undoes removals needs a time before them, and cannot keep the groups",
            ));
        }
        check_target_path(dir)?;
        check_folder(&*self.host.vfs, dir, |existing| check_target_is_new(existing, dir))
    }

    /// Refuses [`Options::keep_groups`] for `backup`, which is a backup folder or has the files of one.
    #[doc(hidden)]
    pub fn check_one_group(&self, backup: &Path) -> Result<()> {
        match self.restore_cluster_node_count {
            None => Ok(()),
            Some(_) => Err(Error::invalid(format!(
                "the backup in {} can only be restored as one group; --nodes needs a backup that a server has made in its \
                 backup.place",
                backup.display()
            ))),
        }
    }

    fn restore_state(
        &self,
        backup: &Path,
        dir: &Path,
        last_blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        self.check_one_group(backup)?;
        let vfs = &*self.host.vfs;
        check_has_no_pieces(vfs, backup)?;
        let (database_id, latest) = load_backup(vfs, backup)
            .map_err(|error| explain_encrypted_backup_error(vfs, backup, error))?;
        if self.undoes_removals {
            return Err(Error::invalid(format!(
                "the backup in {} keeps no removed documents for a day, because it does not follow the log of a server; restore it \
                 without undoing removals",
                backup.display()
            )));
        }
        let mut source = RestoreSource {
            dir: backup,
            database_id,
            target_restart_point: latest.clone(),
            newest_restart_point: latest,
            other_group_collections: Vec::new(),
            truncated_logs: BTreeMap::new(),
            discarded_logs: BTreeMap::new(),
        };
        if let Some(time) =
            time.filter(|time| time.micros() < source.newest_restart_point.last_time_us)
        {
            // A monitor names a stored state by its time. Its logs end at different moments.
            let point_in_time = match self.backup_times(backup)?.contains(&time) {
                true => None,
                false => source.restart_point_at(self, dir, time)?,
            };
            source.target_restart_point = match point_in_time {
                Some(point_in_time) => point_in_time,
                None => earlier_states::load_state_at(
                    vfs,
                    backup,
                    database_id,
                    &source.newest_restart_point,
                    time,
                )?,
            };
        }
        source.target_restart_point =
            partial::without_skipped_collections(source.target_restart_point);
        let target = &source.target_restart_point;
        if let Some(partial) = &target.partial_backup {
            let time_us = target.last_time_us;
            self.check_partial_state_accepted(
                Some(partial),
                time_us,
                earlier_states::last_complete_time_us(vfs, backup, time_us)?,
            )?;
        }
        let state_time_us = target.last_time_us;
        Ok(self
            .restore_source(source, dir, last_blocks, &RestoreScope::SingleGroup)?
            .warn_if_older(state_time_us, time))
    }

    /// Whether `error` means that a part of the backup is lost, so that a restore continues without it.
    fn is_data_loss(&self, error: &Error) -> bool {
        let is_loss = error.code() == Code::Corrupt
            || self.accepts_partial_restore && error.reason() == Some(Reason::ArchiveUnavailable);
        is_loss && !self.is_rehearsal
    }

    /// The ledgers in the folder `backup`, with the archive of the new database in `dir`.
    fn backup_ledgers(&self, backup: &Path, dir: &Path) -> Result<LedgerCopies> {
        let ledgers = LedgerCopies::new(&self.host, backup, self.tuning.ledger_segment_bytes);
        Ok(ledgers.with_archive(&self.open_archive(dir)?))
    }
}

pub(crate) fn load_backup(vfs: &dyn Vfs, dir: &Path) -> Result<(CollectionId, RestartPoint)> {
    match RestartPoint::load(vfs, dir, SHARD_NUMBER)? {
        Some((_, restart_point))
            if restart_point.folder_copy_kind == Some(FolderCopyKind::Backup)
                && restart_point.ledger_positions.is_empty() =>
        {
            let detail = format!(
                "there is no backup in {}, because the first one is not complete; run it again",
                dir.display()
            );
            Err(Error::new(Code::NotFound, detail))
        }
        Some((id, restart_point))
            if restart_point.folder_copy_kind == Some(FolderCopyKind::Backup) =>
        {
            Ok((id, restart_point))
        }
        Some(_) => Err(Error::invalid(format!("{} is a database, not a backup", dir.display()))),
        None => {
            let detail = format!("there is no backup in {}", dir.display());
            Err(Error::new(Code::NotFound, detail))
        }
    }
}

/// Replaces the error for an encrypted file. Its advice is for `open`, which has other options.
pub(super) fn explain_encrypted_backup_error(vfs: &dyn Vfs, backup: &Path, error: Error) -> Error {
    let lacks_key = error.code() == Code::InvalidArgument && vfs.encryption().is_none();
    if !lacks_key || !matches!(read_keys_id(vfs, backup), Ok(Some(_))) {
        return error;
    }
    Error::invalid(format!(
        "the backup in {} is encrypted; name the recovery folder with --recovery, or set the environment variable \
         BLOCKDB_MASTER_KEY to its master key, or to the path of a file with this key",
        backup.display()
    ))
}

/// Refuses a time together with blocks.
fn check_time_or_blocks(last_blocks: &[(&str, u64)], time: Option<Timestamp>) -> Result<()> {
    match time.is_some() && !last_blocks.is_empty() {
        true => Err(Error::invalid("at and blocks are both given; use only one of them")),
        false => Ok(()),
    }
}

/// The newest descriptor of each collection, read from the leaves of the system collection before
/// `end_seq`.
pub(crate) fn read_descriptors(
    system_ledger: &Ledger,
    end_seq: u64,
) -> Result<BTreeMap<CollectionId, CollectionDescriptor>> {
    let mut descriptors = BTreeMap::new();
    for leaf in system_ledger.iter(0) {
        let leaf = leaf?;
        if leaf.seq >= end_seq {
            break;
        }
        if let (Some(key), LedgerBodySlot::Live { body, .. }) = (&leaf.key, leaf.body_slot)
            && CollectionDescriptor::is_key(key)
        {
            let descriptor = CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
            descriptors.insert(descriptor.id, descriptor);
        }
    }
    Ok(descriptors)
}

/// The records that the leaves from `first_seq` on erase.
pub(crate) fn erased_positions_from(ledger: &Ledger, first_seq: u64) -> Result<Positions> {
    let mut erased = Positions::default();
    for leaf in ledger.iter_without_bodies(first_seq).leaving_keys_in_bodies() {
        let leaf = leaf?;
        if leaf.kind == LeafKind::Erasure
            && let Some(StoredLeaf { body_slot: LedgerBodySlot::Live { body, .. }, .. }) =
                ledger.read(leaf.seq)?
        {
            let erasure = Erasure::from_document(&Document::from_canonical(body)?, leaf.seq)?;
            erased.add(&erasure.positions);
        }
    }
    Ok(erased)
}
