//! Runs a server as a node of a cluster. A majority of the nodes confirms every write. The leader answers all
//! requests, except reads that state how new their data must be; every node can answer those.
//!
//! ```text
//!   client ──▶ any node ──▶ leads? ── yes ──▶ the database ──▶ still leads? ──▶ response
//!                              └──── no ───▶ the leader's port, and its response back
//! ```

mod admin_client;
mod admin_service;
mod client_address;
mod divergence_check;
mod follower_reads;
mod forward;
mod join;
mod joining_nodes;
mod leader_client;
mod leader_contact;
mod leader_transfer;
// A light node is a learner in group 0 that stores only the system collection of that group.
mod light_nodes;
mod log_timeline;
mod membership_monitor;
mod node_health;
mod peer_listener;
mod raft_thread;
mod rolling_upgrade;
mod shutdown_signing;
mod startup;
mod status_log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::unstable::node::groups::{OpenRaftGroup, RaftGroup};
use blockdb::unstable::node::members::{self, NO_QUORUM_ADVICE, NodeRecord, ReplicaIdentity};
use blockdb::unstable::node::peers::{NodeCertificate, PeerServiceState, RestartRequest};
use blockdb::unstable::node::raft::{
    AppliedPositions, EpochWritePermit, RaftLog, RaftNode, ReadIndex, TypeConfig,
};
use blockdb::unstable::{Database, EffortStats};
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
use crate::node::groups::GroupCallService;
use crate::tasks::spawn_blocking;
use crate::transport::tls::TlsConfigs;
use divergence_check::DivergedNodes;
use joining_nodes::JoiningNodes;
use leader_client::LeaderRpcClient;
pub use leader_contact::LeaderContact;
use membership_monitor::MembershipMonitor;
use node_health::{NodeHealth, PeerHealthMap};
use startup::NodeResources;

pub use admin_client::{
    GroupAdminRequest, NodeAdminRequest, QuorumProbe, fetch_leader_status, probe_quorum,
    recover_group, send_group_request, send_node_request, send_node_request_with_options,
};
pub use admin_service::{ClusterAdminService, status_to_json};
pub(crate) use follower_reads::{ReadConsistency, serve_read as read};
pub use forward::ForwardingPool;
pub(crate) use forward::{
    forward_once, serve_on_group_zero_leader, serve_on_leader, serve_or_forward,
};
pub(crate) use join::try_copy_from_peer;
pub use join::{copy_from_peers, join_cluster};
pub use peer_listener::{check_advertised_address, check_peer_address};

/// Default address on which nodes listen for each other.
pub const PEER_ADDRESS_DEFAULT: &str = "127.0.0.1:7421";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time limit for transferring the leadership when the node stops.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for the election of a leader.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(8);

/// The node that answers a request.
pub enum LeaderLocation {
    /// This node. The permit names the epoch in which it leads.
    Local(EpochWritePermit),
    /// Another node, with its address for clients.
    Remote(String),
}

