//! A backup that is made from the verified leaves of a server, on a machine that has no access to the server's files.
//!
//! ```text
//!   server ──verified leaves──▶ append_leaf ──whole blocks──▶ ledgers ──▶ finish: restart point
//! ```
//!
//! The folder is an ordinary backup (see `backup/mod.rs`), which later calls extend. The restart point is
//! replaced last, so an interrupted call leaves the previous state valid. With a master key the folder is encrypted,
//! with keys of its own. A *reference* stands for a segment that is in the archive, instead of a copy of it.

mod appender;
mod deferred_removals;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::archive::Archive;
use crate::backup::ledger_copy::{LedgerCopies, prepare_folder};
use crate::backup::references::{ArchiveAlignment, BackupPassOutcome};
use crate::backup::restore::rehearsal::ErasureBalance;
use crate::backup::restore::{erased_positions_from, read_descriptors};
use crate::backup::retention::BackupRetention;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::backup::{
    BackupReport, earlier_states, history_mismatch_error, validate_existing_backup,
};
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::database::{Database, Options};
use crate::disk::VfsLock;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancellation;
use crate::ledger::{BackupSourceArchive, LedgerPosition, SegmentReference};
use crate::maps::audit::{MapAudit, MapAuditResult};
use crate::proof::{Hash, Leaf, Positions, hash_leaf};
use crate::shard::restart_point::{FolderCopyKind, PartialBackup, RestartPoint};

use appender::LogAppender;
pub(crate) use appender::to_stored_leaf;
pub use deferred_removals::{DeferredRemovals, MirroredLogReader};

/// A backup folder that grows by verified leaves.
#[derive(Debug)]
pub struct BackupMirror {
    database_id: CollectionId,
    host: Host,
    dir: PathBuf,
    /// The folder of the database whose master key it needs, if that is on this machine.
    source_dir: Option<PathBuf>,
    ledgers: LedgerCopies,
    restart_point: RestartPoint,
    /// The logs to which this run has appended.
    appenders: BTreeMap<CollectionId, LogAppender>,
    /// The system collections of further groups that were copied.
    group_system_ids: BTreeSet<CollectionId>,
    /// The erasures and purges that are not yet carried out in this folder.
    deferred_removals: BTreeMap<CollectionId, DeferredRemovals>,
    _lock: Box<dyn VfsLock>,
}

impl BackupMirror {
    /// Opens the folder `dir`, which is created if it is missing. `database_id` is the id of the server's system
    /// collection. `options` have the master key. Errors are those of [`super::BackupManager::write_backup`].
    pub fn open(options: &Options, dir: &Path, database_id: CollectionId) -> Result<Self> {
        let mirror = BackupMirror::lock_folder(
            options.host.clone(),
            &options.open_archive(dir)?,
            options.tuning.ledger_segment_bytes,
            dir,
            database_id,
        )?;
        if let Some(encryption) = mirror.host.vfs.encryption() {
            // An earlier call may have begun the folder without a master key.
            encryption.enable_encryption(dir, true)?;
        }
        mirror.ledgers.begin_backup(&mirror.restart_point, database_id)?;
        Ok(mirror)
    }

    /// Opens a backup of a node of a cluster with several groups. It is encrypted with the keys of the node, like
    /// every backup.
    pub fn open_for_database(database: &Database, dir: &Path) -> Result<Self> {
        let env = &database.shard.env;
        let encryption = env.host.vfs.encryption();
        encryption
            .iter()
            .try_for_each(|encryption| encryption.allow_reading_with_keys_of(&env.dir, dir))?;
        let mirror = BackupMirror::lock_folder(
            env.host.clone(),
            &env.archive,
            env.tuning.ledger_segment_bytes,
            dir,
            env.system_collection_id,
        )?;
        env.archive.check_may_continue_backup(
            &dir.to_string_lossy(),
            mirror.restart_point.ledger_positions.is_empty(),
        )?;
        encryption.iter().try_for_each(|encryption| encryption.inherit_keys(&env.dir, dir))?;
        mirror.ledgers.begin_backup(&mirror.restart_point, env.system_collection_id)?;
        Ok(BackupMirror { source_dir: Some(env.dir.clone()), ..mirror })
    }

