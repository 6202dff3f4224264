//! Judges the drop of a collection. A server does not send a dropped log, so only the monitor's state and
//! its *copy*, the backup that the monitor keeps (`mirror`), have its records.

use super::audit_state::{CollectionAuditState, DeferredRemoval};
use super::{
    AdminLeaf, AuditInputs, MIN_AGE_TOLERANCE_US, RetentionEvent, RetentionEventKind, add_days,
    format_time_and_actor, removal_summary, too_young_message,
};
use crate::backup::mirror::MirroredLogReader;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::error::Result;

/// Takes over the erased records that the copy keeps of a dropped log which the monitor has never judged, because its
/// memory was lost. They stay for the minimum age, and until the owner has acknowledged the alarm.
pub fn adopt_retained_records(
    audit_state: &mut CollectionAuditState,
    id: CollectionId,
    inputs: &AuditInputs<'_>,
) -> Result<Option<RetentionEvent>> {
    let is_unknown = audit_state.next_seq == 0
        && !audit_state.is_dropped
        && audit_state.deferred_removals.is_empty();
    let Some(mirror) = inputs.mirror.filter(|_| is_unknown) else {
        return Ok(None);
    };
    let retained = mirror.retained_records(id)?;
    let log = mirror.copied_log(id);
    let Some((first, last)) = retained.first().zip(retained.last()) else { return Ok(None) };
    let leaf_time_us = |seq| log.leaf(seq).map(|leaf| leaf.map_or(0, |it| it.time_us));
    audit_state.deferred_removals.push(DeferredRemoval {
        seq: Some(first),
        positions: retained.runs().to_vec(),
        time_us: leaf_time_us(first)?,
        seen_us: inputs.now_us,
        keep_until_us: add_days(leaf_time_us(last)?, audit_state.rules.min_days),
        holds: Vec::new(),
        has_alarm: true,
    });
    let text = format!(
        "the copy keeps {} erased records of this dropped collection, and the monitor has lost the reason; after --acknowledge, it \
         keeps them only for the minimum age",
        retained.count()
    );
    let id = format!("retained {id} {}", inputs.now_us);
    Ok(Some(RetentionEvent::new(RetentionEventKind::Violation, id, text)))
}

/// Judges the record `leaf` of a system collection, which describes a dropped collection. A restore can repeat such a
/// record.
pub fn audit_drop(
    audit_state: &mut CollectionAuditState,
    leaf: &AdminLeaf,
    descriptor: &CollectionDescriptor,
    inputs: &AuditInputs<'_>,
) -> Result<Vec<RetentionEvent>> {
    let mut events = Vec::new();
    let log = inputs.mirror.map(|mirror| mirror.copied_log(descriptor.id));
    let leaf_count = descriptor.tombstone.as_ref().map_or(0, |it| it.size);
    let copied_record_count = log.as_ref().map_or(0, MirroredLogReader::record_count);
    let describe = |verb: &str| match inputs.mirror {
        Some(_) => format!(
            "the collection was {verb} {}, with {leaf_count} entries; the monitor has copied {copied_record_count} records",
            format_time_and_actor(leaf)
        ),
        None => format!("the collection was {verb} {}", format_time_and_actor(leaf)),
    };
    if !std::mem::replace(&mut audit_state.is_dropped, true) {
        // The monitor cannot read the end of the log. It can have raised the minimum after an erasure, and released
        // holds.
        let min_days = audit_state.rules.min_days;
        let newest_us = match &log {
            _ if min_days == 0 => None,
            Some(log) => log.newest_record_us()?,
            None => {
                Some(audit_state.newest_us).filter(|it| *it > 0 && !audit_state.is_newest_erased)
            }
        };
        let keep_until_us = newest_us.map_or(0, |it| add_days(it, min_days));
        let write_time_bound = audit_state.write_time_bounds.last().filter(|_| newest_us.is_some());
        let observed_until_us = write_time_bound.map_or(0, |(_, it)| add_days(*it, min_days));
        let holds: Vec<_> = descriptor.holds.iter().map(|hold| hold.name.clone()).collect();
        let violation = match holds.first() {
            Some(hold) => Some(format!("it has the legal hold {hold:?}")),
            None => (keep_until_us > inputs.now_us + MIN_AGE_TOLERANCE_US)
                .then(|| too_young_message(min_days, keep_until_us)),
        };
        let keep_until_us = keep_until_us.max(observed_until_us);
        let is_early = observed_until_us > inputs.now_us + MIN_AGE_TOLERANCE_US;
        let time_us = leaf.time_us;
        let seen_us = inputs.now_us;
        let has_alarm = violation.is_some() || is_early;
        audit_state.deferred_removals.push(DeferredRemoval {
            time_us,
            seen_us,
            keep_until_us,
            holds,
            has_alarm,
            ..DeferredRemoval::default()
        });
        events.push(removal_summary(describe("dropped")));
        events.push(RetentionEvent::of_drop_leaf(descriptor, leaf));
        if violation.is_none() && is_early {
            let text = format!(
                "the drop {} is suspicious: its records are younger than their commit times; {}",
                format_time_and_actor(leaf),
                too_young_message(min_days, observed_until_us)
            );
            let kind = RetentionEventKind::SuspiciousRemoval;
            events.push(RetentionEvent::at_leaf(kind, "suspicious drop", leaf, text));
        }
        events.extend(violation.map(|violation| {
            let text =
                format!("the drop {} breaks a rule: {violation}", format_time_and_actor(leaf));
            RetentionEvent::at_leaf(RetentionEventKind::Violation, "forbidden drop", leaf, text)
        }));
    }
    if descriptor.status == CollectionStatus::Purged
        && !std::mem::replace(&mut audit_state.is_purged, true)
    {
        events.push(removal_summary(describe("purged")));
        events.push(RetentionEvent::of_drop_leaf(descriptor, leaf));
    }
    Ok(events)
}
