//! A database, local or on a server, and the operations on the whole database.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{
    Db, Document, Durability, Error, MasterKey, OperationList, Options, RequestId, Timestamp,
    TransactionOptions, VerifyOptions,
};
use serde::Serialize;

use crate::error::Result;
use crate::page::{NativePage, NativeWatch, non_negative};
use crate::receipt::load_verifier_keys;
use crate::transaction::{CommitLookup, NativeName, NativeTransaction};

/// Options for opening a database.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeOptions {
    /// Create the database if it does not exist.
    pub create: bool,
    /// Open the database without changing any file.
    pub read_only: bool,
    /// Durability of writes: `sync`, `interval:<ms>` or `none`.
    pub durability: String,
    /// Memory budget in MiB.
    pub memory_mb: i64,
    /// Trusted keys for verified calls: one key, or a file with one key per line.
    pub verifier_key: Option<String>,
    /// File that stores the last checkpoint of each log.
    pub state: Option<String>,
    /// How long to wait in milliseconds while another process has the database open for writing.
    pub wait_ms: i64,
    /// Master key of an encrypted database, or a file that contains it. A new database is encrypted with it.
    pub master_key: Option<String>,
    /// Let several processes use the folder at the same time. All of them need this option.
    pub shared: bool,
}

impl NativeOptions {
    fn to_options(&self) -> Result<Options> {
        // A full disk opens read-only, and commit times ignore date changes between two openings.
        let mut options = with_master_key(default_options(), self.master_key.as_deref())
            .for_app()
            .create(self.create)
            .read_only(self.read_only)
            .durability(Durability::parse(&self.durability)?)
            .memory_mb(non_negative("memory_mb", self.memory_mb)?)
            .wait_ms(non_negative("wait_ms", self.wait_ms)?);
        if let Some(key) = &self.verifier_key {
            options = options.verifier_key(key);
        }
        if let Some(state) = &self.state {
            options = options.state(state);
        }
        Ok(if self.shared { enable_sharing(options)? } else { options })
    }
}

fn with_master_key(options: Options, master_key: Option<&str>) -> Options {
    match master_key {
        Some(key) => options.master_key(MasterKey::new(key)),
        None => options,
    }
}

/// Sets the folder for temporary files of this process. `TMPDIR` takes precedence.
#[uniffi::export]
pub fn set_temporary_folder(path: String) {
    blockdb::unstable::system::set_temporary_folder(path.into());
}

/// Packages for phones cannot open archives.
fn default_options() -> Options {
    // The feature `published` adds object stores: archives, backups in buckets, and published checkpoints.
    #[cfg(feature = "published")]
    return blockdb_storage::options();
    #[cfg(not(feature = "published"))]
    Options::new()
}

/// Lets several processes use the database folder at the same time.
#[cfg(feature = "shared")]
fn enable_sharing(options: Options) -> blockdb::Result<Options> {
    blockdb_server::shared(options)
}

#[cfg(not(feature = "shared"))]
fn enable_sharing(_: Options) -> blockdb::Result<Options> {
    let detail = "this library was built without the feature `shared`, as for phones; open the folder in one process";
    Err(Error::new(blockdb::Code::Unsupported, detail))
}

/// Checks that the logs contain the checkpoints published at `address`. Returns the report as JSON.
#[cfg(feature = "published")]
fn verify_published_checkpoints(
    db: &Db,
    address: &str,
    collection: Option<String>,
    verifier_key: Option<String>,
    endpoint: Option<String>,
    evidence: Option<String>,
) -> Result<String> {
    let evidence = evidence.map(Into::into);
    let options =
        blockdb_storage::PublishedOptions { collection, verifier_key, endpoint, evidence };
    to_json(&blockdb_storage::verify_published(db, address, &options)?)
}

#[cfg(not(feature = "published"))]
fn verify_published_checkpoints(
    _: &Db,
    _: &str,
    _: Option<String>,
    _: Option<String>,
    _: Option<String>,
    _: Option<String>,
) -> Result<String> {
    let detail = "this library was built without the feature `published`, as for phones; read a checkpoint and use `verifyAgainst`";
    Err(Error::new(blockdb::Code::Unsupported, detail).into())
}

/// Stops a long call from another thread.
#[derive(Debug, Default, uniffi::Object)]
pub struct StopSign(Arc<AtomicBool>);

#[uniffi::export]
impl StopSign {
    /// Creates a sign that is not raised.
    #[uniffi::constructor]
    pub fn new() -> Self {
        StopSign::default()
    }

