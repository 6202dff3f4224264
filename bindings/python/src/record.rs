//! Records for Python. The document is converted to a `dict` on first access, so a scan that only needs keys does not
//! pay for it. A record is also a mapping of the fields of its document, like the rows of other databases. With a
//! model, it is a mapping of the model's fields (`blockdb/models/view.py`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Document, Error, Timestamp};
use pyo3::basic::CompareOp;
use pyo3::exceptions::{PyException, PyKeyError};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyDict, PyIterator, PyTuple, PyType};

use crate::error::OrRaise;
use crate::shutdown;
use crate::value;

const UNSTABLE_MODEL_ERROR: &str = "the model changes its own result, so each read would return other values than were stored; \
                        convert the values before you write them, and let the model only check them";

fn models_module(py: Python<'_>) -> PyResult<&Bound<'_, PyModule>> {
    static MODELS: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
    Ok(MODELS.get_or_try_init(py, || py.import("blockdb.models").map(Bound::unbind))?.bind(py))
}

/// Returns the `dict` that a write stores for a mapping. For a record, it has all stored fields and the caller's changes.
pub fn fields_to_store<'py>(mapping: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let py = mapping.py();
    let Ok(record) = mapping.cast::<Record>() else {
        return py.get_type::<PyDict>().call1((mapping,));
    };
    let record = record.get();
    let stored_fields = record.fields_with_changes(py)?.into_bound(py);
    match record.model.document_converter().filter(|_| record.is_exposed()) {
        Some(converter) => models_module(py)?.call_method1("edited", (converter.bind(py), mapping)),
        None => Ok(stored_fields.into_any()),
    }
}

/// The function that converts a `dict` to the type of a collection's documents, if the caller has chosen one. Native
/// threads clone it without the interpreter.
#[derive(Clone, Default)]
pub struct DocumentModel {
    converter: Option<Arc<Py<PyAny>>>,
    /// Whether a query has chosen the fields. The document is then a `dict`, and the model only limits the iteration.
    is_projection: bool,
}

impl DocumentModel {
    pub fn new(converter: Option<Py<PyAny>>) -> Self {
        DocumentModel { converter: converter.map(Arc::new), is_projection: false }
    }

    /// Returns the model for documents with these fields, or with all if there are none.
    pub fn for_fields(&self, fields: &[String]) -> Self {
        DocumentModel { converter: self.converter.clone(), is_projection: !fields.is_empty() }
    }

    /// Returns the function that creates `record.document`, unless that is a `dict`.
    fn document_converter(&self) -> Option<&Arc<Py<PyAny>>> {
        self.converter.as_ref().filter(|_| !self.is_projection)
    }

    /// Converts a value for a write: the model validates it, and its result is stored. Raises an error unless a read would
    /// return the same.
    pub fn to_document(&self, input: &Bound<'_, PyAny>) -> PyResult<Document> {
        let py = input.py();
        match &self.converter {
            Some(converter) => {
                shutdown::run_python_callback(py, || DocumentModel::validate(converter, input))
            }
            None => value::to_document(input).or_raise(py),
        }
    }

    fn validate(converter: &Py<PyAny>, input: &Bound<'_, PyAny>) -> PyResult<Document> {
        let py = input.py();
        let encode = |value: &Bound<'_, PyAny>| value::to_document(value).or_raise(py);
        let models = models_module(py)?;
        if let Ok(record) = input.cast::<Record>()
            && let Some(record_converter) = record.get().model.document_converter()
            && models
                .call_method1("is_same_model", (converter.bind(py), record_converter.bind(py)))?
                .is_truthy()?
        {
            return encode(&models.call_method1("whole", (converter.bind(py), input))?);
        }
        let (object, converter): (Bound<'_, PyAny>, Bound<'_, PyAny>) =
            models.call_method1("validated", (converter.bind(py), input))?.extract()?;
        let read_as_model = |document: &Document| converter.call1((value::to_dict(py, document)?,));

        let document = encode(&object)?;
        let read_back = read_as_model(&document)?;
        models
            .call_method1("refuse_lost", (&object, &read_back, value::to_dict(py, &document)?))?;
        // An object can have fields that were assigned after its validation. So the model may correct it once.
        let corrected = encode(&read_back)?;
        match corrected == document || encode(&read_as_model(&corrected)?)? == corrected {
            true => Ok(corrected),
            false => Err(Error::invalid(UNSTABLE_MODEL_ERROR)).or_raise(py),
        }
    }

    /// [`DocumentModel::to_document`] for an item of a bulk insert.
    pub fn to_bulk_document(&self, input: &Bound<'_, PyAny>) -> blockdb::Result<Document> {
        if self.converter.is_none() {
            return value::to_document(input);
        }
        self.to_document(input).map_err(|error| {
            Error::invalid(format!("the model refuses the document: {}", error.value(input.py())))
        })
    }

