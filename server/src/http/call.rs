//! A decoded HTTP request for handlers. It has only the parameters that its route declares, and its body is read with
//! limits on size and time.

use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::{Body, BodyDataStream};
use axum::extract::{FromRequestParts, RawPathParams, Request};
use axum::http::header::{ACCEPT, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use blockdb::api::group_insert::InsertWithRequestId;
use blockdb::api::remote::status::error_from_grpc_status;
use blockdb::document::mistake::explain_json_error;
use blockdb::unstable::collections::Filter;
use blockdb::unstable::limits::{PAGE_RECORDS_MAX, REQUEST_NAME_BYTES_MAX};
use blockdb::unstable::supervision::{self, NON_BLOCKING_BYTES_MAX};
use blockdb::{Code, Document, Error, LogBound, Object, Record, RequestId, Result};
use bytes::Bytes;
use futures_util::stream::{Fuse, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::body_text::{decode_body, parsing_bytes};
use super::gzip::Gunzip;
use super::response::{JSON, NDJSON, json_response, to_json_text};
use super::route::BodySpec;
use super::route::{HttpResult, Route};
use super::validation::{check_headers, parse_query, unsupported_header_error};
use crate::app::App;
use crate::requests::admission::memory::BodyMemory;
use crate::requests::middleware::{BodyIdleError, request_limits};
use crate::requests::problem::{HttpProblem, body_incomplete_error};
use crate::requests::verification::OtherReplicas;

/// The default page size.
const PAGE_RECORDS_DEFAULT: u64 = 100;
/// How long a repeated request with an `Idempotency-Key` waits for the first one. After that it fails with 409, as the
/// draft about this header demands.
const DUPLICATE_WAIT_MS_MAX: u64 = 2000;
/// The maximum length of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = REQUEST_NAME_BYTES_MAX;

/// A request.
pub struct HttpCall {
    /// The server's state, with the rights of the caller.
    pub app: App,
    /// The same for this node's replicas of further groups, if the request concerns all files of the node.
    pub(crate) other_replicas: Vec<App>,
    /// Whether the method is HEAD. The handler must not write anything then.
    pub is_head: bool,
    /// Whether the method only reads (RFC 9110, section 9.2.1).
    pub is_safe_method: bool,
    /// The media type that the path asks for. It has priority over `Accept`.
    pub forced_media_type: Option<&'static str>,
    /// The names and the decoded values of the path parameters.
    path_params: Vec<(String, String)>,
    /// The names and the decoded values of the query parameters. Only the name of an array can
    /// occur several times.
    query_params: Vec<(String, String)>,
    /// The request headers, which have passed `check_headers`.
    headers: HeaderMap,
    /// Never locked. The mutex only allows other threads to share the rest of the call, because a body cannot be
    /// shared.
    body: Mutex<Option<Body>>,
    /// The part of the memory budget that the body has.
    body_memory: Arc<BodyMemory>,
    /// The size of the body after decompression, once it is read.
    body_bytes: usize,
}

impl HttpCall {
    /// Decodes a request. `invalid_argument` if it has a parameter, a header or a body that `route` does not declare.
    pub async fn decode(
        server_app: &App,
        route: &Route,
        request: Request,
    ) -> Result<HttpCall, HttpProblem> {
        let (mut parts, body) = request.into_parts();
        let mut path_params = Vec::new();
        if route.path.contains('{') {
            let params = RawPathParams::from_request_parts(&mut parts, &()).await;
            let params = params.map_err(|_| Error::invalid("the path is not UTF-8"))?;
            path_params
                .extend(params.iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        let app = server_app.for_request(&parts.extensions)?;
        if let Some((_, name)) = path_params.iter().find(|(parameter, _)| parameter == "collection")
        {
            app.attribute_request_to(name);
        }
        check_headers(route, &parts.headers)?;
        refuse_misdirected_lines(route, &parts.headers)?;
        let query = parse_query(route, parts.uri.query().unwrap_or_default())?;
        let others = parts.extensions.get::<OtherReplicas>().into_iter().flat_map(|it| &it.0);
        let mut call = HttpCall {
            other_replicas: others
                .map(|it| it.for_request(&parts.extensions))
                .collect::<Result<_>>()?,
            forced_media_type: route.forced_media_type,
            is_head: parts.method == Method::HEAD,
            is_safe_method: parts.method.is_safe(),
            path_params,
            query_params: query,
            body_memory: app.body_memory(&parts.extensions),
            body_bytes: 0,
            headers: parts.headers,
            body: Mutex::new(Some(body)),
            app,
        };
        if route.body.is_none() {
            let first_chunk = call.take_body_chunks().next().await?;
            if first_chunk.is_some() {
                let detail = format!("{} {} takes no body", route.method, route.path);
                return Err(Error::invalid(detail).into());
            }
        }
        Ok(call)
    }

    /// Runs `work` on a thread for blocking work.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let body_bytes = self.body_bytes;
        let work = move |app: &App| {
            // Parsing the body cannot be interrupted, so the supervisor of the call learns its size first.
            supervision::begin_json_conversion(body_bytes)?;
            work(app)
        };
        self.app.run_blocking(work).await
    }

    /// Runs `work` on a thread for blocking work, and converts its result to JSON there.
    pub async fn run_to_json<T: Serialize>(
        &self,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> HttpResult {
        Ok(json_response(self.run(move |app| to_json_text(&work(app)?)).await?))
    }

    /// Runs `work`, which reads or writes JSON of about `bytes` bytes. Large conversions run on another thread.
    pub async fn run_json_conversion<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if bytes > NON_BLOCKING_BYTES_MAX { self.app.run_cpu_bound(work).await } else { work() }
    }

    /// Reads one record of `collection` with `work`.
    pub async fn point_read<T: Send + 'static>(
        &self,
        collection: &str,
        work: impl Fn(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.app.point_read(collection, work).await
    }

    /// Inserts the record that `decode` decodes.
    pub async fn insert(
        &self,
        collection: &str,
        decode: impl FnOnce() -> Result<InsertWithRequestId> + Send + 'static,
    ) -> Result<Record> {
        self.app.insert(collection.to_owned(), self.body_bytes, decode).await
    }

    /// The path parameter `name`.
    pub fn path_param(&self, name: &str) -> String {
        let matching = self.path_params.iter().find(|(param_name, _)| param_name == name);
        matching.map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// The first value of a query parameter.
    pub fn query_param(&self, name: &str) -> Option<String> {
        self.query_values(name).next()
    }

    /// All values of a query parameter.
    pub fn query_values(&self, name: &str) -> impl Iterator<Item = String> {
        let matching = self.query_params.iter().filter(move |(param_name, _)| param_name == name);
        matching.map(|(_, value)| value.clone())
    }

    /// A query parameter that is a number.
    pub fn number_param(&self, name: &str) -> Result<Option<u64>> {
        self.query_param(name).map(|text| parse_number(name, &text)).transpose()
    }

    /// A query parameter that is `true` or `false`. The default is false.
    pub fn bool_param(&self, name: &str) -> Result<bool> {
        match self.query_param(name).as_deref() {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(Error::invalid(format!("{name} must be true or false: {other:?}"))),
        }
    }

    /// A query parameter that is a position in a log.
    pub fn position_param(&self, name: &str) -> Result<LogBound> {
        LogBound::parse_optional(self.query_param(name).as_deref())
    }

    /// The position whose state the client wants to read. Without the parameters `as_of` and `as_of_seq` it is
    /// `LogBound::Open`, which means the present.
    pub fn as_of(&self) -> Result<LogBound> {
        LogBound::moment(self.query_param("as_of").as_deref(), self.number_param("as_of_seq")?)
    }

    /// A query parameter that is a filter.
    pub fn filter_param(&self, name: &str) -> Result<Option<Object>> {
        let read = |text: String| Document::from_json(&text)?.try_to_object();
        self.query_param(name).map(read).transpose().map_err(|error| error.with_context(name))
    }

    /// The page size that the client asks for, or the default.
    pub fn page_limit(&self) -> Result<u64> {
        page_limit(self.number_param("limit")?)
    }

    /// The maximum number of lines in a streamed response. Refuses a cursor, because only pages have cursors.
    pub fn ndjson_line_limit(&self) -> Result<usize> {
        line_limit(self.number_param("limit")?, self.query_param("cursor").as_deref())
    }

    /// Returns an error if one of the parameters `names` is given. `reason` completes the message.
    pub fn refuse_params(&self, names: &[&str], reason: &str) -> Result<()> {
        match names.iter().find(|name| self.query_param(name).is_some()) {
            Some(name) => Err(Error::invalid(format!("{name} {reason}"))),
            None => Ok(()),
        }
    }

    /// The value of a header.
    pub fn header(&self, name: impl Into<HeaderName>) -> Result<Option<&str>> {
        let name = name.into();
        let text = self.headers.get(&name).map(|value| value.to_str()).transpose();
        text.map_err(|_| Error::invalid(format!("the header {name} is not ASCII")))
    }

    /// All values of a header that is a list.
    pub fn header_list(&self, name: &HeaderName) -> Result<Option<String>> {
        header_list(&self.headers, name)
    }

    /// Whether the path asks for this media type, or else the client accepts it by name and does not prefer JSON.
    pub fn accepts(&self, media: &str) -> bool {
        if let Some(format) = self.forced_media_type {
            return format == media;
        }
        let accept_values =
            self.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
        let ranges: Vec<_> =
            accept_values.flat_map(|value| value.split(',')).map(parse_accept_range).collect();
        let quality = |media: &str| {
            let matching = ranges.iter().find(|(range, _)| range == media);
            matching.map_or(0.0, |(_, quality)| *quality)
        };
        quality(media) > 0.0 && quality(media) >= quality(JSON)
    }

    /// The idempotency id of this request. Each tenant has separate names.
    pub fn request_id(&self) -> Result<Option<RequestId>> {
        let Some(name) = self.header(IDEMPOTENCY_KEY)? else { return Ok(None) };
        // The value is a string as in RFC 9651. Some clients leave out the quotes.
        let unquoted = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
        let name = unquoted.unwrap_or(name);
        if name.is_empty() || name.len() > IDEMPOTENCY_KEY_BYTES_MAX {
            let detail =
                format!("an Idempotency-Key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} characters");
            return Err(Error::invalid(detail));
        }
        let id = self.app.restrict_to_tenant(RequestId::of_header(self.app.caller_name(), name));
        Ok(Some(id.waiting_at_most_ms(DUPLICATE_WAIT_MS_MAX)))
    }

    /// Refuses an `Idempotency-Key`, for routes that can obey it only with some bodies.
    pub fn refuse_idempotency_key(&self, advice: &str) -> Result<()> {
        match self.headers.contains_key(IDEMPOTENCY_KEY) {
            true => Err(unsupported_header_error("idempotency-key", advice)),
            false => Ok(()),
        }
    }

    /// The media type of the body without parameters. Empty if the client does not state it.
    pub fn media_type(&self) -> String {
        content_type(&self.headers)
    }

    /// The JSON text of the body. Empty if there is no body. Waits until there is memory to parse it.
    pub async fn body_text(&mut self) -> Result<String, HttpProblem> {
        // The other checks of these limits see the compressed size.
        let limits = request_limits::current();
        let total_bytes_max = u64::from(limits.bodies_bytes_max);
        let bytes_max = total_bytes_max.min(limits.effective_body_bytes_max());
        let declared_bytes = self.header(CONTENT_LENGTH)?.and_then(|length| length.parse().ok());
        check_length(declared_bytes.unwrap_or_default(), bytes_max)?;
        let media = self.media_type();
        let mut chunks = self.take_body_chunks();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.next().await? {
            if media != JSON {
                return Err(media_type_error(&media, &[JSON]));
            }
            check_length((bytes.len() + chunk.len()) as u64, bytes_max)?;
            self.body_memory.grow_to((bytes.len() + chunk.len()) as u64)?;
            bytes.extend_from_slice(&chunk);
        }
        self.body_bytes = bytes.len();
        let decode = move || (parsing_bytes(&bytes), decode_body(bytes));
        let (parsing_bytes, text) = self.run_json_conversion(self.body_bytes, decode).await;
        let text = text?;
        self.app.reserve_for_parsing(parsing_bytes).await?;
        Ok(text)
    }

    /// Parses the JSON text of the body.
    pub async fn parse_body<T: DeserializeOwned + Send + 'static>(
        &mut self,
    ) -> Result<T, HttpProblem> {
        let text = self.body_text().await?;
        Ok(self.run_json_conversion(text.len(), move || parse_json_body(&text)).await?)
    }

    /// Parses the JSON text of the body as an object of a document.
    pub async fn body_object(&mut self) -> Result<Object, HttpProblem> {
        let text = self.body_text().await?;
        Ok(self.run_json_conversion(text.len(), move || parse_arguments(&text)).await?)
    }

    /// The body in chunks. A second call returns none.
    pub fn take_body_chunks(&mut self) -> BodyChunks {
        let coding = self.headers.get(CONTENT_ENCODING).cloned();
        let coding = coding.map(|coding| String::from_utf8_lossy(coding.as_bytes()).into_owned());
        let body = self.body.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        BodyChunks {
            stream: body.unwrap_or_default().into_data_stream().fuse(),
            content_encoding: coding,
            gunzip: None,
        }
    }
}

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// All values of a header that is a list; lines of one name are one list (RFC 9110, section 5.3).
pub fn header_list(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>> {
    let texts = headers.get_all(name).iter().map(|value| value.to_str());
    let texts: Result<Vec<&str>, _> = texts.collect();
    let texts = texts.map_err(|_| Error::invalid(format!("the header {name} is not ASCII")))?;
    Ok((!texts.is_empty()).then(|| texts.join(", ")))
}

/// A body that arrives in chunks.
pub struct BodyChunks {
    stream: Fuse<BodyDataStream>,
    /// The compression of the body.
    content_encoding: Option<String>,
    /// Exists from the first compressed byte to the last.
    gunzip: Option<Box<Gunzip>>,
}

impl BodyChunks {
    /// The next chunk, which is never empty, or `None` at the end. Fails with the status 408 if the client sends
    /// nothing for `limits.idle_ms`, which `requests` enforces for all bodies.
    pub async fn next(&mut self) -> Result<Option<Bytes>, HttpProblem> {
        while let Some(chunk) = self.advance().await? {
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    /// Receives or decompresses some bytes. The result can be empty.
    async fn advance(&mut self) -> Result<Option<Bytes>, HttpProblem> {
        if let Some(gunzip) = self.gunzip.as_mut().filter(|gunzip| !gunzip.input.is_empty()) {
            // One received chunk can grow to a thousand times its size.
            tokio::task::coop::consume_budget().await;
            return Ok(Some(gunzip.decompress_chunk().map_err(body_incomplete_error)?));
        }
        let Some(chunk) = self.stream.next().await else {
            let rest = self.gunzip.take().map(|gunzip| gunzip.finish());
            return Ok(rest.transpose().map_err(body_incomplete_error)?);
        };
        let chunk = chunk.map_err(|error| truncated_body_error(&error))?;
        match self.content_encoding.as_deref().filter(|_| !chunk.is_empty()) {
            None => Ok(Some(chunk)),
            Some("gzip") => {
                self.gunzip.get_or_insert_with(|| Box::new(Gunzip::new())).input = chunk;
                Ok(Some(Bytes::new()))
            }
            Some(coding) => Err(unsupported_media_error(format!(
                "unsupported compression {coding:?} of the body; use gzip"
            ))),
        }
    }
}

/// The error for a body that ended too early: because of the server's timeout, its end, or a lost connection.
fn truncated_body_error(error: &axum::Error) -> HttpProblem {
    let causes = || std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    if let Some(status) = causes().find_map(|cause| cause.downcast_ref::<tonic::Status>()) {
        return error_from_grpc_status(status).into();
    }
    match causes().any(|cause| cause.is::<BodyIdleError>()) {
        true => {
            let idle_ms = request_limits::current().idle_ms;
            let detail = format!("the client sent nothing of the body for {idle_ms} ms");
            let error = Error::new(Code::Timeout, detail);
            HttpProblem::new(StatusCode::REQUEST_TIMEOUT, error)
        }
        false => body_incomplete_error(error).into(),
    }
}

/// The error for a body with a media type that the route does not accept.
pub fn media_type_error(actual: &str, accepted: &[&str]) -> HttpProblem {
    let accepted = accepted.join(" or ");
    unsupported_media_error(match actual {
        "" => format!("the header Content-Type is missing; use {accepted}"),
        actual => format!("unsupported Content-Type {actual}; use {accepted}"),
    })
}

/// Refuses lines for a route that needs one JSON text. This precedes the check of the query, which may be that of an import.
fn refuse_misdirected_lines(route: &Route, headers: &HeaderMap) -> Result<(), HttpProblem> {
    let needs_json =
        |body: &BodySpec| !body.is_optional && matches!(body.media_types[..], [(JSON, _)]);
    if route.body.as_ref().is_some_and(needs_json) && content_type(headers) == NDJSON {
        return Err(
            media_type_error(NDJSON, &[JSON]).with_note("send lines of records to POST …/import")
        );
    }
    Ok(())
}

fn content_type(headers: &HeaderMap) -> String {
    let media = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    bare_media_type(media.unwrap_or_default())
}

fn unsupported_media_error(detail: String) -> HttpProblem {
    HttpProblem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, Error::invalid(detail))
}

/// Checks the page size that a client asks for, or returns the default.
pub fn page_limit(requested: Option<u64>) -> Result<u64> {
    match requested.unwrap_or(PAGE_RECORDS_DEFAULT) {
        0 => Err(Error::invalid("invalid limit 0: a page has at least one record")),
        limit if limit > PAGE_RECORDS_MAX as u64 => Err(Error::invalid(format!(
            "invalid limit {limit}: a page has at most {PAGE_RECORDS_MAX} records"
        ))),
        limit => Ok(limit),
    }
}

/// Parses a JSON text of a client.
pub fn parse_json_body<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| {
        Error::invalid(format!(
            "invalid JSON body: {}",
            explain_json_error(text.as_bytes(), &error)
        ))
    })
}

/// Parses a JSON object with the arguments of an operation. Its limits are checked before its values are decoded.
pub fn parse_arguments(text: &str) -> Result<Object> {
    let arguments = Document::from_json(text)?;
    Filter::check_argument_limits(&arguments)?;
    arguments.try_to_object()
}

/// Checks the maximum number of lines that a client asks for. There is no default limit.
pub fn line_limit(requested: Option<u64>, cursor: Option<&str>) -> Result<usize> {
    if cursor.is_some() {
        return Err(Error::invalid(format!("`cursor` cannot be combined with {NDJSON}")));
    }
    match requested {
        Some(0) => Err(Error::invalid("invalid limit 0: a response has at least one line")),
        limit => Ok(limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)),
    }
}

fn check_length(length: u64, bytes_max: u64) -> Result<()> {
    match length <= bytes_max {
        true => Ok(()),
        false => Err(Error::too_large("the size of the body in bytes", length, bytes_max)),
    }
}

/// Reads the parameter `name` as a number.
pub fn parse_number(name: &str, text: &str) -> Result<u64> {
    // `u64::from_str` also accepts a plus sign.
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let number = is_digits.then(|| u64::from_str(text).ok()).flatten();
    number.ok_or_else(|| {
        Error::invalid(format!("{name} must be a whole number of 64 bits, found {text:?}"))
    })
}

/// A range of an Accept header in lower case, and its quality (RFC 9110, section 12.4.2).
pub fn parse_accept_range(text: &str) -> (String, f32) {
    let mut parameters = text.split(';').skip(1).filter_map(|parameter| parameter.split_once('='));
    let quality = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("q"));
    let quality = quality.and_then(|(_, value)| value.trim().parse().ok());
    (bare_media_type(text), quality.unwrap_or(1.0))
}

/// A media type without its parameters.
fn bare_media_type(media: &str) -> String {
    media.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_digits_alone() {
        assert_eq!(parse_number("n", "18446744073709551615").unwrap(), u64::MAX);
        for invalid_text in ["", "+1", "-1", "1.0", "18446744073709551616", "ten"] {
            assert!(parse_number("n", invalid_text).is_err(), "{invalid_text}");
        }
    }

    #[test]
    fn a_media_type_is_known_with_its_parameters() {
        assert_eq!(bare_media_type(" Application/JSON; charset=utf-8"), "application/json");
    }
}
