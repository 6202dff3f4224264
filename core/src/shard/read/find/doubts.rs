//! Counting the values that a query could not compare, sort or add (`query/left_out.rs`).
//!
//! The query runs on a view with a [`MismatchTracker`], which records whether it has met such a value. An index hides
//! the values outside of its ranges, so these are probed afterwards. Only then are the values counted.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::matches::{Matches, encoded};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::ledger::Slot;
use crate::limits::{LEFT_OUT_RECORDS_MIN, NAMES_EXAMINED_MAX, SORT_EXAMINED_MAX};
use crate::query::left_out::{Notations, Subject, names};
use crate::query::{self, Access, FieldPath, Filter, Plan, Sort, Source, Warning};
use crate::shard::index::Index;
use crate::shard::state::View;

/// Records whether one query has met values of a mismatching type. Its workers share it.
#[derive(Default)]
pub struct Doubts {
    /// Whether a condition may have met a value that it cannot compare.
    is_raised: AtomicBool,
    /// The number of records whose sort fields were sampled.
    examined: AtomicU64,
    /// The plan and the sampled sort values, from which the warnings are computed after the query.
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    index: Option<Arc<Index>>,
    /// The entries or records that the plan reads. 0 if it stops at a limit.
    estimate: u64,
    notations: Notations,
}

impl std::fmt::Debug for Doubts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Doubts").field("is_raised", &self.is_raised).finish_non_exhaustive()
    }
}

impl Doubts {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::Relaxed)
    }

    pub(super) fn raise(&self) {
        self.is_raised.store(true, Ordering::Relaxed);
    }

    /// [`Filter::check`], which also flags a type mismatch if there is a `tracker`.
    #[inline]
    pub(super) fn check(doubts: Option<&Self>, filter: &Filter, of: &impl Source) -> Result<bool> {
        match doubts.filter(|doubts| !doubts.is_raised()) {
            Some(doubts) => filter.check_doubting(of, &|| doubts.raise()),
            None => filter.check(of),
        }
    }

    pub(super) fn note_plan(&self, plan: &Plan, index: Option<&Arc<Index>>, stops_early: bool) {
        if plan.access == Access::Nothing {
            self.raise();
        }
        let mut seen = self.seen();
        seen.index = index.cloned();
        seen.estimate = if stops_early { 0 } else { plan.estimate };
    }

    /// Counts one more record, and returns whether its sort fields are to be sampled.
    pub(super) fn examines(&self, sort: &Sort) -> bool {
        sort.paths().next().is_some()
            && self.examined.fetch_add(1, Ordering::Relaxed) < SORT_EXAMINED_MAX
    }

    /// Whether [`Doubts::examines`] would return true.
    pub(super) fn is_examining(&self, sort: &Sort) -> bool {
        sort.paths().next().is_some() && self.examined.load(Ordering::Relaxed) < SORT_EXAMINED_MAX
    }

    /// Lets the records that a sort returns be examined, in addition to the first ones that it has read.
    pub(super) fn examine_again(&self) {
        self.examined.store(0, Ordering::Relaxed);
    }

    pub(super) fn examine(&self, sort: &Sort, source: &impl Source) -> Result<()> {
        self.seen().notations.add(sort, source)
    }
}

impl View {
    /// Returns the view for one query. If `is_enabled`, it tracks what `View::left_out` needs.
    pub fn with_doubts(self, is_wanted: bool) -> Self {
        View { doubts: is_wanted.then(Arc::default), ..self }
    }

    /// Returns the warnings about values that the query on this view has skipped. `subjects` are the fields that its
    /// result makes suspect.
    pub(crate) fn left_out(
        &self,
        filter: &Filter,
        sort: &Sort,
        mut subjects: Vec<Subject>,
    ) -> Result<Vec<Warning>> {
        let Some(doubts) = &self.doubts else { return Ok(Vec::new()) };
        let Seen { index, estimate, notations } = std::mem::take(&mut *doubts.seen());
        let view = self.clone().with_doubts(false);
        // A quick query must not become a slow one.
        let reads_max = estimate.max(LEFT_OUT_RECORDS_MIN);
        let mut is_raised = doubts.is_raised();
        for probe in index.iter().flat_map(|index| Subject::probes(filter, &index.fields)) {
            is_raised = is_raised || view.has_any(&probe)?;
        }
        subjects.extend(notations.subjects(sort, filter));
        // The field of an index is not misspelt, so a lookup that finds nothing reads no more.
        let is_indexed = |path| index.as_ref().is_some_and(|it| it.fields.position(path).is_some());
        let subjects = subjects.iter().filter(|it| !it.is_absent || !is_indexed(&it.path));
        let time = self.descriptor.settings.event_time()?;
        let of_filter = match time.and_then(|time| Subject::of_operand(&time, filter)) {
            Some(subject) => vec![subject],
            None if is_raised => Subject::of_filter(filter),
            None => Vec::new(),
        };
        let mut entries = Vec::new();
        let mut uncounted = None;
        for (at, subject) in of_filter.iter().chain(subjects).enumerate() {
            if subject.is_absent {
                entries.extend(view.misspelt(subject, filter, reads_max)?);
                continue;
            }
            let (entry, is_exact) = view.count_unfit(subject, reads_max)?;
            entries.extend(entry);
            uncounted = uncounted.or((!is_exact && at < of_filter.len()).then_some(subject));
        }
        if entries.is_empty() {
            entries.extend(uncounted.map(|subject| subject.uncounted(reads_max)));
        }
        Ok(entries)
    }

