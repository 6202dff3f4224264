//! Operations that clients request by their name. `blockdb::api::operation` describes them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use blockdb::api::operation::{self, Control, OperationSpec};
use blockdb::api::remote::status::status_of;
use blockdb::api::remote::wire;
use blockdb::{Document, Error, Object, Result};
use blockdb_proto::v1;

use crate::app::App;
use crate::grpc::message_limits::split_text;
use crate::grpc::responses::{
    GrpcRequest, GrpcResult, ResponseStream, run_admin, run_call, stream, stream_from_vec,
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
    stop: Arc<AtomicBool>,
}

impl<'p, T: Send + 'static> ProgressReporter<'p, T> {
    /// Reports to the client through `sender`. Sets `stop` if the client has disconnected.
    pub fn new(
        sender: &'p ChunkSender<T>,
        make_message: fn(u64, u64) -> T,
        stop: Arc<AtomicBool>,
    ) -> Self {
        ProgressReporter { sender, make_message, last_reported: Mutex::new(0), stop }
    }

    /// Sends at most about a hundred reports. Ends the operation if the client has disconnected or reads nothing,
    /// because it would not receive the result either.
    pub fn send(&self, done: u64, total: u64) {
        let Ok(mut last) = self.last_reported.try_lock() else { return };
        if done >= *last + total.div_ceil(100).max(1) {
            *last = done;
            if self.sender.blocking_send((self.make_message)(done, total)).is_err() {
                self.stop.store(true, Ordering::Relaxed);
            }
        }
    }
}

pub async fn perform(
    received: GrpcRequest<v1::PerformRequest>,
) -> GrpcResult<ResponseStream<v1::PerformResponse>> {
    let GrpcRequest { app, request, .. } = received;
    let registration = operation::find(&request.operation).map_err(|error| status_of(&error))?;
    let execute = move |app: &App, control: &Control<'_>| -> Result<Vec<v1::PerformResponse>> {
        let arguments =
            with_named_body(&registration.facts, wire::read_document(request.arguments)?)?;
        let parts = split_text(&app.perform(registration, &arguments, control)?).into_iter();
        Ok(parts.map(|answer| v1::PerformResponse { answer, ..Default::default() }).collect())
    };
    if registration.facts.reports_progress {
        return stream(&app, move |app, sender| {
            let stop = Arc::<AtomicBool>::default();
            let message = |done, total| v1::PerformResponse { done, total, ..Default::default() };
            let reporter = ProgressReporter::new(sender, message, stop.clone());
            let progress = |done, total| reporter.send(done, total);
            let parts = execute(app, &Control { progress: &progress, stop, threads: 1 })?;
            parts.into_iter().try_for_each(|part| sender.blocking_send(part))
        })
        .await;
    }
    let execute = move |app: &App| execute(app, &Control::default());
    let parts = match registration.facts.is_urgent {
        true => run_admin(&app, execute).await?,
        false => run_call(&app, execute).await?,
    };
    Ok(parts.map(stream_from_vec))
}

/// Some HTTP routes take one argument as their whole body. If `arguments` has the fields of such a body, this moves
/// them into that argument.
fn with_named_body(spec: &OperationSpec, arguments: Document) -> Result<Document> {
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
    received: GrpcRequest<v1::PerformRequest>,
) -> GrpcResult<ResponseStream<v1::PerformResponse>> {
    let name = &received.request.operation;
    let registration = operation::find(name).map_err(|error| status_of(&error))?;
    if !registration.facts.is_of_node {
        // This node may have old data.
        let detail = format!("{name:?} does not belong to one node; execute it with Perform");
        return Err(status_of(&Error::invalid(detail)));
    }
    perform(received).await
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
