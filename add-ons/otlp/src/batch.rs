//! Converts a request to keys and documents.
//!
//! A key has three parts: the newest time in the request, a hash of the request, and the position of the record in it.
//! So keys grow with time, a repeated request has the same keys, and equal records in one request have different ones.
//! A key stays after an erasure, so its hash has a secret: otherwise it would confirm a guess of the record.

use blockdb::unstable::limits::DOCUMENT_BYTES_MAX;
use blockdb::unstable::supervision::MemoryReservation;
use blockdb::unstable::system::Host;
use blockdb::unstable::text::hex;
use blockdb::{Code, Document, Error, Result, Timestamp};
use ring::digest::{Context, SHA256};
use ring::hmac;

use crate::fields::{FieldSource, RecordFields};
use crate::limits::{RECORDS_MAX, REQUEST_DOCUMENTS_BYTES_MAX};
use crate::records::{INVALID_FIELD_PREFIX, RecordReader};
use crate::values::AnyValueReader;
use crate::{Encoding, Signal, json, wire};

/// The part of SHA-256 in a key. Only requests with the same nanosecond can collide.
const KEY_HASH_BYTES: usize = 12;
/// A value of a resource or scope counts as this many further bytes, because it is copied into each record.
const COPY_OVERHEAD_BYTES: u64 = 16;

/// The records of one request.
#[derive(Debug, Default)]
pub struct OtlpBatch {
    /// The hash of the request, without a secret.
    request_hash: Vec<u8>,
    /// Each document with its position in the request.
    pub(crate) documents: Vec<(u64, Document)>,
    /// The number of records that are too large for a document.
    pub(crate) rejected_count: u64,
    /// Why the first of them was rejected.
    pub(crate) first_rejection_reason: Option<String>,
    /// A mistake of the sender for which no record was rejected.
    pub(crate) warning: Option<String>,
    /// Whether an equal request counts as a new one.
    should_keep_duplicates: bool,
    newest_time_ns: u64,
    total_bytes: u64,
}

/// The beginning of all keys of a request.
pub(crate) struct KeyPrefix(String);

impl KeyPrefix {
    /// The key of the record at `position`, which is below [`RECORDS_MAX`].
    pub fn key_at(&self, position: u64) -> String {
        format!("{}{position:05}", self.0)
    }
}

/// The fields that all records of a resource or of a scope get.
#[derive(Default)]
struct InheritedFields<'a> {
    fields: RecordFields<'a>,
    /// Their cost in each record.
    bytes_per_record: u64,
}

