//! Converts Python values to documents and back.
//!
//! | Python | document |
//! |---|---|
//! | `None`, `bool`, `str`, `int` of 64 bits signed, `float` | the same |
//! | `bytes`, `bytearray`, `memoryview` | binary |
//! | datetime with a time zone | timestamp |
//! | `Decimal` | decimal text; in a filter `{"$decimal": text}` |
//! | `UUID`, `date`, `time`, IP addresses, paths | text, also as the name of a field |
//! | `Enum` | its value |
//! | `list`, `tuple` | array |
//! | dict and other mappings with names of `str`, dataclasses, pydantic models | object |
//!
//! Any other value is rejected with the path of its field and a suggested replacement, because an implicit conversion
//! could change its meaning.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use blockdb::unstable::limits::{DECIMAL_TEXT_BYTES_MAX, DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX};
use blockdb::{Code, Document, Error, Object, Timestamp, Value, Violation};
use minicbor::Decoder;
use minicbor::data::Type;
use pyo3::exceptions::PyOverflowError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{
    PyBool, PyByteArray, PyBytes, PyDateTime, PyDelta, PyDict, PyFloat, PyInt, PyList, PyMapping,
    PyMemoryView, PyString, PyTuple, PyTzInfo,
};
use pyo3::{PyTypeInfo, intern};

use crate::error::to_py_err;
use crate::record::fields_to_store;

/// Converts a Python dict to a document.
pub fn to_document(value: &Bound<'_, PyAny>) -> blockdb::Result<Document> {
    Document::from_value(&to_object("a document", value)?)
}

/// Converts a Python dict to an object. `name` describes the argument in error messages.
pub fn to_object(name: &str, value: &Bound<'_, PyAny>) -> blockdb::Result<Object> {
    require_object(name, value, to_value(value)?)
}

/// Converts a Python dict that is a filter, or contains one.
pub fn to_filter(name: &str, value: &Bound<'_, PyAny>) -> blockdb::Result<Object> {
    let mut converter = ValueConverter { remaining_bytes: DOCUMENT_BYTES_MAX, is_filter: true };
    require_object(
        name,
        value,
        converter.convert_value(value, 0).map_err(ConversionError::into_error)?,
    )
}

fn require_object(
    name: &str,
    value: &Bound<'_, PyAny>,
    converted: Value,
) -> blockdb::Result<Object> {
    match converted {
        Value::Object(object) => Ok(object),
        _ => Err(Error::invalid(format!("{name} must be a dict, got {}", type_name(value)))),
    }
}

/// Converts any supported Python value.
pub fn to_value(value: &Bound<'_, PyAny>) -> blockdb::Result<Value> {
    // A list can contain itself, or occur many times. Therefore the limit applies to the amount of data read.
    let mut converter = ValueConverter { remaining_bytes: DOCUMENT_BYTES_MAX, is_filter: false };
    converter.convert_value(value, 0).map_err(ConversionError::into_error)
}

/// The reason why a value cannot be stored. The path is built while the error is returned through the containers.
struct ConversionError {
    path: Vec<String>,
    code: Code,
    detail: String,
    /// The unsupported type, if that is the reason.
    type_name: Option<String>,
}

impl ConversionError {
    fn new(value: &Bound<'_, PyAny>, detail: impl Into<String>) -> Self {
        let code = Code::InvalidArgument;
        let path = Vec::new();
        ConversionError { path, code, detail: detail.into(), type_name: Some(type_name(value)) }
    }

    fn too_large(detail: String) -> Self {
        ConversionError { path: Vec::new(), code: Code::TooLarge, detail, type_name: None }
    }

    fn prepend_path(mut self, segment: impl ToString) -> Self {
        self.path.push(segment.to_string());
        self
    }

    fn into_error(mut self) -> Error {
        self.path.reverse();
        let path = self.path.join(".");
        let field = if path.is_empty() { String::new() } else { format!("field {path}: ") };
        let error = Error::new(self.code, format!("{field}{}", self.detail));
        let violation = |found| Violation { path, rule: "type".to_owned(), found };
        error.with_errors(self.type_name.map(violation).into_iter().collect())
    }
}

fn type_name(value: &Bound<'_, PyAny>) -> String {
    value.get_type().name().map_or_else(|_| "an object".to_owned(), |name| name.to_string())
}

struct ValueConverter {
    remaining_bytes: usize,
    /// Whether values are the operands of a filter.
    is_filter: bool,
}

