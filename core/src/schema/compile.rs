//! Compiles subschemas into nodes. This is the subset construction (Rabin and Scott, "Finite automata
//! and their decision problems", 1959), with keywords instead of letters: each set of subschemas that
//! can apply to one value together becomes one node. The number of sets can grow exponentially if a
//! `$ref` and `properties` are in the same schema, so the work is counted, and schemas beyond the
//! limit are refused.

use std::collections::HashMap;
use std::sync::Arc;

use super::bound::NumberBound;
use super::node::{
    ACCEPT_ALL, PatternProperties, PropertyEdge, REJECT_ALL, SchemaNode, SchemaNodeId, SchemaUnion,
};
use super::order;
use super::subschema::{Subschema, SubschemaId};
use super::type_set::TypeSet;
use crate::error::{Result, check_limit};
use crate::limits::SCHEMA_NODES_MAX;
use crate::sorting::ColdSort;

/// The nodes of a schema.
pub(super) struct CompiledNodes {
    pub(super) list: Vec<SchemaNode>,
    /// The root node.
    pub(super) root: SchemaNodeId,
    /// For each subschema with a default, the node that is created from this subschema only.
    pub(super) default_nodes: Vec<(SubschemaId, SchemaNodeId)>,
    /// The edges that have a default.
    pub(super) default_edges: Vec<DefaultEdge>,
}

/// A field with a default.
pub(super) struct DefaultEdge {
    pub(super) node: SchemaNodeId,
    /// The index of the field among the edges of `node`.
    pub(super) edge: usize,
    /// The subschema that contains the default.
    pub(super) subschema: SubschemaId,
}

/// Creates the nodes of `subschemas`. References must be resolved.
pub(super) fn compile(subschemas: &[Subschema<'_>]) -> Result<CompiledNodes> {
    let mut compiler = Compiler {
        subschemas,
        last_visit: vec![0; subschemas.len()],
        visit_number: 0,
        node_by_set: HashMap::new(),
        sets: vec![Arc::new([]), Arc::new([])],
        nodes: SchemaNode::predefined(),
        default_edges: Vec::new(),
        work: 0,
    };
    let root = compiler.intern_node(&[0])?;
    let mut default_nodes = Vec::new();
    for (at, _) in
        subschemas.iter().enumerate().filter(|(_, subschema)| subschema.default.is_some())
    {
        default_nodes.push((at, compiler.intern_node(&[at])?));
    }
    let mut next = REJECT_ALL + 1;
    while next < compiler.nodes.len() {
        compiler.connect_children(next)?;
        next += 1;
    }
    simplify_unions(&mut compiler.nodes);
    mark_defaults(&mut compiler.nodes);
    Ok(CompiledNodes {
        list: compiler.nodes,
        root,
        default_nodes,
        default_edges: compiler.default_edges,
    })
}

struct Compiler<'p, 's> {
    subschemas: &'p [Subschema<'s>],
    /// For each subschema, the `visit_number` of the last traversal that has reached it.
    last_visit: Vec<u64>,
    visit_number: u64,
    node_by_set: HashMap<Arc<[SubschemaId]>, SchemaNodeId>,
    /// The subschemas from which each node was created.
    sets: Vec<Arc<[SubschemaId]>>,
    nodes: Vec<SchemaNode>,
    default_edges: Vec<DefaultEdge>,
    work: usize,
}

impl Compiler<'_, '_> {
    fn charge_work(&mut self, work: usize) -> Result<()> {
        self.work = self.work.saturating_add(work);
        check_limit(
            "the size of a schema, counted in schemas that apply to a value together,",
            self.work,
            SCHEMA_NODES_MAX,
        )
    }

    /// The node for the subschemas `starts` and all subschemas that they refer to. Subschemas without any rule are
    /// omitted. The order of the others is kept, because the nearest default is used.
    fn intern_node(&mut self, starts: &[SubschemaId]) -> Result<SchemaNodeId> {
        self.visit_number += 1;
        let mut set = Vec::new();
        let mut stack: Vec<SubschemaId> = starts.iter().rev().copied().collect();
        while let Some(at) = stack.pop() {
            let subschema = &self.subschemas[at];
            if subschema.rejects_all {
                return Ok(REJECT_ALL);
            }
            if self.last_visit[at] == self.visit_number {
                continue;
            }
            self.last_visit[at] = self.visit_number;
            if !subschema.has_no_rules() {
                set.push(at);
            }
            let before = stack.len();
            stack.extend(subschema.conjuncts().rev());
            self.charge_work(stack.len() - before)?;
        }
        if set.is_empty() {
            return Ok(ACCEPT_ALL);
        }
        if let Some(node) = self.node_by_set.get(set.as_slice()) {
            return Ok(*node);
        }
        self.charge_work(set.len())?;
        let set: Arc<[SubschemaId]> = set.into();
        let node = self.nodes.len();
        self.nodes.push(merge(set.iter().map(|at| &self.subschemas[*at])));
        self.node_by_set.insert(set.clone(), node);
        self.sets.push(set);
        Ok(node)
    }

