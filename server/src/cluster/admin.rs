//! The operator interface of a cluster: gRPC on the client port, and JSON at `/health/cluster`.

use std::sync::Arc;

use blockdb::cluster::members;
use blockdb::{Code, Error};
use blockdb_proto::cluster::cluster_server::Cluster as ClusterService;
use blockdb_proto::cluster::{
    AddGroupsRequest, Empty, GroupsRequest, GroupsResponse, MoveRequest, NodeRequest,
    StatusResponse, SwitchRequest,
};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use super::Cluster;
use crate::access::Caller;
use crate::groups::Groups;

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

/// Records an operation of an authenticated operator before it is carried out.
async fn record<T>(request: &Request<T>, operation: &'static str, node: u64) -> Result<(), Status> {
    record_on(request, operation, format!("node {node}")).await
}

/// [`record`] for an operation on any object.
async fn record_on<T>(
    request: &Request<T>,
    operation: &'static str,
    object: String,
) -> Result<(), Status> {
    let Some(Caller { guard }) = request.extensions().get().cloned() else { return Ok(()) };
    let noted =
        tokio::task::spawn_blocking(move || guard.recorded(operation, Some(&object), || Ok(())));
    let noted = noted.await.map_err(|_| Status::internal("recording the operation panicked"))?;
    noted.map_err(|error| refused(&error))
}

type Answer = Result<Response<StatusResponse>, Status>;

#[tonic::async_trait]
impl ClusterService for Admin {
    async fn status(&self, _: Request<Empty>) -> Answer {
        Ok(Response::new(self.0.status()))
    }

    async fn transfer_lead(&self, request: Request<NodeRequest>) -> Answer {
        record(&request, "transfer_lead", request.get_ref().node).await?;
        let number = request.into_inner().node;
        members::transfer(self.0.node(), number).await.map_err(|error| refused(&error))?;
        Ok(Response::new(self.0.status()))
    }

    async fn drain(&self, request: Request<Empty>) -> Answer {
        record(&request, "drain", self.0.identity().node).await?;
        self.0.drain().await.map_err(|error| refused(&error))?;
        self.1.drain().await.map_err(|error| refused(&error))?;
        Ok(Response::new(self.0.status()))
    }

    async fn remove(&self, request: Request<NodeRequest>) -> Answer {
        let number = request.get_ref().node;
        let Cluster { identity, node, database, .. } = &*self.0;
        if members::member(node, number).is_some() {
            self.0.check_voters_left(number).map_err(|error| refused(&error))?;
            self.1.vacate(number).await.map_err(|error| refused(&error))?;
        }
        if number == identity.node {
            // Another leader has to remove this one. `forward.rs` sends the request to it after this refusal.
            record(&request, "drain", number).await?;
            members::check_removal(node, number).await.map_err(|error| refused(&error))?;
            self.0.drain().await.map_err(|error| refused(&error))?;
            let detail = format!("node {number} has handed over the lead: run the command again");
            return Err(Status::unavailable(detail));
        }
        record(&request, "remove_node", number).await?;
        members::remove(node, database, number).await.map_err(|error| refused(&error))?;
        Ok(Response::new(self.0.status()))
    }

    async fn groups(&self, request: Request<GroupsRequest>) -> OfGroups {
        answer(self.1.status(request.into_inner().collection).await)
    }

    async fn add_groups(&self, request: Request<AddGroupsRequest>) -> OfGroups {
        record_on(&request, "add_groups", request.get_ref().count.to_string()).await?;
        answer(self.1.add(request.into_inner()).await)
    }

    async fn move_collection(&self, request: Request<MoveRequest>) -> OfGroups {
        record_on(&request, "move_collection", request.get_ref().collection.clone()).await?;
        answer(self.1.move_collection(request.into_inner()).await)
    }

    async fn balance(&self, request: Request<SwitchRequest>) -> OfGroups {
        record_on(&request, "balance", word(request.get_ref())).await?;
        answer(self.1.balance(request.get_ref().on).await)
    }

    async fn spread(&self, request: Request<SwitchRequest>) -> OfGroups {
        record_on(&request, "spread", word(request.get_ref())).await?;
        answer(self.1.spread(request.get_ref().on).await)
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
    let cluster: String = status.cluster.iter().map(|byte| format!("{byte:02x}")).collect();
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
