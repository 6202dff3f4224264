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
pub struct Silent;

impl fmt::Display for Silent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("data was not received within the designated timeout")
    }
}

impl std::error::Error for Silent {}

/// A body that ends with [`Silent`] if the server waits too long for a part.
pub struct Awaited {
    body: Body,
    silence_max: Duration,
    /// Runs while the server waits for the next frame.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl Awaited {
    /// Wraps `body`.
    pub fn new(body: Body, silence_max: Duration) -> Self {
        Awaited { body, silence_max, waiting: None }
    }
}

impl HttpBody for Awaited {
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
        let silence_max = self.silence_max;
        ready!(self.waiting.get_or_insert_with(|| Box::pin(sleep(silence_max))).as_mut().poll(cx));
        Poll::Ready(Some(Err(axum::Error::new(Silent))))
    }
}
