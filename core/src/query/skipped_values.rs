//! The values that a query could not compare, sort or add: their warnings, and the filters that count
//! them.
//!
//! A query only notices whether it has met such a value, which costs little. If it has, each [`WarningProbe`] is counted
//! by a query of its own (`shard/read/find/type_mismatches.rs`). So the number does not depend on indexes and columns.

mod advice;
pub(crate) mod misspelled_fields;

use std::sync::Arc;

pub(super) use self::advice::short_json;
use super::decimal::Decimal;
use super::filter::type_mismatch::{self, TypeMismatch};
use super::filter::{FilterNode, ValueTest};
use super::value_order::is_numeric_text;
use super::{
    EventTime, FieldPath, Filter, IndexFields, RecordSource, Sort, Target, ValueOrder, Warning,
};
use crate::error::Result;
use crate::limits::{MISMATCH_FIELDS_MAX, SORT_FIELDS_MAX};

/// A follow-up query that counts the skipped values of one field, and from which a warning is made.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WarningProbe {
    /// The field as the query names it.
    pub path: FieldPath,
    /// The class of stored values that the query cannot use.
    mismatch: TypeMismatch,
    /// The records to count.
    pub filter: Filter,
    /// Whether the query has met no value of the field. If its name is wrong, the warning counts exactly 0 records.
    pub is_field_absent: bool,
}

impl WarningProbe {
    fn new(path: &FieldPath, mismatch: TypeMismatch, scope_filter: FilterNode) -> Self {
        let filter = Filter(FilterNode::and([mismatch.clone().condition_on(path), scope_filter]));
        WarningProbe { path: path.clone(), mismatch, filter, is_field_absent: false }
    }

    /// The values for which `target` is null, if it is a conversion such as `$number(size)`.
    pub fn for_conversion(target: &Target, scope_filter: &Filter) -> Option<Self> {
        let path = target.field()?;
        let filter = Filter(FilterNode::and([
            type_mismatch::failed_conversion_condition(path)?,
            scope_filter.0.clone(),
        ]));
        Some(WarningProbe {
            filter,
            ..WarningProbe::new(path, TypeMismatch::AllValues, FilterNode::accept_all())
        })
    }

    /// A field that may be misspelt.
    pub fn for_absent_field(path: &FieldPath) -> Self {
        let stored_path = type_mismatch::unconverted_path(path).unwrap_or_else(|| path.clone());
        WarningProbe {
            is_field_absent: true,
            ..WarningProbe::new(&stored_path, TypeMismatch::AllValues, FilterNode::accept_all())
        }
    }

    /// The fields that may be misspelt, if the result of `filter` is empty.
    pub fn for_empty_result(filter: &Filter, is_result_empty: bool) -> Vec<Self> {
        let required_fields = if is_result_empty {
            misspelled_fields::required_fields(&filter.0)
        } else {
            Default::default()
        };
        required_fields
            .into_iter()
            .take(MISMATCH_FIELDS_MAX)
            .map(WarningProbe::for_absent_field)
            .collect()
    }

    /// The values that are not an event time.
    pub fn for_invalid_times(time: &Arc<EventTime>, scope: &Filter) -> Self {
        WarningProbe::new(time.field(), TypeMismatch::InvalidTime(time.clone()), scope.0.clone())
    }

    /// All event times, if `filter` compares them with a text that is not a time.
    pub fn for_invalid_operand(time: &EventTime, filter: &Filter) -> Option<Self> {
        let (path, tests) =
            filter.type_sensitive_tests().into_iter().find(|it| it.0 == *time.field())?;
        let operand = tests.iter().find_map(|test| test.unparsable_operand(time))?;
        let probe = WarningProbe::new(&path, TypeMismatch::AllValues, FilterNode::and([]));
        Some(WarningProbe { mismatch: TypeMismatch::InvalidOperand(operand.clone()), ..probe })
    }

    /// The event times that have no hour.
    pub fn for_date_only(time: &Arc<EventTime>, scope: &Filter) -> Self {
        WarningProbe::new(time.field(), TypeMismatch::DateOnly(time.clone()), scope.0.clone())
    }

    /// The texts that a sort, a minimum or a maximum cannot compare by their meaning.
    pub fn for_unreadable_texts(path: &FieldPath, scope: &Filter) -> Self {
        WarningProbe::new(path, TypeMismatch::UnreadableTexts, scope.0.clone())
    }

    /// The fields of the conditions.
    pub fn for_filter(filter: &Filter) -> Vec<Self> {
        let depends_on_mismatch = Filter(filter.depends_on_mismatch_condition());
        let mut probes = Vec::new();
        for (path, tests) in filter.type_sensitive_tests().into_iter().take(MISMATCH_FIELDS_MAX) {
            probes.extend(WarningProbe::for_conversion(
                &Target::Field(path.clone()),
                &depends_on_mismatch,
            ));
            probes.push(WarningProbe::new(
                &path,
                TypeMismatch::IncomparableBy(tests),
                depends_on_mismatch.0.clone(),
            ));
        }
        probes
    }

