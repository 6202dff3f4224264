//! Documents of a repeated import whose records were erased. They are left out, so that a source that still has them neither
//! stops the import nor brings them back.

use blockdb::{Code, Collection, LogBound, Record, Result};

use super::parse::ImportItem;
use super::rejected::RejectionReporter;
use super::store::PendingWrite;

/// Number of documents that notes name.
const NAMED_DOCUMENTS_MAX: u64 = 5;

/// Recognises the documents of erased records, and reports them.
pub struct ErasedRecordFilter {
    collection: Collection,
    skipped_count: u64,
}

impl ErasedRecordFilter {
    /// Returns `None` if nothing was erased from the collection so far.
    pub fn for_collection(collection: &Collection) -> Result<Option<ErasedRecordFilter>> {
        let erasures = collection.erasures(LogBound::Open, LogBound::Open)?;
        Ok((!erasures.is_empty())
            .then(|| ErasedRecordFilter { collection: collection.clone(), skipped_count: 0 }))
    }

    /// Whether a write fails because the newest record of its key was erased. `get_many` returns nothing for such a key, so
    /// this needs a call for each key.
    pub fn is_write_blocked_by_erasure(
        &self,
        (item, previous_revision): &PendingWrite,
    ) -> Result<bool> {
        let Some(key) = item.valid_key() else { return Ok(false) };
        match previous_revision {
            None => is_erased(self.collection.get(key)),
            // An export can continue an erased key with a revision that the collection does not have.
            Some(_) if item.is_from_full_export() && is_erased(self.collection.get(key))? => {
                match self.collection.get_revision(key, item.revision) {
                    Ok(stored) => Ok(stored.is_some()),
                    failed => is_erased(failed),
                }
            }
            Some(_) => Ok(false),
        }
    }

    /// Whether the item is a revision in an export, and this revision was erased.
    pub fn is_revision_erased(&self, item: &ImportItem) -> Result<bool> {
        let Some(key) = item.valid_key().filter(|_| item.is_from_full_export()) else {
            return Ok(false);
        };
        is_erased(self.collection.get_revision(key, item.revision))
    }

    /// Reports an item that is left out.
    pub fn note_skipped(&mut self, item: &ImportItem, reporter: &mut RejectionReporter) {
        self.skipped_count += 1;
        if self.skipped_count > NAMED_DOCUMENTS_MAX {
            return reporter.note("more documents belong to erased records, and are left out");
        }
        reporter.note(&format!(
            "{}: key {:?} belongs to an erased record, so the document is left out and counts as unchanged",
            item.line,
            item.key.as_deref().unwrap_or_default()
        ));
    }
}

fn is_erased(found: Result<Option<Record>>) -> Result<bool> {
    match found {
        Err(error) if error.code() == Code::Erased => Ok(true),
        found => found.map(|_| false),
    }
}