/// A running node in one group.
#[derive(blockdb_derive::ThreadSafe)]
pub struct ClusterNode {
    /// The cluster, and the id of this replica in its group.
    identity: ReplicaIdentity,
    /// The handle of the local Raft node.
    raft_node: RaftNode<TypeConfig>,
    /// The Raft log of the group. `stop` closes it after the shutdown of Raft.
    log: RaftLog,
    /// This node's replica, which is the state machine of the group.
    database: Arc<Database>,
    /// Confirms the leadership for reads of all nodes.
    read_index: Arc<ReadIndex>,
    /// The thread of Raft, the services and the connections that all groups of this node share.
    resources: NodeResources,
    /// The problems of the groups other than group 0, while this node leads group 0.
    group_problems: ArcSwap<Vec<String>>,
    /// What the cluster does about silent nodes, while this node leads group 0.
    node_replacement_problems: ArcSwap<Vec<String>>,
    /// The state that is shared with the `PeerService`, such as the problems that this node reports
    /// to others.
    peer_state: Arc<PeerServiceState>,
    /// The newest entry that the leader has reported, and the ReadIndex requests that concurrent
    /// reads share.
    read_index_cache: follower_reads::ReadIndexCache,
    /// Receives the requests to copy all data and restart. `ClusterNode::wait_for_restart_request` holds the
    /// lock while it waits for one.
    restart_receiver: Mutex<mpsc::Receiver<RestartRequest>>,
    /// The current certificates, for connections to other nodes.
    tls: Arc<TlsConfigs>,
    /// The nodes whose ledgers differed from those of this node at the last comparison. Only the
    /// task `divergence_check::compare_ledgers_loop` writes it.
    diverged_nodes: DivergedNodes,
    /// The clocks, versions and problems that the other nodes have reported. The same task replaces
    /// them after each round.
    peer_health: PeerHealthMap,
    /// When this node last reached a leader with a majority, and whether its membership has ended.
    leader_contact: LeaderContact,
    /// Checks with the other nodes that this one is still a member.
    membership_monitor: MembershipMonitor,
    /// Tracks the nodes that are joining, so that they raise no alert.
    joining_nodes: JoiningNodes,
    /// Sends this node's own requests to the current leader.
    leader_client: LeaderRpcClient,
    /// Background tasks. They are stopped when the set is dropped.
    tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for ClusterNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterNode").field("node", &self.identity.node_id).finish_non_exhaustive()
    }
}

fn new_forwarding_pool(tls: Arc<ClientConfig>) -> (Arc<ClientConfig>, ForwardingPool) {
    let forwarding = ForwardingPool::new(tls.clone());
    (tls, forwarding)
}

impl ClusterNode {
    /// The cluster and number of this node.
    pub fn identity(&self) -> ReplicaIdentity {
        self.identity
    }

    /// The Raft node.
    pub fn raft_node(&self) -> &RaftNode<TypeConfig> {
        &self.raft_node
    }

    /// Nodes and problems of the cluster.
    pub fn status(&self) -> StatusResponse {
        let mut status = self.with_problems(members::status(
            &self.raft_node,
            self.applied_positions(),
            self.identity,
            &BTreeSet::new(),
        ));
        // Only the leader knows `behind`.
        for node in status.nodes.iter_mut().filter(|node| node.behind.is_some()) {
            let lag = node.applied.map(|applied| self.leader_contact.lag_of(applied));
            node.behind_ms = lag.map(|lag| lag.as_millis() as u64);
        }
        // As with other problems, only the leader lists those of other nodes.
        for (node, causes) in self.missing_protections() {
            if node == status.node || status.leader == status.node {
                let problem = |cause| format!("node {node} lacks a required protection: {cause}");
                status.problems.extend(causes.iter().map(problem));
            }
        }
        status
    }

    /// What each node that responds has last reported about its protections, by its number. A protection is a
    /// safeguard that the database requires, such as tokens or backups.
    pub(crate) fn protection_reports(&self) -> BTreeMap<u64, NodeProtections> {
        let local_report = self.peer_state.protections_json();
        let health_by_node = self.peer_health.load();
        let others = health_by_node.iter().map(|(node, health)| (*node, &health.protections_json));
        // A report is empty before the first check of its node.
        let parse =
            |(node, report): (u64, &String)| Some((node, serde_json::from_str(report).ok()?));
        others.chain([(self.identity.node_id, &local_report)]).filter_map(parse).collect()
    }

    /// The required protections that do not work on each node.
    pub(crate) fn missing_protections(&self) -> BTreeMap<u64, Vec<String>> {
        self.protection_reports()
            .into_iter()
            .map(|(node, report)| (node, report.shortfalls))
            .collect()
    }

    /// [`ClusterNode::status`] without the problems that a node causes while it joins, and without protections, which
    /// have their own alert.
    pub fn status_for_alerts(&self) -> StatusResponse {
        self.with_problems(self.joining_nodes.status(&self.raft_node, self.identity))
    }

