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
//! A *state* is the database as one run of the backup has found it. `earlier_states.rs` keeps earlier states.
//! `references.rs` decides whether archived segments are copied.
//!
//! This folder also has the restore (`restore.rs`, `sharded_restore.rs`), the earlier states in a backup (`earlier_states.rs`,
//! `retention.rs`, `partial.rs`), backups that are made from the leaves of a server (`mirror.rs`), and those that go
//! from a server to its destination as pieces, and follow its log (`direct/`). `scrub/` finds and repairs their damage.

pub(crate) mod destination;
pub mod direct;
pub mod earlier_states;
mod folder;
pub(crate) mod ledger_copy;
pub mod lineage;
pub mod mirror;
pub mod ownership;
pub mod partial;
pub(crate) mod references;
pub mod restore;
pub mod retention;
pub mod schedule;
pub mod scrub;
pub(crate) mod sharded_restore;
pub mod snapshot;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::folder::FolderBackup;
use crate::backup::references::repeat_backup_until_complete;
use crate::backup::retention::BackupRetention;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::database::handle::GroupHandle;
use crate::database::leader_forwarding::SharedLeaderClient;
use crate::database::recovery::SHARD_NUMBER;
use crate::error::{Code, Error, Reason, Result};
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::environment::{Durability, ShardEnv};
use crate::shard::restart_point::{FolderCopyKind, RestartPoint};

/// How many snapshots one backup takes at most.
pub(crate) const SNAPSHOT_ATTEMPTS_MAX: usize = 8;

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
        let references_warning = (self.referred > 0).then(|| {
            format!(
                "this backup only refers to {} archived records, so a restore needs the archive. If the backup has space for them, set \
                 archive.backups to \"copies\"",
                self.referred
            )
        });
        let skipped_warning = (self.left_out > 0).then(|| {
            format!(
                "this backup lacks the logs of {} purged collections, which cannot be read; it has all documents, and `blockdb verify` names the cause",
                self.left_out
            )
        });
        let versions_warning = self.may_keep_erased.then(|| {
            "the bucket keeps deleted parts of earlier backups as versions, or does not allow s3:ListBucketVersions, so it may still have \
             erased documents; a lifecycle rule for noncurrent versions removes them"
                .to_owned()
        });
        references_warning
            .into_iter()
            .chain(skipped_warning)
            .chain(versions_warning)
            .reduce(|first, second| format!("{first}. Also, {second}"))
    }
}

/// The scheduled and the running backups of a database.
#[derive(Debug, Default)]
pub(crate) struct BackupActivity {
    /// The scheduled backups of a server.
    schedule: Mutex<Option<Weak<dyn schedule::BackupSchedule>>>,
    /// The scheduled backups of a program, and their settings as text.
    own_backups: Mutex<Option<(String, Box<dyn schedule::RunningBackups>)>>,
    /// A mutex for each folder that a backup is written to.
    folder_locks: Mutex<BTreeMap<PathBuf, Arc<Mutex<()>>>>,
}

/// Writes the backups of a database, and reads what they contain.
#[derive(Debug)]
pub struct BackupManager<'a> {
    group_handle: GroupHandle<'a>,
    shard: &'a Arc<Shard>,
    leader_client: &'a SharedLeaderClient,
    activity: &'a BackupActivity,
}

impl Database {
    /// Backups into folders and buckets.
    pub fn backups(&self) -> BackupManager<'_> {
        let Database { shard, leader_client: leader, backup_activity, .. } = self;
        BackupManager {
            group_handle: self.group_handle(),
            shard,
            leader_client: leader,
            activity: backup_activity,
        }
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
    pub fn write_backup(
        &self,
        dir: &Path,
        retention: &BackupRetention,
        skipped_groups: &[u32],
    ) -> Result<BackupReport> {
        let is_in_backup =
            |error: &Error| error.file_and_offset().is_some_and(|(path, _)| path.starts_with(dir));
        self.repair_and_add_state(dir, retention, skipped_groups).map_err(|error| match error.code() {
            Code::Corrupt if is_in_backup(&error) => error.note(
                "this backup cannot be restored completely, and may keep erased documents; run `blockdb backup --verify` on it, so that the \
                 next backup repairs it. If this fails, back up to a new destination, and then delete this one",
            ),
            _ => self.explain_history_mismatch(dir, error),
        })
    }

    fn repair_and_add_state(
        &self,
        dir: &Path,
        retention: &BackupRetention,
        skipped_groups: &[u32],
    ) -> Result<BackupReport> {
        self.group_handle.check_writable()?;
        self.check_may_back_up_into(dir)?;
        destination::check_has_no_pieces(&*self.shard.env.host.vfs, dir)?;
        self.sign_logs()?;
        // Damage that cannot be repaired must not keep new records out of the backup.
        let repair_result = self.repair_marked_damage(dir);
        let add_result = self.add_state(dir, retention, skipped_groups);
        match (repair_result, add_result) {
            (Err(repair_error), Err(error)) if error.code() == Code::Corrupt => Err(repair_error),
            (Err(repair_error), Ok(_)) => Err(repair_error.note("the new state is stored")),
            (_, add_result) => add_result,
        }
    }

