//! The direct serialization graph: which committed transaction must precede which, and why. It includes edges for real
//! time where timestamps are known.
//!
//! The first nodes are the transactions. They are followed by auxiliary nodes, which reduce the number of edges of a
//! transaction that precedes many others. There is a chain of end times for real time, and a tree over the records that
//! start to match a predicate (`selection.rs`).

use std::collections::{HashMap, HashSet};

use super::selection::Selections;
use super::versions::{Chain, Version, Versions, foreign};
use super::{End, History, Op, Report};

/// The reason why one transaction precedes another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Class {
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
    Onward,
}

impl Class {
    /// Returns true for an anti-dependency.
    pub fn is_rw(self) -> bool {
        matches!(self, Class::ReadWrite | Class::PredicateReadWrite)
    }
}

/// How a key was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum How<'h> {
    /// By key.
    #[default]
    Key,
    /// Selected by the predicate with this description.
    Selected(&'h str),
    /// Not selected by the predicate with this description.
    Missed(&'h str),
}

/// Details of an edge.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reason<'h> {
    /// The key.
    pub key: &'h str,
    /// The earlier version, which was read or overwritten.
    pub before: Option<Version>,
    /// The later version, which was written.
    pub after: Option<Version>,
    /// Index of the reader's operation.
    pub op: usize,
    /// How it read.
    pub how: How<'h>,
}

/// A directed edge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge<'h> {
    /// The target node.
    pub to: usize,
    /// The kind of dependency.
    pub class: Class,
    /// True if the edge holds only under real-time order.
    pub timed: bool,
    /// Details of the dependency.
    pub reason: Reason<'h>,
}

/// The graph. Nodes below `transactions` are indexes of transactions; the others are auxiliary nodes.
#[derive(Debug)]
pub(super) struct Graph<'h> {
    /// The number of transactions.
    pub transactions: usize,
    edges: Vec<Vec<Edge<'h>>>,
    /// The last version that each transaction wrote of each key. The flag separates lists from registers.
    wrote: HashMap<(usize, &'h str, bool), Version>,
    /// The runs of each predicate.
    pub selections: Selections<'h>,
}

impl<'h> Graph<'h> {
    pub fn of(history: &'h History, versions: &Versions<'h>, report: &mut Report) -> Self {
        let transactions = history.transactions.len();
        let mut graph = Graph {
            transactions,
            edges: vec![Vec::new(); transactions],
            wrote: HashMap::new(),
            selections: Selections::default(),
        };
        for (&key, chain) in versions.registers.iter().chain(&versions.lists) {
            graph.overwrites(key, chain);
        }
        let mut selections = Selections::default();
        for (index, transaction) in history.transactions.iter().enumerate() {
            if versions.committed[index] {
                graph.reads(index, &transaction.ops, versions);
                let doubts = selections.reads(&mut graph, history, versions, index);
                report.undecided += doubts.undecided;
                report.timed += doubts.timed;
            }
        }
        graph.selections = selections;
        let all = graph.edges.iter().flatten();
        report.edges = all.filter(|edge| edge.class != Class::Onward).count();
        graph.real_time(history, versions);
        graph
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.edges.len()
    }

    /// The edges of a node.
    pub fn from(&self, node: usize) -> &[Edge<'h>] {
        &self.edges[node]
    }

    /// Returns the last version of a register or list that a transaction wrote.
    pub fn wrote(&self, by: usize, key: &'h str, list: bool) -> Option<Version> {
        self.wrote.get(&(by, key, list)).copied()
    }

    /// Adds an edge, unless it connects a node to itself.
    pub fn add(&mut self, from: usize, edge: Edge<'h>) {
        if from != edge.to {
            self.edges[from].push(edge);
        }
    }

    /// Adds `count` auxiliary nodes and returns the first.
    pub fn lead_on(&mut self, count: usize) -> usize {
        let first = self.edges.len();
        self.edges.resize(first + count, Vec::new());
        first
    }

