//! Keeps the protections of a database in force on each of its servers. A protection is a safeguard that the
//! database requires: tokens, encryption, witnesses, published checkpoints, backups or time stamps.
//!
//! ```text
//!   own settings ──▶ declaration ──▶ the leader adopts what is new ──▶ record in the system collection
//!        │                                                                       │
//!        └──────────────▶ settings in force, and shortfalls ◀────────────────────┘
//! ```
//!
//! A *shortfall* is a required protection that does not work on a node. Nodes send their declarations and shortfalls
//! to each other with their reports.

mod inheritance;
mod required;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::access::{AuditEvent, AuditOutcome};
use blockdb::unstable::system::Mutex;
use blockdb::unstable::{Database, store_required_protections};
use blockdb::{Document, Result};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use self::inheritance::{InheritedSettings, ProtectionCheck, ProtectionVerdict, effective_config};
pub use self::required::rebase_paths;
use self::required::{DeploymentSite, ProtectionDeclaration, RequiredProtections};
use crate::config::Config;
use crate::config::paths::server_folder_of;
use crate::config::protection::Protection;
use crate::context::ServerContext;
use crate::jobs::backups::recovery_key::PublicRecoveryKey;
use crate::jobs::outages::Outages;
use crate::tasks::{Task, spawn_blocking};
use crate::timer_alignment;

/// The time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// A check that takes longer is a shortfall.
const CHECK_TIME_MAX: Duration = Duration::from_secs(15);

/// The protections of a running server.
#[derive(Debug)]
pub struct ProtectionState {
    /// Locked while the settings in force are replaced.
    settings: Mutex<SettingSources>,
    /// The shortfalls of this server in its last round.
    shortfalls: Mutex<Vec<String>>,
    /// The protections that fail for a reason that can end by itself, or during planned work.
    outages: Mutex<Outages<Protection>>,
    /// Says that this node has another master key than the first one. A change of the key causes this for a while.
    master_key_warning: Mutex<Option<String>>,
    /// Locked during a round.
    round_state: tokio::sync::Mutex<RoundState>,
}

/// The state that is kept between rounds.
#[derive(Debug, Default)]
struct RoundState {
    /// A check that has not ended. Its thread cannot be stopped, so no other check begins meanwhile.
    running_check: Option<Task<Result<CheckedProtections>>>,
    /// The last check that has succeeded.
    last_check: Option<CheckedProtections>,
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
    local: Arc<Config>,
    /// The recorded settings that apply because the database requires their protections.
    inherited: InheritedSettings,
}

/// What a node reports to the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeProtections {
    declared: ProtectionDeclaration,
    /// The id of its master key.
    master_key: Option<String>,
    /// The time of the newest backup that it knows, in microseconds since 1970.
    #[serde(default)]
    last_backup_us: Option<i64>,
    /// Each begins with the name of a protection.
    pub shortfalls: Vec<String>,
}

impl ProtectionState {
    /// The protections of a server with the settings `local`, before its first round.
    pub fn new(local: Arc<Config>) -> ProtectionState {
        let settings = Mutex::new(SettingSources { local, inherited: InheritedSettings::new() });
        ProtectionState {
            settings,
            shortfalls: Mutex::default(),
            outages: Mutex::default(),
            master_key_warning: Mutex::default(),
            round_state: tokio::sync::Mutex::default(),
        }
    }

    /// The settings of the server itself, without those from the database.
    pub fn local_settings(&self) -> Arc<Config> {
        self.settings.lock().local.clone()
    }

    /// Why this node cannot continue the backups of the others, if their master keys differ.
    pub fn master_key_warning(&self) -> Option<String> {
        self.master_key_warning.lock().clone()
    }

    /// The shortfalls of this server.
    pub fn shortfalls(&self) -> Vec<String> {
        self.shortfalls.lock().clone()
    }
}

/// Replaces the settings of the server itself.
pub fn set_local_settings(server: &ServerContext, local: Config) -> Result<()> {
    change_settings(server, |sources| sources.local = Arc::new(local))
}

