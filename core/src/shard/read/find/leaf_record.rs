//! A record as filters, sorts and groups read it: in the memory of its frames, without a copy.

use crate::document::{DocumentRef, Value};
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{BorrowedBody, BorrowedLeaf};
use crate::query::source::{format_transaction_id, u64_to_int_value};
use crate::query::{FieldPath, PathValues, RecordSource};

/// The values of a leaf that is a record.
pub(super) struct LeafRecord<'a>(&'a BorrowedLeaf<'a>);

/// Calls `read` with the values of a record. Large documents take turns, so `read` must not wait for memory.
#[inline]
pub(super) fn read_record<T>(
    leaf: &BorrowedLeaf<'_>,
    read: impl FnOnce(&LeafRecord<'_>) -> Result<T>,
) -> Result<T> {
    let _turn = supervision::admit_decoding(document_bytes(leaf))?;
    read(&LeafRecord(leaf))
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
        key_text(self.0.key, self.0.seq)
    }

    fn seq(&self) -> u64 {
        self.0.seq
    }

    fn time_us(&self) -> Result<i64> {
        Ok(self.0.time_us)
    }

    fn actor(&self) -> Result<Value> {
        Ok(self.0.actor.into())
    }

    fn revision(&self) -> Result<Value> {
        Ok(u64_to_int_value(self.0.revision.unwrap_or(1)))
    }

    fn transaction(&self) -> Result<Value> {
        Ok(self.0.txn.map(format_transaction_id).into())
    }

    fn field(&self, path: &FieldPath) -> Result<PathValues<'_>> {
        PathValues::in_document(self.document()?, path)
    }

    #[inline]
    fn document(&self) -> Result<DocumentRef<'_>> {
        let BorrowedBody::Live { body, .. } = self.0.body else {
            return Err(Error::new(Code::Internal, "a query needs a document that was not read"));
        };
        Ok(DocumentRef::from_trusted(body))
    }
}
