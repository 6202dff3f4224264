//! Runs the server as a process: logging, signals, and reloading the configuration. SIGTERM and SIGINT stop the server
//! after its running calls; a second signal closes their connections at once.

pub mod bootstrap;
pub(crate) mod local_clients;
pub mod loopback;
mod routing;
pub mod serve;
pub(crate) mod signals;
pub mod witness;

use std::path::PathBuf;
use std::time::Duration;

use blockdb::api::remote::Credentials;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::node::members::{self, MemberAddresses};
use blockdb::unstable::node::peers::RestartRequest;
use blockdb::unstable::node::recovery::{self, MissingEntries, ReceivingFolder};
use blockdb::{Code, Db, Error, Options, Result};
use blockdb_proto::cluster::{JoinRequest, Target};
use tokio::runtime;
use tokio::time::{MissedTickBehavior, interval};

use self::bootstrap::NodeAddresses;
use self::serve::Server;
use self::signals::{SignalAction, Signals};
use crate::add_ons::AddOnKind;
use crate::config::{Config, ConfigSources, LogSettings};
use crate::context::ServerPhase;
use crate::logs::LogHandle;
use crate::node::cluster;
use crate::requests::admission::THREADS_MAX;
use crate::requests::console::CONSOLE_PATH;
use crate::tasks::{Task, spawn, spawn_blocking};
use crate::transport::tls::TlsConfigs;

/// How often the configuration file and the certificates are checked for changes.
const CONFIG_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Why the server stopped.
enum StopReason {
    /// A signal asked the process to end.
    Signal,
    /// The node must copy the data of another one: it lacks log entries that the leader has deleted, or it is a light
    /// node that is to vote.
    NeedsCopy(Option<MissingEntries>),
    /// The single server is to become the first node of a cluster.
    Bootstrap(NodeAddresses),
}

/// The folder of a node of a cluster.
#[derive(Clone, Debug)]
pub struct NodeFolder {
    /// The path of the folder.
    pub dir: PathBuf,
    /// The options for opening it.
    pub options: Options,
    /// Addresses of nodes to join if the folder is new. A node that has to copy all data uses them too.
    pub seeds: Vec<String>,
    /// The request that joins the cluster.
    pub request: JoinRequest,
    /// The token of an administrator, which a new node without a certificate needs.
    pub credentials: Credentials,
    /// Whether the node creates a further administrator when it runs, because the last token was lost.
    pub should_create_administrator: bool,
}

/// Serves `db` until a signal or a failure ends the process. `config` must come from `sources`. If the server becomes
/// a node of a cluster, `options` open its folder again.
pub fn run(db: Db, options: Options, sources: &ConfigSources, config: Config) -> Result<()> {
    run_on_new_runtime(&config.log.clone(), async |logs| {
        let mut signals = Signals::new()?;
        let dir = db.database().dir().to_owned();
        let outcome = serve(db, sources, config, &mut signals, logs, |_| {}).await?;
        let StopReason::Bootstrap(addresses) = outcome else { return Ok(()) };
        tokio::task::block_in_place(|| addresses.bootstrap_cluster(&options, &dir))?;
        tracing::info!("the server starts again as node 1 of a new cluster");
        let request = JoinRequest {
            peer_address: addresses.peer,
            client_address: addresses.client,
            ..JoinRequest::default()
        };
        let credentials = Credentials::default();
        let folder = NodeFolder {
            dir,
            options,
            seeds: Vec::new(),
            request,
            credentials,
            should_create_administrator: false,
        };
        serve_node(&folder, sources, sources.load()?, signals, logs).await
    })
}

/// Serves the node in `folder`. A new node joins its cluster first.
pub fn run_node(folder: &NodeFolder, sources: &ConfigSources, config: Config) -> Result<()> {
    run_on_new_runtime(&config.log.clone(), async |logs| {
        // From now on, signals end the process only where it waits for them.
        serve_node(folder, sources, config, Signals::new()?, logs).await
    })
}

