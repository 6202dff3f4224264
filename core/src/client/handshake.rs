//! The first call of a client. It checks that a server responds, and waits for a server that is starting, or for a
//! cluster that elects its leader. It refuses a server before version 0.3, which would ignore options of later calls.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::client::identity::VERSION_HEADER_NAME;
use crate::client::routes::CallDestination;
use crate::client::status::{
    error_from_grpc_status, is_permanent_failure, is_server_error, is_unknown_method,
};
use crate::client::transport::{ClientTransport, GrpcClient, is_transient};
use crate::error::{Code, Error, Result};

/// Pause after all addresses have failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Time limit for one of several addresses. A node responds within 8 seconds, also if its cluster elects no leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const OLD_SERVER_DETAIL: &str = "the server, or the process that has the folder open, is older than BlockDB 0.3; upgrade it first";

/// A request that every user may make. The result is empty, because no collection's name begins with `~`.
pub fn probe_request() -> v1::ListCollectionsRequest {
    v1::ListCollectionsRequest { prefix: "~".to_owned(), ..Default::default() }
}

/// Probes the addresses of `transport` one by one until one responds, at most for the timeout of a call. If the client
/// does not need the leader of a cluster, any response of a node is enough. An address where no server listens is
/// reported after `startup_timeout`.
pub fn wait_for_server(
    transport: &Arc<ClientTransport>,
    needs_leader: bool,
    startup_timeout: Duration,
) -> Result<()> {
    let address_count = transport.address_count();
    let started_at = transport.now();
    let deadline = transport.deadline();
    let mut best_error = None;
    let mut permanent_failure_count = 0;
    for attempt in 1.. {
        let node_index = transport.current_node();
        let now = transport.now();
        let probe_deadline =
            if address_count > 1 { deadline.min(now + PROBE_TIMEOUT) } else { deadline };
        let Some(response) = probe(transport, probe_deadline) else {
            if probe_deadline == deadline {
                break;
            }
            transport.fail_over(node_index);
            continue;
        };
        let Err(status) = response else { return Ok(()) };
        if is_unknown_method(&status) {
            return Err(Error::new(Code::Unsupported, OLD_SERVER_DETAIL));
        }
        let error = error_from_grpc_status(&status);
        let is_from_server = is_server_error(&status);
        if !is_transient(&error) {
            return Err(error);
        }
        if is_from_server && !needs_leader {
            return Ok(());
        }
        // Count the addresses in a row where waiting does not help.
        let is_starting = now - started_at < startup_timeout;
        let may_recover = (is_from_server && address_count > 1)
            || (is_starting && !is_permanent_failure(&status));
        permanent_failure_count = if may_recover { 0 } else { permanent_failure_count + 1 };
        // The response of a server explains more than a failed connection to another address.
        if is_from_server || !matches!(best_error, Some((true, _))) {
            best_error = Some((is_from_server, error));
        }
        let has_tried_all = attempt % address_count == 0;
        if permanent_failure_count == address_count
            || (has_tried_all && transport.now() + RETRY_DELAY >= deadline)
        {
            break;
        }
        if has_tried_all {
            transport.sleep_blocking(RETRY_DELAY);
        }
    }
    Err(match best_error {
        Some((_, error)) => error,
        None => {
            let detail =
                format!("no server responded within {} ms", transport.timeout().as_millis());
            Error::new(Code::Unavailable, detail)
        }
    })
}

/// Probes one address. Returns `None` if it does not respond before `deadline`.
fn probe(transport: &Arc<ClientTransport>, deadline: Instant) -> Option<Result<(), Status>> {
    let task_transport = transport.clone();
    transport.block_on(async move { timeout_at(deadline, greet(&task_transport)).await.ok() })
}

/// Makes the first call. If the server is too old, it fails with a status for which [`is_unknown_method`] holds.
async fn greet(transport: &ClientTransport) -> Result<(), Status> {
    let is_balancing_reads = transport.is_balancing_reads();
    let destination = if is_balancing_reads {
        CallDestination::any_node(true)
    } else {
        CallDestination::CURRENT_NODE
    };
    let send = |mut client: GrpcClient| async move {
        let response = if is_balancing_reads {
            // A read that any node may serve, also if the cluster has no leader.
            client.get_each(v1::GetEachRequest::default()).await?.map(drop)
        } else {
            client.list_collections(probe_request()).await?.map(drop)
        };
        // The released 0.3 does not name its version, but is the first that knows this method. It refuses the empty request.
        if !response.metadata().contains_key(VERSION_HEADER_NAME)
            && let Err(status) = client.find_commit(v1::FindCommitRequest::default()).await
            && !is_server_error(&status)
        {
            return Err(status);
        }
        Ok(response)
    };
    transport.call_once(&destination, send).await
}
