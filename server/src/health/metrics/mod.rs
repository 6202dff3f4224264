//! Metrics for `/metrics`, in the OpenMetrics text format. This module counts the server's own metrics. `engine.rs`,
//! `jobs.rs` and `cluster.rs` read the others at each scrape. `docs/reference/metrics.md` is generated from the
//! text of these files, so write the whole name of a metric as a literal, followed by its description or by `help`.

mod cluster;
mod engine;
mod jobs;
mod requests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use blockdb::unstable::{OldestVerification, VerifiedSample};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::app::App;
use crate::config::Config;
use crate::health::monitor::{Alert, CheckResult};
// Attestation jobs obtain the signatures of witnesses and time stamps. CDC is change data capture.
use crate::jobs::attestation::AttestationJobs;
use crate::jobs::cdc::CdcStatusCell;
use crate::node::cluster::ClusterNode;
use crate::node::groups::RunningReplicas;
use crate::requests::middleware::{RequestClass, RequestOutcome};

use requests::RequestMetrics;

/// The content type of [`ServerMetrics::to_text`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The names and values of the `N` labels of a metric.
type Labels<const N: usize> = [(&'static str, &'static str); N];

/// The server's own counters, and the registry of all metrics. Each metric synchronizes itself, and [`Self::new`]
/// registers it with a description.
#[derive(Debug)]
pub struct ServerMetrics {
    registry: Registry,
    requests: RequestMetrics,
    /// Open connections.
    pub connections: Gauge,
    connections_lost: Family<Labels<1>, Counter>,
    checks: Family<Labels<1>, Gauge>,
    alerts: Family<Labels<2>, Gauge>,
    verified_records: Counter,
    verification_faults: Counter,
    verification_seconds: Histogram,
    verification_age_seconds: Gauge,
    totals: AtomicTotals,
    cluster: Option<Arc<ClusterNode>>,
}

/// The counters behind `ServerTotals`. Any task adds to them without a lock, and they are never reset.
#[derive(Debug, Default)]
struct AtomicTotals {
    /// All requests that have got a response.
    requests: AtomicU64,
    /// The requests that failed through no fault of their clients.
    failed_requests: AtomicU64,
    /// The requests that took longer than `alerts.latency_ms_max`.
    slow_requests: AtomicU64,
    /// The connections that were refused, or closed after a timeout.
    connections_lost: AtomicU64,
}

/// Totals since the start. Alerts use the differences between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerTotals {
    /// Requests answered.
    pub requests: u64,
    /// Requests that failed through no fault of their clients.
    pub failed_requests: u64,
    /// Requests that took longer than `alerts.latency_ms_max`.
    pub slow_requests: u64,
    /// Connections that were refused, or closed after a timeout.
    pub connections_lost: u64,
    /// The term of the cluster, which each election raises.
    pub raft_term: u64,
    /// Elections in which a leader has transferred the lead as planned.
    pub planned_election_count: u64,
}

/// Buckets from 50 us, the time of a cached read, to 26 s.
fn latency_histogram() -> Histogram {
    Histogram::new(exponential_buckets(50e-6, 2.0, 20))
}

