//! A simulated network that delays and loses messages and can be partitioned. Like TCP, a connection sends lost packets
//! again, until it breaks.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::raft::consensus::RaftNode;
use blockdb::internals::raft::leader::leadership_probe;
use blockdb::internals::raft::leader::leases::ReadLease;
use blockdb::internals::raft::leader::read_index::ReadIndex;
use blockdb::internals::raft::membership::rejoin::{PeerLogReport, RejoinGate};
use blockdb::internals::raft::{
    LeaderId, MemberAddresses, MissingEntries, NodeId, RaftCommand, RaftLog, RaftLogEntry,
    RaftPayload, Vote,
};
use blockdb_tests::runtime::SimRuntime;
use openraft::async_runtime::{OneshotSender, WatchReceiver};
use openraft::errors::{RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::SnapshotOf;
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2};

openraft::declare_raft_types!(
    /// The types of a BlockDB group with a simulated runtime.
    pub Types:
        D = RaftCommand,
        R = (),
        NodeId = NodeId,
        Node = MemberAddresses,
        Term = u64,
        LeaderId = LeaderId,
        Vote = Vote,
        Payload = RaftPayload,
        Entry = RaftLogEntry,
        AsyncRuntime = SimRuntime,
);

/// Two nodes: sender and receiver.
type Link = (NodeId, NodeId);

/// A connection sends lost packets again after this time, and then after twice as long each time.
const RESEND: Duration = Duration::from_millis(200);
/// A connection breaks if it delivers nothing for this time.
const BROKEN_AFTER: Duration = Duration::from_secs(3);
/// Interval at which messages look whether a paused process continues.
const LOOK: Duration = Duration::from_millis(5);

/// The state of the network.
pub struct Weather {
    dice: SeededRng,
    /// The running nodes.
    pub nodes: BTreeMap<NodeId, RaftNode<Types>>,
    /// The log and the probation of each node that was started.
    pub started: BTreeMap<NodeId, (RaftLog, Arc<RejoinGate>)>,
    /// The rounds of the nodes that can be asked for leases.
    pub rounds: BTreeMap<NodeId, Weak<ReadIndex<Types, Wires>>>,
    /// Blocked links.
    pub blocked: BTreeSet<Link>,
    /// Messages per thousand that break their connection.
    pub lost: u64,
    /// Maximum delay of a message.
    pub delay_ms: u64,
    /// Additional delay of each message on a link.
    pub slow_ms: BTreeMap<Link, u64>,
    /// Packets per thousand that a link loses.
    pub lossy: BTreeMap<Link, u64>,
    /// Nodes whose processes are paused. They send and receive everything when they continue.
    pub paused: BTreeSet<NodeId>,
    /// Number of messages that did not arrive, or had to be sent again.
    pub missing: u64,
    /// Nodes that lack log entries which a leader has deleted, according to this leader.
    pub to_copy: BTreeMap<NodeId, MissingEntries>,
    /// The last such request for each node. It arrives again later, as if the leader had been paused before it sent it.
    /// `None` if no request is late.
    pub late: Option<BTreeMap<NodeId, MissingEntries>>,
}

impl Weather {
    /// Removes all faults.
    pub fn clear(&mut self) {
        self.blocked.clear();
        self.slow_ms.clear();
        self.lossy.clear();
        self.paused.clear();
        self.lost = 0;
        self.delay_ms = 1;
    }

    /// Whether a packet on `link` gets lost.
    fn loses(&mut self, link: Link) -> bool {
        let lossy = self.lossy.get(&link).copied().unwrap_or(0);
        self.blocked.contains(&link) || (lossy > 0 && self.dice.chance(lossy, 1000))
    }
}

/// The network. Clones share its state.
#[derive(Clone)]
pub struct Network(Arc<Mutex<Weather>>);

