//! Sources of a record's values for filters and sorts: an encoded document, from which only the needed fields are
//! decoded, or an index entry.

use std::borrow::Cow;

use super::{FieldPath, IndexFields, PathValues, Target};
use crate::document::{Document, DocumentRef, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::text::hex;

/// The available values of one record.
pub trait RecordSource {
    /// The record's key.
    fn key(&self) -> Result<&str>;
    /// The record's sequence number.
    fn seq(&self) -> u64;
    /// The record's commit time, microseconds since the epoch.
    fn time_us(&self) -> Result<i64>;
    /// The principal that wrote the record, or null.
    fn actor(&self) -> Result<Value>;
    /// The record's revision.
    fn revision(&self) -> Result<Value>;
    /// The id of the transaction that wrote the record, or null.
    fn transaction(&self) -> Result<Value>;
    /// The values at a path.
    fn field(&self, path: &FieldPath) -> Result<PathValues<'_>>;
    /// The whole document, for a search in all of its texts.
    fn document(&self) -> Result<DocumentRef<'_>> {
        Err(Error::new(Code::Internal, "a filter needs the whole document, which was not read"))
    }
    /// Whether sequence number and commit time are known. They are not if a transaction reads its own writes.
    fn is_committed(&self) -> bool {
        true
    }
    /// The values of a field, or of metadata such as `$key`. Missing ones are null.
    fn values(&self, target: &Target) -> Result<PathValues<'_>> {
        Ok(PathValues::One(Cow::Owned(match target {
            Target::Key => self.key()?.into(),
            Target::Seq | Target::Time if !self.is_committed() => Value::Null,
            Target::Seq => u64_to_int_value(self.seq()),
            Target::Time => time_value(self.time_us()?),
            Target::Actor => self.actor()?,
            Target::Revision => self.revision()?,
            Target::Transaction => self.transaction()?,
            Target::Field(path) => return self.field(path),
        })))
    }
}

/// The sequence number as a value for comparisons.
pub(crate) fn u64_to_int_value(seq: u64) -> Value {
    Value::Int(i64::try_from(seq).unwrap_or(i64::MAX))
}

/// The commit time as a value for comparisons.
pub(super) fn time_value(time_us: i64) -> Value {
    Value::Timestamp(Timestamp::from_micros(time_us))
}

/// How a record was written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Provenance<'a> {
    /// The revision of the key, from 1.
    pub revision: u64,
    /// The authenticated principal.
    pub actor: Option<&'a str>,
    /// The transaction, unless the record was written on its own.
    pub transaction: Option<TransactionId<'a>>,
}

/// The id of a transaction. It is formatted only if a query needs it.
#[derive(Clone, Copy, Debug)]
pub enum TransactionId<'a> {
    /// As a leaf stores it.
    Bytes(&'a [u8]),
    /// As users see it.
    Text(&'a str),
}

/// Formats a transaction's id as a UUID, or as hexadecimal digits if it does not have 16 bytes.
pub(crate) fn format_transaction_id(bytes: &[u8]) -> String {
    match uuid::Uuid::from_slice(bytes) {
        Ok(id) => id.to_string(),
        Err(_) => hex(bytes),
    }
}

/// A record with an encoded document. A scan decodes only the fields that the query needs.
#[derive(Clone, Copy, Debug)]
pub struct EncodedRecord<'a> {
    /// The record's key.
    pub key: &'a str,
    /// The record's sequence number.
    pub seq: u64,
    /// The record's commit time, microseconds since the epoch.
    pub time_us: i64,
    /// The record's revision, actor and transaction.
    pub provenance: Provenance<'a>,
    /// The document.
    pub document: &'a Document,
}

impl RecordSource for EncodedRecord<'_> {
    fn key(&self) -> Result<&str> {
        Ok(self.key)
    }

    fn seq(&self) -> u64 {
        self.seq
    }

    fn time_us(&self) -> Result<i64> {
        Ok(self.time_us)
    }

    fn actor(&self) -> Result<Value> {
        Ok(self.provenance.actor.into())
    }

    fn revision(&self) -> Result<Value> {
        Ok(u64_to_int_value(self.provenance.revision))
    }

    fn transaction(&self) -> Result<Value> {
        Ok(match self.provenance.transaction {
            Some(TransactionId::Bytes(bytes)) => Value::String(format_transaction_id(bytes)),
            Some(TransactionId::Text(text)) => text.into(),
            None => Value::Null,
        })
    }

    fn field(&self, path: &FieldPath) -> Result<PathValues<'_>> {
        PathValues::in_document(self.document.borrowed(), path)
    }

    fn document(&self) -> Result<DocumentRef<'_>> {
        Ok(self.document.borrowed())
    }

    fn is_committed(&self) -> bool {
        // A log begins with its genesis, so no committed record has the number 0.
        self.seq != 0
    }
}

/// An entry of an index without arrays. With it, a covered filter can be evaluated without the
/// record.
///
/// A missing field appears as null, and a float without a fraction as an integer. Filters treat
/// them as equal, but documents do not. Never create results from these values.
#[derive(Clone, Debug)]
pub struct IndexEntry<'a> {
    fields: &'a IndexFields,
    values: Vec<Value>,
    seq: u64,
}

impl<'a> IndexEntry<'a> {
    /// Decodes an entry. Returns `None` if the bytes are not a key of the index or contain an
    /// array.
    pub fn decode(fields: &'a IndexFields, key: &[u8], seq: u64) -> Option<Self> {
        Some(IndexEntry { fields, values: fields.decode(key)?, seq })
    }
}

impl RecordSource for IndexEntry<'_> {
    fn key(&self) -> Result<&str> {
        Err(missing_value_error("$key"))
    }

    fn seq(&self) -> u64 {
        self.seq
    }

    fn time_us(&self) -> Result<i64> {
        Err(missing_value_error("$time"))
    }

    fn actor(&self) -> Result<Value> {
        let field_index = self
            .fields
            .actor_field_index()
            .ok_or_else(|| missing_value_error(Target::Actor.as_str()))?;
        Ok(self.values.get(field_index).cloned().unwrap_or_default())
    }

    fn revision(&self) -> Result<Value> {
        Err(missing_value_error("$revision"))
    }

    fn transaction(&self) -> Result<Value> {
        Err(missing_value_error("$transaction"))
    }

    fn field(&self, path: &FieldPath) -> Result<PathValues<'_>> {
        let field_index =
            self.fields.position(path).ok_or_else(|| missing_value_error(path.as_str()))?;
        Ok(PathValues::One(Cow::Borrowed(self.values.get(field_index).unwrap_or(&Value::Null))))
    }
}

/// Cannot occur: a plan is covered only if the entry contains all values that its filter needs.
fn missing_value_error(name: &str) -> Error {
    Error::new(Code::Internal, format!("an index entry does not contain {name}"))
}
