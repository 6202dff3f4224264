//! The state of one function (a `Measure`) in all groups. Each kind is one array, by the position of the
//! group.

use super::{decode_next, unusable_value_error};
use crate::document::Value;
use crate::error::{Error, Result};
use crate::query::aggregate::exact_sum::{ExactSum, SumOverflow};
use crate::query::aggregate::min_max::MinMaxState;
use crate::query::aggregate::{AggregateFunction, Measure};
use crate::query::source::RecordSource;

pub(super) enum Accumulators {
    Sums(Vec<ExactSum>),
    MinMax(Vec<MinMaxState>),
    /// The numbers of distinct values. The values themselves have partitions of their own.
    DistinctCounts(Vec<u64>),
}

impl Accumulators {
    pub fn new(measure: &Measure) -> Self {
        match measure.function {
            AggregateFunction::Sum | AggregateFunction::Avg => Accumulators::Sums(Vec::new()),
            AggregateFunction::Min | AggregateFunction::Max => Accumulators::MinMax(Vec::new()),
            AggregateFunction::Distinct => Accumulators::DistinctCounts(Vec::new()),
        }
    }

    /// Adds `count` groups without values. Returns their memory.
    #[inline]
    pub fn add_groups(&mut self, count: usize) -> u64 {
        fn extend<T: Default>(states: &mut Vec<T>, count: usize) -> u64 {
            states.resize_with(states.len() + count, T::default);
            (count * size_of::<T>()) as u64
        }
        match self {
            Accumulators::Sums(totals) => extend(totals, count),
            Accumulators::MinMax(extremes) => extend(extremes, count),
            Accumulators::DistinctCounts(counts) => extend(counts, count),
        }
    }

    /// The numbers of distinct values. Other functions have none.
    pub fn distinct_counts(&mut self) -> &mut [u64] {
        if let Accumulators::DistinctCounts(counts) = self { counts } else { &mut [] }
    }

    /// Adds the values of `other_group` in `other` to `group`. Returns how much the memory has grown.
    pub fn merge(
        &mut self,
        group: usize,
        measure: &Measure,
        other: &Accumulators,
        other_group: usize,
    ) -> u64 {
        match (self, other) {
            (Accumulators::Sums(totals), Accumulators::Sums(others)) => {
                let bytes_before = totals[group].heap_bytes();
                totals[group].merge(&others[other_group]);
                totals[group].heap_bytes() - bytes_before
            }
            (Accumulators::MinMax(extremes), Accumulators::MinMax(others)) => {
                extremes[group].merge(&others[other_group], measure)
            }
            _ => unreachable!("both have the same function, and different values are not merged"),
        }
    }

    /// Adds the values of `record_count` equal records to `group`, also those in the objects of an array. Null is
    /// skipped, as in SQL. Returns how much the memory has grown.
    pub fn add(
        &mut self,
        group: usize,
        measure: &Measure,
        source: &impl RecordSource,
        record_count: u64,
    ) -> Result<u64> {
        let mut added_bytes = 0;
        for value in source.values(&measure.input_field)?.values().iter().filter(|it| !it.is_null())
        {
            added_bytes +=
                self.add_value(group, measure, value, record_count).ok_or_else(|| {
                    let function = measure.function.as_str();
                    let field = measure.input_field.as_str();
                    let expected = "numbers or decimal text such as -12.50";
                    unusable_value_error(&format!("{function} of {field}"), expected, value, source)
                })?;
        }
        Ok(added_bytes)
    }

    /// Like [`Accumulators::add`], for a value other than null. Returns `None` if the function cannot use it.
    #[inline]
    pub fn add_value(
        &mut self,
        group: usize,
        measure: &Measure,
        value: &Value,
        record_count: u64,
    ) -> Option<u64> {
        match self {
            Accumulators::Sums(totals) => {
                let bytes_before = totals[group].heap_bytes();
                let total = &mut totals[group];
                (0..record_count)
                    .all(|_| total.add(value))
                    .then(|| total.heap_bytes() - bytes_before)
            }
            Accumulators::MinMax(extremes) => {
                let event_time =
                    measure.event_time.as_ref().map(|time| Value::from(time.read(value)));
                Some(extremes[group].add(event_time.as_ref().unwrap_or(value), measure))
            }
            Accumulators::DistinctCounts(_) => Some(0),
        }
    }

    /// Whether `group` has compared texts by their characters. Fails if its sum overflows. This is called for every
    /// group, so that neither the warning nor the error depends on whether the group is returned.
    #[inline]
    pub fn has_suspect_text_order(&self, group: usize, measure: &Measure) -> Result<bool> {
        match self {
            Accumulators::Sums(states) if !states[group].cannot_overflow() => {
                self.finish(group, measure).map(|_| false)
            }
            Accumulators::MinMax(extremes) => Ok(extremes[group].has_suspect_text_order()),
            _ => Ok(false),
        }
    }

    /// The result of `group`.
    pub fn finish(&self, group: usize, measure: &Measure) -> Result<Value> {
        let field = measure.input_field.as_str();
        let overflow_error = |SumOverflow| {
            Error::invalid(format!(
                "the sum of {field} does not fit into 64 bits; use smaller groups, a filter, or `avg`"
            ))
        };
        match self {
            Accumulators::Sums(totals) if measure.function == AggregateFunction::Avg => {
                totals[group].average().map_err(overflow_error)
            }
            Accumulators::Sums(totals) => totals[group].sum().map_err(overflow_error),
            Accumulators::MinMax(states) => decode_next(&mut &states[group].encode_result()[..]),
            Accumulators::DistinctCounts(counts) => counts[group].try_into(),
        }
    }
}
