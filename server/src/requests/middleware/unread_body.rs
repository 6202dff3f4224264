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
pub struct BodyReadTracker(Option<Arc<AtomicBool>>);

impl BodyReadTracker {
    /// Observes the body of `request`. Only HTTP/1 needs this.
    pub fn track(request: Request<Body>) -> (Request<Body>, BodyReadTracker) {
        if request.version() >= Version::HTTP_2 || request.body().is_end_stream() {
            return (request, BodyReadTracker(None));
        }
        let is_read = Arc::new(AtomicBool::new(false));
        let flag = is_read.clone();
        let request = request.map(|body| Body::new(TrackedBody { body, is_read: flag }));
        (request, BodyReadTracker(Some(is_read)))
    }

    /// Adds `connection: close` to the headers of a response if the body was not read to its end.
    pub fn close_if_unread(&self, headers: &mut HeaderMap) {
        if self.0.as_ref().is_some_and(|is_read| !is_read.load(Ordering::Relaxed)) {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

struct TrackedBody {
    /// The request body, whose frames are passed on unchanged.
    body: Body,
    /// Set at the end of `body`. `BodyReadTracker::close_if_unread` reads it.
    is_read: Arc<AtomicBool>,
}

impl HttpBody for TrackedBody {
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
