//! The file `metrics.prom` of a monitor, in the text format of Prometheus. A monitor that has died sends no alarm, so its
//! owner watches the time of its last good round. A file also serves a monitor that runs from cron.

use std::path::Path;

use blockdb::Result;
use blockdb::unstable::system::{Vfs, read_if_exists, replace_file};

const METRICS_FILE: &str = "metrics.prom";
const LAST_SUCCESS_METRIC: &str = "blockdb_monitor_last_success_timestamp_seconds";

/// The outcome of a round.
pub struct RoundMetrics {
    pub end_us: i64,
    /// Whether it has verified all logs.
    pub is_success: bool,
    pub open_finding_count: usize,
}

impl RoundMetrics {
    /// Replaces the file in `folder`. After a failed round, it keeps the time of the last success, or has 0.
    pub fn store(&self, vfs: &dyn Vfs, folder: &Path) -> Result<()> {
        let path = folder.join(METRICS_FILE);
        let end_s = self.end_us / 1_000_000;
        let last_success_s = match self.is_success {
            true => end_s,
            false => {
                let bytes = read_if_exists(vfs, &path, usize::MAX)?.unwrap_or_default();
                let parse =
                    |line: &str| line.strip_prefix(LAST_SUCCESS_METRIC)?.trim().parse().ok();
                String::from_utf8_lossy(&bytes).lines().find_map(parse).unwrap_or(0)
            }
        };
        let gauges = [
            (
                LAST_SUCCESS_METRIC,
                "End of the last round that has verified all logs.",
                last_success_s,
            ),
            ("blockdb_monitor_last_round_timestamp_seconds", "End of the last round.", end_s),
            (
                "blockdb_monitor_open_findings",
                "Findings that are not accepted.",
                self.open_finding_count as i64,
            ),
        ];
        let lines = gauges.map(|(name, help, value)| {
            format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
        });
        replace_file(vfs, &path, lines.concat().as_bytes())
    }
}
