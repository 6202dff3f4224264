//! Compiles subschemas into nodes. This is the subset construction (Rabin and Scott, "Finite automata
//! and their decision problems", 1959), with keywords instead of letters: each set of subschemas that
//! can apply to one value together becomes one node. The number of sets can grow exponentially if a
//! `$ref` and `properties` are in the same schema, so the work is counted, and schemas beyond the
//! limit are refused.

use std::collections::HashMap;
use std::sync::Arc;

use super::bound::Bound;
use super::kinds::Kinds;
use super::node::{ANYTHING, Edge, NOTHING, Node, NodeId, Patterned, Union};
use super::order;
use super::part::{Part, PartId};
use crate::error::{Result, check_limit};
use crate::limits::SCHEMA_NODES_MAX;
use crate::sorting::ColdSort;

/// The nodes of a schema.
pub(super) struct Nodes {
    pub(super) list: Vec<Node>,
    /// The root node.
    pub(super) root: NodeId,
    /// For each subschema with a default, the node that is created from this subschema only.
    pub(super) of_defaults: Vec<(PartId, NodeId)>,
    /// The edges that have a default.
    pub(super) filled_from: Vec<DefaultEdge>,
}

/// A field with a default.
pub(super) struct DefaultEdge {
    pub(super) node: NodeId,
    /// The index of the field among the edges of `node`.
    pub(super) edge: usize,
    /// The subschema that contains the default.
    pub(super) part: PartId,
}

/// Creates the nodes of `parts`. References must be resolved.
pub(super) fn compile(parts: &[Part<'_>]) -> Result<Nodes> {
    let mut maker = Maker {
        parts,
        marks: vec![0; parts.len()],
        mark: 0,
        index: HashMap::new(),
        sets: vec![Arc::new([]), Arc::new([])],
        nodes: Node::constants(),
        filled_from: Vec::new(),
        work: 0,
    };
    let root = maker.node_of(&[0])?;
    let mut of_defaults = Vec::new();
    for (at, _) in parts.iter().enumerate().filter(|(_, part)| part.default.is_some()) {
        of_defaults.push((at, maker.node_of(&[at])?));
    }
    let mut next = NOTHING + 1;
    while next < maker.nodes.len() {
        maker.connect(next)?;
        next += 1;
    }
    unite(&mut maker.nodes);
    mark_filling(&mut maker.nodes);
    Ok(Nodes { list: maker.nodes, root, of_defaults, filled_from: maker.filled_from })
}

struct Maker<'p, 's> {
    parts: &'p [Part<'s>],
    /// For each subschema, the `visit_number` of the last traversal that has reached it.
    marks: Vec<u64>,
    mark: u64,
    index: HashMap<Arc<[PartId]>, NodeId>,
    /// The subschemas from which each node was created.
    sets: Vec<Arc<[PartId]>>,
    nodes: Vec<Node>,
    filled_from: Vec<DefaultEdge>,
    work: usize,
}

impl Maker<'_, '_> {
    fn spend(&mut self, work: usize) -> Result<()> {
        self.work = self.work.saturating_add(work);
        check_limit(
            "the size of a schema, counted in schemas that apply to a value together,",
            self.work,
            SCHEMA_NODES_MAX,
        )
    }

    /// The node for the subschemas `starts` and all subschemas that they refer to. Subschemas without any rule are
    /// omitted. The order of the others is kept, because the nearest default is used.
    fn node_of(&mut self, starts: &[PartId]) -> Result<NodeId> {
        self.mark += 1;
        let mut set = Vec::new();
        let mut waiting: Vec<PartId> = starts.iter().rev().copied().collect();
        while let Some(at) = waiting.pop() {
            let part = &self.parts[at];
            if part.never {
                return Ok(NOTHING);
            }
            if self.marks[at] == self.mark {
                continue;
            }
            self.marks[at] = self.mark;
            if !part.is_blank() {
                set.push(at);
            }
            let before = waiting.len();
            waiting.extend(part.together().rev());
            self.spend(waiting.len() - before)?;
        }
        if set.is_empty() {
            return Ok(ANYTHING);
        }
        if let Some(node) = self.index.get(set.as_slice()) {
            return Ok(*node);
        }
        self.spend(set.len())?;
        let set: Arc<[PartId]> = set.into();
        let node = self.nodes.len();
        self.nodes.push(merge(set.iter().map(|at| &self.parts[*at])));
        self.index.insert(set.clone(), node);
        self.sets.push(set);
        Ok(node)
    }

