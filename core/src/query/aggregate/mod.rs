//! Aggregation: groups of records, and the sums, extremes, averages and numbers of different values of each.
//!
//! ```text
//!   Aggregate (as callers write it) ── Aggregation::parse ──▶ Aggregation
//!                                                                │
//!   records or index entries ── GroupWriter::add ─────────▶ Aggregator ── finish ──▶ one document per group
//! ```
//!
//! A group is identified by the encoding of its values ([`order`](super::order)). So 12 and 12.0 are one group, and null
//! is the same as missing. Groups, minima and maxima are decoded from this encoding, which has no floats without a
//! fraction. The result is therefore the same whether it was computed from records or from index entries.

mod exact_sum;
mod groups;
mod min_max;
mod partition_range;
mod period;
mod serialization;
mod sort;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::cmp::Ordering;
use std::sync::Arc;

use schemars::JsonSchema;

use self::period::{Calendar, PeriodUnit};
use self::sort::GroupOrder;
use super::path::function_argument;
use super::{EventTime, Filter, IndexFields, Target, ValueOrder, ZONE_OPERATOR};
use crate::document::{Object, Timestamp};
use crate::error::{Error, Result, check_limit};
use crate::limits::{AGGREGATE_VALUES_MAX, GROUP_FIELDS_MAX};

pub(crate) use exact_sum::add_exactly;
pub use groups::{Aggregator, GroupWriter};
pub use period::Period;

/// What to compute from the records of a collection: the groups, and the values of each group. The number of records is
/// always included. `docs/guides/aggregation.md` describes the result.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let db = blockdb::Db::open(dir.path())?;
/// # let events = db.create_collection("events", Default::default())?;
/// use blockdb::{Aggregate, doc};
/// events.insert(doc! { "user": "u1", "cents": 1200 })?;
/// events.insert(doc! { "user": "u2", "cents": 800 })?;
/// events.insert(doc! { "user": "u1", "cents": 300 })?;
///
/// let per_user = Aggregate::new().by("user").sum("cents").sort("-sum.cents").limit(1);
/// let groups = events.aggregate(&per_user)?;
/// assert_eq!(groups, [doc! { "by": { "user": "u1" }, "count": 2, "sum": { "cents": 1500 } }]);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Aggregate {
    /// Only records that match this filter.
    pub filter: Object,
    /// Fields. Records with equal values in all of them form a group.
    pub by: Vec<String>,
    /// Also form a group for each period of time.
    #[schemars(with = "Option<PeriodUnit>")]
    pub per: Option<Period>,
    /// Form a group for each minute instead of each period of `per`. In JSON, this is `"per": "minute"`.
    #[schemars(skip)]
    pub per_minute: bool,
    /// The field with the time for `per`. The default is the `time_field` of the collection, or else `$time`, the commit time.
    pub time: Option<String>,
    /// The time zone in which periods begin, such as `Europe/Zurich`. The default is that of the collection, or else `UTC`.
    pub time_zone: Option<String>,
    /// Fields to add up.
    pub sum: Vec<String>,
    /// Fields of which the lowest value is returned.
    pub min: Vec<String>,
    /// Fields of which the highest value is returned.
    pub max: Vec<String>,
    /// Fields of which the average is returned.
    pub avg: Vec<String>,
    /// Fields whose different values are counted.
    pub distinct: Vec<String>,
    /// Values of the result to sort by, such as `-count`, `by.user` or `sum.cents`. A leading `-` means descending. Without
    /// them, groups are sorted by their own values.
    pub sort: Vec<String>,
    /// The maximum number of groups to return.
    pub limit: Option<u64>,
    /// Read the state at this time (RFC 3339) instead of the newest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    /// Read the state after the record with this sequence number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of_seq: Option<u64>,
    /// Use all revisions of each key, not only the newest one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_revisions: bool,
}

/// Defines methods that add a field to a list.
macro_rules! field_list_setters {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        pub fn $name(mut self, field: &str) -> Self {
            self.$name.push(field.to_owned());
            self
        }
    )*};
}

impl Aggregate {
    /// Counts all records, as one group.
    pub fn new() -> Self {
        Aggregate::default()
    }

