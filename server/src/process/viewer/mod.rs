//! Serves the console for a folder that is open read-only: `blockdb ui`. It listens on a free loopback port, and has
//! no settings, no jobs, no health checks and no gRPC.
//!
//! ```text
//!   browser ─▶ middleware ─▶ gate: ticket, token, only reads ─▶ the HTTP routes ─▶ the newest snapshot ◀── snapshots
//! ```
//!
//! It takes no lock and joins no shared folder, so it cannot delay a writer.

mod gate;
mod snapshots;

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use blockdb::hosting::IN_MEMORY;
use blockdb::{Code, Db, Error, Result};
use blockdb_console::tickets::Tickets;
use tokio::net::TcpListener;

use self::gate::ViewerGate;
use self::snapshots::FolderSnapshots;
use super::on_runtime;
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

/// Serves the console for `db`, which was opened read-only, until a signal ends the process. `on_ready` gets the first
/// address for a browser. Each address works once, and `next` gets the one that replaces it.
pub fn view(
    db: Db,
    on_ready: impl FnOnce(&str) -> Result<()>,
    on_new_address: impl Fn(&str) + Send + Sync + 'static,
) -> Result<()> {
    let log = LogSettings { level: "warn".to_owned(), ..LogSettings::default() };
    on_runtime(&log, async move |_| {
        let mut signals = Signals::new()?;
        let listen_error =
            |error| Error::new(Code::Unavailable, format!("cannot listen on 127.0.0.1: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;

        // Limits and connections belong to a database that outlives the snapshots. No request reads it.
        let empty = Db::open(IN_MEMORY)?;
        let config = Config::default();
        let tls = Arc::new(TlsConfigs::new(&config.tls)?);
        let access = Arc::new(Authenticator::new(&empty, &config.auth)?);
        let app = App::with_access(empty, access, None, &config.limits);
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
