//! Compares two schemas: finds everything that the newer one may refuse although the older one
//! accepts it. This is a simulation of one automaton by the other (Milner, "An algebraic definition
//! of simulation between programs", 1971). The pair of nodes responsible for a value is compared,
//! then the pairs for its fields and items, each pair once. The result is conservative: undecidable
//! cases are reported, so an empty result is a guarantee. An *edge* leads from a node to that of one field.
//!
//! A pair is compatible if the newer node, after filling in its defaults, accepts every value that
//! the older node accepts after filling in its own. A default is always valid for the schema of its
//! field, because the compiler checks this. So a missing field that the newer schema fills in is
//! never a violation.

use std::collections::HashSet;
use std::fmt::Display;

use super::defaults::fill_document;
use super::node::{ACCEPT_ALL, PatternProperties, REJECT_ALL, SchemaNode, SchemaNodeId};
use super::numeric_bounds::{CountRange, NumberBound, is_multiple};
use super::type_set::TypeSet;
use super::validate::validate_value;
use super::value_order::{self, SchemaNumber};
use super::violations::{DisplayValue, ValuePath, ViolationList, truncate_with_ellipsis};
use crate::document::Value;
use crate::error::Violation;
use crate::limits::{SCHEMA_COMPARE_STEPS_MAX, VIOLATION_FOUND_CHARS_MAX};
use crate::sorting::SizeOptimizedSort;

/// One of the two schemas.
#[derive(Clone, Copy)]
pub(super) struct SchemaGraph<'n> {
    pub(super) nodes: &'n [SchemaNode],
    pub(super) root: SchemaNodeId,
}

/// Lists the changes because of which `newer` may refuse a document that `older` accepts.
pub(super) fn compare(older: SchemaGraph<'_>, newer: SchemaGraph<'_>) -> Vec<Violation> {
    let root = ComparisonStep { pair: (older.root, newer.root), reached_by: None };
    let mut comparison = SchemaComparison {
        older: older.nodes,
        newer: newer.nodes,
        steps: vec![root],
        seen_pairs: HashSet::new(),
        work_units: 0,
        violations: ViolationList::default(),
    };
    // The root of a document is always an object. If the pair of roots occurs again deeper in the
    // schema, it is compared for all types.
    comparison.compare_pair(0, TypeSet::OBJECT);
    let mut next = 1;
    while next < comparison.steps.len() && !comparison.violations.is_full() {
        comparison.compare_pair(next, TypeSet::ALL);
        next += 1;
        if comparison.work_units > SCHEMA_COMPARE_STEPS_MAX {
            let found =
                format!("schemas that take more than {SCHEMA_COMPARE_STEPS_MAX} steps to compare");
            comparison.add_violation(String::new(), "$ref", found);
            break;
        }
    }
    comparison.violations.into_violations()
}

/// A pair of an older and a newer node, and how the comparison has reached it.
struct ComparisonStep<'n> {
    pair: (SchemaNodeId, SchemaNodeId),
    /// `None` for the roots.
    reached_by: Option<Transition<'n>>,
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

struct SchemaComparison<'n> {
    older: &'n [SchemaNode],
    newer: &'n [SchemaNode],
    steps: Vec<ComparisonStep<'n>>,
    seen_pairs: HashSet<(SchemaNodeId, SchemaNodeId)>,
    work_units: usize,
    violations: ViolationList,
}

