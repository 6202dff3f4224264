//! The gRPC services: the one in `proto/blockdb/v1`, and the standard health and reflection services. Nodes of a
//! cluster also offer the service for operators.

mod answers;
mod collection_of;
mod collections;
mod database;
mod each;
mod feed;
mod import;
mod inputs;
mod messages;
mod operations;
mod proofs;
mod records;
mod service;
mod transactions;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response};
use blockdb::hosting::limits::MESSAGE_BYTES_MAX;
use blockdb_proto::DESCRIPTORS;
use blockdb_proto::cluster::cluster_server::{self, ClusterServer};
use blockdb_proto::v1::block_db_server::{self, BlockDbServer};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tonic::service::Routes;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::server::{HealthReporter, HealthService};
use tonic_reflection::pb::{v1, v1alpha};
use tower::Service as _;

use crate::app::App;
use crate::node::cluster::Admin;
use crate::requests::front::{self, Protocol, SERVICE};

pub use service::Service;

/// Dispatches gRPC calls. Those of the service for clients bypass the router, which would cost more than a read.
#[derive(Debug)]
pub struct Services {
    for_clients: BlockDbServer<Service>,
    router: Router,
}

impl Services {
    /// The service for clients, and `others`.
    pub fn new(app: App, others: Routes) -> Self {
        Services { for_clients: for_clients(app), router: others.into_axum_router() }
    }
}

impl front::Routes for Services {
    fn route(&self, request: Request<Body>, protocol: Protocol) -> BoxFuture<'_, Response<Body>> {
        if !request.uri().path().starts_with(SERVICE) {
            return front::Routes::route(&self.router, request, protocol);
        }
        let answered = self.for_clients.clone().call(request.map(tonic::body::Body::new));
        Box::pin(answered.map(|answered| match answered {
            Ok(response) => response.map(Body::new),
            Err(never) => match never {},
        }))
    }
}

fn for_clients(app: App) -> BlockDbServer<Service> {
    BlockDbServer::new(Service::new(app))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// All gRPC services. The health service returns the status that is set in `health`.
pub fn routes(app: App, health: &HealthReporter, admin: Option<Admin>) -> Routes {
    let health = HealthServer::new(HealthService::from_health_reporter(health.clone()));
    // The descriptors also contain services for the nodes of a cluster, which this port does not offer.
    let mut names = vec![block_db_server::SERVICE_NAME, health_server::SERVICE_NAME];
    names.extend(admin.is_some().then_some(cluster_server::SERVICE_NAME));
    let described = |own_name: &'static str| {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // Tools need these types to show the details of errors.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
            .with_service_name(own_name);
        names.iter().fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let valid = "the build generates valid descriptors";
    let name = v1::server_reflection_server::SERVICE_NAME;
    let reflection = described(name).build_v1().expect(valid);
    // For tools that only know the earlier version of the reflection protocol.
    let name = v1alpha::server_reflection_server::SERVICE_NAME;
    let earlier = described(name).build_v1alpha().expect(valid);
    let routes = Routes::new(for_clients(app))
        .add_service(health)
        .add_service(reflection)
        .add_service(earlier);
    if let Some(admin) = admin { routes.add_service(ClusterServer::new(admin)) } else { routes }
}
