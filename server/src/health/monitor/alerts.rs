//! Defines the alerts and when each is raised. [`evaluate_alerts`] is a pure function of measurements and thresholds.
//! `docs/operate/alerts.yml` has the same rules for Prometheus.

use std::time::Duration;

use blockdb::unstable::node::groups::stats_of_node;
use blockdb::unstable::{clock_jump_warning, clock_skew_warning};
use blockdb_proto::cluster::{NodeStatus, StatusResponse};
use serde::Serialize;
use tokio::time::Instant;

use super::report::HealthReport;
use crate::config::Thresholds;
use crate::context::ServerContext;
use crate::health::metrics::ServerTotals;
use crate::jobs::outages::Outages;

/// With fewer requests in the window, the shares of failed and slow requests are not evaluated.
const REQUESTS_MIN: u64 = 20;
/// Time without a leader that raises no alert. An election takes about two seconds.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// Time without a response of a node that raises no alert. A node that is upgraded needs a few seconds.
const UNRESPONSIVE_MS_MAX: u64 = 10_000;

/// How urgent an alert is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Data or the service are at risk now.
    Critical,
    /// Data or the service will be at risk if nothing is done.
    Warning,
}

impl Severity {
    /// The name in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
        }
    }
}

/// The kinds of alerts. `docs/reference/alerts.md` is generated from their two paragraphs: the meaning, and what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Alert {
    /// The health check `read` or `write` fails.
    ///
    /// Check the disk, and restart the server.
    NodeFailure,
    /// Stored data is damaged, or its verification has failed.
    ///
    /// Run `blockdb verify`. See `docs/operate/troubleshooting.md#damaged-files`.
    IntegrityFailure,
    /// The server has repaired a damaged file since its start.
    ///
    /// Check the disk and the memory of the machine.
    RepairedDamage,
    /// A collection has not been verified completely for more than `health.verified_days_max` days, by default 30.
    ///
    /// Raise `health.sample_records`, the size of a batch. Only the background verification counts, so running `blockdb
    /// verify` does not end this alert.
    VerificationDelay,
    /// The disk is nearly full. Before it is full, new records are refused, and reads continue.
    ///
    /// Free some space. See `docs/operate/troubleshooting.md#a-full-disk`.
    DiskSpace,
    /// Too many requests fail through a fault of the server, by default more than 5 %. In a cluster, the failures must
    /// last longer than a failover.
    ///
    /// Read the log, which has a line for each failed request.
    ErrorRate,
    /// More than one request in a hundred takes longer than `alerts.latency_ms_max`, by default one second.
    ///
    /// Look in the metrics for slow syncs of the disk, back-pressure, or one slow kind of request.
    Latency,
    /// The memory for new records is nearly full.
    ///
    /// Raise `server.memory_mb` and restart, or write more slowly.
    MemoryPressure,
    /// The disk or the processor is too busy to merge index files.
    ///
    /// See `docs/operate/troubleshooting.md#back-pressure`.
    CompactionDelay,
    /// Many connections were refused, or have timed out.
    ///
    /// Find the reason in the metric `blockdb_connections_lost_total`.
    Network,
    /// Commit times differ from the machine's clock by more than a minute. Or the clock has jumped so far ahead that
    /// the database does not trust it yet, and postpones erasing expired records.
    ///
    /// See `docs/operate/troubleshooting.md#a-wrong-clock`.
    Clock,
    /// The server runs with `--insecure`, so every client that reaches it can read and write.
    ///
    /// See `docs/operate/security.md`.
    Insecure,
    /// A required protection, such as backups, does not work on some node, or the signing key is missing.
    ///
    /// See `docs/operate/protections.md`.
    Protection,
    /// The configuration file is invalid, so the server keeps its earlier settings.
    ///
    /// Correct the file, because the next start would fail.
    Settings,
    /// A certificate expires soon, or you have replaced a certificate's file and the server cannot use the new one.
    ///
    /// Renew it. See `docs/operate/certificates.md`.
    Certificate,
    /// A witness or the time-stamping authority refuses a log, or does not respond.
    ///
    /// If a witness does not know your database, send its owner the output of `blockdb verifier-key`. If the service
    /// does not respond, the server tries again by itself.
    Witness,
    /// This server's log differs from the one that a witness has signed earlier. `blockdb verify` may still pass,
    /// because an older copy of the database is undamaged and correctly signed.
    ///
    /// If the server was started on an outdated copy of its folder, restart it on the current one. The difference is
    /// expected if a restore has lost records, or if a new collection has the name of a dropped one. Then the witness's
    /// owner decides. See `docs/operate/after-a-restore.md#accept-the-new-log`.
    OtherHistory,
    /// Checkpoints could not be published.
    ///
    /// Check the destination. If the checkpoints there contradict the database, run `blockdb verify --against
    /// DESTINATION` for details. After a contradiction, the alert lasts until you restart the server.
    Publish,
    /// The backup lacks the writes of more than 10 seconds. Or it is late, refused or partial, or the master keys of the nodes differ. Or the stored backup
    /// is missing, unreadable or damaged, or the server has repaired it in the last 24 hours. Or the destination is on the
    /// disk of the database, or has failed its test.
    ///
    /// Remove the cause, and run `blockdb backup --now`.
    Backup,
    /// For 10 seconds, the server could not use the archive, or could not move records to it or back. Or the archive
    /// keeps the documents of a purged collection.
    ///
    /// Check the archive's folder or bucket, the credentials, and that this database owns the archive. See
    /// `docs/operate/archive.md#the-owner`.
    Archive,
    /// The change data capture from PostgreSQL has stopped, is not capturing one of its tables, lags behind, or makes
    /// PostgreSQL keep too much of its write-ahead log (WAL).
    ///
    /// See its state in `GET /health/sources`. The small server cannot follow: run `blockdb follow`, or end the following with
    /// `blockdb follow --remove`.
    Source,
    /// A tenant has used 90 % of its limit of records or bytes, or tokens of a removed tenant are valid for a later
    /// one.
    ///
    /// Raise the limit, or erase records. Revoke the tokens that the alert names.
    Tenant,
    /// Events have waited for more than a minute to be forwarded, or some were refused or dropped within the last hour.
    ///
    /// Remove the cause that the alert names. The log lists the events that were not delivered. The small server cannot
    /// forward, and raises this alert until you drop the collection `blockdb-forward`.
    Forward,
    /// The cluster has no leader, so it cannot write.
    ///
    /// Start nodes until more than half of the voters run. If too many are lost for good, see
    /// `docs/operate/cluster-recovery.md#when-the-majority-is-lost`.
    NoLeader,
    /// A voter of the cluster has not responded for 10 minutes (`alerts.outage_seconds_max`). Until then, the warning
    /// `cluster` is raised.
    ///
    /// Start the node, or see `docs/operate/cluster-recovery.md#replace-a-lost-node`.
    NodeLost,
    /// A node is missing, is behind, differs from the others, or has a full disk or a wrong clock.
    ///
    /// Follow the advice of `blockdb cluster status`.
    Cluster,
    /// The cluster has too many unplanned changes of its leader.
    ///
    /// Look for overloaded nodes or links. On a slow network, raise `cluster.election_ms`.
    Elections,
    /// A collection or a token is far more or far less active than is usual at this time.
    ///
    /// See `docs/operate/unusual.md`.
    Unusual,
}

