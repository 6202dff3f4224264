//! Connects object_store to the client in `https.rs`. It limits the time of requests, adds object lock to them, and
//! removes credentials from the error messages of a service.

use std::error::Error as StdError;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use blockdb::unstable::text::unhex;
use blockdb::{Code, Result};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Method, Response, StatusCode};
use jiff::{SignedDuration, Timestamp};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use tokio::time::timeout;
use tower_http::timeout::TimeoutBody;

use crate::https::{self, HttpsPool, proxy_hint};
use crate::region::BucketRegion;

/// The slowest upload, in bytes per second. A request gets time for its content in addition to the time for the
/// response.
const UPLOAD_RATE_MIN: u64 = 64 << 10;
/// Maximum length read of an error message of the service.
const ERROR_BODY_BYTES_MAX: usize = 64 << 10;

static LOCK_MODE_HEADER: HeaderName = HeaderName::from_static("x-amz-object-lock-mode");
static RETAIN_UNTIL_HEADER: HeaderName =
    HeaderName::from_static("x-amz-object-lock-retain-until-date");
static CHECKSUM_HEADER: HeaderName = HeaderName::from_static("x-amz-checksum-sha256");
static CHECKSUM_ALGORITHM_HEADER: HeaderName =
    HeaderName::from_static("x-amz-sdk-checksum-algorithm");
static CONTENT_SHA256_HEADER: HeaderName = HeaderName::from_static("x-amz-content-sha256");

/// Gives object_store the client below.
#[derive(Debug)]
pub struct S3Connector(HttpClient);

impl HttpConnector for S3Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

impl S3Connector {
    /// A client that waits `timeout` for each response, and also trusts the file `ca_file`. Requests to a bucket need
    /// the `signer`.
    pub fn new(
        timeout: Duration,
        ca_file: Option<&Path>,
        signer: Option<RequestSigner>,
    ) -> Result<Self> {
        let service = S3Transport { client: https::new_pool(timeout, ca_file)?, timeout, signer };
        Ok(S3Connector(HttpClient::new(service)))
    }

    /// The client, for requests without object_store.
    pub fn client(&self) -> HttpClient {
        self.0.clone()
    }
}

#[derive(Debug)]
struct S3Transport {
    client: HttpsPool,
    timeout: Duration,
    signer: Option<RequestSigner>,
}

/// The response of a bucket that refuses the credentials, or this request with them. The request is not repeated.
#[derive(Debug)]
struct AccessDenial(String);

impl fmt::Display for AccessDenial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for AccessDenial {}

