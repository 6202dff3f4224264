//! One run of a backup into a folder, for a database with one group.

use std::collections::BTreeMap;
use std::path::Path;

use super::ledger_copy::{ArchiveCopyMode, LedgerCopies, prepare_folder};
use super::references::{ArchiveAlignment, BackupPassOutcome};
use super::retention::BackupRetention;
use super::snapshot::checkpoint_of_live_log;
use super::{
    BackupReport, SNAPSHOT_ATTEMPTS_MAX, earlier_states, erased_too_fast_error,
    history_mismatch_error, is_collection_damage, validate_existing_backup,
};
use crate::collection::{CollectionId, CollectionStatus};
use crate::database::leader_forwarding::LeaderClient;
use crate::disk::VfsLock;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::ledger::{BackupSourceArchive, LedgerPosition};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::log_generation::SealedSnapshot;
use crate::shard::restart_point::{FolderCopyKind, RestartPoint};

/// A run in progress.
pub(super) struct FolderBackup<'a> {
    shard: &'a Shard,
    /// The leader, if it is another node.
    leader: Option<&'a dyn LeaderClient>,
    dir: &'a Path,
    ledgers: LedgerCopies,
    /// The restart point of the last run.
    previous_restart_point: RestartPoint,
    _lock: Box<dyn VfsLock>,
}

impl<'a> FolderBackup<'a> {
    /// Locks the folder `dir`, which is new or has a backup of this database.
    pub fn begin(
        shard: &'a Shard,
        leader: Option<&'a dyn LeaderClient>,
        dir: &'a Path,
    ) -> Result<Self> {
        let env = &shard.env;
        let encryption = shard.env.host.vfs.encryption();
        if let Some(encryption) = encryption {
            encryption.allow_reading_with_keys_of(&env.dir, dir)?;
        }
        let check = |existing| validate_existing_backup(existing, env.system_collection_id, dir);
        let (_lock, previous_restart_point) = prepare_folder(&*env.host.vfs, dir, check)?;
        env.archive.check_may_continue_backup(
            &dir.to_string_lossy(),
            previous_restart_point.ledger_positions.is_empty(),
        )?;
        if let Some(encryption) = encryption {
            encryption.inherit_keys(&env.dir, dir)?;
        }
        let ledgers = LedgerCopies::new(&env.host, dir, env.tuning.ledger_segment_bytes)
            .with_archive(&env.archive);
        ledgers.begin_backup(&previous_restart_point, env.system_collection_id)?;
        Ok(FolderBackup { shard, leader, dir, ledgers, previous_restart_point, _lock })
    }

    /// Adds the current state.
    pub fn run(self, retention: &BackupRetention) -> Result<(BackupReport, BackupPassOutcome)> {
        let env = &self.shard.env;
        let ledgers = &self.ledgers;
        let mut report = BackupReport::default();
        let uses_references =
            ledgers.uses_references(&env.archive, &self.previous_restart_point)?;
        let archive_mode =
            if uses_references { ArchiveCopyMode::Reference } else { ArchiveCopyMode::CopyBlocks };
        let (snapshot, ledger_ends) = self.copy_snapshot(archive_mode, &mut report)?;
        let mut restart_point = self.build_restart_point(&snapshot, ledger_ends)?;
        report.collections = restart_point.ledger_positions.len() as u64;
        report.records = restart_point.ledger_positions.values().map(|end| end.record_count).sum();

        // Store the restart point, and bring the references to archived segments up to date.
        let mut sources = BTreeMap::new();
        for id in restart_point.ledger_positions.keys() {
            let source = &snapshot.state.collections[id].collection.ledger;
            let end_seq = if uses_references { source.archived_end_seq()? } else { 0 };
            if snapshot.state.collections[id].descriptor.status == CollectionStatus::Purged {
                source.mark_purged();
            }
            let reference_at = Box::new(|seq| source.newest_reference_at(seq));
            sources.insert(*id, BackupSourceArchive { end_seq, reference_at });
        }
        let ArchiveAlignment { referenced_records, has_fetched_blocks, first_failure } =
            ledgers.align_with_archive(&mut restart_point, env.system_collection_id, &sources)?;

        let first_failure = first_failure.and(self.erase_in_copy(&snapshot, &mut restart_point)?);
        // Purge only after the restart point is stored. The previous backup may end within a
        // segment, and a purge completes that segment.
        if self.purge_in_copy(&snapshot, &mut restart_point)? {
            return Ok((report, BackupPassOutcome::StateNotStored));
        }
        earlier_states::add_state(
            &*env.host.vfs,
            self.dir,
            env.system_collection_id,
            &restart_point,
            retention,
        )?;
        if let Some(encryption) =
            env.host.vfs.encryption().filter(|_| !seeded_bug!("backup_stays_plain"))
        {
            let now = Timestamp::from_micros(env.host.clock.wall_us());
            encryption.adopt_master_key(&env.dir, self.dir, now)?;
            // An earlier backup may have begun the folder before the database was encrypted.
            encryption.encrypt_files(self.dir, &mut |_| env.check_not_stopping())?;
            encryption.finish_encryption(self.dir)?;
        }
        first_failure.map(|()| {
            (
                BackupReport { referred: referenced_records, ..report },
                BackupPassOutcome::from_fetched_blocks(has_fetched_blocks),
            )
        })
    }

