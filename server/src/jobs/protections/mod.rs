//! Keeps the protections of a database in force on each of its servers.
//!
//! ```text
//!   own settings ──▶ declaration ──▶ the leader adopts what is new ──▶ record in the system collection
//!        │                                                                       │
//!        └──────────────▶ settings in force, and shortfalls ◀────────────────────┘
//! ```
//!
//! A *shortfall* is a required protection that does not work on a node. Nodes send their declarations and shortfalls
//! to each other with their reports.

mod inheriting;
mod required;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::access::{Event, Outcome};
use blockdb::hosting::system::Mutex;
use blockdb::hosting::{Database, record_protections};
use blockdb::{Document, Result};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use self::inheriting::{Compared, Comparison, Inherited, in_force};
#[cfg(feature = "authority")]
pub use self::required::move_paths;
use self::required::{Declaration, Required, Site};
use crate::beat;
use crate::config::Config;
use crate::config::places::server_folder_of;
use crate::config::protection::Protection;
use crate::running::Running;
use crate::tasks::{Task, spawn_blocking};

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// A check that takes longer is a shortfall.
const CHECK_TIME_MAX: Duration = Duration::from_secs(15);

/// The protections of a running server.
#[derive(Debug)]
pub struct Protections {
    /// Locked while the settings in force are replaced.
    settings: Mutex<SettingSources>,
    /// The shortfalls of this server in its last round.
    shortfalls: Mutex<Vec<String>>,
    /// Locked during a round.
    checks: tokio::sync::Mutex<Checks>,
}

/// The state that is kept between rounds.
#[derive(Debug, Default)]
struct Checks {
    /// A check that has not ended. Its thread cannot be stopped, so no other check begins meanwhile.
    unfinished: Option<Task<Result<CheckedProtections>>>,
    /// The last check that has succeeded.
    last: Option<CheckedProtections>,
}

/// The result of a check.
#[derive(Debug)]
struct CheckedProtections {
    report: NodeProtections,
    requires_encryption: bool,
}

/// The two sources of the effective settings.
#[derive(Clone, Debug)]
struct SettingSources {
    /// From the file, the environment and the flags.
    own: Arc<Config>,
    /// The recorded settings that apply because the database requires their protections.
    inherited: Inherited,
}

/// What a node reports to the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeProtections {
    declared: Declaration,
    /// The id of its master key.
    master_key: Option<String>,
    /// Each begins with the name of a protection.
    pub shortfalls: Vec<String>,
}

impl Protections {
    /// The protections of a server with the settings `own`, before its first round.
    pub fn new(own: Arc<Config>) -> Protections {
        let settings = Mutex::new(SettingSources { own, inherited: Inherited::new() });
        Protections {
            settings,
            shortfalls: Mutex::default(),
            checks: tokio::sync::Mutex::default(),
        }
    }

    /// The settings of the server itself, without those from the database.
    pub fn own_settings(&self) -> Arc<Config> {
        self.settings.lock().own.clone()
    }

    /// The shortfalls of this server.
    pub fn shortfalls(&self) -> Vec<String> {
        self.shortfalls.lock().clone()
    }
}

/// Replaces the settings of the server itself.
pub fn set_own_settings(running: &Running, own: Config) -> Result<()> {
    change_settings(running, |sources| sources.own = Arc::new(own))
}

fn change_settings(running: &Running, change: impl FnOnce(&mut SettingSources)) -> Result<()> {
    let mut sources = running.protections.settings.lock();
    let mut next = sources.clone();
    change(&mut next);
    let config = in_force(&next.own, &next.inherited)?;
    running.app.backups.configure(&config.backup, running.database().wall_us());
    running.config.store(Arc::new(config));
    *sources = next;
    Ok(())
}

/// Reads the protections that `database` requires.
pub fn required_by(database: &Database) -> Result<Required> {
    parse(database.protections()?.as_ref())
}

fn parse(record: Option<&Document>) -> Result<Required> {
    record.map_or_else(|| Ok(Required::default()), Document::deserialize)
}

/// Whether a server of `database` with the settings `own` demands tokens.
pub fn demands_tokens(database: &Database, own: &Config) -> Result<bool> {
    let is_given_up = own.server.give_up.contains(&Protection::Tokens);
    Ok(own.auth.required || !is_given_up && required_by(database)?.enforces_tokens)
}

