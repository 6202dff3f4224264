//! Validates a document. One walk checks each value with the one node responsible for it, and finds
//! all violations. Valid documents need no allocation. The recursion is limited by the nesting of
//! the document and of the schema's unions.

use std::collections::HashMap;

use super::node::{
    ACCEPT_ALL, DisplayLength, PropertyEdgeCursor, REJECT_ALL, SchemaNode, SchemaNodeId,
    SchemaUnion,
};
use super::numeric_bounds::is_multiple;
use super::type_set::TypeSet;
use super::value_order::{self, SchemaNumber};
use super::violations::{DisplayValue, ValuePath, ViolationList};
use crate::document::{Object, Timestamp, Value};
use crate::limits::{SCHEMA_CHECK_STEPS_MAX, SCHEMA_UNION_DEPTH_MAX};

/// Checks `value`, which is at `path`, with the node `node_id`.
pub(super) fn validate_value(
    nodes: &[SchemaNode],
    node_id: SchemaNodeId,
    value: &Value,
    path: &ValuePath<'_>,
    violations: &mut ViolationList,
) {
    Validator { nodes, union_depth: 0, union_step_count: 0, result_cache: HashMap::new() }
        .check(node_id, value, path, violations);
}

struct Validator<'n> {
    nodes: &'n [SchemaNode],
    /// The nesting depth of the unions being evaluated.
    union_depth: usize,
    /// The number of values visited while evaluating unions.
    union_step_count: usize,
    /// Whether a node accepts the array or object at an address. Without this cache, nested unions
    /// would repeat the same checks, and the number would double with every level.
    result_cache: HashMap<(SchemaNodeId, usize), bool>,
}

