//! The native part of `blockdb.Transaction`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::api::transaction::Running;
use blockdb::{Code, KeyRange, Keyed, TransactionState};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

use crate::argument::{Arg, Key};
use crate::collection::{aggregate, query};
use crate::database::Home;
use crate::error::{OrRaise, told};
use crate::fork::Owned;
use crate::record::Model;
use crate::scan::{Answer, least};
use crate::value;
use crate::wait::{Given, Nothing, Reply};

#[pyclass(frozen, module = "blockdb._native")]
pub struct Transaction(Owned<Session>);

struct Session {
    /// The database, whose counter `transactions` includes this one until `end`.
    home: Arc<Home>,
    /// The transaction of the engine. `drop` rolls it back if it is still open.
    session: blockdb::Transaction,
    /// Set by the first `end`, so that the counter is decremented only once.
    ended: AtomicBool,
}

impl Session {
    /// Marks the locks as released, so that other writes need not expect to wait for them.
    fn end(&self) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.home.transactions.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.session.rollback();
        self.end();
    }
}

/// Whether greenlets or threads of a pool have entered transactions. The thread then does not show who makes a call.
static HAS_CONTEXTS: AtomicBool = AtomicBool::new(false);

/// Lets calls ask `blockdb._green` for the transactions of their context.
#[pyfunction]
pub fn use_contexts() {
    HAS_CONTEXTS.store(true, Ordering::Relaxed);
}

/// The transactions whose code makes the current call.
pub fn running(py: Python<'_>) -> PyResult<Running> {
    let mut running = Running::here();
    if HAS_CONTEXTS.load(Ordering::Relaxed) {
        static INSIDE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        for each in INSIDE.import(py, "blockdb._green", "inside")?.call0()?.try_iter()? {
            let each = each?.cast_into::<Transaction>()?;
            // A transaction of a parent process holds no locks in this process.
            if let Ok(own) = each.get().0.get() {
                running = running.within(|| own.session.inside());
            }
        }
    }
    Ok(running)
}

impl Transaction {
    pub fn new(home: Arc<Home>, session: blockdb::Transaction) -> Self {
        home.transactions.fetch_add(1, Ordering::Relaxed);
        Transaction(Owned::new(Session { home, session, ended: AtomicBool::new(false) }))
    }

    fn call<T: Reply>(
        &self,
        py: Python<'_>,
        mut act: impl FnMut(&blockdb::Transaction) -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        let session = self.0.get().or_raise(py)?.clone();
        session.home.style.call(py, None, move || act(&session.session))
    }

    /// Makes a call on one record.
    fn brief<T: Reply>(
        &self,
        py: Python<'_>,
        mut act: impl FnMut(&blockdb::Transaction) -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        let session = self.0.get().or_raise(py)?.clone();
        session.home.style.brief(py, move || act(&session.session))
    }

    /// Makes a call that ends the transaction if it succeeds.
    fn end<T: Reply>(
        &self,
        py: Python<'_>,
        mut act: impl FnMut(&blockdb::Transaction) -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        let session = self.0.get().or_raise(py)?.clone();
        session.home.style.brief(py, move || {
            let done = act(&session.session)?;
            session.end();
            Ok(done)
        })
    }
}

#[pymethods]
impl Transaction {
    #[getter]
    fn id(&self, py: Python<'_>) -> PyResult<String> {
        Ok(self.0.get().or_raise(py)?.session.id())
    }