    /// The restart point for the ledgers of `snapshot`, which end with `ledger_ends`. Copies their last checkpoints.
    fn build_restart_point(
        &self,
        snapshot: &SealedSnapshot,
        ledger_ends: BTreeMap<CollectionId, LedgerPosition>,
    ) -> Result<RestartPoint> {
        let mut restart_point = RestartPoint {
            ledger_positions: ledger_ends,
            last_time_us: snapshot.time_us,
            clock_record: self.shard.env.clock_record(snapshot.time_us),
            clean_shutdown: true,
            folder_copy_kind: Some(FolderCopyKind::Backup),
            ..RestartPoint::default()
        };
        for (id, end) in &restart_point.ledger_positions {
            let view = &snapshot.state.collections[id];
            if view.descriptor.status == CollectionStatus::Live
                && let Some(note) = checkpoint_of_live_log(self.shard, view, end.end_seq)?
            {
                self.ledgers.store_checkpoint(*id, note.text.as_bytes())?;
            }
            // The leaves of a purged collection have no bodies, and the run purges its copy.
            let is_purged = view.descriptor.status == CollectionStatus::Purged;
            if !is_purged && !view.collection.erasures.load().leaves.is_empty() {
                // If this run is interrupted, the next one erases the documents.
                restart_point.first_unremoved_erasure_seqs.insert(
                    *id,
                    self.previous_restart_point
                        .first_unremoved_erasure_seqs
                        .get(id)
                        .copied()
                        .unwrap_or(0),
                );
            }
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            if let Some(signed_head) = view
                .last_signed_checkpoint
                .filter(|_| view.descriptor.status != CollectionStatus::Live)
            {
                restart_point.signed_tree_heads.insert(*id, signed_head);
                if self.previous_restart_point.signed_tree_heads.get(id) != Some(&signed_head)
                    || !self.ledgers.has_checkpoint(*id)?
                {
                    self.ledgers.copy_checkpoint(*id, &view.collection.dir)?;
                }
            }
        }
        Ok(restart_point)
    }

