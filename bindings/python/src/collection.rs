//! Operations on a collection: converts arguments and results.

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

use blockdb::api::calls::run_blocking;
use blockdb::{
    Aggregate, Document, EraseOptions, ErasedRevisions, FindQuery, FindVerifiedOptions, KeyRange,
    KeyedDocument, ProveFindOptions, ProveOptions, QueryWarnings,
};
use blockdb_transfer::files::check_output_path;
use pyo3::prelude::*;

use crate::answers;
use crate::argument::{Arg, KeyArg, RequestIdArg, parse_log_bound};
use crate::bulk::BulkInsertCall;
use crate::database::DatabaseHandle;
use crate::error::{OrRaise, to_json, to_py_err};
use crate::feed::Feed;
use crate::feed::item::{changes_query, watch_query};
use crate::fork::ProcessLocal;
use crate::period_files::{self, OptionalText};
use crate::record::DocumentModel;
use crate::scan::{Origin, ResultSet, min_limit};
use crate::timeout::{CallTimeout, Effect};
use crate::value;
use crate::wait::{CallOutput, CallResult};
use crate::warning::WithWarnings;
use blockdb::FeedScope;

/// The native part of `blockdb.Collection`.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Collection(ProcessLocal<CollectionHandle>);

/// A collection of one process.
pub struct CollectionHandle {
    database: Arc<DatabaseHandle>,
    collection: blockdb::Collection,
    /// The type of its documents.
    model: DocumentModel,
}

impl Deref for CollectionHandle {
    type Target = blockdb::Collection;

    fn deref(&self) -> &blockdb::Collection {
        &self.collection
    }
}

impl Collection {
    pub fn new(database: &Arc<DatabaseHandle>, name: &str, model: DocumentModel) -> Self {
        let collection = database.db.collection(name);
        let handle = Arc::new(CollectionHandle { database: database.clone(), collection, model });
        Collection(ProcessLocal::with_reopen(handle, CollectionHandle::reopen_after_fork))
    }

    /// Makes a call that may block.
    pub fn call<T: CallOutput>(
        &self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        mut operation: impl FnMut(&CollectionHandle) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?.clone();
        handle.database.call_mode.call(py, timeout_ms, move || operation(&handle))
    }

    /// Makes a read that is often short.
    pub fn query<T: CallOutput>(
        &self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        mut read: impl FnMut(&CollectionHandle) -> blockdb::Result<T> + Send + 'static,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?;
        let shared_handle = handle.clone();
        handle.database.query(py, timeout_ms, move || read(&shared_handle))
    }
}

impl CollectionHandle {
    /// The same handle for a forked process.
    fn reopen_after_fork(&self) -> blockdb::Result<Arc<CollectionHandle>> {
        let database = self.database.reopen_after_fork()?;
        let collection = database.db.collection(self.collection.name());
        Ok(Arc::new(CollectionHandle { database, collection, model: self.model.clone() }))
    }
}

/// Builds a query from its Python arguments.
pub fn build_query(
    filter: Option<&Bound<'_, PyAny>>,
    sort: &[String],
    fields: &[String],
    limit: Option<u64>,
) -> blockdb::Result<FindQuery> {
    let filter =
        filter.map(|filter| value::to_filter("filter", filter)).transpose()?.unwrap_or_default();
    let mut query = FindQuery::new(filter)?.sort_by(sort)?.fields(fields)?;
    if let Some(limit) = limit {
        query = query.limit(limit);
    }
    Ok(query)
}

/// Reads the description of groups. Its names are those of the engine.
pub fn parse_aggregate(query: &Bound<'_, PyAny>) -> blockdb::Result<Aggregate> {
    Document::from_value(&value::to_filter("query", query)?)?.deserialize()
}

#[pymethods]
impl Collection {
    fn insert(
        &self,
        py: Python<'_>,
        document: &Bound<'_, PyAny>,
        key: KeyArg<Option<String>>,
        timeout_ms: Arg<Option<u64>>,
        request_id: RequestIdArg,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?.clone();
        let item = KeyedDocument { key: key.0, document: handle.model.to_document(document)? };
        let database = handle.database.clone();
        let request_id = request_id.0;
        database.write(py, timeout_ms.0, request_id.is_some(), move || {
            let record = match &request_id {
                Some(id) => handle.insert_once(item.clone(), id)?,
                None => handle.insert(item.clone())?,
            };
            Ok(handle.model.wrap_record(record))
        })
    }