async fn serve_node(
    folder: &NodeFolder,
    sources: &ConfigSources,
    config: Config,
    mut signals: Signals,
    logs: &LogHandle,
) -> Result<()> {
    let NodeFolder { dir, options, seeds, .. } = folder;
    // A new node joins its cluster first.
    if !cluster_bootstrap::is_cluster_folder(options, dir)? {
        let new_node = folder.clone();
        let certificate = TlsConfigs::new(&config.tls)?.node_certificate.load_full();
        let joining = spawn(async move {
            let NodeFolder { dir, options, seeds, request, credentials, .. } = &new_node;
            let certificate = certificate.as_deref();
            cluster::join_cluster(dir, options, seeds, request, certificate, credentials).await
        });
        if run_until_signal(&mut signals, joining).await?.is_none() {
            tracing::warn!("the new node has not joined; run the same command again");
            return Ok(());
        }
    }
    // Repeat a copy of the ledgers that the last process has not finished.
    if let Some((node_identity, mut addresses)) =
        recovery::interrupted_copy_identity_and_peers(options, dir)?
    {
        tracing::warn!("the process ended while it copied the ledgers; copying them again");
        let folder = ReceivingFolder::for_empty_node(dir, options)?;
        addresses.extend_from_slice(seeds);
        if copy_from_peer(folder, addresses, node_identity, &config, &mut signals).await?.is_none()
        {
            return Ok(());
        }
    }
    let mut should_create_administrator = folder.should_create_administrator;
    loop {
        // Open the database, and serve it until the shutdown, or until this node needs the data of
        // another one.
        // The groups of the node share their workers and memory.
        let process_kind = ProcessKind::Server { has_tokens: config.auth.required };
        let member_options =
            options.clone().process_kind(process_kind).share_resources().as_member();
        let path = dir.clone();
        let opening = spawn_blocking(move || member_options.open(path));
        let Some(db) = run_until_signal(&mut signals, opening).await? else { return Ok(()) };
        let database = db.database().clone();
        // A node that was removed fails to start, and reports this itself.
        if let Ok((_, member)) = members::local_member(&database) {
            let warnings = address_warnings(&member, &folder.request);
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        let on_ready = |server: &Server| {
            if std::mem::take(&mut should_create_administrator) {
                server.create_administrator();
            }
        };
        let outcome = serve(db, sources, config.clone(), &mut signals, logs, on_ready).await?;
        let StopReason::NeedsCopy(missing_entries) = outcome else { return Ok(()) };
        // Replace the data by a copy from another node, and start again.
        let (node_identity, mut addresses) =
            members::copy_sources(&database, missing_entries.as_ref())?;
        drop(database);
        let Some(folder) =
            ReceivingFolder::for_stopped_node(dir, options, missing_entries.as_ref())?
        else {
            tracing::warn!(
                "the request to copy all data is outdated: this node keeps its data and starts again"
            );
            continue;
        };
        let reason = match missing_entries {
            Some(_) => "the other nodes cannot send all log entries that this one lacks",
            None => "this light node replaces a voter",
        };
        tracing::warn!("{reason}; copying the ledgers of another node");
        addresses.extend_from_slice(seeds);
        if copy_from_peer(folder, addresses, node_identity, &config, &mut signals).await?.is_none()
        {
            return Ok(());
        }
    }
}

/// Returns a warning for each address in `request` that differs from the one that the cluster knows. A node keeps the
/// addresses with which it has joined.
fn address_warnings(member: &MemberAddresses, request: &JoinRequest) -> Vec<String> {
    const ADVICE: &str = "To change its address, remove the node and join again";
    let port = |address: &str| address.rsplit(':').next().map(str::to_owned);
    let known_peer = member.peer_address();
    let known_client = member.client_address();
    let mut warnings = Vec::new();
    let requested_peer = &request.peer_address;
    let listen_address = &request.client_address;
    if requested_peer != known_peer && requested_peer != cluster::PEER_ADDRESS_DEFAULT {
        warnings.push(format!(
            "--peer-listen {requested_peer} has no effect: the other nodes know this one by {known_peer}. {ADVICE}"
        ));
    }
    // The hosts may differ: a node can listen on all addresses of its machine.
    if port(listen_address) != port(known_client) {
        warnings.push(format!(
            "this node listens on {listen_address}, but the other nodes send requests to {known_client}. {ADVICE}"
        ));
    }
    warnings
}

/// Copies the data of one of the nodes at `addresses`. Returns `None` if a signal asks the process to end before that.
async fn copy_from_peer(
    folder: ReceivingFolder,
    addresses: Vec<String>,
    node_identity: Target,
    config: &Config,
    signals: &mut Signals,
) -> Result<Option<()>> {
    // The files may have been renewed since the process started.
    let certificate = TlsConfigs::new(&config.tls)?.node_certificate.load_full();
    let copying = spawn(async move {
        cluster::copy_from_peers(&folder, &addresses, &node_identity, certificate.as_deref()).await
    });
    let copied = run_until_signal(signals, copying).await?;
    if copied.is_none() {
        tracing::warn!("the copy was interrupted; the next start copies the data again");
    }
    Ok(copied)
}

/// Waits for the result of `task`, which may take hours. Returns `None` if a signal asks the process to end before
/// that.
async fn run_until_signal<T: 'static>(
    signals: &mut Signals,
    task: Task<Result<T>>,
) -> Result<Option<T>> {
    tokio::select! {
        outcome = task => match outcome {
            Ok(result) => result.map(Some),
            Err(_) => Err(Error::new(Code::Internal, "opening or copying the data panicked")),
        },
        () = wait_for_shutdown_signal(signals) => Ok(None),
    }
}

