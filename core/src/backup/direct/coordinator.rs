//! Drives one attempt of a direct backup, in which the leader of each group sends its blocks to a bucket. The
//! node that does this handles only the catalog and the states. A *piece* has some blocks of one log,
//! a *gap* is a range of leaves without a piece, and a *state* is a restorable snapshot.

mod outdated_pieces;
mod tail_states;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use super::catalog::{BackupCatalog, CatalogLog, CatalogStateEntry, LogPiece, StateObject};
use super::catalog_salvage::salvage_catalog;
use super::group_upload::{LogEnd, MissingBlockRange, PieceBatch};
use super::leaders::BackupLeaders;
use super::objects::{ObjectPacker, ObjectUnpacker, StoredObject};
use super::previous_pieces::PreviousPieces;
use super::tail::{Tail, TailStart};
use super::{BackupAttempt, BackupHead, UploadedBackup, conversion};
use crate::backup::lineage::database_generation;
use crate::backup::snapshot::BackupSnapshot;
use crate::backup::{
    BackupManager, BackupReport, SNAPSHOT_ATTEMPTS_MAX, is_collection_damage,
    is_unreadable_leaves_error, may_follow,
};
use crate::collection::CollectionId;
use crate::disk::encryption::WrappedKey;
use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::shard::Shard;
use crate::shard::environment::ShardEnv;

/// The most logs or gaps that one call to a group names.
const LOGS_PER_CALL_MAX: usize = 64;
/// The progress is stored at this interval, so that an interruption loses little work.
const PROGRESS_INTERVAL_US: u64 = 300 * 1_000_000;
/// A run that abandons a tail takes further snapshots until one is at most this old at its end.
const CATCH_UP_US: u64 = 2 * 1_000_000;

impl BackupManager<'_> {
    /// Stores the objects of the next direct backup. In a cluster, the leader of each group sends its own blocks.
    ///
    /// - `integrity_violation`: the backup has records that this database does not have;
    /// - `corrupt`: a block of the database, or the catalog of the backup is damaged;
    /// - `unavailable`: the bucket or a group does not respond.
    pub fn upload_direct_backup(&self, attempt: &BackupAttempt<'_>) -> Result<UploadedBackup> {
        self.with_leaders(|leaders| {
            let mut run = BackupRun::begin(self.shard, leaders, attempt)?;
            let error = match run.run_to_completion() {
                Err(error) if error.code() == Code::Unavailable && run.has_unsaved_progress => {
                    error
                }
                result => return result,
            };
            Err(match run.save_progress() {
                Ok(()) => error,
                Err(_) => error.note("the next attempt sends the last blocks again"),
            })
        })
    }
}

/// An attempt in progress.
struct BackupRun<'a> {
    env: &'a ShardEnv,
    leaders: &'a dyn BackupLeaders,
    attempt: &'a BackupAttempt<'a>,
    catalog: BackupCatalog,
    /// The catalog that it continues, with its tail.
    previous_pieces: PreviousPieces<'a>,
    packer: ObjectPacker,
    wrapped_key: Option<WrappedKey>,
    /// Where the tail of the new catalog begins. `None` while a node of the cluster could not read one.
    tail: Option<TailStart>,
    /// Whether the increments that arrive during this run become unreadable, because it changes the key.
    abandons_tail: bool,
    /// The last state before the first of the new removals, if there are any.
    state_before_removals: Option<StateObject>,
    /// Whether documents were erased or purged since the last run.
    has_new_removals: bool,
    report: BackupReport,
    /// Whether this backup replaces its copies of archived segments by references.
    uses_references: bool,
    /// Whether previous pieces have replaced leaves that a leader could not read.
    has_used_previous: bool,
    /// Whether pieces were sent since the progress was stored.
    has_unsaved_progress: bool,
    /// When the progress is stored next, in monotonic microseconds.
    next_save_us: u64,
}

