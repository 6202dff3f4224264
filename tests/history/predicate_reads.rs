//! Dependencies from reads by predicate. Such a read returns the records it selected. For every other key in range it
//! shows only that the version read did not match. The reader therefore saw the key somewhere within a *run*:
//! consecutive versions that do not match, the first of which may be absence. The exact version within a run does not
//! matter, but the run does.
//!
//! The runs of a predicate are computed once for all its reads. A key that matches from some version on has one run,
//! and its reader precedes the transaction that wrote the first matching version. There can be as many such keys as
//! records, and as many readers. Their writers are therefore the leaves of a tree, and a reader needs edges only to the
//! few nodes that cover the keys it missed.
//!
//! A key that stops matching again has several runs. The first available of these decides which run was seen:
//!
//! 1. the version that the read reported;
//! 2. another read of the key by the same transaction;
//! 3. the transaction's own write of the key, because it follows the version seen;
//! 4. real time.
//!
//! If none of them decides, the key is undecided and nothing is concluded.
//!
//! A write that was never acknowledged may have taken effect, where versions are missing or after the last version. If
//! it does not match, it can form a separate run there, and only a reader that saw it can confirm it.

use std::collections::{HashMap, HashSet};
use std::ops::Bound;

use super::graph::{DependencyEdge, EdgeClass, EdgeReason, ReadMethod, SerializationGraph};
use super::version_numbers::UnnumberedWrite;
use super::versions::{KeyVersion, VersionChain, VersionGap, VersionOrder};
use super::{HistoryOp, ObservedVersion, ReadPredicate, TxnHistory, TxnOutcome};

/// The runs of all predicates, by description.
#[derive(Debug, Default)]
pub(super) struct PredicateIndex<'h> {
    by_description: HashMap<&'h str, PredicateRuns<'h>>,
}

#[derive(Debug, Default)]
struct PredicateRuns<'h> {
    /// Keys with one run, each with its first matching version.
    single_run_keys: Vec<(&'h str, KeyVersion)>,
    /// The index of each key in `single_run_keys`.
    leaf_index_by_key: HashMap<&'h str, usize>,
    /// Keys with several runs.
    multi_run_keys: Vec<(&'h str, Vec<NonMatchingRun>)>,
    /// Offset of the tree over `single_run_keys` in the graph: tree node `n` is graph node `tree_offset + n`. The root
    /// is node 1, and the children of node `n` are `2n` and `2n + 1`. Nodes from `single_run_keys.len()` on are the
    /// leaves.
    tree_offset: usize,
}

/// Consecutive versions that do not match.
#[derive(Clone, Copy, Debug)]
struct NonMatchingRun {
    begin: VersionPoint,
    /// The position of the matching version that follows.
    next_match_position: Option<usize>,
}

/// A point in the version order of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct VersionPoint {
    /// The position of a version in its chain. 0 means absence.
    position: usize,
    /// Whether the point is among the unreported versions after `position`.
    is_in_gap: bool,
}

impl VersionPoint {
    fn at(position: usize) -> Self {
        VersionPoint { position, is_in_gap: false }
    }

    fn gap_after(position: usize) -> Self {
        VersionPoint { position, is_in_gap: true }
    }
}

/// Counts of keys for which the version that a predicate read saw was not reported.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AmbiguityCounts {
    /// The run could not be determined.
    pub undecided_count: usize,
    /// The run was determined from real time alone.
    pub decided_by_time_count: usize,
}

/// The run that a predicate read has seen.
struct ObservedRun {
    run: NonMatchingRun,
    /// Whether only real time determined the run.
    is_decided_by_time: bool,
}

