//! The follower's side of the calls in which a leader sends log entries.

use std::sync::Arc;

use blockdb_proto::cluster as wire;
use tonic::Status;

use super::convert::{self, Recipient};
use super::service::{ON_PROBATION, check, malformed, status};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::Error;
use crate::raft::consensus::Node;
use crate::raft::leading::confirming;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::membership::returning::Probation;
use crate::raft::types::{NodeId, TypeConfig};
use crate::shard::member::Identity;

/// Appends entries to the log of this node.
pub(super) struct Follower {
    own: Identity,
    node: Node<TypeConfig>,
    probation: Arc<Probation>,
    log: RaftLog,
    database: Arc<Database>,
    /// The only collection that this node stores, if it is a light one.
    only: Option<CollectionId>,
}

impl Follower {
    pub fn new(
        own: Identity,
        node: Node<TypeConfig>,
        (log, probation): (RaftLog, Arc<Probation>),
        database: Arc<Database>,
    ) -> Self {
        let only =
            database.shard.current().light.is_some().then_some(database.shard.env.database_id);
        Follower { own, node, probation, log, database, only }
    }

    /// Appends the entries of a request.
    pub async fn append(
        &self,
        request: wire::AppendRequest,
    ) -> Result<wire::AppendResponse, Status> {
        let own = Recipient { node: self.own, group: self.log.group() };
        check(own, request.target.as_ref())?;
        match (self.only, request.is_reduced) {
            (None, false) => self.store(&request).await,
            (None, true) => {
                Err(Status::failed_precondition("this node needs complete log entries"))
            }
            (Some(only), is_reduced) => {
                // The leader sends complete entries until it has a response. Their documents must not reach the disk.
                let request = if is_reduced {
                    request
                } else {
                    convert::reduced(request, only).map_err(malformed)?
                };
                let only = only.0.to_vec().into();
                Ok(wire::AppendResponse { only, ..self.store(&request).await? })
            }
        }
    }

    async fn store(&self, request: &wire::AppendRequest) -> Result<wire::AppendResponse, Status> {
        let read = convert::read_append(request).map_err(malformed)?;
        if self.probation.fails(&read.vote, &self.node, &self.log) {
            return Err(self.stop(read.vote.leader_id.voted_for));
        }
        let can_answer = !confirming::is_question(&read) || self.probation.knows_votes();
        if !can_answer || !self.probation.follows(read.vote.leader_id.voted_for) {
            return Err(Status::unavailable(ON_PROBATION));
        }
        let last = read.last_log_id();
        if let Some(answer) = confirming::answer(&read, &self.log) {
            return Ok(convert::appended(&answer, last));
        }
        let answer = self.node.append_entries(read).await.map_err(status)?;
        Ok(convert::appended(&answer, last))
    }

    /// Stops the database, because its folder is from before the other nodes have joined, and `leader` leads them.
    fn stop(&self, leader: NodeId) -> Status {
        let env = &self.database.shard.env;
        let number = self.own.node;
        let dir = env.dir.display();
        let error = Error::invalid(format!(
            "the folder of node {number} is an older copy, from before the other nodes have joined, and node {leader} leads the \
             cluster now: remove this node with `blockdb cluster remove {number}`, delete the folder {dir}, and let it join \
             again with `blockdb --db {dir} serve --join ADDRESS`"
        ));
        env.poison(&error);
        Status::unavailable(error.detail())
    }
}
