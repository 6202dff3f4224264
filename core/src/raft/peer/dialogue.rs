//! A call that stays open, in which a node sends one request after the other. A call for each request would take
//! several times as much processor time, because every call has headers and tasks of its own.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::channels::{Certificates, Used, is_same};

/// The client side of the call, with requests of type `Q` and responses of type `A`. Dropping this value ends the
/// call.
pub(super) struct Dialogue<Q, A> {
    /// Feeds the request stream of the call. Only one request is in flight at a time.
    requests: mpsc::Sender<Q>,
    /// Yields one response for each request.
    responses: Streaming<A>,
}

/// The open call, if there is one.
pub(super) type Open<Q, A> = Option<Used<Dialogue<Q, A>>>;

/// Sends a request in the open call, or in a new one that `open_call` opens with `certificates`. Returns the call if
/// it can be used again. The request must have no further effect if it arrives twice.
pub(super) async fn exchange<Q: Clone, A, F>(
    open: Open<Q, A>,
    certificates: Certificates,
    request: Q,
    begin: impl FnOnce(ReceiverStream<Q>) -> F,
) -> (Open<Q, A>, Result<A, Status>)
where
    F: Future<Output = Result<Response<Streaming<A>>, Status>>,
{
    // The call has ended if the other node has restarted since the last request.
    if let Some((_, mut dialogue)) = open.filter(|(used, _)| is_same(used, &certificates))
        && dialogue.requests.send(request.clone()).await.is_ok()
        && let Ok(response) = dialogue.response().await
    {
        return (Some((certificates, dialogue)), Ok(response));
    }
    let begun = async {
        let (requests, sent) = mpsc::channel(1);
        // The first request is sent together with the headers, so that the call needs no additional round trip.
        requests.send(request).await.map_err(|_| ended())?;
        let responses = begin(ReceiverStream::new(sent)).await?.into_inner();
        let mut dialogue = Dialogue { requests, responses };
        Ok((dialogue.response().await?, dialogue))
    };
    match begun.await {
        Ok((response, dialogue)) => (Some((certificates, dialogue)), Ok(response)),
        Err(status) => (None, Err(status)),
    }
}

impl<Q, A> Dialogue<Q, A> {
    async fn response(&mut self) -> Result<A, Status> {
        self.responses.message().await?.ok_or_else(ended)
    }
}

fn ended() -> Status {
    Status::unavailable("the other node has ended the connection")
}