    fn add_state(
        &self,
        dir: &Path,
        retention: &BackupRetention,
        skipped_groups: &[u32],
    ) -> Result<BackupReport> {
        if self.shard.current_state().multi_group_directory().is_some()
            && let Some(other_groups) = self.group_handle.other_groups()
        {
            return other_groups.backup(dir, retention, skipped_groups);
        }
        skipped_groups
            .first()
            .map_or(Ok(()), |group| Err(partial::cannot_skip_group_error(*group)))?;
        self.group_handle.check_single_group("backed up")?;
        let folder_lock = self.folder_mutex(dir);
        let _folder_guard = folder_lock.lock();
        let leader = self.leader_client.remote_leader(self.shard);
        repeat_backup_until_complete(|| {
            FolderBackup::begin(self.shard, leader.as_deref(), dir)?.run(retention)
        })
    }

    /// Signs all records, so that the next backup can prove them. Does nothing on a node of a cluster, or without a signing key.
    pub fn sign_logs(&self) -> Result<()> {
        let Shard { signer, env, .. } = &**self.shard;
        if self.shard.is_replica()
            || signer.signer().is_none()
            || env.durability == Durability::None
        {
            return Ok(());
        }
        signer.sign_all(self.shard).map(drop)
    }

    /// Whether all nodes can read a backup that follows the log.
    pub fn may_follow(&self) -> bool {
        may_follow(&self.shard.env)
    }

    /// The mutex for changes of the folder `dir`. A backup continues when its caller is cancelled, and the caller may
    /// try again at once.
    fn folder_mutex(&self, dir: &Path) -> Arc<Mutex<()>> {
        let mut folders = self.activity.folder_locks.lock();
        folders.retain(|_, folder| Arc::strong_count(folder) > 1);
        folders.entry(dir.to_owned()).or_default().clone()
    }

    /// The newest state of the backup in `dir`, or an empty one for a new folder.
    fn newest_state(&self, dir: &Path) -> Result<RestartPoint> {
        let env = &self.shard.env;
        validate_existing_backup(
            RestartPoint::load(&*env.host.vfs, dir, SHARD_NUMBER)?,
            env.system_collection_id,
            dir,
        )
    }
}

fn may_follow(env: &ShardEnv) -> bool {
    env.feature_levels.all_nodes_support(FeatureLevel::FOLLOWING_BACKUPS)
}

/// The restart point of an existing backup of this database, or an empty one for a new folder.
pub(crate) fn validate_existing_backup(
    existing: Option<(CollectionId, RestartPoint)>,
    database_id: CollectionId,
    dir: &Path,
) -> Result<RestartPoint> {
    let dir = dir.display();
    match existing {
        None => Ok(RestartPoint::default()),
        Some((_, restart_point))
            if restart_point.folder_copy_kind != Some(FolderCopyKind::Backup) =>
        {
            Err(Error::invalid(format!(
                "{dir} holds a database; choose another folder for the backup"
            )))
        }
        Some((id, _)) if id != database_id => {
            Err(Error::invalid(format!("{dir} holds a backup of another database, {id}")))
        }
        Some((_, restart_point)) => Ok(restart_point),
    }
}

/// Whether `error` names a damaged file or object of the collection `id`, other than one of the backup in `backup_dir`. An
/// unavailable archive counts too, because it may never return. So does the damage that another node reports, which
/// comes without its file.
fn is_collection_damage(id: CollectionId, error: &Error, backup_dir: &Path) -> bool {
    let names = [id.to_string(), id.folder_name()];
    let is_collection_path =
        |path: &Path| path.iter().any(|part| names.iter().any(|name| part == name.as_str()));
    let is_elsewhere =
        |(path, _): (&Path, _)| !is_collection_path(path) || path.starts_with(backup_dir);
    is_unreadable_leaves_error(error)
        && !(error.code() == Code::Corrupt && error.file_and_offset().is_some_and(is_elsewhere))
}

/// Whether `error` says that leaves cannot be read, for now or for good.
fn is_unreadable_leaves_error(error: &Error) -> bool {
    error.code() == Code::Corrupt || error.reason() == Some(Reason::ArchiveUnavailable)
}

pub(crate) fn history_mismatch_error(dir: &Path, difference: String) -> Error {
    let detail = format!(
        "the backup in {} does not match this database: {difference}. If a recovery has lost these records, back up to a new destination",
        dir.display()
    );
    Error::new(Code::IntegrityViolation, detail)
}

/// The error of a backup that lacked documents after each of its snapshots.
pub(crate) fn erased_too_fast_error() -> Error {
    Error::new(
        Code::Unavailable,
        "new records are erased faster than a backup can follow; try again",
    )
}
