//! Values that a condition cannot compare, such as `"1,200.00"` in a range of numbers, or `"404"` for 404. A
//! filter is undecided for a record if it would match with one result of such conditions, and not with the
//! other, as with null in SQL. Queries count these records (`skipped_values.rs`), and legal holds protect them.

use std::sync::Arc;

use super::bounds::RangeBound;
use super::elem_match::ElemMatch;
use super::{CompareOp, Filter, FilterNode, ValueTest, coercion};
use crate::document::{Timestamp, Value};
use crate::query::decimal::Decimal;
use crate::query::event_time::{self, DAY_NANOS};
use crate::query::order::{compare, same_type};
use crate::query::reading::to_unix_nanos;
use crate::query::value_order::is_sorted_apart;
use crate::query::{EventTime, FieldPath, PathValues, Target};

/// The texts of a list that are read as numbers. In a longer list, only the usual spelling of a number is looked up.
const PARSED_OPERANDS_MAX: usize = 16;
/// The texts that mean false and true. They are listed, because an index must look up each one.
const BOOL_SPELLINGS: [[&str; 3]; 2] = [["false", "False", "FALSE"], ["true", "True", "TRUE"]];

/// A class of values that a query cannot use. Null and the empty text are in none, because they mean that a value
/// is missing.
#[derive(Clone, Debug, PartialEq)]
pub(in super::super) enum TypeMismatch {
    /// Values that one of these tests cannot compare.
    IncomparableBy(Vec<ValueTest>),
    /// The same, but an index is only read where the tests themselves do not look. This finds out quickly whether
    /// there are any.
    OutsideTestRanges(Vec<ValueTest>),
    /// All values.
    AllValues,
    /// All event times, because this operand is not a time.
    InvalidOperand(Value),
    /// Values that are not an event time.
    InvalidTime(Arc<EventTime>),
    /// Event times without a time of day.
    DateOnly(Arc<EventTime>),
    /// Dates and amounts in a notation that only their characters can order.
    UnreadableTexts,
    /// Texts that begin like the amounts of their field, but are sorted after them.
    SortedApart,
}

impl TypeMismatch {
    /// Whether a value that is not an array is in this class.
    pub fn matches_value(&self, value: &Value) -> bool {
        match self {
            TypeMismatch::IncomparableBy(tests) | TypeMismatch::OutsideTestRanges(tests) => {
                tests.iter().any(|test| test.find_mismatch(value).is_some())
            }
            _ if is_blank(value) => false,
            TypeMismatch::AllValues | TypeMismatch::InvalidOperand(_) => true,
            TypeMismatch::InvalidTime(time) => time.to_nanos(value).is_none(),
            TypeMismatch::DateOnly(time) => time.is_date_only(value),
            TypeMismatch::UnreadableTexts => value.as_str().is_some_and(is_unreadable_text),
            TypeMismatch::SortedApart => value.as_str().is_some_and(is_sorted_apart),
        }
    }

    /// The condition that a field has such a value.
    pub fn condition_on(self, field: &FieldPath) -> FilterNode {
        FilterNode::Condition(Target::Field(field.clone()), ValueTest::Mismatch(self))
    }
}

/// Whether a text is like `14.03.2026` or `1,200.00`.
fn is_unreadable_text(text: &str) -> bool {
    let is_amount_character = |it: char| it.is_ascii_digit() || "+-.,".contains(it);
    event_time::starts_with_year_last_date(text)
        || starts_like_number(text) && text.contains(',') && text.chars().all(is_amount_character)
}

/// Whether a value is missing. An array is not a value of its own.
fn is_blank(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Array(_)) || value.as_str() == Some("")
}

/// The field that a path such as `$time(at)` reads.
pub(in super::super) fn unconverted_path(path: &FieldPath) -> Option<FieldPath> {
    path.conversion()?;
    FieldPath::parse(path.as_str().split_once('(')?.1.strip_suffix(')')?).ok()
}

/// The condition that a path such as `$time(at)` is null although its field has a value.
pub(in super::super) fn failed_conversion_condition(path: &FieldPath) -> Option<FilterNode> {
    let has_value = TypeMismatch::AllValues.condition_on(&unconverted_path(path)?);
    Some(FilterNode::and([Filter::exists(path, false).0, has_value]))
}

