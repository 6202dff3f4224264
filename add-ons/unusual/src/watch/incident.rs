//! Describes unusual activity for operators.

use std::fmt;

use blockdb::Timestamp;

use super::{ActivityMetric, ActivitySubject};
use crate::detector::SeriesAnomaly;
use crate::{HOUR_S, SECOND_US};

/// A strong finding in one series of a server.
#[derive(Clone, Debug, PartialEq)]
pub struct Incident {
    /// The collection or the token.
    pub subject: ActivitySubject,
    /// The series.
    pub metric: ActivityMetric,
    /// The period, the seen and the usual value.
    pub anomaly: SeriesAnomaly,
}

impl fmt::Display for ActivitySubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ActivitySubject::Collection(name) => write!(f, "collection {name:?}"),
            ActivitySubject::Token(name) => write!(f, "token {name:?}"),
            ActivitySubject::Anonymous => f.write_str("clients without a valid token"),
        }
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SeriesAnomaly { from_s, to_s, observed, baseline, .. } = self.anomaly;
        let (unit, divisor, digits) = match self.metric {
            ActivityMetric::Writes => ("writes", 1.0, 0),
            ActivityMetric::Reads => ("reads", 1.0, 0),
            ActivityMetric::SentKib => ("MiB read", 1024.0, 1),
            ActivityMetric::Refusals => ("refusals", 1.0, 0),
            ActivityMetric::Latency => ("ms per request", 1.0, 1),
        };
        let observed = observed / divisor;
        let baseline = baseline / divisor;
        write!(f, "{}: {observed:.digits$} {unit} in the ", self.subject)?;
        match (to_s - from_s) / HOUR_S {
            0 | 1 => f.write_str("hour")?,
            hours => write!(f, "{hours} hours")?,
        }
        let until = Timestamp::from_micros(to_s * SECOND_US).to_string().replace(".000000", "");
        write!(f, " until {until}, usually {baseline:.digits$}")
    }
}
