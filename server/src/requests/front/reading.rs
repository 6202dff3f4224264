//! Detects whether a request body was read to its end. HTTP/1 cannot reuse a connection that still holds a part of a
//! body, so the response must announce that the connection closes (RFC 9112, section 9.6).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::http::header::CONNECTION;
use axum::http::{HeaderMap, HeaderValue, Request, Version};
use bytes::Bytes;
use http_body::{Frame, SizeHint};

/// Whether the connection may still hold a part of the body.
#[derive(Debug)]
pub struct Reading(Option<Arc<AtomicBool>>);

impl Reading {
    /// Observes the body of `request`. Only HTTP/1 needs this.
    pub fn of(request: Request<Body>) -> (Request<Body>, Reading) {
        if request.version() >= Version::HTTP_2 || request.body().is_end_stream() {
            return (request, Reading(None));
        }
        let is_read = Arc::new(AtomicBool::new(false));
        let observed = is_read.clone();
        let request = request.map(|body| Body::new(Observed { body, is_read: observed }));
        (request, Reading(Some(is_read)))
    }

    /// Adds `connection: close` to the headers of a response if the body was not read to its end.
    pub fn finish(&self, headers: &mut HeaderMap) {
        if self.0.as_ref().is_some_and(|is_read| !is_read.load(Ordering::Relaxed)) {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

struct Observed {
    /// The request body, whose frames are passed on unchanged.
    body: Body,
    /// Set at the end of `body`. `Reading::finish` reads it.
    is_read: Arc<AtomicBool>,
}

impl HttpBody for Observed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if frame.is_none() || self.body.is_end_stream() {
            self.is_read.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
