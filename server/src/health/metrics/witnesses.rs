//! Metrics of the witnesses that the server asks. A server without witnesses has none.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tokio::time::Instant;

use super::engine::Page;
use crate::jobs::cosigning::{Asked, Roster};

/// Reads the metrics at each scrape.
#[derive(Debug)]
pub struct Figures(pub Arc<Roster>);

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (all, now) = (self.0.load(), Instant::now());
        if all.is_empty() {
            return Ok(());
        }
        let mut page = Page(encoder);
        let each = |value: fn(&Asked, Instant) -> u64| {
            all.iter().map(move |one| ([("witness", one.name())], value(one, now) as f64))
        };
        let cosigned = each(|one, _| one.standing.successes());
        let about = "Checkpoints that a witness has cosigned";
        page.family("witness_cosignatures", about, MetricType::Counter, cosigned)?;
        let failed = each(|one, _| one.standing.failures());
        let about = "Refusals and missing responses of a witness";
        page.family("witness_failures", about, MetricType::Counter, failed)?;
        let failing = each(|one, now| one.complaint(now).is_some().into());
        let about = "1 while a witness refuses a log or does not respond";
        page.family("witness_failing", about, MetricType::Gauge, failing)
    }
}
