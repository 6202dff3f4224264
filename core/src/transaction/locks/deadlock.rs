//! Finds cycles in the wait-for graph. This is a pure function; the caller supplies the edges.
//!
//! A cycle can close only when a wait begins, and it then contains the new wait, because the waits
//! of other owners do not grow. So one search from the new wait is enough. There is one exception: a
//! lock can be granted to a transaction whose function made another call that waits. The manager then
//! searches from the new holder.
//!
//! The search is breadth-first and finds a shortest cycle. All owners that wait for a lock have
//! edges to the same holders, so each lock is expanded only once. A thousand waiters of one key
//! then cost as much as one.

use std::collections::{HashMap, HashSet, VecDeque};

use super::types::OwnerId;

/// The edges of one waiting owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WaitEdges {
    /// The lock it waits for, if it waits for a lock.
    pub lock: Option<u64>,
    /// The owners that must end first, in ascending order. For a lock, this may include the waiting
    /// owner itself, which is ignored.
    pub owners: Vec<OwnerId>,
    /// An intermediate owner: a reader that queues behind a writer waits for this writer, and the
    /// writer waits for the current readers.
    pub intermediate_writer: Option<OwnerId>,
}

/// For each owner that was reached, the waiting owner it was reached from and the intermediate
/// owner, if any.
type Predecessors = HashMap<OwnerId, (OwnerId, Option<OwnerId>)>;

/// Finds a shortest cycle that contains `start`. The result begins with `start`; each member waits
/// for the next one, and the last for the first. `edges_of` returns the edges of an owner, or `None` if the owner does
/// not wait.
pub(super) fn find_cycle_through(
    start: OwnerId,
    edges_of: impl Fn(OwnerId) -> Option<WaitEdges>,
) -> Option<Vec<OwnerId>> {
    let mut predecessors = Predecessors::new();
    let mut seen_locks = HashSet::new();
    let mut queue = VecDeque::from([start]);
    while let Some(waiter) = queue.pop_front() {
        let Some(edges) = edges_of(waiter) else { continue };
        if waiter != start && edges.owners.binary_search(&start).is_ok() {
            return Some(build_cycle(&predecessors, start, waiter, edges.intermediate_writer));
        }
        if edges.lock.is_some_and(|lock| !seen_locks.insert(lock)) {
            continue;
        }
        for owner in edges.owners {
            let is_new = owner != waiter && owner != start && !predecessors.contains_key(&owner);
            if is_new {
                predecessors
                    .insert(owner, (waiter, edges.intermediate_writer.filter(|via| *via != owner)));
                queue.push_back(owner);
            }
        }
    }
    None
}

/// Builds the cycle from the path between `start` and `last`. `via` is the intermediate owner of
/// the closing edge.
fn build_cycle(
    predecessors: &Predecessors,
    start: OwnerId,
    last: OwnerId,
    via: Option<OwnerId>,
) -> Vec<OwnerId> {
    let mut reversed_path: Vec<OwnerId> = via.filter(|via| *via != start).into_iter().collect();
    let mut current = last;
    while current != start {
        reversed_path.push(current);
        let (predecessor, via) = predecessors[&current];
        reversed_path.extend(via.filter(|via| *via != start));
        current = predecessor;
    }
    reversed_path.push(start);
    let mut cycle: Vec<OwnerId> = Vec::with_capacity(reversed_path.len());
    for owner in reversed_path.into_iter().rev() {
        // An intermediate owner may already be on the path. The detour is then left out.
        match cycle.iter().position(|member| *member == owner) {
            Some(index) => cycle.truncate(index + 1),
            None => cycle.push(owner),
        }
    }
    cycle
}
