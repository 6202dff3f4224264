//! Starts, reconfigures and stops a server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::backups::BackupSchedule;
use blockdb::unstable::node::peers::RestartRequest;
use blockdb::unstable::node::recovery::MissingEntries;
use blockdb::{Code, Db, Error, Result, Tuning};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::add_ons::{AddOnKind, AllGroupsDb};
use crate::app::App;
use crate::config::{AuthSettings, Config};
use crate::context::{ServerContext, ServerPhase, duration_from_ms};
use crate::health::monitor::{self, HealthMonitor};
use crate::jobs::{backups, missing_add_ons, protections};
use crate::node::cluster::ClusterNode;
use crate::node::groups::GroupManager;
use crate::process::routing::ServerRouter;
use crate::requests::access::Authenticator;
use crate::requests::call_streams::CallStreams;
use crate::requests::middleware::Middleware;
use crate::tasks::{Task, run_blocking, spawn, spawn_blocking};
use crate::transport::socket::ServerListener;
use crate::transport::tls::TlsConfigs;
use crate::transport::{connections, peer_user};

/// How long the start waits for the first check of the protections.
const PROTECTION_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the end waits for the job of an add-on, such as the last request of forwarding.
const ADD_ON_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A running server.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    context: Arc<ServerContext>,
    accept_task: Task<()>,
    /// Background tasks that run as long as the server.
    background_tasks: [Task<()>; 7],
    /// The jobs of the add-ons, which end by themselves when the server stops.
    add_on_tasks: Vec<(AddOnKind, Task<()>)>,
    /// The further groups of a node of a cluster.
    groups: Option<Arc<GroupManager>>,
}

impl Server {
    /// Starts to serve `db`. Settings that affect how a database is opened have no effect here. If `db` was opened as
    /// a node of a cluster, the node is started first.
    pub async fn start(db: Db, config: Config) -> Result<Server> {
        let server = Server::start_unless_copy_needed(db, config).await?;
        server.map_err(|_| {
            let detail = "this node must first copy the data of another one";
            Error::new(Code::Unavailable, detail)
        })
    }

