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
//! `states.rs` keeps earlier states. Of an archived segment, a backup has only the stub.
//!
//! This folder also has the restore (`restore.rs`, `spread.rs`), the earlier states in a backup (`states.rs`, `keep.rs`,
//! `partial.rs`), backups that are made from the leaves of a server (`mirror.rs`), and those that go to a bucket without a
//! folder (`direct/`).

pub(crate) mod copy;
pub mod direct;
pub mod keep;
pub mod mirror;
pub mod original;
pub(super) mod outside;
pub mod partial;
pub mod restore;
pub mod schedule;
pub(crate) mod spread;
pub mod states;
pub mod succession;

use std::collections::BTreeMap;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::collection::{CollectionId, Status};
use crate::database::Database;
use crate::database::backup::copy::{Archived, Copy, take_folder};
use crate::database::backup::keep::Keep;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::ledger::LedgerPosition;
use crate::proof::Positions;
use crate::shard::background::restart::{Copied, RestartPoint};
use crate::shard::incarnation::Cut;

/// How many cuts one backup takes at most.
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
    /// - `precondition_failed`: the same, because a restored copy or its original has continued the backup;
    /// - `corrupt`: a block of the database or of the backup is damaged; the error names it;
    /// - `locked`: another backup into the folder is running;
    /// - `unavailable`: new records are erased all the time while they are copied.
    pub fn backup(&self, dir: &Path) -> Result<BackupReport> {
        self.backup_and_keep(dir, &Keep::default())
    }

    /// [`Database::backup`] that keeps the earlier states of the backup that `keep` includes.
    pub fn backup_and_keep(&self, dir: &Path, keep: &Keep) -> Result<BackupReport> {
        self.backup_without(dir, keep, &[])
    }

    /// [`Database::backup_and_keep`] that leaves out these further groups of a cluster. If there are any, the new state is partial.
    pub fn backup_without(&self, dir: &Path, keep: &Keep, groups: &[u32]) -> Result<BackupReport> {
        self.update_backup(dir, keep, groups).map_err(|error| self.explain_mismatch(dir, error))
    }

    fn update_backup(&self, dir: &Path, keep: &Keep, without: &[u32]) -> Result<BackupReport> {
        self.check_writable()?;
        self.check_outside(dir)?;
        if self.shard.current().groups().is_some()
            && let Some(others) = self.other_groups()
        {
            return others.backup(dir, keep, without);
        }
        without.first().map_or(Ok(()), |group| Err(partial::not_further(*group)))?;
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
        let copy =
            Copy::new(&env.host, dir, env.tuning.ledger_segment_bytes).with_archive(&env.archive);
        copy.begin_backup(&before, env.database_id)?;
        let mut report = BackupReport::default();
        let (cut, collections) = self.copy_one_state(dir, &copy, &before, &mut report)?;
        let mut next = RestartPoint {
            collections,
            last_time_us: cut.time_us,
            clock: env.clock_mark(cut.time_us),
            clean: true,
            copied: Some(Copied::Backup),
            ..RestartPoint::default()
        };
        for (id, end) in &next.collections {
            let view = &cut.state.collections[id];
            // The leaves of a purged collection have no bodies, and its copy is purged below.
            let is_purged = view.descriptor.status == Status::Purged;
            if !is_purged && !view.core.erasures.load().leaves.is_empty() {
                // If this run is interrupted, the next one erases the documents.
                next.removed.insert(*id, before.removed.get(id).copied().unwrap_or(0));
            }
            report.collections += 1;
            report.records += end.records;
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            if let Some(signed) = view.signed.filter(|_| view.descriptor.status != Status::Live) {
                next.signed.insert(*id, signed);
                if before.signed.get(id) != Some(&signed) {
                    copy.take_note(*id, &view.core.dir)?;
                }
            }
        }
        copy.store(&next, env.database_id)?;
        for (id, end) in next.collections.clone() {
            let source = &cut.state.collections[&id].core.ledger;
            let (ledger, archived_end) = (copy.ledger(id, end), source.referable_end()?);
            if ledger.archived_end()? > archived_end && next.removed.contains_key(&id) {
                // The blocks that come back may have documents that were erased since.
                next.removed.insert(id, 0);
                copy.store(&next, env.database_id)?;
            }
            let aligned = ledger.align_archive(archived_end, &|seq| source.reference_at(seq));
            aligned.map_err(needs_objects)?;
        }
        self.erase_in_copy(&cut, &copy, &mut next)?;
        // Purge only after the restart point is stored. The previous backup may end within a
        // segment, and a purge completes that segment.
        for (id, end) in &next.collections {
            if cut.state.collections[id].descriptor.status == Status::Purged {
                copy.purge(*id, *end)?;
            }
        }
        states::add(&*env.host.vfs, dir, env.database_id, &next, keep)?;
        if let Some(encryption) = encryption.filter(|_| !bug!("backup_stays_plain")) {
            // An earlier backup may have begun the folder before the database was encrypted.
            encryption.encrypt_files(dir, &mut |_| env.check_not_stopping())?;
            encryption.finish(dir)?;
        }
        Ok(report)
    }

    /// Copies the blocks of one state that the backup lacks, and counts them in `report`. Returns this state, and the ends of
    /// the copied ledgers.
    ///
    /// Documents that are erased meanwhile are missing in the copy. It then needs a later state, because a restored
    /// database must have the erasure of each missing document.
    fn copy_one_state(
        &self,
        dir: &Path,
        copy: &Copy,
        before: &RestartPoint,
        report: &mut BackupReport,
    ) -> Result<(Cut, BTreeMap<CollectionId, LedgerPosition>)> {
        let mut ends = before.collections.clone();
        for _ in 0..CUTS_MAX {
            let cut = self.cut_for_backup()?;
            if let Some(id) = ends.keys().find(|id| !cut.ends.contains_key(id)) {
                return Err(newer(dir, format!("collection {id} is missing")));
            }
            let mut lacks_documents = false;
            for (id, end_seq) in &cut.ends {
                let view = &cut.state.collections[id];
                let start = ends.get(id).copied().unwrap_or_default();
                let copied = copy.grow(*id, start, &view.core.ledger, *end_seq, Archived::Referred);
                let copied = copied.map_err(|error| match error.code() {
                    Code::IntegrityViolation => {
                        newer(dir, format!("{}: {}", view.descriptor.name, error.detail()))
                    }
                    _ => error,
                })?;
                ends.insert(*id, copied.end);
                report.blocks += copied.blocks;
                report.bytes += copied.bytes;
                lacks_documents |= view.core.is_erased_later(start.end_seq..*end_seq)
                    || self.is_purged_after(&cut, *id)?;
            }
            if !lacks_documents {
                return Ok((cut, ends));
            }
        }
        Err(erased_too_fast())
    }

    fn cut_for_backup(&self) -> Result<Cut> {
        let cut = match self.other_leader() {
            None => Cut::everywhere(&self.shard)?,
            Some(leader) => Cut::at(&self.shard, leader.end_blocks()?)?,
        };
        if cut.state.groups().is_some() {
            let detail = "the cluster has got further groups; try again";
            return Err(Error::new(Code::Unavailable, detail));
        }
        Ok(cut)
    }

    /// Whether a collection is purged now, and `cut` may lack the record that says so.
    fn is_purged_after(&self, cut: &Cut, id: CollectionId) -> Result<bool> {
        let state = self.shard.snapshot();
        let view = state.collections.get(&id);
        let Some(view) = view.filter(|view| view.descriptor.status == Status::Purged) else {
            return Ok(false);
        };
        let system = &state.collections[&state.system];
        let newest = system.core.newest(view.descriptor.key().as_bytes(), system.end_seq)?;
        Ok(newest.is_some_and(|hit| hit.seq >= cut.ends[&state.system]))
    }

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
            if !due.is_empty() && !bug!("backup_keeps_erased") {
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
    let detail = format!(
        "the backup in {} does not match this database: {what}. If a recovery has lost these records, back up to a new place",
        dir.display()
    );
    Error::new(Code::IntegrityViolation, detail)
}

/// Explains why a backup cannot take over the segments that the database has brought back.
pub(super) fn needs_objects(error: Error) -> Error {
    let is_of_archive = |(path, _): (&Path, _)| path.extension().is_some_and(|it| it != "dat");
    match error.code() == Code::Corrupt && error.place().is_some_and(is_of_archive) {
        true => error.note("this backup refers to it; if it was deleted, back up to a new place"),
        false => error,
    }
}

/// The error of a backup that lacked documents after each of its cuts.
pub(crate) fn erased_too_fast() -> Error {
    Error::new(
        Code::Unavailable,
        "new records are erased faster than a backup can follow; try again",
    )
}
