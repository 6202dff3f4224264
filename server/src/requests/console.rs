//! Recognises the requests that lead a browser to the console.

use axum::body::Body;
use axum::http::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, LOCATION};
use axum::http::{Method, Request, Response, StatusCode};
use axum::response::IntoResponse;

/// The path of the first page.
pub const CONSOLE_PATH: &str = "/console";

/// Whether `path` belongs to the files of the console.
pub fn is_console_path(path: &str) -> bool {
    let rest = path.strip_prefix(CONSOLE_PATH);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Sends a browser that opens `/` without a token to the console, which asks for one.
pub fn redirect_browser(request: &Request<Body>) -> Option<Response<Body>> {
    let headers = request.headers();
    let accept_header = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_browser = (request.method(), request.uri().path()) == (&Method::GET, "/")
        && accept_header.is_some_and(|media| media.contains("text/html"))
        && !headers.contains_key(AUTHORIZATION);
    let headers = [(LOCATION, CONSOLE_PATH), (CACHE_CONTROL, "no-store")];
    is_browser.then(|| (StatusCode::SEE_OTHER, headers).into_response())
}
