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

use super::convert::{self, Recipient};
use super::following::Follower;
use super::notes::Notes;
use super::recalling::recall;
use crate::access::AuditLog;
use crate::database::Database;
use crate::disk::encryption::is_encrypted_folder;
use crate::document::Document;
use crate::error::{Code, Error};
use crate::raft::consensus::Node;
use crate::raft::data::missing::MissingEntries;
use crate::raft::data::{comparing, copying};
use crate::raft::leading::leases::Lease;
use crate::raft::leading::rounds::{Rounds, Support};
use crate::raft::log::raft_log::RaftLog;
use crate::raft::membership::returning::Probation;
use crate::raft::membership::{joining, members};
use crate::raft::types::TypeConfig;
use crate::shard::member::Identity;
use crate::shard::state::directory::node_of;

/// Actions that other nodes request and that need a restart of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Copy the ledgers and restart, because the leader has deleted these entries, which this node lacks.
    Copy(MissingEntries),
    /// Copy all ledgers and restart, because this light node is to become a voter.
    Fill,
}

/// The header of the response to a node that joins, if the files of the leader are encrypted.
pub const ENCRYPTED: &str = "blockdb-encrypted";

/// Number of pieces of a copy that are buffered for sending.
const PIECES_WAITING: usize = 4;
/// Number of requests of other nodes that may block a thread at the same time. Most of them wait for a write, and each
/// write needs threads of the same runtime, which has 512 of them: to sync the log, and to apply a large entry.
const ACTS_MAX: usize = 128;

/// The response of a node that takes no part in its group yet.
pub(super) const ON_PROBATION: &str =
    "this node has just started, and asks the others whether its data is up to date";

/// The service of a running node.
pub struct PeerService {
    /// The cluster and the number of this node. Requests for another one are refused.
    identity: Identity,
    /// The local Raft node, which handles votes and leadership transfers.
    node: Node<TypeConfig>,
    /// Confirms the leadership for the reads of other nodes, and grants their leases.
    rounds: Arc<Rounds>,
    /// This node's replica of the group.
    database: Arc<Database>,
    /// The Raft log of the group.
    log: RaftLog,
    /// Handles the AppendEntries requests of the leader.
    follower: Follower,
    /// Decides whether this node may vote while it rejoins its group.
    probation: Arc<Probation>,
    /// Passes requests that need a restart to the server. If the channel is full, the request is
    /// dropped, and the leader repeats it.
    wanted: mpsc::Sender<Wanted>,
    /// Whether this node refuses to transfer its leadership to a node that requests it.
    prefers_lead: bool,
    /// Whether the node is drained. The server writes it, and this service only reports it.
    is_drained: Arc<AtomicBool>,
    /// The state that this service shares with the server.
    notes: Arc<Notes>,
    /// Permits for requests that block a thread.
    acts: Arc<Semaphore>,
    /// Locked while a node is added. Otherwise, two requests of one new node could each add a member.
    joining: Mutex<()>,
}

impl PeerService {
    /// Creates the service of `node`, which uses `log` and has just begun to rejoin its group. Its `read_index`
    /// confirms the leadership for reads of other nodes too. Requests that need a restart are sent to
    /// `restart_requests`. If `prefers_lead` is set, the node does not transfer the leadership to a node that requests
    /// it.
    pub fn new(
        identity: Identity,
        node: Node<TypeConfig>,
        rounds: Arc<Rounds>,
        database: Arc<Database>,
        (log, probation): (RaftLog, Arc<Probation>),
        wanted: mpsc::Sender<Wanted>,
        prefers_lead: bool,
    ) -> Self {
        let known = (log.clone(), probation.clone());
        let follower = Follower::new(identity, node.clone(), known, database.clone());
        let acts = Arc::new(Semaphore::new(ACTS_MAX));
        let joining = Mutex::default();
        PeerService {
            identity,
            node,
            rounds,
            database,
            log,
            follower,
            probation,
            wanted,
            prefers_lead,
            is_drained: Arc::default(),
            notes: Arc::default(),
            acts,
            joining,
        }
    }

