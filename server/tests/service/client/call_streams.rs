//! Short calls that share a stream. A scripted server tests the client, and a scripted client tests the server.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Response};
use axum::middleware::{Next, from_fn};
use blockdb::api::calls::CallExecutor;
use blockdb::api::remote::call_stream::{
    CALL_STREAM_HEADER, MessageReader, OFFER_HEADER_VALUE, OPEN_HEADER_VALUE, REQUEST_BYTES_MAX,
    StreamItem, encode_response,
};
use blockdb::{Code, CollectionOptions, Db, doc};
use blockdb_proto::call_stream::CallResponse;
use blockdb_proto::{Message, v1};
use blockdb_test_support::{ports, wait};
use bytes::Bytes;
use http_body::Frame;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::serving::{TestServer, UNREACHABLE_TIMEOUT_MS, tx_options_without_timeouts};

/// A body with the frames that a test sends.
struct ChannelBody(UnboundedReceiver<Frame<Bytes>>);

impl HttpBody for ChannelBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|frame| frame.map(Ok))
    }
}

/// What the scripted server does with a call in a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ServerBehavior {
    Execute,
    /// Ends the stream in order, as if its time had ended just before the call arrived.
    EndCleanly,
    /// Executes the call, and ends the stream without a response or a status.
    EndAbruptly,
    /// Waits until the client resets the stream.
    Hang,
    /// Like `Execute`, but all responses name a proxy.
    BehindProxy,
}

#[derive(Default)]
struct StreamCounters {
    streamed_calls: AtomicU32,
    resets: AtomicU32,
}

struct ScriptedServer {
    test_server: TestServer,
    counters: Arc<StreamCounters>,
}

impl ScriptedServer {
    fn start(behavior: ServerBehavior) -> Self {
        let db = Db::open(":memory:").unwrap();
        db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
        let counts = Arc::new(StreamCounters::default());
        let handler_counts = counts.clone();
        let layer =
            from_fn(move |request, next| respond(behavior, handler_counts.clone(), request, next));
        let server =
            TestServer::start_grpc_at(db, ports::ANY_PORT_ADDRESS, |routes| routes.layer(layer));
        ScriptedServer { test_server: server, counters: counts }
    }

    fn streamed_calls(&self) -> u32 {
        self.counters.streamed_calls.load(Ordering::SeqCst)
    }
}

async fn respond(
    behavior: ServerBehavior,
    counters: Arc<StreamCounters>,
    request: Request,
    next: Next,
) -> Response<Body> {
    if request.headers().get(&CALL_STREAM_HEADER) != Some(&OPEN_HEADER_VALUE) {
        let mut response = next.run(request).await;
        response.headers_mut().insert(&CALL_STREAM_HEADER, OFFER_HEADER_VALUE.clone());
        if behavior == ServerBehavior::BehindProxy {
            response.headers_mut().insert("server", HeaderValue::from_static("nginx"));
        }
        return response;
    }
    let (mut head, body) = request.into_parts();
    head.headers.remove(&CALL_STREAM_HEADER);
    let (response_sender, response_receiver) = unbounded_channel();
    tokio::spawn(async move {
        let mut requests = MessageReader::new(body, REQUEST_BYTES_MAX);
        while let Ok(StreamItem::Message(message)) = requests.receive().await {
            counters.streamed_calls.fetch_add(1, Ordering::SeqCst);
            let execution = next.clone().run(Request::from_parts(head.clone(), message.into()));
            match behavior {
                ServerBehavior::Execute | ServerBehavior::BehindProxy => {
                    let response = encode_response(execution.await).await.unwrap();
                    response_sender.send(Frame::data(response)).unwrap();
                    continue;
                }
                ServerBehavior::EndCleanly => {
                    let mut trailers = HeaderMap::new();
                    trailers.insert("grpc-status", 0.into());
                    response_sender.send(Frame::trailers(trailers)).unwrap();
                }
                ServerBehavior::EndAbruptly => drop(execution.await),
                ServerBehavior::Hang => {
                    response_sender.closed().await;
                    counters.resets.fetch_add(1, Ordering::SeqCst);
                }
            }
            break;
        }
    });
    Response::builder()
        .header(&CALL_STREAM_HEADER, &OPEN_HEADER_VALUE)
        .body(Body::new(ChannelBody(response_receiver)))
        .unwrap()
}

