//! Fills in default values: in documents when they are written, and in the defaults themselves when
//! a schema is compiled. A default is used only if its parent object exists. Values that are filled
//! in are complete, so one walk over a document is sufficient. Sizes are limited in both cases,
//! because nested defaults multiply, and so do many objects that lack a large default. In a compiled schema,
//! an *edge* leads from the node of an object to the node of one of its properties.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::compile::{CompiledNodes, DefaultEdge};
use super::node::{DefaultValue, PropertyEdgeCursor, SchemaNode, SchemaNodeId};
use super::subschema::{JsonPointer, Subschema, SubschemaId};
use super::validate::validate_value;
use super::violations::{DisplayValue, ValuePath, ViolationList};
use crate::document::{Object, Value};
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, SCHEMA_DEFAULT_BYTES_MAX};

/// Fills in the defaults of a document with an encoding of `document_bytes`. Returns whether any
/// were filled in, or `too_large` if the document would exceed its limit.
pub(super) fn fill_document(
    nodes: &[SchemaNode],
    root: SchemaNodeId,
    document: &mut Value,
    document_bytes: usize,
) -> Result<bool> {
    let mut source = CompiledDefaults { nodes, document_bytes };
    fill_defaults(nodes, root, document, 1, &mut source)
}

/// The source of the values to fill in.
trait DefaultSource {
    type FillError;
    /// The value for the field of the edge `edge_index` of `node`, at nesting level `depth`.
    fn default_for(
        &mut self,
        node: SchemaNodeId,
        edge_index: usize,
        depth: usize,
    ) -> Result<DefaultValue, Self::FillError>;
}

/// Fills in missing fields below `value`, which is at nesting level `depth`.
fn fill_defaults<S: DefaultSource>(
    nodes: &[SchemaNode],
    node_id: SchemaNodeId,
    value: &mut Value,
    depth: usize,
    source: &mut S,
) -> Result<bool, S::FillError> {
    let node = &nodes[node_id];
    match value {
        Value::Object(object) if node.has_defaults => {
            fill_object(nodes, node_id, object, depth, source)
        }
        Value::Array(items) if node.has_defaults => {
            let mut has_filled = false;
            for (index, item) in items.iter_mut().enumerate() {
                has_filled |= fill_defaults(nodes, node.item_node(index), item, depth + 1, source)?;
            }
            Ok(has_filled)
        }
        _ => Ok(false),
    }
}

fn fill_object<S: DefaultSource>(
    nodes: &[SchemaNode],
    node_id: SchemaNodeId,
    object: &mut Object,
    depth: usize,
    source: &mut S,
) -> Result<bool, S::FillError> {
    let node = &nodes[node_id];
    let mut has_filled = false;
    let mut cursor = PropertyEdgeCursor::new(node);
    for (name, value) in object.iter_mut() {
        let edge = cursor.find(name);
        let child = edge.map_or(node.additional_properties_node, |edge| edge.node);
        has_filled |= fill_defaults(nodes, child, value, depth + 1, source)?;
        if edge.is_none() {
            for (child, _) in
                node.pattern_properties.iter().flat_map(|group| group.field_nodes(name))
            {
                has_filled |= fill_defaults(nodes, child, value, depth + 1, source)?;
            }
        }
    }
    let mut missing = Vec::new();
    for edge in &node.default_edge_indexes {
        let name = &*node.property_edges[*edge].name;
        if !object.contains(name) {
            let default_value = source.default_for(node_id, *edge, depth + 1)?;
            missing.push((name, (*default_value.value).clone()));
        }
    }
    if missing.is_empty() {
        return Ok(has_filled);
    }
    // Inserting a single field moves all following ones. If many are missing, sorting them in
    // together is cheaper.
    match missing.len() {
        1..8 => object.extend(missing),
        _ => {
            let missing = missing.into_iter().map(|(name, value)| (name.to_owned(), value));
            *object = std::mem::take(object).into_iter().chain(missing).collect();
        }
    }
    Ok(true)
}

/// The completed defaults of a compiled schema. `document_bytes` is the size of the document so far.
struct CompiledDefaults<'n> {
    nodes: &'n [SchemaNode],
    document_bytes: usize,
}

