//! The conditions of a query that its access path does not cover.

use std::sync::Arc;

use super::leaf_record::{document_bytes, read_record};
use super::superseded_revisions::{SupersededRecords, SupersededSet};
use super::{ReadCounts, TypeMismatchTracker};
use crate::error::Result;
use crate::host::non_blocking;
use crate::ledger::{BorrowedBody, BorrowedLeaf, LedgerReader, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::Filter;
use crate::shard::state::CollectionView;

/// Conditions that remain to be checked.
#[derive(Clone)]
pub(super) struct ResidualFilter {
    pub filter: Filter,
    /// Whether an index entry is enough to evaluate the filter.
    pub is_covered: bool,
    /// Set if a record must be the newest revision of its key. All workers of the query share it.
    pub superseded: Option<Arc<SupersededRecords>>,
}

impl ResidualFilter {
    /// Whether a leaf is a record that is not erased, is the newest revision of its key if required, and matches the
    /// filter. If `known_superseded` covers the leaf, its key is not looked up.
    #[inline]
    pub fn accepts(
        &self,
        view: &CollectionView,
        leaf: &BorrowedLeaf<'_>,
        known_superseded: Option<&SupersededSet>,
    ) -> Result<bool> {
        if !self.is_visible(view, leaf, known_superseded)? {
            return Ok(false);
        }
        let tracker = view.mismatch_tracker.as_deref();
        Ok(self.filter.matches_everything()
            || read_record(leaf, view.added_defaults(), |it| {
                TypeMismatchTracker::check_filter(tracker, &self.filter, it)
            })?)
    }

    /// Like [`ResidualFilter::accepts`], without the filter.
    #[inline]
    fn is_visible(
        &self,
        view: &CollectionView,
        leaf: &BorrowedLeaf<'_>,
        known_superseded: Option<&SupersededSet>,
    ) -> Result<bool> {
        let (LeafKind::Record, Some(key)) = (leaf.kind, leaf.key) else { return Ok(false) };
        if matches!(leaf.body, BorrowedBody::Erased) || view.is_expired(leaf.seq)? {
            return Ok(false);
        }
        non_blocking::charge_examined_bytes(document_bytes(leaf))?;
        let Some(superseded) = &self.superseded else { return Ok(true) };
        match known_superseded.filter(|set| set.covers(&(leaf.seq..leaf.seq + 1))) {
            Some(set) => Ok(set.is_empty() || !set.contains(leaf.seq)),
            None => superseded.is_newest_by_lookup(view, key, leaf.seq),
        }
    }

    /// Reads the record of an index entry, and returns it if it matches.
    pub fn read_if_accepted(
        &self,
        view: &CollectionView,
        reader: &mut LedgerReader,
        seq: u64,
        read_counts: &mut ReadCounts,
    ) -> Result<Option<StoredLeaf>> {
        let leaf = view.collection.read_leaf_with(reader, seq)?;
        read_counts.record_count += 1;
        let is_accepted = if self.is_covered {
            self.is_visible(view, &leaf.as_borrowed(), None)?
        } else {
            self.accepts(view, &leaf.as_borrowed(), None)?
        };
        Ok(is_accepted.then_some(leaf))
    }
}
