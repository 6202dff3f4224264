//! Finding the matching records, in the order of the plan's access path. Records are read one by one, or resolved from
//! index entries in batches. Then the conditions that the access path does not cover are checked.

use std::collections::VecDeque;
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::column_scan::{ColumnReads, ColumnScan, ColumnScanStep, MatchChunk};
use super::index_scan::{FieldRuns, IndexScan};
use super::ledger_scan::{LedgerScan, ScanFilter, ScanStep, is_local, piece_leaves, take_leaves};
use super::postings::Postings;
use super::revisions::RevisionIter;
use super::row_selector::RowSelector;
use super::sort::SortCutoff;
use super::{BATCH_MAX, MismatchTracker, ReadCounts};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::parallel::Workers;
use crate::host::{non_blocking, supervision};
use crate::ledger::{BodySlot, LedgerReader, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::column::{RowIndex, Stripe};
use crate::query::plan::LedgerRange;
use crate::query::{
    EncodedRecord, Filter, IndexEntry, Provenance, QueryAccessPath, QueryPlan, Sort, Target,
    TransactionId,
};
use crate::shard::read::backward::ReverseLeaves;
use crate::shard::read::{KeyRange, KeyScan};
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// This many pieces of the ledger are worth a thread.
const PIECES_PER_WORKER: usize = 2;

pub(super) type BoxedLeaves = Box<dyn Iterator<Item = Result<StoredLeaf>> + Send>;

enum AccessPath {
    Nothing,
    Index(Box<IndexScan>),
    Postings(Box<Postings>),
    KeyRange(Box<KeyScan>),
    Points(std::vec::IntoIter<String>),
    Leaves(BoxedLeaves),
    Scan(Box<LedgerScan>),
    ColumnScan(Box<ColumnScan>),
}

impl AccessPath {
    /// Opens the access path of `plan`. If `after` is given, reading starts at the position of this record.
    fn new(
        view: &CollectionView,
        plan: &QueryPlan,
        index: Option<Arc<SecondaryIndex>>,
        runs: Option<FieldRuns>,
        after: Option<&StoredLeaf>,
        values: Option<&[Target]>,
    ) -> Result<Self> {
        Ok(match &plan.access {
            QueryAccessPath::Nothing => AccessPath::Nothing,
            QueryAccessPath::Keys { points } if view.shows_all_revisions => {
                AccessPath::Leaves(Box::new(RevisionIter::for_keys(view, points)))
            }
            QueryAccessPath::Keys { points } => AccessPath::Points(points.clone().into_iter()),
            QueryAccessPath::KeyRange { lower, upper, reverse } => {
                let mut range =
                    KeyRange { lower: lower.clone(), upper: upper.clone(), reverse: *reverse };
                if let Some(key) = after.and_then(|leaf| leaf.key.as_deref()) {
                    match reverse {
                        false => range.lower = Bound::Included(key.to_vec()),
                        true => range.upper = Bound::Included(key.to_vec()),
                    }
                }
                match view.shows_all_revisions {
                    true => AccessPath::Leaves(Box::new(RevisionIter::in_range(view, range))),
                    false => AccessPath::KeyRange(Box::new(view.scan(&range))),
                }
            }
            QueryAccessPath::Ledger { range, reverse } => {
                // A scan reads ahead, and asks for columns.
                non_blocking::check_may_block()?;
                let seqs = remaining_seqs(view, range, *reverse, after)?;
                let selector = RowSelector::new(view, seqs.clone(), &plan.residual, values)?;
                AccessPath::from_ledger(selector.map(Arc::new), seqs, *reverse)
            }
            QueryAccessPath::Index { ranges, reverse, distinct, .. } => {
                let index = index.ok_or_else(|| missing_index(plan))?;
                let mut scan = IndexScan::new(view, index, ranges, *reverse, *distinct, runs);
                if let Some(leaf) = after {
                    scan.seek_to(leaf)?;
                }
                AccessPath::Index(Box::new(scan))
            }
            QueryAccessPath::Words { lookup, range, reverse, .. } => {
                let index = index.ok_or_else(|| missing_index(plan))?;
                let (mut from_seq, mut end_seq) = view.seq_range(range)?;
                match (after, reverse) {
                    (None, _) => {}
                    (Some(leaf), false) => from_seq = leaf.seq.clamp(from_seq, end_seq),
                    (Some(leaf), true) => end_seq = leaf.seq.clamp(from_seq, end_seq),
                }
                let postings = Postings::new(view, &index, lookup, from_seq..end_seq, *reverse)?;
                AccessPath::Postings(Box::new(postings))
            }
        })
    }

    /// Reads the leaves `seqs`, with the help of columns if there is a selector.
    fn from_ledger(selector: Option<Arc<RowSelector>>, seqs: Range<u64>, reverse: bool) -> Self {
        match selector {
            Some(selector) => {
                AccessPath::ColumnScan(Box::new(ColumnScan::new(selector, seqs, reverse)))
            }
            None => AccessPath::Scan(Box::new(LedgerScan::new(seqs, reverse))),
        }
    }

    /// Returns the sequence number of the next entry of an index, and whether its record can match.
    fn next_entry(&mut self, residual: &ResidualFilter) -> Result<Option<(u64, bool)>> {
        match self {
            AccessPath::Index(scan) => {
                let Some(entry) = scan.next()? else { return Ok(None) };
                Ok(Some((
                    entry.seq,
                    !residual.is_covered || scan.entry_matches(&residual.filter, &entry)?,
                )))
            }
            AccessPath::Postings(postings) => Ok(postings.next()?.map(|seq| (seq, true))),
            _ => Ok(None),
        }
    }
}

/// The leaves of `range`, from those with the commit time of `after` on.
fn remaining_seqs(
    view: &CollectionView,
    range: &LedgerRange,
    reverse: bool,
    after: Option<&StoredLeaf>,
) -> Result<Range<u64>> {
    let (mut from_seq, mut end_seq) = view.seq_range(range)?;
    if let Some(leaf) = after {
        match reverse {
            // Records with equal commit times may be sorted in the opposite order, so start with all of them.
            false => from_seq = from_seq.max(view.seq_at_time(leaf.time_us)?),
            true => end_seq = end_seq.min(view.seq_at_time(leaf.time_us.saturating_add(1))?),
        }
    }
    Ok(from_seq..end_seq)
}

/// Iterates over the leaves `seqs`.
pub(super) fn leaves_in(view: &CollectionView, seqs: Range<u64>, reverse: bool) -> BoxedLeaves {
    match reverse {
        _ if seqs.is_empty() => Box::new(std::iter::empty()),
        false => {
            let below = move |leaf: &Result<StoredLeaf>| {
                leaf.as_ref().map_or(true, |leaf| leaf.seq < seqs.end)
            };
            Box::new(view.leaves(seqs.start).take_while(below))
        }
        true => Box::new(ReverseLeaves::new(view, seqs.start, seqs.end)),
    }
}

fn missing_index(plan: &QueryPlan) -> Error {
    let name = plan.index_name.as_deref().unwrap_or_default();
    Error::new(Code::Internal, format!("the query plan uses index {name:?}, which is not active"))
}

/// Conditions that remain to be checked.
#[derive(Clone)]
pub(super) struct ResidualFilter {
    pub filter: Filter,
    /// Whether an index entry is enough to evaluate the filter.
    is_covered: bool,
    /// Whether the record must be the newest revision of its key.
    newest_only: bool,
}

impl ResidualFilter {
    /// Whether a leaf is a record that is not erased, is the newest revision of its key if required, and matches the
    /// filter. The filter is not evaluated if `skips_filter` is true.
    pub fn accepts(
        &self,
        view: &CollectionView,
        leaf: &StoredLeaf,
        skips_filter: bool,
    ) -> Result<bool> {
        let (LeafKind::Record, Some(key), BodySlot::Live { body, .. }) =
            (leaf.kind, &leaf.key, &leaf.slot)
        else {
            return Ok(false);
        };
        non_blocking::spend_budget(body.len())?;
        if self.newest_only && !view.collection.is_newest_of(key, leaf.seq, view.end_seq)? {
            return Ok(false);
        }
        match skips_filter || self.filter.is_all() {
            true => Ok(true),
            false => {
                let document = Document::from_trusted(body.clone());
                MismatchTracker::check_filter(
                    view.mismatches.as_deref(),
                    &self.filter,
                    &query_record(leaf, &document)?,
                )
            }
        }
    }
}

/// Returns the record of a leaf in the form that filters and sort orders use.
pub(crate) fn query_record<'a>(
    leaf: &'a StoredLeaf,
    document: &'a Document,
) -> Result<EncodedRecord<'a>> {
    let key = leaf.key.as_deref().unwrap_or_default();
    let key = std::str::from_utf8(key).map_err(|_| {
        let detail = format!("the key at seq {} is not UTF-8", leaf.seq);
        Error::new(Code::Corrupt, detail)
    })?;
    let provenance = Provenance {
        revision: leaf.revision.unwrap_or(1),
        actor: leaf.actor.as_deref(),
        transaction: leaf.txn.as_deref().map(TransactionId::Bytes),
    };
    Ok(EncodedRecord { key, seq: leaf.seq, time_us: leaf.time_us, provenance, document })
}

