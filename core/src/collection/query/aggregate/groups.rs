//! The groups of an aggregation in memory.

mod classes;
mod columns;
mod passes;

use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};

use super::extreme::Extreme;
use super::period::Start;
use super::share::{Distinct, Shares};
use super::sort::Column;
use super::total::{Overflow, Total};
use super::{Aggregation, Function, Measure, placed_names};
use crate::collection::query::hasher::ValueHasher;
use crate::collection::query::left_out::{Subject, shown};
use crate::collection::query::source::Source;
use crate::collection::query::{Filter, Reached, Target, order};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::limits::AGGREGATE_BYTES_MAX;

/// Estimated memory of a group in addition to its key and its values.
const GROUP_BYTES: u64 = 100;

/// The state of one function.
enum Measured {
    Total(Total),
    Extreme(Extreme),
    Distinct(Distinct),
}

impl Measured {
    fn new(measure: &Measure) -> Self {
        match measure.function {
            Function::Sum | Function::Avg => Measured::Total(Total::default()),
            Function::Min | Function::Max => Measured::Extreme(Extreme::default()),
            Function::Distinct => Measured::Distinct(Distinct::default()),
        }
    }
}

/// The records of a group so far.
struct Group {
    count: u64,
    measured: Box<[Measured]>,
    /// The estimated memory, without the different values.
    bytes: u64,
}

/// The groups of the records that were added so far.
pub struct Groups<'a> {
    aggregation: &'a Aggregation,
    /// The position of each group, by its key.
    positions: HashMap<Box<[u8]>, usize, ValueHasher>,
    groups: Vec<Group>,
    /// The memory for one pass.
    pub(super) bytes_max: u64,
    group_bytes: u64,
    distinct_bytes: u64,
    group_shares: Shares,
    value_shares: Shares,
    /// Whether an earlier pass has computed everything of these groups, except for some different values.
    counts_only_values: bool,
    /// The results of earlier passes.
    rows: Vec<Row>,
    rows_bytes: u64,
    /// The key of the record that is being added.
    key: Vec<u8>,
    /// The encoding of a value that is being added, or the position of a row that is being computed.
    encoded: Vec<u8>,
    /// The positions of the minima and maxima that have compared texts by their characters.
    doubtful: RefCell<BTreeSet<usize>>,
}

