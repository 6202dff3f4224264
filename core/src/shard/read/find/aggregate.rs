//! Aggregation: reads the records that match a filter, or index entries or columns that have all needed values, and
//! groups them. Records are read in the order of the plan, which for most filters is that of the ledger.

use super::column_scan::MatchChunk;
use super::leaf_record::read_record;
use super::matches::MatchIter;
use super::{QueryExecution, ShardQuery, record_index_use};
use crate::collection::added_defaults::AddedDefault;
use crate::document::Document;
use crate::error::Result;
use crate::host::memory::MemoryReservation;
use crate::host::parallel::Workers;
use crate::ledger::BorrowedLeaf;
use crate::query::{
    self, Aggregation, Aggregator, Filter, GroupWriter, IndexFields, Sort, Target, Warning,
};
use crate::shard::state::CollectionView;

/// What one worker needs to add records to the groups.
struct Grouper<'g> {
    writer: GroupWriter<'g>,
    defaults: &'g [AddedDefault],
    memory: MemoryReservation,
}

impl Grouper<'_> {
    /// Adds all matches that are left.
    fn add_all(&mut self, matches: &mut MatchIter) -> Result<()> {
        while let Some(chunk) = matches.next_consuming(&mut |leaf| self.add(leaf))? {
            match chunk {
                MatchChunk::Leaf(leaf) => self.add(&leaf.as_borrowed())?,
                MatchChunk::Rows(stripe, rows) => {
                    matches.requeue_as_records(&stripe, &self.writer.add_rows(&stripe, rows)?);
                    self.memory.grow_to(self.writer.groups_bytes())?;
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, leaf: &BorrowedLeaf<'_>) -> Result<()> {
        read_record(leaf, self.defaults, |record| self.writer.add(record, 1))?;
        self.memory.grow_to(self.writer.groups_bytes())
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
        let bytes_max = self.collection.columns.aggregation_bytes_max();
        let workers = self.collection.columns.workers();
        let mut aggregator = Aggregator::new(aggregation, workers.clone(), bytes_max);
        let mut memory = MemoryReservation::default();
        if !self.add_min_max(aggregation, filter, &mut aggregator)? {
            loop {
                self.add_matches(aggregation, filter, &aggregator, workers, &mut memory)?;
                if !aggregator.next_pass()? {
                    break;
                }
            }
        }
        let (groups, warning_probes) = aggregator.finish_with_warning_probes(filter)?;
        Ok((groups, self.query_warnings(filter, &Sort::default(), warning_probes)?))
    }

    /// If the aggregation needs only the count, minima and maxima of all records, reads one record for each minimum or
    /// maximum. Returns false if that is not possible, because no index has the order.
    fn add_min_max(
        &self,
        aggregation: &Aggregation,
        filter: &Filter,
        aggregator: &mut Aggregator<'_>,
    ) -> Result<bool> {
        let Some(min_max_targets) = aggregation.extremes() else { return Ok(false) };
        if !min_max_targets.is_empty() && !filter.matches_everything() {
            return Ok(false);
        }
        for (measure_index, (target, is_max)) in min_max_targets.into_iter().enumerate() {
            let Some(mut results) = self.find_min_or_max(target, is_max)? else { return Ok(false) };
            if let Some(leaf) = results.next().transpose()? {
                read_record(&leaf.as_borrowed(), &[], |it| {
                    aggregator.add_min_or_max(measure_index, it)
                })?;
            }
        }
        aggregator.set_single_group_count(self.count(filter)?);
        Ok(true)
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
                filter: Filter::target_exists(target),
                sort: Sort::parse(&sort)?,
                limit: Some(1),
                after_seq: None,
            };
            let (plan, index) = self.plan(&query)?;
            if plan.is_sorted {
                return self.execute_plan(&query, &plan, index).map(Some);
            }
        }
        Ok(None)
    }

    fn add_matches(
        &self,
        aggregation: &Aggregation,
        filter: &Filter,
        aggregator: &Aggregator<'_>,
        workers: &Workers,
        memory: &mut MemoryReservation,
    ) -> Result<()> {
        // An index also has entries of old revisions. Only a record shows whether it is the newest.
        let has_revisions = self.hides_old_revisions();
        let mut is_covered = false;
        let (plan, index) = self.plan_with_ready_indexes(|indexes, statistics| {
            let has_values =
                |fields: &IndexFields| !has_revisions && aggregation.is_covered_by(fields);
            let (plan, is_plan_covered) =
                query::plan_value_read(filter, &has_values, indexes, statistics);
            is_covered = is_plan_covered;
            plan
        })?;
        let value_targets: Vec<Target> = aggregation.targets().cloned().collect();
        let scan_plan = || query::plan_count(filter, &[], &self.planner_stats());
        let (plan, index, is_covered) =
            match self.faster_column_scan_plan(&plan, !is_covered, &value_targets, scan_plan)? {
                Some(scan_plan) => (scan_plan, None, false),
                None => (plan, index, is_covered),
            };
        record_index_use(index.as_deref());
        let mut matches = MatchIter::new(self, &plan, index, None, None, Some(&value_targets))?;
        if is_covered {
            let mut writer = aggregator.writer();
            matches.for_each_value(|entry, count| {
                writer.add(entry, count)?;
                memory.grow_to(writer.groups_bytes())
            })?;
            return writer.flush();
        }
        let new_grouper = || Grouper {
            writer: aggregator.writer(),
            defaults: self.added_defaults(),
            memory: memory.clone(),
        };
        let mut groupers = matches.fold_parallel(workers, new_grouper, Grouper::add_all)?;
        groupers.iter_mut().try_for_each(|grouper| grouper.writer.flush())?;
        // The first grouper is that of this thread, so it has the permits.
        *memory = groupers.swap_remove(0).memory;
        memory.grow_to(aggregator.bytes())
    }
}
