//! Connects the engine of a follower to the leader. Also takes the leadership for a node that prefers it, and keeps a
//! drained node from leading.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb::document::Document;
use blockdb::hosting::node::members::{self, RejoinGate, ReplicaIdentity};
use blockdb::hosting::node::peers::{PeerConnection, PeerNetwork};
use blockdb::hosting::node::raft::{
    LeaderClient, RaftLog, RaftNode, ReadIndex, SealPoint, TypeConfig, VoterAck,
};
use blockdb::{Code, Error, Result};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::leader_contact::LeaderContact;
use crate::tasks::spawn_on;
use crate::tick;

/// How often a node checks whether it should take or give up the leadership.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Sends the requests of this node to the leader of its group.
#[derive(Clone)]
pub struct LeaderLink {
    identity: ReplicaIdentity,
    node: RaftNode<TypeConfig>,
    peers: PeerNetwork,
    /// The log with the votes of this node, and the gate that knows whether the node may have forgotten one.
    vote_state: (RaftLog, Arc<RejoinGate>),
    runtime: Handle,
}

impl fmt::Debug for LeaderLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Way").field("from", &self.identity.node).finish_non_exhaustive()
    }
}

impl LeaderLink {
    /// Must be called on the Tokio runtime.
    pub fn new(
        identity: ReplicaIdentity,
        node: RaftNode<TypeConfig>,
        peers: PeerNetwork,
        vote_state: (RaftLog, Arc<RejoinGate>),
    ) -> Self {
        LeaderLink { identity, node, peers, vote_state, runtime: Handle::current() }
    }

    /// The number of the leader and a connection to it. `unavailable` if this node leads, or no leader is known.
    pub fn leader(&self) -> Result<(u64, PeerConnection)> {
        let leader = members::leader(&self.node).filter(|(node, _)| *node != self.identity.node);
        let (node_id, member) =
            leader.ok_or_else(|| Error::new(Code::Unavailable, "no node leads the cluster"))?;
        Ok((node_id, self.peers.peer(node_id, &member)))
    }

    /// The connection to the leader. Uses the one in `cached` again while the same node leads.
    fn cached_connection<'k>(
        &self,
        cached: &'k mut Option<(u64, PeerConnection)>,
    ) -> Result<&'k mut PeerConnection> {
        let leader = members::leader(&self.node).map(|(node_id, _)| node_id);
        let (_, peer) =
            match cached.take().filter(|(cached_leader, _)| Some(*cached_leader) == leader) {
                Some(entry) => cached.insert(entry),
                None => cached.insert(self.leader()?),
            };
        Ok(peer)
    }

    fn voter_ack(&self) -> Option<VoterAck> {
        let (log, rejoin_gate) = &self.vote_state;
        rejoin_gate.voter_ack(self.identity.node, log)
    }

    /// Asks the leader for its newest entry, over the connection in `cached` if it fits.
    pub async fn read_index(&self, cached: &mut Option<(u64, PeerConnection)>) -> Result<u64> {
        self.cached_connection(cached)?.read_index(self.voter_ack()).await
    }

    /// Renews the lease of this node as long as it runs, if it uses leases.
    pub async fn renew_lease_loop(self, read_index: Arc<ReadIndex>) {
        let leader_client = &self;
        let cached = &Mutex::new(None);
        let request_lease = |length| async move {
            let mut cached = cached.lock().await;
            let lease = leader_client
                .cached_connection(&mut cached)
                .ok()?
                .request_lease(leader_client.voter_ack()?, length)
                .await;
            lease.inspect_err(|error| tracing::debug!(%error, "the lease was not renewed")).ok()?
        };
        read_index.renew_lease_loop(request_lease).await;
    }

    /// Blocks until `future` is ready. Works on every thread, including those of the runtime.
    fn block_on<T: Send + 'static>(
        &self,
        future: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // Sending fails only if the waiting thread has ended.
        spawn_on(&self.runtime, async move { drop(sender.send(future.await)) });
        receiver.recv().map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))?
    }

    /// Takes the leadership whenever another node has it and `may_lead` returns true.
    pub async fn request_leadership_loop(self, may_lead: impl Fn() -> bool) {
        loop {
            tick::next(CHECK_INTERVAL).await;
            let Some((_, leader)) = self.leader().ok().filter(|_| may_lead()) else { continue };
            if let Err(error) = leader.request_leadership(self.identity.node).await {
                tracing::debug!(%error, "this node did not get the lead");
            }
        }
    }
}

/// Keeps a drained node from leading. If the others cannot elect a leader without it, because it has the newest
/// entries, it leads until it can hand over again.
pub async fn stay_drained(
    node: RaftNode<TypeConfig>,
    is_drained: Arc<AtomicBool>,
    contact: LeaderContact,
) {
    loop {
        tick::next(CHECK_INTERVAL).await;
        if !is_drained.load(Ordering::Relaxed) {
            continue;
        }
        if !contact.lost_for().is_zero() {
            node.runtime_config().elect(true);
        } else if let Err(error) = members::drain(&node).await {
            tracing::debug!(%error, "this drained node still leads");
        }
    }
}

impl LeaderClient for LeaderLink {
    fn log_audit_event(&self, event: Document, user: Option<&str>) -> Result<()> {
        let (_, leader) = self.leader()?;
        let user = user.map(str::to_owned);
        self.block_on(async move { leader.store_audit_event(event, user.as_deref()).await })
    }

    fn seal_all(&self) -> Result<SealPoint> {
        let (_, leader) = self.leader()?;
        self.block_on(async move { leader.end_blocks().await })
    }
}
