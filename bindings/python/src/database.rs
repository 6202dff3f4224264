//! Opens, connects and restores databases, and provides the operations on a whole database.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use blockdb::api::calls::current_cancellation_flag;
use blockdb::unstable::limits::TRANSACTION_MS_MAX;
use blockdb::{
    ConnectOptions, Db, Durability, MasterKey, OperationList, OperationResult, Options,
    TransactionOptions, VerifyOptions,
};
use blockdb_storage::PublishedOptions;
use blockdb_transfer::files::check_output_path;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::argument::{Arg, RequestIdArg, parse_time, to_iterator};
use crate::collection::Collection;
use crate::error::{OrRaise, to_json};
use crate::feed::Feed;
use crate::feed::item::{changes_query, watch_query};
use crate::fork::ProcessLocal;
use crate::fork::reopen::{Reopener, absolute_if_file, absolute_path};
use crate::record::{DocumentModel, Record};
use crate::scan::ResultSet;
use crate::timeout::{CallTimeout, Effect, TransactionTimeout};
use crate::transaction::Transaction;
use crate::wait::{CallMode, CallOutput, CallResult, NoneResult};
use crate::{transfer, value};
use blockdb::FeedScope;

/// The native part of `blockdb.Database`.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Database(pub ProcessLocal<DatabaseHandle>);

/// A database, with the state that decides whether a call may block.
pub struct DatabaseHandle {
    /// The handle that the collections and transactions of this database share.
    pub db: Db,
    /// How the calls of its handles return their results.
    pub call_mode: CallMode,
    /// The database is on a server or in another process, so every call may block.
    pub is_remote: bool,
    /// Writes wait until the disk is synced.
    syncs_writes: bool,
    /// Number of open transactions. A write may have to wait for their locks.
    pub open_transactions: AtomicUsize,
    /// Opens the database again in a forked process.
    reopener: Arc<Reopener>,
}

impl DatabaseHandle {
    fn new(db: Db, mode: CallMode, syncs_writes: bool, reopener: Arc<Reopener>) -> DatabaseHandle {
        let is_remote = !db.is_embedded();
        let open_transactions = AtomicUsize::new(0);
        DatabaseHandle { db, call_mode: mode, is_remote, syncs_writes, open_transactions, reopener }
    }

    fn into_database(self) -> Database {
        Database(ProcessLocal::with_reopen(Arc::new(self), DatabaseHandle::reopen_after_fork))
    }

    /// The same database for a forked process.
    pub fn reopen_after_fork(&self) -> blockdb::Result<Arc<DatabaseHandle>> {
        self.reopener.get_or_open(|db| {
            DatabaseHandle::new(db, self.call_mode, self.syncs_writes, self.reopener.clone())
        })
    }

    /// Whether the calling thread reads a record itself.
    pub fn reads_on_calling_thread(&self) -> bool {
        !self.is_remote && self.call_mode == CallMode::Blocking
    }

    /// Reads one record. This blocks only if the database is on a server.
    pub fn read<T: CallOutput>(
        &self,
        py: Python<'_>,
        timeout: Option<CallTimeout>,
        mut operation: impl FnMut() -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        if self.is_remote {
            return self.call_mode.call_lightweight(py, timeout, operation);
        }
        let attempt = || self.call_mode.attempt(py, &mut operation);
        match (self.call_mode == CallMode::Async).then(attempt).flatten() {
            Some(result) => result,
            None => self.call_mode.call_non_blocking(py, operation),
        }
    }

    /// Makes a read that can be long, outside of transactions. A server answers it with one response.
    pub fn query<T: CallOutput>(
        &self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        read: impl FnMut() -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        match self.call_mode {
            _ if !self.is_remote => self.call_mode.call_embedded_read(py, timeout_ms, read),
            CallMode::Blocking if timeout_ms.is_none() => {
                self.call_mode.call_lightweight(py, None, read)
            }
            _ => self.call_mode.call(py, timeout_ms, read),
        }
    }

    /// The effect of a write or a commit, which `is_named` if it has a request id.
    pub fn write_effect(&self, is_named: bool) -> Effect {
        Effect::Write { is_repeatable: is_named, is_embedded: !self.is_remote }
    }

    /// Writes one record.
    pub fn write<T: CallOutput>(
        &self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        is_named: bool,
        operation: impl FnMut() -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let may_wait = self.is_remote
            || self.syncs_writes
            || self.open_transactions.load(Ordering::Relaxed) > 0;
        let timeout = CallTimeout::new(timeout_ms, self.write_effect(is_named));
        match timeout {
            Some(_) => self.call_mode.call_within(py, timeout, operation),
            None if may_wait => self.call_mode.call_lightweight(py, None, operation),
            None => self.call_mode.call_non_blocking(py, operation),
        }
    }
}

