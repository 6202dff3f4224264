//! Finds reads that no serial order can explain, one read at a time: unwritten values, aborted and intermediate reads,
//! missing own writes, and records that contradict a predicate.

use std::collections::{HashMap, HashSet};

use super::versions::{WriteIndex, without_own_appends};
use super::{AnomalyKind, AnomalyReport, HistoryOp, ObservedVersion, TxnHistory, TxnOutcome};

/// Checks the reads of all committed transactions. `committed` has one flag per transaction of `history`.
pub(super) fn check_reads<'h>(
    history: &'h TxnHistory,
    committed: &[bool],
    [register_writes, list_appends]: [&WriteIndex<'h>; 2],
    report: &mut AnomalyReport,
) {
    for (index, transaction) in history.transactions.iter().enumerate() {
        if committed[index] {
            let checker = ReadChecker { history, txn_index: index, report: &mut *report };
            checker.check_ops(&transaction.ops, register_writes, list_appends);
        }
    }
}

/// Checks the reads of one committed transaction.
struct ReadChecker<'a, 'h> {
    history: &'h TxnHistory,
    txn_index: usize,
    report: &'a mut AnomalyReport,
}

impl<'h> ReadChecker<'_, 'h> {
    fn check_ops(
        mut self,
        ops: &'h [HistoryOp],
        register_writes: &WriteIndex<'h>,
        list_appends: &WriteIndex<'h>,
    ) {
        let mut own_writes: HashMap<&str, i64> = HashMap::new();
        let mut own_elements: HashMap<&str, Vec<i64>> = HashMap::new();
        for op in ops {
            match op {
                HistoryOp::Write { key, value, .. } => {
                    own_writes.insert(key, *value);
                }
                HistoryOp::Append { key, element } => {
                    own_elements.entry(key).or_default().push(*element);
                }
                HistoryOp::Read { key, seen } => match own_writes.get(key.as_str()) {
                    Some(own_value) => {
                        self.check_own_write(key, *own_value, seen.map(|seen| seen.value))
                    }
                    None => {
                        if let Some(seen) = seen {
                            self.check_other_write(key, seen.value, true, register_writes);
                        }
                    }
                },
                HistoryOp::ReadList { key, elements } => {
                    let own_appends = own_elements.get(key.as_str()).map_or(&[][..], Vec::as_slice);
                    self.check_list(key, elements, own_appends, list_appends);
                }
                HistoryOp::ReadWhere { predicate, matched, unmatched } => {
                    for (key, seen) in matched.iter().chain(unmatched) {
                        match own_writes.get(key.as_str()) {
                            Some(own_value) => {
                                self.check_own_write(key, *own_value, Some(seen.value))
                            }
                            None => self.check_other_write(key, seen.value, true, register_writes),
                        }
                    }
                    let is_selected = |(key, seen): &&(String, ObservedVersion)| {
                        predicate.selects(key, seen.value)
                    };
                    let is_wrongly_matched = |found: &&(String, ObservedVersion)| {
                        register_writes.contains_key(&(&*found.0, found.1.value))
                            && !is_selected(found)
                    };
                    let misclassified = matched.iter().find(is_wrongly_matched);
                    let misclassified =
                        misclassified.or_else(|| unmatched.iter().find(is_selected));
                    if let Some((key, seen)) = misclassified {
                        let detail =
                            format!("{key}={} on the wrong side of a predicate", seen.value);
                        self.report_anomaly(AnomalyKind::Contradiction, &[], &detail);
                    }
                    let mut selected = HashSet::new();
                    if let Some((key, _)) = matched.iter().find(|(key, _)| !selected.insert(&**key))
                    {
                        let detail = format!("{key} twice by one predicate");
                        self.report_anomaly(AnomalyKind::Contradiction, &[], &detail);
                    }
                    for (key, value) in &own_writes {
                        if predicate.selects(key, *value) && !selected.contains(key) {
                            let detail = format!("no {key} by a predicate after it wrote {value}");
                            self.report_anomaly(AnomalyKind::MissedOwnWrite, &[], &detail);
                        }
                    }
                }
            }
        }
    }

    fn report_anomaly(&mut self, kind: AnomalyKind, others: &[usize], detail: &str) {
        let id = |index: &usize| self.history.transactions[*index].id;
        let ids = std::iter::once(&self.txn_index).chain(others).map(id).collect();
        let reason = format!("T{} read {detail}", id(&self.txn_index));
        self.report.add_anomaly(kind, ids, reason);
    }

    fn check_own_write(&mut self, key: &str, own_value: i64, actual: Option<i64>) {
        if actual != Some(own_value) {
            let actual = actual.map_or("nothing".to_owned(), |actual| actual.to_string());
            self.report_anomaly(
                AnomalyKind::MissedOwnWrite,
                &[],
                &format!("{actual} of {key} after it wrote {own_value}"),
            );
        }
    }

    /// Checks a value that another transaction wrote. `is_newest` is false for list elements that others follow.
    fn check_other_write(
        &mut self,
        key: &'h str,
        value: i64,
        is_newest: bool,
        write_index: &WriteIndex<'h>,
    ) {
        let Some(write_info) = write_index.get(&(key, value)) else {
            self.report_anomaly(
                AnomalyKind::UnwrittenValue,
                &[],
                &format!("{key}={value}, which nobody wrote"),
            );
            return;
        };
        if write_info.writer == self.txn_index {
            if is_newest {
                let detail = format!("{key}={value} before it wrote that itself");
                self.report_anomaly(AnomalyKind::MissedOwnWrite, &[], &detail);
            }
            return;
        }
        let writer = &self.history.transactions[write_info.writer];
        if writer.outcome == TxnOutcome::Aborted {
            let detail = format!("{key}={value}, which T{} wrote and rolled back", writer.id);
            // Adya's anomalies: G1a is an aborted read, and G1b an intermediate read.
            self.report_anomaly(AnomalyKind::G1a, &[write_info.writer], &detail);
        } else if is_newest && write_info.is_overwritten_by_own_txn {
            let detail = format!("{key}={value}, which T{} itself wrote over", writer.id);
            self.report_anomaly(AnomalyKind::G1b, &[write_info.writer], &detail);
        }
    }

    fn check_list(
        &mut self,
        key: &'h str,
        elements: &[i64],
        own_elements: &[i64],
        list_appends: &WriteIndex<'h>,
    ) {
        if !elements.ends_with(own_elements) {
            let detail = format!("{key}={elements:?} after it appended {own_elements:?}");
            self.report_anomaly(AnomalyKind::MissedOwnWrite, &[], &detail);
        }
        let other_elements = without_own_appends(elements, own_elements);
        for (index, element) in other_elements.iter().enumerate() {
            let is_newest = index + 1 == other_elements.len();
            self.check_other_write(key, *element, is_newest, list_appends);
        }
    }
}
