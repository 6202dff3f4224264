//! Erasure of single records. Their documents disappear for ever, while their leaves and all proofs stay.

use crate::database::Database;
use crate::database::admin::refuse_system;
use crate::database::subjects::Subject;
use crate::error::{Error, Result};
use crate::limits::ERASURE_REASON_BYTES_MAX;
use crate::shard::removal::finish_erasures;
use crate::transaction::{self, Caller, Chosen, ErasedRevisions};

/// Options of an erasure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EraseOptions {
    /// The revisions of each key to erase.
    pub revisions: ErasedRevisions,
    /// Why the records are erased, for example the number of a request. It stays in the log for ever, so it must not
    /// contain personal data.
    pub reason: String,
    /// Return when the erasure is logged, and remove the documents from the files in the background.
    pub in_background: bool,
}

/// The result of an erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasedRecords {
    /// The number of records that this call has erased.
    pub records: u64,
    /// The position of the leaf that orders it. `None` if all records were erased before.
    pub seq: Option<u64>,
    /// Whether no file of this node contains the documents any more. Otherwise they are removed in the background.
    pub is_removed: bool,
}

impl Database {
    /// Erases the records with these keys. From now on, reading one of them returns `erased`.
    pub fn erase(
        &self,
        name: &str,
        keys: &[&str],
        options: &EraseOptions,
        caller: Caller,
    ) -> Result<ErasedRecords> {
        self.check_writable()?;
        refuse_system(name, "erased from")?;
        check_reason(&options.reason)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        if view.core.has_personal_keys {
            keys.iter()
                .filter(|key| !key.is_empty())
                .try_for_each(|key| Subject::new(key)?.check_reason(&options.reason))?;
        }
        let (chosen, reason) = (Chosen::Revisions(options.revisions), options.reason.trim());
        let logged =
            transaction::erase(&self.shard, &self.locks, &view, keys, chosen, reason, caller)?;
        let is_removed = match options.in_background {
            true => false,
            false => finish_erasures(&self.shard, view.core.id)?,
        };
        Ok(ErasedRecords { records: logged.records, seq: logged.seq, is_removed })
    }
}

pub(super) fn check_reason(reason: &str) -> Result<()> {
    match reason.trim().len() {
        0 => Err(Error::invalid(
            "an erasure needs a reason, for example the number of the request; it stays in the log for ever",
        )),
        found if found > ERASURE_REASON_BYTES_MAX => {
            let (found, max) = (found as u64, ERASURE_REASON_BYTES_MAX as u64);
            Err(Error::too_large("the length of a reason in bytes", found, max))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
