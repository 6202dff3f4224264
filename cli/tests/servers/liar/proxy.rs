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

/// How a server supports its lie. In each manner but the first, a verification on the server gets the report of the genuine database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Manner {
    Plain,
    SaysClean,
    /// Checkpoints, lists and consistency proofs are those of the genuine database.
    ReplaysCheckpoints,
    /// Proofs do not begin at the auditor's checkpoint.
    IgnoresCheckpoint,
    /// Each first text in a request is replaced by the second one, which has the same length.
    Swaps(Vec<(String, String)>),
}

impl Manner {
    /// Changes a request. Returns whether the genuine database answers it.
    fn apply(&self, method: &str, body: &mut [u8]) -> bool {
        if let Manner::Swaps(pairs) = self {
            for (from, to) in pairs {
                for at in memmem::find_iter(body, from).collect::<Vec<_>>() {
                    body[at..at + from.len()].copy_from_slice(to.as_bytes());
                }
            }
        }
        let is = |name: &str, operation: &str| {
            method == name
                || method == "Perform" && memmem::find(body, operation.as_bytes()).is_some()
        };
        let is_replayed = is("Checkpoint", "collection.checkpoint")
            || is("Consistency", "collection.consistency")
            || is("ListCollections", "database.collections");
        *self != Manner::Plain && is("Verify", "database.verify")
            || *self == Manner::ReplaysCheckpoints && is_replayed
    }
}

/// It ends when this value is dropped.
pub struct Proxy {
    pub url: String,
    _runtime: Runtime,
}

impl Proxy {
    pub fn start(forged: &str, genuine: &str, manner: Manner) -> Proxy {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let plan = Arc::new((forged.to_owned(), genuine.to_owned(), manner));
        let mut connector = hyper_util::client::legacy::connect::HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
        let forward = move |request: Request<Incoming>| {
            let plan = plan.clone();
            let client = client.clone();
            async move {
                let (forged, genuine, manner) = &*plan;
                let (mut head, body) = request.into_parts();
                let mut body = body.collect().await?.to_bytes().to_vec();
                let path = head.uri.path();
                let is_genuine = manner.apply(path.rsplit('/').next().unwrap(), &mut body);
                head.uri =
                    format!("{}{path}", if is_genuine { genuine } else { forged }).parse()?;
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