impl ValueConverter {
    /// Converts a value in a container at nesting level `depth`.
    fn convert_value(
        &mut self,
        value: &Bound<'_, PyAny>,
        depth: usize,
    ) -> Result<Value, ConversionError> {
        self.charge_bytes(1)?;
        if let Ok(text) = value.cast::<PyString>() {
            return self.convert_text(text).map(Value::String);
        }
        if let Ok(value) = value.cast::<PyBool>() {
            return Ok(Value::Bool(value.is_true()));
        }
        if value.cast::<PyInt>().is_ok() {
            return convert_integer(value);
        }
        if let Ok(value) = value.cast::<PyFloat>() {
            return Ok(Value::Float(value.value()));
        }
        if value.is_none() {
            return Ok(Value::Null);
        }
        if let Ok(fields) = value.cast::<PyDict>() {
            return self.convert_object(fields, depth + 1).map(Value::Object);
        }
        if let Ok(items) = value.cast::<PyList>() {
            return self.convert_array(items.iter(), items.len(), depth + 1);
        }
        if let Ok(items) = value.cast::<PyTuple>() {
            return self.convert_array(items.iter(), items.len(), depth + 1);
        }
        self.convert_uncommon_value(value, depth)
    }

    fn convert_uncommon_value(
        &mut self,
        value: &Bound<'_, PyAny>,
        depth: usize,
    ) -> Result<Value, ConversionError> {
        if let Ok(bytes) = value.cast::<PyBytes>() {
            self.charge_bytes(bytes.as_bytes().len())?;
            return Ok(Value::Binary(bytes.as_bytes().to_vec()));
        }
        if value.is_instance_of::<PyByteArray>() || value.is_instance_of::<PyMemoryView>() {
            self.charge_bytes(value.len().unwrap_or(0))?;
            let bytes = PyBytes::type_object(value.py()).call1((value,));
            let bytes = bytes.map_err(|error| ConversionError::new(value, error.to_string()))?;
            let bytes = bytes.cast::<PyBytes>().map(|bytes| bytes.as_bytes().to_vec());
            return bytes
                .map(Value::Binary)
                .map_err(|error| ConversionError::new(value, error.to_string()));
        }
        if let Ok(time) = value.cast::<PyDateTime>() {
            return timestamp(time)
                .map(Value::Timestamp)
                .map_err(|detail| ConversionError::new(value, detail));
        }
        if let Some(text) =
            decimal_text(value).map_err(|error| ConversionError::new(value, error.to_string()))?
        {
            self.charge_bytes(text.len())?;
            return Ok(match self.is_filter {
                true => Value::Object(Object::from_iter([("$decimal", text)])),
                false => Value::String(text),
            });
        }
        // Integers of other libraries, such as numpy.
        if value.hasattr("__index__").unwrap_or(false) && value.extract::<i128>().is_ok() {
            return convert_integer(value);
        }
        if value.cast::<PyMapping>().is_ok() {
            let dict = fields_to_store(value)
                .map_err(|error| ConversionError::new(value, error.to_string()))?;
            return self.convert_value(&dict, depth);
        }
        match to_plain_value(value)
            .map_err(|error| ConversionError::new(value, error.to_string()))?
        {
            Some(plain) => self.convert_value(&plain, depth),
            None => Err(ConversionError::new(value, unsupported_type_hint(value))),
        }
    }

    fn convert_text(&mut self, text: &Bound<'_, PyString>) -> Result<String, ConversionError> {
        let utf8 = text.to_str().map_err(|_| {
            let detail = "the string contains a lone surrogate, which cannot be encoded in UTF-8";
            ConversionError::new(text, detail)
        })?;
        self.charge_bytes(utf8.len())?;
        Ok(utf8.to_owned())
    }

    fn convert_object(
        &mut self,
        fields: &Bound<'_, PyDict>,
        depth: usize,
    ) -> Result<Object, ConversionError> {
        check_depth(depth)?;
        // Copy all fields first: converting a value may run Python code that changes the dict.
        let entries: Vec<_> = fields.iter().collect();
        let mut fields = Vec::with_capacity(entries.len());
        let mut has_converted_names = false;
        for (name, value) in entries {
            has_converted_names |= !name.is_instance_of::<PyString>();
            let name = to_stored_text(&name)
                .map_err(|error| ConversionError::new(&name, error.to_string()))?;
            let Ok(text) = name.cast::<PyString>() else {
                let detail = format!("names of fields are str, found {}", type_name(&name));
                return Err(ConversionError::new(&name, detail).prepend_path(&name));
            };
            let text = self.convert_text(text)?;
            match self.convert_value(&value, depth) {
                Ok(value) => fields.push((text, value)),
                Err(item_error) => return Err(item_error.prepend_path(text)),
            }
        }
        if has_converted_names {
            reject_duplicate_names(&fields)?;
        }
        Ok(fields.into_iter().collect())
    }

