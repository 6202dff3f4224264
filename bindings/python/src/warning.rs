//! Emits the warnings of reads.

use blockdb::QueryWarnings;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

/// A result that emits the collected warnings when it reaches Python.
pub struct WithWarnings<T>(pub T, pub QueryWarnings);

impl<'py, T: IntoPyObject<'py>> IntoPyObject<'py> for WithWarnings<T> {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        static WARN: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        for warning in self.1.take() {
            // The module `blockdb.left_out` reports the values that a query has skipped.
            let warn = WARN.import(py, "blockdb.left_out", "warn")?;
            warn.call1((
                warning.message,
                warning.field,
                warning.count,
                warning.is_exact,
                warning.code,
                warning.since,
                warning.until,
            ))?;
        }
        self.0.into_bound_py_any(py)
    }
}
