//! Counts requests and their times. Each series is looked up once, because a lookup by labels costs more than the
//! counting.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::{Labels, latencies};
use crate::requests::front::{Call, Kind, Outcome, Protocol};

type Seconds = Family<Labels<2>, Histogram, fn() -> Histogram>;

/// The metrics `requests` and `request_seconds`. A series appears with its first request.
#[derive(Debug)]
pub struct RequestMetrics {
    counts: Family<Labels<3>, Counter>,
    seconds: Seconds,
    /// By kind and protocol.
    series: [[CallSeries; Protocol::COUNT]; Kind::COUNT],
}

/// The series of one class of requests.
#[derive(Debug, Default)]
struct CallSeries {
    /// By outcome.
    counts: [OnceLock<Counter>; Outcome::COUNT],
    seconds: OnceLock<Histogram>,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let seconds = Seconds::new_with_constructor(latencies);
        RequestMetrics { counts: Family::default(), seconds, series: Default::default() }
    }
}

impl RequestMetrics {
    /// Adds both metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("requests", "Requests served", self.counts.clone());
        registry.register("request_seconds", "Time from request to response", self.seconds.clone());
    }

    /// Counts a request that was answered.
    pub fn count(&self, call: &Call, outcome: Outcome, took: Duration) {
        let series = &self.series[call.kind as usize][call.protocol as usize];
        let kind = ("kind", call.kind.as_str());
        let protocol = ("protocol", call.protocol.as_str());
        let labels = [kind, protocol, ("outcome", outcome.as_str())];
        let counter = || self.counts.get_or_create(&labels).clone();
        series.counts[outcome as usize].get_or_init(counter).inc();
        if call.kind != Kind::Feed {
            let histogram = || self.seconds.get_or_create(&[kind, protocol]).clone();
            series.seconds.get_or_init(histogram).observe(took.as_secs_f64());
        }
    }
}
