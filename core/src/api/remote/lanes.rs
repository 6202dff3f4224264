//! The ids of a client's writes. The client numbers its writes, and each one in progress has its own lane. So the server
//! recognizes a repeated write, and stores only one answer per lane.
//!
//! A write that was given up can arrive late, or wait in the server. So each call names such writes, and the server refuses
//! them, at the latest when they hold their locks. The header has ranges, which only writes in progress divide. So it stays short.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb_proto::v1;
use parking_lot::Mutex;

use crate::api::remote::line::is_passing;
use crate::api::remote::wire;
use crate::api::request::RequestId;
use crate::error::Result;
use crate::host::{Random, suspension};

/// How long the server stores the last answer of a lane, in seconds. Calls are repeated for a shorter time.
pub const KEEP_SECONDS: u32 = 3600;
/// The header with the writes that a client has given up: its id, and the bounds of the ranges. Each bound is written as its
/// distance from the previous one. All are hexadecimal, and separated by dots.
pub const GIVEN_UP: &str = "blockdb-given-up";
/// The header with the id of a client and the number of its operation, in the same form. Other writes have both in their request id.
pub const WRITE: &str = "blockdb-write";
/// Bounds in a header, which then has about 5 KB. Older ranges are joined, so the writes in progress between them fail.
const BOUNDS_MAX: usize = 2000;

/// The id of the client that has a lane. The last four bytes distinguish the lanes of one client.
pub fn client_of(lane: [u8; 16]) -> u128 {
    u128::from_be_bytes(lane) >> 32
}

/// Returns the client and the numbers in a header, unless it is malformed.
pub fn read(header: &str) -> Option<(u128, Vec<u64>)> {
    let (client, distances) = header.split_once('.')?;
    let mut last = 0_u64;
    let numbers = distances.split('.').take(BOUNDS_MAX).map(|distance| {
        last = last.checked_add(u64::from_str_radix(distance, 16).ok()?)?;
        Some(last)
    });
    Some((u128::from_str_radix(client, 16).ok()?, numbers.collect::<Option<_>>()?))
}

/// The writes whose end a client has not seen, and its lanes.
#[derive(Debug, Default)]
pub struct Writes(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    client: u128,
    last: u64,
    /// Whether each write was given up. A cancelled call sets its flag at once, before its caller can make the next call.
    open: BTreeMap<u64, Arc<AtomicBool>>,
    free_lanes: Vec<u32>,
    lanes: u32,
}

impl Writes {
    /// Draws the id of the client, so that no other client has its lanes.
    pub fn draw_client(&self, random: &dyn Random) {
        self.0.lock().client = client_of(random.array());
    }

    /// Numbers a write. It is given up when `is_cancelled` is set, or when it is dropped before [`Sent::end`].
    pub fn begin(self: &Arc<Self>, is_cancelled: Arc<AtomicBool>) -> Sent {
        let state = &mut *self.0.lock();
        let lane = state.free_lanes.pop().unwrap_or_else(|| {
            state.lanes = state.lanes.wrapping_add(1);
            state.lanes
        });
        state.last += 1;
        state.open.insert(state.last, is_cancelled);
        Sent { writes: self.clone(), client: state.client, lane, number: state.last }
    }

    /// Runs `act` with the caller's request id, or else with a new one. After a temporary error, the write is given up. The
    /// first step must run on the caller's thread, because it takes the flag of the call.
    pub async fn request<T, F: Future<Output = Result<T>>>(
        self: &Arc<Self>,
        given: Option<RequestId>,
        act: impl FnOnce(v1::RequestId) -> F,
    ) -> Result<T> {
        if let Some(id) = given {
            return act(wire::request(&id)).await;
        }
        let sent = self.begin(suspension::stop_flag());
        let lane = ((sent.client << 32) | u128::from(sent.lane)).to_be_bytes();
        let done = act(wire::request(&RequestId::new(lane, sent.number, KEEP_SECONDS))).await;
        if !done.as_ref().is_err_and(is_passing) {
            sent.end();
        }
        done
    }

    /// The value of the header [`GIVEN_UP`], or `None` if no write was given up. It includes all that earlier values have named.
    pub fn header(&self) -> Option<String> {
        let mut state = self.0.lock();
        let (mut bounds, mut start, mut joined) = (Vec::new(), 0, Vec::new());
        for (number, is_given_up) in &state.open {
            match (is_given_up.load(Ordering::Acquire), &mut bounds[..]) {
                (false, _) => start = number + 1,
                (true, [.., from, end]) if *from == start => {
                    joined.push(std::mem::replace(end, number + 1) - 1);
                }
                (true, _) => bounds.extend([start, number + 1]),
            }
        }
        // The last write of a range is enough to find the range again.
        joined.iter().for_each(|number| drop(state.open.remove(number)));
        if bounds.len() > BOUNDS_MAX {
            bounds.splice(..=bounds.len() - BOUNDS_MAX, [0]);
            state.open = state.open.split_off(&(bounds[1] - 1));
        }
        let first = format!("{:x}.{:x}", state.client, *bounds.first()?);
        Some(bounds.windows(2).fold(first, |text, it| text + &format!(".{:x}", it[1] - it[0])))
    }
}

