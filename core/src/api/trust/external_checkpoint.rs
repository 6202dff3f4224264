//! Compares the log of a collection with a checkpoint that the caller got from another place, such as a published one.

use serde::Serialize;

use crate::error::{Code, Error, Result};
use crate::proof::{Checkpoint, LogName, VerifierKeys};

/// The result of [`Collection::verify_against`](crate::Collection::verify_against). The log contains everything that the
/// checkpoint has signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AgainstReport {
    /// The origin of the log.
    pub origin: String,
    /// Number of leaves of the checkpoint.
    pub size: u64,
    /// Number of signed leaves of the log.
    pub log_size: u64,
}

impl AgainstReport {
    /// The report about the verified checkpoint `external`, if it belongs to the history of the newest one, `current`.
    /// The caller must still compare their roots.
    ///
    /// Errors: `invalid_argument` for another collection; `integrity_violation` if `external` belongs to a later log
    /// of the collection; `unverified` if `keys` accept that the two logs are different histories.
    pub(in crate::api) fn new(
        external: &Checkpoint,
        current: &Checkpoint,
        keys: &VerifierKeys,
    ) -> Result<AgainstReport> {
        let external_log = LogName::of(&external.origin);
        let current_log = LogName::of(&current.origin);
        let mismatch_detail =
            format!("the checkpoint is of {external_log}, but the log is {current_log}");
        if external_log.name != current_log.name {
            return Err(Error::invalid(format!(
                "{mismatch_detail}; use a checkpoint of this collection"
            )));
        }
        if external_log != current_log
            && keys.accepts_as_separate_histories(external_log, current_log)
        {
            let detail = format!(
                "{mismatch_detail}, which you have accepted instead; use a checkpoint of it"
            );
            return Err(Error::new(Code::Unverified, detail));
        }
        if external_log.number > current_log.number {
            let detail = format!("{mismatch_detail}, which is older: the database was rolled back");
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        let origin = current.origin.clone();
        let size = external.size;
        Ok(AgainstReport { origin, size, log_size: current.size.max(size) })
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::{Db, doc};

    fn checkpoint(origin: &str, size: u64) -> Checkpoint {
        Checkpoint { origin: origin.to_owned(), size, root: [0; 32], extensions: Vec::new() }
    }

    #[test]
    fn a_checkpoint_of_another_log_is_refused_and_one_of_a_later_log_shows_a_rollback() {
        let current = checkpoint("a/d/c~5", 3);
        let mut keys = VerifierKeys::new();
        keys.add_rule("accept a/d/c~3").unwrap();
        let report = |origin: &str| AgainstReport::new(&checkpoint(origin, 2), &current, &keys);
        let code = |origin: &str| report(origin).unwrap_err().code();
        assert_eq!(code("a/d/other~5"), Code::InvalidArgument);
        assert_eq!(code("a/d/c~6"), Code::IntegrityViolation);
        assert_eq!(code("a/d/c"), Code::Unverified);
        assert_eq!((report("a/d/c~5").unwrap().log_size, report("a/d/c~3").unwrap().size), (3, 2));
    }

    #[test]
    fn a_checkpoint_that_the_log_lacks_is_a_violation() {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(("e-1", doc! { "n": 1 })).unwrap();
        let note = events.checkpoint().unwrap();
        events.insert(("e-2", doc! { "n": 2 })).unwrap();
        let report = events.verify_against(&note).unwrap();
        assert!(report.log_size > report.size && report.size > 0, "{report:?}");

        let forged = note.replacen("\n", "\n1", 1);
        let error = events.verify_against(&forged).unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation, "the signature is of another size");
        assert_eq!(events.verify_against("").unwrap_err().code(), Code::IntegrityViolation);
    }
}
