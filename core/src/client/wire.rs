//! Conversion between the types of the API and gRPC messages, for client and server. Received values are
//! checked: documents must be canonical CBOR or valid JSON, and hashes and ids must have the right length.

use blockdb_proto::v1;
use bytes::Bytes;

use crate::api::feed::{Event, FeedItem, Removal, RemovalKind};
use crate::api::find::FindQuery;
use crate::api::info::BlockInfo;
use crate::api::position::{LogBound, LogPosition};
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::{RequestId, RequestName};
use crate::api::results::{BulkCause, BulkError, BulkResult};
use crate::api::transaction::WrittenInfo;
use crate::document::{Document, Object, Timestamp};
use crate::error::{Code, Error, Reason, Result};
use crate::host::supervision;
use crate::limits::REQUEST_RESULT_SECONDS_MAX;
use crate::proof::Hash;
use crate::query::{Filter, QueryWarnings, Warning};
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;

/// Returns a required field of a message.
pub fn required_field<T>(field: Option<T>, name: &str) -> Result<T> {
    field.ok_or_else(|| Error::invalid(format!("the message lacks the field {name:?}")))
}

/// Converts a document, as CBOR.
pub fn document(document: &Document) -> v1::Document {
    let bytes = document.clone().into_bytes();
    v1::Document { form: Some(v1::document::Form::Cbor(bytes)) }
}

/// Converts an object, as a document.
pub fn encode_object(object: &Object) -> Result<v1::Document> {
    Document::from_value(object).map(|encoded| document(&encoded))
}

/// Reads a document in CBOR or JSON.
pub fn decode_document(document: Option<v1::Document>) -> Result<Document> {
    match required_field(document.and_then(|document| document.form), "document")? {
        v1::document::Form::Cbor(bytes) => {
            supervision::begin_json_conversion(bytes.len())?;
            Document::from_canonical(bytes)
        }
        v1::document::Form::Json(text) => {
            supervision::begin_json_conversion(text.len())?;
            Document::from_json(&text)
        }
    }
}

/// Reads an object. A missing one is read as empty.
pub fn decode_object(document: Option<v1::Document>) -> Result<Object> {
    match document {
        Some(document) => decode_document(Some(document))?.try_to_object(),
        None => Ok(Object::new()),
    }
}

/// Reads a filter. A missing one is read as empty.
pub fn decode_filter(document: Option<v1::Document>) -> Result<Object> {
    match document {
        Some(document) => Filter::decode_within_limits(&decode_document(Some(document))?),
        None => Ok(Object::new()),
    }
}