/// Returns the runs of a key, or `None` if no version of it matches.
fn non_matching_runs(
    predicate: &ReadPredicate,
    key: &str,
    chain: &VersionChain,
    unnumbered: &HashMap<&str, Vec<UnnumberedWrite>>,
) -> Option<Vec<NonMatchingRun>> {
    let selects = |value: i64| predicate.passes_test(key, value);
    if !chain.versions.iter().any(|version| selects(version.value)) {
        return None;
    }
    let mut unnumbered = unnumbered.get(key).into_iter().flatten();
    let may_have_hidden_run = unnumbered.any(|unnumbered| !selects(unnumbered.value));
    let mut runs = vec![NonMatchingRun { begin: VersionPoint::at(0), next_match_position: None }];
    let mut is_in_run = true;
    for version in &chain.versions {
        if version.gap_before != VersionGap::Contiguous && may_have_hidden_run && !is_in_run {
            runs.push(NonMatchingRun {
                begin: VersionPoint::gap_after(version.position - 1),
                next_match_position: None,
            });
            is_in_run = true;
        }
        match (selects(version.value), is_in_run, runs.last_mut()) {
            (true, true, Some(run)) => run.next_match_position = Some(version.position),
            (false, false, _) => runs.push(NonMatchingRun {
                begin: VersionPoint::at(version.position),
                next_match_position: None,
            }),
            _ => {}
        }
        is_in_run = !selects(version.value);
    }
    if may_have_hidden_run && !is_in_run {
        runs.push(NonMatchingRun {
            begin: VersionPoint::gap_after(chain.versions.len()),
            next_match_position: None,
        });
    }
    Some(runs)
}

impl<'h> PredicateRuns<'h> {
    fn build(
        predicate: &'h ReadPredicate,
        versions: &VersionOrder<'h>,
        graph: &mut SerializationGraph<'h>,
    ) -> Self {
        let mut predicate_runs = PredicateRuns::default();
        let (from, to) = predicate.key_range();
        if to.is_some_and(|to| to < from) {
            return predicate_runs;
        }
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        for (&key, chain) in versions.chains_by_key.range::<str, _>(bounds) {
            let Some(runs) = non_matching_runs(predicate, key, chain, &versions.unnumbered_writes)
            else {
                continue;
            };
            match (&runs[..], runs[0].next_match_position.and_then(|next| chain.version_at(next))) {
                ([_], Some(first)) => {
                    predicate_runs
                        .leaf_index_by_key
                        .insert(key, predicate_runs.single_run_keys.len());
                    predicate_runs.single_run_keys.push((key, first));
                }
                _ => predicate_runs.multi_run_keys.push((key, runs)),
            }
        }
        predicate_runs.build_tree(predicate, graph);
        predicate_runs
    }

    fn build_tree(&mut self, predicate: &'h ReadPredicate, graph: &mut SerializationGraph<'h>) {
        let count = self.single_run_keys.len();
        self.tree_offset = graph.add_auxiliary_nodes(count);
        for node in 1..count {
            for child in [2 * node, 2 * node + 1] {
                let edge = self.edge_to_tree_node(predicate, child, EdgeClass::Auxiliary, 0);
                graph.add_edge(self.tree_offset + node, edge);
            }
        }
    }

    /// Returns an edge to a tree node, or to the transaction if the node is a leaf.
    fn edge_to_tree_node(
        &self,
        predicate: &'h ReadPredicate,
        node: usize,
        class: EdgeClass,
        op_index: usize,
    ) -> DependencyEdge<'h> {
        let read_method = ReadMethod::MissedByPredicate(predicate.description());
        let reason = EdgeReason { op_index, read_method, ..EdgeReason::default() };
        match node.checked_sub(self.single_run_keys.len()) {
            Some(leaf) => {
                let (key, first) = self.single_run_keys[leaf];
                let reason = EdgeReason { key, later_version: Some(first), ..reason };
                DependencyEdge { to: first.writer, class, needs_real_time: false, reason }
            }
            None => DependencyEdge {
                to: self.tree_offset + node,
                class,
                needs_real_time: false,
                reason,
            },
        }
    }

    /// Returns the tree nodes that cover all leaves except those in `skipped`.
    fn covering_nodes(&self, mut skipped: Vec<usize>) -> Vec<usize> {
        let count = self.single_run_keys.len();
        skipped.push(count);
        skipped.sort_unstable();
        let mut nodes = Vec::new();
        let mut begin = 0;
        for end in skipped {
            let (mut low, mut high) = (begin + count, end + count);
            while low < high {
                if low % 2 == 1 {
                    nodes.push(low);
                    low += 1;
                }
                if high % 2 == 1 {
                    high -= 1;
                    nodes.push(high);
                }
                (low, high) = (low / 2, high / 2);
            }
            begin = end + 1;
        }
        nodes
    }
}

