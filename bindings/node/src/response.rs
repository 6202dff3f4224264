//! Encodes responses: one status byte, then CBOR items, or a JSON object for an error. `node/src/reader.ts` decodes
//! them.

use blockdb::{CommitInfo, Document, Error, Event, FeedItem, QueryWarnings, Record};
use minicbor::Encoder;
use serde::Serialize;

use crate::operations::NativeObject;
use crate::records::RecordEncoder;
use crate::text_segments::V8_COPIED_SUBSTRING_BYTES_MAX;

const INFALLIBLE_WRITE: &str = "writing to a vector cannot fail";

/// The response to a request.
pub enum NativeResponse {
    /// Encoded items, or an encoded error.
    Bytes(Vec<u8>),
    /// A native object for which JavaScript gets a handle.
    Resource(NativeObject),
}

/// Initial capacity, enough for a typical record.
const INITIAL_CAPACITY_BYTES: usize = 1024;

/// Values of the status byte.
const STATUS_OK: u8 = 0;
const STATUS_ERROR: u8 = 1;
/// Like `STATUS_OK`, but the items are followed by the texts of the records (`text_segments.rs`). The last four bytes are their offset.
const STATUS_OK_WITH_TEXTS: u8 = 2;
/// Warnings follow as JSON, after their length in four bytes. The response itself comes after them.
const STATUS_WARNINGS: u8 = 3;

/// A response that is being written.
pub struct ResponseWriter {
    bytes: Vec<u8>,
    record_encoder: RecordEncoder,
}

impl ResponseWriter {
    pub fn new() -> Self {
        let mut bytes = Vec::with_capacity(INITIAL_CAPACITY_BYTES);
        bytes.push(STATUS_OK);
        ResponseWriter { bytes, record_encoder: RecordEncoder::begin() }
    }

    fn encoder(&mut self) -> Encoder<&mut Vec<u8>> {
        Encoder::new(&mut self.bytes)
    }

    /// Number of bytes written so far.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.record_encoder.texts.len()
    }

    pub fn text(mut self, text: &str) -> Self {
        self.encoder().str(text).expect(INFALLIBLE_WRITE);
        self
    }

    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self.encoder().bytes(bytes).expect(INFALLIBLE_WRITE);
        self
    }

    pub fn number(mut self, number: u64) -> Self {
        self.encoder().u64(number).expect(INFALLIBLE_WRITE);
        self
    }

    /// Writes a value, or CBOR null.
    pub fn optional(mut self, value: Option<impl minicbor::Encode<()>>) -> Self {
        self.encoder().encode(value).expect(INFALLIBLE_WRITE);
        self
    }

    pub fn with_bool(mut self, flag: bool) -> Self {
        self.encoder().bool(flag).expect(INFALLIBLE_WRITE);
        self
    }

    /// Writes other data as JSON in a text. This is simpler than CBOR, the calls are rare, and the field names are
    /// the same as in the engine's API.
    pub fn json(self, value: &impl Serialize) -> Self {
        let text = serde_json::to_string(value).expect("names and numbers can always be written");
        self.text(&text)
    }

    /// Writes documents one after the other. Unlike those of records, they are written as they are.
    pub fn documents(mut self, documents: &[Document]) -> Self {
        documents.iter().for_each(|document| self.bytes.extend_from_slice(document.as_bytes()));
        self
    }

    /// Writes the fields of a record in a fixed order, with the document last. Writes CBOR null for `None`.
    pub fn write_record(&mut self, record: Option<&Record>) {
        let Some(record) = record else { return self.write_null() };
        self.encoder().str(&record.collection).expect(INFALLIBLE_WRITE);
        // Programs often keep only the keys, so a key must not keep other texts in memory.
        if record.key.len() <= V8_COPIED_SUBSTRING_BYTES_MAX {
            self.record_encoder.texts.add(record.key.as_bytes(), &mut self.bytes);
        } else {
            self.encoder().str(&record.key).expect(INFALLIBLE_WRITE);
        }
        let mut encoder = self.encoder();
        let write_result = encoder
            .u64(record.seq)
            .and_then(|out| out.u64(record.revision)?.i64(record.timestamp.micros()))
            .and_then(|out| {
                out.encode(record.schema)?.encode(&record.transaction)?.encode(&record.actor)
            });
        write_result.expect(INFALLIBLE_WRITE);
        self.record_encoder.write_document(record.document.as_bytes(), &mut self.bytes);
    }

    /// Writes an event: its cursor, then its record.
    pub fn write_event(&mut self, event: &Event) {
        self.encoder().str(&event.cursor).expect(INFALLIBLE_WRITE);
        self.encoder().bool(event.ends_commit).expect(INFALLIBLE_WRITE);
        match &event.item {
            FeedItem::Record(record) => {
                self.write_null();
                self.write_record(Some(record));
            }
            FeedItem::Removal(removal) => {
                self.encoder().str(&removal.to_json()).expect(INFALLIBLE_WRITE);
            }
        }
    }

    fn write_null(&mut self) {
        self.encoder().null().expect(INFALLIBLE_WRITE);
    }
}

