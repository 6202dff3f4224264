//! Applying log entries. Only this code changes the state of the shard. It runs after each commit and during recovery.
//! No clock affects what it stores, and it never rejects a valid entry.
//!
//! A batch names the first sequence number for each collection. If this number is lower than expected, the ledger
//! already contains the records, and they are skipped. If it is higher, entries are missing, and the shard stops with
//! `corrupt`.

use std::sync::Arc;

use crate::collection::descriptor::SchemaVersion;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::atomic::Ordering;
use crate::proof::{LeafKind, Positions};
use crate::schema::Schema;
use crate::shard::Shard;
use crate::shard::commit::entry_staging::StagedEntry;
use crate::shard::commit::signing_entry::apply_signing_entry;
use crate::shard::commit::state::CommitState;
use crate::shard::derived_files::DERIVED_KINDS;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{BatchPart, BlockSeal, LogEntry, WriteBatch, unknown_collection_error};
use crate::shard::open_collection::{CompiledSchema, OpenCollection, SealJob};
use crate::shard::pending_records::PendingPart;
use crate::shard::secondary_index::{IndexSink, SecondaryIndex, index_recovered_record};
use crate::shard::state::directory::DirectoryRecord;
use crate::shard::state::{CollectionView, ShardState};

impl Shard {
    /// Applies a logged group and publishes the result as one snapshot.
    pub(in crate::shard) fn apply_group(
        &self,
        commit_state: &mut CommitState,
        entries: Vec<StagedEntry>,
    ) -> Result<()> {
        if entries.is_empty() {
            Ok(())
        } else {
            self.apply_entries(commit_state, ShardState::clone(&commit_state.state), entries, true)
        }
    }

    /// Applies one entry that recovery read from the log.
    pub fn replay(
        &self,
        index: u64,
        entry: LogEntry,
        idempotency_key: Option<IdempotencyKey>,
        log_end: crate::wal::WalPosition,
    ) -> Result<()> {
        let mut commit_state = self.committer.lock_state();
        assert!(commit_state.wal().is_none(), "the log is opened after its replay");
        debug_assert_eq!(
            index,
            commit_state.state.applied_index + 1,
            "invariant 3: recovery refuses gaps"
        );
        commit_state.track_segment(log_end.generation, index);
        let mut state = ShardState::clone(&commit_state.state);
        state.applied_index = index;
        self.apply_entries(
            &mut commit_state,
            state,
            vec![StagedEntry::from_entry(entry, idempotency_key, log_end)],
            false,
        )
    }

    /// Applies `entries` to `state` and publishes the result. If `advances_index`, each entry has its own log
    /// index, starting after `state.applied_index`. Otherwise all entries belong to that index.
    pub(in crate::shard) fn apply_entries(
        &self,
        commit_state: &mut CommitState,
        mut state: ShardState,
        entries: Vec<StagedEntry>,
        advances_index: bool,
    ) -> Result<()> {
        let mut finished_txns = Vec::new();
        for entry in entries {
            state.applied_index += u64::from(advances_index);
            if let Some(time_us) = entry.time_us() {
                state.last_time_us = state.last_time_us.max(time_us);
            }
            match entry {
                StagedEntry::Batch { batch, idempotency_key } => {
                    self.apply_batch(&mut state, batch, idempotency_key)?
                }
                StagedEntry::Seals { seals, log_end } => {
                    for seal in seals {
                        self.apply_seal(&mut state, seal, log_end)?;
                    }
                }
                StagedEntry::TwoPhase { step, lock_holder } => {
                    finished_txns.extend(self.two_phase_participant().apply_step(
                        &mut state,
                        step,
                        lock_holder,
                    )?);
                }
                StagedEntry::RequestResults(results) => state.request_results.merge(&results),
                StagedEntry::Checkpoints(checkpoints) => {
                    apply_signing_entry(&mut state, &checkpoints, self.recovery.is_replaying())?;
                }
            }
        }
        #[cfg(test)]
        if let Some(hook) = self.committer.before_publish_hook.lock().take() {
            hook();
        }
        self.publish(commit_state, state);
        self.two_phase_participant().release_locks(&finished_txns);
        Ok(())
    }

