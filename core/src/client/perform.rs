//! Operations that a server executes by their name. Their arguments are sent as a document, and the response is JSON.

use std::sync::Arc;

use blockdb_proto::v1;
use tokio::sync::Mutex;
use tonic::{Response, Streaming};

use crate::api::operation::Execution;
use crate::client::request_slots::{InFlightWrite, WRITE};
use crate::client::routes::CallDestination;
use crate::client::status::{error_of, is_unknown_method};
use crate::client::transport::{ClientTransport, GrpcClient, RetryPolicy, truncated_error};
use crate::client::{enclosing_transactions, wire};
use crate::error::{Code, Error, Result};
use crate::host::suspension;

/// Executes an operation on the server.
pub fn perform(transport: &Arc<ClientTransport>, execution: &dyn Execution) -> Result<()> {
    let spec = execution.facts();
    let request = v1::PerformRequest {
        operation: execution.path(),
        arguments: Some(wire::document(&execution.arguments()?)),
    };
    let retry = if spec.can_repeat { RetryPolicy::Idempotent } else { RetryPolicy::UntilSent };
    // The deadline applies to the whole response, unless the operation reports its progress.
    let reads_to_end = !spec.reports_progress;
    let is_node_local = spec.is_of_node;
    let collection = execution.collection().filter(|_| !is_node_local);
    let destination = collection.map_or(CallDestination::CURRENT, |name| transport.leader_of(name));
    let write = spec.writes.then(|| (transport.writes.clone(), suspension::stop_flag()));
    let started = transport.call_blocking(
        transport.deadline(),
        retry,
        destination,
        move |mut client: GrpcClient| {
            let mut request = enclosing_transactions::request(request.clone());
            // After any error the write counts as cancelled, which does no harm if the server has ended it.
            let in_flight =
                write.as_ref().map(|(writes, is_cancelled)| writes.begin(is_cancelled.clone()));
            let id = in_flight
                .as_ref()
                .map(|in_flight| format!("{:x}.{:x}", in_flight.client_id, in_flight.number));
            if let Some(id) = id.and_then(|id| id.parse().ok()) {
                request.metadata_mut().insert(WRITE, id);
            }
            async move {
                let response = match is_node_local {
                    true => client.perform_on_node(request).await,
                    false => client.perform(request).await,
                };
                let response = match response {
                    Err(status) if is_unknown_method(&status) => return Ok(Response::new(None)),
                    response => response?,
                };
                let (metadata, mut parts, extensions) = response.into_parts();
                let mut json = String::new();
                while reads_to_end && let Some(part) = parts.message().await? {
                    json.push_str(&part.answer);
                }
                Ok(Response::from_parts(metadata, Some((json, parts, in_flight)), extensions))
            }
        },
    )?;
    let Some((mut json, parts, in_flight)) = started else {
        let detail = format!(
            "the server is older than this client and cannot execute {}; upgrade the server first",
            spec.name
        );
        return Err(Error::new(Code::Unsupported, detail));
    };
    if !reads_to_end {
        json = report_progress(transport, execution, parts)?;
    }
    in_flight.into_iter().for_each(InFlightWrite::end);
    if json.is_empty() {
        return Err(truncated_error("the response"));
    }
    execution.answered(&json)
}

/// Reports the progress of an operation to the caller, and returns the response.
fn report_progress(
    transport: &ClientTransport,
    execution: &dyn Execution,
    parts: Streaming<v1::PerformResponse>,
) -> Result<String> {
    let control = execution.control();
    let mut json = String::new();
    let parts = Arc::new(Mutex::new(parts));
    loop {
        let next = parts.clone();
        let part = transport.block_on(async move { next.lock().await.message().await });
        let Some(part) = part.map_err(|status| error_of(&status))? else { return Ok(json) };
        json.push_str(&part.answer);
        if part.total > 0 {
            (control.progress)(part.done, part.total);
        }
        if control.is_stopped() {
            let detail = "the caller stopped the operation; the server has stopped it too";
            return Err(Error::new(Code::Unavailable, detail));
        }
    }
}
