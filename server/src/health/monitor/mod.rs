//! Periodic health checks of the server. Every few seconds it reads, writes, checks the disk and evaluates the alerts.
//! Every minute it verifies a part of the log. The results are stored, so that requests for health cost almost
//! nothing.
//!
//! ```text
//!   checks ──┐                      ┌─▶ /health/ready
//!   sample ──┼─▶ report ──▶ alerts ─┼─▶ /metrics
//!   counts ──┘                      └─▶ the log, when an alert is raised or cleared
//! ```

mod alerts;
mod checks;
mod faults;
pub(crate) mod pending_erasures;
mod report;
mod scrubbing;
mod tenants;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use blockdb::Error;
use tokio::time::{Instant, sleep};

use crate::context::{ServerContext, duration_from_ms};
use crate::health::metrics::ServerTotals;
use crate::jobs::outages::Outages;
use crate::tasks::spawn_blocking;
use alerts::{AlertInputs, evaluate_alerts};
use checks::ReadinessChecks;

pub use alerts::{Alert, RaisedAlert, Severity};
pub use report::{CheckResult, HealthReport};
pub use scrubbing::Scrubber;

/// Alerts about requests and connections count what happened in this time.
const ALERT_WINDOW: Duration = Duration::from_secs(60);
/// In a cluster, requests fail for some seconds after a crash of the leader, and the clients repeat them. So failures
/// count for an alert only if they are spread over more than this time.
const FAILOVER_DURATION_MAX: Duration = Duration::from_secs(15);
/// How often abandoned transactions are rolled back.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the engine is checked for a failure that must end the process.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the checks, and keeps the state that they need between rounds.
#[derive(Debug, Default)]
pub struct HealthMonitor {
    checks: ReadinessChecks,
    scrubber: Scrubber,
    last_verified_sample_at: Option<Instant>,
    /// The counts of each round within [`ALERT_WINDOW`], and one older, oldest first.
    totals_history: VecDeque<(Instant, ServerTotals)>,
    /// The voters that do not respond, by their numbers.
    voter_outages: Outages<u64>,
    /// When the log last warned about `--insecure`.
    insecure_warned_at: Option<Instant>,
}

impl HealthMonitor {
    /// Runs the checks at the configured interval until the future is dropped.
    pub async fn run(mut self, server: Arc<ServerContext>) {
        loop {
            sleep(duration_from_ms(server.config.load().health.interval_ms)).await;
            self.run_round(&server).await;
            log_deletion_counts(&server);
        }
    }

    /// Runs one round of checks. The first must run before the server accepts connections, so that health is always
    /// known.
    pub async fn run_round(&mut self, server: &Arc<ServerContext>) {
        let config = server.config.load_full();
        let sample_interval = duration_from_ms(config.health.sample_interval_ms);
        let is_due = self
            .last_verified_sample_at
            .is_none_or(|sampled_at| sampled_at.elapsed() >= sample_interval);
        if is_due || self.scrubber.is_verifying() {
            self.last_verified_sample_at = Some(Instant::now());
            self.scrubber.verify_next(server).await;
        }
        let mut report = self.checks.run(server).await;
        self.scrubber.add_to_report(&mut report, server);
        if let Some(cluster) = &server.cluster {
            let mut problems = report.problems();
            problems
                .extend(pending_erasures::overdue_removals_message(&server.databases(), &config));
            cluster.peer_state().set_health_problems(problems);
        }
        let tenant_warning = tenants::alert_message(server).await;
        let mut inputs = self.collect_alert_inputs(server, &report);
        inputs.tenant_warning = tenant_warning;
        report.alerts = evaluate_alerts(&inputs, &config.alerts);
        self.update_metrics_and_log_alerts(server, &report);
        if config.insecure
            && self.insecure_warned_at.is_none_or(|warned_at| warned_at.elapsed() >= ALERT_WINDOW)
        {
            self.insecure_warned_at = Some(Instant::now());
            tracing::warn!("--insecure: every client that reaches this server can read and write");
        }
        server.publish_health(report).await;
    }

    fn collect_alert_inputs(
        &mut self,
        server: &ServerContext,
        report: &HealthReport,
    ) -> AlertInputs {
        let now = Instant::now();
        let totals = server.metrics.totals();
        self.totals_history.push_back((now, totals));
        // Keep the newest count that is older than the window. Differences are counted from it.
        while self
            .totals_history
            .get(1)
            .is_some_and(|(at, _)| now.duration_since(*at) >= ALERT_WINDOW)
        {
            self.totals_history.pop_front();
        }
        let mut start_totals = self.totals_history.front().map_or(totals, |(_, counts)| *counts);
        if server.cluster.is_some() && failure_span(&self.totals_history) <= FAILOVER_DURATION_MAX {
            start_totals.failed_requests = totals.failed_requests;
        }
        AlertInputs::measure(server, report, &start_totals, &totals, &mut self.voter_outages)
    }

