//! Reads lists for a server that returns them in several parts. All parts together show one state of the
//! collection. The server stores nothing between two parts. Each part has a cursor, which identifies a leaf of
//! the log. Leaves never change, so the next request can read the same state again.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::api::db::Db;
use crate::api::engine::Records;
use crate::api::feed_position::FeedPosition;
use crate::api::find::FindQuery;
use crate::api::operation_list::OperationResult;
use crate::api::position::{LogBound, LogSpan};
use crate::api::record::Record;
use crate::database::Database;
use crate::embedded::collection::CollectionRef;
use crate::embedded::log_positions::seq_after;
use crate::embedded::query::find_with_view;
use crate::error::{Code, Error, Result};
use crate::ledger::StoredLeaf;
use crate::lsm::TableEntry;
use crate::proof::LeafKind;
use crate::shard::metrics::CountedOp;
use crate::shard::read::KeyRange;
use crate::shard::state::{CollectionView, collection_not_found_error};
use crate::shard::two_phase::ReadScope;

/// One state of a collection, from which a list is read.
pub struct Snapshot {
    database: Arc<Database>,
    name: String,
    view: CollectionView,
}

impl Snapshot {
    /// Returns the newest state for reading `keys`, or the state with this `cursor`. Errors:
    /// `precondition_failed` if the state belongs to another log.
    pub fn for_keys(
        database: &Arc<Database>,
        name: &str,
        keys: &[&str],
        cursor: Option<&str>,
    ) -> Result<Self> {
        // This waits until prepared transactions that write these keys are committed or aborted.
        let mut view =
            CollectionRef { database, name, actor: &None }.resolved_view(ReadScope::Keys(keys))?;
        if let Some(cursor) = cursor {
            view.end_seq = cursor_seq(database, &view, cursor)?.saturating_add(1);
        }
        Ok(Snapshot { database: database.clone(), name: name.to_owned(), view })
    }

    /// Begins a query. Returns its records, and the state that it reads.
    pub fn begin_query(
        database: &Arc<Database>,
        name: &str,
        query: &FindQuery,
    ) -> Result<(Records, Self)> {
        let (view, records) =
            find_with_view(CollectionRef { database, name, actor: &None }, query)?;
        Ok((records, Snapshot { database: database.clone(), name: name.to_owned(), view }))
    }

