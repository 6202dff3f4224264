//! Aggregation: reads the records that match a filter, or index entries or columns that have all needed values, and
//! groups them. Records are read in the order of the plan, which for most filters is that of the ledger.

use super::column_scan::MatchChunk;
use super::matches::{MatchIter, query_record};
use super::{QueryExecution, ShardQuery, count_index_use};
use crate::document::Document;
use crate::error::Result;
use crate::host::parallel::Workers;
use crate::host::supervision::MemoryReservation;
use crate::ledger::{BodySlot, StoredLeaf};
use crate::query::{
    self, Aggregation, Aggregator, Filter, GroupWriter, IndexFields, Sort, Target, Warning,
};
use crate::shard::state::CollectionView;

/// A worker needs about this much memory besides the groups, for the columns of a stripe and a batch of keys.
const WORKER_BYTES: u64 = 4 << 20;

/// What one worker needs to add records to the groups.
struct Grouper<'g> {
    adder: GroupWriter<'g>,
    memory: MemoryReservation,
}

impl Grouper<'_> {
    /// Adds all matches that are left.
    fn add_all(&mut self, matches: &mut MatchIter) -> Result<()> {
        while let Some(part) = matches.next()? {
            match part {
                MatchChunk::Leaf(leaf) => {
                    with_document(&leaf, |document| {
                        self.adder.add(&query_record(&leaf, document)?, 1)
                    })?;
                }
                MatchChunk::Rows(stripe, rows) => {
                    matches.read_records(&stripe, &self.adder.add_rows(&stripe, rows)?);
                }
            }
            self.memory.grow_to(self.adder.groups_bytes())?;
        }
        Ok(())
    }
}

impl CollectionView {
    /// Returns the groups of the records that match `filter`, which replaces the filter of `aggregation`, and warnings
    /// about skipped values.
    pub fn aggregate(
        &self,
        aggregation: &Aggregation,
        filter: &Filter,
    ) -> Result<(Vec<Document>, Vec<Warning>)> {
        let bytes_max = self.collection.columns.groups_bytes_max();
        let workers =
            self.collection.columns.workers().at_most((bytes_max / WORKER_BYTES) as usize);
        let mut groups = Aggregator::new(aggregation, workers.clone(), bytes_max);
        let mut memory = MemoryReservation::default();
        if !self.add_min_max(aggregation, filter, &mut groups)? {
            loop {
                self.add_matches(aggregation, filter, &groups, &workers, &mut memory)?;
                if !groups.next_pass()? {
                    break;
                }
            }
        }
        let (groups, subjects) = groups.finish_with_probes(filter)?;
        Ok((groups, self.query_warnings(filter, &Sort::default(), subjects)?))
    }

    /// If the aggregation needs only the count, minima and maxima of all records, reads one record for each minimum or
    /// maximum. Returns false if that is not possible, because no index has the order.
    fn add_min_max(
        &self,
        aggregation: &Aggregation,
        filter: &Filter,
        groups: &mut Aggregator<'_>,
    ) -> Result<bool> {
        let Some(extremes) = aggregation.extremes() else { return Ok(false) };
        if !extremes.is_empty() && !filter.is_all() {
            return Ok(false);
        }
        for (at, (target, is_max)) in extremes.into_iter().enumerate() {
            let Some(mut found) = self.find_min_or_max(target, is_max)? else { return Ok(false) };
            if let Some(leaf) = found.next().transpose()? {
                with_document(&leaf, |document| {
                    groups.add_extreme(at, &query_record(&leaf, document)?)
                })?;
                // An index does not have amounts and times in their order if they are texts.
                if self.may_have_readable_text(target)? {
                    return Ok(false);
                }
            }
        }
        groups.set_count(self.count(filter)?);
        Ok(true)
    }

    fn may_have_readable_text(&self, target: &Target) -> Result<bool> {
        let Some(path) = target.field() else { return Ok(false) };
        let filter = Filter::may_have_readable_text(path);
        let query = ShardQuery { filter, sort: Sort::default(), limit: Some(1), after_seq: None };
        Ok(self.clone().with_warnings(false).find(&query)?.next().transpose()?.is_some())
    }

    /// Finds the record with the lowest or highest value. Returns `None` if this would read many records.
    fn find_min_or_max(&self, target: &Target, is_max: bool) -> Result<Option<QueryExecution>> {
        let sign = if is_max { "-" } else { "" };
        let field = format!("{sign}{}", target.as_str());
        // The direction in which equal values are read depends on that of the index.
        for tie_breaker in ["-$seq", "$seq"] {
            let mut sort = vec![field.clone()];
            if *target != Target::Seq {
                sort.push(tie_breaker.to_owned());
            }
            let query = ShardQuery {
                filter: Filter::has(target),
                sort: Sort::parse(&sort)?,
                limit: Some(1),
                after_seq: None,
            };
            let (plan, index) = self.plan(&query)?;
            if plan.sorted {
                return self.execute_plan(&query, &plan, index).map(Some);
            }
        }
        Ok(None)
    }

    fn add_matches(
        &self,
        aggregation: &Aggregation,
        filter: &Filter,
        groups: &Aggregator<'_>,
        workers: &Workers,
        memory: &mut MemoryReservation,
    ) -> Result<()> {
        // An index also has entries of old revisions. Only a record shows whether it is the newest.
        let has_revisions = self.hides_old_revisions();
        let mut is_covered = false;
        let (plan, index) = self.plan_with(|indexes, statistics| {
            let has_values =
                |fields: &IndexFields| !has_revisions && aggregation.is_covered_by(fields);
            let (plan, covered) = query::plan_values(filter, &has_values, indexes, statistics);
            is_covered = covered;
            plan
        })?;
        let values: Vec<Target> = aggregation.targets().cloned().collect();
        let scan_plan = || query::plan_count(filter, &[], &self.planner_stats());
        let (plan, index, is_covered) =
            match self.plan_for_columns(&plan, !is_covered, &values, scan_plan)? {
                Some(scan_plan) => (scan_plan, None, false),
                None => (plan, index, is_covered),
            };
        count_index_use(index.as_deref());
        let mut matches = MatchIter::new(self, &plan, index, None, None, Some(&values))?;
        if is_covered {
            let mut adder = groups.writer();
            matches.each_value(|entry, count| {
                adder.add(entry, count)?;
                memory.grow_to(adder.groups_bytes())
            })?;
            return adder.flush();
        }
        let start = || Grouper { adder: groups.writer(), memory: memory.clone() };
        let mut groupers = matches.fold_parallel(workers, start, Grouper::add_all)?;
        groupers.iter_mut().try_for_each(|grouper| grouper.adder.flush())?;
        // The caller takes over the permit of its grouper, before that is dropped.
        memory.grow_to(groups.bytes())
    }
}

/// Calls `visit` with the document of a record that is not erased.
fn with_document(leaf: &StoredLeaf, visit: impl FnOnce(&Document) -> Result<()>) -> Result<()> {
    match &leaf.slot {
        BodySlot::Live { body, .. } => visit(&Document::from_trusted(body.clone())),
        _ => Ok(()),
    }
}
