//! One connection of a client. It sends a call through a call stream if one is ready for it, and otherwise as
//! an ordinary call. A *call stream* is one HTTP/2 stream that carries many unary calls of one method. No
//! call ever waits for a stream, because streams are opened in the background.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::Frame;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, mpsc};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{SERVER, VIA};
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::codegen::{Service, StdError};
use tonic::transport::Channel;

use super::messages::{BufferedBody, decode_response};
use super::{
    CALL_STREAM_HEADER, MessageReader, OFFER_HEADER_VALUE, OPEN_HEADER_VALUE, REQUEST_BYTES_MAX,
    STREAM_LIFETIME, StreamItem,
};
use crate::client::connections::socket_activity::Sockets;
use crate::host::locks::Mutex;
use crate::limits::MESSAGE_BYTES_MAX;

/// A stream is opened after this many ordinary calls with the same headers. If calls are rare, it ends unused, and has cost
/// as much as one more of them.
const CALLS_BEFORE_STREAM: u32 = 32;
/// The size limit of a response with its headers.
const RESPONSE_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (1 << 20);

/// An HTTP/2 connection, which is opened when it is needed, and again after a failure.
pub struct GrpcConnection {
    /// Carries both the ordinary calls and the call streams.
    channel: Channel,
    /// The sockets that `channel` has opened over a network.
    pub sockets: Arc<Sockets>,
    /// The methods whose last ordinary response has offered call streams.
    stream_offers: Mutex<Vec<StreamOffer>>,
}

struct StreamOffer {
    /// The URI path of the gRPC method.
    path: String,
    /// Locked while its stream is opened, or carries a call.
    slot: Arc<AsyncMutex<StreamSlot>>,
}

/// Holds the stream of one method.
#[derive(Default)]
struct StreamSlot {
    /// The headers of the last call, and of the stream.
    headers: HeaderMap,
    /// Ordinary calls with these headers since a stream was last opened.
    ordinary_call_count: u32,
    /// A stream between two calls. A call takes it out, so that a call that is cancelled drops it.
    stream: Option<CallStream>,
}

/// An open stream. Dropping it resets it.
struct CallStream {
    /// Feeds the request body of the stream. It never holds more than one message.
    requests: mpsc::UnboundedSender<Bytes>,
    /// Yields one message for each request.
    responses: MessageReader<Body>,
}

impl GrpcConnection {
    /// Wraps `channel`.
    pub fn new(channel: Channel, sockets: Arc<Sockets>) -> Self {
        GrpcConnection { channel, sockets, stream_offers: Mutex::default() }
    }

    /// Sends a request, and waits for the headers of its response. Must be called on a Tokio runtime.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let (head, mut body) = request.into_parts();
        if let Some(mut slot) = self.acquire_ready_slot(&head) {
            let buffered = BufferedBody::read(body).await?;
            let fits = buffered.data.len() <= REQUEST_BYTES_MAX;
            if let Some(mut stream) = slot.stream.take_if(|_| fits)
                && let Some(response) = stream.call(buffered.data.clone()).await?
            {
                slot.stream = Some(stream);
                return Ok(response.map(Body::new));
            }
            body = Body::new(buffered);
        }

