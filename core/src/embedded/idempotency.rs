//! Executes a request with an id once, and rebuilds the result of a repetition from the ledger. Only the positions of the
//! request's records are stored with its id. This is sufficient, because records never change.

use std::sync::Arc;

use crate::api::engine::Engine;
use crate::api::record::{Record, format_transaction_id};
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, Transaction, TransactionCollection, WrittenInfo};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::document::Timestamp;
use crate::embedded::EmbeddedEngine;
use crate::embedded::collection::CollectionRef;
use crate::error::{Code, Error, Result};
use crate::named_writes;
use crate::shard::entry::idempotency::{IdempotencyKey, RequestResult, request_id_reused_error};
use crate::transaction::TransactionOptions;

/// Returns the request's id with a hash of `content`. If `content` is empty, the id keeps its hash.
pub fn idempotency_key(id: &RequestId, content: &[&[u8]]) -> IdempotencyKey {
    let id = if content.is_empty() { *id } else { id.with_content_hash(content) };
    let RequestId {
        lane: request_slot,
        number,
        keep_seconds: ttl_seconds,
        content_hash: digest,
        ..
    } = id;
    IdempotencyKey { request_slot, request_number: number, digest, ttl_seconds }
}

impl CollectionRef<'_> {
    /// Writes one record under the request id `id`, which has the hash of its content. `write` writes it by itself, and `stage`
    /// in a transaction, as a name needs it.
    pub(super) fn write_once(
        &self,
        id: &RequestId,
        write: impl FnOnce(IdempotencyKey) -> Result<Record>,
        stage: impl Fn(&TransactionCollection<'_>) -> Result<String>,
    ) -> Result<Record> {
        let idempotency_key = idempotency_key(id, &[]);
        let replay = |stored: &RequestResult| {
            // Each range has a collection, a first sequence number and a number of records.
            let first_range = stored.seq_ranges.first().ok_or_else(collection_dropped_error)?;
            read_record(self.database, first_range.0, first_range.1)
        };
        let execute = || match self.database.lasting_name(id) {
            Some(_) => self.write_named(id, stage),
            None => write(idempotency_key),
        };
        idempotency_key.execute_once(&self.database.shard, id.wait_ms, replay, execute)
    }

    fn write_named(
        &self,
        id: &RequestId,
        stage: impl Fn(&TransactionCollection<'_>) -> Result<String>,
    ) -> Result<Record> {
        // The group of the names may be another one.
        let is_secondary_group = self.database.shard.snapshot().is_secondary_group;
        let engine: Arc<dyn Engine> =
            match self.database.other_groups().filter(|_| is_secondary_group) {
                Some(groups) => groups.whole_database(self.actor)?,
                None => {
                    Arc::new(EmbeddedEngine::with_actor(self.database.clone(), self.actor.clone()))
                }
            };
        let attempt = |tx: &Transaction| {
            let key = stage(&tx.collection(self.name))?;
            tx.commit_record_once(self.name, &key, Some(id))
        };
        let replay = |commit: CommitInfo| match &commit.records[..] {
            [only] => engine
                .get(&only.collection, &only.key, Some(only.revision))?
                .ok_or_else(collection_dropped_error),
            _ => Err(request_id_reused_error("it wrote other records")),
        };
        named_writes::execute_once(
            &engine,
            id,
            TransactionOptions::default(),
            |begin| begin()?.retry_loop(attempt, |error| Some(error.code())),
            replay,
        )
    }
}

/// Returns the result of a request's commit. Its records are grouped by collection.
pub fn commit_info_from_stored_result(
    database: &Database,
    stored: &RequestResult,
) -> Result<CommitInfo> {
    let positions = stored.seq_ranges.iter().flat_map(|(id, first_seq, count)| {
        (*first_seq..first_seq + u64::from(*count)).map(|seq| (*id, seq))
    });
    let records = positions.map(|(id, seq)| {
        let Record { collection, key, seq, revision, .. } = read_record(database, id, seq)?;
        Ok(WrittenInfo { collection, key, seq, revision })
    });
    Ok(CommitInfo {
        transaction: stored.txn.map(|txn| format_transaction_id(&txn)).unwrap_or_default(),
        timestamp: Some(Timestamp::from_micros(stored.time_us).to_string()),
        records: records.collect::<Result<_>>()?,
    })
}

fn read_record(database: &Database, id: CollectionId, seq: u64) -> Result<Record> {
    let state = database.shard.snapshot();
    // The results of requests move with their collection, so its next group can answer.
    let view = state
        .live_view(id)
        .ok_or_else(|| state.moved_error(id).unwrap_or_else(collection_dropped_error))?;
    let record = Record::from_leaf(&view.descriptor.name, view.collection.read(seq)?)?;
    record.ok_or_else(collection_dropped_error)
}

fn collection_dropped_error() -> Error {
    let detail = "the request was executed before, but its collection has been dropped since";
    Error::new(Code::NotFound, detail)
}
