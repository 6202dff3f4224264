//! Removing the documents of erased records from the files of this node. An erasure is decided once, as a leaf in the
//! log of its collection. Every node then removes the documents on its own.
//!
//! ```text
//!   leaf applied ──▶ readers find no document ──▶ tables of indexes ──▶ columns, maps ──▶ ledger ──▶ archive ──▶ log (`log.rs`)
//! ```
//!
//! The order matters. The entries of a record in indexes follow from its document, so the ledger keeps the document
//! until they are removed. Each step finds out itself what is left to do. So after a crash all of them run again: the
//! restart point names the first erasure leaf whose documents may still be in files.
//!
//! A new table of an index never gets entries of erased records (`background/flusher.rs`). So only tables that are
//! older than the erasure have to be written again. If keys are personal, the same is true of the tables that map keys
//! to records.
//!
//! The files are rewritten a few seconds after an erasure, because others may follow: a ledger segment is written
//! again for one document as for a thousand. Opening and closing do not wait for this time (`unremoved.rs`).

use std::collections::{BTreeMap, BTreeSet};

use crate::archive::is_object;
use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::cancel::{Cancel, CancelFlag};
use crate::host::sync::Mutex;
use crate::proof::Positions;
use crate::shard::background::scope::Scope;
use crate::shard::environment::Environment;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::{ShardState, View};
use crate::shard::{Shard, derived};

/// Time between an erasure and the removal of the documents from the files.
const GATHER_US: u64 = 5_000_000;
/// Delay before the next attempt if other work on the same collection has to end first.
const LOOK_AGAIN_US: u64 = 200_000;

/// Collections with erased documents in their files.
#[derive(Default)]
pub(crate) struct Removals {
    /// The collections that are not due yet, each with the time from which its files can be rewritten, in monotonic
    /// microseconds.
    later: Mutex<BTreeMap<CollectionId, u64>>,
    /// The collections that a table worker has to process now.
    ready: Mutex<BTreeSet<CollectionId>>,
    /// When each collection began to wait, in monotonic microseconds. This includes those that wait for the repair of
    /// a file.
    since_us: Mutex<BTreeMap<CollectionId, u64>>,
}

impl Removals {
    fn add(&self, id: CollectionId, at_us: u64) {
        self.later.lock().entry(id).or_insert(at_us);
    }

    /// Makes all collections due now.
    pub fn hurry(&self) {
        let later = std::mem::take(&mut *self.later.lock());
        self.ready.lock().extend(later.into_keys());
    }

    /// Whether no collection waits.
    pub fn is_idle(&self) -> bool {
        self.later.lock().is_empty() && self.ready.lock().is_empty()
    }

    /// Records that files of a collection contain documents of erased records.
    pub fn note(&self, env: &Environment, id: CollectionId) {
        if !env.read_only {
            let now_us = env.host.clock.monotonic_us();
            self.since_us.lock().entry(id).or_insert(now_us);
            self.add(id, now_us + GATHER_US);
            env.work.notify();
        }
    }

    /// Returns the collections whose files may contain erased documents.
    pub(in crate::shard) fn waiting(&self) -> Vec<CollectionId> {
        self.since_us.lock().keys().copied().collect()
    }

    /// Returns for each of them since when it waits, in monotonic microseconds.
    pub(in crate::shard) fn waiting_since_us(&self) -> Vec<u64> {
        self.since_us.lock().values().copied().collect()
    }

    /// Records that the erasures which a removal has found at its beginning are complete. Later ones wait from now on.
    fn note_done(&self, env: &Environment, collection: &OpenCollection) {
        let mut since_us = self.since_us.lock();
        match collection.removals.lock().is_empty() {
            true => since_us.remove(&collection.id),
            false => since_us.insert(collection.id, env.host.clock.monotonic_us()),
        };
    }

    /// Hands collections to the table workers whose files have to be rewritten now. Returns when to call this again,
    /// in monotonic microseconds.
    pub fn queue_due(&self, env: &Environment) -> Option<u64> {
        let now_us = env.host.clock.monotonic_us();
        let mut later = self.later.lock();
        let due: Vec<CollectionId> =
            later.iter().filter(|(_, at_us)| **at_us <= now_us).map(|(id, _)| *id).collect();
        if !due.is_empty() {
            later.retain(|_, at_us| *at_us > now_us);
            self.ready.lock().extend(due);
            env.work.notify();
        }
        later.values().min().copied()
    }

