//! Hands the leadership to another voter: on request, for maintenance, and before a node stops.

use std::time::Duration;

use openraft::type_config::TypeConfigExt;

use super::members::{
    CAUGHT_UP_LAG_ENTRIES_MAX, has_recent_response, raft_metrics, unavailable_error,
};
use crate::error::{Error, Result};
use crate::raft::consensus::RaftNode;
use crate::raft::leader::applied_positions::AppliedPositions;
use crate::raft::leader::successor::wait_for_successor;
use crate::raft::types::{NodeId, TypeConfig};

/// For this long, a leader tries again if no successor has caught up.
const SUCCESSOR_RETRY_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Transfers the leadership to `node_id`, or to any other voter if `node_id` is 0. Returns when that node leads. Fails
/// and keeps the leadership if the node does not apply its log within some seconds.
pub async fn transfer_leadership(
    node: &RaftNode<TypeConfig>,
    positions: &AppliedPositions,
    node_id: NodeId,
) -> Result<()> {
    let initial_metrics = raft_metrics(node);
    if node_id == initial_metrics.id {
        return Ok(());
    }
    let membership = &initial_metrics.membership_config;
    let is_candidate =
        |voter: &NodeId| *voter != initial_metrics.id && (node_id == 0 || *voter == node_id);
    let candidates: Vec<NodeId> = membership.voter_ids().filter(is_candidate).collect();
    if candidates.is_empty() {
        let sole_voter_message = "no other node can lead, because this one is the only voter: add another one with `blockdb cluster invite` or \
                                  `blockdb --db FOLDER serve --join ADDRESS`";
        return Err(Error::invalid(match membership.get_node(&node_id) {
            _ if node_id == 0 => sole_voter_message.to_owned(),
            Some(_) => format!("node {node_id} cannot lead, because it is a learner"),
            None => format!("the cluster has no node {node_id}"),
        }));
    }
    let retry_deadline = TypeConfig::now() + SUCCESSOR_RETRY_TIME;
    let target = loop {
        match wait_for_successor(node, positions, &candidates).await {
            Err(_) if TypeConfig::now() < retry_deadline => TypeConfig::sleep(POLL_INTERVAL).await,
            result => break result?,
        }
    };
    node.trigger().transfer_leader(target).await.map_err(unavailable_error)?;
    let deadline = TypeConfig::now() + Duration::from_secs(5);
    while TypeConfig::now() < deadline {
        if raft_metrics(node).current_leader == Some(target) {
            return Ok(());
        }
        TypeConfig::sleep(POLL_INTERVAL).await;
    }
    Err(unavailable_error(format!("node {target} did not take the lead within 5 seconds")))
}

/// Transfers the leadership to the voter `node_id`. Fails at once if that voter is far behind.
pub async fn transfer_if_caught_up(
    node: &RaftNode<TypeConfig>,
    positions: &AppliedPositions,
    node_id: NodeId,
) -> Result<()> {
    let metrics = raft_metrics(node);
    let last_log_index = metrics.last_log_index.unwrap_or(0);
    let progress = positions.progress_of(&metrics, node_id);
    let has_caught_up =
        progress.is_some_and(|index| index + CAUGHT_UP_LAG_ENTRIES_MAX >= last_log_index);
    match has_caught_up && has_recent_response(&metrics, node_id) {
        true => transfer_leadership(node, positions, node_id).await,
        false => Err(unavailable_error(format!("node {node_id} has not caught up"))),
    }
}

/// Prepares `node` for maintenance. It transfers the leadership to another node, and does not become a candidate until
/// it restarts.
pub async fn drain(node: &RaftNode<TypeConfig>, positions: &AppliedPositions) -> Result<()> {
    let config = node.runtime_config();
    config.elect(false);
    let initial_metrics = raft_metrics(node);
    if initial_metrics.current_leader != Some(initial_metrics.id) {
        return Ok(());
    }
    let transfer_result = transfer_leadership(node, positions, 0).await;
    if transfer_result.is_err() {
        // No other node took the leadership, so the cluster still needs this one.
        config.elect(true);
    }
    transfer_result
}
