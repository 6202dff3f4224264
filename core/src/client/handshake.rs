//! The first call of a client. It checks that a server responds, and waits for a server that is starting, or for a
//! cluster that elects its leader.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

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
    transport.block_on(async move {
        let response = async {
            if !task_transport.is_balancing_reads() {
                let list = |mut client: GrpcClient| async move {
                    client.list_collections(probe_request()).await
                };
                return task_transport
                    .call_once(&CallDestination::CURRENT_NODE, list)
                    .await
                    .map(drop);
            }
            // A read that any node may serve, also if the cluster has no leader. Earlier versions do not know it.
            let get = |mut client: GrpcClient| async move {
                client.get_each(v1::GetEachRequest::default()).await
            };
            match task_transport.call_once(&CallDestination::any_node(true), get).await {
                Err(status) if is_unknown_method(&status) => Ok(()),
                result => result.map(drop),
            }
        };
        timeout_at(deadline, response).await.ok()
    })
}
