//! Applying log entries. Only this code changes the state of the shard. It runs after each commit and during recovery.
//! No clock affects what it stores, and it never rejects a valid entry.
//!
//! A batch names the first sequence number for each collection. If this number is lower than expected, the ledger
//! already contains the records, and they are skipped. If it is higher, entries are missing, and the shard stops with
//! `corrupt`.

use std::sync::Arc;

use crate::collection::descriptor::SchemaVersion;
use crate::collection::{CollectionId, Descriptor, Status};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::sync::atomic::Ordering;
use crate::proof::{LeafKind, Positions};
use crate::schema::Schema;
use crate::shard::Shard;
use crate::shard::commit::checkpoints::apply_signed;
use crate::shard::commit::stage::Staged;
use crate::shard::commit::state::CommitState;
use crate::shard::derived::KINDS;
use crate::shard::entry::requests::Mark;
use crate::shard::entry::{Batch, Entry, Part, Seal, unknown};
use crate::shard::index::{Index, IndexSink, enter_recovered};
use crate::shard::open_collection::{CompiledSchema, OpenCollection, SealJob};
use crate::shard::pending::PendingPart;
use crate::shard::state::directory::Listing;
use crate::shard::state::{ShardState, View};

impl Shard {
    /// Applies a logged group and publishes the result as one snapshot.
    pub(in crate::shard) fn apply_group(
        &self,
        commit_state: &mut CommitState,
        entries: Vec<Staged>,
    ) -> Result<()> {
        match entries.is_empty() {
            true => Ok(()),
            false => {
                self.apply_all(commit_state, ShardState::clone(&commit_state.state), entries, true)
            }
        }
    }

    /// Applies one entry that recovery read from the log.
    pub fn replay(
        &self,
        index: u64,
        entry: Entry,
        request: Option<Mark>,
        log_end: crate::wal::Position,
    ) -> Result<()> {
        let mut commit_state = self.committer.lock_state();
        assert!(commit_state.log().is_none(), "the log is opened after its replay");
        debug_assert_eq!(index, commit_state.state.applied + 1, "recovery refuses gaps");
        commit_state.note_generation(log_end.generation, index);
        let mut state = ShardState::clone(&commit_state.state);
        state.applied = index;
        self.apply_all(&mut commit_state, state, vec![Staged::of(entry, request, log_end)], false)
    }

    /// Applies `entries` to `state` and publishes the result. If `advances_index`, each entry has its own log index,
    /// starting after `state.applied`. Otherwise all entries belong to the index `state.applied`.
    pub(in crate::shard) fn apply_all(
        &self,
        commit_state: &mut CommitState,
        mut state: ShardState,
        entries: Vec<Staged>,
        counted: bool,
    ) -> Result<()> {
        let mut ended = Vec::new();
        for entry in entries {
            state.applied += u64::from(counted);
            if let Some(time_us) = entry.time_us() {
                state.last_time_us = state.last_time_us.max(time_us);
            }
            match entry {
                Staged::Batch { batch, request } => self.apply_batch(&mut state, batch, request)?,
                Staged::Seals { seals, log_end } => {
                    for seal in seals {
                        self.apply_seal(&mut state, seal, log_end)?;
                    }
                }
                Staged::TwoPhase { step, holder } => {
                    ended.extend(self.participant().apply_step(&mut state, step, holder)?);
                }
                Staged::Answers(answers) => state.requests.merge(&answers),
                Staged::Signed(all) => {
                    apply_signed(&mut state, &all, self.opening.is_running())?;
                }
            }
        }
        #[cfg(test)]
        if let Some(act) = self.committer.before_publish.lock().take() {
            act();
        }
        self.publish(commit_state, state);
        self.participant().let_go(&ended);
        Ok(())
    }

    pub(in crate::shard) fn publish(&self, commit_state: &mut CommitState, state: ShardState) {
        debug_assert!(state.applied >= commit_state.state.applied, "no entry is taken back");
        debug_assert!(state.last_time_us >= commit_state.state.last_time_us);
        commit_state.state = Arc::new(state);
        self.state.store(commit_state.state.clone());
        self.env.published.notify();
        self.env.note_published();
    }

