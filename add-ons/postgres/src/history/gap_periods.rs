//! Keeps the periods of the gaps in each collection itself, so that its proofs can name them. They follow
//! from the events in the journal, the collection with the follower's state.

use std::collections::BTreeSet;

use blockdb::proof::answer::followed::{GAPS_KEY, Gap};
use blockdb::{Code, Collection, Db, Object, OperationList, Result, Timestamp, Value, doc};

use super::revision::encode_revision;
use super::target_collection;

/// Each revision has the whole list. Beyond this length, the nearest gaps are joined.
const GAPS_MAX: usize = 32;

/// The gaps of a collection.
fn read_gaps(collection: &Collection) -> Result<Vec<Gap>> {
    match collection.get(GAPS_KEY) {
        Err(error) if error.code() == Code::Erased => Ok(vec![Gap { since: None, until: None }]),
        found => found?.map_or(Ok(Vec::new()), |record| Gap::list_from_record(&record.document)),
    }
}

/// Begins a period, or extends the open one.
pub(super) fn open_period(periods: &mut Vec<Gap>, since: Option<Timestamp>) {
    match periods.last_mut().filter(|it| it.until.is_none()) {
        Some(open) => open.since = open.since.min(since),
        None => periods.push(Gap { since, until: None }),
    }
}

/// Ends the open period. Beyond `count_max` periods, those with the shortest time between them are joined.
pub(super) fn close_period(periods: &mut Vec<Gap>, until: Option<Timestamp>, count_max: usize) {
    if let Some(open) = periods.last_mut().filter(|it| it.until.is_none()) {
        open.until = until;
    }
    while periods.len() > count_max {
        let time_since_previous_us = |index: &usize| {
            Some(periods[*index].since?.micros() - periods[index - 1].until?.micros())
        };
        let index = (1..periods.len())
            .min_by_key(time_since_previous_us)
            .expect("there are several periods");
        let later = periods.remove(index);
        let earlier = periods[index - 1];
        periods[index - 1] = Gap {
            since: earlier.since.min(later.since),
            until: later.until.and(earlier.until.max(later.until)),
        };
    }
}

/// Adds a period that has already ended. An open period stays the last one.
fn add_closed_period(periods: &mut Vec<Gap>, period: Gap) {
    let open = periods.pop_if(|it| it.until.is_none());
    if !period.is_preserved_in(periods) {
        periods.push(period);
        periods.sort_by_key(|it| it.since);
        close_period(periods, None, GAPS_MAX);
    }
    periods.extend(open);
}

/// Adds the revisions for `events`. A gap begins at the `since` of its event, and ends at the `time` of the next `snapshot`.
/// Changes that were skipped for an erasure need no copy, so their event has both times.
pub(super) fn update_gaps(db: &Db, events: &[Object], writes: &mut OperationList) -> Result<()> {
    let name_of = |event| Object::get(event, "collection").and_then(Value::as_str);
    for name in events.iter().filter_map(name_of).collect::<BTreeSet<_>>() {
        if target_collection::describe_collection(db, name)?.is_none() {
            continue;
        }
        let collection = db.collection(name);
        let stored_gaps = read_gaps(&collection)?;
        let mut gaps = stored_gaps.clone();
        for event in events.iter().filter(|event| name_of(*event) == Some(name)) {
            let time = |name| event.get(name).and_then(Value::as_timestamp);
            match event.get("event").and_then(Value::as_str) {
                Some("gap" | "partition_rewritten") => open_period(&mut gaps, time("since")),
                Some("changes_erased") => {
                    add_closed_period(&mut gaps, Gap { since: time("since"), until: time("until") })
                }
                Some("snapshot") => close_period(&mut gaps, time("time"), GAPS_MAX),
                _ => {}
            }
        }
        if gaps != stored_gaps {
            let change =
                [("op", "gap".into()), ("ended", true.into()), ("gaps", Gap::to_list(&gaps))];
            writes.put(
                name,
                GAPS_KEY,
                encode_revision(Object::new(), Object::from_iter(change))?,
                None,
            );
        }
    }
    Ok(())
}

/// The events of a journal from before collections had their gaps, in the form for [`update_gaps`].
pub(super) fn legacy_events(journal: &Collection) -> Result<Vec<Object>> {
    let query = journal.find(doc! { "event": { "$in": ["gap", "snapshot"] } })?.sort("$seq")?;
    let with_times = |record: blockdb::Record| {
        let mut event = record.document.to_object();
        event.extend([("since", Value::Null), ("time", record.timestamp.into())]);
        event
    };
    Ok(query.all()?.into_iter().map(with_times).collect())
}