    /// Finds the nodes for fields and items of the values for which `node` is responsible.
    fn connect_children(&mut self, node: SchemaNodeId) -> Result<()> {
        let set = self.sets[node].clone();
        let subschemas = self.subschemas;
        let mut names: Vec<&Arc<str>> = set
            .iter()
            .map(|at| &subschemas[*at])
            .flat_map(|subschema| {
                subschema.properties.iter().map(|(name, _)| name).chain(&subschema.required)
            })
            .collect();
        names.cold_sort_by(|a, b| order::compare_names(a, b));
        names.dedup();
        self.charge_work(names.len() * set.len())?;
        for name in names {
            let edge = self.build_edge(node, &set, name)?;
            self.nodes[node].edges.push(edge);
        }
        let unpatterned = set.iter().filter(|at| subschemas[**at].pattern_properties.is_empty());
        let additional: Vec<SubschemaId> =
            unpatterned.filter_map(|at| subschemas[*at].additional).collect();
        let items: Vec<SubschemaId> = set.iter().filter_map(|at| subschemas[*at].items).collect();
        let names: Vec<SubschemaId> =
            set.iter().filter_map(|at| subschemas[*at].property_names).collect();
        let additional = self.intern_node(&additional)?;
        let items = self.intern_node(&items)?;
        let names = self.intern_node(&names)?;
        let prefix = self.prefix_nodes(&set)?;
        let mut patterned = Vec::new();
        let mut unions = Vec::new();
        let mut not = Vec::new();
        for subschema in set.iter().map(|at| &subschemas[*at]) {
            if !subschema.pattern_properties.is_empty() {
                let patterns = subschema.pattern_properties.iter();
                let patterns = patterns.map(|(pattern, at)| {
                    self.intern_node(&[*at]).map(|node| (pattern.clone(), node))
                });
                let patterns = patterns.collect::<Result<Vec<_>>>()?;
                let additional = self.intern_node(subschema.additional.as_slice())?;
                patterned.push(PatternProperties { patterns, additional });
            }
            for (rule, members) in [("anyOf", &subschema.any_of), ("oneOf", &subschema.one_of)] {
                if !members.is_empty() {
                    let nodes = members.iter().map(|at| self.intern_node(&[*at]));
                    unions.push(SchemaUnion { rule, nodes: nodes.collect::<Result<_>>()? });
                }
            }
            if let Some(at) = subschema.not {
                not.push(self.intern_node(&[at])?);
            }
            self.charge_work(
                subschema.pattern_properties.len()
                    + subschema.any_of.len()
                    + subschema.one_of.len(),
            )?;
        }
        let compiled = &mut self.nodes[node];
        compiled.additional = additional;
        compiled.items = items;
        compiled.property_names = names;
        compiled.prefix_items = prefix;
        compiled.pattern_properties = patterned;
        compiled.unions = unions;
        compiled.not = not;
        let edges = compiled.edges.iter().enumerate();
        compiled.required = edges.filter(|(_, edge)| edge.required).map(|(at, _)| at).collect();
        Ok(())
    }

    /// The nodes of the first items, up to the length of the longest `prefixItems`.
    fn prefix_nodes(&mut self, set: &[SubschemaId]) -> Result<Vec<SchemaNodeId>> {
        let subschemas = self.subschemas;
        let length = set.iter().map(|at| subschemas[*at].prefix_items.len()).max().unwrap_or(0);
        self.charge_work(length.saturating_mul(set.len()))?;
        let at_index = |index: usize| {
            let subschema = |at: &SubschemaId| {
                subschemas[*at].prefix_items.get(index).copied().or(subschemas[*at].items)
            };
            set.iter().filter_map(subschema).collect::<Vec<SubschemaId>>()
        };
        (0..length).map(|index| self.intern_node(&at_index(index))).collect()
    }

    /// A subschema and all subschemas that apply together with it, in order.
    fn conjunct_closure(&mut self, subschema: SubschemaId) -> Result<Vec<SubschemaId>> {
        self.visit_number += 1;
        let mut closure = Vec::new();
        let mut stack = vec![subschema];
        while let Some(at) = stack.pop() {
            if self.last_visit[at] != self.visit_number {
                self.last_visit[at] = self.visit_number;
                closure.push(at);
                stack.extend(self.subschemas[at].conjuncts().rev());
            }
        }
        self.charge_work(closure.len() - 1)?;
        Ok(closure)
    }

