//! The status of change data capture (CDC), for the alert, the metrics and `/health/sources`. An add-on follows the
//! PostgreSQL tables of the section `[follow]`.

use std::time::Duration;

use arc_swap::ArcSwapOption;
use serde::Serialize;

use crate::config::Thresholds;

/// The state of the source; empty if none is configured.
pub type CdcStatusCell = ArcSwapOption<CdcStatus>;

/// A source at one moment.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CdcStatus {
    /// The name of its replication slot.
    pub name: String,
    /// Always `postgres`.
    pub kind: &'static str,
    /// Its address, without the password.
    pub address: String,
    /// The tables, as the configuration names them.
    pub tables: Vec<String>,
    /// `standby`, `connecting`, `waiting`, `copying`, `following` or `stopped`.
    pub state: &'static str,
    /// Time from a commit in PostgreSQL until it is stored.
    pub delay_seconds: Option<f64>,
    /// WAL that PostgreSQL keeps for the slot, as last seen.
    pub retained_bytes: Option<u64>,
    /// Changes that this server has stored since its start.
    pub changes: u64,
    /// Why nothing is stored.
    pub error: Option<String>,
    /// For how long the follower has tried to connect, has waited for a slot, or has lacked a table.
    #[serde(skip)]
    pub stalled: Duration,
}

impl CdcStatus {
    /// The text of the alert `source`, if it is raised.
    pub fn alert_message(&self, thresholds: &Thresholds) -> Option<String> {
        let name = &self.name;
        let retained_mb = self.retained_bytes.unwrap_or(0) >> 20;
        // A first copy takes as long as the tables are large, so only the WAL that it retains is limited.
        let delay_s = self.delay_seconds.filter(|_| self.state != "copying").unwrap_or(0.0);
        let lag_s = delay_s.max(self.stalled.as_secs_f64());
        let is_storing = matches!(self.state, "copying" | "following");
        let problem = if self.state == "stopped" {
            "has stopped, and PostgreSQL keeps its WAL".to_owned()
        } else if is_storing
            && self.stalled.as_secs_f64() > f64::from(thresholds.source_seconds_max)
        {
            "lacks a table".to_owned()
        } else if lag_s > f64::from(thresholds.source_seconds_max) {
            format!("is {lag_s:.0} s behind")
        } else if retained_mb > u64::from(thresholds.source_retained_mb_max) {
            format!("makes PostgreSQL keep {retained_mb} MiB of WAL")
        } else {
            return None;
        };
        let cause = self.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        Some(format!("the follower {name} {problem}{cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alert_is_raised_above_its_limits_and_not_at_them() {
        let at_the_limits = CdcStatus {
            name: "shop".to_owned(),
            state: "following",
            delay_seconds: Some(60.0),
            retained_bytes: Some(1024 << 20),
            ..CdcStatus::default()
        };
        let alert_after = |change: fn(&mut CdcStatus)| {
            let mut source = at_the_limits.clone();
            change(&mut source);
            source.alert_message(&Thresholds::default()).unwrap_or_default()
        };
        assert_eq!(alert_after(|_| {}), "");
        assert_eq!(
            alert_after(|s| s.delay_seconds = Some(61.0)),
            "the follower shop is 61 s behind"
        );
        assert_eq!(alert_after(|s| (s.state, s.delay_seconds) = ("copying", Some(900.0))), "");
        assert!(alert_after(|s| s.stalled = Duration::from_secs(70)).contains("lacks a table"));
        let waiting = alert_after(|s| (s.state, s.stalled) = ("waiting", Duration::from_secs(70)));
        assert!(waiting.contains("70 s behind"), "{waiting}");
        assert!(alert_after(|s| s.retained_bytes = Some(1025 << 20)).contains("1025 MiB"));
        let stopped = alert_after(|s| (s.state, s.error) = ("stopped", Some("a gap".to_owned())));
        assert!(stopped.contains("has stopped") && stopped.ends_with(": a gap"), "{stopped}");
    }
}