    fn lock_folder(
        host: Host,
        archive: &Arc<Archive>,
        segment_bytes: u64,
        dir: &Path,
        database_id: CollectionId,
    ) -> Result<Self> {
        let check = |existing| validate_existing_backup(existing, database_id, dir);
        let (lock, restart_point) = prepare_folder(&*host.vfs, dir, check)?;
        let ledgers = LedgerCopies::new(&host, dir, segment_bytes).with_archive(archive);
        let dir = dir.to_owned();
        let appenders = BTreeMap::new();
        Ok(BackupMirror {
            database_id,
            host,
            dir,
            source_dir: None,
            ledgers,
            restart_point,
            appenders,
            group_system_ids: BTreeSet::new(),
            deferred_removals: BTreeMap::new(),
            _lock: lock,
        })
    }

    /// Whether this run of the backup refers to archived segments.
    pub fn uses_references(&self, archive: &Archive) -> Result<bool> {
        self.ledgers.uses_references(archive, &self.restart_point)
    }

    /// The number of leaves that the folder has of a log.
    pub fn leaf_count(&self, id: CollectionId) -> u64 {
        match self.appenders.get(&id) {
            Some(appender) => appender.next_seq,
            None => self.restart_point.ledger_positions.get(&id).map_or(0, |end| end.end_seq),
        }
    }

    /// Whether `leaf` shows that the folder has another history of its log: it is at the position of the folder's last
    /// leaf, which is the header of a block and so covers all earlier ones, but it differs.
    pub fn is_contradicted_by(&self, leaf: &Leaf) -> bool {
        let end = self.restart_point.ledger_positions.get(&CollectionId(leaf.collection));
        end.is_some_and(|end| {
            leaf.seq + 1 == end.end_seq && hash_leaf(&leaf.encode()) != end.head_hash
        })
    }

    /// Whether the folder has leaves of a log, and the erasure leaf of each missing document among them. A record can
    /// be erased while the leaves before its erasure are copied.
    pub fn has_leaves_and_their_erasures(&self, id: CollectionId) -> bool {
        self.leaf_count(id) > 0
            && self.appenders.get(&id).is_none_or(|it| it.erasures.missing.is_empty())
    }

    /// Adds the next leaf of its log. Leaves that the folder already has are ignored. `salted_body` is the salt and
    /// the body; `None` for block headers and erased documents.
    ///
    /// Returns `integrity_violation` if the leaf does not continue the log in the folder.
    pub fn append_leaf(
        &mut self,
        leaf: &Leaf,
        salted_body: Option<([u8; 16], Bytes)>,
    ) -> Result<()> {
        let id = CollectionId(leaf.collection);
        if leaf.seq < self.leaf_count(id) {
            return Ok(());
        }
        self.appender_mut(id)?.append_leaf(leaf, salted_body)
    }

    /// Lets the folder check the next blocks of the log `id` without storing them. It keeps the first one, because a ledger
    /// cannot end with a reference.
    pub(super) fn discard_blocks(&mut self, id: CollectionId) -> Result<()> {
        self.appender_mut(id)?.discards_blocks = true;
        Ok(())
    }

    /// What the discarded blocks have said about the documents of their logs.
    pub(super) fn discarded_logs(&self) -> BTreeMap<CollectionId, ErasureBalance> {
        let appenders = self.appenders.iter().filter(|(_, it)| it.discards_blocks);
        appenders.map(|(id, it)| (*id, it.erasures.clone())).collect()
    }

    /// Adds an archived segment of the log `id`, unless the folder has a part of it or cannot use references. Returns
    /// whether it was added. Leaves must follow.
    pub(crate) fn append_reference(
        &mut self,
        id: CollectionId,
        reference: &SegmentReference,
    ) -> Result<bool> {
        let appender = self.appender_mut(id)?;
        if reference.first_seq() != appender.next_seq || !appender.ledger.accepts_references()? {
            return Ok(false);
        }
        appender.ledger.append_reference(reference)?;
        // It may have erasure leaves.
        appender.first_erasure_seq.get_or_insert(appender.next_seq);
        appender.next_seq = reference.end_seq();
        Ok(true)
    }

