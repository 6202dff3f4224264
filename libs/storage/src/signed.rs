//! Signs and sends the requests to a bucket that object_store lacks: those for versions, and a copy from another
//! bucket.

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::sleep;
use url::Url;

use crate::service;

/// The pause before the first retry of a request. Each further one is twice as long.
const PAUSE: Duration = Duration::from_millis(200);
/// The characters that a signature needs encoded in a path
/// (<https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>).
const ENCODED: &AsciiSet =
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
pub enum Copied {
    Done,
    /// The service has changed nothing.
    Refused,
    /// The service does not know copies, and has stored the empty content of the request.
    Empty,
}

impl SignedClient {
    /// The path of an object below the endpoint; that of the bucket for `None`.
    fn path(&self, key: Option<&str>) -> String {
        match key {
            Some(key) => format!("/{}/{}", self.bucket, utf8_percent_encode(key, ENCODED)),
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
    pub async fn copy(&self, source: &SignedClient, from: &str, to: &str) -> Result<Copied> {
        if source.endpoint != self.endpoint {
            return Ok(Copied::Refused);
        }
        let from = source.path(Some(from));
        let headers = [("x-amz-copy-source", &*from), ("content-length", "0")];
        let (status, body) = match self.send(Method::PUT, &self.url(Some(to)), &headers, "").await {
            Err(error) if error.code() == Code::PermissionDenied => return Ok(Copied::Refused),
            answer => answer?,
        };
        let text = String::from_utf8_lossy(&body);
        match status.is_success() {
            true if text.contains("<CopyObjectResult") => Ok(Copied::Done),
            true => Ok(Copied::Empty),
            false if text.starts_with("NoSuchKey") => Err(refusal(Code::NotFound, status, &body)),
            false => Ok(Copied::Refused),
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
        let mut pause = PAUSE;
        for _ in 0..self.retries {
            match self.send_once(&method, url, headers, advice).await {
                Err(error) if error.code() == Code::Unavailable => sleep(pause).await,
                answer => return answer,
            }
            pause *= 2;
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
        let credentials = credentials.map_err(|failure| coded(&failure))?;
        let request = Request::builder().method(method).uri(url.as_str());
        let request = headers.iter().fold(request, |request, it| request.header(it.0, it.1));
        let mut request = request.body(HttpRequestBody::empty()).map_err(|error| failed(&error))?;
        let authorizer = AwsAuthorizer::new(&credentials, "s3", &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|error| failed(&error))?;
        let response = self.client.execute(request).await;
        let response = response.map_err(|failure| match service::lacks_permission(&failure) {
            true => coded(&failure).note(advice),
            false => coded(&failure),
        })?;
        let status = response.status();
        let body = response.into_body().bytes().await;
        let body = body.map_err(|failure| coded(&failure))?;
        if matches!(status.as_u16(), 408 | 429 | 500 | 502..) {
            return Err(refusal(Code::Unavailable, status, &body));
        }
        // S3 sends the status before it copies, so a later failure has the status 200.
        let text = String::from_utf8_lossy(if method == Method::PUT { &body[..] } else { &[] });
        if text.contains("<Error>") || text.contains("<Error ") {
            return Err(refusal(Code::Unavailable, status, service::message(&text).as_bytes()));
        }
        Ok((status, body))
    }
}

/// The error for a response that reports a failure.
pub fn refusal(code: Code, status: StatusCode, body: &[u8]) -> Error {
    let why = String::from_utf8_lossy(body);
    Error::new(code, format!("the response has the status {status}: {why}"))
}

pub fn failed(why: &dyn fmt::Display) -> Error {
    Error::new(Code::Unavailable, why.to_string())
}

fn coded(failure: &(dyn StdError + 'static)) -> Error {
    Error::new(service::code_of(failure), service::cause(failure))
}
