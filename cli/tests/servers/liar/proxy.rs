//! A proxy for gRPC on a loopback address, between the auditor and two servers of the test.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use memchr::memmem;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

/// How a server supports its lie. With each behavior but the first, a verification on the server gets the
/// report of the genuine database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyBehavior {
    PassThrough,
    ReportsClean,
    /// Checkpoints, lists and consistency proofs are those of the genuine database.
    ReplaysCheckpoints,
    /// Proofs do not begin at the auditor's checkpoint.
    IgnoresCheckpoint,
    /// Each first text in a request is replaced by the second one, which has the same length.
    SwapsTexts(Vec<(String, String)>),
}

impl ProxyBehavior {
    /// Changes a request. Returns whether the genuine database answers it.
    fn rewrite_and_route(&self, method: &str, body: &mut [u8]) -> bool {
        if let ProxyBehavior::SwapsTexts(pairs) = self {
            for (from, to) in pairs {
                for offset in memmem::find_iter(body, from).collect::<Vec<_>>() {
                    body[offset..offset + from.len()].copy_from_slice(to.as_bytes());
                }
            }
        }
        let is_call = |name: &str, operation: &str| {
            method == name
                || method == "Perform" && memmem::find(body, operation.as_bytes()).is_some()
        };
        let is_replayed = is_call("Checkpoint", "collection.checkpoint")
            || is_call("Consistency", "collection.consistency")
            || is_call("ListCollections", "database.collections");
        *self != ProxyBehavior::PassThrough && is_call("Verify", "database.verify")
            || *self == ProxyBehavior::ReplaysCheckpoints && is_replayed
    }
}

/// It ends when this value is dropped.
pub struct Proxy {
    pub url: String,
    _runtime: Runtime,
}

impl Proxy {
    pub fn start(forged_url: &str, genuine_url: &str, behavior: ProxyBehavior) -> Proxy {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routing = Arc::new((forged_url.to_owned(), genuine_url.to_owned(), behavior));
        let mut connector = hyper_util::client::legacy::connect::HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
        let forward = move |request: Request<Incoming>| {
            let routing = routing.clone();
            let client = client.clone();
            async move {
                let (forged_url, genuine_url, behavior) = &*routing;
                let (mut head, body) = request.into_parts();
                let mut body = body.collect().await?.to_bytes().to_vec();
                let path = head.uri.path();
                let should_use_genuine_server =
                    behavior.rewrite_and_route(path.rsplit('/').next().unwrap(), &mut body);
                head.uri = format!(
                    "{}{path}",
                    if should_use_genuine_server { genuine_url } else { forged_url }
                )
                .parse()?;
                let response =
                    client.request(Request::from_parts(head, Full::new(Bytes::from(body)))).await?;
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(response)
            }
        };
        runtime.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                stream.set_nodelay(true).unwrap();
                let server = http2::Builder::new(TokioExecutor::new());
                tokio::spawn(
                    server.serve_connection(TokioIo::new(stream), service_fn(forward.clone())),
                );
            }
        });
        Proxy { url, _runtime: runtime }
    }
}
