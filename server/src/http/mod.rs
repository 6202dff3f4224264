//! The HTTP interface: JSON under `/v1`, described by `/openapi.json`.
//!
//! ```text
//!                  ┌─▶ the router ──▶ HttpCall ──▶ handler ──▶ response, or a problem document
//!   table of ──────┼─▶ /openapi.json
//!   routes         └─▶ the page at /
//! ```
//!
//! Each module of `routes` declares its routes next to their handlers, with parameters, body and responses. A request
//! may only have parameters that its route declares, so the OpenAPI document always matches the server.
//!
//! Long bodies are streamed: imports as lines, responses as `application/x-ndjson`, feeds as `text/event-stream`. Only
//! a few chunks are buffered between a thread of the database and a connection. The server disconnects a client that
//! makes no progress for `limits.idle_ms`.

mod body_text;
pub mod call;
mod content_encoding;
mod content_length;
pub mod formats;
mod gzip;
mod index_page;
mod openapi;
mod pagination;
mod portable_schema;
mod progress;
pub mod response;
pub mod route;
pub mod routes;
pub mod schema;
mod spool;
mod stream;
mod validation;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, any, get, on};
use blockdb::{Code, Error};

use crate::add_ons::AddOnKind;
use crate::app::App;
use crate::requests::middleware::{RequestClass, error_response};
use crate::requests::problem::HttpProblem;

use self::call::HttpCall;
pub use self::content_encoding::Compressible;
pub(crate) use self::content_length::{needs_content_length, with_content_length};
use self::route::Route;
use self::routes::etags::ReadConditions;

/// The HTTP interface over `app`. Unknown paths and methods get a problem document. The limits that apply to all
/// requests are enforced earlier, by `requests`.
pub fn router(app: App) -> Router {
    let state = Arc::new(app);
    let routes = routes::all(&state.add_ons);
    let has_console = state.add_ons.has(AddOnKind::Console);
    let json_type = HeaderValue::from_static("application/json");
    let page_type = HeaderValue::from_static("text/html; charset=utf-8");
    let mut router = Router::new()
        .route(
            "/openapi.json",
            get(static_handler(json_type, openapi::build_document(&routes).to_string())),
        )
        .route("/", get(static_handler(page_type, index_page::render(&routes, has_console))));
    for add_on in state.add_ons.iter() {
        router = router.merge(add_on.pages());
    }
    // Each request clones all layers of its route. So only the pages have one, and the routes below call `respond`.
    router = router.layer(from_fn(|request, next: Next| respond(request, |it| next.run(it))));
    for route in routes {
        let method_filter = MethodFilter::try_from(route.method.clone());
        let filter = method_filter.expect("routes have methods that the router knows");
        let path = route.path.clone();
        let served = Arc::new(ServedRoute { route, app: state.clone() });
        let serve = move |request| async move { respond(request, |it| served.serve(it)).await };
        router = router.route(&path, on(filter, serve));
    }
    let mut router = router
        .fallback(|request| respond(request, handle_unknown_route))
        .method_not_allowed_fallback(|request| respond(request, handle_wrong_method));
    // These routes decompress their bodies themselves, because gRPC has other rules.
    for add_on in state.add_ons.iter() {
        router = router.merge(add_on.protocol_routes(&state));
    }
    for kind in state.add_ons.missing() {
        for path in kind.paths() {
            router = router.route(path, any(move |request| handle_missing_add_on(kind, request)));
        }
    }
    // Without this call, the router would build a service from the handler for each request.
    router.with_state(())
}

/// Runs `handler`, compresses its response, and evaluates the conditions of a read.
async fn respond<F: Future<Output = Response>>(
    mut request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let conditions = ReadConditions::of(&request);
    content_encoding::normalize(&mut request);
    let response = content_encoding::compress(request, handler).await;
    content_encoding::add_headers(conditions.apply(response))
}

/// Removes a slash from the end of a path, because the path means the same without it.
pub fn trim_trailing_slash(uri: &mut Uri) {
    let Some(path) = uri.path().strip_suffix('/').filter(|path| !path.is_empty()) else { return };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // This cannot fail, because the path was valid with the slash.
    if let Ok(trimmed) = format!("{path}{query}").parse() {
        *uri = trimmed;
    }
}

/// A route, and the state that its handler gets.
struct ServedRoute {
    route: Route,
    app: Arc<App>,
}

impl ServedRoute {
    /// Handles one request.
    async fn serve(&self, request: Request) -> Response {
        let result = match HttpCall::decode(&self.app, &self.route, request).await {
            Ok(call) => (self.route.handler)(call).await,
            Err(problem) => Err(problem),
        };
        let mut response = result.unwrap_or_else(HttpProblem::into_response);
        // Collections change, so caches must check for a new version, unless the handler has set another rule.
        let headers = response.headers_mut();
        headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
        response
    }
}

/// A handler that returns a constant text.
fn static_handler(
    media_type: HeaderValue,
    text: String,
) -> impl Fn() -> std::future::Ready<Response> + Clone + Send + Sync + 'static {
    let text = bytes::Bytes::from(text);
    move || std::future::ready(([(CONTENT_TYPE, media_type.clone())], text.clone()).into_response())
}

async fn handle_unknown_route(request: Request) -> Response {
    let path = request.uri().path();
    let detail = format!("there is no route {path}; /openapi.json lists all routes");
    HttpProblem::from(Error::new(Code::NotFound, detail)).into_response()
}

async fn handle_missing_add_on(kind: AddOnKind, request: Request) -> Response {
    let path = request.uri().path();
    let class = RequestClass::classify(request.method(), path, request.headers());
    error_response(class.protocol, &Error::new(Code::Unsupported, kind.missing_message(path)))
}

async fn handle_wrong_method(request: Request) -> Response {
    let method = request.method();
    let path = request.uri().path();
    let detail = format!("{path} does not support {method}; the header Allow lists its methods");
    let error = Error::new(Code::Unsupported, detail);
    HttpProblem::new(StatusCode::METHOD_NOT_ALLOWED, error).into_response()
}

#[cfg(test)]
mod tests {
    use blockdb::api::catalogue::OPERATIONS;

    use super::*;
    use crate::add_ons::AddOns;

    #[test]
    fn every_operation_of_the_catalogue_has_its_route() {
        let served: Vec<String> = routes::all(&AddOns::of_program())
            .iter()
            .map(|route| format!("{} {}", route.method, openapi::path_template(&route.path)))
            .collect();
        for operation in OPERATIONS {
            let Some((method, path)) = operation.http.and_then(|http| http.split_once(' ')) else {
                continue;
            };
            let expected = format!("{method} /v1{path}");
            assert!(served.contains(&expected), "{}: {expected} is not served", operation.name);
        }
    }

    #[test]
    fn every_link_names_an_existing_operation_and_one_of_its_parameters() {
        let routes = routes::all(&AddOns::of_program());
        for link in routes.iter().flat_map(|route| &route.links) {
            let linked_route = routes.iter().find(|route| route.name == link.operation);
            let linked_route =
                linked_route.unwrap_or_else(|| panic!("there is no {}", link.operation));
            assert!(openapi::path_params(&linked_route.path).any(|name| name == link.param));
        }
    }

    #[test]
    fn no_operation_has_the_name_of_another() {
        let routes = routes::all(&AddOns::of_program());
        let mut names: Vec<&str> = routes.iter().map(|route| &*route.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
