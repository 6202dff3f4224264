//! The version order of each key, as far as it is known, and the set of transactions that count as committed.
//! A key is either a register, whose writes replace its value, or a list, to which writes append elements.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::version_numbers::{InferredWrites, UnnumberedWrite, VersionNumbers};
use super::{AnomalyKind, AnomalyReport, HistoryOp, TxnHistory, TxnOutcome, reads};

/// One version of a key. For a list, the state after this element was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyVersion {
    /// Index of the transaction that wrote it.
    pub writer: usize,
    /// The value or the list element.
    pub value: i64,
    /// The version number from the database; `None` for list elements.
    pub register_version: Option<u64>,
    /// Its position in the chain, starting at 1.
    pub position: usize,
    /// Whether unreported versions precede it.
    pub gap_before: VersionGap,
}

/// Unreported versions directly before another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionGap {
    /// No version is missing.
    Contiguous,
    /// The transaction that wrote the later version may have written all of them.
    SameWriter,
    /// Other transactions wrote some of them.
    UnreportedByOtherWriters,
}

/// The known versions of one key. A version that its own transaction overwrote has no entry; the later version takes
/// its place.
#[derive(Clone, Debug, Default)]
pub(super) struct VersionChain {
    /// Committed versions, oldest first. The key is absent before the first.
    pub versions: Vec<KeyVersion>,
    /// Committed versions that follow all of `versions`, in unknown order.
    pub unordered_tail: Vec<KeyVersion>,
    positions: HashMap<i64, usize>,
}

impl VersionChain {
    /// Returns the position of the version with this value.
    pub fn position_of_value(&self, value: i64) -> Option<usize> {
        self.positions.get(&value).copied()
    }

    /// Returns the version at a position. Position 0 means absence.
    pub fn version_at(&self, position: usize) -> Option<KeyVersion> {
        self.versions.get(position.checked_sub(1)?).copied()
    }

    fn push(&mut self, writer: usize, value: i64, register_version: Option<u64>, gap: VersionGap) {
        let overwritten = self.versions.pop_if(|last| last.writer == writer);
        let gap = overwritten.map_or(gap, |overwritten| overwritten.gap_before);
        let position = self.versions.len() + 1;
        self.versions.push(KeyVersion {
            writer,
            value,
            register_version,
            position,
            gap_before: gap,
        });
        self.positions.insert(value, position);
    }
}

/// The writer of a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteInfo {
    /// Index of the transaction.
    pub writer: usize,
    /// True if the transaction wrote the key again.
    pub is_overwritten_by_own_txn: bool,
}

/// All writes, by key and value.
pub(super) type WriteIndex<'h> = HashMap<(&'h str, i64), WriteInfo>;

/// The versions of all keys.
#[derive(Debug, Default)]
pub(super) struct VersionOrder<'h> {
    /// Registers by key.
    pub chains_by_key: BTreeMap<&'h str, VersionChain>,
    /// Lists by key.
    pub lists: BTreeMap<&'h str, VersionChain>,
    /// Writes of registers without a known version, which may have taken effect.
    pub unnumbered_writes: HashMap<&'h str, Vec<UnnumberedWrite>>,
    /// For each transaction, whether it counts as committed.
    pub is_committed_by_txn: Vec<bool>,
}

/// Returns the elements that other transactions had appended when a list was read.
pub(super) fn without_own_appends<'e>(elements: &'e [i64], own_elements: &[i64]) -> &'e [i64] {
    elements.strip_suffix(own_elements).unwrap_or(elements)
}

impl<'h> VersionOrder<'h> {
    pub fn build(history: &'h TxnHistory, report: &mut AnomalyReport) -> Self {
        let register_writes = index_writes(history, report, false);
        let list_appends = index_writes(history, report, true);
        let resolved = resolve_versions(history, &register_writes, &list_appends, report);
        let ResolvedVersions { committed, numbers, unnumbered } = resolved;
        report.transaction_count = committed.iter().filter(|committed| **committed).count();
        let mut versions = VersionOrder {
            is_committed_by_txn: committed,
            unnumbered_writes: unnumbered,
            ..VersionOrder::default()
        };
        versions.order_registers(numbers, &register_writes);
        versions.order_lists(history, &list_appends, report);
        reads::check_reads(
            history,
            &versions.is_committed_by_txn,
            [&register_writes, &list_appends],
            report,
        );
        versions
    }

