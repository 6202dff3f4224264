//! Removes the entries of erased records from the tables of indexes, and from those of personal keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::document::Document;
use crate::error::{Code, Result};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::Cancellation;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::lsm::{CompactionJob, Table};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::background::flush_and_compaction::run_compaction_job;
use crate::shard::open_collection::OpenCollection;
use crate::shard::secondary_index::{ARRAY_MARKER_KEY, SecondaryIndex, index_keys_of_record};
use crate::shard::state::CollectionView;

/// A table that contains entries of erased records.
struct AffectedTable {
    /// `None` if the table maps personal keys.
    index: Option<Arc<SecondaryIndex>>,
    level: u8,
    table_number: u32,
}

/// Writes the tables again that contain entries of the records `erased_seqs`: those of indexes, and those of personal keys.
/// Returns false if this has to wait for other work.
pub(in crate::shard) fn remove_erased_table_entries(
    shard: &Shard,
    view: &CollectionView,
    erased_seqs: &Positions,
    cancel: &dyn Cancellation,
) -> Result<bool> {
    let collection = &view.collection;
    let indexes = collection.indexes.load_full();
    if indexes.is_empty() && !collection.has_personal_keys || seeded_bug!("index_keeps_erased") {
        return Ok(true);
    }
    // A flush or a build step that began before the erasure can still add entries.
    let is_building = indexes.iter().any(|index| index.build_lock.try_lock().is_none());
    if is_building || collection.flush_queue.lock().is_running {
        return Ok(false);
    }
    loop {
        // If keys are lost, damaged tables cannot be rebuilt, and waiting for that would not end.
        collection.check_no_lost_keys()?;
        // Indexes may have been dropped since the last iteration.
        let indexes = collection.indexes.load_full();
        let affected = match find_affected_tables(collection, &indexes, erased_seqs, cancel) {
            // A table is damaged. It is rebuilt without the entries.
            Err(error) if error.code() == Code::Corrupt => {
                shard.repair_queue.queue_table_rebuild(&shard.env, collection);
                return Ok(false);
            }
            affected => affected?,
        };
        if affected.is_empty() {
            return Ok(true);
        }
        for AffectedTable { index, level, table_number } in affected {
            // Reserve the table, so that no compaction takes it meanwhile.
            let mut lsm_state = collection.lsm_state.lock();
            if lsm_state.has_damaged_tables || !lsm_state.compacting_tables.insert(table_number) {
                return Ok(false);
            }
            drop(lsm_state);
            // A compaction may have replaced or moved the table since it was found.
            let tables =
                index.as_ref().map_or(&collection.tables, |index| &index.tables).load_full();
            let mut level_tables = tables.level(usize::from(level)).iter();
            if !level_tables.any(|table| table.meta().number == table_number) {
                collection.lsm_state.lock().compacting_tables.remove(&table_number);
                continue;
            }
            drop(tables);
            // Compact the table into its own level, which drops the erased entries.
            let job = CompactionJob {
                input_level: level,
                output_level: level,
                inputs: vec![table_number],
                is_trivial_move: false,
            };
            let compaction_result =
                run_compaction_job(&shard.env, view, index.as_deref(), &job, cancel);
            collection.lsm_state.lock().compacting_tables.remove(&table_number);
            match compaction_result {
                // The tables are rebuilt from the ledger, where the documents are hidden.
                Err(error) if error.code() == Code::Corrupt => {
                    shard.repair_queue.queue_table_rebuild(&shard.env, collection);
                    return Ok(false);
                }
                compaction_result => compaction_result?,
            }
            shard.env.worker_health.record_progress();
        }
    }
}