    /// Filters that find type mismatches in the parts of an index that a query with `filter` does not read.
    pub fn unscanned_mismatch_filters(filter: &Filter, index: &IndexFields) -> Vec<Filter> {
        let probe = |(path, tests): (FieldPath, Vec<ValueTest>)| {
            let leading_fields = &index.fields()[..index.position(&path)?];
            let is_on_leading_field = |node: &&FilterNode| match node {
                FilterNode::Condition(target, _) => {
                    leading_fields.iter().any(|field| field.target == *target)
                }
                _ => false,
            };
            let mismatch_condition = type_mismatch::failed_conversion_condition(&path)
                .unwrap_or_else(|| TypeMismatch::OutsideTestRanges(tests).condition_on(&path));
            let leading_conditions =
                filter.0.conjuncts().iter().filter(is_on_leading_field).cloned();
            Some(Filter(FilterNode::and(leading_conditions.chain([mismatch_condition]))))
        };
        filter.type_sensitive_tests().into_iter().filter_map(probe).collect()
    }

    /// The warning for a query that has met a type mismatch, if none is among the `examined_count` newest records.
    pub fn uncounted_warning(&self, examined_count: u64) -> Warning {
        let message = format!(
            "the filter may have left out older records whose values it cannot compare; only the newest {examined_count} were examined"
        );
        Warning::new(Warning::UNFIT_VALUES, self.path.as_str(), message)
    }

    /// The warning for `count` records, one of which is `example`.
    pub fn to_warning(
        &self,
        count: u64,
        is_exact: bool,
        example: &impl RecordSource,
    ) -> Result<Warning> {
        let stored_path = type_mismatch::unconverted_path(&self.path)
            .filter(|_| self.mismatch == TypeMismatch::AllValues);
        let value = example.field(stored_path.as_ref().unwrap_or(&self.path))?.into_value();
        let records = match (is_exact, count) {
            (true, 1) => "1 record".to_owned(),
            (true, _) => format!("{count} records"),
            (false, _) => format!("{count} or more records"),
        };
        let message = advice::warning_message(self, &records, &value);
        Ok(Warning {
            count,
            is_exact,
            ..Warning::new(Warning::UNFIT_VALUES, self.path.as_str(), message)
        })
    }
}

/// What some records of a sort have in its fields.
#[derive(Debug, Default)]
pub(crate) struct SortSamples {
    /// For each sort field, whether a record had a value.
    has_value: [bool; SORT_FIELDS_MAX],
    /// For each sort field, whether a value was one of the [`TypeMismatch::UnreadableTexts`].
    has_unreadable_text: [bool; SORT_FIELDS_MAX],
    /// For each sort field, whether a value was decimal text, and whether one was [`TypeMismatch::SortedApart`].
    has_amount_text: [bool; SORT_FIELDS_MAX],
    has_text_apart: [bool; SORT_FIELDS_MAX],
}

impl SortSamples {
    /// Looks at the sort fields of one record.
    pub fn add(&mut self, sort: &Sort, source: &impl RecordSource) -> Result<()> {
        for (position, key) in sort.fields().iter().enumerate() {
            let Some(path) = key.target.field() else { continue };
            let value = source.field(path)?.into_value();
            self.has_value[position] |= !value.is_null();
            if matches!(key.order, ValueOrder::Meaning(_))
                && value.as_str().is_some_and(is_numeric_text)
            {
                self.has_unreadable_text[position] |=
                    TypeMismatch::UnreadableTexts.matches_value(&value);
                self.has_amount_text[position] |= value.as_str().and_then(Decimal::parse).is_some();
                self.has_text_apart[position] |= TypeMismatch::SortedApart.matches_value(&value);
            }
        }
        Ok(())
    }

    /// The probes for the sort fields that can have type mismatches among the matches of `filter`.
    pub fn probes(&self, sort: &Sort, filter: &Filter) -> Vec<WarningProbe> {
        let mut probes = Vec::new();
        for (position, key) in sort.fields().iter().enumerate() {
            let Some(path) = key.target.field() else { continue };
            probes.extend(WarningProbe::for_conversion(&key.target, filter));
            if let Some(time) = key.event_time() {
                probes.push(WarningProbe::for_invalid_times(time, filter));
            } else if !self.has_value[position] {
                probes.push(WarningProbe::for_absent_field(path));
            } else if self.has_unreadable_text[position] {
                probes.push(WarningProbe::for_unreadable_texts(path, filter));
            } else if self.has_amount_text[position] && self.has_text_apart[position] {
                probes.push(WarningProbe::new(path, TypeMismatch::SortedApart, filter.0.clone()));
            }
        }
        probes
    }
}
