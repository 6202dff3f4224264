//! Light nodes: what operators see of them, and how one becomes a voter. They have no data of group 0, so they must
//! copy it first.

use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::members::{self, Role};
use blockdb::hosting::node::peers::Wanted;
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::StatusResponse;
use tokio::sync::mpsc;

use super::Cluster;
use crate::beat;

/// With fewer voters, the loss of one stops group 0.
const VOTERS_MIN: usize = 3;

/// How often a light node looks at its role.
const LOOK: Duration = Duration::from_secs(1);

const ADVICE: &str = "wait until a light node has taken a vote, or add a node with `blockdb --db FOLDER serve --join ADDRESS`";

/// Asks for a copy of all data when the cluster wants this light node to vote.
pub async fn fill_when_chosen(database: Arc<Database>, own: u64, wanted: mpsc::Sender<Wanted>) {
    loop {
        beat::next(LOOK).await;
        match members::of_nodes(&database).map(|mut all| all.remove(&own)) {
            // The channel is full if the node is about to copy the data.
            Ok(Some(own)) if own.role == Role::Filling => drop(wanted.try_send(Wanted::Fill)),
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "the role of this node cannot be read"),
        }
    }
}

impl Cluster {
    fn light_nodes(&self) -> Result<Vec<u64>> {
        if !self.database.status().has_groups {
            return Ok(Vec::new());
        }
        Ok(self
            .records()?
            .into_iter()
            .filter(|(_, record)| record.role == Role::Light)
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
            node.role = Role::Light.as_str().to_owned();
        }
        let voters = members::voters(&self.node).len();
        if !light.is_empty() && voters < VOTERS_MIN {
            status.problems.push(format!("the voters of group 0 are down to {voters}: {ADVICE}"));
        }
    }

    /// Refuses to remove a running voter if too few would be left, although the cluster has further nodes.
    pub(super) fn check_voters_left(&self, removed: u64) -> Result<()> {
        let voters = members::voters(&self.node);
        let is_needed = voters.contains(&removed) && voters.len() <= VOTERS_MIN;
        if !is_needed || !members::answers(&self.node, removed) || self.light_nodes()?.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "node {removed} is one of the last {} voters of group 0: {ADVICE}",
            voters.len()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