impl Validator<'_> {
    fn check(
        &mut self,
        node_id: SchemaNodeId,
        value: &Value,
        path: &ValuePath<'_>,
        violations: &mut ViolationList,
    ) {
        if node_id == ACCEPT_ALL || violations.can_stop_early() {
            return;
        }
        self.union_step_count += usize::from(self.union_depth > 0);
        if self.union_step_count > SCHEMA_CHECK_STEPS_MAX {
            return violations.abort();
        }
        let node = &self.nodes[node_id];
        let value_type = TypeSet::from_value(value);
        if !node.types.intersects(value_type) {
            let hint = timestamp_hint(node, value);
            violations.add(
                path,
                node.violated_type_keyword(value_type),
                format_args!("{}{hint}", node.types),
                DisplayValue(value),
            );
        }
        match value {
            Value::Null | Value::Bool(_) | Value::Timestamp(_) => {}
            Value::Int(_) | Value::Float(_) => check_number(node, value, path, violations),
            Value::String(text) => check_text(node, value, text, path, violations),
            Value::Binary(bytes) => check_length(node, bytes.len() as u64, value, path, violations),
            Value::Array(items) => self.check_items(node, items, path, violations),
            Value::Object(object) => self.check_fields(node, object, path, violations),
        }
        for enum_values in &node.enums {
            let is_allowed = enum_values
                .values
                .binary_search_by(|choice| value_order::compare(choice, value))
                .is_ok();
            if !is_allowed && enum_values.keyword == "const" {
                violations.add(
                    path,
                    "const",
                    DisplayValue(&enum_values.values[0]),
                    DisplayValue(value),
                );
            } else if !is_allowed {
                let listed = Value::Array(enum_values.values.iter().take(10).cloned().collect());
                violations.add(
                    path,
                    "enum",
                    format_args!("one of {}", DisplayValue(&listed)),
                    DisplayValue(value),
                );
            }
        }
        if node.types.intersects(value_type) {
            node.unions.iter().for_each(|union| self.check_union(union, value, path, violations));
            for not_node in &node.not_nodes {
                if self.accepts(*not_node, value, violations) {
                    violations.add(
                        path,
                        "not",
                        "a value that violates this schema",
                        DisplayValue(value),
                    );
                }
            }
        }
    }

    /// Whether the node `node_id` accepts `value`.
    fn accepts(
        &mut self,
        node_id: SchemaNodeId,
        value: &Value,
        violations: &mut ViolationList,
    ) -> bool {
        let is_container = matches!(value, Value::Array(_) | Value::Object(_));
        let cache_key = (node_id, std::ptr::from_ref(value).addr());
        if let Some(cached) = self.result_cache.get(&cache_key).filter(|_| is_container) {
            return *cached;
        }
        if self.union_depth == SCHEMA_UNION_DEPTH_MAX {
            violations.abort();
            return false;
        }
        let mut branch_violations = ViolationList::count_only();
        self.union_depth += 1;
        self.check(node_id, value, &ValuePath::Root, &mut branch_violations);
        self.union_depth -= 1;
        if branch_violations.is_aborted() {
            violations.abort();
            return false;
        }
        // Outside of nested unions, each check occurs only once, so caching is useless.
        if is_container && self.union_depth > 0 {
            self.result_cache.insert(cache_key, branch_violations.total() == 0);
        }
        branch_violations.total() == 0
    }

    fn check_union(
        &mut self,
        union: &SchemaUnion,
        value: &Value,
        path: &ValuePath<'_>,
        violations: &mut ViolationList,
    ) {
        let matches_max = if union.keyword == "oneOf" { 2 } else { 1 };
        let mut match_count = 0;
        for node in &union.nodes {
            match_count += usize::from(self.accepts(*node, value, violations));
            if match_count == matches_max || violations.can_stop_early() {
                break;
            }
        }
        if match_count == 1
            && value.as_str().is_some()
            && let Some(amount) = amount_node(self.nodes, union)
        {
            check_bounds(amount, value, path, violations);
        }
        if match_count == 1 || violations.can_stop_early() {
            return;
        }
        let count = union.nodes.len();
        if match_count > 1 {
            let expected = format_args!("a value that matches exactly one of {count} schemas");
            return violations.add(path, union.keyword, expected, DisplayValue(value));
        }
        // Inside another union only the result matters, and finding the reasons would double the
        // work.
        if self.union_depth > 0 {
            return violations.add(path, union.keyword, "", "");
        }
        // If only one schema can accept values of this type, its violations are more helpful.
        let value_type = TypeSet::from_value(value);
        let mut candidates =
            union.nodes.iter().filter(|node| self.nodes[**node].types.intersects(value_type));
        match (candidates.next(), candidates.next()) {
            (Some(only), None) => self.check(*only, value, path, violations),
            _ => {
                let expected = format_args!("a value that matches one of {count} schemas");
                violations.add(path, union.keyword, expected, DisplayValue(value));
            }
        }
    }

    fn check_items(
        &mut self,
        node: &SchemaNode,
        items: &[Value],
        path: &ValuePath<'_>,
        violations: &mut ViolationList,
    ) {
        let count = items.len() as u64;
        if count < node.item_count_range.min {
            violations.add(
                path,
                "minItems",
                format_args!("at least {}", node.item_count_range.min),
                count,
            );
        }
        if count > node.item_count_range.max {
            violations.add(
                path,
                "maxItems",
                format_args!("at most {}", node.item_count_range.max),
                count,
            );
        }
        if node.requires_unique_items {
            check_unique(items, path, violations);
        }
        for (index, item) in items.iter().enumerate() {
            if violations.can_stop_early() {
                return;
            }
            let path = ValuePath::Item(path, index);
            match node.item_node(index) {
                REJECT_ALL if index < node.prefix_item_nodes.len() => {
                    violations.add(path, "prefixItems", "no such item", DisplayValue(item));
                }
                REJECT_ALL => violations.add(path, "items", "no items", DisplayValue(item)),
                child => self.check(child, item, &path, violations),
            }
        }
    }

    fn check_fields(
        &mut self,
        node: &SchemaNode,
        object: &Object,
        path: &ValuePath<'_>,
        violations: &mut ViolationList,
    ) {
        let count = object.len() as u64;
        if count < node.field_count_range.min {
            let expected = format_args!("at least {}", node.field_count_range.min);
            violations.add(path, "minProperties", expected, count);
        }
        if count > node.field_count_range.max {
            let expected = format_args!("at most {}", node.field_count_range.max);
            violations.add(path, "maxProperties", expected, count);
        }
        let mut cursor = PropertyEdgeCursor::new(node);
        for (name, value) in object.iter() {
            if violations.can_stop_early() {
                return;
            }
            let path = ValuePath::Field(path, name);
            if node.property_names_node != ACCEPT_ALL {
                self.check_name(node.property_names_node, name, &path, violations);
            }
            let Some(edge) = cursor.find(name) else {
                self.check_field(
                    node.additional_properties_node,
                    "additionalProperties",
                    value,
                    &path,
                    violations,
                );
                for (child, rule) in
                    node.pattern_properties.iter().flat_map(|group| group.field_nodes(name))
                {
                    self.check_field(child, rule, value, &path, violations);
                }
                continue;
            };
            self.check_field(edge.node, edge.reject_keyword, value, &path, violations);
        }
        for edge in node.required_edge_indexes.iter().map(|index| &node.property_edges[*index]) {
            if !object.contains(&edge.name) {
                violations.add(
                    ValuePath::Field(path, &edge.name),
                    "required",
                    "the field",
                    "nothing",
                );
            }
        }
    }

    fn check_field(
        &mut self,
        node: SchemaNodeId,
        rule: &str,
        value: &Value,
        path: &ValuePath<'_>,
        violations: &mut ViolationList,
    ) {
        match node {
            REJECT_ALL => violations.add(path, rule, "no such field", DisplayValue(value)),
            node => self.check(node, value, path, violations),
        }
    }

    fn check_name(
        &mut self,
        node: SchemaNodeId,
        name: &str,
        path: &ValuePath<'_>,
        violations: &mut ViolationList,
    ) {
        let name = Value::from(name);
        if !self.accepts(node, &name, violations) {
            violations.add(
                path,
                "propertyNames",
                "a name that matches the schema",
                DisplayValue(&name),
            );
        }
    }
}

