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
    AppliedPositions, LeaderId, MemberAddresses, MissingEntries, NodeId, RaftCommand, RaftLog,
    RaftLogEntry, RaftPayload, Vote,
};
use blockdb_tests::runtime::SimRuntime;
use openraft::async_runtime::{OneshotSender, WatchReceiver};
use openraft::errors::{
    Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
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
const RESEND_INTERVAL: Duration = Duration::from_millis(200);
/// A connection breaks if it delivers nothing for this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a waiting message checks whether a paused process continues.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The state of the network.
pub struct NetworkState {
    rng: SeededRng,
    /// The running nodes.
    pub running_nodes: BTreeMap<NodeId, RaftNode<Types>>,
    /// The log and the rejoin gate of each node that was started. The gate limits what a node may do until it has
    /// rejoined its group.
    pub logs_and_rejoin_gates: BTreeMap<NodeId, (RaftLog, Arc<RejoinGate>)>,
    /// The read index of each node that can be asked for leases.
    pub read_indexes: BTreeMap<NodeId, Weak<ReadIndex<Types, SimNetworkFactory>>>,
    /// For each node, how far the others have applied the log according to their responses.
    applied_positions: BTreeMap<NodeId, AppliedPositions>,
    /// Blocked links.
    pub blocked_links: BTreeSet<Link>,
    /// Messages per thousand that break their connection.
    pub connection_breaks_per_thousand: u64,
    /// Maximum delay of a message.
    pub delay_ms_max: u64,
    /// Additional delay of each message on a link.
    pub link_delays_ms: BTreeMap<Link, u64>,
    /// Packets per thousand that a link loses.
    pub link_loss_per_thousand: BTreeMap<Link, u64>,
    /// Nodes whose processes are paused. They send and receive everything when they continue.
    pub paused_nodes: BTreeSet<NodeId>,
    /// Number of messages that did not arrive, or had to be sent again.
    pub lost_message_count: u64,
    /// Nodes that lack log entries which a leader has deleted, according to this leader.
    pub ledger_copy_requests: BTreeMap<NodeId, MissingEntries>,
    /// The last such request for each node. It arrives again later, as if the leader had been paused before it sent it.
    /// `None` if no request is late.
    pub delayed_copy_requests: Option<BTreeMap<NodeId, MissingEntries>>,
}

impl NetworkState {
    /// Removes all faults.
    pub fn clear_faults(&mut self) {
        self.blocked_links.clear();
        self.link_delays_ms.clear();
        self.link_loss_per_thousand.clear();
        self.paused_nodes.clear();
        self.connection_breaks_per_thousand = 0;
        self.delay_ms_max = 1;
    }

    /// Whether a packet on `link` gets lost.
    fn drops_packet(&mut self, link: Link) -> bool {
        let loss_per_thousand = self.link_loss_per_thousand.get(&link).copied().unwrap_or(0);
        self.blocked_links.contains(&link)
            || (loss_per_thousand > 0 && self.rng.chance(loss_per_thousand, 1000))
    }
}

/// The network. Clones share its state.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

impl SimNetwork {
    pub fn new(seed: u64) -> Self {
        SimNetwork(Arc::new(Mutex::new(NetworkState {
            rng: SeededRng::new(seed),
            running_nodes: BTreeMap::new(),
            logs_and_rejoin_gates: BTreeMap::new(),
            read_indexes: BTreeMap::new(),
            applied_positions: BTreeMap::new(),
            blocked_links: BTreeSet::new(),
            connection_breaks_per_thousand: 0,
            delay_ms_max: 1,
            link_delays_ms: BTreeMap::new(),
            link_loss_per_thousand: BTreeMap::new(),
            paused_nodes: BTreeSet::new(),
            lost_message_count: 0,
            ledger_copy_requests: BTreeMap::new(),
            delayed_copy_requests: Some(BTreeMap::new()),
        })))
    }

    pub fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The network as `from` sees it.
    pub fn factory_for(&self, from: NodeId) -> SimNetworkFactory {
        SimNetworkFactory { network: self.clone(), from }
    }

    /// How far the other nodes have applied the log, as `node` knows it.
    pub fn applied_positions(&self, node: NodeId) -> AppliedPositions {
        self.state().applied_positions.entry(node).or_default().clone()
    }

    /// Returns node `to`, if it runs and its rejoin gate admits the message.
    fn admitted_target(
        &self,
        to: NodeId,
        admits: impl FnOnce(&RejoinGate) -> bool,
    ) -> Option<RaftNode<Types>> {
        let state = self.state();
        let is_admitted = state.logs_and_rejoin_gates.get(&to).is_some_and(|(_, it)| admits(it));
        state.running_nodes.get(&to).filter(|_| is_admitted).cloned()
    }

    /// Asks node `to` what it knows about node `from`.
    pub async fn query_peer_log(&self, from: NodeId, to: NodeId) -> Option<PeerLogReport> {
        if !self.transmit((from, to)).await {
            return None;
        }
        let report = {
            let state = self.state();
            let (log, _) = state.logs_and_rejoin_gates.get(&to)?;
            PeerLogReport::capture(state.running_nodes.get(&to)?, log, from)
        };
        self.transmit((to, from)).await.then_some(report)
    }

    /// Asks the leader that node `from` knows for a lease.
    pub async fn request_lease(&self, from: NodeId, duration: Duration) -> Option<ReadLease> {
        let (to, voter_ack) = {
            let state = self.state();
            let (log, gate) = state.logs_and_rejoin_gates.get(&from)?;
            let leader = state.running_nodes.get(&from)?.metrics().borrow_watched().current_leader;
            (leader.filter(|leader| *leader != from)?, gate.voter_ack(from, log)?)
        };
        if !self.transmit((from, to)).await {
            return None;
        }
        let read_index = self.state().read_indexes.get(&to)?.upgrade()?;
        let (_, lease) = read_index.grant_lease(Some(voter_ack), duration).await.ok()?;
        drop(read_index);
        self.transmit((to, from)).await.then_some(lease)?
    }

    /// Carries a message over `link`. Returns whether it arrives. If not, the connection has broken.
    async fn transmit(&self, link: Link) -> bool {
        let (delay_ms, breaks_connection) = {
            let mut state = self.state();
            // A process that has lost power sends nothing any more.
            if !state.running_nodes.contains_key(&link.0) {
                return false;
            }
            let delay_ms_max = state.delay_ms_max;
            let breaks_per_thousand = state.connection_breaks_per_thousand;
            let link_delay_ms = state.link_delays_ms.get(&link).copied().unwrap_or(0);
            (
                link_delay_ms + state.rng.next_below(delay_ms_max + 1),
                state.rng.chance(breaks_per_thousand, 1000),
            )
        };
        Types::sleep(Duration::from_millis(delay_ms)).await;
        if breaks_connection {
            self.state().lost_message_count += 1;
            return false;
        }
        let mut resend_interval = RESEND_INTERVAL;
        let mut waited = Duration::ZERO;
        while self.state().drops_packet(link) {
            self.state().lost_message_count += 1;
            waited += resend_interval;
            if waited > CONNECTION_TIMEOUT || !self.state().running_nodes.contains_key(&link.0) {
                return false;
            }
            Types::sleep(resend_interval).await;
            resend_interval *= 2;
        }
        while [link.0, link.1].iter().any(|node| self.state().paused_nodes.contains(node)) {
            Types::sleep(PAUSE_POLL_INTERVAL).await;
        }
        true
    }
}

/// Creates the connections of a node.
pub struct SimNetworkFactory {
    network: SimNetwork,
    from: NodeId,
}

impl RaftNetworkFactory<Types> for SimNetworkFactory {
    type Network = SimConnection;

    async fn new_client(&mut self, target: NodeId, _: &MemberAddresses) -> SimConnection {
        SimConnection { network: self.network.clone(), link: (self.from, target) }
    }
}

/// A connection from one node to another.
pub struct SimConnection {
    network: SimNetwork,
    link: Link,
}

impl SimConnection {
    /// Sends a request, and returns the answer of the other node. As in a real network,
    /// a request continues if its caller stops waiting.
    async fn call<
        T: Send + 'static,
        F: Future<Output = Result<T, RaftError<Types>>> + Send + 'static,
    >(
        &mut self,
        option: &RPCOption,
        admits: impl FnOnce(&RejoinGate) -> bool + Send + 'static,
        handle_request: impl FnOnce(RaftNode<Types>) -> F + Send + 'static,
    ) -> Result<T, RPCError<Types>> {
        let network = self.network.clone();
        let (from, to) = self.link;
        let timed_call = Types::timeout(option.hard_ttl(), async {
            let (response_sender, response) = Types::oneshot();
            drop(Types::spawn(async move {
                if !network.transmit((from, to)).await {
                    return;
                }
                let Some(target) = network.admitted_target(to, admits) else { return };
                let response = handle_request(target).await;
                if network.transmit((to, from)).await {
                    // This fails if the caller has stopped waiting.
                    drop(response_sender.send(response));
                }
            }));
            response.await
        });
        match timed_call.await {
            Ok(Ok(response)) => {
                response.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
            }
            Ok(Err(_)) => Err(unreachable_error("the connection broke")),
            Err(_) => Err(unreachable_error("no answer")),
        }
    }
}

/// Removes the hint of a conflict, because the protocol between real nodes does not carry it.
fn without_hint(mut response: AppendResult<Types>) -> AppendResult<Types> {
    if let Err(AppendError::Conflict { hint, .. }) = &mut response {
        *hint = None;
    }
    response
}

fn unreachable_error(message: &str) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(message)))
}

