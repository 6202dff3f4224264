//! Gives older records the defaults that the schema has gained since (`collection/added_defaults.rs`).
//!
//! Reads of a state have the defaults that the schema had in this state. Reads of the log, of single revisions and of proofs
//! have the stored documents.

use crate::collection::added_defaults::{AddedDefault, filled_document};
use crate::document::{Document, DocumentRef};
use crate::error::Result;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::shard::state::CollectionView;

impl CollectionView {
    /// The defaults that older records have in this state, oldest first.
    #[inline]
    pub fn added_defaults(&self) -> &[AddedDefault] {
        let Some(schema) = &self.descriptor.schema else { return &[] };
        let defaults = &schema.added_defaults[..];
        match (self.shows_all_revisions, self.is_historical) {
            (true, _) => &[],
            (false, true) => {
                &defaults[..defaults.partition_point(|it| it.since_seq < self.end_seq)]
            }
            (false, false) => defaults,
        }
    }

    /// The document of the record at `seq` with its defaults.
    pub fn document_with_defaults(&self, seq: u64, stored: Document) -> Result<Document> {
        Ok(filled_document(self.added_defaults(), seq, stored.borrowed())?.unwrap_or(stored))
    }

    /// Adds the defaults to the document of a leaf. The leaf then no longer matches its hash.
    #[inline]
    pub fn fill_defaults(&self, leaf: &mut StoredLeaf) -> Result<()> {
        if let LedgerBodySlot::Live { body, .. } = &mut leaf.body_slot
            && let Some(filled) =
                filled_document(self.added_defaults(), leaf.seq, DocumentRef::from_trusted(body))?
        {
            *body = filled.into_bytes();
        }
        Ok(())
    }

    /// The newest revision of `key`, with its defaults.
    pub fn get_with_defaults(&self, key: &[u8]) -> Result<Option<StoredLeaf>> {
        let mut leaf = self.get(key, None)?;
        leaf.as_mut().map_or(Ok(()), |leaf| self.fill_defaults(leaf))?;
        Ok(leaf)
    }
}
