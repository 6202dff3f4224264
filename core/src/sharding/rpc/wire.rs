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
use crate::disk::fields::{Field, fields};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::prepared::{PrepareParams, PreparedInfo};
use crate::transaction::TransactionOptions;

/// Encodes a value.
pub fn encode(value: &impl Field) -> Bytes {
    let mut bytes = Vec::new();
    value.put(&mut bytes);
    bytes.into()
}

/// Decodes the arguments or the response of the call `name`.
pub fn decode<T: Field>(name: &str, mut bytes: &[u8]) -> Result<T> {
    T::take(&mut bytes).filter(|_| bytes.is_empty()).ok_or_else(|| unreadable_message_error(name))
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

fields! {
    Record { collection, key, seq, revision, timestamp, schema, transaction, actor, document }
    RequestId { lane, number, keep_seconds, digest, wait_ms }
    WrittenInfo { collection, key, seq, revision }
    CommitInfo { transaction, timestamp, records }
    OperationResults { transaction, timestamp, results }
    TransactionOptions { read_only, timeout_ms, lock_timeout_ms }
    CommitOutcome { time_us, first_seqs }
    PrepareParams { txn, attempt, primary, local_shard, participants }
    PreparedInfo { params, prepared_at_us, digest }
    TenantUsage { collections, records, bytes }
}

impl Field for () {
    fn put(&self, _: &mut Vec<u8>) {}

    fn take(_: &mut &[u8]) -> Option<Self> {
        Some(())
    }
}

/// Nodes trust each other, so documents are not checked again.
impl Field for Document {
    fn put(&self, out: &mut Vec<u8>) {
        self.clone().into_bytes().put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        Field::take(from).map(Document::from_trusted)
    }
}

impl Field for Timestamp {
    fn put(&self, out: &mut Vec<u8>) {
        self.micros().put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        Field::take(from).map(Timestamp::from_micros)
    }
}

impl Field for BTreeSet<u64> {
    fn put(&self, out: &mut Vec<u8>) {
        self.iter().copied().collect::<Vec<u64>>().put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        <Vec<u64> as Field>::take(from).map(BTreeSet::from_iter)
    }
}

impl Field for OperationResult {
    fn put(&self, out: &mut Vec<u8>) {
        matches!(self, OperationResult::Written(_)).put(out);
        match self {
            OperationResult::Written(written) => written.put(out),
            OperationResult::Read(record) => record.put(out),
        }
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        match bool::take(from)? {
            true => Field::take(from).map(OperationResult::Written),
            false => Field::take(from).map(OperationResult::Read),
        }
    }
}
