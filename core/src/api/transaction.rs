//! Transactions of the public API. A caller begins and ends one explicitly, or passes a function, which runs
//! again after a conflict or a deadlock.

use serde::{Deserialize, Serialize};

use crate::api::db::Db;
use crate::api::engine::{Records, Session};
use crate::api::find::{FindQuery, IntoFilter, query_methods};
use crate::api::place::LogBound;
use crate::api::range::{IntoItem, KeyBounds, Keyed};
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::retries::Retries;
use crate::collection::query::Aggregate;
use crate::document::{Document, Object, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::shard::read::KeyRange;
pub use crate::transaction::locks::Running;
use crate::transaction::{Commit, CommittedRecord, TransactionOptions, TransactionState};

/// Minimum number of attempts, including the first, before [`Db::transaction`] gives up.
const ATTEMPTS_MIN: u32 = 6;

/// An open transaction. Dropping it rolls it back. It can be used from any thread, for one call at a time.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let db = blockdb::Db::open(dir.path())?;
/// use blockdb::{CollectionOptions, TransactionOptions, doc};
/// let accounts = db.create_collection("accounts", CollectionOptions::new().revisions(true))?;
/// let transfers = db.create_collection("transfers", Default::default())?;
/// accounts.insert(("ada", doc! { "cents": 500 }))?;
///
/// let tx = db.begin(TransactionOptions::default())?;
/// let ada = tx.collection("accounts").get("ada")?.expect("she has an account");
/// assert_eq!(ada.document, doc! { "cents": 500 });
/// tx.collection("accounts").put("ada", doc! { "cents": 300 }, None)?;
/// tx.collection("transfers").insert(("t-1", doc! { "from": "ada", "cents": 200 }))?;
/// assert_eq!(transfers.count()?, 0, "other calls do not see it yet");
/// let done = tx.commit()?;
/// assert_eq!(done.records.len(), 2);
///
/// let both = [accounts.get("ada")?.unwrap(), transfers.get("t-1")?.unwrap()];
/// assert_eq!(both[0].transaction, both[1].transaction);
/// assert_eq!(both[0].timestamp, both[1].timestamp);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Debug)]
pub struct Transaction {
    session: Box<dyn Session>,
    retries: Retries,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitInfo {
    /// The transaction's id. Its records contain it.
    pub transaction: String,
    /// Commit time, RFC 3339; `None` if nothing was written.
    pub timestamp: Option<String>,
    /// The records, in the order of the writes.
    pub records: Vec<WrittenInfo>,
}

/// A committed record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenInfo {
    /// The collection's name.
    pub collection: String,
    /// The key.
    pub key: String,
    /// Its sequence number in the collection's log.
    pub seq: u64,
    /// Revision of the key.
    pub revision: u64,
}

impl CommitInfo {
    pub(crate) fn of(transaction: String, commit: Commit) -> Self {
        CommitInfo {
            transaction,
            timestamp: commit.time_us.map(|us| Timestamp::from_micros(us).to_string()),
            records: commit.records().into_iter().map(WrittenInfo::from).collect(),
        }
    }
}

impl From<CommittedRecord> for WrittenInfo {
    fn from(record: CommittedRecord) -> Self {
        let CommittedRecord { collection, key, seq, revision } = record;
        WrittenInfo { collection, key, seq, revision }
    }
}

impl Db {
    /// Begins a transaction. End it with [`Transaction::commit`] or [`Transaction::rollback`].
    pub fn begin(&self, options: TransactionOptions) -> Result<Transaction> {
        Ok(Transaction::of(self.engine.begin(options)?, options))
    }

    /// Returns the result of the commit with the request id `id` ([`Transaction::commit_once`],
    /// [`Db::run_once`]), as long as it is stored. A server's client always gets `None`; it repeats the
    /// commit instead. The records are grouped by collection.
    pub fn committed(&self, id: &RequestId) -> Result<Option<CommitInfo>> {
        self.engine.outcome(id)
    }

    /// Runs `body` in a transaction and commits it. `body` must make all calls through `tx`. A call through
    /// the database or a collection that would wait for the transaction's locks is refused with
    /// `invalid_argument`.
    ///
    /// After a `conflict` or `deadlock`, `body` runs again. This continues until `timeout_ms` has passed
    /// since the first attempt, and for at least six attempts. Any other error rolls the transaction back and
    /// is returned. Because of the repetitions, `body` must have no effects except through `tx`.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// use blockdb::doc;
    /// # db.create_collection("events", Default::default())?;
    /// let count = db.transaction(|tx| {
    ///     let events = tx.collection("events");
    ///     events.insert(("e-1", doc! { "user": "u1" }))?;
    ///     events.insert(("e-2", doc! { "user": "u1" }))?;
    ///     events.find(doc! { "user": "u1" })?.count()
    /// })?;
    /// assert_eq!(count, 2);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn transaction<T>(&self, body: impl FnMut(&Transaction) -> Result<T>) -> Result<T> {
        self.transaction_with(TransactionOptions::default(), body)
    }

    /// [`Db::transaction`] with options. Each attempt has the timeout `timeout_ms`. Once `timeout_ms` has
    /// passed since the first attempt, another one begins only if there were fewer than six.
    pub fn transaction_with<T>(
        &self,
        options: TransactionOptions,
        mut body: impl FnMut(&Transaction) -> Result<T>,
    ) -> Result<T> {
        let attempt = |tx: &Transaction| {
            let value = tx.run(|| body(tx))?;
            tx.session.commit(false, None)?;
            Ok(value)
        };
        // The function must not run again because of a wait, so it blocks the thread.
        suspension::blocking(|| self.begin(options)?.retried(attempt))
    }
}

