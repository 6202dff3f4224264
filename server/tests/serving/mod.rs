//! The test server: runs a server, or one of its protocols, on a loopback port inside the test process.
#![allow(dead_code, reason = "each test program uses some of this")]
#![allow(clippy::disallowed_methods, reason = "tests look at real time and files")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::serve::ListenerExt;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Db, Options, TransactionOptions};
use blockdb_proto::v1::block_db_client::BlockDbClient;
use blockdb_server::{App, Config, Server, grpc, http};
use blockdb_test_support::{ports, wait};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

/// A timeout that no test reaches. A test that waits for something else cannot pass or fail because of it.
pub const UNREACHABLE_TIMEOUT_MS: u32 = 3_600_000;

/// The default configuration, adapted to tests.
pub fn test_config() -> Config {
    let mut config = Config::default();
    config.server.listen = ports::ANY_PORT_ADDRESS.to_owned();
    config.limits.header_read_ms = UNREACHABLE_TIMEOUT_MS;
    config.limits.idle_ms = UNREACHABLE_TIMEOUT_MS;
    // The disk of the test machine may be nearly full. One test covers that alert.
    config.alerts.disk_free_bytes_min = 1;
    config
}

/// Options of a transaction that does not expire, and waits for locks without a limit.
pub fn tx_options_without_timeouts() -> TransactionOptions {
    TransactionOptions::default()
        .timeout_ms(UNREACHABLE_TIMEOUT_MS.into())
        .lock_timeout_ms(UNREACHABLE_TIMEOUT_MS.into())
}

/// Options of a database whose clock moves only when the test advances it. The timers of the server run in real time.
pub fn options_with_manual_clock() -> (Options, SimClock) {
    let host = Host::real();
    let clock = SimClock::new(host.clock.wall_us());
    (Options::new().host(Host { clock: Arc::new(clock.clone()), ..host }), clock)
}

/// A served database. Dropping it closes all connections at once, as a crash of the server would.
pub struct TestServer {
    /// The database, without access checks.
    pub db: Db,
    /// The state that its requests share.
    pub app: App,
    pub address: SocketAddr,
    pub url: String,
    /// Only if the whole server runs.
    server: Option<Server>,
    runtime: Option<Runtime>,
    dir: Option<TempDir>,
}

impl TestServer {
    /// Serves `db` with all parts of a server, such as limits, health checks and jobs.
    pub fn start_with_all_services(db: &Db, config: Config) -> TestServer {
        blockdb_server_add_ons::register();
        config.validate().unwrap();
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(Server::start(db.clone(), config)).unwrap();
        TestServer::from_parts(
            server.address(),
            server.context().app.clone(),
            Some(server),
            db.clone(),
            runtime,
        )
    }

    /// Serves a new database with all parts. `configure` adapts the [`test_config`].
    pub fn start_with_new_db(configure: impl FnOnce(&mut Config)) -> TestServer {
        TestServer::start_in_dir(tempfile::tempdir().unwrap(), configure)
    }

    /// Like [`TestServer::start_with_new_db`], for the database `data` in `dir`. The database is created if it is missing.
    pub fn start_in_dir(dir: TempDir, configure: impl FnOnce(&mut Config)) -> TestServer {
        let mut config = test_config();
        configure(&mut config);
        TestServer::start_with_all_services(&Db::open(dir.path().join("data")).unwrap(), config)
            .with_owned_dir(dir)
    }

    /// Serves only the gRPC routes of `db`.
    pub fn start_grpc(db: Db) -> TestServer {
        TestServer::start_grpc_at(db, ports::ANY_PORT_ADDRESS, |routes| routes)
    }

    /// Serves changed gRPC routes at `address`, for example those of a faulty server, or in place of one that has stopped.
    pub fn start_grpc_at(
        db: Db,
        address: &str,
        wrap_routes: impl FnOnce(Router) -> Router,
    ) -> TestServer {
        let routes =
            |app| wrap_routes(grpc::routes(app, &Default::default(), None).into_axum_router());
        // At most 64 calls run at the same time, and 1,024 wait.
        TestServer::start_routes(
            App::new(db.clone(), 64, 1024),
            db,
            address,
            Runtime::new().unwrap(),
            routes,
        )
    }

