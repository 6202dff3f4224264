//! Request bodies of clients that send nothing while the server stops. Without this, an import that waits for its next
//! line would delay the end of the server.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use blockdb::api::remote::status::status_of;
use blockdb::{Code, Error};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::running::{Phase, Running};

/// How long the server waits for the next part of a body when it stops. Clients that are sending need less.
const NEXT_WITHIN: Duration = Duration::from_millis(500);

/// A body that ends with `unavailable` if the client sends nothing while the server stops.
pub struct EndingBody {
    body: Body,
    running: Arc<Running>,
    /// Completes when the server begins to stop. `None` until the client lets the server wait.
    stopping: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    is_stopping: bool,
    /// Runs while the server is stopping and waits for the next frame.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl EndingBody {
    /// Wraps `body`.
    pub fn new(body: Body, running: Arc<Running>) -> Self {
        EndingBody { body, running, stopping: None, is_stopping: false, waiting: None }
    }
}

impl HttpBody for EndingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.waiting = None;
            return Poll::Ready(frame);
        }
        if !self.is_stopping {
            let running = self.running.clone();
            let stopping =
                self.stopping.get_or_insert_with(|| Box::pin(running.reached(Phase::Ending)));
            ready!(stopping.as_mut().poll(cx));
            self.is_stopping = true;
        }
        ready!(self.waiting.get_or_insert_with(|| Box::pin(sleep(NEXT_WITHIN))).as_mut().poll(cx));
        // The body is a part of a gRPC call or of an HTTP request. Both find this status in the error.
        let error = Error::new(Code::Unavailable, "the server is stopping");
        Poll::Ready(Some(Err(axum::Error::new(status_of(&error)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
