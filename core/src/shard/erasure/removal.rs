//! Removing the documents of erased records from the files of this node. An erasure is decided once, as a leaf in the
//! log of its collection. Every node then removes the documents on its own.
//!
//! ```text
//!   leaf applied ──▶ readers find no document ──▶ tables of indexes ──▶ columns, maps ──▶ ledger ──▶ archive ──▶ log (`log_cleaner.rs`)
//! ```
//!
//! The order matters. The entries of a record in indexes follow from its document, so the ledger keeps the document
//! until they are removed. Each step finds out itself what is left to do. So after a crash all of them run again: the
//! restart point names the first erasure leaf whose documents may still be in files.
//!
//! A new table of an index never gets entries of erased records (`background/flush_and_compaction.rs`). So only tables that are
//! older than the erasure have to be written again. If keys are personal, the same is true of the tables that map keys
//! to records.
//!
//! The files are rewritten a few seconds after an erasure, because others may follow: a ledger segment is written
//! again for one document as for a thousand. Opening and closing do not wait for this time (`pending_removals.rs`).

use std::collections::{BTreeMap, BTreeSet};

use crate::archive::is_archive_object;
use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::host::sync::Mutex;
use crate::proof::Positions;
use crate::shard::background::job_scope::JobScope;
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::{CollectionView, ShardState};
use crate::shard::{Shard, derived_files};

/// Time between an erasure and the removal of the documents from the files.
const BATCH_DELAY_US: u64 = 5_000_000;
/// Delay before the next attempt if other work on the same collection has to end first.
const RETRY_DELAY_US: u64 = 200_000;

/// Collections with erased documents in their files.
#[derive(Default)]
pub(crate) struct RemovalQueue {
    /// The collections that are not due yet, each with the time from which its files can be rewritten, in monotonic
    /// microseconds.
    scheduled: Mutex<BTreeMap<CollectionId, u64>>,
    /// The collections that a table worker has to process now.
    ready: Mutex<BTreeSet<CollectionId>>,
    /// When each collection began to wait, in monotonic microseconds. This includes those that wait for the repair of
    /// a file.
    pending_since_us: Mutex<BTreeMap<CollectionId, u64>>,
}

impl RemovalQueue {
    fn schedule_at(&self, id: CollectionId, due_us: u64) {
        self.scheduled.lock().entry(id).or_insert(due_us);
    }

    /// Makes all collections due now.
    pub fn make_all_due(&self) {
        let scheduled = std::mem::take(&mut *self.scheduled.lock());
        self.ready.lock().extend(scheduled.into_keys());
    }

    /// Whether no collection waits.
    pub fn is_idle(&self) -> bool {
        self.scheduled.lock().is_empty() && self.ready.lock().is_empty()
    }

    /// Records that files of a collection contain documents of erased records.
    pub fn schedule(&self, env: &ShardEnv, id: CollectionId) {
        if !env.read_only {
            let now_us = env.host.clock.monotonic_us();
            self.pending_since_us.lock().entry(id).or_insert(now_us);
            self.schedule_at(id, now_us + BATCH_DELAY_US);
            env.work_signal.notify();
        }
    }

    /// Returns the collections whose files may contain erased documents.
    pub(in crate::shard) fn pending_collections(&self) -> Vec<CollectionId> {
        self.pending_since_us.lock().keys().copied().collect()
    }

    /// Returns for each of them since when it waits, in monotonic microseconds.
    pub(in crate::shard) fn waiting_since_us(&self) -> Vec<u64> {
        self.pending_since_us.lock().values().copied().collect()
    }

    /// Records that the erasures which a removal has found at its beginning are complete. Later ones wait from now on.
    fn mark_done(&self, env: &ShardEnv, collection: &OpenCollection) {
        let mut since_us = self.pending_since_us.lock();
        match collection.pending_removals.lock().is_empty() {
            true => since_us.remove(&collection.id),
            false => since_us.insert(collection.id, env.host.clock.monotonic_us()),
        };
    }

    /// Hands collections to the table workers whose files have to be rewritten now. Returns when to call this again,
    /// in monotonic microseconds.
    pub fn queue_due_removals(&self, env: &ShardEnv) -> Option<u64> {
        let now_us = env.host.clock.monotonic_us();
        let mut scheduled = self.scheduled.lock();
        let due_ids: Vec<CollectionId> =
            scheduled.iter().filter(|(_, due_us)| **due_us <= now_us).map(|(id, _)| *id).collect();
        if !due_ids.is_empty() {
            scheduled.retain(|_, due_us| *due_us > now_us);
            self.ready.lock().extend(due_ids);
            env.work_signal.notify();
        }
        scheduled.values().min().copied()
    }

