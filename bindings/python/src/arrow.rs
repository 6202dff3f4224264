//! Passes records as Arrow streams to pyarrow, Polars, pandas and DuckDB. A stream is a capsule
//! (<https://arrow.apache.org/docs/format/CDataInterface/PyCapsuleInterface.html>), which these libraries request with
//! `__arrow_c_stream__`.

use std::sync::{Mutex, PoisonError};

use blockdb_arrow::{Batches, Columns};
use pyo3::prelude::*;
use pyo3::types::PyCapsule;

use crate::argument::Arg;
use crate::fork::ProcessLocal;
use crate::record::Record;
use crate::wait::run_without_gil;

/// The types that the caller has chosen: pairs of a field and a type.
pub type ColumnTypes = Vec<(String, String)>;

/// Reads the types that the caller has chosen.
pub fn parse_column_types(types: &ColumnTypes) -> blockdb::Result<Columns> {
    Columns::with_chosen_types(types.iter().map(|(field, kind)| (field.as_str(), kind.as_str())))
}

/// Batches that become a capsule.
pub struct ArrowStream(pub Batches);

impl<'py> IntoPyObject<'py> for ArrowStream {
    type Target = PyCapsule;
    type Output = Bound<'py, PyCapsule>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let schema = self.0.schema();
        // Some libraries hold the interpreter while they read, and others call from their own threads. Neither matters,
        // because reading never needs the interpreter.
        let batches = ProcessLocal::new(Mutex::new(self.0));
        let next = move || match batches.get() {
            Ok(batches) => batches.lock().unwrap_or_else(PoisonError::into_inner).next(),
            Err(error) => Some(Err(error)),
        };
        let stream = blockdb_arrow::to_ffi_stream(schema, next);
        PyCapsule::new_with_value(py, stream, c"arrow_array_stream")
    }
}

/// Converts records that were already read. Refuses nested values that do not fit into one column, because the types of
/// other tables for the same file are not known.
#[pyfunction]
pub fn arrow_of(
    py: Python<'_>,
    records: Vec<Py<Record>>,
    schema: Arg<ColumnTypes>,
) -> PyResult<ArrowStream> {
    run_without_gil(py, || {
        let columns = parse_column_types(&schema.0)?.refusing_mixed_nested_values();
        let records = records.iter().map(|record| Ok(record.get().inner().clone()));
        blockdb_arrow::records_to_batches(records, columns).map(ArrowStream)
    })
}
