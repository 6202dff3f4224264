//! The database handle. It is cheap to clone and can be used from any thread. It behaves the same for an
//! embedded database and for a server.

mod declare;
pub(super) mod subjects;
pub(super) mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::access::{AccessRequest, AccessResult};
use crate::api::collection::Collection;
use crate::api::engine::read_changes;
use crate::api::engine::{CollectionInfos, Engine, Events};
use crate::api::feed::FeedQuery;
use crate::api::info::CollectionInfo;
use crate::api::operation::access::ManageAccess;
use crate::api::operation::collections::DropCollection;
use crate::api::operation::database::{GetDatabaseStats, VerifierKey};
use crate::api::operation::encryption::{EncryptDatabase, GetEncryptionStatus, RotateMasterKey};
use crate::api::operation::{self, Operation, OperationControl};
use crate::api::position::LogBound;
use crate::api::trust::Trust;
use crate::api::watch::Watch;
use crate::backup::BackupReport;
use crate::collection::descriptor::Tombstone;
use crate::database::encrypt::EncryptionStatus;
use crate::database::folder_lock::is_url;
use crate::database::stats::DatabaseStats;
use crate::database::{Database, Options, RecoveryReport};
use crate::error::{Code, Error, Result};

/// An open database.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// use blockdb::{Db, doc};
/// let db = Db::open(dir.path().join("data"))?;
/// let events = db.create_collection("events", Default::default())?;
/// events.insert(("e-1", doc! { "user": "u1", "amount_cents": 1200 }))?;
/// assert_eq!(events.count()?, 1);
/// db.close()?;
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct Db {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) trust: Arc<Trust>,
}

impl Options {
    /// Reads the trusted keys and the state file from these options. `BLOCKDB_VERIFIER_KEY` and
    /// `BLOCKDB_STATE` replace a missing option.
    pub(crate) fn load_trust(&self) -> Result<Arc<Trust>> {
        let env_var = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
        let key = self.verifier_key.clone().or_else(|| env_var("BLOCKDB_VERIFIER_KEY"));
        let state_file = self.checkpoint_state_file.clone();
        let state_file = state_file.or_else(|| env_var("BLOCKDB_STATE").map(PathBuf::from));
        Trust::from_config(&self.host.vfs, key.as_deref(), state_file.as_deref()).map(Arc::new)
    }
}

impl Db {
    /// Opens the database in the folder `path` with the default [`Options`]. Creates the database if it does
    /// not exist. The path `:memory:` opens a new database in memory.
    pub fn open(path: impl AsRef<Path>) -> Result<Db> {
        Options::new().open(path)
    }

    pub(super) fn perform<O: Operation>(&self, operation: &O) -> Result<O::Answer> {
        operation::perform(&*self.engine, operation, &OperationControl::default())
    }

    /// Returns a handle to a collection, without I/O. If the collection does not exist, calls on the handle
    /// return `collection_not_found`. The collection `default` is created by its first write.
    pub fn collection(&self, name: &str) -> Collection {
        Collection::new(self.engine.clone(), self.trust.clone(), name)
    }

    /// Returns the live collections whose names begin with `prefix`, ordered by name. Reserved collections,
    /// whose names begin with `_`, are included only if `prefix` begins with `_` too.
    pub fn collections(&self, prefix: &str) -> Result<Vec<CollectionInfo>> {
        self.engine.collections(prefix, None)?.collect()
    }

    /// [`Db::collections`] as an iterator, which starts after the name `after_name`. A server returns such a list in
    /// several parts.
    #[doc(hidden)]
    pub fn collections_after(
        &self,
        prefix: &str,
        after_name: Option<&str>,
    ) -> Result<CollectionInfos> {
        self.engine.collections(prefix, after_name)
    }

    /// Drops a collection: hides it, frees its name, and records its final size and root in `_system`. With
    /// `purge`, its documents and tables are deleted immediately. Its leaves and tiles are always kept.
    pub fn drop_collection(&self, name: &str, purge: bool) -> Result<Tombstone> {
        let response = self.perform(&DropCollection { collection: name.to_owned(), purge })?;
        self.trust.record_dropped_collection(name);
        Ok(response.into())
    }

