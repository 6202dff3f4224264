//! Describes unusual activity for operators.

use std::fmt;

use blockdb::Timestamp;

use super::{Measure, Subject};
use crate::detector::Finding;
use crate::{HOUR_S, SECOND_US};

/// A strong finding in one series of a server.
#[derive(Clone, Debug, PartialEq)]
pub struct Incident {
    /// The collection or the token.
    pub subject: Subject,
    /// The series.
    pub measure: Measure,
    /// The period, the seen and the usual value.
    pub finding: Finding,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Collection(name) => write!(f, "collection {name:?}"),
            Subject::Token(name) => write!(f, "token {name:?}"),
            Subject::Anonymous => f.write_str("clients without a valid token"),
        }
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { from_s, to_s, seen, usual, .. } = self.finding;
        let (unit, divisor, digits) = match self.measure {
            Measure::Writes => ("writes", 1.0, 0),
            Measure::Reads => ("reads", 1.0, 0),
            Measure::Sent => ("MiB read", 1024.0, 1),
            Measure::Refusals => ("refusals", 1.0, 0),
            Measure::Latency => ("ms per request", 1.0, 1),
        };
        let seen = seen / divisor;
        let usual = usual / divisor;
        write!(f, "{}: {seen:.digits$} {unit} in the ", self.subject)?;
        match (to_s - from_s) / HOUR_S {
            0 | 1 => f.write_str("hour")?,
            hours => write!(f, "{hours} hours")?,
        }
        let until = Timestamp::from_micros(to_s * SECOND_US).to_string().replace(".000000", "");
        write!(f, " until {until}, usually {usual:.digits$}")
    }
}
