//! Changes of rules that cannot be undone, or that hide protected records. Each is refused with its count until the
//! caller confirms it.

use crate::collection::{Descriptor, Settings};
use crate::error::{Code, Error, Result};
use crate::limits::{RETAIN_MIN_DAYS_MAX, RETAIN_MIN_UNCONFIRMED_DAYS_MAX};
use crate::query::{FieldPath, Filter};
use crate::shard::Shard;
use crate::shard::erasure::postponed::count_due;
use crate::shard::erasure::retention::Retention;
use crate::shard::state::View;

/// Checks a minimum age that is raised from `current_days`. Stored settings are not checked, because earlier programs
/// had no limit.
pub(super) fn check_minimum(before_days: u64, next: &Settings, is_confirmed: bool) -> Result<()> {
    let days = next.retain_min_days;
    if days > before_days && days > RETAIN_MIN_DAYS_MAX {
        return Err(Error::invalid(format!(
            "retain_min_days is {days}, the limit is {RETAIN_MIN_DAYS_MAX}; to keep records without an end, set a legal hold"
        )));
    }
    if days > before_days && days > RETAIN_MIN_UNCONFIRMED_DAYS_MAX && !is_confirmed {
        return Err(unconfirmed(&format!(
            "nobody could erase a record or drop the collection for {days} days, and this cannot be lowered again"
        )));
    }
    Ok(())
}

/// Fails if the descriptor `proposed` lets records of `view` expire at once, or hides records under a legal hold.
pub(crate) fn check_harmless(view: &View, next: &Descriptor, shard: &Shard) -> Result<()> {
    let before = &*view.descriptor;
    let name = &next.name;
    let now_us = latest_time_us(shard);
    let changed = View { descriptor: next.clone().into(), ..view.clone() };
    let due = |view: &View| Retention::agreed(view, shard, now_us)?.due(0).map(|it| it.records);
    let days = next.settings.retain_max_days;
    let records = if before.settings.is_shortened_by(days) {
        due(&changed)?
    } else if next.holds.len() < before.holds.len() {
        due(&changed)?.saturating_sub(due(view)?)
    } else {
        0
    };
    if records > 0 {
        return Err(unconfirmed(&format!(
            "this would erase {records} records of collection {name:?} for ever, because they are older than {days} days"
        )));
    }
    if next.holds.len() < before.holds.len() {
        let postponed = |view: &View| count_due(view, shard, now_us);
        let records = postponed(&changed)?.saturating_sub(postponed(view)?);
        if records > 0 {
            return Err(unconfirmed(&format!(
                "this would erase {records} records of collection {name:?} for ever, because the hold has postponed their erasure"
            )));
        }
    }
    check_event_time(before, &next.settings)?;
    match newly_hidden(view, &next.settings, shard, now_us)? {
        0 => Ok(()),
        records => Err(unconfirmed(&format!(
            "this ended_field would hide {records} records of collection {name:?} that are under a legal hold from scans, \
             queries and counts"
        ))),
    }
}

/// Fails if the settings `proposed` change how the filter of a legal hold reads times. It could protect fewer records
/// then.
fn check_event_time(before: &Descriptor, next: &Settings) -> Result<()> {
    let (old, new) = (before.settings.event_time()?, next.event_time()?);
    for hold in before.holds.iter().filter(|_| old != new) {
        let Some(filter) = hold.filter.as_ref().map(Filter::parse).transpose()? else { continue };
        if filter.clone().with_event_time(old.as_ref()) != filter.with_event_time(new.as_ref()) {
            return Err(unconfirmed(&format!(
                "the legal hold {:?} would read its times in another way, and could protect fewer records",
                hold.name
            )));
        }
    }
    Ok(())
}

/// The number of held records that count as soft-deleted with the settings `proposed`, and not with the current ones.
fn newly_hidden(view: &View, next: &Settings, shard: &Shard, now_us: i64) -> Result<u64> {
    let before = &view.descriptor.settings.ended_field;
    let Some(field) = next.ended_field.as_ref().filter(|_| next.ended_field != *before) else {
        return Ok(0);
    };
    let mut hidden = Filter::exists(&FieldPath::parse(field)?, true);
    if let Some(before) = before {
        hidden = hidden.and(Filter::exists(&FieldPath::parse(before)?, false));
    }
    Retention::agreed(view, shard, now_us)?.count_held(&hidden)
}

fn unconfirmed(effect: &str) -> Error {
    let detail = format!(
        "{effect}; nothing was changed. To confirm it, repeat the command with --yes, or the call with `confirm` set to true"
    );
    Error::new(Code::PreconditionFailed, detail)
}

/// The latest time that may turn out to be right. A count of expired records must not be too low.
fn latest_time_us(shard: &Shard) -> i64 {
    shard.env.times.now_us().max(shard.env.host.clock.wall_us())
}