/// Records the protections of the new, encrypted `database` of the server in `folder`.
#[cfg(feature = "authority")]
pub fn require_from_start(
    database: &Arc<Database>,
    folder: &std::path::Path,
    config: &Config,
) -> Result<()> {
    let folder = Some(folder.to_string_lossy().into_owned());
    let site = Site { folder, lineage: database.lineage(), is_cluster: false };
    let mut required = Required::default();
    required.adopt(0, &Declaration::new(site, config, true));
    required.enforces_tokens = true;
    record_protections(database, None, &Document::from_serialize(&required)?, &[])
}

/// Runs rounds until the future is dropped.
pub async fn run(running: Arc<Running>) {
    loop {
        beat::next(INTERVAL).await;
        round(&running).await;
    }
}

/// Records new settings if this node leads, applies the record, and finds the shortfalls.
pub async fn round(running: &Arc<Running>) {
    let mut checks = running.protections.checks.lock().await;
    let task = checks.unfinished.get_or_insert_with(|| {
        let server = running.clone();
        spawn_blocking(move || check(&server))
    });
    let outcome = timeout(CHECK_TIME_MAX, task).await;
    if outcome.is_ok() {
        checks.unfinished = None;
    }
    let failure = match outcome {
        Ok(Ok(Ok(checked))) => {
            checks.last = Some(checked);
            None
        }
        Ok(Ok(Err(error))) => Some(error.to_string()),
        Ok(Err(panic)) => Some(panic.to_string()),
        Err(_) => Some("a disk or a mounted folder does not respond".to_owned()),
    };

    // The earlier shortfalls stay until a check shows that they have ended.
    let last = checks.last.as_ref();
    let mut shortfalls = last.map(|last| last.report.shortfalls.clone()).unwrap_or_default();
    shortfalls.extend(failure.map(|cause| format!("they cannot be checked: {cause}")));
    if let Some((cluster, last)) = running.cluster.as_ref().zip(last) {
        let report = NodeProtections { shortfalls: shortfalls.clone(), ..last.report.clone() };
        let report = serde_json::to_string(&report).expect("a report has a form in JSON");
        cluster.notes().set_protections(report, last.requires_encryption);
    }
    *running.protections.shortfalls.lock() = shortfalls;
}

fn check(running: &Running) -> Result<CheckedProtections> {
    let database = running.database();
    let sources = running.protections.settings.lock().clone();
    let master_key = database.master_key_id()?;
    let declared = declare(running, &sources.own, master_key.is_some());
    let node = running.cluster.as_ref().map_or(0, |cluster| cluster.identity().node);
    let mut others =
        running.cluster.as_ref().map(|cluster| cluster.protections()).unwrap_or_default();
    others.remove(&node);

    let record = database.protections()?;
    let mut required = parse(record.as_ref())?;

    // Record what is new. This fails during a change of the leader, and the next round repeats it.
    let mut shortfalls = Vec::new();
    if database.leads() && !database.status().is_read_only {
        let others = others.iter().map(|(node, report)| (*node, &report.declared));
        let declarations = [(node, &declared)].into_iter().chain(others);
        if let Err(error) = adopt(running.database(), record.as_ref(), &mut required, declarations)
            && !error.retryable()
        {
            shortfalls.push(format!("the settings cannot be recorded: {error}"));
        }
    }

    // A node that has just got new settings need not wait until the leader has recorded them.
    required.adopt(node, &declared);
    let comparison = Comparison {
        own: &sources.own,
        declared: &declared,
        dir: database.dir(),
        in_use: &sources.inherited,
    };
    let Compared { inherited, shortfalls: mut causes } = comparison.with(&required);
    if inherited != sources.inherited {
        for protection in inherited.keys().filter(|each| !sources.inherited.contains_key(each)) {
            let name = protection.as_str();
            tracing::info!(
                "the database requires {name}, so its recorded settings apply; only server.give_up ends this"
            );
        }
        change_settings(running, |sources| sources.inherited = inherited)?;
    }

    // The right settings are not enough: the jobs must also succeed.
    if required.get(Protection::Backups).is_some() {
        causes.extend(
            other_master_key(node, master_key.as_deref(), &others)
                .map(|cause| (Protection::Backups, cause)),
        );
    }
    for protection in Protection::ALL.into_iter().filter(|each| required.get(*each).is_some()) {
        let cause = causes.remove(&protection).or_else(|| failure_of(running, protection));
        shortfalls.extend(cause.map(|cause| format!("{}: {cause}", protection.as_str())));
    }
    shortfalls
        .extend(missing_signing_key(running.database()).map(|cause| format!("signing: {cause}")));

    Ok(CheckedProtections {
        report: NodeProtections { declared, master_key, shortfalls },
        requires_encryption: required.get(Protection::Encryption).is_some(),
    })
}

