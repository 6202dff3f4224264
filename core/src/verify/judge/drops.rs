//! Judges the drop of a collection. A server does not send a dropped log, so only the monitor's state and its copy
//! have its records.

use super::rules::{Waiting, Watch};
use super::{Act, Event, MINIMUM_ERROR_US, Sources, after, too_young, when};
use crate::backup::mirror::CopiedLog;
use crate::collection::{CollectionId, Descriptor, Status};
use crate::error::Result;

/// Takes over the erased records that the copy keeps of a dropped log which the monitor has never judged, because its
/// memory was lost. They stay for the minimum age, and until the owner has acknowledged the alarm.
pub fn adopt_kept(
    watch: &mut Watch,
    id: CollectionId,
    from: &Sources<'_>,
) -> Result<Option<Event>> {
    let is_unknown = watch.next_seq == 0 && !watch.is_dropped && watch.waiting.is_empty();
    let Some(copy) = from.copy.filter(|_| is_unknown) else {
        return Ok(None);
    };
    let kept = copy.kept_records(id)?;
    let log = copy.log(id);
    let Some((first, last)) = kept.first().zip(kept.last()) else { return Ok(None) };
    let time_of = |seq| log.leaf(seq).map(|leaf| leaf.map_or(0, |it| it.time_us));
    watch.waiting.push(Waiting {
        seq: Some(first),
        positions: kept.runs().to_vec(),
        time_us: time_of(first)?,
        seen_us: from.now_us,
        until_us: after(time_of(last)?, watch.rules.min_days),
        holds: Vec::new(),
        has_alarm: true,
    });
    Ok(Some(Event::Broken(format!(
        "the copy keeps {} erased records of this dropped collection, and the monitor has lost the reason; after --acknowledge, it \
         keeps them only for the minimum age",
        kept.count()
    ))))
}

/// Judges the record `leaf` of a system collection, which describes a dropped collection. A restore can repeat such a
/// record.
pub fn judge_drop(
    watch: &mut Watch,
    leaf: &Act,
    descriptor: &Descriptor,
    from: &Sources<'_>,
) -> Result<Vec<Event>> {
    let mut events = Vec::new();
    let log = from.copy.map(|copy| copy.log(descriptor.id));
    let leaves = descriptor.tombstone.as_ref().map_or(0, |it| it.size);
    let copied = log.as_ref().map_or(0, CopiedLog::records);
    let what = |verb: &str| match from.copy {
        Some(_) => format!(
            "the collection was {verb} {}, with {leaves} entries; the monitor has copied {copied} records",
            when(leaf)
        ),
        None => format!("the collection was {verb} {}", when(leaf)),
    };
    if !std::mem::replace(&mut watch.is_dropped, true) {
        // The monitor cannot read the end of the log. It can have raised the minimum after an erasure, and released
        // holds.
        let days = watch.rules.min_days;
        let newest = log.as_ref().filter(|_| days > 0).map(CopiedLog::newest_record_us);
        let newest_us = newest.transpose()?.flatten();
        let until_us = newest_us.map_or(0, |it| after(it, days));
        let written = watch.written_after.last().filter(|_| newest_us.is_some());
        let seen_end_us = written.map_or(0, |(_, it)| after(*it, days));
        let holds: Vec<_> = descriptor.holds.iter().map(|hold| hold.name.clone()).collect();
        let rule = match holds.first() {
            Some(hold) => Some(format!("it has the legal hold {hold:?}")),
            None => (until_us > from.now_us + MINIMUM_ERROR_US).then(|| too_young(days, until_us)),
        };
        let until_us = until_us.max(seen_end_us);
        let is_early = seen_end_us > from.now_us + MINIMUM_ERROR_US;
        let time_us = leaf.time_us;
        let seen_us = from.now_us;
        let has_alarm = rule.is_some() || is_early;
        watch.waiting.push(Waiting {
            time_us,
            seen_us,
            until_us,
            holds,
            has_alarm,
            ..Waiting::default()
        });
        events.push(Event::Happened(what("dropped")));
        if rule.is_none() && is_early {
            let text = format!(
                "the drop {} is suspicious: its records are younger than their commit times; {}",
                when(leaf),
                too_young(days, seen_end_us)
            );
            events.push(Event::Unchecked("erasures", text));
        }
        events.extend(
            rule.map(|rule| {
                Event::Broken(format!("the drop {} breaks a rule: {rule}", when(leaf)))
            }),
        );
    }
    if descriptor.status == Status::Purged && !std::mem::replace(&mut watch.is_purged, true) {
        events.push(Event::Happened(what("purged")));
    }
    Ok(events)
}
