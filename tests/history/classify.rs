//! Names the anomaly that a cycle shows, and describes its edges.
//!
//! A cycle that needs no real time and has exactly one anti-dependency gets the first name that fits:
//!
//! - **P4**, lost update: all edges concern one key, and the reader overwrote a version it had not read (Berenson et
//!   al., "A Critique of ANSI SQL Isolation Levels", 1995).
//! - **PMP**, predicate-many-preceders: two predicate reads of one transaction disagree on whether a record matches
//!   (Bailis et al., "Highly Available Transactions", 2013, as tested by Hermitage).
//! - **OTV**, observed transaction vanishes: the transaction had read a write of the other transaction, and then read
//!   an older version (Bailis et al.; Adya's G-monotonic).
//! - **G-single**: any other such cycle.
//!
//! Two transactions can have many edges of the same class. A name applies if some of these edges fit it, and the report
//! shows those edges.

use super::cycles::{Cycle, CycleStep};
use super::graph::{DependencyEdge, EdgeClass, EdgeReason, ReadMethod, SerializationGraph};
use super::versions::KeyVersion;
use super::{AnomalyKind, TxnHistory};

/// Rotates the cycle so that it begins with an anti-dependency, if it has one.
pub(super) fn rotate_to_rw(mut cycle: Cycle<'_>) -> Cycle<'_> {
    if let Some(index) = cycle.iter().position(|step| step.edge.class.is_rw()) {
        cycle.rotate_left(index);
    }
    cycle
}

/// Names the anomaly, and replaces the edges of the cycle with those that show it.
pub(super) fn classify_cycle<'h>(
    history: &'h TxnHistory,
    graph: &SerializationGraph<'h>,
    cycle: &mut Cycle<'h>,
) -> AnomalyKind {
    *cycle = rotate_to_rw(std::mem::take(cycle));
    let count = |class: EdgeClass| cycle.iter().filter(|step| step.edge.class == class).count();
    let predicate_rw_count = count(EdgeClass::PredicateReadWrite);
    let rw_count = count(EdgeClass::ReadWrite) + predicate_rw_count;
    let needs_real_time = cycle.iter().any(|step| step.edge.needs_real_time);
    match rw_count {
        0 if count(EdgeClass::WriteRead) == 0 => AnomalyKind::G0,
        0 => AnomalyKind::G1c,
        1 if needs_real_time => AnomalyKind::GSingle,
        1 => classify_single_rw(history, graph, cycle),
        _ if predicate_rw_count > 0 => AnomalyKind::G2,
        _ if !needs_real_time && narrow_to_one_key(graph, cycle) => AnomalyKind::P4,
        _ => AnomalyKind::G2Item,
    }
}

fn classify_single_rw<'h>(
    history: &'h TxnHistory,
    graph: &SerializationGraph<'h>,
    cycle: &mut Cycle<'h>,
) -> AnomalyKind {
    if narrow_to_one_key(graph, cycle) {
        return AnomalyKind::P4;
    }
    let [first, .., last] = &mut cycle[..] else { return AnomalyKind::GSingle };
    // The last edge may be a ww edge. The same two transactions may also have wr edges, which these names need.
    let class = EdgeClass::WriteRead;
    let write_read_step = CycleStep { edge: DependencyEdge { class, ..last.edge }, ..*last };
    let incoming_reasons = parallel_reasons(graph, &write_read_step);
    let mut outgoing_reasons = parallel_reasons(graph, first);
    outgoing_reasons.push(first.edge.reason);
    if first.edge.class == EdgeClass::PredicateReadWrite {
        let mut keys: Vec<&str> = incoming_reasons.iter().map(|reason| reason.key).collect();
        keys.push(first.edge.reason.key);
        let reader_txn = first.from;
        let writer_txn = first.edge.to;
        for key in keys {
            outgoing_reasons.extend(
                graph.predicate_index.missed_key_reasons(history, reader_txn, writer_txn, key),
            );
        }
    }
    let pairs = || {
        outgoing_reasons
            .iter()
            .flat_map(|outgoing| incoming_reasons.iter().map(move |incoming| (outgoing, incoming)))
    };
    for (kind, predicate) in [
        (AnomalyKind::PMP, predicates_disagree as fn(&_, &_) -> bool),
        (AnomalyKind::OTV, observed_write_vanishes),
    ] {
        if let Some((outgoing, incoming)) =
            pairs().find(|(outgoing, incoming)| predicate(outgoing, incoming))
        {
            first.edge.reason = *outgoing;
            last.edge.reason = *incoming;
            last.edge.class = class;
            return kind;
        }
    }
    AnomalyKind::GSingle
}

/// Returns true if two predicate reads disagree on whether a key matches. One of them missed a version that the other
/// saw.
fn predicates_disagree(outgoing: &EdgeReason<'_>, incoming: &EdgeReason<'_>) -> bool {
    let by_predicate =
        outgoing.read_method != ReadMethod::Key && incoming.read_method != ReadMethod::Key;
    let missed =
        |reason: &EdgeReason<'_>| matches!(reason.read_method, ReadMethod::MissedByPredicate(_));
    let differ = missed(outgoing) != missed(incoming);
    outgoing.key == incoming.key && outgoing.op_index != incoming.op_index && by_predicate && differ
}

