//! The last complete verification of each collection by this process.

use std::collections::BTreeMap;

use blockdb::VerifyReport;
use blockdb::unstable::system::Mutex;
use blockdb::unstable::{CollectionId, Database};

use super::CoveredPrefix;

/// A verification that has read a collection from its beginning to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// When it ended, and the leaves that it read.
    pub covered_prefix: CoveredPrefix,
    /// Its first fault.
    pub fault: Option<String>,
}

/// The verifications since the start of the process.
#[derive(Debug, Default)]
pub struct Verifications(Mutex<BTreeMap<CollectionId, Verification>>);

impl Verifications {
    /// The last verification of a collection.
    pub fn last(&self, id: CollectionId) -> Option<Verification> {
        self.0.lock().get(&id).cloned()
    }

    /// Records a pass of the background verification. Its faults are in the engine's list of damaged files.
    pub fn record(&self, id: CollectionId, prefix: CoveredPrefix) {
        self.0.lock().insert(id, Verification { covered_prefix: prefix, fault: None });
    }

    /// Records the results for the collections of `database`. The run must have begun with their first blocks.
    pub fn record_report(&self, database: &Database, report: &VerifyReport) {
        if report.interrupted.is_some() {
            return;
        }
        let at_us = database.wall_us();
        // A dropped collection can have the name of a live one.
        for verified in report.collections.iter().filter(|it| it.status == "live") {
            let Ok(view) = database.collection(&verified.name) else { continue };
            let mut faults = report.faults.iter();
            let fault = faults.find(|fault| fault.collection.as_ref() == Some(&verified.name));
            let fault = fault.map(|fault| fault.what.clone());
            let prefix = CoveredPrefix { at_us, leaf_count: verified.leaves };
            self.0.lock().insert(view.id, Verification { covered_prefix: prefix, fault });
        }
    }
}
