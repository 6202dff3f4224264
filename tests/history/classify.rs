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
    let is_timed = cycle.iter().any(|step| step.edge.needs_real_time);
    match rw_count {
        0 if count(EdgeClass::WriteRead) == 0 => AnomalyKind::G0,
        0 => AnomalyKind::G1c,
        1 if is_timed => AnomalyKind::GSingle,
        1 => classify_single_rw(history, graph, cycle),
        _ if predicate_rw_count > 0 => AnomalyKind::G2,
        _ if !is_timed && is_about_one_key(graph, cycle) => AnomalyKind::P4,
        _ => AnomalyKind::G2Item,
    }
}

fn classify_single_rw<'h>(
    history: &'h TxnHistory,
    graph: &SerializationGraph<'h>,
    cycle: &mut Cycle<'h>,
) -> AnomalyKind {
    if is_about_one_key(graph, cycle) {
        return AnomalyKind::P4;
    }
    let [first, .., last] = &mut cycle[..] else { return AnomalyKind::GSingle };
    // The last edge may be a ww edge. The same two transactions may also have wr edges, which these names need.
    let class = EdgeClass::WriteRead;
    let seen = CycleStep { edge: DependencyEdge { class, ..last.edge }, ..*last };
    let incoming = parallel_reasons(graph, &seen);
    let mut outgoing = parallel_reasons(graph, first);
    outgoing.push(first.edge.reason);
    if first.edge.class == EdgeClass::PredicateReadWrite {
        let mut keys: Vec<&str> = incoming.iter().map(|seen| seen.key).collect();
        keys.push(first.edge.reason.key);
        let reader = first.from;
        let writer = first.edge.to;
        for key in keys {
            outgoing.extend(graph.selections.missed(history, reader, writer, key));
        }
    }
    let pairs = || {
        outgoing
            .iter()
            .flat_map(|outgoing| incoming.iter().map(move |incoming| (outgoing, incoming)))
    };
    for (kind, fits) in [
        (AnomalyKind::PMP, predicates_disagree as fn(&_, &_) -> bool),
        (AnomalyKind::OTV, observed_write_vanishes),
    ] {
        if let Some((outgoing, incoming)) =
            pairs().find(|(outgoing, incoming)| fits(outgoing, incoming))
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
    let missed = |reason: &EdgeReason<'_>| matches!(reason.read_method, ReadMethod::Missed(_));
    let differ = missed(outgoing) != missed(incoming);
    outgoing.key == incoming.key && outgoing.op != incoming.op && by_predicate && differ
}

/// Returns true if the newer version was read before the older one.
fn observed_write_vanishes(outgoing: &EdgeReason<'_>, incoming: &EdgeReason<'_>) -> bool {
    incoming.op < outgoing.op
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
fn is_about_one_key<'h>(graph: &SerializationGraph<'h>, cycle: &mut Cycle<'h>) -> bool {
    let fits = |step: &CycleStep<'_>| {
        matches!(step.edge.class, EdgeClass::WriteWrite | EdgeClass::ReadWrite)
    };
    if !cycle.iter().all(fits) {
        return false;
    }
    let all: Vec<Vec<EdgeReason<'h>>> =
        cycle.iter().map(|step| parallel_reasons(graph, step)).collect();
    let find_for_key = |reasons: &[EdgeReason<'h>], key: &str, list: bool| {
        reasons.iter().find(|reason| reason.key == key && is_list(reason) == list).copied()
    };
    for reason in all.first().into_iter().flatten() {
        let same = all.iter().map(|reasons| find_for_key(reasons, reason.key, is_list(reason)));
        if let Some(same) = same.collect::<Option<Vec<_>>>() {
            cycle.iter_mut().zip(same).for_each(|(step, reason)| step.edge.reason = reason);
            return true;
        }
    }
    false
}

fn is_list(reason: &EdgeReason<'_>) -> bool {
    reason.after.is_some_and(|after| after.number.is_none())
}

/// Describes an edge in words.
pub(super) fn explain(history: &TxnHistory, step: &CycleStep<'_>) -> String {
    let CycleStep { from, edge } = step;
    let [left, right] = [*from, edge.to].map(|node| history.transactions[node].id);
    let EdgeReason { key, before, after, read_method, .. } = edge.reason;
    let describe = |version: Option<KeyVersion>| match version {
        None => format!("no {key}"),
        Some(KeyVersion { value, number: Some(number), .. }) => format!("{key}={value}@{number}"),
        Some(KeyVersion { value, number: None, .. }) => format!("{key}+{value}"),
    };
    let (before, after) = (describe(before), describe(after));
    let (arrow, reason) = match (edge.class, read_method) {
        (EdgeClass::WriteWrite, _) => {
            ("ww", format!("T{left} wrote {before}, and T{right} {after} after it"))
        }
        (EdgeClass::WriteRead, ReadMethod::Key) => {
            ("wr", format!("T{right} read {before}, which T{left} wrote"))
        }
        (EdgeClass::WriteRead, ReadMethod::Selected(description)) => {
            ("wr", format!("T{right} selected {before} by \"{description}\", which T{left} wrote"))
        }
        (EdgeClass::WriteRead, ReadMethod::Missed(description)) => {
            let reason = format!(
                "T{right} did not select {key} by \"{description}\" once T{left} wrote {before}"
            );
            ("wr", reason)
        }
        (EdgeClass::ReadWrite, ReadMethod::Selected(description)) => {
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
            ReadMethod::Missed(description) | ReadMethod::Selected(description),
        ) => {
            let reason = format!(
                "T{left} did not select {key} by \"{description}\", and T{right} wrote {after}, which it \
                 selects"
            );
            ("rw", reason)
        }
        _ => ("rt", format!("T{left} had ended before T{right} began")),
    };
    let timed = edge.needs_real_time && edge.class != EdgeClass::RealTime;
    let suffix = if timed { " (real time leaves no other version)" } else { "" };
    format!("T{left} -{arrow}-> T{right}: {reason}{suffix}")
}
