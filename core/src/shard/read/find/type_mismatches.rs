//! Counting the values that a query could not compare, sort or add (`query/skipped_values.rs`).
//!
//! The query runs on a view with a [`TypeMismatchTracker`], which records whether it has met such a value. An index hides
//! the values outside of its ranges, so these are probed afterwards. Only then are the values counted.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::matches::{MatchIter, to_encoded_record};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::ledger::LedgerBodySlot;
use crate::limits::{
    FIELD_NAME_SAMPLE_RECORDS_MAX, SORT_SAMPLE_RECORDS_MAX, WARNING_SCAN_RECORDS_MIN,
};
use crate::query::skipped_values::{SortSamples, WarningProbe, misspelled_fields};
use crate::query::{
    self, FieldPath, Filter, QueryAccessPath, QueryPlan, RecordSource, Sort, Warning,
};
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// Records whether one query has met values of a mismatching type. Its workers share it.
#[derive(Default)]
pub struct TypeMismatchTracker {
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
    estimated_reads: u64,
    sort_samples: SortSamples,
}

impl std::fmt::Debug for TypeMismatchTracker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TypeMismatchTracker")
            .field("is_raised", &self.has_mismatch)
            .finish_non_exhaustive()
    }
}

impl TypeMismatchTracker {
    fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_mismatch(&self) -> bool {
        self.has_mismatch.load(Ordering::Relaxed)
    }

    pub(super) fn flag_mismatch(&self) {
        self.has_mismatch.store(true, Ordering::Relaxed);
    }

    /// [`Filter::accepts_record`], which also flags a type mismatch if there is a `tracker`.
    #[inline]
    pub(super) fn check_filter(
        tracker: Option<&Self>,
        filter: &Filter,
        source: &impl RecordSource,
    ) -> Result<bool> {
        match tracker.filter(|tracker| !tracker.has_mismatch()) {
            Some(tracker) => {
                filter.accepts_record_reporting_mismatch(source, &|| tracker.flag_mismatch())
            }
            None => filter.accepts_record(source),
        }
    }

    pub(super) fn record_plan(
        &self,
        plan: &QueryPlan,
        index: Option<&Arc<SecondaryIndex>>,
        stops_early: bool,
    ) {
        if plan.access == QueryAccessPath::NoPossibleMatch {
            self.flag_mismatch();
        }
        let mut observations = self.observations();
        observations.index = index.cloned();
        observations.estimated_reads = if stops_early { 0 } else { plan.estimated_read_count };
    }

    /// Counts one more record, and returns whether its sort fields are to be sampled.
    pub(super) fn claim_sample(&self, sort: &Sort) -> bool {
        sort.paths().next().is_some()
            && self.sampled_records.fetch_add(1, Ordering::Relaxed) < SORT_SAMPLE_RECORDS_MAX
    }

    /// Whether [`TypeMismatchTracker::claim_sample`] would return true.
    pub(super) fn needs_samples(&self, sort: &Sort) -> bool {
        sort.paths().next().is_some()
            && self.sampled_records.load(Ordering::Relaxed) < SORT_SAMPLE_RECORDS_MAX
    }

    /// Lets the records that a sort returns be examined, in addition to the first ones that it has read.
    pub(super) fn restart_sampling(&self) {
        self.sampled_records.store(0, Ordering::Relaxed);
    }

    pub(super) fn sample_sort_fields(&self, sort: &Sort, source: &impl RecordSource) -> Result<()> {
        self.observations().sort_samples.add(sort, source)
    }
}

impl CollectionView {
    /// Returns the view for one query. If `is_enabled`, it tracks what `CollectionView::query_warnings` needs.
    pub fn with_mismatch_tracking(self, is_enabled: bool) -> Self {
        CollectionView { mismatch_tracker: is_enabled.then(Arc::default), ..self }
    }

    /// Returns the warnings about values that the query on this view has skipped. `probes` are the fields that its
    /// result makes suspect.
    pub(crate) fn query_warnings(
        &self,
        filter: &Filter,
        sort: &Sort,
        mut probes: Vec<WarningProbe>,
    ) -> Result<Vec<Warning>> {
        let Some(tracker) = &self.mismatch_tracker else { return Ok(Vec::new()) };
        let Observations { index, estimated_reads, sort_samples } =
            std::mem::take(&mut *tracker.observations());
        let view = self.clone().with_mismatch_tracking(false);
        // A quick query must not become a slow one.
        let reads_max = estimated_reads.max(WARNING_SCAN_RECORDS_MIN);
        let mut has_mismatch = tracker.has_mismatch();
        for index_filter in index
            .iter()
            .flat_map(|index| WarningProbe::unscanned_mismatch_filters(filter, &index.fields))
        {
            has_mismatch = has_mismatch || view.may_have_match(&index_filter)?;
        }
        probes.extend(sort_samples.probes(sort, filter));
        // The field of an index is not misspelt, so a lookup that finds nothing reads no more.
        let is_indexed = |path| index.as_ref().is_some_and(|it| it.fields.position(path).is_some());
        let probes = probes.iter().filter(|it| !it.is_field_absent || !is_indexed(&it.path));
        let event_time_field = self.descriptor.settings.event_time()?;
        let filter_probes = match event_time_field.and_then(|event_time_field| {
            WarningProbe::for_invalid_operand(&event_time_field, filter)
        }) {
            Some(probe) => vec![probe],
            None if has_mismatch => WarningProbe::for_filter(filter),
            None => Vec::new(),
        };
        let mut warnings = Vec::new();
        let mut uncounted_probe = None;
        for (probe_index, probe) in filter_probes.iter().chain(probes).enumerate() {
            if probe.is_field_absent {
                warnings.extend(view.misspelling_warning(probe, filter, reads_max)?);
                continue;
            }
            let (warning, is_exact) = view.count_mismatches(probe, reads_max)?;
            warnings.extend(warning);
            uncounted_probe = uncounted_probe
                .or((!is_exact && probe_index < filter_probes.len()).then_some(probe));
        }
        if warnings.is_empty() {
            warnings.extend(uncounted_probe.map(|probe| probe.uncounted_warning(reads_max)));
        }
        Ok(warnings)
    }

