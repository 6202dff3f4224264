//! The nodes of a compiled schema. Several subschemas of a schema can apply to the same value, because a
//! `$ref` may have sibling keywords. They are merged into one node, so exactly one node is
//! responsible for each value of a document, and a check visits each value once. Nodes refer to
//! each other by index; a recursive schema is a cycle.

use std::fmt;
use std::sync::Arc;

use super::bound::{Bound, Count};
use super::kinds::Kinds;
use super::order::{self, Number};
use super::part::Choices;
use super::pattern::Pattern;
use crate::document::Value;

/// The index of a node.
pub(super) type NodeId = usize;
/// The node that accepts everything.
pub(super) const ANYTHING: NodeId = 0;
/// The node that accepts nothing.
pub(super) const NOTHING: NodeId = 1;

/// The rules for a value. Each group of fields applies only to values of its type.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// The types that `type` and `format` accept together.
    pub(super) kinds: Kinds,
    /// The types that `type` alone accepts. String then includes binary and timestamp.
    pub(super) typed: Kinds,
    /// Whether `format` affects `kinds`.
    pub(super) formatted: bool,
    /// The length of strings in code points, and of binary data in bytes.
    pub(super) length: Count,
    pub(super) minimum: Option<Bound>,
    pub(super) maximum: Option<Bound>,
    pub(super) multiples_of: Vec<Number>,
    pub(super) patterns: Vec<Arc<Pattern>>,
    /// Sorted lists. Each must contain the value.
    pub(super) choices: Vec<Choices>,
    /// The number of items in an array.
    pub(super) item_count: Count,
    pub(super) unique: bool,
    /// The number of fields in an object.
    pub(super) field_count: Count,
    /// One entry per `anyOf` or `oneOf`, with a node for each of its schemas.
    pub(super) unions: Vec<Union>,
    /// Nodes that must refuse the value.
    pub(super) not: Vec<NodeId>,
    /// The named fields, in canonical order.
    pub(super) edges: Vec<Edge>,
    /// The edges of required fields.
    pub(super) required: Vec<usize>,
    /// The edges of fields with a default.
    pub(super) defaults: Vec<usize>,
    /// The node for fields without an edge.
    pub(super) additional: NodeId,
    /// Additional nodes for fields without an edge, selected by patterns.
    pub(super) patterned: Vec<Patterned>,
    /// The node for the names of all fields, as strings.
    pub(super) names: NodeId,
    /// The nodes for the first items of an array.
    pub(super) prefix: Vec<NodeId>,
    /// The node for all other items of an array.
    pub(super) items: NodeId,
    /// Whether this node or any node below it has a default.
    pub(super) fills: bool,
}

/// The schemas of one `anyOf` or `oneOf`.
#[derive(Clone, Debug)]
pub(super) struct Union {
    /// The keyword.
    pub(super) rule: &'static str,
    pub(super) nodes: Vec<NodeId>,
}

/// The `patternProperties` of one subschema, with its `additionalProperties`.
#[derive(Clone, Debug)]
pub(super) struct Patterned {
    pub(super) patterns: Vec<(Arc<Pattern>, NodeId)>,
    /// The node for fields that match no pattern.
    pub(super) additional: NodeId,
}

/// A named field of an object.
#[derive(Debug)]
pub(super) struct Edge {
    pub(super) name: Arc<str>,
    /// The node for the field's value.
    pub(super) node: NodeId,
    pub(super) required: bool,
    /// The keyword to report if `node` is [`NOTHING`].
    pub(super) refused_by: &'static str,
    pub(super) default: Option<Filling>,
}

/// A default that includes the defaults of its own fields.
#[derive(Clone, Debug)]
pub(super) struct Filling {
    pub(super) value: Arc<Value>,
    /// The minimum length of its encoding.
    pub(super) bytes_min: usize,
    /// The number of levels of arrays and objects.
    pub(super) height: usize,
}

impl Node {
    /// A node that accepts all values of `kinds`.
    pub(super) fn of(kinds: Kinds) -> Node {
        Node { kinds, typed: kinds, ..Node::default() }
    }

