//! Request ids for a client's writes. Each write in progress has its own lane, and the numbers on a lane
//! increase. So the server recognizes a repeated write, and stores only one answer per lane.
//!
//! The server also refuses a number that is lower than the last one on its lane. So the next `put` of a key takes over the
//! lane of one that was given up, which may still be on its way. All other calls name such writes in a header, and the server
//! refuses them if they arrive afterwards, for example over a connection that seemed to be broken.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb_proto::v1;
use parking_lot::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::api::remote::line::is_passing;
use crate::api::remote::wire;
use crate::api::request::RequestId;
use crate::error::{Error, Result};
use crate::host::Random;

/// How long the server stores the last answer of a lane, in seconds. Calls are repeated for a shorter time.
pub const KEEP_SECONDS: u32 = 3600;
/// With more puts than this, those that were given up are forgotten. A client has fewer calls in progress.
const PUTS_MAX: usize = 16_384;
/// The header with the writes that a client has given up, separated by commas. Each is `LANE.NUMBER`, both hexadecimal.
pub const GIVEN_UP: &str = "blockdb-given-up";
/// The header with the id of an operation that changes something, in the same form.
pub const WRITE: &str = "blockdb-write";
/// [`GIVEN_UP`] names at most so many, each for as long as TCP repeats a packet.
const NAMED_MAX: (usize, Duration) = (32, Duration::from_secs(15 * 60));

/// The newest writes whose end a client has not seen.
#[derive(Debug, Default)]
pub struct GivenUp(Mutex<VecDeque<(Instant, String)>>);

impl GivenUp {
    /// The value of the header, if it has one.
    pub fn header(&self) -> Option<String> {
        let mut all = self.0.lock();
        all.retain(|it| it.0.elapsed() < NAMED_MAX.1);
        (!all.is_empty()).then(|| Vec::from_iter(all.iter().map(|it| &*it.1)).join(","))
    }

    /// The lanes and numbers in a header. Malformed ones name no request.
    pub fn read(header: &str) -> impl Iterator<Item = ([u8; 16], u64)> {
        header.split(',').take(NAMED_MAX.0).filter_map(|id| {
            let (lane, number) = id.split_once('.')?;
            let lane = u128::from_str_radix(lane, 16).ok()?;
            Some((lane.to_be_bytes(), u64::from_str_radix(number, 16).ok()?))
        })
    }
}

/// A write on its way. It counts as given up if it is dropped with its id.
struct Sent(Arc<GivenUp>, Option<RequestId>);

impl Sent {
    /// Takes the result, and returns whether it is final.
    fn end(mut self, error: Option<&Error>) -> bool {
        self.1.take_if(|_| !error.is_some_and(is_passing)).is_some()
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let Some(id) = &self.1 {
            let mut all = self.0.0.lock();
            all.truncate(NAMED_MAX.0 - 1);
            all.push_front((Instant::now(), name(&id.lane, id.number)));
        }
    }
}

/// A request id in a header.
fn name(lane: &[u8; 16], number: u64) -> String {
    format!("{:x}.{number:x}", u128::from_be_bytes(*lane))
}

/// The lanes of a client.
#[derive(Debug)]
pub struct Lanes {
    /// The random part of all lanes of this client. The lanes differ in their last four bytes.
    client: [u8; 16],
    state: Mutex<State>,
    given_up: Arc<GivenUp>,
}

#[derive(Debug, Default)]
struct State {
    free: Vec<RequestId>,
    made: u32,
    /// The puts that the server may still execute, by the hash of their key and their lane, with their number and
    /// whether they were given up.
    puts: BTreeMap<(u64, [u8; 16]), (u64, Arc<AtomicBool>)>,
}

impl Lanes {
    /// Creates lanes that no other client has.
    pub fn new(random: &dyn Random, given_up: Arc<GivenUp>) -> Self {
        Lanes { client: random.array(), state: Mutex::default(), given_up }
    }

    /// Runs `act` with the caller's request id, or else with a new one. After a temporary error, the server may still
    /// execute the request, and a later one on the same lane would have to wait for it. So this lane is not used again,
    /// also if the caller stops waiting.
    pub async fn request<T, F>(
        &self,
        given: Option<RequestId>,
        act: impl FnOnce(v1::RequestId) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        if let Some(id) = given {
            return act(wire::request(&id)).await;
        }
        let id = self.take(&mut self.state.lock());
        let sent = Sent(self.given_up.clone(), Some(id));
        let done = act(wire::request(&id)).await;
        if sent.end(done.as_ref().err()) {
            self.state.lock().free.push(id);
        }
        done
    }

    /// Returns the header [`WRITE`] of an operation, and a function to call when the server has answered it.
    pub fn begin_operation(self: &Arc<Self>) -> (String, impl FnOnce() + use<>) {
        let (lanes, id) = (self.clone(), self.take(&mut self.state.lock()));
        let sent = Sent(self.given_up.clone(), Some(id));
        let end = move || {
            sent.end(None);
            lanes.state.lock().free.push(id);
        };
        (name(&id.lane, id.number), end)
    }

