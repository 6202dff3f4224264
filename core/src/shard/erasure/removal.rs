//! Removing the documents of erased records from the files of this node. An erasure is decided once, as a leaf in the log
//! of its collection. Every node then removes the documents on its own.
//!
//! ```text
//!   leaf applied ──▶ readers find no document ──▶ tables of indexes ──▶ columns ──▶ ledger ──▶ archive ──▶ log (`log.rs`)
//! ```
//!
//! The order matters. The entries of a record in indexes follow from its document, so the ledger keeps the document until
//! they are removed. Each step finds out itself what is left to do. So after a crash all of them run again: the restart
//! point names the first erasure leaf whose documents may still be in files.
//!
//! A new table of an index never gets entries of erased records (`background/flusher.rs`). So only tables that are older than the
//! erasure have to be written again. If keys are personal, the same is true of the tables that map keys to records.
//!
//! The files are rewritten a few seconds after an erasure, because others may follow: a ledger segment is written again for
//! one document as for a thousand. Opening and closing do not wait for this time (`unremoved.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::ledger::{Slot, StoredLeaf};
use crate::proof::{Erasure, Erasures, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::background::flusher::compact;
use crate::shard::core::Core;
use crate::shard::environment::Environment;
use crate::shard::index::{ARRAY_MARK, Index, record_keys};
use crate::shard::state::{ShardState, View};
use crate::table::{Job, Table};

/// Time between an erasure and the removal of the documents from the files.
const GATHER_US: u64 = 5_000_000;
/// Delay before the next attempt if other work on the same collection has to end first.
const LOOK_AGAIN_US: u64 = 200_000;

/// Erasures of one collection whose documents may still be in files: the leaves that order them, and the records.
pub type Waiting = VecDeque<(u64, Positions)>;

/// Collections with erased documents in their files.
#[derive(Default)]
pub(crate) struct Removals {
    /// Each with the time from which the files can be rewritten, in monotonic microseconds.
    later: Mutex<BTreeMap<CollectionId, u64>>,
    /// Those that a table worker has to process now.
    ready: Mutex<BTreeSet<CollectionId>>,
    /// All of them, each with the time since which it waits. This includes those that wait for the repair of a file.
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

    /// Notes that files of a collection contain documents of erased records.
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

    /// Notes that the erasures which a removal has found at its beginning are complete. Later ones wait from now on.
    fn note_done(&self, env: &Environment, core: &Core) {
        let mut since_us = self.since_us.lock();
        match core.removals.lock().is_empty() {
            true => since_us.remove(&core.id),
            false => since_us.insert(core.id, env.host.clock.monotonic_us()),
        };
    }

    /// Hands collections to the table workers whose files have to be rewritten now. Returns when to call this again, in
    /// monotonic microseconds.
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
    pub fn remove_one(&self, shard: &Shard, cancel: &AtomicBool) -> Result<bool> {
        let Some(id) = self.ready.lock().pop_first() else { return Ok(false) };
        let again = || self.add(id, shard.env.host.clock.monotonic_us() + LOOK_AGAIN_US);
        match remove_documents(shard, id, cancel) {
            Ok(Removed::Nothing | Removed::All) => {}
            Ok(Removed::Later) => again(),
            Ok(Removed::From(at_us)) => self.add(id, at_us),
            Err(error) if shard.env.archive.has_caused(&error) => {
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

impl Core {
    /// Applies an erasure leaf: from now on, readers do not find the documents that it names.
    pub(in crate::shard) fn erase(&self, seq: u64, body: Bytes) -> Result<()> {
        let erasure = Erasure::from_document(&Document::from_canonical(body)?, seq)?;
        // A table worker waits for this lock, so it cannot miss an erasure that a new block already contains.
        let mut removals = self.removals.lock();
        // In this order: a restart point that is made at the same time must not name this erasure as complete.
        self.ledger.hide(&erasure.positions);
        removals.push_back((seq, erasure.positions.clone()));
        self.note_erasure(seq, &erasure);
        Ok(())
    }

    /// Returns the erasures that a new table has to leave out: at least those of records whose documents are missing in
    /// the ledger. Nothing could find the entries of such a record later.
    pub(crate) fn erasures_for_table(&self) -> Arc<Erasures> {
        let _no_erasure_begins = self.removals.lock();
        self.erasures.load_full()
    }

    /// Whether a leaf after the `copied` ones may have erased one of them.
    pub fn is_erased_later(&self, copied: Range<u64>) -> bool {
        let erasures = self.erasures_for_table();
        let mut later = erasures.leaves.iter().rev().take_while(|leaf| leaf.seq >= copied.end);
        later.any(|leaf| leaf.first.max(copied.start) < copied.end.min(leaf.last + 1))
    }

    fn note_erasure(&self, seq: u64, erasure: &Erasure) {
        let mut erasures = Erasures::clone(&self.erasures.load());
        erasures.add(seq, erasure);
        self.erasures.store(Arc::new(erasures));
    }

    fn hide(&self, seq: u64, positions: Positions) {
        self.ledger.hide(&positions);
        self.removals.lock().push_back((seq, positions));
    }

    /// Notes a new revision of a key whose previous one is at `prev_seq`.
    pub(in crate::shard) fn note_revision(&self, prev_seq: u64) {
        let erasures = self.erasures.load();
        if erasures.contains(prev_seq) {
            let mut erasures = Erasures::clone(&erasures);
            erasures.note_revision(prev_seq);
            self.erasures.store(Arc::new(erasures));
        }
    }

    /// Whether the record at `seq` is erased.
    pub fn is_erased(&self, seq: u64) -> bool {
        self.erasures.load().contains(seq)
    }

    /// Begins with the erasures that a manifest contains, when the collection is loaded. The documents of those from
    /// `removed_seq` on may still be in files.
    pub(in crate::shard) fn load_erasures(
        &self,
        stored: Arc<Erasures>,
        removed_seq: u64,
    ) -> Result<()> {
        self.removals.lock().clear();
        for leaf in stored.leaves.iter().filter(|leaf| leaf.seq >= removed_seq) {
            let erasure = self.erasure_at(leaf.seq)?;
            self.hide(leaf.seq, erasure.positions);
        }
        self.erasures.store(stored);
        Ok(())
    }

    /// Applies a leaf of the ledger while the collection is loaded, as [`Core::erase`] and [`Core::note_revision`] do.
    pub(in crate::shard) fn load_leaf(&self, leaf: &StoredLeaf, removed_seq: u64) -> Result<()> {
        match (leaf.kind, leaf.prev_seq) {
            (LeafKind::Erasure, _) => {
                let erasure = self.erasure_at(leaf.seq)?;
                self.note_erasure(leaf.seq, &erasure);
                if leaf.seq >= removed_seq {
                    self.hide(leaf.seq, erasure.positions);
                }
            }
            (LeafKind::Record, Some(prev_seq)) => self.note_revision(prev_seq),
            _ => {}
        }
        Ok(())
    }

    /// Reads the erasure leaf `seq`.
    pub fn erasure_at(&self, seq: u64) -> Result<Erasure> {
        match self.read(seq)? {
            StoredLeaf { kind: LeafKind::Erasure, slot: Slot::Live { body, .. }, .. } => {
                Erasure::from_document(&Document::from_trusted(body), seq)
            }
            _ => Err(Error::corrupt(&self.dir, 0, format!("leaf {seq} is not an erasure"))),
        }
    }

    /// Returns the first erasure leaf whose documents may still be in files, for the restart point. `None` if the
    /// collection has no erased records.
    pub(in crate::shard) fn removed_seq(&self) -> Option<u64> {
        let last = self.erasures.load().leaves.last()?.seq;
        Some(self.removals.lock().front().map_or(last + 1, |(seq, _)| *seq))
    }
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
    /// Only older objects in the archive have them. They are deleted at this time, in monotonic microseconds.
    From(u64),
}

/// The index of a table, its level, and its number. Tables without an index map personal keys.
type FoundTable = (Option<Arc<Index>>, u8, u32);

/// Removes the documents of all records of a collection that are erased by now from all files of this node. Returns
/// false if the log may still contain them, as that of a cluster does. Then they are removed later, in the background.
///
/// Returns `corrupt` if damaged files keep some documents.
pub fn finish_erasures(shard: &Shard, id: CollectionId) -> Result<bool> {
    let cancel = AtomicBool::new(false);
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
        let code = error.code();
        error.note(match code {
            Code::Corrupt => {
                "the records are erased, but a damaged file still contains some of their documents"
            }
            _ => "the records are erased, and their documents leave the files when the archive is back",
        })
    })
}

/// Whether `error` says that a damaged file or the archive keeps documents.
fn is_obstacle(shard: &Shard, error: &Error) -> bool {
    error.code() == Code::Corrupt || shard.env.archive.has_caused(error)
}

/// Removes erased documents from tables and ledger, and notes that the log is next.
pub(in crate::shard) fn remove_documents(
    shard: &Shard,
    id: CollectionId,
    cancel: &AtomicBool,
) -> Result<Removed> {
    let removed = remove_from_files(shard, id, cancel);
    // Damaged files and an archive that is away keep their documents, but the log must not.
    if removed.as_ref().is_err_and(|error| is_obstacle(shard, error)) {
        shard.erasure.note_due();
    }
    removed
}

fn remove_from_files(shard: &Shard, id: CollectionId, cancel: &AtomicBool) -> Result<Removed> {
    let state = shard.snapshot();
    let view = state.collections.get(&id);
    let Some(view) = view.filter(|view| !view.descriptor.status.is_emptied()) else {
        shard.removals.since_us.lock().remove(&id);
        return Ok(Removed::Nothing);
    };
    let core = &view.core;
    let Some(_turn) = core.removal_turn.try_lock() else { return Ok(Removed::Later) };
    let mut waiting = core.removals.lock().clone();
    let grace = shard.grace_of(id);
    waiting.truncate(grace.map_or(usize::MAX, |grace| grace.erasures));
    let runs = waiting.iter().flat_map(|(_, positions)| positions.runs().iter().copied());
    let due = Positions::from_runs(runs);
    let Some(last) = due.last() else {
        shard.removals.note_done(&shard.env, core);
        return Ok(Removed::Nothing);
    };
    let local = match grace {
        Some(grace) if shard.env.host.clock.monotonic_us() < grace.until_us => {
            return Ok(Removed::From(grace.until_us));
        }
        Some(_) => Ok(()),
        None if clean_derived(shard, view, &due, last, cancel)? => clean_ledger(shard, view, &due),
        None => return Ok(Removed::Later),
    };
    // If a damaged file keeps some documents, they stay hidden.
    if let Some(until_us) = shard.erase_archived(view, &due, waiting.len(), local)? {
        return Ok(Removed::From(until_us));
    }
    core.ledger.show(&due);
    // A restart point that is being made has the state from before, with the hashes of requests. So it must not name
    // this removal as complete.
    drop(shard.sealer.lock());
    // In this order, so that the removal never looks complete before the log is clean.
    shard.erasure.note_due();
    core.removals.lock().drain(..waiting.len());
    shard.removals.note_done(&shard.env, core);
    Ok(Removed::All)
}

/// Removes the entries of the records `due`, of which `last` is the last one, from tables and columns. Returns false if this has to
/// wait for other work.
fn clean_derived(
    shard: &Shard,
    view: &View,
    due: &Positions,
    last: u64,
    cancel: &AtomicBool,
) -> Result<bool> {
    let core = &view.core;
    // Blocks that end from now on have no documents of erased records.
    if !core.pending.is_below_floor(last) && shard.leads() {
        shard.seal(core.id)?;
        shard.write_blocks()?;
    }
    if !core.pending.is_below_floor(last) || !clean_tables(shard, view, due, cancel)? {
        return Ok(false);
    }
    core.remove_erased_columns()?;
    // Records after the watermark are in memtables. A new one has no erased keys.
    if core.has_personal_keys && last >= core.table_work.lock().manifest.watermark_seq {
        shard.rotate(core.id)?;
    }
    Ok(true)
}

/// Removes the documents `due` from the local segments.
fn clean_ledger(shard: &Shard, view: &View, due: &Positions) -> Result<()> {
    let erased = view.core.ledger.erase(due, &|| shard.env.workers.advance());
    // The restart point names the end of the ledger in its new file.
    shard.sealer.note_dirty([view.core.id]);
    forget_requests(shard, view.core.id, due);
    erased
}

/// Writes the tables again that contain entries of the records `due`: those of indexes, and those of personal keys.
/// Returns false if this has to wait for other work.
fn clean_tables(shard: &Shard, view: &View, due: &Positions, cancel: &AtomicBool) -> Result<bool> {
    let core = &view.core;
    let indexes = core.indexes.load_full();
    if indexes.is_empty() && !core.has_personal_keys || bug!("index_keeps_erased") {
        return Ok(true);
    }
    // A flush or a build step that began before the erasure can still add entries.
    let is_building = indexes.iter().any(|index| index.building.try_lock().is_none());
    if is_building || core.flushing.lock().running {
        return Ok(false);
    }
    loop {
        // If keys are lost, damaged tables cannot be rebuilt, and waiting for that would not end.
        core.check_keys()?;
        // Indexes may have been dropped since the last look.
        let indexes = core.indexes.load_full();
        let found = match tables_with(core, &indexes, due, cancel) {
            // A table is damaged. It is rebuilt without the entries.
            Err(error) if error.code() == Code::Corrupt => {
                shard.heals.note_tables(&shard.env, core);
                return Ok(false);
            }
            found => found?,
        };
        if found.is_empty() {
            return Ok(true);
        }
        for (index, level, number) in found {
            let mut work = core.table_work.lock();
            if work.are_damaged || !work.busy.insert(number) {
                return Ok(false);
            }
            drop(work);
            // A compaction may have replaced or moved the table since it was found.
            let tables = index.as_ref().map_or(&core.tables, |index| &index.tables).load_full();
            let mut on_level = tables.level(usize::from(level)).iter();
            if !on_level.any(|table| table.meta().number == number) {
                core.table_work.lock().busy.remove(&number);
                continue;
            }
            drop(tables);
            let job = Job {
                level_from: level,
                level_to: level,
                inputs: vec![number],
                trivial_move: false,
            };
            let cleaned = compact(&shard.env, view, index.as_deref(), &job, cancel);
            core.table_work.lock().busy.remove(&number);
            match cleaned {
                // The tables are rebuilt from the ledger, where the documents are hidden.
                Err(error) if error.code() == Code::Corrupt => {
                    shard.heals.note_tables(&shard.env, core);
                    return Ok(false);
                }
                cleaned => cleaned?,
            }
            shard.env.workers.advance();
        }
    }
}

/// Finds the tables that contain entries of the records `due`, each with its level, and its index unless it maps
/// personal keys.
fn tables_with(
    core: &Core,
    indexes: &[Arc<Index>],
    due: &Positions,
    cancel: &AtomicBool,
) -> Result<Vec<FoundTable>> {
    let mut sets: Vec<_> = indexes.iter().map(|index| index.tables.load_full()).collect();
    sets.push(core.tables.load_full());
    let mut found = BTreeSet::new();
    let mut reader = core.ledger.reader_of_hidden();
    // Archived records whose documents cannot be read. Another replica may have removed them before this one has used them.
    let archived_end = core.ledger.archived_end()?;
    let mut unknown = Positions::default();
    for seq in due.iter() {
        check_not_cancelled(cancel)?;
        if unknown.contains(seq) {
            continue;
        }
        let leaf = match reader.read(seq) {
            Err(error) if seq < archived_end && error.code() != Code::StorageFailed => {
                // The search is slow, so it is not repeated during an outage.
                core.ledger.reach_archive(seq)?;
                unknown.add(&due.within(seq, archived_end));
                reader = core.ledger.reader_of_hidden();
                continue;
            }
            Ok(Some(StoredLeaf { slot: Slot::Erased(_), .. })) if seq < archived_end => {
                unknown.push_last(seq);
                continue;
            }
            // The entries of a damaged document cannot be found.
            Err(error) if error.code() == Code::Corrupt => continue,
            leaf => leaf?,
        };
        let Some(StoredLeaf { key, actor, slot: Slot::Live { body, .. }, .. }) = leaf else {
            continue;
        };
        // A record without valid index keys has no entries in indexes.
        let document = Document::from_trusted(body);
        let mut keys = record_keys(indexes, &document, actor.as_deref()).unwrap_or_default();
        for (index, (_, keys)) in indexes.iter().zip(&mut keys) {
            keys.keys.extend(index.outdated_keys(&document)?);
        }
        let mut entries: Vec<(usize, &[u8])> = Vec::new();
        for (at, (_, keys)) in keys.iter().enumerate() {
            entries.extend(keys.keys.iter().map(|key| (at, &key[..])));
        }
        if let Some(key) = key.as_deref().filter(|_| core.has_personal_keys) {
            entries.push((indexes.len(), key));
        }
        for (at, key) in entries {
            for level in 0..sets[at].level_count() {
                for table in sets[at].level(level) {
                    let place = (at, level as u8, table.meta().number);
                    if !found.contains(&place) && table.has_entry(key, seq)? {
                        found.insert(place);
                    }
                }
            }
        }
    }
    let searched = sets.len() - usize::from(!core.has_personal_keys);
    for (at, set) in sets.iter().enumerate().take(if unknown.is_empty() { 0 } else { searched }) {
        for level in 0..set.level_count() {
            for table in set.level(level) {
                if has_any_entry(table, &unknown, cancel)? {
                    found.insert((at, level as u8, table.meta().number));
                }
            }
        }
    }
    let found = found.into_iter();
    Ok(found.map(|(at, level, number)| (indexes.get(at).cloned(), level, number)).collect())
}

/// Whether a table has an entry of one of the `records`. This reads all of it.
fn has_any_entry(table: &Arc<Table>, records: &Positions, cancel: &AtomicBool) -> Result<bool> {
    let (meta, mut is_found) = (table.meta(), false);
    if records.meets(meta.min_seq, meta.max_seq + 1) {
        check_not_cancelled(cancel)?;
        table.verify(&mut |entry| {
            is_found |= records.contains(entry.seq) && entry.key != ARRAY_MARK;
            Ok(())
        })?;
    }
    Ok(is_found)
}

fn check_not_cancelled(cancel: &AtomicBool) -> Result<()> {
    match cancel.load(Ordering::Relaxed) {
        true => Err(Error::new(Code::Unavailable, "removing documents was cancelled")),
        false => Ok(()),
    }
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
