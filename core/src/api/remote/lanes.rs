//! Request ids for a client's writes. Each write in progress has its own lane, and the numbers on a lane
//! increase. So the server recognizes a repeated write, and stores only one answer per lane.

use std::sync::{Mutex, PoisonError};

use blockdb_proto::v1;

use crate::api::remote::line::is_passing;
use crate::api::remote::wire;
use crate::api::request::RequestId;
use crate::error::Result;
use crate::host::Random;

/// How long the server stores the last answer of a lane, in seconds. Calls are repeated for a shorter time.
pub const KEEP_SECONDS: u32 = 3600;

/// The lanes of a client.
#[derive(Debug)]
pub struct Lanes {
    /// The random part of all lanes of this client. The lanes differ in their last four bytes.
    client: [u8; 16],
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    free: Vec<RequestId>,
    made: u32,
}

impl Lanes {
    /// Creates lanes that no other client has.
    pub fn new(random: &dyn Random) -> Self {
        let client: [u8; 16] = random.array();
        Lanes { client, state: Mutex::default() }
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
        let id = self.take();
        let done = act(wire::request(&id)).await;
        if !done.as_ref().is_err_and(is_passing) {
            self.state.lock().unwrap_or_else(PoisonError::into_inner).free.push(id);
        }
        done
    }

    fn take(&self) -> RequestId {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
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
    use crate::error::{Code, Error};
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
        let lanes = Lanes::new(&*Host::real().random);
        let (outer, inner) = (lanes.take(), lanes.take());
        assert_ne!(outer.lane, inner.lane);
        let (first, second) = (request(&lanes, Ok(())), request(&lanes, Ok(())));
        assert_eq!((first.lane, first.number + 1), (second.lane, second.number));
    }

    #[test]
    fn a_lane_is_not_used_again_while_the_server_may_work_on_its_last_request() {
        let lanes = Lanes::new(&*Host::real().random);
        let first = request(&lanes, Ok(()));
        for (code, is_reused) in [(Code::DuplicateKey, true), (Code::Timeout, false)] {
            assert_eq!(request(&lanes, Err(Error::new(code, "no"))).lane, first.lane);
            assert_eq!(request(&lanes, Ok(())).lane == first.lane, is_reused, "{code:?}");
        }
    }
}
