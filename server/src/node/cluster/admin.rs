//! The operator interface of a cluster: gRPC on the client port, and JSON at `/health/cluster`.

use std::sync::Arc;

use blockdb::hosting::access::Part;
use blockdb::hosting::node::members;
use blockdb::hosting::text::hex;
use blockdb::{Code, Error};
use blockdb_proto::cluster::cluster_server::Cluster as ClusterService;
use blockdb_proto::cluster::{
    AddGroupsRequest, Empty, GroupsRequest, GroupsResponse, MoveRequest, NodeRequest,
    RecoverGroupRequest, RecoverGroupResponse, StatusResponse, SwitchRequest,
};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use super::Cluster;
use crate::node::groups::Groups;
use crate::requests::access::Caller;
use crate::tasks::spawn_blocking;

/// The service for operators.
#[derive(Debug)]
pub struct Admin(pub Arc<Cluster>, pub(crate) Arc<Groups>);

fn refused(error: &Error) -> Status {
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
async fn recorded<R, T: Send + 'static>(
    request: &Request<R>,
    operation: &'static str,
    object: String,
    act: impl Future<Output = Result<T, Error>>,
) -> Result<T, Status> {
    let Some(Caller { guard }) = request.extensions().get().cloned() else {
        return act.await.map_err(|error| refused(&error));
    };
    let first = guard.clone();
    let named = object.clone();
    blocking(move || first.record_start(operation, Some(&named), Part::default())).await?;
    let result = act.await;
    blocking(move || guard.record_end(operation, Some(&object), Part::default(), result)).await
}

async fn blocking<T: Send + 'static>(
    record: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Status> {
    let noted = spawn_blocking(record).await;
    let noted = noted.map_err(|_| Status::internal("recording the operation panicked"))?;
    noted.map_err(|error| refused(&error))
}

fn node_name(number: u64) -> String {
    format!("node {number}")
}

type Answer = Result<Response<StatusResponse>, Status>;

#[tonic::async_trait]
impl ClusterService for Admin {
    async fn status(&self, _: Request<Empty>) -> Answer {
        Ok(Response::new(self.0.status()))
    }

    async fn transfer_lead(&self, request: Request<NodeRequest>) -> Answer {
        let number = request.get_ref().node;
        let transfer = members::transfer(self.0.node(), number);
        recorded(&request, "transfer_lead", node_name(number), transfer).await?;
        Ok(Response::new(self.0.status()))
    }

    async fn drain(&self, request: Request<Empty>) -> Answer {
        let drain = async {
            self.0.drain().await?;
            self.1.drain().await?;
            self.1.announce_maintenance().await
        };
        recorded(&request, "drain", node_name(self.0.identity().node), drain).await?;
        Ok(Response::new(self.0.status()))
    }

    async fn remove(&self, request: Request<NodeRequest>) -> Answer {
        let number = request.get_ref().node;
        let Cluster { identity, node, database, .. } = &*self.0;
        if members::member(node, number).is_some() {
            // A removal that is refused must not have moved replicas.
            self.0.check_voters_left(number).map_err(|error| refused(&error))?;
            members::check_removal(node, number).await.map_err(|error| refused(&error))?;
            self.1.vacate(number).await.map_err(|error| refused(&error))?;
        }
        if number == identity.node {
            // Another leader has to remove this one. `forward.rs` sends the request to it after this refusal.
            recorded(&request, "drain", node_name(number), self.0.drain()).await?;
            let detail = format!("node {number} has handed over the lead: run the command again");
            return Err(Status::unavailable(detail));
        }
        let remove = members::remove(node, database, number);
        recorded(&request, "remove_node", node_name(number), remove).await?;
        Ok(Response::new(self.0.status()))
    }

    async fn groups(&self, request: Request<GroupsRequest>) -> OfGroups {
        answer(self.1.status(request.into_inner().collection).await)
    }

    async fn add_groups(&self, request: Request<AddGroupsRequest>) -> OfGroups {
        let object = request.get_ref().count.to_string();
        let act = self.1.add(request.get_ref().clone());
        recorded(&request, "add_groups", object, act).await.map(Response::new)
    }

    async fn move_collection(&self, request: Request<MoveRequest>) -> OfGroups {
        let object = request.get_ref().collection.clone();
        let act = self.1.move_collection(request.get_ref().clone());
        recorded(&request, "move_collection", object, act).await.map(Response::new)
    }

    async fn balance(&self, request: Request<SwitchRequest>) -> OfGroups {
        let object = word(request.get_ref());
        let act = self.1.balance(request.get_ref().on);
        recorded(&request, "balance", object, act).await.map(Response::new)
    }

    async fn spread(&self, request: Request<SwitchRequest>) -> OfGroups {
        let object = word(request.get_ref());
        let act = self.1.spread(request.get_ref().on);
        recorded(&request, "spread", object, act).await.map(Response::new)
    }

    async fn recover_group(
        &self,
        request: Request<RecoverGroupRequest>,
    ) -> Result<Response<RecoverGroupResponse>, Status> {
        let asked = request.get_ref();
        let object = format!("group {}", asked.group);
        let act = self.1.recover(asked.clone());
        let answer = match asked.confirmed {
            true => recorded(&request, "recover_group", object, act).await,
            false => act.await.map_err(|error| refused(&error)),
        };
        answer.map(Response::new)
    }
}

type OfGroups = Result<Response<GroupsResponse>, Status>;

fn answer(status: Result<GroupsResponse, Error>) -> OfGroups {
    status.map(Response::new).map_err(|error| refused(&error))
}

fn word(switch: &SwitchRequest) -> String {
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
                "behind": node.behind,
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
