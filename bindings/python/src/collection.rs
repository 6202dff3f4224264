//! Operations on a collection: converts arguments and results.

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

use blockdb::{
    Aggregate, Document, EraseOptions, ErasedRevisions, FindQuery, FindVerifiedOptions, KeyRange,
    Keyed, ProveFindOptions, ProveOptions, Tally,
};
use blockdb_transfer::files::check_output;
use pyo3::prelude::*;

use crate::answers;
use crate::argument::{Arg, Key, place};
use crate::bulk::Bulk;
use crate::database::Home;
use crate::error::{OrRaise, raise, told};
use crate::feed::Feed;
use crate::fork::Owned;
use crate::periods::{self, Text};
use crate::record::Model;
use crate::scan::{Answer, least};
use crate::value;
use crate::wait::{Given, Reply};
use crate::warning::Warned;

/// The native part of `blockdb.Collection`.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Collection(Owned<Handle>);

/// A collection of one process.
pub struct Handle {
    home: Arc<Home>,
    collection: blockdb::Collection,
    /// The type of its documents.
    model: Model,
}

impl Deref for Handle {
    type Target = blockdb::Collection;

    fn deref(&self) -> &blockdb::Collection {
        &self.collection
    }
}

impl Collection {
    pub fn new(home: &Arc<Home>, name: &str, model: Model) -> Self {
        let collection = home.db.collection(name);
        let handle = Arc::new(Handle { home: home.clone(), collection, model });
        Collection(Owned::renewed_by(handle, Handle::renewed))
    }

    /// Makes a call that may block.
    pub fn call<T: Reply>(
        &self,
        py: Python<'_>,
        timeout_ms: Option<u64>,
        mut act: impl FnMut(&Handle) -> blockdb::Result<T> + Send + 'static,
    ) -> Given {
        let handle = self.0.get().or_raise(py)?.clone();
        handle.home.style.call(py, timeout_ms, move || act(&handle))
    }
}

impl Handle {
    /// The same handle for a forked process.
    fn renewed(&self) -> blockdb::Result<Arc<Handle>> {
        let home = self.home.renewed()?;
        let collection = home.db.collection(self.collection.name());
        Ok(Arc::new(Handle { home, collection, model: self.model.clone() }))
    }
}

/// Builds a query from its Python arguments.
pub fn query(
    filter: Option<&Bound<'_, PyAny>>,
    sort: &[String],
    fields: &[String],
    limit: Option<u64>,
) -> blockdb::Result<FindQuery> {
    let filter =
        filter.map(|filter| value::filter("filter", filter)).transpose()?.unwrap_or_default();
    let mut query = FindQuery::new(filter)?.sort_by(sort)?.fields(fields)?;
    if let Some(limit) = limit {
        query = query.limit(limit);
    }
    Ok(query)
}

/// Reads the description of groups. Its names are those of the engine.
pub fn aggregate(query: &Bound<'_, PyAny>) -> blockdb::Result<Aggregate> {
    Document::from_value(&value::filter("query", query)?)?.deserialize()
}

#[pymethods]
impl Collection {
    fn insert(
        &self,
        py: Python<'_>,
        document: &Bound<'_, PyAny>,
        key: Key<Option<String>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
        let handle = self.0.get().or_raise(py)?.clone();
        let item = Keyed { key: key.0, document: handle.model.document(document)? };
        let home = handle.home.clone();
        let insert = move || Ok(handle.model.record(handle.insert(item.clone())?));
        home.write(py, timeout_ms.0, insert)
    }

    fn put(
        &self,
        py: Python<'_>,
        key: Key<String>,
        document: &Bound<'_, PyAny>,
        expect: Arg<Option<u64>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
        let handle = self.0.get().or_raise(py)?.clone();
        let document = handle.model.document(document)?;
        let home = handle.home.clone();
        let put = move || {
            let record = handle.put(&key.0, document.clone(), expect.0)?;
            Ok(handle.model.record(record))
        };
        home.write(py, timeout_ms.0, put)
    }

    fn insert_many(
        &self,
        py: Python<'_>,
        items: &Bound<'_, PyAny>,
        batch: Arg<Option<usize>>,
        skip: Arg<bool>,
    ) -> Given {
        let handle = self.0.get().or_raise(py)?;
        let bulk =
            Bulk::new(handle.collection.clone(), handle.model.clone(), items, batch.0, skip.0)?;
        bulk.insert(py, handle.home.style)
    }

