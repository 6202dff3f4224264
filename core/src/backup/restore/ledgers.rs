//! Copies the ledgers of one state into the folder of the new database, and opens it for the first time.

use std::collections::BTreeMap;
use std::path::Path;

use super::losses::Losses;
use super::one::{OneLedger, Restored, count_records, explain_outage};
use super::revocations::Revocations;
use super::{RestoreReport, RestoredCollection, Scope, StoredState, descriptors, erasures_from};
use crate::archive::Identity;
use crate::backup::copy::{Copy, take_folder};
use crate::backup::{partial, spread};
use crate::collection::name::is_reserved;
use crate::collection::{CollectionId, Descriptor, SYSTEM_NAME, Status};
use crate::database::folder_lock::{is_url, refuse_no_folder};
use crate::database::proofs::keyring::KeySource;
use crate::database::recovery::{FOLDERS, make_folders, take_lock};
use crate::database::restored::retention::LaterRetention;
use crate::database::restored::unfinished;
use crate::database::{Database, Options};
use crate::document::Timestamp;
use crate::erasure::file::ErasureFile;
use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::proof::Positions;
use crate::shard::commit::acts::Act;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::restart_point::{Copied, RestartPoint};
use crate::shard::state::collection_not_found;
use crate::shard::state::directory::Directory;
use crate::sorting::ColdSort;
use crate::text::hex;