impl DefaultSource for CompiledDefaults<'_> {
    type FillError = Error;

    fn default_for(
        &mut self,
        node: SchemaNodeId,
        edge_index: usize,
        _depth: usize,
    ) -> Result<DefaultValue> {
        let edge = &self.nodes[node].property_edges[edge_index];
        let default_value = edge.default.clone().ok_or_else(|| {
            Error::new(Code::Internal, "a default of the schema was not compiled")
        })?;
        self.document_bytes =
            self.document_bytes.saturating_add(edge.name.len() + default_value.bytes_min);
        check_limit(
            "the size of a document in bytes, with the defaults of its schema,",
            self.document_bytes,
            DOCUMENT_BYTES_MAX,
        )?;
        Ok(default_value)
    }
}

/// Completes every default, checks it with its own schema, and assigns it to the edges that use it.
/// Defaults that are infinite, too large or invalid are reported once each.
pub(super) fn complete_defaults(
    nodes: &mut CompiledNodes,
    subschemas: &[Subschema<'_>],
    violations: &mut ViolationList,
) {
    let mut completer = DefaultCompleter {
        nodes: &nodes.nodes,
        subschemas,
        edge_subschemas: nodes
            .default_edges
            .iter()
            .map(|it| ((it.node, it.edge_index), it.subschema))
            .collect(),
        completed: HashMap::new(),
        completed_bytes: 0,
    };
    let mut validated = HashSet::new();
    let mut reported = HashSet::new();
    let mut validate = |subschema: SubschemaId,
                        node: SchemaNodeId,
                        default_value: &Result<DefaultValue, DefaultError>| {
        if !validated.insert((subschema, node)) {
            return;
        }
        let written_default = subschemas[subschema].default.as_deref().unwrap_or(&Value::Null);
        let expected = match default_value {
            Err(error) => Some(error.expected_description()),
            Ok(default_value) => describe_violation(&nodes.nodes, node, &default_value.value),
        };
        if let Some(expected) = expected
            && reported.insert(subschema)
        {
            violations.add(
                JsonPointer(subschemas, subschema),
                "default",
                expected,
                DisplayValue(written_default),
            );
        }
    };
    let mut completed_edges = Vec::new();
    for DefaultEdge { node, edge_index: edge, subschema } in &nodes.default_edges {
        let child = nodes.nodes[*node].property_edges[*edge].node;
        let default_value = completer.complete(*subschema, child, 2);
        validate(*subschema, child, &default_value);
        completed_edges.push((*node, *edge, default_value.ok()));
    }
    // Defaults that no missing field uses must be valid too.
    for (subschema, node) in &nodes.default_nodes {
        let default_value = completer.complete(*subschema, *node, 2);
        validate(*subschema, *node, &default_value);
    }
    for (node, edge_index, default_value) in completed_edges {
        nodes.nodes[node].property_edges[edge_index].default = default_value;
    }
}

/// Describes the expected value for the first violation in `value`.
fn describe_violation(nodes: &[SchemaNode], node: SchemaNodeId, value: &Value) -> Option<String> {
    let mut violations = ViolationList::default();
    validate_value(nodes, node, value, &ValuePath::Root, &mut violations);
    let summary = violations.summary();
    (violations.total() > 0).then(|| format!("a value that satisfies its own schema ({summary})"))
}

/// The reason why a default cannot be completed.
#[derive(Clone, Copy)]
enum DefaultError {
    Recursive,
    TooDeep,
    TooLarge,
}

impl DefaultError {
    fn expected_description(self) -> String {
        match self {
            DefaultError::Recursive => "a default that does not contain itself".to_owned(),
            DefaultError::TooDeep => {
                format!("at most {DOCUMENT_DEPTH_MAX} levels with the defaults inside filled in")
            }
            DefaultError::TooLarge => {
                format!(
                    "at most {SCHEMA_DEFAULT_BYTES_MAX} bytes of defaults in a schema, those \
                         inside filled in"
                )
            }
        }
    }
}

/// Completes defaults on demand. A default may be completed by several nodes with different
/// results, because they can fill in different fields.
struct DefaultCompleter<'n, 'p, 's> {
    nodes: &'n [SchemaNode],
    subschemas: &'p [Subschema<'s>],
    /// The subschema that contains the default of an edge.
    edge_subschemas: HashMap<(SchemaNodeId, usize), SubschemaId>,
    /// The completed defaults; `None` while one is being completed.
    completed: HashMap<(SubschemaId, SchemaNodeId), Option<Result<DefaultValue, DefaultError>>>,
    /// The bytes completed so far.
    completed_bytes: usize,
}

