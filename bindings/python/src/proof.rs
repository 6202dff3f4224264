//! Checks receipts without a database.

use std::path::PathBuf;

use blockdb::proof::assessment::require_collection;
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::unstable::system::Host;
use blockdb::{Trust, check_with};
use blockdb_audit::timestamp::{self, TimestampAuthority};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::argument::Arg;
use crate::error::{OrRaise, to_json};
use crate::record::Record;
use crate::value;
use crate::wait::run_without_gil;

/// Parses verifier keys from a single key or a file.
pub fn load_verifier_keys(verifier_key: &str) -> blockdb::Result<VerifierKeys> {
    let trust = Trust::from_config(&Host::real().vfs, Some(verifier_key), None)?;
    Ok(trust.keys().clone())
}

/// Implements `blockdb.check`. Returns the fields of `Checked`. `assessment` is JSON.
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "the arguments of the function in Python")]
pub fn check<'py>(
    py: Python<'py>,
    receipt: Arg<&[u8]>,
    verifier_key: Arg<Option<&str>>,
    since: Arg<Option<&str>>,
    origin: Arg<Option<&str>>,
    key: Arg<Option<&str>>,
    witnesses: Arg<usize>,
    timestamp_authority: Arg<Option<PathBuf>>,
    collection: Arg<Option<&str>>,
) -> PyResult<Bound<'py, PyDict>> {
    let options = CheckOptions {
        since: since.0,
        origin: origin.0,
        key: key.0,
        witnesses_min: witnesses.0,
        known: None,
    };
    let (checked, existed_before) = run_without_gil(py, || {
        let keys = verifier_key.0.map_or_else(|| Ok(VerifierKeys::new()), load_verifier_keys)?;
        let Some(path) = timestamp_authority.0 else {
            return Ok((check_with(receipt.0, &keys, options)?, None));
        };
        // A time-stamping authority confirms that the record existed before a time.
        let stamped =
            timestamp::check(receipt.0, &keys, options, &TimestampAuthority::from_file(path)?)?;
        Ok((stamped.checked, Some(stamped.existed_before)))
    })?;
    require_collection(collection.0, &checked.collection).or_raise(py)?;
    let fields = PyDict::new(py);
    fields.set_item("assessment", to_json(&checked.assessment).or_raise(py)?)?;
    fields.set_item("collection", checked.collection)?;
    fields.set_item("record", Record::new(checked.record))?;
    fields.set_item("size", checked.size)?;
    fields.set_item("witnesses", checked.witnesses)?;
    fields.set_item("body_matches", checked.body_matches)?;
    fields.set_item("origin", checked.origin)?;
    fields.set_item("cose", checked.cose)?;
    fields.set_item("block", checked.block)?;
    fields.set_item("since", checked.since)?;
    fields.set_item("replaces", checked.replaces.map(|predecessor| predecessor.to_string()))?;
    let existed_before = existed_before.map(|time| value::to_datetime(py, time)).transpose()?;
    fields.set_item("existed_before", existed_before)?;
    Ok(fields)
}

/// `blockdb.unpack`
#[pyfunction]
pub fn unpack<'py>(py: Python<'py>, receipt: Arg<&[u8]>) -> PyResult<Bound<'py, PyDict>> {
    let files = PyDict::new(py);
    for (name, bytes) in blockdb::unpack(receipt.0).or_raise(py)? {
        files.set_item(name, PyBytes::new(py, &bytes))?;
    }
    Ok(files)
}
