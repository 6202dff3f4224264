//! Passes warnings to the app. Those about the values that a query has skipped are passed once for each field.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use blockdb::{Collection, QueryWarnings, Records};
use parking_lot::Mutex;

/// Maximum number of fields whose warnings are remembered. When there are more, all are reported again.
const FIELDS_MAX: usize = 1000;

/// Gets the warnings of all databases, on any thread.
#[uniffi::export(callback_interface)]
pub trait WarningSink: Send + Sync {
    /// Reports one warning.
    fn warn(&self, message: String);
}

static SINK: OnceLock<Box<dyn WarningSink>> = OnceLock::new();

/// Sets the receiver of warnings. The Kotlin and Swift layers call this once, before they open a database.
#[uniffi::export]
pub fn set_warning_sink(sink: Box<dyn WarningSink>) {
    SINK.get_or_init(|| sink);
}

/// Passes a warning to the app.
pub fn warn(message: String) {
    if let Some(sink) = SINK.get() {
        sink.warn(message);
    }
}

/// Passes the warnings about the coverage of a history to the app.
pub fn warn_all(warnings: Vec<blockdb::Warning>) {
    warnings.into_iter().for_each(|it| warn(it.message));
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
#[derive(Default)]
pub struct QueryWarningGuard(pub QueryWarnings);

impl QueryWarningGuard {
    /// Reports the entries when the records are dropped.
    pub fn attach_to(self, records: Records) -> Records {
        Box::new(records.inspect(move |_| _ = &self))
    }
}

impl Drop for QueryWarningGuard {
    fn drop(&mut self) {
        static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        for entry in self.0.take() {
            let mut reported = REPORTED.lock();
            if reported.len() >= FIELDS_MAX {
                reported.clear();
            }
            if entry.field == blockdb::proof::answer::followed::GAPS || reported.insert(entry.field)
            {
                drop(reported);
                warn(entry.message);
            }
        }
    }
}