    /// Serves only the HTTP routes of `db`, on the threads of `runtime`, with at most `calls_max` calls at a time.
    pub fn start_http(db: Db, calls_max: usize, runtime: Runtime) -> TestServer {
        blockdb_server_add_ons::register();
        TestServer::start_routes(
            App::new(db.clone(), calls_max, 64),
            db,
            ports::ANY_PORT_ADDRESS,
            runtime,
            http::router,
        )
    }

    fn start_routes(
        app: App,
        db: Db,
        address: &str,
        runtime: Runtime,
        routes: impl FnOnce(App) -> Router,
    ) -> TestServer {
        let address = runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind(address).await.unwrap();
            let address = listener.local_addr().unwrap();
            let routes = routes(app.clone());
            // As in the real server: responses must not wait for more data.
            let listener = listener.tap_io(|stream| stream.set_nodelay(true).unwrap());
            tokio::spawn(async move { axum::serve(listener, routes).await });
            address
        });
        TestServer::from_parts(address, app, None, db, runtime)
    }

    fn from_parts(
        address: SocketAddr,
        app: App,
        server: Option<Server>,
        db: Db,
        runtime: Runtime,
    ) -> TestServer {
        let url = format!("http://{address}");
        TestServer { db, app, address, url, server, runtime: Some(runtime), dir: None }
    }

    /// Takes over the folder of the database. Dropping the server then closes the database, and deletes the folder.
    pub fn with_owned_dir(mut self, dir: TempDir) -> TestServer {
        self.dir = Some(dir);
        self
    }

    /// The folder that it owns.
    pub fn dir(&self) -> &Path {
        self.dir.as_ref().expect("the server owns a folder").path()
    }

    /// The whole server.
    pub fn server(&self) -> &Server {
        self.server.as_ref().expect("the whole server runs")
    }

    /// Stops the whole server as a signal does. This closes the database.
    pub fn stop(&mut self) {
        let server = self.server.take().expect("the whole server runs");
        let stopped = self.block_on(async { timeout(wait::TIMEOUT, server.stop()).await });
        stopped.expect("the server stops").unwrap();
    }

    /// Ends the server as a crash does, and waits until its port and its connections are closed. Dropping it does not wait.
    pub fn kill(mut self) {
        let runtime = self.runtime.take().expect("the server runs");
        runtime.shutdown_timeout(wait::TIMEOUT);
    }

    /// Runs the future of a client.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.as_ref().expect("the server runs").block_on(future)
    }

    /// Number of requests that ended in a panic.
    pub fn panic_count(&self) -> u64 {
        self.app.panic_count.load(Ordering::Relaxed)
    }

    /// The number of streams and imports that could begin now. Counting takes their permits, so no request may begin
    /// meanwhile.
    pub fn free_stream_permits(&self) -> usize {
        let count =
            |take: &dyn Fn() -> Option<_>| std::iter::from_fn(take).collect::<Vec<_>>().len();
        count(&|| self.app.try_stream_permit().ok()) + count(&|| self.app.try_import_permit().ok())
    }

    /// The number of calls that wait for a lock.
    pub fn lock_waiter_count(&self) -> u64 {
        self.db.stats().unwrap().waiting_for_locks
    }

    /// A third-party gRPC client with default settings.
    pub fn grpc_client(&self) -> BlockDbClient<Channel> {
        let endpoint = Endpoint::from_shared(self.url.clone()).unwrap();
        BlockDbClient::new(self.block_on(endpoint.connect()).unwrap())
    }

    /// Opens a connection to the server.
    pub fn connect_tcp(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        stream
    }

    /// Sends a GET request on a new connection, and returns the whole response with its head.
    pub fn http_get(&self, path: &str) -> String {
        let mut stream = self.connect_tcp();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
            .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    /// The value of a metric, or `None` while the server does not have it. `name` includes the labels.
    pub fn metric(&self, name: &str) -> Option<f64> {
        let response = self.http_get("/metrics");
        let value = response.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.map(|value| value.parse().unwrap())
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        let close_result = if self.dir.is_some() { self.db.close() } else { Ok(()) };
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        if !std::thread::panicking() {
            close_result.unwrap();
        }
    }
}

/// Copies the folder of a database, which may be open, without its lock file.
pub fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_folder(&entry.path(), &to),
            false if entry.file_name() == "LOCK" => {}
            false => drop(std::fs::copy(entry.path(), to).unwrap()),
        }
    }
}
