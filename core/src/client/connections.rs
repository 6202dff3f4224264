//! The connections to one address. As a service, they send each request over the connection that suits it.

pub(super) mod socket_activity;
mod watchdog;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response, StatusCode};
use tonic::codegen::{Service, StdError};
use tonic::transport::Endpoint;

use crate::client::dialing::{Dialer, LocalConnector};
use crate::client::identity::{DatabaseIdentity, MAX_STREAMS_HEADER_NAME};
use crate::client::pool::{ConnectionPool, PermitBody, TrafficClass, connection_window_bytes};
use crate::client::security::ClientSecurity;
use crate::client::status::{
    connection_failure_status, local_connection_failure_status, status_from_error,
};
use crate::client::transport::BoxedFuture;
use crate::client::transport::call_stream::client::GrpcConnection;
use crate::error::Result;

use socket_activity::Sockets;
use watchdog::Watchdog;

/// Flow-control window of a stream. It is large, so that scans and imports do not wait for round trips.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Time limit for opening a connection. The machine may have vanished. The call then makes another attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for one of several nodes, because another one may respond at once.
const NODE_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection with a request in progress sends a ping after this time without a message.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The owner of a shared folder counts as failed if it does not respond to a ping within this time.
const LOCAL_PING_TIMEOUT: Duration = Duration::from_secs(4);
/// In a network, a ping can wait behind data for long. So the [`Watchdog`] decides, and this limit is never reached.
const NETWORK_PING_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Maximum size of a response's headers. A proxy can add long ones.
const HEADER_BYTES_MAX: u32 = 256 << 10;

/// The connections to one address. Clones share them.
#[derive(Clone)]
pub struct NodeConnections(Arc<NodeEndpoint>);

struct NodeEndpoint {
    /// `None` for a server without an address.
    url: Option<String>,
    pool: ConnectionPool<Arc<GrpcConnection>>,
    identity: Arc<DatabaseIdentity>,
    /// `None` for a server without an address.
    watchdog: Option<Arc<Watchdog>>,
}

impl fmt::Debug for NodeConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeConnections").field(&self.0.url).field(&self.0.pool).finish()
    }
}

impl NodeConnections {
    /// Prepares the connections to `url`. They are opened when they are needed. If the client `has_other_nodes`, it
    /// soon fails over from a node that does not respond. Otherwise it waits longer for its only server.
    pub(super) fn new(
        url: &str,
        has_other_nodes: bool,
        security: &ClientSecurity,
        identity: Arc<DatabaseIdentity>,
    ) -> Result<Self> {
        let connect_timeout = if has_other_nodes { NODE_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        let endpoint = security.endpoint(url)?;
        let new_dialer = move |sockets| Dialer::tcp(connect_timeout, sockets);
        let pool = new_pool(endpoint.clone(), new_dialer, NETWORK_PING_TIMEOUT);
        let watchdog = Some(Watchdog::new(endpoint, pool.clone(), has_other_nodes));
        let url = Some(url.trim_end_matches('/').to_owned());
        Ok(NodeConnections(Arc::new(NodeEndpoint { url, pool, identity, watchdog })))
    }

    /// Prepares the connections to a server without an address.
    pub(super) fn local(server: &Arc<dyn LocalConnector>, identity: Arc<DatabaseIdentity>) -> Self {
        // The HTTP/2 library needs an address, but does not use it.
        let endpoint = Endpoint::from_static("http://localhost");
        let dialer = Dialer::Local(Arc::downgrade(server));
        let pool = new_pool(endpoint, move |_| dialer.clone(), LOCAL_PING_TIMEOUT);
        NodeConnections(Arc::new(NodeEndpoint { url: None, pool, identity, watchdog: None }))
    }

    /// Checks that the server has the same database as the other addresses of the client. Does not need a token. An
    /// error that prevents the comparison is ignored, because each later request is checked too.
    pub(super) async fn check_database_id(mut self) -> Result<(), Status> {
        match self.call(liveness_request()).await.map(drop).map_err(Status::from_error) {
            Err(status) if status.code() == tonic::Code::InvalidArgument => Err(status),
            _ => Ok(()),
        }
    }
}

/// A request that every server responds to, also without a token.
fn liveness_request() -> Request<Body> {
    Request::get("/health/live").body(Body::empty()).expect("the path is valid")
}

/// Returns a pool of connections with the settings that all have.
fn new_pool(
    endpoint: Endpoint,
    new_dialer: impl Fn(Arc<Sockets>) -> Dialer + Send + Sync + 'static,
    ping_timeout: Duration,
) -> ConnectionPool<Arc<GrpcConnection>> {
    let endpoint = endpoint
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(ping_timeout)
        .initial_connection_window_size(connection_window_bytes(STREAM_WINDOW_BYTES))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .http2_max_header_list_size(HEADER_BYTES_MAX);
    ConnectionPool::new(move || {
        let sockets = Arc::new(Sockets::default());
        let channel = endpoint.connect_with_connector_lazy(new_dialer(sockets.clone()));
        Arc::new(GrpcConnection::new(channel, sockets))
    })
}

impl NodeEndpoint {
    fn check_headers(&self, headers: &HeaderMap) -> Result<()> {
        let requests_max = headers
            .get(MAX_STREAMS_HEADER_NAME)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        requests_max
            .into_iter()
            .for_each(|requests_max| self.pool.limit_requests_per_connection(requests_max));
        self.identity.check_response_headers(self.url.as_deref().unwrap_or_default(), headers)
    }

    /// Fails if a proxy has responded in place of the server. Otherwise a stream would count as open, and fail later at the
    /// proxy's error page. The server may have executed the request, so it counts as sent.
    fn check_not_proxy_failure(&self, response: &Response<Body>) -> Result<(), Status> {
        let status = response.status();
        let is_gateway_error = matches!(
            status,
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
        );
        if !is_gateway_error || response.headers().contains_key("grpc-status") {
            return Ok(());
        }
        let url = self.url.as_deref().unwrap_or_default();
        Err(Status::unavailable(format!(
            "cannot use {url}: the proxy cannot reach the server (HTTP {status}); check that the server is running"
        )))
    }

    /// The status of a request that failed without a response.
    fn failure_status(&self, error: StdError) -> Status {
        match &self.url {
            Some(url) => connection_failure_status(url, error),
            None => local_connection_failure_status(&*error),
        }
    }
}

/// Must be called on a Tokio runtime.
impl Service<Request<Body>> for NodeConnections {
    type Response = Response<PermitBody<Body, Arc<GrpcConnection>>>;
    type Error = StdError;
    type Future = BoxedFuture<Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        // A request that finds all connections full gets an error and does not wait.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let node = self.0.clone();
        Box::pin(async move {
            let class = TrafficClass::from_path(request.uri().path());
            let acquired = node.pool.acquire(class);
            let (connection, permit) = acquired.map_err(|error| status_from_error(&error))?;
            if let Some(watchdog) = &node.watchdog {
                connection.sockets.note_request();
                watchdog.ensure_running();
            }
            node.identity.add_request_header(request.headers_mut());
            let mut response =
                connection.send(request).await.map_err(|error| node.failure_status(error))?;
            node.check_not_proxy_failure(&response)?;
            node.check_headers(response.headers()).map_err(|error| status_from_error(&error))?;
            if class == TrafficClass::Stream {
                response.extensions_mut().insert(connection.sockets.clone());
            }
            Ok(response.map(|body| PermitBody::new(body, permit)))
        })
    }
}