    pub fn wrap_record(&self, record: blockdb::Record) -> Record {
        Record {
            record,
            cursor: None,
            ends_commit: false,
            model: self.clone(),
            fields: PyOnceLock::new(),
            document: PyOnceLock::new(),
            is_exposed: AtomicBool::new(false),
            view: PyOnceLock::new(),
        }
    }

    /// Returns the record of an event.
    pub fn wrap_feed_record(
        &self,
        record: blockdb::Record,
        cursor: String,
        ends_commit: bool,
    ) -> Record {
        Record { cursor: Some(cursor), ends_commit, ..self.wrap_record(record) }
    }
}

/// A document with its key and its position in the collection's log.
#[pyclass(frozen, module = "blockdb")]
pub struct Record {
    record: blockdb::Record,
    /// The cursor that a feed has given it.
    cursor: Option<String>,
    /// Whether a feed has returned it as the last item of its commit.
    #[pyo3(get)]
    ends_commit: bool,
    model: DocumentModel,
    /// All stored fields.
    fields: PyOnceLock<Py<PyDict>>,
    /// The document as an object of the model.
    document: PyOnceLock<Py<PyAny>>,
    /// Whether the program has received this object. From then on, it can change.
    is_exposed: AtomicBool,
    /// The `View` with the fields of the model.
    view: PyOnceLock<Py<PyAny>>,
}

impl Record {
    /// Returns a record whose document is a `dict`.
    pub fn new(record: blockdb::Record) -> Self {
        DocumentModel::default().wrap_record(record)
    }

    fn is_exposed(&self) -> bool {
        self.is_exposed.load(Ordering::Relaxed)
    }

    /// Returns the document as a `dict`.
    fn stored_fields_dict(&self, py: Python<'_>) -> PyResult<Py<PyDict>> {
        if let Some(fields) = self.fields.get(py) {
            return Ok(fields.clone_ref(py));
        }
        // `get_or_try_init` would release the interpreter for each record. If another thread is faster, its `dict` stays.
        let _ = self.fields.set(py, value::to_dict(py, &self.record.document)?.unbind());
        self.stored_fields_dict(py)
    }

    /// Returns the document as a `dict`, with the program's changes of the lists and dicts in the view.
    fn fields_with_changes(&self, py: Python<'_>) -> PyResult<Py<PyDict>> {
        let stored_fields = self.stored_fields_dict(py)?.into_bound(py);
        if let Some(view) = self.view.get(py) {
            view.call_method1(py, "save_changes", (&stored_fields,))?;
        }
        Ok(stored_fields.unbind())
    }

    /// Returns the document as an object of the model.
    fn model_object(&self, py: Python<'_>, converter: &Py<PyAny>) -> PyResult<Py<PyAny>> {
        // The object may take over parts of the `dict`, so it gets its own.
        let convert = || {
            let blockdb::Record { collection, key, document, .. } = &self.record;
            let fields = value::to_dict(py, document)?;
            shutdown::run_python_callback(py, || converter.call1(py, (fields,))).or_else(|error| {
                let note = format!("in the record '{key}' of '{collection}'");
                error.add_note(py, note)?;
                Err(error)
            })
        };
        self.document.get_or_try_init(py, convert).map(|document| document.clone_ref(py))
    }

    /// Returns the fields that iteration yields: those of the model, or all stored ones if there is none.
    fn visible_fields<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let stored_fields = self.stored_fields_dict(py)?.into_bound(py);
        let Some(converter) = &self.model.converter else { return Ok(stored_fields) };
        let converter: &Py<PyAny> = converter;
        let create_view = || -> PyResult<Py<PyAny>> {
            let object = match (!self.model.is_projection)
                .then(|| self.model_object(py, converter))
                .transpose()
            {
                Ok(object) => object,
                // `document` raises this error. The fields of such a record stay readable.
                Err(error) if error.is_instance_of::<PyException>(py) => None,
                Err(error) => return Err(error),
            };
            let models = models_module(py)?;
            let view = || models.call_method1("View", (converter.bind(py), object, &stored_fields));
            shutdown::run_python_callback(py, view).map(Bound::unbind)
        };
        let view = self.view.get_or_try_init(py, create_view)?.bind(py);
        if self.model.is_projection || self.is_exposed() {
            shutdown::run_python_callback(py, || view.call_method1("refresh", (&stored_fields,)))?;
        }
        Ok(view.getattr("fields")?.cast_into::<PyDict>()?)
    }

    /// Returns a field of the model, or else a stored one.
    fn field<'py>(&self, name: &Bound<'py, PyAny>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let py = name.py();
        match self.visible_fields(py)?.get_item(name)? {
            None => self.stored_fields_dict(py)?.into_bound(py).get_item(name),
            found => Ok(found),
        }
    }

    pub fn inner(&self) -> &blockdb::Record {
        &self.record
    }

    pub fn into_inner(self) -> blockdb::Record {
        self.record
    }

    /// The size of the encoded document.
    pub fn document_bytes(&self) -> usize {
        self.record.document.len_bytes()
    }
}

