//! Calls to a server, or to several nodes of one cluster. They have a small runtime of their own, so that callers need
//! none. `completion.rs` describes how a caller waits.

pub mod call_stream;
mod calls;
pub(super) mod driver;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
pub(super) mod write_coalescing;
pub(super) mod writes;

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb_proto::v1::block_db_client::BlockDbClient;
use tokio::runtime::{EnterGuard, Handle};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tonic::service::interceptor::InterceptedService;

use crate::client::connections::NodeConnections;
use crate::client::dialing::LocalConnector;
use crate::client::identity::{DatabaseIdentity, split_database_id};
use crate::client::reads::{ReadBalancer, Reads};
use crate::client::request_slots::WriteTracker;
use crate::client::routes::{CallDestination, RouteCache};
use crate::client::security::token::ClientToken;
use crate::client::security::{ClientSecurity, Credentials};
use crate::client::status::error_from_grpc_status;
use crate::error::{Code, Error, Result};
use crate::host::backoff::Backoff;
use crate::host::locks::Mutex;
use crate::limits::MESSAGE_BYTES_MAX;

use driver::RuntimeDriver;

/// The generated client of the gRPC service.
pub type GrpcClient = BlockDbClient<InterceptedService<NodeConnections, Credentials>>;

/// A boxed future.
pub(super) type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// `grpc_call_fn!(method, request)` is a function that makes the gRPC call `method` once.
macro_rules! grpc_call_fn {
    ($method:ident, $request:expr) => {{
        let request = $request;
        move |mut client: $crate::client::transport::GrpcClient| {
            let request = $crate::client::enclosing_transactions::new_request(request.clone());
            async move { client.$method(request).await }
        }
    }};
}
pub(super) use grpc_call_fn;

/// `call_rpc!(transport, retry_policy, method, request)` makes the gRPC call `method`.
macro_rules! call_rpc {
    ($transport:expr, $retry_policy:expr, $method:ident, $request:expr) => {{
        use $crate::client::routes::CallDestination;
        use $crate::client::transport::grpc_call_fn;
        $transport.call_blocking(
            $transport.deadline(),
            $retry_policy,
            CallDestination::CURRENT_NODE,
            grpc_call_fn!($method, $request),
        )
    }};
}
pub(super) use call_rpc;

/// `read_rpc!(transport, name, method, request)` makes a gRPC call that only reads the collection `name`,
/// outside of transactions. Any node of a cluster may serve it if the client has set how new the data must
/// be.
macro_rules! read_rpc {
    ($transport:expr, $name:expr, $method:ident, $request:expr) => {{
        use $crate::client::transport::{RetryPolicy, grpc_call_fn};
        $transport.call_blocking(
            $transport.deadline(),
            RetryPolicy::Idempotent,
            $transport.read_destination($name),
            grpc_call_fn!($method, $request),
        )
    }};
}
pub(super) use read_rpc;

/// The first pause before a call is repeated.
pub(super) const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
const RETRY_BACKOFF: Backoff = Backoff::new(RETRY_DELAY_MIN, Duration::from_millis(500));
/// How long connecting waits for the other addresses, to compare their database ids. Nodes in one data center
/// respond within this time, and an unreachable machine delays the first call only by this.
const ID_CHECK_TIMEOUT: Duration = Duration::from_millis(100);

/// Whether a call may be repeated after a temporary error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryPolicy {
    /// The call has one effect, even if the server receives it several times.
    Idempotent,
    /// Like `Idempotent`, but the response may take any time. Pings notice a server that does not respond.
    IdempotentNoDeadline,
    /// The call may be repeated as long as no connection could be opened to send it. After that it is like `Never`. Clients of
    /// a shared folder need this while another process takes it over.
    UntilSent,
    /// Like `UntilSent`, but the response may take any time. Pings notice a server that does not respond.
    UntilSentNoDeadline,
    /// The server may have executed the call, and a repetition would have another effect.
    Never,
}

impl RetryPolicy {
    fn is_idempotent(self) -> bool {
        matches!(self, RetryPolicy::Idempotent | RetryPolicy::IdempotentNoDeadline)
    }
}

/// The connections to one server, or to several nodes of one cluster.
#[derive(Debug)]
pub struct ClientTransport {
    /// Owns the runtime, and decides which thread runs it.
    pub(super) runtime_driver: RuntimeDriver,
    /// The connections to each address.
    connections: Vec<NodeConnections>,
    /// Checks that all addresses serve the same database.
    pub(super) identity: Arc<DatabaseIdentity>,
    /// One gRPC client for each address, in the order of `connections`.
    clients: Vec<GrpcClient>,
    /// The clients for reads that any node may serve. Empty if the leader answers all reads.
    read_clients: Vec<GrpcClient>,
    /// Chooses the node for each read that any node may serve.
    balancer: ReadBalancer,
    /// Index of the address that calls go to: the last one that worked, or that of the leader if a response
    /// named it.
    current_node_index: AtomicUsize,
    /// Calls on a collection go to the leader of its group instead, if it is known.
    routes: RouteCache,
    /// The timeout of a call, including its retries.
    timeout: Duration,
    /// True once the transport is closed.
    closed: watch::Sender<bool>,
    /// The owner of a shared folder, if this is its local client.
    local_server: Option<Arc<dyn LocalConnector>>,
    /// Tracks the writes in flight. Each call sends the numbers of the cancelled ones to the server.
    pub(super) write_tracker: Arc<WriteTracker>,
    /// The token that all gRPC clients send.
    token: Option<Arc<ClientToken>>,
}

