//! Documents of a repeated import whose records were erased. They are left out, so that a source that still has them neither
//! stops the import nor brings them back.

use blockdb::{Code, Collection, LogBound, Record, Result};

use super::parse::Item;
use super::rejected::Rejected;
use super::store::Write;

/// Number of documents that notes name.
const DOCUMENTS_NAMED: u64 = 5;

/// Recognises the documents of erased records, and reports them.
pub struct Erased {
    collection: Collection,
    noted: u64,
}

impl Erased {
    /// Returns `None` if nothing was erased from the collection so far.
    pub fn of(collection: &Collection) -> Result<Option<Erased>> {
        let erasures = collection.erasures(LogBound::Open, LogBound::Open)?;
        Ok((!erasures.is_empty()).then(|| Erased { collection: collection.clone(), noted: 0 }))
    }

    /// Whether a write fails because the newest record of its key was erased. `get_many` returns nothing for such a key, so
    /// this needs a call for each key.
    pub fn prevents(&self, (item, before): &Write) -> Result<bool> {
        let Some(key) = item.valid_key() else { return Ok(false) };
        match before {
            None => is_erased(self.collection.get(key)),
            // An export can continue an erased key with a revision that the collection does not have.
            Some(_) if item.is_whole() && is_erased(self.collection.get(key))? => {
                match self.collection.get_revision(key, item.revision) {
                    Ok(stored) => Ok(stored.is_some()),
                    failed => is_erased(failed),
                }
            }
            Some(_) => Ok(false),
        }
    }

    /// Whether the item is a revision in an export, and this revision was erased.
    pub fn has_revision(&self, item: &Item) -> Result<bool> {
        let Some(key) = item.valid_key().filter(|_| item.is_whole()) else { return Ok(false) };
        is_erased(self.collection.get_revision(key, item.revision))
    }

    /// Reports an item that is left out.
    pub fn note(&mut self, item: &Item, rejected: &mut Rejected) {
        self.noted += 1;
        if self.noted > DOCUMENTS_NAMED {
            return rejected.note("more documents belong to erased records, and are left out");
        }
        rejected.note(&format!(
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
