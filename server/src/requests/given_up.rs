//! Writes that their clients have given up. One that arrives after a later call of its client must not be executed.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use blockdb::{Code, Error, RequestId, Result};

/// Beyond this number, all are forgotten. The next call of a client names its own again.
const WRITES_MAX: usize = 1 << 16;

/// Their lanes and numbers.
#[derive(Debug, Default)]
pub struct Refused(Mutex<BTreeSet<([u8; 16], u64)>>);

impl Refused {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<([u8; 16], u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the writes that a call names.
    pub fn add(&self, writes: impl Iterator<Item = ([u8; 16], u64)>) {
        let mut all = self.lock();
        if all.len() >= WRITES_MAX {
            all.clear();
        }
        all.extend(writes);
    }

    /// Fails if the client has given up this write.
    pub fn check(&self, id: &RequestId) -> Result<()> {
        match self.lock().contains(&(id.lane, id.number)) {
            true => Err(Error::new(Code::PreconditionFailed, "its client has given this write up")),
            false => Ok(()),
        }
    }
}
