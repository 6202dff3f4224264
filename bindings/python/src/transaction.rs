//! The native part of `blockdb.Transaction`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::api::transaction::EnclosingTransactions;
use blockdb::{Code, KeyRange, KeyedDocument, RequestId, TransactionOptions, TransactionState};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

use crate::argument::{Arg, KeyArg};
use crate::collection::{build_query, parse_aggregate};
use crate::database::DatabaseHandle;
use crate::error::{OrRaise, to_json};
use crate::first_commit::with_first_commit;
use crate::fork::{ProcessLocal, call_pool};
use crate::model_change::to_model_change;
use crate::record::DocumentModel;
use crate::scan::{ResultSet, min_limit};
use crate::timeout::{Effect, TransactionTimeout};
use crate::value;
use crate::wait::{CallMode, CallOutput, CallResult, NoneResult};

#[pyclass(frozen, module = "blockdb._native")]
pub struct Transaction(ProcessLocal<TransactionHandle>);

struct TransactionHandle {
    /// The database, whose counter `open_transactions` includes this one until `mark_ended`.
    database: Arc<DatabaseHandle>,
    /// The transaction of the engine. `drop` rolls it back if it is still open.
    transaction: Arc<blockdb::Transaction>,
    /// Limits each call, so that an absent server does not delay it.
    timeout: TransactionTimeout,
    /// The name under which the transaction commits.
    request_id: Option<RequestId>,
    /// Set by the first `mark_ended`, so that the counter is decremented only once.
    has_ended: AtomicBool,
}

impl TransactionHandle {
    /// Wraps the next attempt of this transaction.
    fn following(&self, next: blockdb::Transaction) -> Transaction {
        Transaction::new(self.database.clone(), next, self.timeout, self.request_id)
    }

