//! Drives one attempt of a direct backup, in which the leader of each group sends its blocks to a bucket. The
//! node that does this handles only the catalog and the states. A *piece* has some blocks of one log,
//! a *gap* is a range of leaves without a piece, and a *state* is a restorable snapshot.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use super::catalog::{
    BackupCatalog, CatalogLog, CatalogStateEntry, LogPiece, PieceFormat, StateObject,
    snapshot_digest,
};
use super::catalog_salvage::salvage_catalog;
use super::group_upload::{self, ChangedLog, LogChanges, LogEnd, MissingBlockRange, PieceBatch};
use super::objects::{ObjectPacker, ObjectUnpacker, StoredObject};
use super::previous_pieces::PreviousPieces;
use super::{BackupAttempt, BackupBucket, BackupHead, UploadedBackup};
use crate::backup::partial::cannot_skip_group_error;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::backup::{
    BackupManager, BackupReport, SNAPSHOT_ATTEMPTS_MAX, history_mismatch_error,
    is_collection_damage, is_unreadable_leaves_error,
};
use crate::collection::CollectionId;
use crate::disk::encryption::WrappedKey;
use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, Reason, Result};
use crate::host::supervision;
use crate::ledger::{ObjectCheckDepth, SegmentReference};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::environment::ShardEnv;
use crate::shard::log_generation::SealedSnapshot;

/// The most logs or gaps that one call to a group names.
const LOGS_PER_CALL_MAX: usize = 64;
/// The progress is stored at this interval, so that an interruption loses little work.
const PROGRESS_INTERVAL_US: u64 = 300 * 1_000_000;

/// The leaders of the groups of a database.
pub trait BackupLeaders {
    /// Takes a consistent snapshot of all groups except `skipped_groups`. This ends their blocks.
    fn take_snapshot(&self, skipped_groups: &[u32]) -> Result<BackupSnapshot>;

    /// Lets a group compare logs with their earlier ends.
    fn find_changes(&self, group: u32, grown_logs: Vec<ChangedLog>) -> Result<Vec<LogChanges>>;

    /// Lets groups pack and store their first gaps, all at the same time. With `uses_references`, they do not copy
    /// archived segments.
    fn upload_gaps(
        &self,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        uses_references: bool,
        gaps: Vec<(u32, Vec<MissingBlockRange>)>,
    ) -> Vec<Result<PieceBatch>>;
}

/// A database outside of a cluster is its only group.
impl BackupLeaders for BackupManager<'_> {
    fn take_snapshot(&self, skipped_groups: &[u32]) -> Result<BackupSnapshot> {
        skipped_groups.first().map_or(Ok(()), |group| Err(cannot_skip_group_error(*group)))?;
        self.group_handle.check_single_group("backed up")?;
        let snapshot = SealedSnapshot::seal_all(self.shard)?;
        if snapshot.state.multi_group_directory().is_some() {
            let detail = "the database has shards, which only its cluster can back up";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let collections =
            SourceCollection::list(self.shard, &snapshot)?.into_iter().map(|it| (0, it));
        Ok(BackupSnapshot {
            time_us: snapshot.time_us,
            collections: collections.collect(),
            partial: None,
        })
    }

    fn find_changes(&self, _: u32, grown_logs: Vec<ChangedLog>) -> Result<Vec<LogChanges>> {
        grown_logs
            .iter()
            .map(|grown_log| group_upload::find_changes(self.shard, grown_log))
            .collect()
    }

    fn upload_gaps(
        &self,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        uses_references: bool,
        gaps: Vec<(u32, Vec<MissingBlockRange>)>,
    ) -> Vec<Result<PieceBatch>> {
        let send = |(_, gaps): (u32, Vec<MissingBlockRange>)| {
            let (batch, objects) = group_upload::pack_gaps(
                self.shard,
                packer,
                &gaps,
                (!uses_references).then_some(bucket),
            )?;
            bucket.put(objects).map(|()| batch)
        };
        gaps.into_iter().map(send).collect()
    }
}

impl BackupManager<'_> {
    /// Stores the objects of the next direct backup. In a cluster, the leader of each group sends its own blocks.
    ///
    /// - `integrity_violation`: the backup has records that this database does not have;
    /// - `corrupt`: a block of the database, or the catalog of the backup is damaged;
    /// - `unavailable`: the bucket or a group does not respond.
    pub fn upload_direct_backup(&self, attempt: &BackupAttempt<'_>) -> Result<UploadedBackup> {
        self.group_handle.check_writable()?;
        match self.group_handle.other_groups() {
            Some(other_groups) => other_groups.upload_direct_backup(attempt),
            None => run_direct_backup(self.shard, self, attempt),
        }
    }
}

