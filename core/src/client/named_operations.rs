//! Operations that a server executes by their name. Their arguments are sent as a document, and the response is JSON.

use std::sync::Arc;

use blockdb_proto::v1;
use tokio::sync::Mutex;
use tonic::{Response, Streaming};

use crate::api::operation::collections::CreateCollection;
use crate::api::operation::schemas::{CreateIndex, SetSchema};
use crate::api::operation::{Operation, OperationExecution, OperationSpec};
use crate::client::request_slots::{InFlightWrite, WRITE_ID_HEADER};
use crate::client::routes::CallDestination;
use crate::client::status::{error_from_grpc_status, is_unknown_method};
use crate::client::transport::{
    ClientTransport, GrpcClient, RetryPolicy, is_transient, truncated_response_error,
};
use crate::client::{enclosing_transactions, wire};
use crate::error::{Code, Error, Result};
use crate::host::suspension;

/// The declarations. They may read all records of a collection, so they take as long as the server works on them.
const DECLARATIONS: [&str; 3] =
    [CreateCollection::FACTS.name, SetSchema::FACTS.name, CreateIndex::FACTS.name];

fn retry_policy(spec: &OperationSpec) -> RetryPolicy {
    match (spec.can_repeat, DECLARATIONS.contains(&spec.name)) {
        (true, true) => RetryPolicy::IdempotentNoDeadline,
        (true, false) => RetryPolicy::Idempotent,
        (false, true) => RetryPolicy::UntilSentNoDeadline,
        (false, false) => RetryPolicy::UntilSent,
    }
}

/// Executes an operation on the server.
pub fn perform(transport: &Arc<ClientTransport>, execution: &dyn OperationExecution) -> Result<()> {
    let spec = execution.facts();
    let request = v1::PerformRequest {
        operation: execution.path(),
        arguments: Some(wire::document(&execution.arguments()?)),
    };
    // The deadline applies to the whole response, unless the operation reports its progress or is a declaration.
    let reads_to_end = !spec.reports_progress;
    let is_node_local = spec.is_of_node;
    let collection = execution.collection().filter(|_| !is_node_local);
    let destination =
        collection.map_or(CallDestination::CURRENT_NODE, |name| transport.leader_destination(name));
    let write_tracking = spec
        .writes
        .then(|| (transport.write_tracker.clone(), suspension::current_cancellation_flag()));
    let send = move |mut client: GrpcClient| {
        let mut request = enclosing_transactions::new_request(request.clone());
        // After any error the write counts as cancelled, which does no harm if the server has ended it.
        let in_flight = write_tracking
            .as_ref()
            .map(|(write_tracker, is_cancelled)| write_tracker.begin(is_cancelled.clone()));
        let id = in_flight
            .as_ref()
            .map(|in_flight| format!("{:x}.{:x}", in_flight.client_id, in_flight.number));
        if let Some(id) = id.and_then(|id| id.parse().ok()) {
            request.metadata_mut().insert(WRITE_ID_HEADER, id);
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
    };
    let deadline = transport.deadline();
    let retry = retry_policy(&spec);
    let is_unrepeatable_write = spec.writes && !spec.can_repeat;
    let initial_response = match is_unrepeatable_write {
        true => transport.call_write_blocking(deadline, retry, destination, send)?,
        false => transport.call_blocking(deadline, retry, destination, send)?,
    };
    let Some((mut json, parts, in_flight)) = initial_response else {
        let detail = format!(
            "the server is older than this client and cannot execute {}; upgrade the server first",
            spec.name
        );
        return Err(Error::new(Code::Unsupported, detail));
    };
    // The server has begun the operation, so a lost or unreadable response does not show that it had no effect.
    let mark_lost =
        |error: Error| if is_unrepeatable_write { error.with_unknown_outcome() } else { error };
    if !reads_to_end {
        json = report_progress(transport, execution, parts)
            .map_err(|error| if is_transient(&error) { mark_lost(error) } else { error })?;
    }
    in_flight.into_iter().for_each(InFlightWrite::complete);
    if json.is_empty() {
        return Err(mark_lost(truncated_response_error("the response")));
    }
    // Decodes the response, and stores it for the caller.
    execution.answered(&json).map_err(mark_lost)
}

/// Reports the progress of an operation to the caller, and returns the response.
fn report_progress(
    transport: &ClientTransport,
    execution: &dyn OperationExecution,
    parts: Streaming<v1::PerformResponse>,
) -> Result<String> {
    let control = execution.control();
    let mut json = String::new();
    let parts = Arc::new(Mutex::new(parts));
    loop {
        let stream = parts.clone();
        let part = transport.block_on(async move { stream.lock().await.message().await });
        let Some(part) = part.map_err(|status| error_from_grpc_status(&status))? else {
            return Ok(json);
        };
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
