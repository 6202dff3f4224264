//! Defines the alerts and when each is raised. [`judge`] is a pure function of measurements and thresholds.
//! `docs/operate/alerts.yml` has the same rules for Prometheus.

use std::time::Duration;

use blockdb::hosting::node::groups::stats_of_node;
use blockdb::hosting::{clock_doubt, times_apart};
use blockdb_proto::cluster::{NodeStatus, StatusResponse};
use serde::Serialize;
use tokio::time::Instant;

use super::report::Report;
use crate::config::Thresholds;
use crate::health::metrics::Counts;
use crate::running::Running;

/// With fewer requests in the window, the shares of failed and slow requests are not evaluated.
const REQUESTS_MIN: u64 = 20;
/// Time without a leader that raises no alert. An election takes about two seconds.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// Time without a response of a node that raises no alert. A node that is upgraded needs a few seconds.
const SILENT_MS_MAX: u64 = 10_000;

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

/// The kinds of alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Alert {
    /// The database cannot read or write.
    NodeFailure,
    /// Verification of the log found faults, or failed.
    IntegrityFailure,
    /// Damaged files were repaired.
    RepairedDamage,
    /// A collection was not verified completely for long.
    VerificationDelay,
    /// The disk is nearly full.
    DiskSpace,
    /// Requests fail.
    ErrorRate,
    /// Requests take long.
    Latency,
    /// The memory for writes is nearly full.
    MemoryPressure,
    /// Compaction is late, so tables accumulate.
    CompactionDelay,
    /// Connections are refused, or closed after timeouts.
    Network,
    /// Commit times and the machine's clock differ, or expiry waits because the clock is doubted.
    Clock,
    /// The server runs with `--insecure`, so every client that reaches it can read and write.
    Insecure,
    /// A protection that the database requires does not work, on this node or another one.
    Protection,
    /// The configuration file is invalid, so the next start would fail.
    Settings,
    /// A certificate expires soon, or a new one cannot be used.
    Certificate,
    /// A witness or the time-stamping authority refuses a log, or does not respond.
    Witness,
    /// A witness has cosigned another history of a log.
    OtherHistory,
    /// Copies of checkpoints cannot be stored.
    Publish,
    /// The next backup is late.
    Backup,
    /// The archive does not respond, segments cannot move to it or back, or it keeps the documents of a purged
    /// collection.
    Archive,
    /// The follower of a PostgreSQL database has stopped, is late, or retains much WAL.
    Source,
    /// The cluster cannot write.
    NoLeader,
    /// A node with a vote does not answer the leader.
    NodeLost,
    /// A node of the cluster is missing, late, or has different data.
    Cluster,
    /// The cluster often changes its leader.
    Elections,
    /// A collection or a token is far more or far less active than is usual at this time.
    Unusual,
}

/// An alert that is raised.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Raised {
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
pub struct Figures {
    /// The error of the read check or the write check.
    node: Option<String>,
    /// The error of the log verification.
    integrity: Option<String>,
    /// The files that were repaired.
    repaired: Option<String>,
    /// The collection that was not verified for too long.
    unverified: Option<String>,
    /// The error of the disk space check.
    disk: Option<String>,
    /// Counts of the last minute.
    recent: Counts,
    /// The used share of the memory for memtables or for pending records, whichever is higher. 1 means full.
    memory_share: f64,
    /// The most tables on level 0 of one collection or index.
    level0_tables: u64,
    /// By how much commit times are ahead of the clock.
    times_ahead_ms: i64,
    /// By how much expiry is late, because the clock is doubted.
    clock_doubt_ms: u64,
    /// Whether the server was started with `--insecure`.
    is_insecure: bool,
    /// The required protections that do not work.
    shortfalls: Vec<String>,
    /// Why the configuration file is invalid.
    invalid_settings: Option<String>,
    /// A problem with certificates.
    certificate: Option<String>,
    /// Problems with witnesses.
    witnesses: Vec<String>,
    /// The witnesses that have cosigned another history.
    other_histories: Vec<String>,
    /// Why copies of checkpoints are missing.
    unpublished: Option<String>,
    /// Why the next backup is late.
    backup: Option<String>,
    /// Why the work on the archive keeps failing.
    archive: Option<String>,
    /// What is wrong with the followed database.
    source: Option<String>,
    /// For how long a node of a cluster has had no contact with a leader.
    leaderless: Duration,
    /// Numbers of the voting nodes that do not respond. Only the leader knows them.
    lost: Vec<String>,
    /// Problems of the cluster.
    cluster: Vec<String>,
    /// Describes unusual activity of a collection or a token.
    unusual: Option<String>,
}