    pub(in crate::shard) fn publish(&self, commit_state: &mut CommitState, state: ShardState) {
        debug_assert!(
            state.applied_index >= commit_state.state.applied_index,
            "no entry is taken back"
        );
        debug_assert!(
            state.last_time_us >= commit_state.state.last_time_us,
            "invariant 6: commit times never decrease"
        );
        commit_state.state = Arc::new(state);
        let state = &commit_state.state;
        let name_of = |id| {
            let view = state.collections.get(&id).filter(|_| id != state.system_collection_id);
            view.map(|view| view.descriptor.name.as_str())
        };
        self.env.feed_signals.publish(|| self.state.store(state.clone()), name_of);
        self.env.state_published_signal.notify();
        self.env.on_state_published();
    }

    /// Replaces the memtables of `ids` by empty ones if no records were added since the last block. Otherwise the next
    /// seal replaces them.
    pub(in crate::shard) fn rotate_memtables_if_at_block_end(
        &self,
        commit_state: &mut CommitState,
        ids: &[CollectionId],
    ) -> Result<()> {
        for id in ids {
            let Some(view) = commit_state.state.collections.get(id) else { continue };
            let progress = *view.collection.progress.lock();
            let at_block_boundary = progress.next_seq == progress.first_unsealed_seq;
            if at_block_boundary && view.collection.rotate_memtables(progress.next_seq) {
                self.table_workers.queue_flush(*id);
                self.env.work_signal.notify();
            }
        }
        Ok(())
    }

