//! Compares two schemas: finds everything that the newer one may refuse although the older one
//! accepts it. This is a simulation of one automaton by the other (Milner, "An algebraic definition
//! of simulation between programs", 1971). The pair of nodes responsible for a value is compared,
//! then the pairs for its fields and items, each pair once. The result is conservative: undecidable
//! cases are reported, so an empty result is a guarantee.
//!
//! A pair is compatible if the newer node, after filling in its defaults, accepts every value that
//! the older node accepts after filling in its own. A default is always valid for the schema of its
//! field, because the compiler checks this. So a missing field that the newer schema fills in is
//! never a violation.

use std::collections::HashSet;
use std::fmt::Display;

use super::bound::{Bound, Count, is_multiple};
use super::check::check;
use super::default::fill_document;
use super::findings::{Findings, Found, Path, shorten};
use super::kinds::Kinds;
use super::node::{ANYTHING, NOTHING, Node, NodeId, Patterned};
use super::order::{self, Number};
use crate::document::Value;
use crate::error::Violation;
use crate::limits::{SCHEMA_COMPARE_STEPS_MAX, VIOLATION_FOUND_CHARS_MAX};
use crate::sorting::ColdSort;

/// One of the two schemas.
#[derive(Clone, Copy)]
pub(super) struct Side<'n> {
    pub(super) nodes: &'n [Node],
    pub(super) root: NodeId,
}

/// Lists the changes because of which `newer` may refuse a document that `older` accepts.
pub(super) fn compare(older: Side<'_>, newer: Side<'_>) -> Vec<Violation> {
    let root = Step { pair: (older.root, newer.root), from: None };
    let mut comparison = Comparison {
        older: older.nodes,
        newer: newer.nodes,
        steps: vec![root],
        seen: HashSet::new(),
        work: 0,
        findings: Findings::default(),
    };
    // The root of a document is always an object. If the pair of roots occurs again deeper in the
    // schema, it is compared for all types.
    comparison.compare_pair(0, Kinds::OBJECT);
    let mut next = 1;
    while next < comparison.steps.len() && !comparison.findings.is_full() {
        comparison.compare_pair(next, Kinds::ALL);
        next += 1;
        if comparison.work > SCHEMA_COMPARE_STEPS_MAX {
            let found =
                format!("schemas that take more than {SCHEMA_COMPARE_STEPS_MAX} steps to compare");
            comparison.add(String::new(), "$ref", found);
            break;
        }
    }
    comparison.findings.into_violations()
}

/// A pair of an older and a newer node, and how the comparison has reached it.
struct Step<'n> {
    pair: (NodeId, NodeId),
    /// `None` for the roots.
    from: Option<Transition<'n>>,
}

/// The move from a pair of nodes to the pair for one of their fields or items.
#[derive(Clone, Copy)]
struct Transition<'n> {
    parent_step: usize,
    /// The field. `None` for any item and any unnamed field.
    name: Option<&'n str>,
    /// The keyword to report if the newer node accepts nothing.
    rule: &'static str,
}

/// The values that the older node accepts, and that violate the same rule of the newer one.
struct Rejection<'v> {
    violation: Violation,
    /// The first of these values.
    value: &'v Value,
    count: u64,
}

struct Comparison<'n> {
    older: &'n [Node],
    newer: &'n [Node],
    steps: Vec<Step<'n>>,
    seen: HashSet<(NodeId, NodeId)>,
    work: usize,
    findings: Findings,
}

impl<'n> Comparison<'n> {
    /// Compares the pair of a step for values of the types in `limit`.
    fn compare_pair(&mut self, step: usize, limit: Kinds) {
        let (older_id, newer_id) = self.steps[step].pair;
        let older = &self.older[older_id];
        let newer = &self.newer[newer_id];
        if newer_id == ANYTHING || older.kinds.is_empty() {
            return;
        }
        if let (NOTHING, Some(Transition { rule, .. })) = (newer_id, self.steps[step].from) {
            return self.report(step, rule, "no value is accepted any more");
        }
        let (tried, open) = split(older);
        let open = open.and(limit);
        let refused = open.without(newer.kinds);
        let undecided = limit.without(refused);
        self.try_values(step, tried.iter().filter(|value| undecided.meets(Kinds::of(value))));
        if !refused.is_empty() {
            let rule = newer.kind_rule(refused);
            self.report(step, rule, format_args!("{refused} is not accepted any more"));
        }
        let open = open.and(newer.kinds);
        if !newer.choices.is_empty() {
            self.compare_with_choices(step, open);
        }
        if open.meets(Kinds::NUMBER) {
            self.compare_numbers(step, older, newer);
        }
        if open.meets(Kinds::STRING.or(Kinds::BINARY)) {
            self.compare_counts(step, ["minLength", "maxLength"], older.length, newer.length);
        }
        if open.meets(Kinds::STRING) {
            self.compare_patterns(step, older, newer);
        }
        if open.meets(Kinds::ARRAY) {
            self.compare_items(step, older, newer);
        }
        if open.meets(Kinds::OBJECT) {
            self.compare_fields(step, older, newer);
        }
        // Whether one union accepts everything that another accepts is not decided.
        if !open.is_empty() {
            for union in &newer.unions {
                let found = "a new or changed set of schemas, which may refuse more";
                self.report(step, union.rule, found);
            }
            if newer.not.iter().any(|node| self.newer[*node].kinds.meets(open)) {
                self.report(step, "not", "a new or changed schema, which may refuse more");
            }
        }
    }

