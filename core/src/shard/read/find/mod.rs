//! Executing a query plan on a snapshot. It reads the records of the plan's access path, checks the remaining
//! conditions, and sorts the matches if they do not come in order.
//!
//! Memory is bounded. It holds one batch of records, the runs of equal index fields that have to be sorted, and, if no
//! index provides the order, the sort keys.
//!
//! ```text
//!   Plan ──► index entries ────────► records in batches, by position ──► newest? ──► filter ─┐
//!            or records themselves  ─────────────────────────────────────────────────────────┤
//!            or columns (`sweep.rs`) ──► rows that match, and records that may ──────────────┤
//!                                                       ◄── order, limit, cursor ◄───────────┘
//! ```
//!
//! Several workers share a long range of the ledger. For counts and groups, each takes whole pieces
//! (`Matches::share`). Where the order matters, they work ahead of one reader (`scan.rs`, `sweep.rs`).

mod doubts;
mod grouped;
mod index_scan;
mod matches;
mod postings;
mod replaced;
mod revisions;
mod scan;
mod selector;
mod sorted;
mod sweep;
mod usable;

use std::ops::Bound;
use std::sync::Arc;

pub use self::doubts::Doubts;
use self::matches::Matches;
pub(crate) use self::matches::encoded;
use self::revisions::Revisions;
use self::sorted::{Sorted, sort_key};
pub use self::sweep::ColumnReads;
use crate::error::Result;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::query::{self, Access, Filter, IndexStat, Plan, Sort, Statistics};
use crate::shard::index::Index;
use crate::shard::read::KeyRange;
use crate::shard::state::View;

/// Maximum number of records that are resolved together.
const BATCH_MAX: usize = 128;

/// A parsed query.
#[derive(Clone, Debug)]
pub struct Query {
    /// Condition that records must match.
    pub filter: Filter,
    /// Requested order.
    pub sort: Sort,
    /// Maximum number of results.
    pub limit: Option<u64>,
    /// Sequence number of the last record on the previous page.
    pub after_seq: Option<u64>,
}

/// Numbers of items read to answer a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reads {
    /// Index entries.
    pub entries: u64,
    /// Records.
    pub records: u64,
}

/// Estimates for the query planner.
struct Figures<'a> {
    view: &'a View,
    indexes: &'a [Arc<Index>],
}

impl Statistics for Figures<'_> {
    fn records(&self) -> u64 {
        self.view.records
    }

    fn range_entries(&self, index: usize, from: &[u8], to: &[u8]) -> u64 {
        let Some(index) = self.indexes.get(index) else { return u64::MAX };
        let (lower, upper) = (Bound::Included(from), Bound::Excluded(to));
        // An unreadable table is only estimated as expensive here. If the plan uses it, reading it returns the error.
        index.tables.load().estimate(lower, upper).unwrap_or(u64::MAX)
    }

    fn has_entries(&self, index: usize, from: &[u8], to: &[u8]) -> bool {
        let Some(index) = self.indexes.get(index) else { return true };
        let (lower, upper) = (Bound::Included(from), Bound::Excluded(to));
        // An error counts as an entry. If the plan reads this range, it returns the error.
        index.tables.load().scan(lower, upper, self.view.end_seq, false).next().is_some()
    }

    fn key_range_entries(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> u64 {
        self.view.collection.tables.load().estimate(lower, upper).unwrap_or(u64::MAX)
    }
}

impl View {
    /// Returns the indexes that queries on this snapshot may use.
    fn ready_indexes(&self) -> Vec<Arc<Index>> {
        let running = self.collection.indexes.load();
        let ready = self.descriptor.indexes.iter().filter(|index| index.is_ready());
        ready
            .filter_map(|index| running.iter().find(|running| running.id == index.id))
            .filter(|index| index.is_complete() && !index.is_outdated())
            .cloned()
            .collect()
    }

    /// Chooses a plan for a query. Returns the plan and the index it uses.
    pub fn plan(&self, query: &Query) -> Result<(Plan, Option<Arc<Index>>)> {
        if query.sort.reads_times() {
            let (plan, index) =
                self.plan(&Query { sort: Sort::default(), limit: None, ..query.clone() })?;
            return Ok((Plan { sorted: false, runs: None, ..plan }, index));
        }
        let (mut plan, index) = self.plan_with(|stats, figures| {
            query::plan(&query.filter, &query.sort, query.limit, stats, figures)
        })?;
        if self.shows_all_revisions {
            revisions::correct_order(&mut plan, &query.sort);
        }
        if !plan.sorted && plan.runs.is_none() && query.limit.is_some() {
            let other =
                || query::plan(&query.filter, &query.sort, query.limit, &[], &self.figures());
            if let Some(other) = self.plan_for_columns(&plan, true, &query.sort.targets(), other)? {
                return Ok((other, None));
            }
        }
        Ok((plan, index))
    }