impl ValueTest {
    /// Whether this test can meet a value of a type that it cannot compare.
    pub(in super::super) fn is_type_sensitive(&self) -> bool {
        let has_other_form = |operand: &Value| match operand {
            Value::String(text) => starts_like_number(text) || parse_bool(text).is_some(),
            Value::Null | Value::Array(_) | Value::Binary(_) => false,
            Value::Object(_) => coercion::decimal_object_value(operand).is_some(),
            _ => true,
        };
        match self {
            ValueTest::Equals(_) | ValueTest::In(_) | ValueTest::InPeriods(_) => {
                self.equality_operands().iter().any(has_other_form)
            }
            ValueTest::Exists(_) | ValueTest::Mismatch(_) => false,
            _ => true,
        }
    }

    /// Whether a value at `path` may be a type mismatch. Only the stored value shows why a conversion gives null.
    #[inline]
    pub(super) fn may_mismatch(&self, path: &FieldPath, path_values: &PathValues<'_>) -> bool {
        path_values.values().iter().any(|value| self.find_mismatch(value).is_some())
            || (path.conversion().is_some() && path_values.is_missing() && self.is_type_sensitive())
    }

    /// The value, or a part of it, that cannot be compared, together with the test that cannot compare it.
    #[inline]
    pub(in super::super) fn find_mismatch(&self, value: &Value) -> Option<(&ValueTest, Value)> {
        let items = value.as_array().unwrap_or(std::slice::from_ref(value));
        if let ValueTest::ElemMatch(elem_match) = self {
            return value
                .as_array()?
                .iter()
                .find_map(|item| elem_match.find_mismatch(&elem_match.node, item));
        }
        items.iter().find(|item| self.cannot_compare(item)).map(|item| (self, item.clone()))
    }

    #[inline]
    fn cannot_compare(&self, value: &Value) -> bool {
        match self {
            ValueTest::Exists(_) | ValueTest::Mismatch(_) | ValueTest::ElemMatch(_) => false,
            _ if is_blank(value) => false,
            ValueTest::Equals(_) | ValueTest::In(_) => {
                let operands = self.equality_operands();
                let has_same_type =
                    |operand: Option<&Value>| operand.is_some_and(|it| same_type(value, it));
                !(has_same_type(operands.first()) && has_same_type(operands.last()))
                    && equals_in_other_type(value, operands)
                    && !self.accepts_value_itself(value)
            }
            ValueTest::InPeriods(periods) => {
                value.as_timestamp().is_none() && periods.exact.cannot_compare(value)
                    || periods.contains_time_text(value)
            }
            ValueTest::Compare(op, operand) => is_undecided(*op, value, operand),
            ValueTest::Bound(bound) => bound.cannot_compare(value),
            ValueTest::Moment(_, bound_nanos, time) => time.cannot_compare(value, *bound_nanos),
            // The other tests search texts.
            _ => !matches!(value, Value::String(_) | Value::Object(_)),
        }
    }
}

impl RangeBound {
    fn cannot_compare(&self, value: &Value) -> bool {
        let is_day = |value: &Value| value.as_str().is_some_and(is_plain_date);
        match value {
            Value::String(_) if self.text_order.is_some() => false,
            _ if is_day(value) && is_day(&self.operand) => false,
            Value::String(text) if self.compare_meaning(value).is_none() => {
                self.is_amount && is_unreadable_text(text)
                    || is_undecided(self.op, value, &self.operand)
            }
            // A day can be on both sides of the bound.
            Value::String(_) => self.time.as_ref().is_some_and(|(nanos, times)| {
                times.is_date_only(value) && times.cannot_compare(value, *nanos)
            }),
            _ => self.compare_meaning(value).is_none(),
        }
    }
}

/// Whether a text begins like an amount or a date.
pub(in super::super) fn starts_like_number(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '+' | '-' | '.'))
}

/// The texts that mean a boolean.
pub(in super::super) fn bool_spellings(flag: bool) -> impl Iterator<Item = Value> {
    BOOL_SPELLINGS[usize::from(flag)].into_iter().map(Value::from)
}

/// The boolean that a text means.
pub(in super::super) fn parse_bool(text: &str) -> Option<Value> {
    BOOL_SPELLINGS
        .iter()
        .position(|texts| texts.contains(&text))
        .map(|index| Value::Bool(index == 1))
}

