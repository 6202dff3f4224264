//! Fills in default values: in documents when they are written, and in the defaults themselves when
//! a schema is compiled. A default is used only if its parent object exists. Values that are filled
//! in are complete, so one walk over a document is sufficient. Sizes are limited in both cases,
//! because nested defaults multiply, and so do many objects that lack a large default.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::check::check;
use super::compile::{DefaultEdge, Nodes};
use super::findings::{Findings, Found, Path};
use super::node::{EdgeCursor, Filling, Node, NodeId};
use super::part::{Part, PartId, Pointer};
use crate::document::{Object, Value};
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, SCHEMA_DEFAULT_BYTES_MAX};

/// Fills in the defaults of a document with an encoding of `document_bytes`. Returns whether any
/// were filled in, or `too_large` if the document would exceed its limit.
pub(super) fn fill_document(
    nodes: &[Node],
    root: NodeId,
    document: &mut Value,
    document_bytes: usize,
) -> Result<bool> {
    let mut source = Finished { nodes, bytes: document_bytes };
    fill(nodes, root, document, 1, &mut source)
}

/// The source of the values to fill in.
trait Source {
    type Refusal;
    /// The value for the field of the edge `edge_index` of `node`, at nesting level `depth`.
    fn take(&mut self, node: NodeId, at: usize, depth: usize) -> Result<Filling, Self::Refusal>;
}

/// Fills in missing fields below `value`, which is at nesting level `depth`.
fn fill<S: Source>(
    nodes: &[Node],
    at: NodeId,
    value: &mut Value,
    depth: usize,
    source: &mut S,
) -> Result<bool, S::Refusal> {
    let node = &nodes[at];
    match value {
        Value::Object(object) if node.fills => fill_object(nodes, at, object, depth, source),
        Value::Array(items) if node.fills => {
            let mut filled = false;
            for (index, item) in items.iter_mut().enumerate() {
                filled |= fill(nodes, node.item(index), item, depth + 1, source)?;
            }
            Ok(filled)
        }
        _ => Ok(false),
    }
}

fn fill_object<S: Source>(
    nodes: &[Node],
    at: NodeId,
    object: &mut Object,
    depth: usize,
    source: &mut S,
) -> Result<bool, S::Refusal> {
    let node = &nodes[at];
    let mut filled = false;
    let mut cursor = EdgeCursor::new(node);
    for (name, value) in object.iter_mut() {
        let edge = cursor.find(name);
        let child = edge.map_or(node.additional, |edge| edge.node);
        filled |= fill(nodes, child, value, depth + 1, source)?;
        if edge.is_none() {
            for (child, _) in node.patterned.iter().flat_map(|each| each.children(name)) {
                filled |= fill(nodes, child, value, depth + 1, source)?;
            }
        }
    }
    let mut missing = Vec::new();
    for edge in &node.defaults {
        let name = &*node.edges[*edge].name;
        if !object.contains(name) {
            let filling = source.take(at, *edge, depth + 1)?;
            missing.push((name, (*filling.value).clone()));
        }
    }
    if missing.is_empty() {
        return Ok(filled);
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

/// The completed defaults of a compiled schema, for a document of `bytes`.
struct Finished<'n> {
    nodes: &'n [Node],
    bytes: usize,
}

impl Source for Finished<'_> {
    type Refusal = Error;

    fn take(&mut self, node: NodeId, at: usize, _depth: usize) -> Result<Filling> {
        let edge = &self.nodes[node].edges[at];
        let filling = edge.default.clone().ok_or_else(|| {
            Error::new(Code::Internal, "a default of the schema was not compiled")
        })?;
        self.bytes = self.bytes.saturating_add(edge.name.len() + filling.bytes_min);
        check_limit(
            "the size of a document in bytes, with the defaults of its schema,",
            self.bytes,
            DOCUMENT_BYTES_MAX,
        )?;
        Ok(filling)
    }
}

