//! The nodes of a compiled schema. Several subschemas of a schema can apply to the same value, because a
//! `$ref` may have sibling keywords. They are merged into one node, so exactly one node is
//! responsible for each value of a document, and a check visits each value once. Nodes refer to
//! each other by index; a recursive schema is a cycle.

use std::fmt;
use std::sync::Arc;

use super::numeric_bounds::{CountRange, NumberBound};
use super::pattern::RegexPattern;
use super::subschema::EnumValues;
use super::type_set::TypeSet;
use super::value_order::{self, SchemaNumber};
use crate::document::Value;

/// The index of a node.
pub(super) type SchemaNodeId = usize;
/// The node that accepts everything.
pub(super) const ACCEPT_ALL: SchemaNodeId = 0;
/// The node that accepts nothing.
pub(super) const REJECT_ALL: SchemaNodeId = 1;

/// The rules for a value. Each group of fields applies only to values of its type.
#[derive(Debug, Default)]
pub(super) struct SchemaNode {
    /// The types that `type` and `format` accept together.
    pub(super) types: TypeSet,
    /// The types that `type` alone accepts. String then includes binary and timestamp.
    pub(super) types_before_format: TypeSet,
    /// Whether `format` affects `types`.
    pub(super) has_format: bool,
    /// The length of strings in code points, and of binary data in bytes.
    pub(super) length_range: CountRange,
    pub(super) minimum: Option<NumberBound>,
    pub(super) maximum: Option<NumberBound>,
    pub(super) multiples_of: Vec<SchemaNumber>,
    pub(super) patterns: Vec<Arc<RegexPattern>>,
    /// Sorted lists. Each must contain the value.
    pub(super) enums: Vec<EnumValues>,
    /// The number of items in an array.
    pub(super) item_count_range: CountRange,
    pub(super) requires_unique_items: bool,
    /// The number of fields in an object.
    pub(super) field_count_range: CountRange,
    /// One entry per `anyOf` or `oneOf`, with a node for each of its schemas.
    pub(super) unions: Vec<SchemaUnion>,
    /// Nodes that must refuse the value.
    pub(super) not_nodes: Vec<SchemaNodeId>,
    /// The named fields, in canonical order.
    pub(super) property_edges: Vec<PropertyEdge>,
    /// The edges of required fields.
    pub(super) required_edge_indexes: Vec<usize>,
    /// The edges of fields with a default.
    pub(super) default_edge_indexes: Vec<usize>,
    /// The node for fields without an edge.
    pub(super) additional_properties_node: SchemaNodeId,
    /// Additional nodes for fields without an edge, selected by patterns.
    pub(super) pattern_properties: Vec<PatternProperties>,
    /// The node for the names of all fields, as strings.
    pub(super) property_names_node: SchemaNodeId,
    /// The nodes for the first items of an array.
    pub(super) prefix_item_nodes: Vec<SchemaNodeId>,
    /// The node for all other items of an array.
    pub(super) items_node: SchemaNodeId,
    /// Whether this node or any node below it has a default.
    pub(super) has_defaults: bool,
}

/// The schemas of one `anyOf` or `oneOf`.
#[derive(Clone, Debug)]
pub(super) struct SchemaUnion {
    /// The keyword.
    pub(super) keyword: &'static str,
    pub(super) nodes: Vec<SchemaNodeId>,
}

/// The `patternProperties` of one subschema, with its `additionalProperties`.
#[derive(Clone, Debug)]
pub(super) struct PatternProperties {
    pub(super) patterns: Vec<(Arc<RegexPattern>, SchemaNodeId)>,
    /// The node for fields that match no pattern.
    pub(super) additional_properties_node: SchemaNodeId,
}

/// A named field of an object.
#[derive(Debug)]
pub(super) struct PropertyEdge {
    pub(super) name: Arc<str>,
    /// The node for the field's value.
    pub(super) node: SchemaNodeId,
    pub(super) is_required: bool,
    /// The keyword to report if `node` is [`REJECT_ALL`].
    pub(super) reject_keyword: &'static str,
    pub(super) default: Option<DefaultValue>,
}

/// A default that includes the defaults of its own fields.
#[derive(Clone, Debug)]
pub(super) struct DefaultValue {
    pub(super) value: Arc<Value>,
    /// The minimum length of its encoding.
    pub(super) bytes_min: usize,
    /// The number of levels of arrays and objects.
    pub(super) nesting_depth: usize,
}

impl SchemaNode {
    /// A node that accepts all values of `types`.
    pub(super) fn with_types(types: TypeSet) -> SchemaNode {
        SchemaNode { types, types_before_format: types, ..SchemaNode::default() }
    }

    /// The predefined nodes [`ACCEPT_ALL`] and [`REJECT_ALL`].
    pub(super) fn predefined() -> Vec<SchemaNode> {
        vec![SchemaNode::with_types(TypeSet::ALL), SchemaNode::with_types(TypeSet::NONE)]
    }

