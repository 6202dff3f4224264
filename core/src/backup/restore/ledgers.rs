//! Copies the ledgers of one state into the folder of the new database, and opens it for the first time.

use std::collections::BTreeMap;
use std::path::Path;

use super::losses::RestoreLosses;
use super::revocations::LaterRevocations;
use super::single_ledger::{LedgerRestore, RestoredLedger, count_records, explain_outage};
use super::{
    RestoreReport, RestoreScope, RestoreSource, RestoredCollection, erasures_from, read_descriptors,
};
use crate::archive::ArchiveIdentity;
use crate::backup::ledger_copy::{LedgerCopies, prepare_folder};
use crate::backup::{partial, sharded_restore};
use crate::collection::name::is_reserved;
use crate::collection::{CollectionId, CollectionStatus, Descriptor, SYSTEM_NAME};
use crate::database::folder_lock::{check_folder_name, is_url};
use crate::database::proofs::keyring::KeySource;
use crate::database::recovery::{FOLDERS, make_folders, take_lock};
use crate::database::restored::retention::LaterRetention;
use crate::database::restored::unfinished;
use crate::database::{Database, Options};
use crate::document::Timestamp;
use crate::erasure::erasure_file::ErasureFile;
use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::proof::Positions;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::restart_point::{CopyState, RestartPoint};
use crate::shard::state::collection_not_found;
use crate::shard::state::directory::ShardDirectory;
use crate::sorting::ColdSort;
use crate::text::hex;

