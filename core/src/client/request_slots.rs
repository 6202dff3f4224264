//! The ids of a client's writes. The client numbers its writes, and each one in progress has its own request slot,
//! which the protocol calls `lane`. So the server recognizes a repeated write, and stores only one response per slot.
//!
//! A write counts as cancelled when the client stops waiting for it, also after a timeout. It can still arrive late,
//! or wait in the server. So each call names such writes, and the server refuses them, at the latest when they hold
//! their locks. The header has ranges, which only writes in progress divide. So it stays short.
//!
//! A new leader or an earlier server does not know these ranges, but refuses a lower number on a slot. Only a
//! put can replace a later write. So the next put of a key also takes the slot of one that was cancelled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb_proto::v1;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::api::request::RequestId;
use crate::client::transport::is_transient;
use crate::client::wire;
use crate::error::Result;
use crate::host::locks::Mutex;
use crate::host::{Random, suspension};

/// How long the server stores the last response of a slot, in seconds. Calls are repeated for a shorter time.
pub const RESPONSE_RETENTION_SECONDS: u32 = 3600;
/// The header with the writes that a client has cancelled: its id, and the bounds of the ranges. Each bound is written
/// as its distance from the previous one. All are hexadecimal, and separated by dots.
pub const CANCELLED_WRITES_HEADER: &str = "blockdb-given-up";
/// The header with the id of a client and the number of its operation, in the same form. Other writes have both in their request id.
pub const WRITE_ID_HEADER: &str = "blockdb-write";
/// Bounds in a header, which then has about 5 KB. Older ranges are joined, so the writes in progress between them fail.
const HEADER_BOUNDS_MAX: usize = 2000;
/// With more puts than this, the slots of those that were cancelled are forgotten. A client has fewer calls in
/// progress.
const PENDING_PUTS_MAX: usize = 16_384;

/// The id of the client that has a slot. The last four bytes distinguish the slots of one client.
pub fn client_id_from_slot(slot: [u8; 16]) -> u128 {
    u128::from_be_bytes(slot) >> 32
}

/// Parses the value of [`CANCELLED_WRITES_HEADER`] or [`WRITE_ID_HEADER`]. Returns the id of the client and
/// the numbers, unless the value is malformed.
pub fn read(header: &str) -> Option<(u128, Vec<u64>)> {
    let (client, distances) = header.split_once('.')?;
    let mut last = 0_u64;
    let numbers = distances.split('.').take(HEADER_BOUNDS_MAX).map(|distance| {
        last = last.checked_add(u64::from_str_radix(distance, 16).ok()?)?;
        Some(last)
    });
    Some((u128::from_str_radix(client, 16).ok()?, numbers.collect::<Option<_>>()?))
}

/// The writes whose end a client has not seen, and its slots.
#[derive(Debug, Default)]
pub struct WriteTracker(Mutex<TrackerState>);

/// The state of `WriteTracker`. Its one mutex assigns the number and the slot of a write together.
#[derive(Debug, Default)]
struct TrackerState {
    /// The random id of the client, which is part of the id of each slot.
    client_id: u128,
    /// The number of the newest write. All slots share this counter.
    last_number: u64,
    /// Whether each write was cancelled. A cancelled call sets its flag at once, before its caller can make the next
    /// call.
    unresolved_writes: BTreeMap<u64, Arc<AtomicBool>>,
    /// The numbers of the puts that the server may still execute, by the hash of their key and their slot.
    pending_puts: BTreeMap<(u64, u32), u64>,
    /// The slots whose last write has ended, and which can be reused.
    free_slots: Vec<u32>,
    /// The number of the newest slot.
    last_slot: u32,
}

impl WriteTracker {
    /// Draws the id of the client, so that no other client has its slots.
    pub fn assign_random_client_id(&self, random: &dyn Random) {
        self.0.lock().client_id = client_id_from_slot(random.random_bytes());
    }

