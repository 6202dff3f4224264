//! Tests of a cluster that authenticates its clients, but whose nodes have no certificates.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use blockdb::api::remote::Credentials;
use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::{Code, ConnectOptions, Db, Options, Result};
use blockdb_proto::cluster::JoinRequest;
use blockdb_test_support::{ports, wait};
use tokio::time::timeout;

use super::SingleNodeCluster;
use crate::Config;
use crate::Server;
use crate::node::cluster::join_cluster;

impl SingleNodeCluster {
    /// Starts a server that demands tokens.
    fn serve_with_tokens(&self, db: Db) -> Server {
        let mut config = Config::default();
        config.server.listen = ports::ANY_PORT_ADDRESS.to_owned();
        config.auth.required = true;
        let started = async { timeout(wait::TIMEOUT, Server::start(db, config)).await };
        self.runtime.block_on(started).expect("the server starts in time").unwrap()
    }

    /// Lets a new node join with the folder `dir`.
    fn join(&self, dir: &Path, credentials: &Credentials) -> Result<()> {
        let request = JoinRequest {
            peer_address: ports::reserve_address(),
            client_address: ports::ANY_PORT_ADDRESS.to_owned(),
            learner: true,
            ..JoinRequest::default()
        };
        let options = Options::new();
        let seeds = [self.peer_address.clone()];
        let joining = join_cluster(dir, &options, &seeds, &request, None, credentials);
        let joined = self.runtime.block_on(async { timeout(wait::TIMEOUT, joining).await });
        joined.expect("an answer in time")
    }
}

fn create_token(db: &Db, role: &str) -> String {
    let name = format!("the-{role}");
    let roles = vec![role.to_owned()];
    match db.manage_access(&AccessRequest::CreateToken(NewToken {
        name,
        roles,
        ..Default::default()
    })) {
        Ok(AccessResult::Issued(issued)) => issued.token,
        other => panic!("{other:?}"),
    }
}

/// Sends a GET request on a new connection. Returns the response.
fn http_get(address: SocketAddr, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_node_without_a_certificate_joins_only_with_the_token_of_an_administrator() {
    let node = SingleNodeCluster::bootstrap();
    let db = node.open();
    let server = node.serve_with_tokens(db.clone());
    let cluster = server.context().cluster.clone().unwrap();
    node.runtime.block_on(cluster.leader()).unwrap();
    let [reader, operator, admin] =
        ["reader", "operator", "admin"].map(|role| create_token(&db, role));
    let credentials =
        |token: &str| ConnectOptions::new().token(token).security().unwrap().credentials();
    let dir = node.folder.path().join("learner");
    for (credentials, expected) in [
        (Credentials::default(), Code::Unauthenticated),
        (credentials(&reader), Code::PermissionDenied),
        (credentials(&operator), Code::PermissionDenied),
    ] {
        assert_eq!(node.join(&dir, &credentials).unwrap_err().code(), expected);
        assert!(!dir.join("global_metadata/keys").exists());
    }
    assert_eq!(cluster.status().nodes.len(), 1);
    // An operator sees an id of the cluster, but not the one that admits nodes.
    assert_ne!(cluster.status().cluster[..], cluster.identity().cluster_id);
    node.join(&dir, &credentials(&admin)).unwrap();

    // The first call of a user to another node is a login, also if that node answers it itself.
    let learner = node.serve_with_tokens(Options::new().as_member().open(&dir).unwrap());
    let learner_node = learner.context().cluster.clone().unwrap();
    node.runtime.block_on(learner_node.leader()).unwrap();
    let header = format!("authorization: Bearer {operator}\r\n");
    assert!(http_get(learner.address(), "/metrics", &header).starts_with("HTTP/1.1 200"));
    // Only nodes can state the address of another client.
    let header = format!("authorization: Bearer {reader}\r\nblockdb-forwarded: 192.0.2.1\r\n");
    assert!(http_get(server.address(), "/v1/collections", &header).starts_with("HTTP/1.1 200"));
    let events = db.collection("_audit").scan(..).all().unwrap();
    let events: Vec<String> = events.iter().map(|event| event.document.to_json()).collect();
    let has_event =
        |parts: &[&str]| events.iter().any(|event| parts.iter().all(|part| event.contains(part)));
    assert!(has_event(&["join_node", "refused", "the-operator"]), "{events:?}");
    assert!(has_event(&["join_node", "begun", "the-admin"]), "{events:?}");
    assert!(has_event(&["login", "done", "the-operator"]), "{events:?}");
    assert!(
        has_event(&["login", "done", "the-reader"]) && !has_event(&["192.0.2.1"]),
        "{events:?}"
    );
    node.runtime.block_on(learner.stop()).unwrap();
    node.runtime.block_on(server.stop()).unwrap();
}
