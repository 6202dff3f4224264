//! Checks the classification of every route in `openapi.json` and of every method in the protocol.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};

use super::*;
use crate::requests::middleware::RequestClass;

const READ_ENDPOINTS: &[&str] = &[
    "GET /collections/{collection}/records",
    "GET /collections/{collection}/records/{key}",
    "GET /collections/{collection}/records/{key}/history",
    "POST /collections/{collection}/find",
    "POST /collections/{collection}/count",
    "GET /collections/{collection}/changes",
    "HEAD /collections/{collection}/changes",
    "GET /changes",
    "HEAD /changes",
    "POST /collections/{collection}/aggregate",
    "HEAD /collections/{collection}/records",
    "HEAD /collections/{collection}/records/{key}",
    "HEAD /collections/{collection}/records/{key}/history",
    "POST /collections/{collection}/explain",
    "Explain",
    "Get",
    "GetEach",
    "GetMany",
    "History",
    "Scan",
    "Find",
    "FindPage",
    "Count",
    "Changes",
];
const WRITE_ENDPOINTS: &[&str] = &[
    "POST /collections/{collection}/records",
    "PUT /collections/{collection}/records/{key}",
    "POST /transactions",
    "POST /transactions/{id}/operations",
    "POST /transactions/{id}/commit",
    "POST /collections/{collection}/import",
    "Insert",
    "InsertEach",
    "Put",
    "InsertMany",
    "Transact",
    "TransactInParts",
    "Commit",
    "CommitInParts",
];

/// The kind that metrics and clusters rely on. The lists are written by hand, because followers answer all `READ_ENDPOINTS`.
fn expected_kind(name: &str) -> RequestKind {
    let name = name.split('.').next().unwrap();
    match name {
        "Feed" => RequestKind::Feed,
        _ if READ_ENDPOINTS.contains(&name) => RequestKind::Read,
        _ if WRITE_ENDPOINTS.contains(&name) => RequestKind::Write,
        _ => RequestKind::Other,
    }
}

/// Returns the method and a path for a route such as `GET /collections/{collection}`.
fn method_and_path(route: &str) -> (Method, String) {
    let (method, path) = route.split_once(' ').unwrap();
    (method.parse().unwrap(), format!("/v1{}", path.replace(['{', '}'], "")))
}

#[test]
fn every_http_route_has_its_kind_and_only_get_and_head_are_forwarded_again() {
    let document: serde_json::Value =
        serde_json::from_str(include_str!("../../../../openapi.json")).unwrap();
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.strip_prefix("/v1").unwrap();
        for method in methods.as_object().unwrap().keys() {
            routes.push(format!("{} {path}", method.to_uppercase()));
            routes.extend((method == "get").then(|| format!("HEAD {path}")));
        }
    }
    assert!(routes.len() > 80, "{routes:?}");
    for route in routes {
        let (method, path) = method_and_path(&route);
        assert_eq!(
            RequestClass::classify(&method, &path, &HeaderMap::new()).kind,
            expected_kind(&route),
            "{route}"
        );
        assert_eq!(Endpoint::can_retry_forwarding(&method, &path), method.is_safe(), "{route}");
    }
}

#[test]
fn every_grpc_method_has_its_kind_and_is_not_forwarded_again() {
    let protocol = include_str!("../../../../../proto/blockdb/v1/blockdb.proto");
    let lines = protocol.lines().filter_map(|line| line.trim().strip_prefix("rpc "));
    let methods: Vec<&str> = lines.map(|line| line.split_once('(').unwrap().0).collect();
    assert!(methods.len() > 40, "{methods:?}");
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    for method in methods {
        let path = format!("/blockdb.v1.BlockDB/{method}");
        assert_eq!(
            RequestClass::classify(&Method::POST, &path, &headers).kind,
            expected_kind(method),
            "{method}"
        );
        assert!(!Endpoint::can_retry_forwarding(&Method::POST, &path), "{method}");
    }
}

#[test]
fn every_operation_is_found_by_its_route_and_its_method() {
    for spec in operation::ALL_OPERATIONS.iter().map(|registration| registration.facts) {
        if let Some((method, path)) = spec.http.map(method_and_path) {
            let scope = Endpoint::for_http(&method, &path).map(|endpoint| endpoint.scope);
            assert_eq!(scope, Some(spec.scope), "{method} {path}");
        }
        assert!(spec.grpc.is_none_or(|it| Endpoint::for_grpc(it).is_some()), "{}", spec.path());
    }
}

#[test]
fn unknown_paths_and_methods_have_no_endpoint() {
    for path in ["", "/v1/", "/stats", "/v1/stats/", "/v1/collections/a/records/b/c/d/e/f/g"] {
        assert!(Endpoint::for_http(&Method::GET, path).is_none(), "{path}");
    }
    assert!(Endpoint::for_http(&Method::DELETE, "/v1/stats").is_none());
    assert!(Endpoint::for_grpc("Each").is_none());
}
