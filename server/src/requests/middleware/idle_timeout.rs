//! Ends a request body whose client sends nothing for too long. Most bodies arrive with their header, so a timer is
//! only set when the server has to wait.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body::Frame;
use tokio::time::{Sleep, sleep};

/// The error of a body whose next part has not arrived in time.
#[derive(Debug)]
pub struct BodyIdleError;

impl fmt::Display for BodyIdleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("data was not received within the designated timeout")
    }
}

impl std::error::Error for BodyIdleError {}

/// A body that ends with [`BodyIdleError`] if the server waits too long for a part.
pub struct IdleTimeoutBody {
    body: Body,
    timeout: Duration,
    /// Runs while the server waits for the next frame.
    timer: Option<Pin<Box<Sleep>>>,
}

impl IdleTimeoutBody {
    /// Wraps `body`.
    pub fn new(body: Body, timeout: Duration) -> Self {
        IdleTimeoutBody { body, timeout, timer: None }
    }
}

impl HttpBody for IdleTimeoutBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.timer = None;
            return Poll::Ready(frame);
        }
        let timeout = self.timeout;
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(timeout))).as_mut().poll(cx));
        Poll::Ready(Some(Err(axum::Error::new(BodyIdleError))))
    }
}
