//! The defaults that one schema has and an earlier one lacks. Older records get these when they are read.

use std::collections::HashSet;

use super::Schema;
use super::node::{ACCEPT_ALL, PropertyEdge, SchemaNodeId};
use crate::document::Value;
use crate::error::{Result, check_limit};
use crate::limits::ADDED_DEFAULTS_MAX;

/// One step from a value to the values within it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// The field of an object.
    Field(String),
    /// Each item of an array.
    Items,
}

/// A walk through two schemas at once.
struct Comparison<'s> {
    older: Option<&'s Schema>,
    newer: &'s Schema,
    path: Vec<PathStep>,
    /// The pairs of nodes on the path, and those below which nothing was found. So a recursive schema is followed once.
    skipped: HashSet<(SchemaNodeId, SchemaNodeId)>,
    found: Vec<(Vec<PathStep>, Value)>,
}

impl Schema {
    /// The fields that have a default here and none in `older`, outermost first. Null is left out, because queries do not
    /// distinguish it from a missing field.
    pub fn new_defaults(&self, older: Option<&Schema>) -> Result<Vec<(Vec<PathStep>, Value)>> {
        let mut comparison = Comparison {
            older,
            newer: self,
            path: Vec::new(),
            skipped: HashSet::new(),
            found: Vec::new(),
        };
        comparison.visit(older.map_or(ACCEPT_ALL, |older| older.root), self.root)?;
        Ok(comparison.found)
    }

    /// Whether the schema names each field of `path`.
    pub fn has_field(&self, path: &[PathStep]) -> bool {
        let follow = |node: SchemaNodeId, step: &PathStep| match step {
            PathStep::Field(name) => Some(self.edge(node, name)?.node),
            PathStep::Items => Some(self.nodes[node].items_node),
        };
        path.iter().try_fold(self.root, follow).is_some()
    }

    fn edge(&self, node: SchemaNodeId, name: &str) -> Option<&PropertyEdge> {
        self.nodes[node].property_edges.iter().find(|edge| *edge.name == *name)
    }
}

impl Comparison<'_> {
    fn visit(&mut self, old_id: SchemaNodeId, new_id: SchemaNodeId) -> Result<()> {
        let (older, node) = (self.older, &self.newer.nodes[new_id]);
        if !node.has_defaults || !self.skipped.insert((old_id, new_id)) {
            return Ok(());
        }
        let found_count = self.found.len();
        for edge in &node.property_edges {
            let old_edge = older.and_then(|older| older.edge(old_id, &edge.name));
            self.path.push(PathStep::Field(edge.name.to_string()));
            if let Some(default) = edge.default.as_ref().filter(|it| !it.value.is_null())
                && old_edge.is_none_or(|old_edge| old_edge.default.is_none())
            {
                self.found.push((self.path.clone(), (*default.value).clone()));
                check_limit("the number of new defaults", self.found.len(), ADDED_DEFAULTS_MAX)?;
            }
            self.visit(old_edge.map_or(ACCEPT_ALL, |old_edge| old_edge.node), edge.node)?;
            self.path.pop();
        }
        self.path.push(PathStep::Items);
        self.visit(older.map_or(ACCEPT_ALL, |it| it.nodes[old_id].items_node), node.items_node)?;
        self.path.pop();
        // Another field can have the same type.
        if self.found.len() > found_count {
            self.skipped.remove(&(old_id, new_id));
        }
        Ok(())
    }
}
