//! Changes of rules that cannot be undone, or that hide protected records. Each is refused with its count until the
//! caller confirms it.

use crate::collection::{CollectionDescriptor, CollectionSettings};
use crate::error::{Code, Error, Result};
use crate::limits::{RETAIN_MIN_DAYS_MAX, RETAIN_MIN_UNCONFIRMED_DAYS_MAX};
use crate::query::{FieldPath, Filter};
use crate::shard::Shard;
use crate::shard::erasure::postponed::count_unprotected_postponed_records;
use crate::shard::erasure::retention::RetentionChecker;
use crate::shard::state::CollectionView;

/// Checks a minimum age that is raised from `current_days`. Stored settings are not checked, because earlier programs
/// had no limit.
pub(super) fn check_min_retention(
    current_days: u64,
    proposed: &CollectionSettings,
    is_confirmed: bool,
) -> Result<()> {
    let days = proposed.retain_min_days;
    if days > current_days && days > RETAIN_MIN_DAYS_MAX {
        return Err(Error::invalid(format!(
            "retain_min_days is {days}, the limit is {RETAIN_MIN_DAYS_MAX}; to keep records without an end, set a legal hold"
        )));
    }
    if days > current_days && days > RETAIN_MIN_UNCONFIRMED_DAYS_MAX && !is_confirmed {
        return Err(unconfirmed_error(&format!(
            "nobody could erase a record or drop the collection for {days} days, and this cannot be lowered again"
        )));
    }
    Ok(())
}

/// Fails if the descriptor `proposed` lets records of `view` expire at once, or hides records under a legal hold.
pub(crate) fn check_not_destructive(
    view: &CollectionView,
    proposed: &CollectionDescriptor,
    shard: &Shard,
) -> Result<()> {
    let current = &*view.descriptor;
    let name = &proposed.name;
    let now_us = latest_possible_time_us(shard);
    let proposed_view = CollectionView { descriptor: proposed.clone().into(), ..view.clone() };
    let count_expired = |view: &CollectionView| {
        RetentionChecker::at_time(view, now_us)?.expiry_forecast(0).map(|it| it.record_count)
    };
    let days = proposed.settings.retain_max_days;
    let record_count = if current.settings.is_retention_shortened_by(days) {
        count_expired(&proposed_view)?
    } else if proposed.holds.len() < current.holds.len() {
        count_expired(&proposed_view)?.saturating_sub(count_expired(view)?)
    } else {
        0
    };
    if record_count > 0 {
        return Err(unconfirmed_error(&format!(
            "this would erase {record_count} records of collection {name:?} for ever, because they are older than {days} days"
        )));
    }
    if proposed.holds.len() < current.holds.len() {
        let count_postponed =
            |view: &CollectionView| count_unprotected_postponed_records(view, now_us);
        let record_count = count_postponed(&proposed_view)?.saturating_sub(count_postponed(view)?);
        if record_count > 0 {
            return Err(unconfirmed_error(&format!(
                "this would erase {record_count} records of collection {name:?} for ever, because the hold has postponed their erasure"
            )));
        }
    }
    check_event_time(current, &proposed.settings)?;
    match count_newly_hidden(view, &proposed.settings, now_us)? {
        0 => Ok(()),
        record_count => Err(unconfirmed_error(&format!(
            "this ended_field would hide {record_count} records of collection {name:?} that are under a legal hold from scans, \
             queries and counts"
        ))),
    }
}

/// Fails if the settings `proposed` change how the filter of a legal hold reads times. It could protect fewer records
/// then.
fn check_event_time(current: &CollectionDescriptor, proposed: &CollectionSettings) -> Result<()> {
    let (old, new) = (current.settings.event_time()?, proposed.event_time()?);
    for hold in current.holds.iter().filter(|_| old != new) {
        let Some(filter) = hold.filter.as_ref().map(Filter::parse).transpose()? else { continue };
        if filter.clone().for_collection(old.as_ref()) != filter.for_collection(new.as_ref()) {
            return Err(unconfirmed_error(&format!(
                "the legal hold {:?} would read its times in another way, and could protect fewer records",
                hold.name
            )));
        }
    }
    Ok(())
}

/// The number of held records that count as soft-deleted with the settings `proposed`, and not with the current ones.
fn count_newly_hidden(
    view: &CollectionView,
    proposed: &CollectionSettings,
    now_us: i64,
) -> Result<u64> {
    let current = &view.descriptor.settings.ended_field;
    let Some(field) = proposed.ended_field.as_ref().filter(|_| proposed.ended_field != *current)
    else {
        return Ok(0);
    };
    let mut hidden_filter = Filter::soft_deleted(&FieldPath::parse(field)?);
    if let Some(current) = current {
        hidden_filter = hidden_filter.and(Filter::not_soft_deleted(&FieldPath::parse(current)?));
    }
    RetentionChecker::at_time(view, now_us)?.count_held(&hidden_filter)
}

fn unconfirmed_error(effect: &str) -> Error {
    let detail = format!(
        "{effect}; nothing was changed. To confirm it, repeat the command with --yes, or the call with `confirm` set to true"
    );
    Error::new(Code::PreconditionFailed, detail)
}

/// The latest time that may turn out to be right. A count of expired records must not be too low.
fn latest_possible_time_us(shard: &Shard) -> i64 {
    shard.env.commit_clock.now_us().max(shard.env.host.clock.wall_us())
}
