//! Connects the engine of a follower to the leader. Also takes the lead for a node that prefers it, and keeps a drained
//! node from leading.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb::cluster::TypeConfig;
use blockdb::cluster::consensus::Node;
use blockdb::cluster::members;
use blockdb::cluster::peer::{Peer, Peers};
use blockdb::database::leader::{CommonEnd, Leader};
use blockdb::document::Document;
use blockdb::shard::member::Identity;
use blockdb::{Code, Error, Result};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::contact::Contact;
use crate::tls::Tls;

/// How often a node checks whether it should take or give up the lead.
const LOOK: Duration = Duration::from_secs(2);

/// Connects this node to the others.
#[derive(Clone)]
pub struct Way {
    identity: Identity,
    group: u32,
    node: Node<TypeConfig>,
    tls: Arc<Tls>,
    runtime: Handle,
}

impl fmt::Debug for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Way").field("from", &self.identity.node).finish_non_exhaustive()
    }
}

impl Way {
    /// Must be called on the Tokio runtime.
    pub fn new(identity: Identity, group: u32, node: Node<TypeConfig>, tls: Arc<Tls>) -> Self {
        Way { identity, group, node, tls, runtime: Handle::current() }
    }

    /// The number of the leader and a connection to it. `unavailable` if this node leads, or no leader is known.
    pub fn leader(&self) -> Result<(u64, Peer)> {
        let leader = members::leader(&self.node).filter(|(node, _)| *node != self.identity.node);
        let (number, member) =
            leader.ok_or_else(|| Error::new(Code::Unavailable, "no node leads the cluster"))?;
        Ok((
            number,
            Peers::new(self.identity, self.tls.node.clone())
                .of_group(self.group)
                .peer(number, &member),
        ))
    }

    /// Like [`Way::leader`], but uses the connection in `known` again while the same node leads.
    pub fn known_leader<'a>(&self, known: &'a mut Option<(u64, Peer)>) -> Result<&'a Peer> {
        let (number, peer) = self.leader()?;
        let peer = known.take().filter(|(last, _)| *last == number).map_or(peer, |(_, peer)| peer);
        Ok(&known.insert((number, peer)).1)
    }

    /// Blocks until `answer` is ready. Works on every thread, including those of the runtime.
    fn wait<T: Send + 'static>(
        &self,
        answer: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (give, take) = mpsc::sync_channel(1);
        // Sending fails only if the waiting thread has ended.
        self.runtime.spawn(async move { drop(give.send(answer.await)) });
        take.recv().map_err(|_| Error::new(Code::Unavailable, "the server is stopping"))?
    }

    /// Takes the lead whenever another node has it and `may_lead` returns true.
    pub async fn prefer_lead(self, may_lead: impl Fn() -> bool) {
        loop {
            sleep(LOOK).await;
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
        sleep(LOOK).await;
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
        let ((_, leader), user) = (self.leader()?, user.map(str::to_owned));
        self.wait(async move { leader.note(event, user.as_deref()).await })
    }

    fn end_blocks(&self) -> Result<CommonEnd> {
        let (_, leader) = self.leader()?;
        self.wait(async move { leader.end_blocks().await })
    }
}
