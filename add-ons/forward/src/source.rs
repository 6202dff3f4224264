//! The database whose records are sent. It hides how a cluster with several groups differs from other databases.

use std::sync::Arc;

use blockdb::api::Records;
use blockdb::api::feed_position::FeedPosition;
use blockdb::unstable::CollectionId;
use blockdb::{Code, Db, Error, LogBound, Record, Result, Timestamp};

/// A database that is open in this process, without checks of rights.
#[derive(Clone)]
pub struct Source {
    pub(crate) db: Db,
    replicas: Option<Arc<dyn Fn() -> Vec<Db> + Send + Sync>>,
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

impl Source {
    /// A single database, or a node of a cluster with one group.
    pub fn new(db: Db) -> Source {
        Source { db, replicas: None }
    }

    /// A cluster with several groups. `db` has all collections, and `replicas` returns the groups on this node.
    pub fn with_groups(db: Db, replicas: impl Fn() -> Vec<Db> + Send + Sync + 'static) -> Source {
        Source { db, replicas: Some(Arc::new(replicas)) }
    }

    /// The database in this process that has the files of `collection`, if there is one. It may be behind its leader.
    pub(crate) fn local_copy_of(&self, collection: &str) -> Option<Db> {
        match &self.replicas {
            None => Some(self.db.clone()),
            Some(replicas) => {
                replicas().into_iter().find(|db| db.database().collection(collection).is_ok())
            }
        }
    }

    /// The records of `range`.
    pub(crate) fn changes(&self, range: LogRange<'_>) -> Result<Records> {
        let LogRange { collection, id, after, last_seq, last_time } = range;
        if self.replicas.is_none() {
            return self.db.collection(collection).changes(after, last_seq);
        }

        // Only the feed of a prefix reaches other groups. It also has the collections with longer names.
        let cursor = match after {
            LogBound::Open => None,
            LogBound::Record { seq, time } => {
                let invalid_id_error = || Error::new(Code::Internal, format!("invalid id {id:?}"));
                let id = CollectionId::parse(id).ok_or_else(invalid_id_error)?;
                Some(FeedPosition { time_us: time.micros(), id, seq }.encode())
            }
            time => Some(time.to_string()),
        };
        let events = self.db.changes(collection, cursor.as_deref())?;
        let name = collection.to_owned();
        let is_too_new = move |record: &Record| last_time.is_some_and(|it| record.timestamp > it);
        let records = events
            .map(|event| event.map(|event| event.record))
            .take_while(move |record| !record.as_ref().is_ok_and(is_too_new))
            .filter(move |record| !record.as_ref().is_ok_and(|it| it.collection != name))
            .take_while(move |record| !record.as_ref().is_ok_and(|it| it.seq > last_seq));
        Ok(Box::new(records))
    }
}
