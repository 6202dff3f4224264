//! The server side of the connections between nodes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb_proto::cluster as wire;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::append_handler::AppendHandler;
use super::convert::{self, Recipient};
use super::rejoin_request::answer_rejoin_request;
use super::service_state::PeerServiceState;
use crate::access::AuditLog;
use crate::database::Database;
use crate::disk::encryption::is_encrypted_folder;
use crate::document::Document;
use crate::error::{Code, Error};
use crate::raft::consensus::RaftNode;
use crate::raft::leader::leases::ReadLease;
use crate::raft::leader::read_index::{ReadIndex, VoterAck};
use crate::raft::log::raft_log::RaftLog;
use crate::raft::membership::rejoin::RejoinGate;
use crate::raft::membership::{add_node, leader_transfer};
use crate::raft::state_transfer::missing_entries::MissingEntries;
use crate::raft::state_transfer::{copy_sender, ledger_comparison};
use crate::raft::types::TypeConfig;
use crate::shard::member::ReplicaIdentity;
use crate::shard::state::directory::replica_node_id;

/// Actions that other nodes request and that need a restart of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartRequest {
    /// Copy the ledgers and restart, because the leader has deleted these entries, which this node lacks.
    CopyMissingData(MissingEntries),
    /// Copy all ledgers and restart, because this light node is to become a voter.
    BecomeFullNode,
}

/// The header of the response to a node that joins, if the files of the leader are encrypted.
pub const ENCRYPTED_FILES_HEADER: &str = "blockdb-encrypted";

/// Number of chunks of a copy that are buffered for sending.
const COPY_QUEUE_CHUNKS_MAX: usize = 4;
/// Number of requests of other nodes that may block a thread at the same time. Most of them wait for a write, and each
/// write needs threads of the same runtime, which has 512 of them: to sync the log, and to apply a large entry.
const BLOCKING_REQUESTS_MAX: usize = 128;

/// The response of a node that takes no part in its group yet.
pub(super) const REJOINING_MESSAGE: &str =
    "this node has just started, and asks the others whether its data is up to date";

/// The service of a running node.
pub struct PeerService {
    /// The cluster and the number of this node. Requests for another one are refused.
    identity: ReplicaIdentity,
    /// The local Raft node, which handles votes and leadership transfers.
    node: RaftNode<TypeConfig>,
    /// Confirms the leadership for the reads of other nodes, and grants their leases.
    read_index: Arc<ReadIndex>,
    /// This node's replica of the group.
    database: Arc<Database>,
    /// The Raft log of the group.
    log: RaftLog,
    /// Handles the AppendEntries requests of the leader.
    append_handler: AppendHandler,
    /// Decides whether this node may vote while it rejoins its group.
    rejoin_gate: Arc<RejoinGate>,
    /// Passes requests that need a restart to the server. If the channel is full, the request is
    /// dropped, and the leader repeats it.
    restart_requests: mpsc::Sender<RestartRequest>,
    /// Whether this node refuses to transfer its leadership to a node that requests it.
    is_preferred_leader: bool,
    /// Whether the node was drained for maintenance. The server writes it, and this service only reports it.
    is_drained: Arc<AtomicBool>,
    /// The state that this service shares with the server.
    state: Arc<PeerServiceState>,
    /// Permits for requests that block a thread.
    blocking_permits: Arc<Semaphore>,
    /// Locked while a node is added. Otherwise, two requests of one new node could each add a member.
    join_lock: Mutex<()>,
}

impl PeerService {
    /// Creates the service of `node`, which uses `log` and has just begun to rejoin its group. Its `read_index`
    /// confirms the leadership for reads of other nodes too. Requests that need a restart are sent to
    /// `restart_requests`. If `is_preferred_leader` is set, the node does not transfer the leadership to a node that requests
    /// it.
    pub fn new(
        identity: ReplicaIdentity,
        node: RaftNode<TypeConfig>,
        read_index: Arc<ReadIndex>,
        database: Arc<Database>,
        (log, rejoin_gate): (RaftLog, Arc<RejoinGate>),
        restart_requests: mpsc::Sender<RestartRequest>,
        is_preferred_leader: bool,
    ) -> Self {
        let log_and_gate = (log.clone(), rejoin_gate.clone());
        let append_handler =
            AppendHandler::new(identity, node.clone(), log_and_gate, database.clone());
        let blocking_permits = Arc::new(Semaphore::new(BLOCKING_REQUESTS_MAX));
        let join_lock = Mutex::default();
        PeerService {
            identity,
            node,
            read_index,
            database,
            log,
            append_handler,
            rejoin_gate,
            restart_requests,
            is_preferred_leader,
            is_drained: Arc::default(),
            state: Arc::default(),
            blocking_permits,
            join_lock,
        }
    }

