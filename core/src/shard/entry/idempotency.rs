//! Idempotent requests. A client may give a write a request id. If it sends the same request again, it gets the stored
//! result of the first one, so the write has one effect however often it arrives.
//!
//! The request id is stored in the log frame of the write itself, so write and result are always both present or both
//! absent. Applying the entry stores the result, and restart points contain all stored results.
//!
//! A transaction over several shards is committed before its records are visible. From then on, a repeated request
//! waits for them (`two_phase`).
//!
//! A client sends its requests on one or more request slots (`api/request.rs`). One result is stored per request slot.
//! It expires after a time given by the client, measured by commit times. At most `STORED_REQUEST_RESULTS_MAX` results are stored;
//! beyond that, an old one is removed.

use std::sync::Arc;

use imbl::{HashMap, OrdSet};

use crate::collection::CollectionId;
use crate::disk::fields::{BinaryField, U16PrefixedVec, impl_binary_field};
use crate::error::{Error, Reason, Result};
use crate::limits::{REQUEST_RESULT_SECONDS_MAX, STORED_REQUEST_RESULTS_MAX};
use crate::proof::Positions;
use crate::shard::entry::WriteBatch;
use crate::shard::prepared::TxnId;

/// Returns the error for a request that reuses the id of a different request.
pub fn request_id_reused_error(hint: &str) -> Error {
    Error::because(Reason::RequestIdReused, format!("another request had this name; {hint}"))
}

/// The digest of a transaction, whose content is not hashed. It also replaces the hash of a request whose documents were
/// erased.
pub(crate) const NO_DIGEST: u64 = 0;
/// Results of automatically numbered requests expire within this time. Those of transactions are kept
/// longer.
const SHORT_TTL_US: i64 = 2 * 3600 * 1_000_000;
/// Encoded size of a request id in a log frame.
pub(in crate::shard) const IDEMPOTENCY_KEY_BYTES: usize = 36;

/// A request id with a hash of the request's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// Identifies a sequence of numbered requests of one client, of which one is in flight at a time.
    pub request_slot: [u8; 16],
    /// Number of the request on its request slot.
    pub request_number: u64,
    /// Hash of the request's contents.
    pub digest: u64,
    /// How long the result is stored.
    pub ttl_seconds: u32,
}
impl_binary_field!(IdempotencyKey { request_slot, request_number, digest, ttl_seconds });

impl IdempotencyKey {
    /// Encodes it for a log frame: `request_slot 16, number u64, digest u64, ttl_seconds u32`, little-endian.
    pub fn encode(&self) -> [u8; IDEMPOTENCY_KEY_BYTES] {
        let mut bytes = [0; IDEMPOTENCY_KEY_BYTES];
        bytes[..16].copy_from_slice(&self.request_slot);
        bytes[16..24].copy_from_slice(&self.request_number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.digest.to_le_bytes());
        bytes[32..].copy_from_slice(&self.ttl_seconds.to_le_bytes());
        bytes
    }

    /// Decodes the bytes from a log frame. Returns `None` if the entry has no request id.
    pub fn decode(bytes: &[u8]) -> Option<IdempotencyKey> {
        let bytes: &[u8; IDEMPOTENCY_KEY_BYTES] = bytes.try_into().ok()?;
        BinaryField::decode_from(&mut &bytes[..])
    }
}

/// The stored result of a request: the positions of its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestResult {
    /// Number of the request on its request slot.
    pub number: u64,
    /// Hash of the request's contents.
    pub digest: u64,
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// When the result expires, compared with commit times.
    pub expires_at_us: i64,
    /// Transaction id, if the caller opened a transaction.
    pub txn: Option<[u8; 16]>,
    /// Collection, first sequence number and number of records, for each collection written to.
    pub seq_ranges: Arc<[(CollectionId, u64, u32)]>,
}

/// The stored results of idempotent requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestResults {
    /// The newest result of each request slot.
    results: HashMap<[u8; 16], RequestResult>,
    /// The expiry time and the request slot of each result.
    by_expiry: OrdSet<(i64, [u8; 16])>,
}

