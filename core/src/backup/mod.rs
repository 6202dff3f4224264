//! Backup of a database in use. It copies one state of all collections, block by block, into a
//! folder to which later backups add.
//!
//! ```text
//!   all blocks end ──▶ ledgers: blocks that the folder lacks ──▶ read back, roots compared
//!   (writes continue)                                                      │
//!                      restart point of the folder, replaced as a whole ◀──┘
//! ```
//!
//! Only the ledgers are copied, because everything else can be rebuilt from them. Tables, indexes,
//! the log and the secret signing keys are left out. The restart point is replaced last, so an
//! interrupted backup leaves the previous one valid. The backup of an encrypted database has the same keys.
//! `states.rs` keeps earlier states. `references.rs` decides whether archived segments are copied.
//!
//! This folder also has the restore (`restore.rs`, `sharded_restore.rs`), the earlier states in a backup (`states.rs`,
//! `retention.rs`, `partial.rs`), backups that are made from the leaves of a server (`mirror.rs`), and those that go
//! to a bucket without a folder (`direct/`). `scrub/` finds and repairs their damage.

pub(crate) mod copy;
pub mod direct;
mod folder;
pub mod keep;
pub mod mirror;
pub mod original;
pub(crate) mod outside;
pub mod partial;
pub(crate) mod references;
pub mod restore;
pub mod schedule;
pub mod scrub;
pub(crate) mod spread;
pub mod states;
pub mod succession;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::folder::FolderBackup;
use crate::backup::keep::Keep;
use crate::backup::references::in_passes;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::database::leader::LeaderLink;
use crate::database::recovery::SHARD;
use crate::database::scope::Scope;
use crate::error::{Code, Error, Reason, Result};
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::restart_point::{Copied, RestartPoint};

/// How many snapshots one backup takes at most.
pub(crate) const CUTS_MAX: usize = 8;

/// The contents of a backup, and the amount of data copied by this call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupReport {
    /// Collections in the backup, including dropped ones and the system collection.
    pub collections: u64,
    /// Records in the backup, all revisions.
    pub records: u64,
    /// Blocks that this call copied.
    pub blocks: u64,
    /// Bytes of the copied blocks.
    pub bytes: u64,
    /// Records that are not in the backup, because it only refers to them in the archive. A restore then needs the archive.
    #[serde(default)]
    pub referred: u64,
    /// Purged collections that are not in the backup, because their logs cannot be read. They have no documents, but their proofs are lost.
    #[serde(default)]
    pub left_out: u64,
    /// Whether the bucket may still have erased documents: it keeps deleted objects as versions, or does not list its versions.
    #[serde(default)]
    pub may_keep_erased: bool,
}

impl BackupReport {
    /// The warning for a backup that cannot be restored alone, lacks a log, or may keep erased documents.
    pub fn warning(&self) -> Option<String> {
        let referred = (self.referred > 0).then(|| {
            format!(
                "this backup only refers to {} archived records, so a restore needs the archive. If the backup has space for them, set \
                 archive.backups to \"copies\"",
                self.referred
            )
        });
        let left_out = (self.left_out > 0).then(|| {
            format!(
                "this backup lacks the logs of {} purged collections, which cannot be read; it has all documents, and `blockdb verify` names the cause",
                self.left_out
            )
        });
        let versions = self.may_keep_erased.then(|| {
            "the bucket keeps deleted parts of earlier backups as versions, or does not allow s3:ListBucketVersions, so it may still have \
             erased documents; a lifecycle rule for noncurrent versions removes them"
                .to_owned()
        });
        referred
            .into_iter()
            .chain(left_out)
            .chain(versions)
            .reduce(|first, second| format!("{first}. Also, {second}"))
    }
}

/// The scheduled and the running backups of a database.
#[derive(Debug, Default)]
pub(crate) struct BackupActivity {
    /// The scheduled backups of a server.
    schedule: Mutex<Option<Weak<dyn schedule::BackupSchedule>>>,
    /// A mutex for each folder that a backup is written to.
    folders: Mutex<BTreeMap<PathBuf, Arc<Mutex<()>>>>,
}

/// Writes the backups of a database, and reads what they contain.
#[derive(Debug)]
pub struct BackupManager<'a> {
    scope: Scope<'a>,
    shard: &'a Arc<Shard>,
    leader: &'a LeaderLink,
    activity: &'a BackupActivity,
}

impl Database {
    /// Backups into folders and buckets.
    pub fn backups(&self) -> BackupManager<'_> {
        let Database { shard, leader, backup_activity, .. } = self;
        BackupManager { scope: self.scope(), shard, leader, activity: backup_activity }
    }
}

