//! Serves a database that this process has open to other processes that use its folder
//! (`core/src/database/guests.rs`). They use gRPC, and connect through a Unix socket, or on Windows through a port of
//! this machine. This server has no settings, no health checks, and no access control of its own.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::guests::{GuestServer, Listener as Socket, Participant};
use blockdb::hosting::system::check_intact;
use blockdb::{Code, Db, Error, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tonic::service::Routes;

use crate::app::App;
use crate::config::{Config, Limits};
use crate::grpc;
use crate::health::monitor;
use crate::requests::access::Access;
use crate::requests::call_streams::CallStreams;
use crate::requests::front::Front;
use crate::requests::sharing::THREADS_MAX;
use crate::running::{Phase, Running};
use crate::tasks::{Task, spawn_on};
use crate::transport::connections;
use crate::transport::socket::{Listener, LocalListener};
use crate::transport::tls::Tls;

/// How long running calls may continue when this process closes the database. Other processes cannot use it meanwhile.
const ENDS_WITHIN: Duration = Duration::from_millis(500);
/// The same for a command. It ends at any moment, and nobody waits to start it again, so an export of another command
/// may finish.
const COMMAND_ENDS_WITHIN: Duration = Duration::from_secs(30);
/// A process may read a result as slowly as from its own database.
const IDLE_MS_MAX: u32 = 24 * 3600 * 1000;

/// Starts servers for local clients.
#[derive(Debug)]
pub struct Guests;

impl GuestServer for Guests {
    fn start(
        &self,
        database: Arc<Database>,
        socket: Socket,
        owner: Participant,
    ) -> Result<Box<dyn std::fmt::Debug + Send>> {
        let limits = Limits {
            connections_max: u32::MAX,
            connections_per_address_max: u32::MAX,
            idle_ms: IDLE_MS_MAX,
            ..Limits::default()
        };
        let db = Db::of_database(database)?;
        let config = Config { limits, ..Config::default() };
        let tls = Arc::new(Tls::new(&config.tls)?);
        let access = Arc::new(Access::of_guests(&db)?);
        let app = App::with_access(db, access, None, &config.limits);
        let running = Arc::new(Running::new(app, config, tls, None));
        let services = grpc::Services::new(running.app.clone(), Routes::default());
        let front = Arc::new(CallStreams::new(Front::new(services, running.clone())));

        let failed = |error| {
            let detail = format!("cannot serve other processes: {error}");
            Error::new(Code::Unavailable, detail)
        };
        socket.set_nonblocking(true).map_err(failed)?;
        check_intact().map_err(failed)?;
        let runtime = Builder::new_multi_thread()
            .enable_all()
            .thread_name("blockdb-guests")
            .max_blocking_threads(THREADS_MAX)
            .build()
            .map_err(failed)?;
        let listening = {
            let _context = runtime.enter();
            LocalListener::from_std(socket)
        };
        let listener = match listening {
            Ok(listener) => Listener::Local(listener),
            Err(error) => {
                // Dropping it would wait for its threads, which threads of another runtime must not do.
                runtime.shutdown_background();
                return Err(failed(error));
            }
        };
        let connections = spawn_on(runtime.handle(), connections::accept(listener, front));
        spawn_on(runtime.handle(), monitor::end_abandoned(running.clone()));
        let ends_within = match owner {
            Participant::Command => COMMAND_ENDS_WITHIN,
            Participant::Program | Participant::Server { .. } => ENDS_WITHIN,
        };
        let runtime = Some(runtime);
        let connections = Some(connections);
        Ok(Box::new(Serving { runtime, running, connections, ends_within }))
    }
}

/// A running server. Dropping it stops the server.
#[derive(Debug)]
struct Serving {
    /// `drop` takes the runtime and `connections`.
    runtime: Option<Runtime>,
    running: Arc<Running>,
    connections: Option<Task<()>>,
    /// How long running calls may continue.
    ends_within: Duration,
}

impl Drop for Serving {
    fn drop(&mut self) {
        let (Some(runtime), Some(mut connections)) = (self.runtime.take(), self.connections.take())
        else {
            return;
        };
        // Local clients repeat the calls that end here. The next owner recognises those that were executed.
        self.running.enter(Phase::Ending);
        self.running.database().end_waits();
        let running = self.running.clone();
        let ends_within = self.ends_within;
        let (ended, end) = mpsc::channel::<()>();
        spawn_on(runtime.handle(), async move {
            let _ended = ended;
            if timeout(ends_within, &mut connections).await.is_err() {
                running.enter(Phase::Over);
                let _ = connections.await;
            }
        });
        // Nothing is sent. The channel closes when the connections are closed. This thread may belong to another
        // runtime, so it cannot wait for a future.
        let _ = end.recv();
        // Calls that have lost their connection fail from now on. Closing a lent handle cannot fail.
        let _ = self.running.app.db.close();
        runtime.shutdown_background();
    }
}