impl ClientTransport {
    /// Prepares connections to `urls`, which are separated by commas. They are opened by the first call.
    pub fn new(
        urls: &str,
        timeout: Duration,
        reads: Option<Reads>,
        security: &ClientSecurity,
    ) -> Result<ClientTransport> {
        let (urls, expected_id) = split_database_id(urls)?;
        let has_other_nodes = urls.contains(',');
        let identity = Arc::new(DatabaseIdentity::new(has_other_nodes, expected_id));
        let connect = |url: &str| {
            NodeConnections::new(url.trim(), has_other_nodes, security, identity.clone())
        };
        let connections = urls.split(',').map(connect).collect::<Result<Vec<_>>>()?;
        let balancer = ReadBalancer::new(urls);
        let credentials = security.credentials();
        ClientTransport::from_connections(
            connections,
            identity,
            balancer,
            timeout,
            reads,
            credentials,
            None,
        )
    }

    /// Prepares connections to a server without an address.
    pub fn local(server: Arc<dyn LocalConnector>, timeout: Duration) -> Result<ClientTransport> {
        let identity = Arc::new(DatabaseIdentity::new(false, None));
        let connections = vec![NodeConnections::local(&server, identity.clone())];
        let balancer = ReadBalancer::new("");
        let credentials = Credentials::default();
        ClientTransport::from_connections(
            connections,
            identity,
            balancer,
            timeout,
            None,
            credentials,
            Some(server),
        )
    }

    fn from_connections(
        connections: Vec<NodeConnections>,
        identity: Arc<DatabaseIdentity>,
        balancer: ReadBalancer,
        timeout: Duration,
        reads: Option<Reads>,
        credentials: Credentials,
        server: Option<Arc<dyn LocalConnector>>,
    ) -> Result<ClientTransport> {
        let build_clients = |credentials: Credentials| {
            connections
                .iter()
                .map(|node_connections| new_client(node_connections, credentials.clone()))
                .collect()
        };
        let read_headers = reads.map(|reads| balancer.read_headers(reads)).transpose()?;
        let read_clients = read_headers
            .map(|read_headers| build_clients(credentials.clone().with_read_headers(read_headers)));
        let write_tracker = credentials.write_tracker.clone();
        let token = credentials.token.clone();
        let clients = build_clients(credentials);
        Ok(ClientTransport {
            runtime_driver: RuntimeDriver::start()?,
            connections,
            identity,
            clients,
            read_clients: read_clients.unwrap_or_default(),
            balancer,
            current_node_index: AtomicUsize::new(0),
            routes: RouteCache::default(),
            timeout,
            closed: watch::Sender::new(false),
            local_server: server,
            write_tracker,
            token,
        })
    }

    /// Fails if an address has another database than the one that has responded first. An address that does not
    /// respond soon is not waited for, because its first call is checked too.
    pub fn check_same_database(&self) -> Result<()> {
        if !self.identity.needs_comparison() {
            return Ok(());
        }
        let connections = self.connections.clone();
        let check_result = self.block_on(async move {
            let mut checks: JoinSet<_> =
                connections.into_iter().map(NodeConnections::check_database_id).collect();
            let join_all = async {
                while let Some(check_result) = checks.join_next().await {
                    // A comparison that panicked shows nothing.
                    check_result.unwrap_or(Ok(()))?;
                }
                Ok(())
            };
            timeout(ID_CHECK_TIMEOUT, join_all).await
        });
        check_result.unwrap_or(Ok(())).map_err(|status| error_from_grpc_status(&status))
    }

    /// Refuses further calls, and ends waiting feeds.
    pub fn close(&self) -> Result<()> {
        self.closed.send_replace(true);
        self.local_server.as_ref().map_or(Ok(()), |server| server.close())
    }

    /// Whether the server is another process of this machine.
    pub fn is_local(&self) -> bool {
        self.local_server.is_some()
    }

    /// The server, if it is another process of this machine.
    pub fn local_server(&self) -> Option<&dyn LocalConnector> {
        self.local_server.as_deref()
    }

    /// Whether another server continues if the one in use ends. It does not know open transactions.
    pub fn can_fail_over(&self) -> bool {
        self.address_count() > 1 || self.is_local()
    }

