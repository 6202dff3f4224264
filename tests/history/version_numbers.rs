//! Version numbers. The database numbers the revisions of each key from 1, without gaps, and returns the number with
//! each write and read. A missing number therefore belongs to a write whose response was lost.

use std::collections::{BTreeMap, HashMap};

use super::versions::WriteIndex;
use super::{AnomalyKind, AnomalyReport, HistoryOp, ObservedVersion, TxnHistory, TxnOutcome};

/// A write without a known version, which may have taken effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnnumberedWrite {
    /// Index of its transaction.
    pub writer: usize,
    /// The value.
    pub value: i64,
}

/// Writes that must have taken effect although they got no response. The version is given if only one is possible.
pub(super) type InferredWrites<'h> = HashMap<(&'h str, i64), Option<u64>>;

/// The mapping between values and version numbers of registers.
#[derive(Default)]
pub(super) struct VersionNumbers<'h> {
    /// The values of each key, by version.
    pub values: BTreeMap<&'h str, BTreeMap<u64, i64>>,
    version_by_value: HashMap<(&'h str, i64), u64>,
}

impl<'h> VersionNumbers<'h> {
    /// Collects the versions seen by committed transactions, and reports contradictions.
    pub fn collect(
        history: &'h TxnHistory,
        is_committed_by_txn: &[bool],
        written: &WriteIndex<'h>,
        inferred: &InferredWrites<'h>,
        report: &mut AnomalyReport,
    ) -> Self {
        let mut numbers = VersionNumbers::default();
        for (index, transaction) in history.transactions.iter().enumerate() {
            if !is_committed_by_txn[index] {
                continue;
            }
            // The versions of a transaction's own writes are provisional until it has ended.
            let is_from_other_txn = |key: &'h str, seen: &ObservedVersion| {
                written.get(&(key, seen.value)).is_none_or(|written| written.writer != index)
            };
            for op in &transaction.ops {
                match op {
                    HistoryOp::Write { key, value, version } => {
                        let inferred = inferred.get(&(key.as_str(), *value)).copied().flatten();
                        if let Some(version) = version.or(inferred) {
                            numbers.record(key, ObservedVersion { value: *value, version }, report);
                        }
                    }
                    HistoryOp::Read { key, seen: Some(seen) } if is_from_other_txn(key, seen) => {
                        numbers.record(key, *seen, report);
                    }
                    HistoryOp::ReadWhere { matched, unmatched, .. } => {
                        for (key, seen) in matched.iter().chain(unmatched) {
                            if is_from_other_txn(key, seen) {
                                numbers.record(key, *seen, report);
                            }
                        }
                    }
                    _ => {}
                }
            }
        }
        numbers
    }

    fn record(&mut self, key: &'h str, seen: ObservedVersion, report: &mut AnomalyReport) {
        let ObservedVersion { value, version } = seen;
        let number = *self.version_by_value.entry((key, value)).or_insert(version);
        if number != version {
            let reason = format!("{key}={value} is said to be version {version} and {number}");
            report.add_anomaly(AnomalyKind::Contradiction, Vec::new(), reason);
            return;
        }
        let known = *self.values.entry(key).or_default().entry(version).or_insert(value);
        if known != value {
            let reason = format!("version {version} of {key} is said to be {value} and {known}");
            report.add_anomaly(AnomalyKind::Contradiction, Vec::new(), reason);
        }
    }

    /// Returns the writes without a known version, by key.
    pub fn unnumbered_writes(
        &self,
        history: &'h TxnHistory,
    ) -> HashMap<&'h str, Vec<UnnumberedWrite>> {
        let mut unnumbered: HashMap<&str, Vec<UnnumberedWrite>> = HashMap::new();
        for (writer, transaction) in history.transactions.iter().enumerate() {
            for op in transaction.ops.iter().filter(|_| transaction.outcome != TxnOutcome::Aborted)
            {
                if let HistoryOp::Write { key, value, .. } = op
                    && !self.version_by_value.contains_key(&(key.as_str(), *value))
                {
                    unnumbered
                        .entry(key)
                        .or_default()
                        .push(UnnumberedWrite { writer, value: *value });
                }
            }
        }
        unnumbered
    }

    /// Returns the number of versions missing before the newest known one.
    fn missing_count(values: &BTreeMap<u64, i64>) -> u64 {
        let newest = values.keys().next_back().copied().unwrap_or(0);
        newest - values.range(1..).count() as u64
    }

    /// Reports keys with more missing versions than unanswered writes, because versions have no gaps.
    pub fn report_gaps(
        &self,
        unnumbered: &HashMap<&str, Vec<UnnumberedWrite>>,
        report: &mut AnomalyReport,
    ) {
        for (key, values) in &self.values {
            if Self::missing_count(values) > unnumbered.get(key).map_or(0, Vec::len) as u64 {
                let newest = values.keys().next_back().copied().unwrap_or(0);
                let first_missing = (1..).find(|number| !values.contains_key(number)).unwrap_or(0);
                let reason = format!(
                    "{key} has a version {newest}, and nobody wrote version {first_missing}"
                );
                report.add_anomaly(AnomalyKind::UnwrittenValue, Vec::new(), reason);
            }
        }
    }

    /// If a key has as many missing versions as unanswered writes, all these writes took effect. If they belong to one
    /// transaction, their order gives their versions too.
    pub fn infer_writes(
        &self,
        unnumbered: &HashMap<&'h str, Vec<UnnumberedWrite>>,
    ) -> InferredWrites<'h> {
        let mut inferred = InferredWrites::new();
        for (&key, unnumbered) in unnumbered {
            let Some(values) = self.values.get(key) else { continue };
            if Self::missing_count(values) != unnumbered.len() as u64 {
                continue;
            }
            let has_one_writer = unnumbered.windows(2).all(|pair| pair[0].writer == pair[1].writer);
            let missing = (1..).filter(|number| !values.contains_key(number));
            for (unnumbered, number) in unnumbered.iter().zip(missing) {
                inferred.insert((key, unnumbered.value), has_one_writer.then_some(number));
            }
        }
        inferred
    }
}