    /// The copy of the log `id`, ready to grow.
    fn appender_mut(&mut self, id: CollectionId) -> Result<&mut LogAppender> {
        Ok(match self.appenders.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(vacant) => {
                let start =
                    self.restart_point.ledger_positions.get(&id).copied().unwrap_or_default();
                vacant.insert(LogAppender::new(self.ledgers.open_for_append(id, start)?))
            }
        })
    }

    /// Audits the new map commitments of the log `id`, and passes the findings to `report`. The audit's runs stay in
    /// the folder for the next call, and erasures reach them. Call this before [`BackupMirror::finish_with_deferred_removals`],
    /// which removes documents that the audit can need.
    pub fn audit_map_commitments(
        &self,
        id: CollectionId,
        cancel: &dyn Cancellation,
        report: &mut dyn FnMut(Vec<MapAuditResult>) -> Result<()>,
    ) -> Result<()> {
        let folder = self.ledgers.map_run_folder(id);
        let appender = self.appenders.get(&id);
        let Some(appender) = appender.filter(|_| self.has_leaves_and_their_erasures(id)) else {
            return Ok(());
        };
        if !appender.has_map_commitment
            && (appender.first_erasure_seq.is_none() || !MapAudit::has_progress(&folder)?)
        {
            return Ok(());
        }
        let mut audit = MapAudit::resume(&appender.ledger, &folder, cancel)?;
        // Report before storing, so that a crash repeats a finding instead of losing it.
        report(audit.run(&|_| true)?)?;
        audit.save_progress()
    }

    /// Records that `id` is the system collection of another group than 0. It must be copied before
    /// [`BackupMirror::finish_with_deferred_removals`].
    pub fn register_group(&mut self, id: CollectionId) {
        self.group_system_ids.insert(id);
    }

    /// The end of [`BackupMirror::finish_with_deferred_removals`].
    fn finish(mut self) -> Result<BackupReport> {
        self.appenders.retain(|_, appender| appender.erasures.missing.is_empty());
        let report = self.sync()?;
        self.merge_group_descriptors()?;
        self.store_and_apply_removals(&BTreeMap::new())?.first_failure?;
        self.finish_encryption()?;
        Ok(report)
    }

    /// Replaces the system collections of further groups by the descriptors in them, because a backup has the form of
    /// one group. Fails if no group has described a collection as its own, because it has moved meanwhile. A restore
    /// would delete it.
    fn merge_group_descriptors(&mut self) -> Result<()> {
        if self.group_system_ids.is_empty() {
            return Ok(());
        }
        self.restart_point.other_group_descriptors.clear();
        for id in &self.group_system_ids {
            let end = self.restart_point.ledger_positions.remove(id).unwrap_or_default();
            let group_descriptors =
                read_descriptors(&self.ledgers.ledger(*id, end), u64::MAX)?.into_values();
            self.restart_point.other_group_descriptors.extend(
                group_descriptors.filter(|it| it.id != *id && it.status.is_owned_by_this_group()),
            );
        }
        let all_descriptors = self.descriptors()?;
        let is_copied =
            |it: &&CollectionDescriptor| self.restart_point.ledger_positions.contains_key(&it.id);
        match all_descriptors
            .values()
            .filter(is_copied)
            .find(|it| !it.status.is_owned_by_this_group())
        {
            None => Ok(()),
            Some(CollectionDescriptor { name, .. }) => {
                let detail = format!(
                    "collection {name:?} has moved between groups while it was copied; the next round tries again"
                );
                Err(Error::new(Code::Unavailable, detail))
            }
        }
    }

    /// The newest descriptors of all collections.
    fn descriptors(&self) -> Result<BTreeMap<CollectionId, CollectionDescriptor>> {
        let system_ledger = self
            .ledgers
            .ledger(self.database_id, self.restart_point.ledger_positions[&self.database_id]);
        let mut descriptors = read_descriptors(&system_ledger, u64::MAX)?;
        self.restart_point.merge_other_group_descriptors(&mut descriptors);
        Ok(descriptors)
    }

    /// Like [`BackupMirror::finish_with_deferred_removals`], for a backup of `snapshot`. Keeps the earlier states that `retention`
    /// includes. `sources` are the logs of `snapshot`. Also returns whether blocks were fetched for references.
    pub fn finish_backup(
        mut self,
        snapshot: &BackupSnapshot,
        retention: &BackupRetention,
        sources: &BTreeMap<CollectionId, BackupSourceArchive<'_>>,
    ) -> Result<(BackupReport, BackupPassOutcome)> {
        let vfs = self.host.vfs.clone();
        let previous_restart_point = self.restart_point.clone();
        let mut report = self.sync()?;
        let other_logs = self.check_log_ends(
            snapshot.collections.iter().map(|(_, source)| source),
            &BTreeMap::new(),
        )?;
        if let Some(id) = other_logs.keys().next().filter(|_| snapshot.partial.is_none()) {
            return Err(history_mismatch_error(&self.dir, format!("collection {id} is missing")));
        }

        // The collections of skipped groups stay in the folder, for the earlier states.
        report.collections -= other_logs.len() as u64;
        report.records -= other_logs.values().map(|end| end.record_count).sum::<u64>();
        let historic_descriptors = previous_restart_point
            .other_group_descriptors
            .iter()
            .filter(|it| other_logs.contains_key(&it.id))
            .cloned();
        self.restart_point.other_group_descriptors =
            snapshot.other_group_descriptors().into_iter().chain(historic_descriptors).collect();
        let historic_collections = other_logs.into_keys().collect();
        self.restart_point.partial_backup =
            snapshot.partial.clone().map(|it| PartialBackup { historic_collections, ..it });
        self.restart_point.last_time_us = snapshot.time_us;
        let is_either_state_partial =
            snapshot.partial.is_some() || previous_restart_point.partial_backup.is_some();
        if is_either_state_partial && !previous_restart_point.ledger_positions.is_empty() {
            // A crash may have prevented the copy of the last state, which the new one must not replace.
            earlier_states::add_state(
                &*vfs,
                &self.dir,
                self.database_id,
                &previous_restart_point,
                retention,
            )?;
            // The skipped groups may have had the latest time.
            self.restart_point.last_time_us =
                snapshot.time_us.max(previous_restart_point.last_time_us + 1);
        }
        let ArchiveAlignment { referenced_records, has_fetched_blocks: has_fetched, first_failure } =
            self.store_and_apply_removals(sources)?;
        earlier_states::add_state(
            &*vfs,
            &self.dir,
            self.database_id,
            &self.restart_point,
            retention,
        )?;
        self.finish_encryption()?;
        first_failure.map(|()| {
            (
                BackupReport { referred: referenced_records, ..report },
                BackupPassOutcome::from_fetched_blocks(has_fetched),
            )
        })
    }

    /// Like [`BackupMirror::finish_with_deferred_removals`], for a folder that must end with `sources`. `descriptors` are the newest
    /// descriptors. The folder keeps the erased and purged documents at the `retained` positions.
    pub(super) fn finish_copy<'o>(
        mut self,
        sources: impl Iterator<Item = &'o SourceCollection>,
        descriptors: Vec<CollectionDescriptor>,
        retained: BTreeMap<CollectionId, Positions>,
    ) -> Result<()> {
        let appenders = self.appenders.iter();
        let discarded_ends = appenders.filter_map(|(id, it)| Some((*id, it.discarded_end()?)));
        let discarded_ends = discarded_ends.collect();
        self.sync()?;
        self.retain_documents(retained)?;
        self.check_log_ends(sources, &discarded_ends)?;
        self.restart_point.other_group_descriptors = descriptors;
        self.store_and_apply_removals(&BTreeMap::new())?.first_failure?;
        self.finish_encryption()
    }

    /// Checks that the logs end with `sources`, and stores their last checkpoints. Returns the other
    /// logs. `discarded_ends` has the number of leaves and the last hash of those whose blocks were not stored.
    fn check_log_ends<'o>(
        &mut self,
        sources: impl Iterator<Item = &'o SourceCollection>,
        discarded_ends: &BTreeMap<CollectionId, (u64, Hash)>,
    ) -> Result<BTreeMap<CollectionId, LedgerPosition>> {
        let mut ends = self.restart_point.ledger_positions.clone();
        for source in sources {
            let SourceCollection { descriptor, end_seq, head_hash, last_checkpoint } = source;
            let end = ends.remove(&descriptor.id).unwrap_or_default();
            let end =
                discarded_ends.get(&descriptor.id).copied().unwrap_or((end.end_seq, end.head_hash));
            if end != (*end_seq, *head_hash) {
                return Err(history_mismatch_error(
                    &self.dir,
                    format!("the log of {} was rolled back or rewritten", descriptor.name),
                ));
            }
            if let Some((signed_head, checkpoint_text)) = last_checkpoint {
                self.ledgers.store_checkpoint(descriptor.id, checkpoint_text.as_bytes())?;
                // A restored log keeps its origin only if it was dropped.
                if !source.is_live() {
                    self.restart_point.signed_tree_heads.insert(descriptor.id, *signed_head);
                }
            }
        }
        Ok(ends)
    }

    /// Makes the new blocks durable, and enters them in the restart point without storing it. The report leaves out
    /// the system collections of further groups, because the backup does not keep them.
    fn sync(&mut self) -> Result<BackupReport> {
        let mut report = BackupReport::default();
        for (id, appender) in &self.appenders {
            let previous = self.restart_point.ledger_positions.get(id).copied().unwrap_or_default();
            let end = appender.ledger.sync()?;
            if !self.group_system_ids.contains(id) {
                report.blocks += end.block_count - previous.block_count;
                report.bytes += appender.appended_bytes;
            }
            self.restart_point.ledger_positions.insert(*id, end);
            if let Some(seq) = appender.first_erasure_seq {
                self.restart_point.first_unremoved_erasure_seqs.entry(*id).or_insert(seq);
            }
        }
        self.appenders.clear();
        if !self.restart_point.ledger_positions.contains_key(&self.database_id) {
            let detail = "a copy needs the collection _system, which describes all others";
            return Err(Error::invalid(detail));
        }
        for (_, end) in self
            .restart_point
            .ledger_positions
            .iter()
            .filter(|(id, _)| !self.group_system_ids.contains(*id))
        {
            report.collections += 1;
            report.records += end.record_count;
        }
        let ends = self.restart_point.ledger_positions.values();
        self.restart_point.last_time_us =
            ends.map(|end| end.last_time_us).max().unwrap_or_default();
        self.restart_point.clean_shutdown = true;
        self.restart_point.folder_copy_kind = Some(FolderCopyKind::Backup);
        Ok(report)
    }

    /// Stores the restart point, archives the same segments as `sources`, and removes the documents that were erased
    /// or purged.
    fn store_and_apply_removals(
        &mut self,
        sources: &BTreeMap<CollectionId, BackupSourceArchive<'_>>,
    ) -> Result<ArchiveAlignment> {
        let alignment =
            self.ledgers.align_with_archive(&mut self.restart_point, self.database_id, sources)?;
        self.apply_erasures()?;
        self.apply_purges().map(|()| alignment)
    }

    fn finish_encryption(&self) -> Result<()> {
        if let Some(encryption) = self.host.vfs.encryption() {
            if let Some(source_dir) = &self.source_dir {
                let now = Timestamp::from_micros(self.host.clock.wall_us());
                encryption.adopt_master_key(source_dir, &self.dir, now)?;
            }
            encryption.encrypt_files(&self.dir, &mut |_| Ok(()))?;
            encryption.finish_encryption(&self.dir)?;
        }
        Ok(())
    }

    /// Removes the documents of purged collections. A restore would not return them either.
    fn apply_purges(&self) -> Result<()> {
        let ends = &self.restart_point.ledger_positions;
        for (id, descriptor) in self.descriptors()? {
            if let Some(end) =
                ends.get(&id).filter(|_| descriptor.status == CollectionStatus::Purged)
                && !self.deferred_removals.contains_key(&id)
            {
                self.ledgers.purge(id, *end)?;
            }
        }
        Ok(())
    }

    /// Removes the documents of records that were copied before their erasure.
    fn apply_erasures(&mut self) -> Result<()> {
        let mut is_changed = false;
        for (id, first_unremoved_seq) in &mut self.restart_point.first_unremoved_erasure_seqs {
            let Some(end) = self.restart_point.ledger_positions.get_mut(id) else { continue };
            if *first_unremoved_seq >= end.end_seq {
                continue;
            }
            // Erasure leaves in archived segments name only records in such segments.
            let ledger = self.ledgers.ledger(*id, *end);
            let mut erased_seqs = erased_positions_from(
                &ledger,
                ledger.archived_end_seq()?.max(*first_unremoved_seq),
            )?;
            let deferred = self.deferred_removals.get(id);
            deferred.iter().for_each(|deferred| erased_seqs.remove(&deferred.erased_seqs));
            if !erased_seqs.is_empty() {
                *end = self.ledgers.erase(*id, *end, &erased_seqs)?;
            }
            let first_deferred_seq =
                deferred.and_then(|deferred| deferred.first_erasure_seq).unwrap_or(u64::MAX);
            *first_unremoved_seq = first_deferred_seq.clamp(*first_unremoved_seq, end.end_seq);
            is_changed = true;
        }
        if is_changed {
            self.ledgers.store_restart_point(&self.restart_point, self.database_id)
        } else {
            Ok(())
        }
    }
}