/// Whether a value is one of the sorted operands in another type, or a time that cannot be compared with them.
fn equals_in_other_type(value: &Value, operands: &[Value]) -> bool {
    let is_operand = |other: Value| operands.binary_search_by(|it| compare(it, &other)).is_ok();
    let texts = || operands.iter().take(PARSED_OPERANDS_MAX).filter_map(Value::as_str);
    let first_timestamp =
        operands.partition_point(|it| compare(it, &Timestamp::MIN.into()).is_lt());
    let mut times =
        operands[first_timestamp..].iter().map_while(Value::as_timestamp).map(Timestamp::nanos);
    match value {
        Value::Bool(flag) => bool_spellings(*flag).any(is_operand),
        Value::Int(int) if is_operand(int.to_string().into()) => true,
        Value::Int(_) | Value::Float(_) => {
            let mut numbers = texts().filter_map(|text| Decimal::parse(text)?.to_exact_number());
            numbers.any(|number| compare(&number, value).is_eq())
        }
        Value::Timestamp(_) => texts().any(|text| event_time::split_local_time(text).is_some()),
        Value::String(text) => {
            parse_bool(text).is_some_and(is_operand)
                || Decimal::parse(text).and_then(|it| it.to_exact_number()).is_some_and(is_operand)
                || match event_time::local_time_span_nanos(text) {
                    Some((local_nanos, _)) => {
                        times.any(|time| (local_nanos - time).abs() <= DAY_NANOS)
                    }
                    None => times.next().is_some() && to_unix_nanos(value).is_none(),
                }
        }
        _ => false,
    }
}

/// Whether a range cannot compare a value, or compares its characters with another result than its meaning has.
#[inline]
fn is_undecided(op: CompareOp, value: &Value, operand: &Value) -> bool {
    let Value::String(text) = value else {
        return coercion::compare_coerced(value, operand).is_none();
    };
    let bound_nanos = match operand {
        Value::Timestamp(time) => time.nanos(),
        Value::Int(_) | Value::Float(_) => return Decimal::parse(text).is_none(),
        Value::String(other)
            if !starts_like_number(other) || is_plain_date(text) && is_plain_date(other) =>
        {
            return false;
        }
        Value::String(other) => match Timestamp::nanos_of_text(other) {
            Some(nanos) => nanos,
            None => return is_misordered(op, text, other),
        },
        _ => return coercion::compare_coerced(value, operand).is_none(),
    };
    // A time without an offset is certainly outside if it is so in every zone.
    let may_be_inside = |(local_nanos, _): (i128, i128)| {
        [local_nanos - DAY_NANOS, local_nanos + DAY_NANOS]
            .iter()
            .any(|local_nanos| op.accepts(local_nanos.cmp(&bound_nanos)))
    };
    to_unix_nanos(value).is_none()
        && event_time::local_time_span_nanos(text).is_none_or(may_be_inside)
}

/// Whether a text is surely a day such as `2026-01-28`. This is faster than parsing it.
pub(super) fn is_plain_date(text: &str) -> bool {
    let [year @ .., b'-', m1, m2, b'-', d1, d2] = text.as_bytes() else { return false };
    year.len() == 4
        && year.iter().all(u8::is_ascii_digit)
        && matches!((m1, m2), (b'0', b'1'..=b'9') | (b'1', b'0'..=b'2'))
        && matches!((d1, d2), (b'0', b'1'..=b'9') | (b'1', b'0'..=b'9') | (b'2', b'0'..=b'8'))
}

fn is_misordered(op: CompareOp, text: &str, operand: &str) -> bool {
    let semantic_order = match (event_time::local_time_span_nanos(operand), Decimal::parse(operand))
    {
        (Some(span), _) => match event_time::split_local_time(text) {
            Some((parsed, _)) => event_time::utc_nanos(parsed).cmp(&op.deciding_end_of_span(span)),
            None => return true,
        },
        (None, Some(amount)) => match Decimal::parse(text) {
            Some(parsed) => parsed.compare(&amount),
            None => return event_time::starts_with_year_last_date(text),
        },
        (None, None) if event_time::split_local_time(text).is_some() => {
            return event_time::split_local_time(operand).is_none()
                && !event_time::is_iso_prefix(operand);
        }
        (None, None) => {
            return event_time::starts_with_year_last_date(text)
                || event_time::starts_with_year_last_date(operand);
        }
    };
    op.accepts(semantic_order) != op.accepts(text.cmp(operand))
}