impl<'a> BackupRun<'a> {
    /// Reads the backup that the attempt continues, and chooses the key. `root_shard` is group 0 on this machine.
    fn begin(
        root_shard: &'a Shard,
        leaders: &'a dyn BackupLeaders,
        attempt: &'a BackupAttempt<'a>,
    ) -> Result<Self> {
        let env = &*root_shard.env;
        let address = attempt.bucket.address();
        let is_new = attempt.previous_head.is_none() && attempt.converted_folder.is_none();
        env.archive.check_may_continue_backup(address, is_new)?;
        let PreviousBackup { pieces: previous_pieces, mut catalog, tail, start_of_tail } =
            read_previous_backup(env, attempt)?;
        let tail_end = tail.end.clone();
        for log in catalog.logs.values_mut() {
            log.pieces.retain(|_, piece| !piece.is_in_tail());
        }
        // A rule of the bucket may have deleted old objects.
        catalog.states.retain(|_, state| is_in_bucket(attempt, &state.object));
        let generation = database_generation(root_shard);
        let new_tail = (tail_end.is_some() || may_follow(env))
            .then(|| TailStart::new(attempt.prefix, generation));
        // The size of a bucket is unknown.
        let has_references = catalog.pieces().any(LogPiece::is_archive_reference);
        let mut run = BackupRun {
            env,
            leaders,
            attempt,
            catalog,
            packer: ObjectPacker {
                prefix: attempt.prefix.to_owned(),
                key: previous_pieces.unpacker.key.clone(),
            },
            previous_pieces,
            wrapped_key: attempt.previous_head.and_then(|head| head.key.clone()),
            tail: tail_end.filter(|it| it.generation == generation).or(new_tail),
            abandons_tail: false,
            state_before_removals: None,
            has_new_removals: false,
            report: BackupReport::default(),
            uses_references: env.archive.settings().should_back_up_references(has_references),
            has_used_previous: false,
            has_unsaved_progress: false,
            next_save_us: env.host.clock.monotonic_us() + PROGRESS_INTERVAL_US,
        };
        run.adopt_master_key()?;
        start_of_tail.map(|start| run.choose_states_of_tail(&tail, start)).transpose()?;
        if let Some(dir) = attempt.converted_folder {
            for state in conversion::read_states(root_shard, dir, address)? {
                let object = run.upload_object(&state)?;
                run.catalog.add_state_without_pieces(state.snapshot, object);
            }
        }
        Ok(run)
    }

    /// Switches to a new key, if the database has a newer master key than the backup. All pieces have to be sent again then.
    fn adopt_master_key(&mut self) -> Result<()> {
        let (env, attempt) = (self.env, self.attempt);
        let encryption = env.host.vfs.encryption();
        let next_key = encryption.map(|it| it.next_backup_key(&env.dir, self.wrapped_key.as_ref()));
        let Some((key, wrapped_key)) = next_key.transpose()?.flatten() else { return Ok(()) };
        // Skipped groups cannot send their pieces.
        if attempt.previous_head.is_some() && !attempt.request.skipped_groups.is_empty() {
            let detail = format!(
                "the backup in {} is not encrypted, and only a complete backup can encrypt it; use a new prefix",
                attempt.bucket.address()
            );
            return match self.wrapped_key {
                Some(_) => Ok(()),
                None => Err(Error::new(Code::PreconditionFailed, detail)),
            };
        }
        self.packer.key = Some(key);
        self.wrapped_key = Some(wrapped_key);
        self.abandons_tail = attempt.previous_head.is_some_and(BackupHead::has_tail);
        self.tail = self.tail.as_ref().map(|it| TailStart::new(attempt.prefix, it.generation));
        self.catalog.logs.values_mut().for_each(|log| log.pieces.clear());
        for (time_us, entry) in std::mem::take(&mut self.catalog.states) {
            let state: StateObject = self.previous_pieces.unpacker.read(&entry.object)?;
            let object = self.upload_object(&state)?;
            self.catalog.states.insert(time_us, CatalogStateEntry { object, ..entry });
        }
        Ok(())
    }