    /// Asks the call to stop. It ends at the next opportunity.
    pub fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// An open database.
#[derive(Debug, uniffi::Object)]
pub struct NativeDatabase(pub(crate) Db);

/// Opens the database in the folder `path`.
#[uniffi::export]
pub fn open_database(path: &str, options: NativeOptions) -> Result<Arc<NativeDatabase>> {
    Ok(Arc::new(NativeDatabase(options.to_options()?.open(path)?)))
}

/// Connects to a server. `urls` can contain several addresses, separated by commas; the first one that responds is
/// used.
#[cfg(feature = "client")]
#[uniffi::export]
pub fn connect_database(
    urls: &str,
    timeout_ms: i64,
    verifier_key: Option<String>,
    state: Option<String>,
    token: Option<String>,
    ca: Option<String>,
    reads: Option<String>,
) -> Result<Arc<NativeDatabase>> {
    let mut options =
        blockdb::ConnectOptions::new().timeout_ms(non_negative("timeout_ms", timeout_ms)?);
    if let Some(token) = &token {
        options = options.token(token);
    }
    if let Some(ca) = &ca {
        options = options.ca(ca);
    }
    if let Some(reads) = &reads {
        options = options.reads(reads.parse()?);
    }
    if let Some(key) = &verifier_key {
        options = options.verifier_key(key);
    }
    if let Some(state) = state {
        options = options.state(state);
    }
    Ok(Arc::new(NativeDatabase(options.connect(urls)?)))
}

/// Creates a database in the folder `path` from a backup. `blocks` maps collections to the last block to restore. `at` is the
/// time of an earlier state. `erasures` is the text of a file of erasures. `signing_keys` is a text of `signing_keys`.
#[uniffi::export]
pub fn restore_database(
    backup: &str,
    path: &str,
    blocks: std::collections::HashMap<String, i64>,
    at: Option<String>,
    erasures: Option<String>,
    master_key: Option<String>,
    signing_keys: Option<String>,
) -> Result<String> {
    let blocks: Vec<(&str, u64)> = blocks
        .iter()
        .map(|(name, block)| Ok((name.as_str(), non_negative("block", *block)?)))
        .collect::<Result<_>>()?;
    let time = at.as_deref().map(Timestamp::parse).transpose()?;
    let options =
        with_master_key(Options::new(), master_key.as_deref()).apply_erasures(erasures.as_deref());
    #[cfg(feature = "published")]
    let report = {
        let restore_options =
            blockdb_storage::RestoreOptions { blocks: &blocks, at: time, ..Default::default() };
        blockdb_storage::restore(&options, backup, path, &restore_options)?
    };
    #[cfg(not(feature = "published"))]
    let report = options.restore_to_blocks_or_time(backup, path, &blocks, time)?;
    if let Some(keys) = &signing_keys {
        let add_context =
            |error: Error| error.note("the database was restored without signing keys");
        options.store_signing_keys(path.as_ref(), keys).map_err(add_context)?;
    }
    to_json(&report)
}

/// Lists the states of a backup, and checks its data.
#[uniffi::export]
pub fn verify_database_backup(backup: &str, master_key: Option<String>) -> Result<String> {
    let options = with_master_key(default_options(), master_key.as_deref());
    #[cfg(feature = "published")]
    let report = blockdb_storage::verify_backup(&options, backup, &Default::default())?;
    #[cfg(not(feature = "published"))]
    let report = options.verify_backup(backup)?;
    to_json(&report)
}

/// Rebuilds everything that is derived from the ledgers. The database in `path` must be closed.
#[uniffi::export]
pub fn repair_database(
    path: &str,
    collection: Option<String>,
    master_key: Option<String>,
) -> Result<String> {
    to_json(
        &with_master_key(default_options(), master_key.as_deref())
            .repair(path, collection.as_deref())?,
    )
}

#[uniffi::export]
impl NativeDatabase {
    /// Executes an operation by its name, such as `collection.due`. Arguments and answer are JSON.
    pub fn perform(&self, operation: &str, arguments: &str) -> Result<String> {
        let answer = self.0.perform_named(operation, &Document::from_json(arguments)?)?;
        if operation == "database.create_collection" {
            crate::warning::report_declaration_warnings(&answer)?;
        }
        Ok(answer)
    }

    /// Returns the collections whose names begin with `prefix`.
    pub fn collections(&self, prefix: &str) -> Result<String> {
        to_json(&self.0.collections(prefix)?)
    }

