//! Serves `/health/groups`: the groups of a cluster with their leaders and replicas, as `blockdb cluster groups` shows
//! them.

use std::sync::Arc;

use axum::http::Extensions;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use blockdb::unstable::access::{AccessRequirement, Permission};
use blockdb::{Code, Error};
use blockdb_proto::cluster::GroupStatus;
use serde_json::{Value, json};

use crate::app::App;
use crate::node::groups::GroupManager;
use crate::requests::problem::HttpProblem;

/// The route. `groups` is `None` on a server that is not a node of a cluster.
pub fn router(app: App, groups: Option<Arc<GroupManager>>) -> Router {
    let handler = move |extensions: Extensions| list_groups(app, groups, extensions);
    Router::new().route("/health/groups", get(handler))
}

async fn list_groups(
    app: App,
    groups: Option<Arc<GroupManager>>,
    extensions: Extensions,
) -> Result<Response, HttpProblem> {
    let app = app.for_request(&extensions)?;
    if let Some(caller) = app.caller.clone() {
        let requirement = AccessRequirement::Single(Permission::Operate);
        app.call_as_admin(move |_| caller.access_guard.check("cluster_groups", requirement, None))
            .await?;
    }
    let not_a_node_error = || Error::new(Code::NotFound, "this server is not a node of a cluster");
    let status = groups.ok_or_else(not_a_node_error)?.status(None).await?;
    let groups: Vec<Value> = status.groups.iter().map(group_to_json).collect();
    let body = json!({ "groups": groups, "problems": status.problems });
    Ok(([(CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

fn group_to_json(group: &GroupStatus) -> Value {
    json!({
        "group": group.group,
        "leader": (group.leader > 0).then_some(group.leader),
        "voters": group.voters,
        "joining": group.joining,
        "leaving": group.leaving,
        "silent": group.silent,
        "is_recovering": group.is_recovering,
        "is_complete": group.is_complete,
        "collections": group.collections,
        "bytes": group.bytes,
    })
}