    fn order_registers(&mut self, numbers: VersionNumbers<'h>, written: &WriteIndex<'h>) {
        for (key, numbers) in numbers.values {
            let chain = self.chains_by_key.entry(key).or_default();
            for (number, value) in numbers {
                let writer = written.get(&(key, value)).map(|written| written.writer);
                if let Some(writer) = writer.filter(|writer| self.is_committed_by_txn[*writer]) {
                    let newest_version =
                        chain.versions.last().and_then(|last| last.register_version).unwrap_or(0);
                    let missing_version_count = (number - newest_version).saturating_sub(1);
                    let unnumbered = self.unnumbered_writes.get(key).into_iter().flatten();
                    let gap = match missing_version_count {
                        0 => VersionGap::Contiguous,
                        _ if unnumbered.filter(|write| write.writer == writer).count() as u64
                            >= missing_version_count =>
                        {
                            VersionGap::SameWriter
                        }
                        _ => VersionGap::UnreportedByOtherWriters,
                    };
                    chain.push(writer, value, Some(number), gap);
                }
            }
        }
    }

    /// Orders each list by the longest one that a committed transaction read. Every other list read must be a prefix.
    fn order_lists(
        &mut self,
        history: &'h TxnHistory,
        appended: &WriteIndex<'h>,
        report: &mut AnomalyReport,
    ) {
        // Find the longest read of each list.
        let mut longest_reads: BTreeMap<&str, (&[i64], u64)> = BTreeMap::new();
        for (index, transaction) in history.transactions.iter().enumerate() {
            for op in &transaction.ops {
                let HistoryOp::ReadList { key, elements } = op else { continue };
                if !self.is_committed_by_txn[index] {
                    continue;
                }
                let longest_read =
                    longest_reads.entry(key).or_insert((&elements[..], transaction.id));
                let (long, short) = match elements.len() > longest_read.0.len() {
                    true => (&elements[..], longest_read.0),
                    false => (longest_read.0, &elements[..]),
                };
                if !long.starts_with(short) {
                    let reason = format!(
                        "T{} read {key}={:?} and T{} read {key}={elements:?}: neither begins the \
                         other",
                        longest_read.1, longest_read.0, transaction.id
                    );
                    report.add_anomaly(
                        AnomalyKind::Contradiction,
                        vec![longest_read.1, transaction.id],
                        reason,
                    );
                } else if elements.len() > longest_read.0.len() {
                    *longest_read = (&elements[..], transaction.id);
                }
            }
        }
        // This read gives the order of its elements.
        for (key, (elements, reader)) in longest_reads {
            let distinct: BTreeSet<&i64> = elements.iter().collect();
            if distinct.len() < elements.len() {
                let reason = format!("T{reader} read {key}={elements:?}: an element stands twice");
                report.add_anomaly(AnomalyKind::Contradiction, vec![reader], reason);
            }
            let chain = self.lists.entry(key).or_default();
            for element in elements {
                let writer = appended.get(&(key, *element)).map(|written| written.writer);
                if let Some(writer) = writer.filter(|writer| self.is_committed_by_txn[*writer]) {
                    chain.push(writer, *element, None, VersionGap::Contiguous);
                }
            }
        }
        // Elements that no transaction has read follow in unknown order.
        for (index, transaction) in history.transactions.iter().enumerate() {
            for op in &transaction.ops {
                let HistoryOp::Append { key, element } = op else { continue };
                let chain = self.lists.entry(key).or_default();
                if self.is_committed_by_txn[index] && chain.position_of_value(*element).is_none() {
                    let position = chain.versions.len() + 1;
                    let writer = index;
                    let value = *element;
                    let number = None;
                    let gap = VersionGap::Contiguous;
                    chain.unordered_tail.push(KeyVersion {
                        writer,
                        value,
                        register_version: number,
                        position,
                        gap_before: gap,
                    });
                }
            }
        }
    }
}

/// Returns the writer of each value (or list element) of each key.
fn index_writes<'h>(
    history: &'h TxnHistory,
    report: &mut AnomalyReport,
    is_for_lists: bool,
) -> WriteIndex<'h> {
    let mut writers = WriteIndex::new();
    for (index, transaction) in history.transactions.iter().enumerate() {
        let mut last_values: HashMap<&str, i64> = HashMap::new();
        for op in &transaction.ops {
            let (key, value) = match op {
                HistoryOp::Write { key, value, .. } if !is_for_lists => (key, value),
                HistoryOp::Append { key, element } if is_for_lists => (key, element),
                _ => continue,
            };
            if let Some(previous_value) = last_values.insert(key, *value)
                && let Some(written) = writers.get_mut(&(key.as_str(), previous_value))
            {
                written.is_overwritten_by_own_txn = true;
            }
            let write_info = WriteInfo { writer: index, is_overwritten_by_own_txn: false };
            if let Some(other) = writers.insert((key.as_str(), *value), write_info) {
                let ids = vec![history.transactions[other.writer].id, transaction.id];
                let reason = format!(
                    "T{} and T{} both wrote {value} to {key}: histories to be judged write no \
                     value twice",
                    ids[0], ids[1]
                );
                report.add_anomaly(AnomalyKind::Contradiction, ids, reason);
            }
        }
    }
    writers
}

