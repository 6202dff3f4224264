//! Asks a server whether it is ready, with the gRPC health protocol (`grpc.health.v1`). This needs no token.

use std::time::Duration;

use blockdb::api::remote::Credentials;
use blockdb::api::remote::identity::split_database_id;
use blockdb::api::remote::status::describe_connection_failure;
use blockdb::{Code, ConnectOptions, Error, Result};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// Time limit for the connection, and for the response, which a server gives from memory.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `unavailable` if the server at `url` does not respond, or if one of its health checks fails.
pub fn check_ready(url: &str, options: &ConnectOptions) -> Result<()> {
    let (url, database_id) = split_database_id(url)?;
    let endpoint = options.security()?.endpoint(url)?;
    let endpoint = endpoint.connect_timeout(PROBE_TIMEOUT).timeout(PROBE_TIMEOUT);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
    let response = runtime.block_on(async {
        // The empty name stands for the whole server.
        let credentials = Credentials::default().for_database(database_id);
        HealthClient::with_interceptor(endpoint.connect_lazy(), credentials)
            .check(HealthCheckRequest::default())
            .await
    });
    let response = response.map_err(|status| {
        Error::new(Code::Unavailable, describe_connection_failure(url, &status).1)
    })?;
    match response.into_inner().status() {
        ServingStatus::Serving => Ok(()),
        _ => Err(Error::new(
            Code::Unavailable,
            format!(
                "the server at {url} is not ready; its log and GET /health/ready name the checks that fail"
            ),
        )),
    }
}