impl Options {
    /// Restores the part `scope` of a state.
    pub(in crate::backup) fn restore_source(
        &self,
        source: RestoreSource<'_>,
        dir: &Path,
        blocks: &[(&str, u64)],
        scope: &RestoreScope,
    ) -> Result<RestoreReport> {
        // Open the backup, its archive and the file of erasures.
        let RestoreSource {
            dir: backup,
            database_id,
            latest,
            target: mut to_restore,
            in_other_groups,
            truncated_logs,
        } = source;
        let erasure_file =
            self.erasure_file.as_deref().map(|text| ErasureFile::for_restore(text, database_id));
        let erasure_file = erasure_file.transpose()?;
        let segment_bytes = self.tuning.ledger_segment_bytes;
        let archive = self.open_archive(dir)?;
        let source = LedgerCopies::new(&self.host, backup, segment_bytes).with_archive(&archive);
        let stored_ledger = |id: &CollectionId| {
            source.ledger(*id, latest.collections.get(id).copied().unwrap_or_default())
        };
        let is_lost = |error: &Error| self.is_loss(error);
        // The ledgers that can have archived segments, and what the archive lacks of them by now.
        let mut archived_ledgers = BTreeMap::new();
        for id in to_restore.collections.keys() {
            let ledger = stored_ledger(id);
            if ledger.position().segment > 1 {
                let archive_losses = ledger.refresh_archive(&is_lost).map_err(explain_outage)?;
                archived_ledgers.insert(*id, (ledger, archive_losses));
            }
        }
        let ledger = |id: &CollectionId| {
            archived_ledgers
                .get(id)
                .map_or_else(|| stored_ledger(id), |(ledger, _)| ledger.read_handle())
        };
        // Read the catalog twice: as of the restored state, and as of the newest state of the
        // backup.
        let system_end = |point: &RestartPoint| {
            point.collections.get(&database_id).map_or(0, |system| system.end_seq)
        };
        let system_seq = system_end(&to_restore);
        let mut losses = RestoreLosses::default();
        let mut latest_descriptors = read_descriptors(&ledger(&database_id), u64::MAX)?;
        let mut descriptors = match system_seq == system_end(&latest) {
            true => latest_descriptors.clone(),
            false => read_descriptors(&ledger(&database_id), system_seq)?,
        };
        latest.merge_foreign_descriptors(&mut latest_descriptors);
        to_restore.merge_foreign_descriptors(&mut descriptors);
        let is_purged = |descriptors: &BTreeMap<CollectionId, Descriptor>, id: &CollectionId| {
            descriptors.get(id).is_some_and(|each| each.status == CollectionStatus::Purged)
        };
        let ends = requested_ends(&descriptors, blocks, ledger)?;
        let revocations = match scope {
            RestoreScope::Group { .. } => LaterRevocations::default(),
            RestoreScope::SingleGroup | RestoreScope::RootGroup(_) => {
                LaterRevocations::read_after(&ledger(&database_id), system_seq)?
            }
        };

        // Lock and prepare the target folder. Its first restart point marks the restore as
        // unfinished.
        let vfs = &*self.host.vfs;
        let mut restart_point =
            RestartPoint { copy_state: Some(CopyState::Restoring), ..RestartPoint::default() };
        let (lock, system_id, generation, mut abandoned) = match scope {
            RestoreScope::Group { generation } => {
                // The caller has emptied the folder, and its keys are those of the node.
                let lock = take_lock(vfs, dir, true)?;
                make_folders(vfs, dir, &FOLDERS)?;
                restart_point.parent =
                    self.parent.as_ref().map(|parent| parent.group_identity(self.group));
                to_restore.collections.remove(&database_id);
                (lock, CollectionId::random(&*self.host.random), *generation, Vec::new())
            }
            RestoreScope::SingleGroup | RestoreScope::RootGroup(_) => {
                check_target_path(dir)?;
                let (lock, ()) = prepare_folder(vfs, dir, |found| check_target_is_new(found, dir))?;
                if let Some(encryption) = vfs.encryption() {
                    encryption.enable_encryption(dir, false)?;
                }
                let absent = descriptors.values();
                let absent = absent.filter(|it| !to_restore.collections.contains_key(&it.id));
                let abandoned = sharded_restore::abandoned_collections(
                    absent,
                    matches!(scope, RestoreScope::SingleGroup),
                );
                (lock, database_id, self.next_generation(&latest_descriptors), abandoned)
            }
        };
        if self.parent.is_none() {
            let database = database_id.to_string();
            let lineage = generation;
            archive.set_identity(ArchiveIdentity {
                database,
                lineage,
                generation,
                ..ArchiveIdentity::default()
            });
        }
        let target = LedgerCopies::new(&self.host, dir, segment_bytes).with_archive(&archive);
        target.store_restart_point(&restart_point, system_id)?;

        // Copy one ledger after the other, and collect their ends in the new restart point.
        let time = Timestamp::from_micros(to_restore.last_time_us).to_string();
        let missing_parts = to_restore.partial.as_ref().map(partial::describe_missing);
        let mut report = RestoreReport { time, lacks: missing_parts, ..RestoreReport::default() };
        let mut erasure_plans = Vec::new();
        report.can_have_objects = !archived_ledgers.is_empty();
        let mut without_checkpoint = Vec::new();
        for (id, to_restore) in &to_restore.collections {
            let source_ledger = ledger(id);
            // The log of a purged collection does not grow, and its last checkpoint stays valid.
            let is_dropped =
                descriptors.get(id).is_some_and(|each| each.status == CollectionStatus::Dropped);
            let is_purged_by_file = is_dropped
                && erasure_file
                    .as_ref()
                    .is_some_and(|erasure_file| erasure_file.has_purge_of(*id, &source_ledger));
            let archive_losses =
                archived_ledgers.get(id).map(|(_, it)| it.clone()).unwrap_or_default();
            // The copy of a monitor can keep documents that the newest state has removed.
            let retained = source.load_retained(*id)?;
            let is_purged_since = (is_purged(&latest_descriptors, id) && retained.is_none()
                || is_purged_by_file)
                && !is_purged(&descriptors, id);
            let end_seq = match is_purged_since {
                true => source_ledger.position().end_seq,
                false => ends.get(id).copied().unwrap_or(to_restore.end_seq),
            };
            let descriptor = descriptors.get(id).filter(|_| *id != database_id);
            // Apply the file of erasures to this collection.
            let mut to_erase = Positions::default();
            if let Some(erasure_file) = &erasure_file {
                let applied = report.erasures.get_or_insert_default();
                if is_purged_by_file {
                    applied.records += source_ledger.position().records;
                } else if let Some(descriptor) = descriptor.filter(|_| !is_purged_since) {
                    let mut plan = erasure_file.plan_for_restore(
                        descriptor,
                        (&source_ledger, &is_lost),
                        end_seq,
                        applied,
                    )?;
                    to_erase = std::mem::take(&mut plan.immediate);
                    erasure_plans.push((*id, plan));
                    // Documents of hidden records are not copied.
                    source_ledger.hide(&to_erase);
                }
            }
            // Copy the blocks up to `end_seq`, and note the documents that are missing.
            let status = match is_purged_since {
                true => Some(CollectionStatus::Purged),
                false => descriptor.map(|each| each.status),
            };
            let ledger_restore = LedgerRestore {
                target: &target,
                archive: &archive,
                id: *id,
                name: descriptor.map_or(SYSTEM_NAME, |it| &it.name),
                source: &source_ledger,
                end_seq,
                // Each opening reads all of the system collection.
                now_us: descriptor.map(|_| self.host.clock.wall_us()),
                is_lost: (descriptor.is_some() && matches!(scope, RestoreScope::SingleGroup))
                    .then_some(&is_lost),
                truncation_cause: truncated_logs.get(id),
                is_purged: status == Some(CollectionStatus::Purged),
                has_purged_objects: archive_losses.is_purged,
            };
            let RestoredLedger {
                end: copied_end,
                holes,
                erased_in_truncated,
                mut without_erasure_leaf,
            } = ledger_restore.copy(&mut losses)?;
            source_ledger.release_memory();
            without_erasure_leaf.remove(&to_erase);
            to_erase.add(&without_erasure_leaf);
            erasure_file.iter().for_each(|erasure_file| {
                without_erasure_leaf.remove(&erasure_file.erased_from(*id))
            });
            if let Some(descriptor) =
                descriptor.filter(|_| matches!(scope, RestoreScope::SingleGroup))
            {
                losses.add_erased(&descriptor.name, without_erasure_leaf.iter().count() as u64);
            }
            // A log that ends within a block gets a header of its own, in the place of a later leaf.
            let end_seq = copied_end.end_seq.min(end_seq);
            report.is_earlier |= copied_end.head_hash != source_ledger.position().head_hash;
            if end_seq < to_restore.end_seq && erased_in_truncated.is_some() {
                // Its last checkpoint is for more leaves.
                without_checkpoint.push(*id);
            }
            if let Some(descriptor) = descriptor.filter(|_| end_seq == 0) {
                abandoned
                    .push(Descriptor { status: CollectionStatus::Moved, ..descriptor.clone() });
                erasure_plans.retain(|(other, _)| other != id);
                continue;
            }
            // The backup may have been interrupted before it erased the documents of purged
            // collections.
            let end = match status {
                Some(CollectionStatus::Purged) => target.purge(*id, copied_end)?,
                _ => copied_end,
            };
            restart_point.collections.insert(*id, end);
            // Record the erasures that the first opening has to repeat or to log.
            if is_purged_since {
                restart_point.removed_seqs.insert(*id, 0);
                restart_point.lost_erasures.insert(*id, Positions::all());
            } else if latest.removed_seqs.contains_key(id) {
                // A file of the backup may have been put back from before an erasure, so all removals are repeated.
                restart_point.removed_seqs.insert(*id, 0);
                let mut later_erased = if erased_in_truncated.is_some() {
                    Positions::default()
                } else {
                    erasures_after(&source_ledger, end_seq)?
                };
                retained.iter().for_each(|retained| later_erased.remove(retained));
                if !later_erased.is_empty() {
                    restart_point.lost_erasures.insert(*id, later_erased);
                }
            }
            if source_ledger.archived_end()? > 0 && status != Some(CollectionStatus::Purged) {
                // The objects may have documents that the log has erased, and lack some that it has not.
                restart_point.removed_seqs.insert(*id, 0);
                let mut erased_since = archive_losses.newly_missing.within(0, end_seq);
                erasure_file
                    .iter()
                    .for_each(|erasure_file| erased_since.remove(&erasure_file.erased_from(*id)));
                erased_since.remove(&holes);
                if let Some(descriptor) =
                    descriptor.filter(|_| matches!(scope, RestoreScope::SingleGroup))
                {
                    losses.add_erased(
                        &descriptor.name,
                        count_records(&target.ledger(*id, end), &erased_since)?,
                    );
                }
                to_erase.add(&archive_losses.missing.within(0, end_seq));
            }
            to_erase.add(
                &erased_in_truncated
                    .filter(|_| status != Some(CollectionStatus::Purged))
                    .unwrap_or_default(),
            );
            to_erase.remove(&holes);
            if !to_erase.is_empty() {
                restart_point.removed_seqs.entry(*id).or_insert(0);
                restart_point.lost_erasures.entry(*id).or_default().add(&to_erase);
            }
            // Add the collection to the report.
            if let Some(descriptor) = descriptor.filter(|_| status == Some(CollectionStatus::Live))
            {
                let name = &descriptor.name;
                let later_records =
                    source_ledger.position().records.saturating_sub(copied_end.records);
                if later_records > 0 && !is_reserved(name) {
                    report.since.push(format!(
                        "later records of {name:?} that are left out: {later_records}"
                    ));
                }
                report.collections.push(RestoredCollection {
                    name: descriptor.name.clone(),
                    records: copied_end.records,
                    blocks: copied_end.blocks,
                    leaves: copied_end.end_seq,
                    root: hex(&target.ledger(*id, copied_end).root()?),
                });
            }
        }
        report.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        // Keep the checkpoints that are still valid for the restored logs.
        for (id, signed) in latest.signed.iter().filter(|(id, _)| !without_checkpoint.contains(*id))
        {
            // Of the others, the log continues under a new origin.
            if to_restore.signed.contains_key(id)
                || restart_point.lost_erasures.get(id).is_some_and(Positions::is_all)
            {
                target.copy_checkpoint(*id, &source.folder(*id))?;
                restart_point.signed.insert(*id, *signed);
            }
        }
        // Computed from the restored blocks, because blocks that a wrong clock dated in the future
        // may have been left out.
        restart_point.last_time_us = restart_point
            .collections
            .values()
            .map(|end| end.last_time_us)
            .max()
            .unwrap_or_default();
        restart_point.clock = to_restore.clock;
        restart_point.foreign_descriptors = to_restore.foreign_descriptors;
        restart_point
            .foreign_descriptors
            .retain(|it| abandoned.iter().all(|other| other.id != it.id));
        restart_point.foreign_descriptors.extend(abandoned.iter().cloned());
        // Mark the copy as complete, and release the folder.
        restart_point.copy_state = Some(CopyState::Restored { log_generation: generation });
        target.store_restart_point(&restart_point, system_id)?;
        drop((lock, target));

        // Open the restored database, and commit the changes that need a running engine.
        let repair = losses.has_holes().then_some(RepairScope::All);
        // A revoked key must sign nothing, and the database does not know its replacement yet. The new folder has no
        // keys.
        let keys = if revocations.has_revoked_key { KeySource::Folder } else { self.keys.clone() };
        let options = Options {
            create: false,
            read_only: false,
            repair,
            keys,
            later_retention: LaterRetention::between(&descriptors, &latest_descriptors),
            ..self.clone()
        };
        let database = Database::open(dir, &options)?;
        revocations.reapply(&database)?;
        database.shard.recovery.take_repaired().iter().for_each(|it| losses.add_unreadable(it));
        for descriptor in &abandoned {
            AdminOp::begin(&database.shard)?.commit_descriptor(descriptor, None)?;
        }
        if let RestoreScope::RootGroup(pending_restore) = scope {
            let live =
                in_other_groups.iter().filter(|it| it.descriptor.status == CollectionStatus::Live);
            sharded_restore::record_log_starts(
                &database,
                live.filter(|it| !is_purged(&latest_descriptors, &it.descriptor.id)),
            )?;
            let old_directory = ShardDirectory::from_ledger(&ledger(&database_id), system_seq)?;
            let missing_parts =
                to_restore.partial.map(|partial| partial.groups).unwrap_or_default();
            sharded_restore::register_pending_groups(
                &database,
                &old_directory,
                &missing_parts,
                pending_restore,
                self.erasure_file.as_deref(),
            )?;
        }
        if let (Some(erasure_file), Some(applied)) = (&erasure_file, &mut report.erasures) {
            for (id, plan) in &erasure_plans {
                database.eraser().postpone_listed(*id, plan, applied)?;
            }
            let blocks = restart_point.collections.iter().map(|(id, end)| (*id, end.blocks));
            let others = in_other_groups.iter().map(|it| (it.descriptor.id, u64::MAX));
            erasure_file.warn_about_newer_records(&blocks.chain(others).collect(), applied);
        }
        // With holes, an erasure can be unreadable, and the result is an error.
        if !losses.has_holes() {
            report.count_readable(&database)?;
        }
        // Complete the report with the changes since the restored state, and with all losses.
        if matches!(scope, RestoreScope::SingleGroup) {
            report.add_collection_changes(&descriptors, &latest_descriptors);
        }
        report.since.extend(options.later_retention.report_lines(&database.shard));
        report.since.cold_sort();
        report.since.extend(revocations.report_lines);
        database.close()?;
        let missing_parts =
            report.lacks.take().into_iter().chain(losses.finish(dir, self.accepts_partial)?);
        Ok(RestoreReport {
            lacks: missing_parts.reduce(|groups, documents| format!("{groups}, and {documents}")),
            ..report
        })
    }

