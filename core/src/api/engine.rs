//! The operations of a database, as traits. The embedded engine and the client of a server implement them.
//! [`Db`], [`Collection`] and [`Transaction`] call only these traits, so a program works the same with a
//! local folder and with a server.
//!
//! ```text
//!   Db, Collection, Transaction ──▶ Engine ──┬── embedded: opens the folder in this process
//!        (public types)                      └── remote: connects to a server (feature `client`)
//! ```
//!
//! All calls block and can be made from any thread. The public types have already converted the arguments and
//! checked everything that needs no database: filters, ranges and page limits. [`crate::api::catalogue`]
//! lists the same operations for other interfaces.
//!
//! [`Db`]: crate::Db
//! [`Collection`]: crate::Collection
//! [`Transaction`]: crate::Transaction

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::api::Db;
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::feed::{Event, FeedQuery};
use crate::api::find::aggregate::group_records;
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::info::CollectionInfo;
use crate::api::leaves::{VerifiedLeafRef, VerifiedLeaves};
use crate::api::operation::OperationExecution;
use crate::api::operation_list::{OperationList, OperationResults};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::KeyedDocument;
use crate::api::record::{Record, RecordRef};
use crate::api::request::RequestId;
use crate::api::results::{BulkResult, InsertMany};
use crate::api::retries::RetryTimer;
use crate::api::server_engine::ServerEngine;
use crate::api::transaction::CommitInfo;
use crate::api::trust::Trust;
use crate::api::watch::Stopper;
use crate::backup::BackupReport;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::query::{Aggregate, Aggregation, EventTime};
use crate::shard::entry::Actor;
use crate::shard::read::KeyRange;
use crate::transaction::{TransactionOptions, TransactionState};
use crate::verify::{VerifyOptions, VerifyReport};

/// An iterator that reads records on demand. It ends after the first error.
pub type Records = Box<dyn Iterator<Item = Result<Record>> + Send>;

/// An iterator that describes collections on demand.
pub type CollectionInfos = Box<dyn Iterator<Item = Result<CollectionInfo>> + Send>;

