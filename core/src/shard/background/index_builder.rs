//! Building an index over existing records while the collection is in use.
//!
//! One step reads a range of old records from the ledger, writes their index entries as tables, and stores these
//! tables and `backfilled_end_seq` in the manifest. So a crash loses at most one step, and no entry is added twice. After the
//! last step, a unique index is searched for duplicates. The result is logged: `ready`, or `failed` with the offending
//! keys.
//!
//! New records are added to the memtable of the index when they are applied. They are checked for duplicates only
//! against the part of the index that exists by then. The search after the last step finds duplicates that this check
//! misses.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use crate::collection::index::IndexState;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::document::Value;
use crate::error::{Code, Error, Result, Violation};
use crate::host::cancel::Cancellation;
use crate::host::sync::atomic::Ordering;
use crate::lsm::MemTable;
use crate::query::index_key::OVERSIZED_VALUES_KEY;
use crate::shard::Shard;
use crate::shard::background::flush_and_compaction::{open_tables, write_index_memtable};
use crate::shard::background::job_scope::JobScope;
use crate::shard::background::table_workers::TableWorkers;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::derived_files::{DerivedFiles, DerivedTables};
use crate::shard::environment::{Durability, ShardEnv};
use crate::shard::open_collection::OpenCollection;
use crate::shard::secondary_index::{
    SecondaryIndex, check_unique_values_comparable, index_keys_of_record,
};
use crate::shard::state::CollectionView;

/// Number of records between two checks of the cancel flag.
const CANCEL_CHECK_RECORDS: u64 = 1024;
/// Number of offending keys that a failed index reports.
const VIOLATIONS_MAX: usize = 10;
/// One step may use `1 / STEP_MEMORY_DIVISOR` of the memtable memory.
const STEP_MEMORY_DIVISOR: u64 = 4;

/// Result of a step.
enum BuildProgress {
    /// There are more old records to index.
    More,
    /// All old records are in the index.
    Complete,
    /// A record cannot be indexed.
    Rejected(Violation),
}

/// Queue of indexes that need another build step, and the collections of the steps in progress.
/// The mutex `TableWorkers::index_builds` guards it.
#[derive(Debug, Default)]
pub(in crate::shard) struct IndexBuildQueue {
    /// The collection and the id of each index. A worker removes an entry for one step, and adds it
    /// again if work is left.
    pub waiting: VecDeque<(CollectionId, u32)>,
    /// One element for each step in progress, so a collection can occur twice.
    running: Vec<CollectionId>,
}

impl IndexBuildQueue {
    fn begin_step(&mut self, position: usize) -> Option<(CollectionId, u32)> {
        let next = self.waiting.remove(position)?;
        self.running.push(next.0);
        Some(next)
    }

    fn end_step(&mut self, id: CollectionId) {
        if let Some(position) = self.running.iter().position(|running| *running == id) {
            self.running.swap_remove(position);
        }
    }

    /// Whether an index of the collection is being built now.
    pub fn is_running(&self, id: CollectionId) -> bool {
        self.running.contains(&id)
    }

    /// Whether no index is waiting or being built.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }
}

impl TableWorkers {
    /// Runs one step of building an index. Returns false if there was nothing to do, or if a follower has to wait for
    /// the leader.
    pub fn run_index_build_step(
        &self,
        shard: &Shard,
        scope: JobScope,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let Some((id, index_id)) = self.next_build(shard, scope) else { return Ok(false) };
        let result = self.build_index(shard, id, index_id, cancel);
        self.index_builds.lock().end_step(id);
        shard.env.progress_signal.notify();
        result
    }

    /// Returns the next index to work on. Returns `None` while too many of its tables are not merged, because more
    /// tables would make writers wait.
    fn next_build(&self, shard: &Shard, scope: JobScope) -> Option<(CollectionId, u32)> {
        if scope.is_archive_backing_off(&shard.env) {
            return None;
        }
        let mut builds = self.index_builds.lock();
        let position =
            builds.waiting.iter().position(|(id, _)| scope.includes_collection_id(shard, *id))?;
        let (id, _) = &builds.waiting[position];
        let state = shard.current_state();
        let needs_compaction = state
            .live_view(*id)
            .is_some_and(|view| shard.env.should_pause_index_build(&view.collection));
        if needs_compaction {
            self.queue_compaction(*id);
            return None;
        }
        builds.begin_step(position)
    }

