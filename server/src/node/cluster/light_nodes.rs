//! Light nodes: what operators see of them, and how one becomes a voter. A light node is a learner in group 0
//! that has only its system collection. So it must copy the data of group 0 before it can vote.

use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::node::members::{self, NodeRole};
use blockdb::unstable::node::peers::RestartRequest;
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::StatusResponse;
use tokio::sync::mpsc;

use super::ClusterNode;
use crate::timer_alignment;

/// With fewer voters, the loss of one stops group 0.
const VOTERS_MIN: usize = 3;

/// How often a light node looks at its role.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const FEW_VOTERS_ADVICE: &str = "wait until a light node has taken a vote, or add a node with `blockdb cluster invite` or \
                                 `blockdb --db FOLDER serve --join ADDRESS`";

/// Asks for a copy of all data when the cluster wants this light node to vote.
pub async fn watch_for_promotion(
    database: Arc<Database>,
    local_node_id: u64,
    restart_requests: mpsc::Sender<RestartRequest>,
) {
    loop {
        timer_alignment::wait_for_next_tick(ROLE_CHECK_INTERVAL).await;
        match members::load_for_applied_members(&database)
            .map(|mut records| records.remove(&local_node_id))
        {
            // The channel is full if the node is about to copy the data.
            Ok(Some(record)) if record.role == NodeRole::Promoting => {
                let _ = restart_requests.try_send(RestartRequest::BecomeFullNode);
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "the role of this node cannot be read"),
        }
    }
}

impl ClusterNode {
    fn light_node_ids(&self) -> Result<Vec<u64>> {
        if !self.database.status().has_groups {
            return Ok(Vec::new());
        }
        Ok(self
            .node_records()?
            .into_iter()
            .filter(|(_, record)| record.role == NodeRole::Light)
            .map(|(node, _)| node)
            .collect())
    }

    /// Corrects the role of light nodes, which Raft takes for learners. Reports if too few voters are left.
    pub(super) fn describe_light_nodes(&self, status: &mut StatusResponse) {
        let light_node_ids = self.light_node_ids().unwrap_or_else(|error| {
            status.problems.push(format!("the roles of the nodes cannot be read: {error}"));
            Vec::new()
        });
        for node in status.nodes.iter_mut().filter(|node| light_node_ids.contains(&node.node)) {
            node.role = NodeRole::Light.as_str().to_owned();
        }
        let voter_count = members::voters(&self.raft_node).len();
        if !light_node_ids.is_empty() && voter_count < VOTERS_MIN {
            status.problems.push(format!(
                "the voters of group 0 are down to {voter_count}: {FEW_VOTERS_ADVICE}"
            ));
        }
    }

    /// Refuses to remove a running voter if too few would be left, although the cluster has further nodes.
    pub(super) fn check_remaining_voters(&self, removed_node_id: u64) -> Result<()> {
        let voters = members::voters(&self.raft_node);
        let is_needed = voters.contains(&removed_node_id) && voters.len() <= VOTERS_MIN;
        if !is_needed
            || !members::is_responsive(&self.raft_node, removed_node_id)
            || self.light_node_ids()?.is_empty()
        {
            return Ok(());
        }
        let detail = format!(
            "node {removed_node_id} is one of the last {} voters of group 0: {FEW_VOTERS_ADVICE}",
            voters.len()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
