//! Serves routes on a free loopback port, without settings, jobs, health checks and gRPC. `blockdb ui` uses this.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use blockdb::unstable::IN_MEMORY_PATH;
use blockdb::{Code, Db, Error, Result};
use tokio::net::TcpListener;

use super::run_on_new_runtime;
use super::signals::Signals;
use crate::app::App;
use crate::config::{Config, LogSettings};
use crate::context::ServerContext;
use crate::requests::access::Authenticator;
use crate::requests::middleware::Middleware;
use crate::tasks::spawn;
use crate::transport::connections;
use crate::transport::socket::ServerListener;
use crate::transport::tls::TlsConfigs;

/// Serves the routes that `start` returns, until a signal ends the process. `start` runs inside the runtime. It gets the
/// address, and an app with the default limits whose own database is empty.
pub fn serve(start: impl FnOnce(App, SocketAddr) -> Result<Router>) -> Result<()> {
    let log_settings = LogSettings { level: "warn".to_owned(), ..LogSettings::default() };
    run_on_new_runtime(&log_settings, async move |_| {
        let mut signals = Signals::new()?;
        let listen_error =
            |error| Error::new(Code::Unavailable, format!("cannot listen on 127.0.0.1: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;

        // Limits and connections belong to a database. No request reads it.
        let placeholder_db = Db::open(IN_MEMORY_PATH)?;
        let config = Config::default();
        let tls = Arc::new(TlsConfigs::new(&config.tls)?);
        let authenticator = Arc::new(Authenticator::new(&placeholder_db, &config.auth)?);
        let app = App::with_authenticator(placeholder_db, authenticator, None, &config.limits);
        let server = Arc::new(ServerContext::new(app.clone(), config, tls, None));

        let router = start(app, address)?;
        let middleware = Arc::new(Middleware::new(router, server));
        // The routes have a token of their own.
        spawn(connections::accept(ServerListener::Network(listener), middleware, |_| false));
        // Nothing is written, so nothing needs to be completed. SIGHUP means that the terminal was closed.
        signals.next().await;
        Ok(())
    })
}