    /// Returns the warning for a field that no record has, if an examined record has a field with a similar name, if
    /// the name is that of a record's metadata, or if it is a list of fields.
    fn misspelling_warning(
        &self,
        probe: &WarningProbe,
        filter: &Filter,
        reads_max: u64,
    ) -> Result<Option<Warning>> {
        let view = self.clone().with_all_revisions(true);
        let name = probe.path.as_str();
        let (mut plan, index) = view.plan_for_count(filter)?;
        plan.residual_filter = Filter::all();
        if let QueryAccessPath::Ledger { range, reverse } = &mut plan.access {
            // A query that has read only columns must not wait for the archive.
            let last_archived_seq = view.collection.ledger.archived_end_seq()?.checked_sub(1);
            (range.after_seq, *reverse) = (range.after_seq.max(last_archived_seq), true);
        }
        let mut records = MatchIter::new(&view, &plan, index, None, Some(1), None)?;
        for _ in 0..FIELD_NAME_SAMPLE_RECORDS_MAX {
            let slot = records.next_record()?.map(|leaf| leaf.body_slot);
            let Some(LedgerBodySlot::Live { body, .. }) = slot else { break };
            let memory = query::decoding::charge_decoding(&body)?;
            let document = Document::from_trusted(body).try_to_object()?;
            if !query::PathValues::in_object(&document, &probe.path).is_missing() {
                break;
            }
            let is_list = misspelled_fields::is_list_of_fields(name, &document);
            let suggestion = misspelled_fields::find_similar_path(name, &Value::Object(document))
                .or_else(|| misspelled_fields::query_name_of_metadata(name));
            drop(memory);
            // A filter can name both spellings on purpose.
            let is_in_query = |suggestion: &str| {
                suggestion == name
                    || FieldPath::parse(suggestion).is_ok_and(|it| filter.references_field(&it))
            };
            let advice = match suggestion {
                Some(suggestion) if is_in_query(&suggestion) => break,
                Some(suggestion) => format!("did you mean {suggestion:?}?"),
                None if is_list => "to name several fields, pass them as a list".to_owned(),
                None => continue,
            };
            let (None, is_exact) = view.count_mismatches(probe, reads_max)? else { break };
            let scope_note = if is_exact { "" } else { &format!(" among the newest {reads_max}") };
            let message = format!("no record{scope_note} has a field {name:?}; {advice}");
            return Ok(Some(Warning {
                is_exact: true,
                ..Warning::new(Warning::UNKNOWN_FIELD, name, message)
            }));
        }
        Ok(None)
    }

    fn plan_for_count(&self, filter: &Filter) -> Result<(QueryPlan, Option<Arc<SecondaryIndex>>)> {
        self.plan_with_ready_indexes(|indexes, stats| query::plan_count(filter, indexes, stats))
    }

    /// Whether a record may match. True also if it would take long to find out.
    fn may_have_match(&self, filter: &Filter) -> Result<bool> {
        let (plan, index) = self.plan_for_count(filter)?;
        Ok(plan.estimated_read_count > WARNING_SCAN_RECORDS_MIN
            || MatchIter::new(self, &plan, index, None, Some(1), Some(&[]))?.next()?.is_some())
    }

    /// Counts the records that match the filter of a probe. If this would read more than `reads_max`, it reads
    /// only so many of the newest ones. Also returns whether the count is exact.
    fn count_mismatches(
        &self,
        probe: &WarningProbe,
        reads_max: u64,
    ) -> Result<(Option<Warning>, bool)> {
        let (mut plan, mut index) = self.plan_for_count(&probe.filter)?;
        let is_exact = plan.estimated_read_count <= reads_max || self.end_seq <= reads_max;
        if !is_exact {
            let seq_condition =
                Object::from_iter([("$gte", Value::try_from(self.end_seq - reads_max)?)]);
            let newest_filter = Filter::parse(&Object::from_iter([("$seq", seq_condition)]))?;
            let filter = newest_filter.and(probe.filter.clone());
            plan = query::plan_count(&filter, &[], &self.planner_stats());
            index = None;
        }
        let open_matches =
            |value_targets| MatchIter::new(self, &plan, index.clone(), None, None, value_targets);
        let count = open_matches(Some(&[]))?.count()?;
        let first = if count > 0 { open_matches(None)?.next_record()? } else { None };
        let Some(leaf) = first else { return Ok((None, is_exact)) };
        let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else {
            return Ok((None, is_exact));
        };
        let document = Document::from_trusted(body.clone());
        Ok((
            Some(probe.to_warning(count, is_exact, &to_encoded_record(&leaf, &document)?)?),
            is_exact,
        ))
    }
}
