//! The API for async code: [`Db`], [`Collection`] and [`Transaction`] with the calls and results of the blocking types. It
//! works with every runtime, and its futures and streams are `Send`.
//!
//! Each call runs the blocking one on a thread of BlockDB. A call that waits for a lock, or a feed that waits for a record,
//! needs no thread. If a future is dropped while its call waits for a lock, the call has no effect. Otherwise it runs to its
//! end. So a write is never partial.
//!
//! ```
//! # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
//! # runtime.block_on(async {
//! use blockdb::{aio, doc};
//! let db = aio::Db::open(":memory:").await?;
//! let events = db.create_collection("events", Default::default()).await?;
//! let mut news = events.watch(None).await?;
//!
//! events.insert(("e-1", doc! { "user": "u1" })).await?;
//! events.insert_many([("e-2", doc! { "user": "u1" }), ("e-3", doc! { "user": "u2" })]).await?;
//! assert!(events.get("e-1").await?.is_some());
//!
//! let of_user = events.find(doc! { "user": "u1" })?.sort("-$seq")?;
//! assert_eq!(of_user.count().await?, 2);
//! assert_eq!(of_user.skip(1).limit(20).all().await?[0].key, "e-1");
//!
//! let mut records = events.scan_prefix("e-", None).reverse(true);
//! while let Some(record) = records.next().await {
//!     println!("{}", record?.to_json());
//! }
//! assert_eq!(news.next().await.unwrap()?.record().unwrap().key, "e-1");
//! db.close().await
//! # }).unwrap();
//! ```
//!
//! [`Db::blocking`] and [`Collection::blocking`] return the blocking handles, and `From` converts in both directions.

#[macro_use]
mod offloading;

mod builderless_calls;
mod collection;
mod find;
mod paged_reads;
mod stream;
mod transaction;

use std::path::Path;
use std::time::Duration;

use self::offloading::offload_resumable;
use crate::access::{AccessRequest, AccessResult};
use crate::api;
use crate::api::calls::{current_cancellation_flag, run_blocking};
use crate::backup::BackupReport;
use crate::collection::CollectionOptions;
use crate::collection::descriptor::Tombstone;
use crate::database::archive::garbage_collection::{ArchiveOptions, ArchiveReport};
use crate::database::encrypt::EncryptionStatus;
use crate::database::proofs::keyring::{KeyPair, KeySource};
use crate::database::stats::DatabaseStats;
use crate::erasure::expire::ExpiryReport;
use crate::erasure::subjects::{SubjectExport, SubjectReport};
use crate::error::{Error, Result};
use crate::transaction::TransactionOptions;
use crate::verify::{VerifyOptions, VerifyReport};
use crate::{
    CollectionInfo, CommitInfo, Event, OperationList, OperationResults, Options, RecoveryReport,
    RequestId, SubjectOptions,
};

pub use self::collection::Collection;
pub use self::find::{Find, FindArgument, TransactionFind};
pub use self::stream::{Stream, Watch};
pub use self::transaction::{Transaction, TransactionCollection};

/// An open database for async code. It is cheap to clone. [`crate::Db`] describes the calls in detail.
#[derive(Clone, Debug)]
pub struct Db(api::Db);

impl From<api::Db> for Db {
    fn from(db: api::Db) -> Self {
        Db(db)
    }
}

impl From<Db> for api::Db {
    fn from(db: Db) -> Self {
        db.0
    }
}

impl Db {
    /// Opens the database in the folder `path`, and creates it if it is missing. `:memory:` opens a new one in memory
    /// ([`crate::Db::open`]).
    pub async fn open(path: impl AsRef<Path>) -> Result<Db> {
        Db::open_with(Options::new(), path).await
    }

    /// Opens the database in the folder `path` with these options ([`crate::Options::open`]).
    pub async fn open_with(options: Options, path: impl AsRef<Path>) -> Result<Db> {
        let path = path.as_ref().to_owned();
        offload_resumable(move || options.open(&path)).await.map(Db)
    }

