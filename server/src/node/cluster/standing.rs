//! Asks the other members what they know about this node: what it has promised to them before its start, and whether
//! it still belongs to the cluster. A removed node gets no log entry about this, and other nodes reject its messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::members::{self, Ended, Identity, Known, NodeId};
use blockdb::hosting::node::peers::{Peer, Peers, read_known};
use blockdb::hosting::node::raft::{GROUP, Node, TypeConfig};
use blockdb::hosting::system::Mutex;
use blockdb_proto::cluster::recall_response::Standing as Found;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::contact::Contact;
use crate::beat;
use crate::tasks::spawn_blocking;

/// Interval of the requests. Each one goes to the next member.
const EVERY: Duration = Duration::from_secs(1);
/// How long a starting node waits until it has asked each member once.
const ONCE_WITHIN: Duration = Duration::from_secs(2);

/// Checks with the other nodes that this node is still a member. Clones share their state.
#[derive(Clone)]
pub struct Standing {
    /// The cluster and the number of this node.
    identity: Identity,
    /// Lists the other members. Its elections are disabled when the membership ends.
    node: Node<TypeConfig>,
    /// Its folder stores the end of the membership.
    database: Arc<Database>,
    /// Creates the connections to the other members.
    peers: Peers,
    /// Shared with the `ClusterNode`. Ending it makes all requests for data fail.
    contact: Contact,
    /// Members whose address belongs to another cluster now, each with a message for operators. The other cluster may
    /// continue this one.
    foreign: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// Locked while the end of the membership is stored.
    ending: Arc<tokio::sync::Mutex<()>>,
}

impl Standing {
    pub fn new(
        identity: Identity,
        node: Node<TypeConfig>,
        database: Arc<Database>,
        peers: Peers,
        contact: Contact,
    ) -> Self {
        let foreign = Arc::default();
        let ending = Arc::default();
        Standing { identity, node, database, peers, contact, foreign, ending }
    }

    /// A message for operators about each member whose address another cluster uses.
    pub fn problems(&self) -> Vec<String> {
        self.foreign.lock().values().cloned().collect()
    }

    /// Records that another cluster uses the address of the member `node_id`. Logs `problem` if it is new.
    fn note_foreign(&self, number: NodeId, problem: String) {
        let before = self.foreign.lock().insert(number, problem.clone());
        // All groups of a node find the same problem, so only the first group logs it.
        if before.as_ref() != Some(&problem) && self.database.status().group == GROUP {
            tracing::warn!("{problem}");
        }
    }

    /// Asks the member `node_id` what it knows about this node. Returns `None` if it does not answer, or if this node
    /// does not belong to the cluster any more.
    pub async fn ask(&self, number: NodeId) -> Option<Known> {
        let member = members::others_of(&self.node, self.identity.node).remove(&number)?;
        self.ask_at(number, member.peer_address(), &self.peers.peer(number, &member)).await
    }

    async fn ask_at(&self, number: NodeId, address: &str, peer: &Peer) -> Option<Known> {
        let own = self.database.applied_member()?;
        let answer = peer.recall(&own).await.ok()?;
        let found = answer.standing();
        // The other nodes may have been out of reach when the operator recovered one of them.
        let is_led = found == Found::Continued && self.is_led().await;
        match found {
            Found::Member => {
                self.foreign.lock().remove(&number);
                return read_known(&answer).ok();
            }
            Found::Removed => self.end(Ended::Removed).await,
            Found::Continued if !is_led => self.end(Ended::Continued).await,
            Found::Continued => self.note_foreign(number, continued_problem(number, address)),
            Found::Unrelated => self.note_foreign(number, unrelated_problem(number, address)),
        }
        None
    }

    /// Whether the cluster of this node still has a leader. Then a recovered node does not end it, and the operator
    /// has to decide which of the two clusters continues.
    async fn is_led(&self) -> bool {
        if self.contact.is_present() {
            return true;
        }
        let Some(own) = self.database.applied_member() else { return false };
        for (number, member) in members::others_of(&self.node, self.identity.node) {
            let answer = self.peers.peer(number, &member).recall(&own).await;
            if answer.is_ok_and(|answer| answer.leads) {
                return true;
            }
        }
        false
    }

    /// Asks all other members once. Members that cannot be reached are left out after a moment.
    pub async fn ask_all(&self) {
        let mut questions = JoinSet::new();
        for (number, _) in members::others_of(&self.node, self.identity.node) {
            let standing = self.clone();
            questions.spawn(async move { standing.ask(number).await });
        }
        let all = async { while questions.join_next().await.is_some() {} };
        // The members that have not answered are asked again later.
        let _ = timeout(ONCE_WITHIN, all).await;
    }

    /// Asks one member after the other, until this node does not belong to the cluster any more.
    pub async fn keep(self) {
        let mut last = 0;
        // The connections stay open. The number of a member is never used for another address.
        let mut peers = BTreeMap::new();
        while self.contact.ended().is_none() {
            beat::next(EVERY).await;
            let others = members::others_of(&self.node, self.identity.node);
            peers.retain(|number, _| others.contains_key(number));
            self.foreign.lock().retain(|number, _| others.contains_key(number));
            let next = others.range(last + 1..).next().or_else(|| others.first_key_value());
            let Some((number, member)) = next else { continue };
            last = *number;
            let peer = peers.entry(last).or_insert_with(|| self.peers.peer(last, member));
            self.ask_at(last, member.peer_address(), peer).await;
        }
    }

    /// Ends the membership of this node for good. It answers no requests for data any more.
    async fn end(&self, ended: Ended) {
        // Several members can report it at once. The process may end as soon as one of these calls has returned, so
        // the others wait until the reason is stored.
        let _turn = self.ending.lock().await;
        let database = &self.database;
        let error = ended.error(self.identity.node, database.dir());
        if !self.contact.end(&error) {
            return;
        }
        self.node.runtime_config().elect(false);
        tracing::error!(node = self.identity.node, "{}", error.detail());
        let vfs = database.host().vfs.clone();
        let dir = database.dir().to_owned();
        let stored = spawn_blocking(move || ended.store(&*vfs, &dir));
        match stored.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "the next start has to ask the other nodes again")
            }
            Err(error) => tracing::error!(%error, "storing the end of the membership panicked"),
        }
        if ended == Ended::Continued {
            // Clients may still write to this node and the other old ones.
            self.database.poison(&error);
        }
    }
}

/// The message for a member that was recovered, although this cluster still has a leader.
fn continued_problem(node: NodeId, address: &str) -> String {
    format!(
        "a newer cluster continues this database, because `blockdb cluster recover` was run for node {node} ({address}). \
         This cluster still has a leader, so both accept writes, and each lacks the writes of the other. To keep this \
         cluster, stop all nodes of the newer one, and run `blockdb cluster remove {node}`. To keep the newer cluster, stop \
         all nodes of this one. Keep a copy of a stopped node's folder if you need its writes. Then delete the folders of \
         the stopped nodes, and let them join with `blockdb --db FOLDER serve --join ADDRESS`"
    )
}

/// The message for a member whose address is used by a cluster that does not continue this one.
fn unrelated_problem(node: NodeId, address: &str) -> String {
    format!(
        "another cluster uses the address of node {node} ({address}): if this cluster was replaced, stop its nodes and \
         delete their folders. Otherwise remove the node with `blockdb cluster remove {node}`"
    )
}
