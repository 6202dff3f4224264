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

use blockdb::api::bulk_input::{BATCH_DELAY_US_MAX, BulkInput};
use blockdb::api::calls::current_cancellation_flag;
use blockdb::unstable::limits::BATCH_BYTES_MAX;
use blockdb::{
    BulkError, BulkResult, BulkStop, Code, Collection, Error, InsertMany, KeyedDocument, OnError,
    Result,
};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::types::{PyIterator, PyString, PyTuple};

use crate::argument;
use crate::error::{OrRaise, to_json, to_py_err};
use crate::event_loop;
use crate::record::DocumentModel;
use crate::shutdown;
use crate::transaction::enclosing_transactions;
use crate::value;
use crate::wait::{CallMode, CallResult, await_result, spawn_thread};

/// Maximum number of errors with details, as in the engine.
const ERRORS_MAX: usize = 100;
/// Capacity of the channel to the writing thread, in batches.
const QUEUED_BATCHES_MAX: usize = 1;
/// Interval at which a full channel is checked again.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// A bulk insert that has not begun.
pub struct BulkInsertCall {
    collection: Collection,
    model: DocumentModel,
    items: Py<PyIterator>,
    batch_size: usize,
    /// Whether a batch ends early if its items come slowly.
    should_flush_early: bool,
    /// Whether invalid items are skipped. Otherwise the first one ends the insert.
    should_skip_invalid: bool,
}

/// The result as JSON text, or the exception that ended the insert.
struct JsonResult(PyResult<String>);

impl<'py> IntoPyObject<'py> for JsonResult {
    type Target = PyString;
    type Output = Bound<'py, PyString>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Ok(PyString::new(py, &self.0?))
    }
}

impl BulkInsertCall {
    /// `items` are documents, or pairs of key and document.
    pub fn new(
        collection: Collection,
        model: DocumentModel,
        items: &Bound<'_, PyAny>,
        batch_size: Option<usize>,
        should_skip_invalid: bool,
    ) -> PyResult<Self> {
        // A list has all its items ready, so its batches are not split, even on a busy machine.
        let should_flush_early = batch_size.is_none() && !items.hasattr("__len__")?;
        let batch_size = batch_size.unwrap_or(InsertMany::default().batch).max(1);
        let items = argument::to_iterator("items", items)?.unbind();
        Ok(BulkInsertCall {
            collection,
            model,
            items,
            batch_size,
            should_flush_early,
            should_skip_invalid,
        })
    }

    /// Inserts the items. An awaited insert takes them on another thread, because the program's iterator may block.
    pub fn insert(self, py: Python<'_>, mode: CallMode) -> CallResult {
        if mode == CallMode::Blocking {
            return self.run(py, &AtomicBool::new(false))?.into_py_any(py);
        }
        let mut bulk_insert = Some(self);
        // The arguments say that the call may not end soon after it is cancelled, and that it has no timeout.
        event_loop::start(py, false, None, move || {
            let bulk_insert = bulk_insert.take().expect("it does not run again");
            let is_cancelled = current_cancellation_flag();
            let result = shutdown::attach_unless_shutting_down(|py| {
                JsonResult(bulk_insert.run(py, &is_cancelled))
            });
            result.ok_or_else(|| Error::new(Code::Closed, "the interpreter has ended"))
        })
    }

    fn run(self, py: Python<'_>, is_cancelled: &AtomicBool) -> PyResult<String> {
        let BulkInsertCall {
            collection,
            model,
            items,
            batch_size,
            should_flush_early,
            should_skip_invalid,
        } = self;
        let on_error = if should_skip_invalid { OnError::Skip } else { OnError::Stop };
        let items = items.into_bound(py);
        let rejected = RejectedItems::default();
        let partial_batch = PartialBatch::default();
        let (batch_sender, batches) = sync_channel::<Vec<KeyedDocument>>(QUEUED_BATCHES_MAX);
        let mut consumer = BatchConsumer {
            batches,
            partial_batch: partial_batch.clone(),
            should_flush_early,
            is_paused: true,
        };
        let mut producer = BatchProducer {
            items,
            model,
            batch_size,
            partial_batch,
            should_skip_invalid,
            is_cancelled,
            next_index: 0,
            rejected,
        };
        let (result_sender, result_receiver) = channel();
        // Start the writing thread.
        let open_transactions_of_caller = enclosing_transactions(py)?;
        spawn_thread(move || {
            let options = InsertMany { batch: batch_size, on_error };
            let items = std::iter::from_fn(|| consumer.next()).flatten();
            // A pause commits the items so far, even if their batch is not full.
            let insert = || collection.insert_bulk_input(items, options, &mut |_, _| {});
            // The caller may have been interrupted.
            let _ = result_sender.send(open_transactions_of_caller.run_within(insert));
        })
        .or_raise(py)?;
        // Convert the items on this thread, and discard an incomplete batch after an error.
        let producer_result = producer.send_all(py, &batch_sender);
        producer.partial_batch.lock().clear();
        drop(batch_sender);
        let producer_result = match producer_result {
            // After Ctrl-C, return without waiting for the writing thread.
            Err(StopReason::Raised(error)) if !error.is_instance_of::<PyException>(py) => {
                return Err(error);
            }
            producer_result => producer_result,
        };
        // Wait for the writing thread, and combine the results of both threads.
        let result = await_result(py, result_receiver, None)?.expect("waited for without a limit");
        match (producer_result, result) {
            // The error of the writing thread concerns earlier items.
            (_, Err(error)) => Err(to_py_err(py, &producer.rejected.renumber(error))),
            (Err(StopReason::Raised(error)), Ok(result)) => {
                // The iterator can itself raise an error of BlockDB, for example if it is a query.
                let arguments =
                    (error.value(py), result.inserted, producer.rejected.end_of(&result));
                py.import("blockdb.errors")?.call_method1("end_bulk_insert", arguments)?;
                error
                    .add_note(py, BulkStop { item: None, inserted: result.inserted }.to_string())?;
                Err(error)
            }
            (Err(StopReason::InvalidItem(error)), Ok(result)) => {
                let stop = BulkStop { item: Some(producer.next_index), inserted: result.inserted };
                let end = producer.rejected.end_of(&result);
                Err(to_py_err(
                    py,
                    &error.with_bulk_stop_and_remark(stop).with_unknown_items(end..end),
                ))
            }
            (Ok(()), Ok(result)) => to_json(&producer.rejected.merge(result)).or_raise(py),
        }
    }
}

