//! The body of a response. Its request counts as running until the body is read. It ends early if the token of the
//! caller becomes invalid. A feed has no end of its own, so its body ends when the server stops.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use blockdb::api::remote::status::status_from_error;
use blockdb::{Code, Error};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};

use super::client::ClientGuard;
use super::response_memory::ResponseMemory;
use super::{DEADLINE_MESSAGE, RequestKind, RequestOutcome};
use crate::requests::problem::error_event;
use crate::transport::connections::InFlightRequest;

/// Most responses have no more frames. Only longer ones need to check the token of the caller.
const UNCHECKED_FRAMES_MAX: u32 = 4;

type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How a response tells the client that it ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortStyle {
    /// With a status in the trailers.
    Grpc,
    /// With a last event.
    ServerSentEvents,
    /// Without the end mark of the body, because plain HTTP cannot send a status after the header.
    Http,
}

/// The body of a response that is being sent.
pub struct GuardedBody {
    body: Body,
    /// Keeps the connection busy until this body is dropped.
    in_flight: InFlightRequest,
    /// Marks the client as gone when this body is dropped.
    client_guard: ClientGuard,
    /// Completes when the server stops. Only feeds have it.
    shutdown: Option<BoxedFuture<()>>,
    /// Completes at the client's deadline.
    deadline: Option<Pin<Box<Sleep>>>,
    /// Completes when the caller has lost its rights.
    revocation: Option<BoxedFuture<Error>>,
    /// Counts large frames in the memory budget.
    memory: Option<ResponseMemory>,
    /// Number of frames so far.
    frame_count: u32,
    abort_style: AbortStyle,
    request_kind: RequestKind,
    is_ended: bool,
}

impl GuardedBody {
    /// Wraps `body`, the response to a request. For a feed, `shutdown` completes when the server stops. After
    /// `deadline` the client no longer waits.
    pub fn new(
        body: Body,
        mut in_flight: InFlightRequest,
        client_guard: ClientGuard,
        shutdown: Option<impl Future<Output = ()> + Send + 'static>,
        deadline: Option<Instant>,
        abort_style: AbortStyle,
        kind: RequestKind,
    ) -> Self {
        // The header is ready. hyper does not ask for the body before the client has read earlier responses.
        in_flight.set_next_part_ready(true);
        let shutdown = shutdown.map(|shutdown| Box::pin(shutdown) as _);
        let deadline = deadline.map(|deadline| Box::pin(sleep_until(deadline)));
        let revocation = None;
        let frame_count = 0;
        let is_ended = false;
        GuardedBody {
            body,
            in_flight,
            client_guard,
            shutdown,
            deadline,
            revocation,
            memory: None,
            frame_count,
            abort_style,
            request_kind: kind,
            is_ended,
        }
    }

    /// Counts the large frames of this body in `memory`.
    pub(super) fn counted_in(self, memory: ResponseMemory) -> Self {
        GuardedBody { memory: Some(memory), ..self }
    }

    /// Replaces the data of `frame` by data that is counted in the memory budget.
    fn reserve_memory(&mut self, frame: &mut Frame<Bytes>) -> Result<(), Error> {
        if let (Some(memory), Some(data)) = (&mut self.memory, frame.data_mut()) {
            *data = memory.count_part(&self.client_guard.0, std::mem::take(data))?;
        }
        Ok(())
    }

    /// Counts the data that the caller reads, and a gRPC stream that ends with a refusal.
    fn count_frame(&self, frame: &Frame<Bytes>) {
        let account = &self.client_guard.0.traffic_account;
        if let Some(data) = frame.data_ref().filter(|_| self.request_kind != RequestKind::Write) {
            account.count_sent_bytes(data.len());
        }
        let has_failed =
            |trailers: &&HeaderMap| trailers.get("grpc-status").is_some_and(|it| it != "0");
        if let Some(trailers) = frame.trailers_ref().filter(has_failed) {
            account.count_if_refused(RequestOutcome::from_grpc_status(trailers));
        }
    }

    /// Ends the body because of `error`.
    fn abort(&mut self, error: Error) -> Option<Result<Frame<Bytes>, axum::Error>> {
        self.is_ended = true;
        self.body = Body::empty();
        match self.abort_style {
            AbortStyle::Http => Some(Err(axum::Error::new(error))),
            AbortStyle::ServerSentEvents => Some(Ok(Frame::data(error_event(error)))),
            AbortStyle::Grpc => {
                let mut trailers = HeaderMap::new();
                // This cannot fail: a plain text message is always a valid header value.
                let _ = status_from_error(&error).add_header(&mut trailers);
                Some(Ok(Frame::trailers(trailers)))
            }
        }
    }

    /// Returns the reason if the caller has lost its rights.
    fn poll_revoked(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        let client = &self.client_guard.0;
        if !client.has_caller() {
            return Poll::Pending;
        }
        let revocation = self.revocation.get_or_insert_with(|| {
            let client = client.clone();
            Box::pin(async move { client.wait_for_revocation().await })
        });
        revocation.as_mut().poll(cx)
    }
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.is_ended {
            return Poll::Ready(None);
        }
        if self.shutdown.as_mut().is_some_and(|shutdown| shutdown.as_mut().poll(cx).is_ready()) {
            // Clients reconnect and continue after the last event that they received.
            let detail = "the server is stopping; continue after the last event";
            let last_frame = self.abort(Error::new(Code::Unavailable, detail));
            // Browsers reconnect without an error if the response ends normally.
            return Poll::Ready(last_frame.filter(|_| self.abort_style == AbortStyle::Grpc));
        }
        if self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(self.abort(Error::new(Code::Timeout, DEADLINE_MESSAGE)));
        }
        let mut frame = Pin::new(&mut self.body).poll_frame(cx);
        self.in_flight.set_next_part_ready(frame.is_ready());
        if let Poll::Ready(Some(Ok(frame))) = &mut frame {
            if let Err(error) = self.reserve_memory(frame) {
                return Poll::Ready(self.abort(error));
            }
            self.count_frame(frame);
        }
        self.frame_count = self.frame_count.saturating_add(1);
        if (frame.is_pending() || self.frame_count > UNCHECKED_FRAMES_MAX)
            && !matches!(frame, Poll::Ready(None))
            && let Poll::Ready(error) = self.poll_revoked(cx)
        {
            return Poll::Ready(self.abort(error));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.is_ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
