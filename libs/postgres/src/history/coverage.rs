//! Keeps the journal's record of each collection from which the engine learns its coverage: where the history begins, its migrations,
//! and where it ends if the table is not followed any more. They follow from the journal's events.

use blockdb::proof::answer::followed::{Coverage, coverage_key};
use blockdb::{Document, Object, OperationList, Record, Result, Timestamp, Value};

use super::followed::{Followed, Rows};
use super::journal::{Journal, Source};
use super::{periods, target};

/// Each proof has the whole list.
const MIGRATIONS_MAX: usize = 256;

/// Adds the revisions for the next `source` and its `events`. The gap of a table that returns gets the time at which it was left.
pub(super) fn revise(
    journal: &Journal<'_>,
    source: &Source,
    events: &mut [Object],
    writes: &mut OperationList,
) -> Result<()> {
    let records = journal.db.collection(&journal.name);
    // A follower of an earlier version has only recorded events. Their keys grow with time, and precede the other keys.
    let is_outdated = !journal.position.has_coverage && !journal.is_new();
    let earlier = if is_outdated { records.scan("0".."a").all()? } else { Vec::new() };
    let known = journal.source.heads();
    for followed in source.heads() {
        let is_same = |it: &&Followed| {
            it.collection_id == followed.collection_id
                && it.membership.is_some() == followed.membership.is_some()
        };
        if !is_outdated
            && known.iter().any(is_same)
            && !events.iter().any(|it| concerns(it, followed))
        {
            continue;
        }
        let key = coverage_key(&followed.collection_id);
        let stored =
            records.get(&key)?.and_then(|it| Coverage::of_object(&it.document.to_object()));
        let mut coverage = if is_outdated {
            replayed(journal, followed, &earlier)?
        } else {
            stored.clone().unwrap_or_default()
        };
        for event in events.iter_mut().filter(|it| concerns(it, followed)) {
            if kind(event) == Some("gap") && coverage.until.is_some() {
                event.insert("since", time(event, "since").min(coverage.until));
            }
            apply(&mut coverage, event);
        }
        if followed.membership.is_some() {
            coverage.until = None;
        } else if coverage.until.is_none() {
            coverage.until = journal.reached(None)?.or(coverage.since);
        }
        if stored.as_ref() != Some(&coverage) {
            let mut record = coverage.to_object();
            record.remove("gaps");
            writes.put(&journal.name, &key, Document::from_value(&record)?, None);
        }
    }
    Ok(())
}

/// The coverage after the stored `events`. Those without PostgreSQL's time count with that of their record.
fn replayed(journal: &Journal<'_>, followed: &Followed, events: &[Record]) -> Result<Coverage> {
    let mut coverage = Coverage::default();
    let Some(info) = target::describe(journal.db, &followed.collection)? else {
        return Ok(coverage);
    };
    let created = Timestamp::parse(&info.created_at)?;
    for record in events.iter().filter(|it| it.timestamp >= created) {
        if record.document.text("collection")? != Some(followed.collection.as_str()) {
            continue;
        }
        let mut event = record.document.to_object();
        event.insert("time", time(&event, "time").unwrap_or(record.timestamp));
        apply(&mut coverage, &event);
        match kind(&event) {
            Some("table_removed") => coverage.until = Some(record.timestamp),
            Some("snapshot") => coverage.until = None,
            _ => {}
        }
    }
    // Earlier versions allowed the erasure of events.
    coverage.since = coverage.since.or((followed.rows == Rows::Current).then_some(created));
    Ok(coverage)
}

fn apply(coverage: &mut Coverage, event: &Object) {
    match kind(event) {
        Some("table_altered") if coverage.since.is_some() && time(event, "since").is_some() => {
            periods::open(&mut coverage.migrations, time(event, "since"));
        }
        Some("snapshot") => {
            coverage.since = coverage.since.or(time(event, "time"));
            periods::close(&mut coverage.migrations, time(event, "time"), MIGRATIONS_MAX);
        }
        _ => {}
    }
}

fn concerns(event: &Object, followed: &Followed) -> bool {
    event.get("collection").and_then(Value::as_str) == Some(followed.collection.as_str())
}

fn kind(event: &Object) -> Option<&str> {
    event.get("event")?.as_str()
}

fn time(event: &Object, name: &str) -> Option<Timestamp> {
    event.get(name)?.as_timestamp()
}
