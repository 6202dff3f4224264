//! Counting the values that a query could not compare, sort or add (`query/skipped_values.rs`).
//!
//! The query runs on a view with a [`MismatchTracker`], which records whether it has met such a value. An index hides
//! the values outside of its ranges, so these are probed afterwards. Only then are the values counted.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::matches::{MatchIter, query_record};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::ledger::BodySlot;
use crate::limits::{NAMES_EXAMINED_MAX, SKIPPED_SCAN_RECORDS_MIN, SORT_EXAMINED_MAX};
use crate::query::skipped_values::{SortNotationTracker, WarningProbe, misspelled_fields};
use crate::query::{
    self, FieldPath, Filter, QueryAccessPath, QueryPlan, RecordSource, Sort, Warning,
};
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// Records whether one query has met values of a mismatching type. Its workers share it.
#[derive(Default)]
pub struct MismatchTracker {
    /// Whether a condition may have met a value that it cannot compare.
    has_mismatch: AtomicBool,
    /// The number of records whose sort fields were sampled.
    sampled_records: AtomicU64,
    /// The plan and the sampled sort values, from which the warnings are computed after the query.
    observations: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    index: Option<Arc<SecondaryIndex>>,
    /// The entries or records that the plan reads. 0 if it stops at a limit.
    estimate: u64,
    notations: SortNotationTracker,
}

impl std::fmt::Debug for MismatchTracker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Doubts").field("is_raised", &self.has_mismatch).finish_non_exhaustive()
    }
}

impl MismatchTracker {
    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_mismatch(&self) -> bool {
        self.has_mismatch.load(Ordering::Relaxed)
    }

    pub(super) fn flag_mismatch(&self) {
        self.has_mismatch.store(true, Ordering::Relaxed);
    }

    /// [`Filter::check`], which also flags a type mismatch if there is a `tracker`.
    #[inline]
    pub(super) fn check_filter(
        tracker: Option<&Self>,
        filter: &Filter,
        source: &impl RecordSource,
    ) -> Result<bool> {
        match tracker.filter(|tracker| !tracker.has_mismatch()) {
            Some(tracker) => filter.check_reporting_mismatch(source, &|| tracker.flag_mismatch()),
            None => filter.check(source),
        }
    }

    pub(super) fn record_plan(
        &self,
        plan: &QueryPlan,
        index: Option<&Arc<SecondaryIndex>>,
        stops_early: bool,
    ) {
        if plan.access == QueryAccessPath::Nothing {
            self.flag_mismatch();
        }
        let mut observations = self.observations();
        observations.index = index.cloned();
        observations.estimate = if stops_early { 0 } else { plan.estimate };
    }

    /// Counts one more record, and returns whether its sort fields are to be sampled.
    pub(super) fn claim_sample(&self, sort: &Sort) -> bool {
        sort.paths().next().is_some()
            && self.sampled_records.fetch_add(1, Ordering::Relaxed) < SORT_EXAMINED_MAX
    }

    /// Whether [`MismatchTracker::claim_sample`] would return true.
    pub(super) fn needs_samples(&self, sort: &Sort) -> bool {
        sort.paths().next().is_some()
            && self.sampled_records.load(Ordering::Relaxed) < SORT_EXAMINED_MAX
    }

    /// Lets the records that a sort returns be examined, in addition to the first ones that it has read.
    pub(super) fn restart_sampling(&self) {
        self.sampled_records.store(0, Ordering::Relaxed);
    }

    pub(super) fn sample_sort_fields(&self, sort: &Sort, source: &impl RecordSource) -> Result<()> {
        self.observations().notations.add(sort, source)
    }
}

impl CollectionView {
    /// Returns the view for one query. If `is_enabled`, it tracks what `CollectionView::query_warnings` needs.
    pub fn with_warnings(self, is_enabled: bool) -> Self {
        CollectionView { mismatches: is_enabled.then(Arc::default), ..self }
    }

    /// Returns the warnings about values that the query on this view has skipped. `subjects` are the fields that its
    /// result makes suspect.
    pub(crate) fn query_warnings(
        &self,
        filter: &Filter,
        sort: &Sort,
        mut subjects: Vec<WarningProbe>,
    ) -> Result<Vec<Warning>> {
        let Some(tracker) = &self.mismatches else { return Ok(Vec::new()) };
        let Observations { index, estimate, notations } =
            std::mem::take(&mut *tracker.observations());
        let view = self.clone().with_warnings(false);
        // A quick query must not become a slow one.
        let reads_max = estimate.max(SKIPPED_SCAN_RECORDS_MIN);
        let mut has_mismatch = tracker.has_mismatch();
        for probe in
            index.iter().flat_map(|index| WarningProbe::index_filters(filter, &index.fields))
        {
            has_mismatch = has_mismatch || view.may_have_match(&probe)?;
        }
        subjects.extend(notations.probes(sort, filter));
        // The field of an index is not misspelt, so a lookup that finds nothing reads no more.
        let is_indexed = |path| index.as_ref().is_some_and(|it| it.fields.position(path).is_some());
        let subjects = subjects.iter().filter(|it| !it.is_field_absent || !is_indexed(&it.path));
        let time = self.descriptor.settings.event_time()?;
        let filter_subjects =
            match time.and_then(|time| WarningProbe::for_invalid_operand(&time, filter)) {
                Some(subject) => vec![subject],
                None if has_mismatch => WarningProbe::for_filter(filter),
                None => Vec::new(),
            };
        let mut warnings = Vec::new();
        let mut uncounted = None;
        for (at, subject) in filter_subjects.iter().chain(subjects).enumerate() {
            if subject.is_field_absent {
                warnings.extend(view.misspelling_warning(subject, filter, reads_max)?);
                continue;
            }
            let (warning, is_exact) = view.count_mismatches(subject, reads_max)?;
            warnings.extend(warning);
            uncounted = uncounted.or((!is_exact && at < filter_subjects.len()).then_some(subject));
        }
        if warnings.is_empty() {
            warnings.extend(uncounted.map(|subject| subject.uncounted_warning(reads_max)));
        }
        Ok(warnings)
    }