    /// Uses only records that match `filter`.
    pub fn filter(self, filter: Object) -> Self {
        Aggregate { filter, ..self }
    }

    /// Forms a group for each period of the event time, or of the commit time if the collection has none.
    pub fn per(self, period: Period) -> Self {
        Aggregate { per: Some(period), per_minute: false, ..self }
    }

    /// Like [`Aggregate::per`], for each minute.
    pub fn per_minute(self) -> Self {
        Aggregate { per: None, per_minute: true, ..self }
    }

    /// The filter, with days that begin in `time_zone`.
    #[doc(hidden)]
    pub fn filter_with_zone(&self) -> Object {
        let mut filter = self.filter.clone();
        let zone = self.time_zone.as_deref().filter(|_| !filter.contains(ZONE_OPERATOR));
        filter.extend(zone.map(|zone| (ZONE_OPERATOR, zone)));
        filter
    }

    fn period_unit(&self) -> Option<PeriodUnit> {
        if self.per_minute { Some(PeriodUnit::Minute) } else { self.per.map(PeriodUnit::from) }
    }

    /// Takes the time from `field`. `$time` is the commit time.
    pub fn time(self, field: &str) -> Self {
        Aggregate { time: Some(field.to_owned()), ..self }
    }

    /// Lets periods begin in this time zone of the IANA database, such as `Europe/Zurich`.
    pub fn time_zone(self, name: &str) -> Self {
        Aggregate { time_zone: Some(name.to_owned()), ..self }
    }

    field_list_setters! {
        /// Forms a group for each value of `field`.
        by
        /// Returns the sum of `field`.
        sum
        /// Returns the lowest value of `field`.
        min
        /// Returns the highest value of `field`.
        max
        /// Returns the average of `field`.
        avg
        /// Returns the number of different values of `field`.
        distinct
        /// Sorts by a value of the result; a leading `-` means descending.
        sort
    }

    /// Returns at most `limit` groups.
    pub fn limit(self, limit: u64) -> Self {
        Aggregate { limit: Some(limit), ..self }
    }

    /// Reads the state at an earlier time ([`Find::as_of`](crate::Find::as_of)).
    pub fn as_of(self, time: Timestamp) -> Self {
        Aggregate { as_of: Some(time.to_string()), ..self }
    }

    /// Reads the state after the record with this sequence number.
    pub fn as_of_seq(self, seq: u64) -> Self {
        Aggregate { as_of_seq: Some(seq), ..self }
    }

    /// Uses all revisions of each key ([`Find::all_revisions`](crate::Find::all_revisions)).
    pub fn all_revisions(self, all_revisions: bool) -> Self {
        Aggregate { all_revisions, ..self }
    }
}

/// A function over the values of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AggregateFunction {
    Sum,
    Min,
    Max,
    Avg,
    Distinct,
}

impl AggregateFunction {
    /// The name in requests and results.
    fn as_str(self) -> &'static str {
        match self {
            AggregateFunction::Sum => "sum",
            AggregateFunction::Min => "min",
            AggregateFunction::Max => "max",
            AggregateFunction::Avg => "avg",
            AggregateFunction::Distinct => "distinct",
        }
    }
}

/// A function, and the field to which it is applied.
#[derive(Clone, Debug)]
struct Measure {
    function: AggregateFunction,
    input_field: Target,
    /// The field as the caller wrote it.
    requested_target: Target,
    /// Reads the values of a minimum or a maximum, if they are compared as the event time.
    event_time: Option<Arc<EventTime>>,
    /// How its values and its results are compared.
    order: ValueOrder,
}

impl Measure {
    fn new(
        function: AggregateFunction,
        requested_target: Target,
        event_time: Option<&Arc<EventTime>>,
    ) -> Self {
        let is_extreme = matches!(function, AggregateFunction::Min | AggregateFunction::Max);
        let order = plain_order(&requested_target, event_time);
        let event_time = event_time
            .filter(|event_time| is_extreme && event_time.sorts_as_time(&requested_target))
            .cloned();
        let target = event_time.as_ref().map_or(requested_target.clone(), |event_time| {
            Target::Field(event_time.field().clone())
        });
        Measure { function, input_field: target, requested_target, event_time, order }
    }

