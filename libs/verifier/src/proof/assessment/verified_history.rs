//! What a reader remembers of the logs that it has verified. A file of such a log needs no consistency proof, whatever
//! its age. A *reader* is the person or program that checks proofs.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;

use crate::error::Result;
use crate::proof::Checkpoint;

/// How a checkpoint relates to the verified history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryMatch {
    /// The verified log has had this state.
    Same,
    /// It is newer than the verified log, and is proven to continue it.
    Continues,
    /// The verified log has so many leaves, but never had this state.
    Other,
    /// The log was not verified so far. The text says what the reader can do.
    Unknown(String),
    /// The reader knows logs only from their files, and this is the first file of its collection.
    First,
}

/// The history that a reader has verified earlier, such as that in the folder of an auditor.
pub trait VerifiedHistory: Debug + Sync + RefUnwindSafe {
    /// Compares a signed checkpoint with the verified history. `is_needed` says that nothing else connects it with
    /// that history, so that it pays to verify newer leaves first.
    fn recall(&self, checkpoint: &Checkpoint, is_needed: bool) -> Result<HistoryMatch>;

    /// Sentences about the log `origin` of which each of its readers must be warned, such as open alarms.
    fn warnings(&self, origin: &str) -> Result<Vec<String>>;
}
