//! Runs a server as a node of a cluster. A majority of the nodes confirms every write. The leader answers all
//! requests, except reads that state how new their data must be; every node can answer those.
//!
//! ```text
//!   client ──▶ any node ──▶ leads? ── yes ──▶ the database ──▶ still leads? ──▶ response
//!                              └──── no ───▶ the leader's port, and its response back
//! ```

mod admin;
mod asking;
mod changes;
mod comparing;
mod conditions;
mod contact;
mod forward;
mod joiners;
mod joining;
mod leading;
mod light;
mod listening;
mod origin;
mod raft_thread;
mod reading;
mod signing;
mod standing;
mod starting;
mod upgrading;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::hosting::node::groups::{Lead, RaftLead};
use blockdb::hosting::node::members::{self, Identity, NodeRecord, WITHOUT_MAJORITY};
use blockdb::hosting::node::peers::{NodeCertificate, Notes, Wanted};
use blockdb::hosting::node::raft::{Node, Permit, RaftLog, Rounds, TypeConfig};
use blockdb::hosting::{Database, EffortStats};
use blockdb::{Code, Error, Result};
pub use blockdb_proto::cluster::{
    AddGroupsRequest, GroupStatus, GroupsResponse, JoinRequest, PlaceStatus, PlannedStep,
    RecoverGroupRequest, RecoverGroupResponse, StatusResponse,
};
use rustls::ClientConfig;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::jobs::protections::NodeProtections;
use crate::node::groups::Answering;
use crate::tasks::spawn_blocking;
use crate::transport::tls::Tls;
use comparing::Differing;
use conditions::{Condition, Conditions};
pub use contact::Contact;
use joiners::Joiners;
use leading::Way;
use standing::Standing;
use starting::Common;

pub use admin::{Admin, status_to_json};
pub use asking::{
    Order, Others, Question, ask, ask_as, full_status, order, recover_group, running_cluster,
};
pub use forward::Forwarding;
pub(crate) use forward::{by_leader, by_root, forward_once, serve};
pub(crate) use joining::try_copy;
pub use joining::{copy, join};
pub use listening::{check_address, check_announced};
pub(crate) use reading::{Wish, serve as read};

/// Default address on which nodes listen for each other.
pub const PEER_ADDRESS_DEFAULT: &str = "127.0.0.1:7421";
const LOOK: Duration = Duration::from_millis(10);
/// Time limit for transferring the leadership when the node stops.
const TRANSFER_WITHIN: Duration = Duration::from_secs(1);
/// How long a request waits for the election of a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(8);

/// The node that answers a request.
pub enum Leader {
    /// This node. The permit names the epoch in which it leads.
    Own(Permit),
    /// Another node, with its address for clients.
    Other(String),
}

/// A running node in one group.
#[derive(blockdb_derive::ThreadSafe)]
pub struct Cluster {
    /// The cluster, and the id of this replica in its group.
    identity: Identity,
    /// The handle of the local Raft node.
    node: Node<TypeConfig>,
    /// The Raft log of the group. `stop` closes it after the shutdown of Raft.
    log: RaftLog,
    /// This node's replica, which is the state machine of the group.
    database: Arc<Database>,
    /// Confirms the leadership for reads of all nodes.
    rounds: Arc<Rounds>,
    /// The thread of Raft, the services and the connections that all groups of this node share.
    common: Common,
    /// The problems of further groups, while this node leads group 0.
    problems_of_groups: ArcSwap<Vec<String>>,
    /// What the cluster does about silent nodes, while this node leads group 0.
    problems_of_healing: ArcSwap<Vec<String>>,
    /// The state that is shared with the `PeerService`, such as the problems that this node reports
    /// to others.
    notes: Arc<Notes>,
    /// The newest entry that the leader has reported, and the ReadIndex requests that concurrent
    /// reads share.
    latest: reading::Latest,
    /// Receives the requests to copy all data and restart. `ClusterNode::restart_request` holds the lock while
    /// it waits for one.
    wanted: Mutex<mpsc::Receiver<Wanted>>,
    /// The current certificates, for connections to other nodes.
    tls: Arc<Tls>,
    /// The nodes whose ledgers differed from those of this node at the last comparison. Only the
    /// task `divergence_check::compare_ledgers_loop` writes it.
    differing: Differing,
    /// The clocks, versions and problems that the other nodes have reported. The same task replaces
    /// them after each round.
    conditions: Conditions,
    /// When this node last reached a leader with a majority, and whether its membership has ended.
    contact: Contact,
    /// Checks with the other nodes that this one is still a member.
    standing: Standing,
    /// Tracks the nodes that are joining, so that they raise no alert.
    joiners: Joiners,
    /// Sends this node's own requests to the current leader.
    way: Way,
    /// Background tasks. They are stopped when the set is dropped.
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("node", &self.identity.node).finish_non_exhaustive()
    }
}

fn forwarding_with(tls: Arc<ClientConfig>) -> (Arc<ClientConfig>, Forwarding) {
    let forwarding = Forwarding::new(tls.clone());
    (tls, forwarding)
}