    /// The order of a minimum or a maximum to the other values.
    fn min_max_ordering(&self) -> Ordering {
        if self.function == AggregateFunction::Min { Ordering::Less } else { Ordering::Greater }
    }
}

/// The order of values that the event time has read already, or that are no times of it, such as counts.
fn plain_order(target: &Target, event_time: Option<&Arc<EventTime>>) -> ValueOrder {
    match ValueOrder::of(target, event_time) {
        ValueOrder::EventTime(_) => ValueOrder::of(target, None),
        order => order,
    }
}

/// A period of time, and the field with the time.
#[derive(Clone, Debug)]
struct TimeGrouping {
    calendar: Calendar,
    target: Target,
}

/// A parsed [`Aggregate`].
#[derive(Clone, Debug)]
pub struct Aggregation {
    /// The condition that records must match.
    pub filter: Filter,
    group_by: Vec<Target>,
    /// How the values of each field in `group_by` are compared.
    group_orders: Vec<ValueOrder>,
    /// The position of the field in `group_by` that has a group for each of its elements.
    unnest_index: Option<usize>,
    time_grouping: Option<TimeGrouping>,
    measures: Vec<Measure>,
    order: GroupOrder,
    limit: Option<u64>,
}

impl Aggregation {
    /// Parses the description. Returns `invalid_argument` with the invalid part.
    pub fn parse(request: &Aggregate) -> Result<Self> {
        Aggregation::with_event_time(request, None)
    }

    /// Like [`Aggregation::parse`], for a collection with this event time.
    pub(crate) fn with_event_time(
        request: &Aggregate,
        event_time: Option<&Arc<EventTime>>,
    ) -> Result<Self> {
        check_limit("the number of fields to group by", request.by.len(), GROUP_FIELDS_MAX)?;
        let (group_by, unnest_index) = parse_group_by(&request.by)?;
        let lists = [
            (AggregateFunction::Sum, &request.sum),
            (AggregateFunction::Min, &request.min),
            (AggregateFunction::Max, &request.max),
            (AggregateFunction::Avg, &request.avg),
            (AggregateFunction::Distinct, &request.distinct),
        ];
        let count = lists.iter().map(|(_, fields)| fields.len()).sum::<usize>();
        check_limit("the number of values per group", count, AGGREGATE_VALUES_MAX)?;
        let mut measures = Vec::with_capacity(count);
        for (function, fields) in lists {
            let targets = parse_targets(function.as_str(), fields)?;
            measures.extend(
                targets.into_iter().map(|target| Measure::new(function, target, event_time)),
            );
        }
        let time_grouping = match request.period_unit() {
            Some(period_unit) => {
                let zone = request
                    .filter
                    .get(ZONE_OPERATOR)
                    .and_then(|name| name.as_str())
                    .or(request.time_zone.as_deref())
                    .or(event_time.and_then(|event_time| event_time.zone()));
                let mut calendar = Calendar::new(period_unit, zone.unwrap_or("UTC"))?;
                let time_field = request
                    .time
                    .as_deref()
                    .or(event_time.map(|event_time| event_time.field().as_str()));
                let mut target = Target::parse(time_field.unwrap_or("$time"))
                    .map_err(|error| error.note("it was given as the field with the time"))?;
                if let Some(event_time) =
                    event_time.filter(|event_time| event_time.is_same_field_as(&target))
                {
                    target = Target::Field(event_time.field().clone());
                    calendar.event_time = Some(event_time.clone());
                }
                Some(TimeGrouping { calendar, target })
            }
            None if request.time.is_some() => {
                return Err(Error::invalid(
                    "`time` needs `per`: minute, hour, day, week, month or year",
                ));
            }
            None => None,
        };
        let order =
            GroupOrder::parse(&request.sort, &request.by, time_grouping.is_some(), &measures)?;
        let filter = Filter::parse(&request.filter_with_zone())?;
        Ok(Aggregation {
            filter,
            group_orders: group_by.iter().map(|it| ValueOrder::of(it, event_time)).collect(),
            group_by,
            unnest_index,
            time_grouping,
            measures,
            order,
            limit: request.limit,
        })
    }