/// `blockdb.open`
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "one per Python argument")]
pub fn open(
    py: Python<'_>,
    path: Arg<PathBuf>,
    create: Arg<bool>,
    read_only: Arg<bool>,
    durability: Arg<&str>,
    memory_mb: Arg<u64>,
    verifier_key: Arg<Option<&str>>,
    state: Arg<Option<PathBuf>>,
    wait_ms: Arg<u64>,
    master_key: Arg<Option<&str>>,
    shared: Arg<bool>,
    backup: Arg<Option<PathBuf>>,
    backup_take_over: Arg<Option<String>>,
    awaited: Arg<bool>,
) -> CallResult {
    let durability = Durability::parse(durability.0).or_raise(py)?;
    let verifier_key = verifier_key.0.map(absolute_if_file);
    let master_key = master_key.0.map(absolute_if_file);
    state.0.as_deref().map(check_output_path).transpose().or_raise(py)?;
    let checkpoint_state_file = state.0.map(absolute_path);
    // A forked process can have another working directory.
    let is_address = |place: &PathBuf| {
        ["s3:", "file:", ""]
            .contains(&place.iter().next().unwrap_or_default().to_string_lossy().as_ref())
    };
    let backup_place =
        backup.0.map(|place| if is_address(&place) { place } else { absolute_path(place) });
    let build_options = move || {
        let mut options = blockdb_storage::options().create(create.0).read_only(read_only.0);
        options = options.durability(durability).memory_mb(memory_mb.0).wait_ms(wait_ms.0);
        if let Some(key) = &verifier_key {
            options = options.verifier_key(key);
        }
        if let Some(state) = &checkpoint_state_file {
            options = options.state(state);
        }
        if let Some(key) = &master_key {
            options = options.master_key(MasterKey::new(key));
        }
        if let Some(place) = &backup_place {
            options = blockdb_server::with_backup(
                options,
                &place.to_string_lossy(),
                backup_take_over.0.as_deref().unwrap_or_default(),
            )?;
        }
        if shared.0 { blockdb_server::shared(options) } else { Ok(options) }
    };
    let initial_options = build_options().or_raise(py)?;
    let dir = absolute_path(path.0.clone());
    // The first call connects to the owner of the shared folder, or takes over.
    let reopener = match (shared.0, read_only.0) {
        (true, _) => Reopener::new(move || build_options()?.join_later(&dir)),
        (false, true) => Reopener::new(move || build_options()?.open(&dir)),
        (false, false) => Reopener::parent_only(&path.0),
    };
    let mode = CallMode::from_awaited(awaited.0);
    let syncs_writes = matches!(durability, Durability::Sync);
    mode.call(py, None, move || {
        Ok(DatabaseHandle::new(
            initial_options.open(&path.0)?,
            mode,
            syncs_writes,
            reopener.clone(),
        )
        .into_database())
    })
}

/// `blockdb.connect`
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "one per Python argument")]
pub fn connect(
    py: Python<'_>,
    urls: Arg<String>,
    timeout_ms: Arg<u64>,
    verifier_key: Arg<Option<&str>>,
    state: Arg<Option<PathBuf>>,
    token: Arg<Option<&str>>,
    ca: Arg<Option<PathBuf>>,
    reads: Arg<Option<&str>>,
    awaited: Arg<bool>,
) -> CallResult {
    let read_mode = reads.0.map(str::parse).transpose().or_raise(py)?;
    state.0.as_deref().map(check_output_path).transpose().or_raise(py)?;
    let verifier_key = verifier_key.0.map(absolute_if_file);
    let checkpoint_state_file = state.0.map(absolute_path);
    let build_options = move || {
        let mut options = ConnectOptions::new().timeout_ms(timeout_ms.0);
        if let Some(reads) = read_mode {
            options = options.reads(reads);
        }
        if let Some(key) = &verifier_key {
            options = options.verifier_key(key);
        }
        if let Some(state) = &checkpoint_state_file {
            options = options.state(state);
        }
        options
    };
    let mut initial_options = build_options();
    if let Some(token) = token.0 {
        initial_options = initial_options.token(token);
    }
    if let Some(ca) = ca.0 {
        initial_options = initial_options.ca(&ca.to_string_lossy());
    }
    let mode = CallMode::from_awaited(awaited.0);
    mode.call(py, None, move || {
        let db = initial_options.connect(&urls.0)?;
        let build_options = build_options.clone();
        let urls = urls.0.clone();
        // Load the token and the certificates now, because a forked process may lack the rights. The first call
        // connects.
        let security = initial_options.security()?;
        let reopener = Reopener::new(move || build_options().connect_later(&urls, &security));
        Ok(DatabaseHandle::new(db, mode, true, reopener).into_database())
    })
}