fn change_settings(server: &ServerContext, change: impl FnOnce(&mut SettingSources)) -> Result<()> {
    let mut sources = server.protections.settings.lock();
    let mut next = sources.clone();
    change(&mut next);
    let config = effective_config(&next.local, &next.inherited)?;
    server.app.backups.configure(&config.backup, server.database().wall_us());
    server.config.store(Arc::new(config));
    *sources = next;
    Ok(())
}

/// Reads the protections that `database` requires.
pub fn read_required_protections(database: &Database) -> Result<RequiredProtections> {
    parse_requirements(database.protections()?.as_ref())
}

fn parse_requirements(record: Option<&Document>) -> Result<RequiredProtections> {
    record.map_or_else(|| Ok(RequiredProtections::default()), Document::deserialize)
}

/// Adds the settings that `database` has recorded to those of the server in `folder`. Its own ones win.
pub fn with_recorded_settings(
    local: &Config,
    database: &Database,
    folder: &std::path::Path,
) -> Result<Config> {
    let required = read_required_protections(database)?;
    let mut inherited = InheritedSettings::new();
    for protection in Protection::ALL {
        let Some((section, requirement)) = protection.section().zip(required.get(protection))
        else {
            continue;
        };
        let settings = requirement.settings_for(folder.to_str());
        // The recorded settings do not suit another destination.
        let enabling_setting = section.cluster_wide_settings[0];
        let own_values = section.values_if_enabled(local);
        if own_values.is_none_or(|own| own.get(enabling_setting) == settings.get(enabling_setting))
        {
            inherited.insert(protection, settings);
        }
    }
    effective_config(local, &inherited)
}

/// Whether a server of `database` with the settings `local` demands tokens.
pub fn requires_tokens(database: &Database, local: &Config) -> Result<bool> {
    let is_waived = local.server.give_up.contains(&Protection::Tokens);
    Ok(local.auth.required
        || !is_waived && read_required_protections(database)?.get(Protection::Tokens).is_some())
}

/// Records the protections of the new, encrypted `database` of the server in `folder`.
pub fn record_initial_protections(
    database: &Arc<Database>,
    folder: &std::path::Path,
    config: &Config,
) -> Result<()> {
    let recovery_key = PublicRecoveryKey::in_folder(folder)?;
    let folder = Some(folder.to_string_lossy().into_owned());
    // A restore changes the lineage.
    let site = DeploymentSite { folder, lineage: database.copy_generation(), is_cluster: false };
    let mut required = RequiredProtections::default();
    let declaration = ProtectionDeclaration::new(site, config, true);
    required.apply_declaration(0, &ProtectionDeclaration { recovery_key, ..declaration });
    store_required_protections(database, None, &Document::from_serialize(&required)?, &[])
}

/// Runs rounds until the future is dropped.
pub async fn run(server: Arc<ServerContext>) {
    loop {
        timer_alignment::wait_for_next_tick(ROUND_INTERVAL).await;
        run_check_round(&server).await;
    }
}

/// Records new settings if this node leads, applies the record, and finds the shortfalls.
pub async fn run_check_round(server: &Arc<ServerContext>) {
    let mut round_state = server.protections.round_state.lock().await;
    let task = round_state.running_check.get_or_insert_with(|| {
        let task_server = server.clone();
        spawn_blocking(move || check_protections(&task_server))
    });
    let outcome = timeout(CHECK_TIME_MAX, task).await;
    if outcome.is_ok() {
        round_state.running_check = None;
    }
    let failure = match outcome {
        Ok(Ok(Ok(checked))) => {
            round_state.last_check = Some(checked);
            None
        }
        Ok(Ok(Err(error))) => Some(error.to_string()),
        Ok(Err(panic)) => Some(panic.to_string()),
        Err(_) => Some("a disk or a mounted folder does not respond".to_owned()),
    };

    // The earlier shortfalls stay until a check shows that they have ended.
    let last = round_state.last_check.as_ref();
    let mut shortfalls = last.map(|last| last.report.shortfalls.clone()).unwrap_or_default();
    shortfalls.extend(failure.map(|cause| format!("they cannot be checked: {cause}")));
    if let Some((cluster, last)) = server.cluster.as_ref().zip(last) {
        let report = NodeProtections { shortfalls: shortfalls.clone(), ..last.report.clone() };
        let report = serde_json::to_string(&report).expect("a report has a form in JSON");
        cluster.peer_state().set_security_report(report, last.requires_encryption);
    }
    *server.protections.shortfalls.lock() = shortfalls;
}

