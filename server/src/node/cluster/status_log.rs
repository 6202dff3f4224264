//! Logs changes of the leader and of the cluster's problems.

use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::node::members::ReplicaIdentity;
use blockdb::unstable::node::raft::{RaftNode, TypeConfig};

use super::joining_nodes::JoiningNodes;
use super::leader_contact::LeaderContact;
use super::rolling_upgrade;
use crate::timer_alignment;

/// Interval of the checks for changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Logs changes until this node does not belong to the cluster any more.
pub async fn log_status_changes(
    node: RaftNode<TypeConfig>,
    identity: ReplicaIdentity,
    database: Arc<Database>,
    leader_contact: LeaderContact,
    joining_nodes: JoiningNodes,
) {
    // A problem is logged when it is seen twice, because it may end at once.
    let mut previous_problems = Vec::new();
    let mut logged_problems = Vec::new();
    let mut leader = 0;
    // The error is set once this node has left the cluster.
    while leader_contact.retirement_error().is_none() {
        timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
        let mut status = joining_nodes.status(&node, identity);
        status.problems.extend(rolling_upgrade::upgrade_problems(&database, &status));
        if status.leader == 0 && leader_contact.time_without_leader().is_zero() {
            // An election is normal when nodes start and after the loss of a leader.
            continue;
        }
        if status.leader != leader && status.leader > 0 {
            let node = status.leader;
            let term = status.term;
            match node == identity.node_id {
                true => tracing::info!(node, term, "this node leads the cluster"),
                false => tracing::info!(node, term, "another node leads the cluster"),
            }
            leader = status.leader;
        }
        let should_log = |problem: &&String| {
            previous_problems.contains(*problem) && !logged_problems.contains(*problem)
        };
        let to_log: Vec<String> = status.problems.iter().filter(should_log).cloned().collect();
        to_log.iter().for_each(|problem| tracing::warn!("{problem}"));
        logged_problems.retain(|problem| status.problems.contains(problem));
        logged_problems.extend(to_log);
        previous_problems = status.problems;
    }
}