/// Whether a response is an [`AccessDenial`]. `message` is the result of [`parse_error_xml`]. S3 refuses
/// session tokens with the status 400.
fn is_denial(status: StatusCode, message: &str) -> bool {
    let code = message.split([':', ';']).next().unwrap_or_default();
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
        || matches!(code, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired")
}

/// The code for a failed request. Refused credentials are `permission_denied` too: a server passes this error to its
/// client, for which `unauthenticated` means that its own token is invalid.
pub fn error_code_of(error: &(dyn StdError + 'static)) -> Code {
    match root_cause(error).is::<AccessDenial>() {
        true => Code::PermissionDenied,
        false => Code::Unavailable,
    }
}

/// Whether the bucket has accepted the credentials, but does not allow them this request.
pub fn lacks_permission(error: &(dyn StdError + 'static)) -> bool {
    root_cause(error)
        .downcast_ref::<AccessDenial>()
        .is_some_and(|denial| denial.0.contains("AccessDenied"))
}

/// The error for a role whose credentials cannot be fetched.
pub fn role_credentials_error(role: &str, error: &object_store::Error) -> object_store::Error {
    let cause_text = format!("no credentials from {role}: {}", root_cause_text(error));
    // The type that has the status is private. STS refuses a token with 400, and a machine without a role responds
    // with 404.
    let is_refused =
        [400, 401, 403, 404].iter().any(|it| cause_text.contains(&format!("code: {it} ")));
    let source: Box<dyn StdError + Send + Sync> = if is_refused {
        Box::new(AccessDenial(cause_text))
    } else {
        Box::new(io::Error::other(cause_text))
    };
    object_store::Error::Generic { store: "S3", source }
}

/// A failure after which object_store repeats the request. Each request of this crate can be repeated.
fn retryable_error(detail: String) -> HttpError {
    HttpError::new(HttpErrorKind::Request, io::Error::other(detail))
}

fn connection_error(detail: String) -> HttpError {
    retryable_error(detail + &proxy_hint())
}

fn incomplete_response_error(error: &(dyn StdError + 'static)) -> HttpError {
    retryable_error(format!("incomplete response: {}", root_cause_text(error)))
}

/// The text of the innermost cause. The outer ones repeat it, with details of the program.
pub fn root_cause_text(error: &(dyn StdError + 'static)) -> String {
    root_cause(error).to_string()
}

fn root_cause<'e>(error: &'e (dyn StdError + 'static)) -> &'e (dyn StdError + 'static) {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause
}

#[async_trait]
impl HttpService for S3Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_object_read = reads_object(&request);
        let response = match &self.signer {
            Some(signer) => self.send_signed(signer, request).await?,
            None => self.send(request).await?,
        };
        if response.status().is_client_error() || response.status().is_server_error() {
            return self.redact_error(response).await;
        }
        let (head, body) = response.into_parts();
        let body = TimeoutBody::new(self.timeout, body);
        if is_object_read {
            let body =
                HttpResponseBody::new(body.map_err(|error| incomplete_response_error(&*error)));
            return Ok(HttpResponse::from_parts(head, body));
        }
        // object_store continues an object that breaks off, but it does not repeat a request whose other response
        // breaks off.
        match body.collect().await {
            Ok(content) => Ok(HttpResponse::from_parts(head, content.to_bytes().into())),
            Err(error) => Err(incomplete_response_error(&*error)),
        }
    }
}

impl S3Transport {
    /// Sends a request to a bucket, and once more if the service names another region.
    async fn send_signed(
        &self,
        signer: &RequestSigner,
        mut request: HttpRequest,
    ) -> Result<Response<Incoming>, HttpError> {
        let request_region = signer.region.current();
        let mut first_request = request.clone();
        signer.amend_and_sign(&mut first_request, &request_region).await?;
        let response = self.send(first_request).await?;
        let Some(response_region) = signer.region.follow_redirect(&request_region, &response)
        else {
            return Ok(response);
        };
        signer.amend_and_sign(&mut request, &response_region).await?;
        self.send(request).await
    }

    async fn send(&self, request: HttpRequest) -> Result<Response<Incoming>, HttpError> {
        let upload_seconds = request.body().content_length() as u64 / UPLOAD_RATE_MIN;
        let request_timeout = self.timeout + Duration::from_secs(upload_seconds);
        let hint = self.client.root_certificates_hint(request.uri());
        let cause_text = match timeout(request_timeout, self.client.pool.request(request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => root_cause_text(&error),
            Err(_) => {
                return Err(connection_error(format!("no response within {request_timeout:?}")));
            }
        };
        let advice = match self.signer.is_some() && cause_text.contains("UnknownIssuer") {
            true => {
                "; name the file of its certificate authority in AWS_CA_BUNDLE, or in the setting `authority` of a server"
            }
            false => "",
        };
        Err(connection_error(format!("no connection: {cause_text}{advice}{hint}")))
    }

    /// Replaces the content of an error by its code and message. Other parts can repeat the headers of the request,
    /// and so a session token. A [`AccessDenial`] of a bucket is returned as an error, because object_store loses the status
    /// of some responses, such as those to a list.
    async fn redact_error(&self, response: Response<Incoming>) -> Result<HttpResponse, HttpError> {
        let (head, body) = response.into_parts();
        let content =
            timeout(self.timeout, Limited::new(body, ERROR_BODY_BYTES_MAX).collect()).await;
        let text = match content {
            Ok(Ok(content)) => parse_error_xml(&String::from_utf8_lossy(&content.to_bytes())),
            _ => "the error message is incomplete".to_owned(),
        };
        if self.signer.is_some() && is_denial(head.status, &text) {
            let denial =
                AccessDenial(format!("the response has the status {}: {text}", head.status));
            return Err(HttpError::new(HttpErrorKind::Unknown, denial));
        }
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}

/// Code and message of an XML error (<https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html>).
pub fn parse_error_xml(xml: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = xml.split_once(&format!("<{name}>"))?;
        Some(rest.split_once("</")?.0)
    };
    let parts = [element("Code"), element("Message")];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(": ");
    match element("Code") {
        Some("ExpiredToken" | "TokenRefreshRequired") => format!(
            "{text}; BlockDB renews the credentials of a role, but not those in AWS_SESSION_TOKEN, so restart it \
             with a role or with new credentials"
        ),
        _ => text,
    }
}

/// Whether the query of a request has the parameter `name`.
fn has_parameter(request: &HttpRequest, name: &str) -> bool {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').any(|pair| pair.split('=').next() == Some(name))
}

/// Whether the response is the content of an object, which can be large. The others are short, as a page of a list.
fn reads_object(request: &HttpRequest) -> bool {
    let is_list = has_parameter(request, "list-type") || has_parameter(request, "versions");
    *request.method() == Method::GET && !is_list
}

/// Whether a request creates an object, or begins one that is sent in parts.
fn creates_object(request: &HttpRequest) -> bool {
    match *request.method() {
        Method::PUT => !has_parameter(request, "partNumber"),
        Method::POST => has_parameter(request, "uploads"),
        _ => false,
    }
}

/// Adds the headers that buckets with object lock need, and follows the region. object_store can do neither, so these
/// requests are signed again.
#[derive(Debug)]
pub struct RequestSigner {
    /// For how long new objects are retained.
    pub retain_days: Option<u32>,
    pub credentials: AwsCredentialProvider,
    pub region: BucketRegion,
}

impl RequestSigner {
    async fn amend_and_sign(
        &self,
        request: &mut HttpRequest,
        region: &str,
    ) -> Result<(), HttpError> {
        let has_checksum = request.headers().contains_key(&CHECKSUM_HEADER);
        let retain_days = self.retain_days.filter(|_| creates_object(request));
        if !has_checksum && retain_days.is_none() && region == self.region.configured_region {
            return Ok(());
        }
        if let Some(address) = self.region.uri_in_region(region, request.uri()) {
            *request.uri_mut() = address;
        }
        if has_checksum {
            request
                .headers_mut()
                .insert(&CHECKSUM_ALGORITHM_HEADER, HeaderValue::from_static("SHA256"));
        }
        if let Some(days) = retain_days {
            request.headers_mut().insert(&LOCK_MODE_HEADER, HeaderValue::from_static("COMPLIANCE"));
            request.headers_mut().insert(&RETAIN_UNTIL_HEADER, retain_until_header_value(days)?);
        }
        let digest = request
            .headers()
            .get(&CONTENT_SHA256_HEADER)
            .and_then(|digest| unhex(digest.to_str().ok()?));
        let digest =
            digest.ok_or_else(|| permanent_error("the request has no digest".to_owned()))?;
        let credentials = self.credentials.get_credential().await;
        let credentials =
            credentials.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        AwsAuthorizer::new(&credentials, "s3", region)
            .try_authorize(request, Some(&digest))
            .map_err(|error| permanent_error(format!("the request cannot be signed: {error}")))
    }
}

/// The time in `days` from now, as a header.
fn retain_until_header_value(days: u32) -> Result<HeaderValue, HttpError> {
    let duration = SignedDuration::from_hours(24 * i64::from(days));
    let until = Timestamp::now().checked_add(duration);
    let until = until.map_err(|_| permanent_error(format!("{days} days are too many")))?;
    let until = until.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    HeaderValue::from_str(&until).map_err(|error| permanent_error(error.to_string()))
}

/// An error after which the request is not repeated.
fn permanent_error(detail: String) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, io::Error::other(detail))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use object_store::StaticCredentialProvider;
    use object_store::aws::AwsCredential;
    use object_store::client::HttpRequestBody;

    use super::*;

    #[test]
    fn the_message_of_a_service_is_reported_without_the_headers_that_it_repeats() {
        let response = "<?xml version=\"1.0\"?><Error><Code>SignatureDoesNotMatch</Code><Message>Check \
            your key.</Message><CanonicalRequest>x-amz-security-token:secret</CanonicalRequest></Error>";
        assert_eq!(parse_error_xml(response), "SignatureDoesNotMatch: Check your key.");
        assert_eq!(parse_error_xml("<html>secret</html>"), "");
    }

    #[test]
    fn the_message_about_expired_credentials_says_that_they_are_not_renewed() {
        let text =
            parse_error_xml("<Error><Code>ExpiredToken</Code><Message>Expired.</Message></Error>");
        assert!(text.starts_with("ExpiredToken: Expired.") && text.contains("restart"), "{text}");
    }

    #[test]
    fn only_requests_that_create_objects_are_retained_and_they_are_signed_again() {
        let credentials = AwsCredential {
            key_id: "key".to_owned(),
            secret_key: "secret".to_owned(),
            token: None,
        };
        let credentials = Arc::new(StaticCredentialProvider::new(credentials));
        let region = BucketRegion::new("us-east-1");
        let signer = RequestSigner { retain_days: Some(3), credentials, region };
        let is_retained = |method: &str, uri: &str| {
            let request = hyper::Request::builder().method(method).uri(uri);
            let request = request.header(&CONTENT_SHA256_HEADER, "0".repeat(64));
            let mut request = request.body(HttpRequestBody::empty()).unwrap();
            signer.amend_and_sign(&mut request, "us-east-1").now_or_never().unwrap().unwrap();
            let signature = request.headers().get("authorization");
            let signature = signature.map_or("", |signature| signature.to_str().unwrap());
            let is_signed = signature.contains(LOCK_MODE_HEADER.as_str())
                && signature.contains(RETAIN_UNTIL_HEADER.as_str());
            assert_eq!(is_signed, request.headers().contains_key(&LOCK_MODE_HEADER));
            is_signed
        };
        assert!(is_retained("PUT", "http://s3/bucket/a"));
        assert!(is_retained("POST", "http://s3/bucket/a?uploads="));
        assert!(!is_retained("PUT", "http://s3/bucket/a?partNumber=1&uploadId=x"));
        assert!(!is_retained("POST", "http://s3/bucket/a?uploadId=x"));
        assert!(!is_retained("DELETE", "http://s3/bucket/a"));
    }
}
