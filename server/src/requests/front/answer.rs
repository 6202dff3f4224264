//! The body of a response. Its request counts as running until the body is read. It ends early if the token of the
//! caller becomes invalid. A feed has no end of its own, so its body ends when the server stops.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use blockdb::api::remote::status::status_of;
use blockdb::{Code, Error};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};

use super::presence::Attended;
use super::{Kind, Outcome, TOO_LATE};
use crate::requests::problem::error_event;
use crate::transport::connections::Busy;

/// Most responses have no more frames. Only longer ones need to check the token of the caller.
const FRAMES_UNCHECKED: u32 = 4;

type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How a response tells the client that it ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// With a status in the trailers.
    Grpc,
    /// With a last event.
    Events,
    /// Without the end mark of the body, because plain HTTP cannot send a status after the header.
    Http,
}

/// The body of a response that is being sent.
pub struct Answer {
    body: Body,
    /// Keeps the connection busy until this body is dropped.
    in_flight: Busy,
    /// Marks the client as gone when this body is dropped.
    client_guard: Attended,
    /// Completes when the server stops. Only feeds have it.
    ending: Option<Pending<()>>,
    /// Completes at the client's deadline.
    deadline: Option<Pin<Box<Sleep>>>,
    /// Completes when the caller has lost its rights.
    refused: Option<Pending<Error>>,
    /// Number of frames so far.
    frames: u32,
    form: Form,
    kind: Kind,
    ended: bool,
}

impl Answer {
    /// Wraps `body`, the response to a request. For a feed, `ending` completes when the server stops. After `deadline`
    /// the client no longer waits.
    pub fn new(
        body: Body,
        mut in_flight: Busy,
        client_guard: Attended,
        ending: Option<impl Future<Output = ()> + Send + 'static>,
        deadline: Option<Instant>,
        form: Form,
        kind: Kind,
    ) -> Self {
        // The header is ready. hyper does not ask for the body before the client has read earlier responses.
        in_flight.note_part(true);
        let ending = ending.map(|ending| Box::pin(ending) as _);
        let deadline = deadline.map(|deadline| Box::pin(sleep_until(deadline)));
        let refused = None;
        let frames = 0;
        let ended = false;
        Answer {
            body,
            in_flight,
            client_guard,
            ending,
            deadline,
            refused,
            frames,
            form,
            kind,
            ended,
        }
    }

    /// Counts the data that the caller reads, and a gRPC stream that ends with a refusal.
    fn count(&self, frame: &Frame<Bytes>) {
        let account = &self.client_guard.0.account;
        if let Some(data) = frame.data_ref().filter(|_| self.kind != Kind::Write) {
            account.count_sent(data.len());
        }
        let has_failed =
            |trailers: &&HeaderMap| trailers.get("grpc-status").is_some_and(|it| it != "0");
        if let Some(trailers) = frame.trailers_ref().filter(has_failed) {
            account.count_outcome(Outcome::of_grpc(trailers));
        }
    }

    /// Ends the body because of `error`.
    fn end_with(&mut self, error: Error) -> Option<Result<Frame<Bytes>, axum::Error>> {
        self.ended = true;
        self.body = Body::empty();
        match self.form {
            Form::Http => Some(Err(axum::Error::new(error))),
            Form::Events => Some(Ok(Frame::data(error_event(error)))),
            Form::Grpc => {
                let mut trailers = HeaderMap::new();
                // This cannot fail: a plain text message is always a valid header value.
                let _ = status_of(&error).add_header(&mut trailers);
                Some(Ok(Frame::trailers(trailers)))
            }
        }
    }

    /// Returns the reason if the caller has lost its rights.
    fn poll_refused(&mut self, cx: &mut Context<'_>) -> Poll<Error> {
        let presence = &self.client_guard.0;
        if !presence.has_caller() {
            return Poll::Pending;
        }
        let refused = self.refused.get_or_insert_with(|| {
            let presence = presence.clone();
            Box::pin(async move { presence.refused().await })
        });
        refused.as_mut().poll(cx)
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.ending.as_mut().is_some_and(|ending| ending.as_mut().poll(cx).is_ready()) {
            // Clients reconnect and continue after the last event that they received.
            let detail = "the server is stopping; continue after the last event";
            let last = self.end_with(Error::new(Code::Unavailable, detail));
            // Browsers reconnect without an error if the response ends normally.
            return Poll::Ready(last.filter(|_| self.form == Form::Grpc));
        }
        if self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(self.end_with(Error::new(Code::Timeout, TOO_LATE)));
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.in_flight.note_part(frame.is_ready());
        if let Poll::Ready(Some(Ok(frame))) = &frame {
            self.count(frame);
        }
        self.frames = self.frames.saturating_add(1);
        if (frame.is_pending() || self.frames > FRAMES_UNCHECKED)
            && !matches!(frame, Poll::Ready(None))
            && let Poll::Ready(error) = self.poll_refused(cx)
        {
            return Poll::Ready(self.end_with(error));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