    /// Replaces the memtables of `ids` by empty ones if no records were added since the last block. Otherwise the next
    /// seal replaces them.
    pub(in crate::shard) fn rotate_group(
        &self,
        commit_state: &mut CommitState,
        ids: &[CollectionId],
    ) -> Result<()> {
        for id in ids {
            let Some(view) = commit_state.state.collections.get(id) else { continue };
            let progress = *view.collection.progress.lock();
            let at_a_block = progress.next_seq == progress.unsealed_first;
            if at_a_block && view.collection.rotate(progress.next_seq) {
                self.tables.queue_flush(*id);
                self.env.work.notify();
            }
        }
        Ok(())
    }

    pub(in crate::shard) fn apply_batch(
        &self,
        state: &mut ShardState,
        batch: Batch,
        request: Option<Mark>,
    ) -> Result<()> {
        if let Some(request) = request {
            state.requests.note(&request, &batch);
        }
        let Batch { time_us, txn, parts, payload } = batch;
        for part in parts {
            let system = part.collection == state.system;
            let applied = self.apply_part(state, time_us, txn, part, &payload)?;
            if bug!("publish_halves") {
                self.state.store(Arc::new(state.clone()));
            }
            if let Some(part) = applied.filter(|_| system) {
                self.apply_descriptors(state, &part)?;
            }
        }
        Ok(())
    }

    /// Adds the records of one collection. Returns `None` if the ledger already contains them.
    fn apply_part(
        &self,
        state: &mut ShardState,
        time_us: i64,
        txn: Option<[u8; 16]>,
        mut part: Part,
        payload: &bytes::Bytes,
    ) -> Result<Option<Arc<PendingPart>>> {
        let id = part.collection;
        let view = state.collections.get(&id).ok_or_else(|| unknown(id))?;
        let collection = view.collection.clone();
        let mut progress = collection.progress.lock();
        let count = part.slots.len() as u64;
        if part.first_seq != progress.next_seq {
            return match part.first_seq + count <= progress.next_seq {
                true => Ok(None),
                false => Err(hole(id, part.first_seq, progress.next_seq)),
            };
        }
        let tables = collection.tables.load();
        let memtable = tables.memtables().first().expect("a set begins with a memtable");
        let indexes = collection.indexes.load();
        let now_us = self.env.host.clock.monotonic_us();
        // Update the counters, and apply erasures.
        let mut changes_erasures = false;
        let mut has_erased = false;
        for slot in &part.slots {
            changes_erasures |= slot.kind == LeafKind::Erasure;
            progress.body_bytes += slot.body_len() as u64;
            if slot.kind == LeafKind::Record {
                has_erased |= slot.is_erased();
                let is_new = slot.revision(payload) == 1;
                progress.records += 1;
                progress.keys += u64::from(is_new);
                // It can follow an erased revision.
                changes_erasures |= !is_new;
            }
        }
        if has_erased {
            hide_erased(&collection, &part);
        }
        if changes_erasures {
            self.apply_erasures(&collection, &part, payload)?;
        }
        // Add the keys to the memtables.
        let entries = part.slots.iter().zip(part.first_seq..).filter_map(|(slot, seq)| {
            let key = slot.key(payload).filter(|_| slot.kind == LeafKind::Record)?;
            Some((key, collection.rank(slot.revision(payload), seq), seq))
        });
        memtable.insert_all(part.slots.len(), entries);
        if !indexes.is_empty() {
            index_part(&indexes, &mut part, payload)?;
        }
        // Keep the records in memory until their block is in the ledger.
        if progress.next_seq == progress.unsealed_first {
            progress.unsealed_since_us = now_us;
            self.sealer.note_pending(&self.env, state, id, now_us);
        }
        progress.next_seq += count;
        let pending =
            PendingPart { index: state.applied, time_us, txn, payload: payload.clone(), part };
        progress.unsealed_bytes += pending.bytes();
        self.env.pending.add(pending.bytes());
        if collection.memtable_since_us.load(Ordering::Relaxed) == 0 {
            collection.memtable_since_us.store(now_us.max(1), Ordering::Relaxed);
        }
        let of_indexes: u64 = indexes.iter().map(|index| index.memtable_bytes()).sum();
        collection.count_memtable(&self.env, memtable.bytes() + of_indexes);
        let pending = collection.pending.push(pending);
        // Extend the view that readers get with the next snapshot.
        let view = state.collections.get_mut(&id).expect("looked up above");
        view.end_seq = progress.next_seq;
        view.keys = progress.keys;
        if changes_erasures {
            view.erased_keys = collection.erasures.load().keys;
        }
        view.records = progress.records;
        view.body_bytes = progress.body_bytes;
        Ok(Some(pending))
    }

