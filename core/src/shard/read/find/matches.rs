//! Finding the matching records, in the order of the plan's access path. Records are read one by one, or resolved from
//! index entries in batches. Then the conditions that the access path does not cover are checked.

use std::ops::{Bound, Range};
use std::sync::Arc;

use super::column_scan::{ColumnReads, ColumnScan, ColumnScanStep, MatchChunk};
use super::index_scan::{IndexRunGrouping, IndexScan};
use super::leaf_record::key_text;
use super::ledger_scan::{
    LedgerScan, MatchConsumer, ScanFilter, ScanStep, is_stored_locally, leaves_per_chunk,
    take_leaves,
};
use super::postings::Postings;
use super::residual_filter::ResidualFilter;
use super::revisions::RevisionIter;
use super::row_selector::RowSelector;
use super::sort::SortCutoff;
use super::superseded_revisions::SupersededRecords;
use super::{BATCH_RECORDS_MAX, ReadCounts};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::parallel::Workers;
use crate::host::{non_blocking, supervision};
use crate::ledger::{LedgerReader, StoredLeaf};
use crate::query::column::{RowIndex, Stripe};
use crate::query::plan::LedgerRange;
use crate::query::{
    EncodedRecord, IndexEntry, Provenance, QueryAccessPath, QueryPlan, Sort, Target, TransactionId,
};
use crate::shard::read::leaf_batch::LeafBatch;
use crate::shard::read::{KeyRange, KeyScan};
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// This many chunks of the ledger are worth a thread.
const CHUNKS_PER_WORKER: usize = 2;

enum AccessPath {
    Nothing,
    Index(Box<IndexScan>),
    Postings(Box<Postings>),
    KeyRange(Box<KeyScan>),
    PointLookups(std::vec::IntoIter<String>),
    Revisions(Box<RevisionIter>),
    Scan(Box<LedgerScan>),
    ColumnScan(Box<ColumnScan>),
}