    /// Removes the erased documents of one collection from its files. Returns false if no collection is due.
    pub fn run_next_removal(
        &self,
        shard: &Shard,
        scope: JobScope,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let is_in_scope =
            |id: &CollectionId| scope.should_run_step(|| may_have_archived_objects(shard, *id));
        let Some(id) = self.ready.lock().extract_if(.., is_in_scope).next() else {
            return Ok(false);
        };
        let reschedule =
            || self.schedule_at(id, shard.env.host.clock.monotonic_us() + RETRY_DELAY_US);
        match remove_documents(shard, id, cancel) {
            Ok(RemovalOutcome::NothingToDo | RemovalOutcome::Complete) => {}
            Ok(RemovalOutcome::Retry | RemovalOutcome::AwaitingLeader) => reschedule(),
            Err(error) if is_archive_error(shard, &error) => {
                self.schedule_at(id, shard.env.host.clock.monotonic_us() + BATCH_DELAY_US);
            }
            // The damaged file keeps its documents. The next opening tries again.
            Err(error) if error.code() == Code::Corrupt => {
                shard.env.file_pool.damage_registry().report(&error)
            }
            Err(error) => {
                reschedule();
                shard.env.work_signal.notify();
                let is_transient = matches!(error.code(), Code::Unavailable | Code::Closed)
                    || shard.is_replica()
                        && matches!(error.code(), Code::NotLeader | Code::Timeout);
                return if is_transient { Ok(false) } else { Err(error) };
            }
        }
        shard.env.work_signal.notify();
        shard.env.progress_signal.notify();
        Ok(true)
    }
}

/// Whether a removal has to access the archive. A move that was interrupted can leave objects of a local segment.
fn may_have_archived_objects(shard: &Shard, id: CollectionId) -> bool {
    let has_object_store = shard.env.archive.has_ever_had_object_store();
    let has_objects = |collection: &OpenCollection| {
        has_object_store && collection.ledger.position().segment_number > 1
            || collection.has_archived_segments()
    };
    shard.snapshot().collections.get(&id).is_some_and(|view| has_objects(&view.collection))
}

/// The result of an attempt to remove documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum RemovalOutcome {
    /// There was nothing to do.
    NothingToDo,
    /// No table and no segment has them any more.
    Complete,
    /// Other work on the collection has to end first.
    Retry,
    /// Only objects in the archive have them, and the leader has to replace these.
    AwaitingLeader,
}

/// Removes the documents of all records of a collection that are erased by now from all files of this node. Returns
/// false if the log may still contain them, as that of a cluster does. Then they are removed later, in the background.
///
/// Returns `corrupt` if damaged files keep some documents.
pub fn finish_erasures(shard: &Shard, id: CollectionId) -> Result<bool> {
    let cancel = CancelFlag::default();
    let poll = || match remove_documents(shard, id, &cancel) {
        Ok(RemovalOutcome::Retry) => Ok(None),
        Ok(_) => Ok(Some(Ok(()))),
        Err(error) if prevents_removal(shard, &error) => Ok(Some(Err(error))),
        Err(error) => Err(error),
    };
    let note_full_disk = |error: Error| {
        match error.code() {
        Code::StorageFull => error.note(
            "the erasure is logged, and the records are hidden, but their documents are not removed yet; they leave the files when there is space",
        ),
        _ => error,
    }
    };
    let removal_result = shard
        .env
        .wait_for_workers("erased documents to be removed", poll, || shard.run_background())
        .map_err(note_full_disk)?;
    let is_log_clean = if shard.is_replica() {
        // If a repeated call began a new removal from the log, no call could find it complete.
        shard.log_cleaner.erase_if_due(shard).map(|()| false)?
    } else {
        shard.log_cleaner.remove_logged_entries_from_wal(shard).map_err(note_full_disk)?
    };
    removal_result.map(|()| is_log_clean).map_err(|error| {
        let note = match error.code() {
            Code::Corrupt if error.file_and_offset().is_some_and(|(path, _)| is_archive_object(path)) => {
                "the records are erased, but this object may have erased documents, of this call or an earlier one"
            }
            Code::Corrupt => {
                "the records are erased, but a damaged file still contains some of their documents"
            }
            Code::PreconditionFailed => "the records are erased here, but the archive still has their documents",
            _ => "the records are erased, and their documents leave the files when the archive is back",
        };
        error.note(note)
    })
}

/// Whether `error` says that a damaged file or the archive keeps documents.
fn prevents_removal(shard: &Shard, error: &Error) -> bool {
    error.code() == Code::Corrupt || is_archive_error(shard, error)
}

/// Whether `error` of a removal means that the archive is unreachable, or that this database does not own it.
pub(super) fn is_archive_error(shard: &Shard, error: &Error) -> bool {
    shard.env.archive.is_likely_cause_of(error) || error.code() == Code::PreconditionFailed
}

/// Removes erased documents from tables and ledger, and notes that the log is next.
pub(in crate::shard) fn remove_documents(
    shard: &Shard,
    id: CollectionId,
    cancel: &dyn Cancellation,
) -> Result<RemovalOutcome> {
    let result = remove_from_files(shard, id, cancel);
    // Damaged files and an unreachable archive keep their documents, but the log must not.
    if result.as_ref().is_err_and(|error| prevents_removal(shard, error)) {
        shard.log_cleaner.request_cleaning();
    }
    result
}