    /// Copies the blocks of one state that the backup lacks, and counts them in `report`. Returns this state, and the
    /// ends of the copied ledgers.
    ///
    /// Documents that are erased meanwhile are missing in the copy. It then needs a later state, because a restored
    /// database must have the erasure of each missing document.
    fn copy_snapshot(
        &self,
        archive_mode: ArchiveCopyMode<'_>,
        report: &mut BackupReport,
    ) -> Result<(SealedSnapshot, BTreeMap<CollectionId, LedgerPosition>)> {
        let dir = self.dir;
        let ledgers = &self.ledgers;
        let mut ends = self.previous_restart_point.ledger_positions.clone();
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            let snapshot = self.take_snapshot()?;
            if let Some(id) = ends.keys().find(|id| !snapshot.end_seqs.contains_key(id)) {
                return Err(history_mismatch_error(dir, format!("collection {id} is missing")));
            }
            let mut lacks_documents = false;
            report.left_out = 0;
            for (id, end_seq) in &snapshot.end_seqs {
                let view = &snapshot.state.collections[id];
                let start = ends.get(id).copied().unwrap_or_default();
                let may_be_skipped =
                    view.descriptor.status == CollectionStatus::Purged && start.end_seq == 0;
                // Only a copy shows whether all of it can be read. References may replace it afterwards.
                let archive_mode =
                    if may_be_skipped { ArchiveCopyMode::CopyBlocks } else { archive_mode };
                let copy_result = ledgers.append_from(
                    *id,
                    start,
                    &view.collection.ledger,
                    *end_seq,
                    archive_mode,
                );
                if may_be_skipped
                    && copy_result
                        .as_ref()
                        .is_err_and(|error| is_collection_damage(*id, error, dir))
                {
                    // Opening truncates the partial copy to `start`.
                    ledgers.open_for_append(*id, start)?;
                    report.left_out += 1;
                    continue;
                }
                let copy_result = copy_result.map_err(|error| match error.code() {
                    Code::IntegrityViolation => history_mismatch_error(
                        dir,
                        format!("{}: {}", view.descriptor.name, error.detail()),
                    ),
                    _ => error,
                })?;
                ends.insert(*id, copy_result.end);
                report.blocks += copy_result.block_count;
                report.bytes += copy_result.bytes;
                lacks_documents |=
                    view.collection.may_be_erased_by_later_leaf(start.end_seq..*end_seq)
                        || self.is_purged_after(&snapshot, *id)?;
            }
            if !lacks_documents {
                return Ok((snapshot, ends));
            }
        }
        Err(erased_too_fast_error())
    }

    fn take_snapshot(&self) -> Result<SealedSnapshot> {
        let snapshot = match self.leader {
            None => SealedSnapshot::seal_all(self.shard)?,
            Some(leader) => SealedSnapshot::wait_for(self.shard, leader.seal_all()?)?,
        };
        if snapshot.state.multi_group_directory().is_some() {
            let detail = "the cluster has got shards; try again";
            return Err(Error::new(Code::Unavailable, detail));
        }
        Ok(snapshot)
    }

    /// Whether a collection is purged now, and `snapshot` may lack the record that says so.
    fn is_purged_after(&self, snapshot: &SealedSnapshot, id: CollectionId) -> Result<bool> {
        let state = self.shard.snapshot();
        let view = state.collections.get(&id);
        let Some(view) = view.filter(|view| view.descriptor.status == CollectionStatus::Purged)
        else {
            return Ok(false);
        };
        let system_view = &state.collections[&state.system_collection_id];
        let newest_revision = system_view
            .collection
            .newest_revision(view.descriptor.key().as_bytes(), system_view.end_seq)?;
        Ok(newest_revision
            .is_some_and(|revision| revision.seq >= snapshot.end_seqs[&state.system_collection_id]))
    }

    /// Removes the documents of purged collections. A ledger in which this meets damage is deleted, because it may
    /// keep some. Returns whether there was one.
    fn purge_in_copy(
        &self,
        snapshot: &SealedSnapshot,
        restart_point: &mut RestartPoint,
    ) -> Result<bool> {
        let ledgers = &self.ledgers;
        let mut has_deleted = false;
        for (id, end) in restart_point.ledger_positions.clone() {
            if snapshot.state.collections[&id].descriptor.status != CollectionStatus::Purged {
                continue;
            }
            match ledgers.purge(id, end) {
                Ok(_) if !ledgers.has_unrepaired_damage(id) => continue,
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => has_deleted = true,
            }
            restart_point.ledger_positions.remove(&id);
            restart_point.signed_tree_heads.remove(&id);
            ledgers.store_restart_point(restart_point, self.shard.env.system_collection_id)?;
            // Opening at the default position truncates the ledger to nothing.
            ledgers.open_for_append(id, LedgerPosition::default())?;
        }
        Ok(has_deleted)
    }

    /// Removes the documents of records from a copy that earlier backups have added, and that were erased since. The
    /// inner error is the first damage. It must not keep the documents of other collections, and each later run meets
    /// it again.
    fn erase_in_copy(
        &self,
        snapshot: &SealedSnapshot,
        restart_point: &mut RestartPoint,
    ) -> Result<Result<()>> {
        let ledgers = &self.ledgers;
        let mut is_changed = false;
        let mut outcome = Ok(());
        for (id, first_unremoved_seq) in &mut restart_point.first_unremoved_erasure_seqs {
            let (collection, Some(end)) = (
                &snapshot.state.collections[id].collection,
                restart_point.ledger_positions.get_mut(id),
            ) else {
                continue;
            };
            let erasures = collection.erasures.load_full();
            let is_unapplied = |seq: u64| seq >= *first_unremoved_seq && seq < end.end_seq;
            let mut erased_seqs = Positions::default();
            for leaf in erasures.leaves.iter().filter(|leaf| is_unapplied(leaf.seq)) {
                erased_seqs.add(&collection.erasure_at(leaf.seq)?.positions);
            }
            if !erased_seqs.is_empty() && !seeded_bug!("backup_keeps_erased") {
                match ledgers.erase(*id, *end, &erased_seqs) {
                    Ok(new_end) => {
                        *first_unremoved_seq = end.end_seq;
                        *end = new_end;
                        is_changed = true;
                    }
                    Err(error) if error.code() == Code::Corrupt => {
                        outcome = outcome.and(Err(error))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        is_changed
            .then(|| {
                ledgers.store_restart_point(restart_point, self.shard.env.system_collection_id)
            })
            .transpose()?;
        Ok(outcome)
    }
}
