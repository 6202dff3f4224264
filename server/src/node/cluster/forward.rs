//! Forwards requests to the leader and returns its responses unchanged, so that clients can use any node with any
//! protocol.

use std::sync::{Arc, LazyLock};

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, TE, TRANSFER_ENCODING, UPGRADE,
};
use axum::http::request::Parts;
use axum::http::uri::{Authority, Scheme, Uri};
use axum::http::{HeaderName, HeaderValue, Request, Response, Version};
use blockdb::api::catalogue::{self, Operation};
use blockdb::api::remote::pool::{
    ConnectionPool, PermitBody, TrafficClass, connection_window_bytes,
};
use blockdb::api::remote::reads::{LEADER_ADDRESS_HEADER, SEEN_POSITION_HEADER};
use blockdb::unstable::node::members;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use tokio::time::{Duration, sleep};

use super::client_address;
use super::follower_reads::{self, ReadConsistency};
use super::{ClusterNode, LeaderLocation};
use crate::node::groups::{self, GroupManager, RerouteReason};
use crate::requests::forwarded::ForwardedFor;
use crate::requests::middleware::{
    Endpoint, Protocol, RequestEffect, RequestOutcome, error_response,
};
use crate::requests::problem::body_incomplete_error;
use crate::requests::{console, write_tracking};

/// Bodies up to this size are buffered, so that they can be sent again to a new leader.
const BUFFERED_BODY_BYTES_MAX: u64 = 1 << 20;
/// The requests of operators. They contain no data.
const ADMIN_PATH_PREFIX: &str = "/blockdb.cluster.v1.Cluster/";
/// The request to remove a node.
const REMOVE_NODE_PATH: &str = "/blockdb.cluster.v1.Cluster/Remove";
const LEADER_HEADER: HeaderName = HeaderName::from_static(LEADER_ADDRESS_HEADER);
const SEEN_POSITION_HEADER_NAME: HeaderName = HeaderName::from_static(SEEN_POSITION_HEADER);
/// Data of one response that a node reads ahead of its client.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const ATTEMPTS_MAX: usize = 250;
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A pool of connections to leaders.
#[derive(Debug)]
pub struct ForwardingPool(ConnectionPool<Client<HttpsConnector<HttpConnector>, Body>>);

impl ForwardingPool {
    /// A pool that uses `tls` for leaders that demand it.
    pub fn new(tls: Arc<ClientConfig>) -> Self {
        ForwardingPool(ConnectionPool::new(move || ForwardingPool::new_client(&tls)))
    }

    /// A client that sends all requests to one leader over one connection.
    fn new_client(tls: &ClientConfig) -> Client<HttpsConnector<HttpConnector>, Body> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(Duration::from_secs(1)));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls.clone())
            .https_or_http()
            .enable_http2()
            .wrap_connector(connector);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.http2_only(true);
        builder.http2_initial_stream_window_size(STREAM_WINDOW_BYTES);
        let window_bytes = connection_window_bytes(STREAM_WINDOW_BYTES);
        builder.http2_initial_connection_window_size(window_bytes);
        builder.timer(hyper_util::rt::TokioTimer::new());
        builder.http2_keep_alive_interval(Duration::from_secs(1));
        builder.http2_keep_alive_timeout(Duration::from_secs(2));
        builder.build(connector)
    }
}

/// How a request uses its connection to the leader.
fn traffic_class(parts: &Parts, is_small_body: bool) -> TrafficClass {
    let header_contains = |name: HeaderName, media_type: &str| {
        parts.headers.get(name).and_then(|value| value.to_str().ok()?.find(media_type)).is_some()
    };
    match TrafficClass::from_path(parts.uri.path()) {
        // The body of a gRPC request has no length.
        TrafficClass::Call
            if !is_small_body && !header_contains(CONTENT_TYPE, "application/grpc") =>
        {
            TrafficClass::Upload
        }
        TrafficClass::Call
            if header_contains(ACCEPT, "event-stream") || header_contains(ACCEPT, "ndjson") =>
        {
            TrafficClass::Stream
        }
        TrafficClass::Call
            if matches!(parts.uri.path().rsplit('.').next(), Some("sse" | "ndjson")) =>
        {
            TrafficClass::Stream
        }
        class => class,
    }
}

