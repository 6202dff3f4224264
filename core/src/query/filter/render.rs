//! Converts filters back: shortened for users in `explain`, and as canonical bytes to which a
//! cursor is bound.

use super::{CompareOp, Filter, FilterNode, ValueTest};
use crate::document::{Object, Timestamp, Value};
use crate::query::words::WORDS_OPERATOR;
use crate::query::{FieldPath, Target, ZONE_OPERATOR, order};

/// Limits for array items, characters and levels. The rest is replaced by an ellipsis.
const SHOWN_ITEMS_MAX: usize = 10;
const SHOWN_CHARS_MAX: usize = 80;
const SHOWN_DEPTH_MAX: usize = 4;

impl Filter {
    /// The filter in its own syntax for users. Long lists and values are shortened.
    pub fn to_object(&self) -> Object {
        render(&self.0)
    }

    /// Writes bytes that are equal for equal filters.
    pub(in super::super) fn write_canonical(&self, out: &mut Vec<u8>) {
        write_canonical(&self.0, out);
    }
}

impl FilterNode {
    /// The node in the filter's own syntax for users.
    pub(in super::super) fn to_object(&self) -> Object {
        render(self)
    }
}

fn render(node: &FilterNode) -> Object {
    match node {
        FilterNode::And(nodes) => render_and(nodes),
        FilterNode::Or(nodes) if nodes.is_empty() => {
            Object::from_iter([("$not", Value::Object(Object::new()))])
        }
        FilterNode::Or(nodes) => Object::from_iter([("$or", render_branches(nodes))]),
        FilterNode::Not(node) => match node.as_ref() {
            FilterNode::Condition(target, test) => {
                let written = if let ValueTest::InPeriods(it) = test { &it.exact } else { test };
                let negated = match written {
                    ValueTest::Equals(value) => ("$ne", shorten(value, 0)),
                    ValueTest::In(values) => ("$nin", shorten_all(values, 0)),
                    test => ("$not", Value::Object(render_test(test))),
                };
                Object::from_iter([(target.as_str(), Object::from_iter([negated]))])
            }
            node => Object::from_iter([("$not", render(node))]),
        },
        FilterNode::Condition(target, test) => {
            Object::from_iter([(target.as_str(), render_test(test))])
        }
        FilterNode::Zone(zone) => Object::from_iter([(ZONE_OPERATOR, zone.iana_name())]),
        FilterNode::Words(path, phrase) => {
            let operator = Object::from_iter([(WORDS_OPERATOR, shorten_text(&phrase.to_string()))]);
            match path {
                Some(path) => Object::from_iter([(path.as_str(), operator)]),
                None => operator,
            }
        }
    }
}

/// Conditions on different targets are fields of one object, as users write them.
fn render_and(nodes: &[FilterNode]) -> Object {
    let mut object = Object::new();
    for node in nodes {
        for (name, value) in render(node) {
            match (object.get_mut(&name), value) {
                (None, value) => drop(object.insert(name, value)),
                (Some(Value::Object(existing)), Value::Object(more))
                    if name != "$not"
                        && more.iter().all(|(operator, _)| !existing.contains(operator)) =>
                {
                    existing.extend(more);
                }
                _ => return Object::from_iter([("$and", render_branches(nodes))]),
            }
        }
    }
    object
}

fn render_branches(nodes: &[FilterNode]) -> Value {
    let rendered = nodes.iter().take(SHOWN_ITEMS_MAX).map(|node| Value::Object(render(node)));
    with_ellipsis(rendered.collect(), nodes.len())
}

fn render_test(test: &ValueTest) -> Object {
    let (name, value) = match test {
        ValueTest::Equals(value) => ("$eq", shorten(value, 0)),
        ValueTest::In(values) => ("$in", shorten_all(values, 0)),
        ValueTest::Compare(CompareOp::GreaterThan, value) => ("$gt", shorten(value, 0)),
        ValueTest::Compare(CompareOp::AtLeast, value) => ("$gte", shorten(value, 0)),
        ValueTest::Compare(CompareOp::LessThan, value) => ("$lt", shorten(value, 0)),
        ValueTest::Compare(CompareOp::AtMost, value) => ("$lte", shorten(value, 0)),
        ValueTest::Prefix(prefix) => ("$prefix", Value::String(shorten_text(prefix))),
        ValueTest::Contains(text) => ("$contains", Value::String(shorten_text(text))),
        ValueTest::ContainsFolded(text) => ("$icontains", Value::String(shorten_text(text))),
        ValueTest::Matches(matcher) => (matcher.operator(), shorten(&matcher.operand, 0)),
        ValueTest::ElemMatch(elem_match) => {
            let rendered = render(&elem_match.node);
            // Operators for the element itself are shown without the name of a field.
            let operators = match elem_match.tests_whole_element {
                true => rendered.iter().next().map(|(_, operators)| operators.clone()),
                false => None,
            };
            ("$elemMatch", operators.unwrap_or(Value::Object(rendered)))
        }
        ValueTest::Exists(must_exist) => ("$exists", Value::Bool(*must_exist)),
        ValueTest::Bound(bound) => {
            return render_test(&ValueTest::Compare(bound.op, bound.operand.clone()));
        }
        ValueTest::InPeriods(periods) => return render_test(&periods.exact),
        // A comparison of the event time with an instant is shown as a range of timestamps.
        ValueTest::Moment(op, nanos, _) => {
            return render_test(&ValueTest::Compare(*op, Timestamp::from_nanos(*nanos).into()));
        }
        // Users cannot write `$unfit`. It stands for a type mismatch: a value that the query cannot use.
        ValueTest::Mismatch(_) => ("$unfit", Value::Bool(true)),
    };
    Object::from_iter([(name, value)])
}

