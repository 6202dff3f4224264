//! Lets Python's main thread handle signals while it runs a long read itself. The engine asks after every few records
//! whether the read may continue, so Ctrl-C ends it, and a handler that returns lets it go on.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use blockdb::unstable::supervision::{HelperPermit, Supervisor, with_supervisor};
use blockdb::{Code, Error, Result};
use pyo3::prelude::*;

use crate::error::OrRaise;

/// Interval at which the main thread checks for signals.
pub const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(40);

/// Runs `read` without the interpreter. It must hold no lock that a signal's handler could need.
pub fn run_handling_signals<T: Send>(
    py: Python<'_>,
    read: impl FnOnce() -> Result<T> + Send,
) -> PyResult<T> {
    let (result, raised) = py.detach(|| {
        let checker = Rc::new(SignalChecker::default());
        (with_supervisor(checker.clone(), read), checker.raised.take())
    });
    raised.map_or_else(|| result.or_raise(py), Err)
}

#[derive(Default)]
struct SignalChecker {
    /// `None` until the engine asks for the first time, which a short read never does.
    next_check: Cell<Option<Instant>>,
    /// The exception of a handler. The caller gets it instead of the result.
    raised: Cell<Option<PyErr>>,
}

impl SignalChecker {
    fn run_handlers_if_due(&self) -> PyResult<()> {
        let next_check = self.next_check.get();
        if next_check.is_some_and(|due| Instant::now() < due) {
            return Ok(());
        }
        // The handlers of this check can make calls themselves.
        self.next_check.set(Some(Instant::now() + SIGNAL_POLL_INTERVAL));
        next_check.map_or(Ok(()), |_| Python::attach(|py| py.check_signals()))
    }
}

impl Supervisor for SignalChecker {
    fn check_cancelled(&self) -> Result<()> {
        let raised = self.raised.take().or_else(|| self.run_handlers_if_due().err());
        let Some(raised) = raised else { return Ok(()) };
        self.raised.set(Some(raised));
        Err(Error::new(Code::Unavailable, "a signal has ended the call"))
    }

    fn admit_long_work(&self) -> Result<()> {
        Ok(())
    }

    fn check_still_authorized(&self) -> Result<()> {
        Ok(())
    }

    fn release_cpu_permit(&self) {}

    fn try_helper_permit(&self) -> Option<Box<dyn HelperPermit>> {
        Some(Box::new(UnlimitedHelper))
    }
}

/// A program does not limit the threads of its queries.
struct UnlimitedHelper;

impl HelperPermit for UnlimitedHelper {
    fn is_contended(&self) -> bool {
        false
    }

    fn check_caller(&self) -> Result<()> {
        Ok(())
    }
}