    /// Compares values of the types `open` with the list of the newer node. A list can contain all
    /// values of null and boolean, but not all of any other type.
    fn compare_with_choices(&mut self, step: usize, open: Kinds) {
        let few = [Value::Null, Value::Bool(false), Value::Bool(true)];
        if open.without(Kinds::NULL.or(Kinds::BOOLEAN)).is_empty() {
            self.try_values(step, few.iter().filter(|value| open.meets(Kinds::of(value))));
        } else {
            let rule = self.newer[self.steps[step].pair.1].choices[0].rule;
            self.report(step, rule, "values outside the list are not accepted any more");
        }
    }

    /// Used if the older node accepts only a few values, which can be tried individually. Reports
    /// every violated rule with the first value and the number of values.
    fn try_values<'v>(&mut self, step: usize, values: impl Iterator<Item = &'v Value>) {
        let (older_id, newer_id) = self.steps[step].pair;
        let mut broken: Vec<Rejection<'v>> = Vec::new();
        for value in values {
            self.work += 1;
            if first_fault(self.older, older_id, value).is_some() {
                continue;
            }
            let Some(fault) = first_fault(self.newer, newer_id, value) else { continue };
            let same = |other: &&mut Rejection<'v>| {
                other.violation.rule == fault.rule && other.violation.path == fault.path
            };
            match broken.iter_mut().find(same) {
                Some(rejection) => rejection.count += 1,
                None => broken.push(Rejection { violation: fault, value, count: 1 }),
            }
        }
        for Rejection { violation: fault, value, count } in broken {
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            let example = shorten(Found(value), VIOLATION_FOUND_CHARS_MAX / 2);
            let found = format_args!("{example}{more} not accepted any more");
            self.add(join(&self.path(step), &fault.path), &fault.rule, found);
        }
    }

    fn compare_numbers(&mut self, step: usize, older: &Node, newer: &Node) {
        let is_lower = |old: Bound, new| old.compare_minimum(new).is_lt();
        if let Some(new) = newer.minimum
            && older.minimum.is_none_or(|old| is_lower(old, new))
        {
            self.report(step, new.minimum_rule(), change(older.minimum, newer.minimum));
        }
        let is_higher = |old: Bound, new| old.compare_maximum(new).is_gt();
        if let Some(new) = newer.maximum
            && older.maximum.is_none_or(|old| is_higher(old, new))
        {
            self.report(step, new.maximum_rule(), change(older.maximum, newer.maximum));
        }
        for unit in &newer.multiples_of {
            if !older.multiples_of.iter().any(|old| is_multiple(*old, *unit)) {
                self.report(step, "multipleOf", format_args!("{unit} is new"));
            }
        }
    }

    fn compare_items(&mut self, step: usize, older: &Node, newer: &Node) {
        self.compare_counts(step, ["minItems", "maxItems"], older.item_count, newer.item_count);
        // Defaults can make different items equal.
        if newer.unique && (!older.unique || older.fills || newer.fills) {
            self.report(step, "uniqueItems", "items that are equal are not accepted any more");
        }
        for index in 0..older.prefix.len().max(newer.prefix.len()) {
            self.follow(step, (older.item(index), newer.item(index)), None, "prefixItems");
        }
        self.follow(step, (older.items, newer.items), None, "items");
    }

    fn compare_counts(&mut self, step: usize, rules: [&str; 2], older: Count, newer: Count) {
        if older.min < newer.min {
            self.report(step, rules[0], change(Some(older.min), Some(newer.min)));
        }
        if older.max > newer.max {
            let bounded = |count| (count < u64::MAX).then_some(count);
            self.report(step, rules[1], change(bounded(older.max), bounded(newer.max)));
        }
    }

    /// Whether one pattern implies another is not decided, except for equal patterns.
    fn compare_patterns(&mut self, step: usize, older: &Node, newer: &Node) {
        for pattern in &newer.patterns {
            if !older.patterns.iter().any(|other| other.as_str() == pattern.as_str()) {
                let found = format_args!("{} is a new pattern", pattern.as_str());
                self.report(step, "pattern", found);
            }
        }
    }

    fn compare_fields(&mut self, step: usize, older: &'n Node, newer: &'n Node) {
        // Fields that are filled in are counted too, so the bounds can only be compared if there
        // are no defaults.
        let unfilled = older.defaults.is_empty() && newer.defaults.is_empty();
        let old = if unfilled { older.field_count } else { Count::ANY };
        self.compare_counts(step, ["minProperties", "maxProperties"], old, newer.field_count);
        if newer.names != ANYTHING {
            self.report(step, "propertyNames", "a new or changed schema, which may refuse names");
        }
        let mut names: Vec<&'n str> =
            older.edges.iter().chain(&newer.edges).map(|edge| &*edge.name).collect();
        names.cold_sort_by(|a, b| order::compare_names(a, b));
        names.dedup();
        self.work += names.len();
        for name in names {
            // The first node is always responsible, whatever patterns match.
            let old = older.children(name)[0].0;
            for (new, refused_by) in newer.children(name) {
                self.follow(step, (old, new), Some(name), refused_by);
            }
        }
        for Patterned { patterns, additional } in &newer.patterned {
            for (_, new) in patterns {
                self.follow(step, (older.additional, *new), None, "patternProperties");
            }
            self.follow(step, (older.additional, *additional), None, "additionalProperties");
        }
        self.follow(step, (older.additional, newer.additional), None, "additionalProperties");
        for edge in newer.required.iter().map(|at| &newer.edges[*at]) {
            if edge.default.is_some() {
                continue;
            }
            let place = older.edges.binary_search_by(|o| order::compare_names(&o.name, &edge.name));
            let found = match place.ok().map(|at| &older.edges[at]) {
                Some(older) if older.required && older.default.is_none() => continue,
                Some(older) if older.default.is_some() => "the default was removed",
                _ => "the field was optional",
            };
            self.add(join(&self.path(step), &edge.name), "required", found);
        }
    }

    fn follow(
        &mut self,
        from: usize,
        pair: (NodeId, NodeId),
        name: Option<&'n str>,
        rule: &'static str,
    ) {
        // A node that accepts nothing is reported for every field that leads to it. It has no
        // further pairs.
        if pair.1 == NOTHING || self.seen.insert(pair) {
            self.work += 1;
            self.steps
                .push(Step { pair, from: Some(Transition { parent_step: from, name, rule }) });
        }
    }

    fn report(&mut self, step: usize, rule: &str, found: impl Display) {
        self.add(self.path(step), rule, found);
    }

    fn add(&mut self, path: String, rule: &str, found: impl Display) {
        self.findings.add(path, rule, "what the older schema accepts", found);
    }

    /// The dotted path to a step, with `*` for any item and any unnamed field.
    fn path(&self, step: usize) -> String {
        let mut names = Vec::new();
        let mut at = step;
        while let Some(Transition { parent_step, name, .. }) = self.steps[at].from {
            names.push(name.unwrap_or("*"));
            at = parent_step;
        }
        names.reverse();
        names.join(".")
    }
}

