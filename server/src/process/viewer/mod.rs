//! Serves the console for a folder that is open read-only: `blockdb ui`. It listens on a free loopback port, and has
//! no settings, no jobs, no health checks and no gRPC.
//!
//! ```text
//!   browser ─▶ middleware ─▶ gate: ticket, token, only reads ─▶ the HTTP routes ─▶ the newest snapshot ◀── snapshots
//! ```
//!
//! It takes no lock and joins no shared folder, so it cannot delay a writer. The address for the browser has
//! a *ticket*, which is valid once. Later requests carry the token of this run.

mod gate;
mod snapshots;

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use blockdb::unstable::IN_MEMORY_PATH;
use blockdb::{Code, Db, Error, Result};
use blockdb_console::tickets::Tickets;
use tokio::net::TcpListener;

use self::gate::ViewerGate;
use self::snapshots::FolderSnapshots;
use super::run_on_new_runtime;
use super::signals::Signals;
use crate::app::App;
use crate::config::{Config, LogSettings};
use crate::context::ServerContext;
use crate::http;
use crate::requests::access::Authenticator;
use crate::requests::middleware::Middleware;
use crate::tasks::spawn;
use crate::transport::connections;
use crate::transport::socket::ServerListener;
use crate::transport::tls::TlsConfigs;

/// Serves the console for `db`, which was opened read-only, until a signal ends the process. `on_ready` gets
/// the first address for a browser. Each address works once, and `on_new_address` gets its replacement.
pub fn serve_read_only_console(
    db: Db,
    on_ready: impl FnOnce(&str) -> Result<()>,
    on_new_address: impl Fn(&str) + Send + Sync + 'static,
) -> Result<()> {
    let log_settings = LogSettings { level: "warn".to_owned(), ..LogSettings::default() };
    run_on_new_runtime(&log_settings, async move |_| {
        let mut signals = Signals::new()?;
        let listen_error =
            |error| Error::new(Code::Unavailable, format!("cannot listen on 127.0.0.1: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;

        // Limits and connections belong to a database that outlives the snapshots. No request reads it.
        let placeholder_db = Db::open(IN_MEMORY_PATH)?;
        let config = Config::default();
        let tls = Arc::new(TlsConfigs::new(&config.tls)?);
        let authenticator = Arc::new(Authenticator::new(&placeholder_db, &config.auth)?);
        let app = App::with_authenticator(placeholder_db, authenticator, None, &config.limits);
        let server = Arc::new(ServerContext::new(app.clone(), config, tls, None));

        let tickets = Tickets::new(db.database().host().random.clone());
        let snapshots = Arc::new(FolderSnapshots::new(&app, db));
        let routes = http::router(app);
        let on_new_address = Box::new(on_new_address);
        let gate = Arc::new(ViewerGate {
            address,
            tickets,
            snapshots: snapshots.clone(),
            routes,
            on_new_address,
        });
        let first_address = gate.address_for_browser();
        let router = Router::new().fallback(move |request| gate.handle(request));
        let middleware = Arc::new(Middleware::new(router, server));
        spawn(connections::accept(ServerListener::Network(listener), middleware));
        spawn(snapshots.refresh_loop());
        on_ready(&first_address)?;
        // Nothing is written, so nothing needs to be completed. SIGHUP means that the terminal was closed.
        signals.next().await;
        Ok(())
    })
}
