//! Values that a condition cannot compare, such as `"1,200.00"` in a range of numbers, or `"404"` for 404. A filter
//! is undecided for a record if it would match with one result of such conditions, and not with the other, as with
//! null in SQL. Queries count these records (`left_out.rs`), and legal holds protect them.

use std::sync::Arc;

use super::element::Element;
use super::{Filter, Node, Side, Test, across};
use crate::document::{Timestamp, Value};
use crate::query::aggregate::Kind;
use crate::query::decimal::Decimal;
use crate::query::order::{compare, same_type};
use crate::query::reading::nanos;
use crate::query::time::{self, DAY_NANOS};
use crate::query::{EventTime, FieldPath, Reached, Target};

/// The texts of a list that are read as numbers. In a longer list, only the usual spelling of a number is looked up.
const READ_OPERANDS_MAX: usize = 16;
/// The texts that mean false and true. They are listed, because an index must look up each one.
const FLAGS: [[&str; 3]; 2] = [["false", "False", "FALSE"], ["true", "True", "TRUE"]];

/// A class of values that a query cannot use. Null and the empty text are in none, because they mean that a value
/// is missing.
#[derive(Clone, Debug, PartialEq)]
pub(in super::super) enum Unfit {
    /// Values that one of these tests cannot compare.
    For(Vec<Test>),
    /// The same, but an index is only read where the tests themselves do not look. This finds out quickly whether
    /// there are any.
    Elsewhere(Vec<Test>),
    /// All values.
    Any,
    /// All event times, because this operand is not a time.
    Operand(Value),
    /// Values that are not an event time.
    NoTime(Arc<EventTime>),
    /// Event times without a time of day.
    Days(Arc<EventTime>),
    /// Decimal texts.
    Amounts,
    /// Times as text, in any notation.
    Times,
    /// Texts that are neither amounts nor times with an offset.
    OtherTexts,
}

impl Unfit {
    /// Whether a value that is not an array is in this class.
    pub fn has(&self, value: &Value) -> bool {
        let is_text = |is_wanted: fn(&str) -> bool| value.as_str().is_some_and(is_wanted);
        match self {
            Unfit::For(tests) | Unfit::Elsewhere(tests) => {
                tests.iter().any(|test| test.unfit_in(value).is_some())
            }
            _ if is_blank(value) => false,
            Unfit::Any | Unfit::Operand(_) => true,
            Unfit::NoTime(time) => time.nanos(value).is_none(),
            Unfit::Days(time) => time.is_day(value),
            Unfit::Amounts => is_text(|text| Decimal::parse(text).is_some()),
            Unfit::Times => {
                is_text(|it| time::split_local(it).is_some() || time::has_year_last(it))
            }
            Unfit::OtherTexts => is_text(|_| true) && Kind::of(value) == Kind::Other,
        }
    }

    /// The condition that a field has such a value.
    pub fn at(self, field: &FieldPath) -> Node {
        Node::Is(Target::Field(field.clone()), Test::Unfit(self))
    }
}

/// Whether a value is missing. An array is not a value of its own.
fn is_blank(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Array(_)) || value.as_str() == Some("")
}

/// The field that a path such as `$time(at)` reads.
pub(in super::super) fn stored(path: &FieldPath) -> Option<FieldPath> {
    path.reading()?;
    FieldPath::parse(path.as_str().split_once('(')?.1.strip_suffix(')')?).ok()
}

/// The condition that a path such as `$time(at)` is null although its field has a value.
pub(in super::super) fn unread(path: &FieldPath) -> Option<Node> {
    let has_value = Unfit::Any.at(&stored(path)?);
    Some(Node::and([Filter::exists(path, false).0, has_value]))
}

impl Test {
    /// Whether this test can meet a value of a type that it cannot compare.
    pub(in super::super) fn is_typed(&self) -> bool {
        let has_other_form = |operand: &Value| match operand {
            Value::String(text) => is_numeric(text) || flag_of(text).is_some(),
            Value::Null | Value::Array(_) | Value::Binary(_) => false,
            Value::Object(_) => across::marked(operand).is_some(),
            _ => true,
        };
        match self {
            Test::Equals(_) | Test::In(_) => self.listed().iter().any(has_other_form),
            Test::Exists(_) | Test::Unfit(_) => false,
            _ => true,
        }
    }

    /// Whether a value at `path` may be a type mismatch. Only the stored value shows why a conversion gives null.
    #[inline]
    pub(super) fn doubts(&self, path: &FieldPath, reached: &Reached<'_>) -> bool {
        reached.values().iter().any(|value| self.unfit_in(value).is_some())
            || (path.reading().is_some() && reached.is_missing() && self.is_typed())
    }