/// Whether a request is answered by the node that receives it.
fn is_served_locally(path: &str) -> bool {
    let local_prefixes = [
        "/health/",
        "/metrics",
        "/openapi.json",
        "/grpc.",
        "/blockdb.cluster.v1.Cluster/Status",
        "/blockdb.cluster.v1.Cluster/Drain",
    ];
    let is_page = path == "/" || console::is_console_path(path);
    is_page
        || local_prefixes.iter().any(|prefix| path.starts_with(prefix))
        || is_node_operation(path)
}

/// Whether a path belongs to an operation on the files or the machine of one node.
fn is_node_operation(path: &str) -> bool {
    static NODE_OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(|| {
        catalogue::OPERATIONS.iter().filter(|it| it.is_of_node).copied().collect()
    });
    let route = path.strip_prefix("/v1");
    let method = path.strip_prefix("/blockdb.v1.BlockDB/");
    NODE_OPERATIONS.iter().any(|operation| {
        let http = operation.http.and_then(|http| http.split_once(' ')).map(|(_, route)| route);
        (route.is_some() && route == http) || (method.is_some() && method == operation.grpc)
    })
}

/// Answers `request` with `handler` if this node may do so, and forwards it to the leader otherwise. A header of the
/// response states the newest log entry whose effects it may show.
pub async fn serve_or_forward<F: Future<Output = Response<Body>>>(
    cluster_node: &ClusterNode,
    groups: &GroupManager,
    protocol: Protocol,
    requires_tokens: bool,
    mut request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    client_address::extract_signed_client_address(cluster_node.identity, &mut request);
    if is_served_locally(request.uri().path()) {
        return handler(request).await;
    }
    if let Some(retired_error) = cluster_node.leader_contact.retirement_error() {
        return error_response(protocol, &retired_error);
    }
    if groups.select_local_replicas(&mut request) {
        return Box::pin(groups.serve_locally(request, handler)).await;
    }
    if groups.has_secondary_groups() {
        // The future is large, and most clusters have one group.
        return Box::pin(groups::serve_routed(groups, protocol, request, handler)).await;
    }
    let mut response = match ReadConsistency::from_request(&request, requires_tokens) {
        Ok(Some(consistency)) => {
            follower_reads::serve_read(cluster_node, protocol, consistency, request, handler).await
        }
        Ok(None) => serve_on_group_zero_leader(cluster_node, protocol, request, handler).await,
        Err(error) => error_response(protocol, &error),
    };
    response
        .headers_mut()
        .entry(SEEN_POSITION_HEADER_NAME)
        .or_insert_with(|| cluster_node.applied_index().into());
    response
}

/// Like [`serve_on_leader`] for group 0, whose leader also answers operators.
pub async fn serve_on_group_zero_leader<F: Future<Output = Response<Body>>>(
    cluster_node: &ClusterNode,
    protocol: Protocol,
    request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    if request.uri().path() == REMOVE_NODE_PATH {
        serve_node_removal(cluster_node, protocol, request, handler).await
    } else {
        serve_on_leader(cluster_node, protocol, request, handler).await
    }
}