    /// Adds the problems that Raft does not know.
    fn with_problems(&self, mut status: StatusResponse) -> StatusResponse {
        if let Some(retired_error) = self.leader_contact.retirement_error() {
            status.nodes.retain(|node| node.node != self.identity.node_id);
            status.problems = vec![retired_error.detail().to_owned()];
            return status;
        }
        self.describe_light_nodes(&mut status);
        status.problems.extend(rolling_upgrade::upgrade_problems(&self.database, &status));
        status.problems.extend(self.diverged_nodes.problems());
        status.problems.extend(self.membership_monitor.problems());
        status.problems.extend(self.node_replacement_problems.load().iter().cloned());
        status.problems.extend(self.group_problems.load().iter().cloned());
        let time_without_leader = self.leader_contact.time_without_leader();
        if !time_without_leader.is_zero() {
            status.problems.push(format!(
                "this node has had no contact with a leader for {} s: {NO_QUORUM_ADVICE}",
                time_without_leader.as_secs()
            ));
        }
        // Only the leader lists the problems of other nodes. `cluster status` always asks the leader, too.
        let mut health_by_node = match status.leader == self.identity.node_id {
            true => BTreeMap::clone(&self.peer_health.load()),
            false => BTreeMap::new(),
        };
        let local_health = NodeHealth::local(self.is_drained(), self.peer_state.health_problems());
        health_by_node.insert(self.identity.node_id, local_health);
        status.problems.extend(node_health::health_problems(&health_by_node, status.leader));
        status
    }

    /// How many changes of the term were planned by a leader. Only differences count. A learner does not know which
    /// ones were planned, so all count.
    pub fn planned_term_changes(&self) -> u64 {
        let is_voter = members::voters(&self.raft_node).contains(&self.identity.node_id);
        if is_voter { self.peer_state.leader_transfer_count() } else { self.status().term }
    }

    /// The state that is shared with the peer service, which reports it to other nodes.
    pub fn peer_state(&self) -> &PeerServiceState {
        &self.peer_state
    }

    /// How far the other nodes have applied the log, while this one leads.
    fn applied_positions(&self) -> &AppliedPositions {
        self.peer_state.applied_positions()
    }

    /// The error that stopped this node, if it has failed.
    pub fn failure(&self) -> Option<Error> {
        members::fatal_error(&self.raft_node)
    }

    /// The state of this node's contact with its cluster.
    pub fn leader_contact(&self) -> &LeaderContact {
        &self.leader_contact
    }

    /// How often the other nodes confirmed writes of this one, and how long that took.
    pub fn replication_stats(&self) -> EffortStats {
        self.database.consensus_stats()
    }

    /// The address at which clients reach this node.
    pub fn client_address(&self) -> Result<String> {
        members::local_member(&self.database)
            .map(|(_, addresses)| addresses.client_address().to_owned())
    }

    /// The connections to the leader, with the newest certificates.
    fn forwarding_pool(&self) -> Arc<(Arc<ClientConfig>, ForwardingPool)> {
        let cached = self.resources.forwarding_pool.load_full();
        let newest_tls = self.tls.forwarding_client.load_full();
        if Arc::ptr_eq(&cached.0, &newest_tls) {
            return cached;
        }
        let forwarding = Arc::new(new_forwarding_pool(newest_tls));
        self.resources.forwarding_pool.store(forwarding.clone());
        forwarding
    }

    /// The certificate with which this node connects to others.
    pub(crate) fn certificate(&self) -> Option<Arc<NodeCertificate>> {
        self.tls.node_certificate.load_full()
    }

    /// The nodes of the cluster with their records.
    pub(crate) fn node_records(&self) -> Result<BTreeMap<u64, NodeRecord>> {
        members::member_records(&self.raft_node, &self.database)
    }

    /// The nodes whose clocks differ from those of most nodes.
    pub(crate) fn nodes_with_clock_skew(&self) -> BTreeSet<u64> {
        let mut health_by_node = BTreeMap::clone(&self.peer_health.load());
        health_by_node.insert(self.identity.node_id, NodeHealth::local(false, Vec::new()));
        node_health::skewed_clocks(&health_by_node).map(|(node, _)| node).collect()
    }

    /// The service that handles the calls between groups.
    pub(crate) fn group_call_service(&self) -> &GroupCallService {
        &self.resources.group_call_service
    }

