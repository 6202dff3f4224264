//! Finds the records of one trace, and arranges them as a tree.

use std::collections::HashMap;

use blockdb::{Collection, CollectionInfo, Error, Record, Result, Value, doc};

use crate::Signal;
use crate::records::{SPAN_START_FIELD, TRACE_ID_BYTES};

/// The field with the id of the trace.
pub const TRACE_ID_FIELD: &str = "trace_id";
/// The name of the index on this field.
pub const TRACE_INDEX_NAME: &str = "by_trace";

/// A record at its position in the tree.
#[derive(Clone, Debug)]
pub struct TraceNode {
    /// The span, or a log record.
    pub record: Record,
    /// Whether it is a span.
    pub is_span: bool,
    /// When it began, in nanoseconds since 1970. `None` if the record does not state it.
    pub time_ns: Option<i64>,
    /// The number of spans above it.
    pub depth: usize,
    /// Whether it names a span as its parent that is not above it, usually because this span was not stored.
    pub lacks_parent: bool,
}

/// Returns a trace id as it is stored. `text` is the id, or a `traceparent` header of W3C Trace Context.
pub fn parse_trace_id(text: &str) -> Result<String> {
    let id = match text.trim().split('-').collect::<Vec<_>>()[..] {
        [_, id, _, _] => id,
        _ => text.trim(),
    };
    match id.len() == 2 * TRACE_ID_BYTES && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(id.to_ascii_lowercase()),
        false => {
            Err(Error::invalid(format!("invalid trace id {text:?}: use its 32 hexadecimal digits")))
        }
    }
}

/// Whether an index of the collection finds the records of a trace.
pub fn has_trace_id_index(info: &CollectionInfo) -> bool {
    info.indexes
        .iter()
        .any(|index| index.fields.first().is_some_and(|field| field == TRACE_ID_FIELD))
}

/// Whether the collection is meant for records with trace ids.
pub fn has_traces(info: &CollectionInfo) -> bool {
    has_trace_id_index(info)
        || [Signal::Logs, Signal::Traces].iter().any(|it| it.default_collection() == info.name)
}

/// Returns the records of the trace `id` in `collections`. Each span is followed by its spans and log records, in the
/// order of their times.
pub fn read_trace(collections: &[Collection], id: &str) -> Result<Vec<TraceNode>> {
    let mut nodes = Vec::new();
    for collection in collections {
        for record in collection.find(doc! { "trace_id": id })?.iter()? {
            nodes.push(TraceNode::from_record(record?)?);
        }
    }
    // The sort is stable, so records of the same nanosecond keep the order in which they were sent.
    nodes.sort_by_key(|node| (node.time_ns.is_none(), node.time_ns));
    let positions = order_depth_first(&mut nodes)?;
    let mut ordered: Vec<(usize, TraceNode)> = positions.into_iter().zip(nodes).collect();
    ordered.sort_unstable_by_key(|(position, _)| *position);
    Ok(ordered.into_iter().map(|(_, node)| node).collect())
}

impl TraceNode {
    fn from_record(record: Record) -> Result<TraceNode> {
        let start = record.document.get(SPAN_START_FIELD)?;
        let is_span = start.is_some();
        let mut time_ns = start.as_ref().and_then(Value::as_i64).filter(|ns| *ns > 0);
        for name in ["time_unix_nano", "observed_time_unix_nano"] {
            if time_ns.is_none() {
                time_ns = record.document.get(name)?.as_ref().and_then(Value::as_i64);
            }
        }
        Ok(TraceNode { record, is_span, time_ns, depth: 0, lacks_parent: false })
    }
}

/// Sets the depth of each node, and returns its position in the output. There is no recursion, because senders choose
/// the depth.
fn order_depth_first(nodes: &mut [TraceNode]) -> Result<Vec<usize>> {
    let mut span_index_by_id = HashMap::new();
    for (index, node) in nodes.iter().enumerate().filter(|(_, node)| node.is_span) {
        if let Some(id) = node.record.document.text("span_id")? {
            span_index_by_id.entry(id).or_insert(index);
        }
    }
    let mut roots = Vec::new();
    let mut children = vec![Vec::new(); nodes.len()];
    let mut has_parent_id = Vec::with_capacity(nodes.len());
    for (index, node) in nodes.iter().enumerate() {
        let parent =
            node.record.document.text(if node.is_span { "parent_span_id" } else { "span_id" })?;
        has_parent_id.push(parent.is_some());
        match parent.and_then(|id| span_index_by_id.get(id)) {
            Some(parent) => children[*parent].push(index),
            None => roots.push(index),
        }
    }
    // No root leads to spans that are each other's parents. So every span is tried as a root afterwards.
    let fallback_roots: Vec<usize> =
        (0..nodes.len()).filter(|index| nodes[*index].is_span).collect();
    let mut positions = vec![usize::MAX; nodes.len()];
    let mut next_position = 0;
    let mut stack: Vec<(usize, usize)> =
        roots.into_iter().chain(fallback_roots).rev().map(|index| (index, 0)).collect();
    while let Some((index, depth)) = stack.pop() {
        if positions[index] == usize::MAX {
            positions[index] = next_position;
            next_position += 1;
            nodes[index].depth = depth;
            nodes[index].lacks_parent = depth == 0 && has_parent_id[index];
            stack.extend(children[index].iter().rev().map(|child| (*child, depth + 1)));
        }
    }
    Ok(positions)
}
