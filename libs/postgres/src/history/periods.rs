//! Keeps the periods of the gaps in each collection itself, so that its proofs can name them. They follow from the journal's events.

use std::collections::BTreeSet;

use blockdb::proof::answer::followed::{GAPS_KEY, Gap, committed};
use blockdb::{Code, Collection, Db, Object, OperationList, Result, Timestamp, Value, doc};

use super::revision::document;
use super::target;
use crate::lsn::Lsn;

/// Each revision has the whole list. Beyond this length, the oldest gaps are joined.
const GAPS_MAX: usize = 32;

/// The gaps of a collection.
pub(crate) fn read(collection: &Collection) -> Result<Vec<Gap>> {
    match collection.get(GAPS_KEY) {
        Err(error) if error.code() == Code::Erased => Ok(vec![Gap { since: None, until: None }]),
        found => found?.map_or(Ok(Vec::new()), |record| Gap::of_record(&record.document)),
    }
}

/// When PostgreSQL committed the newest revision. Those from `fork` on do not count, because the promoted server lacks them.
pub(crate) fn newest(collection: &Collection, fork: Option<Lsn>) -> Result<Option<Timestamp>> {
    let revisions = collection.find(doc! { "_change.time": { "$exists": true } })?;
    for record in revisions.all_revisions(true).sort("-$seq")?.iter()? {
        let revision = record?.document;
        if fork.is_none() || position(revision.get("_change.lsn")?.as_ref()) < fork {
            return committed(&revision);
        }
    }
    Ok(None)
}

fn position(value: Option<&Value>) -> Option<Lsn> {
    value?.as_str()?.parse().ok()
}

/// Adds the revisions for `events`. A `gap` begins at the newest revision before its `fork`, unless its field `since` is null. It ends at
/// the `time` of the next `snapshot`.
pub(super) fn revise(db: &Db, events: &[Object], writes: &mut OperationList) -> Result<()> {
    let name_of = |event| Object::get(event, "collection").and_then(Value::as_str);
    for name in events.iter().filter_map(name_of).collect::<BTreeSet<_>>() {
        if target::describe(db, name)?.is_none() {
            continue;
        }
        let collection = db.collection(name);
        let known = read(&collection)?;
        let mut gaps = known.clone();
        for event in events.iter().filter(|event| name_of(*event) == Some(name)) {
            let open = gaps.last_mut().filter(|gap| gap.until.is_none());
            let since = || match event.contains("since") {
                true => Ok(None),
                false => newest(&collection, position(event.get("fork"))),
            };
            match (event.get("event").and_then(Value::as_str), open) {
                (Some("gap"), None) => gaps.push(Gap { since: since()?, until: None }),
                (Some("gap"), Some(gap)) if event.contains("fork") => {
                    gap.since = gap.since.min(since()?)
                }
                (Some("snapshot"), Some(gap)) => {
                    gap.until = event.get("time").and_then(Value::as_timestamp)
                }
                _ => {}
            }
        }
        while gaps.len() > GAPS_MAX {
            let oldest = gaps.remove(0);
            gaps[0].since = gaps[0].since.min(oldest.since);
        }
        if gaps != known {
            let change =
                [("op", "gap".into()), ("ended", true.into()), ("gaps", Gap::to_list(&gaps))];
            writes.put(name, GAPS_KEY, document(Object::new(), Object::from_iter(change))?, None);
        }
    }
    Ok(())
}

/// The events of a journal from before collections had their gaps, in the form for [`revise`].
pub(super) fn earlier_events(journal: &Collection) -> Result<Vec<Object>> {
    let found = journal.find(doc! { "event": { "$in": ["gap", "snapshot"] } })?.sort("$seq")?;
    let with_times = |record: blockdb::Record| {
        let mut event = record.document.to_object();
        event.extend([("since", Value::Null), ("time", record.timestamp.into())]);
        event
    };
    Ok(found.all()?.into_iter().map(with_times).collect())
}