    #[pyo3(signature = (key, revision, as_of=None))]
    fn get(
        &self,
        py: Python<'_>,
        key: Key<String>,
        revision: Arg<Option<u64>>,
        as_of: Option<&Bound<'_, PyAny>>,
    ) -> Given {
        let as_of = place("as_of", as_of)?;
        if as_of != blockdb::LogBound::Open {
            return self.call(py, None, move |collection| {
                let warnings = collection.warnings_at(as_of)?;
                let found = collection.get_given(&key.0, revision.0, as_of)?;
                Ok(Warned(found.map(|record| collection.model.record(record)), warnings.into()))
            });
        }
        let handle = self.0.get().or_raise(py)?;
        if handle.home.reads_in_place() {
            // This is the most frequent call, so it borrows the handle.
            return match py.detach(|| handle.get_given(&key.0, revision.0, as_of)) {
                Ok(Some(record)) => Ok(Py::new(py, handle.model.record(record))?.into_any()),
                Ok(None) => Ok(py.None()),
                Err(error) => Err(raise(py, &error)),
            };
        }
        let home = &handle.home;
        let handle = handle.clone();
        let key = key.0;
        home.read(py, move || {
            let found = handle.collection.get_given(&key, revision.0, as_of)?;
            Ok(found.map(|record| handle.model.record(record)))
        })
    }

    fn get_many(&self, py: Python<'_>, keys: Arg<Vec<String>>) -> Given {
        self.call(py, None, move |collection| {
            let keys: Vec<&str> = keys.0.iter().map(String::as_str).collect();
            let found = collection.get_many(&keys)?.into_iter();
            let found = found.map(|record| record.map(|record| collection.model.record(record)));
            Ok(found.collect::<Vec<_>>())
        })
    }

