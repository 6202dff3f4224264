//! Keeps the coverage of each collection in the journal, the collection with the follower's state and events.
//! The coverage says where the history begins, when migrations ran, and where it ends if the table is not
//! followed any more, that is, has no `membership` in the publication. It follows from the journal's events.

use blockdb::proof::answer::followed::{Coverage, coverage_key};
use blockdb::{Document, Object, OperationList, Record, Result, Timestamp, Value};

use super::followed_table::{FollowedTable, RowSyncState};
use super::journal::{Journal, SourceState};
use super::{gap_periods, target_collection};

/// Each proof has the whole list.
const MIGRATIONS_MAX: usize = 256;

/// Adds the revisions for the next `source` and its `events`. The gap of a table that returns gets the time at which it was left.
pub(super) fn update_coverage(
    journal: &Journal<'_>,
    source: &SourceState,
    events: &mut [Object],
    writes: &mut OperationList,
) -> Result<()> {
    let journal_collection = journal.db.collection(&journal.name);
    // A follower of an earlier version has only recorded events. Their keys grow with time, and precede the other keys.
    let is_legacy_journal = !journal.position.has_coverage && !journal.is_new();
    let legacy_events =
        if is_legacy_journal { journal_collection.scan("0".."a").all()? } else { Vec::new() };
    let previous_tables = journal.source.newest_table_per_collection();
    for followed in source.newest_table_per_collection() {
        let is_unchanged = |it: &&FollowedTable| {
            it.collection_id == followed.collection_id
                && it.publication_entry_oid.is_some() == followed.publication_entry_oid.is_some()
        };
        if !is_legacy_journal
            && previous_tables.iter().any(is_unchanged)
            && !events.iter().any(|it| is_event_about(it, followed))
        {
            continue;
        }
        let key = coverage_key(&followed.collection_id);
        let stored = journal_collection
            .get(&key)?
            .and_then(|it| Coverage::from_object(&it.document.to_object()));
        let mut coverage = if is_legacy_journal {
            replay_events(journal, followed, &legacy_events)?
        } else {
            stored.clone().unwrap_or_default()
        };
        for event in events.iter_mut().filter(|it| is_event_about(it, followed)) {
            if event_kind(event) == Some("gap") && coverage.until.is_some() {
                event.insert("since", event_time(event, "since").min(coverage.until));
            }
            apply_event(&mut coverage, event);
        }
        if followed.publication_entry_oid.is_some() {
            coverage.until = None;
        } else if coverage.until.is_none() {
            coverage.until = journal.complete_until(None)?.or(coverage.since);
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
fn replay_events(
    journal: &Journal<'_>,
    followed: &FollowedTable,
    events: &[Record],
) -> Result<Coverage> {
    let mut coverage = Coverage::default();
    let Some(info) = target_collection::describe_collection(journal.db, &followed.collection)?
    else {
        return Ok(coverage);
    };
    let created = Timestamp::parse(&info.created_at)?;
    for record in events.iter().filter(|it| it.timestamp >= created) {
        if record.document.text("collection")? != Some(followed.collection.as_str()) {
            continue;
        }
        let mut event = record.document.to_object();
        event.insert("time", event_time(&event, "time").unwrap_or(record.timestamp));
        apply_event(&mut coverage, &event);
        match event_kind(&event) {
            Some("table_removed") => coverage.until = Some(record.timestamp),
            Some("snapshot") => coverage.until = None,
            _ => {}
        }
    }
    // Earlier versions allowed the erasure of events.
    coverage.since =
        coverage.since.or((followed.sync_state == RowSyncState::Current).then_some(created));
    Ok(coverage)
}

fn apply_event(coverage: &mut Coverage, event: &Object) {
    match event_kind(event) {
        Some("table_altered")
            if coverage.since.is_some() && event_time(event, "since").is_some() =>
        {
            gap_periods::open_period(&mut coverage.migrations, event_time(event, "since"));
        }
        Some("snapshot") => {
            coverage.since = coverage.since.or(event_time(event, "time"));
            gap_periods::close_period(
                &mut coverage.migrations,
                event_time(event, "time"),
                MIGRATIONS_MAX,
            );
        }
        _ => {}
    }
}

fn is_event_about(event: &Object, followed: &FollowedTable) -> bool {
    event.get("collection").and_then(Value::as_str) == Some(followed.collection.as_str())
}

fn event_kind(event: &Object) -> Option<&str> {
    event.get("event")?.as_str()
}

fn event_time(event: &Object, name: &str) -> Option<Timestamp> {
    event.get(name)?.as_timestamp()
}
