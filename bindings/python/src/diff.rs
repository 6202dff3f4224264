//! What revisions have changed. A comparison is many operations, so it cannot run again after a wait.

use blockdb::Document;
use blockdb::api::calls::run_blocking;
use pyo3::prelude::*;

use crate::argument::{Arg, KeyArg, parse_log_bound};
use crate::collection::Collection;
use crate::value;
use crate::wait::CallResult;
use crate::warning::WithWarnings;

/// `Collection.diff`
#[pyfunction]
pub fn diff(
    py: Python<'_>,
    collection: &Collection,
    after: Option<&Bound<'_, PyAny>>,
    until: Option<&Bound<'_, PyAny>>,
    key: KeyArg<Option<String>>,
    limit: Arg<Option<usize>>,
) -> CallResult {
    let after = parse_log_bound("after", after)?;
    let until = parse_log_bound("until", until)?;
    collection.call(py, None, move |collection| {
        run_blocking(|| {
            // These warnings name the parts of the period that the captured history of a PostgreSQL table lacks.
            let warnings = collection.warnings_between(after, until)?;
            let changes = match &key.0 {
                Some(key) => collection.diff_key(key, after, until)?,
                None => collection.diff(after, until)?,
            };
            let changes = changes.take(limit.0.unwrap_or(usize::MAX));
            changes
                .map(|change| Document::from_serialize(&change?).map(value::DocumentDict))
                .collect::<blockdb::Result<Vec<_>>>()
                .map(|changes| WithWarnings(changes, warnings.into()))
        })
    })
}

/// `Collection.diff_revisions`
#[pyfunction]
pub fn diff_revisions(
    py: Python<'_>,
    collection: &Collection,
    key: KeyArg<String>,
    from_revision: Arg<Option<u64>>,
    to_revision: Arg<Option<u64>>,
) -> CallResult {
    collection.call(py, None, move |collection| {
        let change =
            run_blocking(|| collection.diff_revisions(&key.0, from_revision.0, to_revision.0))?;
        Document::from_serialize(&change).map(value::DocumentDict)
    })
}
