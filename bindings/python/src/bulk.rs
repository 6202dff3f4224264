//! Bulk insert. The caller's thread takes items from the Python iterator and converts them batch by batch, while
//! another thread writes the previous batches.
//!
//! A batch is passed on only when it is complete, with the same batch limits as in the engine. If an item is rejected
//! here, or the program's iterator raises an exception, nothing of the current batch is written.
//!
//! A generator can block for any time. So the writing thread takes the incomplete batch itself if it has waited too
//! long, unless the program has chosen the size of batches.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{
    Receiver, RecvTimeoutError, SyncSender, TrySendError, channel, sync_channel,
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use blockdb::api::calls::stop_flag;
use blockdb::api::incoming::{Incoming, WAIT_US_MAX};
use blockdb::hosting::limits::BATCH_BYTES_MAX;
use blockdb::{
    BulkError, BulkResult, BulkStop, Code, Collection, Error, InsertMany, Keyed, OnError, Result,
};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::types::{PyIterator, PyString, PyTuple};

use crate::argument;
use crate::ending;
use crate::error::{OrRaise, raise, told};
use crate::port;
use crate::record::Model;
use crate::transaction::running;
use crate::value;
use crate::wait::{Given, Style, await_answer, begin};

/// Maximum number of errors with details, as in the engine.
const ERRORS_MAX: usize = 100;
/// Capacity of the channel to the writing thread, in batches.
const BATCHES_AHEAD: usize = 1;
/// Interval at which a full channel is checked again.
const LOOK: Duration = Duration::from_micros(200);

/// A bulk insert that has not begun.
pub struct Bulk {
    collection: Collection,
    model: Model,
    items: Py<PyIterator>,
    batch: usize,
    /// Whether a batch ends early if its items come slowly.
    splits: bool,
    /// Whether invalid items are skipped. Otherwise the first one ends the insert.
    skip: bool,
}

/// The result as JSON text, or the exception that ended the insert.
struct Told(PyResult<String>);

impl<'py> IntoPyObject<'py> for Told {
    type Target = PyString;
    type Output = Bound<'py, PyString>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Ok(PyString::new(py, &self.0?))
    }
}

impl Bulk {
    /// `items` are documents, or pairs of key and document.
    pub fn new(
        collection: Collection,
        model: Model,
        items: &Bound<'_, PyAny>,
        batch: Option<usize>,
        skip: bool,
    ) -> PyResult<Self> {
        // A list has all its items ready, so its batches are not split, even on a busy machine.
        let splits = batch.is_none() && !items.hasattr("__len__")?;
        let batch = batch.unwrap_or(InsertMany::default().batch).max(1);
        let items = argument::items("items", items)?.unbind();
        Ok(Bulk { collection, model, items, batch, splits, skip })
    }

    /// Inserts the items. An awaited insert takes them on another thread, because the program's iterator may block.
    pub fn insert(self, py: Python<'_>, style: Style) -> Given {
        if style == Style::Blocking {
            return self.run(py, &AtomicBool::new(false))?.into_py_any(py);
        }
        let mut bulk = Some(self);
        port::start(py, false, None, move || {
            let bulk = bulk.take().expect("it does not run again");
            let is_cancelled = stop_flag();
            let done = ending::attach(|py| Told(bulk.run(py, &is_cancelled)));
            done.ok_or_else(|| Error::new(Code::Closed, "the interpreter has ended"))
        })
    }

