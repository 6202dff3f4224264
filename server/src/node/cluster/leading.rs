//! Connects the engine of a follower to the leader. Also takes the leadership for a node that prefers it, and keeps a
//! drained node from leading.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb::document::Document;
use blockdb::hosting::node::members::{self, Identity, Probation};
use blockdb::hosting::node::peers::{Peer, Peers};
use blockdb::hosting::node::raft::{CommonEnd, Leader, Node, RaftLog, Rounds, Support, TypeConfig};
use blockdb::{Code, Error, Result};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::contact::Contact;
use crate::beat;
use crate::tasks::spawn_on;

/// How often a node checks whether it should take or give up the leadership.
const LOOK: Duration = Duration::from_secs(2);

/// Sends the requests of this node to the leader of its group.
#[derive(Clone)]
pub struct Way {
    identity: Identity,
    node: Node<TypeConfig>,
    peers: Peers,
    /// The log with the votes of this node, and the gate that knows whether the node may have forgotten one.
    votes: (RaftLog, Arc<Probation>),
    runtime: Handle,
}

impl fmt::Debug for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Way").field("from", &self.identity.node).finish_non_exhaustive()
    }
}

impl Way {
    /// Must be called on the Tokio runtime.
    pub fn new(
        identity: Identity,
        node: Node<TypeConfig>,
        peers: Peers,
        votes: (RaftLog, Arc<Probation>),
    ) -> Self {
        Way { identity, node, peers, votes, runtime: Handle::current() }
    }

    /// The number of the leader and a connection to it. `unavailable` if this node leads, or no leader is known.
    pub fn leader(&self) -> Result<(u64, Peer)> {
        let leader = members::leader(&self.node).filter(|(node, _)| *node != self.identity.node);
        let (number, member) =
            leader.ok_or_else(|| Error::new(Code::Unavailable, "no node leads the cluster"))?;
        Ok((number, self.peers.peer(number, &member)))
    }

    /// The connection to the leader. Uses the one in `cached` again while the same node leads.
    fn known_leader<'k>(&self, known: &'k mut Option<(u64, Peer)>) -> Result<&'k mut Peer> {
        let leader = members::leader(&self.node).map(|(number, _)| number);
        let (_, peer) = match known.take().filter(|(last, _)| Some(*last) == leader) {
            Some(same) => known.insert(same),
            None => known.insert(self.leader()?),
        };
        Ok(peer)
    }

    fn support(&self) -> Option<Support> {
        let (log, probation) = &self.votes;
        probation.support(self.identity.node, log)
    }

    /// Asks the leader for its newest entry, over the connection in `cached` if it fits.
    pub async fn latest(&self, known: &mut Option<(u64, Peer)>) -> Result<u64> {
        self.known_leader(known)?.latest(self.support()).await
    }

    /// Renews the lease of this node as long as it runs, if it uses leases.
    pub async fn keep_lease(self, rounds: Arc<Rounds>) {
        let way = &self;
        let known = &Mutex::new(None);
        let ask = |length| async move {
            let mut known = known.lock().await;
            let lease = way.known_leader(&mut known).ok()?.lease(way.support()?, length).await;
            lease.inspect_err(|error| tracing::debug!(%error, "the lease was not renewed")).ok()?
        };
        rounds.keep_lease(ask).await;
    }

    /// Blocks until `future` is ready. Works on every thread, including those of the runtime.
    fn wait<T: Send + 'static>(
        &self,
        answer: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (give, take) = mpsc::sync_channel(1);
        // Sending fails only if the waiting thread has ended.
        spawn_on(&self.runtime, async move { drop(give.send(answer.await)) });
        take.recv().map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))?
    }

    /// Takes the leadership whenever another node has it and `may_lead` returns true.
    pub async fn prefer_lead(self, may_lead: impl Fn() -> bool) {
        loop {
            beat::next(LOOK).await;
            let Some((_, leader)) = self.leader().ok().filter(|_| may_lead()) else { continue };
            if let Err(error) = leader.want_lead(self.identity.node).await {
                tracing::debug!(%error, "this node did not get the lead");
            }
        }
    }
}

/// Keeps a drained node from leading. If the others cannot elect a leader without it, because it has the newest
/// entries, it leads until it can hand over again.
pub async fn stay_drained(node: Node<TypeConfig>, is_drained: Arc<AtomicBool>, contact: Contact) {
    loop {
        beat::next(LOOK).await;
        if !is_drained.load(Ordering::Relaxed) {
            continue;
        }
        if !contact.lost().is_zero() {
            node.runtime_config().elect(true);
        } else if let Err(error) = members::drain(&node).await {
            tracing::debug!(%error, "this drained node still leads");
        }
    }
}

impl Leader for Way {
    fn note(&self, event: Document, user: Option<&str>) -> Result<()> {
        let (_, leader) = self.leader()?;
        let user = user.map(str::to_owned);
        self.wait(async move { leader.note(event, user.as_deref()).await })
    }

    fn end_blocks(&self) -> Result<CommonEnd> {
        let (_, leader) = self.leader()?;
        self.wait(async move { leader.end_blocks().await })
    }
}
