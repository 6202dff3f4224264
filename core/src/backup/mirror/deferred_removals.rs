//! Lets the copy of a monitor keep documents that the server has removed, because a rule protects them or the owner
//! wants a delay.
//!
//! The logs of the copy still have each erasure and each drop, so its newest state lacks these documents. The folder
//! also stores the state before the removal, and a file `kept` in the folder of the collection. Because of this file,
//! a restore of that state does not repeat the removal.

use std::collections::BTreeMap;

use super::BackupMirror;
use crate::backup::ledger_copy::LedgerCopies;
use crate::backup::retention::BackupRetention;
use crate::backup::{BackupReport, states};
use crate::collection::{CollectionId, CollectionStatus};
use crate::disk::if_exists::{read_if_exists, remove_if_exists};
use crate::disk::replace::replace_file;
use crate::document::{Document, Timestamp};
use crate::error::{Error, Result};
use crate::ledger::{BodySlot, Ledger, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::query::Filter;
use crate::shard::read::find::query_record;

/// The file with the erased records that still have their documents, as a JSON list of runs. A purge waits while it
/// exists.
const RETAINED_FILE: &str = "kept";

/// The removals from one collection that are not yet carried out in a copy. Each of them also delays a purge.
#[derive(Clone, Debug, Default)]
pub struct DeferredRemovals {
    /// The erased records.
    pub erased: Positions,
    /// The position of the first of their erasure leaves.
    pub first_erasure: Option<u64>,
    /// Whether a drop is among the removals.
    pub is_dropped: bool,
    /// The commit time of the first removal.
    pub since_us: i64,
}

impl LedgerCopies {
    /// The erased records of a collection whose documents the folder keeps. `None` if it keeps nothing, and so follows
    /// a purge.
    pub(in crate::backup) fn load_retained(&self, id: CollectionId) -> Result<Option<Positions>> {
        let path = self.folder(id).join(RETAINED_FILE);
        let Some(bytes) = read_if_exists(&*self.vfs, &path, usize::MAX)? else { return Ok(None) };
        let runs: Vec<(u64, u64)> = serde_json::from_slice(&bytes)
            .map_err(|error| Error::corrupt(&path, 0, error.to_string()))?;
        Ok(Some(Positions::from_runs(runs)))
    }

    fn store_retained(&self, id: CollectionId, retained: Option<&Positions>) -> Result<()> {
        let path = self.folder(id).join(RETAINED_FILE);
        let Some(retained) = retained else { return remove_if_exists(&*self.vfs, &path) };
        let json = serde_json::to_vec(retained.runs()).expect("numbers always serialize");
        replace_file(&*self.vfs, &path, &json)
    }
}

impl BackupMirror {
    /// Makes all whole blocks durable and a part of the backup. Removes the documents whose erasure or purge is in the
    /// logs, except for `deferred`. A log that lacks the erasure leaf of a missing document keeps its earlier end.
    ///
    /// If the folder keeps more documents than before, this also returns the time of the state that has them.
    pub fn finish_deferring(
        mut self,
        mut deferred: BTreeMap<CollectionId, DeferredRemovals>,
    ) -> Result<(BackupReport, Option<Timestamp>)> {
        // Decide which documents each collection retains.
        let has_drop =
            deferred.values().any(|it| it.is_dropped) && !self.restart.collections.is_empty();
        let old_descriptors = if has_drop { self.descriptors()? } else { BTreeMap::new() };
        let mut file_updates = Vec::new();
        let mut keeps_more = false;
        for id in self.restart.collections.keys() {
            let old_content = self.ledgers.load_retained(*id)?;
            let status = old_descriptors.get(id).map(|it| it.status);
            let mut new_content = None;
            if let Some(requested) = deferred
                .get(id)
                .filter(|_| old_content.is_some() || status != Some(CollectionStatus::Purged))
            {
                let (all, has_more) =
                    self.filter_with_documents(*id, &requested.erased, old_content.clone())?;
                keeps_more |=
                    has_more || requested.is_dropped && status == Some(CollectionStatus::Live);
                new_content = Some(all).filter(|all| requested.is_dropped || !all.is_empty());
            }
            if new_content.is_none() {
                deferred.remove(id);
            }
            file_updates.extend((new_content != old_content).then_some((*id, new_content)));
        }
        deferred.retain(|id, _| self.restart.collections.contains_key(id));

        // The state comes first, because a later call adds none for files that it finds.
        let vfs = &*self.host.vfs;
        let all = BackupRetention { last: u32::MAX, ..BackupRetention::default() };
        if keeps_more {
            states::add(vfs, &self.dir, self.database_id, &self.restart, &all)?;
        }
        states::remove_before(vfs, &self.dir, deferred.values().map(|it| it.since_us).min())?;
        file_updates.iter().try_for_each(|(id, new_content)| {
            self.ledgers.store_retained(*id, new_content.as_ref())
        })?;
        let state_time = keeps_more.then(|| Timestamp::from_micros(self.restart.last_time_us));
        self.deferred_removals = deferred;
        Ok((self.finish()?, state_time))
    }

    /// Those of `requested` whose documents the stored state has, and whether some of them are not in
    /// `already_retained`.
    fn filter_with_documents(
        &self,
        id: CollectionId,
        requested: &Positions,
        already_retained: Option<Positions>,
    ) -> Result<(Positions, bool)> {
        let log = self.log(id);
        let mut missing = Positions::default();
        let mut available = requested.within(0, self.restart.collections[&id].end_seq);
        let mut new_seqs = available.clone();
        new_seqs.remove(&already_retained.unwrap_or_default());
        for seq in new_seqs.iter() {
            if log.record(seq)?.is_none() {
                missing.push_last(seq);
            }
        }
        available.remove(&missing);
        Ok((available, missing != new_seqs))
    }

    /// The erased records of a log whose documents the folder keeps.
    pub fn retained_records(&self, id: CollectionId) -> Result<Positions> {
        Ok(self.ledgers.load_retained(id)?.unwrap_or_default())
    }

    /// The whole blocks that the folder has of a log.
    pub fn log(&self, id: CollectionId) -> CopiedLog {
        CopiedLog(match self.appenders.get(&id) {
            Some(growing) => growing.ledger.read_handle(),
            None => {
                let end = self.restart.collections.get(&id).copied().unwrap_or_default();
                self.ledgers.ledger(id, end)
            }
        })
    }
}

/// Reads one log of a copy.
#[derive(Debug)]
pub struct CopiedLog(Ledger);

impl CopiedLog {
    /// The leaf at `seq`, if the copy has it.
    pub fn leaf(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        if seq < self.0.position().end_seq { self.0.read(seq) } else { Ok(None) }
    }

    /// The record at `seq`, if the copy has its document.
    pub fn record(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        let has_document = |it: &StoredLeaf| {
            it.kind == LeafKind::Record && matches!(it.slot, BodySlot::Live { .. })
        };
        Ok(self.leaf(seq)?.filter(has_document))
    }

    /// Whether the record at `seq` matches `filter`. `None` without its document.
    pub fn is_match(&self, seq: u64, filter: &Filter) -> Result<Option<bool>> {
        let Some(leaf) = self.record(seq)? else { return Ok(None) };
        let BodySlot::Live { body, .. } = &leaf.slot else { return Ok(None) };
        filter.check(&query_record(&leaf, &Document::from_canonical(body.clone())?)?).map(Some)
    }

    /// The number of records, also of erased ones.
    pub fn records(&self) -> u64 {
        self.0.position().records
    }

    /// The commit time of the newest record that is not erased.
    pub fn newest_record_us(&self) -> Result<Option<i64>> {
        let mut erased = Positions::default();
        for seq in (0..self.0.position().end_seq).rev() {
            let leaf = if erased.contains(seq) { None } else { self.leaf(seq)? };
            let Some(StoredLeaf { kind, time_us, slot: BodySlot::Live { body, .. }, .. }) = leaf
            else {
                continue;
            };
            match kind {
                LeafKind::Record => return Ok(Some(time_us)),
                LeafKind::Erasure => erased
                    .add(&Erasure::from_document(&Document::from_canonical(body)?, seq)?.positions),
                _ => {}
            }
        }
        Ok(None)
    }
}