    /// Begins a transaction. Fails with the reason `already_committed` if one with this request id was committed.
    pub fn begin(
        &self,
        read_only: bool,
        timeout_ms: i64,
        lock_timeout_ms: i64,
        name: NativeName,
    ) -> Result<Arc<NativeTransaction>> {
        let options = TransactionOptions {
            read_only,
            timeout_ms: non_negative("timeout_ms", timeout_ms)?,
            lock_timeout_ms: non_negative("lock_timeout_ms", lock_timeout_ms)?,
        };
        let lookup = CommitLookup { db: self.0.clone(), id: name.parse()? };
        let transaction = match &lookup.id {
            None => self.0.begin(options)?,
            Some(id) => {
                self.0.begin_once(options, id).map_err(|error| lookup.convert_error(error))?
            }
        };
        Ok(Arc::new(NativeTransaction { transaction, lookup }))
    }

    /// Begins the transaction of an update.
    pub fn begin_update(&self, name: NativeName) -> Result<Arc<NativeTransaction>> {
        let options = TransactionOptions::default();
        let transaction = match name.parse()? {
            None => self.0.begin(options)?,
            Some(id) => self.0.begin_once(options, &id.of_update())?,
        };
        let lookup = CommitLookup { db: self.0.clone(), id: None };
        Ok(Arc::new(NativeTransaction { transaction, lookup }))
    }

    /// Runs a JSON list of operations as one atomic transaction.
    pub fn run(
        &self,
        operations: &str,
        timeout_ms: i64,
        request_id: Option<String>,
    ) -> Result<String> {
        let list = OperationList::from_json(operations)?;
        let options =
            TransactionOptions::default().timeout_ms(non_negative("timeout_ms", timeout_ms)?);
        let results = match request_id {
            None => self.0.run(&list, options)?,
            Some(name) => self.0.run_once(&list, options, &RequestId::from_name(&name)?)?,
        };
        Ok(results.to_json())
    }

    /// Returns all changes of the collections whose names begin with `prefix`.
    pub fn changes(&self, prefix: &str, cursor: Option<String>) -> Result<NativePage> {
        NativePage::from_events(self.0.changes(prefix, cursor.as_deref())?, None)
    }

    /// Returns changes as they are committed, from now on or after `cursor`.
    pub fn watch(&self, prefix: &str, cursor: Option<String>) -> Result<Arc<NativeWatch>> {
        Ok(Arc::new(self.0.watch(prefix, cursor.as_deref())?.into()))
    }

    /// Re-hashes all data or one collection, and compares it with the stored hashes and signatures. Writes nothing.
    pub fn verify(
        &self,
        collection: Option<String>,
        verifier_key: Option<String>,
        against: Option<String>,
        expect: Option<Vec<u8>>,
        from_block: Option<i64>,
        stop: &StopSign,
    ) -> Result<String> {
        let options = VerifyOptions {
            collection,
            threads: 0,
            verifier_keys: verifier_key.as_deref().map(load_verifier_keys).transpose()?,
            against,
            expect,
            from_block: from_block.map(|block| non_negative("from_block", block)).transpose()?,
            stop: Some(stop.0.clone()),
        };
        to_json(&self.0.verify(&options, &|_, _| {})?)
    }

    /// Checks that the logs contain the checkpoints in a folder, a bucket or a web server.
    pub fn verify_published(
        &self,
        address: &str,
        collection: Option<String>,
        verifier_key: Option<String>,
        endpoint: Option<String>,
        evidence: Option<String>,
    ) -> Result<String> {
        verify_published_checkpoints(&self.0, address, collection, verifier_key, endpoint, evidence)
    }

    /// Returns the recovery report of opening. `None` for a database on a server.
    pub fn recovery(&self) -> Result<Option<String>> {
        self.0.recovery().map(to_json).transpose()
    }

    /// Writes a backup. An existing backup in `path` is extended by new data.
    pub fn backup(&self, path: &str) -> Result<String> {
        let report = self.0.backup(path)?;
        if let Some(warning) = report.warning() {
            crate::warning::warn(warning);
        }
        to_json(&report)
    }

    /// Returns the secret signing keys, one per line.
    pub fn signing_keys(&self) -> Result<String> {
        Ok(self.0.signing_keys()?)
    }

    /// Whether the database is in this process.
    pub fn is_embedded(&self) -> bool {
        self.0.is_embedded()
    }

    /// Makes all data durable and releases the lock. Further calls have no effect.
    pub fn shut(&self) -> Result<()> {
        Ok(self.0.close()?)
    }
}

/// Serializes a report as JSON, with the field names used by all interfaces.
pub fn to_json(report: &impl Serialize) -> Result<String> {
    let internal_error =
        |error: serde_json::Error| Error::new(blockdb::Code::Internal, error.to_string());
    Ok(serde_json::to_string(report).map_err(internal_error)?)
}
