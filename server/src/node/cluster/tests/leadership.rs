//! Tests that a node confirms its leadership before it answers, and how it answers if it cannot.

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode};
use blockdb::api::group_insert::InsertWithRequestId;
use blockdb::{Code, CollectionOptions, KeyedDocument, TransactionOptions, doc};
use blockdb_test_support::ports;
use futures_util::FutureExt;
use serde_json::Value;
use tower::ServiceExt;

use super::SingleNodeCluster;
use crate::app::App;
use crate::http;
use crate::node::cluster::LeaderLocation;
use crate::node::cluster::forward::serve_on_leader;
use crate::requests::middleware::Protocol;
use crate::requests::write_tracking;

#[test]
fn a_committed_transaction_is_not_reported_as_refused() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    let raft = cluster.raft_node();
    // The node stops before it can confirm that it leads.
    let handler = |_: Request<Body>| async move {
        raft.shutdown().await.unwrap();
        Response::new(Body::empty())
    };
    let response_body = async {
        let request = Request::post("/v1/transactions").body(Body::empty()).unwrap();
        let response = serve_on_leader(&cluster, Protocol::Http, request, handler).await;
        to_bytes(response.into_body(), usize::MAX).await.unwrap()
    };
    let problem: Value = serde_json::from_slice(&node.runtime.block_on(response_body)).unwrap();
    assert_eq!(problem["code"], "unavailable", "{problem}");
    node.runtime.block_on(server.stop()).unwrap();
}

/// The old leader of a cluster could have answered from old data.
#[test]
fn a_change_that_was_already_made_is_confirmed() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let context = server.context();
    let cluster = context.cluster.clone().unwrap();
    let app = context.app.clone();
    let create = |app: &App| {
        let options = CollectionOptions::new().if_not_exists(true);
        app.db.create_collection("events", options).map(drop)
    };
    let create = || async {
        let (created, write_permit) = write_tracking::track_writes(app.run_blocking(create)).await;
        created.unwrap();
        write_permit
    };
    node.runtime.block_on(async {
        let Ok(LeaderLocation::Local(permit)) = cluster.leader().await else {
            panic!("it does not lead")
        };
        assert_eq!(create().await, Some(permit));
        assert_eq!(create().await, None);
        let insert = || async {
            let item = || {
                Ok(InsertWithRequestId {
                    item: KeyedDocument { key: None, document: doc! {} },
                    request: None,
                })
            };
            app.insert("events".to_owned(), 0, item).await.unwrap();
        };
        assert_eq!(write_tracking::track_writes(insert()).await.1, Some(permit));
        // The node stops before it can confirm that it leads.
        let raft = cluster.raft_node();
        let handler = |_: Request<Body>| async move {
            raft.shutdown().await.unwrap();
            Response::new(Body::empty())
        };
        let request = Request::put("/v1/collections/events/schema").body(Body::empty()).unwrap();
        let response = serve_on_leader(&cluster, Protocol::Http, request, handler).await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    });
    node.runtime.block_on(server.stop()).unwrap();
}

/// A `PUT` that succeeds, or the status 201, does not prove that something was written. Without a write, no other node
/// has agreed during the call, and the response can be from old data.
#[test]
fn a_stored_schema_and_an_existing_index_are_confirmed_by_the_other_nodes() {
    let schema = r#"{"type": "object"}"#;
    let index = r#"{"name": "by_n", "fields": ["n"], "if_not_exists": true}"#;
    for (method, path, body) in [("PUT", "schema", schema), ("POST", "indexes", index)] {
        let node = SingleNodeCluster::bootstrap();
        let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
        let context = server.context();
        let cluster = context.cluster.clone().unwrap();
        let routes = http::router(context.app.clone());
        let request = || {
            let request = Request::builder().method(method);
            let request = request.uri(format!("/v1/collections/events/{path}"));
            request.header("content-type", "application/json").body(Body::from(body)).unwrap()
        };
        node.runtime.block_on(async {
            cluster.leader().await.unwrap();
            let create = |app: &App| app.db.create_collection("events", Default::default());
            context.app.run_blocking(create).await.unwrap();
            let handler = |request| routes.clone().oneshot(request).map(Result::unwrap);
            let first = serve_on_leader(&cluster, Protocol::Http, request(), handler).await;
            assert!(first.status().is_success(), "{first:?}");
            // The same request again writes nothing. The node stops before it can confirm that it leads.
            let raft = cluster.raft_node();
            let handler = |request| async move {
                let response = handler(request).await;
                assert!(response.status().is_success(), "{response:?}");
                raft.shutdown().await.unwrap();
                response
            };
            let repeated = serve_on_leader(&cluster, Protocol::Http, request(), handler).await;
            assert_eq!(repeated.status(), StatusCode::SERVICE_UNAVAILABLE, "{path}");
        });
        node.runtime.block_on(server.stop()).unwrap();
    }
}

#[test]
fn a_lead_is_not_confirmed_if_the_node_has_lost_it_meanwhile() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    let permit = async || match cluster.leader().await {
        Ok(LeaderLocation::Local(permit)) => permit,
        _ => panic!("the only node does not lead"),
    };
    node.runtime.block_on(async {
        let first = permit().await;
        cluster.confirm_leadership(first).await.unwrap();
        // The node leads again after a moment.
        cluster.database.shard.end_leader_epoch();
        let second = permit().await;
        cluster.confirm_leadership(second).await.unwrap();
        assert_eq!(cluster.confirm_leadership(first).await.unwrap_err().code(), Code::NotLeader);
    });
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn open_transactions_end_when_the_node_loses_the_lead() {
    let node = SingleNodeCluster::bootstrap();
    let db = node.open();
    let server = node.serve(db.clone(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    node.runtime.block_on(cluster.leader()).unwrap();
    let transactions = &server.context().app.transactions;
    transactions.register(db.begin(TransactionOptions::default()).unwrap()).unwrap();
    transactions.roll_back_abandoned();
    assert_eq!(transactions.count(), 1);
    // The node leads again after a moment.
    cluster.database.shard.end_leader_epoch();
    transactions.roll_back_abandoned();
    assert_eq!(transactions.count(), 0);
    node.runtime.block_on(server.stop()).unwrap();
}
