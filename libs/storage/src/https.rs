//! Sends checkpoints to witnesses, and other messages, over HTTP.

use std::error::Error as _;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderValue, Request, Uri};
use blockdb::limits::NOTE_BYTES_MAX;
use blockdb::{Code, Error, Result, WitnessReply};
use blockdb_storage::proxy_remark;
use bytes::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::timeout;

use crate::tls;

/// An unused connection is closed after this time.
const IDLE: Duration = Duration::from_secs(90);

/// A client for several addresses. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Sender {
    client: Client<HttpsConnector<HttpConnector>, Body>,
    timeout: Duration,
    authorization: Option<HeaderValue>,
}

impl Sender {
    /// A client that waits `timeout` for each answer.
    pub fn new(timeout: Duration) -> Result<Self> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(timeout));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls::for_public_servers()?)
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE);
        Ok(Sender { client: builder.build(connector), timeout, authorization: None })
    }

    /// A client that sends this header `Authorization` with each request.
    pub fn with_authorization(self, authorization: Option<HeaderValue>) -> Self {
        Sender { authorization, ..self }
    }

    /// Sends a request, and returns the answer. `unavailable` if there is none in time.
    pub async fn post(&self, url: &Uri, body: String) -> Result<WitnessReply> {
        let answer = self.exchange(url, "text/plain; charset=utf-8", body.into(), NOTE_BYTES_MAX);
        let failed = |why: String| Error::new(Code::Unavailable, format!("{url}: {why}"));
        let (status, body) = answer.await.map_err(failed)?;
        Ok(WitnessReply { status, body: String::from_utf8_lossy(&body).into_owned() })
    }

    /// Sends a body of the given type. Returns the status and the body of the answer, or why there is none. The reason does
    /// not contain the URL, which can be secret. If `answer_bytes_max` is 0, the body of the answer is not read.
    pub async fn exchange(
        &self,
        url: &Uri,
        content_type: &'static str,
        body: Bytes,
        answer_bytes_max: usize,
    ) -> Result<(u16, Bytes), String> {
        let mut request = Request::post(url.clone())
            .header(CONTENT_TYPE, content_type)
            .body(Body::from(body))
            .map_err(|error| error.to_string())?;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        let exchange = async {
            let response = self.client.request(request).await.map_err(|error| {
                let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
                format!("{error}{cause}{}", proxy_remark())
            })?;
            let (status, body) = (response.status().as_u16(), Body::new(response.into_body()));
            if answer_bytes_max == 0 {
                return Ok((status, Bytes::new()));
            }
            let body = to_bytes(body, answer_bytes_max).await;
            Ok((status, body.map_err(|error| format!("the answer is incomplete: {error}"))?))
        };
        match timeout(self.timeout, exchange).await {
            Ok(answered) => answered,
            Err(_) => {
                Err(format!("no answer within {} ms{}", self.timeout.as_millis(), proxy_remark()))
            }
        }
    }
}
