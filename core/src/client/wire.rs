//! Conversion between the types of the API and gRPC messages, for client and server. Received values are
//! checked: documents must be canonical CBOR or valid JSON, and hashes and ids must have the right length.

use blockdb_proto::v1;
use bytes::Bytes;

use crate::api::find::FindQuery;
use crate::api::info::BlockInfo;
use crate::api::position::{Event, LogBound, LogPosition};
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::{BulkCause, BulkError, BulkResult};
use crate::api::transaction::WrittenInfo;
use crate::document::{Document, Object, Timestamp};
use crate::error::{Code, Error, Reason, Result};
use crate::host::supervision;
use crate::legacy_messages;
use crate::proof::Hash;
use crate::query::{QueryWarnings, Warning};
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;

/// Returns a required field of a message.
pub fn needed<T>(field: Option<T>, name: &str) -> Result<T> {
    field.ok_or_else(|| Error::invalid(format!("the message lacks the field {name:?}")))
}

/// Converts a document, as CBOR.
pub fn document(document: &Document) -> v1::Document {
    let bytes = document.clone().into_bytes();
    v1::Document { form: Some(v1::document::Form::Cbor(bytes)) }
}

/// Converts an object, as a document.
pub fn object(object: &Object) -> Result<v1::Document> {
    Document::from_value(object).map(|encoded| document(&encoded))
}

/// Reads a document in CBOR or JSON.
pub fn read_document(document: Option<v1::Document>) -> Result<Document> {
    match needed(document.and_then(|document| document.form), "document")? {
        v1::document::Form::Cbor(bytes) => {
            supervision::begin_conversion(bytes.len())?;
            Document::from_canonical(bytes)
        }
        v1::document::Form::Json(text) => {
            supervision::begin_conversion(text.len())?;
            Document::from_json(&text)
        }
    }
}

/// Reads an object. A missing one is read as empty.
pub fn read_object(document: Option<v1::Document>) -> Result<Object> {
    match document {
        Some(document) => read_document(Some(document))?.try_to_object(),
        None => Ok(Object::new()),
    }
}

/// Converts a record.
pub fn record(record: Record) -> v1::Record {
    v1::Record {
        collection: record.collection,
        key: record.key,
        seq: record.seq,
        revision: record.revision,
        time_us: record.timestamp.micros(),
        schema: record.schema,
        transaction: record.transaction,
        actor: record.actor,
        document: Some(document(&record.document)),
    }
}

/// Reads a record.
pub fn read_record(mut record: v1::Record) -> Result<Record> {
    let document = read_document(record.document.take())?;
    Ok(with_document(record, document))
}

/// Reads the record of an insert. It lacks the document if this is the one that was `sent`.
pub fn read_inserted(mut record: v1::Record, sent: Document) -> Result<Record> {
    let document = match record.document.take() {
        None => sent,
        document => read_document(document)?,
    };
    Ok(with_document(record, document))
}

fn with_document(record: v1::Record, document: Document) -> Record {
    Record {
        collection: record.collection,
        key: record.key,
        seq: record.seq,
        revision: record.revision,
        timestamp: Timestamp::from_micros(record.time_us),
        schema: record.schema,
        transaction: record.transaction,
        actor: record.actor,
        document,
    }
}

/// Reads an event.
pub fn read_event(event: v1::Event) -> Result<Event> {
    Ok(Event { record: read_record(needed(event.record, "record")?)?, cursor: event.cursor })
}

/// Converts an item to insert.
pub fn item(item: &Keyed) -> v1::Item {
    v1::Item { key: item.key.clone(), document: Some(document(&item.document)) }
}

/// Reads an item to insert.
pub fn read_item(item: v1::Item) -> Result<Keyed> {
    Ok(Keyed { key: item.key, document: read_document(item.document)? })
}

/// Converts a position in a log. For a record it includes the plain sequence number, which is all that
/// servers of earlier versions read.
pub fn place(bound: LogBound) -> Option<v1::Place> {
    use v1::place::Place::{Seq, TimeUs};
    let (place, record) = match bound {
        LogBound::Open => return None,
        LogBound::Place(LogPosition::Seq(seq)) => (Seq(seq), None),
        LogBound::Place(LogPosition::Time(time)) => (TimeUs(time.micros()), None),
        LogBound::Record { seq, .. } => (Seq(seq), Some(bound.to_string())),
        LogBound::Event(feed_position) => (Seq(feed_position.seq), Some(bound.to_string())),
    };
    Some(v1::Place { place: Some(place), record })
}

