//! The groups of an aggregation in memory.

mod added;
mod classes;
mod columns;
mod measured;
mod passes;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use self::measured::Measured;
use super::period::Start;
use super::share::Shares;
use super::sort::Column;
use super::{Aggregation, placed_names};
use crate::collection::query::left_out::{Subject, shown};
use crate::collection::query::set::ByteSet;
use crate::collection::query::source::Source;
use crate::collection::query::{Filter, Reached, Target, order};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::limits::AGGREGATE_BYTES_MAX;

/// The groups of the records that were added so far. The position of a group's key is also that of its values.
pub struct Groups<'a> {
    aggregation: &'a Aggregation,
    keys: ByteSet,
    /// The number of records.
    counts: Vec<u64>,
    /// In the order of the functions.
    measured: Vec<Measured>,
    /// The memory for one pass.
    pub(super) bytes_max: u64,
    /// The memory of `measured`, without the different values.
    measured_bytes: u64,
    group_shares: Shares,
    value_shares: Shares,
    /// Whether an earlier pass has computed everything of these groups, except for some different values.
    counts_only_values: bool,
    /// The results of earlier passes.
    rows: Vec<Row>,
    rows_bytes: u64,
    /// The key of the record that is being added, or the position of a row that is being computed.
    encoded: Vec<u8>,
    /// The positions of the minima and maxima that have compared texts by their characters.
    doubtful: BTreeSet<usize>,
}

/// A group with the position in the requested order.
struct Row {
    position: Vec<u8>,
    key: Box<[u8]>,
    count: u64,
    values: Vec<Value>,
}

impl Row {
    fn compare(&self, other: &Row) -> Ordering {
        (&self.position, &self.key).cmp(&(&other.position, &other.key))
    }
}