impl RequestResults {
    /// Returns the stored result of this request, if there is one. Fails with `invalid_argument` if another request
    /// had the same id, or if the request slot has a newer request.
    pub fn find(&self, key: &IdempotencyKey) -> Result<Option<&RequestResult>> {
        let Some(result) = self.results.get(&key.request_slot) else { return Ok(None) };
        if result.number > key.request_number {
            return Err(Error::invalid("the request is older than the last one on its lane"));
        }
        if result.number < key.request_number {
            return Ok(None);
        }
        // The result of an erased write only reports the erasure, so any request may get it.
        let is_erased_write = result.digest == NO_DIGEST && result.txn.is_none();
        if result.digest != key.digest && !is_erased_write {
            return Err(request_id_reused_error(
                "that write is stored, and this one differs from it; a repetition needs nothing more, \
                 and a new write needs a new name",
            ));
        }
        Ok(Some(result))
    }

    /// Stores the result of a batch. Removes expired results.
    pub(in crate::shard) fn record_result(&mut self, key: &IdempotencyKey, batch: &WriteBatch) {
        let seq_ranges = batch
            .parts
            .iter()
            .map(|part| (part.collection, part.first_seq, part.record_slots.len() as u32));
        self.store(key, batch.time_us, batch.txn, seq_ranges.collect());
    }

    /// Like [`RequestResults::record_result`], for a transaction that was prepared. Meanwhile a collection may have arrived from
    /// another group, with its part of the same result.
    pub(in crate::shard) fn record_prepared_result(
        &mut self,
        key: &IdempotencyKey,
        batch: &WriteBatch,
    ) {
        let stored = self
            .results
            .get(&key.request_slot)
            .filter(|stored| !stored.seq_ranges.is_empty())
            .cloned();
        self.record_result(key, batch);
        if let Some(stored) =
            stored.filter(|it| (it.number, it.txn) == (key.request_number, batch.txn))
        {
            self.merge_seq_ranges(key.request_slot, &stored);
        }
    }

    /// Records that the transaction `txn` of a request is committed. [`RequestResults::record_result`] adds its records when they are
    /// visible.
    pub(in crate::shard) fn record_committing(
        &mut self,
        key: &IdempotencyKey,
        txn: TxnId,
        time_us: i64,
    ) {
        // A restart point can contain results of later entries.
        let stored = self.results.get(&key.request_slot);
        if stored.is_none_or(|stored| stored.number < key.request_number) {
            self.store(key, time_us, Some(txn.0), Arc::new([]));
        }
    }

    fn store(
        &mut self,
        key: &IdempotencyKey,
        time_us: i64,
        txn: Option<[u8; 16]>,
        seq_ranges: Arc<[(CollectionId, u64, u32)]>,
    ) {
        let IdempotencyKey { request_slot, request_number: number, digest, ttl_seconds } = *key;
        let expires_at_us = time_us + i64::from(ttl_seconds) * 1_000_000;
        self.insert(
            request_slot,
            RequestResult { number, digest, time_us, expires_at_us, txn, seq_ranges },
        );
        while let Some((oldest_expiry_us, request_slot)) = self.next_to_remove(time_us) {
            self.by_expiry.remove(&(oldest_expiry_us, request_slot));
            self.results.remove(&request_slot);
        }
    }

    /// Returns a result that has expired at `time_us`, or an old one if there are too many.
    fn next_to_remove(&self, time_us: i64) -> Option<(i64, [u8; 16])> {
        let first = self.by_expiry.get_min()?;
        if first.0 < time_us {
            return Some(*first);
        }
        if self.results.len() <= STORED_REQUEST_RESULTS_MAX {
            return None;
        }
        self.oldest(time_us)
    }

    /// Returns the entry of `by_expiry` for the oldest result.
    fn oldest(&self, time_us: i64) -> Option<(i64, [u8; 16])> {
        let first = self.by_expiry.get_min()?;
        // If all others are kept for a day, the one that expires first is the one that was just stored.
        let long_lived = self.by_expiry.get_next(&(time_us + SHORT_TTL_US, [0; 16]));
        let candidates = std::iter::once(first).chain(long_lived);
        candidates
            .min_by_key(|(_, request_slot)| self.results.get(request_slot).map(|it| it.time_us))
            .copied()
    }