    /// The value, or a part of it, that cannot be compared, together with the test that cannot compare it.
    #[inline]
    pub(in super::super) fn unfit_in(&self, value: &Value) -> Option<(&Test, Value)> {
        let items = value.as_array().unwrap_or(std::slice::from_ref(value));
        if let Test::Element(element) = self {
            return value.as_array()?.iter().find_map(|item| element.unfit_in(&element.node, item));
        }
        items.iter().find(|item| self.cannot_compare(item)).map(|item| (self, item.clone()))
    }

    #[inline]
    fn cannot_compare(&self, value: &Value) -> bool {
        match self {
            Test::Exists(_) | Test::Unfit(_) | Test::Element(_) => false,
            _ if is_blank(value) => false,
            Test::Equals(_) | Test::In(_) => {
                let listed = self.listed();
                let is_alike =
                    |operand: Option<&Value>| operand.is_some_and(|it| same_type(value, it));
                !(is_alike(listed.first()) && is_alike(listed.last()))
                    && is_listed_otherwise(value, listed)
                    && !self.accepts_itself(value)
            }
            Test::Side(side, operand) => is_undecided(*side, value, operand),
            Test::Moment(_, moment, time) => time.cannot_compare(value, *moment),
            // The other tests search texts.
            _ => !matches!(value, Value::String(_) | Value::Object(_)),
        }
    }
}

/// Whether a text begins like an amount or a date.
pub(in super::super) fn is_numeric(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '+' | '-' | '.'))
}

/// The texts that mean a boolean.
pub(in super::super) fn spellings(flag: bool) -> impl Iterator<Item = Value> {
    FLAGS[usize::from(flag)].into_iter().map(Value::from)
}

/// The boolean that a text means.
pub(in super::super) fn flag_of(text: &str) -> Option<Value> {
    FLAGS.iter().position(|texts| texts.contains(&text)).map(|at| Value::Bool(at == 1))
}

/// Whether a value is one of the sorted operands in another type, or a time that cannot be compared with them.
fn is_listed_otherwise(value: &Value, listed: &[Value]) -> bool {
    let has = |other: Value| listed.binary_search_by(|it| compare(it, &other)).is_ok();
    let texts = || listed.iter().take(READ_OPERANDS_MAX).filter_map(Value::as_str);
    let from_times = listed.partition_point(|it| compare(it, &Timestamp::MIN.into()).is_lt());
    let mut times =
        listed[from_times..].iter().map_while(Value::as_timestamp).map(Timestamp::nanos);
    match value {
        Value::Bool(flag) => spellings(*flag).any(has),
        Value::Int(int) if has(int.to_string().into()) => true,
        Value::Int(_) | Value::Float(_) => {
            let mut numbers = texts().filter_map(|text| Decimal::parse(text)?.exact());
            numbers.any(|number| compare(&number, value).is_eq())
        }
        Value::Timestamp(_) => texts().any(|text| time::split_local(text).is_some()),
        Value::String(text) => {
            flag_of(text).is_some_and(has)
                || Decimal::parse(text).and_then(|it| it.exact()).is_some_and(has)
                || match time::local_span(text) {
                    Some((own, _)) => times.any(|time| (own - time).abs() <= DAY_NANOS),
                    None => times.next().is_some() && nanos(value).is_none(),
                }
        }
        _ => false,
    }
}

/// Whether a range cannot compare a value, or compares its characters with another result than its meaning has.
#[inline]
fn is_undecided(side: Side, value: &Value, operand: &Value) -> bool {
    let Value::String(text) = value else { return across::order(value, operand).is_none() };
    let moment = match operand {
        Value::Timestamp(time) => time.nanos(),
        Value::Int(_) | Value::Float(_) => return Decimal::parse(text).is_none(),
        Value::String(other) if !is_numeric(other) || is_day(text) && is_day(other) => {
            return false;
        }
        Value::String(other) => match Timestamp::nanos_of_text(other) {
            Some(nanos) => nanos,
            None => return is_misordered(side, text, other),
        },
        _ => return across::order(value, operand).is_none(),
    };
    // A time without an offset is certainly outside if it is so in every zone.
    let may_be_inside = |(own, _): (i128, i128)| {
        [own - DAY_NANOS, own + DAY_NANOS].iter().any(|own| side.accepts(own.cmp(&moment)))
    };
    nanos(value).is_none() && time::local_span(text).is_none_or(may_be_inside)
}

