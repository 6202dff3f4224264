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
//! It expires after a time given by the client, measured by commit times. At most `REQUESTS_MAX` results are stored;
//! beyond that, an old one is removed.

use std::sync::Arc;

use imbl::{HashMap, OrdSet};

use crate::collection::CollectionId;
use crate::disk::fields::{Field, Short, fields};
use crate::error::{Error, Reason, Result};
use crate::limits::REQUESTS_MAX;
use crate::proof::Positions;
use crate::shard::entry::Batch;
use crate::shard::prepared::TxnId;

/// Returns the error for a request that reuses the id of a different request.
pub fn id_reused(remark: &str) -> Error {
    Error::because(Reason::RequestIdReused, format!("another request had this name; {remark}"))
}

/// Replaces the hash of a request whose documents were erased. Then any request with the same id gets its result.
const FORGOTTEN: u64 = 0;
/// Results of automatically numbered requests expire within this time. Those with an id from the caller are kept
/// longer.
const SHORT_KEEP_US: i64 = 2 * 3600 * 1_000_000;
/// Encoded size of a request id in a log frame.
pub(in crate::shard) const MARK_BYTES: usize = 36;

/// A request id with a hash of the request's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Identifies a sequence of numbered requests of one client, of which one is in flight at a time.
    pub lane: [u8; 16],
    /// Number of the request on its request slot.
    pub number: u64,
    /// Hash of the request's contents.
    pub digest: u64,
    /// How long the result is stored.
    pub keep_seconds: u32,
}
fields!(Mark { lane, number, digest, keep_seconds });

impl Mark {
    /// Encodes it for a log frame: `lane 16, number u64, digest u64, keep_seconds u32`, little-endian.
    pub fn encode(&self) -> [u8; MARK_BYTES] {
        let mut bytes = [0; MARK_BYTES];
        bytes[..16].copy_from_slice(&self.lane);
        bytes[16..24].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.digest.to_le_bytes());
        bytes[32..].copy_from_slice(&self.keep_seconds.to_le_bytes());
        bytes
    }

    /// Decodes the bytes from a log frame. Returns `None` if the entry has no request id.
    pub fn decode(bytes: &[u8]) -> Option<Mark> {
        let bytes: &[u8; MARK_BYTES] = bytes.try_into().ok()?;
        Field::take(&mut &bytes[..])
    }
}

/// The stored result of a request: the positions of its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Number of the request on its request slot.
    pub number: u64,
    /// Hash of the request's contents.
    pub digest: u64,
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// When the result expires, compared with commit times.
    pub keep_until_us: i64,
    /// Transaction id, if the caller opened a transaction.
    pub txn: Option<[u8; 16]>,
    /// Collection, first sequence number and number of records, for each collection written to.
    pub parts: Arc<[(CollectionId, u64, u32)]>,
}

/// The stored results of idempotent requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Requests {
    /// The newest result of each request slot.
    answers: HashMap<[u8; 16], Answer>,
    /// The expiry time and the request slot of each result.
    by_end: OrdSet<(i64, [u8; 16])>,
}

impl Requests {
    /// Returns the stored result of this request, if there is one. Fails with `invalid_argument` if another request
    /// had the same id, or if the request slot has a newer request.
    pub fn find(&self, mark: &Mark) -> Result<Option<&Answer>> {
        let Some(answer) = self.answers.get(&mark.lane) else { return Ok(None) };
        if answer.number > mark.number {
            return Err(Error::invalid("the request is older than the last one on its lane"));
        }
        if answer.number < mark.number {
            return Ok(None);
        }
        if answer.digest != mark.digest && answer.digest != FORGOTTEN {
            return Err(id_reused("use a new one for each new request"));
        }
        Ok(Some(answer))
    }

    /// Stores the result of a batch. Removes expired results.
    pub(in crate::shard) fn note(&mut self, mark: &Mark, batch: &Batch) {
        let parts = batch
            .parts
            .iter()
            .map(|part| (part.collection, part.first_seq, part.slots.len() as u32));
        self.store(mark, batch.time_us, batch.txn, parts.collect());
    }

    /// Like [`Requests::note`], for a transaction that was prepared. Meanwhile a collection may have arrived from
    /// another group, with its part of the same result.
    pub(in crate::shard) fn note_prepared(&mut self, mark: &Mark, batch: &Batch) {
        let known = self.answers.get(&mark.lane).filter(|known| !known.parts.is_empty()).cloned();
        self.note(mark, batch);
        if let Some(known) = known.filter(|it| (it.number, it.txn) == (mark.number, batch.txn)) {
            self.add_parts(mark.lane, &known);
        }
    }

