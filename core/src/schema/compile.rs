//! Compiles subschemas into nodes. This is the subset construction (Rabin and Scott, "Finite automata
//! and their decision problems", 1959), with keywords instead of letters: each set of subschemas that
//! can apply to one value together becomes one node. The number of sets can grow exponentially if a
//! `$ref` and `properties` are in the same schema, so the work is counted, and schemas beyond the
//! limit are refused.

use std::collections::HashMap;
use std::sync::Arc;

use super::node::{
    ACCEPT_ALL, PatternProperties, PropertyEdge, REJECT_ALL, SchemaNode, SchemaNodeId, SchemaUnion,
};
use super::numeric_bounds::NumberBound;
use super::subschema::{Subschema, SubschemaId};
use super::type_set::TypeSet;
use super::value_order;
use crate::error::{Result, check_limit};
use crate::limits::SCHEMA_NODES_MAX;
use crate::sorting::SizeOptimizedSort;

/// The nodes of a schema.
pub(super) struct CompiledNodes {
    pub(super) nodes: Vec<SchemaNode>,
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
    pub(super) edge_index: usize,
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
        subschema_sets: vec![Arc::new([]), Arc::new([])],
        nodes: SchemaNode::predefined(),
        default_edges: Vec::new(),
        work_units: 0,
    };
    let root = compiler.intern_node(&[0])?;
    let mut default_nodes = Vec::new();
    for (id, _) in
        subschemas.iter().enumerate().filter(|(_, subschema)| subschema.default.is_some())
    {
        default_nodes.push((id, compiler.intern_node(&[id])?));
    }
    let mut next_node_id = REJECT_ALL + 1;
    while next_node_id < compiler.nodes.len() {
        compiler.connect_children(next_node_id)?;
        next_node_id += 1;
    }
    simplify_unions(&mut compiler.nodes);
    mark_defaults(&mut compiler.nodes);
    Ok(CompiledNodes {
        nodes: compiler.nodes,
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
    subschema_sets: Vec<Arc<[SubschemaId]>>,
    nodes: Vec<SchemaNode>,
    default_edges: Vec<DefaultEdge>,
    work_units: usize,
}

impl Compiler<'_, '_> {
    fn charge_work(&mut self, work: usize) -> Result<()> {
        self.work_units = self.work_units.saturating_add(work);
        check_limit(
            "the size of a schema, counted in schemas that apply to a value together,",
            self.work_units,
            SCHEMA_NODES_MAX,
        )
    }

    /// The node for the subschemas `start_ids` and all subschemas that they refer to. Subschemas without any rule are
    /// omitted. The order of the others is kept, because the nearest default is used.
    fn intern_node(&mut self, start_ids: &[SubschemaId]) -> Result<SchemaNodeId> {
        self.visit_number += 1;
        let mut set = Vec::new();
        let mut stack: Vec<SubschemaId> = start_ids.iter().rev().copied().collect();
        while let Some(id) = stack.pop() {
            let subschema = &self.subschemas[id];
            if subschema.rejects_all {
                return Ok(REJECT_ALL);
            }
            if self.last_visit[id] == self.visit_number {
                continue;
            }
            self.last_visit[id] = self.visit_number;
            if !subschema.has_no_rules() {
                set.push(id);
            }
            let stack_len_before = stack.len();
            stack.extend(subschema.always_applied_subschemas().rev());
            self.charge_work(stack.len() - stack_len_before)?;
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
        self.nodes.push(merge_rules(set.iter().map(|id| &self.subschemas[*id])));
        self.node_by_set.insert(set.clone(), node);
        self.subschema_sets.push(set);
        Ok(node)
    }

    /// Finds the nodes for fields and items of the values for which `node` is responsible.
    fn connect_children(&mut self, node: SchemaNodeId) -> Result<()> {
        let set = self.subschema_sets[node].clone();
        let subschemas = self.subschemas;
        let mut names: Vec<&Arc<str>> = set
            .iter()
            .map(|id| &subschemas[*id])
            .flat_map(|subschema| {
                subschema.properties.iter().map(|(name, _)| name).chain(&subschema.required)
            })
            .collect();
        names.size_optimized_sort_by(|a, b| value_order::compare_names(a, b));
        names.dedup();
        self.charge_work(names.len() * set.len())?;
        for name in names {
            let edge = self.build_edge(node, &set, name)?;
            self.nodes[node].property_edges.push(edge);
        }
        let unpatterned = set.iter().filter(|id| subschemas[**id].pattern_properties.is_empty());
        let additional: Vec<SubschemaId> =
            unpatterned.filter_map(|id| subschemas[*id].additional_properties).collect();
        let items: Vec<SubschemaId> = set.iter().filter_map(|id| subschemas[*id].items).collect();
        let property_names_subschemas: Vec<SubschemaId> =
            set.iter().filter_map(|id| subschemas[*id].property_names).collect();
        let additional = self.intern_node(&additional)?;
        let items = self.intern_node(&items)?;
        let property_names_node = self.intern_node(&property_names_subschemas)?;
        let prefix_item_nodes = self.prefix_nodes(&set)?;
        let mut pattern_properties = Vec::new();
        let mut unions = Vec::new();
        let mut not_nodes = Vec::new();
        for subschema in set.iter().map(|id| &subschemas[*id]) {
            if !subschema.pattern_properties.is_empty() {
                let patterns = subschema.pattern_properties.iter();
                let patterns = patterns.map(|(pattern, id)| {
                    self.intern_node(&[*id]).map(|node| (pattern.clone(), node))
                });
                let patterns = patterns.collect::<Result<Vec<_>>>()?;
                let additional = self.intern_node(subschema.additional_properties.as_slice())?;
                pattern_properties
                    .push(PatternProperties { patterns, additional_properties_node: additional });
            }
            for (keyword, alternatives) in
                [("anyOf", &subschema.any_of), ("oneOf", &subschema.one_of)]
            {
                if !alternatives.is_empty() {
                    let nodes = alternatives.iter().map(|id| self.intern_node(&[*id]));
                    unions.push(SchemaUnion { keyword, nodes: nodes.collect::<Result<_>>()? });
                }
            }
            if let Some(id) = subschema.not {
                not_nodes.push(self.intern_node(&[id])?);
            }
            self.charge_work(
                subschema.pattern_properties.len()
                    + subschema.any_of.len()
                    + subschema.one_of.len(),
            )?;
        }
        let compiled = &mut self.nodes[node];
        compiled.additional_properties_node = additional;
        compiled.items_node = items;
        compiled.property_names_node = property_names_node;
        compiled.prefix_item_nodes = prefix_item_nodes;
        compiled.pattern_properties = pattern_properties;
        compiled.unions = unions;
        compiled.not_nodes = not_nodes;
        let edges = compiled.property_edges.iter().enumerate();
        compiled.required_edge_indexes =
            edges.filter(|(_, edge)| edge.is_required).map(|(id, _)| id).collect();
        Ok(())
    }

    /// The nodes of the first items, up to the length of the longest `prefixItems`.
    fn prefix_nodes(&mut self, set: &[SubschemaId]) -> Result<Vec<SchemaNodeId>> {
        let subschemas = self.subschemas;
        let length = set.iter().map(|id| subschemas[*id].prefix_items.len()).max().unwrap_or(0);
        self.charge_work(length.saturating_mul(set.len()))?;
        let subschemas_at_index = |index: usize| {
            let subschema = |id: &SubschemaId| {
                subschemas[*id].prefix_items.get(index).copied().or(subschemas[*id].items)
            };
            set.iter().filter_map(subschema).collect::<Vec<SubschemaId>>()
        };
        (0..length).map(|index| self.intern_node(&subschemas_at_index(index))).collect()
    }

    /// A subschema and all subschemas that apply together with it, in order.
    fn conjunct_closure(&mut self, subschema: SubschemaId) -> Result<Vec<SubschemaId>> {
        self.visit_number += 1;
        let mut closure = Vec::new();
        let mut stack = vec![subschema];
        while let Some(id) = stack.pop() {
            if self.last_visit[id] != self.visit_number {
                self.last_visit[id] = self.visit_number;
                closure.push(id);
                stack.extend(self.subschemas[id].always_applied_subschemas().rev());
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
            set.iter().flat_map(|id| subschemas[*id].field_subschemas(name)).collect();
        let mut reject_keyword = "additionalProperties";
        let mut default = None;
        for (subschema, keyword) in &children {
            let conjuncts = self.conjunct_closure(*subschema)?;
            if *keyword != "additionalProperties"
                && conjuncts.iter().any(|id| subschemas[*id].rejects_all)
            {
                reject_keyword = *keyword;
            }
            // The default of the subschema itself, or of the first subschema that applies together with it:
            // the nearest is used.
            if *keyword == "properties" && default.is_none() {
                default = conjuncts.into_iter().find(|id| subschemas[*id].default.is_some());
            }
        }
        if let Some(subschema) = default {
            let edge = self.nodes[node].property_edges.len();
            self.nodes[node].default_edge_indexes.push(edge);
            self.default_edges.push(DefaultEdge { node, edge_index: edge, subschema });
        }
        let start_ids: Vec<SubschemaId> =
            children.iter().map(|(subschema, _)| *subschema).collect();
        let compare_with_name = |other: &Arc<str>| value_order::compare_names(other, name);
        Ok(PropertyEdge {
            name: name.clone(),
            node: self.intern_node(&start_ids)?,
            is_required: set
                .iter()
                .any(|id| subschemas[*id].required.binary_search_by(compare_with_name).is_ok()),
            reject_keyword,
            default: None,
        })
    }
}

/// Combines the rules of all `subschemas` for a value, without its fields and items.
fn merge_rules<'p, 's: 'p>(subschemas: impl Iterator<Item = &'p Subschema<'s>>) -> SchemaNode {
    let mut node = SchemaNode::with_types(TypeSet::ALL);
    for subschema in subschemas {
        node.types = node.types.intersection(subschema.types);
        node.types_before_format =
            node.types_before_format.intersection(subschema.types_before_format);
        node.has_format |= subschema.has_type_format;
        node.length_range = node.length_range.intersect(subschema.length);
        node.minimum = NumberBound::stricter_minimum(node.minimum, subschema.minimum);
        node.maximum = NumberBound::stricter_maximum(node.maximum, subschema.maximum);
        node.multiples_of.extend(subschema.multiple_of);
        node.item_count_range = node.item_count_range.intersect(subschema.item_count);
        node.field_count_range = node.field_count_range.intersect(subschema.field_count);
        node.requires_unique_items |= subschema.unique_items;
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
    let mut is_simplified = vec![false; nodes.len()];
    for start in 0..nodes.len() {
        let mut stack = vec![start];
        while let Some(node_id) = stack.last().copied() {
            let members = nodes[node_id].unions.iter().flat_map(|union| &union.nodes).copied();
            let unfinished: Vec<SchemaNodeId> =
                members.filter(|node| !is_simplified[*node]).collect();
            if !is_simplified[node_id] && !unfinished.is_empty() {
                stack.extend(unfinished);
                continue;
            }
            stack.pop();
            if !std::mem::replace(&mut is_simplified[node_id], true) {
                simplify_node_unions(nodes, node_id);
            }
        }
    }
    // Names are always strings, so the check is unnecessary if all strings are accepted.
    for node_id in 0..nodes.len() {
        if nodes[nodes[node_id].property_names_node].accepts_all_text() {
            nodes[node_id].property_names_node = ACCEPT_ALL;
        }
    }
}

fn simplify_node_unions(nodes: &mut [SchemaNode], node_id: SchemaNodeId) {
    let mut unions = std::mem::take(&mut nodes[node_id].unions);
    unions.retain(|union| {
        let mut types = TypeSet::NONE;
        let mut declared_types = TypeSet::NONE;
        let mut has_format = false;
        let mut checks_only_types = true;
        let mut overlaps = false;
        for node in union.nodes.iter().map(|node| &nodes[*node]) {
            overlaps |= types.intersects(node.types);
            types = types.union(node.types);
            declared_types = declared_types.union(node.types_before_format);
            has_format |= node.has_format;
            checks_only_types &= node.checks_only_types();
        }
        let parent = &mut nodes[node_id];
        parent.types = parent.types.intersection(types);
        parent.types_before_format = parent.types_before_format.intersection(declared_types);
        parent.has_format |= has_format;
        !checks_only_types || (overlaps && union.keyword == "oneOf")
    });
    nodes[node_id].unions = unions;
}

/// Marks all nodes below which a default can be filled in: those with defaults, and all nodes that
/// lead to them.
fn mark_defaults(nodes: &mut [SchemaNode]) {
    let mut parents: Vec<Vec<SchemaNodeId>> = vec![Vec::new(); nodes.len()];
    for (node_id, node) in nodes.iter().enumerate() {
        for child in node.child_nodes() {
            if child > REJECT_ALL {
                parents[child].push(node_id);
            }
        }
    }
    let with_defaults =
        nodes.iter().enumerate().filter(|(_, node)| !node.default_edge_indexes.is_empty());
    let mut queue: Vec<SchemaNodeId> = with_defaults.map(|(node_id, _)| node_id).collect();
    while let Some(node_id) = queue.pop() {
        if !nodes[node_id].has_defaults {
            nodes[node_id].has_defaults = true;
            queue.append(&mut parents[node_id]);
        }
    }
}
