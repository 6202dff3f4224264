//! Operations that clients request by their name. `blockdb::api::operation` describes them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use blockdb::api::operation::{self, OperationControl, OperationSpec};
use blockdb::api::remote::status::status_from_error;
use blockdb::api::remote::wire;
use blockdb::unstable::collections::Filter;
use blockdb::{Document, Error, Object, Result};
use blockdb_proto::{Message, v1};

use crate::app::App;
use crate::grpc::message_limits::split_text;
use crate::grpc::responses::{
    GrpcRequest, GrpcResult, ResponseStream, SHORT_REQUEST_BYTES_MAX, run_admin_call, run_call,
    run_read, run_streaming, stream_from_vec,
};
use crate::requests::stream::ChunkSender;

/// Reports the progress of a long operation to its client.
pub struct ProgressReporter<'p, T> {
    /// The response stream, which carries the reports before the result.
    sender: &'p ChunkSender<T>,
    /// Makes a message of the amount of work done, and the total.
    make_message: fn(u64, u64) -> T,
    /// The amount in the last report. A thread that cannot lock it at once skips its report.
    last_reported: Mutex<u64>,
    /// Ends the operation.
    stop_flag: Arc<AtomicBool>,
}

impl<'p, T: Send + 'static> ProgressReporter<'p, T> {
    /// Reports to the client through `sender`. Sets `stop` if the client has disconnected.
    pub fn new(
        sender: &'p ChunkSender<T>,
        make_message: fn(u64, u64) -> T,
        stop: Arc<AtomicBool>,
    ) -> Self {
        ProgressReporter { sender, make_message, last_reported: Mutex::new(0), stop_flag: stop }
    }

    /// Sends at most about a hundred reports. Ends the operation if the client has disconnected or reads nothing,
    /// because it would not receive the result either.
    pub fn send(&self, done: u64, total: u64) {
        let Ok(mut last_reported) = self.last_reported.try_lock() else { return };
        if done >= *last_reported + total.div_ceil(100).max(1) {
            *last_reported = done;
            if self.sender.blocking_send((self.make_message)(done, total)).is_err() {
                self.stop_flag.store(true, Ordering::Relaxed);
            }
        }
    }
}

pub async fn perform(
    grpc_request: GrpcRequest<v1::PerformRequest>,
) -> GrpcResult<ResponseStream<v1::PerformResponse>> {
    let GrpcRequest { app, request, .. } = grpc_request.with_memory_for_decoding().await?;
    // The `facts` of a registration are the `OperationSpec` of the operation.
    let registration =
        operation::find_operation(&request.operation).map_err(|error| status_from_error(&error))?;
    let short_read = short_aggregation(&request);
    let bytes = request.encoded_len();
    let execute =
        move |app: &App, control: &OperationControl<'_>| -> Result<Vec<v1::PerformResponse>> {
            let arguments = wire::decode_document(request.arguments.clone())?;
            Filter::check_argument_limits(&arguments)?;
            let arguments = nest_body_argument(&registration.facts, arguments)?;
            let parts =
                split_text(&app.execute_operation(registration, &arguments, control)?).into_iter();
            Ok(parts.map(|answer| v1::PerformResponse { answer, ..Default::default() }).collect())
        };
    if registration.facts.reports_progress {
        return run_streaming(&app, move |app, sender| {
            let stop = Arc::<AtomicBool>::default();
            let message = |done, total| v1::PerformResponse { done, total, ..Default::default() };
            let reporter = ProgressReporter::new(sender, message, stop.clone());
            let progress = |done, total| reporter.send(done, total);
            let parts = execute(app, &OperationControl { progress: &progress, stop, threads: 1 })?;
            parts.into_iter().try_for_each(|part| sender.blocking_send(part))
        })
        .await;
    }
    let execute = move |app: &App| execute(app, &OperationControl::default());
    // An urgent operation is short, and does not queue behind the calls of other clients.
    let parts = match short_read {
        _ if registration.facts.is_urgent => run_admin_call(&app, execute).await?,
        Some(collection) => run_read(&app, &collection, bytes, execute).await?,
        None => run_call(&app, execute).await?,
    };
    Ok(parts.map(stream_from_vec))
}

/// Returns the collection if the request is an aggregation with short arguments.
fn short_aggregation(request: &v1::PerformRequest) -> Option<String> {
    if request.operation != "collection.aggregate"
        || request.encoded_len() > SHORT_REQUEST_BYTES_MAX
    {
        return None;
    }
    // The call itself reports invalid arguments.
    let arguments = wire::decode_document(request.arguments.clone()).ok()?;
    arguments.text("collection").ok()?.map(str::to_owned)
}

/// Some HTTP routes take one argument as their whole body. If `arguments` has the fields of such a body, this moves
/// them into that argument.
fn nest_body_argument(spec: &OperationSpec, arguments: Document) -> Result<Document> {
    let Some((name, route)) = spec.route.body.zip(spec.http) else { return Ok(arguments) };
    let mut top_level = Object::new();
    let mut body = Object::new();
    for (field, value) in arguments.try_to_object()? {
        let is_in_path = route.contains(&format!("{{{field}}}"));
        let part = if is_in_path { &mut top_level } else { &mut body };
        part.insert(&field, value);
    }
    if body.is_empty() || body.get(name).is_some() {
        return Ok(arguments);
    }
    top_level.insert(name, body);
    Document::from_value(&top_level)
}

/// Executes an operation that concerns only this node of a cluster.
pub async fn perform_on_node(
    grpc_request: GrpcRequest<v1::PerformRequest>,
) -> GrpcResult<ResponseStream<v1::PerformResponse>> {
    let name = &grpc_request.request.operation;
    let registration =
        operation::find_operation(name).map_err(|error| status_from_error(&error))?;
    if !registration.facts.is_of_node {
        // This node may have old data.
        let detail = format!("{name:?} does not belong to one node; execute it with Perform");
        return Err(status_from_error(&Error::invalid(detail)));
    }
    perform(grpc_request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_operation_ends_if_its_client_disconnects() {
        let (sender, receiver) = ChunkSender::channel(1);
        let report = move || {
            let stop = Arc::<AtomicBool>::default();
            let reporter = ProgressReporter::new(&sender, |done, _| done, stop.clone());
            let is_stopped = || stop.load(Ordering::Relaxed);
            reporter.send(10, 100);
            assert!(!is_stopped());
            drop(receiver);
            reporter.send(20, 100);
            assert!(is_stopped());
        };
        tokio::task::spawn_blocking(report).await.unwrap();
    }
}