/// [`BackupManager::upload_direct_backup`] with these leaders. `root_shard` is group 0 on this machine.
pub fn run_direct_backup(
    root_shard: &Shard,
    leaders: &dyn BackupLeaders,
    attempt: &BackupAttempt<'_>,
) -> Result<UploadedBackup> {
    let mut run = BackupRun::begin(&root_shard.env, leaders, attempt)?;
    // The size of a bucket is unknown.
    run.uses_references = run.env.archive.settings().should_back_up_references(run.has_references);
    let error = match run.run_to_completion() {
        Err(error) if error.code() == Code::Unavailable && run.has_unsaved_progress => error,
        result => return result,
    };
    Err(match run.save_progress() {
        Ok(()) => error,
        Err(_) => error.note("the next attempt sends the last blocks again"),
    })
}

/// An attempt in progress.
struct BackupRun<'a> {
    env: &'a ShardEnv,
    leaders: &'a dyn BackupLeaders,
    attempt: &'a BackupAttempt<'a>,
    catalog: BackupCatalog,
    /// The catalog that it continues, until its pieces have been used to fill gaps.
    previous_pieces: Option<PreviousPieces<'a>>,
    packer: ObjectPacker,
    wrapped_key: Option<WrappedKey>,
    report: BackupReport,
    /// Whether the last backup has references to archived segments.
    has_references: bool,
    /// Whether this backup replaces its copies of archived segments by references.
    uses_references: bool,
    /// Whether pieces were sent since the progress was stored.
    has_unsaved_progress: bool,
    /// When the progress is stored next, in monotonic microseconds.
    next_save_us: u64,
}

impl<'a> BackupRun<'a> {
    /// Reads the catalog that the attempt continues, and chooses the key.
    fn begin(
        env: &'a ShardEnv,
        leaders: &'a dyn BackupLeaders,
        attempt: &'a BackupAttempt<'a>,
    ) -> Result<Self> {
        // Begin with an empty catalog and without a key.
        let database_id = env.system_collection_id;
        let address = attempt.bucket.address();
        env.archive.check_may_continue_backup(address, attempt.previous_head.is_none())?;
        let mut run = BackupRun {
            env,
            leaders,
            attempt,
            catalog: BackupCatalog { database_id, logs: BTreeMap::new(), states: BTreeMap::new() },
            previous_pieces: None,
            packer: ObjectPacker { prefix: attempt.prefix.to_owned(), key: None },
            wrapped_key: attempt.previous_head.and_then(|head| head.key.clone()),
            report: BackupReport::default(),
            has_references: false,
            uses_references: false,
            has_unsaved_progress: false,
            next_save_us: env.host.clock.monotonic_us() + PROGRESS_INTERVAL_US,
        };
        // Load the catalog and the key of the backup that this attempt continues.
        let mut base_unpacker = None;
        if let Some(head) = attempt.previous_head {
            let unpacker = ObjectUnpacker::new(&env.host, attempt.bucket, head, false)?;
            run.catalog = if is_in_bucket(attempt, &head.catalog) {
                unpacker.read(&head.catalog)?
            } else {
                salvage_catalog(attempt, &unpacker, head, database_id)?
            };
            run.has_references = run.catalog.pieces().any(LogPiece::is_archive_reference);
            run.packer.key.clone_from(&unpacker.key);
            let logs = run.catalog.logs.clone();
            let key = unpacker.key.clone();
            let piece_unpacker = ObjectUnpacker::with_key(attempt.bucket, key);
            run.previous_pieces = Some(PreviousPieces {
                unpacker: piece_unpacker,
                logs,
                erased_positions: BTreeMap::new(),
            });
            base_unpacker = Some(unpacker);
        }
        if run.catalog.database_id != database_id {
            let other_database_id = run.catalog.database_id;
            return Err(Error::invalid(format!(
                "{address} has the backups of another database, {other_database_id}; use another bucket or prefix"
            )));
        }
        // A rule of the bucket may have deleted old objects.
        run.catalog.states.retain(|_, state| is_in_bucket(attempt, &state.object));

        // The run is ready, unless the backup needs a new key.
        let encryption = env.host.vfs.encryption();
        let next_key = encryption.map(|it| it.next_backup_key(&env.dir, run.wrapped_key.as_ref()));
        let Some((key, wrapped_key)) = next_key.transpose()?.flatten() else { return Ok(run) };
        // Another key needs all pieces again, and skipped groups cannot send theirs.
        if base_unpacker.is_some() && !attempt.skipped_groups.is_empty() {
            let detail = format!(
                "the backup in {address} is not encrypted, and only a complete backup can encrypt it; use a new prefix"
            );
            let has_key = run.wrapped_key.is_some();
            return if has_key {
                Ok(run)
            } else {
                Err(Error::new(Code::PreconditionFailed, detail))
            };
        }
        // Switch to the new key. All pieces have to be sent again, and the earlier states are
        // encrypted with it now.
        run.packer.key = Some(key);
        run.wrapped_key = Some(wrapped_key);
        run.catalog.logs.values_mut().for_each(|log| log.pieces.clear());
        if let Some(base_unpacker) = base_unpacker {
            for (time_us, entry) in std::mem::take(&mut run.catalog.states) {
                let object =
                    run.upload_object(&base_unpacker.read::<StateObject>(&entry.object)?)?;
                run.catalog.states.insert(time_us, CatalogStateEntry { object, ..entry });
            }
        }
        Ok(run)
    }

