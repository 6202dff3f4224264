//! Shows other threads whether a read waits for input.

use std::io::{Read, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A source whose reads are observed.
pub struct StallDetectingReader {
    inner: Box<dyn Read + Send>,
    is_waiting: Arc<AtomicBool>,
}

impl StallDetectingReader {
    /// Sets `is_waiting` while a read of `raw` is under way.
    pub fn new(raw: Box<dyn Read + Send>, is_waiting: Arc<AtomicBool>) -> Self {
        StallDetectingReader { inner: raw, is_waiting }
    }
}

impl Read for StallDetectingReader {
    fn read(&mut self, buf: &mut [u8]) -> Result<usize> {
        self.is_waiting.store(true, Ordering::Release);
        let read_result = self.inner.read(buf);
        self.is_waiting.store(false, Ordering::Release);
        read_result
    }
}
