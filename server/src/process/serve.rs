//! Starts, reconfigures and stops a server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::backups::BackupSchedule;
use blockdb::hosting::node::peers::Wanted;
use blockdb::hosting::node::recovering::MissingEntries;
use blockdb::{Code, Db, Error, Result, Tuning};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::app::App;
use crate::config::{AuthSettings, Config};
use crate::health::monitor::{self, Monitor};
use crate::jobs::{backups, following, protections, unusual};
use crate::node::cluster::Cluster;
use crate::node::groups::Groups;
use crate::process::routing::Routing;
use crate::requests::access::Access;
use crate::requests::call_streams::CallStreams;
use crate::requests::front::Front;
use crate::running::{Phase, Running, ms};
use crate::tasks::{Task, blocking, spawn};
use crate::transport::connections;
use crate::transport::socket::Listener;
use crate::transport::tls::Tls;

/// How long the start waits for the first check of the protections.
const PROTECTIONS_WITHIN: Duration = Duration::from_secs(10);

/// A running server.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    running: Arc<Running>,
    connections: Task<()>,
    /// Background tasks that run as long as the server.
    watching: [Task<()>; 7],
    /// The further groups of a node of a cluster.
    groups: Option<Arc<Groups>>,
}

impl Server {
    /// Starts to serve `db`. Settings that affect how a database is opened have no effect here. If `db` was opened as
    /// a node of a cluster, the node is started first.
    pub async fn start(db: Db, config: Config) -> Result<Server> {
        let server = Server::start_if_current(db, config).await?;
        server.map_err(|_| {
            let detail = "this node must first copy the data of another one";
            Error::new(Code::Unavailable, detail)
        })
    }

    /// Like [`Server::start`]. But if the node must first copy the data of another one, closes `db`, and the inner
    /// result is the entries that the node lacks.
    pub async fn start_if_current(
        db: Db,
        config: Config,
    ) -> Result<Result<Server, MissingEntries>> {
        // Set up TLS and authentication, which the port for nodes needs too.
        let tls = Arc::new(Tls::new(&config.tls)?);
        let required = protections::demands_tokens(db.database(), &config)?;
        if required && !config.auth.required {
            tracing::warn!(
                "the database requires tokens, so clients need one although auth.required is not set"
            );
        }
        let access = Arc::new(Access::new(&db, &AuthSettings { required, ..config.auth.clone() })?);
        // A node rejoins its cluster before it opens the port for clients.
        let is_node = db.database().is_replica();
        let listen =
            if is_node { config.node_listen_address()? } else { config.listen_address()? };
        let cluster = match is_node {
            true => {
                let database = db.database().clone();
                let access = access.clone();
                let starting = Cluster::start(database, tls.clone(), access, &config);
                match starting.await? {
                    Ok(cluster) => Some(Arc::new(cluster)),
                    Err(missing) => return close(db).await.map(|()| Err(missing)),
                }
            }
            false => None,
        };
        let listener = match TcpListener::bind(listen).await {
            Ok(listener) => listener,
            Err(error) => {
                // A node that clients cannot reach must not lead its cluster.
                if let Some(cluster) = &cluster {
                    cluster.stop().await;
                }
                let detail = format!("cannot listen on {listen}: {error}");
                return Err(Error::new(Code::Unavailable, detail));
            }
        };
        let address = listener.local_addr().unwrap_or(listen);
        // Create the shared state, and start the further groups.
        let contact = cluster.as_ref().map(|cluster| cluster.contact().clone());
        let app = App::with_access(db, access, contact, &config.limits);
        let running = Arc::new(Running::new(app, config, tls, cluster));
        let start_groups = |cluster| Groups::start(cluster, &running);
        let groups = running.cluster.clone().map(start_groups).transpose()?;
        let schedule: Arc<dyn BackupSchedule> = running.app.backups.clone();
        running.database().backups().set_schedule(&schedule);
        // Bootstrap the first administrator. A node does this in the background, because it has to
        // lead first.
        if running.app.access.is_required() {
            warn_of_open_folder(running.database());
            let creating = running.app.access.clone().ensure_administrator();
            if running.cluster.is_some() { drop(spawn(creating)) } else { creating.await }
        }
        // A mounted folder can hang, and the next round completes this one.
        if timeout(PROTECTIONS_WITHIN, protections::round(&running)).await.is_err() {
            tracing::warn!(
                "the required protections are not checked yet; a disk or a mounted folder is slow"
            );
        }
        // Run the first health checks, and start the background jobs.
        let mut monitor = Monitor::default();
        monitor.round(&running).await;
        let further = groups.clone();
        let whole = move || further.as_ref().and_then(|groups| groups.whole_database());
        let watching = [
            spawn(monitor.run(running.clone())),
            spawn(monitor::end_abandoned(running.clone())),
            spawn(running.attesting.clone().run()),
            spawn(backups::run(running.clone())),
            spawn(following::run(running.clone(), whole)),
            spawn(protections::run(running.clone())),
            spawn(unusual::run(running.clone())),
        ];
        // Accept clients only now, when all parts are running.
        let front = Front::new(Routing::new(&running, groups.clone()), running.clone());
        let front = Arc::new(CallStreams::new(front));
        let connections = spawn(connections::accept(Listener::Network(listener), front));
        Ok(Ok(Server { address, running, connections, watching, groups }))
    }

