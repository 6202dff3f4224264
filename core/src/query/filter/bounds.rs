//! Conditions whose operands are texts that also name an amount or a time, on other fields than the event time.
//!
//! The parser leaves such an operand as it is written. [`Filter::for_collection`] then decides what it means, because this
//! depends on the time zone. A bound compares amounts with amounts, times with times, and all other texts by their
//! characters. `ambiguity.rs` refuses a query for which this is only a guess.

use std::cmp::Ordering;
use std::sync::Arc;

use super::elem_match::ElemMatch;
use super::type_mismatch::is_plain_date;
use super::{CompareOp, Filter, FilterNode, ValueTest, coercion};
use crate::document::{Timestamp, Value};
use crate::query::decimal::Decimal;
use crate::query::value_order::is_numeric_text;
use crate::query::{EventTime, Notations, Target, ValueOrder};

/// One end of a range.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::query) struct RangeBound {
    pub op: CompareOp,
    /// A text or a timestamp.
    pub operand: Value,
    /// Whether numbers and decimal texts are compared with it by their value.
    pub is_amount: bool,
    /// The moment with which times are compared, in nanoseconds since 1970, and how they are read.
    pub time: Option<(i128, Arc<EventTime>)>,
    /// The order that decides for all texts instead. `$text(…)` has the stored one.
    pub text_order: Option<ValueOrder>,
}

impl RangeBound {
    /// The bound of a condition on `$text(…)`.
    pub(super) fn for_characters(op: CompareOp, operand: Value) -> Self {
        let text_order = Some(ValueOrder::Stored);
        RangeBound { op, operand, is_amount: false, time: None, text_order }
    }

    /// `None` if the operand has only one meaning.
    fn new(op: CompareOp, operand: &Value, times: &Arc<EventTime>) -> Option<Self> {
        if !operand.as_str().map_or(operand.as_timestamp().is_some(), is_numeric_text) {
            return None;
        }
        let span = times.operand_span_nanos(operand);
        Some(RangeBound {
            op,
            operand: operand.clone(),
            is_amount: operand.as_str().and_then(Decimal::parse).is_some(),
            time: span.map(|span| (op.deciding_end_of_span(span), times.clone())),
            text_order: None,
        })
    }

    /// Whether a value that is not an array is on the required side.
    #[inline]
    pub fn accepts(&self, value: &Value) -> bool {
        self.compare(value).is_some_and(|order| self.op.accepts(order))
    }

    /// The order of a value and this bound. `None` if they cannot be compared.
    pub fn compare(&self, value: &Value) -> Option<Ordering> {
        let by_characters = || Some(value.as_str()?.cmp(self.operand.as_str()?));
        let is_day = |value: &Value| value.as_str().is_some_and(is_plain_date);
        match &self.text_order {
            Some(order) if value.as_str().is_some() => Some(order.compare(value, &self.operand)),
            // Reading both days would take most of the time of a scan.
            _ if is_day(value) && is_day(&self.operand) => by_characters(),
            _ => self.compare_meaning(value).or_else(by_characters),
        }
    }

    /// The order of a value and this bound, if both are amounts or both are times.
    pub fn compare_meaning(&self, value: &Value) -> Option<Ordering> {
        let as_amounts = self.is_amount.then(|| coercion::compare_amounts(value, &self.operand));
        as_amounts.flatten().or_else(|| {
            let (nanos, times) = self.time.as_ref()?;
            Some(times.to_nanos(value)?.cmp(nanos))
        })
    }

    /// Whether it compares only texts, and these by their characters.
    pub fn compares_characters(&self) -> bool {
        !self.is_amount
            && self.time.is_none()
            && self.text_order.as_ref().is_none_or(|order| *order == ValueOrder::Stored)
    }

    /// Whether it is an amount that selects the same of these values as its characters do. This is so for digits of
    /// one length. A fraction could make a longer text equal to the bound.
    pub fn agrees_with_characters(&self, notations: impl FnOnce() -> Notations) -> bool {
        let digits = self.operand.as_str().filter(|text| self.is_amount && !text.contains('.'));
        digits.is_some_and(|digits| notations().with_text(digits).has_only_ordered_integers())
    }
}

/// The operands of `$eq` or `$in`, if some of them are days or months. These also find the timestamps within them.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::query) struct PeriodList {
    /// The condition as it was written.
    pub exact: ValueTest,
    /// The first and the last nanosecond of each period. They are sorted, and do not overlap.
    pub spans: Vec<(i128, i128)>,
}