    /// A log generation that no log of this database has had, here or in copies that continued after
    /// the backup. Other copies add one per dropped collection, while the clock in milliseconds
    /// grows much faster.
    fn next_generation(&self, descriptors: &BTreeMap<CollectionId, Descriptor>) -> u64 {
        let newest = descriptors.values().map(Descriptor::log_generation).max().unwrap_or(1);
        let now_ms = self.host.clock.wall_us() / 1000;
        u64::try_from(now_ms).unwrap_or(0).max(newest.saturating_add(1))
    }
}

/// Refuses a name for the new database that is not that of a folder.
pub(super) fn check_target_path(dir: &Path) -> Result<()> {
    if is_url(dir) {
        return Err(Error::invalid(format!(
            "{dir:?} is not a folder; restore into a new folder, and start a server with this folder"
        )));
    }
    check_folder_name(dir)
}

/// Accepts an empty folder and one with a partial copy.
pub(super) fn check_target_is_new(
    existing: Option<(CollectionId, RestartPoint)>,
    dir: &Path,
) -> Result<()> {
    match existing {
        None => Ok(()),
        Some((_, point)) if point.copy_state == Some(CopyState::Restoring) => Ok(()),
        Some((_, RestartPoint { copy_state: Some(CopyState::Restored { .. }), .. })) => {
            Err(unfinished(dir))
        }
        Some(_) => Err(Error::invalid(format!(
            "there is a database in {} already; restore the backup into a new folder",
            dir.display()
        ))),
    }
}

