//! A destination that is reached with POST requests, and the meaning of its responses.
//!
//! The source for OTLP is <https://opentelemetry.io/docs/specs/otlp/#otlphttp-response>. That specification discards
//! a request after all errors but 429, 502, 503 and 504. Here only an error about the body can discard an event, because
//! an expired token or a wrong path would otherwise lose all of them.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use blockdb::unstable::system::{Host, RealVfs, read_if_exists};
use blockdb::unstable::text::decode_text;
use blockdb::{Error, Result};
use blockdb_otlp::Encoding;
use blockdb_storage::https::{PostClient, PostResponse, Uri, parse_url};
use hyper::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue,
    RETRY_AFTER, TRANSFER_ENCODING,
};
use jiff::fmt::rfc2822::DateTimeParser;
use tokio::runtime::Handle;

use crate::destination::{Destination, Outcome};
use crate::settings::Format;

/// The limit that OTLP recommends for a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Servers accept no larger headers.
const HEADERS_FILE_BYTES_MAX: usize = 64 << 10;
/// The part of a destination's message that reaches the log.
const MESSAGE_CHARS_MAX: usize = 200;
/// Bad Request, Content Too Large and Unprocessable Content.
const BODY_ERROR_STATUSES: [u16; 3] = [400, 413, 422];

/// How a destination is reached.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    url: Uri,
    format: Format,
    /// A file with lines such as `Authorization: Bearer …`. It is read for each request, so a token can be replaced.
    pub headers_file: Option<PathBuf>,
    /// A PEM file with certificate authorities, which are trusted in addition to those of the machine.
    pub authority_file: Option<PathBuf>,
    /// The time limit for a response.
    pub timeout: Duration,
}

impl HttpSettings {
    /// The settings for `url`. For OTLP, a URL without a path gets `/v1/logs`. Errors: `invalid_argument`.
    pub fn new(url: &str, format: Format, timeout: Duration) -> Result<HttpSettings> {
        let invalid_url_error = || {
            Error::invalid("the URL is invalid; use the form https://collector.example.com:4318")
        };
        let mut parsed = parse_url(url).ok_or_else(invalid_url_error)?;
        if parsed.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            let detail = "the URL contains a user name; put credentials into the file of headers";
            return Err(Error::invalid(detail));
        }
        if format == Format::Otlp && parsed.path() == "/" && parsed.query().is_none() {
            let url_with_path = format!("{}/v1/logs", url.trim_end_matches('/'));
            parsed = parse_url(&url_with_path).ok_or_else(invalid_url_error)?;
        }
        Ok(HttpSettings { url: parsed, format, headers_file: None, authority_file: None, timeout })
    }

    /// The scheme, host and port. The rest of the URL can be a secret.
    pub fn address(&self) -> String {
        let scheme = self.url.scheme_str().unwrap_or_default();
        let authority = self.url.authority().map_or("", |authority| authority.as_str());
        format!("{scheme}://{authority}")
    }

    /// Whether requests can leave this machine without TLS.
    pub fn is_exposed(&self) -> bool {
        let host = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host.eq_ignore_ascii_case("localhost")
            || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback());
        self.url.scheme_str() == Some("http") && !is_loopback
    }

    /// Checks that the files can be used. Errors: `invalid_argument`.
    pub fn check_files(&self) -> Result<()> {
        self.headers()?;
        self.client().map(drop)
    }

    fn client(&self) -> Result<PostClient> {
        PostClient::trusting(self.timeout, self.authority_file.as_deref())
    }

    fn headers(&self) -> Result<HeaderMap> {
        let mut headers =
            self.headers_file.as_deref().map_or(Ok(HeaderMap::new()), read_headers)?;
        let media_type = match self.format {
            Format::Otlp => Encoding::Protobuf.media_type(),
            Format::JsonLines => "application/x-ndjson",
        };
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(media_type));
        Ok(headers)
    }
}

