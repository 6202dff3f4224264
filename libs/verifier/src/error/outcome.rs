//! What an error says about its write: that it is not stored, or that this is unknown.

use std::ops::Range;

use super::Error;

const UNKNOWN_OUTCOME_REMARK: &str = "outcome unknown: the write may be stored";

/// The fate of the write that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// Also the outcome of calls that do not write.
    NotStored,
    Unknown,
    /// The caller has given the write a request id, so a repetition cannot store it twice.
    UnknownButNamed,
}

impl Error {
    /// Whether the write or commit may be stored, although it has failed: an attempt was sent, and got no definite
    /// response. Otherwise the call has stored nothing, except for the items before [`Error::unknown_items`].
    pub fn outcome_unknown(&self) -> bool {
        self.0.outcome != WriteOutcome::NotStored
    }

    /// Whether the same call, or the whole transaction, can succeed if it is repeated, and cannot store anything twice.
    /// After an [unknown outcome](Error::outcome_unknown), this is true only for a write with a request id.
    pub fn retryable(&self) -> bool {
        let has_stored_items = self.0.bulk_stop.is_some_and(|stop| stop.inserted > 0);
        self.0.code.retryable() && self.0.outcome != WriteOutcome::Unknown && !has_stored_items
    }

    /// For a bulk insert that this error has ended: the items that may be stored, counted from 0. The items before the
    /// range are stored or were skipped, and those after it are not stored. The range is empty if nothing is unknown.
    pub fn unknown_items(&self) -> Option<Range<u64>> {
        self.0.unknown_items.clone()
    }

    /// Marks the outcome as unknown, also in the detail. The write counts as unnamed.
    pub fn with_unknown_outcome(mut self) -> Self {
        self.0.outcome = WriteOutcome::Unknown;
        // The detail of a server's error already has the remark.
        if self.detail_contains(UNKNOWN_OUTCOME_REMARK) {
            self
        } else {
            self.note(UNKNOWN_OUTCOME_REMARK)
        }
    }

    /// Undoes [`Error::with_unknown_outcome`], for a caller that knows that nothing is stored.
    #[doc(hidden)]
    pub fn with_definite_outcome(mut self) -> Self {
        self.remove_remark(UNKNOWN_OUTCOME_REMARK);
        self.0.outcome = WriteOutcome::NotStored;
        self
    }

    /// Notes that the caller has given the write a request id. Call it after [`Error::with_unknown_outcome`].
    pub fn of_named_write(mut self) -> Self {
        if self.outcome_unknown() {
            self.0.outcome = WriteOutcome::UnknownButNamed;
        }
        self
    }

    /// Sets [`Error::unknown_items`]. The outcome is unknown unless the range is empty.
    pub fn with_unknown_items(self, items: Range<u64>) -> Self {
        let mut error = self.without_unknown_items();
        error.0.unknown_items = Some(items.clone());
        match unknown_items_remark(&items) {
            Some(remark) => error.with_unknown_outcome().note(remark),
            None => error,
        }
    }

    /// Undoes [`Error::with_unknown_items`]. An unknown outcome stays.
    #[doc(hidden)]
    pub fn without_unknown_items(mut self) -> Self {
        if let Some(remark) = self.0.unknown_items.take().as_ref().and_then(unknown_items_remark) {
            self.remove_remark(&remark);
        }
        self
    }
}

fn unknown_items_remark(items: &Range<u64>) -> Option<String> {
    let last = items.clone().next_back()?;
    Some(format!("items {} to {last} are unknown, and later ones are not stored", items.start))
}

#[cfg(test)]
mod tests {
    use crate::error::{BulkStop, Code, Error};

    #[test]
    fn an_unknown_outcome_is_retryable_only_for_a_named_write_with_a_temporary_cause() {
        let unknown = |code| Error::new(code, "no response").with_unknown_outcome();
        assert!(Error::new(Code::Timeout, "no response").retryable());
        assert!(!unknown(Code::Timeout).retryable());
        assert!(unknown(Code::Timeout).of_named_write().retryable());
        assert!(!unknown(Code::StorageFailed).of_named_write().retryable());
        assert!(!Error::new(Code::Timeout, "no response").of_named_write().outcome_unknown());
    }

    #[test]
    fn the_outcome_survives_rewording_and_is_remarked_once() {
        let error = Error::new(Code::Timeout, "late").with_unknown_items(3..7);
        let error =
            error.with_unknown_outcome().with_context("line 1").with_code(Code::Unavailable);
        for error in [error.with_redacted_detail("late"), error.duplicate()] {
            assert_eq!((error.outcome_unknown(), error.unknown_items()), (true, Some(3..7)));
            assert_eq!(error.detail().matches("outcome unknown").count(), 1, "{error}");
        }
    }

    #[test]
    fn a_bulk_insert_that_has_stored_items_is_not_retryable() {
        let full = |inserted| {
            Error::new(Code::StorageFull, "full")
                .with_bulk_stop_and_remark(BulkStop { item: None, inserted })
        };
        assert_eq!([full(0).retryable(), full(1).retryable()], [true, false]);
    }
}
