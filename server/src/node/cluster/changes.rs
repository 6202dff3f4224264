//! Logs changes of the leader and of the cluster's problems.

use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::members::Identity;
use blockdb::hosting::node::raft::{Node, TypeConfig};

use super::contact::Contact;
use super::joiners::Joiners;
use super::upgrading;
use crate::beat;

/// Interval of the checks for changes.
const EVERY: Duration = Duration::from_millis(500);

/// Logs changes until this node does not belong to the cluster any more.
pub async fn tell(
    node: Node<TypeConfig>,
    identity: Identity,
    database: Arc<Database>,
    contact: Contact,
    joiners: Joiners,
) {
    // A problem is logged when it is seen twice, because it may end at once.
    let mut new = Vec::new();
    let mut told = Vec::new();
    let mut leader = 0;
    while contact.ended().is_none() {
        beat::next(EVERY).await;
        let mut status = joiners.status(&node, identity);
        status.problems.extend(upgrading::problems(&database, &status));
        if status.leader == 0 && contact.lost().is_zero() {
            // An election is normal when nodes start and after the loss of a leader.
            continue;
        }
        if status.leader != leader && status.leader > 0 {
            let node = status.leader;
            let term = status.term;
            match node == identity.node {
                true => tracing::info!(node, term, "this node leads the cluster"),
                false => tracing::info!(node, term, "another node leads the cluster"),
            }
            leader = status.leader;
        }
        let stays = |problem: &&String| new.contains(*problem) && !told.contains(*problem);
        let due: Vec<String> = status.problems.iter().filter(stays).cloned().collect();
        due.iter().for_each(|problem| tracing::warn!("{problem}"));
        told.retain(|problem| status.problems.contains(problem));
        told.extend(due);
        new = status.problems;
    }
}
