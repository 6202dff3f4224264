//! Shows other threads whether a read waits for input.

use std::io::{Read, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A source whose reads are observed.
pub struct Watched {
    raw: Box<dyn Read + Send>,
    is_waiting: Arc<AtomicBool>,
}

impl Watched {
    /// Sets `is_waiting` while a read of `raw` is under way.
    pub fn new(raw: Box<dyn Read + Send>, is_waiting: Arc<AtomicBool>) -> Self {
        Watched { raw, is_waiting }
    }
}

impl Read for Watched {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        self.is_waiting.store(true, Ordering::Release);
        let read = self.raw.read(into);
        self.is_waiting.store(false, Ordering::Release);
        read
    }
}