/// A group with the position in the requested order.
struct Row {
    position: Vec<u8>,
    key: Box<[u8]>,
    count: u64,
    values: Vec<Value>,
    /// The estimated memory of texts and other parts of the values.
    values_bytes: u64,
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
            positions: HashMap::default(),
            groups: Vec::new(),
            bytes_max: AGGREGATE_BYTES_MAX,
            group_bytes: 0,
            distinct_bytes: 0,
            group_shares: Shares::default(),
            value_shares: Shares::default(),
            counts_only_values: false,
            rows: Vec::new(),
            rows_bytes: 0,
            key: Vec::new(),
            encoded: Vec::new(),
            doubtful: RefCell::default(),
        };
        if aggregation.is_total() {
            // This group exists even without records, as in SQL.
            groups.begin();
        }
        groups
    }

    /// Creates the group with the current key. Returns its position.
    fn begin(&mut self) -> usize {
        let at = self.groups.len();
        let measured: Box<[Measured]> =
            self.aggregation.measures.iter().map(Measured::new).collect();
        let bytes = empty_bytes(&self.key, &measured);
        self.group_bytes += bytes;
        self.positions.insert(self.key.as_slice().into(), at);
        self.groups.push(Group { count: 0, measured, bytes });
        at
    }

    /// The position of the group with the current key, which is created if necessary. `None` if it belongs to another pass.
    #[inline]
    fn position(&mut self) -> Option<usize> {
        if !self.group_shares.current.has(&self.key) {
            return None;
        }
        Some(self.positions.get(&self.key[..]).copied().unwrap_or_else(|| self.begin()))
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.group_bytes + self.distinct_bytes + self.rows_bytes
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
        self.read_key(source, element)?;
        let Some(at) = self.position() else { return Ok(()) };
        let (group, share) = (&mut self.groups[at], self.value_shares.current);
        group.count += if self.counts_only_values { 0 } else { times };
        for (measure, measured) in self.aggregation.measures.iter().zip(&mut group.measured) {
            if let Measured::Distinct(distinct) = measured {
                for value in source.values(&measure.target)?.values() {
                    self.encoded.clear();
                    order::encode(value, false, &mut self.encoded);
                    if !value.is_null() {
                        self.distinct_bytes += distinct.add(&self.encoded, share);
                    }
                }
            } else if !self.counts_only_values {
                let grown = measured.add(measure, source, times)?;
                group.bytes += grown;
                self.group_bytes += grown;
            }
        }
        self.make_room()
    }

    /// Sets the number of records of the only group. Its extremes are added with `add_extreme`.
    pub fn set_count(&mut self, count: u64) {
        self.groups.iter_mut().for_each(|group| group.count = count);
    }

    /// Adds the record with the lowest or highest value of the function at `at`, in the order of sorts.
    pub(crate) fn add_extreme(&mut self, at: usize, source: &impl Source) -> Result<()> {
        let measure = &self.aggregation.measures[at];
        for group in &mut self.groups {
            let grown = group.measured[at].add(measure, source, 1)?;
            group.bytes += grown;
            self.group_bytes += grown;
        }
        self.make_room()
    }

    /// Writes the key of the record's group: the encodings of its values, then its period.
    fn read_key(&mut self, source: &impl Source, element: &[u8]) -> Result<()> {
        self.key.clear();
        for (at, target) in self.aggregation.by.iter().enumerate() {
            if self.aggregation.each == Some(at) {
                self.key.extend_from_slice(element);
            } else {
                order::encode(&source.values(target)?.into_value(), false, &mut self.key);
            }
        }
        let Some(times) = &self.aggregation.times else { return Ok(()) };
        let value = value_of(source, &times.target, "time")?;
        let start = times.calendar.start_of(&value);
        if start.is_none() && times.calendar.leaves_out(&value) {
            put_period(None, &mut self.key);
            return Ok(());
        }
        let start = start.ok_or_else(|| {
            let what = format!("grouping by the time in {}", times.target.as_str());
            let wanted = "timestamps, texts such as 2026-01-31T12:00:00Z, or seconds or milliseconds since 1970";
            unusable(&what, wanted, &value, source)
        })?;
        put_period(Some(start), &mut self.key);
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
        let doubtful =
            self.doubtful.take().into_iter().filter_map(|at| measures[at].target.field());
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

    /// Computes the results of a group, and its position. Returns `None` if the position is after `last`.
    fn row(&mut self, key: Box<[u8]>, group: Group, last: Option<&[u8]>) -> Result<Option<Row>> {
        let values_bytes = group.bytes - empty_bytes(&key, &group.measured);
        for (at, measured) in group.measured.iter().enumerate() {
            if matches!(measured, Measured::Extreme(extreme) if extreme.is_doubtful()) {
                self.doubtful.borrow_mut().insert(at);
            }
        }
        let measures = self.aggregation.measures.iter().zip(group.measured);
        let values = measures.map(|(measure, measured)| measured.finish(measure));
        let values: Vec<Value> = values.collect::<Result<_>>()?;
        let (count, mut by, mut start) = (group.count, Vec::<Value>::new(), None::<Start>);
        self.encoded.clear();
        for (column, descending) in &self.aggregation.order.0 {
            // Most groups are dropped before their key is needed.
            if by.is_empty() && matches!(column, Column::By(_) | Column::Time) {
                (by, start) = self.decode(&key)?;
            }
            let value = match column {
                Column::By(at) => by[*at].clone(),
                Column::Time => start.map(|start| start.seconds).into(),
                Column::Count => count.try_into()?,
                Column::Measure(at) => self.aggregation.measures[*at].rank(&values[*at]),
            };
            order::encode(&value, *descending, &mut self.encoded);
            if last.is_some_and(|last| self.encoded.as_slice() > last) {
                return Ok(None);
            }
        }
        Ok(Some(Row { position: self.encoded.clone(), key, count, values, values_bytes }))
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

/// The estimated memory of a group without records.
fn empty_bytes(key: &[u8], measured: &[Measured]) -> u64 {
    GROUP_BYTES + (key.len() + size_of_val(measured)) as u64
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

impl Measured {
    /// Adds the values of `times` equal records, also those in the objects of an array. Null is left out, as in SQL. Returns
    /// how much the memory has grown.
    fn add(&mut self, measure: &Measure, source: &impl Source, times: u64) -> Result<u64> {
        let mut grown = 0;
        for value in source.values(&measure.target)?.values().iter().filter(|it| !it.is_null()) {
            grown += self.add_value(measure, value, times).ok_or_else(|| {
                let (function, field) = (measure.function.as_str(), measure.target.as_str());
                let wanted = "numbers or decimal text such as -12.50";
                unusable(&format!("{function} of {field}"), wanted, value, source)
            })?;
        }
        Ok(grown)
    }

    /// Like [`Measured::add`], for a value other than null. Returns `None` if the function cannot use it.
    #[inline]
    fn add_value(&mut self, measure: &Measure, value: &Value, times: u64) -> Option<u64> {
        match self {
            Measured::Total(total) => {
                let known = total.bytes();
                (0..times).all(|_| total.add(value)).then(|| total.bytes() - known)
            }
            Measured::Extreme(known) => {
                let read = measure.time.as_ref().map(|time| Value::from(time.read(value)));
                let value = Some(read.as_ref().unwrap_or(value)).filter(|it| !it.is_null());
                Some(value.map_or(0, |it| known.add(measure.kind_of(it), it, measure.wanted())))
            }
            Measured::Distinct(_) => Some(0),
        }
    }

    fn finish(self, measure: &Measure) -> Result<Value> {
        let field = measure.target.as_str();
        let overflown = |Overflow| {
            Error::invalid(format!(
                "the sum of {field} does not fit into 64 bits; use smaller groups, a filter, or `avg`"
            ))
        };
        match self {
            Measured::Total(total) if measure.function == Function::Avg => {
                total.average().map_err(overflown)
            }
            Measured::Total(total) => total.sum().map_err(overflown),
            Measured::Extreme(known) => decoded(&mut &known.encoded(measure.wanted())[..]),
            Measured::Distinct(distinct) => distinct.count().try_into(),
        }
    }
}
