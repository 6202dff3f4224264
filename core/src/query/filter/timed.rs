//! Conditions on the event time of a collection. They compare instants, in each notation that the collection
//! parses.

use std::sync::Arc;

use super::{Filter, Node, Side, Test};
use crate::document::Value;
use crate::query::{EventTime, Target};

/// An `$in` with at most this many times becomes one condition for each. A longer list keeps its usual meaning,
/// unless it has dates without a time.
const LISTED_MAX: usize = 100;

impl Filter {
    /// The filter with the meaning that it has in a collection with this event time.
    pub fn with_event_time(self, time: Option<&Arc<EventTime>>) -> Self {
        match time {
            Some(time) => Filter(timed(self.0, time)),
            None => self,
        }
    }
}

fn timed(node: Node, time: &Arc<EventTime>) -> Node {
    let each = |nodes: Vec<Node>| nodes.into_iter().map(|node| timed(node, time));
    match node {
        Node::And(nodes) => Node::and(each(nodes)),
        Node::Or(nodes) => Node::or(each(nodes)),
        Node::Not(node) => timed(*node, time).negate(),
        Node::Is(target, test) if time.is_named_by(&target) => {
            condition(&target, &test, time).unwrap_or(Node::Is(target, test))
        }
        node => node,
    }
}

/// `None` if the operands are not times.
fn condition(target: &Target, test: &Test, time: &Arc<EventTime>) -> Option<Node> {
    let moment = |side, nanos| {
        Node::Is(Target::Field(time.field().clone()), Test::Moment(side, nanos, time.clone()))
    };
    let span = |operand: &Value| time.span(operand);
    if let Test::Side(side, operand) = test {
        return Some(moment(*side, side.end_of(span(operand)?)));
    }
    let spans: Vec<_> = test.listed().iter().filter_map(span).collect();
    let has_days = spans.iter().any(|(first, last)| first < last);
    if !has_days && !(1..=LISTED_MAX).contains(&spans.len()) {
        return None;
    }
    let others = test.listed().iter().filter(|it| span(it).is_none()).cloned();
    let inside =
        |(first, last)| Node::and([moment(Side::AtLeast, first), moment(Side::AtMost, last)]);
    let others = Node::any_of(target.clone(), others.collect());
    Some(Node::or(spans.into_iter().map(inside).chain([others])))
}

impl Test {
    /// A text that is meant as a time, but that `time` cannot read.
    pub(in super::super) fn unread_operand(&self, time: &EventTime) -> Option<&Value> {
        let (operands, is_range) = match self {
            Test::Side(_, operand) => (std::slice::from_ref(operand), true),
            _ => (self.listed(), false),
        };
        let is_meant = |text: &str| text.starts_with(|it: char| is_range || it.is_ascii_digit());
        operands.iter().find(|it| it.as_str().is_some_and(is_meant) && time.span(it).is_none())
    }
}

impl Side {
    /// The end of an operand that decides. So `$lte` includes the whole of a day, and `$gt` excludes it.
    pub(super) fn end_of(self, (first, last): (i128, i128)) -> i128 {
        if matches!(self, Side::AtLeast | Side::Below) { first } else { last }
    }
}