/// True if a transaction that failed with `code` runs again regardless of the time passed. `attempts` is the
/// number of attempts so far. [`Transaction::retry`] also considers the time.
pub fn is_run_again(code: Code, attempts: u32) -> bool {
    attempts < ATTEMPTS_MIN && matches!(code, Code::Conflict | Code::Deadlock)
}

impl Transaction {
    /// Creates the first attempt from a session that was begun with `options`.
    pub(crate) fn of(session: Box<dyn Session>, options: TransactionOptions) -> Self {
        let retries = Retries::begin(session.pace(), options.timeout_ms);
        Transaction { session, retries }
    }

    /// The session that executes the calls.
    pub(crate) fn session(&self) -> &dyn Session {
        &*self.session
    }

    /// Runs `attempt` on this transaction, and again on a new one after a conflict or a deadlock.
    pub(crate) fn retried<T>(
        self,
        mut attempt: impl FnMut(&Transaction) -> Result<T>,
    ) -> Result<T> {
        let mut tx = self;
        loop {
            let error = match attempt(&tx) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            match tx.retry(error.code())? {
                Some(next) => tx = next,
                None => return Err(error),
            }
        }
    }

    /// Returns the transaction for the next attempt, after this one failed with `code`; `None` if the failure
    /// is final. Rolls this transaction back and pauses for at most 13 ms. This is for callers that cannot
    /// pass a function to [`Db::transaction`].
    pub fn retry(&self, code: Code) -> Result<Option<Transaction>> {
        // These steps must not run again because of a wait.
        suspension::blocking(|| {
            self.rollback();
            let Some(retries) = self.retries.next(code) else { return Ok(None) };
            Ok(Some(Transaction { session: self.session.again()?, retries }))
        })
    }

    /// Runs the transaction's function on this thread. Until it returns, the engine refuses calls of this
    /// thread outside the transaction that would wait for the transaction's locks.
    pub(crate) fn run<T>(&self, function: impl FnOnce() -> T) -> T {
        struct Left<'t>(&'t Transaction);
        impl Drop for Left<'_> {
            fn drop(&mut self) {
                self.0.leave();
            }
        }
        self.enter();
        let _left = Left(self);
        function()
    }

    /// Marks the current thread as running the transaction's function. Until [`Transaction::leave`], calls of
    /// this thread through the database or a collection are refused with `invalid_argument` if they would
    /// wait for the transaction's locks. Use this only for functions that run on one thread from start to
    /// end. [`Db::transaction`] does it automatically.
    pub fn enter(&self) {
        self.session.enter();
    }

    /// Ends the effect of [`Transaction::enter`].
    pub fn leave(&self) {
        self.session.leave();
    }

    /// Returns the list of running functions for the function of this transaction: the list of the current
    /// thread and this transaction. It is for asynchronous functions, which do not run on one thread. Run each
    /// call of the function with [`Running::within`].
    pub fn inside(&self) -> Running {
        Running::here().within(|| {
            self.enter();
            Running::here()
        })
    }

    /// The transaction's id. Its records contain it.
    pub fn id(&self) -> String {
        self.session.id()
    }

    /// Its state.
    pub fn state(&self) -> TransactionState {
        self.session.state()
    }

    /// When it began.
    pub fn started_at(&self) -> Timestamp {
        self.session.started_at()
    }

    /// Returns a handle to a collection within the transaction.
    pub fn collection<'t>(&'t self, name: &str) -> TransactionCollection<'t> {
        TransactionCollection { session: &*self.session, name: name.to_owned() }
    }

    /// Commits all writes atomically. After the errors `conflict`, `deadlock`, `lock_timeout` and
    /// `transaction_expired`, run the whole transaction again.
    pub fn commit(self) -> Result<CommitInfo> {
        self.commit_now()
    }

    /// [`Transaction::commit`] for callers that only borrow the transaction, such as bindings.
    pub fn commit_now(&self) -> Result<CommitInfo> {
        let info = self.session.commit(true, None)?;
        Ok(info.expect("commit returns its info if it is asked to"))
    }

    /// [`Transaction::commit_now`] with the request id `id`. [`Db::committed`] returns the result later.
    pub fn commit_once(&self, id: &RequestId) -> Result<CommitInfo> {
        let info = self.session.commit(true, Some(id))?;
        Ok(info.expect("commit returns its info if it is asked to"))
    }

    /// Like [`Transaction::commit_once`], but the result may lack the records. In a cluster with several groups this is faster.
    #[doc(hidden)]
    pub fn commit_briefly(&self, id: &RequestId) -> Result<CommitInfo> {
        self.session.commit_briefly(id)
    }

    /// Begins a new attempt after a `conflict` or `deadlock`. It keeps the age of this transaction, so that
    /// it wins against younger ones.
    pub fn again(&self) -> Result<Transaction> {
        let session = suspension::blocking(|| self.session.again())?;
        Ok(Transaction { session, retries: self.retries.clone() })
    }

    /// Rolls the transaction back. A second call does nothing.
    pub fn rollback(&self) {
        self.session.rollback();
    }
}

