//! Positions in a collection's log, in the forms that callers may use.
//!
//! | form | example | identifies its log |
//! |---|---|---|
//! | sequence number | `17` | no |
//! | the start | `start` | no |
//! | time | `2026-01-31T12:00:00Z` | no; it is the same moment in every log |
//! | record | `17@2026-01-31T12:00:00.000000Z` | by its commit time, which differs in any other log |
//! | event | the `cursor` of an event | by its collection and commit time |

use crate::api::feed_position::FeedPosition;
use crate::api::record::Record;
use crate::document::Timestamp;
use crate::error::{Error, Result};

/// A position that does not identify its log: a sequence number or a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogPosition {
    /// A sequence number.
    Seq(u64),
    /// A commit time. The position is after all records committed up to and including this time.
    Time(Timestamp),
}

/// The start or end of a range of a log. [`Collection::changes`](crate::Collection::changes) and
/// [`Collection::watch`](crate::Collection::watch) also accept an optional [`LogPosition`].
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let db = blockdb::Db::open(dir.path())?;
/// # let events = db.create_collection("events", Default::default())?;
/// use blockdb::{LogBound, doc};
/// let first = events.insert(("e-1", doc! {}))?;
/// events.insert(("e-2", doc! {}))?;
/// let place = LogBound::from(&first).to_string(); // 1@2026-01-31T12:00:00.000000Z
/// let later = events.revisions(LogBound::parse(&place)?, None)?.next().expect("e-2")?;
/// assert_eq!(later.key, "e-2");
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogBound {
    /// No bound given. The call defines whether this is the beginning, the end or the present.
    #[default]
    Open,
    /// A sequence number or a time, which is valid in any log.
    Place(LogPosition),
    /// A record, identified by its sequence number and commit time. It exists in one log only.
    Record {
        /// Its sequence number.
        seq: u64,
        /// Its commit time.
        time: Timestamp,
    },
    /// An event of a feed, identified by its cursor.
    Event(FeedPosition),
}

/// A range of a log. `after` is exclusive, `until` is inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogSpan {
    /// The start (default: the beginning of the log).
    pub after: LogBound,
    /// The end (default: the last record at the time of the call).
    pub until: LogBound,
}

impl From<u64> for LogPosition {
    fn from(seq: u64) -> Self {
        LogPosition::Seq(seq)
    }
}

impl From<Timestamp> for LogPosition {
    fn from(time: Timestamp) -> Self {
        LogPosition::Time(time)
    }
}

impl LogPosition {
    /// Parses a sequence number or an RFC 3339 time. Decimals after the sixth are dropped. This leaves the position as it
    /// is, because commit times are whole microseconds.
    pub fn parse(text: &str) -> Result<LogPosition> {
        if let Ok(seq) = text.parse() {
            return Ok(LogPosition::Seq(seq));
        }
        Timestamp::parse_loosely(text).map(LogPosition::Time).ok_or_else(|| {
            Error::invalid(format!(
                "invalid position {text:?}; use a sequence number or a time such as 2026-01-31T12:00:00Z"
            ))
        })
    }
}

impl std::fmt::Display for LogPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            LogPosition::Seq(seq) => write!(f, "{seq}"),
            LogPosition::Time(time) => write!(f, "{time}"),
        }
    }
}

impl LogBound {
    /// The position before all records. Its text is `start`.
    pub const START: LogBound = LogBound::Place(LogPosition::Time(Timestamp::from_micros(0)));

    /// Parses a position in any of its forms.
    pub fn parse(text: &str) -> Result<LogBound> {
        if text == "start" {
            return Ok(LogBound::START);
        }
        if let Ok(position) = LogPosition::parse(text) {
            return Ok(LogBound::Place(position));
        }
        if let Some((seq, time)) = text.split_once('@')
            && let (Ok(seq), Ok(time)) = (seq.parse(), Timestamp::parse(time))
        {
            return Ok(LogBound::Record { seq, time });
        }
        FeedPosition::decode(text).map(LogBound::Event).ok_or_else(|| {
            Error::invalid(format!(
                "invalid cursor {text:?}; use \"start\", a sequence number, a time such as 2026-01-31T12:00:00Z, a \
                 record's number and time (17@2026-01-31T12:00:00.000000Z), or the cursor of an event"
            ))
        })
    }

    /// Parses an optional position; `None` gives [`LogBound::Open`].
    pub fn parse_optional(text: Option<&str>) -> Result<LogBound> {
        text.map_or(Ok(LogBound::Open), LogBound::parse)
    }

