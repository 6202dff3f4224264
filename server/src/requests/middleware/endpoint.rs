//! Finds the properties of a request from its HTTP route or gRPC method, before its body is read.
//!
//! An *endpoint* is one route or one method. Several operations can share it. The tables are built once from
//! [`operation::ALL_OPERATIONS`], and a lookup allocates nothing.

use std::sync::LazyLock;

use axum::http::Method;
use blockdb::api::operation::{self, GRPC_PERFORM_METHOD, OperationScope, OperationSpec};
use blockdb::unstable::access::AccessRequirement;
use blockdb::unstable::access::Permission::{Follow, Read, Write};

use super::RequestKind;

/// The maximum number of segments in a route, without the leading `/v1`.
const SEGMENTS_MAX: usize = 8;
/// A gRPC method with one of these endings is a variant of the method without it.
const VARIANT_SUFFIXES: [&str; 2] = ["Each", "InParts"];
/// Routes that no operation names, each with the route whose properties it shares.
const ALIASES: &[(&str, &str)] = &[
    ("POST /collections/{collection}/import", "POST /collections/{collection}/records"),
    ("POST /collections/{collection}/explain", "POST /collections/{collection}/find"),
];

/// Endpoints whose kind does not follow from their operations. A change here is visible in metrics, and in which node
/// responds.
const KIND_OVERRIDES: &[(&str, RequestKind)] = &[
    // Its kind depends on the operation that the message names.
    (GRPC_PERFORM_METHOD, RequestKind::Other),
    // Sealing needs the permission to write, but writes no record.
    ("Seal", RequestKind::Other),
    ("POST /collections/{collection}/seal", RequestKind::Other),
];

static GRPC_METHODS: LazyLock<Vec<(&str, Endpoint)>> =
    LazyLock::new(|| build_endpoints(|spec| spec.grpc));
static HTTP_ROUTES: LazyLock<Vec<RouteEntry>> = LazyLock::new(build_routes);

/// The combined properties of the operations that share an HTTP route or a gRPC method.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    /// What its requests do with records.
    pub kind: RequestKind,
    /// The data that its requests concern.
    pub scope: OperationScope,
    /// Whether a client may repeat each of its operations.
    can_repeat: bool,
}

impl Endpoint {
    /// The endpoint of a method of `blockdb.v1.BlockDB`. `None` if no operation names the method.
    pub fn for_grpc(method: &str) -> Option<Endpoint> {
        let base = VARIANT_SUFFIXES.iter().find_map(|suffix| method.strip_suffix(suffix));
        let find = |method_name: &str| GRPC_METHODS.iter().find(|(name, _)| *name == method_name);
        find(method).or_else(|| find(base?)).map(|(_, endpoint)| *endpoint)
    }

    /// The endpoint of an HTTP request. `None` if no operation names its route.
    pub fn for_http(method: &Method, path: &str) -> Option<Endpoint> {
        let mut segments = [""; SEGMENTS_MAX];
        let mut count = 0;
        for segment in path.strip_prefix("/v1/")?.split('/') {
            *segments.get_mut(count)? = segment;
            count += 1;
        }
        // An extension only selects the format of the response. A parameter matches also without its end.
        let last = &mut segments[count - 1];
        *last = last.split('.').next()?;
        let route =
            HTTP_ROUTES.iter().find(|route| route.matches(method.as_str(), &segments[..count]));
        route.map(|route| route.endpoint)
    }

    /// Whether a node may forward a request again after the leader may have executed it.
    ///
    /// [`OperationSpec::can_repeat`] alone is not enough. For writes it relies on a request id, which an HTTP client can omit.
    pub fn can_retry_forwarding(method: &Method, path: &str) -> bool {
        matches!(*method, Method::GET | Method::HEAD)
            && Endpoint::for_http(method, path).is_none_or(|endpoint| endpoint.can_repeat)
    }

    /// Combines the specifications of `operations`, which must not be empty.
    fn from_specs(operations: &[OperationSpec]) -> Endpoint {
        let any = |test: fn(&OperationSpec) -> bool| operations.iter().any(test);
        // A transaction needs only a login, because each of its writes is checked separately.
        let kind = if any(|it| {
            it.writes
                && matches!(
                    it.needs,
                    AccessRequirement::Single(Write) | AccessRequirement::Authenticated
                )
        }) {
            RequestKind::Write
        } else if any(|it| it.writes) {
            RequestKind::Other
        } else if any(|it| it.is_feed) {
            RequestKind::Feed
        } else if any(|it| matches!(it.needs, AccessRequirement::Single(Read | Follow))) {
            RequestKind::Read
        } else {
            RequestKind::Other
        };
        let can_repeat = operations.iter().all(|it| it.can_repeat);
        Endpoint { kind, scope: operations[0].scope, can_repeat }
    }

    /// Applies the entry of [`KIND_OVERRIDES`] for `name`, if there is one.
    fn with_override(self, name: &str) -> Endpoint {
        let kind_override = KIND_OVERRIDES.iter().find(|(endpoint, _)| *endpoint == name);
        kind_override.map_or(self, |&(_, kind)| Endpoint { kind, ..self })
    }
}

/// An HTTP route, prepared for comparisons.
struct RouteEntry {
    method: &'static str,
    /// The segments of its path. `None` is a parameter.
    segments: Vec<Option<&'static str>>,
    endpoint: Endpoint,
}

impl RouteEntry {
    fn matches(&self, method: &str, segments: &[&str]) -> bool {
        let mut pairs = self.segments.iter().zip(segments);
        self.segments.len() == segments.len()
            && self.method == method
            && pairs.all(|(expected, found)| expected.is_none_or(|text| text == *found))
    }
}

/// Groups all operations by their name in one interface.
fn build_endpoints(
    name_of: fn(&OperationSpec) -> Option<&'static str>,
) -> Vec<(&'static str, Endpoint)> {
    let specs = || operation::ALL_OPERATIONS.iter().map(|registration| registration.facts);
    let mut endpoints: Vec<(&str, Endpoint)> = Vec::new();
    for name in specs().filter_map(|spec| name_of(&spec)) {
        if endpoints.iter().all(|(known, _)| *known != name) {
            let operations: Vec<OperationSpec> =
                specs().filter(|spec| name_of(spec) == Some(name)).collect();
            endpoints.push((name, Endpoint::from_specs(&operations).with_override(name)));
        }
    }
    endpoints
}

fn build_routes() -> Vec<RouteEntry> {
    let mut routes = Vec::new();
    let mut by_name = build_endpoints(|spec| spec.http);
    for (alias, original) in ALIASES {
        let found = by_name.iter().find(|(name, _)| name == original);
        let (_, endpoint) = *found.expect("an operation names the route of each alias");
        by_name.push((alias, endpoint));
    }
    for (name, mut endpoint) in by_name {
        let (method, path) = name.split_once(" /").expect("a route has a method and a path");
        let segments: Vec<_> =
            path.split('/').map(|text| (!text.starts_with('{')).then_some(text)).collect();
        // A feed shares its route with a read that ends. Only the response shows which of them it is.
        if endpoint.kind == RequestKind::Feed {
            endpoint.kind = RequestKind::Read;
        }
        // The router answers HEAD with the handler of GET.
        if method == "GET" {
            routes.push(RouteEntry { method: "HEAD", segments: segments.clone(), endpoint });
        }
        routes.push(RouteEntry { method, segments, endpoint });
    }
    // As in the router, a fixed segment has priority over a parameter.
    routes.sort_by_key(|route| route.segments.iter().filter(|it| it.is_none()).count());
    routes
}

#[cfg(test)]
mod tests;