    /// Whether all records form one group.
    pub fn is_total(&self) -> bool {
        self.group_by.is_empty() && self.time_grouping.is_none()
    }

    /// The fields that are read of each record. They include its metadata, such as `$key`.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        let measure_targets = self.measures.iter().map(|measure| &measure.input_field);
        self.group_by
            .iter()
            .chain(self.time_grouping.iter().map(|time_grouping| &time_grouping.target))
            .chain(measure_targets)
    }

    /// The fields that are read of each record, as users write them.
    pub fn fields(&self) -> Vec<String> {
        self.targets().map(|target| target.as_str().to_owned()).collect()
    }

    /// Whether the entries of an index contain all values that are needed. An entry does not separate floats from integers,
    /// so sums and averages need the record.
    pub fn is_covered_by(&self, index: &IndexFields) -> bool {
        let can_use_index_entry = |measure: &Measure| {
            !matches!(measure.function, AggregateFunction::Sum | AggregateFunction::Avg)
        };
        self.measures.iter().all(can_use_index_entry)
            && self.targets().all(|target| index.contains(target))
    }

    /// If only extremes of the whole collection are wanted: the field of each, and whether it is the highest value.
    pub fn extremes(&self) -> Option<Vec<(&Target, bool)>> {
        let is_max_if_extreme = |measure: &Measure| match measure.function {
            _ if measure.event_time.is_some() => None,
            AggregateFunction::Min => Some(false),
            AggregateFunction::Max => Some(true),
            _ => None,
        };
        let extremes = self
            .measures
            .iter()
            .map(|measure| is_max_if_extreme(measure).map(|is_max| (&measure.input_field, is_max)));
        self.is_total().then(|| extremes.collect()).flatten()
    }
}

/// Parses the fields of `by`. Also returns the position of the one that is written as `$each(…)`.
fn parse_group_by(fields: &[String]) -> Result<(Vec<Target>, Option<usize>)> {
    let unnested_fields = fields.iter().enumerate();
    let mut unnested_fields = unnested_fields
        .filter_map(|(index, text)| Some((index, function_argument("$each", text)?)));
    let Some((index, array_field)) = unnested_fields.next() else {
        return Ok((parse_targets("by", fields)?, None));
    };
    if let Some((_, second)) = unnested_fields.next() {
        return Err(Error::invalid(format!(
            "`by` has $each({array_field}) and $each({second}), whose elements would be combined at will; use one $each per call"
        )));
    }
    let mut targets = parse_targets("by", &[&fields[..index], &fields[index + 1..]].concat())?;
    targets.insert(
        index,
        Target::parse(array_field).map_err(|error| error.note("it was given in $each(…)"))?,
    );
    Ok((targets, Some(index)))
}

/// The nested names of a field in the result. A name that begins with `$` stays as it is written.
fn nested_names(target: &Target) -> Vec<&str> {
    match target.field() {
        Some(path) if !path.as_str().starts_with('$') => path.split_keeping_abbreviations(),
        _ => vec![target.as_str()],
    }
}

/// The names of a field in the result. A field inside another one of its `sibling_targets` keeps its dots, as one name.
fn result_path<'t>(
    target: &'t Target,
    sibling_targets: impl IntoIterator<Item = &'t Target>,
) -> Vec<&'t str> {
    let names = nested_names(target);
    let is_outer = |other: Vec<&str>| other.len() < names.len() && names.starts_with(&other);
    if sibling_targets.into_iter().map(nested_names).any(is_outer) {
        vec![target.as_str()]
    } else {
        names
    }
}

/// Parses the fields of one list.
fn parse_targets(list_name: &str, fields: &[String]) -> Result<Vec<Target>> {
    let mut targets: Vec<Target> = Vec::with_capacity(fields.len());
    for text in fields {
        let target = Target::parse(text)
            .map_err(|error| error.note(format!("it was given as a field of `{list_name}`")))?;
        if targets.iter().any(|other| nested_names(other) == nested_names(&target)) {
            return Err(Error::invalid(format!(
                "the field {text} is given twice in `{list_name}`"
            )));
        }
        targets.push(target);
    }
    Ok(targets)
}
