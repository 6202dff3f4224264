//! Chooses the node to which a leader hands over. A new leader accepts no write before it has applied its whole log, so
//! only a node without a backlog may get the leadership.
//!
//! While clients write, no follower has ever applied the very last entry. So a node qualifies if it applies, within a
//! short time, all entries that were committed when the leader began to wait.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use super::applied_positions::AppliedPositions;
use crate::error::Result;
use crate::raft::consensus::RaftNode;
use crate::raft::membership::members::{UNRESPONSIVE_AFTER, unavailable_error};
use crate::raft::types::{GroupTypeConfig, NodeId};

/// How long a node may need to apply the committed entries and to report this.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(2);
/// The interval at which the leader asks for the positions meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns one of the `candidates` that responds, and has applied the entries that are committed now. Fails with
/// `unavailable` if none has done so in time, or if `node` does not lead.
pub async fn wait_for_successor<C: GroupTypeConfig>(
    node: &RaftNode<C>,
    positions: &AppliedPositions,
    candidates: &[NodeId],
) -> Result<NodeId> {
    let committed = node.metrics().borrow_watched().local_committed;
    let committed_index = committed.map_or(0, |committed| committed.index);
    let deadline = C::now() + CATCH_UP_TIME_MAX;
    loop {
        let metrics = node.metrics().borrow_watched().clone();
        let Some(heartbeats) = &metrics.heartbeat else {
            // An election may have had the result that the caller wants.
            let leader = metrics.current_leader.filter(|leader| candidates.contains(leader));
            return leader.ok_or_else(|| unavailable_error("this node does not lead any more"));
        };
        let responding = candidates.iter().filter_map(|id| {
            let heard_at = **heartbeats.get(id)?.as_ref()?;
            let progress = positions.progress_of(&metrics, *id).unwrap_or(0);
            (C::now() < heard_at + UNRESPONSIVE_AFTER).then_some((progress, heard_at, *id))
        });
        match responding.max() {
            Some((progress, _, id)) if progress >= committed_index => return Ok(id),
            _ if C::now() < deadline => {}
            Some((progress, _, id)) => {
                return Err(unavailable_error(format!(
                    "node {id} cannot lead yet, because it has applied the log only up to entry {progress} of \
                     {committed_index}; repeat this when `blockdb cluster status` shows that it has caught up"
                )));
            }
            None => {
                return Err(unavailable_error(match candidates {
                    [id] => format!("node {id} cannot lead, because it does not respond"),
                    _ => "no other node can lead, because no other voter responds".to_owned(),
                }));
            }
        }
        node.trigger().heartbeat().await.map_err(unavailable_error)?;
        C::sleep(POLL_INTERVAL).await;
    }
}
