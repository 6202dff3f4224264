//! Asks all nodes for their feature levels, until the cluster has the level of this program (`shard/environment/feature_level.rs`
//! in the engine).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::node::groups::replica_node_id;
use blockdb::unstable::node::members::{self, FeatureLevel, NodeId};
use blockdb::unstable::node::peers::{PeerConnection, PeerNetwork};
use blockdb::unstable::node::raft::{RaftNode, TypeConfig};
use blockdb_proto::cluster::StatusResponse;
use futures_util::future::join_all;

use crate::tasks::spawn_blocking;
use crate::timer_alignment;

/// Time between two rounds of requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Messages for operators about the nodes in `status` that are refused, or for which an upgrade waits.
pub fn upgrade_problems(database: &Database, status: &StatusResponse) -> Vec<String> {
    database
        .feature_level_problems(&status.nodes.iter().map(|it| replica_node_id(it.node)).collect())
}

/// Collects the feature levels of the members of group 0, and raises the level of the cluster.
pub struct FeatureLevelUpgrade {
    local_id: NodeId,
    node: RaftNode<TypeConfig>,
    database: Arc<Database>,
    peers: PeerNetwork,
    connections: BTreeMap<NodeId, PeerConnection>,
}

impl FeatureLevelUpgrade {
    pub fn new(
        local_id: NodeId,
        node: RaftNode<TypeConfig>,
        database: Arc<Database>,
        peers: PeerNetwork,
    ) -> Self {
        FeatureLevelUpgrade { local_id, node, database, peers, connections: BTreeMap::new() }
    }

    /// Asks each member once, and raises the level if that is due. Returns false if the upgrade was already complete.
    pub async fn poll_members(&mut self) -> bool {
        let database = self.database.clone();
        let (false, Some(local_member)) =
            (database.has_current_feature_level(), database.applied_member_state())
        else {
            return false;
        };
        let others = members::other_members(&self.node, self.local_id);
        self.connections.retain(|node_id, _| others.contains_key(node_id));
        for (node_id, member) in &others {
            self.connections
                .entry(*node_id)
                .or_insert_with(|| self.peers.connection_to(*node_id, member));
        }
        // The status names the nodes that do not answer.
        let levels =
            join_all(self.connections.values().map(|peer| peer.feature_level(&local_member))).await;
        let levels: Vec<Option<u64>> = levels.into_iter().map(Result::ok).collect();
        let mut level_by_node: BTreeMap<_, _> = others.into_keys().zip(levels).collect();
        // A node may have joined meanwhile.
        for node_id in members::other_members(&self.node, self.local_id).into_keys() {
            level_by_node.entry(node_id).or_default();
        }
        level_by_node.insert(self.local_id, Some(FeatureLevel::CURRENT.number()));
        match spawn_blocking(move || database.raise_feature_level(&level_by_node)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the end of the upgrade is not recorded yet"),
            Err(error) => tracing::error!(%error, "recording the end of the upgrade panicked"),
        }
        true
    }

    /// Repeats the rounds until the upgrade is complete.
    pub async fn run_until_complete(mut self) {
        while self.poll_members().await {
            timer_alignment::wait_for_next_tick(POLL_INTERVAL).await;
        }
    }
}
