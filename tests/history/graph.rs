//! The direct serialization graph: which committed transaction must precede which, and why. It includes edges for real
//! time where timestamps are known.
//!
//! The first nodes are the transactions. They are followed by auxiliary nodes, which reduce the number of edges of a
//! transaction that precedes many others. There is a chain of end times for real time, and a tree over the records that
//! start to match a predicate (`predicate_reads.rs`).

use std::collections::{HashMap, HashSet};

use super::predicate_reads::PredicateIndex;
use super::versions::{KeyVersion, VersionChain, VersionOrder, without_own_appends};
use super::{AnomalyReport, HistoryOp, TxnHistory, TxnOutcome};

/// The reason why one transaction precedes another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum EdgeClass {
    /// The second overwrote a version of the first.
    WriteWrite,
    /// The second read a version of the first, or its predicate missed a record because of that version.
    WriteRead,
    /// The second overwrote a version that the first had read.
    ReadWrite,
    /// The predicate of the first missed a record that matches because of a write of the second.
    PredicateReadWrite,
    /// The first had ended before the second began.
    RealTime,
    /// Continues from an auxiliary node.
    Auxiliary,
}

impl EdgeClass {
    /// Returns true for an anti-dependency.
    pub fn is_rw(self) -> bool {
        matches!(self, EdgeClass::ReadWrite | EdgeClass::PredicateReadWrite)
    }
}

/// How a key was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReadMethod<'h> {
    /// By key.
    #[default]
    Key,
    /// Selected by the predicate with this description.
    SelectedByPredicate(&'h str),
    /// Not selected by the predicate with this description.
    MissedByPredicate(&'h str),
}

/// Details of an edge.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EdgeReason<'h> {
    /// The key.
    pub key: &'h str,
    /// The earlier version, which was read or overwritten.
    pub earlier_version: Option<KeyVersion>,
    /// The later version, which was written.
    pub later_version: Option<KeyVersion>,
    /// Index of the reader's operation.
    pub op_index: usize,
    /// How it read.
    pub read_method: ReadMethod<'h>,
}

/// A directed edge.
#[derive(Clone, Copy, Debug)]
pub(super) struct DependencyEdge<'h> {
    /// The target node.
    pub to: usize,
    /// The kind of dependency.
    pub class: EdgeClass,
    /// True if the edge holds only under real-time order.
    pub needs_real_time: bool,
    /// Details of the dependency.
    pub reason: EdgeReason<'h>,
}

/// The graph. Nodes below `transaction_count` are indexes of transactions; the others are auxiliary nodes.
#[derive(Debug)]
pub(super) struct SerializationGraph<'h> {
    /// The number of transactions.
    pub transaction_count: usize,
    edges: Vec<Vec<DependencyEdge<'h>>>,
    /// The last version that each transaction wrote of each key. The flag separates lists from registers.
    last_write: HashMap<(usize, &'h str, bool), KeyVersion>,
    /// For each predicate, the runs of consecutive versions that do not match it.
    pub predicate_index: PredicateIndex<'h>,
}

impl<'h> SerializationGraph<'h> {
    pub fn build(
        history: &'h TxnHistory,
        versions: &VersionOrder<'h>,
        report: &mut AnomalyReport,
    ) -> Self {
        let transaction_count = history.transactions.len();
        let mut graph = SerializationGraph {
            transaction_count,
            edges: vec![Vec::new(); transaction_count],
            last_write: HashMap::new(),
            predicate_index: PredicateIndex::default(),
        };
        for (&key, chain) in versions.chains_by_key.iter().chain(&versions.lists) {
            graph.add_write_edges(key, chain);
        }
        let mut predicate_index = PredicateIndex::default();
        for (index, transaction) in history.transactions.iter().enumerate() {
            if versions.is_committed_by_txn[index] {
                graph.add_key_reads(index, &transaction.ops, versions);
                let counts =
                    predicate_index.add_predicate_reads(&mut graph, history, versions, index);
                report.undecided_count += counts.undecided_count;
                report.decided_by_time_count += counts.decided_by_time_count;
            }
        }
        graph.predicate_index = predicate_index;
        let all = graph.edges.iter().flatten();
        report.edge_count = all.filter(|edge| edge.class != EdgeClass::Auxiliary).count();
        graph.add_real_time_edges(history, versions);
        graph
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.edges.len()
    }

    /// The edges of a node.
    pub fn edges_from(&self, node: usize) -> &[DependencyEdge<'h>] {
        &self.edges[node]
    }

    /// Returns the last version of a register or list that a transaction wrote.
    pub fn last_write(&self, writer: usize, key: &'h str, is_list: bool) -> Option<KeyVersion> {
        self.last_write.get(&(writer, key, is_list)).copied()
    }

    /// Adds an edge, unless it connects a node to itself.
    pub fn add_edge(&mut self, from: usize, edge: DependencyEdge<'h>) {
        if from != edge.to {
            self.edges[from].push(edge);
        }
    }

    /// Adds `count` auxiliary nodes and returns the first.
    pub fn add_auxiliary_nodes(&mut self, count: usize) -> usize {
        let first = self.edges.len();
        self.edges.resize(first + count, Vec::new());
        first
    }