/// A transaction that reads by predicate.
struct PredicateReader<'a, 'h> {
    history: &'h TxnHistory,
    versions: &'a VersionOrder<'h>,
    txn_index: usize,
    /// The position of the version that it read of each key, before it wrote this key.
    read_positions: HashMap<&'h str, usize>,
    /// All keys that it writes.
    writes: HashSet<&'h str>,
    /// Keys written before the current operation.
    written_so_far: HashSet<&'h str>,
}

/// One read by predicate, with its operation index and its result.
struct PredicateRead<'a, 'h> {
    op_index: usize,
    predicate: &'h ReadPredicate,
    matched: HashMap<&'h str, ObservedVersion>,
    unmatched: HashMap<&'h str, ObservedVersion>,
    predicate_runs: &'a PredicateRuns<'h>,
}

impl<'h> PredicateIndex<'h> {
    /// Adds the edges of all predicate reads of one transaction. Returns the number of keys that were undecided, or
    /// decided by real time alone.
    pub fn add_predicate_reads(
        &mut self,
        graph: &mut SerializationGraph<'h>,
        history: &'h TxnHistory,
        versions: &VersionOrder<'h>,
        index: usize,
    ) -> AmbiguityCounts {
        let mut counts = AmbiguityCounts::default();
        let ops = &history.transactions[index].ops;
        if !ops.iter().any(|op| matches!(op, HistoryOp::ReadWhere { .. })) {
            return counts;
        }
        let mut reader = PredicateReader {
            history,
            versions,
            txn_index: index,
            read_positions: HashMap::new(),
            writes: HashSet::new(),
            written_so_far: HashSet::new(),
        };
        reader.collect_accesses(ops);
        for (op_index, operation) in ops.iter().enumerate() {
            match operation {
                HistoryOp::Write { key, .. } => {
                    reader.written_so_far.insert(key);
                }
                HistoryOp::ReadWhere { predicate, matched, unmatched } => {
                    let predicate_runs = self
                        .by_description
                        .entry(predicate.description())
                        .or_insert_with(|| PredicateRuns::build(predicate, versions, graph));
                    let to_entry = |(key, seen): &'h (String, ObservedVersion)| (&**key, *seen);
                    let matched = matched.iter().map(to_entry).collect();
                    let unmatched = unmatched.iter().map(to_entry).collect();
                    let read =
                        PredicateRead { op_index, predicate, matched, unmatched, predicate_runs };
                    reader.add_edges(graph, &read, &mut counts);
                }
                _ => {}
            }
        }
        counts
    }

    /// Returns a reason for each predicate read that missed `key` as written by `writer`. Returns nothing for keys with
    /// several runs.
    pub fn missed_key_reasons(
        &self,
        history: &'h TxnHistory,
        reader: usize,
        writer: usize,
        key: &'h str,
    ) -> Vec<EdgeReason<'h>> {
        let mut reasons = Vec::new();
        for (op_index, operation) in history.transactions[reader].ops.iter().enumerate() {
            match operation {
                // After its own write, the transaction sees that write.
                HistoryOp::Write { key: written_key, .. } if written_key == key => break,
                HistoryOp::ReadWhere { predicate, matched, .. } => {
                    let description = predicate.description();
                    let Some(predicate_runs) = self.by_description.get(description) else {
                        continue;
                    };
                    let leaf = predicate_runs
                        .leaf_index_by_key
                        .get(key)
                        .map(|leaf| predicate_runs.single_run_keys[*leaf]);
                    let Some((_, first)) = leaf.filter(|(_, first)| first.writer == writer) else {
                        continue;
                    };
                    if matched.iter().all(|(selected, _)| selected != key) {
                        let read_method = ReadMethod::MissedByPredicate(description);
                        reasons.push(EdgeReason {
                            key,
                            earlier_version: None,
                            later_version: Some(first),
                            op_index,
                            read_method,
                        });
                    }
                }
                _ => {}
            }
        }
        reasons
    }
}