pub(crate) fn run_on_new_runtime(
    log: &LogSettings,
    work: impl AsyncFnOnce(&LogHandle) -> Result<()>,
) -> Result<()> {
    let runtime = runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("blockdb-server")
        .max_blocking_threads(THREADS_MAX)
        .build()
        .map_err(|error| Error::new(Code::Unavailable, format!("cannot start threads: {error}")))?;
    let outcome = runtime.block_on(async {
        let logs = LogHandle::start(log)?;
        avoid_huge_pages();
        work(&logs).await
    });
    // Do not wait for threads that are blocked by a disk that does not respond.
    runtime.shutdown_background();
    outcome
}

/// Stops Linux from giving this process further pages of 2 MiB. The allocator reserves space for each thread, and huge
/// pages would make all of it occupy memory.
fn avoid_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "huge pages stay in use, so each thread needs more memory");
    }
}

async fn serve(
    db: Db,
    sources: &ConfigSources,
    config: Config,
    signals: &mut Signals,
    logs: &LogHandle,
    on_ready: impl FnOnce(&Server),
) -> Result<StopReason> {
    let mut config_text = sources.read_file_text()?;
    // A node of a cluster finishes opening its database, and logs the warnings, when it starts.
    let opened_db = db.clone();
    if !db.database().is_replica() {
        log_recovery(&opened_db);
    }
    // A node waits until a majority of the nodes runs. It can be stopped during that time.
    let started = tokio::select! {
        started = Server::start_unless_copy_needed(db, config) => started?,
        () = wait_for_shutdown_signal(signals) => return Ok(StopReason::Signal),
    };
    let server = match started {
        Ok(server) => server,
        Err(missing) => return Ok(StopReason::NeedsCopy(Some(missing))),
    };
    // Report that the server is ready, with the warnings about its settings.
    if !opened_db.can_sign() && !opened_db.database().status().is_read_only {
        tracing::warn!("the signing key is missing: nothing is signed");
    }
    // Before a backup, its job asks for the settings to be read again, and waits until the request is dropped.
    let mut reload_requests = server.context().app.backups.take_reload_requests();
    log_config_warnings(&server.context().config.load());
    tracing::info!(address = %server.address(), "the server is ready");
    log_add_ons(&server);
    on_ready(&server);
    let mut reload_if_changed = || match sources.read_file_text() {
        Ok(new_text) if new_text != config_text => {
            config_text = new_text;
            reload_config(&server, sources, logs);
        }
        // The file is unchanged, being replaced, or missing. The configuration stays in force.
        _ => {}
    };
    // Run until a signal, a failure, or the need for a copy of the data ends this.
    let mut poll_timer = interval(CONFIG_POLL_INTERVAL);
    poll_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut outcome = loop {
        tokio::select! {
            restart_request = server.wait_for_restart_request() => break StopReason::NeedsCopy(match restart_request {
                RestartRequest::CopyMissingData(missing) => Some(missing),
                RestartRequest::BecomeFullNode => None,
            }),
            error = server.wait_for_failure() => {
                // A command would take the code `corrupt` for the result of a verification.
                return Err(Error::new(Code::StorageFailed, format!("the server must stop: {error}")));
            }
            signal = signals.next() => match signal {
                SignalAction::Shutdown => break StopReason::Signal,
                SignalAction::Reload => reload_config(&server, sources, logs),
            },
            Some(request) = reload_requests.recv() => {
                reload_if_changed();
                drop(request);
            }
            _ = poll_timer.tick() => {
                reload_if_changed();
                server.renew_certificates();
                if server.context().cluster.is_none() {
                    match bootstrap::take_bootstrap_request(sources, server.address().port()) {
                        Ok(None) => {}
                        Ok(Some(addresses)) => break StopReason::Bootstrap(addresses),
                        Err(error) => tracing::error!(%error, "the server cannot become a node"),
                    }
                }
            }
        }
    };
    drop(reload_requests);
    // Stop the server. Another signal closes the remaining connections.
    tracing::info!("the server is stopping");
    let context = server.context().clone();
    let stopping = server.stop();
    tokio::pin!(stopping);
    let stop_result = loop {
        tokio::select! {
            stop_result = &mut stopping => break stop_result,
            signal = signals.next() => if signal == SignalAction::Shutdown {
                context.enter_phase(ServerPhase::Closing);
                // The server may be stopping to copy data. The process must end instead.
                outcome = StopReason::Signal;
            }
        }
    };
    stop_result.map(|()| {
        tracing::info!("the database is closed");
        outcome
    })
}