/// `blockdb.restore`
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "one per Python argument")]
pub fn restore(
    py: Python<'_>,
    backup: Arg<PathBuf>,
    path: Arg<PathBuf>,
    blocks: Arg<Vec<(String, u64)>>,
    at: Option<&Bound<'_, PyAny>>,
    erasures: Arg<Option<String>>,
    undo_removals: Arg<bool>,
    awaited: Arg<bool>,
) -> CallResult {
    let time = parse_time("at", at)?;
    CallMode::from_awaited(awaited.0).call(py, None, move || {
        check_output_path(&path.0)?;
        let blocks: Vec<(&str, u64)> = blocks.0.iter().map(|(name, id)| (&**name, *id)).collect();
        let options =
            Options::new().apply_erasures(erasures.0.as_deref()).undo_removals(undo_removals.0);
        let restore_options =
            blockdb_storage::RestoreOptions { blocks: &blocks, at: time, ..Default::default() };
        to_json(&blockdb_storage::restore(&options, &backup.0, &path.0, &restore_options)?)
    })
}

/// `blockdb.verify_backup`
#[pyfunction]
pub fn verify_backup(py: Python<'_>, backup: Arg<PathBuf>, awaited: Arg<bool>) -> CallResult {
    CallMode::from_awaited(awaited.0).call(py, None, move || {
        let options = blockdb_storage::options();
        to_json(&blockdb_storage::verify_backup(&options, &backup.0, &Default::default())?)
    })
}

/// `blockdb.repair`
#[pyfunction]
pub fn repair(
    py: Python<'_>,
    path: Arg<PathBuf>,
    collection: Arg<Option<String>>,
    awaited: Arg<bool>,
) -> CallResult {
    let repair =
        move || to_json(&blockdb_storage::options().repair(&path.0, collection.0.as_deref())?);
    CallMode::from_awaited(awaited.0).call(py, None, repair)
}

/// Converts a list of operations to JSON text. The document of each operation is converted separately, so that the
/// size limit applies to it alone.
fn operations_to_json(operations: &Bound<'_, PyAny>) -> PyResult<String> {
    let py = operations.py();
    let mut list = Vec::new();
    for (index, operation) in to_iterator("operations", operations)?.enumerate() {
        let add_index = |error: blockdb::Error| error.note(format!("in operation {index}"));
        let fields = operation?.cast_into::<PyDict>()?.copy()?;
        let document = fields.get_item("document")?;
        if document.is_some() {
            fields.del_item("document")?;
        }
        let mut text = value::to_document(&fields).map_err(add_index).or_raise(py)?.to_json();
        if let Some(document) = document {
            let document = value::to_document(&document).map_err(add_index).or_raise(py)?.to_json();
            text.pop();
            text.push_str(if text.len() > 1 { "," } else { "" });
            text.push_str(&format!("\"document\":{document}}}"));
        }
        list.push(text);
    }
    Ok(format!("[{}]", list.join(",")))
}

/// A list of operations up to this size in JSON is little work, like a call on one record.
const SHORT_LIST_BYTES_MAX: usize = 4 << 10;

/// The result of an operation in a list.
#[derive(IntoPyObject)]
enum PyOperationResult {
    /// The collection, the key, the sequence number and the revision.
    Written((String, String, u64, u64)),
    Read(Option<Record>),
}

impl Database {
    /// Makes a call that may block.
    fn call<T: CallOutput>(
        &self,
        py: Python<'_>,
        mut operation: impl FnMut(&Db) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?.clone();
        database.call_mode.call(py, None, move || operation(&database.db))
    }
}

#[pymethods]
impl Database {
    /// `model` converts the documents that are read.
    fn collection(
        &self,
        py: Python<'_>,
        name: Arg<&str>,
        model: Option<Py<PyAny>>,
    ) -> PyResult<Collection> {
        Ok(Collection::new(self.0.get().or_raise(py)?, name.0, DocumentModel::new(model)))
    }

    /// A forked process compares the handles of its parent, because its own may not have connected yet.
    fn is_same(&self, other: &Bound<'_, Database>) -> bool {
        self.0.original_value().db.is_same_database(&other.get().0.original_value().db)
    }

