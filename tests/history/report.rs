//! The result of a check: the anomalies found, each with its reasons, and counters that show how much could be decided.

use std::fmt;

/// An anomaly, ordered from the most to the least severe. The names are Adya's where he defines one, and otherwise
/// those of the Hermitage test suite. The first three, and aborted and intermediate reads, are found without the graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AnomalyKind {
    /// Observations contradict each other: no order of versions explains them.
    Contradiction,
    /// A read returned a version that no transaction wrote.
    UnwrittenValue,
    /// A transaction did not see its own write.
    MissedOwnWrite,
    /// Write cycle: two transactions overwrote each other.
    G0,
    /// Aborted read: a transaction read a version that was rolled back.
    G1a,
    /// Intermediate read: a transaction read a version that its writer itself overwrote.
    G1b,
    /// Circular information flow: a cycle of ww and wr edges.
    G1c,
    /// Observed transaction vanishes: a transaction saw another's writes, and a later read did not.
    OTV,
    /// Predicate-many-preceders: two reads by predicate disagree on whether a record is selected.
    PMP,
    /// Lost update: a transaction overwrote a version that it had not read.
    P4,
    /// Another cycle with exactly one rw edge: read skew.
    GSingle,
    /// A cycle with two or more rw edges, all by key: write skew.
    G2Item,
    /// A cycle with two or more rw edges, one of them by predicate: phantoms.
    G2,
}

impl AnomalyKind {
    /// All kinds, in order of severity.
    pub const ALL: [AnomalyKind; 13] = [
        AnomalyKind::Contradiction,
        AnomalyKind::UnwrittenValue,
        AnomalyKind::MissedOwnWrite,
        AnomalyKind::G0,
        AnomalyKind::G1a,
        AnomalyKind::G1b,
        AnomalyKind::G1c,
        AnomalyKind::OTV,
        AnomalyKind::PMP,
        AnomalyKind::P4,
        AnomalyKind::GSingle,
        AnomalyKind::G2Item,
        AnomalyKind::G2,
    ];

    fn name_and_meaning(self) -> (&'static str, &'static str) {
        match self {
            AnomalyKind::Contradiction => ("contradiction", "no order of versions explains it"),
            AnomalyKind::UnwrittenValue => ("unwritten", "a version that nobody wrote"),
            AnomalyKind::MissedOwnWrite => ("internal", "own writes not seen"),
            AnomalyKind::G0 => ("G0", "write cycle"),
            AnomalyKind::G1a => ("G1a", "aborted read"),
            AnomalyKind::G1b => ("G1b", "intermediate read"),
            AnomalyKind::G1c => ("G1c", "circular information flow"),
            AnomalyKind::OTV => ("OTV", "observed transaction vanishes"),
            AnomalyKind::PMP => ("PMP", "predicate-many-preceders"),
            AnomalyKind::P4 => ("P4", "lost update"),
            AnomalyKind::GSingle => ("G-single", "read skew"),
            AnomalyKind::G2Item => ("G2-item", "write skew"),
            AnomalyKind::G2 => ("G2", "phantoms"),
        }
    }

    /// A description in a few words.
    pub fn meaning(self) -> &'static str {
        self.name_and_meaning().1
    }
}

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name_and_meaning().0)
    }
}

/// Maximum number of reasons printed for an anomaly, and of graph-free anomalies kept for each kind. The rest is only
/// counted.
const REPORTED_MAX: usize = 50;

/// One phenomenon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The kind.
    pub kind: AnomalyKind,
    /// True if the anomaly depends on real time: on one transaction having ended before another began.
    pub needs_real_time: bool,
    /// The transactions involved. For a cycle these are its members in order; each precedes the next, and the last
    /// precedes the first.
    pub transactions: Vec<u64>,
    /// The reasons in sentences; for a cycle, one for each edge.
    pub reasons: Vec<String>,
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.needs_real_time {
            true => write!(f, "real-time violation, {} with real time:", self.kind)?,
            false => write!(f, "{} ({}):", self.kind, self.kind.meaning())?,
        }
        for reason in self.reasons.iter().take(REPORTED_MAX) {
            write!(f, "\n  {reason}")?;
        }
        match self.reasons.len().checked_sub(REPORTED_MAX) {
            None | Some(0) => Ok(()),
            Some(more) => write!(f, "\n  and {more} more"),
        }
    }
}

/// The result of checking a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnomalyReport {
    /// The anomalies found. For cycles, one of each kind per strongly connected component.
    pub anomalies: Vec<Anomaly>,
    /// Transactions that count as committed.
    pub transaction_count: usize,
    /// Dependencies between them.
    pub edge_count: usize,
    /// Observations with several explanations, which were not used.
    pub undecided_count: usize,
    /// Observations that only real time could explain. Cycles that use them count as real-time anomalies.
    pub decided_by_time_count: usize,
    /// Anomalies that were counted and not kept.
    pub omitted_count: usize,
}

impl AnomalyReport {
    /// Returns true if no anomaly was found: the history is strictly serializable, as far as it was observed.
    pub fn is_clean(&self) -> bool {
        self.anomalies.is_empty()
    }

    /// Returns true if all anomalies found are real-time violations.
    pub fn is_serializable(&self) -> bool {
        self.anomalies.iter().all(|anomaly| anomaly.needs_real_time)
    }

    /// The kinds found without real time, each once, most severe first.
    pub fn anomaly_kinds_ignoring_real_time(&self) -> Vec<AnomalyKind> {
        let mut kinds: Vec<AnomalyKind> = self
            .anomalies
            .iter()
            .filter(|anomaly| !anomaly.needs_real_time)
            .map(|anomaly| anomaly.kind)
            .collect();
        kinds.dedup();
        kinds
    }

    /// The kinds found that depend on real time.
    pub fn kinds_with_real_time(&self) -> Vec<AnomalyKind> {
        let mut kinds: Vec<AnomalyKind> = self
            .anomalies
            .iter()
            .filter(|anomaly| anomaly.needs_real_time)
            .map(|anomaly| anomaly.kind)
            .collect();
        kinds.dedup();
        kinds
    }

    pub(super) fn add_anomaly(
        &mut self,
        kind: AnomalyKind,
        transactions: Vec<u64>,
        reason: String,
    ) {
        let anomaly = Anomaly { kind, needs_real_time: false, transactions, reasons: vec![reason] };
        let same_kind = || self.anomalies.iter().filter(|existing| existing.kind == kind);
        if same_kind().any(|existing| *existing == anomaly) {
            return;
        }
        if same_kind().count() < REPORTED_MAX {
            self.anomalies.push(anomaly)
        } else {
            self.omitted_count += 1
        }
    }
}

impl fmt::Display for AnomalyReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AnomalyReport {
            transaction_count: transactions,
            edge_count: edges,
            undecided_count: undecided,
            anomalies,
            omitted_count: omitted,
            ..
        } = self;
        let count = anomalies.len() + omitted;
        write!(
            f,
            "{transactions} transactions, {edges} dependencies, {undecided} undecided, \
             {count} anomalies"
        )?;
        anomalies.iter().try_for_each(|anomaly| write!(f, "\n{anomaly}"))
    }
}