/// Finds the tables that contain entries of the records `erased_seqs`, each with its level, and its index unless it maps
/// personal keys.
fn find_affected_tables(
    collection: &OpenCollection,
    indexes: &[Arc<SecondaryIndex>],
    erased_seqs: &Positions,
    cancel: &dyn Cancellation,
) -> Result<Vec<AffectedTable>> {
    let mut table_sets: Vec<_> = indexes.iter().map(|index| index.tables.load_full()).collect();
    table_sets.push(collection.tables.load_full());
    let mut affected = BTreeSet::new();
    // The documents of erased records are hidden from all other readers, but the files still have them.
    let mut reader = collection.ledger.reader_with_hidden();
    // Archived records whose documents cannot be read. Another replica may have removed them before this one has used
    // them.
    let archived_end_seq = collection.ledger.archived_end_seq()?;
    let mut unreadable_seqs = Positions::default();
    // Compute the keys of each record from its document, and look them up in all tables.
    for seq in erased_seqs.iter() {
        cancel.check()?;
        if unreadable_seqs.contains(seq) {
            continue;
        }
        let leaf = match reader.read(seq) {
            Err(error) if seq < archived_end_seq && error.code() != Code::StorageFailed => {
                // The search is slow, so it is not repeated during an outage.
                collection.ledger.check_archive_reachable(seq)?;
                unreadable_seqs.add(&erased_seqs.restricted_to(seq, archived_end_seq));
                reader = collection.ledger.reader_with_hidden();
                continue;
            }
            Ok(Some(StoredLeaf { body_slot: LedgerBodySlot::Erased(_), .. }))
                if seq < archived_end_seq =>
            {
                unreadable_seqs.push_last(seq);
                continue;
            }
            // The entries of a damaged document cannot be found.
            Err(error) if error.code() == Code::Corrupt => continue,
            leaf => leaf?,
        };
        let Some(StoredLeaf { key, actor, body_slot: LedgerBodySlot::Live { body, .. }, .. }) =
            leaf
        else {
            continue;
        };
        // A record without valid index keys has no entries in indexes.
        let document = Document::from_trusted(body);
        let keys_by_index =
            index_keys_of_record(indexes, seq, &document, actor.as_deref()).unwrap_or_default();
        let mut entries: Vec<(usize, &[u8])> = Vec::new();
        for (set_index, (_, keys)) in keys_by_index.iter().enumerate() {
            entries.extend(keys.keys.iter().map(|key| (set_index, &key[..])));
        }
        if let Some(key) = key.as_deref().filter(|_| collection.has_personal_keys) {
            entries.push((indexes.len(), key));
        }
        for (set_index, key) in entries {
            for level in 0..table_sets[set_index].level_count() {
                for table in table_sets[set_index].level(level) {
                    let table_key = (set_index, level as u8, table.meta().number);
                    if !affected.contains(&table_key) && table.has_entry(key, seq)? {
                        affected.insert(table_key);
                    }
                }
            }
        }
    }
    // The keys of the unreadable records are unknown, and so are all keys in an outdated index. So scan the tables for
    // their sequence numbers.
    let searched_set_count = table_sets.len() - usize::from(!collection.has_personal_keys);
    for (set_index, set) in table_sets.iter().enumerate().take(searched_set_count) {
        let is_outdated = indexes.get(set_index).is_some_and(|index| index.is_outdated());
        let seqs = if is_outdated { erased_seqs } else { &unreadable_seqs };
        if seqs.is_empty() {
            continue;
        }
        for level in 0..set.level_count() {
            for table in set.level(level) {
                if has_any_entry(table, seqs, cancel)? {
                    affected.insert((set_index, level as u8, table.meta().number));
                }
            }
        }
    }
    let affected = affected.into_iter();
    Ok(affected
        .map(|(set_index, level, table_number)| AffectedTable {
            index: indexes.get(set_index).cloned(),
            level,
            table_number,
        })
        .collect())
}

/// Whether a table has an entry of one of the `seqs`. This reads all of it.
fn has_any_entry(table: &Arc<Table>, seqs: &Positions, cancel: &dyn Cancellation) -> Result<bool> {
    let meta = table.meta();
    let mut is_found = false;
    if seqs.overlaps(meta.min_seq, meta.max_seq + 1) {
        cancel.check()?;
        table.verify(&mut |entry| {
            is_found |= seqs.contains(entry.seq) && entry.key != ARRAY_MARKER_KEY;
            Ok(())
        })?;
    }
    Ok(is_found)
}
