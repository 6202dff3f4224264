//! Copies the ledgers of one state into the folder of the new database, and opens it for the first time.
//!
//! A *state* is a moment that a backup can restore. A *hole* is a range of lost leaves between intact ones.
//! The *file of erasures* is an exported list of erased records, which the restore erases again.

use std::collections::BTreeMap;
use std::path::Path;

use super::losses::RestoreLosses;
use super::rehearsal::LogRehearsal;
use super::revocations::LaterRevocations;
use super::single_ledger::{
    LedgerRestore, RestoredLedger, add_archive_outage_advice, count_records,
};
use super::{
    RestoreReport, RestoreScope, RestoreSource, RestoredCollection, erased_positions_from,
    read_descriptors,
};
use crate::archive::ArchiveIdentity;
use crate::backup::ledger_copy::{LedgerCopies, prepare_folder};
use crate::backup::{partial, sharded_restore};
use crate::collection::name::{NAMES_COLLECTION, is_reserved_name};
use crate::collection::{
    CollectionDescriptor, CollectionId, CollectionStatus, SYSTEM_COLLECTION_NAME,
};
use crate::database::folder_lock::{check_folder_name, is_url};
use crate::database::proofs::keyring::KeySource;
use crate::database::recovery::{DATABASE_FOLDERS, acquire_folder_lock, make_folders};
use crate::database::restored::retention::PostRestoreRetention;
use crate::database::restored::unfinished_restore_error;
use crate::database::{Database, Options};
use crate::document::Timestamp;
use crate::erasure::erasure_file::ErasureFile;
use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::proof::Positions;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::restart_point::{FolderCopyKind, RestartPoint};
use crate::shard::state::collection_not_found_error;
use crate::shard::state::directory::ShardDirectory;
use crate::sorting::SizeOptimizedSort;
use crate::text::hex;