    /// Connects to a server. It needs the feature `client` ([`crate::Db::connect`]).
    #[cfg(feature = "client")]
    pub async fn connect(urls: &str) -> Result<Db> {
        Db::connect_with(crate::ConnectOptions::new(), urls).await
    }

    /// Connects to a server with these options, such as a token ([`crate::ConnectOptions::connect`]).
    #[cfg(feature = "client")]
    pub async fn connect_with(options: crate::ConnectOptions, urls: &str) -> Result<Db> {
        let urls = urls.to_owned();
        offload_resumable(move || options.connect(&urls)).await.map(Db)
    }

    /// Creates a collection with its settings, schema and indexes. With `if_not_exists`, call it at each start
    /// ([`crate::Db::create_collection`]).
    pub async fn create_collection(
        &self,
        name: &str,
        options: CollectionOptions,
    ) -> Result<Collection> {
        let blocking_db = self.0.clone();
        let name = name.to_owned();
        offload_resumable(move || blocking_db.create_collection(&name, options.clone()))
            .await
            .map(Collection::from)
    }

    /// [`Db::create_collection`], which returns the description of the collection and the warnings of the declaration
    /// ([`crate::Db::declare_collection`]).
    pub async fn declare_collection(
        &self,
        name: &str,
        options: CollectionOptions,
    ) -> Result<crate::DeclaredCollection> {
        let blocking_db = self.0.clone();
        let name = name.to_owned();
        offload_resumable(move || blocking_db.declare_collection(&name, options.clone())).await
    }

    /// Returns a handle to a collection, without I/O ([`crate::Db::collection`]).
    pub fn collection(&self, name: &str) -> Collection {
        self.0.collection(name).into()
    }

    /// Returns the blocking handle of the same database, for functions that take one. Its calls block, so make them on a
    /// thread for blocking work.
    pub fn blocking(&self) -> api::Db {
        self.0.clone()
    }

    async_wrappers! {
        /// Returns the collections whose names begin with `prefix` ([`crate::Db::collections`]).
        collections(prefix: by_ref str) -> Vec<CollectionInfo>;
        /// Drops a collection. With `purge`, its documents are deleted immediately ([`crate::Db::drop_collection`]).
        drop_collection(name: by_ref str, purge: by_value bool) -> Tombstone;
        /// Runs a list of operations as one transaction ([`crate::Db::run`]).
        run(list: by_ref OperationList, options: by_value TransactionOptions) -> OperationResults;
        /// Runs a list of operations with a request id, so that a repetition has no second effect ([`crate::Db::run_once`]).
        run_once(list: by_ref OperationList, options: by_value TransactionOptions, id: by_ref RequestId) -> OperationResults;
        /// Returns the stored result of the commit with this request id ([`crate::Db::committed`]).
        committed(id: by_ref RequestId) -> Option<CommitInfo>;
        /// Erases all records about one person ([`crate::Db::erase_subject`]).
        erase_subject(subject: by_ref str, reason: by_ref str) -> SubjectReport;
        /// Erases the records about one person that the options select ([`crate::Db::erase_subject_with`]).
        erase_subject_with(subject: by_ref str, reason: by_ref str, options: by_ref SubjectOptions) -> SubjectReport;
        /// Returns the records about one person ([`crate::Db::export_subject`]).
        export_subject(subject: by_ref str, options: by_ref SubjectOptions) -> SubjectExport;
        /// Counts the records whose retention time is over. With `confirm`, erases them now ([`crate::Db::expire`]).
        expire(confirm: by_value bool) -> ExpiryReport;
        /// Takes the ownership of the archive, or finds the objects in it that nothing uses ([`crate::Db::archive`]).
        archive(options: by_ref ArchiveOptions) -> ArchiveReport;
        /// Returns the list of all erasures, which a restore applies to a backup ([`crate::Db::erasures`]).
        erasures() -> String;
        /// Returns statistics of the database ([`crate::Db::stats`]).
        stats() -> DatabaseStats;
        /// Returns whether the files are encrypted, and how many are not yet ([`crate::Db::encryption`]).
        encryption() -> EncryptionStatus;
        /// Encrypts the files while the database is in use ([`crate::Db::encrypt`]).
        encrypt() -> EncryptionStatus;
        /// Replaces the master key of the encryption ([`crate::Db::rotate_master_key`]).
        rotate_master_key() -> EncryptionStatus;
        /// Returns the keys that check receipts, one per line ([`crate::Db::verifier_key`]).
        verifier_key() -> String;
        /// Returns the keys that an auditor needs, with those of these witnesses ([`crate::Db::auditor_file`]).
        auditor_file(witnesses: by_ref [crate::proof::VerifierKey]) -> crate::proof::VerifierKeys;
        /// Lists the signing keys ([`crate::Db::key_pairs`]).
        key_pairs() -> Vec<KeyPair>;
        /// Replaces the signing key with a new one ([`crate::Db::rotate_key`]).
        rotate_key() -> ();
        /// Replaces the signing key with the one from `source` ([`crate::Db::rotate_key_with`]).
        rotate_key_with(source: by_ref KeySource, overlap: by_value Duration) -> ();
        /// Revokes a signing key ([`crate::Db::revoke_key`]).
        revoke_key(id: by_ref str) -> ();
        /// Creates, lists and revokes tokens, roles and tenants ([`crate::Db::manage_access`]).
        manage_access(act: by_ref AccessRequest) -> AccessResult;
        /// Waits until all writes are sealed and no background work is left ([`crate::Db::wait_until_idle`]).
        wait_until_idle() -> ();
        /// Makes all writes durable, and closes the database or the connection for all handles ([`crate::Db::close`]).
        close() -> ();
    }

