//! Direct search for lost updates. A transaction that reads a version and then writes a version later than the next one
//! has overwritten a version it never read. The search for shortest cycles finds only overwrites of the version that
//! follows the one read. If the missed version was never reported, there is no cycle to find.

use std::collections::HashSet;

use super::cycles::{Cycle, CycleStep, ShortestCycles};
use super::graph::{DependencyEdge, EdgeClass, EdgeReason, SerializationGraph};
use super::versions::{VersionGap, VersionOrder};
use super::{AnomalyKind, AnomalyReport, HistoryOp, TxnHistory};

/// Records the lost updates of a strongly connected component.
pub(super) fn find_in_component<'h>(
    graph: &SerializationGraph<'h>,
    component: &[usize],
    cycles: &mut ShortestCycles<'h>,
) {
    let transactions = component.iter().copied().filter(|node| *node < graph.transaction_count);
    let candidates =
        transactions.flat_map(|node| graph.edges_from(node).iter().map(move |e| (node, e)));
    for (reader, edge) in candidates.filter(|(_, edge)| edge.class == EdgeClass::ReadWrite) {
        if let Some(cycle) = lost_update_cycle(graph, reader, edge) {
            // P4 is the name of the lost update in the literature on isolation levels.
            cycles.keep_if_shorter(AnomalyKind::P4, cycle);
        }
    }
}

fn lost_update_cycle<'h>(
    graph: &SerializationGraph<'h>,
    reader: usize,
    edge: &DependencyEdge<'h>,
) -> Option<Cycle<'h>> {
    let next_version = edge.reason.later_version?;
    // The last argument says whether the key is a list. List elements have no register version.
    let own_write =
        graph.last_write(reader, edge.reason.key, next_version.register_version.is_none())?;
    if own_write.position <= next_version.position {
        return None;
    }
    let reason = EdgeReason {
        key: edge.reason.key,
        earlier_version: Some(next_version),
        later_version: Some(own_write),
        ..EdgeReason::default()
    };
    let overwrite =
        DependencyEdge { to: reader, class: EdgeClass::WriteWrite, needs_real_time: false, reason };
    Some(vec![
        CycleStep { from: reader, edge: *edge },
        CycleStep { from: edge.to, edge: overwrite },
    ])
}

/// Reports transactions that read a version, and then wrote the version after a missing one.
pub(super) fn report_unobserved_overwrites(
    history: &TxnHistory,
    versions: &VersionOrder<'_>,
    report: &mut AnomalyReport,
) {
    for (index, transaction) in history.transactions.iter().enumerate() {
        if !versions.is_committed_by_txn[index] {
            continue;
        }
        let mut written_keys: HashSet<&str> = HashSet::new();
        let mut check_read = |key: &str, value: Option<i64>| {
            let Some(chain) = versions.chains_by_key.get(key) else { return };
            let position = value.map_or(Some(0), |value| chain.position_of_value(value));
            let next = position.and_then(|position| chain.version_at(position + 1));
            if next.is_some_and(|next| {
                next.writer == index && next.gap_before == VersionGap::UnreportedByOtherWriters
            }) {
                let id = transaction.id;
                let reason = format!(
                    "T{id} read {key} and wrote it, and somebody who was never answered had \
                     written it between"
                );
                report.add_anomaly(AnomalyKind::P4, vec![id], reason);
            }
        };
        for op in &transaction.ops {
            match op {
                HistoryOp::Write { key, .. } => {
                    written_keys.insert(key);
                }
                HistoryOp::Read { key, seen } if !written_keys.contains(key.as_str()) => {
                    check_read(key, seen.map(|seen| seen.value));
                }
                HistoryOp::ReadWhere { matched, .. } => {
                    let reads_of_other_writes =
                        matched.iter().filter(|(key, _)| !written_keys.contains(key.as_str()));
                    reads_of_other_writes.for_each(|(key, seen)| check_read(key, Some(seen.value)));
                }
                _ => {}
            }
        }
    }
}
