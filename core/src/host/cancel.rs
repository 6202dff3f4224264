//! Ends long work early. Its owner requests the end, and the work checks for it between its steps.

use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::{AtomicBool, Ordering};

/// A request to end long work. Work that must complete gets `Cancel::default()`, which no other thread knows.
#[derive(Debug, Default)]
pub struct Cancel(AtomicBool);

impl Cancel {
    /// Lets all further checks fail.
    pub fn request(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Lets later work run again.
    pub fn withdraw(&self) {
        self.0.store(false, Ordering::Release);
    }

    /// Whether the work has to end.
    pub fn is_requested(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Fails with `closed` if the work has to end.
    #[inline]
    pub fn check(&self) -> Result<()> {
        match self.is_requested() {
            true => Err(Error::new(Code::Closed, "the database is being closed")),
            false => Ok(()),
        }
    }
}
