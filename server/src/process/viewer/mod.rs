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

use self::gate::Gate;
use self::snapshots::Snapshots;
use super::on_runtime;
use super::signals::Signals;
use crate::app::App;
use crate::config::{Config, LogSettings};
use crate::http;
use crate::requests::access::Access;
use crate::requests::front::Front;
use crate::running::Running;
use crate::tasks::spawn;
use crate::transport::connections;
use crate::transport::socket::Listener;
use crate::transport::tls::Tls;

/// Serves the console for `db`, which was opened read-only, until a signal ends the process. `ready` gets the first
/// address for a browser. Each address works once, and `next` gets the one that replaces it.
pub fn view(
    db: Db,
    ready: impl FnOnce(&str) -> Result<()>,
    next: impl Fn(&str) + Send + Sync + 'static,
) -> Result<()> {
    let log = LogSettings { level: "warn".to_owned(), ..LogSettings::default() };
    on_runtime(&log, async move |_| {
        let mut signals = Signals::new()?;
        let failed =
            |error| Error::new(Code::Unavailable, format!("cannot listen on 127.0.0.1: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;

        // Limits and connections belong to a database that outlives the snapshots. No request reads it.
        let empty = Db::open(IN_MEMORY)?;
        let config = Config::default();
        let tls = Arc::new(Tls::new(&config.tls)?);
        let access = Arc::new(Access::new(&empty, &config.auth)?);
        let app = App::with_access(empty, access, None, &config.limits);
        let running = Arc::new(Running::new(app.clone(), config, tls, None));

        let tickets = Tickets::new(db.database().host().random.clone());
        let snapshots = Arc::new(Snapshots::new(&app, db));
        let routes = http::router(app);
        let next = Box::new(next);
        let gate = Arc::new(Gate { address, tickets, snapshots: snapshots.clone(), routes, next });
        let first = gate.address_for_browser();
        let router = Router::new().fallback(move |request| gate.answer(request));
        let front = Arc::new(Front::new(router, running));
        spawn(connections::accept(Listener::Network(listener), front));
        spawn(snapshots.follow());
        ready(&first)?;
        // Nothing is written, so nothing needs to be completed. SIGHUP means that the terminal was closed.
        signals.next().await;
        Ok(())
    })
}
