//! Request bodies of clients that send nothing while the server stops. Without this, an import that waits for its next
//! line would delay the end of the server.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use blockdb::api::remote::status::status_from_error;
use blockdb::{Code, Error};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::context::{ServerContext, ServerPhase};

/// How long the server waits for the next part of a body when it stops. Clients that are sending need less.
const NEXT_FRAME_TIMEOUT: Duration = Duration::from_millis(500);

/// A body that ends with `unavailable` if the client sends nothing while the server stops.
pub struct ShutdownAwareBody {
    body: Body,
    server: Arc<ServerContext>,
    /// Completes when the server begins to stop. `None` until the client lets the server wait.
    shutdown_signal: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    is_stopping: bool,
    /// Runs while the server is stopping and waits for the next frame.
    frame_timer: Option<Pin<Box<Sleep>>>,
}

impl ShutdownAwareBody {
    /// Wraps `body`.
    pub fn new(body: Body, server: Arc<ServerContext>) -> Self {
        ShutdownAwareBody {
            body,
            server,
            shutdown_signal: None,
            is_stopping: false,
            frame_timer: None,
        }
    }
}

impl HttpBody for ShutdownAwareBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.frame_timer = None;
            return Poll::Ready(frame);
        }
        if !self.is_stopping {
            let server = self.server.clone();
            let stopping = self
                .shutdown_signal
                .get_or_insert_with(|| Box::pin(server.wait_for_phase(ServerPhase::Draining)));
            ready!(stopping.as_mut().poll(cx));
            self.is_stopping = true;
        }
        ready!(
            self.frame_timer
                .get_or_insert_with(|| Box::pin(sleep(NEXT_FRAME_TIMEOUT)))
                .as_mut()
                .poll(cx)
        );
        // The body is a part of a gRPC call or of an HTTP request. Both find this status in the error.
        let error = Error::new(Code::Unavailable, "the server is stopping");
        Poll::Ready(Some(Err(axum::Error::new(status_from_error(&error)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