    fn convert_array<'py>(
        &mut self,
        items: impl Iterator<Item = Bound<'py, PyAny>>,
        count: usize,
        depth: usize,
    ) -> Result<Value, ConversionError> {
        check_depth(depth)?;
        let mut values = Vec::with_capacity(count.min(self.remaining_bytes));
        for (index, item) in items.enumerate() {
            values
                .push(self.convert_value(&item, depth).map_err(|error| error.prepend_path(index))?);
        }
        Ok(Value::Array(values))
    }

    fn charge_bytes(&mut self, bytes: usize) -> Result<(), ConversionError> {
        self.remaining_bytes = self.remaining_bytes.checked_sub(bytes).ok_or_else(|| {
            let detail =
                format!("the size of a document in bytes is limited to {DOCUMENT_BYTES_MAX}");
            ConversionError::too_large(detail)
        })?;
        Ok(())
    }
}

/// Returns the decimal text of a `Decimal`, without an exponent. `None` for other values, and if there is no such text.
fn decimal_text(value: &Bound<'_, PyAny>) -> PyResult<Option<String>> {
    static DECIMAL: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    if !value.is_instance(DECIMAL.import(value.py(), "decimal", "Decimal")?)? {
        return Ok(None);
    }
    // The exponent is checked first, because the text of 1E+999999999 would fill the memory.
    let exponent: isize = value.call_method0("adjusted")?.extract()?;
    let is_finite = value.call_method0("is_finite")?.is_truthy()?;
    if !is_finite || exponent.unsigned_abs() > DECIMAL_TEXT_BYTES_MAX {
        return Ok(None);
    }
    let text: String = value.call_method1("__format__", ("f",))?.extract()?;
    Ok(Some(text).filter(|text| text.len() <= DECIMAL_TEXT_BYTES_MAX))
}

/// Returns what documents store for a value of another type, such as a UUID or a dataclass. `None` if there is no rule.
fn to_plain_value<'py>(value: &Bound<'py, PyAny>) -> PyResult<Option<Bound<'py, PyAny>>> {
    static PLAIN_VALUE_FUNCTION: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let convert = PLAIN_VALUE_FUNCTION.import(value.py(), "blockdb.models.conversion", "plain")?;
    let plain = crate::shutdown::run_python_callback(value.py(), || convert.call1((value,)))?;
    Ok((!plain.is_none()).then_some(plain))
}

/// Returns the `str` that documents store for a key or a name, such as a UUID. Other values are returned unchanged.
pub fn to_stored_text<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    static AS_TEXT: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    if value.is_instance_of::<PyString>() || value.is_none() {
        return Ok(value.clone());
    }
    let convert = AS_TEXT.import(value.py(), "blockdb.models.conversion", "as_text")?;
    crate::shutdown::run_python_callback(value.py(), || convert.call1((value,)))
}

/// Refuses two names with the same text, such as a UUID and its `str`, because one of their values would be lost.
fn reject_duplicate_names(fields: &[(String, Value)]) -> Result<(), ConversionError> {
    let mut names = BTreeSet::new();
    let Some((name, _)) = fields.iter().find(|(name, _)| !names.insert(name.clone())) else {
        return Ok(());
    };
    let detail = "two names of the dict have this text; remove one of them".to_owned();
    Err(ConversionError {
        path: vec![name.clone()],
        code: Code::InvalidArgument,
        detail,
        type_name: None,
    })
}

fn check_depth(depth: usize) -> Result<(), ConversionError> {
    if depth <= DOCUMENT_DEPTH_MAX {
        return Ok(());
    }
    let detail = format!("the nesting of a document is limited to {DOCUMENT_DEPTH_MAX} levels");
    Err(ConversionError::too_large(detail))
}

fn convert_integer(value: &Bound<'_, PyAny>) -> Result<Value, ConversionError> {
    value.extract::<i64>().map(Value::Int).map_err(|_| {
        let detail = "the integer exceeds 64 bits; use a str or a float";
        ConversionError { type_name: None, ..ConversionError::new(value, detail) }
    })
}

