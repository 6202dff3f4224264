//! Versions of records that are unique across logs. A revision number is unique only within one log. After a
//! collection is dropped and created again, or restored from a backup, another document may have the same key
//! and revision. A server uses versions in its entity tags, because they are never reused.

use std::sync::Arc;

use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::document::Document;
use crate::embedded::collection::CollectionRef;
use crate::error::{Code, Error, Result};
use crate::shard::entry::Actor;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::state::CollectionView;

/// One revision of a key in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The id of the collection. Ids are never reused.
    pub collection: CollectionId,
    /// The generation of the collection's log. A restored database begins new logs.
    pub incarnation: u64,
    /// The record's sequence number.
    pub seq: u64,
    /// The revision of its key, from 1.
    pub revision: u64,
}

impl Version {
    fn new(view: &CollectionView, record: &Record) -> Version {
        let Record { seq, revision, .. } = *record;
        let generation = view.descriptor.log_generation();
        Version { collection: view.collection.id, incarnation: generation, seq, revision }
    }

    /// Whether the revision number means the same record in the log of `view`. After a personal key was erased, another
    /// record can have it.
    fn is_valid_in(&self, view: &CollectionView) -> bool {
        (self.collection, self.incarnation)
            == (view.collection.id, view.descriptor.log_generation())
            && !view.collection.is_key_erased(self.seq)
    }
}

/// The condition that a put places on the newest revision of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutCondition {
    /// No condition.
    Anything,
    /// The key must not exist.
    Absent,
    /// The key must exist.
    Present,
    /// The newest revision must be one of these.
    OneOf(Vec<KnownRevision>),
    /// The newest revision must be none of these. The key may be missing.
    NoneOf(Vec<KnownRevision>),
}

/// A revision that a client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownRevision {
    /// A revision number, which is valid in any log.
    Revision(u64),
    /// A version, which is valid in one log only.
    Version(Version),
}

/// Returns revision `revision` of a key, or the newest one, with its version.
pub fn get(
    database: &Arc<Database>,
    name: &str,
    key: &str,
    revision: Option<u64>,
) -> Result<Option<(Record, Version)>> {
    get_with_version(database, name, key, revision, LogBound::Open)
}

/// Returns the revision of a key that was the newest one at an earlier moment, with its version.
pub fn get_as_of(
    database: &Arc<Database>,
    name: &str,
    key: &str,
    as_of: LogBound,
) -> Result<Option<(Record, Version)>> {
    get_with_version(database, name, key, None, as_of)
}

fn get_with_version(
    database: &Arc<Database>,
    name: &str,
    key: &str,
    revision: Option<u64>,
    as_of: LogBound,
) -> Result<Option<(Record, Version)>> {
    let target = CollectionRef { database, name, actor: &None };
    let (view, record) = target.get_with_view(key, revision, as_of)?;
    Ok(record.map(|record| {
        let version = Version::new(&view, &record);
        (record, version)
    }))
}

/// Returns the version of a record that was just written. Returns `None` if its collection was dropped since,
/// or if the record cannot be read again. These cases are not errors, because the write itself has succeeded.
pub fn version_of_written_record(database: &Database, record: &Record) -> Option<Version> {
    let state = database.shard.current_state();
    let view = state.by_name(&record.collection).ok()?;
    if record.seq >= view.end_seq {
        return None;
    }
    // Two logs that have had the same name never have the same commit times.
    let leaf = view.collection.read_leaf_without_body(record.seq).ok()?;
    (leaf.time_us == record.timestamp.micros()).then(|| Version::new(view, record))
}

/// Appends a revision if the newest one meets `condition`. With an `id`, a repeated request returns the first
/// result.
pub fn put_if(
    database: &Arc<Database>,
    name: &str,
    key: &str,
    document: Document,
    condition: &PutCondition,
    id: Option<&RequestId>,
    actor: &Actor,
) -> Result<Record> {
    let target = CollectionRef { database, name, actor };
    match condition {
        PutCondition::Anything => return target.put(key, document, None, id),
        PutCondition::Absent => return target.put(key, document, Some(0), id),
        PutCondition::OneOf(known_revisions) => {
            if let [KnownRevision::Revision(revision)] = known_revisions[..] {
                return target.put(key, document, Some(revision), id);
            }
        }
        PutCondition::Present | PutCondition::NoneOf(_) => {}
    }
    // The hash of this text is stored with the request id, so the `Debug` output must stay the same.
    let condition_text = format!("{condition:?}");
    let put = |document: Document, idempotency_key: Option<IdempotencyKey>| {
        // The condition is checked in the log that is written to.
        let view = target.writable_view()?;
        let required_revision = expected_revision(&view, key, condition)?;
        target.put_to_view(&view, key, document, required_revision, idempotency_key)
    };
    let Some(id) = id else { return put(document, None) };
    let content: [&[u8]; 5] = [
        b"put if",
        name.as_bytes(),
        key.as_bytes(),
        document.as_bytes(),
        condition_text.as_bytes(),
    ];
    target.write_once(
        &id.with_content_hash(&content),
        |idempotency_key| put(document.clone(), Some(idempotency_key)),
        |collection| {
            let required_revision = expected_revision(&target.writable_view()?, key, condition)?;
            collection.put(key, document.clone(), required_revision)
        },
    )
}

/// Returns the revision that must be the newest of `key` in the log of `view`; `None` if any revision is
/// allowed.
fn expected_revision(
    view: &CollectionView,
    key: &str,
    condition: &PutCondition,
) -> Result<Option<u64>> {
    let newest = || -> Result<u64> {
        Ok(view
            .collection
            .newest_revision(key.as_bytes(), view.end_seq)?
            .map_or(0, |hit| hit.revision()))
    };
    let precondition_error = |detail: String| Err(Error::new(Code::PreconditionFailed, detail));
    let revisions_in_this_log = |known: &[KnownRevision]| -> Vec<u64> {
        let revisions = known.iter().filter_map(|known| match known {
            KnownRevision::Revision(revision) => Some(*revision),
            KnownRevision::Version(version) => {
                version.is_valid_in(view).then_some(version.revision)
            }
        });
        revisions.collect()
    };
    let candidates = match condition {
        PutCondition::Anything => return Ok(None),
        PutCondition::Absent => return Ok(Some(0)),
        PutCondition::Present if newest()? == 0 => {
            return precondition_error(format!("there is no key {key:?}"));
        }
        // The key still exists when the put is executed, unless it is personal and erased at this moment.
        PutCondition::Present => return Ok(None),
        PutCondition::NoneOf(known) => {
            let newest = newest()?;
            let excluded = revisions_in_this_log(known);
            if excluded.contains(&newest) {
                let detail = format!("key {key:?} is at revision {newest}, which the put excludes");
                return precondition_error(detail);
            }
            // Revisions only grow, so a concurrent put can only reach an excluded one that is higher.
            return Ok(excluded.iter().any(|revision| *revision > newest).then_some(newest));
        }
        PutCondition::OneOf(known) => revisions_in_this_log(known),
    };
    match candidates[..] {
        [] => precondition_error(format!(
            "key {key:?} is at none of the expected versions: collection {:?} was created again or restored \
             since, or they are of another or an erased record; read it again",
            view.descriptor.name
        )),
        [revision] => Ok(Some(revision)),
        _ => {
            let newest = newest()?;
            match candidates.contains(&newest) {
                true => Ok(Some(newest)),
                false => precondition_error(format!(
                    "key {key:?} is at revision {newest}, expected one of {candidates:?}"
                )),
            }
        }
    }
}