#[test]
fn each_write_has_one_effect_however_its_stream_ends() {
    for behavior in
        [ServerBehavior::Execute, ServerBehavior::EndCleanly, ServerBehavior::EndAbruptly]
    {
        let server = ScriptedServer::start(behavior);
        let notes = Db::connect(&server.test_server.url).unwrap().collection("notes");
        let mut revision = 0;
        wait::until("several calls have used streams", || {
            revision += 1;
            assert_eq!(notes.put("note", doc! {}, None).unwrap().revision, revision);
            server.streamed_calls() >= 2
        });
    }
}

#[test]
fn a_call_of_a_transaction_is_sent_again_only_if_its_stream_has_ended_in_order() {
    for (behavior, expected) in [
        (ServerBehavior::EndCleanly, Ok(())),
        (ServerBehavior::EndAbruptly, Err(Code::Unavailable)),
    ] {
        let server = ScriptedServer::start(behavior);
        let client = Db::connect(&server.test_server.url).unwrap();
        let transaction = client.begin(tx_options_without_timeouts()).unwrap();
        let result = wait::until_some("a call has used a stream", || {
            let result = transaction.collection("notes").insert(doc! {});
            (server.streamed_calls() > 0).then_some(result)
        });
        assert_eq!(result.map(drop).map_err(|error| error.code()), expected);
    }
}

#[test]
fn errors_and_large_documents_pass_while_a_stream_is_open() {
    let server = ScriptedServer::start(ServerBehavior::Execute);
    let notes = Db::connect(&server.test_server.url).unwrap().collection("notes");
    notes.insert(("note", doc! {})).unwrap();
    wait::until("an insert has used a stream", || {
        assert_eq!(notes.insert(("note", doc! {})).unwrap_err().code(), Code::DuplicateKey);
        server.streamed_calls() == 1
    });

    let large = doc! { "text": "x".repeat(2 * REQUEST_BYTES_MAX) };
    notes.insert(("large", large.clone())).unwrap();
    assert_eq!(server.streamed_calls(), 1);
    wait::until("a read has used a stream", || {
        assert_eq!(notes.get("large").unwrap().unwrap().document, large);
        server.streamed_calls() == 2
    });
}

#[test]
fn a_call_that_waits_in_a_stream_delays_no_other_and_can_be_cancelled() {
    let server = ScriptedServer::start(ServerBehavior::Hang);
    let notes = super::connect_with_timeout(&server.test_server.url, UNREACHABLE_TIMEOUT_MS.into())
        .collection("notes");
    let mut calls = Vec::new();
    wait::until("a call waits in a stream", || {
        let notes = notes.clone();
        let key = calls.len().to_string();
        // The executor runs the call on one of its threads. Dropping the returned future cancels the call.
        calls.push(CallExecutor::shared().run(move || notes.put(&key, doc! {}, None)));
        server.streamed_calls() > 0
    });
    notes.put("other", doc! {}, None).unwrap();
    drop(calls);
    wait::until("the stream is reset", || server.counters.resets.load(Ordering::SeqCst) > 0);
}

#[test]
fn a_proxy_sees_each_call() {
    let server = ScriptedServer::start(ServerBehavior::BehindProxy);
    let notes = Db::connect(&server.test_server.url).unwrap().collection("notes");
    (0..100).for_each(|_| assert_eq!(notes.get("missing").unwrap(), None));
    assert_eq!(server.streamed_calls(), 0);
}

/// A request of the scripted client that opens a stream.
struct ScriptedStream {
    requests: UnboundedSender<Frame<Bytes>>,
    headers: HeaderMap,
    responses: MessageReader<Incoming>,
}