/// Converts a record.
pub fn encode_record(record: Record) -> v1::Record {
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
pub fn decode_record(mut record: v1::Record) -> Result<Record> {
    let document = decode_document(record.document.take())?;
    Ok(record_with_document(record, document))
}

/// Reads the record of an insert. It lacks the document if this equals `sent_document`.
pub fn decode_inserted_record(mut record: v1::Record, sent_document: Document) -> Result<Record> {
    let document = match record.document.take() {
        None => sent_document,
        document => decode_document(document)?,
    };
    Ok(record_with_document(record, document))
}

fn record_with_document(record: v1::Record, document: Document) -> Record {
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
pub fn decode_event(event: v1::Event) -> Result<Event> {
    let record = decode_record(required_field(event.record, "record")?)?;
    Ok(Event {
        item: FeedItem::Record(record),
        cursor: event.cursor,
        ends_commit: event.ends_commit,
    })
}

/// Converts a removal with the other fields of its event.
pub fn encode_removal(removal: Removal, cursor: String, ends_commit: bool) -> v1::Removal {
    let ranges = removal.positions.into_iter().map(|(first, last)| v1::SeqRange { first, last });
    v1::Removal {
        kind: removal.kind.as_str().to_owned(),
        collection: removal.collection,
        time_us: removal.timestamp.micros(),
        actor: removal.actor,
        positions: ranges.collect(),
        gone_keys: removal.gone_keys,
        cursor,
        ends_commit,
    }
}

/// Reads the event of a removal.
pub fn decode_removal(message: v1::Removal) -> Result<Event> {
    let removal = Removal {
        kind: required_field(RemovalKind::parse(&message.kind), "kind")?,
        collection: message.collection,
        timestamp: Timestamp::from_micros(message.time_us),
        actor: message.actor,
        positions: message.positions.iter().map(|range| (range.first, range.last)).collect(),
        gone_keys: message.gone_keys,
    };
    let v1::Removal { cursor, ends_commit, .. } = message;
    Ok(Event { item: FeedItem::Removal(removal), cursor, ends_commit })
}

/// Converts an item to insert.
pub fn encode_item(item: &KeyedDocument) -> v1::Item {
    v1::Item { key: item.key.clone(), document: Some(document(&item.document)) }
}

/// Reads an item to insert.
pub fn decode_item(item: v1::Item) -> Result<KeyedDocument> {
    Ok(KeyedDocument { key: item.key, document: decode_document(item.document)? })
}

/// Converts a position in a log.
pub fn encode_log_bound(bound: LogBound) -> Option<v1::Place> {
    use v1::place::Place::{Seq, TimeUs};
    let (position, record) = match bound {
        LogBound::Open => return None,
        LogBound::Place(LogPosition::Seq(seq)) => (Seq(seq), None),
        LogBound::Place(LogPosition::Time(time)) => (TimeUs(time.micros()), None),
        LogBound::Record { seq, .. } => (Seq(seq), Some(bound.to_string())),
        LogBound::Event(feed_position) => (Seq(feed_position.seq), Some(bound.to_string())),
    };
    Some(v1::Place { place: Some(position), record })
}

/// Reads a position in a log. A missing one is read as [`LogBound::Open`].
pub fn decode_log_bound(position: Option<v1::Place>) -> Result<LogBound> {
    let Some(v1::Place { place: position, record }) = position else { return Ok(LogBound::Open) };
    if let Some(record) = record {
        return LogBound::parse(&record);
    }
    let position = position.map(|position| match position {
        v1::place::Place::Seq(seq) => LogPosition::Seq(seq),
        v1::place::Place::TimeUs(time_us) => LogPosition::Time(Timestamp::from_micros(time_us)),
    });
    Ok(LogBound::from(position))
}

/// Converts a request id.
pub fn encode_request_id(id: &RequestId) -> v1::RequestId {
    v1::RequestId {
        lane: Bytes::copy_from_slice(&id.lane),
        number: id.number,
        keep_seconds: id.keep_seconds,
        request_hash: id.name.and_then(|name| name.content),
        updated_lane: id
            .name
            .and_then(|name| name.updated_hash)
            .map_or_default(|hash| Bytes::copy_from_slice(&hash)),
    }
}

/// Reads a request id, whose response is stored for at least `keep_seconds`.
pub fn decode_request_id(
    id: Option<v1::RequestId>,
    keep_seconds: u32,
) -> Result<Option<RequestId>> {
    let Some(id) = id else { return Ok(None) };
    let parse_lane = |lane: &[u8]| {
        <[u8; 16]>::try_from(lane)
            .map_err(|_| Error::invalid("the lane of a request id must have 16 bytes"))
    };
    let lane = parse_lane(&id.lane)?;
    let updated_hash =
        (!id.updated_lane.is_empty()).then(|| parse_lane(&id.updated_lane)).transpose()?;
    let is_name = id.number == 0 && id.keep_seconds >= REQUEST_RESULT_SECONDS_MAX;
    if !is_name && (id.request_hash.is_some() || updated_hash.is_some()) {
        return Err(Error::invalid(
            "`request_hash` and `updated_lane` need a name, which has the number 0 and 86,400 `keep_seconds`",
        ));
    }
    let name = RequestName { content: id.request_hash, updated_hash, ..RequestName::new(lane) };
    let keep_seconds = id.keep_seconds.min(REQUEST_RESULT_SECONDS_MAX).max(keep_seconds);
    let numbered = RequestId::new(lane, id.number, keep_seconds);
    Ok(Some(RequestId { name: is_name.then_some(name), ..numbered }))
}

/// Converts a range of keys.
pub fn encode_key_range(range: &KeyRange) -> (Option<v1::KeyBound>, Option<v1::KeyBound>) {
    use std::ops::Bound;
    let bound = |bound: &Bound<Vec<u8>>| match bound {
        Bound::Unbounded => None,
        Bound::Included(key) => Some(v1::KeyBound { key: key.clone().into(), exclusive: false }),
        Bound::Excluded(key) => Some(v1::KeyBound { key: key.clone().into(), exclusive: true }),
    };
    (bound(&range.lower), bound(&range.upper))
}

/// Reads a range of keys.
pub fn decode_key_range(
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
pub fn query(
    collection: &str,
    query: &FindQuery,
    transaction: Option<&str>,
) -> Result<v1::FindRequest> {
    Ok(v1::FindRequest {
        collection: collection.to_owned(),
        filter: Some(encode_object(&query.filter)?),
        sort: query.sort.clone(),
        fields: query.fields.clone(),
        skip: query.skip,
        limit: query.limit,
        transaction: transaction.map(str::to_owned),
        as_of: encode_log_bound(query.as_of),
        all_revisions: query.all_revisions,
        count_left_out: query.warnings.is_some(),
    })
}

/// Takes the warnings of a query, for a response.
pub fn encode_warnings(warnings: &QueryWarnings) -> Vec<v1::LeftOut> {
    let encode = |Warning { code, field, count, is_exact, message, since, until }| v1::LeftOut {
        code,
        field,
        count,
        is_exact,
        message,
        since,
        until,
    };
    warnings.take().into_iter().map(encode).collect()
}

/// Adds the warnings of a response to those that the caller collects.
pub(super) fn collect_warnings(entries: Vec<v1::LeftOut>, warnings: Option<&QueryWarnings>) {
    let decode = |v1::LeftOut { code, field, count, is_exact, message, since, until }| Warning {
        code,
        field,
        count,
        is_exact,
        message,
        since,
        until,
    };
    if let Some(warnings) = warnings {
        warnings.add(entries.into_iter().map(decode));
    }
}

/// Reads a query. Its filter, sort and fields are checked when it runs.
pub fn decode_query(request: v1::FindRequest) -> Result<FindQuery> {
    Ok(FindQuery {
        as_of: decode_log_bound(request.as_of)?,
        filter: decode_filter(request.filter)?,
        sort: request.sort,
        fields: request.fields,
        skip: request.skip,
        limit: request.limit,
        all_revisions: request.all_revisions,
        ..FindQuery::default()
    })
}

/// Converts the options of a transaction.
pub fn encode_transaction_options(options: &TransactionOptions) -> v1::TransactionOptions {
    v1::TransactionOptions {
        read_only: options.read_only,
        timeout_ms: Some(options.timeout_ms),
        lock_timeout_ms: Some(options.lock_timeout_ms),
    }
}

/// Reads the options of a transaction. Missing ones have their defaults.
pub fn decode_transaction_options(options: Option<v1::TransactionOptions>) -> TransactionOptions {
    let default = TransactionOptions::default();
    let Some(options) = options else { return default };
    TransactionOptions {
        read_only: options.read_only,
        timeout_ms: options.timeout_ms.unwrap_or(default.timeout_ms),
        lock_timeout_ms: options.lock_timeout_ms.unwrap_or(default.lock_timeout_ms),
    }
}

/// Converts one record of a commit.
pub fn encode_written_record(written: WrittenInfo) -> v1::Written {
    let WrittenInfo { collection, key, seq, revision } = written;
    v1::Written { collection, key, seq, revision }
}

/// Reads one record of a commit.
pub fn decode_written_record(written: v1::Written) -> WrittenInfo {
    let v1::Written { collection, key, seq, revision } = written;
    WrittenInfo { collection, key, seq, revision }
}

/// Converts the result of a bulk insert. Its errors are included only if the insert is done.
pub fn encode_bulk_result(result: &BulkResult, is_done: bool) -> v1::BulkResult {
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
pub fn decode_bulk_result(result: v1::BulkResult) -> BulkResult {
    let errors = result.errors.into_iter().map(|error| {
        let code = Code::parse(&error.code).unwrap_or(Code::Internal);
        let reason = error.reason.as_deref().and_then(Reason::parse);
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
pub fn encode_block(block: BlockInfo) -> v1::BlockInfo {
    let BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash } = block;
    v1::BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash }
}

/// Reads a block.
pub fn decode_block(block: v1::BlockInfo) -> BlockInfo {
    let v1::BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash } = block;
    BlockInfo { id, previous_hash, first_seq, count, merkle_root, timestamp, hash }
}

/// Converts hashes.
pub fn encode_hashes(hashes: &[Hash]) -> Vec<Bytes> {
    hashes.iter().map(|hash| Bytes::copy_from_slice(hash)).collect()
}

/// Reads hashes.
pub fn decode_hashes(hashes: &[Bytes]) -> Result<Vec<Hash>> {
    let wrong_length_error = || Error::new(Code::IntegrityViolation, "a hash must have 32 bytes");
    hashes.iter().map(|hash| Hash::try_from(&hash[..]).map_err(|_| wrong_length_error())).collect()
}

/// Serializes a value as JSON.
pub fn encode_json<T: serde::Serialize>(value: &T) -> v1::Description {
    let json = serde_json::to_string(value).expect("strings and numbers always serialize");
    v1::Description { json, next_cursor: None }
}

/// Parses a value from JSON.
pub fn decode_json<T: serde::de::DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|error| {
        Error::new(
            Code::Unsupported,
            format!("cannot read the response; the server may have another version: {error}"),
        )
    })
}