/// The versions of all registers, as reported and as inferred.
struct ResolvedVersions<'h> {
    committed: Vec<bool>,
    numbers: VersionNumbers<'h>,
    unnumbered: HashMap<&'h str, Vec<UnnumberedWrite>>,
}

/// Maximum number of rounds that assign missing versions to unanswered writes.
const ROUNDS_MAX: usize = 10;

/// Collects the version numbers. If the count and order of unanswered writes fit the missing versions exactly, these
/// writes took effect. Their transactions then count as committed, and their reads provide more versions for the next
/// round.
fn resolve_versions<'h>(
    history: &'h TxnHistory,
    written: &WriteIndex<'h>,
    appended: &WriteIndex<'h>,
    report: &mut AnomalyReport,
) -> ResolvedVersions<'h> {
    let mut inferred = HashMap::new();
    let mut round = 0;
    loop {
        round += 1;
        let committed = infer_committed(history, written, appended, &inferred);
        let mut contradictions = AnomalyReport::default();
        let numbers =
            VersionNumbers::collect(history, &committed, written, &inferred, &mut contradictions);
        let unnumbered = numbers.unnumbered_writes(history);
        let mut newly_inferred = numbers.infer_writes(&unnumbered);
        newly_inferred.retain(|write, _| !inferred.contains_key(write));
        if newly_inferred.is_empty() || round == ROUNDS_MAX || !contradictions.is_clean() {
            report.anomalies.append(&mut contradictions.anomalies);
            report.omitted_count += contradictions.omitted_count;
            // Contradicting observations explain missing versions, so the gaps are not reported as well.
            if report.is_clean() {
                numbers.report_gaps(&unnumbered, report);
            }
            return ResolvedVersions { committed, numbers, unnumbered };
        }
        inferred.extend(newly_inferred);
    }
}

/// Returns which transactions count as committed: the acknowledged ones, and those with unknown outcome if a committed
/// transaction read one of their writes or if one of their writes must be a missing version.
fn infer_committed(
    history: &TxnHistory,
    written: &WriteIndex<'_>,
    appended: &WriteIndex<'_>,
    inferred: &InferredWrites<'_>,
) -> Vec<bool> {
    let outcomes = history.transactions.iter().map(|transaction| transaction.outcome);
    let mut committed: Vec<bool> =
        outcomes.map(|outcome| outcome == TxnOutcome::Committed).collect();
    for writer in
        inferred.keys().filter_map(|write| written.get(write)).map(|written| written.writer)
    {
        committed[writer] |= history.transactions[writer].outcome == TxnOutcome::Unknown;
    }
    let mut worklist: Vec<usize> = (0..committed.len()).filter(|index| committed[*index]).collect();
    while let Some(reader) = worklist.pop() {
        let mut mark_writer_committed = |write_info: Option<&WriteInfo>| {
            let has_unknown_outcome =
                |writer: &usize| history.transactions[*writer].outcome == TxnOutcome::Unknown;
            if let Some(writer) =
                write_info.map(|write_info| write_info.writer).filter(has_unknown_outcome)
                && !std::mem::replace(&mut committed[writer], true)
            {
                worklist.push(writer);
            }
        };
        for op in &history.transactions[reader].ops {
            match op {
                HistoryOp::Read { key, seen: Some(seen) } => {
                    mark_writer_committed(written.get(&(key.as_str(), seen.value)));
                }
                HistoryOp::ReadList { key, elements } => {
                    elements.iter().for_each(|element| {
                        mark_writer_committed(appended.get(&(key.as_str(), *element)));
                    });
                }
                HistoryOp::ReadWhere { matched, unmatched, .. } => {
                    for (key, seen) in matched.iter().chain(unmatched) {
                        mark_writer_committed(written.get(&(key.as_str(), seen.value)));
                    }
                }
                _ => {}
            }
        }
    }
    committed
}
