//! Makes and checks period files, which have every revision and erasure of a time range, with the proof that
//! none is missing.

use std::path::PathBuf;

use blockdb_evidence::{CheckPeriodOptions, PeriodOptions};
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::error::to_json;
use crate::wait::{CallMode, CallResult};

/// An optional text among the arguments.
pub type OptionalText = Arg<Option<String>>;

/// Converts the arguments that both calls have.
pub fn options(
    since: OptionalText,
    until: OptionalText,
    time_zone: OptionalText,
    verifier_key: OptionalText,
) -> PeriodOptions {
    PeriodOptions {
        since: since.0,
        until: until.0,
        time_zone: time_zone.0,
        verifier_key: verifier_key.0,
    }
}

/// `blockdb.check_period`
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "the arguments of the function in Python")]
pub fn check_period(
    py: Python<'_>,
    path: Arg<PathBuf>,
    since: OptionalText,
    until: OptionalText,
    time_zone: OptionalText,
    verifier_key: OptionalText,
    collection: OptionalText,
    export: OptionalText,
    awaited: Arg<bool>,
) -> CallResult {
    let options = CheckPeriodOptions {
        period: options(since, until, time_zone, verifier_key),
        collection: collection.0,
        export: export.0.map(PathBuf::from),
    };
    CallMode::from_awaited(awaited.0)
        .call(py, None, move || to_json(&blockdb_evidence::check_period(&path.0, &options)?))
}
