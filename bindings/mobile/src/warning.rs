//! Passes warnings to the app. Those about the values that a query has skipped are passed once for each field of a
//! collection.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use blockdb::unstable::system::{Mutex, set_warning_handler};
use blockdb::{Collection, QueryWarnings, Records, Warning};

/// Maximum number of fields whose warnings are remembered. When there are more, all are reported again.
const REPORTED_FIELDS_MAX: usize = 1000;

/// A warning of the engine. Those of opening, backups and checks have only a message.
#[derive(Clone, Debug, Default, uniffi::Record)]
pub struct NativeWarning {
    /// The kind of warning, or empty.
    pub code: String,
    /// A sentence for people.
    pub message: String,
    /// The field, or empty.
    pub field: String,
    /// The number of records.
    pub count: i64,
    /// False if `count` is a lower bound.
    pub is_exact: bool,
    /// The beginning of the period that a history does not cover, RFC 3339.
    pub since: Option<String>,
    /// The end of that period.
    pub until: Option<String>,
}

impl From<Warning> for NativeWarning {
    fn from(warning: Warning) -> Self {
        NativeWarning {
            code: warning.code,
            message: warning.message,
            field: warning.field,
            count: warning.count as i64,
            is_exact: warning.is_exact,
            since: warning.since,
            until: warning.until,
        }
    }
}

/// Gets the warnings of all databases, on any thread.
#[uniffi::export(callback_interface)]
pub trait WarningSink: Send + Sync {
    /// Reports one warning.
    fn warn(&self, warning: NativeWarning);
}

static SINK: OnceLock<Box<dyn WarningSink>> = OnceLock::new();

/// Sets the receiver of warnings. The Kotlin and Swift layers call this once, before they open a database.
#[uniffi::export]
pub fn set_warning_sink(sink: Box<dyn WarningSink>) {
    SINK.get_or_init(|| sink);
    set_warning_handler(|message| warn(message.to_owned()));
}

fn send_to_sink(warning: NativeWarning) {
    if let Some(sink) = SINK.get() {
        sink.warn(warning);
    }
}

/// Passes a warning that has only a message to the app.
pub fn warn(message: String) {
    send_to_sink(NativeWarning { message, ..NativeWarning::default() });
}

/// Passes warnings of the engine to the app.
pub fn report_warnings(warnings: impl IntoIterator<Item = Warning>) {
    warnings.into_iter().for_each(|it| send_to_sink(it.into()));
}

/// Passes the warnings in the JSON answer of `create_collection` to the app.
pub fn report_declaration_warnings(answer: &str) -> blockdb::Result<()> {
    #[derive(serde::Deserialize)]
    struct Declared {
        #[serde(default)]
        warnings: Vec<Warning>,
    }
    let declared: Declared = serde_json::from_str(answer)
        .map_err(|error| blockdb::Error::new(blockdb::Code::Internal, error.to_string()))?;
    report_warnings(declared.warnings);
    Ok(())
}

/// A collection during a verified read. It reports what the read has not proven, at the latest when it is dropped.
pub struct ProofWarningGuard(pub Collection);

impl ProofWarningGuard {
    fn report(&self) {
        self.0.take_proof_warnings().into_iter().for_each(warn);
    }

    /// Reports new warnings while `records` is read, because each page can add some.
    pub fn attach_to(self, mut records: Records) -> Records {
        Box::new(std::iter::from_fn(move || {
            let next = records.next();
            self.report();
            next
        }))
    }
}

impl Drop for ProofWarningGuard {
    fn drop(&mut self) {
        self.report();
    }
}

/// Collects the values that a query skips, and reports them as warnings when it is dropped.
pub struct QueryWarningGuard {
    collection: String,
    /// Receives the warnings of the query.
    pub sink: QueryWarnings,
}

impl QueryWarningGuard {
    /// A guard for one query of `collection`.
    pub fn new(collection: &str) -> Self {
        QueryWarningGuard { collection: collection.to_owned(), sink: QueryWarnings::default() }
    }

    /// Reports the collected warnings when the records are dropped.
    pub fn attach_to(self, records: Records) -> Records {
        Box::new(records.inspect(move |_| _ = &self))
    }
}

impl Drop for QueryWarningGuard {
    fn drop(&mut self) {
        // Pairs of a collection and a field.
        static REPORTED_FIELDS: Mutex<BTreeSet<(String, String)>> = Mutex::new(BTreeSet::new());
        for warning in self.sink.take() {
            let mut reported = REPORTED_FIELDS.lock();
            if reported.len() >= REPORTED_FIELDS_MAX {
                reported.clear();
            }
            // A warning about gaps in the captured history of a PostgreSQL table is reported every time.
            if warning.field == blockdb::proof::answer::followed::GAPS_FIELD
                || reported.insert((self.collection.clone(), warning.field.clone()))
            {
                drop(reported);
                send_to_sink(warning.into());
            }
        }
    }
}
