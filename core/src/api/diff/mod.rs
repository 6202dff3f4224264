//! What changed between two revisions of a key, or between two moments of a collection.
//!
//! ```text
//!   revisions, by key ──▶ comparison (one per key) ──▶ Change: added, changed or ended
//!   erasures in the log ─────────────────────────────▶ Change: erased
//! ```
//!
//! This runs in the caller's process and uses only queries, so it works the same on a folder and through a
//! server. It holds three revisions of one key at a time. A *followed* collection has the changes
//! of a table in another database, its *source*.

mod comparison;
mod revisions;

use serde::{Serialize, Serializer};

use self::comparison::RevisionComparison;
use self::revisions::SortedRevisions;
use crate::api::collection::Collection;
use crate::api::info::SettingsInfo;
use crate::api::operation::erased::{ErasureInfo, ListErased};
use crate::api::position::{LogBound, LogPosition};
use crate::api::record::Record;
use crate::document::{Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::proof::answer::followed;
use crate::query::FieldPath;

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ChangeKind {
    /// The key did not exist before.
    Added,
    /// The key has another document.
    Changed,
    /// The document got the collection's `ended_field`.
    Ended,
    /// Revisions of the key were erased.
    Erased,
}

impl ChangeKind {
    /// The name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            ChangeKind::Added => "added",
            ChangeKind::Changed => "changed",
            ChangeKind::Ended => "ended",
            ChangeKind::Erased => "erased",
        }
    }
}

/// The difference of one key. Position, time, actor and transaction are those of its last revision, or of the erasure.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Change {
    /// The collection's name.
    pub collection: String,
    /// The key. `None` for erased records with personal keys.
    pub key: Option<String>,
    /// What happened.
    #[serde(rename = "change")]
    pub kind: ChangeKind,
    /// The earlier revision of the comparison. `None` for a new key and for an erasure.
    pub from_revision: Option<u64>,
    /// The later revision of the comparison. `None` for an erasure.
    pub revision: Option<u64>,
    /// The position in the log.
    pub seq: u64,
    /// The commit time.
    #[serde(serialize_with = "serialize_timestamp_as_text")]
    pub timestamp: Timestamp,
    /// The authenticated user.
    pub actor: Option<String>,
    /// The id of the transaction.
    pub transaction: Option<String>,
    /// The fields that differ, sorted by name.
    pub fields: Vec<FieldChange>,
    /// The columns of a followed table that cannot be compared, because one of the two revisions lacks the value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_fields: Vec<String>,
    /// The revisions that the erasure names, or those that are missing in the comparison. Their values are unknown, so a
    /// field may have got its value in one of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub erased_revisions: Vec<u64>,
}

/// A field with two different values. Objects are compared field by field, and arrays as a whole.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct FieldChange {
    /// The path, as a filter takes it.
    pub field: String,
    /// The earlier value. `None` if the field did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The later value. `None` if the field was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
    /// The last revision that changed this field.
    pub revision: u64,
    /// Its commit time.
    #[serde(serialize_with = "serialize_timestamp_as_text")]
    pub timestamp: Timestamp,
    /// The authenticated user who wrote it. For a followed table, the application's user if it is known that this user
    /// has changed the field.
    pub actor: Option<String>,
    /// Whether a migration of a followed table has changed it. It then has no actor.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub migrated: bool,
}

/// Writes a commit time as records do.
fn serialize_timestamp_as_text<S: Serializer>(
    time: &Timestamp,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(time)
}

/// An iterator over changes. Stop at the first error.
pub type Diff = Box<dyn Iterator<Item = Result<Change>> + Send>;

