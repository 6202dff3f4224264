//! Connects the engine of a follower to the leader. Also takes the leadership for a node that prefers it, and
//! keeps a drained node from leading. A node is drained to prepare it for maintenance.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb::document::Document;
use blockdb::unstable::node::members::{self, RejoinGate, ReplicaIdentity};
use blockdb::unstable::node::peers::{PeerConnection, PeerNetwork};
use blockdb::unstable::node::raft::{
    AppliedPositions, LeaderClient, RaftLog, RaftNode, ReadIndex, SealPoint, TypeConfig, VoterAck,
};
use blockdb::{Code, Error, Result};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::leader_contact::LeaderContact;
use crate::tasks::spawn_on;
use crate::timer_alignment;

/// How often a node checks whether it should take or give up the leadership.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Sends the requests of this node to the leader of its group.
#[derive(Clone)]
pub struct LeaderRpcClient {
    identity: ReplicaIdentity,
    node: RaftNode<TypeConfig>,
    peers: PeerNetwork,
    /// The log with the votes of this node, and the gate that knows whether the node may have forgotten one.
    log_and_rejoin_gate: (RaftLog, Arc<RejoinGate>),
    runtime: Handle,
}

impl fmt::Debug for LeaderRpcClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderRpcClient")
            .field("from", &self.identity.node_id)
            .finish_non_exhaustive()
    }
}

impl LeaderRpcClient {
    /// Must be called on the Tokio runtime.
    pub fn new(
        identity: ReplicaIdentity,
        node: RaftNode<TypeConfig>,
        peers: PeerNetwork,
        log_and_rejoin_gate: (RaftLog, Arc<RejoinGate>),
    ) -> Self {
        LeaderRpcClient { identity, node, peers, log_and_rejoin_gate, runtime: Handle::current() }
    }

    /// The number of the leader and a connection to it. `unavailable` if this node leads, or no leader is known.
    pub fn leader_connection(&self) -> Result<(u64, PeerConnection)> {
        let leader = members::leader(&self.node).filter(|(node, _)| *node != self.identity.node_id);
        let (node_id, member) =
            leader.ok_or_else(|| Error::new(Code::Unavailable, "no node leads the cluster"))?;
        Ok((node_id, self.peers.connection_to(node_id, &member)))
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
                None => cached.insert(self.leader_connection()?),
            };
        Ok(peer)
    }

    fn current_voter_ack(&self) -> Option<VoterAck> {
        let (log, rejoin_gate) = &self.log_and_rejoin_gate;
        rejoin_gate.voter_ack(self.identity.node_id, log)
    }

    /// Asks the leader for its newest entry, over the connection in `cached` if it fits.
    pub async fn read_index(&self, cached: &mut Option<(u64, PeerConnection)>) -> Result<u64> {
        self.cached_connection(cached)?.read_index(self.current_voter_ack()).await
    }

    /// Renews the lease of this node as long as it runs, if it uses leases.
    pub async fn renew_lease_loop(self, read_index: Arc<ReadIndex>) {
        let leader_client = &self;
        let cached = &Mutex::new(None);
        let request_lease = |lease_duration| async move {
            let mut cached = cached.lock().await;
            let lease = leader_client
                .cached_connection(&mut cached)
                .ok()?
                .request_lease(leader_client.current_voter_ack()?, lease_duration)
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
            timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
            let Some((_, leader)) = self.leader_connection().ok().filter(|_| may_lead()) else {
                continue;
            };
            if let Err(error) = leader.request_leadership(self.identity.node_id).await {
                tracing::debug!(%error, "this node did not get the lead");
            }
        }
    }
}

/// Keeps a drained node from leading. If the others cannot elect a leader without it, because it has the newest
/// entries, it leads until it can hand over again.
pub async fn keep_drained_loop(
    node: RaftNode<TypeConfig>,
    positions: AppliedPositions,
    is_drained: Arc<AtomicBool>,
    contact: LeaderContact,
) {
    loop {
        timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
        if !is_drained.load(Ordering::Relaxed) {
            continue;
        }
        if !contact.time_without_leader().is_zero() {
            node.runtime_config().elect(true);
        } else if let Err(error) = members::drain(&node, &positions).await {
            tracing::debug!(%error, "this drained node still leads");
        }
    }
}

impl LeaderClient for LeaderRpcClient {
    fn log_audit_event(&self, event: Document, user: Option<&str>) -> Result<()> {
        let (_, leader) = self.leader_connection()?;
        let user = user.map(str::to_owned);
        self.block_on(async move { leader.store_audit_event(event, user.as_deref()).await })
    }

    // Returns the entry of the replicated log that has ended the blocks of all collections.
    fn seal_all(&self) -> Result<SealPoint> {
        let (_, leader) = self.leader_connection()?;
        self.block_on(async move { leader.seal_all_collections().await })
    }
}
