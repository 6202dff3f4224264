//! The batches that the reading thread of an import hands to the writing thread. Full batches come through a channel.
//! While the input delivers nothing, the writing thread takes the batch that is being filled. So events that arrive
//! slowly through a pipe are stored in time, and files are still stored in full batches.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use blockdb::{Code, Error, Result};

use super::Conversions;
use super::parse::{BatchSavepoint, ImportBatch};
use crate::Observer;

/// Interval for checking for an interrupt while no full batch arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A batch that is not full is taken after this many intervals without a full one.
const IDLE_POLLS_MAX: u32 = 5;

/// How many rows the inputs have had so far.
#[derive(Debug, Default)]
pub struct InputCounts {
    /// The documents in batches, including the rejected ones.
    documents: AtomicU64,
    left_out: AtomicU64,
}

impl InputCounts {
    /// Adds rows that are in no batch, such as titles and totals.
    pub fn add_left_out(&self, count: u64) {
        self.left_out.fetch_add(count, Ordering::Relaxed);
    }

    pub fn left_out(&self) -> u64 {
        self.left_out.load(Ordering::Relaxed)
    }

    /// The number of all rows.
    pub fn read(&self) -> u64 {
        self.documents.load(Ordering::Relaxed) + self.left_out()
    }
}

/// The batch that the reading thread fills.
#[derive(Debug, Default)]
pub struct OpenBatch {
    pub batch: ImportBatch,
    /// Whether the batch must not be stored yet, because no document had the key field so far.
    pub awaits_key_field: bool,
    /// Whether an earlier batch was handed over.
    pub has_sent_batch: bool,
    /// Where the documents of the current input begin in the batch. `None` if some were handed over with an earlier one.
    input_start: Option<BatchSavepoint>,
}

impl OpenBatch {
    /// Takes the batch and begins the next one.
    pub fn take(&mut self) -> ImportBatch {
        self.has_sent_batch = true;
        self.input_start = None;
        std::mem::take(&mut self.batch)
    }

    /// Notes that the following documents belong to the next input.
    pub fn begin_input(&mut self) {
        self.input_start = Some(self.batch.savepoint());
    }

    /// Removes all documents of the current input. Returns false if some were handed over.
    pub fn discard_current_input(&mut self) -> bool {
        let Some(input_start) = &self.input_start else { return false };
        self.batch.rollback_to(input_start);
        true
    }
}

/// Locks the open batch. After a panic of the reading thread the import ends anyway.
pub fn lock_open_batch(open_batch: &Mutex<OpenBatch>) -> MutexGuard<'_, OpenBatch> {
    open_batch.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The reading thread, and the receiver for its batches. The thread is not joined before the end of the input, because a
/// read from a pipe may block forever.
pub struct BatchReceiver {
    receiver: Receiver<Result<ImportBatch>>,
    thread: Option<JoinHandle<()>>,
    observer: Arc<dyn Observer>,
    /// The open batch, and whether the reading thread waits for input. `None` if only full batches are stored.
    open_batch: Option<(Arc<Mutex<OpenBatch>>, Arc<AtomicBool>)>,
    /// The batch or error that [`BatchReceiver::next_if`] has received, but not returned.
    peeked: Option<Result<ImportBatch>>,
    /// Number of intervals without a full batch.
    idle_polls: u32,
    /// Whether a batch was returned since the last pause.
    has_batch_since_pause: bool,
    /// Whether a pause of the input is returned as an empty batch.
    pub yields_empty_batch_on_pause: bool,
    /// Applied to each batch that is returned.
    pub conversions: Conversions,
    pub counts: Arc<InputCounts>,
}

impl BatchReceiver {
    pub fn new(
        receiver: Receiver<Result<ImportBatch>>,
        thread: JoinHandle<()>,
        observer: Arc<dyn Observer>,
        open_batch: Option<(Arc<Mutex<OpenBatch>>, Arc<AtomicBool>)>,
        counts: Arc<InputCounts>,
    ) -> Self {
        BatchReceiver {
            receiver,
            thread: Some(thread),
            observer,
            open_batch,
            peeked: None,
            idle_polls: 0,
            has_batch_since_pause: true,
            yields_empty_batch_on_pause: false,
            conversions: Conversions::default(),
            counts,
        }
    }

    /// Returns the next batch if it arrives soon and `is_wanted` accepts it. Only `next` notices the end of the input.
    pub fn next_if(&mut self, is_wanted: impl FnOnce(&ImportBatch) -> bool) -> Option<ImportBatch> {
        if self.peeked.is_none() && !self.observer.is_cancelled() {
            self.peeked =
                self.receiver.recv_timeout(POLL_INTERVAL).ok().map(|it| self.apply_conversions(it));
        }
        self.peeked.take_if(|next| next.as_ref().is_ok_and(is_wanted))?.ok()
    }

    /// Takes the open batch if the input delivers nothing at the moment.
    fn take_open_batch(&mut self) -> Option<Result<ImportBatch>> {
        let (open_batch, is_waiting_for_input) = self.open_batch.as_ref()?;
        let mut open_batch = lock_open_batch(open_batch);
        let document_count = open_batch.batch.len();
        if !is_waiting_for_input.load(Ordering::Acquire) || open_batch.awaits_key_field {
            return None;
        }
        if document_count == 0 {
            let is_pause =
                self.yields_empty_batch_on_pause && std::mem::take(&mut self.has_batch_since_pause);
            return is_pause.then(|| Ok(ImportBatch::default()));
        }
        self.has_batch_since_pause = true;
        // The thread waits for input, so it has sent all earlier batches. It cannot add documents before the lock is
        // released.
        Some(self.receiver.try_recv().unwrap_or_else(|_| Ok(open_batch.take())))
    }

    fn apply_conversions(&self, batch: Result<ImportBatch>) -> Result<ImportBatch> {
        let mut batch = batch?;
        self.counts.documents.fetch_add(batch.len() as u64, Ordering::Relaxed);
        self.conversions.apply(&mut batch);
        Ok(batch)
    }

    /// Waits for the next batch of the reading thread.
    fn receive(&mut self) -> Option<Result<ImportBatch>> {
        loop {
            if self.observer.is_cancelled() {
                let interrupted = Error::new(Code::Unavailable, "the import was interrupted");
                self.yields_empty_batch_on_pause = false;
                return self.take_open_batch().or(Some(Err(interrupted)));
            }
            match self.receiver.recv_timeout(POLL_INTERVAL) {
                Ok(batch) => {
                    self.idle_polls = 0;
                    self.has_batch_since_pause = true;
                    return Some(batch);
                }
                Err(RecvTimeoutError::Timeout) => self.idle_polls += 1,
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if self.idle_polls >= IDLE_POLLS_MAX
                && let Some(batch) = self.take_open_batch()
            {
                self.idle_polls = 0;
                return Some(batch);
            }
        }
        // Report a panic of the thread, so that it is not mistaken for the end of the input.
        match self.thread.take()?.join() {
            Ok(()) => None,
            Err(_) => {
                Some(Err(Error::new(Code::Internal, "the thread that reads the input panicked")))
            }
        }
    }
}

impl Iterator for BatchReceiver {
    type Item = Result<ImportBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.peeked.take().or_else(|| self.receive().map(|it| self.apply_conversions(it)))
    }
}
