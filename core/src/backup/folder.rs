//! One run of a backup into a folder, for a database with one group.

use std::collections::BTreeMap;
use std::path::Path;

use super::copy::{Archived, Copy, take_folder};
use super::keep::Keep;
use super::references::{Aligned, Pass};
use super::{BackupReport, CUTS_MAX, check_own, erased_too_fast, is_damage_of, newer, states};
use crate::collection::{CollectionId, Status};
use crate::database::leader::Leader;
use crate::disk::VfsLock;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::ledger::{ArchivedSource, LedgerPosition};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::incarnation::Cut;
use crate::shard::restart_point::{Copied, RestartPoint};

/// A run in progress.
pub(super) struct FolderBackup<'a> {
    shard: &'a Shard,
    /// The leader, if it is another node.
    leader: Option<&'a dyn Leader>,
    dir: &'a Path,
    copy: Copy,
    /// The restart point of the last run.
    before: RestartPoint,
    _lock: Box<dyn VfsLock>,
}

impl<'a> FolderBackup<'a> {
    /// Locks the folder `dir`, which is new or has a backup of this database.
    pub fn begin(shard: &'a Shard, leader: Option<&'a dyn Leader>, dir: &'a Path) -> Result<Self> {
        let env = &shard.env;
        let encryption = shard.env.host.vfs.encryption();
        if let Some(encryption) = encryption {
            encryption.share_keys(&env.dir, dir)?;
        }
        let check = |found| check_own(found, env.database_id, dir);
        let (_lock, before) = take_folder(&*env.host.vfs, dir, check)?;
        env.archive.check_backup(&dir.to_string_lossy(), before.collections.is_empty())?;
        if let Some(encryption) = encryption {
            encryption.inherit_keys(&env.dir, dir)?;
        }
        let copy =
            Copy::new(&env.host, dir, env.tuning.ledger_segment_bytes).with_archive(&env.archive);
        copy.begin_backup(&before, env.database_id)?;
        Ok(FolderBackup { shard, leader, dir, copy, before, _lock })
    }

    /// Adds the current state.
    pub fn run(self, keep: &Keep) -> Result<(BackupReport, Pass)> {
        let env = &self.shard.env;
        let copy = &self.copy;
        let mut report = BackupReport::default();
        let refers = copy.refers(&env.archive, &self.before)?;
        let archived = if refers { Archived::Referred } else { Archived::Copied };
        let (cut, collections) = self.copy_one_state(archived, &mut report)?;
        let mut next = self.restart_point(&cut, collections)?;
        report.collections = next.collections.len() as u64;
        report.records = next.collections.values().map(|end| end.records).sum();

        // Store the restart point, and bring the references to archived segments up to date.
        let mut sources = BTreeMap::new();
        for id in next.collections.keys() {
            let source = &cut.state.collections[id].collection.ledger;
            let end_seq = if refers { source.referable_end()? } else { 0 };
            if cut.state.collections[id].descriptor.status == Status::Purged {
                source.note_purge();
            }
            let reference_at = Box::new(|seq| source.newest_reference_at(seq));
            sources.insert(*id, ArchivedSource { end_seq, reference_at });
        }
        let Aligned { referred, has_fetched, outcome } =
            copy.align(&mut next, env.database_id, &sources)?;

        let outcome = outcome.and(self.erase_in_copy(&cut, &mut next)?);
        // Purge only after the restart point is stored. The previous backup may end within a
        // segment, and a purge completes that segment.
        if self.purge_in_copy(&cut, &mut next)? {
            return Ok((report, Pass::Unfinished));
        }
        states::add(&*env.host.vfs, self.dir, env.database_id, &next, keep)?;
        if let Some(encryption) = env.host.vfs.encryption().filter(|_| !bug!("backup_stays_plain"))
        {
            let now = Timestamp::from_micros(env.host.clock.wall_us());
            encryption.follow_master(&env.dir, self.dir, now)?;
            // An earlier backup may have begun the folder before the database was encrypted.
            encryption.encrypt_files(self.dir, &mut |_| env.check_not_stopping())?;
            encryption.finish(self.dir)?;
        }
        outcome.map(|()| (BackupReport { referred, ..report }, Pass::stored(has_fetched)))
    }

    /// The restart point for the ledgers of `snapshot`, which end with `collections`. Copies the last checkpoints of
    /// dropped collections.
    fn restart_point(
        &self,
        cut: &Cut,
        collections: BTreeMap<CollectionId, LedgerPosition>,
    ) -> Result<RestartPoint> {
        let mut next = RestartPoint {
            collections,
            last_time_us: cut.time_us,
            clock: self.shard.env.clock_mark(cut.time_us),
            clean: true,
            copied: Some(Copied::Backup),
            ..RestartPoint::default()
        };
        for id in next.collections.keys() {
            let view = &cut.state.collections[id];
            // The leaves of a purged collection have no bodies, and the run purges its copy.
            let is_purged = view.descriptor.status == Status::Purged;
            if !is_purged && !view.collection.erasures.load().leaves.is_empty() {
                // If this run is interrupted, the next one erases the documents.
                next.removed.insert(*id, self.before.removed.get(id).copied().unwrap_or(0));
            }
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            if let Some(signed) = view.signed.filter(|_| view.descriptor.status != Status::Live) {
                next.signed.insert(*id, signed);
                if self.before.signed.get(id) != Some(&signed) || !self.copy.has_note(*id)? {
                    self.copy.take_note(*id, &view.collection.dir)?;
                }
            }
        }
        Ok(next)
    }

