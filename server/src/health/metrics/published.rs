//! Metrics of the copies of checkpoints. A server that publishes none has none.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::engine::Page;
use crate::jobs::publishing::Findings;
use crate::jobs::standing::Standing;

/// Reads the metrics at each scrape.
#[derive(Debug)]
pub struct Figures(pub Arc<Standing<Findings>>);

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if !self.0.is_used() {
            return Ok(());
        }
        let mut page = Page(encoder);
        page.count("published_checkpoints", "Checkpoints copied", self.0.successes())?;
        page.count("publish_failures", "Failures to copy a checkpoint", self.0.failures())?;
        let about = "When the last checkpoint was copied, in seconds since 1970; 0 since the start";
        page.gauge("last_published_seconds", about, self.0.last_us().unsigned_abs() / 1_000_000)
    }
}
