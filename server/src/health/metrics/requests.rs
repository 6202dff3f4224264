//! Counts requests and their times. Each series is looked up once, because a lookup by labels costs more than the
//! counting.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::{Labels, latency_histogram};
use crate::requests::middleware::{Protocol, RequestClass, RequestKind, RequestOutcome};

type LatencyFamily = Family<Labels<2>, Histogram, fn() -> Histogram>;

/// The metrics `requests` and `request_seconds`. A series appears with its first request.
#[derive(Debug)]
pub struct RequestMetrics {
    counts: Family<Labels<3>, Counter>,
    latencies: LatencyFamily,
    /// By kind and protocol.
    series: [[RequestClassSeries; Protocol::COUNT]; RequestKind::COUNT],
}

/// The series of one class of requests.
#[derive(Debug, Default)]
struct RequestClassSeries {
    /// By outcome.
    counts: [OnceLock<Counter>; RequestOutcome::COUNT],
    latency: OnceLock<Histogram>,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let latencies = LatencyFamily::new_with_constructor(latency_histogram);
        RequestMetrics { counts: Family::default(), latencies, series: Default::default() }
    }
}

impl RequestMetrics {
    /// Adds both metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("requests", "Requests served", self.counts.clone());
        registry.register(
            "request_seconds",
            "Time from request to response",
            self.latencies.clone(),
        );
    }

    /// Counts a request that was answered.
    pub fn record(&self, request_class: &RequestClass, outcome: RequestOutcome, elapsed: Duration) {
        let series = &self.series[request_class.kind as usize][request_class.protocol as usize];
        let kind = ("kind", request_class.kind.as_str());
        let protocol = ("protocol", request_class.protocol.as_str());
        let labels = [kind, protocol, ("outcome", outcome.as_str())];
        let counter = || self.counts.get_or_create(&labels).clone();
        series.counts[outcome as usize].get_or_init(counter).inc();
        if request_class.kind != RequestKind::Feed {
            let histogram = || self.latencies.get_or_create(&[kind, protocol]).clone();
            series.latency.get_or_init(histogram).observe(elapsed.as_secs_f64());
        }
    }
}