/// An alert that is raised.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RaisedAlert {
    /// The kind of alert.
    pub alert: Alert,
    /// How urgent it is.
    pub severity: Severity,
    /// A message for operators.
    pub detail: String,
}

impl Alert {
    /// All alerts, in the order of reports.
    pub const ALL: &[Alert] = &[
        Alert::NodeFailure,
        Alert::IntegrityFailure,
        Alert::RepairedDamage,
        Alert::VerificationDelay,
        Alert::DiskSpace,
        Alert::ErrorRate,
        Alert::Latency,
        Alert::MemoryPressure,
        Alert::CompactionDelay,
        Alert::Network,
        Alert::Clock,
        Alert::Insecure,
        Alert::Protection,
        Alert::Settings,
        Alert::Certificate,
        Alert::Witness,
        Alert::OtherHistory,
        Alert::Publish,
        Alert::Backup,
        Alert::Archive,
        Alert::Source,
        Alert::Tenant,
        Alert::Forward,
        Alert::NoLeader,
        Alert::NodeLost,
        Alert::Cluster,
        Alert::Elections,
        Alert::Unusual,
    ];

    /// The name in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Alert::NodeFailure => "node_failure",
            Alert::IntegrityFailure => "integrity_failure",
            Alert::RepairedDamage => "repaired_damage",
            Alert::VerificationDelay => "verification_delay",
            Alert::DiskSpace => "disk_space",
            Alert::ErrorRate => "error_rate",
            Alert::Latency => "latency",
            Alert::MemoryPressure => "memory_pressure",
            Alert::CompactionDelay => "compaction_delay",
            Alert::Network => "network",
            Alert::Clock => "clock",
            Alert::Insecure => "insecure",
            Alert::Protection => "protection",
            Alert::Settings => "settings",
            Alert::Certificate => "certificate",
            Alert::Witness => "witness",
            Alert::OtherHistory => "other_history",
            Alert::Publish => "publish",
            Alert::Backup => "backup",
            Alert::Archive => "archive",
            Alert::Source => "source",
            Alert::Tenant => "tenant",
            Alert::Forward => "forward",
            Alert::NoLeader => "no_leader",
            Alert::NodeLost => "node_lost",
            Alert::Cluster => "cluster",
            Alert::Elections => "elections",
            Alert::Unusual => "unusual",
        }
    }

    /// How urgent it is.
    pub fn severity(self) -> Severity {
        match self {
            Alert::NodeFailure
            | Alert::IntegrityFailure
            | Alert::OtherHistory
            | Alert::DiskSpace
            | Alert::ErrorRate
            | Alert::Insecure
            | Alert::Protection
            | Alert::NoLeader
            | Alert::NodeLost => Severity::Critical,
            _ => Severity::Warning,
        }
    }
}

