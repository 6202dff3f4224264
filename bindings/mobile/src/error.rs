//! Converts errors of the engine. The stable code is passed as a string, from which the Kotlin and Swift layers
//! create their own types.

use blockdb::Error;

/// The result type of all exported functions.
pub type Result<T, E = NativeFailure> = std::result::Result<T, E>;

/// An error of the engine.
#[derive(Clone, Debug, thiserror::Error, uniffi::Error)]
pub enum NativeFailure {
    /// The only variant. Errors are distinguished by their code.
    #[error("{code}: {detail}")]
    Failed {
        /// The stable error code, for example `duplicate_key`.
        code: String,
        /// The message. For storage faults it includes file and byte offset.
        detail: String,
        /// Whether it is safe to repeat the call, and the repeat can succeed.
        retryable: bool,
        /// Violated rules of a schema or a filter.
        errors: Vec<BrokenRule>,
        /// The stable reason, for example `unique_value`. Most errors have none.
        reason: Option<String>,
        /// Whether a write was sent and got no definite answer, so that it may be stored.
        outcome_unknown: bool,
        /// The number of records that a bulk insert is known to have stored.
        inserted: Option<i64>,
        /// The items of an interrupted bulk insert that may be stored.
        unknown_items: Option<ItemRange>,
        /// The position after which a failed feed can continue.
        cursor: Option<String>,
        /// The first commit under the name of a repeated transaction, as JSON.
        commit: Option<String>,
    },
}

/// Indexes of items, from 0.
#[derive(Clone, Debug, uniffi::Record)]
pub struct ItemRange {
    /// The first index.
    pub start: i64,
    /// The index after the last one.
    pub end: i64,
}

/// One violated rule.
#[derive(Clone, Debug, uniffi::Record)]
pub struct BrokenRule {
    /// Dotted path of the field, empty for the document itself.
    pub path: String,
    /// The rule.
    pub rule: String,
    /// What was found instead.
    pub found: String,
}

impl From<Error> for NativeFailure {
    fn from(error: Error) -> Self {
        NativeFailure::new(&error, None, None)
    }
}

impl NativeFailure {
    /// Converts an error. `cursor` is the position of the feed that has failed.
    pub(crate) fn new(error: &Error, cursor: Option<&str>, commit: Option<String>) -> Self {
        let errors = error.errors().iter().map(|violation| BrokenRule {
            path: violation.path.clone(),
            rule: violation.rule.clone(),
            found: violation.found.clone(),
        });
        NativeFailure::Failed {
            code: error.code().as_str().to_owned(),
            detail: error.detail_with_place(),
            retryable: error.retryable(),
            errors: errors.collect(),
            reason: error.reason().map(|reason| reason.to_string()),
            outcome_unknown: error.outcome_unknown(),
            inserted: error.bulk_stop().map(|stop| stop.inserted as i64),
            unknown_items: error
                .unknown_items()
                .map(|items| ItemRange { start: items.start as i64, end: items.end as i64 }),
            cursor: cursor.map(str::to_owned),
            commit,
        }
    }
}