impl PeriodList {
    /// `None` if no operand is a period. A year is rather a number or a name.
    fn new(test: &ValueTest, times: &EventTime) -> Option<Self> {
        let has_month = |it: &&Value| it.as_str().is_some_and(|text| text.get(4..5) == Some("-"));
        let operands = test.equality_operands().iter().filter(has_month);
        let mut spans: Vec<_> = operands.filter_map(|it| times.operand_span_nanos(it)).collect();
        spans.retain(|(first, last)| first < last);
        // As texts, a month comes before its days.
        spans.dedup_by(|day, month| day.1 <= month.1);
        (!spans.is_empty()).then(|| PeriodList { exact: test.clone(), spans })
    }

    /// Whether a value is a timestamp in one of the periods.
    pub fn contains(&self, value: &Value) -> bool {
        value.as_timestamp().is_some_and(|time| self.contains_nanos(time.nanos()))
    }

    /// Whether a value is a text with a time in one of the periods. It does not match, because two texts must be identical.
    pub fn contains_time_text(&self, value: &Value) -> bool {
        value.as_str().and_then(Timestamp::nanos_of_text).is_some_and(|it| self.contains_nanos(it))
    }

    fn contains_nanos(&self, nanos: i128) -> bool {
        let next = self.spans.partition_point(|(_, last)| *last < nanos);
        self.spans.get(next).is_some_and(|(first, _)| *first <= nanos)
    }
}

impl Filter {
    /// The filter with the meaning that it has in a collection with this event time.
    pub fn for_collection(self, event_time: Option<&Arc<EventTime>>) -> Self {
        if !self.depends_on_collection() {
            return self.with_event_time(event_time);
        }
        let times = Arc::new(EventTime::for_other_fields(event_time, self.zone()));
        let is_event_time =
            |target: &Target| event_time.is_some_and(|it| it.is_same_field_as(target));
        let filter = self.with_event_time(event_time);
        Filter(filter.0.map_tests(&|target, test| {
            match test {
                _ if target.field().is_none() => None,
                ValueTest::Compare(op, operand) => RangeBound::new(*op, operand, &times)
                    // If the operand of the event time is not a time, the query warns of it.
                    .filter(|bound| bound.time.is_some() || !is_event_time(target))
                    .map(|bound| ValueTest::Bound(Box::new(bound))),
                ValueTest::Equals(_) | ValueTest::In(_) => {
                    PeriodList::new(test, &times).map(|it| ValueTest::InPeriods(Box::new(it)))
                }
                _ => None,
            }
        }))
    }

    /// Whether a parsed filter has `$zone` or a range of `$text(…)`.
    pub(crate) fn has_zone_or_text_function(&self) -> bool {
        let has_bound = std::cell::Cell::new(false);
        self.0.map_tests(&|_, test| {
            has_bound.update(|found| found || matches!(test, ValueTest::Bound(_)));
            None
        });
        has_bound.get() || self.zone().is_some()
    }

    /// False if the filter surely means the same in each collection without an event time.
    pub(crate) fn depends_on_collection(&self) -> bool {
        let may_be_time = |operand: &Value| {
            operand.as_str().map_or(operand.as_timestamp().is_some(), is_numeric_text)
        };
        self.0.any_condition(&|node| match node {
            FilterNode::Zone(_) | FilterNode::Condition(_, ValueTest::ElemMatch(_)) => true,
            FilterNode::Condition(Target::Field(_), ValueTest::Compare(_, operand)) => {
                may_be_time(operand)
            }
            FilterNode::Condition(Target::Field(_), test) => {
                test.equality_operands().iter().any(may_be_time)
            }
            _ => false,
        })
    }
}

impl FilterNode {
    /// The node in which `replace` has replaced some tests, also inside of `$elemMatch`. `$zone` is removed.
    pub(super) fn map_tests<'a>(
        &'a self,
        replace: &dyn Fn(&Target, &ValueTest) -> Option<ValueTest>,
    ) -> FilterNode {
        let map_all = |nodes: &'a [FilterNode]| nodes.iter().map(|node| node.map_tests(replace));
        match self {
            FilterNode::And(nodes) => FilterNode::and(map_all(nodes)),
            FilterNode::Or(nodes) => FilterNode::or(map_all(nodes)),
            FilterNode::Not(node) => node.map_tests(replace).negate(),
            FilterNode::Condition(target, ValueTest::ElemMatch(elem_match)) => {
                let inner = ElemMatch { node: elem_match.node.map_tests(replace), ..**elem_match };
                FilterNode::Condition(target.clone(), ValueTest::ElemMatch(Box::new(inner)))
            }
            FilterNode::Condition(target, test) => {
                let test = replace(target, test).unwrap_or_else(|| test.clone());
                FilterNode::Condition(target.clone(), test)
            }
            FilterNode::Words(..) => self.clone(),
            FilterNode::Zone(_) => FilterNode::accept_all(),
        }
    }
}