    /// Removes the hashes of requests that wrote some of these records of a collection. Returns whether there were
    /// any.
    pub(in crate::shard) fn erase_digests(
        &mut self,
        collection: CollectionId,
        erased_seqs: &Positions,
    ) -> bool {
        let overlaps_records = |(id, first_seq, count): &(CollectionId, u64, u32)| {
            *id == collection && erased_seqs.overlaps(*first_seq, first_seq + u64::from(*count))
        };
        let stored = self.results.iter().filter(|(_, result)| result.digest != NO_DIGEST);
        let found = stored.filter(|(_, result)| result.seq_ranges.iter().any(overlaps_records));
        let request_slots: Vec<[u8; 16]> = found.map(|(request_slot, _)| *request_slot).collect();
        for request_slot in &request_slots {
            if let Some(result) = self.results.get_mut(request_slot) {
                result.digest = NO_DIGEST;
            }
        }
        !request_slots.is_empty()
    }

    /// Stores a result. It replaces an older one of the same request slot.
    pub(in crate::shard) fn insert(&mut self, request_slot: [u8; 16], result: RequestResult) {
        let older = self.results.get(&request_slot);
        if older.is_some_and(|older| older.number > result.number) {
            return;
        }
        if let Some(older) = older {
            self.by_expiry.remove(&(older.expires_at_us, request_slot));
        }
        self.by_expiry.insert((result.expires_at_us, request_slot));
        self.results.insert(request_slot, result);
    }

    /// Returns the results of the requests that wrote to a collection, without their records in other collections.
    pub(in crate::shard) fn for_collection(&self, collection: CollectionId) -> RequestResults {
        let mut matching_results = RequestResults::default();
        for (request_slot, result) in self.iter() {
            if let Some(part) = result.seq_ranges.iter().find(|(id, ..)| *id == collection) {
                matching_results.insert(
                    *request_slot,
                    RequestResult { seq_ranges: Arc::new([*part]), ..result.clone() },
                );
            }
        }
        matching_results
    }

    /// Adds the results of another group. A transaction may have written to both groups.
    pub(in crate::shard) fn merge(&mut self, others: &RequestResults) {
        others
            .iter()
            .for_each(|(request_slot, result)| self.merge_seq_ranges(*request_slot, result));
    }

    /// Stores a result, together with the parts that are known of it.
    fn merge_seq_ranges(&mut self, request_slot: [u8; 16], result: &RequestResult) {
        let is_same = |existing: &&RequestResult| {
            (existing.number, existing.txn) == (result.number, result.txn)
        };
        let existing = self.results.get(&request_slot).filter(is_same).unwrap_or(result);
        let parts = existing.seq_ranges.iter().filter(|part| !result.seq_ranges.contains(part));
        let parts = parts.chain(&*result.seq_ranges).copied().collect();
        // The client has received the time of the transaction's primary shard, which is the earliest one.
        let time_us = existing.time_us.min(result.time_us);
        let digest = if existing.digest == NO_DIGEST { NO_DIGEST } else { result.digest };
        self.insert(
            request_slot,
            RequestResult { seq_ranges: parts, time_us, digest, ..result.clone() },
        );
    }

    /// Returns all results, in the order in which they expire.
    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = (&[u8; 16], &RequestResult)> {
        self.by_expiry
            .iter()
            .filter_map(|(_, request_slot)| Some((request_slot, self.results.get(request_slot)?)))
    }

    /// Returns the results of names from before the feature level 7, with their request slots.
    pub(crate) fn names(&self) -> impl Iterator<Item = (&[u8; 16], &RequestResult)> {
        let ttl_us = i64::from(REQUEST_RESULT_SECONDS_MAX) * 1_000_000;
        self.iter().filter(move |(_, it)| it.number == 0 && it.expires_at_us - it.time_us >= ttl_us)
    }

    /// Returns the number of stored results.
    pub fn len(&self) -> usize {
        self.results.len()
    }

    /// Whether no result is stored.
    pub fn is_empty(&self) -> bool {
        self.results.is_empty()
    }
}

