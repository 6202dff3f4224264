//! Transactions of the public API. A caller begins and ends one explicitly, or passes a function, which runs
//! again if its transaction was aborted.

mod collection;
mod named;
mod write_order;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::named::TransactionName;
use crate::api::db::Db;
use crate::api::engine::{Engine, TransactionSession};
use crate::api::request::RequestId;
use crate::api::retries::{ATTEMPTS_MIN, RetryState, is_retryable_abort};
use crate::collection::name::NAMES_COLLECTION;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::suspension;
pub use crate::transaction::locks::EnclosingTransactions;
use crate::transaction::locks::TransactionFunction;
use crate::transaction::session::SeriesCommit;
use crate::transaction::{
    CommittedRecord, CommittedTransaction, TransactionOptions, TransactionState,
};

pub use collection::{TransactionCollection, TransactionFind};
#[doc(hidden)]
pub use named::already_committed_error;
#[doc(hidden)]
pub use write_order::WriteOrder;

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
    /// Executes the calls, in this process or on a server.
    session: Box<dyn TransactionSession>,
    /// Has begun the session, and knows the settings of the collections.
    engine: Arc<dyn Engine>,
    /// Decides whether an abort is followed by another attempt.
    retries: RetryState,
    /// The order in which the collections were written, for sorting the records in the result of
    /// the commit. It is locked after a write has succeeded, and not during the write.
    write_order: Mutex<WriteOrder>,
    /// The request id of [`Db::begin_once`].
    name: Option<TransactionName>,
    is_read_only: bool,
    /// Marks the threads that run the transaction's function.
    function: Arc<TransactionFunction>,
}

/// Identifies a database in this process, whose handles share their shard, or the client of a server.
fn database_address(engine: &Arc<dyn Engine>) -> usize {
    engine.embedded().map_or(Arc::as_ptr(engine).addr(), |it| Arc::as_ptr(&it.shard).addr())
}

/// Refuses a write through `engine` from the function of one of its transactions. `spelling` says what to write instead.
#[inline]
pub(super) fn check_outside_of_function(
    engine: &Arc<dyn Engine>,
    spelling: impl FnOnce() -> String,
) -> Result<()> {
    if !TransactionFunction::is_running_on(|| database_address(engine)) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "this write is inside of a transaction but not a part of it, so a rollback would not take it back; make {}, \
         or write after the transaction has ended",
        spelling()
    )))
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
    pub(crate) fn from_commit(transaction: String, commit: CommittedTransaction) -> Self {
        CommitInfo::new(transaction, commit.time_us, commit.records())
    }

    fn new(transaction: String, time_us: Option<i64>, records: Vec<CommittedRecord>) -> Self {
        let timestamp = time_us.map(|us| Timestamp::from_micros(us).to_string());
        let records = records.into_iter().filter(|it| it.collection != NAMES_COLLECTION);
        CommitInfo { transaction, timestamp, records: records.map(WrittenInfo::from).collect() }
    }
}

impl From<SeriesCommit> for CommitInfo {
    fn from(commit: SeriesCommit) -> Self {
        CommitInfo::new(commit.id.to_string(), Some(commit.time_us), commit.records)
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
        if !options.read_only {
            check_outside_of_function(&self.engine, || {
                "its calls through the outer `tx`".to_owned()
            })?;
        }
        Transaction::begin_on(self.engine.clone(), options)
    }

