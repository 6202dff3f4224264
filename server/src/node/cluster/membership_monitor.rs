//! Asks the other members what they know about this node: its votes and entries from before its start, and whether
//! it still belongs to the cluster. A removed node gets no log entry about this, and other nodes reject its messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::Code;
use blockdb::unstable::Database;
use blockdb::unstable::node::members::{
    self, NodeId, PeerLogReport, ReplicaIdentity, RetirementReason,
};
use blockdb::unstable::node::peers::{PeerConnection, PeerNetwork, decode_log_report};
use blockdb::unstable::node::raft::{PRIMARY_GROUP, RaftNode, TypeConfig};
use blockdb::unstable::system::Mutex;
use blockdb_proto::cluster::recall_response::Standing as Found;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::leader_contact::LeaderContact;
use crate::tasks::spawn_blocking;
use crate::timer_alignment;

/// Interval of the requests. Each one goes to the next member.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a starting node waits until it has asked each member once.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks with the other nodes that this node is still a member. Clones share their state.
#[derive(Clone)]
pub struct MembershipMonitor {
    /// The cluster and the number of this node.
    identity: ReplicaIdentity,
    /// Lists the other members. Its elections are disabled when the membership ends.
    raft_node: RaftNode<TypeConfig>,
    /// Its folder stores the end of the membership.
    database: Arc<Database>,
    /// Creates the connections to the other members.
    peers: PeerNetwork,
    /// Shared with the `ClusterNode`. Ending it makes all requests for data fail.
    leader_contact: LeaderContact,
    /// A message for operators about each member whose version is refused, or whose address belongs to another cluster
    /// now. The other cluster may continue this one.
    member_problems: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// Locked while the end of the membership is stored.
    retire_lock: Arc<tokio::sync::Mutex<()>>,
}

impl MembershipMonitor {
    pub fn new(
        identity: ReplicaIdentity,
        raft_node: RaftNode<TypeConfig>,
        database: Arc<Database>,
        peers: PeerNetwork,
        leader_contact: LeaderContact,
    ) -> Self {
        let member_problems = Arc::default();
        let retire_lock = Arc::default();
        MembershipMonitor {
            identity,
            raft_node,
            database,
            peers,
            leader_contact,
            member_problems,
            retire_lock,
        }
    }

    /// A message for operators about each member that is refused, or whose address another cluster uses.
    pub fn problems(&self) -> Vec<String> {
        self.member_problems.lock().values().cloned().collect()
    }

    /// Records a `problem` of the member `node_id`, and logs it if it is new.
    fn report_problem(&self, node_id: NodeId, problem: String) {
        let previous = self.member_problems.lock().insert(node_id, problem.clone());
        // All groups of a node find the same problem, so only the first group logs it.
        if previous.as_ref() != Some(&problem) && self.database.status().group == PRIMARY_GROUP {
            tracing::warn!("{problem}");
        }
    }

    /// Asks the member `node_id` what it knows about this node. Returns `None` if it does not answer or is refused, or if
    /// this node does not belong to the cluster any more.
    pub async fn query_member(&self, node_id: NodeId) -> Option<PeerLogReport> {
        let member =
            members::other_members(&self.raft_node, self.identity.node_id).remove(&node_id)?;
        self.query_peer(node_id, member.peer_address(), &self.peers.connection_to(node_id, &member))
            .await
    }

    async fn query_peer(
        &self,
        node_id: NodeId,
        address: &str,
        peer: &PeerConnection,
    ) -> Option<PeerLogReport> {
        let local_member = self.database.applied_member_state()?;
        let response = match peer.request_rejoin_info(&local_member).await {
            Ok(response) => response,
            Err(error) if error.code() == Code::Unsupported => {
                self.report_problem(node_id, error.detail().to_owned());
                return None;
            }
            // The status names the nodes that do not answer.
            Err(_) => return None,
        };
        let status = response.standing();
        // The other nodes may have been out of reach when the operator recovered one of them.
        let has_leader = status == Found::Continued && self.has_leader().await;
        match status {
            Found::Member => {
                self.member_problems.lock().remove(&node_id);
                return decode_log_report(&response).ok();
            }
            Found::Removed => self.retire(RetirementReason::Removed).await,
            Found::Continued if !has_leader => self.retire(RetirementReason::Superseded).await,
            Found::Continued => self.report_problem(node_id, superseded_problem(node_id, address)),
            Found::Unrelated => self.report_problem(node_id, unrelated_problem(node_id, address)),
        }
        None
    }