    /// The report of the recovery at the opening; `None` for a server ([`crate::Db::recovery`]).
    pub fn recovery(&self) -> Option<&RecoveryReport> {
        self.0.recovery()
    }

    /// Whether the database was opened read-only while another process was writing to it ([`crate::Db::is_beside_writer`]).
    pub fn is_beside_writer(&self) -> bool {
        self.0.is_beside_writer()
    }

    /// Whether the newest signing key is available ([`crate::Db::can_sign`]).
    pub fn can_sign(&self) -> bool {
        self.0.can_sign()
    }

    /// Checks all stored data against its hashes and signatures ([`crate::Db::verify`]). If the future is dropped, the
    /// verification ends at the next block.
    pub async fn verify(&self, options: &VerifyOptions) -> Result<VerifyReport> {
        let blocking_db = self.0.clone();
        let options = options.clone();
        offload_resumable(move || {
            let stop = options.stop.clone().or_else(|| Some(current_cancellation_flag()));
            blocking_db.verify(&VerifyOptions { stop, ..options.clone() }, &|_, _| {})
        })
        .await
    }

    /// Writes a backup into the folder `dir` while the database is in use ([`crate::Db::backup`]).
    pub async fn backup(&self, dir: impl AsRef<Path>) -> Result<BackupReport> {
        let blocking_db = self.0.clone();
        let dir = dir.as_ref().to_owned();
        offload_resumable(move || blocking_db.backup(&dir)).await
    }

    /// Begins a transaction, which the caller commits or rolls back ([`crate::Db::begin`]).
    pub async fn begin(&self, options: TransactionOptions) -> Result<Transaction> {
        let blocking_db = self.0.clone();
        offload_resumable(move || blocking_db.begin(options)).await.map(Transaction::from)
    }

    /// Begins a transaction with a request id, under which only one can commit ([`crate::Db::begin_once`]).
    pub async fn begin_once(
        &self,
        options: TransactionOptions,
        id: &RequestId,
    ) -> Result<Transaction> {
        let blocking_db = self.0.clone();
        let id = *id;
        offload_resumable(move || blocking_db.begin_once(options, &id)).await.map(Transaction::from)
    }

    /// [`Db::transaction`] with a request id, so that it is safe to repeat ([`crate::Db::transaction_once`]).
    pub async fn transaction_once<T, F>(
        &self,
        id: &RequestId,
        body: impl FnMut(Transaction) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let tx = self.begin_once(TransactionOptions::default(), id).await?;
        tx.run_with_retries(body, |error: &Error| Some(error.code())).await
    }

