//! Learns the usual rhythm of requests and records, and finds unusual activity. `docs/operate/unusual.md` describes the
//! method and its results.
//!
//! ```text
//!   counts of a server, every five minutes ──▶ watch ───┐
//!   groups of `aggregate`, per hour ─────────▶ stored ──┼─▶ one Detector per series ──▶ SeriesAnomaly
//!   the series of NAB ───────────────────────▶ example ─┘
//! ```
//!
//! Nothing here reads a clock, a file or a random number. So equal input gives equal findings.

mod detector;
// Searches the records that a collection has stored.
pub mod collection_analysis;
// Watches the current activity of a server's collections and tokens.
mod watch;

pub use detector::{Detector, LEARNING_DAYS, SeriesAnomaly, SeriesKind};
// A subject is a watched collection or token. Its activity is counted in steps of five minutes.
pub use watch::{
    Activity, ActivityMetric, ActivityMonitor, ActivitySubject, Incident, OBSERVATION_STEP_S,
    SUBJECTS_MAX,
};

const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
const WEEK_S: i64 = 7 * DAY_S;
const SECOND_US: i64 = 1_000_000;