    /// Records that the transaction `txn` of a request is committed. [`Requests::note`] adds its records when they are
    /// visible.
    pub(in crate::shard) fn note_committing(&mut self, mark: &Mark, txn: TxnId, time_us: i64) {
        // A restart point can contain results of later entries.
        let known = self.answers.get(&mark.lane);
        if known.is_none_or(|known| known.number < mark.number) {
            self.store(mark, time_us, Some(txn.0), Arc::new([]));
        }
    }

    fn store(
        &mut self,
        mark: &Mark,
        time_us: i64,
        txn: Option<[u8; 16]>,
        parts: Arc<[(CollectionId, u64, u32)]>,
    ) {
        let Mark { lane, number, digest, keep_seconds } = *mark;
        let keep_until_us = time_us + i64::from(keep_seconds) * 1_000_000;
        self.insert(lane, Answer { number, digest, time_us, keep_until_us, txn, parts });
        while let Some((end_us, lane)) = self.next_to_remove(time_us) {
            self.by_end.remove(&(end_us, lane));
            self.answers.remove(&lane);
        }
    }

    /// Returns a result that has expired at `time_us`, or an old one if there are too many.
    fn next_to_remove(&self, time_us: i64) -> Option<(i64, [u8; 16])> {
        let first = self.by_end.get_min()?;
        if first.0 < time_us {
            return Some(*first);
        }
        if self.answers.len() <= REQUESTS_MAX {
            return None;
        }
        // If all others are kept for a day, the one that expires first is the one that was just stored.
        let lasting = self.by_end.get_next(&(time_us + SHORT_KEEP_US, [0; 16]));
        let candidates = std::iter::once(first).chain(lasting);
        candidates.min_by_key(|(_, lane)| self.answers.get(lane).map(|it| it.time_us)).copied()
    }

    /// Removes the hashes of requests that wrote some of these records of a collection. Returns whether there were
    /// any.
    pub(in crate::shard) fn forget(
        &mut self,
        collection: CollectionId,
        records: &Positions,
    ) -> bool {
        let wrote = |(id, first_seq, count): &(CollectionId, u64, u32)| {
            *id == collection && records.meets(*first_seq, first_seq + u64::from(*count))
        };
        let known = self.answers.iter().filter(|(_, answer)| answer.digest != FORGOTTEN);
        let found = known.filter(|(_, answer)| answer.parts.iter().any(wrote));
        let lanes: Vec<[u8; 16]> = found.map(|(lane, _)| *lane).collect();
        for lane in &lanes {
            if let Some(answer) = self.answers.get_mut(lane) {
                answer.digest = FORGOTTEN;
            }
        }
        !lanes.is_empty()
    }

    /// Stores a result. It replaces an older one of the same request slot.
    pub(in crate::shard) fn insert(&mut self, lane: [u8; 16], answer: Answer) {
        let older = self.answers.get(&lane);
        if older.is_some_and(|older| older.number > answer.number) {
            return;
        }
        if let Some(older) = older {
            self.by_end.remove(&(older.keep_until_us, lane));
        }
        self.by_end.insert((answer.keep_until_us, lane));
        self.answers.insert(lane, answer);
    }

    /// Returns the results of the requests that wrote to a collection, without their records in other collections.
    pub(in crate::shard) fn about(&self, collection: CollectionId) -> Requests {
        let mut found = Requests::default();
        for (lane, answer) in self.iter() {
            if let Some(part) = answer.parts.iter().find(|(id, ..)| *id == collection) {
                found.insert(*lane, Answer { parts: Arc::new([*part]), ..answer.clone() });
            }
        }
        found
    }

    /// Adds the results of another group. A transaction may have written to both groups.
    pub(in crate::shard) fn merge(&mut self, others: &Requests) {
        others.iter().for_each(|(lane, answer)| self.add_parts(*lane, answer));
    }

    /// Stores a result, together with the parts that are known of it.
    fn add_parts(&mut self, lane: [u8; 16], answer: &Answer) {
        let is_same = |own: &&Answer| (own.number, own.txn) == (answer.number, answer.txn);
        let own = self.answers.get(&lane).filter(is_same).unwrap_or(answer);
        let parts = own.parts.iter().filter(|part| !answer.parts.contains(part));
        let parts = parts.chain(&*answer.parts).copied().collect();
        // The client has received the time of the primary, which is the earliest one.
        let time_us = own.time_us.min(answer.time_us);
        let digest = if own.digest == FORGOTTEN { FORGOTTEN } else { answer.digest };
        self.insert(lane, Answer { parts, time_us, digest, ..answer.clone() });
    }