    /// Numbers a write. It is cancelled when `is_cancelled` is set, or when it is dropped before
    /// [`InFlightWrite::complete`].
    pub fn begin(self: &Arc<Self>, is_cancelled: Arc<AtomicBool>) -> InFlightWrite {
        self.begin_with_key(None, is_cancelled)
    }

    fn begin_with_key(
        self: &Arc<Self>,
        key_hash: Option<u64>,
        is_cancelled: Arc<AtomicBool>,
    ) -> InFlightWrite {
        let TrackerState {
            client_id,
            last_number,
            unresolved_writes,
            pending_puts,
            free_slots,
            last_slot,
        } = &mut *self.0.lock();
        let is_still_awaited = |write_number: &u64| {
            unresolved_writes.get(write_number).is_some_and(|it| !it.load(Ordering::Acquire))
        };
        let mut puts_of_key = key_hash
            .iter()
            .flat_map(|key_hash| pending_puts.range((*key_hash, 0)..=(*key_hash, u32::MAX)));
        let inherited_slot = puts_of_key
            .find(|(_, write_number)| !is_still_awaited(write_number))
            .map(|(key_and_slot, _)| key_and_slot.1);
        let slot = inherited_slot.or_else(|| free_slots.pop()).unwrap_or_else(|| {
            *last_slot = last_slot.wrapping_add(1);
            *last_slot
        });
        if pending_puts.len() >= PENDING_PUTS_MAX {
            pending_puts.retain(|_, write_number| is_still_awaited(write_number));
        }
        *last_number += 1;
        unresolved_writes.insert(*last_number, is_cancelled);
        pending_puts.extend(key_hash.map(|key_hash| ((key_hash, slot), *last_number)));
        let tracker = self.clone();
        let keeps_slot = inherited_slot.is_some();
        InFlightWrite {
            tracker,
            client_id: *client_id,
            slot,
            number: *last_number,
            key_hash,
            should_keep_slot: keeps_slot,
        }
    }

    /// Runs `send` with the caller's request id, or else with a new one. After a temporary error, the write counts as
    /// cancelled. The first poll must run on the caller's thread, because it takes the cancellation flag of the call.
    /// `put_target` has the collection and the key of a put.
    pub async fn send_with_request_id<T, F: Future<Output = Result<T>>>(
        self: &Arc<Self>,
        caller_id: Option<RequestId>,
        put_target: Option<(&str, &str)>,
        send: impl FnOnce(v1::RequestId) -> F,
    ) -> Result<T> {
        if let Some(id) = caller_id {
            return send(wire::encode_request_id(&id)).await;
        }
        let key_hash = put_target.map(|(collection_name, key)| {
            xxh3_64_with_seed(key.as_bytes(), xxh3_64(collection_name.as_bytes()))
        });
        let mut write = self.begin_with_key(key_hash, suspension::current_cancellation_flag());
        let slot_id = ((write.client_id << 32) | u128::from(write.slot)).to_be_bytes();
        let result = send(wire::encode_request_id(&RequestId::new(
            slot_id,
            write.number,
            RESPONSE_RETENTION_SECONDS,
        )))
        .await;
        // The server does not store errors, so a put that has failed does not exclude the earlier one.
        write.should_keep_slot &= result.is_err();
        if !result.as_ref().is_err_and(|error| is_transient(error) || error.outcome_unknown()) {
            write.complete();
        }
        result
    }

