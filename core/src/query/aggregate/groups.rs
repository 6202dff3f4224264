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
//!
//! A *measure* is one aggregate function with its field. A *probe* is a further query that finds out whether
//! the result needs a warning. The *event time* is the field that a collection declares as the time of its
//! records.

mod accumulators;
mod columns;
mod partial_aggregate;
mod partitioned_batch;
mod partitions;
mod passes;
mod row_classes;
mod table;
mod top_groups;
mod writer;

use std::borrow::Cow;

use self::partitions::GroupPartitions;
use self::top_groups::{ResultRow, TopGroups};
use super::period::PeriodStart;
use super::{Aggregation, result_path};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::host::locks::RwLock;
use crate::host::parallel::Workers;
use crate::query::skipped_values::{WarningProbe, short_json};
use crate::query::source::RecordSource;
use crate::query::{Filter, PathValues, Target, order};

pub use self::writer::GroupWriter;

/// The groups of the records that were added so far.
pub struct Aggregator<'a> {
    /// The query, which defines the keys and the functions of the groups.
    aggregation: &'a Aggregation,
    /// The threads that compute the results of a pass.
    workers: Workers,
    /// The memory for one pass.
    bytes_max: u64,
    /// Workers add under the shared lock. Dropping partitions needs the exclusive one.
    partitions: RwLock<GroupPartitions>,
    /// The result rows of earlier passes.
    top_groups: TopGroups<'a>,
    /// The estimated memory of the rows in `top_groups`.
    rows_bytes: u64,
}

/// The only value of `target` in a record. Refuses values in the objects of an array. The error names `argument`.
fn single_value<'s>(
    source: &'s impl RecordSource,
    target: &Target,
    argument: &str,
) -> Result<Cow<'s, Value>> {
    match source.values(target)? {
        PathValues::One(value) => Ok(value),
        PathValues::Many(_) => Err(Error::invalid(format!(
            "`{argument}` needs one value per record, but {} leads through an array in record {:?}; exclude such records \
             with a filter, or store the elements as records",
            target.as_str(),
            source.key()?
        ))),
    }
}

/// Describes a value that a function cannot use.
fn unusable_value_error(
    operation: &str,
    expected: &str,
    value: &Value,
    source: &impl RecordSource,
) -> Error {
    // An index entry has no key.
    let record = source.key().map(|key| format!(" in record {key:?}")).unwrap_or_default();
    let found = short_json(value);
    Error::invalid(format!(
        "{operation} needs {expected}, found {found}{record}; exclude such records with a filter"
    ))
}

impl<'a> Aggregator<'a> {
    /// Starts without records. A pass may use `bytes_max` of memory, and `workers` compute its results.
    pub fn new(aggregation: &'a Aggregation, workers: Workers, bytes_max: u64) -> Self {
        let mut partitions = GroupPartitions::new(aggregation);
        if aggregation.is_total() {
            // This group exists even without records, as in SQL.
            partitions.create_single_group(aggregation);
        }
        Aggregator {
            aggregation,
            workers,
            bytes_max,
            partitions: RwLock::new(partitions),
            top_groups: TopGroups::new(aggregation),
            rows_bytes: 0,
        }
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.partitions.read().bytes() + self.rows_bytes
    }

    /// Sets the number of records of the only group. Its extremes are added with `add_min_or_max`.
    pub fn set_single_group_count(&mut self, count: u64) {
        self.partitions.get_mut().update_single_group(|table| table.counts.fill(count));
    }

    /// Adds the record with the lowest or highest value of the function at `measure_index` to the only group, in the order of
    /// sorts.
    pub(crate) fn add_min_or_max(
        &mut self,
        measure_index: usize,
        source: &impl RecordSource,
    ) -> Result<()> {
        let measure = &self.aggregation.measures[measure_index];
        self.partitions.get_mut().update_single_group(|table| -> Result<()> {
            table.accumulator_bytes +=
                table.accumulators[measure_index].add(0, measure, source, 1)?;
            Ok(())
        })?;
        self.enforce_memory_limit()
    }

