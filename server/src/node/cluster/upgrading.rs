//! Asks all nodes for their feature levels, until the cluster has the level of this program (`shard/environment/level.rs`
//! in the engine).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::groups::node_of;
use blockdb::hosting::node::members::{self, Level, NodeId};
use blockdb::hosting::node::peers::{Peer, Peers};
use blockdb::hosting::node::raft::{Node, TypeConfig};
use blockdb_proto::cluster::StatusResponse;
use futures_util::future::join_all;

use crate::beat;
use crate::tasks::spawn_blocking;

/// Time between two rounds of requests.
const EVERY: Duration = Duration::from_millis(500);

/// Messages for operators about the nodes in `status` that are refused, or for which an upgrade waits.
pub fn problems(database: &Database, status: &StatusResponse) -> Vec<String> {
    database.level_problems(&status.nodes.iter().map(|it| node_of(it.node)).collect())
}

/// Collects the feature levels of the members of group 0, and raises the level of the cluster.
pub struct Upgrading {
    own: NodeId,
    node: Node<TypeConfig>,
    database: Arc<Database>,
    peers: Peers,
    clients: BTreeMap<NodeId, Peer>,
}

impl Upgrading {
    pub fn new(own: NodeId, node: Node<TypeConfig>, database: Arc<Database>, peers: Peers) -> Self {
        Upgrading { own, node, database, peers, clients: BTreeMap::new() }
    }

    /// Asks each member once, and raises the level if that is due. Returns false if the upgrade was already complete.
    pub async fn round(&mut self) -> bool {
        let database = self.database.clone();
        let (false, Some(own)) = (database.is_upgraded(), database.applied_member()) else {
            return false;
        };
        let others = members::others_of(&self.node, self.own);
        self.clients.retain(|number, _| others.contains_key(number));
        for (number, member) in &others {
            self.clients.entry(*number).or_insert_with(|| self.peers.peer(*number, member));
        }
        // The status names the nodes that do not answer.
        let levels = join_all(self.clients.values().map(|peer| peer.level(&own))).await;
        let levels: Vec<Option<u64>> = levels.into_iter().map(Result::ok).collect();
        let mut answers: BTreeMap<_, _> = others.into_keys().zip(levels).collect();
        // A node may have joined meanwhile.
        for number in members::others_of(&self.node, self.own).into_keys() {
            answers.entry(number).or_default();
        }
        answers.insert(self.own, Some(Level::OWN.number()));
        match spawn_blocking(move || database.raise_level(&answers)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the end of the upgrade is not recorded yet"),
            Err(error) => tracing::error!(%error, "recording the end of the upgrade panicked"),
        }
        true
    }

    /// Repeats the rounds until the upgrade is complete.
    pub async fn complete(mut self) {
        while self.round().await {
            beat::next(EVERY).await;
        }
    }
}