/// The measurements that alerts depend on.
#[derive(Clone, Debug, Default)]
pub struct AlertInputs {
    /// The error of the read check or the write check.
    node_error: Option<String>,
    /// The error of the log verification.
    integrity_error: Option<String>,
    /// The files that were repaired.
    repaired_files: Option<String>,
    /// The collection that was not verified for too long.
    verification_delay_message: Option<String>,
    /// The error of the disk space check.
    disk_error: Option<String>,
    /// Counts of the last minute. Here `raft_term` is the number of unplanned elections.
    recent_totals: ServerTotals,
    /// The used share of the memory for memtables or for pending records, whichever is higher. 1 means full.
    memory_used_ratio: f64,
    /// The most tables on level 0 of one collection or index.
    level0_table_count: u64,
    /// By how much commit times are ahead of the clock.
    commit_time_ahead_ms: i64,
    /// By how much expiry is late, because the clock is doubted.
    expiry_delay_ms: u64,
    /// Whether the server was started with `--insecure`.
    is_insecure: bool,
    /// The required protections that do not work.
    protection_failures: Vec<String>,
    /// Why the configuration file is invalid.
    config_error: Option<String>,
    /// A problem with certificates.
    certificate_warning: Option<String>,
    /// Problems with witnesses.
    witness_problems: Vec<String>,
    /// The witnesses that have cosigned another history.
    fork_reports: Vec<String>,
    /// Why copies of checkpoints are missing.
    publish_error: Option<String>,
    /// Why the next backup is late.
    backup_warning: Option<String>,
    /// Why the work on the archive keeps failing.
    archive_error: Option<String>,
    /// What is wrong with the followed database.
    cdc_warning: Option<String>,
    /// What an administrator should know about tenants.
    pub(super) tenant_warning: Option<String>,
    /// What is wrong with forwarding.
    forward_warning: Option<String>,
    /// For how long a node of a cluster has had no contact with a leader.
    leaderless_for: Duration,
    /// Numbers of the voting nodes that do not respond. Only the leader knows them.
    unresponsive_voters: Vec<String>,
    /// Problems of the cluster.
    cluster_problems: Vec<String>,
    /// Describes unusual activity of a collection or a token.
    anomaly_message: Option<String>,
}