fn shorten(value: &Value, depth: usize) -> Value {
    match value {
        Value::Array(_) | Value::Object(_) if depth == SHOWN_DEPTH_MAX => ellipsis(1),
        Value::Array(items) => shorten_all(items, depth + 1),
        Value::Object(object) => {
            let rendered_entries = object.iter().take(SHOWN_ITEMS_MAX);
            let mut out: Object =
                rendered_entries.map(|(name, value)| (name, shorten(value, depth + 1))).collect();
            if object.len() > SHOWN_ITEMS_MAX {
                out.insert("…", ellipsis(object.len() - SHOWN_ITEMS_MAX));
            }
            Value::Object(out)
        }
        Value::String(text) => Value::String(shorten_text(text)),
        Value::Binary(bytes) => {
            Value::Binary(bytes.iter().take(SHOWN_CHARS_MAX).copied().collect())
        }
        value => value.clone(),
    }
}

fn shorten_all(values: &[Value], depth: usize) -> Value {
    let rendered = values.iter().take(SHOWN_ITEMS_MAX).map(|value| shorten(value, depth));
    with_ellipsis(rendered.collect(), values.len())
}

fn with_ellipsis(mut rendered: Vec<Value>, count: usize) -> Value {
    if count > rendered.len() {
        rendered.push(ellipsis(count - rendered.len()));
    }
    Value::Array(rendered)
}

fn ellipsis(omitted_count: usize) -> Value {
    Value::String(format!("… {omitted_count} more"))
}

fn shorten_text(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((cut_offset, _)) => format!("{}…", &text[..cut_offset]),
        None => text.to_owned(),
    }
}

/// Every node starts with its type and contains its length, so that different trees have different
/// bytes.
fn write_canonical(node: &FilterNode, out: &mut Vec<u8>) {
    match node {
        FilterNode::And(nodes) | FilterNode::Or(nodes) => {
            out.push(if matches!(node, FilterNode::And(_)) { b'&' } else { b'|' });
            out.extend_from_slice(&(nodes.len() as u64).to_le_bytes());
            nodes.iter().for_each(|node| write_canonical(node, out));
        }
        FilterNode::Not(node) => {
            out.push(b'!');
            write_canonical(node, out);
        }
        FilterNode::Condition(target, test) => {
            out.push(b'?');
            write_condition(target, test, out);
        }
        FilterNode::Zone(zone) => {
            out.push(b'z');
            order::encode_text(zone.iana_name().unwrap_or_default(), false, out);
        }
        FilterNode::Words(path, phrase) => {
            out.push(b'w');
            order::encode_text(path.as_ref().map_or("", FieldPath::as_str), false, out);
            order::encode_text(&phrase.to_string(), false, out);
        }
    }
}

fn write_condition(target: &Target, test: &ValueTest, out: &mut Vec<u8>) {
    order::encode_text(target.as_str(), false, out);
    let write_value = |value: &Value, out: &mut Vec<u8>| order::encode(value, false, out);
    match test {
        ValueTest::Equals(operand) => {
            out.push(b'=');
            write_value(operand, out);
        }
        ValueTest::In(values) => {
            out.push(b'i');
            out.extend_from_slice(&(values.len() as u64).to_le_bytes());
            values.iter().for_each(|operand| write_value(operand, out));
        }
        ValueTest::Compare(op, operand) => {
            out.push(match op {
                CompareOp::GreaterThan => b'>',
                CompareOp::AtLeast => b'G',
                CompareOp::LessThan => b'<',
                CompareOp::AtMost => b'L',
            });
            write_value(operand, out);
        }
        ValueTest::Prefix(prefix) => {
            out.push(b'p');
            order::encode_text(prefix, false, out);
        }
        ValueTest::Contains(text) | ValueTest::ContainsFolded(text) => {
            out.push(if matches!(test, ValueTest::Contains(_)) { b'c' } else { b'C' });
            order::encode_text(text, false, out);
        }
        ValueTest::Matches(matcher) => {
            order::encode_text(matcher.operator(), false, out);
            write_value(&matcher.operand, out);
        }
        ValueTest::ElemMatch(elem_match) => {
            out.push(if elem_match.tests_whole_element { b'a' } else { b'A' });
            write_canonical(&elem_match.node, out);
        }
        ValueTest::Bound(bound) => {
            out.push(b't');
            write_condition(target, &ValueTest::Compare(bound.op, bound.operand.clone()), out);
        }
        // Cursors are bound to the filter as it was written, which has none of these.
        ValueTest::InPeriods(_) | ValueTest::Moment(..) | ValueTest::Mismatch(_) => {
            order::encode_text(&format!("{test:?}"), false, out)
        }
        ValueTest::Exists(must_exist) => out.push(if *must_exist { b'e' } else { b'm' }),
    }
}
