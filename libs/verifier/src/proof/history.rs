//! A name has one history. A restore, or a new collection with the name of a dropped one, begins another log. Its
//! origin is that of the first log, with `~` and a higher number. A restored log has the same leaves up to the
//! restored state. So an ordinary consistency proof shows whether a later log contains a checkpoint of an earlier one.
//!
//! A later log that does not contain it is a second history. Only the owner of the verifier keys can accept that, with
//! a line in their file ([`Acceptance`]).

use std::fmt;

use super::checkpoint::{Checkpoint, CheckpointRelation, ConsistencyProof, compare};
use super::text_encoding::parse_decimal;
use crate::error::{Error, Reason, Result};

/// The name of a collection that stands for all collections of a database, in an [`Acceptance`].
const EVERY_COLLECTION: &str = "*";

/// The two parts of an origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogName<'a> {
    /// The origin without the number. All logs with this name are one history.
    pub name: &'a str,
    /// The log generation. The origin of the first log has none, which means 1.
    pub number: u64,
}

impl<'a> LogName<'a> {
    /// Splits an origin. Only a number of at least 2 without leading zeros counts, so that each log has one spelling.
    ///
    /// ```
    /// # use blockdb_verifier as blockdb;
    /// use blockdb::proof::LogName;
    ///
    /// assert_eq!(LogName::of("a/db/orders~7"), LogName { name: "a/db/orders", number: 7 });
    /// assert_eq!(LogName::of("a/db/orders").number, 1);
    /// ```
    pub fn of(origin: &'a str) -> Self {
        let numbered = origin.rsplit_once('~').and_then(|(name, number)| {
            let number = parse_decimal(number, "the number of a log").ok()?;
            (number > 1).then_some(LogName { name, number })
        });
        numbered.unwrap_or(LogName { name: origin, number: 1 })
    }

    /// The name of the collection, which is the last part of the name.
    pub fn collection(&self) -> &'a str {
        self.name.rsplit('/').next().unwrap_or(self.name)
    }

    /// The name without the collection. It ends with a slash.
    pub fn database(&self) -> &'a str {
        &self.name[..self.name.len() - self.collection().len()]
    }
}

impl fmt::Display for LogName<'_> {
    /// Writes the origin.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            1 => f.write_str(self.name),
            number => write!(f, "{}~{number}", self.name),
        }
    }
}

/// A line `accept ORIGIN` of a file of verifier keys: this log need not continue the earlier ones of its name, and
/// these have ended. With `instead of ORIGIN` at its end, it also replaces that later log, which is refused from then
/// on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acceptance {
    origin: String,
    abandoned_origin: Option<String>,
}

impl Acceptance {
    /// Accepts the log `origin`. The collection `*` stands for all collections.
    pub fn of(origin: &str) -> Self {
        Acceptance { origin: origin.to_owned(), abandoned_origin: None }
    }

    /// Parses the words after `accept`.
    pub(super) fn parse(words: &[&str]) -> Result<Self> {
        let (origin, instead_of) = match *words {
            [origin] => (origin, None),
            [origin, "instead", "of", later] => (origin, Some(later)),
            _ => {
                let forms = "write `accept ORIGIN`, or `accept ORIGIN instead of ORIGIN`";
                return Err(Error::invalid(format!("invalid words after `accept`; {forms}")));
            }
        };
        let log = LogName::of(origin);
        let problem = match instead_of.map(LogName::of) {
            _ if log.database().is_empty() || log.collection().contains('~') => {
                "use the whole origin, as in the first line of a checkpoint"
            }
            None if log.number == 1 => {
                "this is the first log of its name; use the origin of the new log, which ends with `~` and a number"
            }
            Some(later) if later.name != log.name || later.number <= log.number => {
                "the origin after `instead of` must have the same name and a higher number"
            }
            _ => {
                let instead_of = instead_of.map(str::to_owned);
                return Ok(Acceptance { origin: origin.to_owned(), abandoned_origin: instead_of });
            }
        };
        Err(Error::invalid(format!("cannot accept {origin:?}: {problem}")))
    }

    /// Whether the logs `log` and `other` of one name need not agree.
    pub(super) fn separates_histories(&self, log: LogName<'_>, other: LogName<'_>) -> bool {
        let (low, high) = (log.number.min(other.number), log.number.max(other.number));
        let accepted_number = LogName::of(&self.origin).number;
        let is_between = self.applies_to(log) && low < accepted_number && accepted_number <= high;
        is_between || self.abandons(log) || self.abandons(other)
    }

