//! Steps that other callers wait for, and which therefore must not wait for the archive. [`try_without_archive`] runs such a step
//! with local files and caches only. If it needs a request, the caller releases its locks, and runs the step again.

use std::cell::Cell;

use super::sync::thread_local;
use crate::error::{Code, Error, Result};

thread_local! {
    /// Whether the current attempt has needed a request. `None` outside of attempts.
    static HAS_NEEDED_ARCHIVE: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Runs `step` without requests to the archive. Returns `None` if it needs one.
pub fn try_without_archive<T>(step: impl FnOnce() -> T) -> Option<T> {
    /// Continues the outer attempt, also after a panic.
    struct RestoreOnDrop(Option<bool>);
    impl Drop for RestoreOnDrop {
        fn drop(&mut self) {
            HAS_NEEDED_ARCHIVE.with(|has_needed_archive| has_needed_archive.set(self.0));
        }
    }
    let _guard = RestoreOnDrop(
        HAS_NEEDED_ARCHIVE.with(|has_needed_archive| has_needed_archive.replace(Some(false))),
    );
    let result = step();
    (HAS_NEEDED_ARCHIVE.with(Cell::get) == Some(false)).then_some(result)
}

/// Whether the current thread must not wait for the archive.
pub fn is_active() -> bool {
    HAS_NEEDED_ARCHIVE.with(Cell::get).is_some()
}

/// Must be called before each request to the archive. Ends the attempt as failed if there is one. The error only leads
/// back to [`try_without_archive`]. Its code is not `unavailable`, which would mean an outage.
pub fn check_may_fetch() -> Result<()> {
    if !is_active() {
        return Ok(());
    }
    HAS_NEEDED_ARCHIVE.with(|has_needed_archive| has_needed_archive.set(Some(true)));
    Err(Error::new(Code::Internal, "this step must not wait for the archive"))
}