impl AlertInputs {
    /// Measures a running server. `start_totals` and `end_totals` are the counts at the beginning and the end of the window.
    pub fn measure(
        server: &ServerContext,
        report: &HealthReport,
        start_totals: &ServerTotals,
        end_totals: &ServerTotals,
        voter_outages: &mut Outages<u64>,
    ) -> Self {
        let now_us = server.database().wall_us();
        let now_s = now_us / 1_000_000;
        let config = server.config.load();
        let thresholds = &config.alerts;
        let oldest_verification = report.oldest_check.as_ref();
        let backups = server.app.backups.state();
        let check_error = |name: &str| {
            let check = report.checks.get(name).filter(|check| !check.ok);
            check.map(|check| format!("{name}: {}", check.detail))
        };
        // Find the voters that have stopped responding.
        let cluster = server.cluster.as_ref();
        let status = cluster.map(|cluster| cluster.status_for_alerts()).unwrap_or_default();
        // A new leader has not heard from any node yet.
        let is_term_stable = end_totals.raft_term == start_totals.raft_term;
        // Only the leader knows how far a node lags.
        let is_unresponsive_voter = |node: &&NodeStatus| {
            let is_silent = node.silent_ms.map_or(is_term_stable, |ms| ms > UNRESPONSIVE_MS_MAX);
            is_silent && node.behind.is_some() && node.role == "voter"
        };
        let silent_voters = || status.nodes.iter().filter(is_unresponsive_voter).map(|it| it.node);
        let now = Instant::now();
        voter_outages.update(silent_voters(), now);
        // Until then the cluster works without them, and lists them among its problems.
        let unresponsive_voter_ids = silent_voters()
            .filter(|node| voter_outages.is_long(node, thresholds.outage_seconds_max, now))
            .map(|node| node.to_string());
        // Collect the findings of the health checks and the jobs, and the counts within the window.
        let tuning = server.database().tuning();
        let mut inputs = AlertInputs {
            node_error: check_error("read").or_else(|| check_error("write")),
            integrity_error: check_error("verification"),
            repaired_files: report.repaired.clone(),
            verification_delay_message: oldest_verification
                .and_then(|it| it.alert_text(config.health.verified_days_max)),
            disk_error: check_error("disk_space"),
            is_insecure: config.insecure,
            protection_failures: protection_failures(server),
            config_error: server.config_reload_error.load().as_deref().cloned(),
            certificate_warning: server
                .tls
                .warning(now_s.unsigned_abs(), thresholds.certificate_days_min),
            witness_problems: server.attestation_jobs.alert_messages(),
            fork_reports: server.fork_reports(),
            publish_error: server.attestation_jobs.publishing.alert_message(Instant::now()),
            backup_warning: backups
                .and_then(|state| state.alert_message(now_us, thresholds.backup_minutes_max))
                .or_else(|| server.protections.master_key_warning()),
            archive_error: server.databases().iter().find_map(|db| {
                let (since_ms, error) = db.database().archive_problem()?;
                (since_ms > UNRESPONSIVE_MS_MAX).then_some(error)
            }),
            cdc_warning: server
                .cdc_status
                .load_full()
                .and_then(|source| source.alert_message(thresholds))
                .or_else(|| crate::jobs::missing_add_ons::source_message(server)),
            forward_warning: server
                .app
                .add_ons
                .forward_status()
                .and_then(|status| status.alert_message(thresholds))
                .or_else(|| crate::jobs::missing_add_ons::forward_message(server)),
            leaderless_for: cluster
                .map_or(Duration::ZERO, |cluster| cluster.leader_contact().time_without_leader()),
            unresponsive_voters: unresponsive_voter_ids.collect(),
            cluster_problems: problems_outside_election(status),
            anomaly_message: server.app.add_ons.iter().find_map(|it| it.unusual_activity()),
            recent_totals: ServerTotals {
                requests: end_totals.requests - start_totals.requests,
                failed_requests: end_totals.failed_requests - start_totals.failed_requests,
                slow_requests: end_totals.slow_requests - start_totals.slow_requests,
                connections_lost: end_totals.connections_lost - start_totals.connections_lost,
                // In the counts of a window, this field holds a number of elections and not a term.
                raft_term: unplanned_elections(start_totals, end_totals),
                planned_election_count: end_totals
                    .planned_election_count
                    .saturating_sub(start_totals.planned_election_count),
            },
            ..AlertInputs::default()
        };
        // This fails only if the engine is closed, which the checks report.
        if let Ok(stats) = stats_of_node(&server.databases()) {
            let share = |bytes: u64, bytes_max: u64| bytes as f64 / bytes_max.max(1) as f64;
            inputs.memory_used_ratio = share(stats.memtable_bytes, tuning.memtable_bytes_max())
                .max(share(stats.pending_bytes, tuning.pending_bytes_max()));
            inputs.level0_table_count = stats.level0_tables_max;
            inputs.commit_time_ahead_ms = stats.times_ahead_ms;
            inputs.expiry_delay_ms = stats.clock_doubt_ms;
        }
        inputs
    }
}