impl OtlpBatch {
    /// Reads the uncompressed body of an export request. Errors: `invalid_argument` if it is malformed, and
    /// `too_large` if it exceeds one of the [limits](crate::limits).
    pub fn read(signal: Signal, encoding: Encoding, body: &[u8]) -> Result<OtlpBatch> {
        let mut batch = OtlpBatch::default();
        let converted;
        let request = match encoding {
            Encoding::Protobuf => body,
            Encoding::Json => {
                converted = json::to_protobuf(signal, body)?;
                batch.warning = converted.invalid_field.map(malformed_warning);
                &converted.message
            }
        };
        let count = check_request_size(request)?;
        batch.documents.reserve(count as usize);
        let mut memory = MemoryReservation::default();
        // Logs and traces have the same numbers for their resources, scopes and records.
        for resource_group in wire::repeated_field(request, 1) {
            let resource_group = resource_group?;
            let resource = InheritedFields::read(resource_group, FieldSource::Resource)?;
            for scope_group in wire::repeated_field(resource_group, 2) {
                let scope_group = scope_group?;
                let scope = InheritedFields::read(scope_group, FieldSource::Scope)?;
                for record in wire::repeated_field(scope_group, 2) {
                    batch.add(signal, record?, &resource, &scope)?;
                    memory.grow_to(batch.total_bytes)?;
                }
            }
        }
        if count == 0 && request.is_empty() && body.trim_ascii().len() > "{}".len() {
            batch.warning = Some("the request has no records; check its path".to_owned());
        }
        // On processors without instructions for SHA-256, `ring` is about twice as fast as `sha2`.
        let mut hash = Context::new(&SHA256);
        hash.update(signal.default_collection().as_bytes());
        hash.update(request);
        batch.request_hash = hash.finish().as_ref().to_vec();
        Ok(batch)
    }

    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }

    /// Lets the records be stored even if an equal request was stored before.
    pub fn keep_duplicates(mut self) -> OtlpBatch {
        self.should_keep_duplicates = true;
        self
    }

    /// Gives the records the time of their arrival, if none of them has a time. Such a request can equal an earlier
    /// one with other events, so it never counts as a repeat.
    pub(crate) fn set_arrival_time_if_missing(&mut self, host: &Host) -> Result<()> {
        if self.newest_time_ns == 0 {
            let now_us = host.clock.wall_us();
            self.newest_time_ns = now_us.max(0) as u64 * 1000;
            self.should_keep_duplicates = true;
            for (_, document) in &mut self.documents {
                let mut fields = document.try_to_object()?;
                fields.insert("time", Timestamp::from_micros(now_us));
                // A record at the size limit stays without it.
                match Document::from_value(&fields) {
                    Err(error) if error.code() == Code::TooLarge => {}
                    timed_document => *document = timed_document?,
                }
            }
        }
        if self.should_keep_duplicates {
            // The hash becomes random. It also differs between virtual machines that start from the same snapshot.
            host.random.fill_snapshot_safe(&mut self.request_hash);
        }
        Ok(())
    }

    /// The keys of its records.
    pub(crate) fn key_prefix(&self, secret: &[u8]) -> KeyPrefix {
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &self.request_hash);
        let hash = signature.as_ref();
        KeyPrefix(format!("{:016x}-{}-", self.newest_time_ns, hex(&hash[..KEY_HASH_BYTES])))
    }

    fn add(
        &mut self,
        signal: Signal,
        record: &[u8],
        resource: &InheritedFields<'_>,
        scope: &InheritedFields<'_>,
    ) -> Result<()> {
        let position = self.documents.len() as u64 + self.rejected_count;
        let mut reader = RecordReader::default();
        let fields = RecordFields::inheriting(&resource.fields, &scope.fields);
        let document = check_message_size(record).and_then(|()| match signal {
            Signal::Logs => reader.read_log(record, fields),
            Signal::Traces => reader.read_span(record, fields),
        });
        let mut bytes = resource.bytes_per_record + scope.bytes_per_record;
        match document {
            Ok(document) => {
                bytes = bytes.max(document.len_bytes() as u64);
                self.documents.push((position, document));
            }
            Err(error) if error.code() == Code::TooLarge => {
                self.rejected_count += 1;
                self.first_rejection_reason.get_or_insert_with(|| error.detail().to_owned());
            }
            Err(error) => return Err(error),
        }
        self.newest_time_ns = self.newest_time_ns.max(reader.end_time_ns);
        if reader.has_invalid_id {
            self.warning.get_or_insert_with(|| malformed_warning("id"));
        }
        self.total_bytes += bytes;
        check_total_size(self.total_bytes)
    }
}