impl Cluster {
    /// The cluster and number of this node.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The Raft node.
    pub fn node(&self) -> &Node<TypeConfig> {
        &self.node
    }

    /// Nodes and problems of the cluster.
    pub fn status(&self) -> StatusResponse {
        let mut status =
            self.with_problems(members::status(&self.node, self.identity, &BTreeSet::new()));
        // As with other problems, only the leader lists those of other nodes.
        for (node, causes) in self.shortfalls() {
            if node == status.node || status.leader == status.node {
                let problem = |cause| format!("node {node} lacks a required protection: {cause}");
                status.problems.extend(causes.iter().map(problem));
            }
        }
        status
    }

    /// What each node that responds has last reported about its protections, by its number.
    pub(crate) fn protections(&self) -> BTreeMap<u64, NodeProtections> {
        let own = self.notes.protections();
        let conditions = self.conditions.load();
        let others = conditions.iter().map(|(node, condition)| (*node, &condition.protections));
        // The report of an earlier version is empty.
        let parse =
            |(node, report): (u64, &String)| Some((node, serde_json::from_str(report).ok()?));
        others.chain([(self.identity.node, &own)]).filter_map(parse).collect()
    }

    /// The required protections that do not work on each node.
    pub(crate) fn shortfalls(&self) -> BTreeMap<u64, Vec<String>> {
        self.protections().into_iter().map(|(node, report)| (node, report.shortfalls)).collect()
    }

    /// [`ClusterNode::status`] without the problems that a node causes while it joins, and without protections, which
    /// have their own alert.
    pub fn lasting_status(&self) -> StatusResponse {
        self.with_problems(self.joiners.status(&self.node, self.identity))
    }

    /// Adds the problems that Raft does not know.
    fn with_problems(&self, mut status: StatusResponse) -> StatusResponse {
        if let Some(ended) = self.contact.ended() {
            status.nodes.retain(|node| node.node != self.identity.node);
            status.problems = vec![ended.detail().to_owned()];
            return status;
        }
        self.describe_light_nodes(&mut status);
        status.problems.extend(upgrading::problems(&self.database, &status));
        status.problems.extend(self.differing.problems());
        status.problems.extend(self.standing.problems());
        status.problems.extend(self.problems_of_healing.load().iter().cloned());
        status.problems.extend(self.problems_of_groups.load().iter().cloned());
        let lost = self.contact.lost();
        if !lost.is_zero() {
            status.problems.push(format!(
                "this node has had no contact with a leader for {} s: {WITHOUT_MAJORITY}",
                lost.as_secs()
            ));
        }
        // Only the leader lists the problems of other nodes. `cluster status` always asks the leader, too.
        let mut conditions = match status.leader == self.identity.node {
            true => BTreeMap::clone(&self.conditions.load()),
            false => BTreeMap::new(),
        };
        let own = Condition::own(self.is_drained(), self.notes.problems());
        conditions.insert(self.identity.node, own);
        status.problems.extend(conditions::problems(&conditions, status.leader));
        status
    }

    /// How many changes of the term were planned by a leader. Only differences count. A learner does not know which
    /// ones were planned, so all count.
    pub fn planned_terms(&self) -> u64 {
        let is_voter = members::voters(&self.node).contains(&self.identity.node);
        if is_voter { self.notes.transfers() } else { self.status().term }
    }

    /// The state that is shared with the peer service, which reports it to other nodes.
    pub fn notes(&self) -> &Notes {
        &self.notes
    }

    /// The error that stopped this node, if it has failed.
    pub fn failure(&self) -> Option<Error> {
        members::failure(&self.node)
    }

    /// The state of this node's contact with its cluster.
    pub fn contact(&self) -> &Contact {
        &self.contact
    }

    /// How often the other nodes confirmed writes of this one, and how long that took.
    pub fn agreements(&self) -> EffortStats {
        self.database.agreements()
    }

    /// The address at which clients reach this node.
    pub fn own_address(&self) -> Result<String> {
        members::own(&self.database).map(|(_, own)| own.client_address().to_owned())
    }

    /// The connections to the leader, with the newest certificates.
    fn forwarding(&self) -> Arc<(Arc<ClientConfig>, Forwarding)> {
        let used = self.common.forwarding.load_full();
        let newest = self.tls.forwarding.load_full();
        if Arc::ptr_eq(&used.0, &newest) {
            return used;
        }
        let forwarding = Arc::new(forwarding_with(newest));
        self.common.forwarding.store(forwarding.clone());
        forwarding
    }

    /// Prepares this node for maintenance: it hands over the leadership, and does not take it again until it restarts.
    pub async fn drain(&self) -> Result<()> {
        self.hand_over().await?;
        self.common.is_drained.store(true, Ordering::Relaxed);
        tracing::warn!("this node is drained: it does not lead again until it restarts");
        Ok(())
    }

    /// Hands over the leadership of this group, and takes no part in its elections any more.
    pub(crate) async fn hand_over(&self) -> Result<()> {
        members::drain(&self.node).await
    }