    /// Reports to the other nodes whether this one is drained.
    pub fn with_drained(mut self, is_drained: Arc<AtomicBool>) -> Self {
        self.is_drained = is_drained;
        self
    }

    /// Shares `state` with the server of this node.
    pub fn with_state(mut self, state: Arc<PeerServiceState>) -> Self {
        self.state = state;
        self
    }

    /// Runs `work` on a thread that may block.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Database>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Status> {
        let database = self.database.clone();
        let permit =
            self.blocking_permits.clone().acquire_owned().await.map_err(unavailable_status)?;
        let task = tokio::task::spawn_blocking(move || {
            // The thread is blocked until the end, also if the other node does not wait any more.
            let _permit = permit;
            work(&database)
        });
        task.await.map_err(unavailable_status)?.map_err(|error| unavailable_status(error.detail()))
    }

    /// The number of the group.
    pub(super) fn group(&self) -> u32 {
        self.log.group_number()
    }

    fn check_target(&self, target: Option<&wire::Target>) -> Result<(), Status> {
        check_target(Recipient { node: self.identity, group: self.log.group_number() }, target)
    }
}

/// Rejects messages for another cluster, node or group than `expected`. An address can be reused by another process.
pub(super) fn check_target(
    expected: Recipient,
    target: Option<&wire::Target>,
) -> Result<(), Status> {
    let expected = convert::to_wire_target(expected);
    match target {
        Some(target) if *target == expected => Ok(()),
        Some(target) if target.cluster != expected.cluster => Err(wrong_cluster_status()),
        Some(target) if target.node != expected.node => Err(Status::failed_precondition(format!(
            "this is node {}, not node {}",
            expected.node, target.node
        ))),
        Some(target) => Err(no_replica_status(target.group)),
        None => Err(wrong_cluster_status()),
    }
}

fn wrong_cluster_status() -> Status {
    Status::failed_precondition("this node belongs to another cluster")
}

pub(super) fn no_replica_status(group: u32) -> Status {
    Status::failed_precondition(format!("this node has no replica of group {group}"))
}

pub(super) fn unavailable_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

/// Refuses a program that is too old for the cluster. With this code, a node that joins shows the message and does not
/// try again.
pub(super) fn outdated_peer_status(error: Error) -> Status {
    Status::invalid_argument(error.detail())
}

pub(super) fn malformed_status(error: Error) -> Status {
    match error.code() {
        Code::Unsupported => Status::unimplemented(error.detail()),
        _ => Status::invalid_argument(error.detail()),
    }
}

pub(super) type PeerRpcResult<T> = Result<Response<T>, Status>;

/// The responses of a call that stays open.
pub(super) type PeerResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The handlers of the RPCs, under their names in the protocol. `dispatch.rs` dispatches to them.
impl PeerService {
    pub(super) async fn append(
        &self,
        request: Request<wire::AppendRequest>,
    ) -> PeerRpcResult<wire::AppendResponse> {
        self.append_handler.append(request.into_inner()).await.map(Response::new)
    }

    pub(super) async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> PeerRpcResult<wire::VoteResponse> {
        let request = request.into_inner();
        self.check_target(request.target.as_ref())?;
        let local_vote = self.log.summary().vote;
        let decoded =
            convert::decode_vote_request(&request, local_vote).map_err(malformed_status)?;
        if !self.rejoin_gate.may_vote_for(decoded.last_log_id.as_ref()) {
            return Err(Status::unavailable(REJOINING_MESSAGE));
        }
        if request.transfers_lead && !request.is_trial {
            self.state.record_leader_transfer(decoded.vote.leader_id.term);
        }
        let response = if request.is_trial {
            self.node.pre_vote(decoded).await
        } else {
            self.node.vote(decoded).await
        };
        Ok(Response::new(convert::encode_vote_response(&response.map_err(unavailable_status)?)))
    }

    /// Handles a leadership transfer from the current leader.
    pub(super) async fn take_lead(
        &self,
        request: Request<wire::TakeLeadRequest>,
    ) -> PeerRpcResult<wire::Empty> {
        let request = request.into_inner();
        self.check_target(request.target.as_ref())?;
        let decoded = convert::decode_transfer_request(&request).map_err(malformed_status)?;
        let last = self.log.summary().last_log_id;
        if !self.rejoin_gate.may_vote_for(last.as_ref()) {
            return Err(Status::unavailable(REJOINING_MESSAGE));
        }
        if request.to == self.identity.node_id {
            self.state.record_leader_transfer(decoded.from_leader().leader_id.term + 1);
        }
        let result = self.node.handle_transfer_leader(decoded).await.map_err(unavailable_status)?;
        result.map_err(unavailable_status)?;
        Ok(Response::new(wire::Empty {}))
    }

