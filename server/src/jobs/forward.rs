//! The status of forwarding, for the alert and the metrics. An add-on sends the records of the section `[forward]`.

use std::time::Duration;

use crate::config::Thresholds;

pub use crate::requests::forwarded_copies::STATE_COLLECTION;

/// The key in it whose record lists the destinations.
pub(crate) const FORWARDER_KEY: &str = "forwarder";
/// For how long a loss of events raises the alert.
const LOSS_ALERT_DURATION: Duration = Duration::from_secs(3600);

/// Forwarding at one moment. The counts are those of this process.
#[derive(Clone, Debug, Default)]
pub struct ForwardStatus {
    /// Whether this node forwards. Otherwise another node should.
    pub is_active: bool,
    /// The age of the oldest event that waits. `None` if it is unknown.
    pub lag: Option<Duration>,
    /// The oldest failure that lasts, with its age.
    pub failure: Option<(Duration, String)>,
    /// The last loss of events, with its age.
    pub loss: Option<(Duration, String)>,
    /// Events that the destination has accepted.
    pub delivered_count: u64,
    /// Events that it has refused for good.
    pub refused_count: u64,
    /// Records that were erased before they were delivered.
    pub erased_count: u64,
    /// Forwarded collections that were dropped.
    pub dropped_collection_count: u64,
    /// Cursors that `forward.since` has moved forward.
    pub skip_count: u64,
    /// Attempts that have failed.
    pub failure_count: u64,
}

impl ForwardStatus {
    /// The text of the alert `forward`, if it is raised.
    pub fn alert_message(&self, thresholds: &Thresholds) -> Option<String> {
        let delay_max = Duration::from_secs(thresholds.forward_seconds_max.into());
        let lag = self.lag.filter(|lag| *lag > delay_max);
        let lag_message = lag.map(|lag| format!("forwarding is {} s behind", lag.as_secs()));
        let advice = (lag.is_some() && !self.is_active)
            .then(|| "check the section [forward] and the log of the leader".to_owned());
        let failure = self.failure.clone().filter(|(age, _)| lag.is_some() || *age > delay_max);
        let loss = self.loss.clone().filter(|(age, _)| *age < LOSS_ALERT_DURATION);
        let problems = failure.into_iter().chain(loss).map(|(_, message)| message);
        let messages: Vec<String> = lag_message.into_iter().chain(advice).chain(problems).collect();
        (!messages.is_empty()).then(|| messages.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alert_is_raised_by_a_long_lag_a_long_failure_or_a_recent_loss() {
        let seconds = Duration::from_secs;
        let alert_after = |change: &dyn Fn(&mut ForwardStatus)| {
            let mut status = ForwardStatus {
                is_active: true,
                lag: Some(seconds(60)),
                failure: Some((seconds(60), "away".to_owned())),
                loss: Some((seconds(3600), "refused".to_owned())),
                ..ForwardStatus::default()
            };
            change(&mut status);
            status.alert_message(&Thresholds::default()).unwrap_or_default()
        };
        assert_eq!(alert_after(&|_| {}), "");
        let late = alert_after(&|it| it.lag = Some(seconds(61)));
        assert_eq!(late, "forwarding is 61 s behind; away");
        assert_eq!(alert_after(&|it| it.failure = Some((seconds(61), "away".into()))), "away");
        assert_eq!(alert_after(&|it| it.loss = Some((seconds(9), "refused".into()))), "refused");
        let on_standby = alert_after(&|it| (it.is_active, it.lag) = (false, Some(seconds(61))));
        assert!(on_standby.contains("the log of the leader"), "{on_standby}");
    }
}