impl ScriptedStream {
    async fn open(server: &TestServer, method: &str, headers: &[(&str, &str)]) -> Self {
        let socket = TokioIo::new(TcpStream::connect(server.address).await.unwrap());
        let (mut client, connection) =
            http2::handshake(TokioExecutor::new(), socket).await.unwrap();
        tokio::spawn(connection);
        let mut request = Request::post(format!("{}/blockdb.v1.BlockDB/{method}", server.url))
            .header("content-type", "application/grpc")
            .header(&CALL_STREAM_HEADER, &OPEN_HEADER_VALUE);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (requests, frames) = unbounded_channel();
        let response =
            client.send_request(request.body(ChannelBody(frames)).unwrap()).await.unwrap();
        let (head, body) = response.into_parts();
        let responses = MessageReader::new(body, usize::MAX);
        ScriptedStream { requests, headers: head.headers, responses }
    }

    /// Sends `bytes` in frames of three bytes, and returns what the server sends next.
    async fn exchange(&mut self, bytes: &[u8]) -> StreamItem {
        for chunk in bytes.chunks(3) {
            // The response shows whether the stream has ended.
            let _ = self.requests.send(Frame::data(Bytes::copy_from_slice(chunk)));
        }
        self.responses.receive().await.unwrap()
    }

    /// Returns the gRPC status of a read in `collection`, or `None` if the stream has ended.
    async fn status_of_get(&mut self, collection: &str) -> Option<tonic::Code> {
        let request =
            v1::GetRequest { collection: collection.into(), key: "k".into(), ..Default::default() };
        let mut message = vec![0, 0, 0, 0, request.encoded_len() as u8];
        request.encode(&mut message).unwrap();
        let StreamItem::Message(message) = self.exchange(&message).await else { return None };
        let response = CallResponse::decode(message.slice(5..)).unwrap();
        let mut headers = response.headers.iter().chain(&response.trailers);
        let status = headers.find(|header| header.name == "grpc-status").unwrap();
        Some(tonic::Code::from_bytes(&status.value))
    }
}

#[test]
fn a_stream_outlasts_failed_calls_and_ends_by_itself() {
    let server = TestServer::start_with_new_db(|_| {});
    server.db.create_collection("notes", Default::default()).unwrap();
    let mut stream = wait::until_some("one stream has carried both calls", || {
        server.block_on(async {
            let mut stream = ScriptedStream::open(&server, "Get", &[]).await;
            assert_eq!(stream.status_of_get("missing").await?, tonic::Code::NotFound);
            assert_eq!(stream.status_of_get("notes").await?, tonic::Code::Ok);
            Some(stream)
        })
    });
    let end = server.block_on(stream.exchange(&[]));
    assert!(matches!(&end, StreamItem::End(trailers) if trailers["grpc-status"] == "0"), "{end:?}");
}

#[test]
fn a_stream_gives_no_rights_and_holds_no_large_message() {
    let server = TestServer::start_with_new_db(|config| config.auth.required = true);
    let open = || server.block_on(ScriptedStream::open(&server, "Get", &[]));
    let status = wait::until_some("a stream has carried the call", || {
        server.block_on(open().status_of_get("notes"))
    });
    assert_eq!(status, tonic::Code::Unauthenticated);
    wait::until("the server refuses the length of a message", || {
        let end = server.block_on(open().exchange(&[0, 255, 255, 255, 255]));
        matches!(end, StreamItem::End(trailers) if trailers["grpc-status"] == "3")
    });
}

#[test]
fn long_calls_and_forwarded_ones_get_no_stream() {
    let server = TestServer::start_with_new_db(|_| {});
    for (method, header) in
        [("Scan", "user-agent"), ("Get", "x-forwarded-for"), ("Get", "blockdb-forwarded")]
    {
        let stream = server.block_on(ScriptedStream::open(&server, method, &[(header, "::1")]));
        assert_eq!(stream.headers["grpc-status"], "12", "{method} with {header}");
    }
}