/// Reads a file of headers. An error does not quote the file, because it contains secrets.
fn read_headers(path: &Path) -> Result<HeaderMap> {
    let file_error =
        |problem: &str| Error::invalid(format!("the file of headers {} {problem}", path.display()));
    let bytes = read_if_exists(&RealVfs, path, HEADERS_FILE_BYTES_MAX + 1)
        .map_err(|error| file_error(&format!("cannot be read: {}", error.detail())))?
        .ok_or_else(|| file_error("does not exist"))?;
    if bytes.len() > HEADERS_FILE_BYTES_MAX {
        return Err(file_error(&format!("has more than {HEADERS_FILE_BYTES_MAX} bytes")));
    }
    let text = decode_text(&bytes).map_err(|_| file_error("is not text"))?;
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = parse_header(line).ok_or_else(|| {
            file_error(&format!("has an invalid line {number}; use the form `Name: value`"))
        })?;
        if [CONTENT_ENCODING, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name) {
            return Err(file_error(&format!("sets {name}, which depends on the body; remove it")));
        }
        headers.append(name, value);
    }
    Ok(headers)
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let mut value = HeaderValue::from_str(value.trim()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

/// Sends requests on a runtime of its host, and blocks the calling thread until their response.
#[derive(Debug)]
pub struct HttpDestination {
    settings: HttpSettings,
    address: String,
    client: PostClient,
    runtime: Handle,
    host: Host,
}

impl HttpDestination {
    /// Errors: `invalid_argument` if the certificate authorities cannot be read.
    pub fn new(settings: HttpSettings, runtime: Handle, host: Host) -> Result<HttpDestination> {
        let client = settings.client()?;
        Ok(HttpDestination { address: settings.address(), settings, client, runtime, host })
    }

    fn post(&self, body: Vec<u8>) -> Result<PostResponse, String> {
        let headers = self.settings.headers().map_err(|error| error.detail().to_owned())?;
        let client = self.client.clone();
        let url = self.settings.url.clone();
        let (sender, receiver) = mpsc::channel();
        self.runtime.spawn(async move {
            sender.send(client.send(&url, headers, body.into(), RESPONSE_BYTES_MAX).await)
        });
        receiver.recv().map_err(|_| "the server is stopping".to_owned())?
    }
}

impl Destination for HttpDestination {
    fn address(&self) -> &str {
        &self.address
    }

    fn send(&mut self, body: Vec<u8>) -> Outcome {
        match self.post(body) {
            Ok(response) => outcome_of(&response, self.settings.format, self.host.clock.wall_us()),
            Err(reason) => Outcome::Failed { reason, message: String::new(), retry_after: None },
        }
    }
}

/// Interprets a response that has arrived at `now_us`.
pub(crate) fn outcome_of(response: &PostResponse, format: Format, now_us: i64) -> Outcome {
    let PostResponse { status, headers, body } = response;
    let header = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let encoding = header(CONTENT_TYPE).and_then(Encoding::from_content_type);
    if (200..300).contains(status) {
        // A proxy that asks for a login can respond in this way.
        let is_page = header(CONTENT_TYPE).is_some_and(|it| it.starts_with("text/html"));
        if format == Format::Otlp && is_page && !body.is_empty() {
            let reason = "the response is a web page, and not OTLP".to_owned();
            return Outcome::Failed { reason, message: String::new(), retry_after: None };
        }
        let partial_success = match format {
            Format::Otlp => encoding.unwrap_or(Encoding::Protobuf).read_partial_success(body),
            Format::JsonLines => None,
        };
        let (rejected, message) = partial_success.unwrap_or_default();
        return Outcome::Accepted { rejected, message: excerpt(&message) };
    }
    let message = encoding.and_then(|encoding| encoding.read_failure_message(body));
    let message = excerpt(&message.unwrap_or_else(|| String::from_utf8_lossy(body).into_owned()));
    if BODY_ERROR_STATUSES.contains(status) {
        return Outcome::Refused { status: *status, message };
    }
    let retry_after = header(RETRY_AFTER).and_then(|text| parse_retry_after(text, now_us));
    // A firewall refuses some texts with 403, and the Collector turns 413 into 500.
    if matches!(status, 403 | 500) && retry_after.is_none() {
        return Outcome::Erred { status: *status, message };
    }
    Outcome::Failed { reason: format!("status {status}"), message, retry_after }
}

/// Parses seconds or a date (RFC 9110, section 10.2.3).
fn parse_retry_after(text: &str, now_us: i64) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let time = DateTimeParser::new().parse_timestamp(text).ok()?;
    u64::try_from(time.as_microsecond().saturating_sub(now_us)).ok().map(Duration::from_micros)
}

/// The beginning of a message, on one line.
fn excerpt(message: &str) -> String {
    let characters = message.trim().chars().take(MESSAGE_CHARS_MAX);
    characters.map(|character| if character.is_control() { ' ' } else { character }).collect()
}
