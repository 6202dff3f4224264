//! The content codings of requests and responses (RFC 9110, sections 8.4.1 and 12.5.3).

use std::convert::Infallible;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use futures_util::FutureExt;
use tower::{Service, service_fn};
use tower_http::compression::Compression;
use tower_http::compression::predicate::{DefaultPredicate, NotForContentType, Predicate};

use super::response::OCTET_STREAM;

/// The supported codings of request bodies.
const SUPPORTED_CODINGS: HeaderValue = HeaderValue::from_static("gzip, identity");

/// Marks binary responses that are worth compressing.
#[derive(Clone, Copy, Debug)]
pub struct Compressible;

/// Selects the responses that are worth compressing.
#[derive(Clone, Copy, Debug)]
struct WorthCompressing;

impl Predicate for WorthCompressing {
    fn should_compress<T: HttpBody>(&self, response: &Response<T>) -> bool {
        // Hashes do not compress, so binary responses are compressed only if they are marked, as bundles of leaves are.
        let is_marked = || response.extensions().get::<Compressible>().is_some();
        DefaultPredicate::new().should_compress(response)
            && (NotForContentType::const_new(OCTET_STREAM).should_compress(response) || is_marked())
    }
}

/// Runs `handler`, and compresses its response in a coding that the normalized `request` accepts.
pub async fn compress<F: Future<Output = Response>>(
    request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let mut handler = Some(handler);
    let service = service_fn(|request| {
        let handler = handler.take().expect("the service is called once");
        handler(request).map(Ok::<_, Infallible>)
    });
    let Ok(response) =
        Compression::new(service).compress_when(WorthCompressing).call(request).await;
    response.map(Body::new)
}

/// Converts the headers of a request to the form that the compression library understands.
pub fn normalize(request: &mut Request) {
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
    // refuses uncompressed responses, the library could return 406 after its write was executed.
    if is_head || refuses_identity(headers) {
        headers.remove(ACCEPT_ENCODING);
    }
}

/// Adds the headers that describe the choice of a format and a coding.
pub fn add_headers(mut response: Response) -> Response {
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
