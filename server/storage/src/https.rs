//! The client for HTTP and HTTPS with which BlockDB reaches others: buckets, web servers, witnesses, time-stamping
//! authorities and webhooks. It trusts the certificate authorities of this machine, or those in the file that
//! `SSL_CERT_FILE` names. It uses no proxy, and follows no redirect.

use std::error::Error as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use blockdb::{Error, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
pub use hyper::Uri;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::client::HttpRequestBody;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;

/// An unused connection is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A pool of connections.
#[derive(Clone, Debug)]
pub(crate) struct HttpsPool {
    pub pool: legacy::Client<HttpsConnector<HttpConnector>, HttpRequestBody>,
    /// The problem with the certificate authorities, if there is one. It is not an error yet, because `http://` needs
    /// no authority, and those that were read may be enough.
    root_certificates_problem: Option<Arc<str>>,
}

impl HttpsPool {
    /// The end of a message about a connection to `url` that has failed. It is empty if the authorities cannot be the
    /// cause.
    pub fn root_certificates_hint(&self, url: &Uri) -> String {
        let problem =
            self.root_certificates_problem.as_ref().filter(|_| url.scheme_str() == Some("https"));
        problem.map(|problem| format!("; {problem}")).unwrap_or_default()
    }
}

/// Reads the trusted certificate authorities. Also returns a sentence if some cannot be read, or if there are none.
fn load_root_certificates() -> (RootCertStore, Option<String>) {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(found.certs);
    let problem = match found.errors.first() {
        Some(error) => format!("certificate authorities cannot be read: {error}"),
        None if roots.is_empty() => "no certificate authority was found".to_owned(),
        None => return (roots, None),
    };
    let advice = match std::env::var_os("SSL_CERT_FILE") {
        Some(path) => {
            format!("SSL_CERT_FILE is {path:?}, and must name a PEM file with certificates")
        }
        None => "install them, or set SSL_CERT_FILE to a PEM file with certificates".to_owned(),
    };
    (roots, Some(format!("{problem}; {advice}")))
}

/// Adds the certificate authorities in the PEM file `path` to `roots`.
fn add_authorities(roots: &mut RootCertStore, path: &Path) -> Result<()> {
    let unreadable_error = |reason: &dyn std::fmt::Display| {
        let path = path.display();
        Error::invalid(format!("the certificate authorities in {path} cannot be read: {reason}"))
    };
    let found =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match roots.add_parsable_certificates(found.map_err(|error| unreadable_error(&error))?) {
        (0, _) => Err(unreadable_error(&"the file has no certificate in the PEM format")),
        _ => Ok(()),
    }
}

/// Creates a pool that waits `timeout` for a new connection. It also trusts the authorities in the file `ca_file`.
pub(crate) fn new_pool(timeout: Duration, ca_file: Option<&Path>) -> Result<HttpsPool> {
    let (mut roots, roots_problem) = load_root_certificates();
    ca_file.iter().try_for_each(|path| add_authorities(&mut roots, path))?;
    let roots_problem = roots_problem.filter(|_| ca_file.is_none());
    let tls = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::invalid(format!("TLS is not usable: {error}")))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(timeout));
    let https = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .wrap_connector(tcp);
    let mut builder = legacy::Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
    Ok(HttpsPool {
        pool: builder.build(https),
        root_certificates_problem: roots_problem.map(Arc::from),
    })
}

/// The cryptography of TLS, for this client and for the server.
#[allow(
    deprecated,
    reason = "the other provider has post-quantum key exchange, but it needs CMake and minutes to build"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Parses a URL with the scheme `http` or `https` and a host. Returns `None` for any other text. The caller's error
/// should not repeat the text, because it may contain a password.
pub fn parse_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let has_host = url.host().is_some_and(|host| !host.is_empty());
    (matches!(url.scheme_str(), Some("http" | "https")) && has_host).then_some(url)
}

/// The end of a message about a connection that has failed. It is empty unless the environment names a proxy.
pub(crate) fn proxy_hint() -> String {
    let mut names = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"].into_iter();
    let proxy_variable =
        names.find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    proxy_variable
        .map(|name| {
            format!("; {name} is set, but BlockDB uses no proxy and needs a direct connection")
        })
        .unwrap_or_default()
}

/// The response to a POST request.
#[derive(Debug)]
pub struct PostResponse {
    /// Its status code.
    pub status: u16,
    /// Its header fields.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
}

/// Sends short messages with the method POST. Clones share their connections.
#[derive(Clone, Debug)]
pub struct PostClient {
    client: HttpsPool,
    timeout: Duration,
    authorization: Option<HeaderValue>,
}

impl PostClient {
    /// A client that waits `timeout` for each response.
    pub fn new(timeout: Duration) -> Result<Self> {
        PostClient::trusting(timeout, None)
    }

    /// Like [`PostClient::new`], but it also trusts the certificate authorities in the PEM file `ca_file`.
    pub fn trusting(timeout: Duration, ca_file: Option<&Path>) -> Result<Self> {
        Ok(PostClient { client: new_pool(timeout, ca_file)?, timeout, authorization: None })
    }

    /// A client that sends this header `Authorization` with each request.
    pub fn with_authorization(self, authorization: Option<HeaderValue>) -> Self {
        PostClient { authorization, ..self }
    }

    /// Sends a body of the given type. Returns the status and the body of the response, or why there is none. The
    /// reason does not contain the URL, which can be secret. If `response_bytes_max` is 0, the body of the response is
    /// not read.
    pub async fn post(
        &self,
        url: &Uri,
        content_type: &'static str,
        body: Bytes,
        response_bytes_max: usize,
    ) -> Result<(u16, Bytes), String> {
        let headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        let response = self.send(url, headers, body, response_bytes_max).await?;
        Ok((response.status, response.body))
    }

    /// Like [`PostClient::post`], with any headers in the request, and with those of the response.
    pub async fn send(
        &self,
        url: &Uri,
        headers: HeaderMap,
        body: Bytes,
        response_bytes_max: usize,
    ) -> Result<PostResponse, String> {
        let mut request = Request::post(url.clone())
            .body(HttpRequestBody::from(body))
            .map_err(|error| error.to_string())?;
        *request.headers_mut() = headers;
        let product = HeaderValue::from_static(concat!("blockdb/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().entry(USER_AGENT).or_insert(product);
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        let exchange = async {
            let response = self.client.pool.request(request).await.map_err(|error| {
                let causes = std::iter::successors(error.source(), |&cause| cause.source());
                let cause: String = causes.map(|cause| format!(": {cause}")).collect();
                format!("{error}{cause}{}{}", self.client.root_certificates_hint(url), proxy_hint())
            })?;
            let (head, body) = response.into_parts();
            let with_body =
                |body| PostResponse { status: head.status.as_u16(), headers: head.headers, body };
            if response_bytes_max == 0 {
                return Ok(with_body(Bytes::new()));
            }
            let body = Limited::new(body, response_bytes_max).collect().await;
            let body = body.map_err(|error| format!("the response is incomplete: {error}"))?;
            Ok(with_body(body.to_bytes()))
        };
        match timeout(self.timeout, exchange).await {
            Ok(result) => result,
            Err(_) => {
                Err(format!("no response within {} ms{}", self.timeout.as_millis(), proxy_hint()))
            }
        }
    }
}

#[cfg(test)]
mod tests;