/// A function that a scan calls for each record.
pub type RecordVisitor<'a> = &'a mut dyn FnMut(RecordRef<'_>) -> Result<()>;

/// Opens the files of a database read-only.
pub type ReadOnlyOpener<'a> = Box<dyn FnOnce() -> Result<Arc<Database>> + 'a>;

/// Progress callback of long operations: the amount of work done, and the total.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// Called after each committed batch with the number of items processed and the result so far.
pub type OnBatchCommitted<'a> = &'a mut dyn FnMut(u64, &BulkResult);

/// The position of a feed after events that it has left out.
#[derive(Debug)]
pub struct FeedProgress {
    /// A feed that starts with this cursor misses nothing.
    pub cursor: String,
    /// The collection about which the cursor reveals something, if there is one.
    pub collection: Option<String>,
}

/// A feed that follows a log. It returns events as they are committed, and has no end.
pub trait ChangeFeed: Send {
    /// Returns the next event, or `None` if none was committed within `timeout`.
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>>;
    /// Whether its events have `ends_commit`. Otherwise all events of a commit must become available at once.
    fn marks_commits(&self) -> bool {
        false
    }
    /// Returns its position if it has left out events since the last one that it has returned.
    fn take_progress(&mut self) -> Option<FeedProgress>;
    /// Is ready if events may have been committed since `next` returned `None`. Returns `None` if the feed cannot know this.
    fn poll_news(&self, _context: &mut Context<'_>) -> Option<Poll<()>> {
        None
    }
    /// Returns a handle that ends the feed from any thread. `next` then returns immediately, now and on later
    /// calls.
    fn stopper(&self) -> Stopper;
    /// Returns the cursor after which the feed has begun. Only valid before the first call of `next`.
    fn start_cursor(&self) -> Option<String> {
        None
    }
    /// Like `next`, but returns early with a warning, and without an event, if the feed has one.
    fn next_or_warning(
        &mut self,
        timeout: Duration,
    ) -> Result<(Option<Event>, Option<crate::Warning>)> {
        Ok((self.next(timeout)?, None))
    }
}

/// A database. Each operation is documented at the public method that calls it.
pub trait Engine: Debug + Send + Sync {
    /// Executes an [`Operation`](crate::api::operation::Operation).
    fn perform(&self, execution: &dyn OperationExecution) -> Result<()>;
    /// [`Db::collections`](crate::Db::collections), after the name `after_name`
    fn collections(&self, prefix: &str, after_name: Option<&str>) -> Result<CollectionInfos>;
    /// [`Db::begin`](crate::Db::begin)
    fn begin(&self, options: TransactionOptions) -> Result<Box<dyn TransactionSession>>;
    /// [`Db::run`](crate::Db::run)
    fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        request: Option<&RequestId>,
    ) -> Result<OperationResults>;
    /// Returns the result of the transaction that was committed under the id `request`. Returns `None` if no
    /// such result is stored.
    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>>;
    /// Like [`Engine::outcome`], for an id that may still be committed later. But the transaction `abandoned_id` cannot
    /// commit afterwards.
    fn find_commit(
        &self,
        request: &RequestId,
        _abandoned_id: Option<&str>,
    ) -> Result<Option<CommitInfo>> {
        self.outcome(request)
    }
    /// [`Db::changes_with`](crate::Db::changes_with), without `ends_commit`
    fn changes(&self, query: &FeedQuery) -> Result<Events>;
    /// [`Db::watch_with`](crate::Db::watch_with)
    fn watch(&self, query: &FeedQuery) -> Result<Box<dyn ChangeFeed>>;
    /// [`Db::backup`](crate::Db::backup)
    fn backup(&self, dir: &Path) -> Result<BackupReport>;
    /// [`Db::close`](crate::Db::close)
    fn close(&self) -> Result<()>;

    /// [`Collection::insert`](crate::Collection::insert)
    fn insert(
        &self,
        name: &str,
        item: KeyedDocument,
        request: Option<&RequestId>,
    ) -> Result<Record>;
    /// [`Collection::put`](crate::Collection::put)
    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<&RequestId>,
    ) -> Result<Record>;
    /// [`Collection::insert_many`](crate::Collection::insert_many)
    fn insert_many(
        &self,
        name: &str,
        items: &mut dyn Iterator<Item = BulkInput>,
        options: InsertMany,
        on_commit: OnBatchCommitted<'_>,
    ) -> Result<BulkResult> {
        self.insert_by_rules(name, items, options.into(), on_commit)
    }
    /// [`Engine::insert_many`] with the options that only servers set
    fn insert_by_rules(
        &self,
        name: &str,
        items: &mut dyn Iterator<Item = BulkInput>,
        options: BulkInsertOptions,
        on_commit: OnBatchCommitted<'_>,
    ) -> Result<BulkResult>;
    /// [`Collection::get`](crate::Collection::get) of `revision`, or of the newest revision if it is `None`
    fn get(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Option<Record>>;
    /// [`Collection::get_as_of`](crate::Collection::get_as_of)
    fn get_as_of(&self, name: &str, key: &str, as_of: LogBound) -> Result<Option<Record>>;
    /// [`Collection::get_many`](crate::Collection::get_many)
    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>>;
    /// [`Collection::history`](crate::Collection::history)
    fn history(&self, name: &str, key: &str) -> Result<Vec<Record>>;
    /// [`Collection::scan`](crate::Collection::scan) of the state `as_of`
    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records>;
    /// [`Scan::for_each`](crate::Scan::for_each)
    fn scan_each(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: RecordVisitor<'_>,
    ) -> Result<()> {
        self.scan(name, range, limit, as_of)?
            .try_for_each(|record| visit(RecordRef::from(&record?)))
    }
    /// [`Collection::find`](crate::Collection::find)
    fn find(&self, name: &str, query: &FindQuery) -> Result<Records>;
    /// [`Find::page`](crate::Find::page)
    fn page(&self, name: &str, query: &FindQuery, limit: u64, cursor: Option<&str>)
    -> Result<Page>;
    /// [`Find::explain`](crate::Find::explain)
    fn explain(&self, name: &str, query: &FindQuery) -> Result<Explain>;
    /// [`Collection::count`](crate::Collection::count) of all keys, or of those that match `query`
    fn count(&self, name: &str, query: Option<&FindQuery>) -> Result<u64>;
    /// [`Collection::revisions`](crate::Collection::revisions)
    fn revisions(&self, name: &str, span: LogSpan) -> Result<Records>;
    /// [`Collection::get_verified`](crate::Collection::get_verified)
    fn get_verified(&self, name: &str, key: &str, trust: &Trust) -> Result<Record>;
    /// [`Collection::scan_verified`](crate::Collection::scan_verified)
    fn scan_verified(
        &self,
        name: &str,
        after: Option<u64>,
        until: Option<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Records>;
    /// [`Collection::leaves_verified`](crate::Collection::leaves_verified)
    fn leaves_verified(
        &self,
        _name: &str,
        _first_seq: u64,
        _end_seq: u64,
        _trust: &Arc<Trust>,
    ) -> Result<VerifiedLeaves> {
        let detail =
            "verified leaves are for clients of a server; use `verify` for a database folder";
        Err(Error::new(Code::Unsupported, detail))
    }
    /// [`Db::verify`](crate::Db::verify) for a client of a server, whose handle is `db`. `None` for all other engines.
    fn verify_as_client(
        &self,
        _db: &Db,
        _options: &VerifyOptions,
        _progress: Progress<'_>,
    ) -> Option<Result<VerifyReport>> {
        None
    }
    /// Passes verified leaves of a log, given by its name and its origin, to `visit` in batches. The caller must look for the erasures of
    /// missing documents.
    fn visit_leaves(
        &self,
        _log: (&str, &str),
        _seqs: std::ops::Range<u64>,
        _trust: &Arc<Trust>,
        _visit: &mut dyn FnMut(&[VerifiedLeafRef<'_>]) -> Result<()>,
    ) -> Result<()> {
        Err(Error::new(Code::Unsupported, "verified leaves are for clients of a server"))
    }
    /// The embedded database, for operations that need its files; `None` for a server.
    fn embedded(&self) -> Option<&Arc<Database>> {
        None
    }

    /// The id of the database, without I/O. `None` if no server has sent it yet.
    fn database_id(&self) -> Option<CollectionId> {
        self.embedded().map(|database| database.shard.env.root_database_id)
    }

    /// If this is a local client of a shared folder: a function that opens its files read-only.
    fn shared_folder(&self) -> Option<ReadOnlyOpener<'_>> {
        None
    }

    /// The same engine for one user of a server; `None` if this is a client.
    #[doc(hidden)]
    fn acting_for(&self, _actor: Actor) -> Option<Box<dyn ServerEngine>> {
        None
    }
}

/// An iterator that reads events on demand.
pub type Events = Box<dyn Iterator<Item = Result<Event>> + Send>;

/// An open transaction. Dropping it rolls it back.
pub trait TransactionSession: Debug + Send + Sync {
    /// The transaction's id. Its records contain it.
    fn id(&self) -> String;
    /// Its state.
    fn state(&self) -> TransactionState;
    /// When it began.
    fn started_at(&self) -> Timestamp;
    /// Inserts a new key and returns it.
    fn insert(&self, name: &str, item: KeyedDocument) -> Result<String>;
    /// Appends a revision and returns the key.
    fn put(&self, name: &str, key: &str, document: Document, expect: Option<u64>)
    -> Result<String>;
    /// Returns the newest revision, including the transaction's own writes. `for_update` locks the key for writing.
    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>>;
    /// Returns the records in a range of keys.
    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records>;
    /// Returns the records that match. The caller applies `skip`, so the query has none.
    fn find(&self, name: &str, query: &FindQuery) -> Result<Records>;
    /// Counts the records that match.
    fn count(&self, name: &str, query: &FindQuery) -> Result<u64>;
    /// Returns the groups of the records that match. Reads only the fields that are needed.
    fn aggregate(
        &self,
        name: &str,
        request: &Aggregate,
        event_time: Option<&Arc<EventTime>>,
    ) -> Result<Vec<Document>> {
        let aggregation = Aggregation::with_event_time(request, event_time)?;
        let mut fields = aggregation.fields();
        // Without any field, whole documents would be read.
        fields.push("$key".to_owned());
        let query = FindQuery::new(request.filter_with_zone())?.fields(&fields)?;
        group_records(&aggregation, || self.find(name, &query))
    }
    /// Called before the transaction executes `list`, which it will commit under `request`. Returns the commit if another
    /// transaction has executed the list meanwhile.
    fn begin_list(
        &self,
        _list: &OperationList,
        _request: Option<&RequestId>,
    ) -> Result<Option<CommitInfo>> {
        Ok(None)
    }
    /// Commits all writes atomically. If `wants_info` is false, returns `None` instead of building a `CommitInfo`.
    fn commit(&self, wants_info: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>>;
    /// Like [`TransactionSession::commit`], but the result may lack the records. This can be faster.
    #[doc(hidden)]
    fn commit_briefly(&self, request: &RequestId) -> Result<CommitInfo> {
        Ok(self.commit(true, Some(request))?.expect("commit returns its info if it is asked to"))
    }

    /// Rolls the transaction back. A second call does nothing.
    fn rollback(&self);
    /// Whether the database has ended the transaction without a commit, for a cause that another attempt can avoid: a
    /// conflict, a deadlock or the loss of its server.
    fn was_aborted(&self) -> bool {
        false
    }
    /// Whether a commit was sent to a server, and has got no definite response.
    fn is_commit_in_doubt(&self) -> bool {
        false
    }
    /// Begins a new attempt after an abort. It keeps the age of this transaction, so that it
    /// wins against younger ones.
    fn again(&self) -> Result<Box<dyn TransactionSession>>;
    /// The clock and the random source for pauses between attempts.
    fn pace(&self) -> RetryTimer;
    /// Records that the current thread starts running this transaction's function.
    fn enter(&self);
    /// Records that the current thread has left the function.
    fn leave(&self);
}

/// [`Db::changes_with`](crate::Db::changes_with) for any handle.
pub(super) fn read_changes(engine: &dyn Engine, query: &FeedQuery) -> Result<Events> {
    Ok(Box::new(crate::api::feed::mark_commits(engine.changes(query)?)))
}
