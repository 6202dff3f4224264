//! Ending the threads of a test.

use std::sync::atomic::{AtomicBool, Ordering};

/// Sets a flag when it is dropped. Threads that loop until this flag is set then also end if an assertion fails, so
/// the test fails instead of hanging.
pub struct SetFlagOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetFlagOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
