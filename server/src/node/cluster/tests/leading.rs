//! Tests that a node confirms its leadership before it answers, and how it answers if it cannot.

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode};
use blockdb::api::each::Insert;
use blockdb::{Code, CollectionOptions, Keyed, TransactionOptions, doc};
use blockdb_test_support::ports;
use futures_util::FutureExt;
use serde_json::Value;
use tower::ServiceExt;

use super::Alone;
use crate::app::App;
use crate::http;
use crate::node::cluster::Leader;
use crate::node::cluster::forward::by_leader;
use crate::requests::agreed;
use crate::requests::front::Protocol;

#[test]
fn a_committed_transaction_is_not_reported_as_refused() {
    let node = Alone::found();
    let server = node.serve(node.open(), ports::ANY).unwrap();
    let cluster = server.running().cluster.clone().unwrap();
    let raft = cluster.node();
    // The node stops before it can confirm that it leads.
    let answer = |_: Request<Body>| async move {
        raft.shutdown().await.unwrap();
        Response::new(Body::empty())
    };
    let answered = async {
        let request = Request::post("/v1/transactions").body(Body::empty()).unwrap();
        let response = by_leader(&cluster, Protocol::Http, request, answer).await;
        to_bytes(response.into_body(), usize::MAX).await.unwrap()
    };
    let problem: Value = serde_json::from_slice(&node.runtime.block_on(answered)).unwrap();
    assert_eq!(problem["code"], "unavailable", "{problem}");
    node.runtime.block_on(server.stop()).unwrap();
}

/// The old leader of a cluster could have answered from old data.
#[test]
fn a_change_that_was_already_made_is_confirmed() {
    let node = Alone::found();
    let server = node.serve(node.open(), ports::ANY).unwrap();
    let running = server.running();
    let cluster = running.cluster.clone().unwrap();
    let app = running.app.clone();
    let create = |app: &App| {
        let options = CollectionOptions::new().if_not_exists(true);
        app.db.create_collection("events", options).map(drop)
    };
    let create = || async {
        let (created, written) = agreed::during(app.call(create)).await;
        created.unwrap();
        written
    };
    node.runtime.block_on(async {
        let Ok(Leader::Own(permit)) = cluster.leader().await else { panic!("it does not lead") };
        assert_eq!(create().await, Some(permit));
        assert_eq!(create().await, None);
        let insert = || async {
            let item =
                || Ok(Insert { item: Keyed { key: None, document: doc! {} }, request: None });
            app.insert("events".to_owned(), 0, item).await.unwrap();
        };
        assert_eq!(agreed::during(insert()).await.1, Some(permit));
        // The node stops before it can confirm that it leads.
        let raft = cluster.node();
        let answer = |_: Request<Body>| async move {
            raft.shutdown().await.unwrap();
            Response::new(Body::empty())
        };
        let request = Request::put("/v1/collections/events/schema").body(Body::empty()).unwrap();
        let response = by_leader(&cluster, Protocol::Http, request, answer).await;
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
        let node = Alone::found();
        let server = node.serve(node.open(), ports::ANY).unwrap();
        let running = server.running();
        let cluster = running.cluster.clone().unwrap();
        let routes = http::router(running.app.clone());
        let request = || {
            let request = Request::builder().method(method);
            let request = request.uri(format!("/v1/collections/events/{path}"));
            request.header("content-type", "application/json").body(Body::from(body)).unwrap()
        };
        node.runtime.block_on(async {
            cluster.leader().await.unwrap();
            let create = |app: &App| app.db.create_collection("events", Default::default());
            running.app.call(create).await.unwrap();
            let answer = |request| routes.clone().oneshot(request).map(Result::unwrap);
            let first = by_leader(&cluster, Protocol::Http, request(), answer).await;
            assert!(first.status().is_success(), "{first:?}");
            // The same request again writes nothing. The node stops before it can confirm that it leads.
            let raft = cluster.node();
            let answer = |request| async move {
                let response = answer(request).await;
                assert!(response.status().is_success(), "{response:?}");
                raft.shutdown().await.unwrap();
                response
            };
            let again = by_leader(&cluster, Protocol::Http, request(), answer).await;
            assert_eq!(again.status(), StatusCode::SERVICE_UNAVAILABLE, "{path}");
        });
        node.runtime.block_on(server.stop()).unwrap();
    }
}

#[test]
fn a_lead_is_not_confirmed_if_the_node_has_lost_it_meanwhile() {
    let node = Alone::found();
    let server = node.serve(node.open(), ports::ANY).unwrap();
    let cluster = server.running().cluster.clone().unwrap();
    let permit = async || match cluster.leader().await {
        Ok(Leader::Own(permit)) => permit,
        _ => panic!("the only node does not lead"),
    };
    node.runtime.block_on(async {
        let first = permit().await;
        cluster.confirm(first).await.unwrap();
        // The node leads again after a moment.
        cluster.database.shard.close_epoch();
        let second = permit().await;
        cluster.confirm(second).await.unwrap();
        assert_eq!(cluster.confirm(first).await.unwrap_err().code(), Code::NotLeader);
    });
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn open_transactions_end_when_the_node_loses_the_lead() {
    let node = Alone::found();
    let db = node.open();
    let server = node.serve(db.clone(), ports::ANY).unwrap();
    let cluster = server.running().cluster.clone().unwrap();
    node.runtime.block_on(cluster.leader()).unwrap();
    let transactions = &server.running().app.transactions;
    transactions.hold(db.begin(TransactionOptions::default()).unwrap()).unwrap();
    transactions.end_abandoned();
    assert_eq!(transactions.count(), 1);
    // The node leads again after a moment.
    cluster.database.shard.close_epoch();
    transactions.end_abandoned();
    assert_eq!(transactions.count(), 0);
    node.runtime.block_on(server.stop()).unwrap();
}
