//! Relates a log to the other logs of its name that a client has seen ([`crate::proof::history`]).
//!
//! A client *holds* the largest checkpoint that it has verified of each log. Invariant: the newest held log
//! of a name contains the held checkpoints of all earlier ones, unless the owner of the keys has accepted a
//! break between them. So a new checkpoint needs only one more comparison, with that log.

use std::sync::Arc;

use super::state_contents::{StateContents, StateEntry};
use super::{Trust, integrity_error};
use crate::error::Result;
use crate::host::bugs::seeded_bug;
use crate::proof::history::{given_up_log_error, replaced_log_error};
use crate::proof::{LogName, VerifiedCheckpoint};

impl Trust {
    /// Returns the newest log seen or accepted with the same collection name, if it is newer than `origin`. Then
    /// `origin` is the log of a dropped collection, or of a database before a restore.
    pub fn successor(&self, origin: &str) -> Option<String> {
        let log = LogName::of(origin);
        let mut others = self.seen_logs.other_generations(log).into_iter();
        let newest_seen = others.find(|other| !self.keys.has_given_up(*other));
        let candidates = newest_seen.into_iter().chain(self.keys.successor(log));
        let newest = candidates.max_by_key(|other| other.number)?;
        (newest.number > log.number).then(|| newest.to_string())
    }

    /// Refuses new leaves of a log that a line of the verifier keys has ended.
    pub(super) fn require_not_superseded(&self, origin: &str) -> Result<()> {
        let log = LogName::of(origin);
        if self.keys.has_given_up(log) {
            return Err(given_up_log_error(origin));
        }
        let successor = self.keys.successor(log);
        successor
            .map_or(Ok(()), |successor| Err(replaced_log_error(origin, &successor.to_string())))
    }

    /// Refuses a log that does not belong to the collection `name`, or that is older than another log seen
    /// with this name. Each log has its own origin, even if its collection has the name of a dropped one.
    pub fn require_log(&self, origin: &str, name: &str) -> Result<()> {
        let log = LogName::of(origin);
        if log.collection() != name {
            let detail = format!("log {origin:?} does not belong to collection {name:?}");
            return Err(integrity_error(detail));
        }
        if self.keys.has_given_up(log) {
            return Err(given_up_log_error(origin));
        }
        self.successor(origin)
            .map_or(Ok(()), |successor| Err(replaced_log_error(origin, &successor)))
    }

    /// Accepts the next log of a collection that the owner of this handle has dropped.
    pub(crate) fn record_dropped_collection(&self, collection: &str) {
        self.seen_logs.record_dropped(collection);
    }

    /// The checkpoint of another log with which a new checkpoint of `origin` must agree before it is stored. An earlier log
    /// was compared with the first checkpoint of `origin`, so it is only returned if `is_first`.
    pub(super) fn checkpoint_of_related_log(
        &self,
        origin: &str,
        is_first: bool,
        contents: &StateContents,
    ) -> Option<Arc<VerifiedCheckpoint>> {
        let log = LogName::of(origin);
        let stored_checkpoints = contents.range(log.name.to_owned()..);
        let stored_checkpoints =
            stored_checkpoints.take_while(|(other, _)| other.starts_with(log.name));
        let stored_checkpoints = stored_checkpoints.filter_map(|(_, entry)| match entry {
            StateEntry::Verified(verified) => Some(Arc::clone(verified)),
            StateEntry::WithoutTrustedKey(_) => None,
        });
        let others = self.seen_logs.other_generations(log);
        let in_memory_checkpoints =
            others.iter().filter_map(|other| self.remembered_checkpoint(&other.to_string()));
        let must_agree = |verified: &Arc<VerifiedCheckpoint>| {
            let other = LogName::of(&verified.checkpoint().origin);
            other.name == log.name
                && (other.number > log.number || (is_first && other.number < log.number))
                && !self.keys.accepts_as_separate_histories(log, other)
                && !self.seen_logs.has_drop_between(log, other)
                && !seeded_bug!("second_history_accepted")
        };
        stored_checkpoints.chain(in_memory_checkpoints).filter(must_agree).max_by_key(|verified| {
            let checkpoint = verified.checkpoint();
            (LogName::of(&checkpoint.origin).number, checkpoint.size)
        })
    }
}