/// Splits the values that a node accepts into those that can be tried individually, and the types
/// of all others, which must be compared by their rules.
fn split(node: &Node) -> (Vec<Value>, Kinds) {
    let Some(choices) = node.choices.iter().min_by_key(|choices| choices.values.len()) else {
        return (Vec::new(), node.kinds);
    };
    let mut tried = Vec::new();
    let mut open = Kinds::NONE;
    for choice in choices.values.iter() {
        match choice {
            // If its numbers may be integers or floats, or if missing fields are filled in, too
            // many different values are equal to this one.
            Value::Array(_) | Value::Object(_) if node.fills || holds_number(choice) => {
                open = open.or(Kinds::of(choice));
            }
            _ => {
                tried.extend(Number::of(choice).and_then(Number::twin));
                tried.push(choice.clone());
            }
        }
    }
    (tried, open.and(node.kinds))
}

fn holds_number(value: &Value) -> bool {
    match value {
        Value::Int(_) | Value::Float(_) => true,
        Value::Array(items) => items.iter().any(holds_number),
        Value::Object(fields) => fields.iter().any(|(_, value)| holds_number(value)),
        _ => false,
    }
}

/// The first rule that `value` violates after its defaults are filled in.
fn first_fault(nodes: &[Node], node: NodeId, value: &Value) -> Option<Violation> {
    let mut value = value.clone();
    if let Err(error) = fill_document(nodes, node, &mut value, 0) {
        let rule = "default".to_owned();
        return Some(Violation { path: String::new(), rule, found: error.to_string() });
    }
    let mut findings = Findings::default();
    check(nodes, node, &value, &Path::Root, &mut findings);
    findings.into_violations().into_iter().next()
}

/// Describes the change of a bound.
fn change<T: Display>(old: Option<T>, new: Option<T>) -> String {
    let word = |bound: Option<T>| bound.map_or_else(|| "none".to_owned(), |b| b.to_string());
    format!("from {} to {}", word(old), word(new))
}

/// Joins `path` and the relative path `below`.
fn join(path: &str, below: &str) -> String {
    match (path, below) {
        ("", path) | (path, "") => path.to_owned(),
        _ => format!("{path}.{below}"),
    }
}
