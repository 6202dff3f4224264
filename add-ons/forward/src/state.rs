//! Stores the state of forwarding in the collection [`STATE_COLLECTION`]. It has one key `forwarder`, and a key
//! `cursor/ID` for each collection.
//!
//! A client with the right to write could move a cursor, and so hide events. The records of a client have an actor,
//! and those of the server have none. So only revisions without an actor count.

use blockdb::{
    Code, CollectionOptions, Db, Document, LogBound, LogPosition, OperationList, Record, Result,
    Timestamp, TransactionOptions,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::settings::Selection;

/// The collection with the cursors.
pub const STATE_COLLECTION: &str = "blockdb-forward";
const FORWARDER_KEY: &str = "forwarder";
const CURSOR_KEY_PREFIX: &str = "cursor/";
/// Keeps a commit short if there are many collections.
const CURSORS_PER_COMMIT: usize = 1000;

/// The state that does not belong to one collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForwarderState {
    /// The generation of the database that has forwarded last. Each restore gives a database another one.
    pub generation: u64,
    #[serde(rename = "catalog", with = "bound_as_text")]
    pub system_collection_cursor: LogBound,
    /// All destinations so far.
    pub recipients: Vec<Recipient>,
}

/// A destination that may have copies of records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipient {
    /// Its scheme, host and port.
    pub address: String,
    /// The names and prefixes of all collections that were selected for it.
    pub collections: Vec<String>,
}

impl Recipient {
    /// Whether it may have records of the collection `name`.
    pub fn may_have_received(&self, name: &str) -> bool {
        Selection::parse(&self.collections).is_ok_and(|selection| selection.contains(name))
    }

    /// Adds this recipient to `list`, where each address has one entry.
    pub fn add_to(self, list: &mut Vec<Recipient>) {
        match list.iter_mut().find(|known| known.address == self.address) {
            None => list.push(self),
            Some(known) => {
                for pattern in self.collections {
                    if !known.collections.contains(&pattern) {
                        known.collections.push(pattern);
                    }
                }
            }
        }
    }
}

/// How far one collection is delivered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cursor {
    /// The name of the collection.
    pub collection: String,
    /// All events up to here are delivered, or were reported as not delivered.
    #[serde(with = "bound_as_text")]
    pub after: LogBound,
    /// The setting `since` that has last moved this cursor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Whether the drop of the collection was reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dropped: bool,
}

impl Cursor {
    /// The commit time at which it is. `None` at the beginning.
    pub fn time(&self) -> Option<Timestamp> {
        match self.after {
            LogBound::Record { time, .. } | LogBound::Place(LogPosition::Time(time)) => Some(time),
            _ => None,
        }
    }
}

/// The cursor before all records that were committed at `time` or later.
pub fn before(time: Timestamp) -> LogBound {
    Timestamp::from_micros(time.micros().saturating_sub(1)).into()
}

/// Replaces a cursor that belongs to another log by its time, and returns this time. The records of one commit share
/// their time, so the whole commit is read again. Returns `None` if the cursor is valid in all logs.
pub fn rewind_to_time(cursor: &mut LogBound) -> Option<Timestamp> {
    let LogBound::Record { time, .. } = *cursor else { return None };
    *cursor = before(time);
    Some(time)
}

/// Returns all destinations to which `db` was ever forwarded.
pub fn recipients(db: &Db) -> Result<Vec<Recipient>> {
    Ok(load_forwarder(db)?.map(|state| state.recipients).unwrap_or_default())
}

pub fn load_forwarder(db: &Db) -> Result<Option<ForwarderState>> {
    Ok(load(db, FORWARDER_KEY)?.into_iter().find(|(rest, _)| rest.is_empty()).map(|(_, it)| it))
}

/// Returns the cursors with the ids of their collections.
pub fn load_cursors(db: &Db) -> Result<Vec<(String, Cursor)>> {
    load(db, CURSOR_KEY_PREFIX)
}

/// Returns the values of the keys that begin with `prefix`, each with the rest of its key.
fn load<T: DeserializeOwned>(db: &Db, prefix: &str) -> Result<Vec<(String, T)>> {
    let records = match db.collection(STATE_COLLECTION).scan_prefix(prefix).iter() {
        Err(error) if error.code() == Code::CollectionNotFound => return Ok(Vec::new()),
        records => records?,
    };
    let mut values = Vec::new();
    for record in records {
        let record = record?;
        let rest = record.key[prefix.len()..].to_owned();
        values.extend(newest_own_revision(db, record)?.map(|value| (rest, value)));
    }
    Ok(values)
}

/// Returns the newest revision of the key of `newest` that a forwarder has written.
fn newest_own_revision<T: DeserializeOwned>(db: &Db, newest: Record) -> Result<Option<T>> {
    let parse = |record: &Record| match record.actor {
        None => record.document.deserialize().ok(),
        Some(_) => None,
    };
    if let Some(value) = parse(&newest) {
        return Ok(Some(value));
    }
    for revision in (1..newest.revision).rev() {
        let record = match db.collection(STATE_COLLECTION).get_revision(&newest.key, revision) {
            Err(error) if error.code() == Code::Erased => None,
            record => record?,
        };
        if let Some(value) = record.as_ref().and_then(parse) {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

pub fn create_collection(db: &Db) -> Result<()> {
    let options = CollectionOptions::new().revisions(true).if_not_exists(true);
    db.create_collection(STATE_COLLECTION, options).map(drop)
}

pub fn save_forwarder(db: &Db, state: &ForwarderState) -> Result<()> {
    // In a cluster with several groups, only a list of operations reaches the group of the collection.
    let mut put = OperationList::default();
    put.put(STATE_COLLECTION, FORWARDER_KEY, Document::from_serialize(state)?, None);
    db.run(&put, TransactionOptions::default()).map(drop)
}

pub fn save_cursors(db: &Db, cursors: &[(&str, &Cursor)]) -> Result<()> {
    for part in cursors.chunks(CURSORS_PER_COMMIT) {
        let mut puts = OperationList::default();
        for (id, cursor) in part {
            let key = format!("{CURSOR_KEY_PREFIX}{id}");
            puts.put(STATE_COLLECTION, &key, Document::from_serialize(cursor)?, None);
        }
        db.run(&puts, TransactionOptions::default())?;
    }
    Ok(())
}

/// A cursor as the text that feeds accept, or null for the beginning.
mod bound_as_text {
    use blockdb::LogBound;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(bound: &LogBound, serializer: S) -> Result<S::Ok, S::Error> {
        (*bound != LogBound::Open).then(|| bound.to_string()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<LogBound, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        LogBound::parse_optional(text.as_deref()).map_err(D::Error::custom)
    }
}
