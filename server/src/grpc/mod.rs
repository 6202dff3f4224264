//! The gRPC services: the one in `proto/blockdb/v1`, and the standard health and reflection services. Nodes of a
//! cluster also offer the service for operators.

mod answers;
mod collection_of;
mod collections;
mod database;
mod each;
mod feed;
mod import;
mod messages;
mod operations;
mod proofs;
mod records;
mod service;
mod transactions;

use blockdb::hosting::limits::MESSAGE_BYTES_MAX;
use blockdb_proto::DESCRIPTORS;
use blockdb_proto::cluster::cluster_server::{self, ClusterServer};
use blockdb_proto::v1::block_db_server::{self, BlockDbServer};
use tonic::service::Routes;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::server::{HealthReporter, HealthService};
use tonic_reflection::pb::{v1, v1alpha};

use crate::app::App;
use crate::node::cluster::Admin;

pub use service::Service;

/// The service for clients alone.
pub fn client_routes(app: App) -> Routes {
    let service = BlockDbServer::new(Service::new(app))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    Routes::new(service)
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
            .with_service_name(own_name);
        names.iter().fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let valid = "the build generates valid descriptors";
    let name = v1::server_reflection_server::SERVICE_NAME;
    let reflection = described(name).build_v1().expect(valid);
    // For tools that only know the earlier version of the reflection protocol.
    let name = v1alpha::server_reflection_server::SERVICE_NAME;
    let earlier = described(name).build_v1alpha().expect(valid);
    let routes =
        client_routes(app).add_service(health).add_service(reflection).add_service(earlier);
    if let Some(admin) = admin { routes.add_service(ClusterServer::new(admin)) } else { routes }
}