    fn build_index(
        &self,
        shard: &Shard,
        id: CollectionId,
        index_id: u32,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let state = shard.snapshot();
        let Some(view) = state.live_view(id) else { return Ok(true) };
        let Some(index) = view.collection.index(index_id) else { return Ok(true) };
        // Another operation on the collection may have queued the index again while a worker builds it. That worker
        // queues the index itself for the next step.
        let Some(build_guard) = index.build_lock.try_lock() else { return Ok(true) };
        if index.is_damaged() {
            self.mark_damaged_indexes_failed(shard, &view.collection)?;
            return Ok(true);
        }
        let step_result = if index.is_complete() {
            Ok(BuildProgress::Complete)
        } else {
            (shard.env.check_reserve_unused())
                .and_then(|()| self.build_step(shard, view, &index, cancel))
        };
        let finish_result = match step_result {
            Ok(BuildProgress::Complete) => Some(self.finish_build(shard, id, &index, cancel)),
            _ => None,
        };
        // Release the lock before the index is queued. Otherwise a worker could take the index from the queue, fail to
        // get the lock, and leave the index without a queue entry.
        drop(build_guard);
        let requeue = || self.index_builds.lock().waiting.push_back((id, index_id));
        match (step_result, finish_result) {
            (Ok(BuildProgress::More), _) => requeue(),
            (_, Some(Err(error))) | (Err(error), _) => {
                requeue();
                match error.code() {
                    Code::Unavailable => {}
                    Code::Corrupt => {
                        self.repair_or_fail_damaged_build(shard, view, &index, &error)?
                    }
                    Code::NotLeader | Code::Timeout if shard.is_replica() => return Ok(false),
                    _ => return Err(error),
                }
            }
            // When a prepared transaction ends, the index is queued, but not if that happened during this step.
            (_, Some(Ok(false)))
                if shard.current_state().two_phase.any_prepared_in(id).is_none() =>
            {
                requeue()
            }
            (Ok(BuildProgress::Rejected(violation)), _) => {
                self.fail_index(shard, id, index_id, vec![violation])?
            }
            (Ok(BuildProgress::Complete), _) => {}
        }
        self.queue_compaction(id);
        shard.env.work_signal.notify();
        Ok(true)
    }

    fn build_step(
        &self,
        shard: &Shard,
        view: &CollectionView,
        index: &Arc<SecondaryIndex>,
        cancel: &dyn Cancellation,
    ) -> Result<BuildProgress> {
        let collection = &view.collection;
        // The old records must be durable in the ledger before a table refers to them.
        if collection.ledger.position().end_seq < index.backfill_end_seq {
            shard.seal(collection.id)?;
            shard.write_sealed_blocks()?;
        }
        shard.sealer.ensure_durable(shard.context(), collection.id, index.backfill_end_seq)?;
        // Collect index entries until the memory of one step is full.
        let from_seq = index.backfilled_end_seq.load(Ordering::Acquire);
        let memtable = Arc::new(MemTable::new());
        let bytes_max = shard.env.tuning.memtable_bytes_max() / STEP_MEMORY_DIVISOR;
        let indexes = std::slice::from_ref(index);
        let is_first_build = !was_ready(view, index);
        let mut built_seq = index.backfill_end_seq;
        for (count, leaf) in (1u64..).zip(collection.ledger.iter(from_seq)) {
            let leaf = leaf?;
            if leaf.seq >= index.backfill_end_seq {
                break;
            }
            if memtable.bytes() >= bytes_max {
                built_seq = leaf.seq;
                break;
            }
            if count.is_multiple_of(CANCEL_CHECK_RECORDS) {
                report_progress(&shard.env, cancel)?;
            }
            let Some(document) = leaf.record_document() else { continue };
            let keys = index_keys_of_record(indexes, leaf.seq, &document, leaf.actor.as_deref())
                .and_then(|keys| {
                    if is_first_build {
                        check_unique_values_comparable(indexes, &document, &keys).map(|()| keys)
                    } else {
                        Ok(keys)
                    }
                });
            match keys {
                Ok(keys) => SecondaryIndex::insert(&memtable, &keys[0].1, leaf.seq),
                Err(error) => {
                    return Ok(BuildProgress::Rejected(record_violation(
                        &collection.non_personal_label(leaf.seq)?,
                        &error,
                    )));
                }
            }
        }
        publish_step(shard, view, index, &memtable, built_seq)?;
        Ok(if built_seq < index.backfill_end_seq {
            BuildProgress::More
        } else {
            BuildProgress::Complete
        })
    }

