//! The database whose records are sent. It hides how a cluster with several groups differs from other databases.

use blockdb::api::feed_position::FeedPosition;
use blockdb::unstable::CollectionId;
use blockdb::{Code, Db, Error, Event, FeedItem, FeedQuery, LogBound, Result, Timestamp};

use crate::event::Position;

/// A database that is open in this process, without checks of rights.
#[derive(Clone)]
pub struct Source {
    pub(crate) db: Db,
    has_groups: bool,
}

/// A part of the log of one collection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogRange<'a> {
    pub collection: &'a str,
    pub id: &'a str,
    pub after: LogBound,
    pub last_seq: u64,
    /// No record of the range is newer.
    pub last_time: Option<Timestamp>,
}

/// The records and erasures of one log, in its order.
pub(crate) type LogItems = Box<dyn Iterator<Item = Result<(Position, FeedItem)>>>;

impl Source {
    /// A single database, or a node of a cluster with one group.
    pub fn new(db: Db) -> Source {
        Source { db, has_groups: false }
    }

    /// A cluster with several groups. `db` has all collections.
    pub fn with_groups(db: Db) -> Source {
        Source { db, has_groups: true }
    }

    /// The items of `range`. Errors: `precondition_failed` if the range begins in another log; `collection_not_found` if
    /// the collection was dropped.
    pub(crate) fn read(&self, range: LogRange<'_>) -> Result<LogItems> {
        let LogRange { collection, id, after, last_seq, last_time } = range;
        // Feeds find a collection by its name, which can belong to a new one by now.
        if self.db.collection(collection).describe()?.id != id {
            return Err(Error::new(Code::CollectionNotFound, format!("{collection} was dropped")));
        }
        let id = CollectionId::parse(id).ok_or_else(|| internal_error("id", id))?;
        let query = if !self.has_groups {
            FeedQuery::collection(collection).after(after).until(last_seq)
        } else if self.db.database().backups().may_follow() {
            // Only the feed of a prefix reaches other groups. It also has the collections with longer names.
            let after = match after {
                LogBound::Record { seq, time } => {
                    LogBound::Event(FeedPosition { time_us: time.micros(), id, seq })
                }
                after => after,
            };
            FeedQuery::prefix(collection)
                .after(after)
                .until(last_time.map_or_default(LogBound::from))
        } else {
            let detail = "nodes of 0.3 report no erasures to other groups; upgrade all nodes";
            return Err(Error::new(Code::Unavailable, detail));
        };
        let place = move |event: Result<Event>| {
            let Event { item, cursor, .. } = event?;
            let position =
                FeedPosition::decode(&cursor).ok_or_else(|| internal_error("cursor", &cursor))?;
            let own_position = Position { seq: position.seq, time: item.timestamp() };
            Ok((position.id == id && position.seq <= last_seq).then_some((own_position, item)))
        };
        Ok(Box::new(
            self.db.changes_with(&query)?.filter_map(move |event| place(event).transpose()),
        ))
    }
}

fn internal_error(what: &str, text: &str) -> Error {
    Error::new(Code::Internal, format!("invalid {what} {text:?}"))
}
