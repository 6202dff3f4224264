//! Light nodes: what operators see of them, and how one becomes a voter. They have no data of group 0, so they must
//! copy it first.

use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::members::{self, NodeRole};
use blockdb::hosting::node::peers::RestartRequest;
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::StatusResponse;
use tokio::sync::mpsc;

use super::ClusterNode;
use crate::tick;

/// With fewer voters, the loss of one stops group 0.
const VOTERS_MIN: usize = 3;

/// How often a light node looks at its role.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const FEW_VOTERS_ADVICE: &str = "wait until a light node has taken a vote, or add a node with `blockdb --db FOLDER serve --join ADDRESS`";

/// Asks for a copy of all data when the cluster wants this light node to vote.
pub async fn watch_for_promotion(
    database: Arc<Database>,
    local_node: u64,
    restart_requests: mpsc::Sender<RestartRequest>,
) {
    loop {
        tick::next(ROLE_CHECK_INTERVAL).await;
        match members::for_applied_members(&database).map(|mut records| records.remove(&local_node))
        {
            // The channel is full if the node is about to copy the data.
            Ok(Some(local_node)) if local_node.role == NodeRole::Promoting => {
                let _ = restart_requests.try_send(RestartRequest::BecomeFullNode);
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "the role of this node cannot be read"),
        }
    }
}

impl ClusterNode {
    fn light_nodes(&self) -> Result<Vec<u64>> {
        if !self.database.status().has_groups {
            return Ok(Vec::new());
        }
        Ok(self
            .records()?
            .into_iter()
            .filter(|(_, record)| record.role == NodeRole::Light)
            .map(|(node, _)| node)
            .collect())
    }

    /// Corrects the role of light nodes, which Raft takes for learners. Reports if too few voters are left.
    pub(super) fn describe_light_nodes(&self, status: &mut StatusResponse) {
        let light = self.light_nodes().unwrap_or_else(|error| {
            status.problems.push(format!("the roles of the nodes cannot be read: {error}"));
            Vec::new()
        });
        for node in status.nodes.iter_mut().filter(|node| light.contains(&node.node)) {
            node.role = NodeRole::Light.as_str().to_owned();
        }
        let voters = members::voters(&self.node).len();
        if !light.is_empty() && voters < VOTERS_MIN {
            status
                .problems
                .push(format!("the voters of group 0 are down to {voters}: {FEW_VOTERS_ADVICE}"));
        }
    }

    /// Refuses to remove a running voter if too few would be left, although the cluster has further nodes.
    pub(super) fn check_remaining_voters(&self, removed: u64) -> Result<()> {
        let voters = members::voters(&self.node);
        let is_needed = voters.contains(&removed) && voters.len() <= VOTERS_MIN;
        if !is_needed
            || !members::is_responsive(&self.node, removed)
            || self.light_nodes()?.is_empty()
        {
            return Ok(());
        }
        let detail = format!(
            "node {removed} is one of the last {} voters of group 0: {FEW_VOTERS_ADVICE}",
            voters.len()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