impl NativeResponse {
    /// Puts the collected `warnings` in front of an encoded response.
    pub fn with_warnings(self, warnings: &QueryWarnings) -> Self {
        match (self, warnings.take()) {
            (NativeResponse::Bytes(bytes), collected_warnings)
                if !collected_warnings.is_empty() =>
            {
                let text = serde_json::json!(collected_warnings).to_string();
                let length = (text.len() as u32).to_be_bytes();
                NativeResponse::Bytes(
                    [&[STATUS_WARNINGS][..], &length, text.as_bytes(), &bytes].concat(),
                )
            }
            (response, _) => response,
        }
    }
}

impl From<ResponseWriter> for NativeResponse {
    fn from(ResponseWriter { mut bytes, record_encoder }: ResponseWriter) -> Self {
        let texts_offset = (bytes.len() as u32).to_be_bytes();
        let texts_bytes = record_encoder.texts.len();
        bytes.reserve(texts_bytes + texts_offset.len());
        record_encoder.finish(&mut bytes);
        if texts_bytes > 0 {
            bytes[0] = STATUS_OK_WITH_TEXTS;
            bytes.extend_from_slice(&texts_offset);
        }
        NativeResponse::Bytes(bytes)
    }
}

impl From<()> for NativeResponse {
    fn from((): ()) -> Self {
        ResponseWriter::new().into()
    }
}

impl From<Option<Record>> for NativeResponse {
    fn from(record: Option<Record>) -> Self {
        let mut writer = ResponseWriter::new();
        writer.write_record(record.as_ref());
        writer.into()
    }
}

impl From<Record> for NativeResponse {
    fn from(record: Record) -> Self {
        Some(record).into()
    }
}

/// Writes records to the end of the response, with CBOR null for missing ones.
impl FromIterator<Option<Record>> for NativeResponse {
    fn from_iter<I: IntoIterator<Item = Option<Record>>>(records: I) -> Self {
        let mut writer = ResponseWriter::new();
        records.into_iter().for_each(|record| writer.write_record(record.as_ref()));
        writer.into()
    }
}

impl From<Error> for NativeResponse {
    fn from(error: Error) -> Self {
        NativeResponse::error(&error, None)
    }
}

impl NativeResponse {
    /// Encodes an error. `commit` is the first commit under the name that the error reports as used.
    pub fn error(error: &Error, commit: Option<&CommitInfo>) -> Self {
        // The client learns how far a bulk insert had come when this error ended it.
        let stop = error
            .bulk_stop()
            .map(|stop| serde_json::json!({ "item": stop.item, "remark": stop.to_string() }));
        let unknown_items = error
            .unknown_items()
            .map(|items| serde_json::json!({ "start": items.start, "end": items.end }));
        let encoded = serde_json::json!({
            "code": error.code(),
            "reason": error.reason(),
            "stop": stop,
            "detail": error.detail(),
            "message": error.to_string(),
            "retryable": error.retryable(),
            "outcomeUnknown": error.outcome_unknown(),
            "inserted": error.bulk_stop().map(|stop| stop.inserted),
            "unknownItems": unknown_items,
            "errors": error.errors(),
            "commit": commit,
        });
        let mut bytes = vec![STATUS_ERROR];
        bytes.extend_from_slice(encoded.to_string().as_bytes());
        NativeResponse::Bytes(bytes)
    }
}