    /// Whether the cluster of this node still has a leader. Then a recovered node does not end it, and the operator
    /// has to decide which of the two clusters continues.
    async fn has_leader(&self) -> bool {
        if self.leader_contact.is_connected() {
            return true;
        }
        let Some(local_member) = self.database.applied_member_state() else { return false };
        for (node_id, member) in members::other_members(&self.raft_node, self.identity.node_id) {
            let response =
                self.peers.connection_to(node_id, &member).request_rejoin_info(&local_member).await;
            if response.is_ok_and(|response| response.leads) {
                return true;
            }
        }
        false
    }

    /// Asks all other members once. Members that cannot be reached are left out after a moment.
    pub async fn query_all_members(&self) {
        let mut requests = JoinSet::new();
        for (node_id, _) in members::other_members(&self.raft_node, self.identity.node_id) {
            let monitor = self.clone();
            requests.spawn(async move { monitor.query_member(node_id).await });
        }
        let all_responses = async { while requests.join_next().await.is_some() {} };
        // The members that have not answered are asked again later.
        let _ = timeout(STARTUP_CHECK_TIMEOUT, all_responses).await;
    }

    /// Asks one member after the other, until this node does not belong to the cluster any more.
    pub async fn run(self) {
        let mut last_queried = 0;
        // The connections stay open. The number of a member is never used for another address.
        let mut peers = BTreeMap::new();
        while self.leader_contact.retirement_error().is_none() {
            timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
            let others = members::other_members(&self.raft_node, self.identity.node_id);
            peers.retain(|node_id, _| others.contains_key(node_id));
            self.member_problems.lock().retain(|node_id, _| others.contains_key(node_id));
            let next = others.range(last_queried + 1..).next().or_else(|| others.first_key_value());
            let Some((node_id, member)) = next else { continue };
            last_queried = *node_id;
            let peer = peers
                .entry(last_queried)
                .or_insert_with(|| self.peers.connection_to(last_queried, member));
            self.query_peer(last_queried, member.peer_address(), peer).await;
        }
    }

    /// Ends the membership of this node for good. It answers no requests for data any more.
    async fn retire(&self, reason: RetirementReason) {
        // Several members can report it at once. The process may end as soon as one of these calls has returned, so
        // the others wait until the reason is stored.
        let _guard = self.retire_lock.lock().await;
        let database = &self.database;
        let error = reason.to_error(self.identity.node_id, database.dir());
        if !self.leader_contact.mark_retired(&error) {
            return;
        }
        self.raft_node.runtime_config().elect(false);
        tracing::error!(node = self.identity.node_id, "{}", error.detail());
        let vfs = database.host().vfs.clone();
        let dir = database.dir().to_owned();
        let task = spawn_blocking(move || reason.store(&*vfs, &dir));
        match task.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "the next start has to ask the other nodes again")
            }
            Err(error) => tracing::error!(%error, "storing the end of the membership panicked"),
        }
        if reason == RetirementReason::Superseded {
            // Clients may still write to this node and the other old ones.
            self.database.poison(&error);
        }
    }
}

/// The message for a member that was recovered, although this cluster still has a leader.
fn superseded_problem(node: NodeId, address: &str) -> String {
    format!(
        "a newer cluster continues this database, because `blockdb cluster recover` was run for node {node} ({address}). \
         This cluster still has a leader, so both accept writes, and each lacks the writes of the other. To keep this \
         cluster, stop all nodes of the newer one, and run `blockdb cluster remove {node}`. To keep the newer cluster, stop \
         all nodes of this one. Keep a copy of a stopped node's folder if you need its writes. Then delete the folders of \
         the stopped nodes, and let them join with `blockdb cluster invite` or `blockdb --db FOLDER serve --join ADDRESS`"
    )
}

/// The message for a member whose address is used by a cluster that does not continue this one.
fn unrelated_problem(node: NodeId, address: &str) -> String {
    format!(
        "another cluster uses the address of node {node} ({address}): if this cluster was replaced, stop its nodes and \
         delete their folders. Otherwise remove the node with `blockdb cluster remove {node}`"
    )
}
