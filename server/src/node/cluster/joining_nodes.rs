//! New nodes that have not finished their first copy of the data. It is normal that they do not answer the leader yet,
//! so this is neither logged nor a reason for an alert.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::unstable::node::members::{self, NodeId, ReplicaIdentity};
use blockdb::unstable::node::peers::PeerServiceState;
use blockdb::unstable::node::raft::{RaftNode, TypeConfig};
use blockdb_proto::cluster::StatusResponse;
use tokio::time::Instant;

/// How long a new node may take, in addition to a copy from this node. It can copy from another one, and then verifies
/// all hashes.
const JOIN_GRACE: Duration = Duration::from_secs(600);

/// The learners that this node knows. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct JoiningNodes {
    /// When each learner was first seen, or last received data.
    last_progress: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
    /// The state of the peer service, which lists the nodes that are copying the data of this one.
    peer_state: Arc<PeerServiceState>,
}

impl JoiningNodes {
    pub fn new(peer_state: Arc<PeerServiceState>) -> Self {
        JoiningNodes { last_progress: Arc::default(), peer_state }
    }

    /// The status of the cluster according to the node `identity`, without the problems of joining nodes.
    pub fn status(&self, node: &RaftNode<TypeConfig>, identity: ReplicaIdentity) -> StatusResponse {
        let voters = members::voters(node);
        let others = members::other_members(node, identity.node_id).into_keys();
        let learners = others.filter(|node_id| !voters.contains(node_id)).collect();
        members::status(
            node,
            self.peer_state.applied_positions(),
            identity,
            &self.still_joining(&learners),
        )
    }

    /// Returns those of the present `learners` that may still be joining.
    fn still_joining(&self, learners: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut last_progress = self.last_progress.lock().unwrap_or_else(PoisonError::into_inner);
        last_progress.retain(|learner, _| learners.contains(learner));
        let now = Instant::now();
        let is_joining = |learner: &&NodeId| {
            let last_progress = last_progress.entry(**learner).or_insert(now);
            if self.peer_state.is_copying_to(**learner) {
                *last_progress = now;
            }
            now - *last_progress < JOIN_GRACE
        };
        learners.iter().filter(is_joining).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_learner_has_some_time_to_join() {
        let joiners = JoiningNodes::default();
        let learners = BTreeSet::from([4]);
        assert_eq!(joiners.still_joining(&learners), learners);
        tokio::time::advance(JOIN_GRACE - Duration::from_secs(1)).await;
        assert_eq!(joiners.still_joining(&learners), learners);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(joiners.still_joining(&learners), BTreeSet::new());
    }
}