    /// Returns the id for a put of `key`, and a function that takes its result. `is_given_up` is set when its caller
    /// cancels it.
    pub fn begin_put(
        self: &Arc<Self>,
        collection: &str,
        key: &str,
        is_given_up: Arc<AtomicBool>,
    ) -> (RequestId, impl FnOnce(Option<&Error>) + use<>) {
        let hash = xxh3_64_with_seed(key.as_bytes(), xxh3_64(collection.as_bytes()));
        let mut state = self.state.lock();
        let mut of_key = state.puts.range((hash, [0; 16])..=(hash, [u8::MAX; 16]));
        let earlier = of_key.find(|(_, (_, flag))| flag.load(Ordering::Acquire));
        let next = earlier.map(|(at, put)| RequestId::new(at.1, put.0 + 1, KEEP_SECONDS));
        let id = next.unwrap_or_else(|| self.take(&mut state));
        if state.puts.len() >= PUTS_MAX {
            state.puts.retain(|_, (_, flag)| !flag.load(Ordering::Acquire));
        }
        let at = (hash, id.lane);
        state.puts.insert(at, (id.number, is_given_up));
        let (lanes, sent) = (self.clone(), Sent(self.given_up.clone(), Some(id)));
        let end = move |error: Option<&Error>| {
            sent.end(error);
            let mut state = lanes.state.lock();
            // A later put may have the lane by now.
            let Some(put) = state.puts.get_mut(&at).filter(|put| put.0 == id.number) else {
                return;
            };
            // The server does not store errors, so a put that has failed does not exclude the earlier one.
            if error.is_some_and(|error| next.is_some() || is_passing(error)) {
                put.1 = Arc::new(AtomicBool::new(true));
            } else {
                state.puts.remove(&at);
                state.free.push(id);
            }
        };
        (id, end)
    }

    fn take(&self, state: &mut State) -> RequestId {
        if let Some(mut id) = state.free.pop() {
            id.number += 1;
            return id;
        }
        let mut lane = self.client;
        lane[12..].copy_from_slice(&state.made.to_le_bytes());
        state.made += 1;
        RequestId::new(lane, 1, KEEP_SECONDS)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::error::Code;
    use crate::host::Host;

    /// Makes a request whose result is already known. Returns its id.
    fn request(lanes: &Lanes, result: Result<()>) -> v1::RequestId {
        let used = Cell::new(None);
        let mut request = pin!(lanes.request(None, |id| {
            used.set(Some(id));
            ready(result)
        }));
        let ended = request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(ended.is_ready());
        used.take().unwrap()
    }

    #[test]
    fn concurrent_writes_use_different_lanes() {
        let lanes = Lanes::new(&*Host::real().random, Arc::default());
        let take = || lanes.take(&mut lanes.state.lock());
        let (outer, inner) = (take(), take());
        assert_ne!(outer.lane, inner.lane);
        let (first, second) = (request(&lanes, Ok(())), request(&lanes, Ok(())));
        assert_eq!((first.lane, first.number + 1), (second.lane, second.number));
    }

    #[test]
    fn a_lane_is_not_used_again_while_the_server_may_work_on_its_last_request() {
        let lanes = Lanes::new(&*Host::real().random, Arc::default());
        let first = request(&lanes, Ok(()));
        for (code, is_reused) in [(Code::DuplicateKey, true), (Code::Timeout, false)] {
            assert_eq!(request(&lanes, Err(Error::new(code, "no"))).lane, first.lane);
            assert_eq!(request(&lanes, Ok(())).lane == first.lane, is_reused, "{code:?}");
        }
    }

    #[test]
    fn the_header_names_the_newest_writes_without_a_final_result() {
        let lanes = Arc::new(Lanes::new(&*Host::real().random, Arc::default()));
        let named = || Vec::from_iter(GivenUp::read(&lanes.given_up.header().unwrap_or_default()));
        request(&lanes, Ok(()));
        request(&lanes, Err(Error::new(Code::DuplicateKey, "no")));
        assert_eq!(lanes.given_up.header(), None);
        let dropped = lanes.begin_put("notes", "a", Arc::default()).0;
        assert_eq!(named(), [(dropped.lane, dropped.number)]);
        for _ in 0..NAMED_MAX.0 {
            request(&lanes, Err(Error::new(Code::Timeout, "no")));
        }
        assert!(named().len() == NAMED_MAX.0 && named().iter().all(|it| it.0 != dropped.lane));
    }

    #[test]
    fn the_next_put_of_a_key_follows_a_cancelled_one_on_its_lane() {
        let lanes = Arc::new(Lanes::new(&*Host::real().random, Arc::default()));
        let begin = |key| lanes.begin_put("notes", key, Arc::default());
        let is_cancelled = Arc::<AtomicBool>::default();
        let (first, end_first) = lanes.begin_put("notes", "a", is_cancelled.clone());
        assert_ne!(begin("a").0.lane, first.lane, "its caller still waits");
        is_cancelled.store(true, Ordering::Release);
        assert_ne!(begin("b").0.lane, first.lane);

        let (second, end_second) = begin("a");
        assert_eq!((second.lane, second.number), (first.lane, first.number + 1));
        end_first(None);
        end_second(Some(&Error::new(Code::SchemaViolation, "no")));
        assert_ne!(request(&lanes, Ok(())).lane, wire::request(&first).lane);

        let (third, end_third) = begin("a");
        assert_eq!((third.lane, third.number), (first.lane, first.number + 2));
        end_third(None);
        assert_eq!(begin("c").0.lane, first.lane, "the lane is free again");
    }
}