impl Figures {
    /// Measures a running server. `before` and `now` are the counts at the beginning and the end of the window.
    pub fn of(running: &Running, report: &Report, before: &Counts, now: &Counts) -> Self {
        let now_us = running.database().wall_us();
        let now_s = now_us / 1_000_000;
        let config = running.config.load();
        let limits = &config.alerts;
        let oldest = report.oldest_check.as_ref();
        let backups = running.app.backups.state();
        let complaint = |name: &str| {
            let check = report.checks.get(name).filter(|check| !check.ok);
            check.map(|check| format!("{name}: {}", check.detail))
        };
        // Find the voters that have stopped responding.
        let cluster = running.cluster.as_ref();
        let status = cluster.map(|cluster| cluster.lasting_status()).unwrap_or_default();
        // A new leader has not heard from any node yet.
        let is_settled = now.terms == before.terms;
        let is_lost = |node: &&NodeStatus| {
            let is_silent = node.silent_ms.map_or(is_settled, |ms| ms > SILENT_MS_MAX);
            is_silent && node.behind.is_some() && node.role == "voter"
        };
        let lost = status.nodes.iter().filter(is_lost).map(|node| node.node.to_string());
        // Collect the findings of the health checks and the jobs, and the counts within the window.
        let tuning = running.database().tuning();
        let mut figures = Figures {
            node: complaint("read").or_else(|| complaint("write")),
            integrity: complaint("verification"),
            repaired: report.repaired.clone(),
            unverified: oldest.and_then(|it| it.complaint(config.health.verified_days_max)),
            disk: complaint("disk_space"),
            is_insecure: config.insecure,
            shortfalls: shortfalls(running),
            invalid_settings: running.invalid_settings.load().as_deref().cloned(),
            certificate: running.tls.warning(now_s.unsigned_abs(), limits.certificate_days_min),
            witnesses: running.attesting.complaints(),
            other_histories: running.other_histories(),
            unpublished: running.attesting.published.complaint(Instant::now()),
            backup: backups.and_then(|state| state.complaint(now_us, limits.backup_minutes_max)),
            archive: running.databases().iter().find_map(|db| {
                let (since_ms, error) = db.database().archive_problem()?;
                (since_ms > SILENT_MS_MAX).then_some(error)
            }),
            source: running.followed.load_full().and_then(|source| source.complaint(limits)),
            leaderless: cluster.map_or(Duration::ZERO, |cluster| cluster.contact().lost()),
            lost: lost.collect(),
            cluster: lasting_problems(status),
            unusual: running.unusual.complaint(),
            recent: Counts {
                requests: now.requests - before.requests,
                failed: now.failed - before.failed,
                slow: now.slow - before.slow,
                connections_lost: now.connections_lost - before.connections_lost,
                terms: elections(before, now),
                planned_terms: now.planned_terms.saturating_sub(before.planned_terms),
            },
            ..Figures::default()
        };
        // This fails only if the engine is closed, which the checks report.
        if let Ok(stats) = stats_of_node(&running.databases()) {
            let share = |bytes: u64, bytes_max: u64| bytes as f64 / bytes_max.max(1) as f64;
            figures.memory_share = share(stats.memtable_bytes, tuning.memtable_bytes_max())
                .max(share(stats.pending_bytes, tuning.pending_bytes_max()));
            figures.level0_tables = stats.level0_tables_max;
            figures.times_ahead_ms = stats.times_ahead_ms;
            figures.clock_doubt_ms = stats.clock_doubt_ms;
        }
        figures
    }
}

/// The required protections that do not work, on any node.
fn shortfalls(running: &Running) -> Vec<String> {
    let own = running.protections.shortfalls();
    let Some(cluster) = &running.cluster else { return own };
    let mut all = cluster.shortfalls();
    all.insert(cluster.identity().node, own);
    let each = all
        .iter()
        .flat_map(|(node, causes)| causes.iter().map(move |cause| format!("node {node}: {cause}")));
    each.collect()
}

/// The number of elections that no leader has planned. A node of a new cluster, or one that has just joined, is in
/// term 0 until it knows the term of its cluster. So nothing is known about the elections since then.
fn elections(before: &Counts, now: &Counts) -> u64 {
    let planned = now.planned_terms.saturating_sub(before.planned_terms);
    if before.terms == 0 { 0 } else { (now.terms - before.terms).saturating_sub(planned) }
}