    pub(in crate::shard) fn apply_batch(
        &self,
        state: &mut ShardState,
        batch: WriteBatch,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<()> {
        if let Some(idempotency_key) = idempotency_key {
            state.request_results.record_result(&idempotency_key, &batch);
        }
        let WriteBatch { time_us, txn, parts, payload } = batch;
        for part in parts {
            let is_system = part.collection == state.system_collection_id;
            self.env.feed_signals.note_growth(part.collection);
            let applied = self.apply_part(state, time_us, txn, part, &payload)?;
            if seeded_bug!("publish_halves") {
                self.state.store(Arc::new(state.clone()));
            }
            if let Some(part) = applied.filter(|_| is_system) {
                self.apply_system_records(state, &part)?;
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
        mut part: BatchPart,
        payload: &bytes::Bytes,
    ) -> Result<Option<Arc<PendingPart>>> {
        let id = part.collection;
        let view = state.collections.get(&id).ok_or_else(|| unknown_collection_error(id))?;
        let collection = view.collection.clone();
        let mut progress = collection.progress.lock();
        let count = part.record_slots.len() as u64;
        if part.first_seq != progress.next_seq {
            return if part.first_seq + count <= progress.next_seq {
                Ok(None)
            } else {
                Err(gap_error(id, part.first_seq, progress.next_seq))
            };
        }
        let tables = collection.tables.load();
        let memtable = tables.memtables().first().expect("a set begins with a memtable");
        let indexes = collection.indexes.load();
        let now_us = self.env.host.clock.monotonic_us();
        // Update the counters, and apply erasures.
        let mut changes_erasures = false;
        let mut has_erased = false;
        for slot in &part.record_slots {
            changes_erasures |= slot.kind == LeafKind::Erasure;
            if slot.kind == LeafKind::Record {
                has_erased |= slot.is_erased();
                let is_new = slot.revision(payload) == 1;
                progress.record_count += 1;
                progress.body_bytes += slot.body_len() as u64;
                progress.key_count += u64::from(is_new);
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
        let entries = part.record_slots.iter().zip(part.first_seq..).filter_map(|(slot, seq)| {
            let key = slot.key(payload).filter(|_| slot.kind == LeafKind::Record)?;
            Some((key, collection.table_entry_rank(slot.revision(payload), seq), seq))
        });
        memtable.insert_all(part.record_slots.len(), entries);
        if !indexes.is_empty() {
            add_part_to_indexes(&indexes, &mut part, payload)?;
        }
        // Keep the records in memory until their block is in the ledger.
        if progress.next_seq == progress.first_unsealed_seq {
            progress.unsealed_since_us = now_us;
            self.sealer.schedule_seal(&self.env, state, id, now_us);
        }
        progress.next_seq += count;
        let pending = PendingPart {
            log_index: state.applied_index,
            time_us,
            txn,
            payload: payload.clone(),
            batch_part: part,
        };
        progress.unsealed_bytes += pending.memory_bytes();
        self.env.pending_record_memory.add(pending.memory_bytes());
        if collection.memtable_first_write_us.load(Ordering::Relaxed) == 0 {
            collection.memtable_first_write_us.store(now_us.max(1), Ordering::Relaxed);
        }
        let index_bytes: u64 = indexes.iter().map(|index| index.memtable_bytes()).sum();
        collection.charge_memtable(&self.env, memtable.bytes() + index_bytes);
        let pending = collection.pending.push(pending);
        // Extend the view that readers get with the next snapshot.
        let view = state.collections.get_mut(&id).expect("looked up above");
        view.end_seq = progress.next_seq;
        view.key_count = progress.key_count;
        if changes_erasures {
            view.erased_key_count = collection.erasures.load().keys;
        }
        view.record_count = progress.record_count;
        view.body_bytes = progress.body_bytes;
        Ok(Some(pending))
    }

    /// Applies the erasures in a part, and notes revisions that follow erased ones.
    fn apply_erasures(
        &self,
        collection: &OpenCollection,
        part: &BatchPart,
        payload: &bytes::Bytes,
    ) -> Result<()> {
        for (slot, seq) in part.record_slots.iter().zip(part.first_seq..) {
            match (slot.kind, slot.prev_seq(payload)) {
                (LeafKind::Erasure, _) => {
                    collection.apply_erasure(seq, slot.document_bytes(payload))?;
                    self.removal_queue.schedule(&self.env, collection.id);
                }
                (LeafKind::Record, Some(prev_seq)) => {
                    collection.track_revision_after_erasure(prev_seq)
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn apply_seal(
        &self,
        state: &mut ShardState,
        seal: BlockSeal,
        log_end: crate::wal::WalPosition,
    ) -> Result<()> {
        let view = state
            .collections
            .get_mut(&seal.collection)
            .ok_or_else(|| unknown_collection_error(seal.collection))?;
        let collection = view.collection.clone();
        let mut progress = collection.progress.lock();
        if seal.first_seq < progress.first_unsealed_seq {
            return Ok(());
        }
        if seal.first_seq != progress.first_unsealed_seq
            || seal.first_seq + seal.leaf_count != progress.next_seq
        {
            return Err(gap_error(seal.collection, seal.first_seq, progress.first_unsealed_seq));
        }
        let mut seal_queue = collection.seal_queue.lock();
        let precedes_seal = |last: &SealJob| last.first_seq + last.leaf_count + 1 == seal.first_seq;
        debug_assert!(
            seal_queue.back().is_none_or(precedes_seal),
            "only a header is between two blocks"
        );
        seal_queue.push_back(SealJob {
            first_seq: seal.first_seq,
            leaf_count: seal.leaf_count,
            timestamp_us: seal.timestamp_us,
            expected_earlier_header: seal.last_known_header,
            log_end,
        });
        drop(seal_queue);
        progress.next_seq += 1;
        progress.first_unsealed_seq = progress.next_seq;
        progress.unsealed_bytes = 0;
        view.end_seq = progress.next_seq;
        self.sealer.queue_block(collection.id);
        // Memtables change only at block boundaries, so a table never refers to a record that is in no block.
        if (collection.is_memtable_full(&self.env, &view.descriptor.settings)
            || collection.is_rotation_requested.load(Ordering::Relaxed))
            && collection.rotate_memtables(progress.next_seq)
        {
            self.table_workers.queue_flush(collection.id);
        }
        self.env.work_signal.notify();
        Ok(())
    }

    /// Applies the collection descriptors, the directory and the feature level among the records of the system
    /// collection.
    fn apply_system_records(&self, state: &mut ShardState, part: &PendingPart) -> Result<()> {
        for (slot, seq) in part.batch_part.record_slots.iter().zip(part.batch_part.first_seq..) {
            let key = slot.key(&part.payload).filter(|_| slot.kind == LeafKind::Record);
            let body = || Document::from_canonical(slot.document_bytes(&part.payload));
            match key {
                Some(key) if CollectionDescriptor::is_key(key) => {
                    self.apply_descriptor(state, CollectionDescriptor::from_document(&body()?)?)?;
                }
                Some(key) if DirectoryRecord::is_directory_key(key) => {
                    state.apply_directory_record(seq, key, &body()?)?
                }
                Some(key) if self.env.feature_levels.is_level_record_key(key) => {
                    self.env.feature_levels.apply_level_record(&body()?, self.env.read_only)?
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
        descriptor: CollectionDescriptor,
    ) -> Result<()> {
        let id = descriptor.id;
        let status = descriptor.status;
        if let Some(light_catalog) =
            state.light_replica_catalog.as_mut().filter(|_| id != state.system_collection_id)
        {
            Arc::make_mut(light_catalog).update(descriptor);
            return Ok(());
        }
        self.moved_collections
            .set_moved_at(id, (status == CollectionStatus::Moved).then_some(state.applied_index));
        if status == CollectionStatus::Moved
            && state.collections.get(&id).is_none()
            && !self.recovery.is_awaiting_registration(id)
        {
            return Ok(());
        }
        // Update the background jobs that depend on the status.
        let descriptor = Arc::new(descriptor);
        let old_status = state.collections.get(&id).map(|view| view.descriptor.status);
        self.purger.update_dropped_count(
            old_status == Some(CollectionStatus::Dropped),
            status == CollectionStatus::Dropped,
        );
        if status == CollectionStatus::Purged
            && old_status.is_some_and(|old_status| old_status != CollectionStatus::Purged)
        {
            self.purger.queue_replicated_purge(self, id);
        }
        let needs_expiry = CollectionDescriptor::needs_expiry;
        let was_expiring =
            state.collections.get(&id).is_some_and(|view| needs_expiry(&view.descriptor));
        self.expiry.update_expiring_collection_count(was_expiring, needs_expiry(&descriptor));
        // Update an open collection, or open a new one.
        let old_descriptor = state.collections.get(&id).map(|view| view.descriptor.clone());
        match state.collections.get_mut(&id) {
            Some(view) => {
                if state.ids_by_name.get(&view.descriptor.name) == Some(&id) {
                    // A newer collection can have the name, for example when a dropped one is purged.
                    state.ids_by_name.remove(&view.descriptor.name);
                }
                view.collection.ledger.set_compression(descriptor.settings.compression);
                self.apply_indexes(&view.collection, &descriptor)?;
                apply_schema(&view.collection, Some(&view.descriptor), &descriptor)?;
                view.descriptor = descriptor.clone();
            }
            None => {
                let (durable_position, signed_tree_head) = self.recovery.take_durable_state(id);
                let position =
                    self.recovery.end_of_ledger(&self.env, id, &descriptor, durable_position)?;
                let collection = OpenCollection::new(&self.env, id, &descriptor.settings, position);
                if let Some(stored_counters) = self.sealer.statistics.counters(id) {
                    collection.operation_counters.restore(&stored_counters);
                }
                apply_schema(&collection, None, &descriptor)?;
                self.recovery.load_collection(self, &collection, &descriptor)?;
                debug_assert!(
                    status.is_data_deleted() || collection.tables.load().memtables().len() == 1
                );
                apply_index_settings(&collection.indexes.load(), &descriptor)?;
                if position != durable_position && !self.env.read_only {
                    collection.ledger.mark_unsynced(&durable_position)?;
                    self.sealer.mark_ledgers_dirty([id]);
                }
                let progress = *collection.progress.lock();
                let erased_key_count = collection.erasures.load().keys;
                if !collection.pending_removals.lock().is_empty() {
                    self.removal_queue.schedule(&self.env, id);
                }
                let view = CollectionView {
                    collection: Arc::new(collection),
                    descriptor: descriptor.clone(),
                    last_signed_checkpoint: signed_tree_head,
                    end_seq: progress.next_seq,
                    is_historical: false,
                    shows_all_revisions: false,
                    mismatch_tracker: None,
                    expiry_cutoff: None,
                    key_count: progress.key_count,
                    erased_key_count,
                    record_count: progress.record_count,
                    body_bytes: progress.body_bytes,
                };
                state.collections.insert(id, view);
            }
        }
        if let Some(view) = state.collections.get(&id) {
            // Readers that have begun can finish while a collection leaves.
            let is_gone = matches!(
                status,
                CollectionStatus::Dropped | CollectionStatus::Purged | CollectionStatus::Moved
            );
            view.collection.is_moved.store(status == CollectionStatus::Moved, Ordering::Release);
            view.collection.is_dropped.store(is_gone, Ordering::Release);
        }
        if status == CollectionStatus::Live {
            state.ids_by_name.insert(descriptor.name.clone(), id);
        }
        if let Some(view) = state.collections.get(&id) {
            self.table_workers.queue_index_builds(&self.env, &view.collection, &descriptor);
            for kind in DERIVED_KINDS {
                kind.on_descriptor(
                    &self.env,
                    &view.collection,
                    old_descriptor.as_deref(),
                    &descriptor,
                );
            }
        }
        // This also wakes the thread that deletes a collection that has moved.
        self.toml_renderer.mark_stale(&self.env, id);
        Ok(())
    }

    /// Makes the maintained indexes match the descriptor. New indexes start empty. Indexes that are no longer
    /// maintained are handed to the table workers for removal.
    fn apply_indexes(
        &self,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
    ) -> Result<()> {
        let current_indexes = collection.indexes.load_full();
        let mut new_indexes = Vec::new();
        for definition in descriptor.indexes.iter().filter(|index| index.accepts_new_entries()) {
            new_indexes.push(
                match current_indexes.iter().find(|index| index.id == definition.id) {
                    Some(index) => index.clone(),
                    None => self.recovery.open_index(&self.env, collection, definition)?,
                },
            );
        }
        for index in current_indexes.iter() {
            if !new_indexes.iter().any(|retained| retained.id == index.id) {
                self.table_workers.add_dropped_index(collection.id, index.clone());
            }
        }
        // This precedes the store of the new list, by which writers detect the change.
        apply_index_settings(&new_indexes, descriptor)?;
        collection.indexes.store(Arc::new(new_indexes));
        Ok(())
    }
}

/// Hides the records of a part that arrive from another group without their documents. Their block then gets only
/// their commitments. The leaves that have erased them arrive later.
#[cold]
fn hide_erased(collection: &OpenCollection, part: &BatchPart) {
    let erased =
        part.record_slots.iter().zip(part.first_seq..).filter(|(slot, _)| slot.is_erased());
    collection.ledger.hide_records(&Positions::from_runs(erased.map(|(_, seq)| (seq, seq))));
}

/// Gives provable indexes the definitions of their maps. If a follower owns the collection, lets
/// its indexes accept values that exceed their limits.
fn apply_index_settings(
    indexes: &[Arc<SecondaryIndex>],
    descriptor: &CollectionDescriptor,
) -> Result<()> {
    for definition in &descriptor.indexes {
        if let Some(index) = indexes.iter().find(|index| index.id == definition.id) {
            index.map_definition.store(definition.map_definition()?.map(Arc::new));
            index
                .accepts_oversized_values
                .store(descriptor.follower_journal.is_some(), Ordering::Release);
        }
    }
    Ok(())
}

/// Compiles the schema of a new descriptor if it differs from the previous one.
fn apply_schema(
    collection: &OpenCollection,
    old_descriptor: Option<&CollectionDescriptor>,
    descriptor: &CollectionDescriptor,
) -> Result<()> {
    if old_descriptor.is_some_and(|old_descriptor| old_descriptor.schema == descriptor.schema) {
        return Ok(());
    }
    let compiled = match &descriptor.schema {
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
fn add_part_to_indexes(
    indexes: &[Arc<SecondaryIndex>],
    part: &mut BatchPart,
    payload: &bytes::Bytes,
) -> Result<()> {
    let sinks: Vec<_> = indexes.iter().map(IndexSink::for_active_memtable).collect();
    let precomputed_keys = std::mem::take(&mut part.index_keys);
    let keys_of = |slot_index: usize| precomputed_keys.get(slot_index).and_then(Option::as_ref);
    let records = part.record_slots.iter().zip(part.first_seq..).enumerate();
    let records =
        records.filter(|(_, (slot, _))| slot.kind == LeafKind::Record && !slot.is_erased());
    for (_, (slot, seq)) in records.clone().filter(|(slot_index, _)| keys_of(*slot_index).is_none())
    {
        index_recovered_record(&sinks, seq, &slot.document_bytes(payload), slot.actor(payload))?;
    }
    for IndexSink { index, memtable, first_seq } in &sinks {
        let keys = records.clone().filter(|(_, (_, seq))| seq >= first_seq);
        let keys = keys.filter_map(|(slot_index, (_, seq))| {
            let (_, keys) = keys_of(slot_index)?.iter().find(|(id, _)| *id == index.id)?;
            Some((keys, seq))
        });
        SecondaryIndex::insert_all(memtable, part.record_slots.len(), keys.clone());
        index.add_notations(keys.flat_map(|(keys, _)| &keys.keys).map(Vec::as_slice));
    }
    Ok(())
}

fn gap_error(id: CollectionId, found: u64, expected: u64) -> Error {
    Error::new(
        Code::Corrupt,
        format!("collection {id}: gap in the log: expected leaf {expected}, found {found}"),
    )
}
