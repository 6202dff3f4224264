//! New nodes that have not finished their first copy of the data. It is normal that they do not answer the leader yet,
//! so this is neither logged nor a reason for an alert.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::hosting::node::members::{self, Identity, NodeId};
use blockdb::hosting::node::peers::Notes;
use blockdb::hosting::node::raft::{Node, TypeConfig};
use blockdb_proto::cluster::StatusResponse;
use tokio::time::Instant;

/// How long a new node may take, in addition to a copy from this node. It can copy from another one, and then verifies
/// all hashes.
const WITHIN: Duration = Duration::from_secs(600);

/// The learners that this node knows. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Joiners {
    /// When each learner was first seen, or last received data.
    seen: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
    /// The state of the peer service, which lists the nodes that are copying the data of this one.
    notes: Arc<Notes>,
}

impl Joiners {
    pub fn new(notes: Arc<Notes>) -> Self {
        Joiners { seen: Arc::default(), notes }
    }

    /// The status of the cluster according to the node `identity`, without the problems of joining nodes.
    pub fn status(&self, node: &Node<TypeConfig>, own: Identity) -> StatusResponse {
        let voters = members::voters(node);
        let others = members::others_of(node, own.node).into_keys();
        let learners = others.filter(|number| !voters.contains(number)).collect();
        members::status(node, own, &self.among(&learners))
    }

    /// Returns those of the present `learners` that may still be joining.
    fn among(&self, learners: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|learner, _| learners.contains(learner));
        let now = Instant::now();
        let is_joining = |learner: &&NodeId| {
            let seen = seen.entry(**learner).or_insert(now);
            if self.notes.is_receiver(**learner) {
                *seen = now;
            }
            now - *seen < WITHIN
        };
        learners.iter().filter(is_joining).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_learner_has_some_time_to_join() {
        let joiners = Joiners::default();
        let learners = BTreeSet::from([4]);
        assert_eq!(joiners.among(&learners), learners);
        tokio::time::advance(WITHIN - Duration::from_secs(1)).await;
        assert_eq!(joiners.among(&learners), learners);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(joiners.among(&learners), BTreeSet::new());
    }
}