    fn build_edge(
        &mut self,
        node: SchemaNodeId,
        set: &[SubschemaId],
        name: &Arc<str>,
    ) -> Result<PropertyEdge> {
        let subschemas = self.subschemas;
        let children: Vec<(SubschemaId, &'static str)> =
            set.iter().flat_map(|at| subschemas[*at].children(name)).collect();
        let mut refused_by = "additionalProperties";
        let mut default = None;
        for (subschema, rule) in &children {
            let conjuncts = self.conjunct_closure(*subschema)?;
            if *rule != "additionalProperties"
                && conjuncts.iter().any(|at| subschemas[*at].rejects_all)
            {
                refused_by = *rule;
            }
            // The default of the subschema itself, or of the first subschema that applies together with it:
            // the nearest is used.
            if *rule == "properties" && default.is_none() {
                default = conjuncts.into_iter().find(|at| subschemas[*at].default.is_some());
            }
        }
        if let Some(subschema) = default {
            let edge = self.nodes[node].edges.len();
            self.nodes[node].defaults.push(edge);
            self.default_edges.push(DefaultEdge { node, edge, subschema });
        }
        let starts: Vec<SubschemaId> = children.iter().map(|(subschema, _)| *subschema).collect();
        let by_order = |other: &Arc<str>| order::compare_names(other, name);
        Ok(PropertyEdge {
            name: name.clone(),
            node: self.intern_node(&starts)?,
            required: set
                .iter()
                .any(|at| subschemas[*at].required.binary_search_by(by_order).is_ok()),
            refused_by,
            default: None,
        })
    }
}

/// Combines the rules of all `subschemas` for a value, without its fields and items.
fn merge<'p, 's: 'p>(subschemas: impl Iterator<Item = &'p Subschema<'s>>) -> SchemaNode {
    let mut node = SchemaNode::with_types(TypeSet::ALL);
    for subschema in subschemas {
        node.types = node.types.and(subschema.types);
        node.declared_types = node.declared_types.and(subschema.declared_types);
        node.has_format |= subschema.has_format;
        node.length = node.length.intersect(subschema.length);
        node.minimum = NumberBound::stricter_minimum(node.minimum, subschema.minimum);
        node.maximum = NumberBound::stricter_maximum(node.maximum, subschema.maximum);
        node.multiples_of.extend(subschema.multiple_of);
        node.item_count = node.item_count.intersect(subschema.item_count);
        node.field_count = node.field_count.intersect(subschema.field_count);
        node.unique_items |= subschema.unique_items;
        if let Some(pattern) = &subschema.pattern
            && !node.patterns.iter().any(|other| Arc::ptr_eq(other, pattern))
        {
            node.patterns.push(pattern.clone());
        }
        node.enums.extend(subschema.enums.clone());
    }
    node
}

/// Combines the types that the schemas of a union accept, and adds them to the node, so that a
/// value of another type violates `type`. A union without any other rule is removed: `anyOf` of
/// string and null is equivalent to `"type": ["string", "null"]`.
fn simplify_unions(nodes: &mut [SchemaNode]) {
    // The nodes of a union can have unions themselves. References that stay at the same value have
    // no cycles and are limited in number, so the innermost unions can be processed first.
    let mut done = vec![false; nodes.len()];
    for start in 0..nodes.len() {
        let mut stack = vec![start];
        while let Some(at) = stack.last().copied() {
            let members = nodes[at].unions.iter().flat_map(|union| &union.nodes).copied();
            let unfinished: Vec<SchemaNodeId> = members.filter(|node| !done[*node]).collect();
            if !done[at] && !unfinished.is_empty() {
                stack.extend(unfinished);
                continue;
            }
            stack.pop();
            if !std::mem::replace(&mut done[at], true) {
                simplify_node_unions(nodes, at);
            }
        }
    }
    // Names are always strings, so the check is unnecessary if all strings are accepted.
    for at in 0..nodes.len() {
        if nodes[nodes[at].property_names].accepts_all_text() {
            nodes[at].property_names = ACCEPT_ALL;
        }
    }
}

fn simplify_node_unions(nodes: &mut [SchemaNode], at: SchemaNodeId) {
    let mut unions = std::mem::take(&mut nodes[at].unions);
    unions.retain(|union| {
        let mut types = TypeSet::NONE;
        let mut declared_types = TypeSet::NONE;
        let mut has_format = false;
        let mut is_plain = true;
        let mut overlaps = false;
        for node in union.nodes.iter().map(|node| &nodes[*node]) {
            overlaps |= types.intersects(node.types);
            types = types.or(node.types);
            declared_types = declared_types.or(node.declared_types);
            has_format |= node.has_format;
            is_plain &= node.checks_only_types();
        }
        let parent = &mut nodes[at];
        parent.types = parent.types.and(types);
        parent.declared_types = parent.declared_types.and(declared_types);
        parent.has_format |= has_format;
        !is_plain || (overlaps && union.rule == "oneOf")
    });
    nodes[at].unions = unions;
}

/// Marks all nodes below which a default can be filled in: those with defaults, and all nodes that
/// lead to them.
fn mark_defaults(nodes: &mut [SchemaNode]) {
    let mut parents: Vec<Vec<SchemaNodeId>> = vec![Vec::new(); nodes.len()];
    for (at, node) in nodes.iter().enumerate() {
        for child in node.child_nodes() {
            if child > REJECT_ALL {
                parents[child].push(at);
            }
        }
    }
    let with_defaults = nodes.iter().enumerate().filter(|(_, node)| !node.defaults.is_empty());
    let mut queue: Vec<SchemaNodeId> = with_defaults.map(|(at, _)| at).collect();
    while let Some(at) = queue.pop() {
        if !nodes[at].has_defaults {
            nodes[at].has_defaults = true;
            queue.append(&mut parents[at]);
        }
    }
}
