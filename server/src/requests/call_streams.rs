//! The server's side of call streams, whose protocol is in `blockdb::api::remote::call_stream`. Each message of a
//! stream passes [`Middleware`] as a request of its own. So opening a stream needs no checks, and gives no rights.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Request, Response, Version};
use blockdb::api::remote::call_stream::{
    CALL_STREAM_HEADER, MessageReader, OFFER_HEADER_VALUE, OPEN_HEADER_VALUE, REQUEST_BYTES_MAX,
    STREAM_LIFETIME, StreamItem, encode_response,
};
use blockdb::api::remote::pool::CONNECTION_REQUESTS_MAX;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use http_body::Frame;
use tokio::time::timeout;
use tonic::Status;

use crate::config::proxies::X_FORWARDED_FOR_HEADER;
use crate::context::{ServerContext, ServerPhase, duration_from_ms};
use crate::requests::forwarded::FORWARDED_HEADER;
use crate::requests::middleware::{GRPC_SERVICE_PREFIX, Middleware};
use crate::transport::connections::{ConnectionActivity, InFlightRequest, RequestHandler};

/// The unary methods that programs call in quick succession.
const STREAMABLE_METHODS: [&str; 12] = [
    "Get",
    "GetEach",
    "GetMany",
    "History",
    "Count",
    "Insert",
    "InsertEach",
    "Put",
    "FindPage",
    "Transact",
    "Begin",
    "Commit",
];

/// Serves call streams, and passes all other requests on.
#[derive(Debug)]
pub struct CallStreams {
    middleware: Arc<Middleware>,
}

impl RequestHandler for CallStreams {
    type Body = Body;

    fn context(&self) -> &Arc<ServerContext> {
        self.middleware.context()
    }

    async fn handle(
        &self,
        mut request: Request<Body>,
        in_flight: InFlightRequest,
    ) -> Response<Body> {
        let wants_stream = request
            .headers_mut()
            .remove(&CALL_STREAM_HEADER)
            .is_some_and(|value| value == OPEN_HEADER_VALUE);
        let can_offer_stream = self.can_offer_stream(&request);
        if wants_stream && can_offer_stream {
            return self.accept(request, &in_flight);
        }
        if wants_stream {
            return Status::unimplemented("this request cannot open a call stream").into_http();
        }
        let mut response = self.middleware.handle(request, in_flight).await;
        if can_offer_stream {
            response.headers_mut().insert(&CALL_STREAM_HEADER, OFFER_HEADER_VALUE.clone());
        }
        response.map(Body::new)
    }
}

impl CallStreams {
    /// Lets `middleware` answer all calls.
    pub fn new(middleware: Middleware) -> Self {
        CallStreams { middleware: Arc::new(middleware) }
    }

    fn can_offer_stream(&self, request: &Request<Body>) -> bool {
        let method = request.uri().path().strip_prefix(GRPC_SERVICE_PREFIX);
        if request.version() != Version::HTTP_2
            || !method.is_some_and(|it| STREAMABLE_METHODS.contains(&it))
        {
            return false;
        }
        // A client does not count its idle streams among the requests of a connection.
        let streams_needed = CONNECTION_REQUESTS_MAX + STREAMABLE_METHODS.len() as u32;
        let has_capacity = self.context().config.load().limits.streams_max >= streams_needed;
        // A proxy or a forwarding node has to see each call.
        let headers = request.headers();
        has_capacity
            && !headers.contains_key(FORWARDED_HEADER)
            && !headers.contains_key(X_FORWARDED_FOR_HEADER)
    }

    /// Returns the response whose body executes the calls. If the client resets the stream, this body is dropped, and
    /// with it the call in progress.
    fn accept(&self, request: Request<Body>, in_flight: &InFlightRequest) -> Response<Body> {
        let (request_parts, body) = request.into_parts();
        // Between two calls the connection is idle. The stream must end before the connection is closed for this
        // reason.
        let lifetime =
            STREAM_LIFETIME.min(duration_from_ms(self.context().config.load().limits.idle_ms) / 2);
        let served_stream = Box::new(ServedStream {
            middleware: self.middleware.clone(),
            request_parts,
            requests: MessageReader::new(body, REQUEST_BYTES_MAX),
            connection: in_flight.connection_activity().clone(),
            close_signal: timeout(lifetime, self.context().wait_for_phase(ServerPhase::Draining))
                .map(drop)
                .boxed(),
        });
        let frames = stream::unfold(Some(served_stream), |served_stream| async move {
            let mut served_stream = served_stream?;
            let frame = served_stream.next_frame().await;
            let continues = frame.as_ref().is_ok_and(Frame::is_data);
            Some((frame, continues.then_some(served_stream)))
        });
        let mut response = Response::new(Body::new(ResponseBody(frames.boxed())));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response.headers_mut().insert(&CALL_STREAM_HEADER, OPEN_HEADER_VALUE.clone());
        response
    }
}

/// One open stream.
struct ServedStream {
    middleware: Arc<Middleware>,
    /// The path, the headers and the client's address, which all calls have.
    request_parts: Parts,
    requests: MessageReader<Body>,
    connection: Arc<ConnectionActivity>,
    /// Completes when no further call may begin.
    close_signal: BoxFuture<'static, ()>,
}

impl ServedStream {
    /// Executes the next call and returns its response, or returns the trailers that end the stream.
    async fn next_frame(&mut self) -> Result<Frame<Bytes>, axum::Error> {
        let received = tokio::select! {
            biased;
            () = &mut self.close_signal => return trailers(&Status::ok("")),
            received = self.requests.receive() => received,
        };
        let message = match received {
            Ok(StreamItem::Message(message)) => message,
            Ok(StreamItem::End(_)) => return trailers(&Status::ok("")),
            Err(error) => return trailers(&Status::invalid_argument(error.to_string())),
        };
        let request = Request::from_parts(self.request_parts.clone(), Body::from(message));
        let response = self.middleware.handle(request, self.connection.begin_request()).await;
        encode_response(response).await.map(Frame::data)
    }
}

fn trailers(status: &Status) -> Result<Frame<Bytes>, axum::Error> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).map_err(axum::Error::new)?;
    Ok(Frame::trailers(trailers))
}

/// The responses of a stream, and then its trailers.
struct ResponseBody(BoxStream<'static, Result<Frame<Bytes>, axum::Error>>);

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.0.poll_next_unpin(cx)
    }
}
