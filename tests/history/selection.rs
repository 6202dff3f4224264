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

use super::graph::{Class, Edge, Graph, How, Reason};
use super::numbers::Spare;
use super::versions::{Chain, Gap, Version, Versions};
use super::{End, History, Op, Predicate, Seen};

/// The runs of all predicates, by description.
#[derive(Debug, Default)]
pub(super) struct Selections<'h> {
    known: HashMap<&'h str, Selection<'h>>,
}

#[derive(Debug, Default)]
struct Selection<'h> {
    /// Keys with one run, each with its first matching version.
    entering: Vec<(&'h str, Version)>,
    /// The index of each key in `entering`.
    leaves: HashMap<&'h str, usize>,
    /// Keys with several runs.
    moving: Vec<(&'h str, Vec<Run>)>,
    /// Offset of the tree over `entering` in the graph: tree node `n` is graph node `tree + n`. The root is node 1, and
    /// the children of node `n` are `2n` and `2n + 1`. Nodes from `entering.len()` on are the leaves.
    tree: usize,
}

/// Consecutive versions that do not match.
#[derive(Clone, Copy, Debug)]
struct Run {
    begin: VersionPoint,
    /// The position of the matching version that follows.
    next: Option<usize>,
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
pub(super) struct Doubts {
    /// The run could not be determined.
    pub undecided: usize,
    /// The run was determined from real time alone.
    pub timed: usize,
}

/// The run that a predicate read has seen.
struct ObservedRun {
    run: Run,
    /// Whether only real time determined the run.
    by_time: bool,
}

/// Returns the runs of a key, or `None` if no version of it matches.
fn runs(
    predicate: &Predicate,
    key: &str,
    chain: &Chain,
    spare: &HashMap<&str, Vec<Spare>>,
) -> Option<Vec<Run>> {
    let selects = |value: i64| predicate.passes(key, value);
    if !chain.versions.iter().any(|version| selects(version.value)) {
        return None;
    }
    let mut spare = spare.get(key).into_iter().flatten();
    let may_hide = spare.any(|spare| !selects(spare.value));
    let mut runs = vec![Run { begin: VersionPoint::at(0), next: None }];
    let mut is_open = true;
    for version in &chain.versions {
        if version.gap != Gap::No && may_hide && !is_open {
            runs.push(Run { begin: VersionPoint::gap_after(version.place - 1), next: None });
            is_open = true;
        }
        match (selects(version.value), is_open, runs.last_mut()) {
            (true, true, Some(run)) => run.next = Some(version.place),
            (false, false, _) => {
                runs.push(Run { begin: VersionPoint::at(version.place), next: None })
            }
            _ => {}
        }
        is_open = !selects(version.value);
    }
    if may_hide && !is_open {
        runs.push(Run { begin: VersionPoint::gap_after(chain.versions.len()), next: None });
    }
    Some(runs)
}

impl<'h> Selection<'h> {
    fn of(predicate: &'h Predicate, versions: &Versions<'h>, graph: &mut Graph<'h>) -> Self {
        let mut selection = Selection::default();
        let (from, to) = predicate.range();
        if to.is_some_and(|to| to < from) {
            return selection;
        }
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        for (&key, chain) in versions.registers.range::<str, _>(bounds) {
            let Some(runs) = runs(predicate, key, chain, &versions.spare) else { continue };
            match (&runs[..], runs[0].next.and_then(|next| chain.at(next))) {
                ([_], Some(first)) => {
                    selection.leaves.insert(key, selection.entering.len());
                    selection.entering.push((key, first));
                }
                _ => selection.moving.push((key, runs)),
            }
        }
        selection.plant(predicate, graph);
        selection
    }

    fn plant(&mut self, predicate: &'h Predicate, graph: &mut Graph<'h>) {
        let count = self.entering.len();
        self.tree = graph.lead_on(count);
        for node in 1..count {
            for child in [2 * node, 2 * node + 1] {
                let edge = self.edge(predicate, child, Class::Onward, 0);
                graph.add(self.tree + node, edge);
            }
        }
    }

    /// Returns an edge to a tree node, or to the transaction if the node is a leaf.
    fn edge(&self, predicate: &'h Predicate, node: usize, class: Class, op: usize) -> Edge<'h> {
        let how = How::Missed(predicate.description());
        let reason = Reason { op, how, ..Reason::default() };
        match node.checked_sub(self.entering.len()) {
            Some(leaf) => {
                let (key, first) = self.entering[leaf];
                let reason = Reason { key, after: Some(first), ..reason };
                Edge { to: first.by, class, timed: false, reason }
            }
            None => Edge { to: self.tree + node, class, timed: false, reason },
        }
    }

    /// Returns the tree nodes that cover all leaves except those in `left_out`.
    fn cover(&self, mut left_out: Vec<usize>) -> Vec<usize> {
        let count = self.entering.len();
        left_out.push(count);
        left_out.sort_unstable();
        let mut nodes = Vec::new();
        let mut begin = 0;
        for end in left_out {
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
struct Reader<'a, 'h> {
    history: &'h History,
    versions: &'a Versions<'h>,
    index: usize,
    /// The position of the version that it read of each key, before it wrote this key.
    places: HashMap<&'h str, usize>,
    /// All keys that it writes.
    writes: HashSet<&'h str>,
    /// Keys written before the current operation.
    own: HashSet<&'h str>,
}

/// One read by predicate, with its operation index and its result.
struct Read<'a, 'h> {
    op: usize,
    predicate: &'h Predicate,
    matched: HashMap<&'h str, Seen>,
    unmatched: HashMap<&'h str, Seen>,
    selection: &'a Selection<'h>,
}

impl<'h> Selections<'h> {
    /// Adds the edges of all predicate reads of one transaction. Returns the number of keys that were undecided, or
    /// decided by real time alone.
    pub fn reads(
        &mut self,
        graph: &mut Graph<'h>,
        history: &'h History,
        versions: &Versions<'h>,
        index: usize,
    ) -> Doubts {
        let mut doubts = Doubts::default();
        let ops = &history.transactions[index].ops;
        if !ops.iter().any(|op| matches!(op, Op::ReadWhere { .. })) {
            return doubts;
        }
        let mut reader = Reader {
            history,
            versions,
            index,
            places: HashMap::new(),
            writes: HashSet::new(),
            own: HashSet::new(),
        };
        reader.gather(ops);
        for (op, done) in ops.iter().enumerate() {
            match done {
                Op::Write { key, .. } => {
                    reader.own.insert(key);
                }
                Op::ReadWhere { predicate, matched, unmatched } => {
                    let selection = self
                        .known
                        .entry(predicate.description())
                        .or_insert_with(|| Selection::of(predicate, versions, graph));
                    let told = |(key, seen): &'h (String, Seen)| (&**key, *seen);
                    let matched = matched.iter().map(told).collect();
                    let unmatched = unmatched.iter().map(told).collect();
                    let read = Read { op, predicate, matched, unmatched, selection };
                    reader.read(graph, &read, &mut doubts);
                }
                _ => {}
            }
        }
        doubts
    }

    /// Returns a reason for each predicate read that missed `key` as written by `writer`. Returns nothing for keys with
    /// several runs.
    pub fn missed(
        &self,
        history: &'h History,
        reader: usize,
        writer: usize,
        key: &'h str,
    ) -> Vec<Reason<'h>> {
        let mut found = Vec::new();
        for (op, done) in history.transactions[reader].ops.iter().enumerate() {
            match done {
                // After its own write, the transaction sees that write.
                Op::Write { key: own, .. } if own == key => break,
                Op::ReadWhere { predicate, matched, .. } => {
                    let description = predicate.description();
                    let Some(selection) = self.known.get(description) else { continue };
                    let leaf = selection.leaves.get(key).map(|leaf| selection.entering[*leaf]);
                    let Some((_, first)) = leaf.filter(|(_, first)| first.by == writer) else {
                        continue;
                    };
                    if matched.iter().all(|(selected, _)| selected != key) {
                        let how = How::Missed(description);
                        found.push(Reason { key, before: None, after: Some(first), op, how });
                    }
                }
                _ => {}
            }
        }
        found
    }
}

impl<'h> Reader<'_, 'h> {
    /// Records the versions that the transaction read before it wrote the keys, and the keys it writes.
    fn gather(&mut self, ops: &'h [Op]) {
        for op in ops {
            match op {
                Op::Write { key, .. } => {
                    self.writes.insert(key);
                }
                Op::Read { key, seen } => self.note(key, seen.map(|seen| seen.value)),
                Op::ReadWhere { matched, .. } => {
                    matched.iter().for_each(|(key, seen)| self.note(key, Some(seen.value)));
                }
                _ => {}
            }
        }
    }

    fn note(&mut self, key: &'h str, value: Option<i64>) {
        let chain = self.versions.registers.get(key).filter(|_| !self.writes.contains(key));
        let place = chain.and_then(|chain| value.map_or(Some(0), |value| chain.place(value)));
        if let Some(place) = place {
            self.places.entry(key).or_insert(place);
        }
    }

    fn read(&self, graph: &mut Graph<'h>, read: &Read<'_, 'h>, doubts: &mut Doubts) {
        let Read { op, predicate, selection, .. } = read;
        // A selected record counts as a read by key.
        for (&key, seen) in &read.matched {
            if !self.own.contains(key) {
                let how = How::Selected(predicate.description());
                let reason = Reason { key, op: *op, how, ..Reason::default() };
                let chain = self.versions.registers.get(key);
                graph.read(self.index, chain, Some(seen.value), reason);
            }
        }
        // The reader precedes the writer of each key with one run that it has missed.
        let mut left_out: Vec<usize> = Vec::new();
        for key in read.matched.keys().chain(&self.own) {
            left_out.extend(selection.leaves.get(key));
        }
        for key in &self.writes {
            let own = |leaf: &&usize| selection.entering[**leaf].1.by == self.index;
            left_out.extend(selection.leaves.get(key).filter(own));
        }
        for (key, seen) in &read.unmatched {
            let chain = self.versions.registers.get(key);
            let has_place = chain.is_some_and(|chain| chain.place(seen.value).is_some());
            if let Some(leaf) = selection.leaves.get(key).filter(|_| !has_place) {
                left_out.push(*leaf);
                doubts.undecided += 1;
            }
        }
        for node in selection.cover(left_out) {
            let edge = selection.edge(predicate, node, Class::PredicateReadWrite, *op);
            graph.add(self.index, edge);
        }
        // For a missed key with several runs, the run that was seen must be determined first.
        for (key, runs) in &selection.moving {
            let seen = read.matched.contains_key(key) || self.own.contains(key);
            if seen {
                continue;
            }
            match self.miss(graph, read, key, runs) {
                None => doubts.undecided += 1,
                Some(timed) => doubts.timed += usize::from(timed),
            }
        }
    }

    /// Adds the edges of a key with several runs that was not selected. Returns whether only real time determined the
    /// run, or `None` if nothing did.
    fn miss(
        &self,
        graph: &mut Graph<'h>,
        read: &Read<'_, 'h>,
        key: &'h str,
        runs: &[Run],
    ) -> Option<bool> {
        let chain = self.versions.registers.get(key)?;
        let told = read.unmatched.get(key).map(|seen| chain.place(seen.value));
        let chosen = match told {
            Some(place) => place
                .and_then(|place| around(runs, VersionPoint::at(place)))
                .map(|run| ObservedRun { run, by_time: false }),
            None => self.choose(key, chain, runs),
        };
        let ObservedRun { run, by_time: timed } = chosen?;
        let how = How::Missed(read.predicate.description());
        let reason = Reason { key, op: read.op, how, ..Reason::default() };
        if let Some(seen) = chain.at(run.begin.position) {
            // If the reader itself later wrote the first version of the run, it saw a version that came too early. The
            // edge then starts at the writer of the reported version, which follows the reader's own write.
            let told = told.flatten().and_then(|place| chain.at(place));
            let seen = told.filter(|_| seen.by == self.index).unwrap_or(seen);
            let reason = Reason { before: Some(seen), ..reason };
            let class = Class::WriteRead;
            graph.add(seen.by, Edge { to: self.index, class, timed, reason });
        }
        if let Some(next) = run.next.and_then(|next| chain.at(next)) {
            let reason = Reason { after: Some(next), ..reason };
            let class = Class::PredicateReadWrite;
            graph.add(self.index, Edge { to: next.by, class, timed, reason });
        }
        Some(timed)
    }

    fn choose(&self, key: &'h str, chain: &Chain, runs: &[Run]) -> Option<ObservedRun> {
        // In any serial order, a transaction that writes a key sees the version just before its own.
        let own = || chain.versions.iter().find(|version| version.by == self.index);
        let own = || self.writes.contains(key).then(own).flatten();
        let own = || match own().map(|own| (own.place - 1, own.gap))? {
            (before, Gap::No) => Some(VersionPoint::at(before)),
            (before, Gap::Foreign) => Some(VersionPoint::gap_after(before)),
            (_, Gap::Own) => None,
        };
        let read = self.places.get(key).map(|place| VersionPoint::at(*place));
        if let Some(spot) = read.or_else(own) {
            return around(runs, spot).map(|run| ObservedRun { run, by_time: false });
        }
        let span = self.history.transactions[self.index].time()?;
        let in_time =
            |run: &&Run| !self.is_past(chain, run, span) && !self.is_future(key, chain, run);
        let mut possible = runs.iter().filter(in_time);
        match (possible.next(), possible.next()) {
            (Some(only), None) => Some(ObservedRun { run: *only, by_time: true }),
            (Some(_), Some(_)) => None,
            // No run fits. Return the last one that had certainly ended, so that the violation is reported.
            (None, _) => {
                let past = runs.iter().rfind(|run| self.is_past(chain, run, span));
                past.map(|run| ObservedRun { run: *run, by_time: true })
            }
        }
    }

    /// Returns true if an acknowledged write had ended the run before the transaction began.
    fn is_past(&self, chain: &Chain, run: &Run, (began, _): (u64, u64)) -> bool {
        let next = run.next.and_then(|next| chain.at(next));
        let writer = next.map(|next| &self.history.transactions[next.by]);
        let acknowledged = writer.filter(|writer| writer.end == End::Committed);
        acknowledged.and_then(|writer| writer.time()).is_some_and(|(_, ended)| ended < began)
    }

    /// Returns true if the run began only after the transaction had ended.
    fn is_future(&self, key: &str, chain: &Chain, run: &Run) -> bool {
        let transactions = &self.history.transactions;
        let transaction = &transactions[self.index];
        let Some((_, ended)) = transaction.time().filter(|_| transaction.end == End::Committed)
        else {
            return false;
        };
        let later = |by: usize| transactions[by].time().is_some_and(|(began, _)| ended < began);
        match run.begin {
            VersionPoint { position, is_in_gap: false } => {
                chain.at(position).is_some_and(|first| later(first.by))
            }
            VersionPoint { is_in_gap: true, .. } => {
                self.versions.spare.get(key).into_iter().flatten().all(|one| later(one.by))
            }
        }
    }
}

/// Returns the last run that begins at or before `point`.
fn around(runs: &[Run], spot: VersionPoint) -> Option<Run> {
    runs.iter().rfind(|run| run.begin <= spot).copied()
}