/// The items of the batch that is not complete yet.
#[derive(Clone, Default)]
struct PartialBatch(Arc<Mutex<Vec<KeyedDocument>>>);

impl PartialBatch {
    fn lock(&self) -> MutexGuard<'_, Vec<KeyedDocument>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receives batches on the writing thread.
struct BatchConsumer {
    /// Receives the complete batches from the caller's thread.
    batches: Receiver<Vec<KeyedDocument>>,
    /// The incomplete batch, which the caller's thread fills.
    partial_batch: PartialBatch,
    /// Whether this thread may take the incomplete batch after a timeout.
    should_flush_early: bool,
    /// Whether all items so far were followed by a pause.
    is_paused: bool,
}

impl BatchConsumer {
    /// Returns the next batch. It is followed by a pause if the next complete one is late.
    fn next(&mut self) -> Option<impl Iterator<Item = BulkInput> + use<>> {
        let (items, should_pause) =
            match self.batches.recv_timeout(Duration::from_micros(BATCH_DELAY_US_MAX)) {
                Ok(batch) => (batch, false),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {
                    // This lock keeps a later batch from beginning, so a batch that has just arrived stays in order.
                    let mut partial_batch = self.partial_batch.lock();
                    match self.batches.try_recv() {
                        Ok(batch) => (batch, false),
                        Err(_) if self.should_flush_early => {
                            (std::mem::take(&mut *partial_batch), true)
                        }
                        Err(_) => (Vec::new(), true),
                    }
                }
            };
        let is_new_pause = should_pause && !(items.is_empty() && self.is_paused);
        self.is_paused = should_pause;
        Some(items.into_iter().map(BulkInput::Item).chain(is_new_pause.then_some(BulkInput::Pause)))
    }
}

/// The reason why no more items are taken.
enum StopReason {
    /// The iterator raised an exception, or the user pressed Ctrl-C.
    Raised(PyErr),
    /// An item is not a valid document.
    InvalidItem(Error),
}

/// Converts the items to batches on the caller's thread.
struct BatchProducer<'py> {
    /// Whether nothing waits for the result. The remaining items are not inserted then.
    is_cancelled: &'py AtomicBool,
    /// The iterator of the program. It can block for any time.
    items: Bound<'py, PyIterator>,
    /// Converts the objects of the program to documents.
    model: DocumentModel,
    /// The maximum number of items in a batch.
    batch_size: usize,
    /// The incomplete batch, shared with `BatchConsumer`. It is not locked while Python code runs.
    partial_batch: PartialBatch,
    /// Whether an invalid item is added to `rejected`. Otherwise it ends the insert.
    should_skip_invalid: bool,
    /// The index of the next item of the iterator.
    next_index: u64,
    /// The skipped items, which are merged into the result of the engine.
    rejected: RejectedItems,
}