impl RaftNetworkV2<Types> for SimConnection {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let leader = request.vote.leader_id.voted_for;
        let admits = move |it: &RejoinGate| it.may_follow(leader);
        let network = self.network.clone();
        let (from, to) = self.link;
        let append = move |node: RaftNode<Types>| async move {
            let log = network.state().logs_and_rejoin_gates[&to].0.clone();
            if log.check_entries_fit(&request.entries).is_err() {
                // The leader takes each error for a node that it cannot reach.
                return Err(RaftError::Fatal(Fatal::Stopped));
            }
            let has_entries = !request.entries.is_empty();
            let response = match leadership_probe::respond_to_probe(&request, &log) {
                Some(response) => response,
                None => without_hint(node.append_entries(request).await?),
            };
            drop(node);
            if has_entries && log.wait_for_backlog().await.is_err() {
                return Err(RaftError::Fatal(Fatal::Stopped));
            }
            Ok((response, log.applied_index()))
        };
        let (response, applied_index) = self.call(&option, admits, append).await?;
        self.network.applied_positions(from).record(to, applied_index);
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let last_log_id = request.last_log_id;
        let admits = move |it: &RejoinGate| it.may_vote_for(last_log_id.as_ref());
        let vote = move |node: RaftNode<Types>| async move { node.vote(request).await };
        self.call(&option, admits, vote).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let last_log_id = request.last_log_id;
        let admits = move |it: &RejoinGate| it.may_vote_for(last_log_id.as_ref());
        let vote = move |node: RaftNode<Types>| async move { node.pre_vote(request).await };
        self.call(&option, admits, vote).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let last_log_id = request.last_log_id().copied();
        let admits = move |it: &RejoinGate| it.may_vote_for(last_log_id.as_ref());
        let handle_transfer = move |node: RaftNode<Types>| async move {
            node.handle_transfer_leader(request).await.map_err(RaftError::Fatal)
        };
        self.call(&option, admits, handle_transfer).await
    }

    async fn full_snapshot(
        &mut self,
        leader_vote: Vote,
        snapshot: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let arrives = self.network.transmit(self.link).await;
        let to = self.link.1;
        let mut state = self.network.state();
        let arrives = arrives && state.running_nodes.contains_key(&to);
        if let Some(last_purged) = snapshot.meta.last_log_id.filter(|_| arrives) {
            let missing = MissingEntries { leader_vote, last_purged };
            state.ledger_copy_requests.insert(to, missing);
            if let Some(late) = &mut state.delayed_copy_requests {
                late.insert(to, missing);
            }
        }
        drop(state);
        let error = AnyError::error("it copies the ledgers and starts again");
        Err(StreamingError::Unreachable(Unreachable::new(&error)))
    }
}