        let uri = head.uri.clone();
        let response = send_ordinary(self.channel.clone(), Request::from_parts(head, body)).await?;
        self.record_offer(uri.path(), response.headers());
        Ok(response)
    }

    /// Returns the slot whose stream is ready for this request. Otherwise counts an ordinary call, and may begin to open a stream.
    fn acquire_ready_slot(&self, head: &Parts) -> Option<OwnedMutexGuard<StreamSlot>> {
        let is_same_method = |offer: &&StreamOffer| offer.path == head.uri.path();
        let slot = self.stream_offers.lock().iter().find(is_same_method)?.slot.clone();
        let mut slot = slot.try_lock_owned().ok()?;
        if slot.headers != head.headers {
            *slot = StreamSlot { headers: head.headers.clone(), ..StreamSlot::default() };
        }
        slot.stream.take_if(CallStream::has_ended);
        if slot.stream.is_some() {
            return Some(slot);
        }
        slot.ordinary_call_count += 1;
        if slot.ordinary_call_count == CALLS_BEFORE_STREAM {
            slot.ordinary_call_count = 0;
            tokio::spawn(open_stream_in_slot(slot, self.channel.clone(), head.clone()));
        }
        None
    }

    /// Remembers whether an ordinary response offers streams. That changes if the address leads to another server.
    fn record_offer(&self, path: &str, headers: &HeaderMap) {
        // A proxy has to see each call, to balance, limit and log it. BlockDB itself sends neither header.
        let has_proxy = headers.contains_key(SERVER) || headers.contains_key(VIA);
        let mut offers = self.stream_offers.lock();
        if has_proxy || headers.get(&CALL_STREAM_HEADER) != Some(&OFFER_HEADER_VALUE) {
            offers.retain(|offer| offer.path != path);
        } else if offers.iter().all(|offer| offer.path != path) {
            offers.push(StreamOffer { path: path.to_owned(), slot: Arc::default() });
        }
    }
}

/// Sends a request as an HTTP/2 stream of its own, and waits for the headers of its response.
pub async fn send_ordinary(
    mut channel: Channel,
    request: Request<Body>,
) -> Result<Response<Body>, StdError> {
    poll_fn(|cx| channel.poll_ready(cx)).await?;
    Ok(channel.call(request).await?)
}

/// Opens the stream of `slot`, and drops it after its end. While it exists, the connection counts as busy, and sends pings.
async fn open_stream_in_slot(mut slot: OwnedMutexGuard<StreamSlot>, channel: Channel, head: Parts) {
    slot.stream = timeout(STREAM_LIFETIME, CallStream::open(channel, head)).await.ok().flatten();
    let slot_mutex = OwnedMutexGuard::mutex(&slot).clone();
    drop(slot);
    sleep(2 * STREAM_LIFETIME).await;
    slot_mutex.lock().await.stream.take_if(CallStream::has_ended);
}

impl CallStream {
    /// Returns `None` if the server does not accept the stream. The ordinary calls report a failure of the connection.
    async fn open(channel: Channel, mut head: Parts) -> Option<CallStream> {
        head.headers.insert(&CALL_STREAM_HEADER, OPEN_HEADER_VALUE.clone());
        let (requests, receiver) = mpsc::unbounded_channel();
        let request = Request::from_parts(head, Body::new(RequestBody(receiver)));
        let response = send_ordinary(channel, request).await.ok()?;
        if response.headers().get(&CALL_STREAM_HEADER) != Some(&OPEN_HEADER_VALUE) {
            return None;
        }
        let responses = MessageReader::new(response.into_body(), RESPONSE_BYTES_MAX);
        Some(CallStream { requests, responses })
    }

    /// Whether the stream or its connection has ended. Nothing else arrives between two calls.
    fn has_ended(&mut self) -> bool {
        pin!(self.responses.receive()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Makes one call. Returns `None` if the stream has ended, and the server has certainly not executed the call.
    async fn call(&mut self, message: Bytes) -> Result<Option<Response<BufferedBody>>, StdError> {
        if self.requests.send(message).is_err() {
            return Ok(None);
        }
        match self.responses.receive().await? {
            StreamItem::Message(message) => decode_response(&message).map(Some),
            StreamItem::End(trailers) => match Status::from_header_map(&trailers) {
                Some(status) if status.code() == tonic::Code::Ok => Ok(None),
                Some(status) => Err(status.into()),
                None => Err("the connection was closed during the call".into()),
            },
        }
    }
}

/// The request messages of a stream. The channel never holds more than one.
struct RequestBody(mpsc::UnboundedReceiver<Bytes>);

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.0.poll_recv(cx).map(|message| message.map(|message| Ok(Frame::data(message))))
    }
}