#[pymethods]
impl Record {
    #[getter]
    fn collection(&self) -> &str {
        &self.record.collection
    }

    #[getter]
    fn key(&self) -> &str {
        &self.record.key
    }

    #[getter]
    fn seq(&self) -> u64 {
        self.record.seq
    }

    #[getter]
    fn revision(&self) -> u64 {
        self.record.revision
    }

    #[getter]
    fn timestamp<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        value::to_datetime(py, self.record.timestamp)
    }

    #[getter]
    fn schema(&self) -> Option<u64> {
        self.record.schema
    }

    #[getter]
    fn transaction(&self) -> Option<&str> {
        self.record.transaction.as_deref()
    }

    #[getter]
    fn actor(&self) -> Option<&str> {
        self.record.actor.as_deref()
    }

    /// A record that is not committed has no position in the log, and so no cursor.
    #[getter]
    fn cursor(&self) -> Option<String> {
        self.cursor.clone().or_else(|| (self.record.seq > 0).then(|| self.record.cursor()))
    }

    #[getter]
    fn document(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Some(converter) = self.model.document_converter() else {
            return self.stored(py).map(Py::into_any);
        };
        let object = self.model_object(py, converter)?;
        self.is_exposed.store(true, Ordering::Relaxed);
        Ok(object)
    }

    #[getter]
    fn stored(&self, py: Python<'_>) -> PyResult<Py<PyDict>> {
        if self.model.is_projection {
            self.fields_with_changes(py)
        } else {
            self.stored_fields_dict(py)
        }
    }

    /// `Record[Event]` in type annotations.
    #[classmethod]
    fn __class_getitem__<'py>(
        class: &Bound<'py, PyType>,
        item: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        class.py().import("types")?.getattr("GenericAlias")?.call1((class, item))
    }

    fn __getitem__<'py>(&self, name: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        self.field(name)?.ok_or_else(|| PyKeyError::new_err((name.clone().unbind(),)))
    }

    fn __contains__(&self, name: &Bound<'_, PyAny>) -> PyResult<bool> {
        Ok(self.field(name)?.is_some())
    }

    fn __iter__(&self, py: Python<'_>) -> PyResult<Py<PyIterator>> {
        self.visible_fields(py)?.try_iter().map(Bound::unbind)
    }

    fn __len__(&self, py: Python<'_>) -> PyResult<usize> {
        Ok(self.visible_fields(py)?.len())
    }

    /// A record is true even if its document is empty.
    fn __bool__(&self) -> bool {
        true
    }

    #[pyo3(signature = (name, default = None, /))]
    fn get(
        &self,
        name: &Bound<'_, PyAny>,
        default: Option<Py<PyAny>>,
    ) -> PyResult<Option<Py<PyAny>>> {
        Ok(self.field(name)?.map(Bound::unbind).or(default))
    }

    fn keys<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.visible_fields(py)?.call_method0("keys")
    }

    fn values<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.visible_fields(py)?.call_method0("values")
    }

    fn items<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.visible_fields(py)?.call_method0("items")
    }

    /// A copy has its own document.
    fn __copy__<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("copy")?.call_method1("deepcopy", (slf,))
    }

    /// For `pickle` and `copy`.
    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, UnpickleArgs<'py>)> {
        let record = &self.record;
        let state = PickledRecord {
            collection: record.collection.clone(),
            key: record.key.clone(),
            seq: record.seq,
            revision: record.revision,
            timestamp_us: record.timestamp.micros(),
            schema: record.schema,
            transaction: record.transaction.clone(),
            actor: record.actor.clone(),
            document: PyBytes::new(py, record.document.as_bytes()),
            cursor: self.cursor.clone(),
            model: self.model.converter.as_ref().map(|model| model.bind(py).clone()),
        };
        // The program may have changed what it has received.
        let fields = self.fields.get(py).map(|_| self.fields_with_changes(py)).transpose()?;
        let exposed_document = self.document.get(py).filter(|_| self.is_exposed());
        let exposed_document = exposed_document.map(|object| (object.clone_ref(py),));
        let create = py.import("blockdb._native")?.getattr("unpickled")?;
        Ok((create, (state, self.model.is_projection, fields, exposed_document)))
    }

    fn to_json(&self) -> String {
        self.record.to_json()
    }

    /// Lets pydantic and FastAPI accept a record as a field or a response.
    #[classmethod]
    fn __get_pydantic_core_schema__<'py>(
        class: &Bound<'py, PyType>,
        _source: &Bound<'py, PyAny>,
        _handler: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyAny>> {
        class.py().import("blockdb._json")?.call_method0("schema")
    }

    /// pydantic looks for this in values of unknown types.
    #[getter]
    fn __pydantic_serializer__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        py.import("blockdb._json")?.call_method0("serializer")
    }

    /// For notebooks.
    fn _repr_html_(slf: &Bound<'_, Self>) -> PyResult<Py<PyAny>> {
        let show = slf.py().import("blockdb._html")?.getattr("table")?;
        show.call1(([slf],)).map(Bound::unbind)
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        let blockdb::Record { collection, key, seq, revision, .. } = &self.record;
        let document = self.visible_fields(py)?.repr()?;
        Ok(format!(
            "Record({collection}/{key}, seq={seq}, revision={revision}, document={document})"
        ))
    }

    fn __richcmp__(&self, other: &Bound<'_, PyAny>, op: CompareOp) -> Py<PyAny> {
        let py = other.py();
        let Ok(other) = other.cast::<Record>() else { return py.NotImplemented() };
        let equal = self.record == other.get().record;
        let result = match op {
            CompareOp::Eq => equal,
            CompareOp::Ne => !equal,
            _ => return py.NotImplemented(),
        };
        pyo3::types::PyBool::new(py, result).to_owned().into_any().unbind()
    }

    fn __hash__(&self) -> u64 {
        use std::hash::{DefaultHasher, Hash, Hasher};
        let mut hasher = DefaultHasher::new();
        (&self.record.collection, self.record.seq, &self.record.key).hash(&mut hasher);
        hasher.finish()
    }
}