    #[getter]
    fn state(&self, py: Python<'_>) -> PyResult<&'static str> {
        Ok(match self.0.get().or_raise(py)?.session.state() {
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
        key: Key<Option<String>>,
        model: Option<Py<PyAny>>,
    ) -> Given {
        let item = Keyed { key: key.0, document: Model::new(model).document(document)? };
        self.brief(py, move |session| session.collection(&collection.0).insert(item.clone()))
    }

    fn put(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: Key<String>,
        document: &Bound<'_, PyAny>,
        expect: Arg<Option<u64>>,
        model: Option<Py<PyAny>>,
    ) -> Given {
        let document = Model::new(model).document(document)?;
        self.brief(py, move |session| {
            session.collection(&collection.0).put(&key.0, document.clone(), expect.0)
        })
    }

    fn get(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: Key<String>,
        for_update: Arg<bool>,
        model: Option<Py<PyAny>>,
    ) -> Given {
        let model = Model::new(model);
        self.brief(py, move |session| {
            let collection = session.collection(&collection.0);
            let found = match for_update.0 {
                true => collection.get_for_update(&key.0),
                false => collection.get(&key.0),
            };
            Ok(found?.map(|record| model.record(record)))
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
    ) -> PyResult<Answer> {
        let session = self.0.get().or_raise(py)?.clone();
        let range = KeyRange::between(prefix.0.unwrap_or_default(), start.0, end.0, reverse.0);
        Ok(Answer::of_records(session.home.style, &Model::new(model), move |first| {
            let collection = session.session.collection(&collection.0);
            collection.scan_range(range.clone(), least(limit.0, first))
        }))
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
    ) -> PyResult<Answer> {
        let model = Model::new(model).of_fields(&fields.0);
        let session = self.0.get().or_raise(py)?.clone();
        let query = query(filter, &sort.0, &fields.0, None).or_raise(py)?.skip(skip.0);
        Ok(Answer::of_records(session.home.style, &model, move |first| {
            let find = session.session.collection(&collection.0).find_as(query.clone());
            least(limit.0, first).map_or(find.clone(), |limit| find.limit(limit)).iter()
        }))
    }

    fn count(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        filter: Option<&Bound<'_, PyAny>>,
    ) -> Given {
        let query = query(filter, &[], &[], None).or_raise(py)?;
        self.call(py, move |session| {
            session.collection(&collection.0).find_as(query.clone()).count()
        })
    }

    fn aggregate(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        query: &Bound<'_, PyAny>,
    ) -> Given {
        let query = aggregate(query).or_raise(py)?;
        self.call(py, move |session| {
            let groups = session.collection(&collection.0).aggregate(&query)?.into_iter();
            Ok(groups.map(value::Dict).collect::<Vec<_>>())
        })
    }

    fn commit(&self, py: Python<'_>) -> Given {
        self.end(py, |session| told(&session.commit_now()?))
    }

    /// Commits, and returns the record that the transaction has written last under `key`.
    fn commit_record(
        &self,
        py: Python<'_>,
        collection: Arg<String>,
        key: Key<String>,
        model: Option<Py<PyAny>>,
    ) -> Given {
        let model = Model::new(model);
        self.end(py, move |session| Ok(model.record(session.commit_record(&collection.0, &key.0)?)))
    }

    fn rollback(&self, py: Python<'_>) -> Given {
        self.end(py, |session| {
            session.rollback();
            Ok(Nothing)
        })
    }

    /// Marks the current thread as running the transaction's code.
    fn enter(&self, py: Python<'_>) -> PyResult<()> {
        self.0.get().or_raise(py)?.session.enter();
        Ok(())
    }

    /// Ends the mark set by `enter`.
    fn leave(&self, py: Python<'_>) -> PyResult<()> {
        self.0.get().or_raise(py)?.session.leave();
        Ok(())
    }

    /// Returns a new transaction for the next attempt, or `None` if the error is final. `code` is `None` after an
    /// exception that is not one of BlockDB.
    fn next_attempt(&self, py: Python<'_>, code: Option<&str>) -> Given {
        let own = self.0.get().or_raise(py)?.clone();
        let code = code.and_then(Code::parse);
        // This can pause before the next attempt.
        self.call(py, move |session| {
            let next = session.next_attempt(code)?;
            own.end();
            Ok(next.map(|next| Transaction::new(own.home.clone(), next)))
        })
    }

    /// Starts the transaction again after it was aborted in favour of another one.
    fn again(&self, py: Python<'_>) -> Given {
        let home = self.0.get().or_raise(py)?.home.clone();
        self.call(py, move |session| Ok(Transaction::new(home.clone(), session.again()?)))
    }
}
