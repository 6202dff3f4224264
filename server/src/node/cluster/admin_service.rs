//! The operator interface of a cluster: gRPC on the client port, and JSON at `/health/cluster`.

use std::sync::Arc;

use blockdb::unstable::access::AuditTarget;
use blockdb::unstable::node::members;
use blockdb::unstable::text::hex;
use blockdb::{Code, Error};
use blockdb_proto::cluster::cluster_server::Cluster as ClusterService;
use blockdb_proto::cluster::{
    AddGroupsRequest, Empty, GroupsRequest, GroupsResponse, MoveRequest, NodeRequest,
    RecoverGroupRequest, RecoverGroupResponse, StatusResponse, SwitchRequest,
};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use super::ClusterNode;
use crate::node::groups::GroupManager;
use crate::requests::access::Caller;
use crate::tasks::spawn_blocking;

/// The service for operators.
#[derive(Debug)]
pub struct ClusterAdminService {
    /// This node in group 0.
    pub node: Arc<ClusterNode>,
    pub(crate) groups: Arc<GroupManager>,
}

fn error_to_status(error: &Error) -> Status {
    let detail = error.detail().to_owned();
    match error.code() {
        Code::InvalidArgument => Status::invalid_argument(detail),
        Code::NotFound | Code::CollectionNotFound => Status::not_found(detail),
        Code::Conflict => Status::aborted(detail),
        Code::PreconditionFailed => Status::failed_precondition(detail),
        _ => Status::unavailable(detail),
    }
}

/// Carries out an operation on `object`. If the operator is authenticated, its start and its end are recorded.
async fn run_audited<R, T: Send + 'static>(
    request: &Request<R>,
    operation: &'static str,
    object: String,
    action: impl Future<Output = Result<T, Error>>,
) -> Result<T, Status> {
    let Some(Caller { access_guard: guard }) = request.extensions().get().cloned() else {
        return action.await.map_err(|error| error_to_status(&error));
    };
    let start_guard = guard.clone();
    let start_object = object.clone();
    write_audit_event(move || {
        start_guard.record_start(operation, Some(&start_object), AuditTarget::default())
    })
    .await?;
    let result = action.await;
    write_audit_event(move || {
        guard.record_end(operation, Some(&object), AuditTarget::default(), result)
    })
    .await
}

async fn write_audit_event<T: Send + 'static>(
    record: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    let result = spawn_blocking(record).await;
    let result = result.map_err(|_| Status::internal("recording the operation panicked"))?;
    result.map_err(|error| error_to_status(&error))
}

fn node_name(node_id: u64) -> String {
    format!("node {node_id}")
}

type StatusResult = Result<Response<StatusResponse>, Status>;

#[tonic::async_trait]
impl ClusterService for ClusterAdminService {
    async fn status(&self, _: Request<Empty>) -> StatusResult {
        Ok(Response::new(self.node.status()))
    }

    async fn transfer_lead(&self, request: Request<NodeRequest>) -> StatusResult {
        let node_id = request.get_ref().node;
        let transfer = self.node.transfer_leadership(node_id);
        run_audited(&request, "transfer_lead", node_name(node_id), transfer).await?;
        Ok(Response::new(self.node.status()))
    }

    async fn drain(&self, request: Request<Empty>) -> StatusResult {
        let drain = async {
            self.node.drain().await?;
            self.groups.drain().await?;
            self.groups.announce_maintenance().await
        };
        run_audited(&request, "drain", node_name(self.node.identity().node_id), drain).await?;
        Ok(Response::new(self.node.status()))
    }

    async fn remove(&self, request: Request<NodeRequest>) -> StatusResult {
        let node_id = request.get_ref().node;
        let ClusterNode { identity, raft_node: node, database, .. } = &*self.node;
        if members::find_member_addresses(node, node_id).is_some() {
            // A removal that is refused must not have moved replicas.
            self.node.check_remaining_voters(node_id).map_err(|error| error_to_status(&error))?;
            members::check_removal(node, node_id).await.map_err(|error| error_to_status(&error))?;
            self.groups.decommission(node_id).await.map_err(|error| error_to_status(&error))?;
        }
        if node_id == identity.node_id {
            // Another leader has to remove this one. `forward.rs` sends the request to it after this refusal.
            run_audited(&request, "drain", node_name(node_id), self.node.drain()).await?;
            let detail = format!("node {node_id} has handed over the lead: run the command again");
            return Err(Status::unavailable(detail));
        }
        let remove = members::remove(node, database, node_id);
        run_audited(&request, "remove_node", node_name(node_id), remove).await?;
        Ok(Response::new(self.node.status()))
    }

    async fn groups(&self, request: Request<GroupsRequest>) -> GroupsResult {
        groups_response(self.groups.status(request.into_inner().collection).await)
    }

    async fn add_groups(&self, request: Request<AddGroupsRequest>) -> GroupsResult {
        let object = request.get_ref().count.to_string();
        let action = self.groups.add_groups(request.get_ref().clone());
        run_audited(&request, "add_groups", object, action).await.map(Response::new)
    }

    async fn move_collection(&self, request: Request<MoveRequest>) -> GroupsResult {
        let object = request.get_ref().collection.clone();
        let action = self.groups.move_collection(request.get_ref().clone());
        run_audited(&request, "move_collection", object, action).await.map(Response::new)
    }

    async fn balance(&self, request: Request<SwitchRequest>) -> GroupsResult {
        let object = on_or_off(request.get_ref());
        let action = self.groups.set_balancing(request.get_ref().on);
        run_audited(&request, "balance", object, action).await.map(Response::new)
    }

    async fn spread(&self, request: Request<SwitchRequest>) -> GroupsResult {
        let object = on_or_off(request.get_ref());
        let action = self.groups.set_spreading(request.get_ref().on);
        run_audited(&request, "spread", object, action).await.map(Response::new)
    }

    async fn recover_group(
        &self,
        request: Request<RecoverGroupRequest>,
    ) -> Result<Response<RecoverGroupResponse>, Status> {
        let params = request.get_ref();
        let object = format!("group {}", params.group);
        let action = self.groups.recover_group(params.clone());
        let response = if params.confirmed {
            run_audited(&request, "recover_group", object, action).await
        } else {
            action.await.map_err(|error| error_to_status(&error))
        };
        response.map(Response::new)
    }
}

type GroupsResult = Result<Response<GroupsResponse>, Status>;

fn groups_response(status: Result<GroupsResponse, Error>) -> GroupsResult {
    status.map(Response::new).map_err(|error| error_to_status(&error))
}

fn on_or_off(switch: &SwitchRequest) -> String {
    if switch.on { "on" } else { "off" }.to_owned()
}

/// The status as JSON.
pub fn status_to_json(status: &StatusResponse) -> Value {
    let nodes: Vec<Value> = status
        .nodes
        .iter()
        .map(|node| {
            json!({
                "node": node.node,
                "role": node.role,
                "address": node.client_address,
                "peer_address": node.peer_address,
                "applied": node.applied,
                "behind": node.behind,
                "behind_ms": node.behind_ms,
                "silent_ms": node.silent_ms,
            })
        })
        .collect();
    let cluster = hex(&status.cluster);
    json!({
        "cluster": cluster,
        "node": status.node,
        "leader": (status.leader > 0).then_some(status.leader),
        "term": status.term,
        "applied": status.applied,
        "nodes": nodes,
        "problems": status.problems,
    })
}