    /// The Raft group of this replica. `group_zero_node` is the same node in group 0.
    pub(crate) fn raft_group(&self, group_zero_node: &ClusterNode) -> Arc<dyn RaftGroup> {
        let node = self.raft_node.clone();
        let read_index = self.read_index.clone();
        let runtime = self.resources.raft_thread.clone();
        Arc::new(OpenRaftGroup {
            node,
            read_index,
            applied_positions: self.applied_positions().clone(),
            group_zero_node: group_zero_node.raft_node.clone(),
            runtime,
        })
    }

    /// This replica for the recovery of its group. `group_zero_node` is the replica of group 0 on the same node.
    pub(crate) fn as_started_replica(
        &self,
        group_zero_node: &ClusterNode,
    ) -> blockdb::unstable::node::groups::StartedReplica {
        let database = self.database.clone();
        let log = self.log.clone();
        blockdb::unstable::node::groups::StartedReplica {
            id: self.identity.node_id,
            database,
            log,
            raft: self.raft_group(group_zero_node),
        }
    }

    /// Records that the thread of Raft runs several groups.
    pub(crate) fn mark_raft_thread_shared(&self) {
        self.resources.raft_thread.mark_runs_several_groups();
    }

    /// A message about each node whose ledgers of this group differ from those of this node.
    pub(crate) fn divergence_problems(&self) -> Vec<String> {
        self.diverged_nodes.problems()
    }

    /// Replaces the problems of further groups in the status.
    pub(crate) fn set_group_problems(&self, problems: Vec<String>) {
        self.group_problems.store(Arc::new(problems));
    }

    /// Replaces the problems in the status that concern the replacement of silent nodes.
    pub(crate) fn set_node_replacement_problems(&self, problems: Vec<String>) {
        self.node_replacement_problems.store(Arc::new(problems));
    }

    /// The leader. Waits for an election; `unavailable` if none succeeds in time.
    pub async fn leader(&self) -> Result<LeaderLocation> {
        let deadline = Instant::now() + LEADER_WAIT_TIMEOUT;
        loop {
            if let Ok(permit) = self.database.write_permit() {
                return Ok(LeaderLocation::Local(permit));
            }
            match members::leader(&self.raft_node) {
                Some((node_id, member)) if node_id != self.identity.node_id => {
                    return Ok(LeaderLocation::Remote(member.client_address().to_owned()));
                }
                _ if Instant::now() > deadline => {
                    let detail = match self.log.group_number() {
                        0 => "no node leads the cluster: more than half of its voters must run"
                            .to_owned(),
                        group => format!(
                            "no node leads group {group} of the cluster: more than half of its replicas must run"
                        ),
                    };
                    return Err(Error::new(Code::Unavailable, detail));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Confirms that this node has led since it gave `permit`, so that data read between then and this call was the
    /// newest. Concurrent calls share one request to the other nodes.
    pub async fn confirm_leadership(&self, permit: EpochWritePermit) -> Result<()> {
        self.read_index.confirm_leadership(permit).await
    }

    /// Waits for a request of another node that needs a restart.
    pub async fn wait_for_restart_request(&self) -> RestartRequest {
        match self.restart_receiver.lock().await.recv().await {
            Some(request) => request,
            None => std::future::pending().await,
        }
    }

    /// Transfers the leadership if this node has it, closes the connections of other nodes, and stops taking part.
    pub async fn stop(&self) {
        if self.database.is_leader() && self.status().nodes.len() > 1 {
            // All nodes may be stopping at the same time. Then no node can take the leadership.
            // The target 0 selects any other voter.
            let transfer =
                members::transfer_leadership(&self.raft_node, self.applied_positions(), 0);
            match timeout(TRANSFER_TIMEOUT, transfer).await {
                Ok(Ok(())) => tracing::info!("another node leads now"),
                _ => tracing::warn!("the lead was not transferred; the other nodes elect a leader"),
            }
        }
        self.resources.peer_services.remove(self.log.group_number());
        self.tasks.lock().await.shutdown().await;
        if self.raft_node.shutdown().await.is_err() {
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