    /// Parses the position after which a watch begins. Without one, or with `now`, it begins with the next commit. An empty one is
    /// refused, because it is usually the saved cursor of a consumer that has none yet.
    pub fn parse_watch_start(text: Option<&str>) -> Result<LogBound> {
        match text {
            None | Some("now") => Ok(LogBound::Open),
            Some("") => Err(Error::invalid(
                "the cursor of this watch is empty; pass \"start\" to begin with the first record, or \"now\" to begin with the \
                 next commit",
            )),
            Some(text) => LogBound::parse(text),
        }
    }

    /// Returns the moment of a query that is given as a time (RFC 3339) or another position, or as a sequence number.
    /// Without both, returns [`LogBound::Open`], the present. Errors: `invalid_argument` if both are given, or if the
    /// position is invalid.
    pub fn moment(as_of: Option<&str>, as_of_seq: Option<u64>) -> Result<LogBound> {
        match (as_of, as_of_seq) {
            (None, None) => Ok(LogBound::Open),
            (None, Some(seq)) => Ok(seq.into()),
            (Some(position), None) => LogBound::parse(position).map_err(|_| {
                Error::invalid(format!(
                    "as_of {position:?} is not a time such as 2026-01-31T12:00:00Z, nor another position in the log"
                ))
            }),
            (Some(_), Some(_)) => {
                Err(Error::invalid("as_of and as_of_seq are both given; use only one of them"))
            }
        }
    }
}

impl From<LogPosition> for LogBound {
    fn from(position: LogPosition) -> Self {
        LogBound::Place(position)
    }
}

impl From<u64> for LogBound {
    fn from(seq: u64) -> Self {
        LogBound::Place(LogPosition::Seq(seq))
    }
}

impl From<Timestamp> for LogBound {
    fn from(time: Timestamp) -> Self {
        LogBound::Place(LogPosition::Time(time))
    }
}

impl From<Option<LogPosition>> for LogBound {
    fn from(position: Option<LogPosition>) -> Self {
        position.map_or(LogBound::Open, LogBound::Place)
    }
}

impl From<&Record> for LogBound {
    fn from(record: &Record) -> Self {
        LogBound::Record { seq: record.seq, time: record.timestamp }
    }
}

impl std::fmt::Display for LogBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            LogBound::Open => Ok(()),
            LogBound::Place(position) => position.fmt(f),
            LogBound::Record { seq, time } => write!(f, "{seq}@{time}"),
            LogBound::Event(feed_position) => f.write_str(&feed_position.encode()),
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::collection::CollectionId;

    #[test]
    fn a_position_is_a_number_or_a_time() {
        assert_eq!(LogPosition::parse("17").unwrap(), LogPosition::Seq(17));
        let time = LogPosition::parse("2026-01-31T12:00:00Z").unwrap();
        assert_eq!(time.to_string(), "2026-01-31T12:00:00.000000Z");
        assert_eq!(
            LogPosition::parse("yesterday").unwrap_err().code().as_str(),
            "invalid_argument"
        );
    }

    #[test]
    fn a_moment_is_a_position_and_not_two() {
        let time = "2026-03-03T12:00:00+01:00";
        let moment = LogBound::moment(Some(time), None).unwrap();
        assert_eq!(moment, LogBound::from(Timestamp::parse(time).unwrap()));
        assert_eq!(LogBound::moment(None, Some(17)).unwrap(), LogBound::from(17_u64));
        assert_eq!(LogBound::moment(None, None).unwrap(), LogBound::Open);
        for (time, seq) in [("2026-03-03", None), (time, Some(17))] {
            let error = LogBound::moment(Some(time), seq).unwrap_err();
            assert!(error.detail().starts_with("as_of"), "{error}");
        }
    }

    #[test]
    fn every_form_of_a_position_round_trips() {
        let time = Timestamp::from_micros(1_769_860_800_000_007);
        for bound in [
            LogBound::Place(LogPosition::Seq(17)),
            LogBound::Place(LogPosition::Time(time)),
            LogBound::Record { seq: 17, time },
            LogBound::Event(FeedPosition {
                time_us: time.micros(),
                id: CollectionId([7; 16]),
                seq: 17,
            }),
        ] {
            assert_eq!(LogBound::parse(&bound.to_string()).unwrap(), bound);
        }
        for text in ["", "yesterday", "17@", "@17", "17@yesterday", "-1@2026-01-31T12:00:00Z"] {
            let error = LogBound::parse(text).unwrap_err();
            assert!(error.detail().contains(&format!("invalid cursor {text:?}")), "{error}");
        }
    }
}