/// Iterates over the matching records in the order of the access path.
pub(super) struct MatchIter {
    view: CollectionView,
    residual: ResidualFilter,
    path: AccessPath,
    /// Whether this order is the requested sort order.
    pub in_order: bool,
    reader: LedgerReader,
    buffer: VecDeque<StoredLeaf>,
    batch_size: usize,
    batch_max: usize,
    /// See [`ScanFilter::may_parallelize`].
    may_parallelize: bool,
    pub reads: ReadCounts,
}

impl MatchIter {
    /// Prepares the matches of `plan`. If they come in the requested order, reading starts at the position of the
    /// record `after`. This record itself may be among the results.
    ///
    /// A caller that needs only some `values` of the matches, in any order, may get rows of columns instead of
    /// records.
    pub fn new(
        view: &CollectionView,
        plan: &QueryPlan,
        index: Option<Arc<SecondaryIndex>>,
        after: Option<&StoredLeaf>,
        limit: Option<u64>,
        values: Option<&[Target]>,
    ) -> Result<Self> {
        let runs = FieldRuns::from_plan(plan);
        let in_order = plan.sorted || runs.is_some();
        if let Some(doubts) = &view.mismatches {
            doubts.record_plan(plan, index.as_ref(), in_order && limit.is_some());
        }
        let batch_max = limit.map_or(BATCH_MAX, |limit| limit.clamp(1, BATCH_MAX as u64) as usize);
        // If each entry is a result, a small limit is one batch. Growing batches would read beyond it.
        let is_one_batch = plan.residual.is_all() && limit == Some(batch_max as u64);
        let meets_revisions = matches!(
            plan.access,
            QueryAccessPath::Ledger { .. }
                | QueryAccessPath::Index { .. }
                | QueryAccessPath::Words { .. }
        );
        let residual = ResidualFilter {
            filter: plan.residual.clone(),
            is_covered: plan.covered,
            newest_only: meets_revisions && view.hides_old_revisions(),
        };
        Ok(MatchIter {
            path: AccessPath::new(view, plan, index, runs, after.filter(|_| in_order), values)?,
            reader: view.collection.ledger.reader(),
            view: view.clone(),
            residual,
            in_order,
            buffer: VecDeque::new(),
            batch_size: if is_one_batch { batch_max } else { batch_max.min(8) },
            batch_max,
            may_parallelize: true,
            reads: ReadCounts::default(),
        })
    }