    /// Applies the erasures in a part, and notes revisions that follow erased ones.
    fn apply_erasures(
        &self,
        collection: &OpenCollection,
        part: &Part,
        payload: &bytes::Bytes,
    ) -> Result<()> {
        for (slot, seq) in part.slots.iter().zip(part.first_seq..) {
            match (slot.kind, slot.prev_seq(payload)) {
                (LeafKind::Erasure, _) => {
                    collection.erase(seq, slot.body_bytes(payload))?;
                    self.removals.note(&self.env, collection.id);
                }
                (LeafKind::Record, Some(prev_seq)) => collection.note_revision(prev_seq),
                _ => {}
            }
        }
        Ok(())
    }

    fn apply_seal(
        &self,
        state: &mut ShardState,
        seal: Seal,
        log_end: crate::wal::Position,
    ) -> Result<()> {
        let view =
            state.collections.get_mut(&seal.collection).ok_or_else(|| unknown(seal.collection))?;
        let collection = view.collection.clone();
        let mut progress = collection.progress.lock();
        if seal.first_seq < progress.unsealed_first {
            return Ok(());
        }
        if seal.first_seq != progress.unsealed_first
            || seal.first_seq + seal.count != progress.next_seq
        {
            return Err(hole(seal.collection, seal.first_seq, progress.unsealed_first));
        }
        let mut sealing = collection.sealing.lock();
        let follows = |last: &SealJob| last.first_seq + last.count + 1 == seal.first_seq;
        debug_assert!(sealing.back().is_none_or(follows), "only a header is between two blocks");
        sealing.push_back(SealJob {
            first_seq: seal.first_seq,
            count: seal.count,
            timestamp_us: seal.timestamp_us,
            head: seal.head,
            log_end,
        });
        drop(sealing);
        progress.next_seq += 1;
        progress.unsealed_first = progress.next_seq;
        progress.unsealed_bytes = 0;
        view.end_seq = progress.next_seq;
        self.sealer.note_sealed(collection.id);
        // Memtables change only at block boundaries, so a table never refers to a record that is in no block.
        if (collection.memtable_is_full(&self.env, &view.descriptor.settings)
            || collection.rotate_wanted.load(Ordering::Relaxed))
            && collection.rotate(progress.next_seq)
        {
            self.tables.queue_flush(collection.id);
        }
        self.env.work.notify();
        Ok(())
    }

