//! The async API: [`Db`], [`Collection`] and [`Transaction`] with the method names and results of the
//! blocking types. Each method calls the blocking one on another thread ([`Calls`](api::calls::Calls)), so the behaviour is the
//! same. A call that waits for a lock needs no thread.
//!
//! If a future is dropped while its call waits for a lock, the call has no effect. Otherwise it runs to its
//! end. So a write is never partial.
//!
//! ```
//! # let dir = tempfile::tempdir().unwrap();
//! # let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
//! # runtime.block_on(async {
//! use blockdb::{aio, doc};
//! let db = aio::Db::open(dir.path().join("data")).await?;
//! let events = db.create_collection("events", Default::default()).await?;
//! events.insert(("e-1", doc! { "user": "u1" })).await?;
//! let mut records = events.scan_prefix("e-", None);
//! while let Some(record) = records.next().await {
//!     println!("{}", record?.to_json());
//! }
//! db.close().await
//! # }).unwrap();
//! ```

#[macro_use]
mod twins;

mod collection;
mod stream;
mod transaction;

use std::path::Path;
use std::time::Duration;

use self::twins::wait;
use crate::access::{AccessRequest, Answer};
use crate::api;
use crate::api::calls::stop_flag;
use crate::collection::CollectionOptions;
use crate::collection::descriptor::Tombstone;
use crate::database::archive::unused::{ArchiveOptions, ArchiveReport};
use crate::database::backup::BackupReport;
use crate::database::encrypt::EncryptionStatus;
use crate::database::erasure::expire::ExpiryReport;
use crate::database::erasure::subjects::{SubjectExport, SubjectReport};
use crate::database::proofs::keyring::{KeyPair, KeySource};
use crate::database::stats::DatabaseStats;
use crate::database::verify::{VerifyOptions, VerifyReport};
use crate::error::Result;
use crate::transaction::TransactionOptions;
use crate::{
    CollectionInfo, CommitInfo, ConnectOptions, Event, OperationList, OperationResults, Options,
    RecoveryReport, RequestId, SubjectOptions,
};

pub use self::collection::Collection;
pub use self::stream::{Stream, Watch};
pub use self::transaction::Transaction;

/// [`crate::Db`] for async code.
#[derive(Clone, Debug)]
pub struct Db(api::Db);

impl Db {
    /// [`crate::Db::open`]
    pub async fn open(path: impl AsRef<Path>) -> Result<Db> {
        Db::open_with(Options::new(), path).await
    }

    /// [`crate::Options::open`]
    pub async fn open_with(options: Options, path: impl AsRef<Path>) -> Result<Db> {
        let path = path.as_ref().to_owned();
        wait(move || options.open(&path)).await.map(Db)
    }

    /// [`crate::Db::connect`]
    pub async fn connect(urls: &str) -> Result<Db> {
        Db::connect_with(ConnectOptions::new(), urls).await
    }

    /// [`crate::ConnectOptions::connect`]
    pub async fn connect_with(options: ConnectOptions, urls: &str) -> Result<Db> {
        let urls = urls.to_owned();
        wait(move || options.connect(&urls)).await.map(Db)
    }

    /// [`crate::Db::create_collection`]
    pub async fn create_collection(
        &self,
        name: &str,
        options: CollectionOptions,
    ) -> Result<Collection> {
        let (twin, name) = (self.0.clone(), name.to_owned());
        wait(move || twin.create_collection(&name, options.clone())).await.map(Collection::of)
    }

    /// [`crate::Db::collection`]
    pub fn collection(&self, name: &str) -> Collection {
        Collection::of(self.0.collection(name))
    }