impl BackupManager<'_> {
    /// Writes a backup of the current state into `dir`, or updates the backup in that folder. The
    /// copied blocks are read back and their roots are compared with those of the ledgers before
    /// the restart point names them. The earlier states that `retention` includes stay. `skipped_groups` are
    /// further groups of a cluster to leave out. If there are any, the new state is partial.
    /// Marked damage is [repaired](BackupManager::repair) first.
    ///
    /// - `invalid_argument`: the folder holds other files, or the backup of another database, or it
    ///   is within the folder of this database;
    /// - `integrity_violation`: the backup holds records that this database does not have, because
    ///   the database was rolled back or rewritten;
    /// - `precondition_failed`: the same, because a restored copy or its original has continued the backup;
    /// - `corrupt`: a block of the database or of the backup is damaged; the error names it;
    /// - `locked`: another process writes a backup into the folder;
    /// - `unavailable`: new records are erased all the time while they are copied.
    pub fn write(&self, dir: &Path, keep: &Keep, without: &[u32]) -> Result<BackupReport> {
        let is_in_backup =
            |error: &Error| error.place().is_some_and(|(path, _)| path.starts_with(dir));
        self.update(dir, keep, without).map_err(|error| match error.code() {
            Code::Corrupt if is_in_backup(&error) => error.note(
                "this backup cannot be restored completely, and may keep erased documents; run `blockdb backup --verify` on it, so that the \
                 next backup repairs it. If this fails, back up to a new destination, and then delete this one",
            ),
            _ => self.explain_mismatch(dir, error),
        })
    }

    fn update(&self, dir: &Path, keep: &Keep, without: &[u32]) -> Result<BackupReport> {
        self.scope.check_writable()?;
        self.check_outside(dir)?;
        // Damage that cannot be repaired must not keep new records out of the backup.
        let repaired = self.repair(dir);
        let added = self.add_state(dir, keep, without);
        match (repaired, added) {
            (Err(unrepaired), Err(error)) if error.code() == Code::Corrupt => Err(unrepaired),
            (Err(unrepaired), Ok(_)) => Err(unrepaired.note("the new state is stored")),
            (_, added) => added,
        }
    }

    fn add_state(&self, dir: &Path, keep: &Keep, without: &[u32]) -> Result<BackupReport> {
        if self.shard.current().groups().is_some()
            && let Some(others) = self.scope.other_groups()
        {
            return others.backup(dir, keep, without);
        }
        without.first().map_or(Ok(()), |group| Err(partial::not_further(*group)))?;
        self.scope.check_one_group("backed up")?;
        let folder = self.folder_mutex(dir);
        let _turn = folder.lock();
        let leader = self.leader.other(self.shard);
        in_passes(|| FolderBackup::begin(self.shard, leader.as_deref(), dir)?.run(keep))
    }

    /// The mutex for changes of the folder `dir`. A backup continues when its caller is cancelled, and the caller may
    /// try again at once.
    fn folder_mutex(&self, dir: &Path) -> Arc<Mutex<()>> {
        let mut folders = self.activity.folders.lock();
        folders.retain(|_, folder| Arc::strong_count(folder) > 1);
        folders.entry(dir.to_owned()).or_default().clone()
    }

    /// The newest state of the backup in `dir`, or an empty one for a new folder.
    fn newest(&self, dir: &Path) -> Result<RestartPoint> {
        let env = &self.shard.env;
        check_own(RestartPoint::load(&*env.host.vfs, dir, SHARD)?, env.database_id, dir)
    }
}

/// The restart point of an existing backup of this database, or an empty one for a new folder.
pub(crate) fn check_own(
    found: Option<(CollectionId, RestartPoint)>,
    database_id: CollectionId,
    dir: &Path,
) -> Result<RestartPoint> {
    let dir = dir.display();
    match found {
        None => Ok(RestartPoint::default()),
        Some((_, point)) if point.copied != Some(Copied::Backup) => Err(Error::invalid(format!(
            "{dir} holds a database; choose another folder for the backup"
        ))),
        Some((id, _)) if id != database_id => {
            Err(Error::invalid(format!("{dir} holds a backup of another database, {id}")))
        }
        Some((_, point)) => Ok(point),
    }
}

/// Whether `error` names a damaged file or object of the collection `id`, other than one of the backup in `backup`. An
/// unavailable archive counts too, because it may never return. So does the damage that another node reports, which
/// comes without its file.
fn is_damage_of(id: CollectionId, error: &Error, backup: &Path) -> bool {
    let names = [id.to_string(), id.folder()];
    let is_own =
        |path: &Path| path.iter().any(|part| names.iter().any(|name| part == name.as_str()));
    let is_elsewhere = |(path, _): (&Path, _)| !is_own(path) || path.starts_with(backup);
    is_lost(error) && !(error.code() == Code::Corrupt && error.place().is_some_and(is_elsewhere))
}

/// Whether `error` says that leaves cannot be read, for now or for good.
fn is_lost(error: &Error) -> bool {
    error.code() == Code::Corrupt || error.reason() == Some(Reason::ArchiveUnavailable)
}

pub(crate) fn newer(dir: &Path, what: String) -> Error {
    let detail = format!(
        "the backup in {} does not match this database: {what}. If a recovery has lost these records, back up to a new destination",
        dir.display()
    );
    Error::new(Code::IntegrityViolation, detail)
}

/// The error of a backup that lacked documents after each of its snapshots.
pub(crate) fn erased_too_fast() -> Error {
    Error::new(
        Code::Unavailable,
        "new records are erased faster than a backup can follow; try again",
    )
}
