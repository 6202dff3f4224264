//! Reading all revisions of the keys of a plan. The revisions of one key come oldest first, in both directions of
//! keys.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::ops::Bound;

use crate::error::Result;
use crate::host::supervision;
use crate::ledger::{LedgerReader, StoredLeaf};
use crate::lsm::TableSetScan;
use crate::query::{QueryAccessPath, QueryPlan, Sort, Target};
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;

/// Corrects the order of a plan that reads by key. The planner assumes one record per key.
pub(super) fn adjust_order_for_revisions(plan: &mut QueryPlan, sort: &Sort) {
    if !matches!(plan.access, QueryAccessPath::Keys { .. } | QueryAccessPath::KeyRange { .. }) {
        return;
    }
    let is_one_key = matches!(&plan.access, QueryAccessPath::Keys { keys } if keys.len() == 1);
    let revision_order = match sort.fields() {
        [first, rest @ ..] if first.target == Target::Key => Some(rest),
        sort_fields => Some(sort_fields).filter(|sort_fields| is_one_key || sort_fields.is_empty()),
    };
    plan.partial_sort = None;
    plan.is_sorted = match revision_order {
        Some([]) => true,
        Some([next, ..]) => {
            matches!(next.target, Target::Seq | Target::Revision) && !next.descending
        }
        None => false,
    };
}

/// Iterates over the revisions in some ranges of keys, without erased ones.
pub(super) struct RevisionIter {
    view: CollectionView,
    ranges: VecDeque<KeyRange>,
    entries: Option<Peekable<TableSetScan>>,
    /// The remaining positions of the current key, the newest first.
    seqs: Vec<u64>,
    reader: LedgerReader,
}

impl RevisionIter {
    /// The revisions of the keys in `range`.
    pub fn in_range(view: &CollectionView, range: KeyRange) -> Self {
        RevisionIter::new(view, VecDeque::from([range]))
    }

    /// The revisions of `keys`, in their order.
    pub fn for_keys(view: &CollectionView, keys: &[String]) -> Self {
        let point_range = |key: &String| {
            let bound = Bound::Included(key.as_bytes().to_vec());
            KeyRange { lower: bound.clone(), upper: bound, reverse: false }
        };
        RevisionIter::new(view, keys.iter().map(point_range).collect())
    }

    fn new(view: &CollectionView, ranges: VecDeque<KeyRange>) -> Self {
        let reader = view.collection.ledger.reader();
        RevisionIter { view: view.clone(), ranges, entries: None, seqs: Vec::new(), reader }
    }

    /// Counts the revisions. Reads their keys, but no documents.
    pub fn count_entries(mut self) -> Result<u64> {
        let mut count = 0;
        while self.advance_to_next_key()? {
            count += self.seqs.len() as u64;
        }
        Ok(count)
    }

    /// Sets the positions of the next key. Returns false if there is none.
    fn advance_to_next_key(&mut self) -> Result<bool> {
        self.seqs.clear();
        loop {
            self.view.check_not_dropped()?;
            supervision::check_cancelled()?;
            let collection = &self.view.collection;
            if let Some(entries) = &mut self.entries
                && let Some(first) = entries.next().transpose()?
            {
                self.seqs.push(first.seq);
                // An error is taken too, so that no key is returned incompletely.
                while let Some(entry) =
                    entries.next_if(|next| next.as_ref().map_or(true, |next| next.key == first.key))
                {
                    self.seqs.push(entry?.seq);
                }
                self.seqs.retain(|seq| !collection.is_erased(*seq));
                self.view.remove_expired(&mut self.seqs)?;
                self.seqs.sort_unstable_by(|a, b| b.cmp(a));
                return Ok(true);
            }
            let Some(range) = self.ranges.pop_front() else { return Ok(false) };
            collection.check_no_lost_keys()?;
            let [lower, upper] =
                [&range.lower, &range.upper].map(|bound| bound.as_ref().map(Vec::as_slice));
            let tables = collection.tables.load_full();
            self.entries =
                Some(tables.scan(lower, upper, self.view.end_seq, range.reverse).peekable());
        }
    }

    fn next_revision(&mut self) -> Result<Option<StoredLeaf>> {
        loop {
            if let Some(seq) = self.seqs.pop() {
                return self.view.collection.read_leaf_with(&mut self.reader, seq).map(Some);
            }
            if !self.advance_to_next_key()? {
                return Ok(None);
            }
        }
    }
}

impl Iterator for RevisionIter {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_revision().transpose()
    }
}
