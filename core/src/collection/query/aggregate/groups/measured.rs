//! The state of one function in all groups. Each kind is one array, by the position of the group.

use super::{decoded, unusable};
use crate::collection::query::aggregate::extreme::Extreme;
use crate::collection::query::aggregate::share::Share;
use crate::collection::query::aggregate::total::{Overflow, Total};
use crate::collection::query::aggregate::{Function, Measure};
use crate::collection::query::set::{BATCH, ByteList, ByteSet};
use crate::collection::query::source::Source;
use crate::document::Value;
use crate::error::{Error, Result};

/// Long values do not wait for a whole batch.
const WAITING_BYTES_MAX: usize = 16 << 10;

pub(super) enum Measured {
    Totals(Vec<Total>),
    Extremes(Vec<Extreme>),
    Distinct(Distinct),
}

/// Counts the different values of one field in each group.
#[derive(Default)]
pub(super) struct Distinct {
    /// The values of the current share: the position of a group in four bytes, and the encoding of a value.
    pairs: ByteSet,
    /// Pairs that are added together.
    waiting: ByteList,
    /// With those of earlier shares.
    counts: Vec<u64>,
}

impl Distinct {
    /// Adds a value to the group `at`, if it belongs to `share`. `encode` appends its encoding.
    #[inline]
    pub fn add(
        &mut self,
        at: usize,
        share: Share,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        self.waiting.bytes.extend_from_slice(&(at as u32).to_le_bytes());
        encode(&mut self.waiting.bytes)?;
        self.waiting.end_if(|pair| share.has(&pair[4..]));
        if self.waiting.len() >= BATCH || self.waiting.bytes.len() > WAITING_BYTES_MAX {
            self.add_waiting();
        }
        Ok(())
    }

    fn add_waiting(&mut self) {
        self.pairs.prefetch(&self.waiting);
        for pair in self.waiting.iter() {
            self.counts[split(pair).0] += u64::from(self.pairs.insert(pair).1);
        }
        self.waiting.clear();
    }

    /// Keeps only the numbers of the values of the current share.
    pub fn end_share(&mut self) {
        self.add_waiting();
        self.pairs = ByteSet::default();
    }

    fn keep(&mut self, positions: &[Option<u32>], share: Share) {
        self.add_waiting();
        let mut moved = Vec::new();
        for pair in std::mem::take(&mut self.pairs).list.iter() {
            let (at, value) = split(pair);
            let Some(new) = positions[at].filter(|_| share.has(value)) else {
                self.counts[at] -= 1;
                continue;
            };
            moved.clear();
            moved.extend(new.to_le_bytes().iter().chain(value));
            self.pairs.insert(&moved);
        }
        keep(&mut self.counts, positions);
    }
}

/// The group and the value of a pair.
#[inline]
fn split(pair: &[u8]) -> (usize, &[u8]) {
    let (at, value) = pair.split_first_chunk().expect("a pair begins with its group");
    (u32::from_le_bytes(*at) as usize, value)
}

/// Keeps the states of the groups that have a new position.
pub(super) fn keep<T>(states: &mut Vec<T>, positions: &[Option<u32>]) {
    let mut positions = positions.iter();
    states.retain(|_| positions.next().is_some_and(Option::is_some));
}

impl Measured {
    pub fn new(measure: &Measure) -> Self {
        match measure.function {
            Function::Sum | Function::Avg => Measured::Totals(Vec::new()),
            Function::Min | Function::Max => Measured::Extremes(Vec::new()),
            Function::Distinct => Measured::Distinct(Distinct::default()),
        }
    }

    /// Adds a group without values. Returns its memory.
    #[inline]
    pub fn begin(&mut self) -> u64 {
        fn push<T: Default>(states: &mut Vec<T>) -> u64 {
            states.push(T::default());
            size_of::<T>() as u64
        }
        match self {
            Measured::Totals(totals) => push(totals),
            Measured::Extremes(extremes) => push(extremes),
            Measured::Distinct(distinct) => push(&mut distinct.counts),
        }
    }

    /// The memory of the different values.
    #[inline]
    pub fn distinct_bytes(&self) -> u64 {
        if let Measured::Distinct(distinct) = self { distinct.pairs.bytes() } else { 0 }
    }

    /// Keeps the groups that have a new position, and the different values in `share`. Returns the memory of these groups.
    pub fn keep(&mut self, positions: &[Option<u32>], share: Share) -> u64 {
        fn kept<T>(states: &mut Vec<T>, positions: &[Option<u32>], owned: fn(&T) -> u64) -> u64 {
            keep(states, positions);
            states.iter().map(|state| size_of::<T>() as u64 + owned(state)).sum()
        }
        match self {
            Measured::Totals(totals) => kept(totals, positions, Total::bytes),
            Measured::Extremes(extremes) => kept(extremes, positions, Extreme::bytes),
            Measured::Distinct(distinct) => {
                distinct.keep(positions, share);
                size_of_val(&*distinct.counts) as u64
            }
        }
    }

    /// Adds the values of `times` equal records to the group `at`, also those in the objects of an array. Null is left out,
    /// as in SQL. Returns how much the memory has grown.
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
                let (function, field) = (measure.function.as_str(), measure.target.as_str());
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
                let (known, total) = (totals[at].bytes(), &mut totals[at]);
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

    /// Whether the group `at` has compared texts by their characters. Fails if its sum has no value. So neither depends on
    /// whether the group is returned.
    #[inline]
    pub fn is_doubtful(&self, at: usize, measure: &Measure) -> Result<bool> {
        match self {
            Measured::Totals(all) if !all[at].is_small() => self.finish(at, measure).map(|_| false),
            Measured::Extremes(extremes) => Ok(extremes[at].is_doubtful()),
            _ => Ok(false),
        }
    }

    /// The result of the group `at`.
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
            Measured::Distinct(distinct) => distinct.counts[at].try_into(),
        }
    }
}
