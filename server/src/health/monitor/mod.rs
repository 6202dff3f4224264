//! Periodic health checks of the server. Every few seconds it reads, writes, checks the disk and evaluates the alerts.
//! Every minute it verifies a part of the log. The results are stored, so that requests for health cost almost
//! nothing.
//!
//! ```text
//!   checks ──┐                      ┌─▶ /health/ready
//!   sample ──┼─▶ Report ──▶ alerts ─┼─▶ /metrics
//!   counts ──┘                      └─▶ the log, when an alert is raised or cleared
//! ```

mod alerts;
mod checks;
mod faults;
pub(crate) mod removals;
mod report;
mod sample;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use blockdb::Error;
use tokio::time::{Instant, sleep};

use crate::health::metrics::Counts;
use crate::running::{Running, ms};
use crate::tasks::spawn_blocking;
use alerts::{Figures, judge};
use checks::Checks;

pub use alerts::{Alert, Raised, Severity};
pub use report::{Check, Report};
pub use sample::Sampler;

/// Alerts about requests and connections count what happened in this time.
const WINDOW: Duration = Duration::from_secs(60);
/// How often abandoned transactions are rolled back.
const LEASES_EVERY: Duration = Duration::from_secs(1);
/// How often the engine is checked for a failure that must end the process.
const HEALTHY_EVERY: Duration = Duration::from_millis(100);

/// Runs the checks, and keeps the state that they need between rounds.
#[derive(Debug, Default)]
pub struct Monitor {
    checks: Checks,
    sampler: Sampler,
    sampled: Option<Instant>,
    /// The counts of each round within [`WINDOW`], and one older, oldest first.
    counts: VecDeque<(Instant, Counts)>,
    /// When the log last warned about `--insecure`.
    warned: Option<Instant>,
}

impl Monitor {
    /// Runs the checks at the configured interval until the future is dropped.
    pub async fn run(mut self, running: Arc<Running>) {
        loop {
            sleep(ms(running.config.load().health.interval_ms)).await;
            self.round(&running).await;
            log_destroyed(&running);
        }
    }

    /// Runs one round of checks. The first must run before the server accepts connections, so that health is always
    /// known.
    pub async fn round(&mut self, running: &Arc<Running>) {
        let config = running.config.load_full();
        let due = ms(config.health.sample_interval_ms);
        let is_due = self.sampled.is_none_or(|sampled| sampled.elapsed() >= due);
        if is_due || self.sampler.is_verifying() {
            self.sampled = Some(Instant::now());
            self.sampler.take(running).await;
        }
        let mut report = self.checks.run(running).await;
        self.sampler.add_to(&mut report, running);
        if let Some(cluster) = &running.cluster {
            let mut problems = report.problems();
            problems.extend(removals::problem(&running.databases(), &config));
            cluster.notes().set_problems(problems);
        }
        let figures = self.figures(running, &report);
        report.alerts = judge(&figures, &config.alerts);
        self.tell(running, &report);
        if config.insecure && self.warned.is_none_or(|warned| warned.elapsed() >= WINDOW) {
            self.warned = Some(Instant::now());
            tracing::warn!("--insecure: every client that reaches this server can read and write");
        }
        running.tell_health(report).await;
    }

    fn figures(&mut self, running: &Running, report: &Report) -> Figures {
        let now = Instant::now();
        let counts = running.metrics.counts();
        self.counts.push_back((now, counts));
        // Keep the newest count that is older than the window. Differences are counted from it.
        while self.counts.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW) {
            self.counts.pop_front();
        }
        let before = self.counts.front().map_or(counts, |(_, counts)| *counts);
        Figures::of(running, report, &before, &counts)
    }

    /// Updates the metrics, and logs each alert that was raised or cleared since the last report.
    fn tell(&self, running: &Running, report: &Report) {
        for (name, check) in &report.checks {
            running.metrics.check(name, check);
        }
        let before = running.health.load();
        for alert in Alert::ALL {
            let raised = report.alerts.iter().find(|raised| raised.alert == *alert);
            let was_raised = before.alerts.iter().any(|raised| raised.alert == *alert);
            running.metrics.alert(*alert, raised.is_some());
            let name = alert.as_str();
            let severity = alert.severity().as_str();
            match raised {
                Some(Raised { detail, .. }) if !was_raised => match alert.severity() {
                    Severity::Critical => tracing::error!(alert = name, severity, "{detail}"),
                    Severity::Warning => tracing::warn!(alert = name, severity, "{detail}"),
                },
                None if was_raised => {
                    tracing::info!(alert = name, severity, "the alert is cleared")
                }
                _ => {}
            }
        }
    }
}

/// Logs what has expired since the last call.
fn log_destroyed(running: &Running) {
    for db in running.databases() {
        for (collection, destroyed) in db.database().take_destroyed() {
            if destroyed.records > 0 {
                tracing::info!(
                    collection,
                    records = destroyed.records,
                    "expired records were erased"
                );
            }
            if destroyed.collections > 0 {
                tracing::info!(
                    collection,
                    "a dropped collection was purged after its retention time"
                );
            }
        }
    }
}

/// Rolls back abandoned transactions, and records repeated refusals, until the future is dropped.
pub async fn end_abandoned(running: Arc<Running>) {
    loop {
        sleep(LEASES_EVERY).await;
        running.app.access.clone().note_repeated(false).await;
        let transactions = running.app.transactions.clone();
        // Rolling back takes locks, so it may block. It fails only by a panic, which is logged.
        let _ = spawn_blocking(move || transactions.end_abandoned()).await;
    }
}

/// Waits until the engine or the node of the cluster has failed. The process must exit then.
pub async fn broken(running: &Running) -> Error {
    loop {
        if let Err(error) = running.database().check_healthy() {
            return error;
        }
        if let Some(error) = running.cluster.as_ref().and_then(|cluster| cluster.failure()) {
            return error;
        }
        sleep(HEALTHY_EVERY).await;
    }
}
