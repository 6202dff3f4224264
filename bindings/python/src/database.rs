//! Opens, connects and restores databases, and provides the operations on a whole database.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use blockdb::api::calls::stop_flag;
use blockdb::{
    ConnectOptions, Db, Durability, MasterKey, OperationList, OperationResult, Options,
    TransactionOptions, VerifyOptions,
};
use blockdb_storage::PublishedOptions;
use blockdb_transfer::files::check_output;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::argument::{Arg, items, time};
use crate::collection::Collection;
use crate::error::{OrRaise, told};
use crate::feed::Feed;
use crate::fork::Owned;
use crate::origin::{Origin, absolute, absolute_if_file};
use crate::record::{Model, Record};
use crate::scan::Answer;
use crate::transaction::Transaction;
use crate::wait::{Given, Nothing, Reply, Style};
use crate::{transfer, value};

/// The native part of `blockdb.Database`.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Database(pub Owned<Home>);

/// A database, with the state that decides whether a call may block.
pub struct Home {
    /// The handle that the collections and transactions of this database share.
    pub db: Db,
    /// How the calls of its handles return their results.
    pub style: Style,
    /// The database is on a server or in another process, so every call may block.
    is_remote: bool,
    /// Writes wait until the disk is synced.
    syncs: bool,
    /// Number of open transactions. A write may have to wait for their locks.
    pub transactions: AtomicUsize,
    /// Opens the database again in a forked process.
    origin: Arc<Origin>,
}

impl Home {
    fn new(db: Db, style: Style, syncs: bool, origin: Arc<Origin>) -> Home {
        let is_remote = !db.is_embedded();
        let transactions = AtomicUsize::new(0);
        Home { db, style, is_remote, syncs, transactions, origin }
    }

    fn into_database(self) -> Database {
        Database(Owned::renewed_by(Arc::new(self), Home::renewed))
    }

    /// The same database for a forked process.
    pub fn renewed(&self) -> blockdb::Result<Arc<Home>> {
        self.origin.home(|db| Home::new(db, self.style, self.syncs, self.origin.clone()))
    }

    /// Whether the calling thread reads a record itself.
    pub fn reads_in_place(&self) -> bool {
        !self.is_remote && self.style == Style::Blocking
    }

    /// Reads one record. This blocks only if the database is on a server.
    pub fn read<T: Reply>(
        &self,
        py: Python<'_>,
        act: impl FnMut() -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        if self.is_remote { self.style.brief(py, act) } else { self.style.quick(py, act) }
    }