/// Suggests a replacement for a value of an unsupported type.
fn unsupported_type_hint(value: &Bound<'_, PyAny>) -> String {
    let name = type_name(value);
    let (reason, replacement) = match &*name {
        "Decimal" => ("must be finite, with at most 1,000 characters", "None, or a str"),
        "set" | "frozenset" => ("is unordered, but an array has an order", "sorted(value)"),
        _ => {
            let qualified_name = value.get_type().fully_qualified_name();
            let qualified_name =
                qualified_name.map_or(name, |qualified_name| qualified_name.to_string());
            return format!(
                "unsupported type: found {qualified_name}; use None, bool, int, float, str, bytes, datetime with a \
                 time zone, list or dict"
            );
        }
    };
    format!("a {name} {reason}; use {replacement}")
}

/// Converts a Python time to microseconds since the Unix epoch.
pub fn timestamp(time: &Bound<'_, PyDateTime>) -> Result<Timestamp, String> {
    let py = time.py();
    let to_message = |error: PyErr| error.to_string();
    if time.call_method0(intern!(py, "utcoffset")).map_err(to_message)?.is_none() {
        return Err("the datetime has no time zone; use value.astimezone() for local time, or \
                    value.replace(tzinfo=timezone.utc) for UTC"
            .to_owned());
    }
    // The times of pandas have nanoseconds.
    let nanos = time.getattr_opt(intern!(py, "nanosecond")).map_err(to_message)?;
    if nanos.is_some_and(|nanos| nanos.extract::<i64>().is_ok_and(|nanos| nanos != 0)) {
        return Err("a timestamp has only microseconds; use value.floor(\"us\")".to_owned());
    }
    let since_epoch = time.sub(unix_epoch(py).map_err(to_message)?).map_err(to_message)?;
    let part =
        |name| since_epoch.getattr(name).and_then(|it| it.extract::<i64>()).map_err(to_message);
    let seconds = part(intern!(py, "days"))? * 86_400 + part(intern!(py, "seconds"))?;
    Ok(Timestamp::from_micros(seconds * 1_000_000 + part(intern!(py, "microseconds"))?))
}

fn unix_epoch(py: Python<'_>) -> PyResult<&Bound<'_, PyDateTime>> {
    static EPOCH: PyOnceLock<Py<PyDateTime>> = PyOnceLock::new();
    let create_epoch = || {
        let utc = PyTzInfo::utc(py)?;
        PyDateTime::new(py, 1970, 1, 1, 0, 0, 0, 0, Some(&utc)).map(Bound::unbind)
    };
    EPOCH.get_or_try_init(py, create_epoch).map(|epoch| epoch.bind(py))
}

/// Converts a timestamp to a Python datetime in UTC.
pub fn to_datetime(py: Python<'_>, time: Timestamp) -> PyResult<Bound<'_, PyAny>> {
    const DAY_US: i64 = 86_400_000_000;
    let days = time.micros().div_euclid(DAY_US);
    let micros_of_day = time.micros().rem_euclid(DAY_US);
    let seconds = micros_of_day / 1_000_000;
    let micros = micros_of_day % 1_000_000;
    let since_epoch = PyDelta::new(py, days as i32, seconds as i32, micros as i32, false);
    since_epoch.and_then(|since_epoch| unix_epoch(py)?.add(since_epoch)).map_err(|error| {
        if !error.is_instance_of::<PyOverflowError>(py) {
            return error;
        }
        let detail =
            format!("{time} is before the year 1, which datetime does not support; use to_json()");
        to_py_err(py, &Error::new(Code::Unsupported, detail))
    })
}

/// A document that is returned as a Python dict.
pub struct DocumentDict(pub Document);

impl<'py> IntoPyObject<'py> for DocumentDict {
    type Target = PyDict;
    type Output = Bound<'py, PyDict>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        to_dict(py, &self.0)
    }
}

/// Fails with an exception of Python, or with a fault in the bytes of a document.
type DecodeResult<'py, T> = Result<Bound<'py, T>, Box<dyn std::error::Error>>;

/// Converts a document to a Python dict, directly from its encoding.
pub fn to_dict<'py>(py: Python<'py>, document: &Document) -> PyResult<Bound<'py, PyDict>> {
    let fields = decode_map(py, &mut Decoder::new(document.as_bytes()), 1);
    fields.map_err(|failure| match failure.downcast::<PyErr>() {
        Ok(error) => *error,
        Err(fault) => {
            let detail = format!("the stored document is not canonical: {fault}");
            to_py_err(py, &Error::new(Code::Corrupt, detail))
        }
    })
}