/// A collection within a transaction. Reads include the transaction's own writes. Records that are not
/// committed yet have `seq` 0 and no meaningful timestamp.
#[derive(Clone, Debug)]
pub struct TransactionCollection<'t> {
    session: &'t dyn Session,
    name: String,
}

impl<'t> TransactionCollection<'t> {
    /// [`Collection::insert`](crate::Collection::insert); returns the key.
    pub fn insert(&self, item: impl IntoItem) -> Result<String> {
        self.session.insert(&self.name, Keyed::of(item))
    }

    /// [`Collection::put`](crate::Collection::put); returns the key. `expect` includes revisions that the
    /// transaction has written.
    pub fn put(&self, key: &str, document: Document, expect: Option<u64>) -> Result<String> {
        self.session.put(&self.name, key, document, expect)
    }

    /// [`Collection::get`](crate::Collection::get).
    pub fn get(&self, key: &str) -> Result<Option<Record>> {
        self.session.get(&self.name, key, false)
    }

    /// [`TransactionCollection::get`] for a record that the transaction will change. It locks the key for writing, so
    /// that concurrent transactions take turns. After an ordinary read, all but one of them would fail with `deadlock`
    /// and run again. Errors: `read_only` in a read-only transaction.
    pub fn get_for_update(&self, key: &str) -> Result<Option<Record>> {
        self.session.get(&self.name, key, true)
    }

    /// [`Collection::scan`](crate::Collection::scan). The result does not include writes that the transaction
    /// makes after this call.
    pub fn scan(&self, range: impl KeyBounds) -> Result<Records> {
        self.scan_range(range.into_key_range(), None)
    }

    /// [`Collection::scan_prefix`](crate::Collection::scan_prefix).
    pub fn scan_prefix(&self, prefix: &str) -> Result<Records> {
        self.scan_range(KeyRange::prefix(prefix.as_bytes()), None)
    }

    /// [`Collection::scan_range`](crate::Collection::scan_range), at most `limit` records.
    pub fn scan_range(&self, range: KeyRange, limit: Option<u64>) -> Result<Records> {
        self.session.scan(&self.name, &range, limit)
    }

    /// [`Collection::find`](crate::Collection::find).
    pub fn find(&self, filter: impl IntoFilter) -> Result<TransactionFind<'t>> {
        let query = FindQuery::new(filter.into_filter()?)?;
        Ok(TransactionFind { session: self.session, name: self.name.clone(), query })
    }

    /// [`Collection::find_as`](crate::Collection::find_as).
    pub fn find_as(&self, query: FindQuery) -> TransactionFind<'t> {
        TransactionFind { session: self.session, name: self.name.clone(), query }
    }

    /// Counts the keys.
    pub fn count(&self) -> Result<u64> {
        self.find(Object::new())?.count()
    }

    /// [`Collection::aggregate`](crate::Collection::aggregate). It reads all records that match, and a server sends the
    /// needed fields of them to the client.
    pub fn aggregate(&self, query: &Aggregate) -> Result<Vec<Document>> {
        refuse_past(
            LogBound::moment(query.as_of.as_deref(), query.as_of_seq)?,
            query.all_revisions,
        )?;
        self.session.aggregate(&self.name, query)
    }
}

/// Refuses a query for an earlier moment or for all revisions, because all reads of a transaction see one state.
fn refuse_past(as_of: LogBound, all_revisions: bool) -> Result<()> {
    match as_of {
        LogBound::Open if all_revisions => Err(Error::invalid(
            "a transaction cannot search all revisions; make this call outside of it",
        )),
        LogBound::Open => Ok(()),
        _ => Err(Error::invalid(
            "a transaction cannot read an earlier point in time; make this call outside of it",
        )),
    }
}

/// A query within a transaction.
#[derive(Clone, Debug)]
pub struct TransactionFind<'t> {
    session: &'t dyn Session,
    name: String,
    query: FindQuery,
}

impl TransactionFind<'_> {
    query_methods!();

    /// Returns an iterator that reads records on demand.
    pub fn iter(&self) -> Result<Records> {
        refuse_past(self.query.as_of, self.query.all_revisions)?;
        self.session.find(&self.name, &self.query)
    }

    /// Counts the records that match. The limit is ignored.
    pub fn count(&self) -> Result<u64> {
        refuse_past(self.query.as_of, self.query.all_revisions)?;
        self.session.count(&self.name, &self.query)
    }
}