/// Returns true if the newer version was read before the older one.
fn observed_write_vanishes(outgoing: &EdgeReason<'_>, incoming: &EdgeReason<'_>) -> bool {
    incoming.op_index < outgoing.op_index
}

/// Returns the reasons of all edges parallel to a step. There are none if the step passed through auxiliary nodes.
fn parallel_reasons<'h>(
    graph: &SerializationGraph<'h>,
    step: &CycleStep<'h>,
) -> Vec<EdgeReason<'h>> {
    let CycleStep { from, edge } = step;
    let parallel = graph.edges_from(*from).iter();
    let parallel = parallel.filter(|other| {
        (other.to, other.class, other.needs_real_time)
            == (edge.to, edge.class, edge.needs_real_time)
    });
    parallel.map(|edge| edge.reason).collect()
}

/// Returns true if every step has an edge about the same key and none is a wr edge. The steps then get the reasons of
/// these edges.
fn narrow_to_one_key<'h>(graph: &SerializationGraph<'h>, cycle: &mut Cycle<'h>) -> bool {
    let is_ww_or_rw = |step: &CycleStep<'_>| {
        matches!(step.edge.class, EdgeClass::WriteWrite | EdgeClass::ReadWrite)
    };
    if !cycle.iter().all(is_ww_or_rw) {
        return false;
    }
    let reasons_per_step: Vec<Vec<EdgeReason<'h>>> =
        cycle.iter().map(|step| parallel_reasons(graph, step)).collect();
    let find_for_key = |reasons: &[EdgeReason<'h>], key: &str, wants_list: bool| {
        reasons
            .iter()
            .find(|reason| reason.key == key && is_about_list_append(reason) == wants_list)
            .copied()
    };
    for reason in reasons_per_step.first().into_iter().flatten() {
        let same_key_reasons = reasons_per_step
            .iter()
            .map(|reasons| find_for_key(reasons, reason.key, is_about_list_append(reason)));
        if let Some(same_key_reasons) = same_key_reasons.collect::<Option<Vec<_>>>() {
            cycle
                .iter_mut()
                .zip(same_key_reasons)
                .for_each(|(step, reason)| step.edge.reason = reason);
            return true;
        }
    }
    false
}

fn is_about_list_append(reason: &EdgeReason<'_>) -> bool {
    // Only the versions of a register have a `register_version` from the database. Elements of a list have none.
    reason.later_version.is_some_and(|after| after.register_version.is_none())
}

/// Describes an edge in words.
pub(super) fn explain(history: &TxnHistory, step: &CycleStep<'_>) -> String {
    let CycleStep { from, edge } = step;
    let [left, right] = [*from, edge.to].map(|node| history.transactions[node].id);
    let EdgeReason { key, earlier_version: before, later_version: after, read_method, .. } =
        edge.reason;
    let describe = |version: Option<KeyVersion>| match version {
        None => format!("no {key}"),
        Some(KeyVersion { value, register_version: Some(number), .. }) => {
            format!("{key}={value}@{number}")
        }
        Some(KeyVersion { value, register_version: None, .. }) => format!("{key}+{value}"),
    };
    let (before, after) = (describe(before), describe(after));
    let (arrow, reason) = match (edge.class, read_method) {
        (EdgeClass::WriteWrite, _) => {
            ("ww", format!("T{left} wrote {before}, and T{right} {after} after it"))
        }
        (EdgeClass::WriteRead, ReadMethod::Key) => {
            ("wr", format!("T{right} read {before}, which T{left} wrote"))
        }
        (EdgeClass::WriteRead, ReadMethod::SelectedByPredicate(description)) => {
            ("wr", format!("T{right} selected {before} by \"{description}\", which T{left} wrote"))
        }
        (EdgeClass::WriteRead, ReadMethod::MissedByPredicate(description)) => {
            let reason = format!(
                "T{right} did not select {key} by \"{description}\" once T{left} wrote {before}"
            );
            ("wr", reason)
        }
        (EdgeClass::ReadWrite, ReadMethod::SelectedByPredicate(description)) => {
            let reason = format!(
                "T{left} selected {before} by \"{description}\", and T{right} wrote {after} next"
            );
            ("rw", reason)
        }
        (EdgeClass::ReadWrite, _) => {
            ("rw", format!("T{left} read {before}, and T{right} wrote {after} next"))
        }
        (
            EdgeClass::PredicateReadWrite,
            ReadMethod::MissedByPredicate(description)
            | ReadMethod::SelectedByPredicate(description),
        ) => {
            let reason = format!(
                "T{left} did not select {key} by \"{description}\", and T{right} wrote {after}, which it \
                 selects"
            );
            ("rw", reason)
        }
        _ => ("rt", format!("T{left} had ended before T{right} began")),
    };
    let is_real_time_only = edge.needs_real_time && edge.class != EdgeClass::RealTime;
    let suffix = if is_real_time_only { " (real time leaves no other version)" } else { "" };
    format!("T{left} -{arrow}-> T{right}: {reason}{suffix}")
}