    /// Handles the ReadIndex request of a follower, and grants a read lease if it requests one.
    pub(super) async fn latest(
        &self,
        request: Request<wire::LatestRequest>,
    ) -> PeerRpcResult<wire::LatestResponse> {
        let wire::LatestRequest { target, support: ack, lease_ms } = request.into_inner();
        self.check_target(target.as_ref())?;
        let ack = ack.map(|wire::Support { node, term }| VoterAck { node, term });
        self.read_index.announce_commit().await;
        let response = if ack.is_some() && lease_ms > 0 {
            self.read_index.grant_lease(ack, Duration::from_millis(lease_ms)).await
        } else {
            self.read_index.confirmed_index(ack).await.map(|applied| (applied, None))
        };
        let (applied, lease) = response.map_err(unavailable_status)?;
        let lease = lease.map(|ReadLease { term, start_index, duration }| wire::Lease {
            term,
            from: start_index,
            length_ms: duration.as_millis() as u64,
        });
        Ok(Response::new(wire::LatestResponse { applied, lease }))
    }

    /// Stores an event of another node in the audit log.
    pub(super) async fn note(
        &self,
        request: Request<wire::NoteRequest>,
    ) -> PeerRpcResult<wire::Empty> {
        let wire::NoteRequest { target, event, user } = request.into_inner();
        self.check_target(target.as_ref())?;
        let event = Document::from_canonical(event).map_err(malformed_status)?;
        self.run_blocking(move |database| AuditLog::new(database).store(event, user.as_deref()))
            .await?;
        Ok(Response::new(wire::Empty {}))
    }

    /// Seals the pending records of all collections, and returns the ends of their ledgers.
    pub(super) async fn end_blocks(
        &self,
        request: Request<wire::EndBlocksRequest>,
    ) -> PeerRpcResult<wire::EndBlocksResponse> {
        self.check_target(request.into_inner().target.as_ref())?;
        let seal_point = self.run_blocking(|database| database.seal_all_collections()).await?;
        let ends = seal_point.end_seqs.into_iter().map(|(id, end)| wire::LedgerEnd {
            collection: id.0.to_vec().into(),
            end,
            head: Default::default(),
        });
        let applied = seal_point.applied_index;
        let time_us = seal_point.time_us;
        let ends = ends.collect();
        Ok(Response::new(wire::EndBlocksResponse { applied, time_us, ends }))
    }

    pub(super) async fn sign_logs(
        &self,
        request: Request<wire::SignLogsRequest>,
    ) -> PeerRpcResult<wire::SignLogsResponse> {
        self.check_target(request.into_inner().target.as_ref())?;
        let applied =
            self.run_blocking(|database| database.shard.signer.sign_all(&database.shard)).await?;
        Ok(Response::new(wire::SignLogsResponse { applied }))
    }