impl<'n> SchemaComparison<'n> {
    /// Compares the pair of a step for values of the types in `relevant_types`.
    fn compare_pair(&mut self, step: usize, relevant_types: TypeSet) {
        let (older_id, newer_id) = self.steps[step].pair;
        let older = &self.older[older_id];
        let newer = &self.newer[newer_id];
        if newer_id == ACCEPT_ALL || older.types.is_empty() {
            return;
        }
        if let (REJECT_ALL, Some(Transition { rule, .. })) = (newer_id, self.steps[step].reached_by)
        {
            return self.report(step, rule, "no value is accepted any more");
        }
        let (enumerable, unenumerated_types) = split_enumerable(older);
        let unenumerated_types = unenumerated_types.intersection(relevant_types);
        let rejected_types = unenumerated_types.without(newer.types);
        let undecided_types = relevant_types.without(rejected_types);
        self.check_individual_values(
            step,
            enumerable
                .iter()
                .filter(|value| undecided_types.intersects(TypeSet::from_value(value))),
        );
        if !rejected_types.is_empty() {
            let rule = newer.violated_type_keyword(rejected_types);
            self.report(step, rule, format_args!("{rejected_types} is not accepted any more"));
        }
        let unenumerated_types = unenumerated_types.intersection(newer.types);
        if !newer.enums.is_empty() {
            self.compare_with_enum(step, unenumerated_types);
        }
        if unenumerated_types.intersects(TypeSet::NUMBER.union(TypeSet::STRING)) {
            self.compare_bounds(step, older, newer);
        }
        if unenumerated_types.intersects(TypeSet::NUMBER) {
            self.compare_divisors(step, older, newer);
        }
        if unenumerated_types.intersects(TypeSet::STRING.union(TypeSet::BINARY)) {
            self.compare_counts(
                step,
                ["minLength", "maxLength"],
                older.length_range,
                newer.length_range,
            );
        }
        if unenumerated_types.intersects(TypeSet::STRING) {
            self.compare_patterns(step, older, newer);
        }
        if unenumerated_types.intersects(TypeSet::ARRAY) {
            self.compare_items(step, older, newer);
        }
        if unenumerated_types.intersects(TypeSet::OBJECT) {
            self.compare_fields(step, older, newer);
        }
        // Whether one union accepts everything that another accepts is not decided.
        if !unenumerated_types.is_empty() {
            for union in &newer.unions {
                let found = "a new or changed set of schemas, which may refuse more";
                self.report(step, union.keyword, found);
            }
            if newer
                .not_nodes
                .iter()
                .any(|node| self.newer[*node].types.intersects(unenumerated_types))
            {
                self.report(step, "not", "a new or changed schema, which may refuse more");
            }
        }
    }

    /// Compares values of the types `unenumerated_types` with the list of the newer node. A list can contain all
    /// values of null and boolean, but not all of any other type.
    fn compare_with_enum(&mut self, step: usize, unenumerated_types: TypeSet) {
        let finite_values = [Value::Null, Value::Bool(false), Value::Bool(true)];
        if unenumerated_types.without(TypeSet::NULL.union(TypeSet::BOOLEAN)).is_empty() {
            self.check_individual_values(
                step,
                finite_values
                    .iter()
                    .filter(|value| unenumerated_types.intersects(TypeSet::from_value(value))),
            );
        } else {
            let rule = self.newer[self.steps[step].pair.1].enums[0].keyword;
            self.report(step, rule, "values outside the list are not accepted any more");
        }
    }