    /// Called if an index cannot be built because of damage. Tables are rebuilt first, and so is a wrong byte in the
    /// ledger. Otherwise the index fails. All other work continues.
    fn repair_or_fail_damaged_build(
        &self,
        shard: &Shard,
        view: &CollectionView,
        index: &SecondaryIndex,
        error: &Error,
    ) -> Result<()> {
        let collection = &view.collection;
        let file = error.file_and_offset().map(|(file, _)| file);
        if file.is_some_and(|file| DerivedTables.owns_file(collection, file)) {
            shard.repair_queue.queue_table_rebuild(&shard.env, collection);
        } else if !collection.ledger.try_repair_damage(error)? {
            self.index_builds
                .lock()
                .waiting
                .retain(|waiting| *waiting != (collection.id, index.id));
            let found = error.to_string();
            let violation =
                Violation { path: index.field_names(), rule: "corrupt".to_owned(), found };
            self.fail_index(shard, collection.id, index.id, vec![violation])?;
        }
        Ok(())
    }

    /// Called when all records are in the index. Searches a unique index for duplicates and logs the result. Returns
    /// false while a transaction is prepared in the collection, because its records are not visible yet and may add
    /// duplicates.
    fn finish_build(
        &self,
        shard: &Shard,
        id: CollectionId,
        index: &SecondaryIndex,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let collection = shard.collection(id)?;
        // Wait for all writers that were checked against the incomplete index. Later writers are checked against the
        // complete one.
        drop(collection.collection_lock.write());
        let state = shard.snapshot();
        let Some(view) = state.live_view(id) else { return Ok(true) };
        if index.is_unique && state.two_phase.any_prepared_in(id).is_some() {
            return Ok(false);
        }
        let duplicates = if index.is_unique {
            find_duplicates(&shard.env, view, index, cancel)?
        } else {
            Vec::new()
        };
        if duplicates.is_empty() {
            set_index_state(shard, id, index.id, IndexState::Ready)?
        } else {
            self.fail_index(shard, id, index.id, duplicates)?
        }
        Ok(true)
    }

    fn fail_index(
        &self,
        shard: &Shard,
        id: CollectionId,
        index_id: u32,
        violations: Vec<Violation>,
    ) -> Result<()> {
        set_index_state(shard, id, index_id, IndexState::Failed(violations))?;
        self.delete_index_tables(shard, id, index_id)
    }

    /// Marks damaged indexes as failed. Must run before a manifest is stored that would cover the missing records.
    pub(in crate::shard) fn mark_damaged_indexes_failed(
        &self,
        shard: &Shard,
        collection: &OpenCollection,
    ) -> Result<()> {
        let indexes = collection.indexes.load_full();
        for index in indexes.iter().filter(|index| index.is_damaged()) {
            let found = "records of this index are damaged; run verify".to_owned();
            let violation =
                Violation { path: index.field_names(), rule: "corrupt".to_owned(), found };
            self.fail_index(shard, collection.id, index.id, vec![violation])?;
        }
        Ok(())
    }

