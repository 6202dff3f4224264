//! The gRPC services: the one in `proto/blockdb/v1`, and the standard health and reflection services. Nodes of a
//! cluster also offer the service for operators.

mod batched_calls;
mod collection_of_request;
mod collections;
mod database;
mod feed;
mod import;
mod message_limits;
mod operations;
mod proofs;
mod records;
mod responses;
mod service;
mod transactions;
mod validation;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response};
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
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
use crate::node::cluster::ClusterAdminService;
use crate::requests::middleware::{self, GRPC_SERVICE_PREFIX, Protocol};

pub use service::ClientService;

/// Dispatches gRPC calls. Those of the service for clients bypass the router, which would cost more than a read.
#[derive(Debug)]
pub struct GrpcServices {
    client_service: BlockDbServer<ClientService>,
    router: Router,
}

impl GrpcServices {
    /// The service for clients, and `other_routes`.
    pub fn new(app: App, other_routes: Routes) -> Self {
        GrpcServices {
            client_service: client_service(app),
            router: other_routes.into_axum_router(),
        }
    }
}

impl middleware::RequestRouter for GrpcServices {
    fn route(&self, request: Request<Body>, protocol: Protocol) -> BoxFuture<'_, Response<Body>> {
        if !request.uri().path().starts_with(GRPC_SERVICE_PREFIX) {
            return middleware::RequestRouter::route(&self.router, request, protocol);
        }
        let result = self.client_service.clone().call(request.map(tonic::body::Body::new));
        Box::pin(result.map(|result| match result {
            Ok(response) => response.map(Body::new),
            Err(never) => match never {},
        }))
    }
}

fn client_service(app: App) -> BlockDbServer<ClientService> {
    BlockDbServer::new(ClientService::new(app))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// All gRPC services. The health service returns the status that is set in `health`.
pub fn routes(app: App, health: &HealthReporter, admin: Option<ClusterAdminService>) -> Routes {
    let health = HealthServer::new(HealthService::from_health_reporter(health.clone()));
    // The descriptors also contain services for the nodes of a cluster, which this port does not offer.
    let mut names = vec![block_db_server::SERVICE_NAME, health_server::SERVICE_NAME];
    names.extend(admin.is_some().then_some(cluster_server::SERVICE_NAME));
    let reflection_builder = |reflection_name: &'static str| {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // Tools need these types to show the details of errors.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
            .with_service_name(reflection_name);
        names.iter().fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let expect_message = "the build generates valid descriptors";
    let name = v1::server_reflection_server::SERVICE_NAME;
    let reflection = reflection_builder(name).build_v1().expect(expect_message);
    // For tools that only know the earlier version of the reflection protocol.
    let name = v1alpha::server_reflection_server::SERVICE_NAME;
    let reflection_v1alpha = reflection_builder(name).build_v1alpha().expect(expect_message);
    let routes = Routes::new(client_service(app))
        .add_service(health)
        .add_service(reflection)
        .add_service(reflection_v1alpha);
    if let Some(admin) = admin { routes.add_service(ClusterServer::new(admin)) } else { routes }
}