    /// The address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The state that all parts of the server share.
    pub fn running(&self) -> &Arc<Running> {
        &self.running
    }

    /// Reads certificates and the keys of the identity provider again. After an error the earlier ones stay in use.
    pub fn renew_certificates(&self) {
        let config = self.running.config.load_full();
        let before = self.running.tls.failure();
        match self.running.tls.renew(&config.tls) {
            Ok(false) => {}
            Ok(true) => tracing::info!("new certificates are in use"),
            // The alert stays raised, so the log does not repeat it.
            Err(error) if before.is_some_and(|before| *before == error.to_string()) => {}
            Err(error) => {
                tracing::error!(%error, "invalid certificates; the earlier ones stay in use")
            }
        }
        if let Err(error) = self.running.app.access.reconfigure(&config.auth) {
            tracing::error!(%error, "invalid keys; the earlier keys of the identity provider stay in use");
        }
    }

    /// Applies the settings that can change at run time. Returns those that need a restart. `invalid_argument` if
    /// `config` names files that cannot be used; then nothing changes.
    pub fn reconfigure(&self, config: Config) -> Result<Vec<String>> {
        let before = self.running.protections.own_settings();
        self.running.tls.renew(&config.tls)?;
        self.running.app.access.reconfigure(&config.auth)?;
        let memory_mb = config.server.memory_mb;
        self.running.app.set_limits(&config.limits);
        let cache_bytes = Tuning::for_memory(u64::from(memory_mb) << 20).cache_bytes();
        if memory_mb != before.server.memory_mb {
            self.running.database().set_cache_bytes(cache_bytes);
        }
        let differing = before.differing(&config);
        let waiting = differing.into_iter().filter(|setting| setting.changes != "live");
        let waiting = waiting.map(|setting| format!("{}.{}", setting.section, setting.name));
        let waiting = waiting.collect();
        protections::set_own_settings(&self.running, config)?;
        Ok(waiting)
    }

    /// Creates a further administrator in the background, if the server is a node of a cluster.
    pub(crate) fn create_administrator(&self) {
        if let Some(groups) = &self.groups {
            spawn(groups.clone().create_administrator());
        }
    }

    /// Waits for a request of another node that needs a restart.
    pub async fn wanted(&self) -> Wanted {
        match &self.running.cluster {
            Some(cluster) => cluster.wanted().await,
            None => std::future::pending().await,
        }
    }

    /// Waits for a failure after which the engine accepts no more writes. The process must exit then.
    pub async fn broken(&self) -> Error {
        monitor::broken(&self.running).await
    }

    /// Stops the server: it closes the port and all feeds, waits up to `server.shutdown_ms` for running calls, and
    /// closes the database.
    pub async fn stop(mut self) -> Result<()> {
        self.running.enter(Phase::Ending);
        self.running.database().end_waits();
        self.groups.iter().for_each(|groups| groups.end_waits());
        self.running.app.backups.stop();
        let patience = ms(self.running.config.load().server.shutdown_ms);
        if timeout(patience, &mut self.connections).await.is_err() {
            tracing::warn!("calls did not end in time; closing their connections");
            self.running.enter(Phase::Over);
            let _ = (&mut self.connections).await;
        }
        self.watching.iter().for_each(Task::abort);
        self.running.app.access.clone().note_repeated(true).await;
        unusual::finish(self.running.clone()).await;
        if let Some(groups) = &self.groups {
            groups.stop().await;
        }
        if let Some(cluster) = &self.running.cluster {
            cluster.sign_logs().await;
            cluster.stop().await;
        }
        close(self.running.app.db.clone()).await
    }
}

/// Logs a warning if other users of the machine can read the folder of a database. Tokens would not keep them out.
fn warn_of_open_folder(database: &Database) {
    if database.host().vfs.is_open_to_others(database.dir()).unwrap_or(false) {
        let dir = database.dir().display();
        let command = match cfg!(windows) {
            true => format!(r#"icacls "{dir}" /inheritance:r /grant:r "%USERNAME%:(OI)(CI)F""#),
            false => format!("chmod o-rwx {dir}"),
        };
        tracing::warn!(
            "other users of this machine can read the files of the database; run `{command}`"
        );
    }
}

async fn close(db: Db) -> Result<()> {
    blocking("closing the database", move || db.close()).await
}
