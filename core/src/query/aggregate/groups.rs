//! The groups of an aggregation in memory. Several workers can add to them at the same time.
//!
//! ```text
//!   records ─────────▶ GroupWriter ── a batch of ──▶ GroupPartitions ── end of a pass ──▶ TopGroups ──▶ documents
//!   rows of columns ─▶ (one for       keys and       (small tables,                       (the rows within
//!                      each worker)   their values   each with a lock)                    the limit)
//! ```
//!
//! Each group exists once, so the memory of the groups does not grow with the number of workers. No function
//! depends on the order of its values, so neither does the result.

mod added;
mod adder;
mod classes;
mod columns;
mod measured;
mod partitions;
mod passes;
mod ranking;
mod scattered;
mod table;

use std::borrow::Cow;

use parking_lot::RwLock;

use self::partitions::Partitions;
use self::ranking::{Ranking, Row};
use super::period::Start;
use super::{Aggregation, placed_names};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::host::parallel::Workers;
use crate::query::left_out::{Subject, shown};
use crate::query::source::Source;
use crate::query::{Filter, Reached, Target, order};

pub use self::adder::Adder;

/// The groups of the records that were added so far.
pub struct Groups<'a> {
    /// The query, which defines the keys and the functions of the groups.
    aggregation: &'a Aggregation,
    /// The threads that compute the results of a pass.
    workers: Workers,
    /// The memory for one pass.
    bytes_max: u64,
    /// Workers add under the shared lock. Dropping partitions needs the exclusive one.
    partitions: RwLock<Partitions>,
    /// The result rows of earlier passes.
    ranking: Ranking<'a>,
    /// The estimated memory of the rows in `ranking`.
    rows_bytes: u64,
}

/// The only value of `target` in a record. Refuses values in the objects of an array. The error names `argument`.
fn value_of<'s>(source: &'s impl Source, target: &Target, list: &str) -> Result<Cow<'s, Value>> {
    match source.values(target)? {
        Reached::One(value) => Ok(value),
        Reached::Many(_) => Err(Error::invalid(format!(
            "`{list}` needs one value per record, but {} leads through an array in record {:?}; exclude such records \
             with a filter, or store the elements as records",
            target.as_str(),
            source.key()?
        ))),
    }
}

/// Describes a value that a function cannot use.
fn unusable(what: &str, wanted: &str, value: &Value, source: &impl Source) -> Error {
    // An index entry has no key.
    let record = source.key().map(|key| format!(" in record {key:?}")).unwrap_or_default();
    let found = shown(value);
    Error::invalid(format!(
        "{what} needs {wanted}, found {found}{record}; exclude such records with a filter"
    ))
}

impl<'a> Groups<'a> {
    /// Starts without records. A pass may use `bytes_max` of memory, and `workers` compute its results.
    pub fn new(aggregation: &'a Aggregation, workers: Workers, bytes_max: u64) -> Self {
        let mut partitions = Partitions::new(aggregation);
        if aggregation.is_total() {
            // This group exists even without records, as in SQL.
            partitions.begin_total(aggregation);
        }
        Groups {
            aggregation,
            workers,
            bytes_max,
            partitions: RwLock::new(partitions),
            ranking: Ranking::new(aggregation),
            rows_bytes: 0,
        }
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.partitions.read().bytes() + self.rows_bytes
    }

    /// Sets the number of records of the only group. Its extremes are added with `add_extreme`.
    pub fn set_count(&mut self, count: u64) {
        self.partitions.get_mut().change_total(|table| table.counts.fill(count));
    }

    /// Adds the record with the lowest or highest value of the function at `at` to the only group, in the order of
    /// sorts.
    pub(crate) fn add_extreme(&mut self, at: usize, source: &impl Source) -> Result<()> {
        let measure = &self.aggregation.measures[at];
        self.partitions.get_mut().change_total(|table| -> Result<()> {
            table.measured_bytes += table.measured[at].add(0, measure, source, 1)?;
            Ok(())
        })?;
        self.make_room()
    }

    /// Returns the groups in the requested order, at most as many as requested.
    pub fn finish(self) -> Result<Vec<Document>> {
        Ok(self.finish_among(&Filter::all())?.0)
    }

