//! The state of one function in all groups. Each kind is one array, by the position of the group.

use super::{decoded, unusable};
use crate::document::Value;
use crate::error::{Error, Result};
use crate::query::aggregate::extreme::Extreme;
use crate::query::aggregate::total::{Overflow, Total};
use crate::query::aggregate::{Function, Measure};
use crate::query::source::Source;

pub(super) enum Measured {
    Totals(Vec<Total>),
    Extremes(Vec<Extreme>),
    /// The numbers of distinct values. The values themselves have partitions of their own.
    Distinct(Vec<u64>),
}

impl Measured {
    pub fn new(measure: &Measure) -> Self {
        match measure.function {
            Function::Sum | Function::Avg => Measured::Totals(Vec::new()),
            Function::Min | Function::Max => Measured::Extremes(Vec::new()),
            Function::Distinct => Measured::Distinct(Vec::new()),
        }
    }

    /// Adds `count` groups without values. Returns their memory.
    #[inline]
    pub fn begin(&mut self, count: usize) -> u64 {
        fn extend<T: Default>(states: &mut Vec<T>, count: usize) -> u64 {
            states.resize_with(states.len() + count, T::default);
            (count * size_of::<T>()) as u64
        }
        match self {
            Measured::Totals(totals) => extend(totals, count),
            Measured::Extremes(extremes) => extend(extremes, count),
            Measured::Distinct(counts) => extend(counts, count),
        }
    }

    /// The numbers of distinct values. Other functions have none.
    pub fn distinct_counts(&mut self) -> &mut [u64] {
        if let Measured::Distinct(counts) = self { counts } else { &mut [] }
    }

    /// Adds the values of `other_group` in `other` to `group`. Returns how much the memory has grown.
    pub fn merge(&mut self, at: usize, measure: &Measure, other: &Measured, from: usize) -> u64 {
        match (self, other) {
            (Measured::Totals(totals), Measured::Totals(others)) => {
                let known = totals[at].bytes();
                totals[at].merge(&others[from]);
                totals[at].bytes() - known
            }
            (Measured::Extremes(extremes), Measured::Extremes(others)) => {
                extremes[at].merge(&others[from], measure.wanted())
            }
            _ => unreachable!("both have the same function, and different values are not merged"),
        }
    }

    /// Adds the values of `record_count` equal records to `group`, also those in the objects of an array. Null is
    /// skipped, as in SQL. Returns how much the memory has grown.
    pub fn add(
        &mut self,
        at: usize,
        measure: &Measure,
        source: &impl Source,
        times: u64,
    ) -> Result<u64> {
        let mut grown = 0;
        for value in source.values(&measure.target)?.values().iter().filter(|it| !it.is_null()) {
            grown += self.add_value(at, measure, value, times).ok_or_else(|| {
                let function = measure.function.as_str();
                let field = measure.target.as_str();
                let wanted = "numbers or decimal text such as -12.50";
                unusable(&format!("{function} of {field}"), wanted, value, source)
            })?;
        }
        Ok(grown)
    }

    /// Like [`Measured::add`], for a value other than null. Returns `None` if the function cannot use it.
    #[inline]
    pub fn add_value(
        &mut self,
        at: usize,
        measure: &Measure,
        value: &Value,
        times: u64,
    ) -> Option<u64> {
        match self {
            Measured::Totals(totals) => {
                let known = totals[at].bytes();
                let total = &mut totals[at];
                (0..times).all(|_| total.add(value)).then(|| total.bytes() - known)
            }
            Measured::Extremes(extremes) => {
                let read = measure.time.as_ref().map(|time| Value::from(time.read(value)));
                let value = Some(read.as_ref().unwrap_or(value)).filter(|it| !it.is_null());
                let add = |value| extremes[at].add(measure.kind_of(value), value, measure.wanted());
                Some(value.map_or(0, add))
            }
            Measured::Distinct(_) => Some(0),
        }
    }

    /// Whether `group` has compared texts by their characters. Fails if its sum overflows. This is called for every
    /// group, so that neither the warning nor the error depends on whether the group is returned.
    #[inline]
    pub fn is_doubtful(&self, at: usize, measure: &Measure) -> Result<bool> {
        match self {
            Measured::Totals(all) if !all[at].is_small() => self.finish(at, measure).map(|_| false),
            Measured::Extremes(extremes) => Ok(extremes[at].is_doubtful()),
            _ => Ok(false),
        }
    }

    /// The result of `group`.
    pub fn finish(&self, at: usize, measure: &Measure) -> Result<Value> {
        let field = measure.target.as_str();
        let overflown = |Overflow| {
            Error::invalid(format!(
                "the sum of {field} does not fit into 64 bits; use smaller groups, a filter, or `avg`"
            ))
        };
        match self {
            Measured::Totals(totals) if measure.function == Function::Avg => {
                totals[at].average().map_err(overflown)
            }
            Measured::Totals(totals) => totals[at].sum().map_err(overflown),
            Measured::Extremes(all) => decoded(&mut &all[at].encoded(measure.wanted())[..]),
            Measured::Distinct(counts) => counts[at].try_into(),
        }
    }
}