/// A write in progress.
#[derive(Debug)]
pub struct Sent {
    writes: Arc<Writes>,
    pub(super) client: u128,
    lane: u32,
    pub(super) number: u64,
}

impl Sent {
    /// Notes that the server has ended the write. Until then, a later write on its lane would have to wait for it. A write that
    /// was cancelled before stays given up.
    pub fn end(self) {
        let mut state = self.writes.0.lock();
        state.free_lanes.push(self.lane);
        if state.open.get(&self.number).is_some_and(|flag| !flag.load(Ordering::Acquire)) {
            state.open.remove(&self.number);
        }
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        let mut state = self.writes.0.lock();
        state.open.entry(self.number).and_modify(|flag| *flag = Arc::new(AtomicBool::new(true)));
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
    fn request(writes: &Arc<Writes>, result: Result<()>) -> v1::RequestId {
        let used = Cell::new(None);
        let mut request = pin!(writes.request(None, |id| {
            used.set(Some(id));
            ready(result)
        }));
        let ended = request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(ended.is_ready());
        used.take().unwrap()
    }

    #[test]
    fn concurrent_writes_use_different_lanes() {
        let writes = Arc::<Writes>::default();
        writes.draw_client(&*Host::real().random);
        let (outer, inner) = (writes.begin(Arc::default()), writes.begin(Arc::default()));
        assert_ne!(outer.lane, inner.lane);
        let (first, second) = (request(&writes, Ok(())), request(&writes, Ok(())));
        assert_eq!(client_of(first.lane[..].try_into().unwrap()), outer.client);
        assert_eq!((first.lane, first.number + 1), (second.lane, second.number));
    }

    #[test]
    fn a_write_without_a_final_result_is_given_up_and_keeps_its_lane() {
        let writes = Arc::<Writes>::default();
        let first = request(&writes, Ok(()));
        for (code, is_final) in [(Code::DuplicateKey, true), (Code::Timeout, false)] {
            assert_eq!(request(&writes, Err(Error::new(code, "no"))).lane, first.lane);
            assert_eq!(request(&writes, Ok(())).lane == first.lane, is_final, "{code:?}");
            assert_eq!(writes.header().is_none(), is_final, "{code:?}");
        }
    }

    fn bounds(writes: &Writes) -> Vec<u64> {
        writes.header().map_or(Vec::new(), |header| read(&header).unwrap().1)
    }

    #[test]
    fn only_a_write_in_progress_divides_the_ranges() {
        let (writes, is_cancelled) = (Arc::<Writes>::default(), Arc::<AtomicBool>::default());
        let begin = || writes.begin(Arc::default());
        begin().end();
        assert_eq!(writes.header(), None);
        (0..10_000).for_each(|_| drop(begin()));
        let (awaited, cancelled, last) = (begin(), writes.begin(is_cancelled.clone()), begin());
        assert_eq!(bounds(&writes), [0, awaited.number]);

        is_cancelled.store(true, Ordering::Release);
        assert_eq!(bounds(&writes), [0, awaited.number, cancelled.number, last.number]);
        awaited.end();
        cancelled.end();
        assert_eq!(bounds(&writes), [0, last.number]);
        assert_eq!(writes.0.lock().open.len(), 2);
    }

    #[test]
    fn a_full_header_still_names_all_writes_that_were_given_up() {
        let writes = Arc::<Writes>::default();
        let mut all = Vec::from_iter((0..2 * BOUNDS_MAX).map(|_| writes.begin(Arc::default())));
        all.retain(|sent| sent.number % 2 == 1);
        let full = bounds(&writes);
        assert_eq!((full.len(), full[0], full[1]), (BOUNDS_MAX, 0, BOUNDS_MAX as u64 + 3));
        assert_eq!(full.last(), Some(&(2 * BOUNDS_MAX as u64 + 1)));
        assert!(writes.header().unwrap().len() < 5000);
        assert_eq!(bounds(&writes), full);
    }

    #[test]
    fn a_malformed_header_names_nothing() {
        assert_eq!(read("a.1.10"), Some((10, vec![1, 17])));
        for header in ["", "a", "a.", "x.1", "a.1.x", "a.ffffffffffffffff.1"] {
            assert_eq!(read(header), None, "{header}");
        }
    }
}