/// Encoded as `count u32`, then per result `request_slot 16, number u64, digest u64, time_us i64,
/// expires_at_us i64, has_txn u8, txn 16, parts u16`, and per part `collection 16, first_seq u64, count u32`.
impl BinaryField for RequestResults {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.len() as u32).encode_to(out);
        for (request_slot, result) in self.iter() {
            let RequestResult { number, digest, time_us, expires_at_us, txn, seq_ranges: parts } =
                result;
            (*request_slot, *number, *digest, *time_us, *expires_at_us).encode_to(out);
            (txn.is_some(), txn.unwrap_or_default(), U16PrefixedVec(parts.to_vec())).encode_to(out);
        }
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let mut results = RequestResults::default();
        for _ in 0..u32::decode_from(from)? {
            let (request_slot, number, digest, time_us, expires_at_us) =
                BinaryField::decode_from(from)?;
            let (has_txn, txn, parts): (bool, _, U16PrefixedVec<(CollectionId, u64, u32)>) =
                BinaryField::decode_from(from)?;
            let txn = has_txn.then_some(txn);
            let parts = parts.0.into();
            results.insert(
                request_slot,
                RequestResult { number, digest, time_us, expires_at_us, txn, seq_ranges: parts },
            );
        }
        Some(results)
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;

    fn idempotency_key(request_slot: u8, number: u64, ttl_seconds: u32) -> IdempotencyKey {
        IdempotencyKey {
            request_slot: [request_slot; 16],
            request_number: number,
            digest: 7,
            ttl_seconds,
        }
    }

    fn batch(time_us: i64) -> WriteBatch {
        WriteBatch { time_us, txn: None, parts: Vec::new(), payload: bytes::Bytes::new() }
    }

    #[test]
    fn an_idempotency_key_is_read_back() {
        let key = idempotency_key(3, 1 << 40, 60);
        assert_eq!(IdempotencyKey::decode(&key.encode()), Some(key));
        assert_eq!(IdempotencyKey::decode(b""), None);
    }

    #[test]
    fn a_request_slot_remembers_only_its_last_request() {
        let mut requests = RequestResults::default();
        requests.record_result(&idempotency_key(1, 1, 60), &batch(10));
        requests.record_result(&idempotency_key(1, 2, 60), &batch(20));
        assert_eq!(requests.len(), 1);
        assert!(requests.find(&idempotency_key(1, 1, 60)).is_err(), "of the past");
        assert_eq!(requests.find(&idempotency_key(1, 2, 60)).unwrap().unwrap().time_us, 20);
        assert!(requests.find(&idempotency_key(1, 3, 60)).unwrap().is_none());
        let other = IdempotencyKey { digest: 8, ..idempotency_key(1, 2, 60) };
        assert!(requests.find(&other).unwrap_err().detail().contains("another request"));
    }

    #[test]
    fn a_write_does_not_get_the_result_of_a_transaction() {
        let write = idempotency_key(1, 0, 60);
        let transaction = IdempotencyKey { digest: NO_DIGEST, ..write };
        let mut requests = RequestResults::default();
        requests.record_result(&transaction, &WriteBatch { txn: Some([3; 16]), ..batch(10) });
        assert!(requests.find(&transaction).unwrap().is_some());
        assert_eq!(requests.find(&write).unwrap_err().reason(), Some(Reason::RequestIdReused));
    }

    #[test]
    fn a_stored_result_is_removed_when_it_expires() {
        let mut requests = RequestResults::default();
        requests.record_result(&idempotency_key(1, 1, 1), &batch(0));
        requests.record_result(&idempotency_key(2, 1, 9), &batch(500_000));
        assert_eq!(requests.len(), 2);
        requests.record_result(&idempotency_key(3, 1, 9), &batch(1_000_001));
        assert!(requests.find(&idempotency_key(1, 1, 1)).unwrap().is_none());
        assert_eq!((requests.len(), requests.iter().count()), (2, 2));
    }

    #[test]
    fn a_full_store_removes_its_oldest_result_and_not_the_newest() {
        let key = |request_slot: usize, ttl_seconds| IdempotencyKey {
            request_slot: (request_slot as u128).to_be_bytes(),
            request_number: 1,
            digest: 1,
            ttl_seconds,
        };
        let mut requests = RequestResults::default();
        let long_lived_key = |request_slot| key(request_slot, 24 * 3600);
        for request_slot in 0..STORED_REQUEST_RESULTS_MAX {
            requests.store(&long_lived_key(request_slot), request_slot as i64, None, Arc::new([]));
        }
        let newest = key(STORED_REQUEST_RESULTS_MAX, 3600);
        requests.store(&newest, 60_000_000, None, Arc::new([]));
        let is_stored = |key: IdempotencyKey| requests.find(&key).unwrap().is_some();
        assert_eq!(
            [newest, long_lived_key(0), long_lived_key(1)].map(is_stored),
            [true, false, true]
        );
        assert_eq!(requests.len(), STORED_REQUEST_RESULTS_MAX);
    }
}
