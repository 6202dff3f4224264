//! A call that stays open, in which a node sends one request after the other. A call for each request would take
//! several times as much processor time, because every call has headers and tasks of its own.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::channels::{OptionalNodeCertificate, WithCertificate, is_same_certificate};

/// The client side of the call, with requests of type `Q` and responses of type `A`. Dropping this value ends the
/// call.
pub(super) struct StreamingCall<Q, A> {
    /// Feeds the request stream of the call. Only one request is in flight at a time.
    requests: mpsc::Sender<Q>,
    /// Yields one response for each request.
    responses: Streaming<A>,
}

/// The open call, if there is one.
pub(super) type CachedCall<Q, A> = Option<WithCertificate<StreamingCall<Q, A>>>;

/// Sends a request in the open call, or in a new one that `open_call` opens with `certificate`. Returns the call if
/// it can be used again. The request must have no further effect if it arrives twice.
pub(super) async fn send_on_stream<Q: Clone, A, F>(
    cached: CachedCall<Q, A>,
    certificate: OptionalNodeCertificate,
    request: Q,
    open_call: impl FnOnce(ReceiverStream<Q>) -> F,
) -> (CachedCall<Q, A>, Result<A, Status>)
where
    F: Future<Output = Result<Response<Streaming<A>>, Status>>,
{
    // The call has ended if the other node has restarted since the last request.
    if let Some((_, mut call)) =
        cached.filter(|(used_certificate, _)| is_same_certificate(used_certificate, &certificate))
        && call.requests.send(request.clone()).await.is_ok()
        && let Ok(response) = call.next_response().await
    {
        return (Some((certificate, call)), Ok(response));
    }
    let first_exchange = async {
        let (requests, request_receiver) = mpsc::channel(1);
        // The first request is sent together with the headers, so that the call needs no additional round trip.
        requests.send(request).await.map_err(|_| stream_ended_error())?;
        let responses = open_call(ReceiverStream::new(request_receiver)).await?.into_inner();
        let mut call = StreamingCall { requests, responses };
        Ok((call.next_response().await?, call))
    };
    match first_exchange.await {
        Ok((response, call)) => (Some((certificate, call)), Ok(response)),
        Err(status) => (None, Err(status)),
    }
}

impl<Q, A> StreamingCall<Q, A> {
    async fn next_response(&mut self) -> Result<A, Status> {
        self.responses.message().await?.ok_or_else(stream_ended_error)
    }
}

fn stream_ended_error() -> Status {
    Status::unavailable("the other node has ended the connection")
}