    /// Takes snapshots until the pieces are complete for one of them.
    fn run_to_completion(&mut self) -> Result<UploadedBackup> {
        let known_ids: BTreeSet<CollectionId> = self.catalog.logs.keys().copied().collect();
        let mut skipped_collections = BTreeSet::new();
        let clock = &self.env.host.clock;
        for round in 0..SNAPSHOT_ATTEMPTS_MAX {
            let began_us = clock.monotonic_us();
            let mut snapshot = self.leaders.take_snapshot(self.attempt.request.skipped_groups)?;
            snapshot.collections.retain(|(_, it)| !skipped_collections.contains(&it.descriptor.id));
            self.report.left_out = skipped_collections.len() as u64;
            let advance_result = self.advance_catalog(&snapshot);
            let has_advanced = advance_result.is_ok();
            match advance_result
                .and_then(|()| self.drop_references(&snapshot))
                .and_then(|()| self.fill_gaps(&snapshot))
            {
                Ok(true)
                    if self.abandons_tail
                        && round < SNAPSHOT_ATTEMPTS_MAX / 2
                        && clock.monotonic_us() > began_us + CATCH_UP_US => {}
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
        if self.uses_references || std::mem::replace(&mut self.has_used_previous, true) {
            return Ok(false);
        }
        let mut has_filled = false;
        for log in self.catalog.logs.values_mut() {
            has_filled |=
                self.previous_pieces.fill_gaps(&self.env.host, &self.packer, log, &|_, _| true)?;
        }
        Ok(has_filled)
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
        for (_, source) in &mut snapshot.collections {
            let log = self.catalog_log_mut(source.descriptor.id);
            source.keep_checkpoint_of(&log.source);
            for piece in log.pieces.values() {
                report.records += piece.record_count;
                // A segment without records needs the archive too.
                report.referred +=
                    if piece.is_archive_reference() { piece.record_count.max(1) } else { 0 };
            }
        }
        self.keep_state_before_removals(&snapshot)?;
        snapshot.time_us = self.catalog.time_us_for_new_state(&snapshot);
        let time_us = snapshot.time_us;
        let state = StateObject { snapshot, clock: self.env.clock_record(time_us) };
        let entry = CatalogStateEntry::new(&state.snapshot, self.upload_object(&state)?);
        let request = &self.attempt.request;
        let keeps_state = request.keeps_state || self.tail.is_none() || entry.is_partial;
        self.catalog.add_state(time_us, entry, keeps_state.then_some(request.retention));

        Ok(self.catalog.describe_upload(self.store_catalog()?, time_us, report))
    }

    fn store_catalog(&self) -> Result<BackupHead> {
        Ok(BackupHead {
            catalog: self.upload_object(&self.catalog)?,
            key: self.wrapped_key.clone(),
            tail: self.tail.clone(),
        })
    }

    fn upload_object(&self, value: &impl BinaryField) -> Result<StoredObject> {
        self.packer.store(&self.env.host, self.attempt.bucket, value)
    }
}

/// The backup that an attempt continues. The pieces and the catalog include its tail.
struct PreviousBackup<'a> {
    pieces: PreviousPieces<'a>,
    catalog: BackupCatalog,
    tail: Tail,
    /// The state that the tail continues, if the run may need one of its states.
    start_of_tail: Option<StateObject>,
}

fn read_previous_backup<'a>(
    env: &ShardEnv,
    attempt: &'a BackupAttempt<'a>,
) -> Result<PreviousBackup<'a>> {
    let database_id = env.system_collection_id;
    let mut unpacker = ObjectUnpacker::with_key(attempt.bucket, None);
    let mut catalog = BackupCatalog::new(database_id);
    let (mut tail, mut start_of_tail) = (Tail::default(), None);
    if let Some(head) = attempt.previous_head {
        unpacker = ObjectUnpacker::new(&env.host, attempt.bucket, head, false)?;
        catalog = match is_in_bucket(attempt, &head.catalog) {
            true => unpacker.read(&head.catalog)?,
            false => salvage_catalog(attempt, &unpacker, head, database_id)?,
        };
        if head.has_tail() {
            start_of_tail = tail_states::read_start_of_tail(&catalog, &unpacker)?;
        }
        // The database sends the blocks of a damaged increment again.
        tail = Tail::read(&unpacker, head, &mut catalog)?;
    }
    if catalog.database_id != database_id {
        return Err(Error::invalid(format!(
            "{} has the backups of another database, {}; use another bucket or prefix",
            attempt.bucket.address(),
            catalog.database_id
        )));
    }
    let logs = catalog.logs.clone();
    let pieces = PreviousPieces { unpacker, logs, removed_positions: BTreeMap::new() };
    Ok(PreviousBackup { pieces, catalog, tail, start_of_tail })
}

/// Whether the bucket had an object at the beginning of the attempt, or has got it since.
fn is_in_bucket(attempt: &BackupAttempt<'_>, object: &StoredObject) -> bool {
    object.name.starts_with(attempt.prefix)
        || attempt.existing_objects.get(&object.name) == Some(&object.bytes)
}