    /// Takes snapshots until the pieces are complete for one of them.
    fn run_to_completion(&mut self) -> Result<UploadedBackup> {
        let known_ids: BTreeSet<CollectionId> = self.catalog.logs.keys().copied().collect();
        let mut skipped_collections = BTreeSet::new();
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            let mut snapshot = self.leaders.take_snapshot(self.attempt.skipped_groups)?;
            snapshot.collections.retain(|(_, it)| !skipped_collections.contains(&it.descriptor.id));
            self.report.left_out = skipped_collections.len() as u64;
            let advance_result = self.advance_catalog(&snapshot);
            let has_advanced = advance_result.is_ok();
            match advance_result
                .and_then(|()| self.drop_references(&snapshot))
                .and_then(|()| self.fill_gaps(&snapshot))
            {
                Ok(true) => return self.finish(snapshot),
                // A restored database must have the erasure of each missing document. The next snapshot contains it.
                Ok(false) => {}
                Err(error) if error.code() == Code::Conflict => {}
                Err(error)
                    if has_advanced
                        && is_unreadable_leaves_error(&error)
                        && self.fill_from_previous()? => {}
                Err(error) => {
                    // Skip a damaged collection if it is purged and no earlier backup has it.
                    let bucket = Path::new(self.attempt.bucket.address());
                    let logs = self.catalog.logs.iter();
                    let mut ids = logs
                        .filter(|(_, it)| it.source.is_purged() && !it.gaps().is_empty())
                        .map(|(id, _)| *id);
                    let damaged_id = ids.find(|id| {
                        !known_ids.contains(id) && is_collection_damage(*id, &error, bucket)
                    });
                    let id = damaged_id.ok_or(error)?;
                    self.catalog.logs.remove(&id);
                    skipped_collections.insert(id);
                }
            }
        }
        let detail =
            "records are erased or collections move faster than a backup can follow; try again";
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Fills gaps from the last backup, after a leader has failed to read their leaves. Returns whether it has filled
    /// one.
    fn fill_from_previous(&mut self) -> Result<bool> {
        // A backup with references must not hide that an object is lost.
        let Some(previous_pieces) = self.previous_pieces.take().filter(|_| !self.uses_references)
        else {
            return Ok(false);
        };
        previous_pieces.fill_gaps(
            &self.env.host,
            self.attempt.bucket,
            &self.packer,
            &mut self.catalog.logs,
        )
    }

