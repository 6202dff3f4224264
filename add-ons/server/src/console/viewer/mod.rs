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

use std::sync::Arc;

use axum::Router;
use blockdb::{Db, Result};
use blockdb_console::tickets::Tickets;
use blockdb_server::http;
use blockdb_server::process::loopback;
use blockdb_server::tasks::spawn;

use self::gate::ViewerGate;
use self::snapshots::FolderSnapshots;

/// Serves the console for `db`, which was opened read-only, until a signal ends the process. `on_ready` gets
/// the first address for a browser. Each address works once, and `on_new_address` gets its replacement.
pub fn serve_read_only_console(
    db: Db,
    on_ready: impl FnOnce(&str) -> Result<()>,
    on_new_address: impl Fn(&str) + Send + Sync + 'static,
) -> Result<()> {
    loopback::serve(|app, address| {
        let tickets = Tickets::new(db.database().host().random.clone());
        let snapshots = Arc::new(FolderSnapshots::new(&app, db));
        let gate = Arc::new(ViewerGate {
            address,
            tickets,
            snapshots: snapshots.clone(),
            routes: http::router(app),
            on_new_address: Box::new(on_new_address),
        });
        spawn(snapshots.refresh_loop());
        on_ready(&gate.address_for_browser())?;
        Ok(Router::new().fallback(move |request| gate.handle(request)))
    })
}
