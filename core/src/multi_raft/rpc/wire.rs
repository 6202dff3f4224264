//! The binary form of the arguments and responses of calls between nodes.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::TenantUsage;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::api::{OperationResult, OperationResults};
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::prepared::{PrepareParams, PreparedInfo};
use crate::transaction::TransactionOptions;

/// Encodes a value.
pub fn encode(value: &impl BinaryField) -> Bytes {
    let mut bytes = Vec::new();
    value.encode_to(&mut bytes);
    bytes.into()
}

/// Decodes the arguments or the response of the call `name`.
pub fn decode<T: BinaryField>(name: &str, mut bytes: &[u8]) -> Result<T> {
    T::decode_from(&mut bytes)
        .filter(|_| bytes.is_empty())
        .ok_or_else(|| unreadable_message_error(name))
}

/// The error for a message that this node does not understand.
pub fn unreadable_message_error(name: &str) -> Error {
    let detail =
        format!("cannot read the message {name:?}; the other node may have another version");
    Error::new(Code::Unsupported, detail)
}

/// Converts a report to JSON.
pub fn to_json(report: &impl Serialize) -> Result<String> {
    serde_json::to_string(report).map_err(|error| Error::new(Code::Internal, error.to_string()))
}

/// Reads a report of another node.
pub fn from_json<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
        .map_err(|error| unreadable_message_error("report").note(error.to_string()))
}

impl_binary_field! {
    Record { collection, key, seq, revision, timestamp, schema, transaction, actor, document }
    WrittenInfo { collection, key, seq, revision }
    CommitInfo { transaction, timestamp, records }
    OperationResults { transaction, timestamp, results }
    TransactionOptions { read_only, timeout_ms, lock_timeout_ms }
    CommitOutcome { time_us, first_seqs }
    PrepareParams { txn, attempt, primary_shard, local_shard, participants }
    PreparedInfo { params, prepared_at_us, digest }
    TenantUsage { collections, records, bytes }
}

/// Names have calls of their own, so they are left out.
impl BinaryField for RequestId {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.lane, self.number, self.keep_seconds, self.content_hash, self.wait_ms).encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let (lane, number, keep_seconds, content_hash, wait_ms) = BinaryField::decode_from(from)?;
        Some(RequestId { lane, number, keep_seconds, content_hash, wait_ms, name: None })
    }
}

impl BinaryField for () {
    fn encode_to(&self, _: &mut Vec<u8>) {}

    fn decode_from(_: &mut &[u8]) -> Option<Self> {
        Some(())
    }
}

/// Nodes trust each other, so documents are not checked again.
impl BinaryField for Document {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.clone().into_bytes().encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        BinaryField::decode_from(from).map(Document::from_trusted)
    }
}

impl BinaryField for Timestamp {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.micros().encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        BinaryField::decode_from(from).map(Timestamp::from_micros)
    }
}

impl BinaryField for BTreeSet<u64> {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.iter().copied().collect::<Vec<u64>>().encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        <Vec<u64> as BinaryField>::decode_from(from).map(BTreeSet::from_iter)
    }
}

impl BinaryField for OperationResult {
    fn encode_to(&self, out: &mut Vec<u8>) {
        matches!(self, OperationResult::Written(_)).encode_to(out);
        match self {
            OperationResult::Written(written) => written.encode_to(out),
            OperationResult::Read(record) => record.encode_to(out),
        }
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        match bool::decode_from(from)? {
            true => BinaryField::decode_from(from).map(OperationResult::Written),
            false => BinaryField::decode_from(from).map(OperationResult::Read),
        }
    }
}