impl<'a> InheritedFields<'a> {
    /// Reads the `Resource` of a `ResourceLogs`, or the `InstrumentationScope` of a `ScopeLogs`, or the same for
    /// spans.
    fn read(parent: &'a [u8], source: FieldSource) -> Result<Self> {
        let mut inherited = InheritedFields::default();
        let mut values = AnyValueReader::default();
        let is_scope = source == FieldSource::Scope;
        let (mut name, mut version, mut schema_url, mut dropped_attribute_count) =
            Default::default();
        for part in wire::fields(parent) {
            let part = part?;
            match part.number {
                1 => {
                    check_message_size(part.bytes()?)?;
                    for field in wire::fields(part.bytes()?) {
                        let field = field?;
                        match (is_scope, field.number) {
                            (true, 1) => name = field.text()?,
                            (true, 2) => version = field.text()?,
                            (true, 3) | (false, 1) => {
                                inherited.fields.add_attribute(
                                    source,
                                    values.read_key_value(field.bytes()?, 0)?,
                                );
                            }
                            (true, 4) | (false, 2) => {
                                dropped_attribute_count = field.varint()? as u32
                            }
                            _ => {}
                        }
                    }
                }
                3 => schema_url = part.text()?,
                _ => continue,
            }
            inherited.bytes_per_record += part.bytes()?.len() as u64;
        }
        let [url_name, dropped_name] = match is_scope {
            true => ["otel.scope.schema_url", "otel.scope.dropped_attributes_count"],
            false => ["otel.resource.schema_url", "otel.resource.dropped_attributes_count"],
        };
        inherited.fields.add_if_nonempty("otel.scope.name", name);
        inherited.fields.add_if_nonempty("otel.scope.version", version);
        inherited.fields.add_if_nonempty(url_name, schema_url);
        inherited.fields.add_if_nonzero(dropped_name, dropped_attribute_count);
        inherited.bytes_per_record += values.value_count * COPY_OVERHEAD_BYTES;
        Ok(inherited)
    }
}

/// Refuses a request that has too many records, or too large resources for them, before anything is built. Returns the
/// number of records.
fn check_request_size(request: &[u8]) -> Result<u64> {
    let inherited_bytes = |parent: &[u8]| -> Result<u64> {
        wire::repeated_field(parent, 1).map(|part| Ok(part?.len() as u64)).sum()
    };
    let mut count = 0;
    let mut bytes = 0;
    for resource_group in wire::repeated_field(request, 1) {
        let resource_group = resource_group?;
        let resource_bytes = inherited_bytes(resource_group)?;
        for scope_group in wire::repeated_field(resource_group, 2) {
            let scope_group = scope_group?;
            let count_before_scope = count;
            for record in wire::repeated_field(scope_group, 2) {
                record?;
                count += 1;
                check_record_count(count)?;
            }
            bytes +=
                (count - count_before_scope) * (resource_bytes + inherited_bytes(scope_group)?);
        }
    }
    check_total_size(bytes).map(|()| count)
}

/// Fails with `too_large` if a request cannot have `count` records.
pub fn check_record_count(count: u64) -> Result<()> {
    let limit_name = "the number of records in a request";
    if count <= RECORDS_MAX { Ok(()) } else { Err(too_large_error(limit_name, count, RECORDS_MAX)) }
}

/// Refuses a record, resource or scope that is larger than a document, before it is read.
fn check_message_size(message: &[u8]) -> Result<()> {
    let bytes = message.len() as u64;
    let bytes_max = DOCUMENT_BYTES_MAX as u64;
    match bytes <= bytes_max {
        true => Ok(()),
        false => {
            Err(Error::too_large("the size of a record or resource in bytes", bytes, bytes_max))
        }
    }
}

fn check_total_size(bytes: u64) -> Result<()> {
    let limit_name = "the size of all records in bytes, each with the attributes of its resource,";
    match bytes <= REQUEST_DOCUMENTS_BYTES_MAX {
        true => Ok(()),
        false => Err(too_large_error(limit_name, bytes, REQUEST_DOCUMENTS_BYTES_MAX)),
    }
}

/// The error for a request that was read only up to `found`.
pub fn too_large_error(limit_name: &str, found: u64, max: u64) -> Error {
    let detail =
        format!("{limit_name} is limited to {max}, found at least {found}; send smaller batches");
    Error::new(Code::TooLarge, detail)
}

fn malformed_warning(field_name: &str) -> String {
    format!(
        "a record has a malformed {field_name}, which is stored in a field {INVALID_FIELD_PREFIX}*"
    )
}
