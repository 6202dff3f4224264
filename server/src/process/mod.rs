//! Runs the server as a process: logging, signals, and reloading the configuration. SIGTERM and SIGINT stop the server
//! after its running calls; a second signal closes their connections at once.

pub mod first_node;
pub(crate) mod guests;
mod routing;
pub mod serve;
pub(crate) mod signals;
#[cfg(feature = "console")]
pub(crate) mod viewer;
pub mod witness;

use std::path::PathBuf;
use std::time::Duration;

use blockdb::api::remote::Credentials;
use blockdb::hosting::node::founding;
use blockdb::hosting::node::members::{self, Member};
use blockdb::hosting::node::peers::Wanted;
use blockdb::hosting::node::recovering::{self, MissingEntries, ReceivingFolder};
use blockdb::{Code, Db, Error, Options, Result};
use blockdb_proto::cluster::{JoinRequest, Target};
use tokio::runtime;
use tokio::time::{MissedTickBehavior, interval};

use self::first_node::NodeAddresses;
use self::serve::Server;
use self::signals::{Asked, Signals};
use crate::config::{Config, LogSettings, Sources};
use crate::logs::Logs;
use crate::node::cluster;
use crate::requests::sharing::THREADS_MAX;
use crate::running::Phase;
use crate::tasks::{Task, spawn, spawn_blocking};
use crate::transport::tls::Tls;

/// How often the configuration file and the certificates are checked for changes.
const LOOK_AT_FILE: Duration = Duration::from_secs(3);

/// Why the server stopped.
enum Ended {
    /// A signal asked the process to end.
    Asked,
    /// The node must copy the data of another one: it lacks log entries that the leader has deleted, or it is a light
    /// node that is to vote.
    CopyWanted(Option<MissingEntries>),
    /// The single server is to become the first node of a cluster.
    FirstNode(NodeAddresses),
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
    pub wants_administrator: bool,
}

/// Serves `db` until a signal or a failure ends the process. `config` must come from `sources`. If the server becomes
/// a node of a cluster, `options` open its folder again.
pub fn run(db: Db, options: Options, sources: &Sources, config: Config) -> Result<()> {
    on_runtime(&config.log.clone(), async |logs| {
        let mut signals = Signals::new()?;
        let dir = db.database().dir().to_owned();
        let ended = serve(db, sources, config, &mut signals, logs, |_| {}).await?;
        let Ended::FirstNode(addresses) = ended else { return Ok(()) };
        tokio::task::block_in_place(|| addresses.found_cluster(&options, &dir))?;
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
            wants_administrator: false,
        };
        serve_node(&folder, sources, sources.load()?, signals, logs).await
    })
}

/// Serves the node in `folder`. A new node joins its cluster first.
pub fn run_node(folder: &NodeFolder, sources: &Sources, config: Config) -> Result<()> {
    on_runtime(&config.log.clone(), async |logs| {
        // From now on, signals end the process only where it waits for them.
        serve_node(folder, sources, config, Signals::new()?, logs).await
    })
}