    /// Finds the nodes for fields and items of the values for which `node` is responsible.
    fn connect(&mut self, node: NodeId) -> Result<()> {
        let set = self.sets[node].clone();
        let parts = self.parts;
        let mut names: Vec<&Arc<str>> = set
            .iter()
            .map(|at| &parts[*at])
            .flat_map(|part| part.properties.iter().map(|(name, _)| name).chain(&part.required))
            .collect();
        names.cold_sort_by(|a, b| order::compare_names(a, b));
        names.dedup();
        self.spend(names.len() * set.len())?;
        for name in names {
            let edge = self.edge(node, &set, name)?;
            self.nodes[node].edges.push(edge);
        }
        let free = set.iter().filter(|at| parts[**at].patterned.is_empty());
        let additional: Vec<PartId> = free.filter_map(|at| parts[*at].additional).collect();
        let items: Vec<PartId> = set.iter().filter_map(|at| parts[*at].items).collect();
        let names: Vec<PartId> = set.iter().filter_map(|at| parts[*at].names).collect();
        let additional = self.node_of(&additional)?;
        let items = self.node_of(&items)?;
        let names = self.node_of(&names)?;
        let prefix = self.prefix(&set)?;
        let mut patterned = Vec::new();
        let mut unions = Vec::new();
        let mut not = Vec::new();
        for part in set.iter().map(|at| &parts[*at]) {
            if !part.patterned.is_empty() {
                let patterns = part.patterned.iter();
                let patterns = patterns
                    .map(|(pattern, at)| self.node_of(&[*at]).map(|node| (pattern.clone(), node)));
                let patterns = patterns.collect::<Result<Vec<_>>>()?;
                let additional = self.node_of(part.additional.as_slice())?;
                patterned.push(Patterned { patterns, additional });
            }
            for (rule, united) in [("anyOf", &part.any_of), ("oneOf", &part.one_of)] {
                if !united.is_empty() {
                    let nodes = united.iter().map(|at| self.node_of(&[*at]));
                    unions.push(Union { rule, nodes: nodes.collect::<Result<_>>()? });
                }
            }
            if let Some(at) = part.not {
                not.push(self.node_of(&[at])?);
            }
            self.spend(part.patterned.len() + part.any_of.len() + part.one_of.len())?;
        }
        let made = &mut self.nodes[node];
        made.additional = additional;
        made.items = items;
        made.names = names;
        made.prefix = prefix;
        made.patterned = patterned;
        made.unions = unions;
        made.not = not;
        let edges = made.edges.iter().enumerate();
        made.required = edges.filter(|(_, edge)| edge.required).map(|(at, _)| at).collect();
        Ok(())
    }

    /// The nodes of the first items, up to the length of the longest `prefixItems`.
    fn prefix(&mut self, set: &[PartId]) -> Result<Vec<NodeId>> {
        let parts = self.parts;
        let length = set.iter().map(|at| parts[*at].prefix.len()).max().unwrap_or(0);
        self.spend(length.saturating_mul(set.len()))?;
        let at_index = |index: usize| {
            let part = |at: &PartId| parts[*at].prefix.get(index).copied().or(parts[*at].items);
            set.iter().filter_map(part).collect::<Vec<PartId>>()
        };
        (0..length).map(|index| self.node_of(&at_index(index))).collect()
    }

    /// A subschema and all subschemas that apply together with it, in order.
    fn with_others(&mut self, part: PartId) -> Result<Vec<PartId>> {
        self.mark += 1;
        let mut found = Vec::new();
        let mut waiting = vec![part];
        while let Some(at) = waiting.pop() {
            if self.marks[at] != self.mark {
                self.marks[at] = self.mark;
                found.push(at);
                waiting.extend(self.parts[at].together().rev());
            }
        }
        self.spend(found.len() - 1)?;
        Ok(found)
    }