    /// Returns the records and removals up to the present of the collections whose names begin with `prefix`, in commit
    /// order. With `after`, the result starts after the event that has this cursor. A time such as
    /// `2026-01-31T12:00:00Z` is also a valid cursor. The result then starts after everything committed up to
    /// that time.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// use blockdb::doc;
    /// for name in ["acme.orders", "acme.refunds"] {
    ///     db.create_collection(name, Default::default())?.insert(("1", doc! {}))?;
    /// }
    /// let all = db.changes("acme.", None)?.collect::<blockdb::Result<Vec<_>>>()?;
    /// assert_eq!(all.len(), 2);
    /// assert_eq!(db.changes("acme.", Some(&all[0].cursor))?.count(), 1);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn changes(&self, prefix: &str, after: Option<&str>) -> Result<Events> {
        self.changes_with(&FeedQuery::prefix(prefix).after(LogBound::parse_optional(after)?))
    }

    /// Like [`Db::changes`], but without an end: it waits for new commits. Without `after` it starts with
    /// the next commit, so a consumer that has no cursor yet passes `"start"`. Collections created later are included.
    pub fn watch(&self, prefix: &str, after: Option<&str>) -> Result<Watch> {
        self.watch_with(&FeedQuery::prefix(prefix).after(LogBound::parse_watch_start(after)?))
    }

    /// [`Db::changes`] or [`Collection::changes`] with all options.
    pub fn changes_with(&self, query: &FeedQuery) -> Result<Events> {
        read_changes(&*self.engine, query)
    }

    /// [`Db::watch`] or [`Collection::watch`] with all options.
    pub fn watch_with(&self, query: &FeedQuery) -> Result<Watch> {
        Watch::begin(&*self.engine, query)
    }

    /// Writes a backup into the folder `dir` while the database is in use. If `dir` already has a backup of
    /// this database, only missing data is added. [`restore`](crate::restore) creates a database from a
    /// backup. For a server, `dir` is a folder on the server's machine.
    ///
    /// The backup does not contain the signing keys. Store `global_metadata/keys` separately. The errors are
    /// those of [`BackupManager::write_backup`](crate::backup::BackupManager::write_backup).
    pub fn backup(&self, dir: impl AsRef<Path>) -> Result<BackupReport> {
        let dir = dir.as_ref();
        if is_url(dir) {
            return Err(Error::invalid(format!(
                "{dir:?} is not a folder; name a folder by its path. For a bucket, use the scheduled backups of a \
                 server, with the setting `backup.place`"
            )));
        }
        self.engine.backup(dir)
    }

    /// Returns statistics of the database.
    pub fn stats(&self) -> Result<DatabaseStats> {
        self.perform(&GetDatabaseStats {})
    }

    /// Returns whether the files of the database are encrypted, and how many are not yet.
    pub fn encryption(&self) -> Result<EncryptionStatus> {
        self.perform(&GetEncryptionStatus {})
    }

    /// Encrypts the files of the database while it is in use. New files are encrypted from now on. The others follow in the
    /// background, also after the next opening; [`Db::encryption`] shows the progress. The database must have been opened
    /// with a master key. A server uses the one with which it was started. Errors: `precondition_failed` if the source has a
    /// newer key that [`Db::rotate_master_key`] has not put to use.
    pub fn encrypt(&self) -> Result<EncryptionStatus> {
        self.perform(&EncryptDatabase {})
    }

    /// Replaces the master key. First add the new key to the end of its source, for example with
    /// `blockdb key master >> master.key`. The earlier key in this file still opens earlier backups. Errors:
    /// `precondition_failed` if the source has no new key.
    pub fn rotate_master_key(&self) -> Result<EncryptionStatus> {
        self.perform(&RotateMasterKey {})
    }

    /// Returns the verifier keys for everyone who checks receipts: one key per line, the newest first. Keys
    /// for COSE receipts are included. The lines of a revoked key give the log sizes up to which it is still
    /// trusted.
    pub fn verifier_key(&self) -> Result<String> {
        let key_lines = self.perform(&VerifierKey {})?.lines;
        // A server must send only the keys of logs. Witnesses, rules and checkpoints are the reader's choice.
        crate::proof::VerifierKeys::require_only_logs(&key_lines).map(|()| key_lines)
    }

    /// Returns the secret signing keys, for [`Options::store_signing_keys`].
    #[doc(hidden)]
    pub fn signing_keys(&self) -> Result<String> {
        self.embedded()?.keys().export()
    }

    /// Creates, lists and revokes tokens, roles and tenants of a server with authentication.
    pub fn manage_access(&self, request: &AccessRequest) -> Result<AccessResult> {
        if let AccessRequest::CreateToken(token) = request {
            // A server of 0.3 would take an empty list for all collections.
            crate::access::check_not_empty(token.on.as_deref())?;
        }
        self.perform(&ManageAccess { act: request.clone() })
    }

    /// Seals pending records, makes all writes durable and releases the lock. Afterwards all handles of this
    /// database return `closed`. A second call does nothing. For a server, this closes only the connection.
    pub fn close(&self) -> Result<()> {
        self.engine.close()
    }

    /// The report of the recovery that ran when the database was opened; `None` for a server.
    pub fn recovery(&self) -> Option<&RecoveryReport> {
        self.engine.embedded().map(|database| &database.recovery)
    }

    /// True if this database was opened read-only while another process was writing to it.
    pub fn is_beside_writer(&self) -> bool {
        self.engine.embedded().is_some_and(|database| database.has_concurrent_writer())
    }

    /// Returns the embedded engine, for operations that need the database's files. Returns `unsupported` for
    /// a server.
    pub(crate) fn embedded(&self) -> Result<&Arc<Database>> {
        self.engine.embedded().ok_or_else(|| {
            Error::new(
                Code::Unsupported,
                "this operation needs the database's files and cannot be used through a server",
            )
        })
    }

    /// Waits until all accepted writes are durable, sealed and covered by tiles, and no background work is
    /// left.
    pub fn wait_until_idle(&self) -> Result<()> {
        let database = self.embedded()?;
        database.check_writable()?;
        database.shard.wait_for_background_work()
    }

    /// Runs all due background work on this thread, for hosts without background threads.
    #[doc(hidden)]
    pub fn run_background(&self) -> Result<()> {
        self.embedded()?.shard.run_background()
    }

    /// Writes a restart point now.
    #[doc(hidden)]
    pub fn make_restart_point(&self) -> Result<()> {
        self.embedded()?.shard.make_restart_point()
    }

    /// Rotates the memtable of a collection: new writes go to a new one, and the old one is flushed.
    #[doc(hidden)]
    pub fn rotate_memtable(&self, name: &str) -> Result<()> {
        let shard = &self.embedded()?.shard;
        let view = shard.snapshot().by_name(name)?.clone();
        shard.rotate_memtable(view.collection.id)
    }

    /// Returns a handle whose verified calls use `trust`, for tests whose client has a disk of its own.
    #[doc(hidden)]
    pub fn trusting(&self, trust: Arc<Trust>) -> Db {
        Db { engine: self.engine.clone(), trust }
    }

    /// Whether the database is in this process, and not on a server or in another process that shares its folder. Then reads
    /// of single records do not wait.
    #[doc(hidden)]
    pub fn is_embedded(&self) -> bool {
        self.engine.embedded().is_some()
    }

    /// Whether `other` is a handle of this database, as far as both know. It sends no request. A copy has the id of its
    /// original, so the folders are compared too, if this process has both open.
    #[doc(hidden)]
    pub fn is_same_database(&self, other: &Db) -> bool {
        let ids = self.engine.database_id().zip(other.engine.database_id());
        let folder = |db: &Db| {
            let env = &db.engine.embedded()?.shard.env;
            env.host.vfs.canonical_path(&env.dir)
        };
        let folders = folder(self).zip(folder(other));
        ids.is_none_or(|(ours, theirs)| ours == theirs)
            && folders.is_none_or(|(ours, theirs)| ours == theirs)
    }

    /// The embedded engine, for tests that inspect leaves and files, and for the server. Panics if the
    /// database is remote.
    #[doc(hidden)]
    pub fn database(&self) -> &Arc<Database> {
        self.engine.embedded().expect("only called on embedded databases")
    }
}