/// Reads a position in a log. A missing one is read as [`LogBound::Open`].
pub fn read_place(place: Option<v1::Place>) -> Result<LogBound> {
    let Some(v1::Place { place, record }) = place else { return Ok(LogBound::Open) };
    if let Some(record) = record {
        return LogBound::parse(&record);
    }
    let place = place.map(|place| match place {
        v1::place::Place::Seq(seq) => LogPosition::Seq(seq),
        v1::place::Place::TimeUs(time_us) => LogPosition::Time(Timestamp::from_micros(time_us)),
    });
    Ok(LogBound::from(place))
}

/// Converts a request id.
pub fn request(id: &RequestId) -> v1::RequestId {
    v1::RequestId { lane: Bytes::copy_from_slice(&id.lane), number: id.number }
}

/// Reads a request id, whose response is stored for `keep_seconds`.
pub fn read_request(id: Option<v1::RequestId>, keep_seconds: u32) -> Result<Option<RequestId>> {
    let Some(id) = id else { return Ok(None) };
    let lane = <[u8; 16]>::try_from(&id.lane[..])
        .map_err(|_| Error::invalid("the lane of a request id must have 16 bytes"))?;
    Ok(Some(RequestId::new(lane, id.number, keep_seconds)))
}

/// Converts a range of keys.
pub fn range(range: &KeyRange) -> (Option<v1::KeyBound>, Option<v1::KeyBound>) {
    use std::ops::Bound;
    let bound = |bound: &Bound<Vec<u8>>| match bound {
        Bound::Unbounded => None,
        Bound::Included(key) => Some(v1::KeyBound { key: key.clone().into(), exclusive: false }),
        Bound::Excluded(key) => Some(v1::KeyBound { key: key.clone().into(), exclusive: true }),
    };
    (bound(&range.lower), bound(&range.upper))
}

/// Reads a range of keys.
pub fn read_range(
    lower: Option<v1::KeyBound>,
    upper: Option<v1::KeyBound>,
    reverse: bool,
) -> KeyRange {
    use std::ops::Bound;
    let bound = |bound: Option<v1::KeyBound>| match bound {
        None => Bound::Unbounded,
        Some(bound) if bound.exclusive => Bound::Excluded(bound.key.to_vec()),
        Some(bound) => Bound::Included(bound.key.to_vec()),
    };
    KeyRange { lower: bound(lower), upper: bound(upper), reverse }
}

/// Converts a query.
pub fn query(name: &str, query: &FindQuery, transaction: Option<&str>) -> Result<v1::FindRequest> {
    Ok(v1::FindRequest {
        collection: name.to_owned(),
        filter: Some(object(&query.filter)?),
        sort: query.sort.clone(),
        fields: query.fields.clone(),
        skip: query.skip,
        limit: query.limit,
        transaction: transaction.map(str::to_owned),
        as_of: place(query.as_of),
        all_revisions: query.all_revisions,
        count_left_out: query.warnings.is_some(),
    })
}

/// Takes the warnings of a query, for a response.
pub fn left_out(warnings: &QueryWarnings) -> Vec<v1::LeftOut> {
    let write = |Warning { code, field, count, is_exact, message, since, until }| v1::LeftOut {
        code,
        field,
        count,
        is_exact,
        message,
        since,
        until,
    };
    warnings.take().into_iter().map(write).collect()
}

/// Adds the warnings of a response to those that the caller collects.
pub(super) fn read_warnings(entries: Vec<v1::LeftOut>, warnings: Option<&QueryWarnings>) {
    let read = |v1::LeftOut { code, field, count, is_exact, message, since, until }| Warning {
        code,
        field,
        count,
        is_exact,
        message,
        since,
        until,
    };
    if let Some(warnings) = warnings {
        warnings.add(entries.into_iter().map(read));
    }
}

/// Reads a query. Its filter, sort and fields are checked when it runs.
pub fn read_query(request: v1::FindRequest) -> Result<FindQuery> {
    Ok(FindQuery {
        as_of: read_place(request.as_of)?,
        filter: read_object(request.filter)?,
        sort: request.sort,
        fields: request.fields,
        skip: request.skip,
        limit: request.limit,
        all_revisions: request.all_revisions,
        ..FindQuery::default()
    })
}