impl DefaultCompleter<'_, '_, '_> {
    /// Completes the default of `subschema` with `node`, for nesting level `depth`.
    fn complete(
        &mut self,
        subschema: SubschemaId,
        node: SchemaNodeId,
        depth: usize,
    ) -> Result<DefaultValue, DefaultError> {
        match self.completed.get(&(subschema, node)) {
            Some(Some(result)) => return result.clone(),
            Some(None) => return Err(DefaultError::Recursive),
            None => {}
        }
        self.completed.insert((subschema, node), None);
        let result = self.build_completed_default(subschema, node, depth);
        self.completed.insert((subschema, node), Some(result.clone()));
        result
    }

    fn build_completed_default(
        &mut self,
        subschema: SubschemaId,
        node: SchemaNodeId,
        depth: usize,
    ) -> Result<DefaultValue, DefaultError> {
        self.charge_bytes(0)?;
        let written_default = self.subschemas[subschema].default.clone().unwrap_or_default();
        let mut value = (*written_default).clone();
        let has_filled = fill_defaults(self.nodes, node, &mut value, depth, self)?;
        let (bytes_min, nesting_depth) = size_and_nesting_depth(&value);
        self.charge_bytes(bytes_min)?;
        let value = if has_filled { Arc::new(value) } else { written_default };
        Ok(DefaultValue { value, bytes_min, nesting_depth })
    }

    fn charge_bytes(&mut self, bytes: usize) -> Result<(), DefaultError> {
        self.completed_bytes = self.completed_bytes.saturating_add(bytes);
        if self.completed_bytes > SCHEMA_DEFAULT_BYTES_MAX {
            Err(DefaultError::TooLarge)
        } else {
            Ok(())
        }
    }
}

impl DefaultSource for DefaultCompleter<'_, '_, '_> {
    type FillError = DefaultError;

    fn default_for(
        &mut self,
        node: SchemaNodeId,
        edge_index: usize,
        depth: usize,
    ) -> Result<DefaultValue, DefaultError> {
        if depth > DOCUMENT_DEPTH_MAX {
            return Err(DefaultError::TooDeep);
        }
        let Some(subschema) = self.edge_subschemas.get(&(node, edge_index)) else {
            return Err(DefaultError::Recursive);
        };
        let default_value =
            self.complete(*subschema, self.nodes[node].property_edges[edge_index].node, depth)?;
        if depth + default_value.nesting_depth > DOCUMENT_DEPTH_MAX + 1 {
            return Err(DefaultError::TooDeep);
        }
        // Count the bytes before they are copied, because one default may be filled into many
        // objects.
        self.charge_bytes(default_value.bytes_min)?;
        Ok(default_value)
    }
}

/// The minimum length of the encoding of `value`, and its levels of arrays and objects.
fn size_and_nesting_depth(value: &Value) -> (usize, usize) {
    let add_child = |(bytes, nesting_depth): (usize, usize),
                     (child_bytes, child_height): (usize, usize)| {
        (bytes + child_bytes, nesting_depth.max(child_height + 1))
    };
    match value {
        Value::String(text) => (1 + text.len(), 0),
        Value::Binary(bytes) => (1 + bytes.len(), 0),
        Value::Array(items) => items.iter().map(size_and_nesting_depth).fold((1, 1), add_child),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (1 + name.len(), size_and_nesting_depth(value)))
            .map(|(name_bytes, (bytes, nesting_depth))| (name_bytes + bytes, nesting_depth))
            .fold((1, 1), add_child),
        _ => (1, 0),
    }
}