    /// Returns the groups in the requested order, at most as many as requested.
    pub fn finish(self) -> Result<Vec<Document>> {
        Ok(self.finish_with_warning_probes(&Filter::all())?.0)
    }

    /// Like [`Aggregator::finish`]. Also returns probes for the fields whose values may have been skipped among the
    /// matches of `filter`.
    pub(crate) fn finish_with_warning_probes(
        mut self,
        filter: &Filter,
    ) -> Result<(Vec<Document>, Vec<WarningProbe>)> {
        let GroupPartitions {
            group_partition_range: group_range,
            distinct_partition_range: value_range,
            ..
        } = self.partitions.get_mut();
        if group_range.next().is_some() || value_range.next().is_some() {
            return Err(Error::new(
                Code::Internal,
                "the groups need another pass over the records",
            ));
        }
        self.finish_group_range()?;
        let mut rows = std::mem::take(&mut self.top_groups.rows);
        rows.sort_unstable_by(ResultRow::compare);
        // Collect the probes from which the caller computes the warnings.
        let Aggregation { time_grouping, measures, limit, .. } = self.aggregation;
        let mut may_lack_time = limit.is_some_and(|limit| rows.len() as u64 >= limit);
        let event_time = time_grouping
            .as_ref()
            .and_then(|time_grouping| time_grouping.calendar.event_time.as_ref());
        // The field may have dates without a time only if each returned hour or minute begins at midnight.
        let mut date_only_candidate = event_time
            .filter(|_| time_grouping.as_ref().is_some_and(|it| it.calendar.is_shorter_than_day()));
        for row in rows.iter().take_while(|_| event_time.is_some()) {
            let period_start = self.aggregation.decode_key(&row.key)?.1;
            may_lack_time |= period_start.is_none();
            date_only_candidate = date_only_candidate
                .filter(|time| period_start.is_none_or(|it| time.is_midnight(it.seconds)));
        }
        let event_times = measures.iter().filter_map(|measure| measure.event_time.as_ref());
        let event_times = event_times.chain(event_time.filter(|_| may_lack_time));
        let text_ordered_fields = self
            .top_groups
            .text_ordered_measure_indexes
            .iter()
            .filter_map(|measure_index| measures[*measure_index].input_field.field());
        let mut probes =
            WarningProbe::for_empty_result(filter, rows.iter().all(|row| row.count == 0));
        let absent_targets = self.aggregation.targets().enumerate();
        let absent_targets = absent_targets.filter(|(target_index, _)| {
            rows.iter().all(|row| self.lacks_value(row, *target_index))
        });
        for probe in (self
            .aggregation
            .targets()
            .filter_map(|it| WarningProbe::for_conversion(it, filter)))
        .chain(event_times.map(|time| WarningProbe::for_invalid_times(time, filter)))
        .chain(
            date_only_candidate
                .filter(|_| !rows.is_empty())
                .map(|time| WarningProbe::for_date_only(time, filter)),
        )
        .chain(text_ordered_fields.map(|path| WarningProbe::for_unreadable_texts(path, filter)))
        .chain(
            absent_targets
                .filter_map(|(_, target)| target.field())
                .map(WarningProbe::for_absent_field),
        ) {
            if !probes.contains(&probe) {
                probes.push(probe);
            }
        }
        Ok((rows.into_iter().map(|row| self.row_to_document(row)).collect::<Result<_>>()?, probes))
    }

    /// Whether a group may have no value for one of [`Aggregation::targets`]. Sums and counts are 0 then.
    fn lacks_value(&self, row: &ResultRow, target_index: usize) -> bool {
        self.aggregation.decode_key(&row.key).is_ok_and(|(mut group_values, period_start)| {
            group_values.extend(
                self.aggregation
                    .time_grouping
                    .as_ref()
                    .map(|_| period_start.map(|it| it.seconds).into()),
            );
            matches!(
                group_values.iter().chain(&row.values).nth(target_index),
                Some(Value::Null | Value::Int(0))
            )
        })
    }

