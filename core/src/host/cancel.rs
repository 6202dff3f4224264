//! Ends long work early. The work checks a [`Cancellation`] between its steps.

use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::{AtomicBool, Ordering};

/// Tells long work when to end: a [`CancelFlag`], or a closure if there are several reasons.
pub trait Cancellation {
    /// Fails with the reason if the work has to end.
    fn check(&self) -> Result<()>;
}

impl<F: Fn() -> Result<()>> Cancellation for F {
    fn check(&self) -> Result<()> {
        self()
    }
}

/// A request to end long work. Work that must complete gets `CancelFlag::default()`, which no other thread knows.
#[derive(Debug, Default)]
pub struct CancelFlag(AtomicBool);

impl CancelFlag {
    /// Lets all further checks fail.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Lets later work run again.
    pub fn reset(&self) {
        self.0.store(false, Ordering::Release);
    }

    /// Whether the work has to end.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl Cancellation for CancelFlag {
    fn check(&self) -> Result<()> {
        match self.is_cancelled() {
            true => Err(Error::new(Code::Closed, "the database is being closed")),
            false => Ok(()),
        }
    }
}
