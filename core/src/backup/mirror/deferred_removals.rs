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
use crate::backup::{BackupReport, earlier_states};
use crate::collection::{CollectionId, CollectionStatus};
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::{read_if_exists, remove_if_exists};
use crate::document::{Document, Timestamp};
use crate::error::{Error, Result};
use crate::ledger::{Ledger, LedgerBodySlot, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::query::Filter;
use crate::shard::read::find::to_encoded_record;

/// The file with the erased records that still have their documents, as a JSON list of runs. A purge waits while it
/// exists.
const RETAINED_FILE: &str = "kept";

/// The removals from one collection that are not yet carried out in a copy. Each of them also delays a purge.
#[derive(Clone, Debug, Default)]
pub struct DeferredRemovals {
    /// The erased records.
    pub erased_seqs: Positions,
    /// The position of the first of their erasure leaves.
    pub first_erasure_seq: Option<u64>,
    /// Whether a drop is among the removals.
    pub is_dropped: bool,
    /// The commit time of the first removal.
    pub first_removal_us: i64,
}

impl LedgerCopies {
    /// The erased records of a collection whose documents the folder keeps. `None` if it keeps nothing, and so follows
    /// a purge.
    pub(in crate::backup) fn load_retained_erased_seqs(
        &self,
        id: CollectionId,
    ) -> Result<Option<Positions>> {
        let path = self.collection_dir(id).join(RETAINED_FILE);
        let Some(bytes) = read_if_exists(&*self.vfs, &path, usize::MAX)? else { return Ok(None) };
        let runs: Vec<(u64, u64)> = serde_json::from_slice(&bytes)
            .map_err(|error| Error::corrupt(&path, 0, error.to_string()))?;
        Ok(Some(Positions::from_runs(runs)))
    }

    fn store_retained(&self, id: CollectionId, retained: Option<&Positions>) -> Result<()> {
        let path = self.collection_dir(id).join(RETAINED_FILE);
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
    pub fn finish_with_deferred_removals(
        mut self,
        mut deferred: BTreeMap<CollectionId, DeferredRemovals>,
    ) -> Result<(BackupReport, Option<Timestamp>)> {
        // Decide which documents each collection retains.
        let has_drop = deferred.values().any(|it| it.is_dropped)
            && !self.restart_point.ledger_positions.is_empty();
        let stored_descriptors = if has_drop { self.descriptors()? } else { BTreeMap::new() };
        let mut file_updates = Vec::new();
        let mut retains_more = false;
        for id in self.restart_point.ledger_positions.keys() {
            let old_retained = self.ledgers.load_retained_erased_seqs(*id)?;
            let status = stored_descriptors.get(id).map(|it| it.status);
            let mut new_retained = None;
            if let Some(removals) = deferred
                .get(id)
                .filter(|_| old_retained.is_some() || status != Some(CollectionStatus::Purged))
            {
                let (retainable, has_newly_retained) =
                    self.retainable_seqs(*id, &removals.erased_seqs, old_retained.clone())?;
                retains_more |= has_newly_retained
                    || removals.is_dropped && status == Some(CollectionStatus::Live);
                new_retained = Some(retainable)
                    .filter(|retainable| removals.is_dropped || !retainable.is_empty());
            }
            if new_retained.is_none() {
                deferred.remove(id);
            }
            file_updates.extend((new_retained != old_retained).then_some((*id, new_retained)));
        }
        deferred.retain(|id, _| self.restart_point.ledger_positions.contains_key(id));

        // The state comes first, because a later call adds none for files that it finds.
        let vfs = &*self.host.vfs;
        let keep_all_states = BackupRetention { last: u32::MAX, ..BackupRetention::default() };
        if retains_more {
            earlier_states::add_state(
                vfs,
                &self.dir,
                self.database_id,
                &self.restart_point,
                &keep_all_states,
            )?;
        }
        earlier_states::remove_states_before(
            vfs,
            &self.dir,
            deferred.values().map(|it| it.first_removal_us).min(),
        )?;
        file_updates.iter().try_for_each(|(id, new_retained)| {
            self.ledgers.store_retained(*id, new_retained.as_ref())
        })?;
        let state_time =
            retains_more.then(|| Timestamp::from_micros(self.restart_point.last_time_us));
        self.deferred_removals = deferred;
        Ok((self.finish()?, state_time))
    }

    /// Lets the folder keep the erased and purged documents at these positions, so that a restore to an earlier time has them.
    pub(super) fn retain_documents(
        &mut self,
        mut retained: BTreeMap<CollectionId, Positions>,
    ) -> Result<()> {
        retained.retain(|id, _| self.restart_point.ledger_positions.contains_key(id));
        for (id, erased_seqs) in retained {
            self.ledgers.store_retained(id, Some(&erased_seqs))?;
            let removals = DeferredRemovals { erased_seqs, ..DeferredRemovals::default() };
            self.deferred_removals.insert(id, removals);
        }
        Ok(())
    }

    /// Those of `requested_seqs` whose documents the stored state has, and whether some of them are not in
    /// `already_retained`.
    fn retainable_seqs(
        &self,
        id: CollectionId,
        requested_seqs: &Positions,
        already_retained: Option<Positions>,
    ) -> Result<(Positions, bool)> {
        let log = self.copied_log(id);
        let mut missing = Positions::default();
        let mut available =
            requested_seqs.restricted_to(0, self.restart_point.ledger_positions[&id].end_seq);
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
        Ok(self.ledgers.load_retained_erased_seqs(id)?.unwrap_or_default())
    }

    /// The whole blocks that the folder has of a log.
    pub fn copied_log(&self, id: CollectionId) -> MirroredLogReader {
        MirroredLogReader(match self.appenders.get(&id) {
            Some(appender) => appender.ledger.read_handle(),
            None => {
                let end = self.restart_point.ledger_positions.get(&id).copied().unwrap_or_default();
                self.ledgers.ledger(id, end)
            }
        })
    }
}

/// Reads one log of a copy.
#[derive(Debug)]
pub struct MirroredLogReader(Ledger);

impl MirroredLogReader {
    /// The leaf at `seq`, if the copy has it.
    pub fn leaf(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        if seq < self.0.position().end_seq { self.0.read(seq) } else { Ok(None) }
    }

    /// The record at `seq`, if the copy has its document.
    pub fn record(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        let has_document = |it: &StoredLeaf| {
            it.kind == LeafKind::Record && matches!(it.body_slot, LedgerBodySlot::Live { .. })
        };
        Ok(self.leaf(seq)?.filter(has_document))
    }

    /// Whether the record at `seq` matches `filter`. `None` without its document.
    pub fn is_match(&self, seq: u64, filter: &Filter) -> Result<Option<bool>> {
        let Some(leaf) = self.record(seq)? else { return Ok(None) };
        let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else { return Ok(None) };
        filter
            .accepts_record(&to_encoded_record(&leaf, &Document::from_canonical(body.clone())?)?)
            .map(Some)
    }

    /// The number of records, also of erased ones.
    pub fn record_count(&self) -> u64 {
        self.0.position().record_count
    }

    /// The commit time of the newest record that is not erased.
    pub fn newest_record_us(&self) -> Result<Option<i64>> {
        let mut erased = Positions::default();
        for seq in (0..self.0.position().end_seq).rev() {
            let leaf = if erased.contains(seq) { None } else { self.leaf(seq)? };
            let Some(StoredLeaf {
                kind,
                time_us,
                body_slot: LedgerBodySlot::Live { body, .. },
                ..
            }) = leaf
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
