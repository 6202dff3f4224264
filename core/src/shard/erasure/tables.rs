//! Removes the entries of erased records from the tables of indexes, and from those of personal keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::document::Document;
use crate::error::{Code, Result};
use crate::host::bugs::bug;
use crate::host::cancel::Cancel;
use crate::ledger::{Slot, StoredLeaf};
use crate::lsm::{Job, Table};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::background::flusher::compact;
use crate::shard::index::{ARRAY_MARK, Index, record_keys};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;

/// A table that contains entries of erased records.
struct FoundTable {
    /// `None` if the table maps personal keys.
    index: Option<Arc<Index>>,
    level: u8,
    number: u32,
}

/// Writes the tables again that contain entries of the records `erased`: those of indexes, and those of personal keys.
/// Returns false if this has to wait for other work.
pub(in crate::shard) fn clean_tables(
    shard: &Shard,
    view: &View,
    due: &Positions,
    cancel: &dyn Cancel,
) -> Result<bool> {
    let collection = &view.collection;
    let indexes = collection.indexes.load_full();
    if indexes.is_empty() && !collection.has_personal_keys || bug!("index_keeps_erased") {
        return Ok(true);
    }
    // A flush or a build step that began before the erasure can still add entries.
    let is_building = indexes.iter().any(|index| index.building.try_lock().is_none());
    if is_building || collection.flushing.lock().running {
        return Ok(false);
    }
    loop {
        // If keys are lost, damaged tables cannot be rebuilt, and waiting for that would not end.
        collection.check_keys()?;
        // Indexes may have been dropped since the last iteration.
        let indexes = collection.indexes.load_full();
        let found = match tables_with(collection, &indexes, due, cancel) {
            // A table is damaged. It is rebuilt without the entries.
            Err(error) if error.code() == Code::Corrupt => {
                shard.heals.note_tables(&shard.env, collection);
                return Ok(false);
            }
            found => found?,
        };
        if found.is_empty() {
            return Ok(true);
        }
        for FoundTable { index, level, number } in found {
            // Reserve the table, so that no compaction takes it meanwhile.
            let mut work = collection.table_work.lock();
            if work.are_damaged || !work.busy.insert(number) {
                return Ok(false);
            }
            drop(work);
            // A compaction may have replaced or moved the table since it was found.
            let tables =
                index.as_ref().map_or(&collection.tables, |index| &index.tables).load_full();
            let mut on_level = tables.level(usize::from(level)).iter();
            if !on_level.any(|table| table.meta().number == number) {
                collection.table_work.lock().busy.remove(&number);
                continue;
            }
            drop(tables);
            // Compact the table into its own level, which drops the erased entries.
            let job = Job {
                level_from: level,
                level_to: level,
                inputs: vec![number],
                trivial_move: false,
            };
            let cleaned = compact(&shard.env, view, index.as_deref(), &job, cancel);
            collection.table_work.lock().busy.remove(&number);
            match cleaned {
                // The tables are rebuilt from the ledger, where the documents are hidden.
                Err(error) if error.code() == Code::Corrupt => {
                    shard.heals.note_tables(&shard.env, collection);
                    return Ok(false);
                }
                cleaned => cleaned?,
            }
            shard.env.workers.advance();
        }
    }
}

/// Finds the tables that contain entries of the records `erased`, each with its level, and its index unless it maps
/// personal keys.
fn tables_with(
    collection: &OpenCollection,
    indexes: &[Arc<Index>],
    due: &Positions,
    cancel: &dyn Cancel,
) -> Result<Vec<FoundTable>> {
    let mut sets: Vec<_> = indexes.iter().map(|index| index.tables.load_full()).collect();
    sets.push(collection.tables.load_full());
    let mut found = BTreeSet::new();
    let mut reader = collection.ledger.reader_of_hidden();
    // Archived records whose documents cannot be read. Another replica may have removed them before this one has used
    // them.
    let archived_end = collection.ledger.archived_end()?;
    let mut unknown = Positions::default();
    // Compute the keys of each record from its document, and look them up in all tables.
    for seq in due.iter() {
        cancel.check()?;
        if unknown.contains(seq) {
            continue;
        }
        let leaf = match reader.read(seq) {
            Err(error) if seq < archived_end && error.code() != Code::StorageFailed => {
                // The search is slow, so it is not repeated during an outage.
                collection.ledger.reach_archive(seq)?;
                unknown.add(&due.within(seq, archived_end));
                reader = collection.ledger.reader_of_hidden();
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
        if let Some(key) = key.as_deref().filter(|_| collection.has_personal_keys) {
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
    // The keys of the unreadable records are unknown, so scan the tables for their sequence
    // numbers.
    let searched = sets.len() - usize::from(!collection.has_personal_keys);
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
    Ok(found
        .map(|(at, level, number)| FoundTable { index: indexes.get(at).cloned(), level, number })
        .collect())
}

/// Whether a table has an entry of one of the `records`. This reads all of it.
fn has_any_entry(table: &Arc<Table>, records: &Positions, cancel: &dyn Cancel) -> Result<bool> {
    let meta = table.meta();
    let mut is_found = false;
    if records.meets(meta.min_seq, meta.max_seq + 1) {
        cancel.check()?;
        table.verify(&mut |entry| {
            is_found |= records.contains(entry.seq) && entry.key != ARRAY_MARK;
            Ok(())
        })?;
    }
    Ok(is_found)
}