impl Collection {
    /// Compares the state at the moment `after` with that at `until`; `None` means the beginning and the present. Returns the
    /// keys that differ, in key order. Then follow the records that were erased between the moments, and those that were
    /// written between them and erased later. A change that was undone in between is not a difference. For a followed table, see
    /// [`Collection::warnings_between`].
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// use blockdb::{CollectionOptions, doc};
    /// let people = db.create_collection("people", CollectionOptions::new().revisions(true))?;
    /// let first = people.put("ada", doc! { "role": "guest", "city": "London" }, None)?;
    /// people.put("ada", doc! { "role": "admin", "city": "London" }, None)?;
    /// let change = people.diff(&first, None)?.next().expect("ada")?;
    /// assert_eq!(change.fields.len(), 1);
    /// assert_eq!(change.fields[0].after, Some("admin".into()));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn diff(&self, after: impl Into<LogBound>, until: impl Into<LogBound>) -> Result<Diff> {
        self.diff_range(None, after.into(), until.into())
    }

    /// [`Collection::diff`] for one key.
    pub fn diff_key(
        &self,
        key: &str,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Diff> {
        self.diff_range(Some(key), after.into(), until.into())
    }

    /// Compares two revisions of a key. By default `to` is the newest revision, and `from` the one before `to`. Revision 0
    /// is the state before the first one. Errors: `not_found` or `erased` for the revision `to`; `invalid_argument` if `from`
    /// is not below it.
    pub fn diff_revisions(&self, key: &str, from: Option<u64>, to: Option<u64>) -> Result<Change> {
        let Some(last) = self.get_revision_or_as_of(key, to, LogBound::Open)? else {
            let revision = to.map(|to| format!("revision {to} of ")).unwrap_or_default();
            let detail = format!("there is no {revision}key {key:?} in {:?}", self.name());
            return Err(Error::new(Code::NotFound, detail));
        };
        let from = from.unwrap_or(last.revision - 1);
        if from >= last.revision {
            return Err(Error::invalid(format!(
                "revision {from} is not before revision {}; compare an earlier revision with a later one",
                last.revision
            )));
        }
        let settings = self.describe()?.settings;
        let soft_delete_field = soft_delete_path(&settings)?;
        let is_followed = settings.is_followed();
        let mut comparison =
            RevisionComparison::new(from, self.get_unless_erased(key, from)?, is_followed)?;
        let mut between_filter = key_filter(Some(key));
        between_filter.insert(
            "$revision",
            Object::from_iter([("$gt", from as i64), ("$lt", last.revision as i64)]),
        );
        for record in SortedRevisions::new(self, between_filter, LogBound::Open) {
            comparison.add(with_source_commit(record?, is_followed)?)?;
        }
        Ok(strip_change_metadata(
            comparison
                .finish(with_source_commit(last, is_followed)?, soft_delete_field.as_ref())?,
            is_followed,
        ))
    }

    fn diff_range(&self, key: Option<&str>, after: LogBound, until: LogBound) -> Result<Diff> {
        let settings = self.describe()?.settings;
        let soft_delete_field = soft_delete_path(&settings)?;
        let is_followed = settings.is_followed();
        let request =
            ListErased { by_key: true, key: key.map(str::to_owned), ..ListErased::default() };
        // The first page is read now, because this call refuses positions of another log.
        let mut erasures = self.list_erased(after, until, request);
        let first_erasure = erasures.next().transpose()?;
        let erasures = first_erasure.map(Ok).into_iter().chain(erasures);

        // The times of a followed collection are those of its source.
        let [first, last] = match is_followed {
            true => self.resolve_source_times(after, until)?,
            false => [after, until],
        };
        // As the moment of a query, a position includes the rest of its commit.
        let last = if last == until { LogBound::Open } else { last };
        let conditions =
            [key_filter(key), position_filter("$gt", first), position_filter("$lte", last)];
        let filter = Object::from_iter([("$and", Vec::from(conditions))]);
        // A follower lists the periods whose changes can be missing in the record with the key `GAPS_KEY`.
        let is_gaps_record = move |it: &Record| is_followed && it.key == followed::GAPS_KEY;
        let revisions = SortedRevisions::new(self, filter, until)
            .filter(move |it| !it.as_ref().is_ok_and(is_gaps_record));
        let mut revisions =
            revisions.map(move |record| with_source_commit(record?, is_followed)).peekable();
        let collection = self.clone();
        let mut next_change = move || -> Result<Option<Change>> {
            let Some(mut last) = revisions.next().transpose()? else { return Ok(None) };
            let (from, base_record) =
                collection.base_revision(&last, after, settings.personal_keys)?;
            let mut comparison = RevisionComparison::new(from, base_record, is_followed)?;
            // An error is taken too, so that no key is compared incompletely.
            while let Some(next) =
                revisions.next_if(|next| next.as_ref().map_or(true, |next| next.key == last.key))
            {
                comparison.add(std::mem::replace(&mut last, next?))?;
            }
            Ok(Some(strip_change_metadata(
                comparison.finish(last, soft_delete_field.as_ref())?,
                is_followed,
            )))
        };
        let changes = std::iter::from_fn(move || next_change().transpose())
            .filter(|change| !change.as_ref().is_ok_and(Change::is_unchanged));
        Ok(Box::new(changes.chain(erasures.map(|erasure| Change::from_erasure(erasure?)))))
    }

    /// The state of a key at the moment `after`, given its `first` readable revision after it: the number of the revision
    /// (0 for none), and the record unless it is erased.
    fn base_revision(
        &self,
        first: &Record,
        after: LogBound,
        has_personal_keys: bool,
    ) -> Result<(u64, Option<Record>)> {
        let previous = first.revision - 1;
        if let Some(record) = self.get_unless_erased(&first.key, previous)? {
            return Ok((previous, Some(record)));
        }
        if previous == 0 || after == LogBound::Open {
            return Ok((0, None));
        }
        // The previous revision is erased, and may have been written after the moment.
        match self.get_as_of(&first.key, after) {
            Ok(Some(record)) if record.revision < previous => Ok((record.revision, Some(record))),
            // A personal key is also unknown if its revision of that moment is erased.
            Ok(None) if !has_personal_keys => Ok((0, None)),
            Err(error) if error.code() != Code::Erased => Err(error),
            _ => Ok((previous, None)),
        }
    }

    /// A revision of a key, unless it is erased or 0.
    fn get_unless_erased(&self, key: &str, revision: u64) -> Result<Option<Record>> {
        if revision == 0 {
            return Ok(None);
        }
        match self.get_revision(key, revision) {
            Err(error) if error.code() == Code::Erased => Ok(None),
            found => found,
        }
    }
}

