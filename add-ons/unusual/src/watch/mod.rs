//! Watches the activity of the collections and tokens of a server. The server supplies the counts and the time.

mod encoding;
mod incident;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::incident::Incident;
use crate::detector::{Detector, SeriesKind};
use crate::{HOUR_S, WEEK_S};

/// The length of a step in seconds.
pub const OBSERVATION_STEP_S: i64 = 300;
/// The number of watched collections, and that of watched tokens. Each needs about 20 KiB.
pub const SUBJECTS_MAX: usize = 500;
/// A subject without activity for this time is forgotten. Its detectors know only zeros by then.
const IDLE_S_MAX: i64 = 4 * WEEK_S;
/// An incident ends this long after its last anomaly. Long drops are only searched once an hour.
const INCIDENT_HOLD_S: i64 = HOUR_S + OBSERVATION_STEP_S;
/// The mean latency of fewer requests depends too much on a single one.
const TIMED_REQUESTS_MIN: u64 = 20;
/// Incidents that the text of the alert describes.
const ALERT_INCIDENTS_MAX: usize = 5;

/// A collection or a client whose activity is monitored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ActivitySubject {
    /// The collection with this name.
    Collection(String),
    /// The token or the user with this name.
    Token(String),
    /// All clients without a valid token.
    Anonymous,
}

/// One series of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivityMetric {
    /// The number of writes.
    Writes,
    /// The number of reads.
    Reads,
    /// The size of responses in KiB. One read can return a whole collection.
    SentKib,
    /// The number of refused requests.
    Refusals,
    /// The mean time of a request in milliseconds.
    Latency,
}

impl ActivityMetric {
    const ALL: [ActivityMetric; 5] = [
        ActivityMetric::Writes,
        ActivityMetric::Reads,
        ActivityMetric::SentKib,
        ActivityMetric::Refusals,
        ActivityMetric::Latency,
    ];

    fn series_kind(self) -> SeriesKind {
        let count = |rise_min| SeriesKind::Count { step_s: OBSERVATION_STEP_S as u32, rise_min };
        match self {
            ActivityMetric::Writes | ActivityMetric::Reads => count(1000.0),
            ActivityMetric::SentKib => count(10.0 * 1024.0),
            ActivityMetric::Refusals => count(100.0),
            ActivityMetric::Latency => SeriesKind::Gauge { rise_min: 50.0 },
        }
    }
}

/// The activity of a subject in one step. `None` means that a count was not observed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The number of writes.
    pub writes: Option<u64>,
    /// The number of reads.
    pub reads: Option<u64>,
    /// The size of responses.
    pub sent_bytes: Option<u64>,
    /// The number of refused requests.
    pub refusals: Option<u64>,
    /// The number of requests whose time was measured.
    pub timed_requests: u64,
    /// Their total time in microseconds.
    pub total_latency_us: u64,
}

impl Activity {
    fn value(&self, metric: ActivityMetric) -> Option<f64> {
        match metric {
            ActivityMetric::Writes => self.writes.map(|count| count as f64),
            ActivityMetric::Reads => self.reads.map(|count| count as f64),
            ActivityMetric::SentKib => self.sent_bytes.map(|bytes| bytes as f64 / 1024.0),
            ActivityMetric::Refusals => self.refusals.map(|count| count as f64),
            ActivityMetric::Latency => (self.timed_requests >= TIMED_REQUESTS_MIN)
                .then(|| self.total_latency_us as f64 / self.timed_requests as f64 / 1000.0),
        }
    }

    fn is_idle(&self) -> bool {
        let counts = [self.writes, self.reads, self.sent_bytes, self.refusals];
        counts.into_iter().flatten().all(|count| count == 0)
    }
}

/// The newest incident of a series.
#[derive(Clone, Debug)]
struct LastIncident {
    incident: Incident,
    /// The end of the last step with an anomaly, in seconds since 1970.
    last_anomaly_end_s: i64,
}

/// The state of one subject. Its arrays have the order of [`ActivityMetric::ALL`].
#[derive(Clone, Debug, Default)]
struct SubjectState {
    /// The last step with activity.
    last_active_s: i64,
    detectors: [Option<Detector>; ActivityMetric::ALL.len()],
    /// The last incident of each series.
    incidents: [Option<LastIncident>; ActivityMetric::ALL.len()],
}

