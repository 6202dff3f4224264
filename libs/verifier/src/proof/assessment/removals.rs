//! The summary of the documents that a log no longer has: how many were erased, expired or purged, when and by whom. `verify`, the
//! monitor and the console show it.

use std::fmt;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::document::{Document, Timestamp, Value};
use crate::proof::{Erasure, LeafKind};

/// The number of the newest entries of one kind that keep their actor and reason. Each request for an erasure can have another reason.
pub const ENTRIES_MAX: usize = 20;
const DAY_US: i64 = 86_400_000_000;

/// How documents were removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum RemovalKind {
    /// On request.
    Erased,
    /// Because of their age, as the leaf states.
    Expired,
    /// With their collection.
    Purged,
}

/// The removals of one kind with the same actor and reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Removal {
    /// How the documents were removed.
    pub kind: RemovalKind,
    /// The number of records.
    pub records: u64,
    /// The commit time of the first removal, in RFC 3339.
    pub first_time: String,
    /// The commit time of the last one.
    pub last_time: String,
    /// The authenticated user. Null without authentication, for the database itself, and in a remainder.
    pub actor: Option<String>,
    /// The stated reason. Null for a purge, and in a remainder.
    pub reason: Option<String>,
    /// Whether this entry adds up further actors and reasons, because the list is full.
    pub is_remainder: bool,
}

/// The removals of one log, in the order of their first leaves. The list has a bounded length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Removals(pub Vec<Removal>);

impl Removals {
    /// Adds the next erasure leaf of the log, with its time and its actor. An operator can write any reason, so it counts as an expiry
    /// only if its youngest record had the stated age, and if that was the setting `retain_max_days` of the log. `None` means that the caller
    /// cannot see the settings. `record_time_us_at` returns the time of the record at a position.
    pub fn add_erasure(
        &mut self,
        erasure: &Erasure,
        (time_us, actor): (i64, Option<&str>),
        retain_max_days: Option<u64>,
        record_time_us_at: impl FnOnce(u64) -> Option<i64>,
    ) {
        let days =
            days_in_expiry_reason(&erasure.reason).filter(|days| actor.is_none() && *days > 0);
        let is_expiry =
            days.filter(|days| retain_max_days.is_none_or(|it| it == *days)).is_some_and(|days| {
                let youngest_us = erasure.positions.last().and_then(record_time_us_at);
                let age_days = youngest_us.map(|it| time_us.saturating_sub(it) / DAY_US);
                age_days.is_some_and(|age| u64::try_from(age).is_ok_and(|age| age >= days))
            });
        let kind = if is_expiry { RemovalKind::Expired } else { RemovalKind::Erased };
        self.add(kind, erasure.records, time_us, actor, Some(&erasure.reason));
    }

    /// Adds the purge of a collection that still had the documents of `records` records.
    pub fn add_purge(&mut self, records: u64, time_us: i64, actor: Option<&str>) {
        self.add(RemovalKind::Purged, records, time_us, actor, None);
    }

    /// The number of records of all kinds.
    pub fn records(&self) -> u64 {
        self.0.iter().fold(0, |sum, it| sum.saturating_add(it.records))
    }

    fn add(
        &mut self,
        kind: RemovalKind,
        records: u64,
        time_us: i64,
        actor: Option<&str>,
        reason: Option<&str>,
    ) {
        let time = Timestamp::from_micros(time_us).to_string();
        let is_detailed_entry = |it: &Removal| it.kind == kind && !it.is_remainder;
        let is_same = |it: &&mut Removal| {
            is_detailed_entry(it) && (it.actor.as_deref(), it.reason.as_deref()) == (actor, reason)
        };
        if let Some(existing) = self.0.iter_mut().find(is_same) {
            existing.records = existing.records.saturating_add(records);
            existing.last_time = time;
            return;
        }
        let is_full = self.0.iter().filter(|it| is_detailed_entry(it)).count() >= ENTRIES_MAX;
        if let Some(index) = self.0.iter().position(is_detailed_entry).filter(|_| is_full) {
            let oldest = self.0.remove(index);
            match self.0.iter_mut().find(|it| it.kind == kind && it.is_remainder) {
                Some(remainder) => {
                    remainder.records = remainder.records.saturating_add(oldest.records);
                    remainder.last_time =
                        oldest.last_time.max(std::mem::take(&mut remainder.last_time));
                }
                None => {
                    let remainder =
                        Removal { actor: None, reason: None, is_remainder: true, ..oldest };
                    self.0.insert(index, remainder);
                }
            }
        }
        let actor = actor.map(str::to_owned);
        let reason = reason.map(str::to_owned);
        let first_time = time.clone();
        let last_time = time;
        let is_remainder = false;
        self.0.push(Removal { kind, records, first_time, last_time, actor, reason, is_remainder });
    }
}