    /// Writes one record.
    pub fn write<T: Reply>(
        &self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        act: impl FnMut() -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        let waits = self.is_remote || self.syncs || self.transactions.load(Ordering::Relaxed) > 0;
        match timeout_ms {
            Some(_) => self.style.call(py, timeout_ms, act),
            None if waits => self.style.brief(py, act),
            None => self.style.quick(py, act),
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
    awaited: Arg<bool>,
) -> Given {
    let durability = Durability::parse(durability.0).or_raise(py)?;
    let verifier_key = verifier_key.0.map(absolute_if_file);
    let master_key = master_key.0.map(absolute_if_file);
    state.0.as_deref().map(check_output).transpose().or_raise(py)?;
    let state = state.0.map(absolute);
    let options = move || {
        let mut options = blockdb_storage::options().create(create.0).read_only(read_only.0);
        options = options.durability(durability).memory_mb(memory_mb.0).wait_ms(wait_ms.0);
        if let Some(key) = &verifier_key {
            options = options.verifier_key(key);
        }
        if let Some(state) = &state {
            options = options.state(state);
        }
        if let Some(key) = &master_key {
            options = options.master_key(MasterKey::new(key));
        }
        if shared.0 { blockdb_server::shared(options) } else { Ok(options) }
    };
    let first = options().or_raise(py)?;
    let dir = absolute(path.0.clone());
    let origin = match (shared.0, read_only.0) {
        (true, _) => Origin::new(move || options()?.join_later(&dir)),
        (false, true) => Origin::new(move || options()?.open(&dir)),
        (false, false) => Origin::of_parent(&path.0),
    };
    let style = Style::of(awaited.0);
    let syncs = matches!(durability, Durability::Sync);
    style.call(py, None, move || {
        Ok(Home::new(first.open(&path.0)?, style, syncs, origin.clone()).into_database())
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
) -> Given {
    let reads = reads.0.map(str::parse).transpose().or_raise(py)?;
    state.0.as_deref().map(check_output).transpose().or_raise(py)?;
    let verifier_key = verifier_key.0.map(absolute_if_file);
    let state = state.0.map(absolute);
    let options = move || {
        let mut options = ConnectOptions::new().timeout_ms(timeout_ms.0);
        if let Some(reads) = reads {
            options = options.reads(reads);
        }
        if let Some(key) = &verifier_key {
            options = options.verifier_key(key);
        }
        if let Some(state) = &state {
            options = options.state(state);
        }
        options
    };
    let mut first = options();
    if let Some(token) = token.0 {
        first = first.token(token);
    }
    if let Some(ca) = ca.0 {
        first = first.ca(&ca.to_string_lossy());
    }
    let style = Style::of(awaited.0);
    style.call(py, None, move || {
        let db = first.connect(&urls.0)?;
        let options = options.clone();
        let urls = urls.0.clone();
        let security = first.security()?;
        let origin = Origin::new(move || options().connect_later(&urls, &security));
        Ok(Home::new(db, style, true, origin).into_database())
    })
}

/// `blockdb.restore`
#[pyfunction]
pub fn restore(
    py: Python<'_>,
    backup: Arg<PathBuf>,
    path: Arg<PathBuf>,
    blocks: Arg<Vec<(String, u64)>>,
    at: Option<&Bound<'_, PyAny>>,
    erasures: Arg<Option<String>>,
    awaited: Arg<bool>,
) -> Given {
    let time = time("at", at)?;
    Style::of(awaited.0).call(py, None, move || {
        check_output(&path.0)?;
        let blocks: Vec<(&str, u64)> = blocks.0.iter().map(|(name, id)| (&**name, *id)).collect();
        let options = Options::new().apply_erasures(erasures.0.as_deref());
        let chosen =
            blockdb_storage::RestoreOptions { blocks: &blocks, at: time, ..Default::default() };
        told(&blockdb_storage::restore(&options, &backup.0, &path.0, &chosen)?)
    })
}

/// `blockdb.verify_backup`
#[pyfunction]
pub fn verify_backup(py: Python<'_>, backup: Arg<PathBuf>, awaited: Arg<bool>) -> Given {
    Style::of(awaited.0).call(py, None, move || {
        let options = blockdb_storage::options();
        told(&blockdb_storage::verify_backup(&options, &backup.0, &Default::default())?)
    })
}

/// `blockdb.repair`
#[pyfunction]
pub fn repair(
    py: Python<'_>,
    path: Arg<PathBuf>,
    collection: Arg<Option<String>>,
    awaited: Arg<bool>,
) -> Given {
    let repair =
        move || told(&blockdb_storage::options().repair(&path.0, collection.0.as_deref())?);
    Style::of(awaited.0).call(py, None, repair)
}

/// Converts a list of operations to JSON text. The document of each operation is converted separately, so that the
/// size limit applies to it alone.
fn operation_list(operations: &Bound<'_, PyAny>) -> PyResult<String> {
    let py = operations.py();
    let mut list = Vec::new();
    for (index, operation) in items("operations", operations)?.enumerate() {
        let in_place = |error: blockdb::Error| error.note(format!("in operation {index}"));
        let fields = operation?.cast_into::<PyDict>()?.copy()?;
        let document = fields.get_item("document")?;
        if document.is_some() {
            fields.del_item("document")?;
        }
        let mut text = value::document(&fields).map_err(in_place).or_raise(py)?.to_json();
        if let Some(document) = document {
            let document = value::document(&document).map_err(in_place).or_raise(py)?.to_json();
            text.pop();
            text.push_str(if text.len() > 1 { "," } else { "" });
            text.push_str(&format!("\"document\":{document}}}"));
        }
        list.push(text);
    }
    Ok(format!("[{}]", list.join(",")))
}

/// The result of an operation in a list.
#[derive(IntoPyObject)]
#[expect(clippy::large_enum_variant, reason = "each value is converted at once")]
enum Listed {
    /// A report about a write, as JSON text.
    Written(String),
    Read(Option<Record>),
}

impl Database {
    /// Makes a call that may block.
    fn call<T: Reply>(
        &self,
        py: Python<'_>,
        mut act: impl FnMut(&Db) -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        let home = self.0.get().or_raise(py)?.clone();
        home.style.call(py, None, move || act(&home.db))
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
        Ok(Collection::new(self.0.get().or_raise(py)?, name.0, Model::new(model)))
    }

    /// A forked process compares the handles of its parent, because its own may not have connected yet.
    fn is_same(&self, other: &Bound<'_, Database>) -> bool {
        self.0.first().db.is_same_database(&other.get().0.first().db)
    }

    /// Executes an operation by its name, such as `collection.due`. Returns the answer as JSON text.
    fn perform(
        &self,
        py: Python<'_>,
        operation: String,
        arguments: &Bound<'_, PyAny>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
        let home = self.0.get().or_raise(py)?.clone();
        let arguments = value::document(arguments).or_raise(py)?;
        home.style.call(py, timeout_ms.0, move || home.db.perform_named(&operation, &arguments))
    }

    fn import_files(
        &self,
        py: Python<'_>,
        name: Arg<String>,
        files: Arg<Vec<PathBuf>>,
        options: &Bound<'_, PyAny>,
    ) -> Given {
        let home = self.0.get().or_raise(py)?.clone();
        transfer::run(py, home, name.0, options, move |call, db| call.import_files(db, &files.0))
    }

    fn preview_import(
        &self,
        py: Python<'_>,
        name: Arg<String>,
        files: Arg<Vec<PathBuf>>,
        options: &Bound<'_, PyAny>,
    ) -> Given {
        let home = self.0.get().or_raise(py)?.clone();
        transfer::run(py, home, name.0, options, move |call, db| call.preview_import(db, &files.0))
    }

    fn export_file(
        &self,
        py: Python<'_>,
        name: Arg<String>,
        path: Arg<PathBuf>,
        options: &Bound<'_, PyAny>,
    ) -> Given {
        let home = self.0.get().or_raise(py)?.clone();
        transfer::run(py, home, name.0, options, move |call, db| call.export_file(db, &path.0))
    }

    fn collections(&self, py: Python<'_>, prefix: Arg<String>) -> Given {
        self.call(py, move |db| told(&db.collections(&prefix.0)?))
    }

    fn begin(
        &self,
        py: Python<'_>,
        read_only: Arg<bool>,
        timeout_ms: Arg<u64>,
        lock_timeout_ms: Arg<u64>,
    ) -> Given {
        let home = self.0.get().or_raise(py)?;
        let options = TransactionOptions {
            read_only: read_only.0,
            timeout_ms: timeout_ms.0,
            lock_timeout_ms: lock_timeout_ms.0,
        };
        let of = home.clone();
        home.read(py, move || Ok(Transaction::new(of.clone(), of.db.begin(options)?)))
    }

    fn run(
        &self,
        py: Python<'_>,
        operations: &Bound<'_, PyAny>,
        read_only: Arg<bool>,
        timeout_ms: Arg<u64>,
    ) -> Given {
        let list = operation_list(operations)?;
        let options = TransactionOptions { read_only: read_only.0, ..Default::default() }
            .timeout_ms(timeout_ms.0);
        self.call(py, move |db| {
            let done = db.run(&OperationList::from_json(&list)?, options)?;
            let results = done.results.into_iter().map(|result| match result {
                OperationResult::Written(written) => told(&written).map(Listed::Written),
                OperationResult::Read(record) => Ok(Listed::Read(record.map(Record::new))),
            });
            let results: Vec<Listed> = results.collect::<blockdb::Result<_>>()?;
            Ok((done.transaction, done.timestamp, results))
        })
    }

    fn changes(
        &self,
        py: Python<'_>,
        prefix: Arg<String>,
        after: Arg<Option<String>>,
    ) -> PyResult<Answer> {
        let home = self.0.get().or_raise(py)?.clone();
        let style = home.style;
        Ok(Answer::of_events(style, move || home.db.changes(&prefix.0, after.0.as_deref())))
    }

    fn watch(&self, py: Python<'_>, prefix: Arg<String>, after: Arg<Option<String>>) -> Given {
        let style = self.0.get().or_raise(py)?.style;
        let watch = move |db: &Db| db.watch(&prefix.0, after.0.as_deref());
        self.call(py, move |db| Ok(Feed::new(style, Model::default(), watch(db)?)))
    }

    fn verify(
        &self,
        py: Python<'_>,
        collection: Arg<Option<String>>,
        verifier_key: Arg<Option<&str>>,
        against: Arg<Option<String>>,
        expect: Arg<Option<Vec<u8>>>,
        from_block: Arg<Option<u64>>,
    ) -> Given {
        let options = VerifyOptions {
            collection: collection.0,
            verifier_keys: verifier_key.0.map(crate::proof::keys).transpose().or_raise(py)?,
            against: against.0,
            expect: expect.0,
            from_block: from_block.0,
            ..VerifyOptions::default()
        };
        self.call(py, move |db| {
            // After an interrupt, nothing waits for the result, so end the verification.
            let stop = Some(stop_flag());
            told(&db.verify(&VerifyOptions { stop, ..options.clone() }, &|_, _| {})?)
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
    ) -> Given {
        let not_unicode = |address| blockdb::Error::invalid(format!("{address:?} is not Unicode"));
        let address = address.0.into_os_string().into_string().map_err(not_unicode).or_raise(py)?;
        evidence.0.as_deref().map(check_output).transpose().or_raise(py)?;
        let options = PublishedOptions {
            collection: collection.0,
            verifier_key: verifier_key.0,
            endpoint: endpoint.0,
            evidence: evidence.0,
        };
        self.call(py, move |db| told(&blockdb_storage::verify_published(db, &address, &options)?))
    }

    fn recovery(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.0.get().or_raise(py)?.db.recovery().map(told).transpose().or_raise(py)
    }

    /// Returns the report and its warning.
    fn backup(&self, py: Python<'_>, path: Arg<PathBuf>) -> Given {
        self.call(py, move |db| {
            check_output(&path.0)?;
            let report = db.backup(&path.0)?;
            Ok((told(&report)?, report.warning()))
        })
    }

    fn close(&self, py: Python<'_>) -> Given {
        let first = self.0.first();
        // A forked process closes only a database of its own. Handlers that run at its exit close all handles.
        let renewed = first.origin.close();
        let home = if self.0.is_inherited() { renewed } else { Some(first.clone()) };
        first.style.call(py, None, move || {
            home.as_ref().map_or(Ok(()), |home| home.db.close())?;
            Ok(Nothing)
        })
    }
}
