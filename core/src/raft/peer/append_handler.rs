//! The follower's side of the calls in which a leader sends log entries.

use std::sync::Arc;

use blockdb_proto::cluster as wire;
use tonic::Status;

use super::convert::{self, Recipient};
use super::service::{REJOINING_MESSAGE, check_target, malformed_status, unavailable_status};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::Error;
use crate::raft::consensus::RaftNode;
use crate::raft::leader::leadership_probe;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::membership::rejoin::RejoinGate;
use crate::raft::types::{NodeId, TypeConfig};
use crate::shard::member::ReplicaIdentity;

/// Appends entries to the log of this node.
pub(super) struct AppendHandler {
    identity: ReplicaIdentity,
    node: RaftNode<TypeConfig>,
    rejoin_gate: Arc<RejoinGate>,
    log: RaftLog,
    database: Arc<Database>,
    /// The only collection that this node stores, if it is a light one.
    light_collection: Option<CollectionId>,
}

impl AppendHandler {
    pub fn new(
        identity: ReplicaIdentity,
        node: RaftNode<TypeConfig>,
        (log, rejoin_gate): (RaftLog, Arc<RejoinGate>),
        database: Arc<Database>,
    ) -> Self {
        let light_collection = database
            .shard
            .current()
            .light_catalog
            .is_some()
            .then_some(database.shard.env.database_id);
        AppendHandler { identity, node, rejoin_gate, log, database, light_collection }
    }

    /// Appends the entries of a request.
    pub async fn append(
        &self,
        request: wire::AppendRequest,
    ) -> Result<wire::AppendResponse, Status> {
        let recipient = Recipient { node: self.identity, group: self.log.group() };
        check_target(recipient, request.target.as_ref())?;
        match (self.light_collection, request.is_reduced) {
            (None, false) => self.store(&request).await,
            (None, true) => {
                Err(Status::failed_precondition("this node needs complete log entries"))
            }
            (Some(light_collection), is_reduced) => {
                // The leader sends complete entries until it has a response. Their documents must not reach the disk.
                let request = if is_reduced {
                    request
                } else {
                    convert::reduce_for_light_node(request, light_collection)
                        .map_err(malformed_status)?
                };
                let light_collection = light_collection.0.to_vec().into();
                Ok(wire::AppendResponse { only: light_collection, ..self.store(&request).await? })
            }
        }
    }

    async fn store(&self, request: &wire::AppendRequest) -> Result<wire::AppendResponse, Status> {
        let decoded = convert::decode_append_request(request).map_err(malformed_status)?;
        if self.rejoin_gate.detect_stale_folder(&decoded.vote, &self.node, &self.log) {
            return Err(self.stop_for_stale_folder(decoded.vote.leader_id.voted_for));
        }
        let can_respond = !leadership_probe::is_probe(&decoded) || self.rejoin_gate.knows_votes();
        if !can_respond || !self.rejoin_gate.may_follow(decoded.vote.leader_id.voted_for) {
            return Err(Status::unavailable(REJOINING_MESSAGE));
        }
        let last = decoded.last_log_id();
        if let Some(response) = leadership_probe::respond_to_probe(&decoded, &self.log) {
            return Ok(convert::encode_append_response(&response, last));
        }
        let response = self.node.append_entries(decoded).await.map_err(unavailable_status)?;
        Ok(convert::encode_append_response(&response, last))
    }

    /// Stops the database, because its folder is from before the other nodes have joined, and `leader` leads them.
    fn stop_for_stale_folder(&self, leader: NodeId) -> Status {
        let env = &self.database.shard.env;
        let node_id = self.identity.node;
        let dir = env.dir.display();
        let error = Error::invalid(format!(
            "the folder of node {node_id} is an older copy, from before the other nodes have joined, and node {leader} leads the \
             cluster now: remove this node with `blockdb cluster remove {node_id}`, delete the folder {dir}, and let it join \
             again with `blockdb --db {dir} serve --join ADDRESS`"
        ));
        env.poison(&error);
        Status::unavailable(error.detail())
    }
}