fn check_protections(server: &ServerContext) -> Result<CheckedProtections> {
    let database = server.database();
    let sources = server.protections.settings.lock().clone();
    let master_key_id = database.master_key_id()?;
    let declared = build_declaration(server, &sources.local, master_key_id.is_some())?;
    let node = server.cluster.as_ref().map_or(0, |cluster| cluster.identity().node_id);
    let mut peer_reports =
        server.cluster.as_ref().map(|cluster| cluster.protection_reports()).unwrap_or_default();
    peer_reports.remove(&node);

    let required_protections_record = database.protections()?;
    let mut required = parse_requirements(required_protections_record.as_ref())?;

    // Record what is new. This fails during a change of the leader, and the next round repeats it.
    let mut shortfalls = Vec::new();
    if database.is_leader() && !database.status().is_read_only {
        let peer_reports = peer_reports.iter().map(|(node, report)| (*node, &report.declared));
        let declarations = [(node, &declared)].into_iter().chain(peer_reports);
        if let Err(error) = record_declarations(
            server.database(),
            required_protections_record.as_ref(),
            &mut required,
            declarations,
        ) && !error.code().retryable()
        {
            shortfalls.push(format!("the settings cannot be recorded: {error}"));
        }
    }

    // A node that has just got new settings need not wait until the leader has recorded them.
    required.apply_declaration(node, &declared);
    let comparison = ProtectionCheck {
        local_config: &sources.local,
        declaration: &declared,
        dir: database.dir(),
        already_inherited: &sources.inherited,
    };
    let ProtectionVerdict { inherited, failures: mut failure_causes } =
        comparison.compare_with(&required);
    if inherited != sources.inherited {
        for protection in inherited.keys().filter(|each| !sources.inherited.contains_key(each)) {
            let name = protection.as_str();
            tracing::info!(
                "the database requires {name}, so its recorded settings apply; only server.give_up ends this"
            );
        }
        change_settings(server, |sources| sources.inherited = inherited)?;
    }

    // The right settings are not enough: the jobs must also succeed.
    let is_required = |protection: &Protection| required.get(*protection).is_some();
    let key_warning = master_key_mismatch(node, master_key_id.as_deref(), &peer_reports)
        .filter(|_| is_required(&Protection::Backups));
    server.protections.master_key_warning.lock().clone_from(&key_warning);
    let mut long_outages = long_outages(server, key_warning);
    let minutes_max = server.config.load().alerts.backup_minutes_max;
    let backups = server.app.backups.state();
    let backup_failure =
        backups.as_ref().and_then(|it| it.protection_failure(database.wall_us(), minutes_max));
    long_outages.extend(backup_failure.map(|cause| (Protection::Backups, cause)));
    for protection in Protection::ALL.into_iter().filter(is_required) {
        let cause = failure_causes.remove(&protection).or_else(|| long_outages.remove(&protection));
        shortfalls.extend(cause.map(|cause| format!("{}: {cause}", protection.as_str())));
    }
    shortfalls
        .extend(signing_key_problem(server.database()).map(|cause| format!("signing: {cause}")));

    let peer_backups_us = peer_reports.values().filter_map(|report| report.last_backup_us);
    peer_backups_us.for_each(|time_us| server.app.backups.note_backup_of_peer(time_us));
    let last_backup_us = backups.and_then(|state| state.last_backup_us);
    Ok(CheckedProtections {
        report: NodeProtections { declared, master_key: master_key_id, last_backup_us, shortfalls },
        requires_encryption: required.get(Protection::Encryption).is_some(),
    })
}