/// Completes every default, checks it with its own schema, and assigns it to the edges that use it.
/// Defaults that are infinite, too large or invalid are reported once each.
pub(super) fn complete(nodes: &mut Nodes, parts: &[Part<'_>], faults: &mut Findings) {
    let mut completer = Completer {
        nodes: &nodes.list,
        parts,
        from: nodes.filled_from.iter().map(|it| ((it.node, it.edge), it.part)).collect(),
        done: HashMap::new(),
        bytes: 0,
    };
    let mut judged = HashSet::new();
    let mut reported = HashSet::new();
    let mut judge = |part: PartId, node: NodeId, filling: &Result<Filling, Stop>| {
        if !judged.insert((part, node)) {
            return;
        }
        let raw = parts[part].default.as_deref().unwrap_or(&Value::Null);
        let expected = match filling {
            Err(stop) => Some(stop.expected()),
            Ok(filling) => fault_of(&nodes.list, node, &filling.value),
        };
        if let Some(expected) = expected
            && reported.insert(part)
        {
            faults.add(Pointer(parts, part), "default", expected, Found(raw));
        }
    };
    let mut finished = Vec::new();
    for DefaultEdge { node, edge, part } in &nodes.filled_from {
        let child = nodes.list[*node].edges[*edge].node;
        let filling = completer.complete(*part, child, 2);
        judge(*part, child, &filling);
        finished.push((*node, *edge, filling.ok()));
    }
    // Defaults that no missing field uses must be valid too.
    for (part, node) in &nodes.of_defaults {
        let filling = completer.complete(*part, *node, 2);
        judge(*part, *node, &filling);
    }
    for (node, at, filling) in finished {
        nodes.list[node].edges[at].default = filling;
    }
}

/// Describes the expected value for the first violation in `value`.
fn fault_of(nodes: &[Node], node: NodeId, value: &Value) -> Option<String> {
    let mut findings = Findings::default();
    check(nodes, node, value, &Path::Root, &mut findings);
    let first = findings.sentence();
    (findings.total() > 0).then(|| format!("a value that satisfies its own schema ({first})"))
}

/// The reason why a default cannot be completed.
#[derive(Clone, Copy)]
enum Stop {
    Endless,
    TooDeep,
    TooLarge,
}

impl Stop {
    fn expected(self) -> String {
        match self {
            Stop::Endless => "a default that does not contain itself".to_owned(),
            Stop::TooDeep => {
                format!("at most {DOCUMENT_DEPTH_MAX} levels with the defaults inside filled in")
            }
            Stop::TooLarge => {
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
struct Completer<'n, 'p, 's> {
    nodes: &'n [Node],
    parts: &'p [Part<'s>],
    /// The subschema that contains the default of an edge.
    from: HashMap<(NodeId, usize), PartId>,
    /// The completed defaults; `None` while one is being completed.
    done: HashMap<(PartId, NodeId), Option<Result<Filling, Stop>>>,
    /// The bytes completed so far.
    bytes: usize,
}

impl Completer<'_, '_, '_> {
    /// Completes the default of `part` with `node`, for nesting level `depth`.
    fn complete(&mut self, part: PartId, node: NodeId, depth: usize) -> Result<Filling, Stop> {
        match self.done.get(&(part, node)) {
            Some(Some(result)) => return result.clone(),
            Some(None) => return Err(Stop::Endless),
            None => {}
        }
        self.done.insert((part, node), None);
        let result = self.fill_in(part, node, depth);
        self.done.insert((part, node), Some(result.clone()));
        result
    }

    fn fill_in(&mut self, part: PartId, node: NodeId, depth: usize) -> Result<Filling, Stop> {
        self.spend(0)?;
        let raw = self.parts[part].default.clone().unwrap_or_default();
        let mut value = (*raw).clone();
        let filled = fill(self.nodes, node, &mut value, depth, self)?;
        let (bytes_min, height) = measure(&value);
        self.spend(bytes_min)?;
        let value = if filled { Arc::new(value) } else { raw };
        Ok(Filling { value, bytes_min, height })
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Stop> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > SCHEMA_DEFAULT_BYTES_MAX { Err(Stop::TooLarge) } else { Ok(()) }
    }
}

impl Source for Completer<'_, '_, '_> {
    type Refusal = Stop;

    fn take(&mut self, node: NodeId, at: usize, depth: usize) -> Result<Filling, Stop> {
        if depth > DOCUMENT_DEPTH_MAX {
            return Err(Stop::TooDeep);
        }
        let Some(part) = self.from.get(&(node, at)) else { return Err(Stop::Endless) };
        let filling = self.complete(*part, self.nodes[node].edges[at].node, depth)?;
        if depth + filling.height > DOCUMENT_DEPTH_MAX + 1 {
            return Err(Stop::TooDeep);
        }
        // Count the bytes before they are copied, because one default may be filled into many
        // objects.
        self.spend(filling.bytes_min)?;
        Ok(filling)
    }
}

/// The minimum length of the encoding of `value`, and its levels of arrays and objects.
fn measure(value: &Value) -> (usize, usize) {
    let under = |(bytes, height): (usize, usize), (more, below): (usize, usize)| {
        (bytes + more, height.max(below + 1))
    };
    match value {
        Value::String(text) => (1 + text.len(), 0),
        Value::Binary(bytes) => (1 + bytes.len(), 0),
        Value::Array(items) => items.iter().map(measure).fold((1, 1), under),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (1 + name.len(), measure(value)))
            .map(|(name_bytes, (bytes, height))| (name_bytes + bytes, height))
            .fold((1, 1), under),
        _ => (1, 0),
    }
}