/// The schema for numbers in a union that describes an amount: any number or a text, and perhaps null. pydantic writes this
/// for a `Decimal`, and puts the bounds only on the number.
fn amount_node<'n>(nodes: &'n [SchemaNode], union: &SchemaUnion) -> Option<&'n SchemaNode> {
    let alternatives = union.nodes.iter().map(|id| &nodes[*id]);
    let mut alternatives = alternatives.filter(|node| node.types != TypeSet::NULL);
    let (number, text) = (alternatives.next()?, alternatives.next()?);
    let is_amount = number.types == TypeSet::NUMBER
        && text.types == TypeSet::STRING
        && text.enums.is_empty()
        && alternatives.next().is_none();
    is_amount.then_some(number)
}

/// The JSON form of a timestamp, if one is expected and the value is a string that contains a time.
fn timestamp_hint(node: &SchemaNode, value: &Value) -> String {
    match value {
        Value::String(text) if node.types.intersects(TypeSet::TIMESTAMP) => {
            match Timestamp::parse(text) {
                Ok(time) => format!(", in JSON {{\"$timestamp\":\"{time}\"}}"),
                Err(_) => String::new(),
            }
        }
        _ => String::new(),
    }
}

fn check_number(
    node: &SchemaNode,
    value: &Value,
    path: &ValuePath<'_>,
    violations: &mut ViolationList,
) {
    check_bounds(node, value, path, violations);
    let Some(number) = SchemaNumber::from_value(value) else { return };
    for divisor in node.multiples_of.iter().filter(|divisor| !is_multiple(number, **divisor)) {
        violations.add(path, "multipleOf", format_args!("a multiple of {divisor}"), number);
    }
}

/// Checks a number or a decimal text. Bounds ignore all other values.
fn check_bounds(
    node: &SchemaNode,
    value: &Value,
    path: &ValuePath<'_>,
    violations: &mut ViolationList,
) {
    if let Some(minimum) = node.minimum.filter(|minimum| minimum.is_violated_as_minimum_by(value)) {
        let relation = if minimum.is_exclusive { "more than" } else { "at least" };
        let expected = format_args!("{relation} {}", minimum.number);
        violations.add(path, minimum.minimum_keyword(), expected, DisplayValue(value));
    }
    if let Some(maximum) = node.maximum.filter(|maximum| maximum.is_violated_as_maximum_by(value)) {
        let relation = if maximum.is_exclusive { "less than" } else { "at most" };
        let expected = format_args!("{relation} {}", maximum.number);
        violations.add(path, maximum.maximum_keyword(), expected, DisplayValue(value));
    }
}

/// Characters are counted only if the number of bytes does not decide: a character has one to four
/// bytes.
fn check_text(
    node: &SchemaNode,
    value: &Value,
    text: &str,
    path: &ValuePath<'_>,
    violations: &mut ViolationList,
) {
    check_bounds(node, value, path, violations);
    let bytes = text.len() as u64;
    if bytes > node.length_range.max || bytes.div_ceil(4) < node.length_range.min {
        check_length(node, text.chars().count() as u64, value, path, violations);
    }
    for pattern in &node.patterns {
        if !pattern.is_found_in(text) {
            let expected = format_args!("text that matches {}", pattern.as_str());
            violations.add(path, "pattern", expected, DisplayValue(value));
        }
    }
}

fn check_length(
    node: &SchemaNode,
    length: u64,
    value: &Value,
    path: &ValuePath<'_>,
    violations: &mut ViolationList,
) {
    let value_type = TypeSet::from_value(value);
    if length < node.length_range.min {
        let expected =
            format_args!("at least {}", DisplayLength(node.length_range.min, value_type));
        violations.add(path, "minLength", expected, DisplayLength(length, value_type));
    }
    if length > node.length_range.max {
        let expected = format_args!("at most {}", DisplayLength(node.length_range.max, value_type));
        violations.add(path, "maxLength", expected, DisplayLength(length, value_type));
    }
}

/// After sorting, equal items are neighbours. 1 and 1.0 are equal.
fn check_unique(items: &[Value], path: &ValuePath<'_>, violations: &mut ViolationList) {
    let mut sorted: Vec<&Value> = items.iter().collect();
    sorted.sort_unstable_by(|a, b| value_order::compare(a, b));
    let duplicate = sorted.windows(2).find(|pair| value_order::compare(pair[0], pair[1]).is_eq());
    if let Some(pair) = duplicate {
        violations.add(
            path,
            "uniqueItems",
            "different items",
            format_args!("{} twice", DisplayValue(pair[0])),
        );
    }
}