impl Network {
    pub fn new(seed: u64) -> Self {
        Network(Arc::new(Mutex::new(Weather {
            dice: SeededRng::new(seed),
            nodes: BTreeMap::new(),
            started: BTreeMap::new(),
            rounds: BTreeMap::new(),
            blocked: BTreeSet::new(),
            lost: 0,
            delay_ms: 1,
            slow_ms: BTreeMap::new(),
            lossy: BTreeMap::new(),
            paused: BTreeSet::new(),
            missing: 0,
            to_copy: BTreeMap::new(),
            late: Some(BTreeMap::new()),
        })))
    }

    pub fn weather(&self) -> MutexGuard<'_, Weather> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The network as `from` sees it.
    pub fn of(&self, from: NodeId) -> Wires {
        Wires { network: self.clone(), from }
    }

    /// Returns node `to`, if it runs and its probation admits the message.
    fn target(
        &self,
        to: NodeId,
        admits: impl FnOnce(&RejoinGate) -> bool,
    ) -> Option<RaftNode<Types>> {
        let weather = self.weather();
        let is_admitted = weather.started.get(&to).is_some_and(|(_, it)| admits(it));
        weather.nodes.get(&to).filter(|_| is_admitted).cloned()
    }

    /// Asks node `to` what it knows about node `from`.
    pub async fn recall(&self, from: NodeId, to: NodeId) -> Option<PeerLogReport> {
        if !self.carry((from, to)).await {
            return None;
        }
        let known = {
            let weather = self.weather();
            let (log, _) = weather.started.get(&to)?;
            PeerLogReport::capture(weather.nodes.get(&to)?, log, from)
        };
        self.carry((to, from)).await.then_some(known)
    }

    /// Asks the leader that node `from` knows for a lease.
    pub async fn lease(&self, from: NodeId, length: Duration) -> Option<ReadLease> {
        let (to, support) = {
            let weather = self.weather();
            let (log, probation) = weather.started.get(&from)?;
            let leader = weather.nodes.get(&from)?.metrics().borrow_watched().current_leader;
            (leader.filter(|leader| *leader != from)?, probation.voter_ack(from, log)?)
        };
        if !self.carry((from, to)).await {
            return None;
        }
        let rounds = self.weather().rounds.get(&to)?.upgrade()?;
        let (_, lease) = rounds.grant_lease(Some(support), length).await.ok()?;
        drop(rounds);
        self.carry((to, from)).await.then_some(lease)?
    }

    /// Carries a message over `link`. Returns whether it arrives. If not, the connection has broken.
    async fn carry(&self, link: Link) -> bool {
        let (delay_ms, is_lost) = {
            let mut weather = self.weather();
            // A process that has lost power sends nothing any more.
            if !weather.nodes.contains_key(&link.0) {
                return false;
            }
            let delay_ms = weather.delay_ms;
            let lost = weather.lost;
            let slow_ms = weather.slow_ms.get(&link).copied().unwrap_or(0);
            (slow_ms + weather.dice.below(delay_ms + 1), weather.dice.chance(lost, 1000))
        };
        Types::sleep(Duration::from_millis(delay_ms)).await;
        if is_lost {
            self.weather().missing += 1;
            return false;
        }
        let mut resend = RESEND;
        let mut waited = Duration::ZERO;
        while self.weather().loses(link) {
            self.weather().missing += 1;
            waited += resend;
            if waited > BROKEN_AFTER || !self.weather().nodes.contains_key(&link.0) {
                return false;
            }
            Types::sleep(resend).await;
            resend *= 2;
        }
        while [link.0, link.1].iter().any(|node| self.weather().paused.contains(node)) {
            Types::sleep(LOOK).await;
        }
        true
    }
}

/// Creates the connections of a node.
pub struct Wires {
    network: Network,
    from: NodeId,
}

impl RaftNetworkFactory<Types> for Wires {
    type Network = Wire;

    async fn new_client(&mut self, target: NodeId, _: &MemberAddresses) -> Wire {
        Wire { network: self.network.clone(), link: (self.from, target) }
    }
}