    /// Begins a scan. Returns its records, and the state that it reads.
    pub fn begin_scan(
        database: &Arc<Database>,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<(Records, Self)> {
        let target = CollectionRef { database, name, actor: &None };
        let view = target.resolved_view_as_of(ReadScope::Range(range), as_of)?;
        let records = target.scan_in(&view, range, limit)?;
        Ok((records, Snapshot { database: database.clone(), name: name.to_owned(), view }))
    }

    /// Begins to read a range of the log. Returns its records, and the state at its end.
    pub fn begin_changes(
        database: &Arc<Database>,
        name: &str,
        span: LogSpan,
    ) -> Result<(Records, Self)> {
        let (view, records) =
            CollectionRef { database, name, actor: &None }.changes_with_view(span)?;
        Ok((
            Box::new(records),
            Snapshot { database: database.clone(), name: name.to_owned(), view },
        ))
    }

    /// Runs `read`, which reads several keys, and counts it as one operation in the statistics.
    pub fn run_as_one_read_in_stats<T>(&self, read: impl FnOnce() -> Result<T>) -> Result<T> {
        let target = CollectionRef { database: &self.database, name: &self.name, actor: &None };
        target.with_stats(&self.view, CountedOp::Get, read)
    }

    /// Returns the newest revision of `key` in this state, unless it is erased.
    pub fn get(&self, key: &str) -> Result<Option<Record>> {
        match self.view.get_with_defaults(key.as_bytes())? {
            Some(leaf) if leaf.is_erased() => Ok(None),
            Some(leaf) => Record::from_leaf(&self.name, leaf),
            None => Ok(None),
        }
    }

    /// Returns the cursor of this state.
    pub fn cursor(&self) -> Result<String> {
        self.log_position().map(|position| position.to_string())
    }

    /// Returns the position in the log that has this state.
    pub fn log_position(&self) -> Result<LogBound> {
        let collection = &self.view.collection;
        let mut reader = collection.ledger.reader();
        // The last leaf can be the header of a block that this node or another one has not written yet. Its time
        // is not known there. The leaf before it identifies the same records.
        let is_on_all_nodes = |leaf: &StoredLeaf| leaf.kind != LeafKind::BlockHeader;
        let newest_leaf = (0..self.view.end_seq)
            .rev()
            .find_map(|seq| {
                let leaf = collection.try_read_with(&mut reader, seq);
                leaf.map(|leaf| leaf.filter(is_on_all_nodes)).transpose()
            })
            .transpose()?;
        let newest_leaf = newest_leaf.ok_or_else(|| {
            Error::new(Code::Corrupt, format!("the log of collection {:?} is empty", self.name))
        })?;
        Ok(LogBound::Event(FeedPosition {
            time_us: newest_leaf.time_us,
            id: collection.id,
            seq: newest_leaf.seq,
        }))
    }
}

/// Iterates over the revisions of one key that are not erased, the oldest first.
pub struct Revisions {
    name: String,
    key: String,
    view: CollectionView,
    remaining_revisions: RangeInclusive<u64>,
    /// The revisions of a personal key that are not erased, the newest first. Looking up each of them would take long.
    personal_key_entries: Option<Vec<TableEntry>>,
}

impl Revisions {
    /// Begins with the first revision, or after the record with this `cursor`. The revisions up to this record
    /// are the same in every later state, so the parts together show the state of the last part. Errors:
    /// `precondition_failed` if the record belongs to another log.
    pub fn of_key(
        database: &Arc<Database>,
        name: &str,
        key: &str,
        cursor: Option<&str>,
    ) -> Result<Self> {
        let scope = ReadScope::Key(key.as_bytes());
        let view = CollectionRef { database, name, actor: &None }.resolved_view(scope)?;
        let mut last_returned_revision = 0;
        let cursor_record_seq =
            cursor.map(|cursor| cursor_seq(database, &view, cursor)).transpose()?;
        // If a personal key was erased with a revision, only later ones are left, and they were not returned yet.
        if let Some(seq) = cursor_record_seq.filter(|seq| !view.collection.is_key_erased(*seq)) {
            let cursor_leaf = view.collection.read_leaf_without_body(seq)?;
            if cursor_leaf.key.as_deref() != Some(key.as_bytes()) {
                return Err(Error::invalid(format!(
                    "the cursor belongs to another key, not to {key:?}; repeat the request without one"
                )));
            }
            last_returned_revision = cursor_leaf.revision.unwrap_or(1);
        }
        let newest_revision = view
            .collection
            .newest_revision(key.as_bytes(), view.end_seq)?
            .map_or(0, |entry| entry.rank);
        let has_personal_keys = view.collection.has_personal_keys;
        let personal_entries =
            has_personal_keys.then(|| view.revision_entries(key.as_bytes())).transpose()?;
        let name = name.to_owned();
        let key = key.to_owned();
        Ok(Revisions {
            name,
            key,
            view,
            remaining_revisions: last_returned_revision + 1..=newest_revision,
            personal_key_entries: personal_entries,
        })
    }

    /// Whether no revisions are left.
    pub fn is_empty(&self) -> bool {
        self.remaining_revisions.is_empty()
    }

    /// Returns the cursor of the record with this sequence number and commit time.
    pub fn cursor_of(&self, seq: u64, time_us: i64) -> String {
        FeedPosition { time_us, id: self.view.collection.id, seq }.encode()
    }