/// Whether a text is surely a day such as `2026-01-28`. This is faster than parsing it.
fn is_day(text: &str) -> bool {
    let [year @ .., b'-', m1, m2, b'-', d1, d2] = text.as_bytes() else { return false };
    year.len() == 4
        && year.iter().all(u8::is_ascii_digit)
        && matches!((m1, m2), (b'0', b'1'..=b'9') | (b'1', b'0'..=b'2'))
        && matches!((d1, d2), (b'0', b'1'..=b'9') | (b'1', b'0'..=b'9') | (b'2', b'0'..=b'8'))
}

fn is_misordered(side: Side, text: &str, operand: &str) -> bool {
    let meant = match (time::local_span(operand), Decimal::parse(operand)) {
        (Some(span), _) => match time::split_local(text) {
            Some((own, _)) => time::in_utc(own).cmp(&side.end_of(span)),
            None => return true,
        },
        (None, Some(amount)) => match Decimal::parse(text) {
            Some(own) => own.compare(&amount),
            None => return time::has_year_last(text),
        },
        (None, None) if time::split_local(text).is_some() => {
            return time::split_local(operand).is_none() && !time::is_beginning(operand);
        }
        (None, None) => return time::has_year_last(text) || time::has_year_last(operand),
    };
    side.accepts(meant) != side.accepts(text.cmp(operand))
}

impl Element {
    fn unfit_in<'n>(&self, node: &'n Node, element: &Value) -> Option<(&'n Test, Value)> {
        match node {
            Node::And(nodes) | Node::Or(nodes) => {
                nodes.iter().find_map(|node| self.unfit_in(node, element))
            }
            Node::Not(node) => self.unfit_in(node, element),
            Node::Is(_, test) if self.is_itself => test.unfit_in(element),
            Node::Is(target, test) => {
                let reached = Reached::in_object(element.as_object()?, target.field()?);
                reached.values().iter().find_map(|value| test.unfit_in(value))
            }
            _ => None,
        }
    }
}

impl Node {
    /// The node in which each condition that cannot compare a value gives `result`.
    fn assuming(&self, result: bool, time: Option<&EventTime>) -> Node {
        match self {
            Node::And(nodes) => Node::and(nodes.iter().map(|node| node.assuming(result, time))),
            Node::Or(nodes) => Node::or(nodes.iter().map(|node| node.assuming(result, time))),
            Node::Not(node) => node.assuming(!result, time).negate(),
            Node::Is(target, Test::Element(element)) => {
                let element =
                    Element { node: element.node.assuming(result, None), ..(**element).clone() };
                Node::Is(target.clone(), Test::Element(Box::new(element)))
            }
            Node::Is(Target::Field(path), test) if test.is_typed() => {
                let operand = time.filter(|it| it.field() == path);
                let unfit = match operand.and_then(|time| test.unread_operand(time)) {
                    Some(_) => Unfit::Any,
                    None => Unfit::For(vec![test.clone()]),
                };
                let unfit = Node::or([unfit.at(path)].into_iter().chain(unread(path)));
                match result {
                    true => Node::or([self.clone(), unfit]),
                    false => Node::and([self.clone(), unfit.negate()]),
                }
            }
            _ => self.clone(),
        }
    }

    fn add_typed(&self, found: &mut Vec<(FieldPath, Vec<Test>)>) {
        match self {
            Node::And(nodes) | Node::Or(nodes) => nodes.iter().for_each(|it| it.add_typed(found)),
            Node::Not(node) => node.add_typed(found),
            Node::Is(Target::Field(path), test) if test.is_typed() => {
                match found.iter_mut().find(|(known, _)| known == path) {
                    Some((_, tests)) => tests.push(test.clone()),
                    None => found.push((path.clone(), vec![test.clone()])),
                }
            }
            _ => {}
        }
    }
}

impl Filter {
    /// The filter of a legal hold. It also accepts the records for which this one is undecided. It accepts at least
    /// the same records with an event time as this one does without.
    pub fn or_undecided(self, time: Option<&Arc<EventTime>>) -> Self {
        let possible = self.clone().with_event_time(time).0.assuming(true, time.map(|it| &**it));
        Filter(Node::or([self.0, possible]))
    }

    /// The condition that this filter is undecided.
    pub(in super::super) fn undecided(&self) -> Node {
        Node::and([self.0.assuming(true, None), self.0.assuming(false, None).negate()])
    }

    /// The fields that can have type mismatches, each with its tests.
    pub(in super::super) fn typed_tests(&self) -> Vec<(FieldPath, Vec<Test>)> {
        let mut found = Vec::new();
        self.0.add_typed(&mut found);
        found
    }
}
