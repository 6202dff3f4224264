//! Judges the drop of a collection. A server does not send a dropped log, so only the monitor's state and its copy
//! have its records.

use super::watch_state::{CollectionWatch, DeferredRemoval};
use super::{
    AdminLeaf, AuditInputs, MIN_AGE_TOLERANCE_US, RetentionEvent, add_days, time_and_actor,
    too_young_message,
};
use crate::backup::mirror::CopiedLog;
use crate::collection::{CollectionId, CollectionStatus, Descriptor};
use crate::error::Result;

/// Takes over the erased records that the copy keeps of a dropped log which the monitor has never judged, because its
/// memory was lost. They stay for the minimum age, and until the owner has acknowledged the alarm.
pub fn adopt_retained_records(
    watch: &mut CollectionWatch,
    id: CollectionId,
    inputs: &AuditInputs<'_>,
) -> Result<Option<RetentionEvent>> {
    let is_unknown = watch.next_seq == 0 && !watch.is_dropped && watch.waiting.is_empty();
    let Some(copy) = inputs.mirror.filter(|_| is_unknown) else {
        return Ok(None);
    };
    let retained = copy.retained_records(id)?;
    let log = copy.log(id);
    let Some((first, last)) = retained.first().zip(retained.last()) else { return Ok(None) };
    let time_of = |seq| log.leaf(seq).map(|leaf| leaf.map_or(0, |it| it.time_us));
    watch.waiting.push(DeferredRemoval {
        seq: Some(first),
        positions: retained.runs().to_vec(),
        time_us: time_of(first)?,
        seen_us: inputs.now_us,
        until_us: add_days(time_of(last)?, watch.rules.min_days),
        holds: Vec::new(),
        has_alarm: true,
    });
    Ok(Some(RetentionEvent::Violation(format!(
        "the copy keeps {} erased records of this dropped collection, and the monitor has lost the reason; after --acknowledge, it \
         keeps them only for the minimum age",
        retained.count()
    ))))
}

/// Judges the record `leaf` of a system collection, which describes a dropped collection. A restore can repeat such a
/// record.
pub fn judge_drop(
    watch: &mut CollectionWatch,
    leaf: &AdminLeaf,
    descriptor: &Descriptor,
    inputs: &AuditInputs<'_>,
) -> Result<Vec<RetentionEvent>> {
    let mut events = Vec::new();
    let log = inputs.mirror.map(|copy| copy.log(descriptor.id));
    let leaves = descriptor.tombstone.as_ref().map_or(0, |it| it.size);
    let copied_records = log.as_ref().map_or(0, CopiedLog::records);
    let describe = |verb: &str| match inputs.mirror {
        Some(_) => format!(
            "the collection was {verb} {}, with {leaves} entries; the monitor has copied {copied_records} records",
            time_and_actor(leaf)
        ),
        None => format!("the collection was {verb} {}", time_and_actor(leaf)),
    };
    if !std::mem::replace(&mut watch.is_dropped, true) {
        // The monitor cannot read the end of the log. It can have raised the minimum after an erasure, and released
        // holds.
        let days = watch.rules.min_days;
        let newest = log.as_ref().filter(|_| days > 0).map(CopiedLog::newest_record_us);
        let newest_us = newest.transpose()?.flatten();
        let until_us = newest_us.map_or(0, |it| add_days(it, days));
        let earliest_write = watch.written_after.last().filter(|_| newest_us.is_some());
        let observed_until_us = earliest_write.map_or(0, |(_, it)| add_days(*it, days));
        let holds: Vec<_> = descriptor.holds.iter().map(|hold| hold.name.clone()).collect();
        let violation = match holds.first() {
            Some(hold) => Some(format!("it has the legal hold {hold:?}")),
            None => (until_us > inputs.now_us + MIN_AGE_TOLERANCE_US)
                .then(|| too_young_message(days, until_us)),
        };
        let until_us = until_us.max(observed_until_us);
        let is_early = observed_until_us > inputs.now_us + MIN_AGE_TOLERANCE_US;
        let time_us = leaf.time_us;
        let seen_us = inputs.now_us;
        let has_alarm = violation.is_some() || is_early;
        watch.waiting.push(DeferredRemoval {
            time_us,
            seen_us,
            until_us,
            holds,
            has_alarm,
            ..DeferredRemoval::default()
        });
        events.push(RetentionEvent::Removal(describe("dropped")));
        if violation.is_none() && is_early {
            let text = format!(
                "the drop {} is suspicious: its records are younger than their commit times; {}",
                time_and_actor(leaf),
                too_young_message(days, observed_until_us)
            );
            events.push(RetentionEvent::Unchecked("erasures", text));
        }
        events.extend(violation.map(|violation| {
            RetentionEvent::Violation(format!(
                "the drop {} breaks a rule: {violation}",
                time_and_actor(leaf)
            ))
        }));
    }
    if descriptor.status == CollectionStatus::Purged
        && !std::mem::replace(&mut watch.is_purged, true)
    {
        events.push(RetentionEvent::Removal(describe("purged")));
    }
    Ok(events)
}