    /// The value of the header [`CANCELLED_WRITES_HEADER`], or `None` if no write was cancelled. It includes all that earlier values
    /// have named.
    pub fn cancelled_writes_header(&self) -> Option<String> {
        let mut state = self.0.lock();
        let mut bounds = Vec::new();
        let mut start = 0;
        let mut merged_numbers = Vec::new();
        for (number, is_cancelled) in &state.unresolved_writes {
            match (is_cancelled.load(Ordering::Acquire), &mut bounds[..]) {
                (false, _) => start = number + 1,
                (true, [.., from, end]) if *from == start => {
                    merged_numbers.push(std::mem::replace(end, number + 1) - 1);
                }
                (true, _) => bounds.extend([start, number + 1]),
            }
        }
        // The last write of a range is enough to find the range again.
        merged_numbers.iter().for_each(|number| drop(state.unresolved_writes.remove(number)));
        if bounds.len() > HEADER_BOUNDS_MAX {
            bounds.splice(..=bounds.len() - HEADER_BOUNDS_MAX, [0]);
            state.unresolved_writes = state.unresolved_writes.split_off(&(bounds[1] - 1));
        }
        let header_start = format!("{:x}.{:x}", state.client_id, *bounds.first()?);
        Some(
            bounds
                .windows(2)
                .fold(header_start, |text, it| text + &format!(".{:x}", it[1] - it[0])),
        )
    }
}

/// A write in progress.
#[derive(Debug)]
pub struct InFlightWrite {
    tracker: Arc<WriteTracker>,
    pub(super) client_id: u128,
    slot: u32,
    pub(super) number: u64,
    /// The hash of its key, if it is a put.
    key_hash: Option<u64>,
    /// Whether an earlier put on its slot can still take effect.
    should_keep_slot: bool,
}

impl InFlightWrite {
    /// Notes that the server has ended the write. Until then, a later write on its slot would have to wait for it. A
    /// write that was cancelled before stays cancelled.
    pub fn complete(self) {
        let mut state = self.tracker.0.lock();
        let put_key = self.key_hash.map(|key_hash| (key_hash, self.slot));
        // A later put may have the slot by now.
        if !self.should_keep_slot
            && put_key.is_none_or(|put_key| state.pending_puts.get(&put_key) == Some(&self.number))
        {
            put_key.and_then(|put_key| state.pending_puts.remove(&put_key));
            state.free_slots.push(self.slot);
        }
        if state
            .unresolved_writes
            .get(&self.number)
            .is_some_and(|flag| !flag.load(Ordering::Acquire))
        {
            state.unresolved_writes.remove(&self.number);
        }
    }
}

impl Drop for InFlightWrite {
    fn drop(&mut self) {
        let mut state = self.tracker.0.lock();
        state
            .unresolved_writes
            .entry(self.number)
            .and_modify(|flag| *flag = Arc::new(AtomicBool::new(true)));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::error::{Code, Error};
    use crate::host::Host;

    /// Makes a request whose result is already known. Returns its id.
    fn simulate_request(tracker: &Arc<WriteTracker>, result: Result<()>) -> v1::RequestId {
        simulate_put(tracker, None, result)
    }

    fn simulate_put(
        tracker: &Arc<WriteTracker>,
        key: Option<&str>,
        result: Result<()>,
    ) -> v1::RequestId {
        let used_id = Cell::new(None);
        let mut request =
            pin!(tracker.send_with_request_id(None, key.map(|key| ("notes", key)), |id| {
                used_id.set(Some(id));
                ready(result)
            }));
        let poll_result = request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll_result.is_ready());
        used_id.take().unwrap()
    }

    #[test]
    fn concurrent_writes_use_different_slots() {
        let tracker = Arc::<WriteTracker>::default();
        tracker.assign_random_client_id(&*Host::real().random);
        let outer = tracker.begin(Arc::default());
        let inner = tracker.begin(Arc::default());
        assert_ne!(outer.slot, inner.slot);
        let first = simulate_request(&tracker, Ok(()));
        let second = simulate_request(&tracker, Ok(()));
        assert_eq!(client_id_from_slot(first.lane[..].try_into().unwrap()), outer.client_id);
        assert_eq!((first.lane, first.number + 1), (second.lane, second.number));
    }