    /// Used if the older node accepts only a few values, which can be tried individually. Reports
    /// every violated rule with the first value and the number of values.
    fn check_individual_values<'v>(
        &mut self,
        step: usize,
        values: impl Iterator<Item = &'v Value>,
    ) {
        let (older_id, newer_id) = self.steps[step].pair;
        let mut rejections: Vec<Rejection<'v>> = Vec::new();
        for value in values {
            self.work_units += 1;
            if first_violation(self.older, older_id, value).is_some() {
                continue;
            }
            let Some(violation) = first_violation(self.newer, newer_id, value) else { continue };
            let is_same_rule = |other: &&mut Rejection<'v>| {
                other.violation.rule == violation.rule && other.violation.path == violation.path
            };
            match rejections.iter_mut().find(is_same_rule) {
                Some(rejection) => rejection.count += 1,
                None => rejections.push(Rejection { violation, value, count: 1 }),
            }
        }
        for Rejection { violation, value, count } in rejections {
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            let example =
                truncate_with_ellipsis(DisplayValue(value), VIOLATION_FOUND_CHARS_MAX / 2);
            let found = format_args!("{example}{more} not accepted any more");
            self.add_violation(
                join_path(&self.path(step), &violation.path),
                &violation.rule,
                found,
            );
        }
    }

    fn compare_bounds(&mut self, step: usize, older: &SchemaNode, newer: &SchemaNode) {
        let is_lower = |old: NumberBound, new| old.compare_minimum(new).is_lt();
        if let Some(new) = newer.minimum
            && older.minimum.is_none_or(|old| is_lower(old, new))
        {
            self.report(step, new.minimum_keyword(), describe_change(older.minimum, newer.minimum));
        }
        let is_higher = |old: NumberBound, new| old.compare_maximum(new).is_gt();
        if let Some(new) = newer.maximum
            && older.maximum.is_none_or(|old| is_higher(old, new))
        {
            self.report(step, new.maximum_keyword(), describe_change(older.maximum, newer.maximum));
        }
    }

    fn compare_divisors(&mut self, step: usize, older: &SchemaNode, newer: &SchemaNode) {
        for divisor in &newer.multiples_of {
            if !older.multiples_of.iter().any(|old| is_multiple(*old, *divisor)) {
                self.report(step, "multipleOf", format_args!("{divisor} is new"));
            }
        }
    }

    fn compare_items(&mut self, step: usize, older: &SchemaNode, newer: &SchemaNode) {
        self.compare_counts(
            step,
            ["minItems", "maxItems"],
            older.item_count_range,
            newer.item_count_range,
        );
        // Defaults can make different items equal.
        if newer.requires_unique_items
            && (!older.requires_unique_items || older.has_defaults || newer.has_defaults)
        {
            self.report(step, "uniqueItems", "items that are equal are not accepted any more");
        }
        for index in 0..older.prefix_item_nodes.len().max(newer.prefix_item_nodes.len()) {
            self.enqueue(
                step,
                (older.item_node(index), newer.item_node(index)),
                None,
                "prefixItems",
            );
        }
        self.enqueue(step, (older.items_node, newer.items_node), None, "items");
    }

    fn compare_counts(
        &mut self,
        step: usize,
        rules: [&str; 2],
        older: CountRange,
        newer: CountRange,
    ) {
        if older.min < newer.min {
            self.report(step, rules[0], describe_change(Some(older.min), Some(newer.min)));
        }
        if older.max > newer.max {
            let bounded = |count| (count < u64::MAX).then_some(count);
            self.report(step, rules[1], describe_change(bounded(older.max), bounded(newer.max)));
        }
    }

    /// Whether one pattern implies another is not decided, except for equal patterns.
    fn compare_patterns(&mut self, step: usize, older: &SchemaNode, newer: &SchemaNode) {
        for pattern in &newer.patterns {
            if !older.patterns.iter().any(|other| other.as_str() == pattern.as_str()) {
                let found = format_args!("{} is a new pattern", pattern.as_str());
                self.report(step, "pattern", found);
            }
        }
    }

    fn compare_fields(&mut self, step: usize, older: &'n SchemaNode, newer: &'n SchemaNode) {
        // Fields that are filled in are counted too, so the bounds can only be compared if there
        // are no defaults.
        let has_no_defaults =
            older.default_edge_indexes.is_empty() && newer.default_edge_indexes.is_empty();
        let older_field_count_range =
            if has_no_defaults { older.field_count_range } else { CountRange::ANY };
        self.compare_counts(
            step,
            ["minProperties", "maxProperties"],
            older_field_count_range,
            newer.field_count_range,
        );
        if newer.property_names_node != ACCEPT_ALL {
            self.report(step, "propertyNames", "a new or changed schema, which may refuse names");
        }
        let mut names: Vec<&'n str> = older
            .property_edges
            .iter()
            .chain(&newer.property_edges)
            .map(|edge| &*edge.name)
            .collect();
        names.size_optimized_sort_by(|a, b| value_order::compare_names(a, b));
        names.dedup();
        self.work_units += names.len();
        for name in names {
            // The first node is always responsible, whatever patterns match.
            let old = older.field_nodes(name)[0].0;
            for (new, reject_keyword) in newer.field_nodes(name) {
                self.enqueue(step, (old, new), Some(name), reject_keyword);
            }
        }
        for PatternProperties { patterns, additional_properties_node: additional } in
            &newer.pattern_properties
        {
            for (_, new) in patterns {
                self.enqueue(
                    step,
                    (older.additional_properties_node, *new),
                    None,
                    "patternProperties",
                );
            }
            self.enqueue(
                step,
                (older.additional_properties_node, *additional),
                None,
                "additionalProperties",
            );
        }
        self.enqueue(
            step,
            (older.additional_properties_node, newer.additional_properties_node),
            None,
            "additionalProperties",
        );
        for edge in newer.required_edge_indexes.iter().map(|index| &newer.property_edges[*index]) {
            if edge.default.is_some() {
                continue;
            }
            let position = older
                .property_edges
                .binary_search_by(|o| value_order::compare_names(&o.name, &edge.name));
            let found = match position.ok().map(|index| &older.property_edges[index]) {
                Some(older) if older.is_required && older.default.is_none() => continue,
                Some(older) if older.default.is_some() => "the default was removed",
                _ => "the field was optional",
            };
            self.add_violation(join_path(&self.path(step), &edge.name), "required", found);
        }
    }

    fn enqueue(
        &mut self,
        parent_step: usize,
        pair: (SchemaNodeId, SchemaNodeId),
        name: Option<&'n str>,
        rule: &'static str,
    ) {
        // A node that accepts nothing is reported for every field that leads to it. It has no
        // further pairs.
        if pair.1 == REJECT_ALL || self.seen_pairs.insert(pair) {
            self.work_units += 1;
            self.steps.push(ComparisonStep {
                pair,
                reached_by: Some(Transition { parent_step, name, rule }),
            });
        }
    }

    fn report(&mut self, step: usize, rule: &str, found: impl Display) {
        self.add_violation(self.path(step), rule, found);
    }

    fn add_violation(&mut self, path: String, rule: &str, found: impl Display) {
        self.violations.add(path, rule, "what the older schema accepts", found);
    }

    /// The dotted path to a step, with `*` for any item and any unnamed field.
    fn path(&self, step: usize) -> String {
        let mut names = Vec::new();
        let mut current_step = step;
        while let Some(Transition { parent_step, name, .. }) = self.steps[current_step].reached_by {
            names.push(name.unwrap_or("*"));
            current_step = parent_step;
        }
        names.reverse();
        names.join(".")
    }
}