impl BatchProducer<'_> {
    fn send_all(
        &mut self,
        py: Python<'_>,
        batches: &SyncSender<Vec<KeyedDocument>>,
    ) -> std::result::Result<(), StopReason> {
        loop {
            let mut batch = self.next_batch()?;
            if batch.is_empty() || self.is_cancelled.load(Ordering::Relaxed) {
                return Ok(());
            }
            loop {
                // Release the interpreter once per batch, so that other Python threads can run.
                match py.detach(|| batches.try_send(batch)) {
                    Ok(()) => break,
                    // The writing thread ended with an error, which it reports itself.
                    Err(TrySendError::Disconnected(_)) => return Ok(()),
                    Err(TrySendError::Full(unsent)) => batch = unsent,
                }
                if self.is_cancelled.load(Ordering::Relaxed) {
                    return Ok(());
                }
                py.detach(|| std::thread::sleep(POLL_INTERVAL));
                py.check_signals().map_err(StopReason::Raised)?;
            }
            py.check_signals().map_err(StopReason::Raised)?;
        }
    }

    /// Takes as many items as the engine commits at once.
    fn next_batch(&mut self) -> std::result::Result<Vec<KeyedDocument>, StopReason> {
        let py = self.items.py();
        let mut count = 0;
        let mut batch_bytes = 0;
        self.partial_batch.lock().reserve(self.batch_size.min(4096));
        while count < self.batch_size && batch_bytes < BATCH_BYTES_MAX / 2 {
            let Some(next) = shutdown::run_python_callback(py, || self.items.next()) else { break };
            // If the consumer was dropped, the writing thread has ended with an error.
            if self.is_cancelled.load(Ordering::Relaxed)
                || Arc::strong_count(&self.partial_batch.0) == 1
            {
                break;
            }
            let next = next.map_err(StopReason::Raised)?;
            match shutdown::run_python_callback(py, || convert_item(&self.model, &next)) {
                Ok(item) => {
                    let mut partial_batch = self.partial_batch.lock();
                    // The writing thread may have taken the earlier items.
                    batch_bytes = item.document.len_bytes()
                        + if partial_batch.is_empty() { 0 } else { batch_bytes };
                    partial_batch.push(item);
                    count = partial_batch.len();
                }
                Err(error) if self.should_skip_invalid => {
                    self.rejected.add(self.next_index, &error)
                }
                Err(error) => return Err(StopReason::InvalidItem(error)),
            }
            self.next_index += 1;
        }
        Ok(std::mem::take(&mut *self.partial_batch.lock()))
    }
}

fn convert_item(model: &DocumentModel, item: &Bound<'_, PyAny>) -> Result<KeyedDocument> {
    let Ok(pair) = item.cast::<PyTuple>() else {
        return Ok(KeyedDocument { key: None, document: model.to_bulk_document(item)? });
    };
    let invalid_item_error =
        || Error::invalid("an item must be a document, or a pair of key and document");
    let (key, document) =
        pair.extract::<(Bound<'_, PyAny>, Bound<'_, PyAny>)>().map_err(|_| invalid_item_error())?;
    let key =
        value::to_stored_text(&key).map_err(|error| Error::invalid(format!("the key: {error}")))?;
    let key = match key.cast::<PyString>() {
        Ok(key) => {
            Some(key.to_str().map_err(|_| Error::invalid("the key is not UTF-8"))?.to_owned())
        }
        Err(_) if key.is_none() => None,
        Err(_) => return Err(invalid_item_error()),
    };
    Ok(KeyedDocument { key, document: model.to_bulk_document(&document)? })
}

/// Items rejected before they reached the engine, whose own result does not include them.
#[derive(Default)]
struct RejectedItems {
    result: BulkResult,
    /// The indexes of all of them, in ascending order. `result` has only the first ones.
    indexes: Vec<u64>,
}

impl RejectedItems {
    fn add(&mut self, index: u64, error: &Error) {
        self.indexes.push(index);
        self.result.add_rejected(error.code().as_str(), 1);
        if self.result.errors.len() < ERRORS_MAX {
            self.result.errors.push(BulkError::new(index, error));
        }
    }

    /// Converts the index of an item that the engine has received to its index in the caller's sequence.
    fn callers_index(&self, engine_index: u64) -> u64 {
        let shift = |index: u64, rejected: &u64| index + u64::from(*rejected <= index);
        self.indexes.iter().fold(engine_index, shift)
    }

    /// The caller's index of the first item that the engine has not received before it returned `result`.
    fn end_of(&self, result: &BulkResult) -> u64 {
        self.callers_index(result.inserted + result.rejected)
    }

    /// Makes the unknown items of an error of the engine refer to the caller's sequence.
    fn renumber(&self, error: Error) -> Error {
        let Some(items) = error.unknown_items() else { return error };
        let start = self.callers_index(items.start);
        let end = if items.is_empty() { start } else { self.callers_index(items.end - 1) + 1 };
        error.with_unknown_items(start..end)
    }

    /// Adds these items to the engine's result. All indexes then refer to the caller's sequence of items.
    fn merge(self, mut result: BulkResult) -> BulkResult {
        for error in &mut result.errors {
            error.index = self.callers_index(error.index);
        }
        for cause in &self.result.causes {
            result.add_rejected(&cause.cause, cause.count);
        }
        result.errors.extend(self.result.errors);
        result.errors.sort_by_key(|error| error.index);
        result.errors.truncate(ERRORS_MAX);
        result
    }
}