    /// Reports when the transport is closed.
    pub fn subscribe_closed(&self) -> watch::Receiver<bool> {
        self.closed.subscribe()
    }

    /// Returns `closed` once [`ClientTransport::close`] was called.
    pub fn check_open(&self) -> Result<()> {
        match *self.closed.borrow() {
            true => Err(Error::new(Code::Closed, "the connection was closed")),
            false => Ok(()),
        }
    }

    /// Runs `future` to its end and blocks this thread meanwhile. The thread may belong to another runtime.
    pub fn block_on<T, F>(&self, future: F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        run_boxed(future, |future| self.block_on_boxed(future))
    }

    /// [`ClientTransport::block_on`] for a boxed future. It is compiled once. Compiled for each gRPC method, it would
    /// add a megabyte to every app.
    pub(super) fn block_on_boxed(&self, future: BoxedFuture<()>) {
        let _runtime_guard = self.runtime_driver.keep_runtime_running();
        if Handle::try_current().is_err() {
            return self.runtime_driver.handle().block_on(future);
        }
        let (sender, receiver) = mpsc::sync_channel(1);
        self.spawn_detached(async move {
            future.await;
            // The receiver still exists, because its thread is blocked until this message.
            let _ = sender.send(());
        });
        receiver
            .recv()
            .expect("the runtime lives as long as the transport, and the future does not panic");
    }

    /// True if reads are distributed over the nodes of a cluster.
    pub fn is_balancing_reads(&self) -> bool {
        !self.read_clients.is_empty()
    }

    /// The destination of a call on `collection` that a leader has to answer.
    pub fn leader_destination(&self, collection: &str) -> CallDestination {
        // With `false`, the call may not go to a node that does not lead.
        self.routes.destination(collection, false)
    }

    /// The destination of a call that only reads `collection`, outside of transactions.
    pub fn read_destination(&self, collection: &str) -> CallDestination {
        self.routes.destination(collection, self.is_balancing_reads())
    }

    /// The group of `collection`, if the cluster has several groups and a response has named it.
    pub fn group_of(&self, collection: &str) -> Option<u32> {
        self.routes.group(collection)
    }

    /// The number of addresses.
    pub fn address_count(&self) -> usize {
        self.clients.len()
    }

    /// The index of the address that calls go to.
    pub fn current_node(&self) -> usize {
        self.current_node_index.load(Ordering::Relaxed)
    }

    /// Sends further calls to the address after the index `node`, unless another call has already changed the address.
    pub fn fail_over(&self, node: usize) {
        let next = (node + 1) % self.clients.len();
        let _ = self.current_node_index.compare_exchange(
            node,
            next,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    /// Gives futures on this thread the clock of the runtime.
    pub fn enter_runtime(&self) -> EnterGuard<'_> {
        self.runtime_driver.handle().enter()
    }

    /// Starts a task of the runtime.
    pub fn spawn(&self, task: BoxedFuture<()>) -> JoinHandle<()> {
        self.runtime_driver.handle().spawn(task)
    }

    /// Pauses, by the clock of the runtime.
    pub fn sleep_blocking(&self, duration: Duration) {
        self.block_on(async move { sleep(duration).await });
    }

    /// The time, by the clock of the runtime.
    pub fn now(&self) -> Instant {
        let _context = self.enter_runtime();
        Instant::now()
    }

    /// Timeout of a call, including its repetitions.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// When a call that begins now has to end.
    pub fn deadline(&self) -> Instant {
        self.now() + self.timeout
    }

    /// Runs `future` in the background.
    pub fn spawn_detached(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn(Box::pin(future));
    }

    /// The error for a call without a response at its deadline.
    pub fn timeout_error(&self) -> Error {
        Error::new(Code::Timeout, format!("no response within {} ms", self.timeout.as_millis()))
    }
}

/// Returns the output of `future`, which `run_to_completion` runs to its end.
pub(super) fn run_boxed<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
    run_to_completion: impl FnOnce(BoxedFuture<()>),
) -> T {
    let output = Arc::new(Mutex::new(None));
    let slot = output.clone();
    run_to_completion(Box::pin(async move {
        let output = future.await;
        *slot.lock() = Some(output);
    }));
    output.lock().take().expect("it has finished")
}

/// Whether an error is temporary: caused by the connection or the server's current state, and not by the call.
pub fn is_transient(error: &Error) -> bool {
    let codes = [Code::Unavailable, Code::NotLeader, Code::RateLimited, Code::Timeout];
    codes.contains(&error.code())
}

/// The error for a response that ended too early.
pub fn truncated_response_error(response_name: &str) -> Error {
    Error::new(
        Code::Unavailable,
        format!("the connection ended before {response_name} was complete"),
    )
}

fn new_client(connections: &NodeConnections, credentials: Credentials) -> GrpcClient {
    BlockDbClient::with_interceptor(connections.clone(), credentials)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