    /// Updates the metrics, and logs each alert that was raised, cleared or given another cause since the last report.
    fn update_metrics_and_log_alerts(&self, server: &ServerContext, report: &HealthReport) {
        for (name, check) in &report.checks {
            server.metrics.set_check(name, check);
        }
        let previous_report = server.health.load();
        for alert in Alert::ALL {
            let raised = report.alerts.iter().find(|raised| raised.alert == *alert);
            let previous = previous_report.alerts.iter().find(|raised| raised.alert == *alert);
            let is_known = |detail| previous.is_some_and(|it| has_same_words(&it.detail, detail));
            server.metrics.set_alert(*alert, raised.is_some());
            let name = alert.as_str();
            let severity = alert.severity().as_str();
            match raised {
                Some(RaisedAlert { detail, .. }) if !is_known(detail) => match alert.severity() {
                    Severity::Critical => tracing::error!(alert = name, severity, "{detail}"),
                    Severity::Warning => tracing::warn!(alert = name, severity, "{detail}"),
                },
                None if previous.is_some() => {
                    tracing::info!(alert = name, severity, "the alert is cleared")
                }
                _ => {}
            }
        }
    }
}

/// Whether two details of an alert differ only in their figures, such as a time that grows.
fn has_same_words(first: &str, second: &str) -> bool {
    let is_word = |part: &&str| !part.contains(|it: char| it.is_ascii_digit());
    first.split(' ').filter(is_word).eq(second.split(' ').filter(is_word))
}

/// The time between the first and the last round of `history` that has found new failed requests.
fn failure_span(history: &VecDeque<(Instant, ServerTotals)>) -> Duration {
    let rounds = history.iter().zip(history.iter().skip(1));
    let mut failure_times = rounds
        .filter(|((_, before), (_, after))| after.failed_requests > before.failed_requests)
        .map(|(_, (at, _))| *at);
    let first_and_last = failure_times.next().zip(failure_times.next_back());
    first_and_last.map_or(Duration::ZERO, |(first, last)| last.duration_since(first))
}

/// Logs what has expired since the last call.
fn log_deletion_counts(server: &ServerContext) {
    for db in server.databases() {
        for (collection, deletion_counts) in db.database().take_deletion_counts() {
            if deletion_counts.records > 0 {
                tracing::info!(
                    collection,
                    records = deletion_counts.records,
                    "expired records were erased"
                );
            }
            if deletion_counts.collections > 0 {
                tracing::info!(
                    collection,
                    "a dropped collection was purged after its retention time"
                );
            }
        }
    }
}

/// Rolls back abandoned transactions, and records repeated refusals, until the future is dropped.
pub async fn roll_back_abandoned_transactions(server: Arc<ServerContext>) {
    loop {
        let checks_per_interval = if server.app.transactions.count() > 0 { 4 } else { 1 };
        sleep(LEASE_CHECK_INTERVAL / checks_per_interval).await;
        let is_shutdown = false;
        server.app.authenticator.clone().audit_repeated_refusals(is_shutdown).await;
        let transactions = server.app.transactions.clone();
        // Rolling back takes locks, so it may block. It fails only by a panic, which is logged.
        let _ = spawn_blocking(move || transactions.roll_back_abandoned()).await;
    }
}

/// Waits until the engine or the node of the cluster has failed. The process must exit then.
pub async fn wait_for_failure(server: &ServerContext) -> Error {
    loop {
        if let Err(error) = server.database().check_healthy() {
            return error;
        }
        if let Some(error) = server.cluster.as_ref().and_then(|cluster| cluster.failure()) {
            return error;
        }
        sleep(FAILURE_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_has_another_cause_if_more_than_its_figures_differ() {
        let lag = |seconds: u32| format!("the backup lacks {seconds} seconds. Also, it is local");
        assert!(has_same_words(&lag(11), &lag(118)));
        assert!(!has_same_words("it is local", &lag(11)));
    }

    #[test]
    fn the_span_of_failures_ends_with_the_last_round_that_found_one() {
        let start = Instant::now();
        let span_seconds = |counts: [u64; 6]| {
            let round = |(number, failed_requests): (u64, u64)| {
                let totals = ServerTotals { failed_requests, ..ServerTotals::default() };
                (start + Duration::from_secs(5 * number), totals)
            };
            failure_span(&(0..).zip(counts).map(round).collect()).as_secs()
        };
        assert_eq!(span_seconds([7, 7, 7, 7, 7, 7]), 0);
        assert_eq!(span_seconds([0, 0, 90, 90, 90, 90]), 0);
        assert_eq!(span_seconds([0, 50, 90, 90, 90, 90]), 5);
        assert_eq!(span_seconds([0, 1, 2, 3, 4, 5]), 20);
    }
}