    /// Deletes the tables of one index that the leader has dropped. Returns false if there is none. No erasure reaches
    /// such tables, so they must not stay until the next opening.
    pub fn delete_dropped_index(&self, shard: &Shard) -> Result<bool> {
        if !shard.is_replica() || shard.recovery.is_replaying() {
            return Ok(false);
        }
        for (id, index_id) in self.dropped_index_ids() {
            let state = shard.snapshot();
            match state
                .collections
                .get(&id)
                .filter(|view| view.descriptor.status != CollectionStatus::Moved)
            {
                // The entry that drops it is still being applied.
                Some(view) if view.collection.index(index_id).is_some() => continue,
                Some(_) => self.delete_index_tables(shard, id, index_id)?,
                // The whole folder of the collection is deleted.
                None => drop(self.take_dropped_index(id, index_id)),
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Removes an index that is no longer maintained from the manifest, and deletes its tables.
    pub fn delete_index_tables(
        &self,
        shard: &Shard,
        id: CollectionId,
        index_id: u32,
    ) -> Result<()> {
        let collection = shard.collection(id)?;
        sync_admin_ops(shard)?;
        let mut lsm_state = collection.lsm_state.lock();
        if collection.index(index_id).is_some() {
            return Ok(());
        }
        let mut manifest = lsm_state.manifest.clone();
        manifest.indexes.retain(|index| index.id != index_id);
        if manifest != lsm_state.manifest {
            collection.store_manifest(&shard.env, &manifest)?;
            lsm_state.manifest = manifest;
        }
        if let Some(index) = self.take_dropped_index(id, index_id) {
            index.tables.load().tables().for_each(|table| table.mark_obsolete());
        }
        Ok(())
    }

    /// Queues every index of the collection that is incomplete or not marked as ready yet.
    pub(in crate::shard) fn queue_index_builds(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        descriptor: &CollectionDescriptor,
    ) {
        if env.read_only || descriptor.status != CollectionStatus::Live {
            return;
        }
        let mut builds = self.index_builds.lock();
        for index in descriptor.indexes.iter().filter(|index| index.accepts_new_entries()) {
            let is_complete =
                collection.index(index.id).is_some_and(|open_index| open_index.is_complete());
            let entry = (collection.id, index.id);
            if (!is_complete || index.state == IndexState::Building)
                && !builds.waiting.contains(&entry)
            {
                builds.waiting.push_back(entry);
            }
        }
    }
}

/// Whether the index is built again, because its tables were lost.
fn was_ready(view: &CollectionView, index: &SecondaryIndex) -> bool {
    view.descriptor
        .indexes
        .iter()
        .any(|definition| definition.id == index.id && definition.is_ready())
}

/// Whether the record at `seq` has nested values that earlier versions did not index.
fn has_values_unindexed_by_legacy(
    view: &CollectionView,
    index: &SecondaryIndex,
    seq: u64,
) -> Result<bool> {
    let Some(document) = view.collection.read(seq)?.record_document() else { return Ok(false) };
    let object = document.try_to_object()?;
    Ok(index.fields.keys(&object)?.has_array_element_values
        || index.fields.differs_from_legacy(&object))
}

/// The reason why an index failed. The system collection stores it for ever.
fn record_violation(record_label: &str, error: &Error) -> Violation {
    Violation {
        path: error.errors().first().map(|error| error.path.clone()).unwrap_or_default(),
        rule: error.code().as_str().to_owned(),
        found: format!("record {record_label}: {}", error.detail()),
    }
}

/// Reports progress to waiting callers. Fails if the workers have to stop.
fn report_progress(env: &ShardEnv, cancel: &dyn Cancellation) -> Result<()> {
    env.worker_health.record_progress();
    cancel.check()
}

/// Writes the entries of one step as tables and adds these tables to the manifest.
fn publish_step(
    shard: &Shard,
    view: &CollectionView,
    index: &SecondaryIndex,
    memtable: &Arc<MemTable>,
    built_seq: u64,
) -> Result<()> {
    let collection = &view.collection;
    let metas = if memtable.is_empty() {
        Vec::new()
    } else {
        write_index_memtable(&shard.env, view, index, memtable)?
    };
    let tables = open_tables(&shard.env, &index.files, &metas);
    sync_admin_ops(shard)?;
    let mut lsm_state = collection.lsm_state.lock();
    if collection.index(index.id).is_none() {
        tables.iter().for_each(|table| table.mark_obsolete());
        return Ok(());
    }
    let mut manifest = lsm_state.manifest.clone();
    let entry = index.manifest_entry(&mut manifest);
    entry.built_end_seq = built_seq;
    entry.tables.extend(metas);
    collection.ensure_folder(&shard.env)?;
    collection.store_manifest_or_discard(&shard.env, &manifest, || {
        tables.iter().for_each(|table| table.mark_obsolete());
    })?;
    lsm_state.manifest = manifest;
    collection.replace_tables(&index.tables, |set| Ok(set.with_backfilled(tables)))?;
    index.backfilled_end_seq.store(built_seq, Ordering::Release);
    Ok(())
}

/// Returns newest revisions that have the same values in a unique index.
fn find_duplicates(
    env: &ShardEnv,
    view: &CollectionView,
    index: &SecondaryIndex,
    cancel: &dyn Cancellation,
) -> Result<Vec<Violation>> {
    let collection = &view.collection;
    let has_revisions = view.descriptor.settings.revisions;
    let tables = index.tables.load_full();
    // Earlier versions accepted duplicates of nested values that they did not index. These must not make a ready index
    // fail.
    let tolerates_legacy_duplicates = index.fields.has_nested_paths() && was_ready(view, index);
    let mut duplicates = Vec::new();
    let mut current_key = Vec::new();
    let mut previous_seq = None;
    let entries = tables.scan(Bound::Unbounded, Bound::Unbounded, view.end_seq, false);
    for (count, entry) in (1u64..).zip(entries) {
        let entry = entry?;
        if count.is_multiple_of(CANCEL_CHECK_RECORDS) {
            report_progress(env, cancel)?;
        }
        // The array marker is a key that belongs to no record. It says that an indexed field has had an array.
        if SecondaryIndex::is_array_marker(&entry.key) || entry.key == OVERSIZED_VALUES_KEY {
            continue;
        }
        if entry.key != current_key {
            current_key.clone_from(&entry.key);
            previous_seq = None;
        }
        if collection.is_erased(entry.seq)
            || has_revisions && !collection.is_newest_revision(entry.seq, view.end_seq)?
        {
            continue;
        }
        let Some(first_seq) = previous_seq.replace(entry.seq) else { continue };
        if tolerates_legacy_duplicates
            && (has_values_unindexed_by_legacy(view, index, first_seq)?
                || has_values_unindexed_by_legacy(view, index, entry.seq)?)
        {
            continue;
        }
        let first = collection.non_personal_label(first_seq)?;
        let second = collection.non_personal_label(entry.seq)?;
        duplicates.push(Violation {
            path: index.field_names(),
            rule: "unique".to_owned(),
            found: format!(
                "records {first} and {second} have the same values{}",
                advice_on_missing_fields(index, &entry.key)
            ),
        });
        if duplicates.len() >= VIOLATIONS_MAX {
            break;
        }
    }
    Ok(duplicates)
}

/// The end of the message about a duplicate `key`, if the key has null for a field. Otherwise it is empty.
fn advice_on_missing_fields(index: &SecondaryIndex, key: &[u8]) -> String {
    let values = index.fields.decode(key).unwrap_or_default();
    let fields = index.fields.fields();
    let missing: Vec<String> = std::iter::zip(fields, &values)
        .filter(|(_, value)| matches!(value, Value::Null))
        .map(|(field, _)| field.target.to_string())
        .collect();
    let advice = match missing.len() {
        0 => return String::new(),
        count if count < fields.len() => "`sparse` leaves out only records that lack all fields",
        _ if index.is_sparse => return String::new(),
        _ => "make the index `sparse` to leave out such records",
    };
    format!("; both lack {} or have null there; {advice}", missing.join(" and "))
}

fn set_index_state(
    shard: &Shard,
    id: CollectionId,
    index_id: u32,
    new_state: IndexState,
) -> Result<()> {
    let admin_op = AdminOp::begin(shard)?;
    let state = shard.snapshot();
    let Some(view) = state.live_view(id) else { return Ok(()) };
    let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
    let Some(index) = descriptor.indexes.iter_mut().find(|index| index.id == index_id) else {
        return Ok(());
    };
    // A ready index that had to be built again may turn out to contain duplicates.
    let is_failing = matches!(new_state, IndexState::Failed(_)) && index.accepts_new_entries();
    if index.state != IndexState::Building && !is_failing {
        return Ok(());
    }
    index.state = new_state;
    admin_op.commit_descriptor(&descriptor, None)
}

/// Syncs the log if writes are not synced anyway. A manifest must not depend on a logged operation that a power
/// loss could undo.
fn sync_admin_ops(shard: &Shard) -> Result<()> {
    match shard.env.durability {
        Durability::Sync => Ok(()),
        _ => shard.sealer.sync_wal_now(shard.context()),
    }
}