    /// Like [`Server::start`]. But if the node must first copy the data of another one, closes `db`, and the inner
    /// result is the entries that the node lacks.
    pub async fn start_unless_copy_needed(
        db: Db,
        config: Config,
    ) -> Result<Result<Server, MissingEntries>> {
        // Set up TLS and authentication, which the port for nodes needs too.
        let tls = Arc::new(TlsConfigs::new(&config.tls)?);
        // Protections are measures that the database requires of each of its servers, such as tokens and backups.
        let requires_tokens = protections::requires_tokens(db.database(), &config)?;
        if requires_tokens && !config.auth.required {
            tracing::warn!(
                "the database requires tokens, so clients need one although auth.required is not set"
            );
        }
        let authenticator = Arc::new(Authenticator::new(
            &db,
            &AuthSettings { required: requires_tokens, ..config.auth.clone() },
        )?);
        if is_for_own_user(&config, &authenticator) {
            peer_user::check_is_supported(
                "start the server with --auth, so that its clients need a token",
            )?;
        }
        // A node rejoins its cluster before it opens the port for clients.
        let is_node = db.database().is_replica();
        let listen_address =
            if is_node { config.node_listen_address()? } else { config.listen_address()? };
        let cluster = match is_node {
            true => {
                let database = db.database().clone();
                let authenticator = authenticator.clone();
                let start_future =
                    ClusterNode::start(database, tls.clone(), authenticator, &config);
                match start_future.await? {
                    Ok(cluster) => Some(Arc::new(cluster)),
                    Err(missing_entries) => {
                        return close_database(db).await.map(|()| Err(missing_entries));
                    }
                }
            }
            false => None,
        };
        let listener = match TcpListener::bind(listen_address).await {
            Ok(listener) => listener,
            Err(error) => {
                // A node that clients cannot reach must not lead its cluster.
                if let Some(cluster) = &cluster {
                    cluster.stop().await;
                }
                let detail = format!("cannot listen on {listen_address}: {error}");
                return Err(Error::new(Code::Unavailable, detail));
            }
        };
        let address = listener.local_addr().unwrap_or(listen_address);
        // Create the shared state, and start the further groups.
        let leader_contact = cluster.as_ref().map(|cluster| cluster.leader_contact().clone());
        let app = App::with_authenticator(db, authenticator, leader_contact, &config.limits);
        let context = Arc::new(ServerContext::new(app, config, tls, cluster));
        let start_groups = |cluster| GroupManager::start(cluster, &context);
        let groups = context.cluster.clone().map(start_groups).transpose()?;
        let schedule: Arc<dyn BackupSchedule> = context.app.backups.clone();
        context.database().backups().set_schedule(&schedule);
        // Bootstrap the first administrator. A node does this in the background, because it has to
        // lead first.
        if context.app.authenticator.is_required() {
            warn_if_folder_readable(context.database());
            let create_future = context.app.authenticator.clone().ensure_administrator();
            if context.cluster.is_some() { drop(spawn(create_future)) } else { create_future.await }
        }
        // A mounted folder can hang, and the next round completes this one.
        if timeout(PROTECTION_CHECK_TIMEOUT, protections::run_check_round(&context)).await.is_err()
        {
            tracing::warn!(
                "the required protections are not checked yet; a disk or a mounted folder is slow"
            );
        }
        // Run the first health checks, and start the background jobs.
        let mut monitor = HealthMonitor::default();
        monitor.run_round(&context).await;
        let own_groups = groups.clone();
        let all_groups_db: AllGroupsDb = Arc::new(move || own_groups.as_ref()?.cluster_db());
        let add_on_tasks = start_add_on_jobs(&context, &all_groups_db);
        let background_tasks = [
            spawn(monitor.run(context.clone())),
            spawn(monitor::roll_back_abandoned_transactions(context.clone())),
            spawn(context.attestation_jobs.clone().run()),
            spawn(backups::run_schedule(context.clone())),
            spawn(backups::follow_log(context.app.backups.clone(), context.database().clone())),
            spawn(protections::run(context.clone())),
            spawn(missing_add_ons::run(context.clone(), all_groups_db)),
        ];
        // Accept clients only now, when all parts are running.
        let middleware =
            Middleware::new(ServerRouter::new(&context, groups.clone()), context.clone());
        let middleware = Arc::new(CallStreams::new(middleware));
        let listener = ServerListener::Network(listener);
        let connections = spawn(connections::accept(listener, middleware, |server| {
            is_for_own_user(&server.config.load(), &server.app.authenticator)
        }));
        Ok(Ok(Server {
            address,
            context,
            accept_task: connections,
            background_tasks,
            add_on_tasks,
            groups,
        }))
    }

    /// The address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The state that all parts of the server share.
    pub fn context(&self) -> &Arc<ServerContext> {
        &self.context
    }

    /// Reads certificates and the keys of the identity provider again. After an error the earlier ones stay in use.
    pub fn renew_certificates(&self) {
        let config = self.context.config.load_full();
        let previous_failure = self.context.tls.reload_error();
        match self.context.tls.reload_if_changed(&config.tls) {
            Ok(false) => {}
            Ok(true) => tracing::info!("new certificates are in use"),
            // The alert stays raised, so the log does not repeat it.
            Err(error)
                if previous_failure
                    .is_some_and(|previous_failure| *previous_failure == error.to_string()) => {}
            Err(error) => {
                tracing::error!(%error, "invalid certificates; the earlier ones stay in use")
            }
        }
        if let Err(error) = self.context.app.authenticator.reconfigure(&config.auth) {
            tracing::error!(%error, "invalid keys; the earlier keys of the identity provider stay in use");
        }
    }

