//! Finding the matching records, in the order of the plan's access path. Records are read one by one, or resolved from
//! index entries in batches. Then the conditions that the access path does not cover are checked.

use std::collections::VecDeque;
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::index_scan::{FieldRuns, IndexScan};
use super::postings::Postings;
use super::revisions::Revisions;
use super::scan::{Scan, Scanned, Sieve, is_local, piece_leaves, take_leaves};
use super::selector::Selector;
use super::sorted::Cutoff;
use super::sweep::{ColumnReads, Part, Sweep, Swept};
use super::{BATCH_MAX, Doubts, Reads};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::parallel::Workers;
use crate::host::{quick, supervision};
use crate::ledger::{LedgerReader, Slot, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::column::{Row, Stripe};
use crate::query::plan::LedgerRange;
use crate::query::{
    Access, Encoded, Filter, IndexEntry, Plan, Provenance, Sort, Target, TransactionId,
};
use crate::shard::index::Index;
use crate::shard::read::backward::Backward;
use crate::shard::read::{KeyRange, Records};
use crate::shard::state::View;

/// This many pieces of the ledger are worth a thread.
const PIECES_PER_WORKER: usize = 2;

pub(super) type Leaves = Box<dyn Iterator<Item = Result<StoredLeaf>> + Send>;

enum AccessPath {
    Nothing,
    Index(Box<IndexScan>),
    Postings(Box<Postings>),
    Keyed(Box<Records>),
    Points(std::vec::IntoIter<String>),
    Leaves(Leaves),
    Scan(Box<Scan>),
    Sweep(Box<Sweep>),
}

impl AccessPath {
    /// Opens the access path of `plan`. If `after` is given, reading starts at the position of this record.
    fn new(
        view: &View,
        plan: &Plan,
        index: Option<Arc<Index>>,
        runs: Option<FieldRuns>,
        after: Option<&StoredLeaf>,
        values: Option<&[Target]>,
    ) -> Result<Self> {
        Ok(match &plan.access {
            Access::Nothing => AccessPath::Nothing,
            Access::Keys { points } if view.shows_all_revisions => {
                AccessPath::Leaves(Box::new(Revisions::of_keys(view, points)))
            }
            Access::Keys { points } => AccessPath::Points(points.clone().into_iter()),
            Access::KeyRange { lower, upper, reverse } => {
                let mut range =
                    KeyRange { lower: lower.clone(), upper: upper.clone(), reverse: *reverse };
                if let Some(key) = after.and_then(|leaf| leaf.key.as_deref()) {
                    match reverse {
                        false => range.lower = Bound::Included(key.to_vec()),
                        true => range.upper = Bound::Included(key.to_vec()),
                    }
                }
                match view.shows_all_revisions {
                    true => AccessPath::Leaves(Box::new(Revisions::in_range(view, range))),
                    false => AccessPath::Keyed(Box::new(view.scan(&range))),
                }
            }
            Access::Ledger { range, reverse } => {
                // A scan reads ahead, and asks for columns.
                quick::check()?;
                let seqs = stretch(view, range, *reverse, after)?;
                let selector = Selector::new(view, seqs.clone(), &plan.residual, values)?;
                AccessPath::of_ledger(selector.map(Arc::new), seqs, *reverse)
            }
            Access::Index { ranges, reverse, distinct, .. } => {
                let index = index.ok_or_else(|| missing_index(plan))?;
                let mut scan = IndexScan::new(view, index, ranges, *reverse, *distinct, runs);
                if let Some(leaf) = after {
                    scan.begin_at(leaf)?;
                }
                AccessPath::Index(Box::new(scan))
            }
            Access::Words { lookup, range, reverse, .. } => {
                let index = index.ok_or_else(|| missing_index(plan))?;
                let (mut from_seq, mut end_seq) = view.stretch(range)?;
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
    fn of_ledger(selector: Option<Arc<Selector>>, seqs: Range<u64>, reverse: bool) -> Self {
        match selector {
            Some(selector) => AccessPath::Sweep(Box::new(Sweep::new(selector, seqs, reverse))),
            None => AccessPath::Scan(Box::new(Scan::new(seqs, reverse))),
        }
    }

    /// Returns the sequence number of the next entry of an index, and whether its record can match.
    fn next_entry(&mut self, wanted: &Wanted) -> Result<Option<(u64, bool)>> {
        match self {
            AccessPath::Index(scan) => {
                let Some(entry) = scan.next()? else { return Ok(None) };
                Ok(Some((entry.seq, !wanted.covered || scan.decides(&wanted.filter, &entry)?)))
            }
            AccessPath::Postings(postings) => Ok(postings.next()?.map(|seq| (seq, true))),
            _ => Ok(None),
        }
    }
}

/// The leaves of `range`, from those with the commit time of `after` on.
fn stretch(
    view: &View,
    range: &LedgerRange,
    reverse: bool,
    after: Option<&StoredLeaf>,
) -> Result<Range<u64>> {
    let (mut from_seq, mut end_seq) = view.stretch(range)?;
    if let Some(leaf) = after {
        match reverse {
            // Records with equal commit times may be sorted in the opposite order, so start with all of them.
            false => from_seq = from_seq.max(view.seq_at(leaf.time_us)?),
            true => end_seq = end_seq.min(view.seq_at(leaf.time_us.saturating_add(1))?),
        }
    }
    Ok(from_seq..end_seq)
}

/// Iterates over the leaves `seqs`.
pub(super) fn between(view: &View, seqs: Range<u64>, reverse: bool) -> Leaves {
    match reverse {
        _ if seqs.is_empty() => Box::new(std::iter::empty()),
        false => {
            let below = move |leaf: &Result<StoredLeaf>| {
                leaf.as_ref().map_or(true, |leaf| leaf.seq < seqs.end)
            };
            Box::new(view.leaves(seqs.start).take_while(below))
        }
        true => Box::new(Backward::new(view, seqs.start, seqs.end)),
    }
}

fn missing_index(plan: &Plan) -> Error {
    let name = plan.index_name.as_deref().unwrap_or_default();
    Error::new(Code::Internal, format!("the query plan uses index {name:?}, which is not active"))
}

/// Conditions that remain to be checked.
#[derive(Clone)]
pub(super) struct Wanted {
    pub filter: Filter,
    /// Whether an index entry is enough to evaluate the filter.
    covered: bool,
    /// Whether the record must be the newest revision of its key.
    newest: bool,
}

impl Wanted {
    /// Whether a leaf is a record that is not erased, is the newest revision of its key if required, and matches the
    /// filter. The filter is not evaluated if `skips_filter` is true.
    pub fn accepts(&self, view: &View, leaf: &StoredLeaf, decided: bool) -> Result<bool> {
        let (LeafKind::Record, Some(key), Slot::Live { body, .. }) =
            (leaf.kind, &leaf.key, &leaf.slot)
        else {
            return Ok(false);
        };
        quick::spend(body.len())?;
        if self.newest && !view.collection.is_newest_of(key, leaf.seq, view.end_seq)? {
            return Ok(false);
        }
        match decided || self.filter.is_all() {
            true => Ok(true),
            false => {
                let document = Document::from_trusted(body.clone());
                Doubts::check(view.doubts.as_deref(), &self.filter, &encoded(leaf, &document)?)
            }
        }
    }
}

/// Returns the record of a leaf in the form that filters and sort orders use.
pub(crate) fn encoded<'a>(leaf: &'a StoredLeaf, document: &'a Document) -> Result<Encoded<'a>> {
    let key = leaf.key.as_deref().unwrap_or_default();
    let key = std::str::from_utf8(key).map_err(|_| {
        let detail = format!("the key at seq {} is not UTF-8", leaf.seq);
        Error::new(Code::Corrupt, detail)
    })?;
    let provenance = Provenance {
        revision: leaf.revision.unwrap_or(1),
        actor: leaf.actor.as_deref(),
        transaction: leaf.txn.as_deref().map(TransactionId::Stored),
    };
    Ok(Encoded { key, seq: leaf.seq, time_us: leaf.time_us, provenance, document })
}

/// Iterates over the matching records in the order of the access path.
pub(super) struct Matches {
    view: View,
    wanted: Wanted,
    path: AccessPath,
    /// Whether this order is the requested sort order.
    pub in_order: bool,
    reader: LedgerReader,
    ready: VecDeque<StoredLeaf>,
    batch: usize,
    batch_max: usize,
    /// See [`Sieve::is_shared`].
    is_shared: bool,
    pub reads: Reads,
}

impl Matches {
    /// Prepares the matches of `plan`. If they come in the requested order, reading starts at the position of the
    /// record `after`. This record itself may be among the results.
    ///
    /// A caller that needs only some `values` of the matches, in any order, may get rows of columns instead of
    /// records.
    pub fn new(
        view: &View,
        plan: &Plan,
        index: Option<Arc<Index>>,
        after: Option<&StoredLeaf>,
        limit: Option<u64>,
        values: Option<&[Target]>,
    ) -> Result<Self> {
        let runs = FieldRuns::of(plan);
        let in_order = plan.sorted || runs.is_some();
        if let Some(doubts) = &view.doubts {
            doubts.note_plan(plan, index.as_ref(), in_order && limit.is_some());
        }
        let batch_max = limit.map_or(BATCH_MAX, |limit| limit.clamp(1, BATCH_MAX as u64) as usize);
        // If each entry is a result, a small limit is one batch. Growing batches would read beyond it.
        let is_one_batch = plan.residual.is_all() && limit == Some(batch_max as u64);
        let meets_revisions = matches!(
            plan.access,
            Access::Ledger { .. } | Access::Index { .. } | Access::Words { .. }
        );
        let wanted = Wanted {
            filter: plan.residual.clone(),
            covered: plan.covered,
            newest: meets_revisions && view.hides_old_revisions(),
        };
        Ok(Matches {
            path: AccessPath::new(view, plan, index, runs, after.filter(|_| in_order), values)?,
            reader: view.collection.ledger.reader(),
            view: view.clone(),
            wanted,
            in_order,
            ready: VecDeque::new(),
            batch: if is_one_batch { batch_max } else { batch_max.min(8) },
            batch_max,
            is_shared: true,
            reads: Reads::default(),
        })
    }

    /// Returns the next matching record. Only for matches that were prepared without `values`.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<StoredLeaf>> {
        match self.next()? {
            Some(Part::Leaf(leaf)) => Ok(Some(leaf)),
            Some(Part::Rows(..)) => {
                Err(Error::new(Code::Internal, "rows were returned instead of records"))
            }
            None => Ok(None),
        }
    }

    /// Returns some of the rows that `next` has just returned again, as records.
    pub fn read_records(&mut self, stripe: &Stripe, rows: &[Row]) {
        if let AccessPath::Sweep(sweep) = &mut self.path {
            sweep.read_records(stripe, rows);
        }
    }

    /// See [`Sweep::note_sort`].
    pub fn note_sort(&mut self, sort: &Sort, last: Option<&[u8]>) {
        if let AccessPath::Sweep(sweep) = &mut self.path {
            sweep.note_sort(sort, last);
        }
    }

    /// Returns what was read from columns so far.
    pub fn column_reads(&self) -> ColumnReads {
        if let AccessPath::Sweep(sweep) = &self.path {
            sweep.reads.clone()
        } else {
            ColumnReads::default()
        }
    }

    /// Returns the next matching record, or several ones as rows of columns.
    #[inline]
    pub fn next(&mut self) -> Result<Option<Part>> {
        self.next_within(None)
    }

    /// Like [`Matches::next`], for a sort. It may leave out matches that `cutoff` does not admit.
    pub fn next_within(&mut self, cutoff: Option<Cutoff<'_>>) -> Result<Option<Part>> {
        loop {
            if let Some(leaf) = self.ready.pop_front() {
                return Ok(Some(Part::Leaf(leaf)));
            }
            self.view.check_live()?;
            supervision::check()?;
            let is_shared = self.is_shared;
            let sieve = Sieve { view: &self.view, wanted: &self.wanted, cutoff, is_shared };
            let step = match &mut self.path {
                AccessPath::Nothing => None,
                AccessPath::Index(_) | AccessPath::Postings(_) => {
                    if !self.fill()? {
                        return Ok(None);
                    }
                    continue;
                }
                AccessPath::Keyed(records) => records.next().transpose()?.map(Scanned::Candidate),
                AccessPath::Leaves(leaves) => leaves.next().transpose()?.map(Scanned::Candidate),
                AccessPath::Scan(scan) => scan.next(&sieve)?,
                AccessPath::Sweep(sweep) => match sweep.next(&sieve)? {
                    Some(Swept::Leaves(step)) => Some(step),
                    Some(Swept::Rows(stripe, rows)) => return Ok(Some(Part::Rows(stripe, rows))),
                    None => None,
                },
                AccessPath::Points(points) => match points.next() {
                    None => None,
                    Some(key) => match self.view.get(key.as_bytes(), None)? {
                        None => continue,
                        Some(leaf) => Some(Scanned::Candidate(leaf)),
                    },
                },
            };
            match step {
                None => return Ok(None),
                Some(Scanned::Passed(count)) => self.reads.records += count,
                Some(Scanned::Match(leaf)) => {
                    self.reads.records += 1;
                    return Ok(Some(Part::Leaf(leaf)));
                }
                Some(Scanned::Candidate(leaf)) => {
                    self.reads.records += 1;
                    if self.wanted.accepts(&self.view, &leaf, false)? {
                        return Ok(Some(Part::Leaf(leaf)));
                    }
                }
            }
        }
    }

    /// Lets workers read all matches, for a caller to whom their order does not matter. Each worker has a state from
    /// `start`, and calls `read` with one piece of the matches after the other. It must read each piece to its end.
    /// Returns the states. The error is the one that a single worker would meet first.
    pub fn share<S: Send>(
        mut self,
        workers: &Workers,
        start: impl Fn() -> S + Sync,
        read: impl Fn(&mut S, &mut Matches) -> Result<()> + Sync,
    ) -> Result<Vec<S>> {
        /// A worker's state, and its matches.
        struct Reading<S> {
            state: S,
            matches: Matches,
        }

        let pieces = if workers.count() > 1 { self.pieces() } else { Vec::new() };
        let workers = workers.at_most(pieces.len() / PIECES_PER_WORKER);
        if workers.count() == 1 {
            let mut state = start();
            read(&mut state, &mut self)?;
            return Ok(vec![state]);
        }
        let selector = self.selector().cloned();
        let Matches { view, wanted, .. } = &self;
        let begin = || {
            let matches = Matches {
                view: view.clone(),
                wanted: wanted.clone(),
                path: AccessPath::of_ledger(selector.clone(), 0..0, false),
                in_order: false,
                reader: view.collection.ledger.reader(),
                ready: VecDeque::new(),
                batch: BATCH_MAX,
                batch_max: BATCH_MAX,
                is_shared: false,
                reads: Reads::default(),
            };
            Reading { state: start(), matches }
        };
        let readings = workers.fold(pieces.len(), begin, |Reading { state, matches }, at| {
            match &mut matches.path {
                AccessPath::Scan(scan) => scan.continue_with(pieces[at].clone()),
                AccessPath::Sweep(sweep) => sweep.continue_with(pieces[at].clone()),
                _ => unreachable!("workers read the ledger"),
            }
            read(state, matches)
        })?;
        Ok(readings.into_iter().map(|reading| reading.state).collect())
    }

    fn selector(&self) -> Option<&Arc<Selector>> {
        if let AccessPath::Sweep(sweep) = &self.path { Some(&sweep.selector) } else { None }
    }

    /// Divides a range of the ledger that was not begun into the tasks of workers. Other access paths have none.
    fn pieces(&self) -> Vec<Range<u64>> {
        let left = match &self.path {
            AccessPath::Scan(scan) => scan.left_ascending(),
            AccessPath::Sweep(sweep) => sweep.left_ascending(),
            _ => None,
        };
        let mut left = left.unwrap_or_default();
        let mut pieces = Vec::new();
        while !left.is_empty() {
            let span = self.selector().map(|selector| selector.take_span(&mut left, false));
            let is_covered = span.as_ref().is_some_and(|span| span.is_covered);
            let rows = self.view.collection.columns.stripe_rows();
            let mut seqs = span.map_or_else(|| take_leaves(&mut left, rows, false), |it| it.seqs);
            // Documents take a hundred times as long as rows of columns.
            let is_whole = is_covered || !is_local(&self.view, seqs.start);
            let count = if is_whole { rows } else { 2 * piece_leaves(&self.view) };
            while !seqs.is_empty() {
                pieces.push(take_leaves(&mut seqs, count, false));
            }
        }
        pieces
    }

    /// Resolves the next batch of index entries. Returns false if there were none.
    fn fill(&mut self) -> Result<bool> {
        let view = &self.view;
        let wanted = &self.wanted;
        let reads = &mut self.reads;
        let mut seqs = Vec::with_capacity(self.batch);
        let mut any = false;
        while seqs.len() < self.batch {
            let Some((seq, may_match)) = self.path.next_entry(wanted)? else { break };
            any = true;
            reads.entries += 1;
            if may_match {
                seqs.push(seq);
            }
        }
        self.batch = (self.batch * 2).min(self.batch_max);
        let accepted = view.collection.read_batch(&mut self.reader, &seqs, |leaf| {
            reads.records += 1;
            wanted.accepts(view, leaf, wanted.covered)
        })?;
        self.ready.extend(accepted);
        Ok(any)
    }

    /// Calls `visit` with the values of all matching index entries, and with the number of entries that have them.
    /// Only for plans of [`query::plan_values`](crate::query::plan_values) that need no records.
    pub fn each_value(
        &mut self,
        visit: impl FnMut(&IndexEntry<'_>, u64) -> Result<()>,
    ) -> Result<()> {
        match &mut self.path {
            AccessPath::Index(scan) => scan.each_value(&self.wanted.filter, visit),
            // No entry can match.
            _ => Ok(()),
        }
    }

    /// Counts the matches. If index entries are enough to evaluate the filter, no records are read.
    pub fn count(mut self) -> Result<u64> {
        let mut count = 0;
        if matches!(self.path, AccessPath::Index(_) | AccessPath::Postings(_))
            && self.wanted.covered
            && !self.wanted.newest
        {
            while let Some((_, is_match)) = self.path.next_entry(&self.wanted)? {
                count += u64::from(is_match);
            }
            return Ok(count);
        }
        let workers = self.view.collection.columns.workers().clone();
        let counts = self.share(&workers, u64::default, |count, matches| {
            while let Some(part) = matches.next()? {
                *count += if let Part::Rows(_, rows) = part { rows.len() as u64 } else { 1 };
            }
            Ok(())
        })?;
        Ok(counts.into_iter().sum())
    }
}