    /// Whether this node was prepared for maintenance.
    pub(crate) fn is_drained(&self) -> bool {
        self.common.is_drained.load(Ordering::Relaxed)
    }

    /// The certificate with which this node connects to others.
    pub(crate) fn certificate(&self) -> Option<Arc<NodeCertificate>> {
        self.tls.node.load_full()
    }

    /// The nodes of the cluster with their records.
    pub(crate) fn records(&self) -> Result<BTreeMap<u64, NodeRecord>> {
        members::records(&self.node, &self.database)
    }

    /// The nodes whose clocks differ from those of most nodes.
    pub(crate) fn wrong_clocks(&self) -> BTreeSet<u64> {
        let mut conditions = BTreeMap::clone(&self.conditions.load());
        conditions.insert(self.identity.node, Condition::own(false, Vec::new()));
        conditions::wrong_clocks(&conditions).map(|(node, _)| node).collect()
    }

    /// The service that handles the calls between groups.
    pub(crate) fn answering(&self) -> &Answering {
        &self.common.answering
    }

    /// The Raft group of this replica. `root` is the same node in group 0.
    pub(crate) fn lead(&self, root: &Cluster) -> Arc<dyn Lead> {
        let node = self.node.clone();
        let rounds = self.rounds.clone();
        let waiting = self.common.raft.clone();
        Arc::new(RaftLead { node, rounds, root: root.node.clone(), waiting })
    }

    /// This replica for the recovery of its group. `root` is the replica of group 0 on the same node.
    pub(crate) fn started(&self, root: &Cluster) -> blockdb::hosting::node::groups::StartedReplica {
        let database = self.database.clone();
        let log = self.log.clone();
        blockdb::hosting::node::groups::StartedReplica {
            id: self.identity.node,
            database,
            log,
            lead: self.lead(root),
        }
    }

    /// Records that the thread of Raft runs several groups.
    pub(crate) fn share_raft_thread(&self) {
        self.common.raft.share();
    }

    /// A message about each node whose ledgers of this group differ from those of this node.
    pub(crate) fn differences(&self) -> Vec<String> {
        self.differing.problems()
    }

    /// Replaces the problems of further groups in the status.
    pub(crate) fn set_problems_of_groups(&self, problems: Vec<String>) {
        self.problems_of_groups.store(Arc::new(problems));
    }

    /// Replaces the problems of healing in the status.
    pub(crate) fn set_problems_of_healing(&self, problems: Vec<String>) {
        self.problems_of_healing.store(Arc::new(problems));
    }

    /// The leader. Waits for an election; `unavailable` if none succeeds in time.
    pub async fn leader(&self) -> Result<Leader> {
        let deadline = Instant::now() + LEADER_WITHIN;
        loop {
            if let Ok(permit) = self.database.permit() {
                return Ok(Leader::Own(permit));
            }
            match members::leader(&self.node) {
                Some((number, member)) if number != self.identity.node => {
                    return Ok(Leader::Other(member.client_address().to_owned()));
                }
                _ if Instant::now() > deadline => {
                    let detail = match self.log.group() {
                        0 => "no node leads the cluster: more than half of its voters must run"
                            .to_owned(),
                        group => format!(
                            "no node leads group {group} of the cluster: more than half of its replicas must run"
                        ),
                    };
                    return Err(Error::new(Code::Unavailable, detail));
                }
                _ => sleep(LOOK).await,
            }
        }
    }

    /// Confirms that this node has led since it gave `permit`, so that data read between then and this call was the
    /// newest. Concurrent calls share one request to the other nodes.
    pub async fn confirm(&self, permit: Permit) -> Result<()> {
        self.rounds.confirm(permit).await
    }

    /// Waits for a request of another node that needs a restart.
    pub async fn wanted(&self) -> Wanted {
        match self.wanted.lock().await.recv().await {
            Some(wanted) => wanted,
            None => std::future::pending().await,
        }
    }

    /// Transfers the leadership if this node has it, closes the connections of other nodes, and stops taking part.
    pub async fn stop(&self) {
        if self.database.leads() && self.status().nodes.len() > 1 {
            // All nodes may be stopping at the same time. Then no node can take the leadership.
            match timeout(TRANSFER_WITHIN, members::transfer(&self.node, 0)).await {
                Ok(Ok(())) => tracing::info!("another node leads now"),
                _ => tracing::warn!("the lead was not transferred; the other nodes elect a leader"),
            }
        }
        self.common.services.remove(self.log.group());
        self.tasks.lock().await.shutdown().await;
        if self.node.shutdown().await.is_err() {
            tracing::warn!("the Raft tasks ended early");
        }
        // This process may open the log again. A thread that still syncs old entries must not write to it then.
        // Closing also stores which entries are committed, so that the next start can apply them without the other
        // nodes.
        let log = self.log.clone();
        let closed = spawn_blocking(move || log.close()).await;
        if let Ok(Err(error)) = closed {
            tracing::warn!(%error, "the Raft log was not closed properly");
        }
    }
}

#[cfg(test)]
mod tests;