    /// Like [`Groups::finish`]. Also returns probes for the fields whose values may have been skipped among the
    /// matches of `filter`.
    pub(crate) fn finish_among(mut self, filter: &Filter) -> Result<(Vec<Document>, Vec<Subject>)> {
        let Partitions { group_share, value_share, .. } = self.partitions.get_mut();
        if group_share.next().is_some() || value_share.next().is_some() {
            return Err(Error::new(
                Code::Internal,
                "the groups need another pass over the records",
            ));
        }
        self.end_groups()?;
        let mut rows = std::mem::take(&mut self.ranking.rows);
        rows.sort_unstable_by(Row::compare);
        // Collect the probes from which the caller computes the warnings.
        let Aggregation { times, measures, limit, .. } = self.aggregation;
        let mut has_untimed = limit.is_some_and(|limit| rows.len() as u64 >= limit);
        let event_time = times.as_ref().and_then(|times| times.calendar.event_time.as_ref());
        // The field may have dates without a time only if each returned hour or minute begins at midnight.
        let mut of_days =
            event_time.filter(|_| times.as_ref().is_some_and(|it| it.calendar.divides_days()));
        for row in rows.iter().take_while(|_| event_time.is_some()) {
            let start = self.aggregation.decode_key(&row.key)?.1;
            has_untimed |= start.is_none();
            of_days = of_days.filter(|time| start.is_none_or(|it| time.is_midnight(it.seconds)));
        }
        let read = measures.iter().filter_map(|measure| measure.time.as_ref());
        let read = read.chain(event_time.filter(|_| has_untimed));
        let doubtful = self.ranking.doubtful.iter().filter_map(|at| measures[*at].target.field());
        let mut subjects = Subject::of_result(filter, rows.iter().all(|row| row.count == 0));
        let absent = self.aggregation.targets().enumerate();
        let absent = absent.filter(|(at, _)| rows.iter().all(|row| self.lacks_value(row, *at)));
        for subject in (self.aggregation.targets().filter_map(|it| Subject::of_reading(it, filter)))
            .chain(read.map(|time| Subject::of_time(time, filter)))
            .chain(of_days.filter(|_| !rows.is_empty()).map(|time| Subject::of_days(time, filter)))
            .chain(doubtful.map(|path| Subject::of_extreme(path, filter)))
            .chain(absent.filter_map(|(_, target)| target.field()).map(Subject::of_absent))
        {
            if !subjects.contains(&subject) {
                subjects.push(subject);
            }
        }
        Ok((rows.into_iter().map(|row| self.document(row)).collect::<Result<_>>()?, subjects))
    }

    /// Whether a group may have no value for one of [`Aggregation::targets`]. Sums and counts are 0 then.
    fn lacks_value(&self, row: &Row, at: usize) -> bool {
        self.aggregation.decode_key(&row.key).is_ok_and(|(mut by, start)| {
            by.extend(self.aggregation.times.as_ref().map(|_| start.map(|it| it.seconds).into()));
            matches!(by.iter().chain(&row.values).nth(at), Some(Value::Null | Value::Int(0)))
        })
    }

    /// The result of a group as a document.
    fn document(&self, row: Row) -> Result<Document> {
        let Aggregation { by, each, times, measures, .. } = self.aggregation;
        let (values, start) = self.aggregation.decode_key(&row.key)?;
        let mut result = Object::new();
        for (at, (target, value)) in by.iter().zip(values).enumerate() {
            match *each == Some(at) {
                true => put(&mut result, "by", &[format!("$each({target})").as_str()], value),
                false => {
                    let plain = by.iter().enumerate().filter(|(at, _)| *each != Some(*at));
                    put(&mut result, "by", &placed_names(target, plain.map(|(_, it)| it)), value);
                }
            }
        }
        if let Some(times) = times {
            result.insert("time", start.map(|start| times.calendar.text(start)));
        }
        result.insert("count", Value::try_from(row.count)?);
        for (measure, value) in measures.iter().zip(row.values) {
            let list = measures.iter().filter(|other| other.function == measure.function);
            let names = placed_names(&measure.name, list.map(|other| &other.name));
            put(&mut result, measure.function.as_str(), &names, value);
        }
        Document::from_value(&result)
    }
}

impl Aggregation {
    /// Returns the values in the key of a group, and its period.
    fn decode_key(&self, key: &[u8]) -> Result<(Vec<Value>, Option<Start>)> {
        let mut rest = key;
        let mut next = || decoded(&mut rest);
        let by = self.by.iter().map(|_| next()).collect::<Result<Vec<Value>>>()?;
        if self.times.is_none() {
            return Ok((by, None));
        }
        let start = match next()?.as_i64() {
            None => None,
            Some(seconds) => Some(Start { seconds, offset: next()?.as_i64().unwrap_or_default() }),
        };
        Ok((by, start))
    }
}

/// Appends the period of a group to its key.
fn put_period(start: Option<Start>, key: &mut Vec<u8>) {
    match start {
        None => order::encode(&Value::Null, false, key),
        Some(Start { seconds, offset }) => {
            order::encode(&Value::Int(seconds), false, key);
            order::encode(&Value::Int(offset), false, key);
        }
    }
}

/// Decodes the next value. The bytes were encoded by this module.
fn decoded(bytes: &mut &[u8]) -> Result<Value> {
    order::decode(bytes, false)
        .ok_or_else(|| Error::new(Code::Internal, "a value of a group cannot be decoded"))
}

/// The encodings of the distinct elements other than null. A value that is not an array is its own element. Without
/// any element, the record belongs to the group of null.
fn elements(reached: &Reached<'_>) -> Vec<Vec<u8>> {
    let encode = |value: &Value| {
        let mut encoded = Vec::new();
        order::encode(value, false, &mut encoded);
        encoded
    };
    let mut elements = Vec::new();
    for value in reached.values() {
        let values = value.as_array().unwrap_or(std::slice::from_ref(&**value));
        elements.extend(values.iter().filter(|value| !value.is_null()).map(encode));
    }
    elements.sort_unstable();
    elements.dedup();
    if elements.is_empty() { vec![encode(&Value::Null)] } else { elements }
}

/// Sets a field in the object `section` of the result. The names are nested, as in documents.
fn put(result: &mut Object, list: &str, names: &[&str], value: Value) {
    let mut object = result;
    for name in std::iter::once(list).chain(names[..names.len() - 1].iter().copied()) {
        if !object.contains(name) {
            object.insert(name, Object::new());
        }
        match object.get_mut(name) {
            Some(Value::Object(inner)) => object = inner,
            // The fields of a list do not contain each other.
            _ => return,
        }
    }
    object.insert(names[names.len() - 1], value);
}
