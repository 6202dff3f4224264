//! The report of a verification, and the conversion of errors into its faults.

use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::verification_fault::Fault;
use crate::error::{Code, Error, Result};
use crate::proof::{Assessment, CheckStatus, Removals};
use crate::verify::retention_audit::RetentionEvent;

/// The data that was read from one collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct VerifiedCollection {
    /// Its name, or the last name of a dropped collection.
    pub name: String,
    /// `live`, `dropped` or `purged`.
    #[schemars(extend("enum" = ["live", "dropped", "purged"]))]
    pub status: String,
    /// Blocks read.
    pub blocks: u64,
    /// Leaves in blocks, including headers, up to the end or to the interruption.
    pub leaves: u64,
    /// Leaves under a checkpoint with a valid signature and root; absent without one.
    pub signed_size: Option<u64>,
    /// Records hashed, including those that are in no block yet. Records without a document are left out.
    pub records: u64,
    /// Bytes of their documents.
    pub bytes: u64,
    /// Entries of its tables.
    pub table_entries: u64,
    /// Entries of its indexes' tables.
    pub index_entries: u64,
    /// Merkle root over these leaves, hexadecimal.
    pub root: String,
    /// Hash of the newest block header, hexadecimal; absent before the first block.
    pub head: Option<String>,
    /// The records that were erased, have expired or were purged, with the times and the users.
    #[serde(default)]
    pub removals: Removals,
}

/// The outcome of a verification.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VerifyReport {
    /// What was read, by collection.
    pub collections: Vec<VerifiedCollection>,
    /// The faults. If ledgers have more than a million, the last entry of a collection counts the others.
    pub faults: Vec<Fault>,
    /// Sentences that describe what was not checked.
    pub not_checked: Vec<String>,
    /// Why the log was not compared with `against` or `expect`. The report is not clean then, although it may have no faults.
    #[serde(default)]
    pub not_compared: Option<NotCompared>,
    /// The point at which the run was interrupted.
    pub interrupted: Option<Interrupted>,
    /// The erasure of the record in the receipt `expect`. Null if the record was not erased.
    #[serde(default)]
    pub erased_by: Option<ErasedBy>,
    /// Duration in seconds.
    pub seconds: f64,
    /// Records read per second.
    pub records_per_second: f64,
    /// The verdict: what this process has proven, what only the server claims, what is open and what has failed.
    #[serde(default)]
    #[schemars(with = "Option<Assessment>")]
    pub assessment: Assessment,
    /// The restores, removals and broken rules in the logs, each with its collection, for the journal of an auditor.
    /// Only a run with verifier keys has them.
    #[doc(hidden)]
    #[serde(skip)]
    pub events: Vec<(String, RetentionEvent)>,
}

/// A comparison that the caller has asked for, and that was not made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct NotCompared {
    /// The collection.
    pub collection: String,
    /// A readable description.
    pub what: String,
    /// Whether the statement of an answer cannot be audited. Then only a new answer helps, and no further run.
    pub is_unaudited: bool,
}

/// The point at which a run was interrupted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Interrupted {
    /// The collection.
    pub collection: String,
    /// The block with which to continue.
    pub from_block: u64,
}

/// The erasure of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasedBy {
    /// The position of the leaf that orders it.
    pub seq: u64,
    /// Its commit time.
    pub time: String,
    /// Why the record was erased.
    pub reason: String,
}

impl VerifyReport {
    /// Whether the run has ended without a fault, and has proven everything that the caller has asked for. Without
    /// keys and files, a server's claim is enough. `assessment` has the details.
    pub fn is_clean(&self) -> bool {
        let is_proven = self.assessment.requirements.is_empty()
            // Standings are ordered from the best to the worst: proven, claimed by the server, open, failed.
            || self.assessment.standing() <= CheckStatus::Claimed;
        self.faults.is_empty()
            && self.not_compared.is_none()
            && self.interrupted.is_none()
            && is_proven
    }

    /// Sets the duration and the rate.
    pub(crate) fn set_seconds(&mut self, seconds: f64) {
        let records: u64 = self.collections.iter().map(|collection| collection.records).sum();
        self.seconds = seconds;
        if seconds > 0.0 {
            self.records_per_second = records as f64 / seconds;
        }
    }

    /// Adds a comparison that was not made, also to `not_checked`.
    pub(crate) fn add_not_compared(
        &mut self,
        collection: &str,
        description: String,
        is_unaudited: bool,
    ) {
        self.not_checked.push(format!("{collection}: {description}"));
        let collection = collection.to_owned();
        self.not_compared.get_or_insert(NotCompared {
            collection,
            what: description,
            is_unaudited,
        });
    }
}

/// Adds the fault of [`error_to_fault`], unless `faults` has one of the same file. For files that are also checked as
/// a whole.
pub(crate) fn add_fault_once(
    collection: &str,
    path: &Path,
    error: Error,
    faults: &mut Vec<Fault>,
) -> Result<()> {
    let fault = error_to_fault(collection, path, error)?;
    // Most repeated faults are among the last ones.
    if faults.iter().rev().all(|existing| existing.file != fault.file) {
        faults.push(fault);
    }
    Ok(())
}

/// Whether the error is about stored bytes. `unsupported` means that a file has a newer format.
pub(crate) fn is_damage_error(error: &Error) -> bool {
    matches!(error.code(), Code::Corrupt | Code::Unsupported)
}

/// Converts damage or a failed read into a fault. Any other error ends the verification.
pub(crate) fn error_to_fault(collection: &str, path: &Path, error: Error) -> Result<Fault> {
    if !is_damage_error(&error) && error.code() != Code::StorageFailed {
        return Err(error);
    }
    let (file, offset) =
        error.file_and_offset().map_or((path, None), |(file, offset)| (file, offset));
    let collection = Some(collection.to_owned());
    Ok(Fault { offset, collection, reason: error.reason(), ..Fault::new(file, error.detail()) })
}
