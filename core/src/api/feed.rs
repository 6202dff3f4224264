//! The feed of commits: what a consumer asks for, and what it gets.
//!
//! A consumer that applies the events has, at the end of each commit, the records of that commit, without all that was
//! erased since. All events of a commit have one time, and no other commit of its group has this time.

use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};

use crate::api::find::IntoFilter;
use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::document::{Object, Timestamp};
use crate::error::Result;
pub use crate::shard::environment::feed_signals::FeedScope;

/// The collections and the part of a feed.
///
/// ```
/// # let db = blockdb::Db::open(":memory:")?;
/// use blockdb::{FeedQuery, doc};
/// let orders = db.create_collection("shop.orders", Default::default())?;
/// orders.insert_many([doc! { "cents": 5 }, doc! { "cents": 900 }])?;
/// let large = FeedQuery::prefix("shop.").filter(doc! { "cents": { "$gt": 100 } })?;
/// assert_eq!(db.changes_with(&large)?.count(), 1);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct FeedQuery {
    /// The collections.
    pub scope: FeedScope,
    /// The feed begins after this position. Without one, `changes` begins at the start, and `watch` with the next commit.
    pub after: LogBound,
    /// The last position of `changes`. `watch` has no end, and refuses one.
    pub until: LogBound,
    /// Only records that match it. Removals always pass.
    pub filter: Option<Object>,
}

impl FeedQuery {
    /// The whole feed of `scope`.
    pub fn new(scope: FeedScope) -> FeedQuery {
        FeedQuery { scope, after: LogBound::Open, until: LogBound::Open, filter: None }
    }

    /// The feed of one collection.
    pub fn collection(name: &str) -> FeedQuery {
        FeedQuery::new(FeedScope::Collection(name.to_owned()))
    }

    /// The feed of all collections whose names begin with `prefix`.
    pub fn prefix(prefix: &str) -> FeedQuery {
        FeedQuery::new(FeedScope::Prefix(prefix.to_owned()))
    }

    /// Sets the position after which it begins.
    pub fn after(self, after: impl Into<LogBound>) -> FeedQuery {
        FeedQuery { after: after.into(), ..self }
    }

    /// Sets its last position.
    pub fn until(self, until: impl Into<LogBound>) -> FeedQuery {
        FeedQuery { until: until.into(), ..self }
    }

    /// Sets its filter.
    pub fn filter(self, filter: impl IntoFilter) -> Result<FeedQuery> {
        Ok(FeedQuery { filter: Some(filter.into_filter()?), ..self })
    }
}

/// One step of a feed.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// What has happened.
    pub item: FeedItem,
    /// An opaque position. A feed that starts with this cursor continues after this event. It is also a valid
    /// position in the log of the event's collection, unless that was dropped.
    pub cursor: String,
    /// Whether this is the last event of its commit in this feed.
    pub ends_commit: bool,
}

/// The content of an [`Event`].
#[derive(Clone, Debug, PartialEq)]
pub enum FeedItem {
    /// A record was written.
    Record(Record),
    /// Records are gone. A copy must delete them too.
    Removal(Removal),
}

/// Records that have left the database. It has no documents and no personal keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Removal {
    /// Why they are gone.
    pub kind: RemovalKind,
    /// The name of their collection.
    pub collection: String,
    /// The commit time of the removal.
    #[serde(serialize_with = "serialize_as_text")]
    pub timestamp: Timestamp,
    /// The authenticated user who requested it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// The ranges of their `seq`, each with its first and its last one. Empty if the whole collection is gone.
    pub positions: Vec<(u64, u64)>,
    /// The keys whose newest revision is among them. A view must forget these keys, also if it has an earlier revision.
    /// Personal keys are missing, because `positions` has all their revisions.
    pub gone_keys: Vec<String>,
}

fn serialize_as_text<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(time)
}

/// The cause of a [`Removal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RemovalKind {
    /// Somebody has erased the records.
    Erasure,
    /// Their time of retention is over.
    Expiry,
    /// The collection was dropped.
    Drop,
    /// The collection was dropped, now or earlier, and its documents are deleted.
    Purge,
}

impl RemovalKind {
    /// Its name in all interfaces.
    pub fn as_str(self) -> &'static str {
        match self {
            RemovalKind::Erasure => "erasure",
            RemovalKind::Expiry => "expiry",
            RemovalKind::Drop => "drop",
            RemovalKind::Purge => "purge",
        }
    }

    /// The reverse of [`RemovalKind::as_str`].
    pub fn parse(name: &str) -> Option<RemovalKind> {
        [RemovalKind::Erasure, RemovalKind::Expiry, RemovalKind::Drop, RemovalKind::Purge]
            .into_iter()
            .find(|kind| kind.as_str() == name)
    }
}

