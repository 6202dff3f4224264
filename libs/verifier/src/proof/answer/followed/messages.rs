//! The sentences about followed collections in verdicts and errors.

use crate::document::Timestamp;

/// The beginning of the claim of a period's proof that uses the times of the source.
pub const HAS_EVERY_CHANGE: &str = "the file has every change that PostgreSQL committed";
/// What happened to a revision at its time in the source.
pub const COMMITTED_IN_SOURCE: &str = "committed in PostgreSQL";
/// The warning for a period of a followed collection that does not use the times of the source.
pub const STORED_LATER_WARNING: &str = "the collection follows PostgreSQL, whose changes of this period can have been stored later; ask for a file that was made without --time";
/// Why a request for such a period cannot ask for one state.
pub const PERIOD_HAS_ALL_REVISIONS: &str =
    "a period of PostgreSQL's commits has all revisions, and takes no earlier state";

/// The note that the follower has reached only `time`.
pub fn followed_until_note(time: Timestamp) -> String {
    format!(
        "the collection follows PostgreSQL, and has its commits up to {time}; later ones may not be stored yet"
    )
}