impl ServerMetrics {
    /// Registers the server's own metrics, and the collectors for the engine, the jobs, the cluster and the `replicas`
    /// of its further groups.
    pub fn new(
        app: &App,
        config: &Arc<ArcSwap<Config>>,
        attestation_jobs: &Arc<AttestationJobs>,
        cluster: Option<&Arc<ClusterNode>>,
        replicas: &RunningReplicas,
        cdc_status: &Arc<CdcStatusCell>,
    ) -> Self {
        let mut metrics = ServerMetrics {
            registry: Registry::with_prefix("blockdb"),
            requests: RequestMetrics::default(),
            connections: Gauge::default(),
            connections_lost: Family::default(),
            checks: Family::default(),
            alerts: Family::default(),
            verified_records: Counter::default(),
            verification_faults: Counter::default(),
            verification_seconds: latency_histogram(),
            verification_age_seconds: Gauge::default(),
            totals: AtomicTotals::default(),
            cluster: cluster.cloned(),
        };
        let registry = &mut metrics.registry;
        metrics.requests.register(registry);
        registry.register("connections", "Open connections", metrics.connections.clone());
        let help = "Connections refused, or closed after a timeout";
        registry.register("connections_lost", help, metrics.connections_lost.clone());
        registry.register("health_check", "1 while a check passes", metrics.checks.clone());
        registry.register("alert", "1 while an alert is raised", metrics.alerts.clone());
        let help = "Records verified by sampling";
        registry.register("verified_records", help, metrics.verified_records.clone());
        let help = "Faults found by sampling";
        registry.register("verification_faults", help, metrics.verification_faults.clone());
        let help = "Time to verify a sample";
        registry.register("verification_seconds", help, metrics.verification_seconds.clone());
        let help = "Time since the oldest complete verification of a collection";
        let age = metrics.verification_age_seconds.clone();
        registry.register("verification_age_seconds", help, age);
        let app = app.clone();
        let config = config.clone();
        let attestation_jobs = attestation_jobs.clone();
        let backups = app.backups.clone();
        let cdc_status = cdc_status.clone();
        let add_ons = app.add_ons.clone();
        let engine = engine::EngineCollector { app, config, replicas: replicas.clone() };
        registry.register_collector(Box::new(engine));
        registry.register_collector(Box::new(jobs::JobsCollector {
            attestation_jobs,
            backups,
            cdc_status,
            add_ons,
        }));
        if let Some(cluster) = cluster {
            let collector =
                cluster::ClusterCollector { cluster: cluster.clone(), replicas: replicas.clone() };
            registry.register_collector(Box::new(collector));
        }
        metrics
    }

    /// All metrics as text. Reads from the engine, so it may block.
    pub fn to_text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::with_capacity(16 << 10);
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(text)
    }

    /// Counts a request that was answered.
    pub fn record_request(
        &self,
        request_class: &RequestClass,
        outcome: RequestOutcome,
        elapsed: Duration,
        is_slow: bool,
    ) {
        self.requests.record(request_class, outcome, elapsed);
        self.totals.requests.fetch_add(1, Ordering::Relaxed);
        self.totals
            .failed_requests
            .fetch_add(u64::from(outcome == RequestOutcome::Failed), Ordering::Relaxed);
        self.totals.slow_requests.fetch_add(u64::from(is_slow), Ordering::Relaxed);
    }

    /// Counts a connection that was refused, or closed after a timeout.
    pub fn record_refused_or_timed_out(&self, reason: &'static str) {
        self.connections_lost.get_or_create(&[("reason", reason)]).inc();
        self.totals.connections_lost.fetch_add(1, Ordering::Relaxed);
    }

    /// Sets the metric of a health check.
    pub fn set_check(&self, name: &'static str, check: &CheckResult) {
        self.checks.get_or_create(&[("check", name)]).set(i64::from(check.ok));
    }

    /// Sets the metric of an alert.
    pub fn set_alert(&self, alert: Alert, is_raised: bool) {
        let labels = [("alert", alert.as_str()), ("severity", alert.severity().as_str())];
        self.alerts.get_or_create(&labels).set(i64::from(is_raised));
    }

    /// Counts a sample that was verified. `oldest` is the collection that waits longest for a complete verification.
    pub fn record_sample(&self, sample: &VerifiedSample, oldest: Option<&OldestVerification>) {
        let age_ms = oldest.map_or(0, |oldest| oldest.age_ms);
        self.verification_age_seconds.set(i64::try_from(age_ms / 1000).unwrap_or(i64::MAX));
        self.verified_records.inc_by(sample.records);
        self.verification_faults.inc_by(sample.faults.len() as u64);
        self.verification_seconds.observe(sample.seconds);
    }

    /// The current totals.
    pub fn totals(&self) -> ServerTotals {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ServerTotals {
            requests: read(&self.totals.requests),
            failed_requests: read(&self.totals.failed_requests),
            slow_requests: read(&self.totals.slow_requests),
            connections_lost: read(&self.totals.connections_lost),
            raft_term: self.cluster.as_ref().map_or(0, |cluster| cluster.status().term),
            planned_election_count: self
                .cluster
                .as_ref()
                .map_or(0, |cluster| cluster.planned_term_changes()),
        }
    }
}