impl Removal {
    /// Whether all records of the collection are gone.
    pub fn is_whole_collection(&self) -> bool {
        matches!(self.kind, RemovalKind::Drop | RemovalKind::Purge)
    }

    /// Whether the copy of `record`, which came earlier in the feed, is among the removed records.
    pub fn covers(&self, record: &Record) -> bool {
        let is_named = |(first, last): &(u64, u64)| (*first..=*last).contains(&record.seq);
        record.collection == self.collection
            && (self.is_whole_collection() || self.positions.iter().any(is_named))
    }

    /// The removal as one JSON object on one line.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers have a form in JSON")
    }
}

impl FeedItem {
    /// The name of its collection.
    pub fn collection(&self) -> &str {
        match self {
            FeedItem::Record(record) => &record.collection,
            FeedItem::Removal(removal) => &removal.collection,
        }
    }

    /// Its commit time.
    pub fn timestamp(&self) -> Timestamp {
        match self {
            FeedItem::Record(record) => record.timestamp,
            FeedItem::Removal(removal) => removal.timestamp,
        }
    }

    /// About the memory that its content needs.
    #[doc(hidden)]
    pub fn size_bytes(&self) -> usize {
        match self {
            FeedItem::Record(record) => record.key.len() + record.document.len_bytes(),
            FeedItem::Removal(Removal { positions, gone_keys, .. }) => {
                size_of_val(&positions[..]) + gone_keys.iter().map(String::len).sum::<usize>()
            }
        }
    }
}

impl Event {
    /// Its record, unless it is a removal.
    pub fn record(&self) -> Option<&Record> {
        match &self.item {
            FeedItem::Record(record) => Some(record),
            FeedItem::Removal(_) => None,
        }
    }

    /// Like [`Event::record`], but takes the record.
    pub fn into_record(self) -> Option<Record> {
        match self.item {
            FeedItem::Record(record) => Some(record),
            FeedItem::Removal(_) => None,
        }
    }

    /// The event as one JSON object on one line, with the field `record` or `removal`.
    pub fn to_json(&self) -> String {
        let (name, content) = match &self.item {
            FeedItem::Record(record) => ("record", record.to_json()),
            FeedItem::Removal(removal) => ("removal", removal.to_json()),
        };
        // Cursors have no characters that JSON escapes.
        let Event { cursor, ends_commit, .. } = self;
        format!(r#"{{"cursor":"{cursor}","{name}":{content},"ends_commit":{ends_commit}}}"#)
    }
}

/// Has the fields of [`Event::to_json`].
impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(Some(3))?;
        fields.serialize_entry("cursor", &self.cursor)?;
        match &self.item {
            FeedItem::Record(record) => fields.serialize_entry("record", record)?,
            FeedItem::Removal(removal) => fields.serialize_entry("removal", removal)?,
        }
        fields.serialize_entry("ends_commit", &self.ends_commit)?;
        fields.end()
    }
}

/// The events of one transaction or batch in a feed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Commit {
    /// What it has removed. Apply them before the records.
    pub removals: Vec<Removal>,
    /// What it has written.
    pub records: Vec<Record>,
    /// A feed that starts with this cursor continues with the next commit.
    pub cursor: String,
}

impl Commit {
    /// Adds the next event of a feed. Returns the commit if it is complete, and begins the next one.
    pub fn push(&mut self, event: Event) -> Option<Commit> {
        match event.item {
            FeedItem::Record(record) => self.records.push(record),
            FeedItem::Removal(removal) => self.removals.push(removal),
        }
        self.cursor = event.cursor;
        event.ends_commit.then(|| std::mem::take(self))
    }
}

/// Groups the events of a feed into whole commits. If the feed stops within one, that is left out.
///
/// ```
/// # let db = blockdb::Db::open(":memory:")?;
/// use blockdb::doc;
/// let orders = db.create_collection("orders", Default::default())?;
/// orders.insert_many([doc! {}, doc! {}])?;
/// for commit in blockdb::commits(db.changes("", None)?) {
///     assert_eq!(commit?.records.len(), 2);
/// }
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn commits(
    events: impl Iterator<Item = Result<Event>>,
) -> impl Iterator<Item = Result<Commit>> {
    let mut commit = Commit::default();
    events.filter_map(move |event| event.map(|event| commit.push(event)).transpose())
}

/// Sets `ends_commit` in the events of a feed that has an end.
pub(crate) fn mark_commits(
    events: impl Iterator<Item = Result<Event>>,
) -> impl Iterator<Item = Result<Event>> {
    let mut events = events.peekable();
    std::iter::from_fn(move || {
        Some(events.next()?.map(|event| {
            let is_later = |next: &Result<Event>| {
                next.as_ref().is_ok_and(|next| next.item.timestamp() != event.item.timestamp())
            };
            Event { ends_commit: event.ends_commit || events.peek().is_none_or(is_later), ..event }
        }))
    })
}