    fn put(
        &self,
        py: Python<'_>,
        key: KeyArg<String>,
        document: &Bound<'_, PyAny>,
        expect: Arg<Option<u64>>,
        timeout_ms: Arg<Option<u64>>,
        request_id: RequestIdArg,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?.clone();
        let document = handle.model.to_document(document)?;
        let database = handle.database.clone();
        let request_id = request_id.0;
        database.write(py, timeout_ms.0, request_id.is_some(), move || {
            let record = match &request_id {
                Some(id) => handle.put_once(&key.0, document.clone(), expect.0, id)?,
                None => handle.put(&key.0, document.clone(), expect.0)?,
            };
            Ok(handle.model.wrap_record(record))
        })
    }

    /// Returns the record that the committed update with this request id has written.
    fn record_of_update(
        &self,
        py: Python<'_>,
        key: KeyArg<String>,
        timeout_ms: Arg<Option<u64>>,
        request_id: RequestIdArg,
        request: Option<&Bound<'_, PyAny>>,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?.clone();
        let missing_id_error = || blockdb::Error::invalid("request_id must be a str, got None");
        let id = request_id.bound_to(request)?.ok_or_else(missing_id_error).or_raise(py)?;
        // The update is stored, so its timeout must not report the opposite.
        let timeout = CallTimeout::new(timeout_ms.0, handle.database.write_effect(true));
        let mode = handle.database.call_mode;
        mode.call_within(py, timeout, move || {
            let record = run_blocking(|| handle.record_of_update(&key.0, &id))?;
            Ok(handle.model.wrap_record(record))
        })
    }

    fn insert_many(
        &self,
        py: Python<'_>,
        items: &Bound<'_, PyAny>,
        batch: Arg<Option<usize>>,
        skip: Arg<bool>,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?;
        let bulk = BulkInsertCall::new(
            handle.collection.clone(),
            handle.model.clone(),
            items,
            batch.0,
            skip.0,
        )?;
        bulk.insert(py, handle.database.call_mode)
    }

    #[pyo3(signature = (key, revision, as_of=None, timeout_ms=Arg(None)))]
    fn get(
        &self,
        py: Python<'_>,
        key: KeyArg<String>,
        revision: Arg<Option<u64>>,
        as_of: Option<&Bound<'_, PyAny>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let as_of = parse_log_bound("as_of", as_of)?;
        if as_of != blockdb::LogBound::Open {
            return self.call(py, timeout_ms.0, move |collection| {
                let warnings = collection.warnings_at(as_of)?;
                let found = collection.get_revision_or_as_of(&key.0, revision.0, as_of)?;
                Ok(WithWarnings(
                    found.map(|record| collection.model.wrap_record(record)),
                    warnings.into(),
                ))
            });
        }
        let handle = self.0.get().or_raise(py)?;
        if handle.database.reads_on_calling_thread() {
            // This is the most frequent call, so it borrows the handle.
            return match py.detach(|| handle.get_revision_or_as_of(&key.0, revision.0, as_of)) {
                Ok(Some(record)) => Ok(Py::new(py, handle.model.wrap_record(record))?.into_any()),
                Ok(None) => Ok(py.None()),
                Err(error) => Err(to_py_err(py, &error)),
            };
        }
        let database = &handle.database;
        let handle = handle.clone();
        let key = key.0;
        database.read(py, CallTimeout::new(timeout_ms.0, Effect::Nothing), move || {
            let found = handle.collection.get_revision_or_as_of(&key, revision.0, as_of)?;
            Ok(found.map(|record| handle.model.wrap_record(record)))
        })
    }

    fn get_many(&self, py: Python<'_>, keys: Arg<Vec<String>>) -> CallResult {
        self.query(py, None, move |collection| {
            let keys: Vec<&str> = keys.0.iter().map(String::as_str).collect();
            let found = collection.get_many(&keys)?.into_iter();
            let found =
                found.map(|record| record.map(|record| collection.model.wrap_record(record)));
            Ok(found.collect::<Vec<_>>())
        })
    }