/// Splits the values that a node accepts into those that can be tried individually, and the types
/// of all others, which must be compared by their rules.
fn split_enumerable(node: &SchemaNode) -> (Vec<Value>, TypeSet) {
    let Some(choices) = node.enums.iter().min_by_key(|choices| choices.values.len()) else {
        return (Vec::new(), node.types);
    };
    let mut enumerable = Vec::new();
    let mut unenumerated_types = TypeSet::NONE;
    for choice in choices.values.iter() {
        match choice {
            // If its numbers may be integers or floats, or if missing fields are filled in, too
            // many different values are equal to this one.
            Value::Array(_) | Value::Object(_) if node.has_defaults || contains_number(choice) => {
                unenumerated_types = unenumerated_types.union(TypeSet::from_value(choice));
            }
            _ => {
                enumerable.extend(
                    SchemaNumber::from_value(choice).and_then(SchemaNumber::to_other_number_type),
                );
                enumerable.push(choice.clone());
            }
        }
    }
    (enumerable, unenumerated_types.intersection(node.types))
}

fn contains_number(value: &Value) -> bool {
    match value {
        Value::Int(_) | Value::Float(_) => true,
        Value::Array(items) => items.iter().any(contains_number),
        Value::Object(fields) => fields.iter().any(|(_, value)| contains_number(value)),
        _ => false,
    }
}

/// The first rule that `value` violates after its defaults are filled in.
fn first_violation(nodes: &[SchemaNode], node: SchemaNodeId, value: &Value) -> Option<Violation> {
    let mut value = value.clone();
    if let Err(error) = fill_document(nodes, node, &mut value, 0) {
        let rule = "default".to_owned();
        return Some(Violation { path: String::new(), rule, found: error.to_string() });
    }
    let mut violations = ViolationList::default();
    validate_value(nodes, node, &value, &ValuePath::Root, &mut violations);
    violations.into_violations().into_iter().next()
}

/// Describes the change of a bound.
fn describe_change<T: Display>(old: Option<T>, new: Option<T>) -> String {
    let format_bound =
        |bound: Option<T>| bound.map_or_else(|| "none".to_owned(), |b| b.to_string());
    format!("from {} to {}", format_bound(old), format_bound(new))
}

/// Joins `path` and the relative path `relative_path`.
fn join_path(path: &str, relative_path: &str) -> String {
    match (path, relative_path) {
        ("", path) | (path, "") => path.to_owned(),
        _ => format!("{path}.{relative_path}"),
    }
}
