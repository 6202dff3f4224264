//! The record type that all interfaces return, and its borrowed form.

use std::borrow::Cow;

use bytes::Bytes;
use serde::ser::{Serialize, SerializeMap, SerializeStruct, Serializer};

use crate::api::find::Page;
use crate::api::position::LogBound;
use crate::document::{Document, DocumentRef, Timestamp};
use crate::error::{Code, Error, Result};
use crate::ledger::{BorrowedBody, BorrowedLeaf, LedgerBodySlot, StoredLeaf};
use crate::proof::{Leaf, LeafKind};
use crate::query::decoding::charge_decoding;
pub(crate) use crate::query::source::format_transaction_id;
use crate::query::{EncodedRecord, Projection, Provenance, TransactionId};
use crate::transaction::FIRST_PROVISIONAL_SEQ;

/// A committed document with its key and its position in the collection's log. With serde, it has the form of
/// [`Record::to_json`].
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The collection's name.
    pub collection: String,
    /// The key.
    pub key: String,
    /// Position in the collection's log. It identifies and orders records, but it is not a count. It is 0 for
    /// an uncommitted record that its own transaction reads.
    pub seq: u64,
    /// Revision of the key, from 1.
    pub revision: u64,
    /// Commit time, from the clock of the node that committed the record.
    pub timestamp: Timestamp,
    /// The schema version that the document was checked against.
    pub schema: Option<u64>,
    /// The id of the transaction that wrote it.
    pub transaction: Option<String>,
    /// The authenticated user who wrote it.
    pub actor: Option<String>,
    /// The document.
    pub document: Document,
}

impl Record {
    /// Converts a leaf to a record; returns `None` for leaves that are not records.
    pub(crate) fn from_leaf(collection: &str, mut leaf: StoredLeaf) -> Result<Option<Record>> {
        if leaf.kind != LeafKind::Record {
            return Ok(None);
        }
        // The record takes over the reference to the document, and leaves a placeholder.
        let body = match std::mem::replace(&mut leaf.body_slot, LedgerBodySlot::Skipped) {
            LedgerBodySlot::Live { body, .. } => Some(body),
            _ => None,
        };
        Record::with_body(collection, &leaf.as_borrowed(), body).map(Some)
    }

    /// The record of a leaf that a proof has shown.
    #[doc(hidden)]
    pub fn from_proven_leaf(
        collection: &str,
        key: String,
        leaf: &Leaf,
        document: Document,
    ) -> Record {
        Record {
            collection: collection.to_owned(),
            key,
            seq: leaf.seq,
            revision: leaf.revision.unwrap_or(1),
            timestamp: Timestamp::from_micros(leaf.time_us),
            schema: leaf.schema.filter(|version| *version > 0),
            transaction: leaf.txn.as_deref().map(format_transaction_id),
            actor: leaf.actor.clone(),
            document,
        }
    }

    /// [`Record::from_leaf`] for the leaf that a lookup of `key` has found. Its key need not be checked as a text then.
    #[inline]
    pub(crate) fn from_lookup(
        collection: &str,
        key: &str,
        leaf: StoredLeaf,
    ) -> Result<Option<Record>> {
        let is_record =
            leaf.kind == LeafKind::Record && leaf.key.as_deref() == Some(key.as_bytes());
        match leaf.body_slot {
            LedgerBodySlot::Live { body, .. } if is_record => Ok(Some(Record {
                collection: collection.to_owned(),
                key: key.to_owned(),
                seq: leaf.seq,
                revision: leaf.revision.unwrap_or(1),
                timestamp: Timestamp::from_micros(leaf.time_us),
                schema: leaf.schema_version.filter(|version| *version > 0),
                transaction: leaf.txn.as_deref().map(format_transaction_id),
                actor: leaf.actor,
                // The bytes were validated when they were stored.
                document: Document::from_trusted(body),
            })),
            _ => Record::from_leaf(collection, leaf),
        }
    }

    /// Converts a leaf that must be a record, because a key refers to it.
    pub(crate) fn from_borrowed(collection: &str, leaf: &BorrowedLeaf<'_>) -> Result<Record> {
        let body = match leaf.body {
            BorrowedBody::Live { backing_bytes: buffer, body } => Some(buffer.slice_ref(body)),
            _ => None,
        };
        Record::with_body(collection, leaf, body)
    }

