//! An S3-compatible server, and a proxy that lets its requests fail. The server is moto, which
//! `cargo xtask test --only storage` installs.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    dead_code,
    reason = "a part of tests, which use real processes; not each uses all of it"
)]

use std::future::pending;
use std::io::{BufRead, BufReader, Error, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use blockdb_storage::ObjectStoreOptions;
use blockdb_test_support::wait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, server};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::task::{spawn_blocking, yield_now};

const SETUP_HINT: &str = "run `cargo xtask test --only storage`, which sets BLOCKDB_MOTO_PYTHON";

/// A running server. It ends with its standard input, also if this process is killed.
pub struct Moto {
    process: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    /// How to reach the server.
    pub options: ObjectStoreOptions,
}

impl Moto {
    pub fn start() -> Self {
        let python = std::env::var("BLOCKDB_MOTO_PYTHON").expect(SETUP_HINT);
        let mut process = Command::new(python)
            .args(["-c", include_str!("serve.py")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let input = process.stdin.take();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        let [url, key, secret] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("moto does not start: {line:?}")
        };
        let options = ObjectStoreOptions {
            endpoint: Some(url.to_owned()),
            region: Some("us-east-1".to_owned()),
            access_key_id: Some(key.to_owned()),
            secret_access_key: Some(secret.to_owned()),
            ..ObjectStoreOptions::default()
        };
        Moto { process, input, output, options }
    }

    /// How an object is retained: the mode and the time.
    pub fn retention(&mut self, bucket: &str, key: &str) -> String {
        self.send_command(&format!("retention {bucket} {key}"))
    }

    /// The key of each version that begins with `prefix`.
    #[allow(dead_code, reason = "not each test program needs it")]
    pub fn versions(&mut self, bucket: &str, prefix: &str) -> Vec<String> {
        let line = self.send_command(&format!("versions {bucket} {prefix}"));
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// Sets the versioning of a bucket to `Enabled` or `Suspended`.
    pub fn set_versioning(&mut self, bucket: &str, status: &str) {
        assert_eq!(self.send_command(&format!("versioning {bucket} {status}")), "\n");
    }

    fn send_command(&mut self, command: &str) -> String {
        writeln!(self.input.as_mut().unwrap(), "{command}").unwrap();
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        drop(self.input.take());
        self.process.wait().unwrap();
    }
}

/// What happens to one request.
#[derive(Clone, Debug)]
pub enum ProxyFault {
    /// The connection is closed before the server gets the request.
    RequestLost,
    /// The server gets the request, but its response is lost.
    ResponseLost,
    /// The connection is closed in the middle of the response, or before an empty one.
    PartialResponse,
    Status(u16),
    /// The client gets the response of Amazon for a bucket in this other region.
    OtherRegion(&'static str),
    /// The server does not get the request, and the client gets this status and content.
    FakeResponse(u16, String),
    /// The response arrives later by this time.
    Delayed(Duration),
    /// The client gets no response. The receiver is notified when the server has carried out the request, or at once
    /// if it never gets it.
    NeverAnswered {
        is_forwarded: bool,
        notify_tx: Sender<()>,
    },
}

/// Starts a proxy for `target` on a loopback port. `choose_fault` returns the fault of each request. Requests keep their
/// `Host`, which is signed.
pub async fn start_proxy(
    target: &str,
    choose_fault: impl Fn(&Request<Incoming>) -> Option<ProxyFault> + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let choose_fault = Arc::new(choose_fault);
    let target = target.to_owned();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let choose_fault = choose_fault.clone();
            let target = target.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let fault = choose_fault(&request);
                let target = target.clone();
                async move { handle_request(request, fault, &target).await }
            });
            let connection =
                server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            // It ends with an error whenever a response is lost.
            tokio::spawn(async move { drop(connection.await) });
        }
    });
    address
}

type ResponseBody = UnsyncBoxBody<Bytes, Error>;

/// An error closes the connection without a response.
async fn handle_request(
    request: Request<Incoming>,
    fault: Option<ProxyFault>,
    target: &str,
) -> Result<Response<ResponseBody>, Error> {
    let (mut head, body) = request.into_parts();
    let body = body.collect().await.map_err(Error::other)?.to_bytes();
    match &fault {
        Some(ProxyFault::RequestLost) => return Err(Error::other("lost")),
        Some(ProxyFault::Status(status)) => {
            let mut response = Response::new(full_body(Bytes::new()));
            *response.status_mut() = StatusCode::from_u16(*status).unwrap();
            return Ok(response);
        }
        Some(ProxyFault::OtherRegion(region)) => {
            let response = Response::builder().status(301).header("x-amz-bucket-region", *region);
            return Ok(response.body(full_body(Bytes::new())).unwrap());
        }
        Some(ProxyFault::FakeResponse(status, content)) => {
            let response = Response::builder().status(*status).header("etag", "\"1\"");
            return Ok(response.body(full_body(content.clone().into())).unwrap());
        }
        Some(ProxyFault::NeverAnswered { is_forwarded: false, notify_tx }) => {
            notify_tx.send(()).unwrap();
            return pending().await;
        }
        _ => {}
    }
    head.uri = format!("{target}{}", head.uri).parse().unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
    let response = client.request(Request::from_parts(head, Full::new(body))).await;
    let (head, body) = response.map_err(Error::other)?.into_parts();
    let body = body.collect().await.map_err(Error::other)?.to_bytes();
    match fault {
        Some(ProxyFault::PartialResponse) if !body.is_empty() => {
            return Ok(Response::from_parts(head, truncated_body(&body)));
        }
        Some(ProxyFault::ResponseLost | ProxyFault::PartialResponse) => {
            return Err(Error::other("lost"));
        }
        // The delay is the fault.
        Some(ProxyFault::Delayed(time)) => {
            spawn_blocking(move || wait::let_time_pass(time)).await?
        }
        Some(ProxyFault::NeverAnswered { notify_tx, .. }) => {
            notify_tx.send(()).unwrap();
            return pending().await;
        }
        _ => {}
    }
    Ok(Response::from_parts(head, full_body(body)))
}

fn full_body(content: Bytes) -> ResponseBody {
    Full::new(content).map_err(|never| match never {}).boxed_unsync()
}

/// The first half of a content, and then an error.
fn truncated_body(content: &Bytes) -> ResponseBody {
    let first = content.slice(..content.len() / 2);
    let first = stream::once(async move { Ok(Frame::data(first)) });
    let rest = stream::once(async {
        // The first half is sent before the error closes the connection.
        yield_now().await;
        Err(Error::other("lost"))
    });
    StreamBody::new(first.chain(rest)).boxed_unsync()
}