/// Fails if the server has returned records from the beginning of a result, although the query has `skip`.
pub(super) fn check_skipped(skip: u64, has_skipped: bool) -> Result<()> {
    if skip == 0 || has_skipped {
        return Ok(());
    }
    let detail =
        "the server is older than this client and cannot skip records; upgrade the server first";
    Err(Error::new(Code::Unsupported, detail))
}

/// Converts the options of a transaction.
pub fn options(options: &TransactionOptions) -> v1::TransactionOptions {
    v1::TransactionOptions {
        read_only: options.read_only,
        timeout_ms: Some(options.timeout_ms),
        lock_timeout_ms: Some(options.lock_timeout_ms),
    }
}

/// Reads the options of a transaction. Missing ones have their defaults.
pub fn read_options(options: Option<v1::TransactionOptions>) -> TransactionOptions {
    let default = TransactionOptions::default();
    let Some(options) = options else { return default };
    TransactionOptions {
        read_only: options.read_only,
        timeout_ms: options.timeout_ms.unwrap_or(default.timeout_ms),
        lock_timeout_ms: options.lock_timeout_ms.unwrap_or(default.lock_timeout_ms),
    }
}

/// Converts one record of a commit.
pub fn written(written: WrittenInfo) -> v1::Written {
    let WrittenInfo { collection, key, seq, revision } = written;
    v1::Written { collection, key, seq, revision }
}

/// Reads one record of a commit.
pub fn read_written(written: v1::Written) -> WrittenInfo {
    let v1::Written { collection, key, seq, revision } = written;
    WrittenInfo { collection, key, seq, revision }
}

/// Converts the result of a bulk insert. Its errors are included only if the insert is done.
pub fn bulk(result: &BulkResult, is_done: bool) -> v1::BulkResult {
    let errors = result.errors.iter().filter(|_| is_done).map(|error| v1::BulkError {
        index: error.index,
        code: error.code.as_str().to_owned(),
        detail: error.detail.clone(),
        reason: Some(error.reason.map_or("", Reason::as_str).to_owned()),
    });
    let causes = result.causes.iter().cloned();
    v1::BulkResult {
        causes: causes.map(|BulkCause { cause, count }| v1::BulkCause { cause, count }).collect(),
        inserted: result.inserted,
        rejected: result.rejected,
        errors: errors.collect(),
        first_seq: result.first_seq,
        last_seq: result.last_seq,
    }
}

/// Reads the result of a bulk insert.
pub fn read_bulk(result: v1::BulkResult) -> BulkResult {
    let errors = result.errors.into_iter().map(|error| {
        let code = Code::parse(&error.code).unwrap_or(Code::Internal);
        let reason = match &error.reason {
            Some(word) => Reason::parse(word),
            None => legacy_messages::infer_reason(code, &error.detail),
        };
        BulkError { index: error.index, code, reason, detail: error.detail }
    });
    let causes = result.causes.into_iter();
    BulkResult {
        causes: causes.map(|v1::BulkCause { cause, count }| BulkCause { cause, count }).collect(),
        inserted: result.inserted,
        rejected: result.rejected,
        errors: errors.collect(),
        first_seq: result.first_seq,
        last_seq: result.last_seq,
    }
}

/// Converts a block.
pub fn block(block: BlockInfo) -> v1::BlockInfo {
    let BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash } = block;
    v1::BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash }
}

/// Reads a block.
pub fn read_block(block: v1::BlockInfo) -> BlockInfo {
    let v1::BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash } = block;
    BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash }
}

/// Converts hashes.
pub fn hashes(hashes: &[Hash]) -> Vec<Bytes> {
    hashes.iter().map(|hash| Bytes::copy_from_slice(hash)).collect()
}

/// Reads hashes.
pub fn read_hashes(hashes: &[Bytes]) -> Result<Vec<Hash>> {
    let wrong_length = || Error::new(Code::IntegrityViolation, "a hash must have 32 bytes");
    hashes.iter().map(|hash| Hash::try_from(&hash[..]).map_err(|_| wrong_length())).collect()
}

/// Serializes a value as JSON.
pub fn told<T: serde::Serialize>(value: &T) -> v1::Description {
    let json = serde_json::to_string(value).expect("strings and numbers always serialize");
    v1::Description { json, next_cursor: None }
}

/// Parses a value from JSON.
pub fn read_told<T: serde::de::DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|error| {
        Error::new(
            Code::Unsupported,
            format!("cannot read the response; the server may have another version: {error}"),
        )
    })
}