    fn history(&self, py: Python<'_>, key: Key<String>) -> Given {
        self.call(py, None, move |collection| {
            let found = collection.history(&key.0)?.into_iter();
            Ok(found.map(|record| collection.model.record(record)).collect::<Vec<_>>())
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
    ) -> PyResult<Answer> {
        let as_of = place("as_of", as_of)?;
        let handle = self.0.get().or_raise(py)?;
        let scan = handle.collection.scan_range(KeyRange::between(
            prefix.0.unwrap_or_default(),
            start.0,
            end.0,
            reverse.0,
        ));
        let scan = scan.as_of(as_of);
        let style = handle.home.style;
        let model = &handle.model;
        let tally = Tally::default();
        let warnings = tally.clone();
        let collection = handle.collection.clone();
        let answer = Answer::of_records(style, model, move |first| {
            warnings.add(collection.warnings_at(as_of)?);
            match least(limit.0, first) {
                Some(limit) => scan.clone().limit(limit).iter(),
                None => scan.iter(),
            }
        });
        Ok(answer
            .warning_of(tally)
            .limited_to(limit.0)
            .of_collection(&handle.collection, Vec::new()))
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
    ) -> PyResult<Answer> {
        let handle = self.0.get().or_raise(py)?;
        let tally = Tally::default();
        let query =
            query(filter, &sort.0, &fields.0, None).or_raise(py)?.skip(skip.0).tallying(&tally);
        let find = handle
            .collection
            .find_as(query.as_of(place("as_of", as_of)?).all_revisions(all_revisions.0));
        let style = handle.home.style;
        let model = handle.model.of_fields(&fields.0);
        let answer = Answer::of_records(style, &model, move |first| match least(limit.0, first) {
            Some(limit) => find.clone().limit(limit).iter(),
            None => find.iter(),
        });
        let answer = answer.of_query(handle.home.reads_in_place(), tally);
        Ok(answer.limited_to(limit.0).of_collection(&handle.collection, fields.0))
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
    ) -> Given {
        let query = query(filter, &sort.0, &fields.0, None).or_raise(py)?.skip(skip.0);
        let query = query.as_of(place("as_of", as_of)?).all_revisions(all_revisions.0);
        self.call(py, None, move |collection| {
            let tally = Tally::default();
            let page = collection
                .find_as(query.clone())
                .tallying(&tally)
                .page(limit.0, cursor.0.as_deref())?;
            let model = collection.model.of_fields(&fields.0);
            let records = page.records.into_iter().map(|record| model.record(record));
            Ok(Warned((records.collect::<Vec<_>>(), page.next_cursor), tally))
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
    ) -> Given {
        let query = query(filter, &sort.0, &fields.0, limit.0).or_raise(py)?.skip(skip.0);
        let query = query.as_of(place("as_of", as_of)?).all_revisions(all_revisions.0);
        self.call(py, None, move |events| told(&events.find_as(query.clone()).explain()?))
    }

    #[pyo3(signature = (filter, as_of=None, all_revisions=Arg(false)))]
    fn count(
        &self,
        py: Python<'_>,
        filter: Option<&Bound<'_, PyAny>>,
        as_of: Option<&Bound<'_, PyAny>>,
        all_revisions: Arg<bool>,
    ) -> Given {
        let query = query(filter, &[], &[], None)
            .or_raise(py)?
            .as_of(place("as_of", as_of)?)
            .all_revisions(all_revisions.0);
        self.call(py, None, move |collection| {
            let tally = Tally::default();
            Ok(Warned(collection.find_as(query.clone()).tallying(&tally).count()?, tally))
        })
    }

    fn aggregate(&self, py: Python<'_>, query: &Bound<'_, PyAny>) -> Given {
        let query = aggregate(query).or_raise(py)?;
        self.call(py, None, move |collection| {
            let tally = Tally::default();
            let groups = collection.aggregate_tallying(&query, &tally)?.into_iter();
            Ok(Warned(groups.map(value::Dict).collect::<Vec<_>>(), tally))
        })
    }

    fn changes(
        &self,
        py: Python<'_>,
        after: Option<&Bound<'_, PyAny>>,
        until: Option<&Bound<'_, PyAny>>,
        limit: Arg<Option<u64>>,
    ) -> PyResult<Answer> {
        let handle = self.0.get().or_raise(py)?.clone();
        let after = place("after", after)?;
        let until = place("until", until)?;
        let limit = limit.0.map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX));
        let style = handle.home.style;
        let model = handle.model.clone();
        Ok(Answer::of_records(style, &model, move |_| {
            let records = handle.changes(after, until)?;
            Ok(Box::new(records.take(limit)))
        }))
    }

    fn watch(
        &self,
        py: Python<'_>,
        after: Option<&Bound<'_, PyAny>>,
        filter: Option<&Bound<'_, PyAny>>,
    ) -> Given {
        let style = self.0.get().or_raise(py)?.home.style;
        let after = place("after", after)?;
        let filter =
            filter.map(|filter| value::filter("filter", filter)).transpose().or_raise(py)?;
        self.call(py, None, move |collection| {
            let watch = match &filter {
                Some(filter) => collection.watch_matching(after, filter.clone())?,
                None => collection.watch(after)?,
            };
            Ok(Feed::new(style, collection.model.clone(), watch))
        })
    }

    #[allow(clippy::too_many_arguments, reason = "one per Python argument")]
    fn prove(
        &self,
        py: Python<'_>,
        key: Key<String>,
        revision: Arg<Option<u64>>,
        since: Arg<Option<String>>,
        block: Arg<bool>,
        cose: Arg<bool>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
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
    ) -> Given {
        self.call(py, timeout_ms.0, move |collection| {
            told(&blockdb_audit::cosigning::ask_now(collection, &witnesses.0, &policy.0)?)
        })
    }

    fn verify_against(
        &self,
        py: Python<'_>,
        note: Arg<String>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
        self.call(py, timeout_ms.0, move |collection| told(&collection.verify_against(&note.0)?))
    }

    fn get_verified(
        &self,
        py: Python<'_>,
        key: Key<String>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
        self.call(py, timeout_ms.0, move |collection| {
            Ok(collection.model.record(collection.get_verified(&key.0)?))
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
    ) -> PyResult<Answer> {
        let handle = self.0.get().or_raise(py)?.clone();
        let style = handle.home.style;
        let model = handle.model.clone();
        let scan = move |_| handle.scan_verified(after.0, until.0);
        Ok(Answer::of_records(style, &model, scan))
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
    ) -> Given {
        let filter = answers::filter(filter)?;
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
    ) -> PyResult<Answer> {
        let filter = answers::filter(filter)?;
        let options = FindVerifiedOptions { history: history.0, as_of_seq: as_of_seq.0 };
        let handle = self.0.get().or_raise(py)?.clone();
        let style = handle.home.style;
        let model = handle.model.clone();
        let find = move |_| handle.find_verified(filter.clone(), options);
        Ok(Answer::of_records(style, &model, find))
    }

    fn count_verified(
        &self,
        py: Python<'_>,
        filter: &Bound<'_, PyAny>,
        sum: Arg<Option<String>>,
        timeout_ms: Arg<Option<u64>>,
    ) -> Given {
        let filter = answers::filter(filter)?;
        self.call(py, timeout_ms.0, move |collection| {
            told(&collection.count_verified(filter.clone(), sum.0.as_deref())?)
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
    ) -> Given {
        let options = EraseOptions {
            revisions: ErasedRevisions::of(revision.0, all_revisions.0),
            reason: reason.0,
            in_background: background.0,
        };
        self.call(py, None, move |collection| {
            let keys: Vec<&str> = keys.0.iter().map(String::as_str).collect();
            told(&collection.erase(&keys, &options)?)
        })
    }

    fn prove_period(
        &self,
        py: Python<'_>,
        path: Arg<PathBuf>,
        since: Text,
        until: Text,
        time_zone: Text,
        verifier_key: Text,
    ) -> Given {
        let options = periods::options(since, until, time_zone, verifier_key);
        self.call(py, None, move |events| {
            told(&blockdb_evidence::prove_period(events, &path.0, &options)?)
        })
    }

    fn export_tlog(&self, py: Python<'_>, path: Arg<PathBuf>) -> Given {
        self.call(py, None, move |events| {
            check_output(&path.0)?;
            told(&events.export_tlog(&path.0, &|_, _| {})?)
        })
    }
}
