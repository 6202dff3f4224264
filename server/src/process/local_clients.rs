//! Serves a database that this process has open to other processes that use its folder
//! (`core/src/database/local_clients.rs`). They use gRPC, and connect through a Unix socket, or on Windows through a port of
//! this machine. This server has no settings, no health checks, and no access control of its own.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::local_clients::{Listener as Socket, LocalClientServer, ProcessKind};
use blockdb::unstable::system::check_runtime_fds_not_closed;
use blockdb::{Code, Db, Error, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tonic::service::Routes;

use crate::app::App;
use crate::config::{Config, Limits};
use crate::context::{ServerContext, ServerPhase};
use crate::grpc;
use crate::health::monitor;
use crate::requests::access::Authenticator;
use crate::requests::admission::THREADS_MAX;
use crate::requests::call_streams::CallStreams;
use crate::requests::middleware::Middleware;
use crate::tasks::{Task, spawn_on};
use crate::transport::connections;
use crate::transport::socket::{LocalListener, ServerListener};
use crate::transport::tls::TlsConfigs;

/// How long running calls may continue when this process closes the database. Other processes cannot use it meanwhile.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for a command. It ends at any moment, and nobody waits to start it again, so an export of another command
/// may finish.
const COMMAND_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// A process may read a result as slowly as from its own database.
const IDLE_MS_MAX: u32 = 24 * 3600 * 1000;

/// Starts servers for local clients.
#[derive(Debug)]
pub struct LocalServerFactory;

impl LocalClientServer for LocalServerFactory {
    fn start(
        &self,
        database: Arc<Database>,
        socket: Socket,
        owner_kind: ProcessKind,
    ) -> Result<Box<dyn std::fmt::Debug + Send>> {
        let limits = Limits {
            connections_max: u32::MAX,
            connections_per_address_max: u32::MAX,
            idle_ms: IDLE_MS_MAX,
            ..Limits::default()
        };
        let db = Db::of_database(database)?;
        let config = Config { limits, ..Config::default() };
        let tls = Arc::new(TlsConfigs::new(&config.tls)?);
        let authenticator = Arc::new(Authenticator::for_local_clients(&db)?);
        let app = App::with_authenticator(db, authenticator, None, &config.limits);
        let server = Arc::new(ServerContext::new(app, config, tls, None));
        let services = grpc::GrpcServices::new(server.app.clone(), Routes::default());
        let middleware = Arc::new(CallStreams::new(Middleware::new(services, server.clone())));

        let unavailable_error = |error| {
            let detail = format!("cannot serve other processes: {error}");
            Error::new(Code::Unavailable, detail)
        };
        socket.set_nonblocking(true).map_err(unavailable_error)?;
        check_runtime_fds_not_closed().map_err(unavailable_error)?;
        let runtime = Builder::new_multi_thread()
            .enable_all()
            .thread_name("blockdb-guests")
            .max_blocking_threads(THREADS_MAX)
            .build()
            .map_err(unavailable_error)?;
        let registered = {
            let _context = runtime.enter();
            LocalListener::from_std(socket)
        };
        let listener = match registered {
            Ok(listener) => ServerListener::Local(listener),
            Err(error) => {
                // Dropping it would wait for its threads, which threads of another runtime must not do.
                runtime.shutdown_background();
                return Err(unavailable_error(error));
            }
        };
        // The permissions of the socket decide who can connect.
        let connections =
            spawn_on(runtime.handle(), connections::accept(listener, middleware, |_| false));
        spawn_on(runtime.handle(), monitor::roll_back_abandoned_transactions(server.clone()));
        let shutdown_timeout = match owner_kind {
            ProcessKind::Command => COMMAND_SHUTDOWN_TIMEOUT,
            ProcessKind::LibraryUser | ProcessKind::Server { .. } => SHUTDOWN_TIMEOUT,
        };
        let runtime = Some(runtime);
        let connections = Some(connections);
        Ok(Box::new(LocalServer { runtime, server, connections, shutdown_timeout }))
    }
}

/// A running server. Dropping it stops the server.
#[derive(Debug)]
struct LocalServer {
    /// `drop` takes the runtime and `connections`.
    runtime: Option<Runtime>,
    server: Arc<ServerContext>,
    connections: Option<Task<()>>,
    /// How long running calls may continue.
    shutdown_timeout: Duration,
}

impl Drop for LocalServer {
    fn drop(&mut self) {
        let (Some(runtime), Some(mut connections)) = (self.runtime.take(), self.connections.take())
        else {
            return;
        };
        // Local clients repeat the calls that end here. The next owner recognises those that were executed.
        self.server.enter_phase(ServerPhase::Draining);
        self.server.database().cancel_waits();
        let server = self.server.clone();
        let shutdown_timeout = self.shutdown_timeout;
        let (done_sender, done_receiver) = mpsc::channel::<()>();
        spawn_on(runtime.handle(), async move {
            let _done_sender = done_sender;
            if timeout(shutdown_timeout, &mut connections).await.is_err() {
                server.enter_phase(ServerPhase::Closing);
                let _ = connections.await;
            }
        });
        // Nothing is sent. The channel closes when the connections are closed. This thread may belong to another
        // runtime, so it cannot wait for a future.
        let _ = done_receiver.recv();
        // Calls that have lost their connection fail from now on. Closing a lent handle cannot fail.
        let _ = self.server.app.db.close();
        runtime.shutdown_background();
    }
}
