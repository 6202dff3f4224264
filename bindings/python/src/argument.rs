//! Arguments of calls from Python. An invalid argument raises `InvalidArgument` with its name, the expected type and
//! the value.
//!
//! PyO3 knows the name, but adds it to the exception only as a note. Notes are not part of the message, and some
//! Python versions do not show them. Therefore the exception class extracts the name from the note (`_WrongArgument`
//! in `errors.py`).
//!
//! The Python method `perform` runs an operation by its name, and its arguments arrive in one `dict`. The
//! Python layer first checks each of them with [`text`], [`texts`], [`flag`], [`unsigned`] or [`mapping`], so
//! that the errors are those of typed calls.

use std::path::PathBuf;

use blockdb::unstable::collections::FieldPath;
use blockdb::{Document, LogBound, LogPosition, RequestId, Timestamp};
use pyo3::exceptions::PyOverflowError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDateTime, PyIterator, PyString};

use crate::error::{OrRaise, to_py_err};
use crate::value;

/// Maximum number of characters of an invalid value in the message.
const REPR_CHARS_MAX: usize = 60;

/// An argument whose conversion error contains its name.
pub struct Arg<T>(pub T);

/// Describes the expected type of an argument in error messages.
pub trait ExpectedType {
    /// The text after "must be".
    const EXPECTED: &'static str;
}

macro_rules! impl_expected_type {
    ($($type:ty: $words:literal,)+) => {
        $(impl ExpectedType for $type { const EXPECTED: &'static str = $words; })+
    };
}

impl_expected_type! {
    String: "a str",
    &str: "a str",
    Vec<String>: "a list of str",
    bool: "a bool",
    u64: "an int from 0 to 2**64 - 1",
    usize: "an int from 0 to 2**64 - 1",
    PathBuf: "a path: str or os.PathLike",
    Vec<PathBuf>: "a path or a list of paths: str or os.PathLike",
    Vec<u8>: "bytes",
    &[u8]: "bytes",
    Vec<(String, String)>: "a mapping of field names to names of types",
    Vec<(String, u64)>: "a mapping of collection names to block numbers from 0 to 2**64 - 1",
}

impl<T: ExpectedType> ExpectedType for Option<T> {
    const EXPECTED: &'static str = T::EXPECTED;
}

impl<'a, 'py, T> FromPyObject<'a, 'py> for Arg<T>
where
    T: FromPyObject<'a, 'py> + ExpectedType,
{
    type Error = PyErr;

    fn extract(argument: Borrowed<'a, 'py, PyAny>) -> PyResult<Self> {
        convert(None, argument).map(Arg)
    }
}

/// The key of a record. A value that documents store as text, such as a UUID, stands for this text.
pub struct KeyArg<T>(pub T);

impl<'a, 'py, T> FromPyObject<'a, 'py> for KeyArg<T>
where
    T: for<'b> FromPyObject<'b, 'py> + ExpectedType,
{
    type Error = PyErr;

    fn extract(argument: Borrowed<'a, 'py, PyAny>) -> PyResult<Self> {
        let key = value::to_stored_text(&argument)?;
        let converted: T = convert(None, key.as_borrowed())?;
        Ok(KeyArg(converted))
    }
}

/// The name that a program has given to a write. Like a key, it can be a UUID.
pub struct RequestIdArg(pub Option<RequestId>);

impl<'a, 'py> FromPyObject<'a, 'py> for RequestIdArg {
    type Error = PyErr;

    fn extract(argument: Borrowed<'a, 'py, PyAny>) -> PyResult<Self> {
        if argument.is_none() {
            return Ok(RequestIdArg(None));
        }
        let text = value::to_stored_text(&argument)?;
        let name: String = convert(None, text.as_borrowed())?;
        Ok(RequestIdArg(Some(RequestId::from_name(&name).or_raise(argument.py())?)))
    }
}

impl RequestIdArg {
    /// Returns the id, bound to the argument `request` if that is given.
    pub fn bound_to(self, request: Option<&Bound<'_, PyAny>>) -> PyResult<Option<RequestId>> {
        let Some(request) = request else { return Ok(self.0) };
        let bind = || -> blockdb::Result<RequestId> {
            let detail = "request needs a request_id; pass both, or neither";
            let id = self.0.ok_or_else(|| blockdb::Error::invalid(detail))?;
            Ok(id.bound_to(&Document::from_value(&value::to_object("request", request)?)?))
        };
        bind().map(Some).or_raise(request.py())
    }
}

/// Converts an argument. If `name` is `None`, PyO3 adds the name to an error.
fn convert<'a, 'py, T>(name: Option<&str>, argument: Borrowed<'a, 'py, PyAny>) -> PyResult<T>
where
    T: FromPyObject<'a, 'py> + ExpectedType,
{
    argument.extract().map_err(|error: T::Error| {
        let is_overflow = error.into().is_instance_of::<PyOverflowError>(argument.py());
        argument_error(&argument, name, T::EXPECTED, is_overflow)
    })
}

/// Checks that the argument `name` is a `str`.
#[pyfunction]
pub fn text(name: &str, given: &Bound<'_, PyAny>) -> PyResult<String> {
    convert(Some(name), given.as_borrowed())
}

/// Checks that the argument `name` is a list of `str`.
#[pyfunction]
pub fn texts(name: &str, given: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    convert(Some(name), given.as_borrowed())
}

/// Splits a list of fields at its commas, as the command does.
#[pyfunction]
pub fn split_fields(fields: &str) -> Vec<String> {
    FieldPath::split_list(fields)
}

/// Checks that the argument `name` is a `bool`.
#[pyfunction]
pub fn flag(name: &str, given: &Bound<'_, PyAny>) -> PyResult<bool> {
    convert(Some(name), given.as_borrowed())
}

/// Checks that the argument `name` is an unsigned `int` of 64 bits. Integers in documents are signed, so larger values
/// become 2**63 - 1. No block, revision or period reaches that number.
#[pyfunction]
pub fn unsigned(name: &str, given: &Bound<'_, PyAny>) -> PyResult<i64> {
    let number: u64 = convert(Some(name), given.as_borrowed())?;
    Ok(number.try_into().unwrap_or(i64::MAX))
}

/// Checks that the argument `name` is a valid document.
#[pyfunction]
pub fn mapping<'py>(name: &str, given: Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let document = value::to_object(name, &given).and_then(|object| Document::from_value(&object));
    document.or_raise(given.py())?;
    Ok(given)
}

/// Returns a filter with its operands in the form that the engine takes in a document.
#[pyfunction]
pub fn operands(given: &Bound<'_, PyAny>) -> PyResult<value::DocumentDict> {
    let filter = value::to_filter("filter", given).and_then(|object| Document::from_value(&object));
    filter.map(value::DocumentDict).or_raise(given.py())
}

/// Creates the exception for an invalid argument. If `name` is `None`, PyO3 adds the name.
fn argument_error(
    argument: &Bound<'_, PyAny>,
    name: Option<&str>,
    expected: &str,
    is_overflow: bool,
) -> PyErr {
    static EXCEPTION_FACTORY: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let py = argument.py();
    let make_exception = || -> PyResult<PyErr> {
        let text = argument.repr()?.to_string();
        let mut found: String = text.chars().take(REPR_CHARS_MAX).collect();
        if found.len() < text.len() {
            found.push('…');
        }
        let exception_factory = EXCEPTION_FACTORY.import(py, "blockdb.errors", "wrong_argument")?;
        let detail = format!("must be {expected}, got {found}");
        Ok(PyErr::from_value(exception_factory.call1((name, detail, is_overflow))?))
    };
    make_exception().unwrap_or_else(|failure| failure)
}

/// Returns the iterator of an argument that must be iterable.
pub fn to_iterator<'py>(
    name: &str,
    argument: &Bound<'py, PyAny>,
) -> PyResult<Bound<'py, PyIterator>> {
    match argument.hasattr("__iter__")? || argument.hasattr("__getitem__")? {
        // An exception raised by the program's own `__iter__` is passed on unchanged.
        true => argument.try_iter(),
        false => Err(argument_error(argument, Some(name), "an iterable", false)),
    }
}