impl ElemMatch {
    fn find_mismatch<'n>(
        &self,
        node: &'n FilterNode,
        element: &Value,
    ) -> Option<(&'n ValueTest, Value)> {
        match node {
            FilterNode::And(nodes) | FilterNode::Or(nodes) => {
                nodes.iter().find_map(|node| self.find_mismatch(node, element))
            }
            FilterNode::Not(node) => self.find_mismatch(node, element),
            FilterNode::Condition(_, test) if self.tests_whole_element => {
                test.find_mismatch(element)
            }
            FilterNode::Condition(target, test) => {
                let path_values = PathValues::in_object(element.as_object()?, target.field()?);
                path_values.values().iter().find_map(|value| test.find_mismatch(value))
            }
            _ => None,
        }
    }
}

impl FilterNode {
    /// The node in which each condition that cannot compare a value gives `assumed_result`.
    fn with_mismatches_as(
        &self,
        assumed_result: bool,
        event_time: Option<&EventTime>,
    ) -> FilterNode {
        match self {
            FilterNode::And(nodes) => FilterNode::and(
                nodes.iter().map(|node| node.with_mismatches_as(assumed_result, event_time)),
            ),
            FilterNode::Or(nodes) => FilterNode::or(
                nodes.iter().map(|node| node.with_mismatches_as(assumed_result, event_time)),
            ),
            FilterNode::Not(node) => node.with_mismatches_as(!assumed_result, event_time).negate(),
            FilterNode::Condition(target, ValueTest::ElemMatch(elem_match)) => {
                let elem_match = ElemMatch {
                    node: elem_match.node.with_mismatches_as(assumed_result, None),
                    ..(**elem_match).clone()
                };
                FilterNode::Condition(target.clone(), ValueTest::ElemMatch(Box::new(elem_match)))
            }
            FilterNode::Condition(Target::Field(path), test) if test.is_type_sensitive() => {
                let event_time = event_time.filter(|it| it.field() == path);
                let mismatch = match event_time.and_then(|time| test.unparsable_operand(time)) {
                    Some(_) => TypeMismatch::AllValues,
                    None => TypeMismatch::IncomparableBy(vec![test.clone()]),
                };
                let mismatch = FilterNode::or(
                    [mismatch.condition_on(path)]
                        .into_iter()
                        .chain(failed_conversion_condition(path)),
                );
                match assumed_result {
                    true => FilterNode::or([self.clone(), mismatch]),
                    false => FilterNode::and([self.clone(), mismatch.negate()]),
                }
            }
            _ => self.clone(),
        }
    }

    fn collect_type_sensitive(&self, tests_by_field: &mut Vec<(FieldPath, Vec<ValueTest>)>) {
        match self {
            FilterNode::And(nodes) | FilterNode::Or(nodes) => {
                nodes.iter().for_each(|it| it.collect_type_sensitive(tests_by_field))
            }
            FilterNode::Not(node) => node.collect_type_sensitive(tests_by_field),
            FilterNode::Condition(Target::Field(path), test) if test.is_type_sensitive() => {
                match tests_by_field.iter_mut().find(|(field, _)| field == path) {
                    Some((_, tests)) => tests.push(test.clone()),
                    None => tests_by_field.push((path.clone(), vec![test.clone()])),
                }
            }
            _ => {}
        }
    }
}

impl Filter {
    /// The filter of a legal hold. It also accepts the records for which this one is undecided. It keeps what the filter
    /// protects by the characters of its operands, so neither a setting nor an upgrade removes protection.
    pub fn including_undecided(self, time: Option<&Arc<EventTime>>) -> Self {
        let possible_matches =
            [self.clone().with_event_time(time), self.clone().for_collection(time)]
                .map(|filter| filter.0.with_mismatches_as(true, time.map(|it| &**it)));
        Filter(FilterNode::or([self.0].into_iter().chain(possible_matches)))
    }

    /// The condition that this filter is undecided.
    pub(in super::super) fn depends_on_mismatch_condition(&self) -> FilterNode {
        FilterNode::and([
            self.0.with_mismatches_as(true, None),
            self.0.with_mismatches_as(false, None).negate(),
        ])
    }

    /// The fields that can have type mismatches, each with its tests.
    pub(in super::super) fn type_sensitive_tests(&self) -> Vec<(FieldPath, Vec<ValueTest>)> {
        let mut tests_by_field = Vec::new();
        self.0.collect_type_sensitive(&mut tests_by_field);
        tests_by_field
    }
}