    /// Reports to the other nodes whether this one is drained.
    pub fn with_drained(mut self, is_drained: Arc<AtomicBool>) -> Self {
        self.is_drained = is_drained;
        self
    }

    /// Shares `state` with the server of this node.
    pub fn with_notes(mut self, notes: Arc<Notes>) -> Self {
        self.notes = notes;
        self
    }

    /// Runs `work` on a thread that may block.
    async fn act<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Arc<Database>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Status> {
        let database = self.database.clone();
        let place = self.acts.clone().acquire_owned().await.map_err(status)?;
        let done = tokio::task::spawn_blocking(move || {
            // The thread is blocked until the end, also if the other node does not wait any more.
            let _place = place;
            act(&database)
        });
        done.await.map_err(status)?.map_err(|error| status(error.detail()))
    }

    /// The number of the group.
    pub(super) fn group(&self) -> u32 {
        self.log.group()
    }

    fn check(&self, target: Option<&wire::Target>) -> Result<(), Status> {
        check(Recipient { node: self.identity, group: self.log.group() }, target)
    }
}

/// Rejects messages for another cluster, node or group than `expected`. An address can be reused by another process.
pub(super) fn check(own: Recipient, target: Option<&wire::Target>) -> Result<(), Status> {
    let own = convert::target(own);
    match target {
        Some(target) if *target == own => Ok(()),
        Some(target) if target.cluster != own.cluster => Err(other_cluster()),
        Some(target) if target.node != own.node => Err(Status::failed_precondition(format!(
            "this is node {}, not node {}",
            own.node, target.node
        ))),
        Some(target) => Err(no_replica(target.group)),
        None => Err(other_cluster()),
    }
}

fn other_cluster() -> Status {
    Status::failed_precondition("this node belongs to another cluster")
}

pub(super) fn no_replica(group: u32) -> Status {
    Status::failed_precondition(format!("this node has no replica of group {group}"))
}

pub(super) fn status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

/// Refuses a program below the level of the cluster. With this code, earlier programs show the message and do not try
/// again.
pub(super) fn too_early(error: Error) -> Status {
    Status::invalid_argument(error.detail())
}

pub(super) fn malformed(error: Error) -> Status {
    match error.code() {
        Code::Unsupported => Status::unimplemented(error.detail()),
        _ => Status::invalid_argument(error.detail()),
    }
}

pub(super) type Answer<T> = Result<Response<T>, Status>;

/// The responses of a call that stays open.
pub(super) type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The handlers of the RPCs, under their names in the protocol. `dispatch.rs` dispatches to them.
impl PeerService {
    pub(super) async fn append(
        &self,
        request: Request<wire::AppendRequest>,
    ) -> Answer<wire::AppendResponse> {
        self.follower.append(request.into_inner()).await.map(Response::new)
    }

    pub(super) async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Answer<wire::VoteResponse> {
        let request = request.into_inner();
        self.check(request.target.as_ref())?;
        let own = self.log.newest().vote;
        let read = convert::read_ask_vote(&request, own).map_err(malformed)?;
        if !self.probation.may_elect(read.last_log_id.as_ref()) {
            return Err(Status::unavailable(ON_PROBATION));
        }
        if request.transfers_lead && !request.is_trial {
            self.notes.note_transfer(read.vote.leader_id.term);
        }
        let answer = match request.is_trial {
            true => self.node.pre_vote(read).await,
            false => self.node.vote(read).await,
        };
        Ok(Response::new(convert::voted(&answer.map_err(status)?)))
    }