    /// Applies the collection descriptors, the directory and the feature level among the records of the system
    /// collection.
    fn apply_descriptors(&self, state: &mut ShardState, part: &PendingPart) -> Result<()> {
        for (slot, seq) in part.part.slots.iter().zip(part.part.first_seq..) {
            let key = slot.key(&part.payload).filter(|_| slot.kind == LeafKind::Record);
            let body = || Document::from_canonical(slot.body_bytes(&part.payload));
            match key {
                Some(key) if Descriptor::is_key(key) => {
                    self.apply_descriptor(state, Descriptor::from_document(&body()?)?)?;
                }
                Some(key) if Listing::is_key(key) => state.apply_listing(seq, key, &body()?)?,
                Some(key) if self.env.levels.is_key(key) => {
                    self.env.levels.apply(&body()?, self.env.read_only)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Registers a new collection, or the new descriptor of a known one. If a restart point names the collection, it
    /// is loaded from disk.
    pub(in crate::shard) fn apply_descriptor(
        &self,
        state: &mut ShardState,
        descriptor: Descriptor,
    ) -> Result<()> {
        let id = descriptor.id;
        let status = descriptor.status;
        if let Some(light) = state.light.as_mut().filter(|_| id != state.system) {
            Arc::make_mut(light).note(descriptor);
            return Ok(());
        }
        self.departed.note(id, (status == Status::Moved).then_some(state.applied));
        if status == Status::Moved
            && state.collections.get(&id).is_none()
            && !self.opening.expects(id)
        {
            return Ok(());
        }
        // Update the background jobs that depend on the status.
        let descriptor = Arc::new(descriptor);
        let before = state.collections.get(&id).map(|view| view.descriptor.status);
        self.purges.note_dropped(before == Some(Status::Dropped), status == Status::Dropped);
        if status == Status::Purged && before.is_some_and(|before| before != Status::Purged) {
            self.purges.note_agreed(self, id);
        }
        let expires = Descriptor::awaits_expiry;
        let had_expiring = state.collections.get(&id).is_some_and(|view| expires(&view.descriptor));
        self.expiring.note(had_expiring, expires(&descriptor));
        // Update an open collection, or open a new one.
        let old = state.collections.get(&id).map(|view| view.descriptor.clone());
        match state.collections.get_mut(&id) {
            Some(view) => {
                if state.names.get(&view.descriptor.name) == Some(&id) {
                    // A newer collection can have the name, for example when a dropped one is purged.
                    state.names.remove(&view.descriptor.name);
                }
                view.collection.ledger.set_compression(descriptor.settings.compression);
                self.apply_indexes(&view.collection, &descriptor)?;
                apply_schema(&view.collection, Some(&view.descriptor), &descriptor)?;
                view.descriptor = descriptor.clone();
            }
            None => {
                let (durable, signed) = self.opening.take(id);
                let position = self.opening.end_of_ledger(&self.env, id, &descriptor, durable)?;
                let collection = OpenCollection::new(&self.env, id, &descriptor.settings, position);
                if let Some(counters) = self.sealer.statistics.of(id) {
                    collection.operations.restore(&counters);
                }
                apply_schema(&collection, None, &descriptor)?;
                self.opening.load(self, &collection, &descriptor)?;
                debug_assert!(
                    status.is_emptied() || collection.tables.load().memtables().len() == 1
                );
                apply_maps(&collection.indexes.load(), &descriptor)?;
                if position != durable && !self.env.read_only {
                    collection.ledger.note_unsynced(&durable)?;
                    self.sealer.note_dirty([id]);
                }
                let progress = *collection.progress.lock();
                let erased_keys = collection.erasures.load().keys;
                if !collection.removals.lock().is_empty() {
                    self.removals.note(&self.env, id);
                }
                let view = View {
                    collection: Arc::new(collection),
                    descriptor: descriptor.clone(),
                    signed,
                    end_seq: progress.next_seq,
                    is_past: false,
                    shows_all_revisions: false,
                    doubts: None,
                    keys: progress.keys,
                    erased_keys,
                    records: progress.records,
                    body_bytes: progress.body_bytes,
                };
                state.collections.insert(id, view);
            }
        }
        if let Some(view) = state.collections.get(&id) {
            // Readers that have begun can finish while a collection leaves.
            let has_ended = matches!(status, Status::Dropped | Status::Purged | Status::Moved);
            view.collection.moved.store(status == Status::Moved, Ordering::Release);
            view.collection.dropped.store(has_ended, Ordering::Release);
        }
        if status == Status::Live {
            state.names.insert(descriptor.name.clone(), id);
        }
        if let Some(view) = state.collections.get(&id) {
            self.tables.queue_builds(&self.env, &view.collection, &descriptor);
            for kind in KINDS {
                kind.note_descriptor(&self.env, &view.collection, old.as_deref(), &descriptor);
            }
        }
        // This also wakes the thread that deletes a collection that has moved.
        self.rendering.note_stale(&self.env, id);
        Ok(())
    }

    /// Makes the maintained indexes match the descriptor. New indexes start empty. Indexes that are no longer
    /// maintained are handed to the table workers for removal.
    fn apply_indexes(&self, collection: &OpenCollection, descriptor: &Descriptor) -> Result<()> {
        let running = collection.indexes.load_full();
        let mut next = Vec::new();
        for wanted in descriptor.indexes.iter().filter(|index| index.is_live()) {
            next.push(match running.iter().find(|index| index.id == wanted.id) {
                Some(index) => index.clone(),
                None => self.opening.bring_up_index(&self.env, collection, wanted)?,
            });
        }
        for index in running.iter() {
            if !next.iter().any(|kept| kept.id == index.id) {
                self.tables.forget(collection.id, index.clone());
            }
        }
        // This precedes the store of the new list, by which writers detect the change.
        apply_maps(&next, descriptor)?;
        collection.indexes.store(Arc::new(next));
        Ok(())
    }
}

/// Hides the records of a part that arrive from another group without their documents. Their block then gets only
/// their commitments. The leaves that have erased them arrive later.
#[cold]
fn hide_erased(collection: &OpenCollection, part: &Part) {
    let erased = part.slots.iter().zip(part.first_seq..).filter(|(slot, _)| slot.is_erased());
    collection.ledger.hide(&Positions::from_runs(erased.map(|(_, seq)| (seq, seq))));
}

/// Gives the provable ones of `indexes` their maps, and lets those of a follower accept every value.
fn apply_maps(indexes: &[Arc<Index>], descriptor: &Descriptor) -> Result<()> {
    for wanted in &descriptor.indexes {
        if let Some(index) = indexes.iter().find(|index| index.id == wanted.id) {
            index.map.store(wanted.definition()?.map(Arc::new));
            index.accepts_all.store(descriptor.journal.is_some(), Ordering::Release);
        }
    }
    Ok(())
}

/// Compiles the schema of a new descriptor if it differs from the previous one.
fn apply_schema(
    collection: &OpenCollection,
    before: Option<&Descriptor>,
    now: &Descriptor,
) -> Result<()> {
    if before.is_some_and(|before| before.schema == now.schema) {
        return Ok(());
    }
    let compiled = match &now.schema {
        Some(SchemaVersion { version, source, .. }) => {
            let schema = Schema::compile_stored(source)?;
            Some(Arc::new(CompiledSchema { version: *version, schema }))
        }
        None => None,
    };
    collection.schema.store(compiled);
    Ok(())
}

/// Adds the records of a part to the memtables of the indexes. It uses the index keys computed when the write was
/// evaluated. For a part read from the log, it computes them again. Records older than an index are skipped, because
/// the index builder adds them.
fn index_part(indexes: &[Arc<Index>], part: &mut Part, payload: &bytes::Bytes) -> Result<()> {
    let into: Vec<_> = indexes.iter().map(IndexSink::active).collect();
    let computed = std::mem::take(&mut part.index_keys);
    let keys_of = |at: usize| computed.get(at).and_then(Option::as_ref);
    let records = part.slots.iter().zip(part.first_seq..).enumerate();
    let records =
        records.filter(|(_, (slot, _))| slot.kind == LeafKind::Record && !slot.is_erased());
    for (_, (slot, seq)) in records.clone().filter(|(at, _)| keys_of(*at).is_none()) {
        enter_recovered(&into, seq, &slot.body_bytes(payload), slot.actor(payload))?;
    }
    for IndexSink { index, memtable, first_seq } in &into {
        let keys = records.clone().filter(|(_, (_, seq))| seq >= first_seq);
        let keys = keys.filter_map(|(at, (_, seq))| {
            let (_, keys) = keys_of(at)?.iter().find(|(id, _)| *id == index.id)?;
            Some((keys, seq))
        });
        Index::insert_all(memtable, part.slots.len(), keys);
    }
    Ok(())
}

fn hole(id: CollectionId, found: u64, expected: u64) -> Error {
    Error::new(
        Code::Corrupt,
        format!("collection {id}: gap in the log: expected leaf {expected}, found {found}"),
    )
}