/// The problems of a cluster, without those of an election. If no node is elected, [`Alert::NoLeader`] is raised.
fn lasting_problems(status: StatusResponse) -> Vec<String> {
    // A node that does not belong to the cluster any more does not list itself.
    let is_member = status.nodes.iter().any(|node| node.node == status.node);
    if status.leader == 0 && is_member { Vec::new() } else { status.problems }
}

/// The alerts to raise.
pub fn judge(figures: &Figures, limits: &Thresholds) -> Vec<Raised> {
    let recent = &figures.recent;
    let share = |count: u64| count as f64 / recent.requests.max(1) as f64;
    let enough = recent.requests >= REQUESTS_MIN;
    let when = |is_raised: bool, detail: String| is_raised.then_some(detail);
    // Give each alert its text if its condition holds.
    let detail_of = |alert: Alert| match alert {
        Alert::NodeFailure => figures.node.clone(),
        Alert::IntegrityFailure => figures.integrity.clone(),
        Alert::RepairedDamage => figures.repaired.clone(),
        Alert::VerificationDelay => figures.unverified.clone(),
        Alert::DiskSpace => figures.disk.clone(),
        Alert::ErrorRate => when(
            enough && share(recent.failed) > limits.error_share_max,
            format!("{} of {} requests failed in a minute", recent.failed, recent.requests),
        ),
        Alert::Latency => when(
            enough && share(recent.slow) > 0.01,
            format!(
                "{} of {} requests took more than {} ms",
                recent.slow, recent.requests, limits.latency_ms_max
            ),
        ),
        Alert::MemoryPressure => when(
            figures.memory_share > limits.memory_share_max,
            format!("memory for writing is {:.0} % full", figures.memory_share * 100.0),
        ),
        Alert::CompactionDelay => when(
            figures.level0_tables > u64::from(limits.level0_tables_max),
            format!("{} tables wait on level 0 of one collection", figures.level0_tables),
        ),
        Alert::Network => when(
            recent.connections_lost > u64::from(limits.connections_lost_max),
            format!("{} connections lost in a minute", recent.connections_lost),
        ),
        Alert::Clock => {
            times_apart(figures.times_ahead_ms).or_else(|| clock_doubt(figures.clock_doubt_ms))
        }
        Alert::Insecure => when(
            figures.is_insecure,
            "started with --insecure: every client that reaches this server can read and write"
                .to_owned(),
        ),
        Alert::Protection => when(
            !figures.shortfalls.is_empty(),
            format!("required protections do not work: {}", figures.shortfalls.join(" | ")),
        ),
        Alert::Settings => figures.invalid_settings.as_ref().map(|cause| {
            format!("the earlier settings stay in force, and the next start would fail: {cause}")
        }),
        Alert::Certificate => figures.certificate.clone(),
        Alert::Witness => when(!figures.witnesses.is_empty(), figures.witnesses.join("; ")),
        Alert::OtherHistory => {
            when(!figures.other_histories.is_empty(), figures.other_histories.join("; "))
        }
        Alert::Publish => figures.unpublished.clone(),
        Alert::Backup => figures.backup.clone(),
        Alert::Archive => figures.archive.clone(),
        Alert::Source => figures.source.clone(),
        Alert::NoLeader => when(
            figures.leaderless > LEADERLESS_MAX,
            format!(
                "no node leads the cluster for {} s: start nodes until more than half of the voters run",
                figures.leaderless.as_secs()
            ),
        ),
        Alert::NodeLost => when(
            !figures.lost.is_empty(),
            format!("no response from node {}: start or replace it", figures.lost.join(", ")),
        ),
        Alert::Cluster => when(
            figures.leaderless.is_zero() && !figures.cluster.is_empty(),
            figures.cluster.join("; "),
        ),
        Alert::Elections => when(
            recent.terms > u64::from(limits.elections_max),
            format!(
                "{} unplanned elections in a minute: check whether nodes or the network are overloaded",
                recent.terms
            ),
        ),
        Alert::Unusual => figures.unusual.clone(),
    };
    // Return these alerts in the order of `Alert::ALL`.
    let raise = |alert: &Alert| {
        let detail = detail_of(*alert)?;
        Some(Raised { alert: *alert, severity: alert.severity(), detail })
    };
    Alert::ALL.iter().filter_map(raise).collect()
}

#[cfg(test)]
mod tests;