impl<'h> PredicateReader<'_, 'h> {
    /// Records the versions that the transaction read before it wrote the keys, and the keys it writes.
    fn collect_accesses(&mut self, ops: &'h [HistoryOp]) {
        for op in ops {
            match op {
                HistoryOp::Write { key, .. } => {
                    self.writes.insert(key);
                }
                HistoryOp::Read { key, seen } => self.record_read(key, seen.map(|seen| seen.value)),
                HistoryOp::ReadWhere { matched, .. } => {
                    matched.iter().for_each(|(key, seen)| self.record_read(key, Some(seen.value)));
                }
                _ => {}
            }
        }
    }

    fn record_read(&mut self, key: &'h str, value: Option<i64>) {
        let chain = self.versions.chains_by_key.get(key).filter(|_| !self.writes.contains(key));
        let position =
            chain.and_then(|chain| value.map_or(Some(0), |value| chain.position_of_value(value)));
        if let Some(position) = position {
            self.read_positions.entry(key).or_insert(position);
        }
    }

    fn add_edges(
        &self,
        graph: &mut SerializationGraph<'h>,
        read: &PredicateRead<'_, 'h>,
        counts: &mut AmbiguityCounts,
    ) {
        let PredicateRead { op_index, predicate, predicate_runs, .. } = read;
        // A selected record counts as a read by key.
        for (&key, observed) in &read.matched {
            if !self.written_so_far.contains(key) {
                let read_method = ReadMethod::SelectedByPredicate(predicate.description());
                let reason =
                    EdgeReason { key, op_index: *op_index, read_method, ..EdgeReason::default() };
                let chain = self.versions.chains_by_key.get(key);
                graph.add_read_edges(self.txn_index, chain, Some(observed.value), reason);
            }
        }
        // The reader precedes the writer of each key with one run that it has missed.
        let mut skipped: Vec<usize> = Vec::new();
        for key in read.matched.keys().chain(&self.written_so_far) {
            skipped.extend(predicate_runs.leaf_index_by_key.get(key));
        }
        for key in &self.writes {
            let is_own_write =
                |leaf: &&usize| predicate_runs.single_run_keys[**leaf].1.writer == self.txn_index;
            skipped.extend(predicate_runs.leaf_index_by_key.get(key).filter(is_own_write));
        }
        for (key, observed) in &read.unmatched {
            let chain = self.versions.chains_by_key.get(key);
            let has_position =
                chain.is_some_and(|chain| chain.position_of_value(observed.value).is_some());
            if let Some(leaf) = predicate_runs.leaf_index_by_key.get(key).filter(|_| !has_position)
            {
                skipped.push(*leaf);
                counts.undecided_count += 1;
            }
        }
        for node in predicate_runs.covering_nodes(skipped) {
            let edge = predicate_runs.edge_to_tree_node(
                predicate,
                node,
                EdgeClass::PredicateReadWrite,
                *op_index,
            );
            graph.add_edge(self.txn_index, edge);
        }
        // For a missed key with several runs, the run that was seen must be determined first.
        for (key, runs) in &predicate_runs.multi_run_keys {
            let is_seen = read.matched.contains_key(key) || self.written_so_far.contains(key);
            if is_seen {
                continue;
            }
            match self.add_missed_key_edges(graph, read, key, runs) {
                None => counts.undecided_count += 1,
                Some(is_decided_by_time) => {
                    counts.decided_by_time_count += usize::from(is_decided_by_time)
                }
            }
        }
    }

    /// Adds the edges of a key with several runs that was not selected. Returns whether only real time determined the
    /// run, or `None` if nothing did.
    fn add_missed_key_edges(
        &self,
        graph: &mut SerializationGraph<'h>,
        read: &PredicateRead<'_, 'h>,
        key: &'h str,
        runs: &[NonMatchingRun],
    ) -> Option<bool> {
        let chain = self.versions.chains_by_key.get(key)?;
        let reported = read.unmatched.get(key).map(|seen| chain.position_of_value(seen.value));
        let observed_run = match reported {
            Some(position) => position
                .and_then(|position| run_containing(runs, VersionPoint::at(position)))
                .map(|run| ObservedRun { run, is_decided_by_time: false }),
            None => self.choose_run(key, chain, runs),
        };
        let ObservedRun { run, is_decided_by_time: needs_real_time } = observed_run?;
        let read_method = ReadMethod::MissedByPredicate(read.predicate.description());
        let reason =
            EdgeReason { key, op_index: read.op_index, read_method, ..EdgeReason::default() };
        if let Some(seen) = chain.version_at(run.begin.position) {
            // If the reader itself later wrote the first version of the run, it saw a version that came too early. The
            // edge then starts at the writer of the reported version, which follows the reader's own write.
            let reported = reported.flatten().and_then(|position| chain.version_at(position));
            let seen = reported.filter(|_| seen.writer == self.txn_index).unwrap_or(seen);
            let reason = EdgeReason { earlier_version: Some(seen), ..reason };
            let class = EdgeClass::WriteRead;
            graph.add_edge(
                seen.writer,
                DependencyEdge { to: self.txn_index, class, needs_real_time, reason },
            );
        }
        if let Some(next) = run.next_match_position.and_then(|next| chain.version_at(next)) {
            let reason = EdgeReason { later_version: Some(next), ..reason };
            let class = EdgeClass::PredicateReadWrite;
            graph.add_edge(
                self.txn_index,
                DependencyEdge { to: next.writer, class, needs_real_time, reason },
            );
        }
        Some(needs_real_time)
    }

    fn choose_run(
        &self,
        key: &'h str,
        chain: &VersionChain,
        runs: &[NonMatchingRun],
    ) -> Option<ObservedRun> {
        // In any serial order, a transaction that writes a key sees the version just before its own.
        let own_write = || chain.versions.iter().find(|version| version.writer == self.txn_index);
        let own_write = || self.writes.contains(key).then(own_write).flatten();
        let own_write = || match own_write()
            .map(|own_write| (own_write.position - 1, own_write.gap_before))?
        {
            (before, VersionGap::Contiguous) => Some(VersionPoint::at(before)),
            (before, VersionGap::UnreportedByOtherWriters) => Some(VersionPoint::gap_after(before)),
            (_, VersionGap::SameWriter) => None,
        };
        let read = self.read_positions.get(key).map(|position| VersionPoint::at(*position));
        if let Some(point) = read.or_else(own_write) {
            return run_containing(runs, point)
                .map(|run| ObservedRun { run, is_decided_by_time: false });
        }
        let span = self.history.transactions[self.txn_index].valid_time_span()?;
        let is_possible_in_real_time = |run: &&NonMatchingRun| {
            !self.is_past(chain, run, span) && !self.is_future(key, chain, run)
        };
        let mut possible = runs.iter().filter(is_possible_in_real_time);
        match (possible.next(), possible.next()) {
            (Some(only), None) => Some(ObservedRun { run: *only, is_decided_by_time: true }),
            (Some(_), Some(_)) => None,
            // No run fits. Return the last one that had certainly ended, so that the violation is reported.
            (None, _) => {
                let past = runs.iter().rfind(|run| self.is_past(chain, run, span));
                past.map(|run| ObservedRun { run: *run, is_decided_by_time: true })
            }
        }
    }

    /// Returns true if an acknowledged write had ended the run before the transaction began.
    fn is_past(&self, chain: &VersionChain, run: &NonMatchingRun, (began, _): (u64, u64)) -> bool {
        let next = run.next_match_position.and_then(|next| chain.version_at(next));
        let writer = next.map(|next| &self.history.transactions[next.writer]);
        let acknowledged = writer.filter(|writer| writer.outcome == TxnOutcome::Committed);
        acknowledged
            .and_then(|writer| writer.valid_time_span())
            .is_some_and(|(_, ended)| ended < began)
    }

    /// Returns true if the run began only after the transaction had ended.
    fn is_future(&self, key: &str, chain: &VersionChain, run: &NonMatchingRun) -> bool {
        let transactions = &self.history.transactions;
        let transaction = &transactions[self.txn_index];
        let Some((_, ended)) =
            transaction.valid_time_span().filter(|_| transaction.outcome == TxnOutcome::Committed)
        else {
            return false;
        };
        let began_later = |writer: usize| {
            transactions[writer].valid_time_span().is_some_and(|(began, _)| ended < began)
        };
        match run.begin {
            VersionPoint { position, is_in_gap: false } => {
                chain.version_at(position).is_some_and(|first| began_later(first.writer))
            }
            VersionPoint { is_in_gap: true, .. } => self
                .versions
                .unnumbered_writes
                .get(key)
                .into_iter()
                .flatten()
                .all(|write| began_later(write.writer)),
        }
    }
}

/// Returns the last run that begins at or before `point`.
fn run_containing(runs: &[NonMatchingRun], point: VersionPoint) -> Option<NonMatchingRun> {
    runs.iter().rfind(|run| run.begin <= point).copied()
}