    /// Runs `body` in a transaction and commits it. `body` must make all calls through `tx`, and must have no other effects,
    /// because it runs again if the transaction is aborted ([`crate::Db::transaction`]). If the future is dropped before the
    /// commit, the transaction is rolled back.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # runtime.block_on(async {
    /// # use blockdb::{aio, doc};
    /// # let db = aio::Db::open(":memory:").await?;
    /// # db.create_collection("events", Default::default()).await?;
    /// let count = db.transaction(|tx| async move {
    ///     let events = tx.collection("events");
    ///     events.insert(("e-1", doc! { "user": "u1" })).await?;
    ///     events.insert(("e-2", doc! { "user": "u1" })).await?;
    ///     events.find(doc! { "user": "u1" })?.count().await
    /// });
    /// assert_eq!(count.await?, 2);
    /// # db.close().await
    /// # }).unwrap();
    /// ```
    pub async fn transaction<T, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.transaction_with(TransactionOptions::default(), body).await
    }

    /// [`Db::transaction`] with options.
    pub async fn transaction_with<T, F>(
        &self,
        options: TransactionOptions,
        body: impl FnMut(Transaction) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.begin(options).await?.run_with_retries(body, |error: &Error| Some(error.code())).await
    }

    /// Like [`Db::transaction`], for a function that returns the program's own type of error. The function runs again only
    /// if the transaction was aborted.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # runtime.block_on(async {
    /// # use blockdb::{aio, doc};
    /// # let db = aio::Db::open(":memory:").await?;
    /// # db.create_collection("users", Default::default()).await?;
    /// type AppError = Box<dyn std::error::Error + Send + Sync>;
    ///
    /// async fn sign_up(tx: aio::Transaction, name: &str) -> Result<String, AppError> {
    ///     let users = tx.collection("users");
    ///     if users.get_for_update(name).await?.is_some() {
    ///         return Err("the name is taken".into());
    ///     }
    ///     Ok(users.insert((name, doc! {})).await?)
    /// }
    ///
    /// assert!(db.try_transaction(|tx| sign_up(tx, "ada")).await.is_ok());
    /// assert!(db.try_transaction(|tx| sign_up(tx, "ada")).await.is_err());
    /// # db.close().await
    /// # }).unwrap();
    /// ```
    pub async fn try_transaction<T, E, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        self.try_transaction_with(TransactionOptions::default(), body).await
    }

    /// [`Db::try_transaction`] with options.
    pub async fn try_transaction_with<T, E, F>(
        &self,
        options: TransactionOptions,
        body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E>
    where
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        self.begin(options).await?.run_with_retries(body, |_| None).await
    }

    /// Returns the changes up to the present of the collections whose names begin with `prefix`, after the cursor `after`
    /// ([`crate::Db::changes`]).
    pub fn changes(&self, prefix: &str, after: Option<&str>) -> Stream<Event> {
        let blocking_db = self.0.clone();
        let prefix = prefix.to_owned();
        let after = after.map(str::to_owned);
        Stream::lazy(move || run_blocking(|| blocking_db.changes(&prefix, after.as_deref())))
    }

    /// [`Db::changes`] with all options ([`crate::Db::changes_with`]).
    pub fn changes_with(&self, query: crate::FeedQuery) -> Stream<Event> {
        let blocking_db = self.0.clone();
        Stream::lazy(move || run_blocking(|| blocking_db.changes_with(&query)))
    }

    /// [`Db::watch`] with all options ([`crate::Db::watch_with`]).
    pub async fn watch_with(&self, query: crate::FeedQuery) -> Result<Watch> {
        let blocking_db = self.0.clone();
        offload_resumable(move || blocking_db.watch_with(&query)).await.map(Watch::from)
    }

    /// Returns the changes of these collections as they are committed. Without `after`, it starts with the next commit
    /// ([`crate::Db::watch`]).
    pub async fn watch(&self, prefix: &str, after: Option<&str>) -> Result<Watch> {
        let blocking_db = self.0.clone();
        let prefix = prefix.to_owned();
        let after = after.map(str::to_owned);
        offload_resumable(move || blocking_db.watch(&prefix, after.as_deref()))
            .await
            .map(Watch::from)
    }
}