/// A connection from one node to another.
pub struct Wire {
    network: Network,
    link: Link,
}

impl Wire {
    /// Sends a request, and returns the answer of the other node. As in a real network,
    /// a request continues if its caller stops waiting.
    async fn call<
        T: Send + 'static,
        F: Future<Output = Result<T, RaftError<Types>>> + Send + 'static,
    >(
        &mut self,
        option: &RPCOption,
        admits: impl FnOnce(&RejoinGate) -> bool + Send + 'static,
        ask: impl FnOnce(RaftNode<Types>) -> F + Send + 'static,
    ) -> Result<T, RPCError<Types>> {
        let network = self.network.clone();
        let (from, to) = self.link;
        let answered = Types::timeout(option.hard_ttl(), async {
            let (give, answer) = Types::oneshot();
            drop(Types::spawn(async move {
                if !network.carry((from, to)).await {
                    return;
                }
                let Some(target) = network.target(to, admits) else { return };
                let answer = ask(target).await;
                if network.carry((to, from)).await {
                    // This fails if the caller has stopped waiting.
                    drop(give.send(answer));
                }
            }));
            answer.await
        });
        match answered.await {
            Ok(Ok(answer)) => {
                answer.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
            }
            Ok(Err(_)) => Err(unreachable("the connection broke")),
            Err(_) => Err(unreachable("no answer")),
        }
    }
}

/// Removes the hint of a conflict, because the protocol between real nodes does not carry it.
fn without_hint(mut answer: AppendResult<Types>) -> AppendResult<Types> {
    if let Err(AppendError::Conflict { hint, .. }) = &mut answer {
        *hint = None;
    }
    answer
}

fn unreachable(what: &str) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(what)))
}

impl RaftNetworkV2<Types> for Wire {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let leader = request.vote.leader_id.voted_for;
        let admits = move |it: &RejoinGate| it.may_follow(leader);
        let network = self.network.clone();
        let to = self.link.1;
        let append = move |node: RaftNode<Types>| async move {
            let log = network.weather().started.get(&to).map(|(log, _)| log.clone());
            match log.and_then(|log| leadership_probe::respond_to_probe(&request, &log)) {
                Some(answer) => Ok(answer),
                None => node.append_entries(request).await.map(without_hint),
            }
        };
        self.call(&option, admits, append).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let last = request.last_log_id;
        let admits = move |it: &RejoinGate| it.may_elect(last.as_ref());
        let vote = move |node: RaftNode<Types>| async move { node.vote(request).await };
        self.call(&option, admits, vote).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let last = request.last_log_id;
        let admits = move |it: &RejoinGate| it.may_elect(last.as_ref());
        let vote = move |node: RaftNode<Types>| async move { node.pre_vote(request).await };
        self.call(&option, admits, vote).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let last = request.last_log_id().copied();
        let admits = move |it: &RejoinGate| it.may_elect(last.as_ref());
        let take = move |node: RaftNode<Types>| async move {
            node.handle_transfer_leader(request).await.map_err(RaftError::Fatal)
        };
        self.call(&option, admits, take).await
    }

    async fn full_snapshot(
        &mut self,
        leader_vote: Vote,
        snapshot: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let arrives = self.network.carry(self.link).await;
        let to = self.link.1;
        let mut weather = self.network.weather();
        let arrives = arrives && weather.nodes.contains_key(&to);
        if let Some(last_purged) = snapshot.meta.last_log_id.filter(|_| arrives) {
            let missing = MissingEntries { leader_vote, last_purged };
            weather.to_copy.insert(to, missing);
            if let Some(late) = &mut weather.late {
                late.insert(to, missing);
            }
        }
        drop(weather);
        let what = AnyError::error("it copies the ledgers and starts again");
        Err(StreamingError::Unreachable(Unreachable::new(&what)))
    }
}
