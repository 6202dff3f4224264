//! Records, and documents to insert.

use blockdb::{Document, Event, KeyedDocument, Record};

use crate::error::Result;

/// A record. Its document is JSON text.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeRecord {
    /// The collection's name.
    pub collection: String,
    /// The key.
    pub key: String,
    /// Sequence number in the collection's log. It is 0 for uncommitted writes of a transaction.
    pub seq: i64,
    /// Revision of the key, from 1.
    pub revision: i64,
    /// Commit time in microseconds since the Unix epoch.
    pub timestamp_us: i64,
    /// Version of the schema with which the document was checked.
    pub schema: Option<i64>,
    /// Id of the transaction that wrote the record.
    pub transaction: Option<String>,
    /// Authenticated user who wrote the record.
    pub actor: Option<String>,
    /// The document as JSON. Binary values and times are `{"$binary": …}` and `{"$timestamp": …}`.
    pub document: String,
    /// Position after this record, if it is an item of a feed.
    pub cursor: Option<String>,
}

impl From<Record> for NativeRecord {
    fn from(record: Record) -> Self {
        NativeRecord {
            document: record.document.to_json(),
            collection: record.collection,
            key: record.key,
            seq: record.seq as i64,
            revision: record.revision as i64,
            timestamp_us: record.timestamp.micros(),
            schema: record.schema.map(|version| version as i64),
            transaction: record.transaction,
            actor: record.actor,
            cursor: None,
        }
    }
}

impl NativeRecord {
    /// The record of an event, with its cursor. `None` for a removal, which only commits have.
    pub fn from_event(mut event: Event) -> Option<Self> {
        let cursor = Some(std::mem::take(&mut event.cursor));
        Some(NativeRecord { cursor, ..event.into_record()?.into() })
    }
}

/// A document to insert. The key can be omitted if the document contains it.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeItem {
    /// The key.
    pub key: Option<String>,
    /// The document as JSON.
    pub document: String,
}

impl NativeItem {
    /// Converts the item to the engine's type.
    pub fn parse(self) -> Result<KeyedDocument> {
        Ok(KeyedDocument { key: self.key, document: Document::from_json(&self.document)? })
    }

    /// Like [`NativeItem::parse`], for one of many items. The error for an invalid document contains its index.
    pub fn parse_at_index(self, index: usize) -> Result<KeyedDocument> {
        let document = Document::from_json(&self.document)
            .map_err(|error| error.note(format!("in item {index}")))?;
        Ok(KeyedDocument { key: self.key, document })
    }
}
