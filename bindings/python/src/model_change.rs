//! Passes the change of a model's object to the engine's three-way merge (`blockdb/models/merging.py`).

use blockdb::ModelChange;
use pyo3::prelude::*;

use crate::error::OrRaise;
use crate::value::{self, DocumentDict};

/// Converts the stored document, and the model's forms before and after the change.
pub fn to_model_change(
    stored: &Bound<'_, PyAny>,
    before: &Bound<'_, PyAny>,
    after: &Bound<'_, PyAny>,
) -> PyResult<ModelChange> {
    let convert = |fields: &Bound<'_, PyAny>| value::to_document(fields).or_raise(fields.py());
    Ok(ModelChange { stored: convert(stored)?, before: convert(before)?, after: convert(after)? })
}

/// Returns `stored` with the difference between `before` and `after`.
#[pyfunction]
pub fn merge(
    stored: &Bound<'_, PyAny>,
    before: &Bound<'_, PyAny>,
    after: &Bound<'_, PyAny>,
) -> PyResult<DocumentDict> {
    to_model_change(stored, before, after)?.merge().map(DocumentDict).or_raise(stored.py())
}
