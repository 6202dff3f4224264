//! Encodes responses: one status byte, then CBOR items, or a JSON object for an error. `node/src/reader.ts` decodes
//! them.

use blockdb::{Document, Error, Event, Record, Tally};
use minicbor::Encoder;
use serde::Serialize;

use crate::operations::Resource;
use crate::records::Records;
use crate::texts::COPIED_BYTES_MAX;

const VEC_WRITES: &str = "writing to a vector cannot fail";

/// The response to a request.
pub enum Answer {
    /// Encoded items, or an encoded error.
    Bytes(Vec<u8>),
    /// A native object for which JavaScript gets a handle.
    Resource(Resource),
}

/// Initial capacity, enough for a typical record.
const USUAL_BYTES: usize = 1024;

/// Values of the status byte.
const DONE: u8 = 0;
const FAILED: u8 = 1;
/// Like `DONE`, but the items are followed by the texts of the records (`texts.rs`). The last four bytes are their offset.
const DONE_WITH_TEXTS: u8 = 2;
/// Warnings follow as JSON, after their length in four bytes. The response itself comes after them.
const WARNED: u8 = 3;

/// A response that is being written.
pub struct Items {
    bytes: Vec<u8>,
    records: Records,
}

impl Items {
    pub fn new() -> Self {
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.push(DONE);
        Items { bytes, records: Records::begin() }
    }

    fn encoder(&mut self) -> Encoder<&mut Vec<u8>> {
        Encoder::new(&mut self.bytes)
    }

    /// Number of bytes written so far.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.records.texts.len()
    }

    pub fn text(mut self, text: &str) -> Self {
        self.encoder().str(text).expect(VEC_WRITES);
        self
    }

    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self.encoder().bytes(bytes).expect(VEC_WRITES);
        self
    }

    pub fn number(mut self, number: u64) -> Self {
        self.encoder().u64(number).expect(VEC_WRITES);
        self
    }

    /// Writes a value, or `null`.
    pub fn optional(mut self, value: Option<impl minicbor::Encode<()>>) -> Self {
        self.encoder().encode(value).expect(VEC_WRITES);
        self
    }

    pub fn flag(mut self, flag: bool) -> Self {
        self.encoder().bool(flag).expect(VEC_WRITES);
        self
    }

    /// Writes other data as JSON in a text. This is simpler than CBOR, the calls are rare, and the field names are
    /// the same as in the engine's API.
    pub fn info(self, info: &impl Serialize) -> Self {
        let text = serde_json::to_string(info).expect("names and numbers can always be written");
        self.text(&text)
    }

    /// Writes documents one after the other. Unlike those of records, they are written as they are.
    pub fn documents(mut self, documents: &[Document]) -> Self {
        documents.iter().for_each(|document| self.bytes.extend_from_slice(document.as_bytes()));
        self
    }

    /// Writes the fields of a record in a fixed order, with the document last. Writes `null` for `None`.
    pub fn record(&mut self, record: Option<&Record>) {
        let Some(record) = record else { return self.absent() };
        self.encoder().str(&record.collection).expect(VEC_WRITES);
        // Programs often keep only the keys, so a key must not keep other texts in memory.
        if record.key.len() <= COPIED_BYTES_MAX {
            self.records.texts.add(record.key.as_bytes(), &mut self.bytes);
        } else {
            self.encoder().str(&record.key).expect(VEC_WRITES);
        }
        let mut encoder = self.encoder();
        let written = encoder
            .u64(record.seq)
            .and_then(|out| out.u64(record.revision)?.i64(record.timestamp.micros()))
            .and_then(|out| {
                out.encode(record.schema)?.encode(&record.transaction)?.encode(&record.actor)
            });
        written.expect(VEC_WRITES);
        self.records.document(record.document.as_bytes(), &mut self.bytes);
    }

    /// Writes an event: its cursor, then its record.
    pub fn event(&mut self, event: &Event) {
        self.encoder().str(&event.cursor).expect(VEC_WRITES);
        self.record(Some(&event.record));
    }

    fn absent(&mut self) {
        self.encoder().null().expect(VEC_WRITES);
    }
}

impl Answer {
    /// Puts the collected `warnings` in front of an encoded response.
    pub fn warning_of(self, tally: &Tally) -> Self {
        match (self, tally.take()) {
            (Answer::Bytes(bytes), entries) if !entries.is_empty() => {
                let text = serde_json::json!(entries).to_string();
                let length = (text.len() as u32).to_be_bytes();
                Answer::Bytes([&[WARNED][..], &length, text.as_bytes(), &bytes].concat())
            }
            (answer, _) => answer,
        }
    }
}

impl From<Items> for Answer {
    fn from(Items { mut bytes, records }: Items) -> Self {
        let texts_at = (bytes.len() as u32).to_be_bytes();
        let texts_bytes = records.texts.len();
        bytes.reserve(texts_bytes + texts_at.len());
        records.end(&mut bytes);
        if texts_bytes > 0 {
            bytes[0] = DONE_WITH_TEXTS;
            bytes.extend_from_slice(&texts_at);
        }
        Answer::Bytes(bytes)
    }
}

impl From<()> for Answer {
    fn from((): ()) -> Self {
        Items::new().into()
    }
}

impl From<Option<Record>> for Answer {
    fn from(record: Option<Record>) -> Self {
        let mut items = Items::new();
        items.record(record.as_ref());
        items.into()
    }
}

impl From<Record> for Answer {
    fn from(record: Record) -> Self {
        Some(record).into()
    }
}

/// Writes records to the end of the response, with `null` for missing ones.
impl FromIterator<Option<Record>> for Answer {
    fn from_iter<I: IntoIterator<Item = Option<Record>>>(records: I) -> Self {
        let mut items = Items::new();
        records.into_iter().for_each(|record| items.record(record.as_ref()));
        items.into()
    }
}

impl From<Error> for Answer {
    fn from(error: Error) -> Self {
        let stop = error
            .bulk_stop()
            .map(|stop| serde_json::json!({ "item": stop.item, "remark": stop.to_string() }));
        let told = serde_json::json!({
            "code": error.code(),
            "reason": error.reason(),
            "stop": stop,
            "detail": error.detail(),
            "message": error.to_string(),
            "retryable": error.retryable(),
            "errors": error.errors(),
        });
        let mut bytes = vec![FAILED];
        bytes.extend_from_slice(told.to_string().as_bytes());
        Answer::Bytes(bytes)
    }
}