/// The required protections that do not work, on any node.
fn protection_failures(server: &ServerContext) -> Vec<String> {
    let local_failures = server.protections.shortfalls();
    let Some(cluster) = &server.cluster else { return local_failures };
    let mut by_node = cluster.missing_protections();
    by_node.insert(cluster.identity().node_id, local_failures);
    let messages = by_node
        .iter()
        .flat_map(|(node, causes)| causes.iter().map(move |cause| format!("node {node}: {cause}")));
    messages.collect()
}

/// The number of elections that no leader has planned. A node of a new cluster, or one that has just joined, is in
/// term 0 until it knows the term of its cluster. So nothing is known about the elections since then.
fn unplanned_elections(start_totals: &ServerTotals, end_totals: &ServerTotals) -> u64 {
    let planned_count =
        end_totals.planned_election_count.saturating_sub(start_totals.planned_election_count);
    if start_totals.raft_term == 0 {
        0
    } else {
        (end_totals.raft_term - start_totals.raft_term).saturating_sub(planned_count)
    }
}

/// The problems of a cluster, without those of an election. If no node is elected, [`Alert::NoLeader`] is raised.
fn problems_outside_election(status: StatusResponse) -> Vec<String> {
    // A node that does not belong to the cluster any more does not list itself.
    let is_member = status.nodes.iter().any(|node| node.node == status.node);
    if status.leader == 0 && is_member { Vec::new() } else { status.problems }
}