    /// Returns all results, in the order in which they expire.
    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = (&[u8; 16], &Answer)> {
        self.by_end.iter().filter_map(|(_, lane)| Some((lane, self.answers.get(lane)?)))
    }

    /// Returns the number of stored results.
    pub fn len(&self) -> usize {
        self.answers.len()
    }

    /// Whether no result is stored.
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }
}

/// Encoded as `count u32`, then per result `lane 16, number u64, digest u64, time i64, keep_until i64, has_txn u8,
/// txn 16, parts u16`, and per part `collection 16, first_seq u64, count u32`.
impl Field for Requests {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        for (lane, answer) in self.iter() {
            let Answer { number, digest, time_us, keep_until_us, txn, parts } = answer;
            (*lane, *number, *digest, *time_us, *keep_until_us).put(out);
            (txn.is_some(), txn.unwrap_or_default(), Short(parts.to_vec())).put(out);
        }
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let mut requests = Requests::default();
        for _ in 0..u32::take(from)? {
            let (lane, number, digest, time_us, keep_until_us) = Field::take(from)?;
            let (has_txn, txn, parts): (_, _, Short<(CollectionId, u64, u32)>) = Field::take(from)?;
            let txn = Some(txn).filter(|_| has_txn);
            let parts = parts.0.into();
            requests.insert(lane, Answer { number, digest, time_us, keep_until_us, txn, parts });
        }
        Some(requests)
    }
}

#[cfg(all(test, not(explored)))]
mod tests {
    use super::*;

    fn mark(lane: u8, number: u64, keep_seconds: u32) -> Mark {
        Mark { lane: [lane; 16], number, digest: 7, keep_seconds }
    }

    fn batch(time_us: i64) -> Batch {
        Batch { time_us, txn: None, parts: Vec::new(), payload: bytes::Bytes::new() }
    }

    #[test]
    fn a_name_is_read_back() {
        let mark = mark(3, 1 << 40, 60);
        assert_eq!(Mark::decode(&mark.encode()), Some(mark));
        assert_eq!(Mark::decode(b""), None);
    }

    #[test]
    fn a_lane_remembers_only_its_last_request() {
        let mut requests = Requests::default();
        requests.note(&mark(1, 1, 60), &batch(10));
        requests.note(&mark(1, 2, 60), &batch(20));
        assert_eq!(requests.len(), 1);
        assert!(requests.find(&mark(1, 1, 60)).is_err(), "of the past");
        assert_eq!(requests.find(&mark(1, 2, 60)).unwrap().unwrap().time_us, 20);
        assert!(requests.find(&mark(1, 3, 60)).unwrap().is_none());
        let other = Mark { digest: 8, ..mark(1, 2, 60) };
        assert!(requests.find(&other).unwrap_err().detail().contains("another request"));
    }

    #[test]
    fn a_stored_result_is_removed_when_it_expires() {
        let mut requests = Requests::default();
        requests.note(&mark(1, 1, 1), &batch(0));
        requests.note(&mark(2, 1, 9), &batch(500_000));
        assert_eq!(requests.len(), 2);
        requests.note(&mark(3, 1, 9), &batch(1_000_001));
        assert!(requests.find(&mark(1, 1, 1)).unwrap().is_none());
        assert_eq!((requests.len(), requests.iter().count()), (2, 2));
    }

    #[test]
    fn a_full_store_removes_its_oldest_result_and_not_the_newest() {
        let mark = |lane: usize, keep_seconds| Mark {
            lane: (lane as u128).to_be_bytes(),
            number: 1,
            digest: 1,
            keep_seconds,
        };
        let mut requests = Requests::default();
        let named = |lane| mark(lane, 24 * 3600);
        for lane in 0..REQUESTS_MAX {
            requests.store(&named(lane), lane as i64, None, Arc::new([]));
        }
        let newest = mark(REQUESTS_MAX, 3600);
        requests.store(&newest, 60_000_000, None, Arc::new([]));
        let has = |mark: Mark| requests.find(&mark).unwrap().is_some();
        assert_eq!([newest, named(0), named(1)].map(has), [true, false, true]);
        assert_eq!(requests.len(), REQUESTS_MAX);
    }
}
