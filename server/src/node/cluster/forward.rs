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
use blockdb::api::remote::pool::{Placed, Pool, Use, connection_window_bytes};
use blockdb::api::remote::reads::{LEADER, SEEN};
use blockdb::hosting::node::members;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use tokio::time::{Duration, sleep};

use super::origin;
use super::reading::{self, Wish};
use super::{Cluster, Leader};
use crate::node::groups::{self, Again, Groups};
use crate::requests::forwarded::Forwarded;
use crate::requests::front::{Endpoint, Outcome, Protocol, refuse};
use crate::requests::problem::body_incomplete;
use crate::requests::{agreed, console};

/// Bodies up to this size are buffered, so that they can be sent again to a new leader.
const HELD_BYTES_MAX: u64 = 1 << 20;
/// The requests of operators. They contain no data.
const OPERATIONS: &str = "/blockdb.cluster.v1.Cluster/";
/// The request to remove a node.
const REMOVE: &str = "/blockdb.cluster.v1.Cluster/Remove";
const LEADER_HEADER: HeaderName = HeaderName::from_static(LEADER);
const SEEN_HEADER: HeaderName = HeaderName::from_static(SEEN);
/// Data of one response that a node reads ahead of its client.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const ATTEMPTS_MAX: usize = 250;
const PAUSE: Duration = Duration::from_millis(20);

/// A pool of connections to leaders.
#[derive(Debug)]
pub struct Forwarding(Pool<Client<HttpsConnector<HttpConnector>, Body>>);

impl Forwarding {
    /// A pool that uses `tls` for leaders that demand it.
    pub fn new(tls: Arc<ClientConfig>) -> Self {
        Forwarding(Pool::new(move || Forwarding::connection(&tls)))
    }