    /// Executes an operation by its name, such as `collection.due`. Returns the answer as JSON text.
    fn perform(
        &self,
        py: Python<'_>,
        operation: String,
        arguments: &Bound<'_, PyAny>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?.clone();
        let arguments = value::to_document(arguments).or_raise(py)?;
        // The operations with a timeout seal, sign or build an index. None of them does harm twice.
        let effect = Effect::Write { is_repeatable: true, is_embedded: false };
        let timeout = CallTimeout::new(timeout_ms.0, effect);
        let mode = database.call_mode;
        mode.call_within(py, timeout, move || database.db.perform_named(&operation, &arguments))
    }

    fn import_files(
        &self,
        py: Python<'_>,
        name: Arg<String>,
        files: Arg<Vec<PathBuf>>,
        options: &Bound<'_, PyAny>,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?.clone();
        transfer::run_transfer(py, database, name.0, options, move |call, db| {
            call.import_files(db, &files.0)
        })
    }

    fn preview_import(
        &self,
        py: Python<'_>,
        name: Arg<String>,
        files: Arg<Vec<PathBuf>>,
        options: &Bound<'_, PyAny>,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?.clone();
        transfer::run_transfer(py, database, name.0, options, move |call, db| {
            call.preview_import(db, &files.0)
        })
    }

    fn export_file(
        &self,
        py: Python<'_>,
        name: Arg<String>,
        path: Arg<PathBuf>,
        options: &Bound<'_, PyAny>,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?.clone();
        transfer::run_transfer(py, database, name.0, options, move |call, db| {
            call.export_file(db, &path.0)
        })
    }

    fn collections(&self, py: Python<'_>, prefix: Arg<String>) -> CallResult {
        self.call(py, move |db| to_json(&db.collections(&prefix.0)?))
    }

    fn begin(
        &self,
        py: Python<'_>,
        read_only: Arg<bool>,
        timeout_ms: Arg<Option<u64>>,
        lock_timeout_ms: Arg<u64>,
        request_id: RequestIdArg,
        request: Option<&Bound<'_, PyAny>>,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?;
        let options = TransactionOptions {
            read_only: read_only.0,
            timeout_ms: timeout_ms.0.unwrap_or(TransactionOptions::default().timeout_ms),
            lock_timeout_ms: lock_timeout_ms.0,
        };
        // An embedded engine ends each call of an attempt in time by itself.
        let timeout = match timeout_ms.0.filter(|_| database.is_remote) {
            Some(timeout_ms) => {
                TransactionTimeout::PerAttempt { timeout_ms, started: Instant::now() }
            }
            None => TransactionTimeout::Unset,
        };
        Transaction::begin(py, database, options, timeout, request_id.bound_to(request)?)
    }

    /// Begins the transaction of `update`, whose `timeout_ms` covers all attempts.
    fn begin_update(
        &self,
        py: Python<'_>,
        timeout_ms: Arg<Option<u64>>,
        request_id: RequestIdArg,
        request: Option<&Bound<'_, PyAny>>,
    ) -> CallResult {
        let mut options = TransactionOptions::default();
        let mut timeout = TransactionTimeout::Unset;
        if let Some(timeout_ms) = timeout_ms.0 {
            options.timeout_ms = timeout_ms.clamp(options.timeout_ms, TRANSACTION_MS_MAX);
            timeout = TransactionTimeout::Total { timeout_ms, started: Instant::now() };
        }
        let request_id = request_id.bound_to(request)?.map(blockdb::RequestId::of_update);
        Transaction::begin(py, self.0.get().or_raise(py)?, options, timeout, request_id)
    }

    fn run(
        &self,
        py: Python<'_>,
        operations: &Bound<'_, PyAny>,
        read_only: Arg<bool>,
        timeout_ms: Arg<Option<u64>>,
        request_id: RequestIdArg,
    ) -> CallResult {
        let operations_json = operations_to_json(operations)?;
        let database = self.0.get().or_raise(py)?.clone();
        let mut options = TransactionOptions { read_only: read_only.0, ..Default::default() };
        options.timeout_ms = timeout_ms.0.unwrap_or(options.timeout_ms);
        let request_id = request_id.0;
        let effect = match read_only.0 {
            true => Effect::Nothing,
            false => database.write_effect(request_id.is_some()),
        };
        let timeout = timeout_ms.0.filter(|_| database.is_remote);
        let timeout = timeout.map(|timeout_ms| CallTimeout::after_server(timeout_ms, effect));
        // In this process, a named list blocks its thread while it waits for a lock.
        let is_lightweight = operations_json.len() <= SHORT_LIST_BYTES_MAX
            && (database.is_remote || request_id.is_none());
        let mode = database.call_mode;
        let run = move || {
            let list = OperationList::from_json(&operations_json)?;
            let outcome = match &request_id {
                Some(id) => database.db.run_once(&list, options, id)?,
                None => database.db.run(&list, options)?,
            };
            let results = outcome.results.into_iter().map(|result| match result {
                OperationResult::Written(it) => {
                    PyOperationResult::Written((it.collection, it.key, it.seq, it.revision))
                }
                OperationResult::Read(record) => PyOperationResult::Read(record.map(Record::new)),
            });
            Ok((outcome.transaction, outcome.timestamp, results.collect::<Vec<_>>()))
        };
        match is_lightweight {
            true => mode.call_lightweight(py, timeout, run),
            false => mode.call_within(py, timeout, run),
        }
    }

