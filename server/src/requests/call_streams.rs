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
    HEADER, LIFETIME, MessageReader, OFFER, OPEN, REQUEST_BYTES_MAX, Received, encode_response,
};
use blockdb::api::remote::pool::REQUESTS_MAX;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use http_body::Frame;
use tokio::time::timeout;
use tonic::Status;

use crate::config::proxies::FORWARDED_FOR;
use crate::context::{ServerContext, ServerPhase, ms};
use crate::requests::forwarded::FORWARDED;
use crate::requests::middleware::{GRPC_SERVICE_PREFIX, Middleware};
use crate::transport::connections::{ConnectionActivity, InFlightRequest, RequestHandler};

/// The unary methods that programs call in quick succession.
const STREAMABLE_METHODS: [&str; 6] = ["Get", "GetEach", "Insert", "InsertEach", "Put", "FindPage"];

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
        let wants_stream = request.headers_mut().remove(&HEADER).is_some_and(|value| value == OPEN);
        let is_offered = self.is_offered(&request);
        if wants_stream && is_offered {
            return self.accept(request, &in_flight);
        }
        if wants_stream {
            return Status::unimplemented("this request cannot open a call stream").into_http();
        }
        let mut response = self.middleware.handle(request, in_flight).await;
        if is_offered {
            response.headers_mut().insert(&HEADER, OFFER.clone());
        }
        response.map(Body::new)
    }
}

impl CallStreams {
    /// Lets `middleware` answer all calls.
    pub fn new(middleware: Middleware) -> Self {
        CallStreams { middleware: Arc::new(middleware) }
    }

    fn is_offered(&self, request: &Request<Body>) -> bool {
        let method = request.uri().path().strip_prefix(GRPC_SERVICE_PREFIX);
        if request.version() != Version::HTTP_2
            || !method.is_some_and(|it| STREAMABLE_METHODS.contains(&it))
        {
            return false;
        }
        // A client does not count its idle streams among the requests of a connection.
        let streams_needed = REQUESTS_MAX + STREAMABLE_METHODS.len() as u32;
        let has_capacity = self.context().config.load().limits.streams_max >= streams_needed;
        // A proxy has to see each call, and a node of an earlier version would pass the offer on as its own.
        let headers = request.headers();
        has_capacity && !headers.contains_key(FORWARDED) && !headers.contains_key(FORWARDED_FOR)
    }

    /// Returns the response whose body executes the calls. If the client resets the stream, this body is dropped, and
    /// with it the call in progress.
    fn accept(&self, request: Request<Body>, in_flight: &InFlightRequest) -> Response<Body> {
        let (head, body) = request.into_parts();
        // Between two calls the connection is idle. The stream must end before the connection is closed for this
        // reason.
        let lifetime = LIFETIME.min(ms(self.context().config.load().limits.idle_ms) / 2);
        let calls = Box::new(ServedStream {
            middleware: self.middleware.clone(),
            head,
            requests: MessageReader::new(body, REQUEST_BYTES_MAX),
            connection: in_flight.activity().clone(),
            closing: timeout(lifetime, self.context().wait_for_phase(ServerPhase::Draining))
                .map(drop)
                .boxed(),
        });
        let frames = stream::unfold(Some(calls), |calls| async move {
            let mut calls = calls?;
            let frame = calls.next_frame().await;
            let continues = frame.as_ref().is_ok_and(Frame::is_data);
            Some((frame, continues.then_some(calls)))
        });
        let mut response = Response::new(Body::new(ResponseBody(frames.boxed())));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response.headers_mut().insert(&HEADER, OPEN.clone());
        response
    }
}

/// One open stream.
struct ServedStream {
    middleware: Arc<Middleware>,
    /// The path, the headers and the client's address, which all calls have.
    head: Parts,
    requests: MessageReader<Body>,
    connection: Arc<ConnectionActivity>,
    /// Completes when no further call may begin.
    closing: BoxFuture<'static, ()>,
}

impl ServedStream {
    /// Executes the next call and returns its response, or returns the trailers that end the stream.
    async fn next_frame(&mut self) -> Result<Frame<Bytes>, axum::Error> {
        let received = tokio::select! {
            biased;
            () = &mut self.closing => return trailers(&Status::ok("")),
            received = self.requests.receive() => received,
        };
        let message = match received {
            Ok(Received::Message(message)) => message,
            Ok(Received::End(_)) => return trailers(&Status::ok("")),
            Err(error) => return trailers(&Status::invalid_argument(error.to_string())),
        };
        let request = Request::from_parts(self.head.clone(), Body::from(message));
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