/// Answers `request` with `handler` if this node leads, and forwards it otherwise.
pub async fn serve_on_leader<F: Future<Output = Response<Body>>>(
    cluster_node: &ClusterNode,
    protocol: Protocol,
    request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let was_forwarded = request.extensions().get::<ForwardedFor>().is_some();
    match cluster_node.leader().await {
        Err(error) => error_response(protocol, &error),
        Ok(LeaderLocation::Local(permit)) => {
            // A client may have read newer data from another node. The response must not be older.
            if let Err(error) = cluster_node.read_index.wait_for_announced_commit().await {
                return error_response(protocol, &error);
            }
            // The operator may have asked this node to transfer the leadership.
            let is_admin_request = request.uri().path().starts_with(ADMIN_PATH_PREFIX);
            let effect = RequestEffect::of(&request);
            let (response, write_permit) = write_tracking::track_writes(handler(request)).await;
            // A failure contains no data. After a write without a majority, it reports an unknown outcome.
            let has_failed =
                RequestOutcome::from_response(protocol, &response) == RequestOutcome::Failed;
            // Other nodes have agreed to a write, so this one was the leader during the call.
            if has_failed || is_admin_request || write_permit == Some(permit) {
                return response;
            }
            // A deposed leader does not know that another node leads, and would return old data.
            match cluster_node.confirm_leadership(permit).await {
                Ok(()) => response,
                Err(error) => {
                    // Not `not_leader`, which promises that nothing was written.
                    let detail = format!(
                        "the leader may have changed; the request may have been carried out: {}",
                        error.detail()
                    );
                    error_response(
                        protocol,
                        &effect.in_doubt(Error::new(Code::Unavailable, detail)),
                    )
                }
            }
        }
        Ok(LeaderLocation::Remote(_)) if was_forwarded => RerouteReason::NotLeader
            .refusal_response(protocol, &Error::new(Code::NotLeader, "another node leads now")),
        Ok(LeaderLocation::Remote(address)) => {
            match forward_with_retries(cluster_node, address, request).await {
                Ok(response) => response,
                Err(error) if error.code() == Code::NotLeader => {
                    RerouteReason::NotLeader.refusal_response(protocol, &error)
                }
                Err(error) => error_response(protocol, &error),
            }
        }
    }
}

/// Answers a request to remove a node. If this node leads and is the one to remove, it hands over the leadership and
/// refuses the request. Then the request is forwarded to the new leader.
async fn serve_node_removal<F: Future<Output = Response<Body>>>(
    cluster_node: &ClusterNode,
    protocol: Protocol,
    request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let buffered_request = match buffer_body(request, BUFFERED_BODY_BYTES_MAX as usize).await {
        Ok(buffered_request) => buffered_request,
        Err(error) => return error_response(protocol, &error),
    };
    let request = || buffered_request.clone().map(Body::from);
    let was_leader = cluster_node.database.is_leader();
    let response = serve_on_leader(cluster_node, protocol, request(), handler).await;
    let has_failed = RequestOutcome::from_response(protocol, &response) == RequestOutcome::Failed;
    let leader = members::leader(&cluster_node.raft_node)
        .filter(|(node, _)| *node != cluster_node.identity.node_id);
    match leader {
        Some((_, leader)) if was_leader && has_failed => {
            let forward_result =
                forward_with_retries(cluster_node, leader.client_address().to_owned(), request())
                    .await;
            forward_result.unwrap_or_else(|error| error_response(protocol, &error))
        }
        _ => response,
    }
}

/// Reads the body of a request, so that the request can be cloned.
pub async fn buffer_body(request: Request<Body>, bytes_max: usize) -> Result<Request<Bytes>> {
    let (parts, body) = request.into_parts();
    Ok(Request::from_parts(parts, to_bytes(body, bytes_max).await.map_err(body_incomplete_error)?))
}