/// Gives a revision of a follower the time of its commit in the source, and the application's user.
fn with_source_commit(mut record: Record, is_followed: bool) -> Result<Record> {
    if is_followed && let Some(time) = followed::source_commit_time(&record.document)? {
        record.timestamp = time;
        record.actor = followed::revision_author(&record.document.try_to_object()?);
    }
    Ok(record)
}

/// Removes the fields that describe a follower's change. Its list of gaps stays.
fn strip_change_metadata(mut change: Change, is_followed: bool) -> Change {
    if is_followed && change.key.as_deref() != Some(followed::GAPS_KEY) {
        change.fields.retain(|it| it.field.split('.').next() != Some("_change"));
    }
    change
}

fn soft_delete_path(settings: &SettingsInfo) -> Result<Option<FieldPath>> {
    settings.ended_field.as_deref().map(FieldPath::parse).transpose()
}

/// The filter for one key, or for all.
fn key_filter(key: Option<&str>) -> Object {
    key.map(|key| ("$key", key)).into_iter().collect()
}

/// The filter that compares the positions of records with `bound`.
fn position_filter(operator: &str, bound: LogBound) -> Object {
    let seq_operand = |seq: u64| ("$seq", Value::Int(i64::try_from(seq).unwrap_or(i64::MAX)));
    let (name, value) = match bound {
        LogBound::Open => return Object::new(),
        LogBound::Place(LogPosition::Time(time)) => ("$time", Value::Timestamp(time)),
        LogBound::Place(LogPosition::Seq(bound_seq)) | LogBound::Record { seq: bound_seq, .. } => {
            seq_operand(bound_seq)
        }
        LogBound::Event(position) => seq_operand(position.seq),
    };
    Object::from_iter([(name, Object::from_iter([(operator, value)]))])
}

impl Change {
    /// Whether the key is known to have the same document as before.
    fn is_unchanged(&self) -> bool {
        self.kind == ChangeKind::Changed
            && self.fields.is_empty()
            && self.unknown_fields.is_empty()
            && self.erased_revisions.is_empty()
    }

    fn from_erasure(erasure: ErasureInfo) -> Result<Change> {
        Ok(Change {
            collection: erasure.collection,
            key: erasure.key,
            kind: ChangeKind::Erased,
            from_revision: None,
            revision: None,
            seq: erasure.seq,
            timestamp: Timestamp::parse(&erasure.timestamp)?,
            actor: erasure.actor,
            transaction: None,
            fields: Vec::new(),
            unknown_fields: Vec::new(),
            erased_revisions: erasure.revisions,
        })
    }
}