impl Options {
    /// Restores the part `scope` of a state.
    pub(in crate::backup) fn restore_source(
        &self,
        source: StoredState<'_>,
        dir: &Path,
        blocks: &[(&str, u64)],
        scope: &Scope,
    ) -> Result<RestoreReport> {
        // Open the backup, its archive and the file of erasures.
        let StoredState { dir: backup, database_id, whole, mut promised, elsewhere, shortened } =
            source;
        let file = self.erasures.as_deref().map(|text| ErasureFile::for_restore(text, database_id));
        let file = file.transpose()?;
        let segment_bytes = self.tuning.ledger_segment_bytes;
        let archive = self.archive_of(dir)?;
        let source = Copy::new(&self.host, backup, segment_bytes).with_archive(&archive);
        let stored = |id: &CollectionId| {
            source.ledger(*id, whole.collections.get(id).copied().unwrap_or_default())
        };
        let is_lost = |error: &Error| self.is_loss(error);
        // The ledgers that can have archived segments, and what the archive lacks of them by now.
        let mut followed = BTreeMap::new();
        for id in promised.collections.keys() {
            let ledger = stored(id);
            if ledger.position().segment > 1 {
                let lacking = ledger.follow_archive(&is_lost).map_err(explain_outage)?;
                followed.insert(*id, (ledger, lacking));
            }
        }
        let ledger = |id: &CollectionId| {
            followed.get(id).map_or_else(|| stored(id), |(ledger, _)| ledger.for_reading())
        };
        // Read the catalog twice: as of the restored state, and as of the newest state of the
        // backup.
        let system_end = |point: &RestartPoint| {
            point.collections.get(&database_id).map_or(0, |system| system.end_seq)
        };
        let system_seq = system_end(&promised);
        let mut losses = Losses::default();
        let mut newest = descriptors(&ledger(&database_id), u64::MAX)?;
        let mut descriptors = match system_seq == system_end(&whole) {
            true => newest.clone(),
            false => descriptors(&ledger(&database_id), system_seq)?,
        };
        whole.describe(&mut newest);
        promised.describe(&mut descriptors);
        let is_purged = |descriptors: &BTreeMap<CollectionId, Descriptor>, id: &CollectionId| {
            descriptors.get(id).is_some_and(|each| each.status == Status::Purged)
        };
        let ends = ends(&descriptors, blocks, ledger)?;
        let revocations = match scope {
            Scope::Group { .. } => Revocations::default(),
            Scope::Whole | Scope::Root(_) => Revocations::after(&ledger(&database_id), system_seq)?,
        };

        // Lock and prepare the target folder. Its first restart point marks the restore as
        // unfinished.
        let vfs = &*self.host.vfs;
        let mut next = RestartPoint { copied: Some(Copied::Unfinished), ..RestartPoint::default() };
        let (lock, system_id, incarnation, mut abandoned) = match scope {
            Scope::Group { incarnation } => {
                // The caller has emptied the folder, and its keys are those of the node.
                let lock = take_lock(vfs, dir, true)?;
                make_folders(vfs, dir, &FOLDERS)?;
                next.part_of = self.parent.as_ref().map(|parent| parent.part(self.group));
                promised.collections.remove(&database_id);
                (lock, CollectionId::random(&*self.host.random), *incarnation, Vec::new())
            }
            Scope::Whole | Scope::Root(_) => {
                check_name(dir)?;
                let (lock, ()) = take_folder(vfs, dir, |found| check_new(found, dir))?;
                if let Some(encryption) = vfs.encryption() {
                    encryption.begin(dir, false)?;
                }
                let absent = descriptors.values();
                let absent = absent.filter(|it| !promised.collections.contains_key(&it.id));
                let abandoned = spread::abandoned(absent, matches!(scope, Scope::Whole));
                (lock, database_id, self.next_incarnation(&newest), abandoned)
            }
        };
        if self.parent.is_none() {
            let database = database_id.to_string();
            let lineage = incarnation;
            archive.set_identity(Identity {
                database,
                lineage,
                incarnation,
                ..Identity::default()
            });
        }
        let target = Copy::new(&self.host, dir, segment_bytes).with_archive(&archive);
        target.store(&next, system_id)?;

        // Copy one ledger after the other, and collect their ends in the new restart point.
        let time = Timestamp::from_micros(promised.last_time_us).to_string();
        let lacks = promised.partial.as_ref().map(partial::lacking);
        let mut report = RestoreReport { time, lacks, ..RestoreReport::default() };
        let mut requested = Vec::new();
        report.can_have_objects = !followed.is_empty();
        let mut unsigned = Vec::new();
        for (id, promised) in &promised.collections {
            let from = ledger(id);
            // The log of a purged collection does not grow, and its last checkpoint stays valid.
            let is_dropped = descriptors.get(id).is_some_and(|each| each.status == Status::Dropped);
            let is_purged_by_file =
                is_dropped && file.as_ref().is_some_and(|file| file.has_purge_of(*id, &from));
            let lacking = followed.get(id).map(|(_, it)| it.clone()).unwrap_or_default();
            // The copy of a monitor can keep documents that the newest state has removed.
            let kept = source.kept(*id)?;
            let is_purged_since = (is_purged(&newest, id) && kept.is_none() || is_purged_by_file)
                && !is_purged(&descriptors, id);
            let end_seq = match is_purged_since {
                true => from.position().end_seq,
                false => ends.get(id).copied().unwrap_or(promised.end_seq),
            };
            let descriptor = descriptors.get(id).filter(|_| *id != database_id);
            // Apply the file of erasures to this collection.
            let mut listed = Positions::default();
            if let Some(file) = &file {
                let applied = report.erasures.get_or_insert_default();
                if is_purged_by_file {
                    applied.records += from.position().records;
                } else if let Some(descriptor) = descriptor.filter(|_| !is_purged_since) {
                    let mut due = file.due(descriptor, (&from, &is_lost), end_seq, applied)?;
                    listed = std::mem::take(&mut due.now);
                    requested.push((*id, due));
                    // Documents of hidden records are not copied.
                    from.hide(&listed);
                }
            }
            // Copy the blocks up to `end_seq`, and note the documents that are missing.
            let status = match is_purged_since {
                true => Some(Status::Purged),
                false => descriptor.map(|each| each.status),
            };
            let one = OneLedger {
                target: &target,
                archive: &archive,
                id: *id,
                name: descriptor.map_or(SYSTEM_NAME, |it| &it.name),
                from: &from,
                end_seq,
                // Each opening reads all of the system collection.
                now_us: descriptor.map(|_| self.host.clock.wall_us()),
                is_lost: (descriptor.is_some() && matches!(scope, Scope::Whole))
                    .then_some(&is_lost),
                shortened: shortened.get(id),
                is_purged: status == Some(Status::Purged),
                has_purged_objects: lacking.is_purged,
            };
            let Restored { end: copied_end, holes, cut, mut unexplained } =
                one.copy(&mut losses)?;
            from.release();
            unexplained.remove(&listed);
            listed.add(&unexplained);
            file.iter().for_each(|file| unexplained.remove(&file.erased_from(*id)));
            if let Some(descriptor) = descriptor.filter(|_| matches!(scope, Scope::Whole)) {
                losses.note_erased(&descriptor.name, unexplained.iter().count() as u64);
            }
            // A log that ends within a block gets a header of its own, in the place of a later leaf.
            let end_seq = copied_end.end_seq.min(end_seq);
            report.is_earlier |= copied_end.head != from.position().head;
            if end_seq < promised.end_seq && cut.is_some() {
                // Its last checkpoint is for more leaves.
                unsigned.push(*id);
            }
            if let Some(descriptor) = descriptor.filter(|_| end_seq == 0) {
                abandoned.push(Descriptor { status: Status::Moved, ..descriptor.clone() });
                requested.retain(|(other, _)| other != id);
                continue;
            }
            // The backup may have been interrupted before it erased the documents of purged
            // collections.
            let end = match status {
                Some(Status::Purged) => target.purge(*id, copied_end)?,
                _ => copied_end,
            };
            next.collections.insert(*id, end);
            // Record the erasures that the first opening has to repeat or to log.
            if is_purged_since {
                next.removed.insert(*id, 0);
                next.lost_erasures.insert(*id, Positions::all());
            } else if whole.removed.contains_key(id) {
                // A file of the backup may have been put back from before an erasure, so all removals are repeated.
                next.removed.insert(*id, 0);
                let mut lost = if cut.is_some() {
                    Positions::default()
                } else {
                    erasures_after(&from, end_seq)?
                };
                kept.iter().for_each(|kept| lost.remove(kept));
                if !lost.is_empty() {
                    next.lost_erasures.insert(*id, lost);
                }
            }
            if from.archived_end()? > 0 && status != Some(Status::Purged) {
                // The objects may have documents that the log has erased, and lack some that it has not.
                next.removed.insert(*id, 0);
                let mut since = lacking.missing_since.within(0, end_seq);
                file.iter().for_each(|file| since.remove(&file.erased_from(*id)));
                since.remove(&holes);
                if let Some(descriptor) = descriptor.filter(|_| matches!(scope, Scope::Whole)) {
                    losses.note_erased(
                        &descriptor.name,
                        count_records(&target.ledger(*id, end), &since)?,
                    );
                }
                listed.add(&lacking.missing.within(0, end_seq));
            }
            listed.add(&cut.filter(|_| status != Some(Status::Purged)).unwrap_or_default());
            listed.remove(&holes);
            if !listed.is_empty() {
                next.removed.entry(*id).or_insert(0);
                next.lost_erasures.entry(*id).or_default().add(&listed);
            }
            // Add the collection to the report.
            if let Some(descriptor) = descriptor.filter(|_| status == Some(Status::Live)) {
                let name = &descriptor.name;
                let later = from.position().records.saturating_sub(copied_end.records);
                if later > 0 && !is_reserved(name) {
                    report
                        .since
                        .push(format!("later records of {name:?} that are left out: {later}"));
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
        for (id, signed) in whole.signed.iter().filter(|(id, _)| !unsigned.contains(*id)) {
            // Of the others, the log continues under a new origin.
            if promised.signed.contains_key(id)
                || next.lost_erasures.get(id).is_some_and(Positions::is_all)
            {
                target.take_note(*id, &source.folder(*id))?;
                next.signed.insert(*id, *signed);
            }
        }
        // Computed from the restored blocks, because blocks that a wrong clock dated in the future
        // may have been left out.
        next.last_time_us =
            next.collections.values().map(|end| end.last_time_us).max().unwrap_or_default();
        next.clock = promised.clock;
        next.described = promised.described;
        next.described.retain(|it| abandoned.iter().all(|other| other.id != it.id));
        next.described.extend(abandoned.iter().cloned());
        // Mark the copy as complete, and release the folder.
        next.copied = Some(Copied::Whole { incarnation });
        target.store(&next, system_id)?;
        drop((lock, target));

        // Open the restored database, and commit the changes that need a running engine.
        let repair = losses.has_holes().then_some(RepairScope::All);
        // A revoked key must sign nothing, and the database does not know its replacement yet. The new folder has no
        // keys.
        let keys = if revocations.has_keys { KeySource::Folder } else { self.keys.clone() };
        let options = Options {
            create: false,
            read_only: false,
            repair,
            keys,
            later_retention: LaterRetention::between(&descriptors, &newest),
            ..self.clone()
        };
        let database = Database::open(dir, &options)?;
        revocations.repeat(&database)?;
        database.shard.opening.take_repaired().iter().for_each(|it| losses.note_unreadable(it));
        for descriptor in &abandoned {
            Act::begin(&database.shard)?.record(descriptor, None)?;
        }
        if let Scope::Root(awaited) = scope {
            let live = elsewhere.iter().filter(|it| it.descriptor.status == Status::Live);
            spread::note_logs(&database, live.filter(|it| !is_purged(&newest, &it.descriptor.id)))?;
            let before = Directory::of_ledger(&ledger(&database_id), system_seq)?;
            let lacks = promised.partial.map(|partial| partial.groups).unwrap_or_default();
            spread::await_groups(&database, &before, &lacks, awaited, self.erasures.as_deref())?;
        }
        if let (Some(file), Some(applied)) = (&file, &mut report.erasures) {
            for (id, due) in &requested {
                database.eraser().postpone_listed(*id, due, applied)?;
            }
            let blocks = next.collections.iter().map(|(id, end)| (*id, end.blocks));
            let others = elsewhere.iter().map(|it| (it.descriptor.id, u64::MAX));
            file.note_later(&blocks.chain(others).collect(), applied);
        }
        // With holes, an erasure can be unreadable, and the result is an error.
        if !losses.has_holes() {
            report.count_readable(&database)?;
        }
        // Complete the report with the changes since the restored state, and with all losses.
        if matches!(scope, Scope::Whole) {
            report.note_collections(&descriptors, &newest);
        }
        report.since.extend(options.later_retention.notes(&database.shard));
        report.since.cold_sort();
        report.since.extend(revocations.notes);
        database.close()?;
        let lacks =
            report.lacks.take().into_iter().chain(losses.finish(dir, self.accepts_partial)?);
        Ok(RestoreReport {
            lacks: lacks.reduce(|groups, documents| format!("{groups}, and {documents}")),
            ..report
        })
    }

    /// A log generation that no log of this database has had, here or in copies that continued after
    /// the backup. Other copies add one per dropped collection, while the clock in milliseconds
    /// grows much faster.
    fn next_incarnation(&self, descriptors: &BTreeMap<CollectionId, Descriptor>) -> u64 {
        let newest = descriptors.values().map(Descriptor::incarnation).max().unwrap_or(1);
        let now_ms = self.host.clock.wall_us() / 1000;
        u64::try_from(now_ms).unwrap_or(0).max(newest.saturating_add(1))
    }
}

/// Refuses a name for the new database that is not that of a folder.
pub(super) fn check_name(dir: &Path) -> Result<()> {
    if is_url(dir) {
        return Err(Error::invalid(format!(
            "{dir:?} is not a folder; restore into a new folder, and start a server with this folder"
        )));
    }
    refuse_no_folder(dir)
}

/// Accepts an empty folder and one with a partial copy.
pub(super) fn check_new(found: Option<(CollectionId, RestartPoint)>, dir: &Path) -> Result<()> {
    match found {
        None => Ok(()),
        Some((_, point)) if point.copied == Some(Copied::Unfinished) => Ok(()),
        Some((_, RestartPoint { copied: Some(Copied::Whole { .. }), .. })) => Err(unfinished(dir)),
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
fn ends(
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
        let mut live = descriptors.iter().filter(|(_, each)| each.status == Status::Live);
        let found = live.find(|(_, each)| each.name == *name);
        let (id, _) = found.ok_or_else(|| collection_not_found(name))?;
        let from = ledger(id);
        let Some((header, _)) = from.header(*block)? else {
            let blocks = from.position().blocks;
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