    fn edge(&mut self, node: NodeId, set: &[PartId], name: &Arc<str>) -> Result<Edge> {
        let parts = self.parts;
        let children: Vec<(PartId, &'static str)> =
            set.iter().flat_map(|at| parts[*at].children(name)).collect();
        let mut refused_by = "additionalProperties";
        let mut default = None;
        for (part, rule) in &children {
            let together = self.with_others(*part)?;
            if *rule != "additionalProperties" && together.iter().any(|at| parts[*at].never) {
                refused_by = *rule;
            }
            // The default of the subschema itself, or of the first subschema that applies together with it:
            // the nearest is used.
            if *rule == "properties" && default.is_none() {
                default = together.into_iter().find(|at| parts[*at].default.is_some());
            }
        }
        if let Some(part) = default {
            let edge = self.nodes[node].edges.len();
            self.nodes[node].defaults.push(edge);
            self.filled_from.push(DefaultEdge { node, edge, part });
        }
        let starts: Vec<PartId> = children.iter().map(|(part, _)| *part).collect();
        let by_order = |other: &Arc<str>| order::compare_names(other, name);
        Ok(Edge {
            name: name.clone(),
            node: self.node_of(&starts)?,
            required: set.iter().any(|at| parts[*at].required.binary_search_by(by_order).is_ok()),
            refused_by,
            default: None,
        })
    }
}

/// Combines the rules of all `parts` for a value, without its fields and items.
fn merge<'p, 's: 'p>(parts: impl Iterator<Item = &'p Part<'s>>) -> Node {
    let mut node = Node::of(Kinds::ALL);
    for part in parts {
        node.kinds = node.kinds.and(part.kinds);
        node.typed = node.typed.and(part.typed);
        node.formatted |= part.formatted;
        node.length = node.length.and(part.length);
        node.minimum = Bound::higher(node.minimum, part.minimum);
        node.maximum = Bound::lower(node.maximum, part.maximum);
        node.multiples_of.extend(part.multiple_of);
        node.item_count = node.item_count.and(part.item_count);
        node.field_count = node.field_count.and(part.field_count);
        node.unique |= part.unique;
        if let Some(pattern) = &part.pattern
            && !node.patterns.iter().any(|other| Arc::ptr_eq(other, pattern))
        {
            node.patterns.push(pattern.clone());
        }
        node.choices.extend(part.choices.clone());
    }
    node
}

/// Combines the types that the schemas of a union accept, and adds them to the node, so that a
/// value of another type violates `type`. A union without any other rule is removed: `anyOf` of
/// string and null is equivalent to `"type": ["string", "null"]`.
fn unite(nodes: &mut [Node]) {
    // The nodes of a union can have unions themselves. References that stay at the same value have
    // no cycles and are limited in number, so the innermost unions can be processed first.
    let mut done = vec![false; nodes.len()];
    for start in 0..nodes.len() {
        let mut waiting = vec![start];
        while let Some(at) = waiting.last().copied() {
            let below = nodes[at].unions.iter().flat_map(|union| &union.nodes).copied();
            let open: Vec<NodeId> = below.filter(|node| !done[*node]).collect();
            if !done[at] && !open.is_empty() {
                waiting.extend(open);
                continue;
            }
            waiting.pop();
            if !std::mem::replace(&mut done[at], true) {
                unite_node(nodes, at);
            }
        }
    }
    // Names are always strings, so the check is unnecessary if all strings are accepted.
    for at in 0..nodes.len() {
        if nodes[nodes[at].names].accepts_all_text() {
            nodes[at].names = ANYTHING;
        }
    }
}

fn unite_node(nodes: &mut [Node], at: NodeId) {
    let mut unions = std::mem::take(&mut nodes[at].unions);
    unions.retain(|union| {
        let mut kinds = Kinds::NONE;
        let mut typed = Kinds::NONE;
        let mut formatted = false;
        let mut is_plain = true;
        let mut overlaps = false;
        for node in union.nodes.iter().map(|node| &nodes[*node]) {
            overlaps |= kinds.meets(node.kinds);
            kinds = kinds.or(node.kinds);
            typed = typed.or(node.typed);
            formatted |= node.formatted;
            is_plain &= node.refuses_kinds_alone();
        }
        let own = &mut nodes[at];
        own.kinds = own.kinds.and(kinds);
        own.typed = own.typed.and(typed);
        own.formatted |= formatted;
        !is_plain || (overlaps && union.rule == "oneOf")
    });
    nodes[at].unions = unions;
}

/// Marks all nodes below which a default can be filled in: those with defaults, and all nodes that
/// lead to them.
fn mark_filling(nodes: &mut [Node]) {
    let mut parents: Vec<Vec<NodeId>> = vec![Vec::new(); nodes.len()];
    for (at, node) in nodes.iter().enumerate() {
        for child in node.below() {
            if child > NOTHING {
                parents[child].push(at);
            }
        }
    }
    let filling = nodes.iter().enumerate().filter(|(_, node)| !node.defaults.is_empty());
    let mut queue: Vec<NodeId> = filling.map(|(at, _)| at).collect();
    while let Some(at) = queue.pop() {
        if !nodes[at].fills {
            nodes[at].fills = true;
            queue.append(&mut parents[at]);
        }
    }
}
