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

const CLEAN: &str =
    r#"{"collections":[],"faults":[],"not_checked":[],"seconds":0,"records_per_second":0}"#;

pub struct Mock {
    pub url: String,
    /// How often it has answered "clean".
    pub answers: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl Mock {
    pub fn before(real: &str) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let runtime = Runtime::new().unwrap();
        let answers = Arc::new(AtomicUsize::new(0));
        let real = real.to_owned();
        let counted = answers.clone();
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let real = real.clone();
            let counted = counted.clone();
            let client = client.clone();
            async move {
                let (mut head, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                if memchr::memmem::find(&body, b"database.verify").is_none() {
                    head.uri = format!("{real}{}", head.uri.path()).parse().unwrap();
                    let response = client.request(Request::from_parts(head, Full::new(body))).await;
                    return response.map(|it| it.map(BodyExt::boxed));
                }
                counted.fetch_add(1, Ordering::Relaxed);
                // One message of gRPC, whose field 3 is the answer.
                let length = CLEAN.len() as u8;
                let message =
                    [&[0, 0, 0, 0, length + 2, 0x1a, length][..], CLEAN.as_bytes()].concat();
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
        Mock { url, answers, _runtime: runtime }
    }
}