/// Converts the headers of a request for a new HTTP/2 connection. Also returns whether its body is short enough to be
/// kept.
fn prepare_headers(cluster_node: &ClusterNode, parts: &mut Parts, body: &Body) -> bool {
    for name in [CONNECTION, UPGRADE, TRANSFER_ENCODING, HOST, TE] {
        parts.headers.remove(name);
    }
    let media_type = parts.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    if media_type.starts_with(b"application/grpc") {
        parts.headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    client_address::sign_client_address(cluster_node.identity, parts);
    parts.version = Version::HTTP_2;
    // A body without a length is a stream.
    let length =
        parts.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    body.is_end_stream() || length.is_some_and(|bytes: u64| bytes <= BUFFERED_BODY_BYTES_MAX)
}

/// Sends a prepared request to the node at `address`. Fails with `not_leader` if the request did not arrive, or if
/// repeating it is harmless.
async fn send_to_node(
    cluster_node: &ClusterNode,
    address: &str,
    mut parts: Parts,
    body: Body,
    is_small_body: bool,
) -> Result<Response<Body>> {
    let can_repeat = Endpoint::can_retry_forwarding(&parts.method, parts.uri.path());
    parts.uri =
        rewrite_uri(&parts.uri, address, cluster_node.tls.client_tls_config.load().is_some())?;
    // This is a pair of the TLS configuration and the `ForwardingPool` that uses it.
    let forwarding = cluster_node.forwarding_pool();
    let (client, permit) = forwarding.1.0.acquire(traffic_class(&parts, is_small_body))?;
    let request = Request::from_parts(parts, body);
    let effect = RequestEffect::of(&request);
    match client.request(request).await {
        Ok(response) => Ok(response.map(|body| Body::new(PermitBody::new(body, permit)))),
        Err(error) if error.is_connect() || can_repeat => {
            Err(Error::new(Code::NotLeader, format!("the node at {address} cannot be reached")))
        }
        Err(error) => {
            let detail =
                format!("the leader failed; the request may have been carried out: {error}");
            Err(effect.in_doubt(Error::new(Code::Unavailable, detail)))
        }
    }
}

/// Sends a request to the node at `address`. Fails with `not_leader` if it can be sent to another one instead.
pub async fn forward_once(
    cluster_node: &ClusterNode,
    address: &str,
    request: Request<Body>,
) -> Result<Response<Body>> {
    let (mut parts, body) = request.into_parts();
    let is_small_body = prepare_headers(cluster_node, &mut parts, &body);
    send_to_node(cluster_node, address, parts, body, is_small_body).await
}

async fn forward_with_retries(
    cluster_node: &ClusterNode,
    mut address: String,
    request: Request<Body>,
) -> Result<Response<Body>> {
    let (mut parts, body) = request.into_parts();
    let is_small_body = prepare_headers(cluster_node, &mut parts, &body);
    let (buffered_body, mut streamed_body): (Option<Bytes>, Option<Body>) = if is_small_body {
        (
            Some(
                to_bytes(body, BUFFERED_BODY_BYTES_MAX as usize)
                    .await
                    .map_err(body_incomplete_error)?,
            ),
            None,
        )
    } else {
        (None, Some(body))
    };
    // Send the request until a leader accepts it.
    for _ in 0..ATTEMPTS_MAX {
        let body = match (&buffered_body, streamed_body.take()) {
            (Some(bytes), _) => Body::from(bytes.clone()),
            (None, Some(body)) => body,
            (None, None) => break,
        };
        match send_to_node(cluster_node, &address, parts.clone(), body, is_small_body).await {
            Ok(mut response) => {
                // Clients that know this address go there directly from now on.
                let leader = HeaderValue::try_from(&address);
                response.headers_mut().extend(leader.ok().map(|leader| (LEADER_HEADER, leader)));
                return Ok(response);
            }
            Err(error) if error.code() == Code::NotLeader => {}
            Err(error) => return Err(error),
        }
        // Until the election is over, the old leader's address is returned.
        sleep(RETRY_DELAY).await;
        match cluster_node.leader().await? {
            LeaderLocation::Remote(next) => address = next,
            LeaderLocation::Local(_) => address = cluster_node.client_address()?,
        }
    }
    let detail = format!(
        "the leader at {address} cannot be reached, and there is no new one yet: more than half of the voters must run"
    );
    // With further groups, the caller has kept the message of a gRPC call, and can send it again.
    let status = cluster_node.database.status();
    let has_groups = status.is_secondary_group || status.has_groups;
    Err(Error::new(if has_groups { Code::NotLeader } else { Code::Unavailable }, detail))
}

/// The same resource at another node. All nodes of a cluster use TLS for clients, or none does.
fn rewrite_uri(uri: &Uri, address: &str, is_encrypted: bool) -> Result<Uri> {
    let address_error = |error: String| Error::new(Code::Internal, format!("{address:?}: {error}"));
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(if is_encrypted { Scheme::HTTPS } else { Scheme::HTTP });
    let authority: Authority =
        address.parse().map_err(|error| address_error(format!("{error}")))?;
    parts.authority = Some(authority);
    Uri::from_parts(parts).map_err(|error| address_error(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::is_served_locally;

    #[test]
    fn a_node_answers_requests_about_its_own_files_and_leaves_others_to_the_leader() {
        for path in ["/v1/backup", "/v1/encrypt", "/blockdb.v1.BlockDB/PerformOnNode", "/metrics"] {
            assert!(is_served_locally(path), "{path}");
        }
        for path in ["/v1/erase-subject", "/blockdb.v1.BlockDB/Perform", "/v1/collections/backup"] {
            assert!(!is_served_locally(path), "{path}");
        }
    }
}