    twins! {
        /// [`crate::Db::collections`]
        collections(prefix: by_ref str) -> Vec<CollectionInfo>;
        /// [`crate::Db::drop_collection`]
        drop_collection(name: by_ref str, purge: by_value bool) -> Tombstone;
        /// [`crate::Db::run`]
        run(list: by_ref OperationList, options: by_value TransactionOptions) -> OperationResults;
        /// [`crate::Db::run_once`]
        run_once(list: by_ref OperationList, options: by_value TransactionOptions, id: by_ref RequestId) -> OperationResults;
        /// [`crate::Db::committed`]
        committed(id: by_ref RequestId) -> Option<CommitInfo>;
        /// [`crate::Db::erase_subject`]
        erase_subject(subject: by_ref str, reason: by_ref str) -> SubjectReport;
        /// [`crate::Db::erase_subject_with`]
        erase_subject_with(subject: by_ref str, reason: by_ref str, options: by_ref SubjectOptions) -> SubjectReport;
        /// [`crate::Db::export_subject`]
        export_subject(subject: by_ref str, options: by_ref SubjectOptions) -> SubjectExport;
        /// [`crate::Db::expire`]
        expire(confirm: by_value bool) -> ExpiryReport;
        /// [`crate::Db::archive`]
        archive(options: by_ref ArchiveOptions) -> ArchiveReport;
        /// [`crate::Db::erasures`]
        erasures() -> String;
        /// [`crate::Db::stats`]
        stats() -> DatabaseStats;
        /// [`crate::Db::encryption`]
        encryption() -> EncryptionStatus;
        /// [`crate::Db::encrypt`]
        encrypt() -> EncryptionStatus;
        /// [`crate::Db::rotate_master_key`]
        rotate_master_key() -> EncryptionStatus;
        /// [`crate::Db::verifier_key`]
        verifier_key() -> String;
        /// [`crate::Db::auditor_file`]
        auditor_file(witnesses: by_ref [crate::proof::VerifierKey]) -> crate::proof::VerifierKeys;
        /// [`crate::Db::key_pairs`]
        key_pairs() -> Vec<KeyPair>;
        /// [`crate::Db::rotate_key`]
        rotate_key() -> ();
        /// [`crate::Db::rotate_key_with`]
        rotate_key_with(source: by_ref KeySource, overlap: by_value Duration) -> ();
        /// [`crate::Db::revoke_key`]
        revoke_key(id: by_ref str) -> ();
        /// [`crate::Db::manage_access`]
        manage_access(act: by_ref AccessRequest) -> Answer;
        /// [`crate::Db::settle`]
        settle() -> ();
        /// [`crate::Db::close`]
        close() -> ();
    }

    /// [`crate::Db::recovery`]
    pub fn recovery(&self) -> Option<&RecoveryReport> {
        self.0.recovery()
    }

    /// [`crate::Db::is_beside_writer`]
    pub fn is_beside_writer(&self) -> bool {
        self.0.is_beside_writer()
    }

    /// [`crate::Db::can_sign`]
    pub fn can_sign(&self) -> bool {
        self.0.can_sign()
    }

    /// [`crate::Db::verify`]. If the future is dropped, the verification ends at the next block.
    pub async fn verify(&self, options: &VerifyOptions) -> Result<VerifyReport> {
        let (twin, options) = (self.0.clone(), options.clone());
        wait(move || {
            let stop = options.stop.clone().or_else(|| Some(stop_flag()));
            twin.verify(&VerifyOptions { stop, ..options.clone() }, &|_, _| {})
        })
        .await
    }

    /// [`crate::Db::backup`]
    pub async fn backup(&self, dir: impl AsRef<Path>) -> Result<BackupReport> {
        let (twin, dir) = (self.0.clone(), dir.as_ref().to_owned());
        wait(move || twin.backup(&dir)).await
    }

    /// [`crate::Db::begin`]
    pub async fn begin(&self, options: TransactionOptions) -> Result<Transaction> {
        let twin = self.0.clone();
        Transaction::begin(move || twin.begin(options)).await
    }

    /// [`crate::Db::transaction`] with an asynchronous function. If the future is dropped before the commit,
    /// the transaction is rolled back.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
    /// # runtime.block_on(async {
    /// # use blockdb::{aio, doc};
    /// # let db = aio::Db::open(dir.path().join("data")).await?;
    /// # db.create_collection("events", Default::default()).await?;
    /// let key = db.transaction(|tx| async move {
    ///     tx.insert("events", ("e-1", doc! { "user": "u1" })).await?;
    ///     tx.insert("events", ("e-2", doc! { "user": "u1" })).await
    /// });
    /// assert_eq!(key.await?, "e-2");
    /// # db.close().await
    /// # }).unwrap();
    /// ```
    pub async fn transaction<T, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.transaction_with(TransactionOptions::default(), body).await
    }

    /// [`crate::Db::transaction_with`] with an asynchronous function.
    pub async fn transaction_with<T, F>(
        &self,
        options: TransactionOptions,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut tx = self.begin(options).await?;
        loop {
            match tx.attempt(&mut body).await {
                Ok(value) => return Ok(value),
                Err(error) => tx = tx.after(error).await?,
            }
        }
    }

    /// [`crate::Db::changes`]
    pub fn changes(&self, prefix: &str, cursor: Option<&str>) -> Stream<Event> {
        let (twin, prefix) = (self.0.clone(), prefix.to_owned());
        let cursor = cursor.map(str::to_owned);
        Stream::of(move || twin.changes(&prefix, cursor.as_deref()))
    }

    /// [`crate::Db::watch`]
    pub async fn watch(&self, prefix: &str, cursor: Option<&str>) -> Result<Watch> {
        let (twin, prefix) = (self.0.clone(), prefix.to_owned());
        let cursor = cursor.map(str::to_owned);
        wait(move || twin.watch(&prefix, cursor.as_deref())).await.map(Watch::new)
    }
}