fn remove_from_files(
    shard: &Shard,
    id: CollectionId,
    cancel: &dyn Cancellation,
) -> Result<RemovalOutcome> {
    let state = shard.snapshot();
    let view = state.collections.get(&id);
    let Some(view) = view.filter(|view| !view.descriptor.status.is_data_deleted()) else {
        shard.removal_queue.pending_since_us.lock().remove(&id);
        return Ok(RemovalOutcome::NothingToDo);
    };
    let collection = &view.collection;
    let Some(_guard) = collection.removal_lock.try_lock() else { return Ok(RemovalOutcome::Retry) };
    let mut erasures = Vec::from(collection.pending_removals.lock().clone());
    // This is set if an earlier attempt has cleaned the local files, and waits for the leader to clean the archive.
    let archive_removal = shard.archiver.pending_removal(id);
    erasures.truncate(
        archive_removal.map_or(usize::MAX, |archive_removal| archive_removal.erasure_count),
    );
    let seq_runs = erasures.iter().flat_map(|(_, positions)| positions.runs().iter().copied());
    let erased_positions = Positions::from_runs(seq_runs);
    let Some(last_seq) = erased_positions.last() else {
        shard.removal_queue.mark_done(&shard.env, collection);
        return Ok(RemovalOutcome::NothingToDo);
    };
    // Clean the derived files before the ledger, because their entries are found through the documents.
    let local_result = match archive_removal {
        Some(_) => Ok(()),
        None if clean_derived_files(shard, view, &erased_positions, last_seq, cancel)? => {
            clean_ledger(shard, view, &erased_positions)
        }
        None => return Ok(RemovalOutcome::Retry),
    };
    // If a damaged file keeps some documents, they stay hidden. The archive is cleaned nevertheless.
    let archive_result = match &local_result {
        Err(error) if error.code() != Code::Corrupt => Ok(false),
        _ => shard.archiver.erase(shard, view, &erasures, &erased_positions),
    };
    if local_result.is_err() || matches!(archive_result, Ok(true)) {
        shard.archiver.clear_pending_removal(id);
    }
    if !local_result.and(archive_result)? {
        return Ok(RemovalOutcome::AwaitingLeader);
    }
    collection.ledger.unhide_records(&erased_positions);
    // A restart point that is being made has the state from before, with the hashes of requests. So it must not name
    // this removal as complete.
    drop(shard.sealer.lock());
    // Request this first, so that the removal never looks complete before the log is clean.
    shard.log_cleaner.request_cleaning();
    let completed_erasures: Vec<_> =
        collection.pending_removals.lock().drain(..erasures.len()).collect();
    debug_assert_eq!(
        completed_erasures, erasures,
        "only the holder of the removal lock removes erasures from the list"
    );
    shard.removal_queue.mark_done(&shard.env, collection);
    // Erasures that came during the wait were not part of it.
    let has_more = archive_removal.is_some() && !collection.pending_removals.lock().is_empty();
    Ok(if has_more && !seeded_bug!("later_erasures_forgotten") {
        RemovalOutcome::Retry
    } else {
        RemovalOutcome::Complete
    })
}

/// Removes the entries of the records `erased_positions`, which end at `last_seq`, from the derived files. Returns false if this
/// has to wait for other work.
fn clean_derived_files(
    shard: &Shard,
    view: &CollectionView,
    erased_positions: &Positions,
    last_seq: u64,
    cancel: &dyn Cancellation,
) -> Result<bool> {
    let collection = &view.collection;
    // Blocks that end from now on have no documents of erased records.
    if !collection.pending.is_in_ledger(last_seq) && shard.is_leader() {
        shard.seal(collection.id)?;
        shard.write_sealed_blocks()?;
    }
    if !collection.pending.is_in_ledger(last_seq)
        || !derived_files::erase(shard, view, erased_positions, cancel)?
    {
        return Ok(false);
    }
    // Records after the watermark are in memtables. A new one has no erased keys.
    if collection.has_personal_keys
        && last_seq >= collection.lsm_state.lock().manifest.watermark_seq
    {
        shard.rotate_memtable(collection.id)?;
    }
    Ok(true)
}

/// Removes the documents `erased_positions` from the local segments.
fn clean_ledger(shard: &Shard, view: &CollectionView, erased_positions: &Positions) -> Result<()> {
    let result = view
        .collection
        .ledger
        .erase(erased_positions, &|| shard.env.worker_health.record_progress());
    // The restart point names the end of the ledger in its new file.
    shard.sealer.mark_ledgers_dirty([view.collection.id]);
    erase_request_digests(shard, view.collection.id, erased_positions);
    result
}

/// Removes the hashes of requests that wrote the records `erased_positions`. Such a hash could confirm a guess of a document.
fn erase_request_digests(shard: &Shard, id: CollectionId, erased_positions: &Positions) {
    let mut commit_state = shard.committer.lock_state();
    let mut request_results = commit_state.state.request_results.clone();
    if request_results.erase_digests(id, erased_positions) {
        let state = ShardState { request_results, ..ShardState::clone(&commit_state.state) };
        shard.publish(&mut commit_state, state);
    }
}