fn decode_map<'py>(
    py: Python<'py>,
    decoder: &mut Decoder<'_>,
    depth: usize,
) -> DecodeResult<'py, PyDict> {
    let dict = PyDict::new(py);
    for _ in 0..decoder.map()?.ok_or("an indefinite length")? {
        dict.set_item(
            cached_field_name(py, read_text_bytes(decoder)?)?,
            decode_value(py, decoder, depth)?,
        )?;
    }
    Ok(dict)
}

/// Converts the next value of a container at nesting level `depth`.
fn decode_value<'py>(
    py: Python<'py>,
    decoder: &mut Decoder<'_>,
    depth: usize,
) -> DecodeResult<'py, PyAny> {
    Ok(match decoder.datatype()? {
        Type::String => decode_text(py, read_text_bytes(decoder)?)?.into_any(),
        Type::Null => decoder.null().map(|()| py.None().into_bound(py))?,
        Type::Bool => PyBool::new(py, decoder.bool()?).to_owned().into_any(),
        Type::F16 | Type::F32 | Type::F64 => PyFloat::new(py, decoder.f64()?).into_any(),
        Type::Bytes => PyBytes::new(py, decoder.bytes()?).into_any(),
        Type::Tag => {
            // A map of seconds and microseconds, each after its key.
            decoder.tag().and_then(|_| decoder.map())?;
            let [_, seconds, _, micros] =
                [decoder.i64()?, decoder.i64()?, decoder.i64()?, decoder.i64()?];
            let micros = seconds.saturating_mul(1_000_000).saturating_add(micros);
            to_datetime(py, Timestamp::from_micros(micros))?
        }
        Type::Array | Type::Map if depth >= DOCUMENT_DEPTH_MAX => {
            return Err("nested too deep".into());
        }
        Type::Array => {
            let count = decoder.array()?.ok_or("an indefinite length")?;
            // The count of a damaged document can be larger than its bytes.
            let mut items = Vec::with_capacity(decoder.input().len().min(count as usize));
            for _ in 0..count {
                items.push(decode_value(py, decoder, depth + 1)?);
            }
            PyList::new(py, items)?.into_any()
        }
        Type::Map => decode_map(py, decoder, depth + 1)?.into_any(),
        _ => PyInt::new(py, decoder.i64()?).into_any(),
    })
}

/// Returns the bytes of the next text. `Decoder::str` would also check them, which Python does again.
#[inline]
fn read_text_bytes<'b>(decoder: &mut Decoder<'b>) -> Result<&'b [u8], Box<dyn std::error::Error>> {
    // The heads of texts with up to 255 bytes (RFC 8949, 3).
    let (head_bytes, length) = match decoder.input().get(decoder.position()..) {
        Some([first @ 0x60..=0x77, ..]) => (1, first & 0x1f),
        Some([0x78, length, ..]) => (2, *length),
        _ => return Ok(decoder.str()?.as_bytes()),
    };
    let start = decoder.position() + head_bytes;
    let end = start + usize::from(length);
    decoder.set_position(end);
    Ok(decoder.input().get(start..end).ok_or("a text ends too early")?)
}

#[inline]
fn decode_text<'py>(py: Python<'py>, bytes: &[u8]) -> DecodeResult<'py, PyString> {
    PyString::from_bytes(py, bytes).or_else(|error| {
        // Invalid bytes are a fault of the document.
        std::str::from_utf8(bytes)?;
        Err(error.into())
    })
}

/// Returns the name of a field. The first short name with each hash is kept, because most documents have the same ones.
fn cached_field_name<'py>(py: Python<'py>, name: &[u8]) -> DecodeResult<'py, PyString> {
    type CachedName = OnceLock<(Box<[u8]>, Py<PyString>)>;
    static NAMES: [CachedName; 2048] = [const { OnceLock::new() }; 2048];
    let hash = name.iter().fold(0_usize, |hash, byte| hash.wrapping_mul(31) ^ usize::from(*byte));
    let slot = &NAMES[hash % NAMES.len()];
    if let Some((_, cached)) = slot.get().filter(|(bytes, _)| **bytes == *name) {
        return Ok(cached.bind(py).clone());
    }
    let interned = PyString::intern(py, std::str::from_utf8(name)?);
    if name.len() <= 64 {
        slot.get_or_init(|| (name.into(), interned.clone().unbind()));
    }
    Ok(interned)
}
