//! What operators see of light nodes. These have no data of group 0, so they cannot replace its voters.

use blockdb::cluster::membership::joining::Role;
use blockdb::cluster::membership::members;
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::StatusResponse;

use super::Cluster;

/// With fewer voters, the loss of one stops group 0.
const VOTERS_MIN: usize = 3;

const ADVICE: &str = "light nodes cannot take their place, so add a node with `blockdb --db FOLDER serve --join ADDRESS`";

impl Cluster {
    fn light_nodes(&self) -> Result<Vec<u64>> {
        if self.database.shard.current().groups().is_none() {
            return Ok(Vec::new());
        }
        Ok(self
            .roles()?
            .into_iter()
            .filter(|(_, role)| *role == Role::Light)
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
            "node {removed} is one of the last {} voters of group 0: {ADVICE} first",
            voters.len()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