    /// Returns a revision. `None` if it is erased.
    fn read(&self, revision: u64) -> Result<Option<Record>> {
        let leaf = match &self.personal_key_entries {
            None => self.view.get(self.key.as_bytes(), Some(revision))?,
            Some(entries) => {
                let index = entries.binary_search_by(|entry| revision.cmp(&entry.rank));
                let Ok(index) = index else { return Ok(None) };
                Some(self.view.hide_if_expired(self.view.collection.read(entries[index].seq)?)?)
            }
        };
        if leaf.as_ref().is_some_and(StoredLeaf::is_erased) {
            return Ok(None);
        }
        let record = leaf.map(|leaf| Record::from_leaf(&self.name, leaf)).transpose()?.flatten();
        record.map(Some).ok_or_else(|| {
            let Revisions { name, key, .. } = self;
            let detail = format!("collection {name:?} has no revision {revision} of key {key:?}");
            Error::new(Code::Corrupt, detail)
        })
    }
}

impl Iterator for Revisions {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let revision = self.remaining_revisions.next()?;
            if let Some(record) = self.read(revision).transpose() {
                return Some(record);
            }
        }
    }
}

/// Reads the document of a result again if
/// [`OperationList::holding_at_most`](crate::OperationList::holding_at_most) has released it. Stored records
/// never change. Errors: `collection_not_found` if the collection was dropped since.
pub fn reload_released_document(
    database: &Arc<Database>,
    result: OperationResult,
) -> Result<OperationResult> {
    reload_document(result, |released_record| reload_record(database, released_record))
}

/// Like [`reload_released_document`], for a database with several groups.
pub fn reload_released_document_across_groups(
    db: &Db,
    result: OperationResult,
) -> Result<OperationResult> {
    reload_document(result, |released_record| {
        let stored = db.engine.get(
            &released_record.collection,
            &released_record.key,
            Some(released_record.revision),
        )?;
        // Another log can have the name now.
        stored
            .filter(|stored| stored.timestamp == released_record.timestamp)
            .ok_or_else(|| collection_not_found_error(&released_record.collection))
    })
}

fn reload_document(
    result: OperationResult,
    read: impl FnOnce(&Record) -> Result<Record>,
) -> Result<OperationResult> {
    let released_record = match result {
        OperationResult::Read(Some(record)) if record.document.len_bytes() == 0 => record,
        result => return Ok(result),
    };
    let stored = read(&released_record).map_err(|error| {
        error.note("the operations were carried out, but this result cannot be read again")
    })?;
    Ok(OperationResult::Read(Some(stored)))
}

fn reload_record(database: &Arc<Database>, released_record: &Record) -> Result<Record> {
    let name = released_record.collection.as_str();
    let view = CollectionRef { database, name, actor: &None }.view()?;
    let stored = match released_record.seq < view.end_seq {
        true => Record::from_leaf(name, view.collection.read(released_record.seq)?)?,
        false => None,
    };
    // Another log can have the name now.
    let is_same = |stored: &Record| {
        stored.key == released_record.key && stored.timestamp == released_record.timestamp
    };
    stored.filter(is_same).ok_or_else(|| collection_not_found_error(name))
}

/// Returns the sequence number of the leaf that `cursor` identifies, if the log contains this leaf.
fn cursor_seq(database: &Arc<Database>, view: &CollectionView, cursor: &str) -> Result<u64> {
    let position = FeedPosition::decode(cursor)
        .ok_or_else(|| Error::invalid("invalid cursor; repeat the request without one"))?;
    seq_after(database, view, LogBound::Event(position), 0).map_err(|error| match error.code() {
        Code::PreconditionFailed => Error::new(
            Code::PreconditionFailed,
            format!(
                "the log of collection {:?} is not the one that the cursor belongs to; repeat the request \
                 without a cursor",
                view.descriptor.name
            ),
        ),
        _ => error,
    })?;
    Ok(position.seq)
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::{Db, doc};

    #[test]
    fn a_cursor_names_a_leaf_that_all_nodes_of_a_cluster_can_read() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let record = events.insert(("e-1", doc! {})).unwrap();
        events.seal().unwrap();
        let snapshot = Snapshot::for_keys(db.database(), "events", &["e-1"], None).unwrap();
        assert_eq!(snapshot.view.end_seq, record.seq + 2, "the last leaf is a block header");
        let position = FeedPosition::decode(&snapshot.cursor().unwrap()).unwrap();
        assert_eq!((position.seq, position.time_us), (record.seq, record.timestamp.micros()));
    }
}