    /// Returns the next matching record. Only for matches that were prepared without `values`.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<StoredLeaf>> {
        match self.next()? {
            Some(MatchChunk::Leaf(leaf)) => Ok(Some(leaf)),
            Some(MatchChunk::Rows(..)) => {
                Err(Error::new(Code::Internal, "rows were returned instead of records"))
            }
            None => Ok(None),
        }
    }

    /// Returns some of the rows that `next` has just returned again, as records.
    pub fn read_records(&mut self, stripe: &Stripe, rows: &[RowIndex]) {
        if let AccessPath::ColumnScan(column_scan) = &mut self.path {
            column_scan.read_records(stripe, rows);
        }
    }

    /// See [`ColumnScan::set_sort_bound`].
    pub fn set_sort_bound(&mut self, sort: &Sort, last: Option<&[u8]>) {
        if let AccessPath::ColumnScan(column_scan) = &mut self.path {
            column_scan.set_sort_bound(sort, last);
        }
    }

    /// Returns what was read from columns so far.
    pub fn column_reads(&self) -> ColumnReads {
        if let AccessPath::ColumnScan(column_scan) = &self.path {
            column_scan.reads.clone()
        } else {
            ColumnReads::default()
        }
    }

    /// Returns the next matching record, or several ones as rows of columns.
    #[inline]
    pub fn next(&mut self) -> Result<Option<MatchChunk>> {
        self.next_within(None)
    }

    /// Like [`MatchIter::next`], for a sort. It may leave out matches that `cutoff` does not admit.
    pub fn next_within(&mut self, cutoff: Option<SortCutoff<'_>>) -> Result<Option<MatchChunk>> {
        loop {
            if let Some(leaf) = self.buffer.pop_front() {
                return Ok(Some(MatchChunk::Leaf(leaf)));
            }
            self.view.check_live()?;
            supervision::check()?;
            let may_parallelize = self.may_parallelize;
            let scan_filter =
                ScanFilter { view: &self.view, residual: &self.residual, cutoff, may_parallelize };
            let step = match &mut self.path {
                AccessPath::Nothing => None,
                AccessPath::Index(_) | AccessPath::Postings(_) => {
                    if !self.fill()? {
                        return Ok(None);
                    }
                    continue;
                }
                AccessPath::KeyRange(records) => {
                    records.next().transpose()?.map(ScanStep::Candidate)
                }
                AccessPath::Leaves(leaves) => leaves.next().transpose()?.map(ScanStep::Candidate),
                AccessPath::Scan(scan) => scan.next(&scan_filter)?,
                AccessPath::ColumnScan(column_scan) => match column_scan.next(&scan_filter)? {
                    Some(ColumnScanStep::Leaves(step)) => Some(step),
                    Some(ColumnScanStep::Rows(stripe, rows)) => {
                        return Ok(Some(MatchChunk::Rows(stripe, rows)));
                    }
                    None => None,
                },
                AccessPath::Points(points) => match points.next() {
                    None => None,
                    Some(key) => match self.view.get(key.as_bytes(), None)? {
                        None => continue,
                        Some(leaf) => Some(ScanStep::Candidate(leaf)),
                    },
                },
            };
            match step {
                None => return Ok(None),
                Some(ScanStep::Skipped(count)) => self.reads.records += count,
                Some(ScanStep::Match(leaf)) => {
                    self.reads.records += 1;
                    return Ok(Some(MatchChunk::Leaf(leaf)));
                }
                Some(ScanStep::Candidate(leaf)) => {
                    self.reads.records += 1;
                    if self.residual.accepts(&self.view, &leaf, false)? {
                        return Ok(Some(MatchChunk::Leaf(leaf)));
                    }
                }
            }
        }
    }

    /// Lets workers read all matches, for a caller to whom their order does not matter. Each worker has a state from
    /// `start`, and calls `read` with one piece of the matches after the other. It must read each piece to its end.
    /// Returns the states. The error is the one that a single worker would meet first.
    pub fn fold_parallel<S: Send>(
        mut self,
        workers: &Workers,
        start: impl Fn() -> S + Sync,
        read: impl Fn(&mut S, &mut MatchIter) -> Result<()> + Sync,
    ) -> Result<Vec<S>> {
        /// A worker's state, and its matches.
        struct Reading<S> {
            state: S,
            matches: MatchIter,
        }

        let pieces = if workers.count() > 1 { self.split_into_pieces() } else { Vec::new() };
        let workers = workers.at_most(pieces.len() / PIECES_PER_WORKER);
        if workers.count() == 1 {
            let mut state = start();
            read(&mut state, &mut self)?;
            return Ok(vec![state]);
        }
        let selector = self.selector().cloned();
        let MatchIter { view, residual, .. } = &self;
        let begin = || {
            let matches = MatchIter {
                view: view.clone(),
                residual: residual.clone(),
                path: AccessPath::from_ledger(selector.clone(), 0..0, false),
                in_order: false,
                reader: view.collection.ledger.reader(),
                buffer: VecDeque::new(),
                batch_size: BATCH_MAX,
                batch_max: BATCH_MAX,
                may_parallelize: false,
                reads: ReadCounts::default(),
            };
            Reading { state: start(), matches }
        };
        let readings = workers.fold(pieces.len(), begin, |Reading { state, matches }, at| {
            match &mut matches.path {
                AccessPath::Scan(scan) => scan.continue_with(pieces[at].clone()),
                AccessPath::ColumnScan(column_scan) => {
                    column_scan.continue_with(pieces[at].clone())
                }
                _ => unreachable!("workers read the ledger"),
            }
            read(state, matches)
        })?;
        Ok(readings.into_iter().map(|reading| reading.state).collect())
    }

    fn selector(&self) -> Option<&Arc<RowSelector>> {
        if let AccessPath::ColumnScan(column_scan) = &self.path {
            Some(&column_scan.selector)
        } else {
            None
        }
    }

    /// Divides a range of the ledger that was not begun into the tasks of workers. Other access paths have none.
    fn split_into_pieces(&self) -> Vec<Range<u64>> {
        let remaining = match &self.path {
            AccessPath::Scan(scan) => scan.remaining_ascending(),
            AccessPath::ColumnScan(column_scan) => column_scan.remaining_ascending(),
            _ => None,
        };
        let mut remaining = remaining.unwrap_or_default();
        let mut pieces = Vec::new();
        while !remaining.is_empty() {
            let span = self.selector().map(|selector| selector.take_span(&mut remaining, false));
            let is_covered = span.as_ref().is_some_and(|span| span.is_covered);
            let rows = self.view.collection.columns.stripe_rows();
            let mut seqs =
                span.map_or_else(|| take_leaves(&mut remaining, rows, false), |it| it.seqs);
            // Documents take a hundred times as long as rows of columns.
            let is_one_piece = is_covered || !is_local(&self.view, seqs.start);
            let count = if is_one_piece { rows } else { 2 * piece_leaves(&self.view) };
            while !seqs.is_empty() {
                pieces.push(take_leaves(&mut seqs, count, false));
            }
        }
        pieces
    }

    /// Resolves the next batch of index entries. Returns false if there were none.
    fn fill(&mut self) -> Result<bool> {
        let view = &self.view;
        let residual = &self.residual;
        let reads = &mut self.reads;
        let mut seqs = Vec::with_capacity(self.batch_size);
        let mut has_entries = false;
        while seqs.len() < self.batch_size {
            let Some((seq, may_match)) = self.path.next_entry(residual)? else { break };
            has_entries = true;
            reads.entries += 1;
            if may_match {
                seqs.push(seq);
            }
        }
        self.batch_size = (self.batch_size * 2).min(self.batch_max);
        let accepted = view.collection.read_batch(&mut self.reader, &seqs, |leaf| {
            reads.records += 1;
            residual.accepts(view, leaf, residual.is_covered)
        })?;
        self.buffer.extend(accepted);
        Ok(has_entries)
    }

    /// Calls `visit` with the values of all matching index entries, and with the number of entries that have them.
    /// Only for plans of [`query::plan_values`](crate::query::plan_values) that need no records.
    pub fn each_value(
        &mut self,
        visit: impl FnMut(&IndexEntry<'_>, u64) -> Result<()>,
    ) -> Result<()> {
        match &mut self.path {
            AccessPath::Index(scan) => scan.each_value(&self.residual.filter, visit),
            // No entry can match.
            _ => Ok(()),
        }
    }

    /// Counts the matches. If index entries are enough to evaluate the filter, no records are read.
    pub fn count(mut self) -> Result<u64> {
        let mut count = 0;
        if matches!(self.path, AccessPath::Index(_) | AccessPath::Postings(_))
            && self.residual.is_covered
            && !self.residual.newest_only
        {
            while let Some((_, is_match)) = self.path.next_entry(&self.residual)? {
                count += u64::from(is_match);
            }
            return Ok(count);
        }
        let workers = self.view.collection.columns.workers().clone();
        let counts = self.fold_parallel(&workers, u64::default, |count, matches| {
            while let Some(part) = matches.next()? {
                *count += if let MatchChunk::Rows(_, rows) = part { rows.len() as u64 } else { 1 };
            }
            Ok(())
        })?;
        Ok(counts.into_iter().sum())
    }
}
