//! The connections to one address. As a service, they send each request over the connection that suits it.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::codegen::{Service, StdError};
use tonic::transport::Endpoint;

use crate::client::dialing::{Dial, Dialer};
use crate::client::identity::{Identity, STREAMS};
use crate::client::pool::{Placed, Pool, Use, connection_window_bytes};
use crate::client::security::Security;
use crate::client::status::{of_connection, of_dialled, status_of};
use crate::client::transport::Act;
use crate::client::transport::call_stream::client::Connection;
use crate::error::Result;

/// Flow-control window of a stream. It is large, so that scans and imports do not wait for round trips.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Time limit for a connection to one of several nodes. The machine may have vanished.
const CONNECTED_WITHIN: Duration = Duration::from_secs(3);
/// Interval of pings to one of several nodes during a call.
const PING_EVERY: Duration = Duration::from_secs(1);
/// A node that does not respond to a ping within this time counts as failed. The timeout is not shorter, because on a
/// slow link a ping waits for the data before it.
const PING_WITHIN: Duration = Duration::from_secs(4);
/// Maximum size of a response's headers. Servers of earlier versions send all violations of a schema in them.
const HEADER_BYTES_MAX: u32 = 256 << 10;

/// The connections to one address. Clones share them.
#[derive(Clone)]
pub struct Connections(Arc<Address>);

struct Address {
    /// `None` for a server without an address.
    url: Option<String>,
    pool: Pool<Arc<Connection>>,
    identity: Arc<Identity>,
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Connections").field(&self.0.url).field(&self.0.pool).finish()
    }
}

impl Connections {
    /// Prepares the connections to `url`. They are opened when they are needed. If the client `has_other_nodes`, it
    /// soon fails over from a node that does not respond. Otherwise it waits for `timeout`.
    pub(super) fn new(
        url: &str,
        timeout: Duration,
        has_others: bool,
        security: &Security,
        identity: Arc<Identity>,
    ) -> Result<Self> {
        let (connected_within, ping_every, ping_within) = match has_others {
            true => (timeout.min(CONNECTED_WITHIN), PING_EVERY, PING_WITHIN),
            false => (timeout, (timeout / 3).max(PING_EVERY), (timeout * 2 / 3).max(PING_WITHIN)),
        };
        let dialer = Dialer::of_network(connected_within);
        let pool = pool_of(security.endpoint(url)?, dialer, ping_every, ping_within);
        let url = url.trim_end_matches('/').to_owned();
        Ok(Connections(Arc::new(Address { url: Some(url), pool, identity })))
    }

    /// Prepares the connections to a server without an address.
    pub(super) fn dialing(server: &Arc<dyn Dial>, identity: Arc<Identity>) -> Self {
        // The HTTP/2 library needs an address, but does not use it.
        let endpoint = Endpoint::from_static("http://localhost");
        let pool =
            pool_of(endpoint, Dialer::Local(Arc::downgrade(server)), PING_EVERY, PING_WITHIN);
        Connections(Arc::new(Address { url: None, pool, identity }))
    }

    /// Checks that the server has the same database as the other addresses of the client. Does not need a token. An
    /// error that prevents the comparison is ignored, because each later request is checked too.
    pub(super) async fn compare(mut self) -> Result<(), Status> {
        let request = Request::get("/health/live").body(Body::empty());
        let request = request.expect("the path is valid");
        match self.call(request).await.map(drop).map_err(Status::from_error) {
            Err(status) if status.code() == tonic::Code::InvalidArgument => Err(status),
            _ => Ok(()),
        }
    }
}

/// Returns a pool of connections with the settings that all have.
fn pool_of(
    endpoint: Endpoint,
    dialer: Dialer,
    ping_every: Duration,
    ping_within: Duration,
) -> Pool<Arc<Connection>> {
    let endpoint = endpoint
        .http2_keep_alive_interval(ping_every)
        .keep_alive_timeout(ping_within)
        .initial_connection_window_size(connection_window_bytes(STREAM_WINDOW_BYTES))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .http2_max_header_list_size(HEADER_BYTES_MAX);
    Pool::new(move || {
        Arc::new(Connection::new(endpoint.connect_with_connector_lazy(dialer.clone())))
    })
}

impl Address {
    fn check(&self, headers: &HeaderMap) -> Result<()> {
        let requests_max = headers.get(STREAMS).and_then(|value| value.to_str().ok()?.parse().ok());
        requests_max.into_iter().for_each(|requests_max| self.pool.limit(requests_max));
        self.identity.check(self.url.as_deref().unwrap_or_default(), headers)
    }

    /// The status of a request that failed without a response.
    fn failure(&self, error: StdError) -> Status {
        match &self.url {
            Some(url) => of_connection(url, error),
            None => of_dialled(&*error),
        }
    }
}

/// Must be called on a Tokio runtime.
impl Service<Request<Body>> for Connections {
    type Response = Response<Placed<Body, Arc<Connection>>>;
    type Error = StdError;
    type Future = Act<Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        // A request that finds all connections full gets an error and does not wait.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let address = self.0.clone();
        Box::pin(async move {
            let taken = address.pool.take(Use::of(request.uri().path()));
            let (connection, place) = taken.map_err(|error| status_of(&error))?;
            address.identity.add_to(request.headers_mut());
            let response =
                connection.send(request).await.map_err(|error| address.failure(error))?;
            address.check(response.headers()).map_err(|error| status_of(&error))?;
            Ok(response.map(|body| Placed::new(body, place)))
        })
    }
}