/// The alerts to raise.
pub fn evaluate_alerts(inputs: &AlertInputs, thresholds: &Thresholds) -> Vec<RaisedAlert> {
    let recent = &inputs.recent_totals;
    let share = |count: u64| count as f64 / recent.requests.max(1) as f64;
    let has_enough_requests = recent.requests >= REQUESTS_MIN;
    let raise_if = |is_raised: bool, detail: String| is_raised.then_some(detail);
    // Give each alert its text if its condition holds.
    let detail_of = |alert: Alert| match alert {
        Alert::NodeFailure => inputs.node_error.clone(),
        Alert::IntegrityFailure => inputs.integrity_error.clone(),
        Alert::RepairedDamage => inputs.repaired_files.clone(),
        Alert::VerificationDelay => inputs.verification_delay_message.clone(),
        Alert::DiskSpace => inputs.disk_error.clone(),
        Alert::ErrorRate => raise_if(
            has_enough_requests && share(recent.failed_requests) > thresholds.error_share_max,
            format!(
                "{} of {} requests failed in a minute",
                recent.failed_requests, recent.requests
            ),
        ),
        Alert::Latency => raise_if(
            has_enough_requests && share(recent.slow_requests) > 0.01,
            format!(
                "{} of {} requests took more than {} ms",
                recent.slow_requests, recent.requests, thresholds.latency_ms_max
            ),
        ),
        Alert::MemoryPressure => raise_if(
            inputs.memory_used_ratio > thresholds.memory_share_max,
            format!("memory for writing is {:.0} % full", inputs.memory_used_ratio * 100.0),
        ),
        Alert::CompactionDelay => raise_if(
            inputs.level0_table_count > u64::from(thresholds.level0_tables_max),
            format!("{} tables wait on level 0 of one collection", inputs.level0_table_count),
        ),
        Alert::Network => raise_if(
            recent.connections_lost > u64::from(thresholds.connections_lost_max),
            format!("{} connections lost in a minute", recent.connections_lost),
        ),
        Alert::Clock => clock_skew_warning(inputs.commit_time_ahead_ms)
            .or_else(|| clock_jump_warning(inputs.expiry_delay_ms)),
        Alert::Insecure => raise_if(
            inputs.is_insecure,
            "started with --insecure: every client that reaches this server can read and write"
                .to_owned(),
        ),
        Alert::Protection => raise_if(
            !inputs.protection_failures.is_empty(),
            format!("required protections do not work: {}", inputs.protection_failures.join(" | ")),
        ),
        Alert::Settings => inputs.config_error.as_ref().map(|cause| {
            format!("the earlier settings stay in force, and the next start would fail: {cause}")
        }),
        Alert::Certificate => inputs.certificate_warning.clone(),
        Alert::Witness => {
            raise_if(!inputs.witness_problems.is_empty(), inputs.witness_problems.join("; "))
        }
        Alert::OtherHistory => {
            raise_if(!inputs.fork_reports.is_empty(), inputs.fork_reports.join("; "))
        }
        Alert::Publish => inputs.publish_error.clone(),
        Alert::Backup => inputs.backup_warning.clone(),
        Alert::Archive => inputs.archive_error.clone(),
        Alert::Source => inputs.cdc_warning.clone(),
        Alert::Tenant => inputs.tenant_warning.clone(),
        Alert::Forward => inputs.forward_warning.clone(),
        Alert::NoLeader => raise_if(
            inputs.leaderless_for > LEADERLESS_MAX,
            format!(
                "no node leads the cluster for {} s: start nodes until more than half of the voters run",
                inputs.leaderless_for.as_secs()
            ),
        ),
        Alert::NodeLost => raise_if(
            !inputs.unresponsive_voters.is_empty(),
            format!(
                "no response from node {}: start or replace it",
                inputs.unresponsive_voters.join(", ")
            ),
        ),
        Alert::Cluster => raise_if(
            inputs.leaderless_for.is_zero() && !inputs.cluster_problems.is_empty(),
            inputs.cluster_problems.join("; "),
        ),
        Alert::Elections => raise_if(
            recent.raft_term > u64::from(thresholds.elections_max),
            format!(
                "{} unplanned elections in a minute: check whether nodes or the network are overloaded",
                recent.raft_term
            ),
        ),
        Alert::Unusual => inputs.anomaly_message.clone(),
    };
    // Return these alerts in the order of `Alert::ALL`.
    let raise = |alert: &Alert| {
        let detail = detail_of(*alert)?;
        Some(RaisedAlert { alert: *alert, severity: alert.severity(), detail })
    };
    Alert::ALL.iter().filter_map(raise).collect()
}

#[cfg(test)]
mod tests;