    /// A client that sends all requests to one leader over one connection.
    fn connection(tls: &ClientConfig) -> Client<HttpsConnector<HttpConnector>, Body> {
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
fn use_of(parts: &Parts, is_short: bool) -> Use {
    let has = |name: HeaderName, kind: &str| {
        parts.headers.get(name).and_then(|value| value.to_str().ok()?.find(kind)).is_some()
    };
    match Use::of(parts.uri.path()) {
        // The body of a gRPC request has no length.
        Use::Call if !is_short && !has(CONTENT_TYPE, "application/grpc") => Use::Upload,
        Use::Call if has(ACCEPT, "event-stream") || has(ACCEPT, "ndjson") => Use::Stream,
        Use::Call if matches!(parts.uri.path().rsplit('.').next(), Some("sse" | "ndjson")) => {
            Use::Stream
        }
        used => used,
    }
}

/// Whether a request is answered by the node that receives it.
fn is_own(path: &str) -> bool {
    let own = [
        "/health/",
        "/metrics",
        "/openapi.json",
        "/grpc.",
        "/blockdb.cluster.v1.Cluster/Status",
        "/blockdb.cluster.v1.Cluster/Drain",
    ];
    let is_page = path == "/" || console::is_page(path);
    is_page || own.iter().any(|prefix| path.starts_with(prefix)) || is_of_node(path)
}

/// Whether a path belongs to an operation on the files or the machine of one node.
fn is_of_node(path: &str) -> bool {
    static OF_NODE: LazyLock<Vec<Operation>> = LazyLock::new(|| {
        catalogue::OPERATIONS.iter().filter(|it| it.is_of_node).copied().collect()
    });
    let route = path.strip_prefix("/v1");
    let method = path.strip_prefix("/blockdb.v1.BlockDB/");
    OF_NODE.iter().any(|operation| {
        let http = operation.http.and_then(|http| http.split_once(' ')).map(|(_, route)| route);
        (route.is_some() && route == http) || (method.is_some() && method == operation.grpc)
    })
}

/// Answers `request` with `handler` if this node may do so, and forwards it to the leader otherwise. A header of the
/// response states the newest log entry whose effects it may show.
pub async fn serve<F: Future<Output = Response<Body>>>(
    cluster: &Cluster,
    groups: &Groups,
    protocol: Protocol,
    has_tokens: bool,
    mut request: Request<Body>,
    answer: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    origin::read(cluster.identity, &mut request);
    if is_own(request.uri().path()) {
        return answer(request).await;
    }
    if let Some(ended) = cluster.contact.ended() {
        return refuse(protocol, &ended);
    }
    if groups.exist() {
        // The future is large, and most clusters have one group.
        return Box::pin(groups::serve(groups, protocol, request, answer)).await;
    }
    let mut response = match Wish::of(&request, has_tokens) {
        Ok(Some(wish)) => reading::serve(cluster, protocol, wish, request, answer).await,
        Ok(None) => by_root(cluster, protocol, request, answer).await,
        Err(error) => refuse(protocol, &error),
    };
    response.headers_mut().entry(SEEN_HEADER).or_insert_with(|| cluster.applied().into());
    response
}

/// Like [`serve_on_leader`] for group 0, whose leader also answers operators.
pub async fn by_root<F: Future<Output = Response<Body>>>(
    cluster: &Cluster,
    protocol: Protocol,
    request: Request<Body>,
    answer: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    match request.uri().path() == REMOVE {
        true => removal(cluster, protocol, request, answer).await,
        false => by_leader(cluster, protocol, request, answer).await,
    }
}

/// Answers `request` with `handler` if this node leads, and forwards it otherwise.
pub async fn by_leader<F: Future<Output = Response<Body>>>(
    cluster: &Cluster,
    protocol: Protocol,
    request: Request<Body>,
    answer: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let was_forwarded = request.extensions().get::<Forwarded>().is_some();
    match cluster.leader().await {
        Err(error) => refuse(protocol, &error),
        Ok(Leader::Own(permit)) => {
            // A client may have read newer data from another node. The response must not be older.
            if let Err(error) = cluster.rounds.catch_up().await {
                return refuse(protocol, &error);
            }
            // The operator may have asked this node to transfer the leadership.
            let is_operation = request.uri().path().starts_with(OPERATIONS);
            let (response, written) = agreed::during(answer(request)).await;
            // A failure contains no data. After a write without a majority, it reports an unknown outcome.
            let has_failed = Outcome::of(protocol, &response) == Outcome::Failed;
            // Other nodes have agreed to a write, so this one was the leader during the call.
            if has_failed || is_operation || written == Some(permit) {
                return response;
            }
            // A deposed leader does not know that another node leads, and would return old data.
            match cluster.confirm(permit).await {
                Ok(()) => response,
                Err(error) => {
                    // Not `not_leader`, which promises that nothing was written.
                    let detail = format!(
                        "the leader may have changed; the request may have been carried out: {}",
                        error.detail()
                    );
                    refuse(protocol, &Error::new(Code::Unavailable, detail))
                }
            }
        }
        Ok(Leader::Other(_)) if was_forwarded => {
            Again::Leader.refuse(protocol, &Error::new(Code::NotLeader, "another node leads now"))
        }
        Ok(Leader::Other(address)) => match forward(cluster, address, request).await {
            Ok(response) => response,
            Err(error) if error.code() == Code::NotLeader => Again::Leader.refuse(protocol, &error),
            Err(error) => refuse(protocol, &error),
        },
    }
}

/// Answers a request to remove a node. If this node leads and is the one to remove, it hands over the leadership and
/// refuses the request. Then the request is forwarded to the new leader.
async fn removal<F: Future<Output = Response<Body>>>(
    cluster: &Cluster,
    protocol: Protocol,
    request: Request<Body>,
    answer: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let copy = match buffered(request, HELD_BYTES_MAX as usize).await {
        Ok(copy) => copy,
        Err(error) => return refuse(protocol, &error),
    };
    let request = || copy.clone().map(Body::from);
    let has_led = cluster.database.leads();
    let response = by_leader(cluster, protocol, request(), answer).await;
    let has_failed = Outcome::of(protocol, &response) == Outcome::Failed;
    let leader = members::leader(&cluster.node).filter(|(node, _)| *node != cluster.identity.node);
    match leader {
        Some((_, leader)) if has_led && has_failed => {
            let sent = forward(cluster, leader.client_address().to_owned(), request()).await;
            sent.unwrap_or_else(|error| refuse(protocol, &error))
        }
        _ => response,
    }
}

/// Reads the body of a request, so that the request can be cloned.
pub async fn buffered(request: Request<Body>, bytes_max: usize) -> Result<Request<Bytes>> {
    let (parts, body) = request.into_parts();
    Ok(Request::from_parts(parts, to_bytes(body, bytes_max).await.map_err(body_incomplete)?))
}

/// Converts the headers of a request for a new HTTP/2 connection. Also returns whether its body is short enough to be
/// kept.
fn prepare(cluster: &Cluster, parts: &mut Parts, body: &Body) -> bool {
    for name in [CONNECTION, UPGRADE, TRANSFER_ENCODING, HOST, TE] {
        parts.headers.remove(name);
    }
    let kind = parts.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    if kind.starts_with(b"application/grpc") {
        parts.headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    origin::sign(cluster.identity, parts);
    parts.version = Version::HTTP_2;
    // A body without a length is a stream.
    let length =
        parts.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    body.is_end_stream() || length.is_some_and(|bytes: u64| bytes <= HELD_BYTES_MAX)
}

/// Sends a prepared request to the node at `address`. Fails with `not_leader` if the request did not arrive, or if
/// repeating it is harmless.
async fn send(
    cluster: &Cluster,
    address: &str,
    mut parts: Parts,
    body: Body,
    is_short: bool,
) -> Result<Response<Body>> {
    let can_repeat = Endpoint::can_forward_again(&parts.method, parts.uri.path());
    parts.uri = uri_at(&parts.uri, address, cluster.tls.clients.load().is_some())?;
    let forwarding = cluster.forwarding();
    let (client, place) = forwarding.1.0.take(use_of(&parts, is_short))?;
    match client.request(Request::from_parts(parts, body)).await {
        Ok(response) => Ok(response.map(|body| Body::new(Placed::new(body, place)))),
        Err(error) if error.is_connect() || can_repeat => {
            Err(Error::new(Code::NotLeader, format!("the node at {address} cannot be reached")))
        }
        Err(error) => {
            let detail =
                format!("the leader failed; the request may have been carried out: {error}");
            Err(Error::new(Code::Unavailable, detail))
        }
    }
}

/// Sends a request to the node at `address`. Fails with `not_leader` if it can be sent to another one instead.
pub async fn forward_once(
    cluster: &Cluster,
    address: &str,
    request: Request<Body>,
) -> Result<Response<Body>> {
    let (mut parts, body) = request.into_parts();
    let is_short = prepare(cluster, &mut parts, &body);
    send(cluster, address, parts, body, is_short).await
}

async fn forward(
    cluster: &Cluster,
    mut address: String,
    request: Request<Body>,
) -> Result<Response<Body>> {
    let (mut parts, body) = request.into_parts();
    let is_short = prepare(cluster, &mut parts, &body);
    let (held, mut whole): (Option<Bytes>, Option<Body>) = match is_short {
        true => {
            (Some(to_bytes(body, HELD_BYTES_MAX as usize).await.map_err(body_incomplete)?), None)
        }
        false => (None, Some(body)),
    };
    // Send the request until a leader accepts it.
    for _ in 0..ATTEMPTS_MAX {
        let body = match (&held, whole.take()) {
            (Some(bytes), _) => Body::from(bytes.clone()),
            (None, Some(body)) => body,
            (None, None) => break,
        };
        match send(cluster, &address, parts.clone(), body, is_short).await {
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
        sleep(PAUSE).await;
        match cluster.leader().await? {
            Leader::Other(next) => address = next,
            Leader::Own(_) => address = cluster.own_address()?,
        }
    }
    let detail = format!(
        "the leader at {address} cannot be reached, and there is no new one yet: more than half of the voters must run"
    );
    // With further groups, the caller has kept the message of a gRPC call, and can send it again.
    let status = cluster.database.status();
    let has_groups = status.is_part || status.has_groups;
    Err(Error::new(if has_groups { Code::NotLeader } else { Code::Unavailable }, detail))
}

/// The same resource at another node. All nodes of a cluster use TLS for clients, or none does.
fn uri_at(uri: &Uri, address: &str, is_encrypted: bool) -> Result<Uri> {
    let wrong = |error: String| Error::new(Code::Internal, format!("{address:?}: {error}"));
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(if is_encrypted { Scheme::HTTPS } else { Scheme::HTTP });
    let authority: Authority = address.parse().map_err(|error| wrong(format!("{error}")))?;
    parts.authority = Some(authority);
    Uri::from_parts(parts).map_err(|error| wrong(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::is_own;

    #[test]
    fn a_node_answers_requests_about_its_own_files_and_leaves_others_to_the_leader() {
        for path in ["/v1/backup", "/v1/encrypt", "/blockdb.v1.BlockDB/PerformOnNode", "/metrics"] {
            assert!(is_own(path), "{path}");
        }
        for path in ["/v1/erase-subject", "/blockdb.v1.BlockDB/Perform", "/v1/collections/backup"] {
            assert!(!is_own(path), "{path}");
        }
    }
}