    fn history(&self, py: Python<'_>, key: KeyArg<String>) -> CallResult {
        self.query(py, None, move |collection| {
            let found = collection.history(&key.0)?.into_iter();
            Ok(found.map(|record| collection.model.wrap_record(record)).collect::<Vec<_>>())
        })
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    #[pyo3(signature = (prefix, start, end, limit, reverse, as_of=None))]
    fn scan(
        &self,
        py: Python<'_>,
        prefix: Arg<Option<&str>>,
        start: Arg<Option<String>>,
        end: Arg<Option<String>>,
        limit: Arg<Option<u64>>,
        reverse: Arg<bool>,
        as_of: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<ResultSet> {
        let as_of = parse_log_bound("as_of", as_of)?;
        let handle = self.0.get().or_raise(py)?;
        let scan = handle.collection.scan_range(KeyRange::between(
            prefix.0.unwrap_or_default(),
            start.0,
            end.0,
            reverse.0,
        ));
        let scan = scan.as_of(as_of);
        let mode = handle.database.call_mode;
        let model = &handle.model;
        let warning_sink = QueryWarnings::default();
        let warnings = warning_sink.clone();
        let collection = handle.collection.clone();
        let result = ResultSet::from_records(mode, model, move |read_limit| {
            warnings.add(collection.warnings_at(as_of)?);
            match min_limit(limit.0, read_limit) {
                Some(limit) => scan.clone().limit(limit).iter(),
                None => scan.iter(),
            }
        });
        Ok(result
            .with_origin(Origin::Scan, &handle.database, warning_sink)
            .with_limit(limit.0)
            .with_collection(&handle.collection, Vec::new()))
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    #[pyo3(signature = (filter, sort, fields, limit, as_of=None, all_revisions=Arg(false), skip=Arg(0)))]
    fn find(
        &self,
        py: Python<'_>,
        filter: Option<&Bound<'_, PyAny>>,
        sort: Arg<Vec<String>>,
        fields: Arg<Vec<String>>,
        limit: Arg<Option<u64>>,
        as_of: Option<&Bound<'_, PyAny>>,
        all_revisions: Arg<bool>,
        skip: Arg<u64>,
    ) -> PyResult<ResultSet> {
        let handle = self.0.get().or_raise(py)?;
        let warning_sink = QueryWarnings::default();
        let query = build_query(filter, &sort.0, &fields.0, None)
            .or_raise(py)?
            .skip(skip.0)
            .with_warnings(&warning_sink);
        let find = handle.collection.find_by_query(
            query.as_of(parse_log_bound("as_of", as_of)?).all_revisions(all_revisions.0),
        );
        let mode = handle.database.call_mode;
        let model = handle.model.for_fields(&fields.0);
        let result = ResultSet::from_records(mode, &model, move |read_limit| {
            match min_limit(limit.0, read_limit) {
                Some(limit) => find.clone().limit(limit).iter(),
                None => find.iter(),
            }
        });
        let result = result.with_origin(Origin::Query, &handle.database, warning_sink);
        Ok(result.with_limit(limit.0).with_collection(&handle.collection, fields.0))
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    #[pyo3(signature = (filter, sort, fields, limit, cursor, as_of=None, all_revisions=Arg(false), skip=Arg(0)))]
    fn page(
        &self,
        py: Python<'_>,
        filter: Option<&Bound<'_, PyAny>>,
        sort: Arg<Vec<String>>,
        fields: Arg<Vec<String>>,
        limit: Arg<u64>,
        cursor: Arg<Option<String>>,
        as_of: Option<&Bound<'_, PyAny>>,
        all_revisions: Arg<bool>,
        skip: Arg<u64>,
    ) -> CallResult {
        let query = build_query(filter, &sort.0, &fields.0, None).or_raise(py)?.skip(skip.0);
        let query = query.as_of(parse_log_bound("as_of", as_of)?).all_revisions(all_revisions.0);
        self.query(py, None, move |collection| {
            let warning_sink = QueryWarnings::default();
            let page = collection
                .find_by_query(query.clone())
                .with_warnings(&warning_sink)
                .page(limit.0, cursor.0.as_deref())?;
            let model = collection.model.for_fields(&fields.0);
            let records = page.records.into_iter().map(|record| model.wrap_record(record));
            Ok(WithWarnings((records.collect::<Vec<_>>(), page.next_cursor), warning_sink))
        })
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    #[pyo3(signature = (filter, sort, fields, limit, as_of=None, all_revisions=Arg(false), skip=Arg(0)))]
    fn explain(
        &self,
        py: Python<'_>,
        filter: Option<&Bound<'_, PyAny>>,
        sort: Arg<Vec<String>>,
        fields: Arg<Vec<String>>,
        limit: Arg<Option<u64>>,
        as_of: Option<&Bound<'_, PyAny>>,
        all_revisions: Arg<bool>,
        skip: Arg<u64>,
    ) -> CallResult {
        let query = build_query(filter, &sort.0, &fields.0, limit.0).or_raise(py)?.skip(skip.0);
        let query = query.as_of(parse_log_bound("as_of", as_of)?).all_revisions(all_revisions.0);
        self.call(py, None, move |collection| {
            to_json(&collection.find_by_query(query.clone()).explain()?)
        })
    }

    #[pyo3(signature = (filter, as_of=None, all_revisions=Arg(false), timeout_ms=Arg(None)))]
    fn count(
        &self,
        py: Python<'_>,
        filter: Option<&Bound<'_, PyAny>>,
        as_of: Option<&Bound<'_, PyAny>>,
        all_revisions: Arg<bool>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let query = build_query(filter, &[], &[], None)
            .or_raise(py)?
            .as_of(parse_log_bound("as_of", as_of)?)
            .all_revisions(all_revisions.0);
        self.query(py, timeout_ms.0, move |collection| {
            let warning_sink = QueryWarnings::default();
            Ok(WithWarnings(
                collection.find_by_query(query.clone()).with_warnings(&warning_sink).count()?,
                warning_sink,
            ))
        })
    }

    fn aggregate(&self, py: Python<'_>, query: &Bound<'_, PyAny>) -> CallResult {
        let query = parse_aggregate(query).or_raise(py)?;
        self.query(py, None, move |collection| {
            let warning_sink = QueryWarnings::default();
            let groups = collection.aggregate_with_warnings(&query, &warning_sink)?.into_iter();
            Ok(WithWarnings(groups.map(value::DocumentDict).collect::<Vec<_>>(), warning_sink))
        })
    }

    fn changes(
        &self,
        py: Python<'_>,
        after: Option<&Bound<'_, PyAny>>,
        until: Option<&Bound<'_, PyAny>>,
        limit: Arg<Option<u64>>,
        filter: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<ResultSet> {
        let handle = self.0.get().or_raise(py)?;
        let query =
            changes_query(FeedScope::Collection(handle.name().to_owned()), after, until, filter)?;
        let (mode, db) = (handle.database.call_mode, handle.database.db.clone());
        Ok(ResultSet::from_feed(mode, handle.model.clone(), db, query, limit.0))
    }

    fn watch(
        &self,
        py: Python<'_>,
        after: &Bound<'_, PyAny>,
        filter: Option<&Bound<'_, PyAny>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let handle = self.0.get().or_raise(py)?;
        let query = watch_query(FeedScope::Collection(handle.name().to_owned()), after, filter)?;
        let mode = handle.database.call_mode;
        self.call(py, timeout_ms.0, move |collection| {
            Ok(Feed::new(
                mode,
                collection.model.clone(),
                collection.database.db.watch_with(&query)?,
            ))
        })
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    fn prove(
        &self,
        py: Python<'_>,
        key: KeyArg<String>,
        revision: Arg<Option<u64>>,
        since: Arg<Option<String>>,
        block: Arg<bool>,
        cose: Arg<bool>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let options =
            ProveOptions { revision: revision.0, since: since.0, block: block.0, cose: cose.0 };
        self.call(py, timeout_ms.0, move |collection| collection.prove_with(&key.0, &options))
    }

    fn ask_witnesses(
        &self,
        py: Python<'_>,
        witnesses: Arg<Vec<String>>,
        policy: Arg<String>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        self.call(py, timeout_ms.0, move |collection| {
            to_json(&blockdb_audit::cosigning::ask_now(collection, &witnesses.0, &policy.0)?)
        })
    }

    fn verify_against(
        &self,
        py: Python<'_>,
        note: Arg<String>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        self.call(py, timeout_ms.0, move |collection| to_json(&collection.verify_against(&note.0)?))
    }

    fn get_verified(
        &self,
        py: Python<'_>,
        key: KeyArg<String>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        self.call(py, timeout_ms.0, move |collection| {
            Ok(collection.model.wrap_record(collection.get_verified(&key.0)?))
        })
    }

    fn take_proof_warnings(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        Ok(self.0.get().or_raise(py)?.take_proof_warnings())
    }

    fn scan_verified(
        &self,
        py: Python<'_>,
        after: Arg<Option<u64>>,
        until: Arg<Option<u64>>,
    ) -> PyResult<ResultSet> {
        let handle = self.0.get().or_raise(py)?.clone();
        let mode = handle.database.call_mode;
        let model = handle.model.clone();
        let scan = move |_| handle.scan_verified(after.0, until.0);
        Ok(ResultSet::from_records(mode, &model, scan))
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    fn prove_find(
        &self,
        py: Python<'_>,
        filter: &Bound<'_, PyAny>,
        history: Arg<bool>,
        totals: Arg<bool>,
        sum: Arg<Option<String>>,
        as_of_seq: Arg<Option<u64>>,
        since: Arg<Option<String>>,
        last: Arg<bool>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let filter = answers::parse_filter(filter)?;
        let options = ProveFindOptions {
            history: history.0,
            totals: totals.0,
            sum: sum.0,
            as_of_seq: as_of_seq.0,
            since: since.0,
            last: last.0,
        };
        self.call(py, timeout_ms.0, move |collection| {
            collection.prove_find(filter.clone(), &options)
        })
    }

    fn find_verified(
        &self,
        py: Python<'_>,
        filter: &Bound<'_, PyAny>,
        history: Arg<bool>,
        as_of_seq: Arg<Option<u64>>,
    ) -> PyResult<ResultSet> {
        let filter = answers::parse_filter(filter)?;
        let options = FindVerifiedOptions { history: history.0, as_of_seq: as_of_seq.0 };
        let handle = self.0.get().or_raise(py)?.clone();
        let mode = handle.database.call_mode;
        let model = handle.model.clone();
        let find = move |_| handle.find_verified(filter.clone(), options);
        Ok(ResultSet::from_records(mode, &model, find))
    }

    fn count_verified(
        &self,
        py: Python<'_>,
        filter: &Bound<'_, PyAny>,
        sum: Arg<Option<String>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> CallResult {
        let filter = answers::parse_filter(filter)?;
        self.call(py, timeout_ms.0, move |collection| {
            to_json(&collection.count_verified(filter.clone(), sum.0.as_deref())?)
        })
    }

    fn erase(
        &self,
        py: Python<'_>,
        keys: Arg<Vec<String>>,
        reason: Arg<String>,
        revision: Arg<Option<u64>>,
        all_revisions: Arg<bool>,
        background: Arg<bool>,
    ) -> CallResult {
        let options = EraseOptions {
            revisions: ErasedRevisions::of(revision.0, all_revisions.0),
            reason: reason.0,
            in_background: background.0,
        };
        self.call(py, None, move |collection| {
            let keys: Vec<&str> = keys.0.iter().map(String::as_str).collect();
            to_json(&collection.erase(&keys, &options)?)
        })
    }

    fn prove_period(
        &self,
        py: Python<'_>,
        path: Arg<PathBuf>,
        since: OptionalText,
        until: OptionalText,
        time_zone: OptionalText,
        verifier_key: OptionalText,
    ) -> CallResult {
        let period_options = period_files::options(since, until, time_zone, verifier_key);
        self.call(py, None, move |collection| {
            to_json(&blockdb_evidence::prove_period(collection, &path.0, &period_options)?)
        })
    }

    fn export_tlog(&self, py: Python<'_>, path: Arg<PathBuf>) -> CallResult {
        self.call(py, None, move |collection| {
            check_output_path(&path.0)?;
            to_json(&collection.export_tlog(&path.0, &|_, _| {})?)
        })
    }
}