    /// Removes the erased documents of one collection from its files. Returns false if no collection is due.
    pub fn remove_one(&self, shard: &Shard, scope: Scope, cancel: &dyn Cancel) -> Result<bool> {
        let takes = |id: &CollectionId| scope.takes_if(|| may_have_objects(shard, *id));
        let Some(id) = self.ready.lock().extract_if(.., takes).next() else { return Ok(false) };
        let again = || self.add(id, shard.env.host.clock.monotonic_us() + LOOK_AGAIN_US);
        match remove_documents(shard, id, cancel) {
            Ok(Removed::Nothing | Removed::All) => {}
            Ok(Removed::Later | Removed::Awaited) => again(),
            Err(error) if is_of_archive(shard, &error) => {
                self.add(id, shard.env.host.clock.monotonic_us() + GATHER_US);
            }
            // The damaged file keeps its documents. The next opening tries again.
            Err(error) if error.code() == Code::Corrupt => shard.env.pool.damages().note(&error),
            Err(error) => {
                again();
                shard.env.work.notify();
                let is_later = matches!(error.code(), Code::Unavailable | Code::Closed)
                    || shard.is_replica()
                        && matches!(error.code(), Code::NotLeader | Code::Timeout);
                return if is_later { Ok(false) } else { Err(error) };
            }
        }
        shard.env.work.notify();
        shard.env.progress.notify();
        Ok(true)
    }
}

/// Whether a removal has to access the archive. A move that was interrupted can leave objects of a local segment.
fn may_have_objects(shard: &Shard, id: CollectionId) -> bool {
    let has_place = shard.env.archive.has_places();
    let has_objects = |collection: &OpenCollection| {
        has_place && collection.ledger.position().segment > 1 || collection.has_archived()
    };
    shard.snapshot().collections.get(&id).is_some_and(|view| has_objects(&view.collection))
}

/// The result of an attempt to remove documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum Removed {
    /// There was nothing to do.
    Nothing,
    /// No table and no segment has them any more.
    All,
    /// Other work on the collection has to end first.
    Later,
    /// Only objects in the archive have them, and the leader has to replace these.
    Awaited,
}

/// Removes the documents of all records of a collection that are erased by now from all files of this node. Returns
/// false if the log may still contain them, as that of a cluster does. Then they are removed later, in the background.
///
/// Returns `corrupt` if damaged files keep some documents.
pub fn finish_erasures(shard: &Shard, id: CollectionId) -> Result<bool> {
    let cancel = CancelFlag::default();
    let look = || match remove_documents(shard, id, &cancel) {
        Ok(Removed::Later) => Ok(None),
        Ok(_) => Ok(Some(Ok(()))),
        Err(error) if is_obstacle(shard, &error) => Ok(Some(Err(error))),
        Err(error) => Err(error),
    };
    let removed = shard
        .env
        .wait_for_workers("erased documents to be removed", look, || shard.run_background())?;
    let is_erased = match shard.is_replica() {
        // If a repeated call began a new removal from the log, no call could find it complete.
        true => shard.erasure.erase_if_due(shard).map(|()| false)?,
        false => shard.erasure.erase_log(shard)?,
    };
    removed.map(|()| is_erased).map_err(|error| {
        let remark = match error.code() {
            Code::Corrupt if error.place().is_some_and(|(path, _)| is_object(path)) => {
                "the records are erased, but this object may have erased documents, of this call or an earlier one"
            }
            Code::Corrupt => {
                "the records are erased, but a damaged file still contains some of their documents"
            }
            Code::PreconditionFailed => "the records are erased here, but the archive still has their documents",
            _ => "the records are erased, and their documents leave the files when the archive is back",
        };
        error.note(remark)
    })
}

/// Whether `error` says that a damaged file or the archive keeps documents.
fn is_obstacle(shard: &Shard, error: &Error) -> bool {
    error.code() == Code::Corrupt || is_of_archive(shard, error)
}

/// Whether `error` of a removal means that the archive is unreachable, or that this database does not own it.
pub(super) fn is_of_archive(shard: &Shard, error: &Error) -> bool {
    shard.env.archive.has_caused(error) || error.code() == Code::PreconditionFailed
}

/// Removes erased documents from tables and ledger, and notes that the log is next.
pub(in crate::shard) fn remove_documents(
    shard: &Shard,
    id: CollectionId,
    cancel: &dyn Cancel,
) -> Result<Removed> {
    let removed = remove_from_files(shard, id, cancel);
    // Damaged files and an unreachable archive keep their documents, but the log must not.
    if removed.as_ref().is_err_and(|error| is_obstacle(shard, error)) {
        shard.erasure.note_due();
    }
    removed
}

