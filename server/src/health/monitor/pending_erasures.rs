//! Erased documents that are still in the files of this node, for the metrics and the status of a cluster.

use blockdb::Db;
use blockdb::unstable::PendingRemovalStats;

use crate::config::Config;

/// A removal that waits longer is a problem. It begins five seconds after the erasure at most.
const REMOVAL_WAIT_MS_MAX: u64 = 10_000;

/// Returns the waiting removals of all replicas of this node.
pub fn total_pending_removals(databases: &[Db]) -> PendingRemovalStats {
    let per_replica = databases.iter().map(|db| db.database().pending_removals());
    per_replica.fold(PendingRemovalStats::default(), PendingRemovalStats::merge)
}

/// Describes removals that take unusually long.
pub fn overdue_removals_message(databases: &[Db], config: &Config) -> Option<String> {
    let oldest_ms = total_pending_removals(databases).oldest_age_ms;
    (oldest_ms > REMOVAL_WAIT_MS_MAX).then(|| {
        let mut problems = databases.iter().filter_map(|db| db.database().archive_problem());
        if let Some((_, cause)) = problems.next() {
            let seconds = oldest_ms / 1000;
            return format!("erased documents have been waiting for their removal for {seconds} s, and the archive has a problem: {cause}");
        }
        format!(
            "erased documents have been waiting for their removal from the files for {} s: if a node does not respond, start \
             or remove it. The leader keeps its log for such a node for {} s (`cluster.erasure_wait_s`)",
            oldest_ms / 1000,
            config.cluster.erasure_wait_s
        )
    })
}