/// The records before `end_seq` that are erased by later leaves. Their documents are missing in the backup, too.
fn erasures_after(ledger: &Ledger, end_seq: u64) -> Result<Positions> {
    // The erasures in archived segments are complete, so the objects show them.
    Ok(erasures_from(ledger, end_seq.max(ledger.archived_end()?))?.within(0, end_seq))
}

/// The ends of the ledgers of the collections in `blocks`.
fn requested_ends(
    descriptors: &BTreeMap<CollectionId, Descriptor>,
    blocks: &[(&str, u64)],
    ledger: impl Fn(&CollectionId) -> Ledger,
) -> Result<BTreeMap<CollectionId, u64>> {
    let mut ends = BTreeMap::new();
    for (name, block) in blocks {
        if *name == SYSTEM_NAME {
            return Err(Error::invalid(
                "the system collection cannot be restored to an earlier block, because it \
                 describes all other collections",
            ));
        }
        let mut live = descriptors.iter().filter(|(_, each)| each.status == CollectionStatus::Live);
        let found = live.find(|(_, each)| each.name == *name);
        let (id, _) = found.ok_or_else(|| collection_not_found(name))?;
        let source_ledger = ledger(id);
        let Some((header, _)) = source_ledger.header(*block)? else {
            let blocks = source_ledger.position().blocks;
            return Err(Error::invalid(format!(
                "block {block} of {name} does not exist: the backup has {blocks} blocks of it, \
                 numbered from 0"
            )));
        };
        if ends.insert(*id, header.first_seq + header.count + 1).is_some() {
            return Err(Error::invalid(format!("two blocks are given for {name}")));
        }
    }
    Ok(ends)
}