async fn serve_node(
    folder: &NodeFolder,
    sources: &Sources,
    config: Config,
    mut signals: Signals,
    logs: &Logs,
) -> Result<()> {
    let NodeFolder { dir, options, seeds, .. } = folder;
    // A new node joins its cluster first.
    if !founding::is_member(options, dir)? {
        let new = folder.clone();
        let certificate = Tls::new(&config.tls)?.node.load_full();
        let joining = spawn(async move {
            let NodeFolder { dir, options, seeds, request, credentials, .. } = &new;
            let certificate = certificate.as_deref();
            cluster::join(dir, options, seeds, request, certificate, credentials).await
        });
        if unless_asked_to_end(&mut signals, joining).await?.is_none() {
            tracing::warn!("the new node has not joined; run the same command again");
            return Ok(());
        }
    }
    // Repeat a copy of the ledgers that the last process has not finished.
    if let Some((target, mut addresses)) = recovering::interrupted(options, dir)? {
        tracing::warn!("the process ended while it copied the ledgers; copying them again");
        let folder = ReceivingFolder::without_data(dir, options)?;
        addresses.extend_from_slice(seeds);
        if copy(folder, addresses, target, &config, &mut signals).await?.is_none() {
            return Ok(());
        }
    }
    let mut wants_administrator = folder.wants_administrator;
    loop {
        // Open the database, and serve it until the shutdown, or until this node needs the data of
        // another one.
        let opening = options.clone().share_resources().as_member();
        let place = dir.clone();
        let opening = spawn_blocking(move || opening.open(place));
        let Some(db) = unless_asked_to_end(&mut signals, opening).await? else { return Ok(()) };
        let database = db.database().clone();
        // A node that was removed fails to start, and reports this itself.
        if let Ok((_, own)) = members::own(&database) {
            let differing = differing_addresses(&own, &folder.request);
            differing.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        let when_ready = |server: &Server| {
            if std::mem::take(&mut wants_administrator) {
                server.create_administrator();
            }
        };
        let ended = serve(db, sources, config.clone(), &mut signals, logs, when_ready).await?;
        let Ended::CopyWanted(missing) = ended else { return Ok(()) };
        // Replace the data by a copy from another node, and start again.
        let (target, mut addresses) = members::sources(&database, missing.as_ref())?;
        drop(database);
        let Some(folder) = ReceivingFolder::of_node(dir, options, missing.as_ref())? else {
            tracing::warn!(
                "the request to copy all data is outdated: this node keeps its data and starts again"
            );
            continue;
        };
        let reason = match missing {
            Some(_) => "the other nodes cannot send all log entries that this one lacks",
            None => "this light node replaces a voter",
        };
        tracing::warn!("{reason}; copying the ledgers of another node");
        addresses.extend_from_slice(seeds);
        if copy(folder, addresses, target, &config, &mut signals).await?.is_none() {
            return Ok(());
        }
    }
}

/// Returns a warning for each address in `request` that differs from the one that the cluster knows. A node keeps the
/// addresses with which it has joined.
fn differing_addresses(own: &Member, request: &JoinRequest) -> Vec<String> {
    const ADVICE: &str = "To change its address, remove the node and join again";
    let port = |address: &str| address.rsplit(':').next().map(str::to_owned);
    let peers = own.peer_address();
    let clients = own.client_address();
    let mut warnings = Vec::new();
    let asked = &request.peer_address;
    let listens = &request.client_address;
    if asked != peers && asked != cluster::PEER_ADDRESS_DEFAULT {
        warnings.push(format!(
            "--peer-listen {asked} has no effect: the other nodes know this one by {peers}. {ADVICE}"
        ));
    }
    // The hosts may differ: a node can listen on all addresses of its machine.
    if port(listens) != port(clients) {
        warnings.push(format!(
            "this node listens on {listens}, but the other nodes send requests to {clients}. {ADVICE}"
        ));
    }
    warnings
}

/// Copies the data of one of the nodes at `addresses`. Returns `None` if a signal asks the process to end before that.
async fn copy(
    folder: ReceivingFolder,
    addresses: Vec<String>,
    target: Target,
    config: &Config,
    signals: &mut Signals,
) -> Result<Option<()>> {
    // The files may have been renewed since the process started.
    let certificate = Tls::new(&config.tls)?.node.load_full();
    let copying = spawn(async move {
        cluster::copy(&folder, &addresses, &target, certificate.as_deref()).await
    });
    let copied = unless_asked_to_end(signals, copying).await?;
    if copied.is_none() {
        tracing::warn!("the copy was interrupted; the next start copies the data again");
    }
    Ok(copied)
}

/// Waits for the result of `task`, which may take hours. Returns `None` if a signal asks the process to end before
/// that.
async fn unless_asked_to_end<T: 'static>(
    signals: &mut Signals,
    task: Task<Result<T>>,
) -> Result<Option<T>> {
    tokio::select! {
        ended = task => match ended {
            Ok(result) => result.map(Some),
            Err(_) => Err(Error::new(Code::Internal, "opening or copying the data panicked")),
        },
        () = asked_to_end(signals) => Ok(None),
    }
}

pub(crate) fn on_runtime(
    log: &LogSettings,
    act: impl AsyncFnOnce(&Logs) -> Result<()>,
) -> Result<()> {
    let runtime = runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("blockdb-server")
        .max_blocking_threads(THREADS_MAX)
        .build()
        .map_err(|error| Error::new(Code::Unavailable, format!("cannot start threads: {error}")))?;
    let ended = runtime.block_on(async { act(&Logs::start(log)?).await });
    // Do not wait for threads that are blocked by a disk that does not respond.
    runtime.shutdown_background();
    ended
}

