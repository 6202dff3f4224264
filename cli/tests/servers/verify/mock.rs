//! A mock on loopback that answers "clean" to each request for a verification, and passes all other calls to a real server.

#![allow(clippy::unwrap_used, reason = "a part of tests")]

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::runtime::Runtime;

const CLEAN_REPORT: &str =
    r#"{"collections":[],"faults":[],"not_checked":[],"seconds":0,"records_per_second":0}"#;

pub struct AlwaysCleanProxy {
    pub url: String,
    /// How often it has answered "clean".
    pub clean_response_count: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl AlwaysCleanProxy {
    pub fn in_front_of(upstream_url: &str) -> AlwaysCleanProxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let runtime = Runtime::new().unwrap();
        let clean_response_count = Arc::new(AtomicUsize::new(0));
        let upstream_url = upstream_url.to_owned();
        let counter = clean_response_count.clone();
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let upstream_url = upstream_url.clone();
            let counter = counter.clone();
            let client = client.clone();
            async move {
                let (mut parts, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                if memchr::memmem::find(&body, b"database.verify").is_none() {
                    parts.uri = format!("{upstream_url}{}", parts.uri.path()).parse().unwrap();
                    let response =
                        client.request(Request::from_parts(parts, Full::new(body))).await;
                    return response.map(|it| it.map(BodyExt::boxed));
                }
                counter.fetch_add(1, Ordering::Relaxed);
                // One message of gRPC, whose field 3 is the answer.
                let length = CLEAN_REPORT.len() as u8;
                let message =
                    [&[0, 0, 0, 0, length + 2, 0x1a, length][..], CLEAN_REPORT.as_bytes()].concat();
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                let body = Full::new(Bytes::from(message))
                    .map_err(|never| -> hyper::Error { match never {} });
                let body = body.with_trailers(std::future::ready(Some(Ok(trailers)))).boxed();
                Ok(Response::builder()
                    .header("content-type", "application/grpc")
                    .body(body)
                    .unwrap())
            }
        });
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(http.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        AlwaysCleanProxy { url, clean_response_count, _runtime: runtime }
    }
}
