//! Finding the records of a key.
//!
//! In a collection with personal keys, an erasure removes the key too. The tables then lose the entries of the record,
//! and nothing refers to the key any more. The key can be used again, and begins with revision 1. Three rules follow:
//! - Entries of erased records are ignored as soon as the erasure is applied. They leave the tables later
//!   (`erasure/removal.rs`).
//! - The rank of an entry is its sequence number. With revision numbers, entries of the old and of the new use of a
//!   key could be equal.
//! - A revision is only erased together with all earlier ones, or after them. So if the newest revision is erased, the
//!   key is unknown, and the revisions of a known key end with the newest one without a gap.

use std::ops::Bound;

use crate::error::Result;
use crate::host::supervision;
use crate::ledger::StoredLeaf;
use crate::lsm::{TableEntry, TableHit};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

impl OpenCollection {
    /// Returns the rank of a record in the tables of the collection.
    #[inline]
    pub fn table_entry_rank(&self, revision: u64, seq: u64) -> u64 {
        if self.has_personal_keys { seq } else { revision }
    }

    /// Whether the record at `seq` is erased together with its key.
    #[inline]
    pub fn is_key_erased(&self, seq: u64) -> bool {
        self.has_personal_keys && self.is_erased(seq)
    }

    /// Returns the newest revision of `key` below `end_seq`. The rank of the result is the revision.
    pub fn newest_revision(&self, key: &[u8], end_seq: u64) -> Result<Option<TableHit>> {
        let hit = self.newest_entry(key, end_seq)?;
        match hit.filter(|_| self.has_personal_keys) {
            Some(hit) => Ok(Some(TableHit { rank: self.revision_at(hit.seq)?, seq: hit.seq })),
            None => Ok(hit),
        }
    }

    fn newest_entry(&self, key: &[u8], end_seq: u64) -> Result<Option<TableHit>> {
        self.check_no_lost_keys()?;
        let hit = self.tables.load().get_newest(key, end_seq)?;
        Ok(hit.filter(|hit| !self.is_key_erased(hit.seq)))
    }

    fn revision_at(&self, seq: u64) -> Result<u64> {
        Ok(self.read_leaf_without_body(seq)?.revision.unwrap_or(1))
    }

    /// Whether the record at `seq` is the newest revision of its key below `end_seq`.
    pub fn is_newest_revision(&self, seq: u64, end_seq: u64) -> Result<bool> {
        match &self.read_leaf_without_body(seq)?.key {
            Some(key) => self.is_newest_revision_of(key, seq, end_seq),
            None => Ok(false),
        }
    }

    /// Whether the record at `seq` is the newest revision of `key` below `end_seq`.
    pub fn is_newest_revision_of(&self, key: &[u8], seq: u64, end_seq: u64) -> Result<bool> {
        Ok(self.newest_entry(key, end_seq)?.is_some_and(|newest| newest.seq == seq))
    }

    /// Returns the key of the record at `seq`, for error messages.
    pub fn key_at(&self, seq: u64) -> Result<String> {
        let leaf = self.read_leaf_without_body(seq)?;
        Ok(String::from_utf8_lossy(leaf.key.as_deref().unwrap_or_default()).into_owned())
    }

    /// Returns a label for the record at `seq` that contains no personal key, so that it may be stored for ever.
    pub fn non_personal_label(&self, seq: u64) -> Result<String> {
        match self.has_personal_keys {
            true => Ok(format!("at seq {seq}")),
            false => self.key_at(seq).map(|key| format!("{key:?}")),
        }
    }
}

impl CollectionView {
    /// Returns the entries of all revisions of `key`, the newest first. Their rank is the revision. In a collection
    /// with personal keys, erased revisions are missing.
    pub fn revision_entries(&self, key: &[u8]) -> Result<Vec<TableEntry>> {
        let collection = &self.collection;
        collection.check_no_lost_keys()?;
        let tables = collection.tables.load_full();
        let entries = tables.scan(Bound::Included(key), Bound::Included(key), self.end_seq, false);
        let entries = entries.map(|entry| supervision::check_cancelled().and(entry));
        if !collection.has_personal_keys {
            return entries.collect();
        }
        let is_erased = |entry: &Result<TableEntry>| {
            entry.as_ref().is_ok_and(|entry| collection.is_erased(entry.seq))
        };
        let mut live_entries =
            entries.filter(|entry| !is_erased(entry)).collect::<Result<Vec<_>>>()?;
        let Some(newest_seq) = live_entries.first().map(|entry| entry.seq) else {
            return Ok(live_entries);
        };
        let newest_revision = collection.revision_at(newest_seq)?;
        for (entry, revision) in live_entries.iter_mut().zip((1..=newest_revision).rev()) {
            entry.rank = revision;
        }
        Ok(live_entries)
    }

    /// Returns revision `revision` of a personal key, unless it is erased.
    pub(in crate::shard) fn get_revision_of_personal_key(
        &self,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<StoredLeaf>> {
        let entries = self.revision_entries(key)?;
        let entry = entries.iter().find(|entry| entry.rank == revision);
        entry.map(|entry| self.collection.read(entry.seq)).transpose()
    }
}
