//! What a write requires of its key: an insert needs a new key, and a put can name the revision that it follows.

use crate::error::{Code, Error, Result};
use crate::lsm::TableHit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::transaction::duplicates::duplicate_key_error;
use crate::transaction::write_preparation::WriteItem;

/// What a write requires of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPrecondition {
    /// `insert`: the key must not exist.
    MustNotExist,
    /// `put`: append the next revision. With a number, only if that is the newest revision; 0 means that the key must
    /// not exist.
    Revision(Option<u64>),
}

impl KeyPrecondition {
    /// Rejects a put into a collection without revisions.
    pub(super) fn check_settings(self, view: &CollectionView) -> Result<()> {
        match self {
            KeyPrecondition::Revision(_) if !view.descriptor.settings.revisions => {
                Err(no_revisions_error(&view.descriptor.name))
            }
            _ => Ok(()),
        }
    }

    /// Rejects `item` if its key does not meet the requirement. `newest_revision` is the newest one of the key, or 0.
    /// `stored` is the newest committed record of the key. The caller holds the lock of the key.
    pub(super) fn check(
        self,
        collection: &OpenCollection,
        item: &WriteItem,
        newest_revision: u64,
        stored: Option<&TableHit>,
    ) -> Result<()> {
        match (self, stored) {
            (KeyPrecondition::MustNotExist, Some(hit)) => {
                Err(duplicate_key_error(collection, hit, item)?)
            }
            (KeyPrecondition::Revision(Some(expected)), _) if expected != newest_revision => {
                Err(wrong_revision_error(&item.key, newest_revision, expected))
            }
            _ => Ok(()),
        }
    }
}

/// `unsupported`: the collection does not keep revisions.
pub(super) fn no_revisions_error(name: &str) -> Error {
    let detail = format!(
        "collection {name:?} keeps one revision of each key; configure revisions=true to put"
    );
    Error::new(Code::Unsupported, detail)
}

/// `precondition_failed`: the newest revision is not the expected one.
fn wrong_revision_error(key: &str, actual: u64, expected: u64) -> Error {
    let detail = format!("key {key:?} is at revision {actual}, expected {expected}");
    Error::new(Code::PreconditionFailed, detail)
}
