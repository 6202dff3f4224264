//! The state of one function in all groups. Each kind is one array, by the position of the group.

use super::{decode_next, unusable_value_error};
use crate::document::Value;
use crate::error::{Error, Result};
use crate::query::aggregate::exact_sum::{ExactSum, SumOverflow};
use crate::query::aggregate::min_max::MinMax;
use crate::query::aggregate::{AggregateFunction, Measure};
use crate::query::source::RecordSource;

pub(super) enum Accumulators {
    Totals(Vec<ExactSum>),
    Extremes(Vec<MinMax>),
    /// The numbers of distinct values. The values themselves have partitions of their own.
    Distinct(Vec<u64>),
}

impl Accumulators {
    pub fn new(measure: &Measure) -> Self {
        match measure.function {
            AggregateFunction::Sum | AggregateFunction::Avg => Accumulators::Totals(Vec::new()),
            AggregateFunction::Min | AggregateFunction::Max => Accumulators::Extremes(Vec::new()),
            AggregateFunction::Distinct => Accumulators::Distinct(Vec::new()),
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
            Accumulators::Totals(totals) => extend(totals, count),
            Accumulators::Extremes(extremes) => extend(extremes, count),
            Accumulators::Distinct(counts) => extend(counts, count),
        }
    }

    /// The numbers of distinct values. Other functions have none.
    pub fn distinct_counts(&mut self) -> &mut [u64] {
        if let Accumulators::Distinct(counts) = self { counts } else { &mut [] }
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
            (Accumulators::Totals(totals), Accumulators::Totals(others)) => {
                let bytes_before = totals[group].bytes();
                totals[group].merge(&others[other_group]);
                totals[group].bytes() - bytes_before
            }
            (Accumulators::Extremes(extremes), Accumulators::Extremes(others)) => {
                extremes[group].merge(&others[other_group], measure.winning_order())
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
        for value in source.values(&measure.target)?.values().iter().filter(|it| !it.is_null()) {
            added_bytes +=
                self.add_value(group, measure, value, record_count).ok_or_else(|| {
                    let function = measure.function.as_str();
                    let field = measure.target.as_str();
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
            Accumulators::Totals(totals) => {
                let bytes_before = totals[group].bytes();
                let total = &mut totals[group];
                (0..record_count).all(|_| total.add(value)).then(|| total.bytes() - bytes_before)
            }
            Accumulators::Extremes(extremes) => {
                let event_time = measure.time.as_ref().map(|time| Value::from(time.read(value)));
                let value = Some(event_time.as_ref().unwrap_or(value)).filter(|it| !it.is_null());
                let add = |value| {
                    extremes[group].add(measure.kind_of(value), value, measure.winning_order())
                };
                Some(value.map_or(0, add))
            }
            Accumulators::Distinct(_) => Some(0),
        }
    }

    /// Whether `group` has compared texts by their characters. Fails if its sum overflows. This is called for every
    /// group, so that neither the warning nor the error depends on whether the group is returned.
    #[inline]
    pub fn has_suspect_order(&self, group: usize, measure: &Measure) -> Result<bool> {
        match self {
            Accumulators::Totals(states) if !states[group].cannot_overflow() => {
                self.finish(group, measure).map(|_| false)
            }
            Accumulators::Extremes(extremes) => Ok(extremes[group].has_suspect_order()),
            _ => Ok(false),
        }
    }

    /// The result of `group`.
    pub fn finish(&self, group: usize, measure: &Measure) -> Result<Value> {
        let field = measure.target.as_str();
        let overflow_error = |SumOverflow| {
            Error::invalid(format!(
                "the sum of {field} does not fit into 64 bits; use smaller groups, a filter, or `avg`"
            ))
        };
        match self {
            Accumulators::Totals(totals) if measure.function == AggregateFunction::Avg => {
                totals[group].average().map_err(overflow_error)
            }
            Accumulators::Totals(totals) => totals[group].sum().map_err(overflow_error),
            Accumulators::Extremes(states) => {
                decode_next(&mut &states[group].encoded(measure.winning_order())[..])
            }
            Accumulators::Distinct(counts) => counts[group].try_into(),
        }
    }
}