    fn changes(
        &self,
        py: Python<'_>,
        prefix: Arg<String>,
        after: Option<&Bound<'_, PyAny>>,
        until: Option<&Bound<'_, PyAny>>,
        limit: Arg<Option<u64>>,
        filter: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<ResultSet> {
        let database = self.0.get().or_raise(py)?;
        let query = changes_query(FeedScope::Prefix(prefix.0), after, until, filter)?;
        let (mode, db) = (database.call_mode, database.db.clone());
        Ok(ResultSet::from_feed(mode, DocumentModel::default(), db, query, limit.0))
    }

    fn watch(
        &self,
        py: Python<'_>,
        prefix: Arg<String>,
        after: &Bound<'_, PyAny>,
        filter: Option<&Bound<'_, PyAny>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let database = self.0.get().or_raise(py)?.clone();
        let query = watch_query(FeedScope::Prefix(prefix.0), after, filter)?;
        let mode = database.call_mode;
        mode.call(py, timeout_ms.0, move || {
            let watch = database.db.watch_with(&query)?;
            Ok(Feed::new(mode, DocumentModel::default(), watch))
        })
    }

    fn verify(
        &self,
        py: Python<'_>,
        collection: Arg<Option<String>>,
        verifier_key: Arg<Option<&str>>,
        against: Arg<Option<String>>,
        expect: Arg<Option<Vec<u8>>>,
        from_block: Arg<Option<u64>>,
    ) -> CallResult {
        let options = VerifyOptions {
            collection: collection.0,
            verifier_keys: verifier_key
                .0
                .map(crate::proof::load_verifier_keys)
                .transpose()
                .or_raise(py)?,
            against: against.0,
            expect: expect.0,
            from_block: from_block.0,
            ..VerifyOptions::default()
        };
        self.call(py, move |db| {
            // After an interrupt, nothing waits for the result, so end the verification.
            let stop = Some(current_cancellation_flag());
            to_json(&db.verify(&VerifyOptions { stop, ..options.clone() }, &|_, _| {})?)
        })
    }

    fn verify_published(
        &self,
        py: Python<'_>,
        address: Arg<PathBuf>,
        collection: Arg<Option<String>>,
        verifier_key: Arg<Option<String>>,
        endpoint: Arg<Option<String>>,
        evidence: Arg<Option<PathBuf>>,
    ) -> CallResult {
        let not_unicode_error =
            |address| blockdb::Error::invalid(format!("{address:?} is not Unicode"));
        let address =
            address.0.into_os_string().into_string().map_err(not_unicode_error).or_raise(py)?;
        evidence.0.as_deref().map(check_output_path).transpose().or_raise(py)?;
        let options = PublishedOptions {
            collection: collection.0,
            verifier_key: verifier_key.0,
            endpoint: endpoint.0,
            evidence: evidence.0,
        };
        self.call(py, move |db| {
            to_json(&blockdb_storage::verify_published(db, &address, &options)?)
        })
    }

    fn recovery(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.0.get().or_raise(py)?.db.recovery().map(to_json).transpose().or_raise(py)
    }

    /// Returns the report and its warning.
    fn backup(&self, py: Python<'_>, path: Arg<PathBuf>) -> CallResult {
        self.call(py, move |db| {
            check_output_path(&path.0)?;
            let report = db.backup(&path.0)?;
            Ok((to_json(&report)?, report.warning()))
        })
    }

    fn close(&self, py: Python<'_>) -> CallResult {
        let original = self.0.original_value();
        // A forked process closes only a database of its own. Handlers that run at its exit close all handles.
        let reopened = original.reopener.close();
        let database = if self.0.is_inherited() { reopened } else { Some(original.clone()) };
        original.call_mode.call(py, None, move || {
            database.as_ref().map_or(Ok(()), |database| database.db.close())?;
            blockdb_allocator::release_unused_memory();
            Ok(NoneResult)
        })
    }
}