    fn add_write_edges(&mut self, key: &'h str, chain: &VersionChain) {
        for version in chain.versions.iter().chain(&chain.unordered_tail) {
            self.last_write
                .insert((version.writer, key, version.register_version.is_none()), *version);
        }
        let pairs = chain.versions.windows(2).map(|pair| (pair[0], pair[1]));
        let last = chain.versions.last();
        let unordered =
            chain.unordered_tail.iter().filter_map(|unordered| Some((*last?, *unordered)));
        for (before, after) in pairs.chain(unordered) {
            let earlier = Some(before);
            let later = Some(after);
            let reason = EdgeReason {
                key,
                earlier_version: earlier,
                later_version: later,
                ..EdgeReason::default()
            };
            let class = EdgeClass::WriteWrite;
            self.add_edge(
                before.writer,
                DependencyEdge { to: after.writer, class, needs_real_time: false, reason },
            );
        }
    }

    /// Adds the edges of reads by key.
    fn add_key_reads(&mut self, reader: usize, ops: &'h [HistoryOp], versions: &VersionOrder<'h>) {
        let mut own_writes: HashSet<&str> = HashSet::new();
        let mut own_elements: HashMap<&str, Vec<i64>> = HashMap::new();
        for (op_index, operation) in ops.iter().enumerate() {
            match operation {
                HistoryOp::Write { key, .. } => {
                    own_writes.insert(key);
                }
                HistoryOp::Append { key, element } => {
                    own_elements.entry(key).or_default().push(*element);
                }
                HistoryOp::Read { key, seen } if !own_writes.contains(key.as_str()) => {
                    let chain = versions.chains_by_key.get(key.as_str());
                    let reason = EdgeReason { key, op_index, ..EdgeReason::default() };
                    self.add_read_edges(reader, chain, seen.map(|seen| seen.value), reason);
                }
                HistoryOp::ReadList { key, elements } => {
                    let own_appends = own_elements.get(key.as_str()).map_or(&[][..], Vec::as_slice);
                    let newest = without_own_appends(elements, own_appends).last().copied();
                    let reason = EdgeReason { key, op_index, ..EdgeReason::default() };
                    self.add_read_edges(reader, versions.lists.get(key.as_str()), newest, reason);
                }
                HistoryOp::Read { .. } | HistoryOp::ReadWhere { .. } => {}
            }
        }
    }

    /// Adds the edges of a read that returned `value`, or found the key absent.
    pub fn add_read_edges(
        &mut self,
        reader: usize,
        chain: Option<&VersionChain>,
        value: Option<i64>,
        reason: EdgeReason<'h>,
    ) {
        let Some(chain) = chain else { return };
        // A value without a position was rolled back or never written. `reads.rs` reports it.
        let Some(position) = value.map_or(Some(0), |value| chain.position_of_value(value)) else {
            return;
        };
        let before = chain.version_at(position);
        let reason = EdgeReason { earlier_version: before, ..reason };
        if let Some(seen) = before {
            let class = EdgeClass::WriteRead;
            self.add_edge(
                seen.writer,
                DependencyEdge { to: reader, class, needs_real_time: false, reason },
            );
        }
        let next = match chain.versions.get(position) {
            Some(next) => std::slice::from_ref(next),
            None => &chain.unordered_tail[..],
        };
        for next in next {
            let reason = EdgeReason { later_version: Some(*next), ..reason };
            let class = EdgeClass::ReadWrite;
            self.add_edge(
                reader,
                DependencyEdge { to: next.writer, class, needs_real_time: false, reason },
            );
        }
    }

    /// Connects each transaction to all transactions that began after its end. Each end time is an auxiliary node with
    /// edges to the next end time and to the transactions that began before that one. A transaction that began exactly
    /// at an end time does not count as later.
    fn add_real_time_edges(&mut self, history: &TxnHistory, versions: &VersionOrder<'_>) {
        let is_committed = |index: &usize| versions.is_committed_by_txn[*index];
        let spans: Vec<(usize, (u64, u64))> = (0..self.transaction_count)
            .filter(is_committed)
            .filter_map(|index| Some((index, history.transactions[index].valid_time_span()?)))
            .collect();
        let is_acknowledged =
            |index: usize| history.transactions[index].outcome == TxnOutcome::Committed;
        let ended = spans.iter().filter(|(index, _)| is_acknowledged(*index));
        let mut ends: Vec<(u64, usize)> = ended.map(|(index, span)| (span.1, *index)).collect();
        ends.sort_unstable();
        let first_end_node = self.add_auxiliary_nodes(ends.len());
        let auxiliary_edge = |to| {
            let reason = EdgeReason::default();
            DependencyEdge { to, class: EdgeClass::Auxiliary, needs_real_time: true, reason }
        };
        for (position, (_, index)) in ends.iter().enumerate() {
            let end_node = first_end_node + position;
            self.add_edge(
                *index,
                DependencyEdge { class: EdgeClass::RealTime, ..auxiliary_edge(end_node) },
            );
            if position + 1 < ends.len() {
                self.add_edge(end_node, auxiliary_edge(end_node + 1));
            }
        }
        for (index, (began, _)) in spans {
            let earlier_end_count = ends.partition_point(|(ended, _)| *ended < began);
            if let Some(position) = earlier_end_count.checked_sub(1) {
                self.add_edge(first_end_node + position, auxiliary_edge(index));
            }
        }
    }
}
