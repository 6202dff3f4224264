//! Writes that their clients have given up. One that arrives after a later call of its client must not be executed.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use blockdb::{Code, Error, RequestId, Result};

/// Beyond this number of lanes, all are forgotten. The next call of a client names its own again.
const LANES_MAX: usize = 1 << 16;

/// The highest number of each lane. A client names only its newest writes, and has no further use for lower numbers.
#[derive(Debug, Default)]
pub struct Refused(Mutex<BTreeMap<[u8; 16], u64>>);

impl Refused {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<[u8; 16], u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the writes that a call names.
    pub fn add(&self, writes: impl Iterator<Item = ([u8; 16], u64)>) {
        let mut all = self.lock();
        if all.len() >= LANES_MAX {
            all.clear();
        }
        for (lane, number) in writes {
            let highest = all.entry(lane).or_insert(number);
            *highest = number.max(*highest);
        }
    }

    /// Fails if the client has given up this write.
    pub fn check(&self, id: &RequestId) -> Result<()> {
        match self.lock().get(&id.lane).is_some_and(|highest| id.number <= *highest) {
            true => Err(Error::new(Code::PreconditionFailed, "its client has given this write up")),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_before_a_named_one_on_its_lane_are_refused() {
        let refused = Refused::default();
        refused.add([([1; 16], 40), ([1; 16], 9)].into_iter());
        let passes =
            |lane: u8, number: u64| refused.check(&RequestId::new([lane; 16], number, 60)).is_ok();
        assert_eq!([1, 9, 40, 41].map(|number| passes(1, number)), [false, false, false, true]);
        assert!(passes(2, 1));
    }
}
