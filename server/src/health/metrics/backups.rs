//! Metrics of scheduled backups. A server without a schedule has none.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::engine::Page;
use crate::jobs::backups::Backups;

/// Reads the metrics at each scrape.
#[derive(Debug)]
pub struct Figures(pub Arc<Backups>);

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(state) = self.0.state() else { return Ok(()) };
        let mut page = Page(encoder);
        let seconds = |time_us: i64| time_us.max(0).unsigned_abs() / 1_000_000;
        let about = "Time of the last good backup in seconds since 1970; 0 if there is none";
        page.gauge("backup_last_seconds", about, seconds(state.last_us.unwrap_or(0)))?;
        let about = "Time at which the next backup is due, in seconds since 1970";
        page.gauge("backup_due_seconds", about, seconds(state.due_us))?;
        page.count("backups", "Backups that this server has made", state.made)?;
        page.count("backup_failures", "Failed attempts to make or find a backup", state.failed)
    }
}