impl AccessPath {
    /// Opens the access path of `plan`. If `resume_leaf` is given, reading starts at the position of this record.
    /// A scan of the ledger limits `superseded` to its range.
    fn new(
        view: &CollectionView,
        plan: &QueryPlan,
        index: Option<Arc<SecondaryIndex>>,
        run_grouping: Option<IndexRunGrouping>,
        resume_leaf: Option<&StoredLeaf>,
        value_targets: Option<&[Target]>,
        superseded: &mut Option<Arc<SupersededRecords>>,
    ) -> Result<Self> {
        Ok(match &plan.access {
            QueryAccessPath::NoPossibleMatch => AccessPath::Nothing,
            QueryAccessPath::Keys { keys } if view.shows_all_revisions => {
                AccessPath::Revisions(Box::new(RevisionIter::for_keys(view, keys)))
            }
            QueryAccessPath::Keys { keys } => AccessPath::PointLookups(keys.clone().into_iter()),
            QueryAccessPath::KeyRange { lower, upper, reverse } => {
                let mut range =
                    KeyRange { lower: lower.clone(), upper: upper.clone(), reverse: *reverse };
                if let Some(key) = resume_leaf.and_then(|leaf| leaf.key.as_deref()) {
                    match reverse {
                        false => range.lower = Bound::Included(key.to_vec()),
                        true => range.upper = Bound::Included(key.to_vec()),
                    }
                }
                match view.shows_all_revisions {
                    true => AccessPath::Revisions(Box::new(RevisionIter::in_range(view, range))),
                    false => AccessPath::KeyRange(Box::new(view.scan(&range))),
                }
            }
            QueryAccessPath::Ledger { range, reverse } => {
                // A scan reads ahead, and asks for columns.
                non_blocking::check_may_block()?;
                let seqs = remaining_seqs(view, range, *reverse, resume_leaf)?;
                if let Some(superseded) = superseded {
                    *superseded = Arc::new(SupersededRecords::new(seqs.clone()));
                }
                let filter = &plan.residual_filter;
                let selector = RowSelector::new(
                    view,
                    seqs.clone(),
                    filter,
                    value_targets,
                    superseded.clone(),
                )?;
                AccessPath::from_ledger(selector.map(Arc::new), seqs, *reverse)
            }
            QueryAccessPath::Index { ranges, reverse, needs_deduplication, .. } => {
                let index = index.ok_or_else(|| missing_index_error(plan))?;
                let mut scan = IndexScan::new(
                    view,
                    index,
                    ranges,
                    *reverse,
                    *needs_deduplication,
                    run_grouping,
                );
                if let Some(leaf) = resume_leaf {
                    scan.seek_to(leaf)?;
                }
                AccessPath::Index(Box::new(scan))
            }
            QueryAccessPath::Words { lookup, range, reverse, .. } => {
                let index = index.ok_or_else(|| missing_index_error(plan))?;
                let (mut from_seq, mut end_seq) = view.seq_range(range)?;
                match (resume_leaf, reverse) {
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

/// The leaves of `range`, from those with the commit time of `resume_leaf` on.
fn remaining_seqs(
    view: &CollectionView,
    range: &LedgerRange,
    reverse: bool,
    resume_leaf: Option<&StoredLeaf>,
) -> Result<Range<u64>> {
    let (mut from_seq, mut end_seq) = view.seq_range(range)?;
    if let Some(leaf) = resume_leaf {
        match reverse {
            // Records with equal commit times may be sorted in the opposite order, so start with all of them.
            false => from_seq = from_seq.max(view.seq_at_time(leaf.time_us)?),
            true => end_seq = end_seq.min(view.seq_at_time(leaf.time_us.saturating_add(1))?),
        }
    }
    Ok(from_seq..end_seq)
}

fn missing_index_error(plan: &QueryPlan) -> Error {
    let name = plan.index_name.as_deref().unwrap_or_default();
    Error::new(Code::Internal, format!("the query plan uses index {name:?}, which is not active"))
}

/// Returns the record of a leaf in the form that filters and sort orders use.
pub(crate) fn to_encoded_record<'a>(
    leaf: &'a StoredLeaf,
    document: &'a Document,
) -> Result<EncodedRecord<'a>> {
    let key = key_text(leaf.key.as_deref(), leaf.seq)?;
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
    pub is_in_order: bool,
    reader: LedgerReader,
    /// The records of the next index entries.
    batch: LeafBatch,
    batch_size: usize,
    batch_max: usize,
    /// See [`ScanFilter::may_parallelize`].
    may_parallelize: bool,
    /// See [`ScanFilter::needs_documents`].
    needs_documents: bool,
    pub read_counts: ReadCounts,
}

impl MatchIter {
    /// Prepares the matches of `plan`. If they come in the requested order, reading starts at the position of the
    /// record `resume_leaf`. This record itself may be among the results.
    ///
    /// A caller that needs only some `value_targets` of the matches, in any order, may get rows of columns instead of
    /// records.
    pub fn new(
        view: &CollectionView,
        plan: &QueryPlan,
        index: Option<Arc<SecondaryIndex>>,
        resume_leaf: Option<&StoredLeaf>,
        limit: Option<u64>,
        value_targets: Option<&[Target]>,
    ) -> Result<Self> {
        let run_grouping = IndexRunGrouping::from_plan(plan);
        let is_in_order = plan.is_sorted || run_grouping.is_some();
        if let Some(tracker) = &view.mismatch_tracker {
            tracker.record_plan(plan, index.as_ref(), is_in_order && limit.is_some());
        }
        let may_read_old_revisions = matches!(
            plan.access,
            QueryAccessPath::Ledger { .. }
                | QueryAccessPath::Index { .. }
                | QueryAccessPath::Words { .. }
        );
        let mut residual = ResidualFilter {
            filter: plan.residual_filter.clone(),
            is_covered: plan.is_covered,
            superseded: (may_read_old_revisions && view.hides_old_revisions()).then(Arc::default),
        };
        let mut matches = MatchIter {
            path: AccessPath::new(
                view,
                plan,
                index,
                run_grouping,
                resume_leaf.filter(|_| is_in_order),
                value_targets,
                &mut residual.superseded,
            )?,
            needs_documents: plan.residual_filter.needs_document()
                || value_targets
                    .is_none_or(|targets| targets.iter().any(|it| it.field().is_some()))
                || view.collection.has_personal_keys,
            reader: view.collection.ledger.reader(),
            view: view.clone(),
            residual,
            is_in_order,
            batch: LeafBatch::default(),
            batch_size: 0,
            batch_max: 0,
            may_parallelize: true,
            read_counts: ReadCounts::default(),
        };
        matches.set_limit(limit);
        Ok(matches)
    }

    /// Chooses the sizes of batches for a caller that takes at most `limit` further matches.
    pub fn set_limit(&mut self, limit: Option<u64>) {
        self.batch_max = limit.unwrap_or(u64::MAX).clamp(1, BATCH_RECORDS_MAX as u64) as usize;
        // If each entry is a result, a small limit is one batch. Growing batches would read beyond it.
        let is_one_batch =
            self.residual.filter.matches_everything() && limit == Some(self.batch_max as u64);
        self.batch_size = if is_one_batch { self.batch_max } else { self.batch_max.min(8) };
    }

    /// Whether the filter needs only index entries, and no documents.
    pub fn is_decided_by_entries(&self) -> bool {
        matches!(self.path, AccessPath::Index(_) | AccessPath::Postings(_))
            && self.residual.is_covered
    }

    /// Passes up to `count_max` matches, and returns their number. Only if they
    /// [are decided by entries](MatchIter::is_decided_by_entries), and before the first one is read.
    pub fn skip_entries(&mut self, count_max: u64) -> Result<u64> {
        let MatchIter { view, residual, path, read_counts, .. } = self;
        let mut count = 0;
        while count < count_max
            && let Some((seq, is_match)) = path.next_entry(residual)?
        {
            read_counts.entry_count += 1;
            let is_visible = is_match
                && (residual.superseded.is_none()
                    || view.collection.is_newest_revision(seq, view.end_seq)?);
            count += u64::from(is_visible);
        }
        Ok(count)
    }

    /// Returns the next matching record. Only for matches that were prepared without `value_targets`.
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
    pub fn requeue_as_records(&mut self, stripe: &Stripe, rows: &[RowIndex]) {
        if let AccessPath::ColumnScan(column_scan) = &mut self.path {
            column_scan.requeue_as_records(stripe, rows);
        }
    }

    /// See [`ColumnScan::set_sort_bound`].
    pub fn set_sort_bound(&mut self, sort: &Sort, last_key: Option<&[u8]>) {
        if let AccessPath::ColumnScan(column_scan) = &mut self.path {
            column_scan.set_sort_bound(sort, last_key);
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
        self.next_admitted_by(None)
    }

    /// Like [`MatchIter::next`], for a caller that reads all matches. A scan passes most of them to `consume` instead
    /// of returning them. These have a document only if the `value_targets` need one.
    pub fn next_consuming(&mut self, consume: MatchConsumer<'_>) -> Result<Option<MatchChunk>> {
        self.next_chunk(None, Some(consume))
    }

    /// Like [`MatchIter::next`], for a sort. It may leave out matches that `cutoff` does not admit.
    pub fn next_admitted_by(
        &mut self,
        cutoff: Option<SortCutoff<'_>>,
    ) -> Result<Option<MatchChunk>> {
        self.next_chunk(cutoff, None)
    }

    fn next_chunk(
        &mut self,
        cutoff: Option<SortCutoff<'_>>,
        mut consume: Option<MatchConsumer<'_>>,
    ) -> Result<Option<MatchChunk>> {
        loop {
            if !self.batch.is_empty()
                && let Some(leaf) = self.next_in_batch()?
            {
                return Ok(Some(MatchChunk::Leaf(leaf)));
            }
            self.view.check_not_dropped()?;
            supervision::check_cancelled()?;
            let may_parallelize = self.may_parallelize;
            let scan_filter = ScanFilter {
                view: &self.view,
                residual: &self.residual,
                sort_cutoff: cutoff,
                may_parallelize,
                needs_documents: self.needs_documents,
            };
            let step = match &mut self.path {
                AccessPath::Nothing => None,
                AccessPath::Index(_) | AccessPath::Postings(_) => {
                    if !self.begin_batch()? {
                        return Ok(None);
                    }
                    continue;
                }
                AccessPath::KeyRange(records) => {
                    records.next().transpose()?.map(ScanStep::Candidate)
                }
                AccessPath::Revisions(leaves) => {
                    leaves.next().transpose()?.map(ScanStep::Candidate)
                }
                AccessPath::Scan(scan) => scan.next(&scan_filter, &mut consume)?,
                AccessPath::ColumnScan(column_scan) => {
                    match column_scan.next(&scan_filter, &mut consume)? {
                        Some(ColumnScanStep::Leaves(step)) => Some(step),
                        Some(ColumnScanStep::Rows(stripe, rows)) => {
                            return Ok(Some(MatchChunk::Rows(stripe, rows)));
                        }
                        None => None,
                    }
                }
                AccessPath::PointLookups(keys) => match keys.next() {
                    None => None,
                    Some(key) => match self.view.get(key.as_bytes(), None)? {
                        None => continue,
                        Some(leaf) => Some(ScanStep::Candidate(leaf)),
                    },
                },
            };
            match step {
                None => return Ok(None),
                Some(ScanStep::Skipped(count)) => self.read_counts.record_count += count,
                Some(ScanStep::Match(leaf)) => {
                    self.read_counts.record_count += 1;
                    return Ok(Some(MatchChunk::Leaf(leaf)));
                }
                Some(ScanStep::Candidate(leaf)) => {
                    self.read_counts.record_count += 1;
                    if self.residual.accepts(&self.view, &leaf.as_borrowed(), None)? {
                        return Ok(Some(MatchChunk::Leaf(leaf)));
                    }
                }
            }
        }
    }

    /// Lets workers read all matches, for a caller to whom their order does not matter. Each worker has a state
    /// from `init_state`, and calls `read` with one chunk of the matches after the other. It must read each chunk to
    /// its end. Returns the states. The error is the one that a single worker would meet first.
    pub fn fold_parallel<S: Send>(
        mut self,
        workers: &Workers,
        init_state: impl Fn() -> S + Sync,
        read: impl Fn(&mut S, &mut MatchIter) -> Result<()> + Sync,
    ) -> Result<Vec<S>> {
        /// A worker's state, and its matches.
        struct WorkerState<S> {
            state: S,
            matches: MatchIter,
        }

        let chunks = if workers.count() > 1 { self.split_into_chunks() } else { Vec::new() };
        let workers = workers.at_most(chunks.len() / CHUNKS_PER_WORKER);
        if workers.count() == 1 {
            let mut state = init_state();
            read(&mut state, &mut self)?;
            return Ok(vec![state]);
        }
        let selector = self.selector().cloned();
        let MatchIter { view, residual, needs_documents, .. } = &self;
        let new_worker_state = || {
            let matches = MatchIter {
                view: view.clone(),
                residual: residual.clone(),
                path: AccessPath::from_ledger(selector.clone(), 0..0, false),
                is_in_order: false,
                reader: view.collection.ledger.reader(),
                batch: LeafBatch::default(),
                batch_size: BATCH_RECORDS_MAX,
                batch_max: BATCH_RECORDS_MAX,
                may_parallelize: false,
                needs_documents: *needs_documents,
                read_counts: ReadCounts::default(),
            };
            WorkerState { state: init_state(), matches }
        };
        let worker_states = workers.fold(
            chunks.len(),
            new_worker_state,
            |WorkerState { state, matches }, index| {
                match &mut matches.path {
                    AccessPath::Scan(scan) => scan.continue_with(chunks[index].clone()),
                    AccessPath::ColumnScan(column_scan) => {
                        column_scan.continue_with(chunks[index].clone())
                    }
                    _ => unreachable!("workers read the ledger"),
                }
                read(state, matches)
            },
        )?;
        Ok(worker_states.into_iter().map(|worker| worker.state).collect())
    }

    fn selector(&self) -> Option<&Arc<RowSelector>> {
        if let AccessPath::ColumnScan(column_scan) = &self.path {
            Some(&column_scan.selector)
        } else {
            None
        }
    }

    /// Divides a range of the ledger that was not begun into the tasks of workers. Other access paths have none.
    fn split_into_chunks(&self) -> Vec<Range<u64>> {
        let remaining = match &self.path {
            AccessPath::Scan(scan) => scan.remaining_ascending(),
            AccessPath::ColumnScan(column_scan) => column_scan.remaining_ascending(),
            _ => None,
        };
        let mut remaining = remaining.unwrap_or_default();
        let mut chunks = Vec::new();
        while !remaining.is_empty() {
            let span = self.selector().map(|selector| selector.take_span(&mut remaining, false));
            let has_columns = span.as_ref().is_some_and(|span| span.has_columns);
            let stripe_rows = self.view.collection.columns.stripe_rows();
            let mut seqs =
                span.map_or_else(|| take_leaves(&mut remaining, stripe_rows, false), |it| it.seqs);
            // Documents take a hundred times as long as rows of columns.
            let is_one_chunk = has_columns || !is_stored_locally(&self.view, seqs.start);
            let count = if is_one_chunk { stripe_rows } else { 2 * leaves_per_chunk(&self.view) };
            while !seqs.is_empty() {
                chunks.push(take_leaves(&mut seqs, count, false));
            }
        }
        chunks
    }

    /// Resolves the next batch of index entries. Returns false if there were none.
    fn begin_batch(&mut self) -> Result<bool> {
        let view = &self.view;
        let residual = &self.residual;
        let reads = &mut self.read_counts;
        let mut seqs = Vec::with_capacity(self.batch_size);
        let mut has_entries = false;
        while seqs.len() < self.batch_size {
            let Some((seq, may_match)) = self.path.next_entry(residual)? else { break };
            has_entries = true;
            reads.entry_count += 1;
            if may_match {
                seqs.push(seq);
            }
        }
        self.batch_size = (self.batch_size * 2).min(self.batch_max);
        let read = |seq| residual.read_if_accepted(view, &mut self.reader, seq, reads);
        self.batch = LeafBatch::new(&seqs, read)?;
        Ok(has_entries)
    }

    fn next_in_batch(&mut self) -> Result<Option<StoredLeaf>> {
        let MatchIter { batch, residual, view, reader, read_counts, .. } = self;
        batch.next(|seq| residual.read_if_accepted(view, reader, seq, read_counts))
    }

    /// Calls `visit` with the values of all matching index entries, and with the number of entries that have them.
    /// Only for plans of [`query::plan_value_read`](crate::query::plan_value_read) that need no records.
    pub fn for_each_value(
        &mut self,
        visit: impl FnMut(&IndexEntry<'_>, u64) -> Result<()>,
    ) -> Result<()> {
        match &mut self.path {
            AccessPath::Index(scan) => scan.for_each_value(&self.residual.filter, visit),
            // No entry can match.
            _ => Ok(()),
        }
    }

    /// Counts the matches. If index entries are enough to evaluate the filter, no records are read.
    pub fn count(mut self) -> Result<u64> {
        if self.is_decided_by_entries() {
            return self.skip_entries(u64::MAX);
        }
        let workers = self.view.collection.columns.workers().clone();
        let counts = self.fold_parallel(&workers, u64::default, |count, matches| {
            while let Some(chunk) = matches.next_consuming(&mut |_| {
                *count += 1;
                Ok(())
            })? {
                *count += if let MatchChunk::Rows(_, rows) = chunk { rows.len() as u64 } else { 1 };
            }
            Ok(())
        })?;
        Ok(counts.into_iter().sum())
    }
}