    /// Runs `body` in a transaction and commits it. `body` must make all calls through `tx`. A write through
    /// the database or a collection is refused with `invalid_argument`, and so is any other call that would wait for the
    /// transaction's locks.
    ///
    /// An error of `body` rolls the transaction back and is returned, unless the transaction was aborted: by a conflict, a
    /// deadlock or a restart of the server. Then `body` runs again, whichever error it has returned. This continues until
    /// `timeout_ms` has passed since the first attempt, and for at least six attempts. So `body` must have no effects except
    /// through `tx`.
    ///
    /// An error of your own with the code `conflict` or `deadlock` asks for another attempt too. To return your own type of
    /// error, use [`Db::try_transaction`].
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
        self.run_with_retries(options, &mut body, |error| Some(error.code()))
    }

    /// Like [`Db::transaction`], for a function that returns the program's own type of error. The function runs again only
    /// if the transaction was aborted.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # db.create_collection("users", Default::default())?;
    /// use blockdb::doc;
    ///
    /// #[derive(Debug)]
    /// enum SignUpError {
    ///     NameTaken,
    ///     Database(blockdb::Error),
    /// }
    ///
    /// impl From<blockdb::Error> for SignUpError {
    ///     fn from(error: blockdb::Error) -> Self {
    ///         SignUpError::Database(error)
    ///     }
    /// }
    ///
    /// let sign_up = |name: &str| {
    ///     db.try_transaction(|tx| {
    ///         let users = tx.collection("users");
    ///         if users.get_for_update(name)?.is_some() {
    ///             return Err(SignUpError::NameTaken);
    ///         }
    ///         Ok(users.insert((name, doc! {}))?)
    ///     })
    /// };
    /// assert!(sign_up("ada").is_ok());
    /// assert!(matches!(sign_up("ada"), Err(SignUpError::NameTaken)));
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn try_transaction<T, E: From<Error>>(
        &self,
        body: impl FnMut(&Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        self.try_transaction_with(TransactionOptions::default(), body)
    }

    /// [`Db::try_transaction`] with options.
    pub fn try_transaction_with<T, E: From<Error>>(
        &self,
        options: TransactionOptions,
        mut body: impl FnMut(&Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        self.run_with_retries(options, &mut body, |_| None)
    }

    /// Runs `body` in transactions until one commits or its error is final.
    fn run_with_retries<T, E: From<Error>>(
        &self,
        options: TransactionOptions,
        body: &mut impl FnMut(&Transaction) -> Result<T, E>,
        error_code: fn(&E) -> Option<Code>,
    ) -> Result<T, E> {
        let attempt = |tx: &Transaction| tx.run_and_commit(body);
        // The function must not run again because of a wait, so it blocks the thread.
        suspension::run_blocking(|| self.begin(options)?.retry_loop(attempt, error_code))
    }
}

/// True if a transaction that failed with `code` runs again regardless of the time passed. `attempts` is the
/// number of attempts so far. [`Transaction::retry`] also considers the time.
#[doc(hidden)]
pub fn should_always_retry(code: Code, attempts: u32) -> bool {
    attempts < ATTEMPTS_MIN && is_retryable_abort(code)
}

impl Transaction {
    /// Begins the first attempt.
    pub(crate) fn begin_on(engine: Arc<dyn Engine>, options: TransactionOptions) -> Result<Self> {
        let session = engine.begin(options)?;
        let retries = RetryState::begin(session.pace(), options.timeout_ms);
        Ok(Transaction::new(session, engine, retries, options.read_only))
    }

    fn new(
        session: Box<dyn TransactionSession>,
        engine: Arc<dyn Engine>,
        retries: RetryState,
        is_read_only: bool,
    ) -> Self {
        let function = TransactionFunction::new(database_address(&engine), is_read_only);
        let write_order = Mutex::default();
        Transaction { session, engine, retries, write_order, name: None, is_read_only, function }
    }

    /// Begins the next attempt, which keeps the age and the name of this one.
    fn begin_again(&self, retries: RetryState) -> Result<Transaction> {
        let session = self.session.again()?;
        self.check_name_unused()?;
        let next = Transaction::new(session, self.engine.clone(), retries, self.is_read_only);
        Ok(Transaction { name: self.name.clone(), ..next })
    }

    /// Runs `body` as the transaction's function, and commits.
    fn run_and_commit<T, E: From<Error>>(
        &self,
        body: &mut impl FnMut(&Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let value = self.run_as_body(|| body(self))?;
        self.commit_session(false, None)?;
        Ok(value)
    }

    /// The session that executes the calls.
    pub(crate) fn session(&self) -> &dyn TransactionSession {
        &*self.session
    }

    /// Runs `attempt` on this transaction, and again on a new one after an abort. `error_code` returns the code of an error
    /// of BlockDB.
    pub(crate) fn retry_loop<T, E: From<Error>>(
        self,
        mut attempt: impl FnMut(&Transaction) -> Result<T, E>,
        error_code: fn(&E) -> Option<Code>,
    ) -> Result<T, E> {
        let mut tx = self;
        loop {
            let error = match attempt(&tx) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            match tx.next_attempt(error_code(&error))? {
                Some(next) => tx = next,
                None => return Err(error),
            }
        }
    }

    /// Returns the transaction for the next attempt, after this one failed with `code`; `None` if the failure
    /// is final. Rolls this transaction back and pauses for at most 13 ms. This is for callers that cannot
    /// pass a function to [`Db::transaction`].
    #[cfg_attr(doc, doc(hidden))]
    pub fn retry(&self, code: Code) -> Result<Option<Transaction>> {
        self.next_attempt(Some(code))
    }

    /// Like [`Transaction::retry`], after any error of the transaction's function. `code` is `None` if the error is not one
    /// of BlockDB. There is another attempt if the transaction was aborted, or if the function has asked for it with
    /// `conflict` or `deadlock`. There is none after a commit. A transaction of [`Db::begin_once`] fails with
    /// `already_committed` if another one has committed under its name.
    #[doc(hidden)]
    pub fn next_attempt(&self, code: Option<Code>) -> Result<Option<Transaction>> {
        // These steps must not run again because of a wait.
        suspension::run_blocking(|| {
            self.rollback();
            let should_retry = self.session.was_aborted() || code.is_some_and(is_retryable_abort);
            if self.state() == TransactionState::Committed {
                return Ok(None);
            }
            match should_retry.then(|| self.retries.pause_after_abort()).flatten() {
                Some(retries) => self.begin_again(retries).map(Some),
                None => self.check_name_after_failure(code).map(|()| None),
            }
        })
    }

    /// Runs the transaction's function on this thread. Until it returns, the engine refuses calls of this
    /// thread outside the transaction that would wait for the transaction's locks.
    pub(crate) fn run_as_body<T>(&self, function: impl FnOnce() -> T) -> T {
        struct LeaveGuard<'t>(&'t Transaction);
        impl Drop for LeaveGuard<'_> {
            fn drop(&mut self) {
                self.0.leave();
            }
        }
        self.enter();
        let _guard = LeaveGuard(self);
        function()
    }

    /// Marks the current thread as running the transaction's function. Until [`Transaction::leave`], calls of
    /// this thread through the database or a collection are refused with `invalid_argument` if they write, or would
    /// wait for the transaction's locks. Use this only for functions that run on one thread from start to
    /// end. [`Db::transaction`] does it automatically.
    #[cfg_attr(doc, doc(hidden))]
    pub fn enter(&self) {
        self.session.enter();
        self.function.enter();
    }

    /// [`Transaction::enter`] for the call of a client, which itself decides whether it may write.
    #[doc(hidden)]
    pub fn enter_for_client(&self) {
        self.session.enter();
    }

    /// Ends the effect of [`Transaction::enter`].
    #[cfg_attr(doc, doc(hidden))]
    pub fn leave(&self) {
        self.session.leave();
        self.function.leave();
    }

    /// Returns the list of running functions for the function of this transaction: the list of the current
    /// thread and this transaction. It is for asynchronous functions, which do not run on one thread. Run each
    /// call of the function with [`EnclosingTransactions::run_within`].
    #[cfg_attr(doc, doc(hidden))]
    pub fn enclosing_transactions(&self) -> EnclosingTransactions {
        EnclosingTransactions::current().run_within(|| {
            self.enter();
            EnclosingTransactions::current()
        })
    }

    /// The transaction's id. Its records contain it.
    pub fn id(&self) -> String {
        self.session.id()
    }

    /// Whether the transaction is open, or how it has ended.
    pub fn state(&self) -> TransactionState {
        self.session.state()
    }

    /// The time at which the transaction began.
    pub fn started_at(&self) -> Timestamp {
        self.session.started_at()
    }

    /// Returns a handle to a collection within the transaction.
    pub fn collection<'t>(&'t self, name: &str) -> TransactionCollection<'t> {
        TransactionCollection::new(self, name)
    }

    /// Commits all writes atomically. After the errors `conflict`, `deadlock`, `lock_timeout` and
    /// `transaction_expired`, run the whole transaction again. After an error with
    /// [`outcome_unknown`](Error::outcome_unknown), this is safe only for a transaction of [`Db::begin_once`].
    pub fn commit(self) -> Result<CommitInfo> {
        self.commit_by_ref()
    }

    /// [`Transaction::commit`] for callers that only borrow the transaction, such as bindings.
    #[cfg_attr(doc, doc(hidden))]
    pub fn commit_by_ref(&self) -> Result<CommitInfo> {
        self.commit_with_id(None)
    }

    /// [`Transaction::commit`] with the request id `id`. [`Db::committed`] returns the result later.
    pub fn commit_once(&self, id: &RequestId) -> Result<CommitInfo> {
        self.commit_with_id(Some(id))
    }

    pub(in crate::api) fn commit_with_id(&self, request: Option<&RequestId>) -> Result<CommitInfo> {
        let info = self.commit_session(true, request)?;
        let info = info.expect("commit returns its info if it is asked to");
        // A client may have repeated the commit, and received the stored result.
        Ok(self.write_order.lock().reorder_records(info))
    }

    /// The order of the writes so far, for a server that answers repeated commits.
    #[doc(hidden)]
    pub fn write_order(&self) -> WriteOrder {
        self.write_order.lock().clone()
    }

    /// Like [`Transaction::commit_once`], but the result may lack the records. In a cluster with several groups this is faster.
    #[doc(hidden)]
    pub fn commit_briefly(&self, id: &RequestId) -> Result<CommitInfo> {
        self.session.commit_briefly(id)
    }

    /// Begins a new attempt after a `conflict` or `deadlock`. It keeps the age of this transaction, so that
    /// it wins against younger ones.
    #[cfg_attr(doc, doc(hidden))]
    pub fn begin_next_attempt(&self) -> Result<Transaction> {
        suspension::run_blocking(|| self.begin_again(self.retries.clone()))
    }

    /// Rolls the transaction back. A second call does nothing.
    pub fn rollback(&self) {
        self.function.end();
        self.session.rollback();
    }
}
