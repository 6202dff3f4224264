//! Metrics of the followed PostgreSQL database. A server without one has none.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};

use super::engine::Page;
use crate::jobs::following::Followed;

/// Reads the metrics at each scrape.
#[derive(Debug)]
pub struct Figures(pub Arc<Followed>);

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(source) = self.0.load_full() else { return Ok(()) };
        let mut page = Page(encoder);
        // A figure that is not known is left out, because 0 would mean that all is well.
        let of = |value: Option<f64>| value.map(|it| ([("source", &*source.name)], it)).into_iter();
        let follows = f64::from(matches!(source.state, "copying" | "following"));
        page.family("source_following", "1 while rows are stored", Gauge, of(Some(follows)))?;
        let about = "Time from a commit in PostgreSQL until it is stored";
        page.family("source_delay_seconds", about, Gauge, of(source.delay_seconds))?;
        let retained = of(source.retained_bytes.map(|bytes| bytes as f64));
        page.family("source_retained_bytes", "WAL that the slot retains", Gauge, retained)?;
        page.family("source_changes", "Changes stored", Counter, of(Some(source.changes as f64)))
    }
}