    /// Returns the warning for a field that no record has, if an examined record has a field with a similar name, or
    /// if the name is that of a record's metadata.
    fn misspelling_warning(
        &self,
        subject: &WarningProbe,
        filter: &Filter,
        reads_max: u64,
    ) -> Result<Option<Warning>> {
        let view = self.clone().with_all_revisions(true);
        let name = subject.path.as_str();
        let (mut plan, index) = view.plan_for_count(filter)?;
        plan.residual = Filter::all();
        if let QueryAccessPath::Ledger { range, reverse } = &mut plan.access {
            // A query that has read only columns must not wait for the archive.
            let archived = view.collection.ledger.archived_end()?.checked_sub(1);
            (range.after_seq, *reverse) = (range.after_seq.max(archived), true);
        }
        let mut examined = MatchIter::new(&view, &plan, index, None, Some(1), None)?;
        for _ in 0..NAMES_EXAMINED_MAX {
            let slot = examined.next_record()?.map(|leaf| leaf.slot);
            let Some(BodySlot::Live { body, .. }) = slot else { break };
            let document = Document::from_trusted(body).try_to_object()?;
            if !query::PathValues::in_object(&document, &subject.path).is_missing() {
                break;
            }
            let meant = misspelled_fields::find_similar_path(name, &Value::Object(document));
            let Some(meant) = meant.or_else(|| misspelled_fields::metadata_name(name)) else {
                continue;
            };
            // A filter can name both spellings on purpose.
            if meant == name || FieldPath::parse(&meant).is_ok_and(|it| filter.names(&it)) {
                break;
            }
            let (None, is_exact) = view.count_mismatches(subject, reads_max)? else { break };
            let among = if is_exact { "" } else { &format!(" among the newest {reads_max}") };
            let message = format!("no record{among} has a field {name:?}; did you mean {meant:?}?");
            return Ok(Some(Warning {
                is_exact: true,
                ..Warning::new(Warning::UNKNOWN_FIELD, name, message)
            }));
        }
        Ok(None)
    }

    fn plan_for_count(&self, filter: &Filter) -> Result<(QueryPlan, Option<Arc<SecondaryIndex>>)> {
        self.plan_with(|indexes, stats| query::plan_count(filter, indexes, stats))
    }

    /// Whether a record may match. True also if it would take long to find out.
    fn may_have_match(&self, filter: &Filter) -> Result<bool> {
        let (plan, index) = self.plan_for_count(filter)?;
        Ok(plan.estimate > SKIPPED_SCAN_RECORDS_MIN
            || MatchIter::new(self, &plan, index, None, Some(1), Some(&[]))?.next()?.is_some())
    }

    /// Counts the records of a subject. If this would read more than `reads_max`, it reads only so many of the newest
    /// ones. Also returns whether the count is exact.
    fn count_mismatches(
        &self,
        subject: &WarningProbe,
        reads_max: u64,
    ) -> Result<(Option<Warning>, bool)> {
        let (mut plan, mut index) = self.plan_for_count(&subject.filter)?;
        let is_exact = plan.estimate <= reads_max || self.end_seq <= reads_max;
        if !is_exact {
            let from = Object::from_iter([("$gte", Value::try_from(self.end_seq - reads_max)?)]);
            let newest = Filter::parse(&Object::from_iter([("$seq", from)]))?;
            let filter = newest.and(subject.filter.clone());
            plan = query::plan_count(&filter, &[], &self.planner_stats());
            index = None;
        }
        let matches = |values| MatchIter::new(self, &plan, index.clone(), None, None, values);
        let count = matches(Some(&[]))?.count()?;
        let first = if count > 0 { matches(None)?.next_record()? } else { None };
        let Some(leaf) = first else { return Ok((None, is_exact)) };
        let BodySlot::Live { body, .. } = &leaf.slot else { return Ok((None, is_exact)) };
        let document = Document::from_trusted(body.clone());
        Ok((Some(subject.to_warning(count, is_exact, &query_record(&leaf, &document)?)?), is_exact))
    }
}
