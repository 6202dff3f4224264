//! Converts errors of the engine to the exceptions in `blockdb.errors`, according to their code.

use blockdb::{Code, Error, Reason};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

/// Creates the exception for `error`.
pub fn to_py_err(py: Python<'_>, error: &Error) -> PyErr {
    static EXCEPTION_FACTORY: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let make_exception = || -> PyResult<PyErr> {
        let exception_factory = EXCEPTION_FACTORY.import(py, "blockdb.errors", "from_code")?;
        let violations: Vec<(&str, &str, &str)> =
            error.errors().iter().map(|e| (&*e.path, &*e.rule, &*e.found)).collect();
        let code = error.code().as_str();
        let reason = error.reason().map(Reason::as_str);
        let exception = exception_factory.call1((
            code,
            // The detail, followed by the file and the offset of a storage fault.
            error.detail_with_place(),
            violations,
            reason,
        ))?;
        exception.setattr("retryable", error.retryable())?;
        exception.setattr("outcome_unknown", error.outcome_unknown())?;
        if let Some(stop) = error.bulk_stop() {
            exception.setattr("inserted", stop.inserted)?;
        }
        if let Some(items) = error.unknown_items() {
            let range = py.import("builtins")?.getattr("range")?;
            exception.setattr("unknown_items", range.call1((items.start, items.end))?)?;
        }
        Ok(PyErr::from_value(exception))
    };
    make_exception().unwrap_or_else(|failure| failure)
}

/// Converts a result of the engine to a Python result.
pub trait OrRaise<T> {
    /// Returns the value, or raises the exception for the error.
    fn or_raise(self, py: Python<'_>) -> PyResult<T>;
}

impl<T> OrRaise<T> for blockdb::Result<T> {
    fn or_raise(self, py: Python<'_>) -> PyResult<T> {
        self.map_err(|error| to_py_err(py, &error))
    }
}

/// Serializes a report as JSON text, which `blockdb.results` parses.
pub fn to_json<T: serde::Serialize>(report: &T) -> blockdb::Result<String> {
    serde_json::to_string(report).map_err(|error| Error::new(Code::Internal, error.to_string()))
}
