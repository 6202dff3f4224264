//! Normalizes the content codings of requests (RFC 9110, sections 8.4.1 and 12.5.3) before the compression layers read
//! them.

use axum::extract::Request;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

/// The supported codings of request bodies.
const SUPPORTED_CODINGS: HeaderValue = HeaderValue::from_static("gzip, identity");

/// Converts the headers of a request to the form that the compression layers understand, and completes the response.
pub async fn normalize(mut request: Request, next: Next) -> Response {
    let is_head = *request.method() == Method::HEAD;
    let headers = request.headers_mut();
    if let Some(coding) = normalized_content_encoding(headers) {
        match coding.as_str() {
            "identity" | "" => drop(headers.remove(CONTENT_ENCODING)),
            // Unknown codings are refused when the body is read.
            coding => {
                if let Ok(value) = HeaderValue::from_str(coding) {
                    headers.insert(CONTENT_ENCODING, value);
                }
            }
        }
    }
    // These responses are not compressed. The response to HEAD could not state its length otherwise. And if a client
    // refuses uncompressed responses, the compression layer could return 406 after its write was executed.
    if is_head || refuses_identity(headers) {
        headers.remove(ACCEPT_ENCODING);
    }
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.append(VARY, HeaderValue::from_static("accept"));
    if response.status() == StatusCode::UNSUPPORTED_MEDIA_TYPE {
        response.headers_mut().insert(ACCEPT_ENCODING, SUPPORTED_CODINGS);
    }
    response
}

/// The coding of the body in lower case, by its usual name.
fn normalized_content_encoding(headers: &HeaderMap) -> Option<String> {
    let coding = headers.get(CONTENT_ENCODING)?.to_str().ok()?.trim().to_ascii_lowercase();
    Some(if coding == "x-gzip" { "gzip".to_owned() } else { coding })
}

/// Whether the client refuses uncompressed responses.
fn refuses_identity(headers: &HeaderMap) -> bool {
    let texts = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let mut ranges = texts.flat_map(|text| text.split(',')).map(super::call::parse_accept_range);
    let is_refused =
        |name: &str, (range, quality): &(String, f32)| range == name && *quality == 0.0;
    ranges.any(|range| is_refused("identity", &range) || is_refused("*", &range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_answer_is_refused_by_a_quality_of_zero_only() {
        let refuses = |text: &str| {
            let value = HeaderValue::from_str(text).unwrap();
            refuses_identity(&HeaderMap::from_iter([(ACCEPT_ENCODING, value)]))
        };
        assert!(refuses("identity;q=0") && refuses("gzip, *; q=0.0"));
        assert!(!refuses("gzip;q=0, identity") && !refuses("identity;q=0.1") && !refuses(""));
    }
}