    /// Handles a leadership transfer from the current leader.
    pub(super) async fn take_lead(
        &self,
        request: Request<wire::TakeLeadRequest>,
    ) -> Answer<wire::Empty> {
        let request = request.into_inner();
        self.check(request.target.as_ref())?;
        let read = convert::read_take_lead(&request).map_err(malformed)?;
        let last = self.log.newest().last;
        if !self.probation.may_elect(last.as_ref()) {
            return Err(Status::unavailable(ON_PROBATION));
        }
        if request.to == self.identity.node {
            self.notes.note_transfer(read.from_leader().leader_id.term + 1);
        }
        let taken = self.node.handle_transfer_leader(read).await.map_err(status)?;
        taken.map_err(status)?;
        Ok(Response::new(wire::Empty {}))
    }

    /// Handles the ReadIndex request of a follower, and grants a read lease if it requests one.
    pub(super) async fn latest(
        &self,
        request: Request<wire::LatestRequest>,
    ) -> Answer<wire::LatestResponse> {
        let wire::LatestRequest { target, support, lease_ms } = request.into_inner();
        self.check(target.as_ref())?;
        let support = support.map(|wire::Support { node, term }| Support { node, term });
        self.rounds.announce().await;
        let answer = match support.is_some() && lease_ms > 0 {
            true => self.rounds.lease(support, Duration::from_millis(lease_ms)).await,
            false => self.rounds.latest(support).await.map(|applied| (applied, None)),
        };
        let (applied, lease) = answer.map_err(status)?;
        let lease = lease.map(|Lease { term, from, length }| wire::Lease {
            term,
            from,
            length_ms: length.as_millis() as u64,
        });
        Ok(Response::new(wire::LatestResponse { applied, lease }))
    }

    /// Stores an event of another node in the audit log.
    pub(super) async fn note(&self, request: Request<wire::NoteRequest>) -> Answer<wire::Empty> {
        let wire::NoteRequest { target, event, user } = request.into_inner();
        self.check(target.as_ref())?;
        let event = Document::from_canonical(event).map_err(malformed)?;
        self.act(move |database| AuditLog::new(database).store(event, user.as_deref())).await?;
        Ok(Response::new(wire::Empty {}))
    }

    pub(super) async fn end_blocks(
        &self,
        request: Request<wire::EndBlocksRequest>,
    ) -> Answer<wire::EndBlocksResponse> {
        self.check(request.into_inner().target.as_ref())?;
        let ended = self.act(|database| database.end_blocks()).await?;
        let ends = ended.ends.into_iter().map(|(id, end)| wire::LedgerEnd {
            collection: id.0.to_vec().into(),
            end,
            head: Default::default(),
        });
        let applied = ended.applied;
        let time_us = ended.time_us;
        let ends = ends.collect();
        Ok(Response::new(wire::EndBlocksResponse { applied, time_us, ends }))
    }

    pub(super) async fn sign_logs(
        &self,
        request: Request<wire::SignLogsRequest>,
    ) -> Answer<wire::SignLogsResponse> {
        self.check(request.into_inner().target.as_ref())?;
        let applied = self.act(|database| database.shard.signing.sign_all(&database.shard)).await?;
        Ok(Response::new(wire::SignLogsResponse { applied }))
    }