    /// The accepted log with the name of `log`, if it is a later one.
    pub(super) fn successor<'a>(&self, log: LogName<'a>) -> Option<LogName<'a>> {
        let number = LogName::of(&self.origin).number;
        (self.applies_to(log) && number > log.number).then_some(LogName { number, ..log })
    }

    /// Whether `log` was abandoned in favour of an earlier one.
    pub(super) fn abandons(&self, log: LogName<'_>) -> bool {
        let later = self.abandoned_origin.as_deref().map(LogName::of);
        later.is_some_and(|later| later.number == log.number && self.applies_to(log))
    }

    fn applies_to(&self, log: LogName<'_>) -> bool {
        let accepted = LogName::of(&self.origin);
        let is_wildcard =
            accepted.collection() == EVERY_COLLECTION && accepted.database() == log.database();
        is_wildcard || accepted.name == log.name
    }
}

impl fmt::Display for Acceptance {
    /// Writes the line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "accept {}", self.origin)?;
        self.abandoned_origin.iter().try_for_each(|later| write!(f, " instead of {later}"))
    }
}

/// The earlier and the later of two checkpoints of different logs with one name. `None` for all other pairs.
pub fn order_by_log_generation<'c>(
    one: &'c Checkpoint,
    other: &'c Checkpoint,
) -> Option<(&'c Checkpoint, &'c Checkpoint)> {
    let first = LogName::of(&one.origin);
    let second = LogName::of(&other.origin);
    let ordered = if first.number < second.number { (one, other) } else { (other, one) };
    (first.name == second.name && first.number != second.number).then_some(ordered)
}

/// Whether [`compare_in_history`] needs a consistency proof to decide about these checkpoints.
pub fn needs_proof(held: &Checkpoint, presented: &Checkpoint) -> bool {
    let has_shrunk = order_by_log_generation(held, presented)
        .is_some_and(|(earlier, later)| earlier.size > later.size);
    held.size != presented.size && held.size.min(presented.size) > 0 && !has_shrunk
}

/// [`compare`], also for checkpoints of two logs with one name, and for empty logs. The later log must contain the
/// checkpoint of the earlier one.
pub fn compare_in_history(
    held: &Checkpoint,
    presented: &Checkpoint,
    proof: Option<&ConsistencyProof>,
) -> Result<CheckpointRelation> {
    let ordered = order_by_log_generation(held, presented);
    if let Some((earlier, later)) = ordered.filter(|(earlier, later)| earlier.size > later.size) {
        return Err(forked_history_error(earlier, &later.origin));
    }
    // Every log extends the empty log, and there are no proofs for size 0.
    let is_one_history = ordered.is_some() || held.origin == presented.origin;
    if is_one_history && (held.size == 0) != (presented.size == 0) {
        return Ok(if presented.size == 0 {
            CheckpointRelation::Behind
        } else {
            CheckpointRelation::Ahead
        });
    }
    let Some((earlier, later)) = ordered else { return compare(held, presented, proof) };
    let held_with_presented_origin =
        Checkpoint { origin: presented.origin.clone(), ..held.clone() };
    // A missing proof is not evidence.
    let is_decided =
        proof.map_or(held.size == presented.size, |proof| proof.held_size == held.size);
    compare(&held_with_presented_origin, presented, proof).map_err(|error| {
        if is_decided { forked_history_error(earlier, &later.origin) } else { error }
    })
}

/// The error for the log `later`, which does not contain the checkpoint `earlier` of its predecessor.
pub fn forked_history_error(earlier: &Checkpoint, later: &str) -> Error {
    let size = earlier.size;
    let origin = &earlier.origin;
    let acceptance = Acceptance::of(later);
    Error::because(
        Reason::OtherHistory,
        format!(
            "the log {later} replaces {origin}, but does not contain its {size} signed entries: a restore has lost records, or \
             the collection was dropped and created again; if the operator has explained this, add the line `{acceptance}` to the \
             file with the verifier keys"
        ),
    )
}

/// The error for the log `origin`, which is shown as the current one although `later` has replaced it.
pub fn replaced_log_error(origin: &str, later: &str) -> Error {
    let acceptance =
        Acceptance { origin: origin.to_owned(), abandoned_origin: Some(later.to_owned()) };
    Error::because(
        Reason::OtherHistory,
        format!(
            "{origin} has been replaced by {later}, so this is an older copy; if the later log was a trial, or the operator \
             has given it up, add the line `{acceptance}` to the file with the verifier keys"
        ),
    )
}

/// The error for the log `origin`, which a line of the verifier keys has given up.
pub fn given_up_log_error(origin: &str) -> Error {
    let detail = format!("the log {origin} was given up: a line `accept … instead of` names it");
    Error::because(Reason::OtherHistory, detail)
}
