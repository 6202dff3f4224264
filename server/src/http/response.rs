//! Builds responses that are not streamed. Also has the media types of all responses.

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, LOCATION};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use blockdb::api::find::Page;
use blockdb::{Code, Error, Record, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use super::route::HttpResult;
pub use crate::requests::problem::EVENT_STREAM;

/// A JSON text.
pub const JSON: &str = "application/json";
/// JSON texts, one a line.
pub const NDJSON: &str = "application/x-ndjson";
/// Lines for people and third-party tools.
pub const TEXT: &str = "text/plain; charset=utf-8";
/// A table for spreadsheets.
pub const CSV: &str = "text/csv";
/// A receipt.
pub const CBOR: &str = "application/cbor";
/// Hashes and leaves.
pub const OCTET_STREAM: &str = "application/octet-stream";

/// The characters to encode in a segment of a path: all except the unreserved ones (RFC 3986 section 2.3).
const PATH_SEGMENT_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A response with this media type.
pub fn with_media_type(media_type: &'static str, body: impl Into<Body>) -> Response {
    ([(CONTENT_TYPE, HeaderValue::from_static(media_type))], body.into()).into_response()
}

/// A response with a JSON text.
pub fn json_response(text: String) -> Response {
    with_media_type(JSON, text)
}

/// A response with `value` as JSON.
pub fn serialize_response(value: &impl Serialize) -> HttpResult {
    Ok(json_response(to_json_text(value)?))
}

/// Converts `value` to JSON.
pub fn to_json_text(value: &impl Serialize) -> Result<String> {
    serde_json::to_string(value).map_err(|error| Error::new(Code::Internal, error.to_string()))
}

/// Sets the status 201 and the path of the new resource.
pub fn created_response(location: &str, mut response: Response) -> Response {
    *response.status_mut() = StatusCode::CREATED;
    with_header(response, LOCATION, location)
}

/// Adds a header to a response.
pub fn with_header(mut response: Response, name: HeaderName, value: &str) -> Response {
    // Callers pass valid text: constants, checked names, digits and percent-encoded keys.
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

/// The path of a record.
pub fn record_path(record: &Record) -> String {
    let collection = &record.collection;
    let key = utf8_percent_encode(&record.key, PATH_SEGMENT_ESCAPES);
    if [".", ".."].contains(&&*record.key) {
        // Clients remove these segments from a path (RFC 3986 section 5.2.4), so the key goes into the query.
        return format!("/v1/collections/{collection}/records?key={key}");
    }
    format!("/v1/collections/{collection}/records/{key}")
}

/// Joins JSON texts to an array.
pub fn json_array(texts: impl IntoIterator<Item = String>) -> String {
    let mut out = "[".to_owned();
    for text in texts {
        if out.len() > 1 {
            out.push(',');
        }
        out.push_str(&text);
    }
    out.push(']');
    out
}

/// A page as JSON: `items` in the field `name`, and the cursor of the next page. Large pages should be built on a
/// thread for blocking work.
pub fn page_json(name: &str, items: String, next_cursor: Option<&str>) -> String {
    let cursor = serde_json::json!(next_cursor);
    format!("{{\"{name}\":{items},\"next_cursor\":{cursor}}}")
}

/// A page of records as JSON.
pub fn records_page_json(result_page: &Page) -> String {
    page_json(
        "records",
        json_array(result_page.records.iter().map(Record::to_json)),
        result_page.next_cursor.as_deref(),
    )
}
