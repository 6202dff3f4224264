//! Validates a document. One walk checks each value with the one node responsible for it, and finds
//! all violations. Valid documents need no allocation. The recursion is limited by the nesting of
//! the document and of the schema's unions.

use std::collections::HashMap;

use super::bound::is_multiple;
use super::findings::{Findings, Found, Path};
use super::kinds::Kinds;
use super::node::{ANYTHING, EdgeCursor, Length, NOTHING, Node, NodeId, Union};
use super::order::{self, Number};
use crate::document::{Object, Timestamp, Value};
use crate::limits::{SCHEMA_CHECK_STEPS_MAX, SCHEMA_UNIONS_DEEP_MAX};

/// Checks `value`, which is at `path`, with the node `node_id`.
pub(super) fn check(
    nodes: &[Node],
    at: NodeId,
    value: &Value,
    path: &Path<'_>,
    out: &mut Findings,
) {
    Checker { nodes, depth: 0, steps: 0, known: HashMap::new() }.check(at, value, path, out);
}

struct Checker<'n> {
    nodes: &'n [Node],
    /// The nesting depth of the unions being evaluated.
    depth: usize,
    /// The number of values visited while evaluating unions.
    steps: usize,
    /// Whether a node accepts the array or object at an address. Without this cache, nested unions
    /// would repeat the same checks, and the number would double with every level.
    known: HashMap<(NodeId, usize), bool>,
}

impl Checker<'_> {
    fn check(&mut self, at: NodeId, value: &Value, path: &Path<'_>, out: &mut Findings) {
        if at == ANYTHING || out.is_decided() {
            return;
        }
        self.steps += usize::from(self.depth > 0);
        if self.steps > SCHEMA_CHECK_STEPS_MAX {
            return out.give_up();
        }
        let node = &self.nodes[at];
        let kind = Kinds::of(value);
        if !node.kinds.meets(kind) {
            let form = form_of_time(node, value);
            out.add(path, node.kind_rule(kind), format_args!("{}{form}", node.kinds), Found(value));
        }
        match value {
            Value::Null | Value::Bool(_) | Value::Timestamp(_) => {}
            Value::Int(_) | Value::Float(_) => check_number(node, value, path, out),
            Value::String(text) => check_text(node, value, text, path, out),
            Value::Binary(bytes) => check_length(node, bytes.len() as u64, value, path, out),
            Value::Array(items) => self.check_items(node, items, path, out),
            Value::Object(object) => self.check_fields(node, object, path, out),
        }
        for choices in &node.choices {
            let is_chosen =
                choices.values.binary_search_by(|choice| order::compare(choice, value)).is_ok();
            if !is_chosen && choices.rule == "const" {
                out.add(path, "const", Found(&choices.values[0]), Found(value));
            } else if !is_chosen {
                let listed = Value::Array(choices.values.iter().take(10).cloned().collect());
                out.add(path, "enum", format_args!("one of {}", Found(&listed)), Found(value));
            }
        }
        if node.kinds.meets(kind) {
            node.unions.iter().for_each(|union| self.check_union(union, value, path, out));
            for refused in &node.not {
                if self.accepts(*refused, value, out) {
                    out.add(path, "not", "a value that violates this schema", Found(value));
                }
            }
        }
    }

    /// Whether the node `node_id` accepts `value`.
    fn accepts(&mut self, at: NodeId, value: &Value, out: &mut Findings) -> bool {
        let is_large = matches!(value, Value::Array(_) | Value::Object(_));
        let place = (at, std::ptr::from_ref(value).addr());
        if let Some(known) = self.known.get(&place).filter(|_| is_large) {
            return *known;
        }
        if self.depth == SCHEMA_UNIONS_DEEP_MAX {
            out.give_up();
            return false;
        }
        let mut findings = Findings::silent();
        self.depth += 1;
        self.check(at, value, &Path::Root, &mut findings);
        self.depth -= 1;
        if findings.has_given_up() {
            out.give_up();
            return false;
        }
        // Outside of nested unions, each check occurs only once, so caching is useless.
        if is_large && self.depth > 0 {
            self.known.insert(place, findings.total() == 0);
        }
        findings.total() == 0
    }

    fn check_union(&mut self, union: &Union, value: &Value, path: &Path<'_>, out: &mut Findings) {
        let wanted = if union.rule == "oneOf" { 2 } else { 1 };
        let mut accepted = 0;
        for node in &union.nodes {
            accepted += usize::from(self.accepts(*node, value, out));
            if accepted == wanted || out.is_decided() {
                break;
            }
        }
        if accepted == 1 || out.is_decided() {
            return;
        }
        let count = union.nodes.len();
        if accepted > 1 {
            let expected = format_args!("a value that matches exactly one of {count} schemas");
            return out.add(path, union.rule, expected, Found(value));
        }
        // Inside another union only the result matters, and finding the reasons would double the
        // work.
        if self.depth > 0 {
            return out.add(path, union.rule, "", "");
        }
        // If only one schema can accept values of this type, its violations are more helpful.
        let kind = Kinds::of(value);
        let mut fitting = union.nodes.iter().filter(|node| self.nodes[**node].kinds.meets(kind));
        match (fitting.next(), fitting.next()) {
            (Some(only), None) => self.check(*only, value, path, out),
            _ => {
                let expected = format_args!("a value that matches one of {count} schemas");
                out.add(path, union.rule, expected, Found(value));
            }
        }
    }

    fn check_items(&mut self, node: &Node, items: &[Value], path: &Path<'_>, out: &mut Findings) {
        let count = items.len() as u64;
        if count < node.item_count.min {
            out.add(path, "minItems", format_args!("at least {}", node.item_count.min), count);
        }
        if count > node.item_count.max {
            out.add(path, "maxItems", format_args!("at most {}", node.item_count.max), count);
        }
        if node.unique {
            check_unique(items, path, out);
        }
        for (index, item) in items.iter().enumerate() {
            if out.is_decided() {
                return;
            }
            let path = Path::Item(path, index);
            match node.item(index) {
                NOTHING if index < node.prefix.len() => {
                    out.add(path, "prefixItems", "no such item", Found(item));
                }
                NOTHING => out.add(path, "items", "no items", Found(item)),
                child => self.check(child, item, &path, out),
            }
        }
    }

    fn check_fields(&mut self, node: &Node, object: &Object, path: &Path<'_>, out: &mut Findings) {
        let count = object.len() as u64;
        if count < node.field_count.min {
            let expected = format_args!("at least {}", node.field_count.min);
            out.add(path, "minProperties", expected, count);
        }
        if count > node.field_count.max {
            let expected = format_args!("at most {}", node.field_count.max);
            out.add(path, "maxProperties", expected, count);
        }
        let mut cursor = EdgeCursor::new(node);
        for (name, value) in object.iter() {
            if out.is_decided() {
                return;
            }
            let path = Path::Field(path, name);
            if node.names != ANYTHING {
                self.check_name(node.names, name, &path, out);
            }
            let Some(edge) = cursor.find(name) else {
                self.check_field(node.additional, "additionalProperties", value, &path, out);
                for (child, rule) in node.patterned.iter().flat_map(|each| each.children(name)) {
                    self.check_field(child, rule, value, &path, out);
                }
                continue;
            };
            self.check_field(edge.node, edge.refused_by, value, &path, out);
        }
        for edge in node.required.iter().map(|at| &node.edges[*at]) {
            if !object.contains(&edge.name) {
                out.add(Path::Field(path, &edge.name), "required", "the field", "nothing");
            }
        }
    }

    fn check_field(
        &mut self,
        node: NodeId,
        rule: &str,
        value: &Value,
        path: &Path<'_>,
        out: &mut Findings,
    ) {
        match node {
            NOTHING => out.add(path, rule, "no such field", Found(value)),
            node => self.check(node, value, path, out),
        }
    }

    fn check_name(&mut self, node: NodeId, name: &str, path: &Path<'_>, out: &mut Findings) {
        let name = Value::from(name);
        if !self.accepts(node, &name, out) {
            out.add(path, "propertyNames", "a name that matches the schema", Found(&name));
        }
    }
}