    /// The result of a group as a document.
    fn row_to_document(&self, row: ResultRow) -> Result<Document> {
        let Aggregation { group_by, unnest_index, time_grouping, measures, .. } = self.aggregation;
        let (values, period_start) = self.aggregation.decode_key(&row.key)?;
        let mut result = Object::new();
        for (field_index, (target, value)) in group_by.iter().zip(values).enumerate() {
            match *unnest_index == Some(field_index) {
                true => set_nested_field(
                    &mut result,
                    "by",
                    &[format!("$each({target})").as_str()],
                    value,
                ),
                false => {
                    let non_unnested_fields = group_by
                        .iter()
                        .enumerate()
                        .filter(|(field_index, _)| *unnest_index != Some(*field_index));
                    set_nested_field(
                        &mut result,
                        "by",
                        &result_path(target, non_unnested_fields.map(|(_, it)| it)),
                        value,
                    );
                }
            }
        }
        if let Some(time_grouping) = time_grouping {
            result.insert("time", period_start.map(|start| time_grouping.calendar.format(start)));
        }
        result.insert("count", Value::try_from(row.count)?);
        for (measure, value) in measures.iter().zip(row.values) {
            let same_function_measures =
                measures.iter().filter(|other| other.function == measure.function);
            let names = result_path(
                &measure.requested_target,
                same_function_measures.map(|other| &other.requested_target),
            );
            set_nested_field(&mut result, measure.function.as_str(), &names, value);
        }
        Document::from_value(&result)
    }
}

impl Aggregation {
    /// Returns the values in the key of a group, and its period.
    fn decode_key(&self, key: &[u8]) -> Result<(Vec<Value>, Option<PeriodStart>)> {
        let mut rest = key;
        let mut next = || decode_next(&mut rest);
        let group_values = self.group_by.iter().map(|_| next()).collect::<Result<Vec<Value>>>()?;
        if self.time_grouping.is_none() {
            return Ok((group_values, None));
        }
        let start = match next()?.as_i64() {
            None => None,
            Some(seconds) => Some(PeriodStart {
                seconds,
                utc_offset_seconds: next()?.as_i64().unwrap_or_default(),
            }),
        };
        Ok((group_values, start))
    }
}

/// Appends the period of a group to its key.
fn encode_period(start: Option<PeriodStart>, key: &mut Vec<u8>) {
    match start {
        None => order::encode(&Value::Null, false, key),
        Some(PeriodStart { seconds, utc_offset_seconds }) => {
            order::encode(&Value::Int(seconds), false, key);
            order::encode(&Value::Int(utc_offset_seconds), false, key);
        }
    }
}

/// Decodes the next value. The bytes were encoded by this module.
fn decode_next(bytes: &mut &[u8]) -> Result<Value> {
    order::decode(bytes, false).ok_or_else(undecodable_error)
}

fn undecodable_error() -> Error {
    Error::new(Code::Internal, "a value of a group cannot be decoded")
}

/// The encodings of the distinct elements other than null. A value that is not an array is its own element. Without
/// any element, the record belongs to the group of null.
fn encode_distinct_elements(path_values: &PathValues<'_>) -> Vec<Vec<u8>> {
    let encode = |value: &Value| {
        let mut encoded = Vec::new();
        order::encode(value, false, &mut encoded);
        encoded
    };
    let mut elements = Vec::new();
    for value in path_values.values() {
        let values = value.as_array().unwrap_or(std::slice::from_ref(&**value));
        elements.extend(values.iter().filter(|value| !value.is_null()).map(encode));
    }
    elements.sort_unstable();
    elements.dedup();
    if elements.is_empty() { vec![encode(&Value::Null)] } else { elements }
}

/// Sets a field in the object `section` of the result. The names are nested, as in documents.
fn set_nested_field(result: &mut Object, section: &str, names: &[&str], value: Value) {
    let mut object = result;
    for name in std::iter::once(section).chain(names[..names.len() - 1].iter().copied()) {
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