    /// Compares the sender's ledgers with the local ones, and reports the health of this node.
    pub(super) async fn compare(
        &self,
        request: Request<wire::CompareRequest>,
    ) -> Answer<wire::CompareResponse> {
        let wire::CompareRequest { target, ends } = request.into_inner();
        self.check(target.as_ref())?;
        let differing = self.act(move |database| comparing::differing(database, &ends)).await?;
        let report = wire::NodeReport {
            time_us: self.database.shard.env.host.clock.wall_us(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            drained: self.is_drained.load(Ordering::Relaxed),
            problems: self.notes.problems(),
            protections: self.notes.protections(),
        };
        Ok(Response::new(wire::CompareResponse { differing, report: Some(report) }))
    }

    /// Transfers the leadership to the sender, unless this node prefers to lead too.
    pub(super) async fn want_lead(
        &self,
        request: Request<wire::WantLeadRequest>,
    ) -> Answer<wire::Empty> {
        let wire::WantLeadRequest { target, node } = request.into_inner();
        self.check(target.as_ref())?;
        if self.prefers_lead {
            return Err(status("this node is configured to prefer the lead, too"));
        }
        members::yield_lead(&self.node, node).await.map_err(status)?;
        Ok(Response::new(wire::Empty {}))
    }

    /// Handles the leader's notice that this node lacks purged entries, and must copy all data.
    pub(super) async fn copy_needed(
        &self,
        request: Request<wire::CopyNeededRequest>,
    ) -> Answer<wire::Empty> {
        let request = request.into_inner();
        self.check(request.target.as_ref())?;
        let missing = convert::read_copy_needed(&request).map_err(malformed)?;
        // Do not restart for an outdated request. The check is repeated before the data is deleted.
        if let Some(refusal) = self.log.refusal(&missing) {
            return Err(Status::failed_precondition(refusal));
        }
        // The channel is full if another request is pending. The leader repeats this one if it is still necessary.
        let _ = self.wanted.try_send(Wanted::Copy(missing));
        Ok(Response::new(wire::Empty {}))
    }

    /// Reports to a rejoining node what this node knows about it.
    pub(super) async fn recall(
        &self,
        request: Request<wire::RecallRequest>,
    ) -> Answer<wire::RecallResponse> {
        let database = self.database.clone();
        // This waits while a large entry is applied.
        let own = tokio::task::spawn_blocking(move || database.shard.applied_member());
        let (_, own) = own.await.map_err(status)?.ok_or_else(|| status("not a cluster node"))?;
        let levels = &self.database.shard.env.levels;
        recall(&request.into_inner(), &self.node, &self.log, &own, levels).map(Response::new)
    }

    pub(super) async fn join(
        &self,
        request: Request<wire::JoinRequest>,
    ) -> Answer<wire::JoinResponse> {
        let request = request.into_inner();
        let env = &self.database.shard.env;
        let is_encrypted = is_encrypted_folder(&*env.host.vfs, &env.dir).map_err(status)?;
        if request.unencrypted && self.notes.requires_encryption().unwrap_or(is_encrypted) {
            return Err(Status::invalid_argument(
                "the cluster is encrypted, but this node has no master key and would store plain text; join with a file from \
                 `blockdb cluster invite`, or set BLOCKDB_MASTER_KEY to the key of the other nodes",
            ));
        }
        let _joining = self.joining.lock().await;
        let joined = joining::join(&self.node, &self.database, self.identity, &request).await;
        let joined = joined.map_err(|error| match error.code() {
            Code::InvalidArgument => Status::invalid_argument(error.detail()),
            Code::Unsupported => too_early(error),
            _ => status(error),
        })?;
        let mut answer = Response::new(joined);
        if is_encrypted {
            answer.metadata_mut().insert(ENCRYPTED, MetadataValue::from_static("yes"));
        }
        Ok(answer)
    }

    pub(super) async fn copy(
        &self,
        request: Request<wire::CopyRequest>,
    ) -> Answer<Responses<wire::CopyPiece>> {
        let wire::CopyRequest { target, level } = request.into_inner();
        let target = target.unwrap_or_default();
        if target.cluster != convert::target(self.identity).cluster {
            return Err(other_cluster());
        }
        if target.group != self.log.group() {
            return Err(no_replica(target.group));
        }
        self.database
            .shard
            .env
            .levels
            .admit(Some(node_of(target.node)), level)
            .map_err(too_early)?;
        let (give, take) = mpsc::channel(PIECES_WAITING);
        let database = self.database.clone();
        let notes = self.notes.clone();
        tokio::task::spawn_blocking(move || {
            let mut send = |piece| {
                give.blocking_send(Ok(piece))
                    .map_err(|_| Error::new(Code::Unavailable, "the receiving node disconnected"))
            };
            let copy = || copying::send(&database, target.node, &mut send);
            let sent = notes.while_receiving(target.node, copy);
            if let Err(error) = sent {
                // Ignore an error: if the receiver has disconnected, the failure cannot be reported.
                let _ = give.blocking_send(Err(status(error)));
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(take))))
    }
}