    fn run(self, py: Python<'_>, is_cancelled: &AtomicBool) -> PyResult<String> {
        let Bulk { collection, model, items, batch, splits, skip } = self;
        let on_error = if skip { OnError::Skip } else { OnError::Stop };
        let items = items.into_bound(py);
        let refused = Refused::default();
        let open = Open::default();
        let (give, batches) = sync_channel::<Vec<Keyed>>(BATCHES_AHEAD);
        let mut taker = Taker { batches, open: open.clone(), splits, is_paused: true };
        let mut source =
            Source { items, model, batch, open, skip, is_cancelled, taken: 0, refused };
        let (answer, answers) = channel();
        // Start the writing thread.
        let running = running(py)?;
        begin(move || {
            let options = InsertMany { batch, on_error };
            let items = std::iter::from_fn(|| taker.next()).flatten();
            let insert = || collection.insert_incoming(items, options, &mut |_, _| {});
            // The caller may have been interrupted.
            let _ = answer.send(running.within(insert));
        })
        .or_raise(py)?;
        // Convert the items on this thread, and discard an incomplete batch after an error.
        let drawn = source.give_all(py, &give);
        source.open.lock().clear();
        drop(give);
        let drawn = match drawn {
            // After Ctrl-C, return without waiting for the writing thread.
            Err(Stop::Raised(error)) if !error.is_instance_of::<PyException>(py) => {
                return Err(error);
            }
            drawn => drawn,
        };
        // Wait for the writing thread, and combine the results of both threads.
        let done = await_answer(py, answers, None)?.expect("waited for without a limit");
        match (drawn, done) {
            // The error of the writing thread concerns earlier items.
            (_, Err(error)) => Err(raise(py, &error)),
            (Err(Stop::Raised(error)), Ok(done)) => {
                // Before Python 3.11, exceptions have no notes.
                if error.value(py).hasattr("add_note")? {
                    let note = BulkStop { item: None, inserted: done.inserted }.to_string();
                    error.value(py).call_method1("add_note", (note,))?;
                }
                Err(error)
            }
            (Err(Stop::Refused(error)), Ok(done)) => {
                let stop = BulkStop { item: Some(source.taken), inserted: done.inserted };
                Err(raise(py, &error.ending_bulk(stop)))
            }
            (Ok(()), Ok(done)) => told(&source.refused.merge(done)).or_raise(py),
        }
    }
}

/// The items of the batch that is not complete yet.
#[derive(Clone, Default)]
struct Open(Arc<Mutex<Vec<Keyed>>>);

impl Open {
    fn lock(&self) -> MutexGuard<'_, Vec<Keyed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receives batches on the writing thread.
struct Taker {
    /// Receives the complete batches from the caller's thread.
    batches: Receiver<Vec<Keyed>>,
    /// The incomplete batch, which the caller's thread fills.
    open: Open,
    /// Whether this thread may take the incomplete batch after a timeout.
    splits: bool,
    /// Whether all items so far were followed by a pause.
    is_paused: bool,
}

impl Taker {
    /// Returns the next batch. It is followed by a pause if the next complete one is late.
    fn next(&mut self) -> Option<impl Iterator<Item = Incoming> + use<>> {
        let (items, pauses) = match self.batches.recv_timeout(Duration::from_micros(WAIT_US_MAX)) {
            Ok(batch) => (batch, false),
            Err(RecvTimeoutError::Disconnected) => return None,
            Err(RecvTimeoutError::Timeout) => {
                // This lock keeps a later batch from beginning, so a batch that has just arrived stays in order.
                let mut open = self.open.lock();
                match self.batches.try_recv() {
                    Ok(batch) => (batch, false),
                    Err(_) if self.splits => (std::mem::take(&mut *open), true),
                    Err(_) => (Vec::new(), true),
                }
            }
        };
        let is_new_pause = pauses && !(items.is_empty() && self.is_paused);
        self.is_paused = pauses;
        Some(items.into_iter().map(Incoming::Item).chain(is_new_pause.then_some(Incoming::Pause)))
    }
}

/// The reason why no more items are taken.
enum Stop {
    /// The iterator raised an exception, or the user pressed Ctrl-C.
    Raised(PyErr),
    /// An item is not a valid document.
    Refused(Error),
}

/// Converts the items to batches on the caller's thread.
struct Source<'py> {
    /// Whether nothing waits for the result. The remaining items are not inserted then.
    is_cancelled: &'py AtomicBool,
    /// The iterator of the program. It can block for any time.
    items: Bound<'py, PyIterator>,
    /// Converts the objects of the program to documents.
    model: Model,
    /// The maximum number of items in a batch.
    batch: usize,
    /// The incomplete batch, shared with `Taker`. It is not locked while Python code runs.
    open: Open,
    /// Whether an invalid item is added to `refused`. Otherwise it ends the insert.
    skip: bool,
    /// The index of the next item of the iterator.
    taken: u64,
    /// The skipped items, which are merged into the result of the engine.
    refused: Refused,
}

