//! Reads the leaves of a collection by sequence number, from the pending records or from the ledger.

use super::OpenCollection;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::ledger::{BorrowedLeaf, LedgerReader, StoredLeaf};

impl OpenCollection {
    /// Returns the leaf at `seq`, from memory or from the ledger.
    #[inline]
    pub fn read(&self, seq: u64) -> Result<StoredLeaf> {
        if seeded_bug!("ledger_before_memory") {
            let leaf = self.ledger.read(seq)?.or_else(|| self.pending.get(seq));
            return leaf.ok_or_else(|| self.leaf_not_found_error(seq));
        }
        // A block is removed from memory only after the ledger returns it, so this order always finds the leaf.
        match self.read_pending(seq) {
            Some(leaf) => leaf.into_charged(),
            None => self.ledger.read(seq)?.ok_or_else(|| self.leaf_not_found_error(seq)),
        }
    }

    /// Returns the leaf at `seq` if it is pending. If it is erased, it has no document.
    #[inline]
    fn read_pending(&self, seq: u64) -> Option<StoredLeaf> {
        // Most reads end here.
        if self.pending.is_in_ledger(seq) {
            return None;
        }
        // Check this before the lookup. When the document is in no file any more, the leaf is not pending either.
        let is_document_hidden = self.ledger.is_document_hidden(seq);
        let leaf = self.pending.get(seq)?;
        Some(if is_document_hidden { leaf.into_erased() } else { leaf })
    }

    /// Returns the leaf at `seq`. If it comes from the ledger, its body is not read.
    pub fn read_leaf_without_body(&self, seq: u64) -> Result<StoredLeaf> {
        self.try_read_leaf_without_body(seq)?.ok_or_else(|| self.leaf_not_found_error(seq))
    }

    /// Like [`OpenCollection::read_leaf_without_body`], but returns `None` for the header of a block that is not in the ledger yet.
    pub fn try_read_leaf_without_body(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        self.pending
            .get(seq)
            .map_or_else(|| self.ledger.read_leaf_without_body(seq), |leaf| Ok(Some(leaf)))
    }

    /// Returns the leaf at any `seq` below the end. `reader` keeps its position between calls, which makes
    /// neighbouring reads cheap. Returns `None` for the header of a block that is not in the ledger yet.
    pub fn try_read_with(&self, reader: &mut LedgerReader, seq: u64) -> Result<Option<StoredLeaf>> {
        if let Some(leaf) = self.read_pending(seq) {
            return leaf.into_charged().map(Some);
        }
        match reader.read(seq)? {
            Some(leaf) => Ok(Some(leaf)),
            // The block was pending when the reader was created, and has moved to the ledger since.
            None => {
                *reader = self.ledger.reader();
                self.ledger.read(seq)
            }
        }
    }

    /// Passes the leaf at `seq` to `convert`. Like [`OpenCollection::read_leaf_with`], but borrows the strings of the leaf.
    pub fn with_borrowed_leaf<T>(
        &self,
        reader: &mut LedgerReader,
        seq: u64,
        convert: impl FnOnce(&BorrowedLeaf<'_>) -> Result<T>,
    ) -> Result<T> {
        if let Some(leaf) = self.read_pending(seq) {
            return convert(&leaf.into_charged()?.as_borrowed());
        }
        if !reader.seek(seq)? {
            // The block was pending when the reader was created, and has moved to the ledger since.
            *reader = self.ledger.reader();
            if !reader.seek(seq)? {
                return Err(self.leaf_not_found_error(seq));
            }
        }
        convert(&reader.borrowed_leaf(seq)?)
    }

    /// Returns the leaf at `seq`. Like [`OpenCollection::try_read_with`], but a missing leaf is an error.
    pub fn read_leaf_with(&self, reader: &mut LedgerReader, seq: u64) -> Result<StoredLeaf> {
        self.try_read_with(reader, seq)?.ok_or_else(|| self.leaf_not_found_error(seq))
    }

    fn leaf_not_found_error(&self, seq: u64) -> Error {
        Error::new(
            Code::Corrupt,
            format!("collection {}: leaf {seq} is in no block and not pending", self.id),
        )
    }
}