/// Returns the fields that a write with `model` would store.
#[pyfunction]
#[pyo3(signature = (given, model = None))]
pub fn as_stored(
    given: &Bound<'_, PyAny>,
    model: Option<Py<PyAny>>,
) -> PyResult<value::DocumentDict> {
    DocumentModel::new(model).to_document(given).map(value::DocumentDict)
}

/// The fields of a pickled record.
#[derive(FromPyObject, IntoPyObject)]
pub struct PickledRecord<'py> {
    #[pyo3(item)]
    collection: String,
    #[pyo3(item)]
    key: String,
    #[pyo3(item)]
    seq: u64,
    #[pyo3(item)]
    revision: u64,
    #[pyo3(item)]
    timestamp_us: i64,
    #[pyo3(item)]
    schema: Option<u64>,
    #[pyo3(item)]
    transaction: Option<String>,
    #[pyo3(item)]
    actor: Option<String>,
    #[pyo3(item)]
    document: Bound<'py, PyBytes>,
    #[pyo3(item)]
    cursor: Option<String>,
    #[pyo3(item)]
    model: Option<Bound<'py, PyAny>>,
}

/// A tuple with the `document` of a record, if the program has received it.
type ExposedDocument = Option<(Py<PyAny>,)>;

/// The arguments of [`unpickled`].
type UnpickleArgs<'py> = (PickledRecord<'py>, bool, Option<Py<PyDict>>, ExposedDocument);

/// Creates a record from the result of `Record.__reduce__`.
#[pyfunction]
#[pyo3(signature = (state, is_projection = false, fields = None, shared = None))]
pub fn unpickled(
    py: Python<'_>,
    state: PickledRecord<'_>,
    is_projection: bool,
    fields: Option<Py<PyDict>>,
    shared: Option<Bound<'_, PyTuple>>,
) -> PyResult<Record> {
    let document = Document::from_canonical(state.document.as_bytes().to_vec().into());
    let record = blockdb::Record {
        collection: state.collection,
        key: state.key,
        seq: state.seq,
        revision: state.revision,
        timestamp: Timestamp::from_micros(state.timestamp_us),
        schema: state.schema,
        transaction: state.transaction,
        actor: state.actor,
        document: document.or_raise(py)?,
    };
    let model =
        DocumentModel { is_projection, ..DocumentModel::new(state.model.map(Bound::unbind)) };
    let record = Record { cursor: state.cursor, ..model.wrap_record(record) };
    if let Some(fields) = fields {
        record.fields.get_or_init(py, || fields);
    }
    if let Some(shared) = shared {
        let object = shared.get_item(0)?.unbind();
        record.document.get_or_init(py, || object);
        record.is_exposed.store(true, Ordering::Relaxed);
    }
    Ok(record)
}