    /// Compares the sender's ledgers with the local ones, and reports the health of this node.
    pub(super) async fn compare(
        &self,
        request: Request<wire::CompareRequest>,
    ) -> PeerRpcResult<wire::CompareResponse> {
        let wire::CompareRequest { target, ends } = request.into_inner();
        self.check_target(target.as_ref())?;
        let differing = self
            .run_blocking(move |database| ledger_comparison::diverged_collections(database, &ends))
            .await?;
        let report = wire::NodeReport {
            time_us: self.database.shard.env.host.clock.wall_us(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            drained: self.is_drained.load(Ordering::Relaxed),
            problems: self.state.health_problems(),
            protections: self.state.protections_json(),
            disk_full: self.database.check_disk_reserve().is_err(),
        };
        Ok(Response::new(wire::CompareResponse { differing, report: Some(report) }))
    }

    /// Transfers the leadership to the sender, unless this node prefers to lead too.
    pub(super) async fn want_lead(
        &self,
        request: Request<wire::WantLeadRequest>,
    ) -> PeerRpcResult<wire::Empty> {
        let wire::WantLeadRequest { target, node } = request.into_inner();
        self.check_target(target.as_ref())?;
        if self.is_preferred_leader {
            return Err(unavailable_status("this node is configured to prefer the lead, too"));
        }
        leader_transfer::transfer_if_caught_up(&self.node, self.state.applied_positions(), node)
            .await
            .map_err(unavailable_status)?;
        Ok(Response::new(wire::Empty {}))
    }

    /// Handles the leader's notice that this node lacks purged entries, and must copy all data.
    pub(super) async fn copy_needed(
        &self,
        request: Request<wire::CopyNeededRequest>,
    ) -> PeerRpcResult<wire::Empty> {
        let request = request.into_inner();
        self.check_target(request.target.as_ref())?;
        let missing = convert::decode_copy_needed_request(&request).map_err(malformed_status)?;
        // Do not restart for an outdated request. The check is repeated before the data is deleted.
        if let Some(refusal) = self.log.reason_to_skip_full_copy(&missing) {
            return Err(Status::failed_precondition(refusal));
        }
        // The channel is full if another request is pending. The leader repeats this one if it is still necessary.
        let _ = self.restart_requests.try_send(RestartRequest::CopyMissingData(missing));
        Ok(Response::new(wire::Empty {}))
    }

    /// Reports to a rejoining node what this node knows about it.
    pub(super) async fn recall(
        &self,
        request: Request<wire::RecallRequest>,
    ) -> PeerRpcResult<wire::RecallResponse> {
        let database = self.database.clone();
        // This waits while a large entry is applied.
        let local_member =
            tokio::task::spawn_blocking(move || database.shard.applied_member_state());
        let (_, local_member) = local_member
            .await
            .map_err(unavailable_status)?
            .ok_or_else(|| unavailable_status("not a cluster node"))?;
        let levels = &self.database.shard.env.feature_levels;
        answer_rejoin_request(&request.into_inner(), &self.node, &self.log, &local_member, levels)
            .map(Response::new)
    }

    pub(super) async fn join(
        &self,
        request: Request<wire::JoinRequest>,
    ) -> PeerRpcResult<wire::JoinResponse> {
        let request = request.into_inner();
        let env = &self.database.shard.env;
        let is_encrypted =
            is_encrypted_folder(&*env.host.vfs, &env.dir).map_err(unavailable_status)?;
        if request.unencrypted && self.state.requires_encryption().unwrap_or(is_encrypted) {
            return Err(Status::invalid_argument(
                "the cluster is encrypted, but this node has no master key and would store plain text; join with a file from \
                 `blockdb cluster invite`, or set BLOCKDB_MASTER_KEY to the key of the other nodes",
            ));
        }
        let _join_guard = self.join_lock.lock().await;
        let join_response =
            add_node::join(&self.node, &self.database, self.identity, &request).await;
        let join_response = join_response.map_err(|error| match error.code() {
            Code::InvalidArgument => Status::invalid_argument(error.detail()),
            Code::Unsupported => outdated_peer_status(error),
            _ => unavailable_status(error),
        })?;
        let mut response = Response::new(join_response);
        if is_encrypted {
            response
                .metadata_mut()
                .insert(ENCRYPTED_FILES_HEADER, MetadataValue::from_static("yes"));
        }
        Ok(response)
    }

    /// Streams the files of this replica to a node that copies all data. `level` is that node's feature level.
    pub(super) async fn copy(
        &self,
        request: Request<wire::CopyRequest>,
    ) -> PeerRpcResult<PeerResponseStream<wire::CopyPiece>> {
        let wire::CopyRequest { target, level } = request.into_inner();
        let target = target.unwrap_or_default();
        if target.cluster != convert::to_wire_target(self.identity).cluster {
            return Err(wrong_cluster_status());
        }
        if target.group != self.log.group_number() {
            return Err(no_replica_status(target.group));
        }
        self.database
            .shard
            .env
            .feature_levels
            .check_node_level(Some(replica_node_id(target.node)), level)
            .map_err(outdated_peer_status)?;
        let (sender, receiver) = mpsc::channel(COPY_QUEUE_CHUNKS_MAX);
        let database = self.database.clone();
        let state = self.state.clone();
        tokio::task::spawn_blocking(move || {
            let mut send = |chunk| {
                sender
                    .blocking_send(Ok(chunk))
                    .map_err(|_| Error::new(Code::Unavailable, "the receiving node disconnected"))
            };
            let copy = || copy_sender::send_replica_files(&database, target.node, &mut send);
            let send_result = state.while_copying_to(target.node, copy);
            if let Err(error) = send_result {
                // Ignore an error: if the receiver has disconnected, the failure cannot be reported.
                let _ = sender.blocking_send(Err(unavailable_status(error)));
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}