fn declare(running: &Running, own: &Config, is_encrypted: bool) -> Declaration {
    let database = running.database();
    let folder =
        server_folder_of(database.dir(), own).map(|path| path.to_string_lossy().into_owned());
    let site = Site { folder, lineage: database.lineage(), is_cluster: running.cluster.is_some() };
    // This setting changes only at a start.
    let mut config = own.clone();
    config.auth.required = running.app.access.is_required();
    Declaration::new(site, &config, is_encrypted)
}

/// Records the `declarations` of nodes, if they have changed. `recorded` is the content of `record`, and gets the
/// changes.
fn adopt<'d>(
    database: &Arc<Database>,
    record: Option<&Document>,
    recorded: &mut Required,
    declarations: impl Iterator<Item = (u64, &'d Declaration)>,
) -> Result<()> {
    let mut required = recorded.clone();
    let changes: Vec<_> =
        declarations.flat_map(|(node, declared)| required.adopt(node, declared)).collect();
    if required == *recorded {
        return Ok(());
    }
    let events = changes.iter().map(|change| Event {
        object: Some(&change.protection),
        detail: Some(&change.detail),
        ..Event::new(None, change.operation, Outcome::Begun)
    });
    let next = Document::from_serialize(&required)?;
    record_protections(database, record, &next, &events.collect::<Vec<_>>())?;
    *recorded = required;
    for change in &changes {
        tracing::info!(
            operation = change.operation,
            protection = change.protection,
            "{}",
            change.detail
        );
    }
    Ok(())
}

/// Why the job of a protection has been failing, in any group that this node leads.
fn failure_of(running: &Running, protection: Protection) -> Option<String> {
    let now = Instant::now();
    let replicas = running.replicas.load();
    let further = replicas.values().map(|replica| replica.attesting());
    let mut groups = [&*running.attesting].into_iter().chain(further);
    match protection {
        Protection::Tokens | Protection::Encryption => None,
        Protection::Witnesses => groups.find_map(|group| group.too_few_witnesses(now)),
        Protection::Publishing => groups.find_map(|group| group.published.complaint(now)),
        Protection::Timestamps => groups.find_map(|group| group.timestamping.complaint(now)),
        Protection::Backups => {
            let minutes_max = running.config.load().alerts.backup_minutes_max;
            running.app.backups.state()?.shortfall(running.database().wall_us(), minutes_max)
        }
    }
}

/// Compares the master key of `node` with that of the first node that has one. A backup has only one key.
fn other_master_key(
    node: u64,
    own: Option<&str>,
    others: &BTreeMap<u64, NodeProtections>,
) -> Option<String> {
    let own = own?;
    let (first, key) = others
        .range(..node)
        .find_map(|(first, report)| Some((first, report.master_key.as_deref()?)))?;
    (key != own).then(|| {
        format!(
            "the master key is {own} here and {key} on node {first}, so they cannot continue each other's backups; append the \
             newer key to the key file of the other node, and run `blockdb key rotate --master` there"
        )
    })
}

/// Loads signing keys that were put back. Returns why nothing can be signed.
fn missing_signing_key(database: &Database) -> Option<String> {
    match database.keys().load_missing() {
        Ok(missing) => missing.map(|id| {
            format!(
                "the signing key {id:08x} is missing, so nothing is signed; unless this is a trial restore, put its files into {}. \
                 If it is lost, use `blockdb key rotate --lost`",
                database.dir().join("global_metadata").join("keys").display()
            )
        }),
        Err(error) => Some(error.detail().to_owned()),
    }
}
