//! Lets the copy of a monitor keep documents that the server has removed, because a rule protects them or the owner
//! wants a delay.
//!
//! The logs of the copy still have each erasure and each drop, so its newest state lacks these documents. The folder
//! also stores the state before the removal, and a file `kept` in the folder of the collection. Because of this file,
//! a restore of that state does not repeat the removal.

use std::collections::BTreeMap;

use super::Mirror;
use crate::backup::copy::Copy;
use crate::backup::keep::Keep;
use crate::backup::{BackupReport, states};
use crate::collection::{CollectionId, Status};
use crate::disk::found::{read_found, remove_found};
use crate::disk::replace::replace_file;
use crate::document::{Document, Timestamp};
use crate::error::{Error, Result};
use crate::ledger::{Ledger, Slot, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::query::Filter;
use crate::shard::read::find::encoded;

/// The file with the erased records that still have their documents, as a JSON list of runs. A purge waits while it
/// exists.
const FILE: &str = "kept";

/// The removals from one collection that are not yet carried out in a copy. Each of them also delays a purge.
#[derive(Clone, Debug, Default)]
pub struct Kept {
    /// The erased records.
    pub erased: Positions,
    /// The position of the first of their erasure leaves.
    pub first_erasure: Option<u64>,
    /// Whether a drop is among the removals.
    pub is_dropped: bool,
    /// The commit time of the first removal.
    pub since_us: i64,
}

impl Copy {
    /// The erased records of a collection whose documents the folder keeps. `None` if it keeps nothing, and so follows
    /// a purge.
    pub(in crate::backup) fn kept(&self, id: CollectionId) -> Result<Option<Positions>> {
        let path = self.folder(id).join(FILE);
        let Some(bytes) = read_found(&*self.vfs, &path, usize::MAX)? else { return Ok(None) };
        let runs: Vec<(u64, u64)> = serde_json::from_slice(&bytes)
            .map_err(|error| Error::corrupt(&path, 0, error.to_string()))?;
        Ok(Some(Positions::from_runs(runs)))
    }

    fn set_kept(&self, id: CollectionId, kept: Option<&Positions>) -> Result<()> {
        let path = self.folder(id).join(FILE);
        let Some(kept) = kept else { return remove_found(&*self.vfs, &path) };
        let json = serde_json::to_vec(kept.runs()).expect("numbers always serialize");
        replace_file(&*self.vfs, &path, &json)
    }
}

impl Mirror {
    /// Makes all whole blocks durable and a part of the backup. Removes the documents whose erasure or purge is in the
    /// logs, except for `deferred`. A log that lacks the erasure leaf of a missing document keeps its earlier end.
    ///
    /// If the folder keeps more documents than before, this also returns the time of the state that has them.
    pub fn finish_keeping(
        mut self,
        mut kept: BTreeMap<CollectionId, Kept>,
    ) -> Result<(BackupReport, Option<Timestamp>)> {
        // Decide which documents each collection retains.
        let has_drop =
            kept.values().any(|it| it.is_dropped) && !self.restart.collections.is_empty();
        let before = if has_drop { self.descriptors()? } else { BTreeMap::new() };
        let mut files = Vec::new();
        let mut keeps_more = false;
        for id in self.restart.collections.keys() {
            let stored = self.copy.kept(*id)?;
            let status = before.get(id).map(|it| it.status);
            let mut next = None;
            if let Some(wanted) =
                kept.get(id).filter(|_| stored.is_some() || status != Some(Status::Purged))
            {
                let (all, has_more) = self.with_documents(*id, &wanted.erased, stored.clone())?;
                keeps_more |= has_more || wanted.is_dropped && status == Some(Status::Live);
                next = Some(all).filter(|all| wanted.is_dropped || !all.is_empty());
            }
            if next.is_none() {
                kept.remove(id);
            }
            files.extend((next != stored).then_some((*id, next)));
        }
        kept.retain(|id, _| self.restart.collections.contains_key(id));

        // The state comes first, because a later call adds none for files that it finds.
        let vfs = &*self.host.vfs;
        let all = Keep { last: u32::MAX, ..Keep::default() };
        if keeps_more {
            states::add(vfs, &self.dir, self.database_id, &self.restart, &all)?;
        }
        states::keep_since(vfs, &self.dir, kept.values().map(|it| it.since_us).min())?;
        files.iter().try_for_each(|(id, next)| self.copy.set_kept(*id, next.as_ref()))?;
        let state = keeps_more.then(|| Timestamp::from_micros(self.restart.last_time_us));
        self.kept = kept;
        Ok((self.finish()?, state))
    }

    /// Those of `requested` whose documents the stored state has, and whether some of them are not in
    /// `already_retained`.
    fn with_documents(
        &self,
        id: CollectionId,
        wanted: &Positions,
        known: Option<Positions>,
    ) -> Result<(Positions, bool)> {
        let log = self.log(id);
        let mut missing = Positions::default();
        let mut all = wanted.within(0, self.restart.collections[&id].end_seq);
        let mut new = all.clone();
        new.remove(&known.unwrap_or_default());
        for seq in new.iter() {
            if log.record(seq)?.is_none() {
                missing.push_last(seq);
            }
        }
        all.remove(&missing);
        Ok((all, missing != new))
    }

    /// The erased records of a log whose documents the folder keeps.
    pub fn kept_records(&self, id: CollectionId) -> Result<Positions> {
        Ok(self.copy.kept(id)?.unwrap_or_default())
    }

    /// The whole blocks that the folder has of a log.
    pub fn log(&self, id: CollectionId) -> CopiedLog {
        CopiedLog(match self.growing.get(&id) {
            Some(growing) => growing.ledger.for_reading(),
            None => {
                let end = self.restart.collections.get(&id).copied().unwrap_or_default();
                self.copy.ledger(id, end)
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
        let is_whole =
            |it: &StoredLeaf| it.kind == LeafKind::Record && matches!(it.slot, Slot::Live { .. });
        Ok(self.leaf(seq)?.filter(is_whole))
    }

    /// Whether the record at `seq` matches `filter`. `None` without its document.
    pub fn is_match(&self, seq: u64, filter: &Filter) -> Result<Option<bool>> {
        let Some(leaf) = self.record(seq)? else { return Ok(None) };
        let Slot::Live { body, .. } = &leaf.slot else { return Ok(None) };
        filter.check(&encoded(&leaf, &Document::from_canonical(body.clone())?)?).map(Some)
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
            let Some(StoredLeaf { kind, time_us, slot: Slot::Live { body, .. }, .. }) = leaf else {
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