    /// Returns the warning for a field that no record has, if an examined record has a field with a similar name, or
    /// if the name is that of a record's metadata.
    fn misspelt(&self, of: &Subject, filter: &Filter, reads_max: u64) -> Result<Option<Warning>> {
        let view = self.clone().with_all_revisions(true);
        let name = of.path.as_str();
        let (mut plan, index) = view.plan_unfit(filter)?;
        plan.residual = Filter::all();
        if let Access::Ledger { range, reverse } = &mut plan.access {
            // A query that has read only columns must not wait for the archive.
            let archived = view.collection.ledger.archived_end()?.checked_sub(1);
            (range.after_seq, *reverse) = (range.after_seq.max(archived), true);
        }
        let mut examined = Matches::new(&view, &plan, index, None, Some(1), None)?;
        for _ in 0..NAMES_EXAMINED_MAX {
            let slot = examined.next_record()?.map(|leaf| leaf.slot);
            let Some(Slot::Live { body, .. }) = slot else { break };
            let document = Document::from_trusted(body).try_to_object()?;
            if !query::Reached::in_object(&document, &of.path).is_missing() {
                break;
            }
            let meant = names::meant(name, &Value::Object(document));
            let Some(meant) = meant.or_else(|| names::of_record(name)) else { continue };
            // A filter can name both spellings on purpose.
            if meant == name || FieldPath::parse(&meant).is_ok_and(|it| filter.names(&it)) {
                break;
            }
            let (None, is_exact) = view.count_unfit(of, reads_max)? else { break };
            let among = if is_exact { "" } else { &format!(" among the newest {reads_max}") };
            let message = format!("no record{among} has a field {name:?}; did you mean {meant:?}?");
            return Ok(Some(Warning {
                is_exact: true,
                ..Warning::new(Warning::UNKNOWN_FIELD, name, message)
            }));
        }
        Ok(None)
    }

    fn plan_unfit(&self, filter: &Filter) -> Result<(Plan, Option<Arc<Index>>)> {
        self.plan_with(|indexes, figures| query::plan_count(filter, indexes, figures))
    }

    /// Whether a record may match. True also if it would take long to find out.
    fn has_any(&self, filter: &Filter) -> Result<bool> {
        let (plan, index) = self.plan_unfit(filter)?;
        Ok(plan.estimate > LEFT_OUT_RECORDS_MIN
            || Matches::new(self, &plan, index, None, Some(1), Some(&[]))?.next()?.is_some())
    }

    /// Counts the records of a subject. If this would read more than `reads_max`, it reads only so many of the newest
    /// ones. Also returns whether the count is exact.
    fn count_unfit(&self, subject: &Subject, reads_max: u64) -> Result<(Option<Warning>, bool)> {
        let (mut plan, mut index) = self.plan_unfit(&subject.filter)?;
        let is_exact = plan.estimate <= reads_max || self.end_seq <= reads_max;
        if !is_exact {
            let from = Object::from_iter([("$gte", Value::try_from(self.end_seq - reads_max)?)]);
            let newest = Filter::parse(&Object::from_iter([("$seq", from)]))?;
            let filter = newest.and(subject.filter.clone());
            plan = query::plan_count(&filter, &[], &self.figures());
            index = None;
        }
        let matches = |values| Matches::new(self, &plan, index.clone(), None, None, values);
        let count = matches(Some(&[]))?.count()?;
        let first = if count > 0 { matches(None)?.next_record()? } else { None };
        let Some(leaf) = first else { return Ok((None, is_exact)) };
        let Slot::Live { body, .. } = &leaf.slot else { return Ok((None, is_exact)) };
        let document = Document::from_trusted(body.clone());
        Ok((Some(subject.describe(count, is_exact, &encoded(&leaf, &document)?)?), is_exact))
    }
}
