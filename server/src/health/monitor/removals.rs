//! Erased documents that are still in the files of this node, for the metrics and the status of a cluster.

use blockdb::Db;
use blockdb::shard::erasure::unremoved::WaitingRemovals;

use crate::config::Config;

/// A removal that waits longer is a problem. It begins five seconds after the erasure at most.
const USUAL_MS_MAX: u64 = 10_000;

/// Returns the waiting removals of all replicas of this node.
pub fn waiting(databases: &[Db]) -> WaitingRemovals {
    let each = databases.iter().map(|db| db.database().shard.waiting_removals());
    each.fold(WaitingRemovals::default(), WaitingRemovals::and)
}

/// Describes removals that take unusually long.
pub fn problem(databases: &[Db], config: &Config) -> Option<String> {
    let oldest_ms = waiting(databases).oldest_ms;
    let grace_ms = || databases.iter().map(|db| db.database().shard.removal_grace_ms()).max();
    (oldest_ms > USUAL_MS_MAX && oldest_ms > USUAL_MS_MAX + grace_ms().unwrap_or(0)).then(|| {
        format!(
            "erased documents have been waiting for their removal from the files for {} s: if a node does not answer, start \
             or remove it. The leader keeps its log for such a node for {} s (`cluster.erasure_wait_s`)",
            oldest_ms / 1000,
            config.cluster.erasure_wait_s
        )
    })
}