impl Options {
    /// Restores the part `scope` of a state.
    pub(in crate::backup) fn restore_source(
        &self,
        source: RestoreSource<'_>,
        dir: &Path,
        last_blocks: &[(&str, u64)],
        scope: &RestoreScope,
    ) -> Result<RestoreReport> {
        // Open the backup, its archive and the file of erasures.
        let RestoreSource {
            dir: backup,
            database_id,
            newest_restart_point: latest,
            target_restart_point: mut target_state,
            other_group_collections,
            truncated_logs,
            mut discarded_logs,
        } = source;
        let erasure_file =
            self.erasure_file.as_deref().map(|text| ErasureFile::for_restore(text, database_id));
        let erasure_file = erasure_file.transpose()?;
        let segment_bytes = self.tuning.ledger_segment_bytes;
        let archive = self.open_archive(dir)?;
        let source_ledgers =
            LedgerCopies::new(&self.host, backup, segment_bytes).with_archive(&archive);
        let stored_ledger = |id: &CollectionId| {
            source_ledgers.ledger(*id, latest.ledger_positions.get(id).copied().unwrap_or_default())
        };
        let is_data_loss = |error: &Error| self.is_data_loss(error);
        // The ledgers that can have archived segments, and what the archive lacks of them by now.
        let mut archived_ledgers = BTreeMap::new();
        for id in target_state.ledger_positions.keys() {
            let ledger = stored_ledger(id);
            if ledger.position().segment_number > 1 {
                let archive_losses = ledger
                    .switch_to_newest_archive_objects(&is_data_loss)
                    .map_err(add_archive_outage_advice)?;
                archived_ledgers.insert(*id, (ledger, archive_losses));
            }
        }
        let open_ledger = |id: &CollectionId| {
            archived_ledgers
                .get(id)
                .map_or_else(|| stored_ledger(id), |(ledger, _)| ledger.read_handle())
        };
        // Read the catalog twice: as of the restored state, and as of the newest state of the
        // backup.
        let system_end_seq_of = |state: &RestartPoint| {
            state.ledger_positions.get(&database_id).map_or(0, |system| system.end_seq)
        };
        let system_end_seq = system_end_seq_of(&target_state);
        let mut losses = RestoreLosses::default();
        let mut latest_descriptors = read_descriptors(&open_ledger(&database_id), u64::MAX)?;
        let mut descriptors = if system_end_seq == system_end_seq_of(&latest) {
            latest_descriptors.clone()
        } else {
            read_descriptors(&open_ledger(&database_id), system_end_seq)?
        };
        latest.merge_other_group_descriptors(&mut latest_descriptors);
        target_state.merge_other_group_descriptors(&mut descriptors);
        let is_purged = |descriptors: &BTreeMap<CollectionId, CollectionDescriptor>,
                         id: &CollectionId| {
            descriptors
                .get(id)
                .is_some_and(|descriptor| descriptor.status == CollectionStatus::Purged)
        };
        let requested_end_seqs = end_seqs_of_last_blocks(&descriptors, last_blocks, open_ledger)?;
        let revocations = match scope {
            RestoreScope::Group { .. } => LaterRevocations::default(),
            RestoreScope::SingleGroup | RestoreScope::RootGroup(_) => {
                LaterRevocations::read_after(&open_ledger(&database_id), system_end_seq)?
            }
        };

        // Lock and prepare the target folder. Its first restart point marks the restore as
        // unfinished.
        let vfs = &*self.host.vfs;
        let mut restart_point = RestartPoint {
            folder_copy_kind: Some(FolderCopyKind::Restoring),
            ..RestartPoint::default()
        };
        let (lock, system_id, generation, mut abandoned_descriptors) = match scope {
            RestoreScope::Group { generation } => {
                // The caller has emptied the folder, and its keys are those of the node.
                let lock = acquire_folder_lock(vfs, dir, true)?;
                make_folders(vfs, dir, &DATABASE_FOLDERS)?;
                restart_point.parent_database =
                    self.parent_group.as_ref().map(|parent| parent.group_identity(self.group_id));
                target_state.ledger_positions.remove(&database_id);
                (lock, CollectionId::random(&*self.host.random), *generation, Vec::new())
            }
            RestoreScope::SingleGroup | RestoreScope::RootGroup(_) => {
                check_target_path(dir)?;
                let (lock, ()) =
                    prepare_folder(vfs, dir, |existing| check_target_is_new(existing, dir))?;
                if let Some(encryption) = vfs.encryption() {
                    encryption.enable_encryption(dir, false)?;
                }
                let absent_descriptors = descriptors.values();
                let absent_descriptors = absent_descriptors
                    .filter(|it| !target_state.ledger_positions.contains_key(&it.id));
                let abandoned_descriptors = sharded_restore::abandoned_collections(
                    absent_descriptors,
                    matches!(scope, RestoreScope::SingleGroup),
                );
                (
                    lock,
                    database_id,
                    self.next_generation(&latest_descriptors),
                    abandoned_descriptors,
                )
            }
        };
        if self.parent_group.is_none() {
            let database = database_id.to_string();
            let initial_generation = generation;
            archive.set_identity(ArchiveIdentity {
                database_id: database,
                initial_generation,
                generation,
                ..ArchiveIdentity::default()
            });
        }
        let target_ledgers =
            LedgerCopies::new(&self.host, dir, segment_bytes).with_archive(&archive);
        target_ledgers.store_restart_point(&restart_point, system_id)?;

        // Copy one ledger after the other, and collect their ends in the new restart point.
        let time = Timestamp::from_micros(target_state.last_time_us).to_string();
        let missing_parts = target_state.partial_backup.as_ref().map(partial::describe_missing);
        let mut report = RestoreReport { time, lacks: missing_parts, ..RestoreReport::default() };
        let mut erasure_plans = Vec::new();
        // The original database may have archived objects, which erasures in the restored one do not reach.
        report.can_have_objects = !archived_ledgers.is_empty();
        let mut ids_without_checkpoint = Vec::new();
        for (id, target_position) in &target_state.ledger_positions {
            let source_ledger = open_ledger(id);
            // The log of a purged collection does not grow, and its last checkpoint stays valid.
            let is_dropped = descriptors
                .get(id)
                .is_some_and(|descriptor| descriptor.status == CollectionStatus::Dropped);
            let is_purged_by_file = is_dropped
                && erasure_file
                    .as_ref()
                    .is_some_and(|erasure_file| erasure_file.has_purge_of(*id, &source_ledger));
            let archive_losses =
                archived_ledgers.get(id).map(|(_, it)| it.clone()).unwrap_or_default();
            if let Some(descriptor) =
                descriptors.get(id).filter(|it| self.discards(it, database_id))
            {
                let rehearsal = LogRehearsal {
                    name: &descriptor.name,
                    source: &source_ledger,
                    is_purged: is_purged(&latest_descriptors, id),
                    archive_losses: &archive_losses,
                    fetched: discarded_logs.remove(id).unwrap_or_default(),
                };
                rehearsal.check()?;
                source_ledger.release_memory();
                ids_without_checkpoint.push(*id);
                abandoned_descriptors.push(left_out(descriptor));
                continue;
            }
            // The copy of a monitor can keep documents that the newest state has removed.
            let retained_seqs = source_ledgers.load_retained_erased_seqs(*id)?;
            let is_purged_since = (is_purged(&latest_descriptors, id) && retained_seqs.is_none()
                || is_purged_by_file)
                && !is_purged(&descriptors, id);
            let end_seq = if is_purged_since {
                source_ledger.position().end_seq
            } else {
                requested_end_seqs.get(id).copied().unwrap_or(target_position.end_seq)
            };
            let descriptor = descriptors.get(id).filter(|_| *id != database_id);
            // Apply the file of erasures to this collection.
            let mut seqs_to_erase = Positions::default();
            if let Some(erasure_file) = &erasure_file {
                let applied_erasures = report.erasures.get_or_insert_default();
                if is_purged_by_file {
                    applied_erasures.records += source_ledger.position().record_count;
                } else if let Some(descriptor) = descriptor.filter(|_| !is_purged_since) {
                    let mut plan = erasure_file.plan_for_restore(
                        descriptor,
                        (&source_ledger, &is_data_loss),
                        end_seq,
                        applied_erasures,
                    )?;
                    seqs_to_erase = std::mem::take(&mut plan.seqs_to_erase_now);
                    erasure_plans.push((*id, plan));
                    // Documents of hidden records are not copied.
                    source_ledger.hide_records(&seqs_to_erase);
                }
            }
            // Copy the blocks up to `end_seq`, and note the documents that are missing.
            let status = if is_purged_since {
                Some(CollectionStatus::Purged)
            } else {
                descriptor.map(|descriptor| descriptor.status)
            };
            let ledger_restore = LedgerRestore {
                target_ledgers: &target_ledgers,
                archive: &archive,
                id: *id,
                name: descriptor.map_or(SYSTEM_COLLECTION_NAME, |it| &it.name),
                source: &source_ledger,
                end_seq,
                // Segments of the system collection and of the names are never archived.
                now_us: descriptor
                    .filter(|it| it.name != NAMES_COLLECTION)
                    .map(|_| self.host.clock.wall_us()),
                is_data_loss: (descriptor.is_some() && matches!(scope, RestoreScope::SingleGroup))
                    .then_some(&is_data_loss),
                truncation_cause: truncated_logs.get(id),
                is_purged: status == Some(CollectionStatus::Purged),
                has_purged_objects: archive_losses.is_purged,
            };
            let RestoredLedger {
                end: copied_end,
                holes,
                erased_in_truncated: erased_seqs_if_truncated,
                without_erasure_leaf: mut unlogged_erasure_seqs,
            } = ledger_restore.copy(&mut losses)?;
            source_ledger.release_memory();
            unlogged_erasure_seqs.remove(&seqs_to_erase);
            seqs_to_erase.add(&unlogged_erasure_seqs);
            erasure_file.iter().for_each(|erasure_file| {
                unlogged_erasure_seqs.remove(&erasure_file.erased_positions(*id))
            });
            if let Some(descriptor) =
                descriptor.filter(|_| matches!(scope, RestoreScope::SingleGroup))
            {
                losses.add_erased(&descriptor.name, unlogged_erasure_seqs.iter().count() as u64);
            }
            // A log that ends within a block gets a header of its own, in the place of a later leaf.
            let end_seq = copied_end.end_seq.min(end_seq);
            report.is_earlier |= copied_end.head_hash != source_ledger.position().head_hash;
            if end_seq < target_position.end_seq && erased_seqs_if_truncated.is_some() {
                // Its last checkpoint is for more leaves.
                ids_without_checkpoint.push(*id);
            }
            let generation_in = |descriptors: &BTreeMap<CollectionId, CollectionDescriptor>| {
                descriptors.get(id).map(CollectionDescriptor::log_generation)
            };
            if is_purged_since && generation_in(&descriptors) != generation_in(&latest_descriptors)
            {
                // Its last checkpoint has an origin that the restored catalog does not know.
                ids_without_checkpoint.push(*id);
            }
            if let Some(descriptor) = descriptor.filter(|_| end_seq == 0) {
                abandoned_descriptors.push(left_out(descriptor));
                erasure_plans.retain(|(other, _)| other != id);
                continue;
            }
            // The backup may have been interrupted before it erased the documents of purged
            // collections.
            let end = match status {
                Some(CollectionStatus::Purged) => target_ledgers.purge(*id, copied_end)?,
                _ => copied_end,
            };
            restart_point.ledger_positions.insert(*id, end);
            if descriptor.is_some() && status == Some(CollectionStatus::Live) {
                target_ledgers.keep_earlier_checkpoint(*id, end, &source_ledgers)?;
            }
            // Record the erasures that the first opening has to repeat or to log.
            if is_purged_since {
                restart_point.first_unremoved_erasure_seqs.insert(*id, 0);
                restart_point.erasures_to_reapply.insert(*id, Positions::all());
            } else if latest.first_unremoved_erasure_seqs.contains_key(id) {
                // A file of the backup may have been put back from before an erasure, so all removals are repeated.
                restart_point.first_unremoved_erasure_seqs.insert(*id, 0);
                let mut later_erased = if erased_seqs_if_truncated.is_some() {
                    Positions::default()
                } else {
                    erasures_after(&source_ledger, end_seq)?
                };
                retained_seqs.iter().for_each(|retained_seqs| later_erased.remove(retained_seqs));
                if !later_erased.is_empty() {
                    restart_point.erasures_to_reapply.insert(*id, later_erased);
                }
            }
            if source_ledger.archived_end_seq()? > 0 && status != Some(CollectionStatus::Purged) {
                // The objects may have documents that the log has erased, and lack some that it has not.
                restart_point.first_unremoved_erasure_seqs.insert(*id, 0);
                let mut erased_since =
                    archive_losses.newly_missing_documents.restricted_to(0, end_seq);
                erasure_file.iter().for_each(|erasure_file| {
                    erased_since.remove(&erasure_file.erased_positions(*id))
                });
                erased_since.remove(&holes);
                if !erased_since.is_empty() && erased_seqs_if_truncated.is_none() {
                    // The tail of a backup can have erasures that are later than its references.
                    let first_seq = source_ledger.archived_end_seq()?;
                    erased_since.remove(&erased_positions_from(&source_ledger, first_seq)?);
                }
                if let Some(descriptor) =
                    descriptor.filter(|_| matches!(scope, RestoreScope::SingleGroup))
                {
                    losses.add_erased(
                        &descriptor.name,
                        count_records(&target_ledgers.ledger(*id, end), &erased_since)?,
                    );
                }
                seqs_to_erase.add(&archive_losses.missing.restricted_to(0, end_seq));
            }
            seqs_to_erase.add(
                &erased_seqs_if_truncated
                    .filter(|_| status != Some(CollectionStatus::Purged))
                    .unwrap_or_default(),
            );
            seqs_to_erase.remove(&holes);
            if !seqs_to_erase.is_empty() {
                restart_point.first_unremoved_erasure_seqs.entry(*id).or_insert(0);
                restart_point.erasures_to_reapply.entry(*id).or_default().add(&seqs_to_erase);
            }
            // Add the collection to the report.
            if let Some(descriptor) = descriptor.filter(|_| status == Some(CollectionStatus::Live))
            {
                let name = &descriptor.name;
                let later_records =
                    source_ledger.position().record_count.saturating_sub(copied_end.record_count);
                if later_records > 0 && !is_reserved_name(name) {
                    report.since.push(format!(
                        "later records of {name:?} that are left out: {later_records}"
                    ));
                }
                report.collections.push(RestoredCollection {
                    name: descriptor.name.clone(),
                    records: copied_end.record_count,
                    blocks: copied_end.block_count,
                    leaves: copied_end.end_seq,
                    root: hex(&target_ledgers.ledger(*id, copied_end).root()?),
                });
            }
        }
        report.collections.size_optimized_sort_by(|a, b| a.name.cmp(&b.name));
        // Keep the checkpoints that are still valid for the restored logs.
        for (id, signed_head) in
            latest.signed_tree_heads.iter().filter(|(id, _)| !ids_without_checkpoint.contains(*id))
        {
            // Of the others, the log continues under a new origin.
            if target_state.signed_tree_heads.contains_key(id)
                || restart_point.erasures_to_reapply.get(id).is_some_and(Positions::is_all)
            {
                target_ledgers.copy_checkpoint(*id, &source_ledgers.collection_dir(*id))?;
                restart_point.signed_tree_heads.insert(*id, *signed_head);
            }
        }
        // Computed from the restored blocks, because blocks that a wrong clock dated in the future
        // may have been left out.
        restart_point.last_time_us = restart_point
            .ledger_positions
            .values()
            .map(|end| end.last_time_us)
            .max()
            .unwrap_or_default();
        restart_point.clock_record = target_state.clock_record;
        restart_point.other_group_descriptors = target_state.other_group_descriptors;
        restart_point
            .other_group_descriptors
            .retain(|it| abandoned_descriptors.iter().all(|other| other.id != it.id));
        restart_point.other_group_descriptors.extend(abandoned_descriptors.iter().cloned());
        // Mark the copy as complete, and release the folder.
        restart_point.folder_copy_kind =
            Some(FolderCopyKind::Restored { log_generation: generation });
        target_ledgers.store_restart_point(&restart_point, system_id)?;
        drop((lock, target_ledgers));

        // Open the restored database, and commit the changes that need a running engine.
        let repair_scope = losses.has_holes().then_some(RepairScope::All);
        // A revoked key must sign nothing, and the database does not know its replacement yet. The new folder has no
        // keys.
        let key_source =
            if revocations.has_revoked_key { KeySource::Folder } else { self.key_source.clone() };
        let options = Options {
            create_if_missing: false,
            read_only: false,
            repair_scope,
            key_source,
            retention_after_restore: PostRestoreRetention::from_comparison(
                &descriptors,
                &latest_descriptors,
            ),
            ..self.clone()
        };
        let database = Database::open(dir, &options)?;
        revocations.reapply(&database)?;
        database
            .shard
            .recovery
            .take_repaired_collections()
            .iter()
            .for_each(|it| losses.add_unreadable(it));
        for descriptor in &abandoned_descriptors {
            AdminOp::begin(&database.shard)?.commit_descriptor(descriptor, None)?;
        }
        if let RestoreScope::RootGroup(pending_restore) = scope {
            let live_collections = other_group_collections
                .iter()
                .filter(|it| it.descriptor.status == CollectionStatus::Live);
            sharded_restore::record_log_starts(
                &database,
                live_collections.filter(|it| !is_purged(&latest_descriptors, &it.descriptor.id)),
            )?;
            let old_directory =
                ShardDirectory::from_ledger(&open_ledger(&database_id), system_end_seq)?;
            let missing_groups =
                target_state.partial_backup.map(|partial| partial.groups).unwrap_or_default();
            sharded_restore::register_pending_groups(
                &database,
                &old_directory,
                &missing_groups,
                pending_restore,
                self.erasure_file.as_deref(),
            )?;
        }
        if let (Some(erasure_file), Some(applied_erasures)) = (&erasure_file, &mut report.erasures)
        {
            for (id, plan) in &erasure_plans {
                database.eraser().request_listed_erasures(*id, plan, applied_erasures)?;
            }
            let block_counts =
                restart_point.ledger_positions.iter().map(|(id, end)| (*id, end.block_count));
            let other_group_blocks =
                other_group_collections.iter().map(|it| (it.descriptor.id, u64::MAX));
            erasure_file.warn_about_newer_records(
                &block_counts.chain(other_group_blocks).collect(),
                applied_erasures,
            );
        }
        // With holes, an erasure can be unreadable, and the result is an error.
        if !losses.has_holes() {
            report.subtract_erased_records(&database)?;
        }
        // Complete the report with the changes since the restored state, and with all losses.
        if matches!(scope, RestoreScope::SingleGroup) {
            report.add_collection_changes(&descriptors, &latest_descriptors);
        }
        report.since.extend(options.retention_after_restore.report_lines(&database.shard));
        report.since.size_optimized_sort();
        report.since.extend(revocations.report_lines);
        database.close()?;
        let missing_parts = report
            .lacks
            .take()
            .into_iter()
            .chain(losses.finish(dir, self.accepts_partial_restore)?);
        Ok(RestoreReport {
            lacks: missing_parts.reduce(|groups, documents| format!("{groups}, and {documents}")),
            ..report
        })
    }