    /// Applies the settings that can change at run time. Returns those that need a restart. `invalid_argument` if
    /// `config` names files that cannot be used; then nothing changes.
    pub fn reconfigure(&self, config: Config) -> Result<Vec<String>> {
        let previous_config = self.context.protections.local_settings();
        self.context.tls.reload_if_changed(&config.tls)?;
        self.context.app.authenticator.reconfigure(&config.auth)?;
        let memory_mb = config.server.memory_mb;
        self.context.app.set_limits(&config.limits);
        let cache_bytes = Tuning::for_memory(u64::from(memory_mb) << 20).cache_bytes();
        if memory_mb != previous_config.server.memory_mb {
            self.context.database().set_cache_bytes(cache_bytes);
        }
        let changed = previous_config.changed_settings(&config);
        let settings_needing_restart =
            changed.into_iter().filter(|setting| setting.reload_mode != "live");
        let settings_needing_restart =
            settings_needing_restart.map(|setting| format!("{}.{}", setting.section, setting.name));
        let settings_needing_restart = settings_needing_restart.collect();
        protections::set_local_settings(&self.context, config)?;
        Ok(settings_needing_restart)
    }

    /// Creates a further administrator in the background, if the server is a node of a cluster.
    pub(crate) fn create_administrator(&self) {
        if let Some(groups) = &self.groups {
            spawn(groups.clone().create_administrator());
        }
    }

    /// Waits for a request of another node that needs a restart.
    pub async fn wait_for_restart_request(&self) -> RestartRequest {
        match &self.context.cluster {
            Some(cluster) => cluster.wait_for_restart_request().await,
            None => std::future::pending().await,
        }
    }

    /// Waits for a failure after which the engine accepts no more writes. The process must exit then.
    pub async fn wait_for_failure(&self) -> Error {
        monitor::wait_for_failure(&self.context).await
    }

    /// Stops the server: it closes the port and all feeds, waits up to `server.shutdown_ms` for running calls, and
    /// closes the database.
    pub async fn stop(mut self) -> Result<()> {
        self.context.enter_phase(ServerPhase::Draining);
        self.context.database().cancel_waits();
        self.groups.iter().for_each(|groups| groups.cancel_waits());
        self.context.app.backups.stop();
        let grace_period = duration_from_ms(self.context.config.load().server.shutdown_ms);
        if timeout(grace_period, &mut self.accept_task).await.is_err() {
            tracing::warn!("calls did not end in time; closing their connections");
            self.context.enter_phase(ServerPhase::Closing);
            let _ = (&mut self.accept_task).await;
        }
        for (kind, task) in &mut self.add_on_tasks {
            if timeout(ADD_ON_STOP_TIMEOUT, &mut *task).await.is_err() {
                tracing::warn!(
                    "{} did not end in time; its last step may be repeated",
                    kind.name()
                );
                task.abort();
            }
        }
        self.background_tasks.iter().for_each(Task::abort);
        self.context.app.authenticator.clone().audit_repeated_refusals(true).await;
        let app = self.context.app.clone();
        let save = move || app.add_ons.iter().for_each(|it| it.save(&app.unrestricted_engine));
        // This fails only by a panic, which is logged.
        let _ = spawn_blocking(save).await;
        self.context.app.backups.send_last_writes(self.context.database()).await;
        if let Some(groups) = &self.groups {
            groups.stop().await;
        }
        if let Some(cluster) = &self.context.cluster {
            cluster.sign_logs().await;
            cluster.stop().await;
        }
        close_database(self.context.app.db.clone()).await
    }
}

fn start_add_on_jobs(
    context: &Arc<ServerContext>,
    all_groups_db: &AllGroupsDb,
) -> Vec<(AddOnKind, Task<()>)> {
    let tasks = context.app.add_ons.iter().filter_map(|add_on| {
        let job = add_on.clone().job(context.clone(), all_groups_db.clone())?;
        Some((add_on.kind(), spawn(job)))
    });
    tasks.collect()
}

/// Whether nothing else keeps the other users of this machine out, and the operator has not let them in.
fn is_for_own_user(config: &Config, authenticator: &Authenticator) -> bool {
    let needs_certificates = config.tls.client_certificates && !config.tls.certificate.is_empty();
    !(config.insecure || needs_certificates || authenticator.is_required())
}

/// Logs a warning if other users of the machine can read the folder of a database. Tokens would not keep them out.
fn warn_if_folder_readable(database: &Database) {
    if database.host().vfs.is_world_accessible(database.dir()).unwrap_or(false) {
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

async fn close_database(db: Db) -> Result<()> {
    run_blocking("closing the database", move || db.close()).await
}
