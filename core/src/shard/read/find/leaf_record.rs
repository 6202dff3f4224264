//! A record as filters, sorts and groups read it: in the memory of its frames, without a copy.

use std::cell::OnceCell;

use crate::collection::added_defaults::{AddedDefault, filled_document};
use crate::document::{Document, DocumentRef, Value};
use crate::error::{Code, Error, Result};
use crate::ledger::{BorrowedBody, BorrowedLeaf};
use crate::query::decoding::charge_decoding;
use crate::query::source::{format_transaction_id, u64_to_int_value};
use crate::query::{FieldPath, PathValues, RecordSource};

/// The values of a leaf that is a record.
pub(super) struct LeafRecord<'a> {
    leaf: &'a BorrowedLeaf<'a>,
    /// The defaults that older records have.
    defaults: &'a [AddedDefault],
    /// The document with these defaults, once a query has needed one of them. `None` if it lacks none.
    filled: OnceCell<Option<Document>>,
}

/// Calls `read` with the values of a record.
#[inline]
pub(super) fn read_record<T>(
    leaf: &BorrowedLeaf<'_>,
    defaults: &[AddedDefault],
    read: impl FnOnce(&LeafRecord<'_>) -> Result<T>,
) -> Result<T> {
    let _memory = match leaf.body {
        BorrowedBody::Live { body, .. } => Some(charge_decoding(body)?),
        _ => None,
    };
    read(&LeafRecord { leaf, defaults, filled: OnceCell::new() })
}

impl LeafRecord<'_> {
    #[inline]
    fn stored_document(&self) -> Result<DocumentRef<'_>> {
        let BorrowedBody::Live { body, .. } = self.leaf.body else {
            return Err(Error::new(Code::Internal, "a query needs a document that was not read"));
        };
        Ok(DocumentRef::from_trusted(body))
    }
}

/// The length of the document, or 0 if it was not read.
#[inline]
pub(super) fn document_bytes(leaf: &BorrowedLeaf<'_>) -> usize {
    if let BorrowedBody::Live { body, .. } = leaf.body { body.len() } else { 0 }
}

/// The key of the record at `seq` as text.
#[inline]
pub(super) fn key_text(key: Option<&[u8]>, seq: u64) -> Result<&str> {
    std::str::from_utf8(key.unwrap_or_default())
        .map_err(|_| Error::new(Code::Corrupt, format!("the key at seq {seq} is not UTF-8")))
}

impl RecordSource for LeafRecord<'_> {
    fn key(&self) -> Result<&str> {
        key_text(self.leaf.key, self.leaf.seq)
    }

    fn seq(&self) -> u64 {
        self.leaf.seq
    }

    fn time_us(&self) -> Result<i64> {
        Ok(self.leaf.time_us)
    }

    fn actor(&self) -> Result<Value> {
        Ok(self.leaf.actor.into())
    }

    fn revision(&self) -> Result<Value> {
        Ok(u64_to_int_value(self.leaf.revision.unwrap_or(1)))
    }

    fn transaction(&self) -> Result<Value> {
        Ok(self.leaf.txn.map(format_transaction_id).into())
    }

    fn field(&self, path: &FieldPath) -> Result<PathValues<'_>> {
        let is_affected =
            |it: &AddedDefault| path.can_lead_to_top_level_field(it.top_level_name().as_bytes());
        match self.defaults.iter().any(is_affected) {
            true => PathValues::in_document(self.document()?, path),
            false => PathValues::in_document(self.stored_document()?, path),
        }
    }

    fn document(&self) -> Result<DocumentRef<'_>> {
        let stored = self.stored_document()?;
        let filled = match self.filled.get() {
            Some(filled) => filled,
            None => {
                let filled = filled_document(self.defaults, self.leaf.seq, stored)?;
                self.filled.get_or_init(|| filled)
            }
        };
        Ok(filled.as_ref().map_or(stored, Document::borrowed))
    }
}