    /// A log generation that no log of this database has had, here or in copies that continued after
    /// the backup. Other copies add one per dropped collection, while the clock in milliseconds
    /// grows much faster.
    fn next_generation(&self, descriptors: &BTreeMap<CollectionId, CollectionDescriptor>) -> u64 {
        let newest_generation =
            descriptors.values().map(CollectionDescriptor::log_generation).max().unwrap_or(1);
        let now_ms = self.host.clock.wall_us() / 1000;
        u64::try_from(now_ms).unwrap_or(0).max(newest_generation.saturating_add(1))
    }
}

/// The descriptor of a collection that the new database does not get.
fn left_out(descriptor: &CollectionDescriptor) -> CollectionDescriptor {
    CollectionDescriptor { status: CollectionStatus::Moved, ..descriptor.clone() }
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
        Some((_, restart_point))
            if restart_point.folder_copy_kind == Some(FolderCopyKind::Restoring) =>
        {
            Ok(())
        }
        Some((_, RestartPoint { folder_copy_kind: Some(FolderCopyKind::Restored { .. }), .. })) => {
            Err(unfinished_restore_error(dir))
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
    Ok(erased_positions_from(ledger, end_seq.max(ledger.archived_end_seq()?))?
        .restricted_to(0, end_seq))
}

/// For each collection in `last_blocks`, the end of its ledger after the given block.
fn end_seqs_of_last_blocks(
    descriptors: &BTreeMap<CollectionId, CollectionDescriptor>,
    last_blocks: &[(&str, u64)],
    open_ledger: impl Fn(&CollectionId) -> Ledger,
) -> Result<BTreeMap<CollectionId, u64>> {
    let mut ends = BTreeMap::new();
    for (name, block) in last_blocks {
        if *name == SYSTEM_COLLECTION_NAME {
            return Err(Error::invalid(
                "the system collection cannot be restored to an earlier block, because it \
                 describes all other collections",
            ));
        }
        let mut live_descriptors = descriptors
            .iter()
            .filter(|(_, descriptor)| descriptor.status == CollectionStatus::Live);
        let found = live_descriptors.find(|(_, descriptor)| descriptor.name == *name);
        let (id, _) = found.ok_or_else(|| collection_not_found_error(name))?;
        let source_ledger = open_ledger(id);
        let Some((header, _)) = source_ledger.header(*block)? else {
            let block_count = source_ledger.position().block_count;
            return Err(Error::invalid(format!(
                "block {block} of {name} does not exist: the backup has {block_count} blocks of it, \
                 numbered from 0"
            )));
        };
        if ends.insert(*id, header.first_seq + header.count + 1).is_some() {
            return Err(Error::invalid(format!("two blocks are given for {name}")));
        }
    }
    Ok(ends)
}