fn remove_from_files(shard: &Shard, id: CollectionId, cancel: &dyn Cancel) -> Result<Removed> {
    let state = shard.snapshot();
    let view = state.collections.get(&id);
    let Some(view) = view.filter(|view| !view.descriptor.status.is_emptied()) else {
        shard.removals.since_us.lock().remove(&id);
        return Ok(Removed::Nothing);
    };
    let collection = &view.collection;
    let Some(_turn) = collection.removal_turn.try_lock() else { return Ok(Removed::Later) };
    let mut waiting = Vec::from(collection.removals.lock().clone());
    let awaited = shard.archiver.awaited_removal(id);
    waiting.truncate(awaited.map_or(usize::MAX, |awaited| awaited.erasures));
    let runs = waiting.iter().flat_map(|(_, positions)| positions.runs().iter().copied());
    let due = Positions::from_runs(runs);
    let Some(last) = due.last() else {
        shard.removals.note_done(&shard.env, collection);
        return Ok(Removed::Nothing);
    };
    // Clean the derived files before the ledger, because their entries are found through the documents.
    let local = match awaited {
        Some(_) => Ok(()),
        None if clean_derived(shard, view, &due, last, cancel)? => clean_ledger(shard, view, &due),
        None => return Ok(Removed::Later),
    };
    // If a damaged file keeps some documents, they stay hidden. The archive is cleaned nevertheless.
    let archived = match &local {
        Err(error) if error.code() != Code::Corrupt => Ok(false),
        _ => shard.archiver.erase(shard, view, &waiting, &due),
    };
    if local.is_err() || matches!(archived, Ok(true)) {
        shard.archiver.forget_awaited_removal(id);
    }
    if !local.and(archived)? {
        return Ok(Removed::Awaited);
    }
    collection.ledger.show(&due);
    // A restart point that is being made has the state from before, with the hashes of requests. So it must not name
    // this removal as complete.
    drop(shard.sealer.lock());
    // Request this first, so that the removal never looks complete before the log is clean.
    shard.erasure.note_due();
    let done: Vec<_> = collection.removals.lock().drain(..waiting.len()).collect();
    debug_assert_eq!(done, waiting, "only the holder of the turn removes erasures from the list");
    shard.removals.note_done(&shard.env, collection);
    // Erasures that came during the wait were not part of it.
    let has_more = awaited.is_some() && !collection.removals.lock().is_empty();
    Ok(if has_more && !bug!("later_erasures_forgotten") { Removed::Later } else { Removed::All })
}

/// Removes the entries of the records `due`, which end at `last_seq`, from the derived files. Returns false if this
/// has to wait for other work.
fn clean_derived(
    shard: &Shard,
    view: &View,
    due: &Positions,
    last: u64,
    cancel: &dyn Cancel,
) -> Result<bool> {
    let collection = &view.collection;
    // Blocks that end from now on have no documents of erased records.
    if !collection.pending.is_below_floor(last) && shard.leads() {
        shard.seal(collection.id)?;
        shard.write_blocks()?;
    }
    if !collection.pending.is_below_floor(last) || !derived::erase(shard, view, due, cancel)? {
        return Ok(false);
    }
    // Records after the watermark are in memtables. A new one has no erased keys.
    if collection.has_personal_keys && last >= collection.table_work.lock().manifest.watermark_seq {
        shard.rotate(collection.id)?;
    }
    Ok(true)
}

/// Removes the documents `due` from the local segments.
fn clean_ledger(shard: &Shard, view: &View, due: &Positions) -> Result<()> {
    let erased = view.collection.ledger.erase(due, &|| shard.env.workers.advance());
    // The restart point names the end of the ledger in its new file.
    shard.sealer.note_dirty([view.collection.id]);
    forget_requests(shard, view.collection.id, due);
    erased
}

/// Removes the hashes of requests that wrote the records `due`. Such a hash could confirm a guess of a document.
fn forget_requests(shard: &Shard, id: CollectionId, due: &Positions) {
    let mut commit_state = shard.committer.lock_state();
    let mut requests = commit_state.state.requests.clone();
    if requests.forget(id, due) {
        let state = ShardState { requests, ..ShardState::clone(&commit_state.state) };
        shard.publish(&mut commit_state, state);
    }
}
