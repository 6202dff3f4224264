//! Gives `AlreadyCommitted` the commit that has used the request id.

use blockdb::{Db, Error, Reason, RequestId, Result};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::error::{to_json, to_py_err};

/// The result of a call that begins or commits a transaction.
pub enum UnlessCommitted<T> {
    Done(T),
    /// The error `already_committed`, and the first commit as JSON text. There is none after an erasure.
    Committed(Error, Option<String>),
}

/// Looks up the first commit if `result` says that `id` is used.
pub fn with_first_commit<T>(
    db: &Db,
    id: Option<&RequestId>,
    result: Result<T>,
) -> Result<UnlessCommitted<T>> {
    match (result, id) {
        (Err(error), Some(id)) if error.reason() == Some(Reason::AlreadyCommitted) => {
            let (error, commit) = db.with_first_commit(id, error);
            Ok(UnlessCommitted::Committed(error, commit.as_ref().map(to_json).transpose()?))
        }
        (result, _) => result.map(UnlessCommitted::Done),
    }
}

impl<'py, T: IntoPyObject<'py>> IntoPyObject<'py> for UnlessCommitted<T> {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let (error, commit) = match self {
            UnlessCommitted::Done(value) => return value.into_bound_py_any(py),
            UnlessCommitted::Committed(error, commit) => (to_py_err(py, &error), commit),
        };
        if let Some(json) = commit {
            let results = py.import("blockdb.results")?;
            let commit = results.call_method1("read", (results.getattr("CommitInfo")?, json))?;
            error.value(py).setattr("commit", commit)?;
        }
        Err(error)
    }
}