    /// The estimates for a plan without indexes.
    fn figures(&self) -> Figures<'_> {
        Figures { view: self, indexes: &[] }
    }

    fn plan_with(
        &self,
        choose: impl FnOnce(&[IndexStat<'_>], &dyn Statistics) -> Plan,
    ) -> Result<(Plan, Option<Arc<Index>>)> {
        let indexes = self.ready_indexes();
        let mut stats = Vec::with_capacity(indexes.len());
        for (id, index) in indexes.iter().enumerate() {
            let holds_arrays = index.holds_arrays(self.end_seq)?;
            stats.push(IndexStat {
                name: &index.name,
                id,
                fields: &index.fields,
                unique: index.unique && !self.is_past && !self.shows_all_revisions,
                sparse: index.sparse,
                holds_arrays,
                has_overflow: holds_arrays && index.has_overflow(self.end_seq)?,
                entries: index.tables.load().entries(),
            });
        }
        let figures = Figures { view: self, indexes: &indexes };
        let plan = choose(&stats, &figures);
        let used = match &plan.access {
            Access::Index { index, .. } | Access::Words { index, .. } => {
                indexes.get(*index).cloned()
            }
            _ => None,
        };
        Ok((plan, used))
    }

    /// Plans and executes a query.
    pub fn find(&self, query: &Query) -> Result<Found> {
        let (plan, index) = self.plan(query)?;
        self.find_by(query, &plan, index)
    }

    /// Executes a query with the plan and index that [`View::plan`] returned.
    pub fn find_by(&self, query: &Query, plan: &Plan, index: Option<Arc<Index>>) -> Result<Found> {
        note_use(index.as_deref());
        let after = query.after_seq.map(|seq| self.collection.read(seq)).transpose()?;
        let after_key = after.as_ref().map(|leaf| sort_key(&query.sort, leaf)).transpose()?;
        let values = (!plan.sorted).then(|| query.sort.targets());
        let matches =
            Matches::new(self, plan, index, after.as_ref(), query.limit, values.as_deref())?;
        let order = match matches.in_order {
            true => {
                let skip = after_key.map(|key| (query.sort.clone(), key));
                InOrder::Direct { matches, skip }
            }
            false => InOrder::Sorted(Sorted::new(
                self,
                matches,
                &query.sort,
                query.limit,
                after_key.as_deref(),
            )?),
        };
        let doubts = self.doubts.clone().inspect(|doubts| doubts.examine_again());
        Ok(Found { order, left: query.limit, doubts: doubts.map(|it| (it, query.sort.clone())) })
    }

    /// Returns the number of matching records. For all records of an earlier moment, reads all keys.
    pub fn count(&self, filter: &Filter) -> Result<u64> {
        if filter.is_all() && self.shows_all_revisions {
            return Revisions::in_range(self, KeyRange::all()).count_entries();
        }
        if filter.is_all() {
            return match self.is_past {
                true => self.scan(&KeyRange::all()).count_keys(),
                false => Ok(self.readable_keys()),
            };
        }
        let (plan, index) =
            self.plan_with(|stats, figures| query::plan_count(filter, stats, figures))?;
        let reads_records = !plan.covered || self.hides_old_revisions();
        let other = || query::plan_count(filter, &[], &self.figures());
        let other = self.plan_for_columns(&plan, reads_records, &[], other)?;
        let (plan, index) = other.map_or((plan, index), |other| (other, None));
        note_use(index.as_deref());
        Matches::new(self, &plan, index, None, None, Some(&[]))?.count()
    }
}

fn note_use(index: Option<&Index>) {
    if let Some(index) = index {
        index.uses.fetch_add(1, Ordering::Relaxed);
    }
}

#[allow(clippy::large_enum_variant, reason = "a query has only one")]
enum InOrder {
    Direct { matches: Matches, skip: Option<(Sort, Vec<u8>)> },
    Sorted(Sorted),
}

/// Iterates over the results of a query. Records are read on demand.
pub struct Found {
    order: InOrder,
    left: Option<u64>,
    doubts: Option<(Arc<Doubts>, Sort)>,
}

impl Found {
    /// Whether the limit is reached.
    pub fn is_full(&self) -> bool {
        self.left == Some(0)
    }

    /// Returns how many index entries and records were read so far.
    pub fn reads(&self) -> Reads {
        match &self.order {
            InOrder::Direct { matches, .. } => matches.reads,
            InOrder::Sorted(sorted) => sorted.reads,
        }
    }

    /// Returns what was read from columns so far.
    pub fn column_reads(&self) -> ColumnReads {
        match &self.order {
            InOrder::Direct { matches, .. } => matches.column_reads(),
            InOrder::Sorted(sorted) => sorted.column_reads.clone(),
        }
    }

    fn step(&mut self) -> Result<Option<StoredLeaf>> {
        if self.left == Some(0) {
            return Ok(None);
        }
        let leaf = match &mut self.order {
            InOrder::Sorted(sorted) => sorted.next()?,
            InOrder::Direct { matches, skip } => loop {
                let leaf = matches.next_record()?;
                match (&leaf, &*skip) {
                    (Some(found), Some((sort, after))) if sort_key(sort, found)? <= *after => {}
                    _ => {
                        *skip = None;
                        break leaf;
                    }
                }
            },
        };
        if let Some(leaf) = &leaf {
            if let Some((doubts, sort)) = &self.doubts {
                sorted::examine(doubts, sort, leaf)?;
            }
            self.left = self.left.map(|left| left - 1);
        }
        Ok(leaf)
    }
}

impl Iterator for Found {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if step.is_err() {
            self.left = Some(0);
        }
        step.transpose()
    }
}