    /// Checks that the logs of `snapshot` continue those in the catalog, and removes the pieces that have to be sent
    /// again.
    fn advance_catalog(&mut self, snapshot: &BackupSnapshot) -> Result<()> {
        let attempt = self.attempt;
        let mismatch_error =
            |detail: String| history_mismatch_error(Path::new(attempt.bucket.address()), detail);
        let ids: BTreeSet<CollectionId> =
            snapshot.collections.iter().map(|(_, source)| source.descriptor.id).collect();
        for (_, log) in self.catalog.logs.iter().filter(|(id, _)| !ids.contains(*id)) {
            // The earlier states need its pieces, and it cannot send any.
            if snapshot.partial.is_none() || !log.gaps().is_empty() {
                let name = &log.source.descriptor.name;
                return Err(mismatch_error(format!("collection {name:?} is missing")));
            }
        }
        // Find the logs that their leaders have to compare with the catalog.
        let mut changed_logs_by_group =
            BTreeMap::<u32, Vec<(ChangedLog, &SourceCollection)>>::new();
        for (group, source) in &snapshot.collections {
            let current = LogEnd::from_source(source);
            let new_log = || CatalogLog { source: source.clone(), pieces: BTreeMap::new() };
            let log = self.catalog.logs.entry(current.id).or_insert_with(new_log);
            log.pieces.retain(|_, piece| is_in_bucket(attempt, &piece.object));
            let previous = LogEnd::from_source(&log.source);
            // Segments can move to the archive and back while a log stays the same. Sending one piece again would save
            // little.
            if previous.head_hash == current.head_hash && log.pieces.len() < 2 {
                log.advance_to_snapshot(source.clone(), &Positions::default())
            } else {
                changed_logs_by_group
                    .entry(*group)
                    .or_default()
                    .push((ChangedLog { previous, current }, source))
            }
        }
        // Remove the pieces whose records were erased or archived since.
        for (group, changed_logs) in &changed_logs_by_group {
            for chunk in changed_logs.chunks(LOGS_PER_CALL_MAX) {
                let grown_logs = chunk.iter().map(|(grown_log, _)| *grown_log).collect();
                for ((grown_log, source), log_changes) in
                    chunk.iter().zip(self.leaders.find_changes(*group, grown_logs)?)
                {
                    let name = &source.descriptor.name;
                    let (erased, archived_end) = log_changes.ok_or_else(|| {
                        mismatch_error(format!("the log of {name} was rolled back or rewritten"))
                    })?;
                    let erased = Positions::from_runs(erased);
                    if let Some(previous_pieces) = &mut self.previous_pieces {
                        previous_pieces
                            .erased_positions
                            .entry(grown_log.current.id)
                            .or_default()
                            .add(&erased);
                    }
                    let uses_references = self.uses_references;
                    let log = self.catalog_log_mut(grown_log.current.id);
                    log.advance_to_snapshot(SourceCollection::clone(source), &erased);
                    if uses_references {
                        log.align_with_archive(archived_end);
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes the references that this backup must not keep: all of them if it has copies. Otherwise those that do
    /// not name the current objects of this database. Their leaders then send them again, and fail if an object is
    /// lost.
    fn drop_references(&mut self, snapshot: &BackupSnapshot) -> Result<()> {
        let archive = &self.env.archive;
        let bucket = self.attempt.bucket;
        let unpacker = ObjectUnpacker::with_key(bucket, self.packer.key.clone());
        let is_valid = |piece: &LogPiece| {
            supervision::check_caller_rights()?;
            let validity = unpacker.read::<SegmentReference>(&piece.object).and_then(|reference| {
                Ok(reference.is_current(archive)?
                    && reference
                        .check_objects_exist(archive, ObjectCheckDepth::Length)
                        .map(|()| true)?)
            });
            // A replaced object is `unavailable` too, without the reason of an outage.
            validity.or_else(|error| {
                if error.reason() == Some(Reason::ArchiveUnavailable) {
                    Err(error)
                } else {
                    Ok(false)
                }
            })
        };
        for (_, source) in &snapshot.collections {
            let id = source.descriptor.id;
            for (first_seq, piece) in self.catalog_log_mut(id).pieces.clone() {
                if piece.is_archive_reference() && !(self.uses_references && is_valid(&piece)?) {
                    self.catalog_log_mut(id).pieces.remove(&first_seq);
                }
            }
        }
        Ok(())
    }

    fn catalog_log_mut(&mut self, id: CollectionId) -> &mut CatalogLog {
        self.catalog.logs.get_mut(&id).expect("`advance_catalog` has added all logs of the cut")
    }

    /// Lets the leaders send all gaps. Returns false if pieces may lack documents that were erased after the snapshot.
    fn fill_gaps(&mut self, snapshot: &BackupSnapshot) -> Result<bool> {
        let mut queues = BTreeMap::<u32, VecDeque<MissingBlockRange>>::new();
        for (group, source) in &snapshot.collections {
            let log = LogEnd::from_source(source);
            for gap in self.catalog_log_mut(log.id).gaps() {
                let gap = MissingBlockRange { log, first_seq: gap.start, end_seq: gap.end };
                queues.entry(*group).or_default().push_back(gap);
            }
        }
        let mut has_all_documents = true;
        while !queues.is_empty() {
            supervision::check_caller_rights()?;
            self.env.check_not_stopping()?;
            let first_gaps = |gaps: &VecDeque<MissingBlockRange>| -> Vec<MissingBlockRange> {
                gaps.iter().take(LOGS_PER_CALL_MAX).copied().collect()
            };
            let calls = queues.iter().map(|(group, gaps)| (*group, first_gaps(gaps))).collect();
            let responses = self.leaders.upload_gaps(
                self.attempt.bucket,
                &self.packer,
                self.uses_references,
                calls,
            );
            // The pieces of the other groups count, also if one group has failed.
            let mut first_failure = Ok(());
            for (gaps, response) in queues.values_mut().zip(responses) {
                let result = response.map(|batch| {
                    has_all_documents &= !batch.may_lack_erased_documents;
                    self.add_batch(batch, gaps);
                });
                first_failure = first_failure.and(result);
            }
            first_failure?;
            queues.retain(|_, gaps| !gaps.is_empty());
            if self.env.host.clock.monotonic_us() >= self.next_save_us {
                self.save_progress()?;
            }
        }
        Ok(has_all_documents)
    }

    /// Adds pieces to the catalog, and removes their leaves from the beginning of `gaps`.
    fn add_batch(&mut self, batch: PieceBatch, gaps: &mut VecDeque<MissingBlockRange>) {
        self.has_unsaved_progress = true;
        self.report.blocks += batch.block_count;
        for (id, first_seq, piece) in batch.pieces {
            self.report.bytes += piece.object.bytes;
            if let Some(gap) = gaps.pop_front().filter(|gap| piece.end_seq < gap.end_seq) {
                gaps.push_front(MissingBlockRange { first_seq: piece.end_seq, ..gap });
            }
            self.catalog_log_mut(id).pieces.insert(first_seq, piece);
        }
    }

    fn save_progress(&mut self) -> Result<()> {
        (self.attempt.save_progress)(self.store_catalog()?)?;
        self.has_unsaved_progress = false;
        self.next_save_us = self.env.host.clock.monotonic_us() + PROGRESS_INTERVAL_US;
        Ok(())
    }

    /// Stores the state of `snapshot`, and the catalog with it.
    fn finish(&mut self, mut snapshot: BackupSnapshot) -> Result<UploadedBackup> {
        // From now on the catalog has the new state, so it must not be stored as progress.
        self.has_unsaved_progress = false;
        let mut report =
            BackupReport { collections: snapshot.collections.len() as u64, ..self.report };
        for (_, source) in &snapshot.collections {
            for piece in self.catalog_log_mut(source.descriptor.id).pieces.values() {
                report.records += piece.record_count;
                // A segment without records needs the archive too.
                report.referred +=
                    if piece.is_archive_reference() { piece.record_count.max(1) } else { 0 };
            }
        }
        snapshot.time_us = self.catalog.time_us_for_new_state(&snapshot);
        let time_us = snapshot.time_us;
        let is_partial = snapshot.partial.is_some();
        let sha256 = snapshot_digest(&snapshot);
        let object =
            self.upload_object(&StateObject { snapshot, clock: self.env.clock_record(time_us) })?;
        self.catalog.states.insert(time_us, CatalogStateEntry { is_partial, sha256, object });
        self.catalog.apply_retention(self.attempt.retention);

        let head = self.store_catalog()?;
        let objects = self.catalog.objects().chain([&head.catalog]);
        let objects = objects.map(|object| (object.name.clone(), object.bytes)).collect();
        let has_archived_copies = self
            .catalog
            .pieces()
            .any(|piece| matches!(piece.format, PieceFormat::ArchiveObjectCopy(..)));
        Ok(UploadedBackup { head, objects, has_archived_copies, time_us, report })
    }

    fn store_catalog(&self) -> Result<BackupHead> {
        Ok(BackupHead {
            catalog: self.upload_object(&self.catalog)?,
            key: self.wrapped_key.clone(),
        })
    }

    fn upload_object(&self, value: &impl BinaryField) -> Result<StoredObject> {
        let (object, content) = self.packer.pack(&*self.env.host.random, value);
        self.attempt.bucket.put(vec![(object.name.clone(), content)])?;
        Ok(object)
    }
}

/// Whether the bucket had an object at the beginning of the attempt, or has got it since.
fn is_in_bucket(attempt: &BackupAttempt<'_>, object: &StoredObject) -> bool {
    object.name.starts_with(attempt.prefix)
        || attempt.existing_objects.get(&object.name) == Some(&object.bytes)
}