fn build_declaration(
    server: &ServerContext,
    local: &Config,
    is_encrypted: bool,
) -> Result<ProtectionDeclaration> {
    let database = server.database();
    let folder = server_folder_of(database.dir(), local);
    let recovery_key = folder.as_deref().map(PublicRecoveryKey::in_folder).transpose()?.flatten();
    let site = DeploymentSite {
        folder: folder.map(|path| path.to_string_lossy().into_owned()),
        lineage: database.copy_generation(),
        is_cluster: server.cluster.is_some(),
    };
    // This setting changes only at a start.
    let mut config = local.clone();
    config.auth.required = server.app.authenticator.is_required();
    Ok(ProtectionDeclaration {
        recovery_key,
        ..ProtectionDeclaration::new(site, &config, is_encrypted)
    })
}

/// Records the `declarations` of nodes, if they have changed. `recorded` is the content of `record`, and gets the
/// changes.
fn record_declarations<'d>(
    database: &Arc<Database>,
    record: Option<&Document>,
    recorded: &mut RequiredProtections,
    declarations: impl Iterator<Item = (u64, &'d ProtectionDeclaration)>,
) -> Result<()> {
    let mut required = recorded.clone();
    let changes: Vec<_> = declarations
        .flat_map(|(node, declared)| required.apply_declaration(node, declared))
        .collect();
    if required == *recorded {
        return Ok(());
    }
    let events = changes.iter().map(|change| AuditEvent {
        object: Some(&change.protection),
        detail: Some(&change.detail),
        ..AuditEvent::new(None, change.operation, AuditOutcome::Begun)
    });
    let next = Document::from_serialize(&required)?;
    store_required_protections(database, record, &next, &events.collect::<Vec<_>>())?;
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

/// The causes of the outages that have lasted for `alerts.outage_seconds_max`, in any group that this node leads. Shorter
/// ones raise only the warnings of their jobs.
fn long_outages(
    server: &ServerContext,
    key_warning: Option<String>,
) -> BTreeMap<Protection, String> {
    let now = Instant::now();
    let replicas = server.replicas.load();
    let other_groups = replicas.values().map(|replica| replica.attestation());
    let mut causes = BTreeMap::from_iter(key_warning.map(|cause| (Protection::Backups, cause)));
    for group in [&*server.attestation_jobs].into_iter().chain(other_groups) {
        let group_causes = [
            (Protection::Witnesses, group.witness_quorum_problem(now)),
            (Protection::Publishing, group.publishing.alert_message(now)),
            (Protection::Timestamps, group.timestamping.alert_message(now)),
        ];
        causes.extend(group_causes.into_iter().filter_map(|(it, cause)| Some((it, cause?))));
    }
    let seconds_max = server.config.load().alerts.outage_seconds_max;
    let mut outages = server.protections.outages.lock();
    outages.update(causes.keys().copied(), now);
    causes.retain(|protection, _| outages.is_long(protection, seconds_max, now));
    causes
}

/// Compares the master key of `node` with that of the first node that has one. A backup has only one key.
fn master_key_mismatch(
    node: u64,
    local_key_id: Option<&str>,
    peer_reports: &BTreeMap<u64, NodeProtections>,
) -> Option<String> {
    let local_key_id = local_key_id?;
    let (first_node, first_key_id) = peer_reports
        .range(..node)
        .find_map(|(first_node, report)| Some((first_node, report.master_key.as_deref()?)))?;
    (first_key_id != local_key_id).then(|| {
        format!(
            "the master key is {local_key_id} here and {first_key_id} on node {first_node}, so they cannot continue each other's backups; on the node \
             that still has the earlier key, append the new one to its key file, and run `blockdb key rotate --master`"
        )
    })
}

/// Loads signing keys that were put back. Returns why nothing can be signed.
fn signing_key_problem(database: &Database) -> Option<String> {
    match database.keys().reload_missing_key() {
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