    /// Copies the blocks of one state that the backup lacks, and counts them in `report`. Returns this state, and the
    /// ends of the copied ledgers.
    ///
    /// Documents that are erased meanwhile are missing in the copy. It then needs a later state, because a restored
    /// database must have the erasure of each missing document.
    fn copy_one_state(
        &self,
        archived: Archived<'_>,
        report: &mut BackupReport,
    ) -> Result<(Cut, BTreeMap<CollectionId, LedgerPosition>)> {
        let dir = self.dir;
        let copy = &self.copy;
        let mut ends = self.before.collections.clone();
        for _ in 0..CUTS_MAX {
            let cut = self.cut()?;
            if let Some(id) = ends.keys().find(|id| !cut.ends.contains_key(id)) {
                return Err(newer(dir, format!("collection {id} is missing")));
            }
            let mut lacks_documents = false;
            report.left_out = 0;
            for (id, end_seq) in &cut.ends {
                let view = &cut.state.collections[id];
                let start = ends.get(id).copied().unwrap_or_default();
                let is_optional = view.descriptor.status == Status::Purged && start.end_seq == 0;
                // Only a copy shows whether all of it can be read. References may replace it afterwards.
                let archived = if is_optional { Archived::Copied } else { archived };
                let copied = copy.grow(*id, start, &view.collection.ledger, *end_seq, archived);
                if is_optional && copied.as_ref().is_err_and(|error| is_damage_of(*id, error, dir))
                {
                    copy.begin(*id, start)?;
                    report.left_out += 1;
                    continue;
                }
                let copied = copied.map_err(|error| match error.code() {
                    Code::IntegrityViolation => {
                        newer(dir, format!("{}: {}", view.descriptor.name, error.detail()))
                    }
                    _ => error,
                })?;
                ends.insert(*id, copied.end);
                report.blocks += copied.blocks;
                report.bytes += copied.bytes;
                lacks_documents |= view.collection.is_erased_later(start.end_seq..*end_seq)
                    || self.is_purged_after(&cut, *id)?;
            }
            if !lacks_documents {
                return Ok((cut, ends));
            }
        }
        Err(erased_too_fast())
    }

    fn cut(&self) -> Result<Cut> {
        let cut = match self.leader {
            None => Cut::everywhere(self.shard)?,
            Some(leader) => Cut::at(self.shard, leader.end_blocks()?)?,
        };
        if cut.state.groups().is_some() {
            let detail = "the cluster has got shards; try again";
            return Err(Error::new(Code::Unavailable, detail));
        }
        Ok(cut)
    }

    /// Whether a collection is purged now, and `snapshot` may lack the record that says so.
    fn is_purged_after(&self, cut: &Cut, id: CollectionId) -> Result<bool> {
        let state = self.shard.snapshot();
        let view = state.collections.get(&id);
        let Some(view) = view.filter(|view| view.descriptor.status == Status::Purged) else {
            return Ok(false);
        };
        let system = &state.collections[&state.system];
        let newest = system.collection.newest(view.descriptor.key().as_bytes(), system.end_seq)?;
        Ok(newest.is_some_and(|hit| hit.seq >= cut.ends[&state.system]))
    }

    /// Removes the documents of purged collections. A ledger in which this meets damage is deleted, because it may
    /// keep some. Returns whether there was one.
    fn purge_in_copy(&self, cut: &Cut, next: &mut RestartPoint) -> Result<bool> {
        let copy = &self.copy;
        let mut has_deleted = false;
        for (id, end) in next.collections.clone() {
            if cut.state.collections[&id].descriptor.status != Status::Purged {
                continue;
            }
            match copy.purge(id, end) {
                Ok(_) if !copy.has_met_damage(id) => continue,
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => has_deleted = true,
            }
            next.collections.remove(&id);
            next.signed.remove(&id);
            copy.store(next, self.shard.env.database_id)?;
            copy.begin(id, LedgerPosition::default())?;
        }
        Ok(has_deleted)
    }

    /// Removes the documents of records from a copy that earlier backups have added, and that were erased since. The
    /// inner error is the first damage. It must not keep the documents of other collections, and each later run meets
    /// it again.
    fn erase_in_copy(&self, cut: &Cut, next: &mut RestartPoint) -> Result<Result<()>> {
        let copy = &self.copy;
        let mut is_changed = false;
        let mut outcome = Ok(());
        for (id, removed_seq) in &mut next.removed {
            let (collection, Some(end)) =
                (&cut.state.collections[id].collection, next.collections.get_mut(id))
            else {
                continue;
            };
            let erasures = collection.erasures.load_full();
            let is_due = |seq: u64| seq >= *removed_seq && seq < end.end_seq;
            let mut due = Positions::default();
            for leaf in erasures.leaves.iter().filter(|leaf| is_due(leaf.seq)) {
                due.add(&collection.erasure_at(leaf.seq)?.positions);
            }
            if !due.is_empty() && !bug!("backup_keeps_erased") {
                match copy.erase(*id, *end, &due) {
                    Ok(erased) => {
                        *removed_seq = end.end_seq;
                        *end = erased;
                        is_changed = true;
                    }
                    Err(error) if error.code() == Code::Corrupt => {
                        outcome = outcome.and(Err(error))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        is_changed.then(|| copy.store(next, self.shard.env.database_id)).transpose()?;
        Ok(outcome)
    }
}
