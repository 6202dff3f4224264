//! Signs and sends the requests to a bucket that object_store lacks: those for versions, and a copy from another
//! bucket.

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use blockdb::unstable::system::Backoff;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::sleep;
use url::Url;

use crate::s3_transport;

/// The pauses before the retries of a request.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The characters that a signature needs encoded in a path
/// (<https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>).
const PATH_ENCODE_SET: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Sends requests without content to one bucket.
#[derive(Debug)]
pub struct SignedClient {
    pub client: HttpClient,
    /// The URL of the service.
    pub endpoint: Url,
    pub bucket: String,
    pub credentials: AwsCredentialProvider,
    pub region: String,
    /// Retries after an error of the connection or of the service.
    pub retries: usize,
}

/// The result of a request for a copy.
#[derive(Debug, PartialEq, Eq)]
pub enum CopyOutcome {
    Copied,
    /// The service has changed nothing.
    Refused,
    /// The service does not know copies, and has stored the empty content of the request.
    StoredEmptyObject,
}

impl SignedClient {
    /// The path of an object below the endpoint; that of the bucket for `None`.
    fn path(&self, key: Option<&str>) -> String {
        match key {
            Some(key) => format!("/{}/{}", self.bucket, utf8_percent_encode(key, PATH_ENCODE_SET)),
            None => format!("/{}", self.bucket),
        }
    }

    /// The URL of an object; that of the bucket for `None`.
    pub fn url(&self, key: Option<&str>) -> Url {
        let mut url = self.endpoint.clone();
        url.set_path(&format!("{}{}", self.endpoint.path().trim_end_matches('/'), self.path(key)));
        url
    }

    /// Copies the object `from` of `source` (<https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html>).
    pub async fn copy(&self, source: &SignedClient, from: &str, to: &str) -> Result<CopyOutcome> {
        if source.endpoint != self.endpoint {
            return Ok(CopyOutcome::Refused);
        }
        let from = source.path(Some(from));
        let headers = [("x-amz-copy-source", &*from), ("content-length", "0")];
        let (status, body) = match self.send(Method::PUT, &self.url(Some(to)), &headers, "").await {
            Err(error) if error.code() == Code::PermissionDenied => {
                return Ok(CopyOutcome::Refused);
            }
            response => response?,
        };
        let text = String::from_utf8_lossy(&body);
        match status.is_success() {
            true if text.contains("<CopyObjectResult") => Ok(CopyOutcome::Copied),
            true => Ok(CopyOutcome::StoredEmptyObject),
            false if text.starts_with("NoSuchKey") => {
                Err(status_error(Code::NotFound, status, &body))
            }
            false => Ok(CopyOutcome::Refused),
        }
    }

    /// Sends a request, and repeats it after failures of the connection or the service. `advice` is added to the error
    /// if a permission is missing.
    pub async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: &[(&str, &str)],
        advice: &str,
    ) -> Result<(StatusCode, Bytes)> {
        let mut pause = RETRY_BACKOFF.next_delay(None);
        for _ in 0..self.retries {
            match self.send_once(&method, url, headers, advice).await {
                Err(error) if error.code() == Code::Unavailable => sleep(pause).await,
                response => return response,
            }
            pause = RETRY_BACKOFF.next_delay(Some(pause));
        }
        self.send_once(&method, url, headers, advice).await
    }

    async fn send_once(
        &self,
        method: &Method,
        url: &Url,
        headers: &[(&str, &str)],
        advice: &str,
    ) -> Result<(StatusCode, Bytes)> {
        let credentials = self.credentials.get_credential().await;
        let credentials = credentials.map_err(|failure| transport_error(&failure))?;
        let request = Request::builder().method(method).uri(url.as_str());
        let request = headers.iter().fold(request, |request, it| request.header(it.0, it.1));
        let mut request =
            request.body(HttpRequestBody::empty()).map_err(|error| unavailable_error(&error))?;
        let authorizer = AwsAuthorizer::new(&credentials, "s3", &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|error| unavailable_error(&error))?;
        let response = self.client.execute(request).await;
        let response =
            response.map_err(|failure| match s3_transport::lacks_permission(&failure) {
                true => transport_error(&failure).note(advice),
                false => transport_error(&failure),
            })?;
        let status = response.status();
        let body = response.into_body().bytes().await;
        let body = body.map_err(|failure| transport_error(&failure))?;
        if matches!(status.as_u16(), 408 | 429 | 500 | 502..) {
            return Err(status_error(Code::Unavailable, status, &body));
        }
        // S3 sends the status before it copies, so a later failure has the status 200.
        let text = String::from_utf8_lossy(if method == Method::PUT { &body[..] } else { &[] });
        if text.contains("<Error>") || text.contains("<Error ") {
            return Err(status_error(
                Code::Unavailable,
                status,
                s3_transport::parse_error_xml(&text).as_bytes(),
            ));
        }
        Ok((status, body))
    }
}

/// The error for a response that reports a failure.
pub fn status_error(code: Code, status: StatusCode, body: &[u8]) -> Error {
    let detail = String::from_utf8_lossy(body);
    Error::new(code, format!("the response has the status {status}: {detail}"))
}

pub fn unavailable_error(detail: &dyn fmt::Display) -> Error {
    Error::new(Code::Unavailable, detail.to_string())
}

fn transport_error(failure: &(dyn StdError + 'static)) -> Error {
    Error::new(s3_transport::error_code_of(failure), s3_transport::root_cause_text(failure))
}