    /// The violated keyword for a value whose type `value_type` is not in `types`.
    pub(super) fn violated_type_keyword(&self, value_type: TypeSet) -> &'static str {
        if self.has_format && self.types_before_format.intersects(value_type) {
            "format"
        } else {
            "type"
        }
    }

    /// The nodes for the field `name`, each with the keyword to report if it is [`REJECT_ALL`]. There
    /// is one if an edge has the name; otherwise patterns can add more.
    pub(super) fn field_nodes(&self, name: &str) -> Vec<(SchemaNodeId, &'static str)> {
        let edge_index = self
            .property_edges
            .binary_search_by(|edge| value_order::compare_names(&edge.name, name));
        match edge_index {
            Ok(index) => {
                vec![(self.property_edges[index].node, self.property_edges[index].reject_keyword)]
            }
            Err(_) => {
                let mut children = vec![(self.additional_properties_node, "additionalProperties")];
                self.pattern_properties
                    .iter()
                    .for_each(|group| children.extend(group.field_nodes(name)));
                children
            }
        }
    }

    /// The node for the item at `index` of an array.
    pub(super) fn item_node(&self, index: usize) -> SchemaNodeId {
        self.prefix_item_nodes.get(index).copied().unwrap_or(self.items_node)
    }

    /// All nodes for fields and items.
    pub(super) fn child_nodes(&self) -> impl Iterator<Item = SchemaNodeId> {
        let patterned = self.pattern_properties.iter().flat_map(|group| {
            group.patterns.iter().map(|(_, node)| *node).chain([group.additional_properties_node])
        });
        let edges = self.property_edges.iter().map(|edge| edge.node);
        let items = self
            .prefix_item_nodes
            .iter()
            .copied()
            .chain([self.additional_properties_node, self.items_node]);
        edges.chain(patterned).chain(items)
    }

    /// Whether the node accepts every string.
    pub(super) fn accepts_all_text(&self) -> bool {
        self.types.intersects(TypeSet::STRING) && self.checks_only_types()
    }

    /// Whether the node has no rules except for types.
    pub(super) fn checks_only_types(&self) -> bool {
        let has_no_string_rules = self.length_range == CountRange::ANY && self.patterns.is_empty();
        let has_no_number_rules =
            self.minimum.is_none() && self.maximum.is_none() && self.multiples_of.is_empty();
        let has_no_count_rules =
            self.item_count_range == CountRange::ANY && self.field_count_range == CountRange::ANY;
        let has_no_other_rules =
            self.enums.is_empty() && self.unions.is_empty() && self.not_nodes.is_empty();
        let children_accept_all =
            self.child_nodes().chain([self.property_names_node]).all(|node| node == ACCEPT_ALL);
        has_no_string_rules
            && has_no_number_rules
            && has_no_count_rules
            && has_no_other_rules
            && !self.requires_unique_items
            && children_accept_all
            && self.required_edge_indexes.is_empty()
    }
}

impl PatternProperties {
    /// The nodes for the field `name`, as in [`SchemaNode::field_nodes`].
    pub(super) fn field_nodes(&self, name: &str) -> Vec<(SchemaNodeId, &'static str)> {
        let matching = self.patterns.iter().filter(|(pattern, _)| pattern.is_found_in(name));
        let mut nodes: Vec<_> = matching.map(|(_, node)| (*node, "patternProperties")).collect();
        if nodes.is_empty() {
            nodes.push((self.additional_properties_node, "additionalProperties"));
        }
        nodes
    }
}

/// Finds the edges of an object's fields in canonical order. Each search starts where the previous
/// one ended.
pub(super) struct PropertyEdgeCursor<'n>(&'n [PropertyEdge]);

impl<'n> PropertyEdgeCursor<'n> {
    pub(super) fn new(node: &'n SchemaNode) -> Self {
        PropertyEdgeCursor(&node.property_edges)
    }

    /// The edge of the field `name`. Names must be passed in ascending order.
    pub(super) fn find(&mut self, name: &str) -> Option<&'n PropertyEdge> {
        let order = value_order::compare_names(&self.0.first()?.name, name);
        if order.is_lt() {
            let is_before =
                |edge: &PropertyEdge| value_order::compare_names(&edge.name, name).is_lt();
            self.0 = &self.0[self.0.partition_point(is_before)..];
        }
        let (edge, rest) = self.0.split_first()?;
        if *edge.name != *name {
            return None;
        }
        self.0 = rest;
        Some(edge)
    }
}

/// A length with its unit, for messages.
pub(super) struct DisplayLength(pub(super) u64, pub(super) TypeSet);

impl fmt::Display for DisplayLength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = if self.1 == TypeSet::BINARY { "byte" } else { "character" };
        write!(f, "{} {unit}{}", self.0, if self.0 == 1 { "" } else { "s" })
    }
}
