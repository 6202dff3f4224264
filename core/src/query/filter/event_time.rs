//! Conditions on the event time of a collection. They compare instants, in each notation that the collection
//! parses. Such a comparison is a `ValueTest::Moment`, with its instant in nanoseconds since 1970.

use std::sync::Arc;

use jiff::tz::TimeZone;

use super::{CompareOp, Filter, FilterNode, ValueTest};
use crate::document::{Timestamp, Value};
use crate::query::path::function_argument;
use crate::query::{EventTime, Target};

/// An `$in` with at most this many times becomes one condition for each. A longer list keeps its usual meaning,
/// unless it has dates without a time.
const EXPANDED_OPERANDS_MAX: usize = 100;

/// The times between two included bounds. A missing bound is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeBounds {
    /// The earliest time.
    pub first: Option<Timestamp>,
    /// The latest time.
    pub last: Option<Timestamp>,
}

impl Filter {
    /// Whether each match must satisfy a condition on `field`, or on `$time(field)`.
    pub(crate) fn constrains_time_field(&self, field: &str) -> bool {
        self.0.conjuncts().iter().any(|node| {
            let FilterNode::Condition(target, _) = node else { return false };
            function_argument("$time", target.as_str()).unwrap_or(target.as_str()) == field
        })
    }

    /// The period in which each match has its `event_time`. `None` if the filter sets no bound.
    pub(crate) fn time_bounds(&self, event_time: &Arc<EventTime>) -> Option<TimeBounds> {
        let filter = self.clone().with_event_time(Some(event_time));
        let mut bounds = TimeBounds::default();
        for node in filter.0.conjuncts() {
            let FilterNode::Condition(_, ValueTest::Moment(op, nanos, _)) = node else { continue };
            let included_nanos = match op {
                CompareOp::GreaterThan => nanos + 1,
                CompareOp::LessThan => nanos - 1,
                CompareOp::AtLeast | CompareOp::AtMost => *nanos,
            };
            let Some(bound) = Timestamp::from_nanos(included_nanos) else { continue };
            match op {
                CompareOp::GreaterThan | CompareOp::AtLeast => {
                    bounds.first = bounds.first.max(Some(bound))
                }
                CompareOp::LessThan | CompareOp::AtMost => {
                    bounds.last = Some(bounds.last.map_or(bound, |last| last.min(bound)));
                }
            }
        }
        Some(bounds).filter(|bounds| *bounds != TimeBounds::default())
    }

    /// The filter whose conditions on the event time compare moments. [`Filter::for_collection`] converts the others too.
    pub(crate) fn with_event_time(self, event_time: Option<&Arc<EventTime>>) -> Self {
        let Some(event_time) = event_time else { return self };
        let in_query_zone = self.zone().map(|zone| Arc::new(event_time.in_query_zone(zone)));
        Filter(apply_event_time(self.0, in_query_zone.as_ref().unwrap_or(event_time)))
    }

    /// The zone of `$zone`.
    pub(super) fn zone(&self) -> Option<TimeZone> {
        self.0.conjuncts().iter().find_map(|node| match node {
            FilterNode::Zone(zone) => Some(zone.clone()),
            _ => None,
        })
    }
}

fn apply_event_time(node: FilterNode, event_time: &Arc<EventTime>) -> FilterNode {
    let convert_all =
        |nodes: Vec<FilterNode>| nodes.into_iter().map(|node| apply_event_time(node, event_time));
    match node {
        FilterNode::And(nodes) => FilterNode::and(convert_all(nodes)),
        FilterNode::Or(nodes) => FilterNode::or(convert_all(nodes)),
        FilterNode::Not(node) => apply_event_time(*node, event_time).negate(),
        FilterNode::Condition(target, test) if event_time.is_same_field_as(&target) => {
            time_condition(&target, &test, event_time)
                .unwrap_or(FilterNode::Condition(target, test))
        }
        node => node,
    }
}

/// `None` if the operands are not times.
fn time_condition(
    target: &Target,
    test: &ValueTest,
    event_time: &Arc<EventTime>,
) -> Option<FilterNode> {
    let compare_time = |op, nanos| {
        FilterNode::Condition(
            Target::Field(event_time.field().clone()),
            ValueTest::Moment(op, nanos, event_time.clone()),
        )
    };
    let span = |operand: &Value| event_time.operand_span_nanos(operand);
    if let ValueTest::Compare(op, operand) = test {
        return Some(compare_time(*op, op.deciding_end_of_span(span(operand)?)));
    }
    let spans: Vec<_> = test.equality_operands().iter().filter_map(span).collect();
    let has_days = spans.iter().any(|(first, last)| first < last);
    if !has_days && !(1..=EXPANDED_OPERANDS_MAX).contains(&spans.len()) {
        return None;
    }
    let non_time_operands =
        test.equality_operands().iter().filter(|it| span(it).is_none()).cloned();
    let span_condition = |(first, last)| {
        FilterNode::and([
            compare_time(CompareOp::AtLeast, first),
            compare_time(CompareOp::AtMost, last),
        ])
    };
    let non_time_condition = FilterNode::any_of(target.clone(), non_time_operands.collect());
    Some(FilterNode::or(spans.into_iter().map(span_condition).chain([non_time_condition])))
}

impl ValueTest {
    /// A text that is meant as a time, but that `event_time` cannot read.
    pub(in super::super) fn unparsable_operand(&self, event_time: &EventTime) -> Option<&Value> {
        let (operands, is_range) = match self {
            ValueTest::Compare(_, operand) => (std::slice::from_ref(operand), true),
            _ => (self.equality_operands(), false),
        };
        let looks_like_time =
            |text: &str| text.starts_with(|it: char| is_range || it.is_ascii_digit());
        operands.iter().find(|it| {
            it.as_str().is_some_and(looks_like_time) && event_time.operand_span_nanos(it).is_none()
        })
    }
}

impl CompareOp {
    /// The end of an operand that decides. So `$lte` includes the whole of a day, and `$gt` excludes it.
    pub(super) fn deciding_end_of_span(self, (first, last): (i128, i128)) -> i128 {
        if matches!(self, CompareOp::AtLeast | CompareOp::LessThan) { first } else { last }
    }
}