    /// Marks the locks as released, so that other writes need not expect to wait for them.
    fn mark_ended(&self) {
        if !self.has_ended.swap(true, Ordering::Relaxed) {
            self.database.open_transactions.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for TransactionHandle {
    fn drop(&mut self) {
        let has_timeout = !matches!(self.timeout, TransactionTimeout::Unset);
        let is_active = self.transaction.state() == TransactionState::Active;
        if has_timeout && is_active && self.database.is_remote {
            // The server may be stalled. If this fails, it rolls back when the lease ends.
            let transaction = self.transaction.clone();
            let rollback = move || {
                transaction.rollback();
                Ok(())
            };
            call_pool().start(rollback, drop);
        } else {
            self.transaction.rollback();
        }
        self.mark_ended();
    }
}

/// Whether greenlets or threads of a pool have entered transactions. The thread then does not show who makes a call.
static HAS_TRANSACTION_CONTEXTS: AtomicBool = AtomicBool::new(false);

/// Lets calls ask `blockdb._green` for the transactions of their context.
#[pyfunction]
pub fn use_contexts() {
    HAS_TRANSACTION_CONTEXTS.store(true, Ordering::Relaxed);
}

/// The transactions whose code makes the current call.
pub fn enclosing_transactions(py: Python<'_>) -> PyResult<EnclosingTransactions> {
    let mut enclosing = EnclosingTransactions::current();
    if HAS_TRANSACTION_CONTEXTS.load(Ordering::Relaxed) {
        static CONTEXT_TRANSACTIONS_FN: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        for transaction in
            CONTEXT_TRANSACTIONS_FN.import(py, "blockdb._green", "inside")?.call0()?.try_iter()?
        {
            let transaction = transaction?.cast_into::<Transaction>()?;
            // A transaction of a parent process holds no locks in this process.
            if let Ok(handle) = transaction.get().0.get() {
                enclosing = enclosing.run_within(|| handle.transaction.enclosing_transactions());
            }
        }
    }
    Ok(enclosing)
}

impl Transaction {
    fn new(
        database: Arc<DatabaseHandle>,
        txn: blockdb::Transaction,
        timeout: TransactionTimeout,
        request_id: Option<RequestId>,
    ) -> Self {
        database.open_transactions.fetch_add(1, Ordering::Relaxed);
        Transaction(ProcessLocal::new(TransactionHandle {
            database,
            transaction: Arc::new(txn),
            timeout: timeout.for_new_attempt(),
            request_id,
            has_ended: AtomicBool::new(false),
        }))
    }

    /// Begins the first attempt.
    pub fn begin(
        py: Python<'_>,
        database: &Arc<DatabaseHandle>,
        options: TransactionOptions,
        timeout: TransactionTimeout,
        request_id: Option<RequestId>,
    ) -> CallResult {
        let call_timeout = timeout.for_begin_or_commit(Effect::Nothing).or_raise(py)?;
        let shared_database = database.clone();
        let begin = move || {
            let begun = match &request_id {
                Some(id) => shared_database.db.begin_once(options, id),
                None => shared_database.db.begin(options),
            };
            let wrap = |txn| Transaction::new(shared_database.clone(), txn, timeout, request_id);
            with_first_commit(&shared_database.db, request_id.as_ref(), begun.map(wrap))
        };
        match request_id {
            // Looking up the name blocks the thread.
            Some(_) => database.call_mode.call_within(py, call_timeout, begin),
            None => database.read(py, call_timeout, begin),
        }
    }

    fn call<T: CallOutput>(
        &self,
        py: Python<'_>,
        mut operation: impl FnMut(&blockdb::Transaction) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let txn = self.0.get().or_raise(py)?.clone();
        let timeout = txn.timeout.for_call(Effect::Nothing).or_raise(py)?;
        // The call mode decides how the result reaches Python. The operation can be run again after a wait.
        txn.database.call_mode.call_within(py, timeout, move || operation(&txn.transaction))
    }

    /// Makes a call on one record.
    fn call_lightweight<T: CallOutput>(
        &self,
        py: Python<'_>,
        mut operation: impl FnMut(&blockdb::Transaction) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let txn = self.0.get().or_raise(py)?.clone();
        let timeout = txn.timeout.for_call(Effect::Nothing).or_raise(py)?;
        let mode = txn.database.call_mode;
        if mode == CallMode::Async
            && !txn.database.is_remote
            && let Some(result) = mode.attempt(py, || operation(&txn.transaction))
        {
            static IN_NEXT_TURN: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
            let in_next_turn = IN_NEXT_TURN.import(py, "blockdb._futures", "in_next_turn")?;
            return Ok(in_next_turn.call1((result?,))?.unbind());
        }
        mode.call_lightweight(py, timeout, move || operation(&txn.transaction))
    }

    /// Makes a call that commits the transaction.
    fn call_commit<T: CallOutput>(
        &self,
        py: Python<'_>,
        mut operation: impl FnMut(&blockdb::Transaction) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let txn = self.0.get().or_raise(py)?.clone();
        let effect = txn.database.write_effect(txn.request_id.is_some());
        let timeout = txn.timeout.for_begin_or_commit(effect).or_raise(py)?;
        txn.database.call_mode.call_lightweight(py, timeout, move || {
            let result = operation(&txn.transaction).inspect(|_| txn.mark_ended());
            with_first_commit(&txn.database.db, txn.request_id.as_ref(), result)
        })
    }

    /// Makes a call that begins another attempt.
    fn call_begin<T: CallOutput>(
        &self,
        py: Python<'_>,
        mut operation: impl FnMut(&TransactionHandle) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let txn = self.0.get().or_raise(py)?.clone();
        let timeout = txn.timeout.for_begin_or_commit(Effect::Nothing).or_raise(py)?;
        txn.database.call_mode.call_within(py, timeout, move || {
            with_first_commit(&txn.database.db, txn.request_id.as_ref(), operation(&txn))
        })
    }
}

#[pymethods]
impl Transaction {
    #[getter]
    fn id(&self, py: Python<'_>) -> PyResult<String> {
        Ok(self.0.get().or_raise(py)?.transaction.id())
    }

    #[getter]
    fn state(&self, py: Python<'_>) -> PyResult<&'static str> {
        Ok(match self.0.get().or_raise(py)?.transaction.state() {
            TransactionState::Active => "active",
            TransactionState::Committed => "committed",
            TransactionState::RolledBack => "rolled_back",
        })
    }

    fn insert(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        document: &Bound<'_, PyAny>,
        key: KeyArg<Option<String>>,
        model: Option<Py<PyAny>>,
    ) -> CallResult {
        let item = KeyedDocument {
            key: key.0,
            document: DocumentModel::new(model).to_document(document)?,
        };
        self.call_lightweight(py, move |txn| txn.collection(&collection.0).insert(item.clone()))
    }

    fn put(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: KeyArg<String>,
        document: &Bound<'_, PyAny>,
        expect: Arg<Option<u64>>,
        model: Option<Py<PyAny>>,
    ) -> CallResult {
        let document = DocumentModel::new(model).to_document(document)?;
        self.call_lightweight(py, move |txn| {
            txn.collection(&collection.0).put(&key.0, document.clone(), expect.0)
        })
    }

    /// Appends `stored` with the difference between `before` and `after`.
    fn put_change(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: KeyArg<String>,
        stored: &Bound<'_, PyAny>,
        before: &Bound<'_, PyAny>,
        after: &Bound<'_, PyAny>,
    ) -> CallResult {
        let change = to_model_change(stored, before, after)?;
        self.call_lightweight(py, move |txn| {
            txn.collection(&collection.0).put_change(&key.0, &change)
        })
    }

    fn get(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: KeyArg<String>,
        for_update: Arg<bool>,
        model: Option<Py<PyAny>>,
    ) -> CallResult {
        let model = DocumentModel::new(model);
        self.call_lightweight(py, move |txn| {
            let collection = txn.collection(&collection.0);
            let found = match for_update.0 {
                true => collection.get_for_update(&key.0),
                false => collection.get(&key.0),
            };
            Ok(found?.map(|record| model.wrap_record(record)))
        })
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    fn scan(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        prefix: Arg<Option<&str>>,
        start: Arg<Option<String>>,
        end: Arg<Option<String>>,
        limit: Arg<Option<u64>>,
        reverse: Arg<bool>,
        model: Option<Py<PyAny>>,
    ) -> PyResult<ResultSet> {
        let txn = self.0.get().or_raise(py)?.clone();
        let range = KeyRange::between(prefix.0.unwrap_or_default(), start.0, end.0, reverse.0);
        Ok(ResultSet::from_records(
            txn.database.call_mode,
            &DocumentModel::new(model),
            move |read_limit| {
                let collection = txn.transaction.collection(&collection.0);
                collection.scan_range(range.clone(), min_limit(limit.0, read_limit))
            },
        ))
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    fn find(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        filter: Option<&Bound<'_, PyAny>>,
        sort: Arg<Vec<String>>,
        fields: Arg<Vec<String>>,
        skip: Arg<u64>,
        limit: Arg<Option<u64>>,
        model: Option<Py<PyAny>>,
    ) -> PyResult<ResultSet> {
        let model = DocumentModel::new(model).for_fields(&fields.0);
        let txn = self.0.get().or_raise(py)?.clone();
        let query = build_query(filter, &sort.0, &fields.0, None).or_raise(py)?.skip(skip.0);
        Ok(ResultSet::from_records(txn.database.call_mode, &model, move |read_limit| {
            let find = txn.transaction.collection(&collection.0).find_by_query(query.clone());
            min_limit(limit.0, read_limit).map_or(find.clone(), |limit| find.limit(limit)).iter()
        }))
    }

    fn count(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        filter: Option<&Bound<'_, PyAny>>,
    ) -> CallResult {
        let query = build_query(filter, &[], &[], None).or_raise(py)?;
        self.call(py, move |txn| txn.collection(&collection.0).find_by_query(query.clone()).count())
    }

    fn aggregate(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        query: &Bound<'_, PyAny>,
    ) -> CallResult {
        let query = parse_aggregate(query).or_raise(py)?;
        self.call(py, move |txn| {
            let groups = txn.collection(&collection.0).aggregate(&query)?.into_iter();
            Ok(groups.map(value::DocumentDict).collect::<Vec<_>>())
        })
    }

    fn commit(&self, py: Python<'_>) -> CallResult {
        self.call_commit(py, |txn| to_json(&txn.commit_by_ref()?))
    }

    /// Commits, and returns the record that the transaction has written last under `key`.
    fn commit_record(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: KeyArg<String>,
        model: Option<Py<PyAny>>,
    ) -> CallResult {
        let model = DocumentModel::new(model);
        self.call_commit(py, move |txn| {
            Ok(model.wrap_record(txn.commit_record(&collection.0, &key.0)?))
        })
    }

    fn rollback(&self, py: Python<'_>) -> CallResult {
        let txn = self.0.get().or_raise(py)?.clone();
        let timeout = txn.timeout.for_call(Effect::Rollback).or_raise(py)?;
        let timeout = timeout.filter(|_| txn.database.is_remote);
        txn.database.call_mode.call_lightweight(py, timeout, move || {
            txn.transaction.rollback();
            txn.mark_ended();
            Ok(NoneResult)
        })
    }

    /// Marks the current thread as running the transaction's code.
    fn enter(&self, py: Python<'_>) -> PyResult<()> {
        self.0.get().or_raise(py)?.transaction.enter();
        Ok(())
    }

    /// Ends the mark set by `enter`.
    fn leave(&self, py: Python<'_>) -> PyResult<()> {
        self.0.get().or_raise(py)?.transaction.leave();
        Ok(())
    }

    /// Returns a new transaction for the next attempt, or `None` if the error is final. `code` is `None` after an
    /// exception that is not one of BlockDB.
    fn next_attempt(&self, py: Python<'_>, code: Option<&str>) -> CallResult {
        let code = code.and_then(Code::parse);
        // This can pause before the next attempt.
        self.call_begin(py, move |txn| {
            let next = txn.transaction.next_attempt(code)?;
            txn.mark_ended();
            Ok(next.map(|next| txn.following(next)))
        })
    }

    /// Starts the transaction again after it was aborted in favour of another one.
    fn again(&self, py: Python<'_>) -> CallResult {
        self.call_begin(py, |txn| Ok(txn.following(txn.transaction.begin_next_attempt()?)))
    }
}