impl SubjectState {
    fn observe(
        &mut self,
        subject: &ActivitySubject,
        at_s: i64,
        activity: &Activity,
    ) -> Vec<Incident> {
        let series = self.detectors.iter_mut().zip(&mut self.incidents);
        let mut new_incidents = Vec::new();
        for (metric, (detector, last_incident)) in ActivityMetric::ALL.into_iter().zip(series) {
            let Some(value) = activity.value(metric) else { continue };
            let detector =
                detector.get_or_insert_with(|| Detector::new(metric.series_kind(), at_s));
            let Some(anomaly) = detector.observe(at_s, value) else { continue };
            // Fewer refusals are not a problem, and fewer responses are reported as fewer reads.
            let is_rise = anomaly.observed > anomaly.baseline;
            // A strong anomaly is one that deserves an alert.
            if !anomaly.is_strong
                || !(is_rise || matches!(metric, ActivityMetric::Writes | ActivityMetric::Reads))
            {
                continue;
            }
            let mut incident = Incident { subject: subject.clone(), metric, anomaly };
            match last_incident.take().filter(|it| is_incident_ongoing(it.last_anomaly_end_s, at_s))
            {
                None => new_incidents.push(incident.clone()),
                // A rise is described by its peak, and not by its end.
                Some(LastIncident { incident: peak, .. })
                    if is_rise && peak.anomaly.observed > anomaly.observed =>
                {
                    incident = peak
                }
                Some(_) => {}
            }
            *last_incident =
                Some(LastIncident { incident, last_anomaly_end_s: at_s + OBSERVATION_STEP_S });
        }
        new_incidents
    }
}

/// All that a server has learned about usual activity.
#[derive(Debug, Default)]
pub struct ActivityMonitor {
    subjects: BTreeMap<ActivitySubject, SubjectState>,
    /// The series of a token that has never been used.
    idle_token_baseline: SubjectState,
}

impl ActivityMonitor {
    /// Judges and learns the activity in the step that begins at `at_s`. Returns the incidents that begin with it.
    ///
    /// A collection or a token is watched from its first activity, if [`ActivityMonitor::has_capacity`]. From then on, the caller must also
    /// pass its steps without activity. [`ActivitySubject::Anonymous`] is watched from its first step, because it is usually idle.
    pub fn observe(
        &mut self,
        subject: &ActivitySubject,
        at_s: i64,
        activity: &Activity,
    ) -> Vec<Incident> {
        let is_active = !activity.is_idle() || *subject == ActivitySubject::Anonymous;
        if is_active && !self.subjects.contains_key(subject) && self.has_capacity(subject) {
            self.subjects.insert(subject.clone(), SubjectState::default());
        }
        let Some(state) = self.subjects.get_mut(subject) else { return Vec::new() };
        if is_active {
            state.last_active_s = at_s;
        }
        state.observe(subject, at_s, activity)
    }

    /// Learns that the tokens that are not watched sent no request in the step that begins at `at_s`.
    pub fn observe_unused_tokens(&mut self, at_s: i64) {
        let zero = Some(0);
        let writes = zero;
        let reads = zero;
        let sent_bytes = zero;
        let refusals = zero;
        let idle = Activity { writes, reads, sent_bytes, refusals, ..Activity::default() };
        self.idle_token_baseline.observe(&ActivitySubject::Anonymous, at_s, &idle);
    }

    /// Begins to watch an old token with the history of [`ActivityMonitor::observe_unused_tokens`], so that its first activity is judged.
    /// Without this call it learns for [`LEARNING_DAYS`](crate::LEARNING_DAYS) first, as a new token should.
    pub fn track_dormant_token(&mut self, token: &ActivitySubject, activity: &Activity) {
        if !activity.is_idle() && !self.subjects.contains_key(token) && self.has_capacity(token) {
            self.subjects.insert(token.clone(), self.idle_token_baseline.clone());
        }
    }

    /// Whether `subject` is watched, or fewer than [`SUBJECTS_MAX`] of its kind are.
    pub fn has_capacity(&self, subject: &ActivitySubject) -> bool {
        let kind = std::mem::discriminant(subject);
        let same_kind = self.subjects().filter(|it| std::mem::discriminant(*it) == kind);
        self.subjects.contains_key(subject) || same_kind.count() < SUBJECTS_MAX
    }

    /// The watched subjects.
    pub fn subjects(&self) -> impl Iterator<Item = &ActivitySubject> {
        self.subjects.keys()
    }

    /// Forgets the subjects that have been idle for four weeks, and those for which `exists` returns false.
    pub fn prune(&mut self, now_s: i64, exists: impl Fn(&ActivitySubject) -> bool) {
        self.subjects
            .retain(|subject, it| now_s - it.last_active_s < IDLE_S_MAX && exists(subject));
    }

    /// The text of the alert, if an incident has not ended.
    pub fn alert_text(&self, now_s: i64) -> Option<String> {
        let all_incidents =
            self.subjects.values().flat_map(|state| state.incidents.iter().flatten());
        let mut ongoing_incidents =
            all_incidents.filter(|it| is_incident_ongoing(it.last_anomaly_end_s, now_s));
        let listed_incidents = ongoing_incidents.by_ref().take(ALERT_INCIDENTS_MAX);
        let mut texts: Vec<String> = listed_incidents.map(|it| it.incident.to_string()).collect();
        match ongoing_incidents.count() {
            0 => {}
            more => texts.push(format!("{more} more are in the log")),
        }
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}

/// Whether an incident lasts at `now_s`. It also ends if the clock is set back by more than [`INCIDENT_HOLD_S`].
fn is_incident_ongoing(last_anomaly_end_s: i64, now_s: i64) -> bool {
    (now_s - last_anomaly_end_s).abs() < INCIDENT_HOLD_S
}