    fn overwrites(&mut self, key: &'h str, chain: &Chain) {
        for version in chain.versions.iter().chain(&chain.loose) {
            self.wrote.insert((version.by, key, version.number.is_none()), *version);
        }
        let pairs = chain.versions.windows(2).map(|pair| (pair[0], pair[1]));
        let last = chain.versions.last();
        let loose = chain.loose.iter().filter_map(|loose| Some((*last?, *loose)));
        for (before, after) in pairs.chain(loose) {
            let before_ = Some(before);
            let after_ = Some(after);
            let reason = Reason { key, before: before_, after: after_, ..Reason::default() };
            let class = Class::WriteWrite;
            self.add(before.by, Edge { to: after.by, class, timed: false, reason });
        }
    }

    /// Adds the edges of reads by key.
    fn reads(&mut self, reader: usize, ops: &'h [Op], versions: &Versions<'h>) {
        let mut own: HashSet<&str> = HashSet::new();
        let mut own_elements: HashMap<&str, Vec<i64>> = HashMap::new();
        for (op, done) in ops.iter().enumerate() {
            match done {
                Op::Write { key, .. } => {
                    own.insert(key);
                }
                Op::Append { key, element } => {
                    own_elements.entry(key).or_default().push(*element);
                }
                Op::Read { key, seen } if !own.contains(key.as_str()) => {
                    let chain = versions.registers.get(key.as_str());
                    let reason = Reason { key, op, ..Reason::default() };
                    self.read(reader, chain, seen.map(|seen| seen.value), reason);
                }
                Op::ReadList { key, elements } => {
                    let own = own_elements.get(key.as_str()).map_or(&[][..], Vec::as_slice);
                    let newest = foreign(elements, own).last().copied();
                    let reason = Reason { key, op, ..Reason::default() };
                    self.read(reader, versions.lists.get(key.as_str()), newest, reason);
                }
                Op::Read { .. } | Op::ReadWhere { .. } => {}
            }
        }
    }

    /// Adds the edges of a read that returned `value`, or found the key absent.
    pub fn read(
        &mut self,
        reader: usize,
        chain: Option<&Chain>,
        value: Option<i64>,
        reason: Reason<'h>,
    ) {
        let Some(chain) = chain else { return };
        // A value without a position was rolled back or never written. `reads.rs` reports it.
        let Some(place) = value.map_or(Some(0), |value| chain.place(value)) else { return };
        let before = chain.at(place);
        let reason = Reason { before, ..reason };
        if let Some(seen) = before {
            let class = Class::WriteRead;
            self.add(seen.by, Edge { to: reader, class, timed: false, reason });
        }
        let next = match chain.versions.get(place) {
            Some(next) => std::slice::from_ref(next),
            None => &chain.loose[..],
        };
        for next in next {
            let reason = Reason { after: Some(*next), ..reason };
            let class = Class::ReadWrite;
            self.add(reader, Edge { to: next.by, class, timed: false, reason });
        }
    }

    /// Connects each transaction to all transactions that began after its end. Each end time is an auxiliary node with
    /// edges to the next end time and to the transactions that began before that one. A transaction that began exactly
    /// at an end time does not count as later.
    fn real_time(&mut self, history: &History, versions: &Versions<'_>) {
        let counted = |index: &usize| versions.committed[*index];
        let spans: Vec<(usize, (u64, u64))> = (0..self.transactions)
            .filter(counted)
            .filter_map(|index| Some((index, history.transactions[index].time()?)))
            .collect();
        let acknowledged = |index: usize| history.transactions[index].end == End::Committed;
        let ended = spans.iter().filter(|(index, _)| acknowledged(*index));
        let mut ends: Vec<(u64, usize)> = ended.map(|(index, span)| (span.1, *index)).collect();
        ends.sort_unstable();
        let first = self.lead_on(ends.len());
        let onward = |to| {
            let reason = Reason::default();
            Edge { to, class: Class::Onward, timed: true, reason }
        };
        for (place, (_, index)) in ends.iter().enumerate() {
            let moment = first + place;
            self.add(*index, Edge { class: Class::RealTime, ..onward(moment) });
            if place + 1 < ends.len() {
                self.add(moment, onward(moment + 1));
            }
        }
        for (index, (began, _)) in spans {
            let before = ends.partition_point(|(ended, _)| *ended < began);
            if let Some(place) = before.checked_sub(1) {
                self.add(first + place, onward(index));
            }
        }
    }
}