async fn wait_for_shutdown_signal(signals: &mut Signals) {
    while signals.next().await != SignalAction::Shutdown {}
}

/// Logs how the database was recovered, so that no repair goes unnoticed.
fn log_recovery(db: &Db) {
    if let Some(recovery) = db.recovery().filter(|recovery| !recovery.created && !recovery.clean) {
        tracing::warn!(
            entries = recovery.entries_replayed,
            records = recovery.records_replayed,
            bytes_cut = recovery.log_bytes_cut,
            "the database was not closed properly; its log was replayed"
        );
    }
    for warning in db.recovery().into_iter().flat_map(|recovery| &recovery.warnings) {
        tracing::warn!("{warning}");
    }
}

/// Logs the address of the console, and the add-ons that are missing.
fn log_add_ons(server: &Server) {
    let add_ons = &server.context().app.add_ons;
    if add_ons.has(AddOnKind::Console) {
        log_console_url(server);
    }
    let missing: Vec<&str> = add_ons.missing().map(AddOnKind::name).collect();
    if !missing.is_empty() {
        let names = missing.join(", ");
        tracing::info!("this server lacks these add-ons of the full program `blockdb`: {names}");
    }
}

/// Logs the address of the console, as a browser on this machine reaches it.
fn log_console_url(server: &Server) {
    let has_tls = !server.context().config.load().tls.certificate.is_empty();
    let scheme = if has_tls { "https" } else { "http" };
    let address = server.address();
    let host = match address.ip().is_unspecified() {
        true => format!("localhost:{}", address.port()),
        false => address.to_string(),
    };
    tracing::info!("the console is at {scheme}://{host}{CONSOLE_PATH}");
}

/// Logs which settings do not act as written.
fn log_config_warnings(config: &Config) {
    config.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
}

/// Loads and applies the configuration. An invalid one is logged and changes nothing.
fn reload_config(server: &Server, sources: &ConfigSources, logs: &LogHandle) {
    let reload_result = sources.load().and_then(|config| {
        // Loading has checked the level. It changes last, so that a refused configuration changes nothing.
        let log_settings = config.log.clone();
        let settings_needing_restart = server.reconfigure(config)?;
        logs.reload_filter(&log_settings).map(|()| settings_needing_restart)
    });
    let refusal = reload_result.as_ref().err().map(|error| error.detail().to_owned().into());
    server.context().config_reload_error.store(refusal);
    match reload_result {
        Err(error) => {
            tracing::error!(%error, "invalid configuration; the configuration stays as it was")
        }
        Ok(settings_needing_restart) => {
            tracing::info!("the configuration was read again");
            log_config_warnings(&server.context().config.load());
            if !settings_needing_restart.is_empty() {
                let settings = settings_needing_restart.join(", ");
                tracing::warn!(settings, "these settings change at the next start");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_started_with_other_addresses_is_warned() {
        let member = MemberAddresses::new("db1:7431", "db1:7430").unwrap();
        let warnings = |peer: &str, client: &str| {
            let peer_address = peer.to_owned();
            let client_address = client.to_owned();
            let request = JoinRequest { peer_address, client_address, ..JoinRequest::default() };
            address_warnings(&member, &request)
        };
        assert!(warnings("db1:7431", "db1:7430").is_empty());
        assert!(warnings(cluster::PEER_ADDRESS_DEFAULT, "0.0.0.0:7430").is_empty());
        let messages = warnings("db1:7441", "db1:7440");
        assert!(
            messages[0].contains("--peer-listen db1:7441") && messages[1].contains("db1:7430"),
            "{messages:?}"
        );
    }
}