    fn with_body(collection: &str, leaf: &BorrowedLeaf<'_>, body: Option<Bytes>) -> Result<Record> {
        // An erasure can have removed the key too.
        let body = body.ok_or_else(|| erased_error(leaf.seq))?;
        let key = record_key(leaf)?;
        Ok(Record {
            collection: collection.to_owned(),
            key: key.to_owned(),
            seq: leaf.seq,
            revision: leaf.revision.unwrap_or(1),
            timestamp: Timestamp::from_micros(leaf.time_us),
            schema: leaf.schema_version.filter(|version| *version > 0),
            transaction: leaf.txn.map(format_transaction_id),
            actor: leaf.actor.map(str::to_owned),
            document: Document::from_trusted(body),
        })
    }

    /// [`Record::from_leaf`] for reads within a transaction. The transaction's own records have no sequence
    /// number or commit time yet, so both are set to 0.
    pub(crate) fn from_transaction_leaf(
        collection: &str,
        leaf: StoredLeaf,
    ) -> Result<Option<Record>> {
        let is_uncommitted = leaf.seq >= FIRST_PROVISIONAL_SEQ;
        let mut record = Record::from_leaf(collection, leaf)?;
        if let Some(record) = record.as_mut().filter(|_| is_uncommitted) {
            record.seq = 0;
            record.timestamp = Timestamp::from_micros(0);
        }
        Ok(record)
    }

    /// Reduces the document to the fields of `projection`.
    pub(crate) fn project(mut self, projection: &Projection) -> Result<Record> {
        if !projection.is_all() {
            let _memory = charge_decoding(self.document.as_bytes())?;
            let projected = projection.apply(&self.document.try_to_object()?);
            self.document = Document::from_value(&projected)?;
        }
        Ok(self)
    }