/// The value of a record for the argument `list`. Refuses values in the objects of an array.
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
    /// No records.
    pub fn new(aggregation: &'a Aggregation) -> Self {
        let mut groups = Groups {
            aggregation,
            keys: ByteSet::default(),
            counts: Vec::new(),
            measured: aggregation.measures.iter().map(Measured::new).collect(),
            bytes_max: AGGREGATE_BYTES_MAX,
            measured_bytes: 0,
            group_shares: Shares::default(),
            value_shares: Shares::default(),
            counts_only_values: false,
            rows: Vec::new(),
            rows_bytes: 0,
            encoded: Vec::new(),
            doubtful: BTreeSet::new(),
        };
        if aggregation.is_total() {
            // This group exists even without records, as in SQL.
            groups.count(&[], 0);
        }
        groups
    }

    /// Counts records in the group with this key, which is created if necessary. Returns its position, or `None` if it
    /// belongs to another pass.
    #[inline]
    fn count(&mut self, key: &[u8], records: u64) -> Option<usize> {
        let (at, is_new) = match key {
            [] if !self.counts.is_empty() => (0, false),
            _ => self.group_shares.current.has(key).then(|| self.keys.insert(key))?,
        };
        if is_new {
            self.counts.push(0);
            self.measured_bytes += self.measured.iter_mut().map(Measured::begin).sum::<u64>();
        }
        self.counts[at] += if self.counts_only_values { 0 } else { records };
        Some(at)
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.group_bytes() + self.distinct_bytes() + self.rows_bytes
    }

    /// Adds `times` records with the same values. After the last record, call [`Groups::next_pass`]. Returns `too_large` if
    /// the groups need too many passes.
    pub fn add(&mut self, source: &impl Source, times: u64) -> Result<()> {
        let aggregation = self.aggregation;
        let Some(each) = aggregation.each else { return self.add_to_group(source, times, &[]) };
        for element in elements(&source.values(&aggregation.by[each])?) {
            self.add_to_group(source, times, &element)?;
        }
        Ok(())
    }

    /// Adds records to one group. `element` is its encoded value for `$each`.
    fn add_to_group(&mut self, source: &impl Source, times: u64, element: &[u8]) -> Result<()> {
        let mut key = std::mem::take(&mut self.encoded);
        self.read_key(source, element, &mut key)?;
        let at = self.count(&key, times);
        self.encoded = key;
        let Some(at) = at else { return Ok(()) };
        for (measure, measured) in self.aggregation.measures.iter().zip(&mut self.measured) {
            if let Measured::Distinct(distinct) = measured {
                let values = source.values(&measure.target)?;
                for value in values.values().iter().filter(|it| !it.is_null()) {
                    distinct.add(at, self.value_shares.current, |out| {
                        order::encode(value, false, out);
                        Ok(())
                    })?;
                }
            } else if !self.counts_only_values {
                self.measured_bytes += measured.add(at, measure, source, times)?;
            }
        }
        self.make_room()
    }

    /// Sets the number of records of the only group. Its extremes are added with `add_extreme`.
    pub fn set_count(&mut self, count: u64) {
        self.counts.fill(count);
    }

    /// Adds the record with the lowest or highest value of the function at `at` to the only group, in the order of sorts.
    pub(crate) fn add_extreme(&mut self, at: usize, source: &impl Source) -> Result<()> {
        self.measured_bytes +=
            self.measured[at].add(0, &self.aggregation.measures[at], source, 1)?;
        self.make_room()
    }

    /// Writes the key of the record's group: the encodings of its values, then its period.
    fn read_key(&self, source: &impl Source, element: &[u8], key: &mut Vec<u8>) -> Result<()> {
        key.clear();
        for (at, target) in self.aggregation.by.iter().enumerate() {
            if self.aggregation.each == Some(at) {
                key.extend_from_slice(element);
            } else {
                order::encode(&source.values(target)?.into_value(), false, key);
            }
        }
        let Some(times) = &self.aggregation.times else { return Ok(()) };
        let value = value_of(source, &times.target, "time")?;
        let start = times.calendar.start_of(&value);
        if start.is_none() && times.calendar.leaves_out(&value) {
            put_period(None, key);
            return Ok(());
        }
        let start = start.ok_or_else(|| {
            let what = format!("grouping by the time in {}", times.target.as_str());
            let wanted = "timestamps, texts such as 2026-01-31T12:00:00Z, or seconds or milliseconds since 1970";
            unusable(&what, wanted, &value, source)
        })?;
        put_period(Some(start), key);
        Ok(())
    }

    /// Returns the groups in the requested order, at most as many as requested.
    pub fn finish(self) -> Result<Vec<Document>> {
        Ok(self.finish_among(&Filter::all())?.0)
    }

    /// Like [`Groups::finish`]. Also returns the fields whose values may have been left out, among the matches of `filter`.
    pub(crate) fn finish_among(mut self, filter: &Filter) -> Result<(Vec<Document>, Vec<Subject>)> {
        if !self.group_shares.is_last() || !self.value_shares.is_last() {
            return Err(Error::new(
                Code::Internal,
                "the groups need another pass over the records",
            ));
        }
        self.end_groups()?;
        let mut rows = std::mem::take(&mut self.rows);
        rows.sort_unstable_by(Row::compare);
        let Aggregation { times, measures, limit, .. } = self.aggregation;
        let mut has_untimed = limit.is_some_and(|limit| rows.len() as u64 >= limit);
        let event_time = times.as_ref().and_then(|times| times.calendar.event_time.as_ref());
        // Days are only looked for if each hour or minute begins at midnight.
        let mut of_days =
            event_time.filter(|_| times.as_ref().is_some_and(|it| it.calendar.divides_days()));
        for row in rows.iter().take_while(|_| event_time.is_some()) {
            let start = self.decode(&row.key)?.1;
            has_untimed |= start.is_none();
            of_days = of_days.filter(|time| start.is_none_or(|it| time.is_midnight(it.seconds)));
        }
        let read = measures.iter().filter_map(|measure| measure.time.as_ref());
        let read = read.chain(event_time.filter(|_| has_untimed));
        let doubtful = self.doubtful.iter().filter_map(|at| measures[*at].target.field());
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
        self.decode(&row.key).is_ok_and(|(mut by, start)| {
            by.extend(self.aggregation.times.as_ref().map(|_| start.map(|it| it.seconds).into()));
            matches!(by.iter().chain(&row.values).nth(at), Some(Value::Null | Value::Int(0)))
        })
    }

    /// Computes the position of the group `at`, and its results. Returns `None` if the position is after `last`.
    fn row(&mut self, at: usize, last: Option<&[u8]>) -> Result<Option<Row>> {
        let (measures, key) = (&self.aggregation.measures, self.keys.list.get(at));
        for (number, measure) in measures.iter().enumerate() {
            if self.measured[number].is_doubtful(at, measure)? {
                self.doubtful.insert(number);
            }
        }
        let result = |number: usize| self.measured[number].finish(at, &measures[number]);
        let (count, mut by, mut start) = (self.counts[at], Vec::<Value>::new(), None::<Start>);
        self.encoded.clear();
        for (column, descending) in &self.aggregation.order.0 {
            // Most groups are dropped before their key and their other results are needed.
            if by.is_empty() && matches!(column, Column::By(_) | Column::Time) {
                (by, start) = self.decode(key)?;
            }
            let value = match column {
                Column::By(at) => std::mem::take(&mut by[*at]),
                Column::Time => start.map(|start| start.seconds).into(),
                Column::Count => count.try_into()?,
                Column::Measure(number) => measures[*number].rank(&result(*number)?),
            };
            order::encode(&value, *descending, &mut self.encoded);
            if last.is_some_and(|last| self.encoded.as_slice() > last) {
                return Ok(None);
            }
        }
        let values = (0..measures.len()).map(result).collect::<Result<_>>()?;
        Ok(Some(Row { position: self.encoded.clone(), key: key.into(), count, values }))
    }

    /// Returns the values in the key of a group, and its period.
    fn decode(&self, key: &[u8]) -> Result<(Vec<Value>, Option<Start>)> {
        let mut rest = key;
        let mut next = || decoded(&mut rest);
        let by = self.aggregation.by.iter().map(|_| next()).collect::<Result<Vec<Value>>>()?;
        if self.aggregation.times.is_none() {
            return Ok((by, None));
        }
        let start = match next()?.as_i64() {
            None => None,
            Some(seconds) => Some(Start { seconds, offset: next()?.as_i64().unwrap_or_default() }),
        };
        Ok((by, start))
    }

    /// The result of a group as a document.
    fn document(&self, row: Row) -> Result<Document> {
        let Aggregation { by, each, times, measures, .. } = self.aggregation;
        let (values, start) = self.decode(&row.key)?;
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

/// The encodings of the different elements other than null. A value that is not an array is its own element. Without any
/// element, the record belongs to the group of null.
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

/// Sets a field of the object `list`. The names are nested, as in documents.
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