/// The JSON form of a timestamp, if one is expected and the value is a string that contains a time.
fn form_of_time(node: &Node, value: &Value) -> String {
    match value {
        Value::String(text) if node.kinds.meets(Kinds::TIMESTAMP) => match Timestamp::parse(text) {
            Ok(time) => format!(", in JSON {{\"$timestamp\":\"{time}\"}}"),
            Err(_) => String::new(),
        },
        _ => String::new(),
    }
}

fn check_number(node: &Node, value: &Value, path: &Path<'_>, out: &mut Findings) {
    let Some(number) = Number::of(value) else { return };
    if let Some(minimum) = node.minimum.filter(|minimum| minimum.is_above(number)) {
        let words = if minimum.exclusive { "more than" } else { "at least" };
        let expected = format_args!("{words} {}", minimum.number);
        out.add(path, minimum.minimum_rule(), expected, number);
    }
    if let Some(maximum) = node.maximum.filter(|maximum| maximum.is_below(number)) {
        let words = if maximum.exclusive { "less than" } else { "at most" };
        let expected = format_args!("{words} {}", maximum.number);
        out.add(path, maximum.maximum_rule(), expected, number);
    }
    for unit in node.multiples_of.iter().filter(|unit| !is_multiple(number, **unit)) {
        out.add(path, "multipleOf", format_args!("a multiple of {unit}"), number);
    }
}

/// Characters are counted only if the number of bytes does not decide: a character has one to four
/// bytes.
fn check_text(node: &Node, value: &Value, text: &str, path: &Path<'_>, out: &mut Findings) {
    let bytes = text.len() as u64;
    if bytes > node.length.max || bytes.div_ceil(4) < node.length.min {
        check_length(node, text.chars().count() as u64, value, path, out);
    }
    for pattern in &node.patterns {
        if !pattern.is_found_in(text) {
            let expected = format_args!("text that matches {}", pattern.as_str());
            out.add(path, "pattern", expected, Found(value));
        }
    }
}

fn check_length(node: &Node, length: u64, value: &Value, path: &Path<'_>, out: &mut Findings) {
    let kind = Kinds::of(value);
    if length < node.length.min {
        let expected = format_args!("at least {}", Length(node.length.min, kind));
        out.add(path, "minLength", expected, Length(length, kind));
    }
    if length > node.length.max {
        let expected = format_args!("at most {}", Length(node.length.max, kind));
        out.add(path, "maxLength", expected, Length(length, kind));
    }
}

/// After sorting, equal items are neighbours. 1 and 1.0 are equal.
fn check_unique(items: &[Value], path: &Path<'_>, out: &mut Findings) {
    let mut sorted: Vec<&Value> = items.iter().collect();
    sorted.sort_unstable_by(|a, b| order::compare(a, b));
    let twice = sorted.windows(2).find(|pair| order::compare(pair[0], pair[1]).is_eq());
    if let Some(pair) = twice {
        out.add(path, "uniqueItems", "different items", format_args!("{} twice", Found(pair[0])));
    }
}
