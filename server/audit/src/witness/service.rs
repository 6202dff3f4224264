//! The HTTP interface of a witness (C2SP tlog-witness v1.0.0). The submission prefix and the monitoring prefix are the
//! root of the server.

use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use blockdb::proof::witness::{ADD_CHECKPOINT, REQUEST_BYTES_MAX};
use blockdb::proof::{Refusal, Submission};
use blockdb::{Code, Error, Result};
use tokio::task::spawn_blocking;

use super::accepted_logs::AcceptedLogs;
use super::store::WitnessStore;

const TEXT_PLAIN: &str = "text/plain; charset=utf-8";

/// The state that all requests share.
#[derive(Debug)]
pub struct WitnessService {
    /// The folder of the witness.
    pub store: WitnessStore,
    /// The accepted logs.
    pub logs: ArcSwap<AcceptedLogs>,
}

impl WitnessService {
    fn add_checkpoint(&self, body: &[u8]) -> Result<Result<String, Refusal>> {
        let Ok(body) = std::str::from_utf8(body) else {
            return Ok(Err(Refusal::Malformed(Error::invalid("the request is not UTF-8"))));
        };
        let logs = self.logs.load();
        match Submission::read(body, |origin| logs.keys_for_origin(origin)) {
            Ok(submission) => self.store.cosign(&submission, &logs),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

/// The routes of a witness.
pub fn router(service: Arc<WitnessService>) -> Router {
    Router::new()
        .route(&format!("/{ADD_CHECKPOINT}"), post(add_checkpoint))
        .route("/{hash}/checkpoint", get(checkpoint))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(service)
}

async fn add_checkpoint(State(service): State<Arc<WitnessService>>, body: Bytes) -> Response {
    match run_blocking(move || service.add_checkpoint(&body)).await {
        Ok(Ok(signature_lines)) => ([(CONTENT_TYPE, TEXT_PLAIN)], signature_lines).into_response(),
        Ok(Err(refusal)) => {
            tracing::debug!(
                status = refusal.status(),
                "refused: {}",
                refusal.to_string().trim_end()
            );
            let status = StatusCode::from_u16(refusal.status());
            let status = status.unwrap_or(StatusCode::BAD_REQUEST);
            (status, [(CONTENT_TYPE, refusal.media_type())], refusal.to_string()).into_response()
        }
        Err(error) => internal_error_response(&error),
    }
}

async fn checkpoint(
    State(service): State<Arc<WitnessService>>,
    Path(origin_hash): Path<String>,
) -> Response {
    match run_blocking(move || service.store.checkpoint(&origin_hash)).await {
        Ok(Some(note)) => ([(CONTENT_TYPE, TEXT_PLAIN)], note).into_response(),
        Ok(None) => StatusCode::NOT_FOUND.into_response(),
        Err(error) => internal_error_response(&error),
    }
}

/// Runs `task` on a thread that may wait for the disk. It completes even if the client disconnects.
async fn run_blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let result = spawn_blocking(task).await;
    result.unwrap_or_else(|_| Err(Error::new(Code::Internal, "the request ended in a panic")))
}

/// The response if the state cannot be read or stored. File names go only to the log, and not to the client.
fn internal_error_response(error: &Error) -> Response {
    tracing::error!(%error, "a request failed; nothing was signed");
    (StatusCode::INTERNAL_SERVER_ERROR, "the witness cannot respond now\n").into_response()
}