    #[test]
    fn a_write_without_a_final_result_is_cancelled_and_keeps_its_slot() {
        let tracker = Arc::<WriteTracker>::default();
        let first = simulate_request(&tracker, Ok(()));
        for (code, is_final) in [(Code::DuplicateKey, true), (Code::Timeout, false)] {
            assert_eq!(simulate_request(&tracker, Err(Error::new(code, "no"))).lane, first.lane);
            assert_eq!(simulate_request(&tracker, Ok(())).lane == first.lane, is_final, "{code:?}");
            assert_eq!(tracker.cancelled_writes_header().is_none(), is_final, "{code:?}");
        }
    }

    #[test]
    fn the_next_put_of_a_key_takes_the_slot_of_a_cancelled_one() {
        let tracker = Arc::<WriteTracker>::default();
        let slot = |key, code: Option<Code>| {
            simulate_put(&tracker, Some(key), code.map_or(Ok(()), |it| Err(Error::new(it, "no"))))
                .lane
        };
        let first = slot("a", Some(Code::Timeout));
        assert_ne!(slot("b", None), first);
        assert_eq!(slot("a", Some(Code::SchemaViolation)), first);
        assert_ne!(slot("b", None), first);
        assert_eq!(slot("a", None), first);
        assert_eq!(slot("b", None), first, "the lane is free again");

        let is_cancelled = Arc::<AtomicBool>::default();
        let begin = |flag| tracker.begin_with_key(Some(1), flag);
        let earlier = begin(is_cancelled.clone());
        let concurrent = begin(Arc::default());
        assert_ne!(earlier.slot, concurrent.slot);
        is_cancelled.store(true, Ordering::Release);
        let later = begin(Arc::default());
        assert_eq!(later.slot, earlier.slot);
        earlier.complete();
        assert_ne!(tracker.begin(Arc::default()).slot, later.slot);
    }

    fn header_bounds(tracker: &WriteTracker) -> Vec<u64> {
        tracker.cancelled_writes_header().map_or(Vec::new(), |header| read(&header).unwrap().1)
    }

    #[test]
    fn only_a_write_in_progress_divides_the_ranges() {
        let tracker = Arc::<WriteTracker>::default();
        let is_cancelled = Arc::<AtomicBool>::default();
        let begin = || tracker.begin(Arc::default());
        begin().complete();
        assert_eq!(tracker.cancelled_writes_header(), None);
        (0..10_000).for_each(|_| drop(begin()));
        let pending_write = begin();
        let cancelled = tracker.begin(is_cancelled.clone());
        let last = begin();
        assert_eq!(header_bounds(&tracker), [0, pending_write.number]);

        is_cancelled.store(true, Ordering::Release);
        assert_eq!(
            header_bounds(&tracker),
            [0, pending_write.number, cancelled.number, last.number]
        );
        pending_write.complete();
        cancelled.complete();
        assert_eq!(header_bounds(&tracker), [0, last.number]);
        assert_eq!(tracker.0.lock().unresolved_writes.len(), 2);
    }

    #[test]
    fn a_full_header_still_names_all_cancelled_writes() {
        let tracker = Arc::<WriteTracker>::default();
        let mut writes =
            Vec::from_iter((0..2 * HEADER_BOUNDS_MAX).map(|_| tracker.begin(Arc::default())));
        writes.retain(|write| write.number % 2 == 1);
        let full_bounds = header_bounds(&tracker);
        assert_eq!(
            (full_bounds.len(), full_bounds[0], full_bounds[1]),
            (HEADER_BOUNDS_MAX, 0, HEADER_BOUNDS_MAX as u64 + 3)
        );
        assert_eq!(full_bounds.last(), Some(&(2 * HEADER_BOUNDS_MAX as u64 + 1)));
        assert!(tracker.cancelled_writes_header().unwrap().len() < 5000);
        assert_eq!(header_bounds(&tracker), full_bounds);
    }

    #[test]
    fn a_malformed_header_names_nothing() {
        assert_eq!(read("a.1.10"), Some((10, vec![1, 17])));
        for header in ["", "a", "a.", "x.1", "a.1.x", "a.ffffffffffffffff.1"] {
            assert_eq!(read(header), None, "{header}");
        }
    }
}