/// The `retain_max_days` that a leaf sets, with 0 for none. `None` if the leaf does not have the settings of its collection.
pub fn max_days_of(kind: LeafKind, body: &Bytes) -> Option<u64> {
    let decode_body =
        || Document::from_canonical(body.clone()).and_then(|it| it.try_to_object()).ok();
    let settings = match kind {
        LeafKind::Genesis => decode_body()?.get("settings")?.as_object()?.clone(),
        // Schemas, indexes and statements have the same kind, but not this field.
        LeafKind::Settings => decode_body().filter(|it| it.get("block_records").is_some())?,
        _ => return None,
    };
    Some(settings.get("retain_max_days").and_then(Value::as_i64).unwrap_or(0).unsigned_abs())
}

/// The reason to store for an erasure on request, without outer spaces. It gets a mark if it would look like an [`expiry_reason`].
pub fn requested_erasure_reason(reason: &str) -> String {
    let reason = reason.trim();
    let suffix = if days_in_expiry_reason(reason).is_some() { " (on request)" } else { "" };
    format!("{reason}{suffix}")
}

/// The reason in the erasure leaves of an expiry. It is a part of the format, because these leaves have no other mark.
pub fn expiry_reason(days: u64) -> String {
    format!("older than {days} days")
}

/// The age that an [`expiry_reason`] states. `None` for other reasons.
pub fn days_in_expiry_reason(reason: &str) -> Option<u64> {
    reason.strip_prefix("older than ")?.strip_suffix(" days")?.parse().ok()
}

impl fmt::Display for Removal {
    /// Writes a phrase such as `2 records erased at 2026-03-01T10:00:00Z by "ada", reason "request 17"`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.kind {
            RemovalKind::Erased => "erased",
            RemovalKind::Expired => "expired",
            RemovalKind::Purged => "purged",
        };
        let noun = if self.records == 1 { "record" } else { "records" };
        write!(f, "{} {noun} {verb}", self.records)?;
        match self.first_time == self.last_time {
            true => write!(f, " at {}", self.first_time)?,
            false => write!(f, " from {} to {}", self.first_time, self.last_time)?,
        }
        match &self.actor {
            Some(actor) => write!(f, " by {actor:?}")?,
            None if self.is_remainder => write!(f, " by other users or for other reasons")?,
            None if self.kind == RemovalKind::Expired => {}
            None => write!(f, " without an authenticated user")?,
        }
        self.reason.iter().try_for_each(|reason| write!(f, ", reason {reason:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_counts_every_record_in_a_bounded_list() {
        let mut removals = Removals::default();
        let erasure_without_positions =
            |reason: String| Erasure { records: 2, reason, ..Erasure::default() };
        let old_record_time = |_| Some(-30 * DAY_US);
        let erasure_for = |reason: String| Erasure {
            positions: [1].into_iter().collect(),
            ..erasure_without_positions(reason)
        };
        for number in 0..100 {
            removals.add_erasure(
                &erasure_for(expiry_reason(30)),
                (number, None),
                Some(30),
                old_record_time,
            );
            removals.add_erasure(
                &erasure_for(format!("request {number}")),
                (number, Some("ada")),
                None,
                old_record_time,
            );
        }
        removals.add_erasure(
            &erasure_for(expiry_reason(30)),
            (100, Some("ada")),
            Some(30),
            old_record_time,
        );
        assert_eq!((removals.records(), removals.0.len()), (402, ENTRIES_MAX + 2));
        assert_eq!((removals.0[0].kind, removals.0[0].records), (RemovalKind::Expired, 200));
        assert_eq!((removals.0[1].is_remainder, removals.0[1].records), (true, 162));
        assert!(removals.0[ENTRIES_MAX].to_string().ends_with(r#" by "ada", reason "request 99""#));
    }
}