impl Source<'_> {
    fn give_all(
        &mut self,
        py: Python<'_>,
        batches: &SyncSender<Vec<Keyed>>,
    ) -> std::result::Result<(), Stop> {
        loop {
            let mut batch = self.batch()?;
            if batch.is_empty() || self.is_cancelled.load(Ordering::Relaxed) {
                return Ok(());
            }
            loop {
                // Release the interpreter once per batch, so that other Python threads can run.
                match py.detach(|| batches.try_send(batch)) {
                    Ok(()) => break,
                    // The writing thread ended with an error, which it reports itself.
                    Err(TrySendError::Disconnected(_)) => return Ok(()),
                    Err(TrySendError::Full(back)) => batch = back,
                }
                if self.is_cancelled.load(Ordering::Relaxed) {
                    return Ok(());
                }
                py.detach(|| std::thread::sleep(LOOK));
                py.check_signals().map_err(Stop::Raised)?;
            }
            py.check_signals().map_err(Stop::Raised)?;
        }
    }

    /// Takes as many items as the engine commits at once.
    fn batch(&mut self) -> std::result::Result<Vec<Keyed>, Stop> {
        let py = self.items.py();
        let mut count = 0;
        let mut bytes = 0;
        self.open.lock().reserve(self.batch.min(4096));
        while count < self.batch && bytes < BATCH_BYTES_MAX / 2 {
            let Some(next) = ending::call_back(py, || self.items.next()) else { break };
            // If the consumer was dropped, the writing thread has ended with an error.
            if self.is_cancelled.load(Ordering::Relaxed) || Arc::strong_count(&self.open.0) == 1 {
                break;
            }
            let next = next.map_err(Stop::Raised)?;
            match ending::call_back(py, || item(&self.model, &next)) {
                Ok(item) => {
                    let mut open = self.open.lock();
                    // The writing thread may have taken the earlier items.
                    bytes = item.document.len_bytes() + if open.is_empty() { 0 } else { bytes };
                    open.push(item);
                    count = open.len();
                }
                Err(error) if self.skip => self.refused.add(self.taken, &error),
                Err(error) => return Err(Stop::Refused(error)),
            }
            self.taken += 1;
        }
        Ok(std::mem::take(&mut *self.open.lock()))
    }
}

fn item(model: &Model, item: &Bound<'_, PyAny>) -> Result<Keyed> {
    let Ok(pair) = item.cast::<PyTuple>() else {
        return Ok(Keyed { key: None, document: model.item(item)? });
    };
    let wrong = || Error::invalid("an item must be a document, or a pair of key and document");
    let (key, document) =
        pair.extract::<(Bound<'_, PyAny>, Bound<'_, PyAny>)>().map_err(|_| wrong())?;
    let key = value::as_text(&key).map_err(|error| Error::invalid(format!("the key: {error}")))?;
    let key = match key.cast::<PyString>() {
        Ok(key) => {
            Some(key.to_str().map_err(|_| Error::invalid("the key is not UTF-8"))?.to_owned())
        }
        Err(_) if key.is_none() => None,
        Err(_) => return Err(wrong()),
    };
    Ok(Keyed { key, document: model.item(&document)? })
}

/// Items rejected before they reached the engine, whose own result does not include them.
#[derive(Default)]
struct Refused {
    result: BulkResult,
}

impl Refused {
    fn add(&mut self, index: u64, error: &Error) {
        self.result.add_rejected(error.code().as_str(), 1);
        if self.result.errors.len() < ERRORS_MAX {
            self.result.errors.push(BulkError::new(index, error));
        }
    }

    /// Adds these items to the engine's result. All indexes then refer to the caller's sequence of items.
    fn merge(self, mut done: BulkResult) -> BulkResult {
        for error in &mut done.errors {
            for refused in &self.result.errors {
                if refused.index <= error.index {
                    error.index += 1;
                }
            }
        }
        for counted in &self.result.causes {
            done.add_rejected(&counted.cause, counted.count);
        }
        done.errors.extend(self.result.errors);
        done.errors.sort_by_key(|error| error.index);
        done.errors.truncate(ERRORS_MAX);
        done
    }
}
