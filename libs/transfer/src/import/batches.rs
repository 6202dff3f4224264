//! The batches that the reading thread of an import hands to the writing thread. Full batches come through a channel.
//! While the input delivers nothing, the writing thread takes the batch that is being filled. So events that arrive
//! slowly through a pipe are stored in time, and files are still stored in full batches.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use blockdb::{Code, Error, Result};

use super::Conversions;
use super::parse::{Batch, Mark};
use crate::Observer;

/// Interval for checking for an interrupt while no full batch arrives.
const POLL: Duration = Duration::from_millis(50);
/// A batch that is not full is taken after this many intervals without a full one.
const POLLS_MAX: u32 = 5;

/// The batch that the reading thread fills.
#[derive(Debug, Default)]
pub struct Open {
    pub batch: Batch,
    /// Whether the batch must not be stored yet, because no document had the key field so far.
    pub is_held: bool,
    /// Whether an earlier batch was handed over.
    pub has_begun: bool,
    /// Where the documents of the current input begin in the batch. `None` if some were handed over with an earlier one.
    begin: Option<Mark>,
}

impl Open {
    /// Takes the batch and begins the next one.
    pub fn take(&mut self) -> Batch {
        self.has_begun = true;
        self.begin = None;
        std::mem::take(&mut self.batch)
    }

    /// Notes that the following documents belong to the next input.
    pub fn begin_input(&mut self) {
        self.begin = Some(self.batch.mark());
    }

    /// Removes all documents of the current input. Returns false if some were handed over.
    pub fn forget_input(&mut self) -> bool {
        let Some(begin) = &self.begin else { return false };
        self.batch.cut(begin);
        true
    }
}

/// Locks the open batch. After a panic of the reading thread the import ends anyway.
pub fn locked(open: &Mutex<Open>) -> MutexGuard<'_, Open> {
    open.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The reading thread, and the receiver for its batches. The thread is not joined before the end of the input, because a
/// read from a pipe may block forever.
pub struct Batches {
    receiver: Receiver<Result<Batch>>,
    thread: Option<JoinHandle<()>>,
    observer: Arc<dyn Observer>,
    /// The open batch, and whether the reading thread waits for input. `None` if only full batches are stored.
    open: Option<(Arc<Mutex<Open>>, Arc<AtomicBool>)>,
    /// The batch or error that [`Batches::next_if`] has received, but not returned.
    declined: Option<Result<Batch>>,
    /// Number of intervals without a full batch.
    polls: u32,
    /// Whether a batch was returned since the last pause.
    is_flowing: bool,
    /// Whether a pause of the input is returned as an empty batch.
    pub reports_pauses: bool,
    /// Applied to each batch that is returned.
    pub conversions: Conversions,
}

impl Batches {
    pub fn new(
        receiver: Receiver<Result<Batch>>,
        thread: JoinHandle<()>,
        observer: Arc<dyn Observer>,
        open: Option<(Arc<Mutex<Open>>, Arc<AtomicBool>)>,
    ) -> Self {
        Batches {
            receiver,
            thread: Some(thread),
            observer,
            open,
            declined: None,
            polls: 0,
            is_flowing: true,
            reports_pauses: false,
            conversions: Conversions::default(),
        }
    }

    /// Returns the next batch if it arrives soon and `is_wanted` accepts it. Only `next` notices the end of the input.
    pub fn next_if(&mut self, is_wanted: impl FnOnce(&Batch) -> bool) -> Option<Batch> {
        if self.declined.is_none() && !self.observer.is_cancelled() {
            self.declined = self.receiver.recv_timeout(POLL).ok().map(|it| self.converted(it));
        }
        self.declined.take_if(|next| next.as_ref().is_ok_and(is_wanted))?.ok()
    }

    /// Takes the open batch if the input delivers nothing at the moment.
    fn take_open(&mut self) -> Option<Result<Batch>> {
        let (open, is_waiting) = self.open.as_ref()?;
        let mut open = locked(open);
        let documents = open.batch.len();
        if !is_waiting.load(Ordering::Acquire) || open.is_held {
            return None;
        }
        if documents == 0 {
            let is_pause = self.reports_pauses && std::mem::take(&mut self.is_flowing);
            return is_pause.then(|| Ok(Batch::default()));
        }
        self.is_flowing = true;
        // The thread waits for input, so it has sent all earlier batches. It cannot add documents before the lock is
        // released.
        Some(self.receiver.try_recv().unwrap_or_else(|_| Ok(open.take())))
    }

    fn converted(&self, batch: Result<Batch>) -> Result<Batch> {
        let mut batch = batch?;
        self.conversions.apply(&mut batch);
        Ok(batch)
    }

    /// Waits for the next batch of the reading thread.
    fn receive(&mut self) -> Option<Result<Batch>> {
        loop {
            if self.observer.is_cancelled() {
                let interrupted = Error::new(Code::Unavailable, "the import was interrupted");
                self.reports_pauses = false;
                return self.take_open().or(Some(Err(interrupted)));
            }
            match self.receiver.recv_timeout(POLL) {
                Ok(batch) => {
                    self.polls = 0;
                    self.is_flowing = true;
                    return Some(batch);
                }
                Err(RecvTimeoutError::Timeout) => self.polls += 1,
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if self.polls >= POLLS_MAX
                && let Some(batch) = self.take_open()
            {
                self.polls = 0;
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

impl Iterator for Batches {
    type Item = Result<Batch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.declined.take().or_else(|| self.receive().map(|it| self.converted(it)))
    }
}
