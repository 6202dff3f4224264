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
    /// Set on a light node, which stores only the system collection of group 0: the id of that collection.
    light_node_collection_id: Option<CollectionId>,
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
            .current_state()
            .light_replica_catalog
            .is_some()
            .then_some(database.shard.env.system_collection_id);
        AppendHandler {
            identity,
            node,
            rejoin_gate,
            log,
            database,
            light_node_collection_id: light_collection,
        }
    }

    /// Appends the entries of a request. If it has any, the response waits while too many stored entries are not applied.
    pub async fn append(
        &self,
        request: wire::AppendRequest,
    ) -> Result<wire::AppendResponse, Status> {
        let has_entries = !request.entries.is_empty();
        // The entries are stored first, so that the request takes no memory during the wait.
        let response = self.store(request).await?;
        if has_entries {
            self.log.wait_for_backlog().await.map_err(unavailable_status)?;
        }
        Ok(wire::AppendResponse { applied: Some(self.log.applied_index()), ..response })
    }

    /// Stores the part of the entries that this node keeps.
    async fn store(&self, request: wire::AppendRequest) -> Result<wire::AppendResponse, Status> {
        let recipient = Recipient { node: self.identity, group: self.log.group_number() };
        check_target(recipient, request.target.as_ref())?;
        // The leader strips the data of all other collections from the entries for a light node.
        match (self.light_node_collection_id, request.is_reduced) {
            (None, false) => self.append_to_log(&request).await,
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
                let light_collection_bytes = light_collection.0.to_vec().into();
                Ok(wire::AppendResponse {
                    // This tells the leader which collection to keep when it reduces the next entries.
                    only: light_collection_bytes,
                    ..self.append_to_log(&request).await?
                })
            }
        }
    }

    async fn append_to_log(
        &self,
        request: &wire::AppendRequest,
    ) -> Result<wire::AppendResponse, Status> {
        let decoded = convert::decode_append_request(request).map_err(malformed_status)?;
        if self.rejoin_gate.detect_stale_folder(&decoded.vote, &self.node, &self.log) {
            return Err(self.stop_for_stale_folder(decoded.vote.leader_id.voted_for));
        }
        let can_respond =
            !leadership_probe::is_probe(&decoded) || self.rejoin_gate.is_vote_up_to_date();
        if !can_respond || !self.rejoin_gate.may_follow(decoded.vote.leader_id.voted_for) {
            return Err(Status::unavailable(REJOINING_MESSAGE));
        }
        let last_log_id = decoded.last_log_id();
        if let Some(response) = leadership_probe::respond_to_probe(&decoded, &self.log) {
            return Ok(convert::encode_append_response(&response, last_log_id));
        }
        // The leader sends refused entries again.
        self.log.check_entries_fit(&decoded.entries).map_err(unavailable_status)?;
        let response = self.node.append_entries(decoded).await.map_err(unavailable_status)?;
        Ok(convert::encode_append_response(&response, last_log_id))
    }

    /// Stops the database, because its folder is from before the other nodes have joined, and `leader` leads them.
    fn stop_for_stale_folder(&self, leader: NodeId) -> Status {
        let env = &self.database.shard.env;
        let node_id = self.identity.node_id;
        let dir = env.dir.display();
        let error = Error::invalid(format!(
            "the folder of node {node_id} is an older copy, from before the other nodes have joined, and node {leader} leads the \
             cluster now: remove this node with `blockdb cluster remove {node_id}`, delete the folder {dir}, and let it join \
             again with `blockdb cluster invite` or `blockdb --db {dir} serve --join ADDRESS`"
        ));
        env.poison(&error);
        Status::unavailable(error.detail())
    }
}