    /// The predefined nodes [`ANYTHING`] and [`NOTHING`].
    pub(super) fn constants() -> Vec<Node> {
        vec![Node::of(Kinds::ALL), Node::of(Kinds::NONE)]
    }

    /// The violated keyword for a value whose type `kind` is not in `kinds`.
    pub(super) fn kind_rule(&self, kind: Kinds) -> &'static str {
        if self.formatted && self.typed.meets(kind) { "format" } else { "type" }
    }

    /// The nodes for the field `name`, each with the keyword to report if it is [`NOTHING`]. There
    /// is one if an edge has the name; otherwise patterns can add more.
    pub(super) fn children(&self, name: &str) -> Vec<(NodeId, &'static str)> {
        let edge = self.edges.binary_search_by(|edge| order::compare_names(&edge.name, name));
        match edge {
            Ok(at) => vec![(self.edges[at].node, self.edges[at].refused_by)],
            Err(_) => {
                let mut children = vec![(self.additional, "additionalProperties")];
                self.patterned.iter().for_each(|each| children.extend(each.children(name)));
                children
            }
        }
    }

    /// The node for the item at `index` of an array.
    pub(super) fn item(&self, index: usize) -> NodeId {
        self.prefix.get(index).copied().unwrap_or(self.items)
    }

    /// All nodes for fields and items.
    pub(super) fn below(&self) -> impl Iterator<Item = NodeId> {
        let patterned = self
            .patterned
            .iter()
            .flat_map(|each| each.patterns.iter().map(|(_, node)| *node).chain([each.additional]));
        let edges = self.edges.iter().map(|edge| edge.node);
        let items = self.prefix.iter().copied().chain([self.additional, self.items]);
        edges.chain(patterned).chain(items)
    }

    /// Whether the node accepts every string.
    pub(super) fn accepts_all_text(&self) -> bool {
        self.kinds.meets(Kinds::STRING) && self.refuses_kinds_alone()
    }

    /// Whether the node has no rules except for types.
    pub(super) fn refuses_kinds_alone(&self) -> bool {
        let texts = self.length == Count::ANY && self.patterns.is_empty();
        let numbers =
            self.minimum.is_none() && self.maximum.is_none() && self.multiples_of.is_empty();
        let counts = self.item_count == Count::ANY && self.field_count == Count::ANY;
        let others = self.choices.is_empty() && self.unions.is_empty() && self.not.is_empty();
        let below = self.below().chain([self.names]).all(|node| node == ANYTHING);
        texts && numbers && counts && others && !self.unique && below && self.required.is_empty()
    }
}

impl Patterned {
    /// The nodes for the field `name`, as in [`Node::children`].
    pub(super) fn children(&self, name: &str) -> Vec<(NodeId, &'static str)> {
        let matching = self.patterns.iter().filter(|(pattern, _)| pattern.is_found_in(name));
        let mut nodes: Vec<_> = matching.map(|(_, node)| (*node, "patternProperties")).collect();
        if nodes.is_empty() {
            nodes.push((self.additional, "additionalProperties"));
        }
        nodes
    }
}

/// Finds the edges of an object's fields in canonical order. Each search starts where the previous
/// one ended.
pub(super) struct EdgeCursor<'n>(&'n [Edge]);

impl<'n> EdgeCursor<'n> {
    pub(super) fn new(node: &'n Node) -> Self {
        EdgeCursor(&node.edges)
    }

    /// The edge of the field `name`. Names must be passed in ascending order.
    pub(super) fn find(&mut self, name: &str) -> Option<&'n Edge> {
        let order = order::compare_names(&self.0.first()?.name, name);
        if order.is_lt() {
            let passed = |edge: &Edge| order::compare_names(&edge.name, name).is_lt();
            self.0 = &self.0[self.0.partition_point(passed)..];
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
pub(super) struct Length(pub(super) u64, pub(super) Kinds);

impl fmt::Display for Length {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = if self.1 == Kinds::BINARY { "byte" } else { "character" };
        write!(f, "{} {unit}{}", self.0, if self.0 == 1 { "" } else { "s" })
    }
}
