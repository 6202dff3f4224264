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
//! `states.rs` keeps earlier states.

use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::{CollectionId, Status};
use crate::database::Database;
use crate::database::copy::{Copy, take_folder};
use crate::database::keep::Keep;
use crate::database::states;
use crate::error::{Code, Error, Result};
use crate::proof::Positions;
use crate::shard::incarnation::Cut;
use crate::shard::restart::{Copied, RestartPoint};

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
}

impl Database {
    /// Writes a backup of the current state into `dir`, or updates the backup in that folder. The
    /// copied blocks are read back and their roots are compared with those of the ledgers before
    /// the restart point names them.
    ///
    /// - `invalid_argument`: the folder holds other files, or the backup of another database, or it
    ///   is within the folder of this database;
    /// - `integrity_violation`: the backup holds records that this database does not have, because
    ///   the database was rolled back or rewritten;
    /// - `corrupt`: a block of the database or of the backup is damaged; the error names it;
    /// - `locked`: another backup into the folder is running.
    pub fn backup(&self, dir: &Path) -> Result<BackupReport> {
        self.backup_and_keep(dir, &Keep::default())
    }

    /// [`Database::backup`] that keeps the earlier states of the backup that `keep` includes.
    pub fn backup_and_keep(&self, dir: &Path, keep: &Keep) -> Result<BackupReport> {
        self.check_writable()?;
        self.check_outside(dir)?;
        if self.shard.current().groups().is_some()
            && let Some(others) = self.other_groups()
        {
            return others.backup(dir, keep);
        }
        self.check_one_group("backed up")?;
        let env = &self.shard.env;
        let check = |found| check_own(found, env.database_id, dir);
        let encryption = env.host.vfs.encryption();
        if let Some(encryption) = encryption {
            encryption.share_keys(&env.dir, dir)?;
        }
        let (_lock, before) = take_folder(&*env.host.vfs, dir, check)?;
        if let Some(encryption) = encryption {
            encryption.inherit_keys(&env.dir, dir)?;
        }
        let cut = match self.other_leader() {
            None => Cut::everywhere(&self.shard)?,
            Some(leader) => Cut::at(&self.shard, leader.end_blocks()?)?,
        };
        if cut.state.groups().is_some() {
            return Err(Error::new(
                Code::Unavailable,
                "the cluster has got further groups; try again",
            ));
        }
        if let Some(id) = before.collections.keys().find(|id| !cut.ends.contains_key(id)) {
            return Err(newer(dir, format!("collection {id} is missing")));
        }
        let copy = Copy::new(&env.host, dir, env.tuning.ledger_segment_bytes);
        let mut next = RestartPoint {
            last_time_us: cut.time_us,
            clean: true,
            copied: Some(Copied::Backup),
            ..RestartPoint::default()
        };
        let mut report = BackupReport::default();
        for (id, end_seq) in &cut.ends {
            let view = &cut.state.collections[id];
            let start = before.collections.get(id).copied().unwrap_or_default();
            let copied = copy.grow(*id, start, &view.core.ledger, *end_seq);
            let copied = copied.map_err(|error| match error.code() {
                Code::IntegrityViolation => {
                    newer(dir, format!("{}: {}", view.descriptor.name, error.detail()))
                }
                _ => error,
            })?;
            next.collections.insert(*id, copied.end);
            // The leaves of a purged collection have no bodies, and its copy is purged below.
            let is_purged = view.descriptor.status == Status::Purged;
            if !is_purged && !view.core.erasures.load().leaves.is_empty() {
                // If this run is interrupted, the next one erases the documents.
                next.removed.insert(*id, before.removed.get(id).copied().unwrap_or(0));
            }
            report.collections += 1;
            report.records += copied.end.records;
            report.blocks += copied.blocks;
            report.bytes += copied.bytes;
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            if let Some(signed) = view.signed.filter(|_| view.descriptor.status != Status::Live) {
                next.signed.insert(*id, signed);
                if before.signed.get(id) != Some(&signed) {
                    copy.take_note(*id, &view.core.dir)?;
                }
            }
        }
        copy.store(&next, env.database_id)?;
        self.erase_in_copy(&cut, &copy, &mut next)?;
        // Purge only after the restart point is stored. The previous backup may end within a
        // segment, and a purge completes that segment.
        for (id, end) in &next.collections {
            if cut.state.collections[id].descriptor.status == Status::Purged {
                copy.purge(*id, *end)?;
            }
        }
        states::add(&*env.host.vfs, dir, env.database_id, &next, keep)?;
        if let Some(encryption) = encryption {
            // An earlier backup may have begun the folder before the database was encrypted.
            encryption.encrypt_files(dir, &mut |_| env.check_not_stopping())?;
            encryption.finish(dir)?;
        }
        Ok(report)
    }
}

impl Database {
    /// Removes the documents of records from a copy that earlier backups have added, and that were erased since.
    fn erase_in_copy(&self, cut: &Cut, copy: &Copy, next: &mut RestartPoint) -> Result<()> {
        let mut is_changed = false;
        for (id, removed_seq) in &mut next.removed {
            let (core, Some(end)) = (&cut.state.collections[id].core, next.collections.get_mut(id))
            else {
                continue;
            };
            let erasures = core.erasures.load_full();
            let is_due = |seq: u64| seq >= *removed_seq && seq < end.end_seq;
            let mut due = Positions::default();
            for leaf in erasures.leaves.iter().filter(|leaf| is_due(leaf.seq)) {
                due.add(&core.erasure_at(leaf.seq)?.positions);
            }
            if !due.is_empty() {
                *end = copy.erase(*id, *end, &due)?;
                *removed_seq = end.end_seq;
                is_changed = true;
            }
        }
        if is_changed { copy.store(next, self.shard.env.database_id) } else { Ok(()) }
    }
}

/// The restart point of an existing backup of this database, or an empty one for a new folder.
pub(super) fn check_own(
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

pub(super) fn newer(dir: &Path, what: String) -> Error {
    let detail = format!("the backup in {} does not match this database: {what}", dir.display());
    Error::new(Code::IntegrityViolation, detail)
}
