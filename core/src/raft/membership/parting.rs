//! Replicates and applies the last entries before a node shuts down. A majority commits an entry, so the other
//! followers can still lack it, and all followers learn of the commit only with the next request. A leader that stops
//! at once would leave them behind.
//!
//! Both functions can wait without end, so the caller sets a time limit.

use std::time::Duration;

use openraft::type_config::TypeConfigExt;

use super::members::{group_error, is_heard, metrics};
use crate::error::Result;
use crate::raft::consensus::Node;
use crate::raft::types::TypeConfig;

const LOOK: Duration = Duration::from_millis(2);

/// Waits until all nodes that answer have the committed entries of this leader, and know that they are committed.
/// Returns at once if this node does not lead.
pub async fn announce_committed(node: &Node<TypeConfig>) -> Result<()> {
    let before = metrics(node);
    let nodes = before.membership_config.nodes().map(|(number, _)| *number);
    let others: Vec<_> = nodes.filter(|it| *it != before.id && is_heard(&before, *it)).collect();
    let last = before.last_log_index;
    while let Some(matched) = metrics(node).replication {
        let index = |number| matched.get(number).copied().flatten().map(|id| id.index);
        if others.iter().all(|number| index(number) >= last) {
            break;
        }
        TypeConfig::sleep(LOOK).await;
    }
    // A heartbeat contains the commit index. The metrics have the time at which the last answered request was sent.
    let since = TypeConfig::now();
    node.trigger().heartbeat().await.map_err(group_error)?;
    while let Some(answered) = metrics(node).heartbeat {
        let sent = |number| answered.get(number).and_then(|time| time.as_deref()).copied();
        if others.iter().all(|number| sent(number) >= Some(since)) {
            break;
        }
        TypeConfig::sleep(LOOK).await;
    }
    Ok(())
}

/// Waits until this node has applied all entries of which it knows that they are committed.
pub async fn apply_committed(node: &Node<TypeConfig>) {
    let committed = metrics(node).local_committed;
    while metrics(node).last_applied < committed {
        TypeConfig::sleep(LOOK).await;
    }
}
