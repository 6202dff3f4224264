//! Rebuilds the result of a repeated request from the ledger. Only the positions of the request's records are
//! stored with its id. This is sufficient, because records never change.

use crate::api::record::{Record, transaction_id};
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::shard::entry::requests::{Answer, Mark};

/// Returns the request's id with a hash of `content`. If `content` is empty, the id keeps its hash.
pub fn mark(id: &RequestId, asked: &[&[u8]]) -> Mark {
    let id = if asked.is_empty() { *id } else { id.of_content(asked) };
    let RequestId { lane, number, keep_seconds, digest, .. } = id;
    Mark { lane, number, digest, keep_seconds }
}

/// Returns the only record that a request wrote.
pub fn record_of(database: &Database, answer: &Answer) -> Result<Record> {
    let first = answer.parts.first().ok_or_else(gone)?;
    record(database, first.0, first.1)
}

/// Returns the result of a request's commit. Its records are grouped by collection.
pub fn commit_of(database: &Database, answer: &Answer) -> Result<CommitInfo> {
    let places = answer.parts.iter().flat_map(|(id, first_seq, count)| {
        (*first_seq..first_seq + u64::from(*count)).map(|seq| (*id, seq))
    });
    let records = places.map(|(id, seq)| {
        let Record { collection, key, seq, revision, .. } = record(database, id, seq)?;
        Ok(WrittenInfo { collection, key, seq, revision })
    });
    Ok(CommitInfo {
        transaction: answer.txn.map(|txn| transaction_id(&txn)).unwrap_or_default(),
        timestamp: Some(Timestamp::from_micros(answer.time_us).to_string()),
        records: records.collect::<Result<_>>()?,
    })
}

fn record(database: &Database, id: CollectionId, seq: u64) -> Result<Record> {
    let state = database.shard.snapshot();
    // The results of requests move with their collection, so its next group can answer.
    let view = state.live(id).ok_or_else(|| state.moved(id).unwrap_or_else(gone))?;
    let record = Record::from_leaf(&view.descriptor.name, view.collection.read(seq)?)?;
    record.ok_or_else(gone)
}

fn gone() -> Error {
    let detail = "the request was executed before, but its collection has been dropped since";
    Error::new(Code::NotFound, detail)
}