async fn serve(
    db: Db,
    sources: &Sources,
    config: Config,
    signals: &mut Signals,
    logs: &Logs,
    when_ready: impl FnOnce(&Server),
) -> Result<Ended> {
    let mut text = sources.text()?;
    // A node of a cluster finishes opening its database, and logs the warnings, when it starts.
    let opened = db.clone();
    if !db.database().is_replica() {
        tell_opening(&opened);
    }
    // A node waits until a majority of the nodes runs. It can be stopped during that time.
    let started = tokio::select! {
        started = Server::start_if_current(db, config) => started?,
        () = asked_to_end(signals) => return Ok(Ended::Asked),
    };
    let server = match started {
        Ok(server) => server,
        Err(missing) => return Ok(Ended::CopyWanted(Some(missing))),
    };
    // Report that the server is ready, with the warnings about its settings.
    if !opened.can_sign() {
        tracing::warn!("the signing key is missing: nothing is signed");
    }
    let mut before_backups = server.running().app.backups.requests_for_settings();
    tell_warnings(&server.running().config.load());
    tracing::info!(address = %server.address(), "the server is ready");
    #[cfg(feature = "console")]
    tell_console(&server);
    when_ready(&server);
    let mut reload_if_changed = || match sources.text() {
        Ok(now) if now != text => {
            text = now;
            reload(&server, sources, logs);
        }
        // The file is unchanged, being replaced, or missing. The configuration stays in force.
        _ => {}
    };
    // Run until a signal, a failure, or the need for a copy of the data ends this.
    let mut look = interval(LOOK_AT_FILE);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ended = loop {
        tokio::select! {
            wanted = server.wanted() => break Ended::CopyWanted(match wanted {
                Wanted::Copy(missing) => Some(missing),
                Wanted::Fill => None,
            }),
            error = server.broken() => {
                // A command would take the code `corrupt` for the result of a verification.
                return Err(Error::new(Code::StorageFailed, format!("the server must stop: {error}")));
            }
            asked = signals.next() => match asked {
                Asked::End => break Ended::Asked,
                Asked::Reload => reload(&server, sources, logs),
            },
            Some(request) = before_backups.recv() => {
                reload_if_changed();
                drop(request);
            }
            _ = look.tick() => {
                reload_if_changed();
                server.renew_certificates();
                if server.running().cluster.is_none() {
                    match first_node::take_request(sources, server.address().port()) {
                        Ok(None) => {}
                        Ok(Some(addresses)) => break Ended::FirstNode(addresses),
                        Err(error) => tracing::error!(%error, "the server cannot become a node"),
                    }
                }
            }
        }
    };
    drop(before_backups);
    // Stop the server. Another signal closes the remaining connections.
    tracing::info!("the server is stopping");
    let running = server.running().clone();
    let stopping = server.stop();
    tokio::pin!(stopping);
    let stopped = loop {
        tokio::select! {
            stopped = &mut stopping => break stopped,
            asked = signals.next() => if asked == Asked::End {
                running.enter(Phase::Over);
                // The server may be stopping to copy data. The process must end instead.
                ended = Ended::Asked;
            }
        }
    };
    stopped.map(|()| {
        tracing::info!("the database is closed");
        ended
    })
}

async fn asked_to_end(signals: &mut Signals) {
    while signals.next().await != Asked::End {}
}

/// Logs how the database was recovered, so that no repair goes unnoticed.
fn tell_opening(db: &Db) {
    if let Some(found) = db.recovery().filter(|found| !found.created && !found.clean) {
        tracing::warn!(
            entries = found.entries_replayed,
            records = found.records_replayed,
            bytes_cut = found.log_bytes_cut,
            "the database was not closed properly; its log was replayed"
        );
    }
    for warning in db.recovery().into_iter().flat_map(|found| &found.warnings) {
        tracing::warn!("{warning}");
    }
}

/// Logs the address of the console, as a browser on this machine reaches it.
#[cfg(feature = "console")]
fn tell_console(server: &Server) {
    let has_tls = !server.running().config.load().tls.certificate.is_empty();
    let scheme = if has_tls { "https" } else { "http" };
    let address = server.address();
    let host = match address.ip().is_unspecified() {
        true => format!("localhost:{}", address.port()),
        false => address.to_string(),
    };
    tracing::info!("the console is at {scheme}://{host}{}", blockdb_console::pages::HOME);
}

/// Logs which settings do not act as written.
fn tell_warnings(config: &Config) {
    config.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
}

/// Loads and applies the configuration. An invalid one is logged and changes nothing.
fn reload(server: &Server, sources: &Sources, logs: &Logs) {
    let applied = sources.load().and_then(|config| {
        // Loading has checked the level. It changes last, so that a refused configuration changes nothing.
        let log_settings = config.log.clone();
        let waiting = server.reconfigure(config)?;
        logs.set_level(&log_settings).map(|()| waiting)
    });
    let refusal = applied.as_ref().err().map(|error| error.detail().to_owned().into());
    server.running().invalid_settings.store(refusal);
    match applied {
        Err(error) => {
            tracing::error!(%error, "invalid configuration; the configuration stays as it was")
        }
        Ok(waiting) => {
            tracing::info!("the configuration was read again");
            tell_warnings(&server.running().config.load());
            if !waiting.is_empty() {
                let settings = waiting.join(", ");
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
        let own = Member::new("db1:7431", "db1:7430").unwrap();
        let warnings = |peer: &str, client: &str| {
            let peer_address = peer.to_owned();
            let client_address = client.to_owned();
            let request = JoinRequest { peer_address, client_address, ..JoinRequest::default() };
            differing_addresses(&own, &request)
        };
        assert!(warnings("db1:7431", "db1:7430").is_empty());
        assert!(warnings(cluster::PEER_ADDRESS_DEFAULT, "0.0.0.0:7430").is_empty());
        let both = warnings("db1:7441", "db1:7440");
        assert!(
            both[0].contains("--peer-listen db1:7441") && both[1].contains("db1:7430"),
            "{both:?}"
        );
    }
}