    /// The record in the form that filters, sorts and groups read.
    #[doc(hidden)]
    pub fn encoded(&self) -> EncodedRecord<'_> {
        let provenance = Provenance {
            revision: self.revision,
            actor: self.actor.as_deref(),
            transaction: self.transaction.as_deref().map(TransactionId::Text),
        };
        let seq = self.seq;
        let time_us = self.timestamp.micros();
        EncodedRecord { key: &self.key, seq, time_us, provenance, document: &self.document }
    }

    /// The cursor of this record. A feed of its collection that begins after this cursor continues with the next record.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let events = db.create_collection("events", Default::default())?;
    /// use blockdb::{LogBound, doc};
    /// let saved: String = events.insert(("e-1", doc! {}))?.cursor();
    /// events.insert(("e-2", doc! {}))?;
    /// let next = events.revisions(LogBound::parse(&saved)?, None)?.next().expect("e-2")?;
    /// assert_eq!(next.key, "e-2");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn cursor(&self) -> String {
        LogBound::from(self).to_string()
    }

    /// The record as one JSON object on one line.
    pub fn to_json(&self) -> String {
        let document_bytes = self.document.len_bytes();
        let mut out = Vec::with_capacity(256 + document_bytes + document_bytes / 2);
        write_field(&mut out, r#"{"collection":"#, &self.collection);
        write_field(&mut out, r#","key":"#, &self.key);
        if self.seq > 0 {
            write_field(&mut out, r#","seq":"#, &self.seq);
        }
        write_field(&mut out, r#","revision":"#, &self.revision);
        if self.seq > 0 {
            write_field(&mut out, r#","timestamp":"#, &format_args!("{}", self.timestamp));
        }
        if let Some(schema) = &self.schema {
            write_field(&mut out, r#","schema":"#, schema);
        }
        if let Some(transaction) = &self.transaction {
            write_field(&mut out, r#","transaction":"#, transaction);
        }
        if let Some(actor) = &self.actor {
            write_field(&mut out, r#","actor":"#, actor);
        }
        out.extend_from_slice(br#","document":"#);
        self.document.write_json(&mut out);
        out.push(b'}');
        String::from_utf8(out).expect("JSON is written as UTF-8")
    }
}

/// Takes the whole document, as in `put(key, record.into(), None)`.
impl From<Record> for Document {
    fn from(record: Record) -> Document {
        record.document
    }
}

// `Record::to_json` writes the same without decoding the document, because exports use it.
impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_committed = self.seq > 0;
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("collection", &self.collection)?;
        fields.serialize_entry("key", &self.key)?;
        if is_committed {
            fields.serialize_entry("seq", &self.seq)?;
        }
        fields.serialize_entry("revision", &self.revision)?;
        if is_committed {
            fields.serialize_entry("timestamp", &self.timestamp.to_string())?;
        }
        if let Some(schema) = &self.schema {
            fields.serialize_entry("schema", schema)?;
        }
        if let Some(transaction) = &self.transaction {
            fields.serialize_entry("transaction", transaction)?;
        }
        if let Some(actor) = &self.actor {
            fields.serialize_entry("actor", actor)?;
        }
        fields.serialize_entry("document", &self.document)?;
        fields.end()
    }
}

/// Has the fields `records` and `next_cursor`, as in the HTTP API.
impl Serialize for Page {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Page", 2)?;
        fields.serialize_field("records", &self.records)?;
        fields.serialize_field("next_cursor", &self.next_cursor)?;
        fields.end()
    }
}

/// A record in borrowed memory, as [`Scan::for_each`](crate::Scan::for_each) passes it to a function. The fields
/// are those of [`Record`].
#[derive(Clone, Debug, PartialEq)]
pub struct RecordRef<'a> {
    /// The collection's name.
    pub collection: &'a str,
    /// The key.
    pub key: &'a str,
    /// Position in the collection's log.
    pub seq: u64,
    /// Revision of the key, from 1.
    pub revision: u64,
    /// Commit time.
    pub timestamp: Timestamp,
    /// The schema version that the document was checked against.
    pub schema: Option<u64>,
    /// The id of the transaction that wrote it.
    pub transaction: Option<Cow<'a, str>>,
    /// The authenticated user who wrote it.
    pub actor: Option<&'a str>,
    /// The document.
    pub document: DocumentRef<'a>,
}

impl<'a> RecordRef<'a> {
    /// Converts a leaf that must be a record, because a key refers to it.
    #[inline(always)]
    pub(crate) fn from_leaf(collection: &'a str, leaf: &BorrowedLeaf<'a>) -> Result<RecordRef<'a>> {
        let BorrowedBody::Live { body, .. } = leaf.body else { return Err(erased_error(leaf.seq)) };
        let key = record_key(leaf)?;
        Ok(RecordRef {
            collection,
            key,
            seq: leaf.seq,
            revision: leaf.revision.unwrap_or(1),
            timestamp: Timestamp::from_micros(leaf.time_us),
            schema: leaf.schema_version.filter(|version| *version > 0),
            transaction: leaf.txn.map(|id| Cow::Owned(format_transaction_id(id))),
            actor: leaf.actor,
            document: DocumentRef::from_trusted(body),
        })
    }

    /// Copies the record.
    pub fn to_record(&self) -> Record {
        Record {
            collection: self.collection.to_owned(),
            key: self.key.to_owned(),
            seq: self.seq,
            revision: self.revision,
            timestamp: self.timestamp,
            schema: self.schema,
            transaction: self.transaction.as_deref().map(str::to_owned),
            actor: self.actor.map(str::to_owned),
            document: self.document.to_document(),
        }
    }
}

impl<'a> From<&'a Record> for RecordRef<'a> {
    fn from(record: &'a Record) -> RecordRef<'a> {
        RecordRef {
            collection: &record.collection,
            key: &record.key,
            seq: record.seq,
            revision: record.revision,
            timestamp: record.timestamp,
            schema: record.schema,
            transaction: record.transaction.as_deref().map(Cow::Borrowed),
            actor: record.actor.as_deref(),
            document: record.document.borrowed(),
        }
    }
}

/// Returns the key of a leaf that must be a record, because a key refers to it.
#[inline(always)]
fn record_key<'a>(leaf: &BorrowedLeaf<'a>) -> Result<&'a str> {
    let (LeafKind::Record, Some(key)) = (leaf.kind, leaf.key) else {
        let detail = format!("a key refers to seq {}, which is not a record", leaf.seq);
        return Err(Error::new(Code::Corrupt, detail));
    };
    std::str::from_utf8(key)
        .map_err(|_| Error::new(Code::Corrupt, format!("the key at seq {} is not UTF-8", leaf.seq)))
}

#[cold]
fn erased_error(seq: u64) -> Error {
    let detail = format!("the record at seq {seq} was erased; its leaf and proofs remain");
    Error::new(Code::Erased, detail)
}

/// Appends the name of a field with its punctuation, and then its value as JSON.
fn write_field(out: &mut Vec<u8>, name: &str, value: &impl Serialize) {
    out.extend_from_slice(name.as_bytes());
    serde_json::to_writer(out, value).expect("texts and numbers can always be written");
}