/// Converts a time: a datetime, or a text in RFC 3339.
pub fn parse_time(name: &str, argument: Option<&Bound<'_, PyAny>>) -> PyResult<Option<Timestamp>> {
    let Some(argument) = argument else { return Ok(None) };
    if let Ok(time) = argument.cast::<PyDateTime>() {
        let to_exception = |detail| {
            to_py_err(argument.py(), &blockdb::Error::invalid(format!("{name}: {detail}")))
        };
        return value::timestamp(time).map(Some).map_err(to_exception);
    }
    let expected = "a datetime with a time zone, or a str like 2026-11-24T05:00:00Z";
    let text = argument
        .cast::<PyString>()
        .map_err(|_| argument_error(argument, Some(name), expected, false))?;
    let time = Timestamp::parse(text.to_str()?);
    time.map(Some).map_err(|_| argument_error(argument, Some(name), expected, false))
}

/// Converts a position in a log: a number, a time or a text.
pub fn parse_log_bound(name: &str, argument: Option<&Bound<'_, PyAny>>) -> PyResult<LogBound> {
    let Some(argument) = argument else { return Ok(LogBound::Open) };
    if let Ok(time) = argument.cast::<PyDateTime>() {
        let to_exception = |detail| {
            to_py_err(argument.py(), &blockdb::Error::invalid(format!("{name}: {detail}")))
        };
        let bound = value::timestamp(time).map(|time| LogBound::Place(LogPosition::Time(time)));
        return bound.map_err(to_exception);
    }
    let invalid_error = |is_overflow| {
        let expected = "an int from 0 to 2**64 - 1, a datetime with a time zone, a cursor, or a record's \
                        number and time as seq@timestamp";
        argument_error(argument, Some(name), expected, is_overflow)
    };
    if let Ok(text) = argument.cast::<PyString>() {
        return LogBound::parse(text.to_str()?).map_err(|_| invalid_error(false));
    }
    let seq = argument.extract().map(|seq| LogBound::Place(LogPosition::Seq(seq)));
    seq.map_err(|error: PyErr| {
        invalid_error(error.is_instance_of::<PyOverflowError>(argument.py()))
    })
}
